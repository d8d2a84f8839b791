//! The log in which a node keeps the images of all its durable daemons: what they do to each other there, and what a crash leaves of an append.

use net_sdk::daemon::{Cx, Daemon, DaemonId, Event, Host, Hosted, Progress};
use net_sdk::rt;
use net_sim::disk::Disk;
use net_sim::plan::DiskFault;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Each event is a number of bytes. Unless that is 0, it writes its text anew, with so many.
#[derive(Default, Serialize, Deserialize)]
struct Pages {
    edition: u64,
    text: String,
}

/// No two pages are alike, in one edition or in two.
fn text(edition: u64, bytes: usize) -> String {
    (0..bytes >> 12).map(|page| format!("{edition:08}{page:08}").repeat(256)).collect()
}

impl Daemon for Pages {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        let bytes: usize = event.json().expect("a number");
        if bytes > 0 {
            self.edition += 1;
            self.text = text(self.edition, bytes);
            cx.emit("editions/last", &self.edition);
        }
        cx.answer(&(self.edition, self.text == text(self.edition, self.text.len())));
    }
}

fn spawn(all: &mut Machines, place: u32) -> Hosted {
    let pages = all.node(place).host::<Pages>("pages").publishes("editions/*").serves().durable();
    all.on(place, async { pages.spawn().await.expect("it has its last image") })
}

/// Gives the daemon an event. Answers its edition, all of whose pages it has.
fn edition(all: &mut Machines, place: u32, daemon: DaemonId, bytes: usize) -> u64 {
    let daemon = all.node(place).daemon(daemon);
    let (edition, is_whole) =
        all.on(place, async move { daemon.call::<(u64, bool)>(&bytes).await.expect("it answers") });
    assert!(is_whole, "edition {edition} has pages of another one");
    edition
}

/// The log is tidied after each 16 MiB, by whichever daemon commits then.
#[test]
fn a_large_image_is_committed_beside_a_busy_daemon() {
    let mut all = Machines::new(&[""]);
    let (large, busy) = (spawn(&mut all, 0), all.node(0).host::<Pages>("busy").durable());
    let busy = all.on(0, async { busy.spawn().await.expect("it is new") });
    all.begin(0, async move {
        while busy.tell(&0).await.is_ok() {
            rt::sleep(MS).await;
        }
    });
    assert_eq!(edition(&mut all, 0, large.id(), 32 << 20), 1);
}

fn host(all: &mut Machines, place: u32) -> Host {
    let hosting = all.node(place).hosts::<Pages>();
    all.on(place, async { hosting.await.expect("it hosts") })
}

/// From now on 20 ms lie between a write to the log of a machine's daemons and its sync, and a crash in between tears it.
fn frail(all: &Machines, place: u32) -> Disk {
    let disk = all.world.disk(place, "node/net-daemons");
    disk.worsen(0, &DiskFault::Slow(20 * MS));
    disk.worsen(1, &DiskFault::Torn(1_000_000));
    disk
}

/// The image takes several writes, of which the last has its own record.
#[test]
fn a_crash_in_a_commit_leaves_one_image_or_the_other() {
    const BYTES: usize = 1_200 << 10;
    let (mut torn, mut editions) = (0, Vec::new());
    for after in (0..=180).step_by(15) {
        let mut all = Machines::new(&[""]);
        let pages = spawn(&mut all, 0);
        assert_eq!(edition(&mut all, 0, pages.id(), BYTES), 1);
        let (disk, daemon) = (frail(&all, 0), all.node(0).daemon(pages.id()));
        let answer = all.begin(0, async move { daemon.call::<(u64, bool)>(&BYTES).await.is_ok() });
        all.run_for(after * MS);
        let least = if *answer.lock().unwrap() == Some(true) { 2 } else { 1 };
        all.crash(0);
        torn += disk.injured();

        all.start(0);
        let again = spawn(&mut all, 0);
        let found = edition(&mut all, 0, again.id(), 0);
        assert!(again.id() == pages.id() && (least..=2).contains(&found), "edition {found} after {after} ms");
        editions.push(found);
    }
    assert!(torn > 1 && editions.contains(&1) && editions.contains(&2), "{torn} were torn: {editions:?}");
}

/// The source appends a chunk, the image without its outbox, and its title together; the target the image and its title.
#[test]
fn a_crash_in_the_append_of_a_title_leaves_one_owner_with_the_last_image() {
    let (mut torn, mut moved) = ([0, 0], Vec::new());
    // Where a write tears is chance, and it may be behind the title: so the source's write is hit with several seeds.
    for (after, seed) in (0..15).step_by(3).chain((15..=150).step_by(15)).zip(1..) {
        let mut all = Machines::seeded(seed, &[""; 3], |_, _| MS);
        let _first = host(&mut all, 2);
        all.run_for(secs(2));
        let pages = spawn(&mut all, 1);
        assert_eq!(edition(&mut all, 1, pages.id(), 40 << 10), 1);
        let (disks, same) = ([1, 2].map(|place| frail(&all, place)), pages.clone());
        let _moving = all.on(1, async move {
            let mut moving = same.move_to(id(2));
            while moving.next().await.expect("the move goes on") != Progress::Replay {}
            Some(moving)
        });
        all.run_for(after * MS);
        [1, 2].into_iter().for_each(|place| all.crash(place));
        torn = [0, 1].map(|at| torn[at] + disks[at].injured());

        [1, 2].into_iter().for_each(|place| all.start(place));
        let (target, source) = (host(&mut all, 2), spawn(&mut all, 1));
        let copies = || usize::from(source.is_here()) + target.daemons().len();
        all.world.eventually(secs(60), "it runs again", |_| copies() > 0).unwrap();
        all.run_for(secs(10));
        assert_eq!((source.id(), copies()), (pages.id(), 1), "after {after} ms");
        let place = if source.is_here() { 1 } else { 2 };
        assert_eq!(edition(&mut all, place, pages.id(), 0), 1, "after {after} ms");
        moved.push(place == 2);
    }
    assert!(
        !torn.contains(&0) && moved.contains(&false) && moved.contains(&true),
        "{torn:?} were torn: {moved:?}"
    );
}
