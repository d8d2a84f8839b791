//! States that name every record in them. Where members trim, they stand in for the log: whoever is told that records are gone has to find
//! them there.

use std::ops::Range;

use net_proto::time::Duration;
use net_sdk::db::NetDb;
use net_sdk::fold::{Fold, FoldError, Folded};
use net_sdk::{ReplicatedLog, rt};

use super::truth::{Truth, sum};
use super::work::{HEAVY, Work, number};
use crate::grammar::work::{Verdict, ms};

/// Each record with its position. There are two such states: one that all compute, and one of a single node.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct List<const OF_ALL: bool>(Vec<(u64, u64)>);

impl<const OF_ALL: bool> List<OF_ALL> {
    fn sum(&self) -> u64 {
        self.0.iter().fold(0, |before, (position, record)| sum(before, *position, *record))
    }
}

impl<const OF_ALL: bool> Fold for List<OF_ALL> {
    type Record = u64;
    const NAME: &'static str = if OF_ALL { "list" } else { "spare" };
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, _time: Duration, record: u64) -> Result<(), String> {
        self.0.push((position, record));
        Ok(())
    }

    fn decode(record: &[u8]) -> Result<u64, String> {
        number(record).ok_or_else(|| "nobody appended this".into())
    }
}

/// The [`sum`] of the records, in the place of the second one. Its snapshots are large, and each has another length.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
#[serde(from = "(u64, String)", into = "(u64, String)")]
pub(super) struct Heavy(pub u64);

impl From<Heavy> for (u64, String) {
    fn from(Heavy(sum): Heavy) -> Self {
        (sum, format!("{sum:016x}").repeat(((HEAVY + sum % (HEAVY / 8)) / 16) as usize))
    }
}

impl From<(u64, String)> for Heavy {
    fn from((sum, _): (u64, String)) -> Self {
        Self(sum)
    }
}

impl Fold for Heavy {
    type Record = u64;
    const NAME: &'static str = List::<false>::NAME;
    const VERSION: u8 = 1;

    fn apply(&mut self, position: u64, _time: Duration, record: u64) -> Result<(), String> {
        self.0 = sum(self.0, position, record);
        Ok(())
    }

    fn decode(record: &[u8]) -> Result<u64, String> {
        List::<false>::decode(record)
    }
}

/// Those that a node has open: none where nobody trims. And the database, if there is one.
#[derive(Clone, Default)]
pub(super) struct Lists {
    all: Option<Folded<List<true>>>,
    /// The others keep its records without computing it, also while this node is away.
    spare: Option<Folded<List<false>>>,
    heavy: Option<Folded<Heavy>>,
    pub db: Option<NetDb>,
}

impl Lists {
    /// After an error some may be open: close them all the same.
    pub async fn open(&mut self, log: &ReplicatedLog, work: &Work, node: u32) -> Result<(), FoldError> {
        if work.trims && work.bare != Some(node) {
            self.all = Some(log.fold::<List<true>>().await?);
        }
        if work.is_heavy && node == 0 {
            self.heavy = Some(log.fold::<Heavy>().await?);
        } else if work.has_spare && node == 0 {
            self.spare = Some(log.fold::<List<false>>().await?);
        }
        if work.has_stack(node) {
            self.db = Some(NetDb::on(log).await?);
        }
        Ok(())
    }

    pub async fn close(&self) {
        if let Some(db) = &self.db {
            db.fold().close().await;
        }
        if let Some(fold) = &self.all {
            fold.close().await;
        }
        if let Some(fold) = &self.spare {
            fold.close().await;
        }
        if let Some(fold) = &self.heavy {
            fold.close().await;
        }
    }

    /// The records at these positions, once the state has come so far. It will: nothing is removed that is not in a snapshot.
    pub async fn records(&self, positions: Range<u64>) -> Result<Vec<(u64, u64)>, FoldError> {
        let Some(fold) = &self.all else { return Ok(Vec::new()) };
        loop {
            let (through, mut records) = fold.read().await.map(|state| (state.through(), state.0.clone()))?;
            if through + 1 >= positions.end {
                records.retain(|(position, _)| positions.contains(position));
                return Ok(records);
            }
            rt::sleep(ms(20)).await;
        }
    }

    /// Whether they have what was read, as far as somebody has.
    pub async fn compare(&self, truth: &Truth) -> Result<Verdict, FoldError> {
        let all = compare(self.all.as_ref(), List::sum, truth).await?;
        let spare = compare(self.spare.as_ref(), List::sum, truth).await?;
        Ok(all.and(spare).and(compare(self.heavy.as_ref(), |it| it.0, truth).await?))
    }
}

async fn compare<F: Fold>(
    fold: Option<&Folded<F>>,
    sum: impl Fn(&F) -> u64,
    truth: &Truth,
) -> Result<Verdict, FoldError> {
    let Some(fold) = fold else { return Ok(Ok(())) };
    let state = fold.through(fold.log().last()).await?;
    let (name, through, found) = (F::NAME, state.through(), sum(&state));
    if truth.sum_through(through).is_some_and(|read| read != found) {
        return Ok(Err(format!("state: through {through} `{name}` is not what the records give")));
    }
    Ok(Ok(()))
}
