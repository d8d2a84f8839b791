//! Daemons with a standby: several nodes keep one in a replicated log, and whichever leads that runs it. `lead` has what the leader does,
//! `cede` when it gives way, `front` what all members do, `terms` by which settings, `voters` how votes are passed on, and `recovery` how a log that was
//! recovered ends the old one.

mod cede;
mod front;
mod lead;
mod recovery;
mod terms;
mod voters;

use std::fmt;
use std::future::pending;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use net_proto::codec::Wire;
use net_proto::daemon::Image;
use net_proto::handover::Terms;
use net_proto::identity::EntityId;
use net_proto::mesh::index::caps;
use net_proto::replica::MAX_VOTERS;
use net_proto::standby::MIN_VOTERS;
use net_shell::hub::Notice;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::applicant::Applicant;
use super::book::Book;
use super::life::{Claim, Wanted};
use super::member::{Member, budget};
use super::plan::Joining;
use super::sighting::Sighting;
use super::spawn::first_image;
use super::tags::announce;
use super::{
    Aside, Daemon, DaemonError, DaemonId, DaemonRef, Health, Result, Spawning, recruit, service, sighting,
};
use crate::channel::ChannelError;
use crate::log::Status;
use crate::replicated::open_copy;
use crate::rt;
use front::Front;
use terms::Edition;
pub(super) use voters::{leave, withdraw};

/// Bytes of its log that a member keeps, unless it says otherwise.
const KEEP: u64 = 16 << 20;
/// How long a member stays when the daemon was stopped.
const LINGERS: Duration = Duration::from_secs(2);

impl<D: Daemon> Spawning<D> {
    /// It outlives its machine: so many nodes, 3 to 7, keep it in a [replicated log](crate::Mesh::log) that has its name, and whichever leads
    /// that runs it. Say this last. Each node that spawns the same is a member, and those that come later are spares.
    ///
    /// Voters that lack, 2 s after the spawn or when one is lost, are recruited among the nodes that [host](crate::Mesh::hosts) its kind, by
    /// [`Self::on`], [`Self::needs`] and zones. But with [`Self::starting_from`] all first voters have to spawn it. It is
    /// [durable](Self::durable), so each member needs a directory.
    pub fn standby(self, voters: usize) -> StandbySpawning<D> {
        StandbySpawning { like: self, voters, founders: None, dead: Vec::new(), keep: KEEP }
    }
}

/// A daemon with a standby that this node is about to join, from [`Spawning::standby`].
#[must_use = "nothing happens before `spawn`"]
pub struct StandbySpawning<D> {
    like: Spawning<D>,
    voters: usize,
    founders: Option<Vec<EntityId>>,
    dead: Vec<EntityId>,
    keep: u64,
}

impl<D> fmt::Debug for StandbySpawning<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StandbySpawning").field("name", &self.like.name).finish_non_exhaustive()
    }
}

impl<D: Daemon> StandbySpawning<D> {
    /// Only these nodes found it, all together, and are its first voters: as many as were asked for. Without this the first ones that come
    /// do, unless they have heard of a member, which may be away. Those that never have may found it a second time. See
    /// [`ReplicatedLogBuilder::voters`](crate::ReplicatedLogBuilder::voters).
    pub fn voters(self, nodes: impl IntoIterator<Item = EntityId>) -> Self {
        Self { founders: Some(nodes.into_iter().collect()), ..self }
    }

    /// The way out when dead nodes hold up its founding: these are gone for good, and are not waited for while they cannot be reached. Say it
    /// on all nodes that spawn it. Hosts are told when they are recruited; those that were recruited before are not.
    ///
    /// It begins anew, without the state that those nodes had. Should one of them come back with a copy, there are two daemons of this name. See
    /// [`ReplicatedLogBuilder::without`](crate::ReplicatedLogBuilder::without).
    pub fn without(self, nodes: impl IntoIterator<Item = EntityId>) -> Self {
        Self { dead: nodes.into_iter().collect(), ..self }
    }

    /// This member keeps so many bytes of the newest records of its log; 16 MiB without this. Who lacks older ones gets a snapshot.
    pub fn keep(self, bytes: u64) -> Self {
        Self { keep: bytes, ..self }
    }

    /// Joins it, and founds it if the mesh has none of this name. `Ok`: this node is a member, has all that was committed, takes calls and
    /// serves its channels. It waits until all first voters have come, and later for a majority: set a [limit](rt::timeout) if you need one.
    /// If the future is dropped, the node may stay a voter until it is replaced, and hosts that it has recruited stay. The next `spawn`
    /// waits until it has closed the log.
    ///
    /// A node that was recruited gets a handle to the member that it is. That stays one while its kind is hosted, until [`Standby::stop`].
    ///
    /// **What is said here holds on all members**: from `Ok` on no step counts that was made by earlier settings. But settings that were replaced
    /// come back only by a node that has spawned the present ones. Any other one joins by the present ones, with a warning: see [`Standby::terms`].
    /// Only if the patrons of those lack a right, and nobody runs the daemon for 16 s, they do not hold it back.
    ///
    /// # Errors
    ///
    /// [`DaemonError::OtherKind`] and [`DaemonError::Republishes`] as for any durable daemon. [`DaemonError::Settings`] for a wrong number of voters, if
    /// another daemon with a standby has one of its channels (members that leave for that may leave the others waiting for a majority), or if
    /// what it reads, publishes or serves is guarded while every member may [`Host`](crate::Right::Host) its name;
    /// [`DaemonError::NoDirectory`]; [`DaemonError::InUse`]; [`DaemonError::Overruled`]; [`DaemonError::Log`].
    pub async fn spawn(self) -> Result<Standby> {
        rt::enter(self.like.mesh.rt(), Box::pin(self.begin())).await
    }

    async fn begin(self) -> Result<Standby> {
        let Self { like, voters, founders, dead, keep } = self;
        like.check()?;
        let Spawning { mesh, name, mut terms, image, .. } = like;
        if !(MIN_VOTERS..=MAX_VOTERS).contains(&voters)
            || founders.as_ref().is_some_and(|it| it.len() != voters)
        {
            return Err(DaemonError::Settings(format!(
                "a standby takes {MIN_VOTERS} to {MAX_VOTERS} voters, and as many names if they are named"
            )));
        }
        if mesh.inner.hosts.dir().is_none() {
            return Err(DaemonError::NoDirectory { name });
        }
        terms.is_durable = true;
        let first = image.map_or_else(|| Ok(Image::default()), |image| first_image(&name, &image))?;
        service::begin(&mesh).await?;
        let joining = Joining { mesh, name, terms, voters, founders, dead, keep };
        joining.check_guards().map_err(DaemonError::Settings)?;
        terms::check_reads(&joining).await?;
        // A host would begin with the default state.
        let may_recruit = first == Image::default();
        let recruits = async { if may_recruit { recruit::found(&joining).await } else { pending().await } };
        let joined = rt::first(Box::pin(own::<D>(&joining, first)), recruits).await;
        let (member, wanted) = joined.unwrap_or(Err(DaemonError::Ended))?;
        Ok(Standby { reference: joining.mesh.daemon(member.id), member, wanted })
    }
}

/// Makes this node a member for its program, unless it was recruited already.
async fn own<D: Daemon>(joining: &Joining, first: Image) -> Result<(Arc<Member>, Arc<Wanted>)> {
    let (id, roster) = (joining.id(), &joining.mesh.inner.daemons);
    let recruited = roster.kind(D::kind()).and_then(|kind| kind.recruit(&id));
    if let Some(wanted) = recruited {
        wanted.0.begun().await;
        let member = roster.members().into_iter().find(|member| member.id == id);
        if let Some(member) = member {
            terms::spawn(&member, &joining.terms, None).await?;
            return Ok((member, wanted));
        }
        wanted.0.gone().await;
    }
    let Ok(claim) = roster.claim(&joining.name, None).await else {
        return Err(DaemonError::InUse { name: joining.name.clone() });
    };
    let wanted = Arc::new(Wanted(claim.life.clone()));
    let applicant = apply(joining, &claim, false);
    let (joining, (tells, told)) = (joining.clone(), async_channel::bounded(1));
    // In a task: if this future is dropped, the name stays taken until the log is closed, and the next `spawn` waits for that.
    drop(rt::spawn(Box::pin(async move {
        match enter(D::VERSION, &joining, &claim, applicant, Some(&first)).await {
            Ok((member, front)) => {
                _ = tells.try_send(Ok(member.clone()));
                run::<D>(member, first, front, &claim).await;
            }
            Err(why) => {
                drop(claim);
                _ = tells.try_send(Err(why));
            }
        }
    })));
    let member = told.recv().await.unwrap_or(Err(DaemonError::Ended))?;
    Ok((member, wanted))
}

/// Makes this node a member because it was recruited, until the life of the claim is closed.
pub(super) fn serve<D: Daemon>(mut joining: Joining, claim: Claim) {
    let (runtime, applicant) = (joining.mesh.rt(), apply(&joining, &claim, true));
    let life = async move {
        let entered =
            rt::first(recruit::until_in_vain(&joining), enter(D::VERSION, &joining, &claim, applicant, None))
                .await;
        let is_halted = match entered {
            Err(Err(DaemonError::Ended)) => false,
            Ok(()) => {
                // An order that stays on the disk is given up again after the next start.
                _ = recruit::dismiss(&joining.mesh, &joining.terms.kind, joining.id()).await;
                false
            }
            Err(Ok((member, front))) => {
                run::<D>(member.clone(), Image::default(), front, &claim).await;
                joining.terms = Terms::clone(&member.terms());
                matches!(member.end.get(), Some(DaemonError::Halted(_)))
            }
            Err(Err(why)) => {
                tracing::error!(daemon = %joining.name, %why, "this node cannot join a daemon");
                matches!(why, DaemonError::Halted(_))
            }
        };
        // Before the name is free: the next member of this node takes room under the same id.
        recruit::vacate(&joining.mesh, &joining.terms.kind, &joining.id());
        let last = claim.life.clone();
        drop(claim);
        if is_halted {
            Box::pin(recruit::await_right(joining, last)).await;
        }
    };
    let life: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(life);
    drop(rt::spawn_on(runtime, life));
}

/// Notes that this node is joining.
fn apply(joining: &Joining, claim: &Claim, is_recruit: bool) -> Arc<Applicant> {
    joining.mesh.inner.daemons.enter_applicant(Applicant {
        id: joining.id(),
        name: joining.name.clone(),
        kind: joining.terms.kind.clone(),
        is_recruit,
        life: claim.life.clone(),
        ledger: OnceLock::new(),
        book: OnceLock::new(),
    })
}

/// Opens the daemon's log, and joins. `Ok`: this node is a member, and the mesh is being told. `first` is the image that its program
/// starts the daemon from; a recruit has none. It gives up when the life of the claim is closed. After an error the log can be opened again.
async fn enter(
    version: u8,
    joining: &Joining,
    claim: &Claim,
    applicant: Arc<Applicant>,
    first: Option<&Image>,
) -> Result<(Arc<Member>, Front)> {
    let Joining { mesh, name, terms, voters, keep, .. } = joining;
    if let Some(mut loan) = joining.loan() {
        while_wanted(claim, loan.ask()).await?;
    }
    let opened = while_wanted(claim, recovery::open(joining, &applicant)).await;
    // The fold that has read the applicant's ledger would keep the log open.
    if let Some(log) = open_copy(mesh, name) {
        log.dropped_folds_ended().await;
    }
    let log = opened?;
    let book = match while_wanted(claim, Book::open(&log, name, mesh.rt())).await {
        Ok(book) => book,
        Err(why) => {
            log.dropped_folds_ended().await;
            log.close().await;
            return Err(why);
        }
    };
    _ = applicant.book.set(book.clone());
    let member = Arc::new(Member {
        mesh: mesh.clone(),
        id: joining.id(),
        name: name.clone(),
        kind: terms.kind.clone(),
        version,
        adopted: Mutex::new(Arc::new(terms.clone())),
        said: Mutex::new(None),
        voters: *voters,
        keep: *keep,
        is_recruit: first.is_none(),
        is_blank: first.is_none_or(|image| *image == Image::default()),
        log,
        book,
        inputs: budget(*keep),
        running: Mutex::new(None),
        life: claim.life.clone(),
        end: OnceLock::new(),
        leaving: async_lock::Mutex::new(()),
    });
    let joins = async {
        // Other members of an old log may leave first, and then no record counts.
        let joined = rt::first(Box::pin(join(&member)), Box::pin(recovery::watch(&member))).await;
        joined.unwrap_or_else(|ended| ended.and(Err(DaemonError::Ended)))
    };
    let front = match while_wanted(claim, joins).await {
        Ok(front) => front,
        Err(why) => {
            member.close().await;
            return Err(why);
        }
    };
    member.log.end_trial();
    mesh.inner.daemons.enter_member(&member);
    announce(mesh, &part(member.id), &sighting::tags(member.id));
    claim.life.begin();
    Ok((member, front))
}

/// Does a step of joining, unless the life of the claim is closed first.
async fn while_wanted<T>(claim: &Claim, step: impl Future<Output = Result<T>>) -> Result<T> {
    rt::first(claim.life.closed(), Box::pin(step)).await.err().unwrap_or(Err(DaemonError::Ended))
}

/// The part of the node that says that it is a member.
fn part(id: DaemonId) -> String {
    format!("standby {id}")
}

/// Tells the other members of this one. Behind that record its ledger has all that was committed before.
async fn join(member: &Arc<Member>) -> Result<Front> {
    let (name, own) = (&member.name, member.terms());
    member.book.keep_records(&member.log).await?;
    recovery::check(&member.mesh, name, &member.log).await?;
    if let Some(why) = member.book.enter(&member.joined()).await? {
        let kind = member.book.read().await?.kind().map(String::from);
        return Err(match kind.filter(|kind| *kind != member.kind) {
            Some(kind) => DaemonError::OtherKind { name: name.clone(), kind },
            None => DaemonError::Settings(format!("cannot join `{name}`: {why}")),
        });
    }
    recovery::note_number(member).await?;
    let mut front = Front::default();
    if member.is_recruit {
        terms::bring(member).await?;
    } else {
        terms::spawn(member, &own, Some(&mut front)).await?;
    }
    let edition = Edition::of(member).await?;
    let adopted = edition.adopt(member, &mut front).await;
    match adopted {
        Ok(()) => Ok(front),
        // Its vote may be needed to change them.
        Err(why) if terms::is_refusal(&why) && edition.digest != Some(own.digest()) => Ok(Front::default()),
        Err(why) => Err(why),
    }
}

/// Waits until the daemon was stopped, and the other members have had time to hear of that: they need a majority for it.
async fn until_stopped(member: &Member) -> Result<()> {
    loop {
        member.book.until(|ledger| ledger.is_stopped().then_some(())).await?;
        rt::sleep(LINGERS).await;
        if member.book.read().await?.is_stopped() {
            return Ok(());
        }
    }
}

/// Waits until the daemon was stopped, and a host has the vote of this node if one takes it.
async fn retire(member: &Member) -> Result<()> {
    loop {
        until_stopped(member).await?;
        let _word = voters::offer_vote(member).await;
        if member.book.read().await?.is_stopped() {
            return Ok(());
        }
    }
}

/// Something that a member does all the time. It leaves when one of them ends.
type Duty<'a> = Pin<Box<dyn Future<Output = Result<()>> + Send + 'a>>;

/// The life of a member.
async fn run<D: Daemon>(member: Arc<Member>, first: Image, front: Front, claim: &Claim) {
    // Nobody would ask a recruit again when the daemon is to go on.
    let stopped = async { if member.is_recruit { pending().await } else { retire(&member).await } };
    let duties: [Duty<'_>; 7] = [
        Box::pin(report(&member)),
        Box::pin(stopped),
        Box::pin(recovery::keep_number(&member)),
        Box::pin(recovery::watch(&member)),
        Box::pin(voters::keep_voters(&member)),
        Box::pin(voters::serve_out(&member)),
        Box::pin(lead::run::<D>(&member, front, &first, claim)),
    ];
    let mut duties = FuturesUnordered::from_iter(duties);
    let ended = rt::first(claim.life.closed(), duties.next()).await;
    drop(duties);
    let why = match ended.err().flatten().and_then(Result::err) {
        None | Some(DaemonError::Ended | DaemonError::Channel(ChannelError::Shutdown)) => DaemonError::Ended,
        Some(why) => {
            tracing::error!(daemon = %member.name, %why, "this node leaves a daemon to its other members");
            why
        }
    };
    voters::note_end(&member).await;
    _ = member.end.set(why);
    announce(&member.mesh, &part(member.id), &caps());
    member.close().await;
}

/// A daemon with a standby, on one of its members: from [`StandbySpawning::spawn`]. It works alike on all of them, whichever runs the daemon.
/// Clones share it, and it keeps the node running. When the last is dropped this node leaves, as with [`Standby::stop`].
#[derive(Clone)]
#[must_use = "this node leaves the daemon to the others when this is dropped"]
pub struct Standby {
    member: Arc<Member>,
    reference: DaemonRef,
    wanted: Arc<Wanted>,
}

impl fmt::Debug for Standby {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Standby").field("name", &self.name()).field("id", &self.id()).finish_non_exhaustive()
    }
}

impl Standby {
    /// Its name.
    pub fn name(&self) -> &str {
        &self.member.name
    }

    /// Its id, which follows from its name and its mesh: [`Mesh::daemon`](crate::Mesh::daemon) finds it by that.
    pub fn id(&self) -> DaemonId {
        self.member.id
    }

    /// The settings by which this member goes, or went last. They are not those of its `spawn` if a later one has changed them, on whichever
    /// member. It takes a moment to adopt new ones, and a member that may not do so keeps only its vote.
    pub fn terms(&self) -> Terms {
        Terms::clone(&self.member.terms())
    }

    /// Whether it runs on this node now. A leader that is cut off, or stood still, takes a moment to notice; nothing that it does meanwhile
    /// counts.
    pub fn is_here(&self) -> bool {
        self.member.about().is_some()
    }

    /// Who leads its log, who votes, and how far they are, as this node knows it now. The term is the daemon's epoch.
    pub fn status(&self) -> Status {
        self.member.log.status()
    }

    /// How many of its voters this node hears, without those whose disks are full: all; a majority, so that it goes on; or not even that.
    pub fn health(&self) -> Health {
        health(&self.member, &self.status())
    }

    /// Waits until its health is another one than this. Fails once this node has left. Dropping the future loses nothing.
    pub async fn changed(&self, since: Health) -> Result<Health> {
        let member = &*self.member;
        let status = member.until(move |status| health(member, status) != since).await?;
        Ok(health(member, &status))
    }

    /// Tells it a value, as JSON of at most 1 MiB less 256 bytes: [`Event::Told`](super::Event::Told). Waits while 2 MiB wait for the daemon,
    /// while 512 KiB are on their way from this member, and while there is no majority.
    ///
    /// `Ok`: a majority has it on disk, and the daemon deals with it once, whoever runs it then. If the future is dropped, or this node ends
    /// meanwhile, it may be told all the same. [`DaemonError::Ended`] also if the daemon was stopped.
    pub async fn tell(&self, value: &(impl Serialize + ?Sized)) -> Result<()> {
        let json = serde_json::to_vec(value).map_err(|why| DaemonError::Json(why.to_string()))?;
        self.tell_bytes(json).await
    }

    /// The same with bytes as they are.
    pub async fn tell_bytes(&self, bytes: impl Into<Bytes>) -> Result<()> {
        let bytes: Bytes = bytes.into();
        // Others may have taken the room for which it waited.
        while !self.member.put(None, bytes.clone()).await? {}
        Ok(())
    }

    /// Calls it, as [`DaemonRef::call`] does from any node, but first at the leader that this member knows.
    pub async fn call<A: DeserializeOwned + 'static>(
        &self,
        request: &(impl Serialize + ?Sized),
    ) -> Result<A> {
        // Else the host that it called last would have its time to answer, though that may be known to lead no longer.
        if let Status { leader: Some(host), committed: position, .. } = self.status() {
            self.reference.led_by(Sighting { host, name: self.member.name.clone(), position });
        }
        self.reference.call(request).await
    }

    /// Hands the lead to a voter, as before the machine that runs it is taken away. No state travels, and nothing fails meanwhile.
    ///
    /// `Ok`: that node has taken it over, and keeps it until it fails. [`DaemonError::Move`]: it has no vote, or did not take over within
    /// 10 s; then, and if the future is dropped, it may still do so.
    pub async fn move_to(&self, node: EntityId) -> Result<()> {
        self.member.move_to(node).await
    }

    /// The same to another voter than the one that leads; which that is. It tries one after the other: [`DaemonError::Unplaced`] has the
    /// reason of each.
    pub async fn move_away(&self) -> Result<EntityId> {
        self.member.move_away().await
    }

    /// The newest events without which it goes on: as [`Hosted::aside`](super::Hosted::aside). Dropping the future has no effect.
    pub async fn aside(&self) -> Result<Vec<Aside>> {
        let head = self.member.book.read().await?.head();
        Ok(head.unwrap_or_default().aside.into())
    }

    /// The last image that this node knows to be committed: as [`Hosted::image`](super::Hosted::image). Dropping the future has no effect.
    pub async fn image(&self) -> Result<Bytes> {
        let image = self.member.book.read().await?.image();
        Ok(image.unwrap_or_default().to_vec().into())
    }

    /// This node leaves. The daemon goes on if a majority is left; [`DaemonRef::stop`] ends it on all. Their directories keep it for the next
    /// `spawn`. `Ok`: its name is free here. Dropping the future leaves it leaving.
    ///
    /// Fails if this node had left by itself, and says why.
    pub async fn stop(&self) -> Result<()> {
        self.wanted.0.close();
        match self.left().await {
            DaemonError::Ended => Ok(()),
            why => Err(why),
        }
    }

    /// Waits until this node has left, and says why: [`DaemonError::Ended`] if it was stopped, or the mesh was. A leader that cannot run the
    /// daemon leaves, so that another one can; if its kind [hangs](DaemonError::Hangs), or its code is too old for the state, it only hands over the lead.
    /// On a recruit this also returns when the daemon was stopped, though the node keeps its vote for
    /// the next `spawn`. Dropping the future has no effect.
    pub async fn ended(&self) -> DaemonError {
        if self.member.is_recruit {
            let stopped = rt::enter(self.member.mesh.rt(), until_stopped(&self.member));
            if let Err(Ok(())) = rt::first(self.wanted.0.gone(), stopped).await {
                return DaemonError::Ended;
            }
        }
        self.left().await
    }

    async fn left(&self) -> DaemonError {
        self.wanted.0.gone().await;
        self.member.end.get().cloned().unwrap_or(DaemonError::Ended)
    }
}

/// Tells the node's events each health that it has. It ends only with an error.
async fn report(member: &Member) -> Result<()> {
    let mut now = health(member, &member.log.status());
    loop {
        member.mesh.inner.hub.tell(&Notice::Health(member.name.clone(), now));
        let status = member.until(move |status| health(member, status) != now).await?;
        now = health(member, &status);
    }
}

fn health(member: &Member, status: &Status) -> Health {
    match member.lacking(status) {
        Some(0) => Health::Healthy,
        Some(lacking) => Health::Degraded(lacking),
        None => Health::Dead,
    }
}
