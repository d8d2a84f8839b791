//! Appends to a replicated log whose outcome is not known: they are repeated under their names, or set aside.

use net_sdk::call::Ran;
use net_sdk::log::{AppendName, Entry, LogError, Start};
use net_sdk::{RemoteLog, rt};
use net_sim::Fault;
use net_sim::plan::{LinkFault, Nodes, What};

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD};
use crate::common::{MS, secs};

/// Three voters, of which the first one leads, and a machine that is no member.
fn machines() -> Machines {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    all
}

fn remote(all: &mut Machines, host: u32) -> RemoteLog {
    let (member, mesh) = (all.node(host), all.node(3));
    let ticket = all.on(host, async move { member.ticket() });
    all.on(3, async move { mesh.connect(ticket).await.expect("it is there").log("orders") })
}

/// Where the log has this record.
fn positions(all: &mut Machines, host: u32, value: &'static str) -> Vec<u64> {
    let log = all.log(host);
    all.on(host, async move {
        let (last, mut tail) = (log.latest().await.expect("a majority"), log.tail(Start::Oldest));
        let mut found = Vec::new();
        loop {
            let Ok(Entry::Record(record)) = tail.next().await else { panic!("nothing is lost") };
            found.extend((record.value == value).then_some(record.position));
            if record.position == last {
                return found;
            }
        }
    })
}

#[test]
fn a_remote_append_is_there_once_whenever_its_member_dies() {
    // From before the request has arrived until after the answer has.
    for after in [0, 1, 2, 3, 5, 8, 50] {
        let mut all = machines();
        let (first, second) = (remote(&mut all, 0), remote(&mut all, 1));
        let asked = first.clone();
        let name = all.on(3, async move { asked.append_name().await.expect("it may") });
        all.append(2);
        let attempt =
            all.begin(3, async move { first.append_once(name, &["a", "b"]).within(secs(1)).await.ok() });
        all.run_for(after * MS);
        all.crash(0);
        let answer = all.end(&attempt);
        let last =
            all.on(3, async move { second.append_once(name, &["a", "b"]).await.expect("two are there") });
        assert!(answer.is_none_or(|answer| answer == last), "{answer:?}, and then {last}");
        assert_eq!(
            [positions(&mut all, 2, "a"), positions(&mut all, 2, "b")],
            [[last - 1], [last]],
            "{after} ms"
        );
    }
}

#[test]
fn a_remote_append_that_no_majority_confirms_may_have_run() {
    let mut all = machines();
    let log = remote(&mut all, 0);
    let asked = log.clone();
    let name = all.on(3, async move { asked.append_name().await.expect("it may") });
    all.crash(1);
    all.crash(2);
    let attempts = [log.append_all(&["a"]), log.append_once(name, &["b"])]
        .map(|call| all.begin(3, async move { call.await.expect_err("no majority").ran() }));
    all.run_for(100 * MS);
    // So the member answers before the caller's time is over.
    let copy = all.log(0);
    all.on(0, async move { copy.close().await });
    assert_eq!(attempts.map(|attempt| all.end(&attempt)), [Ran::Maybe; 2]);
}

#[test]
fn all_members_append_one_name_at_once_among_other_records() {
    let mut all = machines();
    let log = all.log(1);
    let name = all.on(1, async move { log.append_name() });
    let attempts = [0, 1, 2].map(|host| {
        let log = all.log(host);
        all.begin(host, async move {
            drop(log.append("other").expect("room"));
            log.append_once(name, &["a"]).await.expect("it is committed")
        })
    });
    let answers = attempts.map(|attempt| all.end(&attempt));
    assert_eq!(positions(&mut all, 0, "a").repeat(3), answers);
    assert_eq!(positions(&mut all, 0, "other").len(), 3);
}

#[test]
fn what_was_unsure_is_repeated_after_the_log_is_opened_again() {
    let mut all = machines();
    let log = all.log(1);
    let name = all.on(1, async move { log.append_name() });
    all.append(1);
    // Its records reach the leader, and no answer comes back.
    let deaf =
        What::Link { from: Nodes::of([0, 2, 3]), to: Nodes::one(1), both: false, does: LinkFault::Cut };
    all.world.schedule_fault(Fault::new(secs(0), secs(60), deaf));
    all.run_for(MS);
    let log = all.log(1);
    let outcome = all.on(1, async move {
        let writer = log.clone();
        let attempt = rt::spawn(async move { writer.append_once(name, &["a"]).await });
        rt::sleep(100 * MS).await;
        log.close().await;
        attempt.await.expect("no panic")
    });
    assert_eq!(outcome, Err(LogError::Unsure));
    all.world.heal();
    all.open([1], |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(1);
    let position = all.on(1, async move { log.append_once(name, &["a"]).await.expect("it is committed") });
    assert_eq!(positions(&mut all, 0, "a"), [position]);
}

#[test]
fn a_member_that_has_removed_an_append_does_not_repeat_it() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([0, 1].map(id)).keep(KEEP));
    all.open([1], |log| log.voters([0, 1].map(id)));
    let log = all.log(0);
    let (name, position) = all.on(0, async move {
        let name = log.append_name();
        let position = log.append_once(name, &["a"]).await.expect("it is committed");
        for _ in 0..100 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
        (name, position)
    });
    // Else it reads from its memory.
    all.crash(0);
    all.start(0);
    all.open([0], |log| log.keep(KEEP));
    for (host, answer) in [(0, Err(LogError::Unsure)), (1, Ok(position))] {
        let log = all.log(host);
        assert_eq!(all.on(host, async move { log.append_once(name, &["a"]).await }), answer);
    }
    assert_eq!(positions(&mut all, 1, "a"), [position]);
}

#[test]
fn a_far_member_appends_under_a_name_while_near_ones_append_more_than_a_leader_remembers() {
    let mut all = Machines::apart(&[""; 4], |_, host| if host == 3 { 200 * MS } else { MS });
    all.open(0..4, |log| log.voters([0, 1, 2].map(id)));
    let far = all.log(3);
    for host in [0, 1, 2].repeat(48) {
        let log = all.log(host);
        all.begin(host, async move { while log.append_once(log.append_name(), &["near"]).await.is_ok() {} });
    }
    all.run_for(secs(4));
    all.on(3, async move {
        let appending = far.append_once(far.append_name(), &["far"]);
        rt::timeout(secs(6), appending).await.expect("it ends").expect("it is committed");
    });
}

#[test]
fn a_member_without_a_copy_gives_no_name_that_nobody_can_use() {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..2, |log| log.voters([0, 1].map(id)).keep(1 << 20));
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..100 {
            log.append(vec![7u8; 1 << 16]).expect("room").await.expect("it is committed");
        }
        for leader in [0, 1] {
            log.elect(id(leader)).await.expect("it leads");
        }
    });
    let (new, old) = (remote(&mut all, 2), remote(&mut all, 0));
    all.world.partition(&[2], &[0, 1], true);
    all.open([2], |log| log.voters([0, 1].map(id)));
    all.run_for(secs(1));
    all.on(3, async move {
        let name = match new.append_name().within(secs(1)).await {
            Ok(name) => name,
            Err(_) => old.append_name().await.expect("it has a leader"),
        };
        old.append_once(name, &["a"]).await.expect("it is committed");
    });
}

#[test]
fn a_remote_reader_does_not_keep_a_log_open_that_its_node_has_dropped() {
    let mut all = Machines::new(&[""; 4]);
    let builder = all.node(0).log("orders").voters([id(0)]);
    let (first, reader) = (builder.clone(), remote(&mut all, 0));
    let log = all.on(0, async move { first.open().await.expect("it opens") });
    all.begin(3, async move { reader.read(99).await.is_ok() });
    all.run_for(secs(1));
    all.on(0, async move {
        drop(log);
        builder.open().await.expect("it opens again");
    });
}

#[test]
fn what_the_loser_of_a_partition_wrote_is_set_aside_unless_its_writer_appends_it_again() {
    for crashes in [false, true] {
        let mut all = machines();
        all.append(0);
        all.world.partition(&[0], &[1, 2, 3], true);
        let log = all.log(0);
        all.on(0, async move { drop(log.append("lost").expect("room")) });
        all.append(1);
        if crashes {
            all.crash(0);
        }
        all.world.partition(&[0], &[1, 2, 3], false);
        if crashes {
            all.start(0);
            all.open([0], |log| log.voters([0, 1, 2].map(id)));
        }
        assert_eq!(positions(&mut all, 0, "lost").len(), usize::from(!crashes));
        let aside: Vec<_> = all.log(0).aside().into_iter().map(|record| record.value).collect();
        assert_eq!(aside, ["lost"][..usize::from(crashes)]);
        assert_eq!(all.status(0).aside, u64::from(crashes));
    }
}

#[test]
fn what_was_repeated_under_its_name_at_another_member_is_not_aside() {
    let mut all = machines();
    all.append(0);
    all.world.partition(&[0], &[1, 2, 3], true);
    let (first, second) = (all.log(0), all.log(1));
    let asked = first.clone();
    let [repeated, lost] = all.on(0, async move { [asked.append_name(), asked.append_name()] });
    for (name, record) in [(repeated, "repeated"), (lost, "lost")] {
        let log = first.clone();
        all.begin(0, async move { _ = log.append_once(name, &[record]).await });
    }
    all.on(1, async move { second.append_once(repeated, &["repeated"]).await.expect("two are there") });
    all.crash(0);
    all.world.partition(&[0], &[1, 2, 3], false);
    all.start(0);
    all.open([0], |log| log.voters([0, 1, 2].map(id)));
    assert_eq!(positions(&mut all, 0, "repeated").len(), 1);
    let aside: Vec<_> = all.log(0).aside().into_iter().map(|record| record.value).collect();
    assert_eq!(aside, ["lost"]);
}

/// Else a caller could name a member's own writer, and stale conditions of that one would be met.
#[test]
fn no_name_is_read_that_no_log_has_made() {
    let read = |number: u64| {
        postcard::from_bytes::<AppendName>(&postcard::to_vec(&(number, 9u64)).expect("it has a length"))
    };
    assert!(read(1 << 63 | 7).is_ok());
    assert!(read(7).is_err());
}
