//! Losses of power that have not happened. A file is empty for less than a millisecond, the next commit follows a removal as soon, and few
//! crashes hit that; so the real machine opens what each of them would have left, beside the run.

use net_proto::identity::EntityId;
use net_proto::log::Sizes;
use net_proto::replica::{Opening, Replicated, Voters};
use net_proto::time::Instant;

use super::disks::is_copy;
use super::marks::{IMAGINED, SHORTENED};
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
fn remembers(me: EntityId, Image { files, name: new }: &Image) -> Verdict {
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

/// Whether a copy knows as much without its oldest file of records, which it removes, as it did with that.
fn does_without(me: EntityId, Image { files, name: old }: &Image) -> Verdict {
    let is_oldest = files.keys().find(|name| name.starts_with('0')) == Some(old);
    let Some(Ok((term, committed, end))) = is_oldest.then(|| open(me, files.iter())) else { return Ok(()) };
    sometimes!(SHORTENED, term > 0);
    let then = match open(me, files.iter().filter(|(name, _)| *name != old)) {
        Ok(now) if now.0 >= term && now.1 >= committed && now.2 >= end => return Ok(()),
        Ok(now) => format!("has term {}, {} committed and records up to {}", now.0, now.1, now.2),
        Err(why) => format!("does not open: {why}"),
    };
    Err(format!(
        "outage: its disk has term {term}, {committed} committed and records up to {end}; if the power fails as {old} is removed, it {then}"
    ))
}

/// From now on fails the run if a copy of any log does not. Only on a sound disk: another one may have a commit whose sync has
/// failed, and a new file is to hide that.
pub(in crate::grammar) fn guard(world: &mut World, is_sound: impl Fn(u32, &Disk) -> bool + 'static) {
    let (disks, seed) = (world.disks(), world.seed());
    for node in 0..world.len() as u32 {
        for disk in disks.of(node, is_copy) {
            let images = disk.images().into_iter().filter(|_| is_sound(node, &disk));
            let mut verdicts = images.map(|image| {
                let rule = if image.files.contains_key(&image.name) { does_without } else { remembers };
                rule(identity(seed, node).id(), &image)
            });
            if let Some(what) = verdicts.find_map(Result::err) {
                world.fail(Some(node), what);
            }
        }
    }
    world.at(world.now() + ms(100), move |world| guard(world, is_sound));
}
