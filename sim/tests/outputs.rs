//! What a daemon has published stays there for subscribers, and none gets it twice.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use net_proto::daemon::{MAX_TIMERS, Origin};
use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, Event, Spawning, Standby};
use net_sdk::rt;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::secs;

/// Publishes the numbers that it is told.
#[derive(Default, Serialize, Deserialize)]
struct Says;

impl Daemon for Says {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        if let Ok(number) = event.json::<u64>() {
            cx.emit("said", &number);
        }
    }
}

fn like(all: &Machines, at: u32) -> Spawning<Says> {
    all.node(at).host::<Says>("says")
}

/// What a subscriber on this machine gets, from the oldest event on. `None` is a loss.
fn listen(all: &mut Machines, at: u32) -> Arc<Mutex<Vec<Option<u64>>>> {
    let heard = Arc::<Mutex<Vec<Option<u64>>>>::default();
    let (put, subscribing) = (heard.clone(), all.node(at).subscribe("said").after(Cursor::default()));
    all.begin(at, async move {
        let mut said = subscribing.await.unwrap();
        while let Some(item) = said.next().await {
            match item {
                Item::Event(event) => put.lock().unwrap().push(Some(event.json().unwrap())),
                Item::Lost { .. } => put.lock().unwrap().push(None),
                _ => {}
            }
        }
    });
    heard
}

/// A daemon has left machine 1, which has no room for the one of the same name that `comes`.
fn a_late_subscriber_reads_what_was_said(comes: impl FnOnce(&mut Machines)) {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [(1, 0), (2, 1)].map(|(at, room)| {
        let hosting = all.node(at).hosts::<Says>().room(room);
        all.on(at, async { hosting.await.unwrap() })
    });
    all.run_for(secs(2));
    let it = like(&all, 1).publishes("said").durable();
    let _own = all.on(1, async {
        let own = it.spawn().await.unwrap();
        own.tell(&7).await.unwrap();
        own.move_to(id(2)).await.unwrap();
        own
    });
    all.run_for(secs(8));
    comes(&mut all);
    all.run_for(secs(3));
    let heard = listen(&mut all, 0);
    all.run_for(secs(20));
    assert_eq!(*heard.lock().unwrap(), [Some(7)]);
}

#[test]
fn an_offer_that_is_refused_does_not_close_the_channels_of_a_daemon_that_has_left() {
    a_late_subscriber_reads_what_was_said(|all| {
        let other = like(all, 0);
        assert!(all.on(0, async { other.spawn().await.unwrap().move_to(id(1)).await }).is_err());
    });
}

#[test]
fn a_host_that_cannot_be_recruited_does_not_close_them_either() {
    a_late_subscriber_reads_what_was_said(|all| {
        // Named voters are asked whatever room they announce.
        let other = like(all, 0).standby(3).voters([0, 1, 2].map(id));
        assert!(all.on(0, async { rt::timeout(secs(10), other.spawn()).await.is_err() }));
    });
}

fn members<const N: usize>(all: &mut Machines, hosts: [u32; N]) -> [Standby; N] {
    let begun = hosts.map(|at| {
        let it = like(all, at).publishes("said").standby(3);
        all.begin(at, async { it.spawn().await.unwrap() })
    });
    begun.map(|later| all.end(&later))
}

fn tell(all: &mut Machines, member: &Standby, number: u64) {
    let member = member.clone();
    all.on(0, async move { member.tell(&number).await.unwrap() });
    all.run_for(secs(20));
}

#[test]
fn a_standby_that_is_recovered_publishes_nothing_again() {
    let mut all = Machines::new(&[""; 5]);
    let [first, _second, _third] = members(&mut all, [0, 1, 2]);
    let heard = listen(&mut all, 3);
    tell(&mut all, &first, 1);
    [1, 2].into_iter().for_each(|at| all.crash(at));
    all.run_for(secs(20));
    let mesh = all.node(0);
    all.on(0, async move {
        first.stop().await.unwrap();
        mesh.log("says").recover().await.unwrap().close().await;
    });
    let [again] = members(&mut all, [0]);
    tell(&mut all, &again, 2);
    // A member that comes later makes the channel begin no second time.
    let _new = members(&mut all, [4]);
    tell(&mut all, &again, 3);
    assert_eq!(*heard.lock().unwrap(), [Some(1), None, Some(2), Some(3)]);
}

#[test]
fn a_standby_that_is_recovered_while_it_runs_goes_on_with_its_state() {
    let mut all = Machines::new(&[""; 7]);
    let _hosts = [1, 2].map(|at| {
        let hosting = all.node(at).hosts::<Says>();
        all.on(at, async { hosting.await.unwrap() })
    });
    let [first] = members(&mut all, [0]);
    let heard = listen(&mut all, 3);
    tell(&mut all, &first, 1);
    // Only a recruit is left, where no program would spawn it again.
    [0, 1].into_iter().for_each(|at| all.crash(at));
    all.run_for(secs(20));
    let mesh = all.node(3);
    let status = all.on(3, async move { mesh.connect(id(2)).await.unwrap().log("says").recover().await });
    all.run_for(secs(10));
    let begun = [4, 5, 6].map(|at| {
        let it = like(&all, at).publishes("said").standby(3).without([0, 1].map(id));
        all.begin(at, async { it.spawn().await.unwrap() })
    });
    let [new, _second, _third] = begun.map(|later| all.end(&later));
    assert_eq!(new.status().log, status.unwrap().log, "it was founded a second time");
    let same = new.clone();
    all.on(4, async move { same.tell(&2).await.unwrap() });
    all.run_for(secs(20));
    assert_eq!(*heard.lock().unwrap(), [Some(1), None, Some(2)]);
}

/// How often the code of each [`Fans`] has run, whether that counted or not.
static RUNS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

/// Says as many short things as it is told, under the name that it is told.
#[derive(Default, Serialize, Deserialize)]
struct Fans<const TEST: usize>;

impl<const TEST: usize> Daemon for Fans<TEST> {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        let Ok((name, count)) = event.json::<(String, u64)>() else { return cx.answer(&()) };
        RUNS[TEST].fetch_add(1, Ordering::Relaxed);
        (0..count).for_each(|_| cx.emit_bytes(&name, &b"1"[..]));
    }
}

/// How often the code runs for these events, if they wait together.
fn runs<const TEST: usize>(events: Vec<(String, u64)>) -> u64 {
    let mut all = Machines::new(&[""]);
    let mesh = all.node(0);
    all.on(0, async move {
        let fans = mesh.host::<Fans<TEST>>("fans").publishes("to/*").serves().spawn().await.unwrap();
        for event in &events {
            fans.tell(event).await.unwrap();
        }
        mesh.call::<()>("fans", &()).await.unwrap();
    });
    RUNS[TEST].load(Ordering::Relaxed)
}

#[test]
fn no_step_is_undone_because_its_events_have_many_short_outputs_together() {
    assert_eq!(runs::<0>(vec![("to/all".into(), 2_000); 36]), 36);
}

#[test]
fn a_name_that_is_too_long_is_blamed_on_its_own_event() {
    let mut events = vec![(String::from("to/all"), 1); 50];
    events[1].0 = format!("to/{}", "x".repeat(64));
    assert_eq!(runs::<1>(events), 49 + 3);
}

/// How often the code of each [`Spoils`] has run.
static SPOILS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

/// Behind an event that says `true` its step cannot be committed: it has too many timers, or with `STATE` 1 a state that cannot be written.
#[derive(Default, Deserialize)]
struct Spoils<const STATE: usize>(bool);

impl<const STATE: usize> Serialize for Spoils<STATE> {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if self.0 { Err(serde::ser::Error::custom("it is spoilt")) } else { to.serialize_bool(false) }
    }
}

impl<const STATE: usize> Daemon for Spoils<STATE> {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        let Ok(spoils) = event.json::<bool>() else { return cx.answer(&()) };
        SPOILS[STATE].fetch_add(1, Ordering::Relaxed);
        if STATE == 1 {
            self.0 |= spoils;
        } else if spoils {
            (0..=MAX_TIMERS).for_each(|n| cx.ring(n.to_string(), secs(60)));
        }
    }
}

fn only_one_event_is_blamed<const STATE: usize>() {
    let mut all = Machines::new(&[""]);
    let mesh = all.node(0);
    let aside = all.on(0, async move {
        let daemon = mesh.host::<Spoils<STATE>>("spoils").serves().spawn().await.unwrap();
        for at in 0..50 {
            daemon.tell(&(at == 2)).await.unwrap();
        }
        mesh.call::<()>("spoils", &()).await.unwrap();
        daemon.aside()
    });
    assert_eq!(aside.into_iter().map(|it| it.from).collect::<Vec<_>>(), [Origin::Told(3)]);
    // Once together, and then each alone.
    let runs = SPOILS[STATE].load(Ordering::Relaxed);
    assert!(runs <= 50 + 49 + 3, "{runs}");
}

#[test]
fn too_many_timers_are_not_blamed_on_the_last_event_of_the_step() {
    only_one_event_is_blamed::<0>();
}

#[test]
fn nor_is_a_state_that_cannot_be_written() {
    only_one_event_is_blamed::<1>();
}

#[test]
fn a_daemon_that_was_stopped_has_nothing_unsent() {
    let mut all = Machines::new(&[""; 2]);
    let (heard, it) = (listen(&mut all, 0), like(&all, 1).durable());
    all.on(1, async move {
        let first = it.clone().publishes("said").spawn().await.unwrap();
        first.tell(&7).await.unwrap();
        first.stop().await.unwrap();
        assert_eq!(it.spawn().await.err(), None);
    });
    all.run_for(secs(1));
    assert_eq!(*heard.lock().unwrap(), [Some(7)]);
}
