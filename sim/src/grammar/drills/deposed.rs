//! What a full voter knows to be committed may be of a later term than that of a leader.

use net_sdk::log::WhenFull;
use net_sdk::rt;

use super::crew::{Crew, DESK, KEEP, LARGE, Outcome, PATIENCE, RECORDS, SPARE, VOTERS, WATCH};
use super::tally::Kind;
use crate::grammar::work::ms;
use crate::plan::DiskFault;
use crate::world::World;

/// Else that drill has missed its moment.
pub(super) const UNAWARE: &str = "a leader hands over, and does not know that another one has committed";
const FIVE: [u32; 5] = [1, 2, 3, 4, 5];
const RIVALS: [u32; 3] = [3, 4, 5];

/// Member 1 is elected again with a record that nobody else has, and only member 2 hears of that. It hands over to that one, so it takes the
/// end of its term for the work of its successor, and leads on. But the others have committed another record there, and one of them is full.
pub(super) fn uncompared(crew: &mut Crew) -> Outcome {
    crew.does_without_relays()?;
    let ids = FIVE.map(|node| crew.id(node));
    crew.open_as(&FIVE, &|log| log.voters(ids))?;
    crew.elects(1)?;
    let last = crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    crew.cuts(1, true);
    let (old, record) = (crew.log(1), crew.record(Kind::Marked, 0));
    let call = crew.begins_to_append(1, record.clone());
    FIVE[1..].iter().try_for_each(|node| crew.closes(*node))?;
    crew.cuts(1, false);
    crew.world.run_for(WATCH)?;

    let (term, openings) = (old.status().term, crew.begin_to_open(&FIVE[1..], &|log| log.voters(ids))?);
    crew.world
        .eventually(PATIENCE, "available: a voter stands", &mut |_: &World| old.status().term > term)?;
    RIVALS.into_iter().for_each(|node| crew.folder(node, RECORDS).delay_next(ms(60)));
    crew.world.run_for(ms(40))?;
    crew.world.partition(&[2], &RIVALS, true);
    RIVALS.into_iter().for_each(|node| crew.world.link(1, node).config.cut = true);
    crew.world.run_for(ms(150))?;
    [3, 4].into_iter().for_each(|node| crew.world.link(node, 1).config.cut = true);
    crew.folder(2, RECORDS).stall();
    let log = old.clone();
    drop(crew.begins(1, async move { rt::timeout(WATCH, log.elect(ids[1])).await }));

    crew.have_opened(&RIVALS, &openings[1..])?;
    crew.appends(3, Kind::Plain, 0)?;
    let is_unaware = old.status().leader == Some(ids[0]) && old.status().committed == last;
    crate::sometimes!(UNAWARE, is_unaware);
    crew.folder(5, RECORDS).worsen(0, &DiskFault::Full);
    drop(crew.begins_to_append(3, Kind::Bold.record(8 * LARGE)));
    crew.world.link(1, 5).config.cut = false;
    crew.world.run_for(WATCH / 2)?;

    crew.folder(5, RECORDS).mend(0);
    crew.folder(2, RECORDS).go_on();
    FIVE.into_iter().for_each(|node| crew.cuts(node, false));
    crew.have_opened(&[2], &openings)?;
    let position = crew.succeeds("available: a record is confirmed", &call)?;
    crew.confirms(Kind::Marked, record, position)?;
    for node in FIVE {
        let is_there = crew.finds(node, position)?;
        crew.holds(&format!("kept: {node} has record {position}"), is_there)?;
    }
    Ok(())
}

/// The write with that term waits behind a record for which it has no room. In an earlier one it would take a leader that has been replaced
/// for that of another log.
pub(super) fn term_lags(crew: &mut Crew) -> Outcome {
    crew.keep = 16 * KEEP;
    let when_full = crew.case([WhenFull::Wait, WhenFull::Trim]);
    crew.open_as(&FIVE, &|log| log.replicas(5).when_full(when_full))?;
    crew.elects(1)?;
    let last = crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    // Only member 2 gets the next two records, and has room for the first.
    crew.folder(2, RECORDS).resize(5 * KEEP);
    FIVE[2..].iter().for_each(|node| crew.kills(*node));
    for size in [0, 4 * KEEP as usize] {
        drop(crew.begins_to_append(1, Kind::Bold.record(size)));
        crew.world.run_for(ms(150))?;
    }
    crew.shows(2, "full: a disk is shown", WATCH, &|it| it.is_full)?;
    crew.world.run_for(WATCH)?;
    crew.open(&[3, 4])?;
    crew.shows(2, "shown: what is committed", PATIENCE, &|it| it.committed > last)?;
    let term = crew.status(2)?.term;
    crew.world.run_for(WATCH)?;
    FIVE[..4].iter().for_each(|node| crew.kills(*node));
    let _opening = crew.begin_to_open(&[2], &|log| log)?;
    crew.world.run_for(WATCH)?;
    let remote = crew.remote(2)?;
    let found = crew.does(DESK, "error: a member shows its status", async move { remote.status().await })?;
    crew.holds("covered: its disk says that the record is committed", found.committed > last)?;
    crew.equal("durable: the term in which a copy has learnt what is committed", found.term, term)
}

/// A learner has a record of which its disk does not say that it is committed, and reaches only the leader that wrote it. That has been
/// replaced, and the learner has shown the record; or it leads on, and cannot commit.
pub(super) fn reopened(crew: &mut Crew) -> Outcome {
    let (is_replaced, patient) = (crew.case([true, false]), ms(30_000));
    crew.does_without_relays()?;
    let ids = VOTERS.map(|node| crew.id(node));
    let first = crew.begin_to_open(&[1], &|log| log.voters(ids).silence(patient))?;
    crew.open_as(&[2, 3], &|log| log.voters(ids))?;
    crew.have_opened(&[1], &first)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.elects(1)?;
    let last = crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    for node in [2, 3] {
        if is_replaced {
            crew.world.link(node, 1).config.cut = true;
        } else {
            crew.folder(node, RECORDS).stall();
        }
    }
    let record = crew.record(Kind::Marked, 0);
    let call = crew.begins_to_append(1, record.clone());
    crew.world.run_for(ms(100))?;
    crew.cuts(1, is_replaced);
    crew.folder(SPARE, RECORDS).stall();
    crew.world.run_for(WATCH)?;
    let shown = crew.log(SPARE).last();
    crew.equal("shown: what is committed", shown > last, is_replaced)?;
    crew.kills(SPARE);
    crew.folder(SPARE, RECORDS).go_on();
    crew.world.run_for(ms(100))?;

    crew.world.partition(&[SPARE], &[2, 3], true);
    crew.world.partition(&[SPARE, DESK], &[1], false);
    let opening = crew.begin_to_open(&[SPARE], &|log| log.learner())?;
    if is_replaced {
        crew.wait("kept: a copy does not open with less than it has shown", 2 * WATCH, &opening)?;
        VOTERS.into_iter().for_each(|node| crew.cuts(node, false));
    }
    crew.have_opened(&[SPARE], &opening)?;
    crew.equal("kept: a copy opens with all that it has shown", crew.log(SPARE).last(), shown)?;
    VOTERS.into_iter().for_each(|node| crew.folder(node, RECORDS).go_on());
    crew.cuts(SPARE, false);
    let position = crew.succeeds("available: a record is confirmed", &call)?;
    crew.confirms(Kind::Marked, record, position)
}
