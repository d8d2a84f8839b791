//! No snapshot has a record that all voters have lost, or that some had removed before its fold was first opened.
//! It lives on in the states that have applied it, so their members are asked for one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_channel::Receiver;
use futures_util::future::join_all;
use net_proto::identity::EntityId;
use net_proto::replica::Status;
use net_shell::log::Group;

use super::RemoteLog;
use crate::call::Cause;
use crate::log::losses::Losses;
use crate::log::shelf::Shelf;
use crate::{CallError, Mesh, rt};

/// So long a member that is heard has to make a snapshot, and to become able to.
const MAKING: Duration = Duration::from_secs(120);
/// So long after the first no, and after a voter has come back, all are asked again: a program opens its states behind their log.
const OPENING: Duration = Duration::from_secs(3);
/// Between two such rounds.
const AGAIN: Duration = Duration::from_secs(1);
/// And at most, between the orders to a member that cannot give a snapshot now;
const SOON: Duration = Duration::from_secs(8);
/// and between the rounds that do not end.
const SELDOM: Duration = Duration::from_secs(60);
/// A member that has not said so for this long has all its time again.
const ANEW: Duration = Duration::from_secs(30);
/// So long after it has said that it holds one, this copy has heard the same by its own link.
const TELLING: Duration = Duration::from_secs(30);

/// A fold, the records that it lacks, and whether its copy has trimmed them. Then any state of another member will do: two that begin at different records stay different.
type Lack<'a> = (&'a str, Range<u64>, bool);

/// By member and fold: when it first and last said "not now", if it has said nothing else. That outlasts a [`Rescue`]: else a member that
/// stays full would be waited for at each lost record.
#[derive(Clone, Default)]
pub(super) struct Patience(Arc<Mutex<Delays>>);

type Delays = BTreeMap<(EntityId, String), (rt::Instant, rt::Instant)>;

impl Patience {
    fn delays(&self) -> MutexGuard<'_, Delays> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// It has just said so. Whether it is asked again.
    fn lasts(&self, member: EntityId, fold: &str) -> bool {
        let (mut delays, now) = (self.delays(), rt::now());
        delays.retain(|_, (_, last)| now < *last + ANEW || net_proto::planted!(AbsenceCounts));
        let (first, last) = delays.entry((member, fold.into())).or_insert((now, now));
        *last = now;
        now < *first + MAKING
    }

    /// It has said something else, or is not heard.
    fn renew(&self, member: EntityId, fold: &str) {
        if !net_proto::planted!(AbsenceCounts) {
            self.delays().remove(&(member, fold.into()));
        }
    }
}

/// Asks for a snapshot, until this is dropped.
pub(super) struct Rescue {
    task: rt::Task<()>,
    /// Closed when it is over.
    asking: Receiver<()>,
}

impl Rescue {
    /// For a snapshot of this fold that has records at these positions. What comes of it is offered as any other; else `in_vain` is called.
    /// If the `last` one has only just ended so, the programs have had their time to open the fold.
    pub fn begin(
        mesh: &Mesh,
        shelf: &Shelf,
        (fold, positions, takes_any): Lack<'_>,
        patience: Patience,
        last: Option<rt::Instant>,
        in_vain: impl FnOnce() + Send + 'static,
    ) -> Self {
        let (mesh, group, lost) = (mesh.clone(), shelf.group.clone(), shelf.losses(fold));
        let (fold, (is_asking, asking)) = (fold.to_string(), async_channel::bounded(1));
        let task = rt::spawn(async move {
            tracing::warn!(%fold, ?positions, "records are gone, and no snapshot has them: the members that compute this state are asked for one");
            let patience = if net_proto::planted!(PatienceAnew) { Patience::default() } else { patience };
            let (wished, patience) = ((fold.as_str(), &positions), Some(&patience));
            let mut until = last.filter(|last| rt::now() < *last + OPENING);
            loop {
                let answers = round(&mesh, &group, wished, &lost, patience).await;
                if answers.contains(&Answer::Yes) {
                    return rt::sleep(TELLING).await;
                }
                if until.is_none() || answers.contains(&Answer::Later) {
                    until = Some(rt::now() + OPENING);
                }
                if until <= Some(rt::now()) {
                    if takes_any && has_any(&mesh, &group, wished, patience).await {
                        return rt::sleep(TELLING).await;
                    }
                    drop(is_asking);
                    return in_vain();
                }
                rt::sleep(AGAIN).await;
            }
        });
        Self { task, asking }
    }

    /// For a fold that is new, or was forgotten, and lacks records which this copy has removed. Nobody is waited for who is away.
    pub fn once(
        mesh: &Mesh,
        shelf: &Shelf,
        (fold, positions, takes_any): Lack<'_>,
        patience: Patience,
    ) -> Self {
        let (mesh, group, lost, fold) =
            (mesh.clone(), shelf.group.clone(), shelf.losses(fold), fold.to_string());
        Self::spawn(async move {
            let (wished, patience) = ((fold.as_str(), &positions), Some(&patience));
            if round(&mesh, &group, wished, &lost, patience).await.contains(&Answer::Yes)
                || takes_any && has_any(&mesh, &group, wished, patience).await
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
                    round(&mesh, group, (&fold, &(1..group.gone() + 1)), &Losses::default(), None).await;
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

/// As long as its `patience` lasts, a member is asked again that cannot give a snapshot now.
async fn round(
    mesh: &Mesh,
    group: &Group,
    wished: (&str, &Range<u64>),
    lost: &Losses,
    patience: Option<&Patience>,
) -> Vec<Answer> {
    let mut asked = Vec::new();
    for member in group.status().members.iter().filter(|it| it.node != mesh.id()) {
        asked.push(ask(mesh, group, (member.node, member.votes), wished, lost, patience));
    }
    join_all(asked).await
}

/// Whether a member gives a snapshot that goes so far, even without these records.
async fn has_any(
    mesh: &Mesh,
    group: &Group,
    wished: (&str, &Range<u64>),
    patience: Option<&Patience>,
) -> bool {
    round(mesh, group, wished, &Losses::only(wished.1.clone()), patience).await.contains(&Answer::Yes)
}

/// Whether a member holds such a snapshot.
#[derive(PartialEq, Eq)]
enum Answer {
    Yes,
    No,
    /// It is a voter, and is not heard. Those are waited for, as they are for the record itself.
    Later,
}

async fn ask(
    mesh: &Mesh,
    group: &Group,
    (member, votes): (EntityId, bool),
    (fold, positions): (&str, &Range<u64>),
    lost: &Losses,
    patience: Option<&Patience>,
) -> Answer {
    let asked = async {
        let (log, mut pause) = (mesh.connect(member).await.ok()?.log(&group.name()), AGAIN);
        let may_pass = |why: &CallError| matches!(why.cause(), Cause::Refused(RemoteLog::STALLED, _));
        loop {
            match log.make_snapshot(fold, positions, lost).within(MAKING).await {
                Err(why) if !may_pass(&why) => return Some(Answer::No),
                Err(_) if patience.is_some_and(|it| it.lasts(member, fold)) => rt::sleep(pause).await,
                Err(_) => return None,
                Ok(_) => return Some(Answer::Yes),
            }
            pause = SOON.min(pause * 2);
        }
    };
    let is_silent = |now: &Status| !now.members.iter().any(|it| it.node == member && it.is_heard);
    let answer = match rt::first(group.until(is_silent), Box::pin(asked)).await {
        Ok(_) if votes => Answer::Later,
        Ok(_) => Answer::No,
        Err(Some(answer)) => answer,
        Err(None) => return Answer::No,
    };
    patience.inspect(|it| it.renew(member, fold));
    answer
}
