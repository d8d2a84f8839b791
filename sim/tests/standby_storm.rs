//! A daemon with a standby under random faults and orders. It says each event that it has had, so what subscribers hear is its whole history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, DaemonError, DaemonId, Event, Health, Host, Standby};
use net_sdk::{Invite, Mesh, rt};
use net_sim::keyed::mix;
use net_sim::{LinkConfig, Sim, World};
use serde::{Deserialize, Serialize};

use crate::common::machines::{id, identity};
use crate::common::{MS, secs};

/// What kind of event, from whom, and its number there.
type What = (char, u64, u64);

#[derive(Default, Serialize, Deserialize)]
struct Diary {
    count: u64,
    hash: u64,
}

fn chained(hash: u64, (kind, from, number): What) -> u64 {
    mix(hash ^ mix(kind as u64 + (from << 8) + (number << 32)))
}

impl Daemon for Diary {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        let what: What = match &event {
            Event::Lost { .. } => ('L', 0, 0),
            Event::Left { .. } => return,
            Event::Rang(_) => ('r', 0, 0),
            _ => event.json::<(What, String)>().expect("it is readable").0,
        };
        if self.count == 0 || what.0 == 'r' {
            cx.ring("tick", secs(3));
        }
        (self.count, self.hash) = (self.count + 1, chained(self.hash, what));
        cx.emit("diary", &(self.count, self.hash, what));
        cx.answer(&(self.count, self.hash));
    }
}

#[derive(Default)]
struct Truth {
    invite: Option<Invite>,
    daemon: Option<DaemonId>,
    is_over: bool,
    published: u64,
    lives: u64,
    /// By listener.
    heard: BTreeMap<u64, Vec<(u64, u64, What)>>,
    sure: BTreeSet<What>,
    never: BTreeSet<What>,
    answers: Vec<(u64, u64, What)>,
    wrong: Vec<String>,
    notes: Vec<String>,
    nodes: BTreeMap<u32, (Mesh, Option<Arc<Host>>)>,
    handles: BTreeMap<u32, Standby>,
    /// Machines whose host has left.
    left: BTreeSet<u32>,
    stops: u64,
}

#[derive(Clone, Default)]
struct Board(Arc<Mutex<Truth>>);

#[derive(Clone, Copy, Debug)]
struct Setup {
    machines: u32,
    spawners: u32,
    voters: usize,
    hosts: bool,
    zones: bool,
    pad: usize,
}

impl Board {
    fn get(&self) -> MutexGuard<'_, Truth> {
        self.0.lock().unwrap_or_else(|it| it.into_inner())
    }

    fn note(&self, note: String) {
        self.get().notes.push(note);
    }

    async fn listen(self, mesh: Mesh, who: u64) {
        let mut items = mesh.subscribe("diary").after(Cursor::default()).await.unwrap();
        while let Some(item) = items.next().await {
            match item {
                Item::Event(event) => self.get().heard.entry(who).or_default().push(event.json().unwrap()),
                Item::Lost { .. } => self.get().wrong.push(format!("listener {who}: {item:?}")),
                _ => {}
            }
        }
    }

    async fn reference(self) {
        let mesh = Mesh::builder().identity(identity(0)).start().await.unwrap();
        let plant = mesh.channel("plant/*").open().await.unwrap();
        self.get().invite = Some(mesh.invite());
        self.get().nodes.insert(0, (mesh.clone(), None));
        drop(rt::spawn(self.clone().listen(mesh.clone(), 0)));
        drop(rt::spawn(self.clone().call(mesh.clone(), 0, true)));
        drop(rt::spawn(self.clone().call(mesh.clone(), 0, false)));
        while !self.get().is_over {
            self.get().published += 1;
            plant.publish("plant/7", &(('p', 0, self.get().published), "")).unwrap();
            rt::sleep(930 * MS).await;
        }
        std::future::pending::<()>().await;
    }

    async fn call(self, mesh: Mesh, who: u64, by_id: bool) {
        while self.get().daemon.is_none() {
            rt::sleep(100 * MS).await;
        }
        let daemon = mesh.daemon(self.get().daemon.unwrap());
        let mut number = 0;
        while !self.get().is_over {
            number += 1;
            let what = (if by_id { 'i' } else { 'n' }, who, number);
            let answer = if by_id {
                daemon.call::<(u64, u64)>(&(what, "")).await
            } else {
                mesh.call::<(u64, u64)>("diary", &(what, "")).await.map_err(DaemonError::from)
            };
            match answer {
                Ok((count, hash)) => self.get().answers.push((count, hash, what)),
                Err(DaemonError::Call(why)) if format!("{:?}", why.ran()) == "Maybe" => {}
                Err(DaemonError::Call(why)) if format!("{:?}", why.ran()) == "Yes" => {
                    self.get().wrong.push(format!("{what:?} was refused: {why:?}"));
                }
                Err(_) => _ = self.get().never.insert(what),
            }
            rt::sleep(1130 * MS).await;
        }
    }

    async fn machine(self, place: u32, setup: Setup) {
        let invite = self.get().invite.clone().unwrap();
        let mut builder = Mesh::builder().identity(identity(place)).dir("node").join(&invite);
        if setup.zones {
            builder = builder.bear(&format!("@z{}/{place}", place % 3));
        }
        let Ok(mesh) = builder.start().await else { return self.note(format!("{place} does not start")) };
        let host = if setup.hosts { Some(Arc::new(mesh.hosts::<Diary>().await.unwrap())) } else { None };
        self.get().nodes.insert(place, (mesh.clone(), host));
        if place <= setup.spawners {
            self.spawn(mesh, place, setup, 0).await;
        }
    }

    async fn spawn(self, mesh: Mesh, place: u32, setup: Setup, edition: u64) {
        let mut like = mesh.host::<Diary>("diary").reads("plant/*").publishes("diary").serves();
        if edition > 0 {
            like = like.reads(format!("other{edition}"));
        }
        let diary = match like.standby(setup.voters).keep(128 << 10).spawn().await {
            Ok(diary) => diary,
            Err(why) => return self.note(format!("!spawn on {place}: {why:?}")),
        };
        let who = {
            let mut truth = self.get();
            truth.daemon = Some(diary.id());
            truth.handles.insert(place, diary.clone());
            truth.lives += 1;
            truth.lives
        };
        for number in 1.. {
            let (what, is_over) = (('t', who, number), self.get().is_over);
            if !is_over && diary.tell(&(what, "x".repeat(setup.pad))).await.is_ok() {
                self.get().sure.insert(what);
            }
            if let Ok(why) = rt::timeout(1370 * MS, diary.ended()).await {
                let mark = if why == DaemonError::Ended { "" } else { "!" };
                return self.note(format!("{mark}{place} has ended: {why:?}"));
            }
        }
    }
}

struct Storm {
    world: World,
    board: Board,
    setup: Setup,
    draw: u64,
    down: BTreeSet<u32>,
    cuts: Vec<(Vec<u32>, Vec<u32>)>,
    paused: BTreeSet<u32>,
    time: Duration,
}

impl Storm {
    fn below(&mut self, n: u64) -> u64 {
        self.draw = mix(self.draw.wrapping_add(1));
        self.draw % n
    }

    fn run(&mut self, time: Duration) {
        self.world.run_for(time).unwrap();
        self.time += time;
    }

    fn on(&mut self, place: u32, work: impl Future<Output = ()> + Send + 'static) {
        self.world.start_task(place, |runtime| rt::enter(runtime, work));
    }

    fn say(&self, what: String) {
        self.board.note(format!("{:.2?} {what}", self.time));
    }

    fn start(&mut self, place: u32) {
        self.down.remove(&place);
        self.on(place, self.board.clone().machine(place, self.setup));
    }

    fn crash(&mut self, place: u32) {
        if self.paused.remove(&place) {
            self.world.resume(place);
        }
        self.world.crash_host(place);
        self.down.insert(place);
        let mut truth = self.board.get();
        let gone = (truth.nodes.remove(&place), truth.handles.remove(&place), truth.left.remove(&place));
        drop(truth);
        drop(gone);
    }

    fn mend(&mut self) {
        for (left, right) in std::mem::take(&mut self.cuts) {
            self.world.partition(&left, &right, false);
        }
        for place in std::mem::take(&mut self.paused) {
            self.world.resume(place);
        }
    }

    fn fault(&mut self) {
        let (setup, board) = (self.setup, self.board.clone());
        let place = 1 + self.below(u64::from(setup.machines)) as u32;
        let node = board.get().nodes.get(&place).cloned();
        let (handle, daemon) = {
            let truth = board.get();
            (truth.handles.get(&place).cloned(), truth.daemon)
        };
        match (self.below(20), node) {
            (0..=2, Some(_)) => {
                self.say(format!("crash {place}"));
                self.crash(place);
                if self.below(2) == 0 {
                    self.say(format!("start {place}"));
                    self.start(place);
                }
            }
            (3..=5, _) => {
                let down: Vec<u32> = self.down.iter().copied().collect();
                for place in down {
                    self.say(format!("start {place}"));
                    self.start(place);
                }
            }
            (6 | 7, _) => {
                let (bits, kind) = (self.below(256), self.below(3));
                let (left, mut right): (Vec<u32>, Vec<u32>) = (0..=setup.machines)
                    .partition(|it| if kind == 0 { bits >> it & 1 == 1 } else { *it == place });
                if kind == 2 {
                    right.retain(|it| bits >> it & 1 == 1);
                }
                self.say(format!("cut {left:?} {right:?}"));
                self.world.partition(&left, &right, true);
                self.cuts.push((left, right));
            }
            (8..=10, _) => {
                self.say("mend".into());
                self.mend();
            }
            (11, Some(_)) if self.paused.insert(place) => {
                self.say(format!("pause {place}"));
                self.world.pause(place);
            }
            (12..=14, Some((_, Some(host)))) => {
                self.say(format!("leave {place}"));
                self.on(place, async move {
                    let left = host.leave().await;
                    board.note(format!(
                        "{place} left: {}",
                        format!("{left:?}").chars().take(60).collect::<String>()
                    ));
                    if left.is_ok() {
                        board.get().left.insert(place);
                    }
                });
            }
            (15, Some((mesh, _))) if handle.is_some() => {
                self.say(format!("stop and spawn {place}"));
                self.on(place, async move {
                    _ = handle.unwrap().stop().await;
                    board.spawn(mesh, place, setup, 0).await;
                });
            }
            (16, Some((mesh, _))) if daemon.is_some() => {
                self.say(format!("stop the daemon from {place}"));
                board.get().stops += 1;
                self.on(place, async move {
                    let stopped = mesh.daemon(daemon.unwrap()).stop().await;
                    board.note(format!("stopped: {}", stopped.is_ok()));
                });
            }
            (17, Some((mesh, _))) if daemon.is_some() => {
                self.say(format!("move from {place}"));
                self.on(place, async move { _ = mesh.daemon(daemon.unwrap()).move_away().await });
            }
            (18 | 19, Some((mesh, _))) if daemon.is_some() => {
                let edition = self.below(3);
                self.say(format!("spawn {edition} on {place}"));
                self.on(place, board.spawn(mesh, place, setup, edition));
            }
            _ => {}
        }
    }

    fn until(&mut self, limit: u64, is: impl Fn(&Truth) -> bool) -> bool {
        for _ in 0..limit {
            if is(&self.board.get()) {
                return true;
            }
            self.run(secs(1));
        }
        false
    }

    fn statuses(&mut self) -> String {
        let handles = self.board.get().handles.clone();
        let short = |node| (0..9).find(|it| id(*it) == node).unwrap();
        let mut all = String::new();
        for (place, handle) in handles {
            let status = handle.status();
            let members: Vec<_> = status
                .members
                .iter()
                .map(|it| (short(it.node), it.votes, it.is_to_vote, it.is_heard))
                .collect();
            all += &format!(
                "\n{place}: {:?} here {} leader {:?} term {} {members:?}",
                handle.health(),
                handle.is_here(),
                status.leader.map(short),
                status.term
            );
        }
        all
    }
}

fn storm(seed: u64) -> Result<String, String> {
    let draw = mix(seed);
    let hosts = !draw.is_multiple_of(4);
    let voters = if draw >> 4 & 3 == 0 { 5 } else { 3 };
    let machines = voters as u32 + (draw >> 8) as u32 % 3;
    let spawners = if hosts { [1, 1, 2, 3][(draw >> 12) as usize % 4] } else { machines };
    let pad = [0, 3_000][(draw >> 20) as usize % 2];
    let setup = Setup { machines, spawners, voters, hosts, zones: draw >> 16 & 1 == 1, pad };
    let (mut world, board) = (Sim::new(seed).world(), Board::default());
    world.spawn_task(|runtime| rt::enter(runtime, board.clone().reference()));
    for place in 1..=machines {
        world.host();
        for other in 0..place {
            world.set_links(
                place,
                other,
                &LinkConfig::delay((1 + mix(draw ^ u64::from(place * 9 + other)) % 30) as u32 * MS),
            );
        }
    }
    let (down, cuts, paused) = Default::default();
    let mut it = Storm { world, board: board.clone(), setup, draw, down, cuts, paused, time: Duration::ZERO };
    it.run(secs(1));
    (1..=machines).for_each(|place| it.start(place));
    let warm = [1, 3, 8, 8][it.below(4) as usize];
    it.run(secs(warm));
    for _ in 0..30 {
        it.fault();
        let most = [30, 300, 300, 3000, 3000, 3000, 8000, 45_000][it.below(8) as usize];
        let pause = it.below(most) as u32 * MS;
        it.run(pause);
        let left: Vec<u32> = board.get().left.iter().copied().collect();
        for place in left {
            it.say(format!("take {place} away"));
            it.crash(place);
        }
    }
    it.say("all is mended".into());
    it.mend();
    it.run(secs(15));
    // A host that has tried to leave takes nothing any more, and a daemon that was stopped has to be spawned.
    let notes = board.get().notes.clone();
    for place in 1..=machines {
        let tried = notes
            .iter()
            .rev()
            .take_while(|it| !it.ends_with(&format!("start {place}")))
            .any(|it| it.ends_with(&format!("leave {place}")));
        if tried || board.get().stops > 0 && place <= spawners {
            it.crash(place);
        }
        if it.down.contains(&place) {
            it.start(place);
        }
    }
    let mut wrong = Vec::new();
    let answers = board.get().answers.len();
    let began = it.time;
    if !it.until(120, |truth| truth.answers.len() > answers + 4) {
        wrong.push("nobody runs it".to_owned());
    } else if !it.until(120, |truth| truth.handles.get(&1).is_some_and(|it| it.health() == Health::Healthy)) {
        wrong.push("it is not healthy".to_owned());
    }
    let took = it.time - began;
    board.get().is_over = true;
    it.run(secs(12));
    let mesh = board.get().nodes[&0].0.clone();
    it.on(0, board.clone().listen(mesh, 1));
    it.run(secs(4));
    let statuses = it.statuses();
    let truth = board.get();
    wrong.extend(truth.wrong.iter().cloned());
    let heard = truth.heard.get(&0).cloned().unwrap_or_default();
    let (mut hash, mut seen, mut published) = (0, BTreeSet::new(), 0);
    for (at, &(count, said, what)) in (1..).zip(&heard) {
        hash = chained(hash, what);
        if (count, said) != (at, hash) {
            wrong.push(format!("output {at} is {count} {what:?}"));
            break;
        }
        if what.0 == 'L' || what.0 != 'r' && !seen.insert(what) || truth.never.contains(&what) {
            wrong.push(format!("{what:?} must not count as {at}"));
        }
        if what.0 == 'p' {
            published += 1;
        }
    }
    if published != truth.published {
        wrong.push(format!("{published} of {} published", truth.published));
    }
    wrong.extend(truth.sure.difference(&seen).take(3).map(|what| format!("{what:?} is lost")));
    wrong.extend(
        truth
            .answers
            .iter()
            .filter(|it| heard.get(it.0 as usize - 1) != Some(it))
            .take(3)
            .map(|it| format!("answer {it:?}")),
    );
    let late = truth.heard.get(&1).cloned().unwrap_or_default();
    if late.len().abs_diff(heard.len()) > 1 || late.iter().zip(&heard).any(|(a, b)| a != b) {
        wrong.push(format!("a late listener hears {} of {}", late.len(), heard.len()));
    }
    if !heard.iter().rev().take(3).any(|it| it.2.0 == 'r') {
        wrong.push("the timer is silent".into());
    }
    if wrong.is_empty() {
        let odd: BTreeSet<_> =
            truth.notes.iter().filter(|it| it.starts_with('!') && !it.contains("already")).collect();
        return Ok(format!("{} events in {:.0?}, well after {took:?} {odd:?}", heard.len(), it.time));
    }
    Err(format!("{setup:?}\n{wrong:#?}\n{}{statuses}", truth.notes.join("; ")))
}

#[test]
fn its_history_is_whole_whatever_happens() {
    net_sim::check::once_each("its_history_is_whole_whatever_happens", 2, |s| {
        match storm(s.seed()) {
            Ok(said) => println!("{said}"),
            Err(why) => panic!("{why}"),
        }
        Ok(())
    });
}
