//! What is needed to start the seat of a daemon: its name, and what the node knows of it.

use std::sync::Arc;

use async_channel::{Receiver, Sender};
use net_proto::daemon::Image;
use net_proto::handover::Title;

use super::hosted::Hosted;
use crate::Mesh;
use crate::hosts::Store;

/// Starts a seat with the code of a kind.
pub(super) type Start = fn(&Mesh, Claim, Plan) -> Hosted;

/// A name that nobody else gets while this is there: both ends of the channels by which the roster knows who has it.
pub(super) struct Claim {
    pub(super) life: (Sender<()>, Receiver<()>),
    pub(super) running: (Sender<()>, Receiver<()>),
}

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
