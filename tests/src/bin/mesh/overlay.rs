//! What neighbours and ways are worth among thousands of nodes: who is cut off when many die at once, how soon halves find
//! each other, how far it is to everybody, and what the tree of ways costs.

use std::time::Instant as Clock;

use net_proto::mesh::route::{Routes, cost};
use net_proto::mesh::says::ShortId;

use crate::town::Town;
use crate::{SECOND, at_most};

const MEMBERS: usize = 10_000;

/// A town that has stood for ten minutes, and in which each node has met the two that are nearest to it.
fn settled(nodes: usize, seed: u64, hidden: u64) -> Town {
    let mut town = Town::new(nodes, seed, hidden);
    town.run(SECOND * 10);
    for at in 0..nodes {
        let able = |other: &usize| *other != at && !(town.nodes[at].hidden && town.nodes[*other].hidden);
        let mut others: Vec<_> = (0..nodes).filter(able).map(|other| (town.rtt(at, other), other)).collect();
        others.select_nth_unstable(2);
        others.truncate(2);
        others.into_iter().for_each(|(_, other)| town.connect(at, other));
    }
    town.run(SECOND * 600);
    town
}

fn deaths(nodes: usize) {
    println!("30 % of {nodes} nodes die at once; cut off of the others:");
    println!(
        "  who dies, hidden | links, most | at once | after 5 s | after 10 s | dials a node | at rest again"
    );
    for (what, hidden, seeds) in [("any", 0, 3), ("three cities of ten", 0, 1), ("any", 600, 3)] {
        for seed in 0..seeds {
            let mut town = settled(nodes, seed, hidden);
            let links: usize = town.nodes.iter().map(|node| node.links.len()).sum();
            let most = town.nodes.iter().map(|node| node.links.len()).max().unwrap_or(0);
            let dead: Vec<_> = match what {
                "any" => (0..nodes).filter(|at| at % 10 < 3).collect(),
                _ => (0..nodes).filter(|at| town.nodes[*at].city < 3).collect(),
            };
            let dials = town.dials;
            town.kill(dead.iter().copied());
            let at_once = town.outside();
            town.run(SECOND * 5);
            let soon = town.outside();
            town.run(SECOND * 5);
            let later = town.outside();
            let dials = (town.dials - dials) as f64 / (nodes - dead.len()) as f64;
            town.run(SECOND * 300);
            println!(
                "  {what}, {} % | {:.1}, {most} | {at_once} | {soon} | {later} | {dials:.1} | {}",
                hidden / 10,
                links as f64 / nodes as f64,
                town.check().map_or_else(|flaw| flaw, |()| "yes".into())
            );
        }
    }
}

fn halves(nodes: usize) {
    let mut town = Town::new(nodes, 1, 0);
    town.run(SECOND * 60);
    town.split(|at| u8::from(at % 2 == 0));
    town.run(SECOND * 1800);
    let apart = town.outside();
    town.split(|_| 0);
    let mut took = 0;
    while town.outside() > 0 && took < 600 {
        town.run(SECOND);
        took += 1;
    }
    println!("Halves of {nodes} nodes, half an hour apart ({apart} cut off), are one after {took} s");
}

fn routes(nodes: usize) {
    let town = settled(nodes, 1, 0);
    let ids: Vec<_> = town.nodes.iter().map(|node| node.id).collect();
    let mut routes = Routes::new(ids[0]);
    let start = Clock::now();
    for (at, node) in town.nodes.iter().enumerate() {
        let named: Vec<_> =
            node.links.iter().map(|other| (ShortId::of(&ids[*other]), cost(town.rtt(at, *other)))).collect();
        routes.links(ids[at], 0, &named);
    }
    let heard = start.elapsed() / nodes as u32;
    town.nodes[0].links.iter().for_each(|other| routes.own(ids[*other], Some(cost(town.rtt(0, *other)))));
    let mut took = Vec::new();
    for _ in 0..9 {
        let start = Clock::now();
        let graph = routes.graph();
        let copied = start.elapsed();
        let tree = graph.tree();
        let made = start.elapsed();
        let news = routes.plant(&tree).len();
        took.push((made - copied, copied, start.elapsed() - made, news));
    }
    took.sort();
    let (tree, copy, plant, _) = took[4];
    println!(
        "Ways from one of {nodes} nodes: the tree takes {tree:.1?}, its graph {copy:.1?} and to plant it {plant:.1?} in the node's turn; news of links {heard:.1?}"
    );
    let start = Clock::now();
    let ways: Vec<_> = ids[1..].iter().map(|id| routes.ways(id)).collect();
    let took = start.elapsed() / ways.len() as u32;
    let share = |count: usize| 100.0 * count as f64 / ways.len() as f64;
    let relays = |way: usize| {
        let all: Vec<_> = ways.iter().filter_map(|ways| Some(ways.get(way)?.len() - 1)).collect();
        (all.iter().sum::<usize>() as f64 / all.len().max(1) as f64, all.into_iter().max().unwrap_or(0))
    };
    let direct = |at: usize| town.rtt(0, at).as_secs_f64();
    let longer: f64 = (1..nodes)
        .filter_map(|at| {
            let way = ways[at - 1].first()?;
            let way: Vec<_> = [0]
                .into_iter()
                .chain(way.iter().map(|id| ids.iter().position(|other| other == id).unwrap()))
                .collect();
            Some(
                way.windows(2).map(|link| town.rtt(link[0], link[1]).as_secs_f64()).sum::<f64>() / direct(at),
            )
        })
        .sum::<f64>()
        / ways.len() as f64;
    let depth = ids[1..].iter().filter_map(|id| Some(routes.path(id)?.len() - 1));
    println!(
        "  two ways for {:.2} % of peers, one for {:.2} %, in {took:.1?}; relays: {:.1}, at most {}; of the second {:.1}, at most {}; in the tree at most {}; round trip {longer:.2} of the direct one",
        share(ways.iter().filter(|ways| ways.len() == 2).count()),
        share(ways.iter().filter(|ways| ways.len() == 1).count()),
        relays(0).0,
        relays(0).1,
        relays(1).0,
        relays(1).1,
        depth.max().unwrap_or(0),
    );
}

/// Who is cut off when 30 % die at once.
pub fn print() {
    let mut town = Town::new(MEMBERS, 1, 0);
    town.run(SECOND * 60);
    town.kill((0..MEMBERS).filter(|at| at % 10 < 3));
    let percent = |town: &Town| 100.0 * town.outside() as f64 / (MEMBERS * 7 / 10) as f64;
    at_most("30 % of 10,000 die at once: cut off of the others", percent(&town), "%", 0.1);
    town.run(SECOND * 10);
    at_most("  after 10 s", percent(&town), "%", 0.0);
}

/// What has no bar: deaths of several kinds, and halves that find each other.
pub fn rings() {
    deaths(MEMBERS / 10);
    halves(MEMBERS);
}

/// Nor have these: what the tree of ways costs, and how deep it is.
pub fn ways() {
    routes(MEMBERS);
}
