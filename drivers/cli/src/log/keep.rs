//! The replicated logs that `net node` keeps by its configuration file.

use std::future::pending;
use std::pin::pin;

use net_sdk::log::ReplicaFailure;
use net_sdk::{LogError, Mesh, MeshEvent, ReplicatedLogBuilder};
use serde_json::json;
use tokio::task::JoinSet;

use super::replicated::{RECOVERED, is_leaderless};
use crate::config::{Config, KeptLog};
use crate::failure::{Failure, Result};
use crate::output::{Output, printable};
use crate::visit;

/// Keeps these logs, and tells who leads them. Ends only if one of them fails: a voter that is none any more must not look well.
pub async fn keep(mesh: &Mesh, logs: impl IntoIterator<Item = &KeptLog>, output: Output) -> Result<()> {
    let (mut events, mut all) = (mesh.events(), JoinSet::new());
    for log in logs {
        all.spawn(one(builder(mesh, log), log.name.clone(), output));
    }
    if all.is_empty() {
        return pending().await;
    }
    loop {
        tokio::select! {
            Some(ended) = all.join_next() => return ended.map_err(Failure::failed)?.map_err(failed),
            event = events.next() => match event {
                Some(MeshEvent::Leader { log, leader, term }) => {
                    output.emit(&json!({"event": "leader", "log": log, "id": leader.to_string(), "term": term}));
                    output.say(format!("{} leads {} in term {term}.", visit::shown(mesh, leader), printable(&log)));
                }
                Some(_) => {}
                None => return Ok(()),
            },
        }
    }
}

/// The log of this name in the configuration file.
pub fn kept<'a>(config: &'a Config, name: &str) -> Result<&'a KeptLog> {
    config.log.iter().find(|log| log.name == name).ok_or_else(|| {
        Failure::usage(format!("this node keeps no log `{}`", printable(name)))
            .remedy("give it a section `[[log]]` in the configuration file")
    })
}

/// `net node --recover`.
pub async fn recover(mesh: &Mesh, kept: &KeptLog, output: Output) -> Result<()> {
    is_leaderless(mesh, &kept.name).await?;
    let log = builder(mesh, kept).recover().await?;
    let last = log.last();
    log.close().await;
    output.emit(&json!({"event": "recovered", "log": kept.name, "last": last}));
    output
        .say(format!("The log {} ends at {last}. Start this node without --recover.", printable(&kept.name)));
    output.note(RECOVERED);
    Ok(())
}

/// `net node --restore`. All at once, and its other logs are kept meanwhile: a node that restores one of those may need this one's vote.
pub async fn restore(mesh: &Mesh, logs: &[&KeptLog], config: &Config, output: Output) -> Result<()> {
    let mut all = JoinSet::new();
    for kept in logs {
        let (builder, name) = (builder(mesh, kept), kept.name.clone());
        all.spawn(async move {
            builder.restore().await.map_err(failed)?.close().await;
            output.emit(&json!({"event": "restored", "log": name}));
            output.say(format!("The log {} is restored.", printable(&name)));
            Ok::<_, Failure>(())
        });
    }
    let others = Vec::from_iter(config.log.iter().filter(|it| logs.iter().all(|kept| kept.name != it.name)));
    let mut kept = pin!(keep(mesh, others, output));
    while !all.is_empty() {
        tokio::select! {
            Some(restored) = all.join_next() => restored.map_err(Failure::failed)??,
            ended = &mut kept => return ended,
        }
    }
    output.say("Start this node without --restore: it gets its vote back when it has caught up.");
    Ok(())
}

/// With the options for what the error says to do.
fn failed(error: LogError) -> Failure {
    use ReplicaFailure::{Alone, Damaged, Foreign, Lost};

    let has_options = matches!(error, LogError::Replica { why: Alone | Damaged | Foreign | Lost, .. });
    let failure = Failure::from(error);
    if has_options { failure.remedy("see `--restore` and `--recover` in `net node --help`") } else { failure }
}

fn builder(mesh: &Mesh, kept: &KeptLog) -> ReplicatedLogBuilder {
    let mut builder = mesh.log(&kept.name).without(kept.without.clone()).when_full(kept.when_full);
    if let Some(count) = kept.replicas {
        builder = builder.replicas(count);
    }
    if !kept.voters.is_empty() {
        builder = builder.voters(kept.voters.clone());
    }
    if kept.existing {
        builder = builder.existing();
    }
    if kept.learner {
        builder = builder.learner();
    }
    if let Some(bytes) = kept.keep {
        builder = builder.keep(bytes);
    }
    builder
}

async fn one(builder: ReplicatedLogBuilder, name: String, output: Output) -> Result<(), LogError> {
    let log = builder.open().await?;
    output.emit(&json!({"event": "keeps", "log": name}));
    output.say(format!("Keeping the log {}.", printable(&name)));
    let mut status = log.status();
    loop {
        status = log.changed(&status).await?;
    }
}
