//! What runs on the machines. A member appends and publishes all the time, and goes through all that it has when it is asked to.

mod crowds;

use std::collections::BTreeSet;
use std::future::pending;
use std::mem::replace;

use net_proto::time::Duration;
use net_sdk::log::{Entry, LogError, Start};
use net_sdk::{Channel, Guard, Mesh, MeshEvent, ReplicatedLog, rt};

use super::book::{Opening, Report, Setup, Shared, Step, Uses};
use super::ledger::{self, NEWEST, State};
use super::{DESK, MACHINES};
use crate::checkers::Broken;
use crate::fleet::Seat;
use crate::grammar::work::{Ended, Verdict, both, ms};

/// The names of the log, of the one that it may be near, and of its channel.
pub(super) const LOG: &str = "orders";
const OTHER: &str = "stock";
pub(super) const CHANNEL: &str = "news";
/// Between two looks into the book,
const LOOK: Duration = ms(100);
/// and between two records or events of a member.
const PACE: Duration = ms(900);
/// The `silence` of the other log.
const PATIENT: Duration = ms(20_000);
/// Bytes of a record in a flood.
pub(super) const LARGE: usize = 16 << 10;

/// One life of a machine.
pub(super) async fn run(book: Shared, seat: Seat) {
    let node = seat.node();
    loop {
        book.of(node, |it| it.report = Report::default());
        while node != DESK && !book.of(node, |it| it.is_on) {
            rt::sleep(LOOK).await;
        }
        let setup = book.of(node, |it| it.setup);
        let uses = book.open().uses;
        let program = Program { book: book.clone(), seat: seat.clone(), node, setup, uses };
        book.of(node, |it| (it.report.is_running, it.starts) = (true, it.starts + 1));
        program.ends(if node == DESK { program.desk().await } else { program.member().await });
        rt::sleep(LOOK).await;
    }
}

#[derive(Clone)]
struct Program {
    book: Shared,
    seat: Seat,
    node: u32,
    setup: Setup,
    uses: Uses,
}

/// What a member closes before its node ends.
#[derive(Default)]
struct Open {
    logs: Vec<ReplicatedLog>,
    state: Option<State>,
}

impl Program {
    fn reports(&self, what: impl FnOnce(&mut Report)) {
        self.book.of(self.node, |it| what(&mut it.report));
    }

    fn does(&self, doing: &'static str) {
        self.reports(|it| it.doing = doing);
    }

    fn judge(&self, verdict: Verdict) {
        if let Err(what) = verdict {
            self.book.open().broken.get_or_insert(Broken { node: Some(self.node), what });
            self.seat.note("broken", 0);
        }
    }

    fn ends(&self, ended: Ended) {
        let (may_fail, doing) = self.book.of(self.node, |it| (it.may_fail, it.report.doing));
        if !may_fail {
            self.judge(ended.map_err(|error| format!("error: as it {doing}: {error}")));
        }
    }

    fn counts(&self) -> bool {
        !self.book.of(self.node, |it| it.is_astray)
    }

    fn sees(&self, position: u64, number: u64) {
        if self.counts() {
            let verdict = self.book.open().sees(self.node, position, number);
            self.judge(verdict);
        }
    }

    async fn desk(&self) -> Ended {
        let mesh = self.seat.mesh_builder().dir("desk").start().await?;
        let _other = mesh.log(OTHER).voters([mesh.id()]).open().await?;
        self.book.open().desk = Some(mesh);
        pending().await
    }

    /// Until it is switched off, or something fails.
    async fn member(&self) -> Ended {
        self.does("starts");
        let builder = self.seat.mesh_builder().identity(self.book.open().identity(self.node));
        let builder = builder.dir(self.setup.dir.to_string()).bear(self.setup.zone);
        let mesh = builder.join(&self.seat.invite(DESK)).start().await?;
        self.guards(&mesh).await?;
        let mut open = Open::default();
        let is_off = async {
            while self.book.of(self.node, |it| it.is_on) {
                self.guards(&mesh).await?;
                rt::sleep(LOOK).await;
            }
            Ok(())
        };
        self.ends(both(both(self.listens(&mesh), is_off), self.keeps(&mesh, &mut open)).await);
        self.reports(|it| (it.doing, it.status, it.audit) = ("closes", None, 0));
        if let Some(state) = open.state {
            state.close().await;
        }
        for log in open.logs {
            log.close().await;
        }
        mesh.shutdown().await;
        Ok(())
    }

    async fn guards(&self, mesh: &Mesh) -> Ended {
        let (right, before) = self.book.of(self.node, |it| (it.guarded, it.report.guarded));
        if right != before {
            let banned = self.book.open().banned;
            let members = (DESK + 1..MACHINES).filter(|it| Some(*it) != banned).map(|it| self.book.id(it));
            let guard = right.map(|right| members.fold(Guard::new([right]), Guard::by));
            mesh.guard(LOG, guard.unwrap_or_default()).await?;
            self.reports(|it| it.guarded = right);
        }
        Ok(())
    }

    async fn listens(&self, mesh: &Mesh) -> Ended {
        let mut events = mesh.events();
        while let Some(event) = events.next().await {
            match event {
                MeshEvent::Leader { log, leader, .. } if log == LOG => {
                    self.reports(|it| it.told_leader = Some(leader));
                }
                MeshEvent::TwoLogs { node, .. } => self.reports(|it| _ = it.told_strangers.insert(node)),
                _ => {}
            }
        }
        Err("its node has ended".into())
    }

    async fn opens(&self, mesh: &Mesh) -> Result<ReplicatedLog, LogError> {
        let Setup { is_learner, keep, when_full, opening, .. } = self.setup;
        let mut log = mesh.log(LOG).replicas(self.uses.voters).when_full(when_full);
        let named = self.book.open().named.clone();
        if let Some(voters) = named {
            log = log.voters(voters.iter().map(|node| self.book.id(*node)));
        }
        if let Some(bytes) = keep {
            log = log.keep(bytes);
        }
        if self.uses.is_near {
            log = log.near(OTHER);
        }
        if self.uses.is_patient {
            log = log.timeouts(ms(3_000), ms(16_000));
        }
        if is_learner {
            log = log.learner();
        }
        match opening {
            Opening::Open => log.open().await,
            Opening::Restore => log.restore().await,
            Opening::Recover => log.recover().await,
        }
    }

    async fn keeps(&self, mesh: &Mesh, open: &mut Open) -> Ended {
        if self.setup.is_near {
            self.does("opens the other log");
            open.logs.push(mesh.log(OTHER).silence(PATIENT).nearby().await?);
        }
        self.does("opens the log");
        let log = self.opens(mesh).await?;
        open.logs.push(log.clone());
        let shown = self.book.of(self.node, |it| {
            it.setup.opening = Opening::Open;
            it.shown
        });
        if log.last() < shown && !log.status().is_jammed {
            self.judge(Err(format!("kept: it has shown {shown}, and now its log ends at {}", log.last())));
        }
        both(self.watches(mesh, &log), self.works(mesh, &log, &mut open.state)).await
    }

    async fn watches(&self, mesh: &Mesh, log: &ReplicatedLog) -> Ended {
        let mut led = 0;
        loop {
            let status = log.status();
            if status.leader == Some(mesh.id()) && replace(&mut led, status.term) != status.term {
                self.seat.note("leads", status.term);
            }
            self.reports(|it| (it.status, it.publisher) = (Some(status.clone()), Some(log.publisher())));
            rt::timeout(4 * LOOK, log.changed(&status)).await.ok().transpose()?;
        }
    }

    async fn works(&self, mesh: &Mesh, log: &ReplicatedLog, state: &mut Option<State>) -> Ended {
        if self.uses.has_state && !self.setup.is_bare {
            self.does("opens its state");
            *state = Some(State::open(log, self.setup.version).await?);
        }
        let mut channel = None;
        if self.uses.has_events && !self.setup.is_bare {
            self.does("opens the channel");
            channel = Some(mesh.channel(CHANNEL).on(log).open().await?);
        }
        let publishes = async {
            loop {
                self.publish(channel.as_ref()).await?;
                rt::sleep(2 * PACE).await;
            }
        };
        let audits = async {
            loop {
                self.does("works");
                let audit = self.book.open().audit;
                if self.counts() && self.book.of(self.node, |it| it.report.audit.max(it.skips) < audit) {
                    self.audit(log, state.as_ref(), channel.as_ref()).await?;
                    self.reports(|it| it.audit = audit);
                }
                rt::sleep(LOOK).await;
            }
        };
        let errands = both(self.takes_jobs(mesh), self.serves_crowds(log));
        both(both(self.appends(log), publishes), both(audits, errands)).await
    }

    /// One at a time, when it is told to.
    async fn takes_jobs(&self, mesh: &Mesh) -> Ended {
        let (book, node) = (&self.book, self.node);
        let until = async |step| {
            while book.of(node, |it| it.report.step) != step {
                rt::sleep(LOOK).await;
            }
        };
        loop {
            until(Step::Takes).await;
            let mut jobs = mesh.subscribe(CHANNEL).group("members").prefetch(1).await?;
            let job = jobs.next().await.ok_or("the jobs end")?;
            let number = job.bytes.first_chunk().copied().map_or(0, u64::from_le_bytes);
            book.of(node, |it| it.report.step = Step::Holds(number));
            until(Step::Finishes).await;
            if job.done().await.is_ok() {
                book.open().done.insert(number);
            }
            book.of(node, |it| it.report.step = Step::Rests);
        }
    }

    async fn appends(&self, log: &ReplicatedLog) -> Ended {
        loop {
            if self.counts() && self.book.open().flood > 0 {
                self.append(log, LARGE).await?;
                self.book.open().ebbs();
                rt::sleep(LOOK).await;
            } else {
                let (size, since) = (self.book.open().size, rt::now());
                self.append(log, size).await?;
                self.reports(|it| it.waited = it.waited.max(rt::now().since(since)));
                rt::sleep(PACE).await;
            }
        }
    }

    async fn append(&self, log: &ReplicatedLog, size: usize) -> Ended {
        let number = self.book.open().number();
        let record = ledger::record(self.book.open().kind, number, size);
        match log.append(record)?.await {
            Err(LogError::Unsure) if self.uses.trims && log.status().unsure > 0 => {}
            position => self.sees(position?, number),
        }
        Ok(())
    }

    async fn publish(&self, channel: Option<&Channel>) -> Ended {
        let Some(channel) = channel else { return Ok(()) };
        let number = self.book.open().number();
        let padding = vec![7; self.book.open().event_size];
        channel.publish_bytes(CHANNEL, [&number.to_le_bytes()[..], &padding].concat())?;
        channel.stored().await?;
        if self.counts() {
            self.book.open().stored.insert(number);
            self.book.of(self.node, |it| it.stored.insert(number));
        }
        Ok(())
    }

    /// It can write, and its copy and its state have all that anybody has seen.
    async fn audit(&self, log: &ReplicatedLog, state: Option<&State>, channel: Option<&Channel>) -> Ended {
        self.does("appends");
        self.append(log, 0).await?;
        self.does("publishes");
        self.publish(channel).await?;
        self.does("asks for the latest");
        let seen = self.book.open().seen(..).next_back();
        let latest = log.latest().await?;
        if Some(latest) < seen {
            self.judge(Err(format!("latest: it is {latest}, and somebody had seen {seen:?}")));
        }
        if let Some(state) = state {
            self.does("waits for its state");
            let entries = state.through(latest).await?;
            entries.iter().for_each(|(position, number)| self.sees(*position, *number));
            let has = entries.iter().map(|(position, _)| *position).filter(|it| *it <= latest).chain([0]);
            let differs = self.book.open().seen(..=latest).chain([0]).zip(has).find(|(due, has)| due != has);
            if let Some((due, has)) = differs {
                self.judge(Err(format!("state: it has position {has} in the place of {due}")));
            }
        }
        self.does("reads its copy");
        self.read(log, latest).await
    }

    async fn read(&self, log: &ReplicatedLog, through: u64) -> Ended {
        let (mut tail, mut next, mut read) = (log.tail(Start::At(1)), 1, BTreeSet::new());
        while next <= through {
            let positions = match tail.next().await? {
                Entry::Record(record) => {
                    if let Some(number) = ledger::number(NEWEST, &record.value) {
                        self.sees(record.position, number);
                    }
                    read.insert(record.position);
                    record.position..record.position + 1
                }
                Entry::Lost { positions, .. } if self.uses.trims => positions,
                lost @ Entry::Lost { .. } => {
                    self.judge(Err(format!("kept: nobody trims, and its reader gets {lost:?}")));
                    break;
                }
            };
            if positions.start < next || self.book.open().seen(next..positions.start).next().is_some() {
                self.judge(Err(format!("kept: its reader is at {next}, and gets {positions:?}")));
            }
            next = positions.end;
        }
        let before = self.book.of(self.node, |it| replace(&mut it.report.read, read.clone()));
        if let Some(position) = before.difference(&read).next().filter(|_| self.setup.keep.is_none()) {
            self.judge(Err(format!("kept: it keeps everything, and has lost {position}")));
        }
        Ok(())
    }
}
