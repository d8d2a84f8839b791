//! Force: an operator overrules all owners of a daemon. It is the way out when the one that has it is gone for good.

use std::sync::Arc;

use net_proto::daemon::Image;
use net_proto::exchange::BlobId;
use net_proto::handover::{Answer, Chain, DaemonId, Deed, Failure, Refusal, Request, Standing, Title};
use net_proto::identity::EntityId;

use super::courier::{self, PATIENCE, SOON};
use super::orders::{ORDERS, Order, Outcome};
use super::plan::{Past, Plan};
use super::service;
use super::spawn::{check_kind, first_image};
use super::survey::{Word, has_gone_on, survey, word};
use super::sweep::stamp;
use super::{Daemon, DaemonError, DaemonRef, Hosted, Result, Spawning, herald, seat, titles};
use crate::call::{Callee, Cause};
use crate::hosts::Blob;
use crate::{Mesh, rt};

impl Mesh {
    /// The daemons, with their names, that a node has given away without having heard that they run: [`DaemonRef::force`] can give them back
    /// to it. As for [`Self::daemons_of`], only those that this node may see. Dropping the future has no effect.
    pub async fn daemons_kept_by(&self, node: EntityId) -> Result<Vec<(DaemonId, String)>> {
        let unreachable = || DaemonError::Service(format!("{node} does not answer"));
        let host = Callee::node(self, node, SOON).await.ok_or_else(unreachable)?;
        match host.call(ORDERS, &Order::Kept).await {
            Ok(Outcome::Kept(all)) => Ok(all),
            Err(error) if *error.cause() != Cause::NotFound => Err(error.into()),
            _ => Ok(Vec::new()),
        }
    }
}

fn newest(words: &[Word], known: impl IntoIterator<Item = Chain>) -> Option<Chain> {
    words.iter().map(|word| word.chain.clone()).chain(known).max_by_key(|chain| chain.deed().epoch)
}

fn check_operator(mesh: &Mesh, of: &Chain) -> Result<()> {
    if of.may_force(&mesh.id()) { Ok(()) } else { Err(DaemonError::NotOperator) }
}

/// Signs, as an operator, that a node with this memory goes on with this image, whoever owns the daemon by this chain, and whatever became
/// of the forces that this node has signed before.
async fn sign(mesh: &Mesh, over: &Chain, to: EntityId, memory: u64, root: BlobId) -> Result<Chain> {
    let (id, epoch, store) = (over.id(), over.deed().epoch, mesh.inner.hosts.store().await?);
    let mut forces = mesh.inner.daemons.forces.lock().await;
    let deed = match store.as_ref().map_or_else(|| forces.get(&id).copied(), |store| store.last_force(id)) {
        Some(last) => Deed::forced_after(last, epoch, to, memory, root),
        None => Deed::forced(epoch, to, memory, root),
    };
    let deed = deed.ok_or(DaemonError::Move { to, why: Failure::Worn })?;
    match store {
        Some(store) => store.note_force(id, deed).await?,
        None => _ = forces.insert(id, deed),
    }
    drop(forces);
    Ok(over.force(&mesh.mesh_id(), &mesh.inner.daemons.identity, stamp(mesh), deed))
}

impl DaemonRef {
    /// Gives it back to the node that gave it away last, if that still waits to hear that it runs: the way out when the target of a move is
    /// lost after [`Cutover`](super::Progress::Cutover). This is for the node that spawned it, and for the
    /// [operators](Spawning::operator) that were named then.
    ///
    /// `Ok`: it runs on this node. If a node that answers runs it already, nothing is forced.
    ///
    /// **Nobody can know whether the target has run it.** If so, what it did there is lost, and is done again; and a copy that is only cut
    /// off runs on until the new owner reaches it. Dropping the future may leave it forced.
    ///
    /// # Errors
    ///
    /// [`DaemonError::NotFound`]: no node that answers has the image of the last move that is known. If its owner is gone for good, only
    /// [`Spawning::force`] is left. [`DaemonError::NotOperator`].
    /// After [`DaemonError::Move`] it may be forced or not: call this again. [`DaemonError::Log`]: this node has a directory, and cannot
    /// note the force there; nothing was signed.
    pub async fn force(&self) -> Result<EntityId> {
        let (mesh, id) = (self.mesh(), self.id());
        let words = survey(mesh, id, self.last_host()).await;
        let over = newest(&words, self.last_chain()).ok_or(DaemonError::NotFound(id))?;
        if let Some(host) = words.iter().find(|word| word.runs && word.chain.deed() == over.deed()) {
            self.runs_by(over);
            return Ok(host.node);
        }
        let kept = words.iter().filter_map(|word| Some((&word.chain, word.node, word.keeps?)));
        let kept = kept.max_by_key(|(given, node, _)| (given.deed(), *node));
        // That node has only missed the end of its move. Its image is old, and a force would have the owner forget the true one.
        let is_old = |given: Deed| has_gone_on(&words, &given) || over.comes_from(&given);
        let kept = kept.filter(|(given, ..)| !is_old(given.deed()));
        let (given, to, memory) = kept.ok_or(DaemonError::NotFound(id))?;
        check_operator(mesh, &over)?;
        let force = rt::enter(mesh.rt(), Box::pin(sign(mesh, &over, to, memory, given.deed().root))).await?;
        let (epoch, request) = (force.deed().epoch, Request::Force(force));
        let failed = move |why: Failure| DaemonError::Move { to, why };
        if let Answer::Refused(why) = courier::ask(mesh, to, &request, PATIENCE).await.map_err(failed)? {
            return Err(failed(why.into()));
        }
        // A node that has forgotten the daemon since has nothing against it either.
        let said = word(mesh, to, id).await.filter(|word| word.runs && word.chain.deed().epoch >= epoch);
        self.runs_by(said.ok_or(failed(Refusal::Unknown.into()))?.chain);
        Ok(to)
    }
}

impl<D: Daemon> Spawning<D> {
    /// Goes on with a daemon on this node, whoever owns it: the way out when its host is gone for good. It keeps its id, is run as is said
    /// here, and begins with the image that it is [given](Self::starting_from), or else with the default. This is for the node that spawned it,
    /// and for the [operators](Self::operator) that were named then.
    ///
    /// `Ok`: it runs here, and each other copy ends as soon as this node reaches it. **All that it did since the image is lost**, and it gets
    /// the events since then again. Dropping the future may leave it forced, with no copy that runs.
    ///
    /// # Errors
    ///
    /// [`DaemonError::Unknown`] if neither the reference, nor this node, nor one that answers knows the daemon; [`DaemonError::NotOperator`];
    /// [`DaemonError::Settings`] if it has another name; [`DaemonError::InUse`] if this node has a daemon of this name, or keeps this one for
    /// [`DaemonRef::force`]; those of [`Self::spawn`]. A node that has had the daemon refuses another [kind](Daemon::kind), with
    /// [`DaemonError::OtherKind`] if it is durable and else with [`DaemonError::Settings`]. One that has not had it cannot know its kind.
    pub async fn force(self, daemon: &DaemonRef) -> Result<Hosted> {
        rt::enter(self.mesh.rt(), Box::pin(self.overrule(daemon.clone()))).await
    }

    async fn overrule(self, daemon: DaemonRef) -> Result<Hosted> {
        self.check()?;
        let (Self { mesh, name, terms, image, .. }, id) = (self, daemon.id());
        let store = mesh.inner.hosts.store().await?.filter(|_| terms.is_durable);
        if terms.is_durable && store.is_none() {
            return Err(DaemonError::NoDirectory { name });
        }
        service::begin(&mesh).await?;
        let image = image.map_or_else(|| Ok(Image::default()), |image| first_image(&name, &image))?;
        let root = Blob::of(Arc::new(image.clone())).await?.list.id();
        let words = survey(&mesh, id, daemon.last_host()).await;
        let own = titles::title(&mesh, id).await;
        let known = daemon.last_chain().into_iter().chain(own.as_ref().map(|title| title.chain.clone()));
        let over = newest(&words, known).ok_or(DaemonError::Unknown(id))?;
        own.as_deref().filter(|it| it.terms.is_durable).map_or(Ok(()), |title| check_kind(title, &terms))?;
        let differs = |it: &Title| it.terms.is_durable != terms.is_durable || it.terms.kind != terms.kind;
        if over.name() != name || own.as_deref().is_some_and(differs) {
            return Err(DaemonError::Settings(format!(
                "say what was said when `{}` was spawned",
                over.name()
            )));
        }
        let roster = &mesh.inner.daemons;
        let memory = store.as_ref().map_or_else(|| roster.memory(), |store| store.memory);
        check_operator(&mesh, &over)?;
        let claim = roster.claim(&name, None).await.map_err(|_| DaemonError::InUse { name: name.clone() })?;
        // As in a directory that was restored; or another node runs the copy that came of one.
        let has_rival =
            |it: &Title| it.standing.owns() && words.iter().any(|word| word.runs && word.node != mesh.id());
        let is_behind =
            |it: &Title| it.chain.id() == id && (it.chain.deed().epoch < over.deed().epoch || has_rival(it));
        // Only now nobody changes what is stored under this name.
        let is_in_the_way =
            |it: &Title| it.chain.name() == name && it.standing != Standing::Gone && !is_behind(it);
        let is_taken = store.as_ref().is_some_and(|store| !store.titles(is_in_the_way).is_empty());
        if is_taken || titles::title(&mesh, id).await != own {
            return Err(DaemonError::InUse { name });
        }
        let chain = sign(&mesh, &over, mesh.id(), memory, root).await?;
        let (title, is_kept) = (Arc::new(Title { chain, terms, standing: Standing::Here }), store.is_some());
        let past = Past::Born(Box::new(image));
        let plan = Plan { title: title.clone(), past, store, is_passing: false, is_said: true };
        let hosted = seat::start::<D>(&mesh, claim, plan);
        hosted.begun().await?;
        if !is_kept {
            roster.entitle(&title);
            herald::rouse(&mesh);
        }
        daemon.runs_by(title.chain.clone());
        Ok(hosted)
    }
}
