//! A snapshot turns out to be damaged or unreadable, at each of the moments at which somebody reads it.

use net_sdk::RemoteState;
use net_sdk::log::LogError;

use super::crew::{Crew, DESK, KEEP, LARGE, Outcome, SNAPSHOTS, STATE, VOTERS, WATCH};
use super::remains::{between_two, has_both_states, refusal};
use super::tally::{Kind, LENIENT, OLD, Tally};
use crate::LinkConfig;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// All voters have trimmed behind one snapshot, and no state is left that could make another.
fn at_rest(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&VOTERS)?;
    crew.rests(1)?;
    crew.removes(1, STATE, "");
    crew.world.run_for(WATCH)
}

/// Only member 2 is left, and has the whole state. Were its snapshot lost, one that can miss records would not complain.
fn alone(crew: &mut Crew) -> Outcome {
    crew.world.run_for(WATCH)?;
    VOTERS.into_iter().for_each(|node| crew.kills(node));
    crew.removes(2, STATE, "");
    crew.recovers(2)?;
    crew.compute(&[2], LENIENT)?;
    crew.agree(&[2], &[])
}

/// The copy opens without it, and fetches that of another member. If there is none, the file is still there at the next start.
pub(super) fn at_start(crew: &mut Crew) -> Outcome {
    at_rest(crew)?;
    let is_only = crew.case([false, true]);
    let nodes = if is_only { &VOTERS[..] } else { &[2] };
    nodes.iter().try_for_each(|node| crew.stops(*node))?;
    nodes.iter().filter(|node| **node != 2).for_each(|node| crew.removes(*node, SNAPSHOTS, ""));
    let files = crew.snapshots(2);
    crew.folder(2, SNAPSHOTS).fail_reads(files.iter().cloned().collect());
    crew.open(nodes)?;
    crew.world.run_for(4 * WATCH)?;
    if is_only {
        crew.equal("kept: a snapshot that cannot be read stays", crew.snapshots(2), files)?;
        crew.stops(2)?;
        crew.folder(2, SNAPSHOTS).fail_reads([].into());
        crew.open(&[2])?;
        crew.compute(&[3], LENIENT)?;
        crew.agree(&[3], &[])?;
    }
    alone(crew)
}

/// Neither a caller nor a state gets the damaged one, and the member fetches a whole one.
pub(super) fn when_asked(crew: &mut Crew) -> Outcome {
    at_rest(crew)?;
    crew.snapshots(2).iter().for_each(|file| crew.spoils(2, file));
    if crew.case(["a caller asks", "a state opens"]) == "a state opens" {
        crew.compute(&[2], LENIENT)?;
        crew.agree(&[2], &[])?;
        return alone(crew);
    }
    let remote = crew.remote(2)?;
    let found =
        crew.does(DESK, "state: a caller asks", async move { remote.snapshot::<Tally<OLD>>().await })?;
    let RemoteState { state, through, .. } = found.unwrap_or_default();
    let due = Vec::from_iter(crew.records.range(..=through).map(|it| *it.0));
    crew.equal("state: a caller gets a whole snapshot, or none", state.applied, due)?;
    alone(crew)
}

/// It has come from another member, so its version is read when the state has the next one. That takes its place all the same.
pub(super) fn when_replaced(crew: &mut Crew) -> Outcome {
    at_rest(crew)?;
    crew.compute(&[2], OLD)?;
    let files = crew.snapshots(2);
    if crew.case(["it is damaged", "it cannot be read"]) == "it is damaged" {
        files.iter().for_each(|file| crew.spoils(2, file));
    } else {
        crew.folder(2, SNAPSHOTS).fail_reads(files.into_iter().collect());
    }
    crew.trim(&VOTERS)?;
    alone(crew)
}

/// The newer snapshot was in the way of a recovery. Now that it is damaged, the one stands in that it had replaced.
pub(super) fn before_recovery(crew: &mut Crew) -> Outcome {
    let newer = between_two(crew)?;
    crew.spoils(3, &newer);
    if crew.case(["the copy is closed", "it is open"]) == "the copy is closed" {
        crew.recovers(3)?;
    } else {
        let calls = crew.begin_to_open(&[3], &|log| log)?;
        crew.world.run_for(WATCH)?;
        crew.orders_recovery(3)?;
        crew.have_opened(&[3], &calls)?;
    }
    has_both_states(crew)
}

/// The same if that happens while the copy is open. But it is not recovered while it cannot read the earlier one.
pub(super) fn in_recovery(crew: &mut Crew) -> Outcome {
    let newer = between_two(crew)?;
    let (calls, remote) = (crew.begin_to_open(&[3], &|log| log)?, crew.remote(3)?);
    crew.world.run_for(WATCH)?;
    crew.spoils(3, &newer);
    if crew.case([false, true]) {
        let fold = newer.split('.').nth(1);
        let earlier = crew.snapshots(3).into_iter().filter(|it| *it != newer && it.split('.').nth(1) == fold);
        crew.folder(3, SNAPSHOTS).fail_reads(earlier.collect());
        let (rule, call) =
            ("refused: a recovery that may cost a state", async move { remote.recover().await });
        crew.fails(DESK, rule, call, |why| why.to_string().contains("cannot be read"))?;
        crew.folder(3, SNAPSHOTS).fail_reads([].into());
    }
    crew.orders_recovery(3)?;
    crew.have_opened(&[3], &calls)?;
    has_both_states(crew)
}

/// The refusal names the file, and nothing is lost by it: it may be read next time.
pub(super) fn unread_in_recovery(crew: &mut Crew) -> Outcome {
    at_rest(crew)?;
    VOTERS.into_iter().for_each(|node| crew.kills(node));
    crew.folder(2, SNAPSHOTS).fail_reads(crew.snapshots(2).into_iter().collect());
    refusal(crew, 2, false)?;
    crew.folder(2, SNAPSHOTS).fail_reads([].into());
    alone(crew)
}

/// A follower that needs a BASE waits to hear which snapshots its leader has. So that hands over, though it was asked for.
pub(super) fn unlisted(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    let computing = crew.case([&[2][..], &[]]);
    crew.compute(computing, OLD)?;
    crew.kills(3);
    crew.trim(&[1, 2])?;
    crew.kills(1);
    crew.folder(1, SNAPSHOTS).worsen(0, &DiskFault::Errors(1_000_000));
    crew.open(&[1])?;
    crew.elects(1)?;
    crew.open(&[3])?;
    crew.appends(3, Kind::Plain, 0)?;
    let (log, id) = (crew.log(2), crew.id(1));
    crew.does(2, "asked: a voter is preferred", async move { log.prefer(id).await })?;
    crew.world.run_for(3 * WATCH)?;
    crew.shows(2, "calm: the lead does not go back there", WATCH / 4, &|it| {
        it.leader.is_some_and(|it| it != id)
    })
}

/// A new member asks for both. It is the disk of the holder that hangs, or its own while it fetches as many as it can at a time.
pub(super) fn of_another_log(crew: &mut Crew) -> Outcome {
    let folder = |crew: &Crew, node| crew.world.disk(node, "node/net-logs/other/snapshots");
    let (hangs, names) = crew.case([(1, 4), (2, 20)]);
    crew.keep = KEEP;
    crew.open_as(&[1], &|log| log.replicas(1))?;
    crew.compute(&[1], OLD)?;
    crew.trim(&[1])?;
    let mesh = crew.mesh(1)?;
    let _other = crew.does(1, "error: names are opened", async move {
        let log = mesh.log("other").replicas(1).keep(KEEP).open().await.map_err(|why| why.to_string())?;
        let mut channels = Vec::new();
        for name in (0..names).map(|number| format!("name-{number}")) {
            channels.push(mesh.channel(&name).on(&log).open().await.map_err(|why| why.to_string())?);
        }
        for _ in 0..3 * KEEP / LARGE as u64 {
            log.append(Kind::Plain.record(LARGE))
                .map_err(|why| why.to_string())?
                .await
                .map_err(|why| why.to_string())?;
        }
        Ok::<_, String>((log, channels))
    })?;
    crew.world.run_for(WATCH)?;
    folder(crew, 1).stall();
    let other = crew.mesh(2)?.log("other").existing().keep(KEEP);
    let _opening = crew.begins(2, other.open());
    crew.world.run_for(WATCH)?;
    if hangs == 2 {
        folder(crew, 2).stall();
        folder(crew, 1).go_on();
    }
    // Four reads are given up in half a minute.
    crew.open(&[2])?;
    crew.compute(&[2], OLD)?;
    crew.agree(&[2], &[])
}

/// The fetch of a larger one was broken off. What that has left is no part of the next one.
pub(super) fn behind_larger(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&VOTERS)?;
    crew.closes(3)?;
    let log = crew.snapshots(3).pop().unwrap_or_default();
    let part = format!("{}.tally.part", log.split('.').next().unwrap_or_default());
    let left = crew.case([10_000, 600_000]);
    crew.folder(3, SNAPSHOTS).put(&part, &vec![7; left]);
    crew.trim(&[1, 2])?;
    crew.open(&[3])?;
    crew.world.run_for(WATCH)?;
    crew.equal("room: a fetch goes on in what was left", crew.files(3, SNAPSHOTS, &part), Vec::new())?;
    let [given, taken] = [1, 3].map(|node| {
        let folder = crew.folder(node, SNAPSHOTS);
        Vec::from_iter(crew.snapshots(node).iter().map(|file| folder.content(file).map(|it| it.len())))
    });
    crew.equal("same: a snapshot that is fetched has the size of its source", taken, given)?;
    crew.compute(&[3], OLD)?;
    crew.agree(&[3], &[])
}

/// Snapshots are replaced while members fetch them, and the machines are so busy that a fetch which was given up may outlive the next one.
pub(super) fn overlapping(crew: &mut Crew) -> Outcome {
    const AT_ONCE: u64 = 4;
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.folder(2, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(2)));
    crew.world.set_late_tasks(100_000);
    let log = crew.log(1);
    let ends = crew.does(1, "available: records are confirmed", async move {
        let (records, mut ends) = (vec![Kind::Plain.record(LARGE); AT_ONCE as usize], Vec::new());
        for _ in 0..100 {
            ends.push(log.append_all(&records)?.await?);
        }
        Ok::<_, LogError>(ends)
    })?;
    crew.world.set_late_tasks(0);
    crew.records.extend(ends.iter().flat_map(|end| end + 1 - AT_ONCE..=*end).map(|at| (at, Kind::Plain)));
    crew.compute(&[2, 3], OLD)?;
    crew.agree(&VOTERS, &[])
}

/// The same, but it is the task that reads a snapshot for others which is slow to end. To open a file makes it.
pub(super) fn revived(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    [2, 3].into_iter().for_each(|node| crew.world.set_links(1, node, &LinkConfig::delay(ms(50))));
    let disk = crew.folder(1, SNAPSHOTS);
    let replaces = |crew: &mut Crew| {
        let old = crew.snapshots(1);
        crew.appends(1, Kind::Plain, 4 * LARGE)?;
        let is_gone = |_: &_| old.iter().all(|file| disk.content(file).is_none_or(|it| it.is_empty()));
        crew.world.eventually(WATCH, "a snapshot is replaced", is_gone)
    };
    replaces(crew)?;
    for _ in 0..20 {
        crew.world.run_for(WATCH / 4)?;
        replaces(crew)?;
        // Nobody has asked for the new one yet.
        disk.delay_next(WATCH);
        crew.world.eventually(WATCH, "a member asks for a snapshot", |_| !disk.will_delay())?;
        crew.world.set_late_tasks(300_000);
        replaces(crew)?;
        crew.world.set_late_tasks(0);
    }
    let is_empty = |file: &String| disk.content(file).is_some_and(|it| it.is_empty());
    let revived = Vec::from_iter(crew.snapshots(1).into_iter().filter(is_empty));
    crew.equal("files: no snapshot is empty", revived, Vec::new())?;
    crew.agree(&[1], &[])
}
