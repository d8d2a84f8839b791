//! State that is computed from logs. Every case runs on every runtime.

use std::future::poll_fn;
use std::ops::Range;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};
use std::task::{Context, Waker};
use std::time::Duration;

use crate::common::{fresh, soon};
use net_proto::log::{Part, Sizes};
use net_sdk::fold::{Fold, FoldError, Old};
use net_sdk::log::{Entry, Gone, Log, LogError, Refused, Start};
use net_sdk::{Result, rt};
use serde::{Deserialize, Serialize};

on_every_runtime! {
    a_writer_reads_its_own_record
    bad_records_are_told_and_in_nobodys_way
    a_refusal_that_is_forgotten_is_no_success
    a_panic_costs_one_record
    many_panics_cost_little_each
    one_name_is_one_state
    a_log_in_memory_has_what_a_state_needs
    a_state_goes_on_from_its_snapshot
    damaged_snapshots_cost_no_data
    records_that_a_backup_brings_back_are_applied
    a_backup_does_not_cost_what_was_migrated
    a_log_that_ends_before_its_snapshot_is_told
    a_state_that_cannot_be_read_again_gets_no_snapshot
    another_version_is_migrated_or_computed_anew
    who_keeps_a_state_holds_up_nobody
    a_watcher_misses_no_last_answer
    a_slow_watcher_can_have_each_answer
    a_watcher_that_the_log_left_behind_is_told
    what_the_log_lost_is_told
    a_full_log_keeps_what_somebody_needs
    a_copy_goes_on_by_itself
    a_state_that_opens_while_it_is_forgotten_keeps_its_records
}

#[derive(Debug, Serialize, Deserialize)]
enum Change {
    Add(i64),
    Refuse,
    Panic,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Sum {
    sum: i64,
    /// Positions of all that was added: none is missing, and none comes twice.
    added: Vec<u64>,
    /// Records that were applied since the last snapshot.
    #[serde(skip)]
    here: u32,
}

impl Fold for Sum {
    type Record = Change;
    const NAME: &'static str = "sum";
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, _: Duration, change: Change) -> Result<(), String> {
        match change {
            Change::Add(number) => {
                self.sum += number;
                self.added.push(position);
                self.here += 1;
                Ok(())
            }
            Change::Refuse => Err("as planned".into()),
            Change::Panic => {
                self.sum = i64::MIN;
                panic!("this one, too")
            }
        }
    }
}

async fn a_writer_reads_its_own_record(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-own-{on}"));
    for builder in [Log::memory(), Log::folder(&folder)] {
        let log = soon("open", builder.open()).await?;
        let sum = soon("fold", log.fold::<Sum>()).await?;
        let writers = (0..8).map(|_| {
            let sum = sum.clone();
            rt::spawn(async move {
                for _ in 0..50 {
                    let position = sum.append(&Change::Add(1))?.await?;
                    let state = sum.after(position).await?;
                    assert!(state.added.contains(&position) && state.through() >= position);
                }
                Ok::<_, FoldError>(())
            })
        });
        for writer in writers.collect::<Vec<_>>() {
            soon("a writer", writer).await.expect("no panic")?;
        }
        let state = sum.read().await?;
        assert!(state.sum == 400 && state.added.iter().copied().eq(1..=400), "{state:?}");
        drop(state);
        let late = sum.append_if(399, &Change::Add(1)).unwrap_err();
        assert_eq!(late, LogError::Refused(Refused::Changed(400)));
        let early = soon("an early question", sum.after(401)).await.unwrap_err();
        assert!(early == FoldError::NotYet { position: 401 } && early.is_retryable(), "{early}");
        soon("close", sum.close()).await;
        soon("close", log.close()).await;
        assert_eq!(soon("the last state", sum.read()).await?.sum, 400);
    }
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

async fn bad_records_are_told_and_in_nobodys_way(_: &str) -> Result<()> {
    let log = Log::memory().open().await?;
    let sum = log.fold::<Sum>().await?;
    sum.append(&Change::Add(1))?.await?;
    let refused = sum.append(&Change::Refuse)?.await?;
    assert_eq!(soon("the state with all of the log", sum.through(log.last())).await?.through(), refused);
    let foreign = log.append("no change at all")?.await?;
    let good = sum.append(&Change::Add(2))?.await?;
    let state = soon("the good one", sum.after(good)).await?;
    assert_eq!((state.sum, &state.added[..]), (3, &[1, good][..]));
    let skipped: Vec<_> = state.skipped().map(|skipped| skipped.positions.clone()).collect();
    assert_eq!(skipped, [refused..refused + 1, foreign..foreign + 1]);
    drop(state);
    let why = soon("the refused one", sum.after(refused)).await.unwrap_err();
    assert_eq!(why, FoldError::Skipped { position: refused, why: "as planned".into() });
    let why = soon("the foreign one", sum.after(foreign)).await.unwrap_err();
    assert!(matches!(why, FoldError::Skipped { .. }), "{why}");
    Ok(())
}

async fn a_refusal_that_is_forgotten_is_no_success(_: &str) -> Result<()> {
    let sum = Log::memory().open().await?.fold::<Sum>().await?;
    for _ in 0..1_025 {
        sum.append(&Change::Refuse)?;
        sum.append(&Change::Add(1))?;
    }
    assert_eq!(soon("the last", sum.after(2_050)).await?.sum, 1_025);
    assert_eq!(sum.after(1).await.err(), Some(FoldError::Forgotten { position: 1 }));
    assert!(sum.after(4).await.is_ok() && sum.read().await.is_ok());
    Ok(())
}

#[test]
#[ignore = "it takes some seconds"]
fn one_refused_record_among_a_million_keeps_nobody_waiting() -> Result<()> {
    smol::block_on(rt::enter(crate::common::smol_runtime(), async {
        let sum = Log::memory().open().await?.fold::<Sum>().await?;
        for position in 1..=1_000_000 {
            sum.append(if position == 1_000 { &Change::Refuse } else { &Change::Add(1) })?;
        }
        for position in 1..=1_000_000 {
            assert_eq!(sum.after(position).await.is_ok(), position != 1_000, "{position}");
        }
        Ok(())
    }))
}

async fn a_panic_costs_one_record(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-panic-{on}"));
    let log = soon("open", Log::folder(&folder).open()).await?;
    let sum = soon("fold", log.fold::<Sum>()).await?;
    sum.append(&Change::Add(1))?.await?;
    let bad = sum.append(&Change::Panic)?.await?;
    let good = sum.append(&Change::Add(2))?.await?;
    for life in 0..2 {
        let sum = if life == 0 { sum.clone() } else { soon("again", log.fold::<Sum>()).await? };
        let state = soon("the good one", sum.after(good)).await?;
        assert_eq!((state.sum, &state.added[..]), (3, &[1, good][..]));
        drop(state);
        let why = soon("the bad one", sum.after(bad)).await.unwrap_err();
        assert!(why.to_string().contains("this one, too"), "{why}");
        soon("close", sum.close()).await;
    }
    soon("close", log.close()).await;
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

async fn many_panics_cost_little_each(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-panics-{on}"));
    let log = soon("open", Log::folder(&folder).open()).await?;
    for number in 0..1_000 {
        let change = if number < 900 || number % 2 == 0 { Change::Add(1) } else { Change::Panic };
        log.typed(1).append(&change)?;
    }
    let sum = soon("fold", log.fold::<Sum>()).await?;
    let state = sum.read().await?;
    assert_eq!((state.sum, state.added.len()), (950, 950));
    assert!(state.here < 10, "it went on from behind the last one, not from the beginning: {}", state.here);
    drop(state);
    soon("close", sum.close()).await;
    soon("close", log.close()).await;
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

async fn one_name_is_one_state(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-twice-{on}"));
    for builder in [Log::memory(), Log::folder(&folder)] {
        let log = soon("open", builder.open()).await?;
        let sum = soon("fold", log.fold::<Sum>()).await?;
        let twice = soon("the same", log.fold::<Newer<2>>()).await.unwrap_err();
        assert_eq!(twice, FoldError::InUse { name: "sum" });
        let other = soon("another one", log.fold::<Last>()).await?;
        soon("close", other.close()).await;
        let position = sum.append(&Change::Add(1))?.await?;
        sum.after(position).await?;
        drop(sum);
        // That one may still be writing.
        let sum = soon("again", log.fold::<Sum>()).await?;
        assert_eq!(sum.read().await?.sum, 1);
        soon("close", sum.close()).await;
        soon("close", log.close()).await;
    }
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

async fn a_log_in_memory_has_what_a_state_needs(_: &str) -> Result<()> {
    let log = Log::memory().keep(2_000).open().await?;
    let sum = log.fold::<Sum>().await?;
    for number in 0..1_000 {
        // More than the log has room for come before the state has its turn, and again before it begins anew.
        sum.append(if number % 400 == 399 { &Change::Panic } else { &Change::Add(1) })?;
    }
    assert_eq!(soon("all", sum.after(1_000)).await?.sum, 998);
    soon("close", sum.close()).await;
    log.append("the next one")?.await?;
    let oldest = soon("the oldest", log.tail(Start::At(1)).next()).await?;
    assert!(matches!(oldest, Entry::Lost { .. }), "nobody needs them any more");
    Ok(())
}

/// Adds ones, and closes everything: what was in the state, and how many records had to be applied to open it.
async fn live<F: Fold<Record = Change>>(folder: &Path, count: u32) -> Result<F> {
    let log = soon("open", Log::folder(folder).open()).await?;
    let fold = soon("fold", log.fold::<F>()).await?;
    let state = fold.read().await?;
    let found = F::clone(&state);
    drop(state);
    for _ in 0..count {
        fold.append(&Change::Add(1))?.await?;
    }
    // So the last snapshot has them all.
    drop(soon("all records", fold.through(log.last())).await?);
    soon("close", fold.close()).await;
    soon("close", log.close()).await;
    Ok(found)
}

async fn a_state_goes_on_from_its_snapshot(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-snapshot-{on}"));
    for life in 0..4 {
        let found = live::<Sum>(&folder, 10).await?;
        assert!(found.sum == 10 * life && found.here == 0, "{found:?}");
        assert!(found.added.iter().copied().eq(1..=10 * life as u64));
    }
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

async fn damaged_snapshots_cost_no_data(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-damage-{on}"));
    for _ in 0..3 {
        live::<Sum>(&folder, 10).await?;
    }
    for files in [&["0"][..], &["1"], &["0", "1"]] {
        for file in files {
            let file = folder.join("fold-sum").join(file);
            let bytes = std::fs::read(&file).unwrap();
            std::fs::write(&file, &bytes[..bytes.len() / 2]).unwrap();
        }
        let found = live::<Sum>(&folder, 0).await?;
        assert!(found.sum == 30 && found.added.iter().copied().eq(1..=30), "{files:?}: {found:?}");
    }
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

/// The same as [`Sum`], and content with what the disk has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Lenient(Sum);

impl Fold for Lenient {
    type Record = Change;
    const NAME: &'static str = "lenient";
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, time: Duration, change: Change) -> Result<(), String> {
        self.0.apply(position, time, change)
    }

    fn can_miss(&self, _: &Range<u64>, _: Gone) -> bool {
        true
    }
}

/// Damages the commit of a record, or mends it.
fn flip_commit(folder: &Path, position: u64) {
    let mut files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let file = files.find(|path| path.is_file() && !path.ends_with("lock")).expect("a file with records");
    let mut bytes = std::fs::read(&file).unwrap();
    let begins = |head: &[u8]| head.starts_with(b"nlg") && head[8..] == position.to_le_bytes();
    let at = bytes.windows(16).rposition(begins).expect("its commit");
    bytes[at + 41] ^= 1;
    std::fs::write(&file, bytes).unwrap();
}

/// The next version of [`Lenient`], which reads none of its records.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Migrated(Sum);

impl Fold for Migrated {
    type Record = Change;
    const NAME: &'static str = "lenient";
    const VERSION: u8 = 2;

    fn apply(&mut self, position: u64, time: Duration, change: Change) -> Result<(), String> {
        self.0.apply(position, time, change)
    }

    fn decode(_: &[u8]) -> Result<Change, String> {
        Err("of an earlier version".into())
    }

    fn migrate(old: Old<'_>) -> Option<Self> {
        old.read::<Lenient>().map(|Lenient(sum)| Self(sum))
    }
}

async fn a_backup_does_not_cost_what_was_migrated(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-restored-migrated-{on}"));
    live::<Sum>(&folder, 6).await?;
    flip_commit(&folder, 4);
    assert_eq!(live::<Lenient>(&folder, 0).await?.0.added, [1, 2, 3, 5, 6]);
    flip_commit(&folder, 4);
    assert_eq!(live::<Migrated>(&folder, 0).await?.0.added, [1, 2, 3, 5, 6]);
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

async fn records_that_a_backup_brings_back_are_applied(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-restored-{on}"));
    live::<Sum>(&folder, 6).await?;
    let flip = |position| flip_commit(&folder, position);
    let open = async |count| live::<Lenient>(&folder, count).await.map(|Lenient(sum)| (sum.added, sum.here));
    flip(4);
    // Both snapshots come to lack it. While it is damaged, they are used.
    assert_eq!(open(1).await?, (vec![1, 2, 3, 5, 6], 5));
    assert_eq!(open(1).await?, (vec![1, 2, 3, 5, 6, 7], 0));
    // What only they have is not given up for it.
    flip(4);
    flip(2);
    assert_eq!(open(0).await?, (vec![1, 2, 3, 5, 6, 7, 8], 0));
    flip(2);
    assert_eq!(open(0).await?, ((1..=8).collect(), 8));
    assert_eq!(open(0).await?, ((1..=8).collect(), 0), "once");
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

async fn a_log_that_ends_before_its_snapshot_is_told(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-end-{on}"));
    live::<Sum>(&folder, 3).await?;
    let mut files = std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
    let file = files.find(|path| path.is_file() && !path.ends_with("lock")).expect("a file with records");
    let older = std::fs::read(&file).unwrap();
    live::<Sum>(&folder, 3).await?;
    std::fs::write(&file, older).unwrap();
    let log = soon("open", Log::folder(&folder).open()).await?;
    let why = soon("fold", log.fold::<Sum>()).await.unwrap_err();
    assert!(why.to_string().contains("`1` goes up to record 6, but the log ends at 3"), "{why}");
    soon("close", log.close()).await;
    std::fs::remove_file(folder.join("fold-sum/1")).unwrap();
    assert_eq!(live::<Sum>(&folder, 0).await?.sum, 3);
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

/// Postcard writes it, and cannot read it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Json(serde_json::Value);

impl Fold for Json {
    type Record = Change;
    const NAME: &'static str = "json";
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, _: Duration, _: Change) -> Result<(), String> {
        self.0 = position.into();
        Ok(())
    }
}

async fn a_state_that_cannot_be_read_again_gets_no_snapshot(on: &str) -> Result<()> {
    let [folder, copy] = ["from", "to"].map(|name| fresh(&format!("fold-json-{name}-{on}")));
    let log = soon("open", Log::folder(&folder).open()).await?;
    let json = soon("fold", log.fold::<Json>()).await?;
    json.after(json.append(&Change::Add(1))?.await?).await?;
    let why = soon("save", json.save(&copy)).await.unwrap_err();
    assert!(why.to_string().contains("could not be read again"), "{why}");
    soon("close", json.close()).await;
    soon("close", log.close()).await;
    assert!(!copy.exists() && !folder.join("fold-json/0").exists());
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

/// The sum with another form, and another version.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Newer<const VERSION: u8> {
    total: i64,
    #[serde(skip)]
    here: u32,
}

impl<const VERSION: u8> Fold for Newer<VERSION> {
    type Record = Change;
    const NAME: &'static str = "sum";
    const VERSION: u8 = VERSION;

    fn apply(&mut self, _: u64, _: Duration, change: Change) -> Result<(), String> {
        let Change::Add(number) = change else { return Err("unexpected".into()) };
        self.total += number;
        self.here += 1;
        Ok(())
    }

    fn migrate(old: Old<'_>) -> Option<Self> {
        match (old.version(), VERSION) {
            (1, 2) => Some(Self { total: old.read::<Sum>()?.sum, here: 0 }),
            _ => None,
        }
    }
}

async fn another_version_is_migrated_or_computed_anew(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-version-{on}"));
    live::<Sum>(&folder, 10).await?;
    let migrated = live::<Newer<2>>(&folder, 5).await?;
    assert_eq!((migrated.total, migrated.here), (10, 0));
    let anew = live::<Newer<3>>(&folder, 0).await?;
    assert_eq!((anew.total, anew.here), (15, 15));
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

async fn who_keeps_a_state_holds_up_nobody(_: &str) -> Result<()> {
    let sum = Log::memory().open().await?.fold::<Sum>().await?;
    let mut kept = Vec::new();
    for number in 0..3 {
        let state = soon("a state", sum.read()).await?;
        assert_eq!(state.sum, number);
        kept.push(state);
        let position = sum.append(&Change::Add(1))?.await?;
        assert_eq!(soon("the next state", sum.after(position)).await?.sum, number + 1);
    }
    assert!(kept.iter().map(|state| state.sum).eq(0..3), "{kept:?}");
    Ok(())
}

async fn a_watcher_misses_no_last_answer(_: &str) -> Result<()> {
    let sum = Log::memory().open().await?.fold::<Sum>().await?;
    let mut sums = sum.watch(|state| state.sum);
    assert_eq!(soon("the first answer", sums.next()).await?, 0);
    for round in 1..=20 {
        for _ in 0..100 {
            sum.append(&Change::Add(1))?;
        }
        sum.append(&Change::Refuse)?;
        let mut seen = (round - 1) * 100;
        while seen < round * 100 {
            let next = soon("the next answer", sums.next()).await?;
            assert!(next > seen, "{next} after {seen}");
            seen = next;
        }
    }
    soon("close", sum.close()).await;
    assert_eq!(soon("the end", sums.next()).await, Err(FoldError::Log(LogError::Closed)));
    Ok(())
}

async fn a_slow_watcher_can_have_each_answer(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-each-{on}"));
    for builder in [Log::memory(), Log::folder(&folder)] {
        let log = soon("open", builder.open()).await?;
        let sum = soon("fold", log.fold::<Sum>()).await?;
        drop(soon("the first", sum.after(sum.append(&Change::Add(7))?.await?)).await?);
        let mut read = sum.watch(|state| state.sum);
        assert_eq!(soon("an answer", read.next()).await?, 7, "and it is given once more");
        let mut sums = soon("a copy", read.each()).await?;
        let mut answers = vec![(7, 1)];
        for round in 1..=300 {
            answers.push((7 + round, sum.append(&Change::Add(round))?.position()));
            // None of these changes the answer.
            sum.append(if round == 150 { &Change::Panic } else { &Change::Refuse })?;
            sum.append(&Change::Add(0))?;
            // Who looks at the newest state only sees nothing of it all.
            answers.push((7, sum.append(&Change::Add(-round))?.position()));
        }
        drop(soon("the last", sum.through(log.last())).await?);
        for answer in answers {
            assert_eq!((soon("an answer", sums.next()).await?, sums.through()), answer);
        }
        assert!(rt::timeout(Duration::ZERO, sums.next()).await.is_err(), "nothing has changed");
        let receipt = sum.append(&Change::Add(1))?;
        assert_eq!(soon("a new answer", sums.next()).await?, 8);
        assert_eq!(receipt.await?, sums.through());
        drop(soon("one more", sum.after(sum.append(&Change::Add(1))?.await?)).await?);
        soon("close", sum.close()).await;
        assert_eq!(soon("the last answer", sums.next()).await?, 9);
        assert_eq!(soon("the end", sums.next()).await, Err(FoldError::Log(LogError::Closed)));
        soon("close", log.close()).await;
    }
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

async fn a_watcher_that_the_log_left_behind_is_told(_: &str) -> Result<()> {
    let log = Log::memory().keep(500).open().await?;
    let sum = log.fold::<Sum>().await?;
    let mut sums = soon("a copy", sum.watch(|state| state.sum).each()).await?;
    for _ in 0..20 {
        sum.append(&Change::Add(1))?;
    }
    drop(soon("the last", sum.after(20)).await?);
    // From now on nothing holds the records.
    soon("close", sum.close()).await;
    sum.append(&Change::Add(1))?;
    assert_eq!(soon("the first answer", sums.next()).await?, 0);
    for _ in 0..2 {
        let why = soon("a gap", sums.next()).await.unwrap_err();
        assert!(
            matches!(&why, FoldError::Gap { positions, why: Gone::Expired } if positions.start == 1),
            "{why}"
        );
    }
    Ok(())
}

/// The last number that was added: older ones do not matter.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Last(i64);

impl Fold for Last {
    type Record = Change;
    const NAME: &'static str = "last";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, change: Change) -> Result<(), String> {
        let Change::Add(number) = change else { return Err("unexpected".into()) };
        self.0 = number;
        Ok(())
    }

    fn can_miss(&self, _: &Range<u64>, _: Gone) -> bool {
        true
    }
}

async fn what_the_log_lost_is_told(_: &str) -> Result<()> {
    let log = Log::memory().keep(2_000).open().await?;
    for number in 1..=100 {
        log.typed(1).append(&Change::Add(number))?.await?;
    }
    let gap = soon("a sum", log.fold::<Sum>()).await.unwrap_err();
    assert!(
        matches!(&gap, FoldError::Gap { positions, why: Gone::Expired } if positions.start == 1),
        "{gap}"
    );
    let last = soon("the last", log.fold::<Last>()).await?;
    let state = last.read().await?;
    let lost = state.skipped().next().expect("they are told").positions.clone();
    assert!(state.0 == 100 && lost.start == 1 && lost.end <= 100, "{lost:?}");
    Ok(())
}

async fn a_full_log_keeps_what_somebody_needs(on: &str) -> Result<()> {
    let folder = fresh(&format!("fold-hold-{on}"));
    let runtime = rt::current().expect("a runtime");
    // All that there is in a later life: so it comes from the disk, and the mark does, too.
    for (life, is_held) in [true, true, false, false].into_iter().enumerate() {
        let sizes = Sizes { file: 4_000, all: 10_000 };
        let log = soon("open", net_shell::log::Log::open(runtime.clone(), &folder, sizes)).await?;
        if life > 0 {
            let mut reader = log.read(Some(1));
            let part = soon("the first record", poll_fn(|cx| reader.poll_next(cx))).await?;
            let is_there = matches!(part, Part::Records { first: 1, .. });
            assert_eq!(is_there, life < 3, "life {life}");
        }
        log.hold("somebody", is_held.then_some(3));
        for _ in 0..20 {
            log.append(&[[7u8; 1_000]], None)?.await?;
        }
        soon("close", log.close()).await;
    }
    std::fs::remove_dir_all(&folder).unwrap();
    Ok(())
}

async fn a_copy_goes_on_by_itself(on: &str) -> Result<()> {
    let [folder, copy] = ["from", "to"].map(|name| fresh(&format!("fold-copy-{name}-{on}")));
    live::<Sum>(&folder, 10).await?;
    let log = soon("open", Log::folder(&folder).open()).await?;
    let sum = soon("fold", log.fold::<Sum>()).await?;
    assert_eq!(soon("save", sum.save(&copy)).await?, 11);
    sum.append(&Change::Add(100))?.await?;
    let again = soon("save", sum.save(&copy)).await.unwrap_err();
    assert!(matches!(again, FoldError::Exists { .. }), "{again}");
    soon("close", sum.close()).await;
    soon("close", log.close()).await;
    for life in 0..3 {
        let found = live::<Sum>(&copy, 1).await?;
        assert!(found.sum == 10 + life && found.added.len() as i64 == found.sum, "{found:?}");
    }
    // Without the snapshots nobody takes the copy for an empty log.
    std::fs::remove_dir_all(copy.join("fold-sum")).unwrap();
    let log = soon("open", Log::folder(&copy).open()).await?;
    let gap = soon("a gap", log.fold::<Sum>()).await.unwrap_err();
    assert_eq!(gap, FoldError::Gap { positions: 1..11, why: Gone::Expired });
    soon("close", log.close()).await;
    for folder in [folder, copy] {
        std::fs::remove_dir_all(folder).unwrap();
    }
    Ok(())
}

/// A call that forgets it comes before the opening, or is refused. No order of the two threads leaves it open without its records.
async fn a_state_that_opens_while_it_is_forgotten_keeps_its_records(_: &str) -> Result<()> {
    for _ in 0..300 {
        let log = soon("open", Log::memory().keep(16 << 10).open()).await?;
        let (begins, is_over) = (Arc::new(Barrier::new(2)), Arc::new(AtomicBool::new(false)));
        let shared = (log.clone(), begins.clone(), is_over.clone());
        let forgets = std::thread::spawn(move || {
            let (log, begins, is_over) = shared;
            begins.wait();
            while !is_over.load(Ordering::Relaxed) {
                _ = pin!(log.forget_fold(Sum::NAME)).poll(&mut Context::from_waker(Waker::noop()));
            }
        });
        begins.wait();
        let sum = soon("fold", log.fold::<Sum>()).await;
        is_over.store(true, Ordering::Relaxed);
        forgets.join().unwrap();
        let sum = sum?;
        for _ in 0..20 {
            drop(log.append([0xff; 4_000])?);
        }
        soon("all records", sum.through(log.last())).await?;
    }
    Ok(())
}
