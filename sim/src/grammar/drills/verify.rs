//! What `net log verify` does with the folder of a copy. It has to pass each one that was closed on a sound disk.

use net_proto::log::{Inspector, Part};
use net_proto::replica::{Missing, is_gap};
use net_proto::storage::{StoreOp, Stored};

use crate::disk::Disk;
use crate::grammar::work::Verdict;

/// `snapshots` are the names in the folder with those.
pub(super) fn verify(folder: &Disk, snapshots: &[String]) -> Verdict {
    let (mut inspector, mut lost) = (Inspector::new(None, false), Vec::new());
    while folder.names().iter().any(|name| name.starts_with('0')) {
        let stored = match inspector.ask() {
            StoreOp::Read { file, offset, .. } => Stored::Data(
                folder.content(&file).unwrap_or_default().into_iter().skip(offset as usize).collect(),
            ),
            _ => Stored::Names(folder.names()),
        };
        let found =
            inspector.handle(Ok(stored)).map_err(|why| format!("verified: a copy is no log: {why}"))?;
        for part in found.parts {
            if let Part::Lost { positions, .. } = part {
                lost.push(positions);
            }
        }
        if found.is_end {
            break;
        }
    }
    lost.retain(|positions| !is_gap(positions, &inspector));
    let missing = Missing::of(&inspector, snapshots);
    if lost.is_empty() && missing == Missing::default() {
        return Ok(());
    }
    Err(format!("verified: a copy that was closed seems to lack {lost:?} and {missing:?}"))
}
