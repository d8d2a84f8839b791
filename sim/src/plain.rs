//! What members of a mesh send each other, read from packets whose cipher hides nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use net_proto::codec::{Reader, Wire};
use net_proto::identity::EntityId;
use net_proto::path::Nick;
use net_proto::recovery::{AckView, FRAME_ACK as ACK, FRAME_ACK_ECN as ACK_ECN};
use net_proto::replica;
use net_proto::session::aead::TAG;
use net_proto::session::{DATA, HEADER};
use net_proto::statement::Statement;

/// Every statement begins with it (`docs/protocol/statements.md`); then come its kind and its issuer.
const VERSION: u8 = 1;
/// The frame of a datagram that is passed on (`docs/protocol/relay.md`).
const RELAY: u8 = 0x20;
/// From here on the types of frames that have a length and nothing else.
const EXTENSION: u8 = 0x40;
/// A longer datagram that is no packet of an association is not searched for frames of Raft.
const SHORT: usize = 256;
/// Bytes of the type, log, copy and term of such a frame (`docs/protocol/replica.md`).
const RAFT_HEAD: usize = 25;

/// What may be a frame of Raft in a datagram: the type, two random numbers and a small one.
/// Other bytes that look so name no copy.
pub(crate) fn raft_heads(data: &[u8]) -> impl Iterator<Item = Head<'_>> {
    let parts = match frames(data) {
        Some(frames) => streams(frames),
        None => Vec::from_iter((data.len() <= SHORT).then_some(data)),
    };
    parts.into_iter().flat_map(heads_in)
}

/// What streams carry in a packet, and in the one that it relays. The bytes between would pass for the beginning of a frame that is cut.
fn streams(outer: &[u8]) -> Vec<&[u8]> {
    let (ranges, rest) = walk(outer);
    let inner = match rest {
        [RELAY, head, rest @ ..] => rest.get(4 * usize::from(head >> 3 & 7)..).and_then(frames),
        _ => None,
    };
    ranges.into_iter().map(|range| &outer[range]).chain(inner.into_iter().flat_map(streams)).collect()
}

/// The frames among those, but for batches.
pub(crate) fn raft_frames(data: &[u8]) -> impl Iterator<Item = replica::Frame> {
    raft_heads(data).filter_map(|head| head.frame())
}

/// Whether that is in a stream between the two ends of the datagram, and so is not relayed.
pub(crate) fn is_direct(data: &[u8], head: &Head<'_>) -> bool {
    let has = |part: &[u8]| part.as_ptr_range().contains(&head.bytes.as_ptr());
    frames(data).is_some_and(|frames| carried(frames).into_iter().any(|range| has(&frames[range])))
}

/// The beginning of a frame of Raft.
pub(crate) struct Head<'a> {
    pub log: u64,
    pub copy: u64,
    pub term: u64,
    /// From its type on.
    bytes: &'a [u8],
}

impl<'a> Head<'a> {
    fn of(bytes: &'a [u8]) -> Option<Self> {
        let mut r = Reader::new(bytes.get(1..)?);
        let (log, copy, term) = (r.u64("log").ok()?, r.u64("copy").ok()?, r.u64("term").ok()?);
        (log.min(copy) > u32::MAX.into() && term > 0).then_some(Self { log, copy, term, bytes })
    }

    /// Only a leader sends one.
    pub const fn is_batch(&self) -> bool {
        self.bytes[0] == 1
    }

    /// None of a batch, which has no length of its own.
    pub fn frame(&self) -> Option<replica::Frame> {
        (!self.is_batch()).then(|| replica::Frame::decode(&mut Reader::new(self.bytes)).ok())?
    }
}

fn heads_in(part: &[u8]) -> Vec<Head<'_>> {
    let (mut heads, mut start) = (Vec::new(), 0);
    while let Some(it) = part.get(start..start + RAFT_HEAD) {
        if let [1..=8 | 29..=32, .., 0, 0, 0, 0, 0, 0] = it {
            heads.extend(Head::of(&part[start..]));
        }
        // Each byte of a run comes by here. One that is not 0 is among the last six of no head.
        start += if it[RAFT_HEAD - 1] == 0 { 1 } else { 6 };
    }
    heads
}

/// What frames have behind their type: numbers (n), so many bytes (1 to 8), or a length and what a stream carries (b). Those of
/// `docs/protocol/session.md` and `streams.md`; behind any other one nothing is read.
const fn layout(kind: u8) -> Option<&'static [u8]> {
    Some(match kind {
        0x00 | 0x01 => b"",
        0x04 | 0x05 | 0x0a => b"8",
        0x06 => b"n",
        0x07 => b"3",
        0x09 => b"1nn",
        0x10 => b"n2nb",
        0x11 | 0x12 => b"nnb",
        0x13 => b"nnnnb",
        0x14 => b"nnnb",
        0x15 => b"nnnnnb",
        0x16 | 0x17 | 0x1b => b"nnn",
        0x18 => b"n2n",
        0x19 => b"n2",
        0x1a | 0x1c | 0x1d => b"nn",
        _ => return None,
    })
}

/// Where the frames of a packet hold what streams carry. What a frame cuts goes on in another one, and what stands behind it here is
/// something else.
pub(crate) fn carried(frames: &[u8]) -> Vec<Range<usize>> {
    walk(frames).0
}

/// The same, and all from the first frame on that has no [`layout`].
fn walk(frames: &[u8]) -> (Vec<Range<usize>>, &[u8]) {
    let (mut r, mut found, mut rest) = (Reader::new(frames), Vec::new(), frames);
    let mut next = || -> Option<Option<Range<usize>>> {
        rest = r.rest();
        if *r.rest().first()? >= EXTENSION {
            r.varint("type").ok()?;
            return r.bytes(frames.len(), "extension").ok().map(|_| None);
        }
        let kind = r.u8("type").ok()?;
        if let ACK | ACK_ECN = kind {
            return AckView::decode_body(kind == ACK_ECN, &mut r).ok().map(|_| None);
        }
        let mut held = None;
        for part in layout(kind)? {
            match part {
                b'n' => _ = r.varint("number").ok()?,
                b'b' => {
                    let len = r.bytes(frames.len(), "data").ok()?.len();
                    let end = frames.len() - r.rest().len();
                    held = Some(end - len..end);
                }
                many => {
                    for _ in b'0'..*many {
                        r.u8("byte").ok()?;
                    }
                }
            }
        }
        Some(held)
    };
    while let Some(held) = next() {
        found.extend(held);
    }
    (found, rest)
}

/// The frames of a datagram, if it is a packet of an association.
pub(crate) fn frames(datagram: &[u8]) -> Option<&[u8]> {
    let end = datagram.len().checked_sub(TAG)?;
    datagram.get(HEADER..end).filter(|_| datagram.first() == Some(&DATA))
}

/// The statements of these issuers that are whole, and where they stand in the frames of a packet.
pub(crate) fn statements(frames: &[u8], issuers: &BTreeSet<EntityId>) -> Vec<(Range<usize>, Statement)> {
    let mut found = Vec::new();
    for Range { start: mut at, end } in carried(frames) {
        while let Some([version, _, issuer @ ..]) = frames[..end].get(at..at + 34) {
            let mut r = Reader::new(&frames[at..end]);
            let known = || <[u8; 32]>::try_from(issuer).is_ok_and(|id| issuers.contains(&EntityId(id)));
            if *version == VERSION
                && known()
                && let Ok(said) = Statement::decode(&mut r)
            {
                let behind = end - r.rest().len();
                found.push((at..behind, said));
                at = behind;
            } else {
                at += 1;
            }
        }
    }
    found
}

/// Nodes by their nicks.
pub(crate) fn nicks<'a>(ids: impl IntoIterator<Item = (u32, &'a EntityId)>) -> BTreeMap<u32, u32> {
    ids.into_iter().map(|(node, id)| (Nick::of(id).get(), node)).collect()
}

/// Who had the datagram before that a node passes on in this packet, the first one first; `None`: it passes on nothing.
pub(crate) fn relayed(packet: &[u8], nicks: &BTreeMap<u32, u32>) -> Option<Vec<u32>> {
    let frames =
        packet.iter().enumerate().filter(|(_, byte)| **byte == RELAY).map(|(at, _)| &packet[at + 1..]);
    frames.into_iter().find_map(|frame| {
        let (head, rest) = frame.split_first()?;
        let (done, total) = (usize::from(head & 7), usize::from(head >> 3 & 7));
        let (way, _) = rest.get(..4 * total)?.as_chunks();
        let way = way.iter().map(|nick| nicks.get(&u32::from_le_bytes(*nick)).copied());
        let way: Vec<u32> = way.collect::<Option<_>>()?;
        (done > 0).then(|| way.get(..done).map(<[u32]>::to_vec))?
    })
}

#[cfg(test)]
mod tests {
    use net_proto::codec::Writer;
    use net_proto::identity::{Identity, MeshId};
    use net_proto::statement::Issuer;

    use super::*;

    fn frame(held: &[u8]) -> Vec<u8> {
        let mut buf = [0; 1000];
        let mut w = Writer::new(&mut buf);
        w.u8(0x12).unwrap();
        w.varint(4).unwrap();
        w.varint(0).unwrap();
        w.bytes(held).unwrap();
        w.written().to_vec()
    }

    #[test]
    fn a_head_is_found_wherever_it_begins() {
        let head = [&[5][..], &[9; 16], &3_u64.to_le_bytes()].concat();
        for (before, filler) in (0..2 * RAFT_HEAD).flat_map(|before| [(before, 0), (before, 11)]) {
            let part = [&vec![filler; before][..], &head, &head].concat();
            let found = heads_in(&part).into_iter().map(|it| (part.len() - it.bytes.len(), it.term));
            assert_eq!(Vec::from_iter(found), [(before, 3), (before + RAFT_HEAD, 3)]);
        }
    }

    #[test]
    fn a_head_ends_with_its_frame_also_in_a_short_datagram() {
        let head = [&[5][..], &[9; 16], &3_u64.to_le_bytes()].concat();
        let datagram = [&[DATA; HEADER][..], &frame(&head), &frame(&[7; 40]), &[0; TAG]].concat();
        assert_eq!(Vec::from_iter(raft_heads(&datagram).map(|it| it.bytes)), [head]);
    }

    #[test]
    fn a_relayed_packet_is_read_by_its_frames() {
        let packet = |frames: &[u8]| [&[DATA; HEADER][..], frames, &[0; TAG]].concat();
        let relayed =
            |frames: &[u8]| packet(&[&[0x01, RELAY, 1 << 3, 9, 9, 9, 9][..], &packet(frames)].concat());
        let head = [&[5][..], &[9; 16], &3_u64.to_le_bytes()].concat();
        let long = relayed(&[frame(&[7; SHORT]), frame(&head)].concat());
        assert_eq!(Vec::from_iter(raft_heads(&long).map(|it| it.bytes)), [&head]);
        // Stream, offset and length stand where the type and the first bytes of the log were.
        assert_eq!(raft_heads(&relayed(&frame(&head[3..]))).count(), 0);
    }

    #[test]
    fn what_a_frame_cuts_is_no_statement() {
        let issuer = Identity::from_seed(&[1; 32]);
        let ids = BTreeSet::from([issuer.id()]);
        let said = Issuer::new(MeshId([2; 32]), issuer).issue(1, 3, b"", 60, b"something").unwrap();
        let bytes = said.to_vec();
        // Behind an acknowledgement and an extension that nobody knows.
        let whole = [&[0x02, 9, 0, 0, 3, 0x40, 0x40, 1, 7][..], &frame(&bytes)[..]].concat();
        assert_eq!(statements(&whole, &ids), [(whole.len() - bytes.len()..whole.len(), said)]);
        // What stands behind it would do as the rest of its signature.
        let cut = [frame(&bytes[..bytes.len() - 20]), frame(&[7; 40])].concat();
        assert!(statements(&cut, &ids).is_empty());
    }
}
