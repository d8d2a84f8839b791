//! What others ask this node for, until they have their answers.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::api::Readers;
use super::list::BlobId;
use super::wire::{AROUND, Answer, Frame, PIECE, Question, Why};
use super::{AHEAD, FULL, MAX_QUESTIONS, MAX_READS, OVER, put};
use crate::authority::{Pass, Right};
use crate::identity::EntityId;
use crate::lane::{Effects, Lane};
use crate::session::Peer;

/// Peers that are served at a time.
const ASKERS: usize = 64;

/// A question that is being answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    who: EntityId,
    pub lane: Lane,
    pub n: u32,
    pub is_urgent: bool,
}

/// Somebody who asks on a lane of his.
#[derive(Debug)]
struct Asker {
    who: EntityId,
    peer: Peer,
    /// His questions, and apart those about urgent blobs.
    waiting: [VecDeque<(u32, BlobId, Question)>; 2],
    ready: VecDeque<Frame<Bytes>>,
    /// A name that he may read.
    pass: Option<(String, Pass)>,
}

impl Asker {
    fn unanswered(&self) -> usize {
        self.waiting.iter().map(VecDeque::len).sum::<usize>() + self.ready.len()
    }
}

/// Everybody who asks.
#[derive(Debug)]
pub(super) struct Serving {
    askers: BTreeMap<Lane, Asker>,
    /// Pieces that shelves read for somebody, those for lanes that are over among them: so new lanes bring him no more. Urgent ones count apart.
    reading: BTreeMap<EntityId, [usize; 2]>,
    /// Who had something last: the others go first.
    last: Option<Lane>,
}

impl Serving {
    pub const fn new() -> Self {
        Self { askers: BTreeMap::new(), reading: BTreeMap::new(), last: None }
    }

    /// A peer opened a lane. Answers which one is to be closed for that, and why: an older one of the same peer; or, if there are too
    /// many, that of somebody who asks nothing now. If everybody asks, it is the new one.
    pub fn opened(&mut self, lane: Lane, peer: Peer, who: EntityId) -> Option<(Lane, u16)> {
        let mut old = self.askers.iter().find(|(_, asker)| asker.peer == peer).map(|(lane, _)| (*lane, OVER));
        if old.is_none() && self.askers.len() >= ASKERS {
            let is_idle = |asker: &Asker| asker.unanswered() == 0 && !self.reading.contains_key(&asker.who);
            let idle = self.askers.iter().find(|(_, asker)| is_idle(asker));
            let Some((idle, _)) = idle else { return Some((lane, FULL)) };
            old = Some((*idle, FULL));
        }
        let (waiting, ready) = Default::default();
        self.askers.insert(lane, Asker { who, peer, waiting, ready, pass: None });
        if let Some((old, _)) = &old {
            self.askers.remove(old);
        }
        old
    }

    pub fn closed(&mut self, lane: Lane) {
        self.askers.remove(&lane);
    }

    pub fn has(&self, lane: Lane) -> bool {
        self.askers.contains_key(&lane)
    }

    pub fn down(&mut self, peer: Peer) {
        self.askers.retain(|_, asker| asker.peer != peer);
    }

    /// A question came. `false`: there are more than are allowed.
    pub fn asked(&mut self, lane: Lane, question: (u32, BlobId, Question), is_urgent: bool) -> bool {
        let Some(asker) = self.askers.get_mut(&lane) else { return true };
        let fits = asker.unanswered() < MAX_QUESTIONS;
        if fits {
            asker.waiting[usize::from(is_urgent)].push_back(question);
        }
        fits
    }

    /// A shelf has read for somebody, or cannot.
    pub fn read(&mut self, Turn { who, lane, n, is_urgent }: Turn, answer: Answer<Bytes>) {
        if let Some(reading) = self.reading.get_mut(&who) {
            reading[usize::from(is_urgent)] -= 1;
            if *reading == [0, 0] {
                self.reading.remove(&who);
            }
        }
        self.answer(lane, n, answer);
    }

    /// Who asks, beginning behind who had something last.
    pub fn lanes(&self) -> Vec<Lane> {
        let mut lanes: Vec<Lane> = self.askers.keys().copied().collect();
        let next = self.last.map_or(0, |last| lanes.partition_point(|lane| *lane <= last));
        lanes.rotate_left(next);
        lanes
    }

    /// Sends what is ready on a lane, and gives the next question, if shelves may read for it beside so many `reads`. `None`: there is
    /// none, or no room.
    pub fn next(
        &mut self,
        fx: &mut dyn Effects,
        lane: Lane,
        reads: usize,
    ) -> Option<(Turn, BlobId, Question)> {
        let asker = self.askers.get_mut(&lane)?;
        while let Some(frame) = asker.ready.front() {
            if !put(fx, lane, frame) {
                return None;
            }
            asker.ready.pop_front();
            self.last = Some(lane);
        }
        let reading = self.reading.get(&asker.who).copied().unwrap_or_default();
        [(true, 2 * MAX_READS), (false, MAX_READS)].into_iter().find_map(|(is_urgent, most)| {
            let has_room = reads < most && reading[usize::from(is_urgent)] < AHEAD;
            let (n, blob, what) = has_room.then(|| asker.waiting[usize::from(is_urgent)].pop_front())??;
            Some((Turn { who: asker.who, lane, n, is_urgent }, blob, what))
        })
    }

    /// Whether who asks on a lane is among the readers.
    pub fn may(&mut self, fx: &dyn Effects, lane: Lane, readers: &Readers) -> Result<(), Why> {
        let name = match readers {
            Readers::Nobody => return Err(Why::NotHere),
            Readers::Members => return Ok(()),
            Readers::Of(name) => name,
        };
        let Some(asker) = self.askers.get_mut(&lane) else { return Err(Why::NotHere) };
        let knows = asker.pass.as_ref().is_some_and(|(of, pass)| of == name && fx.holds(pass));
        if planted!(BlobUnguarded) || knows {
            return Ok(());
        }
        let pass = fx.may(&asker.who, Right::Read, name).map_err(Why::Denied)?;
        asker.pass = Some((name.clone(), pass));
        Ok(())
    }

    /// An answer that needs no shelf.
    pub fn answer(&mut self, lane: Lane, n: u32, answer: Answer<Bytes>) {
        if let Some(asker) = self.askers.get_mut(&lane) {
            asker.ready.push_back(Frame::Answer(n, answer));
        }
    }

    /// A shelf reads for this question. Answers how much: whoever takes no longer message gets less than he wants.
    pub fn reads(&mut self, fx: &dyn Effects, turn: Turn, len: u32) -> u32 {
        self.reading.entry(turn.who).or_default()[usize::from(turn.is_urgent)] += 1;
        let most = fx.largest(turn.lane).map_or(len as usize, |most| most.saturating_sub(AROUND));
        (most.max(1) as u32).min(len)
    }

    /// Most bytes that present peers may make it hold.
    pub fn ceiling(&self) -> u64 {
        let each = 2 * AHEAD * PIECE as usize + MAX_QUESTIONS * size_of::<(u32, BlobId, Question)>();
        (self.askers.len() * (each + size_of::<(Lane, Asker)>())) as u64
    }
}
