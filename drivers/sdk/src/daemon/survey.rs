//! What concerns all nodes that have daemons: asking each what it knows of one, and showing each a force.

use std::collections::BTreeSet;
use std::future::pending;
use std::mem;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use net_proto::handover::{Answer, Chain, DaemonId, Request, reign};
use net_proto::identity::EntityId;
use net_proto::mesh::index::Change;
use net_proto::pred;

use super::courier::{self, AT_ONCE, QUICKLY, SOON};
use crate::{Mesh, rt};

/// Pauses before a node that did not answer is shown a force again: the first, and the longest.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(8));

/// What a node says of a daemon, and has proved.
pub(super) struct Word {
    pub(super) node: EntityId,
    pub(super) chain: Chain,
    /// The daemon runs there.
    pub(super) runs: bool,
    /// Its memory, if it has given the daemon away and still has the image.
    pub(super) keeps: Option<u64>,
}

/// `None`: it does not answer, or knows nothing.
pub(super) async fn word(mesh: &Mesh, node: EntityId, daemon: DaemonId) -> Option<Word> {
    let answer = courier::ask(mesh, node, &Request::Where(daemon), QUICKLY).await.ok()?;
    let (chain, runs, keeps) = match answer {
        Answer::Owned { chain, runs } => (chain, runs, None),
        Answer::Kept { chain, memory } => (chain, false, Some(memory)),
        _ => return None,
    };
    let (runs, keeps) = (runs && chain.deed().owner == node, keeps.filter(|_| chain.giver() == node));
    (chain.id() == daemon && chain.check(&mesh.mesh_id()).is_ok()).then_some(Word {
        node,
        chain,
        runs,
        keeps,
    })
}

/// Asks all nodes that have daemons, and `also`.
pub(super) async fn survey(mesh: &Mesh, daemon: DaemonId, also: Option<EntityId>) -> Vec<Word> {
    let nodes: BTreeSet<_> =
        mesh.find_nodes(pred!(daemons)).iter().map(|found| found.id).chain(also).collect();
    let ask = |node| async move { word(mesh, node, daemon).await };
    let (mut answers, mut words) = (stream::iter(nodes).map(ask).buffer_unordered(AT_ONCE), Vec::new());
    while let Some(answer) = answers.next().await {
        words.extend(answer);
    }
    words
}

/// Whether some node shows that the owner of this epoch has passed the daemon on, and so has run it.
pub(super) async fn has_gone_on(mesh: &Mesh, daemon: DaemonId, epoch: u64) -> bool {
    let words = survey(mesh, daemon, None).await;
    words
        .iter()
        .map(|word| word.chain.deed().epoch)
        .any(|later| later > epoch && reign(later) == reign(epoch))
}

/// Shows a force to each node that has daemons, and again whenever that comes back or says something new, as it does when it takes a daemon.
/// So it finds each copy that the force has overruled, wherever that has gone. It ends with the mesh.
pub(super) async fn proclaim(mesh: Mesh, force: Chain) {
    let (mesh, force) = (&mesh, &force);
    let (mut hosts, mut untold, mut pause) = (mesh.watch_nodes(pred!(daemons)), BTreeSet::new(), PAUSES.0);
    loop {
        let is_done = untold.is_empty();
        let again = async move { if is_done { pending().await } else { rt::sleep(pause).await } };
        let woken = rt::first(hosts.next(), again).await;
        let mut next = match woken {
            Ok(None) => return,
            Ok(change) => change,
            Err(()) => None,
        };
        while let Some(change) = next {
            match change {
                Change::Came(found) | Change::Changed(found) => untold.insert(found.id),
                Change::Gone(node) => untold.remove(&node),
            };
            next = hosts.next().now_or_never().flatten();
        }
        let tell = |node| async move { (node, show(mesh, node, force).await) };
        let mut answers = stream::iter(mem::take(&mut untold)).map(tell).buffer_unordered(AT_ONCE);
        while let Some((node, is_told)) = answers.next().await {
            untold.extend((!is_told).then_some(node));
        }
        pause = if is_done { PAUSES.0 } else { PAUSES.1.min(pause * 2) };
    }
}

/// `false`: it has to be shown again.
async fn show(mesh: &Mesh, node: EntityId, force: &Chain) -> bool {
    if node == mesh.id() || !mesh.lets_host(node, force.name()).await {
        return true;
    }
    let request = Request::Force(force.clone());
    matches!(courier::ask(mesh, node, &request, SOON).await, Ok(Answer::Live))
}
