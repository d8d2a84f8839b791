//! A member gets no new records: what it shows, and what it tells those who wait.

use net_sdk::RemoteLog;
use net_sdk::call::Cause;
use net_sdk::log::{LogError, Stall};

use super::crew::{ALL, Crew, DESK, Outcome, PATIENCE, RECORDS, VOTERS, WATCH};
use super::tally::Kind;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

type Step = fn(&mut Crew) -> Outcome;

/// Member 3, which follows 1, has this stall between the two steps.
fn is_told(crew: &mut Crew, why: Stall, begin: Step, end: Step) -> Outcome {
    crew.elects(1)?;
    let first = crew.appends(3, Kind::Plain, 0)?;
    let (log, well) = (crew.log(3), crew.status(3)?);
    let changed = [crew.begins(3, async move { log.changed(&well).await })];
    begin(crew)?;
    crew.shows(3, &format!("shown: {why}"), PATIENCE, &|it| it.stall() == Some(why))?;
    crew.succeeds("shown: `changed` wakes for a stall", &changed[0])?;
    let (remote, next) = (crew.remote(3)?, crew.log(3).last() + 1);
    let read = |from| {
        let remote = remote.clone();
        async move { remote.read(from).await }
    };
    let had = crew.does(DESK, "stalled: it answers a reader", read(first))?;
    crew.holds("stalled: it gives what it has", !had.is_empty())?;
    crew.fails(DESK, "stalled: it refuses a read behind that", read(next), |it| {
        matches!(it.cause(), Cause::Refused(RemoteLog::STALLED, _))
    })?;
    end(crew)?;
    crew.shows(3, "shown: a stall is over", PATIENCE, &|it| it.stall().is_none())?;
    let last = crew.appends(3, Kind::Plain, 0)?;
    let more = crew.does(DESK, "stalled: not at the end of a log at rest", read(last + 1))?;
    crew.equal("kept: nothing is behind the last record", more.len(), 0)?;
    crew.has_all(3)
}

fn worsen(crew: &mut Crew, fault: &DiskFault) -> Outcome {
    crew.folder(3, RECORDS).worsen(0, fault);
    crew.floods(1)
}

fn mend(crew: &mut Crew) -> Outcome {
    crew.folder(3, RECORDS).mend(0);
    crew.appends(1, Kind::Plain, 0).map(drop)
}

pub(super) fn of_disk(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    is_told(crew, Stall::Full, |crew| worsen(crew, &DiskFault::Full), mend)?;
    is_told(crew, Stall::Hanging, |crew| worsen(crew, &DiskFault::Slow(ms(12_000))), mend)?;
    worsen(crew, &DiskFault::Errors(1_000_000))?;
    crew.shows(3, "shown: a copy has failed", PATIENCE, &|it| it.stall() == Some(Stall::Ended))?;
    let (log, remote) = (crew.log(3), crew.remote(3)?);
    crew.fails(3, "shown: `changed` fails then", async move { log.changed(&log.status()).await }, |_| true)?;
    crew.fails(DESK, "shown: others hear that it is not open", async move { remote.status().await }, |_| {
        true
    })?;
    mend(crew)?;
    crew.open(&[3])?;
    crew.has_all(3)
}

pub(super) fn of_leader(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    is_told(
        crew,
        Stall::Leaderless,
        |crew| [1, 2].into_iter().try_for_each(|it| crew.stops(it)),
        |crew| crew.open(&[1, 2]),
    )?;
    let starve = |crew: &mut Crew| {
        crew.cuts(3, true);
        crew.world.run_for(WATCH)?;
        for kind in [Kind::Plain, Kind::Marked, Kind::Plain, Kind::Plain] {
            crew.appends(1, kind, 0)?;
        }
        [2, 1].into_iter().for_each(|node| crew.kills(node));
        crew.damages(1, &Kind::Marked.record(0))?;
        crew.cuts(3, false);
        // It stays open for as long as the world does.
        let log = crew.builder(1)?;
        drop(crew.begins(1, async {
            let _log = log.open().await;
            std::future::pending::<()>().await;
        }));
        Ok(())
    };
    is_told(crew, Stall::Starved, starve, |crew| crew.open(&[2]))
}

/// One is gone, and the disk of the other one is full or hangs.
pub(super) fn of_voters(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    let fault = if crew.case([true, false]) { DiskFault::Full } else { DiskFault::Slow(ms(12_000)) };
    worsen(crew, &fault)?;
    crew.world.run_for(WATCH)?;
    crew.shows(1, "shown: no stall while a majority writes", ms(0), &|it| it.stall().is_none())?;
    crew.stops(2)?;
    crew.shows(1, "shown: the log is blocked", WATCH, &|it| it.stall() == Some(Stall::Blocked))?;
    mend(crew)?;
    crew.shows(1, "shown: a stall is over", WATCH, &|it| it.stall().is_none())
}

/// Its receipts say `Unsure` after 10 s, while `close` waits for the files.
pub(super) fn closed_hanging(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.folder(1, RECORDS).stall();
    let (receipt, log) = (crew.begins_to_append(1, Kind::Plain.record(0)), crew.log(1));
    crew.world.run_for(ms(100))?;
    let closed = [crew.begins(1, async move { log.close().await })];
    crew.wait("closed: not while the disk hangs", ms(11_000), &closed)?;
    crew.equal("closed: a receipt is given up", receipt.try_recv(), Ok(Err(LogError::Unsure)))?;
    crew.folder(1, RECORDS).go_on();
    crew.ends("closed: when the disk goes on", &closed[0])?;
    crew.shows(1, "shown: a copy is closed", WATCH, &|it| it.stall() == Some(Stall::Ended))?;
    crew.open(&[1])
}

/// It stays for as long as they say. Only its replacement counts as news, and as one change.
pub(super) fn silence(crew: &mut Crew) -> Outcome {
    crew.open_as(&VOTERS, &|log| log.silence(2 * WATCH))?;
    crew.elects(1)?;
    crew.world.run_for(WATCH)?;
    let (log, before) = (crew.log(2), crew.status(2)?);
    let changed = [crew.begins(2, async move { log.changed(&log.status()).await })];
    crew.appends(2, Kind::Plain, 0)?;
    crew.world.pause(1);
    crew.wait("busy: nothing changes within the `silence`", WATCH, &changed)?;
    crew.shows(2, "replaced: after the `silence`", 2 * WATCH, &|it| {
        it.is_current && it.leader != before.leader
    })?;
    crew.succeeds("shown: `changed` wakes for another leader", &changed[0])?;
    crew.world.resume(1);
    crew.shows(2, "shown: the lead has moved once", WATCH, &|it| {
        it.leader_changes == before.leader_changes + 1
    })
}

/// The disks of one of two voters hang, or of two of four. The others are no majority, and show that until one more can write.
pub(super) fn of_half(crew: &mut Crew) -> Outcome {
    let all = Vec::from_iter(1..=crew.case([2, 4]));
    let (well, hanging) = all.split_at(all.len() / 2);
    crew.open_as(&all, &|log| log.replicas(all.len()))?;
    crew.elects(1)?;
    crew.world.run_for(WATCH)?;
    hanging.iter().for_each(|node| crew.folder(*node, RECORDS).stall());
    let receipt = crew.begins_to_append(1, Kind::Plain.record(0));
    for node in well {
        crew.shows(*node, "shown: half of the voters block the log", WATCH, &|it| {
            it.stall() == Some(Stall::Blocked)
        })?;
    }
    crew.folder(hanging[0], RECORDS).go_on();
    crew.succeeds("available: a record is confirmed", &receipt)?;
    well.iter()
        .try_for_each(|node| crew.shows(*node, "shown: a stall is over", WATCH, &|it| it.stall().is_none()))
}
