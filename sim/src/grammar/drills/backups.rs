//! Files of the only voter are missing at a start, and are put back. That start must not have cost it anything.

use net_sdk::ReplicatedLogBuilder;
use net_sdk::log::ReplicaFailure;

use super::copies::is;
use super::crew::{Crew, KEEP, Outcome, RECORDS, WATCH};
use super::tally::{Kind, OLD};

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

/// All with records. Or the note, too: then only the snapshots show that there was a copy.
pub(super) fn all(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    crew.open_as(&[1], &alone)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&[1])?;
    crew.closes(1)?;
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
