//! Records are removed while a reader, a writer or a change of the voters counts on them.

use net_sdk::log::{Entry, LogError, Refused, Stall, Start};

use super::crew::{
    ALL, Crew, DESK, KEEP, LARGE, MINUTE, Outcome, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH,
};
use super::orders::Order;
use super::tally::{Kind, OLD};
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// It has begun with the oldest record, before there was one. Whatever comes later it gets, or hears that it is lost.
pub(super) fn reader(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    let node = crew.case([1, 2]);
    let log = crew.log(node);
    let mut tail = crew.on(node, "error: a machine runs", async move { log.tail(Start::Oldest) })?;
    let first = crew.appends(1, Kind::Plain, 0)?;
    // More than a member has in memory.
    (0..12).try_for_each(|_| crew.appends(1, Kind::Plain, 512 << 10).map(drop))?;
    crew.trim(&[1, 2])?;
    let entry = crew.does(node, "kept: a reader is answered", async move { tail.next().await })?;
    let is_told = matches!(entry, Entry::Lost { positions, .. } if positions.contains(&first));
    crew.holds("lost: a reader hears of a record that came after it, and is gone", is_told)
}

/// The record waits until the member has begun behind them. Had it left before, nobody could say whether it was among them.
pub(super) fn writer(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.open(&[SPARE])?;
    crew.compute(&[1], OLD)?;
    let node = crew.case([3, SPARE]);
    crew.appends(node, Kind::Plain, 0)?;
    crew.folder(node, RECORDS).stall();
    crew.trim(&[1, 2])?;
    let log = crew.log(node);
    // At once: a moment later it has heard how far the log is committed.
    let receipt = crew.begins(node, async move {
        let mut status = log.status();
        while status.stall() != Some(Stall::Joining) {
            status = log.changed(&status).await?;
        }
        log.append(Kind::Plain.record(0))?.await
    });
    crew.folder(node, RECORDS).go_on();
    crew.succeeds("available: a record of a member that makes up for others is confirmed", &receipt).map(drop)
}

/// The new voter has lost its own. `members` says `Ok` only when the old one may go.
pub(super) fn voter(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    crew.open_as(&[1], &|log| log.replicas(1))?;
    crew.open(&[2])?;
    crew.compute(&[1], OLD)?;
    crew.trim(&[1, 2])?;
    crew.rests(1)?;
    crew.world.run_for(WATCH)?;
    crew.stops(2)?;
    crew.removes(2, SNAPSHOTS, "");
    let never_comes = crew.case([false, true]);
    let fault = if never_comes { DiskFault::Errors(1_000_000) } else { DiskFault::Slow(ms(3_000)) };
    crew.folder(1, SNAPSHOTS).worsen(0, &fault);
    crew.open(&[2])?;
    if never_comes {
        crew.patience = MINUTE + 5 * WATCH;
        let (log, id) = (crew.log(2), crew.id(2));
        let call = async move { log.members([id]).await };
        return crew.fails(2, "state: no change is done while the new voter lacks it", call, |_| true);
    }
    crew.names(&[2])?;
    crew.kills(1);
    crew.compute(&[2], OLD)?;
    crew.agree(&[2], &[])
}

/// Only the log's own records are gone, so the state needs no snapshot, and its disk takes none. It opens again when the power has failed.
pub(super) fn unseen(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    let nodes = &VOTERS[..crew.case([1, 3])];
    crew.open_as(nodes, &|log| log.replicas(nodes.len()))?;
    let first = crew.files(1, RECORDS, "0").pop();
    while crew.files(1, RECORDS, "0").first() <= first.as_ref() {
        crew.holds("room: a log that only refuses records is trimmed", crew.world.now() < ms(100_000))?;
        let log = crew.log(1);
        // Several in a row: the end of a call may be seen only at the next event, which is up to a second later.
        let refused = async move {
            for _ in 0..15 {
                _ = log.append_if(u64::MAX, "")?.await;
            }
            log.append_if(u64::MAX, "")?.await
        };
        crew.fails(1, "condition: one that cannot hold fails", refused, |why| {
            matches!(why, LogError::Refused(Refused::Changed(_)))
        })?;
    }
    crew.folder(1, STATE).resize(1);
    crew.compute(&[1], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.appends(1, Kind::Plain, 0)?;
    nodes.iter().for_each(|node| crew.kills(*node));
    crew.folder(1, STATE).resize(u64::MAX);
    crew.open(nodes)?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// The files are removed, and the state is too large for another snapshot to be due. It has one all the same when it is open.
pub(super) fn in_memory(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    crew.open_as(&[1], &|log| log.replicas(1))?;
    (0..6).try_for_each(|_| crew.appends(1, Kind::Heavy, LARGE).map(drop))?;
    crew.trim(&[1])?;
    crew.compute(&[1], OLD)?;
    let rest = crew.case([ms(0), WATCH]);
    crew.world.run_for(rest)?;
    crew.kills(1);
    crew.open(&[1])?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// The others take over a second for its last record. It is closed in good order, and keeps that record while they trim.
pub(super) fn archive(crew: &mut Crew) -> Outcome {
    crew.open_as(&VOTERS, &|log| log.keep(KEEP))?;
    crew.closes(1)?;
    crew.open(&[1])?;
    crew.elects(1)?;
    [2, 3].into_iter().for_each(|node| crew.folder(node, RECORDS).stall());
    let receipt = crew.begins_to_append(1, Kind::Plain.record(0));
    crew.world.run_for(ms(1_500))?;
    [2, 3].into_iter().for_each(|node| crew.folder(node, RECORDS).go_on());
    let last = crew.succeeds("available: a record is confirmed", &receipt)?;
    let rest = crew.case([WATCH, ms(0)]);
    crew.world.run_for(rest)?;
    if rest.is_zero() {
        crew.closes(1)?
    } else {
        crew.kills(1)
    }
    crew.trim(&[2, 3])?;
    crew.open(&[1])?;
    let is_there = crew.finds(1, last)?;
    crew.holds("kept: an archive has the last record that it has confirmed", is_there)
}

/// Only voter 1 has all records, and has closed a state without a snapshot. Member 2 has trimmed, and is stopped.
pub(super) fn begin_unmade(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1], &|log| log.replicas(1))?;
    crew.keep = KEEP;
    crew.open(&[2])?;
    crew.trim(&[2])?;
    crew.stops(2)?;
    crew.compute(&[1], OLD)?;
    crew.rests(1)
}

/// `members` says `Ok` when that state has been open again.
pub(super) fn unmade(crew: &mut Crew) -> Outcome {
    begin_unmade(crew)?;
    // It says late what it holds.
    crew.folder(2, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(300)));
    crew.open(&[2])?;
    crew.patience = MINUTE + 5 * WATCH;
    let asks = crew.case([1, 2]);
    let (log, id) = (crew.log(asks), crew.id(2));
    let call = async move { log.members([id]).await };
    crew.fails(asks, "state: no change is done while the new voter lacks it", call, |_| true)?;
    crew.compute(&[1], OLD)?;
    crew.names(&[2])?;
    crew.kills(1);
    crew.compute(&[2], OLD)?;
    crew.agree(&[2], &[])
}

/// The other voters have removed its first records. Its member is gone for good as soon as it has opened.
pub(super) fn one_disk(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    // It has them in memory, or on its disk.
    let trims = crew.case([true, false]);
    if !trims {
        crew.closes(1)?;
        crew.open_as(&[1], &|log| log.keep(ALL))?;
    }
    crew.trim(&VOTERS[usize::from(!trims)..])?;
    [2, 3].into_iter().try_for_each(|node| crew.closes(node))?;
    crew.open(&[2, 3])?;
    crew.compute(&[1], OLD)?;
    crew.kills(1);
    // One of them has it, and the other one may have trimmed further.
    crew.compute(&[2, 3], OLD)?;
    crew.agree(&[2, 3], &[])
}

/// It takes minutes to come from a learner, and never does from a voter whose disk hangs. The log needs the voter that is behind meanwhile.
pub(super) fn out_of_reach(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    let holder = crew.case([SPARE, 2]);
    crew.closes(holder)?;
    crew.open_as(&[holder], &|log| log.keep(ALL))?;
    crew.elects(1)?;
    (0..8).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    crew.folder(3, RECORDS).stall();
    crew.trim(if holder == SPARE { &[1, 2] } else { &[1] })?;
    let limit = |crew: &mut Crew, rate| {
        for voter in VOTERS.into_iter().filter(|voter| *voter != holder) {
            let link = &mut crew.world.link(holder, voter).config;
            (link.rate, link.queue) = (rate, 3_000);
        }
    };
    limit(crew, Some(48_000));
    crew.compute(&[holder], OLD)?;
    [RECORDS, SNAPSHOTS].into_iter().for_each(|which| crew.folder(2, which).stall());
    crew.folder(3, RECORDS).go_on();
    crew.appends(1, Kind::Plain, 0)?;
    [RECORDS, SNAPSHOTS].into_iter().for_each(|which| crew.folder(2, which).go_on());
    limit(crew, None);
    crew.compute(&[3], OLD)?;
    crew.agree(&[3], &[])
}

/// It has lost its own, and is cut off from who asks, but not from the leader. Its silence proves nothing.
pub(super) fn unheard(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    crew.does_without_relays()?;
    crew.open_as(&[1], &|log| log.replicas(1))?;
    crew.open(&[2, 3])?;
    crew.compute(&[1], OLD)?;
    crew.trim(&[1, 2])?;
    crew.rests(1)?;
    crew.world.run_for(WATCH)?;
    crew.world.partition(&[2], &[3], true);
    if crew.case([true, false]) {
        crew.closes(2)?
    } else {
        crew.kills(2)
    }
    crew.removes(2, SNAPSHOTS, "");
    crew.folder(1, SNAPSHOTS).stall();
    crew.open(&[2])?;
    crew.world.run_for(WATCH)?;
    crew.patience = MINUTE + 5 * WATCH;
    let (log, ids) = (crew.log(3), [crew.id(1), crew.id(2)]);
    let (rule, call) =
        ("state: no change is done while the new voter may lack it", async move { log.members(ids).await });
    crew.fails(3, rule, call, |why| why.to_string().contains("snapshot"))
}

/// A member does not hear that its record is committed. The others trim, and the base comes to lie before it, at it, or behind it.
pub(super) fn at_base(crew: &mut Crew) -> Outcome {
    const SIZE: usize = 8 << 10;
    crew.found(KEEP)?;
    crew.elects(1)?;
    for before in 0..4 {
        // The file of the leader is filled until so much is left.
        let left = 700 * before;
        let end = loop {
            let probe = Kind::Marked.numbered(crew.rng.below(1 << 30) as usize, 40);
            let call = crew.begins_to_append(1, probe.clone());
            crew.succeeds("available: a record is confirmed", &call)?;
            crew.world.run_for(ms(300))?;
            match crew.place(1, &probe) {
                Some((_, at)) if at < 3 * KEEP as usize / 4 => break at,
                _ => crew.appends(1, Kind::Plain, SIZE)?,
            };
        };
        crew.appends(1, Kind::Plain, KEEP as usize - end - left)?;
        crew.latest(3)?;
        crew.world.run_for(ms(300))?;
        [DESK, 1, 2].into_iter().for_each(|node| crew.world.link(node, 3).config.cut = true);
        let record = Kind::Marked.numbered(before, 900);
        let receipt = crew.begins_to_append(3, record.clone());
        crew.world.run_for(ms(300))?;
        crew.cuts(3, true);
        let position = crew.latest(1)?;
        let file = crew.place(1, &record[..40]).map(|(file, _)| file);
        crew.holds("available: the leader has got the record", file.is_some())?;
        for _ in 0..4 * KEEP as usize / SIZE {
            if crew.files(1, RECORDS, "0").first() <= file.as_ref() {
                crew.appends(1, Kind::Plain, SIZE)?;
                crew.world.run_for(ms(100))?;
            }
        }
        // Now it is not in their memory, nor in a lane.
        [1, 2].into_iter().try_for_each(|node| crew.closes(node))?;
        crew.open(&[1, 2])?;
        crew.elects(1)?;
        crew.cuts(3, false);
        match crew.ends("available: a receipt is settled", &receipt)? {
            Err(LogError::Unsure) => {}
            said => crew.equal("once: a record in doubt is not appended again", said, Ok(position))?,
        }
    }
    Ok(())
}

/// A voter comes back that has never heard of the state, and says that it lacks nothing. Another one has lost its snapshot.
pub(super) fn unaware(crew: &mut Crew) -> Outcome {
    only_one_has_the_state(crew)?;
    let is_remote = crew.case([false, true]);
    third_is_back(crew, 1, is_remote)
}

/// The same, and the one that has lost it asks. The voter hears that one before the holder, or only that one.
pub(super) fn misinformed(crew: &mut Crew) -> Outcome {
    crew.does_without_relays()?;
    only_one_has_the_state(crew)?;
    let is_cut = crew.case([true, false]);
    crew.world.partition(&[1], &[3], is_cut);
    third_is_back(crew, 2, false)
}

/// That is 1, which cannot pass it on. 3 is away.
fn only_one_has_the_state(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.kills(3);
    crew.compute(&[1], OLD)?;
    crew.trim(&[1, 2])?;
    crew.rests(1)?;
    crew.world.run_for(WATCH)?;
    crew.kills(2);
    crew.removes(2, SNAPSHOTS, "");
    crew.folder(1, SNAPSHOTS).stall();
    crew.open(&[2])?;
    crew.world.run_for(WATCH)
}

fn third_is_back(crew: &mut Crew, asks: u32, is_remote: bool) -> Outcome {
    let calls = [Order::Members(VOTERS.into()).begins(crew, asks, is_remote)?];
    crew.world.run_for(WATCH)?;
    let _opening = crew.begin_to_open(&[3], &|log| log)?;
    crew.wait("state: no change is done while a majority lacks it", 3 * WATCH, &calls)
}
