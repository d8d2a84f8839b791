//! Who leads, where the settings or the disks make that hard.

use net_sdk::rt;

use super::crew::{ALL, Crew, KEEP, Outcome, PATIENCE, RECORDS, SPARE, VOTERS, WATCH};
use super::orders::Order;
use super::tally::Kind;
use crate::LinkConfig;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// The leader dies, and no election ends within the time that was set.
pub(super) fn hurried(crew: &mut Crew) -> Outcome {
    let (most, disk, way) = crew.case([(300, 120, 120), (20, 60, 1)]);
    crew.open_as(&VOTERS, &|log| log.timeouts(ms(most / 2), ms(most)))?;
    crew.elects(1)?;
    VOTERS.into_iter().for_each(|node| crew.folder(node, RECORDS).worsen(0, &DiskFault::Slow(ms(disk))));
    crew.world.set_links(2, 3, &LinkConfig::delay(ms(way)));
    crew.appends(2, Kind::Plain, 0)?;
    crew.kills(1);
    crew.appends(2, Kind::Plain, 0).map(drop)
}

/// The log takes more than the disk of its leader does, and less than those of the others.
pub(super) fn slow(crew: &mut Crew) -> Outcome {
    crew.keep = 16 * KEEP;
    crew.open(&VOTERS)?;
    let before = crew.status(1)?;
    let mut nodes = VOTERS;
    nodes.sort_by_key(|node| before.leader != Some(crew.id(*node)));
    let [leader, writer, _] = nodes;
    crew.folder(leader, RECORDS).worsen(0, &DiskFault::Slow(ms(300)));
    // So it knows its disk to be slow, and does not take that for hanging.
    (0..3).try_for_each(|_| crew.appends(leader, Kind::Plain, 0).map(drop))?;
    for _ in 0..200 {
        if crew.status(writer)?.leader.is_some_and(|now| Some(now) != before.leader) {
            return crew.appends(writer, Kind::Plain, 0).map(drop);
        }
        drop(crew.begins_to_append(writer, Kind::Plain.record(300_000)));
        crew.world.run_for(ms(100))?;
    }
    crew.holds("slow: a leader hands over whose disk holds the log back", false)
}

/// A program says it each second, as one does that keeps all settings as they should be.
pub(super) fn preferred(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    let (node, id) = (crew.case([1, 3]), crew.id(2));
    for _ in 0..8 {
        let log = crew.log(node);
        crew.does(node, "asked: a voter is preferred", async move { log.prefer(id).await })?;
        crew.world.run_for(WATCH / 4)?;
    }
    crew.shows(node, "asked: the preferred voter leads", ms(0), &|it| it.leader == Some(id))
}

/// The log rests, so nothing is written. Only the voter that comes back needs that disk.
pub(super) fn unread(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.stops(3)?;
    (0..3).try_for_each(|_| crew.appends(1, Kind::Plain, 0).map(drop))?;
    // Now it has them only on its disk.
    crew.closes(1)?;
    crew.open(&[1])?;
    crew.elects(1)?;
    if crew.case([false, true]) {
        let (log, id) = (crew.log(1), crew.id(1));
        crew.does(1, "asked: a voter is preferred", async move { log.prefer(id).await })?;
    }
    crew.world.run_for(WATCH)?;
    crew.folder(1, RECORDS).stall();
    crew.open(&[3])?;
    crew.appends(3, Kind::Plain, 0)?;
    crew.folder(1, RECORDS).go_on();
    crew.has_all(3)
}

/// Each commit takes longer than a leader is to wait for it. They wait longer in the end, and from then on.
pub(super) fn impatient(crew: &mut Crew) -> Outcome {
    let nodes = &VOTERS[..crew.case([1, 3])];
    crew.open_as(nodes, &|log| log.replicas(nodes.len()).timeouts(ms(150), ms(300)))?;
    nodes.iter().for_each(|node| crew.folder(*node, RECORDS).worsen(0, &DiskFault::Slow(ms(700))));
    crew.appends(1, Kind::Plain, 0)?;
    let before = crew.status(1)?.term;
    (0..4).try_for_each(|_| crew.appends(1, Kind::Plain, 0).map(drop))?;
    let terms = crew.status(1)?.term - before;
    crew.holds(
        &format!("available: four more records take few elections, and have taken {terms}"),
        terms <= 8,
    )
}

/// The majority needs a slow disk. Whoever has a fast one loses its patience before the votes are written: the old leader, or its successor too.
pub(super) fn uneven(crew: &mut Crew) -> Outcome {
    let nodes = [1, 2, 3, 4, 5];
    crew.open_as(&nodes, &|log| log.replicas(5))?;
    crew.elects(1)?;
    let (fast, disk) = crew.case([(1, 450), (2, 400)]);
    nodes[fast..].iter().for_each(|node| crew.folder(*node, RECORDS).worsen(0, &DiskFault::Slow(ms(disk))));
    (0..5).try_for_each(|_| crew.appends(1, Kind::Plain, 0).map(drop))?;
    let before = crew.status(1)?.term;
    for node in [2, 1] {
        crew.elects(node)?;
        crew.appends(1, Kind::Plain, 0)?;
    }
    let terms = crew.status(1)?.term - before;
    crew.holds(&format!("asked: two hand-overs take few elections, and have taken {terms}"), terms <= 12)
}

/// The time of a hand-over is enough for one commit of the preferred voter, and not for a second one with its vote. Then the vote of the
/// next one takes longer than an election does, though its disk was fast so far.
pub(super) fn slow_successor(crew: &mut Crew) -> Outcome {
    let (least, disk) = crew.case([(450, 150), (150, 50)]);
    crew.open_as(&VOTERS, &|log| log.timeouts(ms(least), ms(16_000)))?;
    crew.elects(1)?;
    crew.folder(2, RECORDS).worsen(0, &DiskFault::Slow(ms(disk)));
    let (log, id, before) = (crew.log(1), crew.id(2), crew.status(1)?.term);
    crew.does(1, "asked: a voter is preferred", async move { log.prefer(id).await })?;
    let end = crew.world.now() + 6 * WATCH;
    while crew.world.now() < end && crew.status(1)?.leader != Some(id) {
        crew.appends(1, Kind::Plain, 0)?;
        crew.world.run_for(ms(disk))?;
    }
    // It may have lagged by more than a hand-over each time.
    crew.shows(1, "asked: the preferred voter leads", PATIENCE, &|it| it.leader == Some(id))?;
    let after = crew.status(1)?.term;
    crew.equal("asked: one election gives it the lead", after, before + 1)?;
    crew.folder(2, RECORDS).mend(0);
    crew.world.run_for(WATCH)?;
    let before = crew.status(3)?.term;
    crew.folder(3, RECORDS).delay_next(ms(crew.rng.range(600, 900)));
    crew.elects(3)?;
    let after = crew.status(3)?.term;
    crew.equal("asked: one election gives the next one the lead", after, before + 1)
}

/// The leader dies as all disks turn slow. So others stand while the first candidate still writes its vote, and the voters hear several.
pub(super) fn split(crew: &mut Crew) -> Outcome {
    let nodes = [1, 2, 3, 4, 5];
    crew.open_as(&nodes, &|log| log.replicas(5))?;
    for leader in [1, 2, 3] {
        crew.elects(leader)?;
        crew.appends(leader, Kind::Plain, 0)?;
        crew.world.run_for(WATCH / 4)?;
        for node in nodes.into_iter().filter(|node| *node != leader) {
            let time = ms(crew.rng.range(1_000, 3_000));
            crew.folder(node, RECORDS).delay_next(time);
        }
        crew.kills(leader);
        crew.appends(5, Kind::Plain, 0)?;
        crew.open(&[leader])?;
    }
    nodes.into_iter().try_for_each(|node| crew.has_all(node))
}

/// As [`slow`], but somebody has asked for that leader.
pub(super) fn slow_and_chosen(crew: &mut Crew) -> Outcome {
    crew.found(16 * KEEP)?;
    crew.elects(2)?;
    let (log, id) = (crew.log(1), crew.id(1));
    if crew.case([false, true]) {
        crew.does(1, "asked: a voter is preferred", async move { log.prefer(id).await })?;
        crew.shows(1, "asked: the preferred voter leads", 2 * WATCH, &|it| it.leader == Some(id))?;
    } else {
        crew.elects(1)?;
    }
    // The first slow commit takes 0.9 s. Behind the end of another one it would count as hanging.
    crew.world.run_for(WATCH / 2)?;
    crew.folder(1, RECORDS).worsen(0, &DiskFault::Slow(ms(300)));
    (0..3).try_for_each(|_| crew.appends(1, Kind::Plain, 0).map(drop))?;
    for _ in 0..120 {
        let leader = crew.status(2)?.leader;
        crew.equal("asked: a chosen leader stays though its disk is slow", leader, Some(id))?;
        drop(crew.begins_to_append(2, Kind::Plain.record(300_000)));
        crew.world.run_for(ms(100))?;
    }
    Ok(())
}

/// The leader takes records again, and does not wait for the call to be given up. That ends when the successor is well.
pub(super) fn abandoned(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    let hangs = crew.case([true, false]);
    if hangs {
        crew.folder(2, RECORDS).stall();
    } else {
        crew.cuts(2, true);
    }
    // So it lacks a record, and nobody knows yet why.
    crew.appends(1, Kind::Plain, 0)?;
    let (log, id, term) = (crew.log(1), crew.id(2), crew.status(1)?.term);
    let call = [crew.has_begun(1, async move { log.elect(id).await })?];
    crew.wait("asked: no voter is elected that lacks records", WATCH / 16, &call)?;
    crew.patience = WATCH;
    for node in [1, 3, 1, 3] {
        crew.appends(node, Kind::Plain, 0)?;
        crew.wait("asked: no voter is elected that lacks records", WATCH / 4, &call)?;
    }
    crew.shows(3, "calm: a hand-over that fails ends no term", ms(0), &|it| it.term == term)?;
    if hangs {
        crew.folder(2, RECORDS).go_on();
    } else {
        crew.cuts(2, false);
    }
    crew.patience = PATIENCE;
    crew.succeeds("asked: a voter is elected that has caught up", &call[0])?;
    crew.has_all(2)
}

/// The leader goes on talking to a successor that writes its vote, as it checks for a reader. That ends no term.
pub(super) fn disturbed(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    let disk = crew.case([100, 300]);
    crew.folder(2, RECORDS).worsen(0, &DiskFault::Slow(ms(disk)));
    (0..3).try_for_each(|_| crew.appends(2, Kind::Plain, 0).map(drop))?;
    crew.world.run_for(WATCH)?;
    let (log, term) = (crew.log(3), crew.status(1)?.term);
    let _reader = crew.begins(3, async move {
        while log.latest().await.is_ok() {
            rt::sleep(ms(50)).await;
        }
    });
    crew.elects(2)?;
    let after = crew.status(2)?.term;
    crew.equal("asked: one election gives it the lead", after, term + 1)
}

/// The disk of a successor hangs as it writes its vote. It follows the next leader, answers for reads, and keeps no new member out.
pub(super) fn hung_successor(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.trim(&VOTERS)?;
    crew.world.run_for(WATCH)?;
    crew.folder(2, RECORDS).stall();
    let (log, id) = (crew.log(1), crew.id(2));
    let gives_up = crew.has_begun(1, async move { _ = rt::timeout(WATCH / 2, log.elect(id)).await })?;
    // Else only the next record makes it say that the term is over.
    if crew.case([true, false]) {
        crew.world.run_for(ms(100))?;
        crew.latest(3)?;
    }
    crew.ends("error: a machine runs", &gives_up)?;
    crew.elects(1)?;
    crew.open(&[SPARE])?;
    crew.kills(3);
    crew.world.run_for(WATCH)?;
    crew.latest(1).map(drop)
}

/// A voter is cut off from the others just as it stands, so only that has the next term. A learner hears of it, and is fed all the same.
pub(super) fn stray_term(crew: &mut Crew) -> Outcome {
    crew.does_without_relays()?;
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.trim(&VOTERS)?;
    [1, 2].into_iter().for_each(|node| crew.world.link(3, node).config.cut = true);
    let (log, id, term) = (crew.log(1), crew.id(3), crew.status(1)?.term);
    crew.on(1, "error: a machine runs", async move { _ = rt::timeout(ms(100), log.elect(id)).await })?;
    crew.world.partition(&[3], &[1, 2], true);
    crew.world.run_for(WATCH)?;
    let terms = [crew.status(1)?.term, crew.status(3)?.term];
    crew.equal("error: only the successor has its term", terms, [term, term + 1])?;
    // It asks that voter for what the leader has trimmed.
    crew.keep = ALL;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    if crew.case([false, true]) {
        crew.kills(3);
    }
    crew.appends(SPARE, Kind::Plain, 0).map(drop)
}

/// A learner asks the successor for old records, and so hears of the next term while that still writes its vote.
pub(super) fn overheard(crew: &mut Crew) -> Outcome {
    let calls = crew.begin_to_open(&[2], &|log| log)?;
    crew.keep = KEEP;
    crew.open(&[1, 3])?;
    crew.have_opened(&[2], &calls)?;
    crew.elects(1)?;
    crew.keep = ALL;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.closes(SPARE)?;
    (0..2).try_for_each(|_| crew.trim(&[1, 3]))?;
    let slow = DiskFault::Slow(ms(crew.case([300, 400])));
    crew.folder(2, RECORDS).worsen(0, &slow);
    crew.world.run_for(WATCH)?;
    let (log, successor, id, term) = (crew.log(1), crew.log(2), crew.id(2), crew.status(1)?.term);
    let call = crew.begins(1, async move { log.elect(id).await });
    crew.world.eventually(PATIENCE, "asked: the successor stands", |_| successor.status().term > term)?;
    let calls = crew.begin_to_open(&[SPARE], &|log| log.learner())?;
    crew.succeeds("asked: a voter is elected", &call)?;
    let now = crew.status(2)?.term;
    crew.equal("asked: a hand-over takes one term", now, term + 1)?;
    crew.have_opened(&[SPARE], &calls)
}

/// It cannot read the oldest records, which the new voters need. Only those that are to lose their votes have trimmed them.
pub(super) fn relieved(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.closes(1)?;
    crew.open_as(&[1], &|log| log.keep(ALL))?;
    crew.trim(&[2, 3])?;
    crew.latest(1)?;
    // Else it would find them in memory.
    crew.closes(1)?;
    crew.open_as(&[1], &|log| log.keep(ALL))?;
    crew.elects(1)?;
    crew.folder(1, RECORDS).fail_reads(crew.files(1, RECORDS, "0").into_iter().take(1).collect());
    let voters = crew.case([&[SPARE][..], &[1, SPARE]]);
    let call = Order::Members(voters.into()).begins(crew, 2, false)?;
    crew.world.run_for(WATCH / 4)?;
    crew.open(&[SPARE])?;
    crew.succeeds("asked: new voters get their votes", &call)
}

/// Two members keep asking for them. Records wait for each of them once.
pub(super) fn two_in_vain(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1, 2, 3, 4, 5], &|log| log.replicas(5))?;
    crew.elects(1)?;
    [4, 5].into_iter().for_each(|node| crew.world.starve(node, Some("net log")));
    crew.appends(1, Kind::Plain, 0)?;
    let _calls = crew.case([[(2, 4), (3, 5)], [(1, 4), (2, 5)]]).map(|(at, node)| {
        let (log, id) = (crew.log(at), crew.id(node));
        crew.begins(at, async move { log.elect(id).await })
    });
    crew.world.run_for(WATCH)?;
    for _ in 0..40 {
        let before = crew.world.now();
        crew.appends(1, Kind::Plain, 0)?;
        crew.holds(
            "available: no record waits for a hand-over in vain",
            crew.world.now() < before + ms(400),
        )?;
        crew.world.run_for(ms(250))?;
    }
    Ok(())
}

/// A voter still writes its vote when the next term begins, whose candidate it does not hear. It owes nobody a vote in that one.
pub(super) fn vote_overtaken(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.appends(3, Kind::Plain, 0)?;
    crew.world.run_for(WATCH / 4)?;
    crew.folder(3, RECORDS).stall();
    crew.elects(2)?;
    crew.world.link(1, 3).config.cut = true;
    crew.elects(1)?;
    let time = crew.case([ms(50), WATCH / 4]);
    crew.world.run_for(time)?;
    crew.folder(3, RECORDS).go_on();
    crew.world.run_for(WATCH / 4)?;
    crew.cuts(3, false);
    crew.appends(3, Kind::Plain, 0).map(drop)
}
