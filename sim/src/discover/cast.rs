//! Who takes part in a run of the scenario, and what lies between them: drawn by the seed.

use std::ops::Range;
use std::sync::Arc;

use net_proto::identity::{Identity, Invite, Mesh as MeshSecret, MeshId, Ticket};
use net_proto::session::aead::CipherSuite;
use net_proto::time::Duration;
use net_sdk::{Mesh, MeshBuilder, rt};

use super::hostile::Hostile;
use super::misdates::{Misdated, Misdates};
use crate::checkers::PassedOn;
use crate::clock::EPOCH;
use crate::fleet::{Seat, identity};
use crate::keyed::{Domain, Rng, bytes32, mesh};
use crate::nat::NatConfig;
use crate::null::Null;
use crate::world::{World, default_addr};

/// Nanoseconds by which a clock is wrong.
const WRONG: i64 = 9 * 3_600_000_000_000;
/// Parts per million that every link loses until it is healed.
const LOSS: [u32; 4] = [0, 0, 50_000, 300_000];
/// Hours by which the time is off that liars tell.
const LIES: [i64; 4] = [9, -9, 20_000, -20_000];
/// So many come only to tell a member the time: more than it has other neighbours.
const CROWD: u32 = 7;
/// The key by which it is drawn whether members make an offer. With it they make none in the plans that were kept before, which take the
/// course that they were kept for.
const OFFERS: u64 = 0x6f66_03a7;
/// Where members keep what they remember.
pub(super) const DIR: &str = "node";

/// Who is there beside those who wish each other well.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Others {
    Nobody,
    /// A third of all members are hostile.
    Hostile,
    /// A disk was copied: two machines have one identity.
    Copies,
}

/// How the last two members reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ends {
    Directly,
    /// Not before all is healed.
    Later,
    /// What one of them sends never arrives at the other.
    OneWay,
    /// Each is behind a router that lets nobody in.
    Hidden,
    /// Each reaches only one other member, and not the same.
    Far,
}

/// How a member goes in the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goes {
    /// Without a word.
    Dies,
    /// It says so.
    Leaves,
    /// The root ends its membership.
    Revoked,
}

/// All that is drawn for a run beside its faults.
#[derive(Clone, Debug)]
pub(super) struct Cast {
    seed: u64,
    nodes: u32,
    others: Others,
    ends: Ends,
    /// The mesh has a root, and joining takes a grant.
    rooted: bool,
    /// These relay nothing.
    pub(super) closed: Vec<u32>,
    /// These are behind routers that let nobody in, beside the last two: all behind the same, or each behind its own.
    inside: Vec<u32>,
    one_router: bool,
    /// Members have directories.
    pub(super) remember: bool,
    /// Hostile members tell a time that is so many hours off,
    lie: Option<i64>,
    /// and so does a crowd around this member. There is one where nobody else would lie.
    outvoted: Option<u32>,
    loss: u32,
    /// Whose clock is hours off, and by how much.
    wrong: Option<(u32, i64)>,
    /// It is so in all its lives; else a crash sets it right.
    stays_wrong: bool,
    /// Members offer a service for a while.
    brief: bool,
    pub(super) goes: Goes,
    /// Who goes.
    pub(super) last: u32,
}

impl Cast {
    pub(super) fn draw(seed: u64, nodes: u32) -> Self {
        let mut rng = Rng::new(seed, Domain::Plan, 0x6361_7374);
        let mut one = |many: usize| rng.below(many as u64) as usize;
        // Fewer nodes are for plans that are being shrunk.
        let others = [Others::Nobody, Others::Hostile, Others::Hostile, Others::Copies][one(4)];
        let others = if nodes < 6 { Others::Nobody } else { others };
        let ends =
            [Ends::Directly, Ends::Directly, Ends::Later, Ends::OneWay, Ends::Hidden, Ends::Far][one(6)];
        let ends = if nodes < 4 { Ends::Directly } else { ends };
        let rooted = one(3) == 0;
        let goes = match one(3) {
            0 if rooted => Goes::Revoked,
            // Whoever is hostile may go on telling of somebody who is dead.
            0 | 1 if others != Others::Hostile => Goes::Dies,
            _ => Goes::Leaves,
        };
        let mut cast = Self {
            seed,
            nodes,
            others,
            ends,
            rooted,
            closed: Vec::from_iter((one(2) == 0 && ends != Ends::Far).then_some(1)),
            inside: Vec::new(),
            one_router: false,
            remember: false,
            lie: None,
            outvoted: None,
            loss: LOSS[one(4)],
            wrong: (one(2) == 0)
                .then(|| (one(nodes as usize) as u32, if one(2) == 0 { WRONG } else { -WRONG })),
            stays_wrong: false,
            brief: Rng::new(seed, Domain::Plan, OFFERS).below(2) == 0,
            goes,
            last: nodes - 1,
        };
        let honest: Vec<_> = cast.honest().collect();
        if ends == Ends::Directly {
            cast.last = honest[one(honest.len())];
        }
        cast.remember = one(2) == 0;
        // Nothing is promised to who has only hostile neighbours, so that has to stay rare. The first two are there for all to join by.
        let is_free = |node: &u32| {
            *node > 1 && others != Others::Hostile && (ends == Ends::Directly || *node < nodes - 2)
        };
        let free: Vec<_> = honest.iter().copied().filter(is_free).collect();
        let [inside, closed] = [(); 2].map(|()| -> Vec<u32> {
            let of_three = [0, 2, 3][one(3)];
            free.iter().copied().filter(|_| one(3) < of_three).collect()
        });
        if cast.last == 0 && !(inside.is_empty() && closed.is_empty()) {
            // It may be the only relay that all can dial.
            cast.last = nodes - 1;
        }
        cast.closed.extend(closed);
        (cast.inside, cast.one_router) = (inside, one(2) == 0);
        cast.lie = (one(2) == 0).then(|| LIES[one(LIES.len())]);
        let public: Vec<_> = honest.into_iter().filter(|node| !cast.is_inside(*node)).collect();
        let has_crowd = cast.lie.is_some() && (one(2) == 0 || others != Others::Hostile);
        cast.outvoted = has_crowd.then(|| public[one(public.len())]);
        // Grants and voids go by the clock of whoever signs them, and nothing covers that.
        cast.stays_wrong = one(2) == 1 && goes != Goes::Revoked;
        cast
    }

    fn is_inside(&self, node: u32) -> bool {
        self.inside.contains(&node) || self.ends == Ends::Hidden && self.ends().contains(&node)
    }

    /// The machines of those who only tell the time.
    pub(super) fn crowd(&self) -> Range<u32> {
        self.nodes..self.nodes + self.outvoted.map_or(0, |_| CROWD)
    }

    /// Members of whom nothing is demanded.
    pub(super) fn strangers(&self) -> Range<u32> {
        match self.others {
            Others::Nobody => 0..0,
            Others::Hostile => 2..2 + self.nodes / 3,
            Others::Copies => 2..4,
        }
    }

    pub(super) fn honest(&self) -> impl Iterator<Item = u32> + use<> {
        let strangers = self.strangers();
        (0..self.nodes).filter(move |node| !strangers.contains(node))
    }

    /// Whether a member offers a service and withdraws it, and has to see that others did. Not one whose clock is hours off: what is
    /// withdrawn holds by the times that are covered at that moment, and is not said again when there are others.
    pub(super) fn offers(&self, node: u32) -> bool {
        let is_right = self.wrong.is_none_or(|(wrong, _)| wrong != node);
        self.brief && is_right && self.honest().any(|honest| honest == node)
    }

    /// The last two.
    fn ends(&self) -> [u32; 2] {
        [self.nodes.saturating_sub(2), self.nodes - 1]
    }

    /// Whether two machines have one identity.
    pub(super) fn has_copy(&self) -> bool {
        self.others == Others::Copies
    }

    /// Whom a member asks all the time whether it is there.
    pub(super) fn asks(&self, node: u32) -> Option<u32> {
        let [one, other] = self.ends();
        (node == one && one != other).then_some(other)
    }

    /// Whether the last two have a direct path in the end.
    pub(super) fn meets(&self) -> bool {
        let is_apart = !self.one_router && self.ends().iter().all(|end| self.is_inside(*end));
        matches!(self.ends, Ends::Directly | Ends::Later) && !is_apart
    }

    pub(super) fn root(&self) -> Identity {
        Identity::from_seed(&bytes32(self.seed, Domain::Identity, u64::MAX, 1))
    }

    fn mesh(&self) -> MeshSecret {
        let secret = mesh(self.seed, 1);
        if self.rooted { MeshSecret { id: MeshId(self.root().id().0), ..secret } } else { secret }
    }

    /// How a member starts; without an invite it has only what it remembers. To be called on its machine.
    pub(super) fn builder(&self, seat: &Seat, invited: bool) -> MeshBuilder {
        let node = seat.node();
        let copied = self.others == Others::Copies && node == 2;
        let me = identity(self.seed, if copied { 3 } else { node });
        // Who is far from the first one was invited by the second.
        let by = u32::from(self.ends == Ends::Far && node == self.nodes - 1);
        let invite = Invite { mesh: self.mesh(), ..seat.invite(by) };
        let builder = seat.mesh_builder().relay(!self.closed.contains(&node));
        let builder = if invited { builder.join(&invite) } else { builder.mesh(self.mesh()) };
        let builder = self.admitted(if self.remember { builder.dir(DIR) } else { builder }, me);
        if self.others == Others::Hostile && self.strangers().contains(&node) {
            let hostile = Hostile::new(self.seed, self.mesh().id, &self.identities(), node);
            return self.lying(builder, Arc::new(hostile));
        }
        builder
    }

    /// With this identity, and a grant for it if that takes one.
    fn admitted(&self, mut builder: MeshBuilder, me: Identity) -> MeshBuilder {
        if self.rooted {
            let grant = self.root().grant(me.id()).join().issue(rt::unix());
            builder = builder.grant(&grant.expect("a grant of a usual length"));
        }
        builder.identity(me)
    }

    /// With these ciphers, which lie about the time, too, if that was drawn.
    fn lying(&self, builder: MeshBuilder, mut suite: Arc<dyn CipherSuite>) -> MeshBuilder {
        if let Some(clock) = self.told() {
            suite = Arc::new(Misdates { suite, clock });
        }
        builder.config(move |config| config.ciphers = suite)
    }

    /// The time that liars tell, in milliseconds since 1970.
    fn told(&self) -> Option<u64> {
        self.lie.map(|hours| (EPOCH.as_millis() as u64).saturating_add_signed(hours * 3_600_000))
    }

    fn identities(&self) -> Vec<Identity> {
        (0..self.nodes).map(|node| identity(self.seed, node)).collect()
    }

    /// What has to be true of all that members send.
    pub(super) fn checker(&self) -> PassedOn {
        let all = self.identities().into_iter().chain(self.rooted.then(|| self.root()));
        let checker = PassedOn::new(self.mesh().id, all.map(|who| who.id()).collect());
        checker.hostile(self.strangers()).closed(self.closed.iter().copied())
    }

    /// Puts between the members what is between them.
    pub(super) fn lay(&self, world: &mut World) {
        self.lose(world, self.loss);
        let [one, other] = self.ends();
        match self.ends {
            Ends::Directly => {}
            Ends::Later => world.partition(&[one], &[other], true),
            Ends::OneWay => world.link(one, other).config.cut = true,
            Ends::Hidden => {
                for hidden in [one, other] {
                    let nat = world.nat(NatConfig::default());
                    world.behind(hidden, nat);
                }
            }
            Ends::Far => {
                for (end, near) in [(one, 0), (other, 1)] {
                    let cut: Vec<_> = (0..self.nodes).filter(|node| ![end, near].contains(node)).collect();
                    world.partition(&[end], &cut, true);
                }
            }
        }
        let mut router = None;
        for node in &self.inside {
            let nat = router.filter(|_| self.one_router).unwrap_or_else(|| world.nat(NatConfig::default()));
            world.behind(*node, nat);
            router = Some(nat);
        }
        match self.wrong {
            Some((node, by)) if self.stays_wrong => {
                world.change_clock(node, |clock, _| clock.set_wall_for_good(by));
            }
            Some((node, by)) => world.set_wall(node, by),
            None => {}
        }
        if let Some(clock) = self.told() {
            world.check(Misdated { clock, honest: self.honest().collect(), arrived: false });
        }
        if let Some(member) = self.outvoted {
            for place in self.crowd() {
                world.spawn_task(|runtime| rt::enter(runtime, self.clone().outvote(place, member)));
            }
        }
    }

    /// A node that says nothing of itself stays a neighbour of a member.
    async fn outvote(self, place: u32, member: u32) {
        let entity = identity(self.seed, member).id();
        let ticket = Ticket { entity, addrs: vec![default_addr(member)], names: Vec::new() };
        let invite = Invite { ticket: ticket.clone(), mesh: self.mesh() };
        let builder = Mesh::builder().bind(default_addr(place)).join(&invite).accept(false);
        let builder = self.lying(self.admitted(builder, identity(self.seed, place)), Arc::new(Null));
        let mesh = builder.start().await.expect("the node starts");
        loop {
            _ = mesh.connect(ticket.clone()).await;
            rt::sleep(Duration::from_secs(5)).await;
        }
    }

    /// All that is not for ever is over.
    pub(super) fn heal(&self, world: &mut World) {
        self.lose(world, 0);
        if self.ends == Ends::Later {
            let [one, other] = self.ends();
            world.partition(&[one], &[other], false);
        }
    }

    fn lose(&self, world: &mut World, loss: u32) {
        for (a, b) in (0..self.nodes).flat_map(|a| (0..self.nodes).map(move |b| (a, b))) {
            if a != b && world.link(a, b).config.loss != loss {
                world.link(a, b).config.loss = loss;
            }
        }
    }
}
