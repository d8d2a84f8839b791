//! How a node without records comes by a copy: of a log that it founds, or of one that others keep.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::{Failure, Opening, Other, Phase, Replicated, Told};
use crate::identity::EntityId;
use crate::replica::founding::{Begin, Founding, Stand, Voters};
use crate::replica::{Kept, Replica};
use crate::time::Instant;

impl Replicated {
    /// The same copy. If its folder may have snapshots, it founds no log before it is [told](Self::handle_remains); it may join one.
    #[must_use]
    pub const fn awaiting_remains(mut self, may_exist: bool) -> Self {
        self.beside.has_snapshots = if may_exist { None } else { Some(false) };
        self
    }

    /// Whether its folder has snapshots. If its records are gone, it founds no log in their place.
    pub fn handle_remains(&mut self, now: Instant, exist: bool) {
        self.beside.has_snapshots = Some(exist);
        self.settle(now);
    }

    /// It has no records, and may take part from now on.
    pub(super) fn be_blank(&mut self) {
        let Opening::Join(voters) = &self.opening else { return };
        self.phase = Phase::Blank(Founding::new(self.me, voters.clone(), self.random));
        self.told.push_back(Told::From(1));
    }

    /// Takes the next step. Whether a copy has begun.
    pub(super) fn join(&mut self, now: Instant) -> Result<bool, Failure> {
        self.before_founding(now);
        let Phase::Blank(founding) = &mut self.phase else { return Ok(false) };
        founding.had_log = self.beside.shows_copy();
        founding.only_joins = !founding.had_log && self.beside.has_snapshots.is_none();
        // Who has said nothing yet may keep the log.
        let stand = |other: &Other| other.stand.unwrap_or(Stand::Blank);
        let others = self.others.iter().map(|(node, other)| (*node, stand(other))).collect();
        if let Some(begin) = founding.step(&others, self.shown.as_ref()) {
            let stand = founding.stand;
            return self.begin(begin, stand).map(|()| true);
        }
        if founding.gives_up(now, self.shown.is_some()) { Err(Failure::Lost) } else { Ok(false) }
    }

    /// See [`Status::dissenters`](crate::replica::Status::dissenters).
    pub(super) fn dissenters(&self) -> Vec<EntityId> {
        let Phase::Blank(founding) = &self.phase else { return Vec::new() };
        let blank = self.others.iter().filter(|(_, other)| other.stand == Some(Stand::Blank));
        blank.map(|(node, _)| *node).filter(|node| founding.needs(node)).collect()
    }

    fn begin(&mut self, Begin { log, voters }: Begin, stand: Stand) -> Result<(), Failure> {
        // Not the number of the files: they may be what is left of a copy that has promised something.
        let copy = self.random.max(1);
        let kept = match voters {
            Some(_) if self.beside.shows_copy() => return Err(Failure::Lost),
            Some(voters) => {
                let mut kept =
                    Kept::founder(copy, self.me, voters.into_iter().map(|node| (node, true)).collect());
                kept.settled.1.policy.is_placed = matches!(self.opening, Opening::Join(Voters::Any(_)));
                kept
            }
            None => Kept::new(copy),
        };
        let mut replica = Replica::open(log, self.me, kept, 0, 0).map_err(|_| Failure::Damaged)?;
        (replica.is_changed, replica.nonce) = (true, self.nonce());
        (self.disk.summary.log, self.disk.summary.owner) = (log, crate::hash::of(&self.me.0));
        self.phase = Phase::Keeping(Box::new(replica), stand);
        Ok(())
    }
}
