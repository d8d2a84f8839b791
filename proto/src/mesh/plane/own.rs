//! What this node says itself: who it is, its links, what its parts can do. Told when it changes, and again before it is
//! over.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::dialable::network;
use super::twin::{STANDS, Twin};
use super::{Event, MeshPlane, SayError, UNASKED};
use crate::authority::Grant;
use crate::codec::Wire;
use crate::identity::{EntityId, Incarnation};
use crate::lane::Trouble;
use crate::mesh::flood::Notes;
use crate::mesh::index::{Capabilities, MAX_TAGS, TAGS};
use crate::mesh::route::OwnLinks;
use crate::mesh::says::{LINKS, NODE, NodeSays, RENEWAL, TTL};
use crate::session::Peer;
use crate::statement::{GIVEN, Heard, Issuer, Micros, Statement, StatementError};
use crate::time::{Duration, Instant, nanos};

/// What others need to know is told after this time, with all that changed by then.
const SOON: Duration = Duration::from_millis(250);
/// Where links change all the time, that is told when the wall clock is at a full second,
const PACE: Duration = Duration::from_secs(1);
/// and other links that come and go when it is at a multiple of four. So what many nodes have to say travels together, and the
/// neighbour of a moment is often gone by then.
const LATER: Duration = Duration::from_secs(4);
/// What found no room, and nobody waits for, is tried again after this time.
const AGAIN: Duration = Duration::from_secs(60);
/// Another node has the same identity, as after a disk was copied: this one says nothing against it for so long.
const TWIN: Duration = Duration::from_secs(600);
/// Any neighbour can tell another time with each message. All is said again for that once in this time,
const RETIMED: Duration = Duration::from_secs(60);
/// and so much of it can be saved up.
const SAVED: u32 = 8;

#[derive(Debug)]
pub(super) struct Own {
    issuer: Issuer,
    node: NodeSays,
    /// What was last told of it.
    said: Option<NodeSays>,
    hidden: bool,
    links: OwnLinks,
    says: VecDeque<(u64, Vec<u8>, Vec<u8>)>,
    /// Calls that want to know when those will have left.
    asks: Vec<u64>,
    /// What the clocks said last.
    clock: (Instant, Micros),
    /// What it says holds for so many seconds longer.
    lead: u32,
    /// What changed is told by then,
    soon: Option<Instant>,
    /// and links were last told then.
    told: Option<Instant>,
    renew: Option<Instant>,
    /// When it has saved up again how often it may do that for another time.
    saved: Instant,
    parts: BTreeMap<Vec<u8>, Vec<u8>>,
    /// How many tags each of them has.
    counts: BTreeMap<Vec<u8>, usize>,
    /// Parts that found no room and nobody waits for, and when they are tried again.
    refused: BTreeMap<Vec<u8>, Vec<u8>>,
    again: Option<Instant>,
    twin: Twin,
}

impl Own {
    /// What the identity of `issuer` says in this life.
    pub(super) fn new(issuer: Issuer, life: Incarnation) -> Self {
        Self {
            issuer,
            node: NodeSays::default(),
            said: None,
            hidden: false,
            links: OwnLinks::default(),
            says: VecDeque::new(),
            asks: Vec::new(),
            clock: (Instant::ZERO, 0),
            lead: 0,
            soon: None,
            told: None,
            renew: None,
            saved: Instant::ZERO,
            parts: BTreeMap::new(),
            counts: BTreeMap::new(),
            refused: BTreeMap::new(),
            again: None,
            twin: Twin::new(life),
        }
    }

    pub(super) fn here(&mut self, node: NodeSays, hidden: bool) {
        self.hidden = hidden;
        self.node = NodeSays { dialable: self.node.dialable, ..node };
        self.soon = Some(Instant::ZERO);
    }

    pub(super) const fn is_hidden(&self) -> bool {
        self.hidden
    }

    /// Others can dial this node here. Answers whether it moved: whether that is true has to show anew.
    pub(super) fn at(&mut self, addresses: Vec<SocketAddr>) -> bool {
        let there: Vec<_> = addresses.iter().map(network).collect();
        let moved = self.node.addresses.iter().any(|address| !there.contains(&network(address)));
        self.node.dialable &= !moved;
        self.node.addresses = addresses;
        self.soon = Some(Instant::ZERO);
        moved
    }

    /// This node is a member by this grant.
    pub(super) fn prove(&mut self, grant: Vec<u8>) {
        (self.node.proof, self.soon) = (grant, Some(Instant::ZERO));
    }

    /// What this node says of itself.
    pub(super) const fn node(&self) -> &NodeSays {
        &self.node
    }

    /// This node ends.
    pub(super) const fn leave(&mut self) {
        (self.node.left, self.soon) = (true, Some(Instant::ZERO));
    }

    /// Tells a grant, for as long as it holds.
    pub(super) fn give(&mut self, wall: Micros, grant: &Grant) -> Result<Statement, StatementError> {
        let left = grant.ends().as_micros().saturating_sub(wall.into()).div_ceil(1_000_000);
        let ttl = u32::try_from(left).unwrap_or(u32::MAX);
        self.issuer.issue(wall, GIVEN, &grant.to().0, ttl, &grant.to_vec())
    }

    /// Says something for as long as this node says who it is.
    pub(super) fn issue(
        &mut self,
        wall: Micros,
        kind: u8,
        key: &[u8],
        body: &[u8],
    ) -> Result<Statement, StatementError> {
        self.issuer.replace(wall, kind, key, TTL.saturating_add(self.lead), body)
    }

    /// Somebody dialled this node.
    pub(super) fn dialled(&mut self, now: Instant) {
        if !self.node.dialable {
            self.node.dialable = true;
            self.tell_by(now + SOON);
        }
    }

    fn tell_by(&mut self, at: Instant) {
        self.soon = self.soon.into_iter().chain([at]).min();
    }

    /// The right time may be so many microseconds later than this node's: what it says from now on is not over earlier then.
    pub(super) fn set_lead(&mut self, lead: u64) {
        self.lead = u32::try_from(lead.div_ceil(1_000_000)).unwrap_or(u32::MAX);
    }

    /// All is to be said again.
    pub(super) const fn renew(&mut self) {
        self.renew = None;
    }

    /// The same because another time may be right: at once, unless that happens all the time.
    pub(super) fn retime(&mut self, now: Instant) {
        let at = now.max(self.saved - RETIMED * (SAVED - 1));
        if self.renew.is_some_and(|due| at < due) {
            (self.renew, self.saved) = (Some(at), self.saved.max(now) + RETIMED);
        }
    }

    pub(super) fn say(&mut self, call: u64, part: Vec<u8>, body: Vec<u8>) {
        // What found no room would be said behind this.
        self.refused.remove(&part);
        // Of a thousand changes at once only the last is signed, and read by the index.
        match self.says.iter_mut().rev().find(|(_, other, _)| *other == part) {
            Some((UNASKED, _, earlier)) if call == UNASKED => *earlier = body,
            _ => self.says.push_back((call, part, body)),
        }
    }

    pub(super) fn ask(&mut self, call: u64) {
        self.asks.push(call);
    }

    /// A link has this round trip now, or is gone. `soon`: others need to know if that is news.
    pub(super) fn link(&mut self, now: Instant, id: &EntityId, rtt: Option<Duration>, soon: bool) {
        if (soon || !self.links.is_told()) && self.links.names(id) != rtt.is_some() {
            let at = now + SOON;
            let again = self.told.is_some_and(|told| at < told + PACE);
            self.tell_by(if again { self.next_full(at, PACE) } else { at });
        }
        match rtt {
            Some(rtt) => self.links.up(now, id, rtt),
            None if planted!(DeadLinksNamed) => {}
            None => self.links.down(now, id),
        }
    }

    /// When something that changed is to be told.
    fn changes_at(&self) -> Option<Instant> {
        let links = self.links.poll_timeout().map(|since| self.next_full(since, LATER));
        self.soon.into_iter().chain(links).min()
    }

    /// When the wall clock is at a multiple of `step` for the first time after `from`.
    fn next_full(&self, from: Instant, step: Duration) -> Instant {
        let ((now, wall), step) = (self.clock, nanos(step));
        let since_full = wall % (step / 1_000) * 1_000;
        // What is left when the time of a full one is divided by a step.
        let full = (now.as_nanos() % step + step - since_full) % step;
        let past = (from.as_nanos() % step + step - full) % step;
        from + Duration::from_nanos(step - past)
    }

    /// Something was said in the name of this node, by itself, in an earlier life of it or by another node that has its
    /// identity: what is to be said now, and what is to be told of that.
    pub(super) fn hear(
        &mut self,
        now: Instant,
        wall: Micros,
        said: &Statement,
    ) -> (Option<Statement>, Option<Trouble>) {
        let heard = self.issuer.hear(wall, said);
        if heard == Heard::Mine {
            return (None, None);
        }
        let (answers, news) = self.twin.hear(said);
        let again = match heard {
            // Two nodes would go on contradicting each other as fast as the mesh carries it. What is left of an earlier life comes
            // to an end.
            Heard::InUse(_) if self.twin.is_there() => {
                self.renew = Some(now + TWIN);
                None
            }
            Heard::Again(again) | Heard::InUse(again) if !answers => Some(again),
            _ => None,
        };
        (again, news)
    }

    /// Time has passed.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> Option<Trouble> {
        self.twin.handle_timeout(now)
    }

    /// What is to be told now.
    pub(super) fn due(&mut self, now: Instant, wall: Micros, events: &mut VecDeque<Event>) -> Vec<Statement> {
        self.clock = (now, wall);
        let mut due = Vec::new();
        if self.hidden {
            // Who says nothing of itself is no member, and nothing else that it says counts.
            let refused =
                self.says.drain(..).map(|(call, ..)| Event::Said { call, result: Err(SayError::Hidden) });
            events.extend(refused);
            return due;
        }
        let [ttl, stands] = [TTL, STANDS.as_secs() as u32].map(|ttl| ttl.saturating_add(self.lead));
        if let Some(question) = self.twin.poll(now) {
            due.extend(self.issuer.issue(wall, TAGS, &question, stands, b""));
        }
        let renew = self.renew.is_none_or(|at| at <= now);
        if renew || self.changes_at().is_some_and(|at| at <= now) {
            self.soon = None;
            if renew || self.said.as_ref() != Some(&self.node) {
                due.extend(self.issuer.issue(wall, NODE, b"", ttl, &self.node.to_vec()));
                self.said = Some(self.node.clone());
            }
            let changed = self.links.poll(now);
            for (part, links) in if renew { self.links.said() } else { changed } {
                let key = if part == 0 { &[][..] } else { &[part] };
                due.extend(self.issuer.issue(wall, LINKS, key, ttl, &links.to_vec()));
                self.told = Some(now);
            }
        }
        if renew {
            self.renew = Some(now + RENEWAL);
            for (part, body) in self.parts.iter().filter(|_| !planted!(TagsLapse)) {
                due.extend(self.issuer.replace(wall, TAGS, part, ttl, body));
            }
        }
        if self.again.take_if(|at| *at <= now).is_some() {
            let refused = core::mem::take(&mut self.refused);
            self.says.extend(refused.into_iter().map(|(part, body)| (UNASKED, part, body)));
        }
        while let Some((call, part, body)) = self.says.pop_front() {
            let count = Capabilities::decode_exact(&body).map_or(0, |caps| caps.len());
            let others = self.counts.iter().filter(|(other, _)| **other != part).map(|(_, count)| count);
            let said = match count + others.sum::<usize>() {
                // Else others would drop some that were said before.
                tags if tags > MAX_TAGS => Err(SayError::TooManyTags { tags }),
                _ => self.issuer.replace(wall, TAGS, &part, ttl, &body).map_err(SayError::from),
            };
            self.refused.remove(&part);
            let lacks_room = matches!(
                said,
                Err(SayError::TooManyTags { .. } | SayError::Statement(StatementError::TooMuch { .. }))
            );
            if call == UNASKED && lacks_room {
                self.refused.insert(part.clone(), body.clone());
                self.again.get_or_insert(now + AGAIN);
            }
            let result = said.map(|said| {
                due.push(said);
                if body.is_empty() {
                    self.counts.remove(&part);
                    self.parts.remove(&part);
                } else {
                    self.counts.insert(part.clone(), count);
                    self.parts.insert(part, body);
                }
            });
            events.push_back(Event::Said { call, result });
        }
        due
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        if self.hidden {
            return (!self.says.is_empty()).then_some(Instant::ZERO);
        }
        let now = (!self.says.is_empty()).then_some(Instant::ZERO);
        let renew = Some(self.renew.unwrap_or(Instant::ZERO));
        let due = [now, self.changes_at(), renew, self.again, self.twin.poll_timeout()];
        due.into_iter().flatten().min()
    }
}

impl MeshPlane {
    /// Answers [`Command::Held`](super::Command::Held), after what was said before it has come to the flood.
    pub(super) fn tell_what_is_held(&mut self) {
        for call in self.own.asks.drain(..) {
            let (until, refused) = (self.flood.held_until(&self.me, TAGS), self.own.refused.keys().cloned());
            self.events.push_back(Event::Held { call, until, refused: refused.collect() });
        }
    }

    /// Tells others of a link. One that neither end wants is gone in a minute: nobody has to know, and it mends little. Nor does
    /// one count whose other end says nothing.
    pub(super) fn name(&mut self, peer: Peer) {
        let Some(neighbour) = self.peers.get(&peer) else { return };
        let (id, wanted) = (neighbour.id, neighbour.ours || neighbour.theirs);
        let mut link = neighbour.rtt.filter(|_| neighbour.is_link());
        let mut soon = link.is_none();
        self.view.with(&mut |known| {
            // Nobody else may have a way to it.
            soon |= known.routes.beside(&id).is_empty();
            link.take_if(|_| !wanted || known.node(&id).is_none());
        });
        self.own.link(self.now, &id, link, soon);
        // Of two ends that want to mend what the other one missed, one begins.
        let told = if !wanted && !self.own.is_hidden() {
            Notes::Seldom
        } else if self.me < id {
            Notes::First
        } else {
            Notes::Second
        };
        self.flood.note(self.now, peer, told);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{Identity, MeshId};

    #[test]
    fn of_what_a_part_says_at_once_the_last_counts_unless_somebody_waits() {
        let issuer = Issuer::new(MeshId([1; 32]), Identity::from_seed(&[7; 32]));
        let mut own = Own::new(issuer, Incarnation { epoch: 1, random: 1 });
        own.refused.insert([1].into(), [0].into());
        for (call, part, body) in
            [(UNASKED, 1, 1), (UNASKED, 2, 2), (UNASKED, 1, 3), (7, 1, 4), (UNASKED, 1, 5)]
        {
            own.say(call, [part].into(), [body].into());
        }
        let bodies: Vec<u8> = own.says.iter().map(|(.., body)| body[0]).collect();
        assert_eq!(bodies, [3, 2, 4, 5]);
        assert!(own.refused.is_empty());
    }
}
