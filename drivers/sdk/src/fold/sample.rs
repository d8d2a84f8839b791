//! What a member says of its state, and what another one makes of that. They are seldom at one position, so the one that asks takes a copy
//! of its own state first, and brings that to where the other was.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use net_proto::fold::Snapshot;
use serde::{Deserialize, Serialize};

use super::digest::Digest;
use super::replay::{BATCH, Replay};
use super::task::give_way;
use super::{Fold, FoldError, Shared, files};
use crate::log::shelf::Part;
use crate::log::{Follower, Log, LogError};
use crate::rt;

/// How the state of another member [compares](crate::ReplicatedLog::compare) with this one's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Verdict {
    /// Serde is shown the same values.
    Same,
    /// It is, but some sequence has another order. That is usual with a `HashSet`, and a difference in a `Vec`, also one of bytes.
    Reordered,
    /// The same records have given different states.
    Different,
    /// That member runs this other [version](Fold::VERSION), so nothing was compared.
    Version(u8),
    /// It does not have the fold open.
    Closed,
    /// Why they could not be compared this time, as when a member is away or far behind.
    Unknown(String),
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Same => f.write_str("is the same"),
            Self::Reordered => f.write_str("has the same values in another order"),
            Self::Different => f.write_str("differs"),
            Self::Version(version) => write!(f, "has version {version}"),
            Self::Closed => f.write_str("is not open"),
            Self::Unknown(why) => write!(f, "could not be compared: {why}"),
        }
    }
}

/// A state at a position.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub through: u64,
    version: u8,
    digest: Digest,
}

/// A fold that is open, whatever its type.
pub(crate) trait Source: Send + Sync {
    /// The state at this position, or a later one. Waits for that.
    fn sample(&self, from: u64) -> BoxFuture<'_, Result<Sample, FoldError>>;

    /// That part of a snapshot of the state as it is now, for the log with this number. `None`: there is none yet, or it cannot be encoded.
    fn snapshot(&self, part: Part, log: u64) -> BoxFuture<'_, Option<Snapshot>>;

    /// Waits until there is a state, or will be none.
    fn computed(&self) -> BoxFuture<'_, ()>;

    /// A copy of the state as it is now.
    fn reference(self: Arc<Self>) -> BoxFuture<'static, Result<Box<dyn Reference>, FoldError>>;
}

/// What a fold leaves with its log, without keeping either open,
pub(super) fn deposit(source: Arc<dyn Source>) -> Arc<dyn Any + Send + Sync> {
    Arc::<Weak<dyn Source>>::new(Arc::downgrade(&source))
}

/// and the fold that has left it.
pub(crate) fn source_of(follower: &Follower) -> Option<Arc<dyn Source>> {
    follower.state.downcast_ref::<Weak<dyn Source>>()?.upgrade()
}

/// With which the state of another member is compared.
pub(crate) trait Reference: Send {
    /// The first position at which it can.
    fn through(&self) -> u64;

    /// Waits until this member has come as far as the other.
    fn judge(self: Box<Self>, theirs: Sample) -> BoxFuture<'static, Result<Verdict, FoldError>>;
}

impl<F: Fold> Source for Shared<F> {
    fn sample(&self, from: u64) -> BoxFuture<'_, Result<Sample, FoldError>> {
        Box::pin(async move {
            reach(&self.log, from).await?;
            let _turn = self.hashing.lock().await;
            let state = self.through(from).await?;
            // No reader sees the records in between.
            let through = state.through().max(from);
            let digest = hash(move || Digest::of(&*state)).await?;
            Ok(Sample { through, version: F::VERSION, digest })
        })
    }

    fn snapshot(&self, part: Part, log: u64) -> BoxFuture<'_, Option<Snapshot>> {
        Box::pin(async move {
            let held = Some(self.look().0?.read_arc().await).filter(|held| !held.is_spoilt)?;
            match part {
                Part::Head => {
                    Some(Snapshot { log, progress: held.progress.clone(), state: vec![F::VERSION] })
                }
                Part::All => files::encode(held, log).await.ok(),
            }
        })
    }

    fn computed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { _ = self.after(0).await })
    }

    fn reference(self: Arc<Self>) -> BoxFuture<'static, Result<Box<dyn Reference>, FoldError>> {
        Box::pin(async { Ok(Box::new(Replay::begin(self).await?) as Box<dyn Reference>) })
    }
}

impl<F: Fold> Reference for Replay<F> {
    fn through(&self) -> u64 {
        self.own.progress.through()
    }

    fn judge(mut self: Box<Self>, theirs: Sample) -> BoxFuture<'static, Result<Verdict, FoldError>> {
        Box::pin(async move {
            if theirs.version != F::VERSION {
                return Ok(Verdict::Version(theirs.version));
            }
            reach(&self.shared.log, theirs.through).await?;
            let (limit, mut steps) = (theirs.through.min(self.shared.log.last()), 0);
            while self.through() < limit {
                self.step(limit).await?;
                steps += 1;
                if steps % BATCH == 0 {
                    give_way().await;
                }
            }
            let own = hash(move || Digest::of(&self.own.state)).await?;
            Ok(match theirs.digest {
                digest if digest == own => Verdict::Same,
                digest if digest.unordered == own.unordered => Verdict::Reordered,
                _ => Verdict::Different,
            })
        })
    }
}

async fn reach(log: &Log, position: u64) -> Result<(), LogError> {
    let Some(shelf) = log.shelf() else { return Ok(()) };
    shelf.group.until_reached(position).await
}

/// It can take long, so it is done where that holds nobody up.
async fn hash<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, fmt::Error> + Send + 'static,
) -> Result<T, LogError> {
    let unfit = || LogError::Value { position: 0, why: "the state cannot be encoded".into() };
    rt::blocking(work).await.ok().and_then(Result::ok).ok_or_else(unfit)
}
