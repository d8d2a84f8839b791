//! The members of one log, and the steps that a scheduler can take. Nothing happens unless it takes one.

use std::fmt;
use std::time::Duration;

use net_proto::codec::Wire;
use net_proto::exchange::BlobId;
use net_proto::log::{Cursor, Tail};
use net_proto::replica::plane::Link;
use net_proto::replica::{
    Failure, Form, Message, NAMED, Opening, Replicated, Saved, Submission, Told, Voters, Wish,
};
use net_proto::time::Instant;
use net_sim::sometimes;

use super::dice::Dice;
use super::folder::Folder;
use super::links::Links;
use super::member::{Limits, Member, Program, id, index};
use super::rules::{Ledger, Pending, Record, rule};

/// Without time passing, so many rounds of all disks and links are taken for an endless loop.
const MOST_ROUNDS: usize = 20_000;
/// Named appends are to follow a multiple of this, so that several members come upon the same name.
const NAME_SPAN: u64 = 16;

/// Prints a step, if one seed is repeated.
macro_rules! note {
    ($cluster:expr, $($words:tt)+) => {
        if $cluster.is_verbose {
            println!("{:?}: {}", $cluster.elapsed(), format_args!($($words)+));
        }
    };
}
pub(super) use note;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Append {
    Plain,
    /// Only if nothing has come behind the last record that its member knows.
    Conditional,
    /// Under a name that others may use too.
    Named,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// Only the program ends.
    Kill,
    PowerLoss,
}

pub struct Cluster {
    pub members: Vec<Member>,
    pub links: Links,
    pub ledger: Ledger,
    pub dice: Dice,
    /// Whether the log has a state, whose snapshots have to cover what is trimmed.
    pub has_fold: bool,
    pub is_verbose: bool,
    /// So many of the first members vote in the beginning.
    founders: usize,
    now: Instant,
}

impl Cluster {
    /// All members are down, and have no files.
    pub fn new(seed: u64, limits: &[Limits], founders: usize) -> Self {
        let member = |(key, limits): (u64, &Limits)| Member::new(*limits, Folder::new(seed, key));
        Self {
            members: (0..).zip(limits).map(member).collect(),
            links: Links::new(limits.len()),
            ledger: Ledger::default(),
            dice: Dice::new(seed, 0),
            has_fold: false,
            is_verbose: std::env::var_os("NET_SIM_SEED").is_some(),
            founders,
            now: Instant::ZERO,
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.now.since(Instant::ZERO)
    }

    /// A member that takes itself for the leader.
    pub fn leader(&self) -> Option<usize> {
        let leads =
            |it: &usize| self.members[*it].copy().is_some_and(|copy| copy.status().leader == Some(id(*it)));
        (0..self.members.len()).find(leads)
    }

    pub fn is_well(&self) -> bool {
        self.members.iter().all(|it| it.program.as_ref().is_some_and(Program::is_well))
    }

    /// Starts a member, if it is down and not away.
    pub fn start(&mut self, member: usize) {
        let Member { program: program @ None, is_away: false, limits, opening, .. } =
            &mut self.members[member]
        else {
            return;
        };
        let as_usual = || Opening::Join(Voters::These((0..self.founders).map(id).collect()));
        let (opening, random) = (opening.take().unwrap_or_else(as_usual), self.dice.bits());
        let copy = Replicated::new(id(member), opening, limits.sizes(), random).when_full(limits.when_full);
        *program = Some(Program::new(copy, random));
        note!(self, "{member} starts");
        self.drain(member);
    }

    pub fn crash(&mut self, member: usize, how: Crash) {
        note!(self, "{member} ends: {how:?}");
        self.links.cut_all(member, &mut self.dice);
        self.links.forget(member);
        let Member { program, folder, .. } = &mut self.members[member];
        *program = None;
        match how {
            Crash::Kill => folder.release(),
            Crash::PowerLoss => folder.lose_power(),
        }
    }

    pub fn connect(&mut self, one: usize, other: usize) {
        if self.members[one].is_open() && self.members[other].is_open() && self.links.connect(one, other) {
            note!(self, "{one} and {other} connect");
        }
    }

    /// Nothing comes from a member or gets to it, and both sides are told so. Their links last.
    pub fn isolate(&mut self, member: usize) {
        for (from, to) in (0..self.members.len()).flat_map(|other| [(member, other), (other, member)]) {
            if self.links.silence(from, to) {
                self.call(to, |copy, now| copy.handle_link(now, id(from), Link::Silent));
            }
        }
    }

    pub fn mend_links(&mut self) {
        for from in 0..self.members.len() {
            for to in 0..self.members.len() {
                if self.links.thaw(from, to) {
                    self.call(to, |copy, now| copy.handle_link(now, id(from), Link::Back));
                }
            }
        }
    }

    pub fn mend_disks(&mut self) {
        self.members.iter_mut().for_each(|it| it.folder.mend());
    }

    /// The next thing arrives that is on this way. Whether there was one.
    pub fn deliver(&mut self, from: usize, to: usize) -> bool {
        let Some(what) = self.links.receive(from, to, &mut self.dice) else { return false };
        match &what {
            Link::Came(bytes) => {
                note!(self, "{from} to {to}: {:.500}", format!("{:?}", Message::decode_exact(bytes)))
            }
            other => note!(self, "{from} to {to}: {other:?}"),
        }
        self.call(to, |copy, now| copy.handle_link(now, id(from), what));
        true
    }

    /// An operation of this member's disk ends. Whether one could.
    pub fn store(&mut self, member: usize) -> bool {
        let Some((ticket, result)) = self.members[member].folder.step(&mut self.dice) else { return false };
        if let Err(why) = &result {
            note!(self, "the disk of {member} says: {why}");
        }
        self.call(member, |copy, now| copy.handle_stored(now, ticket, result));
        true
    }

    pub fn pass(&mut self, time: Duration) {
        self.now += time;
        for member in 0..self.members.len() {
            if self.members[member].copy().and_then(Replicated::poll_timeout).is_some_and(|at| at <= self.now)
            {
                self.call(member, |copy, now| copy.handle_timeout(now));
            }
        }
    }

    /// Appends up to three records, if the member has room for them.
    pub fn append(&mut self, member: usize, how: Append) {
        let Some(program) = self.members[member].open() else { return };
        if program.copy.room() == 0 || how == Append::Plain && !program.copy.has_room() {
            return;
        }
        let (producer, last) = match how {
            Append::Plain => (member as u64, None),
            Append::Conditional => (member as u64, Some(program.copy.last())),
            Append::Named => {
                let last = self.ledger.newest / NAME_SPAN * NAME_SPAN;
                (NAMED | last << 8 | self.dice.pick(&[0, 1]), Some(last))
            }
        };
        let records = vec![vec![7; self.dice.pick(&[1, 1, 100, 600])]; self.dice.between(1, 3)];
        let first = Record { incarnation: program.incarnation, seq: program.appended + 1 };
        let mut tail = Tail::new(producer, first.incarnation, first.seq, 0);
        tail.append(&records, None, 0).expect("they are few and small");
        let run = tail.take().expect("it has records").finish();
        program.appended += records.len() as u64;
        program.pending.push_back(Pending { first, follows: last.filter(|_| how == Append::Conditional) });
        self.call(member, |copy, now| {
            copy.submit(now, Submission { run, last, is_named: how == Append::Named })
        });
    }

    /// Appends while everything happens in time. Whether the outcome has come within `limit`.
    pub fn append_calmly(&mut self, member: usize, limit: Duration) -> bool {
        self.append(member, Append::Plain);
        self.calm_until(limit, |all| {
            all.members[member].program.as_ref().is_some_and(|it| it.pending.is_empty())
        })
    }

    pub fn ask_latest(&mut self, member: usize) {
        let Some(program) = self.members[member].open() else { return };
        program.questions.push(self.ledger.newest);
        let number = program.questions.len() as u64;
        self.call(member, |copy, now| copy.ask_latest(now, number));
    }

    /// Reads from any position that the member has shown.
    pub fn read(&mut self, member: usize) {
        let Some(program) = self.members[member].open().filter(|it| it.next > 1 && it.readers.len() < 3)
        else {
            return;
        };
        program.calls += 1;
        let (reader, from) = (program.calls, self.dice.position(program.next - 1));
        program.readers.insert(reader, from);
        self.call(member, |copy, now| copy.read(now, reader, Cursor::new(from)));
    }

    pub fn wish(&mut self, member: usize, wish: Wish) {
        let Some(program) = self.members[member].open() else { return };
        program.calls += 1;
        let number = program.calls;
        note!(self, "{member} wishes {wish:?}");
        self.call(member, |copy, now| copy.wish(now, number, wish));
    }

    /// A member that trims saves its state.
    pub fn make_snapshot(&mut self, member: usize) {
        let Member { program: Some(program), limits, .. } = &self.members[member] else { return };
        if limits.keep.is_some() && !program.lends {
            self.keep_snapshot(member, program.next.saturating_sub(1));
        }
    }

    /// A member takes a snapshot that it is offered, if another one still has that.
    pub fn fetch_snapshot(&mut self, member: usize) {
        let Some(program) = &self.members[member].program else { return };
        let mut offers = program.offers.iter().rev();
        let held = offers
            .find(|(saved, from)| from.iter().any(|it| self.members[index(*it)].snapshot == saved.through));
        if let Some((saved, _)) = held {
            self.keep_snapshot(member, saved.through);
        }
    }

    fn keep_snapshot(&mut self, member: usize, through: u64) {
        let it = &mut self.members[member];
        if self.has_fold && it.is_open() && !it.folder.is_stalled && through > it.snapshot {
            it.snapshot = through;
            note!(self, "{member} has a snapshot through {through}");
            self.tell_snapshot(member);
        }
    }

    fn tell_snapshot(&mut self, member: usize) {
        let through = self.members[member].snapshot;
        let form = if through > 0 { Form::Blob { version: 1, id: BlobId([7; 32]) } } else { Form::Empty };
        let saved = Vec::from_iter(self.has_fold.then(|| Saved { through, form, ..Saved::empty("state") }));
        self.call(member, |copy, now| copy.handle_saved(now, saved, 100));
    }

    /// Mends links and disks, and lets everything happen in time until `is_done`. Whether that was within `limit`.
    /// Who is away stays away, and slow removals stay slow.
    pub fn calm_until(&mut self, limit: Duration, is_done: impl Fn(&Self) -> bool) -> bool {
        self.mend_disks();
        self.mend_links();
        let end = self.now + limit;
        while self.now < end {
            (0..self.members.len()).for_each(|member| self.start(member));
            let has_ended = (0..MOST_ROUNDS).any(|_| !self.round());
            rule!(Rests, has_ended, "the copies go on and on while no time passes");
            if is_done(self) {
                return true;
            }
            // One that has just failed is started again without waiting for the timers of others.
            let restart = self.members.iter().any(|it| it.program.is_none() && !it.is_away);
            let timers = self.members.iter().filter_map(|it| it.copy()?.poll_timeout());
            let next =
                timers.chain(restart.then(|| self.now + Duration::from_secs(1))).fold(end, Instant::min);
            self.pass(next.since(self.now).max(Duration::from_millis(1)));
        }
        false
    }

    pub fn calm_for(&mut self, time: Duration) {
        self.calm_until(time, |_| false);
    }

    /// Each disk and each way takes a step. Whether any had one to take.
    fn round(&mut self) -> bool {
        let (count, mut has_moved) = (self.members.len(), false);
        for member in 0..count {
            has_moved |= self.store(member);
            self.fetch_snapshot(member);
            for other in 0..count {
                self.connect(member, other);
                has_moved |= self.deliver(member, other);
            }
        }
        has_moved
    }

    /// Calls the copy of a member that runs, and does what follows from that.
    pub fn call(&mut self, member: usize, call: impl FnOnce(&mut Replicated, Instant)) {
        if let Some(program) = &mut self.members[member].program {
            call(&mut program.copy, self.now);
            self.drain(member);
        }
    }

    /// Takes all that a copy has to tell and to store.
    fn drain(&mut self, member: usize) {
        let Member { program: Some(program), folder, snapshot, is_harmed, .. } = &mut self.members[member]
        else {
            return;
        };
        let ledger = &mut self.ledger;
        loop {
            while let Some((ticket, op)) = program.copy.poll_store() {
                folder.submit(ticket, op);
            }
            if let Some(why) = program.copy.failure() {
                let is_outdated = matches!(why, Failure::Alone | Failure::Empty | Failure::Lost);
                let has_cause = matches!(why, Failure::Files(_)) || is_outdated && ledger.is_void;
                rule!(Running, has_cause, "member {member} fails: {why}");
                return self.crash(member, Crash::Kill);
            }
            match program.copy.poll_event() {
                Some(Told::Send { to, link, message }) => {
                    self.links.send(member, index(to), link, Link::Came(message))
                }
                Some(Told::Renewed) => {
                    sometimes!("a copy has lost its vote");
                    rule!(Vote, *is_harmed || ledger.is_void, "member {member} goes on as a new copy");
                }
                Some(told) => hear(member, program, ledger, told),
                None => break,
            }
        }
        if program.is_open {
            let gone = program.copy.gone();
            let is_covered = gone <= *snapshot || !self.has_fold || ledger.is_void;
            rule!(
                Covered,
                is_covered,
                "member {member} is without {gone}, and its snapshot ends at {snapshot}"
            );
        } else if program.copy.copy().is_some() {
            program.is_open = true;
            let everybody = (0..self.members.len()).map(id).collect();
            self.call(member, |copy, now| copy.handle_shown(now, everybody));
            self.tell_snapshot(member);
        }
    }
}

/// Notes and checks what a copy tells its program.
fn hear(member: usize, program: &mut Program, ledger: &mut Ledger, told: Told) {
    match told {
        Told::From(next) => {
            sometimes!("a copy goes on behind records that it has missed", program.is_open);
            program.next = next;
        }
        Told::Committed(run) => {
            ledger.see(member, program.next, &run);
            program.next += u64::from(run.len());
        }
        Told::Settled(run, outcome) => ledger.settle(program.pending.pop_front(), &run, outcome),
        Told::Latest(number) => {
            program.answered = number as usize;
            let (last, least) = (program.copy.last(), program.questions[program.answered - 1]);
            rule!(
                Latest,
                last >= least || ledger.is_void,
                "member {member} says {last} after {least} was shown"
            );
        }
        Told::Page(page) => {
            if let Some(from) = program.readers.remove(&page.reader) {
                ledger.read(member, from, page);
            }
        }
        Told::Offers(offers) => program.offers = offers,
        Told::Lends(lends) => program.lends = lends,
        Told::Unreadable(from, why) => {
            rule!(Running, false, "member {member} cannot read a message of {}: {why:?}", index(from));
        }
        _ => {}
    }
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.members.iter().enumerate().try_for_each(|(number, it)| write!(f, "\n  member {number}: {it}"))
    }
}
