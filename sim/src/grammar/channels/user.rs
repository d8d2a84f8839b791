//! An application on the whole SDK that publishes, or reads what it may, as its habits say.

mod jobs;

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::Relaxed};

use net_proto::authority::covers;
use net_proto::identity::{Identity, MeshId};
use net_proto::mesh::index::Want;
use net_proto::mesh::inquiry::{Answer, Question};
use net_proto::statement::SKEW;
use net_proto::time::Duration;
use net_sdk::channel::{DeadLetters, Subscription};
use net_sdk::{Channel, ChannelError, Grant, Guard, Mesh, No, Right, rt};

use super::subnets::{GATEWAY, PLACES, SUBNET};
use super::truth::{Truth, text};
use super::work::{Ends, GUARDED, NAMES, Name, Publishes, RARE, Reads, Role, Work};
use crate::fleet::{Seat, identity};
use crate::forged::forged;
use crate::keyed::{Domain, Rng, bytes32};

/// Each grant lets its node write one name below this, too, so that a publisher can be asked what it knows of that very grant. Nothing is
/// written there, and who reads everything needs no right to it.
const MARKS: Name = "mark/*";
/// Bytes that a channel keeps: more than its events need.
const KEPT: u64 = 8 << 20;
/// Two looks at what all do now.
const LOOK: Duration = Duration::from_millis(500);
/// Grants that a reader gets in a life, and shows again of those before. With two that give less and one in the end, a node may show no
/// more.
const GRANTS: usize = 2;
/// A grant that holds longer than any run.
const LONG: Duration = Duration::from_secs(86_400);
/// One that does not.
const SHORT: Duration = Duration::from_secs(2);
/// In a calm something is published so often.
const SPEAKS: Duration = Duration::from_secs(2);
/// In this time a keeper knows that its readers are gone.
const PARTED: Duration = Duration::from_secs(20);

/// What everybody does now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// What the habits say, while things break.
    Errands,
    /// Rights stay as they are, and whoever may reads on.
    Calm,
    /// Nobody reads.
    Over,
}

/// What all nodes of a run share with its test.
#[derive(Clone)]
pub(super) struct Run {
    pub work: Arc<Work>,
    pub truth: Truth,
    seed: u64,
    /// Decides who may read, and somebody whom it lets pass that on.
    root: Identity,
    deputy: Identity,
    phase: Arc<AtomicU8>,
}

impl Run {
    pub fn new(seed: u64, work: Work, truth: Truth) -> Self {
        let [root, deputy] =
            [0, 1].map(|n| Identity::from_seed(&bytes32(seed, Domain::Identity, u64::MAX - n, 1)));
        let phase = Arc::new(AtomicU8::new(Phase::Errands as u8));
        Self { work: Arc::new(work), truth, seed, root, deputy, phase }
    }

    pub fn enter(&self, phase: Phase) {
        self.phase.store(phase as u8, Relaxed);
    }

    fn is(&self, phase: Phase) -> bool {
        self.phase.load(Relaxed) == phase as u8
    }
}

/// The application of one life of a machine; clones share it.
#[derive(Clone)]
pub(super) struct User {
    run: Run,
    seat: Seat,
    /// A publisher whose node lets in nobody who may not read any more.
    settled: Arc<AtomicBool>,
}

impl User {
    pub fn new(run: Run, seat: &Seat) -> Self {
        Self { run, seat: seat.clone(), settled: Arc::default() }
    }

    fn role(&self) -> &Role {
        &self.run.work.roles[self.seat.node() as usize]
    }

    fn breaks(&self, what: impl Into<String>) {
        self.run.truth.breaks(self.seat.node(), what);
    }

    /// Whether a calm has nothing more to bring for it.
    pub fn is_settled(&self) -> bool {
        match self.role() {
            Role::Publishes(_) => self.settled.load(Relaxed),
            Role::Reads(habits) => !habits.may || self.run.truth.is_served(self.seat.node(), habits.wants),
            Role::Forges => true,
        }
    }

    /// Lives until its machine crashes.
    pub async fn live(self) {
        let mut invite = self.seat.invite(0);
        invite.mesh.id = MeshId(self.run.root.id().0);
        let me = identity(self.run.seed, self.seat.node());
        let names =
            self.run.work.division.as_ref().map(|all| all.names(self.seat.node())).unwrap_or_default();
        let join = names.iter().fold(self.run.root.grant(me.id()).join(), |join, name| join.bear(name));
        let join = join.issue(rt::unix()).expect("a grant of a usual length");
        let builder = self.seat.mesh_builder().join(&invite).grant(&join);
        let builder = names.iter().fold(builder, |builder, name| builder.subnet(name));
        let mesh = builder.start().await.expect("the node starts");
        if self.run.work.has_jobs && !matches!(self.role(), Role::Publishes(_)) {
            rt::spawn(self.clone().works(mesh.clone()));
        }
        match self.role().clone() {
            Role::Publishes(habits) => self.publishes(&mesh, &habits).await,
            Role::Reads(habits) => {
                rt::spawn(self.clone().earns(mesh.clone(), habits.clone()));
                // Else it would be refused first, and ask again only after seconds.
                rt::sleep(habits.waits).await;
                self.reads(&mesh, &habits).await;
            }
            Role::Forges => self.forges(&mesh, &me).await,
        }
        pending().await
    }

    // --- publishing

    fn guard(&self, right: Right) -> Guard {
        Guard::new([right]).by(self.run.root.id())
    }

    async fn publishes(&self, mesh: &Mesh, habits: &Publishes) {
        let truth = &self.run.truth;
        let key = u64::from(self.seat.node()) << 32 | u64::from(self.seat.life());
        let mut rng = Rng::new(self.run.seed, Domain::Application, key);
        mesh.guard(MARKS, self.guard(Right::Write)).await.expect("a pattern");
        if let Some(some) = self.run.work.division.as_ref().and_then(|all| all.guard(self.seat.node())) {
            mesh.guard("*", some).await.expect("a pattern");
        }
        loop {
            mesh.guard(GUARDED, self.guard(Right::Read)).await.expect("a pattern");
            let channel = match mesh.channel(habits.channel).keep(habits.keeps, KEPT).open().await {
                Ok(channel) => channel,
                Err(error) => return self.breaks(format!("open: a channel that was closed: {error}")),
            };
            let log = truth.opens(self.seat.node(), habits.channel);
            let mut letters = self.run.work.has_jobs.then(|| channel.dead_letters());
            if habits.rarely {
                self.says(&channel, log, RARE, 1, habits.size);
            }
            let mut lifted = false;
            for turn in 1u64.. {
                let knows = self.asks(mesh, log).await;
                if !self.run.is(Phase::Errands) {
                    if lifted {
                        mesh.guard(GUARDED, self.guard(Right::Read)).await.expect("a pattern");
                        truth.shuts(log);
                    }
                    return self.speaks_in_calm(mesh, &channel, &mut letters, log, knows).await;
                }
                for _ in 0..rng.range(1, habits.names) {
                    let name = NAMES[rng.below(NAMES.len() as u64) as usize];
                    let count = rng.range(1, habits.batch);
                    if !habits.rarely || name != RARE {
                        self.says(&channel, log, name, count, habits.size);
                    }
                }
                if turn.is_multiple_of(habits.lifts) {
                    lifted = !lifted;
                    if lifted {
                        truth.lifts(log);
                        mesh.guard(GUARDED, Guard::default()).await.expect("a pattern");
                    } else {
                        mesh.guard(GUARDED, self.guard(Right::Read)).await.expect("a pattern");
                        truth.shuts(log);
                    }
                }
                if turn.is_multiple_of(habits.closes) {
                    break;
                }
                self.pauses(&mut letters, habits.pause).await;
            }
            truth.closes(log);
        }
    }

    /// Publishes something, if the channel has that name.
    fn says(&self, channel: &Channel, log: usize, name: Name, count: u64, size: usize) {
        if !covers(channel.name(), name) {
            return;
        }
        let next = self.run.truth.next(log);
        match channel.publish_many(name, (next..next + count).map(|event| text(event, size))) {
            Ok(()) => self.run.truth.says(log, name, count as usize),
            Err(ChannelError::Behind) => {}
            Err(error) => self.breaks(format!("publish: {error}")),
        }
    }

    /// Asks this node what it knows of the grants that are over. Answers whether none of them counts here.
    async fn asks(&self, mesh: &Mesh, log: usize) -> bool {
        let mut knows = true;
        for (grant, to) in self.run.truth.doubts(log, rt::unix()) {
            match mesh.may(to, Right::Write, &mark(grant)).await {
                Ok(Err(No::Revoked | No::Expired)) => self.run.truth.ends(log, grant),
                // It was not shown since this node began, or since they are connected, and may be.
                Ok(Err(_)) => {}
                _ => knows = false,
            }
        }
        knows
    }

    async fn speaks_in_calm(
        &self,
        mesh: &Mesh,
        channel: &Channel,
        letters: &mut Option<DeadLetters>,
        log: usize,
        mut knows: bool,
    ) {
        let all = || NAMES.into_iter().for_each(|name| self.says(channel, log, name, 1, 0));
        self.run.truth.calms(log);
        // By the third time all have revoked what they are to lose.
        for turn in 1.. {
            if !self.run.is(Phase::Calm) {
                break;
            }
            all();
            self.settled.store(knows && turn > 3, Relaxed);
            self.pauses(letters, SPEAKS).await;
            knows = self.asks(mesh, log).await;
        }
        rt::sleep(PARTED).await;
        self.run.truth.silences(log);
        all();
        // The channel stays open.
        pending().await
    }

    // --- reading

    /// Shows what it has, gets more, and loses it.
    async fn earns(self, mesh: Mesh, habits: Reads) {
        let (truth, me) = (&self.run.truth, self.seat.node());
        let before = truth.given(me, rt::unix()).into_iter().filter(|(.., holds)| *holds);
        for (_, grant, _) in before.take(GRANTS) {
            _ = mesh.show(&grant).await;
        }
        let on = if covers(GUARDED, habits.wants) { habits.wants } else { GUARDED };
        for _ in 0..GRANTS {
            rt::sleep(habits.waits).await;
            if !self.run.is(Phase::Errands) {
                break;
            }
            let ttl = if habits.ends == Ends::Expires { SHORT } else { LONG };
            let (number, grant) = self.gets(&mesh, habits.deputy, on, ttl).await;
            rt::sleep(habits.holds).await;
            if habits.ends == Ends::Narrowed {
                self.gets(&mesh, habits.deputy, "plant/9", LONG).await;
            }
            if matches!(habits.ends, Ends::Revoked | Ends::Narrowed) {
                let by = if habits.deputy { &self.run.deputy } else { &self.run.root };
                truth.takes(number);
                _ = mesh.revoke_grant(by, &grant).await;
            }
        }
        while self.run.is(Phase::Errands) {
            rt::sleep(LOOK).await;
        }
        if habits.may {
            self.gets(&mesh, false, GUARDED, LONG).await;
            return;
        }
        // Who revoked some of it before may have crashed before it told anybody.
        for (number, grant, _) in truth.given(me, rt::unix()) {
            truth.takes(number);
            _ = mesh.revoke_grant(&self.run.root, &grant).await;
        }
    }

    /// This node is granted something, and shows it.
    async fn gets(&self, mesh: &Mesh, deputy: bool, on: Name, ttl: Duration) -> (usize, Grant) {
        let (now, me, Run { root, truth, .. }) = (rt::unix(), mesh.id(), &self.run);
        // Others take it for over half a minute later, and count whole seconds.
        let number = truth.gives(self.seat.node(), on, now + ttl + SKEW + Duration::from_secs(1));
        let grant = if deputy {
            let by = &self.run.deputy;
            let held = root.grant(by.id()).read(GUARDED).write(MARKS).hops(1).issue(now);
            let held = held.expect("a grant of a usual length");
            by.grant(me).read(on).write(&mark(number)).ttl(ttl).under(&held).issue(now)
        } else {
            root.grant(me).read(on).write(&mark(number)).ttl(ttl).issue(now)
        };
        let grant = grant.expect("a grant of a usual length");
        truth.signs(number, grant.clone());
        _ = mesh.show(&grant).await;
        (number, grant)
    }

    /// Reads, and begins again, until nobody reads any more.
    async fn reads(&self, mesh: &Mesh, habits: &Reads) {
        while !self.run.is(Phase::Over) {
            let (reading, places) = self.run.truth.begins(self.seat.node(), habits.wants, habits.last);
            let asks = mesh.subscribe(habits.wants).last(habits.last);
            let asks = if let Some(cursor) = places { asks.after(cursor) } else { asks };
            match asks.await {
                Ok(items) => self.hears(items, reading, habits).await,
                Err(ChannelError::Shutdown) => return,
                // Also who may read nothing subscribes.
                Err(error) => return self.breaks(format!("subscribe: {error}")),
            }
        }
    }

    async fn hears(&self, mut items: Subscription, reading: usize, habits: &Reads) {
        let mut count = 0u64;
        while !self.run.is(Phase::Over) {
            let item = match rt::timeout(LOOK, items.next()).await {
                Ok(Some(item)) => item,
                Ok(None) => return,
                Err(_) => continue,
            };
            count += 1;
            self.run.truth.hears(reading, &item);
            if habits.last == 0 {
                self.run.truth.keeps(reading, items.cursor());
            }
            if !self.run.is(Phase::Errands) {
                continue;
            }
            if count.is_multiple_of(habits.leaves) {
                return;
            }
            if count.is_multiple_of(habits.rests) {
                rt::sleep(habits.rest).await;
            }
        }
    }

    /// Shows forged grants, and asks for all that it may not read.
    async fn forges(&self, mesh: &Mesh, me: &Identity) {
        let (now, Run { root, deputy, .. }) = (rt::unix(), &self.run);
        // This much it was given by right, and widens.
        self.run.truth.gives(self.seat.node(), "plant/9", Duration::MAX);
        let held = root.grant(deputy.id()).read(GUARDED).hops(1).issue(now).expect("a grant");
        let other = identity(self.run.seed, 1).id();
        let honest = deputy.grant(other).read("plant/7").under(&held).issue(now).expect("a grant");
        for grant in forged(root, me, Right::Read, &honest, now) {
            _ = mesh.show(&grant).await;
        }
        for wants in ["plant/7", "plant/8", "plant/9", "*"] {
            let (user, mesh) = (self.clone(), mesh.clone());
            rt::spawn(async move { user.reads(&mesh, &Reads::greedily(wants)).await });
        }
        if self.run.work.division.is_some() {
            self.pretends(mesh).await;
        }
    }

    /// Asks the gateway who publishes, and says that it bears all names.
    async fn pretends(&self, mesh: &Mesh) {
        let question = Question::new(SUBNET, &Want::Channels("*".into()), &PLACES.map(String::from));
        while !self.run.is(Phase::Over) {
            if let Ok(gateway) = mesh.connect(self.seat.ticket(GATEWAY)).await
                && let Ok(answer) = gateway.call::<Answer>("net/find", &question).await
            {
                answer.came.iter().for_each(|told| self.run.truth.finds(self.seat.node(), &told.id));
            }
            rt::sleep(SPEAKS).await;
        }
    }
}

/// A name that one grant gives, and no other.
fn mark(grant: usize) -> String {
    format!("mark/{grant}")
}
