//! A state that lists the records which it has applied, in programs that make different things of them.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::Range;
use std::panic::resume_unwind;
use std::pin::Pin;

use net_proto::fold::MAX_SKIPPED;
use net_proto::time::Duration;
use net_sdk::ReplicatedLog;
use net_sdk::fold::{Fold, FoldError, Folded, Old};
use net_sdk::log::Gone;
use serde::{Deserialize, Serialize};

/// The programs: version 1, which reads no other snapshot;
pub(super) const OLD: u8 = 0;
/// the same with a `migrate`, and it reads novel records;
pub(super) const PATCHED: u8 = 1;
/// version 2;
pub(super) const NEW: u8 = 2;
/// the second one with a state that can miss records;
pub(super) const LENIENT: u8 = 3;
/// another fold, which has a family;
pub(super) const APART: u8 = 4;
/// version 2 with a state that can miss records;
pub(super) const NEW_LENIENT: u8 = 5;
/// the same without a `migrate`;
pub(super) const ANEW: u8 = 6;
/// version 3, which reads the snapshots of both earlier ones;
pub(super) const THIRD: u8 = 7;
/// the same, but only those of version 1;
pub(super) const NARROW: u8 = 8;
/// version 1 with a state of heavy records only, in which no two chunks are alike;
pub(super) const VARIED: u8 = 9;
/// and version 2 with a bug: its `apply` refuses marked records, which versions 1 and 3 take.
pub(super) const BUGGY: u8 = 10;
/// Why `apply` refuses a record, each with the only version that does.
const TOO_BOLD: (&str, u8) = ("it is too bold", 1);
const BUG: (&str, u8) = ("a bug of version 2", 2);
/// Bytes that a heavy record adds to a state.
pub(super) const WEIGHT: u64 = 96 << 10;

/// What a record says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    Plain,
    /// It is as a plain one, and can be found on a disk.
    Marked,
    Heavy,
    /// The `apply` of version 1 refuses it.
    Bold,
    /// The old program cannot read it.
    Novel,
    /// `apply` panics when it has changed the state.
    Poison,
}

impl Kind {
    const ALL: [Self; 6] = [Self::Plain, Self::Marked, Self::Heavy, Self::Bold, Self::Novel, Self::Poison];

    /// With padding up to this size.
    pub fn record(self, size: usize) -> Vec<u8> {
        let mut bytes = format!("a record: {self:?}").into_bytes();
        bytes.extend(vec![7; size.saturating_sub(bytes.len())]);
        bytes
    }

    /// The same with a number, and padding in which no stretch could take the place of another one.
    pub fn numbered(self, number: usize, size: usize) -> Vec<u8> {
        let mut bytes = format!("a record: {self:?} {number}").into_bytes();
        // The same 127 values again and again, each time turned by one more.
        let values: [u8; 254] = std::array::from_fn(|at| 128 + (at % 127) as u8);
        while let Some(at) = Some(bytes.len()).filter(|at| *at < size) {
            bytes.extend(&values[(at + at / 127 + number) % 127..][..(127 - at % 127).min(size - at)]);
        }
        bytes
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Tally<const PROGRAM: u8> {
    pub applied: Vec<u64>,
    ballast: String,
}

impl<const PROGRAM: u8> Fold for Tally<PROGRAM> {
    type Record = Kind;
    const NAME: &'static str = if PROGRAM == APART { "apart" } else { "tally" };
    const FAMILY: &'static str = if PROGRAM == APART { "apart" } else { "" };
    const VERSION: u8 = match PROGRAM {
        THIRD | NARROW => 3,
        NEW | NEW_LENIENT | ANEW | BUGGY => 2,
        _ => 1,
    };

    fn apply(&mut self, position: u64, _: Duration, kind: Kind) -> Result<(), String> {
        if kind == Kind::Bold && Self::VERSION == TOO_BOLD.1 {
            return Err(TOO_BOLD.0.into());
        }
        if kind == Kind::Marked && PROGRAM == BUGGY {
            return Err(BUG.0.into());
        }
        self.applied.extend((PROGRAM != VARIED).then_some(position));
        match kind {
            Kind::Heavy if PROGRAM == VARIED => {
                self.ballast += &format!("{position:08}").repeat(WEIGHT as usize / 8)
            }
            Kind::Heavy => self.ballast += &"x".repeat(WEIGHT as usize),
            // Past the hook, which would print it.
            Kind::Poison => resume_unwind(Box::new("poison")),
            _ => {}
        }
        Ok(())
    }

    fn decode(record: &[u8]) -> Result<Kind, String> {
        if PROGRAM == APART {
            return Ok(Kind::Plain);
        }
        let kind = Kind::ALL.into_iter().find(|kind| record.starts_with(&kind.record(0)));
        kind.filter(|kind| *kind != Kind::Novel || PROGRAM != OLD).ok_or_else(|| "unknown".into())
    }

    fn can_miss(&self, _: &Range<u64>, _: Gone) -> bool {
        matches!(PROGRAM, LENIENT | NEW_LENIENT | ANEW)
    }

    fn migrate(old: Old<'_>) -> Option<Self> {
        old.read().filter(|_| !matches!((PROGRAM, old.version()), (OLD | ANEW, _) | (NARROW, 2)))
    }
}

type Call<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The positions that a state has applied; and those that it has skipped, with whether it could not read them.
pub(super) type Account = (Vec<u64>, Vec<(u64, bool)>);

/// The records of which a state has not seen what they say.
#[derive(Debug)]
pub(super) struct Lacks {
    /// The name of its fold, and the version.
    pub kind: (&'static str, u8),
    pub through: u64,
    pub positions: BTreeSet<u64>,
    /// Those, and the ones that it has refused.
    pub skipped: BTreeSet<u64>,
    /// Of these, what an earlier version has refused for it.
    pub inherited: BTreeSet<u64>,
}

/// An open state of any program.
pub(super) trait State: Send + Debug {
    fn account(&self, through: u64) -> Call<Result<Account, FoldError>>;
    /// As it is now; `None` if it has ended, or does not remember that.
    fn lacks(&self) -> Call<Option<Lacks>>;
    fn has_healed(&self) -> Call<bool>;
    fn end(self: Box<Self>) -> Call<()>;
}

impl<const PROGRAM: u8> State for Folded<Tally<PROGRAM>> {
    fn account(&self, through: u64) -> Call<Result<Account, FoldError>> {
        let fold = self.clone();
        Box::pin(async move {
            let state = fold.through(through).await?;
            let skipped =
                state.skipped().flat_map(|it| it.positions.clone().map(|at| (at, it.is_unreadable())));
            Ok((state.applied.clone(), skipped.collect()))
        })
    }

    fn lacks(&self) -> Call<Option<Lacks>> {
        let fold = self.clone();
        Box::pin(async move {
            let state = fold.read().await.ok().filter(|it| it.skipped().count() < MAX_SKIPPED)?;
            let unseen = state.skipped().filter(|it| it.is_lost() || it.is_unreadable());
            let positions = unseen.flat_map(|it| it.positions.clone()).collect();
            let version = Tally::<PROGRAM>::VERSION;
            let is_old = |why: &str| [TOO_BOLD, BUG].iter().any(|it| why.contains(it.0) && it.1 < version);
            let inherited = state.skipped().filter(|it| is_old(&it.why));
            Some(Lacks {
                kind: (Tally::<PROGRAM>::NAME, version),
                through: state.through(),
                positions,
                skipped: state.skipped().flat_map(|it| it.positions.clone()).collect(),
                inherited: inherited.flat_map(|it| it.positions.clone()).collect(),
            })
        })
    }

    fn has_healed(&self) -> Call<bool> {
        let fold = self.clone();
        Box::pin(async move { fold.read().await.is_ok_and(|state| state.healings() > 0) })
    }

    fn end(self: Box<Self>) -> Call<()> {
        Box::pin(async move { self.close().await })
    }
}

pub(super) async fn forget(log: ReplicatedLog) -> Result<(), FoldError> {
    log.forget_fold(Tally::<OLD>::NAME).await
}

pub(super) async fn open(log: ReplicatedLog, program: u8) -> Result<Box<dyn State>, FoldError> {
    Ok(match program {
        OLD => Box::new(log.fold::<Tally<OLD>>().await?),
        PATCHED => Box::new(log.fold::<Tally<PATCHED>>().await?),
        NEW => Box::new(log.fold::<Tally<NEW>>().await?),
        LENIENT => Box::new(log.fold::<Tally<LENIENT>>().await?),
        NEW_LENIENT => Box::new(log.fold::<Tally<NEW_LENIENT>>().await?),
        THIRD => Box::new(log.fold::<Tally<THIRD>>().await?),
        NARROW => Box::new(log.fold::<Tally<NARROW>>().await?),
        VARIED => Box::new(log.fold::<Tally<VARIED>>().await?),
        BUGGY => Box::new(log.fold::<Tally<BUGGY>>().await?),
        ANEW => Box::new(log.fold::<Tally<ANEW>>().await?),
        _ => Box::new(log.fold::<Tally<APART>>().await?),
    })
}
