//! An operator's shift: the seed draws how many vote, what each member keeps, which of them is out of order, and which call comes next, at
//! whom and by which way. A model says how each call has to end, and all that each member has to show afterwards.
//!
//! So each call meets each number of voters and each kind of trouble, and no such pair is picked by hand.

use std::collections::BTreeMap;

use net_proto::time::Duration;
use net_sdk::log::{Entry, LogError, Refused, Stall, Start, Status};
use net_sdk::{EntityId, ReplicatedLogBuilder};

use super::crew::{
    ALL, Crew, DESK, HAND_OVER, KEEP, LARGE, MINUTE, Outcome, PATIENCE, RECORDS, SNAPSHOTS, WATCH,
};
use super::orders::Order;
use super::tally::{Kind, OLD};
use crate::grammar::work::{magnitude, ms};
use crate::plan::DiskFault;

const MEMBERS: [u32; 5] = [1, 2, 3, 4, 5];
const STEPS: usize = 32;
/// So many take more than the room that a file of records has ahead.
const FLOODS: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    Stopped,
    CutOff,
    Full,
    Hanging,
}

impl Trouble {
    const ALL: [Self; 4] = [Self::Stopped, Self::CutOff, Self::Full, Self::Hanging];

    const fn is_heard(self) -> bool {
        matches!(self, Self::Full | Self::Hanging)
    }
}

/// Who has to lead.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lead {
    /// The preferred voter, if that is well.
    Free,
    Elected(u32),
    /// One was elected, and its term may have ended.
    Unknown,
}

struct Shift<'a> {
    crew: &'a mut Crew,
    /// In the order in which they were named.
    voters: Vec<u32>,
    preferred: Option<u32>,
    lead: Lead,
    troubles: BTreeMap<u32, Trouble>,
    has_state: bool,
    /// Whether any member has ever had a `keep`.
    has_trimmed: bool,
    /// Whether the desk has a copy of some member.
    has_backup: bool,
}

pub(super) fn walk(crew: &mut Crew) -> Outcome {
    let (has_state, (voters, preferred, troubles, has_trimmed, has_backup)) =
        (crew.case([false, true]), Default::default());
    let mut shift =
        Shift { crew, voters, preferred, lead: Lead::Free, troubles, has_state, has_trimmed, has_backup };
    shift.found()?;
    for _ in 0..STEPS {
        match shift.crew.rng.below(12) {
            0 | 1 => shift.falls_ill(),
            2 => shift.recovers(),
            3 => shift.restarts(),
            4 => shift.loses_majority(),
            5 => shift.crew.floods(shift.well()[0]),
            6 | 7 => shift.appends(),
            _ => shift.orders(),
        }?;
        shift.settles()?;
    }
    while !shift.troubles.is_empty() {
        shift.recovers()?;
    }
    shift.settles()?;
    MEMBERS.into_iter().try_for_each(|node| shift.reads_all(node))
}

/// What [`changed`](net_sdk::ReplicatedLog::changed) has to wake for.
fn news(status: &Status) -> impl PartialEq + use<> {
    let members = Vec::from_iter(status.members.iter().map(|it| (it.node, it.votes, it.is_to_vote)));
    (status.leader, status.term, status.preferred, members)
}

impl Shift<'_> {
    // --- the model

    fn well(&self) -> Vec<u32> {
        MEMBERS.into_iter().filter(|node| !self.troubles.contains_key(node)).collect()
    }

    fn with(&self, trouble: Trouble) -> Vec<u32> {
        MEMBERS.into_iter().filter(|node| self.troubles.get(node) == Some(&trouble)).collect()
    }

    fn is_majority(&self, of: &[u32], counts: impl Fn(u32, Option<Trouble>) -> bool) -> bool {
        2 * of.iter().filter(|node| counts(**node, self.troubles.get(node).copied())).count() > of.len()
    }

    fn can_spare(&self, spared: u32) -> bool {
        self.is_majority(&self.voters, |node, trouble| node != spared && trouble.is_none())
    }

    /// This member is out for a while, which may end a term.
    fn misses(&mut self, node: u32) {
        self.lead = match self.lead {
            Lead::Elected(leader) if leader == node || !self.can_spare(node) => Lead::Unknown,
            lead => lead,
        };
    }

    fn ids(&self, nodes: impl IntoIterator<Item = u32>) -> Vec<EntityId> {
        nodes.into_iter().map(|node| self.crew.id(node)).collect()
    }

    fn any<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.crew.rng.below(of.len() as u64) as usize]
    }

    /// One or more, in any order.
    fn some(&mut self, mut of: Vec<u32>) -> Vec<u32> {
        of.sort_by_cached_key(|_| self.crew.rng.u64());
        of.truncate(
            1 + self.crew.rng.below(of.len() as u64).max(self.crew.rng.below(of.len() as u64)) as usize,
        );
        of
    }

    // --- steps

    /// With settings of its own each time.
    fn builder(&mut self, node: u32) -> Outcome<ReplicatedLogBuilder> {
        self.crew.keep = self.any(&[ALL, KEEP]);
        self.has_trimmed |= self.crew.keep == KEEP;
        self.crew
            .notes(format!("{node} is to keep {}", if self.crew.keep == KEEP { "little" } else { "all" }));
        self.crew.builder(node)
    }

    fn found(&mut self) -> Outcome {
        self.voters = self.some(MEMBERS.into());
        self.crew.notes(format!("the voters are {:?}", self.voters));
        let mut calls = Vec::new();
        for node in MEMBERS {
            let call = self.builder(node)?.voters(self.ids(self.voters.clone())).open();
            calls.push(self.crew.begins(node, call));
        }
        self.crew.have_opened(&MEMBERS, &calls)?;
        // Founders need not name them in one order, so only `members` settles that.
        self.crew.names(&self.voters)?;
        self.crew.compute(if self.has_state { &MEMBERS } else { &[] }, OLD)
    }

    /// No setting changes what a member is to a log that exists.
    fn opens(&mut self, node: u32, is_backup: bool) -> Outcome {
        let (log, (one, other)) = (self.builder(node)?, (self.crew.id(node), self.crew.id(node % 5 + 1)));
        let log = match self.crew.rng.below(4) {
            0 => log.existing(),
            1 => log.learner(),
            2 => log.voters([one, other]),
            _ => log.replicas(self.any(&[2, 3, 7])),
        };
        // An archive without a vote waits a minute for a voter that may have what the leader has trimmed, also if its disk hangs or is full.
        let is_stuck = [Trouble::Hanging, Trouble::Full].into_iter().any(|it| !self.with(it).is_empty());
        let waits = self.crew.keep == ALL && self.has_trimmed && is_stuck;
        self.crew.patience = if waits { MINUTE + PATIENCE } else { PATIENCE };
        let log = if is_backup {
            self.crew.does(node, "renewed: a backup is restored", log.restore())
        } else {
            self.crew.does(node, "opened: the log is", log.open())
        }?;
        self.crew.patience = PATIENCE;
        self.crew.has(node, log);
        self.crew.compute(self.has_state.then_some(node).as_slice(), OLD)
    }

    /// With its own files, with none, or with the backup of any member.
    fn restarts(&mut self) -> Outcome {
        let node = self.any(&self.well());
        self.misses(node);
        self.crew.stops(node)?;
        let files = self.crew.rng.below(if self.can_spare(node) { 3 } else { 1 });
        let is_backup = files == 2 && self.has_backup;
        if files == 1 || is_backup {
            self.crew.notes(format!("{node} loses its files, and gets the backup: {is_backup}"));
            self.crew.wipes(node);
        }
        if is_backup {
            [RECORDS, SNAPSHOTS].into_iter().for_each(|which| self.crew.copies(which, DESK, node));
        } else if files != 1 {
            [RECORDS, SNAPSHOTS].into_iter().for_each(|which| self.crew.copies(which, node, DESK));
            self.has_backup = true;
        }
        self.opens(node, is_backup)
    }

    fn begins_trouble(&mut self, node: u32, trouble: Trouble) -> Outcome {
        self.crew.notes(format!("{node} has trouble: {trouble:?}"));
        self.misses(node);
        self.troubles.insert(node, trouble);
        match trouble {
            Trouble::Stopped => self.crew.stops(node)?,
            Trouble::CutOff => self.crew.cuts(node, true),
            Trouble::Full => self.crew.folder(node, RECORDS).worsen(0, &DiskFault::Full),
            Trouble::Hanging => self.crew.folder(node, RECORDS).stall(),
        }
        Ok(())
    }

    fn ends_trouble(&mut self, node: u32) -> Outcome {
        self.crew.notes(format!("the trouble of {node} ends"));
        match self.troubles.remove(&node) {
            Some(Trouble::Stopped) => self.opens(node, false)?,
            Some(Trouble::CutOff) => {
                self.crew.cuts(node, false);
                // That has mended its links to these too.
                self.with(Trouble::CutOff).into_iter().for_each(|other| self.crew.cuts(other, true));
            }
            Some(Trouble::Full) => self.crew.folder(node, RECORDS).mend(0),
            Some(Trouble::Hanging) => self.crew.folder(node, RECORDS).go_on(),
            None => {}
        }
        Ok(())
    }

    /// One that the log can do without.
    fn falls_ill(&mut self) -> Outcome {
        let (node, trouble) = (self.any(&self.well()), self.any(&Trouble::ALL));
        if !self.can_spare(node) {
            return self.appends();
        }
        self.begins_trouble(node, trouble)?;
        // A disk shows its trouble only in a write, and a full one only if a file has to grow.
        for _ in 0..FLOODS {
            self.crew.floods(self.well()[0])?;
            if trouble != Trouble::Full || self.crew.status(node)?.is_full {
                break;
            }
        }
        Ok(())
    }

    fn recovers(&mut self) -> Outcome {
        match Vec::from_iter(self.troubles.keys().copied())[..] {
            [] => self.restarts(),
            ref ill => {
                let node = self.any(ill);
                self.ends_trouble(node)
            }
        }
    }

    /// Just too few voters are well. A record waits, somebody says why, and it is confirmed when one of them is back.
    fn loses_majority(&mut self) -> Outcome {
        let mut last = None;
        while self.is_majority(&self.voters, |_, trouble| trouble.is_none()) {
            let well = Vec::from_iter(self.well().into_iter().filter(|it| self.voters.contains(it)));
            if self.well().len() == 1 {
                return Ok(());
            }
            // A disk that has just become full may have room for this record in a file.
            let (node, trouble) =
                (self.any(&well), self.any(&[Trouble::Stopped, Trouble::CutOff, Trouble::Hanging]));
            self.begins_trouble(node, trouble)?;
            last = Some(node);
        }
        let (writer, record) = (self.any(&self.well()), self.crew.record(Kind::Plain, 3 * KEEP as usize));
        let receipt = [self.crew.begins_to_append(writer, record.clone())];
        self.crew.wait("durable: a record waits for a majority", 2 * WATCH, &receipt)?;
        let may_lead = self.is_majority(&self.voters, |_, trouble| trouble.is_none_or(Trouble::is_heard));
        for node in self.well() {
            let id = self.crew.id(node);
            self.crew.shows(node, "shown: why no record is confirmed", WATCH, &|it| match it.stall() {
                Some(Stall::Leaderless) => true,
                // Only the leader counts those that are away.
                None => may_lead && it.leader != Some(id),
                Some(stall) => may_lead && matches!(stall, Stall::Blocked | Stall::Joining),
            })?;
        }
        last.map_or(Ok(()), |node| self.ends_trouble(node))?;
        let position = self.crew.succeeds("available: what has waited is confirmed", &receipt[0])?;
        self.crew.confirms(Kind::Plain, record, position)?;
        self.crew.floods(writer)
    }

    /// By any of the ways that there are. Nothing of that is news.
    fn appends(&mut self) -> Outcome {
        let (node, other) = (self.any(&self.well()), self.any(&self.well()));
        let size = self.any(&[0, LARGE]);
        let (log, record, last) =
            (self.crew.log(node), self.crew.record(Kind::Plain, size), self.crew.latest(node)?);
        let (records, again) = ([record.clone()], self.crew.log(other));
        let remote = self.crew.remote(other)?;
        let crew = &mut *self.crew;
        let position =
            match crew.rng.below(3) {
                0 => crew.does(DESK, "available: a caller appends", async move {
                    remote.append_all(&records).await
                })?,
                1 => {
                    let position = crew.does(node, "condition: it holds", async move {
                        log.append_if(last, &records[0])?.await
                    })?;
                    let late = async move { again.append_if(last, "too late")?.await };
                    let refusal = LogError::Refused(Refused::Changed(position));
                    crew.fails(other, "condition: it holds once", late, |it| *it == refusal)?;
                    position
                }
                _ => {
                    let (first, second) = (records.clone(), records.clone());
                    let (name, position) =
                        crew.does(node, "available: an append with a name", async move {
                            let name = log.append_name();
                            log.append_once(name, &first).await.map(|position| (name, position))
                        })?;
                    let repeated = [
                        crew.does(other, "once: a member repeats it", async move {
                            again.append_once(name, &second).await
                        })?,
                        crew.does(DESK, "once: a caller repeats it", async move {
                            remote.append_once(name, &records).await
                        })?,
                    ];
                    crew.equal("once: it is where it was", repeated, [position; 2]).map(|()| position)?
                }
            };
        crew.confirms(Kind::Plain, record, position)
    }

    /// Only such as need not wait for a member that has trouble.
    fn draws_order(&mut self) -> Order {
        let able = Vec::from_iter(
            MEMBERS.into_iter().filter(|it| self.well().contains(it) || !self.voters.contains(it)),
        );
        match self.crew.rng.below(6) {
            0 => Order::Prefer(None),
            1 | 2 => Order::Prefer(Some(self.any(&MEMBERS))),
            3 => Order::Elect(self.any(&able)),
            _ => loop {
                let known =
                    MEMBERS.into_iter().filter(|it| self.well().contains(it) || self.voters.contains(it));
                let voters = self.some(known.collect());
                if self.is_majority(&voters, |_, trouble| trouble.is_none()) {
                    break Order::Members(voters);
                }
            },
        }
    }

    /// At any member that is well, by its program or by the desk. A watcher hears of what that changes.
    fn orders(&mut self) -> Outcome {
        let (order, node, watcher) = (self.draws_order(), self.any(&self.well()), self.any(&self.well()));
        let (watched, before) = (self.crew.log(watcher), self.crew.status(watcher)?);
        let old = news(&before);
        let changed = self.crew.has_begun(watcher, async move { watched.changed(&before).await })?;
        let is_remote = self.crew.rng.chance(500_000);
        let answer = order.begins(self.crew, node, is_remote)?;
        let is_disturbed = self.crew.rng.chance(500_000) && self.disturbs(&order, [node, watcher])?;
        let mut answer = self.crew.ends("asked: an order ends", &answer)?;
        // A leader may have been replaced before it had passed the change on.
        if is_disturbed && answer.is_err() && matches!(order, Order::Members(_)) {
            let again = order.begins(self.crew, node, is_remote)?;
            answer = self.crew.ends("asked: an order ends", &again)?;
        }
        let (can, rule) = match &order {
            Order::Prefer(node) => {
                (node.is_none_or(|it| self.voters.contains(&it)), "any voter is preferred")
            }
            Order::Elect(node) => (self.voters.contains(node), "any voter is elected"),
            Order::Members(_) => (self.crew.status(node)?.sole_archives.is_empty(), "any members vote"),
        };
        self.crew.holds(
            &format!("asked: {rule}, and nobody else; the answer is {answer:?}"),
            answer.is_ok() == can,
        )?;
        match order {
            Order::Prefer(node) if can => (self.preferred, self.lead) = (node, Lead::Free),
            Order::Elect(node) if can => self.lead = Lead::Elected(node),
            Order::Members(voters) => {
                self.preferred.take_if(|it| !voters.contains(it));
                if matches!(self.lead, Lead::Elected(it) if !voters.contains(&it)) {
                    self.lead = Lead::Free;
                }
                self.voters = voters;
            }
            _ => {}
        }
        if is_disturbed && self.lead != Lead::Free {
            self.lead = Lead::Unknown;
        }
        self.settles()?;
        if news(&self.crew.status(watcher)?) != old {
            self.crew.succeeds("shown: `changed` wakes for what an order has changed", &changed)?;
        }
        Ok(())
    }

    /// A member has trouble for a while, from some moment of this order on: mostly the one that leads, or is to. Whether there was one.
    fn disturbs(&mut self, order: &Order, spared: [u32; 2]) -> Outcome<bool> {
        let (other, trouble) =
            (self.any(&MEMBERS), self.any(&[Trouble::Stopped, Trouble::CutOff, Trouble::Hanging]));
        let leader = self.crew.log(spared[0]).status().leader;
        let leader = MEMBERS.into_iter().find(|node| leader == Some(self.crew.id(*node)));
        let node = match order {
            Order::Elect(node) | Order::Prefer(Some(node)) if self.crew.rng.chance(500_000) => *node,
            _ => leader.filter(|_| self.crew.rng.chance(500_000)).unwrap_or(other),
        };
        if spared.contains(&node) || self.troubles.contains_key(&node) {
            return Ok(false);
        }
        let moment = if self.crew.rng.chance(500_000) { 0 } else { magnitude(&mut self.crew.rng, 64) };
        self.crew.world.run_for(ms(moment))?;
        self.begins_trouble(node, trouble)?;
        // No step of a change counts on a member whose trouble began before it. Later on one may have.
        let goes_on = match order {
            Order::Members(voters) => moment == 0 && self.is_majority(voters, |_, trouble| trouble.is_none()),
            _ => true,
        };
        if self.can_spare(node) && goes_on {
            self.crew.appends(spared[0], Kind::Plain, 0)?;
        }
        let time = magnitude(&mut self.crew.rng, 4_000);
        self.crew.world.run_for(ms(time))?;
        self.ends_trouble(node).map(|()| true)
    }

    // --- rules

    /// The first thing in the status of a member that is not as the model has it.
    fn flaw(&self, node: u32, it: &Status, leader: &Status) -> Option<&'static str> {
        let with = |trouble| self.ids(self.with(trouble));
        let same = |found: &[EntityId], mut due: Vec<EntityId>| {
            let mut found = found.to_vec();
            found.sort();
            due.sort();
            found == due
        };
        let (id, well) = (self.crew.id(node), self.ids(self.well()));
        let away = [with(Trouble::Stopped), with(Trouble::CutOff)].concat();
        let aim = Vec::from_iter(it.members.iter().filter(|it| it.is_to_vote).map(|it| it.node));
        // A write that waits for room hangs, too.
        let hanging = Vec::from_iter(it.hanging.iter().copied().filter(|node| !it.full.contains(node)));
        let members = || it.members.iter();
        let knows = || members().filter(|member| member.node == id || it.leader == Some(id));
        let rules = [
            ("it has no stall", it.stall().is_none() && it.is_current && !it.is_jammed && it.end.is_none()),
            ("all have one leader", (it.log, it.leader, it.term) == (leader.log, leader.leader, leader.term)),
            ("all know what is committed", it.committed == leader.committed),
            ("those are to vote that were named", aim == self.ids(self.voters.clone()) && !it.is_placed),
            ("those vote", members().all(|it| it.votes == it.is_to_vote && !it.has_lost_vote)),
            ("each one that is well is a member", well.iter().all(|id| members().any(|it| it.node == *id))),
            ("it hears all that are there", members().all(|it| it.is_heard != away.contains(&it.node))),
            ("it knows who is preferred", it.preferred == self.preferred.map(|node| self.crew.id(node))),
            ("it names the full disks", same(&it.full, with(Trouble::Full))),
            ("it names those that hang", same(&hanging, with(Trouble::Hanging))),
            (
                "exactly those lag that have trouble",
                knows().all(|it| (it.lag == Some(0)) == well.contains(&it.node) || away.contains(&it.node)),
            ),
            (
                "the leader knows for how long",
                members().all(|member| {
                    it.leader != Some(id) || member.lag != Some(0) || member.lag_time == Some(ms(0))
                }),
            ),
            ("nothing is amiss", it.damaged.is_empty() && it.strangers.is_empty() && !it.is_outnumbered),
            ("it awaits nobody", it.awaited.is_empty() && it.dissenters.is_empty()),
            (
                "it names the states",
                it.folds.len() == usize::from(self.has_state)
                    && it.may_have_folds == self.has_state
                    && it.fragile_folds.is_empty(),
            ),
            ("none that is well lacks a snapshot", !it.without_snapshot.iter().any(|id| well.contains(id))),
        ];
        rules.into_iter().find(|(_, holds)| !holds).map(|(rule, _)| rule)
    }

    /// The first rule that does not hold yet, and how long it may take to.
    fn unsettled(&mut self) -> Outcome<Option<(String, Duration)>> {
        let mut all = BTreeMap::new();
        for node in self.well() {
            all.insert(node, self.crew.status(node)?);
        }
        let leader = all.iter().find(|(node, it)| it.leader == Some(self.crew.id(**node)));
        let Some((leader, status)) = leader.filter(|(node, _)| self.voters.contains(node)) else {
            return Ok(Some(("replaced: a voter leads that is well".into(), PATIENCE)));
        };
        for (node, it) in &all {
            if let Some(rule) = self.flaw(*node, it, status) {
                return Ok(Some((format!("shown: {rule}, but {node} shows {it:?}"), PATIENCE)));
            }
        }
        let due = match self.lead {
            Lead::Free => self.preferred.filter(|it| all.contains_key(it)).map(|it| (it, HAND_OVER + MINUTE)),
            Lead::Elected(node) => Some((node, ms(0))),
            Lead::Unknown => None,
        };
        Ok(due
            .filter(|(node, _)| node != leader)
            .map(|(node, time)| (format!("asked: {node} leads, not {leader}"), time)))
    }

    fn settles(&mut self) -> Outcome {
        let since = self.crew.world.now();
        while let Some((rule, limit)) = self.unsettled()? {
            self.crew.holds(&rule, self.crew.world.now() - since < limit.max(WATCH))?;
            self.crew.world.run_for(ms(200))?;
        }
        for (node, trouble) in self.troubles.clone() {
            let stall = match trouble {
                Trouble::Stopped => continue,
                Trouble::CutOff => Stall::Leaderless,
                Trouble::Full => Stall::Full,
                Trouble::Hanging => Stall::Hanging,
            };
            self.crew.shows(node, &format!("shown: {stall}"), WATCH, &|it| it.stall() == Some(stall))?;
        }
        self.crew.agree(&if self.has_state { self.well() } else { Vec::new() }, &[])
    }

    /// A reader gets each confirmed record or hears that it was trimmed, and gets no other one.
    fn reads_all(&mut self, node: u32) -> Outcome {
        let (log, last) = (self.crew.log(node), self.crew.appends(node, Kind::Plain, 0)?);
        let entries: Vec<Entry> = self.crew.does(node, "kept: a reader is answered", async move {
            let (mut tail, mut all) = (log.tail(Start::At(1)), Vec::new());
            while !matches!(all.last(), Some(Entry::Record(it)) if it.position >= last) {
                all.push(tail.next().await?);
            }
            Ok::<_, LogError>(all)
        })?;
        let mut due = self.crew.records.clone();
        for entry in entries {
            match entry {
                Entry::Record(it) => {
                    let is_next = due.pop_first().is_some_and(|(position, _)| position == it.position);
                    let is_same = self.crew.position_of(&it.value) == Some(it.position);
                    self.crew.holds(
                        &format!("same: record {} of {node} is the next one", it.position),
                        is_next && is_same,
                    )?;
                }
                Entry::Lost { positions, why } => {
                    let is_trimmed = self.has_trimmed && why == net_sdk::log::Gone::Expired;
                    self.crew.holds(&format!("kept: {node} has trimmed {positions:?}"), is_trimmed)?;
                    due.retain(|it, _| !positions.contains(it));
                }
            }
        }
        Ok(())
    }
}
