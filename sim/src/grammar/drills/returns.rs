//! A member has fallen behind, and catches up: what its readers get then.

use std::sync::mpsc::channel;

use net_sdk::fold::FoldError;
use net_sdk::rt;

use super::LEAPT;
use super::crew::{ALL, Crew, DESK, KEEP, Outcome, PATIENCE, RECORDS, SPARE, STATE, VOTERS, WATCH};
use super::tally::{Kind, LENIENT, OLD, Tally};
use crate::LinkConfig;
use crate::grammar::work::ms;
use crate::plan::DiskFault;
use crate::sometimes;
use crate::world::World;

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

/// A write ends behind all that the next leader has. It makes none of those records durable, whether it is still under way or over.
pub(super) fn replaced(crew: &mut Crew) -> Outcome {
    let keep = crew.case([ALL, KEEP]);
    crew.found(keep)?;
    [false, true].into_iter().try_for_each(|is_written| replaces(crew, is_written))
}

fn replaces(crew: &mut Crew, is_written: bool) -> Outcome {
    crew.elects(1)?;
    crew.appends(1, Kind::Plain, 0)?;
    let (log, disk, term) = (crew.log(1), crew.folder(1, RECORDS), crew.status(1)?.term);
    crew.cuts(1, true);
    if !is_written {
        disk.stall();
    }
    let records = vec![Kind::Plain.record(0); crew.rng.range(50, 200) as usize];
    let receipt = crew.begins(1, async move { log.append_all(&records)?.await });
    crew.world.run_for(WATCH / 2)?;
    disk.stall();
    let last = crew.appends(2, Kind::Plain, 0)?;
    crew.cuts(1, false);
    crew.shows(1, "healed: an old leader hears the next one", PATIENCE, &|it| {
        it.term > term && it.leader.is_some()
    })?;
    crew.world.run_for(WATCH / 8)?;
    disk.worsen(0, &DiskFault::Slow(ms(50)));
    disk.go_on();
    for _ in 0..20 {
        crew.appends(2, Kind::Plain, 0)?;
        crew.world.run_for(ms(50))?;
    }
    disk.mend(0);
    let position = crew.succeeds("available: records that were replaced are confirmed", &receipt)?;
    crew.holds("same: they stand behind those of the next leader", position > last)?;
    crew.has_all(1)
}

/// It reads up to the gap, and goes on from a snapshot, also if it could miss records.
pub(super) fn across_gap(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.keep = ALL;
    crew.open(&[SPARE])?;
    (0..3).try_for_each(|_| crew.appends(SPARE, Kind::Plain, 0).map(drop))?;
    crew.stops(SPARE)?;
    crew.world.run_for(WATCH)?;
    crew.trim(&VOTERS)?;
    crew.open(&[SPARE])?;
    let program = crew.case([LENIENT, OLD]);
    // Only now and then does the log answer so soon that the state gets the gap together with the records before it.
    for _ in 0..8 {
        crew.compute(&[SPARE], program)?;
        crew.agree(&[SPARE], &[])?;
        crew.rests(SPARE)?;
        crew.removes(SPARE, STATE, "");
    }
    Ok(())
}

/// It has written more records behind a cut than the others have come to, so the base lies amid one of its calls. That is in the log once, or not at all.
pub(super) fn beyond_base(crew: &mut Crew) -> Outcome {
    const COUNT: usize = 300;
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&VOTERS, OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.cuts(1, true);
    let (log, records) = (crew.log(1), vec![Kind::Plain.record(0); COUNT]);
    let receipt = crew.begins(1, async move { log.append_all(&records)?.await });
    crew.world.run_for(WATCH)?;
    crew.trim(&[2, 3])?;
    let restarts = crew.case([false, true]);
    if restarts {
        crew.kills(1);
    }
    crew.cuts(1, false);
    if restarts {
        crew.install(&[1], OLD)?;
    } else if let Ok(last) = crew.ends("available: a receipt comes", &receipt)? {
        crew.records.extend((last + 1 - COUNT as u64..=last).map(|position| (position, Kind::Plain)));
    }
    // Nobody else has had them. After `Unsure` they are not submitted again.
    crew.appends(1, Kind::Plain, 0)?;
    crew.agree(&VOTERS, &[])
}

/// It sees no tags, and its copy names nobody who leads: the voters have changed, or its first opening was given up before it had a list.
pub(super) fn loner(crew: &mut Crew) -> Outcome {
    const LONER: u32 = 5;
    let connects = |crew: &mut Crew, to: u32| {
        let (mesh, other) = (crew.mesh(LONER)?, crew.mesh(to)?);
        let ticket = crew.on(to, "error: a machine runs", async move { other.ticket() })?;
        crew.does(LONER, "error: a node connects", async move { mesh.connect(ticket).await })
    };
    crew.loner = Some(LONER);
    crew.found(ALL)?;
    crew.appends(1, Kind::Plain, 0)?;
    let _peers = VOTERS.into_iter().map(|node| connects(crew, node)).collect::<Outcome<Vec<_>>>()?;
    if crew.case(["the voters change", "it has no list"]) == "the voters change" {
        crew.open_as(&[LONER], &|log| log.learner())?;
        crew.closes(LONER)?;
        crew.open(&[SPARE])?;
        crew.names(&[SPARE, 1, 2])?;
        crew.elects(SPARE)?;
    } else {
        [2, 3].into_iter().try_for_each(|node| crew.closes(node))?;
        let call = crew.builder(LONER)?.nearby();
        crew.fails(LONER, "opened: not without a leader", async { rt::timeout(WATCH, call).await }, |_| {
            true
        })?;
        crew.open(&[2, 3])?;
    }
    let calls = crew.begin_to_open(&[LONER], &|log| log.learner())?;
    crew.world.run_for(WATCH)?;
    let _late = connects(crew, SPARE)?;
    crew.have_opened(&[LONER], &calls)?;
    crew.latest(LONER)?;
    crew.has_all(LONER)
}

/// A member is away for a few terms, when the log has had more than a lineage remembers.
pub(super) fn many_terms(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    (0..70).try_for_each(|turn| crew.elects(1 + turn % 2))?;
    crew.appends(3, Kind::Plain, 0)?;
    crew.stops(3)?;
    (0..4).try_for_each(|turn| crew.elects(1 + turn % 2))?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.open(&[3])?;
    crew.appends(3, Kind::Plain, 0)?;
    for node in VOTERS {
        let strangers = crew.status(node)?.strangers;
        crew.equal("one: copies of one history are no strangers", strangers, Vec::new())?;
    }
    crew.has_all(3)
}

/// The disk of an old leader still writes a record when the next one replaces it. So the last commit before the new file has its newest marks.
pub(super) fn empty_replacement(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.elects(1)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.world.partition(&[1, SPARE], &[DESK, 2, 3], true);
    [1, SPARE].into_iter().for_each(|node| crew.folder(node, RECORDS).stall());
    let _receipt = crew.begins_to_append(1, Kind::Marked.record(0));
    crew.appends(2, Kind::Plain, 0)?;
    crew.cuts(1, false);
    crew.world.run_for(2 * WATCH)?;
    let folder = crew.folder(1, RECORDS);
    let before = crew.files(1, RECORDS, "0");
    folder.go_on();
    let is_replaced: &mut dyn FnMut(&World) -> bool =
        &mut |_| folder.names().iter().any(|name| name.starts_with('0') && !before.contains(name));
    crew.world.eventually(PATIENCE, "healed: records are replaced", is_replaced)?;
    // The rule *outage* has looked at it by then.
    crew.world.run_for(WATCH)
}

/// A leader that is cut off writes an append with a name, and dies. When it is back, that is replaced. It stays aside only if no other
/// member has appended it under that name meanwhile: else its program would append it once more.
pub(super) fn named_aside(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.appends(1, Kind::Plain, 0)?;
    let (log, record) = (crew.log(1), Kind::Marked.record(0));
    let name = crew.on(1, "error: a machine runs", async move { log.append_name() })?;
    let append = |crew: &Crew, node| {
        let log = crew.log(node);
        async move { log.append_once(name, &[Kind::Marked.record(0)]).await }
    };
    crew.cuts(1, true);
    let calls = [crew.has_begun(1, append(crew, 1))?];
    crew.wait("durable: no receipt without a majority", WATCH, &calls)?;
    crew.holds("aside: the old leader has written the record", crew.place(1, &record).is_some())?;
    crew.kills(1);
    let is_repeated = crew.case([true, false]);
    if is_repeated {
        crew.does(2, "available: an append with a name", append(crew, 2))?;
    }
    crew.appends(2, Kind::Plain, 0)?;
    crew.cuts(1, false);
    crew.open(&[1])?;
    crew.latest(1)?;
    crew.world.run_for(WATCH)?;
    let aside = Vec::from_iter(crew.log(1).aside().iter().map(|it| it.value.to_vec()));
    let due = Vec::from_iter((!is_repeated).then_some(record));
    crew.equal("aside: a record with a name is, unless it is in the log", aside, due)
}

/// Three times a leader is cut off with a learner, which appends and dies. All its records are counted, and the newest 4 MiB are there.
pub(super) fn much_aside(crew: &mut Crew) -> Outcome {
    let size = crew.case([900 << 10, 700 << 10]);
    let records = Vec::from_iter((0..6).map(|number| Kind::Marked.numbered(number, size)));
    crew.open_as(&VOTERS, &|log| log.silence(WATCH))?;
    for pair in records.chunks(2) {
        crew.open(&[SPARE])?;
        crew.world.set_links(1, SPARE, &LinkConfig::delay(ms(1)));
        crew.elects(1)?;
        crew.appends(SPARE, Kind::Plain, 0)?;
        // Until then their way may be through another node.
        crew.world.run_for(WATCH)?;
        crew.world.partition(&[1, SPARE], &[DESK, 2, 3], true);
        for record in pair {
            drop(crew.begins_to_append(SPARE, record.clone()));
            crew.world.run_for(WATCH / 16)?;
        }
        crew.world.run_for(WATCH)?;
        crew.holds("aside: the old leader has written the records", crew.place(1, &pair[1][..20]).is_some())?;
        crew.kills(SPARE);
        crew.appends(2, Kind::Plain, 0)?;
        crew.world.partition(&[1, SPARE], &[DESK, 2, 3], false);
        crew.latest(1)?;
    }
    crew.shows(1, "aside: all records are counted", WATCH, &|it| it.aside == records.len() as u64)?;
    let place = |value: &[u8]| records.iter().position(|it| it == value);
    let aside = Vec::from_iter(crew.log(1).aside().iter().map(|it| place(&it.value)));
    let newest = records.len() - (4 << 20) / size..records.len();
    crew.equal("aside: the newest 4 MiB are kept", aside, newest.map(Some).collect())
}

/// A member has missed records, and its disk is slow to take those between the base and the snapshot. A reader of its state looks all the
/// time, and never sees a record that its copy does not have yet.
pub(super) fn abreast(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    let (log, slow) = (crew.log(3), crew.case([50, 150]));
    let fold = crew.does(3, "state: it opens", async move { log.fold::<Tally<OLD>>().await })?;
    for _ in 0..3 {
        crew.cuts(3, true);
        (0..2).try_for_each(|_| crew.trim(&[1, 2]))?;
        let (fold, last) = (fold.clone(), crew.appends(1, Kind::Plain, 0)?);
        crew.folder(3, RECORDS).worsen(0, &DiskFault::Slow(ms(slow)));
        crew.cuts(3, false);
        let ahead = crew.does(3, "state: it goes on", async move {
            loop {
                let (applied, has) = (fold.read().await?.applied.last().copied(), fold.log().last());
                if applied > Some(has) || applied == Some(last) {
                    return Ok::<_, FoldError>(applied.filter(|it| *it > has).zip(Some(has)));
                }
                rt::sleep(ms(10)).await;
            }
        })?;
        crew.equal("state: none has a record behind the last one of its copy", ahead, None)?;
        crew.folder(3, RECORDS).mend(0);
    }
    Ok(())
}
