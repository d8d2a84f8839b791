//! Questions for the latest. They take a majority, but no disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use net_sdk::log::{LogError, Stall};
use net_sdk::rt;

use super::crew::{ALL, Crew, KEEP, Outcome, PATIENCE, RECORDS, SPARE, VOTERS, WATCH};
use super::tally::Kind;
use crate::LinkConfig;
use crate::grammar::replicas::chatter::CALLS;
use crate::grammar::work::ms;
use crate::sometimes;

/// Else that drill has missed its moment.
pub(super) const OLD_ECHO: &str = "a leader that is replaced gets the answers to an earlier question";
/// So many ask at each member, and each so often.
const CALLERS: usize = 3;
const QUESTIONS: usize = 40;

/// It is more patient than the others, and still has a learner.
pub(super) fn deposed(crew: &mut Crew) -> Outcome {
    let openings =
        [crew.begin_to_open(&[1], &|log| log.silence(5 * WATCH))?, crew.begin_to_open(&[2, 3], &|log| log)?];
    crew.have_opened(&VOTERS, &Vec::from_iter(openings.into_iter().flatten()))?;
    crew.open(&[SPARE])?;
    crew.elects(1)?;
    let node = crew.case([1, SPARE]);
    crew.latest(node)?;
    crew.world.partition(&[1, SPARE], &[0, 2, 3], true);
    let (last, log) = (crew.appends(2, Kind::Plain, 0)?, crew.log(node));
    let leader = crew.status(node)?.leader;
    crew.equal("busy: nothing changes within the `silence`", leader, Some(crew.id(1)))?;
    let calls = [crew.begins(node, async move { log.latest().await })];
    crew.wait("linearizable: the latest takes a majority", WATCH, &calls)?;
    crew.world.partition(&[1, SPARE], &[0, 2, 3], false);
    let latest = crew.succeeds("latest: a member gets it", &calls[0])?;
    crew.equal("linearizable: the latest is what was confirmed before", latest, last)
}

/// As by a health check. Records for so many questions would take more than the log keeps.
pub(super) fn resting(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    let node = crew.case([1, 2]);
    let last = crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    let (log, before) = (crew.log(node), VOTERS.map(|node| crew.world.disk_operations(node)));
    crew.world.note(node, CALLS, 500);
    let found = crew.does(node, "latest: a member gets it", async move {
        for _ in 0..500 {
            log.latest().await?;
        }
        log.latest().await
    })?;
    crew.equal("linearizable: the latest is what was confirmed before", found, last)?;
    crew.equal("latest: it takes no disk", VOTERS.map(|node| crew.world.disk_operations(node)), before)?;
    VOTERS.into_iter().try_for_each(|node| crew.has_all(node))
}

/// The disks of both followers hang.
pub(super) fn blocked(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    let last = crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    [2, 3].into_iter().for_each(|node| crew.folder(node, RECORDS).stall());
    let receipt = crew.begins_to_append(2, Kind::Plain.record(0));
    crew.shows(1, "shown: too few voters can write", WATCH, &|it| it.stall() == Some(Stall::Blocked))?;
    let node = crew.case([1, 3]);
    let latest = crew.latest(node)?;
    crew.equal("linearizable: the latest is what was confirmed before", latest, last)?;
    let log = crew.log(2);
    let calls = [crew.begins(2, async move { log.latest().await })];
    crew.wait("latest: it waits for what its node has appended", WATCH, &calls)?;
    [2, 3].into_iter().for_each(|node| crew.folder(node, RECORDS).go_on());
    let own = crew.succeeds("available: a record is confirmed", &receipt)?;
    let latest = crew.succeeds("latest: a member gets it", &calls[0])?;
    crew.equal("latest: it has what its node has appended", latest, own)
}

/// The leader waits for the only other voter that is there. One of the two starts again.
pub(super) fn lost(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.elects(1)?;
    crew.kills(3);
    let (last, log) = (crew.appends(1, Kind::Plain, 0)?, crew.log(SPARE));
    crew.cuts(2, true);
    let calls = [crew.begins(SPARE, async move { log.latest().await })];
    crew.wait("linearizable: a learner makes no majority", ms(200), &calls)?;
    let node = crew.case([1, 2]);
    crew.stops(node)?;
    crew.cuts(2, false);
    crew.open(&[node])?;
    let latest = crew.succeeds("latest: a member gets it", &calls[0])?;
    crew.equal("linearizable: the latest is what was confirmed before", latest, last)
}

/// Most come while the question of another one is under way, and after a record that its answer does not have. Only one member appends: each
/// waits for its own records, and so would get the others, too.
pub(super) fn shared(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.elects(1)?;
    // Its answers are on their way for long.
    crew.world.set_links(1, SPARE, &LinkConfig::delay(ms(30)));
    crew.case([[1, 2], [2, 1]]).into_iter().try_for_each(|writer| ask_beside(crew, writer))
}

fn ask_beside(crew: &mut Crew, writer: u32) -> Outcome {
    let confirmed = Arc::new(AtomicU64::new(0));
    let mut calls = Vec::new();
    for node in [1, 2, 3, SPARE].repeat(CALLERS) {
        let (log, confirmed) = (crew.log(node), confirmed.clone());
        let pauses = [(); QUESTIONS].map(|()| ms(crew.rng.below(30)));
        let call = crew.begins(node, async move {
            for pause in pauses {
                rt::sleep(pause).await;
                let before = confirmed.load(Ordering::Relaxed);
                let last = match node == writer {
                    true => log.append(Kind::Plain.record(0))?.await?,
                    false => log.latest().await?,
                };
                if last < before {
                    return Ok(Some((last, before)));
                }
                confirmed.fetch_max(last, Ordering::Relaxed);
            }
            Ok::<_, LogError>(None)
        });
        calls.push((node, call));
    }
    for (node, call) in calls {
        if let Some((last, before)) = crew.succeeds("latest: each caller gets it", &call)? {
            let rule = format!("linearizable: the latest at {node} is what was confirmed before");
            return crew.equal(&rule, last, before);
        }
    }
    Ok(())
}

/// A voter that has elected the next leader loses its copy, and then meets only the old one.
pub(super) fn wiped(crew: &mut Crew) -> Outcome {
    let openings =
        [crew.begin_to_open(&[1], &|log| log.silence(7 * WATCH))?, crew.begin_to_open(&[2, 3], &|log| log)?];
    crew.have_opened(&VOTERS, &Vec::from_iter(openings.into_iter().flatten()))?;
    crew.elects(1)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.cuts(1, true);
    let last = crew.appends(3, Kind::Plain, 0)?;
    crew.closes(2)?;
    crew.wipes(2);
    crew.cuts(1, false);
    crew.cuts(3, true);
    let _opening = crew.begin_to_open(&[2], &|log| log)?;
    let log = crew.log(1);
    let calls = [crew.begins(1, async move { log.latest().await })];
    crew.wait("linearizable: a new copy makes no majority for the latest", 3 * WATCH, &calls)?;
    crew.holds("linearizable: it lacks a confirmed record", crew.log(1).last() < last)
}

/// The answers to an earlier question are on their way while the leader is replaced. They say nothing about one that comes after that.
pub(super) fn overtaken(crew: &mut Crew) -> Outcome {
    crew.does_without_relays()?;
    let openings =
        [crew.begin_to_open(&[1], &|log| log.silence(5 * WATCH))?, crew.begin_to_open(&[2, 3], &|log| log)?];
    crew.have_opened(&VOTERS, &Vec::from_iter(openings.into_iter().flatten()))?;
    crew.open(&[SPARE])?;
    crew.elects(1)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    let [first, second] = crew.case([[1, SPARE], [SPARE, 1]]).map(|node| (node, crew.log(node)));
    [2, 3].into_iter().for_each(|node| crew.world.link(node, 1).config.delay = WATCH);
    let early = crew.has_begun(first.0, async move { first.1.latest().await })?;
    crew.world.run_for(WATCH / 16)?;
    crew.world.partition(&[1, SPARE], &[0, 2, 3], true);
    let last = crew.appends(2, Kind::Plain, 0)?;
    let calls = [crew.has_begun(second.0, async move { second.1.latest().await })?];
    let is_waiting = early.try_recv().is_err();
    crew.wait("linearizable: the latest takes a majority that has answered since", WATCH, &calls)?;
    sometimes!(OLD_ECHO, is_waiting && early.try_recv().is_ok());
    [2, 3].into_iter().for_each(|node| crew.world.link(node, 1).config.delay = ms(5));
    crew.world.partition(&[1, SPARE], &[0, 2, 3], false);
    let latest = crew.succeeds("latest: a member gets it", &calls[0])?;
    crew.equal("linearizable: the latest is what was confirmed before", latest, last)
}

/// A leader has written the list in which it has no vote, and hears no more of those that have committed it. With itself it would have a
/// majority of that list, and so have they without it.
pub(super) fn leaving(crew: &mut Crew) -> Outcome {
    let (with, others): (&[u32], &[u32]) = crew.case([(&[1][..], &[2][..]), (&[1, 2], &[3, SPARE])]);
    let all = [with, others].concat();
    crew.does_without_relays()?;
    let count = all.len();
    let patient = crew.begin_to_open(with, &|log| log.replicas(count).silence(5 * WATCH))?;
    let openings = [patient, crew.begin_to_open(others, &|log| log.replicas(count))?];
    crew.have_opened(&all, &Vec::from_iter(openings.into_iter().flatten()))?;
    crew.elects(1)?;
    crew.appends(1, Kind::Plain, 0)?;
    let (asker, log) = (crew.log(others[0]), crew.log(1));
    let ids = Vec::from_iter(all[1..].iter().map(|node| crew.id(*node)));
    let _change = crew.begins(others[0], async move { asker.members(ids).await });
    let has_list = |_: &_| log.status().voters().count() < count;
    crew.world.eventually(PATIENCE, "asked: that the voters change", has_list)?;
    others.iter().for_each(|node| crew.world.link(*node, 1).config.cut = true);
    crew.world.run_for(WATCH / 16)?;
    crew.world.partition(with, others, true);
    let last = crew.appends(others[0], Kind::Plain, 0)?;
    let leader = crew.status(1)?.leader;
    crew.equal("busy: nothing changes within the `silence`", leader, Some(crew.id(1)))?;
    let calls = [crew.begins(1, async move { log.latest().await })];
    crew.wait("linearizable: a leader without a vote makes no majority for the latest", WATCH, &calls)?;
    crew.world.partition(with, others, false);
    let latest = crew.succeeds("latest: a member gets it", &calls[0])?;
    crew.equal("linearizable: the latest is what was confirmed before", latest, last)
}

/// Each follower in its turn loses a CHECK with its lane, and is then needed for a majority. The term stays.
pub(super) fn unchecked(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    let (last, asks) = (crew.appends(1, Kind::Plain, 0)?, crew.case([1, SPARE]));
    crew.open(&[SPARE])?;
    for node in [2, 3, 2] {
        crew.cuts(node, true);
        let latest = crew.latest(asks)?;
        crew.equal("linearizable: the latest is what was confirmed before", latest, last)?;
        crew.kills(node);
        crew.cuts(node, false);
        crew.open(&[node])?;
        crew.world.run_for(WATCH)?;
    }
    Ok(())
}
