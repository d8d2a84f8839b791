//! Three members live through one story, again and again. Each time the power fails after another operation of their disks.

use std::mem;
use std::time::Duration;

use net_sdk::fold::{Fold, Folded};

use crate::common::machines::{Later, Machines, id};
use crate::common::{MS, secs};

const HOSTS: [u32; 3] = [0, 1, 2];
/// One file of the smallest size, which three records fill.
const KEEP: u64 = 64 << 10;
const RECORD: usize = 24 << 10;

/// Position and number of each record. A record is its number, again and again.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct History(Vec<(u64, u8)>);

impl Fold for History {
    type Record = u8;
    const NAME: &'static str = "history";
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, _: Duration, number: u8) -> Result<(), String> {
        self.0.push((position, number));
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<u8, String> {
        assert!(bytes == vec![bytes[0]; RECORD], "a record is torn");
        Ok(bytes[0])
    }
}

/// The story ends here, after an operation on this machine.
struct Cut(u32);

struct Story {
    all: Machines,
    /// Whether the voters are named, or only their number.
    is_named: bool,
    folds: [Option<Later<Folded<History>>>; 3],
    /// So many operations are left.
    left: u64,
    appended: u8,
    confirmed: Vec<(u64, u8)>,
}

impl Story {
    fn new(left: u64, is_named: bool) -> Self {
        let all = Machines::new(&[""; 3]);
        Self { all, is_named, folds: Default::default(), left, appended: 0, confirmed: Vec::new() }
    }

    /// Opens the log on these machines, and then the fold wherever that was not begun.
    fn open(&mut self, hosts: &[u32]) -> Result<(), Cut> {
        let is_named = self.is_named;
        self.all.open(hosts.iter().copied(), |log| {
            if is_named { log.voters(HOSTS.map(id)) } else { log.replicas(3) }.keep(KEEP).silence(450 * MS)
        });
        for host in HOSTS {
            self.until(|all| all.is_open(host))?;
            let log = self.all.log(host);
            let begin = || self.all.begin(host, async move { log.fold().await.expect("there is a state") });
            let fold = self.folds[host as usize].get_or_insert_with(begin).clone();
            self.until(|_| fold.lock().unwrap().is_some())?;
        }
        Ok(())
    }

    /// Lets the machines run, and counts their operations.
    fn until(&mut self, is_done: impl Fn(&Machines) -> bool) -> Result<(), Cut> {
        let limit = self.all.world.now() + secs(60);
        while !is_done(&self.all) {
            let world = &mut self.all.world;
            assert!(world.now() < limit, "the story stands still");
            let before = HOSTS.map(|host| world.disk_operations(host));
            world.step().unwrap();
            for host in HOSTS {
                let done = world.disk_operations(host) - before[host as usize];
                self.left = self.left.checked_sub(done).ok_or(Cut(host))?;
            }
        }
        Ok(())
    }

    /// Does some work on a machine.
    fn on<T: Send + 'static>(
        &mut self,
        host: u32,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Cut> {
        let later = self.all.begin(host, work);
        self.until(|_| later.lock().unwrap().is_some())?;
        Ok(self.all.end(&later))
    }

    fn record(&mut self) -> Vec<u8> {
        self.appended += 1;
        vec![self.appended; RECORD]
    }

    fn append(&mut self, host: u32) -> Result<(), Cut> {
        let (log, record) = (self.all.log(host), self.record());
        let position =
            self.on(host, async move { log.append(record).expect("room").await.expect("it is committed") })?;
        self.confirmed.push((position, self.appended));
        Ok(())
    }

    fn history(&mut self, host: u32) -> Result<Vec<(u64, u8)>, Cut> {
        let fold = self.folds[host as usize].as_ref().and_then(|fold| fold.lock().unwrap().clone());
        let (log, fold) = (self.all.log(host), fold.expect("it is open"));
        self.on(host, async move {
            let latest = log.latest().await.expect("there is a majority");
            fold.through(latest).await.expect("nothing is missing").0.clone()
        })
    }

    /// The log is founded, and gets its fold and its first record.
    fn found(&mut self) -> Result<(), Cut> {
        self.open(&HOSTS)?;
        self.append(1)
    }

    fn tell(&mut self) -> Result<(), Cut> {
        let left = mem::replace(&mut self.left, u64::MAX);
        self.open(&HOSTS)?;
        self.left = left;

        // The lead is handed over.
        for host in [1, 0] {
            let log = self.all.log(host);
            self.on(host, async move { log.elect(id(host)).await.expect("it leads") })?;
        }
        self.append(2)?;

        // The leader is cut off with a record that is replaced later.
        self.all.world.partition(&[0], &[1, 2], true);
        let (log, record) = (self.all.log(0), self.record());
        self.on(0, async move { drop(log.append(record).expect("room")) })?;
        self.append(1)?;
        self.all.world.partition(&[0], &[1, 2], false);
        self.append(0)?;

        // A member misses records that the others trim, and goes on from their snapshot.
        self.all.world.partition(&[2], &[0, 1], true);
        (0..20).try_for_each(|_| self.append(1))?;
        self.all.world.partition(&[2], &[0, 1], false);
        self.history(2)?;

        // A voter goes, and comes back.
        for voters in [&HOSTS[1..], &HOSTS] {
            let log = self.all.log(1);
            let voters: Vec<_> = voters.iter().copied().map(id).collect();
            self.on(1, async move { log.members(voters).await.expect("they vote") })?;
            self.append(0)?;
        }
        Ok(())
    }

    /// Afterwards all write again, and have the same records: each once, and those with a receipt where that said.
    fn survive(&mut self, hit: &[u32]) -> Result<(), Cut> {
        for &host in hit {
            self.all.crash(host);
            self.folds[host as usize] = None;
        }
        self.all.world.partition(&[0], &[1, 2], false);
        self.all.world.partition(&[1], &[2], false);
        hit.iter().for_each(|host| self.all.start(*host));
        self.left = u64::MAX;
        self.open(hit)?;
        for host in HOSTS {
            self.history(host)?;
            self.append(host)?;
        }
        let mut history = self.history(0)?;
        assert_eq!((&self.history(1)?, &self.history(2)?), (&history, &history));
        assert!(self.confirmed.iter().all(|it| history.contains(it)), "{:?}, {history:?}", self.confirmed);
        history.sort_by_key(|(_, number)| *number);
        assert!(history.is_sorted_by(|a, b| a.1 < b.1), "a record came twice: {history:?}");
        Ok(())
    }
}

/// The power fails for the machine whose operation it was; and in a second run for all. How many operations the story has, at most.
fn cut_after_every(step: usize, is_named: bool, tell: fn(&mut Story) -> Result<(), Cut>) -> u64 {
    let is_cut = |operations: u64, hits_all: bool| {
        let mut story = Story::new(operations, is_named);
        let Err(Cut(host)) = tell(&mut story) else { return false };
        let hit = if hits_all { HOSTS.to_vec() } else { vec![host] };
        println!("operation {operations}: machines {hit:?}");
        assert!(story.survive(&hit).is_ok());
        true
    };
    (0..).step_by(step).find(|n| !(is_cut(*n, false) && is_cut(*n, true))).expect("it ends")
}

#[test]
fn no_record_is_lost_to_a_power_cut_after_some_operations() {
    assert!(cut_after_every(67, true, Story::tell) > 300);
}

#[test]
#[ignore = "it takes some minutes"]
fn no_record_is_lost_to_a_power_cut_after_any_operation() {
    assert!(cut_after_every(1, true, Story::tell) > 300);
}

#[test]
fn one_log_is_founded_through_a_power_cut_after_some_operations() {
    for is_named in [true, false] {
        assert!(cut_after_every(29, is_named, Story::found) > 50);
    }
}

#[test]
#[ignore = "it takes a minute"]
fn one_log_is_founded_through_a_power_cut_after_any_operation() {
    for is_named in [true, false] {
        assert!(cut_after_every(1, is_named, Story::found) > 50);
    }
}
