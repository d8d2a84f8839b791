//! A publisher asks which subscribers do not read it, as their own guards keep it out.

use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;
use net_proto::authority::No;
use net_proto::identity::EntityId;

use crate::{Mesh, rt, wary};

/// Most nodes that are asked.
const ASKED: usize = 64;
/// How long they have to answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// A node that subscribes to names of a channel, and does not read it: from [`Channel::refusals`](super::Channel::refusals). `Display` says
/// what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refusal {
    /// The subscriber: proven.
    pub by: EntityId,
    /// What this node lacks there for the right to [`Host`](crate::Right::Host) the channel, as the subscriber says.
    pub why: No,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} subscribes, but guards who may publish, and ", self.by)?;
        match self.why {
            // Its own text sends to the root, who has no say here.
            No::Missing => f.write_str("its guard does not name this publisher: add it there with `by`"),
            why => write!(f, "{why}"),
        }
    }
}

/// See [`Channel::refusals`](super::Channel::refusals).
pub(super) async fn ask(mesh: &Mesh, channel: &str) -> Vec<Refusal> {
    let runtime = &*mesh.inner.runtime;
    let until = runtime.now() + PATIENCE;
    let others =
        mesh.find_nodes(wary::nodes()).into_iter().map(|found| found.id).filter(|id| *id != mesh.id());
    let others: Vec<EntityId> = others.take(ASKED).collect();
    let asked = others.into_iter().map(|by| async move {
        let asked = async { mesh.connect(by).await.ok()?.refuses(channel).await };
        let why = rt::first(asked, rt::sleep_until(runtime, until)).await.ok().flatten()?;
        Some(Refusal { by, why })
    });
    join_all(asked).await.into_iter().flatten().collect()
}
