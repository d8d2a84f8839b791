//! A copy with a damaged end is recovered, and its machine stops at each step of that.

use std::collections::BTreeMap;

use net_proto::log::Sizes;
use net_proto::replica::{Failure, Opening, Replicated, Status, Voters};
use net_proto::storage::{StoreOp, Stored};
use net_proto::time::Instant;
use net_sdk::ReplicatedLog;
use net_sdk::log::{Entry, Start};
use net_sim::disk::Disk;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

const LOG: &str = "node/net-logs/orders";

type Folder = BTreeMap<String, Vec<u8>>;

fn folder(disk: &Disk) -> Folder {
    let Ok(Stored::Names(names)) = disk.hold().run(StoreOp::List) else { panic!("it has names") };
    names.into_iter().map(|name| (name.clone(), disk.content(&name).expect("it is there"))).collect()
}

fn fill(disk: &Disk, folder: &Folder) {
    folder.iter().for_each(|(name, bytes)| disk.put(name, bytes));
}

/// What a leader has left that wrote `kept`, and was cut off before it wrote `damaged` and more.
fn left() -> Folder {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let log = all.log(0);
    all.on(0, async move {
        log.elect(id(0)).await.expect("it leads");
        log.append("kept").expect("room").await.expect("it is committed");
    });
    all.run_for(secs(2));
    all.world.partition(&[0], &[1, 2], true);
    for record in [b"damaged".to_vec(), vec![7; 20_000]] {
        let log = all.log(0);
        all.on(0, async move { drop(log.append(record).expect("room")) });
        all.run_for(300 * MS);
    }
    all.run_for(secs(3));
    folder(&all.world.disk(0, LOG))
}

/// The file with the record `damaged`, and where that is in it.
fn end(folder: &mut Folder) -> (&mut Vec<u8>, usize) {
    let place = |bytes: &[u8]| bytes.windows(7).position(|it| it == b"damaged");
    folder.values_mut().find_map(|bytes| place(bytes).map(|at| (bytes, at))).expect("it was written")
}

/// How a copy in this folder would stand if it were opened.
fn peek(folder: &Folder) -> Result<Status, Failure> {
    let disk = Disk::new(1, 1);
    fill(&disk, folder);
    let mut holder = disk.hold();
    let mut copy = Replicated::new(id(0), Opening::Join(Voters::Any(3)), Sizes::default(), 5);
    while copy.copy().is_none() {
        let Some((ticket, op)) = copy.poll_store() else { break };
        copy.handle_stored(Instant::ZERO, ticket, holder.run(op));
    }
    copy.failure().cloned().map_or_else(|| Ok(copy.status()), Err)
}

/// The records before one that is appended now.
async fn records(log: ReplicatedLog) -> Vec<Vec<u8>> {
    let last = log.append("last").expect("room").await.expect("it is committed");
    let (mut tail, mut all) = (log.tail(Start::Oldest), Vec::new());
    loop {
        match tail.next().await.expect("it is open") {
            Entry::Record(it) if it.position == last => return all,
            Entry::Record(it) => all.push(it.value.to_vec()),
            Entry::Lost { positions, .. } => panic!("{positions:?} are lost"),
        }
    }
}

fn machine(folder: &Folder) -> Machines {
    let all = Machines::new(&[""]);
    fill(&all.world.disk(0, LOG), folder);
    all
}

/// Whenever it stops, the copy is still one of the old log, or the new one, or asks to be recovered; and that loses nothing more. Once
/// the call has returned it is the new one.
fn stop_at_each_step(damaged: &Folder) {
    let old = peek(damaged).expect("it opens as a new copy").log;
    let mut seen = Vec::new();
    for steps in 0.. {
        let mut all = machine(damaged);
        let (mesh, disk) = (all.node(0), all.world.disk(0, LOG));
        let call = all.begin(0, async move { mesh.log("orders").recover().await.expect("it has a copy") });
        (0..steps).for_each(|_| all.world.step().unwrap());
        let has_returned = call.lock().unwrap().is_some();
        let killed = folder(&disk);
        all.crash(0);
        let crashed = folder(&disk);
        // Unless the note was synced, the disk may have kept everything else.
        let mut stale = killed.clone();
        stale.extend(crashed.get_key_value("reached").map(|(name, note)| (name.clone(), note.clone())));
        for left in [killed, crashed, stale] {
            let is_new = match peek(&left) {
                Ok(status) => {
                    let is_alone = status.voters().eq([id(0)]);
                    assert_eq!(is_alone, status.log != old, "half recovered after {steps} steps");
                    is_alone
                }
                Err(why) => {
                    assert_eq!(why, Failure::Alone, "after {steps} steps");
                    false
                }
            };
            assert!(is_new || !has_returned, "it has to be recovered again after {steps} steps");
            if seen.contains(&left) {
                continue;
            }
            let mut all = machine(&left);
            let builder = all.node(0).log("orders");
            let found = all.on(0, async move {
                let log = if is_new { builder.open().await } else { builder.recover().await };
                records(log.expect("it opens")).await
            });
            assert_eq!(found, [b"kept"], "after {steps} steps");
            seen.push(left);
        }
        if has_returned {
            break;
        }
    }
    assert!(seen.len() > 2, "it was stopped between writes");
}

#[test]
fn a_recovery_behind_a_damaged_record_may_stop_at_any_step() {
    let mut folder = left();
    let (bytes, at) = end(&mut folder);
    bytes[at] ^= 1;
    stop_at_each_step(&folder);
}

#[test]
fn a_recovery_of_a_file_that_was_cut_short_may_stop_at_any_step() {
    let mut folder = left();
    let (bytes, at) = end(&mut folder);
    bytes.truncate(at);
    stop_at_each_step(&folder);
}

#[test]
fn a_recovery_of_a_file_that_has_lost_whole_commits_may_stop_at_any_step() {
    let mut folder = left();
    let (bytes, at) = end(&mut folder);
    let commit = bytes[..at].windows(4).rposition(|it| it == b"nlg\x01").expect("it is in a commit");
    bytes.truncate(commit);
    stop_at_each_step(&folder);
}

#[test]
fn a_recovery_without_the_note_may_stop_at_any_step() {
    let mut folder = left();
    let (bytes, at) = end(&mut folder);
    bytes.truncate(at);
    folder.remove("reached");
    stop_at_each_step(&folder);
}
