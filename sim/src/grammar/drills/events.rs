//! Where a name of events opens, and what it has then.

use std::ops::Range;

use net_proto::bus::mesh::{Hosting, Image, Why};
use net_sdk::channel::{Cursor, Item};
use net_sdk::{Channel, ChannelError, Guard, Mesh, Right, rt};

use super::crew::{ALL, Crew, DESK, KEEP, LOG, Outcome, PATIENCE, RECORDS, SNAPSHOTS, SPARE, VOTERS, WATCH};
use super::damage::ruin;
use super::tally::Kind;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

pub(super) const CHANNEL: &str = "news";
/// More events than a drill has.
pub(super) const MANY: u64 = 1_000;

/// It keeps so many events.
pub(super) fn open(crew: &mut Crew, node: u32, events: u64) -> Outcome<Channel> {
    let call = crew.mesh(node)?.channel(CHANNEL).on(&crew.log(node)).keep(events, 1 << 20).open();
    crew.does(node, "events: a channel opens", call)
}

pub(super) fn publish(crew: &mut Crew, node: u32, channel: &Channel, numbers: Range<u8>) -> Outcome {
    publish_of(crew, node, channel, numbers, 1)
}

/// Each has its number so often.
fn publish_of(crew: &mut Crew, node: u32, channel: &Channel, numbers: Range<u8>, size: usize) -> Outcome {
    let channel = channel.clone();
    crew.does(node, "events: they are stored", async move {
        for number in numbers {
            channel.publish_bytes(CHANNEL, vec![number; size])?;
            channel.stored().await?;
        }
        Ok::<_, ChannelError>(())
    })
}

/// A new subscriber gets exactly these.
pub(super) fn come(crew: &mut Crew, numbers: Range<u8>) -> Outcome {
    let (mesh, last) = (crew.mesh(DESK)?, numbers.end - 1);
    let had = crew.does(DESK, "events: a subscriber gets the last one", async move {
        let (mut items, mut had) = (mesh.subscribe(CHANNEL).after(Cursor::default()).await?, Vec::new());
        while had.last() != Some(&last)
            && let Some(item) = items.next().await
        {
            if let Item::Event(event) = item {
                had.extend(event.bytes.chunk_by(u8::eq).map(|same| same[0]));
            }
        }
        Ok::<_, ChannelError>(had)
    })?;
    crew.equal("events: a subscriber gets each one once", had, numbers.collect())
}

/// It has the same events as from the log, also if it is to keep more from then on; whether it was due at an event, or at another record.
pub(super) fn checkpoint(crew: &mut Crew) -> Outcome {
    /// So much is left until it is due: far more than the records of the first events have, and far less than the large ones.
    const LEFT: usize = 64 << 10;
    let has_one = |crew: &Crew| !crew.files(1, &format!("/fold-{}", Image::fold(CHANNEL)), "0").is_empty();
    crew.open_as(&[1], &|log| log.replicas(1))?;
    let channel = open(crew, 1, 50)?;
    publish(crew, 1, &channel, 0..60)?;
    for size in [1 << 20; 63].into_iter().chain([(1 << 20) - LEFT]) {
        crew.appends(1, Kind::Plain, size)?;
    }
    crew.world.run_for(WATCH)?;
    crew.holds("events: no checkpoint is due yet", !has_one(crew))?;
    let is_at_event = crew.case([true, false]);
    if !is_at_event {
        crew.appends(1, Kind::Plain, LEFT)?;
    }
    publish_of(crew, 1, &channel, 60..100, if is_at_event { LEFT / 16 } else { 1 })?;
    crew.world.run_for(WATCH)?;
    crew.holds("events: a member that keeps everything has a checkpoint", has_one(crew))?;
    for (keep, first) in [(50, 50), (MANY, 0)] {
        crew.kills(1);
        crew.open(&[1])?;
        let _channel = open(crew, 1, keep)?;
        come(crew, first..100)?;
    }
    Ok(())
}

/// The records are put back, and the checkpoint is not. That does harm only once the new log has grown beyond it, and the name opens then.
pub(super) fn stale_checkpoint(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1], &|log| log.replicas(1))?;
    let channel = open(crew, 1, MANY)?;
    publish(crew, 1, &channel, 0..5)?;
    crew.world.run_for(WATCH)?;
    crew.copies(RECORDS, 1, DESK);
    publish(crew, 1, &channel, 100..105)?;
    (0..65).try_for_each(|_| crew.appends(1, Kind::Plain, 1 << 20).map(drop))?;
    crew.world.run_for(WATCH)?;
    let files = crew.files(1, &format!("/fold-{}", Image::fold(CHANNEL)), "");
    crew.holds("events: a member that keeps everything has a checkpoint", !files.is_empty())?;
    crew.kills(1);
    crew.copies(RECORDS, DESK, 1);
    crew.records.clear();
    crew.recovers(1)?;
    // So many events are there before it has.
    let early = crew.case([10, 5]);
    if early > 5 {
        let channel = open(crew, 1, MANY)?;
        publish(crew, 1, &channel, 5..early)?;
    }
    (0..128).try_for_each(|_| crew.appends(1, Kind::Plain, 0).map(drop))?;
    crew.kills(1);
    crew.open(&[1])?;
    let channel = open(crew, 1, MANY)?;
    publish(crew, 1, &channel, early..15)?;
    come(crew, 0..15)
}

/// A new member serves its events alone. The log keeps records for it until it is forgotten.
pub(super) fn late(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.trim(&VOTERS)?;
    let channel = open(crew, 1, MANY)?;
    publish(crew, 1, &channel, 0..3)?;
    if crew.case([false, true]) {
        crew.trim(&VOTERS)?;
    }
    publish(crew, 1, &channel, 3..6)?;
    drop(channel);
    crew.floods(2)?;
    crew.open(&[SPARE])?;
    let channel = open(crew, SPARE, MANY)?;
    come(crew, 0..6)?;
    drop(channel);
    crew.world.run_for(WATCH)?;
    let log = crew.log(2);
    crew.does(2, "forgotten: a name is", async move { log.forget_events(CHANNEL).await })?;
    crew.trim(&VOTERS)
}

/// A guarded one needs a guarded log, and one of the bus has only one log.
pub(super) fn refused(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let (mesh, log, ids) = (crew.mesh(1)?, crew.log(1), VOTERS.map(|node| crew.id(node)));
    let guard = |name: &'static str, right| {
        let mesh = mesh.clone();
        async move { mesh.guard(name, ids.into_iter().fold(Guard::new([right]), Guard::by)).await }
    };
    for (name, right) in [("read", Right::Read), ("written", Right::Write), (CHANNEL, Right::Host)] {
        crew.does(1, "error: a name is guarded", guard(name, right))?;
        crew.fails(1, "rights: a guard would keep nobody out", mesh.channel(name).on(&log).open(), |it| {
            matches!(it, ChannelError::Unguarded { .. })
        })?;
    }
    crew.does(1, "error: the log is guarded", guard(LOG, Right::Host))?;
    let _channel = open(crew, 1, MANY)?;
    let (desk, node) = (crew.mesh(DESK)?, crew.id(1));
    crew.world.run_for(WATCH)?;
    let logs = [CHANNEL, "read"].map(|name| desk.logs_of(node, name));
    crew.equal("rights: others see in which log a name is", logs, [vec![LOG.to_string()], vec![]])?;
    let host = |mesh: Mesh, log| async move { mesh.host_events_on(&log, "bus", Hosting::default()).await };
    let _kept = crew.does(1, "bus: a name opens", host(mesh, log))?;
    let mesh = crew.mesh(2)?;
    let other = crew.does(2, "opened: another log is", mesh.log("other").replicas(1).open())?;
    crew.world.run_for(WATCH)?;
    crew.fails(2, "bus: a name has one log", host(mesh, other), |_| true)
}

/// That is another publisher, with all events.
pub(super) fn recovered(crew: &mut Crew) -> Outcome {
    let keep = crew.case([KEEP, ALL]);
    crew.found(keep)?;
    let (channel, before) = (open(crew, 1, MANY)?, crew.log(1).publisher());
    publish(crew, 1, &channel, 0..3)?;
    crew.floods(1)?;
    publish(crew, 1, &channel, 3..6)?;
    crew.latest(2)?;
    [1, 3].into_iter().for_each(|node| crew.kills(node));
    crew.world.run_for(WATCH)?;
    crew.orders_recovery(2)?;
    crew.holds("recovered: it is another publisher", crew.log(2).publisher() != before)?;
    let channel = open(crew, 2, MANY)?;
    publish(crew, 2, &channel, 6..9)?;
    come(crew, 0..9)
}

/// They get into the log all the same.
pub(super) fn dropped(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let (_other, channel) = (open(crew, 2, MANY)?, open(crew, 1, MANY)?);
    publish(crew, 1, &channel, 0..1)?;
    crew.does(1, "events: they are published", async move {
        for number in 1..20 {
            rt::sleep(ms(1)).await;
            channel.publish_bytes(CHANNEL, [number])?;
        }
        Ok::<_, ChannelError>(())
    })?;
    come(crew, 0..20)
}

/// The leader has got the first one or not, and the member cannot tell. It is in the log once, before those that have waited behind it.
/// Each seed has both.
pub(super) fn doubted(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    let (_other, channel) = (open(crew, 2, MANY)?, open(crew, 3, MANY)?);
    for (first, is_lost) in [0, 6].into_iter().zip(crew.case([[true, false], [false, true]])) {
        crew.elects(1)?;
        publish(crew, 3, &channel, first..first + 1)?;
        let before = crew.status(3)?.unsure;
        crew.cuts(3, true);
        crew.world.link(3, 1).config.cut = is_lost;
        for number in first + 1..first + 4 {
            let its = channel.clone();
            crew.does(3, "events: one is published", async move { its.publish_bytes(CHANNEL, [number]) })?;
            crew.world.run_for(WATCH / 16)?;
        }
        // Else its lane would still bring that.
        crew.kills(1);
        crew.cuts(3, true);
        crew.open(&[1])?;
        crew.world.run_for(WATCH)?;
        (0..2).try_for_each(|_| crew.trim(&[1, 2]))?;
        // Once it has read the snapshot, it sends all again that waits.
        crew.folder(3, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(300)));
        crew.cuts(3, false);
        crew.shows(3, "told: a record of a member is in doubt", PATIENCE, &|it| it.unsure > before)?;
        publish(crew, 3, &channel, first + 4..first + 6)?;
        crew.folder(3, SNAPSHOTS).mend(0);
        come(crew, 0..first + 6)?;
    }
    Ok(())
}

/// Workers elsewhere keep up, so a lender has nothing left by the time that it has to stop. Its own ones get no job until it is back.
pub(super) fn withdrawn(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let leader = crew.case([1, 2]);
    crew.elects(leader)?;
    let (channel, mesh) = (open(crew, 1, MANY)?, crew.mesh(1)?);
    let joins = |mesh: Mesh| async move { mesh.subscribe(CHANNEL).group("workers").prefetch(1).await };
    let mut jobs = crew.does(1, "jobs: a worker joins", joins(mesh.clone()))?;
    crew.world.run_for(WATCH / 4)?;
    publish(crew, 1, &channel, 0..10)?;
    let (first, mut jobs) =
        crew.on(1, "jobs: a worker gets one", async move { (jobs.next().await, jobs) })?;
    let _other = open(crew, 2, MANY)?;
    crew.cuts(1, true);
    crew.world.run_for(2 * WATCH)?;
    let old = crew.begins(1, async move {
        drop(first);
        jobs.next().await.map(|job| job.bytes.to_vec())
    });
    let new =
        crew.begins(1, async move { joins(mesh).await.ok()?.next().await.map(|job| job.bytes.to_vec()) });
    let calls = [old, new];
    crew.wait("done: a member that has been cut off for long hands out no job", WATCH, &calls)?;
    crew.cuts(1, false);
    calls.iter().try_for_each(|call| crew.ends("healed: a worker gets a job again", call).map(drop))
}

/// That cannot have been an event of a name that is new. An older one does not open without it.
pub(super) fn behind_loss(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let is_new = crew.case([true, false]);
    if !is_new {
        let channel = open(crew, 1, MANY)?;
        publish(crew, 1, &channel, 0..3)?;
    }
    ruin(crew, |_| Ok(()))?;
    if !is_new {
        return is_refused(crew, 2);
    }
    let channel = open(crew, 2, MANY)?;
    publish(crew, 2, &channel, 0..3)?;
    drop(channel);
    let _channel = open(crew, 3, MANY)?;
    come(crew, 0..3)
}

fn is_refused(crew: &mut Crew, node: u32) -> Outcome {
    let call = crew.mesh(node)?.channel(CHANNEL).on(&crew.log(node)).open();
    crew.fails(node, "lost: a name may lack events", call, |why| {
        matches!(why, ChannelError::Open { why: Why::Disk, .. })
    })
}

/// The files behind its only snapshot are lost. They may have had events, also if that has none.
pub(super) fn behind_lost_files(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    crew.open_as(&[1], &|log| log.replicas(1))?;
    // Else no snapshot would be made.
    crew.appends(1, Kind::Plain, 0)?;
    let (channel, has_events) = (open(crew, 1, MANY)?, crew.case([false, true]));
    if has_events {
        publish(crew, 1, &channel, 0..3)?;
        crew.trim(&[1])?;
    }
    drop(channel);
    crew.world.run_for(WATCH)?;
    (0..2).try_for_each(|_| crew.floods(1))?;
    crew.closes(1)?;
    crew.files(1, RECORDS, "0").iter().take(2).for_each(|file| crew.loses(1, file));
    crew.open(&[1])?;
    is_refused(crew, 1)
}

/// Member 1 opens this name anew, and publishes. Whether it may.
fn may_publish(crew: &mut Crew, name: &'static str) -> Outcome<bool> {
    let call = crew.mesh(1)?.channel(name).on(&crew.log(1)).open();
    let channel = crew.does(1, "events: a channel opens", call)?;
    let may = crew.does(1, "events: one is stored or refused", async move {
        let stored = async {
            channel.publish_bytes(name, [0])?;
            channel.stored().await
        };
        match stored.await {
            Err(ChannelError::NoGrant { .. }) => Ok(false),
            other => other.map(|()| true),
        }
    })?;
    crew.world.run_for(WATCH / 4).map(|()| may)
}

/// What a voter has said last of a name stands while it is away, whatever it has said of another name. It ends with its vote.
pub(super) fn barred(crew: &mut Crew) -> Outcome {
    const NAMES: [&str; 2] = [CHANNEL, "orders"];
    crew.found(ALL)?;
    let leader = crew.case([1, 2]);
    crew.elects(leader)?;
    let (mesh, id) = (crew.mesh(3)?, crew.id(3));
    for rights in [[false, true], [true, false]] {
        for (name, may) in NAMES.into_iter().zip(rights) {
            let guard = if may { Guard::default() } else { Guard::new([Right::Write]).by(id) };
            let mesh = mesh.clone();
            crew.does(3, "error: a guard is set", async move { mesh.guard(name, guard).await })?;
        }
        for is_away in [false, true] {
            crew.cuts(3, is_away);
            crew.world.run_for(2 * WATCH)?;
            let found = [may_publish(crew, NAMES[0])?, may_publish(crew, NAMES[1])?];
            crew.equal(&format!("named: on which of {NAMES:?} a member may publish"), found, rights)?;
        }
        crew.cuts(3, false);
        crew.latest(3)?;
    }
    crew.names(&[1, 2])?;
    let may = may_publish(crew, NAMES[1])?;
    crew.holds("named: the refusal of a former voter counts no more", may)
}

/// A member opens the name after that, from records or from a snapshot. What it finds there is no news to the subscriber.
pub(super) fn from_now_on(crew: &mut Crew) -> Outcome {
    let keep = crew.case([ALL, KEEP]);
    crew.found(keep)?;
    let first = open(crew, 1, MANY)?;
    publish(crew, 1, &first, 0..3)?;
    if keep == KEEP {
        crew.trim(&VOTERS)?;
    }
    publish(crew, 1, &first, 3..6)?;
    drop(first);
    crew.world.run_for(WATCH)?;
    let mesh = crew.mesh(DESK)?;
    let mut items =
        crew.does(DESK, "events: a subscriber begins", async move { mesh.subscribe(CHANNEL).await })?;
    crew.world.run_for(WATCH)?;
    let node = VOTERS[crew.rng.below(3) as usize];
    let second = open(crew, node, MANY)?;
    publish(crew, node, &second, 6..7)?;
    let had = crew.on(DESK, "events: a subscriber gets the last one", async move {
        let mut had = Vec::new();
        while had.last() != Some(&6)
            && let Some(item) = items.next().await
        {
            if let Item::Event(event) = item {
                had.extend_from_slice(&event.bytes);
            }
        }
        had
    })?;
    crew.equal("events: a subscriber gets none from before it began", had, vec![6])
}

/// A channel is dropped with megabytes of events that wait for slow disks, and opened again at once: while another member serves it, or none.
pub(super) fn again(crew: &mut Crew) -> Outcome {
    let open = |crew: &mut Crew, node: u32| {
        let (mesh, log) = (crew.mesh(node)?, crew.log(node));
        crew.does(node, "events: a channel opens", async move {
            loop {
                match mesh.channel(CHANNEL).on(&log).keep(1_000, 64 << 20).open().await {
                    Err(ChannelError::Open { why: Why::Exists, .. }) => rt::sleep(ms(5)).await,
                    outcome => return outcome,
                }
            }
        })
    };
    crew.found(ALL)?;
    let _other = crew.case([true, false]).then(|| open(crew, 2)).transpose()?;
    let channel = open(crew, 1)?;
    publish(crew, 1, &channel, 0..1)?;
    VOTERS.into_iter().for_each(|node| crew.folder(node, RECORDS).worsen(0, &DiskFault::Slow(ms(100))));
    let next = crew.on(1, "events: they are published", async move {
        let mut next = 1;
        while next < 250 && channel.publish_bytes(CHANNEL, vec![next; 32_000]).is_ok() {
            next += 1;
            rt::sleep(ms(1)).await;
        }
        next
    })?;
    let channel = open(crew, 1)?;
    publish(crew, 1, &channel, next..next + 1)?;
    come(crew, 0..next + 1)
}

/// An opening is a read: when it returns, the copy has all that was confirmed before it began.
pub(super) fn opened_behind(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    let (other, channel) = (open(crew, 2, MANY)?, open(crew, 1, MANY)?);
    publish(crew, 1, &channel, 0..1)?;
    crew.on(2, "error: a machine runs", async move { drop(other) })?;
    crew.world.run_for(WATCH)?;
    crew.folder(2, RECORDS).stall();
    publish(crew, 1, &channel, 1..5)?;
    let (due, log) = (crew.latest(1)?, crew.log(2));
    let opening = crew.mesh(2)?.channel(CHANNEL).on(&log).keep(MANY, 1 << 20).open();
    let call = crew.has_begun(2, async move { opening.await.map(|_channel| log.last()) })?;
    crew.world.run_for(ms(500))?;
    crew.folder(2, RECORDS).go_on();
    let last = crew.succeeds("events: a channel opens", &call)?;
    crew.holds("latest: a channel that has opened has all that was confirmed before", last >= due)
}
