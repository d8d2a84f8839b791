//! What the guide names as a limit is passed while a fault lasts.

use std::time::Duration;

use net_proto::bus::mesh::Why;
use net_proto::log::MAX_RUN;
use net_proto::replica::plane::BACKLOG;
use net_sdk::log::Status;
use net_sdk::{ChannelError, FoldError, LogError};

use super::crew::{ALL, Crew, DESK, KEEP, Outcome, PATIENCE, RECORDS, SNAPSHOTS, SPARE, VOTERS, WATCH};
use super::tally::{self, APART, Kind, OLD};
use super::{LENT, events};
use crate::grammar::replicas::chatter::CALLS;
use crate::grammar::work::ms;
use crate::plan::DiskFault;
use crate::{LinkConfig, sometimes};

/// What the files with records take.
fn size(crew: &Crew, node: u32) -> u64 {
    let mut bytes = 0;
    crew.folder(node, RECORDS).find_synced(|name, file| {
        bytes += if name.starts_with('0') { file.len() as u64 } else { 0 };
        None::<()>
    });
    bytes
}

/// The leader holds on to snapshots or records for it, but only to as many as the guide says.
pub(super) fn lent(crew: &mut Crew) -> Outcome {
    const RECORD: u64 = 1 << 20;
    /// Beside that limit: the records since the last two snapshots, and files that are about to go.
    const MOST: u64 = (16 << 20) + 2 * KEEP + 6 * RECORD;
    crew.found(KEEP)?;
    crew.elects(2)?;
    let has_state = crew.case([false, true]);
    if has_state {
        crew.compute(&[1], OLD)?;
    }
    crew.cuts(3, true);
    crew.world.run_for(WATCH)?;
    crew.trim(&[1, 2])?;
    // Nothing of this leader waits in a lane, so it begins with a BASE.
    crew.elects(1)?;
    crew.cuts(3, false);
    if has_state {
        crew.folder(3, RECORDS).stall();
        crew.world.run_for(2 * WATCH)?;
    } else {
        // Records alone are not kept for a disk that hangs.
        let slow = LinkConfig { rate: Some(200_000), queue: 4 << 10, ..LinkConfig::delay(ms(1)) };
        crew.world.set_links(1, 3, &slow);
        crew.world.run_for(WATCH / 2)?;
    }
    let mut most = 0;
    for _ in 0..MOST / RECORD + 4 {
        crew.appends(1, Kind::Plain, RECORD as usize)?;
        crew.world.run_for(ms(200))?;
        most = most.max(size(crew, 1));
        crew.holds(
            &format!("room: a leader keeps up to {MOST} bytes for a member, and has {most}"),
            most <= MOST,
        )?;
    }
    sometimes!(LENT, most > MOST / 2);
    crew.world.set_links(1, 3, &LinkConfig::delay(ms(1)));
    crew.folder(3, RECORDS).go_on();
    crew.latest(3).map(drop)
}

/// A new archive waits for the old one, whose disk hangs. The leader passes that limit meanwhile, or when the first records are on their way.
pub(super) fn outrun(crew: &mut Crew) -> Outcome {
    with_archive(crew)?;
    crew.folder(3, RECORDS).stall();
    let begin = crew.world.now();
    let calls = crew.begin_to_open(&[SPARE], &|log| log.keep(ALL))?;
    crew.world.run_for(WATCH)?;
    let new = crew.id(SPARE);
    let lag = |it: &Status| it.members.iter().find(|it| it.node == new)?.lag;
    if crew.case([false, true]) {
        (0..8).try_for_each(|_| crew.appends(1, Kind::Plain, 1 << 20).map(drop))?;
        let link = &mut crew.world.link(1, SPARE).config;
        (link.rate, link.queue) = (Some(4_000_000), 64 << 10);
        crew.shows(1, "caught up: a member gets records", ms(75_000), &|it| {
            lag(it).is_some_and(|lag| lag < 8)
        })?;
    }
    for _ in 0..24 {
        crew.appends(1, Kind::Plain, 1 << 20)?;
        crew.world.run_for(ms(200))?;
    }
    crew.world.link(1, SPARE).config.rate = None;
    let left = (begin + ms(110_000)).saturating_sub(crew.world.now());
    crew.shows(1, "caught up: a member waits only once for one that hangs", left, &|it| lag(it) == Some(0))?;
    crew.have_opened(&[SPARE], &calls)
}

/// The same wait, while the lead moves more often than once a minute.
pub(super) fn led_in_turn(crew: &mut Crew) -> Outcome {
    with_archive(crew)?;
    crew.folder(3, RECORDS).stall();
    let calls = crew.begin_to_open(&[SPARE], &|log| log.keep(ALL))?;
    let time = crew.case([20_000, 40_000]);
    for leader in [2, 1].into_iter().cycle().take(80_000 / time as usize) {
        crew.world.run_for(ms(time))?;
        crew.elects(leader)?;
    }
    crew.have_opened(&[SPARE], &calls)
}

/// Voters 1 and 2 have trimmed, and 1 leads; 3 keeps everything.
fn with_archive(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.closes(3)?;
    crew.open_as(&[3], &|log| log.keep(ALL))?;
    crew.trim(&[1, 2])?;
    crew.latest(3).map(drop)
}

/// A new archive opens within this time, and has the record at that position.
fn joins(crew: &mut Crew, position: u64, limit: Duration) -> Outcome {
    let calls = crew.begin_to_open(&[SPARE], &|log| log.keep(ALL))?;
    crew.patience = limit;
    crew.have_opened(&[SPARE], &calls)?;
    let is_there = crew.finds(SPARE, position)?;
    crew.holds("kept: a new archive has the old records", is_there)
}

/// A new archive is 400 ms from the others, there and back. Each answer has one record, and a `send_buffer` nearly two. That takes some 28 s,
/// and 44 s with one answer at a time.
pub(super) fn far(crew: &mut Crew) -> Outcome {
    with_archive(crew)?;
    (DESK..SPARE).for_each(|node| crew.world.set_links(node, SPARE, &LinkConfig::delay(ms(200))));
    let first = crew.appends(3, Kind::Plain, 0)?;
    // At the archive, so that it misses none.
    (0..60).try_for_each(|_| crew.appends(3, Kind::Plain, 540 << 10).map(drop))?;
    crew.trim(&[1, 2])?;
    joins(crew, first, ms(36_000))
}

/// The two voters that trim are much nearer to each other than to the one that keeps everything. Nothing fails, but it may be cut off.
pub(super) fn further(crew: &mut Crew) -> Outcome {
    let is_cut = crew.case([false, true]);
    with_archive(crew)?;
    let first = crew.appends(3, Kind::Plain, 0)?;
    (DESK..3).for_each(|node| crew.world.set_links(node, 3, &LinkConfig::delay(ms(50))));
    crew.cuts(3, is_cut);
    crew.world.run_for(WATCH)?;
    (0..40).try_for_each(|_| crew.appends(1, Kind::Plain, 256 << 10).map(drop))?;
    crew.cuts(3, false);
    crew.latest(3)?;
    let gaps = crew.status(3)?.gaps;
    crew.equal("kept: an archive has a gap only if it was away, and says so", gaps.len(), is_cut.into())?;
    for position in Vec::from_iter(crew.records.range(first..).map(|(position, _)| *position)) {
        let (is_there, is_due) = (crew.finds(3, position)?, !gaps.iter().any(|it| it.contains(&position)));
        crew.equal("kept: it has all other records", is_there, is_due)?;
    }
    Ok(())
}

/// A voter that the majority needs appends what its link takes in 24 s, in one piece or in many.
pub(super) fn burst(crew: &mut Crew) -> Outcome {
    let count = crew.case([3, 48]);
    crew.open(&VOTERS)?;
    crew.elects(1)?;
    crew.closes(3)?;
    crew.world.link(2, 1).config =
        LinkConfig { rate: Some(1_000_000), queue: 16 << 10, ..LinkConfig::delay(ms(1)) }.into();
    let records = Vec::from_iter((0..count).map(|n| Kind::Plain.numbered(100 + n, 3_000_000 / count)));
    let calls = Vec::from_iter(records.iter().map(|record| crew.begins_to_append(2, record.clone())));
    crew.world.run_for(ms(500))?;
    crew.patience = ms(2_000);
    crew.appends(1, Kind::Plain, 0)?;
    crew.latest(1)?;
    crew.patience = PATIENCE + ms(30_000);
    for (record, call) in records.into_iter().zip(&calls) {
        let position = crew.succeeds("committed: a slow link carries all in the end", call)?;
        crew.confirms(Kind::Plain, record, position)?;
    }
    Ok(())
}

/// Its reader meets a damaged record while an archive fetches what it has missed, from the only member that has both. The link is
/// slow; or the disk of that member is, so that the answers which are due take longer than a turn.
pub(super) fn damaged_meanwhile(crew: &mut Crew) -> Outcome {
    let (size, rate, read) = crew.case([(500 << 10, Some(8_000_000), ms(0)), (1 << 20, None, ms(2_500))]);
    with_archive(crew)?;
    let link = LinkConfig { rate, queue: 128 << 10, ..LinkConfig::delay(ms(1)) };
    (DESK..SPARE).for_each(|node| crew.world.set_links(node, SPARE, &link));
    crew.open_as(&[SPARE], &|log| log.keep(ALL))?;
    let position = crew.appends(1, Kind::Marked, 0)?;
    crew.world.run_for(WATCH / 4)?;
    crew.trim(&[1, 2])?;
    crew.latest(SPARE)?;
    crew.closes(SPARE)?;
    crew.damages(SPARE, &Kind::Marked.record(0))?;
    crew.open_as(&[SPARE], &|log| log.keep(ALL))?;
    crew.cuts(SPARE, true);
    crew.world.run_for(WATCH)?;
    (0..(30 << 20) / size).try_for_each(|_| crew.appends(3, Kind::Plain, size).map(drop))?;
    crew.world.run_for(WATCH)?;
    crew.folder(3, RECORDS).worsen(0, &DiskFault::Slow(read));
    let had = crew.status(SPARE)?.committed;
    crew.cuts(SPARE, false);
    // The first four were on their way from the leader.
    crew.shows(SPARE, "caught up: the first records come", PATIENCE, &|it| it.committed > had + 7)?;
    crew.patience = 3 * WATCH + 6 * read;
    let is_there = crew.finds(SPARE, position)?;
    crew.holds("mended: a reader does not wait until its copy has caught up", is_there)
}

/// Two voters have the old records. A new archive is beside one, and would take 20 s for those from the other.
pub(super) fn nearest(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    for node in [2, 3] {
        crew.closes(node)?;
        crew.open_as(&[node], &|log| log.keep(ALL))?;
    }
    crew.elects(1)?;
    let (far, link) = (crew.case([2, 3]), LinkConfig::delay(ms(40)));
    crew.world.set_links(far, SPARE, &LinkConfig { rate: Some(4_000_000), queue: 128 << 10, ..link });
    let first = crew.appends(1, Kind::Plain, 0)?;
    for node in [2, 3].repeat(10) {
        crew.appends(node, Kind::Plain, 500 << 10)?;
    }
    crew.trim(&[1])?;
    // It goes by the round trips that it knows at that moment, and a first one may be late.
    let (mesh, near) = (crew.mesh(SPARE)?, crew.id(5 - far));
    let _peer = crew.does(SPARE, "error: a node is reached", async move { mesh.connect(near).await })?;
    crew.world.run_for(WATCH)?;
    joins(crew, first, ms(12_000))
}

/// Each record is a batch of its own, so one page of the old archive has twelve answers for the new one.
pub(super) fn small(crew: &mut Crew) -> Outcome {
    with_archive(crew)?;
    (0..12 * 512).try_for_each(|_| crew.appends(1, Kind::Plain, 0).map(drop))?;
    crew.trim(&[1, 2])?;
    crew.world.run_for(WATCH)?;
    let before = crew.world.disk_operations(3);
    crew.open_as(&[SPARE], &|log| log.keep(ALL))?;
    let used = crew.world.disk_operations(3) - before;
    crew.holds(
        &format!("work: a page is read once for a member, but that took {used} operations of the disk"),
        used < 12,
    )
}

/// With 16 members a newcomer gets only the place of a learner that is away, or of the last one if it is to vote.
pub(super) fn members(crew: &mut Crew) -> Outcome {
    const NEW: u32 = 17;
    crew.found(ALL)?;
    crew.open_as(&Vec::from_iter(SPARE..NEW), &|log| log.learner())?;
    crew.appends(1, Kind::Plain, 0)?;
    let calls = crew.begin_to_open(&[NEW], &|log| log)?;
    crew.wait("room: a log has 16 members at most", WATCH, &calls)?;
    if crew.case([true, false]) {
        crew.closes(SPARE)?;
    } else {
        crew.names(&[1, 2, NEW])?;
    }
    crew.have_opened(&[NEW], &calls)?;
    crew.appends(NEW, Kind::Plain, 0)?;
    crew.shows(1, "room: a log has 16 members", WATCH, &|it| it.members.len() == 16)?;
    crew.has_all(NEW)
}

/// They are far smaller than the bytes that may wait, and are counted. Plain records are still taken.
pub(super) fn conditions(crew: &mut Crew) -> Outcome {
    const MOST: usize = 32_768;
    crew.found(ALL)?;
    let node = crew.case([1, 2]);
    crew.elects(1)?;
    crew.cuts(node, true);
    crew.world.run_for(WATCH)?;
    let log = crew.log(node);
    let (taken, is_open) = crew.on(node, "error: a machine runs", async move {
        let taken = (0..2 * MOST).take_while(|_| log.append_if(0, "").is_ok()).count();
        (taken, log.append("").is_ok())
    })?;
    // A leader has passed the first ones on to itself.
    let is_limited = (MOST..MOST + 100).contains(&taken);
    crew.holds(&format!("room: {MOST} conditions may wait, and {taken} do"), is_limited)?;
    crew.holds("available: plain records are taken behind them", is_open)
}

/// Most of them are forgotten. A state or a channel gets the last place, and nothing else is opened; the log trims on.
pub(super) fn folds(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
    for node in VOTERS {
        let file = crew.files(node, SNAPSHOTS, "").pop().unwrap_or_default();
        let number = file.split('.').next().unwrap_or_default();
        (0..253).for_each(|n| crew.folder(node, SNAPSHOTS).put(&format!("{number}.old{n}.0.ended"), &[]));
    }
    crew.open(&VOTERS)?;
    crew.compute(&[1], OLD)?;
    let is_state = crew.case([true, false]);
    let _channel = if is_state {
        crew.compute(&[2], APART).map(|()| None)
    } else {
        events::open(crew, 2, events::MANY).map(Some)
    }?;
    crew.world.run_for(WATCH / 4)?;
    let call = crew.mesh(3)?.channel("more").on(&crew.log(3)).open();
    crew.fails(3, "room: a log takes 255 names and folds", call, |why| {
        matches!(why, ChannelError::Open { why: Why::Full, .. })
    })?;
    if !is_state {
        let call = tally::open(crew.log(3), APART);
        crew.fails(3, "room: it takes no further fold", call, |why| {
            matches!(why, FoldError::TooMany { .. })
        })?;
    }
    crew.trim(&VOTERS)?;
    crew.compute(&[3], OLD)?;
    crew.agree(&[1, 3], &[])
}

/// One to seven vote, or seven from the start; then one is exchanged, so that eight do for a moment. Each time the largest minority is away.
pub(super) fn voters(crew: &mut Crew) -> Outcome {
    let all = [1, 2, 3, 4, 5, 6, 7, 8];
    let first = crew.case([1, 7]);
    crew.open_as(&all[..first], &|log| log.replicas(first))?;
    crew.open(&all[first..])?;
    for voters in (first..=7).map(|count| &all[..count]).chain([&all[1..]]) {
        crew.names(voters)?;
        let (there, away) = voters.split_at(voters.len() / 2 + 1);
        away.iter().for_each(|node| crew.cuts(*node, true));
        crew.appends(there[0], Kind::Plain, 0)?;
        if let [first, .., last] = *there {
            crew.cuts(last, true);
            let record = crew.record(Kind::Plain, 0);
            let calls = [crew.begins_to_append(first, record.clone())];
            crew.wait("durable: no record is confirmed without a majority", WATCH / 2, &calls)?;
            crew.cuts(last, false);
            let position = crew.succeeds("available: a record is confirmed", &calls[0])?;
            crew.confirms(Kind::Plain, record, position)?;
        }
        away.iter().for_each(|node| crew.cuts(*node, false));
    }
    all.into_iter().try_for_each(|node| crew.has_all(node))
}

/// More of the smallest messages pass each lane than may wait for a log, so credit that leaks with each one would run out.
pub(super) fn soak(crew: &mut Crew) -> Outcome {
    const EACH: u64 = 500;
    crew.open_as(&[1, 2], &|log| log.replicas(2))?;
    crew.elects(1)?;
    for _ in 0..crew.case([BACKLOG / 64 / EACH, 1]) {
        let log = crew.log(2);
        crew.world.note(2, CALLS, 4 * EACH);
        crew.does(2, "latest: a member gets it, however often it has asked", async move {
            for _ in 0..EACH {
                log.latest().await?;
            }
            Ok::<_, LogError>(())
        })?;
    }
    crew.appends(2, Kind::Plain, 0).map(drop)
}

/// As many records as one call takes, one less and one more; at a member, or from a node that is none.
pub(super) fn counts(crew: &mut Crew) -> Outcome {
    let (most, is_remote) = (u64::from(MAX_RUN), crew.case([true, false]));
    crew.open_as(&[1], &|log| log.replicas(1))?;
    for count in [most - 1, most, most + 1] {
        let (before, log, remote) = (crew.appends(1, Kind::Plain, 0)?, crew.log(1), crew.remote(1)?);
        let records = vec![[7]; count as usize];
        let is_taken = if is_remote {
            crew.on(DESK, "served: a call ends", async move { remote.append_all(&records).await.is_ok() })?
        } else {
            crew.on(1, "served: a call ends", async move { log.append_all(&records)?.await })?.is_ok()
        };
        let (found, due) =
            ((is_taken, crew.latest(1)? - before), (count <= most, if count <= most { count } else { 0 }));
        crew.equal("whole: a call has all its records, or is refused", found, due)?;
    }
    Ok(())
}
