//! What the folder of a copy without records has left of an earlier one. No empty log is founded there: its states would replace those.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use net_proto::replica::{SNAPSHOTS, Saved};
use net_proto::storage::{StoreOp, Stored};
use net_shell::log::Group;
use net_shell::runtime::Runtime;
use net_shell::storage::state::Files;

use crate::{fold, rt};

/// After so long a folder is listed again that could not be.
const AGAIN: Duration = Duration::from_secs(1);
/// After each so many attempts it warns, from the second one on.
const WARNS: u64 = 60;

/// The folders for snapshots within that of a copy. `None`: the disk does not say.
fn folders(runtime: &dyn Runtime, copy: &Path) -> Option<Vec<String>> {
    let all = runtime.folders(copy).ok()?;
    Some(all.into_iter().filter(|name| name == SNAPSHOTS || name.starts_with(fold::FOLDER)).collect())
}

/// Whether the copy in this folder has to wait for [`look`] before it founds a log.
pub(super) fn may_exist(runtime: &dyn Runtime, copy: &Path) -> bool {
    folders(runtime, copy).is_none_or(|all| !all.is_empty())
}

/// Whether one of them has the file of a snapshot. `None`: the disk does not say.
async fn exist(runtime: &dyn Runtime, copy: &Path) -> Option<bool> {
    for name in folders(runtime, copy)? {
        let mut storage = runtime.storage(&copy.join(&name)).ok()?;
        let Stored::Names(files) = Files::new(&mut *storage).run(&name, StoreOp::List).await.ok()? else {
            return None;
        };
        let is_snapshot = |file: &String| match name.as_str() {
            SNAPSHOTS => Saved::in_file(file).is_some(),
            _ => file.bytes().all(|it| it.is_ascii_digit()),
        };
        if files.iter().any(is_snapshot) {
            return Some(true);
        }
    }
    Some(false)
}

/// Tells the copy, unless that has joined a log or has ended by then.
pub(super) async fn look(runtime: Arc<dyn Runtime>, copy: PathBuf, group: Group) {
    let found = async {
        for attempt in 0u64.. {
            if let Some(exist) = exist(&*runtime, &copy).await {
                return group.found_remains(exist);
            }
            if attempt % WARNS == 1 {
                tracing::warn!(folder = %copy.display(), "no log is founded while the snapshots here cannot be listed");
            }
            rt::sleep(AGAIN).await;
        }
    };
    _ = rt::first(group.until(|status| status.log.is_some()), found).await;
}
