//! What a lane gets, and when.

use super::super::store::Limits;
use super::super::{EACH, PART};
use super::*;
use crate::bus::{EventId, ProducerId};
use crate::lane::forge;
use crate::log::RunBuilder;

const NOW: Instant = Instant::ZERO;
const WRITE: Way = Way::Local(1);
const READ: Way = Way::Local(2);

fn keeper(limits: Limits) -> Serving {
    let me = EntityId([1; 32]);
    let mut serving = Serving::new(1);
    serving.host("plant".into(), Hosting { limits, ..Hosting::default() }).unwrap();
    serving.opened_here(WRITE, me, Role::Write, "plant");
    serving.opened_here(READ, me, Role::Read, "plant");
    serving
}

fn read_of(call: u64, events: u32, bytes: u32, until: Until, from: Vec<(Shard, Stand)>) -> Frame {
    Frame::Read { call, events, bytes, until, from, names: Vec::new() }
}

fn append(serving: &mut Serving, (link, shard): (u64, Shard), seqs: core::ops::Range<u64>, body: &[u8]) {
    let id = |seq| EventId { producer: ProducerId(1), incarnation: 1, shard, seq };
    let mut run = RunBuilder::new(id(seqs.start), 0);
    assert!(seqs.clone().all(|seq| run.push(id(seq), seq, body)));
    let append = Frame::Append { link, shard, first: seqs.start, run: run.finish() };
    serving.received(NOW, WRITE, Some(append));
}

/// They write together, and one message that was lost on its way held up all of it: it comes at once.
#[test]
fn thousands_of_links_learn_what_became_of_them() {
    const LINKS: u64 = 3_000;
    let mut serving = keeper(Limits { shards: 2, ..Limits::default() });
    for round in 1..4 {
        for link in 0..LINKS {
            // Every third writes where nothing may be written.
            append(&mut serving, (link, (link % 3) as Shard), round..round + 1, b"x");
        }
    }
    let first = serving.poll(NOW, WRITE, PART).expect("an answer");
    assert_eq!(first, Frame::Appended { link: 1, upto: 3, end: None });
    append(&mut serving, (1, 1), 4..5, b"x");
    serving.unpoll(WRITE, first);
    let mut told = BTreeMap::new();
    while let Some(frame) = serving.poll(NOW, WRITE, PART) {
        let before = match frame {
            Frame::Appended { link, upto, .. } => told.insert(link, Ok(upto)),
            Frame::Failed { link, why } => told.insert(link, Err(why)),
            other => panic!("{other:?}"),
        };
        assert_eq!(before, None, "each is told once");
    }
    assert_eq!(serving.poll_close(WRITE), None);
    let of = |link: u64| match link {
        1 => Ok(4),
        link if link % 3 == 2 => Err(Why::Limit),
        _ => Ok(3),
    };
    assert!(told.len() as u64 == LINKS && told.iter().all(|(link, told)| *told == of(*link)));
}

/// A reader that takes a little at a time reads all of its shards.
#[test]
fn not_always_the_same_shard_goes_first() {
    let mut serving = keeper(Limits::default());
    (0..3).for_each(|shard| append(&mut serving, (1, shard), 1..9, &[7; 1_000]));
    let mut read = [0; 3];
    for call in 1..=6 {
        // As the numbers of calls are: half of them are for something else.
        let call = call << 33;
        let from = (0..3).map(|shard| (shard, Stand::Oldest)).collect();
        serving.received(NOW, READ, Some(read_of(call, 8, 1, Until::Now, from)));
        while let Some(frame) = serving.poll(NOW, READ, PART) {
            if let Frame::Part { shard, runs, .. } = frame {
                read[usize::from(shard)] += runs.len();
            }
        }
    }
    assert!(read.iter().all(|parts| *parts > 0), "{read:?}");
}

/// Its patience ended while others were served: it gets its answer all the same. Else it would ask again, behind them.
#[test]
fn who_waits_behind_others_gets_its_answer() {
    let mut serving = keeper(Limits::default());
    (1..9).for_each(|seq| append(&mut serving, (1, 0), seq..seq + 1, &[7; 1_000]));
    for call in [1, 2, 3] {
        let asked = read_of(call, 100, 1 << 20, Until::Some, alloc::vec![(0, Stand::Oldest)]);
        serving.received(NOW, READ, Some(asked));
    }
    let first = serving.poll(NOW, READ, 1);
    assert!(matches!(first, Some(Frame::Part { call: 1, .. })), "{first:?}");
    serving.received(NOW, READ, Some(Frame::Cancel { call: 3 }));
    for call in [1, 2] {
        serving.received(NOW, READ, Some(Frame::Ask { call }));
    }
    let mut events = [0; 4];
    while let Some(frame) = serving.poll(NOW, READ, PART) {
        match frame {
            Frame::Part { call, runs, .. } => {
                events[call as usize] += runs.iter().map(|(_, run)| run.len()).sum::<u32>();
            }
            Frame::Done { .. } => {}
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(events, [0, 0, 8, 0], "the first had enough, the last wants nothing");
}

/// The lane had no room for a while, and meanwhile events gave way that the answer was to have: it ends before
/// them, and the next one tells.
#[test]
fn no_answer_leaves_out_what_gave_way_under_it() {
    let mut serving = keeper(Limits { events: 4, ..Limits::default() });
    let append = |serving: &mut Serving, seqs| append(serving, (1, 0), seqs, b"x");
    let ask = |serving: &mut Serving, call, at| {
        let asked = read_of(call, 100, 1 << 20, Until::Now, alloc::vec![(0, Stand::from(at))]);
        serving.received(NOW, READ, Some(asked));
    };
    let at = |minor| Position::new(1 << 10, minor);
    let first = |frame| match frame {
        Some(Frame::Part { lost, more, runs, .. }) => (lost, more, runs[0].0.minor, runs[0].1.len()),
        other => panic!("{other:?}"),
    };
    append(&mut serving, 1..3);
    append(&mut serving, 3..5);
    ask(&mut serving, 1, None);
    assert_eq!(first(serving.poll(NOW, READ, 1)), (None, true, 1, 1));
    append(&mut serving, 5..8);
    append(&mut serving, 8..10);
    assert_eq!(serving.poll(NOW, READ, PART), Some(Frame::Done { call: 1 }));
    ask(&mut serving, 2, Some(at(2)));
    assert_eq!(first(serving.poll(NOW, READ, PART)), (Some((at(2), at(5))), false, 6, 2));
}

/// Whoever waits for other shards is not looked at. Else a few idle readers would make each event dear for all.
#[test]
fn an_event_wakes_whoever_waits_for_its_shard_and_nobody_else() {
    let mut serving = keeper(Limits::default());
    let poll = |serving: &mut Serving| {
        let frames = core::iter::from_fn(|| serving.poll(NOW, READ, PART)).collect::<Vec<_>>();
        (frames, serving.topics["plant"].store.looks.take())
    };
    (0..3).for_each(|shard| append(&mut serving, (1, shard), 1..2, b"x"));
    let at = |minor| Stand::At(Position::new(1 << 10, minor));
    for (call, shard) in [(1, 1), (2, 2), (3, 1)] {
        let from = alloc::vec![(shard, at(1)), (7, at(0))];
        serving.received(NOW, READ, Some(read_of(call, 1, 1, Until::Some, from)));
    }
    assert_eq!(poll(&mut serving), (Vec::new(), 6));
    append(&mut serving, (1, 0), 2..3, b"x");
    // It came before.
    append(&mut serving, (1, 1), 1..2, b"x");
    assert_eq!(poll(&mut serving), (Vec::new(), 0));
    append(&mut serving, (1, 1), 2..3, b"x");
    let calls = |frames: Vec<Frame>| {
        let done = |frame: Frame| if let Frame::Done { call } = frame { Some(call) } else { None };
        frames.into_iter().filter_map(done).collect::<Vec<_>>()
    };
    assert_eq!(calls(poll(&mut serving).0), [1, 3]);
    serving.received(NOW, READ, Some(Frame::Cancel { call: 2 }));
    assert_eq!(calls(poll(&mut serving).0), [2]);
    assert!(serving.topics["plant"].waiting.is_empty(), "nothing stays behind");
}

/// It waits for as long as it likes, for all shards: an event costs it a look at one of them, and nothing while it has no room.
#[test]
fn who_follows_looks_only_where_something_was_written() {
    let mut serving = keeper(Limits::default());
    let from = (0..64).map(|shard| (shard, Stand::At(Position::new(1 << 10, 0)))).collect();
    let bytes = 64 * EACH as u32 + 1_000;
    serving.received(NOW, READ, Some(read_of(1, 1, bytes, Until::Cancelled, from)));
    let poll = |serving: &mut Serving| {
        let came = |frame| match frame {
            Frame::Part { shard, runs, .. } => (shard, runs.len()),
            other => panic!("{other:?}"),
        };
        let parts = core::iter::from_fn(|| serving.poll(NOW, READ, PART)).map(came).collect::<Vec<_>>();
        (parts, serving.topics["plant"].store.looks.take())
    };
    // It hears that it is admitted.
    assert_eq!(poll(&mut serving), ((0..64).map(|shard| (shard, 0)).collect(), 128));
    append(&mut serving, (1, 9), 1..2, b"x");
    append(&mut serving, (1, 5), 1..2, b"x");
    // Each is looked at until it has nothing more.
    assert_eq!(poll(&mut serving), (alloc::vec![(9, 1), (5, 1)], 4));
    append(&mut serving, (1, 5), 2..3, &[7; 1_000]);
    assert_eq!(poll(&mut serving), (alloc::vec![(5, 1)], 1));
    append(&mut serving, (1, 5), 3..4, b"x");
    append(&mut serving, (1, 7), 1..2, b"x");
    assert_eq!(poll(&mut serving), (Vec::new(), 0));
    serving.received(NOW, READ, Some(Frame::Give { call: 1, bytes: 2_000 }));
    assert_eq!(poll(&mut serving), (alloc::vec![(5, 1), (7, 1)], 4));
}

/// A thousand may follow. What each of them acknowledges costs a look at that one, and an event lies in memory once for all.
#[test]
fn a_reader_more_costs_the_others_nothing() {
    let mut serving = keeper(Limits::default());
    let ways = [1, 2, 3].map(|n| {
        let way = Way::Lane(forge::lane(n, 0, super::super::KIND));
        serving.opened(way, (forge::peer(n, 1), EntityId([n as u8; 32])), Role::Read, "plant");
        let from = alloc::vec![(0, Stand::Oldest)];
        serving.received(NOW, way, Some(read_of(1, 1, 10_000, Until::Cancelled, from)));
        let reads = &mut serving.ways.get_mut(&way).expect("it is open").reads;
        reads.values_mut().for_each(|asked| asked.pass = Some(Pass::FREE));
        while serving.poll(NOW, way, PART).is_some() {}
        way
    });
    append(&mut serving, (1, 0), 1..2, b"x");
    serving.flush(7, "plant").expect("there is such a log");
    assert_eq!((serving.poll_flushed(), serving.moved.len()), (None, 0), "nothing was sent");
    let lies = ways.map(|way| {
        let Some(Frame::Part { runs, .. }) = serving.poll(NOW, way, PART) else { panic!("no event") };
        serving.sent(way, 1);
        runs[0].1.events().next().map(|event| event.body.as_ptr())
    });
    assert!(lies[0].is_some() && lies.iter().all(|at| *at == lies[0]));
    assert_eq!(serving.poll_flushed(), None);
    serving.acked(Instant::ZERO, ways[0], 1);
    assert_eq!((serving.moved.len(), serving.poll_flushed()), (1, None));
    serving.acked(Instant::ZERO, ways[1], 0);
    assert_eq!(serving.poll_flushed(), None, "that was before");
    serving.closed(ways[2]);
    assert_eq!(serving.poll_flushed(), None);
    serving.acked(Instant::ZERO, ways[1], 1);
    assert_eq!(serving.poll_flushed(), Some(7));
    serving.acked(Instant::ZERO, ways[0], 2);
    assert!(serving.moved.is_empty(), "nobody waits");
}

/// Its node takes no messages of that length.
#[test]
fn an_event_that_is_too_long_for_a_follower_is_lost_and_does_not_end_it() {
    let mut serving = keeper(Limits::default());
    append(&mut serving, (1, 0), 1..2, &[7; 5_000]);
    let from = alloc::vec![(0, Stand::Oldest)];
    serving.received(NOW, READ, Some(read_of(1, 1, 10_000, Until::Cancelled, from)));
    let long = serving.poll(NOW, READ, PART).expect("an event");
    let told = serving.too_long(READ, long);
    let at = |minor| Position::new(1 << 10, minor);
    let lost = Some((at(0), at(1)));
    assert_eq!(told, Frame::Part { call: 1, shard: 0, lost, more: false, runs: Vec::new() });
    assert_eq!(serving.ways[&READ].reads[&0].bytes, 10_000 - EACH as i64, "it has room for what follows");
    append(&mut serving, (1, 0), 2..3, b"x");
    let next = serving.poll(NOW, READ, PART);
    assert!(matches!(next, Some(Frame::Part { lost: None, runs, .. }) if runs[0].0 == at(2)));
}

/// Who asks for the last of each name, and for all since it began, hears what gave way of that.
#[test]
fn the_last_events_hide_no_loss() {
    let mut serving = keeper(Limits { events: 4, ..Limits::default() });
    append(&mut serving, (1, 0), 1..8, b"x");
    append(&mut serving, (1, 0), 8..9, b"x");
    let from = alloc::vec![(0, Stand::Last(1, 1))];
    serving.received(NOW, READ, Some(read_of(1, 1, 10_000, Until::Cancelled, from)));
    let came = |frame| match frame {
        Frame::Part { lost, runs, .. } => (lost, runs.iter().map(|(_, run)| run.len()).sum::<u32>()),
        other => panic!("{other:?}"),
    };
    let parts: Vec<_> = core::iter::from_fn(|| serving.poll(NOW, READ, PART)).map(came).collect();
    let here = Position::new(1 << 10, 4);
    assert_eq!(parts, [(Some((Position::START, here)), 0), (Some((here, here)), 0), (None, 4)]);
}

#[test]
fn a_node_may_wait_for_much_and_not_for_more() {
    let mut serving = keeper(Limits::default());
    let (peer, who) = (forge::peer(1, 1), EntityId([2; 32]));
    let ways: Vec<Way> = (0..8).map(|slot| Way::Lane(forge::lane(slot, 0, super::super::KIND))).collect();
    let (mut refused, mut ceiling) = (0, None);
    for way in &ways {
        serving.opened(*way, (peer, who), Role::Read, "plant");
    }
    for (call, way) in (0..).zip(ways.iter().cycle()).take(160) {
        let from = (0..1_024).map(|shard| (shard, Stand::At(Position::new(1 << 10, 0)))).collect();
        serving.received(NOW, *way, Some(read_of(call, 1, 1, Until::Some, from)));
        while let Some(frame) = serving.poll(NOW, *way, PART) {
            assert_eq!(frame, Frame::Refused { call, why: Why::Full });
            refused += 1;
        }
        assert_eq!(*ceiling.get_or_insert(serving.ceiling()), serving.ceiling());
    }
    assert!((1..=96).contains(&refused), "{refused} of 160: 64 readers of all shards have room");
    serving.down(peer);
    assert!(serving.reading.is_empty() && serving.topics["plant"].waiting.is_empty());
    assert!(serving.ceiling() < ceiling.unwrap_or(0));
}
