//! Which snapshot the members of a log pass on when their programs have different versions of a fold.
//!
//! Members compare snapshots by a *rank*, and none replaces one of a greater rank. That is the version of its state, until an update is
//! taken back: then the older program goes on with the rank of the newer one, and the next update gets a greater one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use net_proto::fold::{Lack, Progress, Snapshot};

use super::operator::Order;
use crate::log::programs::Question;
use crate::log::shelf::Shelf;
use crate::{EntityId, Mesh, rt};

/// Between two rounds of an [`Inquiry`].
const AGAIN: Duration = Duration::from_secs(5);

/// What only its file says of a snapshot.
pub(super) struct Origin {
    pub version: u8,
    pub progress: Progress,
}

impl Origin {
    pub fn of(snapshot: &Snapshot) -> Self {
        let version = snapshot.state.first().copied().unwrap_or(0);
        Self { version, progress: snapshot.progress.clone() }
    }

    /// The rank of a snapshot that is to replace this one, which has that rank.
    pub fn rank_of(&self, new: &Self, rank: u8) -> u8 {
        if new.version > self.version { new.version.max(rank.saturating_add(1)) } else { rank }
    }

    /// What its state lacks that the other one may have; without another one, all that it lacks.
    pub fn lacks(&self, other: Option<&Self>) -> Lack {
        self.progress.lack_beside(other.map_or(&Progress::default(), |other| &other.progress))
    }
}

/// Asks the other members whether any of them runs a newer version of a fold, for as long as this one is open. When none does, the update is
/// taken back, and the fold makes a snapshot.
pub(super) struct Inquiry {
    version: u8,
    /// By the last round.
    is_taken_back: Arc<AtomicBool>,
    task: rt::Task<()>,
}

impl Inquiry {
    pub fn begin(mesh: &Mesh, shelf: &Shelf, fold: &str, version: u8) -> Self {
        let is_taken_back = Arc::new(AtomicBool::new(false));
        let (mesh, shelf, fold, verdict) =
            (mesh.clone(), shelf.clone(), fold.to_string(), is_taken_back.clone());
        let task = rt::spawn(async move {
            let (mut last, mut committed) = (None, shelf.group.status().committed);
            while shelf.is_open(&fold) && shelf.programs().version(&fold) == Some(version) {
                let question = Question { fold: fold.clone(), version, committed };
                // For the next round: under load every member lacks the newest position.
                committed = shelf.group.status().committed;
                let answers = ask_all(&mesh, &shelf, &Order::Version(question)).await;
                let newer = answers.into_iter().find_map(|(member, agrees)| (!agrees).then_some(member));
                verdict.store(newer.is_none(), Ordering::Relaxed);
                match newer {
                    _ if last.replace(newer) == Some(newer) => {}
                    None => shelf.call_for(&fold, true),
                    Some(member) => tracing::warn!(
                        %fold, version, %member,
                        "trimming waits for snapshots of a newer version, as this member runs one, or is away or starting"
                    ),
                }
                rt::sleep(AGAIN).await;
            }
        });
        Self { version, is_taken_back, task }
    }

    /// Whether nobody runs a greater version than this. `None`: it does not ask that any more.
    pub fn verdict(&self, version: u8) -> Option<bool> {
        (self.version == version && !self.task.is_finished())
            .then(|| self.is_taken_back.load(Ordering::Relaxed))
    }
}

impl Drop for Inquiry {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The other members, and whether each has obeyed. Learners that are away are left out: they need not come back.
pub(super) async fn ask_all(mesh: &Mesh, shelf: &Shelf, order: &Order) -> Vec<(EntityId, bool)> {
    let mut asked = Vec::new();
    for member in shelf.group.status().members {
        if member.node != mesh.id() && (member.votes || member.is_heard) {
            let obeys = async move {
                let Ok(peer) = mesh.connect(member.node).await else { return false };
                peer.log(&shelf.group.name()).ask(order).await.is_ok()
            };
            asked.push(async move { (member.node, member.is_heard && obeys.await) });
        }
    }
    join_all(asked).await
}
