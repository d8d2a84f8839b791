//! A counter that outlives the program that runs it: start a spare host, end the first one, and it goes on there.
//!
//! ```sh
//! NET_DIR=one cargo run -p net-sdk --example counter                               # prints NET_INVITE=...
//! NET_DIR=two NET_SPARE=1 NET_INVITE=... cargo run -p net-sdk --example counter    # prints nothing
//! net node --join INVITE                                                           # for commands, when the first one is gone
//! net call counter 5 --to INVITE                                                   # 5
//! ```
//!
//! After Ctrl-C in the first terminal the second program has the counter: `net daemon ls` prints how its id begins, and
//! `net call counter 0 --to ID` answers 5.

use net_sdk::daemon::{Cx, Daemon, Event};
use serde::{Deserialize, Serialize};

/// The sum of all numbers that were published under `clicks`, or that it was called with.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Counter(u64);

impl Daemon for Counter {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::Published(_) | Event::Called { .. } => {}
            Event::Lost { .. } => return cx.log("a publisher has discarded clicks that were not counted"),
            // Such as the news that a publisher has left.
            _ => return,
        }
        let Ok(number) = event.json::<u64>() else {
            cx.log("something came that is no number");
            return cx.refuse("that is no number");
        };
        self.0 = self.0.saturating_add(number);
        cx.emit("count", &self.0);
        cx.answer(&self.0);
    }
}

net_sdk::daemon_main!(Counter, "counter", reads: "clicks", publishes: "count", serves, durable);
