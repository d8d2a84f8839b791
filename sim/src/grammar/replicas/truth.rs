//! What all nodes of a run have asked, were told and have read. It outlives their crashes, and says when that does not fit together.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use net_proto::fold::{MAX_SKIPPED, Skipped};
use net_proto::identity::EntityId;
use net_proto::replica::{Voters, Wish};
use net_proto::time::{Duration, Instant};
use net_sdk::log::{AppendName, Status};

use super::archive::Archive;
use super::commits::{behind, has_list, synced};
use super::errands::{Annex, Crowd, Stage, Stream};
use super::jobs::Jobs;
use super::kept::was_ready;
use super::ledger::Ledger;
use super::marks::{GIVEN_UP, READY};
use super::stacked::{self, FOREIGN, SHARDS, Stacked, Tasks};
use super::unsure::Unsure;
use super::work::Work;
use crate::checkers::history::Log;
use crate::checkers::{Broken, Checker, Seen, Wants};
use crate::disk::Disk;
use crate::grammar::work::Verdict;
use crate::keyed::mix;
use crate::sometimes;

/// What everybody does now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// They get to know each other, and open nothing yet.
    Joining,
    /// They open the log and their states, and append nothing yet: a state that comes later might find its records removed.
    Founding,
    /// They append and read,
    #[default]
    Calm,
    /// and meddle, too.
    Errands,
    /// All is healed, and they append large records.
    Filling,
    /// The first one chooses the voters and the leader.
    Orders,
    /// That is done, and nobody appends any more.
    Over,
    /// Nobody asks for the latest either, and this node appends the last records.
    Rest(u32),
    /// This node makes a new log of its copy,
    Recovery(u32),
    /// and has.
    Recovered,
}

/// What a node has done since its machine started.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Life {
    /// How many events it has got of the channel, and of each shard of the bus.
    pub heard: usize,
    pub polled: [usize; SHARDS],
    /// When its last `flush` began that was answered; and whether that was the last one.
    pub flushed: Duration,
    pub has_emitted: bool,
    /// It is not to open the log for now.
    pub stays_closed: bool,
}

/// What is known of a node.
#[derive(Debug, Default)]
pub(super) struct Member {
    /// How many disks it has lost,
    pub disk: u32,
    /// whether the present one may fail,
    pub may_fail: bool,
    /// and the furthest position that was read from it; `None` until the log was open there.
    pub reached: Option<u64>,
    /// Records were damaged on its disk; where members trim, snapshots.
    pub is_damaged: bool,
    /// Its second disk began with the older half of the first one.
    pub is_cut_back: bool,
    /// Its second disk begins with a backup of the first one.
    pub has_backup: bool,
    /// How often it has opened the log.
    pub openings: u32,
    /// What went wrong last.
    pub error: Option<String>,
    pub life: Life,
    /// While it has another log open, before that of the run: the name, and how that stands.
    pub prelude: Option<(&'static str, Status)>,
    // All that follows is of the present opening.
    pub status: Status,
    /// It began when all was healed.
    pub is_late: bool,
    /// The last position that it has read, and the one that its state goes through.
    pub read: u64,
    pub folded: u64,
    /// The one behind those that a reader was told have been removed.
    pub expired: u64,
    /// The position of the last change of its state that it was told, if it asks for each.
    pub followed: Option<u64>,
    /// Since when a reader that keeps a state waits for a later one.
    pub holds_since: Option<Duration>,
    /// Records that its disk had before it read them, or that it has appended and is in doubt of; and in the end those that it keeps aside, unless they were too many.
    pub unread: BTreeSet<u64>,
    pub aside: Option<BTreeSet<u64>>,
    /// The position that its database goes through.
    pub filed: Option<u64>,
    /// Once it has the channel open: whether more events may come.
    pub is_publishing: Option<bool>,
    /// At the last look its status had nothing to complain of, and this was committed.
    pub rests_at: Option<u64>,
    /// When the last round of calls began that were all answered.
    pub served: Duration,
    /// A caller has got a snapshot from it.
    pub has_given: bool,
    /// It does not meddle; it appends no more.
    pub is_calm: bool,
    pub is_done: bool,
    /// A fault was aimed at it as the leader, and it has not acted on that yet.
    pub is_hit: bool,
    /// It is to end its association with the leader.
    pub hangs_up: bool,
    /// It is to append one of the largest records.
    pub floods: bool,
    /// It is to append a record through that node.
    pub visits: Option<u32>,
    /// It is not to append for now, or to ask for the latest.
    pub writes_nothing: bool,
    pub asks_nothing: bool,
    pub stream: Stream,
    /// It is to do this, and is not through yet.
    pub crowd: Option<Crowd>,
    /// It is to have [another log](super::latecomers) open, with these voters if that is new; and has the one with this number.
    pub opens_other: Option<Voters>,
    pub other: Option<u64>,
    pub ledger: Ledger,
    pub annex: Annex,
    /// It is to close the log, and open it again.
    pub closes: bool,
    /// It is to ask for this, and has not yet.
    pub wants: Option<Wish>,
    /// It gives that up after a moment.
    pub is_fickle: bool,
    /// When it began to close the log, by its own clock.
    pub closing: Option<Instant>,
}

impl Member {
    /// Whether its disk may have failed in the present opening.
    pub const fn may_have_failed(&self) -> bool {
        self.may_fail && !self.is_late
    }

    /// Its log is closed, or its machine has crashed.
    pub fn closed(&mut self) {
        let Self { disk, may_fail, reached, is_damaged, is_cut_back, has_backup, openings, life, .. } = *self;
        let error = self.error.take();
        *self = Self {
            disk,
            may_fail,
            reached,
            is_damaged,
            is_cut_back,
            has_backup,
            openings,
            error,
            life,
            ..Self::default()
        };
    }
}

/// What a call was answered.
#[derive(Clone, Copy, Debug)]
pub(super) enum Answer {
    /// This record is at that position.
    At(u64, u64),
    /// The last record is at this position.
    Last(u64),
}

/// An append with a name: all that another member needs to repeat it.
#[derive(Clone, Debug)]
pub(super) struct Named {
    pub name: AppendName,
    pub records: Vec<u64>,
    /// When it was first called.
    pub call: Duration,
}

#[derive(Debug, Default)]
struct Book {
    ids: Vec<EntityId>,
    phase: Phase,
    is_healed: bool,
    members: Vec<Member>,
    /// Those of each node; and the same again, unless records are removed there.
    copies: Vec<[Disk; 2]>,
    folders: Vec<[Disk; 2]>,
    /// The number of the log.
    log: Option<u64>,
    /// Rises with everything that begins or ends: the order in real time.
    clock: Duration,
    /// By a record's number: who appended it in which opening, when, and behind which position alone.
    calls: Vec<((u32, u32), Duration, Option<u64>)>,
    /// By record: which node was told that it is not appended, and how.
    refused: BTreeMap<u64, (u32, String)>,
    /// Positions in conditions at which readers may find no record.
    left_out: BTreeSet<u64>,
    /// Records behind which their call has another one.
    followed: BTreeSet<u64>,
    /// Appends with a name that nobody has repeated yet, each with its node.
    named: Vec<(u32, Named)>,
    /// The others, the oldest first.
    repeated: VecDeque<Named>,
    /// Each with the time of its call and its own.
    answers: Vec<(Answer, Duration, Duration)>,
    /// Those of `latest` and `barrier` once more: who has asked in which opening, when, and the position.
    latest: Vec<((u32, u32), Duration, u64)>,
    /// The furthest position in them.
    told: u64,
    /// By position: the record that was read there, and the [`sum`] up to it.
    records: BTreeMap<u64, (u64, u64)>,
    /// By position: the time that the first reader or state was given for it.
    times: BTreeMap<u64, Duration>,
    /// The last record of each opening among them.
    newest: BTreeMap<(u32, u32), u64>,
    archive: Archive,
    unsure: Unsure,
    /// Who has called `barrier`, when, and the position.
    barriers: Vec<(u32, Duration, u64)>,
    /// By term: who leads, and in which of its openings if it has said so itself.
    leaders: BTreeMap<u64, (EntityId, Option<u32>)>,
    /// All that anybody has asked to vote.
    nominees: BTreeSet<EntityId>,
    stacked: Stacked,
    broken: Option<Broken>,
}

impl Book {
    fn tick(&mut self) -> Duration {
        self.clock += Duration::from_nanos(1);
        self.clock
    }

    fn lenders(&self) -> Vec<(u64, u32)> {
        stacked::lenders(&self.ids, self.records.iter().map(|(at, (record, _))| (*at, *record)))
    }

    /// Whether each caller of `latest` was told a position behind all that its node had appended, confirmed or not.
    fn has_own_records(&self) -> Result<(), Broken> {
        for (writer, call, latest) in self.latest.iter().filter(|it| !self.unsure.has(it.0)) {
            let mut later = self.records.range(latest + 1..).filter_map(|(at, (record, _))| {
                self.calls.get(*record as usize).filter(|it| it.0 == *writer).map(|it| (at, record, it.1))
            });
            if let Some((at, record, _)) = later.next().filter(|(.., appended)| appended < call) {
                let what =
                    format!("latest: it is {latest}, and record {record} that it had appended is at {at}");
                return Err(Broken::at(writer.0, what));
            }
        }
        Ok(())
    }

    /// Whether nothing came behind a barrier that its node had appended before, in whichever opening.
    fn holds_barriers(&self) -> Result<(), Broken> {
        for (node, call, barrier) in &self.barriers {
            let is_earlier = |record: u64| {
                self.calls.get(record as usize).is_some_and(|((by, _), time, _)| by == node && time < call)
            };
            if let Some((at, (record, _))) = self.records.range(barrier + 1..).find(|it| is_earlier(it.1.0)) {
                let what = format!("barrier: it is at {barrier}, and record {record} from before it at {at}");
                return Err(Broken::at(*node, what));
            }
        }
        Ok(())
    }

    /// The history, with offsets in place of positions.
    fn history(&self) -> Result<Log, String> {
        let mut lengths: BTreeMap<u64, u64> = self.records.keys().copied().zip(1..).collect();
        lengths.insert(0, 0);
        let length = |position: u64| {
            let length = lengths.get(&position).copied();
            length.ok_or_else(|| format!("a call was told of a record at {position}, which is lost"))
        };
        let counts_as = |position: u64| match self.left_out.contains(&position) {
            true => self.records.range(..=position).next_back().map_or(0, |(at, _)| *at),
            false => position,
        };
        for (at, (record, _)) in &self.records {
            if let Some((node, why)) = self.refused.get(record) {
                return Err(format!(
                    "record {record} is at {at}, though node {node} was told that it is refused: {why}"
                ));
            }
        }
        let mut log = Log { refused: self.refused.keys().copied().collect(), ..Log::default() };
        for (record, (_, call, after)) in (0..).zip(&self.calls) {
            log.called.insert(record, *call);
            log.conditions
                .extend(after.map(counts_as).map(length).transpose()?.map(|offset| (record, offset)));
        }
        for (answer, call, ret) in self.answers.iter().copied() {
            match answer {
                Answer::At(record, at) => log.acked.push((record, length(at)?.wrapping_sub(1), call, ret)),
                Answer::Last(at) => log.lengths.push((length(at)?, call, ret)),
            }
        }
        // Nobody knows when these were appended, and only their positions tell them apart.
        let value =
            |(at, (record, _)): (&u64, &(u64, u64))| if *record < FOREIGN { *record } else { FOREIGN | at };
        let values: Vec<u64> = self.records.iter().map(value).collect();
        log.called.extend(values.iter().filter(|it| **it >= FOREIGN).map(|it| (*it, Duration::ZERO)));
        log.replicas.insert(0, values);
        Ok(log)
    }
}

/// What a state makes of one more record: any other records, order or positions give another number.
pub(super) const fn sum(before: u64, position: u64, record: u64) -> u64 {
    mix(mix(before ^ position) ^ record)
}

/// All clones are the same one.
#[derive(Clone, Debug)]
pub(super) struct Truth(Arc<Mutex<Book>>);

impl Truth {
    pub fn new(ids: Vec<EntityId>) -> Self {
        let members = ids.iter().map(|_| Member::default()).collect();
        Self(Arc::new(Mutex::new(Book { ids, members, ..Book::default() })))
    }

    fn book(&self) -> MutexGuard<'_, Book> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn id(&self, node: u32) -> EntityId {
        self.book().ids[node as usize]
    }

    /// The number of the log.
    pub fn log(&self) -> Option<u64> {
        self.book().log
    }

    pub fn enter(&self, phase: Phase) {
        self.book().phase = phase;
    }

    pub fn unsure(&self) -> Unsure {
        self.book().unsure.clone()
    }

    /// All faults have ended.
    pub fn heals(&self) {
        let mut book = self.book();
        (book.phase, book.is_healed) = (Phase::Calm, true);
    }

    /// A node begins to open the log.
    pub fn opens(&self, node: u32) {
        let Book { members, is_healed, .. } = &mut *self.book();
        members[node as usize].is_late = *is_healed;
    }

    /// Whether its disk excuses an error of a node: not in an opening that began after healing, nor once all have written again.
    pub fn excuses(&self, node: u32) -> bool {
        let Book { members, phase, .. } = &*self.book();
        members[node as usize].may_have_failed() && *phase < Phase::Orders
    }

    pub fn is(&self, phase: Phase) -> bool {
        self.book().phase == phase
    }

    pub fn is_over(&self) -> bool {
        self.book().phase >= Phase::Over
    }

    /// Later than all that has happened, and earlier than all that will.
    pub fn now(&self) -> Duration {
        self.book().tick()
    }

    pub fn of<T>(&self, node: u32, with: impl FnOnce(&mut Member) -> T) -> T {
        with(&mut self.book().members[node as usize])
    }

    pub fn stacked<T>(&self, with: impl FnOnce(&mut Stacked) -> T) -> T {
        with(&mut self.book().stacked)
    }

    pub fn jobs<T>(&self, with: impl FnOnce(&mut Jobs) -> T) -> T {
        with(&mut self.book().stacked.jobs)
    }

    pub fn stage(&self) -> Stage {
        self.book().stacked.stage
    }

    /// The member that hands out the jobs, by what was read.
    pub fn lender(&self) -> Option<u32> {
        self.book().lenders().last().map(|(_, node)| *node)
    }

    /// Does nothing unless this node keeps everything while others trim.
    pub fn archive<T>(&self, work: &Work, node: u32, with: impl FnOnce(&mut Archive) -> T) -> Option<T> {
        (work.archive == Some(node)).then(|| with(&mut self.book().archive))
    }

    pub fn all(&self, is: impl Fn(&Member) -> bool) -> bool {
        self.book().members.iter().all(is)
    }

    /// A rule is broken. The run ends with the next note.
    pub fn breaks(&self, node: u32, what: String) {
        self.book().broken.get_or_insert(Broken::at(node, what));
    }

    /// The leader and the term, if all name the same, and hear all voters.
    pub fn lead(&self) -> Option<(u32, u64)> {
        let book = self.book();
        let Status { leader, term, .. } = book.members.first()?.status;
        let follows = |status: &Status| {
            let hears_all = status.members.iter().all(|it| it.is_heard || !it.is_to_vote);
            (status.leader, status.term) == (leader, term) && hears_all
        };
        let leader = book.ids.iter().position(|id| Some(*id) == leader)?;
        book.members.iter().all(|it| follows(&it.status)).then_some((leader as u32, term))
    }

    /// The latest term in which somebody led.
    pub fn term(&self) -> Option<u64> {
        self.book().leaders.last_key_value().map(|(term, _)| *term)
    }

    /// The leader of that term, while it says so itself, and the term.
    pub fn newest_leader(&self) -> Option<(u32, u64)> {
        let book = self.book();
        let (term, (leader, _)) = book.leaders.last_key_value()?;
        let node = book.ids.iter().position(|id| id == leader)?;
        let status = &book.members[node].status;
        ((status.leader, status.term) == (Some(*leader), *term)).then_some((node as u32, *term))
    }

    /// Somebody is about to ask that these vote.
    pub fn nominates(&self, voters: &[EntityId]) {
        self.book().nominees.extend(voters);
    }

    /// Whether the log may aim at these voters, whatever it has decided by itself.
    pub fn aims(&self, work: &Work, status: &Status) -> Verdict {
        let Book { ids, nominees, .. } = &*self.book();
        let aim: Vec<_> = status.members.iter().filter(|it| it.is_to_vote).map(|it| it.node).collect();
        let unwilling = work.learner.map(|node| ids[node as usize]).filter(|id| !nominees.contains(id));
        if unwilling.is_some_and(|id| aim.contains(&id)) {
            return Err("aim: a node that wants no vote is to vote, and nobody has named it".into());
        }
        if status.preferred.is_some_and(|id| !aim.contains(&id)) {
            return Err("aim: the preferred node is not to vote".into());
        }
        if status.is_current && aim.len() < work.least as usize {
            return Err(format!("aim: only {} are to vote", aim.len()));
        }
        Ok(())
    }

    /// Whether a node was seen to lead in this term.
    pub fn has_led(&self, node: u32, term: u64) -> bool {
        let book = self.book();
        book.leaders.get(&term).is_some_and(|(leader, _)| *leader == book.ids[node as usize])
    }

    /// The furthest position that was read from the present disk of every node.
    pub fn read_by_all(&self) -> u64 {
        self.book().members.iter().map(|it| it.reached.unwrap_or(0)).min().unwrap_or(0)
    }

    /// The furthest position that any call was answered with.
    pub fn told(&self) -> u64 {
        self.book().told
    }

    /// The furthest position that anybody has read.
    pub fn furthest(&self) -> u64 {
        self.book().records.last_key_value().map_or(0, |(position, _)| *position)
    }

    /// Whether a leader has waited for what has to be committed before the members change, if they have since its last status.
    pub fn steps(&self, node: u32, status: &Status) -> Verdict {
        let (me, before) = (self.id(node), self.of(node, |it| it.status.clone()));
        let list = |status: &Status| {
            let members: Vec<_> =
                status.members.iter().map(|it| (it.node, it.votes, it.is_to_vote)).collect();
            (members, status.preferred)
        };
        // In that term it has stood, and then led: nobody else has written the list.
        if status.leader != Some(me) || before.term != status.term || list(&before) == list(status) {
            return Ok(());
        }
        let has_all = status.members.iter().any(|it| it.node == me && it.votes && it.lag == Some(0));
        if has_all && !status.is_current {
            return Err(format!(
                "steps: the members change, and nothing of term {} is committed",
                status.term
            ));
        }
        for new in status.voters().filter(|id| *id != me && before.voters().all(|it| it != *id)) {
            self.may_vote(new, status.term)?;
        }
        self.is_listed(&before.voters().collect::<Vec<_>>())
    }

    /// Whether a member that the leader of this term has given a vote had caught up. One that had not rarely does harm, as it does so soon.
    fn may_vote(&self, id: EntityId, term: u64) -> Verdict {
        let Book { ids, copies, .. } = &*self.book();
        let Some((node, disks)) = copies.iter().enumerate().find(|(node, _)| ids[*node] == id) else {
            return Ok(());
        };
        if !disks.iter().any(|disk| was_ready(disk, id, term)) {
            return Err(format!(
                "ready: node {node} gets a vote in term {term}, and its disk lacks records from before that"
            ));
        }
        sometimes!(READY);
        Ok(())
    }

    /// A node gets an empty disk, if all have a copy, none was lost before and no snapshot damaged: else it might take the majority with it.
    pub fn loses_disk(&self, work: &Work, node: u32) -> bool {
        let may = self.all(|it| it.disk == 0 && it.reached.is_some() && !(work.trims && it.is_damaged));
        if may {
            self.of(node, |it| (it.disk, it.reached) = (1, None));
        }
        may
    }

    /// A node has another status. Answers whether it has just begun to lead.
    pub fn sees(&self, node: u32, status: &Status) -> Result<bool, String> {
        let Book { ids, members, leaders, log, .. } = &mut *self.book();
        if status.log.is_some_and(|number| *log.get_or_insert(number) != number) {
            return Err("one: two logs were founded".into());
        }
        let (member, term) = (&mut members[node as usize], status.term);
        member.status = status.clone();
        let Some(leader) = status.leader else { return Ok(false) };
        let (first, opening) = leaders.entry(term).or_insert((leader, None));
        if *first != leader {
            return Err(format!("leader: two nodes lead in term {term}"));
        }
        if leader != ids[node as usize] {
            return Ok(false);
        }
        match opening.replace(member.openings) {
            Some(before) if before != member.openings => Err(format!("leader: elected twice in term {term}")),
            before => Ok(before.is_none()),
        }
    }

    /// A node appends a record, perhaps only behind this position. Answers its number.
    pub fn appends(&self, node: u32, after: Option<u64>) -> u64 {
        let mut book = self.book();
        let (writer, now) = ((node, book.members[node as usize].openings), book.tick());
        book.calls.push((writer, now, after));
        book.calls.len() as u64 - 1
    }

    /// The same for so many in one call.
    pub fn appends_all(&self, node: u32, after: Option<u64>, count: u64) -> Vec<u64> {
        let records: Vec<u64> = (0..count).map(|_| self.appends(node, after)).collect();
        self.book().followed.extend(records.iter().rev().skip(1));
        records
    }

    /// Whether a record was read at this position behind which its call has another one.
    pub fn is_amid_call(&self, position: u64) -> bool {
        let Book { records, followed, .. } = &*self.book();
        records.get(&position).is_some_and(|(record, _)| followed.contains(record))
    }

    /// A node appends so many records under a name. They have no order among its others, so they count as those of a writer of their own.
    pub fn names(&self, node: u32, name: AppendName, count: u64) -> Named {
        let mut book = self.book();
        let (first, call) = (book.calls.len() as u64, book.tick());
        book.calls.extend((0..count).map(|_| ((u32::MAX, first as u32), call, None)));
        let named = Named { name, records: (first..first + count).collect(), call };
        book.followed.extend(named.records.iter().rev().skip(1));
        book.named.push((node, named.clone()));
        named
    }

    /// A node appends a record through another one. That has no order among its others either.
    pub fn sends(&self) -> u64 {
        let mut book = self.book();
        let (record, call) = (book.calls.len() as u64, book.tick());
        book.calls.push(((u32::MAX, record as u32), call, None));
        record
    }

    /// Whether somebody has read such a record.
    pub fn has_arrived(&self, record: u64) -> bool {
        self.book().newest.contains_key(&(u32::MAX, record as u32))
    }

    /// Takes the oldest append with a name that is of another node, whatever has become of it there.
    pub fn repeats(&self, node: u32) -> Option<Named> {
        let Book { named, repeated, .. } = &mut *self.book();
        let at = named.iter().position(|(by, _)| *by != node)?;
        repeated.push_back(named.remove(at).1);
        repeated.back().cloned()
    }

    /// Takes the oldest one that was repeated already.
    pub fn repeats_again(&self) -> Option<Named> {
        self.book().repeated.pop_front()
    }

    /// A call that began then is answered.
    pub fn answers(&self, call: Duration, answer: Answer) {
        let mut book = self.book();
        let now = book.tick();
        let (Answer::At(_, position) | Answer::Last(position)) = answer;
        book.told = book.told.max(position);
        book.answers.push((answer, call, now));
    }

    /// The same for one that is told where the log ends. The history shows an old answer, too, but not who got it, or when.
    pub fn ends_at(&self, call: Duration, last: u64) -> Verdict {
        self.answers(call, Answer::Last(last));
        let Book { answers, told, .. } = &*self.book();
        let earlier = answers.iter().take_while(|(.., returned)| *told > last && *returned < call);
        match earlier.map(|(Answer::At(_, at) | Answer::Last(at), ..)| *at).max() {
            Some(at) if at > last => Err(format!(
                "linearizable: it is told that the log ends at {last}, though {at} was confirmed before it asked"
            )),
            _ => Ok(()),
        }
    }

    /// The same for a member that has asked for the latest in this opening.
    pub fn is_latest(&self, opening: (u32, u32), call: Duration, latest: u64) -> Verdict {
        self.book().latest.push((opening, call, latest));
        self.ends_at(call, latest)
    }

    /// A `barrier` that began then has come to this position.
    pub fn is_barred(&self, node: u32, call: Duration, position: u64) {
        self.book().barriers.push((node, call, position));
    }

    /// From now on it looks into these: for records only if none are trimmed.
    pub fn watches(&self, work: &Work, folders: Vec<[Disk; 2]>) {
        let mut book = self.book();
        if !work.trims {
            book.folders.clone_from(&folders);
        }
        book.copies = folders;
    }

    /// Whether a record that a node shows for the first time would outlast a loss of power: there, and on a majority. Damage excuses
    /// no other disk than the one that has it, but no majority can be counted then.
    pub fn is_durable(&self, work: &Work, node: u32, position: u64, record: u64) -> Verdict {
        let Book { members, folders, records, nominees, .. } = &*self.book();
        let is_new = members[node as usize].reached < Some(position);
        if folders.is_empty() || !is_new || members[node as usize].is_damaged {
            return Ok(());
        }
        let has = |disks: &[Disk; 2]| disks.iter().any(|disk| synced(disk, position) == Some(record));
        if !has(&folders[node as usize]) {
            return Err(format!("durable: record {record} is read at {position}, and not on this disk"));
        }
        if records.contains_key(&position) || members.iter().any(|it| it.is_damaged) {
            return Ok(());
        }
        let is_as_founded = nominees.is_empty() && members.iter().all(|it| it.disk == 0);
        let voters = if is_as_founded { work.voters } else { work.least };
        let count = folders.iter().filter(|disks| has(disks)).count() as u32;
        if 2 * count <= voters {
            return Err(format!(
                "durable: record {record} is read at {position}, and on {count} of {voters} disks"
            ));
        }
        Ok(())
    }

    /// Whether a list in which exactly these vote would outlast a loss of power on a majority of them.
    pub fn is_listed(&self, voters: &[EntityId]) -> Verdict {
        let Book { ids, folders, .. } = &*self.book();
        // The list of a founder is no record.
        if folders.is_empty() || voters.len() == 1 {
            return Ok(());
        }
        let named = ids.iter().zip(folders).filter(|(id, _)| voters.contains(id));
        let count = named.filter(|(_, disks)| disks.iter().any(|disk| has_list(disk, voters))).count();
        if 2 * count <= voters.len() {
            return Err(format!(
                "durable: the voters are changed, and {count} of {} have that on disk",
                voters.len()
            ));
        }
        Ok(())
    }

    /// A condition is about to name this position. If it was left out, it counts as that of the record before it.
    pub fn may_be_left_out(&self, position: u64) -> u64 {
        self.book().left_out.insert(position);
        position
    }

    /// This record will never be in the log.
    pub fn refuses(&self, node: u32, record: u64, why: impl fmt::Display) {
        self.book().refused.insert(record, (node, why.to_string()));
    }

    /// A node reads the record that follows the one at `before`.
    pub fn reads(&self, before: u64, position: u64, record: u64) -> Verdict {
        let Book { calls, records, newest, unsure, .. } = &mut *self.book();
        match records.range(before + 1..).next().map(|(at, (record, _))| (*at, *record)) {
            Some(next) if next == (position, record) => return Ok(()),
            Some((at, _)) if at < position => {
                return Err(format!(
                    "same: it reads {position} behind {before}, and so skips the record at {at}"
                ));
            }
            Some((at, _)) if at > position => {
                return Err(format!("same: it reads a record at {position}, where others have none"));
            }
            Some((_, other)) => {
                return Err(format!("same: it reads record {record} at {position}, and others {other}"));
            }
            None => {}
        }
        let before = records.last_key_value().map_or(0, |(_, (_, sum))| *sum);
        records.insert(position, (record, sum(before, position, record)));
        if (FOREIGN..u64::MAX).contains(&record) {
            return Ok(());
        }
        let (writer, ..) = calls.get(record as usize).ok_or_else(|| {
            format!("same: nobody has appended record {record}, which is read at {position}")
        })?;
        let previous = newest.insert(*writer, record);
        if let Some(later) = previous.filter(|later| *later >= record) {
            if let Some((first, _)) = records.range(..position).find(|(_, (it, _))| *it == record) {
                return Err(format!("once: record {record} is at {first}, and again at {position}"));
            }
            return Err(format!("once: record {record} is at {position}, behind record {later} of its node"));
        }
        // Also one whose receipt nobody has looked at.
        let is_missing = |other: &u64| matches!(calls[*other as usize], (by, _, None) if by == *writer);
        let missing = (previous.map_or(0, |previous| previous + 1)..record).find(is_missing);
        if let Some(missing) = missing.filter(|_| !unsure.has(*writer)) {
            return Err(format!(
                "once: record {record} is at {position}, without record {missing} of its node"
            ));
        }
        Ok(())
    }

    /// A reader or a state is given this time for the record at that position.
    pub fn is_timed(&self, who: &str, position: u64, time: Duration) -> Verdict {
        let first = *self.book().times.entry(position).or_insert(time);
        let differs =
            || format!("time: {who} has {time:?} for the record at {position}, and others {first:?}");
        (time == first).then_some(()).ok_or_else(differs)
    }

    /// The position of a record that was read before this one, with so many between them.
    pub fn before(&self, position: u64, between: usize) -> u64 {
        self.book().records.range(..position).nth_back(between).map_or(0, |(at, _)| *at)
    }

    /// A node that has read up to this position keeps these records aside.
    pub fn keeps_aside(&self, read: u64, aside: &BTreeSet<u64>) -> Verdict {
        match self.book().records.range(..=read).find(|(_, (it, _))| *it < FOREIGN && aside.contains(it)) {
            Some((at, (record, _))) => {
                Err(format!("aside: record {record} is given up, and was read at {at}"))
            }
            None => Ok(()),
        }
    }

    /// Notes what the first disk of a node has behind all that was read from it. Only where nothing is trimmed.
    pub fn looks_ahead(&self, node: u32) {
        let Book { members, folders, .. } = &mut *self.book();
        let member = &mut members[node as usize];
        if let Some([disk, _]) = folders.get(node as usize).filter(|_| member.disk == 0) {
            member.unread.extend(behind(disk, member.reached.unwrap_or(0)));
        }
    }

    /// Whether each record that a sound copy has had since it was opened is in the log, which rests, or aside. One with a condition or a
    /// name may have been refused instead.
    pub fn has_set_aside(&self, node: u32) -> Verdict {
        let Book { members, records, calls, .. } = &*self.book();
        let member = &members[node as usize];
        let Some(aside) = member.aside.as_ref().filter(|_| !member.may_have_failed() && !member.is_damaged)
        else {
            return Ok(());
        };
        let read: BTreeSet<u64> = records.values().map(|(record, _)| *record).collect();
        let is_plain = |record: &&u64| matches!(calls.get(**record as usize), Some(((by, _), _, None)) if *by != u32::MAX);
        for record in member.unread.difference(&read).filter(is_plain) {
            if !aside.contains(record) {
                return Err(format!("aside: it had record {record}, which is neither in the log nor aside"));
            }
            sometimes!(GIVEN_UP);
        }
        Ok(())
    }

    /// The sum of the records up to this position, once somebody has read that far.
    pub fn sum_through(&self, position: u64) -> Option<u64> {
        let records = &self.book().records;
        let sum = records.range(..=position).next_back().map_or(0, |(_, (_, sum))| *sum);
        (position == 0 || records.range(position..).next().is_some()).then_some(sum)
    }

    /// The same for the tasks.
    pub fn tasks_through(&self, position: u64) -> Option<Tasks> {
        self.sum_through(position)?;
        let Book { records, stacked, .. } = &*self.book();
        Some(stacked.tasks_of(records.range(..=position).map(|(at, (record, _))| (*at, *record))))
    }

    /// Whether a database that goes through this position names exactly the records that it has to skip, as far as somebody has read them.
    pub fn are_skipped(&self, through: u64, said: &[&Skipped]) -> Verdict {
        let Book { records, stacked, .. } = &*self.book();
        // With so many it may have forgotten older ones, and merged them into the first.
        let from = if said.len() < MAX_SKIPPED { 0 } else { said[1].positions.start };
        let is_said = |position: u64| {
            let range = said.get(said.partition_point(|it| it.positions.end <= position));
            range.is_some_and(|it| it.positions.contains(&position))
        };
        let all = stacked.skips_of(records.range(..=through).map(|(at, (record, _))| (*at, *record)));
        match all.into_iter().find(|(at, is_skipped)| *at >= from && *is_skipped != is_said(*at)) {
            Some((at, true)) => {
                Err(format!("skipped: the database lacks the record at {at}, and does not say so"))
            }
            Some((at, false)) => Err(format!("skipped: the database is said to lack the record at {at}")),
            None => Ok(()),
        }
    }

    /// Whether nobody publishes any more, each reader has all events, and each database all records.
    pub fn has_all_on_top(&self, work: &Work) -> bool {
        let last = self.furthest();
        let Book { members, stacked, .. } = &*self.book();
        (0..).zip(members).all(|(node, it)| {
            let is_done = it.is_publishing == Some(false) && it.filed >= Some(last);
            let has_bus =
                stacked.shards.iter().zip(it.life.polled).all(|(shard, count)| shard.are_all(count));
            let has_bus = has_bus && it.life.has_emitted || !work.has_workers;
            stacked.channel.are_all(it.life.heard) && has_bus && (is_done || !work.has_stack(node))
        })
    }

    /// Whether all are well, know the same to be committed, and have read all of it.
    pub fn rests(&self) -> bool {
        let (last, committed) = (self.furthest(), self.of(0, |it| it.rests_at));
        let has_all = |it: &Member| it.read == last && it.followed.is_none_or(|at| at == last);
        committed >= Some(last) && self.all(|it| it.is_done && it.rests_at == committed && has_all(it))
    }

    /// A node that still appends, or has not read and folded all that anybody has, or was told of; and what it lacks.
    pub fn laggard(&self) -> Option<(u32, String)> {
        let Book { records, told, members, .. } = &*self.book();
        let last = records.last_key_value().map_or(0, |(position, _)| *position).max(*told);
        let lacks = |it: &Member| match it {
            Member { is_done: false, .. } => Some("it still waits for an append".into()),
            Member { read, .. } if *read != last => Some(format!("its reader is at {read} of {last}")),
            Member { folded, .. } if *folded < last => {
                Some(format!("`latest` and the state `sum` have come only to {folded} of {last}"))
            }
            _ => None,
        };
        (0..).zip(members).find_map(|(node, it)| Some((node, lacks(it)?)))
    }
}

impl fmt::Display for Truth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let book = self.book();
        let node = |id: EntityId| book.ids.iter().position(|other| *other == id).unwrap_or(usize::MAX);
        for (number, member) in book.members.iter().enumerate() {
            let Member { disk, openings, error, status, read, folded, life, is_done, .. } = member;
            let (log, status) = match &member.prelude {
                Some((name, status)) => (format!(", in the log {name}"), status),
                None => (String::new(), status),
            };
            let (term, leader) = (status.term, status.leader.map(node));
            let voters: Vec<_> = status.voters().map(node).collect();
            let heard: Vec<_> =
                status.members.iter().filter(|it| it.is_heard).map(|it| node(it.node)).collect();
            let Life { heard: events, polled, .. } = life;
            writeln!(
                f,
                "node {number}{log}: disk {disk}, opening {openings}, term {term}, leader {leader:?}, voters {voters:?}, \
                 hears {heard:?}, read {read}, folded {folded}, events {events}, of the bus {polled:?}, done {is_done}, \
                 last error {error:?}"
            )?;
        }
        if let Some(lender) = book.lenders().last() {
            let open: Vec<u64> = book.stacked.open_jobs().collect();
            writeln!(f, "node {} hands out the jobs; open are {open:?}", lender.1)?;
        }
        Ok(())
    }
}

impl Checker for Truth {
    fn name(&self) -> &'static str {
        "replicas"
    }

    fn wants(&self) -> Wants {
        Wants::NOTES
    }

    fn see(&mut self, _at: Duration, _seen: &Seen<'_>) -> Result<(), Broken> {
        self.book().broken.clone().map_or(Ok(()), Err)
    }

    fn at_end(&mut self, _at: Duration) -> Result<(), Broken> {
        let book = self.book();
        book.stacked.jobs.check(&book.lenders()).map_err(Broken::somewhere)?;
        book.has_own_records()?;
        book.holds_barriers()?;
        let checked = book.history().and_then(|history| history.check());
        checked.map_err(|what| Broken::somewhere(format!("linearizable: {what}")))
    }
}
