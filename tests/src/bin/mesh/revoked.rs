//! How long somebody who was revoked still gets something, in a simulated mesh of whole nodes.
//!
//! Each node hears and keeps what each other one says, so the time and the memory of a run grow with the square of their number. Most of that
//! goes into forming the mesh, and the figure is not about that: nodes begin with the neighbours that they would come to have, and say
//! no more than they must.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use net_sdk::channel::Item;
use net_sdk::{EntityId, Identity, Mesh, MeshId, pred, rt};
use net_sim::{Fleet, Seat, Sim, Topology, WorldConfig};

use crate::{SECOND, at_most};

/// In so many simulated seconds each stage is over.
const PATIENCE: u32 = 600;

/// A node, once it has started.
type Node = Arc<OnceLock<Mesh>>;

/// What one reads, and all others publish.
#[derive(Default)]
struct News {
    /// The reader subscribes: not before the mesh is at rest, or all would tell it what each of them says.
    is_read: AtomicBool,
    /// Publishers that it follows.
    joined: AtomicU32,
    /// They publish: not before it follows all.
    flow: AtomicBool,
    /// Events that it got.
    came: AtomicU32,
}

/// A world, which tells how far it is.
struct Run {
    fleet: Fleet<Node>,
    began: Instant,
}

impl Run {
    fn tell(&mut self, what: &str) {
        let (simulated, took) = (self.fleet.world().now().as_secs(), self.began.elapsed().as_secs());
        eprintln!("{simulated:>4} s simulated in {took:>4} s: {what}");
    }

    fn meshes(&self) -> Vec<Mesh> {
        self.fleet.view(|view| view.running().filter_map(|(_, node)| node.get().cloned()).collect())
    }

    fn pass(&mut self, what: &str, seconds: u32) {
        self.fleet.run_for(SECOND * seconds).expect(what);
        self.tell(what);
    }

    /// Runs until `all` are counted. It looks once a second: among many nodes a look costs more than what they do in a millisecond.
    fn until(&mut self, what: &str, all: usize, count: impl Fn(&[Mesh]) -> usize) {
        for _ in 0..PATIENCE {
            self.fleet.run_for(SECOND).expect(what);
            let counted = count(&self.meshes());
            self.tell(&format!("{what}, {counted} of {all}"));
            if counted == all {
                return;
            }
        }
        panic!("{what}: not in {PATIENCE} s");
    }
}

/// For each node the next one in a ring of `docs/protocol/overlay.md`.
fn successors(ids: &[EntityId], ring: usize) -> Vec<u32> {
    let mut order: Vec<usize> = (0..ids.len()).collect();
    order.sort_by_cached_key(|node| {
        let hash = blake3::hash(&ids[*node].0);
        u64::from_le_bytes(std::array::from_fn(|byte| hash.as_bytes()[ring * 8 + byte]))
    });
    let mut next = vec![0; ids.len()];
    for (node, behind) in order.iter().zip(order.iter().cycle().skip(1)) {
        next[*node] = *behind as u32;
    }
    next
}

/// Starts a member, which dials these.
async fn start(seat: &Seat, root: &Identity, next: [u32; 3]) -> Mesh {
    let mut invite = seat.invite(next[0]);
    invite.mesh.id = MeshId(root.id().0);
    let me = seat.ticket(seat.node()).entity;
    let grant = root.grant(me).join().issue(rt::unix()).expect("a grant of a usual length");
    let mesh = seat.mesh_builder().join(&invite).grant(&grant).start().await.expect("the node starts");
    for node in next {
        _ = mesh.connect(seat.ticket(node)).await.expect("its neighbour is there");
    }
    mesh
}

/// So many nodes: this one reads, and all others publish.
fn fleet(nodes: u32, reader: u32, root: Identity, news: Arc<News>) -> Fleet<Node> {
    let config = WorldConfig {
        right_clocks: true,
        // A node holds something of each other one.
        invariants_every: nodes.saturating_mul(100),
        // Else a task is now and then 60 ms late on purpose, which is six times the delay of a link.
        late_tasks: 0,
        by_node: true,
        max_events_per_second: u64::MAX,
        ..WorldConfig::new(1)
    };
    let mut fleet = Sim::new(1).fleet_with(Topology::Ring(nodes), config);
    let once: OnceCell<[Vec<u32>; 3]> = OnceCell::new();
    fleet.spawn_all(move |seat: &Seat| {
        let rings = once.get_or_init(|| {
            let ids: Vec<EntityId> = (0..nodes).map(|node| seat.ticket(node).entity).collect();
            [0, 1, 2].map(|ring| successors(&ids, ring))
        });
        let next = rings.each_ref().map(|ring| ring[seat.node() as usize]);
        let (node, seat, root, news) = (Node::default(), seat.clone(), root.clone(), news.clone());
        (node.clone(), async move {
            let mesh = start(&seat, &root, next).await;
            _ = node.set(mesh.clone());
            if seat.node() == reader {
                listen(&mesh, &news).await
            } else {
                speak(&mesh, seat.node(), &news).await
            }
        })
    });
    fleet
}

/// How long one of so many nodes still gets something after it was revoked, against the time in which all others hear of it. They publish
/// without a pause.
pub fn print(nodes: u32) {
    let (root, news, reader) = (Identity::from_seed(&[7; 32]), Arc::new(News::default()), nodes / 2);
    let mut run = Run { fleet: fleet(nodes, reader, root.clone(), news.clone()), began: Instant::now() };
    let others = nodes as usize - 1;
    let finds = |mesh: &Mesh| {
        let me = mesh.id();
        mesh.find_nodes(pred!(chan)).iter().filter(|found| found.id != me).count()
    };
    run.until("all find all publishers", others * others, |meshes| meshes.iter().map(finds).sum());
    run.pass("the mesh is at rest", 10);
    news.is_read.store(true, Relaxed);
    run.until("one follows all others", others, |_| news.joined.load(Relaxed) as usize);
    run.pass("the mesh is at rest", 10);
    news.flow.store(true, Relaxed);
    run.pass("they publish", 2);

    let mut meshes = run.meshes();
    let (revokes, lost) = (meshes[0].clone(), meshes.remove(reader as usize).id());
    let mut heard = news.came.load(Relaxed);
    assert!(heard > 0, "it gets something");
    assert!(meshes.iter().all(|mesh| mesh.grant_of(lost).is_some()), "all know it as a member");
    run.fleet.world().start_task(0, |runtime| {
        rt::enter(runtime, async move { _ = revokes.revoke(&root, lost).await.expect("it is the root") })
    });
    let (mut last, mut known) = (0, None);
    for millis in 1..=3_000_u32 {
        run.fleet.run_for(SECOND / 1_000).expect("the others go on");
        if news.came.load(Relaxed) > heard {
            (heard, last) = (news.came.load(Relaxed), millis);
        }
        if known.is_none() && meshes.iter().all(|mesh| mesh.grant_of(lost).is_none()) {
            known = Some(millis);
        }
        if millis.is_multiple_of(1_000) {
            run.tell("the reader is revoked");
        }
    }
    let known = known.expect("all hear of it");
    println!("revoked: the last event comes after {last} ms, and the last node knows it after {known} ms");
    let work = format!("revoked: nothing more comes, of the time until {nodes} nodes know");
    at_most(work, f64::from(last) / f64::from(known), "x", 3.0);
}

async fn wait_for(flag: &AtomicBool) {
    while !flag.load(Relaxed) {
        rt::sleep(SECOND).await;
    }
}

async fn speak(mesh: &Mesh, node: u32, news: &News) {
    let channel = mesh.channel(format!("news/{node}")).open().await.expect("a channel");
    wait_for(&news.flow).await;
    while channel.publish_bytes(channel.name(), b"news").is_ok() {
        rt::sleep(Duration::from_millis(5)).await;
    }
}

async fn listen(mesh: &Mesh, news: &News) {
    wait_for(&news.is_read).await;
    let mut items = mesh.subscribe("news/*").await.expect("they let it read");
    let mut joined = BTreeSet::new();
    while let Some(item) = items.next().await {
        match item {
            Item::Joined { publisher, .. } => {
                _ = news.joined.fetch_add(u32::from(joined.insert(publisher)), Relaxed)
            }
            Item::Event(_) => _ = news.came.fetch_add(1, Relaxed),
            _ => {}
        }
    }
}
