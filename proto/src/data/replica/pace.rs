//! How long a replica waits for others: as long as round trips and disks take, within limits.

use crate::time::{Duration, Instant};

/// After so many elections in vain, a short limit is too short.
const IN_VAIN: u32 = 3;

/// The limits of the time that an election or a hand-over gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Timeouts {
    least: Duration,
    most: Duration,
}

impl Timeouts {
    /// Less than 10 ms count as that, and `most` as `least` if it is less.
    pub fn new(least: Duration, most: Duration) -> Self {
        let least = least.max(Duration::from_millis(10));
        Self { least, most: most.max(least) }
    }

    pub(super) const fn most(self) -> Duration {
        self.most
    }
}

impl Default for Timeouts {
    /// 450 ms and 16 s.
    fn default() -> Self {
        Self { least: Duration::from_millis(450), most: Duration::from_secs(16) }
    }
}

/// What was measured, and the times that follow from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Pace {
    pub limits: Timeouts,
    /// To the furthest voter.
    pub rtt: Duration,
    /// How long the last write took, and when it became durable, since the clock began.
    last: Duration,
    ended: Duration,
    /// How long the disk worked on its last commit, and on the faster one of the last two: a disk that hung once is no slow disk.
    commit: Duration,
    sync: Duration,
    /// Elections in which it stood in vain since it last heard a leader: the disks of others may be slower than its own.
    pub lost: u32,
    /// The most terms that have committed nothing, since a write last took no longer than the upper limit.
    barren: usize,
}

impl Pace {
    /// A write that was asked for at `since` became durable.
    pub fn wrote(&mut self, since: Instant, now: Instant) {
        self.last = now.since(since);
        // All that waited behind a write which hung took as long as that one. Writes that end together have shared a commit.
        let began = since.max(Instant::ZERO + self.ended);
        self.ended = now.since(Instant::ZERO);
        if began < now || since == now {
            let took = now.since(began);
            (self.sync, self.commit) = (took.min(self.commit), took);
        }
    }

    /// So many terms had committed nothing at the last write. While the disk stays too slow for the limit, each record would take as many.
    pub fn remember(&mut self, terms: usize) {
        let is_too_slow = self.last > self.limits.most && !planted!(PatienceForgotten);
        self.barren = if is_too_slow { self.barren.max(terms) } else { 0 };
    }

    /// How long a leader waits for its disk: `usual`, or longer for one that is known to be slow, as the others may have no faster ones.
    /// If so many `terms` have committed nothing, their leaders may have given up too soon. A copy has room for only so many.
    pub fn write_limit(&self, usual: Duration, terms: usize) -> Duration {
        let terms = terms.max(self.barren);
        let in_vain = if planted!(TermsPileUp) { 0 } else { terms.saturating_sub(IN_VAIN as usize).min(16) };
        self.last.saturating_mul(4).min(self.limits.most.saturating_mul(1 << in_vain)).max(usual)
    }

    /// How long an election or a hand-over may take at first: twice its two round trips and two writes.
    pub fn patience(&self) -> Duration {
        let Timeouts { least, most } = self.for_elections();
        self.rtt.saturating_add(self.sync).saturating_mul(4).clamp(least, most)
    }

    /// If no election can end within the limits that were set, each would begin the next one for ever: so the usual upper one counts then.
    fn for_elections(&self) -> Timeouts {
        let takes = self.rtt.saturating_add(self.sync).saturating_mul(2);
        let is_too_short = (takes > self.limits.most || self.lost >= IN_VAIN) && !planted!(MostStays);
        let usual = if is_too_short { Timeouts::default().most } else { Duration::ZERO };
        Timeouts { most: self.limits.most.max(usual), ..self.limits }
    }

    /// How long a hand-over may take after so many in vain.
    pub fn hand_over(&self, tries: u32) -> Duration {
        self.patience().saturating_mul(1 << tries.min(16)).min(self.for_elections().most)
    }

    /// By then the call for votes of the one before it in the order has come, and the first batch of one that has got its vote.
    pub fn step(&self) -> Duration {
        let Timeouts { least, most } = self.for_elections();
        self.rtt.saturating_mul(2).saturating_add(self.sync).clamp(least / 9, most / 4)
    }

    /// How long it waits before it stands, at this place in the order and after so many attempts in vain.
    pub fn delay(&self, place: u32, tries: u32) -> Duration {
        let (place, most) = (self.step().saturating_mul(place), self.for_elections().most);
        let Some(tries) = tries.checked_sub(1) else { return place };
        // Later rounds are further apart, so that one of them is over before the next one begins.
        let times = 1 << tries.min(3).max(self.lost.min(16));
        self.patience().saturating_add(place).saturating_mul(times).min(most.saturating_add(place))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn millis(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn at(n: u64) -> Instant {
        Instant::ZERO + millis(n)
    }

    #[test]
    fn a_leader_waits_longer_than_the_limit_until_a_write_keeps_that() {
        let mut pace = Pace { limits: Timeouts::new(millis(150), millis(300)), ..Pace::default() };
        for (now, took, terms, limit) in
            [(2_000, 1_400, 6, 2_400), (4_000, 1_400, 0, 2_400), (6_000, 300, 0, 300)]
        {
            pace.wrote(at(now - took), at(now));
            pace.remember(terms);
            assert_eq!(pace.write_limit(Duration::ZERO, 0), millis(limit));
        }
    }

    #[test]
    fn writes_that_waited_behind_one_that_hung_do_not_make_a_slow_disk() {
        for later in [0, 5] {
            let mut pace = Pace::default();
            for (since, now) in [(0, 9_000), (1, 9_000 + later), (2, 9_000 + later)] {
                pace.wrote(at(since), at(now));
            }
            assert_eq!(pace.patience(), millis(450));
        }
    }

    #[test]
    fn times_follow_what_was_measured_within_their_limits() {
        let mut pace = Pace { rtt: millis(1), ..Pace::default() };
        let delays = |pace: &Pace| [0, 1, 2, 9].map(|tries| pace.delay(1, tries).as_millis());
        assert_eq!(delays(&pace), [50, 500, 1_000, 4_000]);
        pace.wrote(at(0), at(9_000));
        assert_eq!(delays(&pace), [50, 500, 1_000, 4_000], "one slow write");
        pace.wrote(at(9_000), at(11_000));
        assert_eq!(delays(&pace), [2_002, 10_006, 18_002, 18_002]);
        pace.wrote(at(11_000), at(11_000));
        pace.rtt = millis(200);
        assert_eq!(delays(&pace), [400, 1_200, 2_400, 9_600]);
        pace.limits = Timeouts::new(millis(90), millis(400));
        assert_eq!(delays(&pace), [100, 500, 500, 500]);
        (pace.rtt, pace.lost) = (millis(1), 2);
        assert_eq!(delays(&pace), [10, 400, 400, 410]);
        pace.lost = IN_VAIN;
        assert_eq!(delays(&pace), [10, 800, 800, 800], "no election has ended within the limit");
        (pace.rtt, pace.lost) = (millis(250), 0);
        assert_eq!((pace.patience(), pace.hand_over(1)), (millis(1_000), millis(2_000)), "none can");
    }
}
