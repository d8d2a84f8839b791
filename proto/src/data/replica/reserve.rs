//! The room that a copy which trims keeps free on its disk.
//!
//! To remove records takes room: for the snapshot that stands in for them, and for the commit which notes that they are committed. So
//! records wait before they take that, as if the disk were full. `docs/protocol/replica.md` has the rules.

use crate::storage::{StoreOp, StoreResult, Stored, Ticket};
use crate::time::{Duration, Instant};

/// That of its question. Those of the log's files, and of the files beside them, are lower.
const TICKET: Ticket = Ticket(u64::MAX);
/// Bytes that stay free for votes, lists of members and other marks.
pub(super) const MARKS: u64 = 128 << 10;
/// It asks whenever writes that do not wait have brought its files to a multiple of this.
const STEP: u64 = MARKS / 4;
/// Before it asks again, a copy writes at most this part of what it could: others may use the same disk.
const PART: u64 = 8;
/// And at most so many bytes, within this time.
const MOST: u64 = 4 << 20;
const LASTS: Duration = Duration::from_millis(100);
/// For so long it waits for the room of a removed file to show: some file systems give that back only with their next transaction.
const LATE: Duration = Duration::from_secs(10);

/// What decides whether records fit, beside the free room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outlook {
    /// Bytes that have to stay free.
    pub floor: u64,
    /// Bytes that the log's files take.
    pub size: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// So many bytes of records may be written. `is_fresh`: none has been since the disk has answered.
    Credit { bytes: u64, is_fresh: bool },
    /// The disk is to be asked how much room it has,
    Due,
    /// has been,
    Asked,
    /// and has said so.
    Free(u64),
    /// The next records did not fit.
    Waits(Outlook),
}

/// How the disk stood when records did not fit.
#[derive(Clone, Copy, Debug)]
struct Shortage {
    free: u64,
    size: u64,
    /// Since when files are gone whose room does not show.
    unseen: Option<Instant>,
}

impl Shortage {
    fn then(self, now: Instant, next: Self) -> Self {
        let (removed, since) = (self.size.saturating_sub(next.size), self.unseen.unwrap_or(now));
        let is_unseen = next.free.saturating_sub(self.free) < removed / 2 && now < since + LATE;
        if is_unseen { Self { unseen: Some(since), ..self } } else { next }
    }
}

#[derive(Debug)]
pub(super) struct Reserve {
    /// Bytes that stay free for the next snapshots, while those would let the copy remove a file.
    pub snapshots: u64,
    state: State,
    /// Until when its credit holds.
    until: Instant,
    /// Records have not fitted, and none has since.
    shortage: Option<Shortage>,
    /// The size of the files in [steps](STEP); `None` while records that it has allowed are written.
    steps: Option<u64>,
    /// Other writes may have taken of the reserve. Until the disk says no, it does as if a byte waited.
    is_in_doubt: bool,
}

impl Reserve {
    pub const fn new() -> Self {
        Self {
            snapshots: 0,
            state: State::Credit { bytes: 0, is_fresh: false },
            until: Instant::ZERO,
            shortage: None,
            steps: None,
            is_in_doubt: false,
        }
    }

    /// Bytes for marks and snapshots.
    pub const fn whole(&self) -> u64 {
        MARKS + self.snapshots
    }

    /// A commit is over, and the files have this size. Elections take room, too, and in a log that rests no record would find that out in time.
    pub fn written(&mut self, size: u64) {
        if self.steps.replace(size / STEP).is_some_and(|before| before < size / STEP) {
            self.is_in_doubt = true;
            if let State::Credit { .. } = self.state {
                self.state = Self::new().state;
            }
        }
    }

    /// Whether it has to be [weighed](Self::weigh) though no record waits.
    pub const fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    /// Records wait for a commit: `first` bytes that go together, of `all` that could share it; or none, in [doubt](Self::is_in_doubt).
    /// How much the disk has free, if that is news.
    pub fn weigh(&mut self, now: Instant, first: u64, all: u64, outlook: Outlook) -> Option<u64> {
        match self.state {
            State::Credit { bytes, is_fresh }
                if bytes < first.max(1) || !is_fresh && (bytes < all || self.until <= now) =>
            {
                self.state = State::Due
            }
            State::Waits(before) if before != outlook => self.state = State::Due,
            State::Free(free) => {
                let spare = free.saturating_sub(outlook.floor);
                let short =
                    (spare < first.max(1)).then_some(Shortage { free, size: outlook.size, unseen: None });
                self.shortage = short.map(|next| self.shortage.map_or(next, |last| last.then(now, next)));
                self.until = now + LASTS;
                let bytes = (spare / PART).min(MOST).max(first);
                self.is_in_doubt &= self.is_short();
                self.state = if self.is_short() {
                    State::Waits(outlook)
                } else {
                    State::Credit { bytes, is_fresh: first > 0 }
                };
                return Some(free);
            }
            State::Credit { .. } | State::Due | State::Asked | State::Waits(_) => {}
        }
        None
    }

    /// Whether so many bytes of records may be written now.
    pub const fn allows(&self, size: u64) -> bool {
        size == 0 || matches!(self.state, State::Credit { bytes, .. } if size <= bytes)
    }

    /// They are.
    pub fn spend(&mut self, size: u64) {
        if let State::Credit { bytes, .. } = self.state
            && size > 0
        {
            self.state = State::Credit { bytes: bytes.saturating_sub(size), is_fresh: false };
            self.steps = None;
        }
    }

    /// Whether records wait for room, and nothing has changed since they began to.
    pub fn waits(&self, outlook: impl FnOnce() -> Outlook) -> bool {
        matches!(self.state, State::Waits(before) if before == outlook())
    }

    /// Whether they have, and still do not know that there is some.
    pub const fn is_short(&self) -> bool {
        self.shortage.is_some()
    }

    /// Whether the room of a file that was removed for them may still come.
    pub fn expects_room(&self) -> bool {
        self.shortage.is_some_and(|it| it.unseen.is_some())
    }

    /// No records are left to wait.
    pub fn give_up(&mut self) {
        self.shortage = None;
        if let State::Waits(_) | State::Free(_) = self.state {
            self.state = Self::new().state;
        }
    }

    /// Somebody else may have made room.
    pub fn retry(&mut self) {
        if let State::Waits(_) = self.state {
            self.state = State::Due;
        }
    }

    pub fn poll_store(&mut self) -> Option<(Ticket, StoreOp)> {
        (self.state == State::Due).then(|| {
            self.state = State::Asked;
            (TICKET, StoreOp::Space)
        })
    }

    pub const fn is_idle(&self) -> bool {
        !matches!(self.state, State::Due | State::Asked)
    }

    /// Takes the result of an operation, or gives it back if that is not its own. A disk that does not tell its room is simply tried.
    pub fn handle_stored(&mut self, ticket: Ticket, result: StoreResult) -> Option<StoreResult> {
        if ticket != TICKET {
            return Some(result);
        }
        self.state = State::Free(match result {
            Ok(Stored::Space { free }) => free,
            // One question that fails must not give away what was kept.
            _ if self.is_short() => 0,
            _ => u64::MAX,
        });
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::StoreError;

    const OUTLOOK: Outlook = Outlook { floor: 1_000, size: 50 };

    /// Whether 100 bytes may be written after this answer.
    fn after(reserve: &mut Reserve, outlook: Outlook, answer: StoreResult) -> bool {
        reserve.weigh(Instant::ZERO, 100, 100, outlook);
        let (ticket, _) = reserve.poll_store().expect("it asks");
        assert!(!reserve.allows(100) && reserve.allows(0));
        assert!(reserve.handle_stored(ticket, answer).is_none());
        reserve.weigh(Instant::ZERO, 100, 100, outlook);
        reserve.allows(100)
    }

    #[test]
    fn records_leave_the_floor_free_and_ask_again_only_when_something_has_changed() {
        let mut reserve = Reserve::new();
        assert!(!after(&mut reserve, OUTLOOK, Ok(Stored::Space { free: 1_099 })));
        reserve.weigh(Instant::ZERO, 100, 100, OUTLOOK);
        assert!(reserve.waits(|| OUTLOOK) && reserve.poll_store().is_none());
        reserve.retry();
        assert!(!after(&mut reserve, OUTLOOK, Err(StoreError::Io)));
        assert!(after(&mut reserve, Outlook { size: 49, ..OUTLOOK }, Ok(Stored::Space { free: 1_100 })));
        assert!(!reserve.is_short());
    }

    #[test]
    fn writes_that_do_not_wait_begin_a_shortage_when_they_have_reached_the_floor() {
        let mut reserve = Reserve::new();
        assert!(after(&mut reserve, OUTLOOK, Ok(Stored::Space { free: 1 << 40 })));
        reserve.written(0);
        reserve.spend(100);
        for (size, is_in_doubt) in [(STEP, false), (2 * STEP - 1, false), (2 * STEP, true)] {
            reserve.written(size);
            assert_eq!(reserve.is_in_doubt(), is_in_doubt, "{size}");
        }
        for (free, is_short) in [(1_000, true), (1_001, false)] {
            reserve.retry();
            reserve.weigh(Instant::ZERO, 0, 0, OUTLOOK);
            let (ticket, _) = reserve.poll_store().expect("it asks");
            reserve.handle_stored(ticket, Ok(Stored::Space { free }));
            reserve.weigh(Instant::ZERO, 0, 0, OUTLOOK);
            assert_eq!((reserve.waits(|| OUTLOOK), reserve.is_in_doubt()), (is_short, is_short));
        }
    }

    #[test]
    fn a_disk_with_much_room_or_that_does_not_tell_is_asked_once_for_many_records() {
        for answer in [Ok(Stored::Space { free: 1 << 40 }), Err(StoreError::Io)] {
            let mut reserve = Reserve::new();
            assert!(after(&mut reserve, OUTLOOK, answer));
            reserve.spend(MOST - 100);
            reserve.weigh(Instant::ZERO, 100, 100, OUTLOOK);
            assert!(reserve.allows(100) && !reserve.allows(101));
            reserve.weigh(Instant::ZERO + LASTS, 100, 100, OUTLOOK);
            assert!(reserve.poll_store().is_some(), "others may have taken the room by now");
        }
    }
}
