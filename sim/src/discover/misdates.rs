//! Nodes that lie about the time: whole ones, whose cipher changes what they tell of their clocks before it seals that.

use std::ops::Range;
use std::sync::Arc;

use net_proto::codec::{Reader, Wire};
use net_proto::mesh::flood::{Frame, Want};
use net_proto::session::aead::{Aead, Cipher, CipherSuite, Forged, TAG};

use crate::plain::carried;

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
