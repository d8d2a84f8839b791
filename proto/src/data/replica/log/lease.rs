//! Snapshots are held back for members that catch up, while a third one may need newer ones. So that is a lease, which those members renew by
//! saying that they get on. One that hangs, in whichever way, says nothing.

use crate::time::{Duration, Instant};

/// So long a lease lasts, and for as long there is none after one has run out. In that time a fetch that stands has given way to another one.
const TERM: Duration = Duration::from_secs(60);
/// Between two renewals, at least. A shorter break in the waiting ends no lease: a member whose disk refuses a snapshot tries each second.
const PAUSE: Duration = Duration::from_secs(10);

/// At the copy that holds its snapshots back.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// When it began, or was last renewed.
    since: Option<Instant>,
    due: Option<Instant>,
    /// Since when nobody is waited for.
    idle: Option<Instant>,
    /// See [`Self::exempt`].
    exempt: u64,
}

impl Lease {
    /// Whether it lasts. `is_wanted`: some member is waited for; `is_renewed`: one of those has said since the last call that it gets on.
    /// The copy's records are committed up to `applied`.
    pub fn lasts(&mut self, now: Instant, is_wanted: bool, is_renewed: bool, applied: u64) -> bool {
        if self.idle.is_some_and(|idle| idle + PAUSE <= now || planted!(BreakRenews)) {
            (self.since, self.exempt) = (None, 0);
        }
        self.idle = (!is_wanted).then(|| self.idle.unwrap_or(now));
        let has_run_out = self.since.is_some_and(|since| since + TERM <= now);
        // A member may get no chunk at all unless it is waited for, so it has another chance.
        self.since.take_if(|since| is_renewed || *since + 2 * TERM <= now);
        if has_run_out && self.since.is_none() && !planted!(LeaseEndsFetch) {
            self.exempt = applied;
        }
        self.since = self.since.or(is_wanted.then_some(now));
        self.due = self.since.map(|since| since + TERM).filter(|end| is_wanted && now < *end);
        self.due.is_some() || is_wanted && planted!(StuckAwaited)
    }

    /// The copy still takes snapshots up to this position: it may have begun to fetch them while the lease had run out, and need longer.
    pub const fn exempt(&self) -> u64 {
        self.exempt
    }

    /// When it runs out.
    pub const fn due(&self) -> Option<Instant> {
        self.due
    }
}

/// At the copy that may be waited for.
#[derive(Debug, Default)]
pub(super) struct Headway {
    /// A chunk of a snapshot has come to its disk since the last look.
    pub has_fetched: bool,
    /// Where its records ended then,
    end: u64,
    /// and when it last said that it gets on, or was offered a snapshot.
    said: Option<Instant>,
    offered: Option<Instant>,
}

impl Headway {
    /// Whether it is to say now that it gets on. Records count only while it has no snapshot to fetch: their disk may be another one.
    pub fn is_news(&mut self, now: Instant, end: u64, is_offered: bool) -> bool {
        let is_old = |time: Option<Instant>| time.is_none_or(|time| time + PAUSE <= now);
        self.offered = if is_offered { Some(now) } else { self.offered };
        let has_records = core::mem::replace(&mut self.end, end) < end && is_old(self.offered);
        let is_news = (core::mem::take(&mut self.has_fetched) || has_records) && is_old(self.said);
        self.said = if is_news { Some(now) } else { self.said };
        is_news && !planted!(HeadwayUntold)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn a_lease_that_is_not_renewed_lasts_every_second_minute() {
        let mut lease = Lease::default();
        for (now, is_wanted, is_renewed, end, exempt) in [
            (0, false, true, None, 0),
            (10, true, false, Some(70), 0),
            (50, true, true, Some(110), 0),
            (110, true, false, None, 0),
            (169, true, false, None, 0),
            (170, true, false, Some(230), 170),
            (230, true, false, None, 170),
            (240, true, true, Some(300), 240),
            (245, true, true, Some(305), 240),
            (250, false, false, None, 240),
            (259, true, false, Some(305), 240),
            (260, false, false, None, 240),
            (270, true, false, Some(330), 0),
        ] {
            let lasts = lease.lasts(at(now), is_wanted, is_renewed, now);
            assert_eq!((lasts, lease.due(), lease.exempt()), (end.is_some(), end.map(at), exempt), "{now}");
        }
    }

    #[test]
    fn records_are_no_headway_for_a_copy_that_is_offered_a_snapshot() {
        let mut headway = Headway::default();
        for (now, end, is_offered, has_fetched, is_news) in [
            (0, 1, false, false, true),
            (9, 2, false, false, false),
            (10, 2, false, false, false),
            (11, 3, true, false, false),
            (12, 4, false, false, false),
            (13, 4, true, true, true),
            (23, 5, false, false, true),
        ] {
            headway.has_fetched = has_fetched;
            assert_eq!(headway.is_news(at(now), end, is_offered), is_news, "{now}");
        }
    }
}
