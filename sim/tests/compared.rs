//! The members of a replicated log compare their states.

use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::fold::Verdict::{Closed, Different, Reordered, Same, Unknown, Version};
use net_sdk::fold::{Fold, Verdict};
use net_sdk::rt;
use net_sim::disk::Disk;

use crate::common::machines::{Machines, id};
use crate::common::tally::KEEP;
use crate::common::{MS, secs, warnings};
use crate::lifetime::{First, LOG, Second, Stock, open, restart, three, write};

/// What a machine finds of the others, in their order.
fn compare(all: &mut Machines, host: u32, fold: &'static str) -> Vec<Verdict> {
    let log = all.log(host);
    let mut verdicts = all.on(host, async move { log.compare(fold).await.expect("it is open") });
    verdicts.sort_by_key(|(member, _)| (0..9).find(|host| id(*host) == *member));
    verdicts.into_iter().map(|(_, verdict)| verdict).collect()
}

/// The programs 1 and 2 have a flaw each.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct List<const PROGRAM: u8>(Vec<u32>);

impl<const PROGRAM: u8> Fold for List<PROGRAM> {
    type Record = u32;
    const NAME: &'static str = "list";
    const VERSION: u8 = 1;
    fn apply(&mut self, _: u64, _: Duration, number: u32) -> Result<(), String> {
        match (PROGRAM, number) {
            _ if number.is_multiple_of(7) => return Err("not this one".into()),
            (1, 5) => self.0.insert(0, number),
            (2, 5) => self.0.push(6),
            _ => self.0.push(number),
        }
        Ok(())
    }
}

#[test]
fn states_are_compared_at_one_position_while_the_log_goes_on_and_at_rest() {
    let mut all = Machines::apart(&[""; 5], |_, far| (1 + 10 * far) * MS);
    all.open(0..5, |log| log.voters([0, 1, 2].map(id)));
    let [list, _far] = [0, 4].map(|host| open::<List<0>>(&mut all, host).unwrap());
    let _flawed = (open::<List<1>>(&mut all, 1).unwrap(), open::<List<2>>(&mut all, 2).unwrap());
    let writer = list.clone();
    let writing = all.begin(0, async move {
        for number in 0..600 {
            writer.append(&number).expect("room");
            rt::sleep(5 * MS).await;
        }
    });
    all.run_for(secs(1));
    let check = |all: &mut Machines| {
        assert_eq!(compare(all, 0, "list"), [Reordered, Different, Closed, Same]);
        assert_eq!(compare(all, 4, "list"), [Same, Reordered, Different, Closed]);
    };
    (0..3).for_each(|_| check(&mut all));
    assert!(writing.lock().unwrap().is_none());
    all.end(&writing);
    // The log ends with a record that no reader sees.
    let log = all.log(3);
    assert_eq!(all.on(3, async move { log.latest().await.and(Ok(log.compare("list").await)) }), Ok(None));
    check(&mut all);

    all.crash(4);
    all.run_for(secs(5));
    let said = warnings::with("the state", || {
        assert_eq!(compare(&mut all, 0, "list"), [Reordered, Different, Closed])
    });
    assert_eq!(said.len(), 2);
}

#[test]
fn a_member_that_lags_or_is_away_does_not_differ_and_a_comparison_ends_with_its_fold() {
    let (mut all, [first, _second, _third]) = three();
    all.world.disk(2, LOG).stall();
    write(&mut all, 1, 1);
    assert!(matches!(compare(&mut all, 0, "stock")[..], [Same, Unknown(_)]));
    let log = all.log(2);
    let behind = all.begin(2, async move { log.compare("stock").await.unwrap() });
    all.run_for(secs(60));
    assert!(matches!(all.end(&behind)[..], [(_, Unknown(_)), (_, Unknown(_))]));

    let log = all.log(0);
    let waiting = all.begin(0, async move { log.compare("stock").await });
    all.run_for(secs(1));
    drop(first);
    assert_eq!(all.end(&waiting), None);

    all.crash(2);
    assert!(matches!(compare(&mut all, 1, "stock")[..], [Closed, Unknown(_)]));
}

fn copy(from: &Disk, to: &Disk) {
    to.names().into_iter().for_each(|file| _ = to.hold().run(StoreOp::Remove { file }));
    from.names().iter().for_each(|name| to.put(name, &from.content(name).expect("it is there")));
}

#[test]
fn an_update_that_leaves_states_different_is_reported_and_the_guide_repairs_it() {
    let (mut all, _old) = three();
    let errors = |all: &mut Machines| warnings::with("the state differs", || all.run_for(secs(15))).len();
    let new = restart::<Second>(&mut all, 2).unwrap();
    write(&mut all, 1, 1_000);
    assert_eq!((errors(&mut all), compare(&mut all, 0, "stock")), (0, vec![Same, Version(2)]));
    all.on(2, async move { new.close().await });
    let _back = restart::<Stock<1, 2>>(&mut all, 2).unwrap();
    assert_eq!((errors(&mut all), compare(&mut all, 0, "stock")), (2, vec![Same, Different]));

    let vote = |all: &mut Machines, count| {
        let log = all.log(0);
        all.on(0, async move { log.members((0..count).map(id)).await.unwrap() });
    };
    vote(&mut all, 2);
    all.crash(2);
    for folder in ["", "/snapshots", "/fold-stock"].map(|within| format!("{LOG}{within}")) {
        copy(&all.world.disk(0, &folder), &all.world.disk(2, &folder));
    }
    all.start(2);
    let restoring = all.node(2).log("orders").keep(KEEP);
    let _right = all.on(2, async { restoring.restore().await.unwrap().fold::<First>().await.unwrap() });
    vote(&mut all, 3);
    assert_eq!(compare(&mut all, 0, "stock"), [Same, Same]);
}

#[test]
fn the_first_member_of_an_update_waits_for_those_that_have_no_snapshot() {
    let mut all = Machines::new(&[""; 2]);
    all.open(0..2, |log| log.replicas(2));
    write(&mut all, 1, 1_000);
    let [old, _other] = [0, 1].map(|host| open::<First>(&mut all, host).unwrap());
    all.on(0, async move { old.close().await });
    let _first = open::<Second>(&mut all, 0).unwrap();
    all.run_for(secs(40));
    all.crash(1);
    all.start(1);
    all.open([1], |log| log);
    let _second = open::<Flawed>(&mut all, 1).unwrap();
    assert_eq!(warnings::with("the state differs", || all.run_for(secs(200))).len(), 1);
}

/// It says that it is [`Second`], and applies nothing.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Flawed(u64);

impl Fold for Flawed {
    type Record = <Second as Fold>::Record;
    const NAME: &'static str = Second::NAME;
    const VERSION: u8 = Second::VERSION;
    fn apply(&mut self, _: u64, _: Duration, _: Self::Record) -> Result<(), String> {
        Ok(())
    }
}

#[test]
fn comparisons_take_turns_and_one_that_is_given_up_has_none() {
    let (mut all, _folds) = three();
    all.world.disk(2, LOG).stall();
    write(&mut all, 1, 1);
    let mesh = all.node(3);
    all.begin(3, async move {
        let log = mesh.connect(id(0)).await.unwrap().log("orders");
        rt::timeout(secs(20), log.compare("stock").within(secs(600))).await.unwrap_err()
    });
    all.run_for(secs(1));
    let before = all.world.now();
    compare(&mut all, 0, "stock");
    assert!((78..82).contains(&(all.world.now() - before).as_secs()));
}
