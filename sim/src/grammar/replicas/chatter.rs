//! Members that answer each other's answers lose no record, and may even go on with their work; so no other rule notices it. But what they have
//! to say comes from a disk, or goes to one. This compares the two, and knows nothing of the workload.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use net_proto::time::Duration;

use crate::checkers::{Broken, Checker, Seen, Wants};
use crate::grammar::work::ms;
use crate::world::{Disks, World};

const SECOND: Duration = ms(1_000);
/// A machine may send so many datagrams a second to another one for nothing. Their watch takes a quarter of that.
const IDLE: u64 = 40;
/// And so many more for each operation of any disk, and for each of the [`CALLS`].
const EACH: u64 = 4;
/// One of more bytes has a piece of something large. It does not count, nor does one to acknowledge it.
const SHORT: usize = 600;
/// Calls that take no disk may come in bursts, but for fewer seconds than this.
const TOO_LONG: u32 = 8;
/// Who makes them for longer [notes](World::note) before how many.
pub(in crate::grammar) const CALLS: &str = "calls without a disk";

/// From now on the run fails if two machines keep talking though nothing happens.
pub(in crate::grammar) fn watch(world: &mut World) {
    let (machines, operations, pairs, credit, until) = Default::default();
    world.check(Chatter { disks: world.disks(), machines, operations, pairs, credit, until });
}

struct Chatter {
    disks: Disks,
    machines: BTreeSet<u32>,
    /// Of all their disks, when this second began.
    operations: u64,
    /// By sender and receiver.
    pairs: BTreeMap<(u32, u32), Talk>,
    /// Datagrams that are left for calls.
    credit: u64,
    until: Duration,
}

#[derive(Default)]
struct Talk {
    /// Short datagrams in this second,
    sent: u64,
    /// and long ones the other way.
    owed: u64,
    /// For so many seconds it has been too much. Each calm one makes up for one of those.
    seconds: u32,
}

impl Chatter {
    fn end_second(&mut self) -> Result<(), Broken> {
        let disks = self.machines.iter().flat_map(|node| self.disks.of(*node, |_| true));
        let all: u64 = disks.map(|disk| disk.operations()).sum();
        let operations = all.saturating_sub(mem::replace(&mut self.operations, all));
        for ((from, to), talk) in &mut self.pairs {
            let Talk { sent, owed, seconds } = mem::take(talk);
            match self.credit.checked_sub(sent.saturating_sub(IDLE + EACH * operations + owed)) {
                Some(left) => (self.credit, talk.seconds) = (left, seconds.saturating_sub(1)),
                None => talk.seconds = seconds + 1,
            }
            if talk.seconds == TOO_LONG {
                let what = format!(
                    "idle: it has sent {sent} datagrams to {to} in a second with {operations} operations of all disks, and too many for {TOO_LONG} s"
                );
                return Err(Broken::at(*from, what));
            }
        }
        Ok(())
    }
}

impl Checker for Chatter {
    fn name(&self) -> &'static str {
        "replicas"
    }

    fn wants(&self) -> Wants {
        Wants::DATAGRAMS | Wants::NOTES
    }

    fn see(&mut self, at: Duration, seen: &Seen<'_>) -> Result<(), Broken> {
        if let Seen::Note { what: CALLS, value, .. } = *seen {
            self.credit += EACH * value;
        }
        let Seen::Sent { node, to: Some(to), data, .. } = *seen else { return Ok(()) };
        if at >= self.until {
            self.until = at + SECOND;
            self.end_second()?;
        }
        self.machines.insert(node);
        if data.len() <= SHORT {
            self.pairs.entry((node, to)).or_default().sent += 1;
        } else {
            self.pairs.entry((to, node)).or_default().owed += 1;
        }
        Ok(())
    }
}
