//! Whom a node keeps as neighbours. They are computed from who is there, and not negotiated: the next and the previous
//! member in three rings, and the two nearest by round trip. `docs/protocol/overlay.md` has the rules.

mod members;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::identity::EntityId;
use crate::time::{Duration, Instant};
use members::{Member, Members, Places, Side, sides};

/// Most links of a node with members that others can dial, too. Whoever cannot be dialled may have nobody else, and stays as long
/// as the flood has a place for it.
pub const MAX_LINKS: usize = 56;
/// Members that a node remembers over a restart.
pub const MAX_KEPT: usize = 32;

/// Links that are kept for their round trip.
const NEAR: usize = 2;
/// A link that neither end wants is closed after this time.
const IDLE: Duration = Duration::from_secs(60);
/// Who has not answered a dial by then, or has not come, leaves its place to the next in the ring.
const PATIENCE: Duration = Duration::from_secs(3);
/// Others than neighbours are tried so often,
const ROUND: Duration = Duration::from_secs(60);
/// by a node without any link so often, and ever more rarely while others refuse it,
const ALONE: Duration = Duration::from_secs(5);
/// and for their round trip at least so often.
const RARELY: Duration = Duration::from_secs(3600);
/// Who was in vain dialled is left alone for this time, and for twice as long each further time,
const REST: Duration = Duration::from_secs(30);
/// up to half an hour.
const MAX_DOUBLINGS: u8 = 6;
/// Dials may follow each other at once up to [`BURST`], then at this pace.
const PACE: Duration = Duration::from_secs(5);
const BURST: u32 = 16;
/// Newcomers are looked at together after this time: many may start at once, and the neighbour of this moment is none in the
/// next.
const GATHER: Duration = Duration::from_secs(1);
/// Who has fewer links does not wait.
const FEW: usize = 2;
/// Of a long line of silent members so many are looked at.
const LOOK: usize = 16;
/// Who reaches no more members than these may be shut in with them behind one router.
const ISLAND: usize = 32;

/// What the node has to do for its links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Connect to this member; [`Overlay::up`] or [`Overlay::failed`] tells what came of it. If there is an association
    /// already, it becomes a link.
    Dial(EntityId),
    /// Tell the other end whether this node wants the link. At first each end takes it that the other does not.
    Want(EntityId, bool),
    /// End the link, and the association if nothing else uses it. It needs no [`Overlay::down`].
    Close(EntityId),
}

impl Step {
    const fn who(&self) -> &EntityId {
        let (Self::Dial(id) | Self::Want(id, _) | Self::Close(id)) = self;
        id
    }
}

/// Who is at the other end of a link; the later ones do more to hold the mesh together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// No member, as a hidden node: it links this one with nobody else.
    Guest,
    /// It has just come, and may still say who it is.
    New,
    /// A member that passes on news. No way leads over it.
    Leaf,
    Relay,
}

#[derive(Clone, Copy, Debug)]
struct Link {
    places: Places,
    /// Of the other end, when something was last decided.
    role: Role,
    rtt: Duration,
    ours: bool,
    theirs: bool,
    /// When one of the two changed its mind, or when it came up.
    since: Instant,
    /// When it came up.
    began: Instant,
}

impl Link {
    /// Whether it stood for so long that it says something about the other end.
    fn lasted(&self, now: Instant) -> bool {
        now.since(self.began) >= IDLE
    }

    /// When it is closed because neither end wants it.
    fn end(&self) -> Option<Instant> {
        (!self.ours && !self.theirs && !planted!(LinkLeaks)).then(|| self.since + IDLE)
    }
}

/// What a node remembers of its own tries with a member.
#[derive(Clone, Copy, Debug)]
struct Tries {
    /// There was a link or a dial.
    met: bool,
    failed: u8,
    /// It is not dialled before, except when others are tried.
    rest: Instant,
}

impl Default for Tries {
    fn default() -> Self {
        Self { met: false, failed: 0, rest: Instant::ZERO }
    }
}

/// Who is a member, whom to keep, whom to try. After any input [`Self::poll`] until it answers `None`; what is known at
/// once is best told before that.
#[derive(Clone, Debug)]
pub struct Overlay {
    me: EntityId,
    places: Places,
    /// Shared only by simulations of thousands of nodes.
    members: Arc<Members>,
    /// Those of them that do not relay.
    leaves: BTreeSet<EntityId>,
    links: BTreeMap<EntityId, Link>,
    /// Members that are dialled, or that have to dial this node, and how long that may take.
    asked: BTreeMap<EntityId, Instant>,
    tries: BTreeMap<EntityId, Tries>,
    near: Vec<EntityId>,
    /// This node only visits: it has the links that it was given, and looks for others when it has none.
    visits: bool,
    /// Others are reached over them, or would be.
    needed: BTreeSet<EntityId>,
    /// Links in a row that the other end did not want, soon after they came up.
    refusals: u8,
    steps: VecDeque<Step>,
    /// When there is something to decide.
    due: Option<Instant>,
    /// When newcomers are looked at.
    newcomers: Option<Instant>,
    /// When others are tried again,
    round: Option<Instant>,
    /// and when again for their round trip, and after how long then.
    closer: (Instant, Duration),
    /// When a node with one link tries somebody whom nobody could dial yet, and after how long again.
    second: (Instant, Duration),
    /// When a node without any link tries the next of those that were there for long.
    lost: Instant,
    /// Up to when the dials so far use up the pace.
    paced: Instant,
}

impl Overlay {
    /// Knows nobody.
    pub fn new(me: EntityId) -> Self {
        Self {
            me,
            places: Places::of(&me),
            members: Arc::default(),
            leaves: BTreeSet::new(),
            links: BTreeMap::new(),
            asked: BTreeMap::new(),
            tries: BTreeMap::new(),
            near: Vec::new(),
            visits: false,
            needed: BTreeSet::new(),
            refusals: 0,
            steps: VecDeque::new(),
            due: None,
            newcomers: None,
            round: None,
            closer: (Instant::ZERO, ROUND),
            second: (Instant::ZERO, ALONE),
            lost: Instant::FAR,
            paced: Instant::ZERO,
        }
    }

    /// Somebody belongs to the mesh, and others can dial it or not. This node itself is told, too.
    pub fn member(&mut self, now: Instant, id: EntityId, dialable: bool) {
        if self.members.get(&id).is_none() {
            self.newcomers.get_or_insert(now + GATHER);
        }
        if self.members.get(&id).is_some_and(|member| member.dialable && !dialable)
            && let Some(tries) = self.tries.get_mut(&id)
        {
            // It is somewhere else now, where nobody tried it.
            tries.met = false;
        }
        Arc::make_mut(&mut self.members).insert(now, id, dialable);
        self.due = Some(now);
    }

    /// This node cannot dial a member, whatever that said last.
    pub fn shut(&mut self, now: Instant, id: EntityId) {
        if self.members.get(&id).is_some_and(|member| member.dialable) {
            Arc::make_mut(&mut self.members).insert(now, id, false);
            self.due = Some(now);
        }
    }

    /// Whether a member passes on what others send each other; unless this is told it does.
    pub fn relays(&mut self, now: Instant, id: EntityId, relays: bool) {
        if relays {
            self.leaves.remove(&id);
        } else {
            self.leaves.insert(id);
        }
        self.due = Some(now);
    }

    /// Somebody left, or what it said of itself is over. Those of [`Self::kept`] are better told only when they left: so
    /// the halves of a mesh still know each other when what they said is over.
    pub fn gone(&mut self, now: Instant, id: &EntityId) {
        Arc::make_mut(&mut self.members).remove(id);
        self.leaves.remove(id);
        self.asked.remove(id);
        self.tries.remove(id);
        self.due = Some(now);
    }

    /// How far a member is over others, as [`Routes::plant`](super::route::Routes::plant) tells; `None`: no way leads
    /// there. Who was never told of counts as reachable.
    pub fn reach(&mut self, now: Instant, id: &EntityId, rtt: Option<Duration>) {
        let back = Arc::make_mut(&mut self.members).reach(now, id, rtt);
        if let Some(tries) = self.tries.get_mut(id).filter(|_| back) {
            tries.rest = now;
        }
        self.due = Some(now);
    }

    /// A link is up, whoever dialled, or its round trip changed. It is one between the two nodes, and not over others.
    pub fn up(&mut self, now: Instant, id: EntityId, rtt: Duration) {
        self.asked.remove(&id);
        self.steps.retain(|step| *step != Step::Dial(id));
        // What it was in vain dialled counts until the link lasted.
        let tries = self.tries.entry(id).or_default();
        (tries.met, tries.rest) = (true, Instant::ZERO);
        let (places, role) = (Places::of(&id), Role::New);
        let new = Link { places, role, rtt, ours: false, theirs: false, since: now, began: now };
        self.links.entry(id).or_insert(new).rtt = rtt;
        if self.count() == 1 {
            self.second.0 = self.second.0.max(now + ALONE);
        }
        self.due = Some(now);
    }

    /// A link is gone, or silent.
    pub fn down(&mut self, now: Instant, id: &EntityId) {
        self.steps.retain(|step| step.who() != id);
        if let Some(link) = self.links.remove(id) {
            if link.lasted(now) {
                self.refusals = 0;
                self.tries.entry(*id).or_default().failed = 0;
            }
            if link.ours {
                self.rest(now, id);
            }
            self.lost = now + ALONE * 2;
        }
        if self.members.get(id).is_none() {
            self.tries.remove(id);
        }
        self.due = Some(now);
    }

    /// An application closed the association of a link, here or there. That says nothing about the other end: who has no other link
    /// dials it at once. `PACE` bounds that where it happens again and again.
    pub fn closed(&mut self, now: Instant, id: &EntityId) {
        if planted!(DisconnectBlamed) {
            return self.refused(now, id);
        }
        let was_link = self.links.contains_key(id);
        self.down(now, id);
        // Who is no member only came for a moment.
        if was_link && self.is_alone() && self.members.get(id).is_some() {
            self.dial(now, *id);
        }
    }

    /// The other end does not want a link: it may be full.
    pub fn refused(&mut self, now: Instant, id: &EntityId) {
        // Who is no member only came for a moment.
        if self.links.get(id).is_some_and(|link| !link.lasted(now)) && self.members.get(id).is_some() {
            self.refusals = MAX_DOUBLINGS.min(self.refusals + 1);
            self.round = self.round.filter(|_| self.count() > 1);
        }
        self.down(now, id);
    }

    /// How many times a node that has no link waits twice as long before it asks again: everybody may be full.
    pub const fn refusals(&self) -> u8 {
        self.refusals
    }

    /// A dial failed for which [`Step::Dial`] asked.
    pub fn failed(&mut self, now: Instant, id: &EntityId) {
        // It may have come by itself, or its time is over and it counted as failed then.
        if self.asked.remove(id).is_some() {
            self.rest(now, id);
            self.due = Some(now);
        }
    }

    /// The other end of a link says whether it wants it.
    pub fn wanted(&mut self, now: Instant, by: &EntityId, wants: bool) {
        if let Some(link) = self.links.get_mut(by) {
            if link.theirs != wants {
                (link.theirs, link.since) = (wants, now);
            }
            self.due = Some(now);
        }
    }

    /// Others do not hear of this node, so it has no place among them. It keeps the links that it gets, and looks for others when
    /// it has none, or none with a relay, or when they are [needed](Self::need).
    pub const fn visit(&mut self, visits: bool) {
        self.visits = visits;
    }

    /// Other nodes are reached over these members, or would be if another one died: it keeps links with them, too.
    pub fn need(&mut self, now: Instant, relays: BTreeSet<EntityId>) {
        if self.needed != relays {
            self.needed = relays;
            self.due = Some(now);
        }
    }

    /// Whether a link with a member is waited for.
    pub fn awaits(&self, id: &EntityId) -> bool {
        self.asked.contains_key(id)
    }

    /// Whether a member was dialled in vain, and is left alone for a while.
    pub fn rests(&self, now: Instant, id: &EntityId) -> bool {
        self.tries.get(id).is_some_and(|tries| tries.rest > now)
    }

    /// Takes over what another node knows of who is a member and who is reachable: in a simulation thousands share it.
    #[doc(hidden)]
    #[cfg(any(test, feature = "testing"))]
    pub fn share(&mut self, now: Instant, with: &Self) {
        let silent = |overlay: &Self, id| overlay.members.get(id).is_some_and(|member| member.silent);
        let back = self.tries.keys().filter(|id| silent(self, id) && !silent(with, id)).copied();
        for id in back.collect::<Vec<_>>() {
            self.tries.entry(id).or_default().rest = now;
        }
        self.members = Arc::clone(&with.members);
        self.due = Some(now);
    }

    /// The next thing to do.
    #[must_use]
    pub fn poll(&mut self, now: Instant) -> Option<Step> {
        if self.due.is_some_and(|due| due <= now) {
            self.decide(now);
        }
        self.steps.pop_front()
    }

    /// When to call [`Self::poll`] again.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        if self.steps.is_empty() { self.due } else { Some(Instant::ZERO) }
    }

    /// Members to which no way leads.
    pub fn silent(&self) -> impl Iterator<Item = EntityId> {
        self.members.iter().filter(|(_, member)| member.silent).map(|(id, _)| *id)
    }

    /// Members to remember over a restart, at most [`MAX_KEPT`]: its neighbours, then those nearest in the rings, a quarter of them silent
    /// ones if there are any, first those that were there for long. All can be dialled; where that are few, there are others whom nobody tried.
    pub fn kept(&self) -> Vec<EntityId> {
        // Others may take dials only where they are.
        let dialable = |id: &&EntityId| self.members.get(id).is_some_and(|member| member.dialable);
        let neighbours = self.links.iter().filter(|(_, link)| link.ours).map(|(id, _)| id);
        let mut kept: Vec<_> = neighbours.filter(dialable).take(MAX_KEPT / 2).copied().collect();
        let any =
            [(true, true, false, MAX_KEPT), (true, false, false, MAX_KEPT), (false, false, false, MAX_KEPT)];
        let first = [(true, false, false, MAX_KEPT * 3 / 4), (true, true, true, MAX_KEPT)];
        for (dialable, silent, lasting, most) in first.into_iter().chain(any) {
            let fits = |member: &Member| member.dialable == dialable && (member.lasting || !lasting);
            let lines = sides().map(|side| self.around(side, silent));
            let dialable = lines.map(|line| line.filter(|(_, m)| fits(m)).map(|(id, _)| *id));
            let lines: Vec<Vec<EntityId>> = dialable.map(|line| line.take(MAX_KEPT).collect()).collect();
            for id in (0..MAX_KEPT).flat_map(|n| lines.iter().filter_map(move |line| line.get(n))) {
                if kept.len() < most && !kept.contains(id) {
                    kept.push(*id);
                }
            }
        }
        kept
    }

    /// How many links there are that may lead to others.
    fn count(&self) -> usize {
        self.links.values().filter(|link| link.role > Role::Guest).count()
    }

    fn is_alone(&self) -> bool {
        self.count() == 0
    }

    fn decide(&mut self, now: Instant) {
        for (id, link) in &mut self.links {
            link.role = match self.members.get(id) {
                Some(_) if self.leaves.contains(id) => Role::Leaf,
                Some(_) => Role::Relay,
                None if now < link.began + PATIENCE => Role::New,
                None => Role::Guest,
            };
        }
        let late: Vec<_> = self.asked.iter().filter(|(_, until)| **until <= now).map(|(id, _)| *id).collect();
        for id in late {
            self.asked.remove(&id);
            self.rest(now, &id);
        }
        self.choose_near(now);
        self.judge_links(now);
        for id in self.needed.clone() {
            if self.members.get(&id).is_some() && !self.rests(now, &id) {
                self.dial(now, id);
            }
        }
        let count = self.count();
        self.newcomers.take_if(|at| *at <= now || count < FEW);
        if self.newcomers.is_none() && (!self.visits || count == 0) {
            self.look_around(now);
        } else if self.visits && self.links.values().all(|link| matches!(link.role, Role::Guest | Role::Leaf))
        {
            // Nobody is reached over the links that it has. One relay will do.
            sides().take(1).for_each(|side| self.fill(now, side, Role::Relay));
        }
        // Who has just lost its last link does not wait for the round.
        let next = now + if count == 0 { ALONE * (1 << self.refusals) } else { ROUND };
        let next = self.round.filter(|round| *round > now).map_or(next, |round| round.min(next));
        self.round = (count > 0 || self.members.iter().any(|(id, _)| *id != self.me)).then_some(next);
        let ends = self.links.values().filter_map(Link::end);
        let free = Some(self.paced - PACE * (BURST - 1)).filter(|free| *free > now);
        let second = Some(self.second.0).filter(|at| count == 1 && *at > now);
        let due = self.asked.values().copied().chain(ends).chain(self.round).chain(free).chain(second);
        let new = self.links.values().filter(|link| link.role == Role::New).map(|link| link.began + PATIENCE);
        self.due = due.chain(new).chain(self.newcomers).min();
    }

    /// Tries whoever may be a better neighbour.
    fn look_around(&mut self, now: Instant) {
        let round = self.round.is_some_and(|round| round <= now);
        self.try_lost(now, round);
        if round {
            self.try_others(now);
        }
        for (side, least) in self.rings() {
            self.fill(now, side, least);
        }
        self.try_newcomers(now, round);
        self.try_second(now);
        self.try_outside(now);
    }

    /// The two links of the least round trip. One that was chosen stays unless another is a fifth shorter.
    fn choose_near(&mut self, now: Instant) {
        let links = &self.links;
        let counts = |id: &EntityId| links.get(id).is_some_and(|link| link.role > Role::Guest);
        self.near.retain(counts);
        let rtt = |id: &EntityId| links.get(id).map_or(Duration::MAX, |link| link.rtt);
        while let Some(best) =
            links.keys().filter(|id| counts(id) && !self.near.contains(id)).min_by_key(|id| rtt(id))
        {
            if self.near.len() < NEAR {
                self.near.push(*best);
                continue;
            }
            let Some(worst) = self.near.iter_mut().max_by_key(|id| rtt(id)) else { return };
            if rtt(best).saturating_mul(5) >= rtt(worst).saturating_mul(4) {
                return;
            }
            *worst = *best;
            self.closer = (now + ROUND, ROUND);
        }
    }

    /// Says which links this node wants, and ends those that nobody does, or that are too many.
    fn judge_links(&mut self, now: Instant) {
        let mut wanted = self.near.clone();
        wanted.extend(&self.needed);
        if !planted!(NearOnly) {
            wanted.extend(
                self.rings().filter_map(|(side, least)| self.neighbour(side, least)).map(|(_, id)| *id),
            );
        }
        for (id, link) in &mut self.links {
            let wants = wanted.contains(id);
            if wants != link.ours {
                (link.ours, link.since) = (wants, now);
                self.steps.push_back(Step::Want(*id, wants));
            }
        }
        let over = self.links.iter().filter(|(_, link)| link.end().is_some_and(|end| end <= now));
        let mut closed: Vec<_> = over.map(|(id, _)| *id).collect();
        // Whoever can be dialled finds others. But one that does not relay needs a link with one that does.
        let needs_me =
            |link: &Link| link.role == Role::Leaf && link.theirs && !self.leaves.contains(&self.me);
        let dialable = |id: &EntityId| self.members.get(id).is_some_and(|member| member.dialable);
        let others =
            self.links.iter().filter(|(id, link)| !closed.contains(id) && dialable(id) && !needs_me(link));
        let mut others: Vec<_> = others.map(|(id, link)| (link.ours, link.theirs, link.since, *id)).collect();
        others.sort_unstable();
        closed.extend(others.iter().take(others.len().saturating_sub(MAX_LINKS)).map(|other| other.3));
        for id in closed {
            self.links.remove(&id);
            self.steps.retain(|step| *step.who() != id);
            self.steps.push_back(Step::Close(id));
        }
    }

    fn around(&self, side: Side, silent: bool) -> impl Iterator<Item = (&EntityId, &Member)> {
        self.members.around(&self.me, &self.places, side, silent)
    }

    /// Where neighbours are wanted: on each side among all members, who carry news, and among those that relay, who carry the rest.
    fn rings(&self) -> impl Iterator<Item = (Side, Role)> + use<> {
        let among = [Role::Leaf, Role::Relay].into_iter().take(if self.leaves.is_empty() { 1 } else { 2 });
        among.flat_map(|least| sides().map(move |side| (side, least)))
    }

    /// The link with this role or a better one that stands nearest in one direction, and how far that is.
    fn neighbour(&self, side: Side, least: Role) -> Option<(u64, &EntityId)> {
        let links = self.links.iter().filter(|(_, link)| link.role >= least);
        links.map(|(id, link)| (self.places.distance(side, &link.places), id)).min()
    }

    /// Asks for who would stand nearer in one direction than all links, of members with this role or a better one.
    fn fill(&mut self, now: Instant, side: Side, least: Role) {
        if planted!(RingSkipped) && !self.links.is_empty() {
            return;
        }
        if planted!(NearOnly) && self.links.len() >= NEAR {
            return;
        }
        let dialable = self.members.get(&self.me).is_some_and(|me| me.dialable);
        // A node without a link goes on to others: it may be its own network that is down.
        let alone = self.is_alone();
        let rests = |tries: &Tries| if alone { tries.failed > 0 } else { tries.rest > now };
        let open = |(id, member): &(&EntityId, &Member)| {
            let rests = self.tries.get(id).is_some_and(rests);
            self.asked.contains_key(id) || (member.dialable || dialable) && !rests
        };
        // Without a link nothing is known of who is reachable, and without a relay nobody else is.
        let nearest = self.neighbour(side, least).map(|(distance, _)| distance);
        let blind = alone || least == Role::Relay && nearest.is_none();
        let line = || {
            let silent = blind.then(|| self.around(side, true)).into_iter().flatten();
            let all = self.around(side, false).chain(silent);
            all.filter(|(id, _)| least < Role::Relay || !self.leaves.contains(id))
        };
        // Nor whether those can be dialled by now whom nobody had tried: they come after the others.
        let untried = || line().find(|(id, _)| blind && !self.tries.get(id).is_some_and(rests));
        let Some((id, member)) = line().find(open).or_else(untried) else { return };
        let (id, member) = (*id, *member);
        if nearest.is_some_and(|near| near <= self.places.distance(side, &member.places)) {
            return;
        }
        if (member.dialable || blind) && !(planted!(BothWait) && dialable) {
            self.dial(now, id);
        } else {
            // It has to dial.
            self.asked.entry(id).or_insert(now + PATIENCE);
        }
    }

    /// Answers whether it does: nobody is dialled twice at a time, nor too many together.
    fn dial(&mut self, now: Instant, id: EntityId) -> bool {
        let paced = self.paced.max(now) + PACE;
        if self.asked.contains_key(&id) || self.links.contains_key(&id) || paced > now + PACE * BURST {
            return false;
        }
        self.paced = paced;
        self.tries.entry(id).or_default().met = true;
        self.asked.insert(id, now + PATIENCE);
        self.steps.push_back(Step::Dial(id));
        true
    }

    /// Leaves a member alone for a while.
    fn rest(&mut self, now: Instant, id: &EntityId) {
        let tries = self.tries.entry(*id).or_default();
        tries.rest = now + REST * (1 << tries.failed);
        tries.failed = MAX_DOUBLINGS.min(tries.failed + 1);
    }

    fn met(&self, id: &EntityId) -> bool {
        self.tries.get(id).is_some_and(|tries| tries.met)
    }

    /// Tries a silent member that was there for long: most of the others may have come for a moment, and be gone for good. A node without
    /// any link may have slept, or its network was away: every other dial is for this.
    fn try_lost(&mut self, now: Instant, round: bool) {
        let is_due = if self.is_alone() { self.lost <= now } else { round };
        if is_due && self.next_silent(true).is_none_or(|id| self.dial(now, id)) {
            self.lost = now + ALONE * (2 << self.refusals);
        }
    }

    /// Tries a silent member, so that the halves of a mesh find each other again; and whoever may be nearer by round trip,
    /// ever more rarely if nobody is.
    fn try_others(&mut self, now: Instant) {
        if let Some(id) = self.next_silent(false) {
            self.dial(now, id);
        }
        if self.closer.0 <= now {
            let new = self
                .members
                .iter()
                .filter(|(id, member)| member.dialable && !self.met(id) && **id != self.me);
            if let Some((_, id)) = new.filter_map(|(id, member)| Some((member.far?, *id))).min() {
                self.dial(now, id);
            }
            self.closer = (now + self.closer.1, RARELY.min(self.closer.1 * 2));
        }
    }

    /// Of the silent members that would stand nearer than a link the one that had no try for longest; `lasting`: of those that were there
    /// for long. To a node without links all are silent.
    fn next_silent(&self, lasting: bool) -> Option<EntityId> {
        if planted!(HalvesForget) {
            return None;
        }
        let lines = sides().flat_map(|side| [(side, true), (side, false)]);
        let alone = self.is_alone();
        let lines = lines.filter(|(_, silent)| *silent || alone);
        let nearer = lines.flat_map(|(side, silent)| {
            let most = |least| self.neighbour(side, least).map_or(u64::MAX, |(distance, _)| distance);
            let (any, relay) = (most(Role::Leaf), most(Role::Relay));
            let distance = move |member: &Member| self.places.distance(side, &member.places);
            let line = self.around(side, silent).take_while(move |(_, member)| distance(member) < relay);
            let line = line.filter(move |(id, member)| distance(member) < any || !self.leaves.contains(id));
            line.filter(move |(_, member)| member.lasting || !lasting).take(LOOK)
        });
        let may = |member: &Member| member.dialable || alone;
        let open = nearer.filter(|(id, member)| may(member) && !self.asked.contains_key(id));
        let rest = |id: &EntityId| self.tries.get(id).map_or(Instant::ZERO, |tries| tries.rest);
        open.map(|(id, _)| (rest(id), *id)).min().map(|(_, id)| id)
    }

    /// Finds out whether newcomers can be dialled: each is tried once by those two places away, to whom it has no reason
    /// to write. Of two newcomers the one with the smaller id begins, and the other one when its round comes.
    fn try_newcomers(&mut self, now: Instant, round: bool) {
        for side in sides() {
            let Some((id, member)) = self.around(side, false).nth(1) else { continue };
            let id = *id;
            if !member.dialable && !self.met(&id) && (round || self.me < id) {
                self.dial(now, id);
            }
        }
    }

    /// Nodes behind one router keep their links with each other when their only relay dies, so none of them is alone. Another one may
    /// take dials though nobody has found that out, and it cannot dial them. Half of a [`BURST`] is left for other dials.
    fn try_outside(&mut self, now: Instant) {
        let is_small = |side: &Side| self.around(*side, false).nth(ISLAND).is_none();
        let Some(side) = sides().next().filter(|side| !self.is_alone() && is_small(side)) else { return };
        let untried = self.around(side, true).filter(|(id, member)| !member.dialable && !self.met(id));
        let untried: Vec<_> = untried.map(|(id, _)| *id).take(BURST as usize / 2).collect();
        for id in untried {
            if self.paced < now + PACE * (BURST / 2) {
                self.dial(now, id);
            }
        }
    }

    /// Who has only one link hangs on it, and so do all who reach it over that. Others may take dials, though nobody has tried.
    fn try_second(&mut self, now: Instant) {
        if self.count() != 1 || self.second.0 > now {
            return;
        }
        let new = sides().flat_map(|side| self.around(side, false)).find(|(id, _)| !self.met(id));
        if let Some(id) = new.map(|(id, _)| *id) {
            self.second = (now + self.second.1, RARELY.min(self.second.1 * 2));
            self.dial(now, id);
        }
    }
}
