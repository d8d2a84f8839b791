//! What an application builds on the log: a database, and a channel whose events are kept there.

use std::future::pending;

use net_proto::bus::mesh::Entry as Events;
use net_proto::time::Duration;
use net_sdk::channel::{Cursor, Item, Subscription};
use net_sdk::db::{NetDb, Status, Task};
use net_sdk::fold::{FoldError, Table};
use net_sdk::log::{Entry, LogError, Start};
use net_sdk::net::Hosting;
use net_sdk::{Channel, Mesh, ReplicatedLog, rt};

use super::super::errands::Stage;
use super::super::errands::Stream;
use super::super::marks::{DISCARDED, HEARD, NO_TASK};
use super::super::stacked::{BUS, CHANNEL, KEPT};
use super::super::truth::{Answer, Phase};
use super::super::work::{body, number};
use super::{Ended, LOOK, User, both, is_in_doubt};
use crate::grammar::work::{Verdict, ms};
use crate::keyed::Rng;
use crate::sometimes;

/// Changes the number of an event, so that nothing else in a record looks like it.
const EVENT: u64 = 0x5eed_0f3a_9c71_b2d4;

pub(super) fn event_of(bytes: &[u8]) -> u64 {
    number(bytes).map_or(u64::MAX, |it| it ^ EVENT)
}

/// Whether these bytes are in a record that the copy has by now behind that position, or may be in one that is gone.
async fn may_have(log: &ReplicatedLog, mut before: u64, bytes: &[u8]) -> Result<bool, LogError> {
    let (mut tail, last) = (log.tail(Start::At(before + 1)), log.last());
    while before < last {
        let Entry::Record(record) = tail.next().await? else { return Ok(true) };
        if record.value.starts_with(Events::PREFIX) && record.value.windows(bytes.len()).any(|it| it == bytes)
        {
            return Ok(true);
        }
        before = record.position;
    }
    Ok(false)
}

/// Whether each index finds what a look at all tasks does. They are in no snapshot, so a member that goes on from one makes them anew.
fn are_indexed(tasks: &Table<u64, Task>) -> Verdict {
    let all = || tasks.iter().map(|(_, task)| task);
    let with = |status| all().filter(move |task| task.status == status);
    let mut by_time: Vec<&Task> = all().collect();
    by_time.sort_by_key(|task| task.updated);
    let indexes = [
        ("open", tasks.open().eq(with(Status::Open))),
        ("done", tasks.done().eq(with(Status::Done))),
        ("updated_since", tasks.updated_since(Duration::ZERO).eq(by_time)),
    ];
    match indexes.into_iter().find(|(_, fits)| !fits) {
        Some((name, _)) => Err(format!("indexed: `{name}` does not find the tasks that the database has")),
        None => Ok(()),
    }
}

impl User {
    /// Changes tasks, whoever made them, and compares all with what the records give.
    pub(super) async fn files(self, log: ReplicatedLog, db: NetDb) -> Ended {
        let (mut rng, mut id) = (self.rng(6), 0);
        loop {
            let is_over = self.truth.is_over();
            rt::sleep(if is_over { LOOK } else { ms(rng.range(1, 2 * self.work.pace)) }).await;
            if !self.truth.is(Phase::Founding) && !self.truth.is_over() {
                match self.changes_task(&db, &mut rng, &mut id).await {
                    Err(FoldError::Log(error)) if is_in_doubt(&log, &error) => {}
                    Ok(()) | Err(FoldError::Forgotten { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            let state = db.fold().through(log.last()).await?;
            let through = state.through();
            let found =
                state.tasks.iter().map(|(id, it)| (*id, (it.title.clone(), it.status == Status::Done)));
            if self.truth.tasks_through(through).is_some_and(|tasks| !found.eq(tasks)) {
                self.judge(Err(format!(
                    "state: through {through} the database is not what the records give"
                )));
            }
            self.judge(
                state.tasks.iter().try_for_each(|(id, it)| self.truth.is_timed("a task", *id, it.created)),
            );
            self.judge(self.truth.are_skipped(through, &Vec::from_iter(state.skipped())));
            self.judge(are_indexed(&state.tasks));
            self.truth.of(self.node, |it| it.filed = Some(through));
        }
    }

    /// Makes a task, or completes or deletes one; perhaps that with this `id` again, which was the last one.
    async fn changes_task(&self, db: &NetDb, rng: &mut Rng, id: &mut u64) -> Result<(), FoldError> {
        let ids: Vec<u64> = db.read().await?.tasks.iter().map(|(id, _)| *id).collect();
        if rng.chance(500_000) || ids.is_empty() {
            let (call, record) = (self.truth.now(), self.truth.sends());
            self.truth.stacked(|it| it.tasks.insert(record));
            *id = db.tasks().create(record.to_string()).await?;
            self.truth.answers(call, Answer::At(record, *id));
            if db.read().await?.through() < *id {
                self.judge(Err(format!("state: task {id} is made, and cannot be seen")));
            }
            return Ok(());
        }
        if rng.chance(600_000) {
            *id = ids[rng.below(ids.len() as u64) as usize];
        }
        let (was_gone, deletes) = (!ids.contains(id), rng.chance(600_000));
        let done = if deletes { db.tasks().delete(*id).await } else { db.tasks().complete(*id).await };
        let status = db.read().await?.tasks.get(id).map(|task| task.status);
        let is_right = match done {
            Ok(()) => !was_gone && (status.is_none() || !deletes && status == Some(Status::Done)),
            Err(FoldError::Skipped { .. }) => status.is_none(),
            Err(error) => return Err(error),
        };
        sometimes!(NO_TASK, done.is_err());
        if !is_right {
            self.judge(Err(format!("state: a change of task {id} says {done:?}, and that is {status:?}")));
        }
        Ok(())
    }

    /// Serves the channel, and perhaps the bus, but not while another member is to do so alone.
    pub(super) async fn serves(self, mesh: Mesh, log: ReplicatedLog) -> Ended {
        let mut rng = self.rng(7);
        loop {
            self.serves_once(&mesh, &log, &mut rng).await?;
            self.truth.of(self.node, |it| it.is_publishing = None);
            while self.truth.stage() != Stage::Free {
                rt::sleep(LOOK).await;
            }
        }
    }

    async fn serves_once(&self, mesh: &Mesh, log: &ReplicatedLog, rng: &mut Rng) -> Ended {
        let _host = if self.work.has_workers {
            Some(mesh.host_events_on(log, BUS, Hosting::default()).await?)
        } else {
            None
        };
        let opening = mesh.channel(CHANNEL).on(log);
        let channel = if self.work.discards { opening.keep(KEPT, 1 << 20) } else { opening }.open().await?;
        both(self.publishes(log, &channel, rng), self.reads_dead_letters(&channel)).await
    }

    /// Publishes a few events at a time. `Ok`: it is to close the channel.
    async fn publishes(&self, log: &ReplicatedLog, channel: &Channel, rng: &mut Rng) -> Ended {
        let opening = self.truth.of(self.node, |it| {
            it.is_publishing = Some(true);
            it.openings
        });
        while self.truth.is(Phase::Founding) {
            rt::sleep(LOOK).await;
        }
        while !self.truth.is_over() {
            let may_publish = match self.truth.stage() {
                Stage::Free => true,
                Stage::Piling(pile) => self.truth.stacked(|it| it.channel.count()) < pile,
                Stage::Away(_) | Stage::Filling | Stage::Back(_) => false,
                Stage::Alone(node) if node == self.node => self.truth.lender() == Some(node),
                Stage::Alone(_) => return Ok(()),
            };
            if !may_publish {
                rt::sleep(LOOK).await;
                continue;
            }
            let new = |_| self.truth.stacked(|it| it.channel.publishes((self.node, opening)));
            let stream = self.truth.of(self.node, |it| it.stream);
            match stream {
                Stream::Off | Stream::Ready => {}
                Stream::Asked => self.truth.of(self.node, |it| it.stream = Stream::Ready),
                Stream::Flows => {
                    let event = new(0);
                    self.truth.jobs(|it| it.publishes(event));
                    channel.publish_bytes(CHANNEL, body(EVENT ^ event, 1))?;
                }
            }
            if stream != Stream::Off {
                rt::sleep(LOOK / 2).await;
                continue;
            }
            let most = if self.work.is_impatient { 8 } else { 3 };
            let events: Vec<u64> = (0..rng.range(1, most)).map(new).collect();
            let (before, mut last) = (log.last(), Vec::new());
            for event in &events {
                self.truth.jobs(|it| it.publishes(*event));
                last = body(EVENT ^ event, 1);
                channel.publish_bytes(CHANNEL, &last)?;
                // Then some are on their way whenever it is cut off, and others wait behind those.
                if self.work.is_impatient {
                    rt::sleep(ms(rng.range(1, self.work.pace / 2))).await;
                }
            }
            channel.stored().await?;
            if !may_have(log, before, &last).await? {
                self.judge(Err(format!("events: {events:?} are said to be stored, and are not committed")));
            }
            self.truth.stacked(|it| it.channel.are_stored(&events));
            if !self.work.is_impatient && !matches!(self.truth.stage(), Stage::Piling(_)) {
                rt::sleep(ms(rng.below(4 * self.work.pace))).await;
            }
        }
        self.truth.of(self.node, |it| it.is_publishing = Some(false));
        pending().await
    }

    /// Reads all events for as long as the machine runs: at other members while its own copy is closed, or of no use.
    pub(super) async fn subscribes(self, mesh: Mesh) {
        let (mut rng, mut cursor) = (self.rng(11), Cursor::default());
        loop {
            let mut items = match mesh.subscribe(CHANNEL).after(cursor).await {
                Ok(items) => items,
                Err(error) => return self.fails(error),
            };
            let count = if self.work.discards { rng.range(1, 30) } else { u64::MAX };
            if self.takes_items(&mut items, count).await.is_none() {
                return;
            }
            cursor = items.cursor();
            drop(items);
            rt::sleep(ms(rng.below(2 * self.work.pace))).await;
        }
    }

    /// `None`: the subscription ends before it has had so many.
    async fn takes_items(&self, items: &mut Subscription, count: u64) -> Option<()> {
        for _ in 0..count {
            let item = items.next().await?;
            let index = self.truth.of(self.node, |it| it.life.heard);
            match item {
                Item::Event(event) => {
                    let found = (event.position, event_of(&event.bytes));
                    self.judge(self.truth.stacked(|it| it.channel.hears(index, found)));
                    self.truth.of(self.node, |it| it.life.heard += 1);
                    sometimes!(HEARD);
                }
                Item::Lost { from, to, .. } if self.work.discards => {
                    let had = self.truth.stacked(|it| it.channel.loses(index, from, to));
                    self.judge(had.map(|had| self.truth.of(self.node, |it| it.life.heard = had)));
                    sometimes!(DISCARDED);
                }
                Item::Lost { .. } => self.judge(Err(format!("events: all are kept, but it gets {item:?}"))),
                _ => {}
            }
        }
        Some(())
    }
}
