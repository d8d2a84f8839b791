//! A voter that asks for votes just after it has given its own breaks no promise: the election only takes another term now and then, which is
//! within all limits. Here it shows each time.

use std::collections::{BTreeMap, BTreeSet};

use net_proto::replica::Say;
use net_proto::time::Duration;

use crate::checkers::{Broken, Checker, Seen, Wants};
use crate::grammar::work::ms;
use crate::plain::raft_heads;
use crate::world::World;

/// A candidate has so long at least.
const ROUND: Duration = ms(450);

/// From now on the run fails if a voter does not give it that. Only where `timeouts` are not set, no clock jumps, and a majority stays in reach.
pub(in crate::grammar) fn watch(world: &mut World) {
    world.check(Patience::default());
}

#[derive(Default)]
struct Patience {
    /// By log and term: when the first call for votes has left, until somebody leads.
    calls: BTreeMap<(u64, u64), Option<Duration>>,
    /// By copy and term. A repetition may send an earlier question behind the vote.
    voted: BTreeSet<(u64, u64)>,
    asked: BTreeSet<(u64, u64)>,
}

impl Checker for Patience {
    fn name(&self) -> &'static str {
        "replicas"
    }

    fn wants(&self) -> Wants {
        Wants::DATAGRAMS
    }

    fn see(&mut self, at: Duration, seen: &Seen<'_>) -> Result<(), Broken> {
        let Seen::Sent { node, data, .. } = seen else { return Ok(()) };
        for head in raft_heads(data) {
            let (election, own) = ((head.log, head.term), (head.copy, head.term));
            match head.frame().map(|frame| frame.say) {
                None if head.is_batch() => _ = self.calls.insert(election, None),
                Some(Say::Vote { is_asking: false, .. }) => {
                    _ = self.calls.entry(election).or_insert(Some(at))
                }
                Some(Say::Grant { is_asking: false }) => _ = self.voted.insert(own),
                Some(Say::Vote { is_asking: true, .. })
                    if self.asked.insert(own) && self.voted.contains(&own) =>
                {
                    let waited = self.calls.get(&election).and_then(|call| Some(at - (*call)?));
                    if let Some(waited) = waited.filter(|it| *it < ROUND) {
                        let what = format!(
                            "patient: it has voted in term {}, and asks for votes {waited:?} after the call",
                            head.term
                        );
                        return Err(Broken::at(*node, what));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}
