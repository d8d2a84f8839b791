//! Which nodes should vote: those that were asked for, in places that do not fail together.

use alloc::string::String;
use alloc::vec::Vec;

/// What a member says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    /// It wants no vote.
    pub is_learner: bool,
    /// It keeps the log beside which this one is to be.
    pub is_near: bool,
    /// Where it is: a path such as `@eu/plant`, of at most 64 bytes. Empty: it may be anywhere.
    pub zone: String,
}

/// How many steps the paths of two zones have in common. Where one lies within the other, they may be the same.
pub(crate) fn closeness(one: &str, other: &str) -> usize {
    let mut steps = one.split_terminator('/').zip(other.split_terminator('/'));
    steps.position(|(one, other)| one != other).unwrap_or(usize::MAX)
}

/// For each level of the zones, from the root on: how many of these may fail with each one, the greatest number first.
fn crowding(voters: &[&Site]) -> Vec<Vec<usize>> {
    let row = |one: &&Site| Vec::from_iter(voters.iter().map(|other| closeness(&one.zone, &other.zone)));
    let rows = Vec::from_iter(voters.iter().map(row));
    let depth = rows.iter().flatten().filter_map(|steps| steps.checked_add(1)).max().unwrap_or(1);
    let level = |level: usize| {
        let mut counts = Vec::from_iter(rows.iter().map(|row| row.iter().filter(|it| **it >= level).count()));
        counts.sort_unstable_by(|a, b| b.cmp(a));
        counts
    };
    // No two part further down, which is worse than if some do.
    (1..=depth).map(level).chain([[usize::MAX].into()]).collect()
}

/// What speaks against these voters, the weightiest first. Less is better.
pub(crate) fn cost(voters: &[&Site]) -> (usize, usize, Vec<Vec<usize>>) {
    let count = |is: fn(&Site) -> bool| voters.iter().filter(|site| is(site)).count();
    (count(|site| site.is_learner), count(|site| !site.is_near), crowding(voters))
}

/// Which voter is best replaced by which of the others, if that is an improvement. The first `fixed` voters stay, and of equal ones the
/// last goes.
pub(super) fn swap(voters: &[&Site], fixed: usize, others: &[&Site]) -> Option<(usize, usize)> {
    let mut best = (cost(voters), None);
    for old in (fixed..voters.len()).rev() {
        for (new, site) in others.iter().enumerate().filter(|(_, site)| !site.is_learner) {
            let mut then = voters.to_vec();
            *then.get_mut(old)? = site;
            let cost = cost(&then);
            if cost < best.0 {
                best = (cost, Some((old, new)));
            }
        }
    }
    best.1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Zones with spaces between them; `?` is none, `+` in front is near, `-` wants no vote.
    fn sites(text: &str) -> Vec<Site> {
        let site = |word: &str| Site {
            is_learner: word.starts_with('-'),
            is_near: word.starts_with('+'),
            zone: word.trim_start_matches(['+', '-', '?']).into(),
        };
        text.split(' ').map(site).collect()
    }

    #[test]
    fn no_exchange_lets_a_region_or_a_zone_stop_five_voters_that_could_do_without_any() {
        let all = sites("a/1 a/2 a/3 b/1 b/2 c/1");
        let bears = |voters: &[&Site], len: usize| {
            voters.iter().all(|one| voters.iter().filter(|it| it.zone[..len] == one.zone[..len]).count() < 3)
        };
        for number in 0..6usize.pow(6) {
            let mut voters = Vec::from_iter((0..6).map(|digit| &all[number / 6usize.pow(digit) % 6]));
            let other = voters.remove(5);
            if !voters.is_sorted_by_key(|site| &site.zone) {
                continue;
            }
            let Some((old, _)) = swap(&voters, 0, &[other]) else { continue };
            let mut then = voters.clone();
            then[old] = other;
            assert!(
                [1, 3].iter().all(|len| bears(&then, *len) >= bears(&voters, *len)),
                "{voters:?}, {other:?}"
            );
        }
    }

    #[test]
    fn voters_move_apart_and_then_stay() {
        for (voters, fixed, others, expected) in [
            ("a a a", 0, "a b", Some((2, 1))),
            ("a a b", 0, "b", None),
            ("a a b", 0, "b c", Some((1, 1))),
            ("a a b", 2, "c", None),
            ("a b c", 0, "d", None),
            ("a a a a b", 0, "b", Some((3, 0))),
            ("eu/1 eu/2 eu/3", 0, "eu/4 us/1", Some((2, 1))),
            ("eu/1 eu/1 us/1", 0, "eu eu/1/7 us/2", Some((1, 2))),
            ("eu/1 eu/1 eu/1", 0, "eu/2", Some((2, 0))),
            ("eu/1/a eu/1/a us", 0, "eu/1/b", Some((1, 0))),
            // A region counts before the zones in it.
            ("asia us/1 us/1 eu/1 eu/2", 0, "eu/3", None),
            ("asia us/1 eu/1 eu/2 eu/3", 0, "us/1", Some((4, 0))),
            // Nobody knows whether that is elsewhere.
            ("a a a", 0, "?", None),
            ("? ? ?", 0, "a", None),
            ("a ? b", 0, "c", Some((1, 0))),
            ("a a a", 0, "-b", None),
            ("-a b c", 0, "b", Some((0, 0))),
            ("+a +b c", 0, "d +a", Some((2, 1))),
            ("+a +a +a", 0, "b", None),
        ] {
            let (all, rest) = (sites(voters), sites(others));
            let found = swap(&all.iter().collect::<Vec<_>>(), fixed, &rest.iter().collect::<Vec<_>>());
            assert_eq!(found, expected, "{voters} and {others}");
        }
    }
}
