//! A node that finds nobody else says so, and what to do: it looks ready all the same.

use std::time::Duration;

use net_sdk::{DialError, DownReason, EntityId, Error, Events, IntoTicket, Invite, Mesh, MeshEvent, pred};
use serde_json::json;

use crate::failure::Failure;
use crate::output::Output;

/// How often it is looked.
const LOOK: Duration = Duration::from_secs(1);
/// Looks in a row without anybody after which a node says that it is alone.
const ALONE: u32 = 5;

/// What to do about it, if nobody answers.
const SILENCE: &str = "whoever gave the invite does not answer. Does it run, and does its UDP port let this machine in? Or does another node run with \
                       a copy of this state directory? It is tried again";
/// Who refuses says so within this time.
const ANSWER: Duration = Duration::from_secs(2);
/// How a node ends an association with one whose grant has expired or was revoked.
const NO_MEMBER: DownReason = DownReason::ClosedByPeer(65_534);

/// Tells it once each time that it is so. `by`: whose invite the node has.
pub async fn tell(mesh: Mesh, by: Option<Invite>, output: Output) {
    let (mut empty, mut looks) = (0_u32, tokio::time::interval(LOOK));
    loop {
        looks.tick().await;
        let is_alone = mesh.find_nodes(pred!()).iter().all(|found| found.id == mesh.id());
        empty = if is_alone { empty.saturating_add(1) } else { 0 };
        if empty != ALONE {
            continue;
        }
        let refused = match &by {
            Some(by) => refused(&mesh, by).await,
            None => None,
        };
        output.emit(&json!({"event": "alone", "refused": refused}));
        let remedy = match (&by, refused) {
            (None, _) => "others join with the invite above".into(),
            (_, Some(why)) => why,
            (Some(_), None) => SILENCE.into(),
        };
        output.note(format!("Nobody else is in this mesh now: {remedy}"));
    }
}

/// Why a node is not let in any more and what to do, if it hears that soon.
async fn refused(mesh: &Mesh, by: &Invite) -> Option<String> {
    let Failure { what, remedy, .. } = tokio::time::timeout(ANSWER, not_admitted(mesh, by)).await.ok()??;
    Some([Some(what), remedy].into_iter().flatten().collect::<Vec<_>>().join(": "))
}

/// The next peer that shuts this node out of the mesh; `None` after the end of the mesh. Dropping the future loses none.
pub async fn shut_out_by(events: &mut Events) -> Option<EntityId> {
    loop {
        if let MeshEvent::Disconnected { peer, reason: NO_MEMBER, .. } = events.next().await? {
            return Some(peer);
        }
    }
}

/// Why a node does not let this one in any more, if that is so.
pub async fn not_admitted(mesh: &Mesh, by: impl IntoTicket) -> Option<Failure> {
    let Err(why @ Error::Dial(DialError::NotAdmitted(_))) = mesh.connect(by).await else { return None };
    Some(why.into())
}
