//! Which records the members keep for a state, and what it has when those are gone.

use net_sdk::fold::{self, FoldError};
use net_sdk::{LogError, RemoteState};

use super::crew::{ALL, Crew, DESK, KEEP, Outcome, RECORDS, SNAPSHOTS, SPARE, VOTERS, WATCH};
use super::gaps::megabytes;
use super::tally::{self, APART, Kind, LENIENT, OLD, PATCHED, Tally};
use crate::grammar::work::ms;
use crate::journal;
use crate::plan::DiskFault;

/// Each passes over the records of the other, also on a member that has only held its snapshots.
pub(super) fn families(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.compute(&[2], APART)?;
    let mut own = Vec::new();
    for _ in 0..2 {
        let record = fold::encode::<Tally<APART>>(&Kind::Plain).expect("it is a plain value");
        let call = crew.begins_to_append(3, record);
        own.push(crew.succeeds("available: a record is confirmed", &call)?);
        crew.trim(&VOTERS)?;
    }
    crew.install(&[3], APART)?;
    crew.install(&[SPARE], OLD)?;
    for node in [2, 3] {
        let found = crew.account(node)?;
        crew.equal("state: it has the records of its family", found, (own.clone(), Vec::new()))?;
    }
    crew.agree(&[1, SPARE], &[])
}

/// Its records stay until it is forgotten. Then it finds a gap, and nobody keeps any for that attempt.
pub(super) fn forgotten(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&VOTERS)?;
    crew.rests(1)?;
    crew.appends(2, Kind::Marked, 0)?;
    if crew.case([true, false]) {
        VOTERS.into_iter().try_for_each(|node| crew.stops(node))?;
        crew.open(&VOTERS)?;
    }
    crew.floods(2)?;
    for node in VOTERS {
        let is_there = crew.place(node, &Kind::Marked.record(0)).is_some();
        crew.holds("covered: records stay for a state that nobody computes", is_there)?;
    }
    crew.forgets(1)?;
    crew.trim(&VOTERS)?;
    // Then it has no records in memory.
    crew.stops(3)?;
    crew.open(&[3])?;
    let call = tally::open(crew.log(3), OLD);
    crew.fails(3, "state: it comes too late", call, |it| matches!(it, FoldError::Gap { .. }))?;
    crew.trim(&VOTERS)
}

/// That member keeps no more than the others: at once if it has closed the state, else after a minute.
pub(super) fn given_up(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1, 2], OLD)?;
    crew.floods(1)?;
    if crew.case([true, false]) {
        crew.kills(2);
        crew.open(&[2])?;
        crew.world.run_for(ms(60_000))?;
    }
    crew.rests(2)?;
    crew.trim(&VOTERS)?;
    crew.compute(&[2], OLD)?;
    crew.agree(&[2], &[])
}

/// The record is skipped, and nothing stays of what it has changed.
pub(super) fn panics(crew: &mut Crew) -> Outcome {
    let keep = crew.case([KEEP, ALL]);
    crew.found(keep)?;
    crew.compute(&[1, 2], OLD)?;
    for _ in 0..2 {
        crew.floods(1)?;
        crew.appends(2, Kind::Poison, 0)?;
    }
    let (log, kinds) = (crew.log(2), [Kind::Poison, Kind::Plain, Kind::Poison, Kind::Poison, Kind::Plain]);
    let together = async move { log.append_all(&kinds.map(|kind| kind.record(0)))?.await };
    let last = crew.does(2, "available: records are confirmed", together)?;
    crew.records.extend((last + 1 - kinds.len() as u64..).zip(kinds));
    crew.compute(&[3], OLD)?;
    crew.agree(&VOTERS, &[Kind::Poison])
}

/// It has several pieces, and comes from a member that does not compute it.
pub(super) fn fetched(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    (0..3).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    crew.trim(&VOTERS)?;
    let remote = crew.remote(2)?;
    let found =
        crew.does(
            DESK,
            "state: a caller gets a snapshot",
            async move { remote.snapshot::<Tally<OLD>>().await },
        )?;
    let RemoteState { state, through, .. } = found.unwrap_or_default();
    let due = Vec::from_iter(crew.records.range(..=through).map(|it| *it.0));
    crew.holds("state: a member that has trimmed has a snapshot", through > 0)?;
    crew.equal("state: a snapshot has the records up to its position", state.applied, due)
}

/// A new one waits until a majority knows of it.
pub(super) fn opened_alone(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.cuts(1, true);
    let calls = [crew.begins(1, tally::open(crew.log(1), OLD))];
    crew.wait("covered: a state opens only when a majority knows of it", WATCH, &calls)?;
    crew.cuts(1, false);
    let _state = crew.succeeds("state: it opens after the cut", &calls[0])?;
    crew.kills(1);
    (0..2).try_for_each(|_| crew.floods(2))?;
    crew.install(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// A watch, a condition, and calls that it refuses.
pub(super) fn calls(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let log = crew.log(1);
    let state = crew.does(1, "state: it opens", async move { log.fold::<Tally<APART>>().await })?;
    crew.fails(1, "refused: a state is open", tally::open(crew.log(1), APART), |it| {
        matches!(it, FoldError::InUse { .. })
    })?;
    let mut watch = state.watch(|it| it.applied.clone());
    let second = [crew.begins(1, async move { watch.next().await.and(watch.next().await) })];
    let last = crew.appends(2, Kind::Plain, 0)?;
    crew.wait("state: a watch gives no answer twice", WATCH / 4, &second)?;
    let append = || {
        let state = state.clone();
        async move { state.append_if(last, &Kind::Plain)?.await }
    };
    let position = crew.does(1, "condition: it holds", append())?;
    crew.fails(1, "condition: it holds once", append(), |it| matches!(it, LogError::Refused(_)))?;
    let answer = crew.succeeds("state: a watch wakes", &second[0])?;
    crew.equal("state: a watch has the change", answer, vec![position])?;
    let call = async move { state.after(position + 100).await };
    crew.fails(1, "refused: a position that is to come", call, |it| matches!(it, FoldError::NotYet { .. }))?;
    // At once, though the last one is still ending.
    crew.compute(&[1], APART)
}

/// The others have trimmed by then. The state outlives its first member all the same, and that does not forget it while it is open.
pub(super) fn late(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.keep = if crew.rng.chance(500_000) { ALL } else { 1 << 30 };
    crew.open(&[SPARE])?;
    crew.keep = KEEP;
    crew.trim(&VOTERS)?;
    crew.compute(&[SPARE], OLD)?;
    let (node, user) = crew.case([(SPARE, None), (2, Some(crew.id(SPARE)))]);
    let is_refused = |it: &FoldError| matches!(it, FoldError::StillOpen { member, .. } if *member == user);
    crew.fails(node, "forgotten: an open state is not", tally::forget(crew.log(node)), is_refused)?;
    crew.world.run_for(WATCH)?;
    crew.kills(SPARE);
    crew.install(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// It comes back, though the log rests.
pub(super) fn forgotten_unawares(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&VOTERS)?;
    crew.closes(2)?;
    crew.cuts(1, true);
    crew.open(&[2])?;
    crew.forgets(2)?;
    crew.shows(3, "forgotten: the others hear of it", WATCH, &|it| it.folds.is_empty())?;
    crew.cuts(1, false);
    crew.world.run_for(4 * WATCH)?;
    crew.kills(1);
    crew.install(&[3], OLD)?;
    crew.agree(&[3], &[])
}

/// All get the same one, whether they open it at once or in turn.
pub(super) fn uneven(crew: &mut Crew) -> Outcome {
    crew.found(3 * KEEP)?;
    (0..2).try_for_each(|_| crew.floods(1))?;
    for node in VOTERS {
        crew.keep = u64::from(node) * KEEP;
        crew.stops(node)?;
        crew.open(&[node])?;
    }
    crew.world.run_for(WATCH)?;
    let at_once = crew.case([3, 1]);
    VOTERS.chunks(at_once).try_for_each(|nodes| crew.compute(nodes, LENIENT))?;
    let (first, last) = (crew.account(1)?, crew.account(3)?);
    crew.equal("state: all have done without the same records", first, last)
}

/// A member has only heard of a state, as its note of that waits for the disk. Nobody makes a snapshot.
pub(super) fn only_heard_of(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    crew.folder(3, SNAPSHOTS).stall();
    crew.compute(&[1], OLD)?;
    crew.rests(1)?;
    crew.appends(3, Kind::Marked, 0)?;
    (0..2).try_for_each(|_| crew.floods(2))?;
    crew.world.run_for(WATCH)?;
    let have = VOTERS.map(|node| crew.place(node, b"a record: Marked").is_some());
    crew.folder(3, SNAPSHOTS).go_on();
    crew.equal("covered: no voter removes a record that is in no snapshot", have, [true; 3])
}

/// Only an archive has the first records. For some seconds it has no room for the snapshot that a voter asks of it.
pub(super) fn no_room(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.keep = ALL;
    crew.open(&[SPARE])?;
    crew.keep = KEEP;
    crew.trim(&VOTERS)?;
    crew.stops(1)?;
    crew.open(&[1])?;
    crew.folder(SPARE, SNAPSHOTS).worsen(0, &DiskFault::Full);
    let program = crew.case([OLD, LENIENT]);
    let mut calls = Vec::new();
    for node in [SPARE, 1] {
        calls.push(crew.has_begun(node, tally::open(crew.log(node), program))?);
        crew.world.run_for(2 * WATCH)?;
    }
    crew.folder(SPARE, SNAPSHOTS).mend(0);
    for (node, call) in [SPARE, 1].into_iter().zip(&calls) {
        let state = crew.succeeds("state: it opens when another member has room to give it", call)?;
        crew.states.insert(node, state);
    }
    crew.agree(&[SPARE, 1], &[])
}

/// Only archives have the first records. The one that computes the state has been away, and has not come as far as the voter that asks it has trimmed.
pub(super) fn lagging(crew: &mut Crew) -> Outcome {
    crew.open(&[1, 2, 3])?;
    crew.elects(1)?;
    crew.closes(3)?;
    crew.open_as(&[3], &|log| log.keep(KEEP))?;
    crew.appends(2, Kind::Plain, 0)?;
    crew.folder(2, RECORDS).stall();
    crew.trim(&[3])?;
    crew.stops(3)?;
    crew.open_as(&[3], &|log| log.keep(KEEP))?;
    let program = crew.case([OLD, LENIENT]);
    crew.compute(&[2], program)?;
    let opening = crew.has_begun(3, tally::open(crew.log(3), program))?;
    crew.world.run_for(2 * WATCH)?;
    crew.folder(2, RECORDS).go_on();
    let state = crew.succeeds("state: it opens when another member has caught up", &opening)?;
    crew.states.insert(3, state);
    crew.agree(&[2, 3], &[])
}

/// An open state is further behind than its log keeps in memory, and the disk fails all reads. Each time that ends before the state would,
/// but together they take longer.
pub(super) fn unread(crew: &mut Crew) -> Outcome {
    // Else it would take those records from the others.
    crew.open_as(&[1], &|log| log.replicas(1))?;
    crew.compute(&[1], OLD)?;
    let (times, each) = crew.case([(2, 6 * WATCH), (3, 3 * WATCH)]);
    for _ in 0..times {
        crew.world.starve(1, Some("net task"));
        megabytes(crew, 1, 6)?;
        crew.world.run_for(WATCH / 4)?;
        crew.folder(1, RECORDS).fail_reads(crew.files(1, RECORDS, "0").into_iter().collect());
        crew.world.starve(1, None);
        let mut ended = Ok(());
        let lines = journal::during(|| ended = crew.world.run_for(each));
        ended?;
        let has_waited = lines.iter().any(|it| it.starts_with("records cannot be read now"));
        crew.holds("told: a state warns that it waits for the disk", has_waited)?;
        crew.folder(1, RECORDS).fail_reads([].into());
        crew.agree(&[1], &[])?;
    }
    Ok(())
}

/// A state that can miss records has come after trimming. A caller is told which its snapshot lacks, also one whose own program could not.
pub(super) fn fetched_short(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.trim(&VOTERS)?;
    crew.install(&VOTERS, LENIENT)?;
    crew.trim(&VOTERS)?;
    let node = crew.case([1, 3]);
    let remote = crew.remote(node)?;
    let call = async move { remote.snapshot::<Tally<PATCHED>>().await };
    let found = crew.does(DESK, "state: a caller gets a snapshot", call)?;
    let RemoteState { state, through, skipped, .. } = found.unwrap_or_default();
    let mut due = Vec::from_iter(crew.records.range(..=through).map(|it| *it.0));
    crew.holds("error: the state lacks records", state.applied.len() < due.len())?;
    due.retain(|position| !skipped.iter().any(|it| it.is_lost() && it.positions.contains(position)));
    crew.equal("state: a snapshot has all records but those that it names", state.applied, due)
}
