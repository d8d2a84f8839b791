//! The log in which a node keeps the images of all its durable daemons: what they do to each other there, and what a crash leaves of an append.

use net_sdk::daemon::{Cx, Daemon, DaemonId, Event, Hosted};
use net_sdk::rt;
use serde::{Deserialize, Serialize};

use crate::common::MS;
use crate::common::machines::Machines;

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
