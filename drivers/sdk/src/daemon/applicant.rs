//! A node that is joining a daemon with a standby. That takes a majority, and meanwhile it may have a vote, and know of a recovery.

use std::sync::{Arc, OnceLock};

use net_proto::handover::DaemonId;
use net_proto::standby::Ledger;

use super::book::Book;
use super::life::Life;

/// There until the node is a member, or has given up.
pub(super) struct Applicant {
    pub(super) id: DaemonId,
    pub(super) name: String,
    pub(super) kind: String,
    pub(super) is_recruit: bool,
    /// It gives up when this is closed.
    pub(super) life: Arc<Life>,
    /// What its own copy of the log says, if it has had to wait. The others may be further.
    pub(super) ledger: OnceLock<Ledger>,
    /// Takes the place of that once the log is open. The majority may be lost again before the node has joined.
    pub(super) book: OnceLock<Book>,
}

impl Applicant {
    /// What the newest ledger says that it has, if any.
    pub(super) async fn look<T>(&self, look: impl FnOnce(&Ledger) -> T) -> Option<T> {
        match self.book.get() {
            Some(book) => book.read().await.ok().map(|ledger| look(&ledger)),
            None => self.ledger.get().map(look),
        }
    }
}
