//! Asking all nodes that have daemons what they know of one.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use net_proto::handover::{Answer, Chain, DaemonId, Deed, Request};
use net_proto::identity::EntityId;
use net_proto::mesh::index::Want;
use net_proto::pred;

use super::courier::{self, AT_ONCE, QUICKLY};
use crate::Mesh;
use crate::rt::Instant;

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

/// Asks all nodes that have daemons, in other subnets too, and `also`.
pub(super) async fn survey(mesh: &Mesh, daemon: DaemonId, also: Option<EntityId>) -> Vec<Word> {
    let abroad = mesh.inner.glance_abroad(|| Want::from(&pred!(daemons)));
    if let Some(abroad) = &abroad {
        abroad.answered(Instant::FAR).await;
    }
    let nodes: BTreeSet<_> =
        mesh.find_nodes(pred!(daemons)).iter().map(|found| found.id).chain(also).collect();
    let ask = |node| async move { word(mesh, node, daemon).await };
    let (mut answers, mut words) = (stream::iter(nodes).map(ask).buffer_unordered(AT_ONCE), Vec::new());
    while let Some(answer) = answers.next().await {
        words.extend(answer);
    }
    words
}

/// Whether some node shows that the owner in this deed has taken the daemon: it has stored that itself, or has passed it on.
pub(super) fn has_gone_on(words: &[Word], given: &Deed) -> bool {
    let has_stored = |word: &Word| word.node == given.owner && word.chain.deed() == *given;
    words.iter().any(|word| has_stored(word) || word.chain.comes_from(given))
}

/// The newest chain among these words which proves to the owner in this deed that it has given the daemon away since. If that names the same
/// node, the daemon had come back: then no other node has a copy. People are told of that, and of a later chain that proves nothing.
pub(super) fn heir(words: &[Word], own: &Deed) -> Option<Chain> {
    let chains = || words.iter().map(|word| &word.chain);
    let Some(newest) = chains().filter(|it| it.outruns(own)).max_by_key(|it| it.deed().epoch) else {
        let other = chains().max_by_key(|it| it.deed().epoch).filter(|it| it.deed().epoch > own.epoch)?;
        tracing::warn!(daemon = %other.name(), owner = %other.deed().owner, "a daemon may have another copy, as from a backup: both run until one of them is forced, with its image");
        return None;
    };
    // Its return counts also in a chain that proves nothing by itself: that ends no copy. If the giver still has the image, that is the
    // newer one, and comes when this copy has given way.
    let returns = words.iter().filter(|word| word.keeps.is_none()).map(|word| &word.chain);
    let last = returns.filter(|it| it.comes_from(&newest.deed())).max_by_key(|it| it.deed().epoch);
    let newest = last.filter(|it| it.deed().owner == own.owner).unwrap_or(newest);
    let is_coming = words.iter().any(|word| word.keeps.is_some() && word.chain == *newest);
    if newest.deed().owner == own.owner && !is_coming {
        tracing::warn!(daemon = %newest.name(), "a daemon goes on from a backup that is older than its last move: it cannot move until it is forced, with its image");
    }
    Some(newest.clone())
}
