//! The records of the log, and the state that lists them. Each version of it has another form, and reads one more kind of record.

use net_proto::time::Duration;
use net_sdk::ReplicatedLog;
use net_sdk::fold::{Fold, FoldError, Folded, Old};

/// The last version.
pub(super) const NEWEST: u8 = 3;

/// A record is its kind, its number, and padding up to this size.
pub(super) fn record(kind: u8, number: u64, size: usize) -> Vec<u8> {
    let mut bytes = [&[kind][..], &number.to_le_bytes()].concat();
    bytes.resize(size.max(bytes.len()), 7);
    bytes
}

/// Its number, if this version can read it. Records of events begin with a zero.
pub(super) fn number(version: u8, record: &[u8]) -> Option<u64> {
    let (_, rest) = record.split_first().filter(|(kind, _)| (1..=version).contains(kind))?;
    rest.first_chunk().copied().map(u64::from_le_bytes)
}

/// The position of each record, and its number plus the version.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Ledger<const VERSION: u8>(Vec<(u64, u64)>);

impl<const VERSION: u8> Fold for Ledger<VERSION> {
    type Record = u64;
    const NAME: &'static str = "ledger";
    const VERSION: u8 = VERSION;

    fn apply(&mut self, position: u64, _: Duration, number: u64) -> Result<(), String> {
        // Now and then, as most states do; but no more than a state remembers.
        if number.is_multiple_of(5) && number < 4_000 {
            return Err(number.to_string());
        }
        self.0.push((position, number + u64::from(VERSION)));
        Ok(())
    }

    fn decode(record: &[u8]) -> Result<u64, String> {
        number(VERSION, record).ok_or_else(|| "unknown".into())
    }

    fn migrate(old: Old<'_>) -> Option<Self> {
        let shift = |(position, it)| (position, it + u64::from(VERSION) - u64::from(old.version()));
        Some(Self(old.read::<Self>()?.0.into_iter().map(shift).collect()))
    }
}

async fn entries<const V: u8>(fold: &Folded<Ledger<V>>, position: u64) -> Result<Vec<(u64, u64)>, FoldError> {
    let state = fold.through(position).await?;
    let applied = state.0.iter().map(|(position, it)| (*position, it - u64::from(V)));
    let ranges = state.skipped().filter_map(|it| Some((it.positions.clone(), it.why.parse::<u64>().ok()?)));
    let refused = ranges.flat_map(|(positions, number)| positions.map(move |position| (position, number)));
    let mut all = Vec::from_iter(applied);
    for entry in refused {
        all.insert(all.partition_point(|it| *it < entry), entry);
    }
    Ok(all)
}

/// An open state of any version.
pub(super) enum State {
    First(Folded<Ledger<1>>),
    Second(Folded<Ledger<2>>),
    Third(Folded<Ledger<NEWEST>>),
}

impl State {
    pub async fn open(log: &ReplicatedLog, version: u8) -> Result<Self, FoldError> {
        match version {
            1 => log.fold().await.map(Self::First),
            2 => log.fold().await.map(Self::Second),
            _ => log.fold().await.map(Self::Third),
        }
    }

    /// Positions and numbers of its records, applied or refused, once it has come so far.
    pub async fn through(&self, position: u64) -> Result<Vec<(u64, u64)>, FoldError> {
        match self {
            Self::First(fold) => entries(fold, position).await,
            Self::Second(fold) => entries(fold, position).await,
            Self::Third(fold) => entries(fold, position).await,
        }
    }

    pub async fn close(&self) {
        match self {
            Self::First(fold) => fold.close().await,
            Self::Second(fold) => fold.close().await,
            Self::Third(fold) => fold.close().await,
        }
    }
}
