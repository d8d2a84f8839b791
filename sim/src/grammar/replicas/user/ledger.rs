//! A log without states, whose records are [damaged everywhere](super::super::ruins).

use std::mem::take;

use net_sdk::log::{Entry, LogError, Start};
use net_sdk::{Mesh, ReplicatedLog, rt};

use super::super::ruins::{Found, LEDGER};
use super::super::work::{body, number};
use super::User;
use crate::grammar::work::ms;

async fn read_all(log: &ReplicatedLog) -> Result<Found, LogError> {
    let mut found = Found { latest: log.latest().await?, ..Found::default() };
    let (mut tail, mut next) = (log.tail(Start::At(1)), 1);
    while next <= found.latest {
        match tail.next().await? {
            Entry::Record(record) => {
                next = record.position + 1;
                found.records.insert(record.position, number(&record.value).unwrap_or(u64::MAX));
            }
            Entry::Lost { positions, .. } => {
                next = positions.end;
                found.lost.push(positions);
            }
        }
    }
    Ok(found)
}

impl User {
    /// Has it open for as long as that is asked for, if it is now.
    pub(super) async fn keeps_ledger(&self, mesh: &Mesh) {
        let asked = || self.truth.of(self.node, |it| it.ledger.voters.clone());
        let Some(voters) = asked() else { return };
        let opening = mesh.log(LEDGER).voters(voters.clone());
        let opening = if voters.contains(&mesh.id()) { opening } else { opening.learner() };
        let log = match opening.open().await {
            Ok(log) => log,
            Err(error) => return self.fails(error),
        };
        self.truth.of(self.node, |it| it.ledger.is_open = true);
        while asked().is_some() {
            for record in self.truth.of(self.node, |it| take(&mut it.ledger.appends)) {
                drop(rt::spawn(self.clone().enters(log.clone(), record)));
            }
            if self.truth.of(self.node, |it| take(&mut it.ledger.reads)) {
                match read_all(&log).await {
                    Ok(found) => self.truth.of(self.node, |it| it.ledger.found = Some(found)),
                    Err(error) => self.fails(error),
                }
            }
            rt::sleep(ms(10)).await;
        }
        log.close().await;
        self.truth.of(self.node, |it| it.ledger.is_open = false);
    }

    async fn enters(self, log: ReplicatedLog, record: u64) {
        let receipt = async { log.append(body(record, 1))?.await };
        let position = match receipt.await {
            Ok(position) => Some(position),
            Err(LogError::Unsure) if log.status().unsure > 0 => None,
            Err(error) => return self.fails(error),
        };
        self.truth.of(self.node, |it| it.ledger.receipts.insert(record, position));
    }
}
