//! What an operator asks of the replicated logs that are open on another node. `docs/protocol/replica.md` has the calls.

use std::sync::Arc;
use std::time::Duration;

use net_proto::authority::Right;
use net_proto::codec::Wire;
use net_proto::fold::Snapshot;
use net_proto::identity::EntityId;
use net_proto::replica::Status;
use net_shell::log::record_value;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::records::{self, Asked, PAGE, Piece, Request};
use super::store::{CHUNK, list_of};
use super::{AGAIN, MAX_NAME, ReplicatedLog, compare, open_copy, pause, states};
use crate::call::Portion;
use crate::fold::sample::Sample;
use crate::fold::{Fold, Skipped, Verdict};
use crate::log::programs::Question;
use crate::log::shelf::{Ask, Made, Part, Wish};
use crate::log::{AppendName, Entry};
use crate::{Call, CallError, Caller, Items, Mesh, Peer, Refused, rt};

/// So often the fetch of a snapshot is begun.
const ATTEMPTS: u32 = 8;
/// The service of each node that has opened a replicated log.
const SERVICE: &str = "net/log";
/// The one for records. It is not repeatable.
const RECORDS: &str = "net/log/records";
/// So many of its calls may wait for logs that are stalled. As many places are left for the other logs.
const WAITING: u32 = 1_024;
/// A log is recovered only if it stays without a leader for so long.
const LEADERLESS: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Order {
    Status,
    Elect(EntityId),
    Prefer(Option<EntityId>),
    Members(Vec<EntityId>),
    Recover,
    /// The node is to pass one on. It refuses if its state cannot give one; with [`RemoteLog::STALLED`] if it may later.
    Snapshot(Wish),
    Version(Question),
    /// A snapshot of this fold in this version, as soon as no greater one runs.
    Older(String, u8),
    /// Of the state of this fold, at this position or behind it.
    Sample(String, u64),
    Compare(String),
}

#[derive(Serialize)]
#[serde(untagged)]
enum Answer {
    Status(Box<Status>),
    Sample(Option<Sample>),
    Verdicts(Option<Vec<(EntityId, Verdict)>>),
}

impl Peer {
    /// The replicated log of this name that this peer has open, for who runs the mesh. This node becomes no member by that.
    pub fn log(&self, name: &str) -> RemoteLog {
        RemoteLog {
            peer: self.clone(),
            name: name.into(),
            number: None,
            portion: Arc::new(Portion::new(PAGE)),
        }
    }
}

/// A replicated log on another node, from [`Peer::log`].
///
/// Each method is a [`Call`], with the time limit and the errors of calls; a [`Status`] is how the log stands at that node afterwards. The node
/// refuses if it does not have the log open, to be read while it has nothing of it yet, and if this one may not [`Host`](Right::Host) its name. What was begun may go on after the
/// time is over; and an order that the network has held back for so long begins when it arrives, also after a later one.
#[derive(Clone, Debug)]
pub struct RemoteLog {
    peer: Peer,
    name: String,
    /// See [`Self::numbered`].
    number: Option<u64>,
    /// Of records, or of a snapshot, in one answer.
    portion: Arc<Portion>,
}

impl RemoteLog {
    /// The status with which a member [refuses](crate::call::Cause::Refused) a [read](Self::read) because it gets no new records. Ask another one, or again.
    pub const STALLED: u16 = 0x8002;
    /// The status with which it refuses a handle that is [for another log](Self::numbered). Do not go on from the positions of that.
    pub const ANOTHER: u16 = 0x8003;

    /// A handle that reads and appends only in the log with this [number](Status::log). A log that is [recovered](Self::recover) or founded
    /// anew has another number, and may have other records at the positions that you know: its members refuse with [`Self::ANOTHER`].
    ///
    /// An append that already waits at the member which is recovered goes into the new log. The calls for operators, such as
    /// [`status`](Self::status), go to any log of the name.
    #[must_use]
    pub fn numbered(self, log: u64) -> Self {
        Self { number: Some(log), ..self }
    }

    fn records<A: DeserializeOwned + 'static>(&self, asked: Asked) -> Call<A> {
        self.peer.call(RECORDS, &Request(self.name.clone(), asked, self.number))
    }

    pub(super) fn ask(&self, order: &Order) -> Call<Status> {
        self.peer.call(SERVICE, &(&self.name, order))
    }

    /// As [`ReplicatedLog::status`]; also while that node still waits in `open`. Only the leader knows the lag of others.
    pub fn status(&self) -> Call<Status> {
        self.ask(&Order::Status)
    }

    /// As [`ReplicatedLog::elect`].
    pub fn elect(&self, node: EntityId) -> Call<Status> {
        self.ask(&Order::Elect(node))
    }

    /// As [`ReplicatedLog::prefer`].
    pub fn prefer(&self, node: impl Into<Option<EntityId>>) -> Call<Status> {
        self.ask(&Order::Prefer(node.into()))
    }

    /// As [`ReplicatedLog::members`].
    pub fn members(&self, voters: impl IntoIterator<Item = EntityId>) -> Call<Status> {
        self.ask(&Order::Members(voters.into_iter().collect()))
    }

    /// As [`ReplicatedLogBuilder::recover`](crate::ReplicatedLogBuilder::recover), of the copy that is open there: **records that only other
    /// nodes had are lost.** The program there goes on with the same handles of the log and its states, and what it appended meanwhile is committed.
    /// It has to open its channels on the log again, and its [names of the bus](crate::net::EventHost::failed).
    ///
    /// It takes the right to [`Force`](Right::Force) the name, too, and is refused if that node has a leader within 3 s, or
    /// [hears a majority](Status::hears_majority) then. The node logs who asked for it, as a warning.
    pub fn recover(&self) -> Call<Status> {
        self.ask(&Order::Recover)
    }

    /// As [`ReplicatedLog::compare`] at that node. Give it a minute more for each member that may lag.
    pub fn compare(&self, fold: &str) -> Call<Option<Vec<(EntityId, Verdict)>>> {
        self.peer.call(SERVICE, &(&self.name, Order::Compare(fold.into())))
    }

    pub(super) fn sample(&self, fold: &str, from: u64) -> Call<Option<Sample>> {
        self.peer.call(SERVICE, &(&self.name, Order::Sample(fold.into(), from)))
    }

    /// As [`Log::append_all`](crate::Log::append_all) at that node; the answer is the position of the last record. It takes the right to [`Write`](Right::Write) the
    /// name, too. `Ok`: they are committed. After an error with which the call [may have run](CallError::ran) they may be, all or none.
    /// While too many records wait at that member, it is asked again for half of the call's time. Then it is [busy](crate::call::Cause::Busy), and has taken none.
    /// A second call is another append: use [`Self::append_once`] for what you may have to repeat.
    pub fn append_all<R: AsRef<[u8]>>(&self, records: &[R]) -> Call<u64> {
        let records = records.iter().map(|record| record.as_ref().to_vec()).collect();
        self.records(Asked::Append(records))
    }

    /// As [`ReplicatedLog::append_name`], once that member has the [latest](Self::latest). It takes the right to [`Write`](Right::Write) the log's name, too.
    pub fn append_name(&self) -> Call<AppendName> {
        self.records(Asked::Name)
    }

    /// As [`ReplicatedLog::append_once`]: after any error, call it again with the same name and records, at this member or another one. It takes
    /// the right to [`Write`](Right::Write) the log's name, too.
    pub fn append_once<R: AsRef<[u8]>>(&self, name: AppendName, records: &[R]) -> Call<u64> {
        let records = records.iter().map(|record| record.as_ref().to_vec()).collect();
        self.records(Asked::Once(name, records))
    }

    /// As [`Log::last`](crate::Log::last) at that node. After a crash that may be less than it has said before, until it has a leader again. It takes the
    /// right to [`Read`](Right::Read) the name, too.
    pub fn last(&self) -> Call<u64> {
        self.records(Asked::Last)
    }

    /// As [`ReplicatedLog::latest`] at that node: what is [read](Self::read) there up to this position has all that was confirmed to anybody before
    /// this call. It takes the right to [`Read`](Right::Read) the name, too, and runs out of time while that node reaches no majority.
    pub fn latest(&self) -> Call<u64> {
        self.records(Asked::Latest)
    }

    /// The committed records from this position on, about 256 KiB of them; none if none comes within 2 s, or that node's disk gives none within 8 s.
    /// It takes the right to [`Read`](Right::Read) the name, too. Dropping the future has no effect.
    ///
    /// A member that is [stalled](Status::stall), and has the log open still, gives those that it has. Behind them it refuses after that time, with [`Self::STALLED`].
    ///
    /// After a [recovery](Self::recover) other records may have positions that you have read. A [numbered](Self::numbered) handle is told of one.
    ///
    /// If they do not arrive in time, it asks once more, for a few. From then on this handle and its clones ask for as many as the link carries.
    pub async fn read(&self, from: u64) -> Result<Vec<Entry>, CallError> {
        let ask = |most: usize| self.records(Asked::Read(from, most));
        let told: Vec<records::Told> = self.portion.call(ask).await?;
        Ok(told.into_iter().map(records::Told::entry).collect())
    }

    /// The newest snapshot of a state that this node holds: [read](Self::read) on behind that. It may [lack records](RemoteState::skipped).
    /// `None`: it has none that can be read as this [version](Fold::VERSION); members make them if they [trim](crate::ReplicatedLogBuilder::keep) and compute
    /// the state. It takes the right to [`Read`](Right::Read) the name, too, and begins again if another snapshot comes meanwhile;
    /// after eight attempts it fails. Dropping the future has no effect.
    pub async fn snapshot<F: Fold>(&self) -> Result<Option<RemoteState<F>>, CallError> {
        let (mut begun, mut all, mut attempts) = (None, Vec::<u8>::new(), 0);
        loop {
            let (fold, from) = (F::NAME, all.len() as u64);
            let ask = |most: usize| self.records(Asked::Snapshot(fold.into(), from, most));
            let piece: Option<Piece> = self.portion.call(ask).await?;
            let Some(Piece { blob, bytes }) = piece else { return Ok(None) };
            if begun.replace(blob) != Some(blob) && !all.is_empty() {
                (all, attempts) = (Vec::new(), attempts + 1);
                if attempts == ATTEMPTS {
                    let why = format!(
                        "{ATTEMPTS} snapshots were replaced before they had arrived: open a copy of the log, or give it a greater `keep`"
                    );
                    return Err(CallError::useless(RECORDS, self.peer.id(), why));
                }
            } else if bytes.is_empty() {
                break;
            } else {
                all.extend(bytes);
                // At a busy member the next one may be there before it could be asked for the end of this one.
                if all.len() <= CHUNK && list_of(&all).is_some_and(|list| list.id() == blob) {
                    break;
                }
            }
        }
        let Ok(Snapshot { progress, state, .. }) = Snapshot::decode_exact(&all) else { return Ok(None) };
        let through = progress.through();
        let skipped = progress.skipped().filter(|_| !net_proto::planted!(SkippedUntold)).cloned().collect();
        let state = record_value::<F>(F::VERSION, through, &state).ok();
        Ok(state.map(|state| RemoteState { state, through, skipped }))
    }
}

/// A state as a member has it in a [snapshot](RemoteLog::snapshot). The default is that before the first record.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RemoteState<F> {
    /// What the records have made.
    pub state: F,
    /// The position of the last one.
    pub through: u64,
    /// Those up to there that it has gone on without, as a [state of its own](crate::fold::State::skipped) names them. If one
    /// [is lost](Skipped::is_lost), the program of that member has said that it [can miss](Fold::can_miss) it; this one is not asked.
    pub skipped: Vec<Skipped>,
}

/// Has this node answer operators.
pub(super) async fn answer(mesh: &Mesh) {
    let _turn = mesh.inner.first_use.acquire().await;
    if mesh.inner.operated.get().is_some() {
        return;
    }
    let node = Arc::downgrade(&mesh.inner);
    let running =
        move || node.upgrade().map(|inner| Mesh { inner }).ok_or_else(|| Refused::new("the node ends"));
    let (still_running, giving) = (running.clone(), running.clone());
    let states = move |caller: Caller, (name, fold, part): (String, String, Part), items: Items| {
        let mesh = giving();
        async move { states::give(admit(mesh?, caller.id(), &name, None).await?, &fold, part, items).await }
    };
    let orders = move |caller: Caller, (name, order): (String, Order)| {
        let mesh = running();
        async move { obey_while_allowed(mesh?, caller.id(), name, order).await }
    };
    let places = Arc::new(async_lock::Semaphore::new(WAITING as usize));
    let data = move |caller: Caller, Request(name, asked, number)| {
        let (mesh, places) = (still_running.clone(), places.clone());
        async move {
            let right = asked.right();
            let mut log = admit(mesh()?, caller.id(), &name, Some(right)).await?;
            // These calls end when the program drops the log: else some would always be there to keep it open.
            if !net_proto::planted!(CallersHold) {
                log.log = log.log.into_guest();
            }
            let _place =
                log.status().stall().map(|_| places.try_acquire().ok_or_else(Refused::busy)).transpose()?;
            let group = log.group.clone();
            records::has_number(&group, number)?;
            let answer = records::answer(log, asked, caller.until()).await?;
            // A reader waits for records. Before they come the log may be recovered, or the right may end.
            if right == Right::Read {
                records::has_number(&group, number)?;
                allow(&mesh()?, caller.id(), &name, Some(right)).await?;
            }
            Ok::<_, Refused>(answer)
        }
    };
    // Repeatable, so that a handler ends when nobody waits for it.
    let Ok(orders) = mesh.serve(SERVICE, orders).repeatable().own().await else { return };
    let Ok(data) = mesh.serve(RECORDS, data).limit(2 * WAITING).own().await else { return };
    if let Ok(states) = mesh.serve_items(states::SERVICE, states).repeatable().own().await {
        _ = mesh.inner.operated.set([orders, data, states]);
    }
}

/// Refuses whoever may not host the log, or lacks this right.
async fn allow(mesh: &Mesh, by: EntityId, name: &str, right: Option<Right>) -> Result<(), Refused> {
    for right in [Some(Right::Host), right] {
        let Some(right) = right else { continue };
        if name.len() > MAX_NAME || by != mesh.id() && mesh.may(by, right, name).await?.is_err() {
            return Err(Refused::not_allowed());
        }
    }
    Ok(())
}

/// The log, for somebody who is [allowed](allow).
async fn admit(mesh: Mesh, by: EntityId, name: &str, right: Option<Right>) -> Result<ReplicatedLog, Refused> {
    allow(&mesh, by, name, right).await?;
    open_copy(&mesh, name).ok_or_else(|| Refused::new("this node does not have that log open"))
}

/// A change can wait for as long as its caller likes, and must not outlast the right to ask for it.
async fn obey_while_allowed(mesh: Mesh, by: EntityId, name: String, order: Order) -> Result<Answer, Refused> {
    let right = matches!(order, Order::Recover).then_some(Right::Force);
    let log = admit(mesh.clone(), by, &name, right).await?;
    if !matches!(order, Order::Elect(_) | Order::Prefer(_) | Order::Members(_) | Order::Recover) {
        return obey(log, by, order).await;
    }
    tracing::info!(log = %name, %by, ?order, "an operator asks for a change of a replicated log");
    let revoked = async {
        while allow(&mesh, by, &name, right).await.is_ok() || net_proto::planted!(RightOutlasted) {
            pause(&mesh, AGAIN).await;
        }
    };
    // Not `not_allowed`, which would say that nothing was done.
    let ended = |()| Refused::new("the right to ask for this has ended meanwhile: the change may have begun");
    rt::first(Box::pin(obey(log, by, order)), revoked).await.map_err(ended)?
}

async fn obey(log: ReplicatedLog, by: EntityId, order: Order) -> Result<Answer, Refused> {
    let Some(shelf) = log.shelf() else { return Err(Refused::new("the log has ended")) };
    match order {
        Order::Status => {}
        Order::Sample(fold, from) => {
            return Ok(Answer::Sample(compare::sample(log, &fold, from).await.transpose()?));
        }
        Order::Compare(fold) => return Ok(Answer::Verdicts(compare::compare(log, &fold, &[]).await)),
        Order::Elect(node) => log.elect(node).await?,
        Order::Prefer(node) => log.prefer(node).await?,
        Order::Members(voters) => log.members(voters).await?,
        Order::Recover => recover(&log, by).await?,
        Order::Version(question) => {
            if net_proto::planted!(VersionBehindDisk) {
                shelf.affirms(Ask::Flush).await;
            }
            if !shelf.runs_at_most(log.mesh.id(), &question) {
                return Err(Refused::new("this node may run a newer version of that fold"));
            }
        }
        Order::Older(fold, version) => {
            if !shelf.can_give(&fold, version)
                || !shelf.affirms(|answer| Ask::Gives(fold, version, answer)).await
            {
                return Err(Refused::new("this node passes on no state of that version"));
            }
        }
        Order::Snapshot(wish) => match shelf.make(wish).await {
            Made::Yes => {}
            Made::NotNow => {
                let why = "this node lags, or its disk has refused the snapshot: ask again";
                return Err(Refused::with_status(RemoteLog::STALLED, why));
            }
            Made::No => return Err(Refused::new("no state that is open on this node has that record")),
        },
    }
    Ok(Answer::Status(log.status().into()))
}

/// Fails if only their disks keep the voters from electing. A copy that has just been recovered is a majority by itself.
fn lacks_majority(status: &Status, me: EntityId) -> Result<(), &'static str> {
    if !status.hears_majority() || status.voters().eq([me]) || net_proto::planted!(RecoveredBesideMajority) {
        return Ok(());
    }
    Err(
        "a majority of the voters is there, and would go on beside this copy: make room on disks that are full, or stop the nodes that are to be given up",
    )
}

async fn recover(ReplicatedLog { log, group, mesh }: &ReplicatedLog, by: EntityId) -> Result<(), Refused> {
    let (old, shelf) = group
        .status()
        .log
        .zip(log.shelf())
        .ok_or_else(|| Refused::new("this node has no copy: recover the log on one that has"))?;
    let led = || group.until(|status| status.leader.is_some());
    if rt::first(led(), pause(mesh, LEADERLESS)).await.is_err() {
        lacks_majority(&group.status(), mesh.id()).map_err(Refused::new)?;
        let committed = group.status().committed;
        tracing::warn!(log = %group.name(), %by, committed, "a replicated log is to go on from this copy alone");
        let attempt = move || async move {
            lacks_majority(&group.status(), mesh.id())?;
            if group.status().is_full {
                return Err("the disk of this copy is full: make room, or stop its program and recover the folder. This order or an earlier one may take effect then, so recover no other copy".into());
            }
            shelf.recover(old).await?;
            pause(mesh, AGAIN).await;
            Ok::<_, String>(())
        };
        while let Err(tried) = rt::first(led(), attempt()).await {
            tried.map_err(Refused::new)?;
        }
    }
    let (status, ended) = (group.status(), || {
        Refused::new(
            "the log was closed meanwhile, and may have been recovered: open it here, and look, before you recover another copy",
        )
    });
    if status.has_ended {
        return Err(ended());
    }
    if status.log == Some(old) {
        return Err(Refused::new(if status.voters().eq([mesh.id()]) {
            "the log has a leader, and this copy is its only voter: if an earlier order has recovered it, recover no other one"
        } else {
            "the log has a leader, so a majority is there: change its members instead"
        }));
    }
    group.until(|status| status.is_current).await.map_err(|_| ended())?;
    shelf.affirms(Ask::Flush).await;
    Ok(())
}
