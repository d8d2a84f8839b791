//! Whose word the terms of a daemon are. It runs on the rights of that node, so no host that it passes may change them.

use alloc::vec;
use alloc::vec::Vec;

use super::chain::{DaemonId, OWNER};
use super::terms::{Signed, Terms};
use super::wire::Offer;
use crate::codec::Writer;
use crate::identity::{EntityId, Identity, MeshId};
use crate::statement::Statement;

impl Terms {
    /// The node that has signed them, and whose rights the daemon needs on any other. `None`: the program of this node has said them.
    pub fn patron(&self) -> Option<EntityId> {
        self.signed.map(|signed| signed.by)
    }

    /// Signs them for one daemon before they leave the node that has said them. Those that are signed stay as they are.
    pub fn sign(&mut self, mesh: &MeshId, daemon: DaemonId, by: &Identity) {
        if self.signed.is_none() {
            let signature = self.statement(daemon, by.id()).signed(mesh, by).signature;
            self.signed = Some(Signed { by: by.id(), signature });
        }
    }

    /// Whether their patron has signed just these for this daemon.
    pub fn is_signed(&self, mesh: &MeshId, daemon: DaemonId) -> bool {
        self.signed.is_some_and(|Signed { by, signature }| {
            let said = Statement { signature, ..self.statement(daemon, by) };
            planted!(TermsUnchecked) || said.check(mesh, true).is_ok()
        })
    }

    /// What a signature is about: all but the version and the grants, which each host brings up to date.
    #[must_use]
    pub fn fixed(&self) -> Self {
        Self { version: 0, grants: Vec::new(), signed: None, ..self.clone() }
    }

    /// The hash of the [fixed](Self::fixed) terms, which is what their patron signs.
    pub fn digest(&self) -> [u8; 32] {
        let (fixed, mut room) = (self.fixed(), 256);
        loop {
            let mut bytes = vec![0; room];
            let mut w = Writer::new(&mut bytes);
            if fixed.write(&mut w).is_ok() {
                let used = w.used();
                return *blake3::hash(&bytes[..used]).as_bytes();
            }
            room *= 2;
        }
    }

    /// Its body is too short for a statement of a chain.
    fn statement(&self, daemon: DaemonId, issuer: EntityId) -> Statement {
        let (key, body) = (Vec::from(daemon.0), Vec::from(self.digest()));
        Statement { kind: OWNER, issuer, serial: 0, ttl: 0, key, body, signature: [0; 64] }
    }
}

impl Offer {
    /// Whether its terms were signed for this daemon by its creator, or by a node that may force it.
    pub fn has_signed_terms(&self, mesh: &MeshId) -> bool {
        self.terms.patron().is_some_and(|patron| self.chain.may_force(&patron))
            && self.terms.is_signed(mesh, self.chain.id())
    }
}
