//! How a fold reaches the snapshots that the members of its replicated log pass on.

use async_channel::Sender;
use net_proto::fold::Snapshot;

/// What a fold wants. Each begins with its name.
#[derive(Debug)]
pub(crate) enum Ask {
    /// No member is to remove records that are not in a snapshot of it.
    Need(String),
    /// It needs none any more; the log ends at this position.
    Forget(String, u64),
    /// Others may have this snapshot. The channel is closed when it is durable, or of no use; a message says that the disk did not take it.
    Offer(String, Snapshot, Sender<()>),
    /// A snapshot that goes at least through this position. The channel is closed if no member has one.
    Load(String, u64, Sender<Snapshot>),
}

/// The snapshots of a replicated log.
#[derive(Clone, Debug)]
pub(crate) struct Shelf {
    pub asks: Sender<Ask>,
    /// After how many bytes of records a fold offers one; `None`: the log removes nothing, so nobody needs them.
    pub every: Option<u64>,
}

impl Shelf {
    pub fn ask(&self, ask: Ask) {
        // It has no limit, and is closed with the log.
        _ = self.asks.try_send(ask);
    }

    /// False: the disk did not take it.
    pub async fn offer(&self, name: &str, snapshot: Snapshot) -> bool {
        let (done, is_done) = async_channel::bounded(1);
        self.ask(Ask::Offer(name.into(), snapshot, done));
        is_done.recv().await.is_err()
    }

    /// Waits while it is fetched.
    pub async fn load(&self, name: &str, through: u64) -> Option<Snapshot> {
        let (answer, answered) = async_channel::bounded(1);
        self.ask(Ask::Load(name.into(), through, answer));
        answered.recv().await.ok()
    }
}
