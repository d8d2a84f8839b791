//! What is kept of a name, and what its readers get.

use super::*;
use crate::bus::EventId;
use crate::log::RunBuilder;
use alloc::string::ToString;
use alloc::vec;

const ME: EntityId = EntityId([1; 32]);
const NOW: Instant = Instant::ZERO;

fn run(incarnation: u64, seqs: core::ops::Range<u64>) -> Run {
    let id = |seq| EventId { producer: ProducerId(1), incarnation, shard: 0, seq };
    let mut builder = RunBuilder::new(id(seqs.start), 0);
    assert!(seqs.clone().all(|seq| builder.push(id(seq), seq, &seq.to_le_bytes())));
    builder.finish()
}

fn all(store: &Store) -> Vec<u64> {
    let (mut place, mut seqs) = (Place::before(store.shards[&0].base, None), Vec::new());
    loop {
        let found = store.read(0, &place, &[], 3, usize::MAX, usize::MAX);
        if found.runs.is_empty() {
            return seqs;
        }
        seqs.extend(found.runs.iter().flat_map(|(_, run)| run.events().map(|e| e.seq)));
        place.next = found.next;
    }
}

#[test]
fn what_is_sent_again_is_kept_once() {
    let mut store = Store::new(5, Limits::default());
    for seqs in [1..4, 2..8, 8..9, 1..9, 20..22] {
        store.append(NOW, &ME, 0, &run(1, seqs)).unwrap();
    }
    assert_eq!(all(&store), [1, 2, 3, 4, 5, 6, 7, 8, 20, 21]);
    assert_eq!(store.counts().duplicates, 2 + 8);
    // Another node that names itself so, and another life, are others.
    store.append(NOW, &EntityId([2; 32]), 0, &run(1, 1..3)).unwrap();
    store.append(NOW, &ME, 0, &run(2, 1..3)).unwrap();
    assert_eq!((store.counts().events, store.counts().outlived), (14, 0));
}

/// A keeper of a thousand machines, whose cable was out for a moment: all of them send again.
#[test]
fn what_many_nodes_send_again_is_kept_once() {
    let mut store = Store::new(5, Limits::default());
    let node = |n: u64| {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&n.to_le_bytes());
        EntityId(id)
    };
    for _ in 0..2 {
        (0..1000).for_each(|n| _ = store.append(NOW, &node(n), 0, &run(1, 1..3)).unwrap());
    }
    assert_eq!((store.counts().events, store.counts().duplicates), (2000, 2000));
}

/// It names another producer with each event.
#[test]
fn a_writer_with_many_producers_has_none_of_others_forgotten() {
    let mut store = Store::new(5, Limits::default());
    store.append(NOW, &ME, 0, &run(1, 1..4)).unwrap();
    for n in 0..=MAX_LIVES as u64 {
        store.clock += 1;
        store.remember((EntityId([2; 32]), ProducerId(n), 1, 0), 1);
    }
    assert!(store.lives.len() < MAX_LIVES);
    store.append(NOW, &ME, 0, &run(1, 1..4)).unwrap();
    assert_eq!((store.counts().events, store.counts().duplicates), (3, 3));
    // Also where each node has but one.
    for n in 0..=MAX_LIVES as u64 {
        let mut node = [3; 32];
        node[..8].copy_from_slice(&n.to_le_bytes());
        store.clock += 1;
        store.remember((EntityId(node), ProducerId(1), 1, 0), 1);
    }
    assert!(store.lives.len() < MAX_LIVES);
}

/// A copied disk, or a process that was thought dead: both lives are kept, and it is told.
#[test]
fn who_writes_on_after_the_next_life_began_is_noticed() {
    let mut store = Store::new(5, Limits::default());
    let twin = EntityId([2; 32]);
    store.append(NOW, &ME, 0, &run(1, 1..4)).unwrap();
    // The next life sends first what the last one left, then its own.
    store.append(NOW, &twin, 0, &run(1, 4..6)).unwrap();
    store.append(NOW, &twin, 0, &run(2, 6..9)).unwrap();
    store.append(NOW, &ME, 0, &run(1, 1..4)).unwrap();
    assert_eq!(store.counts().outlived, 0);
    store.append(NOW, &ME, 0, &run(1, 4..6)).unwrap();
    assert_eq!((store.counts().outlived, store.counts().events), (2, 10));
}

#[test]
fn readers_go_on_or_learn_what_is_gone() {
    let limits = Limits { events: 4, ..Limits::default() };
    let mut store = Store::new(5, limits);
    let place = |store: &Store, shard, at: Option<Position>| {
        store.place(NOW, shard, at.into()).map(|(place, lost)| (place.next, lost))
    };
    let begin = Position::new(5, 0);
    let here = Ok((1, Some((begin, begin))));
    assert_eq!(place(&store, 0, None), here, "it has a place from now on");
    assert_eq!(place(&store, 0, Some(Position::START)), here);
    assert_eq!(place(&store, 0, Some(begin)), Ok((1, None)));
    for n in 0..4 {
        store.append(NOW, &ME, 0, &run(1, n * 2 + 1..n * 2 + 3)).unwrap();
    }
    let at = |minor| Some(Position::new(5, minor));
    let gone = Position::new(5, 4);
    assert_eq!(all(&store), [5, 6, 7, 8]);
    let start = Position::START;
    assert_eq!(place(&store, 0, Some(start)), Ok((5, Some((start, gone)))));
    store.append(NOW, &ME, 1, &run(1, 1..3)).unwrap();
    assert_eq!(place(&store, 1, Some(start)), Ok((1, None)), "none gave way");
    assert_eq!(place(&store, 0, None), Ok((5, None)));
    assert_eq!(place(&store, 0, at(6)), Ok((7, None)));
    assert_eq!(place(&store, 0, at(4)), Ok((5, None)));
    assert_eq!(place(&store, 0, at(3)), Ok((5, Some((Position::new(5, 3), gone)))));
    assert_eq!(place(&store, 0, at(8)), Ok((9, None)));
    assert_eq!(place(&store, 0, at(9)), Err(Why::Ahead));
    for other in [Position::new(4, 900), Position::new(9, 3)] {
        assert_eq!(place(&store, 0, Some(other)), Ok((5, Some((other, gone)))));
        // A shard that lost everything with the life before says so once.
        assert_eq!(place(&store, 3, Some(other)), Ok((1, Some((other, begin)))));
    }
    assert_eq!(place(&store, 3, Some(begin)), Ok((1, None)));
    assert_eq!(store.ends(), [(0, Position::new(5, 8)), (1, Position::new(5, 2))]);
}

/// After a pause all that waited comes as one run.
#[test]
fn as_many_events_are_kept_as_was_said() {
    let mut store = Store::new(5, Limits { events: 100, ..Limits::default() });
    store.append(NOW, &ME, 0, &run(1, 1..951)).unwrap();
    assert_eq!(all(&store), Vec::from_iter(851..951));
    store.append(NOW, &ME, 0, &run(1, 951..952)).unwrap();
    assert_eq!((all(&store), store.counts().events), (Vec::from_iter(852..952), 100));
    let (from, gone) = (Position::new(5, 850), Position::new(5, 851));
    let place = store.place(NOW, 0, Stand::At(from));
    assert_eq!(place, Ok((Place::before(852, Some(851)), Some((from, gone)))));
    // The newest of a name is not set aside while its run is there, and who begins with a time begins with what is there.
    assert_eq!(read(&store, NOW, Stand::Last(1, 0), &[]), [951]);
    assert_eq!(read(&store, NOW, Stand::Since(1), &[]), Vec::from_iter(852..952));
    store.append(NOW, &ME, 0, &run(1, 952..1051)).unwrap();
    assert_eq!((all(&store), store.shards[&0].runs.len()), (Vec::from_iter(951..1051), 2));
}

/// Whoever publishes many at once, and has little kept, finds as many of them as there is room for.
#[test]
fn no_more_gives_way_than_has_to() {
    let mut store = Store::new(5, Limits { bytes: 10_000, ..Limits::default() });
    // Each takes ten bytes.
    store.append(NOW, &ME, 0, &run(1, 1..4_001)).unwrap();
    assert_eq!(all(&store), Vec::from_iter(3_027..4_001));
    for seq in 4_001..4_011 {
        store.append(NOW, &ME, 0, &run(1, seq..seq + 1)).unwrap();
        let (Counts { events, bytes, .. }, oldest) = (store.counts(), &store.shards[&0].runs[0]);
        assert_eq!(all(&store), Vec::from_iter(seq + 1 - events..=seq));
        assert!((9_990..=10_000).contains(&bytes) && oldest.held <= 2 * oldest.run.bytes() + 1);
    }
    let gone = Position::new(5, 4_010 - store.counts().events);
    let lost = store.place(NOW, 0, Stand::At(Position::new(5, 1))).map(|(_, lost)| lost);
    assert_eq!(lost, Ok(Some((Position::new(5, 1), gone))));
    // The newest one stays, however long it is.
    let mut store = Store::new(5, Limits { bytes: 1, ..Limits::default() });
    store.append(NOW, &ME, 0, &run(1, 1..9)).unwrap();
    assert_eq!(all(&store), [8]);
}

/// Else who wants what is new would get all that is old.
#[test]
fn what_an_earlier_life_kept_has_its_place_and_its_age() {
    let (mut store, now) = (Store::new(5, Limits::default()), Instant::from_nanos(50));
    store.restore(now, Some(1_000_003), 0, (4, run(1, 1..4)));
    let since = |age| store.place(now, 0, Stand::Since(age)).map(|(place, _)| place.next);
    assert_eq!((since(999), since(1_000)), (Ok(7), Ok(4)), "it came 1 ms ago");
    assert_eq!(all(&store), [1, 2, 3]);
    // Some behind them are damaged: who comes there hears that.
    store.restore(now, None, 0, (9, run(1, 4..6)));
    let lost = Some((Position::new(5, 6), Position::new(5, 8)));
    assert_eq!((all(&store), store.counts().events), (vec![1, 2, 3], 5));
    assert_eq!(store.renew(0, Place::before(7, Some(6))), (Place::before(9, Some(8)), lost));
    // Its writer sends again what it does not know to be kept.
    store.had(ME, (ProducerId(1), 1), 0, 5);
    assert_eq!(store.append(now, &ME, 0, &run(1, 3..6)), Ok(false));
    assert_eq!(store.append(now, &ME, 0, &run(1, 5..8)), Ok(true));
    assert_eq!(read_from(&store, Place::before(9, Some(8)), &[], usize::MAX), [4, 5, 6, 7]);
    // The last ones are damaged, too.
    store.resume(0, 20);
    assert_eq!([12, 13, 19, 20].map(|event| store.gone(0, event)), [None, Some(20), Some(20), None]);
    assert_eq!(read(&store, now, Stand::Last(9, 0), &[]), Vec::from_iter(1..8));
}

#[test]
fn what_writers_with_other_clocks_left_is_found_by_its_time() {
    let (mut store, now) = (Store::new(5, Limits::default()), Instant::from_nanos(50));
    store.restore(now, Some(1_000_003), 0, (1, run(1, 3..4)));
    store.restore(now, Some(1_000_003), 0, (2, run(2, 1..2)));
    assert_eq!(store.place(now, 0, Stand::Since(1_000)).map(|(place, _)| place.next), Ok(1));
}

fn named(seq: u64, name: &str) -> Run {
    let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq };
    let mut builder = RunBuilder::new(id, 0).named(name);
    assert!(builder.push(id, seq, &seq.to_le_bytes()));
    builder.finish()
}

/// What a reader gets that begins so and wants these names.
fn read(store: &Store, now: Instant, stand: Stand, names: &[&str]) -> Vec<u64> {
    let names: Vec<String> = names.iter().map(|name| String::from(*name)).collect();
    let (place, _) = store.place(now, 0, stand).unwrap();
    let all = read_from(store, place, &names, usize::MAX);
    assert_eq!(read_from(store, place, &names, 1), all, "however little is looked through at a time");
    all
}

fn read_from(store: &Store, mut place: Place, names: &[String], looks: usize) -> Vec<u64> {
    let mut seqs = Vec::new();
    loop {
        let found = store.read(0, &place, names, 3, 500, looks);
        seqs.extend(found.runs.iter().flat_map(|(_, run)| run.events().map(|e| e.seq)));
        if place.last > 0 && found.runs.is_empty() && found.next >= place.end {
            place.last = 0;
        } else if found.next == place.next {
            return seqs;
        }
        place.next = found.next;
    }
}

#[test]
fn readers_get_the_names_that_they_want_and_the_last_of_each() {
    let mut store = Store::new(5, Limits { events: 10, ..Limits::default() });
    let names = ["a/1", "a/2", "b", "a/1", "a/1", "b"];
    for (seq, name) in (1..).zip(names) {
        store.append(Instant::from_nanos(seq * 1_000), &ME, 0, &named(seq, name)).unwrap();
    }
    let (now, all) = (Instant::from_nanos(6_000), Stand::Oldest);
    assert_eq!(read(&store, now, all, &[]), [1, 2, 3, 4, 5, 6]);
    assert_eq!(read(&store, now, all, &["a/*"]), [1, 2, 4, 5]);
    assert_eq!(read(&store, now, all, &["a/2", "b"]), [2, 3, 6]);
    assert_eq!(read(&store, now, Stand::Last(1, 0), &[]), [2, 5, 6]);
    assert_eq!(read(&store, now, Stand::Last(2, 0), &["a/*"]), [2, 4, 5]);
    // The last ones before that time, and all since.
    assert_eq!(read(&store, now, Stand::Last(1, 2), &[]), [1, 2, 3, 4, 5, 6]);
    assert_eq!(read(&store, now, Stand::Last(1, 1), &[]), [2, 3, 4, 5, 6]);
    assert_eq!(read(&store, now, Stand::Last(0, 1), &[]), [5, 6]);
    assert!(read(&store, now, Stand::Since(0), &[]).is_empty());
    assert_eq!(read(&store, now, Stand::Since(2), &[]), [4, 5, 6]);
    // The newest of a name stays, however much is written under others.
    for seq in 7..40 {
        store.append(now, &ME, 0, &named(seq, "c")).unwrap();
    }
    assert_eq!(read(&store, now, Stand::Last(1, 0), &[]), [2, 5, 6, 39]);
    assert_eq!(read(&store, now, Stand::Last(3, 0), &["c", "a/1"]), [5, 37, 38, 39]);
    assert!(read(&store, now, all, &["a/*"]).is_empty());
    store.append(now, &ME, 0, &named(40, "b")).unwrap();
    assert_eq!(read(&store, now, Stand::Last(1, 0), &[]), [2, 5, 39, 40]);
    assert_eq!((store.shards[&0].aside.len(), store.shards[&0].names.len()), (2, 4));
}

/// Its reader is slow, and meanwhile as many are written again, and some give way.
#[test]
fn the_last_events_are_those_of_when_it_was_asked() {
    let mut store = Store::new(5, Limits { events: 8, ..Limits::default() });
    let write = |store: &mut Store, seqs: core::ops::RangeInclusive<u64>| {
        seqs.for_each(|seq| assert_eq!(store.append(NOW, &ME, 0, &named(seq, "a")), Ok(true)));
    };
    write(&mut store, 1..=4);
    let (place, _) = store.place(NOW, 0, Stand::Last(3, 0)).unwrap();
    let (place, lost) = store.renew(0, place);
    let next = store.read(0, &place, &[], 1, usize::MAX, usize::MAX).next;
    assert_eq!((next, lost), (3, None), "it has the second one");
    write(&mut store, 5..=8);
    let place = Place { next, ..place };
    assert_eq!(read_from(&store, place, &[], usize::MAX), [3, 4, 5, 6, 7, 8]);
    write(&mut store, 9..=11);
    let (had, gone) = (Position::new(5, 2), Position::new(5, 3));
    let (place, lost) = store.renew(0, place);
    assert_eq!((lost, store.renew(0, place).1), (Some((had, gone)), None), "that is told once");
    assert_eq!(read_from(&store, place, &[], usize::MAX), Vec::from_iter(4..=11));
    // Its connection broke, and then its keeper ended.
    let asks = |last, after, upto| store.place(NOW, 0, Stand::Rest(last, after, store.at(upto)));
    assert_eq!(asks(3, had, 4), Ok((place, lost)));
    assert_eq!(asks(1, had, 4).map(|(_, lost)| lost), Ok(None), "the newest one is kept");
    assert_eq!(asks(3, had, 12), Err(Why::Ahead));
    let before = Position::new(4, 2);
    assert_eq!(asks(3, before, 4), Ok((Place::before(4, Some(3)), Some((before, gone)))));
}

/// Else who finds a publisher late would miss events and not know.
#[test]
fn what_gave_way_of_the_time_that_is_asked_for_is_lost() {
    let mut store = Store::new(5, Limits { events: 3, ..Limits::default() });
    let at = |micros: u64| Instant::from_nanos(micros * 1_000);
    for (micros, seqs) in [(1, 1..2), (2, 2..4), (3, 4..6)] {
        store.append(at(micros), &ME, 0, &run(1, seqs)).unwrap();
    }
    let place = |age| store.place(at(4), 0, Stand::Since(age)).map(|(place, lost)| (place.next, lost));
    assert_eq!((place(0), place(1)), (Ok((6, None)), Ok((4, None))));
    // One event is left of the second run.
    assert_eq!(place(2), Ok((3, Some((Position::START, Position::new(5, 2))))));
}

#[test]
fn what_outlives_the_log_has_bounds_too() {
    let mut store = Store::new(5, Limits { events: 1, bytes: 4 * 267 * 100, ..Limits::default() });
    for seq in 1..=5_000 {
        store.append(NOW, &ME, 0, &named(seq, &seq.to_string())).unwrap();
    }
    let kept = &store.shards[&0];
    assert_eq!((kept.aside.len(), kept.names.len(), kept.aside_bytes), (100, 101, 26_700));
    assert_eq!(read(&store, NOW, Stand::Last(9, 0), &[]), (4_900..=5_000).collect::<Vec<_>>());
    let mut store = Store::new(5, Limits { events: 1, ..Limits::default() });
    for seq in 1..=5_000 {
        store.append(NOW, &ME, 0, &named(seq, &seq.to_string())).unwrap();
    }
    assert_eq!(store.shards[&0].aside.len(), ASIDE);
}

#[test]
fn bounds_hold() {
    let mut store = Store::new(1, Limits { shards: 2, events: 1 << 20, bytes: 1_000 });
    assert_eq!(store.append(NOW, &ME, 2, &run(1, 1..2)), Err(Why::Limit));
    for n in 1..100 {
        store.append(NOW, &ME, 0, &run(1, n..n + 1)).unwrap();
        let Counts { events, bytes, .. } = store.counts();
        assert!(bytes <= 1_000 && events <= 6 && bytes <= store.ceiling());
    }
    for n in 0..=MAX_LIVES as u64 {
        store.clock = n;
        store.remember((ME, ProducerId(n ^ 0x5555), 1, 0), 1);
    }
    let oldest = store.lives.values().map(|had| had.used).min();
    assert_eq!((store.lives.len(), oldest), (MAX_LIVES / 2, Some(MAX_LIVES as u64 / 2 + 1)));
    // Who sets no bound gets none, and no overflow.
    assert_eq!(Store::new(1, Limits { bytes: u64::MAX, ..Limits::default() }).ceiling(), u64::MAX);
}

#[test]
fn who_had_all_of_a_name_loses_nothing_when_it_is_kept_again() {
    let again = |before: Store, major| {
        let mut store = Store::new(major, Limits::default());
        store.past = Some(before.into_past());
        store
    };
    let mut first = Store::new(5, Limits::default());
    first.append(NOW, &ME, 0, &run(1, 1..4)).unwrap();
    // The second time has no events.
    let mut third = again(again(first, 7), 9);
    let lost =
        |store: &Store, major, minor| store.place(NOW, 0, Stand::At(Position::new(major, minor))).unwrap().1;
    let begin = Position::new(9, 0);
    assert_eq!(lost(&third, 5, 3), Some((begin, begin)), "it stands here from now on");
    third.append(NOW, &ME, 0, &run(1, 4..6)).unwrap();
    assert_eq!([lost(&third, 5, 3), lost(&third, 7, 0)], [None, None]);
    for (major, minor) in [(5, 2), (5, 0), (4, 3), (6, 1), (10, 0)] {
        assert_eq!(lost(&third, major, minor), Some((Position::new(major, minor), begin)));
    }
    assert!(lost(&again(third, 11), 7, 0).is_some(), "it has missed the third");
}

#[test]
fn who_knew_of_a_name_before_it_was_kept_has_lost_what_it_had_then() {
    let mut store = Store::new(5, Limits::default());
    store.append(NOW, &ME, 0, &run(1, 1..4)).unwrap();
    let now = NOW + Duration::from_micros(100);
    let place = |store: &Store, stand| store.place(now, 0, stand).unwrap();
    assert_eq!(place(&store, Stand::Waited(0, 200, 101)).1, None, "its events outlive a time");
    store.began = Some(NOW);
    for last in [0, 2] {
        assert_eq!(place(&store, Stand::Waited(last, 200, 100)), place(&store, Stand::Last(last, 200)));
        let (at, lost) = place(&store, Stand::Waited(last, 200, 101));
        assert_eq!((at.next, at.last, lost), (1, last, Some((Position::START, Position::new(5, 0)))));
    }
    assert_eq!(
        place(&store, Stand::Waited(0, Stand::ALWAYS, 100)),
        place(&store, Stand::At(Position::START))
    );
}
