//! `net daemon`: where daemons run, and orders for them.

use net_sdk::daemon::{About, DaemonError, DaemonId, Failure as Unmoved, Input, Refusal};
use net_sdk::{EntityId, Mesh, pred};
use serde_json::{Value, json};

use crate::args::{self, Daemon};
use crate::config::Config;
use crate::failure::{Code, Failure, Result};
use crate::invite::Way;
use crate::output::{Output, millis, printable, several, size};
use crate::{state, visit};

/// So many letters of an id stand for it.
const SHORT: usize = 8;

pub async fn run(args: Daemon, config: &Config, output: Output) -> Result<()> {
    match args {
        Daemon::Ls(args) => visit::ask(&args.at, config, output, async |mesh| ls(mesh, output).await).await,
        Daemon::Stats(args) => {
            visit::ask(&args.at, config, output, async |mesh| stats(mesh, &args.daemon, output).await).await
        }
        Daemon::Why(args) => {
            visit::ask(&args.at, config, output, async |mesh| why(mesh, &args.daemon, output).await).await
        }
        Daemon::Logs(args) => {
            let mesh = operator(&args.at, config, output).await?;
            let shown = logs(&mesh, &args.daemon, output).await;
            mesh.shutdown_within(visit::GOODBYE).await;
            shown
        }
        Daemon::Move(args) => {
            let mesh = operator(&args.which.at, config, output).await?;
            let moved = if args.force {
                force(&mesh, &args, output).await
            } else {
                move_to(&mesh, &args, output).await
            };
            mesh.shutdown_within(visit::GOODBYE).await;
            moved
        }
        Daemon::Stop(args) => {
            let mesh = operator(&args.at, config, output).await?;
            let stopped = stop(&mesh, &args.daemon, output).await;
            mesh.shutdown_within(visit::GOODBYE).await;
            stopped
        }
    }
}

/// Visits the mesh as the node of the state directory: hosts have to know who gives an order.
async fn operator(at: &args::At, config: &Config, output: Output) -> Result<Mesh> {
    let dir = state::of(&at.state, config)?;
    let door = visit::door(Way::new(at.to.as_deref()).through.as_deref(), &dir, output).await?;
    let mesh =
        config.apply(at.state.builder().mesh(door.mesh.clone()).accept(false)).dir(&dir).start().await?;
    mesh.connect(&door).await?;
    visit::learn(&mesh).await?;
    Ok(mesh)
}

/// All daemons that this node may see, by name, each with its host.
async fn all(mesh: &Mesh, output: Output) -> Vec<(About, EntityId)> {
    let ask = |host| {
        let mesh = mesh.clone();
        (host, tokio::spawn(async move { mesh.daemons_of(host).await }))
    };
    let asked: Vec<_> = mesh.find_nodes(pred!(daemons)).into_iter().map(|found| ask(found.id)).collect();
    let mut all = Vec::new();
    for (host, answer) in asked {
        match answer.await.unwrap_or(Err(DaemonError::Ended)) {
            Ok(daemons) => all.extend(daemons.into_iter().map(|about| (about, host))),
            Err(why) => output.note(printable(&format!("without {}: {why}", visit::shown(mesh, host)))),
        }
    }
    // Both ends of a move may list it.
    let running: Vec<_> = all.iter().filter(|(it, _)| it.going_to.is_none()).map(|(it, _)| it.id).collect();
    all.retain(|(it, _)| it.going_to.is_none() || !running.contains(&it.id));
    all.sort_by(|(one, _), (other, _)| (&one.name, one.id).cmp(&(&other.name, other.id)));
    all.dedup_by(|(one, _), (other, _)| one.id == other.id && one.going_to.is_some());
    all
}

/// The daemon that is called so, or whose id begins so. Where two could be meant, none is.
async fn named(mesh: &Mesh, text: &str, output: Output) -> Result<(About, EntityId)> {
    only(meant(&all(mesh, output).await, text), text)
}

fn meant(all: &[(About, EntityId)], text: &str) -> Vec<(About, EntityId)> {
    all.iter().filter(|(it, _)| is_meant(text, it.id, &it.name)).cloned().collect()
}

fn is_meant(text: &str, id: DaemonId, name: &str) -> bool {
    name == text || text.len() >= SHORT && id.to_string().starts_with(text)
}

fn only<T>(mut all: Vec<T>, text: &str) -> Result<T> {
    match (all.pop(), all.len()) {
        (Some(only), 0) => Ok(only),
        (Some(_), more) => Err(Failure::usage(format_args!("{} daemons are called `{text}`", more + 1))
            .remedy("say its id, which `net daemon ls` shows")),
        (None, _) => Err(not_found(text)),
    }
}

fn not_found(text: &str) -> Failure {
    Failure::new(Code::Unreachable, format_args!("no daemon `{text}` is found"))
        .remedy("`net daemon ls` lists those that run")
}

fn told(it: &About, host: EntityId) -> Value {
    let input =
        |it: &Input| json!({"names": it.names, "waiting": it.waiting, "lag_us": it.lag.as_micros() as u64});
    let inputs: Vec<_> = it.inputs.iter().map(input).collect();
    let told = json!({
        "event": "daemon", "id": it.id.to_string(), "name": it.name, "kind": it.kind, "host": host.to_string(),
        "durable": it.is_durable, "voters": it.voters, "moves": it.moves, "bytes": it.size,
        "events": it.events, "steps": it.steps, "errors": it.errors, "inputs": inputs, "told": it.told,
    });
    with_troubles(told, Some(it))
}

/// All that can be amiss with a daemon, each by the name of its field or row.
fn troubles(it: Option<&About>) -> [(&'static str, Option<String>); 5] {
    [
        ("moving", it.and_then(way)),
        ("halted", it.and_then(|it| it.halt.as_ref()).map(ToString::to_string)),
        ("stalled", it.and_then(stall).map(String::from)),
        ("unguarded", it.and_then(|it| it.unguarded.clone())),
        ("refused", it.and_then(|it| it.refused.clone())),
    ]
}

/// Adds a field for each to an object: a text, or `null`.
fn with_troubles(mut object: Value, it: Option<&About>) -> Value {
    for (name, why) in troubles(it) {
        object[name] = json!(why);
    }
    object
}

fn way(it: &About) -> Option<String> {
    it.going_to.map(|to| format!("given to {to}, which has not said that it runs it"))
}

fn stall(it: &About) -> Option<&'static str> {
    it.is_stalled.then_some("four threads of its kind hang")
}

/// What is amiss with a daemon, to follow other words.
fn trouble(it: &About) -> String {
    let halted = it.halt.iter().map(|halt| format!("; halted: {halt}"));
    let stands = halted
        .chain(way(it).map(|why| format!("; moving: {why}")))
        .chain(stall(it).map(|why| format!("; stalled: {why}")));
    stands.chain(it.unguarded.iter().chain(&it.refused).map(|why| format!("; {why}"))).collect()
}

async fn ls(mesh: &Mesh, output: Output) -> Result<()> {
    let mut rows = Vec::new();
    for (it, host) in all(mesh, output).await {
        output.emit(&told(&it, host));
        let durable = match it.voters {
            Some((there, wanted)) => format!(", standby with {there} of {wanted} voters"),
            None if it.is_durable => ", durable".into(),
            None => String::new(),
        };
        let says =
            format!("{} ({}{durable}) on {}{}", it.name, it.kind, visit::shown(mesh, host), trouble(&it));
        rows.push((it.id.to_string(), printable(&says)));
    }
    let rows: Vec<_> = rows.iter().map(|(id, says)| (&id[..SHORT], says.clone())).collect();
    output.table(&several(rows.len() as u64, "daemon"), &rows);
    Ok(())
}

/// Of each daemon that may be meant, as the replicas of a group are.
async fn stats(mesh: &Mesh, daemon: &str, output: Output) -> Result<()> {
    let all = meant(&all(mesh, output).await, daemon);
    for (it, host) in &all {
        stats_of(mesh, it, *host, output);
    }
    if all.is_empty() { Err(not_found(daemon)) } else { Ok(()) }
}

fn stats_of(mesh: &Mesh, it: &About, host: EntityId, output: Output) {
    output.emit(&told(it, host));
    let mut rows = vec![
        ("id", it.id.to_string()),
        ("host", format!("{}, after {}", visit::shown(mesh, host), several(it.moves, "move"))),
        ("state", size(it.size)),
        ("events", format!("{} in {}", it.events, several(it.steps, "step"))),
        ("errors", it.errors.to_string()),
        ("told, called", format!("{} waiting", it.told)),
    ];
    for Input { names, waiting, lag, .. } in &it.inputs {
        rows.push(("reads", format!("{}: {waiting} waiting, {} behind", printable(names), millis(*lag))));
    }
    rows.extend(troubles(Some(it)).into_iter().filter_map(|(name, why)| Some((name, printable(&why?)))));
    output.table(&printable(&it.name), &rows);
}

async fn logs(mesh: &Mesh, daemon: &str, output: Output) -> Result<()> {
    let (it, _) = named(mesh, daemon, output).await?;
    let lines = mesh.daemon(it.id).lines().await.map_err(failure)?;
    if let Some(first) = lines.first().filter(|first| first.number > 1) {
        output
            .note(format!("without {} that its host has forgotten", several(first.number - 1, "older line")));
    }
    for line in lines {
        output.emit(&json!({"event": "line", "number": line.number, "at_us": line.at, "text": line.text}));
        let (seconds, milli) = (line.at / 1_000_000, line.at / 1_000 % 1_000);
        let (hour, minute, second) = (seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60);
        output.say(format!("{hour:02}:{minute:02}:{second:02}.{milli:03}Z {}", printable(&line.text)));
    }
    Ok(())
}

async fn why(mesh: &Mesh, daemon: &str, output: Output) -> Result<()> {
    let all = all(mesh, output).await;
    let (it, host) = only(meant(&all, daemon), daemon)?;
    let mut verdicts = mesh.daemon(it.id).why().await.map_err(failure)?;
    // Its host does not know where others of its name are, such as the other replicas of a group.
    for (node, verdict) in verdicts.iter_mut().filter(|(_, verdict)| verdict.is_ok()) {
        if all.iter().any(|(other, at)| at == node && other.name == it.name && other.id != it.id) {
            *verdict = Err(Refusal::NameTaken.into());
        }
    }
    let mut rows = Vec::new();
    for (node, verdict) in verdicts {
        let (free, why) = (verdict.as_ref().ok(), verdict.as_ref().err().map(ToString::to_string));
        let why = it.halt.as_ref().filter(|_| node == host).map(ToString::to_string).or(why);
        let told = json!({"event": "verdict", "node": node.to_string(), "runs": node == host, "free": free, "why": why});
        output.emit(&with_troubles(told, (node == host).then_some(&it)));
        let says = match verdict {
            _ if node == host => printable(&format!("runs it{}", trouble(&it))),
            Ok(_) if it.voters.is_some() => "could take it over".into(),
            Ok(free) => format!("could run it, and {} % would stay free", free / 10),
            Err(why) => printable(&why.to_string()),
        };
        rows.push((visit::shown(mesh, node), says));
    }
    let rows: Vec<_> = rows.iter().map(|(node, says)| (node.as_str(), says.clone())).collect();
    output.table(&printable(&it.name), &rows);
    Ok(())
}

async fn move_to(mesh: &Mesh, args: &args::DaemonMove, output: Output) -> Result<()> {
    let (it, _) = named(mesh, &args.which.daemon, output).await?;
    let daemon = mesh.daemon(it.id);
    let moved = match &args.node {
        Some(node) => {
            let node = visit::named(mesh, node)?;
            daemon.move_to(node).await.map(|()| node)
        }
        None => daemon.move_away().await,
    };
    runs_on(mesh, (it.id, &it.name), moved.map_err(failure)?, output);
    Ok(())
}

fn runs_on(mesh: &Mesh, (id, name): (DaemonId, &str), host: EntityId, output: Output) {
    output.emit(&json!({"event": "moved", "id": id.to_string(), "host": host.to_string()}));
    output.say(printable(&format!("{name} runs on {}.", visit::shown(mesh, host))));
}

/// Gives a daemon back to the node that still has its image. From there it moves as ever, if a node is named.
async fn force(mesh: &Mesh, args: &args::DaemonMove, output: Output) -> Result<()> {
    let (text, mut kept) = (&args.which.daemon, Vec::<(DaemonId, String)>::new());
    let to = args.node.as_ref().map(|node| visit::named(mesh, node)).transpose()?;
    let ask = |host| {
        let mesh = mesh.clone();
        tokio::spawn(async move { mesh.daemons_kept_by(host).await })
    };
    let asked: Vec<_> = mesh.find_nodes(pred!(daemons)).into_iter().map(|found| ask(found.id)).collect();
    for answer in asked {
        // Who does not answer cannot take it back either.
        if let Ok(Ok(daemons)) = answer.await {
            kept.extend(daemons.into_iter().filter(|(id, name)| is_meant(text, *id, name)));
        }
    }
    kept.sort();
    kept.dedup();
    if kept.is_empty() {
        let what = format!("no node that answers keeps the image of a daemon `{text}` that it gave away");
        return Err(Failure::new(Code::Unreachable, what)
            .remedy("if `net daemon ls` lists it, and not as moving, it needs no force"));
    }
    let (id, name) = only(kept, text)?;
    let daemon = mesh.daemon(id);
    let host = daemon.force().await.map_err(failure)?;
    runs_on(mesh, (id, &name), host, output);
    if let Some(to) = to.filter(|to| *to != host) {
        daemon.move_to(to).await.map_err(failure)?;
        runs_on(mesh, (id, &name), to, output);
    }
    Ok(())
}

async fn stop(mesh: &Mesh, daemon: &str, output: Output) -> Result<()> {
    let (it, _) = named(mesh, daemon, output).await?;
    mesh.daemon(it.id).stop().await.map_err(failure)?;
    output.emit(&json!({"event": "stopped", "id": it.id.to_string()}));
    output.say(printable(&format!("{} has ended.", it.name)));
    Ok(())
}

fn failure(error: DaemonError) -> Failure {
    let what = printable(&error.to_string());
    match error {
        DaemonError::Call(error) => (*error).into(),
        DaemonError::NotFound(_) | DaemonError::Move { why: Unmoved::Unreachable, .. } => {
            Failure::new(Code::Unreachable, what)
        }
        DaemonError::NotOperator => {
            Failure::new(Code::Refused, what).remedy("`net id` prints who this command is")
        }
        DaemonError::Unplaced(_) | DaemonError::Move { why: Unmoved::Refused(_) | Unmoved::Barred, .. } => {
            Failure::new(Code::Refused, what).remedy("`net daemon why` says which nodes could run it")
        }
        _ => Failure::failed(what),
    }
}
