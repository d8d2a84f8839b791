//! What a node makes sure of before it founds a log, so that the two sides of a partition do not found one each.
//!
//! Two nodes that have both heard a majority of the same *witnesses* have one of those in common. It has noted the one
//! that asked first, and tells the other one, which waits for that as for everybody whose tag it knows.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use net_proto::identity::EntityId;
use net_proto::mesh::index::{Number, Value};

use super::witness::{self, Word, is_announced, is_lost};
use super::{AGAIN, ReplicatedLogBuilder, copies, pause};
use crate::{Mesh, offers, rt};

/// Within this time a tag reaches all of a small mesh that is near, also if they are only told of it and have to ask;
const SPREAD: Duration = Duration::from_millis(650);
/// slow links add at most so much to the wait for it.
const FURTHER: Duration = Duration::from_secs(3);
/// So many nodes with a directory are witnesses: those with the smallest ids, whether they can be reached or not. Each start of a program
/// without one leaves another id behind if it is killed, and those would soon be the majority.
const WITNESSES: usize = 15;
/// They have so long to answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// A node that restarts has so long to tell of its copy again.
const REOPENS: Duration = Duration::from_secs(60);

type Nodes = BTreeSet<EntityId>;

/// Of questions to the witnesses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    /// It lasts until tags have [spread], so most of them come, and nobody has to be asked about those. Slow witnesses are heard meanwhile.
    First,
    /// Whom a witness names is asked, if its tag is still missing.
    Second,
}

impl ReplicatedLogBuilder {
    /// The way out when dead nodes hold up a founding: these are gone for good, with their copies. While they cannot be reached, this node waits
    /// for none of them, and does not count them among those of which most have to answer; it logs that as a warning. Say it on all nodes
    /// that open the log. Nor does it wait for one of them that has a copy, but not the log open. It changes nothing where a copy exists here,
    /// or is open in reach.
    ///
    /// The new log is empty: if a copy is left anywhere, [`Self::recover`] that instead. Should one of these nodes come back with a copy, there
    /// are two logs of this name, which never mix.
    pub fn without(mut self, nodes: impl IntoIterator<Item = EntityId>) -> Self {
        self.settings.dead = nodes.into_iter().collect();
        self
    }
}

/// Whether a node says that it has no copy, and wants no vote. It founds nothing, so nobody waits for it.
pub(super) fn only_reads(mesh: &Mesh, name: &str, node: EntityId) -> bool {
    mesh.offer_of(node, &mesh.inner.replicas, name)
        .is_some_and(|value| value.number() == Some(Number::default()))
}

/// Nodes that cannot be reached, and had this name open when they last could. Not learners without a copy: those have founded nothing since.
pub(super) fn away(mesh: &Mesh, name: &str) -> Vec<EntityId> {
    let key = mesh.inner.replicas.key(name);
    mesh.inner.known.read(|known| {
        let counts = |value: Value| value.number() != Some(Number::default());
        let is_away =
            |id: &EntityId| known.index.has_lost(id) && known.index.value(id, &key).is_some_and(counts);
        known.nodes().map(|(id, _)| *id).filter(is_away).collect()
    })
}

/// Other nodes in reach that have a copy, but not the log open.
pub(super) fn closed(mesh: &Mesh, name: &str, dead: &[EntityId]) -> Nodes {
    let all = mesh.find_nodes(offers::copies(name)).into_iter().map(|found| found.id);
    all.filter(|id| *id != mesh.id() && !dead.contains(id) && copies::is_closed(mesh, name, *id)).collect()
}

/// The nodes that have told a founder of a copy, by a tag or by their word, and when last. A restart silences them for a while, and a tag
/// may give way to another one; but their copies stay.
#[derive(Default)]
pub(super) struct Holders(BTreeMap<EntityId, rt::Instant>);

impl Holders {
    /// Notes those among `shown`, and adds those that may be about to tell of their copies again. The answer: those that have no tag for it,
    /// and so have to be asked.
    pub fn complete(&mut self, mesh: &Mesh, name: &str, dead: &[EntityId], shown: &mut Nodes) -> Nodes {
        let now = mesh.inner.runtime.now();
        let has_copy = |id: &&EntityId| mesh.is_marked(**id, &mesh.inner.replicas, name) == Some(true);
        self.0.extend(shown.iter().filter(has_copy).map(|id| (*id, now)));
        self.0.retain(|id, seen| *id != mesh.id() && !dead.contains(id) && now.since(*seen) < REOPENS);
        shown.extend(self.0.keys());
        self.0.keys().filter(|id| !has_copy(id)).copied().collect()
    }

    /// Takes what nodes have just said. The word of one that is among the `rivals` lasts while it is away, as its tag would: when it starts
    /// again it can be called before it knows its copies.
    pub fn hear(&mut self, mesh: &Mesh, checked: &Checked, rivals: &Nodes) {
        let now = mesh.inner.runtime.now();
        let away = Vec::from_iter(checked.silent.intersection(rivals).filter(|id| self.0.contains_key(id)));
        let all = checked.holding.iter().chain(away).filter(|_| !net_proto::planted!(WordForgotten));
        self.0.extend(all.map(|id| (*id, now)));
    }
}

/// Whether a member would be waited for if its tag were here, which it is not.
pub(super) fn is_untold(mesh: &Mesh, name: &str, dead: &[EntityId], id: EntityId) -> bool {
    let counts = mesh
        .inner
        .known
        .read(|known| known.node(&id).is_some() && !(dead.contains(&id) && is_lost(known, &id)));
    counts && id != mesh.id() && !is_announced(mesh, name, id)
}

/// What nodes say of themselves.
#[derive(Default)]
pub(super) struct Checked {
    /// They have the log open or keep a copy,
    pub open: Nodes,
    /// and these of them do the latter.
    pub holding: Nodes,
    pub silent: Nodes,
}

/// Asks nodes that are said to have opened the name.
pub(super) async fn check(mesh: &Mesh, name: &str, nodes: Nodes) -> Checked {
    let words = join_all(nodes.iter().map(|id| answer(mesh, name, *id, false))).await;
    let mut checked = Checked::default();
    for (id, word) in nodes.into_iter().zip(words) {
        match word {
            Some(word) if word.takes_part && mesh.lets_host(id, name).await => {
                checked.open.insert(id);
                checked.holding.extend(word.noted.contains(&id).then_some(id));
            }
            Some(_) => {}
            None => _ = checked.silent.insert(id),
        }
    }
    checked
}

/// Waits until a majority of the witnesses has answered both before and after the time that tags take; they note this
/// node if it `founds`. Those that are said to be `dead` are none while they cannot be reached. The answer: who has the
/// name open, though no tag says so yet.
pub(super) async fn witnessed(mesh: &Mesh, name: &str, dead: &[EntityId], founds: bool) -> Nodes {
    if !mesh.marked(&mesh.inner.replicas, &offers::replicas(name), name).is_empty() {
        // Most likely it has joined that log by then, and has to trouble nobody.
        pause(mesh, AGAIN).await;
    }
    let (mut round, mut has_warned, mut rivals) = (Round::First, false, Nodes::new());
    loop {
        match ask(mesh, name, dead, founds, round).await {
            Ok(more) if round == Round::Second => return &rivals | &more,
            Ok(first) => (round, rivals) = (Round::Second, first),
            Err(missing) => {
                if !has_warned {
                    tracing::warn!(log = %name, ?missing, "no log is founded while most nodes with a directory do not answer, or one that may have founded it: if those nodes are gone for good, name them in `without`, or name the voters");
                }
                (round, has_warned) = (Round::First, true);
                pause(mesh, AGAIN).await;
            }
        }
    }
}

/// How long it takes to hear of a node that has opened a name just now.
fn spread(mesh: &Mesh) -> Duration {
    if mesh.inner.hub.peers().is_empty() {
        return Duration::ZERO;
    }
    let slowest = mesh.links().iter().map(|link| link.rtt).max().unwrap_or_default();
    SPREAD + slowest.saturating_mul(4).min(FURTHER)
}

/// Asks the witnesses, as the mesh shows for some seconds more who is cut off. `Ok`: the rivals that they name, and
/// that have the name open. `Err`: too many did not answer, or name a rival that does not; these are the silent ones.
/// So one that lies does no more than a silent one.
async fn ask(mesh: &Mesh, name: &str, dead: &[EntityId], founds: bool, round: Round) -> Result<Nodes, Nodes> {
    let all: Vec<EntityId> = mesh.inner.known.read(|known| {
        let nodes =
            known.nodes().take(if net_proto::planted!(ClientsWitness) { WITNESSES } else { usize::MAX });
        let lasting = nodes.filter(|(_, node)| node.lasts).map(|(id, _)| *id);
        lasting.filter(|id| !(dead.contains(id) && is_lost(known, id))).take(WITNESSES).collect()
    });
    let hear = |id: EntityId| async move {
        let Some(word) = answer(mesh, name, id, founds).await else { return Err(Nodes::from([id])) };
        let mut untold =
            Nodes::from_iter(word.noted.into_iter().filter(|it| is_untold(mesh, name, dead, *it)));
        let is_rival = untold.remove(&id) && word.takes_part && !dead.contains(&id);
        untold.retain(|_| round == Round::Second);
        let Checked { mut open, silent, .. } = check(mesh, name, untold).await;
        if is_rival && mesh.lets_host(id, name).await {
            open.insert(id);
        }
        if silent.is_empty() { Ok((id, open)) } else { Err(silent) }
    };
    let mut asked: FuturesUnordered<_> = all.iter().copied().map(hear).collect();
    let (mut heard, mut rivals, mut missing) = (Nodes::new(), Nodes::new(), Nodes::new());
    while !is_majority(&all, &heard) {
        match asked.next().await {
            Some(Ok((id, open))) => {
                heard.insert(id);
                rivals.extend(open);
            }
            Some(Err(silent)) => missing.extend(silent),
            None => return Err(missing),
        }
    }
    if round == Round::First {
        let others = async {
            while let Some(answer) = asked.next().await {
                rivals.extend(answer.map(|(_, open)| open).unwrap_or_default());
            }
            pending::<()>().await
        };
        _ = rt::first(others, pause(mesh, spread(mesh))).await;
    }
    Ok(rivals)
}

/// What a node says of the name, if it can be reached and answers in time.
async fn answer(mesh: &Mesh, name: &str, id: EntityId, founds: bool) -> Option<Word> {
    if id != mesh.id() && mesh.inner.known.read(|known| known.index.has_lost(&id)) {
        return None;
    }
    rt::first(Box::pin(witness::ask(mesh, id, name, founds)), pause(mesh, PATIENCE)).await.ok().flatten()
}

/// Of two halves the one with the first witness counts.
fn is_majority(all: &[EntityId], heard: &BTreeSet<EntityId>) -> bool {
    2 * heard.len() + usize::from(all.first().is_none_or(|first| heard.contains(first))) > all.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn however_the_witnesses_are_parted_exactly_one_side_is_a_majority() {
        for count in 1..=6u8 {
            let all: Vec<_> = (0..count).map(|n| EntityId([n; 32])).collect();
            for parting in 0..1u32 << count {
                let (left, right): (BTreeSet<_>, BTreeSet<_>) =
                    all.iter().copied().partition(|id| parting & (1 << id.0[0]) != 0);
                assert_ne!(is_majority(&all, &left), is_majority(&all, &right), "{parting:b} of {count}");
            }
        }
        assert!(is_majority(&[], &BTreeSet::new()), "a node that knows nobody has nobody to ask");
    }
}
