//! What two nodes hold and how often they ask for memory, counted by the allocator of this process.
#![cfg(feature = "tokio")]

mod common;

use std::alloc::{GlobalAlloc, Layout, System};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use common::soon;
use common::world::{World, at};
use net_proto::identity::Identity;
use net_sdk::daemon::{Cx, Daemon, Event};
use net_sdk::{Mesh, Reliable, Result, rt};

struct Counting;

static LIVE: AtomicI64 = AtomicI64::new(0);
static PEAK: AtomicI64 = AtomicI64::new(0);
static CALLS: AtomicU64 = AtomicU64::new(0);

fn count(bytes: i64) {
    let live = LIVE.fetch_add(bytes, Relaxed) + bytes;
    PEAK.fetch_max(live, Relaxed);
}

// SAFETY: every call goes to the system's allocator unchanged; counting allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        CALLS.fetch_add(1, Relaxed);
        count(layout.size() as i64);
        // SAFETY: the caller's promises are passed on.
        unsafe { System.alloc(layout) }
    }
    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        count(-(layout.size() as i64));
        // SAFETY: as above.
        unsafe { System.dealloc(ptr, layout) }
    }
    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, new: usize) -> *mut u8 {
        CALLS.fetch_add(1, Relaxed);
        count(new as i64 - layout.size() as i64);
        // SAFETY: as above.
        unsafe { System.realloc(ptr, layout, new) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// One test at a time, so that nothing else allocates beside it.
static ALONE: Mutex<()> = Mutex::new(());

/// Futures of every call that can wait, polled once and dropped, as `select!` in a loop does, while the peer reads nothing.
#[test]
fn calls_that_were_dropped_leave_nothing() {
    const CALLS: i64 = 4000;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let left = World::new(1).run(Duration::from_secs(10_000), async {
        let b =
            Mesh::builder().bind(at(2, 1)).config(|c| c.session.streams.streams = 2).start().await.unwrap();
        let a = Mesh::builder().bind(at(1, 1)).mesh(b.secret()).start().await.unwrap();
        let mut absent = b.ticket();
        (absent.entity, absent.addrs) = (Identity::from_seed(&[77; 32]).id(), vec![at(77, 1)]);
        let peer = a.connect(b.ticket()).await.unwrap();
        let full = peer.open_stream("full", Reliable).await.unwrap();
        let ends = peer.open_stream("ends", Reliable).await.unwrap();
        while full.try_send(&[0; 10_000]).is_ok() {}
        ends.send(&[0; 100_000]).await.unwrap();
        let mut events = a.events();
        let mut left = Vec::new();
        // `finish` comes last, since nothing can be sent after it.
        for kind in
            ["connect", "open", "accept", "recv", "send", "closed", "event", "stats", "flush", "finish"]
        {
            let mut live = 0;
            for n in 0..2 * CALLS {
                if n == CALLS {
                    rt::sleep(Duration::from_millis(100)).await;
                    live = LIVE.load(Relaxed);
                }
                let mut call: Pin<Box<dyn Future<Output = ()> + Send + '_>> = match kind {
                    "connect" => Box::pin(async { drop(a.connect(&absent).await) }),
                    "open" => Box::pin(async { drop(peer.open_stream("more", Reliable).await) }),
                    "accept" => Box::pin(async { drop(a.accept_stream().await) }),
                    "recv" => Box::pin(async { drop(full.recv().await) }),
                    "send" => Box::pin(async { drop(full.send(&[0; 10_000]).await) }),
                    "closed" => Box::pin(async { _ = peer.closed().await }),
                    "event" => Box::pin(async { drop(events.next().await) }),
                    "stats" => Box::pin(async { drop(peer.stats().await) }),
                    "flush" => Box::pin(async { drop(full.flush().await) }),
                    _ => Box::pin(async { drop(ends.finish().await) }),
                };
                poll_fn(|cx| Poll::Ready(_ = call.as_mut().poll(cx))).await;
                drop(call);
                if n % 50 == 0 {
                    rt::sleep(Duration::from_micros(20)).await;
                }
            }
            rt::sleep(Duration::from_millis(100)).await;
            left.push((kind, (LIVE.load(Relaxed) - live) / CALLS));
        }
        left
    });
    let left = left.expect("a call stands still");
    assert!(left.iter().all(|(_, bytes)| *bytes < 20), "bytes that each dropped call left: {left:?}");
}

#[test]
fn memory_stays_below_the_printed_ceiling_and_steady_traffic_asks_for_none() -> Result<()> {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(flood_and_steady_traffic())
}

/// Both ends together: the bodies of request and answer, and what an application's own futures take.
#[test]
fn a_call_asks_for_memory_a_few_times() -> Result<()> {
    const COUNT: u64 = 2000;
    const MOST: u64 = 7;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
        let _on = b.serve_bytes("echo", |_, body| async { Ok(body) }).await?;
        let a = Mesh::builder().mesh(b.secret()).start().await?;
        let peer = soon("connect", a.connect(b.ticket())).await?;
        let mut each = u64::MAX;
        // A queue or a table that reaches a new high asks once more.
        for _ in 0..3 {
            let before = CALLS.load(Relaxed);
            for _ in 0..COUNT {
                let answer = peer.call_bytes("echo", [7; 64]).await.expect("an answer");
                assert_eq!(answer.len(), 64);
            }
            each = each.min((CALLS.load(Relaxed) - before) / COUNT);
        }
        println!("{each} allocations a call");
        assert!(each <= MOST, "{each} allocations a call");
        Ok(())
    })
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Count(u64);

/// Events that all of those have dealt with.
static COUNTED: AtomicU64 = AtomicU64::new(0);

impl Daemon for Count {
    fn handle(&mut self, _: &mut Cx, _: Event) {
        self.0 += 1;
        COUNTED.fetch_add(1, Relaxed);
    }
}

/// Also after a burst, for which it has made room.
#[test]
fn an_idle_daemon_holds_less_than_2_kib_and_wakes_up() -> Result<()> {
    const DAEMONS: u64 = 1000;
    const BURST: u64 = 20;
    /// What is asked of the allocator. `net bench daemon idle` counts what that takes for itself, too.
    const MOST: i64 = 1700;
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let node = Mesh::builder().bind("127.0.0.1:0").start().await?;
        let _first = node.host::<Count>("first").spawn().await?;
        let mut all = Vec::with_capacity(DAEMONS as usize);
        let before = LIVE.load(Relaxed);
        for number in 0..DAEMONS {
            all.push(node.host::<Count>(format!("count/{number}")).spawn().await?);
        }
        for round in 1..=2 {
            for (number, count) in (1..).zip(&all) {
                for _ in 0..BURST {
                    count.tell(&()).await?;
                }
                let told = ((round - 1) * DAEMONS + number) * BURST;
                // One at a time, or there would be a thread for each.
                soon("its events", async {
                    while COUNTED.load(Relaxed) < told {
                        tokio::task::yield_now().await;
                    }
                })
                .await;
            }
            let each = (LIVE.load(Relaxed) - before) / DAEMONS as i64;
            println!("{each} bytes for each idle daemon");
            assert!(each <= MOST, "{each} bytes for each idle daemon");
        }
        Ok(())
    })
}

async fn flood_and_steady_traffic() -> Result<()> {
    // No pool: then the ceiling is what streams, windows and sockets need, and says something.
    let small = || Mesh::builder().bind("127.0.0.1:0").config(|c| c.window_pool = 0);
    let before = LIVE.load(Relaxed);
    let b = small().start().await?;
    let a = small().mesh(b.secret()).start().await?;
    let peer = soon("connect", a.connect(b.ticket())).await?;

    // A flood on eight streams that nobody reads, in messages of one byte and of many.
    let mut streams = Vec::new();
    for i in 0..8usize {
        let tx = soon("open", peer.open_stream("flood", Reliable)).await?;
        let message = vec![7; if i % 2 == 0 { 1 } else { 3000 }];
        for _ in 0..3 {
            while tx.try_send(&message).is_ok() {}
            rt::sleep(Duration::from_millis(5)).await;
        }
        streams.push((tx, soon("accept", b.accept_stream()).await?));
    }
    let ceiling = a.ceiling().await? + b.ceiling().await?;
    let held = PEAK.load(Relaxed) - before;
    println!("at most {held} bytes live, ceiling {ceiling}");
    assert!(held as u64 <= ceiling, "{held} bytes live, ceiling {ceiling}");
    for (tx, rx) in streams {
        tx.reset(0);
        drop((tx, rx));
    }

    // Steady traffic both ways on one stream.
    let tx = soon("open", peer.open_stream("steady", Reliable)).await?;
    tx.send(&[0; 1000]).await?;
    let rx = loop {
        let stream = soon("accept", b.accept_stream()).await?;
        if stream.label() == "steady" {
            break stream;
        }
    };
    rx.recv().await?;
    let message = [3; 1000];
    let round = async |count: usize| -> Result<()> {
        for _ in 0..count {
            for _ in 0..20 {
                tx.send(&message).await?;
                rx.send(&message).await?;
            }
            for (end, mut rest) in [(&rx, 20), (&tx, 20)] {
                while rest > 0 {
                    rest -= end.recv_many(rest, |m| assert_eq!(m.len(), 1000)).await?;
                }
            }
        }
        Ok(())
    };
    soon("warm-up", round(300)).await?;
    // A queue that reaches a new high asks for memory once more; then no part asks for any.
    for stretch in 1.. {
        let packets = a.stats().await?.datagrams_sent + b.stats().await?.datagrams_sent;
        // Without a time limit: that would be an allocation.
        let calls = CALLS.load(Relaxed);
        round(400).await?;
        let calls = CALLS.load(Relaxed) - calls;
        let packets = a.stats().await?.datagrams_sent + b.stats().await?.datagrams_sent - packets;
        println!("{calls} allocations over {packets} packets");
        assert!(packets >= 10_000, "{packets}");
        if calls == 0 {
            break;
        }
        assert!(stretch < 5, "still {calls} allocations over {packets} packets");
    }
    Ok(())
}
