//! Datagrams that go through other nodes: those of this node, and those that it passes on. `docs/protocol/relay.md` has
//! the rules; the queue of each link is the session's.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Node, Transmit};
use crate::identity::EntityId;
use crate::path::{Nick, Path, Way};
use crate::session::aead::TAG;
use crate::session::{Arrival, GONE, RELAY, RelayHead, Session};
use crate::time::{Duration, Instant};

/// Most ways that are dialled at once.
const WAYS: usize = 8;
/// So often a node that is not there is looked into: that costs a look at all sessions.
const GONE_EVERY: Duration = Duration::from_millis(2);
/// Bytes that may wait for all links together.
pub(super) const MOST_WAITING: usize = 8 << 20;

/// A peer by its nick, then by how long the association stands.
type Named = (Nick, Instant, EntityId);

fn named(session: &Session) -> Named {
    (Nick::of(&session.entity), session.since(), session.entity)
}

/// What a node knows of links.
pub(super) struct Links {
    /// Whose nick leads where, of several the oldest first. Made when it is needed: most nodes relay nothing.
    by_nick: Option<BTreeMap<Named, u32>>,
    /// The node ends, and links only carry the goodbyes of those that are reached over them.
    pub(super) ends: bool,
    /// No GONE is looked at before.
    gone_after: Instant,
    /// Bytes that wait in all sessions.
    pub(super) waiting: usize,
}

impl Default for Links {
    fn default() -> Self {
        Self { ends: false, by_nick: None, gone_after: Instant::ZERO, waiting: 0 }
    }
}

impl Links {
    /// A peer came. The table is not made anew for that: some come and go all the time.
    pub(super) fn came(&mut self, session: &Session) {
        if let Some(by_nick) = &mut self.by_nick {
            by_nick.insert(named(session), session.handle.slot());
        }
    }

    /// A peer went.
    pub(super) fn went(&mut self, session: &Session) {
        if let Some(by_nick) = self.by_nick.as_mut().filter(|_| !planted!(NickStays)) {
            by_nick.remove(&named(session));
        }
    }
}

impl Node {
    /// Whether the table of nicks has each association, where it is, and nothing else.
    pub(super) fn nicks_are_right(&self) -> bool {
        let Some(by_nick) = &self.links.by_nick else { return true };
        let is_there = |((_, since, entity), slot): (&Named, &u32)| {
            let session = self.slots.get(*slot as usize).and_then(|s| s.session.as_deref());
            session.is_some_and(|session| session.since() == *since && session.entity == *entity)
        };
        by_nick.len() == self.sessions().count() && by_nick.iter().all(is_there)
    }

    /// The association that a nick leads to: of several the oldest.
    fn named(&mut self, nick: Nick) -> Option<u32> {
        if self.links.by_nick.is_none() {
            let all = self.sessions().map(|session| (named(session), session.handle.slot()));
            self.links.by_nick = Some(all.collect());
        }
        let first = (nick, Instant::ZERO, EntityId([0; 32]));
        let ((found, ..), slot) = self.links.by_nick.as_ref()?.range(first..).next()?;
        (*found == nick).then_some(*slot)
    }

    /// The same, if datagrams can go there.
    fn link(&mut self, nick: Nick) -> Option<u32> {
        let slot = self.named(nick)?;
        self.slots.get(slot as usize)?.session.as_deref().filter(|session| session.is_link()).map(|_| slot)
    }

    /// Adds ways to a peer over those that this node has, the shortest first.
    pub(super) fn add_ways(&self, to: &EntityId, paths: &mut Vec<Path>) {
        let mut links: Vec<_> = self.sessions().filter(|s| s.is_link() && s.entity != *to).collect();
        links.sort_unstable_by_key(|session| (session.rtt(), session.entity));
        let way = |link: &&Session| Way::new([Nick::of(&link.entity), Nick::of(to)]).map(Path::via);
        for way in links.iter().take(WAYS).filter_map(way) {
            if !paths.contains(&way) {
                paths.push(way);
            }
        }
    }

    /// An association with this node ended: whoever was reached over it is looked for.
    pub(super) fn lost_relay(&mut self, entity: &EntityId) {
        let (now, first) = (self.now, Some(Nick::of(entity)));
        let over = self.sessions().filter(|s| s.way().is_some_and(|way| way.nicks().next() == first));
        for slot in over.map(|session| session.handle.slot()).collect::<Vec<_>>() {
            if let Some(session) = self.slots.get_mut(slot as usize).and_then(|s| s.session.as_deref_mut()) {
                session.lost_relay(now);
                self.touched(now, slot);
            }
        }
    }

    /// Whom this node gives the datagrams for a peer to, if it does not reach the peer itself.
    pub(super) fn relay_of(&self, session: &Session) -> Option<EntityId> {
        let first = session.way()?.nicks().next()?;
        self.by_entity.keys().find(|entity| Nick::of(entity) == first).copied()
    }

    /// Datagrams of this node begin their way. Without a link they are lost, as on any path that is dead.
    pub(super) fn send_over(&mut self, now: Instant, way: &Way, sent: &Transmit, buf: &[u8]) {
        let mut nicks = way.nicks();
        let link = nicks.next().and_then(|first| self.link(first));
        let Some(link) = link else { return };
        let head = RelayHead { done: 0, ecn: sent.ecn, nicks: nicks.collect() };
        for datagram in
            buf.get(..sent.len).unwrap_or_default().chunks(sent.segment.unwrap_or(sent.len).max(1))
        {
            self.queue(now, link, None, head.frame(RELAY, datagram));
        }
        self.touched(now, link);
    }

    /// The last packet of a peer may have brought something for others, or from others for this node.
    pub(super) fn take_relayed(&mut self, now: Instant, slot: u32, packet: &mut [u8]) {
        let session = self.slots.get_mut(slot as usize).and_then(|s| s.session.as_deref_mut());
        let Some(session) = session else { return };
        let Some(Arrival { kind, mut head, len }) = session.take_arrived() else { return };
        let from = Nick::of(&session.entity);
        let end = packet.len().saturating_sub(TAG);
        let Some(datagram) = packet.get_mut(end.saturating_sub(len)..end) else { return };
        let Some(next) = head.next() else {
            if kind == GONE {
                // Each datagram has one; the first says it all.
                if now >= self.links.gone_after {
                    self.links.gone_after = now + GONE_EVERY;
                    self.lost_way(now, &head, from, datagram);
                }
            } else if let Some(way) = head.way(from, None) {
                self.handle_datagram(now, Path::via(way), head.ecn, datagram);
            }
            return;
        };
        let relays = self.config.relay || planted!(OpenRelay);
        let link = self.link(next).filter(|link| relays && *link != slot);
        let (to, frame) = match link {
            Some(link) => {
                head.pass(from);
                self.stats.relayed += 1;
                (link, head.frame(kind, datagram))
            }
            None if kind == GONE => return,
            None => (slot, head.back().frame(GONE, &next.get().to_le_bytes())),
        };
        self.queue(now, to, Some(from), frame);
        self.touched(now, to);
    }

    /// A node on the way says that the next one is not there.
    fn lost_way(&mut self, now: Instant, head: &RelayHead, from: Nick, missing: &[u8]) {
        let missing = missing.try_into().ok().and_then(|word| Nick::new(u32::from_le_bytes(word)));
        let Some(way) = missing.and_then(|missing| head.way(from, Some(missing))) else { return };
        let goes = |session: &&Session| session.way().is_some_and(|own| own.begins_with(&way));
        let lost: Vec<_> = self.sessions().filter(goes).map(|session| session.handle.slot()).collect();
        lost.into_iter().for_each(|slot| self.doubt(now, slot));
        let dials: Vec<_> = self.dials.values().map(|dial| dial.handshake).collect();
        dials.into_iter().for_each(|dial| self.handshakes.lose(now, dial, &way));
        self.drain_handshakes(now);
    }

    fn queue(&mut self, now: Instant, slot: u32, from: Option<Nick>, frame: Vec<u8>) {
        let session = self.slots.get_mut(slot as usize).and_then(|s| s.session.as_deref_mut());
        let Some(session) = session else { return };
        let before = session.relayed_bytes();
        let others = self.links.waiting.saturating_sub(before);
        self.stats.relay_drops += session.relay(now, from, frame, MOST_WAITING.saturating_sub(others));
        self.links.waiting = others + session.relayed_bytes();
    }
}
