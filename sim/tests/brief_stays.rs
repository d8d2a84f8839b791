//! A subscriber that was waiting gets what a daemon said, however briefly that ran on a host.

use net_sdk::channel::{Cursor, Item, Subscription};
use net_sdk::daemon::{Cx, Daemon, Event};
use net_sdk::rt;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Says how much it was told.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, _: Event) {
        self.0 += 1;
        cx.emit("count", &self.0);
    }
}

/// Machine 0 subscribes, and is farther away than the others are from each other.
fn with_a_subscriber() -> (Machines, Subscription) {
    let mut all = Machines::apart(&[""; 4], |a, _| if a == 0 { 20 * MS } else { MS });
    let mesh = all.node(0);
    let counts = all.on(0, async move { mesh.subscribe("count").await.unwrap() });
    all.run_for(secs(5));
    (all, counts)
}

/// In the order of their numbers: those of two hosts may overtake each other.
fn heard(all: &mut Machines, mut counts: Subscription) -> Vec<u64> {
    all.on(0, async move {
        let mut heard = Vec::new();
        while let Ok(Some(item)) = rt::timeout(secs(20), counts.next()).await {
            if let Item::Event(event) = item {
                heard.push(event.json::<u64>().unwrap());
            }
        }
        heard.sort_unstable();
        heard
    })
}

#[test]
fn a_daemon_that_is_stopped_at_once_is_heard() {
    let (mut all, counts) = with_a_subscriber();
    let like = all.node(1).host::<Count>("count").publishes("count");
    all.on(1, async move {
        let daemon = like.spawn().await.unwrap();
        daemon.tell(&()).await.unwrap();
        daemon.stop().await.unwrap();
    });
    assert_eq!(heard(&mut all, counts), [1]);
}

fn passes_through(is_durable: bool) {
    let (mut all, counts) = with_a_subscriber();
    let [leaving, heir] = [2, 3].map(|at| {
        let hosting = all.node(at).hosts::<Count>();
        all.on(at, async { hosting.await.unwrap() })
    });
    let like = all.node(1).host::<Count>("count").publishes("count");
    let like = if is_durable { like.durable() } else { like };
    let daemon = all.on(1, async move {
        let daemon = like.spawn().await.unwrap();
        daemon.tell(&()).await.unwrap();
        daemon
    });
    all.run_for(secs(5));
    let same = daemon.clone();
    all.begin(1, async move { same.move_to(id(2)).await.unwrap() });
    all.on(2, async move {
        leaving.arrival().await.tell(&()).await.unwrap();
        leaving.leave().await.unwrap();
    });
    let guest = heir.daemons().remove(0);
    all.on(3, async move { guest.tell(&()).await.unwrap() });
    assert_eq!(heard(&mut all, counts), [1, 2, 3]);
}

#[test]
fn a_volatile_daemon_is_heard_on_a_host_that_leaves_as_soon_as_it_has_come() {
    passes_through(false);
}

#[test]
fn a_durable_daemon_is_heard_on_a_host_that_leaves_as_soon_as_it_has_come() {
    passes_through(true);
}

/// Says much on each of three channels.
#[derive(Default, Serialize, Deserialize)]
struct Loud;

impl Daemon for Loud {
    fn handle(&mut self, cx: &mut Cx, _: Event) {
        (0..3).for_each(|n| cx.emit(&format!("loud/{n}"), &"x".repeat(500_000)));
    }
}

#[test]
fn a_subscriber_that_does_not_read_holds_up_a_stop_once_and_not_for_each_channel() {
    let mut all = Machines::new(&[""; 2]);
    let mesh = all.node(0);
    let _deaf = all.on(0, async move { mesh.subscribe("loud/*").await.unwrap() });
    let like = (0..3).fold(all.node(1).host::<Loud>("loud"), |like, n| like.publishes(format!("loud/{n}")));
    let took = all.on(1, async move {
        let daemon = like.spawn().await.unwrap();
        for _ in 0..5 {
            rt::sleep(secs(1)).await;
            daemon.tell(&()).await.unwrap();
        }
        let began = rt::now();
        daemon.stop().await.unwrap();
        rt::now().since(began)
    });
    assert_eq!(took.as_secs(), 10);
}

/// Says something under each name that it is told.
#[derive(Default, Serialize, Deserialize)]
struct Echo;

impl Daemon for Echo {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        cx.emit(&event.json::<String>().unwrap(), &"x".repeat(400_000));
    }
}

/// They are one more than move at a time.
#[test]
fn a_subscriber_that_does_not_read_keeps_no_daemon_on_a_host_that_leaves() {
    let mut all = Machines::new(&[""; 3]);
    let mesh = all.node(0);
    let _deaf = all.on(0, async move { mesh.subscribe("loud/*").await.unwrap() });
    let [leaving, heir] = [1, 2].map(|at| {
        let hosting = all.node(at).hosts::<Echo>();
        all.on(at, async { hosting.await.unwrap() })
    });
    let mesh = all.node(1);
    let _daemons = all.on(1, async move {
        let mut daemons = Vec::new();
        for name in (0..17).map(|n| format!("loud/{n}")) {
            daemons.push(mesh.host::<Echo>(&name).publishes(&name).spawn().await.unwrap());
        }
        rt::sleep(secs(3)).await;
        for daemon in daemons.iter().cycle().take(4 * 17) {
            daemon.tell(daemon.name()).await.unwrap();
            rt::sleep(50 * MS).await;
        }
        daemons
    });
    let left = all.begin(1, async move { leaving.leave().await });
    all.run_for(secs(5));
    assert_eq!(heir.daemons().len(), 17);
    assert!(left.lock().unwrap().is_none(), "the subscriber still has its time");
    assert_eq!(all.end(&left), Ok(()));
}

#[test]
fn a_leave_that_is_made_again_waits_for_the_subscribers_of_daemons_that_went_with_the_first() {
    let mut all = Machines::new(&[""; 3]);
    let mesh = all.node(0);
    let _deaf = all.on(0, async move { mesh.subscribe("loud/*").await.unwrap() });
    let [leaving, heir] = [1, 2].map(|at| {
        let hosting = all.node(at).hosts::<Echo>();
        all.on(at, async { hosting.await.unwrap() })
    });
    let like = all.node(1).host::<Echo>("loud").publishes("loud/0");
    let took = all.on(1, async move {
        let daemon = like.spawn().await.unwrap();
        for _ in 0..4 {
            rt::sleep(secs(1)).await;
            daemon.tell("loud/0").await.unwrap();
        }
        let began = rt::now();
        assert!(rt::timeout(secs(2), leaving.leave()).await.is_err());
        leaving.leave().await.unwrap();
        rt::now().since(began)
    });
    assert_eq!((heir.daemons().len(), took.as_secs()), (1, 10));
}

/// Machine 2 hosts the kind again and again, and has the daemon for a moment each time. No link loses anything.
#[test]
fn a_daemon_is_heard_on_a_host_that_has_left_just_before() {
    let mut missed = Vec::new();
    for pause in [0, 50, 200, 400, 800] {
        let (mut all, counts) = with_a_subscriber();
        let (mesh, hosting) = (all.node(2), all.node(3).hosts::<Count>());
        let _heir = all.on(3, async { hosting.await.unwrap() });
        let like = all.node(1).host::<Count>("count").publishes("count").operator(id(2));
        let daemon = all.on(1, like.spawn_on(id(3))).unwrap().id();
        all.on(2, async move {
            for _ in 0..6 {
                let host = mesh.hosts::<Count>().await.unwrap();
                rt::sleep(pause * MS).await;
                mesh.daemon(daemon).move_to(id(2)).await.unwrap();
                host.arrival().await.tell(&()).await.unwrap();
                host.leave().await.unwrap();
            }
        });
        let heard = heard(&mut all, counts);
        if heard != [1, 2, 3, 4, 5, 6] {
            missed.push((pause, heard));
        }
    }
    assert_eq!(missed, []);
}

/// Says nothing but what it is told.
#[derive(Default, Serialize, Deserialize)]
struct Says;

impl Daemon for Says {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        if let Ok(number) = event.json::<u64>() {
            cx.emit("count", &number);
        }
    }
}

/// The host crashes before the subscriber has found the channel, opens that again, and leaves.
fn is_heard_from_a_reopened_channel(has_left: bool) {
    let mut all = Machines::apart(&[""; 3], |a, _| if a == 0 { 20 * MS } else { MS });
    let subscribing = all.node(0).subscribe("count").after(Cursor::default());
    let counts = all.on(0, async { subscribing.await.unwrap() });
    let hosting = all.node(2).hosts::<Says>();
    let _heir = all.on(2, async { hosting.await.unwrap() });
    all.run_for(secs(3));
    all.world.partition(&[0], &[1], true);
    let like = |all: &Machines| all.node(1).host::<Says>("count").publishes("count").durable();
    let it = like(&all);
    let _first = all.on(1, async move {
        let daemon = it.spawn().await.unwrap();
        daemon.tell(&1).await.unwrap();
        rt::sleep(100 * MS).await;
        daemon.tell(&()).await.unwrap();
        rt::sleep(100 * MS).await;
        if has_left {
            daemon.move_to(id(2)).await.unwrap();
        }
        daemon
    });
    all.crash(1);
    all.world.partition(&[0], &[1], false);
    all.start(1);
    all.run_for(secs(15));
    let (it, mesh) = (like(&all), all.node(1));
    all.on(1, async move {
        if has_left {
            mesh.hosts::<Says>().await.unwrap().leave().await.unwrap();
        } else {
            it.spawn().await.unwrap().stop().await.unwrap();
        }
    });
    assert_eq!(heard(&mut all, counts), [1]);
}

#[test]
fn a_durable_daemon_that_goes_on_and_is_stopped_at_once_is_heard() {
    is_heard_from_a_reopened_channel(false);
}

#[test]
fn a_daemon_that_has_left_is_heard_on_a_host_that_restarts_and_leaves_at_once() {
    is_heard_from_a_reopened_channel(true);
}
