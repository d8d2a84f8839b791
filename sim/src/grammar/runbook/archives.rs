//! Two voters keep everything, and each has lost other records. A new member that keeps everything has to get them all.

use std::ops::Range;

use net_sdk::log::WhenFull;

use super::health;
use super::ledger;
use super::operator::{Operator, Outcome, RECORDS, holds};
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// This comes before the faults of the plan: an archive that is away for some seconds is not waited for.
pub(super) fn join(op: &mut Operator, archives: [u32; 2]) -> Outcome {
    let trimming: Vec<u32> = op.members.iter().copied().filter(|it| !archives.contains(it)).collect();
    let mut floods = Vec::new();
    for _ in 0..6 {
        let since = op.book.open().number();
        op.floods()?;
        floods.push(since..op.book.open().number());
        // Also so that the newest commit with the vote is none of a flood.
        let next = op.newest().leader.map(|leader| op.machines([leader].into_iter())).unwrap_or_default();
        let next = op.shuffled().into_iter().find(|it| !next.contains(it)).unwrap_or(archives[0]);
        elects(op, next)?;
    }
    health::check(op)?;
    let had = op.book.of(archives[0], |it| it.report.read.clone());
    let were_bare = archives.map(|node| op.setup(node).is_bare);
    // No commit has records of floods that are so far apart. Whichever archive is asked first has to be asked again.
    for (node, hit) in archives.into_iter().zip([&[0, 4][..], &[2]]) {
        op.stops(node)?;
        hit.iter().for_each(|flood: &usize| damages(op, node, floods[*flood].clone()));
        // Whatever reads there would have the record mended.
        let audit = op.book.open().audit;
        op.book.of(node, |it| (it.skips, it.setup.is_bare) = (audit, true));
        op.starts(node);
        op.until(|op| holds(op.status(node).is_some(), || format!("healthy: {node} does not open")))?;
    }
    if op.rng.chance(250_000) {
        // Their readers have the records mended.
        health::check(op)?;
    }
    elects(op, trimming[0])?;
    let Some(new) = op.installs() else { return Ok(()) };
    op.book.of(new, |it| (it.setup.keep, it.setup.when_full) = (None, WhenFull::Wait));
    op.folder(new, RECORDS).worsen(0, &DiskFault::Slow(ms(op.rng.range(1, 150))));
    op.starts(new);
    for _ in 0..op.rng.below(4) {
        op.world.run_for(ms(op.rng.range(100, 1_500)))?;
        let voter = op.shuffled().into_iter().find(|it| op.voters().contains(it) && *it != new);
        match voter.filter(|_| op.tosses()) {
            Some(voter) => elects(op, voter)?,
            None => {
                let time = ms(op.rng.range(100, 8_000));
                op.cuts_off(new, time);
            }
        }
    }
    op.until(|op| holds(op.status(new).is_some(), || format!("healthy: {new} does not open")))?;
    health::check(op)?;
    op.folder(new, RECORDS).mend(0);
    let seen: Vec<u64> = op.book.open().seen(..=had.last().copied().unwrap_or(0)).collect();
    let lacks =
        op.book.of(new, |it| seen.iter().find(|position| !it.report.read.contains(position)).copied());
    op.judge(holds(lacks.is_none(), || format!("archived: {new} lacks {lacks:?}, which {archives:?} have")))?;
    for (node, was_bare) in archives.into_iter().zip(were_bare) {
        op.stops(node)?;
        op.book.of(node, |it| it.setup.is_bare = was_bare);
        op.starts(node);
    }
    health::check(op)
}

pub(super) fn elects(op: &mut Operator, node: u32) -> Outcome {
    let id = op.book.id(node);
    op.insists(&format!("to elect {node}"), move |log| log.elect(id)).map(drop)
}

/// Turns over a bit in one of the large records with these numbers.
fn damages(op: &mut Operator, node: u32, numbers: Range<u64>) {
    let (folder, kind) = (op.folder(node, RECORDS), op.book.open().kind);
    let begins: Vec<Vec<u8>> = numbers.map(|number| ledger::record(kind, number, 64)).collect();
    let Some(file) = op.files(node, RECORDS).into_iter().find(|it| it.starts_with('0')) else { return };
    let mut bytes = folder.content(&file).unwrap_or_default();
    let is_sought = |bytes: &[u8]| bytes[0] == kind && begins.iter().any(|it| it == bytes);
    let places: Vec<usize> =
        bytes.windows(64).enumerate().filter(|it| is_sought(it.1)).map(|it| it.0).collect();
    let at = op.any(&places).expect("an archive has each flood in its first file");
    op.notes(format!("  damages {file} at {at}"));
    bytes[at + 63] ^= 1;
    folder.put(&file, &bytes);
}
