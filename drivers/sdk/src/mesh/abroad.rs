//! Questions to the gateways of other subnets that stay open. What these tell is entered into the index, so whoever wants to find somebody
//! there only holds an [`Interest`]. `docs/protocol/gateways.md` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{pending, poll_fn};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Poll;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use net_proto::identity::{EntityId, MeshId};
use net_proto::mesh::index::{Sieve, Want};
use net_proto::mesh::inquiry::{Answer, GATEWAYS, Inquiry, PATIENCE, Question};
use net_proto::mesh::{Across, Command, Known, MeshPlane, UNASKED};
use net_proto::rpc::{self, Request, Rpc, Status};
use net_proto::time::{Duration, Instant};
use net_shell::known::Shared;
use net_shell::runtime::Runtime;
use net_shell::wait::{Place, Waiters};

use super::Inner;
use crate::port::Port;
use crate::{places, rt};

/// The service of gateways that says who fits in a subnet.
pub(crate) const FIND: &str = "net/find";
/// So many nodes are looked at, or entered, in one go: the node waits meanwhile.
pub(crate) const AT_ONCE: usize = 32;
/// The least time between two questions about the same.
pub(crate) const PAUSE: Duration = Duration::from_millis(250);
/// So long a question stays open for the next call.
const LINGER: Duration = Duration::from_secs(60);

/// What is looked for in other subnets. All who want the same share one question.
#[derive(Debug, Default)]
pub(crate) struct Interests(Mutex<BTreeMap<Want, Weak<Interest>>>);

/// While it is there, the index has the nodes of other subnets that fit. It does not keep the node running.
pub(crate) struct Interest {
    asking: Arc<Asking>,
    task: rt::Task<()>,
    lingers: AtomicBool,
}

impl std::fmt::Debug for Interest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.asking.want.fmt(f)
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Asking {
    node: Weak<Inner>,
    known: Arc<Shared>,
    runtime: Arc<dyn Runtime>,
    plane: Port<MeshPlane>,
    calls: Port<Rpc>,
    mesh: MeshId,
    /// The subnets of this node.
    mine: BTreeSet<String>,
    want: Want,
    sieve: Sieve,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Subnets for which a gateway answered or none did, and whether this node has all who fit there.
    whole: BTreeMap<String, bool>,
    waiters: Waiters,
}

impl Inner {
    /// Whether there may be nodes of which only gateways tell. Who names no subnets hears only those that its neighbours do.
    pub(crate) fn is_divided(&self) -> bool {
        !self.subnets.is_empty() || self.known.read(Known::has_gateways)
    }

    /// Has the index show who fits in other subnets, too. `None`: no gateway would take that question.
    pub(crate) fn look_abroad(self: &Arc<Self>, want: impl FnOnce() -> Want) -> Option<Arc<Interest>> {
        let want = want();
        let mut all = self.interests.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(interest) = all.get(&want).and_then(Weak::upgrade) {
            return Some(interest);
        }
        let asking = Arc::new(Asking {
            node: Arc::downgrade(self),
            known: self.known.clone(),
            runtime: self.runtime.clone(),
            plane: Port::new(&self.builtin),
            calls: Port::new(&self.builtin),
            mesh: self.secret.id,
            mine: self.subnets.clone(),
            sieve: want.sieve()?,
            want: want.clone(),
            state: Mutex::default(),
        });
        let task = rt::spawn_on(self.runtime.clone(), asking.clone().run());
        let interest = Arc::new(Interest { asking, task, lingers: AtomicBool::new(false) });
        all.retain(|_, interest| interest.strong_count() > 0);
        all.insert(want, Arc::downgrade(&interest));
        Some(interest)
    }

    /// The same for who needs it for a moment only: `None`, too, if no summary has anything of the kind. It stays open for the next one.
    pub(crate) fn glance_abroad(self: &Arc<Self>, want: impl FnOnce() -> Want) -> Option<Arc<Interest>> {
        if !self.is_divided() {
            return None;
        }
        let (want, root) = (want(), EntityId(self.secret.id.0));
        let sieve = want.sieve()?;
        if self.known.read(|known| known.leads(&root, &self.subnets, &sieve)).is_empty() {
            return None;
        }
        let interest = self.look_abroad(|| want)?;
        if !interest.lingers.swap(true, Ordering::Relaxed) {
            let kept = interest.clone();
            drop(rt::spawn_on(self.runtime.clone(), async move {
                let mut turns = kept.asking.known.turns();
                let ends = async { while turns.changed().await {} };
                _ = rt::first(kept.asking.pause(LINGER), ends).await;
                kept.lingers.store(false, Ordering::Relaxed);
            }));
        }
        Some(interest)
    }
}

impl Interest {
    /// Waits until the gateways that are worth asking now have answered or were given up, for 6 s and until `end` at most.
    pub(crate) async fn answered(&self, end: Instant) {
        let asking = &*self.asking;
        let mut place = Place::new(|ticket| _ = asking.state().waiters.leave(ticket));
        let all = poll_fn(|cx| {
            let leads = asking.leads();
            let mut state = asking.state();
            if leads.keys().all(|subnet| state.whole.contains_key(subnet)) {
                return Poll::Ready(());
            }
            state.waiters.enter(&mut place.ticket, cx);
            Poll::Pending
        });
        let end = end.min(asking.runtime.now() + PATIENCE * GATEWAYS as u32);
        _ = rt::first(all, rt::sleep_until(&*asking.runtime, end)).await;
    }

    /// The subnets that are asked, each with its gateways, the best first.
    pub(crate) fn leads(&self) -> BTreeMap<String, Vec<EntityId>> {
        self.asking.leads()
    }

    /// Subnets of which the index may lack nodes that fit.
    pub(crate) fn missing(&self) -> Vec<String> {
        let Asking { known, mesh, mine, sieve, .. } = &*self.asking;
        let whole = self.asking.state().whole.clone();
        known.read(|known| known.missing(&EntityId(mesh.0), mine, sieve, |of| whole.get(of) == Some(&true)))
    }
}

/// The nodes that one inquiry has entered. They go with it.
struct Entered<'a> {
    asking: &'a Asking,
    subnet: &'a str,
    inquiry: u64,
}

impl Entered<'_> {
    async fn enter(&self, gateway: EntityId, Answer { came, mut gone, .. }: Answer) {
        let mut came = came.into_iter().peekable();
        while came.peek().is_some() || !gone.is_empty() {
            let (came, gone) = (came.by_ref().take(AT_ONCE).collect(), std::mem::take(&mut gone));
            let ask = Across::Enter { inquiry: self.inquiry, gateway, came, gone };
            _ = self.asking.plane.call(|call| Command::Across { call, ask }).await;
        }
    }

    fn forget(&self) {
        let ask = Across::Forget { inquiry: self.inquiry };
        self.asking.plane.tell(Command::Across { call: UNASKED, ask });
    }

    /// Whether they are all; `None`: nobody asks any more.
    fn are(&self, whole: Option<bool>) {
        let mut state = self.asking.state();
        match whole {
            Some(whole) => state.whole.insert(self.subnet.into(), whole),
            None => state.whole.remove(self.subnet),
        };
        let wakers = state.waiters.all();
        drop(state);
        wakers.wake();
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.forget();
        self.are(None);
    }
}

/// A call that is given up when nobody waits for it any more.
struct Call<'a> {
    port: &'a Port<Rpc>,
    number: Option<u64>,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.number.into_iter().for_each(|call| self.port.tell(rpc::Command::Cancel { call }));
    }
}

impl Asking {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn leads(&self) -> BTreeMap<String, Vec<EntityId>> {
        self.known.read(|known| known.leads(&EntityId(self.mesh.0), &self.mine, &self.sieve))
    }

    fn names(&self) -> Vec<String> {
        self.known.read(|known| known.index.names().to_vec())
    }

    async fn pause(&self, time: Duration) {
        rt::sleep_until(&*self.runtime, self.runtime.now() + time).await;
    }

    /// Asks about each subnet whenever that is worth it.
    async fn run(self: Arc<Self>) {
        // Most meshes never have one, and a node may have thousands of these.
        self.known.divided().await;
        let (this, mut turns) = (&*self, self.known.turns());
        let (mut asked, mut all) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            for subnet in this.leads().into_keys().filter(|subnet| asked.insert(subnet.clone())) {
                all.push(async move {
                    this.follow(&subnet).await;
                    subnet
                });
            }
            let ends = async {
                match all.next().await {
                    Some(subnet) => subnet,
                    None => pending().await,
                }
            };
            match rt::first(turns.changed(), ends).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(subnet) => _ = asked.remove(&subnet),
            }
        }
    }

    /// Drives the [`Inquiry`] about one subnet, for as long as a gateway to it is worth asking.
    async fn follow(&self, subnet: &str) {
        let Some(number) = self.node.upgrade().map(|node| node.hub.number()) else { return pending().await };
        let entered = Entered { asking: self, subnet, inquiry: number };
        let mut inquiry = Inquiry::new(self.mesh, subnet.into(), self.want.clone());
        let mut turns = self.known.turns();
        while let Some(gateways) = self.leads().remove(subnet) {
            let names = self.names();
            let Some((gateway, question, within)) = inquiry.ask(&gateways, &names) else {
                entered.forget();
                entered.are(Some(false));
                self.pause(inquiry.give_up()).await;
                continue;
            };
            // The mesh knows long before the call that a gateway is dead.
            let stands = || self.leads().get(subnet).is_some_and(|all| all.contains(&gateway));
            let outdated = async { while turns.changed().await && stands() && self.names() == names {} };
            let until = self.runtime.now() + within;
            let over = rt::first(outdated, rt::sleep_until(&*self.runtime, until));
            let answer = rt::first(self.ask(gateway, &question, until), over).await;
            if let Some(answer) = inquiry.hear(gateway, answer.ok().flatten()) {
                entered.enter(gateway, answer).await;
                entered.are(Some(inquiry.is_whole()));
            } else if question.waits {
                entered.are(Some(false));
            }
            self.pause(PAUSE).await;
        }
    }

    /// Not by a [`Peer`](crate::Peer): that would keep the node running.
    async fn ask(&self, to: EntityId, question: &Question, until: Instant) -> Option<Answer> {
        let dial = self.node.upgrade().map(|node| node.dial(&places::by_id(to)))?;
        dial.await.ok()?;
        let (service, body) = (FIND.into(), serde_json::to_vec(question).ok()?);
        let request = Request { service, headers: Vec::new(), trace: None, repeatable: false, body };
        let mut asked = Call { port: &self.calls, number: None };
        let event = self.calls.call(|call| {
            asked.number = Some(call);
            rpc::Command::Call { call, to, until, request }
        });
        let event = event.await;
        asked.number = None;
        let Ok(rpc::Event::Done { outcome: Ok(answer), .. }) = event else { return None };
        (answer.status == Status::OK).then(|| serde_json::from_slice(&answer.body).ok())?
    }
}
