//! A timer of a minute takes a minute, whatever the clocks of its hosts say.

use std::time::Duration;

use net_sdk::daemon::{Cx, Daemon, DaemonId, Event};
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::secs;

/// By which clocks are set, in nanoseconds: ten minutes forward, and back.
const STEPS: [i64; 2] = [600_000_000_000, -600_000_000_000];

/// It is told to set its timer, and answers whether that has rung.
#[derive(Default, Serialize, Deserialize)]
struct Alarm(bool);

impl Daemon for Alarm {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::Told(_) => cx.ring("alarm", secs(60)),
            Event::Rang(_) => self.0 = true,
            _ => cx.answer(&self.0),
        }
    }
}

/// Asks on the first machine, at this time of the world.
fn has_rung(all: &mut Machines, alarm: DaemonId, at: Duration) -> bool {
    all.run_for(at - all.world.now());
    let alarm = all.node(0).daemon(alarm);
    all.on(0, async move { alarm.call::<bool>(&()).await.expect("it answers") })
}

#[track_caller]
fn rings_at(all: &mut Machines, alarm: DaemonId, at: Duration) {
    assert!(!has_rung(all, alarm, at - secs(2)), "it is early");
    assert!(has_rung(all, alarm, at + secs(2)), "it is late");
}

#[test]
fn a_timer_keeps_its_time_while_clocks_are_set_and_its_daemon_moves() {
    for by in STEPS {
        let mut all = Machines::new(&[""; 2]);
        let hosting = all.node(1).hosts::<Alarm>();
        let _host = all.on(1, async { hosting.await.expect("it hosts") });
        let like = all.node(0).host::<Alarm>("alarm").serves();
        let alarm = all.on(0, async { like.spawn().await.expect("it is new") });
        let (told, moved) = (alarm.clone(), alarm.clone());
        all.on(0, async move { told.tell(&()).await.expect("it runs") });
        let set = all.world.now();
        all.run_for(secs(5));
        all.world.set_wall(0, by);
        assert!(!has_rung(&mut all, alarm.id(), set + secs(10)));
        // No step tells of this time.
        all.run_for(secs(15));
        all.on(0, async move { moved.move_to(id(1)).await.expect("it is taken") });
        all.world.set_wall(1, -by);
        rings_at(&mut all, alarm.id(), set + secs(60));
    }
}

#[test]
fn a_timer_keeps_its_time_when_a_member_with_another_clock_takes_over() {
    for by in STEPS {
        let mut all = Machines::new(&[""; 3]);
        let begun = [0, 1, 2].map(|host| {
            let like = all.node(host).host::<Alarm>("alarm").serves().standby(3).voters([0, 1, 2].map(id));
            all.begin(host, async { like.spawn().await.expect("it is a member") })
        });
        let members = begun.map(|later| all.end(&later));
        let told = members[0].clone();
        all.on(0, async move {
            told.move_to(id(2)).await.expect("it votes");
            told.tell(&()).await.expect("it is committed");
        });
        let set = all.world.now();
        all.run_for(secs(20));
        [0, 1].into_iter().for_each(|host| all.world.set_wall(host, by));
        all.crash(2);
        rings_at(&mut all, members[0].id(), set + secs(60));
    }
}

/// Ten seconds lie between its last step and its next start.
#[test]
fn between_two_runs_the_time_of_day_counts_unless_it_went_back() {
    for (by, takes) in [(0, 60), (20_000_000_000, 40), (STEPS[1], 70)] {
        let mut all = Machines::new(&[""]);
        let [first, again] = [0, 0].map(|host| all.node(host).host::<Alarm>("alarm").serves().durable());
        let alarm = all.on(0, async { first.spawn().await.expect("it is new") });
        // What happens to the clock before the step does no harm.
        all.world.set_wall(0, STEPS[0]);
        let set = all.world.now();
        all.on(0, async move {
            alarm.tell(&()).await.expect("it runs");
            alarm.stop().await.expect("it was well");
        });
        all.run_for(secs(10));
        all.world.set_wall(0, by);
        let alarm = all.on(0, async { again.spawn().await.expect("it goes on") });
        rings_at(&mut all, alarm.id(), set + secs(takes));
    }
}
