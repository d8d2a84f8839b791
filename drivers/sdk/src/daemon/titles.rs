//! What a node has stored of daemons that may have no seat.

use std::sync::Arc;

use net_proto::handover::{Chain, DaemonId, Refusal, Standing, Title};

use super::Hosted;
use crate::Mesh;

/// What this node has stored of a daemon, durable or not.
pub(super) async fn title(mesh: &Mesh, daemon: DaemonId) -> Option<Arc<Title>> {
    let durable = mesh.inner.hosts.open_store().await.and_then(|store| store.title(&daemon));
    durable.or_else(|| mesh.inner.daemons.title(&daemon))
}

/// Notes a later chain in the title of a daemon that has no seat, if that title is behind, so that the daemon does not begin here again.
/// `Some`: it has this seat by now.
pub(super) async fn supersede(
    mesh: &Mesh,
    later: &Chain,
    is_behind: fn(&Title, &Chain) -> bool,
) -> Result<Option<Hosted>, Refusal> {
    let (roster, daemon, deed) = (&mesh.inner.daemons, later.id(), later.deed());
    let store = mesh.inner.hosts.store().await.map_err(|why| Refusal::Cannot(why.to_string()))?;
    let Some(known) = title(mesh, daemon).await.filter(|it| is_behind(it, later)) else { return Ok(None) };
    let store = store.filter(|_| known.terms.is_durable);
    let memory = store.as_ref().map_or_else(|| roster.memory(), |store| store.memory);
    // Nothing here could take it back.
    if (deed.owner, deed.memory) == (mesh.id(), memory) {
        return Err(Refusal::Unknown);
    }
    let _claim = match roster.claim(later.name(), Some(daemon)).await {
        Ok(claim) => claim,
        Err(Some(same)) if same.id() == daemon => return Ok(Some(same)),
        Err(_) => return Err(Refusal::Busy),
    };
    let Some(before) = title(mesh, daemon).await.filter(|it| is_behind(it, later)) else { return Ok(None) };
    let gone =
        Arc::new(Title { chain: later.clone(), terms: before.terms.clone(), standing: Standing::Gone });
    match store {
        Some(store) => store.entitle(&gone, None).await.map_err(|why| Refusal::Cannot(why.to_string()))?,
        None => roster.entitle(&gone),
    }
    Ok(None)
}
