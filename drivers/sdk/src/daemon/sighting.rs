//! A standby daemon as others reach it: who runs it, and calls that count once although they are made at several of its members.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use net_proto::handover::DaemonId;
use net_proto::identity::EntityId;
use net_proto::mesh::index::{Capabilities, caps};
use net_proto::{pred, standby};

use super::DaemonError;
use super::orders::{ORDERS, Order, Outcome};
use crate::call::{Callee, FOLLOW, Ran};
use crate::{Call, CallError, Caller, Mesh, rt};

/// The header of a call that may be made again: its token, and a position that the log had reached before it began.
const ONCE: &str = "net-once";
/// How long a member has to answer, before it is looked whether another one has taken over.
const TRY: Duration = Duration::from_secs(2);

/// What the members of a standby daemon announce.
pub(super) fn tags(id: DaemonId) -> Capabilities {
    caps().tag(&format!("standby:{id}"))
}

/// The nodes in reach that announce that.
pub(super) fn members(mesh: &Mesh, id: DaemonId) -> Vec<EntityId> {
    let text = id.to_string();
    mesh.find_nodes(pred!(standby({ text }))).iter().map(|it| it.id).collect()
}

/// A member has said that it runs the daemon, or is known to lead its log.
pub(super) struct Sighting {
    pub(super) host: EntityId,
    pub(super) name: String,
    /// Its log had reached this position.
    pub(super) position: u64,
}

/// Asks all members of the standby daemon with this id at once, if there is one.
pub(super) async fn look(mesh: &Mesh, id: DaemonId) -> Option<Sighting> {
    let mut answers = FuturesUnordered::new();
    for node in members(mesh, id) {
        answers.push(Box::pin(ask(mesh, id, node)));
    }
    while let Some(answer) = answers.next().await {
        if answer.is_some() {
            return answer;
        }
    }
    None
}

/// Whoever may host the name could be a member of its log, and is believed.
async fn ask(mesh: &Mesh, id: DaemonId, host: EntityId) -> Option<Sighting> {
    let member = Callee::node(mesh, host, TRY).await?;
    let answer = member.call::<Outcome>(ORDERS, &Order::Find(id)).within(TRY).await;
    let Ok(Outcome::Leads(name, position)) = answer else { return None };
    let is_proven = standby::id(&mesh.mesh_id(), &name) == id && mesh.lets_host(host, &name).await;
    is_proven.then_some(Sighting { host, name, position })
}

/// Waits until another member than this one runs the daemon.
async fn until_succeeded(mesh: &Mesh, id: DaemonId, host: EntityId) {
    let (runtime, mut pause) = (&*mesh.inner.runtime, TRY);
    loop {
        rt::sleep_until(runtime, runtime.now() + pause).await;
        pause = match Box::pin(look(mesh, id)).await {
            Some(seen) if seen.host != host => return,
            Some(_) => TRY,
            None => FOLLOW.1,
        };
    }
}

/// One call, however often it is made.
pub(super) struct Once<'a> {
    mesh: &'a Mesh,
    id: DaemonId,
    token: [u8; 16],
    /// From the first time on that it may have run: the position that it named then, and how it failed.
    doubt: Mutex<Option<(u64, CallError)>>,
}

impl<'a> Once<'a> {
    pub(super) fn new(mesh: &'a Mesh, id: DaemonId) -> Self {
        Self { mesh, id, token: token(mesh), doubt: Mutex::new(None) }
    }

    fn doubt(&self) -> MutexGuard<'_, Option<(u64, CallError)>> {
        self.doubt.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes it at this host, within the time that is left. `position` is that of the sighting, if the daemon has a standby. `Ok(None)`: it may
    /// have run, and is to be made again. Not so while the host is only slow: the call would lose its turn there, and all that has travelled.
    pub(super) async fn make(
        &self,
        call: Call<Vec<u8>>,
        (host, name): (EntityId, String),
        position: Option<u64>,
        left: Duration,
    ) -> Result<Option<Vec<u8>>, CallError> {
        let Some(position) = position else { return call.within(left).await.map(Some) };
        let since = self.doubt().as_ref().map_or(position, |(since, _)| *since);
        let header = [&self.token[..], &since.to_le_bytes()].concat();
        let made = call.header(ONCE, header).within(left).into_future();
        let answer = match rt::first(made, until_succeeded(self.mesh, self.id, host)).await {
            Ok(answer) => answer,
            Err(()) => Err(CallError::unanswered(&name, host)),
        };
        match answer {
            Err(error) if error.ran() == Ran::Maybe => {
                *self.doubt() = Some((since, error));
                Ok(None)
            }
            answer => answer.map(Some),
        }
    }

    /// What its caller hears when it has failed so in the end: never that nothing happened, if something may have.
    pub(super) fn failed(&self, why: DaemonError) -> DaemonError {
        let has_run = matches!(&why, DaemonError::Call(error) if error.ran() == Ran::Yes);
        let doubt = self.doubt().take().filter(|_| !has_run);
        doubt.map_or(why, |(_, error)| error.into())
    }
}

fn token(mesh: &Mesh) -> [u8; 16] {
    mesh.inner.runtime.entropy().first_chunk().copied().unwrap_or_default()
}

/// A call that has come to a member, as the log has it. One without the header is made only this once.
pub(super) fn call_of(mesh: &Mesh, caller: &Caller) -> standby::Call {
    let said = caller.header(ONCE).and_then(|header| {
        let (token, since) = header.split_first_chunk::<16>()?;
        Some((*token, u64::from_le_bytes(since.try_into().ok()?)))
    });
    let (token, since) = said.unwrap_or_else(|| (token(mesh), u64::MAX));
    standby::Call { from: caller.id(), token, since }
}
