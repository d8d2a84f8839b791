//! What a node knows of its mesh, behind a lock: its driver writes, applications read on their own threads.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::task::{Context, Poll};

use net_proto::identity::EntityId;
use net_proto::mesh::index::{Change, Predicate, Watch};
use net_proto::mesh::{Known, View};

use crate::bell::lock;
use crate::sync::{Arc, Mutex};
use crate::wait::{Waiters, Wakers};

/// See the [module](self).
pub struct Shared(Mutex<Inside>);

struct Inside {
    known: Known,
    /// Who waits for a change.
    waiting: Waiters,
    /// The driver is gone: nothing changes any more.
    over: bool,
}

impl Shared {
    /// Of a node that knows nobody yet; and what its driver writes by. Once that is dropped, who watches hears of the end.
    pub fn new(me: EntityId) -> (Arc<Self>, Arc<dyn View>) {
        let inside = Inside { known: Known::new(me), waiting: Waiters::default(), over: false };
        let shared = Arc::new(Self(Mutex::new(inside)));
        (shared.clone(), Arc::new(Writer(shared)))
    }

    /// Reads. The driver waits meanwhile.
    pub fn read<T>(&self, look: impl FnOnce(&Known) -> T) -> T {
        look(&lock(&self.0).known)
    }

    /// Who fits now, and from then on who begins and who ceases to.
    pub fn watch(self: &Arc<Self>, query: Predicate) -> Watching {
        Watching { shared: self.clone(), watch: Watch::new(query), ready: VecDeque::new(), ticket: None }
    }

    /// Tells from now on when [something changed](Known::turn).
    pub fn turns(self: &Arc<Self>) -> Turns {
        Turns { shared: self.clone(), seen: self.read(Known::turn), ticket: None }
    }

    /// Changes it, and wakes who waits for that.
    fn change(&self, what: impl FnOnce(&mut Inside)) {
        let mut inside = lock(&self.0);
        let before = (inside.known.turn(), inside.over);
        what(&mut inside);
        let changed = before != (inside.known.turn(), inside.over);
        let woken = changed.then(|| inside.waiting.call_all());
        drop(inside);
        woken.into_iter().for_each(Wakers::wake);
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct Writer(Arc<Shared>);

impl View for Writer {
    fn with(&self, look: &mut dyn FnMut(&mut Known)) {
        self.0.change(|inside| look(&mut inside.known));
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.change(|inside| inside.over = true);
    }
}

/// A question that stays open, from [`Shared::watch`].
#[derive(Debug)]
pub struct Watching {
    shared: Arc<Shared>,
    watch: Watch,
    /// Found, and not taken yet: each node at most twice, as who left its place is told before who came there.
    ready: VecDeque<Change>,
    ticket: Option<u64>,
}

impl Watching {
    /// The next change; none after the end of the node.
    pub fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<Change>> {
        if self.ready.is_empty() {
            let mut inside = lock(&self.shared.0);
            self.ready.extend(self.watch.poll(&inside.known.index));
            if self.ready.is_empty() {
                if inside.over {
                    return Poll::Ready(None);
                }
                inside.waiting.enter(&mut self.ticket, cx);
                return Poll::Pending;
            }
        }
        Poll::Ready(self.ready.pop_front())
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            lock(&self.shared.0).waiting.leave(ticket);
        }
    }
}

/// Who waits for any change, from [`Shared::turns`].
#[derive(Debug)]
pub struct Turns {
    shared: Arc<Shared>,
    seen: u64,
    ticket: Option<u64>,
}

impl Turns {
    /// Waits until something changed since the last time. `false`: the node has ended. Dropping the future takes nothing.
    pub async fn changed(&mut self) -> bool {
        poll_fn(|cx| {
            let mut inside = lock(&self.shared.0);
            let turn = inside.known.turn();
            if inside.over || std::mem::replace(&mut self.seen, turn) != turn {
                return Poll::Ready(!inside.over);
            }
            inside.waiting.enter(&mut self.ticket, cx);
            Poll::Pending
        })
        .await
    }
}

impl Drop for Turns {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            lock(&self.shared.0).waiting.leave(ticket);
        }
    }
}
