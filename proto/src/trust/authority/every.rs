//! Every small case against a slow reference, which was written from `docs/protocol/authority.md` and not from the code: it asks
//! name by name and test by test, and looks everything up in plain lists.

use alloc::vec;
use alloc::vec::Vec;

use super::tests::{NOW, SECOND, authority, who};
use super::*;
use crate::statement::Slot;

/// All names there are.
const NAMES: [&str; 5] = ["plant", "plant/7", "plant/8", "plant/9", "other"];
const ROOT: u8 = 1;
const DEPUTY: u8 = 2;
const ASKER: u8 = 3;

/// A statement of a grant holds for 100 s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Part {
    by: u8,
    to: u8,
    hops: u8,
    right: Right,
    on: &'static str,
    at: Micros,
}

#[derive(Clone, Copy, Debug)]
struct Rule {
    on: &'static str,
    guards: &'static [u8],
    open: &'static [&'static str],
    at: Micros,
}

/// What somebody revoked 20 s ago.
#[derive(Clone, Copy, Debug)]
enum What {
    Everything,
    Node(u8),
    /// The first statement of the grant in question.
    First,
}

/// Guards for reading, and one revocation.
#[derive(Clone, Debug, Default)]
struct World {
    rooted: Vec<Rule>,
    own: Vec<Rule>,
    void: Option<(u8, What)>,
}

/// The asker is a member since a moment ago, whoever was revoked before.
const JOIN: Part = Part { by: ROOT, to: ASKER, hops: 0, right: Right::Join, on: "", at: NOW - 5 * SECOND };
const REVOKED: Micros = NOW - 20 * SECOND;
const LONG_AGO: Micros = NOW - 1_000 * SECOND;

fn has(on: &str, name: &str) -> bool {
    on == "*" || on == name || on.ends_with("/*") && name.starts_with(&on[..on.len() - 1])
}

impl World {
    /// The number of the first test that a grant fails, or until when it holds.
    fn proves(
        &self,
        grant: &[Part],
        right: Right,
        name: &str,
        counts: &dyn Fn(u8) -> bool,
    ) -> Result<Micros, usize> {
        let last = grant.iter().position(|part| counts(part.by));
        // What stands behind the first one by somebody whose grants count does not matter.
        let parts = &grant[..last.map_or(grant.len(), |last| last + 1)];
        let pairs = || parts.iter().zip(&parts[1..]);
        let revoked = |at: usize| {
            let part = &parts[at];
            self.void.is_some_and(|(by, what)| {
                let may = by == ROOT || parts[at..].iter().any(|above| above.by == by);
                may && match what {
                    What::Everything => part.at <= REVOKED,
                    What::Node(id) => part.at <= REVOKED && (part.to == id || part.by == id),
                    What::First => *part == grant[0] && *part != JOIN,
                }
            })
        };
        let tests = [
            true,
            grant[0].to == ASKER,
            last.is_some() && pairs().all(|(below, above)| above.to == below.by),
            pairs().all(|(below, above)| above.hops > below.hops),
            parts.iter().all(|part| part.right == right && has(part.on, name)),
            !(0..parts.len()).any(revoked),
            true,
            parts.iter().all(|part| part.by == ROOT || part.at <= NOW + 30 * SECOND),
            parts.iter().all(|part| part.at + 130 * SECOND > NOW),
        ];
        match tests.iter().position(|passed| !passed) {
            Some(failed) => Err(failed),
            None => Ok(parts.iter().map(|part| part.at + 130 * SECOND).min().unwrap()),
        }
    }

    fn best(
        &self,
        grants: [&[Part]; 2],
        right: Right,
        name: &str,
        counts: &dyn Fn(u8) -> bool,
    ) -> Result<Micros, usize> {
        let all = grants.map(|grant| self.proves(grant, right, name, counts));
        let until = all.iter().filter_map(|one| one.ok()).max();
        until.ok_or_else(|| all.iter().filter_map(|one| one.err()).max().unwrap())
    }

    fn may(&self, grants: [&[Part]; 2], right: Right, name: &str) -> Result<Micros, usize> {
        let mut until = self.best(grants, Right::Join, "", &|id| id == ROOT)?;
        if right == Right::Bear {
            return Ok(until.min(self.best(grants, right, name, &|id| id == ROOT)?));
        }
        for (rules, rooted) in [(&self.rooted, true), (&self.own, false)] {
            let rules = rules.iter().filter(|rule| has(rule.on, name));
            let Some(rule) = rules.max_by_key(|rule| rule.on.len()) else { continue };
            let gone = |id: u8| {
                rooted
                    && match self.void {
                        Some((ROOT, What::Everything)) => rule.at <= REVOKED,
                        Some((ROOT, What::Node(node))) => node == id,
                        _ => false,
                    }
            };
            let counts = |id: u8| rooted && id == ROOT || rule.guards.contains(&id) && !gone(id);
            if counts(ASKER) || rule.open.contains(&"") {
                continue;
            }
            let bears = NAMES.iter().filter(|name| rule.open.iter().any(|open| has(open, name)));
            let bears = bears.filter_map(|name| self.may(grants, Right::Bear, name).ok()).max();
            let granted = self.best(grants, right, name, &counts);
            until = until.min(bears.max(granted.ok()).ok_or_else(|| granted.unwrap_err())?);
        }
        Ok(until)
    }
}

/// The same worlds and grants for the code. Nobody looks at signatures here.
struct Code {
    ids: [EntityId; 4],
}

impl Code {
    fn said(&self, by: u8, kind: u8, at: Micros, key: &[u8], body: Vec<u8>) -> Statement {
        let (key, issuer, signature) = (key.to_vec(), self.ids[by as usize], [0; 64]);
        Statement { kind, issuer, serial: at, ttl: 100, key, body, signature }
    }

    fn part(&self, part: Part) -> Vec<u8> {
        let rights = vec![(part.right as u16, part.on.into())];
        let says = GrantSays { to: self.ids[part.to as usize], hops: part.hops, rights };
        self.said(part.by, GRANT, part.at, b"", says.to_vec()).to_vec()
    }

    /// What stands before a grant is its length.
    fn grant(parts: &[&[u8]]) -> Grant {
        Grant::decode_exact(&[&[parts.len() as u8], parts.concat().as_slice()].concat()).unwrap()
    }

    fn authority(&self, world: &World) -> Authority {
        let mut authority = authority();
        let guard = |rule: &Rule| {
            let guard =
                rule.guards.iter().fold(Guard::new([Right::Read]), |all, id| all.by(self.ids[*id as usize]));
            let open = |guard: Guard, name: &str| match name {
                "" => guard.open(),
                name => guard.open_to(name),
            };
            rule.open.iter().fold(guard, |guard, name| open(guard, name))
        };
        for rule in &world.rooted {
            authority.hear(NOW, &self.said(ROOT, GUARD, rule.at, rule.on.as_bytes(), guard(rule).to_vec()));
        }
        world.own.iter().for_each(|rule| authority.guard(rule.on, guard(rule)).unwrap());
        let key = match world.void {
            Some((by, What::Everything)) => Some((by, Vec::new())),
            Some((by, What::Node(id))) => Some((by, self.ids[id as usize].0.to_vec())),
            _ => None,
        };
        key.into_iter()
            .for_each(|(by, key)| authority.hear(NOW, &self.said(by, VOID, REVOKED, &key, Vec::new())));
        authority.show(&self.ids[ASKER as usize], Self::grant(&[&self.part(JOIN)]));
        authority
    }

    /// Compares all answers for all grants of up to three of these statements, in all these worlds. `all` says what can stand at a place.
    fn compare(&self, all: impl Fn(usize) -> Vec<Part>, worlds: &[World], asked: &[&str]) -> usize {
        let all = [0, 1, 2].map(all);
        let bytes = all.each_ref().map(|all| all.iter().map(|part| self.part(*part)).collect::<Vec<_>>());
        let each = all[0].len();
        let authorities: Vec<_> = worlds.iter().map(|world| self.authority(world)).collect();
        let mut count = 0;
        for len in 1..=3 {
            for nth in 0..each.pow(len) {
                let chosen = || (0..len as usize).map(|at| (at, nth / each.pow(at as u32) % each));
                let parts: Vec<_> = chosen().map(|(at, which)| all[at][which]).collect();
                let grant =
                    Self::grant(&chosen().map(|(at, which)| &bytes[at][which][..]).collect::<Vec<_>>());
                for (world, authority) in worlds.iter().zip(&authorities) {
                    let mut one = None;
                    if let Some((by, What::First)) = world.void {
                        let void = self.said(by, VOID, REVOKED, &grant.name(), Vec::new());
                        one.insert(authority.clone()).hear(NOW, &void);
                    }
                    for asked in asked {
                        let authority = one.as_ref().unwrap_or(authority);
                        let may =
                            authority.may(NOW, &self.ids[ASKER as usize], Right::Read, asked, Some(&grant));
                        let names = NAMES.iter().filter(|name| has(asked, name));
                        let each = names.map(|name| world.may([&[JOIN], &parts], Right::Read, name));
                        let expected = each.reduce(|one, other| Ok(one?.min(other?))).unwrap();
                        // Of several names each may have its own reason.
                        let why = |no| {
                            if asked.ends_with('*') {
                                0
                            } else {
                                No::ALL.iter().position(|a| *a == no).unwrap()
                            }
                        };
                        let expected = expected.map_err(|no| if asked.ends_with('*') { 0 } else { no });
                        assert_eq!(may.map_err(why), expected, "{asked} in {world:?} by {parts:?}");
                        count += 1;
                    }
                }
            }
        }
        count
    }
}

fn code() -> Code {
    Code { ids: [0, ROOT, DEPUTY, ASKER].map(|id| who(id).id()) }
}

/// By two issuers, to two nodes.
const HANDS: [(u8, u8); 4] = [(ROOT, DEPUTY), (ROOT, ASKER), (DEPUTY, DEPUTY), (DEPUTY, ASKER)];
const ON: [&str; 3] = ["plant/7", "plant/*", "other"];

/// For three names, from four moments on: over, before and after a revocation, and not yet.
pub(super) fn every_grant_and_revocation() {
    let part = |place| {
        let mut all = Vec::new();
        for ((by, to), on) in HANDS.iter().flat_map(|hands| ON.map(|on| (*hands, on))) {
            for at in [NOW - 200 * SECOND, NOW - 50 * SECOND, NOW - 10 * SECOND, NOW + 60 * SECOND] {
                all.push(Part { by, to, hops: place as u8, right: Right::Read, on, at });
            }
        }
        all
    };
    let voids = [
        None,
        Some((ROOT, What::Everything)),
        Some((ROOT, What::Node(DEPUTY))),
        Some((ROOT, What::Node(ASKER))),
        Some((ROOT, What::First)),
        Some((DEPUTY, What::Everything)),
        Some((DEPUTY, What::Node(ASKER))),
        Some((DEPUTY, What::First)),
    ];
    let rooted = vec![Rule { on: "*", guards: &[], open: &[], at: LONG_AGO }];
    let worlds = voids.map(|void| World { rooted: rooted.clone(), void, ..World::default() });
    let count = code().compare(part, &worlds, &["plant/7", "plant/*"]);
    assert_eq!(count, (48 + 48 * 48 + 48 * 48 * 48) * 8 * 2);
}

/// With up to two hops, for three names, below guards of the root and of the node that is asked.
pub(super) fn every_grant_and_guard() {
    let part = |_| {
        let mut all = Vec::new();
        for ((by, to), on) in HANDS.iter().flat_map(|hands| ON.map(|on| (*hands, on))) {
            all.extend([0, 1, 2].map(|hops| Part {
                by,
                to,
                hops,
                right: Right::Read,
                on,
                at: NOW - 50 * SECOND,
            }));
        }
        all
    };
    let rule = |on, guards, open| Rule { on, guards, open, at: LONG_AGO };
    let (all, plant, seven) =
        (rule("*", &[], &[]), rule("plant/*", &[DEPUTY], &[]), rule("plant/7", &[], &[]));
    let rooted = |rooted: &[Rule]| World { rooted: rooted.into(), ..World::default() };
    let own = |rooted: &[Rule], own: &[Rule]| World { rooted: rooted.into(), own: own.into(), void: None };
    let void = Some((ROOT, What::Node(DEPUTY)));
    let newer = Rule { at: NOW - 10 * SECOND, ..plant };
    let worlds = [
        World::default(),
        rooted(&[plant]),
        rooted(&[all, plant, seven]),
        rooted(&[plant, rule("plant/7", &[], &[""])]),
        rooted(&[all, rule("plant/8", &[ASKER], &[])]),
        World { rooted: vec![plant], void, ..World::default() },
        World { rooted: vec![newer], void, ..World::default() },
        World { rooted: vec![plant], void: Some((ROOT, What::Everything)), ..World::default() },
        World { rooted: vec![newer], void: Some((ROOT, What::Everything)), ..World::default() },
        own(&[], &[plant]),
        own(&[plant], &[rule("*", &[ROOT], &[]), seven]),
    ];
    let count = code().compare(part, &worlds, &["plant/7", "plant/*", "*"]);
    assert_eq!(count, (36 + 36 * 36 + 36 * 36 * 36) * 11 * 3);
}

/// Who may bear a name gets in where it is open to that.
pub(super) fn every_grant_and_name() {
    let part = |place| {
        let mut all = Vec::new();
        for ((by, to), on) in HANDS.iter().flat_map(|hands| ON.map(|on| (*hands, on))) {
            let part = Part { by, to, hops: place as u8, right: Right::Bear, on, at: NOW - 50 * SECOND };
            all.extend([part, Part { right: Right::Read, ..part }]);
        }
        all
    };
    let open = |open| vec![Rule { on: "*", guards: &[], open, at: LONG_AGO }];
    let rooted = |rooted| World { rooted, ..World::default() };
    let worlds = [
        rooted(open(&["plant/7"])),
        rooted(open(&["plant/*", "other"])),
        World { own: open(&["*"]), ..World::default() },
    ];
    let count = code().compare(part, &worlds, &["other", "plant/*"]);
    assert_eq!(count, (24 + 24 * 24 + 24 * 24 * 24) * 3 * 2);
}

/// Whether a void of the asker that is dated `at` stays by the grant that it brings. `is_full`: no room is left for those whose grant is
/// revoked.
fn stays(world: &World, grant: &[Part], at: Micros, is_full: bool) -> bool {
    const YEAR: Micros = (366 * 86_400 + 60) * SECOND;
    let Some(top) = grant.iter().find(|part| part.by == ROOT) else { return false };
    let failed = world.proves(grant, Right::Read, "other", &|id| id == ROOT).err();
    // Tests 1 to 3 are about the form of a grant, and 5 is whether it was revoked.
    let may = grant[0].hops > 0 && !matches!(failed, Some(1..=3));
    let is_idle = at <= REVOKED && matches!(world.void, Some((ROOT, What::Everything)));
    may && at <= top.at + 2 * YEAR && !is_idle && (!is_full || failed != Some(5))
}

/// Voids of any date, with grants of any date and anything behind the root's part.
pub(super) fn every_void_and_revocation() {
    let code = code();
    let voids = [
        None,
        Some((ROOT, What::Everything)),
        Some((ROOT, What::Node(DEPUTY))),
        Some((ROOT, What::Node(ASKER))),
        Some((DEPUTY, What::Node(ASKER))),
    ];
    let mut worlds = Vec::new();
    for void in voids {
        let world = World { void, ..World::default() };
        let mut authority = code.authority(&world);
        worlds.push((world.clone(), authority.clone(), false));
        for id in code.ids {
            authority.line.extend((0..MAX_LEFT as u128).map(|n| (id, 1, Slot(n.to_be_bytes()))));
        }
        worlds.push((world, authority, true));
    }
    let mut all = Vec::new();
    for (by, to) in HANDS {
        for at in [NOW - 50 * SECOND, NOW + 60 * SECOND] {
            all.extend([1, 2].map(|hops| Part { by, to, hops, right: Right::Read, on: "other", at }));
        }
    }
    all.push(Part { by: ROOT, to: ASKER, hops: 0, right: Right::Read, on: "other", at: LONG_AGO });
    let mut stayed = 0;
    for len in 1..=3 {
        for nth in 0..all.len().pow(len) {
            let parts: Vec<_> = (0..len).map(|at| all[nth / all.len().pow(at) % all.len()]).collect();
            let bytes: Vec<_> = parts.iter().map(|part| code.part(*part)).collect();
            let grant = Code::grant(&bytes.iter().map(Vec::as_slice).collect::<Vec<_>>());
            for at in [REVOKED, NOW, NOW + 86_400 * SECOND, NOW + 1_000 * 86_400 * SECOND, Micros::MAX] {
                let said = code.said(ASKER, VOID, at, b"", grant.to_vec());
                for (world, authority, is_full) in &worlds {
                    let expected = stays(world, &parts, at, *is_full);
                    assert_eq!(
                        authority.is_deputy(&said),
                        expected,
                        "{at} in {world:?}, {is_full}, by {parts:?}"
                    );
                    stayed += usize::from(expected);
                }
            }
        }
    }
    assert!(stayed > 0);
}

#[test]
fn which_voids_stay_after_every_revocation() {
    every_void_and_revocation();
}

#[test]
fn what_every_grant_proves_after_every_revocation() {
    every_grant_and_revocation();
}

#[test]
fn what_every_grant_proves_to_every_guard() {
    every_grant_and_guard();
}

#[test]
fn whom_a_guard_lets_in_by_the_names_that_it_may_bear() {
    every_grant_and_name();
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_found() {
    use crate::planted::{Bug, choose};

    for bug in [Bug::LeafOnly, Bug::WiderChild, Bug::HopsIgnored, Bug::WithinIgnored, Bug::IssuedStays] {
        choose(bug);
        let all = [every_grant_and_revocation, every_grant_and_guard];
        let found = all.iter().any(|every| std::panic::catch_unwind(every).is_err());
        choose(Bug::None);
        assert!(found, "{bug:?}");
    }
    choose(Bug::DatedStays);
    let found = std::panic::catch_unwind(every_void_and_revocation).is_err();
    choose(Bug::None);
    assert!(found, "DatedStays");
}
