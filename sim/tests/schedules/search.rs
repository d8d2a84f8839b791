//! One run of the search: a log is founded, takes random steps amid faults, and has to heal.

use std::time::Duration;

use net_proto::replica::{Opening, REACHED, Replicated, Voters, Wish};
use net_sim::check::caught;
use net_sim::{Failure, sometimes};

use super::cluster::{Append, Cluster, Crash, note};
use super::folder::{Ailment, BEHIND_HEADER, Removals};
use super::member::{Backup, FILE, id};
use super::rules::rule;
use super::setup::{Loss, Setup, Wear};

const STEPS_PER_RUN: usize = 4_000;
/// Far more than any back-off.
const TIME_TO_HEAL: Duration = Duration::from_secs(400);
/// So many of the newest files of a copy are never damaged: they have its marks, without which it refuses to run.
const SPARED_FILES: usize = 3;
/// Nor is a file that ends fewer positions than these before what its member has shown.
const SPARED_RECORDS: u64 = 30;

#[derive(Clone, Copy)]
enum Step {
    Deliver,
    Store,
    Wait,
    Append(Append),
    AskLatest,
    Read,
    MakeSnapshot,
    FetchSnapshot,
    Connect,
    Start,
}

/// How often each step is taken.
const STEPS: &[(usize, Step)] = &[
    (150, Step::Deliver),
    (96, Step::Store),
    (18, Step::Wait),
    (8, Step::Append(Append::Plain)),
    (2, Step::Append(Append::Conditional)),
    (2, Step::Append(Append::Named)),
    (3, Step::AskLatest),
    (3, Step::Read),
    (1, Step::MakeSnapshot),
    (3, Step::FetchSnapshot),
    (9, Step::Connect),
    (3, Step::Start),
];

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The [`Loss`] of the run may follow.
    Crash(Crash),
    CutLink,
    CutAllLinks,
    /// One direction of a link stands, and nobody is told.
    Freeze,
    Isolate,
    MendLinks,
    StallDisk,
    FillDisk,
    FailOperations,
    MendDisks,
    /// Seconds pass in which nothing arrives, and no disk answers.
    Pause,
    Elect,
    Prefer,
    ChangeVoters,
    /// A copy that runs is told to go on alone.
    Recover,
}

/// How often each fault comes, in the runs that have it.
fn faults(setup: &Setup) -> Vec<(usize, Fault)> {
    let table = [
        (3, Fault::Crash(Crash::Kill), true),
        (3, Fault::Crash(Crash::PowerLoss), true),
        (4, Fault::CutLink, true),
        (2, Fault::CutAllLinks, true),
        (2, Fault::Freeze, true),
        (4, Fault::Isolate, true),
        (6, Fault::MendLinks, true),
        (2, Fault::StallDisk, true),
        (2, Fault::FillDisk, true),
        (2, Fault::FailOperations, true),
        (6, Fault::MendDisks, true),
        (2, Fault::Pause, true),
        (3, Fault::Elect, true),
        (1, Fault::Prefer, true),
        (4, Fault::ChangeVoters, setup.changes_voters),
        (1, Fault::Recover, setup.loss == Loss::Rewinds),
    ];
    table.into_iter().filter(|(.., is_on)| *is_on).map(|(weight, fault, _)| (weight, fault)).collect()
}

/// What may be done to a member that is down, in a run with [`Loss::Rewinds`].
#[derive(Clone, Copy, Debug)]
enum Rewind {
    TakeBackup,
    PutBack,
    Wipe,
    Recover,
    Restore,
}

const REWINDS: &[(usize, Rewind)] = &[
    (5, Rewind::TakeBackup),
    (10, Rewind::PutBack),
    (1, Rewind::Wipe),
    (2, Rewind::Recover),
    (2, Rewind::Restore),
];

struct Search {
    setup: Setup,
    cluster: Cluster,
    /// Of each member.
    backups: Vec<Option<Backup>>,
    /// Whether the loss has happened that comes only once.
    has_lost: bool,
}

pub fn run(seed: u64) -> Result<(), Failure> {
    let setup = Setup::draw(seed);
    let mut cluster = Cluster::new(seed, &setup.limits, setup.founders);
    cluster.has_fold = setup.has_fold;
    cluster.ledger.is_void = setup.loss == Loss::Rewinds;
    let mut search = Search { backups: vec![None; setup.limits.len()], setup, cluster, has_lost: false };
    let outcome = caught(|| {
        search.run();
        Ok(())
    });
    let Search { setup, cluster, .. } = search;
    outcome.map_err(|it| Failure {
        at: cluster.elapsed(),
        what: format!("{}\n  {setup:?}{cluster}", it.what),
        ..it
    })
}

impl Search {
    fn run(&mut self) {
        self.await_health("the log is not founded");
        let faults = faults(&self.setup);
        for _ in 0..STEPS_PER_RUN {
            self.step();
            self.wear();
            if self.cluster.dice.one_in(self.setup.steps_per_fault) {
                let fault = self.cluster.dice.weighted(&faults);
                self.inflict(fault);
            }
        }
        note!(self.cluster, "the faults are over");
        self.cluster.members[self.setup.victim].is_away = false;
        if self.setup.has_slow_removals() {
            self.cluster.calm_for(Duration::from_secs(20));
            self.cluster.members.iter_mut().for_each(|it| it.folder.removals = Removals::Prompt);
        }
        if self.setup.loss == Loss::Rewinds { self.recover() } else { self.heal() }
    }

    fn count(&self) -> usize {
        self.cluster.members.len()
    }

    fn step(&mut self) {
        let (count, cluster) = (self.count(), &mut self.cluster);
        let (member, other) = (cluster.dice.below(count), cluster.dice.below(count));
        match cluster.dice.weighted(STEPS) {
            // If these have nothing to do, the next ones get the turn.
            Step::Deliver => {
                _ = (0..count * count)
                    .any(|it| cluster.deliver((member + it) % count, (other + it / count) % count));
            }
            Step::Store => _ = (0..count).any(|it| cluster.store((member + it) % count)),
            Step::Wait => {
                let millis = cluster.dice.pick(&[1, 1, 10, 50, 50, 300]);
                cluster.pass(Duration::from_millis(millis));
            }
            Step::Append(how) => cluster.append(member, how),
            Step::AskLatest => cluster.ask_latest(member),
            Step::Read => cluster.read(member),
            Step::MakeSnapshot => cluster.make_snapshot(member),
            Step::FetchSnapshot => cluster.fetch_snapshot(member),
            Step::Connect => cluster.connect(member, other),
            Step::Start => cluster.start(member),
        }
    }

    fn inflict(&mut self, fault: Fault) {
        let (count, cluster) = (self.count(), &mut self.cluster);
        let (anybody, other) = (cluster.dice.below(count), cluster.dice.below(count));
        let aims = self.setup.aims_at_leader && cluster.dice.one_in(2);
        let member = cluster.leader().filter(|_| aims).unwrap_or(anybody);
        note!(cluster, "{fault:?} at {member}, with {other} if it takes two");
        match fault {
            Fault::Crash(how) => {
                cluster.crash(member, how);
                self.lose(member, how);
            }
            Fault::CutLink => cluster.links.cut(member, other, &mut cluster.dice),
            Fault::CutAllLinks => cluster.links.cut_all(member, &mut cluster.dice),
            Fault::Freeze => cluster.links.freeze(member, other),
            Fault::Isolate => cluster.isolate(member),
            Fault::MendLinks => cluster.mend_links(),
            Fault::StallDisk => cluster.members[member].folder.is_stalled = true,
            Fault::FillDisk => cluster.members[member].folder.worsen(Ailment::Full),
            Fault::FailOperations => cluster.members[member].folder.worsen(Ailment::Errors),
            Fault::MendDisks => cluster.mend_disks(),
            Fault::Pause => cluster.pass(Duration::from_secs(6)),
            Fault::Elect => cluster.wish(member, Wish::Leader(id(other))),
            Fault::Prefer => cluster.wish(member, Wish::Prefer(Some(id(other)))),
            Fault::ChangeVoters => {
                let size = cluster.dice.between(self.setup.fewest_voters, count);
                let voters = cluster.dice.several(size, count).into_iter().map(id).collect();
                cluster.wish(member, Wish::Voters(voters));
            }
            Fault::Recover => cluster.call(member, |copy, now| {
                if let Some(log) = copy.status().log {
                    copy.recover(now, log);
                }
            }),
        }
    }

    /// Does to the files of a member that has crashed what the [`Loss`] of the run says.
    fn lose(&mut self, member: usize, crash: Crash) {
        if self.setup.loss == Loss::Rewinds {
            return self.rewind(member);
        }
        if member != self.setup.victim || self.has_lost {
            return;
        }
        let Cluster { members, dice, ledger, .. } = &mut self.cluster;
        let (victim, is_synced) = (&mut members[member], crash == Crash::PowerLoss);
        match (self.setup.loss, &mut self.backups[member]) {
            (Loss::Wipe, _) => {
                victim.wipe();
                self.has_lost = true;
            }
            (Loss::Backup, backup @ None) if is_synced => *backup = Some(victim.backup()),
            (Loss::Backup, Some(backup)) => {
                // A copy that lacks this file knows that it may be old.
                backup.files.retain(|(name, _)| name != REACHED);
                victim.put_back(backup);
                (victim.is_harmed, self.has_lost) = (true, true);
            }
            (Loss::Bits, _) if is_synced => {
                let files = victim.folder.record_files();
                if files.len() <= SPARED_FILES {
                    return;
                }
                let file = &files[dice.below(files.len() - SPARED_FILES)];
                victim.folder.damage(&file.name, dice.below(FILE as usize), 1, |byte| byte ^ 1);
                (victim.is_harmed, ledger.has_damage) = (true, true);
            }
            _ => return,
        }
        note!(self.cluster, "{:?} at {member}", self.setup.loss);
    }

    fn rewind(&mut self, member: usize) {
        let rewind = self.cluster.dice.weighted(REWINDS);
        note!(self.cluster, "{rewind:?} at {member}");
        let member_and_backup = (&mut self.cluster.members[member], &mut self.backups[member]);
        match (rewind, member_and_backup) {
            (Rewind::PutBack, (member, Some(backup))) => member.put_back(backup),
            (Rewind::PutBack | Rewind::TakeBackup, (member, backup)) => *backup = Some(member.backup()),
            (Rewind::Wipe, (member, _)) => member.wipe(),
            (Rewind::Recover, (member, _)) => member.opening = Some(Opening::Recover),
            (Rewind::Restore, (member, _)) => member.opening = Some(Opening::Restore),
        }
    }

    /// Now and then does what the [`Wear`] of the run says.
    fn wear(&mut self) {
        if self.setup.has_damage() && self.cluster.dice.one_in(150) {
            let position = self.position_to_damage();
            self.damage(position);
        }
        if self.setup.has_slow_removals() && self.cluster.dice.one_in(60) {
            self.change_removals();
        }
        if self.setup.wear == Wear::DamagedBacklogs && self.cluster.dice.one_in(1_500) {
            self.leave_behind();
        }
    }

    /// Every other time a term begins there, or voters change.
    fn position_to_damage(&mut self) -> u64 {
        let Cluster { dice, ledger, .. } = &mut self.cluster;
        let turning_points = ledger.turning_points();
        let aims = !turning_points.is_empty() && dice.one_in(2);
        if aims { dice.pick(&turning_points) } else { dice.position(ledger.newest + 1) }
    }

    /// On most disks, overwrites a part of the file that has this position.
    fn damage(&mut self, position: u64) {
        for member in 0..self.count() {
            let Cluster { members, dice, ledger, .. } = &mut self.cluster;
            let files = members[member].folder.record_files();
            let Some(found) = files.iter().rposition(|file| file.first <= position) else { continue };
            let is_old = found + SPARED_FILES < files.len()
                && files[found + 1].first + SPARED_RECORDS <= members[member].next();
            if !is_old || dice.one_in(4) {
                continue;
            }
            let (name, anywhere) = (&files[found].name, dice.below(FILE as usize));
            let (offset, len) =
                dice.pick(&[(anywhere, 1), (anywhere, 300), (anywhere, 3_000), (BEHIND_HEADER, 3_000)]);
            members[member].folder.damage(name, offset, len, |_| 0xaa);
            (members[member].is_harmed, ledger.has_damage) = (true, true);
            note!(self.cluster, "{len} bytes from {offset} on are damaged in {name} of {member}");
        }
    }

    fn change_removals(&mut self) {
        let Cluster { members, dice, .. } = &mut self.cluster;
        let member = dice.below(members.len());
        let removals = match self.setup.wear {
            Wear::DamagedBacklogs => dice.weighted(&[(3, Removals::Only(0)), (1, Removals::Only(1))]),
            _ => dice.pick(&[Removals::Only(0), Removals::Only(1), Removals::Only(2), Removals::Prompt]),
        };
        members[member].folder.removals = removals;
        note!(self.cluster, "the removals of {member} are {removals:?}");
    }

    /// The victim goes away, and the others get through many files under a new leader. That one begins to remove them, and the
    /// first records that the victim has missed are damaged. If it is away it comes back.
    fn leave_behind(&mut self) {
        let (count, victim, cluster) = (self.count(), self.setup.victim, &mut self.cluster);
        cluster.members[victim].is_away ^= true;
        if !cluster.members[victim].is_away {
            return;
        }
        cluster.crash(victim, Crash::Kill);
        let missed = cluster.ledger.newest + 1;
        let leader = cluster.leader();
        let followers = Vec::from_iter((0..count).filter(|it| *it != victim && Some(*it) != leader));
        let writer = if followers.is_empty() { (victim + 1) % count } else { cluster.dice.pick(&followers) };
        cluster.wish(writer, Wish::Leader(id(writer)));
        let appends = cluster.dice.between(20, 50);
        _ = (0..appends).all(|_| cluster.append_calmly(writer, Duration::from_secs(10)));
        cluster.members[writer].folder.removals = Removals::Only(1);
        self.damage(missed);
    }

    fn await_health(&mut self, otherwise: &str) {
        rule!(Healed, self.cluster.calm_until(TIME_TO_HEAL, Cluster::is_well), "{otherwise}");
    }

    /// The log heals, serves everybody, and comes to rest.
    fn heal(&mut self) {
        self.await_health("the log stands after the faults");
        (0..self.count()).for_each(|member| self.cluster.append(member, Append::Plain));
        (0..self.count()).for_each(|member| self.cluster.ask_latest(member));
        self.await_health("new calls are not answered");
        let rests = |all: &Cluster| {
            all.members.iter().all(|it| it.copy().is_some_and(|it| it.poll_timeout().is_none()))
        };
        rule!(Rests, self.cluster.calm_until(Duration::from_secs(1_000), rests), "a timer is still set");
        let newest = self.cluster.ledger.newest;
        rule!(
            Healed,
            self.cluster.members.iter().all(|it| it.next() > newest),
            "not all have shown {newest}"
        );
    }

    /// The way out for an operator: the longest copy is recovered, and the others begin without files.
    fn recover(&mut self) {
        self.cluster.calm_for(Duration::from_secs(40));
        let ends = self.cluster.members.iter().map(|it| it.copy().map_or(0, Replicated::end));
        let Some((1.., longest)) = ends.zip(0..).max() else { return };
        sometimes!("a log is recovered in the end");
        note!(self.cluster, "{longest} is recovered");
        for member in 0..self.count() {
            self.cluster.crash(member, Crash::Kill);
            let it = &mut self.cluster.members[member];
            if member == longest {
                it.opening = Some(Opening::Recover);
            } else {
                it.wipe();
                it.opening = Some(Opening::Join(Voters::Existing));
            }
        }
        self.await_health("the log stands after its recovery");
        (0..self.count()).for_each(|member| self.cluster.append(member, Append::Plain));
        self.await_health("the recovered log takes no records");
    }
}
