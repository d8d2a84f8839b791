//! Who may do what with which name, and why not: guards, chains of grants, and what ended them. Whatever is guarded asks here.
//! `docs/protocol/authority.md` has the rules.

mod absent;
mod ask;
#[cfg(test)]
mod every;
mod grant;
mod guard;
mod orphans;
#[cfg(test)]
mod tests;
mod void;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use grant::{Grant, GrantError, GrantSays, Granting};
pub use guard::{Guard, covers};
pub(crate) use void::is_carried;
pub use void::{Over, carry, void, void_in};

use ask::{Asker, Place};
use guard::Guards;
use orphans::Orphans;

use crate::codec::Wire;
use crate::handshake::MAX_GRANT;
use crate::identity::{EntityId, MeshId};
use crate::statement::{GIVEN, GUARD, MAX_ROOT, Micros, SKEW, Statement, VOID};

/// Kind of the statements that grants consist of. Nobody floods them: who wants them believed shows them.
pub const GRANT: u8 = 4;
/// For how long a grant holds at most, in seconds: a year. So nobody has to remember for longer what was revoked.
pub const LONGEST: u32 = 366 * 86_400;
/// Most revocations that are remembered one by one of the root, and of each whom a guard names. It is more than a book holds of anybody: no
/// statement has fewer than 112 bytes.
const MAX_VOIDS: usize = MAX_ROOT / 112;
/// Most voids that stay when the grant that they bring is revoked, of one whom the root named and all below him. His own always fit.
const MAX_LEFT: usize = 512;
/// Most grants that one node has shown at a time: that of its handshake, and the others. Only one that it has dropped gives way.
pub const MAX_SHOWN: usize = 8;
/// Most nodes whose renewed grants are remembered after they have left.
const MAX_DEPARTED: usize = 64;
/// Longest grant that can be shown beside the handshake, in bytes.
pub const SHOWABLE: usize = 2 << 10;
/// What a grant of the longest takes in memory.
const EACH: usize = 2 * SHOWABLE;

/// What may be granted. Numbers are bits on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Right {
    /// Be a member of the mesh. It is given for the empty name.
    Join = 1,
    /// Bear a name: a tenant, a region, a role.
    Bear = 2,
    /// Read what is kept under a name.
    Read = 4,
    /// Write there.
    Write = 8,
    /// Call a service.
    Call = 16,
    /// Offer something under a name: serve calls, keep events.
    Host = 32,
    /// Find what others offer under a name.
    See = 64,
    /// Overrule a majority: recover a replicated log from one copy.
    Force = 128,
}

impl Right {
    /// All of them.
    pub const ALL: [Self; 8] =
        [Self::Join, Self::Bear, Self::Read, Self::Write, Self::Call, Self::Host, Self::See, Self::Force];
}

/// Why somebody may not. The number goes over the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum No {
    /// Nothing was shown that gives it.
    #[error("there is no grant: whoever has the key of the mesh's root makes one, with `net grant`")]
    Missing = 1,
    /// It was given to somebody else.
    #[error("the grant is for another node")]
    Stranger,
    /// Its time is over.
    #[error("the grant has expired: ask for a new one")]
    Expired,
    /// Its time has not come.
    #[error("the grant is not valid yet: compare the clocks of both machines")]
    Early,
    /// It does not come from the root of this mesh, nor from who guards the name.
    #[error("the grant comes neither from the root of this mesh nor from whoever guards the name")]
    Untrusted,
    /// Who gave it may not pass it on, or not so often.
    #[error("the grant was passed on more often than allowed")]
    PassedOn,
    /// It was revoked.
    #[error("the grant was revoked")]
    Revoked,
    /// It gives something else, or less.
    #[error("the grant does not give this right")]
    Narrow,
    /// Without a clock nobody can say what is over.
    #[error("the node that has to decide does not know the time: set its clock")]
    NoClock,
    /// Too many grants of that node were worth nothing of late.
    #[error("too many invalid grants were shown: try again in a minute")]
    Throttled,
    /// The grant would do, but it is to host, and the mesh has no root.
    #[error("without a root no grant gives the right to host: the guard has to name the node itself")]
    NoRoot,
}

impl No {
    /// In the order in which grants are tested: of several reasons the last one says what to do.
    const ALL: [Self; 11] = [
        Self::Missing,
        Self::Stranger,
        Self::Untrusted,
        Self::PassedOn,
        Self::Narrow,
        Self::Revoked,
        Self::NoClock,
        Self::Early,
        Self::Expired,
        Self::Throttled,
        Self::NoRoot,
    ];

    /// The one with this number.
    pub fn from_number(number: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|no| *no as u16 == number)
    }
}

/// That somebody may do something: an answer to keep. See [`Authority::holds`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pass {
    /// It ends then at the latest.
    pub until: Micros,
    turn: u64,
}

impl Pass {
    /// For a mesh in which nobody is asked.
    pub const FREE: Self = Self { until: Micros::MAX, turn: 0 };
}

/// When the statements of a grant to host count no more.
fn host_ends(grant: &Grant) -> impl Iterator<Item = Micros> {
    let hosts = grant.says().next().is_some_and(|says| says.on(Right::Host).count() > 0);
    let ends = grant.chain().iter().filter(move |_| hosts).map(|(said, _)| grant::end(said));
    ends.map(|end| end.saturating_add(SKEW.as_micros() as u64))
}

/// The [digests](Grant::digest) of the grants that a node still shows, by its own word.
#[derive(Clone, Debug, Default)]
struct Held {
    /// That of its last handshake.
    joined: Option<[u8; 16]>,
    beside: Vec<[u8; 16]>,
}

impl Held {
    fn has(&self, grant: &Grant) -> bool {
        let digest = grant.digest();
        self.joined == Some(digest) || self.beside.contains(&digest)
    }
}

/// Answers who may do what in one mesh.
#[derive(Clone, Debug)]
pub struct Authority {
    mesh: MeshId,
    /// `None`: who holds the key of the mesh is a member.
    root: Option<EntityId>,
    /// The root's guards bind everybody,
    rooted: Guards,
    /// these whoever asks this node.
    own: Guards,
    /// Until when somebody revoked what.
    voids: BTreeMap<(EntityId, Over), Micros>,
    /// Those of them that bring a grant.
    line: BTreeSet<Place>,
    /// Those that brought none, and that the mesh has forgotten.
    orphans: Orphans,
    /// When the last void was heard.
    heard: Micros,
    /// Grants that were told, each by whom it is for and who told it: they count as if that node showed them.
    told: BTreeMap<(EntityId, EntityId), Grant>,
    /// What connected nodes showed, the oldest first, and which of it has to stay.
    shown: BTreeMap<EntityId, Vec<Grant>>,
    held: BTreeMap<EntityId, Held>,
    /// The grants to join of the last nodes that may have shown several before they left, the oldest node first.
    departed: VecDeque<(EntityId, Vec<Grant>)>,
    /// No grant to host that was shown or told ends before.
    lapses: Micros,
    /// Answers of this turn may rest on a grant that was passed on, and is told no more.
    untold: Option<u64>,
    turn: u64,
}

impl Authority {
    /// Of a mesh with a root. `None`: it has none. Takes 28 µs.
    pub fn new(mesh: &MeshId) -> Option<Self> {
        Some(Self::of(mesh)).filter(|new| new.root.is_some())
    }

    /// Of any mesh. In one without a root members may do everything but what this node [guards](Self::guard).
    pub fn of(mesh: &MeshId) -> Self {
        Self {
            mesh: *mesh,
            root: mesh.root(),
            rooted: Guards::default(),
            own: Guards::default(),
            voids: BTreeMap::new(),
            line: BTreeSet::new(),
            orphans: Orphans::default(),
            heard: 0,
            told: BTreeMap::new(),
            shown: BTreeMap::new(),
            held: BTreeMap::new(),
            departed: VecDeque::new(),
            lapses: Micros::MAX,
            untold: None,
            turn: 0,
        }
    }

    /// The mesh in which it decides.
    pub const fn mesh(&self) -> MeshId {
        self.mesh
    }

    /// Rises whenever an answer may have changed that somebody keeps.
    pub const fn turn(&self) -> u64 {
        self.turn
    }

    /// Most bytes that it holds now of what nodes show.
    pub fn footprint(&self) -> usize {
        let shown = self.shown.values().chain(self.departed.iter().map(|(_, grants)| grants));
        (self.told.len() + shown.map(Vec::len).sum::<usize>()) * EACH
    }

    /// Whoever asks this node is asked for this from now on, beside what the root of the mesh wants. Nobody else hears of it. Fails as
    /// [`Guard::issue`] does.
    pub fn guard(&mut self, on: &str, guard: Guard) -> Result<(), GrantError> {
        guard.check(on)?;
        self.own.set(on, Micros::MAX, guard);
        self.turn += 1;
        Ok(())
    }

    /// This node's own guard on exactly this name or pattern: the next [one](Self::guard) takes its place.
    pub fn own_guard(&self, on: &str) -> Option<&Guard> {
        self.own.on(on)
    }

    /// The keys that this node's own guards name where they decide about a right on a name, or on any name of a pattern.
    pub fn own_keys(&self, right: Right, name: &str) -> BTreeSet<EntityId> {
        let deciding = self.own.decide(right, name).filter_map(|(_, guard)| guard);
        deciding.flat_map(|(_, guard)| guard.guards()).copied().collect()
    }

    /// Revokes here what was granted by somebody whom this node's own guards name. Nobody else hears of it: he may be no node. `false`: no
    /// guard names him.
    pub fn end(&mut self, void: &Statement) -> bool {
        let guards = void.kind == VOID && self.own.name(&void.issuer);
        if guards {
            self.revoke(0, void);
        }
        guards
    }

    /// A node shows a grant for itself, whose signatures [were checked](Grant::is_signed). It counts until the node [leaves](Self::leave),
    /// or has dropped it and needs its place.
    pub fn show(&mut self, who: &EntityId, grant: Grant) {
        if grant.to() != *who || self.shown.get(who).is_some_and(|all| all.contains(&grant)) {
            return;
        }
        self.lapses = host_ends(&grant).fold(self.lapses, Micros::min);
        let mut all = self.shown.remove(who).unwrap_or_default();
        all.push(grant);
        if all.len() > MAX_SHOWN {
            let is_held = |old: &Grant| self.held.get(who).is_some_and(|held| held.has(old));
            // First one that the new one renews: the renewals of others may still be on their way.
            let first = (0..all.len())
                .min_by_key(|&at| (is_held(&all[at]), at == MAX_SHOWN, !all[MAX_SHOWN].replaces(&all[at])));
            let gone = first.map(|first| all.remove(first));
            // Whoever passed it on may revoke it later. Nobody would know then that an answer rests on it.
            self.turn += u64::from(gone.is_some_and(|gone| self.is_passed_on(&gone, |_| true)));
        }
        self.shown.insert(*who, all);
    }

    /// The same of the grant in a handshake. It stays until there is another such one.
    pub(crate) fn show_joined(&mut self, who: &EntityId, grant: Grant) {
        self.held.entry(*who).or_default().joined = Some(grant.digest());
        self.show(who, grant);
    }

    /// A node says which grants it shows beside that of its handshake, by their [digests](Grant::digest). None of them gives way.
    pub(crate) fn hold(&mut self, who: &EntityId, digests: impl Iterator<Item = [u8; 16]>) {
        self.held.entry(*who).or_default().beside = digests.take(MAX_SHOWN - 1).collect();
    }

    /// The [turn](Self::turn) rises if a grant to host has ended by now: nobody keeps a time with what others offer.
    pub fn lapse(&mut self, now: Micros) {
        if now >= self.lapses {
            let all = self.shown.values().flatten().chain(self.told.values());
            self.lapses = all.flat_map(host_ends).filter(|end| *end > now).min().unwrap_or(Micros::MAX);
            self.turn += u64::from(self.guards(Right::Host));
        }
    }

    /// Whether a connected node showed this grant.
    pub fn has(&self, who: &EntityId, grant: &Grant) -> bool {
        self.shown.get(who).is_some_and(|all| all.contains(grant))
    }

    /// Whether some name is guarded for this right. If not, every member may.
    pub fn guards(&self, right: Right) -> bool {
        self.rooted.speak_for(right) || self.own.speak_for(right)
    }

    /// Whether some of what others offer may have to be hidden here: somebody may not host it, or the root does not let everybody see it.
    pub fn hides(&self) -> bool {
        self.guards(Right::Host) || self.rooted.speak_for(Right::See)
    }

    /// To whose bearers this node's own guards open a name, or all of a pattern: names and patterns. The empty name is every member.
    pub fn opens(&self, right: Right, name: &str) -> Vec<String> {
        self.own.opens(right, name)
    }

    /// Whether the mesh has a root. If not, whoever holds its key is a member.
    pub const fn is_rooted(&self) -> bool {
        self.root.is_some()
    }

    /// What a node showed does not count any more, except for the events that it has sent.
    pub fn leave(&mut self, who: &EntityId) {
        self.held.remove(who);
        let mut all = self.shown.remove(who).unwrap_or_default();
        let is_full = all.len() == MAX_SHOWN;
        all.retain(Grant::is_to_join);
        // Its readers know the first one, but that may have given way.
        if (all.len() > 1 || is_full) && self.is_rooted() {
            self.departed.retain(|(other, _)| other != who);
            if self.departed.len() == MAX_DEPARTED {
                self.departed.pop_front();
            }
            self.departed.push_back((*who, all));
        }
    }

    /// A valid statement came: a void, a guard of the root, a grant that anybody tells, or something else, which changes nothing.
    pub fn hear(&mut self, now: Micros, said: &Statement) {
        match said.kind {
            GIVEN => {
                if let Ok(id) = said.key[..].try_into() {
                    self.remember(now, (EntityId(id), said.issuer), &said.body);
                }
            }
            VOID => {
                self.heard = self.heard.max(now);
                if let Some(place) = self.place(said) {
                    self.line.insert(place);
                }
                self.revoke(now, said);
            }
            GUARD if Some(said.issuer) == self.root => {
                let Ok(on) = core::str::from_utf8(&said.key) else { return };
                let read = |body: &[u8]| Guard::decode_exact(body).unwrap_or_else(|_| Guard::unknown());
                let guard = if said.body.is_empty() { Guard::default() } else { read(&said.body) };
                self.turn += u64::from(self.rooted.set(on, said.serial, guard));
            }
            _ => {}
        }
    }

    fn revoke(&mut self, now: Micros, said: &Statement) {
        let Some(over) = Over::from_key(&said.key) else { return };
        let slot = (said.issuer, over);
        if self.voids.get(&slot).is_some_and(|known| *known >= said.serial) {
            return;
        }
        self.voids.insert(slot, said.serial);
        // No member that has nothing to pass on makes everybody ask again.
        let decides = self.decides(&said.issuer);
        let is_unsure = self.untold == Some(self.turn);
        let may = || decides || is_unsure || self.is_deputy(said) || self.rests_on(&said.issuer);
        self.turn += u64::from(!planted!(TurnKept) && may());
        if decides && self.voids.len() > MAX_VOIDS {
            self.compact(now, said.issuer);
        }
    }

    /// If somebody revoked too much, a void gives way that is over. If none is, the oldest does, and all ends in its place that he
    /// granted until then.
    fn compact(&mut self, now: Micros, by: EntityId) {
        let everything = (by, Over::Everything);
        let his = || self.voids.range(everything..).take_while(|((other, _), _)| *other == by);
        if his().count() <= MAX_VOIDS {
            return;
        }
        let is_root = self.root == Some(by);
        let holds =
            |over: Over, serial: Micros| is_root && over.stays() || serial.saturating_add(void::LASTS) > now;
        let single = his().filter(|(slot, _)| **slot != everything);
        let first = single.map(|(slot, serial)| (holds(slot.1, *serial), *serial, *slot)).min();
        let Some((held, serial, slot)) = first else { return };
        self.voids.remove(&slot);
        if held {
            let until = self.voids.entry(everything).or_default();
            *until = serial.max(*until);
        }
    }

    /// Whether somebody's grants may count by themselves: it is the root, or a guard names it.
    fn decides(&self, who: &EntityId) -> bool {
        self.root.as_ref() == Some(who) || self.rooted.name(who) || self.own.name(who)
    }

    /// Of what somebody tells for a node the grant counts that lets it join for longest.
    fn remember(&mut self, now: Micros, told: (EntityId, EntityId), grant: &[u8]) {
        let grant = Some(grant).filter(|grant| grant.len() <= MAX_GRANT);
        let Some(grant) = grant.and_then(|grant| self.read_told(grant)) else { return };
        let until = |grant: &Grant| match self.proves(now, &told.0, Right::Join, "", Some(grant)) {
            // This node's clock may be behind, and nobody tells it again.
            Err(No::Early | No::NoClock) => Some(0),
            until => until.ok(),
        };
        if until(&grant) > self.told.get(&told).and_then(until) {
            self.lapses = host_ends(&grant).fold(self.lapses, Micros::min);
            self.untell(&told);
            self.told.insert(told, grant);
        }
    }

    /// A grant that is told, up to the root's statement. By what he puts behind that, any member could make any number of grants of one.
    fn read_told(&self, grant: &[u8]) -> Option<Grant> {
        Some(Grant::decode_exact(grant).ok()?.up_to(&EntityId(self.mesh.0)))
    }

    /// Whoever passed it on may revoke it later, and nobody would know then that an answer rests on it. The turn does not rise now, as it
    /// would with each renewal.
    fn untell(&mut self, told: &(EntityId, EntityId)) {
        if self.told.remove(told).is_some_and(|gone| self.is_passed_on(&gone, |_| true)) {
            self.untold = Some(self.turn);
        }
    }

    /// A statement does not hold any more. Who was told a grant by it has to show that. What the root guards stays, and what
    /// it revoked, or somebody whom a guard names: their grants count without them. So do those of a member, whose voids stay
    /// within limits.
    pub fn forget(&mut self, said: &Statement) {
        if said.kind == GIVEN
            && let Some(grant) = self.read_told(&said.body)
        {
            let told = (grant.to(), said.issuer);
            if self.told.get(&told) == Some(&grant) {
                self.untell(&told);
            }
        }
        if said.kind == VOID
            && let Some(place) = self.place(said)
        {
            self.line.remove(&place);
        }
        // One that brings a worthless grant never counted, and any member can make up issuers of these.
        let is_bare = self.root.is_none() || said.body.is_empty();
        if said.kind == VOID
            && !self.decides(&said.issuer)
            && let Some(over) = Over::from_key(&said.key)
            && let Some(serial) = self.voids.remove(&(said.issuer, over))
            && is_bare
        {
            let matters = self.rests_on(&said.issuer);
            let latest = self.heard.saturating_add(SKEW.as_micros() as u64);
            self.turn += u64::from(self.orphans.keep(said.issuer, over, serial, latest, matters));
        }
    }

    /// The time of a void that brings no grant is over, and so is that of all that it ended.
    pub fn expire(&mut self, said: &Statement) {
        if let Some(over) = Over::from_key(&said.key).filter(|_| !self.decides(&said.issuer)) {
            self.voids.remove(&(said.issuer, over));
        }
    }

    /// Whether somebody may do something with a name, or with all names of a pattern, by what it shows now and [showed](Self::show), or
    /// what was told of it: until when, or why not. The signatures of the grant [have to be checked](Grant::is_signed) before.
    pub fn may(
        &self,
        now: Micros,
        who: &EntityId,
        right: Right,
        name: &str,
        shown: Option<&Grant>,
    ) -> Result<Micros, No> {
        Asker { authority: self, now, who, shown: &self.all(who, shown) }.may(right, name)
    }

    /// What a node shows now and showed, and what was told of it.
    fn all<'a>(&'a self, who: &EntityId, shown: Option<&'a Grant>) -> Vec<&'a Grant> {
        let before = self.shown.get(who).into_iter().flatten();
        shown.into_iter().chain(before).chain(self.told_of(who)).collect()
    }

    /// The grants that let a node join now, each by itself. Others are left out: anybody can make them, with any rights and times. The root
    /// needs none.
    pub fn joins(&self, now: Micros, who: &EntityId, shown: Option<&Grant>) -> Vec<Grant> {
        let mut all: Vec<Grant> = Vec::new();
        if self.root.is_none_or(|root| root == *who) {
            return all;
        }
        for grant in self.all(who, shown) {
            let counts = self.proves(now, who, Right::Join, "", Some(grant)).is_ok();
            if counts && !all.contains(grant) {
                all.push(grant.clone());
            }
        }
        all
    }

    fn told_of(&self, who: &EntityId) -> impl Iterator<Item = &Grant> {
        self.told.range((*who, EntityId([0; 32]))..=(*who, EntityId([255; 32]))).map(|(_, told)| told)
    }

    /// Whether those find what a node offers under a name, or under all names of a pattern, who know only the grant by which it joined,
    /// and what was told of it: until when, or why not.
    pub fn offers(
        &self,
        now: Micros,
        who: &EntityId,
        name: &str,
        joined: Option<&Grant>,
    ) -> Result<Micros, No> {
        let all: Vec<_> = joined.into_iter().chain(self.told_of(who)).collect();
        Asker { authority: self, now, who, shown: &all }.by_root(Right::Host, name)
    }

    /// Whether somebody may find what others offer under a name, by what it showed. Only the root decides that: what this node guards itself
    /// is its own.
    pub fn sees(&self, now: Micros, who: &EntityId, name: &str) -> bool {
        !self.rooted.speak_for(Right::See) || {
            let asker = Asker { authority: self, now, who, shown: &self.all(who, None) };
            asker.by_root(Right::See, name).is_ok()
        }
    }

    /// The same by this grant alone.
    pub fn proves(
        &self,
        now: Micros,
        who: &EntityId,
        right: Right,
        name: &str,
        shown: Option<&Grant>,
    ) -> Result<Micros, No> {
        Asker { authority: self, now, who, shown: shown.as_slice() }.may(right, name)
    }

    /// The same of a node that showed its grants, as an answer to keep.
    pub fn pass(&self, now: Micros, who: &EntityId, right: Right, name: &str) -> Result<Pass, No> {
        Ok(Pass { until: self.may(now, who, right, name, None)?, turn: self.turn })
    }

    /// Whether an answer still holds: two comparisons. If not, ask again.
    pub const fn holds(&self, now: Micros, pass: &Pass) -> bool {
        pass.turn == self.turn && now < pass.until
    }
}
