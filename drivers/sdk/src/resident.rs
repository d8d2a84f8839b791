//! Who lives in a state directory, for programs beside that node.

use std::fmt;
use std::path::{Path, PathBuf};

use net_proto::authority::{Authority, Grant, GrantError, GrantSays, Granting, No, Right};
use net_proto::entropy::Entropy;
use net_proto::identity::{EntityId, Identity, Mesh as MeshSecret, MeshId};
use net_proto::time::{Duration, nanos};
use net_shell::storage::state::{Files, StateError};

use crate::builder::{held_mesh, restore};
use crate::{Error, Result, member, rt};

/// The node of a [state directory](crate::MeshBuilder::dir): who it is, and its place in the mesh. It may run meanwhile.
///
/// ```
/// # async fn run() -> net_sdk::Result<()> {
/// use net_sdk::{Mesh, Resident};
///
/// let resident = Resident::of("/var/lib/net").await?;
/// let beside = Mesh::builder().beside(&resident).start().await?; // another node of the same mesh
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Resident {
    dir: PathBuf,
    identity: Identity,
    mesh: Option<MeshSecret>,
    grants: Vec<Grant>,
    /// Those of them that its directory may not have.
    given: Vec<Grant>,
    /// Those that count beside the one that it shows.
    told: Vec<Grant>,
}

impl fmt::Debug for Resident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resident").field("id", &self.id()).finish_non_exhaustive()
    }
}

impl Resident {
    /// Reads a directory, and does not lock it. If nobody lives there yet, somebody does from now on, who is in no mesh.
    ///
    /// # Errors
    ///
    /// [`Error::State`] if the directory cannot be read, or made; [`Error::NoRuntime`] outside of any.
    pub async fn of(dir: impl AsRef<Path>) -> Result<Self> {
        let (dir, runtime) = (dir.as_ref(), rt::current().ok_or(Error::NoRuntime)?);
        let mut storage = runtime.storage(dir).map_err(|why| unopened(dir, &why))?;
        let held = Files::new(&mut *storage).load("identity").await?;
        let seed = match held {
            Some(held) => held.try_into().map_err(|_| StateError::Damaged("identity".into()))?,
            None => {
                let mut fresh = Entropy::new(&runtime.entropy(), "sdk resident");
                let floor = nanos(runtime.wall().unix) / 1000;
                restore(&mut *storage, None, (None, None), floor, &mut fresh).await?.0
            }
        };
        let mut files = Files::new(&mut *storage);
        let (mesh, (grants, told)) = (held_mesh(&mut files).await?, member::held(&mut files).await?);
        let identity = Identity::from_seed(&seed);
        Ok(Self { dir: dir.into(), identity, mesh, grants, given: Vec::new(), told })
    }

    /// Reads its grants once more.
    pub(crate) async fn again(&self) -> Result<Self> {
        let runtime = rt::current().ok_or(Error::NoRuntime)?;
        let mut storage = runtime.storage(&self.dir).map_err(|why| unopened(&self.dir, &why))?;
        let (mut grants, told) = member::held(&mut Files::new(&mut *storage)).await?;
        grants.extend_from_slice(&self.given);
        Ok(Self { grants, told, ..self.clone() })
    }

    /// Who it is.
    pub fn id(&self) -> EntityId {
        self.identity.id()
    }

    /// Its key. Secret: whoever has it is that node, and may let others in and [revoke](crate::Mesh::revoke) them as that may.
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The mesh of the directory. Secret: its key admits.
    pub const fn mesh(&self) -> Option<&MeshSecret> {
        self.mesh.as_ref()
    }

    /// Whether the directory holds this grant.
    pub fn has(&self, grant: &Grant) -> bool {
        self.grants.contains(grant)
    }

    /// The node was given this grant, too.
    pub fn given(mut self, grant: &Grant) -> Self {
        self.grants.push(grant.clone());
        self.given.push(grant.clone());
        self
    }

    /// The newest grant by which it is in a mesh with a root, at this time since 1970. `None`: it may not be there.
    pub fn grant(&self, mesh: &MeshId, unix: Duration) -> Option<&Grant> {
        self.best(mesh, unix, |_| true)
    }

    fn best(&self, mesh: &MeshId, unix: Duration, fits: impl Fn(&Grant) -> bool) -> Option<&Grant> {
        let authority = Authority::new(mesh)?;
        let joins = |grant: &Grant| {
            let may = authority.proves(member::micros(unix), &self.id(), Right::Join, "", Some(grant));
            may.is_ok() && grant.is_signed(mesh)
        };
        // An older one may have been revoked.
        let all = self.grants.iter().filter(|grant| fits(grant) && joins(grant));
        all.max_by_key(|grant| grant.serial())
    }

    /// Whether it can let [others beside it](crate::MeshBuilder::beside) into a mesh with a root, at this time since 1970: it has a grant for
    /// that mesh, which may be [passed on](crate::Granting::hops).
    pub fn lets_in(&self, mesh: &MeshId, unix: Duration) -> bool {
        self.passes_on(mesh, unix).is_some()
    }

    /// The grant [under which it revokes](crate::Mesh::revoke_under) those that it let in, at this time since 1970: one that may be passed
    /// on, from the root itself or through the same deputies as the one that it was started with. Any deputy can hand another one to a
    /// running node whose own has ended.
    pub fn revokes_under(&self, mesh: &MeshId, unix: Duration) -> Option<&Grant> {
        let first = self.grants.first()?;
        let is_own = |grant: &Grant| grant.by().0 == mesh.0 || grant.deputies().eq(first.deputies());
        self.best(mesh, unix, |grant| grant.hops() > 0 && is_own(grant))
    }

    fn passes_on(&self, mesh: &MeshId, unix: Duration) -> Option<&Grant> {
        self.best(mesh, unix, |grant| grant.says().next().is_some_and(|says| says.hops > 0))
    }

    /// What another node shows that it lets in: it may be there for as long as this one, and what revokes this one ends that, too.
    pub(crate) fn let_in(&self, mesh: &MeshId, guest: EntityId, unix: Duration) -> Result<Grant> {
        let id = self.id();
        let why = if self.grant(mesh, unix).is_some() { No::PassedOn } else { No::Missing };
        let no = || Error::NoGrant { id, name: String::new(), why };
        let grant = self.passes_on(mesh, unix).ok_or_else(no)?;
        // With all rights of this one, if the handshake has room for them. Else with those that it does not help to show to peers.
        let with = |wanted: &[Right]| {
            let rights = grant.says().take(1).flat_map(GrantSays::all);
            let rights = rights.filter(|(right, _)| wanted.contains(right));
            let some =
                rights.fold(self.identity.grant(guest).join(), |all, (right, on)| all.right(right, on));
            narrowed(some, grant, unix)
        };
        let all = narrowed(self.identity.grant(guest).like(grant), grant, unix);
        let grant = all.or_else(|_| with(&[Right::Host, Right::Bear])).or_else(|_| with(&[]));
        grant.map_err(|why| Error::Config(why.to_string()))
    }

    /// All its rights for another node: one grant under each of its own, which ends and is revoked with that. The one that the fewest can
    /// revoke is the last.
    pub(crate) fn shares(&self, mesh: &MeshId, guest: EntityId, unix: Duration) -> Vec<Grant> {
        let told = self.told.iter().rev().filter(|own| own.mesh() == *mesh && own.ends() > unix);
        let share = |own: &Grant| {
            let rights =
                own.says().take(1).flat_map(GrantSays::all).filter(|(right, _)| *right != Right::Join);
            let rights: Vec<_> = rights.collect();
            if rights.is_empty() {
                return None;
            }
            // One that lets nobody in need not fit into a handshake.
            let all = narrowed(self.identity.grant(guest).like(own), own, unix);
            let rest =
                rights.iter().fold(self.identity.grant(guest), |all, (right, on)| all.right(*right, on));
            all.or_else(|_| narrowed(rest, own, unix)).ok()
        };
        self.passes_on(mesh, unix).into_iter().chain(told).filter_map(share).collect()
    }
}

fn unopened(dir: &Path, why: &std::io::Error) -> StateError {
    StateError::Open(dir.display().to_string(), why.to_string())
}

/// Signs what is passed on of a node's `own` grant.
fn narrowed<'a>(granting: Granting<'a>, own: &'a Grant, unix: Duration) -> Result<Grant, GrantError> {
    // Not later than its own began: the clock here may be ahead of those who look at it.
    granting.under(own).issue(Duration::from_micros(own.serial()).min(unix))
}
