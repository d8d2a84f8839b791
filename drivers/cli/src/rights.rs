//! `net guard`, and what `net why` says of names that may be guarded.

use std::time::Duration;

use net_proto::authority::covers;
use net_sdk::{EntityId, Guard, Mesh, No, Right, pred, rt};
use serde_json::json;

use crate::config::Config;
use crate::failure::{Code, Failure, Result};
use crate::output::{Output, printable};
use crate::{args, member, state, visit};

/// Rights on a name, in the words of the program.
const RIGHTS: [(Right, &str); 6] = [
    (Right::Call, "call"),
    (Right::Read, "read"),
    (Right::Write, "write"),
    (Right::Host, "host"),
    (Right::See, "see"),
    (Right::Force, "force"),
];
/// Most nodes that are asked.
pub const ASKED: usize = 16;
/// One that does not answer for so long is left out.
const PATIENCE: Duration = Duration::from_secs(5);

/// `net guard`.
pub async fn guard(args: args::Guard, config: &Config, output: Output) -> Result<()> {
    let root = member::root(&args.root)?;
    let wanted = [args.call, args.read, args.write, args.host, args.see, args.force];
    let rights = RIGHTS.iter().zip(wanted).filter(|(_, wanted)| *wanted).map(|((right, _), _)| *right);
    let guard = args.by.iter().fold(Guard::new(rights), |guard, by| guard.by(*by));
    let guard = if args.open { guard.open() } else { guard };
    let guard = args.open_to.iter().fold(guard, |guard, name| guard.open_to(name));
    let guard = args.open_along.iter().fold(guard, |guard, name| guard.open_along(name));
    guard.check(&args.name).map_err(Failure::usage)?;
    let dir = state::dir(args.dir.or_else(|| config.dir.clone()))?;
    let door = member::door(Some(&root), args.to.as_deref(), &dir, output).await?;
    let (by, name, visitor) = (&root, &args.name, Mesh::builder().root(&root));
    member::say(visitor, &door, config, |mesh| async move {
        let (says, opens) = (words(&guard), opened(&mesh.guards(), name, &guard));
        mesh.guard_all(by, name, guard).await?;
        output.emit(&json!({"event": "guard", "name": name, "says": says, "opens": opens}));
        output.say(format!("{}: {says}.", printable(name)));
        if !opens.is_empty() {
            output.note(format!(
                "every member may now {} there, which the guard that this replaces did not allow",
                opens.join(" and ")
            ));
        }
        Ok(())
    })
    .await
}

/// The rights that the guard on a name keeps from somebody, and that every member has once `new` takes its place among `all`.
fn opened(all: &[(String, Guard)], name: &str, new: &Guard) -> Vec<&'static str> {
    let Some((_, old)) = all.iter().find(|(on, _)| on == name) else { return Vec::new() };
    let is_open = |guard: &Guard| guard.opens().iter().any(String::is_empty);
    let opens = |right: Right| {
        let wider =
            all.iter().filter(|(on, guard)| on != name && covers(on, name) && guard.speaks_for(right));
        let wider = wider.max_by_key(|(on, _)| on.len()).map(|(_, guard)| guard);
        let decides = if new.speaks_for(right) { Some(new) } else { wider };
        old.speaks_for(right) && !is_open(old) && decides.is_none_or(is_open)
    };
    RIGHTS.into_iter().filter(|(right, _)| opens(*right)).map(|(_, word)| word).collect()
}

/// What a guard says, for people.
fn words(guard: &Guard) -> String {
    let rights: Vec<_> =
        RIGHTS.iter().filter(|(right, _)| guard.speaks_for(*right)).map(|(_, word)| *word).collect();
    if rights.is_empty() {
        return "no grant is needed here".into();
    }
    let mut says = format!("to {}, a node needs a grant of the mesh's root", rights.join(" or "));
    guard.guards().iter().for_each(|id| says += &format!(", or of {id}"));
    match guard.opens() {
        [] => {}
        names if names.iter().any(String::is_empty) => {
            says = format!("every member may {}", rights.join(", "))
        }
        names => says += &format!("; nodes that bear {} need none", names.join(" or ")),
    }
    says
}

/// Whether somebody may, and the same for people.
fn answer(may: Result<Duration, No>) -> (bool, String) {
    match may {
        Err(no) => (false, format!("no: {no}")),
        Ok(until) => {
            let left = until.saturating_sub(rt::unix());
            let days = left.as_secs() / 86_400;
            let left = match days {
                0 => format!("{} minutes", left.as_secs() / 60),
                _ if days > 400 => return (true, "yes".into()),
                _ => format!("{days} days"),
            };
            (true, format!("yes, for {left}"))
        }
    }
}

/// What others offer under a name: who, what it takes to use it there, in the words of the program, too, and for which name.
fn offers(mesh: &Mesh, name: &str) -> Vec<(EntityId, Right, &'static str, String)> {
    let servers = mesh.find_nodes(pred!(nrpc({ name }))).into_iter().map(|found| found.id);
    let servers = servers.filter(|id| *id != mesh.id()).take(ASKED);
    let mut all: Vec<_> = servers.map(|id| (id, Right::Call, "call", name.to_string())).collect();
    let mut channels = Vec::new();
    for id in mesh.find_nodes(pred!(chan)).into_iter().map(|found| found.id).filter(|id| *id != mesh.id()) {
        for channel in mesh.channels_of(id) {
            let channel = channel.as_str();
            // A reader asks for the whole channel, or for what it wants of it.
            if let Some(asked) = [(name, channel), (channel, name)].iter().find(|(on, of)| covers(on, of)) {
                channels.push((id, Right::Read, "read", asked.1.to_string()));
            }
        }
    }
    all.extend(channels.into_iter().take(ASKED));
    all
}

/// `net why` of something that is no node.
pub async fn why(mesh: &Mesh, args: &args::Why, config: &Config, output: Output) -> Result<()> {
    let name = args.node.as_str();
    // Those within a pattern that is asked decide, too.
    let speaks = |on: &str| covers(on, name) || covers(name, on);
    let guards: Vec<_> = mesh.guards().into_iter().filter(|(on, _)| speaks(on)).collect();
    let _abroad = visit::abroad(mesh, &[pred!(chan), pred!(nrpc({ name }))], output).await;
    let offers = offers(mesh, name);
    // Who may keep such a log has all that is in it.
    let logs =
        |id: EntityId| mesh.logs_of(id, name).into_iter().map(move |log| (id, Right::Host, "host", log));
    let copies: Vec<_> = mesh.nodes().into_iter().flat_map(logs).take(ASKED).collect();
    if guards.is_empty() && offers.is_empty() && copies.is_empty() {
        return Err(Failure::new(
            Code::Unreachable,
            format_args!(
                "no node has the name {name}, none serves it or publishes there, and nobody guards it"
            ),
        )
        .remedy("`net nodes` lists the nodes, and `net services` what they serve"));
    }
    let mut rows = Vec::new();
    for (right, word) in RIGHTS {
        let (may, says) = answer(mesh.may(mesh.id(), right, name).await?);
        output.emit(&json!({"event": "may", "name": name, "right": word, "may": may, "why": says}));
        rows.push((format!("may {word}"), says));
    }
    for (id, right, word, name) in offers.into_iter().chain(copies) {
        let ((may, mut says), by) =
            tokio::join!(at(mesh, id, right, &name), guarded_by(mesh, id, right, &name));
        if may && right == Right::Host {
            says += ": the events are in this replicated log, where no guard on them counts";
        }
        let who = visit::shown(mesh, id);
        output.emit(&json!({
            "event": "may", "name": name, "right": word, "at": id.to_string(), "may": may, "why": says, "guarded_by": by,
        }));
        if !by.is_empty() {
            says += &format!("\nits own guard goes by grants of {}", by.join(", "));
        }
        rows.push((format!("may {word} {} at {who}", printable(&name)), says));
    }
    rows.extend(not_read(mesh, args, config, output).await);
    for (on, guard) in guards {
        output.emit(&json!({"event": "guard", "name": on, "says": words(&guard)}));
        rows.push((format!("on {}", printable(&on)), words(&guard)));
    }
    let rows: Vec<_> = rows.iter().map(|(what, says)| (what.as_str(), says.clone())).collect();
    output.table(&printable(name), &rows);
    Ok(())
}

/// Tells which subscribers keep out what the node of this machine publishes; the rows for people. Only that node can ask them: to their
/// guards this command is somebody else.
#[cfg(unix)]
async fn not_read(mesh: &Mesh, args: &args::Why, config: &Config, output: Output) -> Vec<(String, String)> {
    let Ok(dir) = state::dir(args.at.state.dir.clone().or_else(|| config.dir.clone())) else {
        return Vec::new();
    };
    let mut rows = Vec::new();
    for refusal in crate::publisher::refusals(&dir, &args.node).await {
        // That node may be in another mesh than the one that is asked about.
        if mesh.nodes().contains(&refusal.by) {
            refusal.emit(output);
            let who = visit::shown(mesh, refusal.by);
            rows.push((format!("may publish {} to {who}", refusal.channel), format!("no: {}", refusal.why)));
        }
    }
    rows
}

/// No node publishes for commands there.
#[cfg(not(unix))]
async fn not_read(_: &Mesh, _: &args::Why, _: &Config, _: Output) -> Vec<(String, String)> {
    Vec::new()
}

/// Whether another node lets this machine do something there, and the same for people.
pub async fn at(mesh: &Mesh, id: EntityId, right: Right, name: &str) -> (bool, String) {
    let asked =
        async { Ok::<_, String>(mesh.connect(id).await.map_err(|e| e.to_string())?.may(right, name).await) };
    match tokio::time::timeout(PATIENCE, asked).await {
        Ok(Ok(Ok(may))) => answer(may),
        Ok(Ok(Err(error))) => (false, error.to_string()),
        Ok(Err(error)) => (false, error),
        Err(_) => (false, "it does not answer".into()),
    }
}

/// The keys that the guards of another node name; none if it does not say.
async fn guarded_by(mesh: &Mesh, id: EntityId, right: Right, name: &str) -> Vec<String> {
    let asked = async { mesh.connect(id).await.ok()?.guarded_by(right, name).await.ok() };
    let keys = tokio::time::timeout(PATIENCE, asked).await.ok().flatten();
    keys.iter().flatten().map(ToString::to_string).collect()
}
