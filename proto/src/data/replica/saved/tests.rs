//! What a copy makes of the lists of its members.

use super::*;
use crate::replica::Stage;

const NODES: [EntityId; 3] = [EntityId([1; 32]), EntityId([2; 32]), EntityId([3; 32])];

fn empty(generation: u64, stage: Stage) -> Saved {
    Saved { note: Note { generation, stage }, ..Saved::empty("sum") }
}

fn needed(generation: u64) -> Saved {
    empty(generation, Stage::Needed)
}

fn forgotten(generation: u64) -> Saved {
    empty(generation, Stage::Forgotten)
}

fn blob(through: u64, version: u8) -> Saved {
    Saved { through, form: Form::Blob { version, id: BlobId([7; 32]) }, ..needed(0) }
}

/// The same as it is held once the fold was opened again.
fn again(saved: Saved) -> Saved {
    Saved { note: needed(1).note, ..saved }
}

fn count(all: &mut Snapshots, voters: usize, witnesses: usize) {
    let roll =
        Roll { voters: NODES[..voters].into(), witnesses: NODES[..witnesses].into(), ..Roll::default() };
    all.count(NODES[0], roll, |_| &[]);
}

fn known(own: &[Saved], others: &[&[Saved]]) -> Snapshots {
    let heard = NODES[1..].iter().zip(others).map(|(node, list)| (*node, list.to_vec())).collect();
    let mut all = Snapshots { heard, ..Snapshots::default() };
    all.hold(own.into());
    all
}

#[test]
fn the_gap_of_another_copy_stays_until_this_one_has_come_so_far_or_that_is_of_another_log() {
    let ends: [fn(&mut Snapshots); 2] = [|all| all.has_records(2, 9), |all| all.forget(|_| true)];
    for end in ends {
        let mut all = known(&[], &[&[]]);
        for said in [9, 0] {
            all.hear_gap(NODES[1], said);
            all.has_records(2, 5);
            assert_eq!(all.gap(), 9);
        }
        end(&mut all);
        all.has_records(2, 5);
        assert_eq!(all.gap(), 2);
    }
}

#[test]
fn a_fold_is_known_from_when_a_majority_holds_it_until_it_is_forgotten() {
    let mut all = known(&[needed(0)], &[&[]]);
    let is_known = |all: &mut Snapshots| {
        count(all, 3, 3);
        all.known.contains("sum")
    };
    assert!(!is_known(&mut all));
    all.hear(NODES[2], [blob(5, 1)].into(), 0);
    assert!(is_known(&mut all));
    all.forget(|_| true);
    assert!(is_known(&mut all), "they have it on their disks");
    all.hold([empty(0, Stage::Ending)].into());
    assert!(is_known(&mut all), "that call may be given up");
    all.hear(NODES[2], [forgotten(0)].into(), 0);
    assert!(!is_known(&mut all));
}

#[test]
fn an_entry_from_before_a_fold_was_opened_again_does_not_count_as_a_note_of_that() {
    for own in [[needed(1)], [again(blob(20, 1))]] {
        for (theirs, counts) in [(blob(30, 1), false), (needed(0), false), (again(blob(9, 1)), true)] {
            let mut all = known(&own, &[&[theirs]]);
            count(&mut all, 3, 2);
            assert_eq!([all.known.contains("sum"), all.has_noted(&NODES[1], NODES[0])], [counts; 2]);
        }
    }
}

#[test]
fn notes_and_snapshots_are_taken_each_by_itself() {
    let (note, theirs) = (Some(needed(1).note), [again(blob(20, 1))]);
    for (own, due, fetches) in [
        (forgotten(0), note, true),
        (blob(5, 1), note, true),
        (blob(30, 1), note, false),
        (again(blob(5, 1)), None, true),
        (needed(2), None, true),
        (forgotten(1), None, false),
    ] {
        let own = [own];
        let mut all = known(&own, &[&theirs]);
        count(&mut all, 3, 2);
        assert_eq!(all.standings.due.get("sum").copied(), due, "{own:?}");
        assert!(all.offers(30, 0, &[]).into_keys().eq(fetches.then(|| blob(20, 1))), "{own:?}");
    }
}

#[test]
fn a_fold_that_is_open_comes_back_only_if_its_state_can_go_on() {
    let open = [String::from("sum")];
    let ending = empty(0, Stage::Ending);
    for (is_open, gap, knows_gap, due) in [
        (false, 5, true, forgotten(0)),
        (true, 5, true, needed(1)),
        (true, 6, true, ending.clone()),
        (true, 5, false, ending),
    ] {
        let mut all = known(&[blob(5, 1)], &[]);
        all.hear(NODES[1], [forgotten(0)].into(), gap);
        all.has_records(0, 5);
        let roll = Roll { voters: NODES.into(), knows_gap, ..Roll::default() };
        all.count(NODES[0], roll, |node| if is_open && *node == NODES[0] { &open } else { &[] });
        assert_eq!(all.standings.due.get("sum"), Some(&due.note));
    }
}

#[test]
fn a_copy_takes_no_note_before_it_has_read_its_own_and_none_that_ends_what_it_has_open() {
    let (open, mut all) = ([String::from("sum")], Snapshots::default());
    all.hear(NODES[1], [forgotten(0)].into(), 0);
    let due = |all: &mut Snapshots| {
        let roll = Roll { voters: NODES.into(), knows_gap: true, ..Roll::default() };
        all.count(NODES[0], roll, |node| if *node == NODES[0] { &open } else { &[] });
        all.standings.due.get("sum").copied()
    };
    assert_eq!(due(&mut all), None);
    all.hold(Vec::new());
    assert_eq!(due(&mut all), Some(empty(0, Stage::Ending).note));
    all.hold([empty(0, Stage::Ending)].into());
    assert_eq!(due(&mut all), Some(needed(1).note));
}

#[test]
fn a_fold_is_fragile_until_a_majority_has_its_records_or_a_snapshot_of_them() {
    let mut all = known(&[needed(0)], &[]);
    let is_fragile = |all: &mut Snapshots| {
        count(all, 3, 3);
        all.fragile().eq(["sum"])
    };
    all.hear(NODES[1], [needed(0)].into(), 6);
    assert!(is_fragile(&mut all), "only this copy has all records");
    all.hear(NODES[1], [blob(5, 1)].into(), 6);
    assert!(is_fragile(&mut all));
    all.hear(NODES[1], [blob(6, 1)].into(), 6);
    all.has_records(0, 5);
    assert!(is_fragile(&mut all), "this copy has not come so far");
    all.has_records(2, 9);
    assert!(is_fragile(&mut all), "only the other one has a snapshot");
    all.hold([blob(6, 1)].into());
    assert!(!is_fragile(&mut all));
    all.down(NODES[1]);
    assert!(!is_fragile(&mut all), "it has that on its disk");
}

#[test]
fn a_copy_is_outdone_by_one_that_has_all_records_also_while_that_is_away() {
    let mut all = known(&[needed(0)], &[]);
    all.hear(NODES[1], [needed(0)].into(), 4);
    assert!(!all.is_outdone(6), "nobody has all that the state needs");
    all.hear_gap(NODES[1], 0);
    all.down(NODES[1]);
    assert!(all.is_outdone(6) && !all.is_outdone(0));
    all.hold([blob(6, 1)].into());
    assert!(!all.is_outdone(6));
    all.hold([forgotten(0)].into());
    assert!(!all.is_outdone(6));
}

#[test]
fn another_copy_is_outdone_by_one_that_only_this_one_hears() {
    let mut all = known(&[needed(0)], &[]);
    all.hear(NODES[1], [needed(0)].into(), 4);
    assert!(!all.is_unaware(&NODES[1]), "no third one has the state");
    all.hear(NODES[2], [blob(6, 1)].into(), 4);
    assert_eq!([1, 2].map(|it| all.is_unaware(&NODES[it])), [true, false]);
    for (held, gap) in [(blob(4, 1), 4), (needed(0), 0), (forgotten(0), 4)] {
        all.hear(NODES[1], [held.clone()].into(), gap);
        assert!(!all.is_unaware(&NODES[1]), "{held:?}");
    }
}

#[test]
fn a_copy_is_blank_until_it_has_the_newest_note_of_each_fold_or_knows_that_it_ends() {
    let other = Saved { name: "other".into(), ..blob(6, 1) };
    for (fold, held, is_blank) in [
        (blob(5, 1), other.clone(), true),
        (needed(0), other.clone(), true),
        (forgotten(0), other, true),
        (blob(5, 1), needed(0), false),
        (blob(5, 1), forgotten(0), false),
        (needed(1), forgotten(0), true),
        (again(blob(5, 1)), blob(9, 1), true),
        (forgotten(0), blob(9, 1), true),
        (forgotten(0), empty(0, Stage::Ending), false),
    ] {
        let (has, held) = ([fold], [held]);
        assert_eq!(known(&held, &[&has]).is_blank(), is_blank, "{has:?} {held:?}");
        assert_eq!(known(&has, &[&held]).is_unaware(&NODES[1]), is_blank, "{has:?} {held:?}");
    }
}

#[test]
fn a_copy_has_to_note_the_folds_that_half_of_the_voters_may_hold() {
    let has_noted = |others: &[&[Saved]], voters: usize, witnesses: usize| {
        let mut all = known(&[], others);
        count(&mut all, voters, witnesses);
        all.has_noted(&NODES[0], NODES[0])
    };
    let fold = [blob(5, 1)];
    assert!(has_noted(&[&fold, &[]], 3, 3), "one of three holds it");
    assert!(!has_noted(&[&fold, &[]], 3, 2), "the third one has fallen silent since");
    assert!(!has_noted(&[&fold], 3, 2), "the third one has not spoken");
    assert!(!has_noted(&[&fold], 2, 2), "the third one has gone");
    assert!(has_noted(&[&fold], 1, 1), "no voter holds it");
}

#[test]
fn a_copy_trims_below_what_it_and_a_majority_hold() {
    let bound = |own: &[Saved], others: &[&[Saved]]| known(own, others).bound(NODES[0], &NODES);
    assert_eq!(Snapshots::default().bound(NODES[0], &NODES), 0, "it does not know its folds yet");
    assert_eq!(bound(&[], &[]), u64::MAX);
    assert_eq!(bound(&[], &[&[needed(0)]]), 0, "another member has a fold");
    assert_eq!(bound(&[blob(9, 1)], &[]), 0);
    assert_eq!(bound(&[blob(9, 1)], &[&[blob(5, 1)], &[blob(7, 1)]]), 7);
    assert_eq!(bound(&[blob(3, 1)], &[&[blob(5, 1)], &[blob(7, 1)]]), 3);
    assert_eq!(bound(&[forgotten(0)], &[&[blob(9, 1)]]), u64::MAX);
    assert_eq!(bound(&[forgotten(0)], &[&[needed(1)]]), 0);
}

#[test]
fn the_bound_follows_each_change_of_the_lists_and_of_the_voters() {
    let mut all = known(&[blob(9, 1)], &[&[blob(5, 1)]]);
    assert_eq!([all.bound(NODES[0], &NODES[..1]), all.bound(NODES[0], &NODES)], [9, 5]);
    all.hear(NODES[2], [blob(7, 1)].into(), 0);
    assert_eq!(all.bound(NODES[0], &NODES), 7);
    all.down(NODES[2]);
    assert_eq!(all.bound(NODES[0], &NODES), 5);
    all.hold([blob(3, 1)].into());
    assert_eq!(all.bound(NODES[0], &NODES), 3);
    all.forget(|_| true);
    assert_eq!(all.bound(NODES[0], &NODES), 0);
}

#[test]
fn a_copy_that_waits_behind_a_base_takes_the_snapshot_of_the_leader_if_that_reaches_it() {
    let new = known(&[], &[&[blob(8, 1)], &[blob(9, 1)]]);
    for (base, best) in [(8, blob(8, 1)), (9, blob(9, 1))] {
        let mut offers = new.offers(0, base, &[]);
        narrow(&mut offers, &NODES[1], base);
        assert_eq!(offers.keys().next_back(), Some(&best));
    }
}

#[test]
fn a_snapshot_that_does_not_come_gives_way_to_one_that_reaches_the_base() {
    let new = known(&[], &[&[blob(9, 1)], &[blob(8, 1)]]);
    let left = |base: u64, stalled: &[u64]| {
        let mut offers = new.offers(0, base, &[]);
        pass_over(&mut offers, &mut stalled.iter().map(|through| blob(*through, 1)).collect(), base);
        narrow(&mut offers, &NODES[1], base);
        offers.keys().map(Saved::covers).collect::<Vec<_>>()
    };
    assert_eq!([left(8, &[]), left(8, &[9]), left(9, &[9]), left(8, &[8, 9])], [[9], [8], [9], [9]]);
}

#[test]
fn a_copy_fetches_what_is_better_and_waits_only_for_that() {
    let behind = known(&[blob(3, 1)], &[&[blob(8, 1)], &[blob(8, 1)]]);
    let offers = Offers::from([(blob(8, 1), NODES[1..].to_vec())]);
    assert_eq!(
        [behind.offers(8, 0, &[]), behind.offers(4, 6, &[]), behind.offers(4, 0, &[])],
        [offers.clone(), offers, Offers::new()]
    );
    assert!(behind.cover(3, &NODES[1], &[]) && !behind.cover(4, &NODES[1], &[]));
    assert!(!known(&[], &[]).cover(4, &NODES[1], &[]), "the leader has not said what it holds");
    let newer = known(&[blob(3, 2)], &[&[blob(8, 1)]]);
    assert!(newer.offers(8, 3, &[]).is_empty() && newer.cover(3, &NODES[1], &[]));
}

#[test]
fn a_copy_fetches_what_only_a_learner_has_but_does_not_wait_for_it() {
    let (new, learner) = (known(&[], &[&[], &[blob(8, 1)]]), &NODES[2..]);
    assert!(!new.cover(6, &NODES[1], &[]) && new.cover(6, &NODES[1], learner));
    assert_eq!(new.offers(6, 6, learner).len(), 1);
}

#[test]
fn the_snapshot_of_an_older_program_gives_way_to_none_that_is_not_awaited() {
    let (updated, learner) = (known(&[blob(3, 2)], &[&[blob(8, 1)], &[blob(9, 2)]]), &NODES[2..]);
    assert!(!updated.cover(6, &NODES[1], learner));
    let mut offers = updated.offers(3, 6, learner);
    narrow(&mut offers, &NODES[1], 6);
    assert!(offers.keys().eq([&blob(8, 1)]));
}

/// For all that three copies can hold, of two programs.
#[test]
fn a_copy_that_waits_for_a_snapshot_fetches_one_of_a_member_that_it_awaits() {
    const BASE: u64 = 6;
    let blobs = [3, 5, 6, 9].into_iter().flat_map(|through| [1, 2].map(|rank| [blob(through, rank)].into()));
    let lists: Vec<Vec<Saved>> = blobs.chain([[].into(), [needed(0)].into()]).collect();
    let (leader, learner) = (&NODES[1], &NODES[2..]);
    for (own, leaders) in lists.iter().flat_map(|own| lists.iter().map(move |its| (own, its))) {
        for learners in &lists {
            let all = known(own, &[leaders, learners]);
            let mut offers = all.offers(0, BASE, learner);
            put_last(&mut offers, learner);
            narrow(&mut offers, leader, BASE);
            let comes = offers.values().next_back().is_some_and(|from| from.contains(leader));
            assert!(comes || all.cover(BASE, leader, learner), "{own:?}, {leaders:?}, {learners:?}");
        }
    }
}

#[test]
fn a_snapshot_between_two_holes_is_lacking() {
    let behind = known(&[blob(3, 1)], &[&[blob(8, 1)]]);
    assert_eq!([3, 4, 20].map(|hole| behind.may_lack(hole)), [false, true, true]);
    assert!(!known(&[], &[&[needed(0)]]).may_lack(20), "nobody has one");
}

#[test]
fn for_room_a_copy_takes_a_snapshot_that_is_ahead_only_once() {
    let old = known(&[blob(3, 1)], &[&[blob(8, 1)], &[blob(9, 1)]]);
    assert!(old.for_room(4).eq([(NODES[1], &blob(8, 1)), (NODES[2], &blob(9, 1))]));
    assert_eq!(old.for_room(3).count(), 0, "its own has all of its records");
}

#[test]
fn a_copy_takes_the_snapshot_of_an_older_program_if_no_other_has_what_is_gone() {
    let alone = known(&[blob(3, 2)], &[&[blob(8, 1)]]);
    assert_eq!(alone.offers(3, 6, &[]), Offers::from([(blob(8, 1), [NODES[1]].to_vec())]));
    assert!(!alone.cover(6, &NODES[1], &[]));
    let second = known(&[blob(3, 2)], &[&[blob(8, 1)], &[blob(7, 2)]]);
    assert_eq!(second.offers(3, 6, &[]), Offers::from([(blob(7, 2), [NODES[2]].to_vec())]));
}

#[test]
fn a_member_that_misses_one_snapshot_after_the_other_is_waited_for_until_it_has_one() {
    let (mut all, mut misses) = (known(&[blob(1, 1)], &[&[], &[blob(1, 1)]]), Misses::default());
    for through in 2..2 + u64::from(MISSES) {
        assert!(misses.waiting(&all).is_empty());
        let new = [blob(through, 1)];
        misses.note(&all, &new);
        all.hear(NODES[2], new.to_vec(), 0);
        all.hold(new.into());
    }
    assert_eq!(misses.waiting(&all), [NODES[1]]);
    all.hear(NODES[1], [blob(2, 1)].into(), 0);
    assert!(misses.waiting(&all).is_empty());
}

#[test]
fn the_position_in_an_earlier_programs_note_is_not_taken_for_a_generation() {
    assert_eq!(Note::in_file("0000002a.count.a.forgotten"), None);
    assert_eq!(Saved::in_file("0000002a.count.a.forgotten"), None);
}

#[test]
fn the_pause_that_ends_a_wait_doubles_until_the_member_has_a_snapshot() {
    let (mut all, mut misses) = (known(&[blob(1, 1)], &[&[], &[blob(1, 1)]]), Misses::default());
    let mut positions = 2..;
    let mut pause = |all: &mut Snapshots| {
        while misses.waiting(all).is_empty() {
            let new = [blob(positions.next().unwrap(), 1)];
            misses.note(all, &new);
            all.hear(NODES[2], new.to_vec(), 0);
            all.hold(new.into());
        }
        let seconds = misses.seconds_to_rest();
        misses.rest();
        assert!(misses.waiting(all).is_empty());
        seconds
    };
    let pauses = [(); 12].map(|()| pause(&mut all));
    assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 1024]);
    all.hear(NODES[1], [blob(2, 1)].into(), 0);
    assert_eq!(pause(&mut all), 1);
}
