//! What readers of a group get of a log.

use alloc::vec;

use super::super::super::store::Limits;
use super::super::super::{Hosting, PART, Role};
use super::*;
use crate::bus::{EventId, ProducerId};
use crate::log::RunBuilder;
use crate::time::Duration;

const ME: EntityId = EntityId([1; 32]);
const NOW: Instant = Instant::ZERO;
const WRITE: Way = Way::Local(1);
const ONE: Way = Way::Local(2);
const OTHER: Way = Way::Local(3);
const THIRD: Way = Way::Local(4);
const NOTHING: [(u64, u32); 0] = [];
/// The first one in the first life.
const GROUP: u64 = 2;

/// Keeps so many events, and two readers want one at a time.
fn keeper(events: u64) -> Serving {
    let mut serving = Serving::new(1);
    let limits = Limits { events, ..Limits::default() };
    serving.host("jobs".into(), Hosting { limits, ..Hosting::default() }).expect("a free name");
    serving.opened_here(WRITE, ME, Role::Write, "jobs");
    join(&mut serving, ONE);
    join(&mut serving, OTHER);
    serving
}

fn join(serving: &mut Serving, way: Way) {
    serving.opened_here(way, ME, Role::Read, "jobs");
    let take = Frame::Take { call: 1, group: "workers".into(), events: 1, bytes: 1 << 20, names: Vec::new() };
    serving.received(NOW, way, Some(take));
}

fn publish(serving: &mut Serving, seqs: core::ops::Range<u64>) {
    publish_as(serving, "jobs", seqs);
}

fn publish_as(serving: &mut Serving, name: &str, seqs: core::ops::Range<u64>) {
    for seq in seqs {
        let id = EventId { producer: ProducerId(1), incarnation: 1, shard: SHARD, seq };
        let mut run = RunBuilder::new(id, 0).named(name);
        assert!(run.push(id, 0, &seq.to_le_bytes()));
        let append = Frame::Append { link: 1, shard: SHARD, first: seq, run: run.finish() };
        serving.received(NOW, WRITE, Some(append));
    }
}

/// What a reader gets: events, with how often they were lent.
fn lent(serving: &mut Serving, now: Instant, way: Way) -> Vec<(u64, u32)> {
    serving.settle(now);
    let mut all = Vec::new();
    while let Some(frame) = serving.poll(now, way, PART) {
        if let Frame::Lent { group: GROUP, lent, runs, .. } = frame {
            all.extend(runs.iter().map(|(at, _)| (at.minor, lent)));
        }
    }
    all
}

fn say(serving: &mut Serving, now: Instant, way: Way, (event, lent): (u64, u32), work: Work) {
    serving.received(now, way, Some(Frame::Took { call: 0, group: GROUP, event, anchor: 0, lent, work }));
}

#[test]
fn what_a_bus_has_left_in_the_log_is_no_job() {
    let mut serving = keeper(100);
    publish_as(&mut serving, "", 1..2);
    publish(&mut serving, 2..3);
    assert_eq!(lent(&mut serving, NOW, ONE), [(2, 1)]);
}

#[test]
fn an_event_goes_to_one_reader_and_to_another_if_that_one_is_gone() {
    let mut serving = keeper(100);
    assert_eq!(lent(&mut serving, NOW, ONE), NOTHING);
    assert_eq!(lent(&mut serving, NOW, OTHER), NOTHING);
    publish(&mut serving, 1..4);
    assert_eq!(lent(&mut serving, NOW, ONE), [(1, 1)]);
    assert_eq!(lent(&mut serving, NOW, OTHER), [(2, 1)]);
    say(&mut serving, NOW, ONE, (1, 1), Work::Done);
    assert_eq!(lent(&mut serving, NOW, ONE), [(3, 1)]);
    say(&mut serving, NOW, ONE, (3, 1), Work::Done);
    assert_eq!(lent(&mut serving, NOW, ONE), NOTHING);
    serving.closed(OTHER);
    assert_eq!(lent(&mut serving, NOW, ONE), [(2, 2)]);
    // Nobody says anything of it for its time, and that is noticed without any news.
    join(&mut serving, OTHER);
    assert_eq!(lent(&mut serving, NOW, OTHER), NOTHING);
    let due = serving.due().expect("its time ends");
    assert_eq!(lent(&mut serving, due, OTHER), [(2, 3)]);
    say(&mut serving, due, ONE, (2, 2), Work::Done);
    say(&mut serving, due, OTHER, (2, 3), Work::GoesOn);
    serving.settle(due);
    assert_eq!(serving.due(), Some(due + Duration::from_secs(30)), "who is late changes nothing");
    say(&mut serving, due, OTHER, (2, 3), Work::Done);
    serving.settle(due);
    assert_eq!(serving.due(), None);
}

/// It hangs, and the others have always something to do.
#[test]
fn what_a_reader_lets_lie_goes_to_another() {
    let at = |seconds| NOW + Duration::from_secs(seconds);
    let mut serving = keeper(100);
    publish(&mut serving, 1..9);
    assert_eq!(lent(&mut serving, NOW, ONE), [(1, 1)]);
    assert_eq!(lent(&mut serving, NOW, OTHER), [(2, 1)]);
    say(&mut serving, at(29), OTHER, (2, 1), Work::GoesOn);
    assert_eq!(lent(&mut serving, at(30), ONE), NOTHING);
    say(&mut serving, at(31), OTHER, (2, 1), Work::Done);
    assert_eq!(lent(&mut serving, at(31), OTHER), [(1, 2)]);
    say(&mut serving, at(32), OTHER, (1, 2), Work::Done);
    // It may be well again.
    assert_eq!(lent(&mut serving, at(59), ONE), NOTHING);
    assert_eq!(lent(&mut serving, at(60), ONE), [(3, 1)]);
    assert_eq!(lent(&mut serving, at(90), ONE), NOTHING);
    say(&mut serving, at(91), ONE, (3, 1), Work::Done);
    assert_eq!(lent(&mut serving, at(91), ONE), [(4, 1)], "it speaks");
    // It hangs amid its work.
    say(&mut serving, at(92), ONE, (4, 1), Work::GoesOn);
    assert_eq!(lent(&mut serving, at(122), ONE), NOTHING);
    assert_eq!(lent(&mut serving, at(122), OTHER), [(4, 2)]);
}

/// Both are of one node, and share a lane.
#[test]
fn who_speaks_wakes_no_other_worker_of_its_node() {
    let at = |seconds| NOW + Duration::from_secs(seconds);
    let mut serving = keeper(100);
    let take = Frame::Take { call: 2, group: "workers".into(), events: 1, bytes: 1 << 20, names: Vec::new() };
    serving.received(NOW, ONE, Some(take));
    publish(&mut serving, 1..9);
    assert_eq!(lent(&mut serving, NOW, ONE), [(1, 1), (2, 1)]);
    say(&mut serving, at(10), ONE, (2, 1), Work::GoesOn);
    assert_eq!(lent(&mut serving, at(30), ONE), NOTHING);
    say(&mut serving, at(31), ONE, (2, 1), Work::Done);
    assert_eq!(lent(&mut serving, at(31), ONE), [(1, 2)], "the other one lets it lie");
}

#[test]
fn who_takes_no_more_may_do_what_it_began() {
    let mut serving = keeper(100);
    publish(&mut serving, 1..3);
    assert_eq!(lent(&mut serving, NOW, ONE), [(1, 1)]);
    assert_eq!(lent(&mut serving, NOW, OTHER), [(2, 1)]);
    say(&mut serving, NOW, ONE, (1, 1), Work::GoesOn);
    for way in [ONE, OTHER] {
        serving.received(NOW, way, Some(Frame::Cancel { call: 1 }));
        assert_eq!(lent(&mut serving, NOW, way), NOTHING);
    }
    // The lanes are still open, and nobody waits for 30 s.
    join(&mut serving, THIRD);
    assert_eq!(lent(&mut serving, NOW, THIRD), [(2, 2)]);
    say(&mut serving, NOW, ONE, (1, 1), Work::Done);
    say(&mut serving, NOW, THIRD, (2, 2), Work::Done);
    assert_eq!(lent(&mut serving, NOW, THIRD), NOTHING);
    assert_eq!(serving.due(), None, "both are done");
}

/// Its node takes no message as long as this event.
#[test]
fn what_does_not_get_to_its_reader_goes_to_another() {
    let mut serving = keeper(100);
    publish(&mut serving, 1..2);
    serving.settle(NOW);
    let admitted = serving.poll(NOW, ONE, PART);
    assert!(matches!(admitted, Some(Frame::Part { .. })), "{admitted:?}");
    let event = serving.poll(NOW, ONE, PART).expect("an event");
    assert_eq!(serving.too_long(ONE, event), Frame::Refused { call: 1, why: Why::Limit });
    assert_eq!(lent(&mut serving, NOW, OTHER), [(1, 2)]);
}

#[test]
fn what_nobody_can_do_is_told_to_the_publisher() {
    let mut serving = keeper(100);
    serving.ask_aside(9, "jobs".into(), 0);
    publish(&mut serving, 1..3);
    for times in 1..=5 {
        assert_eq!(lent(&mut serving, NOW, ONE), [(1, times)]);
        assert!(serving.poll_aside().is_none());
        say(&mut serving, NOW, ONE, (1, times), Work::Later(0));
    }
    assert_eq!(lent(&mut serving, NOW, ONE), [(2, 1)]);
    let (call, aside) = serving.poll_aside().expect("an answer");
    let aside = aside.expect("it has such a log");
    let body = aside.run.events().next().map(|event| event.body.to_vec());
    assert_eq!((call, aside.number, aside.at.minor), (9, 1, 1));
    assert_eq!((&*aside.group, body), ("workers", Some(1u64.to_le_bytes().to_vec())));
    serving.ask_aside(10, "jobs".into(), aside.number);
    serving.ask_aside(11, "jobs".into(), aside.number);
    serving.unask_aside(10);
    assert!(serving.poll_aside().is_none());
    serving.unhost("jobs");
    assert!(matches!(serving.poll_aside(), Some((11, Err(Why::NoTopic)))));
}

#[test]
fn who_takes_next_hears_what_gave_way() {
    let mut serving = keeper(2);
    publish(&mut serving, 1..2);
    assert_eq!(lent(&mut serving, NOW, ONE), [(1, 1)]);
    lent(&mut serving, NOW, OTHER);
    publish(&mut serving, 2..8);
    serving.closed(ONE);
    serving.settle(NOW);
    let mut lost = Vec::new();
    let event = loop {
        match serving.poll(NOW, OTHER, PART) {
            Some(Frame::Lent { lent: 0, lost: all, .. }) => lost.push(all),
            Some(Frame::Lent { runs, .. }) => break runs[0].0.minor,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!((lost, event), (vec![5], 6));
}

/// It might take nothing for as long as it works.
#[test]
fn a_new_group_hears_what_gave_way_before_it_came() {
    let mut serving = keeper(3);
    // A group begins when its first reader is answered.
    publish(&mut serving, 1..11);
    let mut lost = Vec::new();
    let event = loop {
        match serving.poll(NOW, ONE, PART) {
            Some(Frame::Lent { lent: 0, lost: all, .. }) => lost.push(all),
            Some(Frame::Lent { runs, .. }) => break runs[0].0.minor,
            Some(_) => {}
            None => panic!("nothing is lent"),
        }
    };
    assert_eq!((lost, event), (vec![7], 8));
}

#[test]
fn a_reader_of_a_group_holds_up_no_flush() {
    let mut serving = keeper(100);
    publish(&mut serving, 1..9);
    lent(&mut serving, NOW, ONE);
    lent(&mut serving, NOW, OTHER);
    serving.flush(3, "jobs").expect("there is such a log");
    assert_eq!(serving.poll_flushed(), Some(3));
}

/// Rights are asked for the log of a way: who lost them for one may still read another.
#[test]
fn nothing_is_said_of_a_job_on_the_way_to_another_log() {
    let mut serving = keeper(100);
    serving.host("open".into(), Hosting::default()).expect("a free name");
    publish(&mut serving, 1..2);
    assert_eq!(lent(&mut serving, NOW, ONE), [(1, 1)]);
    serving.closed(ONE);
    serving.opened_here(THIRD, ME, Role::Read, "open");
    let done = Frame::Took { call: 7, group: GROUP, event: 1, anchor: 0, lent: 1, work: Work::Done };
    serving.received(NOW, THIRD, Some(done));
    assert_eq!(serving.poll(NOW, THIRD, PART), Some(Frame::Refused { call: 7, why: Why::Taken }));
    assert_eq!(lent(&mut serving, NOW, OTHER), [(1, 2)]);
}
