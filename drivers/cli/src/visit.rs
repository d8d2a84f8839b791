//! Commands visit a mesh for a moment: with a node that others do not hear of.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use net_sdk::{
    EntityId, Error, Found, Grant, Invite, Mesh, MeshBuilder, NodeWatch, Predicate, Resident, StateError,
    Ticket, pred, rt,
};
use serde_json::json;

use crate::config::Config;
use crate::failure::{Code, Failure, Result};
use crate::invite::{self, Way};
use crate::output::{Output, printable};
use crate::{alone, args, state, stats};

/// How long the goodbye may take.
pub const GOODBYE: Duration = Duration::from_secs(1);
/// A visitor knows the mesh when nothing new came for twice this time,
const CALM: Duration = Duration::from_millis(300);
/// and goes on with what it knows after this time.
const PATIENCE: Duration = Duration::from_secs(5);
/// Most subnets that are named for people.
const NAMED: usize = 8;

/// The mesh that is visited, and whom to dial first: those of an invite or a ticket; without either that of the node which runs here, or
/// whoever let commands of this directory in before.
pub async fn door(through: Option<&str>, dir: &Path, output: Output) -> Result<Invite> {
    let Some(through) = through else { return here(dir, output).await };
    if through.starts_with("nt1") {
        let ticket = through.parse().map_err(Failure::usage)?;
        let mesh = Resident::of(dir).await?.mesh().cloned().ok_or_else(|| {
            Failure::usage("a ticket does not say which mesh is meant, and no node was in one here")
                .remedy("give an invite, or with --dir the directory of a node of that mesh")
        })?;
        return Ok(Invite { ticket, mesh });
    }
    let invite = invite::read(through)?;
    if state::way(dir).is_some_and(|way| way.mesh == invite.mesh && way != invite) {
        state::remember(dir, &invite)?;
    }
    Ok(invite)
}

/// The way into the mesh of this directory.
async fn here(dir: &Path, output: Output) -> Result<Invite> {
    let left = match stats::runs(dir).await {
        Ok(()) => state::left(dir),
        Err(error) => Err(error),
    };
    match (left, state::way(dir)) {
        (Ok(here), _) => {
            output.note(format!("through {:?}, the node that runs here", here.ticket.entity));
            Ok(here)
        }
        (Err(error), _) if error.kind() == ErrorKind::PermissionDenied => {
            Err(Failure::failed(format_args!("{}: {error}", dir.display()))
                .remedy("the node there belongs to another user: run this as that one, or as root"))
        }
        (Err(_), Some(way)) => {
            output.note(format!("through {:?}, as before", way.ticket.entity));
            Ok(way)
        }
        (Err(_), None) => {
            let what = format!("no mesh is named, and no node runs here with {}", dir.display());
            Err(Failure::new(Code::Unreachable, what).remedy(
                "`net node` starts one. Or give an invite, as an argument or in NET_INVITE, or with --dir the directory of a node that runs",
            ))
        }
    }
}

/// A node that can reach another one, and where that is.
pub async fn peer(
    to: Option<&str>,
    own: &args::State,
    config: &Config,
    output: Output,
) -> Result<(Mesh, Ticket)> {
    let Way { through, node } = Way::new(to);
    let door = door(through.as_deref(), &state::of(own, config)?, output).await?;
    let mesh = enter(Mesh::builder().discover(node.is_some()), &door, own, config).await?;
    match behind(&mesh, door.ticket, node.as_deref()).await {
        Ok(ticket) => Ok((mesh, ticket)),
        Err(failure) => {
            mesh.shutdown_within(GOODBYE).await;
            Err(failure)
        }
    }
}

/// Starts a node that visits a mesh, as nobody whom others know.
///
/// Where the mesh has a root, the node of the state directory lets it in, whether that runs or not. If that cannot, the visitor is that node
/// itself, or hears what it lacks.
pub async fn enter(node: MeshBuilder, door: &Invite, own: &args::State, config: &Config) -> Result<Mesh> {
    let mesh = &door.mesh;
    let node = config.apply(node.mesh(mesh.clone()).accept(false));
    if mesh.id.root().is_none() {
        return Ok(node.start().await?);
    }
    let dir = state::of(own, config)?;
    let mut host = Resident::of(&dir).await?;
    // The one of NET_GRANT may be older than what the directory has by now.
    let held = host.grant(&mesh.id, rt::unix()).map_or(0, Grant::serial);
    if let Some(grant) = own.grant.as_ref().filter(|grant| !host.has(grant) && grant.serial() > held) {
        keep(grant, door, &dir).await?;
        host = host.given(grant);
    }
    if host.lets_in(&mesh.id, rt::unix()) {
        return Ok(node.beside(&host).start().await?);
    }
    node.dir(&dir).start().await.map_err(|error| match error {
        Error::State(StateError::InUse(_) | StateError::OtherMesh) => {
            let what = format!("the node of {} cannot let this command into that mesh", dir.display());
            Failure::new(Code::Refused, what).remedy(format_args!(
                "it takes a grant of that mesh for it, which is not over and was not made with --alone: `net grant {} --root FILE` prints one, \
                 for --grant or NET_GRANT. Or name another directory with --dir",
                host.id()
            ))
        }
        error => error.into(),
    })
}

/// For commands that follow: waits until the machine of a node that [entered](enter) is shut out, and answers why. Never without a root.
pub async fn shut_out(mesh: &Mesh, own: &args::State, config: &Config) -> Failure {
    if mesh.mesh_id().root().is_some()
        && let Ok(dir) = state::of(own, config)
        && let Ok(host) = Resident::of(&dir).await.map(|host| host.id())
    {
        return alone::shut_out(mesh, host).await;
    }
    std::future::pending().await
}

/// Has the state directory keep a grant, the mesh and the way there; unless a node runs there, or it is in another mesh.
async fn keep(grant: &Grant, door: &Invite, dir: &Path) -> Result<()> {
    // A node that never speaks: that directory is the builder's business.
    let silent = Mesh::builder().mesh(door.mesh.clone()).grant(grant).dir(dir).bind("127.0.0.1:0");
    match silent.accept(false).discover(false).start().await {
        Ok(mesh) => {
            mesh.shutdown().await;
            state::remember(dir, door)?;
        }
        Err(Error::State(StateError::InUse(_) | StateError::OtherMesh)) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Looks at a mesh with a node that has heard of all others, and that they do not hear of.
pub async fn look<T>(
    at: &args::At,
    config: &Config,
    output: Output,
    look: impl FnOnce(&Mesh) -> Result<T>,
) -> Result<T> {
    ask(at, config, output, async |mesh| look(mesh)).await
}

/// The same for who asks others there, too.
pub async fn ask<T>(
    at: &args::At,
    config: &Config,
    output: Output,
    ask: impl AsyncFnOnce(&Mesh) -> Result<T>,
) -> Result<T> {
    let Way { through, node } = Way::new(at.to.as_deref());
    let door = door(through.as_deref(), &state::of(&at.state, config)?, output).await?;
    let mesh = enter(Mesh::builder(), &door, &at.state, config).await?;
    let seen = async {
        mesh.connect(&door).await?;
        learn(&mesh).await?;
        if let Some(node) = node {
            mesh.connect(named(&mesh, &node)?).await?;
        }
        ask(&mesh).await
    }
    .await;
    mesh.shutdown_within(GOODBYE).await;
    seen
}

/// Where a node is that was named: `first`, or one that is found through it.
pub async fn behind(mesh: &Mesh, first: Ticket, node: Option<&str>) -> Result<Ticket> {
    let Some(node) = node else { return Ok(first) };
    mesh.connect(&first).await?;
    learn(mesh).await?;
    Ok(Ticket { entity: named(mesh, node)?, addrs: Vec::new(), names: Vec::new() })
}

/// Waits until a newcomer has heard what there is.
pub async fn learn(mesh: &Mesh) -> Result<()> {
    let heard = async {
        let (mut before, mut same) = (BTreeMap::new(), 0);
        loop {
            tokio::time::sleep(CALM).await;
            // A name may come after its node.
            let known = |found: Found| (found.id, name(mesh, found.id));
            let now: BTreeMap<_, _> = mesh.find_nodes(pred!()).into_iter().map(known).collect();
            // This node finds itself.
            same = if now.len() > 1 && now == before { same + 1 } else { 0 };
            if same == 2 {
                return;
            }
            before = now;
        }
    };
    _ = tokio::time::timeout(PATIENCE, heard).await;
    if mesh.nodes().is_empty() {
        return Err(Failure::new(Code::Refused, "the node takes no part in finding others")
            .remedy("ask a `net node`, or a program whose mesh was not built with `discover(false)`"));
    }
    Ok(())
}

/// Has the nodes of other subnets found that fit one of these queries, for as long as the watches are kept. Tells which subnets are missing.
pub async fn abroad(mesh: &Mesh, queries: &[Predicate], output: Output) -> Vec<NodeWatch> {
    let watches: Vec<_> = queries.iter().map(|query| mesh.watch_nodes(query)).collect();
    let mut missing = BTreeSet::new();
    for watch in &watches {
        watch.answered().await;
        missing.extend(watch.missing());
    }
    if !missing.is_empty() {
        tell_missing(&Vec::from_iter(missing), output);
    }
    watches
}

/// Says of which subnets nothing is seen, or not all.
pub fn tell_missing(subnets: &[String], output: Output) {
    output.emit(&json!({"event": "missing", "subnets": subnets}));
    // Any member can name a subnet.
    let names: Vec<_> = subnets.iter().take(NAMED).map(|name| format!("{name:?}")).collect();
    let more = if subnets.len() > NAMED { ", and others" } else { "" };
    output.note(match names.join(", ") {
        names if names.is_empty() => "all subnets are seen again".into(),
        names => format!("this may not be all: no gateway tells everything of {names}{more}"),
    });
}

/// A beginning of an id that is shorter than this may well be a name.
const CLEAR: usize = 8;

/// The node that is called so, or whose id begins so. Nobody vouches for a name: where two could be meant, none is.
pub fn named(mesh: &Mesh, text: &str) -> Result<EntityId> {
    let all = mesh.nodes();
    if let Some(id) = all.iter().find(|id| id.to_string() == text) {
        return Ok(*id);
    }
    // Who was replaced by a new node of the same name is gone.
    let there = mesh.find_nodes(pred!()).into_iter().map(|found| found.id);
    let mut named: Vec<EntityId> = there.filter(|id| name(mesh, *id).as_deref() == Some(text)).collect();
    if named.is_empty() || text.len() >= CLEAR {
        named.extend(all.iter().copied().filter(|id| args::begins(id, text)));
    }
    if named.is_empty() {
        // Whether it can be reached is found out as for an id.
        named.extend(all.into_iter().filter(|id| name(mesh, *id).as_deref() == Some(text)));
        if named.len() > 1 {
            let what =
                format!("{} nodes have the name {text}, and no way leads to any of them now", named.len());
            return Err(Failure::new(Code::Unreachable, what)
                .remedy("they are gone, or cut off; `net nodes` lists who can be reached"));
        }
    }
    named.sort();
    named.dedup();
    match named[..] {
        [id] => Ok(id),
        // Who is not there may come.
        [] => Err(Failure::new(
            Code::Unreachable,
            format_args!("no node of this mesh has the name {text}, or an id that begins so"),
        )
        .remedy("`net nodes` lists them")),
        _ => {
            let ids: Vec<String> = named.iter().take(8).map(ToString::to_string).collect();
            let what = format!("{} nodes could be meant by {text}: {}", named.len(), ids.join(", "));
            Err(Failure::usage(what).remedy("say it by its id: a name is what a node says of itself"))
        }
    }
}

/// What a node calls itself.
pub fn name(mesh: &Mesh, id: EntityId) -> Option<String> {
    let name = mesh.caps_of(id)?.get(args::Name::TAG)?.to_string();
    (!name.is_empty()).then_some(name)
}

/// A node for people: its name, if it has one, and how its id begins.
pub fn called(id: EntityId, name: Option<&str>) -> String {
    name.map_or_else(|| format!("{id:?}"), |name| format!("{} ({id:?})", printable(name)))
}

/// The same of a node that is known.
pub fn shown(mesh: &Mesh, id: EntityId) -> String {
    called(id, name(mesh, id).as_deref())
}
