//! What is needed to start the seat of a daemon beside its name: what the node knows of it.

use std::sync::Arc;

use net_proto::authority::Right;
use net_proto::daemon::Image;
use net_proto::handover::{DaemonId, Terms, Title};
use net_proto::identity::EntityId;
use net_proto::standby;

use super::hosted::Hosted;
use super::life::Claim;
use super::loan::Loan;
use crate::Mesh;
use crate::hosts::Store;

/// Starts a seat with the code of a kind.
pub(super) type Start = fn(&Mesh, Claim, Plan) -> Hosted;

/// Makes the node a recruited member of a daemon with a standby, with the code of a kind.
pub(super) type Serve = fn(Joining, Claim);

/// How a node becomes a member of a daemon with a standby.
#[derive(Clone)]
pub(super) struct Joining {
    pub(super) mesh: Mesh,
    pub(super) name: String,
    pub(super) terms: Terms,
    /// How many are to vote.
    pub(super) voters: usize,
    /// Who may found its log; `None`: the first that come.
    pub(super) founders: Option<Vec<EntityId>>,
    /// Who is not waited for with that, while it cannot be reached.
    pub(super) dead: Vec<EntityId>,
    /// Bytes of that log that the node keeps.
    pub(super) keep: u64,
}

impl Joining {
    pub(super) fn id(&self) -> DaemonId {
        standby::id(&self.mesh.mesh_id(), &self.name)
    }

    /// `None`: this node is a member for itself.
    pub(super) fn loan(&self) -> Option<Loan> {
        Loan::new(&self.mesh, &self.name, &self.terms)
    }

    /// Why it is not to begin, if it is [`unguarded`].
    pub(super) fn check_guards(&self) -> Result<(), String> {
        unguarded(&self.mesh, &self.name, &self.terms).map_or(Ok(()), Err)
    }
}

/// What is amiss, if what a daemon with a standby reads, publishes or serves is guarded, and its log is not: whoever may host that reads its
/// state, and can tell it anything.
pub(super) fn unguarded(mesh: &Mesh, name: &str, terms: &Terms) -> Option<String> {
    let read = terms.reads.iter().chain(&terms.publishes).map(|on| (Right::Read, on.as_str()));
    let hosted = terms.publishes.iter().map(|on| (Right::Host, on.as_str()));
    let mut all = read.chain(hosted).chain(terms.serves.then_some((Right::Call, name)));
    let (_, on) = all.find(|(right, on)| mesh.gives_away(name, *right, on))?;
    Some(format!(
        "every member may keep the log of `{name}`, and so get past the guard on `{on}`: guard `Right::Host` on `{name}` first"
    ))
}

/// What a seat begins with.
pub(super) struct Plan {
    pub(super) title: Arc<Title>,
    pub(super) past: Past,
    /// `None`: nothing is kept on disk.
    pub(super) store: Option<Arc<Store>>,
    /// The daemon is to begin on another node.
    pub(super) is_passing: bool,
    /// The program has just said its terms, so they are as new as its code.
    pub(super) is_said: bool,
}

/// What the node knows of a daemon.
pub(super) enum Past {
    /// It is new, with this image.
    Born(Box<Image>),
    /// Its title is stored, or one with the same chain.
    Known,
    /// Nothing but that it is offered.
    Offered,
}
