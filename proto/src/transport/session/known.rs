//! Where else a peer may be: what is dialled when it is silent where it was, or reached only through others.

use alloc::vec::Vec;

use super::Session;
use crate::bounded::Empty;
use crate::handshake::MAX_PATHS;
use crate::path::{Path, PathId};
use crate::time::{Duration, Instant};

/// While a peer is reached through others, its addresses are dialled after this time,
const FIRST_SEARCH: Duration = Duration::from_secs(10);
/// and again after twice the time, up to this.
const LONGEST_SEARCH: Duration = Duration::from_secs(600);
/// The first time comes so soon if an address was never tried, or if the peer was reached directly before: most cuts are short.
/// A dial repeats itself, with pauses that double.
const EARLY_SEARCH: Duration = Duration::from_secs(1);

/// Most sessions know no other place than the one where the peer is.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Known {
    paths: Vec<Path>,
    /// When the addresses among them are dialled again, and how long after that.
    search: Instant,
    pause: Duration,
    /// There was a direct path once.
    was_direct: bool,
}

impl Default for Known {
    fn default() -> Self {
        Self { paths: Vec::new(), search: Instant::ZERO, pause: FIRST_SEARCH, was_direct: false }
    }
}

impl Empty for Known {
    const EMPTY: &'static Self =
        &Self { paths: Vec::new(), search: Instant::ZERO, pause: FIRST_SEARCH, was_direct: false };
}

impl Known {
    /// Bytes of its paths.
    pub(super) fn room(&self) -> u64 {
        (self.paths.capacity() * size_of::<Path>()) as u64
    }
}

impl Session {
    /// Callers looked for the peer here. If it is silent where it is, it is looked for at these paths, too: from another
    /// network some of them may lead there that did not before.
    pub fn know(&mut self, now: Instant, paths: Vec<Path>) {
        if self.add_places(paths) {
            self.seek(now, self.known.was_direct);
        }
    }

    /// The same for paths at which nobody has looked.
    pub(crate) fn hear_of(&mut self, now: Instant, paths: Vec<Path>) {
        if self.add_places(paths) {
            self.seek(now, true);
        }
    }

    /// Answers whether an address among them is new.
    fn add_places(&mut self, mut paths: Vec<Path>) -> bool {
        let here = self.path();
        paths.extend(self.known.paths.iter().copied());
        let mut known: Vec<Path> = Vec::new();
        for path in paths {
            if known.len() + 1 < MAX_PATHS && !known.iter().any(|other| other.leads_as(&path)) {
                known.push(path);
            }
        }
        if known == self.known.paths || known.iter().all(|path| path.leads_as(&here)) {
            return false;
        }
        let is_new = |path: &&Path| !self.known.paths.iter().any(|other| other.leads_as(path));
        // Ways come and go, and with them the order: that is no reason to dial the same addresses again.
        let found = known.iter().filter(is_new).any(|path| !path.is_relayed());
        self.known.paths = known;
        found
    }

    /// Begins the search for a direct path anew.
    fn seek(&mut self, now: Instant, is_promising: bool) {
        let first = if is_promising { EARLY_SEARCH } else { FIRST_SEARCH };
        (self.known.search, self.known.pause) = (now + first, FIRST_SEARCH);
    }

    /// The peer was at `before` until now, in this association or in the one that it replaces. A direct path that
    /// was left for a way is dialled again later, and the way if the direct one dies.
    pub(crate) fn was_at(&mut self, now: Instant, before: Path) {
        if before.is_relayed() != self.way().is_some() {
            self.known.was_direct = true;
            self.add_places(alloc::vec![before]);
            self.seek(now, true);
        }
    }

    /// The path in use is another one now.
    pub(super) fn left(&mut self, now: Instant, from: PathId) {
        if let Some(before) = self.paths.get(from).map(|path| path.path) {
            self.was_at(now, before);
        }
    }

    /// Where the peer may be: all that is known, and where it is.
    pub fn places(&self) -> Vec<Path> {
        let here = self.path();
        let others = self.known.paths.iter().filter(|path| !path.leads_as(&here)).copied();
        // What goes over others is worth less than a direct path.
        let first = self.way().is_none().then_some(here);
        first.into_iter().chain(others).chain(self.way().map(|_| here)).collect()
    }

    /// The peer is reached over others and left two questions in a row unanswered: there may be another way.
    pub(super) fn lost_its_way(&self) -> bool {
        self.way().is_some() && self.on_active().is_some_and(|on| on.pto_count() > 1)
    }

    /// The direct paths at which the peer may be.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = Path> + '_ {
        self.known.paths.iter().filter(|path| !path.is_relayed()).copied()
    }

    /// When the addresses of a peer that is reached through others are dialled again.
    pub(super) fn seeks_at(&self) -> Option<Instant> {
        let seeks = self.way().is_some() && !planted!(StaysRelayed);
        self.addresses().next().filter(|_| seeks).map(|_| self.known.search)
    }

    /// The addresses, which are being dialled now.
    pub fn search(&mut self, now: Instant) -> Vec<Path> {
        self.known.search = now + self.known.pause * 2;
        self.known.pause = (self.known.pause * 2).min(LONGEST_SEARCH / 2);
        self.addresses().collect()
    }
}

/// How far a peer is looked for, from the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Search {
    /// It is reached through others: whether one of its addresses answers.
    Addresses,
    /// Where it is, for new keys.
    Here,
    /// It does not answer: at all that is known, and over all who may reach it.
    Everywhere,
}
