//! Votes as they leave a machine, where ciphers hide nothing. One that is on no disk does harm only if it decides an election, and its
//! copy forgets it or gives another one just then.

use std::collections::BTreeSet;

use net_proto::codec::{Reader, Wire};
use net_proto::replica::{Frame, Say};
use net_proto::time::Duration;

use super::disks::last_vote;
use super::faults::VOTED;
use super::truth::Truth;
use crate::checkers::{Broken, Checker, Seen, Wants};
use crate::disk::Disk;
use crate::sometimes;

/// Longer datagrams are not searched: they carry records, and few of them a vote.
const SHORT: usize = 256;

pub(super) struct Ballots {
    truth: Truth,
    folders: Vec<[Disk; 2]>,
    log: Option<u64>,
    /// Copy, term, and whether it stood itself.
    seen: BTreeSet<(u64, u64, bool)>,
}

impl Ballots {
    pub const fn new(truth: Truth, folders: Vec<[Disk; 2]>) -> Self {
        Self { truth, folders, log: None, seen: BTreeSet::new() }
    }

    /// Whether a loss of power would leave a copy without this vote. The machine that sends it may only relay it.
    fn may_forget(&self, sender: u32, (copy, term, stands): (u64, u64, bool)) -> bool {
        let all = self.folders.iter().cycle().skip(sender as usize).take(self.folders.len());
        let newest = all.flatten().filter_map(|disk| last_vote(disk, copy));
        let fits = |(at, vote): (u64, u64)| at > term || at == term && vote != 0 && (vote == copy) == stands;
        let mut fitting = newest.map(fits).peekable();
        fitting.peek().is_some() && !fitting.any(|fits| fits)
    }
}

impl Checker for Ballots {
    fn name(&self) -> &'static str {
        "replicas"
    }

    fn wants(&self) -> Wants {
        Wants::DATAGRAMS
    }

    fn see(&mut self, _at: Duration, seen: &Seen<'_>) -> Result<(), Broken> {
        let Seen::Sent { node, data, .. } = seen else { return Ok(()) };
        self.log = self.log.or_else(|| self.truth.log());
        let Some(log) = self.log.filter(|_| data.len() <= SHORT).map(u64::to_le_bytes) else { return Ok(()) };
        // A frame begins with its kind, and the number of the log.
        for (start, _) in data.windows(1 + log.len()).enumerate().filter(|(_, it)| it[1..] == log) {
            let Ok(Frame { replica, term, say, .. }) = Frame::decode(&mut Reader::new(&data[start..])) else {
                continue;
            };
            let ballot = match say {
                Say::Vote { is_asking: false, .. } => (replica, term, true),
                Say::Grant { is_asking: false } => (replica, term, false),
                _ => continue,
            };
            if self.seen.insert(ballot) {
                if self.may_forget(*node, ballot) {
                    let what =
                        format!("votes: {say:?} leaves in term {term}, and its disk does not have that");
                    return Err(Broken::at(*node, what));
                }
                sometimes!(VOTED);
            }
        }
        Ok(())
    }
}
