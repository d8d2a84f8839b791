//! A reader that keeps the state which it was lent. All others give theirs back before they wait for anything.

use net_sdk::fold::Folded;
use net_sdk::rt;

use super::super::marks::HELD;
use super::{Ended, LOOK, Sum, User};
use crate::grammar::work::ms;
use crate::sometimes;

impl User {
    /// Keeps a state until it has been lent a later one, for which the fold has to make a copy.
    pub(super) async fn holds(self, fold: Folded<Sum>) -> Ended {
        let mut rng = self.rng(14);
        loop {
            rt::sleep(ms(rng.range(1, 4 * self.work.pace))).await;
            let held = fold.read().await?;
            while fold.log().last() <= held.through() {
                rt::sleep(LOOK).await;
            }
            let now = self.truth.now();
            self.truth.of(self.node, |it| it.holds_since = Some(now));
            let later = fold.through(fold.log().last()).await?;
            self.truth.of(self.node, |it| it.holds_since = None);
            for state in [held, later] {
                let through = state.through();
                if self.truth.sum_through(through).is_some_and(|sum| sum != state.0) {
                    self.judge(Err(format!("lent: through {through} a state is not what the records give")));
                }
            }
            sometimes!(HELD);
        }
    }
}
