//! Copies that have gone back in time, or are gone: what is left is not taken for the log, nor given up.

use net_proto::storage::StoreOp;
use net_sdk::log::{LogError, Start};
use net_sdk::rt;
use net_sim::plan::DiskFault;

use crate::common::machines::{Later, Machines, id};
use crate::common::tally::KEEP;
use crate::common::{MS, secs};
use crate::holes::{members, put};
use crate::mended::{LOG, read, write};

pub type Backup = Vec<(String, Vec<u8>)>;

pub fn backup(all: &Machines, host: u32) -> Backup {
    let disk = all.world.disk(host, LOG);
    disk.names().into_iter().filter_map(|name| Some((name.clone(), disk.content(&name)?))).collect()
}

pub fn put_back(all: &mut Machines, host: u32, files: &Backup) {
    let disk = all.world.disk(host, LOG);
    disk.names().into_iter().for_each(|file| _ = disk.hold().run(StoreOp::Remove { file }));
    files.iter().for_each(|(name, bytes)| disk.put(name, bytes));
}

fn elect(all: &mut Machines, host: u32) {
    let log = all.log(host);
    all.on(host, async move { log.elect(id(host)).await.expect("it leads") });
}

/// Machine 0 leads.
pub fn three(machines: usize, keep: u64) -> Machines {
    let mut all = Machines::new(&vec![""; machines]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(keep));
    elect(&mut all, 0);
    write(&mut all, 0, 1);
    all
}

/// Machines 0 and 1 commit `had` records after so many elections. Then 1 goes back to before those, and commits `more` with 2, which
/// never had them. When 0 is back it is a stranger to them, and all keep their records.
fn goes_back(keep: u64, elections: u32, had: usize, more: usize) {
    let mut all = three(3, keep);
    let earlier = backup(&all, 1);
    all.crash(2);
    (1..=elections).for_each(|n| elect(&mut all, n % 2));
    write(&mut all, 0, had);
    put(&mut all, 0, "confirmed");
    all.run_for(secs(2));
    (0..2).for_each(|host| all.crash(host));
    put_back(&mut all, 1, &earlier);
    (0..3).for_each(|host| all.start(host));
    all.open(1..3, |log| log);
    let written = write(&mut all, 1, more);

    let opening = all.node(0).log("orders").keep(keep);
    let opened = all.begin(0, async move { opening.open().await.map(drop) });
    all.run_for(secs(15));
    // It waits while it hears a voter that has not led.
    assert!(matches!(*opened.lock().unwrap(), None | Some(Err(LogError::Another { .. }))));
    let is_seen =
        (1..3).any(|host| all.status(host).strangers == [id(0)]) || opened.lock().unwrap().is_some();
    assert!(is_seen, "{elections} elections, {had} and {more} records");
    write(&mut all, 1, 1);
    (0..3).for_each(|host| all.crash(host));
    assert!(backup(&all, 0).iter().any(|(_, bytes)| bytes.windows(9).any(|it| it == b"confirmed")));

    put_back(&mut all, 0, &Backup::new());
    (0..3).for_each(|host| all.start(host));
    all.open(0..3, |log| log);
    write(&mut all, 0, 1);
    assert_eq!(read(&mut all, 0, &written), written);
}

#[test]
fn a_copy_stays_apart_if_the_others_have_lost_confirmed_records_and_gone_on() {
    // Their log is shorter, as long or longer, and of a later term or an earlier one.
    for elections in [0, 4] {
        (1..=8).for_each(|more| goes_back(u64::MAX, elections, 2, more));
    }
}

#[test]
fn also_if_it_has_trimmed_beyond_their_last_record() {
    goes_back(KEEP, 0, 100, 1);
}

#[test]
fn and_while_it_runs_if_a_voter_has_lost_its_last_milliseconds() {
    let mut all = three(3, u64::MAX);
    all.crash(2);
    (0..4).for_each(|_| _ = put(&mut all, 0, "confirmed"));
    all.crash(1);
    all.world.pause(0);
    let disk = all.world.disk(1, LOG);
    let note = disk.content("reached").expect("a note");
    let end = u64::from_le_bytes(note[4..12].try_into().unwrap()) as usize;
    let file = disk.names().into_iter().filter(|it| it.starts_with('0')).max().expect("a file");
    disk.put(&file, &disk.content(&file).expect("it is there")[..end]);
    (1..3).for_each(|host| all.start(host));
    all.open(1..3, |log| log);
    write(&mut all, 1, 6);
    all.world.resume(0);
    write(&mut all, 1, 1);
    let status = all.status(0);
    assert!(!status.is_current && !status.strangers.is_empty(), "{status:?}");
    assert!((1..3).any(|host| all.status(host).strangers == [id(0)]));
}

/// It elects itself, and the others have all confirmed records.
#[test]
fn a_machine_that_is_put_back_to_when_it_was_the_only_voter_does_not_stop_the_others() {
    for (seed, voters) in (1..=4).flat_map(|seed| [(seed, &[0, 1, 2][..]), (seed, &[1, 2])]) {
        let mut all = Machines::seeded(seed, &[""; 3], |_, _| MS);
        all.open([0], |log| log.voters([id(0)]));
        let mut written = write(&mut all, 0, 1);
        let earlier = backup(&all, 0);
        all.open(1..3, |log| log.voters([id(0)]));
        members(&mut all, 1, voters);
        elect(&mut all, 1);
        written.extend(write(&mut all, 1, 3));
        all.crash(0);
        all.run_for(secs(5));
        put_back(&mut all, 0, &earlier);
        all.start(0);
        all.open([0], |log| log);
        all.run_for(secs(1));
        written.extend(write(&mut all, 1, 3));
        assert_eq!(read(&mut all, 2, &written), written, "seed {seed}");
    }
}

#[test]
fn a_node_that_has_no_copy_does_not_say_that_the_log_is_empty() {
    let mut all = three(4, u64::MAX);
    (0..3).for_each(|host| all.crash(host));
    put_back(&mut all, 0, &Backup::new());
    all.start(0);
    all.open([0], |log| log.voters([0, 1, 2].map(id)));
    all.run_for(secs(40));
    let mesh = all.node(3);
    all.on(3, async move {
        let log = mesh.connect(id(0)).await.expect("it runs").log("orders");
        assert_eq!(log.status().await.expect("it answers").log, None);
        assert!(log.last().await.is_err() && log.read(1).await.is_err());
        assert!(log.append_all::<&str>(&[]).await.is_err());
    });
}

#[test]
fn a_new_machine_recovers_the_backup_of_a_member() {
    let mut all = three(4, u64::MAX);
    let written = write(&mut all, 0, 3);
    let files = backup(&all, 1);
    (0..3).for_each(|host| all.crash(host));
    put_back(&mut all, 3, &files);
    let how = all.node(3).log("orders");
    all.on(3, async move { how.recover().await.expect("it has a copy").close().await });
    all.open([3], |log| log);
    write(&mut all, 3, 1);
    assert_eq!(read(&mut all, 3, &written), written);
}

#[test]
fn a_node_that_has_lost_its_copy_does_not_say_that_the_log_is_empty_when_it_meets_one_survivor() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    write(&mut all, 0, 3);
    [0, 2].into_iter().for_each(|host| all.crash(host));
    put_back(&mut all, 0, &Backup::new());
    all.run_for(secs(5));
    all.start(0);
    all.open([0], |log| log.voters([0, 1, 2].map(id)));
    all.run_for(secs(40));
    assert!(!all.is_open(0));
    let mesh = all.node(3);
    let said = all.on(3, async move {
        let log = mesh.connect(id(0)).await.expect("it runs").log("orders");
        (
            log.last().await.ok(),
            log.read(1).await.ok().map(|it| it.len()),
            log.append_all::<&str>(&[]).await.ok(),
        )
    });
    assert_eq!(said, (None, None, None));
}

/// Turns over a bit of the n-th run of the log's own in the files of a machine; from the end if `n` is negative.
fn damage_own(all: &mut Machines, host: u32, n: isize) {
    let disk = all.world.disk(host, LOG);
    let mut files = Vec::from_iter(disk.names().into_iter().filter(|it| it.starts_with('0')));
    files.sort();
    let mut places = Vec::new();
    for file in files {
        let bytes = disk.content(&file).unwrap();
        places.extend(
            (0..bytes.len())
                .filter(|at| bytes[*at..].starts_with(b"\x08\0replica"))
                .map(|at| (file.clone(), at)),
        );
    }
    let (file, at) = &places[if n < 0 { places.len() - n.unsigned_abs() } else { n as usize }];
    let mut bytes = disk.content(file).unwrap();
    bytes[at + 3] ^= 1;
    disk.put(file, &bytes);
}

/// Nobody forgets anything. The copy that is recovered has had one commit mended, and has another with its vote damaged. Then
/// machine 0 leads, and machine 1 keeps everything.
fn rebuilt(is_mended: bool, keep: u64, records: usize) -> Machines {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(keep));
    elect(&mut all, 0);
    let mut written = write(&mut all, 0, 2);
    // The first record of this term is damaged on machine 0, and a reader has it mended.
    elect(&mut all, 1);
    written.extend(write(&mut all, 0, records));
    elect(&mut all, 0);
    all.run_for(secs(2));
    all.crash(0);
    if is_mended {
        damage_own(&mut all, 0, -2);
    }
    all.start(0);
    all.open([0], |log| log.keep(keep));
    assert_eq!(read(&mut all, 0, &written), written);
    write(&mut all, 0, 2);
    assert_eq!(all.world.disk(0, LOG).names().iter().any(|it| it.starts_with("patch")), is_mended);
    // The majority is lost, and the newest commit with the vote is damaged.
    (0..3).for_each(|host| all.crash(host));
    (1..3).for_each(|host| put_back(&mut all, host, &Backup::new()));
    damage_own(&mut all, 0, -1);
    (0..3).for_each(|host| all.start(host));
    let how = all.node(0).log("orders");
    all.on(0, async move { assert!(how.open().await.is_err(), "it is damaged") });
    let how = all.node(0).log("orders").keep(keep);
    all.on(0, async move { how.recover().await.expect("it has a copy").close().await });
    all.open([0], |log| log.keep(keep));
    all.open([1], |log| log.voters([id(0)]));
    members(&mut all, 0, &[0, 1]);
    assert_eq!(read(&mut all, 1, &written), written);
    all
}

/// The leader removes the file with this number, and machine 2 begins to open the log.
fn join_behind(all: &mut Machines, file: &str) -> Later<Result<(), LogError>> {
    while all.world.disk(0, LOG).names().iter().any(|it| it.starts_with('0') && it[..8] <= *file) {
        write(all, 0, 4);
    }
    let how = all.node(2).log("orders").voters([id(0)]);
    all.begin(2, async move { how.open().await?.latest().await.map(drop) })
}

#[test]
fn an_honest_new_member_joins_a_log_that_was_recovered_without_its_marks() {
    for is_mended in [false, true] {
        let mut all = rebuilt(is_mended, 4 * KEEP, 45);
        let opened = join_behind(&mut all, "00000001");
        assert_eq!(all.end(&opened), Ok(()));
    }
}

/// The first records that it fetches end amid a term that the recovery has overlooked.
#[test]
fn also_if_the_lead_moves_while_it_catches_up() {
    let mut all = rebuilt(true, 12 * KEEP, 300);
    all.world.disk(2, LOG).worsen(0, &DiskFault::Slow(100 * MS));
    let opened = join_behind(&mut all, "00000004");
    while !backup(&all, 2).iter().any(|(_, it)| it.chunks(64).any(|it| it == [7; 64])) {
        all.run_for(20 * MS);
    }
    elect(&mut all, 1);
    assert_eq!(all.end(&opened), Ok(()));
}

/// Machine 1 forgets a term, is elected in it once more, and commits nothing.
#[test]
fn a_voter_that_has_used_a_term_twice_is_not_sent_the_same_records_without_end() {
    let mut all = Machines::apart(&[""; 3], |_, _| 5 * MS);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    write(&mut all, 0, 1);
    let earlier = backup(&all, 1);
    all.world.partition(&[2], &[0, 1], true);
    write(&mut all, 0, 3);
    [1, 0, 1, 0].into_iter().for_each(|host| elect(&mut all, host));
    write(&mut all, 0, 1);
    all.crash(1);
    put_back(&mut all, 1, &earlier);
    all.world.partition(&[0], &[1], true);
    all.world.partition(&[2], &[1], false);
    all.start(1);
    let how = all.node(1).log("orders");
    all.begin(1, async move {
        let _log = how.open().await;
        std::future::pending::<()>().await
    });
    let logs = [0, 2].map(|host| all.log(host));
    all.world.eventually(secs(60), "one is elected", |_| logs[1].status().leader.is_some()).unwrap();
    all.world.partition(&[2], &[1], true);
    all.run_for(secs(3));
    all.world.partition(&[2], &[0], false);
    all.run_for(secs(10));
    all.world.partition(&[1], &[0, 2], false);
    all.run_for(secs(5));
    let sent = all.world.stats_between(0, 1).bytes + all.world.stats_between(2, 1).bytes;
    assert!(sent < 1 << 20, "{sent} bytes went to it, and the log has 40 KiB");
}

/// Two of three have lost their copies. All three run and hear each other, and there will never be a leader.
#[test]
fn a_node_that_has_lost_its_copy_is_not_shown_as_a_voter() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    write(&mut all, 0, 3);
    (1..3).for_each(|host| all.crash(host));
    (1..3).for_each(|host| put_back(&mut all, host, &Backup::new()));
    all.run_for(secs(5));
    (1..3).for_each(|host| all.start(host));
    all.open(1..3, |log| log.voters([0, 1, 2].map(id)));
    all.run_for(secs(60));
    let status = all.status(0);
    assert_eq!(status.leader, None);
    assert_eq!((status.votes_heard(), status.members.iter().filter(|it| it.has_lost_vote).count()), (1, 2));
}

/// The survivor that gave it the log's number is down for a moment.
#[test]
fn a_copy_that_never_had_a_record_is_not_recovered() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    write(&mut all, 0, 3);
    [0, 2].into_iter().for_each(|host| all.crash(host));
    put_back(&mut all, 0, &Backup::new());
    all.run_for(secs(5));
    all.start(0);
    all.open([0], |log| log.voters([0, 1, 2].map(id)));
    all.run_for(secs(10));
    all.crash(1);
    let mesh = all.node(3);
    let said = all.on(3, async move { mesh.connect(id(0)).await.unwrap().log("orders").recover().await });
    assert!(said.is_err(), "an empty log, committed up to {}", said.unwrap().committed);
}

/// A reader that was forgotten at a recovery has no vote in either log.
#[test]
fn a_learner_of_the_old_log_keeps_no_voter_of_the_new_one_from_opening_it() {
    let mut all = three(4, 4 * KEEP);
    all.open([3], |log| log.learner());
    all.append(3);
    (0..3).for_each(|host| all.crash(host));
    (1..3).for_each(|host| put_back(&mut all, host, &Backup::new()));
    all.world.partition(&[3], &[0, 1, 2], true);
    (0..3).for_each(|host| all.start(host));
    let how = all.node(0).log("orders");
    let log = all.on(0, async move { how.recover().await.expect("it has a copy") });
    all.open(1..3, |log| log);
    all.on(0, async move {
        log.members([0, 1, 2].map(id)).await.expect("they vote");
        std::mem::forget(log);
    });
    all.world.partition(&[3], &[0, 1, 2], false);
    all.run_for(secs(60));
    all.append(1);

    // The power fails, and the machines come back one after the other.
    (0..3).for_each(|host| all.crash(host));
    let opened = [0, 1, 2].map(|host| {
        all.start(host);
        let how = all.node(host).log("orders");
        let opened = all.begin(host, how.open());
        all.run_for(secs(25));
        opened
    });
    let said = opened.map(|it| it.lock().unwrap().clone().map(|it| it.map(drop)));
    assert_eq!(said, [const { Some(Ok(())) }; 3]);
}

/// Whether a record of this machine is confirmed within a minute.
pub fn confirms(all: &mut Machines, host: u32) -> bool {
    let log = all.log(host);
    all.on(host, async move { matches!(rt::timeout(secs(60), log.append("one").unwrap()).await, Ok(Ok(_))) })
}

/// The log has grown from one voter to three. Machine 0 goes down, the others elect 1 and write on, and 0 comes back as it was when it
/// was the only voter. It elects itself, in the term that 1 leads in.
pub fn put_back_founder(seed: u64, keep: u64) -> Machines {
    founder_returns(seed, keep, true)
}

/// Unless it `is_cut_off` at first, it may hear their leader before it has elected itself. Then it just follows.
fn founder_returns(seed: u64, keep: u64, is_cut_off: bool) -> Machines {
    let mut all = Machines::seeded(seed, &[""; 3], |_, _| MS);
    all.open([0], |log| log.voters([id(0)]).keep(keep));
    write(&mut all, 0, 1);
    let earlier = backup(&all, 0);
    all.open(1..3, |log| log.voters([id(0)]).keep(keep));
    members(&mut all, 1, &[0, 1, 2]);
    all.run_for(secs(1));
    // Machine 2 misses a record, and so cannot win.
    all.world.partition(&[0, 1], &[2], true);
    write(&mut all, 0, 1);
    all.crash(0);
    all.world.partition(&[0, 1], &[2], false);
    write(&mut all, 1, 100);
    assert_eq!(all.status(2).leader, Some(id(1)));
    put_back(&mut all, 0, &earlier);
    all.start(0);
    all.world.partition(&[0], &[1, 2], is_cut_off);
    all.open([0], |log| log.keep(keep));
    all.log(0);
    all.world.partition(&[0], &[1, 2], false);
    all.run_for(secs(10));
    all
}

#[test]
fn a_machine_that_is_put_back_does_not_stop_the_others_of_a_log_that_trims() {
    let said = [u64::MAX, KEEP]
        .map(|keep| [1, 2, 3, 4].map(|seed| confirms(&mut founder_returns(seed, keep, seed == 1), 2)));
    assert_eq!(said, [[true; 4]; 2]);
}

#[test]
fn a_machine_that_is_put_back_gets_no_records_into_a_healthy_copy() {
    let mut all = put_back_founder(1, KEEP);
    (0..130).for_each(|_| _ = put(&mut all, 0, "stray"));
    // Any new lane will do.
    all.crash(2);
    all.start(2);
    all.open([2], |log| log.keep(KEEP));
    all.run_for(secs(10));
    let (log, end) = (all.log(2), all.log(1).last());
    let shown = all.on(2, async move {
        rt::timeout(secs(1), log.tail(Start::At(end + 1)).next()).await.ok().map(|it| format!("{it:?}"))
    });
    let goes_on = confirms(&mut all, 1);
    let who = |it| (0..3).find(|host| Some(id(*host)) == it);
    let stands = [0, 1, 2]
        .map(|host| all.status(host))
        .map(|it| (who(it.leader), it.term, it.committed, it.voters().count(), it.strangers.len()));
    assert_eq!((shown, goes_on), (None, true), "leader, term, committed, voters, strangers: {stands:?}");
}

/// The operator stops the machine that was put back, and restarts the follower.
#[test]
fn a_machine_that_was_put_back_and_is_stopped_leaves_receipts_that_say_two_disks() {
    let mut all = put_back_founder(1, KEEP);
    (0..130).for_each(|_| _ = put(&mut all, 0, "stray"));
    for stops in [false, true] {
        all.crash(2);
        if stops {
            all.crash(0);
        }
        all.start(2);
        all.open([2], |log| log.keep(KEEP));
        all.run_for(secs(10));
    }
    put(&mut all, 1, "confirmed");
    all.run_for(secs(2));
    let has = [1, 2]
        .map(|host| backup(&all, host).iter().any(|(_, it)| it.windows(9).any(|it| it == b"confirmed")));
    assert_eq!(has, [true; 2], "strangers: {:?}", [1, 2].map(|host| all.status(host).strangers.len()));
}

/// The two sides have met, and know that they are strangers. Then the machine that was put back is restarted, so it has a later term.
#[test]
fn a_stranger_that_is_restarted_does_not_take_over_the_majority() {
    let said = [u64::MAX, KEEP].map(|keep| {
        let mut all = put_back_founder(1, keep);
        assert_eq!([1, 2].map(|host| all.status(host).strangers), [[id(0)]; 2]);
        let confirmed = put(&mut all, 1, "confirmed");
        (0..130).for_each(|_| _ = put(&mut all, 0, "stray"));
        all.crash(0);
        all.start(0);
        all.open([0], |log| log.keep(keep));
        all.run_for(secs(30));
        let texts = [0, 1].map(|host| text_at(&mut all, host, confirmed));
        let status = all.status(1);
        (status.leader == Some(id(0)), status.voters().count(), status.strangers.len(), texts)
    });
    let wanted = (false, 3, 1, ["stray", "confirmed"].map(String::from));
    assert_eq!(said, [wanted.clone(), wanted], "0 leads, voters, strangers, and one position at 0 and 1");
}

/// The same, but it is the leader of the majority that is restarted.
#[test]
fn nor_does_a_stranger_become_a_voter_again_when_the_leader_is_restarted() {
    let mut all = put_back_founder(1, u64::MAX);
    let stray = (0..20).map(|_| put(&mut all, 0, "stray")).last().expect("there are some");
    assert_eq!([1, 2].map(|host| all.status(host).strangers), [[id(0)]; 2]);
    all.crash(1);
    all.start(1);
    all.open([1], |log| log);
    elect(&mut all, 1);
    all.run_for(secs(30));
    // Any new lanes will do.
    all.world.partition(&[0], &[1, 2], true);
    all.run_for(secs(120));
    all.world.partition(&[0], &[1, 2], false);
    all.run_for(secs(60));
    let differ = text_at(&mut all, 0, stray) != text_at(&mut all, 1, stray);
    let strangers = [0, 1, 2].map(|host| all.status(host).strangers.len());
    let follows = all.status(0).leader == Some(id(1));
    assert!(!differ || strangers != [0; 3], "the copies differ, and nobody says so; it follows: {follows}");
}

pub fn text_at(all: &mut Machines, host: u32, position: u64) -> String {
    let log = all.log(host);
    match all.on(host, async move { log.tail(Start::At(position)).next().await.expect("it is open") }) {
        net_sdk::log::Entry::Record(it) => String::from_utf8_lossy(&it.value).into(),
        lost => format!("{lost:?}"),
    }
}
