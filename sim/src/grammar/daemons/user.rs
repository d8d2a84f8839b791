//! Applications on the whole SDK: the reference, and hosts that pass a counter on soon after they have got it.

use std::future::pending;

use net_proto::identity::MeshId;
use net_proto::time::Duration;
use net_sdk::call::Ran;
use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Failure, Host, Hosted, Progress};
use net_sdk::{Guard, Identity, Mesh, Right, rt};
use serde::{Deserialize, Serialize};

use super::truth::{Book, COPIED, FROZEN, GIVEN, MOVED, Truth, Verdict};
use super::{standby, ward};
use crate::checkers::Broken;
use crate::fleet::{Seat, identity};
use crate::grammar::work::{Ended, ms};
use crate::keyed::{Domain, Rng, bytes32};
use crate::sometimes;

/// Between two looks, and before another try.
const LOOK: Duration = ms(100);
/// How long a grant lasts: longer than any clock is off.
const GRANTED: Duration = Duration::from_secs(30 * 24 * 3600);

/// Says after each number how many it has had, and their sum. Answers a call with how many calls it has had.
#[derive(Default, Serialize, Deserialize)]
struct Counter {
    count: u64,
    sum: u64,
    calls: u64,
}

impl Daemon for Counter {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::Published(event) => {
                self.count += 1;
                self.sum += event.json::<u64>().unwrap_or(0);
                cx.emit("total", &(self.count, self.sum));
            }
            Event::Called { .. } => {
                self.calls += 1;
                cx.answer(&self.calls);
            }
            _ => {}
        }
    }
}

/// Only takes room.
#[derive(Default, Serialize, Deserialize)]
struct Replica(u8);

impl Daemon for Replica {
    fn handle(&mut self, _: &mut Cx, _: Event) {}
}

/// The application of one life of a machine.
#[derive(Clone)]
pub(super) struct User {
    seed: u64,
    truth: Truth,
    seat: Seat,
    node: u32,
    nodes: u32,
}

impl User {
    pub fn new(seed: u64, truth: &Truth, seat: &Seat) -> Self {
        let (node, mut book) = (seat.node(), truth.book());
        book.replicas[node as usize].clear();
        book.reigns.has(node, false);
        Self { seed, truth: truth.clone(), seat: seat.clone(), node, nodes: book.ids.len() as u32 }
    }

    fn with<T>(&self, does: impl FnOnce(&mut Book) -> T) -> T {
        does(&mut self.truth.book())
    }

    fn judge(&self, verdict: Verdict) {
        if let Err(what) = verdict {
            self.with(|book| _ = book.broken.get_or_insert(Broken::at(self.node, what)));
            self.seat.note("broken", 0);
        }
    }

    fn rng(&self, part: u64) -> Rng {
        let key = (u64::from(self.node) << 40) | (u64::from(self.seat.life()) << 8) | part;
        Rng::new(self.seed, Domain::Application, key)
    }

    /// Lives until its machine crashes. Only a disk that fails may make anything else fail.
    pub async fn live(self) {
        if let Err(error) = self.runs().await {
            self.judge(self.with(|book| book.fails(self.node, format!("error: {error}"))));
        }
    }

    /// On every fourth seed the mesh has a root, which guards who may host the daemons, and grants that to each machine in each life.
    async fn starts(&self) -> net_sdk::Result<Mesh> {
        let mut invite = self.seat.invite((self.node + 1) % self.nodes);
        let builder = self.seat.mesh_builder().dir("disk");
        if self.seed % 4 != 2 {
            return builder.join(&invite).start().await;
        }
        let root = Identity::from_seed(&bytes32(self.seed, Domain::Identity, u64::MAX, 1));
        invite.mesh.id = MeshId(root.id().0);
        let [(many, _), (one, _)] = self.with(|book| book.groups());
        let names = ["total", standby::NAME, ward::NAME, many, one];
        let joins = root.grant(identity(self.seed, self.node).id()).join().ttl(GRANTED);
        let grant = names.into_iter().fold(joins, |grant, name| grant.host(name)).issue(rt::unix())?;
        let mesh = builder.join(&invite).grant(&grant).start().await?;
        if self.node == 0 {
            for name in names {
                mesh.guard_all(&root, name, Guard::new([Right::Host])).await?;
            }
        }
        Ok(mesh)
    }

    async fn runs(&self) -> Ended {
        let mesh = self.starts().await?;
        standby::begin(self.seed, &self.truth, &self.seat, &mesh);
        ward::begin(&self.truth, &self.seat, &mesh, self.rng(3)).await?;
        if self.node == 0 { self.reference(mesh).await } else { self.hosts(mesh).await }
    }

    async fn reference(&self, mesh: Mesh) -> Ended {
        let plant = mesh.channel("plant/*").open().await?;
        let mut totals = mesh.subscribe("total").after(Cursor::default()).await?;
        let user = self.clone();
        drop(rt::spawn(async move {
            while let Some(item) = totals.next().await {
                if let Item::Event(event) = item {
                    let (count, sum) = event.json::<(u64, u64)>().unwrap_or((0, 1));
                    user.judge(user.with(|book| book.hears(count, sum)));
                }
            }
        }));
        drop(rt::spawn(self.clone().calls(mesh.clone())));
        for (name, count) in self.with(|book| book.groups()) {
            let like = mesh.host::<Replica>(name);
            drop(rt::spawn(async move {
                // If there is none, the groups are not whole in the end.
                let _group = like.replicas(count).await;
                pending::<()>().await;
            }));
        }
        let mut rng = self.rng(0);
        while !self.with(|book| book.is_over) {
            let number = self.with(|book| {
                book.published += 1;
                book.published
            });
            plant.publish("plant/7", &number)?;
            rt::sleep(ms(rng.range(1, 120))).await;
        }
        pending().await
    }

    /// By its id and by its name, one call after the other.
    async fn calls(self, mesh: Mesh) {
        let (mut rng, mut daemon) = (self.rng(1), None);
        loop {
            rt::sleep(ms(rng.range(1, 300))).await;
            let Some(id) = self.with(|book| book.daemon) else { continue };
            let by_id = daemon.get_or_insert_with(|| mesh.daemon(id));
            let answer: Result<u64, DaemonError> = if rng.chance(500_000) {
                by_id.call(&()).await
            } else {
                mesh.call("total", &()).await.map_err(Into::into)
            };
            match answer {
                Ok(calls) => self.judge(self.with(|book| book.is_answered(calls))),
                Err(why) => self.with(|book| {
                    book.unsure +=
                        u64::from(matches!(&why, DaemonError::Call(call) if call.ran() != Ran::No));
                    book.error = Some(why.to_string());
                }),
            }
        }
    }

    async fn hosts(&self, mesh: Mesh) -> Ended {
        let host = mesh.hosts::<Counter>().await?;
        drop(rt::spawn(self.clone().counts(mesh.hosts::<Replica>().room(1).await?)));
        let mut own = None;
        while self.node == 1 && own.is_none() {
            let counter =
                mesh.host::<Counter>("total").reads("plant/*").publishes("total").serves().durable();
            match counter.spawn().await {
                Ok(counter) => {
                    if self.with(|book| *book.daemon.get_or_insert(counter.id())) != counter.id() {
                        self.judge(Err("one: the counter is born again".into()));
                    }
                    own = Some(counter);
                }
                // Somebody offers it at this moment.
                Err(DaemonError::InUse { .. }) => rt::sleep(LOOK).await,
                Err(why) => return Err(why.into()),
            }
        }
        let mut rng = self.rng(2);
        loop {
            rt::sleep(ms(rng.range(20, 600))).await;
            let here = host.daemons().pop().or_else(|| own.clone().filter(Hosted::is_here));
            if let Some(counter) = here.filter(|_| self.nodes > 2 && !self.with(|book| book.is_over)) {
                self.passes_on(&counter, &mut rng).await?;
            }
        }
    }

    /// Moves the counter to any other host, and now and then thinks better of it.
    async fn passes_on(&self, counter: &Hosted, rng: &mut Rng) -> Ended {
        let hosts = u64::from(self.nodes - 1);
        let to = 1 + (u64::from(self.node) + rng.below(hosts - 1)) % hosts;
        let mut moving = counter.move_to(self.with(|book| book.ids[to as usize]));
        while let Some(progress) = moving.next().await {
            sometimes!(COPIED, progress == Progress::Restore);
            sometimes!(FROZEN, progress == Progress::Replay);
            sometimes!(GIVEN, progress == Progress::Cutover);
            sometimes!(MOVED, progress == Progress::Complete);
            if rng.chance(30_000) {
                moving.cancel();
            }
        }
        match moving.await {
            Ok(()) => self.with(|book| book.moves += 1),
            Err(DaemonError::Move { why, .. }) if why != Failure::Lost && counter.is_here() => {
                self.with(|book| book.error = Some(why.to_string()));
            }
            Err(why) => return Err(why.into()),
        }
        Ok(())
    }

    /// Notes which replicas run here.
    async fn counts(self, host: Host) {
        loop {
            let names: Vec<_> = host.daemons().iter().map(|replica| replica.name().to_owned()).collect();
            self.judge(self.with(|book| book.runs(self.node, names)));
            rt::sleep(LOOK).await;
        }
    }
}
