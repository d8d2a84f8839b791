//! The counter with which `docs/REPLICATION.md` begins.

use std::time::Duration;

use net_sdk::fold::{Fold, Folded};

use crate::common::machines::Machines;

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl Fold for Counter {
    type Record = u64;
    const NAME: &'static str = "counter";
    const VERSION: u8 = 1;
    fn apply(&mut self, _: u64, _: Duration, more: u64) -> Result<(), String> {
        self.0.checked_add(more).map(|sum| self.0 = sum).ok_or_else(|| "it is too large".into())
    }
}

fn open(all: &mut Machines, host: u32) -> Folded<Counter> {
    let log = all.log(host);
    all.on(host, async move { log.fold::<Counter>().await.expect("there is a state") })
}

fn count(all: &mut Machines, host: u32, counter: Folded<Counter>) -> u64 {
    all.on(host, async move {
        let position = counter.append(&1).expect("room").await.expect("it is committed");
        counter.after(position).await.expect("it is applied").0
    })
}

#[test]
fn a_counter_goes_on_without_any_one_of_its_three_nodes() {
    for lost in 0..3 {
        let mut all = Machines::new(&[""; 3]);
        all.open(0..3, |log| log.replicas(3));
        let counters = [0, 1, 2].map(|host| open(&mut all, host));
        let at = |all: &mut Machines, host: u32| count(all, host, counters[host as usize].clone());
        assert_eq!([0, 1, 2].map(|host| at(&mut all, host)), [1, 2, 3]);
        all.crash(lost);
        assert_eq!([1, 2].map(|next| at(&mut all, (lost + next) % 3)), [4, 5], "without {lost}");
        all.start(lost);
        all.open([lost], |log| log.replicas(3));
        let counter = open(&mut all, lost);
        assert_eq!(count(&mut all, lost, counter), 6, "{lost} is back");
    }
}
