//! The kind of run that a seed draws.

use net_proto::replica::WhenFull;

use super::dice::Dice;
use super::member::Limits;

/// What happens to the files of members while they are down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    None,
    /// One member loses its folder, once.
    Wipe,
    /// One member comes back with a backup, once.
    Backup,
    /// Bits turn over in the old files of one member.
    Bits,
    /// Any member is wiped, goes back in time, is restored or is recovered, again and again. No log can keep its
    /// records through that, but an operator has to be able to bring it back.
    Rewinds,
}

const LOSSES: &[(usize, Loss)] =
    &[(4, Loss::None), (1, Loss::Wipe), (1, Loss::Backup), (1, Loss::Bits), (1, Loss::Rewinds)];

/// What goes wrong with old files while members run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wear {
    None,
    /// Several disks are damaged at the same position of the log.
    Damage,
    /// Files that are trimmed stay for long.
    SlowRemovals,
    /// Both, and one member keeps everything. It is often away, and then needs what the others are about to remove.
    DamagedBacklogs,
}

const WEARS: &[(usize, Wear)] =
    &[(3, Wear::None), (1, Wear::Damage), (1, Wear::SlowRemovals), (3, Wear::DamagedBacklogs)];

#[derive(Debug)]
pub struct Setup {
    pub loss: Loss,
    pub wear: Wear,
    /// Of each member.
    pub limits: Vec<Limits>,
    /// So many vote in the beginning,
    pub founders: usize,
    /// and never fewer than these are asked to.
    pub fewest_voters: usize,
    /// The member that a loss hits, unless it hits all, and that is sent away.
    pub victim: usize,
    pub has_fold: bool,
    pub changes_voters: bool,
    /// Whether every other fault hits the leader.
    pub aims_at_leader: bool,
    /// On average.
    pub steps_per_fault: usize,
}

impl Setup {
    pub fn draw(seed: u64) -> Self {
        let dice = &mut Dice::new(seed, 1);
        let (loss, wear) = (dice.weighted(LOSSES), dice.weighted(WEARS));
        // It takes three voters to bear it that one forgets.
        let fewest_voters = if matches!(loss, Loss::None | Loss::Rewinds) { 1 } else { 3 };
        let members = dice.pick(&[2, 3, 3, 3, 4, 4, 5]).max(fewest_voters);
        let victim = dice.below(members);
        let percent_that_trim = if wear == Wear::SlowRemovals { 100 } else { dice.pick(&[0, 50, 100, 100]) };
        let limits = (0..members).map(|member| {
            let keep = match wear {
                Wear::DamagedBacklogs => (member != victim).then(|| dice.pick(&[0, 3_000])),
                _ => (dice.below(100) < percent_that_trim).then(|| dice.pick(&[0, 3_000, 12_000, 40_000])),
            };
            let trims = if keep.is_some() { WhenFull::Trim } else { WhenFull::Wait };
            Limits { keep, when_full: dice.pick(&[WhenFull::Wait, WhenFull::StepAside, trims]) }
        });
        Self {
            loss,
            wear,
            limits: limits.collect(),
            founders: dice.between(fewest_voters, members),
            fewest_voters,
            victim,
            has_fold: dice.one_in(if wear == Wear::DamagedBacklogs { 4 } else { 2 }),
            changes_voters: !dice.one_in(3),
            aims_at_leader: dice.one_in(2),
            steps_per_fault: dice.pick(&[40, 100, 300]),
        }
    }

    pub fn has_damage(&self) -> bool {
        matches!(self.wear, Wear::Damage | Wear::DamagedBacklogs)
    }

    pub fn has_slow_removals(&self) -> bool {
        matches!(self.wear, Wear::SlowRemovals | Wear::DamagedBacklogs)
    }
}
