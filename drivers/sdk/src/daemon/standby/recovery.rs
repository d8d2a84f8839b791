//! A log that was recovered overrules the old one: its ledger notes which number it had, and members of the old log ask for that, and leave.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use net_proto::authority::Right;
use net_proto::handover::Terms;
use net_proto::identity::EntityId;
use net_proto::standby::{self, Ledger, Record};

use crate::call::Callee;
use crate::daemon::applicant::Applicant;
use crate::daemon::book::of_log;
use crate::daemon::loan::{Loan, own_grants};
use crate::daemon::member::Member;
use crate::daemon::orders::{ORDERS, Order, Outcome};
use crate::daemon::plan::Joining;
use crate::daemon::{DaemonError, Result, recruit, sighting};
use crate::log::LogError;
use crate::replicated::open_copy;
use crate::{Mesh, ReplicatedLog, rt};

/// How long a node has to answer, and after how long it is asked again: nothing tells that it has joined the daemon, or was granted a right.
const ASKS: Duration = Duration::from_secs(2);

/// `Ok`: the ledger knows the number that the log has now, and keeps no output that was served under another one.
pub(super) async fn note_number(member: &Member) -> Result<()> {
    loop {
        let from = member.book.read().await?.log();
        let Some(to) = member.log.status().log.filter(|to| Some(*to) != from) else { return Ok(()) };
        let grants = if from.is_some() { own_grants(&member.mesh).await? } else { Vec::new() };
        let record = Record::Number { from, to, node: member.mesh.id(), grants };
        if let Some(why) = member.book.enter(&record).await? {
            return Err(DaemonError::State { name: member.name.clone(), why });
        }
    }
}

/// Does that whenever the log is recovered on this node. It ends only with an error.
pub(super) async fn keep_number(member: &Member) -> Result<()> {
    loop {
        let number = member.log.status().log;
        match note_number(member).await {
            Ok(()) => _ = member.until(move |status| status.log != number).await?,
            // The ledger shows whether it counts.
            Err(DaemonError::Log(LogError::Unsure)) => {}
            Err(why) => return Err(why),
        }
    }
}

/// [Checks](check) for as long as a node in reach has another log of this name. It ends only with an error.
pub(super) async fn watch(member: &Member) -> Result<()> {
    loop {
        member.until(|status| !status.strangers.is_empty()).await?;
        check(&member.mesh, &member.name, &member.log).await?;
        rt::sleep(ASKS).await;
    }
}

/// Fails if this log was recovered on another node. It asks those that have another log, and those that say that they are members and
/// are none of this one: their tags may come first.
pub(super) async fn check(mesh: &Mesh, name: &str, log: &ReplicatedLog) -> Result<()> {
    let status = log.status();
    let Some(number) = status.log else { return Ok(()) };
    let mut others = BTreeSet::from_iter(sighting::members(mesh, standby::id(&mesh.mesh_id(), name)));
    others.retain(|node| *node != mesh.id() && status.members.iter().all(|it| it.node != *node));
    others.extend(status.strangers);
    let mut answers = FuturesUnordered::new();
    for node in others {
        answers.push(Box::pin(ask(mesh, name, node, number)));
    }
    while let Some(answer) = answers.next().await {
        // This copy may have been recovered meanwhile, too.
        if let Some(by) = answer.filter(|_| log.status().log == Some(number)) {
            return Err(DaemonError::Overruled { name: name.into(), by });
        }
    }
    Ok(())
}

/// On which node the log with this number was recovered, if `node` says so. Both have to have the rights that a recovery takes: one that has
/// them lends them to no other by joining its log.
async fn ask(mesh: &Mesh, name: &str, node: EntityId, number: u64) -> Option<EntityId> {
    let id = standby::id(&mesh.mesh_id(), name);
    let other = Callee::node(mesh, node, ASKS).await?;
    let answer = other.call::<Outcome>(ORDERS, &Order::Recovered(id, number)).within(ASKS).await;
    let Ok(Outcome::Recovered(by, mut grants)) = answer else { return None };
    grants.truncate(Terms::MAX_GRANTS);
    let mut guarded = Vec::new();
    for right in [Right::Host, Right::Force] {
        mesh.may(node, right, name).await.ok()?.ok()?;
        // Where every member has it, that one had it, too. The grant by which it was one may be over by now.
        if !mesh.is_open(right, name) {
            guarded.push((right, name.into()));
        }
    }
    Loan::of(mesh, by, guarded, grants).ask().await.ok()?;
    Some(by)
}

/// Opens the log of a daemon. While that waits for a majority, this node overrules and is overruled as a member would be.
pub(super) async fn open(joining: &Joining, applicant: &Applicant) -> Result<ReplicatedLog> {
    let opens = async {
        loop {
            match recruit::open(joining).await {
                // It is for the other one to give way.
                Err(LogError::Another { .. })
                    if applicant.ledger.get().is_some_and(Ledger::was_recovered) => {}
                opened => return opened.map_err(of_log),
            }
        }
    };
    rt::first(Box::pin(opens), Box::pin(until_overruled(&joining.mesh, applicant))).await?
}

/// Gives an applicant its ledger, and [checks](check) its copy until that fails.
async fn until_overruled(mesh: &Mesh, applicant: &Applicant) -> DaemonError {
    let mut is_read = false;
    loop {
        rt::sleep(ASKS).await;
        let Some(log) = open_copy(mesh, &applicant.name) else { continue };
        if let Err(why) = check(mesh, &applicant.name, &log).await {
            return why;
        }
        // Of a ledger that cannot be read the node hears when it joins.
        if log.last() > 0
            && !mem::replace(&mut is_read, true)
            && let Ok(fold) = log.fold_alone::<Ledger>().await
            && let Ok(ledger) = fold.read().await
        {
            _ = applicant.ledger.set(Ledger::clone(&ledger));
        }
    }
}
