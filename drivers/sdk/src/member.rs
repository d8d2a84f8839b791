//! What a node has to show where the mesh has a root.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use net_proto::authority::{Authority, Grant, GrantSays, No, Over, Right};
use net_proto::codec::Wire;
use net_proto::identity::{EntityId, Identity, MeshId};
use net_proto::mesh::says::{MAX_SUBNETS, subnet};
use net_proto::mesh::{Ask, Command, Event, Granted, MeshPlane, SayError, held as held_in};
use net_proto::statement::{MAX_ROOT, SKEW, Statement};
use net_proto::storage::{Storage, StoreOp, Stored};
use net_shell::storage::state::{Files, StateError};

use crate::mesh::Inner;
use crate::port::Port;
use crate::{Error, Mesh, Resident, Result, Revoked, rt};

/// The file of a state directory that holds the grant with which the node was started,
const FILE: &str = "grant";
/// and the one that its mesh plane keeps, with what it got since then.
const LATER: &str = "net-grant";

/// Who is let in by the node of a directory looks there for a new grant at most so often.
const LOOK: Duration = Duration::from_secs(2);
/// And at least so often.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// Most of these that it shows: as many as a directory has at a time. Other members can tell one after the other, and its program needs
/// places, too.
const MAX_SHARED: usize = 5;

pub(crate) fn micros(unix: Duration) -> u64 {
    u64::try_from(unix.as_micros()).unwrap_or(u64::MAX)
}

/// What a node was told about its place in the mesh.
#[derive(Default)]
pub(crate) struct Membership {
    /// The mesh is this one's.
    pub(crate) root: Option<Identity>,
    pub(crate) grant: Option<Grant>,
    /// Who lets it in.
    pub(crate) host: Option<Resident>,
    /// Names to bear.
    pub(crate) names: Vec<String>,
    /// It takes part only in the subnets that are among them.
    pub(crate) apart: bool,
}

impl Membership {
    /// In which subnets it takes part; none: in all.
    pub(crate) fn subnets(&self) -> Result<BTreeSet<String>> {
        let names = self.names.iter().filter(|_| self.apart);
        let subnets: BTreeSet<_> = names.filter_map(|name| subnet(name)).map(String::from).collect();
        if subnets.len() > MAX_SUBNETS {
            let why =
                format!("a node takes part in {MAX_SUBNETS} subnets at most, and this one names {subnets:?}");
            return Err(Error::Config(why));
        }
        Ok(subnets)
    }

    /// What the node `id` shows: what it was given, what the root gives it now, or what its directory holds. Fails if nobody
    /// would let it in. In a mesh without a root it is nothing.
    pub(crate) async fn settle(
        &self,
        mesh: &MeshId,
        id: EntityId,
        unix: Duration,
        storage: Option<&mut Box<dyn Storage>>,
    ) -> Result<Vec<u8>> {
        let Some(authority) = Authority::new(mesh) else {
            let given = self.grant.is_some();
            return if given {
                Err(Error::Config("a grant was given, and this mesh has no root".into()))
            } else {
                Ok(Vec::new())
            };
        };
        let founder = self.root.as_ref().filter(|root| self.grant.is_none() && root.id() != id);
        let new = match (founder, &self.host) {
            (None, Some(host)) => Some(host.let_in(mesh, id, unix)?),
            (Some(root), _) => {
                // Programs beside it take part by it.
                let all = root.grant(id).join().hops(1);
                let all = self.names.iter().fold(all, |all, name| all.bear(name));
                Some(all.issue(unix).map_err(|why| Error::Config(why.to_string()))?)
            }
            (None, None) => self.grant.clone(),
        };
        let mut files = storage.map(|storage| Files::new(&mut **storage));
        let (mut first, mut later) = (new.clone(), None);
        if let Some(files) = &mut files {
            if first.is_none() {
                first = started_with(files).await?;
            }
            later = given_later(files).await?.shown;
        }
        // Whether it gives this node all that it wants.
        let may = |grant: Option<&Grant>| {
            let is_signed = grant.is_none_or(|grant| grant.is_signed(mesh));
            let gives = |(right, name): (Right, &str)| {
                let may = authority.may(micros(unix), &id, right, name, grant);
                let may = if is_signed { may } else { Err(No::Untrusted) };
                may.map(drop).map_err(|why| Error::NoGrant { id, name: name.into(), why })
            };
            let all = self.names.iter().map(|name| (Right::Bear, name.as_str()));
            std::iter::once((Right::Join, "")).chain(all).try_for_each(gives)
        };
        // Others may know a new one of which this node did not hear, as it was off.
        let is_over = |may: &Result<()>| matches!(may, Err(Error::NoGrant { why: No::Expired, .. }));
        let grant = match (may(first.as_ref()), may(later.as_ref())) {
            // A service is started with the same line for years.
            (Err(_), Ok(())) => later,
            (Err(_), other) if is_over(&other) => later,
            (one, _) if is_over(&one) => first,
            // The mesh plane finds out whether the other one is better: it knows what was revoked.
            (one, _) => one.map(|()| first)?,
        };
        let bytes = grant.map(|grant| grant.to_vec()).unwrap_or_default();
        if let (Some(files), Some(new)) = (&mut files, new) {
            files.save(FILE, &new.to_vec()).await?;
        }
        Ok(bytes)
    }
}

/// The grant with which the node of a directory was started last.
async fn started_with(files: &mut Files<'_>) -> Result<Option<Grant>> {
    let held = files.load(FILE).await?;
    let held = held.map(|bytes| Grant::decode_exact(&bytes).map_err(|_| StateError::Damaged(FILE.into())));
    Ok(held.transpose()?)
}

/// What it got since then.
async fn given_later(files: &mut Files<'_>) -> Result<Granted> {
    let later = files.read(LATER).await?;
    Ok(later.and_then(|file| held_in(&file).map(Granted::read)).unwrap_or_default())
}

/// Fails if the file with guards and revocations is damaged: the node would begin with all names open, and write over it.
pub(crate) async fn check_revoked(files: &mut Files<'_>) -> Result<()> {
    const REVOKED: &str = "net-revoked";
    // What cannot be read now the plane tries again.
    let Ok(Some(_)) = files.read(REVOKED).await else { return Ok(()) };
    let whole = StoreOp::Read { file: REVOKED.into(), offset: 0, len: 2 * MAX_ROOT as u64 };
    match files.run(REVOKED, whole).await {
        Ok(Stored::Data(file)) if held_in(&file).is_none() => Err(StateError::Damaged(REVOKED.into()).into()),
        _ => Ok(()),
    }
}

/// The grants in a directory: those that its node joins by, and those that count beside them.
pub(crate) async fn held(files: &mut Files<'_>) -> Result<(Vec<Grant>, Vec<Grant>)> {
    let (first, later) = (started_with(files).await?, given_later(files).await?);
    Ok((first.into_iter().chain(later.shown).collect(), later.told))
}

impl Mesh {
    /// Gives a grant to the node that it is for, in a mesh with a root: this one, or any other. That node shows it from then on, and keeps it
    /// if it has a directory; whoever heard of it lets the node in although it still shows an old one. Nothing is
    /// disconnected. So the grants of nodes that run are renewed, also of some that are away just now, and one for a minute is as good as one for a year
    /// as long as somebody gives the next one in time. Anybody who has the text of a grant may do this.
    ///
    /// A node that bears names goes on with its old grant if the new one does not give them all. So does any node if the one that is
    /// told was made earlier, and lacks one of its rights.
    ///
    /// `Ok`: this node acts on it, and its neighbours are being told. Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if it is of another mesh, [`Error::NoGrant`] if it does not let that node join now, as when it is revoked.
    /// [`Error::Say`] if it is for another node, and this one takes no part in the mesh, or has told a later grant for that which gives more.
    pub async fn grant(&self, grant: &Grant) -> Result<()> {
        let (id, mesh) = (grant.to(), self.mesh_id());
        let Some(authority) =
            Authority::new(&mesh).filter(|_| grant.mesh() == mesh && grant.is_signed(&mesh))
        else {
            return Err(Error::Config("the grant is not of this mesh".into()));
        };
        let now = micros(self.inner.runtime.wall().unix);
        let may = authority.may(now, &id, Right::Join, "", Some(grant));
        may.map_err(|why| Error::NoGrant { id, name: String::new(), why })?;
        match self.say(|call| Command::Give { call, grant: grant.to_vec() }).await {
            Err(Error::Say(SayError::Revoked)) => {
                Err(Error::NoGrant { id, name: String::new(), why: No::Revoked })
            }
            told => told,
        }
    }

    /// The grant that a node shows in a mesh with a root, as far as it is known here; `None` for the root itself. It may be a
    /// member by [another one](Mesh::grants_of).
    pub fn grant_of(&self, node: EntityId) -> Option<Grant> {
        self.inner.known.read(|known| {
            let shown = known.node(&node).map(|node| &node.proof);
            self.read_grant(shown.or_else(|| Some(&known.told(&node)?.grant))?)
        })
    }

    /// The grants by which a node is a member of a mesh with a root now, as far as they are known here: the one that it shows, if
    /// that is valid, and [those that were told](Mesh::grant). All of them count. The next one that is told replaces the last one
    /// of the same issuer, so include what your own among them give: [`Granting::like`](crate::Granting::like). Any deputy can add
    /// others, and what is copied from those stays when it is revoked.
    ///
    /// Fails with [`Error::Shutdown`] after the end of this node. Dropping the future has no effect.
    pub async fn grants_of(&self, node: EntityId) -> Result<Vec<Grant>> {
        let shown = self.inner.known.read(|known| known.node(&node).map(|node| node.proof.clone()));
        match self.inner.ask_rights(Ask::Joins(node, shown.unwrap_or_default())).await? {
            Event::Joins { grants, .. } => {
                Ok(grants.iter().filter_map(|grant| self.read_grant(grant)).collect())
            }
            _ => Err(Error::Shutdown),
        }
    }

    /// The grant that a node itself says it joined by; not what a gateway tells of it.
    pub(crate) fn joined_by(&self, node: EntityId) -> Option<Grant> {
        self.inner.known.read(|known| self.read_grant(&known.node(&node)?.proof))
    }

    /// What counts of a grant by which somebody joined. By the rest he could make a revocation that rests on it one of another mesh.
    fn read_grant(&self, shown: &[u8]) -> Option<Grant> {
        Some(Grant::decode_exact(shown).ok()?.up_to(&EntityId(self.mesh_id().0)))
    }

    /// Ends the membership of a node, and all else that was granted to it or by it until now: whoever hears of it disconnects it, and
    /// does not let it in any more. `by` is the root of the mesh, or whoever let that node in by a grant of the root that [may be passed
    /// on](crate::Granting::hops); a deputy further down calls [`Mesh::revoke_under`]. A grant that is made later holds.
    /// If `by` is the root, the node counts in none of its [guards](Mesh::guard_all) any more, also not in later ones.
    ///
    /// `Ok`: this node acts on it, and its neighbours are being told. All nodes of a mesh know after moments, and [`Revoked`] says which of
    /// them do; who was away is told when it comes back. In a mesh with [subnets](crate::MeshBuilder::subnet) it then asks the gateways who
    /// else has to know, which takes up to 11 s if they are silent. If the future is dropped, the node may be revoked all the same.
    ///
    /// A deputy ends only what rests on its own grants, and does so whatever the node shows. So `Ok` does not prove that the node is out:
    /// [`Revoked::stays_by`] says who else has let it in.
    ///
    /// # Errors
    ///
    /// [`Error::NotTheirs`] if a deputy names itself, [`Error::Unproven`] if no such grant of the root for `by` is known here,
    /// [`Error::Say`] if this node takes no part in the mesh, [`Error::Config`] if that has no root.
    pub async fn revoke(&self, by: &Identity, node: EntityId) -> Result<Revoked> {
        self.revoke_node(by, None, node).await
    }

    /// As [`Mesh::revoke`], for any deputy: `held` is the grant [under](crate::Granting::under) which `by` lets others in. Pass the copy that
    /// `by` was given, never one that another node shows: whoever stands above `by` in it has a say in how long the
    /// revocation is remembered.
    ///
    /// # Errors
    ///
    /// As [`Mesh::revoke`]; [`Error::Unproven`] if `held` is not for `by` in this mesh, may not be passed on, or ended over a year ago.
    pub async fn revoke_under(&self, by: &Identity, held: &Grant, node: EntityId) -> Result<Revoked> {
        self.revoke_node(by, Some(held), node).await
    }

    async fn revoke_node(&self, by: &Identity, held: Option<&Grant>, node: EntityId) -> Result<Revoked> {
        let root = self.mesh_id().root().ok_or_else(|| {
            Error::Config(
                "where the mesh has no root, whoever has its key is a member: give the others a new one"
                    .into(),
            )
        })?;
        let grants = self.grants_of(node).await?;
        // The clock that made them may have been ahead of this one.
        let ends = grants.iter().filter(|grant| grant.rests_on(&node, &by.id()));
        let granted = ends.map(Grant::since).max().unwrap_or(0);
        // A deputy may be away, or no node: what the root gave it stands in the grants of those that it let in.
        let below = self.nodes().into_iter().filter_map(|id| self.grant_of(id)?.passed_on_by(&node));
        let given = below.filter(|held| by.id() == root && held.to() == node && held.by() == root);
        let granted = given.map(|held| held.since()).fold(granted, u64::max);
        let now = micros(self.inner.runtime.wall().unix).max(granted);
        let said = if by.id() == root {
            self.void(by, now, Over::Node(node), None)?
        } else {
            self.void_of_deputy(by, held, now, node, &grants)?
        };
        let rests = |id: &EntityId| self.grant_of(*id).is_some_and(|grant| grant.rests_on(&node, &by.id()));
        let joined = self.nodes().into_iter().filter(|id| *id == node || rests(id)).collect();
        let revoked = self.end(&said, joined).await?;
        Ok(revoked.but_for(self.grants_of(node).await?.first().map(Grant::by)))
    }

    /// What a deputy says to revoke a node that is a member by these grants: none if it is away. They do not tell whether there is anything
    /// to revoke: the node chooses what it shows, and any friend of it can tell others.
    fn void_of_deputy(
        &self,
        by: &Identity,
        held: Option<&Grant>,
        now: u64,
        node: EntityId,
        grants: &[Grant],
    ) -> Result<Statement> {
        let id = by.id();
        let above = |grant: &Grant| grant.passed_on_by(&id);
        // It would stay a member, and all would be out whom it let in.
        if let Some(own) = grants.first().filter(|_| node == id) {
            return Err(Error::NotTheirs { by: id, node, granted: own.by() });
        }
        // The node chooses what it shows above the deputy's statement: a friend of it may have made that, and can revoke it. Only what
        // the root signed for the deputy itself is the same whoever shows it.
        let own = self.inner.grant.as_ref();
        let seen = grants.iter().chain(own).filter_map(above).chain(own.cloned()).chain(self.grant_of(id));
        let straight = seen.filter(|grant| grant.by().0 == self.mesh_id().0);
        let said = self.void(by, now, Over::Node(node), straight.chain(held.cloned()))?;
        if said.body.is_empty() { Err(Error::Unproven { by: id }) } else { Ok(said) }
    }

    /// Has the plane of the mesh say something.
    async fn say(&self, what: impl FnOnce(u64) -> Command) -> Result<()> {
        match Port::<MeshPlane>::new(&self.inner.builtin).call(what).await? {
            Event::Said { result, .. } => Ok(result?),
            // No other event has the number of this call.
            _ => Err(Error::Shutdown),
        }
    }
}

/// What a guest has of its host beyond the grant by which it joined.
#[derive(Default)]
pub(crate) struct Shared {
    shown: Vec<Grant>,
    /// The one of them that it has told, to host by it.
    told: Option<Grant>,
}

/// The node of the directory gets other grants while it runs, and its earlier ones may be revoked then. So its guest goes on by the new
/// ones: in place of that by which it `joined`, and of those that it has by [`share`].
pub(crate) async fn stay(host: Resident, guest: Weak<Inner>, mut joined: Grant, mut shared: Shared) {
    let Some(mut events) = guest.upgrade().map(|inner| Mesh { inner }.events()) else { return };
    // Also when these are over: a renewal may be late.
    let mut shares = !shared.shown.is_empty();
    loop {
        let now = rt::unix();
        shared.shown.retain(|grant| grant.ends() + SKEW > now);
        let ends = shared.shown.iter().map(Grant::ends).fold(joined.ends(), Duration::min);
        let has_ended = async { while events.next().await.is_some() {} };
        if rt::timeout((ends.abs_diff(now) / 2).clamp(LOOK, LOOK_AGAIN), has_ended).await.is_ok() {
            return;
        }
        let Ok(host) = host.again().await else { continue };
        let Some(mesh) = guest.upgrade().map(|inner| Mesh { inner }) else { return };
        let again = host.let_in(&mesh.mesh_id(), mesh.id(), rt::unix()).ok();
        let again = again.filter(|again| again.passed_on_by(&host.id()) != joined.passed_on_by(&host.id()));
        if let Some(again) = again {
            Port::<MeshPlane>::new(&mesh.inner.builtin).tell(Command::Get { grant: again.to_vec() });
            // If it is told, it takes the place of a grant to host.
            if shared.shown.is_empty() {
                _ = mesh.grant(&again).await;
            }
            // The handshake may have no room for its rights any more.
            shares |= !again.replaces(&joined);
            joined = again;
        }
        if shares {
            share(&host, &mesh, &joined, &mut shared).await;
        }
    }
}

/// Has a guest show what its host has beyond the grant by which the guest `joined`.
pub(crate) async fn share(host: &Resident, guest: &Mesh, joined: &Grant, shared: &mut Shared) {
    let Shared { shown, told } = shared;
    let all = host.shares(&guest.mesh_id(), guest.id(), guest.inner.runtime.wall().unix);
    // What its host has no more may be revoked, so a shorter one takes the place of that, too.
    let stands =
        |old: &Grant| all.iter().any(|it| it.passed_on_by(&host.id()) == old.passed_on_by(&host.id()));
    for grant in &all {
        let has = |old: &Grant| grant.replaces(old) && grant.ends() <= old.ends() && stands(old);
        let is_full = shown.iter().filter(|old| !grant.replaces(old)).count() >= MAX_SHARED;
        // If its program has taken all places, the guest does without.
        if is_full || has(joined) || shown.iter().any(has) || guest.show(grant).await.is_err() {
            continue;
        }
        shown.retain(|old| !grant.replaces(old));
        shown.push(grant.clone());
    }
    if !shown.iter().any(hosts) {
        return;
    }
    // Offers are judged also by nodes that are no peers. A node has one place to tell them a grant, which no deputy may take from somebody
    // nearer to the root. One that is over, or too long to let it in, cannot be told.
    let valid = guest.grants_of(guest.id()).await.unwrap_or_default();
    let fit = shown.iter().filter(|grant| hosts(grant) && valid.contains(grant));
    let best = fit.min_by_key(|grant| (grant.deputies().count(), Reverse(grant.since())));
    if let Some(best) = best.filter(|best| told.as_ref() != Some(best))
        && guest.grant(best).await.is_ok()
    {
        *told = Some(best.clone());
    }
}

/// Whether a grant gives the right to host anything.
fn hosts(grant: &Grant) -> bool {
    grant.says().take(1).flat_map(GrantSays::all).any(|(right, _)| right == Right::Host)
}
