//! The member of a replicated log that hands out the jobs of a channel is cut off, and comes back.

use net_sdk::{Mesh, rt};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Does so many jobs.
async fn work(mesh: Mesh, count: usize) {
    let mut jobs = mesh.subscribe("plant").group("workers").await.expect("it subscribes");
    for _ in 0..count {
        jobs.next().await.expect("a job").done().await.expect("it is this worker's");
    }
}

#[test]
fn a_member_that_is_back_hands_out_no_job_that_was_done_meanwhile() {
    // It gets the records that it has missed, or a snapshot.
    for keep in [u64::MAX, 256 << 10] {
        let mut all = Machines::apart(&[""; 3], |_, _| 10 * MS);
        all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(keep));
        let log = all.log(1);
        all.on(1, async move { log.elect(id(1)).await.expect("it leads") });
        let open = |all: &mut Machines, host: u32| {
            let opening = all.node(host).channel("plant").on(&all.log(host));
            all.on(host, async { opening.open().await.expect("it opens") })
        };
        let first = open(&mut all, 0);
        first.publish_many("plant", 0..10).expect("room");
        all.on(0, work(all.node(0), 1));
        let _second = open(&mut all, 1);
        all.run_for(secs(2));

        all.world.partition(&[0], &[1, 2], true);
        let log = all.log(1);
        all.on(1, async move {
            for _ in 0..6 {
                log.append(vec![7u8; 200 << 10]).expect("room").await.expect("it is committed");
            }
        });
        all.on(1, work(all.node(1), 9));
        all.run_for(secs(8));
        let joining = all.node(0).subscribe("plant").group("workers");
        let job = all.begin(0, async move {
            let mut jobs = joining.await.expect("it subscribes");
            rt::timeout(secs(10), jobs.next()).await.ok().flatten().map(|job| job.position)
        });
        all.world.partition(&[0], &[1, 2], false);
        assert_eq!(all.end(&job), None, "it keeps {keep} bytes");
        let mesh = all.node(1);
        let said = all.on(1, async move { mesh.caps_of(id(0)).expect("it is there") });
        assert!(said.get("chan:plant").is_some(), "it serves again");
    }
}
