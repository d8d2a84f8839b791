//! The only voter has lost a record, and a learner has it.

use net_sdk::log::Entry;
use net_sdk::rt;

use super::crew::{Crew, DESK, Outcome, RECORDS, SPARE, WATCH};
use super::gaps::apart;
use super::tally::{self, Kind, LENIENT};
use crate::LinkConfig;
use crate::grammar::work::ms;

/// Machine 1 is that voter, and has lost its power; 2 is the learner. The position of the record.
fn lose_record(crew: &mut Crew) -> Outcome<u64> {
    let voter = crew.id(1);
    crew.open_as(&[1, 2], &|log| log.voters([voter]))?;
    apart(crew, &[Kind::Plain, Kind::Marked, Kind::Plain, Kind::Plain])?;
    crew.latest(2)?;
    crew.world.run_for(WATCH / 2)?;
    crew.kills(1);
    crew.damages(1, &Kind::Marked.record(0))?;
    Ok(crew.records.iter().find(|(_, kind)| **kind == Kind::Marked).map_or(0, |(position, _)| *position))
}

/// The voter opens before any lane does, and its program reads at once. Or that learner is gone, and is not waited for long.
pub(super) fn at_start(crew: &mut Crew) -> Outcome {
    lose_record(crew)?;
    let is_there = crew.case([true, false]);
    if is_there {
        crew.world.set_links(1, 2, &LinkConfig::delay(ms(100)));
        // Longer than its turn lasts.
        crew.folder(2, RECORDS).delay_next(ms(7_000));
    } else {
        crew.kills(2);
    }
    crew.open(&[1])?;
    crew.compute(&[1], LENIENT)?;
    crew.agree(&[1], if is_there { &[] } else { &[Kind::Marked] })
}

/// The learner is heard, but its disk hangs, or fails for good. A reader without a copy gives up sooner than its time ends, and asks seldom.
pub(super) fn withholds(crew: &mut Crew) -> Outcome {
    let position = lose_record(crew)?;
    let disk = crew.folder(2, RECORDS);
    crew.open(&[1])?;
    crew.world.run_for(3 * WATCH)?;
    if crew.case([true, false]) {
        disk.stall();
    } else {
        disk.fail_reads(disk.names().into_iter().collect());
    }
    let log = crew.remote(1)?;
    let entry = crew.does(DESK, "lost: a reader without a copy is told", async move {
        loop {
            match log.read(position).await.map(|found| found.into_iter().next()) {
                Ok(None) => rt::sleep(4 * WATCH).await,
                found => return found,
            }
        }
    })?;
    crew.holds("lost: the record is", matches!(entry, Some(Entry::Lost { .. })))?;
    crew.compute(&[1], LENIENT)?;
    crew.agree(&[1], &[Kind::Marked])?;
    disk.go_on();
    disk.fail_reads([].into());
    Ok(())
}

/// It cannot read for half a second: when it is first heard, some seconds after the voter has started; or as a new member comes.
pub(super) fn stumbles(crew: &mut Crew) -> Outcome {
    lose_record(crew)?;
    let (disk, is_late) = (crew.folder(2, RECORDS), crew.case([true, false]));
    crew.cuts(2, is_late);
    crew.open(&[1])?;
    disk.fail_reads(disk.names().into_iter().collect());
    let learner = crew.id(2);
    if is_late {
        let opening = crew.has_begun(1, tally::open(crew.log(1), LENIENT))?;
        crew.world.run_for(ms(2_500))?;
        crew.cuts(2, false);
        crew.shows(1, "the learner is heard", 2 * WATCH, &|it| {
            it.members.iter().any(|it| it.node == learner && it.is_heard)
        })?;
        crew.world.run_for(ms(500))?;
        disk.fail_reads([].into());
        let state = crew.succeeds("state: it opens", &opening)?;
        crew.states.insert(1, state);
        return crew.agree(&[1], &[]);
    }
    crew.world.run_for(3 * WATCH)?;
    let opening = crew.begin_to_open(&[SPARE], &|log| log.learner())?;
    let spare = crew.id(SPARE);
    crew.shows(1, "a new member is heard", WATCH, &|it| it.members.iter().any(|it| it.node == spare))?;
    crew.world.run_for(ms(500))?;
    disk.fail_reads([].into());
    crew.have_opened(&[SPARE], &opening)?;
    [1, 2].into_iter().for_each(|node| crew.cuts(node, true));
    crew.has_all(SPARE)?;
    [1, 2].into_iter().for_each(|node| crew.cuts(node, false));
    Ok(())
}
