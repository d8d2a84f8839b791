//! What holds of a daemon that is forced: copies of different reigns may run side by side for a while, and nothing else is doubled or lost.

use std::collections::{BTreeMap, BTreeSet};

use net_proto::handover::reign;

/// A step that was committed, and the daemon's state behind it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub epoch: u64,
    /// How often it was told a number, and the last one. No number is told twice, and each is higher than those before.
    pub told: u64,
    pub number: u64,
    pub rings: u64,
}

/// The force with which a run ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Last {
    #[default]
    Later,
    Wanted,
    Done,
}

#[derive(Debug, Default)]
pub(super) struct Reigns {
    /// The last one that was told.
    pub numbers: u64,
    /// The last step of each reign, and who made it.
    newest: BTreeMap<u32, (u32, Step)>,
    /// By node: the epoch of its last step.
    epochs: BTreeMap<u32, u64>,
    /// Nodes that had a copy when they last looked.
    copies: BTreeSet<u32>,
    /// How often its timer was seen to have rung.
    pub rung: u64,
    pub last: Last,
}

impl Reigns {
    pub const fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub fn has(&mut self, node: u32, has_copy: bool) {
        if has_copy {
            self.copies.insert(node);
        } else {
            self.copies.remove(&node);
        }
    }

    pub fn copies(&self) -> Vec<u32> {
        self.copies.iter().copied().collect()
    }

    /// Whether the highest reign has had a later number than this.
    pub fn goes_on_behind(&self, number: u64) -> bool {
        self.newest.values().next_back().is_some_and(|(_, step)| step.number > number)
    }

    /// The copy on a node has committed a step.
    pub fn commits(&mut self, node: u32, step: Step) -> Result<(), String> {
        if let Some(known) = self.epochs.insert(node, step.epoch).filter(|known| *known > step.epoch) {
            return Err(format!("force: it makes {step:?} though it has had the epoch {known}"));
        }
        let Some((by, before)) = self.newest.insert(reign(step.epoch), (node, step)) else { return Ok(()) };
        self.rung += u64::from(step.rings > before.rings);
        let is_owner = step.epoch > before.epoch || (step.epoch, node) == (before.epoch, by);
        // Of the numbers between them some were told to other reigns, or to a copy that crashed.
        let possible = before.told + 1..=before.told + step.number.saturating_sub(before.number);
        if is_owner && possible.contains(&step.told) && step.rings >= before.rings {
            Ok(())
        } else {
            Err(format!("reign: {step:?} cannot follow {before:?}, which node {by} has made"))
        }
    }
}
