//! Members of other subnets that revoked something. Their voids hold everywhere, and count by their `node` where there is no room
//! for them to last: so that is kept and passed on, too, but shown to nobody. `docs/protocol/gateways.md` has the rules.

use alloc::vec::Vec;

use super::MeshPlane;
use crate::identity::EntityId;
use crate::lane::Effects;
use crate::mesh::says::NODE;
use crate::mesh::subnets::Subnets;
use crate::statement::{Change, Slot, Statement, VOID};

fn is_node(said: &Statement) -> bool {
    said.kind == NODE && said.key.is_empty()
}

impl MeshPlane {
    /// Whether this is the `node` of somebody in other subnets only. What the root of the mesh says is for all, wherever its own node is.
    pub(super) fn is_far(&self, said: &Statement) -> bool {
        self.is_elsewhere(said) && said.issuer.0 != self.flood.book().mesh().0
    }

    /// Whether this node names no subnets, and hears only those of its neighbours.
    fn visits(&self) -> bool {
        self.subnets.is_all() && self.own.is_hidden()
    }

    /// How such a node knows the `node` of somebody in other subnets: nothing comes with it but voids.
    pub(super) fn only_revokes(&self, said: &Statement) -> bool {
        let (book, who) = (self.flood.book(), &said.issuer);
        self.visits()
            && is_node(said)
            && *who != self.me
            && who.0 != book.mesh().0
            && book.revokes(who)
            && !Subnets::said(&said.body).is_all()
            && book.of(who).all(|said| matches!(said.kind, NODE | VOID))
    }

    /// Somebody said more than who it is: that may tell such a node where it is.
    pub(super) fn place_again(&mut self, fx: &mut dyn Effects, who: &EntityId) {
        if !self.visits() || !self.flood.book().revokes(who) {
            return;
        }
        let slot = Slot::of(who, NODE, b"");
        let node = self.flood.book().get(&slot).filter(|node| !Subnets::said(&node.body).is_all());
        let Some(is_far) = node.map(|node| self.only_revokes(node)) else { return };
        let mut is_shown = false;
        self.view.with(&mut |known| is_shown = known.node(who).is_some());
        if is_far == is_shown {
            self.read(fx, Change { slot, old: None, stands: true });
        }
    }

    /// Forgets a statement that is for other subnets only, and answers whether it is one. Its issuer moved there, or whoever brought it is
    /// wrong.
    pub(super) fn refuses_far(&mut self, slot: &Slot, said: &Statement) -> bool {
        if self.subnets.is_all() || said.kind == VOID {
            return false;
        }
        let (book, who) = (self.flood.book(), &said.issuer);
        if is_node(said) {
            let is_idle = self.is_far(said) && !book.may_revoke(who);
            if is_idle {
                self.kept.forget(who);
                self.flood.forget(who);
            }
            return is_idle;
        }
        let is_far = book.get(&Slot::of(who, NODE, b"")).is_some_and(|node| self.is_far(node));
        if is_far {
            self.flood.refuse(slot);
        }
        is_far
    }

    /// This `node` stays for the voids of its issuer, who may have been in the subnets of this node until now.
    pub(super) fn keep_far(&mut self, node: &Statement) {
        let who = &node.issuer;
        let rest = self.flood.book().of(who).filter(|said| said.kind != VOID && !is_node(said));
        let rest: Vec<_> = rest.map(Statement::slot).collect();
        rest.iter().for_each(|slot| self.flood.refuse(slot));
        self.kept.forget(who);
        let mut was_shown = false;
        self.view.with(&mut |known| {
            was_shown = known.node(who).is_some();
            if was_shown {
                known.hear(node, false);
            }
        });
        self.member(node, false);
        if was_shown {
            self.bridge.hear(&self.me, node);
            self.replant();
        }
    }

    /// There is no room: they give way, as all do whom this node does not reach.
    pub(super) fn forget_far(&mut self) {
        let all = self.flood.book().iter().map(|(_, said)| said);
        let far = all.filter(|said| self.is_far(said) || self.only_revokes(said));
        let far: Vec<_> = far.map(|said| said.issuer).collect();
        far.iter().for_each(|who| self.flood.evict(who));
    }
}
