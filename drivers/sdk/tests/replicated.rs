//! Replicated logs on real sockets and disks. Every case runs on every runtime.

use std::path::Path;

use net_sdk::db::NetDb;
use net_sdk::log::{Entry, Start};
use net_sdk::{Invite, LogError, Mesh, ReplicatedLog, Result, rt};

use crate::common::{fresh, identity, soon, until};

on_every_runtime! {
    a_database_goes_on_without_its_leader_who_then_catches_up
    a_new_member_gets_a_database_whose_first_records_are_gone
    what_cannot_be_opened_says_why
    no_empty_log_is_founded_beside_snapshots_and_their_records_can_be_put_back
}

async fn node(dir: &Path, n: u8, invite: Option<&Invite>) -> Result<Mesh> {
    let builder = Mesh::builder().bind("127.0.0.1:0").identity(identity(n)).dir(dir.join(n.to_string()));
    invite.into_iter().fold(builder, |builder, invite| builder.join(invite)).start().await
}

async fn open(mesh: Mesh) -> Result<(Mesh, ReplicatedLog, NetDb)> {
    let log = mesh.log("Tasks/all").voters((0..3).map(|n| identity(n).id())).open().await?;
    let db = NetDb::on(&log).await?;
    Ok((mesh, log, db))
}

async fn a_database_goes_on_without_its_leader_who_then_catches_up(on: &str) -> Result<()> {
    let dir = fresh(&format!("replicated-{on}"));
    let first = node(&dir, 0, None).await?;
    let invite = first.invite();
    let nodes = [first, node(&dir, 1, Some(&invite)).await?, node(&dir, 2, Some(&invite)).await?];
    let mut all = Vec::new();
    for opening in nodes.map(|node| rt::spawn(open(node))) {
        all.push(soon("open", opening).await.expect("no panic")?);
    }
    soon("elect", all[0].1.elect(identity(2).id())).await?;
    let (leader, _, db) = all.remove(2);
    let plants = soon("a task", db.tasks().create("water the plants")).await?;
    // It has a snapshot when it comes back.
    db.fold().close().await;
    soon("shutdown", leader.shutdown()).await;

    soon("a task", all[0].2.tasks().create("feed the cat")).await?;
    soon("a change", all[1].2.tasks().complete(plants)).await?;

    let (back, log, db) = soon("open", open(node(&dir, 2, Some(&invite)).await?)).await?;
    let latest = soon("the latest", log.latest()).await?;
    let state = soon("the state", db.fold().after(latest)).await?;
    assert_eq!(state.tasks.open().map(|task| &*task.title).collect::<Vec<_>>(), ["feed the cat"]);
    drop(state);
    all.push((back, log, db));
    for (mesh, _, db) in all {
        soon("close", db.close()).await;
        soon("shutdown", mesh.shutdown()).await;
    }
    std::fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn a_new_member_gets_a_database_whose_first_records_are_gone(on: &str) -> Result<()> {
    let dir = fresh(&format!("replicated-trimmed-{on}"));
    let open = |mesh: &Mesh| mesh.log("tasks").voters([identity(0).id()]).keep(128 << 10).open();
    let first = node(&dir, 0, None).await?;
    let log = soon("open", open(&first)).await?;
    let db = NetDb::on(&log).await?;
    let has_first_file = || {
        let mut files = std::fs::read_dir(dir.join("0/net-logs/tasks")).unwrap();
        files.any(|file| file.unwrap().file_name().to_string_lossy().starts_with("00000001-"))
    };
    for _ in 0..40 {
        soon("a task", db.tasks().create("x".repeat(16 << 10))).await?;
    }
    until("it trims", || !has_first_file()).await;

    let second = node(&dir, 1, Some(&first.invite())).await?;
    // Who is no member gets the snapshot: each record behind it is one more task.
    let remote = soon("connect", second.connect(first.ticket())).await?.log("tasks");
    let snapshot = soon("a snapshot", remote.snapshot::<net_sdk::db::Models>()).await?;
    let net_sdk::RemoteState { state: models, through, .. } = snapshot.expect("records are gone");
    assert_eq!(models.tasks.len() as u64 + log.last() - through, 40);

    let new = soon("open", open(&second)).await?;
    let copy = soon("the database", NetDb::on(&new)).await?;
    let latest = soon("the latest", new.latest()).await?;
    assert_eq!(soon("the state", copy.fold().after(latest)).await?.tasks.len(), 40);
    assert!(matches!(new.tail(Start::At(1)).next().await?, Entry::Lost { .. }));
    for (mesh, db) in [(second, copy), (first, db)] {
        soon("close", db.close()).await;
        soon("shutdown", mesh.shutdown()).await;
    }
    std::fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn what_cannot_be_opened_says_why(on: &str) -> Result<()> {
    let dir = fresh(&format!("replicated-refused-{on}"));
    let why = |opened: std::result::Result<ReplicatedLog, LogError>| opened.expect_err("refused").to_string();
    let homeless = Mesh::builder().bind("127.0.0.1:0").start().await?;
    assert!(why(homeless.log("orders").open().await).contains("no directory"));
    let mesh = node(&dir, 0, None).await?;
    assert!(why(mesh.log("orders/*").open().await).contains("1 to 64 bytes"));
    assert!(why(mesh.log("orders").replicas(8).open().await).contains("1 to 7 voters, not 8"));
    assert!(why(mesh.log("orders").voters([mesh.id(); 2]).open().await).contains("twice"));
    assert!(why(mesh.log("none").recover().await).contains("no copy"));
    let log = soon("open", mesh.log("orders").replicas(1).open()).await?;
    assert!(why(mesh.log("orders").open().await).contains("open already"));
    soon("a record", log.append("mine")?).await?;
    soon("shutdown", mesh.shutdown()).await;

    let other = node(&dir, 1, None).await?;
    std::fs::rename(dir.join("0/net-logs"), dir.join("1/net-logs")).unwrap();
    assert!(why(other.log("orders").open().await).contains("of another node"));
    soon("shutdown", other.shutdown()).await;
    std::fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn no_empty_log_is_founded_beside_snapshots_and_their_records_can_be_put_back(on: &str) -> Result<()> {
    let dir = fresh(&format!("replicated-put-back-{on}"));
    let (mesh, folder) = (node(&dir, 0, None).await?, dir.join("0/net-logs/tasks"));
    let open = || soon("open", mesh.log("tasks").replicas(1).open());
    let log = open().await?;
    let db = NetDb::on(&log).await?;
    soon("a task", db.tasks().create("pay the rent")).await?;
    soon("close", db.close()).await;

    let paths = std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path());
    let files = paths.filter(|path| path.is_file());
    let backup = Vec::from_iter(files.map(|path| (std::fs::read(&path).unwrap(), path)));
    backup.iter().for_each(|(_, path)| std::fs::remove_file(path).unwrap());
    assert!(open().await.expect_err("refused").to_string().contains("has lost all its records"));

    backup.iter().for_each(|(bytes, path)| std::fs::write(path, bytes).unwrap());
    let log = open().await?;
    let db = NetDb::on(&log).await?;
    assert_eq!(soon("the tasks", db.tasks().read()).await?.open().count(), 1);
    soon("close", db.close()).await;
    soon("shutdown", mesh.shutdown()).await;
    std::fs::remove_dir_all(&dir).unwrap();
    Ok(())
}
