//! An application on the whole SDK that keeps the log, and does everything that one can do with it.

mod annex;
mod bus;
mod crowd;
mod each;
mod edges;
mod holder;
mod jobs;
mod lags;
mod ledger;
mod nearby;
mod other;
mod stack;
mod visits;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::future::pending;
use std::ops::Range;

use net_proto::identity::EntityId;
use net_proto::replica::Wish;
use net_proto::time::Duration;
use net_sdk::fold::{Fold, FoldError, Folded};
use net_sdk::log::{Entry, Gone, LogError, MemberStatus, Refused, Start, Status};
use net_sdk::{Mesh, ReplicatedLog, ReplicatedLogBuilder, rt};

use super::errands::Stage;
use super::lists::Lists;
use super::marks::{
    ASIDE, CHANGES, CONFIRMED, DAMAGED, DEPOSED, ELECTS, IN_DOUBT, LEADS, PREFERRED, RECOVERED, REFUSED,
    RELIEVED, REPEATED, RESTORED, TRIMMED, UNFLUSHED, UNSURE,
};
use super::trial::hand_over;
use super::truth::{Answer, Life, Named, Phase, Truth, sum};
use super::work::{BULKY, KEEP, LARGE, LINGER, Work, body, number};
use crate::fleet::Seat;
use crate::grammar::work::{Ended, Verdict, both, magnitude, ms};
use crate::keyed::{Domain, Rng};
use crate::sometimes;

/// Two looks at what all do now.
const LOOK: Duration = ms(100);
/// So long it waits for other voters or another leader, while things break.
const PATIENCE: Duration = ms(600);

/// The state that is computed from the log; and the position and the time of its last record.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Sum(u64, (u64, Duration));

impl Fold for Sum {
    type Record = u64;
    const NAME: &'static str = "sum";
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, time: Duration, record: u64) -> Result<(), String> {
        *self = Self(sum(self.0, position, record), (position, time));
        Ok(())
    }

    fn decode(record: &[u8]) -> Result<u64, String> {
        number(record).ok_or_else(|| "nobody appended this".into())
    }
}

/// Whether an append failed only because this copy had to begin behind records, and goes on.
fn is_in_doubt(log: &ReplicatedLog, error: &LogError) -> bool {
    let is = *error == LogError::Unsure && log.status().unsure > 0;
    sometimes!(IN_DOUBT, is);
    is
}

async fn disconnect(mesh: &Mesh, other: EntityId) {
    if let Some(peer) = mesh.peers().into_iter().find(|peer| peer.id() == other) {
        peer.disconnect(0).await;
    }
}

/// Waits for a status of which this holds.
async fn until(log: &ReplicatedLog, is: impl Fn(&Status) -> bool) -> Result<Status, LogError> {
    let mut status = log.status();
    while !is(&status) {
        status = log.changed(&status).await?;
    }
    Ok(status)
}

async fn close(lists: &Lists, fold: Option<&Folded<Sum>>) {
    lists.close().await;
    if let Some(fold) = fold {
        fold.close().await;
    }
}

/// The application of one life of a machine.
#[derive(Clone)]
pub(super) struct User {
    work: Work,
    truth: Truth,
    seat: Seat,
    node: u32,
    disk: u32,
}

impl User {
    pub fn new(work: &Work, truth: &Truth, seat: &Seat) -> Self {
        let node = seat.node();
        truth.of(node, |it| it.closed());
        truth.of(node, |it| it.life = Life::default());
        let disk = truth.of(node, |it| it.disk);
        Self { work: work.clone(), truth: truth.clone(), seat: seat.clone(), node, disk }
    }

    fn judge(&self, verdict: Verdict) {
        if let Err(what) = verdict {
            self.truth.breaks(self.node, what);
            self.seat.note("broken", 0);
        }
    }

    /// Only a disk that fails may make anything else fail.
    fn fails(&self, error: impl Display) {
        self.truth.of(self.node, |it| it.error = Some(error.to_string()));
        self.judge(self.truth.excuses(self.node).then_some(()).ok_or_else(|| format!("error: {error}")));
    }

    /// Draws for one part of the present opening.
    fn rng(&self, part: u64) -> Rng {
        let (_, opening) = self.opening();
        Rng::new(
            self.work.seed,
            Domain::Application,
            u64::from(self.node) << 40 | u64::from(opening) << 8 | part,
        )
    }

    /// Its node, and how often that has opened the log.
    fn opening(&self) -> (u32, u32) {
        (self.node, self.truth.of(self.node, |it| it.openings))
    }

    fn is_bare(&self) -> bool {
        self.work.bare == Some(self.node)
    }

    fn ids(&self, nodes: impl IntoIterator<Item = u32>) -> Vec<EntityId> {
        nodes.into_iter().map(|node| self.truth.id(node % self.work.nodes)).collect()
    }

    /// Waits until things break, or that is long over. The log may be open before, while its voters move apart.
    async fn until_errands(&self) {
        while self.truth.is(Phase::Founding) || self.truth.is(Phase::Calm) {
            rt::sleep(LOOK).await;
        }
    }

    /// Lives until its machine crashes.
    pub async fn live(self) {
        let Work { nodes, voters, is_named, silence, .. } = self.work;
        let mesh = loop {
            let builder = self.seat.mesh_builder().dir(format!("disk-{}", self.disk));
            let builder = self.work.zone(self.node).into_iter().fold(builder, |it, zone| it.bear(zone));
            match builder.join(&self.seat.invite((self.node + 1) % nodes)).start().await {
                Ok(mesh) => break mesh,
                Err(error) => self.fails(error),
            }
            rt::sleep(LOOK).await;
        };
        if self.work.is_stacked {
            drop(rt::spawn(self.clone().subscribes(mesh.clone())));
        }
        if self.work.has_workers {
            for group in 0..self.work.groups() {
                drop(rt::spawn(self.clone().works(mesh.clone(), group)));
            }
            drop(rt::spawn(self.clone().uses_bus(mesh.clone())));
        }
        let is_learner = self.work.learner == Some(self.node);
        let is_late = !is_named && !is_learner && !self.work.is_split && self.node >= voters;
        while self.truth.is(Phase::Joining) || is_late && self.truth.all(|it| it.openings == 0) {
            self.keeps_other(&mesh).await;
            self.keeps_ledger(&mesh).await;
            self.keeps_annex(&mesh).await;
            self.truth.of(self.node, |it| it.prelude = None);
            rt::sleep(LOOK).await;
        }
        loop {
            while self.truth.of(self.node, |it| it.life.stays_closed) {
                rt::sleep(LOOK).await;
            }
            let log = mesh.log("orders").replicas(voters as usize);
            let log = if is_named { log.voters(self.ids(0..voters)) } else { log };
            let log = if let Some(time) = silence { log.silence(time) } else { log };
            let log = if self.work.is_trimming(self.node) { log.keep(KEEP) } else { log };
            let log = if is_learner { log.learner() } else { log }.when_full(self.work.when_full(self.node));
            if self.truth.is(Phase::Recovery(self.node)) {
                match self.recovers(log).await {
                    Ok(()) => self.truth.enter(Phase::Recovered),
                    Err(error) => self.judge(Err(format!("recovered: {error}"))),
                }
                return pending().await;
            }
            self.truth.archive(&self.work, self.node, |it| it.opens(self.disk));
            self.truth.of(self.node, |it| it.unread.clear());
            self.truth.looks_ahead(self.node);
            self.truth.opens(self.node);
            let is_backup =
                self.disk > 0 && self.truth.of(self.node, |it| it.has_backup && it.reached.is_none());
            let opened = match is_backup {
                true => log.restore().await,
                false if is_learner && self.work.reads_nearby() => log.nearby().await,
                false if self.work.has_early_readers() => self.opens_beside_reader(&mesh, log).await,
                false => log.open().await,
            };
            sometimes!(RESTORED, is_backup && opened.is_ok());
            match opened {
                Ok(log) => self.keeps(&mesh, &log).await,
                Err(error) => self.fails(error),
            }
            rt::sleep(LOOK).await;
        }
    }

    /// Uses the log until something fails, or it feels like closing it.
    async fn keeps(&self, mesh: &Mesh, log: &ReplicatedLog) {
        let reached = self.truth.of(self.node, |it| {
            it.openings += 1;
            *it.reached.get_or_insert(0)
        });
        // Else a fold could have a snapshot of records that are not there.
        if log.last() < reached {
            self.judge(Err(format!("kept: it had read {reached}, and now the log ends at {}", log.last())));
        }
        if self.truth.of(self.node, |it| it.is_damaged) {
            sometimes!(DAMAGED);
            if !self.work.trims {
                drop(rt::spawn(self.clone().rereads(log.clone(), reached)));
            }
        }
        let fold = if self.is_bare() { Ok(None) } else { self.computes(log).await.map(Some) };
        let fold = match fold {
            Ok(fold) => fold,
            Err(error) => {
                self.fails(error);
                return log.close().await;
            }
        };
        let mut lists = Lists::default();
        if let Err(error) = lists.open(log, &self.work, self.node).await {
            self.fails(error);
            close(&lists, fold.as_ref()).await;
            return log.close().await;
        }
        let mut parts = vec![
            rt::spawn(self.clone().watches(log.clone())),
            rt::spawn(self.clone().reads(log.clone(), lists.clone())),
            rt::spawn(self.clone().browses(log.clone())),
            rt::spawn(self.clone().times_lags(log.clone())),
            rt::spawn(self.clone().writes(mesh.clone(), log.clone())),
            rt::spawn(self.clone().asks(log.clone(), fold.clone())),
        ];
        if self.work.trims {
            parts.push(rt::spawn(self.clone().compares(lists.clone())));
        }
        if let Some(fold) = fold.as_ref().filter(|_| self.work.follows()) {
            parts.push(rt::spawn(self.clone().follows(fold.clone())));
        }
        if let Some(fold) = fold.as_ref().filter(|_| self.work.holds_states()) {
            parts.push(rt::spawn(self.clone().holds(fold.clone())));
        }
        if self.work.hunts {
            parts.push(rt::spawn(self.clone().diverges(mesh.clone(), log.clone())));
        }
        if self.work.is_impatient {
            parts.push(rt::spawn(self.clone().gives_leaders_up(mesh.clone(), log.clone())));
        }
        if self.work.is_crowded() {
            parts.push(rt::spawn(self.clone().crowds(log.clone())));
        }
        if self.work.visits {
            parts.push(rt::spawn(self.clone().visits(mesh.clone())));
        }
        if let Some(db) = &lists.db {
            parts.push(rt::spawn(self.clone().files(log.clone(), db.clone())));
            parts.push(rt::spawn(self.clone().serves(mesh.clone(), log.clone())));
        }
        if self.work.has_workers {
            parts.push(rt::spawn(self.clone().learns_of_claims(log.clone())));
            parts.push(rt::spawn(self.clone().times_cuts(log.clone())));
        }
        if self.work.archive == Some(self.node) && self.truth.is(Phase::Founding) {
            _ = rt::timeout(PATIENCE, log.elect(mesh.id())).await;
        }
        let mut rng = self.rng(0);
        loop {
            rt::sleep(LOOK).await;
            if let Some(part) = parts.iter_mut().find(|part| part.is_finished()) {
                self.fails(format!("{:?}", part.await));
                break;
            }
            self.notes_aside(log);
            let is_calm = !self.truth.is(Phase::Errands);
            let well = self.truth.is_over().then(|| log.status()).filter(|status| self.is_well(status));
            self.truth.of(self.node, |it| {
                let is_open = lists.db.is_none() || it.is_publishing.is_some();
                (it.is_calm, it.rests_at) = (is_calm && is_open, well.map(|status| status.committed));
            });
            if self.truth.of(self.node, |it| std::mem::take(&mut it.hangs_up))
                && let Some(leader) = log.status().leader
            {
                disconnect(mesh, leader).await;
            }
            if self.truth.of(self.node, |it| std::mem::take(&mut it.floods)) {
                _ = log.append(body(self.truth.appends(self.node, None), LARGE / 8));
            }
            if let Some(other) = self.truth.of(self.node, |it| it.visits.take()) {
                self.visit(mesh, other);
            }
            if let Some(wish) = self.truth.of(self.node, |it| it.wants.clone()) {
                let done = match self.truth.of(self.node, |it| it.is_fickle) {
                    true => rt::timeout(LOOK / 2, self.wishes(log, wish)).await.unwrap_or(Ok(())),
                    false => self.wishes(log, wish).await,
                };
                self.truth.of(self.node, |it| it.wants.take_if(|_| done.is_ok()));
            }
            if self.truth.is(Phase::Recovery(self.node)) || self.truth.of(self.node, |it| it.closes) {
                break;
            }
            if self.node == 0 && self.truth.is(Phase::Orders) {
                self.orders(log, &mut rng).await;
            }
            let is_due = self.work.meddles.is_some_and(|pause| rng.below(pause) < LOOK.as_millis() as u64);
            if is_due && !is_calm && !self.meddles(mesh, log, &mut rng).await {
                break;
            }
        }
        self.truth.of(self.node, |it| it.is_calm = false);
        close(&lists, fold.as_ref()).await;
        self.truth.of(self.node, |it| it.closing = Some(rt::now()));
        log.close().await;
        // They hear that it is closed, and what became of their calls.
        rt::sleep(LOOK).await;
        parts.iter().for_each(rt::Task::abort);
        self.truth.of(self.node, |it| it.closed());
    }

    /// Notes what the copy may have to give up, and in the end what it has kept of that.
    fn notes_aside(&self, log: &ReplicatedLog) {
        if !self.truth.is_over() {
            return self.truth.looks_ahead(self.node);
        }
        let aside = log.aside();
        let are_all = aside.len() as u64 >= log.status().aside;
        let aside = are_all.then(|| aside.iter().filter_map(|it| number(&it.value)).collect());
        self.truth.of(self.node, |it| it.aside = aside);
    }

    /// Opens the state. Nobody is shown one that lacks what the copy had before.
    async fn computes(&self, log: &ReplicatedLog) -> Result<Folded<Sum>, FoldError> {
        let (last, fold) = (log.last(), log.fold::<Sum>().await?);
        let through = fold.read().await?.through();
        if through < last {
            self.judge(Err(format!("state: it is opened behind {last}, and goes only through {through}")));
        }
        Ok(fold)
    }

    /// Whether this is the status of a log that rests, and that all have. Only the leader knows that of the others.
    fn is_well(&self, status: &Status) -> bool {
        let me = self.truth.id(self.node);
        let has_all = |it: &MemberStatus| {
            let is_known = status.leader == Some(me) || it.node == me;
            let is_timely = it.lag_time.is_none_or(|time| time.is_zero());
            it.votes == it.is_to_vote && is_timely && (!is_known || it.is_heard && it.lag == Some(0))
        };
        let is_sound = status.full.is_empty() && status.damaged.is_empty() && status.strangers.is_empty();
        let are_all = status.members.len() == self.work.nodes as usize;
        status.is_current && !status.is_jammed && is_sound && are_all && status.members.iter().all(has_all)
    }

    /// Goes on alone, though the others are there: with all that it has shown, and as another log.
    async fn recovers(&self, log: ReplicatedLogBuilder) -> Ended {
        let (log, read) = (log.recover().await?, self.truth.of(self.node, |it| it.reached.unwrap_or(0)));
        let status = log.status();
        if status.log == self.truth.log() || !status.voters().eq([self.truth.id(self.node)]) {
            return Err("it is no new log with one voter".into());
        }
        if log.last() < read {
            return Err(format!("it had read {read}, and now the log ends at {}", log.last()).into());
        }
        let fold = log.fold::<Sum>().await?;
        let (through, before) = fold.through(log.last()).await.map(|state| (state.through(), state.0))?;
        // Behind what it had read, the old log may have got other records by now.
        if through <= read && self.truth.sum_through(through) != Some(before) {
            return Err(format!("through {through} the state is not what the records give").into());
        }
        // Nobody has appended this to the old log, so who reads it there says so.
        let position = log.append(body(u64::MAX, 1))?.await?;
        if fold.through(position).await?.0 != sum(before, position, u64::MAX) {
            return Err(format!("the state lacks the record at {position}").into());
        }
        sometimes!(RECOVERED);
        Ok(())
    }

    /// Some nodes in a row, as many as may vote.
    fn voters(&self, rng: &mut Rng) -> Vec<EntityId> {
        let Work { nodes, least, .. } = self.work;
        let (first, count) = (rng.below(nodes.into()) as u32, rng.range(least.into(), nodes.into()) as u32);
        let voters = self.ids(first..first + count);
        self.truth.nominates(&voters);
        voters
    }

    /// Has these nodes vote.
    async fn changes(&self, log: &ReplicatedLog, voters: &[EntityId]) -> Result<(), LogError> {
        log.members(voters.iter().copied()).await?;
        self.judge(self.truth.is_listed(voters));
        Ok(())
    }

    async fn wishes(&self, log: &ReplicatedLog, wish: Wish) -> Result<(), LogError> {
        match wish {
            Wish::Voters(voters) => self.changes(log, &voters).await,
            Wish::Leader(node) => rt::timeout(PATIENCE, log.elect(node)).await.unwrap_or(Ok(())),
            Wish::Prefer(node) => log.prefer(node).await,
        }
    }

    /// Moves the lead, changes the voters or ends an association. `false`: it is to close the log instead.
    async fn meddles(&self, mesh: &Mesh, log: &ReplicatedLog, rng: &mut Rng) -> bool {
        let other = self.truth.id(rng.below(self.work.nodes.into()) as u32);
        match rng.below(8) {
            0..5 if self.work.orders_remotely() => self.orders_through(mesh, other, rng).await,
            0 | 1 if self.work.is_tended => {
                _ = rt::timeout(PATIENCE, log.prefer(rng.chance(800_000).then_some(other))).await;
            }
            0..3 => {
                sometimes!(ELECTS);
                _ = rt::timeout(PATIENCE, log.elect(other)).await;
            }
            3 | 4 => {
                sometimes!(CHANGES);
                _ = rt::timeout(PATIENCE, self.changes(log, &self.voters(rng))).await;
            }
            5 | 6 => disconnect(mesh, other).await,
            _ => return false,
        }
        true
    }

    /// Nothing is wrong any more, and nobody else meddles: so this has to work.
    async fn orders(&self, log: &ReplicatedLog, rng: &mut Rng) {
        let voters = self.voters(rng);
        let done = async {
            self.changes(log, &voters).await?;
            // A leader that has lost its vote goes by itself.
            until(log, |status| status.voters().any(|voter| Some(voter) == status.leader)).await?;
            if !self.work.ends_preferred() {
                return log.elect(voters[0]).await;
            }
            // A wish of somebody else may come later, and undo this one.
            loop {
                log.prefer(voters[0]).await?;
                let leads = until(log, |status| status.leader == Some(voters[0]));
                let led = rt::timeout(hand_over(&self.work), leads).await;
                sometimes!(PREFERRED, led.is_ok());
                if let Ok(status) = led {
                    return status.map(drop);
                }
            }
        };
        match done.await {
            Ok(()) => self.truth.enter(Phase::Over),
            // A wish of somebody else was still on its way.
            Err(LogError::Members(_)) => {}
            Err(error) => self.fails(error),
        }
    }

    async fn watches(self, log: ReplicatedLog) -> Ended {
        let (mut status, mut rng) = (log.status(), self.rng(8));
        let _watched = self.truth.unsure().watch(self.opening(), &log);
        loop {
            self.judge(self.truth.aims(&self.work, &status));
            self.judge(self.truth.steps(self.node, &status));
            let mut leaving = status.members.iter().filter(|it| it.votes && !it.is_to_vote);
            sometimes!(RELIEVED, leaving.any(|it| status.full.contains(&it.node)));
            match self.truth.sees(self.node, &status) {
                Ok(true) => {
                    self.seat.note("leads", status.term);
                    sometimes!(LEADS);
                    if self.work.is_hasty && self.truth.is(Phase::Errands) && rng.chance(500_000) {
                        let (user, log, voters) = (self.clone(), log.clone(), self.voters(&mut rng));
                        drop(rt::spawn(async move { rt::timeout(LOOK, user.changes(&log, &voters)).await }));
                    }
                }
                verdict => self.judge(verdict.map(drop)),
            }
            status = log.changed(&status).await?;
        }
    }

    /// When it is hit as the leader, it appends more than the next one will at first. Often it hangs up on that one as soon as it has told
    /// it where their logs part.
    async fn diverges(self, mesh: Mesh, log: ReplicatedLog) -> Ended {
        let mut rng = self.rng(4);
        self.until_errands().await;
        while self.truth.is(Phase::Errands) {
            if self.truth.of(self.node, |it| std::mem::take(&mut it.is_hit)) {
                let records = self.truth.appends_all(self.node, None, rng.range(10, 40));
                let bodies: Vec<_> = records.into_iter().map(|record| body(record, 1)).collect();
                drop(log.append_all(&bodies)?);
                let term = log.status().term;
                if self.work.regroups {
                    _ = rt::timeout(LOOK, self.changes(&log, &self.voters(&mut rng))).await;
                }
                let next = until(&log, |status| status.term > term && status.leader.is_some()).await?.leader;
                if let Some(next) = next.filter(|next| *next != mesh.id()) {
                    sometimes!(DEPOSED);
                    rt::sleep(ms(rng.range(1, 30))).await;
                    if rng.chance(750_000) && self.truth.is(Phase::Errands) {
                        disconnect(&mesh, next).await;
                    }
                }
            }
            rt::sleep(LOOK).await;
        }
        pending().await
    }

    /// Ends its association with each leader that it does not hear any more, while things break.
    async fn gives_leaders_up(self, mesh: Mesh, log: ReplicatedLog) -> Ended {
        loop {
            let leader = until(&log, |status| status.leader.is_some()).await?.leader;
            let status = until(&log, |status| status.leader != leader).await?;
            let silent = status.members.iter().find(|it| Some(it.node) == leader && !it.is_heard);
            if let Some(silent) = silent.filter(|_| self.truth.is(Phase::Errands)) {
                disconnect(&mesh, silent.node).await;
            }
        }
    }

    /// Reads the log from its beginning. What was removed it takes from a state; without one it goes on behind that, and
    /// leaves it to others to be the first.
    async fn reads(self, log: ReplicatedLog, lists: Lists) -> Ended {
        let (mut tail, mut before) = (log.tail(Start::At(1)), 0);
        loop {
            let entry = tail.next().await?;
            let found = match entry {
                Entry::Record(record) => {
                    self.truth.archive(&self.work, self.node, |it| it.shows(record.position));
                    self.judge(self.truth.is_timed("a reader", record.position, record.time));
                    vec![(record.position, number(&record.value).unwrap_or(u64::MAX))]
                }
                Entry::Lost { positions, why: Gone::Expired } if self.work.trims => {
                    sometimes!(TRIMMED);
                    self.lacks(&positions);
                    if self.is_bare() {
                        before = positions.end - 1;
                    }
                    lists.records(positions).await?
                }
                Entry::Lost { positions, why } => {
                    self.judge(Err(format!("kept: {positions:?} are lost: {why}")));
                    continue;
                }
            };
            for (position, record) in found {
                while self.is_bare() && self.truth.furthest() < position {
                    rt::sleep(ms(20)).await;
                }
                if log.last() < position {
                    self.judge(Err(format!("kept: {position} is read, and the log ends at {}", log.last())));
                }
                self.judge(self.truth.is_durable(&self.work, self.node, position, record));
                self.judge(self.truth.reads(before, position, record));
                before = position;
                self.truth.of(self.node, |it| {
                    it.read = position;
                    if it.disk == self.disk {
                        it.reached = it.reached.max(Some(position));
                    }
                });
            }
        }
    }

    /// A reader is told that these records were removed.
    fn lacks(&self, positions: &Range<u64>) {
        self.truth.of(self.node, |it| it.expired = it.expired.max(positions.end));
        self.judge(self.truth.archive(&self.work, self.node, |it| it.may_lack(positions)).unwrap_or(Ok(())));
    }

    async fn compares(self, lists: Lists) -> Ended {
        loop {
            rt::sleep(2 * LOOK).await;
            let verdict = lists.compare(&self.truth).await?;
            self.judge(verdict);
        }
    }

    /// Reads a few records again, from anywhere, and drops the reader.
    async fn browses(self, log: ReplicatedLog) -> Ended {
        let mut rng = self.rng(3);
        loop {
            rt::sleep(ms(rng.range(1, 4 * self.work.pace))).await;
            let read = self.truth.of(self.node, |it| it.read);
            let mut before = rng.below(read.max(1));
            let (mut tail, end) = (log.tail(Start::At(before + 1)), read.min(before + 8));
            while before < end {
                let record = match tail.next().await? {
                    Entry::Record(record) => record,
                    Entry::Lost { positions, why: Gone::Expired } if self.work.trims => {
                        self.lacks(&positions);
                        self.reads_last_gone(&log, positions.end).await?;
                        break;
                    }
                    Entry::Lost { .. } => {
                        self.judge(Err(format!("kept: records behind {before} are lost")));
                        break;
                    }
                };
                let found = number(&record.value).unwrap_or(u64::MAX);
                self.judge(self.truth.reads(before, record.position, found));
                self.judge(self.truth.is_timed("a reader", record.position, record.time));
                before = record.position;
            }
        }
    }

    /// The position of the last record that it knows. A copy that has just begun behind records may end at one without any.
    /// Who dawdles may name one before that, also amid the records of one call; others one that was left out behind it.
    fn last(&self, log: &ReplicatedLog, rng: &mut Rng) -> u64 {
        if self.work.names_left_out() && rng.chance(500_000) {
            return self.truth.may_be_left_out(log.status().committed);
        }
        let last = if self.work.trims { self.truth.of(self.node, |it| it.read) } else { log.last() };
        if self.work.dawdles && rng.chance(500_000) {
            self.truth.before(last, rng.below(2) as usize)
        } else {
            last
        }
    }

    /// How long a record is. Where members trim, the log hardly grows until all have healed: the limit for healing has no time for
    /// a copy that catches up with a log that grows.
    fn words(&self, rng: &mut Rng, most: u64) -> u64 {
        let fills = self.truth.is(Phase::Filling) || self.truth.stage() == Stage::Filling;
        match (self.work.trims, self.truth.is(Phase::Errands) || fills) {
            (false, _) => magnitude(rng, most),
            (true, true) => rng.range(1, BULKY / 8),
            (true, false) => 1,
        }
    }

    /// Appends in rounds of several calls, some with a condition or several records, and waits for most of their receipts.
    async fn writes(self, mesh: Mesh, log: ReplicatedLog) -> Ended {
        let mut rng = self.rng(1);
        while self.truth.is(Phase::Founding) {
            rt::sleep(LOOK).await;
        }
        while !self.truth.is_over() {
            while self.truth.of(self.node, |it| it.writes_nothing) {
                rt::sleep(LOOK).await;
            }
            let (began, mut receipts) = (self.truth.now(), Vec::new());
            let mut flush = None;
            for _ in 0..magnitude(&mut rng, self.work.calls) {
                let after = rng.chance(300_000).then(|| self.last(&log, &mut rng));
                let count = if after.is_none() && rng.chance(100_000) { rng.range(2, 4) } else { 1 };
                let call = self.truth.now();
                let records = self.truth.appends_all(self.node, after, count);
                let most = if rng.chance(100_000) { self.work.size / 8 } else { 4 };
                let bodies: Vec<_> = records.iter().map(|it| body(*it, self.words(&mut rng, most))).collect();
                let receipt = match after {
                    Some(last) => log.append_if(last, &bodies[0])?,
                    None => log.append_all(&bodies)?,
                };
                // At once, so it waits for that record.
                flush = Some(log.append_all::<&[u8]>(&[])?);
                // Nobody looks at the receipt before this one.
                if rng.chance(100_000) {
                    receipts.pop();
                }
                receipts.push((call, records, after, receipt));
                if rng.chance(200_000) {
                    rt::sleep(ms(rng.below(5))).await;
                }
            }
            let mut newest = Ok(0);
            for (call, records, after, receipt) in receipts {
                let record = records[0];
                newest = receipt.await;
                match newest.clone() {
                    Ok(position) => self.confirms(&log, call, &records, position),
                    Err(LogError::Refused(Refused::Changed(last))) => {
                        if after.is_none_or(|after| after >= last) {
                            self.judge(Err(format!("condition: record {record} is refused for no reason")));
                        }
                        self.truth.refuses(self.node, record, format!("the log ends at {last}"));
                        self.judge(self.truth.ends_at(call, last));
                        sometimes!(REFUSED);
                    }
                    Err(error) => {
                        sometimes!(UNSURE, error == LogError::Unsure);
                        if !is_in_doubt(&log, &error) {
                            self.gives_up(record);
                            return Err(error.into());
                        }
                        self.truth.of(self.node, |it| it.unread.extend(records));
                    }
                }
            }
            if let Some(flush) = flush {
                self.flushes(&log, &newest, flush.await)?;
            }
            self.truth.of(self.node, |it| it.served = began);
            if self.work.repeats && self.truth.is(Phase::Errands) {
                self.appends_once(&log, &mut rng).await?;
            }
            rt::sleep(ms(rng.below(self.work.pace))).await;
        }
        // By now other nodes may have led, and its records may be removed.
        if let Some(named) = self.truth.repeats_again() {
            self.appends_named(&log, &named).await?;
        }
        self.hangs_up(&mesh, &log).await?;
        self.truth.of(self.node, |it| it.is_done = true);
        while !self.truth.is(Phase::Rest(self.node)) {
            rt::sleep(LOOK).await;
        }
        // Where a member computes no state, each of the two fills a file: the first one is then too much before it is committed.
        let words = if self.work.bare.is_some() { KEEP / 8 + 1 } else { 1 };
        let append = || log.append(body(self.truth.appends(self.node, None), words));
        drop(append()?);
        rt::sleep(self.work.rtt()).await;
        let position = append()?.await?;
        while self.truth.furthest() < position {
            rt::sleep(LOOK).await;
        }
        self.truth.of(self.node, |it| it.is_done = true);
        pending().await
    }

    /// A receipt for no records has waited for the `newest` one, and perhaps for earlier ones.
    fn flushes(
        &self,
        log: &ReplicatedLog,
        newest: &Result<u64, LogError>,
        said: Result<u64, LogError>,
    ) -> Ended {
        sometimes!(UNFLUSHED, *newest == Err(LogError::Unsure));
        let is_right = match (newest, &said) {
            (_, Err(error)) if !is_in_doubt(log, error) => return Err(error.clone().into()),
            (Ok(position), Ok(last)) => position <= last,
            (Err(LogError::Unsure), Ok(_)) => false,
            _ => true,
        };
        if !is_right {
            self.judge(Err(format!(
                "flushed: a receipt says {newest:?}, and one that has waited for it {said:?}"
            )));
        }
        Ok(())
    }

    /// A receipt has failed. Closing is a reason for that only when its time is over.
    fn gives_up(&self, record: u64) {
        let closing = self.truth.of(self.node, |it| it.closing.filter(|_| !it.may_have_failed()));
        if let Some(waited) = closing.map(|since| rt::now().since(since)).filter(|time| *time < LINGER) {
            self.judge(Err(format!("closed: record {record} is given up after {waited:?}")));
        }
    }

    /// The records of a call that began then are said to end at this position.
    fn confirms(&self, log: &ReplicatedLog, call: Duration, records: &[u64], position: u64) {
        for (record, at) in records.iter().rev().zip((0..=position).rev()) {
            self.truth.answers(call, Answer::At(*record, at));
        }
        if log.last() < position {
            self.judge(Err(format!("kept: {position} is confirmed, and not in this copy")));
        }
        sometimes!(CONFIRMED);
    }

    /// Repeats an append of another node, which may be under way, confirmed, or gone with a crash; or else begins one with a new name.
    async fn appends_once(&self, log: &ReplicatedLog, rng: &mut Rng) -> Ended {
        let other = self.truth.repeats(self.node);
        let is_repeated = other.is_some();
        let named = other.unwrap_or_else(|| self.truth.names(self.node, log.append_name(), rng.range(1, 3)));
        let is_confirmed = self.appends_named(log, &named).await?;
        sometimes!(REPEATED, is_repeated && is_confirmed);
        Ok(())
    }

    /// Whether they are confirmed.
    async fn appends_named(&self, log: &ReplicatedLog, named: &Named) -> Result<bool, LogError> {
        let bodies: Vec<_> = named.records.iter().map(|record| body(*record, 1)).collect();
        match log.append_once(named.name, &bodies).await {
            Ok(position) => self.confirms(log, named.call, &named.records, position),
            // They may be among those that this copy has removed.
            Err(LogError::Unsure) if self.work.trims => return Ok(false),
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// The node before the leader loses its last record with their association. No election follows that would make up for it.
    async fn hangs_up(&self, mesh: &Mesh, log: &ReplicatedLog) -> Ended {
        let next = self.truth.id((self.node + 1) % self.work.nodes);
        let peer = mesh.peers().into_iter().find(|peer| peer.id() == next);
        let Some(leader) = peer.filter(|_| log.status().leader == Some(next)) else { return Ok(()) };
        let (call, record) = (self.truth.now(), self.truth.appends(self.node, None));
        // When the log's task gets to it, the association is closing.
        let receipt = log.append(body(record, 1))?;
        leader.disconnect(0).await;
        let position = receipt.await?;
        self.truth.answers(call, Answer::At(record, position));
        Ok(())
    }

    /// A second caller on this node, who often comes while the question of the first one is under way: as soon as anybody is told of a
    /// record that this copy lacks, since only then can an answer be too old; else after the pause.
    async fn asks_meanwhile(self, log: ReplicatedLog, pause: Duration) {
        let (opening, told, end) = (self.opening(), self.truth.told(), rt::now() + pause);
        while rt::now() < end && self.truth.told() <= told.max(log.last()) {
            rt::sleep(ms(1)).await;
        }
        let call = self.truth.now();
        if let Ok(latest) = log.latest().await {
            self.judge(self.truth.is_latest(opening, call, latest));
        }
    }

    /// Asks for the latest record, and looks at the state that has it.
    async fn asks(self, log: ReplicatedLog, fold: Option<Folded<Sum>>) -> Ended {
        let (mut rng, opening) = (self.rng(2), self.opening());
        loop {
            let pause = if self.truth.is(Phase::Over) { 100 } else { 3 * self.work.pace };
            rt::sleep(ms(rng.below(pause))).await;
            while self.truth.of(self.node, |it| it.asks_nothing) {
                rt::sleep(LOOK).await;
            }
            if self.truth.is_over() && !self.truth.is(Phase::Over) {
                return pending().await;
            }
            let (call, read) = (self.truth.now(), self.truth.of(self.node, |it| it.read));
            if self.work.asks_twice() && !self.truth.is_over() {
                let pause = self.work.rtt() * rng.range(10, 29) as u32 / 10;
                drop(rt::spawn(self.clone().asks_meanwhile(log.clone(), pause)));
            }
            // A barrier promises the same and more, and leaves records that no reader sees.
            let latest = if rng.chance(250_000) {
                log.barrier().await.inspect(|at| self.truth.is_barred(self.node, call, *at))?
            } else {
                log.latest().await?
            };
            // Who begins behind removed records does not see what became of its own.
            if !self.work.trims && !self.truth.is(Phase::Errands) {
                let aside: BTreeSet<u64> = log.aside().iter().filter_map(|it| number(&it.value)).collect();
                sometimes!(ASIDE, !aside.is_empty());
                self.judge(self.truth.keeps_aside(read, &aside));
            }
            self.judge(self.truth.is_latest(opening, call, latest));
            if log.last() < latest {
                self.judge(Err(format!("latest: it is {latest}, but this copy ends at {}", log.last())));
            }
            let Some(fold) = &fold else {
                self.truth.of(self.node, |it| it.folded = latest);
                continue;
            };
            let (through, Sum(found, (position, time))) =
                fold.through(latest).await.map(|state| (state.through(), state.clone()))?;
            self.judge(self.truth.is_timed("a state", position, time));
            let mut last = through;
            while self.truth.sum_through(last).is_none() {
                rt::sleep(LOOK).await;
                // A state may end among the log's own records, which nobody reads: then it has all others that there are.
                if self.truth.sum_through(last).is_none() {
                    last = last.min(log.latest().await?);
                }
            }
            if through < latest || self.truth.sum_through(last) != Some(found) {
                self.judge(Err(format!("state: through {through} it is not what the records give")));
            }
            self.truth.of(self.node, |it| it.folded = through);
        }
    }
}
