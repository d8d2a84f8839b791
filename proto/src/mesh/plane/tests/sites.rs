//! Nodes that dial each other behind one router, which lets nobody else in.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// More than the one that all joined by keeps links with, of members that others can dial.
#[test]
fn sites_whose_nodes_dial_each_other_stay_with_the_one_that_all_can_dial() {
    const SITES: u8 = 64;
    let mut town = Town::default();
    let first = town.add(None);
    for site in 0..SITES {
        let one = town.planes.len();
        town.sites.extend([(one, site), (one + 1, site)]);
        town.add(Some(first));
        town.add(Some(one));
    }
    town.run(SECOND * 40);
    for _ in 0..3 {
        assert_eq!(town.missing(), 0, "at {:?}", town.now());
        town.run(SECOND * 10);
    }
    let remembers = |at: usize| town.planes[at].overlay.kept().contains(&town.ids[first]);
    assert!((1..town.planes.len()).step_by(2).all(remembers), "after a restart it reaches no other");
}
