//! What a node without a copy does: it appends and reads through members.

use std::future::pending;

use net_proto::rpc::Ran;
use net_sdk::log::{Entry, Gone};
use net_sdk::{EntityId, Mesh, RemoteLog, RemoteState, rt};

use super::super::lists::Heavy;
use super::super::marks::{HAS_RUN, ORDERED, PAGED, VISITED};
use super::super::truth::{Answer, Member, Phase};
use super::super::work::{body, number};
use super::{Ended, PATIENCE, Sum, User};
use crate::grammar::work::ms;
use crate::keyed::Rng;
use crate::sometimes;

impl User {
    /// Calls other members while things break, and does not wait for one call before the next.
    pub(super) async fn visits(self, mesh: Mesh) -> Ended {
        let (mut rng, mut pages) = (self.rng(5), self.rng(20));
        self.until_errands().await;
        while self.truth.is(Phase::Errands) {
            let nodes = [(); 2].map(|()| rng.below(self.work.nodes.into()) as u32);
            match (nodes.map(|node| self.log_at(&mesh, node)), rng.below(4)) {
                ([Some(one), Some(other)], 0) => drop(rt::spawn(self.clone().calls_twice([one, other]))),
                ([Some(log), _], 1) if self.work.trims => {
                    drop(rt::spawn(self.clone().fetches(nodes[0], log)))
                }
                ([Some(one), Some(other)], 2) if !self.work.orders_remotely() => {
                    drop(rt::spawn(self.clone().calls_and_asks(one, other)))
                }
                ([Some(log), _], _) => drop(rt::spawn(self.clone().calls(log))),
                _ => {}
            }
            if let Some(log) = self.log_at(&mesh, nodes[1]).filter(|_| pages.chance(150_000)) {
                drop(rt::spawn(self.clone().pages(log, pages.below(self.truth.furthest().max(1)))));
            }
            rt::sleep(ms(rng.range(1, self.work.pace))).await;
        }
        pending().await
    }

    /// Has another member move the lead to this node or change the voters, as an operator does; or asks it for the latest record.
    pub(super) async fn orders_through(&self, mesh: &Mesh, leader: EntityId, rng: &mut Rng) {
        let Some(log) = self.log_at(mesh, rng.below(self.work.nodes.into()) as u32) else { return };
        match rng.below(3) {
            0 => _ = rt::timeout(PATIENCE, log.elect(leader)).await,
            1 => {
                let voters = self.voters(rng);
                if let Ok(Ok(_)) = rt::timeout(PATIENCE, log.members(voters.clone())).await {
                    self.judge(self.truth.is_listed(&voters));
                    sometimes!(ORDERED);
                }
            }
            _ => self.asks_through(&log).await,
        }
    }

    async fn asks_through(&self, log: &RemoteLog) {
        let call = self.truth.now();
        if let Ok(Ok(latest)) = rt::timeout(PATIENCE, log.latest()).await {
            self.judge(self.truth.ends_at(call, latest));
        }
    }

    /// Appends at one member, and then asks another one for the latest: that may not have the record yet.
    async fn calls_and_asks(self, one: RemoteLog, other: RemoteLog) {
        self.clone().calls(one).await;
        if self.truth.is(Phase::Errands) {
            self.asks_through(&other).await;
        }
    }

    /// Begins one such call.
    pub(super) fn visit(&self, mesh: &Mesh, node: u32) {
        if let Some(log) = self.log_at(mesh, node) {
            drop(rt::spawn(self.clone().calls(log)));
        }
    }

    fn log_at(&self, mesh: &Mesh, node: u32) -> Option<RemoteLog> {
        let id = self.truth.id(node);
        mesh.peers().into_iter().find(|peer| peer.id() == id).map(|peer| peer.log("orders"))
    }

    /// Appends a record at another member, and reads it there. After an error it may be in the log only if that says so.
    async fn calls(self, log: RemoteLog) {
        let (call, record) = (self.truth.now(), self.truth.sends());
        let position = match log.append_all(&[body(record, 1)]).await {
            Ok(position) => position,
            Err(error) if error.ran() == Ran::Maybe => {
                sometimes!(HAS_RUN, self.truth.has_arrived(record));
                return;
            }
            Err(error) => return self.truth.refuses(self.node, record, error),
        };
        self.truth.answers(call, Answer::At(record, position));
        if let Ok([Entry::Record(found), ..]) = log.read(position).await.as_deref() {
            sometimes!(VISITED);
            if (found.position, number(&found.value)) != (position, Some(record)) {
                self.judge(Err(format!("same: a call for record {record} at {position} gets another one")));
            }
        }
    }

    /// Reads behind this position at another member, and has to get what the readers there do.
    async fn pages(self, log: RemoteLog, mut before: u64) {
        for entry in log.read(before + 1).await.unwrap_or_default() {
            match entry {
                // The first to read a record checks its disk, too.
                Entry::Record(record) if record.position > self.truth.furthest() => return,
                Entry::Record(record) => {
                    let found = number(&record.value).unwrap_or(u64::MAX);
                    self.judge(self.truth.reads(before, record.position, found));
                    self.judge(self.truth.is_timed("a caller", record.position, record.time));
                    before = record.position;
                }
                Entry::Lost { positions, why: Gone::Expired } if self.work.trims => {
                    sometimes!(PAGED);
                    before = positions.end - 1;
                }
                Entry::Lost { positions, why } => {
                    return self
                        .judge(Err(format!("kept: a caller is told that {positions:?} are lost: {why}")));
                }
            }
        }
    }

    /// Appends a record under a name at one member, and then at another, whatever has become of it.
    async fn calls_twice(self, logs: [RemoteLog; 2]) {
        let Ok(name) = logs[0].append_name().await else { return };
        let (call, record) = (self.truth.now(), self.truth.sends());
        for log in logs {
            // Nobody would read a record that comes after the end.
            if self.truth.is(Phase::Errands)
                && let Ok(position) = log.append_once(name, &[body(record, 1)]).await
            {
                self.truth.answers(call, Answer::At(record, position));
            }
        }
    }

    /// Takes a snapshot from that node, which has one for as long as it has the log open once it has given one.
    async fn fetches(self, node: u32, log: RemoteLog) {
        let sound = |it: &mut Member| it.closing.is_none() && !it.may_fail && !it.is_damaged;
        let opening =
            || self.truth.of(node, |it| (it.status.log.is_some() && sound(it)).then_some(it.openings));
        let (began, has_given) = (opening(), self.truth.of(node, |it| it.has_given));
        let found = match self.work.is_heavy {
            true => log
                .snapshot()
                .await
                .map(|it| it.map(|RemoteState { state: Heavy(found), through, .. }| (found, through))),
            false => log
                .snapshot()
                .await
                .map(|it| it.map(|RemoteState { state: Sum(found, _), through, .. }| (found, through))),
        };
        let has_stayed = began.is_some() && began == opening();
        match found {
            Ok(Some((found, through)))
                if self.truth.sum_through(through).is_some_and(|read| read != found) =>
            {
                self.judge(Err(format!(
                    "state: a member's snapshot through {through} is not what the records give"
                )));
            }
            Ok(Some(_)) => self.truth.of(node, |it| it.has_given |= has_stayed),
            Ok(None) if has_given && has_stayed => {
                self.judge(Err(format!(
                    "state: node {node} has given a snapshot, and now is said to have none"
                )));
            }
            Ok(None) | Err(_) => {}
        }
    }
}
