//! Workers of whole nodes that go on for long.

use net_sdk::channel::Jobs;
use net_sdk::{Guard, Right, rt};

use crate::common::machines::{Machines, id, identity};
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

/// Does jobs until none comes for a while: how many, and how many its group has lost.
async fn does_all(mut work: Jobs) -> (u64, u64) {
    let mut done = 0;
    while let Ok(Some(job)) = rt::timeout(secs(5), work.next()).await {
        job.done().await.unwrap();
        done += 1;
    }
    (done, work.lost())
}

#[test]
fn workers_of_other_names_are_another_group() {
    for channel in ["jobs/*", "jobs/a"] {
        let mut all = Machines::new(&["", ""]);
        let opening = all.node(1).channel(channel);
        let _jobs = all.on(1, async {
            let jobs = opening.open().await.unwrap();
            jobs.publish_many("jobs/a", 0..10).unwrap();
            jobs
        });
        all.run_for(secs(3));
        let got = ["jobs/a", "jobs/*", "*"].map(|names| {
            let joining = all.node(0).subscribe(names).group("workers");
            all.on(0, async { does_all(joining.await.unwrap()).await })
        });
        assert_eq!(got, [(10, 0); 3], "{channel}");
    }
}

/// Also to finish a job after it has left its group.
#[test]
fn a_worker_of_a_pattern_needs_no_right_beyond_the_channel() {
    let mut all = Machines::new(&["", ""]);
    let (publisher, worker) = (all.node(1), all.node(0));
    let _jobs = all.on(1, async move {
        publisher.guard("jobs/*", Guard::new([Right::Read]).by(id(9))).await.unwrap();
        let jobs = publisher.channel("jobs/a").open().await.unwrap();
        jobs.publish("jobs/a", &1).unwrap();
        jobs
    });
    // The clocks of the machines differ.
    let now = all.on(1, async { rt::unix() });
    all.on(0, async move {
        let ops = identity(9);
        let grant = ops.grant(id(0)).in_mesh(worker.mesh_id()).read("jobs/a");
        worker.show(&grant.issue(now).unwrap()).await.unwrap();
        let mut work = worker.subscribe("jobs/*").group("workers").await.unwrap();
        let job = work.next().await.unwrap();
        drop(work);
        rt::sleep(secs(1)).await;
        job.done().await.unwrap();
    });
}
