//! Files of a copy are missing at a start, and are put back. That start must not have cost it anything.

use net_proto::replica::REACHED;
use net_sdk::ReplicatedLogBuilder;
use net_sdk::log::ReplicaFailure;

use super::copies::is;
use super::crew::{ALL, Crew, DESK, KEEP, Outcome, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH};
use super::tally::{self, Kind, OLD};
use crate::disk::Disk;
use crate::plan::DiskFault;

const UNCONFIRMED: &str = "never committed";

/// Takes these files out of the folder of machine 1. What they had.
fn take(crew: &Crew, files: &[String]) -> Vec<(String, Vec<u8>)> {
    let disk = crew.folder(1, RECORDS);
    let backup = files.iter().filter_map(|file| Some((file.clone(), disk.content(file)?))).collect();
    files.iter().for_each(|file| crew.loses(1, file));
    backup
}

fn put_back(crew: &Crew, backup: &[(String, Vec<u8>)]) {
    backup.iter().for_each(|(file, bytes)| crew.folder(1, RECORDS).put(file, bytes));
}

fn alone(log: ReplicatedLogBuilder) -> ReplicatedLogBuilder {
    log.replicas(1)
}

/// The oldest two, which a state needs that is closed. The copy is smaller than what it keeps, or larger.
pub(super) fn oldest(crew: &mut Crew) -> Outcome {
    crew.keep = crew.case([8 * KEEP, KEEP]);
    crew.open_as(&[1], &alone)?;
    crew.compute(&[1], OLD)?;
    crew.kills(1);
    crew.open_as(&[1], &alone)?;
    (0..2).try_for_each(|_| crew.floods(1))?;
    crew.closes(1)?;
    let backup = take(crew, &crew.files(1, RECORDS, "0")[..2]);
    crew.open_as(&[1], &alone)?;
    crew.closes(1)?;
    put_back(crew, &backup);
    crew.open_as(&[1], &alone)?;
    (0..2).try_for_each(|_| crew.floods(1))?;
    crew.has_all(1)?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// The only voter has trimmed behind the snapshot of a state, and is closed.
fn trim_alone(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    crew.open_as(&[1], &alone)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&[1])?;
    crew.closes(1)
}

/// All with records. Or the note, too: then only the snapshots show that there was a copy.
pub(super) fn all(crew: &mut Crew) -> Outcome {
    trim_alone(crew)?;
    let prefix = crew.case(["0", ""]);
    let backup = take(crew, &crew.files(1, RECORDS, prefix));
    let log = alone(crew.builder(1)?);
    crew.fails(1, "one: no empty log takes the place of lost records", log.open(), is(ReplicaFailure::Lost))?;
    crew.world.run_for(WATCH)?;
    put_back(crew, &backup);
    crew.open_as(&[1], &alone)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// The same, and only the state's own snapshot is left; or the others cannot be listed at first.
pub(super) fn hidden(crew: &mut Crew) -> Outcome {
    trim_alone(crew)?;
    let gone = crew.case([SNAPSHOTS, STATE]);
    [RECORDS, gone].into_iter().for_each(|which| crew.removes(1, which, ""));
    crew.folder(1, SNAPSHOTS).worsen(0, &DiskFault::Errors(1_000_000));
    let opening = crew.begin_to_open(&[1], &alone)?;
    crew.world.run_for(WATCH / 8)?;
    crew.folder(1, SNAPSHOTS).mend(0);
    let opened = crew.ends("opened: the log is, or is not", &opening[0])?;
    crew.holds(
        "one: no empty log takes the place of lost records",
        opened.is_err_and(|it| is(ReplicaFailure::Lost)(&it)),
    )?;
    crew.wipes(1);
    crew.open_as(&[1], &alone)
}

/// That start meets a reader which was long away, and becomes a copy of what that has.
pub(super) fn beside_reader(crew: &mut Crew) -> Outcome {
    let voter = crew.id(1);
    crew.keep = KEEP;
    crew.open_as(&[1, 2], &|log| log.voters([voter]))?;
    crew.kills(2);
    crew.compute(&[1], OLD)?;
    crew.trim(&[1])?;
    crew.closes(1)?;
    let (backup, snapshots) = (take(crew, &crew.files(1, RECORDS, "")), crew.snapshots(1));
    let openings = crew.begin_to_open(&[1, 2], &|log| log.existing())?;
    crew.wait("opened: not without a leader", 2 * WATCH, &openings[..1])?;
    crew.equal("kept: its snapshots are", crew.snapshots(1), snapshots)?;
    [1, 2].into_iter().for_each(|node| crew.kills(node));
    crew.removes(1, RECORDS, "");
    put_back(crew, &backup);
    crew.open(&[1, 2])?;
    crew.compute(&[2], OLD)?;
    crew.agree(&[2], &[])
}

/// A file with records that were replaced is put back, and the one that has replaced them is not.
pub(super) fn replaced(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[2], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.cuts(1, true);
    let log = crew.log(1);
    crew.does(1, "room: records are taken", async move { log.append_all(&[UNCONFIRMED; 40]).map(drop) })?;
    crew.world.run_for(WATCH / 16)?;
    crew.kills(1);
    crew.cuts(1, false);
    let backup = Vec::from_iter(
        crew.files(1, RECORDS, "0")
            .into_iter()
            .filter_map(|file| crew.folder(1, RECORDS).content(&file).map(|bytes| (file, bytes))),
    );
    (0..8).try_for_each(|_| crew.appends(2, Kind::Plain, 0).map(drop))?;
    crew.open(&[1])?;
    // Its snapshot ends among the positions of those records.
    crew.world.run_for(WATCH)?;
    crew.rests(2)?;
    crew.floods(2)?;
    crew.closes(1)?;
    take(crew, &crew.files(1, RECORDS, "0")[..=backup.len()]);
    crew.open(&[1])?;
    crew.closes(1)?;
    put_back(crew, &backup);
    crew.open(&[1])?;
    // The first ones may be trimmed, but none is another.
    crew.records.clone().into_keys().try_for_each(|position| crew.finds(1, position).map(drop))
}

/// All voters have more than their `keep`, for a state that has no snapshot and is not open.
fn keep_for_state(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[2], OLD)?;
    crew.kills(2);
    crew.open(&[2])?;
    crew.floods(2)
}

/// Nothing is put back. The copy knows what it lacks, and so is not to be the only one: neither by `members`, nor by a recovery.
pub(super) fn relied_on(crew: &mut Crew) -> Outcome {
    keep_for_state(crew)?;
    crew.closes(1)?;
    take(crew, &crew.files(1, RECORDS, "0")[..1]);
    crew.open(&[1])?;
    if crew.case([true, false]) {
        let id = crew.id(1);
        crew.shows(2, "shown: a member lacks a state", WATCH, &|it| it.without_snapshot == [id])?;
        // The first ones are the log's own.
        crew.finds(1, 1)?;
        crew.has_all(1)?;
        return crew
            .shows(2, "shown: it has fetched the records", WATCH, &|it| it.without_snapshot.is_empty());
    }
    VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
    let call = crew.builder(1)?.recover();
    crew.fails(1, "refused: a recovery that costs a state", call, |it| {
        it.to_string().contains("neither the records")
    })?;
    crew.open(&VOTERS)
}

/// The same, and the others are gone when its program opens the state. Or all have lost that file, and none has more than another.
pub(super) fn awaited(crew: &mut Crew) -> Outcome {
    keep_for_state(crew)?;
    VOTERS.into_iter().try_for_each(|node| crew.latest(node).map(drop))?;
    if crew.case([false, true]) {
        VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
        VOTERS.into_iter().for_each(|node| crew.loses(node, &crew.files(node, RECORDS, "0")[0]));
        crew.open(&VOTERS)?;
        return crew.names(&[1, 2]);
    }
    crew.closes(1)?;
    take(crew, &crew.files(1, RECORDS, "0")[..1]);
    crew.open(&[1])?;
    crew.world.run_for(WATCH)?;
    [2, 3].into_iter().for_each(|node| crew.kills(node));
    let opening = crew.has_begun(1, tally::open(crew.log(1), OLD))?;
    crew.world.run_for(3 * WATCH)?;
    let log = crew.remote(1)?;
    crew.fails(DESK, "refused: a recovery that costs a state", log.recover().into_future(), |it| {
        it.to_string().contains("neither the records")
    })?;
    crew.open(&[2, 3])?;
    let state = crew.succeeds("state: it opens", &opening)?;
    crew.states.insert(1, state);
    crew.agree(&[1], &[])
}

/// All keep everything, and the log has no state. `members` says that the old records would go with the others.
pub(super) fn archive(crew: &mut Crew) -> Outcome {
    // Only so that its files are small.
    crew.found(8 * KEEP)?;
    crew.floods(2)?;
    crew.latest(1)?;
    VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
    take(crew, &crew.files(1, RECORDS, "0")[..1]);
    crew.keep = ALL;
    crew.open(&VOTERS)?;
    let asked = crew.case([1, 2]);
    let (log, id) = (crew.log(asked), crew.id(1));
    let call = async move { log.members([id]).await };
    crew.fails(asked, "asked: old records are missed", call, |it| it.to_string().contains("old records"))?;
    crew.finds(1, 1)?;
    crew.has_all(1)?;
    crew.names(&[1])
}

/// Its records are gone, and the room that they have left is taken. The others are well, and the snapshot is of no use any more.
pub(super) fn no_room(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[2], OLD)?;
    crew.trim(&VOTERS)?;
    crew.kills(1);
    take(crew, &crew.files(1, RECORDS, "0"));
    let disks = [RECORDS, SNAPSHOTS].map(|which| crew.folder(1, which));
    // As if the state had been much larger.
    crew.snapshots(1).iter().for_each(|file| disks[1].put(file, &vec![0; 16 * KEEP as usize]));
    let sizes = disks.iter().flat_map(|disk| disk.names().into_iter().filter_map(|it| disk.content(&it)));
    Disk::share(&disks.each_ref(), sizes.map(|it| it.len() as u64).sum());
    crew.open(&[1])?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// The power has failed as a copy without records began anew: its file is empty, and its note is the very first one of the earlier files.
pub(super) fn old_note(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.appends(1, Kind::Plain, 0)?;
    let opening = crew.begin_to_open(&[SPARE], &|log| log)?;
    crew.cuts(SPARE, true);
    crew.wait("opened: not while it is cut off", WATCH, &opening)?;
    crew.kills(SPARE);
    crew.cuts(SPARE, false);
    crew.holds("files: a new copy has a note", crew.files(SPARE, RECORDS, REACHED).len() == 1)?;
    crew.folder(SPARE, RECORDS).put("00000001-0000000000000001-00000000000000aa", &[]);
    crew.open(&[SPARE])?;
    crew.has_all(SPARE)
}
