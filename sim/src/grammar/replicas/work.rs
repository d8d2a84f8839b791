//! What a run of replicas is about, drawn from its seed: who votes, what they append, and how much they meddle.

use std::ops::Range;

use net_proto::time::Duration;
use net_sdk::log::WhenFull;

use super::stacked;
use crate::LinkConfig;
use crate::grammar::work::{magnitude, ms};
use crate::keyed::{Domain, Rng, mix};

/// Bytes of the largest records: several pieces on a lane.
pub(super) const LARGE: u64 = 200_000;
/// The same in most runs.
pub(super) const SMALL: u64 = 100;
/// The same where members trim, while things break. There most records come near it.
pub(super) const BULKY: u64 = 12_000;
/// What such members keep: one file of the smallest size.
pub(super) const KEEP: u64 = 64 << 10;
/// Bytes of a state whose snapshots have two chunks, and are two pieces for a caller; up to an eighth more.
pub(super) const HEAVY: u64 = 256 << 10;
/// So long `close` waits for what was appended.
pub(super) const LINGER: Duration = ms(5_000);
/// Keeps these draws apart from those of others.
const KEY: u64 = 0x7265_706c;

/// A record is its number, again and again. The last of several words says how many there are.
pub(super) fn body(record: u64, words: u64) -> Vec<u8> {
    let mut bytes = record.to_le_bytes().repeat(words as usize);
    if let Some(last) = bytes.last_chunk_mut().filter(|_| words > 1) {
        *last = (!words).to_le_bytes();
    }
    bytes
}

pub(super) fn number(bytes: &[u8]) -> Option<u64> {
    let record = bytes.first_chunk().copied().map(u64::from_le_bytes);
    stacked::number(bytes).or_else(|| record.filter(|record| body(*record, bytes.len() as u64 / 8) == bytes))
}

/// One fault in a group that is well.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trial {
    /// A machine stands still for a second, and no election follows: that of a follower,
    FollowerBusy,
    /// that of the leader,
    LeaderBusy,
    /// or all of them, as on one busy host.
    AllBusy,
    /// The same if the leader's clock jumps by a second.
    LeaderSuspended,
    /// Another one leads soon if the leader's program is killed,
    LeaderDies,
    /// if nothing of it arrives,
    LeaderUnheard,
    /// if nothing arrives at it,
    LeaderDeaf,
    /// if its disk does not answer,
    DiskHangs,
    /// or if its machine loses its power, and answers nothing.
    LeaderVanishes,
    /// Somebody leads soon after all were cut off from each other.
    AllApart,
    /// No election follows if one follower alone misses the leader.
    FollowerHangsUp,
    /// A voter that is dead loses its vote, and a learner gets one.
    VoterDies,
    /// All others write on if only the leader and a dead voter are to vote,
    TooFewLeft,
    /// and if the lead is to go to a voter whose disk has just begun to hang.
    SuccessorHangs,
    /// A preferred voter gets the lead, leaves it to an elected one, and has it again when that has failed.
    Preference,
    /// A leader that is far from the others makes way, once nobody asks for it.
    LeaderFar,
    /// A voter whose disk stays full says so, and a learner gets its vote, unless that wants none.
    VoterFull,
    /// A member hears nothing more once it has passed a caller's record on, and closes its log. The caller is not told that it was refused.
    CallInDoubt,
    /// A member that is cut off asks for other voters and another leader, and gives up. That undoes nothing that was confirmed since.
    WishesGivenUp,
}

impl Trial {
    const ALL: [Self; 10] = [
        Self::FollowerBusy,
        Self::LeaderDies,
        Self::LeaderBusy,
        Self::LeaderUnheard,
        Self::AllBusy,
        Self::LeaderDeaf,
        Self::LeaderSuspended,
        Self::DiskHangs,
        Self::LeaderVanishes,
        Self::AllApart,
    ];
}

/// What a run is about.
#[derive(Clone, Debug)]
pub(super) struct Work {
    pub seed: u64,
    pub nodes: u32,
    pub link: LinkConfig,
    pub trial: Option<Trial>,
    /// The first so many nodes found the log. Unless they are named, the others open it only when it is there.
    pub voters: u32,
    pub is_named: bool,
    /// There are never fewer voters. With less than three no disk is lost.
    pub least: u32,
    pub silence: Option<Duration>,
    /// Longest pause between two rounds of calls, and between two times that a node meddles, if it does; in milliseconds.
    pub pace: u64,
    pub meddles: Option<u64>,
    /// Most calls of a round, and most bytes of a record. Few come near it.
    pub calls: u64,
    pub size: u64,
    /// All members remove old records; and the first one computes a state that the others do not.
    pub trims: bool,
    pub has_spare: bool,
    /// That state is large.
    pub is_heavy: bool,
    /// Some appends have a name, and another member repeats each of them.
    pub repeats: bool,
    /// Faults aim at the leaders, and those make the worst of it.
    pub hunts: bool,
    /// Such a leader also begins to change the voters, which the next one takes back.
    pub regroups: bool,
    /// An operator prefers leaders, says what to do with a full disk, and has a backup for one that is lost.
    pub is_tended: bool,
    /// This node wants no vote.
    pub learner: Option<u32>,
    /// The log is founded during a partition.
    pub is_split: bool,
    /// This node keeps everything while the others trim. It is the first leader, and the one that is away.
    pub archive: Option<u32>,
    /// All append and read through other members, too, as nodes without a copy do.
    pub visits: bool,
    /// The log also has a database and the events of a channel.
    pub is_stacked: bool,
    /// Then those may be the jobs of a group, too, and the log has the events of a bus.
    pub has_workers: bool,
    /// Or the channel keeps only its newest events, and subscribers begin anew from their cursors.
    pub discards: bool,
    /// This node trims, and computes no state.
    pub bare: Option<u32>,
    /// A new leader often asks for other voters at once.
    pub is_hasty: bool,
    /// Some conditions name a record shortly before the last one.
    pub dawdles: bool,
    /// Who misses its leader ends their association, and so loses what was on its way. Else that arrives when a cut is over.
    pub is_impatient: bool,
}

impl Work {
    pub fn draw(seed: u64, nodes: u32) -> Self {
        let rng = &mut Rng::new(seed, Domain::Application, KEY);
        let link =
            LinkConfig { delay: ms(magnitude(rng, 30)), jitter: ms(rng.below(3)), ..LinkConfig::default() };
        let trial = (seed % 5 == 4 && nodes >= 3).then(|| Trial::ALL[(seed / 5) as usize % Trial::ALL.len()]);
        let trial = match seed % 100 {
            3 | 13 | 23 | 33 if nodes >= 3 => Some(Trial::FollowerHangsUp),
            8 | 18 | 28 | 38 if nodes >= 4 => Some(Trial::VoterDies),
            10 | 30 if nodes >= 3 => Some(Trial::SuccessorHangs),
            20 | 40 if nodes >= 3 => Some(Trial::TooFewLeft),
            25 | 95 if nodes >= 3 => Some(Trial::Preference),
            35 if nodes >= 3 => Some(Trial::LeaderFar),
            41 if nodes >= 3 => Some(Trial::CallInDoubt),
            11 | 31 if nodes >= 3 => Some(Trial::WishesGivenUp),
            15 | 65 if nodes >= 4 => Some(Trial::VoterFull),
            _ => trial,
        };
        let least = if rng.chance(150_000) && trial.is_none() { 1 } else { 3 }.min(nodes);
        let voters = if rng.chance(700_000) { least } else { rng.range(least.into(), nodes.into()) as u32 };
        let trims = seed % 5 == 2;
        let is_among = |seeds: Range<u64>| seeds.contains(&(seed % 100)) && nodes >= 3 && trial.is_none();
        let is_tended = is_among(70..95);
        let regroups = is_among(55..60) && !trims;
        let is_split = is_among(43..44) || is_among(98..99);
        let (least, voters) = if is_split { (1, nodes / 2) } else { (least, voters) };
        let least = if trial == Some(Trial::TooFewLeft) { 2 } else { least };
        let voters = if trial == Some(Trial::VoterFull) { least } else { voters };
        let is_unwilling = trial == Some(Trial::VoterFull) && seed % 100 == 65;
        let is_far = trial == Some(Trial::LeaderFar);
        let is_stacked = trial.is_none() && if trims { seed % 20 < 10 } else { seed % 8 < 2 };
        Self {
            seed,
            nodes,
            link: if is_far { LinkConfig { delay: ms(30), ..link } } else { link },
            trial,
            voters,
            // Nodes that take any number of voters would found two logs if twice as many began at once.
            is_named: (rng.chance(600_000) || 2 * voters <= nodes || is_far) && !is_split,
            least,
            // Most faults are short, and the lead is to move often.
            silence: (trial.is_none() && seed % 5 != 3).then(|| ms(450)),
            pace: rng.range(150, 600),
            meddles: rng.chance(750_000).then(|| rng.range(500, 5_000)),
            calls: if rng.chance(100_000) && !trims { 100 } else { 4 },
            size: if rng.chance(100_000) { LARGE } else { SMALL },
            trims,
            has_spare: trims && seed % 2 == 1,
            is_heavy: matches!(seed % 100, 37 | 57),
            repeats: seed % 3 == 1,
            hunts: (is_among(60..80) || regroups) && least >= 3,
            regroups,
            is_tended,
            learner: (is_unwilling || is_tended && voters < nodes && rng.chance(500_000)).then(|| nodes - 1),
            is_split,
            archive: (trims && is_among(46..60) && least >= 3).then_some(1),
            visits: is_among(46..60),
            is_stacked,
            has_workers: is_stacked && seed / 100 % 2 == 1,
            discards: is_stacked && seed / 100 % 4 == 2,
            bare: (trims && seed.is_multiple_of(3) && nodes >= 4).then_some(2 + (seed / 30 % 2) as u32),
            is_hasty: seed % 4 == 3,
            dawdles: seed % 6 == 1,
            is_impatient: trims && seed % 40 < 10,
        }
    }

    /// The zone of a node, unless the voters are named. Those who come later are more often far from the first ones.
    pub fn zone(&self, node: u32) -> Option<&'static str> {
        const ZONES: [&str; 5] = ["@eu/1", "@eu/1", "@eu/2", "@us/1", "@us/2"];
        let first = u64::from(node >= self.voters);
        let drawn = first + mix(mix(self.seed) ^ u64::from(node)) % 4;
        (!self.is_named).then_some(ZONES[drawn as usize])
    }

    /// Whether a node removes old records.
    pub fn is_trimming(&self, node: u32) -> bool {
        self.trims && self.archive != Some(node)
    }

    /// Whether it has the database and the channel open.
    pub fn has_stack(&self, node: u32) -> bool {
        self.is_stacked && self.bare != Some(node)
    }

    /// Whether the log is there before the plan begins. In other seeds faults hit the founding, and the moves.
    pub const fn is_founded_first(&self) -> bool {
        self.trial.is_some() || self.trims || self.seed.is_multiple_of(4)
    }

    /// Whether one member is [away](super::absence) then, while the workers go on.
    pub const fn has_absence(&self) -> bool {
        self.has_workers && self.least >= 3 && self.is_founded_first()
    }

    /// The longest round trip of a link that is well.
    pub fn rtt(&self) -> Duration {
        (self.link.delay + self.link.jitter) * 2
    }

    /// What a node does when its disk is full.
    pub fn when_full(&self, node: u32) -> WhenFull {
        let is_told = self.is_tended || self.trial == Some(Trial::VoterFull);
        match (is_told, self.trims && (self.seed + u64::from(node)) % 2 == 1) {
            (false, _) => WhenFull::Wait,
            (true, true) => WhenFull::Trim,
            (true, false) => WhenFull::StepAside,
        }
    }

    /// Whether the lanes of the leader are full when the cut of the trial begins: all that it says later waits behind records.
    pub fn loads_leader(&self) -> bool {
        matches!(self.trial, Some(Trial::LeaderDeaf | Trial::LeaderUnheard)) && self.seed / 50 % 2 == 1
    }

    /// Whether the leader stands still in the trial together with a write. Else its disk goes on, and has answered by then.
    pub fn stops_amid_write(&self) -> bool {
        matches!(self.trial, Some(Trial::LeaderBusy | Trial::LeaderSuspended)) && self.seed / 50 % 2 == 1
    }

    /// Whether some conditions name how far the log is committed, which may be a record of its own.
    pub const fn names_left_out(&self) -> bool {
        self.seed % 6 == 4
    }

    /// Whether the members read every change of their state.
    pub const fn follows(&self) -> bool {
        self.trims || self.seed % 5 == 1
    }

    /// Whether a reader keeps its state for longer than the fold waits for that.
    pub const fn holds_states(&self) -> bool {
        matches!(self.seed % 20, 2 | 6 | 16)
    }

    /// Whether each question for the latest is followed by another one, within two round trips.
    pub const fn asks_twice(&self) -> bool {
        self.seed.is_multiple_of(3)
    }

    /// How many groups do the jobs, where there are workers.
    pub const fn groups(&self) -> usize {
        if self.seed.is_multiple_of(3) { 1 } else { 2 }
    }

    /// Whether the last leader is preferred instead of elected. That takes seconds, so it is rare.
    pub const fn ends_preferred(&self) -> bool {
        self.is_tended && self.seed % 3 == 2
    }

    /// Whether the node that wants no vote only asks for a copy nearby.
    pub const fn reads_nearby(&self) -> bool {
        self.seed / 100 % 2 == 1
    }

    /// Whether a reader asks for the copy nearby while its node is still opening that.
    pub const fn has_early_readers(&self) -> bool {
        matches!(self.seed % 20, 2 | 6 | 8 | 16 | 18)
    }

    /// Whether orders go through other members, where those are visited.
    pub const fn orders_remotely(&self) -> bool {
        self.visits && self.seed / 100 % 2 == 1
    }

    /// Whether a member [makes no call](super::later::nap) for a while. Databases and channels would not let it rest.
    pub const fn naps(&self) -> bool {
        matches!(self.seed % 100, 12 | 52 | 72 | 77 | 92 | 97) && self.least >= 3
    }

    /// Whether a member [publishes into a cut](super::later::doubt).
    pub const fn doubts(&self) -> bool {
        self.is_impatient && self.is_stacked && self.least >= 3
    }

    /// Whether a member [is back only for a moment](super::later::blink).
    pub const fn blinks(&self) -> bool {
        matches!(self.seed % 100, 22 | 27 | 62 | 67) && self.least >= 3
    }

    /// Whether the disk of a member [fails as that fetches snapshots](super::later::stumble).
    pub const fn stumbles(&self) -> bool {
        matches!(self.seed % 100, 2 | 37 | 42 | 82 | 87) && self.least >= 3
    }

    /// Whether there are [more names](super::later::crowd) than a leader remembers.
    pub const fn is_crowded(&self) -> bool {
        matches!(self.seed % 100, 26 | 66 | 86)
    }

    /// What becomes of the only copy of another log before [the others open that](super::latecomers).
    pub const fn latecomers(&self) -> Option<Keeper> {
        match self.seed % 100 {
            _ if self.nodes < 3 => None,
            16 => Some(Keeper::Closed),
            21 => Some(Keeper::Restarted),
            36 => Some(Keeper::CutOff),
            53 => Some(Keeper::Down),
            63 => Some(Keeper::ClosedAndCutOff),
            _ => None,
        }
    }

    /// Whether the others open a log while a node is away that [may have founded it](super::latecomers::miss_founder).
    pub const fn misses_founder(&self) -> bool {
        matches!(self.seed % 100, 88 | 83) && self.nodes >= 3
    }

    /// Whether another log is [damaged on all its voters](super::ruins) first.
    pub const fn has_ruins(&self) -> bool {
        matches!(self.seed % 100, 46 | 48 | 50 | 55 | 56 | 58 | 60 | 61 | 66 | 68) && self.nodes >= 4
    }

    /// Whether names are [forgotten and refused](super::annex) on another log first.
    pub const fn has_annex(&self) -> bool {
        matches!(self.seed % 100, 6 | 26 | 81 | 91) && self.nodes >= 3
    }

    /// The node whose copy is recovered in the end.
    pub fn recovers(&self) -> Option<u32> {
        (self.seed % 7 == 2).then(|| (self.seed / 7 % u64::from(self.nodes)) as u32)
    }

    /// Whether in the end [only one voter](super::scarce) has whole snapshots.
    pub fn ends_scarce(&self) -> bool {
        matches!(self.seed % 20, 2 | 17) && self.bears_damaged_snapshots() && self.recovers().is_none()
    }

    /// Whether a member that was away [meets one](super::faults) whose snapshots are damaged; also those of a database and a channel.
    pub const fn meets_damaged_snapshots(&self) -> bool {
        self.bears_damaged_snapshots() && (self.seed % 20 == 12 || self.seed % 60 == 27)
    }

    /// Whether a damaged snapshot is sure to be whole on another member.
    pub const fn bears_damaged_snapshots(&self) -> bool {
        self.least >= 3 && self.trims
    }

    /// Whether a damaged record is sure to be whole on another voter.
    pub const fn bears_damage(&self) -> bool {
        self.least >= 3 && !self.trims
    }
}

/// Why the copy that [latecomers](super::latecomers) find is of no use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keeper {
    Closed,
    /// Its node has started anew, and has not opened it since.
    Restarted,
    CutOff,
    /// Its node is down, and starts anew while they wait.
    Down,
    ClosedAndCutOff,
}
