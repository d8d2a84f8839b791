//! Who may be connected, in a mesh with a root: what peers showed, and what became of it.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::{DownReason, Event, Node};
use crate::authority::{Authority, Grant, No, Pass, Right};
use crate::codec::Wire;
use crate::identity::{EntityId, MeshId};
use crate::statement::{Micros, SKEW};
use crate::time::{Duration, Instant, WallClock, nanos};

/// Told to a peer that may not join, plus the number of the reason.
pub(super) const REFUSED_MEMBERSHIP: u16 = 16;
/// An association is closed with it when the peer may not be in the mesh any more.
pub(super) const MEMBERSHIP_OVER: u16 = 65_534;
/// What is kept of one peer, beside its grants.
const EACH: usize = 64;
/// Who renews grants by hand needs no more time than this.
const SOON: Duration = Duration::from_secs(30 * 86_400);

pub(super) struct Members {
    pub(super) authority: Authority,
    /// What this node shows itself, and since when. `told`: its application knows that it ends.
    own: Option<Grant>,
    since: Instant,
    told: bool,
    /// When that is to be told.
    tells: Option<Instant>,
    /// Who is connected; the authority knows what they showed.
    peers: BTreeSet<EntityId>,
    /// The wall clock, and when it said that.
    clock: (Instant, Micros),
    /// All were looked at in this turn of the authority,
    turn: u64,
    /// and are to be looked at again then.
    due: Option<Instant>,
}

impl Members {
    /// In a mesh with a root.
    pub(super) fn new(mesh: &MeshId, own: &[u8]) -> Option<Self> {
        let mut new = Self::of(Authority::new(mesh)?);
        new.prove(own);
        Some(new)
    }

    fn of(authority: Authority) -> Self {
        let (peers, clock) = (BTreeSet::new(), (Instant::ZERO, 0));
        let (since, own) = (Instant::ZERO, None);
        Self { authority, own, since, told: false, tells: None, peers, clock, turn: 0, due: None }
    }

    /// This node shows this grant from now on, and has what it gives.
    fn prove(&mut self, grant: &[u8]) {
        (self.own, self.told) = (Grant::decode_exact(grant).ok(), false);
        self.own.iter().for_each(|own| self.authority.show_joined(&own.to(), own.clone()));
    }

    fn wall(&self, now: Instant) -> Micros {
        let (at, wall) = self.clock;
        if wall == 0 { 0 } else { wall + nanos(now.since(at)) / 1000 }
    }

    fn may_join(&self, now: Instant, who: &EntityId, shown: Option<&Grant>) -> Result<Micros, No> {
        self.authority.may(self.wall(now), who, Right::Join, "", shown)
    }

    /// Whether a node may do something with a name, by what it showed.
    pub(super) fn pass(&self, now: Instant, who: &EntityId, right: Right, name: &str) -> Result<Pass, No> {
        self.authority.pass(self.wall(now), who, right, name)
    }

    pub(super) fn holds(&self, now: Instant, pass: &Pass) -> bool {
        planted!(AnswerKept) || self.authority.holds(self.wall(now), pass)
    }

    /// When the right ends that somebody has until then.
    fn end(&self, now: Instant, until: Micros) -> Option<Instant> {
        let left = Duration::from_micros(until.saturating_sub(self.wall(now)));
        (until < Micros::MAX).then(|| now + left)
    }

    pub(super) fn forget(&mut self, who: &EntityId) {
        self.peers.remove(who);
        self.authority.leave(who);
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.due.into_iter().chain(self.tells).min()
    }

    /// Whether a handshake that began then showed another grant.
    pub(super) fn is_newer(&self, began: Instant) -> bool {
        began < self.since
    }

    pub(super) fn footprint(&self) -> usize {
        self.peers.len() * EACH + self.authority.footprint()
    }

    /// When this node's own grant began, and how much of it is left. Others wait for half a minute more, but their clocks may be
    /// ahead. `None`: it has none, or is the root.
    fn left(&self, now: Instant, me: &EntityId) -> Option<(Micros, Duration)> {
        let own = self.own.as_ref()?;
        let until = self.may_join(now, me, Some(own)).ok().filter(|until| *until < Micros::MAX)?;
        let left = until.saturating_sub(self.wall(now)).saturating_sub(SKEW.as_micros() as u64);
        Some((own.serial(), Duration::from_micros(left)))
    }

    /// Whether the grant that this node shows is over within this time, for who was told of no other one.
    fn is_over_in(&self, now: Instant, me: &EntityId, time: Duration) -> bool {
        let (wall, shown) = (self.wall(now), self.own.as_ref());
        let until = self.authority.proves(wall, me, Right::Join, "", shown).ok();
        until.is_none_or(|until| until.saturating_sub(wall) < (time + SKEW).as_micros() as u64)
    }

    /// What is to be told of how long this node may stay, once for each grant: when a quarter of its time is left, but at most 30 days. If that
    /// was so by a wrong clock only, it is taken back.
    fn ends(&mut self, now: Instant, me: &EntityId) -> Option<Event> {
        self.tells = None;
        let (began, left) = self.left(now, me)?;
        let life = left + Duration::from_micros(self.wall(now).saturating_sub(began));
        let soon = (life / 4).min(SOON);
        let before = self.told;
        // Clocks are corrected by a little all the time.
        self.told = left <= if before { soon * 2 } else { soon };
        self.tells = (!self.told).then(|| now + (left - soon));
        match (before, self.told) {
            (false, true) => Some(Event::GrantEnds { left }),
            (true, false) => Some(Event::GrantRenewed),
            _ => None,
        }
    }

    /// The clock was read: what is over when has another time now.
    fn set_clock(&mut self, now: Instant, wall: &WallClock) {
        self.clock = (now, nanos(wall.unix) / 1000);
        self.due = (!self.peers.is_empty()).then_some(now);
    }

    /// Looks at all that are connected: who may not be any more.
    fn review(&mut self, now: Instant) -> Vec<EntityId> {
        self.turn = self.authority.turn();
        let (mut due, mut lost) = (None, Vec::new());
        for who in &self.peers {
            match self.may_join(now, who, None) {
                Ok(until) => due = due.into_iter().chain(self.end(now, until)).min(),
                Err(_) => lost.push(*who),
            }
        }
        self.due = due;
        lost
    }
}

impl Node {
    /// Who may do what. In a mesh without a root there is nobody to ask until something is guarded or shown here.
    pub(super) fn authority(&mut self) -> &mut Authority {
        let (meshes, wall) = (&self.config.meshes, self.wall);
        let new = || {
            // There is one: a node without any does not start.
            let mesh = meshes.last().map_or(MeshId([0; 32]), |mesh| mesh.id);
            let mut new = Members::of(Authority::of(&mesh));
            wall.iter().for_each(|(at, wall)| new.set_clock(*at, wall));
            Box::new(new)
        };
        &mut self.members.get_or_insert_with(new).authority
    }

    /// Whether a peer may be in the mesh, by the bytes of the grant that it shows.
    pub(super) fn admits(&self, peer: &EntityId, shown: &[u8]) -> Result<(), No> {
        let Some(members) = &self.members else { return Ok(()) };
        let grant = Grant::decode_exact(shown).ok();
        members.may_join(self.now, peer, grant.as_ref()).map(drop)
    }

    /// From now on this node shows this grant. Not all peers hear of it from others: if they would take the old one for over before
    /// keys are renewed anyway, that is done now.
    pub(super) fn show(&mut self, grant: Vec<u8>) {
        let (now, soon) = (self.now, self.config.session.keys.rekey_after * 2);
        let Some(members) = &mut self.members else { return };
        let ends = members.is_over_in(now, &self.me, soon);
        let told = members.told;
        members.prove(&grant);
        self.handshakes.show(grant);
        if told {
            self.events.push_back(Event::GrantRenewed);
        }
        if ends {
            members.since = now;
            self.renew_keys(now);
        }
        self.watch_grant(now);
    }

    /// Tells that this node's own grant ends, if it is time.
    fn watch_grant(&mut self, now: Instant) {
        let news = self.members.as_mut().and_then(|members| members.ends(now, &self.me));
        self.events.extend(news);
    }

    /// The clock was read. It is what says when grants are over.
    pub(super) fn read_clock(&mut self, now: Instant, wall: &WallClock) {
        let Some(members) = &mut self.members else { return };
        members.set_clock(now, wall);
        self.watch_grant(now);
    }

    /// Keys for an association with a peer were agreed, who showed this.
    pub(super) fn admitted(&mut self, peer: EntityId, shown: &[u8]) {
        let Some(members) = &mut self.members else { return };
        // Without a root nobody looked at who signed it.
        let grant = Grant::decode_exact(shown).ok().filter(|_| members.authority.is_rooted());
        // It may have been revoked while the handshake was under way.
        let ends = match members.may_join(self.now, &peer, grant.as_ref()) {
            Ok(until) => members.end(self.now, until),
            Err(_) => Some(self.now),
        };
        members.due = members.due.into_iter().chain(ends).min();
        members.peers.insert(peer);
        grant.into_iter().for_each(|grant| members.authority.show_joined(&peer, grant));
    }

    /// Disconnects who may not be in the mesh any more, if something was revoked or is over.
    pub(super) fn review_members(&mut self, now: Instant) {
        if self.members.as_ref().is_some_and(|members| members.tells.is_some_and(|at| at <= now)) {
            self.watch_grant(now);
        }
        let Some(members) = &mut self.members else { return };
        if members.turn == members.authority.turn() && members.due.is_none_or(|due| due > now) {
            return;
        }
        for peer in members.review(now).into_iter().filter(|_| !planted!(MemberStays)) {
            if let Some(slot) = self.by_entity.get(&peer).copied()
                && let Some(session) = self.slots[slot as usize].session.as_deref_mut()
            {
                session.close(now, DownReason::ClosedHere(MEMBERSHIP_OVER));
                self.touched(now, slot);
            }
        }
    }
}
