//! Which snapshot the members of a log pass on when their programs have different versions of a fold.
//!
//! Members compare snapshots by a *rank*, and none replaces one of a greater rank. That is the version of its state, until an update is
//! taken back: then the older program goes on with the rank of the newer one, and the next update gets a greater one.

use net_proto::fold::{Progress, Snapshot};
use net_proto::replica::Saved;

/// An update counts as taken back when its snapshot has outlasted so many of an older program, at the pace of the larger ones.
const OUTLASTED: u64 = 4;

/// Records that an older program has skipped, and a newer one may have applied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lack {
    /// Its `apply` has refused them, as most do now and then. Who takes an update back wants that verdict.
    Refused,
    /// It has never seen what they say.
    Unread,
}

/// What only its file says of a snapshot.
pub(super) struct Origin {
    pub version: u8,
    progress: Progress,
    /// About how many bytes of records have come behind it, as far as an older program on this node has offered snapshots with them.
    behind: u64,
}

impl Origin {
    pub fn of(snapshot: &Snapshot) -> Self {
        let version = snapshot.state.first().copied().unwrap_or(0);
        Self { version, progress: snapshot.progress.clone(), behind: 0 }
    }

    /// The rank of a snapshot that is to replace this one, which has that rank.
    pub fn rank_of(&self, new: &Self, rank: u8) -> u8 {
        if new.version > self.version { new.version.max(rank.saturating_add(1)) } else { rank }
    }

    /// What its state lacks that the other one may have; without another one, all that it lacks.
    pub fn lacks(&self, other: Option<&Self>) -> Option<Lack> {
        let more = self
            .progress
            .skipped()
            .filter(|it| other.is_none_or(|other| !other.progress.has_skipped(&it.positions)));
        more.map(|it| if it.is_refused() { Lack::Refused } else { Lack::Unread }).max()
    }

    /// An older program offers a snapshot, as it does after so many `bytes` of records. Whether by now the newer one, which does so after
    /// `pace` bytes, would have replaced this one if it ran anywhere.
    pub fn is_left_behind(&mut self, bytes: u64, pace: u64) -> bool {
        self.behind = self.behind.saturating_add(bytes);
        self.behind >= OUTLASTED.saturating_mul(pace)
    }
}

/// A snapshot of a greater rank that only other members hold, as this node's went further when it heard of that.
pub(super) struct Rival {
    saved: Saved,
    /// How many snapshots this node has offered since.
    outlasted: u64,
}

impl Rival {
    pub const fn new(saved: Saved) -> Self {
        Self { saved, outlasted: 0 }
    }

    /// This node offers one more, and others hold `newest`. Whether by now their program would have replaced that if it ran anywhere.
    pub fn is_left_behind(&mut self, newest: &Saved) -> bool {
        if self.saved != *newest {
            *self = Self::new(newest.clone());
        }
        self.outlasted += 1;
        self.outlasted >= OUTLASTED
    }
}
