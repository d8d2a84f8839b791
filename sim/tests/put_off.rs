//! A daemon moves or ends while events wait for it, of a channel that is closed by then: it hears that they are lost.

use std::time::Duration;

use net_sdk::daemon::{Cx, Daemon, Event, Host, Hosted, Spawning, Standby};
use net_sdk::{Channel, rt};
use net_sim::plan::DiskFault;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// The event at which it emits under the name `more`.
const HOLDS: u64 = 0;

/// Counts what it gets, and notes of which channels something is lost.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Notes {
    got: u64,
    lost: Vec<String>,
    /// Takes room on the disk, from when it is told something until it is called.
    ballast: Vec<u64>,
}

impl Daemon for Notes {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match &event {
            Event::Published(_) => {
                self.got += 1;
                if event.json::<u64>().is_ok_and(|number| number == HOLDS) {
                    cx.emit("more", &());
                }
            }
            Event::Lost { channel, .. } => self.lost.push(channel.to_string()),
            Event::Told(_) => self.ballast = (0..200_000u64).map(|n| n.wrapping_mul(u64::MAX / 7)).collect(),
            Event::Called { .. } => {
                self.ballast.clear();
                cx.answer(&*self);
            }
            _ => {}
        }
    }
}

fn like(all: &Machines) -> Spawning<Notes> {
    all.node(1).host::<Notes>("notes").serves().reads("plant/*").durable()
}

/// Machine 0 publishes, 1 has spawned the daemon, and both 1 and 2 host its kind.
fn begin() -> (Machines, Hosted, [Host; 2]) {
    let mut all = Machines::new(&[""; 3]);
    let hosts = [1, 2].map(|at| {
        let hosting = all.node(at).hosts::<Notes>();
        all.on(at, async { hosting.await.unwrap() })
    });
    let it = like(&all);
    let daemon = all.on(1, async { it.spawn().await.unwrap() });
    all.run_for(secs(3));
    (all, daemon, hosts)
}

/// Opens a channel, and flushes a number so many times.
fn flushed(all: &mut Machines, name: &'static str, number: u64, times: usize) -> Channel {
    let opening = all.node(0).channel(name);
    all.on(0, async move {
        let it = opening.open().await.unwrap();
        it.publish_many(name, vec![number; times]).unwrap();
        it.flush().await.unwrap();
        it
    })
}

/// The same, and closes it.
fn brief(all: &mut Machines, name: &'static str, times: usize) {
    let channel = flushed(all, name, 1, times);
    all.on(0, async move { drop(channel) });
    all.run_for(secs(3));
}

fn go(all: &mut Machines, daemon: &Hosted, to: u32) {
    let it = all.node(1).daemon(daemon.id());
    all.on(1, async move { it.move_to(id(to)).await.unwrap() });
}

/// What it has noted when all sources have had their time to come.
fn notes(all: &mut Machines, daemon: &Hosted) -> Notes {
    all.run_for(secs(15));
    let it = all.node(0).daemon(daemon.id());
    all.on(0, async move { it.call(&()).await.unwrap() })
}

/// The daemon is held, on its creator or until it is moved there, and is then spawned with the name that it lacks.
fn held(moves: bool, reopens: bool) {
    let (mut all, daemon, _hosts) = begin();
    go(&mut all, &daemon, 2);
    if !moves {
        go(&mut all, &daemon, 1);
    }
    brief(&mut all, "plant/known", 1);
    let _stays = flushed(&mut all, "plant/stays", HOLDS, 1);
    brief(&mut all, "plant/known", 1);
    brief(&mut all, "plant/new", 1);
    brief(&mut all, "plant/empty", 0);
    let _again = reopens.then(|| ["plant/known", "plant/new"].map(|name| flushed(&mut all, name, 1, 1)));
    go(&mut all, &daemon, 1);
    let it = like(&all).publishes("more");
    let daemon = all.on(1, async { it.spawn().await.unwrap() });
    let mut notes = notes(&mut all, &daemon);
    notes.lost.sort_unstable();
    assert_eq!(notes.lost, ["plant/known", "plant/new"], "it is opened again: {reopens}");
    assert_eq!(notes.got, if reopens { 4 } else { 2 });
}

#[test]
fn a_held_daemon_that_is_spawned_again_hears_what_it_has_lost() {
    held(false, false);
    held(false, true);
}

#[test]
fn a_held_daemon_that_moves_hears_what_it_has_lost() {
    held(true, false);
    held(true, true);
}

/// It is held while a volatile channel comes and goes between two times of a durable one of that name.
fn between_two_times(was_read: bool) {
    let (mut all, daemon, _hosts) = begin();
    let durable = |all: &mut Machines| {
        let opening = all.node(0).channel("plant/both").durable();
        all.on(0, async move {
            let it = opening.open().await.unwrap();
            it.publish("plant/both", &1).unwrap();
            it.flush().await.unwrap();
            it
        })
    };
    go(&mut all, &daemon, 2);
    go(&mut all, &daemon, 1);
    let _early = (!was_read).then(|| flushed(&mut all, "plant/stays", HOLDS, 1));
    let first = durable(&mut all);
    all.on(0, async move { drop(first) });
    all.run_for(secs(3));
    let _late = was_read.then(|| flushed(&mut all, "plant/stays", HOLDS, 1));
    brief(&mut all, "plant/both", 1);
    let _again = durable(&mut all);
    // The second time it has had the durable events, and has not waited long enough for the others.
    let [_first, daemon] = ["one", "other"].map(|name| {
        let it = like(&all).publishes("more").publishes(format!("{name}/*"));
        let daemon = all.on(1, async { it.spawn().await.unwrap() });
        all.run_for(secs(3));
        daemon
    });
    let notes = notes(&mut all, &daemon);
    assert_eq!((notes.got, notes.lost), (3, vec!["plant/both".to_string()]), "it was read: {was_read}");
}

#[test]
fn a_durable_channel_that_is_open_again_does_not_hide_the_loss_of_a_volatile_one() {
    between_two_times(true);
}

#[test]
fn nor_does_one_of_which_the_daemon_had_nothing_before() {
    between_two_times(false);
}

/// The daemon waits for its disk while more comes than it takes in at once.
fn busy(all: &mut Machines, daemon: &Hosted) {
    all.world.disk(1, "node/net-daemons").resize(0);
    let told = daemon.clone();
    all.begin(1, async move { told.tell(&1).await });
    brief(all, "plant/many", MANY);
}

const MANY: usize = 30_000;

fn assert_told(all: &mut Machines, daemon: &Hosted) {
    let notes = notes(all, daemon);
    let is_whole = notes.got == MANY as u64;
    assert!(notes.lost == if is_whole { vec![] } else { vec!["plant/many"] }, "{notes:?}");
}

#[test]
fn a_busy_daemon_that_moves_gets_what_was_flushed_or_hears_that_it_is_lost() {
    let (mut all, daemon, _hosts) = begin();
    busy(&mut all, &daemon);
    // It deals with a few thousand events for each commit.
    all.world.disk(1, "node/net-daemons").worsen(0, &DiskFault::Slow(200 * MS));
    let moves = daemon.clone();
    let moved = all.begin(1, async move { moves.move_to(id(2)).await.unwrap() });
    all.run_for(secs(1));
    all.world.disk(1, "node/net-daemons").resize(u64::MAX);
    all.end(&moved);
    assert_told(&mut all, &daemon);
}

#[test]
fn a_busy_daemon_that_is_stopped_gets_what_was_flushed_or_hears_that_it_is_lost() {
    let (mut all, daemon, _hosts) = begin();
    busy(&mut all, &daemon);
    let stopped = all.begin(1, async move { daemon.stop().await.unwrap() });
    all.run_for(secs(1));
    all.world.disk(1, "node/net-daemons").resize(u64::MAX);
    all.end(&stopped);
    let it = like(&all);
    let daemon = all.on(1, async { it.spawn().await.unwrap() });
    assert_told(&mut all, &daemon);
}

/// Its disk is full for the first second of the shutdown, which this begins.
fn shut_down(all: &mut Machines, at: u32) {
    let mesh = all.node(at);
    let ended = all.begin(at, async move { mesh.shutdown().await });
    all.run_for(secs(1));
    all.world.disk(at, "node/net-daemons").resize(u64::MAX);
    all.end(&ended);
    all.crash(at);
    all.start(at);
}

#[test]
fn a_busy_daemon_whose_node_is_shut_down_gets_what_was_flushed_or_hears_that_it_is_lost() {
    for has_handle in [true, false] {
        let (mut all, daemon, _hosts) = begin();
        busy(&mut all, &daemon);
        let _handle = all.on(1, async move { has_handle.then_some(daemon) });
        shut_down(&mut all, 1);
        let it = like(&all);
        let daemon = all.on(1, async { it.spawn().await.unwrap() });
        assert_told(&mut all, &daemon);
    }
}

#[test]
fn a_busy_guest_goes_on_after_a_shutdown_and_hears_what_it_has_lost() {
    let (mut all, daemon, [_home, host]) = begin();
    go(&mut all, &daemon, 2);
    all.world.disk(2, "node/net-daemons").resize(0);
    let guest = host.daemons().pop().unwrap();
    all.begin(2, async move { guest.tell(&1).await });
    brief(&mut all, "plant/many", MANY);
    shut_down(&mut all, 2);
    let hosting = all.node(2).hosts::<Notes>();
    let _host = all.on(2, async { hosting.await.unwrap() });
    assert_told(&mut all, &daemon);
}

#[test]
fn a_daemon_that_cannot_end_holds_a_shutdown_up_only_for_its_limit_also_if_nobody_waits() {
    let (mut all, daemon, _hosts) = begin();
    busy(&mut all, &daemon);
    let mesh = all.node(1);
    let took: Duration = all.on(1, async move {
        let begin = rt::now();
        assert!(rt::timeout(MS, mesh.shutdown_within(secs(3))).await.is_err());
        while mesh.accept_peer().await.is_ok() {}
        rt::now().since(begin)
    });
    assert!((secs(3)..secs(4)).contains(&took), "{took:?}");
}

#[test]
fn a_node_that_shuts_down_takes_no_daemon_whose_channels_it_keeps() {
    let mut all = Machines::new(&[""; 2]);
    let _hosts = [0, 1].map(|at| {
        let hosting = all.node(at).hosts::<Notes>();
        all.on(at, async { hosting.await.unwrap() })
    });
    all.run_for(secs(2));
    let volatile = all.node(1).host::<Notes>("notes").serves().publishes("more");
    let slow = all.node(1).host::<Notes>("slow").durable();
    let (daemon, slow) = all.on(1, async {
        let own = volatile.spawn().await.unwrap();
        own.move_to(id(0)).await.unwrap();
        (own.id(), slow.spawn().await.unwrap())
    });
    all.run_for(secs(2));
    all.world.disk(1, "node/net-daemons").worsen(0, &DiskFault::Slow(secs(1)));
    let mesh = all.node(1);
    let ended = all.begin(1, async move {
        slow.tell(&1).await.unwrap();
        mesh.shutdown().await
    });
    all.run_for(200 * MS);
    let daemon = all.node(0).daemon(daemon);
    let same = daemon.clone();
    let moved = all.on(0, async move { same.move_to(id(1)).await });
    all.end(&ended);
    all.run_for(secs(2));
    let notes = all.on(0, async move { daemon.call::<Notes>(&()).await });
    assert!(moved.is_err() && notes.is_ok(), "the move: {moved:?}; a call: {notes:?}");
}

fn member(all: &Machines, at: u32) -> Spawning<Notes> {
    all.node(at).host::<Notes>("notes").serves().reads("plant/*")
}

/// Machine 0 publishes, and has spawned the daemon with a standby. 1 and 2 are recruits, and 1 leads.
fn standby() -> (Machines, Standby, [Host; 2]) {
    let mut all = Machines::new(&[""; 3]);
    let hosts = [1, 2].map(|at| {
        let hosting = all.node(at).hosts::<Notes>();
        all.on(at, async { hosting.await.unwrap() })
    });
    let it = member(&all, 0).standby(3);
    let first = all.on(0, async {
        let it = it.spawn().await.unwrap();
        it.move_to(id(1)).await.unwrap();
        it
    });
    all.run_for(secs(2));
    (all, first, hosts)
}

/// Spawns it with the name `more`, perhaps behind a stop. What it has noted when all sources have had their time to come.
fn renew(all: &mut Machines, first: &Standby, stops: bool) -> Notes {
    if stops {
        let daemon = all.node(0).daemon(first.id());
        all.on(0, async move { daemon.stop().await.unwrap() });
    }
    let it = member(all, 2).publishes("more").standby(3);
    let second = all.on(2, async { it.spawn().await.unwrap() });
    all.run_for(secs(30));
    all.on(2, async move { second.call(&()).await.unwrap() })
}

#[test]
fn a_held_standby_that_gets_new_settings_or_is_stopped_hears_what_it_has_lost() {
    for stops in [false, true] {
        let (mut all, first, _hosts) = standby();
        brief(&mut all, "plant/known", 1);
        let _stays = flushed(&mut all, "plant/stays", HOLDS, 1);
        brief(&mut all, "plant/known", 1);
        brief(&mut all, "plant/new", 1);
        brief(&mut all, "plant/empty", 0);
        let mut notes = renew(&mut all, &first, stops);
        notes.lost.sort_unstable();
        assert_eq!(notes.got, 2, "it is stopped: {stops}");
        assert_eq!(notes.lost, ["plant/known", "plant/new"], "it is stopped: {stops}");
    }
}

#[test]
fn a_busy_standby_that_gets_new_settings_or_is_stopped_hears_what_it_has_lost() {
    for stops in [false, true] {
        let (mut all, first, _hosts) = standby();
        let channel = flushed(&mut all, "plant/many", 1, 0);
        // It deals with a few thousand events for each commit.
        for at in 0..3 {
            all.world.disk(at, "node/net-logs/notes").worsen(0, &DiskFault::Slow(100 * MS));
        }
        all.on(0, async move {
            channel.publish_many("plant/many", vec![1; MANY]).unwrap();
            channel.flush().await.unwrap();
        });
        let notes = renew(&mut all, &first, stops);
        assert!(notes.got < MANY as u64, "it was not busy");
        assert_eq!(notes.lost, ["plant/many"], "it is stopped: {stops}; {notes:?}");
    }
}
