//! Which nodes know that somebody was revoked, or got a grant: they are asked.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use net_proto::identity::EntityId;
use net_proto::mesh::index::{Predicate, Want};
use net_proto::mesh::inquiry::{GATEWAYS, MOST};
use net_proto::statement::{GIVEN, Slot, Statement};
use net_proto::time::{Duration, Instant};

use crate::call::Cause;
use crate::mesh::Interest;
use crate::subnets::MEMBERS;
use crate::{Caller, Error, Grant, Mesh, Peer, Result, rt};

/// The service that says whether a node acts on a revocation, or on a grant that was told: the slot and the serial of that, which
/// `docs/protocol/authority.md` names. Each node has it in a mesh with a root, and without one each that guards something.
const NAME: &str = "net/revoked";
/// So many are asked at the same time.
const AT_ONCE: usize = 64;
/// Who does not answer for so long is asked again after the others,
const PATIENCE: Duration = Duration::from_secs(5);
/// and not before this.
const PAUSE: Duration = Duration::from_millis(200);

/// A revocation on its way through the mesh, from [`Mesh::revoke`]: says who has it. It goes on its way whatever becomes of this.
///
/// ```
/// # async fn run(mesh: net_sdk::Mesh, root: net_sdk::Identity, id: net_sdk::EntityId) -> net_sdk::Result<()> {
/// # use std::time::Duration;
/// let mut revoked = mesh.revoke(&root, id).await?;
/// let all = async { while revoked.next().await.is_some() {} };
/// if net_sdk::rt::timeout(Duration::from_secs(30), all).await.is_err() {
///     println!("not known yet at {:?}", revoked.missing());
/// }
/// for subnet in revoked.missing_subnets() {
///     println!("not all nodes of {subnet} were asked");
/// }
/// # Ok(()) }
/// ```
pub struct Revoked {
    mesh: Mesh,
    /// What they are asked.
    said: Vec<u8>,
    out: BTreeSet<EntityId>,
    stays_by: Option<EntityId>,
    missing: BTreeSet<EntityId>,
    /// Who is to be asked.
    next: VecDeque<EntityId>,
    asked: FuturesUnordered<Asked>,
    /// Other subnets whose nodes are not all known here.
    subnets: Vec<String>,
    /// While it is there, the nodes that gateways named can be dialled.
    _abroad: Option<Arc<Interest>>,
}

/// Who was asked, and whether it has it; `None`: the node that asks has ended.
type Asked = Pin<Box<dyn Future<Output = (EntityId, Option<bool>)> + Send>>;

impl fmt::Debug for Revoked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Revoked")
            .field("missing", &self.missing)
            .field("subnets", &self.subnets)
            .finish_non_exhaustive()
    }
}

impl Revoked {
    /// All have to know. Gateways are asked who is in other subnets. `behind`: the subnets of gateways that are `out`.
    pub(crate) async fn new(
        mesh: &Mesh,
        out: BTreeSet<EntityId>,
        mut behind: BTreeSet<String>,
        said: &Statement,
    ) -> Self {
        let (mut there, mut subnets, all) = (mesh.nodes(), Vec::<String>::new(), Predicate::default());
        let said = question(&said.slot(), said.serial);
        let abroad = mesh.inner.look_abroad(|| Want::from(&all));
        if let Some(abroad) = &abroad {
            abroad.answered(Instant::FAR).await;
            let mut silent = abroad.missing();
            // Those answers have only whom the gateways reach.
            let mut lists = Vec::new();
            for (subnet, gateways) in abroad.leads() {
                if !silent.contains(&subnet) {
                    lists.push(members_of(mesh.clone(), subnet, gateways, said.clone()));
                }
            }
            for (subnet, members) in join_all(lists).await {
                match members {
                    Some(members) => there.extend(members),
                    None => silent.push(subnet),
                }
            }
            // Of a subnet whose last gateway is out this node knows nothing any more, and there that one is still a member.
            for id in mesh.nodes().iter().filter(|id| !out.contains(*id)) {
                for subnet in subnets_of(mesh, id) {
                    behind.remove(&subnet);
                }
            }
            behind.retain(|subnet| !mesh.inner.subnets.contains(subnet));
            behind.extend(silent);
            subnets.extend(behind);
            there.extend(mesh.find_nodes(all).into_iter().map(|found| found.id));
        }
        let missing = there.into_iter().filter(|id| *id != mesh.id() && !out.contains(id)).collect();
        Self { subnets, _abroad: abroad, ..Self::of(mesh, out, missing, said) }
    }

    /// Nobody else has to know.
    pub(crate) fn here(mesh: &Mesh, said: &Statement) -> Self {
        Self::of(mesh, BTreeSet::new(), BTreeSet::new(), question(&said.slot(), said.serial))
    }

    fn of(mesh: &Mesh, out: BTreeSet<EntityId>, missing: BTreeSet<EntityId>, said: Vec<u8>) -> Self {
        let (mesh, next, asked) = (mesh.clone(), missing.iter().copied().collect(), FuturesUnordered::new());
        Self { mesh, said, out, stays_by: None, missing, next, asked, subnets: Vec::new(), _abroad: None }
    }

    /// The node is still a member by a grant of this one.
    pub(crate) fn but_for(self, stays_by: Option<EntityId>) -> Self {
        Self { stays_by, ..self }
    }

    /// After [`Mesh::revoke`] or [`Mesh::revoke_under`]: by whose grant the node is still a member, as far as that is known here. That one can
    /// end it, and so can the root. What it had from whoever revoked is over all the same.
    pub const fn stays_by(&self) -> Option<EntityId> {
        self.stays_by
    }

    /// Who is no member any more: the node, and those whom it let in, as far as they were known.
    pub const fn out(&self) -> &BTreeSet<EntityId> {
        &self.out
    }

    /// Waits for the next node that says that it has it: from then on it does not let the revoked one in, and has disconnected it, unless that
    /// [stays](Revoked::stays_by).
    /// `None`: all have it that were known when it was revoked, or this node has [ended](Mesh::shutdown). In a divided mesh
    /// [`Revoked::missing_subnets`] says whether those were all.
    ///
    /// It connects to each of them, and asks again and again: who cannot be reached is waited for, so give it a limit. Dropping the future loses
    /// nothing.
    pub async fn next(&mut self) -> Option<EntityId> {
        while !self.missing.is_empty() {
            while self.asked.len() < AT_ONCE
                && let Some(id) = self.next.pop_front()
            {
                self.asked.push(Box::pin(ask(self.mesh.clone(), id, self.said.clone())));
            }
            let (id, has) = self.asked.next().await?;
            if has? {
                self.missing.remove(&id);
                return Some(id);
            }
            self.next.push_back(id);
        }
        None
    }

    /// Who has not said so yet.
    pub const fn missing(&self) -> &BTreeSet<EntityId> {
        &self.missing
    }

    /// Other [subnets](crate::MeshBuilder::subnet) in which there may be nodes that nobody asks: no gateway answered when it was revoked, or
    /// they have more than 1,000 nodes. They hear of it all the same, as soon as a gateway leads there; to have that confirmed, revoke
    /// again at a node of theirs. Do so in any case if it was their last gateway that was revoked: nobody else tells them.
    ///
    /// A subnet that shares no gateway with this node's is neither asked nor named.
    pub fn missing_subnets(&self) -> &[String] {
        &self.subnets
    }
}

/// The subnets to which a member limits itself. With several it is a gateway.
pub(crate) fn subnets_of(mesh: &Mesh, id: &EntityId) -> Vec<String> {
    mesh.inner
        .known
        .read(|known| known.node(id).map(|node| node.subnets().map(String::from).collect()))
        .unwrap_or_default()
}

/// All members of another subnet, by the first of its gateways that answers. `None`: none does, or they are too many.
async fn members_of(
    mesh: Mesh,
    subnet: String,
    gateways: Vec<EntityId>,
    said: Vec<u8>,
) -> (String, Option<Vec<EntityId>>) {
    let mut asked = FuturesUnordered::new();
    for gateway in gateways.into_iter().take(GATEWAYS) {
        let (mesh, subnet, said) = (mesh.clone(), subnet.clone(), said.clone());
        asked.push(async move {
            // Until it has heard, it names those who are out, too, and they never confirm.
            while !ask(mesh.clone(), gateway, said.clone()).await.1? {}
            let peer = mesh.connect(gateway).await.ok()?;
            peer.call::<Option<Vec<EntityId>>>(MEMBERS, &subnet).await.ok()
        });
    }
    let answer = async {
        loop {
            if let Some(members) = asked.next().await? {
                break members.filter(|members| members.len() <= MOST);
            }
        }
    };
    let runtime = mesh.rt();
    let members = rt::first(answer, rt::sleep_until(&*runtime, runtime.now() + PATIENCE)).await;
    (subnet, members.ok().flatten())
}

fn question(slot: &Slot, serial: u64) -> Vec<u8> {
    [&slot.0[..], &serial.to_le_bytes()].concat()
}

async fn ask(mesh: Mesh, id: EntityId, said: Vec<u8>) -> (EntityId, Option<bool>) {
    let runtime = mesh.rt();
    let asked = async {
        match mesh.connect(id).await {
            Ok(peer) => Some(match peer.call_bytes(NAME, said).within(PATIENCE).await {
                // Nothing is guarded there.
                Err(error) if *error.cause() == Cause::NotFound => mesh.mesh_id().root().is_none(),
                answer => answer.is_ok_and(|has| has == [1]),
            }),
            Err(Error::Shutdown) => None,
            Err(_) => Some(false),
        }
    };
    let has = rt::first(asked, rt::sleep_until(&*runtime, runtime.now() + PATIENCE)).await;
    let has = has.unwrap_or(Some(false));
    if has == Some(false) {
        rt::sleep_until(&*runtime, runtime.now() + PAUSE).await;
    }
    (id, has)
}

impl Mesh {
    /// Waits until another node says that it knows a grant which this one [told](Mesh::grant): from there it reaches the others, whatever
    /// becomes of this one. `None`: there is nobody to ask, this node told no such grant, or it has [ended](Mesh::shutdown).
    ///
    /// Those are asked that are connected, again and again: give it a limit. Dropping the future has no effect.
    pub async fn granted(&self, grant: &Grant) -> Option<EntityId> {
        let slot = Slot::of(&self.id(), GIVEN, &grant.to().0);
        let said = self.inner.known.read(|known| known.heard(&slot))?;
        let peers = self.peers().iter().map(Peer::id).collect();
        Revoked::of(self, BTreeSet::new(), peers, question(&slot, said)).next().await
    }
}

/// Answers those who ask, as long as the node lives.
pub(crate) async fn tell(mesh: &Mesh) -> Result<()> {
    let _turn = mesh.inner.first_use.acquire().await;
    if mesh.inner.tells.get().is_some() {
        return Ok(());
    }
    let known = mesh.inner.known.clone();
    let answer = move |_: Caller, said: Vec<u8>| {
        let (slot, serial) = said.split_at_checked(16).unwrap_or_default();
        let asked = (<[u8; 16]>::try_from(slot), <[u8; 8]>::try_from(serial));
        let has = match asked {
            (Ok(slot), Ok(serial)) => {
                known.read(|known| known.heard(&Slot(slot))) >= Some(u64::from_le_bytes(serial))
            }
            _ => false,
        };
        async move { Ok(vec![u8::from(has)]) }
    };
    if let Ok(served) = mesh.serve_bytes(NAME, answer).own().await {
        _ = mesh.inner.tells.set(served);
    }
    Ok(())
}
