//! What a host lends to a daemon that is somebody else's: its rights, for as long as that one has them, too.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use net_proto::authority::{Grant, Right, SHOWABLE};
use net_proto::codec::Wire;
use net_proto::handover::Terms;
use net_proto::identity::EntityId;
use net_proto::mesh::{Ask, Command, Event, MeshPlane, hosted};
use net_proto::statement::Micros;

use super::error::{DaemonError, Halt};
use crate::mesh::Inner;
use crate::port::Port;
use crate::rt::Instant;
use crate::{Mesh, rt};

/// After a no it is asked again so often: nothing tells of a new grant.
const AGAIN: Duration = Duration::from_secs(2);
/// While a yes rests on a grant, the node looks so often whether its clock was set or the patron has other grants: once for all its daemons.
const LOOKS: Duration = Duration::from_secs(60);
/// A clock that is off by less than this was not set.
const SLACK: Duration = Duration::from_secs(1);
/// No timer is set for longer, however long a grant lasts.
const KEPT: Duration = Duration::from_secs(30 * 24 * 3600);

/// The rights that a daemon uses on its host.
pub(super) fn rights(name: &str, terms: &Terms) -> Vec<(Right, String)> {
    // Its tags count as the host's word, also those that offer something.
    let mut offered = hosted(&terms.tags);
    offered.extend(terms.publishes.iter().map(String::as_str).chain([name]));
    let offered = offered.into_iter().map(|name| (Right::Host, String::from(name)));
    offered.chain(terms.reads.iter().map(|names| (Right::Read, names.clone()))).collect()
}

/// The grants that were kept, and the first of those that are known now.
fn gather(kept: &[Vec<u8>], known: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for grant in kept.iter().chain(known.iter().take(Terms::MAX_GRANTS)) {
        if grant.len() <= SHOWABLE && !all.contains(grant) {
            all.push(grant.clone());
        }
    }
    all
}

/// As many of these grants as terms have room for. Only the authority knows which ones count. `Err`: the node has ended.
async fn keep(mesh: &Mesh, all: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, DaemonError> {
    if all.len() <= Terms::MAX_GRANTS {
        return Ok(all);
    }
    match mesh.inner.ask_rights(Ask::Keep(all, Terms::MAX_GRANTS)).await {
        Ok(Event::Joins { grants, .. }) => Ok(grants),
        _ => Err(DaemonError::Ended),
    }
}

/// The grants of this node, for others to keep. `Err`: it has ended.
pub(super) async fn own_grants(mesh: &Mesh) -> Result<Vec<Vec<u8>>, DaemonError> {
    let grounds = Grounds::of(mesh, mesh.id()).await?;
    Ok(gather(&[], &grounds.grants))
}

/// What a yes rests on, and can change without a word: the grants that are known of a patron, and the clock.
#[derive(Clone)]
struct Grounds {
    grants: Vec<Vec<u8>>,
    at: Instant,
    /// The time of day then.
    unix: Duration,
}

impl Grounds {
    /// `Err`: the node has ended.
    async fn of(mesh: &Mesh, patron: EntityId) -> Result<Self, DaemonError> {
        let Ok(Event::Joins { grants: shown, .. }) = mesh.inner.ask_rights(Ask::Grants(patron)).await else {
            return Err(DaemonError::Ended);
        };
        let joined = mesh.grant_of(patron).map(|grant| grant.to_vec());
        let grants = joined.into_iter().chain(shown).collect();
        Ok(Self { grants, at: mesh.inner.runtime.now(), unix: mesh.inner.runtime.wall().unix })
    }

    /// Whether later ones are the same.
    fn are_still(&self, later: &Self) -> bool {
        self.grants == later.grants && (self.unix + later.at.since(self.at)).abs_diff(later.unix) < SLACK
    }

    /// Waits until they have changed, or no loan listens. Between its looks it does not keep the node running.
    async fn changed(self, node: Weak<Inner>, patron: EntityId, tells: Sender<()>) {
        loop {
            rt::sleep(LOOKS).await;
            // One listener is for loans that are to come.
            let Some(inner) = node.upgrade().filter(|_| tells.receiver_count() > 1) else { return };
            let mesh = Mesh { inner };
            if !Self::of(&mesh, patron).await.is_ok_and(|now| self.are_still(&now)) {
                return;
            }
        }
    }
}

/// Tells the loans of a node when to ask again, so that none has to wake to find out.
#[derive(Default)]
pub(super) struct Doubts {
    /// Somebody may have lost a right: one question for all.
    rights: Mutex<Option<Receiver<()>>>,
    /// The grounds of a patron have changed: one task for all of its daemons.
    grounds: Mutex<BTreeMap<EntityId, (Grounds, Receiver<()>)>>,
}

impl Doubts {
    /// It is closed when an answer may be wrong that is asked for from now on, or the node has ended.
    fn next(&self, mesh: &Mesh) -> Receiver<()> {
        let mut waiting = self.rights.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(news) = waiting.as_ref().filter(|news| !news.is_closed()) {
            return news.clone();
        }
        let port = Port::<MeshPlane>::new(&mesh.inner.builtin);
        let (answer, (tells, news)) = (port.subscribe(1), async_channel::bounded::<()>(1));
        port.tell(Command::Rights { call: answer.number(), ask: Ask::Doubt });
        drop(rt::spawn_on(mesh.rt(), async move {
            answer.next().await;
            drop(tells);
        }));
        waiting.insert(news).clone()
    }

    /// It is closed when these grounds of a patron have changed, and perhaps before.
    fn next_of(&self, mesh: &Mesh, patron: EntityId, grounds: Grounds) -> Receiver<()> {
        let mut all = self.grounds.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((watched, news)) = all.get(&patron)
            && !news.is_closed()
            && watched.are_still(&grounds)
        {
            return news.clone();
        }
        let (tells, news) = async_channel::bounded::<()>(1);
        all.retain(|_, (_, news)| !news.is_closed());
        all.insert(patron, (grounds.clone(), news.clone()));
        drop(all);
        // So the task ends with the node.
        let (doubt, changed) = (self.next(mesh), grounds.changed(Arc::downgrade(&mesh.inner), patron, tells));
        drop(rt::spawn_on(mesh.rt(), Box::pin(async move { _ = rt::first(doubt.recv(), changed).await })));
        news
    }
}

pub(super) struct Loan {
    mesh: Mesh,
    patron: EntityId,
    rights: Vec<(Right, String)>,
    /// The patron's: they count while it is away.
    grants: Vec<Vec<u8>>,
    /// How many of them have signatures that were checked: none, or all.
    checked: usize,
    /// One of them is new since [`Self::renewed`] was asked.
    is_renewed: bool,
    /// What ends the last answer, and after how long it ends anyway.
    ends: Option<(Receiver<()>, Option<Duration>)>,
    /// What ends it, too, if it is a yes that rests on a grant.
    shaken: Option<Receiver<()>>,
}

impl Loan {
    /// `None`: the daemon is this node's own.
    pub(super) fn new(mesh: &Mesh, name: &str, terms: &Terms) -> Option<Self> {
        let patron = terms.patron()?;
        (patron != mesh.id()).then(|| Self::of(mesh, patron, rights(name, terms), terms.grants.clone()))
    }

    /// For these rights of a node that may be away, and of which these grants were kept.
    pub(super) fn of(
        mesh: &Mesh,
        patron: EntityId,
        rights: Vec<(Right, String)>,
        grants: Vec<Vec<u8>>,
    ) -> Self {
        Self {
            mesh: mesh.clone(),
            patron,
            rights,
            grants,
            checked: 0,
            is_renewed: false,
            ends: None,
            shaken: None,
        }
    }

    /// Asks once, for a daemon that is to come. `Ok`: the grants to keep with it.
    pub(super) async fn grants(mesh: &Mesh, name: &str, terms: &Terms) -> Result<Vec<Vec<u8>>, DaemonError> {
        let Some(mut loan) = Self::new(mesh, name, terms) else { return Ok(Vec::new()) };
        loan.ask().await?;
        Ok(loan.grants)
    }

    /// Asks the authority. [`DaemonError::Halted`]: the patron lacks a right. Any other error: the node has ended.
    pub(super) async fn ask(&mut self) -> Result<(), DaemonError> {
        let news = self.mesh.inner.daemons.doubts.next(&self.mesh);
        (self.ends, self.shaken) = (Some((news.clone(), Some(AGAIN))), None);
        let grounds = Grounds::of(&self.mesh, self.patron).await?;
        self.refresh(&grounds).await?;
        let (patron, mut until) = (self.patron, Micros::MAX);
        for (right, name) in &self.rights {
            let ask = Ask::MayBy(patron, *right, name.clone(), self.grants.clone());
            let Ok(Event::May { answer, .. }) = self.mesh.inner.ask_rights(ask).await else {
                return Err(DaemonError::Ended);
            };
            let halted = |why| DaemonError::Halted(Halt { patron, right: *right, name: name.clone(), why });
            until = until.min(answer.map_err(halted)?);
        }
        let left = Duration::from_micros(until).saturating_sub(self.mesh.inner.runtime.wall().unix);
        // The node reads its clock only now and then.
        self.ends = Some((news, (until < Micros::MAX).then(|| left.clamp(AGAIN / 20, KEPT))));
        if until < Micros::MAX {
            self.shaken = Some(self.mesh.inner.daemons.doubts.next_of(&self.mesh, patron, grounds));
        }
        Ok(())
    }

    /// Adds the grants that are known of the patron now, as far as there is [room](keep).
    async fn refresh(&mut self, grounds: &Grounds) -> Result<(), DaemonError> {
        let mut all = gather(&self.grants, &grounds.grants);
        if !all.iter().all(|grant| self.grants[..self.checked].contains(grant)) {
            let checked = self.grants[..self.checked].to_vec();
            let (mesh, patron) = (self.mesh.mesh_id(), self.patron);
            let checking = rt::blocking(move || {
                all.retain(|it| {
                    checked.contains(it)
                        || Grant::decode_exact(it).is_ok_and(|it| it.to() == patron && it.is_signed(&mesh))
                });
                all
            });
            all = checking.await.map_err(|rt::Gone| DaemonError::Ended)?;
        }
        let all = keep(&self.mesh, all).await?;
        self.is_renewed |= all.iter().any(|grant| !self.grants.contains(grant));
        self.checked = all.len();
        self.grants = all;
        Ok(())
    }

    /// The grants to keep with the daemon, if a new one has been seen since the last time.
    pub(super) fn renewed(&mut self) -> Option<Vec<Vec<u8>>> {
        std::mem::take(&mut self.is_renewed).then(|| self.grants.clone())
    }

    /// Waits until the last answer may be wrong. Dropping the future has no effect.
    pub(super) async fn doubted(&self) {
        let Some((news, left)) = &self.ends else { return };
        if net_proto::planted!(PatronAskedOnce) {
            return pending().await;
        }
        let time = async {
            let Some(left) = left else { return pending::<()>().await };
            rt::sleep(*left).await;
        };
        let shaken = async {
            let Some(shaken) = &self.shaken else { return pending::<()>().await };
            _ = shaken.recv().await;
        };
        _ = rt::first(news.recv(), rt::first(shaken, time)).await;
    }

    /// Waits until the patron has all rights. `Ok`: the grants by which it has them. `Err`: the node has ended.
    pub(super) async fn regained(mut self) -> Result<Vec<Vec<u8>>, DaemonError> {
        loop {
            let answer = self.ask().await;
            if !matches!(answer, Err(DaemonError::Halted(_))) {
                return answer.map(|()| self.grants);
            }
            self.doubted().await;
        }
    }

    /// The grants of the patron, as of the last answer.
    pub(super) fn known(&self) -> &[Vec<u8>] {
        &self.grants
    }
}
