//! What each node with a directory does for those who [found](super::founding) a log: it notes who asks about a name,
//! and tells the next one. A note stands in for a tag that is still on its way.

use std::sync::{Arc, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use net_proto::identity::EntityId;
use net_proto::mesh::Known;
use net_proto::mesh::index::Number;

use super::{ASKED, MAX_NAME, copies, open_copy};
use crate::call::Cause;
use crate::founders::{Note, Notes};
use crate::mesh::Inner;
use crate::{Caller, Mesh, Refused, Result, rt};

const SERVICE: &str = "net/log/witness";
/// So many questions are answered at a time; others wait.
const ROOM: u32 = 64;
/// Between two looks at the notes, while there are any.
const LOOK: Duration = Duration::from_secs(1);

/// What a node says of a name.
#[derive(Default)]
pub(super) struct Word {
    /// It has that log open itself, or a copy of it.
    pub(super) takes_part: bool,
    /// Those that it has noted; and itself if it has a copy, as its tag may be missing.
    pub(super) noted: Vec<EntityId>,
}

/// Has a node answer as a witness.
pub(crate) async fn serve(mesh: &Mesh) -> Result<()> {
    let node = Arc::downgrade(&mesh.inner);
    let answer = move |caller: Caller, asked: Vec<u8>| {
        let mesh = node.upgrade().map(|inner| Mesh { inner });
        async move {
            let mesh = mesh.ok_or_else(|| Refused::new("the node ends"))?;
            let (founds, name) = read(&asked).ok_or_else(|| Refused::new("no name of a log"))?;
            let word = say(&mesh, caller.id(), name, founds).await;
            let noted = word.noted.iter().flat_map(|id| id.0);
            Ok([u8::from(word.takes_part)].into_iter().chain(noted).collect::<Vec<u8>>())
        }
    };
    let served = mesh.serve_bytes(SERVICE, answer).limit(ROOM).repeatable().own().await?;
    _ = mesh.inner.witness.set(served);
    Ok(())
}

/// Whether a node's tag makes others wait for it. That of a reader does not, and may be from before it became a voter.
pub(super) fn is_announced(mesh: &Mesh, name: &str, node: EntityId) -> bool {
    mesh.offer_of(node, &mesh.inner.replicas, name)
        .is_some_and(|value| value.number() != Some(Number::default()))
}

/// Whether there is no way to a member of the mesh. The index forgets such a one if it has no tags.
pub(super) fn is_lost(known: &Known, id: &EntityId) -> bool {
    known.index.has_lost(id)
        || known.node(id).is_some() && !known.routes.reaches(id) && known.index.caps(id).is_none()
}

fn notes(mesh: &Mesh) -> MutexGuard<'_, Notes> {
    mesh.inner.founders.lock().unwrap_or_else(PoisonError::into_inner)
}

fn read(asked: &[u8]) -> Option<(bool, &str)> {
    let (founds, name) = asked.split_first().filter(|(_, name)| name.len() <= MAX_NAME)?;
    Some((*founds == 1, str::from_utf8(name).ok()?))
}

/// Asks a node, which may be this one. `founds`: this one is to be noted. `None`: there is no answer.
pub(super) async fn ask(mesh: &Mesh, id: EntityId, name: &str, founds: bool) -> Option<Word> {
    if id == mesh.id() {
        return Some(say(mesh, id, name, founds).await);
    }
    let asked = [&[u8::from(founds)], name.as_bytes()].concat();
    let answer = match mesh.connect(id).await.ok()?.call_bytes(SERVICE, asked).await {
        // One with a directory is starting or ending, and may have a copy.
        Err(error) if *error.cause() == Cause::NotFound => {
            let lasts = mesh.inner.known.read(|known| known.node(&id).is_some_and(|node| node.lasts));
            return (!lasts).then(Word::default);
        }
        answer => answer.ok()?,
    };
    let (takes_part, noted) = answer.split_first()?;
    let noted = noted.as_chunks().0.iter().take(ASKED).copied().map(EntityId).collect();
    Some(Word { takes_part: *takes_part == 1, noted })
}

/// Who may not host the name is not noted, and learns nothing.
async fn say(mesh: &Mesh, by: EntityId, name: &str, founds: bool) -> Word {
    if !mesh.lets_host(by, name).await {
        return Word::default();
    }
    let is_closed = open_copy(mesh, name).is_none() && copies::has_closed(mesh, name).await;
    let open = open_copy(mesh, name).map(|log| log.status());
    let has_copy = is_closed || open.as_ref().is_some_and(|status| status.log.is_some());
    let itself = (has_copy && !net_proto::planted!(WitnessHidesCopy)).then(|| mesh.id());
    let has_tag = is_announced(mesh, name, by);
    let mut notes = notes(mesh);
    if founds {
        if notes.0.is_empty() {
            drop(rt::spawn_on(mesh.rt(), look_after(Arc::downgrade(&mesh.inner))));
        }
        notes.add(by, name, Note::new(has_tag));
    }
    let noted = notes.0.iter().filter(|(id, names)| **id != by && names.contains_key(name));
    let noted = itself.into_iter().chain(noted.map(|(id, _)| *id));
    Word { takes_part: is_closed || open.is_some(), noted: noted.take(ASKED).collect() }
}

/// Removes the notes that are not needed any more, until there is none.
async fn look_after(node: Weak<Inner>) {
    let Some(runtime) = node.upgrade().map(|node| node.runtime.clone()) else { return };
    loop {
        rt::sleep_until(&*runtime, runtime.now() + LOOK).await;
        let Some(mesh) = node.upgrade().map(|inner| Mesh { inner }) else { return };
        let mut notes = notes(&mesh);
        notes.0.retain(|id, names| {
            let is_lost = mesh.inner.known.read(|known| is_lost(known, id));
            names.retain(|name, note| note.stays(is_announced(&mesh, name, *id), is_lost));
            !names.is_empty()
        });
        if notes.0.is_empty() {
            return;
        }
    }
}
