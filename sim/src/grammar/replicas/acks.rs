//! ACKs as they leave a machine, beside the disk of the leader. One for other records than that has does harm only if it makes a majority.

use std::collections::BTreeMap;

use net_proto::replica::{Frame, Say};
use net_proto::time::Duration;

use super::disks::term_at;
use super::marks::COMPARED;
use super::truth::Truth;
use crate::checkers::{Broken, Checker, Seen, Wants};
use crate::disk::Disk;
use crate::plain::raft_frames;
use crate::sometimes;

/// So many ACKs of a copy in a term are compared. Records that the leader does not have come before those that it sends.
const FIRST_ACKS: u8 = 3;

pub(super) struct Acks {
    truth: Truth,
    folders: Vec<[Disk; 2]>,
    log: Option<u64>,
    /// By copy and term.
    acks: BTreeMap<(u64, u64), u8>,
}

impl Acks {
    pub const fn new(truth: Truth, folders: Vec<[Disk; 2]>) -> Self {
        Self { truth, folders, log: None, acks: BTreeMap::new() }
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

impl Checker for Acks {
    fn name(&self) -> &'static str {
        "replicas"
    }

    fn wants(&self) -> Wants {
        Wants::DATAGRAMS
    }

    fn see(&mut self, _at: Duration, seen: &Seen<'_>) -> Result<(), Broken> {
        let Seen::Sent { node, data, .. } = seen else { return Ok(()) };
        self.log = self.log.or_else(|| self.truth.log());
        for Frame { log, replica, term, say } in raft_frames(data) {
            if let Say::Ack { durable } = say
                && self.log == Some(log)
                && self.has_another(replica, term, durable)
            {
                let what =
                    format!("acks: {say:?} leaves in term {term}, and its leader has another record there");
                return Err(Broken::at(*node, what));
            }
        }
        Ok(())
    }
}
