//! Daemons that move between real nodes. Every case runs on every runtime.

use std::time::Duration;

use net_proto::codec::Wire;
use net_proto::handover::{Answer, Chain, Deed, Offer, Request, SERVICE};
use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Failure, Health, Hosted, Progress, Refusal, Terms};
use net_sdk::{EntityId, Guard, Mesh, Result, Right, caps, pred, rt};
use serde::{Deserialize, Serialize};

use crate::common::{fresh, identity, soon, until};

on_every_runtime! {
    a_counter_moves_ten_times_while_events_flow
    only_what_changed_travels_during_the_pause
    a_refusal_says_why_and_the_daemon_runs_on
    a_daemon_has_its_host_offer_nothing_that_its_sender_may_not
    a_move_is_cancelled_before_its_commit_only
    who_was_not_given_a_daemon_can_do_nothing_with_it
    daemons_go_where_there_is_room
    a_host_goes_on_with_what_it_was_given_unless_that_was_stopped
    another_daemon_starts_from_an_image
    a_fork_begins_as_its_parent_is_and_names_it
    a_host_takes_no_more_of_a_creator_of_whom_it_remembers_too_much
    a_replica_that_ends_is_replaced
}

/// Adds what it gets. A call is answered with the sum; one with a number first makes the state larger by so many KiB.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Total<const VERSION: u8 = 2> {
    sum: u64,
    ballast: String,
}

impl<const VERSION: u8> Daemon for Total<VERSION> {
    const VERSION: u8 = VERSION;

    fn handle(&mut self, cx: &mut Cx, event: Event) {
        let number = event.json::<u64>().unwrap_or(0);
        if matches!(event, Event::Called { .. }) {
            (0..number << 6)
                .for_each(|n| self.ballast += &format!("{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
            return cx.answer(&self.sum);
        }
        self.sum += number;
        if matches!(event, Event::Published(_)) {
            cx.emit("total", &self.sum);
        }
    }
}

/// Nodes of one mesh that know each other, each with `identity` of its number; with directories if these have a name.
async fn nodes<const N: usize>(dirs: Option<&str>) -> Result<[Mesh; N]> {
    let mut all: Vec<Mesh> = Vec::new();
    for n in 0..N {
        let mut node = Mesh::builder().bind("127.0.0.1:0").seed([n as u8; 32]);
        if let Some(dirs) = dirs {
            node = node.dir(folder(dirs, n));
        }
        if let Some(first) = all.first() {
            node = node.join(&first.invite());
        }
        all.push(node.start().await?);
    }
    until("all know each other", || all.iter().all(|node| node.find_nodes(pred!()).len() == N)).await;
    Ok(all.try_into().unwrap())
}

fn folder(dirs: &str, n: usize) -> std::path::PathBuf {
    std::env::temp_dir().join(format!("net-sdk-{dirs}-{}", std::process::id())).join(n.to_string())
}

/// Ends nodes, and removes the directories of this name.
async fn end(all: &[Mesh], dirs: Option<&str>) {
    for node in all {
        soon("shutdown", node.shutdown_within(Duration::from_millis(100))).await;
    }
    _ = dirs.map(fresh);
}

async fn sum(from: &Mesh, of: &Hosted) -> Result<u64> {
    Ok(soon("an answer", from.daemon(of.id()).call(&())).await?)
}

async fn a_counter_moves_ten_times_while_events_flow(on: &str) -> Result<()> {
    let dirs = &format!("moves-ten-{on}");
    fresh(dirs);
    let all @ [a, b, c] = &nodes::<3>(Some(dirs)).await?;
    let _hosts = [a.hosts::<Total>().await?, b.hosts::<Total>().await?, c.hosts::<Total>().await?];
    let plant = c.channel("plant/*").open().await?;
    let mut totals = b.subscribe("total").after(Cursor::default()).await?;
    let total = a.host::<Total>("total").reads("plant/*").publishes("total").serves().durable();
    let total = soon("spawn", total.announces(caps().tag("sums")).spawn()).await?;
    let (daemon, mut published) = (a.daemon(total.id()), 0);
    for to in [b, c, a, c, b, a, b, c, a, b] {
        let (moved, to) = (daemon.clone(), to.id());
        let moving = rt::spawn(async move { moved.move_to(to).await });
        while !moving.is_finished() {
            plant.publish("plant/7", &1)?;
            published += 1;
            rt::sleep(Duration::from_millis(1)).await;
        }
        moving.await.unwrap()?;
        assert_eq!(soon("its host", daemon.host()).await?, to);
    }
    let mut heard = Vec::new();
    while heard.len() < published {
        match soon("a total", totals.next()).await.unwrap() {
            Item::Event(event) => heard.push(event.json::<usize>()?),
            item => assert!(!matches!(item, Item::Lost { .. }), "{item:?}"),
        }
    }
    heard.sort_unstable();
    assert!(heard.into_iter().eq(1..=published), "each once");
    assert_eq!(sum(c, &total).await?, published as u64);
    assert_eq!(total.tell(&1).await, Err(DaemonError::Moved { to: b.id() }));
    let there = soon("a list", c.daemons_of(b.id())).await?;
    assert!(matches!(&there[..], [about] if (about.id, about.moves) == (total.id(), 10)), "{there:?}");
    until("its tags are where it is", || c.find_nodes(pred!(sums)).iter().map(|it| it.id).eq([b.id()])).await;
    end(all, Some(dirs)).await;
    Ok(())
}

async fn only_what_changed_travels_during_the_pause(_: &str) -> Result<()> {
    let [a, b] = nodes(None).await?;
    let host = b.hosts::<Total>().await?;
    let total = a.host::<Total>("total").serves().spawn().await?;
    soon("a large state", a.call::<u64>("total", &(5 << 10))).await?;
    let (mut moving, mut seen, mut sent, mut before, mut told) = (total.move_to(b.id()), Vec::new(), 0, 0, 0);
    while let Some(progress) = soon("progress", moving.next()).await {
        match progress {
            Progress::Transfer { sent: so_far, .. } => sent = so_far,
            _ => seen.push(progress),
        }
        if progress == Progress::Replay {
            before = sent;
        }
        // That counts, or it is told that it does not.
        told += u64::from(soon("tell", total.tell(&1)).await.is_ok());
    }
    moving.await?;
    use Progress::{Complete, Cutover, Replay, Restore, Snapshot};
    assert_eq!(seen, [Snapshot, Restore, Replay, Cutover, Complete]);
    assert!(before > 5 << 20 && sent - before < 1 << 20, "{before} bytes before the pause, {sent} in all");
    assert_eq!((sum(&a, &total).await?, host.arrival().await.id()), (told, total.id()));
    assert_eq!(soon("its end", total.ended()).await, DaemonError::Moved { to: b.id() });
    Ok(())
}

async fn a_refusal_says_why_and_the_daemon_runs_on(on: &str) -> Result<()> {
    let [a, b] = nodes(None).await?;
    let total = a.host::<Total>("total").reads("plant/7").serves().needs("memory_mb", 64).on(pred!(!tiny));
    let total = total.spawn().await?;
    let mut told = 0;
    let mut fails = async |why: Failure| {
        assert_eq!(soon("a move", total.move_to(b.id())).await, Err(DaemonError::Move { to: b.id(), why }));
        told += 1;
        total.tell(&1).await?;
        assert_eq!(sum(&a, &total).await?, told);
        Ok::<_, net_sdk::Error>(())
    };
    fails(Refusal::NoKind.into()).await?;
    let host = b.hosts::<Total<1>>().offers("memory_mb", 64).await?;
    fails(Refusal::OlderVersion.into()).await?;
    drop(host);
    fails(Refusal::NoKind.into()).await?;
    let host = b.hosts::<Total>().offers("memory_mb", 63).await?;
    fails(Refusal::NoRoom("memory_mb".into()).into()).await?;
    drop(host);
    let host = b.hosts::<Total>().rule(|it| Err(format!("not `{}`", it.name))).await?;
    fails(Refusal::Rule("not `total`".into()).into()).await?;
    drop(host);
    // It cannot read the state of the version before.
    let host = b.hosts::<Total<3>>().offers("memory_mb", 64).await?;
    let why = "cannot read the state of `total`: it has version 2, not 3: write `migrate`";
    fails(Refusal::Cannot(why.into()).into()).await?;
    drop(host);
    let _host = b.hosts::<Total>().offers("memory_mb", 64).await?;
    let other = b.host::<Total>("total").spawn().await?;
    fails(Refusal::NameTaken.into()).await?;
    other.stop().await?;
    b.announce(caps().tag("tiny")).await?;
    fails(Refusal::Unfit("!tiny".into()).into()).await?;
    b.announce(caps()).await?;
    for (by, name, right, why) in [
        (&b, "plant/*", Right::Read, Refusal::NoRight("plant/7".into()).into()),
        (&b, "total", Right::Host, Refusal::NoRight("total".into()).into()),
        (&a, "total", Right::Host, Failure::Barred),
    ] {
        by.guard(name, Guard::new([right]).by(by.id())).await?;
        fails(why).await?;
        by.guard(name, Guard::new([])).await?;
    }
    let dirs = &format!("moves-refused-{on}");
    let c = Mesh::builder().bind("127.0.0.1:0").dir(fresh(dirs)).join(&b.invite()).start().await?;
    _ = soon("connect", c.connect(b.ticket())).await?;
    let kept = c.host::<Total>("kept").durable().spawn().await?;
    let why = Refusal::NoDirectory.into();
    assert_eq!(soon("a move", kept.move_to(b.id())).await, Err(DaemonError::Move { to: b.id(), why }));
    // No refusal has kept any room.
    soon("a move", total.move_to(b.id())).await?;
    end(&[c], Some(dirs)).await;
    Ok(())
}

async fn a_daemon_has_its_host_offer_nothing_that_its_sender_may_not(_: &str) -> Result<()> {
    let [a, b] = nodes(None).await?;
    let _host = b.hosts::<Total>().await?;
    b.guard("orders", Guard::new([Right::Host]).by(b.id())).await?;
    for (name, tags) in [
        ("serves", caps().tag("nrpc:orders")),
        ("keeps", caps().tag("replica:orders")),
        ("publishes", caps().only_for("acme", caps().tag("chan:orders"))),
    ] {
        let total = a.host::<Total>(name).announces(tags).spawn().await?;
        let why = Refusal::NoRight("orders".into()).into();
        assert_eq!(soon("a move", total.move_to(b.id())).await, Err(DaemonError::Move { to: b.id(), why }));
    }
    Ok(())
}

async fn a_move_is_cancelled_before_its_commit_only(_: &str) -> Result<()> {
    let [a, b] = nodes(None).await?;
    let _host = b.hosts::<Total>().await?;
    let total = a.host::<Total>("total").serves().spawn().await?;
    let moving = total.move_to(b.id());
    moving.cancel();
    assert_eq!(soon("its end", moving).await, Err(DaemonError::Move { to: b.id(), why: Failure::Cancelled }));
    total.tell(&7).await?;
    let mut moving = total.move_to(b.id());
    while soon("progress", moving.next()).await.unwrap() != Progress::Cutover {}
    moving.cancel();
    soon("its end", moving).await?;
    assert_eq!((sum(&a, &total).await?, total.is_here()), (7, false));
    Ok(())
}

async fn ask(from: &Mesh, to: EntityId, request: Request) -> Result<Answer> {
    let answer = soon("an answer", from.connect(to).await?.call_bytes(SERVICE, request.to_vec())).await?;
    Ok(Answer::decode_exact(&answer).unwrap())
}

async fn who_was_not_given_a_daemon_can_do_nothing_with_it(_: &str) -> Result<()> {
    let [a, b, operator, stranger] = nodes(None).await?;
    let host = b.hosts::<Total>().await?;
    let total = a.host::<Total>("total").serves().operator(operator.id()).spawn().await?;
    let _own = stranger.hosts::<Total>().await?;
    let daemon = stranger.daemon(total.id());
    assert_eq!(soon("a move", daemon.move_to(stranger.id())).await, Err(DaemonError::NotOperator));
    assert_eq!(soon("a stop", daemon.stop()).await, Err(DaemonError::NotOperator));
    // It may see the chain, and tries what can be done with that.
    let Answer::Owned { chain, .. } = ask(&stranger, a.id(), Request::Where(total.id())).await? else {
        panic!()
    };
    let terms = Terms { kind: "Total".into(), ..Terms::default() };
    let offer = |chain: &Chain| Offer { attempt: 1, chain: chain.clone(), terms: terms.clone() };
    assert_eq!(
        ask(&stranger, b.id(), Request::Offer(offer(&chain))).await?,
        Answer::Refused(Refusal::NotOwner)
    );
    let forged = chain.give(&a.mesh_id(), &identity(3), 0, Deed { epoch: 2, owner: b.id(), ..chain.deed() });
    assert!(ask(&stranger, b.id(), Request::Own(offer(&forged))).await.is_err());
    let cancel = Request::Cancel { daemon: total.id(), attempt: 1 };
    assert_eq!(ask(&stranger, a.id(), cancel).await?, Answer::Refused(Refusal::Unknown));
    // One of the same name is not it.
    let twin = stranger.host::<Total>("total").serves().spawn().await?;
    twin.tell(&100).await?;
    total.tell(&7).await?;
    assert_eq!((sum(&stranger, &total).await?, host.daemons().len()), (7, 0));
    let daemon = operator.daemon(total.id());
    soon("a move", daemon.move_to(b.id())).await?;
    let there = host.arrival().await;
    soon("a stop", daemon.stop()).await?;
    assert_eq!(soon("its end", there.ended()).await, DaemonError::Ended);
    // What gave it to that node does not bring it back.
    let Answer::Owned { chain, runs: false } = ask(&a, b.id(), Request::Where(total.id())).await? else {
        panic!()
    };
    assert_eq!(
        (ask(&a, b.id(), Request::Own(offer(&chain))).await?, host.daemons().len()),
        (Answer::Live, 0)
    );
    Ok(())
}

async fn daemons_go_where_there_is_room(_: &str) -> Result<()> {
    let [a, b, c, d] = nodes(None).await?;
    let hosts = [b.hosts::<Total>().offers("cores", 4).await?, c.hosts::<Total>().offers("cores", 2).await?];
    until("hosts are known", || a.find_nodes(pred!(host("Total"))).len() == 2).await;
    let worker = |n: u32| a.host::<Total>(format!("worker/{n}")).serves().needs("cores", 2);
    let why = worker(0).why().await;
    assert_eq!(why[..2], [(b.id(), Ok(500)), (c.id(), Ok(0))]);
    assert!(why.contains(&(d.id(), Err(Refusal::NoKind.into()))), "{why:?}");
    // All at once: they go by the same news.
    let spawning: Vec<_> = (0..3).map(|n| rt::spawn(worker(n).spawn_elsewhere())).collect();
    let mut workers = Vec::new();
    for spawned in spawning {
        workers.push(soon("spawn", spawned).await.unwrap()?);
    }
    assert_eq!(hosts.each_ref().map(|host| host.daemons().len()), [2, 1]);
    let Err(DaemonError::Unplaced(mut out)) = soon("spawn", worker(3).spawn_elsewhere()).await else {
        panic!()
    };
    let full = || Failure::from(Refusal::NoRoom("cores".into()));
    let mut expected = [(b.id(), full()), (c.id(), full()), (d.id(), Refusal::NoKind.into())];
    out.sort();
    expected.sort();
    assert_eq!(out, expected);
    let free = soon("its host", workers[0].host()).await?;
    soon("a stop", workers[0].stop()).await?;
    assert_eq!(soon("spawn", worker(3).spawn_on(free)).await?.call::<u64>(&()).await?, 0);
    Ok(())
}

async fn a_host_goes_on_with_what_it_was_given_unless_that_was_stopped(on: &str) -> Result<()> {
    let dirs = &format!("moves-lives-{on}");
    fresh(dirs);
    let mut first = None;
    for life in 0..3 {
        let all @ [a, b] = &nodes::<2>(Some(dirs)).await?;
        let host = b.hosts::<Total>().await?;
        let total = soon("spawn", a.host::<Total>("total").serves().durable().spawn()).await?;
        assert_eq!((*first.get_or_insert(total.id()), total.is_here()), (total.id(), life == 0));
        assert_eq!(host.daemons().len(), usize::from(life == 1));
        if life == 0 {
            total.tell(&7).await?;
            soon("a move", total.move_to(b.id())).await?;
        }
        // Who means a daemon of its own does not get that of another node, whether that runs or not.
        let same = b.host::<Total>("total").serves().durable();
        let own = soon("spawn", same.clone().spawn()).await;
        assert!(matches!(own, Err(DaemonError::Settings(_))), "{own:?}");
        if life == 2 {
            let wider = soon("spawn", same.clone().operator(a.id()).reads("vault").spawn()).await;
            assert!(matches!(wider, Err(DaemonError::Settings(_))), "{wider:?}");
        }
        let stopped = if life == 2 { Some(same.operator(a.id()).spawn().await?) } else { None };
        assert_eq!(sum(a, &total).await?, 7);
        if life == 1 {
            soon("a stop", a.daemon(total.id()).stop()).await?;
        }
        drop(stopped);
        end(all, (life == 2).then_some(dirs.as_str())).await;
    }
    Ok(())
}

async fn another_daemon_starts_from_an_image(_: &str) -> Result<()> {
    let [a] = nodes(None).await?;
    let plant = a.channel("plant/7").open().await?;
    let spawning = || a.host::<Total>("total").reads("plant/7").publishes("total").serves();
    let total = spawning().spawn().await?;
    plant.publish("plant/7", &5)?;
    while sum(&a, &total).await? < 5 {}
    let image = total.image()?;
    total.stop().await?;
    plant.publish("plant/7", &2)?;
    assert!(matches!(spawning().starting_from("nothing").spawn().await, Err(DaemonError::State { .. })));
    let again = spawning().starting_from(image).spawn().await?;
    while sum(&a, &again).await? < 7 {}
    assert_eq!(
        (sum(&a, &again).await?, again.id() == total.id()),
        (7, false),
        "it goes on behind what the image has"
    );
    Ok(())
}

async fn a_fork_begins_as_its_parent_is_and_names_it(_: &str) -> Result<()> {
    let [a, b] = nodes(None).await?;
    let _host = b.hosts::<Total>().await?;
    let total = a.host::<Total>("total").publishes("total").serves().spawn().await?;
    total.tell(&7).await?;
    assert_eq!(sum(&a, &total).await?, 7);
    let fork = soon("spawn", total.fork::<Total>("other").await?.spawn_on(b.id())).await?;
    total.tell(&1).await?;
    assert_eq!((soon("an answer", fork.call::<u64>(&())).await?, sum(&a, &total).await?), (7, 8));
    assert_eq!(soon("its parent", b.daemon(fork.id()).parent()).await?, Some(total.id()));
    assert_eq!(soon("its parent", b.daemon(total.id()).parent()).await?, None);
    total.stop().await?;
    assert!(matches!(total.fork::<Total>("late").await, Err(DaemonError::Ended)));
    Ok(())
}

async fn a_host_takes_no_more_of_a_creator_of_whom_it_remembers_too_much(on: &str) -> Result<()> {
    let dirs = &format!("moves-quota-{on}");
    fresh(dirs);
    let all @ [a, b, c] = &nodes::<3>(Some(dirs)).await?;
    // A title of some hundred bytes costs more than this, and less than four times as much.
    let _host = b.hosts::<Total>().remembers(16 << 10).await?;
    let spawn = |by: &Mesh, name: &str| by.host::<Total>(name.to_owned()).durable().spawn_on(b.id());
    let first = soon("spawn", spawn(a, "first")).await?;
    let _second = soon("those that run do not count", spawn(a, "second")).await?;
    soon("a stop", first.stop()).await?;
    let why = Refusal::NoRoom("titles".into()).into();
    assert_eq!(soon("spawn", spawn(a, "third")).await.err(), Some(DaemonError::Move { to: b.id(), why }));
    let _other = soon("another creator", spawn(c, "third")).await?;
    end(all, Some(dirs)).await;
    Ok(())
}

async fn a_replica_that_ends_is_replaced(_: &str) -> Result<()> {
    let [a, b, c] = nodes(None).await?;
    let hosts = [b.hosts::<Total>().await?, c.hosts::<Total>().await?];
    until("hosts are known", || a.find_nodes(pred!(host("Total"))).len() == 2).await;
    let durable = a.host::<Total>("total").durable().replicas(2).await;
    assert!(matches!(durable, Err(DaemonError::Settings(_))), "{durable:?}");
    let group = soon("a group", a.host::<Total>("total").serves().replicas(3)).await?;
    assert_eq!(group.health(), Health::Degraded(1));
    assert!(matches!(group.trouble(), Some(DaemonError::Unplaced(_))), "{:?}", group.trouble());
    let first = hosts[0].arrival().await;
    first.stop().await?;
    assert_ne!(soon("another one", hosts[0].arrival()).await.id(), first.id());
    assert_eq!(soon("an answer", a.call::<u64>("total", &())).await?, 0);
    soon("its end", group.stop()).await?;
    assert!(hosts.iter().all(|host| host.daemons().is_empty()));
    Ok(())
}

/// Has another megabyte of state after each call.
#[cfg(feature = "tokio")]
#[derive(Default, Serialize, Deserialize)]
struct Restless(u32, String);

#[cfg(feature = "tokio")]
impl Daemon for Restless {
    fn handle(&mut self, cx: &mut Cx, _: Event) {
        *self = Self(self.0 + 1, format!("{:1000}", self.0).repeat(1_000));
        cx.answer(&self.0);
    }
}

/// A node that forgot that a daemon has left would start another one.
#[cfg(feature = "tokio")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn titles_outlive_the_files_in_which_they_were_written() -> Result<()> {
    let dirs = "moves-titles";
    fresh(dirs);
    let oldest = || {
        let files = std::fs::read_dir(folder(dirs, 0).join("net-daemons")).unwrap();
        files.map(|file| file.unwrap().file_name()).min()
    };
    let mut first = None;
    for life in 0..2 {
        let all @ [a, b] = &nodes::<2>(Some(dirs)).await?;
        let _host = b.hosts::<Total>().await?;
        let leaves = a.host::<Total>("leaves").durable().spawn().await?;
        let stays = a.host::<Total>("stays").serves().durable().spawn().await?;
        if life == 0 {
            stays.tell(&7).await?;
            soon("a move", leaves.move_to(b.id())).await?;
            let (_restless, before) =
                (a.host::<Restless>("restless").serves().durable().spawn().await?, oldest());
            while oldest() == before {
                assert!(soon("an answer", a.call::<u32>("restless", &())).await? < 500, "no file is removed");
            }
        }
        let ids = (leaves.id(), stays.id());
        assert_eq!((*first.get_or_insert(ids), leaves.is_here(), sum(a, &stays).await?), (ids, false, 7));
        end(all, (life == 1).then_some(dirs)).await;
    }
    Ok(())
}
