//! What happens to whole nodes, in simulated worlds.

use std::time::Duration;

use net_proto::mesh::says::RENEWAL;
use net_sim::discover::{self, Member, talk};
use net_sim::{Fleet, Sim, Topology};

use crate::{SECOND, at_most};

const MINUTE: Duration = Duration::from_secs(60);

/// So many nodes that know each other, and have nothing to do.
fn resting(nodes: u32) -> Fleet<Member> {
    let sim = Sim::new(1);
    let mut config = sim.config();
    // Each look at all that a node holds costs more than what happens at rest.
    config.invariants_every = 1_000;
    let mut fleet = sim.fleet_with(Topology::Ring(nodes), config);
    fleet.spawn_all(|seat| {
        let member = Member::default();
        (member.clone(), member.run(discover::invited(seat)))
    });
    let whole = "everybody shown by everybody";
    fleet.eventually(MINUTE, whole, discover::agree).expect(whole);
    fleet
}

/// How long a dead node is shown.
pub fn dead() {
    const NODES: u32 = 24;
    /// Its neighbours wait so long for a sign of life.
    const SILENT: f64 = 4.5;
    let mut fleet = resting(NODES);
    fleet.run_for(SECOND * 30).expect("nothing happens");
    fleet.world().crash_host(NODES / 2);
    let died = fleet.world().now();
    fleet.eventually(MINUTE, "a dead node forgotten", discover::agree).expect("it is forgotten");
    let shown = (fleet.world().now() - died).as_secs_f64();
    at_most("a dead node is shown, in times that its neighbours wait", shown / SILENT, "x", 1.3);
}

/// How long two hear nothing of each other when the relay between them dies; the median of nine.
pub fn gap() {
    let gap = |seed| {
        let (mut fleet, talk) =
            talk::talking(&Sim::new(seed), false, talk::behind_routers).expect("there is a way");
        let heard = talk.listen(&mut fleet, SECOND).expect("an answer");
        let (relay, _) = talk::relay(&fleet, &heard).expect("a relay");
        fleet.world().crash_host(relay);
        let heard = talk.listen(&mut fleet, SECOND * 10).expect("there is another way");
        heard.longest.as_secs_f64() / talk::ROUND_TRIP.as_secs_f64()
    };
    let mut gaps: Vec<f64> = (1..=9).map(gap).collect();
    gaps.sort_by(f64::total_cmp);
    at_most("a relay dies: the gap, in round trips of the way", gaps[4], "x", 10.0);
}

/// What a node sends when nothing happens: to keep its links, and to say again what it said.
pub fn rest() {
    const NODES: u32 = 16;
    const MANY: f64 = 10_000.0;
    let mut fleet = resting(NODES);
    let mut sent = |time: Duration| {
        let before = fleet.world().link_stats().bytes;
        fleet.run_for(time).expect("nothing happens");
        (fleet.world().link_stats().bytes - before) as f64 / f64::from(NODES)
    };
    sent(MINUTE * 10);
    let quiet = sent(MINUTE * 10) / (MINUTE * 10).as_secs_f64();
    // By then each has said everything once more.
    let left = RENEWAL - MINUTE * 10;
    let renewed = (sent(left) - quiet * left.as_secs_f64()).max(0.0);
    println!("a node at rest among {NODES}: {quiet:.0} B/s, and {renewed:.0} B to renew what all say");
    let many = quiet + renewed * MANY / f64::from(NODES) / RENEWAL.as_secs_f64();
    at_most("a node at rest sends, among 10,000 by what it does among 16", many / 1e3, "kB/s", 10.0);
}
