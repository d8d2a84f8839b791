//! Whose an event is, against a model that looks at all of them each time.

use alloc::vec;

use proptest::prelude::*;

use super::*;
use crate::bus::{EventId, ProducerId};
use crate::log::RunBuilder;

const SECOND: Duration = Duration::from_secs(1);

fn run(seq: u64) -> Run {
    let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq };
    let mut run = RunBuilder::new(id, 0);
    assert!(run.push(id, 0, b"x"));
    run.finish()
}

const fn reader(n: usize) -> Reader {
    (Way::Local(n as u32), 0)
}

const fn who(n: usize) -> EntityId {
    EntityId([n as u8; 32])
}

fn join(groups: &mut Groups, n: usize) -> u64 {
    groups.join((reader(n), who(n)), ("jobs/*", "workers", &[]), 1).expect("room")
}

/// What a reader gets of a log that has the events from `base` on.
fn turn(groups: &mut Groups, id: u64, base: u64) -> Turn {
    groups.turn(id, |event| (event < base).then_some(base))
}

/// Lends one event, if there is one, of those up to `last`.
fn take(groups: &mut Groups, now: Instant, id: u64, n: usize, last: u64) -> Option<(u64, u32)> {
    let event = match turn(groups, id, 1) {
        Turn::Again(event) => event,
        Turn::New(event, most) if event <= last && most > 0 => {
            groups.passed(id, event + 1);
            event
        }
        _ => return None,
    };
    Some((event, groups.lend(now, id, (reader(n), who(n)), event..event + 1)))
}

fn put_aside(groups: &mut Groups) -> Vec<u64> {
    let mut all = Vec::new();
    while let Some((id, event)) = groups.poll_failed().map(|(id, event, ..)| (id, event)) {
        groups.put_aside(id, event, Some((Position::new(1, event), run(event))));
        all.push(event);
    }
    all
}

#[test]
fn every_state_knows_what_to_do() {
    use Happens::{Gone, Left, Over, Said};
    let pause = Work::Later(7);
    let all = [Said(Work::Done), Said(pause), Said(Work::GoesOn), Over, Left, Gone];
    let fails = Then::Fails(Duration::ZERO);
    let later = Then::Fails(Duration::from_micros(7));
    let (done, stays) = (Then::Done, Then::Stays);
    for (state, then) in [
        (State::Waiting, [done, stays, stays, stays, stays, stays]),
        (State::Paused, [done, stays, stays, Then::Waits, stays, stays]),
        (State::Lent, [done, later, Then::Begun, Then::Waits, Then::Waits, fails]),
        (State::Begun, [done, later, Then::Begun, fails, stays, fails]),
        (State::Failed, [done, stays, stays, stays, stays, stays]),
    ] {
        assert_eq!(all.map(|happens| state.then(happens)), then, "{state:?}");
        let is_held = matches!(state, State::Lent | State::Begun);
        assert_eq!(state.then(Said(Work::Untried)), if is_held { Then::Waits } else { stays });
    }
}

#[test]
fn the_time_of_an_event_begins_when_it_has_arrived_and_one_that_never_does_comes_back() {
    let (mut groups, mut now) = (Groups::new(), Instant::ZERO);
    let far = (Way::Lane(crate::lane::forge::lane(0, 0, super::super::KIND)), 0);
    let id = join(&mut groups, 1);
    groups.passed(id, 3);
    groups.lend(now, id, (far, who(2)), 1..3);
    groups.arrived(now + LEASE * 2, id, far, 1..2);
    for (after, event) in [(LEASE * 3, 1), (TRANSIT, 2)] {
        now = Instant::ZERO + after;
        groups.expire(now - SECOND);
        assert_eq!(take(&mut groups, now, id, 1, 2), None);
        groups.expire(now);
        assert_eq!(take(&mut groups, now, id, 1, 2), Some((event, 2)));
        assert!(groups.said(now, id, (event, 2, &who(1)), Work::Done));
    }
}

/// A reader works on, and its publisher is started again.
#[test]
fn what_was_lent_in_an_earlier_life_is_no_event_of_this_one() {
    let lend = |groups: &mut Groups| {
        let id = join(groups, 1);
        (id, take(groups, Instant::ZERO, id, 1, 9).expect("the first event"))
    };
    let (mut before, mut groups) = (Groups::new().in_life(1_000), Groups::new().in_life(2_000));
    let [had, has] = [lend(&mut before), lend(&mut groups)];
    let [old, new] = [had, has]
        .map(|(id, (event, lent))| groups.said(Instant::ZERO, id, (event, lent, &who(1)), Work::Done));
    assert_eq!((old, new), (false, true));
}

/// What the log has of the groups in the end.
fn left(groups: &mut Groups) -> Places {
    let mut places = Places::new();
    while let Some((_, of, progress)) = groups.poll_moved() {
        places.insert(of, progress);
    }
    places
}

/// One job has to wait for a day, another one is under way, and the node starts again meanwhile.
#[test]
fn a_group_goes_on_in_the_next_life_as_it_was() {
    let mut groups = Groups::new();
    groups.outlive("jobs/*", Places::new());
    let id = join(&mut groups, 1);
    for event in 1..=8 {
        let (got, lent) = take(&mut groups, Instant::ZERO, id, 1, 8).expect("one");
        assert_eq!(got, event);
        let work = match event {
            2 => Work::Later(86_400_000_000),
            5 => Work::GoesOn,
            _ => Work::Done,
        };
        assert!(event == 6 || groups.said(Instant::ZERO, id, (event, lent, &who(1)), work));
    }
    let mut next = Groups::new().in_life(1_000);
    next.outlive("jobs/*", left(&mut groups));
    let say = |next: &mut Groups, n, event, work| next.said(Instant::ZERO, id, (event, 1, &who(n)), work);
    // Whoever did not hear that one counts as done says so again, and whoever works goes on. Nobody has to take more for that.
    assert!(say(&mut next, 1, 4, Work::Done) && say(&mut next, 1, 5, Work::GoesOn));
    assert!(!say(&mut next, 3, 5, Work::Done), "it is another one's");
    assert_eq!(join(&mut next, 2), id);
    let again = [(); 2].map(|()| take(&mut next, Instant::ZERO, id, 2, 8));
    assert_eq!(again, [Some((6, 2)), None], "nobody had begun this one");
    assert!(say(&mut next, 1, 5, Work::Done));
    let later = Instant::ZERO + MAX_PAUSE;
    next.expire(later);
    assert_eq!(take(&mut next, later, id, 2, 8), Some((2, 2)));
}

/// The one that is begun is not lent again yet, and those behind were only fetched ahead.
#[test]
fn of_jobs_that_were_lent_again_and_again_the_next_one_fails_with_its_lender() {
    let one = |event, lent, begun| Left { event, lent, failed: 0, begun, until: 0 };
    let open = vec![
        one(1, SUSPECT, true),
        one(2, SUSPECT - 1, false),
        one(3, SUSPECT, false),
        one(4, SUSPECT, false),
    ];
    let mut groups = Groups::new();
    let progress = Progress { next: 5, group: 5, name: "workers".into(), lost: 0, open };
    groups.outlive("jobs/*", [(mark("workers", &[]), progress)].into());
    assert!(groups.all[&5].open.values().map(|open| open.failed).eq([0, 0, 1, 0]));
}

/// So did the node.
#[test]
fn what_a_worker_had_goes_to_another_if_it_ended() {
    let mut groups = Groups::new();
    let begun = Left { event: 1, lent: 1, failed: 0, begun: true, until: 0 };
    let progress = Progress { next: 2, group: 5, name: "workers".into(), lost: 0, open: vec![begun] };
    groups.outlive("jobs/*", [(mark("workers", &[]), progress)].into());
    let id = join(&mut groups, 2);
    assert_eq!(take(&mut groups, Instant::ZERO, id, 2, 1), None);
    let later = Instant::ZERO + LEASE;
    groups.expire(later);
    assert_eq!(take(&mut groups, later, id, 2, 1), Some((1, 2)));
}

#[test]
fn what_was_put_aside_is_told_in_the_next_life_if_nobody_dealt_with_it() {
    let mut groups = Groups::new();
    groups.outlive("jobs/*", Places::new());
    let id = join(&mut groups, 1);
    for _ in 0..2 * TRIES {
        let (event, lent) = take(&mut groups, Instant::ZERO, id, 1, 2).expect("one");
        assert!(groups.said(Instant::ZERO, id, (event, lent, &who(1)), Work::Later(0)));
    }
    assert_eq!(put_aside(&mut groups), [1, 2]);
    groups.dealt("jobs/*", 1);
    let mut next = Groups::new().in_life(1_000);
    next.outlive("jobs/*", left(&mut groups));
    assert_eq!(put_aside(&mut next), [2]);
    let id = join(&mut next, 1);
    assert_eq!(take(&mut next, Instant::ZERO, id, 1, 2), None, "nobody tries it again");
    let first = next.aside("jobs/*", 0).map(|aside| (aside.number, aside.at.minor, &*aside.group));
    assert_eq!(first, Some((1, 2, "workers")));
}

/// Nobody worked for a while, much was written, and the node started again.
#[test]
fn what_gave_way_before_a_group_came_back_is_lost() {
    let mut groups = Groups::new();
    let left = Left { event: 2, lent: 1, failed: 0, begun: false, until: 0 };
    let progress = Progress { next: 3, group: 5, name: "workers".into(), lost: 1, open: vec![left] };
    groups.outlive("jobs/*", [(mark("workers", &[]), progress)].into());
    let id = groups.join((reader(1), who(1)), ("jobs/*", "workers", &[]), 9).expect("room");
    assert_eq!((turn(&mut groups, id, 9), groups.lost(id)), (Turn::New(9, MAX_OPEN as u32), 8));
    let noted = groups.poll_moved().map(|(.., progress)| progress.lost);
    assert_eq!(noted, Some(8), "the next life knows that, too");
}

/// An event, as the model has it.
#[derive(Clone, Debug, Default)]
struct Slow {
    /// Who has it, until when, and whether that one began.
    has: Option<(usize, Instant, bool)>,
    last: Option<usize>,
    pause: Option<Instant>,
    lent: u32,
    failed: u8,
    /// Done or put aside.
    over: bool,
}

impl Slow {
    fn fail(&mut self, again: Instant) {
        (self.has, self.pause) = (None, Some(again));
        self.failed += 1;
        self.over = self.failed == TRIES;
    }

    fn pass(&mut self, now: Instant) {
        match self.has.filter(|(_, until, _)| *until <= now) {
            Some((.., true)) => self.fail(now),
            Some(_) => self.has = None,
            None => {}
        }
    }

    fn comes_again(&self, now: Instant) -> bool {
        self.lent > 0 && !self.over && self.has.is_none() && self.pause.is_none_or(|at| at <= now)
    }
}

proptest! {
    /// Readers take events, do them or not, are gone, and speak too late.
    #[test]
    fn each_event_is_done_once_or_put_aside(
        steps in proptest::collection::vec((0..3usize, 0..11u8, 0..64usize), 0..300)
    ) {
        const EVENTS: usize = 6;
        let (mut groups, mut now) = (Groups::new(), Instant::ZERO);
        let id = join(&mut groups, 0);
        let mut slow = vec![Slow::default(); EVENTS];
        // What readers think that they have.
        let mut had: Vec<(usize, u64, u32)> = Vec::new();
        for (n, what, pick) in steps {
            match what {
                0..=3 => {
                    prop_assert_eq!(join(&mut groups, n), id);
                    let again = slow.iter().position(|event| event.comes_again(now));
                    let next = again.or_else(|| slow.iter().position(|event| event.lent == 0));
                    let got = take(&mut groups, now, id, n, EVENTS as u64);
                    prop_assert_eq!(got.map(|(event, _)| event as usize - 1), next);
                    if let (Some((event, lent)), Some(next)) = (got, next) {
                        let slow = &mut slow[next];
                        slow.lent += 1;
                        (slow.has, slow.last) = (Some((n, now + LEASE, false)), Some(n));
                        prop_assert_eq!(lent, slow.lent);
                        had.push((n, event, lent));
                    }
                }
                4..=7 if !had.is_empty() => {
                    let (n, event, lent) = had[pick % had.len()];
                    let pause = if what == 5 { Duration::ZERO } else { SECOND * 20 };
                    let work = match what {
                        4 => Work::Done,
                        5 | 6 => Work::Later(pause.as_micros() as u64),
                        _ => Work::GoesOn,
                    };
                    let slow = &mut slow[event as usize - 1];
                    let has = slow.has.is_some_and(|(has, ..)| has == n) && slow.lent == lent;
                    let counts = match work {
                        Work::Done => slow.over || slow.last == Some(n) && slow.lent == lent,
                        _ => has,
                    };
                    let said = groups.said(now, id, (event, lent, &who(n)), work);
                    prop_assert_eq!(said, counts);
                    match work {
                        _ if !counts => {}
                        Work::Done => (slow.has, slow.over) = (None, true),
                        Work::Later(_) => slow.fail(now + pause),
                        Work::GoesOn => slow.has = Some((n, now + LEASE, true)),
                        Work::Untried => slow.has = None,
                    }
                }
                8 => {
                    groups.closed(reader(n).0);
                    let has = |event: &&mut Slow| event.has.is_some_and(|(has, ..)| has == n);
                    // What it began, and the next one.
                    let mut next = true;
                    for event in slow.iter_mut().filter(has) {
                        let began = event.has.is_some_and(|(.., began)| began);
                        if began || core::mem::take(&mut next) { event.fail(now) } else { event.has = None }
                    }
                }
                _ => {
                    now += SECOND * pick as u32;
                    groups.expire(now);
                    slow.iter_mut().for_each(|event| event.pass(now));
                }
            }
            for event in put_aside(&mut groups) {
                prop_assert_eq!(slow[event as usize - 1].failed, TRIES);
            }
            let open = slow.iter().filter(|event| event.lent > 0 && !event.over).count();
            prop_assert_eq!(groups.all[&id].open.len(), open);
        }
        // All others are gone, and one does what is left.
        (0..3).for_each(|n| groups.closed(reader(n).0));
        now += SECOND * 60;
        groups.expire(now);
        put_aside(&mut groups);
        prop_assert_eq!(join(&mut groups, 3), id);
        while let Some((event, lent)) = take(&mut groups, now, id, 3, EVENTS as u64) {
            prop_assert!(groups.said(now, id, (event, lent, &who(3)), Work::Done));
        }
        let group = &groups.all[&id];
        prop_assert!(group.open.is_empty() && group.waiting.is_empty() && groups.due.is_empty());
        prop_assert_eq!(group.next, EVENTS as u64 + 1);
    }
}

#[test]
fn what_gave_way_before_it_was_done_is_lost() {
    let mut groups = Groups::new();
    let id = join(&mut groups, 1);
    for _ in 0..4 {
        take(&mut groups, Instant::ZERO, id, 1, 9);
    }
    assert!(groups.said(Instant::ZERO, id, (2, 1, &who(1)), Work::Done));
    groups.closed(reader(1).0);
    // 1, 3 and 4 come again, and 5 is new; of those the log has 4 and 7.
    assert_eq!((turn(&mut groups, id, 4), groups.lost(id)), (Turn::Again(4), 2));
    groups.lend(Instant::ZERO, id, (reader(2), who(2)), 4..5);
    assert_eq!((turn(&mut groups, id, 7), groups.lost(id)), (Turn::New(7, MAX_OPEN as u32 - 1), 4));
    // Nobody can look at what is not there any more.
    for _ in 0..TRIES {
        groups.lend(Instant::ZERO, id, (reader(2), who(2)), 4..5);
        groups.closed(reader(2).0);
    }
    let failed = groups.poll_failed().map(|(id, event, ..)| (id, event));
    assert_eq!(failed, Some((id, 4)));
    groups.put_aside(id, 4, None);
    assert_eq!((turn(&mut groups, id, 7), groups.lost(id)), (Turn::New(7, MAX_OPEN as u32), 5));
    assert!(groups.aside("jobs/*", 0).is_none());
}

/// Who waits for new ones hears nothing else of that.
#[test]
fn when_events_that_wait_give_way_all_readers_may_have_new_ones() {
    let (mut groups, last) = (Groups::new(), MAX_OPEN as u64);
    let id = join(&mut groups, 1);
    (0..last).for_each(|_| _ = take(&mut groups, Instant::ZERO, id, 1, last));
    groups.closed(reader(1).0);
    while groups.poll_back().is_some() {}
    assert_eq!(turn(&mut groups, id, last + 1), Turn::New(last + 1, MAX_OPEN as u32));
    assert_eq!(groups.lost(id), last);
    assert!(groups.poll_back().is_some());
}

/// It wants several at a time, and one of them ends its process.
#[test]
fn what_lies_behind_an_event_that_nobody_can_do_is_not_put_aside() {
    let mut groups = Groups::new();
    for _ in 0..TRIES {
        let id = join(&mut groups, 1);
        for event in 1..=3 {
            let got = take(&mut groups, Instant::ZERO, id, 1, 3);
            assert_eq!(got.map(|(event, _)| event), Some(event));
        }
        groups.closed(reader(1).0);
    }
    assert_eq!(put_aside(&mut groups), [1]);
    let id = join(&mut groups, 2);
    let again = [(); 3].map(|()| take(&mut groups, Instant::ZERO, id, 2, 3).map(|(event, _)| event));
    assert_eq!(again, [Some(2), Some(3), None]);
}

#[cfg(feature = "planted")]
#[test]
#[ignore = "other tests would have the bugs, too: run it alone"]
fn planted_bugs_of_groups_are_found() {
    use crate::planted::{Bug, choose};

    what_lies_behind_an_event_that_nobody_can_do_is_not_put_aside();
    for bug in [Bug::LentTwice, Bug::AsideSilent] {
        choose(bug);
        let found = std::panic::catch_unwind(what_lies_behind_an_event_that_nobody_can_do_is_not_put_aside);
        choose(Bug::None);
        assert!(found.is_err(), "{bug:?}");
    }
}

#[test]
fn a_group_whose_readers_were_away_for_long_gives_way() {
    let mut groups = Groups::new();
    // Each is begun by a node of its own.
    let join = |groups: &mut Groups, n: usize, wants: &str| {
        let by = EntityId(*blake3::hash(wants.as_bytes()).as_bytes());
        groups.join((reader(n), by), ("jobs/*", "workers", &[String::from(wants)]), 1)
    };
    let names: Vec<String> = (0..=MAX_GROUPS).map(|n| alloc::format!("jobs/{n}")).collect();
    let first = join(&mut groups, 0, &names[0]).expect("room");
    for name in &names[1..MAX_GROUPS] {
        join(&mut groups, 1, name).expect("room");
    }
    assert_eq!(join(&mut groups, 2, &names[MAX_GROUPS]), Err(Why::Full));
    groups.leave(first, reader(0));
    groups.expire(Instant::ZERO + IDLE - SECOND);
    assert_eq!(join(&mut groups, 2, &names[MAX_GROUPS]), Err(Why::Full));
    groups.expire(Instant::ZERO + IDLE);
    join(&mut groups, 2, &names[MAX_GROUPS]).expect("the first gave way");
    assert_eq!((groups.all.len(), groups.all.contains_key(&first)), (MAX_GROUPS, false));
    assert!(groups.ceiling() > 0);
    groups.forget("jobs/*");
    assert_eq!(groups.ceiling(), 0);
}

#[test]
fn one_reader_leaves_room_for_the_groups_of_others() {
    let mut groups = Groups::new();
    let mut begins = |n: usize, count: usize| {
        let names = (0..count).map(|name| alloc::format!("{n} {name}"));
        names.filter(|name| groups.join((reader(n), who(n)), ("jobs/*", name, &[]), 1).is_ok()).count()
    };
    assert_eq!([1, 2, 3].map(|n| begins(n, MAX_GROUPS)), [128, 64, 32]);
    assert_eq!(begins(4, 1), 1);
    assert_eq!(begins(1, MAX_GROUPS), 128, "it may join those that there are");
}

#[test]
fn many_readers_of_one_log_take_no_room_from_another() {
    let mut groups = Groups::new();
    let rested = groups.join((reader(0), who(0)), ("guarded", "rested", &[]), 1).expect("room");
    groups.leave(rested, reader(0));
    groups.expire(Instant::ZERO + IDLE);
    let begun = (0..=MAX_GROUPS).filter(|n| {
        let by = EntityId(*blake3::hash(&n.to_le_bytes()).as_bytes());
        groups.join((reader(1), by), ("open", &alloc::format!("{n}"), &[]), 1).is_ok()
    });
    assert_eq!(begun.count(), MAX_GROUPS);
    assert_eq!(groups.join((reader(0), who(0)), ("guarded", "rested", &[]), 1), Ok(rested));
    groups.join((reader(2), who(2)), ("guarded", "new", &[]), 1).expect("room");
}

#[test]
fn what_was_put_aside_can_be_looked_at() {
    let mut groups = Groups::new();
    let id = join(&mut groups, 1);
    for event in 1..=MAX_ASIDE as u64 + 1 {
        for _ in 0..TRIES {
            let (got, lent) = take(&mut groups, Instant::ZERO, id, 1, event).expect("one");
            assert_eq!(got, event);
            assert!(groups.said(Instant::ZERO, id, (event, lent, &who(1)), Work::Later(0)));
        }
        assert_eq!(put_aside(&mut groups), [event]);
    }
    let first = groups.aside("jobs/*", 0).expect("one");
    assert_eq!((first.number, first.at.minor, &*first.group), (2, 2, "workers"), "the oldest gave way");
    assert_eq!(groups.aside("jobs/*", 2).map(|aside| aside.number), Some(3));
    assert!(groups.aside("jobs/*", MAX_ASIDE as u64 + 1).is_none());
    assert!(groups.aside("plant", 0).is_none());
}

#[test]
fn what_is_put_aside_of_one_name_does_not_push_out_that_of_another() {
    // Too many, and too long.
    for (events, len) in [(MAX_ASIDE as u64 + 9, 1), (20, MAX_ASIDE_BYTES / 8)] {
        let mut groups = Groups::new();
        let id = join(&mut groups, 1);
        for event in 1..=events {
            for _ in 0..TRIES {
                let (_, lent) = take(&mut groups, Instant::ZERO, id, 1, event).expect("one");
                assert!(groups.said(Instant::ZERO, id, (event, lent, &who(1)), Work::Later(0)));
            }
            let (name, len) = if event == 1 { ("jobs/rare", 1) } else { ("jobs/many", len) };
            let first = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq: event };
            let mut run = RunBuilder::new(first, 0).named(name);
            assert!(run.push(first, 0, &vec![0; len]));
            groups.put_aside(id, event, Some((Position::new(1, event), run.finish())));
        }
        let behind = |after| groups.aside("jobs/*", after).map(|aside| aside.number);
        assert_eq!((behind(0), behind(events - 1)), (Some(1), Some(events)));
        assert!(behind(1) > Some(2), "the oldest of the other name gave way");
    }
}

/// The machine has no clock that runs while it is off: its lives are 1, 2, 3.
#[test]
fn a_new_group_does_not_take_the_number_of_one_that_outlived_the_node() {
    let (mut groups, who) = (Groups::new().in_life(2), EntityId([1; 32]));
    let progress = Progress { next: 7, group: 3, name: "old".into(), lost: 0, open: Vec::new() };
    groups.outlive("jobs", [(mark("old", &[]), progress)].into());
    let old = groups.join(((Way::Local(1), 0), who), ("jobs", "old", &[]), 1).expect("room");
    let new = groups.join(((Way::Local(2), 0), who), ("jobs", "new", &[]), 1).expect("room");
    let next = [old, new].map(|id| groups.turn(id, |_| None));
    assert_eq!(next, [7, 1].map(|next| Turn::New(next, MAX_OPEN as u32)));
}
