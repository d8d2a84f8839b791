//! A log whose records are [damaged everywhere](super::super::ruins).

use std::mem::take;
use std::ops::Range;

use net_proto::time::Duration;
use net_sdk::fold::{Fold, FoldError, Folded};
use net_sdk::log::{Entry, Gone, LogError, Start};
use net_sdk::{Mesh, ReplicatedLog, rt};

use super::super::ledger::{Found, LEDGER, States};
use super::super::work::{body, number};
use super::User;
use crate::grammar::work::ms;

/// Each record with its position.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Entries<const CAN_MISS: bool>(Vec<(u64, u64)>);

impl<const CAN_MISS: bool> Fold for Entries<CAN_MISS> {
    type Record = u64;
    const NAME: &'static str = if CAN_MISS { "lenient" } else { "strict" };
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, _time: Duration, record: u64) -> Result<(), String> {
        self.0.push((position, record));
        Ok(())
    }

    fn decode(record: &[u8]) -> Result<u64, String> {
        number(record).ok_or_else(|| "nobody appended this".into())
    }

    fn can_miss(&self, _positions: &Range<u64>, _why: Gone) -> bool {
        CAN_MISS
    }
}

/// Opens a state, which stays in `open`; what it has up to the latest.
async fn compute<const CAN_MISS: bool>(
    log: &ReplicatedLog,
    open: &mut Option<Folded<Entries<CAN_MISS>>>,
) -> Result<Found, FoldError> {
    let latest = log.latest().await?;
    let state = open.insert(log.fold().await?).through(latest).await?;
    let lost = state.skipped().filter(|it| it.is_lost()).map(|it| it.positions.clone()).collect();
    Ok(Found { latest, records: state.0.iter().copied().collect(), lost })
}

/// The states that a member has open.
#[derive(Default)]
struct Folds(Option<Folded<Entries<true>>>, Option<Folded<Entries<false>>>);

impl Folds {
    async fn open(&mut self, log: &ReplicatedLog) -> Result<States, FoldError> {
        let lenient = compute(log, &mut self.0).await?;
        let strict = match compute(log, &mut self.1).await {
            Err(FoldError::Gap { positions, why: Gone::Damaged }) => Err(positions),
            found => Ok(found?),
        };
        Ok(States { lenient, strict })
    }

    async fn close(self) {
        if let Some(fold) = self.0 {
            fold.close().await;
        }
        if let Some(fold) = self.1 {
            fold.close().await;
        }
    }
}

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
        let mut folds = Folds::default();
        while asked().is_some() {
            self.truth.of(self.node, |it| it.prelude = Some((LEDGER, log.status())));
            for record in self.truth.of(self.node, |it| take(&mut it.ledger.appends)) {
                drop(rt::spawn(self.clone().enters(log.clone(), record)));
            }
            if self.truth.of(self.node, |it| take(&mut it.ledger.reads)) {
                match read_all(&log).await {
                    Ok(found) => self.truth.of(self.node, |it| it.ledger.found = Some(found)),
                    Err(error) => self.fails(error),
                }
            }
            if self.truth.of(self.node, |it| take(&mut it.ledger.computes)) {
                match folds.open(&log).await {
                    Ok(states) => self.truth.of(self.node, |it| it.ledger.states = Some(states)),
                    Err(error) => self.fails(error),
                }
            }
            rt::sleep(ms(10)).await;
        }
        folds.close().await;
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
