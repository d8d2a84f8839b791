//! Tasks and memories. Every case runs on every runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use crate::common::{fresh, soon};
use futures_util::FutureExt;
use net_sdk::Result;
use net_sdk::db::{NetDb, Status};
use net_sdk::fold::FoldError;

on_every_runtime! {
    tasks_do_what_they_say
    memories_do_what_they_say
    who_watches_tasks_is_not_asked_about_memories
    everything_is_there_again
    another_log_is_no_database
    a_second_database_on_a_log_leaves_the_first_alone
    a_database_of_the_first_version_is_read
}

async fn tasks_do_what_they_say(_: &str) -> Result<()> {
    let db = NetDb::memory().await?;
    let tasks = db.tasks();
    let mut open = tasks.watch(|tasks| tasks.open().map(|task| task.title.clone()).collect::<Vec<_>>());
    assert!(soon("the first answer", open.next()).await?.is_empty());
    let [plants, cat] = [tasks.create("water the plants").await?, tasks.create("feed the cat").await?];
    assert!(plants < cat);
    tasks.rename(cat, "feed both cats").await?;
    tasks.complete(plants).await?;

    let now = tasks.read().await?;
    let task = now.get(&plants).expect("it is there");
    assert_eq!((task.id, &task.title[..], task.status), (plants, "water the plants", Status::Done));
    assert!(task.created > Duration::ZERO && task.updated >= task.created);
    assert!(now.done().eq([task]) && now.containing("Plants").eq([task]));
    assert_eq!(now.open().next().expect("the cats").title, "feed both cats");
    assert_eq!(now.updated_since(Duration::ZERO).count(), 2);
    drop(now);

    while soon("the next answer", open.next()).await? != ["feed both cats"] {}
    tasks.delete(cat).await?;
    while !soon("the last answer", open.next()).await?.is_empty() {}
    for late in [tasks.delete(cat).await, tasks.complete(cat).await, tasks.rename(cat, "no").await] {
        assert!(matches!(&late, Err(FoldError::Skipped { why, .. }) if why.contains("no task")), "{late:?}");
    }
    Ok(())
}

async fn memories_do_what_they_say(_: &str) -> Result<()> {
    let db = NetDb::memory().await?;
    let memories = db.memories();
    let code = memories.store("the door's code is 7", &["house", "secret"], "Ada").await?;
    let boiler = memories.store("the boiler is loud", &["house"], "Bob").await?;
    memories.pin(code).await?;
    memories.retag(boiler, &["repair"]).await?;
    memories.rewrite(boiler, "the boiler is quiet").await?;

    let now = memories.read().await?;
    let ids = |found: &mut dyn Iterator<Item = &net_sdk::db::Memory>| found.map(|m| m.id).collect::<Vec<_>>();
    assert_eq!(ids(&mut now.tagged("house")), [code]);
    assert_eq!(ids(&mut now.tagged("repair")), [boiler]);
    assert_eq!(ids(&mut now.tagged_any(&["repair", "secret", "house"])), [code, boiler]);
    assert_eq!(ids(&mut now.tagged_all(&["house", "secret"])), [code]);
    assert!(now.tagged_all(&["house", "repair"]).next().is_none());
    assert_eq!(ids(&mut now.containing("BOILER")), [boiler]);
    assert_eq!(ids(&mut now.by_source("Ada")), [code]);
    assert_eq!(ids(&mut now.pinned()), [code]);
    assert_eq!(ids(&mut now.updated_since(Duration::ZERO)).len(), 2);
    assert_eq!(now.get(&boiler).expect("it is there").content, "the boiler is quiet");
    drop(now);

    memories.unpin(code).await?;
    memories.delete(boiler).await?;
    let now = memories.read().await?;
    assert!(now.pinned().next().is_none() && now.len() == 1);
    drop(now);
    assert!(matches!(memories.pin(boiler).await, Err(FoldError::Skipped { .. })));
    Ok(())
}

async fn who_watches_tasks_is_not_asked_about_memories(_: &str) -> Result<()> {
    let (db, asked) = (NetDb::memory().await?, Arc::new(AtomicU32::new(0)));
    let count = asked.clone();
    let mut tasks = db.tasks().watch(move |tasks| {
        count.fetch_add(1, Relaxed);
        tasks.len()
    });
    assert_eq!(soon("the first answer", tasks.next()).await?, 0);
    for _ in 0..3 {
        db.memories().store("the boiler is loud", &[], "").await?;
        assert!(tasks.next().now_or_never().is_none(), "no task changed");
    }
    assert_eq!(asked.load(Relaxed), 1);
    db.tasks().create("repair the boiler").await?;
    assert_eq!(soon("the next answer", tasks.next()).await?, 1);
    Ok(())
}

/// What all tasks and memories say.
async fn texts(db: &NetDb) -> Result<Vec<String>> {
    let now = db.read().await?;
    let mut texts: Vec<_> = now.tasks.iter().map(|(_, task)| task.title.clone()).collect();
    texts.extend(now.memories.iter().map(|(_, memory)| memory.content.clone()));
    Ok(texts)
}

async fn everything_is_there_again(on: &str) -> Result<()> {
    let [folder, saved, restored] =
        ["db", "saved", "restored"].map(|name| fresh(&format!("netdb-{name}-{on}")));
    for life in 0..3 {
        let db = soon("open", NetDb::open(&folder)).await?;
        assert_eq!(texts(&db).await?.len(), 2 * life);
        db.tasks().create(format!("task {life}")).await?;
        db.memories().store(format!("memory {life}"), &[], "").await?;
        soon("close", db.close()).await;
    }
    let db = soon("open", NetDb::open(&folder)).await?;
    let all = texts(&db).await?;
    soon("save", db.save(&saved)).await?;
    let later = db.tasks().create("too late").await?;
    soon("close", db.close()).await;
    for _ in 0..2 {
        // As often as somebody likes.
        let db = soon("restore", NetDb::restore(&saved, &restored)).await?;
        assert_eq!(texts(&db).await?, all);
        assert_eq!(db.tasks().create("on it goes").await?, later, "ids go on behind those that there are");
        soon("close", db.close()).await;
        std::fs::remove_dir_all(&restored).unwrap();
    }
    let mistyped = fresh(&format!("netdb-nothing-{on}"));
    let nothing = soon("restore", NetDb::restore(&mistyped, &restored)).await.unwrap_err();
    assert!(matches!(nothing, FoldError::Snapshot { .. }), "{nothing}");
    std::fs::remove_file(saved.join("fold-netdb/0")).unwrap();
    _ = std::fs::remove_file(saved.join("fold-netdb/1"));
    for _ in 0..2 {
        // Whoever mends it can open it at once.
        let gap = soon("a gap", NetDb::open(&saved)).await.unwrap_err();
        assert!(matches!(gap, FoldError::Gap { .. }), "{gap}");
    }
    for folder in [folder, saved, mistyped] {
        std::fs::remove_dir_all(folder).unwrap();
    }
    Ok(())
}

async fn another_log_is_no_database(on: &str) -> Result<()> {
    let folder = fresh(&format!("netdb-foreign-{on}"));
    let log = soon("open", net_sdk::Log::folder(&folder).open()).await?;
    log.append("an order")?.await?;
    soon("close", log.close()).await;
    for _ in 0..2 {
        let why = soon("open", NetDb::open(&folder)).await.unwrap_err();
        assert!(matches!(why, FoldError::NoDatabase { .. }), "{why}");
    }
    std::fs::remove_dir_all(folder).unwrap();
    Ok(())
}

async fn a_second_database_on_a_log_leaves_the_first_alone(_: &str) -> Result<()> {
    let log = net_sdk::Log::memory().open().await?;
    let db = soon("the first", NetDb::on(&log)).await?;
    let why = soon("the second", NetDb::on(&log)).await.unwrap_err();
    assert!(matches!(why, FoldError::InUse { .. }), "{why}");
    soon("a task", db.tasks().create("on it goes")).await?;
    Ok(())
}

/// It has a snapshot with a task and a memory, and behind that records with each kind of change.
async fn a_database_of_the_first_version_is_read(on: &str) -> Result<()> {
    let folder = fresh(&format!("netdb-first-{on}"));
    let kept = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/db");
    std::fs::create_dir_all(folder.join("fold-netdb")).unwrap();
    for file in ["00000001-0000000000000005-e5e76067cdfa5a89", "fold-netdb/0"] {
        std::fs::copy(kept.join(file), folder.join(file)).unwrap();
    }
    let db = soon("open", NetDb::open(&folder)).await?;
    let now = db.read().await?;
    let tasks = now.tasks.iter().map(|(_, task)| (task.id, &task.title[..], task.status));
    assert!(tasks.eq([(1, "saved", Status::Done), (5, "renamed", Status::Done)]), "{now:?}");
    let memories = now.memories.iter().map(|(_, memory)| {
        (memory.id, &memory.content[..], memory.tags.join(" "), &memory.source[..], memory.is_pinned)
    });
    assert!(
        memories.eq([(2, "saved", "a b".into(), "Ada", true), (10, "rewritten", "d".into(), "Bob", true)]),
        "{now:?}"
    );
    assert!(now.tasks.iter().all(|(_, task)| Duration::ZERO < task.created && task.created < task.updated));
    assert_eq!((now.through(), now.skipped().count()), (15, 0));
    drop(now);
    soon("close", db.close()).await;
    std::fs::remove_dir_all(folder).unwrap();
    Ok(())
}
