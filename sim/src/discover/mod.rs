//! The scenario `discover`: nodes that were told of one other node find all of them, whatever happens to machines and
//! links meanwhile, and whatever a third of them says. Healed, everybody shows everybody and reaches everybody by id; then
//! one of them goes, and nobody shows it any more.

mod cast;
mod hostile;
mod misdates;
pub mod talk;
mod upkeep;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use net_proto::identity::EntityId;
use net_proto::mesh::index::Capabilities;
use net_proto::time::Duration;
use net_sdk::{Mesh, MeshBuilder, NodeChange, caps, pred, rt};

use crate::View;
use crate::check::Sim;
use crate::checkers::{BoundedMemory, Honest};
use crate::fleet::{Fleet, Seat, identity};
use crate::plan::{Fault, Plan, What};
use crate::run::Failure;
use crate::topology::Topology;
use crate::world::World;
use cast::{Cast, DIR, Goes};
use upkeep::{OFFER, Upkeep};

/// Marks that a campaign must reach.
pub(crate) const REQUIRED: &[&str] = &[misdates::LIED_TO];

/// In this time it shows who is gone without a word.
const SETTLED: Duration = Duration::from_secs(40);
/// In this time a healed mesh is whole again.
const CONVERGE: Duration = Duration::from_secs(120);
/// In this time a dead node is shown by nobody any more.
const MOURNED: Duration = Duration::from_secs(20);
/// The same where two machines have one identity: if only one of them was connected with who is dead, its last word stands until the
/// other one speaks again.
const CONTRADICTED: Duration = Duration::from_secs(620);
/// In a calm nobody is missing for a moment.
const CALM: Duration = Duration::from_secs(70);
/// In a calm everybody reaches all others one by one in this time.
const MET: Duration = Duration::from_secs(15);
/// The power is off for so long.
const OUTAGE: Duration = Duration::from_secs(3);
/// A member says something else of itself so often,
const SPEAKS: Duration = Duration::from_secs(4);
/// and so many times in a life.
const TURNS: u32 = 12;
/// Who asks whether another one is there does so this often.
const ASKS: Duration = Duration::from_secs(1);

/// A node that takes part, as the test sees it.
#[derive(Clone, Debug, Default)]
pub struct Member(Arc<State>);

#[derive(Debug, Default)]
struct State {
    mesh: Mutex<Option<Mesh>>,
    /// What it says of itself now.
    turn: AtomicU32,
    /// How often another one answered it, and whether it did so over others the last time.
    answers: AtomicU32,
    relayed: AtomicBool,
    /// Somebody was shown here with what it said before.
    misled: AtomicBool,
    /// How much more often its watch told that somebody came than that it is gone. Of a node that went and came back between two looks
    /// these may be told in either order.
    told: Mutex<BTreeMap<EntityId, i32>>,
}

impl Member {
    /// Starts the node, and says something of it.
    pub async fn run(self, builder: MeshBuilder) {
        self.start(builder).await;
        pending().await
    }

    async fn start(&self, builder: MeshBuilder) -> Mesh {
        let mesh = builder.start().await.expect("the node starts");
        // Who is hidden may not.
        _ = mesh.announce(caps().tag("member")).await;
        *self.0.mesh.lock().unwrap_or_else(PoisonError::into_inner) = Some(mesh.clone());
        mesh
    }

    /// The same, and says something else of it now and then, and asks another one whether it is there.
    async fn speak(
        self,
        builder: MeshBuilder,
        life: u32,
        asks: Option<EntityId>,
        honest: Vec<EntityId>,
        offers: bool,
    ) {
        let mesh = self.start(builder).await;
        rt::spawn(self.clone().look(mesh.clone(), honest));
        if let Some(other) = asks {
            rt::spawn(self.clone().ask(mesh.clone(), other));
        }
        if offers {
            rt::spawn(upkeep::offer(mesh.clone()));
        }
        for turn in 0..TURNS {
            // As many digits each time: others may say it again in its place.
            self.0.turn.store(10_000 + life * 100 + turn, Ordering::Relaxed);
            _ = mesh.announce(self.says()).await;
            rt::sleep(SPEAKS).await;
        }
        pending().await
    }

    async fn look(self, mesh: Mesh, honest: Vec<EntityId>) {
        let (mut changes, mut last) = (mesh.watch_nodes(pred!(member)), BTreeMap::new());
        while let Some(change) = changes.next().await {
            self.fold(change);
            for id in &honest {
                let turn = mesh.caps_of(*id).and_then(|caps| caps.get("turn")?.number());
                let turn = turn.map(|turn| turn.thousandths() / 1000);
                let before = last.insert(*id, turn).flatten();
                // What an earlier life said with a clock that was ahead counts until whoever said it hears of that.
                let back = |(turn, before): (i64, i64)| turn < before && turn / 100 == before / 100;
                self.0.misled.fetch_or(turn.zip(before).is_some_and(back), Ordering::Relaxed);
            }
        }
    }

    fn fold(&self, change: NodeChange) {
        let (id, by) = match change {
            NodeChange::Came(found) => (found.id, 1),
            NodeChange::Changed(_) => return,
            NodeChange::Gone(id) => (id, -1),
        };
        *self.0.told.lock().unwrap_or_else(PoisonError::into_inner).entry(id).or_default() += by;
    }

    /// Whether its watch told of all whom it shows, once, and of nobody else.
    fn is_told(&self) -> bool {
        let shown = self.shows();
        let told = self.0.told.lock().unwrap_or_else(PoisonError::into_inner);
        let there = told.iter().filter(|(_, times)| **times != 0).map(|(id, times)| (*id, *times));
        there.eq(shown.into_iter().map(|id| (id, 1)))
    }

    async fn ask(self, mesh: Mesh, other: EntityId) {
        loop {
            if let Ok(peer) = mesh.connect(other).await
                && let Ok(stats) = peer.stats().await
            {
                self.0.answers.fetch_add(1, Ordering::Relaxed);
                self.0.relayed.store(stats.through.is_some(), Ordering::Relaxed);
            }
            rt::sleep(ASKS).await;
        }
    }

    fn says(&self) -> Capabilities {
        caps().tag("member").number("turn", self.0.turn.load(Ordering::Relaxed))
    }

    /// Its handle, once it started.
    pub fn mesh(&self) -> Option<Mesh> {
        self.0.mesh.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whom it shows.
    pub fn shows(&self) -> BTreeSet<EntityId> {
        let found = self.mesh().map(|mesh| mesh.find_nodes(pred!(member)));
        found.into_iter().flatten().map(|found| found.id).collect()
    }
}

/// Whether everybody who runs shows all who do, and nobody else.
pub fn agree(view: &View<'_, Member>) -> bool {
    agree_but(view, |_| false, |_| false)
}

/// The same of all but strangers, whom they may show, and those who are gone.
fn agree_but(view: &View<'_, Member>, stranger: impl Fn(u32) -> bool, gone: impl Fn(u32) -> bool) -> bool {
    let ids = |strange: bool| -> Option<BTreeSet<_>> {
        let all = view.running().filter(|(node, _)| !gone(*node) && stranger(*node) == strange);
        all.map(|(_, member)| member.mesh().map(|mesh| mesh.id())).collect()
    };
    let (Some(all), Some(strangers)) = (ids(false), ids(true)) else { return false };
    let mut judged = view.running().filter(|(node, _)| !gone(*node) && !stranger(*node));
    judged.all(|(_, member)| member.shows().difference(&strangers).eq(&all))
}

/// Whether all of these know of each other what each says of itself.
fn know(view: &View<'_, Member>, all: &[u32]) -> bool {
    let members: Vec<_> = all.iter().filter_map(|node| view.get(*node)).collect();
    let meshes: Vec<_> = members.iter().filter_map(|member| member.mesh()).collect();
    let says = |(member, mesh): (&&Member, &Mesh)| (mesh.id(), Some(member.says()));
    let said: Vec<_> = members.iter().zip(&meshes).map(says).collect();
    // What they offer beside that has a rule of its own.
    let known = |mesh: &Mesh, id: EntityId| mesh.caps_of(id).map(|caps| caps.without(OFFER));
    meshes.len() == all.len()
        && meshes.iter().all(|mesh| said.iter().all(|(id, says)| known(mesh, *id) == *says))
}

/// An honest member whose way to another one passes somebody who says that he does not relay. Nothing else shows that: the other way
/// is dialled, too.
fn counts_on_leaf(view: &View<'_, Member>, seed: u64, cast: &Cast) -> Option<u32> {
    let id = |node: u32| identity(seed, node).id();
    let all: Vec<_> = cast.honest().map(id).collect();
    let leaves: Vec<_> = cast.closed.iter().copied().map(id).collect();
    let passes = |mesh: Mesh| {
        all.iter().any(|to| mesh.path_to(*to).iter().any(|over| over != to && leaves.contains(over)))
    };
    cast.honest().find(|node| view.get(*node).and_then(Member::mesh).is_some_and(passes))
}

/// The builder of a node that was invited by the first one.
pub fn invited(seat: &Seat) -> MeshBuilder {
    seat.mesh_builder().join(&seat.invite(0))
}

/// Lives a plan.
pub fn live(plan: &Plan) -> Result<World, Failure> {
    let cast = Cast::draw(plan.seed, plan.nodes);
    let outcome = play(plan, &cast);
    outcome.map_err(|failure| Failure { what: format!("{}\n{cast:?}", failure.what), ..failure })
}

fn play(plan: &Plan, cast: &Cast) -> Result<World, Failure> {
    let mut fleet = Sim::new(plan.seed).fleet::<Member>(Topology::Ring(plan.nodes));
    fleet.replay(plan);
    fleet.world().check(Honest);
    fleet.world().check(BoundedMemory::new(256 << 20));
    fleet.world().check(cast.checker());
    fleet.strangers(cast.strangers().chain(cast.crowd()));
    let invites = Rc::new(Cell::new(true));
    let (seed, all, invited) = (plan.seed, cast.clone(), invites.clone());
    fleet.spawn_all(move |seat| {
        let (member, seat, cast) = (Member::default(), seat.clone(), all.clone());
        let asks = cast.asks(seat.node()).map(|other| identity(seed, other).id());
        let honest = cast.honest().map(|node| identity(seed, node).id()).collect();
        let (invited, offers) = (invited.get(), cast.offers(seat.node()));
        (member.clone(), async move {
            member.speak(cast.builder(&seat, invited), seat.life(), asks, honest, offers).await
        })
    });
    cast.lay(fleet.world());
    fleet.run_for(plan.time)?;
    fleet.heal();
    cast.heal(fleet.world());
    fleet.run_for(SETTLED)?;
    let honest: Vec<_> = cast.honest().collect();
    let strange = |node: u32| !honest.contains(&node);
    fleet.eventually(CONVERGE, "everybody shown by everybody", |view| agree_but(view, strange, |_| false))?;
    let is_misled = |fleet: &Fleet<Member>, node: u32| {
        fleet.view(|view| view.get(node).is_some_and(|member| member.0.misled.load(Ordering::Relaxed)))
    };
    let mut misled = honest.iter().copied().find(|node| is_misled(&fleet, *node));
    if cast.remember {
        if cast.has_copy() {
            copy_disk(&mut fleet, plan)?;
        }
        invites.set(false);
        restart(&mut fleet, plan, &honest, |_| {})?;
        fleet.run_for(SETTLED)?;
        fleet.eventually(CONVERGE, "everybody found again without an invite", |view| {
            agree_but(view, strange, |_| false)
        })?;
    }
    fleet.eventually(CONVERGE, "everybody known as it is", |view| know(view, &honest))?;
    meet(&mut fleet, &honest)?;
    let answers = |fleet: &Fleet<Member>| {
        let asks = honest.iter().find(|node| cast.asks(**node).is_some());
        let state = fleet.view(|view| view.get(*asks?).map(|member| member.0.clone()))?;
        Some((state.answers.load(Ordering::Relaxed), state.relayed.load(Ordering::Relaxed)))
    };
    let before = answers(&fleet);
    let upkeep = Upkeep::new(plan, cast);
    fleet.stays(CALM, "everybody shown by everybody", |view| {
        upkeep.look(view);
        agree_but(view, strange, |_| false)
    })?;
    upkeep.after_calm(&mut fleet)?;
    if let Some(node) = fleet.view(|view| counts_on_leaf(view, seed, cast)) {
        fleet.world().fail(Some(node), "a way from here leads over somebody who does not relay");
    }
    if let (Some((before, _)), Some((after, relayed))) = (before, answers(&fleet)) {
        let asked = CALM.as_secs() as u32 / 2;
        if after < before + asked {
            fleet.world().fail(None, format!("of the last two one answered {} times", after - before));
        } else if relayed && cast.meets() {
            fleet.world().fail(None, "the last two go on over others though they have a direct path");
        }
    }
    misled = misled.or(honest.iter().copied().find(|node| is_misled(&fleet, *node)));
    if let Some(node) = misled {
        fleet.world().fail(Some(node), "somebody was shown here with what it said before");
    }
    go(&mut fleet, cast)?;
    let gone = |node: u32| node == cast.last;
    let id = identity(seed, cast.last).id();
    let parted =
        |member: &Member| member.mesh().is_some_and(|mesh| mesh.peers().iter().all(|peer| peer.id() != id));
    let mourned = if cast.has_copy() { CONTRADICTED } else { MOURNED };
    let is_forgotten = |view: &View<'_, Member>| {
        let left = honest.iter().filter(|node| !gone(**node)).filter_map(|node| view.get(*node));
        agree_but(view, strange, gone) && (cast.goes == Goes::Dies || left.into_iter().all(parted))
    };
    fleet.eventually(mourned, "who is gone forgotten", is_forgotten)?;
    if cast.remember && cast.goes == Goes::Revoked {
        // It goes on trying, and they have only their disks to know better.
        fleet.run_for(OUTAGE)?;
        let left: Vec<_> = (0..plan.nodes).filter(|node| !gone(*node)).collect();
        restart(&mut fleet, plan, &left, |_| {})?;
        fleet.run_for(SETTLED)?;
        fleet.eventually(mourned + CONVERGE, "who was revoked still out", is_forgotten)?;
    }
    upkeep.at_end(&mut fleet, cast.last)?;
    fleet.world().at_end()?;
    Ok(fleet.into_world())
}

/// These machines lose their power at once, and start again.
fn restart(
    fleet: &mut Fleet<Member>,
    plan: &Plan,
    nodes: &[u32],
    meanwhile: impl FnOnce(&World),
) -> Result<(), Failure> {
    let faults = nodes.iter().map(|node| Fault::new(Duration::ZERO, OUTAGE, What::Crash(*node))).collect();
    fleet.world().schedule(&Plan { faults, ..plan.clone() });
    fleet.run_for(OUTAGE / 2)?;
    meanwhile(fleet.world());
    fleet.run_for(OUTAGE)?;
    fleet.heal();
    Ok(())
}

/// Of the two with one identity the first starts from the disk of the second, which runs on.
fn copy_disk(fleet: &mut Fleet<Member>, plan: &Plan) -> Result<(), Failure> {
    restart(fleet, plan, &[2], |world| {
        let [copy, disk] = [2, 3].map(|node| world.disk(node, DIR));
        for name in ["boot", "grant", "net-members", "net-revoked"] {
            disk.content(name).into_iter().for_each(|bytes| copy.put(name, &bytes));
        }
    })
}

/// Everybody connects to all others by their ids alone.
fn meet(fleet: &mut Fleet<Member>, honest: &[u32]) -> Result<(), Failure> {
    let meshes = fleet.view(|view| {
        honest.iter().filter_map(|node| Some((*node, view.get(*node)?.mesh()?))).collect::<Vec<_>>()
    });
    let ids: Vec<_> = meshes.iter().map(|(_, mesh)| mesh.id()).collect();
    let met = Arc::new(AtomicU32::new(0));
    for (node, mesh) in &meshes {
        let (mesh, met) = (mesh.clone(), met.clone());
        let others: Vec<_> = ids.iter().copied().filter(|id| *id != mesh.id()).collect();
        fleet.world().start_task(*node, |runtime| {
            rt::enter(runtime, async move {
                for other in others {
                    met.fetch_add(u32::from(mesh.connect(other).await.is_ok()), Ordering::Relaxed);
                }
            })
        });
    }
    let all = (meshes.len() * meshes.len().saturating_sub(1)) as u32;
    fleet.eventually(MET, "everybody reached by everybody", |_| met.load(Ordering::Relaxed) == all)
}

/// One of them goes, in its way.
fn go(fleet: &mut Fleet<Member>, cast: &Cast) -> Result<(), Failure> {
    let mesh = |fleet: &Fleet<Member>, node: u32| fleet.view(|view| view.get(node).and_then(Member::mesh));
    let by = cast.honest().find(|node| *node != cast.last).unwrap_or(cast.last);
    match (cast.goes, mesh(fleet, cast.last), mesh(fleet, by)) {
        (Goes::Leaves, Some(leaves), _) => fleet
            .world()
            .start_task(cast.last, |runtime| rt::enter(runtime, async move { _ = leaves.shutdown().await })),
        (Goes::Revoked, Some(lost), Some(revokes)) => {
            let (root, lost) = (cast.root(), lost.id());
            fleet.world().start_task(by, |runtime| {
                rt::enter(
                    runtime,
                    async move { _ = revokes.revoke(&root, lost).await.expect("it is the root") },
                )
            });
        }
        _ => fleet.world().crash_host(cast.last),
    }
    fleet.run_for(Duration::ZERO)
}
