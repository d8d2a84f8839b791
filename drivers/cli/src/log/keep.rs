//! The replicated logs that `net node` keeps by its configuration file.

use std::future::pending;

use net_sdk::{LogError, Mesh, MeshEvent};
use serde_json::json;
use tokio::task::JoinSet;

use crate::config::KeptLog;
use crate::failure::{Failure, Result};
use crate::output::{Output, printable};
use crate::visit;

/// Keeps these logs, and tells who leads them. Ends only if one of them fails: a voter that is none any more must not look well.
pub async fn keep(mesh: &Mesh, logs: &[KeptLog], output: Output) -> Result<()> {
    if logs.is_empty() {
        return pending().await;
    }
    let (mut events, mut all) = (mesh.events(), JoinSet::new());
    for log in logs {
        all.spawn(one(mesh.clone(), log.clone(), output));
    }
    loop {
        tokio::select! {
            Some(ended) = all.join_next() => return Ok(ended.map_err(Failure::failed)??),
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

async fn one(mesh: Mesh, kept: KeptLog, output: Output) -> Result<(), LogError> {
    let mut builder = mesh.log(&kept.name).without(kept.without).when_full(kept.when_full);
    if let Some(count) = kept.replicas {
        builder = builder.replicas(count);
    }
    if !kept.voters.is_empty() {
        builder = builder.voters(kept.voters);
    }
    if kept.learner {
        builder = builder.learner();
    }
    if let Some(bytes) = kept.keep {
        builder = builder.keep(bytes);
    }
    let log = builder.open().await?;
    output.emit(&json!({"event": "keeps", "log": kept.name}));
    output.say(format!("Keeping the log {}.", printable(&kept.name)));
    let mut status = log.status();
    loop {
        status = log.changed(&status).await?;
    }
}
