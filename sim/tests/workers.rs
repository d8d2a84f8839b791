//! Workers of whole nodes that go on for long.

use net_sdk::rt;

use crate::common::machines::{Machines, id};
use crate::common::secs;

#[test]
fn a_worker_that_began_many_groups_long_ago_begins_another_one() {
    let mut all = Machines::new(&["", ""]);
    let opening = all.node(1).channel("jobs");
    let _jobs = all.on(1, async { opening.open().await.unwrap() });
    all.run_for(secs(5));
    let begins = |all: &mut Machines, n: u32| {
        let joining = all.node(0).subscribe("jobs").group(format!("run {n}"));
        all.on(0, async { joining.await.unwrap().admitted() })
    };
    assert_eq!((0..129).filter(|n| begins(&mut all, *n).is_ok()).count(), 128);
    all.run_for(secs(3_601));
    begins(&mut all, 129).expect("one of them gives way");
}

/// The job of one publisher waits until its time is over, while the worker does that of the other one.
#[test]
fn publishers_take_turns_at_a_worker_whose_jobs_are_long() {
    let mut all = Machines::new(&["", "", ""]);
    let _open = [1, 2].map(|host| {
        let opening = all.node(host).channel("jobs");
        all.on(host, async {
            let jobs = opening.open().await.unwrap();
            jobs.publish_many("jobs", 0..20).unwrap();
            jobs
        })
    });
    all.run_for(secs(5));
    let joining = all.node(0).subscribe("jobs").group("workers");
    let done = all.begin(0, async {
        let (mut work, mut done) = (joining.await.unwrap(), Vec::new());
        for _ in 0..10 {
            let job = work.next().await.unwrap();
            rt::sleep(secs(20)).await;
            job.more_time().await.unwrap();
            rt::sleep(secs(20)).await;
            done.push(job.publisher);
            job.done().await.unwrap();
        }
        done
    });
    all.run_for(secs(400));
    let done = all.end(&done);
    let shares = [1, 2].map(|host| done.iter().filter(|publisher| **publisher == id(host)).count());
    assert!(shares.iter().all(|share| *share >= 4), "{shares:?}");
}
