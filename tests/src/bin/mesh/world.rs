//! What happens to whole nodes, in simulated worlds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use net_proto::mesh::says::RENEWAL;
use net_sdk::channel::Item;
use net_sdk::{Identity, Mesh, MeshId, rt};
use net_sim::discover::{self, Member, talk};
use net_sim::{Fleet, Sim, Topology, WorldConfig};

use crate::{SECOND, at_most};

const MINUTE: Duration = Duration::from_secs(60);

/// So many nodes that know each other, and have nothing to do.
fn resting(nodes: u32) -> Fleet<Member> {
    let sim = Sim::new(1);
    let mut config = sim.config();
    // Each look at all that a node holds costs more than what happens at rest.
    config.invariants_every = 1_000;
    let mut fleet = sim.fleet_with(Topology::Ring(nodes), config);
    fleet.spawn_all(|seat| {
        let member = Member::default();
        (member.clone(), member.run(discover::invited(seat)))
    });
    let whole = "everybody shown by everybody";
    fleet.eventually(MINUTE, whole, discover::agree).expect(whole);
    fleet
}

/// How long a dead node is shown.
pub fn dead() {
    const NODES: u32 = 24;
    /// Its neighbours wait so long for a sign of life.
    const SILENT: f64 = 4.5;
    let mut fleet = resting(NODES);
    fleet.run_for(SECOND * 30).expect("nothing happens");
    fleet.world().crash_host(NODES / 2);
    let died = fleet.world().now();
    fleet.eventually(MINUTE, "a dead node forgotten", discover::agree).expect("it is forgotten");
    let shown = (fleet.world().now() - died).as_secs_f64();
    at_most("a dead node is shown, in times that its neighbours wait", shown / SILENT, "x", 1.3);
}

/// How long two hear nothing of each other when the relay between them dies; the median of nine.
pub fn gap() {
    let gap = |seed| {
        let (mut fleet, talk) =
            talk::talking(&Sim::new(seed), false, talk::behind_routers).expect("there is a way");
        let heard = talk.listen(&mut fleet, SECOND).expect("an answer");
        let (relay, _) = talk::relay(&fleet, &heard).expect("a relay");
        fleet.world().crash_host(relay);
        let heard = talk.listen(&mut fleet, SECOND * 10).expect("there is another way");
        heard.longest.as_secs_f64() / talk::ROUND_TRIP.as_secs_f64()
    };
    let mut gaps: Vec<f64> = (1..=9).map(gap).collect();
    gaps.sort_by(f64::total_cmp);
    at_most("a relay dies: the gap, in round trips of the way", gaps[4], "x", 10.0);
}

/// What one reads, and all others publish.
#[derive(Default)]
struct News {
    /// Publishers that it follows.
    joined: AtomicU32,
    /// They publish, which costs more than all else: not before it follows all.
    flow: AtomicBool,
    /// Events that it got.
    came: AtomicU32,
}

/// Runs until something is so. It looks once a second: among many nodes a look costs more than what they do in a millisecond.
fn until(fleet: &mut Fleet<Member>, what: &str, is: impl Fn(&Fleet<Member>) -> bool) {
    for _ in 0..(MINUTE * 30).as_secs() {
        fleet.run_for(SECOND).expect(what);
        if is(fleet) {
            return;
        }
    }
    panic!("{what}: not in half an hour");
}

/// How long one of so many nodes still gets something after it was revoked, against the time in which all others hear of it. They publish
/// without a pause.
pub fn revoked(nodes: u32) {
    let root = Identity::from_seed(&[7; 32]);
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
    let grants = root.clone();
    fleet.spawn_all(move |seat| {
        let (member, seat, root) = (Member::default(), seat.clone(), grants.clone());
        (member.clone(), async move {
            let mut invite = seat.invite(0);
            invite.mesh.id = MeshId(root.id().0);
            let me = seat.ticket(seat.node()).entity;
            let grant = root.grant(me).join().issue(rt::unix()).expect("a grant of a usual length");
            member.run(seat.mesh_builder().join(&invite).grant(&grant)).await;
        })
    });
    until(&mut fleet, "everybody shown by everybody", |fleet| fleet.view(discover::agree));
    let mut meshes: Vec<Mesh> =
        fleet.view(|view| view.running().filter_map(|(_, member)| member.mesh()).collect());
    let (news, reader) = (Arc::new(News::default()), nodes / 2);
    for (node, mesh) in (0..nodes).zip(&meshes) {
        let (mesh, news) = (mesh.clone(), news.clone());
        fleet.world().start_task(node, move |runtime| {
            rt::enter(runtime, async move {
                if node == reader { listen(&mesh, &news).await } else { speak(&mesh, node, &news).await }
            })
        });
    }
    until(&mut fleet, "one follows all others", |_| news.joined.load(Relaxed) == nodes - 1);
    fleet.run_for(SECOND * 10).expect("the mesh comes to rest");
    news.flow.store(true, Relaxed);
    fleet.run_for(SECOND * 2).expect("they talk");
    let (revokes, lost) = (meshes[0].clone(), meshes.remove(reader as usize).id());
    let mut heard = news.came.load(Relaxed);
    assert!(heard > 0, "it gets something");
    fleet.world().start_task(0, |runtime| {
        rt::enter(runtime, async move { _ = revokes.revoke(&root, lost).await.expect("it is the root") })
    });
    let (mut last, mut known) = (0, None);
    for millis in 1..=3_000_u32 {
        fleet.run_for(SECOND / 1_000).expect("the others go on");
        if news.came.load(Relaxed) > heard {
            (heard, last) = (news.came.load(Relaxed), millis);
        }
        if known.is_none() && meshes.iter().all(|mesh| mesh.grant_of(lost).is_none()) {
            known = Some(millis);
        }
    }
    let known = known.expect("all hear of it");
    println!("revoked: the last event comes after {last} ms, and the last node knows it after {known} ms");
    let work = format!("revoked: nothing more comes, of the time until {nodes} nodes know");
    at_most(work, f64::from(last) / f64::from(known), "x", 3.0);
}

async fn speak(mesh: &Mesh, node: u32, news: &News) {
    let channel = mesh.channel(format!("news/{node}")).open().await.expect("a channel");
    while !news.flow.load(Relaxed) {
        rt::sleep(SECOND).await;
    }
    while channel.publish_bytes(channel.name(), b"news").is_ok() {
        rt::sleep(Duration::from_millis(5)).await;
    }
}

async fn listen(mesh: &Mesh, news: &News) {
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

/// What a node sends when nothing happens: to keep its links, and to say again what it said.
pub fn rest() {
    const NODES: u32 = 16;
    const MANY: f64 = 10_000.0;
    let mut fleet = resting(NODES);
    let mut sent = |time: Duration| {
        let before = fleet.world().link_stats().bytes;
        fleet.run_for(time).expect("nothing happens");
        (fleet.world().link_stats().bytes - before) as f64 / f64::from(NODES)
    };
    sent(MINUTE * 10);
    let quiet = sent(MINUTE * 10) / (MINUTE * 10).as_secs_f64();
    // By then each has said everything once more.
    let left = RENEWAL - MINUTE * 10;
    let renewed = (sent(left) - quiet * left.as_secs_f64()).max(0.0);
    println!("a node at rest among {NODES}: {quiet:.0} B/s, and {renewed:.0} B to renew what all say");
    let many = quiet + renewed * MANY / f64::from(NODES) / RENEWAL.as_secs_f64();
    at_most("a node at rest sends, among 10,000 by what it does among 16", many / 1e3, "kB/s", 10.0);
}
