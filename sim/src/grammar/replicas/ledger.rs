//! The log of the [ruins](super::ruins): what its members are to do, and whether what they find is right.

use std::collections::BTreeMap;
use std::ops::Range;

use net_proto::identity::EntityId;

use crate::grammar::work::Verdict;

/// The name of that log.
pub(super) const LEDGER: &str = "ledger";
/// So many records it gets,
pub(super) const RECORDS: u64 = 24;
/// and this one of the member that is deaf.
pub(super) const UNANSWERED: u64 = RECORDS;

/// What a node is to do with that log, and what has come of it.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// It is to have it open, and these vote.
    pub voters: Option<Vec<EntityId>>,
    pub is_open: bool,
    /// It is to append these. By record: its position, unless the receipt is unsure.
    pub appends: Vec<u64>,
    pub receipts: BTreeMap<u64, Option<u64>>,
    /// It is to read all up to the latest.
    pub reads: bool,
    pub found: Option<Found>,
    /// It is to open the states, and keep them open.
    pub computes: bool,
    pub states: Option<States>,
}

/// What the states of a member have, up to the latest.
#[derive(Debug)]
pub(super) struct States {
    /// One that can miss records, with those that it names as lost.
    pub lenient: Found,
    /// One that cannot; or the gap at which it has ended.
    pub strict: Result<Found, Range<u64>>,
}

impl States {
    /// As [`Found::fits`].
    pub fn fit(&self, written: &BTreeMap<u64, u64>, holder: impl Fn(u64) -> Option<u32>) -> Verdict {
        self.lenient
            .fits(written, &holder)
            .map_err(|what| format!("{what}, by a state that can miss records"))?;
        match &self.strict {
            Ok(Found { lost, .. }) if !lost.is_empty() => {
                Err(format!("lost: a state that needs all records goes on without {lost:?}"))
            }
            Ok(found) => {
                found.fits(written, &holder).map_err(|what| format!("{what}, by a state that needs all"))
            }
            Err(gap) => match written.range(gap.clone()).find_map(|(at, _)| Some((at, holder(*at)?))) {
                Some((at, node)) => Err(format!("lost: a state ends at {gap:?}, and node {node} has {at}")),
                None => Ok(()),
            },
        }
    }
}

/// What a reader was given.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub latest: u64,
    /// By position.
    pub records: BTreeMap<u64, u64>,
    pub lost: Vec<Range<u64>>,
}

impl Found {
    /// Whether it fits what was `written` before the damage. `holder` names a node that has to give the record at a position.
    pub fn fits(&self, written: &BTreeMap<u64, u64>, holder: impl Fn(u64) -> Option<u32>) -> Verdict {
        let (latest, last) = (self.latest, written.last_key_value().map_or(0, |(at, _)| *at));
        if latest < last {
            return Err(format!("lost: it is told that the log ends at {latest}, though {last} was read"));
        }
        for (at, record) in self.records.iter().filter(|(at, record)| written.get(*at) != Some(*record)) {
            if let Some((first, _)) = written.iter().find(|(_, it)| *it == record) {
                return Err(format!("lost: record {record} was at {first}, and is read at {at}"));
            }
            if *at <= last || *record != UNANSWERED {
                return Err(format!("lost: record {record} is read at {at}, where it never was"));
            }
        }
        for at in written.keys().filter(|at| !self.records.contains_key(*at)) {
            let Some(lost) = self.lost.iter().find(|lost| lost.contains(at)) else {
                return Err(format!("lost: a reader skips the record at {at}, and is told of no loss"));
            };
            if let Some(node) = holder(*at) {
                return Err(format!("lost: {lost:?} are said to be, and node {node} has {at} whole"));
            }
        }
        Ok(())
    }
}
