//! Members compare their states. The log gives all the same records, but what comes of those is up to each program.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use net_proto::identity::EntityId;
use net_proto::replica::MemberStatus;
use net_shell::log::Group;

use super::{ReplicatedLog, operator};
use crate::fold::sample::{Sample, Source};
use crate::fold::{FoldError, Verdict};
use crate::log::Follower;
use crate::{Mesh, rt};

/// So long the other members have to answer; and then this one, for each answer.
const PATIENCE: Duration = Duration::from_secs(60);
/// After an update: before the first comparison, and before those that follow while one says nothing of some member.
const PAUSES: [Duration; 3] = [Duration::from_secs(10), Duration::from_secs(60), Duration::from_secs(600)];

type Verdicts = Vec<(EntityId, Verdict)>;

impl ReplicatedLog {
    /// Compares this node's state of the fold with this [name](crate::fold::Fold::NAME) with that of each other member, at equal
    /// positions; one that differs is also logged as an error. `None`: the fold is not open here, or ends meanwhile.
    ///
    /// It changes nothing, needs no majority, and the log goes on. Each member hashes its state, and this one takes a copy of its own. A member
    /// that lags is waited for, up to a minute. Dropping the future has no effect.
    pub async fn compare(&self, fold: &str) -> Option<Vec<(EntityId, Verdict)>> {
        compare(self.clone(), fold).await
    }
}

/// See [`ReplicatedLog::compare`]. It keeps neither the fold open nor the log.
pub(super) async fn compare(
    ReplicatedLog { log, group, mesh }: ReplicatedLog,
    fold: &str,
) -> Option<Verdicts> {
    let follower = log.follower(fold)?;
    drop(log);
    let verdicts = while_open(&follower, |source| judge(source, &mesh, &group, fold)).await??;
    for (member, _) in verdicts.iter().filter(|(_, verdict)| *verdict == Verdict::Different) {
        tracing::error!(
            log = %group.name(), %fold, %member,
            "the state differs from that of another member: choose the right one, and restore the others from its folder"
        );
    }
    Some(verdicts)
}

/// The answer to a member that compares. `None`: the fold is not open.
pub(super) async fn sample(log: ReplicatedLog, fold: &str, from: u64) -> Option<Result<Sample, FoldError>> {
    let follower = log.follower(fold)?;
    drop(log);
    while_open(&follower, |source| async move { source.sample(from).await }).await
}

/// For a fold that has found a snapshot of another version, as that is how most states come to differ.
pub(super) async fn after_update(mesh: Mesh, group: Group, fold: String) {
    let all = async {
        for pause in PAUSES {
            rt::sleep(pause).await;
            let verdicts = compare(operator::open(&mesh, &group.name())?, &fold).await?;
            verdicts.iter().find(|(_, it)| matches!(it, Verdict::Unknown(_)))?;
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
    rt::first(ends, Box::pin(work(follower.state.upgrade()?))).await.err()
}

async fn judge(source: Arc<dyn Source>, mesh: &Mesh, group: &Group, fold: &str) -> Option<Verdicts> {
    let mut reference = source.reference().await.ok()?;
    let (log, from, mut others) = (group.name(), reference.through(), group.status().members);
    others.retain(|it| it.node != mesh.id());
    let asked = Vec::from_iter(others.iter().map(|member| ask(mesh, member, (&log, fold), from)));
    let (mut verdicts, mut samples) = (Verdicts::new(), Vec::new());
    for (answer, member) in join_all(asked).await.into_iter().zip(&others) {
        match answer {
            Ok(sample) => samples.push((member.node, sample)),
            Err(verdict) => verdicts.push((member.node, verdict)),
        }
    }
    samples.sort_by_key(|(_, sample)| sample.through);
    for (done, (member, sample)) in samples.iter().enumerate() {
        let why = match rt::timeout(PATIENCE, reference.judge(*sample)).await {
            Ok(Ok((verdict, further))) => {
                verdicts.push((*member, verdict));
                reference = further;
                continue;
            }
            Ok(Err(why)) => why.to_string(),
            Err(_) => "the member that compares is too far behind".into(),
        };
        verdicts.extend(samples[done..].iter().map(|(member, _)| (*member, Verdict::Unknown(why.clone()))));
        break;
    }
    verdicts.sort_by_key(|(member, _)| *member);
    Some(verdicts)
}

async fn ask(
    mesh: &Mesh,
    member: &MemberStatus,
    (log, fold): (&str, &str),
    from: u64,
) -> Result<Sample, Verdict> {
    if !member.is_heard {
        return Err(Verdict::Unknown("that member is not heard".into()));
    }
    let peer = mesh.connect(member.node).await.map_err(|why| Verdict::Unknown(why.to_string()))?;
    let sample = peer.log(log).sample(fold, from).within(PATIENCE).await;
    sample.map_err(|why| Verdict::Unknown(why.to_string()))?.ok_or(Verdict::Closed)
}
