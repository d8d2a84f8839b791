//! What a daemon remembers of its sources: enough to take no event twice, and to tell of each that it may have missed.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::fields::{count, read_position, text, write_position};
use crate::authority::covers;
use crate::bus::Position;
use crate::bus::mesh::MAX_NAME;
use crate::codec::{BufferTooSmall, DecodeError, Reader, Writer};
use crate::identity::EntityId;

/// Sources that a daemon remembers. Those that have left make room for others. The inputs of a standby come on top.
pub const MAX_SOURCES: usize = 1024;
/// Lives of one source that it remembers: its positions have another major part in each.
pub const MAX_LIVES: usize = 8;
/// In the flags of a source: the life that it awaits follows.
const AWAITS: u8 = 4;

/// What a daemon gets events from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Source {
    /// The node that keeps them.
    pub by: EntityId,
    /// The name of the channel or log, at most 64 bytes.
    pub name: String,
    /// Which names of it are read, likewise: who reads two of them in turn has a place in each.
    pub part: String,
}

/// What became of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It is read from now on.
    Joined,
    /// It was read up to a position. The event there has this stamp, in nanoseconds since 1970; 0: none.
    Reached(u64),
    /// It is not read any more, and the daemon has heard of what it may have missed.
    Left,
    /// The life that it [awaited](Cursors::awaiting) has not come, and the daemon has heard of that.
    Missed,
}

/// Where a daemon stands in one source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Place {
    /// It has not left.
    is_open: bool,
    /// A host had more of it than the daemon dealt with there, and nothing of it has come since. Only one that is open.
    is_put_off: bool,
    /// Another life than the last one, of which something was put off. The last one may go on as if that had never been.
    awaited: Option<u64>,
    /// The highest stamp of its events.
    stamp: u64,
    /// Events up to this stamp may have come, and been forgotten: the horizon when it came, or its stamp when it last forgot a life.
    floor: u64,
    /// The last position in each life. The one that was read last comes last: majors have no order.
    lives: Vec<Position>,
}

impl Place {
    fn has(&self, position: Position) -> bool {
        self.lives.iter().any(|at| at.major == position.major && at.minor >= position.minor)
    }

    fn is_in(&self, life: u64) -> bool {
        self.lives.last().is_some_and(|at| at.major == life)
    }

    fn reach(&mut self, mut position: Position) {
        if let Some(life) = self.lives.iter().position(|at| at.major == position.major) {
            position = position.max(self.lives.remove(life));
        } else if self.lives.len() >= MAX_LIVES {
            self.lives.remove(0);
            self.floor = self.floor.max(self.stamp);
        }
        self.lives.push(position);
    }
}

/// Where a daemon stands in all of its sources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursors {
    places: BTreeMap<Source, Place>,
    /// The highest stamp of the sources that were forgotten.
    horizon: u64,
}

impl Cursors {
    /// How many sources it remembers.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Whether it never had any.
    pub fn is_empty(&self) -> bool {
        self.places.is_empty() && self.horizon == 0
    }

    /// Behind which position a source is read on.
    pub fn get(&self, source: &Source) -> Option<&Position> {
        self.places.get(source)?.lives.last()
    }

    /// The same of all that have one.
    pub fn positions(&self) -> impl Iterator<Item = (&Source, Position)> {
        self.places.iter().filter_map(|(source, place)| Some((source, *place.lives.last()?)))
    }

    /// The sources that have not left.
    pub fn open(&self) -> impl Iterator<Item = &Source> {
        self.places.iter().filter(|(_, place)| place.is_open).map(|(source, _)| source)
    }

    /// Whether this is one of them.
    pub fn is_open(&self, source: &Source) -> bool {
        self.places.get(source).is_some_and(|place| place.is_open)
    }

    /// Whether something of a source was [put off](Self::put_off), and nothing of it has come since.
    pub fn is_put_off(&self, source: &Source) -> bool {
        self.places.get(source).is_some_and(|place| place.is_put_off)
    }

    /// The sources of which another life than the last one was [put off](Self::put_off): that has not come since, nor word of a loss.
    pub fn awaiting(&self) -> impl Iterator<Item = &Source> {
        self.places.iter().filter(|(_, place)| place.awaited.is_some()).map(|(source, _)| source)
    }

    /// The daemon leaves its host, or ends, without having dealt with what came there of a source, at this position; (0, 0) if it has none.
    /// The source is open from now on. Without a position it gets the beginning of that life, so that a later life does not hide the loss.
    /// With a position in another life it [awaits](Self::awaiting) this one, unless it awaits one already.
    /// Nothing happens if there is [no room](Self::has_room) for it.
    pub fn put_off(&mut self, source: &Source, at: Position) {
        self.note(source, at, Change::Joined);
        let Some(place) = self.places.get_mut(source) else { return };
        place.is_put_off = true;
        if at == Position::START || place.is_in(at.major) || place.has(at) {
            return;
        }
        if place.lives.is_empty() {
            place.lives.push(Position::new(at.major, 0));
        } else {
            place.awaited.get_or_insert(at.major);
        }
    }

    /// Whether a source was read up to there.
    pub fn has(&self, source: &Source, position: Position) -> bool {
        self.places.get(source).is_some_and(|place| place.has(position))
    }

    /// Whether its channel was, by any pattern that covers this name or pattern.
    pub fn has_by_any(&self, source: &Source, names: &str, position: Position) -> bool {
        self.covering(source, names).any(|place| place.has(position))
    }

    /// Where it stands in the channel of a source, by each pattern that covers this name or pattern.
    fn covering(&self, source: &Source, names: &str) -> impl Iterator<Item = &Place> {
        let is_same =
            move |(other, _): &(&Source, &Place)| other.by == source.by && other.name == source.name;
        let before = self.places.range::<Source, _>(..source).rev().take_while(is_same);
        let all = before.chain(self.places.range::<Source, _>(source..).take_while(is_same));
        all.filter(move |(other, _)| covers(&other.part, names)).map(|(_, place)| place)
    }

    /// Whether an event of this name and stamp may have come before, by any pattern, and been forgotten with its source or its life.
    pub fn may_have_had(&self, source: &Source, name: &str, stamp: u64) -> bool {
        let own = self.places.get(source).map_or(self.horizon, |place| place.floor);
        let floor = self.covering(source, name).map(|place| place.floor).fold(own, u64::max);
        floor > 0 && stamp <= floor
    }

    /// Whether it remembers a source, or could.
    pub fn has_room(&self, source: &Source) -> bool {
        !self.is_full_for(source)
            || self.places.contains_key(source)
            || self.places.values().any(|place| !place.is_open)
    }

    /// Whether a new source would need the place of another one. The inputs never do: no channel is to keep calls out.
    fn is_full_for(&self, source: &Source) -> bool {
        self.channels() >= MAX_SOURCES && *source != Source::INPUTS
    }

    fn channels(&self) -> usize {
        self.places.len() - usize::from(self.places.contains_key(&Source::INPUTS))
    }

    /// Goes on as if it never had that source.
    pub(crate) fn remove(&mut self, source: &Source) {
        self.places.remove(source);
    }

    /// Notes a change. The same changes in the same order give the same cursors: so those of the image follow those of the cell.
    pub(super) fn note(&mut self, source: &Source, position: Position, change: Change) {
        if change != Change::Left && !self.places.contains_key(source) {
            self.admit(source);
        }
        let Some(place) = self.places.get_mut(source) else { return };
        if change == Change::Missed {
            place.awaited = None;
            return;
        }
        place.is_open = change != Change::Left;
        place.is_put_off &= change == Change::Joined;
        if let Change::Reached(stamp) = change {
            // A loss that leads to another life stands for all lives in between.
            let is_told = stamp == 0 && !place.is_in(position.major);
            place.awaited = place.awaited.filter(|life| *life != position.major && !is_told);
            // In this order: the event that pushes a life out does not count for the floor, as the next one may have its stamp.
            place.reach(position);
            place.stamp = place.stamp.max(stamp);
        }
    }

    /// Gives a source a place: if need be, that of the one with the oldest events among those that have left.
    fn admit(&mut self, source: &Source) {
        let place = Place { floor: self.horizon, ..Place::default() };
        if self.is_full_for(source) {
            let left = self.places.iter().filter(|(_, place)| !place.is_open);
            let Some((oldest, gone)) = left.min_by_key(|(_, place)| place.stamp) else { return };
            self.horizon = self.horizon.max(gone.stamp);
            let oldest = oldest.clone();
            self.places.remove(&oldest);
        }
        self.places.insert(source.clone(), place);
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut all = Self { horizon: r.u64("horizon")?, places: BTreeMap::new() };
        for _ in 0..count(r, MAX_SOURCES + 1, "sources")? {
            let source = Source::read(r)?;
            if all.is_full_for(&source) {
                return Err(DecodeError::Invalid("sources"));
            }
            if all.places.last_key_value().is_some_and(|(last, _)| *last >= source) {
                return Err(DecodeError::NotCanonical("sources"));
            }
            let flags = r.u8("open")?;
            let (is_open, is_put_off) = match flags & !AWAITS {
                0 => (false, false),
                1 => (true, false),
                2 => (true, true),
                _ => return Err(DecodeError::Invalid("open")),
            };
            let awaited = if flags & AWAITS == 0 { None } else { Some(r.u64("awaited")?) };
            let (stamp, floor, mut lives) = (r.u64("stamp")?, r.u64("floor")?, Vec::<Position>::new());
            for _ in 0..count(r, MAX_LIVES, "lives")? {
                let position = read_position(r)?;
                if lives.iter().any(|at| at.major == position.major) {
                    return Err(DecodeError::Invalid("lives"));
                }
                lives.push(position);
            }
            all.places.insert(source, Place { is_open, is_put_off, awaited, stamp, floor, lives });
        }
        Ok(all)
    }

    pub(super) fn write(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u64(self.horizon)?;
        w.varint(self.places.len() as u64)?;
        for (source, Place { is_open, is_put_off, awaited, stamp, floor, lives }) in &self.places {
            source.write(w)?;
            w.u8(u8::from(*is_open) + u8::from(*is_put_off) + awaited.map_or(0, |_| AWAITS))?;
            if let Some(life) = awaited {
                w.u64(*life)?;
            }
            w.u64(*stamp)?;
            w.u64(*floor)?;
            w.varint(lives.len() as u64)?;
            for position in lives {
                write_position(*position, w)?;
            }
        }
        Ok(())
    }
}

/// Of a daemon that has read these sources up to there.
impl FromIterator<(Source, Position)> for Cursors {
    fn from_iter<I: IntoIterator<Item = (Source, Position)>>(had: I) -> Self {
        let mut all = Self::default();
        for (source, position) in had {
            all.note(&source, position, Change::Reached(0));
        }
        all
    }
}

impl Source {
    /// What a daemon with a [standby](crate::standby) is told and asked.
    pub(crate) const INPUTS: Self = Self { by: EntityId([0; 32]), name: String::new(), part: String::new() };

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (by, name) = (EntityId(r.array("source")?), text(r, MAX_NAME, "source")?);
        Ok(Self { by, name, part: text(r, MAX_NAME, "source")? })
    }

    pub(super) fn write(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.put(&self.by.0)?;
        w.bytes(self.name.as_bytes())?;
        w.bytes(self.part.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    fn source(name: u64, part: &str) -> Source {
        Source { by: EntityId([1; 32]), name: name.to_string(), part: part.into() }
    }

    #[test]
    fn each_life_has_its_own_position_in_whatever_order_they_come() {
        let (it, at) = (source(0, "*"), Position::new);
        let mut all: Cursors = [at(9, 5), at(3, 2)].map(|at| (it.clone(), at)).into_iter().collect();
        assert_eq!(all.get(&it), Some(&at(3, 2)));
        assert!(all.has(&it, at(9, 5)) && !all.has(&it, at(3, 3)) && !all.has(&it, at(4, 0)));
        all.note(&it, at(9, 0), Change::Reached(0));
        assert_eq!(all.get(&it), Some(&at(9, 5)), "it goes on where it was in that life");
        for major in 1..MAX_LIVES as u64 {
            all.note(&it, at(10 + major, 1), Change::Reached(0));
        }
        assert!(all.has(&it, at(9, 5)) && !all.has(&it, at(3, 2)), "the one that was read longest ago goes");
    }

    #[test]
    fn events_of_a_life_that_is_forgotten_are_not_taken_for_new_by_any_pattern() {
        let (mut all, it, most) = (Cursors::default(), source(0, "a/*"), MAX_LIVES as u64);
        for life in 1..=most {
            all.note(&it, Position::new(life, 1), Change::Reached(10 * life));
        }
        assert!(!all.may_have_had(&it, "a/1", 10), "nothing is forgotten yet");
        all.note(&it, Position::new(most + 1, 1), Change::Reached(1000));
        assert!(all.may_have_had(&it, "a/1", 10) && !all.may_have_had(&it, "a/1", 1000));
        let wider = source(0, "*");
        assert!(all.may_have_had(&wider, "a/1", 10) && !all.may_have_had(&wider, "b", 10));
        // Each life that comes again pushes out the next one.
        for life in 1..=most + 1 {
            let (at, stamp) = (Position::new(life, 1), if life > most { 1000 } else { 10 * life });
            assert!(!all.has(&it, at) && all.may_have_had(&it, "a/1", stamp), "life {life}");
            all.note(&it, at, Change::Reached(stamp));
        }
        assert!(!all.may_have_had(&it, "a/1", 1001));
    }

    #[test]
    fn a_source_is_put_off_until_something_of_it_comes_and_keeps_its_position() {
        let (known, new, at) = (source(1, "*"), source(2, "*"), Position::new);
        let mut all: Cursors = [(known.clone(), at(3, 2))].into_iter().collect();
        all.note(&known, Position::START, Change::Left);
        for (it, life) in [(&known, 4), (&new, 5), (&new, 6)] {
            all.put_off(it, at(life, 7));
        }
        assert_eq!([all.get(&known), all.get(&new)], [Some(&at(3, 2)), Some(&at(5, 0))]);
        all.note(&new, Position::START, Change::Joined);
        assert!([&known, &new].iter().all(|it| all.is_open(it) && all.is_put_off(it)));
        all.note(&known, Position::START, Change::Left);
        all.note(&new, at(5, 1), Change::Reached(0));
        assert!(!all.is_put_off(&known) && !all.is_put_off(&new));
    }

    #[test]
    fn another_life_that_was_put_off_is_awaited_until_it_comes_or_a_loss_is_told() {
        let (it, at) = (source(1, "*"), Position::new);
        let mut all: Cursors = [(it.clone(), at(3, 2))].into_iter().collect();
        all.put_off(&it, at(3, 4));
        assert_eq!(all.awaiting().count(), 0);
        all.put_off(&it, at(4, 1));
        let awaits_after = |position, change| {
            let mut all = all.clone();
            all.note(&it, position, change);
            all.awaiting().count() == 1
        };
        assert!(awaits_after(at(3, 5), Change::Reached(9)) && awaits_after(at(3, 5), Change::Reached(0)));
        assert!(awaits_after(at(5, 1), Change::Reached(9)) && awaits_after(Position::START, Change::Left));
        assert!(!awaits_after(at(4, 1), Change::Reached(9)) && !awaits_after(at(5, 0), Change::Reached(0)));
        assert!(!awaits_after(Position::START, Change::Missed));
    }

    #[test]
    fn an_event_was_had_by_any_pattern_that_covers_its_name() {
        let at = |minor| Position::new(1, minor);
        let had = [(source(1, "a/*"), at(5)), (source(1, "c"), at(7)), (source(2, "*"), at(9))];
        let all: Cursors = had.into_iter().collect();
        for new in [source(1, "*"), source(1, "b"), source(1, "d")] {
            assert!(all.has_by_any(&new, "a/1", at(5)) && all.has_by_any(&new, "c", at(7)));
            assert!(!all.has_by_any(&new, "a/1", at(6)) && !all.has_by_any(&new, "b", at(1)));
        }
    }

    #[test]
    fn sources_that_have_left_make_room_and_are_not_taken_for_new_when_they_come_back() {
        let (mut all, most, at) = (Cursors::default(), MAX_SOURCES as u64, Position::new(1, 1));
        for n in 1..=most {
            all.note(&source(n, "*"), at, Change::Reached(10 * n));
        }
        let (new, back) = (source(0, "*"), source(5, "*"));
        assert!(!all.has_room(&new) && !all.may_have_had(&new, "a", 0));
        for n in [7, 5] {
            all.note(&source(n, "*"), Position::START, Change::Left);
        }
        all.note(&new, Position::START, Change::Joined);
        assert!(all.len() == MAX_SOURCES && all.has(&source(7, "*"), at) && !all.has(&back, at));
        assert!(!all.may_have_had(&new, "a", 1), "it came before anything was forgotten");
        all.note(&back, Position::START, Change::Joined);
        assert!(all.may_have_had(&back, "a", 50) && !all.may_have_had(&back, "a", 51));
    }
}
