//! A member forgets the terms of files as it removes them, and all but the newest 2,048. That costs nobody a record that is still there. And
//! damaged ones must not get an earlier term than their own: records of one term and position count as the same.

use net_proto::storage::StoreOp;
use net_sdk::log::{Entry, LogError, Start};

use crate::common::machines::{Later, Machines, id};
use crate::common::tally::KEEP;
use crate::common::{MS, secs};
use crate::holes::{damage, elect, members, put};
use crate::mended::{LOG, read, write};

const TRIMMER: u32 = 0;
const OLD_LEADER: u32 = 1;
const THIRD: u32 = 2;
const ARCHIVE: u32 = 3;
const READER: u32 = 4;
const OTHERS: [u32; 4] = [TRIMMER, THIRD, ARCHIVE, READER];
const CONFIRMED: &str = "the first of term 2";
const UNCONFIRMED: &str = "of the old leader";

type Receipt = Later<Result<u64, LogError>>;

/// The file that has this record, its bytes, and where the log's own record is with which that term begins.
fn term_of(all: &Machines, host: u32, record: &str) -> (String, Vec<u8>, usize) {
    let (disk, own) = (all.world.disk(host, LOG), b"\x08\0replica");
    let found = disk.names().into_iter().filter(|it| it.starts_with('0')).find_map(|file| {
        let bytes = disk.content(&file)?;
        let at = bytes.windows(record.len()).position(|it| it == record.as_bytes())?;
        let at = bytes[..at].windows(own.len()).rposition(|it| it == own)?;
        Some((file, bytes, at))
    });
    found.expect("it has that record")
}

/// The old leader is cut off with three records, and the reader is away. Term 2 has others in their places. The archive lacks all of those.
/// The answer is the old leader's receipt, and the position of the first record of term 2.
fn term_2_begins(all: &mut Machines) -> (Receipt, u64) {
    let voters = [OLD_LEADER, TRIMMER, THIRD].map(id);
    all.open([TRIMMER], |log| log.voters(voters).keep(4 * KEEP));
    all.open([OLD_LEADER, THIRD], |log| log.voters(voters));
    all.open([ARCHIVE, READER], |log| log.existing());
    elect(all, OLD_LEADER);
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
    (receipt, first)
}

fn files(all: &Machines, host: u32) -> Vec<String> {
    all.world.disk(host, LOG).names().into_iter().filter(|it| it.starts_with('0')).collect()
}

/// The trimmer is to keep less, and loses its power when it has removed one file.
fn dies_trimming(all: &mut Machines) {
    let oldest = files(all, TRIMMER).remove(0);
    all.crash(TRIMMER);
    all.start(TRIMMER);
    let builder = all.node(TRIMMER).log("orders").existing().keep(KEEP / 4);
    let _opened = all.begin(TRIMMER, builder.open());
    while files(all, TRIMMER).contains(&oldest) {
        all.run_for(MS / 20);
    }
    all.crash(TRIMMER);
}

/// It is the only voter when it does so. Then a bit is wrong where term 2 begins.
fn trimming_is_cut_short(all: &mut Machines) {
    members(all, TRIMMER, &[TRIMMER]);
    all.crash(THIRD);
    write(all, TRIMMER, 45);
    all.run_for(secs(3));
    dies_trimming(all);
    let (file, mut bytes, at) = term_of(all, TRIMMER, CONFIRMED);
    bytes[at + 3] ^= 1;
    all.world.disk(TRIMMER, LOG).put(&file, &bytes);
    all.start(TRIMMER);
    all.open([TRIMMER], |log| log.existing());
    all.log(TRIMMER);
}

/// These two hand the lead to and fro until the log is in this term.
pub fn until_term(all: &mut Machines, [one, other]: [u32; 2], term: u64) {
    while let Some(status) = Some(all.status(other)).filter(|it| it.term < term) {
        elect(all, if status.leader == Some(id(other)) { one } else { other });
    }
}

/// The voter that keeps everything loses all from term 2, which it has forgotten, to a term that it still knows.
fn many_terms_pass(all: &mut Machines) {
    const LATER: &str = "some terms later";
    members(all, TRIMMER, &[TRIMMER, THIRD]);
    until_term(all, [TRIMMER, THIRD], 100);
    put(all, TRIMMER, LATER);
    until_term(all, [TRIMMER, THIRD], 2_070);
    write(all, TRIMMER, 200);
    all.crash(THIRD);
    let ((file, mut bytes, start), (same, _, end)) =
        (term_of(all, THIRD, CONFIRMED), term_of(all, THIRD, LATER));
    assert_eq!(file, same);
    bytes[start..end].fill(0);
    all.world.disk(THIRD, LOG).put(&file, &bytes);
    all.start(THIRD);
    all.open([THIRD], |log| log.existing());
    elect(all, TRIMMER);
}

/// The archive catches up past the damage. Then these vote, and the first one leads when the old leader and the reader are back.
fn both_return(harm: fn(&mut Machines), voters: &[u32]) {
    let mut all = Machines::new(&[""; 5]);
    let (receipt, first) = term_2_begins(&mut all);
    harm(&mut all);
    all.start(ARCHIVE);
    all.open([ARCHIVE], |log| log.existing());
    let (log, ids) = (all.log(ARCHIVE), Vec::from_iter(voters.iter().map(|it| id(*it))));
    // It fails, though they vote, if a former voter has records that the archive lacks.
    all.on(ARCHIVE, async move { _ = log.members(ids).await });
    elect(&mut all, voters[0]);

    all.world.partition(&[OLD_LEADER], &OTHERS, false);
    all.run_for(secs(60));
    let receipt = all.end(&receipt);
    assert!(!receipt.as_ref().is_ok_and(|at| *at <= first + 2), "{receipt:?} is of another record");
    let log = all.log(OLD_LEADER);
    let entry = all.on(OLD_LEADER, async move { log.tail(Start::At(first)).next().await.unwrap() });
    assert!(!matches!(&entry, Entry::Record(it) if it.value != CONFIRMED.as_bytes()), "{entry:?}");

    all.start(READER);
    let builder = all.node(READER).log("orders").existing();
    assert_eq!(all.on(READER, async { builder.open().await.map(drop) }), Ok(()));
    assert_eq!(all.status(ARCHIVE).strangers, []);
}

#[test]
fn damage_in_a_file_that_is_to_be_removed_confirms_no_record_of_an_old_leader() {
    both_return(trimming_is_cut_short, &[ARCHIVE]);
    both_return(trimming_is_cut_short, &[TRIMMER, ARCHIVE]);
}

#[test]
fn nor_does_damage_that_begins_thousands_of_terms_ago_and_ends_in_a_term_that_is_known() {
    both_return(many_terms_pass, &[ARCHIVE, TRIMMER, THIRD]);
}

#[test]
fn an_archive_gets_all_that_is_left_of_a_trim_that_was_cut_short() {
    const OTHER: u32 = 1;
    for (seed, is_new) in (0..32).flat_map(|seed| [(seed, true), (seed, false)]) {
        let mut all = Machines::seeded(seed, &[""; 2], |_, _| MS);
        all.open([TRIMMER], |log| log.voters([id(TRIMMER)]).keep(4 * KEEP));
        all.log(TRIMMER);
        if !is_new {
            all.open([OTHER], |log| log.existing());
            all.log(OTHER);
        }
        write(&mut all, TRIMMER, 100);
        all.crash(OTHER);
        put(&mut all, TRIMMER, CONFIRMED);
        let written = write(&mut all, TRIMMER, 48);
        dies_trimming(&mut all);
        if files(&all, TRIMMER).len() < 2 {
            continue;
        }
        if !is_new {
            damage(&mut all, TRIMMER, CONFIRMED.as_bytes());
        }
        [TRIMMER, OTHER].into_iter().for_each(|host| all.start(host));
        all.open([TRIMMER, OTHER], |log| log.existing());
        let had = read(&mut all, TRIMMER, &written);
        members(&mut all, OTHER, &[OTHER]);
        assert_eq!(read(&mut all, OTHER, &written), had, "seed {seed}, new: {is_new}");
    }
}

#[test]
fn an_archive_with_thousands_of_terms_gets_its_oldest_file_back() {
    let (mut all, both) = (Machines::new(&[""; 3]), [TRIMMER, THIRD]);
    all.open(both, |log| log.voters(both.map(id)));
    let written = write(&mut all, THIRD, 5);
    until_term(&mut all, both, 2_070);
    while files(&all, THIRD).len() < 2 {
        write(&mut all, THIRD, 500);
    }
    write(&mut all, THIRD, 1);
    all.crash(THIRD);
    let file = files(&all, THIRD).remove(0);
    all.world.disk(THIRD, LOG).hold().run(StoreOp::Remove { file }).expect("it is there");
    all.start(THIRD);
    all.open([THIRD], |log| log.existing());
    assert_eq!(read(&mut all, THIRD, &written), written);
}
