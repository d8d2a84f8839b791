//! Three members in a network namespace each, that append while they are killed and cut off.

use std::time::{Duration, Instant};

use net_sim::keyed::{Domain, Rng};
use net_tests::lab::space::{Fault, World};
use serde_json::json;

use crate::Three;
use crate::group::{Group, Host};

/// The left host, the right one, and the router.
const HOSTS: [&str; 3] = ["10.77.1.2", "10.77.2.2", "10.77.1.1"];
/// After so many rounds of faults all have to write again before the next one.
const ROUNDS: u64 = 5;

fn on(world: &World, member: usize, commands: &str) -> String {
    [World::left, World::right, World::router][member](world, commands)
}

/// Datagrams vanish where they arrive, so their sender is not told.
fn cut(world: &World, from: usize, to: usize) {
    on(world, to, &format!("nft add rule inet cuts input ip saddr {} counter name lost drop", HOSTS[from]));
}

fn lost(world: &World, member: usize) -> u64 {
    let told = on(world, member, "nft list counter inet cuts lost");
    let mut words = told.split_whitespace().skip_while(|word| *word != "packets");
    words.nth(1).and_then(|count| count.parse().ok()).expect("a count")
}

pub fn run(time: Duration) {
    let world = World::open("the storm", &[Fault::Cut]).expect("network namespaces");
    let wrappers = [world.on_left(), world.on_right(), world.on_router()];
    let host = |member: usize| {
        on(
            &world,
            member,
            "nft add table inet cuts
             nft add counter inet cuts lost
             nft 'add chain inet cuts input { type filter hook input priority 0; }'",
        );
        let wrapper = wrappers[member].iter().copied().map(String::from).collect();
        Host { wrapper, addr: format!("{}:7000", HOSTS[member]) }
    };
    let mut group = Group::new((0..3).map(host).collect(), "append");
    let mut rng = Rng::new(std::process::id().into(), Domain::Plan, 0);
    let (begin, mut rounds, mut kills, mut cuts) = (Instant::now(), 0, 0, 0);
    while begin.elapsed() < time {
        if rounds % ROUNDS == 0 {
            group.go_on(&[0, 1, 2]);
        }
        rounds += 1;
        // One fault, or a second one while that lasts. Most of them hit the leader.
        for _ in 0..rng.range(1, 2) {
            let a = group.leader().filter(|_| rng.chance(500_000)).unwrap_or(rng.below(3) as usize);
            let (b, c) = ((a + 1) % 3, (a + 2) % 3);
            let (killed, ways): (&[usize], &[(usize, usize)]) = match rng.below(8) {
                0..3 => (&[a], &[]),
                3 => (&[a, b, c], &[]),
                4 => (&[], &[(a, b), (a, c)]),
                5 => (&[], &[(b, a), (c, a)]),
                6 => (&[], &[(a, b), (a, c), (b, a), (c, a)]),
                _ => (&[], &[(a, b)]),
            };
            killed.iter().for_each(|member| group.kill(*member));
            ways.iter().for_each(|(from, to)| cut(&world, *from, *to));
            (kills, cuts) = (kills + killed.len(), cuts + ways.len());
            group.listen(Duration::from_millis(rng.range(100, 2_000)));
        }
        for member in 0..3 {
            on(&world, member, "nft flush chain inet cuts input");
            group.start(member);
        }
        group.listen(Duration::from_millis(rng.range(100, 1_500)));
    }
    group.go_on(&[0, 1, 2]);
    let lost: u64 = (0..3).map(|member| lost(&world, member)).sum();
    assert!(cuts < 10 || lost > 0, "{cuts} cuts have lost nothing");
    let (seconds, receipts) = (begin.elapsed().as_secs(), group.check());
    println!(
        "{}",
        json!({"row": "storm", "seconds": seconds, "kills": kills, "cuts": cuts, "datagrams_lost": lost, "receipts": receipts})
    );
}
