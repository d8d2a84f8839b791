//! Snapshots of a replicated log that are offered, but do not come.

use std::fs;
use std::path::Path;

use net_proto::storage::{StoreOp, Stored};
use net_sdk::log::WhenFull;
use net_sdk::rt;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{MS, secs};

const LOG: &str = "node/net-logs/orders";
const SNAPSHOTS: &str = "node/net-logs/orders/snapshots";

type Count = Tally<false>;

/// Voter 1 is far away, so under load it fetches snapshots that the leader has replaced. Then only voter 2 offers them.
#[test]
fn a_voter_whose_disk_hangs_keeps_no_majority_from_trimming() {
    let mut all = Machines::apart(&[""; 3], |a, b| if a == 1 || b == 1 { 100 * MS } else { MS });
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)).keep(KEEP).when_full(WhenFull::Trim));
    (0..3).for_each(|host| _ = all.append(host));
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    let log = all.log(0);
    let _fold = all.on(0, async move { log.fold::<Count>().await.expect("there is a state") });
    let log = all.log(0);
    let load = all.begin(0, async move {
        let mut beat = rt::interval(20 * MS);
        for _ in 0..200 {
            drop(log.append(RECORD).expect("room"));
            beat.tick().await;
        }
    });
    all.run_for(400 * MS);
    for folder in [LOG, SNAPSHOTS] {
        all.world.disk(2, folder).worsen(0, &DiskFault::Slow(secs(100_000)));
    }
    all.end(&load);
    all.run_for(secs(300));
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..100 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
    });
    all.run_for(secs(300));
    let disk = all.world.disk(0, LOG);
    let Ok(Stored::Names(files)) = disk.hold().run(StoreOp::List) else { panic!("it has a folder") };
    let bytes: usize = files.iter().filter_map(|file| disk.content(file)).map(|it| it.len()).sum();
    assert!(bytes < 1 << 20, "the leader keeps {bytes} bytes");
}

/// A full voter takes the snapshot of its leader only, and the leader none with records that it does not know to be committed.
#[test]
fn a_leader_that_has_restarted_learns_from_a_learner_how_far_it_may_take_a_snapshot() {
    let mut all = Machines::new(&[""; 4]);
    let voters = [0, 1, 2].map(id);
    all.open([0, 2, 3], |log| log.voters(voters).keep(KEEP));
    all.open([1], |log| log.voters(voters).when_full(WhenFull::Trim));
    let log = all.log(3);
    let _fold = all.on(3, async move { log.fold::<Count>().await.expect("there is a state") });
    let log = all.log(0);
    all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    all.run_for(secs(1));
    all.crash(1);
    all.world.disk(1, LOG).resize(3 << 20);
    all.world.disk(0, SNAPSHOTS).resize(0);
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..400 {
            log.append(RECORD).expect("room").await.expect("it is committed");
        }
        // The leader's disk will call all committed but the last one.
        rt::sleep(secs(2)).await;
        log.append(RECORD).expect("room").await.expect("it is committed");
        rt::sleep(300 * MS).await;
    });
    [0, 2].into_iter().for_each(|host| all.crash(host));
    (0..2).for_each(|host| all.start(host));
    all.open([0], |log| log.voters(voters).keep(KEEP));
    all.open([1], |log| log.voters(voters).when_full(WhenFull::Trim));
    all.run_for(secs(30));
    let status = all.status(3);
    assert!(status.full == [id(1)] && status.leader == Some(id(0)), "{status:?}");
    all.world.disk(0, SNAPSHOTS).resize(u64::MAX);
    all.append(3);
}

/// The folder has more pieces than a lane has questions. Its holder keeps to its limit by answering them late.
#[test]
fn a_folder_that_is_sent_slowly_holds_up_no_snapshot() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("slow-folder-{}", std::process::id()));
    let (from, to) = (dir.join("from"), dir.join("to"));
    fs::create_dir_all(&from).expect("it makes a folder");
    let words = (0..5_000_000_u64).map(|it| it.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(it as u32));
    fs::write(from.join("film"), Vec::from_iter(words.flat_map(u64::to_le_bytes))).expect("it has room");
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let (log, mesh) = (all.log(0), all.node(0));
    let (_fold, shared) = all.on(0, async move {
        let fold = log.fold::<Count>().await.expect("there is a state");
        for _ in 0..200 {
            log.append(RECORD).expect("there is room").await.expect("it is committed");
        }
        (fold, mesh.share_folder(&from).limit(20_000).await.expect("it is shared"))
    });
    let (mesh, blob) = (all.node(1), shared.id());
    let _fetch = all.begin(1, async move {
        let peers = [mesh.connect(id(0)).await.expect("it is there")];
        mesh.fetch_folder(blob, &peers, &to).await.is_ok()
    });
    // By then it asks for as many at a time as it may.
    all.run_for(secs(900));
    let since = all.world.now();
    all.open([1], |log| log.existing().keep(KEEP));
    let log = all.log(1);
    let count =
        all.on(1, async move { log.fold::<Count>().await.expect("it opens").read().await.map(|it| it.0) });
    fs::remove_dir_all(&dir).expect("it was made");
    assert_eq!(count.ok(), Some(200));
    assert!(
        all.world.now() - since < secs(2),
        "no piece of the folder is waited for: {:?}",
        all.world.now() - since
    );
}
