//! Very many use a replicated log at once.

use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::task::Poll;

use net_proto::log::Inspector;
use net_sdk::log::{LogError, Start};
use net_sdk::{ReplicatedLog, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};
use crate::followed::look_at;
use crate::forgetful::three;
use crate::holes::elect;
use crate::mended::{LOG, write};

/// Each operation of the leader's disk takes 10 ms, as 2 MiB do at 200 MB a second.
#[test]
fn readers_that_are_behind_hold_up_no_commit_and_depose_no_leader() {
    let mut all = three(3, u64::MAX);
    write(&mut all, 0, 1_200);
    all.world.disk(0, LOG).worsen(0, &DiskFault::Slow(10 * MS));
    let (log, term) = (all.log(0), all.status(0).term);
    let tails = [(); 120].map(|()| log.tail(Start::Oldest));
    let readers = tails.map(|mut tail| all.begin(0, async move { tail.next().await.map(drop) }));
    all.run_for(MS);
    let took = all.on(0, async move {
        let since = rt::now();
        log.append("one").expect("room").await.expect("it is committed");
        rt::now().since(since)
    });
    assert!(took < 100 * MS, "{took:?}");
    readers.iter().for_each(|reader| all.end(reader).expect("each has its turn"));
    assert_eq!(all.status(0).term, term);
}

/// The log's task runs after each append, as on tokio when a caller wakes it. Else the first two of a round would have a batch each.
#[test]
fn callers_that_append_again_after_their_receipts_share_a_batch() {
    for host in 0..2 {
        let mut all = three(3, u64::MAX);
        let log = all.log(host);
        all.on(host, async move {
            for _ in 0..100 {
                let mut receipts = Vec::new();
                for _ in 0..8 {
                    receipts.push(log.append("one").expect("room"));
                    let mut has_yielded = false;
                    let others = poll_fn(|cx| {
                        if mem::replace(&mut has_yielded, true) {
                            return Poll::Ready(());
                        }
                        cx.waker().wake_by_ref();
                        Poll::Pending
                    });
                    others.await;
                }
                let all_of_them = poll_fn(|cx| {
                    receipts
                        .retain_mut(|receipt| Pin::new(receipt).poll(cx).map(Result::unwrap).is_pending());
                    if receipts.is_empty() { Poll::Ready(()) } else { Poll::Pending }
                });
                all_of_them.await;
            }
        });
        let (disk, mut inspector) = (all.world.disk(host, LOG), Inspector::new(None, false));
        let mut batches = 0;
        loop {
            let found = look_at(&mut inspector, &disk);
            batches += found.parts.len();
            if found.is_end {
                break;
            }
        }
        assert!((100..200).contains(&batches), "{batches} at {host}");
    }
}

/// So many, each with a new name, all at once.
async fn append_named(log: ReplicatedLog, count: usize) {
    let append =
        |log: ReplicatedLog| rt::spawn(async move { log.append_once(log.append_name(), &["one"]).await });
    for task in Vec::from_iter(vec![log; count].into_iter().map(append)) {
        task.await.expect("no panic").expect("it is committed");
    }
}

/// Each is a run of its own. Four batches in a round trip of 600 ms would take 6 s for them.
#[test]
fn a_distant_member_gets_small_appends_with_names_as_fast_as_their_bytes() {
    let mut all = Machines::apart(&[""; 2], |_, _| 300 * MS);
    all.open(0..2, |log| log.voters([id(0)]));
    write(&mut all, 1, 1);
    // The path has carried much before.
    write(&mut all, 0, 400);
    all.run_for(secs(8));
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..100 {
            append_named(log.clone(), 200).await;
        }
    });
    all.run_for(secs(3));
    assert_eq!(all.status(0).members[1].lag, Some(0));
}

/// They are more than a leader remembers.
#[test]
fn no_append_is_refused_because_it_has_waited_behind_other_names() {
    let mut all = three(3, u64::MAX);
    let (log, before) = (all.log(1), all.status(0).committed);
    all.on(1, append_named(log, 3_000));
    assert_eq!(all.status(0).committed - before, 3_000);
}

/// The names are older than the calls, and come at one member while they wait at the other.
#[test]
fn two_members_that_append_the_same_names_in_opposite_orders_agree_on_each() {
    let mut all = three(3, u64::MAX);
    let log = all.log(0);
    let mut names = all.on(0, async move { Vec::from_iter((0..1_500).map(|_| log.append_name())) });
    write(&mut all, 0, 1);
    let calls = [1, 2].map(|host| {
        names.reverse();
        let log = all.log(host);
        let call = |(name, log): (_, ReplicatedLog)| async move { log.append_once(name, &["one"]).await };
        let calls = Vec::from_iter(names.iter().map(|name| call((*name, log.clone()))));
        all.begin(host, async move {
            let mut positions = Vec::new();
            for task in Vec::from_iter(calls.into_iter().map(rt::spawn)) {
                positions.push(task.await.expect("no panic").expect("it is committed"));
            }
            positions
        })
    });
    let [one, other] = calls.map(|it| all.end(&it));
    assert!(one.iter().eq(other.iter().rev()));
}

/// A caller may have made it up.
#[test]
fn a_name_from_beyond_all_positions_is_not_appended_behind_a_backlog_either() {
    let mut all = three(3, u64::MAX);
    let name = postcard::from_bytes(&postcard::to_vec(&[u64::MAX; 2]).unwrap()).unwrap();
    let log = all.log(1);
    all.begin(1, append_named(log.clone(), 200));
    all.run_for(MS);
    assert_eq!(all.on(1, async move { log.append_once(name, &["one"]).await }), Err(LogError::Unsure));
}

/// 90 MiB at 5 MiB a second stand for 3 GiB at the speed of a real disk.
#[test]
fn an_append_with_an_old_name_gets_through_if_it_is_repeated() {
    let mut all = three(4, u64::MAX);
    let log = all.log(0);
    let name = all.on(0, async move {
        let name = log.append_name();
        for _ in 0..90 {
            log.append(vec![7; 1 << 20]).expect("room").await.expect("it is committed");
        }
        name
    });
    elect(&mut all, 1);
    all.world.disk(1, LOG).worsen(0, &DiskFault::Slow(200 * MS));
    let attempt = |_| {
        let mesh = all.node(3);
        all.on(3, async move {
            mesh.connect(id(1)).await.unwrap().log("orders").append_once(name, &["one"]).await.is_ok()
        })
    };
    assert!((0..8).any(attempt), "80 s of calls, where the search takes 18");
}
