//! Calls with items in virtual time: feeds that run for hours, readers that sleep, links and machines that fail.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::common::{MS, secs};
use net_sdk::call::Ran;
use net_sdk::{CallError, Items, Mesh, Refused, Served, Ticket, rt};
use net_sim::plan::Kind;
use net_sim::{Sim, Topology, check};

const HOUR: Duration = secs(3_600);

/// News, one an hour. The handler asks for something itself, long after its caller's limit for the beginning.
#[test]
fn a_feed_takes_as_long_as_it_takes() {
    check("a_feed_takes_as_long_as_it_takes", 1, |s| {
        let mut fleet = s.fleet(Topology::Line(2));
        fleet.spawn_all(|seat| {
            let done = Arc::new(AtomicBool::new(false));
            let (node, other, builder, well) =
                (seat.node(), seat.ticket(0), seat.mesh_builder(), done.clone());
            let task = async move {
                let mesh = builder.start().await.unwrap();
                if node == 0 {
                    let _time = mesh.serve("hour", |_, n: u64| async move { Ok(n) }).await.unwrap();
                    let here = mesh.clone();
                    let news = move |_, (): (), items: Items| {
                        let mesh = here.clone();
                        async move {
                            for n in 0..4 {
                                rt::sleep(HOUR).await;
                                items.send(&mesh.call::<u64>("hour", &n).await?).await?;
                            }
                            Ok("that was all".to_owned())
                        }
                    };
                    let _news = mesh.serve_items("news", news).await.unwrap();
                    well.store(true, Relaxed);
                    std::future::pending::<()>().await;
                }
                let peer = mesh.connect(&other).await.unwrap();
                rt::sleep(secs(1)).await;
                let news = peer.call::<String>("news", &()).items::<u64>().await.unwrap();
                for n in 0..4 {
                    assert_eq!(news.next().await.unwrap(), Some(n));
                }
                assert_eq!(news.next().await.unwrap(), None);
                assert_eq!(news.answer().await.unwrap(), "that was all");
                well.store(true, Relaxed);
            };
            (done, task)
        });
        fleet.eventually(5 * HOUR, "the end of the news", |v| v.all(|done| done.load(Relaxed)))
    });
}

/// Who does not read for an hour holds the handler up, and misses nothing.
#[test]
fn a_slow_reader_slows_the_handler() {
    check::once_each("a_slow_reader_slows_the_handler", 1, |s| {
        let mut fleet = s.fleet(Topology::Line(2));
        fleet.spawn_all(|seat| {
            let sent = Arc::new(AtomicU64::new(0));
            let (node, other, builder, count) =
                (seat.node(), seat.ticket(0), seat.mesh_builder(), sent.clone());
            let task = async move {
                let mesh = builder.start().await.unwrap();
                if node == 0 {
                    let sent = count.clone();
                    let pages = move |_, (): (), items: Items| {
                        let count = sent.clone();
                        async move {
                            for n in 0..6_400u64 {
                                items.send_bytes(&[n as u8; 10_000]).await?;
                                count.store(n + 1, Relaxed);
                            }
                            Ok(())
                        }
                    };
                    let _pages = mesh.serve_items("pages", pages).await.unwrap();
                    std::future::pending::<()>().await;
                }
                let peer = mesh.connect(&other).await.unwrap();
                rt::sleep(secs(1)).await;
                let pages = peer.call::<()>("pages", &()).items::<()>().await.unwrap();
                rt::sleep(HOUR).await;
                while let Some(page) = pages.next_bytes().await.unwrap() {
                    assert!(page == [count.load(Relaxed) as u8; 10_000][..]);
                    count.fetch_add(1, Relaxed);
                }
            };
            (sent, task)
        });
        fleet.run_for(HOUR / 2)?;
        // 64 MB would be all.
        let sent = fleet.view(|view| view.get(0).map_or(0, |sent| sent.load(Relaxed)));
        assert!((1..640).contains(&sent), "{sent} pages of 10 KB are on their way, and nobody reads");
        fleet.eventually(2 * HOUR, "all pages", |v| v.all(|count| count.load(Relaxed) == 6_400))
    });
}

/// Whoever gives up an upload has not sent the whole, also if the call is just about to begin.
#[test]
fn an_upload_that_is_given_up_while_it_begins_is_no_empty_one() {
    let mut fleet = Sim::new(1).fleet::<Arc<AtomicU64>>(Topology::Line(2));
    fleet.spawn_all(|seat| {
        let count = Arc::new(AtomicU64::new(0));
        let (node, other, builder, seen) = (seat.node(), seat.ticket(0), seat.mesh_builder(), count.clone());
        let task = async move {
            let mesh = builder.start().await.unwrap();
            if node == 0 {
                let saved = seen.clone();
                let save = move |_, (): (), lines: Items<String>| {
                    let seen = saved.clone();
                    async move {
                        while lines.next().await?.is_some() {}
                        seen.fetch_add(1, Relaxed);
                        Ok(())
                    }
                };
                let _save = mesh.serve_items("save", save).await.unwrap();
                std::future::pending::<()>().await;
            }
            let peer = mesh.connect(&other).await.unwrap();
            rt::sleep(secs(1)).await;
            for tenths in 0..2_000 {
                let call = peer.call::<()>("save", &()).items::<()>();
                drop(rt::timeout(MS / 10 * tenths, call).await);
                seen.fetch_add(1, Relaxed);
            }
        };
        (count, task)
    });
    fleet.run_for(secs(1_000)).unwrap();
    let counts = fleet.view(|view| [0, 1].map(|node| view.get(node).map_or(0, |count| count.load(Relaxed))));
    assert_eq!(counts, [0, 2_000], "uploads that were taken for whole, and all that were given up");
}

/// Whoever does something else meanwhile, and looks when the time is over, is told so, and not at the end of all items.
#[test]
fn a_call_that_began_and_was_not_looked_at_in_time_is_over() {
    let mut fleet = Sim::new(1).fleet::<Arc<AtomicBool>>(Topology::Line(2));
    fleet.spawn_all(|seat| {
        let done = Arc::new(AtomicBool::new(false));
        let (node, other, builder, well) = (seat.node(), seat.ticket(0), seat.mesh_builder(), done.clone());
        let task = async move {
            let mesh = builder.start().await.unwrap();
            if node == 0 {
                let one = async |_, (): (), items: Items| items.send(&1).await.map_err(Refused::from);
                let _one = mesh.serve_items("one", one).await.unwrap();
                std::future::pending::<()>().await;
            }
            let peer = mesh.connect(&other).await.unwrap();
            rt::sleep(secs(1)).await;
            let mut call = Box::pin(peer.call::<()>("one", &()).within(secs(1)).items::<u32>());
            assert!(rt::timeout(Duration::ZERO, call.as_mut()).await.is_err());
            rt::sleep(secs(2)).await;
            let late = call.await.err().map(|error| error.ran());
            well.store(late == Some(Ran::Maybe), Relaxed);
        };
        (done, task)
    });
    fleet.run_for(secs(10)).unwrap();
    assert_eq!(fleet.view(|view| view.get(1).map(|done| done.load(Relaxed))), Some(true));
}

/// What the applications under faults found.
#[derive(Clone, Default)]
struct Found {
    /// Calls that went well since the machine started.
    well: Arc<AtomicU64>,
    wrong: Arc<Mutex<Vec<String>>>,
}

/// Serves numbers, and adds them up; what it takes for a whole sum has to be one.
async fn serve(mesh: &Mesh, found: Found) -> [Served; 2] {
    let count = |_, end: u64, items: Items| async move {
        for n in 0..end {
            items.send(&n).await?;
        }
        Ok(end)
    };
    let sum = move |_, end: u64, items: Items<u64>| {
        let found = found.clone();
        async move {
            let mut next = 0;
            while let Some(n) = items.next().await? {
                if n != next {
                    found.wrong.lock().unwrap().push(format!("{n} instead of {next} of {end}"));
                }
                next += 1;
            }
            if next != end {
                found.wrong.lock().unwrap().push(format!("{next} numbers were taken for all {end}"));
            }
            Ok::<_, Refused>(next)
        }
    };
    [mesh.serve_items("count", count).await.unwrap(), mesh.serve_items("sum", sum).await.unwrap()]
}

/// Calls both. An error may come at any time; what comes without one is whole.
async fn call(mesh: &Mesh, to: &Ticket, end: u64, found: &Found) -> Result<(), CallError> {
    let Ok(peer) = mesh.connect(to).await else { return Ok(()) };
    let wrong = |what: String| found.wrong.lock().unwrap().push(what);
    let feed = peer.call::<u64>("count", &end).items::<u64>().await?;
    let mut next = 0;
    while let Some(n) = feed.next().await? {
        if n != next {
            wrong(format!("{n} came instead of {next}"));
        }
        next += 1;
    }
    if next != end || feed.answer().await? != end {
        wrong(format!("{next} numbers of {end} came"));
    }
    let upload = peer.call::<u64>("sum", &end).items::<()>().await?;
    for n in 0..end {
        upload.send(&n).await?;
    }
    if upload.answer().await? != end {
        wrong(format!("an answer to something else than {end} numbers"));
    }
    found.well.fetch_add(1, Relaxed);
    Ok(())
}

fn whole_or_an_error(s: Sim) -> Result<(), net_sim::Failure> {
    let mut fleet = s.fleet(Topology::Line(3));
    fleet.spawn_all(|seat| {
        let found = Found::default();
        let (builder, others, mine) = (seat.mesh_builder(), seat.neighbours(), found.clone());
        let task = async move {
            let mesh = builder.start().await.unwrap();
            let _on = serve(&mesh, mine.clone()).await;
            for round in 0..=u64::MAX {
                for to in &others {
                    // One in five gives up somewhere.
                    let limit = if round % 5 == 4 { MS * (round as u32 % 97) } else { secs(60) };
                    match rt::timeout(limit, call(&mesh, to, round * 37 % 1_000, &mine)).await {
                        Ok(Err(error)) if error.ran() == Ran::Yes => {
                            mine.wrong.lock().unwrap().push(error.to_string());
                        }
                        _ => {}
                    }
                }
                rt::sleep(10 * MS).await;
            }
        };
        (found, task)
    });
    fleet.always("only whole things", |v| {
        v.running().all(|(_, found)| found.wrong.lock().unwrap().is_empty())
    });
    fleet.faults([Kind::NET, Kind::CRASH]);
    fleet.run_for(secs(20))?;
    fleet.heal();
    fleet.view(|v| v.running().for_each(|(_, found)| found.well.store(0, Relaxed)));
    fleet.eventually(secs(120), "everybody calls again", |v| v.all(|found| found.well.load(Relaxed) > 2))
}

#[test]
fn what_comes_without_an_error_is_whole() {
    check::once_each("what_comes_without_an_error_is_whole", 6, whole_or_an_error);
}
