//! Two daemons, of which the second reads the first, on three hosts to which anything ordinary happens at any moment.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_sdk::call::Ran;
use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, DaemonError, DaemonId, Event, Host, Hosted, Spawning};
use net_sdk::{Invite, Mesh, rt};
use net_sim::keyed::mix;
use net_sim::plan::DiskFault;
use net_sim::{LinkConfig, Sim, World};
use serde::{Deserialize, Serialize};

use crate::common::machines::{id, identity};
use crate::common::{MS, secs};

const NAMES: [&str; 2] = ["a", "b"];

/// Passes each number on, with its place in the order and a hash of all before it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Relay {
    seen: BTreeSet<u64>,
    twice: Vec<u64>,
    hash: u64,
    lost: u64,
    left: u64,
    asked: BTreeSet<u64>,
    rings: u64,
}

impl Daemon for Relay {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match &event {
            Event::Published(it) => {
                let (number, ..): (u64, u64, u64) = event.json().unwrap();
                if self.seen.is_empty() {
                    cx.ring("tick", 900 * MS);
                }
                if !self.seen.insert(number) {
                    self.twice.push(number);
                }
                self.hash = mix(self.hash ^ number ^ cx.now().as_nanos() as u64);
                let to = if it.name.starts_with("plant") { "out/a" } else { "out/b" };
                cx.emit(to, &(number, self.seen.len() as u64, self.hash));
            }
            Event::Called { .. } | Event::Told(_) => match event.json::<u64>().unwrap() {
                0 => cx.answer(&*self),
                number => {
                    if !self.asked.insert(number) {
                        self.twice.push(number);
                    }
                    cx.answer(&());
                }
            },
            Event::Rang(_) => {
                self.rings += 1;
                cx.ring("tick", 900 * MS);
            }
            Event::Lost { .. } => self.lost += 1,
            Event::Left { .. } => self.left += 1,
            _ => {}
        }
    }
}

#[derive(Default)]
struct Truth {
    invite: Option<Invite>,
    reference: Option<Mesh>,
    ids: [Option<DaemonId>; 2],
    up: BTreeMap<u32, (Mesh, Option<Arc<Host>>)>,
    own: BTreeMap<(u32, usize), Hosted>,
    /// Machines whose program has ended.
    ended: BTreeSet<u32>,
    busy: BTreeSet<u32>,
    is_over: bool,
    published: u64,
    heard: [Vec<(u64, u64, u64)>; 2],
    losses: [u64; 2],
    answered: [BTreeSet<u64>; 2],
    not_run: [BTreeSet<u64>; 2],
    moves: u64,
    log: Vec<String>,
    wrong: Vec<String>,
}

#[derive(Clone, Default)]
struct Board(Arc<Mutex<Truth>>);

impl Board {
    fn get(&self) -> std::sync::MutexGuard<'_, Truth> {
        self.0.lock().unwrap()
    }

    fn say(&self, what: String) {
        self.get().log.push(format!("      {what}"));
    }

    async fn reference(self) {
        let mesh = Mesh::builder().identity(identity(0)).start().await.unwrap();
        let plant = mesh.channel("plant/*").open().await.unwrap();
        for (which, name) in NAMES.iter().enumerate() {
            let mut items = mesh.subscribe(format!("out/{name}")).after(Cursor::default()).await.unwrap();
            let board = self.clone();
            drop(rt::spawn(async move {
                while let Some(item) = items.next().await {
                    match item {
                        Item::Event(event) => board.get().heard[which].push(event.json().unwrap()),
                        Item::Lost { .. } => {
                            board.say(format!("listener {which}: {item:?}"));
                            board.get().losses[which] += 1
                        }
                        _ => {}
                    }
                }
            }));
            let (board, mesh) = (self.clone(), mesh.clone());
            drop(rt::spawn(async move {
                while board.get().ids[which].is_none() {
                    rt::sleep(100 * MS).await;
                }
                let daemon = mesh.daemon(board.get().ids[which].unwrap());
                for number in 1_000_000_u64.. {
                    if board.get().is_over {
                        return;
                    }
                    let answer: Result<(), DaemonError> = match number % 2 {
                        0 => daemon.call(&number).await,
                        _ => mesh.call(NAMES[which], &number).await.map_err(Into::into),
                    };
                    match answer {
                        Ok(()) => _ = board.get().answered[which].insert(number),
                        Err(DaemonError::Call(why)) if why.ran() != Ran::No => {}
                        Err(_) => _ = board.get().not_run[which].insert(number),
                    }
                    rt::sleep(410 * MS).await;
                }
            }));
        }
        self.get().invite = Some(mesh.invite());
        self.get().reference = Some(mesh);
        while !self.get().is_over {
            self.get().published += 1;
            plant.publish("plant/7", &(self.get().published, 0, 0)).unwrap();
            rt::sleep(if rt::rng()[0] < 128 { 3 * MS } else { 400 * MS }).await;
        }
        pending().await
    }

    async fn program(self, place: u32, is_durable: bool) {
        let invite = self.get().invite.clone().unwrap();
        let mesh = Mesh::builder().identity(identity(place)).dir("node").join(&invite).start().await.unwrap();
        let host = Arc::new(mesh.hosts::<Relay>().await.unwrap());
        if place == 1 {
            for which in 0..2 {
                if !is_durable && self.get().ids[which].is_some() {
                    continue;
                }
                match like(&mesh, which, 0, is_durable).spawn().await {
                    Ok(own) => {
                        if *self.get().ids[which].get_or_insert(own.id()) != own.id() {
                            self.get().wrong.push("born twice".into());
                        }
                        self.get().own.insert((place, which), own);
                    }
                    Err(DaemonError::OldSettings { .. }) => {}
                    Err(why) => self.get().wrong.push(format!("spawn: {why}")),
                }
            }
        }
        self.get().up.insert(place, (mesh, Some(host)));
    }

    /// The handles by which a daemon runs.
    fn copies(&self, which: usize) -> BTreeMap<u32, Hosted> {
        let truth = self.get();
        let guests = truth
            .up
            .iter()
            .flat_map(|(at, (_, host))| host.iter().flat_map(|it| it.daemons()).map(|it| (*at, it)));
        let own = truth.own.iter().map(|((at, _), it)| (*at, it.clone()));
        guests.chain(own).filter(|(_, it)| it.name() == NAMES[which] && it.is_here()).collect()
    }
}

fn like(mesh: &Mesh, which: usize, settings: u64, is_durable: bool) -> Spawning<Relay> {
    let like = mesh.host::<Relay>(NAMES[which]).serves().publishes(format!("out/{}", NAMES[which]));
    let like = (0..4).fold(like, |like, at| like.operator(id(at)));
    let like = like.reads(match (which, settings % 3) {
        (0, 1) => "plant/7",
        (0, _) => "plant/*",
        _ => "out/a",
    });
    let like = if settings % 3 == 2 { like.reads("other") } else { like };
    if is_durable { like.durable() } else { like }
}

fn on(world: &mut World, place: u32, work: impl Future<Output = ()> + Send + 'static) {
    world.start_task(place, |runtime| rt::enter(runtime, work));
}

fn run(seed: u64, steps: u64) -> Result<String, (Vec<String>, Vec<String>)> {
    let mut draw = mix(seed ^ 0x5eed);
    let mut below = move |n: u64| {
        draw = mix(draw.wrapping_add(1));
        (draw >> 8) % n
    };
    let (mut world, board, is_durable) = (Sim::new(seed).world(), Board::default(), !seed.is_multiple_of(5));
    (0..4).for_each(|_| _ = world.host());
    for (a, b) in (0..4).flat_map(|a| (0..a).map(move |b| (a, b))) {
        let link = LinkConfig::delay([1, 1, 5, 40][below(4) as usize] * MS);
        world.set_links(a, b, &link.with_loss([0, 0, 30_000][below(3) as usize]));
    }
    on(&mut world, 0, board.clone().reference());
    world.run_for(secs(1)).unwrap();
    (1..4).for_each(|at| on(&mut world, at, board.clone().program(at, is_durable)));
    world.run_for(secs(8)).unwrap();
    let (mut down, mut cut, mut paused) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    let crash = |world: &mut World, at: u32| {
        world.crash_host(at);
        let mut truth = board.get();
        let gone = (truth.up.remove(&at), [0, 1].map(|which| truth.own.remove(&(at, which))));
        truth.busy.remove(&at);
        drop(truth);
        drop(gone);
    };
    let mask = below(1 << 30) | below(1 << 30) | 15;
    let dirs = ["node/net-daemons"];
    for step in 0..steps {
        let (at, to, which) = (1 + below(3) as u32, 1 + below(3) as u32, below(2) as usize);
        let at = if below(2) == 0 { board.copies(which).keys().next().copied().unwrap_or(at) } else { at };
        let (op, soon) = (below(20), Duration::from_micros(below(40).pow(3) * 5));
        let is_free = !board.get().busy.contains(&at);
        let node = board.get().up.get(&at).cloned().filter(|_| is_free);
        let note = |what: &str| {
            let line = format!("{:?} {what} at {at} to {to} {} {soon:?}", world.now(), NAMES[which]);
            board.get().log.push(line)
        };
        let b = board.clone();
        match op {
            _ if mask >> op & 1 == 0 => {}
            0..=3 | 16 => {
                if let Some((from, copy)) = board.copies(which).pop_first() {
                    note(&format!("move from {from} {op}"));
                    on(&mut world, from, async move {
                        let limit = if op == 16 { soon } else { secs(1000) };
                        let moved = rt::timeout(limit, copy.move_to(id(to))).await;
                        b.get().moves += u64::from(matches!(moved, Ok(Ok(()))) && from != to);
                        b.say(format!("move {which} {from}->{to}: {moved:?}"));
                    });
                }
            }
            4 => {
                note("order");
                let (mesh, daemon) = {
                    let truth = board.get();
                    (truth.reference.clone().unwrap(), truth.ids[which].unwrap())
                };
                on(&mut world, 0, async move {
                    let moved = mesh.daemon(daemon).move_away().await;
                    b.get().moves += u64::from(moved.is_ok());
                    b.say(format!("order {which}: {moved:?}"));
                });
            }
            5 if is_durable && !down.contains(&at) && !paused.contains(&at) => {
                note("crash");
                crash(&mut world, at);
                down.insert(at);
            }
            6 if cut.insert((at, to % 3 * u32::from(to != at))) => {
                note("cut");
                world.partition(&[at], &[to % 3 * u32::from(to != at)], true);
            }
            7 | 8 if node.is_some() && is_durable => {
                note(if op == 7 { "shutdown" } else { "leave and shutdown" });
                let (mesh, host) = node.unwrap();
                board.get().busy.insert(at);
                on(&mut world, at, async move {
                    if op == 8 {
                        let left = rt::timeout(secs(20), host.as_ref().unwrap().leave()).await;
                        b.say(format!("leave {at}: {left:?}"));
                        if left == Ok(Ok(())) && (0..2).any(|which| b.copies(which).contains_key(&at)) {
                            b.get().wrong.push("left with a daemon".into());
                        }
                    }
                    mesh.shutdown().await;
                    b.get().ended.insert(at);
                });
            }
            9 | 10 if node.is_some() && (is_durable || op == 9) => {
                note(if op == 9 { "leave and host" } else { "drop and host" });
                let (mesh, host) = node.unwrap();
                board.get().busy.insert(at);
                on(&mut world, at, async move {
                    if op == 9 {
                        loop {
                            let left = rt::timeout(secs(20), host.as_ref().unwrap().leave()).await;
                            b.say(format!("leave {at}: {left:?}"));
                            if left == Ok(Ok(())) || is_durable {
                                break;
                            }
                            rt::sleep(secs(1)).await;
                        }
                    }
                    b.get().up.get_mut(&at).unwrap().1 = None;
                    drop(host);
                    rt::sleep(soon).await;
                    let host = mesh.hosts::<Relay>().await.unwrap();
                    b.say(format!("hosts {at}"));
                    b.get().up.get_mut(&at).unwrap().1 = Some(Arc::new(host));
                    b.get().busy.remove(&at);
                });
            }
            11 | 12 if node.is_some() && is_durable && board.copies(which).contains_key(&at) => {
                note(if op == 11 { "new settings" } else { "stop and spawn" });
                let (mesh, settings, copy) =
                    (node.unwrap().0, below(3), board.copies(which).remove(&at).unwrap());
                board.get().busy.insert(at);
                on(&mut world, at, async move {
                    if op == 12 {
                        let stopped = copy.stop().await;
                        b.say(format!("stop {which} {at}: {stopped:?}"));
                    }
                    let mut spawned = like(&mesh, which, settings, true).spawn().await;
                    if matches!(spawned, Err(DaemonError::InUse { .. })) {
                        _ = copy.stop().await;
                        spawned = like(&mesh, which, settings, true).spawn().await;
                    }
                    b.say(format!("spawn {which} {at} {settings}: {spawned:?}"));
                    if let Ok(own) = spawned {
                        if Some(own.id()) != b.get().ids[which] {
                            b.get().wrong.push("born again".into());
                        }
                        let _earlier = b.get().own.insert((at, which), own);
                    }
                    b.get().busy.remove(&at);
                });
            }
            13 if !down.contains(&at) && paused.insert(at) => {
                note("pause");
                world.pause(at);
            }
            14 => {
                let fault =
                    if below(2) == 0 { DiskFault::Full } else { DiskFault::Slow(below(400) as u32 * MS) };
                note(&format!("{fault:?}"));
                world.disk(at, dirs[0]).worsen(0, &fault);
            }
            15 | 17..=19 => {
                note("mend");
                (1..4).for_each(|at| world.disk(at, dirs[0]).mend(0));
                std::mem::take(&mut paused).into_iter().for_each(|at| world.resume(at));
                std::mem::take(&mut cut).into_iter().for_each(|(a, b)| world.partition(&[a], &[b], false));
                std::mem::take(&mut down)
                    .into_iter()
                    .for_each(|at| on(&mut world, at, board.clone().program(at, is_durable)));
            }
            _ => {}
        }
        let wait = match below(12) {
            0 => secs(below(15)),
            1..=4 => below(2000) as u32 * MS,
            _ => Duration::from_micros(below(60).pow(3)),
        };
        let wait = if below(150) == 0 { secs(70) } else { wait };
        world.run_for(wait).unwrap();
        for which in 0..2 {
            if board.copies(which).len() > 1 {
                board.get().wrong.push(format!("two copies at step {step}"));
            }
        }
        let ended = std::mem::take(&mut board.get().ended);
        for at in ended {
            if paused.remove(&at) {
                world.resume(at);
            }
            crash(&mut world, at);
            down.insert(at);
        }
    }
    board.get().log.push(format!("{:?} calm", world.now()));
    (1..4).for_each(|at| world.disk(at, dirs[0]).mend(0));
    paused.into_iter().for_each(|at| world.resume(at));
    cut.into_iter().for_each(|(a, b)| world.partition(&[a], &[b], false));
    for _ in 0..300 {
        let ended = std::mem::take(&mut board.get().ended);
        for at in ended {
            crash(&mut world, at);
            down.insert(at);
        }
        std::mem::take(&mut down)
            .into_iter()
            .for_each(|at| on(&mut world, at, board.clone().program(at, is_durable)));
        world.run_for(secs(1)).unwrap();
        board.get().is_over = true;
        let truth = board.get();
        if truth.busy.is_empty() && truth.up.len() == 3 {
            break;
        }
    }
    let published = board.get().published;
    world.run_for(secs(5)).unwrap();
    for _ in 0..100 {
        if board.get().heard.iter().any(|it| (it.len() as u64) < published)
            || (0..2).any(|it| board.copies(it).is_empty())
        {
            world.run_for(secs(1)).unwrap();
        }
    }
    type Answers = Vec<(usize, Result<Relay, DaemonError>)>;
    let states: Arc<Mutex<Answers>> = Arc::default();
    let (put, b) = (states.clone(), board.clone());
    on(&mut world, 0, async move {
        for which in [0, 1, 0, 1] {
            let daemon = {
                let truth = b.get();
                truth.reference.as_ref().unwrap().daemon(truth.ids[which].unwrap())
            };
            let state = daemon.call(&0).await;
            put.lock().unwrap().push((which, state));
            rt::sleep(secs(2)).await;
        }
    });
    world.eventually(secs(100), "states", |_| states.lock().unwrap().len() == 4).unwrap();
    let (states, mut truth) = (states.lock().unwrap().clone(), board.get());
    let mut wrong = truth.wrong.clone();
    if !truth.busy.is_empty() || truth.up.len() != 3 {
        wrong.push(format!("stuck: {:?}, up {:?}", truth.busy, truth.up.keys()));
    }
    for (which, state) in &states[2..] {
        let (which, Ok(state)) = (*which, state) else {
            wrong.push(format!("{which} does not run: {state:?}"));
            continue;
        };
        let mut check = |is: bool, what: String| wrong.extend((!is).then(|| format!("{which}: {what}")));
        check(state.twice.is_empty(), format!("twice {:?}", state.twice));
        let lacks: Vec<_> = (1..=published).filter(|it| !state.seen.contains(it)).collect();
        // Volatile channels end with a host that leaves.
        let is_excused = !is_durable && which == 1 && state.lost + state.left > 0;
        check(
            lacks.is_empty() || is_excused,
            format!(
                "lacks {} from {:?}, lost {} left {}",
                lacks.len(),
                lacks.first(),
                state.lost,
                state.left
            ),
        );
        check(which == 1 || state.lost == 0, format!("needless Lost {}", state.lost));
        check(truth.answered[which].is_subset(&state.asked), "an answered call is gone".into());
        check(truth.not_run[which].is_disjoint(&state.asked), "a call ran that did not".into());
        check(!states[which].1.as_ref().is_ok_and(|it| it.rings >= state.rings), "its timer is gone".into());
        let places: BTreeSet<_> = truth.heard[which].iter().map(|it| it.1).collect();
        check(places.len() == truth.heard[which].len(), "an output came twice".into());
        check(
            places.len() == state.seen.len() || !is_durable,
            format!("{} outputs of {}, Lost {}", places.len(), state.seen.len(), truth.losses[which]),
        );
        check(truth.losses[which] == 0 || !is_durable, format!("listener Lost {}", truth.losses[which]));
    }
    if wrong.is_empty() {
        Ok(format!("{} moves, {published} events", truth.moves))
    } else {
        Err((wrong, std::mem::take(&mut truth.log)))
    }
}

#[test]
fn daemons_in_a_row_pass_each_event_on_once_whatever_their_hosts_do() {
    net_sim::check::once_each("daemons_in_a_row_pass_each_event_on_once", 3, |s| {
        match run(s.seed(), 60) {
            Ok(what) => println!("{what}"),
            Err((wrong, log)) => panic!("{wrong:?}\n{}", log.join("\n")),
        }
        Ok(())
    });
}
