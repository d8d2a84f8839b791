//! Votes and ACKs as they leave a machine, where ciphers hide nothing. A vote that is on no disk does harm only if it decides an election,
//! and its copy forgets it or gives another one just then; an ACK for other records than the leader's only if it makes a majority.

use std::collections::{BTreeMap, BTreeSet};

use net_proto::codec::{Reader, Wire};
use net_proto::replica::{Frame, Say};
use net_proto::time::Duration;

use super::disks::{last_vote, term_at};
use super::faults::{COMPARED, VOTED};
use super::truth::Truth;
use crate::checkers::{Broken, Checker, Seen, Wants};
use crate::disk::Disk;
use crate::sometimes;

/// Longer datagrams are not searched: they carry records, and few of them a vote.
const SHORT: usize = 256;
/// So many ACKs of a copy in a term are compared. Records that the leader does not have come before those that it sends.
const FIRST_ACKS: u8 = 3;

pub(super) struct Ballots {
    truth: Truth,
    folders: Vec<[Disk; 2]>,
    log: Option<u64>,
    /// Copy, term, and whether it stood itself.
    seen: BTreeSet<(u64, u64, bool)>,
    /// By copy and term.
    acks: BTreeMap<(u64, u64), u8>,
}

impl Ballots {
    pub const fn new(truth: Truth, folders: Vec<[Disk; 2]>) -> Self {
        Self { truth, folders, log: None, seen: BTreeSet::new(), acks: BTreeMap::new() }
    }

    /// Whether a loss of power would leave a copy without this vote. The machine that sends it may only relay it.
    fn may_forget(&self, sender: u32, (copy, term, stands): (u64, u64, bool)) -> bool {
        let all = self.folders.iter().cycle().skip(sender as usize).take(self.folders.len());
        let newest = all.flatten().filter_map(|disk| last_vote(disk, copy));
        let fits = |(at, vote): (u64, u64)| at > term || at == term && vote != 0 && (vote == copy) == stands;
        let mut fitting = newest.map(fits).peekable();
        fitting.peek().is_some() && !fitting.any(|fits| fits)
    }

    /// Whether the disk of a copy has a record of another term than the leader's where it acknowledges one.
    fn has_another(&mut self, copy: u64, term: u64, position: u64) -> bool {
        let count = self.acks.entry((copy, term)).or_default();
        if *count == FIRST_ACKS || !self.truth.all(|it| !it.is_damaged) {
            return false;
        }
        *count += 1;
        let leading = (0..).zip(&self.folders).filter(|(node, _)| self.truth.has_led(*node, term));
        let leaders =
            leading.flat_map(|(_, disks)| disks).find_map(|disk| term_at(disk, None, term, position));
        let own = || self.folders.iter().flatten().find_map(|disk| term_at(disk, Some(copy), term, position));
        let Some((leaders, own)) = leaders.and_then(|leaders| Some((leaders, own()?))) else { return false };
        sometimes!(COMPARED);
        leaders != own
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
                Say::Ack { durable } if self.has_another(replica, term, durable) => {
                    let what = format!(
                        "acks: {say:?} leaves in term {term}, and its leader has another record there"
                    );
                    return Err(Broken::at(*node, what));
                }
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
