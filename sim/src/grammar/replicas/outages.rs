//! Losses of power that have not happened. A file is empty for less than a millisecond, and few crashes hit that; so the real machine
//! opens what each of them would have left, beside the run.

use net_proto::identity::EntityId;
use net_proto::log::Sizes;
use net_proto::replica::{Opening, Replicated, Voters};
use net_proto::time::Instant;

use super::marks::IMAGINED;
use super::truth::Truth;
use crate::disk::{Disk, Image};
use crate::grammar::work::{Verdict, ms};
use crate::sometimes;
use crate::world::World;

/// The term of a copy with these files, and the last position that it knows to be committed.
fn open<'a>(
    me: EntityId,
    files: impl Iterator<Item = (&'a String, &'a Vec<u8>)>,
) -> Result<(u64, u64), String> {
    let disk = Disk::new(0, 0);
    files.for_each(|(name, bytes)| disk.put(name, bytes));
    let (mut copy, mut holder) =
        (Replicated::new(me, Opening::Join(Voters::Any(3)), Sizes::default(), 1), disk.hold());
    while copy.copy().is_none()
        && let Some((ticket, op)) = copy.poll_store()
    {
        copy.handle_stored(Instant::ZERO, ticket, holder.run(op));
    }
    let status = copy.status();
    copy.failure().map_or(Ok((status.term, status.committed)), |why| Err(why.to_string()))
}

/// Whether a copy knows as much with a new file of records, which is still empty, as it did without.
pub(in crate::grammar) fn remembers(me: EntityId, Image { files, new }: &Image) -> Verdict {
    let Some(Ok((term, committed))) = new.starts_with('0').then(|| open(me, files.iter())) else {
        return Ok(());
    };
    sometimes!(IMAGINED, term > 0);
    let then = match open(me, files.iter().chain([(new, &Vec::new())])) {
        Ok(now) if now.0 >= term && now.1 >= committed => return Ok(()),
        Ok(now) => format!("has term {} and {} committed", now.0, now.1),
        Err(why) => format!("does not open: {why}"),
    };
    Err(format!(
        "outage: its disk has term {term} and {committed} committed; if the power fails while {new} is empty, it {then}"
    ))
}

/// From now on fails the run if a copy does not. Only on a sound disk: another one may have a commit whose sync has
/// failed, and a new file is to hide that.
pub(super) fn guard(world: &mut World, truth: Truth, folders: Vec<[Disk; 2]>) {
    for (node, disks) in (0..).zip(&folders) {
        let images = disks
            .iter()
            .flat_map(Disk::images)
            .filter(|_| truth.of(node, |it| !it.is_damaged && !it.may_fail));
        if let Some(what) = images.map(|image| remembers(truth.id(node), &image)).find_map(Result::err) {
            world.fail(Some(node), what);
        }
    }
    world.at(world.now() + ms(100), move |world| guard(world, truth, folders));
}
