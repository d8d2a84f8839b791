//! What a node holds, measured: the bytes that become free when it is dropped, against the ceiling
//! that it prints (`docs/MEMORY.md`).
#![allow(unsafe_code)]

mod common;

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use common::machines::{Machines, id};
use common::script::{node, on};
use common::secs;
use net_proto::bus::mesh::{BusPlane, Frame, Hosting, KIND, RunBuilder};
use net_proto::bus::{EventId, ProducerId};
use net_proto::codec::Wire;
use net_proto::entropy::Entropy;
use net_proto::identity::{EntityId, Identity, Incarnation, MeshId};
use net_proto::lane::{Effects, In, Job, JobDone, Lane, LaneSpec, Plane, forge};
use net_proto::mesh::index::{TAGS, caps};
use net_proto::mesh::says::{LINKS, LinksSay, NODE, NodeSays, ShortId};
use net_proto::mesh::{Command, Known, MeshPlane, View};
use net_proto::node::Event;
use net_proto::session::Peer;
use net_proto::statement::Statement;
use net_proto::storage::{StoreOp, Ticket};
use net_proto::stream::Config;
use net_proto::time::{Duration, Instant, WallClock};
use net_sdk::channel::Item;
use net_sdk::{Mesh, rt};
use net_sim::traffic::Station;
use net_sim::{App, Ctx, LinkConfig, Plan, Sim, World, scenario};

struct Counting;

static LIVE: AtomicUsize = AtomicUsize::new(0);
/// What another test takes meanwhile would count, too.
static ALONE: Mutex<()> = Mutex::new(());

// SAFETY: everything is passed on to the system's allocator; only the sizes are added up.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LIVE.fetch_add(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller keeps the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        LIVE.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller keeps the contract of `dealloc`, and `at` came from `System`.
        unsafe { System.dealloc(at, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// An application that keeps nothing.
struct Silent;

impl App for Silent {
    fn on_event(&mut self, _: &mut Ctx<'_>, _: Event) {}
}

#[test]
fn a_thousand_idle_sessions_stay_within_the_ceiling() {
    const PEERS: u32 = 1_000;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut config = Sim::new(1).config().link(LinkConfig::default());
    config.invariants_every = 1_000;
    let mut world = World::new(config);
    let hub = world.spawn(Silent);
    for _ in 0..PEERS {
        world.spawn(Station::friend([hub]));
    }
    world.run_for(secs(60)).unwrap();
    let (peers, ceiling) = {
        let node = world.node(hub).unwrap();
        assert_eq!(node.ceiling(), node.ceilings().total());
        (node.stats().peers, node.ceilings())
    };
    assert_eq!(peers, u64::from(PEERS));
    let before = LIVE.load(Ordering::Relaxed);
    world.crash(hub);
    let held = (before - LIVE.load(Ordering::Relaxed)) as u64;
    println!("{PEERS} idle sessions: {held} bytes, {} each; {ceiling:?}", held / u64::from(PEERS));
    // What the node says of its peers is what they cost. Replay numbers make the tenth that is missing.
    assert!(held <= ceiling.peers + ceiling.peers / 10, "{held} bytes held, {ceiling:?}");
    assert!(ceiling.peers <= held * 2, "{held} bytes held, {ceiling:?}");
    assert!(held <= 2_048 * u64::from(PEERS), "{held} bytes held");
    // The rest is what the peers may send unasked, and limits that do not grow with them.
    let credit = Config::default().reserve() + (16 << 10);
    assert_eq!(ceiling.credit, u64::from(PEERS) * credit);
    assert!(ceiling.handshakes + ceiling.tables <= 16 << 20, "{ceiling:?}");
}

#[derive(Debug)]
struct Seen(Mutex<Known>);

impl View for Seen {
    fn with(&self, look: &mut dyn FnMut(&mut Known)) {
        look(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// A node whose lanes never have room, without a disk; who drives the plane does its jobs.
#[derive(Default)]
struct Lonely(Vec<(Ticket, JobDone)>);

impl Effects for Lonely {
    fn watch_for(&mut self, _: u8, _: Peer, _: Duration) {}

    fn open(&mut self, _: Peer, _: &LaneSpec<'_>) -> Option<Lane> {
        None
    }

    fn largest(&self, _: Lane) -> Option<usize> {
        Some(4 << 20)
    }

    fn reserve(&mut self, _: Lane, _: usize) -> Option<&mut [u8]> {
        None
    }

    fn commit(&mut self, _: Lane, _: usize) -> u64 {
        0
    }

    fn close(&mut self, _: Lane, _: u16) {}

    fn consumed(&mut self, _: Lane, _: usize) {}

    fn store(&mut self, _: Ticket, _: StoreOp) {}

    fn job(&mut self, ticket: Ticket, job: Job) {
        self.0.push((ticket, job.run()));
    }
}

/// What is known of so many members: the bytes that it takes, and those that statements count towards their limit.
fn known(members: usize, says: impl Fn(&[EntityId], usize) -> Vec<(u8, Vec<u8>)>) -> (usize, usize) {
    let begin = secs(1_800_000_000);
    let mut entropy = Entropy::new(&[1; 32], "members");
    let ids: Vec<_> = (0..members).map(|_| EntityId(entropy.array())).collect();
    let (me, mut lonely, mut counted) = (Identity::from_seed(&[1; 32]), Lonely::default(), 0);
    let view = Arc::new(Seen(Mutex::new(Known::new(me.id()))));
    let mut plane = MeshPlane::new(me, Incarnation { epoch: 1, random: 1 }, MeshId([7; 32]), view);
    let mut now = Instant::ZERO + secs(1);
    plane.handle(now, In::Wall(WallClock { unix: begin, max_error: Duration::ZERO }));
    let (bound, addresses, names, grant) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let (hidden, closed, relays, apart, lasts) = (true, true, false, false, false);
    let join = Command::Join { bound, addresses, relays, hidden, closed, names, apart, lasts, grant };
    plane.command(now, join);
    for (at, issuer) in ids.iter().enumerate() {
        for (kind, body) in says(&ids, at) {
            let (serial, key) = (begin.as_micros() as u64, Vec::new());
            // Whoever tells it has checked it.
            let said = Statement { kind, issuer: *issuer, serial, ttl: 3600, key, body, signature: [0; 64] }
                .to_vec();
            counted += said.len() + 450;
            plane.command(now, Command::Spread { call: 0, statement: said });
        }
        now += Duration::from_millis(10);
        plane.handle_timeout(now);
        plane.drain(&mut lonely);
        while plane.poll_event().is_some() {}
        lonely.0.drain(..).for_each(|(ticket, done)| plane.handle(now, In::Job(ticket, done)));
    }
    let before = LIVE.load(Ordering::Relaxed);
    drop(plane);
    (before - LIVE.load(Ordering::Relaxed), counted)
}

#[test]
fn what_members_say_takes_no_more_than_its_ceiling_counts() {
    const MEMBERS: usize = 2_000;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let (little, counted) = known(MEMBERS, |_, _| vec![(NODE, NodeSays::default().to_vec())]);
    println!("{MEMBERS} members that only say that they are there: {} bytes each", little / MEMBERS);
    assert!(little <= 6 * counted, "{little} bytes held, {counted} counted");
    let (held, counted) = known(MEMBERS, |ids, at| {
        let link = |n: usize| (ShortId::of(&ids[(at + n) % MEMBERS]), 20);
        let links = LinksSay((1..=4).flat_map(|n| [link(n), link(MEMBERS - n)]).collect());
        let addresses = vec!["192.0.2.1:7411".parse().expect("an address")];
        let node = NodeSays { relays: true, dialable: true, addresses, ..NodeSays::default() };
        let tags = caps().tag("press").number("memory_gb", 64).text("name", format!("press-{at}"));
        vec![(NODE, node.to_vec()), (LINKS, links.to_vec()), (TAGS, tags.check().expect("it fits"))]
    });
    println!("with links and tags: {} bytes each", held / MEMBERS);
    assert!(held <= 6 * counted && held <= MEMBERS * (8 << 10), "{held} bytes held, {counted} counted");
}

/// It writes on as many lanes and links as there may be, and takes no answers.
#[test]
fn a_writer_that_hears_nothing_takes_little_of_who_keeps_its_events() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let (now, peer, who) = (Instant::ZERO, forge::peer(1, 1), EntityId([1; 32]));
    let mut lonely = Lonely::default();
    let mut plane = BusPlane::new(EntityId([9; 32]), 1);
    plane.command(
        now,
        net_proto::bus::mesh::Command::Host { call: 1, name: "plant".into(), hosting: Hosting::default() },
    );
    plane.handle(now, In::Up(peer, who, Incarnation { epoch: 1, random: 0 }));
    let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq: 1 };
    let mut run = RunBuilder::new(id, 0);
    assert!(run.push(id, 0, b"x"));
    let run = run.finish();
    let before = LIVE.load(Ordering::Relaxed);
    for slot in 0..64 {
        let lane = forge::lane(slot, 0, KIND);
        plane.handle(now, In::Opened(peer, lane, b"\x04\x01plant"));
        for link in 0..16_000 {
            let append = Frame::Append { link, shard: 0, first: 1, run: run.clone() };
            plane.handle(now, In::Msg(peer, lane, link, &append.to_vec()));
            plane.drain(&mut lonely);
        }
    }
    let held = LIVE.load(Ordering::Relaxed) - before;
    println!("{held} bytes for 64 lanes with 16,000 links each");
    assert!(held < 10 << 20, "{held} bytes held");
}

/// Most subscribers take nothing, and all that is published waits for them. Theirs is the same heap, so a copy would show there, too.
#[test]
fn an_event_is_in_memory_once_however_many_subscribe() {
    const READERS: usize = 16;
    const READ_ON: usize = 2;
    const EVENT: usize = 32 << 10;
    /// Twice the window of a subscriber.
    const BEFORE: usize = 64;
    const EVENTS: usize = 192;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut config = Sim::new(1).config().link(LinkConfig::default());
    config.invariants_every = 1_000;
    let world = &mut World::new(config);
    let builder = || Mesh::builder().bind("0.0.0.0:777");
    let (host, mesh) = node(world, builder()).unwrap();
    let (invite, came) = (mesh.invite(), Arc::new(AtomicUsize::new(0)));
    let plant =
        on(world, host, "it opens", async move { mesh.channel("plant").open().await.unwrap() }).unwrap();
    for reader in 0..READERS {
        let (at, mesh) = node(world, builder().join(&invite)).unwrap();
        let came = came.clone();
        let follows = async move {
            let mut items = mesh.subscribe("plant").await.unwrap();
            while !matches!(items.next().await, Some(Item::Joined { .. }) | None) {}
            rt::spawn(async move {
                let _runs = mesh;
                if reader >= READ_ON {
                    std::future::pending::<()>().await;
                }
                while let Some(item) = items.next().await {
                    came.fetch_add(usize::from(matches!(item, Item::Event(_))), Ordering::Relaxed);
                }
            });
        };
        on(world, at, "it follows", follows).unwrap();
    }
    let mut all = 0;
    let mut publish = |events: usize| {
        let plant = plant.clone();
        let publishes = async move {
            for _ in 0..events {
                plant.publish_bytes("plant", vec![7u8; EVENT]).unwrap();
                rt::sleep(Duration::from_millis(20)).await;
            }
        };
        on(world, host, "it publishes", publishes).unwrap();
        all += events * READ_ON;
        world.eventually(secs(60), "who reads on has all", |_| came.load(Ordering::Relaxed) == all).unwrap();
        world.run_for(secs(2)).unwrap();
        LIVE.load(Ordering::Relaxed)
    };
    let before = publish(BEFORE);
    let (held, once) = (publish(EVENTS).saturating_sub(before), EVENTS * EVENT);
    println!("{held} bytes for {once} that {READERS} subscribe to");
    assert!(once / 2 < held && held < once + once / 2, "{held} bytes held for {once}");
}

/// Else a search of many seeds takes all the memory of its machine.
#[test]
fn records_that_were_refused_do_not_stay_in_memory() {
    const SIZE: usize = 512 << 10;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]));
    let (log, before) = (all.log(0), LIVE.load(Ordering::Relaxed));
    all.on(0, async move {
        for _ in 0..40 {
            let (last, taken) = (log.last(), log.append("tick").unwrap());
            log.append_if(last, vec![7; SIZE]).unwrap().await.unwrap_err();
            taken.await.unwrap();
        }
    });
    let held = LIVE.load(Ordering::Relaxed).saturating_sub(before);
    assert!(held < 8 * SIZE, "{held}");
}

#[test]
fn records_that_are_trimmed_do_not_stay_in_memory() {
    const SIZE: usize = 512 << 10;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).keep(1 << 20));
    let mut after_round = || {
        let log = all.log(0);
        all.on(0, async move {
            for _ in 0..40 {
                log.append(vec![7; SIZE]).unwrap().await.unwrap();
            }
            rt::sleep(secs(10)).await;
        });
        LIVE.load(Ordering::Relaxed)
    };
    let (first, second) = (after_round(), after_round());
    assert!(second < first + 8 * SIZE, "{first}, then {second}");
}

#[test]
fn a_world_that_is_dropped_leaves_nothing_behind() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    for name in ["channels", "replicas", "daemons"] {
        let plan = Plan::random(1, &scenario::swarm(name, 4, secs(4)));
        let live = || {
            drop(scenario::named(name).expect("a scenario")(&plan).unwrap());
            LIVE.load(Ordering::Relaxed)
        };
        // The outcomes of its jobs are remembered.
        let before = live();
        let left = live().saturating_sub(before);
        assert!(left < 32 << 10, "{name}: {left} bytes are left");
    }
}

#[test]
fn a_world_that_ends_while_a_disk_hangs_is_freed() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let before = LIVE.load(Ordering::Relaxed);
    {
        let mut all = Machines::new(&[""]);
        all.open([0], |log| log.voters([id(0)]));
        let (log, disk) = (all.log(0), all.world.disk(0, "node/net-logs/orders"));
        disk.put("ballast", &vec![7; 4 << 20]);
        disk.stall();
        all.begin(0, async move { log.append("one")?.await });
        all.run_for(secs(1));
    }
    let left = LIVE.load(Ordering::Relaxed).saturating_sub(before);
    assert!(left < 1 << 20, "{left} bytes are left");
}
