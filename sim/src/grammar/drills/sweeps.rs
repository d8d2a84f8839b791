//! Sweeps: one rule, and in turn everything that it is about. No case is picked by hand, so none is left out.

use std::pin::Pin;

use net_proto::replica::{Note, Saved};
use net_sdk::fold::FoldError;
use net_sdk::log::{LogError, ReplicaFailure};
use net_sdk::{EntityId, RemoteLog, ReplicatedLog, ReplicatedLogBuilder, rt};

use super::crew::{ALL, Crew, DESK, KEEP, Outcome, PATIENCE, RECORDS, SNAPSHOTS, SPARE, VOTERS, WATCH};
use super::tally::{self, Kind, OLD};
use crate::grammar::work::ms;

/// A commit begins so, and has its content so many bytes later.
const MAGIC: &[u8] = b"nlg\x01";
const HEADER: usize = 40;

type Call = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;
/// It is given the log of a member, the same from elsewhere, and the voters with one more member behind them.
type Promise = fn(ReplicatedLog, RemoteLog, [EntityId; 4]) -> Call;

fn call<T: 'static, E: ToString + 'static>(
    call: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Call {
    Box::pin(async move { call.await.map(drop).map_err(|error| error.to_string()) })
}

fn records() -> [Vec<u8>; 1] {
    [Kind::Plain.record(0)]
}

/// Each call whose `Ok` says that something is committed, and whether it comes from elsewhere.
const PROMISES: [(&str, bool, Promise); 12] = [
    ("append", false, |log, _, _| call(async move { log.append_all(&records())?.await })),
    ("append_once", false, |log, _, _| {
        call(async move { log.append_once(log.append_name(), &records()).await })
    }),
    ("append_if", false, |log, _, _| {
        call(async move { log.append_if(log.latest().await?, Kind::Plain.record(0))?.await })
    }),
    ("barrier", false, |log, _, _| call(async move { log.barrier().await })),
    ("prefer", false, |log, _, ids| call(async move { log.prefer(ids[0]).await })),
    ("prefer, beside one that is not committed", false, |log, _, ids| {
        call(async move {
            _ = rt::timeout(WATCH / 32, log.prefer(ids[1])).await;
            log.prefer(ids[1]).await
        })
    }),
    ("members", false, |log, _, ids| call(async move { log.members(ids).await })),
    ("members, once more", false, |log, _, ids| call(async move { log.members(ids).await })),
    ("append", true, |_, log, _| call(async move { log.append_all(&records()).await })),
    ("append_once", true, |_, log, _| {
        call(async move { log.append_once(log.append_name().await?, &records()).await })
    }),
    ("prefer", true, |_, log, _| call(async move { log.prefer(None).await })),
    ("members", true, |_, log, [ids @ .., _]| call(async move { log.members(ids).await })),
];

/// The leader has it at once, and tells the others. But their disks stall, so the call waits for them.
pub(super) fn calls(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    let (node, ids) = (crew.case([1, 2]), [1, 2, 3, SPARE].map(|it| crew.id(it)));
    for (name, is_remote, promise) in PROMISES {
        crew.elects(1)?;
        crew.world.run_for(WATCH / 4)?;
        let call = promise(crew.log(node), crew.remote(node)?, ids);
        crew.notes(format!("the disks of the followers stall, and {node} gets `{name}`"));
        [2, 3, SPARE].into_iter().for_each(|it| crew.folder(it, RECORDS).stall());
        let calls = [crew.begins(if is_remote { DESK } else { node }, call)];
        crew.wait(&format!("durable: `{name}` waits for the disks of a majority"), WATCH / 8, &calls)?;
        [2, 3, SPARE].into_iter().for_each(|it| crew.folder(it, RECORDS).go_on());
        crew.succeeds(&format!("available: `{name}` ends when they have it"), &calls[0])?;
    }
    Ok(())
}

/// Also those with a vote or a list. The copy says that it is damaged, or is a new one, or has forgotten nothing that it has promised.
pub(super) fn commits(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    for leader in [2, 3, 1] {
        crew.elects(leader)?;
        (0..2).try_for_each(|_| crew.appends(leader, Kind::Plain, 0).map(drop))?;
    }
    let node = crew.case([2, 1]);
    crew.latest(node)?;
    let (before, id) = (crew.status(node)?, crew.id(node));
    // Nobody is left who would tell it the term.
    crew.closes(node)?;
    VOTERS.into_iter().filter(|it| *it != node).for_each(|it| crew.kills(it));
    crew.copies(RECORDS, node, DESK);
    for file in crew.files(DESK, RECORDS, "0") {
        let bytes = crew.folder(DESK, RECORDS).content(&file).unwrap_or_default();
        for at in (0..bytes.len()).step_by(8).filter(|at| bytes[*at..].starts_with(MAGIC)) {
            crew.kills(node);
            crew.copies(RECORDS, DESK, node);
            crew.notes(format!("the commit at {at} of {file} is damaged"));
            crew.flips(node, &file, at + HEADER);
            let calls = crew.begin_to_open(&[node], &|log| log)?;
            crew.world.run_for(WATCH / 4)?;
            if let Ok(opened) = calls[0].try_recv() {
                let is_told = matches!(opened, Err(LogError::Replica { why: ReplicaFailure::Damaged, .. }));
                crew.holds("refused: a copy says that it is damaged", is_told)?;
                continue;
            }
            let remote = crew.remote(node)?;
            let now = crew.does(DESK, "shown: how a copy stands", async move { remote.status().await })?;
            if !now.members.iter().any(|it| it.node == id && it.has_lost_vote) {
                let rule = "marks: a copy that keeps its vote has its term and its last record";
                crew.equal(rule, (now.term, now.end), (before.term, Some((before.term, before.committed))))?;
            }
        }
    }
    Ok(())
}

/// A leader, a follower and a learner close the log, each at several moments of a record's way. Nothing is wrong, so it is confirmed.
pub(super) fn closings(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    let has_condition = crew.case([false, true]);
    for node in [1, 2, SPARE] {
        for pause in [0, 1, 4, 16] {
            crew.elects(1)?;
            let (log, last, record) = (crew.log(node), crew.latest(node)?, crew.record(Kind::Plain, 0));
            let bytes = record.clone();
            let position = crew.does(node, "closed: `close` waits for what was appended", async move {
                let receipt = if has_condition { log.append_if(last, bytes) } else { log.append(bytes) }?;
                rt::sleep(ms(pause)).await;
                log.close().await;
                receipt.await
            })?;
            crew.confirms(Kind::Plain, record, position)?;
            crew.closes(node)?;
            crew.open(&[node])?;
        }
    }
    crew.latest(3)?;
    crew.has_all(3)
}

/// Each call that waits for the notes of a majority. One voter and two learners take them at once, and are none.
pub(super) fn notes(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE, 5])?;
    crew.appends(1, Kind::Plain, 0)?;
    let node = crew.case([1, SPARE]);
    for (name, opens) in [("fold", true), ("forget_fold", false), ("fold, once more", true)] {
        crew.world.run_for(WATCH)?;
        let log = crew.log(node);
        let promise = if opens {
            call(async move {
                tally::open(log, OLD).await?.end().await;
                Ok::<_, FoldError>(())
            })
        } else {
            call(tally::forget(log))
        };
        crew.notes(format!("the snapshots of two voters stall, and {node} gets `{name}`"));
        [2, 3].into_iter().for_each(|it| crew.folder(it, SNAPSHOTS).stall());
        let calls = [crew.begins(node, promise)];
        crew.wait(&format!("durable: `{name}` waits for a majority of the voters"), 4 * WATCH, &calls)?;
        [2, 3].into_iter().for_each(|it| crew.folder(it, SNAPSHOTS).go_on());
        crew.succeeds(&format!("available: `{name}` ends when they have it"), &calls[0])?;
    }
    Ok(())
}

/// A member starts again behind each of its notes, and nobody tells it anything. Its marks have the one before, as no commit has followed.
pub(super) fn restarts(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let node = crew.case([2, 3]);
    let noted = |crew: &Crew| {
        let files = crew.files(node, SNAPSHOTS, "");
        files.iter().filter_map(|file| Note::in_file(file)).map(|(.., note)| note).max()
    };
    crew.compute(&[1], OLD)?;
    for opens in [false, true, false] {
        crew.rests(1)?;
        crew.appends(1, Kind::Plain, 0)?;
        crew.world.run_for(WATCH)?;
        crew.elects(1)?;
        crew.folder(node, RECORDS).stall();
        if opens { crew.compute(&[1], OLD) } else { crew.forgets(1) }?;
        crew.world.run_for(WATCH / 4)?;
        let before = noted(crew);
        crew.holds("forgotten: a member notes it", before.is_some_and(|it| it.is_forgotten() != opens))?;
        crew.cuts(node, true);
        crew.kills(node);
        crew.folder(node, RECORDS).go_on();
        let calls = crew.begin_to_open(&[node], &|log| log)?;
        crew.world.run_for(WATCH)?;
        crew.equal("marks: a note outlasts a start", noted(crew), before)?;
        crew.cuts(node, false);
        crew.have_opened(&[node], &calls)?;
    }
    Ok(())
}

/// The power fails after each operation of a disk in the recovery of a copy whose snapshot is ahead of its records. Then it is opened as any
/// other, and recovered again only if that comes to nothing. No position that is in the snapshot gets another record.
pub(super) fn recovery(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.floods(1)?;
    crew.copies(RECORDS, 1, DESK);
    crew.trim(&VOTERS)?;
    crew.closes(1)?;
    [2, 3].into_iter().for_each(|node| crew.kills(node));
    crew.copies(SNAPSHOTS, 1, DESK);
    let ahead = crew.snapshots(1).iter().filter_map(|it| Saved::in_file(it)).map(|it| it.1.covers()).max();
    for count in (crew.case([1, 2])..).step_by(2) {
        crew.kills(1);
        crew.wipes(1);
        [RECORDS, SNAPSHOTS].into_iter().for_each(|which| crew.copies(which, DESK, 1));
        let (call, last) = (crew.builder(1)?.recover(), crew.world.disk_operations(1) + count);
        let (call, mut is_over) = (crew.begins(1, call), false);
        crew.world.eventually(PATIENCE, "recovered: a copy is", |world| {
            is_over = call.try_recv().is_ok();
            is_over || world.disk_operations(1) >= last
        })?;
        crew.notes(format!("the recovery has had {count} operations"));
        crew.kills(1);
        let call = crew.builder(1)?.open();
        if let Ok(Ok(log)) = crew.on(1, "error: a machine runs", rt::timeout(WATCH / 4, call))? {
            crew.has(1, log);
        } else {
            crew.holds("recovered: a copy stays so once the call has ended", !is_over)?;
            crew.kills(1);
            crew.recovers(1)?;
        }
        let receipt = crew.begins_to_append(1, Kind::Plain.record(0));
        let position = crew.succeeds("available: a record is confirmed", &receipt)?;
        let rule = format!("recovered: record {position} is behind the snapshot through {ahead:?}");
        crew.holds(&rule, Some(position) > ahead)?;
        if is_over {
            break;
        }
    }
    Ok(())
}

/// Each voter in its turn has lost its records, and the others all their files. Whichever of them would found the log, it helps nobody to.
pub(super) fn lost_founder(crew: &mut Crew) -> Outcome {
    let (is_named, ids) = (crew.case([false, true]), VOTERS.map(|node| crew.id(node)));
    let how = |log: ReplicatedLogBuilder| if is_named { log.voters(ids) } else { log };
    for lost in VOTERS {
        crew.records.clear();
        crew.open_as(&VOTERS, &how)?;
        crew.appends(lost, Kind::Plain, 0)?;
        VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
        let others = Vec::from_iter(VOTERS.into_iter().filter(|node| *node != lost));
        crew.notes(format!("{lost} loses its records, and the others all their files"));
        crew.removes(lost, RECORDS, "0");
        others.iter().for_each(|node| crew.wipes(*node));
        let _openings = crew.begin_to_open(&others, &how)?;
        crew.world.run_for(WATCH)?;
        let call = how(crew.builder(lost)?).open();
        crew.fails(lost, "one: no empty log takes the place of lost records", call, |it| {
            matches!(it, LogError::Replica { why: ReplicaFailure::Lost, .. })
        })?;
        for node in VOTERS {
            crew.kills(node);
            crew.wipes(node);
        }
    }
    Ok(())
}
