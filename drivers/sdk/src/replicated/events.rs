//! Events of the bus, or of a channel, in a replicated log: a task carries records between the log and the plane that serves them.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use net_proto::bus::crc32c;
use net_proto::bus::mesh::{BusPlane, Command, Event, Hosting, Keeping, Why};
use net_proto::replica::Status;

use super::{ReplicatedLog, pause};
use crate::log::shelf::Ask;
use crate::log::{Entry, LogError, Receipt, Start, Tail};
use crate::offers::Offers;
use crate::port::{Events, Port};
use crate::{EntityId, Mesh, Predicate, rt};

/// A member that has been without a leader, without room, or without a committed record on its disk for so long sends its users to the others.
const CUT_OFF: Duration = Duration::from_secs(3);
/// Between attempts to append while the log has no room.
const AGAIN: Duration = Duration::from_millis(50);
/// To the log the events are a fold of this name that never has a snapshot, so no member removes any record. Its mark is that of such a fold.
const FOLD: &str = "net-events";
const MARK: &str = "fold/net-events";

struct Keeper {
    log: ReplicatedLog,
    /// The log's number: positions mean nothing in another one.
    number: Option<u64>,
    /// Tells the mesh in which log the events are. It stays when that is recovered.
    mark: u32,
    name: String,
    ports: Port<BusPlane>,
    feed: Events<BusPlane>,
    offers: Arc<Offers>,
    /// The plane may keep the name, and nobody has a handle yet that would end that.
    is_opening: bool,
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.offers.change(&self.name, self.feed.number(), false);
        if self.is_opening {
            let (call, name) = (self.feed.number(), self.name.clone());
            self.ports.tell(Command::Replicated { call, name, what: Keeping::GiveUp });
        }
    }
}

impl Mesh {
    /// Those of the nodes that a query finds which serve the events of this name from a replicated log, the nearest first.
    pub(crate) fn marked(&self, offers: &Offers, query: &Predicate, name: &str) -> Vec<EntityId> {
        let serves =
            |id: &EntityId| self.caps_of(*id).and_then(|said| offers.is_marked(&said, name)) == Some(true);
        self.find_nodes(query).into_iter().map(|found| found.id).filter(serves).collect()
    }

    /// The nodes that serve the events of this name from a replicated log, each with the mark of its log.
    fn marks(&self, offers: &Offers, name: &str) -> Vec<(EntityId, String)> {
        let mark = |id: EntityId| Some((id, offers.mark_of(&self.caps_of(id)?, name)?));
        self.find_nodes(offers.query(name)).into_iter().filter_map(|found| mark(found.id)).collect()
    }

    /// Whether they are not all of one log.
    pub(crate) fn has_several_logs(&self, offers: &Offers, name: &str) -> bool {
        let marks = self.marks(offers, name);
        marks.iter().any(|(_, mark)| *mark != marks[0].1)
    }
}

impl ReplicatedLog {
    /// Has a node keep the events of a name in this log, and say so by `offers`, until it is told `Unhost`. `Ok`: it has all that were confirmed
    /// before. `Err(None)`: it has ended. Dropping the future leaves nothing.
    pub(crate) async fn keep_events(
        &self,
        mesh: &Mesh,
        offers: &Arc<Offers>,
        name: &str,
        hosting: Hosting,
    ) -> Result<(), Option<Why>> {
        let mark = crc32c(self.group.name().as_bytes());
        // Users would read only one of the two. What this node said itself may be over, and else the plane refuses.
        if mesh.marks(offers, name).iter().any(|(id, other)| *id != mesh.id() && *other != mark.to_string()) {
            return Err(Some(Why::Exists));
        }
        let ports = Port::<BusPlane>::new(&mesh.inner.builtin);
        let (log, number, feed) = (self.clone(), self.status().log, ports.subscribe(4));
        let (name, offers) = (name.to_string(), offers.clone());
        let mut keeper = Keeper { log, number, mark, name, ports, feed, offers, is_opening: true };
        let random = mesh.inner.runtime.entropy().first_chunk().copied().map_or(0, u64::from_le_bytes);
        let major = (number.unwrap_or_default() >> 2).max(1);
        keeper.tell(Keeping::Begin { hosting, major, keeper: random }).await.map_err(|_| None)?;
        match keeper.feed.next().await {
            Some(Event::Hosted { refused: None, .. }) => {}
            Some(Event::Hosted { refused, .. }) => return Err(refused),
            _ => return Err(None),
        }
        // Each member counts the events from the first one on.
        self.inner().hold(MARK, Some(1));
        let mut tail = self.tail(Start::At(1));
        let caught_up = async {
            let end = loop {
                match self.latest().await {
                    Err(why) if why.is_retryable() => pause(mesh, AGAIN).await,
                    end => break end?,
                }
            };
            let mut at = 0;
            while at < end {
                at = keeper.apply(&mut tail, true).await?;
            }
            // Also those that do not serve the events: they count for the majority, and a new member gets its records from them.
            self.shelf().inspect(|shelf| shelf.ask(Ask::Need(FOLD.into())));
            keeper.serve().await
        };
        let is_told = caught_up.await;
        if matches!(is_told, Err(LogError::Value { .. })) {
            // The first records are gone: it is of no use to keep the others.
            self.inner().hold(MARK, None);
        }
        if !is_told.map_err(|why| keeper.complain(&why))? {
            return Err(Some(Why::Full));
        }
        keeper.is_opening = false;
        drop(rt::spawn_on(mesh.rt(), keeper.run(tail)));
        Ok(())
    }
}

impl Keeper {
    async fn tell(&self, what: Keeping) -> Result<(), LogError> {
        let command = Command::Replicated { call: self.feed.number(), name: self.name.clone(), what };
        self.ports.command(command).await.map_err(|_| LogError::Closed)
    }

    fn complain(&self, why: &LogError) -> Why {
        if *why != LogError::Closed {
            tracing::error!(%why, name = %self.name, "events cannot be kept in their replicated log");
        }
        Why::Disk
    }

    /// Others may use the events here. Whether the mesh is told so.
    async fn serve(&self) -> Result<bool, LogError> {
        self.tell(Keeping::Serve(true)).await?;
        Ok(self.offers.mark(&self.name, self.feed.number(), self.mark))
    }

    async fn run(self, tail: Tail) {
        let (Ok(ended) | Err(Ok(ended) | Err(ended))) =
            rt::first(self.submit(), rt::first(self.watch(), self.follow(tail))).await;
        if let Err(why) = ended {
            self.complain(&why);
            _ = self.tell(Keeping::Fail).await;
        }
    }

    /// Gives the plane all that is committed from now on.
    async fn follow(&self, mut tail: Tail) -> Result<(), LogError> {
        loop {
            self.apply(&mut tail, false).await?;
        }
    }

    /// Gives the plane the next record of the log. Its position.
    async fn apply(&self, tail: &mut Tail, is_old: bool) -> Result<u64, LogError> {
        match tail.next().await? {
            Entry::Record(record) => {
                self.tell(Keeping::Keep { record: record.value, is_old }).await.map(|()| record.position)
            }
            Entry::Lost { positions, why } => {
                Err(LogError::Value { position: positions.start, why: format!("it was {why}") })
            }
        }
    }

    /// Appends what the plane has, until the name is not kept any more. What comes during one commit goes with the next.
    async fn submit(&self) -> Result<(), LogError> {
        let mut last: Option<Receipt> = None;
        loop {
            let collect = async {
                if let Some(receipt) = last.take() {
                    receipt.await?;
                }
                self.tell(Keeping::Collect).await?;
                pending().await
            };
            let event =
                rt::first(self.feed.next(), collect).await.or_else(|failed: Result<_, LogError>| failed)?;
            let Some(Event::Records { records, is_last, .. }) = event else { return Ok(()) };
            for record in records {
                last = loop {
                    match self.log.append(&record) {
                        Err(_) if is_last => return Ok(()),
                        Err(why) if why.is_retryable() => pause(&self.log.mesh, AGAIN).await,
                        receipt => break Some(receipt?),
                    }
                };
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// Serves others only while this member can go on. Ends when the log is another one.
    async fn watch(&self) -> Result<(), LogError> {
        let ReplicatedLog { group, mesh, .. } = &self.log;
        // How far its disk has what it knows to be committed. One that hangs shows only by that.
        let has = |status: &Status| {
            let me = status.members.iter().find(|member| member.node == mesh.id());
            status.committed.saturating_sub(me.and_then(|me| me.lag).unwrap_or(0))
        };
        let is_well =
            |status: &Status, upto: u64| status.is_current && !status.is_full && has(status) >= upto;
        loop {
            let status = group.until(|now| !is_well(now, now.committed) || now.log != self.number).await?;
            if status.log != self.number {
                break;
            }
            let is_over = |now: &Status, upto: u64| is_well(now, upto) || now.log != self.number;
            let over = group.until(|now| is_over(now, status.committed));
            if rt::first(over, pause(mesh, CUT_OFF)).await.is_err() {
                self.offers.change(&self.name, self.feed.number(), false);
                self.tell(Keeping::Serve(false)).await?;
                let upto = group.status().committed;
                if group.until(|now| is_over(now, upto)).await?.log == self.number {
                    self.serve().await?;
                }
            }
        }
        Err(LogError::Members("the log was recovered: open what keeps events in it again".into()))
    }
}
