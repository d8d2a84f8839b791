//! A member has fallen behind, and catches up: what its readers get then.

use std::sync::mpsc::channel;

use super::LEAPT;
use super::crew::{ALL, Crew, KEEP, Outcome, SPARE, VOTERS, WATCH};
use super::tally::{Kind, OLD, Tally};
use crate::sometimes;

/// It keeps what it had before each gap, not only before the last one.
pub(super) fn archive(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.keep = ALL;
    crew.open(&[SPARE])?;
    let mut due = Vec::new();
    for _ in 0..3 {
        due.push((crew.appends(SPARE, Kind::Plain, 0)?, true));
        // Its disk calls that committed by then.
        crew.appends(SPARE, Kind::Plain, 0)?;
        crew.stops(SPARE)?;
        crew.world.run_for(WATCH)?;
        due.push((crew.appends(1, Kind::Plain, 0)?, false));
        crew.trim(&VOTERS)?;
        crew.open(&[SPARE])?;
        crew.latest(SPARE)?;
        for &(position, was_shown) in &due {
            let is_there = crew.finds(SPARE, position)?;
            crew.equal(&format!("kept: whether an archive has record {position}"), is_there, was_shown)?;
        }
    }
    Ok(())
}

/// The snapshot ends with the last record, so no later one wakes the watch.
pub(super) fn watched(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    let log = crew.log(3);
    let state = crew.does(3, "state: it opens", async move { log.fold::<Tally<OLD>>().await })?;
    let (mut watch, (sender, answers)) = (state.watch(|it| it.applied.len()), channel());
    drop(crew.begins(3, async move {
        while let Ok(count) = watch.next().await {
            _ = sender.send(count);
        }
    }));
    crew.cuts(3, true);
    crew.world.run_for(WATCH)?;
    crew.floods(1)?;
    let missed = crew.appends(1, Kind::Plain, 0)?;
    crew.trim(&[1, 2])?;
    // It is large enough to make a snapshot due by itself.
    let last = crew.appends(1, Kind::Plain, KEEP as usize)?;
    crew.world.run_for(WATCH)?;
    crew.cuts(3, false);
    crew.shows(3, "healed: a member catches up", 8 * WATCH, &|it| it.committed >= last)?;
    crew.world.run_for(WATCH)?;
    let is_there = crew.finds(3, missed)?;
    sometimes!(LEAPT, !is_there);
    crew.equal("rest: a watch has counted all records", answers.try_iter().last(), Some(crew.records.len()))
}
