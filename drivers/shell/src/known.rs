//! What a node knows of its mesh, behind a lock: its driver writes, applications read on their own threads.

use std::collections::{BTreeMap, VecDeque};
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
    /// Who waits only for one under a key, and how many watches have that key.
    by_key: BTreeMap<String, (Waiters, usize)>,
    /// Who waits only for the first gateway.
    undivided: Waiters,
    /// The driver is gone: nothing changes any more.
    over: bool,
}

impl Inside {
    fn waiters(&mut self, key: Option<&str>) -> &mut Waiters {
        match key.and_then(|key| self.by_key.get_mut(key)) {
            Some((waiters, _)) => waiters,
            None => &mut self.waiting,
        }
    }

    /// Calls all whom the last change may concern.
    fn call(&mut self) -> (Wakers, Vec<Wakers>) {
        let keys = if self.by_key.is_empty() || self.over { None } else { self.known.index.take_changed() };
        let mut others: Vec<Wakers> = match keys {
            Some(keys) => {
                keys.iter().filter_map(|key| Some(self.by_key.get_mut(key)?.0.call_all())).collect()
            }
            None => self.by_key.values_mut().map(|(waiters, _)| waiters.call_all()).collect(),
        };
        if self.over || self.known.has_gateways() {
            others.push(self.undivided.call_all());
        }
        (self.waiting.call_all(), others)
    }
}

impl Shared {
    /// Of a node that knows nobody yet; and what its driver writes by. Once that is dropped, who watches hears of the end.
    pub fn new(me: EntityId) -> (Arc<Self>, Arc<dyn View>) {
        let inside = Inside {
            known: Known::new(me),
            waiting: Waiters::default(),
            by_key: BTreeMap::new(),
            undivided: Waiters::default(),
            over: false,
        };
        let shared = Arc::new(Self(Mutex::new(inside)));
        (shared.clone(), Arc::new(Writer(shared)))
    }

    /// Reads. The driver waits meanwhile.
    pub fn read<T>(&self, look: impl FnOnce(&Known) -> T) -> T {
        look(&lock(&self.0).known)
    }

    /// Who fits now, and from then on who begins and who ceases to.
    pub fn watch(self: &Arc<Self>, query: Predicate) -> Watching {
        Watching {
            shared: self.clone(),
            watch: Watch::new(query),
            key: None,
            ready: VecDeque::new(),
            ticket: None,
        }
    }

    /// The same for a query that asks only for this key. Its reader is not woken when a node says something else under other keys.
    pub fn watch_key(self: &Arc<Self>, query: Predicate, key: String) -> Watching {
        lock(&self.0).by_key.entry(key.clone()).or_default().1 += 1;
        let mut watching = self.watch(query);
        watching.key = Some(key);
        watching
    }

    /// Tells from now on when [something changed](Known::turn).
    pub fn turns(self: &Arc<Self>) -> Turns {
        Turns { shared: self.clone(), seen: self.read(Known::turn), ticket: None }
    }

    /// Waits until a [gateway is heard of](Known::has_gateways), or the node has ended. No other change wakes it. Dropping the future has no
    /// effect.
    pub async fn divided(&self) {
        let mut waits = Undivided { shared: self, ticket: None };
        poll_fn(|cx| {
            let mut inside = lock(&self.0);
            if inside.over || inside.known.has_gateways() {
                return Poll::Ready(());
            }
            inside.undivided.enter(&mut waits.ticket, cx);
            Poll::Pending
        })
        .await;
    }

    /// Changes it, and wakes who waits for that.
    fn change(&self, what: impl FnOnce(&mut Inside)) {
        let mut inside = lock(&self.0);
        let before = (inside.known.turn(), inside.over);
        what(&mut inside);
        let changed = before != (inside.known.turn(), inside.over);
        let woken = changed.then(|| inside.call());
        drop(inside);
        if let Some((all, others)) = woken {
            all.wake();
            others.into_iter().for_each(Wakers::wake);
        }
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

/// Who waits in [`Shared::divided`].
struct Undivided<'a> {
    shared: &'a Shared,
    ticket: Option<u64>,
}

impl Drop for Undivided<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            lock(&self.shared.0).undivided.leave(ticket);
        }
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
    key: Option<String>,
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
                inside.waiters(self.key.as_deref()).enter(&mut self.ticket, cx);
                return Poll::Pending;
            }
        }
        Poll::Ready(self.ready.pop_front())
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            lock(&self.shared.0).waiters(self.key.as_deref()).leave(ticket);
        }
        let Some(key) = &self.key else { return };
        let mut inside = lock(&self.shared.0);
        let Some((_, watches)) = inside.by_key.get_mut(key) else { return };
        *watches -= 1;
        if *watches == 0 {
            inside.by_key.remove(key);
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Wake, Waker};

    use net_proto::mesh::index::{Capabilities, caps};
    use net_proto::pred;
    use net_proto::time::Duration;

    use super::*;

    struct Flag(AtomicBool);

    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_watch_for_one_key_sleeps_through_changes_of_others() {
        let (me, other) = (EntityId([1; 32]), EntityId([2; 32]));
        let (shared, view) = Shared::new(me);
        let mut watching = shared.watch_key(pred!(gpu), "gpu".into());
        let flag = Arc::new(Flag(AtomicBool::new(false)));
        let waker = Waker::from(flag.clone());
        let mut wakes = |change: &dyn Fn()| {
            while watching.poll_next(&Context::from_waker(&waker)).is_ready() {}
            change();
            flag.0.swap(false, Ordering::Relaxed)
        };
        let reach = |rtt: Option<Duration>| view.with(&mut |known| known.index.reach(&other, rtt));
        let say = |said: Capabilities| {
            let body = said.check().expect("it fits");
            view.with(&mut |known| known.index.says(other, b"app", &body));
        };
        assert!(wakes(&|| reach(Some(Duration::ZERO))));
        assert!(!wakes(&|| say(caps().tag("disk"))));
        assert!(wakes(&|| say(caps().tag("disk").tag("gpu"))));
        assert!(!wakes(&|| say(caps().tag("gpu"))));
        assert!(wakes(&|| say(caps().number("gpu", 1))));
        assert!(wakes(&|| reach(None)));
        assert!(wakes(&|| reach(Some(Duration::ZERO))));
        assert!(wakes(&|| say(caps().tag("disk"))));
        assert!(!wakes(&|| ()));
        drop(view);
        assert!(flag.0.load(Ordering::Relaxed), "it hears of the end");
        drop(watching);
        assert!(lock(&shared.0).by_key.is_empty());
    }
}
