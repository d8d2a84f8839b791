//! Jobs, crowds and cursors of another history of a log; and one that is made up.

use std::ops::Range;

use net_sdk::channel::Item;
use net_sdk::net::{Cursor, EventHost, Hosting, PollRequest, PollResponse};
use net_sdk::{Channel, Net, ReplicatedLog, rt};
use net_sim::plan::DiskFault;

use crate::common::machines::Machines;
use crate::common::{MS, secs};
use crate::forgetful::{Backup, backup, put_back, three};
use crate::forks::alone;
use crate::mended::LOG;

fn restart_from(all: &mut Machines, earlier: &Backup) {
    all.crash(1);
    put_back(all, 1, earlier);
    all.start(1);
}

fn channel(all: &mut Machines, log: &ReplicatedLog) -> Channel {
    let opening = all.node(1).channel("jobs").on(log);
    all.on(1, opening.open()).expect("it opens")
}

fn publish(all: &mut Machines, jobs: &Channel, job: u32) {
    let jobs = jobs.clone();
    all.on(1, async move {
        jobs.publish("jobs", &job).expect("room");
        jobs.stored().await.expect("it is committed");
    });
}

fn host(all: &mut Machines, host: u32) -> EventHost {
    let (mesh, log) = (all.node(host), all.log(host));
    let kept = all.on(host, async move { mesh.host_events_on(&log, "plant", Hosting::default()).await });
    all.run_for(secs(10));
    kept.expect("a free name")
}

fn bus(all: &mut Machines, host: u32, shards: u16) -> Net {
    let mesh = all.node(host);
    all.on(host, async move { Net::builder().shards(shards).mesh(&mesh, "plant", []).build().await.unwrap() })
}

fn emit(all: &mut Machines, host: u32, bus: &Net, events: Range<u32>) {
    let bus = bus.clone();
    all.on(host, async move {
        events.for_each(|event| _ = bus.emit_keyed(event.to_string(), "one").expect("room"));
        bus.flush().await.expect("they are committed");
    });
}

/// It asks every second, so often at most.
async fn poll(bus: Net, cursor: Cursor, times: u32) -> Option<PollResponse> {
    for _ in 0..times {
        if let Ok(page) = bus.poll(PollRequest::new().cursor(cursor.clone()).limit(9_999)).await {
            return Some(page);
        }
        rt::sleep(secs(1)).await;
    }
    None
}

/// Job 2 is lost with the recovery while a worker has it. Job 3 is of the new log, and fails once.
#[test]
fn a_job_of_the_old_log_finishes_none_of_the_recovered_one() {
    let again = [false, true].map(|is_finished| {
        let mut all = alone();
        let log = all.log(1);
        let jobs = channel(&mut all, &log);
        publish(&mut all, &jobs, 1);
        let joining = all.node(0).subscribe("jobs").group("all");
        let mut work = all.on(0, async {
            let mut work = joining.await.expect("it joins");
            work.next().await.unwrap().done().await.expect("it counts");
            work
        });
        all.run_for(secs(2));
        let earlier = backup(&all, 1);
        publish(&mut all, &jobs, 2);
        let (old, mut work) = all.on(0, async { (work.next().await.unwrap(), work) });
        restart_from(&mut all, &earlier);
        let recovering = all.node(1).log("orders").recover();
        let log = all.on(1, recovering).expect("it has a copy");
        let jobs = channel(&mut all, &log);
        publish(&mut all, &jobs, 3);
        all.on(0, async move {
            let new = work.next().await.unwrap();
            assert_eq!([&old, &new].map(|job| job.json::<u32>().unwrap()), [2, 3]);
            assert_ne!(old.publisher, new.publisher);
            let is_done = is_finished && old.done().await.is_ok();
            drop(new);
            let again = rt::timeout(secs(90), work.next()).await.ok().flatten();
            (is_done, again.and_then(|job| job.json::<u32>().ok()), work.lost())
        })
    });
    assert_eq!(again, [(false, Some(3), 0); 2]);
}

/// Each stands somewhere else in 64 shards, which is more than a member notes at a time.
#[test]
fn many_readers_of_another_history_hear_of_their_loss() {
    let readers = 40;
    let mut all = alone();
    let _kept = host(&mut all, 1);
    let (earlier, writer, mut cursors) = (backup(&all, 1), bus(&mut all, 1, 64), vec![Cursor::new()]);
    for n in 0..readers {
        emit(&mut all, 1, &writer, 0..400);
        cursors.push(all.on(1, poll(writer.clone(), cursors[n].clone(), 1)).unwrap().cursor);
    }
    restart_from(&mut all, &earlier);
    all.open([1], |log| log);
    let (_kept, reader) = (host(&mut all, 1), bus(&mut all, 0, 64));
    let polls = Vec::from_iter(cursors.drain(1..).map(|it| all.begin(0, poll(reader.clone(), it, 60))));
    let found = polls.iter().filter_map(|it| all.end(it)).filter(|page| !page.lost.is_empty()).count();
    assert_eq!(found, readers);
}

/// Nothing is put back. Machine 1 has asked machine 2 for an event before there was one, and that lags for a moment when it comes.
#[test]
fn what_one_reader_has_claimed_sends_no_other_one_back() {
    let got = [false, true].map(|is_claimed| {
        let mut all = three(3, u64::MAX);
        let _kept = [0, 2].map(|it| host(&mut all, it));
        let [writer, reader, other] = [(0, 0), (2, 2), (1, 2)].map(|(it, keeper)| {
            let (mesh, keeper) = (all.node(it), all.node(keeper).ticket());
            all.on(it, async move {
                Net::builder().shards(1).mesh(&mesh, "plant", [keeper]).build().await.unwrap()
            })
        });
        emit(&mut all, 0, &writer, 0..5);
        let cursor = all.on(0, poll(writer.clone(), Cursor::new(), 1)).unwrap().cursor;
        if is_claimed {
            all.on(1, poll(other, cursor.to_string().replace("-5/", "-6/").parse().unwrap(), 1));
        }
        all.run_for(secs(60));
        all.world.disk(2, LOG).worsen(0, &DiskFault::Slow(200 * MS));
        emit(&mut all, 0, &writer, 5..6);
        let cursor = all.on(0, poll(writer, cursor, 1)).unwrap().cursor;
        let page = all.on(2, poll(reader, cursor, 9)).unwrap();
        (page.lost.len(), page.events.len())
    });
    assert_eq!(got, [(0, 0); 2], "losses, and events that come again");
}

/// `net bus tail --cursor-file` saves a cursor only if it is another one.
#[test]
fn the_cursor_of_another_history_is_another_one() {
    let mut all = alone();
    let _kept = host(&mut all, 1);
    let (earlier, before) = (backup(&all, 1), bus(&mut all, 1, 1));
    emit(&mut all, 1, &before, 0..3);
    let old = all.on(1, poll(before, Cursor::new(), 1)).unwrap().cursor;
    restart_from(&mut all, &earlier);
    all.open([1], |log| log);
    let (_kept, after) = (host(&mut all, 1), bus(&mut all, 1, 1));
    emit(&mut all, 1, &after, 10..13);
    let page = all.on(1, poll(after, old.clone(), 1)).unwrap();
    assert_eq!((page.lost.len(), page.events.len()), (1, 3));
    assert_ne!(page.cursor, old);
}

/// Its cursor is from right behind `Joined`, or behind the first of the last three events, which both histories have.
#[test]
fn a_subscriber_amid_the_last_events_hears_of_another_history() {
    let got = [2, 1].map(|had| {
        let mut all = alone();
        let log = all.log(1);
        let jobs = channel(&mut all, &log);
        let joining = all.node(0).subscribe("jobs").last(3);
        publish(&mut all, &jobs, 1);
        all.run_for(secs(2));
        let earlier = backup(&all, 1);
        (2..4).for_each(|job| publish(&mut all, &jobs, job));
        all.run_for(secs(5));
        let cursor = all.on(0, async move {
            let mut items = joining.await.unwrap();
            for _ in 0..had {
                items.next().await;
            }
            items.cursor()
        });
        restart_from(&mut all, &earlier);
        all.open([1], |log| log);
        let log = all.log(1);
        let jobs = channel(&mut all, &log);
        publish(&mut all, &jobs, 10);
        let resuming = all.node(0).subscribe("jobs").after(cursor);
        all.on(0, async move {
            let mut items = resuming.await.unwrap();
            let news =
                async { while !matches!(items.next().await, Some(Item::Event(_) | Item::Lost { .. })) {} };
            rt::timeout(secs(90), news).await.is_ok()
        })
    });
    assert_eq!(got, [true; 2]);
}
