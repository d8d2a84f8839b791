//! Logs that somebody reads all the time.

use net_proto::log::{Inspector, Part};
use net_proto::storage::{StoreOp, Stored};
use net_sdk::log::{Log, Start};
use net_sdk::rt;
use net_sim::disk::Disk;
use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};
use crate::holes::{elect, put};
use crate::mended::LOG;

#[test]
fn a_log_closes_while_its_disk_is_read() {
    let mut all = Machines::new(&[""]);
    let log = all.on(0, async {
        let log = Log::folder("plain").open().await.expect("it opens");
        for _ in 0..7 {
            log.append(vec![7; 1 << 20]).expect("room").await.expect("it is written");
        }
        log
    });
    all.world.disk(0, "plain").worsen(0, &DiskFault::Slow(MS * 50));
    all.on(0, async move {
        for log in vec![log.clone(); 4] {
            drop(rt::spawn(async move { while log.tail(Start::Oldest).next().await.is_ok() {} }));
            rt::sleep(MS * 7).await;
        }
        rt::timeout(secs(2), log.close()).await.expect("it closes");
    });
}

/// As `net log tail --follow` does with a folder: adds what is new to the records that stand, by position.
fn follow(inspector: &mut Inspector, disk: &Disk, shown: &mut Vec<(u64, String)>) {
    loop {
        let stored = match inspector.ask() {
            StoreOp::Read { file, offset, .. } => {
                Stored::Data(disk.content(&file).expect("it is listed").split_off(offset as usize))
            }
            _ => Stored::Names(disk.names()),
        };
        let found = inspector.handle(Ok(stored)).expect("it is a log");
        shown.retain(|(position, _)| found.replaced.is_none_or(|first| *position < first));
        for part in found.parts {
            let Part::Records { first, run } = part else { panic!("nothing is lost: {part:?}") };
            let texts = run.events().map(|it| String::from_utf8_lossy(it.body).into_owned());
            shown.extend((first..).zip(texts).filter(|_| !run.is_hidden()));
        }
        if found.is_end {
            return;
        }
    }
}

#[test]
fn who_follows_a_folder_gets_the_records_that_replace_others() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    elect(&mut all, 0);
    put(&mut all, 0, "one");
    let (mut inspector, mut shown) = (Inspector::new(None, true), Vec::new());
    let mut look = |all: &Machines| {
        follow(&mut inspector, &all.world.disk(0, LOG), &mut shown);
        Vec::from_iter(shown.iter().map(|(_, text)| text.as_str())).join(" ")
    };
    all.world.partition(&[0], &[1, 2], true);
    let log = all.log(0);
    all.on(0, async move { drop(log.append_all(&["never"; 3])) });
    all.run_for(secs(4));
    assert_eq!(look(&all), "one never never never");
    all.crash(0);
    ["a", "b", "c", "d"].into_iter().for_each(|text| _ = put(&mut all, 1, text));
    all.world.partition(&[0], &[1, 2], false);
    all.start(0);
    all.open([0], |log| log);
    all.log(0);
    all.run_for(secs(4));
    assert_eq!(look(&all), "one a b c d");
}
