//! What callers want of the leader, from the call until it ends.

use std::collections::BTreeMap;
use std::mem;

use net_proto::replica::{Status, Wish};

use super::{Group, LogError};

/// Those of the calls that are under way, by their numbers.
#[derive(Default)]
pub(super) struct Wishes {
    last: u64,
    /// The leader is to be told of these,
    due: BTreeMap<u64, Wish>,
    /// and has granted some, in these terms.
    grants: BTreeMap<u64, Option<u64>>,
}

impl Wishes {
    /// Those that are to be said, the oldest call first.
    pub fn take(&mut self) -> BTreeMap<u64, Wish> {
        mem::take(&mut self.due)
    }

    /// Its call may have ended.
    pub fn grant(&mut self, call: u64, term: u64) {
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
    /// Tells the leader, once, if there is one; not if the wish has been granted.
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
