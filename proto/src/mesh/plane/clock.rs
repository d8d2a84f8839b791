//! What time it is for the mesh. What nodes say holds for hours, so a clock that is hours off would hide its node from all
//! others, or all others from it.
//!
//! Nobody can tell a wrong clock from neighbours that lie. So a node never trades its time for theirs: it covers both. It keeps what
//! others say until that is over by the earliest time that may be right, and what it says holds by the latest.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::lane::Trouble;
use crate::mesh::says::RENEWAL;
use crate::session::Peer;
use crate::statement::{Micros, SKEW};
use crate::time::{Duration, Instant};

/// A clock may be off by so much: what is said holds for longer, and is said again before.
const MOST: u64 = Duration::from_secs(3600).as_micros() as u64;
/// So far off any one neighbour may be right; further only most of them. Each hour that is covered keeps what the dead said for longer.
const DAY: u64 = 24 * MOST;
/// A clock that is further off than this from most others is told of: what is said for a short time, as grants for a minute, suffers
/// from it.
const OFF: u64 = SKEW.as_micros() as u64;
/// No clock says more milliseconds: they count nanoseconds in 64 bits. At the end of time all that a node says would be over at once.
const LATEST: u64 = u64::MAX / 1_000_000;

/// A wall clock, and when it said that.
type Reading = (Instant, Micros);

fn at((then, wall): Reading, now: Instant) -> Micros {
    wall.saturating_add(now.since(then).as_micros() as u64)
}

/// The wall clocks of this node and its neighbours.
#[derive(Debug, Default)]
pub(super) struct Clock {
    own: Option<Reading>,
    others: BTreeMap<Peer, Reading>,
    /// In a mesh with a root: how many statements the grant of each has, and of whom that is not known yet.
    chains: BTreeMap<Peer, usize>,
    new: BTreeSet<Peer>,
    /// The one that most have.
    mesh: Option<Reading>,
    /// By how many microseconds the right time may be earlier than this node's, and later.
    lag: u64,
    lead: u64,
    /// The latest time that may be right, when this node last had to say everything again for that.
    latest: Option<Reading>,
    /// What neighbours know of this node's.
    said: Option<Reading>,
    /// When it last had another time than it should have by the reading before. Somebody set it, or the machine slept, and then all
    /// that neighbours said before is late by that time.
    moved: Option<Instant>,
    /// It was told that this one is off.
    off: bool,
}

impl Clock {
    /// This node's clock, in microseconds since 1970.
    pub(super) fn own(&self, now: Instant) -> Option<Micros> {
        self.own.map(|own| at(own, now))
    }

    /// The time that most have, for neighbours that tell none.
    pub(super) fn mesh(&self, now: Instant) -> Option<Micros> {
        self.mesh.map(|mesh| at(mesh, now))
    }

    /// By how many microseconds the right time may be earlier than this node's.
    pub(super) const fn lag(&self) -> u64 {
        self.lag
    }

    /// By how many it may be later.
    pub(super) const fn lead(&self) -> u64 {
        self.lead
    }

    /// This node's clock was read. Answers whether neighbours have to hear what it says: somebody set it, or they heard that long
    /// ago, and no two clocks run alike. Or it moved, and some did not answer yet.
    pub(super) fn read(&mut self, now: Instant, wall: Micros) -> bool {
        if self.own(now).is_none_or(|own| own.abs_diff(wall) > OFF / 3) {
            self.moved = Some(now);
        }
        self.own = Some((now, wall));
        let said = *self.said.get_or_insert((now, wall));
        let news = at(said, now).abs_diff(wall) > OFF / 3 || now.since(said.0) >= RENEWAL;
        if news {
            self.said = self.own;
        }
        news || self.others.values().any(|(then, _)| Some(*then) < self.moved)
    }

    /// What a neighbour's clock says, in milliseconds; 0: it does not know.
    pub(super) fn hear(&mut self, now: Instant, peer: Peer, clock: u64) {
        if (1..=LATEST).contains(&clock) && self.others.insert(peer, (now, clock * 1000)).is_none() {
            self.new.insert(peer);
        }
    }

    /// Asks of how many statements the grants of those consist that told their time for the first time. Answers whether there were any.
    pub(super) fn weigh(&mut self, chain: impl Fn(Peer) -> Option<usize>) -> bool {
        let new = core::mem::take(&mut self.new);
        self.chains.extend(new.iter().filter_map(|peer| Some((*peer, chain(*peer)?))));
        !new.is_empty()
    }

    /// The clocks that have a say: those of the neighbours with the shortest grants. Who may pass on its grant can make any number of
    /// members, but theirs are longer than its own.
    fn voters(&self) -> impl Iterator<Item = &Reading> {
        let shortest = self.chains.values().min();
        self.others.iter().filter(move |(peer, _)| self.chains.get(*peer) == shortest).map(|(_, other)| other)
    }

    /// It is no neighbour any more.
    pub(super) fn forget(&mut self, peer: Peer) {
        self.others.remove(&peer);
        self.chains.remove(&peer);
        self.new.remove(&peer);
    }

    /// Decides which times may be right. Answers whether the latest of them moved far, or the one that most have.
    pub(super) fn set(&mut self, now: Instant) -> bool {
        let Some(own) = self.own(now) else { return false };
        let mut all: Vec<_> = self.voters().map(|other| at(*other, now)).chain([own]).collect();
        all.sort_unstable();
        let middle = [(all.len() - 1) / 2, all.len() / 2].map(|at| all.get(at).copied().unwrap_or(own));
        let near = self.others.values().map(|other| at(*other, now)).filter(|time| time.abs_diff(own) <= DAY);
        let is_far = |time: &Micros| time.abs_diff(own) > MOST && !planted!(ClockTrusted);
        let far = near.chain(middle).filter(is_far);
        let (early, late) = far.fold((own, own), |(early, late), time| (early.min(time), late.max(time)));
        (self.lag, self.lead) = (own - early, late - own);
        // Of two in the middle the earlier one: for whom it is early, nothing is over that others say.
        let most = if is_far(&middle[0]) { middle[0] } else { own };
        let moved = |from: Reading, to: Micros| at(from, now).abs_diff(to) > MOST;
        let news = moved(*self.latest.get_or_insert((now, late)), late);
        if news {
            self.latest = Some((now, late));
        }
        self.mesh.replace((now, most)).is_some_and(|before| moved(before, most)) || news
    }

    /// By how many microseconds this clock is ahead, as more than half of all say, itself included. It takes two neighbours, so that
    /// no single one can make a node believe it; and where two have the same time as this node, no number of others can.
    fn ahead(&self, now: Instant) -> Option<i64> {
        let signed = |clock: Micros| i64::try_from(clock).unwrap_or(i64::MAX);
        let own = signed(self.own(now)?);
        let others = self.others.values().filter(|(then, _)| Some(*then) >= self.moved);
        let mut all: Vec<i64> = others.map(|other| own.saturating_sub(signed(at(*other, now)))).collect();
        if all.len() < 2 {
            return None;
        }
        if all.iter().filter(|by| by.unsigned_abs() <= OFF / 2).count() >= 2 {
            return Some(0);
        }
        all.push(0);
        all.sort_unstable();
        let [low, high] = [(all.len() - 1) / 2, all.len() / 2].map(|at| all.get(at).copied().unwrap_or(0));
        Some(if low > 0 { low } else { high.min(0) })
    }

    /// What is to be told of this node's clock, which was just read: if two readings in a row agree.
    pub(super) fn judge(&mut self, now: Instant) -> Option<Trouble> {
        let ahead = self.ahead(now).filter(|_| self.moved < Some(now))?;
        // Not told again and again if it is just so much.
        let off = ahead.unsigned_abs() > if self.off { OFF / 2 } else { OFF };
        let news = core::mem::replace(&mut self.off, off) != off;
        let (ahead, by) = (ahead > 0, Duration::from_micros(ahead.unsigned_abs()));
        news.then_some(if off { Trouble::ClockOff { ahead, by } } else { Trouble::ClockRight })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lane::forge;

    const HOUR: u64 = 3_600_000_000;
    const NOON: Micros = 500_000 * HOUR;

    /// The clocks of a node whose own is off by `own` hours, with neighbours off by `others`.
    fn among(own: i64, others: &[i64]) -> Clock {
        let mut clock = Clock::default();
        let said = |off: i64| NOON.saturating_add_signed(off * HOUR as i64);
        assert!(!clock.read(Instant::ZERO, said(own)));
        for (n, off) in others.iter().enumerate() {
            clock.hear(Instant::ZERO, forge::peer(n as u32, 0), said(*off) / 1000);
        }
        clock.set(Instant::ZERO);
        clock
    }

    /// By how many hours the time is off that most have there.
    fn counts(own: i64, others: &[i64]) -> i64 {
        let counts = among(own, others).mesh(Instant::ZERO).unwrap_or_default();
        counts.wrapping_sub(NOON).cast_signed() / HOUR as i64
    }

    /// The same of the earliest and the latest time that may be right.
    fn covers(own: i64, others: &[i64]) -> (i64, i64) {
        let clock = among(own, others);
        (own - (clock.lag() / HOUR) as i64, own + (clock.lead() / HOUR) as i64)
    }

    #[test]
    fn most_clocks_are_right() {
        assert_eq!(counts(9, &[]), 9);
        assert_eq!([counts(9, &[0, 0]), counts(-9, &[0, 0, 0])], [0, 0]);
        assert_eq!([counts(0, &[9]), counts(9, &[0]), counts(0, &[-9]), counts(-9, &[0])], [0, 0, -9, -9]);
        assert_eq!([counts(0, &[0, -900]), counts(0, &[0, 900]), counts(0, &[1, 1, 1])], [0; 3]);
    }

    #[test]
    fn a_node_covers_its_own_time_whatever_others_say() {
        assert_eq!([covers(0, &[900; 5]), covers(0, &[-900; 5])], [(0, 900), (-900, 0)]);
        assert_eq!([covers(0, &[900]), covers(0, &[-900])], [(0, 900), (-900, 0)], "either may be right");
    }

    #[test]
    fn one_neighbour_is_believed_for_a_day_and_only_most_for_more() {
        assert_eq!([covers(-9, &[-9, -900, -900, 0]), covers(9, &[9, 9, 0])], [(-9, 0), (0, 9)]);
        assert_eq!([covers(0, &[0, 0, 900, -900]), covers(0, &[1, -1])], [(0, 0); 2]);
        assert_eq!(covers(-900, &[0, -900 * 2]), (-900, -900));
        assert_eq!(covers(-900, &[0, 0, 0, -900 * 2]), (-900, 0));
    }

    #[test]
    fn a_time_that_no_clock_can_show_does_not_count() {
        let mut clock = Clock::default();
        clock.read(Instant::ZERO, NOON);
        (1..4).for_each(|n| clock.hear(Instant::ZERO, forge::peer(n, 0), u64::MAX));
        clock.set(Instant::ZERO);
        assert_eq!(clock.mesh(Instant::ZERO), Some(NOON));
    }

    #[test]
    fn a_clock_that_moves_far_is_told() {
        let (mut clock, peer) = (Clock::default(), forge::peer(1, 0));
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        clock.read(at(0), NOON);
        assert!(!clock.set(at(0)));
        clock.hear(at(10), peer, (NOON - 5 * HOUR) / 1000);
        assert!(clock.set(at(10)) && !clock.set(at(20)));
        assert_eq!(clock.mesh(at(20)), Some(NOON - 5 * HOUR + 10_000_000));
        clock.forget(peer);
        assert!(clock.set(at(30)));
        assert!(!clock.read(at(40), NOON + 41_000_000) && clock.read(at(50), NOON + 9 * HOUR));
    }

    #[test]
    fn what_most_neighbours_say_is_told_once_and_when_it_is_over() {
        const SECOND: i64 = 1_000_000;
        let (mut clock, mut second) = (Clock::default(), 0);
        let mut hear = |own: i64, others: &[i64]| {
            clock.others.clear();
            let read = |clock: &mut Clock, second: u64| {
                let now = Instant::ZERO + Duration::from_secs(second);
                clock.read(now, NOON.saturating_add_signed((own + second as i64) * SECOND));
                (now, clock.judge(now))
            };
            let (now, at_once) = read(&mut clock, second + 1);
            for (n, off) in others.iter().enumerate() {
                let says = NOON.saturating_add_signed((off + second as i64 + 1) * SECOND) / 1000;
                clock.hear(now, forge::peer(n as u32, 0), says);
            }
            second += 60;
            at_once.or(read(&mut clock, second).1)
        };
        let off = |ahead, by| Some(Trouble::ClockOff { ahead, by: Duration::from_secs(by) });
        // Nobody alone can say so, nor half of all.
        assert_eq!([hear(0, &[900]), hear(0, &[900, 0]), hear(0, &[900, 900, 0])], [None; 3]);
        assert_eq!([hear(0, &[900, -900]), hear(0, &[29, 29])], [None; 2]);
        // Nor any number, against two that agree with it.
        assert_eq!(hear(0, &[900, 900, 900, 900, 900, 1, -1]), None);
        assert_eq!([hear(40, &[0, 1]), hear(41, &[0, 0]), hear(20, &[0, 0])], [off(true, 39), None, None]);
        assert_eq!([hear(20, &[0]), hear(9, &[0, 0, 0])], [None, Some(Trouble::ClockRight)]);
        assert_eq!([hear(0, &[31, 60, 0, 90]), hear(0, &[])], [off(false, 31), None]);
    }

    /// Its monotonic clock stood still meanwhile, so what neighbours said before is late, and so is this node until it reads its clock.
    #[test]
    fn who_slept_has_no_wrong_clock() {
        const SLEPT: Micros = HOUR / 2;
        let (mut clock, peers) = (Clock::default(), [1, 2, 3].map(|n| forge::peer(n, 0)));
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let wall = |seconds: u64, slept| NOON + seconds * 1_000_000 + slept;
        let hear = |clock: &mut Clock, seconds, slept| {
            peers.iter().for_each(|peer| clock.hear(at(seconds), *peer, wall(seconds, slept) / 1000));
        };
        let read = |clock: &mut Clock, seconds, slept| {
            (clock.read(at(seconds), wall(seconds, slept)), clock.judge(at(seconds)))
        };
        assert_eq!(read(&mut clock, 0, 0), (false, None));
        hear(&mut clock, 1, 0);
        assert_eq!(read(&mut clock, 60, 0), (false, None));
        assert_eq!(read(&mut clock, 120, SLEPT), (true, None), "neighbours are asked");
        assert_eq!(read(&mut clock, 180, SLEPT), (true, None), "nobody answered yet");
        hear(&mut clock, 181, SLEPT);
        assert_eq!(read(&mut clock, 240, SLEPT), (false, None));
    }
}
