//! Nodes that lie about the time: whole ones, whose cipher changes what they tell of their clocks before it seals that.

use std::ops::Range;
use std::sync::Arc;

use net_proto::codec::{Reader, Wire};
use net_proto::mesh::flood::{Frame, Want};
use net_proto::session::aead::{Aead, Cipher, CipherSuite, Forged, TAG};
use net_proto::time::Duration;

use crate::checkers::{Broken, Checker, Seen, Wants};
use crate::plain::{carried, frames};
use crate::sometimes;

/// The mark of a run in which a lie arrived.
pub(super) const LIED_TO: &str = "a member was told a false time";

/// Where the messages of a run stand in a packet: each has its length before it.
fn messages(packet: &[u8], run: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let mut r = Reader::new(&packet[run.clone()]);
    std::iter::from_fn(move || {
        let len = r.bytes(run.len(), "message").ok()?.len();
        let end = run.end - r.rest().len();
        Some(end - len..end)
    })
}

/// The cipher suite of somebody who tells this time, in milliseconds since 1970, and does what `suite` does.
pub(super) struct Misdates {
    pub suite: Arc<dyn CipherSuite>,
    pub clock: u64,
}

impl CipherSuite for Misdates {
    fn offered(&self) -> u8 {
        self.suite.offered()
    }

    fn key(&self, cipher: Cipher, key: &[u8; 32]) -> Box<dyn Aead> {
        Box::new(Lying { key: self.suite.key(cipher, key), clock: self.clock })
    }
}

struct Lying {
    key: Box<dyn Aead>,
    clock: u64,
}

impl Aead for Lying {
    fn seal(&self, counter: u64, aad: &[u8], payload: &mut [u8]) -> [u8; TAG] {
        for at in carried(payload).into_iter().flat_map(|run| messages(payload, run)).collect::<Vec<_>>() {
            if let Ok(Frame::Want(want)) = Frame::decode_exact(&payload[at.clone()]) {
                payload[at].copy_from_slice(&Want { clock: self.clock, ..want }.frame());
            }
        }
        self.key.seal(counter, aad, payload)
    }

    fn open(&self, counter: u64, aad: &[u8], payload: &mut [u8], tag: &[u8; TAG]) -> Result<(), Forged> {
        self.key.open(counter, aad, payload, tag)
    }
}

/// Marks the runs in which this time reaches one of these nodes. It fails none: under faults no lie has to arrive.
pub(super) struct Misdated {
    pub clock: u64,
    pub honest: Vec<u32>,
    pub arrived: bool,
}

impl Checker for Misdated {
    fn name(&self) -> &'static str {
        "lies about the time"
    }

    fn wants(&self) -> Wants {
        Wants::DATAGRAMS
    }

    fn see(&mut self, _at: Duration, seen: &Seen<'_>) -> Result<(), Broken> {
        let Seen::Arrived { node, data, .. } = seen else { return Ok(()) };
        if !self.arrived && self.honest.contains(node) {
            let packet = frames(data).unwrap_or_default();
            let mut all = carried(packet).into_iter().flat_map(|run| messages(packet, run));
            self.arrived = all.any(|at| {
                matches!(Frame::decode_exact(&packet[at]), Ok(Frame::Want(want)) if want.clock == self.clock)
            });
        }
        Ok(())
    }

    fn at_end(&mut self, _at: Duration) -> Result<(), Broken> {
        sometimes!(LIED_TO, self.arrived);
        Ok(())
    }
}
