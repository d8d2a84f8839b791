//! A group under random faults and orders: afterwards as many replicas run as are wanted, and behind a stop none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use net_sdk::daemon::{Cx, Daemon, Event, Health, Host};
use net_sim::keyed::mix;
use serde::{Deserialize, Serialize};

use crate::common::machines::Machines;
use crate::common::{MS, secs};

const HOSTS: u32 = 5;
const WANTED: usize = 3;

#[derive(Default, Serialize, Deserialize)]
struct Worker;

impl Daemon for Worker {
    fn handle(&mut self, _: &mut Cx, _: Event) {}
}

struct Storm {
    all: Machines,
    draw: u64,
    hosts: BTreeMap<u32, Arc<Host>>,
    leaving: BTreeSet<u32>,
    cuts: Vec<(Vec<u32>, Vec<u32>)>,
    notes: Vec<String>,
}

impl Storm {
    fn below(&mut self, n: u32) -> u32 {
        self.draw = mix(self.draw.wrapping_add(1));
        (self.draw % u64::from(n)) as u32
    }

    fn host(&mut self, place: u32) {
        let hosting = self.all.node(place).hosts::<Worker>();
        let host = self.all.on(place, async { hosting.await.expect("it hosts") });
        self.hosts.insert(place, Arc::new(host));
    }

    fn restart(&mut self, place: u32) {
        self.all.crash(place);
        self.leaving.remove(&place);
        self.all.start(place);
        self.host(place);
    }

    fn mend(&mut self) {
        for (left, right) in std::mem::take(&mut self.cuts) {
            self.all.world.partition(&left, &right, false);
        }
    }

    fn faults(&mut self, count: u32) {
        for _ in 0..count {
            let (place, what) = (1 + self.below(HOSTS), self.below(10));
            let host = self.hosts[&place].clone();
            self.notes.push(format!("{what}@{place}"));
            match what {
                0 if self.cuts.is_empty() => self.restart(place),
                1 | 2 => {
                    let bits = self.below(64) | 1;
                    let (left, right): (Vec<u32>, _) = (0..=HOSTS).partition(|it| bits >> it & 1 == 1);
                    self.all.world.partition(&left, &right, true);
                    self.cuts.push((left, right));
                }
                3 | 4 => self.mend(),
                5 => {
                    self.leaving.insert(place);
                    self.all.begin(place, async move { _ = host.leave().await });
                }
                6..=9 => {
                    self.all.begin(place, async move {
                        for it in host.daemons() {
                            _ = if what == 9 { it.stop().await } else { it.move_away().await.map(drop) };
                        }
                    });
                }
                _ => {}
            }
            let most = [10, 40, 200, 2000, 15_000][self.below(5) as usize];
            let pause = self.below(most) * MS;
            self.all.run_for(pause);
        }
    }

    fn running(&self) -> usize {
        self.hosts.values().map(|host| host.daemons().len()).sum()
    }

    fn settle(&mut self, is: impl Fn(&Self) -> bool) -> bool {
        self.mend();
        let mut calm = 0;
        for _ in 0..150 {
            self.all.run_for(secs(1));
            calm = if is(self) { calm + 1 } else { 0 };
            if calm == 15 {
                return true;
            }
        }
        false
    }
}

#[test]
fn as_many_run_as_are_wanted_whatever_has_happened() {
    net_sim::check::once_each("as_many_run_as_are_wanted_whatever_has_happened", 2, |s| {
        let seed = s.seed();
        let delay = move |a, b| (1 + mix(seed ^ u64::from(a * 9 + b)) % 20) as u32 * MS;
        let all = Machines::seeded(seed, &[""; HOSTS as usize + 1], delay);
        let (hosts, leaving, cuts, notes) = Default::default();
        let mut it = Storm { all, draw: mix(seed), hosts, leaving, cuts, notes };
        (1..=HOSTS).for_each(|place| it.host(place));
        let like = it.all.node(0).host::<Worker>("pool").serves();
        let group = it.all.on(0, async { like.replicas(WANTED).await.expect("it is kept") });
        it.faults(25);
        it.mend();
        it.leaving.clone().into_iter().for_each(|place| it.restart(place));
        let is_kept = it.settle(|it| it.running() == WANTED && group.health() == Health::Healthy);
        let said = format!("{} run, {:?}, {:?}", it.running(), group.health(), group.trouble());
        it.faults(5);
        it.all.begin(0, group.stop());
        it.faults(5);
        let is_stopped = it.settle(|it| it.running() == 0);
        assert!(
            is_kept && is_stopped,
            "kept {is_kept} ({said}), stopped {is_stopped}: {}",
            it.notes.join(" ")
        );
        Ok(())
    });
}
