//! How a daemon begins.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use net_proto::authority::covers;
use net_proto::bus::mesh::MAX_NAME;
use net_proto::codec::Wire;
use net_proto::daemon::Image;
use net_proto::exchange::BlobId;
use net_proto::handover::{Birth, Chain, DaemonId, Standing, Terms, Title, republished};
use net_proto::hash;
use net_proto::identity::EntityId;
use net_proto::mesh::index::{Capabilities, Predicate};
use net_proto::rpc::services::OWN;

use super::hosted::{Slow, verdicts};
use super::plan::{Past, Plan};
use super::shared::Gate;
use super::sweep::stamp;
use super::{Daemon, DaemonError, DaemonRef, Hosted, Result, Verdicts, seat, service};
use crate::hosts::{Blob, Store};
use crate::{Mesh, rt};

impl Mesh {
    /// Runs a daemon on this node. A node has one of a name at a time.
    pub fn host<D: Daemon>(&self, name: impl Into<String>) -> Spawning<D> {
        let terms = Terms { kind: D::kind().into(), version: D::VERSION, ..Terms::default() };
        Spawning { mesh: self.clone(), name: name.into(), terms, image: None, parent: None, of: PhantomData }
    }
}

impl Hosted {
    /// Another daemon that begins as this one is at its last commit: with its state, its timers and its places in what it reads, and with all that
    /// was said of it. Its birth names this one as its [parent](DaemonRef::parent), and that image. From then on they share nothing.
    ///
    /// A fork is this node's own, and has all its rights. So of what *another* node has said of a daemon, only [`durable`](Spawning::durable) holds
    /// for the fork: say yourself what it reads, publishes and offers, and who operates it.
    ///
    /// A node has one channel of a name: if the daemon publishes, spawn the fork elsewhere. Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// [`DaemonError::Settings`] if it is not of the kind of `D`; [`DaemonError::Moved`] or why it has ended, if it is not here.
    pub async fn fork<D: Daemon>(&self, name: impl Into<String>) -> Result<Spawning<D>> {
        let (mesh, shared, name): (_, _, String) = (self.mesh()?, &self.handle.shared, name.into());
        let (title, image, gate) = {
            let state = shared.state();
            (state.title.get(), state.cell.image().clone(), state.gate)
        };
        // One that arrives has its title a moment before its image.
        if matches!(gate, Gate::Moved(_)) || !title.standing.owns() || !self.is_here() {
            return Err(self.why_not_here());
        }
        if title.terms.kind != D::kind() {
            return Err(DaemonError::Settings(format!("`{}` is a {}", self.name(), title.terms.kind)));
        }
        let Blob { list, bytes } = rt::enter(mesh.rt(), Blob::of(shared.dated(image))).await?;
        let said = if title.terms.patron().is_some_and(|patron| patron != mesh.id()) {
            Terms { kind: D::kind().into(), is_durable: title.terms.is_durable, ..Terms::default() }
        } else {
            title.terms.fixed()
        };
        let (terms, parent) = (Terms { version: D::VERSION, ..said }, Some((self.id(), list.id())));
        let image = (!net_proto::planted!(ForkRootless)).then(|| bytes.into_bytes());
        Ok(Spawning { mesh, name, terms, image, parent, of: PhantomData })
    }
}

/// A daemon that is about to start, from [`Mesh::host`]. What is said here goes with it when it moves.
#[must_use = "nothing happens before `spawn`"]
pub struct Spawning<D> {
    pub(super) mesh: Mesh,
    pub(super) name: String,
    pub(super) terms: Terms,
    pub(super) image: Option<Bytes>,
    /// Of a fork: whose image that is, and its root.
    parent: Option<(DaemonId, BlobId)>,
    of: PhantomData<fn() -> D>,
}

impl<D> Clone for Spawning<D> {
    fn clone(&self) -> Self {
        let Self { mesh, name, terms, image, parent, of } = self;
        Self {
            mesh: mesh.clone(),
            name: name.clone(),
            terms: terms.clone(),
            image: image.clone(),
            parent: *parent,
            of: *of,
        }
    }
}

impl<D> fmt::Debug for Spawning<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spawning").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<D: Daemon> Spawning<D> {
    /// It gets what is published under a name, or under all names of a pattern such as `plant/*`, whoever publishes there: everything that
    /// publishers still keep, then what comes. Call it again for other names.
    ///
    /// Events that its image has by a wider or a narrower pattern do not come again.
    pub fn reads(mut self, names: impl Into<String>) -> Self {
        self.terms.reads.push(names.into());
        self
    }

    /// It publishes under a name, or under all names of a pattern, with [`Cx::emit`](super::Cx::emit). This opens a [channel](Mesh::channel),
    /// which is durable if the daemon is. Call it again for other names: an event goes to the first one that covers its name.
    ///
    /// A durable daemon keeps each name on its channel, or [`Self::spawn`] fails with [`DaemonError::Republishes`]. So to widen a pattern, say
    /// the wider one behind it.
    pub fn publishes(mut self, names: impl Into<String>) -> Self {
        self.terms.publishes.push(names.into());
        self
    }

    /// Others may [call](Mesh::call) it, as a service that has its name, or [by its id](Mesh::daemon).
    pub fn serves(mut self) -> Self {
        self.terms.serves = true;
        self
    }

    /// Keeps its state in the directory of its node ([`MeshBuilder::dir`](crate::MeshBuilder::dir)). Whoever spawns a durable daemon of the same
    /// name and [kind](Daemon::kind) there again goes on with it; another kind gets [`DaemonError::OtherKind`]. Without this the state ends with the daemon.
    pub fn durable(mut self) -> Self {
        self.terms.is_durable = true;
        self
    }

    /// The node on which it runs says these tags, beside its own: [`Mesh::find_nodes`] finds the daemon by them.
    pub fn announces(mut self, tags: Capabilities) -> Self {
        self.terms.tags = tags;
        self
    }

    /// It goes only to nodes that fit this.
    pub fn on(mut self, nodes: Predicate) -> Self {
        self.terms.on = nodes.to_string();
        self
    }

    /// It goes only to nodes that have so much of something free, and takes that there: see [`Hosting::offers`](super::Hosting::offers).
    pub fn needs(mut self, what: impl Into<String>, amount: u32) -> Self {
        self.terms.needs.insert(what.into(), amount);
        self
    }

    /// This node may [move and stop](DaemonRef) it, as the one that spawns it may, and its host. Call it again for others, up to 64.
    ///
    /// Those that are named when the daemon is born may also [force](DaemonRef::force) it, for all its life.
    pub fn operator(mut self, node: EntityId) -> Self {
        self.terms.operators.push(node);
        self
    }

    /// If it is new, it begins with what [`Hosted::image`] gave, instead of the default. It is another daemon than that one, with an id of its
    /// own.
    pub fn starting_from(mut self, image: impl Into<Bytes>) -> Self {
        (self.image, self.parent) = (Some(image.into()), None);
        self
    }

    /// Where it could run, as far as this node knows now. It asks nobody: a host may still refuse.
    pub async fn why(&self) -> Verdicts {
        verdicts(&self.mesh, hash::of(self.name.as_bytes()), &self.name, &self.terms).await
    }

    /// Starts it. `Ok`: it has its last state, and gets events from now on. Waits until publishers have answered, for 10 s at most. Dropping the
    /// future starts nothing.
    ///
    /// A durable daemon that was spawned here and has moved is not started a second time: its handle says whether it
    /// [is here](Hosted::is_here). So a program can spawn the same at each of its starts. With one that another node has spawned and that has
    /// come here, this goes on only if that node is named as an [operator](Self::operator); else it fails with [`DaemonError::Settings`].
    /// It also does if anything else is said of it than that node said, unless this one may [force](Self::force) it. If that
    /// node is named, its daemon is not started a second time either when it has left. If it is not named, and this node is an operator of the
    /// daemon that has left, this fails as if that were still here.
    ///
    /// One that has come here and runs already, as [`Mesh::hosts`] has gone on with it, ends and goes on **with what is said now**, if that or its
    /// [patron](super::Halt::patron) is new. Its earlier handles end, and it [arrives](super::Host::arrival) again. If it cannot begin so, or the
    /// future is dropped, it may stay ended until it is spawned again. If it is halted and has not dealt with all that it was told, nothing
    /// changes, and this fails with [`DaemonError::Halted`].
    ///
    /// New settings cannot reach one that is elsewhere: this fails with [`DaemonError::OldSettings`], which has its id. Host its kind,
    /// [move](DaemonRef::move_to) it here, and spawn it again.
    pub async fn spawn(self) -> Result<Hosted> {
        rt::enter(self.mesh.rt(), Box::pin(self.begin(false, None))).await.map(|(hosted, _)| hosted)
    }

    /// Starts it on another node, which [hosts](Mesh::hosts) its kind. `Ok`: it was given to that node, and runs there until it is
    /// [stopped](DaemonRef::stop), also when this one is gone, but [only while](super::Halt) this one has the rights that it uses. Dropping the
    /// future is as for a [`Moving`](super::Moving).
    ///
    /// A node with a directory remembers a durable daemon by its name, as with [`Self::spawn`], and answers the same one again, wherever it is.
    /// If that has come back to this node and does not run, or runs with other settings, it goes on, and moves. If it is elsewhere, `Ok`
    /// says that its host has answered that it runs; without that this fails after 10 s with [`DaemonError::NotRunning`].
    pub async fn spawn_on(self, node: EntityId) -> Result<DaemonRef> {
        if node == self.mesh.id() {
            return Err(DaemonError::Settings(
                "`spawn_on` is for other nodes: use `spawn` for this one".into(),
            ));
        }
        self.pass(Some(node), &[], None).await
    }

    /// The same on the best other node that takes it: see [`Self::why`]. [`DaemonError::Unplaced`] has the reason of each node.
    pub async fn spawn_elsewhere(self) -> Result<DaemonRef> {
        self.pass(None, &[], None).await
    }

    /// Without a node: to the best one that is far from the `siblings`. It is `born` at that [`stamp`], or else now.
    pub(super) async fn pass(
        self,
        to: Option<EntityId>,
        siblings: &[EntityId],
        born: Option<u64>,
    ) -> Result<DaemonRef> {
        let mesh = self.mesh.clone();
        let (hosted, is_started) = rt::enter(mesh.rt(), Box::pin(self.begin(true, born))).await?;
        let title = || hosted.handle.shared.title();
        if !title().standing.owns() {
            // It left earlier, and may have been stopped since.
            let chain = title().chain.clone();
            let (name, owner) = (String::from(chain.name()), chain.deed().owner);
            let daemon = DaemonRef::at(&mesh, chain);
            if Box::pin(daemon.host()).await.is_err() {
                return Err(DaemonError::NotRunning { name, host: daemon.last_host().unwrap_or(owner) });
            }
            return Ok(daemon);
        }
        // Here it would end with this handle.
        if is_started && title().standing.owns() {
            match to {
                Some(node) => hosted.move_to(node).await?,
                None => _ = hosted.move_apart(siblings, &Slow::default()).await?,
            }
        }
        Ok(DaemonRef::at(&mesh, title().chain.clone()))
    }

    pub(super) fn check(&self) -> Result<()> {
        let Self { mesh, name, terms, .. } = self;
        if !(1..=MAX_NAME).contains(&name.len()) || name.starts_with(OWN) {
            return Err(DaemonError::Name(name.clone()));
        }
        if let Some((one, other)) = overlap(&terms.reads) {
            return Err(DaemonError::Overlap { one: one.clone(), other: other.clone() });
        }
        if mesh.inner.hosts.hangs(D::kind()) {
            return Err(DaemonError::Hangs);
        }
        terms.tags.check().map(drop).map_err(|why| DaemonError::Settings(why.to_string()))
    }

    /// With `false` it had its seat already, and somebody else has a handle.
    async fn begin(self, is_passing: bool, born: Option<u64>) -> Result<(Hosted, bool)> {
        self.check()?;
        let Self { mesh, name, terms, image, parent, .. } = self;
        let store = if terms.is_durable { mesh.inner.hosts.store().await? } else { None };
        if terms.is_durable && store.is_none() && !is_passing {
            return Err(DaemonError::NoDirectory { name });
        }
        service::begin(&mesh).await?;
        let roster = &mesh.inner.daemons;
        let known = || match store.as_ref().and_then(|store| by_name(store, &name, &terms, mesh.id())) {
            Some(title) if is_foreign(&title.chain, &terms, mesh.id()) => {
                let creator = title.chain.creator();
                Err(DaemonError::Settings(format!(
                    "`{name}` is a daemon of {creator}: take another name, or name that node with `operator` to go on with it"
                )))
            }
            title => Ok(title),
        };
        let meant = known()?.map(|title| title.chain.id());
        let mut was_guest = false;
        let claim = loop {
            let same = match roster.claim(&name, meant).await {
                Ok(claim) => break claim,
                // It has a seat because it has moved, or the host of its kind has gone on with it.
                Err(Some(same))
                    if Some(same.id()) == meant && same.handle.shared.title().chain.deed().epoch > 1 =>
                {
                    same
                }
                Err(_) => return Err(DaemonError::InUse { name }),
            };
            same.begun().await?;
            if !is_renewed(&same, &terms, mesh.id())? {
                return Ok((same, false));
            }
            was_guest |= roster.kind(D::kind()).is_some_and(|kind| kind.see_out(&same));
            if !same.close(false) {
                same.handle.life.left().await;
            }
        };
        let mut is_as_said = Ok(());
        // Only now nobody changes it.
        let stored = known()?;
        stored.as_deref().map_or(Ok(()), |title| check_kind(title, &terms))?;
        let (title, past) = match stored {
            Some(title) if title.standing.owns() => {
                let terms = terms_again(&title, terms, mesh.id())?;
                (Arc::new(Title { chain: title.chain.clone(), terms, standing: Standing::Here }), Past::Known)
            }
            Some(title) => {
                is_as_said = check_elsewhere(&title, &terms, mesh.id());
                (title, Past::Known)
            }
            None => {
                let image = image.map_or_else(|| Ok(Image::default()), |image| first_image(&name, &image))?;
                let now = born.unwrap_or_else(|| stamp(&mesh));
                let memory = store.as_ref().map_or(roster.memory(), |it| it.memory);
                let birth = Birth { name: name.clone(), operators: terms.operators.clone(), parent };
                let chain = Chain::new(&mesh.mesh_id(), &roster.identity, now, birth, memory, rt::rng());
                (Arc::new(Title { chain, terms, standing: Standing::Here }), Past::Born(Box::new(image)))
            }
        };
        let is_passing = is_passing && title.chain.deed().epoch == 1;
        let hosted = seat::start::<D>(&mesh, claim, Plan { title, past, store, is_passing, is_said: true });
        hosted.begun().await?;
        if let Some(kind) = roster.kind(D::kind()).filter(|_| was_guest) {
            kind.keep(&hosted);
        }
        // Only now: its seat may have a move to finish.
        is_as_said.map(|()| (hosted, true))
    }
}

/// The daemon that a node means by a name: the one that it owns, or else the one that it spawned, or else one of the kind that has left: with
/// which these terms would go on if it were here, or which this node operates.
fn by_name(store: &Store, name: &str, terms: &Terms, me: EntityId) -> Option<Arc<Title>> {
    let is_own = |it: &Title| it.chain.creator() == me;
    let is_trusted = |it: &Title| terms.operators.contains(&it.chain.creator());
    let operates = |it: &Title| it.chain.may_force(&me) || it.terms.operators.contains(&me);
    let is_meant = |it: &Title| it.terms.kind == terms.kind && (is_trusted(it) || operates(it));
    let titles =
        store.titles(|it| it.chain.name() == name && (it.standing.owns() || is_own(it) || is_meant(it)));
    titles.into_iter().max_by_key(|title| (title.standing.owns(), is_own(title), is_trusted(title)))
}

/// Whether a daemon came from a creator whom these terms do not trust. That could move it away with all that it is told and reads here.
fn is_foreign(chain: &Chain, terms: &Terms, me: EntityId) -> bool {
    chain.deed().epoch > 1 && chain.creator() != me && !terms.operators.contains(&chain.creator())
}

/// The terms with which a stored daemon goes on when a program says these. Other hosts would take new ones only from who may force it.
fn terms_again(title: &Title, said: Terms, me: EntityId) -> Result<Terms> {
    let Title { chain, terms, .. } = title;
    let Some(patron) = terms.patron().filter(|_| !chain.may_force(&me)) else {
        return check_channels(title, &said).map(|()| said);
    };
    let same = Terms { operators: terms.operators.clone(), ..said.fixed() };
    if same != terms.fixed() {
        let name = chain.name();
        return Err(DaemonError::Settings(format!("say of `{name}` what {patron} said when it spawned it")));
    }
    Ok(Terms { version: said.version, ..terms.clone() })
}

/// Fails if a name would go to another channel than before. The image has the last outputs still, and only the channel that had them drops them.
fn check_channels(Title { chain, terms, .. }: &Title, said: &Terms) -> Result<()> {
    let Some((old, new)) = republished(&terms.publishes, &said.publishes) else { return Ok(()) };
    Err(DaemonError::Republishes { name: chain.name().into(), old: old.into(), new: new.into() })
}

/// Whether a daemon that has a seat has to end, so that it goes on as is said now. `Err`: that is impossible.
fn is_renewed(seat: &Hosted, said: &Terms, me: EntityId) -> Result<bool> {
    let title = seat.handle.shared.title();
    if !title.standing.owns() {
        check_kind(&title, said)?;
        return check_elsewhere(&title, said, me).map(|()| false);
    }
    if title.terms.kind != said.kind {
        return Err(DaemonError::InUse { name: seat.name().into() });
    }
    let gist = |terms: &Terms| (terms.fixed(), terms.patron().unwrap_or(me));
    if gist(&terms_again(&title, said.clone(), me)?) == gist(&title.terms) {
        return Ok(false);
    }
    let state = seat.handle.shared.state();
    if state.has_told() {
        state.halted()?;
    }
    Ok(true)
}

/// Fails if other code is to go on with a daemon: that it can read the state does not make that its own.
pub(super) fn check_kind(Title { chain, terms, .. }: &Title, said: &Terms) -> Result<()> {
    if terms.kind == said.kind {
        return Ok(());
    }
    Err(DaemonError::OtherKind { name: chain.name().into(), kind: terms.kind.clone() })
}

/// Fails if something else is said of a daemon that has left than it had here.
fn check_elsewhere(Title { chain, terms, .. }: &Title, said: &Terms, me: EntityId) -> Result<()> {
    let gist = |terms: &Terms| {
        let mut terms = terms.fixed();
        // An operator names the creator where that names the operator. Who may not force has no say in them.
        terms.operators.retain(|node| chain.may_force(&me) && ![me, chain.creator()].contains(node));
        terms.operators.sort_unstable();
        terms.reads.sort_unstable();
        terms.publishes.sort_unstable();
        terms
    };
    if gist(terms) == gist(said) {
        return Ok(());
    }
    Err(DaemonError::OldSettings { name: chain.name().into(), id: chain.id() })
}

/// What a new daemon makes of the image of another one: it has said nothing yet.
pub(super) fn first_image(name: &str, bytes: &[u8]) -> Result<Image> {
    let wrong = |why| DaemonError::State { name: name.into(), why: format!("that is no image: {why}") };
    let Image { cursors, timers, time, state, .. } = Image::decode_exact(bytes).map_err(wrong)?;
    Ok(Image { cursors, timers, time, state, ..Image::default() })
}

/// Two that have names in common.
fn overlap(all: &[String]) -> Option<(&String, &String)> {
    let mut pairs =
        all.iter().enumerate().flat_map(|(at, one)| all.iter().skip(at + 1).map(move |other| (one, other)));
    pairs.find(|(one, other)| covers(one, other) || covers(other, one))
}
