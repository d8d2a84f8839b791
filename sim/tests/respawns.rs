//! A daemon is spawned again: by another node than at first, or with other patterns.

use std::future::pending;
use std::sync::{Arc, Mutex};

use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{
    Cx, Daemon, DaemonError, DaemonId, Event, Host, Hosted, Progress, Refusal, Spawning, attend,
};
use net_sdk::rt;
use net_sim::plan::DiskFault;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::secs;

/// Says the numbers that it is called with, and counts what it reads.
#[derive(Default, Serialize, Deserialize)]
struct Echo(u64);

impl Daemon for Echo {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match &event {
            Event::Published(_) => self.0 += 1,
            Event::Called { .. } => {
                if let Ok(number) = event.json::<u64>() {
                    cx.emit("said/a", &number);
                }
                cx.answer(&self.0);
            }
            _ => {}
        }
    }
}

fn echo(all: &mut Machines, at: u32) -> Spawning<Echo> {
    all.node(at).host::<Echo>("echo").serves().publishes("said/a").durable()
}

fn spawn(all: &mut Machines, at: u32, how: impl FnOnce(Spawning<Echo>) -> Spawning<Echo>) -> Hosted {
    let like = how(echo(all, at));
    let hosted = all.on(at, async { like.spawn().await.unwrap() });
    all.run_for(secs(3));
    hosted
}

fn hosts(all: &mut Machines, at: u32) -> Host {
    let hosting = all.node(at).hosts::<Echo>();
    let host = all.on(at, async { hosting.await.unwrap() });
    all.run_for(secs(3));
    host
}

fn restart(all: &mut Machines, at: u32) {
    all.crash(at);
    all.start(at);
    all.run_for(secs(5));
}

#[test]
fn an_operator_that_went_on_with_a_daemon_starts_no_second_one_when_it_has_left() {
    let mut all = Machines::new(&[""; 3]);
    let (heir, _host) = (hosts(&mut all, 0), hosts(&mut all, 2));
    let like = echo(&mut all, 1).operator(id(2));
    let daemon = all.on(1, async { like.spawn_on(id(2)).await.unwrap().id() });
    let program = |all: &mut Machines| {
        restart(all, 2);
        (hosts(all, 2), spawn(all, 2, |it| it.operator(id(1))))
    };
    let (host, own) = program(&mut all);
    assert_eq!(own.id(), daemon);
    all.on(2, async move { host.leave().await.unwrap() });
    let (_host, again) = program(&mut all);
    assert_eq!((again.id(), again.is_here(), heir.daemons().len()), (daemon, false, 1));
}

#[test]
fn an_operator_that_forced_a_daemon_starts_no_second_one_when_it_has_left() {
    let mut all = Machines::new(&[""; 3]);
    let heir = hosts(&mut all, 0);
    let first = spawn(&mut all, 1, |it| it.operator(id(2)));
    let (daemon, image, reference) = (first.id(), first.image().unwrap(), all.node(2).daemon(first.id()));
    let same = reference.clone();
    all.on(2, async move { same.host().await.unwrap() });
    all.crash(1);
    let host = hosts(&mut all, 2);
    let like = echo(&mut all, 2).operator(id(1)).starting_from(image);
    all.on(2, async move {
        let _forced = like.force(&reference).await.unwrap();
        host.leave().await.unwrap();
    });
    restart(&mut all, 2);
    let _host = hosts(&mut all, 2);
    let again = spawn(&mut all, 2, |it| it.operator(id(1)));
    assert_eq!((again.id(), again.is_here(), heir.daemons().len()), (daemon, false, 1));
}

#[test]
fn an_operator_that_does_not_name_the_creator_is_refused_also_when_the_daemon_has_left() {
    let mut all = Machines::new(&[""; 3]);
    let (heir, host) = (hosts(&mut all, 0), hosts(&mut all, 2));
    let like = echo(&mut all, 1).operator(id(2));
    let daemon = all.on(1, async { like.spawn_on(id(2)).await.unwrap().id() });
    all.on(2, async move { host.leave().await.unwrap() });
    for _life in 0..2 {
        let like = echo(&mut all, 2);
        let refused = all.on(2, async { like.spawn().await.err() });
        let creator = id(1).to_string();
        assert!(
            matches!(&refused, Some(DaemonError::Settings(why)) if why.contains(&creator)),
            "{refused:?}"
        );
        restart(&mut all, 2);
    }
    let again = spawn(&mut all, 2, |it| it.operator(id(1)));
    assert_eq!((again.id(), again.is_here(), heir.daemons().len()), (daemon, false, 1));
}

#[test]
fn a_spare_that_would_publish_under_a_wider_pattern_is_refused() {
    let mut all = Machines::new(&[""; 4]);
    let member = |all: &mut Machines, at: u32, names: &str| {
        all.node(at).host::<Echo>("echo").publishes(names).standby(3).voters([0, 1, 2].map(id))
    };
    let begun = [0, 1, 2].map(|at| {
        let like = member(&mut all, at, "said/a");
        all.begin(at, async { like.spawn().await.unwrap() })
    });
    let _members = begun.map(|later| all.end(&later));
    let wider = member(&mut all, 3, "said/*");
    let refused = all.on(3, async { wider.spawn().await.err() });
    assert!(matches!(&refused, Some(DaemonError::Republishes { old, .. }) if old == "said/a"), "{refused:?}");
}

#[test]
fn a_second_standby_with_the_same_channel_is_told_to_take_another() {
    let mut all = Machines::new(&[""; 6]);
    let mut begin = |name: &str, voters: [u32; 3]| {
        let begun = voters.map(|at| {
            let like = all.node(at).host::<Echo>(name).publishes("said/a").standby(3).voters(voters.map(id));
            all.begin(at, async { rt::timeout(secs(30), like.spawn()).await })
        });
        begun.map(|later| all.end(&later))
    };
    let first = begin("first", [0, 1, 2]);
    assert!(first.iter().all(|it| matches!(it, Ok(Ok(_)))));
    // Who is left without a majority waits.
    let refusals: Vec<_> = begin("second", [3, 4, 5]).into_iter().flatten().collect();
    assert!(!refusals.is_empty());
    for it in refusals {
        assert!(matches!(&it, Err(DaemonError::Settings(why)) if why.contains("of its own")), "{it:?}");
    }
}

/// What machine 0 hears of the daemon, from the oldest event on. `None` stands for a loss.
fn listen(all: &mut Machines) -> Arc<Mutex<Vec<Option<u64>>>> {
    let heard = Arc::<Mutex<Vec<Option<u64>>>>::default();
    let (put, subscribing) = (heard.clone(), all.node(0).subscribe("said/a").after(Cursor::default()));
    all.begin(0, async move {
        let mut said = subscribing.await.unwrap();
        while let Some(item) = said.next().await {
            match item {
                Item::Event(event) => put.lock().unwrap().push(Some(event.json().unwrap())),
                Item::Lost { .. } => put.lock().unwrap().push(None),
                _ => {}
            }
        }
    });
    all.run_for(secs(2));
    heard
}

#[test]
fn the_channel_of_a_guest_goes_on_when_its_host_becomes_its_patron() {
    let mut all = Machines::new(&[""; 3]);
    let early = listen(&mut all);
    let _host = hosts(&mut all, 2);
    let like = echo(&mut all, 1).operator(id(2));
    let daemon = all.on(1, async { like.spawn_on(id(2)).await.unwrap().id() });
    all.run_for(secs(5));
    let say = |all: &mut Machines, number: u64| {
        let echo = all.node(0).daemon(daemon);
        all.on(0, async move { echo.call::<u64>(&number).await.unwrap() });
        all.run_for(secs(1));
    };
    for number in 1..=3 {
        say(&mut all, number);
    }
    restart(&mut all, 2);
    let own = spawn(&mut all, 2, |it| it.operator(id(1)));
    assert_eq!(own.id(), daemon);
    let _again = hosts(&mut all, 2);
    say(&mut all, 4);
    let late = listen(&mut all);
    all.run_for(secs(15));
    for heard in [early, late] {
        assert_eq!(*heard.lock().unwrap(), [1, 2, 3, 4].map(Some));
    }
}

#[test]
fn the_channel_on_the_node_of_the_creator_goes_on_under_each_patron() {
    let mut all = Machines::new(&[""; 3]);
    let early = listen(&mut all);
    let _hosts = [1, 2].map(|at| hosts(&mut all, at));
    let first = spawn(&mut all, 1, |it| it.operator(id(2)));
    let daemon = first.id();
    let say = |all: &mut Machines, number: u64| {
        let echo = all.node(0).daemon(daemon);
        all.on(0, async move { echo.call::<u64>(&number).await.unwrap() });
        all.run_for(secs(5));
    };
    say(&mut all, 1);
    all.on(1, async move { first.move_to(id(2)).await.unwrap() });
    restart(&mut all, 2);
    let second = spawn(&mut all, 2, |it| it.operator(id(1)));
    all.on(2, async move { second.move_to(id(1)).await.unwrap() });
    say(&mut all, 2);
    // It goes on for the operator, and then for its creator again.
    restart(&mut all, 1);
    let _host = hosts(&mut all, 1);
    say(&mut all, 3);
    restart(&mut all, 1);
    let _own = spawn(&mut all, 1, |it| it.operator(id(2)));
    say(&mut all, 4);
    let late = listen(&mut all);
    all.run_for(secs(15));
    let heard = [early, late].map(|heard| heard.lock().unwrap().clone());
    assert_eq!(heard, [[1, 2, 3, 4].map(Some); 2]);
}

#[test]
fn a_daemon_that_goes_on_with_more_or_wider_patterns_gets_no_event_again() {
    let mut all = Machines::new(&[""; 2]);
    let mesh = all.node(0);
    let _channel = all.on(0, async move {
        let channel = mesh.channel("plant/*").open().await.unwrap();
        channel.publish("plant/7", &1).unwrap();
        channel
    });
    let count_and_stop = |all: &mut Machines, hosted: Hosted| {
        all.run_for(secs(15));
        let echo = all.node(0).daemon(hosted.id());
        let count = all.on(0, async move { echo.call::<u64>(&()).await.unwrap() });
        all.on(1, async move { hosted.stop().await.unwrap() });
        all.run_for(secs(3));
        count
    };
    let first = spawn(&mut all, 1, |it| it.reads("plant/7"));
    assert_eq!(count_and_stop(&mut all, first), 1);
    let again = spawn(&mut all, 1, |it| it.reads("plant/7").reads("plant/8"));
    assert_eq!(count_and_stop(&mut all, again), 1);
    let wider = spawn(&mut all, 1, |it| it.reads("plant/*"));
    assert_eq!(count_and_stop(&mut all, wider), 1);
}

/// Machine 1 spawns the daemon with machine 2 as its operator, and gives it to machine 0. Answers the host there, and the daemon.
fn sent_away(all: &mut Machines) -> (Host, DaemonId) {
    let (heir, like) = (hosts(all, 0), echo(all, 1).operator(id(2)));
    (heir, all.on(1, async { like.spawn_on(id(0)).await.unwrap().id() }))
}

fn bring_home(all: &mut Machines, daemon: DaemonId) {
    let echo = all.node(1).daemon(daemon);
    all.on(1, async move { echo.move_to(id(1)).await.unwrap() });
    all.run_for(secs(3));
}

/// The daemon reads `plant/*`, and machine 2 operates it no longer.
fn assert_renewed(all: &mut Machines, daemon: DaemonId) {
    let mesh = all.node(2);
    let (count, stopped) = all.on(2, async move {
        let plant = mesh.channel("plant/*").open().await.unwrap();
        plant.publish("plant/7", &1).unwrap();
        rt::sleep(secs(5)).await;
        let echo = mesh.daemon(daemon);
        (echo.call::<u64>(&()).await, echo.stop().await)
    });
    assert_eq!((count, stopped), (Ok(1), Err(DaemonError::NotOperator)));
}

#[test]
fn new_settings_reach_a_daemon_that_has_come_back_and_was_started_by_its_host() {
    let mut all = Machines::new(&[""; 3]);
    let ((heir, daemon), _home) = (sent_away(&mut all), hosts(&mut all, 1));
    bring_home(&mut all, daemon);
    restart(&mut all, 1);
    let host = hosts(&mut all, 1);
    let own = spawn(&mut all, 1, |it| it.reads("plant/*"));
    drop(spawn(&mut all, 1, |it| it.reads("plant/*")));
    assert!(own.is_here(), "the same settings end nothing");
    drop(own);
    all.run_for(secs(3));
    assert_eq!(host.daemons().len(), 1, "its host keeps it");
    all.on(1, async move { host.leave().await.unwrap() });
    assert_eq!(heir.daemons().len(), 1);
    assert_renewed(&mut all, daemon);
}

#[test]
fn new_settings_for_a_daemon_that_is_elsewhere_are_refused_until_it_is_moved_here() {
    let mut all = Machines::new(&[""; 3]);
    let (_heir, daemon) = sent_away(&mut all);
    restart(&mut all, 1);
    let refused = |all: &mut Machines| {
        let like = echo(all, 1);
        let why = all.on(1, async { like.spawn().await.err() });
        assert_eq!(why, Some(DaemonError::OldSettings { name: "echo".into(), id: daemon }));
    };
    // Without a seat, and with one.
    refused(&mut all);
    let as_before = spawn(&mut all, 1, |it| it.operator(id(2)));
    assert_eq!((as_before.id(), as_before.is_here()), (daemon, false));
    refused(&mut all);

    let _host = hosts(&mut all, 1);
    bring_home(&mut all, daemon);
    let _own = spawn(&mut all, 1, |it| it.reads("plant/*"));
    assert_renewed(&mut all, daemon);
}

#[test]
fn a_program_with_new_settings_goes_on_hosting_and_gives_them_to_its_daemon_when_that_comes_back() {
    let mut all = Machines::new(&[""; 3]);
    let (_heir, daemon) = sent_away(&mut all);
    restart(&mut all, 1);
    let (host, like) = (hosts(&mut all, 1), echo(&mut all, 1).reads("plant/*"));
    all.begin(1, async move { Box::pin(attend(&host, like, false, pending())).await.map(drop) });
    all.run_for(secs(5));
    bring_home(&mut all, daemon);
    assert_renewed(&mut all, daemon);
}

#[test]
fn a_spare_ends_when_its_daemon_fails_and_not_when_another_one_does() {
    for (name, ends) in [("echo", true), ("other", false)] {
        let mut all = Machines::new(&[""; 2]);
        let (host, like) = (hosts(&mut all, 1), echo(&mut all, 1));
        let spare = all.begin(1, async move {
            Box::pin(attend(&host, like, true, pending())).await.map(|(_, ended)| ended)
        });
        let guest =
            all.on(0, all.node(0).host::<Echo>(name).reads("plant/*").durable().spawn_on(id(1))).unwrap();
        all.world.disk(1, "node/net-daemons").worsen(0, &DiskFault::Errors(1_000_000));
        let mesh = all.node(0);
        all.on(0, async move {
            let plant = mesh.channel("plant/*").open().await.unwrap();
            plant.publish("plant/7", &7).unwrap();
            rt::sleep(secs(10)).await;
            assert_eq!(guest.host().await, Err(DaemonError::NotFound(guest.id())));
        });
        let ended = spare.lock().unwrap().take();
        assert_eq!(matches!(ended, Some(Ok(Err(DaemonError::Log(_))))), ends, "{ended:?}");
    }
}

#[test]
fn a_spare_ends_when_its_disk_fails_just_as_it_is_given_its_daemon() {
    let mut all = Machines::new(&[""; 2]);
    let (host, like) = (hosts(&mut all, 1), echo(&mut all, 1));
    let spare =
        all.begin(
            1,
            async move { Box::pin(attend(&host, like, true, pending())).await.map(|(_, ended)| ended) },
        );
    let own = spawn(&mut all, 0, |it| it);
    let mut moving = own.move_to(id(1));
    let moving = all.on(0, async move {
        while moving.next().await.is_some_and(|progress| progress != Progress::Cutover) {}
        moving
    });
    all.world.disk(1, "node/net-daemons").worsen(0, &DiskFault::Errors(1_000_000));
    all.run_for(secs(5));
    let ended = spare.lock().unwrap().take();
    assert!(matches!(ended, Some(Ok(Err(DaemonError::Log(_))))), "{ended:?}");
    all.world.disk(1, "node/net-daemons").mend(0);
    restart(&mut all, 1);
    let _host = hosts(&mut all, 1);
    assert_eq!(all.on(0, moving.into_future()), Ok(()));
}

#[test]
fn a_program_whose_daemon_cannot_go_on_when_it_comes_back_gets_to_send_its_guests_away() {
    let mut all = Machines::new(&[""; 3]);
    let (_heir, daemon) = sent_away(&mut all);
    restart(&mut all, 1);
    let (mesh, host, like) = (all.node(1), hosts(&mut all, 1), echo(&mut all, 1).publishes("taken"));
    let program = all.begin(1, async move {
        let _taken = mesh.channel("taken").open().await.unwrap();
        let attended = Box::pin(attend(&host, like, false, pending())).await;
        attended.map(|(_, ended)| ended)
    });
    all.run_for(secs(5));
    bring_home(&mut all, daemon);
    // Only after `Ok` a program leaves.
    let attended = all.end(&program);
    assert!(matches!(attended, Ok(Err(DaemonError::Channel(_)))), "{attended:?}");
}

#[test]
fn an_operator_that_went_on_with_a_daemon_can_still_move_it_when_it_has_left() {
    let mut all = Machines::new(&[""; 3]);
    let (_heir, host) = (hosts(&mut all, 0), hosts(&mut all, 2));
    let like = echo(&mut all, 1).operator(id(2));
    let daemon = all.on(1, async { like.spawn_on(id(2)).await.unwrap().id() });
    let own = spawn(&mut all, 2, |it| it.operator(id(1)));
    let echo = all.node(2).daemon(daemon);
    let back = all.on(2, async move {
        own.move_to(id(0)).await.unwrap();
        echo.move_to(id(2)).await
    });
    assert_eq!((back, host.daemons().len()), (Ok(()), 1));
}

/// Another kind, which can read the state of an [`Echo`].
#[derive(Default, Serialize, Deserialize)]
struct Mute(u64);

impl Daemon for Mute {
    fn handle(&mut self, _: &mut Cx, _: Event) {
        self.0 = 0;
    }
}

#[test]
fn a_daemon_of_another_kind_does_not_end_one_that_has_come_back() {
    let mut all = Machines::new(&[""; 3]);
    let ((_heir, daemon), home) = (sent_away(&mut all), hosts(&mut all, 1));
    bring_home(&mut all, daemon);
    let like = all.node(1).host::<Mute>("echo").durable();
    let refused = all.on(1, async { like.spawn().await.err() });
    assert_eq!((refused, home.daemons().len()), (Some(DaemonError::InUse { name: "echo".into() }), 1));
}

#[test]
fn a_daemon_of_another_kind_does_not_go_on_with_one_that_is_stopped_or_elsewhere() {
    let mut all = Machines::new(&[""; 2]);
    let refused = |all: &mut Machines| {
        let like = all.node(1).host::<Mute>("echo").durable();
        let why = all.on(1, async { like.spawn().await.err() });
        assert_eq!(why, Some(DaemonError::OtherKind { name: "echo".into(), kind: "Echo".into() }));
    };
    let (_heir, first) = (hosts(&mut all, 0), spawn(&mut all, 1, |it| it));
    let daemon = first.id();
    all.on(1, async move { first.stop().await.unwrap() });
    refused(&mut all);
    let again = spawn(&mut all, 1, |it| it);
    assert_eq!(again.id(), daemon);
    let _left = all.on(1, async move { again.move_to(id(0)).await.map(|()| again).unwrap() });
    // With a seat, and without.
    refused(&mut all);
    restart(&mut all, 1);
    refused(&mut all);
}

#[test]
fn a_daemon_is_not_forced_to_go_on_as_another_kind() {
    let mut all = Machines::new(&[""; 3]);
    let (heir, daemon) = sent_away(&mut all);
    let (like, daemon) = (all.node(1).host::<Mute>("echo").durable(), all.node(1).daemon(daemon));
    let why = all.on(1, async move { like.force(&daemon).await.err() });
    assert_eq!(why, Some(DaemonError::OtherKind { name: "echo".into(), kind: "Echo".into() }));
    all.run_for(secs(3));
    assert_eq!(heir.daemons().len(), 1);
}

#[test]
fn a_daemon_that_was_stopped_elsewhere_is_not_said_to_run() {
    let mut all = Machines::new(&[""; 3]);
    let (heir, daemon) = sent_away(&mut all);
    let again = |all: &mut Machines| {
        let like = echo(all, 1).operator(id(2));
        all.on(1, async { like.spawn_on(id(0)).await.map(|it| it.id()) })
    };
    assert_eq!(again(&mut all), Ok(daemon));
    let reference = all.node(1).daemon(daemon);
    all.on(1, async move { reference.stop().await.unwrap() });
    assert_eq!(again(&mut all), Err(DaemonError::NotRunning { name: "echo".into(), host: id(0) }));
    assert!(heir.daemons().is_empty());
}

/// The next release of [`Echo`], which publishes under one more name.
#[derive(Default, Serialize, Deserialize)]
struct Newer(u64);

impl Daemon for Newer {
    fn kind() -> &'static str {
        Echo::kind()
    }

    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match &event {
            Event::Published(_) => {
                self.0 += 1;
                cx.emit("more", &self.0);
            }
            Event::Called { .. } => cx.answer(&self.0),
            _ => {}
        }
    }
}

#[test]
fn an_update_that_publishes_under_a_new_name_loses_no_event() {
    for is_by_spare in [false, true] {
        let mut all = Machines::new(&[""; 3]);
        let (_heir, like) = (hosts(&mut all, 0), echo(&mut all, 1).reads("plant/*"));
        let daemon = all.on(1, async { like.spawn_on(id(0)).await.unwrap().id() });
        restart(&mut all, 1);
        let mesh = all.node(1);
        all.begin(1, async move {
            let host = mesh.hosts::<Newer>().await.unwrap();
            let like = mesh.host::<Newer>("echo").serves().publishes("said/a").publishes("more");
            Box::pin(attend(&host, like.reads("plant/*").durable(), false, pending())).await.map(drop)
        });
        let mesh = all.node(2);
        all.begin(2, async move {
            let _spare = mesh.hosts::<Newer>().await.unwrap();
            let plant = mesh.channel("plant/*").open().await.unwrap();
            for number in 0..500 {
                plant.publish("plant/7", &number).unwrap();
                rt::sleep(secs(1) / 50).await;
            }
            pending::<()>().await;
        });
        all.run_for(secs(5));
        if is_by_spare {
            let echo = all.node(1).daemon(daemon);
            all.on(1, async move { echo.move_to(id(2)).await.unwrap() });
            all.run_for(secs(2));
        }
        bring_home(&mut all, daemon);
        all.run_for(secs(20));
        let echo = all.node(2).daemon(daemon);
        let count = all.on(2, async move { echo.call::<u64>(&()).await });
        assert_eq!(count, Ok(500), "by a spare: {is_by_spare}");
    }
}

#[test]
fn an_update_loses_no_event_of_a_daemon_that_has_come_back_and_was_spawned_here_since() {
    let mut all = Machines::new(&[""; 3]);
    let ((_heir, daemon), _home) = (sent_away(&mut all), hosts(&mut all, 1));
    bring_home(&mut all, daemon);
    let _own = spawn(&mut all, 1, |it| it.reads("plant/*"));
    restart(&mut all, 1);
    let mesh = all.node(2);
    let _plant = all.on(2, async move {
        let plant = mesh.channel("plant/*").open().await.unwrap();
        plant.publish_many("plant/7", vec![1; 5]).unwrap();
        plant
    });
    all.run_for(secs(3));
    let mesh = all.node(1);
    let count = all.on(1, async move {
        let _host = mesh.hosts::<Newer>().await.unwrap();
        // The program begins other things first.
        rt::sleep(secs(1)).await;
        let like = mesh.host::<Newer>("echo").serves().publishes("said/a").publishes("more");
        let _own = like.reads("plant/*").durable().spawn().await.unwrap();
        rt::sleep(secs(5)).await;
        mesh.daemon(daemon).call::<u64>(&()).await
    });
    assert_eq!(count, Ok(5));
}

/// Counts what it is told. The first of that sets a timer, at which it emits under `more`.
#[derive(Default, Serialize, Deserialize)]
struct Tardy {
    told: u64,
    rang: u64,
}

impl Daemon for Tardy {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::Told(_) => {
                if self.told == 0 {
                    cx.ring("more", secs(0));
                }
                self.told += 1;
            }
            Event::Called { .. } => cx.answer(&(self.told, self.rang)),
            _ => {
                self.rang += 1;
                cx.emit("more", &self.rang);
            }
        }
    }
}

#[test]
fn a_held_daemon_deals_with_what_it_was_told_and_moves() {
    let mut all = Machines::new(&[""; 2]);
    let [spare, _home] = [0, 1].map(|at| {
        let hosting = all.node(at).hosts::<Tardy>();
        all.on(at, async { hosting.await.unwrap() })
    });
    all.run_for(secs(3));
    let like = all.node(1).host::<Tardy>("tardy").serves().durable();
    let old = like.clone();
    let daemon = all.on(1, async { old.spawn_on(id(0)).await.unwrap() });
    let told = all.on(0, async move {
        let (tardy, mut told) = (spare.arrival().await, 0);
        // The last one waits for room.
        let refused = loop {
            match tardy.tell_bytes(vec![0; 512 << 10]).await {
                Ok(()) => told += 1,
                Err(why) => break why,
            }
        };
        assert_eq!((refused, tardy.move_to(id(1)).await), (DaemonError::Held, Ok(())));
        told
    });
    let counts = all.on(1, async move {
        let _renewed = like.publishes("more").spawn().await.unwrap();
        daemon.call::<(u64, u64)>(&()).await
    });
    assert_eq!(counts, Ok((told, 1)));
}

#[test]
fn two_daemons_of_one_name_share_nothing_and_neither_takes_the_place_of_the_other() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|at| hosts(&mut all, at));
    let one = spawn(&mut all, 1, |it| it.reads("plant/*"));
    let other = spawn(&mut all, 2, |it| it);
    let (heard, mesh) = (listen(&mut all), all.node(0));
    let [to_one, to_other] = [&one, &other].map(|it| mesh.daemon(it.id()));
    let same = to_one.clone();
    let counts = all.on(0, async move {
        let plant = mesh.channel("plant/*").open().await.unwrap();
        plant.publish("plant/7", &1).unwrap();
        rt::sleep(secs(5)).await;
        (same.call::<u64>(&1).await, to_other.call::<u64>(&2).await)
    });
    assert_eq!(counts, (Ok(1), Ok(0)));
    let moved = all.on(1, async move {
        let moved = one.move_to(id(2)).await;
        one.stop().await.unwrap();
        moved
    });
    assert_eq!(moved, Err(DaemonError::Move { to: id(2), why: Refusal::NameTaken.into() }));
    assert!(all.on(0, async move { to_one.call::<u64>(&3).await }).is_err());
    let mut heard = heard.lock().unwrap().clone();
    heard.sort_unstable();
    assert_eq!((heard, other.is_here()), (vec![Some(1), Some(2)], true));
}

#[test]
fn subscribers_get_nothing_again_when_a_daemon_is_to_publish_under_another_pattern() {
    for (old, new) in [("said/a", "said/*"), ("said/*", "said/a")] {
        let mut all = Machines::new(&[""; 2]);
        let heard = listen(&mut all);
        let mut life = |patterns: &[&str], number: u64| {
            let like = all.node(1).host::<Echo>("echo").serves().durable();
            let like = patterns.iter().fold(like, |like, names| like.publishes(*names));
            let mesh = all.node(1);
            all.on(1, async move {
                let hosted = like.spawn().await?;
                mesh.daemon(hosted.id()).call::<u64>(&number).await.unwrap();
                rt::sleep(secs(5)).await;
                hosted.stop().await
            })
        };
        let ends = [life(&[old], 1), life(&[new], 2), life(&[new, old], 3), life(&[old, new], 4)];
        assert_eq!(*heard.lock().unwrap(), [Some(1), Some(4)]);
        let refused =
            || Err(DaemonError::Republishes { name: "echo".into(), old: old.into(), new: new.into() });
        assert_eq!(ends, [Ok(()), refused(), refused(), Ok(())]);
    }
}

/// Emits under the name that it is told.
#[derive(Default, Serialize, Deserialize)]
struct Router;

impl Daemon for Router {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        cx.emit(&event.json::<String>().unwrap(), &1);
    }
}

#[test]
fn an_output_without_a_name_does_not_keep_a_daemon_from_ever_running_again() {
    let mut all = Machines::new(&[""; 2]);
    let (heard, like) = (listen(&mut all), all.node(1).host::<Router>("router").publishes("*").durable());
    let aside = all.on(1, async move {
        let first = like.clone().spawn().await?;
        first.tell("").await?;
        first.stop().await?;
        let again = like.spawn().await?;
        again.tell("said/a").await?;
        rt::sleep(secs(5)).await;
        Ok::<_, DaemonError>(again.aside().len())
    });
    assert_eq!((aside, heard.lock().unwrap().clone()), (Ok(1), vec![Some(1)]));
}

#[test]
fn a_host_of_the_kind_keeps_the_channels_of_a_daemon_that_it_has_spawned_and_that_has_left() {
    for is_by_spawn_on in [false, true] {
        let mut all = Machines::new(&[""; 3]);
        let _hosts = [1, 2].map(|at| hosts(&mut all, at));
        let (own, like) = (spawn(&mut all, 1, |it| it), echo(&mut all, 1));
        let daemon = all.node(1).daemon(own.id());
        all.on(1, async move {
            daemon.call::<u64>(&1).await.unwrap();
            rt::sleep(secs(1)).await;
            // The image of this step has no output any more.
            daemon.call::<u64>(&()).await.unwrap();
            if is_by_spawn_on {
                own.stop().await.unwrap();
                like.spawn_on(id(2)).await.unwrap();
            } else {
                own.move_to(id(2)).await.unwrap();
            }
        });
        all.run_for(secs(20));
        let late = listen(&mut all);
        all.run_for(secs(15));
        assert_eq!(*late.lock().unwrap(), [Some(1)], "by `spawn_on`: {is_by_spawn_on}");
    }
}

#[test]
fn a_daemon_that_is_being_stopped_does_not_go_on_when_its_kind_is_hosted_anew() {
    let mut all = Machines::new(&[""; 3]);
    let (heir, _) = sent_away(&mut all);
    all.world.disk(0, "node/net-daemons").worsen(0, &DiskFault::Slow(secs(1)));
    let guest = heir.daemons().remove(0);
    let stopped = all.begin(0, async move { guest.stop().await });
    all.run_for(secs(1) / 10);
    all.on(0, async move { drop(heir) });
    let again = hosts(&mut all, 0);
    assert_eq!((all.end(&stopped), again.daemons().len()), (Ok(()), 0));
}

fn worker(all: &mut Machines, name: &str) -> Spawning<Echo> {
    all.node(1).host::<Echo>(name).serves().publishes("said/a").durable()
}

/// Both publish under one name, each on its own node.
#[test]
fn a_daemon_that_was_spawned_for_another_node_does_not_keep_a_guest_from_going_on() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|at| hosts(&mut all, at));
    let (guest, other) = (echo(&mut all, 0), worker(&mut all, "other"));
    all.on(0, guest.spawn_on(id(1))).unwrap();
    all.on(1, other.spawn_on(id(2))).unwrap();
    restart(&mut all, 1);
    let host = hosts(&mut all, 1);
    all.run_for(secs(700));
    assert_eq!(host.daemons().len(), 1, "it runs nowhere");
}

#[test]
fn a_program_that_has_spawned_one_worker_here_and_one_elsewhere_does_the_same_after_a_restart() {
    let spawned = [false, true].map(|is_host| {
        let mut all = Machines::new(&[""; 3]);
        let _other = hosts(&mut all, 2);
        [(); 3].map(|()| {
            restart(&mut all, 1);
            let _host = is_host.then(|| hosts(&mut all, 1));
            let (far, near) = (worker(&mut all, "far"), worker(&mut all, "near"));
            all.on(1, async move {
                far.spawn_on(id(2)).await.unwrap();
                near.spawn().await.map(drop)
            })
        })
    });
    assert_eq!(spawned, [[Ok(()), Ok(()), Ok(())], [Ok(()), Ok(()), Ok(())]]);
}

#[test]
fn a_daemon_whose_kind_is_hosted_anew_at_once_still_takes_its_room() {
    let mut all = Machines::new(&[""; 2]);
    let (host, mesh) = (hosts(&mut all, 1), all.node(1));
    let first = echo(&mut all, 0);
    all.on(0, first.spawn_on(id(1))).unwrap();
    let host = all.on(1, async move {
        drop(host);
        mesh.hosts::<Echo>().room(1).await.unwrap()
    });
    let second = all.on(0, all.node(0).host::<Echo>("second").spawn_on(id(1)));
    assert_eq!(host.daemons().len(), 1, "{second:?}");
}

#[test]
fn an_earlier_handle_does_not_say_that_it_has_stopped_a_daemon_which_runs_on() {
    let mut all = Machines::new(&[""; 3]);
    let ((_heir, daemon), home) = (sent_away(&mut all), hosts(&mut all, 1));
    bring_home(&mut all, daemon);
    let earlier = home.daemons().remove(0);
    let own = spawn(&mut all, 1, |it| it.reads("plant/*"));
    all.on(1, async move {
        assert_eq!(earlier.stop().await, Err(DaemonError::InUse { name: "echo".into() }));
        own.move_to(id(0)).await.unwrap();
        assert_eq!(earlier.stop().await, Err(DaemonError::Moved { to: id(0) }));
    });
}
