//! A member forgets the terms of files before it removes them. Nobody may guess those: records of one term and position count as the same.

use net_sdk::log::{Entry, LogError, Start};

use crate::common::machines::{Later, Machines, id};
use crate::common::tally::KEEP;
use crate::common::{MS, secs};
use crate::holes::put;
use crate::mended::{LOG, write};

const TRIMMER: u32 = 0;
const OLD_LEADER: u32 = 1;
const THIRD: u32 = 2;
const ARCHIVE: u32 = 3;
const READER: u32 = 4;
const OTHERS: [u32; 4] = [TRIMMER, THIRD, ARCHIVE, READER];
const CONFIRMED: &str = "the first of term 2";
const UNCONFIRMED: &str = "of the old leader";

/// The old leader is cut off with three records, and the reader is away. Term 2 has others in their places, and the position of its first
/// one is the answer. The archive lacks all of those.
fn term_2_begins(all: &mut Machines) -> (Later<Result<u64, LogError>>, u64) {
    let voters = [OLD_LEADER, TRIMMER, THIRD].map(id);
    all.open([TRIMMER], |log| log.voters(voters).keep(4 * KEEP));
    all.open([OLD_LEADER, THIRD], |log| log.voters(voters));
    all.open([ARCHIVE, READER], |log| log.existing());
    let log = all.log(OLD_LEADER);
    all.on(OLD_LEADER, async move { log.elect(id(OLD_LEADER)).await.unwrap() });
    write(all, OLD_LEADER, 100);
    all.run_for(secs(3));
    all.crash(ARCHIVE);

    all.world.partition(&[OLD_LEADER], &OTHERS, true);
    let log = all.log(OLD_LEADER);
    let receipt = all.begin(OLD_LEADER, async move { log.append_all(&[UNCONFIRMED; 3]).unwrap().await });
    all.run_for(secs(5));
    let first = put(all, TRIMMER, CONFIRMED);
    put(all, TRIMMER, "the second");
    all.run_for(secs(3));
    all.crash(READER);
    put(all, TRIMMER, "the third");
    let log = all.log(TRIMMER);
    all.on(TRIMMER, async move { log.members([id(TRIMMER)]).await.unwrap() });
    all.crash(THIRD);
    write(all, TRIMMER, 45);
    all.run_for(secs(3));
    (receipt, first)
}

/// The only voter is to keep less, and loses its power when it has removed one file. Then a bit is wrong where term 2 begins.
fn trimming_is_cut_short(all: &mut Machines) {
    let disk = all.world.disk(TRIMMER, LOG);
    let files = || Vec::from_iter(disk.names().into_iter().filter(|it| it.starts_with('0')));
    let oldest = files().remove(0);
    all.crash(TRIMMER);
    all.start(TRIMMER);
    let builder = all.node(TRIMMER).log("orders").existing().keep(KEEP / 4);
    let _opened = all.begin(TRIMMER, builder.open());
    while files().contains(&oldest) {
        all.run_for(MS / 20);
    }
    all.crash(TRIMMER);
    let has_record = |file: String| {
        let bytes = disk.content(&file)?;
        let at = bytes.windows(CONFIRMED.len()).position(|it| it == CONFIRMED.as_bytes())?;
        Some((file, bytes, at))
    };
    let (file, mut bytes, at) = files().into_iter().find_map(has_record).expect("that file is left");
    let own = b"\x08\0replica";
    let at =
        bytes[..at].windows(own.len()).rposition(|it| it == own).expect("a term begins with such a record");
    bytes[at + 3] ^= 1;
    disk.put(&file, &bytes);
    all.start(TRIMMER);
    all.open([TRIMMER], |log| log.existing());
    all.log(TRIMMER);
}

/// The archive catches up past that damage, and these vote.
fn archive_has_caught_up(voters: &[u32]) -> (Machines, Later<Result<u64, LogError>>, u64) {
    let mut all = Machines::new(&[""; 5]);
    let (receipt, first) = term_2_begins(&mut all);
    trimming_is_cut_short(&mut all);
    all.start(ARCHIVE);
    all.open([ARCHIVE], |log| log.existing());
    let (log, voters) = (all.log(ARCHIVE), Vec::from_iter(voters.iter().map(|it| id(*it))));
    // It fails, though they vote, if the former voter has records that the archive lacks.
    all.on(ARCHIVE, async move { _ = log.members(voters).await });
    (all, receipt, first)
}

#[test]
fn an_old_leader_does_not_take_its_own_records_for_those_of_the_next_term() {
    for voters in [&[ARCHIVE][..], &[TRIMMER, ARCHIVE]] {
        let (mut all, receipt, first) = archive_has_caught_up(voters);
        all.world.partition(&[OLD_LEADER], &OTHERS, false);
        all.run_for(secs(60));
        let receipt = all.end(&receipt);
        assert!(receipt.as_ref().is_err() || receipt.as_ref().is_ok_and(|at| *at > first + 2), "{receipt:?}");
        let log = all.log(OLD_LEADER);
        let entry = all.on(OLD_LEADER, async move { log.tail(Start::At(first)).next().await.unwrap() });
        assert!(!matches!(&entry, Entry::Record(it) if it.value != CONFIRMED.as_bytes()), "{entry:?}");
        assert_eq!(all.status(OLD_LEADER).strangers, []);
    }
}

#[test]
fn a_reader_with_records_of_that_term_is_no_stranger() {
    let (mut all, ..) = archive_has_caught_up(&[ARCHIVE]);
    all.start(READER);
    let builder = all.node(READER).log("orders").existing();
    assert_eq!(all.on(READER, async { builder.open().await.map(drop) }), Ok(()));
}
