//! A member gives its open state to another one, whose own lacks records. That goes from memory to memory: it waits for no disk, and no
//! snapshot that members pass on can overtake it.

use std::time::Duration;

use async_channel::Sender;
use net_proto::codec::Wire;
use net_proto::fold::Snapshot;
use net_proto::identity::EntityId;
use net_shell::log::Group;

use super::ReplicatedLog;
use crate::fold::sample::source_of;
use crate::log::shelf::Part;
use crate::{Items, Mesh, Refused, rt};

/// The service of each node that has opened a replicated log. Its items are the pieces of a snapshot.
pub(super) const SERVICE: &str = "net/log/state";
/// A copy gives so many states at a time.
pub(super) const AT_ONCE: usize = 2;
/// Bytes of a piece, at most.
const PIECE: usize = 64 << 10;
/// So long a member may take for the next piece of a head,
const SOON: Duration = Duration::from_secs(10);
/// and for that of a state, which it has to encode first. The other one has as long to take it.
const STALL: Duration = Duration::from_secs(120);

/// Sends that part of a snapshot of this fold, if the other end is a member.
pub(super) async fn give(log: ReplicatedLog, fold: &str, part: Part, items: Items) -> Result<(), Refused> {
    let (status, caller) = (log.status(), items.peer().id());
    let is_member = status.members.iter().any(|it| it.node == caller) && !status.strangers.contains(&caller);
    let number = status.log.filter(|_| is_member).ok_or_else(Refused::not_allowed)?;
    let source = log.follower(fold).as_ref().and_then(source_of);
    let places = log.shelf().filter(|_| part == Part::All).map(|shelf| &shelf.giving);
    let _place = places.map(|it| it.try_acquire_arc().ok_or_else(Refused::busy)).transpose()?;
    // Nothing is to stay open for this.
    drop(log);
    let bytes = async move {
        let snapshot = source?.snapshot(part, number).await?;
        rt::blocking(move || snapshot.to_vec()).await.ok()
    };
    let bytes = bytes.await.ok_or_else(|| Refused::new("this node has no such state now"))?;
    for piece in bytes.chunks(PIECE.min(items.max_item())) {
        rt::timeout(STALL, items.send_bytes(piece)).await.map_err(|_| Refused::new("it is not read"))??;
    }
    Ok(())
}

/// Answers [`Ask::State`](crate::log::shelf::Ask::State), for as long as somebody waits.
pub(super) async fn fetch(
    mesh: Mesh,
    group: Group,
    member: EntityId,
    fold: String,
    part: Part,
    answer: Sender<Snapshot>,
) {
    if member == mesh.id() {
        return;
    }
    let fetched = async {
        let peer = rt::timeout(SOON, mesh.connect(member)).await.ok()?.ok()?;
        let call = peer.call::<()>(SERVICE, &(group.name(), &fold, part)).items::<()>().await.ok()?;
        call.end();
        let (mut bytes, limit) = (Vec::new(), if part == Part::Head { SOON } else { STALL });
        while let Some(piece) = rt::timeout(limit, call.next_bytes()).await.ok()?.ok()? {
            bytes.extend_from_slice(&piece);
        }
        rt::blocking(move || Snapshot::decode_exact(&bytes).ok()).await.ok()?
    };
    if let Err(Some(snapshot)) = rt::first(answer.closed(), Box::pin(fetched)).await
        && group.status().log == Some(snapshot.log)
    {
        _ = answer.try_send(snapshot);
    }
}
