//! A precaution decides only when a second thing goes wrong before the first one is over.

use net_proto::replica::Saved;
use net_sdk::log::{LogError, Stall};

use super::crew::{ALL, Crew, KEEP, Outcome, PATIENCE, RECORDS, SNAPSHOTS, SPARE, VOTERS, WATCH};
use super::gaps::{all_lose, apart, ordered_ahead};
use super::tally::{self, Kind, NEW, NEW_LENIENT, OLD};
use crate::grammar::replicas::chatter::CALLS;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// An update waits for its copy with a snapshot that is ahead. The recovery does without that snapshot, and so must the state.
pub(super) fn recovered(crew: &mut Crew) -> Outcome {
    ordered_ahead(crew)?;
    let opening = crew.has_begun(2, tally::open(crew.log(2), NEW))?;
    let end = crew.world.now() + PATIENCE;
    let file = loop {
        let last = crew.log(2).last();
        let is_ahead = |file: &String| Saved::in_file(file).is_some_and(|(_, it)| it.covers() > last);
        if let Some(file) = crew.snapshots(2).into_iter().find(is_ahead) {
            break file;
        }
        crew.holds("error: a snapshot is ahead", crew.world.now() < end)?;
        crew.world.run_for(ms(10))?;
    };
    [1, 3].into_iter().for_each(|node| crew.kills(node));
    crew.folder(2, RECORDS).mend(0);
    crew.world.run_for(2 * WATCH)?;
    crew.spoils(2, &file);
    crew.orders_recovery(2)?;
    let state = crew.succeeds("state: it opens in the recovered log", &opening)?;
    crew.states.insert(2, state);
    let ((applied, _), last) = (crew.account(2)?, crew.latest(2)?);
    crew.holds("recovered: no state has records that the log has lost", applied.last() <= Some(&last))
}

/// What was written before can be read, and no later sync brings it to the disk.
pub(super) fn unsynced(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&VOTERS)?;
    let node = crew.case([2, 3]);
    let (folder, own) = (crew.folder(node, SNAPSHOTS), crew.snapshots(node).pop().unwrap_or_default());
    let part = format!("{}.tally.part", own.split('.').next().unwrap_or_default());
    for _ in 0..8 {
        folder.fail_syncs([part.clone()].into());
        crew.appends(1, Kind::Plain, 3 * KEEP as usize)?;
        crew.world.run_for(2 * WATCH)?;
        crew.holds("error: the sync has failed", folder.fail_syncs([].into()).is_empty())?;
        crew.equal("durable: a snapshot that has its name is synced", folder.unsynced(), Vec::new())?;
    }
    Ok(())
}

/// An update cannot use the snapshot that it holds, as a record behind that is lost. The next one lacks that record, which its own state has.
pub(super) fn further(crew: &mut Crew) -> Outcome {
    crew.found(1 << 20)?;
    let leader = crew.case([1, 3]);
    crew.compute(&[1, 2], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.install(&[1], NEW_LENIENT)?;
    crew.world.run_for(WATCH)?;
    crew.rests(1)?;
    apart(crew, &[Kind::Novel, Kind::Plain, Kind::Marked, Kind::Plain, Kind::Plain])?;
    let (before, _) = crew.account(2)?;
    VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
    all_lose(crew, Kind::Marked)?;
    crew.open(&VOTERS)?;
    crew.elects(leader)?;
    crew.world.run_for(WATCH)?;
    crew.folder(2, SNAPSHOTS).worsen(0, &DiskFault::Full);
    crew.compute(&[1], NEW_LENIENT)?;
    crew.agree(&[1], &[Kind::Marked])?;
    crew.rests(1)?;
    crew.world.run_for(WATCH)?;
    crew.holds("error: it has not got the short one", crew.snapshots(2).len() == 1)?;
    let opening = crew.has_begun(2, tally::open(crew.log(2), NEW_LENIENT))?;
    crew.world.run_for(WATCH / 2)?;
    crew.folder(2, SNAPSHOTS).mend(0);
    let state = crew.succeeds("state: it opens", &opening)?;
    crew.states.insert(2, state);
    let (after, _) = crew.account(2)?;
    let lost = Vec::from_iter(before.into_iter().filter(|it| !after.contains(it)));
    crew.equal("state: another program costs it no record", lost, Vec::new())
}

/// More names have come since than a leader remembers, and the term has not ended.
pub(super) fn many_names(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    let log = crew.log(1);
    VOTERS.into_iter().for_each(|node| crew.world.note(node, CALLS, 1_100));
    let (name, first) = crew.does(1, "available: appends with names", async move {
        let name = log.append_name();
        let first = log.append_once(name, &["once"]).await?;
        for _ in 0..1_100 {
            log.append_once(log.append_name(), &["other"]).await?;
        }
        Ok::<_, LogError>((name, first))
    })?;
    let node = crew.case([1, 2]);
    let log = crew.log(node);
    let again =
        crew.does(node, "once: a member repeats it", async move { log.append_once(name, &["once"]).await })?;
    crew.equal("once: it is where it was", again, first)
}

/// It is repeated at a member that is about to begin behind the record, and so never sees that.
pub(super) fn missed_name(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.open(&[SPARE])?;
    crew.compute(&[1], OLD)?;
    let node = crew.case([3, SPARE]);
    crew.appends(node, Kind::Plain, 0)?;
    let (near, far, log) = (crew.log(1), crew.log(node), crew.log(1));
    crew.folder(node, RECORDS).stall();
    crew.trim(&[1, 2])?;
    // Younger than all that the member has: else its search would meet the gap anyway.
    let name = crew.on(1, "error: a machine runs", async move { log.append_name() })?;
    let call = async move { near.append_once(name, &["once"]).await };
    let first = crew.does(1, "available: an append with a name", call)?;
    crew.trim(&[1, 2])?;
    // A call that comes earlier leaves at once, and is in doubt for that reason.
    let call = crew.has_begun(node, async move {
        let mut status = far.status();
        while status.stall() != Some(Stall::Joining) {
            status = far.changed(&status).await?;
        }
        far.append_once(name, &["once"]).await
    })?;
    crew.folder(node, RECORDS).go_on();
    match crew.ends("once: a repetition ends", &call)? {
        Err(LogError::Unsure) => Ok(()),
        again => crew.equal("once: it is where it was", again, Ok(first)),
    }
}

/// All voters have lost the record, and no leader remembers its name.
pub(super) fn lost_name(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let (log, records) = (crew.log(1), [Kind::Marked.record(0)]);
    let name = crew.on(1, "error: a machine runs", async move { log.append_name() })?;
    apart(crew, &[Kind::Plain])?;
    let (log, same) = (crew.log(1), records.clone());
    let first =
        crew.does(1, "available: an append with a name", async move { log.append_once(name, &same).await })?;
    apart(crew, &[Kind::Plain, Kind::Plain])?;
    VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
    all_lose(crew, Kind::Marked)?;
    crew.open(&VOTERS)?;
    let node = crew.case([1, 2]);
    let log = crew.log(node);
    match crew.on(node, "once: a repetition ends", async move { log.append_once(name, &records).await })? {
        Err(LogError::Unsure) => Ok(()),
        again => crew.equal("once: it is where it was", again, Ok(first)),
    }
}
