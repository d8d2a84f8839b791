//! Daemons on real nodes. Every case runs on every runtime.

use std::sync::Mutex;
use std::time::Duration;

use crate::channels::{member, node};
use crate::common::{fresh, soon, until};
use net_sdk::channel::{Cursor, Item, Subscription};
use net_sdk::daemon::{About, Cx, Daemon, DaemonError, Event, Failure, Health, Hosted, Old, Origin};
use net_sdk::{Guard, Mesh, Result, Right, rt};
use serde::{Deserialize, Serialize};

on_every_runtime! {
    each_event_counts_once
    a_durable_daemon_goes_on_in_the_next_life_of_its_node
    the_newest_lines_of_a_durable_daemon_outlive_its_node
    what_its_code_fails_at_is_set_aside
    timers_ring
    the_lag_of_each_input_is_told
    who_tells_gets_a_turn_while_the_daemon_is_behind
    who_stops_a_halted_daemon_hears_that_it_has_not_dealt_with_what_it_was_told
    what_cannot_run_is_refused
    a_state_of_another_version_is_migrated_or_refused
}

/// The daemon panics at this number.
const FATAL: u64 = 1_313;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Total {
    sum: u64,
    events: u64,
    rang: Vec<String>,
}

impl Daemon for Total {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        if matches!(event, Event::Left { .. }) {
            return;
        }
        self.events += 1;
        match &event {
            Event::Published(_) | Event::Told(_) => {
                let number: u64 = event.json().expect("a number");
                self.sum += number;
                cx.log(format!("adds {number}"));
                assert_ne!(number, FATAL, "as planned");
                cx.emit("total", &self.sum);
            }
            Event::Called { .. } => match &*event.json::<String>().expect("a question") {
                "sum" => cx.answer(&self.sum),
                "events" => cx.answer(&self.events),
                "rang" => cx.answer(&self.rang),
                "ring" => {
                    cx.ring("first", Duration::from_millis(5));
                    cx.ring("never", Duration::from_secs(3_600));
                    cx.unring("never");
                    cx.answer(&());
                }
                "refuse" => cx.refuse("it was asked to"),
                "panic" => panic!("as planned"),
                _ => {}
            },
            Event::Rang(name) => self.rang.push(name.clone()),
            other => panic!("{other:?}"),
        }
    }
}

async fn spawn(on: &Mesh) -> Result<Hosted> {
    Ok(soon("spawn", on.host::<Total>("total").publishes("total").serves().spawn()).await?)
}

async fn ask(of: &Mesh, what: &str) -> Result<u64> {
    Ok(soon("an answer", of.call("total", what)).await?)
}

/// The values of the next events.
async fn values(of: &mut Subscription, count: usize) -> Vec<u64> {
    let mut all = Vec::new();
    while all.len() < count {
        match soon("an event", of.next()).await.expect("the mesh goes on") {
            Item::Event(event) => all.push(event.json().expect("a number")),
            Item::Joined { .. } | Item::Left { .. } => {}
            other => panic!("{other:?}"),
        }
    }
    all
}

/// What a sum comes to, after each number.
fn sums(numbers: impl Iterator<Item = u64>) -> Vec<u64> {
    let add = |sum: &mut u64, number: u64| {
        *sum += number;
        Some(*sum)
    };
    numbers.scan(0, add).collect()
}

async fn each_event_counts_once(_: &str) -> Result<()> {
    let b = node().await?;
    let plant = b.channel("plant/*").open().await?;
    plant.publish_many("plant/7", 1..=100)?;
    let total = b.host::<Total>("total").reads("plant/7").publishes("total").serves();
    let total = soon("spawn", total.spawn()).await?;
    let mut totals = soon("subscribe", b.subscribe("total").after(Cursor::default())).await?;
    for n in 101..=200 {
        plant.publish("plant/7", &n)?;
        plant.publish("plant/8", &n)?;
    }
    assert_eq!(values(&mut totals, 200).await, sums(1..=200), "those from before, too");
    soon("tell", total.tell(&5)).await?;
    // What comes later is dealt with later.
    assert_eq!(ask(&b, "sum").await?, 20_105);
    soon("stop", total.stop()).await?;
    assert_eq!(total.tell(&1).await, Err(DaemonError::Ended));
    Ok(())
}

async fn a_durable_daemon_goes_on_in_the_next_life_of_its_node(on: &str) -> Result<()> {
    const LIVES: u64 = 3;
    let dir = fresh(&format!("daemon-durable-{on}"));
    let mut sum = 0;
    for life in 1..=LIVES {
        let b = Mesh::builder().bind("127.0.0.1:0").dir(&dir).start().await?;
        let plant = b.channel("plant/*").durable().open().await?;
        let total = b.host::<Total>("total").reads("plant/*").publishes("total").serves().durable();
        let total = soon("spawn", total.spawn()).await?;
        assert_eq!(ask(&b, "sum").await?, sum, "life {life}");
        for n in 1..=50 {
            plant.publish("plant/7", &n)?;
            sum += n;
        }
        while ask(&b, "sum").await? < sum {}
        if life == 2 {
            soon("stop", total.stop()).await?;
        }
        if life == LIVES {
            let mut totals = soon("subscribe", b.subscribe("total").after(Cursor::default())).await?;
            let all = (0..LIVES).flat_map(|_| 1..=50);
            assert_eq!(values(&mut totals, 50 * LIVES as usize).await, sums(all), "each once");
        }
        soon("shutdown", b.shutdown()).await;
    }
    std::fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn the_newest_lines_of_a_durable_daemon_outlive_its_node(on: &str) -> Result<()> {
    let (dir, mut lines) = (fresh(&format!("daemon-lines-{on}")), Vec::new());
    for life in 1..=4 {
        let b = Mesh::builder().bind("127.0.0.1:0").dir(&dir).start().await?;
        let total = b.host::<Total>("total").publishes("total").serves().durable();
        let total = soon("spawn", total.spawn()).await?;
        assert_eq!(total.lines(), lines, "life {life}");
        for _ in 0..400 {
            soon("tell", total.tell(&life)).await?;
        }
        ask(&b, "sum").await?;
        lines = total.lines();
        assert_eq!(lines.last().map(|line| line.number), Some(400 * life));
        soon("shutdown", b.shutdown()).await;
    }
    assert_eq!(lines.len(), (64 << 10) / (64 + "adds 1".len()));
    std::fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn what_its_code_fails_at_is_set_aside(_: &str) -> Result<()> {
    let b = node().await?;
    let total = spawn(&b).await?;
    for n in [1, FATAL, 2] {
        soon("tell", total.tell(&n)).await?;
    }
    assert_eq!(ask(&b, "sum").await?, 3);
    let refused = ask(&b, "panic").await.unwrap_err();
    assert!(refused.to_string().contains("as planned"), "{refused}");
    let refused = ask(&b, "refuse").await.unwrap_err();
    assert!(refused.to_string().contains("it was asked to"), "{refused}");
    assert!(ask(&b, "what").await.is_err(), "it gave no answer");
    assert_eq!(ask(&b, "events").await?, 6, "two numbers and four questions: panics leave nothing behind");
    let aside: Vec<_> = total.aside().into_iter().map(|aside| aside.from).collect();
    assert_eq!(aside, [Origin::Told(2), Origin::Told(5)]);
    let times = |text: &str| total.lines().iter().filter(|line| line.text.starts_with(text)).count();
    assert_eq!(times("adds 1313"), 3, "what a step wrote stays when it fails");
    assert_eq!((times("a step failed"), times("it goes on without an event")), (6, 2));
    Ok(())
}

async fn timers_ring(_: &str) -> Result<()> {
    let b = node().await?;
    let _total = spawn(&b).await?;
    soon("an answer", b.call::<()>("total", "ring")).await?;
    loop {
        let rang: Vec<String> = soon("an answer", b.call("total", "rang")).await?;
        if !rang.is_empty() {
            assert_eq!(rang, ["first"]);
            return Ok(());
        }
        rt::sleep(Duration::from_millis(1)).await;
    }
}

/// Where daemons wait, by the number that they get: each until its sender is gone.
static GATES: Mutex<Vec<async_channel::Receiver<()>>> = Mutex::new(Vec::new());

/// A new one, with its number. It has one receiver more for each step that waits there.
fn gate() -> (async_channel::Sender<()>, usize) {
    let ((shut, gate), mut gates) = (async_channel::bounded(1), GATES.lock().unwrap());
    gates.push(gate);
    (shut, gates.len() - 1)
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Stuck;

impl Daemon for Stuck {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        let gate = GATES.lock().unwrap()[event.json::<usize>().expect("a number")].clone();
        cx.log("waits");
        _ = gate.recv_blocking();
    }
}

async fn the_lag_of_each_input_is_told(_: &str) -> Result<()> {
    let (b, (shut, number)) = (node().await?, gate());
    let plant = b.channel("plant/*").open().await?;
    let stuck = soon("spawn", b.host::<Stuck>("stuck").reads("plant/*").reads("dock/*").spawn()).await?;
    plant.publish("plant/7", &number)?;
    until("it is at the event", || shut.receiver_count() == 2).await;
    soon("tell", stuck.tell(&number)).await?;
    let about = soon("a list", b.daemons_of(b.id())).await?.remove(0);
    let inputs: Vec<_> = about.inputs.iter().map(|it| (&*it.names, it.waiting, it.lag.is_zero())).collect();
    assert_eq!((inputs, about.told), (vec![("plant/*", 1, false), ("dock/*", 0, true)], 1));
    Ok(())
}

/// Counts what is published. Each of that takes a step of its own.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Slow(u64);

impl Daemon for Slow {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::Published(_) => {
                self.0 += 1;
                std::thread::sleep(Duration::from_millis(6));
            }
            _ => cx.log(self.0.to_string()),
        }
    }
}

async fn who_tells_gets_a_turn_while_the_daemon_is_behind(_: &str) -> Result<()> {
    let (b, large) = (node().await?, "x".repeat(256 << 10));
    let plant = b.channel("plant/*").open().await?;
    let slow = soon("spawn", b.host::<Slow>("slow").reads("plant/*").spawn()).await?;
    let mut published = 0;
    // It is kept so far behind that its channel could take all the room that it makes.
    let flood = async {
        loop {
            let dealt = b.daemons_of(b.id()).await.expect("a list")[0].events;
            while published < dealt + 24 && plant.publish_bytes("plant/7", large.as_bytes()).is_ok() {
                published += 1;
            }
            assert!(dealt < 500, "what it is told never gets in");
            rt::sleep(Duration::from_millis(1)).await;
        }
    };
    let told = async {
        while b.daemons_of(b.id()).await.expect("a list")[0].events < 3 {
            rt::sleep(Duration::from_millis(1)).await;
        }
        slow.tell_bytes(large.clone()).await.expect("it runs");
        until("it has dealt with that", || !slow.lines().is_empty()).await;
    };
    smol::future::or(told, flood).await;
    Ok(())
}

/// Counts its events. At a number it waits at that gate first.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Wary(u64);

impl Daemon for Wary {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        if event.json::<usize>().is_ok() {
            Stuck.handle(cx, event);
        }
        self.0 += 1;
        cx.answer(&self.0);
    }
}

/// Has all threads of that kind hang on a node, each in a daemon of its own, until the sender is dropped.
pub async fn hang(on: &Mesh) -> Result<(async_channel::Sender<()>, Vec<Hosted>)> {
    let ((shut, number), mut all) = (gate(), Vec::new());
    for n in 0..4 {
        all.push(soon("spawn", on.host::<Wary>(format!("hangs/{n}")).spawn()).await?);
    }
    for wary in &all {
        soon("tell", wary.tell(&number)).await?;
    }
    until("each has set its event aside", || all.iter().all(|wary| wary.aside().len() == 1)).await;
    assert_eq!(shut.receiver_count() - 1, 4, "threads that hang");
    Ok((shut, all))
}

/// On one runtime only: a step has 5 s.
#[test]
fn a_kind_that_hangs_is_refused_and_no_other() -> Result<()> {
    smol::block_on(rt::enter(crate::common::smol_runtime(), async {
        let b = node().await?;
        let c = member(&b).await?;
        _ = soon("connect", c.connect(b.ticket())).await?;
        let _host = c.hosts::<Wary>().await?;
        let stays = soon("spawn", b.host::<Wary>("stays").serves().spawn()).await?;
        let moves = soon("spawn", b.host::<Wary>("moves").serves().spawn()).await?;
        assert_eq!(soon("an answer", b.call::<u64>("moves", &())).await?, 1);
        let plant = b.channel("plant/*").open().await?;
        let full = soon("spawn", b.host::<Wary>("full").reads("plant/*").spawn()).await?;
        let near = b.hosts::<Wary>().await?;
        let group = soon("a group", c.host::<Wary>("replica").replicas(1)).await?;
        until("it has its replica", || group.health() == Health::Healthy).await;
        let replica = soon("it comes", near.arrival()).await;
        let (shut, hung) = hang(&b).await?;
        assert_eq!(hung[0].lines()[0].text, "waits", "what it wrote before it hung");
        assert_eq!(b.host::<Wary>("e").spawn().await.err(), Some(DaemonError::Hangs));
        let _total = spawn(&b).await?;
        assert_eq!(ask(&b, "sum").await?, 0);

        let says = |wary: &Hosted, text: &str| wary.lines().iter().any(|line| line.text.starts_with(text));
        for wary in [&stays, &moves, &hung[0], &replica] {
            soon("tell", wary.tell(&())).await?;
            until("it stands still", || says(wary, "it stands still")).await;
            assert_eq!(wary.tell(&()).await, Err(DaemonError::Hangs));
            assert!(wary.is_here() && wary.image().is_ok());
        }
        until("a stalled replica lacks", || group.health() == Health::Dead).await;
        for _ in 0..4 {
            plant.publish("plant/7", &"x".repeat(900 << 10))?;
        }
        let is_full = |it: &About| it.id == full.id() && it.is_stalled && it.inputs[0].waiting == 4;
        soon("its channel takes all room", async {
            while !b.daemons_of(b.id()).await.expect("a list").iter().any(is_full) {
                rt::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        assert_eq!(soon("a refusal", full.tell(&())).await, Err(DaemonError::Hangs));
        assert_eq!(soon("stop", hung[0].stop()).await, Err(DaemonError::Hangs), "an event is lost");
        for wary in [&moves, &stays, &full] {
            let refused = Err(DaemonError::Move { to: c.id(), why: Failure::Stalled });
            assert_eq!(soon("a refusal", wary.move_to(c.id())).await, refused, "events wait");
        }
        moves.allow_loss();
        soon("a move", moves.move_to(c.id())).await?;
        assert!(says(&moves, "it moves without the last 1 "));
        assert_eq!(soon("an answer", c.daemon(moves.id()).call::<u64>(&())).await?, 2);

        drop(shut);
        soon("it goes on", async {
            while stays.tell(&()).await.is_err() {
                rt::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        assert_eq!(soon("an answer", b.call::<u64>("stays", &())).await?, 3, "the event that waited counts");
        until("the replica counts again", || group.health() == Health::Healthy).await;
        let _new = soon("spawn", b.host::<Wary>("e").spawn()).await?;
        Ok(())
    }))
}

async fn who_stops_a_halted_daemon_hears_that_it_has_not_dealt_with_what_it_was_told(_: &str) -> Result<()> {
    let (a, (shut, number)) = (node().await?, gate());
    let b = member(&a).await?;
    _ = soon("connect", b.connect(a.ticket())).await?;
    let host = b.hosts::<Stuck>().await?;
    let _far = soon("spawn", a.host::<Stuck>("stuck").reads("plant/*").spawn_on(b.id())).await?;
    let stuck = soon("it comes", host.arrival()).await;
    soon("tell", stuck.tell(&number)).await?;
    until("it is at the event", || shut.receiver_count() == 2).await;
    b.guard("plant/*", Guard::new([Right::Read])).await?;
    soon("it is halted", async {
        while stuck.tell(&number).await.is_ok() {
            rt::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    drop(shut);
    let stopped = soon("stop", stuck.stop()).await;
    assert!(matches!(stopped, Err(DaemonError::Halted(_))), "{stopped:?}");
    Ok(())
}

async fn what_cannot_run_is_refused(_: &str) -> Result<()> {
    let b = node().await?;
    for name in ["", "net/total", &"x".repeat(65)] {
        let refused = b.host::<Total>(name).spawn().await;
        assert!(matches!(refused, Err(DaemonError::Name(_))), "{refused:?}");
    }
    let twice = b.host::<Total>("total").reads("plant/7").reads("dock/1").reads("plant/*").spawn().await;
    assert!(matches!(twice, Err(DaemonError::Overlap { .. })), "{twice:?}");
    let nowhere = b.host::<Total>("total").durable().spawn().await;
    assert!(matches!(nowhere, Err(DaemonError::NoDirectory { .. })), "{nowhere:?}");
    let total = spawn(&b).await?;
    let again = b.host::<Total>("total").spawn().await;
    assert!(matches!(again, Err(DaemonError::InUse { .. })), "{again:?}");
    let long = total.tell_bytes(vec![0; (1 << 20) + 1]).await;
    assert!(matches!(long, Err(DaemonError::TooLarge { .. })), "{long:?}");
    drop(total);
    // The name is free as soon as the last one has ended.
    let total = spawn(&b).await?;
    soon("shutdown", b.shutdown()).await;
    assert_eq!(soon("the end", total.ended()).await, DaemonError::Ended);
    Ok(())
}

/// What [`Total`] becomes.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Sum(u64);

impl Daemon for Sum {
    const VERSION: u8 = 2;

    fn kind() -> &'static str {
        Total::kind()
    }

    fn handle(&mut self, cx: &mut Cx, _: Event) {
        cx.answer(&self.0);
    }

    fn migrate(old: Old<'_>) -> Option<Self> {
        old.read::<Total>().map(|total| Self(total.sum))
    }
}

async fn a_state_of_another_version_is_migrated_or_refused(on: &str) -> Result<()> {
    let dir = fresh(&format!("daemon-version-{on}"));
    let b = Mesh::builder().bind("127.0.0.1:0").dir(&dir).start().await?;
    let total = b.host::<Total>("total").publishes("total").durable();
    let total = soon("spawn", total.spawn()).await?;
    soon("tell", total.tell(&7)).await?;
    soon("stop", total.stop()).await?;
    let sum = b.host::<Sum>("total").publishes("total").serves().durable();
    let sum = soon("spawn", sum.spawn()).await?;
    assert_eq!(ask(&b, "sum").await?, 7);
    soon("stop", sum.stop()).await?;
    let old = soon("spawn", b.host::<Total>("total").publishes("total").durable().spawn()).await;
    assert!(matches!(old, Err(DaemonError::State { .. })), "{old:?}");
    soon("shutdown", b.shutdown()).await;
    std::fs::remove_dir_all(&dir).unwrap();
    Ok(())
}
