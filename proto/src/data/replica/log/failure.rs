//! Why a copy ends, and what its operator can do about it.

use thiserror::Error;

use crate::log::FilesError;
use crate::replica::disk::Unsound;

/// Why a copy of a replicated log cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Failure {
    /// Its files cannot.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// They have the records of a log that is not replicated.
    #[error("it is a log of one machine: move it to another folder")]
    NotReplicated,
    /// They have a mark that this version does not know.
    #[error("a newer version of Net has written this copy: update this program, and keep the folder")]
    Newer,
    /// Another node wrote them.
    #[error(
        "it is the copy of another node: restore it, and what it lacks comes from the other members; only if a majority is gone for good, \
         recover the log on the node that has most of it"
    )]
    Foreign,
    /// What it promised is not there any more.
    #[error(
        "this copy is damaged: if a majority of the voters has the log, remove the folder, and the records come from them; else keep it, and \
         recover the log on the node that has most of it"
    )]
    Damaged,
    /// It may be older than what it promised, and knows of no other voter that could bring it up to date. One that is
    /// [restored](super::Opening::Restore), or knows of others that were to vote, has waited 30 s for a leader.
    #[error(
        "this copy may lack confirmed records, and knows of no other voter: if the log has others by now, restore it while they are \
         in reach; only if it has none, recover the log on the node that has most of it"
    )]
    Alone,
    /// There is no copy to [recover](super::Opening::Recover) or to restore from.
    #[error(
        "this node has no copy of the log: open it, and the records come from the other members; only if a majority is gone for \
         good, recover the log on the node that has most of it"
    )]
    Empty,
    /// Its folder had a copy, of which nothing is left, and no node in reach has one. It would have founded an empty log, or helped to.
    #[error(
        "this copy has lost all its records, and no node in reach has the log: open it while another member is in reach, or restore a \
         backup; only to begin an empty log, remove the folder"
    )]
    Lost,
}

impl From<Unsound> for Failure {
    fn from(Unsound: Unsound) -> Self {
        Self::Damaged
    }
}
