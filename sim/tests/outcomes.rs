//! What calls of a replicated log say, and leave behind, where something else comes in between.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::channel::Why;
use net_sdk::db::NetDb;
use net_sdk::fold::{Fold, FoldError};
use net_sdk::log::{Entry, Log, LogError, Refused, Stall, Start};
use net_sdk::{ChannelError, Guard, Net, Right, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::{Later, Machines, id};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{MS, hide, secs, warnings};
use crate::holes::elect;
use crate::mended::LOG;
use crate::neighbours::write;

/// Three voters, of which the first one leads.
fn three(keep: u64) -> Machines {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters((0..3).map(id)).keep(keep));
    elect(&mut all, 0);
    all
}

#[test]
fn a_change_that_is_written_while_the_database_closes_says_so() {
    let mut all = three(KEEP);
    let log = all.log(1);
    let created = all.on(1, async move {
        let db = NetDb::on(&log).await.unwrap();
        let (old, one, other) = (db.tasks().create("old").await.unwrap(), db.clone(), db.clone());
        let created = rt::spawn(async move { one.tasks().create("new").await });
        let deleted = rt::spawn(async move { other.tasks().delete(old).await });
        rt::sleep(MS).await;
        db.close().await;
        assert!(matches!(deleted.await.unwrap(), Err(FoldError::Unseen { .. })));
        assert_eq!(db.tasks().create("late").await, Err(LogError::Closed.into()));
        let Err(FoldError::Unseen { position, .. }) = created.await.unwrap() else { panic!("it was seen") };
        position
    });
    let log = all.log(0);
    all.on(0, async move {
        let db = NetDb::on(&log).await.unwrap();
        let state = db.fold().through(log.latest().await.unwrap()).await.unwrap();
        assert!(state.tasks.len() == 1 && state.tasks.get(&created).is_some());
    });
}

#[test]
fn a_receipt_for_no_records_waits_for_earlier_ones() {
    let mut all = three(KEEP);
    let log = all.log(1);
    all.world.partition(&[1], &[0, 2], true);
    let (earlier, empty) = all.on(1, async move {
        let none = || log.append_all::<&str>(&[]).unwrap();
        assert!(rt::timeout(secs(1), log.latest()).await.is_err());
        assert_eq!(none().await, Ok(log.last()));
        let earlier = log.append("one").unwrap();
        assert!(rt::timeout(secs(5), none()).await.is_err());
        (earlier, none())
    });
    all.world.partition(&[1], &[0, 2], false);
    all.on(1, async move { assert_eq!(empty.await.unwrap(), earlier.await.unwrap()) });
}

#[test]
fn and_is_unsure_if_one_of_those_is() {
    let mut all = three(KEEP);
    elect(&mut all, 2);
    let log = all.log(2);
    let before = all.on(2, async move {
        let (earlier, empty) = (log.append("zero").unwrap(), log.append_all::<&str>(&[]).unwrap());
        earlier.await.map(|_| empty)
    });
    let log = all.log(2);
    all.world.partition(&[2], &[0, 1], true);
    let said = all.begin(2, async move {
        let earlier = log.append("one").unwrap();
        (log.append_all::<&str>(&[]).unwrap().await, earlier.await)
    });
    write(&mut all, 100, 30 * MS);
    all.world.partition(&[2], &[0, 1], false);
    assert_eq!(all.end(&said), (Err(LogError::Unsure), Err(LogError::Unsure)));
    assert!(all.on(2, before.unwrap()).is_ok(), "not for a later one");
}

#[test]
fn a_hand_over_that_failed_gives_no_claim_to_the_next_term() {
    let mut all = three(KEEP);
    let (log, disk) = (all.log(0), all.world.disk(1, "node/net-logs/orders"));
    disk.stall();
    all.append(0);
    all.on(0, async move { assert!(rt::timeout(400 * MS, log.elect(id(1))).await.is_err()) });
    all.run_for(secs(3));
    disk.go_on();
    let log = all.log(0);
    all.on(0, async move { log.prefer(id(0)).await.unwrap() });
    all.run_for(secs(3));
    all.crash(0);
    all.append(1);
    assert_eq!(all.status(1).leader, Some(id(1)));
    all.start(0);
    all.open([0], |log| log);
    all.run_for(secs(30));
    assert_eq!(all.status(1).leader, Some(id(0)));
}

static CALLS: AtomicU64 = AtomicU64::new(0);

/// Counts records, and panics at some when it has.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Brittle(u64);

impl Fold for Brittle {
    type Record = bool;
    const NAME: &'static str = "brittle";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, panics: bool) -> Result<(), String> {
        CALLS.fetch_add(1, Ordering::Relaxed);
        self.0 += 1;
        if panics { resume_unwind(Box::new("poison")) } else { Ok(()) }
    }
}

#[test]
fn panics_among_records_that_came_together_repeat_no_record_twice() {
    let mut all = three(u64::MAX);
    let log = all.log(1);
    all.on(1, async move {
        let fold = log.fold::<Brittle>().await.unwrap();
        (0..600).for_each(|n| drop(fold.append(&(n % 3 > 0 && n >= 300)).unwrap()));
        let state = fold.through(log.latest().await.unwrap()).await.unwrap();
        assert_eq!((state.0, state.skipped().count()), (400, 100));
    });
    assert!(CALLS.load(Ordering::Relaxed) <= 2 * 600, "{CALLS:?}");
}

/// Refuses short records, each for a long reason of its own.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Wordy;

impl Fold for Wordy {
    type Record = usize;
    const NAME: &'static str = "wordy";
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, _: Duration, len: usize) -> Result<(), String> {
        if len == 1 { Err(format!("{position:200}")) } else { Ok(()) }
    }

    fn decode(record: &[u8]) -> Result<usize, String> {
        Ok(record.len())
    }
}

#[test]
fn reasons_count_towards_the_size_of_a_snapshot() {
    let mut all = three(KEEP);
    let (log, disk) = (all.log(0), all.world.disk(1, "node/net-logs/orders/snapshots"));
    let fetched = all.on(0, async move {
        let _fold = log.fold::<Wordy>().await.unwrap();
        log.append_all(&["x"; 1_100]).unwrap().await.unwrap();
        let mut sizes = BTreeMap::new();
        for _ in 0..100 {
            log.append(RECORD).unwrap().await.unwrap();
            rt::sleep(200 * MS).await;
            for name in disk.names().into_iter().filter(|name| name.contains('-')) {
                sizes.insert(name.clone(), disk.content(&name).unwrap().len());
            }
        }
        sizes.values().sum::<usize>()
    });
    assert!((1..200 * RECORD.len()).contains(&fetched), "{fetched}");
}

/// Only voter 1 has the snapshot of 100 records, on a disk with this fault. Member 2, which keeps so much, has just asked to vote instead.
fn only_holder(fault: &DiskFault, keep: u64) -> (Machines, Later<Result<(), LogError>>) {
    let mut all = Machines::new(&[""; 3]);
    all.open([1], |log| log.voters([id(1)]).keep(KEEP));
    all.open([2], |log| log.voters([id(1)]).keep(keep));
    let (log, _) = (all.log(1), all.log(2));
    let state = all.on(1, async move {
        let state = log.fold::<Tally<false>>().await.unwrap();
        for _ in 0..100 {
            log.append(RECORD).unwrap().await.unwrap();
        }
        state
    });
    all.on(1, async move { state.close().await });
    all.run_for(secs(5));
    all.crash(2);
    let [kept, lost] = [1, 2].map(|host| all.world.disk(host, "node/net-logs/orders/snapshots"));
    for file in lost.names() {
        lost.hold().run(StoreOp::Remove { file }).unwrap();
    }
    kept.worsen(0, fault);
    all.start(2);
    all.open([2], |log| log.keep(keep));
    let new = all.log(2);
    let change = all.begin(2, async move { new.members([id(2)]).await });
    (all, change)
}

#[test]
fn a_change_of_voters_fails_if_the_only_snapshot_does_not_come() {
    for holder_goes in [false, true] {
        let (mut all, change) = only_holder(&DiskFault::Errors(1_000_000), KEEP);
        all.run_for(secs(5));
        if holder_goes {
            let log = all.log(1);
            all.on(1, async move { log.close().await });
        }
        let why = all.end(&change).expect_err("the state is not safe").to_string();
        assert!(why.contains("may lack a snapshot"), "{why}");
    }
}

#[test]
fn a_change_of_voters_is_not_done_while_only_the_old_one_has_the_snapshot() {
    let (mut all, change) = only_holder(&DiskFault::Slow(secs(3)), KEEP);
    let new = all.log(2);
    all.end(&change).unwrap();
    all.crash(1);
    all.on(2, async move {
        let state = new.fold::<Tally<false>>().await.unwrap();
        assert_eq!(state.through(new.latest().await.unwrap()).await.unwrap().0, 100);
    });
}

#[test]
fn a_change_of_voters_is_not_done_because_the_one_without_the_snapshot_restarts() {
    let (mut all, _) = only_holder(&DiskFault::Errors(1_000_000), KEEP);
    let log = all.log(1);
    let change = all.begin(1, async move { log.members([id(2)]).await });
    all.run_for(secs(5));
    all.crash(2);
    all.start(2);
    all.open([2], |log| log.keep(KEEP));
    assert!(matches!(all.end(&change), Err(LogError::Members(_))));
}

#[test]
fn a_voter_with_all_records_needs_no_snapshot() {
    let (mut all, change) = only_holder(&DiskFault::Errors(1_000_000), u64::MAX);
    all.end(&change).unwrap();
}

#[test]
fn other_members_hear_who_lacks_a_snapshot_until_it_has_come() {
    let (mut all, change) = only_holder(&DiskFault::Errors(1_000_000), KEEP);
    all.run_for(secs(5));
    assert_eq!(all.status(1).without_snapshot, [id(2)]);
    all.world.disk(1, "node/net-logs/orders/snapshots").mend(0);
    all.end(&change).unwrap();
    all.run_for(secs(1));
    assert_eq!(all.status(1).without_snapshot, []);
}

#[test]
fn a_member_whose_disk_hangs_takes_only_so_much_from_new_leaders_and_then_catches_up() {
    let mut all = three(u64::MAX);
    all.append(2);
    let (log, disk) = (all.log(0), all.world.disk(2, "node/net-logs/orders"));
    disk.stall();
    let last = all.on(0, async move {
        for _ in 0..17 {
            log.append(vec![7; 1_000_000]).unwrap().await.unwrap();
        }
        log.last()
    });
    for leader in [1, 0, 1, 0, 1] {
        elect(&mut all, leader);
        all.run_for(secs(1));
    }
    // It counts only those as committed that it has taken.
    assert!(all.status(2).committed < last - 2, "{:?}", all.status(2));
    disk.go_on();
    assert!(all.append(2) > last);
}

#[test]
fn both_sides_warn_once_of_a_member_that_lacks_the_right() {
    let mut all = three(KEEP);
    let member = all.node(0);
    let lines = warnings::with("may not `host`", || {
        let guard = Guard::new([Right::Host]).by(id(0)).by(id(1));
        all.on(0, async move { member.guard("orders", guard).await.unwrap() });
        all.run_for(secs(30));
    });
    let who = format!("node={} by={}", id(2), id(0));
    assert!(lines.len() == 2 && lines.iter().all(|line| line.contains(&who)), "{lines:?}");
}

/// Operators choose by that which copy to recover.
#[test]
fn the_end_of_a_full_copy_is_that_on_its_disk() {
    let mut all = three(u64::MAX);
    let last = all.append(2);
    all.world.disk(2, "node/net-logs/orders").resize(1);
    let log = all.log(0);
    all.on(0, async move { log.append(vec![7; 1_000_000]).unwrap().await.unwrap() });
    all.run_for(secs(1));
    (0..2).for_each(|host| all.crash(host));
    all.run_for(secs(5));
    assert_eq!(all.status(2).end.map(|(_, position)| position), Some(last));
}

#[test]
fn an_order_that_waits_ends_with_the_right_of_its_caller() {
    let mut all = Machines::new(&[""; 4]);
    all.open(1..4, |log| log.voters((1..4).map(id)));
    elect(&mut all, 1);
    let (operator, member) = (all.node(0), all.node(1));
    all.world.partition(&[1], &[2, 3], true);
    all.world.partition(&[0], &[2, 3], true);
    all.run_for(secs(5));
    let call = all.begin(0, async move {
        operator.connect(id(1)).await.unwrap().log("orders").members([id(1)]).within(secs(3_000)).await
    });
    all.run_for(secs(2));
    all.on(1, async move { member.guard("orders", Guard::new([Right::Host])).await.unwrap() });
    let why = all.end(&call).expect_err("it may not any more").to_string();
    assert!(why.contains("has ended meanwhile"), "{why}");
}

#[test]
fn the_host_of_a_name_hears_of_a_recovery_and_opens_it_again() {
    let mut all = Machines::new(&[""; 3]);
    all.open(1..3, |log| log.voters((1..3).map(id)));
    let (operator, mesh, log) = (all.node(0), all.node(1), all.log(1));
    let again = all.begin(1, async move {
        let open = || mesh.host_events_on(&log, "readings", Default::default());
        open().await.unwrap().failed().await;
        open().await.unwrap()
    });
    all.run_for(secs(5));
    all.crash(2);
    all.run_for(secs(10));
    assert!(again.lock().unwrap().is_none(), "a log without a majority may go on");
    all.on(0, async move { operator.connect(id(1)).await.unwrap().log("orders").recover().await.unwrap() });
    let (_host, writer) = (all.end(&again), all.node(0));
    all.on(0, async move {
        let bus = Net::builder().mesh(&writer, "readings", []).build().await.unwrap();
        bus.emit(&7).unwrap();
        bus.flush().await.unwrap();
    });
}

#[test]
fn what_a_member_appends_while_it_makes_up_for_trimmed_records_is_confirmed() {
    let mut all = three(KEEP);
    let (leader, log, disk) = (all.log(0), all.log(2), all.world.disk(2, LOG));
    let _state = all.on(0, async move { leader.fold::<Tally<false>>().await.unwrap() });
    all.append(2);
    disk.stall();
    write(&mut all, 100, 5 * MS);
    all.run_for(secs(2));
    let receipt = all.begin(2, async move {
        let mut status = log.status();
        while status.stall() != Some(Stall::Joining) {
            status = log.changed(&status).await.unwrap();
        }
        log.append("mine").unwrap().await
    });
    disk.go_on();
    all.end(&receipt).unwrap();
}

#[test]
fn a_latest_that_was_given_up_does_not_hold_up_closing() {
    let mut all = three(KEEP);
    let log = all.log(2);
    all.world.partition(&[2], &[0, 1], true);
    let lines = warnings::with("not confirmed", || {
        all.on(2, async move {
            rt::timeout(secs(1), log.latest()).await.unwrap_err();
            rt::timeout(secs(1), log.close()).await.unwrap();
        });
    });
    assert!(lines.is_empty(), "{lines:?}");
}

#[test]
fn an_order_that_was_given_up_makes_no_receipt_unsure() {
    let mut all = three(KEEP);
    let log = all.log(2);
    all.append(2);
    all.world.partition(&[2], &[0, 1], true);
    let said = all.begin(2, async move {
        // It takes a barrier, as that node seems to lead already.
        rt::timeout(secs(3), log.elect(id(0))).await.unwrap_err();
        let (one, all) = (log.append("one").unwrap(), log.append_all::<&str>(&[]).unwrap());
        (one.await, all.await)
    });
    write(&mut all, 100, 20 * MS);
    all.run_for(secs(45));
    all.world.partition(&[2], &[0, 1], false);
    let (one, all) = all.end(&said);
    assert_eq!(all, Ok(one.unwrap()));
}

#[test]
fn conditions_that_wait_are_limited_however_small_their_records_are() {
    let mut all = three(KEEP);
    let log = all.log(2);
    all.world.partition(&[2], &[0, 1], true);
    all.on(2, async move {
        let taken = (0..100_000).take_while(|_| log.append_if(0, "").is_ok()).count();
        assert!((32_768..=32_768 + 48).contains(&taken), "{taken}");
        assert_eq!(log.append_once(log.append_name(), &[""]).await, Err(Refused::Full.into()));
        drop(log.append("one").expect("it takes no run of its own"));
    });
}

#[test]
fn a_learner_that_names_a_seventeenth_member_keeps_its_place() {
    let mut all = Machines::new(&[""; 17]);
    all.open(0..3, |log| log.voters((0..3).map(id)));
    all.append(0);
    for host in 3..16 {
        all.open([host], |log| log.learner());
        all.log(host);
    }
    all.open([16], |log| log);
    let log = all.log(15);
    all.on(15, async move { log.members([0, 1, 16].map(id)).await }).unwrap();
    all.append(15);
}

#[test]
fn a_leader_that_is_to_lose_its_vote_gives_its_place_to_no_seventeenth_member() {
    let mut all = Machines::new(&[""; 17]);
    all.open(0..3, |log| log.voters((0..3).map(id)));
    all.open(3..15, |log| log.learner());
    (0..15).for_each(|host| drop(all.log(host)));
    let log = all.log(0);
    let changed = all.begin(0, async move {
        log.elect(id(0)).await?;
        log.members([1, 2, 16].map(id)).await
    });
    for host in [15, 16] {
        all.run_for(secs(5));
        all.open([host], |log| log);
    }
    all.end(&changed).unwrap();
    all.append(0);
}

#[test]
fn a_remote_reader_gets_past_more_hidden_records_than_one_call_can_read() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    let first = all.on(0, async move {
        // The files stay for this state, and are small: so it takes many reads.
        log.fold::<Tally<false>>().await.unwrap().close().await;
        let first = log.append("first").unwrap().await.unwrap();
        hide(&log, 2_000).await;
        log.append("second").unwrap().await.unwrap();
        log.close().await;
        first
    });
    all.open([0], |log| log.keep(KEEP));
    all.log(0);
    all.run_for(secs(3));
    all.world.disk(0, LOG).worsen(0, &DiskFault::Slow(secs(2)));
    let mesh = all.node(1);
    let calls = all.on(1, async move {
        let (log, mut calls) = (mesh.connect(id(0)).await.unwrap().log("orders"), 1);
        while calls < 10 && log.read(first + 1).await.unwrap().is_empty() {
            calls += 1;
        }
        calls
    });
    assert!((2..10).contains(&calls), "{calls}");
}

#[test]
fn readers_hear_of_what_is_trimmed_after_they_began_whoever_has_read_before() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    all.on(0, async move {
        hide(&log, 80).await;
        // The others begin behind what this one has passed.
        rt::timeout(100 * MS, log.tail(Start::Oldest).next()).await.unwrap_err();
        let (mut waiting, late) = (log.tail(Start::Oldest), log.tail(Start::Oldest));
        rt::timeout(100 * MS, waiting.next()).await.unwrap_err();
        let first = log.append("first").unwrap().await.unwrap();
        for _ in 0..70 {
            log.append(vec![7; 80 << 10]).unwrap().await.unwrap();
        }
        rt::sleep(secs(3)).await;
        for (mut tail, from) in [(waiting, first), (late, first), (log.tail(Start::At(1)), 1)] {
            let Ok(Entry::Lost { positions, .. }) = tail.next().await else { panic!("nothing is lost") };
            assert_eq!(positions.start, from);
        }
    });
}

#[test]
fn a_node_starts_though_the_folders_of_its_logs_hang() {
    let mut all = three(KEEP);
    all.append(2);
    all.crash(2);
    let others = (0..20).map(|n| all.world.disk(2, format!("node/net-logs/other-{n}")));
    let disks = Vec::from_iter(others.inspect(|it| it.put("file", b"")).chain([all.world.disk(2, LOG)]));
    disks.iter().for_each(|disk| disk.stall());
    let before = all.world.now();
    all.start(2);
    assert!(all.world.now() - before < secs(15));
    disks.iter().for_each(|disk| disk.go_on());
    all.open([2], |log| log);
    all.append(2);
}

#[test]
fn a_channel_that_has_begun_behind_hidden_records_outlives_a_restart() {
    let mut all = Machines::new(&[""]);
    for asks in [1_000, 0] {
        all.open([0], |log| log.voters([id(0)]).keep(KEEP));
        let (mesh, log) = (all.node(0), all.log(0));
        let channel = all.on(0, async move {
            hide(&log, asks).await;
            let channel = mesh.channel("plant/*").on(&log).open().await.unwrap();
            channel.publish("plant/7", &asks).unwrap();
            channel.stored().await.unwrap();
            channel
        });
        all.run_for(secs(3));
        all.crash(0);
        drop(channel);
        all.start(0);
    }
}

/// The log has had a channel `other`, and has forgotten it.
fn forget_other(all: &mut Machines, host: u32) {
    let (mesh, log) = (all.node(host), all.log(host));
    all.on(host, async move {
        drop(mesh.channel("other").on(&log).open().await.unwrap());
        rt::sleep(secs(2)).await;
        log.forget_events("other").await.unwrap();
        rt::sleep(secs(2)).await;
    });
}

/// What becomes of a channel and of a fold that are opened on machine 0.
fn open_both(all: &mut Machines) -> (Result<(), ChannelError>, Result<(), FoldError>) {
    let (mesh, log) = (all.node(0), all.log(0));
    all.on(0, async move {
        (mesh.channel("plant/*").on(&log).open().await.map(drop), log.fold::<Tally<true>>().await.map(drop))
    })
}

#[test]
fn no_name_and_no_fold_opens_for_which_no_records_would_be_kept() {
    for records in [0, 100] {
        let mut all = Machines::new(&[""]);
        all.open([0], |log| log.voters([id(0)]).keep(KEEP));
        forget_other(&mut all, 0);
        write(&mut all, records, MS);
        all.crash(0);
        let disk = all.world.disk(0, "node/net-logs/orders/snapshots");
        let note = disk.names().into_iter().find(|it| it.ends_with("ended")).unwrap();
        (1..255).for_each(|n| disk.put(&note.replace("events", &format!("old-{n}")), b""));
        all.start(0);
        all.open([0], |log| log.keep(KEEP));
        let (channel, fold) = open_both(&mut all);
        assert!(matches!(channel, Err(ChannelError::Open { why: Why::Full, .. })), "{channel:?}");
        assert_eq!(fold, Err(FoldError::TooMany { name: Tally::<true>::NAME }));
    }
}

#[test]
fn it_costs_nothing_to_forget_names_that_never_were() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    all.on(0, async move {
        log.forget_events("plant/*").await.unwrap();
        for n in 0..255 {
            log.forget_fold(&format!("old-{n}")).await.unwrap();
        }
    });
    write(&mut all, 100, MS);
    all.crash(0);
    all.start(0);
    all.open([0], |log| log.keep(KEEP));
    assert!(matches!(open_both(&mut all), (Ok(()), Ok(()))));
}

#[test]
fn a_commit_wakes_only_the_receipts_that_it_settles() {
    let mut all = three(u64::MAX);
    let log = all.log(1);
    let polls = all.on(1, async move {
        let call = |_| {
            let log = log.clone();
            rt::spawn(async move {
                let (mut call, mut polls) = (pin!(log.append_once(log.append_name(), &["one"])), 0);
                let counted = poll_fn(|cx| {
                    polls += 1;
                    call.as_mut().poll(cx)
                });
                counted.await.map(|_| polls)
            })
        };
        let mut polls = 0;
        for call in Vec::from_iter((0..1_000).map(call)) {
            polls += call.await.unwrap().unwrap();
        }
        polls
    });
    assert!(polls <= 3_000, "{polls}");
}

/// What machine 0 hears of an order to recover the copy on machine 2.
fn order_recovery(all: &mut Machines) -> Result<(), String> {
    let mesh = all.node(0);
    all.on(0, async move {
        let log = mesh.connect(id(2)).await.unwrap().log("orders");
        log.recover().await.map(drop).map_err(|why| why.to_string())
    })
}

#[test]
fn an_order_to_recover_names_a_full_disk_and_then_that_it_was_done() {
    let mut all = Machines::new(&[""; 3]);
    all.open([1, 2], |log| log.voters([id(1), id(2)]));
    all.append(2);
    let (disk, log) = (all.world.disk(2, LOG), all.log(1));
    disk.resize(1);
    all.on(1, async move { drop(log.append(vec![7; 1_000_000]).unwrap()) });
    all.run_for(secs(1));
    all.crash(1);
    all.run_for(secs(5));
    assert!(order_recovery(&mut all).unwrap_err().contains("is full"));
    disk.resize(1 << 30);
    order_recovery(&mut all).unwrap();
    assert!(order_recovery(&mut all).unwrap_err().contains("recover no other one"));
}

#[test]
fn a_member_that_closes_its_log_does_not_say_that_it_has_no_snapshot() {
    let mut all = three(KEEP);
    let log = all.log(0);
    let state = all.on(0, async move { log.fold::<Tally<false>>().await.unwrap() });
    write(&mut all, 100, MS);
    all.on(0, async move { state.close().await });
    all.run_for(secs(2));
    all.world.disk(1, "node/net-logs/orders/snapshots").worsen(0, &DiskFault::Slow(200 * MS));
    let (mesh, log) = (all.node(0), all.log(1));
    let is_refused = all.begin(0, async move {
        mesh.connect(id(1)).await.unwrap().log("orders").snapshot::<Tally<false>>().await.is_err()
    });
    all.run_for(100 * MS);
    all.on(1, async move { log.close().await });
    assert!(all.end(&is_refused));
}

#[test]
fn one_of_two_voters_that_has_lost_its_vote_says_what_to_do() {
    let mut all = Machines::new(&[""; 2]);
    all.open(0..2, |log| log.voters([id(0), id(1)]));
    all.append(1);
    all.crash(1);
    all.world.disk(1, LOG).put("reached", b"rot");
    all.start(1);
    all.open([1], |log| log.existing());
    assert_eq!(warnings::with("have lost their copies", || all.run_for(secs(15))).len(), 1);
}

#[test]
fn an_order_to_recover_does_not_take_the_end_of_the_log_for_a_leader() {
    let mut all = three(KEEP);
    all.crash(1);
    let (leader, log) = (all.log(0), all.log(2));
    all.on(0, async move { leader.close().await });
    all.run_for(secs(3));
    all.begin(2, async move {
        rt::sleep(secs(1)).await;
        log.close().await;
    });
    assert!(order_recovery(&mut all).unwrap_err().contains("closed meanwhile"));
}

#[test]
fn a_new_state_opens_though_its_first_snapshot_cannot_be_written() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    write(&mut all, 100, MS);
    all.world.disk(0, "node/net-logs/orders/fold-count").resize(1);
    let log = all.log(0);
    all.on(0, async move { log.fold::<Tally<false>>().await.unwrap() });
}

#[test]
fn to_prefer_a_voter_again_does_not_hurry_the_lead_to_one_that_cannot_take_it() {
    let mut all = three(u64::MAX);
    all.world.disk(2, LOG).worsen(0, &DiskFault::Slow(300 * MS));
    let log = all.log(1);
    let stalls = all.on(1, async move {
        let mut stalls = 0;
        for turn in 0..600 {
            if turn % 10 == 0 {
                log.prefer(id(2)).await.unwrap();
            }
            let since = rt::now();
            log.append("one").unwrap().await.unwrap();
            stalls += u32::from(rt::now().since(since) > 300 * MS);
            rt::sleep(100 * MS).await;
        }
        stalls
    });
    assert!(stalls <= 8, "{stalls}");
}

#[test]
fn a_state_that_is_known_from_another_member_waits_for_its_snapshot_too() {
    let mut all = three(KEEP);
    write(&mut all, 100, MS);
    for host in 0..3 {
        all.world.disk(host, "node/net-logs/orders/fold-count").worsen(0, &DiskFault::Slow(50 * MS));
    }
    let (first, second) = (all.log(0), all.log(1));
    let _first = all.begin(0, async move { first.fold::<Tally<false>>().await });
    all.run_for(40 * MS);
    let _second = all.on(1, async move { second.fold::<Tally<false>>().await.unwrap() });
    (0..3).for_each(|host| all.crash(host));
    (0..3).for_each(|host| all.start(host));
    all.open(0..3, |log| log.keep(KEEP));
    let log = all.log(1);
    all.on(1, async move {
        let state = log.fold::<Tally<false>>().await.unwrap();
        assert_eq!(state.through(log.latest().await.unwrap()).await.unwrap().0, 100);
    });
}

#[test]
fn a_name_that_was_forgotten_opens_only_with_a_snapshot_of_what_it_found_in_memory() {
    for is_last_forgotten in [false, true] {
        let mut all = three(KEEP);
        let open = |all: &mut Machines, host: u32| {
            let (mesh, log) = (all.node(host), all.log(host));
            all.on(host, async move { mesh.channel("plant/*").on(&log).open().await.unwrap() })
        };
        let (channel, log) = (open(&mut all, 0), all.log(0));
        write(&mut all, if is_last_forgotten { 100 } else { 0 }, MS);
        all.on(0, async move {
            drop(channel);
            rt::sleep(secs(2)).await;
            log.forget_events("plant/*").await.unwrap();
            rt::sleep(secs(2)).await;
        });
        write(&mut all, if is_last_forgotten { 0 } else { 100 }, MS);
        for host in 0..3 {
            all.world.disk(host, "node/net-logs/orders/snapshots").worsen(0, &DiskFault::Slow(100 * MS));
        }
        let _channel = open(&mut all, 0);
        (0..3).for_each(|host| all.crash(host));
        (1..3).for_each(|host| all.start(host));
        all.open(1..3, |log| log.keep(KEEP));
        drop(open(&mut all, 1));
    }
}

/// Nobody has its first records, so nobody makes a snapshot for them.
#[test]
fn a_state_that_does_without_removed_records_holds_up_no_change_of_the_voters() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    write(&mut all, 100, MS);
    all.crash(0);
    all.start(0);
    all.open(0..2, |log| log.existing());
    let log = all.log(0);
    all.on(0, async move {
        let _state = rt::timeout(secs(5), log.fold::<Tally<true>>()).await.unwrap().unwrap();
        log.members([id(0), id(1)]).await.unwrap();
    });
}

#[test]
fn a_member_that_catches_up_elects_a_voter_which_is_none_in_an_old_list() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    all.open([3], |log| log.learner());
    let (leader, learner) = (all.log(0), all.log(3));
    all.append(3);
    all.world.disk(3, "node/net-logs/orders").stall();
    all.on(0, async move {
        leader.elect(id(0)).await.unwrap();
        for (records, voters) in [(20, 2), (700, 3)] {
            for _ in 0..records {
                leader.append(RECORD).unwrap().await.unwrap();
            }
            leader.members((0..voters).map(id)).await.unwrap();
        }
    });
    let elected = all.begin(3, async move { learner.elect(id(2)).await });
    all.run_for(secs(1));
    all.world.disk(3, "node/net-logs/orders").go_on();
    all.end(&elected).unwrap();
}

#[test]
fn a_database_keeps_as_much_history_as_it_is_opened_with() {
    let has_first = Machines::new(&[""]).on(0, async move {
        let db = NetDb::open_keeping("tasks", u64::MAX).await.unwrap();
        let task = db.tasks().create("first").await.unwrap();
        // A whole file is before both snapshots.
        for _ in 0..140 {
            db.tasks().rename(task, "x".repeat(1_000_000)).await.unwrap();
        }
        db.close().await;
        let mut has_first = Vec::new();
        for bytes in [u64::MAX, 1 << 20] {
            let db = NetDb::open_keeping("tasks", bytes).await.unwrap();
            db.tasks().create("another").await.unwrap();
            db.close().await;
            let log = Log::folder("tasks").open().await.unwrap();
            has_first.push(matches!(log.tail(Start::At(1)).next().await.unwrap(), Entry::Record(_)));
            log.close().await;
        }
        has_first
    });
    assert_eq!(has_first, [true, false]);
}
