//! Where credit comes from: the node's pool, and what an association has of it.
//!
//! `docs/protocol/streams.md`, "Where promises come from", has the rules.

use super::limits::{AHEAD, Config, RESERVE};
use super::message::Class;

/// One lease of a [`Pool`], in bytes.
pub const LEASE: u64 = 64 << 10;

/// What pays for the window of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Account {
    /// The reserve of this class, and the pool.
    Shared(Class),
    /// Its reader: see [`Allowance::Unpooled`](super::Allowance::Unpooled).
    Own,
}

/// For whom credit is claimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    /// For more of what nobody has read yet: only while there is plenty.
    Spare,
    /// For a stream that is read, or a message that waits.
    Ordinary,
    /// For a message that a reader waits for now.
    Reader,
}

/// Who waits for credit that was refused, as one association sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// No reader.
    None,
    /// Its own readers. A peer that keeps these waiting harms nobody else.
    Own,
    /// Readers of others.
    Others,
}

/// The node's credit beyond the reserves of its associations.
#[derive(Clone, Debug)]
pub struct Pool {
    total: u64,
    leased: u64,
    /// A reader waits for credit that was refused.
    pub(crate) short: bool,
    /// Bytes came back since this was last cleared.
    pub(crate) relieved: bool,
}

impl Pool {
    /// A pool of so many bytes.
    pub const fn new(bytes: u64) -> Self {
        Self { total: bytes, leased: 0, short: false, relieved: false }
    }

    /// The part that is kept for readers.
    pub const fn kept(bytes: u64) -> u64 {
        bytes / 4
    }

    /// Takes `bytes` out for an association that holds `mine`; `false` and no change if it may not have them.
    #[must_use]
    fn lease(&mut self, bytes: u64, mine: u64, claim: Claim) -> bool {
        let free = self.free();
        let fits = match claim {
            Claim::Reader => bytes <= free,
            // Afterwards at least as much is free as this association holds.
            Claim::Ordinary => mine + bytes * 2 <= free.saturating_sub(Self::kept(self.total)),
            Claim::Spare => mine * 4 + bytes * 2 <= free.saturating_sub(Self::kept(self.total)),
        };
        if fits {
            self.leased += bytes;
        }
        fits
    }

    /// Whether the part for readers is touched, or one of them waits: nobody keeps more then than it needs.
    const fn is_scarce(&self) -> bool {
        self.short || self.free() < Self::kept(self.total)
    }

    /// Puts leased bytes back.
    fn give_back(&mut self, bytes: u64) {
        self.leased = self.leased.saturating_sub(bytes);
        self.relieved = true;
    }

    /// Bytes that nobody has.
    pub const fn free(&self) -> u64 {
        self.total.saturating_sub(self.leased)
    }

    /// Bytes handed out now.
    pub const fn leased(&self) -> u64 {
        self.leased
    }

    /// Bytes that there are in all.
    pub const fn total(&self) -> u64 {
        self.total
    }
}

/// What an association has promised, and what it has for that: its reserve and its leases.
#[derive(Clone, Debug)]
pub(super) struct Budget {
    window: u64,
    most: u64,
    /// Promised to streams of each class, and to streams that may still be opened.
    promised: [u64; 3],
    leased: u64,
    /// Something was given back since [`Budget::settle`].
    eased: bool,
}

impl Budget {
    pub fn new(config: &Config) -> Self {
        let promised = AHEAD.map(|windows| windows * config.window);
        Self { window: config.window, most: config.max_session_window, promised, leased: 0, eased: false }
    }

    /// What has to be leased if the last window of each reserve is `spared` for readers.
    fn beyond(&self, promised: &[u64; 3], spared: bool) -> u64 {
        let own = RESERVE.map(|windows| (windows - u64::from(spared)) * self.window);
        promised.iter().zip(own).map(|(promised, own)| promised.saturating_sub(own)).sum()
    }

    /// Takes `bytes` more for a stream; `false` and no change if they are not to be had.
    #[must_use]
    pub fn claim(&mut self, account: Account, bytes: u64, claim: Claim, pool: &mut Pool) -> bool {
        let Account::Shared(class) = account else { return true };
        // What a reader gave back is a reader's: nobody else takes it before the pool had it again.
        if claim != Claim::Reader && self.eased && pool.is_scarce() {
            self.trim(pool);
        }
        let mut promised = self.promised;
        promised[class as usize] += bytes;
        let missing = self.beyond(&promised, claim != Claim::Reader).saturating_sub(self.leased);
        if missing > 0 {
            // Readers take what they need and no more: it may be the last.
            let step = if claim == Claim::Reader { missing } else { missing.next_multiple_of(LEASE) };
            let most = if claim == Claim::Reader { u64::MAX } else { self.most.next_multiple_of(LEASE) };
            if self.leased + step > most || !pool.lease(step, self.leased, claim) {
                return false;
            }
            self.leased += step;
        }
        self.promised = promised;
        true
    }

    /// A stream gives `bytes` of its promise up.
    pub fn release(&mut self, account: Account, bytes: u64) {
        let Account::Shared(class) = account else { return };
        let promised = &mut self.promised[class as usize];
        *promised = promised.saturating_sub(bytes);
        self.eased |= bytes > 0;
    }

    /// The next [`Budget::settle`] looks at what is not needed.
    pub const fn ease(&mut self) {
        self.eased = true;
    }

    /// Gives the pool back what is not needed.
    fn trim(&mut self, pool: &mut Pool) {
        let needed = self.beyond(&self.promised, true);
        let needed = if pool.is_scarce() { needed } else { needed.next_multiple_of(LEASE) };
        if self.leased > needed {
            pool.give_back(self.leased - needed);
            self.leased = needed;
        }
    }

    /// Gives the pool back what is not needed any more. Whether there is room that was not there before.
    pub fn settle(&mut self, pool: &mut Pool) -> bool {
        if !core::mem::take(&mut self.eased) {
            return false;
        }
        self.trim(pool);
        true
    }

    /// The association ends.
    pub fn close(&mut self, pool: &mut Pool) {
        if self.leased > 0 {
            pool.give_back(core::mem::take(&mut self.leased));
        }
        self.promised = [0; 3];
    }

    pub const fn leased(&self) -> u64 {
        self.leased
    }

    pub const fn promised(&self, class: Class) -> u64 {
        self.promised[class as usize]
    }

    /// Whether everything that is promised is there.
    pub fn holds(&self) -> bool {
        self.beyond(&self.promised, false) <= self.leased
    }
}
