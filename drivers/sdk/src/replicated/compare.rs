//! Members compare their states. The log gives all the same records, but what comes of those is up to each program.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use net_proto::identity::EntityId;
use net_proto::replica::MemberStatus;
use net_shell::log::Group;

use super::{ReplicatedLog, open_copy};
use crate::fold::sample::{Sample, Source, source_of};
use crate::fold::{FoldError, Verdict};
use crate::log::Follower;
use crate::{Mesh, rt};

/// So long another member has to answer; and then this one, to come as far.
const PATIENCE: Duration = Duration::from_secs(60);
/// After an update: the pause before the first comparison. Each further one is twice as long,
const PAUSE: Duration = Duration::from_secs(10);
/// and so many take about a day.
const ROUNDS: u32 = 13;

type Verdicts = Vec<(EntityId, Verdict)>;

impl ReplicatedLog {
    /// Compares this node's state of the fold with this [name](crate::fold::Fold::NAME) with that of each other member, at equal
    /// positions; what differs is also logged. Learners that are away are left out. `None`: the fold is not open here, or ends meanwhile.
    ///
    /// It changes nothing, needs no majority, and the log goes on. One member after the other hashes its state, and this one takes a copy of its own;
    /// so calls wait for each other. A member that lags is waited for, up to a minute. Dropping the future has no effect.
    pub async fn compare(&self, fold: &str) -> Option<Vec<(EntityId, Verdict)>> {
        compare(self.clone(), fold, &[]).await
    }
}

/// See [`ReplicatedLog::compare`], without the members that are `done`. It keeps neither the fold open nor the log.
pub(super) async fn compare(
    ReplicatedLog { log, group, mesh }: ReplicatedLog,
    fold: &str,
    done: &[EntityId],
) -> Option<Verdicts> {
    let (follower, turn) = (log.follower(fold)?, log.shelf()?.comparing.clone());
    drop(log);
    while_open(&follower, |source| async move {
        // A fold that still waits for its state must not keep the turn from others.
        source.computed().await;
        let _turn = turn.lock().await;
        let (log, mut others, mut verdicts) = (group.name(), group.status().members, Verdicts::new());
        others.retain(|it| it.node != mesh.id() && (it.votes || it.is_heard) && !done.contains(&it.node));
        others.sort_by_key(|it| it.node);
        for other in others {
            let verdict = judge(source.clone(), &mesh, &other, (&log, fold)).await;
            let (member, verdict) = (other.node, verdict.unwrap_or_else(|why| Verdict::Unknown(why.to_string())));
            match verdict {
                Verdict::Different => tracing::error!(
                    %log, %fold, %member,
                    "the state differs from that of another member: see \"When states differ\" in the guide"
                ),
                Verdict::Reordered => tracing::warn!(
                    %log, %fold, %member,
                    "the state has another order than that of another member: unless that is of a `HashSet`, they differ"
                ),
                _ => {}
            }
            verdicts.push((member, verdict));
        }
        verdicts
    })
    .await
}

/// The answer to a member that compares. `None`: the fold is not open.
pub(super) async fn sample(log: ReplicatedLog, fold: &str, from: u64) -> Option<Result<Sample, FoldError>> {
    let follower = log.follower(fold)?;
    drop(log);
    while_open(&follower, |source| async move { source.sample(from).await }).await
}

/// For a fold that has found a snapshot of another version, as that is how most states come to differ. The others may be updated later.
pub(super) async fn after_update(mesh: Mesh, group: Group, fold: String) {
    let all = async {
        let mut done = Vec::new();
        for round in 0..ROUNDS {
            rt::sleep(PAUSE * (1 << round)).await;
            let verdicts = compare(open_copy(&mesh, &group.name())?, &fold, &done).await?;
            let is_final =
                |it: &Verdict| matches!(it, Verdict::Same | Verdict::Reordered | Verdict::Different);
            done.extend(verdicts.iter().filter(|(_, it)| is_final(it)).map(|(member, _)| *member));
            if verdicts.iter().all(|(_, it)| is_final(it)) {
                break;
            }
        }
        Some(())
    };
    _ = rt::first(group.closed(), Box::pin(all)).await;
}

async fn while_open<W: Future>(
    follower: &Follower,
    work: impl FnOnce(Arc<dyn Source>) -> W,
) -> Option<W::Output> {
    let ends = rt::first(follower.wanted.recv(), follower.running.recv());
    rt::first(ends, Box::pin(work(source_of(follower)?))).await.err()
}

async fn judge(
    source: Arc<dyn Source>,
    mesh: &Mesh,
    other: &MemberStatus,
    (log, fold): (&str, &str),
) -> Result<Verdict, Box<dyn Error + Send + Sync>> {
    if !other.is_heard {
        return Err("that member is not heard".into());
    }
    let log = mesh.connect(other.node).await?.log(log);
    let reference = source.reference().await?;
    let call = log.sample(fold, reference.through()).within(PATIENCE);
    let Some(sample) = call.await? else { return Ok(Verdict::Closed) };
    let verdict = rt::timeout(PATIENCE, reference.judge(sample)).await;
    Ok(verdict.map_err(|_| "the member that compares is too far behind")??)
}
