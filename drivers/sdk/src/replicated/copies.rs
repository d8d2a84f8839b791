//! The copies in a node's directory that are not open. The mesh is told of them from the start: who did not know of one would found a
//! second log of its name.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use net_proto::identity::EntityId;
use net_proto::log::Inspector;
use net_proto::mesh::index::Number;
use net_proto::storage::StoreOp;
use net_shell::storage::state::Files;

use crate::offers::CLOSED;
use crate::{Mesh, rt};

/// Where a node's directory has its copies.
const FOLDER: &str = "net-logs";
/// So long folders have to say what is in them, all together. One may lie on a disk of its own, which must not keep the node from starting.
const LISTING: Duration = Duration::from_secs(10);

/// The folder of a copy in this directory. Every file system keeps its name apart from all others.
pub(super) fn folder_of(dir: &Path, name: &str) -> PathBuf {
    dir.join(FOLDER).join(escaped(name))
}

fn escaped(name: &str) -> String {
    name.bytes().fold(String::new(), |mut folder, byte| {
        match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' => folder.push(byte.into()),
            _ => _ = write!(folder, "%{byte:02x}"),
        }
        folder
    })
}

/// The log whose copy a folder is for. None for `orders.old`, or whatever else an operator has put there.
fn name_of(folder: &str) -> Option<String> {
    let mut parts = folder.split('%');
    let mut bytes = Vec::from(parts.next()?);
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok().filter(|name| escaped(name) == folder)
}

/// The names of the logs that have a folder; `None` if the disk does not say.
fn names(mesh: &Mesh, dir: &Path) -> Option<Vec<String>> {
    let folders = mesh.inner.runtime.folders(&dir.join(FOLDER));
    let folders =
        folders.inspect_err(|why| tracing::warn!(%why, "the copies of replicated logs cannot be listed"));
    Some(folders.ok()?.iter().filter_map(|folder| name_of(folder)).collect())
}

/// Whether a folder has files of a log, or may have. One in which a node has only waited for the others has none.
async fn has_records(mesh: &Mesh, folder: &Path, until: rt::Instant) -> bool {
    let runtime = &*mesh.inner.runtime;
    if runtime.now() >= until {
        return true;
    }
    let Ok(mut storage) = runtime.storage(folder) else { return true };
    let mut files = Files::new(&mut *storage);
    let Ok(Ok(names)) = rt::first(files.run(FOLDER, StoreOp::List), rt::sleep_until(runtime, until)).await
    else {
        return true;
    };
    let mut inspector = Inspector::new(None, false);
    inspector.handle(Ok(names)).is_err() || inspector.files().next().is_some()
}

/// Tells the mesh of the copies that a node starts with.
pub(crate) async fn announce(mesh: &Mesh) {
    let Some(dir) = mesh.inner.hosts.dir() else { return };
    let (mut found, until) = (BTreeSet::new(), mesh.inner.runtime.now() + LISTING);
    let Some(names) = names(mesh, dir) else { return mesh.inner.replicas.doubt_closed() };
    for name in names {
        if has_records(mesh, &folder_of(dir, &name), until).await {
            found.insert(name);
        }
    }
    mesh.inner.replicas.find_closed(found);
}

/// Whether this node has a copy of a log that is not open here, whether its tags say so or not; or may have, as its disk does not say.
pub(super) async fn has_closed(mesh: &Mesh, name: &str) -> bool {
    look_again(mesh, vec![name.into()]).await;
    let is_said = mesh.inner.replicas.has_closed(name);
    let may_be_unsaid = !is_said && mesh.inner.replicas.has_dropped_closed();
    let Some(dir) = mesh.inner.hosts.dir().filter(|_| may_be_unsaid) else { return is_said };
    // To open the folder would make it.
    let Some(all) = names(mesh, dir) else { return true };
    all.iter().any(|it| it == name)
        && has_records(mesh, &folder_of(dir, name), mesh.inner.runtime.now() + LISTING).await
}

/// Takes back what this node says of these copies, if they are closed and have been removed.
async fn look_again(mesh: &Mesh, mut logs: Vec<String>) {
    logs.retain(|name| mesh.inner.replicas.has_closed(name));
    let Some(dir) = mesh.inner.hosts.dir().filter(|_| !logs.is_empty()) else { return };
    // To open the folder would make it.
    let Some(names) = names(mesh, dir) else { return };
    let until = mesh.inner.runtime.now() + LISTING;
    for name in logs {
        if !names.contains(&name) || !has_records(mesh, &folder_of(dir, &name), until).await {
            mesh.inner.replicas.lose_closed(&name);
        }
    }
}

/// The same now and then for all, in a task of its own.
pub(super) fn review(mesh: &Mesh) {
    let (mesh, logs) = (mesh.clone(), mesh.inner.replicas.closed_in_doubt());
    if !logs.is_empty() {
        drop(rt::spawn_on(mesh.rt(), async move { look_again(&mesh, logs).await }));
    }
}

/// Whether a node says that it has a copy which is not open.
pub(crate) fn is_closed(mesh: &Mesh, name: &str, node: EntityId) -> bool {
    let closed = Number::from_thousandths(1_000 * CLOSED);
    mesh.offer_of(node, &mesh.inner.replicas, name).and_then(|value| value.number()) == Some(closed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(feature = "tokio")]
    #[tokio::test]
    async fn a_node_that_could_not_list_its_copies_at_its_start_looks_again_when_it_is_asked() {
        let dir = std::env::temp_dir().join(format!("net-unlisted-{}", std::process::id()));
        let (copies, aside) = (dir.join(FOLDER), dir.join("aside"));
        let start = || Mesh::builder().bind("127.0.0.1:0").dir(&dir).start();
        let mesh = start().await.unwrap();
        mesh.log("orders").voters([mesh.id()]).open().await.unwrap().close().await;
        mesh.shutdown().await;

        std::fs::rename(&copies, &aside).unwrap();
        std::fs::write(&copies, "no folder").unwrap();
        let mesh = start().await.unwrap();
        assert!(has_closed(&mesh, "orders").await, "it may have any");
        std::fs::remove_file(&copies).unwrap();
        std::fs::rename(&aside, &copies).unwrap();
        assert_eq!([has_closed(&mesh, "orders").await, has_closed(&mesh, "other").await], [true, false]);
        mesh.shutdown().await;
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn only_the_folder_of_a_name_counts_for_it() {
        for name in ["orders", "Plant/7", "100 %", "größe"] {
            assert_eq!(name_of(&escaped(name)).as_deref(), Some(name));
        }
        for other in ["orders.old", "Orders", "%61", "a%2", "%2F", "%ff", "%ä1"] {
            assert_eq!(name_of(other), None);
        }
    }
}
