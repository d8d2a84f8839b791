//! The rights that a node holds by its grants, and what a new grant or a revocation does to them.

use std::fmt;
use std::time::Duration;

use net_proto::authority::{GrantSays, covers};
use net_sdk::{EntityId, Grant, Right};
use serde_json::{Value, json};

use crate::failure::{Failure, Result};
use crate::output::several;

const DAY: Duration = Duration::from_secs(86_400);

/// A right on a name or pattern, and the grant that gives it.
pub struct Held<'a> {
    right: Right,
    name: &'a str,
    pub by: &'a Grant,
}

impl Held<'_> {
    fn word(&self) -> String {
        format!("{:?}", self.right).to_lowercase()
    }

    fn is_among(&self, rights: &[(Right, &str)]) -> bool {
        rights.iter().any(|(right, on)| *right == self.right && covers(on, self.name))
    }

    /// For programs.
    pub fn object(&self) -> Value {
        let (ends, grant) = (self.by.ends().as_secs(), self.by.to_string());
        json!({"right": self.word(), "name": self.name, "ends": ends, "grant": grant})
    }
}

impl fmt::Display for Held<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.right == Right::Join {
            f.write_str("membership")
        } else {
            write!(f, "{} {:?}", self.word(), self.name)
        }
    }
}

/// Whether every part of a grant gives a right.
pub fn gives(grant: &Grant, right: Right, name: &str) -> bool {
    grant.says().all(|says| says.all().any(|(its, on)| its == right && covers(on, name)))
}

fn rights(by: &Grant) -> impl Iterator<Item = Held<'_>> {
    let named = by.says().take(1).flat_map(GrantSays::all);
    named.map(move |(right, name)| Held { right, name, by }).filter(|it| gives(it.by, it.right, it.name))
}

/// The rights that would last longer in a grant that `ends` then, each with the last of its grants.
pub fn lengthened<'a>(had: &[&'a Grant], ends: Duration) -> Vec<Held<'a>> {
    let mut longer: Vec<Held<'a>> = Vec::new();
    for it in had.iter().copied().flat_map(rights).filter(|it| it.by.ends() < ends) {
        let outlasted =
            had.iter().any(|other| other.ends() > it.by.ends() && gives(other, it.right, it.name));
        if !outlasted && !longer.iter().any(|other| (other.right, other.name) == (it.right, it.name)) {
            longer.push(it);
        }
    }
    longer
}

/// These rights, each with the time that it has left.
pub fn list(all: &[Held<'_>], now: Duration) -> String {
    let one = |it: &Held<'_>| {
        let hours = it.by.ends().saturating_sub(now).as_secs().div_ceil(3600);
        let left = if hours > 48 { several(hours.div_ceil(24), "day") } else { several(hours, "hour") };
        format!("{it} ({left} left)")
    };
    all.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Refuses a grant of `root` for so many `days`, in place of those that the node `had`, if a right that was not `asked` for would be out
/// of a deputy's reach by it, or last longer by a day or more: `--days` is no finer. If only membership is asked for, it is a renewal.
pub fn check(
    root: EntityId,
    had: &[&Grant],
    asked: &[(Right, &str)],
    now: Duration,
    days: u32,
) -> Result<()> {
    let unasked = |it: &Held<'_>| it.right != Right::Join && !it.is_among(asked);
    let from_root = |it: &Held<'_>| had.iter().any(|own| own.by() == root && gives(own, it.right, it.name));
    let freed: Vec<_> =
        had.iter().copied().flat_map(rights).filter(|it| unasked(it) && !from_root(it)).collect();
    if let Some(first) = freed.first() {
        let (all, deputy) = (list(&freed, now), first.by.by());
        let what = format!("this grant would include {all}, which {deputy} gave and could no longer revoke");
        return Err(Failure::usage(what).remedy("if that is meant, say so with --reissue"));
    }
    if asked.is_empty() {
        return Ok(());
    }
    let mut longer = lengthened(had, now + DAY * days);
    longer.retain(|it| unasked(it) && it.by.ends() + DAY <= now + DAY * days);
    let Some(first) = longer.iter().map(|it| it.by.ends()).min() else { return Ok(()) };
    let left = first.saturating_sub(now).as_secs().div_ceil(DAY.as_secs()).max(1);
    let (all, new) = (list(&longer, now), several(days.into(), "day"));
    let what = format!("this grant would include what the node has, and so lengthen {all} to {new}");
    Err(Failure::usage(what).remedy(format_args!(
        "if that is meant, say so with --reissue. Else use --days {left}, or wait until that has ended"
    )))
}

/// What a node that `has` these grants keeps of the rights of one that is revoked.
pub fn kept<'a>(has: &'a [Grant], revoked: &Grant) -> Vec<Held<'a>> {
    let overlaps = |it: &Held<'_>| {
        rights(revoked)
            .any(|old| old.right == it.right && (covers(old.name, it.name) || covers(it.name, old.name)))
    };
    has.iter().filter(|grant| !grant.rests_on_grant(revoked)).flat_map(rights).filter(overlaps).collect()
}

#[cfg(test)]
mod tests {
    use net_sdk::Identity;

    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const NEWS: (Right, &str) = (Right::Read, "news");
    const DEPLOY: (Right, &str) = (Right::Call, "deploy");

    #[test]
    fn an_addition_lengthens_only_what_it_names() {
        let [root, node] = [1, 2].map(|seed| Identity::from_seed(&[seed; 32]));
        let calls =
            |days: u32| root.grant(node.id()).join().call("deploy").ttl(DAY * days).issue(NOW).unwrap();
        let (short, long, later) = (calls(1), calls(365), NOW + DAY / 2);
        let why = check(root.id(), &[&short], &[NEWS], later, 2).unwrap_err();
        assert!(why.what.contains("call \"deploy\" (12 hours left) to 2 days"), "{}", why.what);
        assert!(check(root.id(), &[&short], &[NEWS], later, 1).is_ok());
        assert!(check(root.id(), &[&short], &[NEWS, DEPLOY], later, 365).is_ok());
        assert!(check(root.id(), &[&short, &long], &[NEWS], later, 365).is_ok());
        assert!(check(root.id(), &[&short], &[], later, 365).is_ok(), "a renewal");
    }

    #[test]
    fn a_right_stays_within_the_reach_of_the_deputy_who_gave_it() {
        let [root, deputy, node] = [1, 2, 3].map(|seed| Identity::from_seed(&[seed; 32]));
        let held = root.grant(deputy.id()).join().call("deploy").hops(1).issue(NOW).unwrap();
        let given = deputy.grant(node.id()).join().call("deploy").under(&held).issue(NOW).unwrap();
        let why = check(root.id(), &[&given], &[NEWS], NOW, 1).unwrap_err();
        assert!(why.what.contains("could no longer revoke"), "{}", why.what);
        assert!(check(root.id(), &[&given], &[DEPLOY], NOW, 1).is_ok());
    }
}
