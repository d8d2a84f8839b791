//! Questions to another host, and images on their way there.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_channel::Sender;
use net_proto::authority::Right;
use net_proto::codec::Wire;
use net_proto::exchange::List;
use net_proto::handover::{
    Answer, DaemonId, Failure, MAX_BATCH, Offer, Progress, Refusal, Request, SERVICE, batch, changed,
};
use net_proto::identity::EntityId;

use super::DaemonError;
use crate::Mesh;
use crate::call::{Call, CallError, Callee, Cause, Portion};
use crate::hosts::Blob;
use crate::rt::Instant;

/// How long a host has to answer, and as long to be reached before;
pub(super) const SOON: Duration = Duration::from_secs(5);
/// and to answer when it gets chunks: it may have to wait for those whom the daemon reads.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// How long a node has to say what it knows of a daemon, or to be reached.
pub(super) const QUICKLY: Duration = Duration::from_secs(2);
/// Nodes that are asked at a time.
pub(super) const AT_ONCE: usize = 16;
/// While a new owner does not take a daemon, others are asked about it: first after so long, and then so often.
const OVERDUE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(30));

/// Asks a host once.
pub(super) async fn ask(
    mesh: &Mesh,
    to: EntityId,
    request: &Request,
    within: Duration,
) -> Result<Answer, Failure> {
    let host = Callee::node(mesh, to, within.min(SOON)).await.ok_or(Failure::Unreachable)?;
    answer_of(call(&host, request, within).await)
}

fn call(host: &Callee, request: &Request, within: Duration) -> Call<Vec<u8>> {
    host.call_bytes(SERVICE, request.to_vec()).within(within)
}

fn answer_of(outcome: Result<Vec<u8>, CallError>) -> Result<Answer, Failure> {
    match outcome {
        Ok(answer) => Answer::decode_exact(&answer).map_err(|why| Refusal::Cannot(why.to_string()).into()),
        Err(error) => Err(match error.cause() {
            Cause::NotFound => Refusal::NoKind.into(),
            Cause::Busy(_) => Refusal::Busy.into(),
            Cause::NoGrant(..) => Refusal::NoRight(SERVICE.into()).into(),
            Cause::Refused(_, why) => Refusal::Cannot(why.clone()).into(),
            _ => Failure::Unreachable,
        }),
    }
}

/// Offers a daemon to a node, if that may have it.
pub(super) async fn offer(mesh: &Mesh, to: EntityId, offer: Offer) -> Result<Answer, Failure> {
    // Only a peer shows its grants.
    Callee::node(mesh, to, SOON).await.ok_or(Failure::Unreachable)?;
    if !matches!(mesh.may(to, Right::Host, offer.chain.name()).await, Ok(Ok(_))) {
        return Err(Failure::Barred);
    }
    ask(mesh, to, &Request::Offer(offer), SOON).await
}

/// What has travelled in a move.
#[derive(Default)]
struct Carried {
    /// The chunks of the last image that arrived.
    there: List,
    bytes: u64,
    /// The target, if it has taken the last chunks.
    host: Option<Callee>,
    /// When others are to be asked next.
    due: Option<Instant>,
}

/// Brings the images of one move to its target.
#[derive(Clone, Default)]
pub(super) struct Courier {
    carried: Arc<Mutex<Carried>>,
    /// Who hears how far it is.
    tells: Option<Sender<Result<Progress, DaemonError>>>,
}

impl Courier {
    pub(super) fn new(tells: Sender<Result<Progress, DaemonError>>) -> Self {
        Self { carried: Arc::default(), tells: Some(tells) }
    }

    fn carried(&self) -> MutexGuard<'_, Carried> {
        self.carried.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The target. One that has just taken chunks is not looked for again: the daemon may be waiting.
    async fn host(&self, mesh: &Mesh, to: EntityId) -> Result<Callee, Failure> {
        let known = self.carried().host.take();
        match known {
            Some(host) => Ok(host),
            None => Callee::node(mesh, to, SOON).await.ok_or(Failure::Unreachable),
        }
    }

    /// What it has answered.
    fn heard(&self, host: Callee, outcome: Result<Vec<u8>, CallError>) -> Result<Answer, Failure> {
        let answer = answer_of(outcome)?;
        if matches!(answer, Answer::Lacks(_) | Answer::Ready(_)) {
            self.carried().host = Some(host);
        }
        Ok(answer)
    }

    /// The target has not taken what it was given. Whether it is time to ask others what has become of that.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        let mut carried = self.carried();
        let is_due = *carried.due.get_or_insert(now + OVERDUE.0) <= now;
        if is_due {
            carried.due = Some(now + OVERDUE.1);
        }
        is_due
    }

    /// Asks the target once.
    pub(super) async fn ask(&self, mesh: &Mesh, to: EntityId, request: &Request) -> Result<Answer, Failure> {
        let host = self.host(mesh, to).await?;
        let outcome = call(&host, request, SOON).await;
        self.heard(host, outcome)
    }

    /// Sends what the target does not have of an image: without being asked what was not in the last one, so that a small change takes one
    /// round trip.
    pub(super) async fn carry(
        &self,
        mesh: &Mesh,
        (to, attempt): (EntityId, u64),
        daemon: DaemonId,
        Blob { list, bytes }: &Blob,
    ) -> Result<Answer, Failure> {
        let there = std::mem::take(&mut self.carried().there);
        let mut lacks = changed(&there, list);
        let mut most = usize::MAX;
        let portion = Portion::new(MAX_BATCH);
        loop {
            let (host, mut size) = (self.host(mesh, to).await?, 0_usize);
            let send = |room: usize| {
                let chunks = batch(list, bytes, lacks.iter().copied(), room);
                size = chunks.iter().map(|(_, chunk)| chunk.len()).sum();
                call(&host, &Request::Image { daemon, attempt, list: list.clone(), chunks }, PATIENCE)
            };
            let outcome = portion.call(send).await;
            let answer = self.heard(host, outcome)?;
            let mut carried = self.carried();
            carried.bytes += size as u64;
            if let Some(tells) = &self.tells {
                _ = tells.try_send(Ok(Progress::Transfer { sent: carried.bytes, size: list.size() }));
            }
            match answer {
                // Who lacks as much as before would do so for ever.
                Answer::Lacks(items) if items.len() < most => (most, lacks) = (items.len(), items),
                answer => {
                    carried.there = list.clone();
                    return Ok(answer);
                }
            }
        }
    }
}
