//! Losses of power that have not happened. A file is empty for less than a millisecond, and few crashes hit that; so the real machine
//! opens what each of them would have left, beside the run.

use net_proto::identity::EntityId;
use net_proto::log::Sizes;
use net_proto::replica::{Opening, Replicated, Voters};
use net_proto::time::Instant;

use super::disks::is_copy;
use super::marks::IMAGINED;
use crate::disk::{Disk, Image, Shared};
use crate::fleet::identity;
use crate::grammar::work::{Verdict, ms};
use crate::sometimes;
use crate::world::World;

/// The term of a copy with these files, the last position that it knows to be committed, and the last one that it has.
fn open<'a>(
    me: EntityId,
    files: impl Iterator<Item = (&'a String, &'a Shared)>,
) -> Result<(u64, u64, u64), String> {
    let disk = Disk::new(0, 0);
    files.for_each(|(name, bytes)| disk.put_shared(name, bytes.clone()));
    let (mut copy, mut holder) =
        (Replicated::new(me, Opening::Join(Voters::Any(3)), Sizes::default(), 1), disk.hold());
    while copy.copy().is_none()
        && let Some((ticket, op)) = copy.poll_store()
    {
        copy.handle_stored(Instant::ZERO, ticket, holder.run(op));
    }
    let status = copy.status();
    copy.failure().map_or(Ok((status.term, status.committed, copy.end())), |why| Err(why.to_string()))
}

/// Whether a copy knows as much with a new file of records, which is still empty, as it did without. And whether the records that this replaces
/// are given up already: else they would come back if it were lost.
fn remembers(me: EntityId, Image { files, new }: &Image) -> Verdict {
    let Some(Ok((term, committed, end))) = new.starts_with('0').then(|| open(me, files.iter())) else {
        return Ok(());
    };
    sometimes!(IMAGINED, term > 0);
    let first = new.split('-').nth(1).and_then(|it| u64::from_str_radix(it, 16).ok());
    if let Some(first) = first.filter(|first| *first <= end) {
        return Err(format!(
            "outage: {new} replaces the records from {first} on; if it is lost, they are back up to {end}"
        ));
    }
    let then = match open(me, files.iter().chain([(new, &Shared::default())])) {
        Ok(now) if now.0 >= term && now.1 >= committed => return Ok(()),
        Ok(now) => format!("has term {} and {} committed", now.0, now.1),
        Err(why) => format!("does not open: {why}"),
    };
    Err(format!(
        "outage: its disk has term {term} and {committed} committed; if the power fails while {new} is empty, it {then}"
    ))
}

/// From now on fails the run if a copy of any log does not. Only on a sound disk: another one may have a commit whose sync has
/// failed, and a new file is to hide that.
pub(in crate::grammar) fn guard(world: &mut World, is_sound: impl Fn(u32, &Disk) -> bool + 'static) {
    let (disks, seed) = (world.disks(), world.seed());
    for node in 0..world.len() as u32 {
        for disk in disks.of(node, is_copy) {
            let images = disk.images().into_iter().filter(|_| is_sound(node, &disk));
            let mut verdicts = images.map(|image| remembers(identity(seed, node).id(), &image));
            if let Some(what) = verdicts.find_map(Result::err) {
                world.fail(Some(node), what);
            }
        }
    }
    world.at(world.now() + ms(100), move |world| guard(world, is_sound));
}
