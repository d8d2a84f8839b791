//! No snapshot has a record that all voters have lost, or that some had removed before its fold was first opened.
//! It lives on in the states that have applied it, so their members are asked for one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_channel::Receiver;
use futures_util::future::join_all;
use net_proto::identity::EntityId;
use net_proto::replica::{MemberStatus, Status};
use net_shell::log::Group;

use super::{RemoteLog, operator};
use crate::call::Cause;
use crate::log::shelf::{Shelf, Wish};
use crate::{Mesh, rt};

/// So long a member that is heard has to make a snapshot, and to become able to.
const MAKING: Duration = Duration::from_secs(120);
/// So long after the first no, and after a voter has come back, all are asked again: a program opens its states behind their log.
const OPENING: Duration = Duration::from_secs(3);
/// Between two such rounds.
const AGAIN: Duration = Duration::from_secs(1);
/// So long a member has to answer when its time is over. That is also the most between the orders to one that cannot give a snapshot now;
const SOON: Duration = Duration::from_secs(8);
/// and this between the rounds that do not end.
const SELDOM: Duration = Duration::from_secs(60);
/// So long a member is waited for that falls silent while it is asked: lanes are tried at least every 6.4 s.
const RETURN: Duration = Duration::from_secs(10);
/// After so long without a round all members have their time again.
const ANEW: Duration = Duration::from_secs(30);
/// So long after it has said that it holds one, this copy has heard the same by its own link.
const TELLING: Duration = Duration::from_secs(30);

/// By fold: when its last round has ended, and until when those members have time that have taken some. That outlasts a [`Rescue`]: else one
/// that stays full, or hangs, would be waited for at each lost record.
#[derive(Clone, Default)]
pub(super) struct Patience {
    rounds: Arc<Mutex<BTreeMap<String, (rt::Instant, Deadlines)>>>,
    /// Whether a member is asked again that has said "not now".
    pub repeats: bool,
}

type Deadlines = BTreeMap<EntityId, rt::Instant>;

impl Patience {
    fn deadlines(&self, fold: &str) -> Deadlines {
        let last = self.rounds.lock().unwrap_or_else(PoisonError::into_inner).get(fold).cloned();
        let counts = |ended| rt::now() < ended + ANEW && !net_proto::planted!(PatienceAnew);
        last.filter(|(ended, _)| counts(*ended)).map(|(_, deadlines)| deadlines).unwrap_or_default()
    }

    fn note(&self, fold: &str, deadlines: Deadlines) {
        self.rounds
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(fold.into(), (rt::now(), deadlines));
    }
}

/// Asks for a snapshot, until this is dropped.
pub(super) struct Rescue {
    task: rt::Task<()>,
    /// Closed when it is over.
    asking: Receiver<()>,
}

impl Rescue {
    /// What comes of it is offered as any other; else `in_vain` is called. If the `last` one has only just ended so, the programs have had their
    /// time to open the fold. A fold `takes_any` state at last if its copy has trimmed the records: two that begin at different ones stay different.
    pub fn begin(
        mesh: &Mesh,
        group: &Group,
        (wish, takes_any): (Wish, bool),
        patience: Patience,
        last: Option<rt::Instant>,
        in_vain: impl FnOnce() + Send + 'static,
    ) -> Self {
        let (mesh, group, (is_asking, asking)) = (mesh.clone(), group.clone(), async_channel::bounded(1));
        let task = rt::spawn(async move {
            tracing::warn!(fold = %wish.name, positions = ?wish.positions, "records are gone, and no snapshot has them: the members that compute this state are asked for one");
            let mut until = last.filter(|last| rt::now() < *last + OPENING);
            loop {
                let mut answers = round(&mesh, &group, &wish, Some(&patience)).await;
                let is_last = until.is_some_and(|until| until <= rt::now());
                if takes_any && is_last && answers.iter().all(|it| *it == Answer::No) {
                    answers = round(&mesh, &group, &wish.for_any(), Some(&patience)).await;
                }
                if answers.contains(&Answer::Yes) {
                    return rt::sleep(TELLING).await;
                }
                if until.is_none() || answers.contains(&Answer::Later) {
                    until = Some(rt::now() + OPENING);
                } else if is_last {
                    drop(is_asking);
                    return in_vain();
                }
                rt::sleep(AGAIN).await;
            }
        });
        Self { task, asking }
    }

    /// For a fold that is new, or was forgotten, and lacks records which this copy has removed. Nobody is waited for who is away.
    pub fn once(mesh: &Mesh, group: &Group, (wish, takes_any): (Wish, bool), patience: Patience) -> Self {
        let (mesh, group) = (mesh.clone(), group.clone());
        Self::spawn(async move {
            let patience = Some(&patience);
            if round(&mesh, &group, &wish, patience).await.contains(&Answer::Yes)
                || takes_any && round(&mesh, &group, &wish.for_any(), patience).await.contains(&Answer::Yes)
            {
                rt::sleep(TELLING).await;
            }
        })
    }

    /// For the copy itself, in the same case: else the state would be on one disk, or only in memory. It does not end.
    pub fn lasting(mesh: &Mesh, shelf: &Shelf, fold: &str) -> Self {
        let (mesh, shelf, fold) = (mesh.clone(), shelf.clone(), fold.to_string());
        Self::spawn(async move {
            let (group, mut pause) = (&shelf.group, AGAIN);
            loop {
                let is_open_elsewhere = group.is_open_elsewhere(&fold);
                if is_open_elsewhere {
                    round(&mesh, group, &Wish::whole(&fold, group.lacking()), None).await;
                }
                _ = rt::timeout(MAKING, shelf.cover_gone(&fold)).await;
                // Whoever opens it next waits for this.
                pause = if is_open_elsewhere || shelf.is_open(&fold) { pause } else { AGAIN };
                rt::sleep(pause).await;
                pause = SELDOM.min(pause * 2);
            }
        })
    }

    fn spawn(work: impl Future<Output = ()> + Send + 'static) -> Self {
        let (is_asking, asking) = async_channel::bounded(1);
        let task = rt::spawn(async move {
            work.await;
            drop(is_asking);
        });
        Self { task, asking }
    }

    /// Whether nothing comes of it any more that is not offered by now.
    pub fn is_over(&self) -> bool {
        self.asking.is_closed()
    }
}

impl Drop for Rescue {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Without `patience` each member is asked once.
async fn round(mesh: &Mesh, group: &Group, wish: &Wish, patience: Option<&Patience>) -> Vec<Answer> {
    let mut deadlines = patience.map(|it| it.deadlines(&wish.name)).unwrap_or_default();
    let others = group.status().members.into_iter().filter(|it| it.node != mesh.id());
    let asked = others.map(|MemberStatus { node: member, votes, .. }| {
        let deadline =
            patience.map(|_| deadlines.get(&member).copied().unwrap_or_else(|| rt::now() + MAKING));
        let repeats = patience.is_some_and(|it| it.repeats);
        let mut order = Order { mesh, group, member, wish, deadline, repeats, is_slow: false };
        // A voter that is away is no likelier to run a later program than those that are there.
        async move { (order.give(votes && wish.outdated.is_none()).await, order) }
    });
    let mut answers = Vec::new();
    for (answer, Order { member, deadline, is_slow, .. }) in join_all(Vec::from_iter(asked)).await {
        match deadline {
            Some(deadline) if answer != Answer::Yes && is_slow => _ = deadlines.insert(member, deadline),
            Some(_) if answer == Answer::No => {}
            _ => _ = deadlines.remove(&member),
        }
        answers.push(answer);
    }
    patience.inspect(|it| it.note(&wish.name, deadlines));
    answers
}

/// Whether a member holds such a snapshot.
#[derive(PartialEq, Eq)]
enum Answer {
    Yes,
    No,
    /// It is a voter, and is not heard: those are waited for, as they are for the record itself.
    Later,
}

/// What one member is asked for in a round.
struct Order<'a> {
    mesh: &'a Mesh,
    group: &'a Group,
    member: EntityId,
    wish: &'a Wish,
    /// Until then it is waited for,
    deadline: Option<rt::Instant>,
    /// and perhaps asked again if it cannot give a snapshot now.
    repeats: bool,
    /// It has said that, or has taken long; and is still heard.
    is_slow: bool,
}

impl Order<'_> {
    async fn give(&mut self, is_needed: bool) -> Answer {
        let (group, member, mut is_back) = (self.group, self.member, false);
        loop {
            let was_heard = is_heard(&group.status(), member);
            let silence = group.until(|now| !is_heard(now, member));
            if let Err(answer) = rt::first(silence, Box::pin(self.repeat(is_back))).await {
                return answer;
            }
            let since = rt::now();
            let is_awaited = was_heard && self.has_time() && !net_proto::planted!(BlipMeansNo);
            if !is_awaited || !returns(group, member).await {
                self.is_slow = net_proto::planted!(AbsenceCounts);
                return if is_needed { Answer::Later } else { Answer::No };
            }
            self.deadline = self.deadline.map(|deadline| deadline + rt::now().since(since));
            is_back = true;
        }
    }

    fn has_time(&self) -> bool {
        self.deadline.is_some_and(|deadline| rt::now() < deadline)
    }

    /// A no is final only if it comes at once. Else the member's program may be restarting, and gets the time to open its fold.
    async fn repeat(&mut self, mut may_restart: bool) -> Answer {
        let (mut pause, mut opened) = (AGAIN, None);
        loop {
            let begun = rt::now();
            let Err(status) = self.once().await else { return Answer::Yes };
            let (may_pass, took) = (status == Some(RemoteLog::STALLED), rt::now().since(begun));
            self.is_slow |= may_pass && self.repeats || took >= SOON && !net_proto::planted!(HangingIsFree);
            may_restart |= may_pass || status.is_none() || took >= AGAIN;
            if !self.has_time() || !may_restart || may_pass && !self.repeats {
                return Answer::No;
            }
            if may_pass {
                rt::sleep(pause).await;
                (pause, opened) = (SOON.min(pause * 2), None);
            } else if begun < *opened.get_or_insert(rt::now() + OPENING) && !net_proto::planted!(BreakMeansNo)
            {
                rt::sleep(AGAIN).await;
            } else {
                return Answer::No;
            }
        }
    }

    /// `Err`: the status with which it has refused, if it has answered.
    async fn once(&self) -> Result<(), Option<u16>> {
        let now = rt::now();
        let time = self.deadline.map_or(MAKING, |deadline| deadline.max(now + SOON).since(now));
        let log = self.mesh.connect(self.member).await.map_err(|_| None)?.log(&self.group.name());
        log.ask(&operator::Order::Snapshot(self.wish.clone())).within(time).await.map(drop).map_err(|why| {
            match why.cause() {
                Cause::Refused(status, _) => Some(*status),
                _ => None,
            }
        })
    }
}

fn is_heard(status: &Status, member: EntityId) -> bool {
    status.members.iter().any(|it| it.node == member && it.is_heard)
}

/// Whether it is soon heard again. No time counts while it may be this copy that is cut off.
async fn returns(group: &Group, member: EntityId) -> bool {
    loop {
        if let Ok(heard) = rt::timeout(RETURN, group.until(|now| is_heard(now, member))).await {
            return heard.is_ok();
        }
        let is_over = |now: &Status| now.hears_majority() || is_heard(now, member);
        if group.status().hears_majority() || group.until(is_over).await.is_err() {
            return false;
        }
    }
}
