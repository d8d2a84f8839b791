use alloc::vec;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::*;
use crate::mesh::town::Town;

const SECOND: Duration = Duration::from_secs(1);
const RTT: Duration = Duration::from_millis(20);

fn id(n: u8) -> EntityId {
    EntityId([n; 32])
}

fn at(seconds: u64) -> Instant {
    Instant::ZERO + SECOND * seconds as u32
}

fn all(overlay: &mut Overlay, now: Instant) -> Vec<Step> {
    core::iter::from_fn(|| overlay.poll(now)).collect()
}

/// Dials until nobody is left to dial; everybody answers who is in `there`.
fn answered(overlay: &mut Overlay, now: Instant, there: impl Fn(&EntityId) -> bool) -> Vec<EntityId> {
    let mut dialled = Vec::new();
    while let Some(step) = overlay.poll(now) {
        if let Step::Dial(id) = step {
            dialled.push(id);
            if there(&id) { overlay.up(now, id, RTT) } else { overlay.failed(now, &id) }
        }
    }
    dialled
}

/// Nodes 1 to `count` around node 0.
fn among(count: u8, dialable: bool) -> Overlay {
    let mut overlay = Overlay::new(id(0));
    overlay.member(at(0), id(0), dialable);
    (1..=count).for_each(|n| overlay.member(at(0), id(n), true));
    overlay
}

#[test]
fn a_town_becomes_one_and_stays_one() {
    for (seed, hidden) in [(1, 0), (2, 600), (3, 700)] {
        let mut town = Town::new(400, seed, hidden);
        town.run(SECOND * 200);
        assert_eq!(town.check(), Ok(()), "seed {seed}");
        // Every third dies.
        town.kill((0..400).filter(|at| at % 3 == 0));
        town.run(SECOND * 15);
        assert_eq!(town.outside(), 0, "seed {seed}");
        town.run(SECOND * 200);
        assert_eq!(town.check(), Ok(()), "seed {seed}");
    }
}

#[test]
fn halves_find_each_other() {
    let mut town = Town::new(200, 4, 300);
    town.run(SECOND * 60);
    town.split(|at| u8::from(at % 2 == 0));
    town.run(SECOND * 3600);
    assert_eq!(town.outside(), 100);
    town.split(|_| 0);
    town.run(SECOND * 70);
    assert_eq!(town.outside(), 0);
    town.run(SECOND * 200);
    assert_eq!(town.check(), Ok(()));
}

/// Hundreds were there for a moment, and went without a word.
#[test]
fn halves_of_few_find_each_other_among_many_that_are_gone() {
    let mut town = Town::new(600, 5, 0);
    town.kill(10..600);
    (1..10).for_each(|at| town.connect(0, at));
    town.run(SECOND * 700);
    assert_eq!(town.check(), Ok(()));
    town.split(|at| u8::from(at % 2 == 0));
    town.run(SECOND * 600);
    assert_eq!(town.outside(), 5);
    town.split(|_| 0);
    town.run(SECOND * 130);
    assert_eq!(town.outside(), 0);
}

#[test]
fn the_next_in_the_ring_takes_a_free_place_at_once() {
    let mut overlay = among(100, false);
    let first = answered(&mut overlay, at(0), |_| true);
    assert!((3..=6).contains(&first.len()), "{first:?}");
    let gone = first[0];
    overlay.down(at(10), &gone);
    let steps = all(&mut overlay, at(10));
    let next = steps.iter().find_map(|step| if let Step::Dial(id) = step { Some(*id) } else { None });
    assert!(next.is_some_and(|next| !first.contains(&next)), "{steps:?}");
    // It comes back by itself, and is wanted again; the one in its place is closed after a minute.
    overlay.up(at(11), next.unwrap(), RTT);
    assert_eq!(all(&mut overlay, at(11)), [Step::Want(next.unwrap(), true)]);
    overlay.up(at(12), gone, RTT);
    let steps = all(&mut overlay, at(12));
    assert!(steps.contains(&Step::Want(gone, true)), "{steps:?}");
    assert!(steps.contains(&Step::Want(next.unwrap(), false)), "{steps:?}");
    assert_eq!(overlay.poll(at(71)).filter(|step| matches!(step, Step::Close(_))), None);
    assert!(all(&mut overlay, at(72)).contains(&Step::Close(next.unwrap())));
}

/// It would be left alone for half a minute, and for longer each time.
#[test]
fn a_neighbour_to_which_a_way_leads_again_is_dialled_at_once() {
    let mut overlay = among(100, false);
    let gone = answered(&mut overlay, at(0), |_| true)[0];
    // The first round, which tries a silent member anyway, is over.
    answered(&mut overlay, at(9), |_| true);
    overlay.down(at(10), &gone);
    overlay.reach(at(10), &gone, None);
    assert!(!answered(&mut overlay, at(10), |_| true).contains(&gone));
    assert!(overlay.rests(at(11), &gone));
    overlay.reach(at(11), &gone, Some(RTT));
    assert!(answered(&mut overlay, at(11), |_| true).contains(&gone));
}

#[test]
fn nodes_that_start_together_do_not_dial_every_neighbour_of_a_moment() {
    let mut overlay = among(2, true);
    assert_eq!(answered(&mut overlay, at(0), |_| true).len(), 2);
    let came = |n: u8| at(5) + Duration::from_millis(4) * u32::from(n);
    for n in 3..=200 {
        overlay.member(came(n), id(n), true);
        assert_eq!(answered(&mut overlay, came(n), |_| true), []);
    }
    let then = overlay.poll_timeout().unwrap();
    assert!(then <= at(7));
    assert!((1..=6).contains(&answered(&mut overlay, then, |_| true).len()));
}

#[test]
fn a_link_that_the_other_end_wants_stays() {
    let mut overlay = among(100, false);
    let mine = answered(&mut overlay, at(0), |_| true);
    let other = (1..100).map(id).find(|id| !mine.contains(id)).unwrap();
    overlay.up(at(1), other, RTT * 2);
    overlay.wanted(at(1), &other, true);
    assert!(!all(&mut overlay, at(100)).contains(&Step::Close(other)));
    overlay.wanted(at(110), &other, false);
    assert!(!all(&mut overlay, at(169)).contains(&Step::Close(other)));
    assert!(all(&mut overlay, at(170)).contains(&Step::Close(other)));
}

#[test]
fn links_are_bounded_and_those_that_count_stay() {
    let mut overlay = among(200, true);
    let mine = answered(&mut overlay, at(0), |_| true);
    let mut open = mine.clone();
    for n in (1..=200).filter(|n| !mine.contains(&id(*n))) {
        overlay.up(at(1), id(n), RTT * 2);
        open.push(id(n));
        for step in all(&mut overlay, at(1)) {
            if let Step::Close(id) = step {
                open.retain(|other| *other != id);
            }
        }
        overlay.wanted(at(1), &id(n), true);
        assert!(open.len() <= MAX_LINKS);
    }
    assert_eq!(open.len(), MAX_LINKS);
    assert!(mine.iter().all(|id| open.contains(id)));
}

#[test]
fn near_links_take_turns_only_for_a_gain() {
    let mut overlay = among(100, false);
    let mine = answered(&mut overlay, at(0), |_| true);
    let others: Vec<_> = (1..100).map(id).filter(|id| !mine.contains(id)).take(3).collect();
    let wants = |overlay: &mut Overlay, id, rtt| {
        overlay.up(at(1), id, rtt);
        all(overlay, at(1)).contains(&Step::Want(id, true))
    };
    assert!(!wants(&mut overlay, others[0], RTT * 81 / 100), "too little gain");
    assert!(wants(&mut overlay, others[1], RTT * 79 / 100));
    assert!(wants(&mut overlay, others[2], RTT / 2));
}

#[test]
fn a_node_without_a_link_tries_everybody_it_knows() {
    let mut overlay = among(32, false);
    let (mut now, mut tried) = (at(0), Vec::new());
    while now < at(300) {
        tried.extend(answered(&mut overlay, now, |_| false));
        now = overlay.poll_timeout().unwrap().max(now);
    }
    tried.truncate(70);
    assert!((1..=32).all(|n| tried.contains(&id(n))), "{tried:?}");
}

/// Its network is away for ten minutes. Of those that it knows most were there for a moment, hours ago.
#[test]
fn who_lost_all_links_goes_on_asking_those_that_were_there_for_long() {
    let mut overlay = among(200, true);
    (1..=5).for_each(|n| overlay.up(at(0), id(n), RTT));
    (6..=200).for_each(|n| overlay.reach(at(1), &id(n), None));
    answered(&mut overlay, at(1), |_| false);
    (1..=5).for_each(|n| overlay.down(at(1_000), &id(n)));
    (1..=5).for_each(|n| overlay.reach(at(1_001), &id(n), None));
    let (mut now, mut asked) = (at(1_001), BTreeSet::new());
    while now < at(1_600) {
        let dialled = answered(&mut overlay, now, |_| false);
        asked.extend(dialled.into_iter().filter(|_| now >= at(1_500)));
        now = overlay.poll_timeout().unwrap().max(now);
    }
    assert!((1..=5).all(|n| asked.contains(&id(n))), "{asked:?}");
}

/// They are not found by chance among those that were there for a moment.
#[test]
fn halves_look_for_those_that_were_there_for_long() {
    let mut overlay = among(200, true);
    (1..=5).for_each(|n| overlay.up(at(0), id(n), RTT));
    (41..=200).for_each(|n| overlay.reach(at(1), &id(n), None));
    (6..=40).for_each(|n| overlay.reach(at(1_000), &id(n), None));
    let (mut now, mut tried) = (at(1_000), 0);
    while now < at(4_600) {
        let dialled = answered(&mut overlay, now, |_| false);
        tried += dialled.iter().filter(|id| (6..=40).contains(&id.0[0])).count();
        now = overlay.poll_timeout().unwrap().max(now);
    }
    assert!(tried >= 50, "{tried} times in an hour");
    let kept = overlay.kept();
    assert!(kept.iter().all(|id| id.0[0] <= 40), "{kept:?}");
}

/// The only member that was known to take dials is gone. Others may take them by now.
#[test]
fn a_node_without_a_link_tries_also_whom_nobody_has_dialled() {
    let mut overlay = among(1, false);
    (2..=4).for_each(|n| overlay.member(at(0), id(n), false));
    answered(&mut overlay, at(0), |who| *who == id(1));
    overlay.down(at(10), &id(1));
    let mut dialled = Vec::new();
    for second in 10..40 {
        dialled.extend(answered(&mut overlay, at(second), |who| *who == id(3)));
    }
    assert!(dialled.contains(&id(3)), "{dialled:?}");
}

/// Numbers 1 and 2 are behind the same router as this node, and number 3 is their way out. Nobody has dialled number 4 yet.
#[test]
fn few_who_lose_their_way_out_try_once_whom_nobody_has_dialled() {
    let mut overlay = Overlay::new(id(9));
    [9, 1, 2, 3, 4].into_iter().for_each(|n| overlay.member(at(0), id(n), n != 4));
    (1..=3).for_each(|n| overlay.up(at(0), id(n), RTT));
    assert!((0..10).all(|second| answered(&mut overlay, at(second), |_| false).is_empty()));
    overlay.down(at(10), &id(3));
    (3..=4).for_each(|n| overlay.reach(at(10), &id(n), None));
    assert_eq!(answered(&mut overlay, at(10), |_| false), [id(4)]);
    assert!((11..600).all(|second| !answered(&mut overlay, at(second), |_| false).contains(&id(4))));

    // Among many it is one more that came for a moment.
    let mut overlay = among(100, false);
    answered(&mut overlay, at(0), |_| true);
    overlay.member(at(5), id(200), false);
    overlay.reach(at(5), &id(200), None);
    assert!((5..600).all(|second| !answered(&mut overlay, at(second), |_| false).contains(&id(200))));
}

/// Two that nobody has reached yet find out whether they can be; the smaller id begins.
#[test]
fn a_newcomer_is_tried_once() {
    let mesh = |me: u8| {
        let mut overlay = Overlay::new(id(me));
        overlay.member(at(0), id(1), true);
        overlay.member(at(0), id(2), false);
        overlay.member(at(0), id(3), false);
        overlay.up(at(0), id(1), RTT);
        overlay
    };
    let (mut two, mut three) = (mesh(2), mesh(3));
    assert_eq!(answered(&mut two, at(0), |_| false), [id(3)]);
    assert_eq!(answered(&mut three, at(0), |_| false), []);
    assert_eq!(answered(&mut three, at(60), |_| false), [id(2)]);
    assert_eq!(answered(&mut two, at(5_000), |_| false), []);
    assert_eq!(answered(&mut three, at(5_000), |_| false), []);
    // Now that it is known to be reachable it is a neighbour.
    three.member(at(5_001), id(2), true);
    assert_eq!(answered(&mut three, at(5_001), |_| true), [id(2)]);
}

#[test]
fn a_restart_finds_members_of_both_halves() {
    let mut overlay = among(100, true);
    (1..=100).filter(|n| n % 2 == 0).for_each(|n| overlay.reach(at(1), &id(n), None));
    (1..=100).filter(|n| n % 5 == 0).for_each(|n| overlay.member(at(1), id(n), false));
    let kept = overlay.kept();
    assert_eq!(kept.len(), MAX_KEPT);
    assert_eq!(kept.iter().filter(|id| id.0[0] % 2 == 0).count(), MAX_KEPT / 4);
    assert!(kept.iter().all(|id| id.0[0] % 5 != 0 && id.0[0] != 0));
    assert_eq!(kept, overlay.kept());
    assert_eq!(among(5, true).kept().len(), 5);
}

/// All others are full.
#[test]
fn who_is_sent_away_everywhere_asks_ever_more_rarely() {
    let mut overlay = among(3, false);
    let mut asked = 0;
    for second in 0..3600 {
        for id in answered(&mut overlay, at(second), |_| true) {
            asked += 1;
            overlay.refused(at(second), &id);
        }
    }
    assert!((10..=30).contains(&asked), "{asked} times in an hour");
}

/// Commands come for a moment and say goodbye.
#[test]
fn who_only_visited_sent_nobody_away() {
    let mut overlay = among(3, false);
    for second in 0..10 {
        overlay.up(at(second), id(200), RTT);
        overlay.refused(at(second), &id(200));
    }
    assert_eq!(overlay.refusals(), 0);
}

/// Of two nodes, again and again.
#[test]
fn whom_an_application_disconnects_is_dialled_again_at_once() {
    let mut overlay = among(1, true);
    assert_eq!(answered(&mut overlay, at(0), |_| true), [id(1)]);
    for second in 1..10 {
        overlay.closed(at(second), &id(1));
        assert_eq!(answered(&mut overlay, at(second), |_| true), [id(1)], "after {second} s");
    }
    assert_eq!(overlay.refusals(), 0);
}

/// Its application disconnects whoever comes.
#[test]
fn who_is_always_disconnected_dials_at_the_usual_pace() {
    let (mut overlay, mut dials) = (among(1, true), 0);
    for second in 0..600 {
        for id in answered(&mut overlay, at(second), |_| true) {
            dials += 1;
            overlay.closed(at(second), &id);
        }
    }
    assert!((100..=BURST + 120).contains(&dials), "{dials} in ten minutes");
}

/// Nobody found out yet who can be dialled.
#[test]
fn who_has_one_link_looks_for_another_one() {
    let mut overlay = Overlay::new(id(0));
    (0..5).for_each(|n| overlay.member(at(0), id(n), n == 1));
    assert!(answered(&mut overlay, at(0), |who| *who == id(1)).contains(&id(1)));
    let mut dialled = Vec::new();
    for second in 0..60 {
        dialled.extend(answered(&mut overlay, at(second), |_| false));
    }
    assert!((2..5).all(|n| dialled.contains(&id(n)) || overlay.met(&id(n))), "{dialled:?}");
    let tried = dialled.len();
    (60..600).for_each(|second| dialled.extend(answered(&mut overlay, at(second), |_| false)));
    assert_eq!(dialled.len(), tried, "{dialled:?}");
}

/// It keeps the link that its application made. Whom it needs it dials at once: nobody counts as tried in vain whom it never
/// tried.
#[test]
fn a_visitor_looks_for_nobody_but_relays() {
    let mut overlay = among(100, false);
    overlay.visit(true);
    overlay.up(at(0), id(7), RTT);
    for second in 0..200 {
        assert!(
            !all(&mut overlay, at(second)).iter().any(|step| matches!(step, Step::Dial(_) | Step::Close(_)))
        );
    }
    overlay.need(at(200), BTreeSet::from([id(9)]));
    assert_eq!(all(&mut overlay, at(200)), [Step::Dial(id(9))]);
}

/// What others are reached over is dialled and kept, also where it is near in no ring.
#[test]
fn relays_that_are_needed_stay() {
    let mut overlay = among(100, false);
    let mine = answered(&mut overlay, at(0), |_| true);
    let other = (1..100).map(id).find(|id| !mine.contains(id)).unwrap();
    overlay.need(at(1), BTreeSet::from([other]));
    let steps = all(&mut overlay, at(1));
    assert_eq!(steps, [Step::Dial(other)]);
    overlay.up(at(1), other, RTT * 2);
    assert!(all(&mut overlay, at(1)).contains(&Step::Want(other, true)));
    assert!(!all(&mut overlay, at(200)).contains(&Step::Close(other)));
    overlay.need(at(200), BTreeSet::new());
    assert!(all(&mut overlay, at(200)).contains(&Step::Want(other, false)));
    assert!(all(&mut overlay, at(260)).contains(&Step::Close(other)));
}

#[derive(Clone, Debug)]
enum Op {
    Member(u8, bool),
    Gone(u8),
    Reach(u8, bool),
    Up(u8, u8),
    Down(u8),
    Closed(u8),
    Failed(u8),
    Wanted(u8, bool),
    Wait(u8),
}

fn op() -> impl Strategy<Value = Op> {
    let who = 0u8..12;
    prop_oneof![
        (who.clone(), any::<bool>()).prop_map(|(n, yes)| Op::Member(n, yes)),
        who.clone().prop_map(Op::Gone),
        (who.clone(), any::<bool>()).prop_map(|(n, yes)| Op::Reach(n, yes)),
        (1u8..12, any::<u8>()).prop_map(|(n, rtt)| Op::Up(n, rtt)),
        who.clone().prop_map(Op::Down),
        who.clone().prop_map(Op::Closed),
        who.clone().prop_map(Op::Failed),
        (who, any::<bool>()).prop_map(|(n, yes)| Op::Wanted(n, yes)),
        any::<u8>().prop_map(Op::Wait),
    ]
}

proptest! {
    /// Whatever comes in whatever order: nobody is dialled who is linked, steps end, and time goes on.
    #[test]
    fn any_order_is_safe(ops in proptest::collection::vec(op(), 0..120)) {
        let (mut overlay, mut now) = (Overlay::new(id(0)), at(1));
        let mut links = vec![];
        for op in ops {
            match op {
                Op::Member(n, dialable) => overlay.member(now, id(n), dialable),
                Op::Gone(n) => overlay.gone(now, &id(n)),
                Op::Reach(n, yes) => overlay.reach(now, &id(n), yes.then_some(RTT)),
                Op::Up(n, rtt) => {
                    overlay.up(now, id(n), Duration::from_millis(rtt.into()));
                    if !links.contains(&id(n)) { links.push(id(n)); }
                }
                Op::Down(n) => {
                    overlay.down(now, &id(n));
                    links.retain(|other| *other != id(n));
                }
                Op::Closed(n) => {
                    overlay.closed(now, &id(n));
                    links.retain(|other| *other != id(n));
                }
                Op::Failed(n) => overlay.failed(now, &id(n)),
                Op::Wanted(n, wants) => overlay.wanted(now, &id(n), wants),
                Op::Wait(seconds) => now += SECOND * seconds.into(),
            }
            for step in all(&mut overlay, now) {
                match step {
                    Step::Dial(id) => prop_assert!(!links.contains(&id) && id.0[0] != 0),
                    Step::Want(id, _) => prop_assert!(links.contains(&id)),
                    Step::Close(id) => {
                        prop_assert!(links.contains(&id));
                        links.retain(|other| *other != id);
                    }
                }
            }
            prop_assert!(overlay.poll_timeout().is_none_or(|next| next > now));
        }
    }
}
