//! What is needed to start the seat of a daemon beside its name: what the node knows of it.

use std::sync::Arc;

use net_proto::daemon::Image;
use net_proto::handover::Title;

use super::hosted::Hosted;
use super::life::Claim;
use crate::Mesh;
use crate::hosts::Store;

/// Starts a seat with the code of a kind.
pub(super) type Start = fn(&Mesh, Claim, Plan) -> Hosted;

/// What a seat begins with.
pub(super) struct Plan {
    pub(super) title: Arc<Title>,
    pub(super) past: Past,
    /// `None`: nothing is kept on disk.
    pub(super) store: Option<Arc<Store>>,
    /// The daemon is to begin on another node.
    pub(super) is_passing: bool,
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
