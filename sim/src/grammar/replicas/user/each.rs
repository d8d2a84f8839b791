//! A slow reader of every change of the state.

use net_sdk::fold::{FoldError, Folded};
use net_sdk::rt;

use super::super::marks::OUTRUN;
use super::{Ended, LOOK, Sum, User};
use crate::grammar::work::ms;
use crate::sometimes;

impl User {
    /// Each record changes the sum, so each has to give one answer. It watches anew when the log has removed the next one.
    pub(super) async fn follows(self, fold: Folded<Sum>) -> Ended {
        let mut rng = self.rng(12);
        loop {
            let (mut each, mut before) = (fold.watch(|it| (it.0, it.1)).each().await?, None);
            loop {
                let (found, (position, time)) = match each.next().await {
                    Ok(answer) => answer,
                    Err(FoldError::Gap { positions, .. }) if self.work.trims => {
                        self.lacks(&positions);
                        sometimes!(OUTRUN);
                        break;
                    }
                    Err(error) => return Err(error.into()),
                };
                while self.truth.furthest() < position {
                    rt::sleep(LOOK).await;
                }
                let is_next = before.replace(position).is_none_or(|it| it == self.truth.before(position, 0));
                if !is_next || self.truth.sum_through(position) != Some(found) {
                    self.judge(Err(format!(
                        "each: the answer for {position} is not what the next record gives"
                    )));
                }
                self.judge(self.truth.is_timed("a watch", position, time));
                self.truth.of(self.node, |it| it.followed = Some(position));
                if !self.truth.is_over() && rng.chance(300_000) {
                    rt::sleep(ms(rng.below(self.work.pace))).await;
                }
            }
        }
    }
}
