//! A bus whose events are in the log. Each machine has one for as long as it runs, whatever becomes of its own copy.

use std::future::pending;

use net_sdk::net::{Cursor, Item, PollRequest, SdkError};
use net_sdk::{Mesh, Net, rt};

use super::super::errands::Stage;
use super::super::marks::{AWAITED, FLUSHED, UNSERVED};
use super::super::stacked::{BUS, SHARDS};
use super::super::truth::Phase;
use super::super::work::{body, number};
use super::{Ended, LOOK, User, both};
use crate::grammar::work::ms;
use crate::sometimes;

async fn build(mesh: &Mesh) -> Net {
    loop {
        // It fails while no member serves.
        if let Ok(bus) = Net::builder().shards(SHARDS as u16).mesh(mesh, BUS, []).build().await {
            return bus;
        }
        rt::sleep(LOOK).await;
    }
}

impl User {
    pub(super) async fn uses_bus(self, mesh: Mesh) {
        let bus = build(&mesh).await;
        let ended = both(both(self.emits(&bus), self.polls(&bus)), self.wakes_up(&mesh)).await;
        self.judge(ended.map_err(|error| format!("bus: {error}")));
    }

    /// The bus of a member that is away goes elsewhere. A second one rests until that is back: so it reads there while that is late, and
    /// writes at another one.
    async fn wakes_up(&self, mesh: &Mesh) -> Ended {
        self.until_stage(|stage| matches!(stage, Stage::Piling(_))).await;
        let bus = build(mesh).await;
        let serves = || mesh.caps_of(mesh.id()).is_some_and(|said| said.get(&format!("log:{BUS}")).is_some());
        self.until_stage(|stage| stage == Stage::Back(self.node) && serves()).await;
        let event = self.truth.stacked(|it| it.shards[0].publishes((self.node, u32::MAX)));
        bus.emit_to(0, body(event, 1))?;
        bus.flush().await.map_err(|error| format!("flush: {error}"))?;
        self.truth.stacked(|it| it.shards[0].are_stored(&[event]));
        self.finds(&bus, &[(0, event)]).await;
        pending().await
    }

    /// Waits for such a stage of the absence; for ever if there is none.
    async fn until_stage(&self, is: impl Fn(Stage) -> bool) {
        while !is(self.truth.stage()) {
            if !self.work.has_absence() || self.truth.is(Phase::Errands) {
                return pending().await;
            }
            rt::sleep(LOOK).await;
        }
    }

    /// Emits a few events at a time, and often the next ones before those are confirmed.
    async fn emits(&self, bus: &Net) -> Ended {
        let (mut rng, mut open) = (self.rng(10), Vec::new());
        while self.truth.is(Phase::Founding) {
            rt::sleep(LOOK).await;
        }
        while !self.truth.is_over() || !open.is_empty() {
            for _ in 0..if self.truth.is_over() { 0 } else { rng.range(1, 3) } {
                let shard = rng.below(SHARDS as u64) as usize;
                let event =
                    self.truth.stacked(|it| it.shards[shard].publishes((self.node, self.seat.life())));
                bus.emit_to(shard as u16, body(event, 1))?;
                open.push((shard, event));
            }
            let (began, was_back) = (self.truth.now(), self.truth.stage() == Stage::Back(self.node));
            if let Ok(flushed) = rt::timeout(ms(rng.range(1, 4 * self.work.pace)), bus.flush()).await {
                flushed.map_err(|error| format!("flush: {error}"))?;
                if was_back {
                    self.finds(bus, &open).await;
                }
                for (shard, event) in open.drain(..) {
                    self.truth.stacked(|it| it.shards[shard].are_stored(&[event]));
                }
                self.truth.of(self.node, |it| it.life.flushed = began);
                sometimes!(FLUSHED);
                rt::sleep(ms(rng.below(4 * self.work.pace))).await;
            }
        }
        self.truth.of(self.node, |it| it.life.has_emitted = true);
        pending().await
    }

    /// Polls until there is no more. Its member lags, and none is gone that may have taken these events, which it has flushed.
    async fn finds(&self, bus: &Net, flushed: &[(usize, u64)]) {
        let (mut missing, mut cursor) = (flushed.to_vec(), Cursor::new());
        loop {
            let Ok(found) = bus.poll(PollRequest::new().limit(1_000).cursor(cursor)).await else { return };
            for event in &found.events {
                missing.retain(|it| Some(*it) != number(&event.raw).map(|it| (event.shard.into(), it)));
            }
            if !found.has_more {
                break;
            }
            sometimes!(AWAITED, found.events.is_empty());
            cursor = found.cursor;
        }
        if !missing.is_empty() && self.truth.stage() == Stage::Back(self.node) {
            self.judge(Err(format!("bus: a poll finds no more, and lacks {missing:?}, which are flushed")));
        }
    }

    /// Reads all events from the first one on. After an error it goes on by itself.
    async fn polls(&self, bus: &Net) -> Ended {
        let mut items = loop {
            match bus.subscribe().await {
                Err(SdkError::Adapter(_)) => rt::sleep(LOOK).await,
                items => break items?,
            }
        };
        loop {
            match items.next().await.ok_or("the subscription ends")? {
                Ok(Item::Event(event)) => {
                    let shard = usize::from(event.shard);
                    let index = self.truth.of(self.node, |it| it.life.polled[shard]);
                    let found = (event.position, number(&event.raw).unwrap_or(u64::MAX));
                    self.truth.stacked(|it| it.shards[shard].hears(index, found))?;
                    self.truth.of(self.node, |it| it.life.polled[shard] += 1);
                }
                Ok(item) => return Err(format!("all are kept, but it gets {item:?}").into()),
                Err(SdkError::Adapter(_)) => sometimes!(UNSERVED),
                Err(error) => return Err(error.into()),
            }
        }
    }
}
