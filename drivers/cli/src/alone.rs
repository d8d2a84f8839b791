//! A node that finds nobody else says so, and what to do: it looks ready all the same.

use std::time::Duration;

use net_sdk::{DialError, EntityId, Error, IntoTicket, Invite, Mesh, pred};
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
    let Failure { what, remedy, .. } = not_admitted(mesh, by).await?;
    Some([Some(what), remedy].into_iter().flatten().collect::<Vec<_>>().join(": "))
}

/// Waits until the machine whose node is `host` is shut out of its mesh, and answers why.
///
/// Nobody tells a visitor, and the node beside which it runs goes on talking to it. So it asks those that it cannot reach, in turn; but only
/// while it reaches nobody else, as the word of one node does not end what others still give.
pub async fn shut_out(mesh: &Mesh, host: EntityId) -> Failure {
    let mut turn = 0_usize;
    loop {
        tokio::time::sleep(LOOK).await;
        let Some(node) = to_ask(mesh, host, turn) else { continue };
        turn = turn.wrapping_add(1);
        if let Some(why) = not_admitted(mesh, node).await {
            return why;
        }
    }
}

/// A node that cannot be reached, if those that can are all members through `host`.
fn to_ask(mesh: &Mesh, host: EntityId, turn: usize) -> Option<EntityId> {
    let is_kin = |node: &EntityId| {
        [mesh.id(), host].contains(node)
            || mesh.grant_of(*node).is_some_and(|grant| grant.deputies().any(|by| by == host))
    };
    let there: Vec<EntityId> = mesh.find_nodes(pred!()).into_iter().map(|found| found.id).collect();
    if !there.iter().all(is_kin) {
        return None;
    }
    let mut gone = mesh.nodes();
    gone.retain(|node| *node != mesh.id() && !there.contains(node));
    gone.get(turn.checked_rem(gone.len())?).copied()
}

/// Why a node does not let this one in, if it says so soon.
async fn not_admitted(mesh: &Mesh, by: impl IntoTicket) -> Option<Failure> {
    let asked = tokio::time::timeout(ANSWER, mesh.connect(by)).await;
    let Ok(Err(why @ Error::Dial(DialError::NotAdmitted(_)))) = asked else { return None };
    Some(why.into())
}
