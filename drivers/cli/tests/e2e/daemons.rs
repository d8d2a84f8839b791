//! Daemons from a terminal.

use std::time::Duration;

use net_sdk::daemon::{About, Cx, Daemon, DaemonError, Event, Failure, Health, Progress};
use net_sdk::{EntityId, Guard, Mesh, Right};
use serde::{Deserialize, Serialize};

use crate::common::{last, run, told};

#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, _: Event) {
        self.0 += 1;
        cx.log(format!("call {}", self.0));
        cx.answer(&self.0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn anybody_sees_a_daemon_and_its_operator_moves_and_stops_it() -> net_sdk::Result<()> {
    let dir = tempfile::tempdir().expect("a folder");
    let [ops, other] =
        ["ops", "other"].map(|name| dir.path().join(name).to_str().expect("UTF-8").to_string());
    let operator = operator(&ops);
    let a = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let b = Mesh::builder().bind("127.0.0.1:0").join(&a.invite()).start().await?;
    let host = b.hosts::<Count>().await?;
    let count = a.host::<Count>("count").reads("plant/*").serves().operator(operator).spawn().await?;
    assert_eq!(b.daemon(count.id()).call::<u64>(&()).await?, 1);
    let invite = a.invite().to_string();
    let net = |dir: &str, args: &[&str]| {
        run(&[&["daemon"], args, &["--to", &invite, "--dir", dir, "--json"]].concat())
    };

    let listed = last(&net(&other, &["ls"]));
    assert_eq!((&listed["host"], &listed["events"]), (&a.id().to_string().into(), &1.into()), "{listed}");
    assert_eq!(listed["inputs"], serde_json::json!([{"names": "plant/*", "waiting": 0, "lag_us": 0}]));
    assert_eq!(last(&net(&ops, &["logs", "count"]))["text"], "call 1");
    assert_eq!(net(&other, &["logs", "count"]).status.code(), Some(4));
    let best = told(&net(&other, &["why", "count"])).remove(0);
    assert_eq!((&best["node"], &best["free"]), (&b.id().to_string().into(), &999.into()), "{best}");
    assert_eq!(net(&other, &["stop", "count"]).status.code(), Some(4));
    let needless = net(&ops, &["move", "count", "--force"]);
    assert!(!needless.status.success() && count.is_here(), "one that runs is not forced");
    assert_eq!(last(&net(&ops, &["move", "count"]))["host"], b.id().to_string());
    assert_eq!(last(&net(&other, &["stats", &count.id().to_string()[..8]]))["moves"], 1);
    assert_eq!((net(&ops, &["stop", "count"]).status.code(), host.daemons().len()), (Some(0), 0));
    Ok(())
}

/// Makes the directory of an operator; its id.
fn operator(dir: &str) -> EntityId {
    last(&run(&["id", "--dir", dir, "--json"]))["id"].as_str().expect("an id").parse().expect("an id")
}

/// What is told of a node by `why`.
fn verdict(why: &[serde_json::Value], node: EntityId) -> &serde_json::Value {
    why.iter().find(|it| it["node"] == node.to_string()).unwrap_or_else(|| panic!("no {node} in {why:?}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_standby_is_seen_handed_over_and_stopped() -> net_sdk::Result<()> {
    let dir = tempfile::tempdir().expect("a folder");
    let ops = dir.path().join("ops").to_str().expect("UTF-8").to_string();
    let (operator, other) = (operator(&ops), Mesh::builder().bind("127.0.0.1:0").start().await?);
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        let node = Mesh::builder().bind("127.0.0.1:0").dir(dir.path().join(name));
        nodes.push(node.join(&other.invite()).start().await?);
    }
    let spawn = |node: &Mesh| {
        let like = node.host::<Count>("count").serves().operator(operator);
        like.standby(3).voters(nodes.iter().map(Mesh::id)).spawn()
    };
    let (a, b, c) = tokio::try_join!(spawn(&nodes[0]), spawn(&nodes[1]), spawn(&nodes[2]))?;
    a.move_to(nodes[0].id()).await?;
    assert_eq!(a.call::<u64>(&()).await?, 1);
    until(&nodes[0], nodes[0].id(), |it| it.voters == Some((3, 3))).await;
    let invite = other.invite().to_string();
    let net = |args: &[&str]| run(&[&["daemon"], args, &["--to", &invite, "--dir", &ops, "--json"]].concat());

    let listed = told(&net(&["ls"]));
    assert!(listed.len() == 1 && listed[0]["host"] == nodes[0].id().to_string(), "{listed:?}");
    assert_eq!(listed[0]["voters"], serde_json::json!([3, 3]));
    assert_eq!(last(&net(&["stats", "count"]))["events"], 1);
    let why = told(&net(&["why", "count"]));
    assert_eq!(verdict(&why, nodes[0].id())["runs"], true);
    assert!(nodes.iter().all(|node| verdict(&why, node.id())["why"].is_null()), "{why:?}");
    assert_eq!(verdict(&why, other.id())["why"], "it does not host this kind of daemon");
    assert_eq!(net(&["move", "count", &other.id().to_string()]).status.code(), Some(4), "it has no vote");
    let heir = nodes[1].id().to_string();
    assert_eq!(last(&net(&["move", "count", &heir]))["host"], heir);
    assert_eq!((b.call::<u64>(&()).await?, b.is_here()), (2, true));
    assert_eq!(net(&["stop", "count"]).status.code(), Some(0));
    let ended = async { tokio::join!(a.ended(), b.ended(), c.ended()) };
    let ended = tokio::time::timeout(Duration::from_secs(60), ended).await.expect("all members leave");
    assert_eq!(ended, (DaemonError::Ended, DaemonError::Ended, DaemonError::Ended));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn the_replicas_of_a_group_are_seen_together_and_moved_and_stopped_one_by_one() -> net_sdk::Result<()> {
    let dir = tempfile::tempdir().expect("a folder");
    let ops = dir.path().join("ops").to_str().expect("UTF-8").to_string();
    let (operator, keeper) = (operator(&ops), Mesh::builder().bind("127.0.0.1:0").start().await?);
    let mut hosts = Vec::new();
    for _ in 0..3 {
        let node = Mesh::builder().bind("127.0.0.1:0").join(&keeper.invite()).start().await?;
        hosts.push((node.id(), node.hosts::<Count>().await?));
    }
    let group = keeper.host::<Count>("pool").serves().operator(operator).replicas(2).await?;
    let replicas = || group.members().iter().map(|(it, host)| (it.id(), *host)).collect::<Vec<_>>();
    let whole = async |is: &dyn Fn() -> bool| {
        let waits = async {
            while group.health() != Health::Healthy || !is() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), waits).await.expect("it comes about");
    };
    whole(&|| true).await;
    let [(first, here), (_, there)] = replicas()[..] else { panic!("two run") };
    let free =
        hosts.iter().map(|(node, _)| *node).find(|node| ![here, there].contains(node)).expect("a third");
    let (invite, id) = (keeper.invite().to_string(), first.to_string());
    let net = |args: &[&str]| run(&[&["daemon"], args, &["--to", &invite, "--dir", &ops, "--json"]].concat());

    for args in [&["ls"][..], &["stats", "pool"]] {
        let listed = told(&net(args));
        let is_listed = |host: &EntityId| listed.iter().any(|it| it["host"] == host.to_string());
        assert!(listed.len() == 2 && [here, there].iter().all(is_listed), "{listed:?}");
    }
    assert_eq!(last(&net(&["stop", "pool"]))["error"], "2 daemons are called `pool`");
    let why = told(&net(&["why", &id]));
    assert_eq!(verdict(&why, there)["why"], "it has another daemon of this name");
    assert!(verdict(&why, here)["runs"] == true && verdict(&why, free)["why"].is_null(), "{why:?}");
    assert_eq!(last(&net(&["move", &id]))["host"], free.to_string());
    whole(&|| replicas().contains(&(first, free))).await;
    assert_eq!(net(&["stop", &id]).status.code(), Some(0));
    whole(&|| replicas().iter().all(|(daemon, _)| *daemon != first)).await;
    Ok(())
}

/// Asks a host until something is so of its daemon.
async fn until(mesh: &Mesh, host: EntityId, is: fn(&About) -> bool) {
    let asking = async { while !mesh.daemons_of(host).await.expect("it answers").iter().any(is) {} };
    tokio::time::timeout(Duration::from_secs(60), asking).await.expect("it comes about");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn it_says_that_a_daemon_is_refused_or_halted() -> net_sdk::Result<()> {
    let dir = tempfile::tempdir().expect("a folder");
    let a = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let b = Mesh::builder().bind("127.0.0.1:0").join(&a.invite()).start().await?;
    let _host = b.hosts::<Count>().await?;
    let plant = a.channel("plant/*").open().await?;
    // It joins in the background, and until then `a` knows no way to it.
    _ = b.connect(a.ticket()).await?;
    let _count = a.host::<Count>("count").reads("plant/*").spawn_on(b.id()).await?;
    let (invite, dir) = (a.invite().to_string(), dir.path().to_str().expect("UTF-8"));
    let net = |args: &[&str]| run(&[&["daemon"], args, &["--to", &invite, "--dir", dir]].concat());
    let text = |args: &[&str]| {
        let output = net(args);
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let has = |value: &serde_json::Value, words: &str| value.as_str().is_some_and(|it| it.contains(words));

    a.guard("plant/*", Guard::new([Right::Read]).by(b.id())).await?;
    plant.publish("plant/7", &7)?;
    until(&a, b.id(), |it| it.refused.is_some()).await;
    let (listed, words) = (last(&net(&["ls", "--json"])), "does not let this node read `plant/*`");
    assert!(has(&listed["refused"], words) && listed["halted"].is_null(), "{listed}");
    assert!(text(&["ls"]).contains(words));
    let stats = text(&["stats", "count"]);
    assert!(stats.contains(words) && !stats.contains("halted"), "{stats}");
    let verdicts = told(&net(&["why", "count", "--json"]));
    assert!(verdicts.iter().any(|it| it["runs"] == true && has(&it["refused"], words)), "{verdicts:?}");
    assert!(verdicts.iter().all(|it| it["runs"] == true || it["refused"].is_null()), "{verdicts:?}");

    b.guard("plant/*", Guard::new([Right::Read])).await?;
    until(&a, b.id(), |it| it.halt.is_some()).await;
    let (listed, words) = (last(&net(&["ls", "--json"])), "lacks `Right::Read` on `plant/*`");
    assert!(has(&listed["halted"], words), "{listed}");
    assert!(text(&["ls"]).contains("; halted: it runs for"));
    let stats = text(&["stats", "count"]);
    assert!(stats.lines().any(|row| row.contains("halted") && row.contains(words)), "{stats}");
    let verdicts = told(&net(&["why", "count", "--json"]));
    assert!(verdicts.iter().any(|it| it["runs"] == true && has(&it["why"], words)), "{verdicts:?}");
    Ok(())
}

/// On one thread, so the target is gone before it hears of the commit.
#[tokio::test]
async fn an_operator_forces_a_daemon_back_whose_target_is_gone() -> net_sdk::Result<()> {
    let dir = tempfile::tempdir().expect("a folder");
    let ops = dir.path().join("ops").to_str().expect("UTF-8").to_string();
    let operator = operator(&ops);
    let a = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let b = Mesh::builder().bind("127.0.0.1:0").join(&a.invite()).start().await?;
    let host = b.hosts::<Count>().await?;
    let count = a.host::<Count>("count").serves().operator(operator).spawn().await?;
    assert_eq!(b.daemon(count.id()).call::<u64>(&()).await?, 1);
    let mut moving = count.move_to(b.id());
    let (tells, committed) = tokio::sync::oneshot::channel();
    let outcome = tokio::spawn(async move {
        while moving.next().await.expect("it is committed") != Progress::Cutover {}
        drop(host);
        _ = tells.send(());
        moving.await
    });
    committed.await.expect("a commit");

    let invite = a.invite().to_string();
    let force =
        move || run(&["daemon", "move", "count", "--force", "--to", &invite, "--dir", &ops, "--json"]);
    let forced = tokio::task::spawn_blocking(force).await.expect("it runs");
    assert_eq!(forced.status.code(), Some(0), "{forced:?}");
    assert_eq!(last(&forced)["host"], a.id().to_string());
    assert_eq!(
        outcome.await.expect("it ends"),
        Err(DaemonError::Move { to: b.id(), why: Failure::Overruled })
    );
    assert_eq!(b.daemon(count.id()).call::<u64>(&()).await?, 2);
    Ok(())
}

#[cfg(target_os = "linux")]
#[test]
fn each_benchmark_of_daemons_has_its_figure() {
    let rows =
        [("tell", "delivered"), ("idle", "memory_bytes"), ("move", "pause_bytes"), ("floor", "p50_us")];
    std::thread::scope(|scope| {
        for (work, figure) in rows {
            scope.spawn(move || {
                let output = run(&["bench", "daemon", work, "--count", "100", "--seconds", "1", "--json"]);
                assert_eq!(output.status.code(), Some(0), "{output:?}");
                let told = last(&output);
                assert!(told[figure].as_u64() > Some(0), "{told}");
            });
        }
    });
}
