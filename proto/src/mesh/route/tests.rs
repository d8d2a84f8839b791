use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use super::*;
use crate::entropy::Entropy;
use crate::mesh::says::{LinksSay, MAX_NAMED};
use crate::time::Instant;

fn id(n: u8) -> EntityId {
    EntityId([n; 32])
}

fn short(n: u8) -> ShortId {
    ShortId::of(&id(n))
}

/// A graph as a test knows it; node 0 is the one that looks for ways.
#[derive(Default, Debug)]
struct Graph {
    /// Who names whom, at what cost.
    named: BTreeMap<u8, BTreeMap<u8, u8>>,
    own: BTreeMap<u8, u8>,
    idle: BTreeSet<u8>,
}

impl Graph {
    fn random(entropy: &mut Entropy) -> Self {
        let nodes = 3 + entropy.below(6) as u8;
        let dense = 30 + entropy.below(60);
        let mut graph = Self::default();
        for a in 1..nodes {
            graph.named.entry(a).or_default();
            if entropy.below(100) < 30 {
                graph.own.insert(a, entropy.below(30) as u8);
            }
            if entropy.below(100) < 15 {
                graph.idle.insert(a);
            }
            for b in (1..nodes).filter(|b| *b != a) {
                if entropy.below(100) < dense {
                    graph.named.entry(a).or_default().insert(b, entropy.below(30) as u8);
                }
            }
        }
        graph
    }

    fn routes(&self) -> Routes {
        let mut routes = Routes::new(id(0));
        for (who, named) in &self.named {
            self.say(&mut routes, *who, named);
        }
        self.own.iter().for_each(|(who, cost)| routes.own(id(*who), Some(*cost)));
        routes
    }

    fn say(&self, routes: &mut Routes, who: u8, named: &BTreeMap<u8, u8>) {
        routes.relays(&id(who), !self.idle.contains(&who));
        let named: Vec<_> = named.iter().map(|(other, cost)| (short(*other), *cost)).collect();
        routes.links(id(who), 0, &named);
    }

    fn link(&self, a: u8, b: u8) -> Option<u8> {
        match (a, b) {
            (0, other) => self.own.get(&other).copied(),
            _ => Some(*self.named.get(&a)?.get(&b)?.max(self.named.get(&b)?.get(&a)?)),
        }
    }

    /// Every way without a circle, by what it costs.
    fn all(&self, to: u8) -> Vec<(Duration, Vec<u8>)> {
        let (mut found, mut open) = (Vec::new(), vec![(Duration::ZERO, vec![0u8])]);
        while let Some((rtt, way)) = open.pop() {
            let at = way[way.len() - 1];
            if at == to {
                found.push((rtt, way[1..].to_vec()));
                continue;
            }
            if at != 0 && self.idle.contains(&at) {
                continue;
            }
            let relayed = if at == 0 { Duration::ZERO } else { Duration::from_micros(RELAYED.into()) };
            for next in self.named.keys().filter(|next| !way.contains(next)) {
                if let Some(cost) = self.link(at, *next) {
                    open.push((rtt + round_trip(cost) + relayed, [&way[..], &[*next]].concat()));
                }
            }
        }
        found.sort();
        found
    }
}

#[test]
fn a_cost_is_the_nearest_step() {
    assert_eq!([0, 100, 109, 110, 119].map(|us| cost(Duration::from_micros(us))), [0, 0, 0, 1, 1]);
    assert_eq!(cost(Duration::from_millis(80)), 39);
    assert_eq!(round_trip(39), Duration::from_micros(86_016));
    assert_eq!([Duration::from_secs(3600), Duration::MAX].map(cost), [TOP, TOP]);
    for step in 0..=TOP {
        assert_eq!(cost(round_trip(step)), step);
        let half = round_trip(step).mul_f64(1.08);
        assert_eq!(cost(half), step, "{half:?}");
    }
}

/// Against all ways of small graphs: the tree has the cheapest, and so has the first of the two ways; the second is the
/// cheapest that shares no relay with it. Where there is none, two others are found that share nothing.
#[test]
fn ways_are_the_cheapest_and_share_no_relay() {
    let mut entropy = Entropy::new(&[1; 32], "ways");
    let (mut two, mut others, mut one, mut missed) = (0, 0, 0, 0);
    for _ in 0..3_000 {
        let graph = Graph::random(&mut entropy);
        let mut routes = graph.routes();
        routes.plant(&routes.tree());
        for to in graph.named.keys() {
            let all = graph.all(*to);
            let best = all.first().map(|(rtt, _)| *rtt);
            let rtt = |way: &[EntityId]| {
                let way: Vec<_> = way.iter().map(|id| id.0[0]).collect();
                all.iter().find(|(_, other)| *other == way).map(|(rtt, _)| *rtt)
            };
            assert_eq!(routes.path(&id(*to)).map(|path| rtt(&path).expect("a way")), best, "{graph:?}");
            assert_eq!(routes.reaches(&id(*to)), best.is_some());
            let ways: Vec<Vec<u8>> =
                routes.ways(&id(*to)).iter().map(|way| way.iter().map(|id| id.0[0]).collect()).collect();
            let relayed: Vec<_> = all.iter().filter(|(_, way)| way.len() > 1).collect();
            let rtt = |way: &Vec<u8>| all.iter().find(|(_, other)| other == way).expect("a way").0;
            let apart = |a: &[u8], b: &[u8]| !a[..a.len() - 1].iter().any(|relay| b.contains(relay));
            let partner =
                |way: &[u8]| relayed.iter().find(|(_, other)| apart(other, way)).map(|(rtt, _)| *rtt);
            let Some((cheapest, _)) = relayed.first() else {
                assert!(ways.is_empty());
                continue;
            };
            match &ways[..] {
                [first, second] => {
                    assert!(apart(first, second), "{ways:?} in {graph:?}");
                    assert_eq!(Some(rtt(second)), partner(first), "{graph:?}");
                    if rtt(first) == *cheapest { two += 1 } else { others += 1 }
                }
                [only] => {
                    assert_eq!((rtt(only), partner(only)), (*cheapest, None), "{graph:?}");
                    let missed_any = relayed.iter().any(|(_, way)| partner(way).is_some());
                    if missed_any { missed += 1 } else { one += 1 }
                }
                _ => panic!("{ways:?}"),
            }
        }
    }
    std::println!(
        "two ways: {two}, two others than the cheapest: {others}, one: {one}, two missed: {missed}"
    );
    assert!(two > 1_000 && others > 10 && one > 1_000 && missed == 0);
}

/// The tree is up to a second old, the links are not: a way that is given has none that is gone.
#[test]
fn ways_of_an_old_tree_have_no_link_that_is_gone() {
    let mut entropy = Entropy::new(&[2; 32], "ways");
    let mut given = 0;
    for _ in 0..2_000 {
        let mut graph = Graph::random(&mut entropy);
        let mut routes = graph.routes();
        let tree = routes.tree();
        if entropy.below(2) == 0 {
            routes.plant(&tree);
        }
        for _ in 0..entropy.below(6) {
            let who = 1 + entropy.below(graph.named.len() as u64) as u8;
            match entropy.below(4) {
                0 => {
                    graph.own.remove(&who);
                    routes.own(id(who), None);
                }
                1 => {
                    graph.named.insert(who, BTreeMap::new());
                    routes.forget(&id(who));
                }
                2 => {
                    let more = Graph::random(&mut entropy);
                    let named = more.named.into_values().next().unwrap_or_default();
                    let named: BTreeMap<_, _> =
                        named.into_iter().filter(|(other, _)| *other != who).collect();
                    graph.say(&mut routes, who, &named);
                    graph.named.insert(who, named);
                }
                // Somebody new, perhaps in the place of one who is gone.
                _ => {
                    let new = graph.named.len() as u8 + 1;
                    graph.named.insert(new, BTreeMap::new());
                    graph.own.insert(new, 1);
                    routes.own(id(new), Some(1));
                }
            }
        }
        routes.plant(&tree);
        for to in graph.named.keys() {
            for way in routes.ways(&id(*to)).into_iter().chain(routes.path(&id(*to))) {
                given += 1;
                let way: Vec<_> = [0].into_iter().chain(way.iter().map(|id| id.0[0])).collect();
                assert!(
                    way.windows(2).all(|link| graph.link(link[0], link[1]).is_some()),
                    "{way:?} in {graph:?}"
                );
                assert_eq!(way.last(), Some(to));
                let unique: BTreeSet<_> = way.iter().collect();
                assert_eq!(unique.len(), way.len(), "{way:?}");
            }
        }
    }
    assert!(given > 2_000, "{given}");
}

#[test]
fn one_end_alone_makes_no_link() {
    let mut routes = Routes::new(id(0));
    routes.own(id(1), Some(10));
    routes.links(id(1), 0, &[(short(0), 1), (short(2), 20)]);
    // A liar names everybody, and this node too.
    routes.links(id(3), 0, &[(short(0), 0), (short(1), 0), (short(2), 0)]);
    let news = routes.plant(&routes.tree());
    assert_eq!(news, [(id(1), Some(round_trip(10))), (id(3), None)]);
    routes.links(id(2), 0, &[(short(1), 30)]);
    let news = routes.plant(&routes.tree());
    let far = round_trip(10) + round_trip(30);
    assert_eq!(news, [(id(2), Some(round_trip(cost(far))))], "the greater claim counts");
    assert_eq!(routes.ways(&id(2)), [vec![id(1), id(2)]]);
    assert_eq!(routes.beside(&id(2)), [id(1)]);
    assert!(
        routes.ways(&id(1)).is_empty() && routes.ways(&id(0)).is_empty() && routes.ways(&id(9)).is_empty()
    );
}

#[test]
fn who_is_gone_is_told_once() {
    let mut routes = Routes::new(id(0));
    routes.own(id(1), Some(10));
    routes.links(id(1), 0, &[(short(2), 10)]);
    routes.links(id(2), 0, &[(short(1), 10)]);
    assert_eq!(routes.plant(&routes.tree()).len(), 2);
    assert_eq!(routes.plant(&routes.tree()), []);
    // Its neighbour says that the link is gone; what the dead one said still stands.
    routes.links(id(1), 0, &[]);
    assert!(!routes.reaches(&id(2)), "before there is a new tree");
    assert_eq!(routes.plant(&routes.tree()), [(id(2), None)]);
    assert_eq!(routes.plant(&routes.tree()), []);
}

/// A relay that says so passes nothing on, and a way has six relays at most though the tree is deeper.
#[test]
fn ways_are_short_and_over_relays_only() {
    let row = |nodes: u8| {
        let mut routes = Routes::new(id(0));
        routes.own(id(1), Some(0));
        for n in 1..=nodes {
            let named: Vec<_> = [n - 1, n + 1].iter().map(|other| (short(*other), 0)).collect();
            routes.links(id(n), 0, &named);
        }
        routes.plant(&routes.tree());
        routes
    };
    let mut routes = row(8);
    assert_eq!(routes.ways(&id(7))[0].len(), 1 + MAX_RELAYS);
    assert!(routes.ways(&id(8)).is_empty() && routes.reaches(&id(8)));
    assert_eq!(routes.beside(&id(8)), [id(7)]);
    routes.relays(&id(4), false);
    routes.plant(&routes.tree());
    assert!(routes.reaches(&id(4)) && !routes.reaches(&id(5)));
    assert!(routes.ways(&id(5)).is_empty());
}

#[test]
fn a_crowd_is_named_in_parts_and_only_what_changes_is_said_again() {
    let (mut own, crowd) = (OwnLinks::default(), MAX_NAMED as u16 + 10);
    let who = |n: u16| EntityId(core::array::from_fn(|at| n.to_le_bytes()[at % 2]));
    let now = Instant::ZERO;
    (0..crowd).for_each(|n| own.up(now, &who(n), Duration::from_millis(1)));
    let (mut routes, hub) = (Routes::new(id(200)), id(201));
    let hears = |routes: &mut Routes, (part, links): &(u8, LinksSay)| routes.links(hub, *part, &links.0);
    for n in 0..crowd {
        routes.links(who(n), 0, &[(ShortId::of(&hub), 1)]);
    }
    let said = own.poll(now);
    assert_eq!(
        said.iter().map(|(part, links)| (*part, links.0.len())).collect::<Vec<_>>(),
        [(0, MAX_NAMED), (1, 10)]
    );
    said.iter().for_each(|part| hears(&mut routes, part));
    assert_eq!(routes.all().count(), usize::from(crowd));
    // One goes and comes again: it has another place now, and the one where it was is told later.
    own.down(now, &who(3));
    own.down(now, &who(crowd - 1));
    own.up(now, &who(crowd - 1), Duration::from_millis(1));
    let said = own.poll(now);
    assert_eq!(said.len(), 2);
    for part in &said {
        hears(&mut routes, part);
        assert_eq!(routes.all().count(), usize::from(crowd) - 1);
    }
    assert_eq!((own.poll(now), own.said().len()), (vec![], 2));
}

/// There is one way, and another relay has a link with the peer, too.
#[test]
fn a_relay_beside_the_peer_makes_a_second_way() {
    let mut routes = Routes::new(id(0));
    for (who, named) in [(1, &[4][..]), (2, &[4]), (3, &[1, 2]), (4, &[1, 2])] {
        let named: Vec<_> = named.iter().map(|n| (short(*n), 10)).collect();
        routes.links(id(who), 0, &named);
    }
    routes.own(id(1), Some(10));
    routes.plant(&routes.tree());
    assert_eq!(routes.relays_to(&id(4)), (vec![id(1)], vec![id(2)]));
    routes.own(id(2), Some(10));
    assert_eq!(routes.relays_to(&id(4)), (vec![id(1), id(2)], vec![]));
}

/// The link of the first relay with the peer is slow, so the only way passes the other one, too.
#[test]
fn a_relay_on_the_only_way_makes_a_second_one() {
    let mut routes = Routes::new(id(0));
    for (who, named) in [(1, [(2, 10), (3, 40)]), (2, [(1, 10), (3, 10)]), (3, [(1, 40), (2, 10)])] {
        routes.links(id(who), 0, &named.map(|(other, cost)| (short(other), cost)));
    }
    routes.own(id(1), Some(10));
    routes.plant(&routes.tree());
    assert_eq!(routes.ways(&id(3)), [[id(1), id(2), id(3)]]);
    assert_eq!(routes.relays_to(&id(3)), (vec![id(1)], vec![id(2)]));
    routes.own(id(2), Some(10));
    routes.plant(&routes.tree());
    assert_eq!(routes.relays_to(&id(3)), (vec![id(2), id(1)], vec![]));
}

/// Nothing helps when that one dies; but the relay before it may die, too.
#[test]
fn the_only_relay_of_a_peer_makes_a_way_of_its_own() {
    let mut routes = Routes::new(id(0));
    for (who, named) in [(1, &[2][..]), (2, &[1, 3]), (3, &[2])] {
        let named: Vec<_> = named.iter().map(|n| (short(*n), 10)).collect();
        routes.links(id(who), 0, &named);
    }
    routes.own(id(1), Some(10));
    routes.plant(&routes.tree());
    assert_eq!(routes.relays_to(&id(3)), (vec![id(1)], vec![id(2)]));
    routes.own(id(2), Some(10));
    routes.plant(&routes.tree());
    assert_eq!(routes.relays_to(&id(3)), (vec![id(2)], vec![]));
}

/// All ways begin with the same relay. Of two behind it one may pass on nothing.
#[test]
fn around_a_relay_that_can_be_avoided_there_is_a_detour() {
    let mut routes = Routes::new(id(0));
    for (who, named) in [(1, &[2, 3][..]), (2, &[1, 4]), (3, &[1, 4]), (4, &[2, 3])] {
        let named: Vec<_> = named.iter().map(|n| (short(*n), 10)).collect();
        routes.links(id(who), 0, &named);
    }
    routes.own(id(1), Some(10));
    routes.plant(&routes.tree());
    let mut ways = routes.ways(&id(4));
    assert_eq!(ways.len(), 1);
    ways.extend(routes.detour(&id(4)));
    ways.sort();
    assert_eq!(ways, [2, 3].map(|behind| vec![id(1), id(behind), id(4)]));
    assert_eq!(routes.detour(&id(1)), None);
}

#[test]
fn a_cost_is_told_anew_when_it_stays_elsewhere() {
    let (mut own, at) = (OwnLinks::default(), |seconds| Instant::ZERO + Duration::from_secs(seconds));
    let says = |cost| vec![(0, LinksSay(vec![(short(1), cost)]))];
    own.up(at(0), &id(1), round_trip(20));
    assert_eq!(own.poll(at(0)), says(20));
    for (second, cost) in [(1, 21), (2, 22), (31, 23), (31, 21), (32, 18)] {
        own.up(at(second), &id(1), round_trip(cost));
        assert_eq!(own.poll(at(second)), [], "{second} s");
    }
    assert_eq!((own.poll_timeout(), own.said()), (Some(at(62)), says(20)));
    assert_eq!(own.poll(at(62)), says(18));
    own.down(at(63), &id(1));
    assert_eq!(own.poll(at(63)), [(0, LinksSay(vec![]))]);
    assert_eq!(own.poll_timeout(), None);
}
