//! A state takes a snapshot of its own that cannot be read for one that a crash has torn, and goes on from an older one without a word. So no
//! other rule notices a program that writes such files. This reads each one that was just synced, in all logs of all scenarios.

use std::path::Path;

use net_proto::codec::Wire;
use net_proto::fold::Snapshot;

use super::disks::is_copy;
use crate::disk::Disk;
use crate::grammar::work::{Verdict, ms};
use crate::world::World;

fn is_of_fold(folder: &Path) -> bool {
    let name = folder.file_name().and_then(|it| it.to_str());
    name.is_some_and(|it| it.starts_with("fold-")) && folder.parent().is_some_and(is_copy)
}

/// A program that is killed may leave an empty one, which the next one syncs.
fn are_legible(disk: &Disk) -> Verdict {
    for name in disk.fresh().into_iter().filter(|_| disk.injured() == 0 && !disk.is_altered()) {
        let bytes = disk.content(&name).unwrap_or_default();
        if let Some(why) = Snapshot::decode_exact(&bytes).err().filter(|_| !bytes.is_empty()) {
            return Err(format!(
                "legible: a state has synced its snapshot {name}, which cannot be read: {why}"
            ));
        }
    }
    Ok(())
}

/// From now on fails the run for such a file on a sound disk.
pub(super) fn guard(world: &mut World) {
    for node in 0..world.len() as u32 {
        if let Err(what) = world.disks().of(node, is_of_fold).iter().try_for_each(are_legible) {
            world.fail(Some(node), what);
        }
    }
    world.at(world.now() + ms(100), guard);
}
