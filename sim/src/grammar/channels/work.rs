//! What a run of channels is about, drawn from its seed: who publishes what, who reads it from where on, and what becomes of their rights.

use net_proto::time::Duration;

use super::subnets::{Division, INSIDE, OUTSIDE};
use crate::LinkConfig;
use crate::grammar::work::{magnitude, ms};
use crate::keyed::{Domain, Rng};

/// A name of events.
pub(super) type Name = &'static str;

/// Whoever wants to read these needs a grant.
pub(super) const GUARDED: Name = "plant/*";
/// All names under which something is published. The last one is free for all.
pub(super) const NAMES: [Name; 4] = ["plant/7", "plant/8", "plant/9", "dock"];
/// Some publish this one once, and then only the others: it has to outlive them.
pub(super) const RARE: Name = "plant/9";
/// What somebody publishes on,
const CHANNELS: [Name; 4] = ["plant/*", "plant/*", "*", "plant/7"];
/// and what others want to read.
const WANTS: [Name; 6] = ["plant/7", "plant/8", "plant/9", "plant/*", "*", "dock"];
/// Where there are jobs, this reader may do them in the end.
pub(super) const WORKER: u32 = 2;
/// Keeps these draws apart from those of others.
const KEY: u64 = 0x6368_616e;

/// What a run is about.
#[derive(Clone, Debug)]
pub(super) struct Work {
    pub link: LinkConfig,
    /// One machine moves.
    pub moves: Option<(Duration, u32)>,
    /// By node.
    pub roles: Vec<Role>,
    /// The mesh has subnets.
    pub division: Option<Division>,
    /// All who do not publish are also workers of one group, whose jobs are the [`GUARDED`] events.
    pub has_jobs: bool,
}

/// What a node does.
#[derive(Clone, Debug)]
pub(super) enum Role {
    Publishes(Publishes),
    Reads(Reads),
    /// It shows forged grants, and wants to read everything.
    Forges,
}

#[derive(Clone, Debug)]
pub(super) struct Publishes {
    pub channel: Name,
    /// Events that are kept.
    pub keeps: u64,
    pub pause: Duration,
    /// Most names at a time, and most events of each.
    pub names: u64,
    pub batch: u64,
    /// Bytes of an event.
    pub size: usize,
    /// Each time that it spoke so often, it lifts its guard or sets it again, and closes the channel and opens it again; 0 is never.
    pub lifts: u64,
    pub closes: u64,
    /// It says [`RARE`] only when it opens the channel.
    pub rarely: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Reads {
    pub wants: Name,
    /// It begins with the last so many events of each name; 0: from now on, and then where it stood.
    pub last: u32,
    /// After so many items it rests, and begins again; 0 is never.
    pub rests: u64,
    pub rest: Duration,
    pub leaves: u64,
    /// What it is granted comes from somebody who passes it on.
    pub deputy: bool,
    /// When it is granted something, and for how long it has that.
    pub waits: Duration,
    pub holds: Duration,
    pub ends: Ends,
    /// Whether it may read in the end.
    pub may: bool,
}

/// How a right ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ends {
    Never,
    Expires,
    Revoked,
    /// Another grant gives less, and this one is revoked.
    Narrowed,
}

impl Work {
    pub fn draw(seed: u64, nodes: u32) -> Self {
        let mut rng = Rng::new(seed, Domain::Plan, KEY);
        let link = LinkConfig {
            delay: ms(magnitude(&mut rng, 100)),
            loss: [0, 0, 1_000, 20_000][rng.below(4) as usize],
            ..LinkConfig::default()
        };
        // Fewer nodes are for plans that are being shrunk.
        // Not the first: others join at its address.
        let moves = (rng.chance(250_000) && nodes > 3)
            .then(|| (ms(magnitude(&mut rng, 8_000)), 1 + rng.below(u64::from(nodes) - 1) as u32));
        let (two, hostile) = (rng.chance(500_000) && nodes > 4, rng.chance(600_000) && nodes > 3);
        let division = Division::draw(seed, nodes);
        let is_divided = division.is_some();
        let roles = (0..nodes).map(|node| {
            let mut rng = Rng::new(seed, Domain::Plan, KEY << 8 | u64::from(node));
            match node {
                0 => Role::Publishes(Publishes::draw(&mut rng)),
                INSIDE if two || is_divided => Role::Publishes(Publishes::draw(&mut rng)),
                // It is revoked where it is, and the publisher has to hear that.
                OUTSIDE if is_divided => {
                    Role::Reads(Reads { wants: GUARDED, ends: Ends::Revoked, ..Reads::draw(&mut rng) })
                }
                last if hostile && last + 1 == nodes => Role::Forges,
                _ => Role::Reads(Reads::draw(&mut rng)),
            }
        });
        let has_jobs = seed % 4 == 1 && nodes > WORKER;
        let roles =
            (0..nodes).zip(roles).map(|(node, role)| if has_jobs { role.with_jobs(node) } else { role });
        Self { link, moves, roles: roles.collect(), division, has_jobs }
    }
}

impl Role {
    /// The same so that no job has an excuse: none gives way, one worker can catch up with all, and one may.
    fn with_jobs(self, node: u32) -> Self {
        match self {
            Self::Publishes(habits) => Self::Publishes(Publishes {
                keeps: 1 << 16,
                pause: habits.pause + ms(500),
                names: habits.names.min(2),
                batch: habits.batch.min(2),
                ..habits
            }),
            Self::Reads(habits) if node == WORKER => {
                Self::Reads(Reads { wants: GUARDED, may: true, ..habits })
            }
            role => role,
        }
    }
}

impl Publishes {
    fn draw(rng: &mut Rng) -> Self {
        Self {
            channel: CHANNELS[rng.below(4) as usize],
            keeps: 8 + magnitude(rng, 200),
            pause: ms(20 + magnitude(rng, 500)),
            names: magnitude(rng, 4),
            batch: magnitude(rng, 8),
            size: magnitude(rng, 500) as usize,
            lifts: if rng.chance(300_000) { 5 + magnitude(rng, 100) } else { 0 },
            closes: if rng.chance(300_000) { 5 + magnitude(rng, 200) } else { 0 },
            rarely: rng.chance(500_000),
        }
    }
}

impl Reads {
    fn draw(rng: &mut Rng) -> Self {
        Self {
            wants: WANTS[rng.below(6) as usize],
            last: if rng.chance(500_000) { magnitude(rng, 8) as u32 } else { 0 },
            rests: if rng.chance(400_000) { magnitude(rng, 100) } else { 0 },
            rest: ms(magnitude(rng, 4_000)),
            leaves: if rng.chance(400_000) { magnitude(rng, 300) } else { 0 },
            deputy: rng.chance(400_000),
            waits: ms(magnitude(rng, 4_000)),
            holds: ms(1_000 + magnitude(rng, 16_000)),
            ends: [Ends::Never, Ends::Expires, Ends::Revoked, Ends::Revoked, Ends::Narrowed]
                [rng.below(5) as usize],
            may: rng.chance(700_000),
        }
    }

    /// What somebody hostile wants.
    pub const fn greedily(wants: Name) -> Self {
        Self {
            wants,
            last: 3,
            rests: 0,
            rest: Duration::ZERO,
            leaves: 0,
            deputy: false,
            waits: Duration::ZERO,
            holds: Duration::ZERO,
            ends: Ends::Never,
            may: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Over some seeds everything is there that the scenario is about.
    #[test]
    fn the_grammar_of_channels_reaches_its_ends() {
        let works: Vec<Work> = (0..400).map(|seed| Work::draw(seed, 5)).collect();
        let roles = || works.iter().flat_map(|work| &work.roles);
        let publishes = |is: fn(&Publishes) -> bool| {
            roles().any(|role| if let Role::Publishes(habits) = role { is(habits) } else { false })
        };
        let reads = |is: fn(&Reads) -> bool| {
            roles().any(|role| if let Role::Reads(habits) = role { is(habits) } else { false })
        };
        assert!(publishes(|p| p.keeps < 12 && p.rarely) && publishes(|p| p.lifts > 0 && p.closes > 0));
        assert!(reads(|r| r.last == 0 && r.leaves > 0 && r.ends == Ends::Revoked) && reads(|r| r.last == 1));
        assert!(reads(|r| r.ends == Ends::Narrowed && r.deputy) && reads(|r| r.ends == Ends::Expires));
        assert!(roles().any(|role| matches!(role, Role::Forges)) && works.iter().any(|w| w.moves.is_some()));
        assert!(works.iter().all(|work| matches!(work.roles[0], Role::Publishes(_))));
        let with_jobs = || works.iter().filter(|work| work.has_jobs);
        assert!(with_jobs().all(|work| matches!(&work.roles[WORKER as usize], Role::Reads(r) if r.may)));
        assert!(with_jobs().any(|work| work.division.is_some() && matches!(work.roles[4], Role::Forges)));
    }
}
