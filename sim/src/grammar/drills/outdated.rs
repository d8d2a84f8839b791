//! A lane, a batch or a call is under way, and what held when it began holds no more.

use net_proto::bus::mesh::{Hosting, Why};
use net_proto::time::Duration;
use net_sdk::call::Cause;
use net_sdk::fold::Fold;
use net_sdk::net::{Cursor, EventHost, Item, PollRequest, Position, ReadOptions, SdkError};
use net_sdk::{ChannelError, Guard, Net, RemoteState, Right, rt};

use super::crew::{ALL, Crew, DESK, KEEP, LOG, Outcome, RECORDS, SPARE, VOTERS, WATCH};
use super::tally::{Kind, OLD, Tally};
use crate::LinkConfig;
use crate::grammar::visitor::tries;
use crate::grammar::work::ms;
use crate::sometimes;

const BUS: &str = "bus";
/// Else that drill has missed its moment.
pub(super) const REPLACED: &str = "a snapshot is replaced while a caller fetches it";

/// Not even the first record reaches its disk. It would lag all the same if only its ACKs were ignored.
pub(super) fn right(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.open(&[SPARE])?;
    let (banned, others) = crew.case([(3, [1, 2, SPARE]), (SPARE, VOTERS)]);
    crew.appends(banned, Kind::Plain, 0)?;
    let guard = |crew: &mut Crew, guard: Guard| {
        others.into_iter().try_for_each(|node| {
            let (mesh, guard) = (crew.mesh(node)?, guard.clone());
            crew.does(node, "error: a guard is set", async move { mesh.guard(LOG, guard).await }).map(drop)
        })
    };
    let ids = others.map(|node| crew.id(node));
    guard(crew, ids.into_iter().fold(Guard::new([Right::Host]), Guard::by))?;
    crew.appends(1, Kind::Marked, 0)?;
    crew.world.run_for(WATCH)?;
    let place = |crew: &Crew| crew.place(banned, &Kind::Marked.record(0));
    crew.equal("rights: where a member has a record from after its right has ended", place(crew), None)?;
    guard(crew, Guard::default())?;
    crew.latest(banned)?;
    crew.holds("healed: with the right it gets that record", place(crew).is_some())
}

/// The leader, or a follower, keeps one right after the other from the desk. Few seeds of the runbook come to that procedure.
pub(super) fn calls(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    let (node, ids, nobody) = (crew.case([1, 2]), VOTERS.map(|node| crew.id(node)), crew.id(DESK));
    let (mesh, remote) = (crew.mesh(node)?, crew.remote(node)?);
    for right in [Some(Right::Read), Some(Right::Write), Some(Right::Force), Some(Right::Host), None] {
        let guard = right.map(|right| ids.into_iter().fold(Guard::new([right]), Guard::by));
        let (mesh, log) = (mesh.clone(), crew.log(node));
        let name = crew.does(node, &format!("error: {right:?} is guarded"), async move {
            mesh.guard(LOG, guard.unwrap_or_default()).await.map(|_| log.append_name())
        })?;
        let records = [(); 2].map(|()| Kind::Plain.record(0));
        let call = tries::<Tally<OLD>>(remote.clone(), right, name, records, nobody);
        crew.does(DESK, "rights: each call takes its own", call)?;
    }
    Ok(())
}

fn may_host(crew: &mut Crew, node: u32, ttl: Duration) -> Outcome {
    let (mesh, root) = (crew.mesh(node)?, crew.root());
    crew.does(node, "error: a grant is shown", async move {
        mesh.show(&root.grant(mesh.id()).host(LOG).ttl(ttl).issue(rt::unix())?).await
    })
}

/// Nothing tells the others of that, and its lanes stay open. The first that they hear of it is a record, which they must not take.
pub(super) fn grant(crew: &mut Crew) -> Outcome {
    const SHORT: Duration = ms(10_000);
    const LONG: Duration = ms(3_600_000);
    /// A grant counts for so much longer, as clocks differ.
    const GRACE: Duration = ms(30_000);
    crew.takes_root()?;
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.open(&[SPARE])?;
    let (late, others) = crew.case([(3, [1, 2, SPARE]), (SPARE, VOTERS)]);
    others.into_iter().try_for_each(|node| may_host(crew, node, LONG))?;
    may_host(crew, late, SHORT)?;
    crew.world.run_for(WATCH / 4)?;
    for node in others {
        let (mesh, guard) = (crew.mesh(node)?, Guard::new([Right::Host]).by(crew.root().id()));
        crew.does(node, "error: a guard is set", async move { mesh.guard(LOG, guard).await })?;
    }
    crew.appends(late, Kind::Plain, 0)?;
    crew.world.run_for(SHORT + GRACE + WATCH / 4)?;
    let receipt = crew.begins_to_append(late, Kind::Marked.record(0));
    crew.world.run_for(WATCH)?;
    let place = crew.place(1, &Kind::Marked.record(0));
    crew.equal("rights: where the leader has a record of a member whose grant has expired", place, None)?;
    may_host(crew, late, LONG)?;
    crew.succeeds("healed: with a new grant its record is confirmed", &receipt).map(drop)
}

fn hosts(crew: &mut Crew, node: u32) -> Outcome<EventHost> {
    let (mesh, log) = (crew.mesh(node)?, crew.log(node));
    crew.does(
        node,
        "bus: a name opens",
        async move { mesh.host_events_on(&log, BUS, Hosting::default()).await },
    )
}

/// The bus sends it again, to a member that knows of it only from a snapshot, or from the log.
pub(super) fn batch(crew: &mut Crew) -> Outcome {
    let keep = crew.case([KEEP, ALL]);
    crew.found(keep)?;
    let (first, mesh) = (hosts(crew, 1)?, crew.mesh(DESK)?);
    let bus = crew.does(DESK, "bus: an event is flushed", async move {
        let bus = Net::builder().shards(1).mesh(&mesh, BUS, []).build().await?;
        bus.emit_to(0, [0u8])?;
        bus.flush().await?;
        Ok::<_, SdkError>(bus)
    })?;
    let (before, its) = (crew.latest(1)?, bus.clone());
    VOTERS.into_iter().for_each(|node| crew.world.link(node, DESK).config.cut = true);
    crew.does(DESK, "bus: a deaf one emits", async move { its.emit_to(0, [1u8]).map(drop) })?;
    crew.world.run_for(WATCH / 4)?;
    let last = crew.latest(1)?;
    crew.holds("bus: its event is committed", last > before)?;
    if keep == KEEP {
        crew.trim(&VOTERS)?;
    }
    crew.kills(1);
    drop(first);
    let _second = hosts(crew, 2)?;
    crew.cuts(DESK, false);
    let had = crew.does(DESK, "bus: a reader gets the last event", async move {
        bus.emit_to(0, [2u8])?;
        bus.flush().await?;
        let (mut items, mut had) = (bus.subscribe().await?, Vec::<u8>::new());
        while had.last() != Some(&2)
            && let Some(item) = items.next().await
        {
            if let Ok(Item::Event(event)) = item {
                had.extend_from_slice(&event.raw);
            }
        }
        Ok::<_, SdkError>(had)
    })?;
    crew.equal("bus: what it sends again is kept once", had, vec![0, 1, 2])
}

/// That has left before the question, so it says nothing of what was confirmed in between.
pub(super) fn record(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.open(&[SPARE])?;
    let node = crew.case([3, SPARE]);
    crew.appends(node, Kind::Plain, 0)?;
    crew.folder(node, RECORDS).stall();
    let receipt = crew.begins_to_append(node, Kind::Plain.record(0));
    crew.world.run_for(WATCH / 8)?;
    crew.cuts(node, true);
    let (last, log) = (crew.appends(1, Kind::Plain, 0)?, crew.log(node));
    let call = crew.begins(node, async move { log.latest().await });
    crew.world.run_for(WATCH / 8)?;
    crew.folder(node, RECORDS).go_on();
    crew.succeeds("available: a record that is known to be committed is confirmed", &receipt)?;
    crew.world.run_for(WATCH / 8)?;
    crew.cuts(node, false);
    let latest = crew.succeeds("latest: a member gets it", &call)?;
    crew.equal("linearizable: the latest is what was confirmed before", latest, last)
}

/// It is told nothing of the record that ends its wait.
pub(super) fn reader(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let (right, node) = (crew.case([Right::Read, Right::Host]), VOTERS[crew.rng.below(3) as usize]);
    let (mesh, remote) = (crew.mesh(node)?, crew.remote(node)?);
    let next = crew.appends(node, Kind::Plain, 0)? + 1;
    let call = [crew.has_begun(DESK, async move { remote.read(next).await })?];
    crew.wait("kept: a caller waits for the next record", WATCH / 8, &call)?;
    let guard = VOTERS.map(|node| crew.id(node)).into_iter().fold(Guard::new([right]), Guard::by);
    crew.does(node, "error: a guard is set", async move { mesh.guard(LOG, guard).await })?;
    crew.appends(node, Kind::Marked, 0)?;
    let answer = crew.ends("error: a call ends", &call[0])?;
    let is_refused = answer.as_ref().is_err_and(|it| matches!(it.cause(), Cause::NotAllowed));
    crew.holds(
        &format!("rights: a caller that has lost {right:?} is refused; it hears {answer:?}"),
        is_refused,
    )
}

/// The first piece is of one snapshot, and the member has another one when it is asked for the second.
pub(super) fn snapshot(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    (0..3).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    crew.trim(&VOTERS)?;
    crew.world.run_for(WATCH)?;
    let node = crew.case([1, 2]);
    let (remote, old) = (crew.remote(node)?, crew.snapshots(node));
    VOTERS.into_iter().for_each(|node| crew.world.link(node, DESK).config.cut = true);
    let call = crew.has_begun(DESK, async move { remote.snapshot::<Tally<OLD>>().await })?;
    crew.world.run_for(WATCH / 8)?;
    crew.appends(1, Kind::Plain, 8 * KEEP as usize)?;
    crew.world.run_for(WATCH / 2)?;
    sometimes!(REPLACED, crew.snapshots(node).iter().all(|file| !old.contains(file)));
    crew.cuts(DESK, false);
    let found = crew.succeeds("state: a caller gets a snapshot", &call)?;
    crew.holds("state: a member that replaces its snapshot has one", found.is_some())?;
    let RemoteState { state, through, .. } = found.unwrap_or_default();
    let due = Vec::from_iter(crew.records.range(..=through).map(|it| *it.0));
    crew.equal("state: a snapshot has the records up to its position", state.applied, due)
}

/// The others have removed what that member lacks, and have a new leader. They could not tell whether they have a name from there.
pub(super) fn name(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.open(&[SPARE])?;
    let node = crew.case([3, SPARE]);
    let slow = crew.remote(node)?;
    crew.folder(node, RECORDS).stall();
    crew.trim(&[1, 2])?;
    crew.elects(2)?;
    // Else it would find them in memory.
    crew.closes(1)?;
    crew.open(&[1])?;
    let other = crew.remote(1)?;
    let call = crew.has_begun(DESK, async move { slow.append_name().await })?;
    crew.world.run_for(WATCH / 8)?;
    crew.folder(node, RECORDS).go_on();
    let name = crew.succeeds("available: a caller gets a name", &call)?;
    let records = [crew.record(Kind::Plain, 0)];
    let call = async move { other.append_once(name, &records).await };
    crew.does(DESK, "once: a new name is of use at any member", call).map(drop)
}

/// Members give their states to each other, and to nobody else: neither to a client, nor to a node that has a log of another name.
pub(super) fn state(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.compute(&[1], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    let (mesh, part) = (crew.mesh(SPARE)?, crew.case(["all", "head"]));
    let _other = crew.does(SPARE, "opened: another log is", mesh.log("other").replicas(1).open())?;
    for (node, is_member) in [(2, true), (DESK, false), (SPARE, false)] {
        let (mesh, id) = (crew.mesh(node)?, crew.id(1));
        let is_given = crew.on(node, "served: a call ends", async move {
            let peer = mesh.connect(id).await.ok()?;
            let call = peer.call::<()>("net/log/state", &(LOG, Tally::<OLD>::NAME, part));
            let items = call.items::<()>().await.ok()?;
            items.end();
            items.next_bytes().await.ok()?.map(drop)
        })?;
        crew.equal(&format!("rights: whether {node} is given a state"), is_given.is_some(), is_member)?;
    }
    Ok(())
}

/// The member that is left lags, but not for so long that it says so. The bus polls there, or has a subscription that ends with it.
pub(super) fn flushed(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.world.set_links(DESK, 2, &LinkConfig::delay(ms(30)));
    let (near, _far) = (hosts(crew, 1)?, hosts(crew, 2)?);
    crew.world.run_for(WATCH)?;
    let bus = builds(crew)?;
    crew.folder(2, RECORDS).stall();
    flushes(crew, &bus)?;
    crew.on(1, "error: a machine runs", async move { drop(near) })?;
    crew.world.run_for(ms(600))?;
    let polls = crew.case([true, false]);
    let found = crew.has_begun(DESK, async move {
        if polls {
            return loop {
                let page = bus.poll(PollRequest::default()).await?;
                if !page.events.is_empty() || !page.has_more {
                    break Ok(page.events.len());
                }
            };
        }
        let (mut items, mut count) = (bus.subscribe().await?, 0);
        let _closed = rt::spawn(async move { bus.shutdown().await });
        while let Some(item) = items.next().await {
            count += usize::from(matches!(item, Ok(Item::Event(_))));
        }
        Ok::<_, SdkError>(count)
    })?;
    crew.world.run_for(ms(1_200))?;
    crew.folder(2, RECORDS).go_on();
    let count = crew.succeeds("bus: it reads at another member", &found)?;
    crew.equal("bus: it finds what it has flushed", count, 1)
}

/// No member can do anything for that reader. The writers of its bus go on as before.
pub(super) fn roaming(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let (_hosts, mesh) = ([hosts(crew, 1)?, hosts(crew, 2)?, hosts(crew, 3)?], crew.mesh(DESK)?);
    crew.world.run_for(WATCH)?;
    let is_later_log = crew.case([false, true]);
    let longest = crew.does(DESK, "bus: events are flushed beside a reader", async move {
        let bus = Net::builder().shards(1).mesh(&mesh, BUS, []).build().await?;
        bus.emit_to(0, [7u8])?;
        bus.flush().await?;
        let major = bus.poll(PollRequest::default()).await?.cursor.get(0).map_or(0, |at| at.major);
        let cursor = Cursor::from_iter([(0, Position::new(major + u64::from(is_later_log), 1 << 20))]);
        let mut items = bus.subscribe_with(ReadOptions::new().cursor(cursor)).await?;
        let reader = rt::spawn(async move { while items.next().await.is_some() {} });
        let (end, mut longest) = (rt::now() + 4 * WATCH, Duration::ZERO);
        while let Some(since) = Some(rt::now()).filter(|now| *now < end) {
            bus.emit_to(0, [7u8])?;
            bus.flush().await?;
            longest = longest.max(rt::now().since(since));
            rt::sleep(ms(200)).await;
        }
        reader.abort();
        Ok::<_, SdkError>(longest)
    })?;
    crew.holds(&format!("bus: no reader holds a flush up; one has taken {longest:?}"), longest < WATCH / 4)
}

fn builds(crew: &mut Crew) -> Outcome<Net> {
    let mesh = crew.mesh(DESK)?;
    crew.does(DESK, "bus: one is built", async move {
        Net::builder().shards(1).mesh(&mesh, BUS, []).build().await
    })
}

/// How long it takes to flush an event.
fn flushes(crew: &mut Crew, bus: &Net) -> Outcome<Duration> {
    let bus = bus.clone();
    crew.does(DESK, "bus: an event is flushed", async move {
        let since = rt::now();
        bus.emit_to(0, [7u8])?;
        bus.flush().await.map(|_| rt::now().since(since))
    })
}

/// The bus has come there while it was the only one that served.
pub(super) fn strict(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let first = hosts(crew, 1)?;
    let bus = builds(crew)?;
    flushes(crew, &bus)?;
    let (_strict, mesh, right) = (hosts(crew, 2)?, crew.mesh(2)?, crew.case([Right::Read, Right::Write]));
    let guard = VOTERS.map(|node| crew.id(node)).into_iter().fold(Guard::new([right]), Guard::by);
    crew.does(2, "error: a guard is set", async move { mesh.guard(BUS, guard).await })?;
    crew.on(1, "error: a machine runs", async move { drop(first) })?;
    crew.world.run_for(WATCH)?;
    let poll = |bus: Net| async move { bus.poll(PollRequest::default()).await.map(|page| page.events.len()) };
    _ = crew.on(DESK, "bus: a poll ends", poll(bus.clone()))?;
    let _other = hosts(crew, 3)?;
    crew.world.run_for(WATCH)?;
    flushes(crew, &bus)?;
    let count = crew.does(DESK, "bus: it reads at a member that lets it", poll(bus))?;
    crew.equal("bus: it finds what it has flushed", count, 2)
}

/// They open the name anew one after the other, so one of them always serves. The bus only writes, and so looks for no nearer member.
pub(super) fn rolling(crew: &mut Crew) -> Outcome {
    const FAR: Duration = ms(400);
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.world.set_links(DESK, 3, &LinkConfig::delay(FAR));
    crew.world.set_links(3, DESK, &LinkConfig::delay(FAR));
    let (mut near, _far) = (vec![(1, hosts(crew, 1)?), (2, hosts(crew, 2)?)], hosts(crew, 3)?);
    crew.world.run_for(3 * WATCH)?;
    let bus = builds(crew)?;
    for _ in 0..4 {
        flushes(crew, &bus)?;
        crew.world.run_for(2 * WATCH)?;
        let (node, host) = near.remove(0);
        crew.on(node, "error: a machine runs", async move { drop(host) })?;
        flushes(crew, &bus)?;
        near.push((node, hosts(crew, node)?));
    }
    let quickest = flushes(crew, &bus)?.min(flushes(crew, &bus)?);
    crew.holds(&format!("bus: it is at a near member; a flush takes {quickest:?}"), quickest < FAR)
}

/// The mesh still shows that one, which has lost its power or closed the name.
pub(super) fn built(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    [2, 3].into_iter().for_each(|node| crew.world.set_links(DESK, node, &LinkConfig::delay(ms(30))));
    let (near, _far, mesh) = (hosts(crew, 1)?, [hosts(crew, 2)?, hosts(crew, 3)?], crew.mesh(DESK)?);
    crew.world.run_for(2 * WATCH)?;
    if crew.case([true, false]) {
        crew.kills(1);
    } else {
        crew.on(1, "error: a machine runs", async move { drop(near) })?;
    }
    crew.does(DESK, "bus: one is built while a member serves", async move {
        let bus = Net::builder().shards(1).mesh(&mesh, BUS, []).build().await?;
        bus.emit_to(0, [7u8])?;
        bus.flush().await.map(drop)
    })
}

/// It does not open beside that. Behind it, its workers are not held up by the events of the bus, whichever names they want.
pub(super) fn namesake(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let (host, mesh, wanted) = (hosts(crew, 1)?, crew.mesh(DESK)?, crew.case([BUS, "*"]));
    let its = mesh.clone();
    crew.does(DESK, "bus: an event is flushed", async move {
        let bus = Net::builder().shards(1).mesh(&its, BUS, []).build().await?;
        bus.emit_to(0, [7u8])?;
        bus.flush().await.map(drop)
    })?;
    crew.world.run_for(WATCH)?;
    let call = crew.mesh(2)?.channel(BUS).on(&crew.log(2)).open();
    crew.fails(2, "events: a name is of one kind", call, |why| {
        matches!(why, ChannelError::Open { why: Why::Exists, .. })
    })?;
    crew.on(1, "error: a machine runs", async move { drop(host) })?;
    crew.world.run_for(WATCH)?;
    let call = crew.mesh(2)?.channel(BUS).on(&crew.log(2)).open();
    let _channel = crew.does(2, "events: a channel opens, and stores a job", async move {
        let channel = call.await?;
        channel.publish_bytes(BUS, vec![8])?;
        channel.stored().await.map(|_| channel)
    })?;
    let job = crew.does(DESK, "jobs: a worker gets one", async move {
        let mut jobs = mesh.subscribe(wanted).group("workers").await?;
        Ok::<_, ChannelError>(jobs.next().await.map(|job| job.bytes.to_vec()))
    })?;
    crew.equal("jobs: it is that of the channel", job, Some(vec![8]))
}

/// It would take the events that the member has read so far for all.
pub(super) fn opening(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let (host, mesh, log) = (hosts(crew, 1)?, crew.mesh(1)?, crew.log(1));
    let its = mesh.clone();
    let bus = crew.does(1, "bus: an event is flushed", async move {
        let bus = Net::builder().shards(1).mesh(&its, BUS, []).build().await?;
        bus.emit_to(0, [7u8])?;
        bus.flush().await?;
        drop(host);
        Ok::<_, SdkError>(bus)
    })?;
    crew.world.run_for(WATCH / 2)?;
    crew.folder(1, RECORDS).stall();
    let opens = crew.has_begun(1, async move { mesh.host_events_on(&log, BUS, Hosting::default()).await })?;
    crew.world.run_for(ms(100))?;
    let poll = |bus: Net| async move {
        bus.poll(PollRequest::default()).await.map(|page| (page.events.len(), page.has_more))
    };
    let early = crew.begins(1, poll(bus.clone()));
    crew.world.run_for(ms(400))?;
    crew.folder(1, RECORDS).go_on();
    let _host = crew.succeeds("bus: a name opens", &opens)?;
    let early = crew.ends("bus: a poll ends", &early)?;
    crew.holds(
        "bus: no poll says that this was all before it has its event",
        !matches!(early, Ok((0, false))),
    )?;
    let (count, _) = crew.does(1, "bus: it reads when the name is open", poll(bus))?;
    crew.equal("bus: it finds what it has flushed", count, 1)
}
