//! What shows only after hours, or where there is no other way: renewals, room that is given back, nodes that do not relay.

use super::*;
use crate::mesh::says::TTL;

const MINUTE: Duration = Duration::from_secs(60);

/// Nothing is over for a moment, and nothing is renewed only just in time: a node may miss one renewal.
#[test]
fn all_that_members_say_is_renewed_long_before_it_is_over() {
    let mut town = Town::default();
    let first = town.add(None);
    (0..2).for_each(|_| _ = town.add(Some(first)));
    // Once more than all would hold.
    for _ in 0..=TTL / 1200 + 1 {
        town.run(MINUTE * 20);
        assert_eq!(town.missing(), 0);
        let oldest = (NOON + town.now().since(Instant::ZERO) - RENEWAL - MINUTE).as_micros() as Micros;
        for plane in &town.planes {
            let mut all = plane.flood.book().iter().map(|(_, said)| said);
            assert_eq!(all.find(|said| !said.body.is_empty() && said.serial < oldest), None);
        }
    }
    town.add(Some(first));
    town.run(MINUTE);
    assert_eq!(town.missing(), 0, "who comes now finds all, too");
}

/// They come and go, with a word and without.
#[test]
fn members_that_are_gone_leave_all_room_to_others() {
    let mut town = Town::default();
    let first = town.add(None);
    for turn in 0..6 {
        let visitor = town.add(Some(first));
        town.run(MINUTE / 6);
        assert_eq!(town.finds(first), 2);
        town.end(visitor, turn % 2 == 0);
        town.shut.insert(visitor);
        town.run(MINUTE / 6);
        town.planes[first].flood.invariants();
    }
    town.run(Duration::from_secs(TTL.into()) + MINUTE);
    let flood = &town.planes[first].flood;
    flood.invariants();
    assert!(flood.book().iter().all(|(_, said)| said.issuer == town.ids[first]));
    let known = town.views[first].0.lock().unwrap();
    assert_eq!(known.nodes().len(), 1);
    assert!(town.ids[1..].iter().all(|id| known.index.caps(id).is_none()));
}

/// Nobody can dial the two, so they would be found and never reached.
#[test]
fn nobody_is_found_behind_a_node_that_does_not_relay() {
    let mut town = Town { no_relay: true, shut: BTreeSet::from([1, 2]), ..Town::default() };
    let first = town.add(None);
    town.no_relay = false;
    (0..2).for_each(|_| _ = town.add(Some(first)));
    town.run(MINUTE / 3);
    assert_eq!([0, 1, 2].map(|at| town.finds(at)), [3, 2, 2]);
    let known = town.views[1].0.lock().unwrap();
    assert!(known.node(&town.ids[2]).is_some() && known.places(&town.ids[2]).1.is_empty());
}

/// `cargo test -p net-proto --features planted --lib planted_bugs_of_upkeep -- --ignored`
#[cfg(feature = "planted")]
#[test]
#[ignore = "other tests would have the bugs, too: run it alone"]
fn planted_bugs_of_upkeep_are_found() {
    use crate::planted::{Bug, choose};

    let joins = super::rooted::an_old_node_of_a_member_does_not_keep_its_tags_from_who_joins;
    let tests: [(Bug, fn()); 4] = [
        (Bug::LostForGood, joins),
        (Bug::WaitingLeaks, joins),
        (Bug::TagsLapse, all_that_members_say_is_renewed_long_before_it_is_over),
        (Bug::LeavesPassed, nobody_is_found_behind_a_node_that_does_not_relay),
    ];
    for (bug, test) in tests {
        test();
        choose(bug);
        let found = std::panic::catch_unwind(test).is_err();
        choose(Bug::None);
        assert!(found, "{bug:?}");
    }
}
