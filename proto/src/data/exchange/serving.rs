//! What others ask this node for, until they have their answers.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::api::Readers;
use super::list::BlobId;
use super::wire::{AROUND, Answer, Frame, PIECE, Question, Why};
use super::{AHEAD, FULL, MAX_QUESTIONS, MAX_READS, OVER, Party, Role, put};
use crate::authority::{Pass, Right};
use crate::lane::{Effects, Lane};
use crate::session::Peer;

/// Peers that are served at a time, in each role.
const ASKERS: usize = 64;

/// A question that is being answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub party: Party,
    pub lane: Lane,
    pub n: u32,
}

/// Somebody who asks on a lane of his.
#[derive(Debug)]
struct Asker {
    party: Party,
    peer: Peer,
    waiting: VecDeque<(u32, BlobId, Question)>,
    ready: VecDeque<Frame<Bytes>>,
    /// A name that he may read.
    pass: Option<(String, Pass)>,
}

impl Asker {
    fn unanswered(&self) -> usize {
        self.waiting.len() + self.ready.len()
    }
}

/// Everybody who asks.
#[derive(Debug)]
pub(super) struct Serving {
    askers: BTreeMap<Lane, Asker>,
    /// Pieces that shelves read for somebody, those for lanes that are over among them: so new lanes bring him no more.
    reading: BTreeMap<Party, usize>,
    /// Who had something last: the others go first.
    last: Option<Lane>,
}

impl Serving {
    pub const fn new() -> Self {
        Self { askers: BTreeMap::new(), reading: BTreeMap::new(), last: None }
    }

    /// A peer opened a lane. Answers which one is to be closed for that, and why: an older one of the same peer; or, if there are too
    /// many, that of somebody who asks nothing now. If everybody asks, it is the new one. Only lanes of its role count.
    pub fn opened(&mut self, lane: Lane, peer: Peer, party: Party) -> Option<(Lane, u16)> {
        let rivals = || self.askers.iter().filter(|(_, it)| it.party.role == party.role);
        let mut old = rivals().find(|(_, it)| it.peer == peer).map(|(lane, _)| (*lane, OVER));
        if old.is_none() && rivals().count() >= ASKERS {
            let is_idle = |asker: &Asker| asker.unanswered() == 0 && !self.reading.contains_key(&asker.party);
            let idle = rivals().find(|(_, asker)| is_idle(asker));
            let Some((idle, _)) = idle else { return Some((lane, FULL)) };
            old = Some((*idle, FULL));
        }
        let (waiting, ready) = Default::default();
        self.askers.insert(lane, Asker { party, peer, waiting, ready, pass: None });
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
    pub fn asked(&mut self, lane: Lane, question: (u32, BlobId, Question)) -> bool {
        let Some(asker) = self.askers.get_mut(&lane) else { return true };
        let fits = asker.unanswered() < MAX_QUESTIONS;
        if fits {
            asker.waiting.push_back(question);
        }
        fits
    }

    /// A shelf has read for somebody, or cannot.
    pub fn read(&mut self, Turn { party, lane, n }: Turn, answer: Answer<Bytes>) {
        if let Some(reading) = self.reading.get_mut(&party) {
            *reading -= 1;
            if *reading == 0 {
                self.reading.remove(&party);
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
        let most = if asker.party.role == Role::Urgent { 2 * MAX_READS } else { MAX_READS };
        if reads >= most || self.reading.get(&asker.party).is_some_and(|reading| *reading >= AHEAD) {
            return None;
        }
        let (n, blob, what) = asker.waiting.pop_front()?;
        Some((Turn { party: asker.party, lane, n }, blob, what))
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
        let pass = fx.may(&asker.party.who, Right::Read, name).map_err(Why::Denied)?;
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
        *self.reading.entry(turn.party).or_default() += 1;
        let most = fx.largest(turn.lane).map_or(len as usize, |most| most.saturating_sub(AROUND));
        (most.max(1) as u32).min(len)
    }

    /// Most bytes that present peers may make it hold.
    pub fn ceiling(&self) -> u64 {
        let each = AHEAD * PIECE as usize + MAX_QUESTIONS * size_of::<(u32, BlobId, Question)>();
        (self.askers.len() * (each + size_of::<(Lane, Asker)>())) as u64
    }
}
