//! Who may do what beside being a member: guards on names, and grants that a node shows.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use net_proto::authority::{Grant, Guard, No, Over, Right, carry, covers, void_in};
use net_proto::bus::mesh::MAX_NAME;
use net_proto::codec::Wire;
use net_proto::identity::{EntityId, Identity};
use net_proto::mesh::{Ask, Command, Event, MeshPlane, SayError};
use net_proto::rpc::MAX_SERVICE;
use net_proto::statement::{Slot, Statement, VOID};
use net_proto::time::{Duration, Instant};

use crate::mesh::Inner;
use crate::port::Port;
use crate::{Caller, Error, Mesh, Peer, Refused, Result, Revoked, member, revoked, rt, wary};

/// The service of each node that guards something: whether its caller may do something there. `docs/protocol/authority.md` has the bytes.
const NAME: &str = "net/may";
/// Most keys that its answer names.
const KEYS: usize = 16;
/// So long a question for it waits until the peer has looked at the grants that this node shows.
const SEEN: Duration = Duration::from_secs(2);

impl Inner {
    pub(crate) async fn ask_rights(&self, ask: Ask) -> Result<Event> {
        let port = Port::<MeshPlane>::new(&self.builtin);
        Ok(port.call(|call| Command::Rights { call, ask }).await?)
    }

    /// Waits until a peer has looked at all that this node shows, and says whether it did so with one after `since`.
    pub(crate) async fn has_seen(&self, peer: EntityId, since: Instant, until: Instant) -> bool {
        let seen = self.ask_rights(Ask::Seen(peer));
        let seen = rt::first(seen, rt::sleep_until(&*self.runtime, until)).await;
        matches!(seen, Ok(Ok(Event::Seen { at: Some(at), .. })) if at >= since)
    }

    /// From now on this node shows a grant.
    pub(crate) async fn show(&self, grant: &Grant) -> Result<()> {
        if grant.to() != self.entity || grant.mesh() != self.secret.id {
            return Err(Error::Config(format!(
                "the grant is for {}, or for another mesh; this node is {}",
                grant.to(),
                self.entity
            )));
        }
        self.shows.store(true, Ordering::Relaxed);
        said(self.ask_rights(Ask::Show(grant.to_vec())).await?)
    }
}

fn said(event: Event) -> Result<()> {
    match event {
        Event::Said { result, .. } => Ok(result?),
        // No other event has the number of this call.
        _ => Err(Error::Shutdown),
    }
}

impl Mesh {
    /// Shows a grant to every peer, now and whenever one connects: for rights beside that to join, such as to call a guarded service. It is
    /// renewed by showing another one by the same issuer that gives the same.
    ///
    /// `Ok`: it is on its way to all that are connected. What this node asks of them from now on waits for it where it has to. Dropping the
    /// future has no effect.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if it is for another node or mesh, [`Error::Say`] if this node shows seven others already that are neither over nor revoked.
    pub async fn show(&self, grant: &Grant) -> Result<()> {
        self.inner.show(grant).await
    }

    /// Guards a name, or all names of a pattern such as `plant/*`, for whoever asks **this node**: calls of what it serves, events that it keeps.
    /// The last guard of a name counts, and one without rights ends it. Nobody else hears of it, and it is gone when the node is: guard
    /// before you serve. Publishers that it keeps from this node's subscriptions [can ask why](crate::Channel::refusals).
    ///
    /// With [`Right::See`] only nodes that bear a name to which the guard is [open](Guard::open_to) find what this node offers
    /// there; no grant helps the others. If it is open to nobody, not even this node finds it.
    ///
    /// ```
    /// # async fn run(b: net_sdk::Mesh, ops: net_sdk::Identity) -> net_sdk::Result<()> {
    /// use net_sdk::{Guard, Right};
    /// b.guard("deploy", Guard::new([Right::Call]).by(ops.id())).await?; // `ops` may, and whom it grants it
    /// # Ok(()) }
    /// ```
    ///
    /// `Ok`: it holds from now on. A call that runs and is not allowed any more ends within some seconds. In a mesh without a root, a node
    /// that has just started also waits here until the sender of its invite has told it what is revoked: until 3 s after its start if that is away,
    /// and 60 s if it is slow. So guard first, and offer then.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a name has more than 64 bytes, or a `*` stands in it anywhere but behind its last `/`; or if the guard has more
    /// than 4,096 bytes, which is room for 127 keys.
    pub async fn guard(&self, on: &str, guard: Guard) -> Result<()> {
        let (inner, bytes) = (&self.inner, guard.to_vec());
        inner.sight.guard(on, guard)?;
        [&inner.offers, &inner.keeps, &inner.channels, &inner.replicas]
            .into_iter()
            .for_each(|offers| offers.again());
        inner.wary.again();
        self.tell_rights().await?;
        if !inner.sight.is_open(Right::Host, "*") {
            self.tell_refusals().await;
        }
        revoked::tell(self).await?;
        said(inner.ask_rights(Ask::Guard(on.into(), bytes)).await?)?;
        self.catch_up().await
    }

    /// The same for the whole mesh, in the name of its root: every node goes by it, those that come later, too. It holds until the root says
    /// something else of the same name or pattern. What a node [guards itself](Self::guard) it guards beside this.
    ///
    /// `Ok`: this node acts on it, and its neighbours are being told; all know it after moments. If the future is dropped, it may be said
    /// all the same.
    ///
    /// # Errors
    ///
    /// As [`Self::guard`]; [`Error::Config`] also if it names a key that the root has [revoked](Mesh::revoke), and [`Error::Say`] if this node
    /// takes no part in the mesh.
    pub async fn guard_all(&self, root: &Identity, on: &str, guard: Guard) -> Result<()> {
        if root.id().0 != self.mesh_id().0 {
            return Err(Error::Config(
                "only the mesh's root can guard names for all nodes, and this is another key".into(),
            ));
        }
        let is_revoked = |id: &&EntityId| {
            self.inner.known.read(|known| known.heard(&Slot::of(&root.id(), VOID, &id.0)).is_some())
        };
        if let Some(id) = guard.guards().iter().find(is_revoked) {
            return Err(Error::Config(format!(
                "{id} was revoked, and counts in no guard of the root any more: name another key, or give this one a grant that it may pass on"
            )));
        }
        // The clock that said the one before may have been ahead of this one.
        let before = self
            .inner
            .known
            .read(|known| known.guards.get(&(root.id(), on.into())).map_or(0, |guard| guard.0));
        let now = member::micros(self.inner.runtime.wall().unix).max(before + 1);
        let statement = guard.issue(root, now, on)?.to_vec();
        let port = Port::<MeshPlane>::new(&self.inner.builtin);
        said(port.call(|call| Command::Spread { call, statement }).await?)
    }

    /// The guards of the mesh's root, as far as this node knows them, by name or pattern.
    pub fn guards(&self) -> Vec<(String, Guard)> {
        let root = EntityId(self.mesh_id().0);
        self.inner.known.read(|known| {
            let all = known.guards.iter().filter(|((by, _), (_, guard))| *by == root && !guard.is_over());
            all.map(|((_, on), (_, guard))| (on.clone(), guard.clone())).collect()
        })
    }

    /// Ends one grant, and all that rests on it; what else was granted to that node stays. Otherwise as [`Mesh::revoke`]. If it was by this grant
    /// that the node joined, and it has no other one, it is no member any more.
    ///
    /// What that node passed on counts again under any other grant of its own that covers it: [`Mesh::revoke`] and [`Mesh::revoke_older`] end
    /// that for good. What a key signed that a guard names, only that key and the root can revoke there, also if it was passed on.
    ///
    /// A key that a [guard](Guard::by) names can revoke what it granted. So can whoever passed that on. It need not be the key of a node: the
    /// whole mesh learns of it, and tells those who come later. If this node takes no part in the mesh, and its own guard names the key, only
    /// this node knows, and only until it restarts.
    ///
    /// Who passed on a grant revokes its own copy: in one that the holder hands back, it may stand below somebody who can have the
    /// revocation forgotten.
    ///
    /// In a mesh with a root, what such a key revokes takes room of this node for a year: [`Error::Say`] if none is left, so revoke at
    /// another node. Without a root a hostile member can keep it from those who come later.
    pub async fn revoke_grant(&self, by: &Identity, grant: &Grant) -> Result<Revoked> {
        if !grant.was_given_in(&self.mesh_id()) {
            return Err(Error::Config("the grant is not of this mesh".into()));
        }
        // A grant that is dated ahead ends later, too. Nobody goes by such a date but the root's and his own.
        let own = if grant.by() == by.id() { grant.since() } else { 0 };
        let given = grant.dated_by_root(&self.mesh_id()).max(own);
        let now = member::micros(self.inner.runtime.wall().unix).max(given);
        let by_it = |id: &EntityId| self.grant_of(*id).is_some_and(|shown| shown.rests_on_grant(grant));
        let joined = self.nodes().into_iter().filter(by_it).collect();
        self.revoke_as(by, grant, now, Over::Grant(grant.name()), joined).await
    }

    /// Ends all grants that `by` made before `than`, and all that rests on them: for when nobody knows any more who has what. `than` stays,
    /// and so does what `by` granted later. Otherwise as [`Mesh::revoke_grant`].
    ///
    /// **It cannot be taken back, and ends memberships, too.** So first [give](Mesh::grant) new grants to all that are to stay, wait until
    /// they [show](Mesh::grant_of) them, and name the first of these. If `by` is the root, this ends the older grants of everybody, and
    /// those whom its older [guards](Mesh::guard_all) name count no more: say these again. If it is a node, programs
    /// [beside](crate::MeshBuilder::beside) it are out until it has a new grant itself.
    ///
    /// ```
    /// # async fn run(b: net_sdk::Mesh, ops: net_sdk::Identity, stays: net_sdk::EntityId) -> net_sdk::Result<()> {
    /// let new = ops.grant(stays).in_mesh(b.mesh_id()).read("plant/*").issue(net_sdk::rt::unix()).expect("a short name");
    /// b.revoke_older(&ops, &new).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::NotTheirs`] if somebody else made `than`; [`Error::Config`] if it is of another mesh, or if this node would be no member any
    /// more, and so could tell nobody.
    pub async fn revoke_older(&self, by: &Identity, than: &Grant) -> Result<Revoked> {
        if than.mesh() != self.mesh_id() || !than.is_signed(&self.mesh_id()) {
            return Err(Error::Config("the grant is not of this mesh".into()));
        }
        if than.by() != by.id() {
            return Err(Error::NotTheirs { by: by.id(), node: than.to(), granted: than.by() });
        }
        let mut own = self.grants_of(self.id()).await?;
        if own.is_empty() {
            own.extend(self.inner.grant.clone());
        }
        if !own.is_empty() && own.iter().all(|grant| grant.rests_on_older(than)) {
            let why =
                "this node is a member by an older grant, and could tell nobody: give it a new one first";
            return Err(Error::Config(why.into()));
        }
        let by_one = |id: &EntityId| self.grant_of(*id).is_some_and(|shown| shown.rests_on_older(than));
        let joined = self.nodes().into_iter().filter(by_one).collect();
        self.revoke_as(by, than, than.since().saturating_sub(1), Over::Everything, joined).await
    }

    /// Has `by` revoke something as of `now`, in the part that it has in `grant`: as the root, under a grant of its own, or as a guard.
    async fn revoke_as(
        &self,
        by: &Identity,
        grant: &Grant,
        now: u64,
        over: Over,
        joined: Vec<EntityId>,
    ) -> Result<Revoked> {
        let id = by.id();
        if id.0 != self.mesh_id().0 && grant.signed_by(&id) == 0 {
            return Err(Error::NotTheirs { by: id, node: grant.to(), granted: grant.by() });
        }
        // A void that brought what the holder has put behind a guard's part would stay only as long as he likes.
        let held = grant.clone().up_to_guard().passed_on_by(&id);
        let is_last = held.is_none();
        // Nor is it to depend on a deputy that admitted `by`.
        let straight = self.joined_by(id).filter(|joined| joined.by().0 == self.mesh_id().0);
        let said = self.void(by, now, over, held.into_iter().chain(straight))?;
        // What it granted rests on nobody else, whatever its holder has put behind it.
        let is_guard = id.0 != self.mesh_id().0 && (is_last || said.body.is_empty());
        // Others cannot tell such a key from one that was made up: they keep its void because this node says so.
        let own = self.inner.grant.clone().into_iter().chain(self.joined_by(self.id()));
        let said = carry(self.mesh_id(), by, &said, &self.inner.daemons.identity, own).unwrap_or(said);
        let is_ended = is_guard && self.ends_here(&said).await?;
        match self.end(&said, joined).await {
            Err(Error::Say(SayError::Alone)) if is_ended => Ok(Revoked::here(self, &said)),
            told => told,
        }
    }

    /// What `by` says to revoke something. It is kept best if it brings a grant of the root: [`void_in`] says which of these.
    pub(crate) fn void(
        &self,
        by: &Identity,
        now: u64,
        over: Over,
        held: impl IntoIterator<Item = Grant>,
    ) -> Result<Statement> {
        void_in(self.mesh_id(), by, now, over, held).map_err(|why| Error::Say(why.into()))
    }

    /// Has this node alone go by what was revoked. `false`: its guards do not name who says it.
    async fn ends_here(&self, void: &Statement) -> Result<bool> {
        match self.inner.ask_rights(Ask::End(void.to_vec())).await? {
            Event::May { answer, .. } => Ok(answer.is_ok()),
            _ => Err(Error::Shutdown),
        }
    }

    /// Tells that something was revoked. These joined by that: they are out unless they have something else.
    pub(crate) async fn end(&self, void: &Statement, joined: Vec<EntityId>) -> Result<Revoked> {
        // What they say is forgotten with them.
        let joined: Vec<_> = joined.into_iter().map(|id| (id, revoked::subnets_of(self, &id))).collect();
        let (port, statement) = (Port::<MeshPlane>::new(&self.inner.builtin), void.to_vec());
        said(port.call(|call| Command::Spread { call, statement }).await?)?;
        // What nobody would go by, this node has forgotten already.
        let heard = self.inner.known.read(|known| known.heard(&void.slot()));
        if heard.is_none_or(|heard| heard < void.serial) {
            let why = "other nodes would ignore this: the grant by which that key may revoke is no longer valid, so have the mesh's \
                       root revoke it";
            return Err(Error::Config(why.into()));
        }
        let (mut out, mut behind) = (BTreeSet::new(), BTreeSet::new());
        for (id, subnets) in joined {
            if self.may(id, Right::Join, "").await?.is_err() {
                out.insert(id);
                if subnets.len() > 1 {
                    behind.extend(subnets);
                }
            }
        }
        Ok(Revoked::new(self, out, behind, void).await)
    }

    /// Whether a node may do something with a name, or with all names of a pattern, as this node has it now: until when, as time since
    /// 1970, or why not. Of another one that is not connected it knows the grant by which that [joined](Mesh::grant_of) and those that
    /// were [told](Mesh::grant), but none that it only [shows](Mesh::show) to its peers.
    pub async fn may(&self, who: EntityId, right: Right, name: &str) -> Result<Result<Duration, No>> {
        // Without a root nobody looked at who signed it.
        let ask = match self.grant_of(who).filter(|_| self.mesh_id().root().is_some()) {
            Some(joined) => Ask::MayBy(who, right, name.into(), vec![joined.to_vec()]),
            None => Ask::May(who, right, name.into()),
        };
        match self.inner.ask_rights(ask).await? {
            Event::May { answer, .. } => Ok(answer.map(Duration::from_micros)),
            _ => Err(Error::Shutdown),
        }
    }

    /// Whether all others find what this node offers under a name, or under all names of a pattern.
    pub(crate) async fn may_offer(&self, name: &str) -> Result<Result<(), No>> {
        let joined = self.grant_of(self.id()).or_else(|| self.inner.grant.clone());
        let joined = joined.map(|grant| grant.to_vec()).unwrap_or_default();
        match self.inner.ask_rights(Ask::Offer(self.id(), name.into(), joined)).await? {
            Event::May { answer, .. } => Ok(answer.map(drop)),
            _ => Err(Error::Shutdown),
        }
    }

    /// Whether the guards of the root and of this node let a connected node offer something under a name. The mesh names no others, but one
    /// could claim to, or have lost the right since it was named, and would learn what is meant for that name.
    pub(crate) async fn lets_host(&self, id: EntityId, name: &str) -> bool {
        let (root, known) = (EntityId(self.mesh_id().0), &self.inner.known);
        let is_guarded = || {
            known.read(|known| known.guards_of(root).any(|guard| guard.speaks_for(Right::Host)))
                || !self.inner.sight.is_open(Right::Host, name)
        };
        id == self.id() || !is_guarded() || !matches!(self.may(id, Right::Host, name).await, Ok(Err(_)))
    }

    /// Whether every member has a right on a name here, or on all names of a pattern: neither the root guards it, nor this node.
    pub(crate) fn is_open(&self, right: Right, name: &str) -> bool {
        leave_open(&self.guards(), right, name) && self.inner.sight.is_open(right, name)
    }

    /// Whether a right on a name is guarded in vain if that is kept in this replicated log: every member may keep a copy, and so has all that is
    /// in it.
    pub(crate) fn gives_away(&self, log: &str, right: Right, name: &str) -> bool {
        !self.is_open(right, name) && self.is_open(Right::Host, log)
    }

    /// Has this node answer [`Peer::may`].
    pub(crate) async fn tell_rights(&self) -> Result<()> {
        let _turn = self.inner.first_use.acquire().await;
        if self.inner.tells_rights.get().is_some() {
            return Ok(());
        }
        let port = Port::<MeshPlane>::new(&self.inner.builtin);
        let sight = self.inner.sight.clone();
        let answer = move |caller: Caller, asked: Vec<u8>| {
            let (port, sight) = (port.clone(), sight.clone());
            async move {
                let (right, name) = read(&asked).ok_or_else(|| Refused::new("no right on a name"))?;
                let keys = sight.keys(right, &name).into_iter().take(KEYS).flat_map(|key| key.0);
                let ask = Ask::May(caller.id(), right, name);
                let Event::May { answer, .. } = port.call(|call| Command::Rights { call, ask }).await? else {
                    return Err(Refused::new("the node ends"));
                };
                let (why, until) = answer.map_or_else(|no| (no as u8, 0), |until| (0, until));
                Ok([why].into_iter().chain(until.to_le_bytes()).chain(keys).collect())
            }
        };
        if let Ok(served) = self.serve_bytes(NAME, answer).own().await {
            _ = self.inner.tells_rights.set(served);
        }
        Ok(())
    }

    /// Has this node answer [`Channel::refusals`](crate::Channel::refusals).
    async fn tell_refusals(&self) {
        let inner = &self.inner;
        let _turn = inner.first_use.acquire().await;
        if inner.tells_refusals.get().is_some() {
            return;
        }
        let port = Port::<MeshPlane>::new(&inner.builtin);
        let (wary, known, channels) = (inner.wary.clone(), inner.known.clone(), inner.channels.clone());
        let answer = move |caller: Caller, asked: Vec<u8>| {
            let (port, who) = (port.clone(), caller.id());
            // Guards keep a channel out by hiding its offer: one that is found here is not refused.
            let is_found =
                |name: &str| known.read(|known| known.index.value(&who, &channels.key(name)).is_some());
            let name = String::from_utf8(asked).ok();
            let missed =
                name.filter(|name| name.len() <= MAX_NAME && wary.wants(name) && !is_found(name.as_str()));
            async move {
                let Some(name) = missed else { return Ok(vec![0]) };
                let ask = Ask::Host(who, name, Vec::new());
                let Event::May { answer, .. } = port.call(|call| Command::Rights { call, ask }).await? else {
                    return Err(Refused::new("the node ends"));
                };
                Ok(vec![answer.err().map_or(0, |no| no as u8)])
            }
        };
        if let Ok(served) = self.serve_bytes(wary::SERVICE, answer).own().await {
            _ = inner.tells_refusals.set(served);
        }
    }
}

/// Whether all of these guards are open that decide about a name or pattern: the narrowest around it, and those within.
fn leave_open(guards: &[(String, Guard)], right: Right, name: &str) -> bool {
    let all = || guards.iter().filter(move |(_, guard)| guard.speaks_for(right));
    let around = all().filter(|(on, _)| covers(on, name));
    let narrowest = around.max_by_key(|(on, _)| (on.as_str() == name, on.len()));
    let within = all().filter(|(on, _)| covers(name, on));
    within.chain(narrowest).all(|(_, guard)| guard.opens().iter().any(String::is_empty))
}

fn read(asked: &[u8]) -> Option<(Right, String)> {
    // The node looks through all of it, in its own task.
    let (right, name) = asked.split_at_checked(2).filter(|(_, name)| name.len() <= MAX_SERVICE)?;
    let right = Right::ALL.into_iter().find(|all| (*all as u16).to_le_bytes() == right)?;
    Some((right, String::from_utf8(name.into()).ok()?))
}

/// What a node answers who asks whether it may. A reason that only later versions know is no yes.
fn told(answer: &[u8]) -> Result<Duration, No> {
    match answer {
        [0, rest @ ..] => {
            Ok(Duration::from_micros(rest.first_chunk().copied().map_or(0, u64::from_le_bytes)))
        }
        [why, ..] => Err(No::from_number((*why).into()).unwrap_or(No::Missing)),
        [] => Err(No::Missing),
    }
}

impl Peer {
    /// Asks this peer why it does not read a channel of this node, though it subscribes there. `None`: it does not refuse, or not say.
    pub(crate) async fn refuses(&self, channel: &str) -> Option<No> {
        told(&self.call_bytes(wary::SERVICE, channel.as_bytes().to_vec()).await.ok()?).err()
    }

    /// Asks this peer whether it lets this node do something with a name, or with all names of a pattern: until when, as time since 1970, or
    /// why not. It first waits up to 2 s until the peer has looked at the grants that this node [shows](Mesh::show).
    ///
    /// # Errors
    ///
    /// What becomes of [calls](Peer::call).
    pub async fn may(&self, right: Right, name: &str) -> Result<Result<Duration, No>, crate::CallError> {
        Ok(self.ask_right(right, name).await?.map_or(Ok(Duration::MAX), |answer| told(&answer)))
    }

    /// Asks this peer whom its [own guards](Mesh::guard) name for a right on a name, or on any name of a pattern: at most 16 keys, whose
    /// grants count there. The root's guards are in [`Mesh::guards`]. It waits and fails as [`Peer::may`] does.
    pub async fn guarded_by(&self, right: Right, name: &str) -> Result<Vec<EntityId>, crate::CallError> {
        let answer = self.ask_right(right, name).await?.unwrap_or_default();
        let (keys, _) = answer.get(1 + size_of::<u64>()..).unwrap_or_default().as_chunks();
        Ok(keys.iter().take(KEYS).copied().map(EntityId).collect())
    }

    /// `None`: nothing is guarded there.
    async fn ask_right(&self, right: Right, name: &str) -> Result<Option<Vec<u8>>, crate::CallError> {
        let mesh = self.mesh();
        if mesh.inner.shows.load(Ordering::Relaxed) {
            let now = mesh.inner.runtime.now();
            mesh.inner.has_seen(self.id(), now, now + SEEN).await;
        }
        let asked = [&(right as u16).to_le_bytes()[..], name.as_bytes()].concat();
        match self.call_bytes(NAME, asked).await {
            Err(error) if *error.cause() == crate::call::Cause::NotFound => Ok(None),
            answer => answer.map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_are_asked_about() {
        let asked = |len| [&[16, 0][..], &vec![b'/'; len]].concat();
        assert_eq!(read(&asked(128)), Some((Right::Call, "/".repeat(128))));
        assert_eq!([read(&asked(129)), read(&[16])], [None, None]);
    }

    #[test]
    fn a_pattern_is_not_open_if_a_name_in_it_is_guarded() {
        let closed = || Guard::new([Right::Read]);
        let guards = [("*", closed()), ("plant/*", closed().open()), ("plant/a/7", closed())];
        let guards = guards.map(|(on, guard)| (String::from(on), guard));
        let names = ["dock", "plant/*", "plant/a/*", "plant/b/*", "plant/a/8"];
        assert_eq!(
            names.map(|name| leave_open(&guards, Right::Read, name)),
            [false, false, false, true, true]
        );
        assert!(leave_open(&guards, Right::Write, "*"));
    }

    #[test]
    fn only_a_yes_is_one() {
        let until = [&[0][..], &5u64.to_le_bytes()].concat();
        assert_eq!(told(&until), Ok(Duration::from_micros(5)));
        assert_eq!(told(&[No::Revoked as u8, 0]), Err(No::Revoked));
        assert_eq!([told(&[200, 0]), told(&[])], [Err(No::Missing); 2]);
    }
}
