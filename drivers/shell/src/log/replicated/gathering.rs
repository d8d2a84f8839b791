//! Callers that have had their receipts are about to append again. A batch that left with the first of them would leave the others to
//! the next one, and each costs all members a sync.

/// Turns in a row that bring no record before a batch leaves without the others. The task lets all others run between two.
const PATIENCE: u32 = 2;

/// Whom the next batch waits for. It never waits for a time, so callers that do not come back cost only some turns.
#[derive(Debug, Default)]
pub(super) struct Gathering {
    /// The sequence of the last record once all are back, and what that was at the last look.
    until: u64,
    seen: u64,
    turns_left: u32,
    /// A batch waits for them. Nothing but the task itself wakes it for the next look.
    pub is_holding: bool,
}

impl Gathering {
    /// So many callers are woken, and `last` is the sequence of the last record that was appended.
    pub fn expect(&mut self, callers: u64, last: u64) {
        if callers > 0 {
            let behind = if self.turns_left > 0 { self.until.max(last) } else { last };
            (self.until, self.seen, self.turns_left) = (behind + callers, last, PATIENCE);
        }
    }

    /// The task begins a turn.
    pub fn turn(&mut self) {
        self.turns_left = self.turns_left.saturating_sub(self.is_holding.into());
    }

    /// Whether the batch waits that could leave now, and ends with the record of this sequence.
    pub fn holds(&mut self, batch: Option<u64>) -> bool {
        if let Some(last) = batch.filter(|last| *last > self.seen && self.turns_left > 0) {
            (self.seen, self.turns_left) = (last, PATIENCE);
        }
        self.is_holding = batch.is_some_and(|last| last < self.until) && self.turns_left > 0;
        self.is_holding
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For how many turns a batch waits that has come so far in each.
    fn turns(gathering: &mut Gathering, lasts: impl IntoIterator<Item = u64>) -> usize {
        let holds = |last: &u64| {
            gathering.turn();
            gathering.holds(Some(*last))
        };
        lasts.into_iter().take_while(holds).count()
    }

    #[test]
    fn a_batch_waits_while_callers_come_back_and_no_longer() {
        let gathering = &mut Gathering::default();
        assert_eq!(turns(gathering, 1..), 0, "nobody has had a receipt");
        gathering.expect(1, 1);
        assert_eq!(turns(gathering, 2..), 0, "the only caller is back");
        gathering.expect(30, 2);
        gathering.expect(34, 10);
        assert_eq!(turns(gathering, 11..), 55, "up to 66");
        gathering.expect(64, 66);
        assert!(!gathering.holds(None), "nothing is looked for while nothing waits");
        assert_eq!(turns(gathering, [67; 99]), PATIENCE as usize);
        assert_eq!(turns(gathering, 68..), 0, "the others are given up");
        gathering.expect(1, 68);
        assert_eq!(turns(gathering, 69..), 0, "also after the next receipt");
    }
}
