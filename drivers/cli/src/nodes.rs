//! `net node`, `net nodes`, `net path` and `net why`: a node of a mesh, who is in one, and how it is reached.

pub mod graph;
mod others;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use net_sdk::{Capabilities, EntityId, Found, Mesh, MeshBuilder, caps, pred};
use serde_json::{Value, json};

use crate::config::Config;
use crate::end::End;
use crate::failure::{Code, Failure, Result};
use crate::output::{Output, millis, printable, several};
use crate::{alone, args, invite, log, member, ping, rights, state, stats, visit};

/// `net node`.
pub async fn run(args: args::Node, config: &Config, output: Output) -> Result<()> {
    let mut args = config.node.complete(args);
    let recovered = args.recover.as_ref().map(|name| log::kept(config, name)).transpose()?;
    let names = BTreeSet::from_iter(&args.restore);
    let restored = names.into_iter().map(|name| log::kept(config, name)).collect::<Result<Vec<_>>>()?;
    let says = args.can.iter().fold(caps(), |says, tag| tag.say(says));
    let says = args.name.iter().fold(says, |says, name| name.say(says));
    let dir = state::of(&args.state, config)?;
    #[cfg(unix)]
    if recovered.is_some() || !restored.is_empty() {
        state::is_own(&dir)?;
    }
    let root = args.root.as_deref().map(member::made_root).transpose()?;
    if let Some(join) = args.listen.join.as_mut().filter(|join| !join.is_empty()) {
        let invite = invite::read(join)?;
        if root.as_ref().is_some_and(|root| invite.mesh.id.0 != root.id().0) {
            return Err(Failure::usage("the mesh of the invite does not belong to the key of --root")
                .remedy("to found a mesh with that key, take away --join and NET_INVITE"));
        }
        // The standard input is read once.
        *join = invite.to_string();
    }
    let builder = args.bear.iter().fold(args.state.builder(), |b, name| b.bear(name));
    let builder = args.subnet.iter().fold(builder, |b, name| b.subnet(name));
    let builder = root.iter().fold(builder, MeshBuilder::root);
    let mesh = state::listen(builder, says, &args.listen, config, &dir, output).await?;
    // It ends, so that the option stays in no script that starts the node.
    if recovered.is_some() || !restored.is_empty() {
        let outcome = match recovered {
            Some(kept) => log::recover(&mesh, kept, output).await,
            None => log::restore(&mesh, &restored, config, output).await,
        };
        mesh.shutdown_within(visit::GOODBYE).await;
        return outcome;
    }
    stats::serve(&mesh, &dir, output);
    #[cfg(unix)]
    crate::publisher::serve(&mesh, &dir);
    // Who is told that it is ready may end it.
    let end = End::new();
    output.emit(&state::ready(&mesh));
    let invite = mesh.invite();
    output.say(format!("In the mesh as {:?}, reachable at {}.", mesh.id(), state::places(&invite.ticket)));
    output.say("The invite below is SECRET: whoever has it is in this mesh. Others join with\n");
    output.say(format!("  net node --join {invite}\n"));
    if invite.mesh.id.root().is_some() {
        let root = args.root.as_deref().unwrap_or(Path::new("FILE")).display();
        output.say(format!(
            "Each needs a grant, too: `net grant ID --root {root}` prints it, for the id that `net id` says there.\n"
        ));
    }
    // Who joins is told in any case. Without an invite only this command waits for others.
    if args.listen.join.is_none_or(|join| join.is_empty()) {
        tokio::spawn(alone::tell(mesh.clone(), None, output));
    }
    tokio::select! {
        ended = ping::answer(&mesh) => ended?,
        ended = log::keep(&mesh, &config.log, output) => ended?,
        () = others::tell(&mesh, output) => {}
        () = end.asked() => {}
    }
    mesh.shutdown_within(visit::GOODBYE).await;
    Ok(())
}

/// `net nodes`.
pub async fn list(args: args::Nodes, config: &Config, output: Output) -> Result<()> {
    visit::look(&args.at, config, output, |mesh| {
        let mut found: Vec<Found> = mesh.find_nodes(&args.fits);
        found.retain(|found| found.id != mesh.id());
        for node in &found {
            output.emit(&of_node(mesh, node));
        }
        let names: Vec<String> =
            found.iter().map(|node| visit::name(mesh, node.id).unwrap_or_default()).collect();
        let names: Vec<String> = names.iter().map(|name| printable(name)).collect();
        let width = names.iter().map(|name| name.chars().count()).max().unwrap_or_default();
        let row = |(node, name): (&Found, &String)| {
            (format!("{:?}", node.id), format!("{name:width$}  {}", says(mesh, node)))
        };
        let rows: Vec<_> = found.iter().zip(&names).map(row).collect();
        let rows: Vec<_> = rows.iter().map(|(id, says)| (id.as_str(), says.clone())).collect();
        output.table(&several(found.len() as u64, "node"), &rows);
        Ok(())
    })
    .await
}

/// `net why`.
pub async fn why(args: args::Why, config: &Config, output: Output) -> Result<()> {
    let why = async |mesh: &Mesh| match visit::named(mesh, &args.node) {
        Ok(id) => tell(mesh, id, &args, output),
        Err(failure) if failure.code == Code::Unreachable => rights::why(mesh, &args, config, output).await,
        Err(failure) => Err(failure),
    };
    visit::ask(&args.at, config, output, why).await
}

/// `net path`.
pub async fn path(args: args::Hops, config: &Config, output: Output) -> Result<()> {
    visit::look(&args.at, config, output, |mesh| hops(mesh, visit::named(mesh, &args.node)?, output)).await
}

/// Each node on the way, and the round trip from the one before it.
fn hops(mesh: &Mesh, to: EntityId, output: Output) -> Result<()> {
    let (links, way) = (mesh.links(), mesh.path_to(to));
    if way.is_empty() {
        return Err(Failure::new(Code::Unreachable, format_args!("no way leads to {to:?} now"))
            .remedy("it is gone, or cut off; `net nodes` lists who can be reached"));
    }
    let (mut rows, mut before, mut all) = (Vec::new(), mesh.id(), Duration::ZERO);
    for hop in way {
        let link = links.iter().find(|link| link.ends == [before, hop] || link.ends == [hop, before]);
        let rtt = link.map(|link| link.rtt).unwrap_or_default();
        all += rtt;
        output.emit(&json!({
            "event": "hop", "id": hop.to_string(), "name": visit::name(mesh, hop), "micros": rtt.as_micros() as u64,
        }));
        rows.push((visit::shown(mesh, hop), format!("{:>9}", millis(rtt))));
        before = hop;
    }
    let rows: Vec<_> = rows.iter().map(|(id, rtt)| (id.as_str(), rtt.clone())).collect();
    output.table(&format!("{} to {}", millis(all), visit::shown(mesh, to)), &rows);
    Ok(())
}

fn tell(mesh: &Mesh, id: EntityId, args: &args::Why, output: Output) -> Result<()> {
    let hops = mesh.path_to(id);
    let trace = mesh.trace_node(id, &args.fits);
    let path: Vec<String> = hops.iter().map(ToString::to_string).collect();
    output.emit(&json!({
        "event": "why", "id": id.to_string(), "name": visit::name(mesh, id), "path": path, "fits": trace.fits, "because": trace.to_string(),
    }));
    let way: Vec<String> = hops.iter().map(|hop| visit::shown(mesh, *hop)).collect();
    let reached = if hops.is_empty() { "no way leads there now".into() } else { way.join("\n") };
    let mut rows = vec![("reached over", reached)];
    if args.fits != pred!() {
        rows.push((if trace.fits { "fits" } else { "does not fit" }, trace.to_string()));
    }
    output.table(&visit::shown(mesh, id), &rows);
    Ok(())
}

fn of_node(mesh: &Mesh, node: &Found) -> Value {
    let caps = mesh.caps_of(node.id).unwrap_or_default();
    let says: serde_json::Map<_, _> = caps.iter().map(|(key, value)| (key.into(), of_tag(value))).collect();
    json!({
        "event": "node", "id": node.id.to_string(), "name": visit::name(mesh, node.id),
        "micros": node.rtt.as_micros() as u64, "load": number(&node.load), "says": says,
    })
}

/// What stands behind a tag: `true` if that is all.
fn of_tag(value: &net_proto::mesh::index::Value) -> Value {
    use net_proto::mesh::index::Value::{Number, Set, Text};
    match value {
        Set => true.into(),
        Number(exact) => number(exact),
        Text(text) => text.as_str().into(),
    }
}

/// As it is written: no digit is lost.
fn number(exact: &net_proto::mesh::index::Number) -> Value {
    serde_json::from_str(&exact.to_string()).unwrap_or_default()
}

/// What a node says of itself, for people.
fn says(mesh: &Mesh, node: &Found) -> String {
    let caps = mesh.caps_of(node.id).unwrap_or_default();
    format!("{:>9}  {}", millis(node.rtt), words(&caps).join(" "))
}

/// All but the name, which stands elsewhere.
fn words(caps: &Capabilities) -> Vec<String> {
    let say = |(key, value): (&str, &_)| {
        let value = format!("{value}");
        printable(&if value.is_empty() { key.to_string() } else { format!("{key}={value}") })
    };
    caps.iter().filter(|(key, _)| *key != args::Name::TAG).map(say).collect()
}
