//! Who may say something, in a mesh with a root: the `node` of a member shows the grant by which it joined, and bears the
//! names that this gives.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::iter::once;

use crate::authority::{Authority, Grant, Guard, No, Right, is_carried};
use crate::codec::{Reader, Wire};
use crate::handshake::MAX_GRANT;
use crate::identity::EntityId;
use crate::lane::{Effects, Job};
use crate::mesh::flood::Check;
use crate::mesh::index::{Capabilities, TAGS};
use crate::mesh::says::{NODE, NodeSays};
use crate::session::Peer;
use crate::statement::{Book, Change, GIVEN, GUARD, Micros, SKEW, Slot, Statement, VOID};
use crate::time::Duration;

use super::clock::Clock;
use super::file::{self, File};
use super::{Ask, Event, MeshPlane, SayError};

/// Kinds of tags by which nodes offer something under a name: calls, events, channels.
const OFFERS: [&str; 3] = ["nrpc", "log", "chan"];
/// Before the name of a replicated log, in the tag of who keeps a copy. Nobody founds the log before all of them have answered.
pub(super) const COPY: &str = "replica:";
/// Most grants for itself that a node has at hand.
const MAX_GIVEN: usize = 4;
/// In a mesh with a root it is looked at so often whose grant is over,
const REVIEW: Duration = Duration::from_secs(60);
/// and after a revocation who may not be here any more, but each time costs a look at all that is known: so long for each statement is
/// between two.
const REVIEW_EACH: Duration = Duration::from_micros(100);

/// The least time until which somebody may join and bear all these names by a grant; `None`: it may not.
pub(super) fn until(
    authority: &Authority,
    wall: Micros,
    who: &EntityId,
    names: &[String],
    grant: &Grant,
) -> Option<Micros> {
    let proves = |right, name: &str| authority.proves(wall, who, right, name, Some(grant)).ok();
    names.iter().try_fold(proves(Right::Join, "")?, |least, name| Some(least.min(proves(Right::Bear, name)?)))
}

/// Who decides who may be here, and about voids; otherwise nobody is asked in a mesh without a root.
pub(super) fn judge(rooted: bool, kind: u8, fx: &mut dyn Effects) -> Option<&mut Authority> {
    if rooted || kind == VOID { fx.authority() } else { None }
}

fn is_node(said: &Statement) -> bool {
    said.kind == NODE && said.key.is_empty()
}

/// The check of a statement; that of one with a grant looks at the signatures of that, too.
pub(super) fn check(check: &Check<'_>, authority: Option<&mut Authority>) -> Job {
    let said = check.statement;
    let grant = match said.kind {
        GIVEN | VOID => Some(said.body.clone()),
        _ if is_node(said) => {
            Some(NodeSays::decode_exact(&said.body).map(|node| node.proof).unwrap_or_default())
        }
        _ => None,
    };
    match (check.job(), authority.zip(grant)) {
        (Job::Verify(verify), Some((authority, grant))) => Job::Member(verify, authority.mesh(), grant),
        (job, _) => job,
    }
}

/// The body of a statement as it counts: that of a `node` without the names that it may not bear. `None`: who says it may not
/// be here. Who was here may withdraw what it said.
pub(super) fn admit(
    authority: &Authority,
    wall: Micros,
    book: &Book,
    me: &EntityId,
    said: &Statement,
    was_here: bool,
) -> Option<Vec<u8>> {
    let who = &said.issuer;
    if book.stands_alone(said) {
        return is_backed(authority, said).then(|| said.body.clone());
    }
    if book.is_bare(said) {
        // It ends nothing but what its issuer signed, and the book takes only as many as it has room for.
        return Some(Vec::new());
    }
    if !is_node(said) || said.body.is_empty() && was_here {
        // Its `node` may have gone while the signature was checked.
        let is_here = who.0 == book.mesh().0 || book.get(&Slot::of(who, NODE, b"")).is_some();
        return is_here.then(|| allowed(authority, wall, book, me, said));
    }
    let mut node = NodeSays::decode_exact(&said.body).ok()?;
    let grant = Grant::decode_exact(&node.proof).ok();
    let may = |right, name: &str| authority.may(wall, who, right, name, grant.as_ref()).is_ok();
    node.names.retain(|name| may(Right::Bear, name));
    may(Right::Join, "").then(|| node.to_vec())
}

/// The name under which a tag offers something, or says how busy that is.
pub(super) fn offered(key: &str) -> Option<&str> {
    let (kind, name) = key.split_once(':')?;
    kind.split('.').next().filter(|kind| OFFERS.contains(kind)).map(|_| name)
}

/// The names that a node has to be allowed to [host](Right::Host) for all of these tags to count.
pub fn hosted(tags: &Capabilities) -> Vec<&str> {
    tags.keys().filter_map(|key| key.strip_prefix(COPY).or_else(|| offered(key))).collect()
}

/// The body of a statement without offers under names that its issuer may not host, or `me` not see.
pub(super) fn allowed(
    authority: &Authority,
    wall: Micros,
    book: &Book,
    me: &EntityId,
    said: &Statement,
) -> Vec<u8> {
    if said.kind != TAGS || !authority.hides() {
        return said.body.clone();
    }
    let Ok(mut says) = Capabilities::decode_exact(&said.body) else { return Vec::new() };
    let node = book.get(&Slot::of(&said.issuer, NODE, b"")).map(|node| &node.body);
    let proof = node.and_then(|body| NodeSays::decode_exact(body).ok()).map(|node| node.proof);
    let grant = proof.and_then(|proof| Grant::decode_exact(&proof).ok());
    offers_that_count(authority, wall, me, &said.issuer, grant.as_ref(), &mut says);
    says.to_vec()
}

/// The same of what a node says that joined by this grant.
pub(super) fn offers_that_count(
    authority: &Authority,
    wall: Micros,
    me: &EntityId,
    who: &EntityId,
    grant: Option<&Grant>,
    says: &mut Capabilities,
) {
    let is_guarded = authority.guards(Right::Host);
    // Without a root nobody looked at who signed what a `node` shows.
    let grant = grant.filter(|_| authority.is_rooted());
    // A node does not guard against itself.
    let is_own = |name: &str| who == me && authority.offers(wall, who, name, grant).is_ok();
    let hosts = |name: &str| {
        !is_guarded || is_own(name) || authority.may(wall, who, Right::Host, name, grant).is_ok()
    };
    let sees = |name: &str| who == me || authority.sees(wall, me, name);
    // Who did not find the copies that count would found a second log: so only the root's word hides one, and `see` does not.
    let keeps = |name: &str| authority.offers(wall, who, name, grant).is_ok();
    says.retain(|key| match key.strip_prefix(COPY) {
        Some(name) => keeps(name),
        None => offered(key).is_none_or(|name| hosts(name) && sees(name)),
    });
}

/// The times at which a grant may let somebody in. One that has not begun by this node's clock may have by a later one that neighbours
/// tell; no earlier one counts, since that would give it a longer life.
pub(super) fn times(wall: Micros, clock: &Clock) -> impl Iterator<Item = Micros> + use<> {
    once(wall).chain((clock.lead() > 0).then(|| wall.saturating_add(clock.lead())))
}

/// All who say that they are here, each with its `node` as it counts now. `None`: it may not be here any more.
fn admitted(
    authority: &Authority,
    wall: Micros,
    clock: &Clock,
    book: &Book,
    me: &EntityId,
) -> Vec<(EntityId, Option<Vec<u8>>)> {
    let nodes = book.iter().map(|(_, said)| said).filter(|said| is_node(said));
    let body =
        |said: &Statement| times(wall, clock).find_map(|wall| admit(authority, wall, book, me, said, true));
    nodes.map(|said| (said.issuer, body(said))).collect()
}

/// Whether a void counts by what it brings.
fn is_backed(authority: &Authority, said: &Statement) -> bool {
    is_carried(&authority.mesh(), said) || authority.is_deputy(said)
}

/// Voids that count no more by the grant that they bring.
pub(super) fn idle(authority: &Authority, book: &Book) -> Vec<Slot> {
    let idle = book.iter().filter(|(_, said)| book.stands_alone(said) && !is_backed(authority, said));
    idle.map(|(slot, _)| *slot).collect()
}

/// What was revoked, and what the root guards, as the file `net-revoked` holds it: it has to outlive a time when all nodes of a mesh are
/// down. What others revoked has the room that the root leaves, first those whom it or a guard named, then what members carry,
/// then deputies of deputies who keep to their share, last those who bring no grant.
pub(super) fn revoked(book: &Book, room: usize) -> Vec<u8> {
    let root = EntityId(book.mesh().0);
    let by_root = book.of(&root).filter(|said| [VOID, GUARD].contains(&said.kind));
    let lasting = book.iter().map(|(_, said)| said).filter(|said| book.lasts(said));
    let mut by_others: Vec<&Statement> = lasting.collect();
    by_others.sort_by_cached_key(|said| {
        (!book.is_named(said), book.carrier(said).is_none(), book.is_bare(said), book.is_beyond_share(said))
    });
    let mut held = Vec::new();
    for said in by_root.chain(by_others).map(Wire::to_vec) {
        if held.len() + said.len() <= room {
            held.extend(said);
        }
    }
    held
}

/// The statements in that file.
pub(super) fn read(held: &[u8]) -> Vec<Statement> {
    let mut r = Reader::new(held);
    core::iter::from_fn(|| Statement::decode(&mut r).ok()).collect()
}

/// What the file `net-grant` holds: the grants that a node got while it ran.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Granted {
    /// The last one that it came to show.
    pub shown: Option<Grant>,
    /// Those that were told of it, count beside the one that it shows, and may be passed on. The one that the fewest can revoke is first.
    pub told: Vec<Grant>,
}

impl Granted {
    /// Reads what the file [holds](super::held), as far as that is grants.
    pub fn read(held: &[u8]) -> Self {
        let mut r = Reader::new(held);
        // A count of 0 stands for none.
        let shown = Grant::decode(&mut r).ok();
        Self { shown, told: core::iter::from_fn(|| Grant::decode(&mut r).ok()).take(MAX_GIVEN).collect() }
    }

    fn write(&self) -> Vec<u8> {
        let mut held = self.shown.as_ref().map_or_else(|| alloc::vec![0], Wire::to_vec);
        held.extend(self.told.iter().flat_map(Wire::to_vec));
        held
    }
}

/// The grants that were told of this node, and by which others let it in now.
fn told(authority: &Authority, wall: Micros, me: &EntityId) -> Vec<Grant> {
    let root = EntityId(authority.mesh().0);
    // What this node showed earlier counts only here.
    let all = authority.joins(wall, me, None).into_iter().filter(|grant| !authority.has(me, grant));
    all.map(|grant| grant.up_to(&root)).collect()
}

/// Those of them that are for [`Granted::told`], beside the one that this node shows.
fn to_pass_on(mut all: Vec<Grant>, shown: Option<&Grant>) -> Vec<Grant> {
    all.retain(|grant| grant.hops() > 0);
    let order = |grant: &Grant| (grant.deputies().count(), Reverse(grant.serial()));
    all.sort_by_key(order);
    all.dedup();
    // Any member can tell all that the root ever gave. What adds nothing takes no place.
    let is_roots = |grant: &Grant| grant.deputies().next().is_none();
    let mut roots: Vec<Grant> = shown.into_iter().filter(|shown| is_roots(shown)).cloned().collect();
    all.retain(|grant| {
        let adds = !roots.iter().any(|other| grant.is_within(other));
        roots.extend((adds && is_roots(grant)).then(|| grant.clone()));
        adds
    });
    // A deputy can have any number told. So those whom the root named take turns, after the root.
    let (mut turns, mut line) = (BTreeMap::<EntityId, usize>::new(), Vec::new());
    for grant in all {
        let turn = grant.deputies().last().map(|top| *turns.entry(top).and_modify(|n| *n += 1).or_default());
        line.push((turn, grant));
    }
    line.sort_by_key(|(turn, _)| *turn);
    let mut kept: Vec<_> = line.into_iter().take(MAX_GIVEN).map(|(_, grant)| grant).collect();
    kept.sort_by_key(order);
    kept
}

impl MeshPlane {
    /// In a mesh with a root it is kept what was revoked, and what this node got.
    pub(super) fn open_files(&mut self, fx: &mut dyn Effects) {
        if self.revoked.is_none() && judge(self.rooted, GIVEN, fx).is_some() {
            (self.revoked, self.granted) = (Some(File::new("net-revoked")), Some(File::new("net-grant")));
        }
    }

    /// A statement stands no more: a newer one has taken its place, it is over, or its issuer is forgotten.
    pub(super) fn unhear(&self, fx: &mut dyn Effects, old: &Statement, is_replaced: bool) {
        let Some(authority) = judge(self.rooted, old.kind, fx) else { return };
        // Of bare voids only those are remembered beside the book that it has no room for: any key can say the others.
        let is_bare = self.flood.book().is_bare(old);
        if is_bare && is_replaced {
            return;
        }
        if is_bare && self.wall().is_some_and(|wall| old.is_over(wall)) {
            authority.expire(old);
        } else {
            authority.forget(old);
        }
    }

    /// If this is a guard of the root, what those revoke whom it names is kept from now on.
    pub(super) fn hear_guard(&mut self, said: &Statement) {
        if said.kind == GUARD && said.issuer.0 == self.flood.book().mesh().0 {
            self.name_keys(&said.body);
        }
    }

    /// Takes a question about rights. If it sets a guard of this node, the same holds for that.
    pub(super) fn ask_rights(&mut self, call: u64, ask: Ask) {
        if let Ask::Guard(_, guard) = &ask {
            self.name_keys(guard);
            self.judges_offers |= Guard::decode_exact(guard).is_ok_and(|guard| guard.speaks_for(Right::Host));
        }
        self.proofs.ask(call, ask);
    }

    fn name_keys(&mut self, guard: &[u8]) {
        for key in Guard::decode_exact(guard).unwrap_or_default().guards() {
            self.flood.name(self.now, *key);
        }
    }

    /// Whether a `node` lets its issuer in.
    pub(super) fn counts(&self, fx: &mut dyn Effects, wall: Micros, node: &Statement) -> bool {
        let Some(authority) = judge(self.rooted, NODE, fx) else { return true };
        let book = self.flood.book();
        times(wall, &self.clock).any(|wall| admit(authority, wall, book, &self.me, node, false).is_some())
    }

    /// A statement stands that does not let its issuer in. The newest `node` that counts stands there again, of `before` and those that
    /// came and went since: an earlier life may have had a clock that was ahead and a grant that is over, and anybody can show what it said.
    pub(super) fn shut_out(
        &mut self,
        fx: &mut dyn Effects,
        wall: Micros,
        said: &Statement,
        before: Option<&Statement>,
    ) {
        let earlier = before.into_iter().chain(self.flood.displaced(said.slot()));
        let earlier = earlier.filter(|node| is_node(node) && self.counts(fx, wall, node));
        match earlier.max_by_key(|node| node.rank()).cloned() {
            Some(node) => self.flood.put_back(node),
            None => {
                self.kept.forget(&said.issuer);
                self.flood.forget(&said.issuer);
            }
        }
    }

    /// Finds out how far from the root those are that have just told their time. The root is as near as those that it let in.
    pub(super) fn weigh_clocks(&mut self, fx: &mut dyn Effects) {
        let Some(authority) = judge(self.rooted, NODE, fx) else { return };
        let Some(own) = self.clock.own(self.now) else { return };
        let (peers, root) = (&self.peers, self.flood.book().mesh().0);
        let chain = |peer: Peer| -> Option<usize> {
            let id = peers.get(&peer)?.id;
            let grants = authority.joins(own, &id, None);
            grants.iter().map(|grant| grant.says().count()).chain((id.0 == root).then_some(1)).min()
        };
        if self.clock.weigh(chain) {
            self.set_clock();
        }
    }

    /// Something else was revoked: it is written as soon as the file is free.
    pub(super) fn keep_revoked(&mut self) {
        if let Some(file) = self.revoked.as_mut().filter(|file| self.unkept && file.is_free(self.now)) {
            file.hold(revoked(self.flood.book(), file::ROOM));
            self.unkept = false;
        }
    }

    /// Answers [`Command::Give`](super::Command::Give).
    pub(super) fn give_all(&mut self, fx: &mut dyn Effects, wall: Micros) {
        for (call, grant) in core::mem::take(&mut self.gives) {
            let result = self.give(fx, wall, &grant);
            self.events.push_back(Event::Said { call, result });
        }
    }

    /// Tells all of a grant; one for this node counts here at once.
    fn give(&mut self, fx: &mut dyn Effects, wall: Micros, grant: &[u8]) -> Result<(), SayError> {
        let said = Grant::decode_exact(grant).map_err(|_| SayError::NoStatement)?;
        let (to, root) = (said.to(), EntityId(self.flood.book().mesh().0));
        let authority = judge(self.rooted, GIVEN, fx).map(|authority| &*authority);
        let joins = |grant: &Grant| authority.map(|it| it.proves(wall, &to, Right::Join, "", Some(grant)));
        if joins(&said) == Some(Err(No::Revoked)) {
            return Err(SayError::Revoked);
        }
        // It would take the place of this one everywhere.
        let old = self.flood.book().get(&Slot::of(&self.me, GIVEN, &to.0));
        let old = old.and_then(|old| Grant::decode_exact(&old.body).ok()).map(|old| old.up_to(&root));
        let is_less = old.filter(|old| matches!(joins(old), Some(Ok(_)))).is_some_and(|old| {
            let new = said.clone().up_to(&root);
            let is_safer = new.deputies().count() < old.deputies().count();
            !is_safer && (new.takes_from(&old) || new.is_outdone_by(&old))
        });
        let (mine, hidden) = (to == self.me, self.own.is_hidden() && !self.is_root());
        if mine {
            self.get(grant);
        }
        let refusal = [
            (hidden, SayError::Hidden),
            (self.bound.is_none(), SayError::Alone),
            (is_less, SayError::Earlier),
        ];
        if let Some((_, why)) = refusal.into_iter().find(|(holds, _)| *holds) {
            // Whoever agrees on keys with it sees it.
            return if mine { Ok(()) } else { Err(why) };
        }
        let said = self.own.give(wall, &said)?;
        self.flood.tell(self.now, wall, said);
        self.spread = true;
        Ok(())
    }

    pub(super) fn is_root(&self) -> bool {
        self.me.0 == self.flood.book().mesh().0
    }

    /// A grant that this node could show. Without a root it needs none, and nobody would choose among them.
    pub(super) fn read_own(&self, grant: &[u8]) -> Option<Grant> {
        let grant = Grant::decode_exact(grant).ok().filter(|_| self.rooted && grant.len() <= MAX_GRANT)?;
        // By what stands behind the root's part, whoever tells it could hide that he can revoke it.
        Some(grant.up_to(&EntityId(self.flood.book().mesh().0)))
    }

    /// There is another grant for this node.
    pub(super) fn get(&mut self, grant: &[u8]) {
        if let Some(grant) = self.read_own(grant).filter(|grant| !self.given.contains(grant)) {
            self.given.push(grant);
            self.choose = true;
        }
    }

    /// What an earlier life got while it ran. What the node was started with now may be newer, also if it ends sooner: then the old
    /// one was revoked, and this node did not hear of it.
    pub(super) fn get_later(&mut self, held: &[u8]) {
        let started = Grant::decode_exact(&self.own.node().proof).map(|grant| grant.serial()).ok();
        if let Some(grant) = Granted::read(held).shown.filter(|grant| Some(grant.serial()) > started) {
            self.get(&grant.to_vec());
        }
        // What was told then may be told no more.
        self.choose = true;
    }

    /// Keeps the grant that this node comes to show, if it does, and for programs beside it those that count beside the shown one.
    fn keep_grants(&mut self, next: Option<&Grant>, mut told: Vec<Grant>) {
        // Until the file is read, it may hold a renewal.
        let Some(file) = self.granted.as_mut().filter(|file| next.is_some() || file.is_read()) else {
            return;
        };
        told.retain(|grant| Some(grant) != next);
        let old = Granted::read(file.holds());
        let new = Granted { shown: next.or(old.shown.as_ref()).cloned(), told };
        if new != old {
            file.hold(new.write());
        }
    }

    /// Which of its grants this node shows: the next one of those that let it in now. Somebody else's takes their place only when
    /// they are over: any member that may pass on its grant can tell a longer one, and revoke it. And any member can tell an earlier one.
    pub(super) fn choose_grant(&mut self, fx: &mut dyn Effects, wall: Micros) {
        if self.proofs.take_more() {
            self.offer_again(fx, wall, None);
        }
        self.choose |= self.shows_until <= wall;
        let judge = judge(self.rooted, GIVEN, fx);
        let Some(authority) = judge.filter(|_| core::mem::take(&mut self.choose)) else { return };
        self.bear_hidden(authority, wall);
        let (me, node) = (self.me, self.own.node());
        // Others go by it for a moment longer.
        let skew = SKEW.as_micros() as u64;
        let until =
            |grant: &Grant| Some(until(authority, wall, &me, &node.names, grant)?.saturating_sub(skew));
        let shown = Grant::decode_exact(&node.proof).ok().filter(|grant| until(grant).is_some());
        let follows = |next: &&Grant| match &shown {
            Some(shown) if until(shown) > Some(wall) => {
                let same = next.deputies().all(|by| shown.deputies().any(|other| other == by));
                let has_all = next.hops() >= shown.hops() && !next.takes_from(shown);
                same && has_all && until(next) > until(shown)
            }
            shown => until(next) > shown.as_ref().and_then(until),
        };
        let (mut all, told) = (core::mem::take(&mut self.given), told(authority, wall, &me));
        // Not all were kept at hand: one had not begun, or was outlasted by one that is revoked by now.
        all.extend(told.iter().filter(|grant| grant.to_vec().len() <= MAX_GRANT).cloned());
        if let Some(shown) = shown.as_ref().filter(|shown| !all.contains(shown)) {
            all.push(shown.clone());
        }
        // The fewer can revoke it, the better.
        all.sort_by_key(|grant| (until(grant).is_none(), grant.deputies().count(), Reverse(until(grant))));
        let mut next = all.iter().find(follows).cloned();
        if let Some(taken) = self.taken.take().filter(|taken| until(taken).is_some()) {
            // The others may have been revoked: who is shut out does not hear that.
            (all, next) = (alloc::vec![taken.clone()], Some(taken));
        }
        let ends = next.as_ref().or(shown.as_ref()).and_then(until);
        self.shows_until = ends.filter(|ends| *ends > wall).unwrap_or(Micros::MAX);
        // Of each chain the best stays at hand.
        let mut chains = BTreeSet::new();
        all.retain(|grant| chains.insert(grant.deputies().collect::<Vec<_>>()));
        all.truncate(MAX_GIVEN);
        self.given = all;
        // It may be a member by a grant that it does not show, as that lacks one of its names.
        let is_missing = !told.is_empty() && self.flood.book().get(&Slot::of(&me, NODE, b"")).is_none();
        if shown.is_none() && (next.is_some() || is_missing) {
            // It was none for a while, and all that it said is forgotten.
            self.own.renew();
        }
        self.keep_grants(next.as_ref(), to_pass_on(told, next.as_ref().or(shown.as_ref())));
        let Some(next) = next.map(|next| next.to_vec()) else { return };
        self.own.prove(next.clone());
        fx.show(next);
        self.offer_again(fx, wall, None);
    }

    /// Who is hidden has no `node` by which its names would count. It sees what is kept to any name that its grant gives now: programs
    /// beside a node are to see what that sees.
    fn bear_hidden(&self, authority: &Authority, wall: Micros) {
        if !self.own.is_hidden() || !authority.is_rooted() {
            return;
        }
        let node = self.own.node();
        let grant = Grant::decode_exact(&node.proof).ok();
        // What a chain gives is the narrowest of its patterns, wherever that stands.
        let rights = grant.iter().flat_map(Grant::says).flat_map(|says| says.all());
        let given = rights.filter(|(right, _)| *right == Right::Bear).map(|(_, name)| name);
        let may = |wall, name: &str| authority.may(wall, &self.me, Right::Bear, name, grant.as_ref()).is_ok();
        let mut names: BTreeSet<&str> = node.names.iter().map(String::as_str).chain(given).collect();
        names.retain(|name| times(wall, &self.clock).any(|wall| may(wall, name)));
        self.view.with(&mut |known| {
            if !known.index.names().iter().map(String::as_str).eq(names.iter().copied()) {
                known.index.bears(self.me, names.iter().copied());
            }
        });
    }

    /// There may be other rights to host something, or to see it: what nodes offer is looked at again, of one or of all.
    pub(super) fn offer_again(&mut self, fx: &mut dyn Effects, wall: Micros, who: Option<EntityId>) {
        let Some(authority) = judge(self.judges_offers, TAGS, fx) else { return };
        if who.is_none_or(|who| who == self.me) {
            self.bridge.doubt();
            self.bear_hidden(authority, wall);
        }
        let hides = authority.hides();
        if !core::mem::replace(&mut self.hides_offers, hides) && !hides {
            return;
        }
        let (me, book) = (self.me, self.flood.book());
        // What this one may see is of all. So is the end of the last guard, after which nothing is looked at again.
        let who = who.filter(|who| *who != me && hides);
        let said: Vec<_> = match who {
            Some(who) => book.of(&who).collect(),
            None => book.iter().map(|(_, said)| said).collect(),
        };
        let tags = said
            .into_iter()
            .filter(|said| said.kind == TAGS)
            .map(|said| Statement { body: allowed(authority, wall, book, &me, said), ..said.clone() });
        let tags: Vec<_> = tags.collect();
        self.view.with(&mut |known| tags.iter().for_each(|said| known.hear(said, true)));
    }

    /// This counts now of the `node` of a member. It is read again if that is shown with other names: the grant for one may end before
    /// the membership does.
    fn bear_again(&mut self, fx: &mut dyn Effects, who: &EntityId, body: &[u8]) {
        let Ok(node) = NodeSays::decode_exact(body) else { return };
        let mut differs = false;
        self.view.with(&mut |known| differs = known.node(who).is_some_and(|shown| shown.names != node.names));
        if differs {
            self.read(fx, Change { slot: Slot::of(who, NODE, b""), old: None, stands: true });
        }
    }

    /// Forgets who may not be here any more, and names that may not be borne: soon after somebody was revoked, and after a grant is over.
    /// Answers whether it looked at all members.
    pub(super) fn review(&mut self, fx: &mut dyn Effects, wall: Micros) -> bool {
        let Some(authority) = judge(self.rooted, GIVEN, fx) else { return false };
        authority.lapse(wall);
        let changed = authority.turn() != self.turn;
        let pause = if changed { REVIEW_EACH * self.flood.book().count() as u32 } else { REVIEW };
        let next = self.reviewed + pause.min(REVIEW);
        self.review = Some(next).filter(|next| changed && *next > self.now);
        if next > self.now {
            return false;
        }
        #[cfg(test)]
        {
            self.reviews += 1;
        }
        (self.turn, self.reviewed, self.choose, self.unkept) = (authority.turn(), self.now, true, true);
        let book = self.flood.book();
        let (all, idle) = (admitted(authority, wall, &self.clock, book, &self.me), idle(authority, book));
        for (who, body) in all {
            if let Some(body) = body {
                self.bear_again(fx, &who, &body);
            } else {
                self.kept.forget(&who);
                self.flood.forget(&who);
            }
        }
        idle.iter().for_each(|slot| self.flood.refuse(slot));
        self.offer_again(fx, wall, None);
        true
    }
}
