//! Folds and names share their log, and logs their node: none makes the others pay for it, or wait.

use std::time::Duration;

use net_sdk::{Channel, ChannelError, ReplicatedLog, rt};
use net_sim::disk::Disk;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD, Tally};
use crate::common::{MS, secs};
use crate::lifetime::{LOG, open};
use crate::readers::Program;

pub fn write(all: &mut Machines, count: u32, pause: Duration) {
    let log = all.log(0);
    all.on(0, async move {
        for _ in 0..count {
            log.append(RECORD).expect("room").await.expect("it is committed");
            rt::sleep(pause).await;
        }
    });
}

pub fn restart(all: &mut Machines, host: u32) {
    all.crash(host);
    all.start(host);
    all.open([host], |log| log.keep(KEEP));
}

/// Opens a channel, and stores an event of so many bytes.
pub fn serve(
    all: &mut Machines,
    host: u32,
    log: &ReplicatedLog,
    name: u8,
    bytes: usize,
) -> Result<Channel, ChannelError> {
    let opening = all.node(host).channel(name.to_string()).on(log);
    all.on(host, async move {
        let channel = opening.open().await?;
        channel.publish_bytes(&name.to_string(), vec![name; bytes])?;
        channel.stored().await.map(|()| channel)
    })
}

#[test]
fn names_at_rest_do_not_multiply_what_a_member_is_sent() {
    let mut all = Machines::new(&[""; 2]);
    all.open(0..2, |log| log.voters([id(0)]).keep(KEEP));
    let log = all.log(0);
    let _names = Vec::from_iter((0..10).map(|name| serve(&mut all, 0, &log, name, 60 << 10).unwrap()));
    all.run_for(secs(3));
    let before = all.world.stats_between(0, 1).bytes;
    write(&mut all, 200, 100 * MS);
    let each = (all.world.stats_between(0, 1).bytes - before) / 200;
    assert!(each < 3 * RECORD.len() as u64, "{each} bytes for each record");
}

#[test]
fn snapshots_on_a_bad_disk_do_not_keep_a_member_from_those_of_another_log() {
    opens_beside(Disk::stall);
    opens_beside(|disk| disk.lack_handles(true));
}

fn opens_beside(fault: fn(&Disk)) {
    let mut all = Machines::new(&[""; 4]);
    all.open(0..3, |log| log.keep(KEEP));
    let _count = open::<Tally<false>>(&mut all, 0).unwrap();
    let plant = all.on(3, all.node(3).log("plant").voters([id(3)]).keep(KEEP).open()).unwrap();
    let _names = Vec::from_iter((0..24).map(|name| serve(&mut all, 3, &plant, name, 1).unwrap()));
    all.crash(2);
    write(&mut all, 100, 10 * MS);
    fault(&all.world.disk(3, "node/net-logs/plant/snapshots"));
    all.start(2);
    let _near = all.on(2, all.node(2).log("plant").nearby()).unwrap();
    all.run_for(secs(1));
    all.open([2], |log| log.keep(KEEP));
    all.log(2);
}

#[test]
fn calls_for_a_snapshot_on_a_disk_that_hangs_give_their_places_back() {
    let mut all = Machines::new(&[""; 2]);
    all.open([0], |log| log.voters([id(0)]).keep(KEEP));
    let _count = open::<Tally<false>>(&mut all, 0).unwrap();
    write(&mut all, 30, 10 * MS);
    all.world.disk(0, format!("{LOG}/snapshots")).stall();
    let mesh = all.node(1);
    let log = all.on(1, async move { mesh.connect(id(0)).await.unwrap().log("orders") });
    for _ in 0..22 {
        for log in vec![log.clone(); 100] {
            all.begin(1, async move { log.snapshot::<Tally<false>>().await });
        }
        all.run_for(secs(25));
    }
    all.on(1, async move { log.last().await.unwrap() });
}

#[test]
fn a_fold_that_waits_for_its_state_does_not_keep_another_from_being_compared() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.keep(KEEP));
    let _old = (open::<Tally<false>>(&mut all, 0).unwrap(), open::<Program<1>>(&mut all, 0).unwrap());
    let _new = [1, 2].map(|host| open::<Program<2>>(&mut all, host).unwrap());
    write(&mut all, 100, 10 * MS);
    restart(&mut all, 2);
    let (_count, log) = (open::<Tally<false>>(&mut all, 2).unwrap(), all.log(2));
    let same = log.clone();
    let waiting = all.begin(2, async move { same.fold::<Program<1>>().await });
    all.run_for(secs(15));
    assert!(all.on(2, async move { log.compare("count").await }).is_some());
    assert!(waiting.lock().unwrap().is_none());
}
