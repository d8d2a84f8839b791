//! Three nodes of a mesh of their own, with directories that go when it is over.

use std::path::Path;

use net_sdk::{EntityId, Identity, Invite, Mesh, rt};
use tempfile::TempDir;

use crate::failure::Result;

/// Two that run, and a third one that is started where it can crash.
pub struct Three {
    pub first: Mesh,
    pub second: Mesh,
    /// All three, in their order.
    pub voters: [EntityId; 3],
    third: Identity,
    dir: TempDir,
}

impl Three {
    /// Starts the first two.
    pub async fn start() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let [a, b, third] = [(); 3].map(|()| Identity::from_seed(&rt::rng()));
        let first = node(dir.path(), &a, None).await?;
        let second = node(dir.path(), &b, Some(&first.invite())).await?;
        Ok(Self { first, second, voters: [a.id(), b.id(), third.id()], third, dir })
    }

    /// Starts the third one, or starts it again, on the runtime where this is awaited.
    pub fn third(&self) -> impl Future<Output = Result<Mesh>> + use<> {
        node(self.dir.path(), &self.third, Some(&self.first.invite()))
    }
}

/// A node with a directory of its own in this one.
fn node(dir: &Path, who: &Identity, invite: Option<&Invite>) -> impl Future<Output = Result<Mesh>> + use<> {
    let node = Mesh::builder().bind("127.0.0.1:0").identity(who.clone()).dir(dir.join(who.id().to_string()));
    let node = invite.into_iter().fold(node, |node, invite| node.join(invite));
    async move { Ok(node.start().await?) }
}
