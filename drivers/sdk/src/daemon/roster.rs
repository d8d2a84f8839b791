//! The daemons of a node, by name; the kinds that it hosts; and what it remembers of volatile daemons that have moved.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use net_proto::codec::Wire;
use net_proto::handover::{Chain, DaemonId, Deed, Standing, Title};
use net_proto::identity::Identity;
use net_proto::mesh::index::MAX_TAGS;

use super::DaemonError;
use super::applicant::Applicant;
use super::herald::Herald;
use super::hosted::{Handle, Hosted};
use super::kind::Kind;
use super::life::{Claim, Life};
use super::loan::Doubts;
use super::member::Member;
use super::sweep::Unwanted;
use crate::Served;

/// Bytes of titles of volatile daemons that a node remembers.
const TITLES: usize = 16 << 20;
/// Tags that the daemons of others may take together. The rest is the node's own.
const LENT_TAGS: usize = MAX_TAGS / 4 * 3;

/// Who has a name.
#[derive(Clone)]
struct Tenant {
    handle: Weak<Handle>,
    life: Arc<Life>,
    /// It is the seat of a durable daemon, also when that has no handle any more.
    is_durable: bool,
}

impl Tenant {
    fn is_wanted(&self) -> bool {
        !self.life.is_closed() && !self.life.is_gone()
    }

    fn hosted(&self) -> Option<Hosted> {
        self.handle.upgrade().map(|handle| Hosted { handle })
    }
}

#[derive(Default)]
struct Lists {
    /// Some may be gone.
    tenants: BTreeMap<Arc<str>, Tenant>,
    /// When there are more than so many, those are removed.
    crowd: usize,
    kinds: BTreeMap<String, Weak<Kind>>,
    /// Of daemons with a standby. Their names are among the tenants, without a handle.
    members: BTreeMap<DaemonId, Weak<Member>>,
    /// Those in whose logs this node may have a vote that the others count on, with their kinds. That outlasts a member which just ends.
    votes: BTreeMap<DaemonId, String>,
    /// Those that the node is joining.
    applicants: Vec<Weak<Applicant>>,
    /// Why durable daemons have ended by themselves, or have not gone on. The directory may still have them. Each with its name.
    failed: BTreeMap<DaemonId, (String, DaemonError)>,
    /// How many tags of the node each daemon of another one takes, if any.
    tags: BTreeMap<DaemonId, usize>,
    /// So that none is taken twice.
    titles: BTreeMap<DaemonId, Arc<Title>>,
    /// Their bytes.
    size: usize,
    /// Names them: another one in each run of the program, and whenever they are forgotten.
    memory: u64,
    /// That of the last offer, whose signatures are right.
    offered: Option<Arc<Chain>>,
}

pub(crate) struct Roster {
    /// This node's. It signs that a daemon belongs to another node, and for the revocations that this node carries.
    pub(crate) identity: Identity,
    lists: Mutex<Lists>,
    /// Answers other nodes, from the first daemon or kind on.
    pub(super) served: async_lock::Mutex<Option<[Served; 2]>>,
    /// The last force that this node has signed for each daemon. It is locked while the next one is chosen and noted.
    pub(super) forces: async_lock::Mutex<BTreeMap<DaemonId, Deed>>,
    pub(super) herald: Herald,
    pub(super) doubts: Doubts,
    pub(super) unwanted: Unwanted,
    is_closed: AtomicBool,
}

impl Roster {
    pub(crate) fn new(identity: Identity, memory: u64) -> Self {
        let (served, is_closed) = (async_lock::Mutex::new(None), AtomicBool::new(false));
        let lists = Mutex::new(Lists { memory, ..Lists::default() });
        let forces = async_lock::Mutex::new(BTreeMap::new());
        Self {
            identity,
            lists,
            served,
            forces,
            herald: Herald::default(),
            doubts: Doubts::default(),
            unwanted: Unwanted::default(),
            is_closed,
        }
    }

    /// That of volatile daemons. A seat keeps the one with which it began.
    pub(super) fn memory(&self) -> u64 {
        self.lists().memory
    }

    /// A chain that need not be checked again when its daemon is given to this node, and waits for that.
    pub(super) fn offered(&self) -> Option<Arc<Chain>> {
        self.lists().offered.clone()
    }

    /// Notes the chain of an offer that is proven.
    pub(super) fn note_offered(&self, chain: &Chain) {
        self.lists().offered = Some(Arc::new(chain.clone()));
    }

    fn lists(&self) -> MutexGuard<'_, Lists> {
        self.lists.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a name. Who has it and ends is waited for; a daemon that has moved away gives it up, unless it is `meant`. `Err`: who has it,
    /// unless that is only beginning.
    pub(super) async fn claim(&self, name: &str, meant: Option<DaemonId>) -> Result<Claim, Option<Hosted>> {
        loop {
            let earlier = {
                let mut lists = self.lists();
                if lists.tenants.len() > lists.crowd {
                    lists.tenants.retain(|_, tenant| !tenant.life.is_gone());
                    lists.crowd = 2 * lists.tenants.len();
                }
                let Some(earlier) = lists.tenants.get(name).filter(|it| !it.life.is_gone()).cloned() else {
                    let claim = Claim { name: name.into(), life: Arc::default() };
                    let tenant = Tenant { handle: Weak::new(), life: claim.life.clone(), is_durable: false };
                    lists.tenants.insert(claim.name.clone(), tenant);
                    return Ok(claim);
                };
                earlier
            };
            if let Some(other) = earlier.hosted().filter(|other| Some(other.id()) != meant) {
                // It cannot begin to come back meanwhile.
                let state = other.handle.shared.state();
                if state.is_away {
                    earlier.life.close();
                }
            }
            if earlier.is_wanted() {
                return Err(earlier.hosted());
            }
            earlier.life.gone().await;
        }
    }

    /// Whether a daemon that has moved away has this name: a claim for another one would close its channels.
    pub(super) fn lingers(&self, name: &str) -> bool {
        let earlier = self.lists().tenants.get(name).cloned();
        let seat = earlier.filter(Tenant::is_wanted).and_then(|it| it.hosted());
        seat.is_some_and(|seat| seat.handle.shared.state().is_away)
    }

    /// Notes who has claimed a name.
    pub(super) fn enter(&self, hosted: &Hosted) {
        let is_durable = hosted.handle.shared.title().terms.is_durable;
        if let Some(tenant) = self.lists().tenants.get_mut(hosted.name()) {
            (tenant.handle, tenant.is_durable) = (Arc::downgrade(&hosted.handle), is_durable);
        }
        if self.is_closed() {
            hosted.handle.life.close();
        }
    }

    /// All daemons that somebody wants, by name: also those that are on their way here, or have left.
    pub(super) fn all(&self) -> Vec<Hosted> {
        let lists = self.lists();
        lists.tenants.values().filter(|it| it.is_wanted()).filter_map(Tenant::hosted).collect()
    }

    pub(super) fn find(&self, id: DaemonId) -> Option<Hosted> {
        self.all().into_iter().find(|hosted| hosted.id() == id)
    }

    /// Notes that this node is joining a daemon with a standby, for as long as what is answered is there.
    pub(super) fn enter_applicant(&self, applicant: Applicant) -> Arc<Applicant> {
        let (applicant, all) = (Arc::new(applicant), &mut self.lists().applicants);
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&applicant));
        applicant
    }

    pub(super) fn applicants(&self) -> Vec<Arc<Applicant>> {
        self.lists().applicants.iter().filter_map(Weak::upgrade).collect()
    }

    /// Notes that this node is a member of a daemon with a standby.
    pub(super) fn enter_member(&self, member: &Arc<Member>) {
        let Lists { members, votes, .. } = &mut *self.lists();
        votes.insert(member.id, member.kind.clone());
        members.retain(|_, member| member.strong_count() > 0);
        members.insert(member.id, Arc::downgrade(member));
    }

    /// The other members of this daemon do not need the vote of this node.
    pub(super) fn release_vote(&self, id: &DaemonId) {
        self.lists().votes.remove(id);
    }

    /// The daemons of a kind of which it has been a member in this run, and whose other members may still need its vote.
    pub(super) fn votes(&self, kind: &str) -> Vec<DaemonId> {
        self.lists().votes.iter().filter(|(_, of)| *of == kind).map(|(id, _)| *id).collect()
    }

    /// The lives of members of a kind that are ending. Their logs may still be open.
    pub(super) fn ending(&self, kind: &str) -> Vec<Arc<Life>> {
        let all: Vec<_> = self.lists().members.values().filter_map(Weak::upgrade).collect();
        let is_ending = |it: &&Arc<Member>| it.life.is_closed() || it.end.get().is_some();
        all.iter().filter(|it| it.kind == kind).filter(is_ending).map(|it| it.life.clone()).collect()
    }

    /// All of which it still is one, wherever they run.
    pub(super) fn members(&self) -> Vec<Arc<Member>> {
        let mut all: Vec<_> = self.lists().members.values().filter_map(Weak::upgrade).collect();
        all.retain(|member| member.end.get().is_none());
        all
    }

    /// Notes why a daemon in the directory does not run. `None`: it has begun.
    pub(super) fn note_failure(&self, id: DaemonId, name: &str, why: Option<DaemonError>) {
        let failed = &mut self.lists().failed;
        _ = match why {
            Some(why) => failed.insert(id, (name.into(), why)),
            None => failed.remove(&id),
        };
    }

    pub(super) fn failed(&self) -> BTreeMap<DaemonId, (String, DaemonError)> {
        self.lists().failed.clone()
    }

    /// Notes that a guest takes so many tags from now on.
    pub(super) fn keep_tags(&self, id: DaemonId, count: usize) {
        let tags = &mut self.lists().tags;
        _ = if count > 0 { tags.insert(id, count) } else { tags.remove(&id) };
    }

    /// The same if there is room for that.
    pub(super) fn take_tags(&self, id: DaemonId, count: usize) -> bool {
        let tags = &mut self.lists().tags;
        let others: usize = tags.iter().filter(|(other, _)| **other != id).map(|(_, count)| count).sum();
        let has_room = others + count <= LENT_TAGS;
        if has_room {
            tags.insert(id, count);
        }
        has_room
    }

    pub(super) fn kind(&self, name: &str) -> Option<Arc<Kind>> {
        self.lists().kinds.get(name)?.upgrade()
    }

    /// `false`: it has a kind of this name already.
    pub(super) fn add_kind(&self, name: &str, kind: Weak<Kind>) -> bool {
        let kinds = &mut self.lists().kinds;
        kinds.retain(|_, kind| kind.strong_count() > 0);
        !kinds.contains_key(name) && kinds.insert(name.into(), kind).is_none()
    }

    /// One that has its name by now stays.
    pub(super) fn remove_kind(&self, kind: &Arc<Kind>) {
        self.lists().kinds.retain(|_, other| !std::ptr::eq(other.as_ptr(), Arc::as_ptr(kind)));
    }

    pub(super) fn title(&self, id: &DaemonId) -> Option<Arc<Title>> {
        self.lists().titles.get(id).cloned()
    }

    /// All such titles of which something is so.
    pub(super) fn titles(&self, is: impl Fn(&Title) -> bool) -> Vec<Arc<Title>> {
        self.lists().titles.values().filter(|title| is(title)).cloned().collect()
    }

    /// Notes the epoch of a volatile daemon. Its image ends with its task, so whoever reads this finds it gone.
    ///
    /// If that makes too many, all are forgotten. No statement is used twice for that: each names the memory that is over.
    pub(super) fn entitle(&self, title: &Title) {
        if title.chain.deed().epoch > 1 {
            let gone = Title { standing: Standing::Gone, ..title.clone() };
            let (size, lists) = (gone.to_vec().len(), &mut *self.lists());
            let before = lists.titles.insert(title.chain.id(), Arc::new(gone));
            lists.size = lists.size + size - before.map_or(0, |before| before.to_vec().len());
            if lists.size > TITLES {
                (lists.titles, lists.size, lists.memory) = (BTreeMap::new(), 0, lists.memory.wrapping_add(1));
            }
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// The node is about to end: no daemon begins any more, and durable ones end, to go on at its next start. The future waits until they
    /// have written their last images. `None`: there are none.
    pub(crate) fn close_durable(&self) -> Option<impl Future<Output = ()> + Send + use<>> {
        self.is_closed.store(true, Ordering::Release);
        let is_open = |it: &&Tenant| it.is_durable && !it.life.is_gone();
        let lives: Vec<_> = self.lists().tenants.values().filter(is_open).map(|it| it.life.clone()).collect();
        if lives.is_empty() {
            return None;
        }
        lives.iter().for_each(|life| life.close());
        Some(async move {
            for life in lives {
                life.stored().await;
            }
        })
    }

    /// The node has ended: no daemon goes on.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.lists().tenants.values().for_each(|tenant| tenant.life.close());
    }
}

#[cfg(test)]
mod tests {
    use net_proto::handover::{Chain, Deed, Terms};
    use net_proto::identity::MeshId;

    use super::*;

    #[test]
    fn titles_are_forgotten_only_together_with_the_memory_that_their_statements_name() {
        let (mesh, creator) = (MeshId([7; 32]), Identity::from_seed(&[1; 32]));
        let roster = Roster::new(Identity::from_seed(&[2; 32]), 5);
        let terms = Terms { on: "x".repeat(1 << 20), ..Terms::default() };
        let title = |n: u8| {
            let born = Chain::born(&mesh, &creator, 5, "total", 0, [n; 32]);
            let chain = born.give(&mesh, &creator, 6, Deed { epoch: 2, ..born.deed() });
            Title { chain, terms: terms.clone(), standing: Standing::Here }
        };
        let first = title(0);
        for n in 0..20 {
            // One that moves again takes no more.
            roster.entitle(&title(n));
            roster.entitle(&title(n));
            let is_known = roster.title(&first.chain.id()).is_some();
            assert_eq!((is_known, roster.memory()), if n < 15 { (true, 5) } else { (false, 6) }, "{n}");
        }
    }
}
