//! Daemons from a terminal.

use std::time::Duration;

use net_sdk::daemon::{About, Cx, Daemon, DaemonError, Event, Failure, Progress};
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
    let operator =
        last(&run(&["id", "--dir", &ops, "--json"]))["id"].as_str().expect("an id").parse().expect("an id");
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
    let operator =
        last(&run(&["id", "--dir", &ops, "--json"]))["id"].as_str().expect("an id").parse().expect("an id");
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
