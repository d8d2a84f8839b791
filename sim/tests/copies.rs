//! Second copies of a daemon that turn up late: on a host that was overruled, and from a directory that was restored.

use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Failure, Host, Hosted, Spawning};
use net_sdk::log::{Entry, Start};
use net_sdk::{Log, Mesh};
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::secs;

/// Where a machine has its durable daemons.
const DAEMONS: &str = "node/net-daemons";

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl Daemon for Sum {
    fn handle(&mut self, _: &mut Cx, event: Event) {
        self.0 += event.json::<u64>().unwrap_or(0);
    }
}

fn like(mesh: &Mesh, is_durable: bool) -> Spawning<Sum> {
    let sum = mesh.host::<Sum>("sum");
    if is_durable { sum.durable() } else { sum }
}

fn host(all: &mut Machines, place: u32) -> Host {
    let hosting = all.node(place).hosts::<Sum>();
    all.on(place, async { hosting.await.expect("it hosts") })
}

#[test]
fn an_overruled_copy_ends_though_the_forced_daemon_was_stopped() {
    for is_durable in [false, true] {
        let mut all = Machines::new(&[""; 3]);
        let overruled = host(&mut all, 2);
        all.run_for(secs(2));
        let sum = like(&all.node(1), is_durable);
        let daemon = all.on(1, async { sum.spawn_on(id(2)).await.expect("it moves") });

        all.world.partition(&[2], &[0, 1], true);
        let sum = like(&all.node(1), is_durable);
        all.on(1, async move {
            sum.force(&daemon).await.expect("its creator may").stop().await.expect("it was well");
        });
        // Of a durable daemon the force outlives the program.
        let _restarted = is_durable.then(|| {
            all.crash(1);
            all.start(1);
            host(&mut all, 1)
        });
        all.run_for(secs(15));
        assert_eq!(overruled.daemons().len(), 1, "nobody has told it");

        all.world.partition(&[2], &[0, 1], false);
        all.world.eventually(secs(120), "the old copy ends", |_| overruled.daemons().is_empty()).unwrap();
    }
}

/// Machine 1 spawns the daemon, is backed up, gives it to machine 2, and starts again from its backup. Answers the host on machine 2.
fn restore(all: &mut Machines) -> Host {
    let heir = host(all, 2);
    all.run_for(secs(2));
    let sum = like(&all.node(1), true);
    all.on(1, async { sum.spawn().await.expect("it is new").stop().await.expect("it was well") });
    all.crash(1);
    let backup = all.on(1, async {
        let log = Log::folder(DAEMONS).open().await.expect("it is free");
        let (mut tail, mut records, mut at) = (log.tail(Start::Oldest), Vec::new(), 0);
        while at < log.last() {
            let Ok(Entry::Record(record)) = tail.next().await else { panic!("a record is lost") };
            at = record.position;
            records.push(record.value.to_vec());
        }
        log.close().await;
        records
    });

    all.start(1);
    all.run_for(secs(5));
    let sum = spawn(all);
    all.on(1, async move { sum.move_to(id(2)).await.expect("it moves") });
    all.crash(1);
    // The newest records count, so this is as good as the old files.
    all.on(1, async {
        let log = Log::folder(DAEMONS).open().await.expect("it is free");
        for record in backup {
            log.append(record).expect("it has room").await.expect("it is durable");
        }
        log.close().await;
    });
    all.start(1);
    all.run_for(secs(5));
    heir
}

fn spawn(all: &mut Machines) -> Hosted {
    let sum = like(&all.node(1), true);
    all.on(1, async { sum.spawn().await.expect("its directory has it") })
}

#[test]
fn a_copy_from_a_restored_directory_ends_when_it_meets_the_later_owner() {
    let mut all = Machines::new(&[""; 3]);
    let heir = restore(&mut all);
    all.world.partition(&[2], &[0, 1], true);
    let stale = spawn(&mut all);
    all.run_for(secs(15));
    assert!(stale.is_here(), "nobody has told it");

    all.world.partition(&[2], &[0, 1], false);
    assert_eq!(all.on(1, async move { stale.ended().await }), DaemonError::Moved { to: id(2) });
    assert_eq!(heir.daemons().len(), 1);
}

#[test]
fn a_restored_directory_does_not_give_a_daemon_away_again() {
    let mut all = Machines::new(&[""; 3]);
    let other = host(&mut all, 0);
    let heir = restore(&mut all);
    let sum = like(&all.node(1), true);
    let moved = all.on(1, async { sum.spawn().await.expect("its directory has it").move_to(id(0)).await });
    let is_refused =
        matches!(moved, Err(DaemonError::Move { why: Failure::Overruled, .. } | DaemonError::Moved { .. }));
    assert!(is_refused, "{moved:?}");
    assert_eq!((other.daemons().len(), heir.daemons().len()), (0, 1));
}
