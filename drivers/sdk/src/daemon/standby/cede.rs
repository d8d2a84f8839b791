//! A leader that has taken the daemon over gives way to a member which is known to do better: one that gets its events, or has the code for
//! its terms. If there is none, it stays.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use async_channel::{Receiver, Sender};
use net_proto::authority::Right;
use net_proto::codec::Wire;
use net_proto::handover::{Terms, Title};
use net_proto::identity::EntityId;

use super::voters::{fit_to_lead, spares, with_spare};
use crate::channel::{ChannelError, Subscription};
use crate::daemon::loan::Loan;
use crate::daemon::member::Member;
use crate::daemon::{DaemonError, Result, recruit};
use crate::rt;

/// So long a leader has to hand over the lead, or a vote.
pub(super) const YIELDS: Duration = Duration::from_secs(2);
/// A leader whose kind hangs waits so long before it passes the lead on, at first and at most: it may hang on all members.
pub(super) const PASSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(64));

/// Tells once of each name or pattern that a publisher does not let this node read.
pub(super) struct Denials {
    told: BTreeSet<String>,
    tells: Sender<String>,
}

impl Denials {
    pub(super) fn new(terms: &Terms) -> (Self, Receiver<String>) {
        let (tells, denied) = async_channel::bounded(terms.reads.len().max(1));
        (Self { told: BTreeSet::new(), tells }, denied)
    }

    pub(super) fn note(&mut self, sources: &[(String, Subscription)]) {
        for (names, source) in sources {
            if matches!(source.refusal(), Some(ChannelError::Refused { why, .. }) if why.is_denied())
                && self.told.insert(names.clone())
            {
                _ = self.tells.try_send(names.clone());
            }
        }
    }
}

/// The attempts of a member to give way. The lead may come back, so it waits longer each time, and tries one after the other.
#[derive(Default)]
pub(super) struct Ceding {
    pause: Duration,
    last: Option<EntityId>,
}

impl Ceding {
    /// Gives way whenever this node lacks a right to find or read the daemon's events, or was refused as a guest. It ends only with an error.
    pub(super) async fn when_deaf(&mut self, member: &Member, denied: Receiver<String>) -> Result<()> {
        let (mesh, terms, mut refused) = (&member.mesh, member.terms(), BTreeSet::new());
        if terms.reads.is_empty() {
            return pending().await;
        }
        loop {
            let all =
                terms.reads.iter().flat_map(|it| [Right::See, Right::Read].map(|right| (right, it.clone())));
            let mut rights: Vec<_> = all.collect();
            // A guard of its own may only be for what it publishes itself, which it always gets.
            rights
                .retain(|(right, names)| mesh.inner.sight.is_open(*right, names) || refused.contains(names));
            let mut own = Loan::of(mesh, mesh.id(), rights.clone(), Vec::new());
            let is_entitled = match own.ask().await {
                Err(DaemonError::Halted(_)) => false,
                asked => asked.map(|()| true)?,
            };
            let patrons: Vec<EntityId> = member.book.read().await?.drafts().map(|it| it.patron).collect();
            let kind = mesh.inner.daemons.kind(&member.kind);
            let is_lent = |names: &String| kind.as_ref().is_some_and(|kind| kind.lends(names));
            // What a publisher guards by itself no guest gets.
            let is_served = patrons.contains(&mesh.id()) || refused.iter().all(is_lent);
            drop(kind);
            if is_entitled && is_served {
                if let Err(names) = rt::first(own.doubted(), denied.recv()).await {
                    refused.insert(names.map_err(|_| DaemonError::Ended)?);
                }
                continue;
            }
            self.wait().await;
            let mut able = entitled(member, &rights).await;
            able.retain(|node| !is_entitled || patrons.contains(node));
            self.give_way(member, &able, "it may not read its events").await?;
        }
    }

    /// The daemon is held. Gives way if its terms are those of newer code. It ends only with an error.
    pub(super) async fn when_held(&mut self, member: &Member) -> Result<()> {
        loop {
            self.wait().await;
            let (mut able, status) = (Vec::new(), member.log.status());
            for draft in member.book.read().await?.drafts() {
                let version = Title::decode_exact(&draft.title).map_or(0, |title| title.terms.version);
                if version > member.version {
                    let has_code = |node: &EntityId| {
                        *node == draft.patron
                            || recruit::has_version(&member.mesh, *node, &member.kind, version)
                    };
                    able.extend(status.members.iter().map(|it| it.node).filter(has_code));
                }
            }
            self.give_way(member, &able, "its code is older than its settings").await?;
        }
    }

    async fn wait(&mut self) {
        self.pause = (self.pause * 2).clamp(PASSES.0, PASSES.1);
        rt::sleep(self.pause).await;
    }

    /// Hands the lead to one of these members, unless this node is among them. If all are spares, one gets a vote first.
    async fn give_way(&mut self, member: &Member, able: &[EntityId], why: &str) -> Result<()> {
        let (me, status) = (member.mesh.id(), member.log.status());
        if able.contains(&me) || status.leader != Some(me) {
            return Ok(());
        }
        let (mut voters, mut spares) = (fit_to_lead(&status), spares(&status));
        voters.retain(|node| able.contains(node));
        spares.retain(|node| able.contains(node));
        // The next look shows what came of it.
        if let Some(next) = voters.into_iter().min_by_key(|node| (Some(*node) <= self.last, *node)) {
            tracing::warn!(daemon = %member.name, %next, "{why}: this node hands a daemon over");
            self.last = Some(next);
            _ = rt::timeout(YIELDS, member.log.elect(next)).await;
            return Ok(());
        }
        let ledger = member.book.read().await?;
        let next = with_spare(&ledger, &status, &spares);
        drop(ledger);
        if let Some(next) = next {
            tracing::warn!(daemon = %member.name, "{why}: this node gives a spare a vote, to hand a daemon over");
            self.pause = Duration::ZERO;
            _ = rt::timeout(YIELDS, member.log.members(next)).await;
        }
        Ok(())
    }
}

/// The members that have all these rights, as this node has it.
async fn entitled(member: &Member, rights: &[(Right, String)]) -> Vec<EntityId> {
    let mut able = Vec::new();
    for node in member.log.status().members.into_iter().map(|it| it.node) {
        if Loan::of(&member.mesh, node, rights.to_vec(), Vec::new()).ask().await.is_ok() {
            able.push(node);
        }
    }
    able
}
