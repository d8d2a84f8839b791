//! Storms of damage on some members or all, with crashes, cuts, lost disks, trimming, a fold, changes of members and recoveries. In the end all
//! append, agree on what they read, and have a whole state or know that they have none.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_proto::storage::StoreOp;
use net_sdk::fold::{Fold, Folded};
use net_sdk::log::{Entry, LogError, Start};
use net_sdk::{ReplicatedLog, rt};

use crate::common::machines::{Later, Machines, id};
use crate::common::tally::KEEP;
use crate::common::{MS, secs};
use crate::mended::{LOG, SNAPSHOTS};

const N: u32 = 4;

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Seen(Vec<(u64, u64)>);

impl Fold for Seen {
    type Record = u64;
    const NAME: &'static str = "seen";
    const VERSION: u8 = 1;
    fn apply(&mut self, at: u64, _: Duration, n: u64) -> Result<(), String> {
        self.0.push((at, n));
        Ok(())
    }
    fn decode(bytes: &[u8]) -> Result<u64, String> {
        Ok(number(bytes))
    }
}

fn number(bytes: &[u8]) -> u64 {
    std::str::from_utf8(&bytes[4..10]).unwrap().parse().unwrap()
}

struct Storm {
    all: Machines,
    rng: u64,
    keeps: Vec<bool>,
    folds: bool,
    cuts: bool,
    first: Vec<u32>,
    logs: BTreeMap<u32, Later<Result<ReplicatedLog, LogError>>>,
    states: BTreeMap<u32, Later<Result<Folded<Seen>, String>>>,
    confirmed: Arc<Mutex<BTreeMap<u64, u64>>>,
    /// Something was damaged.
    is_hit: bool,
    next: u64,
    story: Vec<String>,
}

impl Storm {
    /// SplitMix64.
    fn below(&mut self, n: u64) -> u64 {
        self.rng = self.rng.wrapping_add(0x9e3779b97f4a7c15);
        let z = (self.rng ^ self.rng >> 30).wrapping_mul(0xbf58476d1ce4e5b9);
        let z = (z ^ z >> 27).wrapping_mul(0x94d049bb133111eb);
        (z ^ z >> 31) % n
    }

    fn open(&mut self, host: u32, recover: bool) {
        let mut how = self.all.node(host).log("orders").voters(self.first.iter().map(|it| id(*it)));
        if self.keeps[host as usize] {
            how = how.keep(KEEP);
        }
        let (state, folds) = (Later::default(), self.folds);
        self.states.insert(host, state.clone());
        let log = self.all.begin(host, async move {
            let log = if recover { how.recover().await? } else { how.open().await? };
            let copy = log.clone();
            if folds {
                drop(rt::spawn(async move {
                    let found = copy.fold::<Seen>().await.map_err(|why| why.to_string());
                    *state.lock().unwrap() = Some(found);
                }));
            }
            Ok(log)
        });
        self.logs.insert(host, log);
    }

    fn log(&self, host: u32) -> Option<ReplicatedLog> {
        self.logs.get(&host)?.lock().unwrap().clone()?.ok()
    }

    fn failure(&self, host: u32) -> Option<LogError> {
        self.logs.get(&host)?.lock().unwrap().clone()?.err()
    }

    fn down(&mut self, host: u32) {
        if self.logs.remove(&host).is_some() {
            self.all.crash(host);
            self.states.remove(&host);
        }
    }

    fn up(&mut self, host: u32) {
        if !self.logs.contains_key(&host) {
            self.all.start(host);
            self.open(host, false);
        }
    }

    fn wipe(&mut self, host: u32) {
        self.down(host);
        for dir in [LOG, SNAPSHOTS, "node/net-logs/orders/folds"] {
            let disk = self.all.world.disk(host, dir);
            for file in disk.names() {
                _ = disk.hold().run(StoreOp::Remove { file });
            }
        }
    }

    fn append(&mut self, host: u32, count: u64, size: usize) -> Option<Later<()>> {
        let (log, confirmed, first) = (self.log(host)?, self.confirmed.clone(), self.next);
        self.next += count;
        Some(self.all.begin(host, async move {
            for n in first..first + count {
                let mut record = format!("rec-{n:06}").into_bytes();
                record.resize(size, b'.');
                let Ok(receipt) = log.append(record) else { return };
                if let Ok(at) = receipt.await {
                    assert!(confirmed.lock().unwrap().insert(at, n).is_none(), "position {at} twice");
                }
            }
        }))
    }

    fn wait<T>(&mut self, later: &Later<T>, most: u64) -> bool {
        for _ in 0..most * 5 {
            if later.lock().unwrap().is_some() {
                return true;
            }
            self.all.run_for(200 * MS);
        }
        false
    }

    fn damage(&mut self, host: u32, n: u64) {
        let (disk, sought) = (self.all.world.disk(host, LOG), format!("rec-{n:06}").into_bytes());
        for file in disk.names() {
            let Some(mut bytes) = disk.content(&file) else { continue };
            if let Some(at) = find(&bytes, &sought) {
                bytes[at] ^= 1;
                disk.put(&file, &bytes);
            }
        }
    }

    fn statuses(&mut self) -> String {
        let mut said = String::new();
        for host in 0..N {
            let name = |node| (0..N).find(|it| id(*it) == node).unwrap();
            said += &match self.log(host) {
                Some(log) => {
                    let it = self.all.on(host, async move { log.status() });
                    let members = Vec::from_iter(it.members.iter().map(|m| (name(m.node), m.votes, m.lag)));
                    format!(
                        "\n  {host}: leader {:?} term {} committed {} current {} damaged {:?} {members:?}",
                        it.leader.map(name),
                        it.term,
                        it.committed,
                        it.is_current,
                        it.damaged
                    )
                }
                None => format!("\n  {host}: not open {:?}", self.failure(host)),
            };
        }
        said
    }

    /// All are up, and each has appended. `Ok(false)`: too many copies are too damaged to go on.
    fn heal(&mut self) -> Result<bool, String> {
        (0..N).for_each(|host| self.up(host));
        self.all.run_for(secs(1));
        let failed = Vec::from_iter((0..N).filter(|host| self.failure(*host).is_some()));
        if let Some(&first) = failed.first() {
            self.story.push(format!("{failed:?} fail: {:?}", self.failure(first)));
            self.all.run_for(secs(4));
            let is_led = (0..N).any(|host| {
                let Some(log) = self.log(host) else { return false };
                self.all.on(host, async move { rt::timeout(secs(2), log.latest()).await.is_ok() })
            });
            if is_led {
                failed.iter().for_each(|host| self.wipe(*host));
            } else {
                (0..N).for_each(|it| if it == first { self.down(it) } else { self.wipe(it) });
                self.first = vec![first];
                self.all.start(first);
                self.open(first, true);
                let later = self.logs[&first].clone();
                if !self.wait(&later, 60) || self.failure(first).is_some() {
                    return Err(format!("no recovery of a damaged copy{}", self.statuses()));
                }
                let last = self.log(first).unwrap().last();
                self.confirmed.lock().unwrap().retain(|at, _| *at <= last);
                self.story.push(format!("{first} is recovered at {last}"));
            }
            (0..N).for_each(|host| self.up(host));
        }
        for host in 0..N {
            let later = self.logs[&host].clone();
            if !self.wait(&later, 100) {
                return Err(format!("{host} does not open{}", self.statuses()));
            }
            let Some(later) = self.append(host, 1, 20) else { return Ok(false) };
            if !self.wait(&later, 100) {
                return Err(format!("{host} does not append{}", self.statuses()));
            }
        }
        Ok(true)
    }

    fn run(&mut self) -> Result<(), String> {
        (0..N).for_each(|host| self.open(host, false));
        self.heal()?;
        self.all.run_for(secs(2));
        for _ in 0..18 {
            let host = self.below(N.into()) as u32;
            let said = match self.below(if self.cuts { 20 } else { 16 }) {
                16.. => {
                    // What it appends meanwhile is replaced, or it misses what the others trim.
                    let others = Vec::from_iter((0..N).filter(|it| *it != host));
                    self.all.world.partition(&[host], &others, true);
                    self.append(host, 3, 3000);
                    if let Some(later) = self.append((host + 1) % N, 50, 8000) {
                        self.wait(&later, 5);
                    }
                    self.all.world.partition(&[host], &others, false);
                    format!("{host} was cut off, up to {}", self.next)
                }
                0..=4 => {
                    let (count, size) = (1 + self.below(25), [20, 3000, 8000, 8000][self.below(4) as usize]);
                    if let Some(later) = self.append(host, count, size) {
                        self.wait(&later, 3);
                    }
                    format!("{host} appends {count} of {size} up to {}", self.next)
                }
                5..=7 => {
                    let n = self.below(self.next.saturating_sub(6).max(1));
                    let mask = if self.below(3) > 0 { 15 } else { self.below(16) };
                    self.is_hit = true;
                    self.all.run_for(1500 * MS);
                    for host in (0..N).filter(|it| mask >> it & 1 == 1) {
                        let was_up = self.logs.contains_key(&host);
                        self.down(host);
                        self.damage(host, n);
                        if was_up {
                            self.up(host);
                        }
                    }
                    format!("record {n} is damaged on {mask:04b}")
                }
                8 | 9 if self.logs.len() > 2 && host > 0 => {
                    self.down(host);
                    format!("{host} crashes")
                }
                8..=10 => {
                    self.up(host);
                    format!("{host} is up")
                }
                11 => {
                    let mask = 1 + self.below(15);
                    if let Some(log) = self.log(host) {
                        let voters = Vec::from_iter((0..N).filter(|it| mask >> it & 1 == 1).map(id));
                        let later = self.all.begin(host, async move { log.members(voters).await });
                        self.wait(&later, 2);
                    }
                    format!("{host} names {mask:04b}")
                }
                12 => {
                    if let Some(log) = self.log(host) {
                        self.all.begin(host, async move { rt::timeout(secs(3), log.elect(id(host))).await });
                    }
                    format!("{host} is elected")
                }
                13 | 14 => {
                    if !self.heal()? {
                        return Ok(());
                    }
                    self.all.run_for(secs(2));
                    let log = self.log(host).unwrap();
                    let voters = Vec::from_iter(self.all.on(host, async move { log.status() }).voters());
                    if voters.len() < 3 && voters.contains(&id(host)) {
                        continue;
                    }
                    self.wipe(host);
                    self.up(host);
                    let time = self.below(150) as u32 * MS;
                    self.all.run_for(time);
                    if self.below(2) == 0 {
                        self.down(host);
                    } else if !self.heal()? {
                        return Ok(());
                    }
                    format!("{host} is wiped")
                }
                _ => {
                    if !self.heal()? {
                        return Ok(());
                    }
                    self.all.run_for(secs(6));
                    (0..N).for_each(|it| if it == host { self.down(it) } else { self.wipe(it) });
                    // The newest mark `replica`, or none.
                    let disk = self.all.world.disk(host, LOG);
                    let file = disk.names().into_iter().filter(|it| it.starts_with('0')).max().unwrap();
                    let mut bytes = disk.content(&file).unwrap();
                    let own = id(host).0;
                    let at = bytes.windows(32).rposition(|it| it == own).filter(|_| self.below(3) > 0);
                    if let Some(at) = at {
                        bytes[at] ^= 1;
                        disk.put(&file, &bytes);
                        self.is_hit = true;
                    }
                    self.story.push(format!("{host} is recovered, mark at {at:?}"));
                    self.first = vec![host];
                    self.all.start(host);
                    self.open(host, true);
                    let later = self.logs[&host].clone();
                    if !self.wait(&later, 60) || self.failure(host).is_some() {
                        return Err(format!("no recovery{}", self.statuses()));
                    }
                    if !self.heal()? {
                        return Ok(());
                    }
                    "all are back".into()
                }
            };
            self.story.push(said);
            let time = self.below(1200) as u32 * MS;
            self.all.run_for(time);
        }
        if !self.heal()? {
            return Ok(());
        }
        self.all.run_for(secs(3));
        let confirmed = self.confirmed.lock().unwrap().clone();
        let last = *confirmed.keys().last().unwrap();
        let (mut seen, mut read) = (BTreeMap::new(), Vec::new());
        for host in 0..N {
            let log = self.log(host).unwrap();
            let later = self.all.begin(host, async move {
                let (mut tail, mut next, mut found) = (log.tail(Start::At(1)), 1, BTreeMap::new());
                while next <= last {
                    next = match tail.next().await.map_err(|why| why.to_string())? {
                        Entry::Record(it) => {
                            assert!(it.position >= next);
                            found.insert(it.position, number(&it.value));
                            it.position + 1
                        }
                        Entry::Lost { positions, .. } => positions.end,
                    };
                }
                Ok::<_, String>(found)
            });
            if !self.wait(&later, 100) {
                return Err(format!("the reader at {host} stands{}", self.statuses()));
            }
            let found = self.all.end(&later)?;
            for (at, n) in &found {
                if confirmed.get(at).is_some_and(|it| it != n) || *seen.entry(*n).or_insert(*at) != *at {
                    return Err(format!("{host} has {n} at {at}"));
                }
            }
            read.push(found);
        }
        if !self.keeps.contains(&true) {
            for host in 1..N as usize {
                if read[host] != read[0] {
                    let differ =
                        Vec::from_iter(seen.values().filter(|at| read[0].get(at) != read[host].get(at)));
                    return Err(format!("0 and {host} differ at {differ:?}{}", self.statuses()));
                }
            }
        }
        for host in (0..N).filter(|_| self.folds).collect::<Vec<_>>() {
            let later = self.states[&host].clone();
            if !self.wait(&later, 100) {
                return Err(format!("the fold at {host} does not open{}", self.statuses()));
            }
            let state = self.all.end(&later);
            let later = self.all.begin(host, async move {
                state?.through(last).await.map(|it| Seen::clone(&it).0).map_err(|why| why.to_string())
            });
            if !self.wait(&later, 100) {
                return Err(format!("the fold at {host} stands{}", self.statuses()));
            }
            match self.all.end(&later) {
                Ok(state) => {
                    if let Some(it) = confirmed.iter().find(|(at, n)| !state.contains(&(**at, **n))) {
                        return Err(format!("the fold at {host} lacks {it:?}"));
                    }
                }
                Err(why) if self.is_hit && why.contains("are needed") => {}
                Err(why) => return Err(format!("the fold at {host}: {why}")),
            }
        }
        Ok(())
    }
}

fn find(bytes: &[u8], sought: &[u8]) -> Option<usize> {
    (0..bytes.len().saturating_sub(sought.len()))
        .find(|at| bytes[*at] == sought[0] && bytes[*at..].starts_with(sought))
}

fn storm(seed: u64) {
    let all = Machines::seeded(seed, &[""; N as usize], |a, b| (1 + (seed as u32 % 3) * (a + b) * 2) * MS);
    let (keeps, folds, first, logs, states, confirmed, is_hit, next, story) = Default::default();
    let (rng, cuts) = (seed << 20, seed % 2 == 1);
    let mut it = Storm { all, rng, keeps, folds, cuts, first, logs, states, confirmed, is_hit, next, story };
    let mask = if it.below(3) == 0 { 0 } else { it.below(16) };
    it.keeps = (0..N).map(|host| mask >> host & 1 == 1).collect();
    (it.folds, it.first) = (it.below(3) > 0, (0..[1, 2, 3, 3][it.below(4) as usize]).collect());
    it.story.push(format!("{:?} trim, {:?} vote, folds: {}", it.keeps, it.first, it.folds));
    if let Err(why) = it.run() {
        panic!("seed {seed}: {why}\n{}", it.story.join("; "));
    }
}

#[test]
fn members_outlast_storms_of_damage() {
    (0..2).for_each(storm);
}

#[test]
#[ignore = "takes some minutes"]
fn members_outlast_many_storms_of_damage() {
    (2..100).for_each(storm);
}
