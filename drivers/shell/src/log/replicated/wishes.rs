//! What callers want of the leader, from the call until it ends.

use std::collections::{BTreeMap, VecDeque};

use net_proto::replica::{Status, Wish};
use net_proto::time::{Duration, Instant};

use super::{Group, LogError};

/// So many wishes are under way at most. Thousands of calls that repeat theirs would fill the link to the leader, and hold up records.
const UNDER_WAY: usize = 16;
/// A refusal has no answer, so a wish counts as under way for this long at most.
const REFUSED: Duration = Duration::from_millis(250);

/// Those of the calls that are under way, by their numbers.
#[derive(Default)]
pub(super) struct Wishes {
    last: u64,
    /// The leader is to be told of these,
    due: BTreeMap<u64, Wish>,
    /// was of those at that time,
    under_way: BTreeMap<u64, Instant>,
    /// and has granted some, in these terms.
    grants: BTreeMap<u64, Option<u64>>,
    /// Those that are due take turns. These have not had theirs in the present round.
    round: VecDeque<u64>,
}

impl Wishes {
    /// Those that are to be said now, the oldest call first. The others need no timer, as their callers repeat them.
    pub fn take(&mut self, now: Instant) -> BTreeMap<u64, Wish> {
        self.under_way.retain(|_, since| now.since(*since) < REFUSED);
        let mut taken = BTreeMap::new();
        while self.under_way.len() < UNDER_WAY || net_proto::planted!(WishesFlood) {
            if self.round.is_empty() {
                self.begin_round();
            }
            let Some(call) = self.round.pop_front() else { break };
            if let Some(wish) = self.due.remove(&call) {
                self.under_way.insert(call, now);
                taken.insert(call, wish);
            }
        }
        taken
    }

    /// Of equal wishes it has only the oldest: so any number of calls for a voter that is away hold up no other order.
    fn begin_round(&mut self) {
        let mut wishes = Vec::new();
        for (call, wish) in &self.due {
            if !wishes.contains(&wish) {
                wishes.push(wish);
                self.round.push_back(*call);
            }
        }
    }

    /// Its call may have ended.
    pub fn grant(&mut self, call: u64, term: u64) {
        self.under_way.remove(&call);
        if let Some(answer) = self.grants.get_mut(&call) {
            answer.get_or_insert(term);
            self.due.remove(&call);
        }
    }
}

/// A call that wants something of the leader. Once it is dropped, its wish is not said any more; one that has left may still be granted.
#[derive(Debug)]
pub struct Wishing<'a> {
    group: &'a Group,
    call: u64,
    wish: Wish,
}

impl Group {
    /// Begins a call, which has said nothing yet. Fails once the log is being closed.
    pub fn wishing(&self, wish: Wish) -> Result<Wishing<'_>, LogError> {
        let call = self.ask(|desk| {
            desk.wishes.last += 1;
            desk.wishes.grants.insert(desk.wishes.last, None);
            desk.wishes.last
        })?;
        Ok(Wishing { group: self, call, wish })
    }
}

impl Wishing<'_> {
    /// Tells the leader, once, if one is heard; not if the wish has been granted.
    pub fn say(&self) {
        self.group.tell(|desk| {
            if desk.wishes.grants.get(&self.call) == Some(&None) {
                desk.wishes.due.insert(self.call, self.wish.clone());
            }
        });
    }

    /// Waits until it is granted, and says in which term; `None` if the status is so first. Fails when the log has ended. Dropping the future has no effect.
    pub async fn granted(&self, is: impl Fn(&Status) -> bool) -> Result<Option<u64>, LogError> {
        let grant = |wishes: &Wishes| wishes.grants.get(&self.call).copied().filter(Option::is_some);
        self.group.when(move |_, desk| grant(&desk.wishes).or_else(|| is(&desk.status).then_some(None))).await
    }
}

impl Drop for Wishing<'_> {
    fn drop(&mut self) {
        self.group.tell(|desk| {
            desk.wishes.due.remove(&self.call);
            desk.wishes.grants.remove(&self.call);
        });
    }
}

#[cfg(test)]
mod tests {
    use net_proto::identity::EntityId;

    use super::*;

    fn said(wishes: &mut Wishes, now: Instant) -> Vec<u64> {
        wishes.take(now).into_keys().collect()
    }

    #[test]
    fn wishes_take_turns_when_more_are_due_than_may_be_under_way() {
        let mut wishes = Wishes::default();
        let elect = |call: u64| (call, Wish::Leader(EntityId([call as u8; 32])));
        wishes.due.extend((1..=20).map(elect));
        assert_eq!(said(&mut wishes, Instant::ZERO), Vec::from_iter(1..=16));
        assert!(said(&mut wishes, Instant::ZERO).is_empty());
        wishes.grant(1, 5);
        assert_eq!(said(&mut wishes, Instant::ZERO), [17]);
        // The others are refused, and said again. New calls do not overtake them.
        wishes.due.extend((2..=99).map(elect));
        assert_eq!(said(&mut wishes, Instant::ZERO + REFUSED), Vec::from_iter((2..=14).chain(18..=20)));
    }

    #[test]
    fn equal_wishes_hold_up_no_other() {
        let mut wishes = Wishes::default();
        wishes.due.extend((1..=100).map(|call| (call, Wish::Prefer(None))));
        wishes.due.insert(101, Wish::Voters(Vec::new()));
        assert_eq!(said(&mut wishes, Instant::ZERO), Vec::from_iter((1..=15).chain([101])));
    }
}
