//! What an operator can do: install a machine, switch it on and off, handle its files, and call a member from a node without a copy.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::sync::mpsc::channel;

use net_proto::identity::EntityId;
use net_proto::time::Duration;
use net_sdk::log::{Status, WhenFull};
use net_sdk::{Mesh, RemoteLog, rt};

use super::book::{Machine, Report, Setup, Shared, Uses};
use super::program::{LARGE, LOG};
use super::{DESK, MACHINES};
use crate::LinkConfig;
use crate::disk::Disk;
use crate::grammar::work::{Verdict, ms};
use crate::keyed::Rng;
use crate::plan::{DiskFault, Fault, Nodes, What};
use crate::run::Failure;
use crate::world::World;

/// Nothing that the operator waits for takes longer, whatever faults come in between.
pub(super) const PATIENCE: Duration = ms(90_000);
/// Bytes that a member keeps at least, which is one file; some keep more, in larger files.
pub(super) const KEEP: u64 = 64 << 10;
const ZONES: [&str; 5] = ["@eu/1", "@eu/1", "@eu/2", "@us/1", "@us/2"];
/// The folders of a copy.
pub(super) const RECORDS: &str = "";
pub(super) const SNAPSHOTS: &str = "/snapshots";
pub(super) const STATE: &str = "/fold-ledger";

/// The content of each file of a copy, by its folder and its name.
pub(super) type Backup = BTreeMap<(&'static str, String), Vec<u8>>;
pub(super) type Outcome<T = ()> = Result<T, Failure>;

pub(super) struct Operator {
    pub world: World,
    pub book: Shared,
    pub rng: Rng,
    pub uses: Uses,
    /// What all links are like.
    pub link: LinkConfig,
    /// The machines that are to have the log.
    pub members: Vec<u32>,
    pub preferred: Option<u32>,
    /// The number of the log, and backups of it.
    pub log: Option<u64>,
    pub backups: Vec<Backup>,
    /// The file of records in which it was last recovered.
    pub recovered_in: Option<String>,
}

impl Operator {
    pub fn new(world: World, book: Shared, rng: Rng, link: LinkConfig) -> Self {
        let uses = book.open().uses;
        let (members, preferred, log, backups, recovered_in) = Default::default();
        Self { world, book, rng, uses, link, members, preferred, log, backups, recovered_in }
    }

    /// For the report of a failure.
    pub fn notes(&self, what: impl Display) {
        self.book.open().diary.push(format!("{:8.3} s {what}", self.world.now().as_secs_f64()));
    }

    pub fn judge(&mut self, verdict: Verdict) -> Outcome {
        if let Err(what) = verdict {
            self.world.fail(None, what);
        }
        self.world.run_for(Duration::ZERO)
    }

    /// Waits until the rule holds, and else fails with its last word.
    pub fn until(&mut self, rule: impl Fn(&Self) -> Verdict) -> Outcome {
        let end = self.world.now() + PATIENCE;
        while rule(self).is_err() && self.world.now() < end {
            self.world.run_for(ms(50))?;
        }
        self.judge(rule(self).map_err(|what| format!("{what}, after {PATIENCE:?}")))
    }

    pub const fn tosses(&mut self) -> bool {
        self.rng.chance(500_000)
    }

    pub fn any<T: Clone>(&mut self, of: &[T]) -> Option<T> {
        of.get(self.rng.below(of.len() as u64) as usize).cloned()
    }

    /// The members, in any order.
    pub fn shuffled(&mut self) -> Vec<u32> {
        let mut all = self.members.clone();
        all.sort_by_cached_key(|_| self.rng.u64());
        all
    }

    // --- what the members report

    pub fn setup(&self, node: u32) -> Setup {
        self.book.of(node, |it| it.setup)
    }

    pub fn status(&self, node: u32) -> Option<Status> {
        self.book.of(node, |it| it.report.status.clone()).filter(|_| self.world.is_up(node))
    }

    /// That of the member which has come furthest.
    pub fn newest(&self) -> Status {
        let all = self.members.iter().filter_map(|node| self.book.of(*node, |it| it.report.status.clone()));
        all.max_by_key(|it| (it.term, it.committed)).unwrap_or_default()
    }

    pub fn machines(&self, ids: impl Iterator<Item = EntityId>) -> Vec<u32> {
        let ids: Vec<EntityId> = ids.collect();
        (DESK + 1..MACHINES).filter(|node| ids.contains(&self.book.id(*node))).collect()
    }

    pub fn voters(&self) -> Vec<u32> {
        self.machines(self.newest().voters())
    }

    /// Whether the log goes on without this member.
    pub fn can_spare(&self, node: u32) -> bool {
        let voters = self.voters();
        voters.len() >= 3 || !voters.contains(&node)
    }

    // --- machines

    /// Sets a spare machine up as a new member, if there is one.
    pub fn installs(&mut self) -> Option<u32> {
        let node = (DESK + 1..MACHINES).find(|node| !self.members.contains(node))?;
        let is_founder = self.log.is_none();
        let (number, version) = {
            let mut book = self.book.open();
            (book.number(), book.kind)
        };
        let setup = Setup {
            identity: number,
            dir: number,
            zone: self.any(&ZONES)?,
            is_learner: !is_founder && self.rng.chance(200_000),
            is_near: self.uses.is_near && self.tosses() || self.uses.is_beside && is_founder,
            is_bare: self.members.iter().all(|it| !self.setup(*it).is_bare)
                && self.members.len() >= 2
                && self.rng.chance(250_000),
            version,
            ..Setup::default()
        };
        self.book.of(node, |it| *it = Machine { setup, ..Machine::default() });
        let id = self.book.id(node);
        self.book.of(node, |it| it.id = Some(id));
        self.members.push(node);
        self.configures(node);
        Some(node)
    }

    /// Decides anew how much a member keeps from its next start on, and what it does when its disk is full.
    pub fn configures(&mut self, node: u32) {
        let keep = (self.uses.trims && self.rng.chance(800_000))
            .then(|| KEEP * [1, 1, 2, 2, 6][self.rng.below(5) as usize]);
        let when_full = match self.rng.below(3) {
            0 if keep.is_some() => WhenFull::Trim,
            1 => WhenFull::Wait,
            _ => WhenFull::StepAside,
        };
        self.book.of(node, |it| (it.setup.keep, it.setup.when_full) = (keep, when_full));
    }

    pub fn starts(&mut self, node: u32) {
        let Setup { dir, version, keep, opening, .. } = self.setup(node);
        self.notes(format!(
            "  starts {node}: directory {dir}, version {version}, keep {keep:?}, {opening:?}"
        ));
        self.book.of(node, |it| it.is_on = true);
    }

    /// Only its program, or its power, which may tear writes.
    pub fn kills(&mut self, node: u32) -> Outcome {
        let disk = if self.tosses() { DiskFault::Powered } else { DiskFault::Torn(500_000) };
        self.notes(format!("  kills {node}: {disk:?}"));
        self.world.schedule_fault(Fault::new(Duration::ZERO, ms(1), What::Disk(node, disk)));
        self.world.schedule_fault(Fault::new(Duration::ZERO, ms(2), What::Crash(node)));
        self.world.run_for(ms(1))?;
        self.book.of(node, |it| (it.is_on, it.report) = (false, Report::default()));
        Ok(())
    }

    /// Kills it, or has it close all and shut down.
    pub fn stops(&mut self, node: u32) -> Outcome {
        if self.tosses() {
            return self.kills(node);
        }
        self.notes(format!("  shuts {node} down"));
        self.book.of(node, |it| it.is_on = false);
        self.until(|op| {
            holds(!op.book.of(node, |it| it.report.is_running), || format!("closed: {node} still runs"))
        })
    }

    /// From now on, for so long.
    pub fn cuts_off(&mut self, node: u32, time: Duration) {
        self.notes(format!("  cuts {node} off for {time:?}"));
        let others = Nodes::of((0..MACHINES).filter(|it| *it != node));
        self.world.schedule_fault(Fault::new(
            Duration::ZERO,
            time,
            What::partition(Nodes::one(node), others),
        ));
    }

    /// Has the members append more than most of those keep that trim.
    pub fn floods(&mut self) -> Outcome {
        self.notes("  floods the log");
        self.book.open().flood = if self.uses.trims { 5 * KEEP / LARGE as u64 } else { 3 };
        self.until(|op| {
            holds(op.book.open().flood == 0, || "available: too few records are confirmed".into())
        })
    }

    // --- files

    pub fn folder(&self, node: u32, which: &str) -> Disk {
        self.world.disk(node, format!("{}/net-logs/{LOG}{which}", self.setup(node).dir))
    }

    /// The names in a folder, in order.
    pub fn files(&self, node: u32, which: &str) -> Vec<String> {
        self.folder(node, which).names()
    }

    /// All files at one moment, as a snapshot of the machine has them.
    pub fn backs_up(&self, node: u32) -> Backup {
        let mut backup = Backup::new();
        for which in [RECORDS, SNAPSHOTS, STATE] {
            for name in self.files(node, which) {
                backup.extend(self.folder(node, which).content(&name).map(|bytes| ((which, name), bytes)));
            }
        }
        backup
    }

    /// A machine that is off gets another disk, with only these files.
    pub fn replaces_disk(&mut self, node: u32, backup: &Backup) {
        let dir = self.book.open().number();
        self.book.of(node, |it| {
            *it = Machine { setup: Setup { dir, ..it.setup }, id: it.id, ..Machine::default() };
        });
        backup.iter().for_each(|((which, name), bytes)| self.folder(node, which).put(name, bytes));
    }

    // --- calls

    /// Does something on the operator's own node.
    pub fn at_desk<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        what: &str,
        work: impl FnOnce(Mesh) -> F,
    ) -> Outcome<T> {
        let ((sender, receiver), mut found) = (channel(), None);
        let desk = self.book.open().desk.clone();
        let work = work(desk.expect("it has started before all others"));
        self.world.start_task(DESK, |runtime| rt::enter(runtime, async move { _ = sender.send(work.await) }));
        self.world.eventually(2 * PATIENCE, what, |_| {
            found = receiver.try_recv().ok();
            found.is_some()
        })?;
        Ok(found.expect("the wait has ended with it"))
    }

    /// One call of a member.
    pub fn calls<T: Send + 'static, E: Debug, F>(
        &mut self,
        node: u32,
        call: impl FnOnce(RemoteLog) -> F + Send + 'static,
    ) -> Outcome<Result<T, String>>
    where
        F: IntoFuture<Output = Result<T, E>, IntoFuture: Send> + Send,
    {
        let id = self.book.id(node);
        self.at_desk("asked: that a call ends", |mesh| async move {
            let peer = mesh.connect(id).await.map_err(|error| error.to_string())?;
            call(peer.log(LOG)).await.map_err(|error| format!("{error:?}"))
        })
    }

    /// Calls any of the members that run, again and again until one says `Ok`.
    pub fn insists<T: Send + 'static, E: Debug, F>(
        &mut self,
        what: &str,
        call: impl Fn(RemoteLog) -> F + Clone + Send + 'static,
    ) -> Outcome<T>
    where
        F: IntoFuture<Output = Result<T, E>, IntoFuture: Send> + Send,
    {
        let end = self.world.now() + PATIENCE;
        loop {
            let node = self.shuffled().into_iter().find(|node| self.status(*node).is_some());
            self.notes(format!("  asks {node:?} {what}"));
            let answer = match node {
                Some(node) => self.calls(node, call.clone())?,
                None => Err("nobody has the log open".into()),
            };
            match answer {
                Ok(answer) => return Ok(answer),
                Err(_) if self.world.now() < end => self.world.run_for(ms(1_000))?,
                Err(error) => self.judge(Err(format!("asked: in vain {what}: {error}")))?,
            }
        }
    }

    /// These are to vote from now on.
    pub fn names(&mut self, voters: Vec<u32>) -> Outcome {
        let ids: Vec<EntityId> = voters.iter().map(|node| self.book.id(*node)).collect();
        let keeps_all = |node: &&u32| {
            let Setup { keep, when_full, .. } = self.setup(**node);
            keep.is_none() && when_full != WhenFull::Trim
        };
        let archives = || self.members.iter().filter(keeps_all).map(|node| voters.contains(node));
        // One that has trimmed before may lack records that a member without a vote has. The call says so, and the voters are changed.
        let may_lack = self.uses.trims && archives().any(|votes| votes) && archives().any(|votes| !votes);
        let status = self.insists(&format!("for the voters {voters:?}"), move |log| {
            let call = log.members(ids.clone());
            async move {
                match call.await {
                    Err(error) if may_lack && error.to_string().contains("all old records") => {
                        log.status().await
                    }
                    answer => answer,
                }
            }
        })?;
        let now = self.machines(status.voters());
        let is_so = now.len() == voters.len() && now.iter().all(|node| voters.contains(node));
        self.judge(holds(is_so, || format!("asked: {voters:?} are said to vote, and {now:?} do")))?;
        self.preferred.take_if(|node| !voters.contains(node));
        self.book.open().named = Some(now);
        Ok(())
    }
}

pub(super) fn holds(is_so: bool, or_else: impl FnOnce() -> String) -> Verdict {
    is_so.then_some(()).ok_or_else(or_else)
}
