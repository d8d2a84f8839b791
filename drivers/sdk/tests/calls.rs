//! Calls, on every runtime: who answers, what is told when nobody does, and what a handler knows.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use crate::common::{pair, soon};
use net_sdk::call::{Cause, MAX_BODY, Ran};
use net_sdk::{CallError, Caller, Error, Mesh, Refused, Result, rt};

on_every_runtime! {
    a_call_brings_the_answer_of_its_handler
    a_long_call_holds_up_no_short_ones
    an_error_says_what_happened_and_whether_it_ran
    whoever_serves_a_name_is_found
    a_handler_gives_what_is_left_of_its_time_to_those_that_it_calls
    a_service_is_drained
    a_service_that_was_given_up_while_it_began_keeps_nobody_waiting
    one_bad_request_does_not_end_a_service
    what_a_caller_does_wrong_is_not_its_servers_fault
    a_call_whose_time_was_over_before_its_turn_does_not_run
    who_shuts_down_runs_nothing_that_it_cannot_answer
    who_drains_and_shuts_down_has_answered_everybody
    a_service_has_a_limit_and_says_who_may_call
    who_joins_calls_at_once
    a_server_that_does_not_answer_takes_no_room_of_others
    a_service_that_does_not_answer_takes_no_room_of_others
    a_call_that_is_not_polled_holds_up_no_other_one
    a_trait_is_a_service
    floats_arrive_as_they_were_sent
    postcard_is_spoken_and_no_request_is_deep_enough_to_end_a_server
    calls_that_make_calls_do_not_wait_for_themselves
    calls_without_time_are_no_fault_of_a_server
}

async fn postcard_is_spoken_and_no_request_is_deep_enough_to_end_a_server(_: &str) -> Result<()> {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Chain(Option<Box<Chain>>);

    let (_a, b, peer) = pair().await?;
    let links = |chain: Chain| std::iter::successors(Some(&chain), |link| link.0.as_deref()).count();
    let _on = b.serve_postcard("links", move |_, chain: Chain| async move { Ok(links(chain)) }).await?;
    let chain = (1..30).fold(Chain(None), |chain, _| Chain(Some(Box::new(chain))));
    assert_eq!(soon("an answer", peer.call_postcard::<usize>("links", &chain)).await?, 30);
    for (request, words) in [(vec![1; 1 << 20], "too deeply"), (vec![0, 0], "left over")] {
        let error = soon("a refusal", peer.call_bytes("links", request)).await.unwrap_err();
        assert!(matches!(error.cause(), Cause::BadRequest(why) if why.contains(words)), "{error}");
    }
    Ok(())
}

async fn floats_arrive_as_they_were_sent(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let _on = b.serve("echo", |_, all: Vec<f64>| async move { Ok(all) }).await?;
    let sent: Vec<f64> = (1..1_000).map(|n| f64::from(n).sqrt()).collect();
    let back: Vec<f64> = soon("an answer", peer.call("echo", &sent)).await?;
    let changed = sent.iter().zip(&back).filter(|(sent, back)| sent.to_bits() != back.to_bits());
    assert_eq!((back.len(), changed.count()), (sent.len(), 0));
    Ok(())
}

async fn calls_that_make_calls_do_not_wait_for_themselves(_: &str) -> Result<()> {
    let (a, _b, _peer) = pair().await?;
    let _inner = a.serve("inner", |_, text: String| async move { Ok(text.len()) }).await?;
    let mesh = a.clone();
    let outer = move |_, text: String| {
        let mesh = mesh.clone();
        async move { Ok(mesh.call::<usize>("inner", &text).await?) }
    };
    let outer = a.serve("outer", outer).await?;
    // Together more than the requests that are under way to a node at a time.
    let text = "x".repeat(60_000);
    let ask = |_| rt::spawn(a.call::<usize>("outer", &text).within(Duration::from_secs(60)));
    for call in (0..100).map(ask).collect::<Vec<_>>() {
        assert_eq!(soon("answer", call).await.unwrap(), Ok(60_000));
    }
    soon("drain", outer.drain(Duration::from_secs(60))).await;
    Ok(())
}

async fn calls_without_time_are_no_fault_of_a_server(_: &str) -> Result<()> {
    let (a, b, _peer) = pair().await?;
    let _on = b.serve("here", |_, (): ()| async { Ok(()) }).await?;
    for _ in 0..10 {
        assert!(soon("no time", a.call::<()>("here", &()).within(Duration::ZERO)).await.is_err());
    }
    assert_eq!(soon("answer", a.call::<()>("here", &())).await, Ok(()));
    Ok(())
}

#[net_sdk::service]
trait Guests {
    /// How many there are now.
    async fn enter(
        &self,
        caller: Caller,
        name: String,
        with: Option<u32>,
    ) -> std::result::Result<u32, Refused>;
    async fn count(&self) -> u32;
    /// Those who came need not write this one.
    async fn greet(&self, name: String) -> String {
        format!("hello {name}")
    }
}

struct House(AtomicU32, net_sdk::EntityId);

impl Guests for House {
    async fn enter(
        &self,
        caller: Caller,
        name: String,
        with: Option<u32>,
    ) -> std::result::Result<u32, Refused> {
        if caller.id() != self.1 || name.is_empty() {
            return Err(Refused::new("a stranger"));
        }
        let more = 1 + with.unwrap_or(0);
        Ok(self.0.fetch_add(more, Relaxed) + more)
    }

    async fn count(&self) -> u32 {
        self.0.load(Relaxed)
    }
}

async fn a_trait_is_a_service(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let on = soon("serve", House(AtomicU32::new(0), a.id()).serve(&b)).await?;
    let house = GuestsClient::new(&peer);
    assert_eq!(soon("enter", house.enter("ada".into(), Some(2))).await, Ok(3));
    assert_eq!(soon("greet", house.greet("ada".into())).await, Ok("hello ada".into()));
    let refused = soon("no name", house.enter(String::new(), None)).await.unwrap_err();
    assert_eq!(refused.cause(), &Cause::Refused(0x8001, "a stranger".into()));
    // By hand, without what may be left out; and whoever serves it.
    let by_hand = peer.call::<u32>("Guests/enter", &std::collections::BTreeMap::from([("name", "bob")]));
    assert_eq!(soon("by hand", by_hand).await, Ok(4));
    assert_eq!(soon("count", GuestsClient::new(&a).count().within(Duration::from_secs(60))).await, Ok(4));
    assert_eq!(soon("count", peer.call::<u32>("Guests/count", &())).await, Ok(4));
    soon("drain", on.drain(Duration::from_secs(60))).await;
    assert_eq!(soon("gone", house.count()).await.unwrap_err().cause(), &Cause::NotFound);
    Ok(())
}

async fn a_service_has_a_limit_and_says_who_may_call(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let (now, most) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(0)));
    let (running, top) = (now.clone(), most.clone());
    let export = move |_, (): ()| {
        let (running, top) = (running.clone(), top.clone());
        async move {
            top.fetch_max(running.fetch_add(1, Relaxed) + 1, Relaxed);
            rt::sleep(Duration::from_millis(5)).await;
            running.fetch_sub(1, Relaxed);
            Ok(())
        }
    };
    let _on = b.serve("export", export).limit(2).await?;
    let calls: Vec<_> = (0..20).map(|_| rt::spawn(peer.call::<()>("export", &()))).collect();
    for call in calls {
        assert_eq!(soon("answer", call).await.unwrap(), Ok(()));
    }
    assert_eq!((now.load(Relaxed), most.load(Relaxed)), (0, 2));

    let me = a.id();
    let _own = b.serve("own", |_, (): ()| async { Ok(()) }).allow(move |caller| caller.id() == me).await?;
    assert_eq!(soon("may", peer.call::<()>("own", &())).await, Ok(()));
    let not = soon("may not", b.call::<()>("own", &())).await.unwrap_err();
    assert_eq!((not.cause(), not.ran()), (&Cause::NotAllowed, Ran::No));
    Ok(())
}

async fn who_joins_calls_at_once(_: &str) -> Result<()> {
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let _on = b.serve("here", |_, (): ()| async { Ok(7) }).await?;
    let a = Mesh::builder().bind("127.0.0.1:0").join(&b.invite()).start().await?;
    assert_eq!(soon("answer", a.call::<u8>("here", &())).await, Ok(7));
    Ok(())
}

async fn a_server_that_does_not_answer_takes_no_room_of_others(_: &str) -> Result<()> {
    let (a, b, stuck) = pair().await?;
    let c = Mesh::builder().bind("127.0.0.1:0").mesh(b.secret()).start().await?;
    let well = soon("connect", a.connect(c.ticket())).await?;
    let _stuck = b.serve_bytes("never", |_, _| std::future::pending()).await?;
    let _well = c.serve_bytes("echo", |_, body| async { Ok(body) }).await?;
    // More than a node has under way to all peers.
    let ask = |_| rt::spawn(stuck.call_bytes("never", []).within(Duration::from_secs(600)));
    let calls: Vec<_> = (0..66_000).map(ask).collect();
    for _ in 0..3 {
        assert_eq!(soon("answer", well.call_bytes("echo", [7])).await, Ok(vec![7]));
    }
    assert!(calls.iter().all(|call| !call.is_finished()), "they wait");
    calls.iter().for_each(|call| call.abort());
    Ok(())
}

async fn a_service_that_does_not_answer_takes_no_room_of_others(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let _fast = b.serve_bytes("fast", |_, body| async { Ok(body) }).await?;
    // One that answers as soon as a hundred ask.
    let (come, all) = (Arc::new(AtomicU32::new(0)), Arc::new(async_lock::Semaphore::new(0)));
    let full = move |_, body| {
        let (come, all) = (come.clone(), all.clone());
        async move {
            if (come.fetch_add(1, Relaxed) + 1).is_multiple_of(100) {
                all.add_permits(100);
            }
            all.acquire().await.forget();
            Ok(body)
        }
    };
    let _full = b.serve_bytes("full", full).await?;
    // All that a node has under way to a peer: in bytes of long ones and of short ones, and in calls.
    for (calls, bytes, begin) in [(1, MAX_BODY, 1), (70, 60_000, 69), (1_024, 0, 1_024)] {
        let begun = Arc::new(AtomicU32::new(0));
        let count = begun.clone();
        let waits = move |_, _| {
            count.fetch_add(1, Relaxed);
            std::future::pending()
        };
        let slow = format!("slow {calls}");
        let _slow = b.serve_bytes(&slow, waits).await?;
        let ask = |_| rt::spawn(peer.call_bytes(&slow, vec![0; bytes]).within(Duration::from_secs(600)));
        let calls: Vec<_> = (0..calls).map(ask).collect();
        while begun.load(Relaxed) < begin {
            rt::sleep(Duration::from_millis(5)).await;
        }
        for bytes in [0, 100 << 10] {
            assert_eq!(soon("answer", peer.call_bytes("fast", vec![7; bytes])).await, Ok(vec![7; bytes]));
        }
        let together: Vec<_> = (0..100).map(|_| rt::spawn(peer.call_bytes("full", []))).collect();
        for call in together {
            assert_eq!(soon("answer", call).await.unwrap(), Ok(vec![]));
        }
        assert!(calls.iter().all(|call| !call.is_finished()), "they wait");
        calls.iter().for_each(|call| call.abort());
    }
    Ok(())
}

/// As in a `select!` whose other branch runs.
async fn a_call_that_is_not_polled_holds_up_no_other_one(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let _fast = b.serve_bytes("fast", |_, body| async { Ok(body) }).await?;
    let mut calls: Vec<_> = (0..8).map(|_| peer.call_bytes("fast", vec![7; 1 << 20]).into_future()).collect();
    for call in &mut calls {
        assert!(!poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx).is_ready())).await);
    }
    assert_eq!(soon("answer", peer.call_bytes("fast", [1])).await, Ok(vec![1]));
    for call in calls {
        assert_eq!(soon("answer", call).await.map(|body| body.len()), Ok(1 << 20));
    }
    Ok(())
}

async fn a_call_brings_the_answer_of_its_handler(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let _sum = b.serve("sum", |_, (x, y): (i32, i32)| async move { Ok(x + y) }).await?;
    let me = a.id();
    let who = move |caller: net_sdk::Caller, body: Vec<u8>| async move {
        assert_eq!((caller.id(), caller.header("tag")), (me, Some(&b"7"[..])));
        // Some handlers wait, most do not.
        rt::sleep(Duration::from_millis(5)).await;
        Ok(body.into_iter().rev().collect())
    };
    let _who = b.serve_bytes("reverse", who).await?;
    assert_eq!(soon("sum", peer.call::<i32>("sum", &(1, 2))).await, Ok(3));
    let long = vec![7; 1 << 20];
    let back = soon("reverse", peer.call_bytes("reverse", long.clone()).header("tag", "7")).await;
    assert!(back.unwrap() == long);
    // Many at once, each with its own answer.
    let calls: Vec<_> = (0..500).map(|n| rt::spawn(peer.call::<i32>("sum", &(n, 1)))).collect();
    for (n, call) in calls.into_iter().enumerate() {
        assert_eq!(soon("answer", call).await.unwrap(), Ok(n as i32 + 1));
    }
    Ok(())
}

async fn a_long_call_holds_up_no_short_ones(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let _on = b.serve_bytes("echo", |_, body| async { Ok(body) }).await?;
    let long: Vec<u8> = (0..20_u32 << 20).map(|n| (n / 251) as u8).collect();
    // All are made before one begins: the first could be over while the last is copied.
    let calls = [(); 3].map(|()| peer.call_bytes("echo", long.clone()).within(Duration::from_secs(60)));
    let mut calls = Vec::from(calls.map(rt::spawn));
    // There and back again and again, while 60 MiB are under way.
    let mut short = 0;
    while !calls.iter().any(rt::Task::is_finished) {
        assert_eq!(soon("short", peer.call_bytes("echo", "x")).await, Ok(b"x".to_vec()));
        short += 1;
    }
    assert!(short >= 5, "{short} short calls beside long ones");
    while let Some(call) = calls.pop() {
        assert!(soon("long", call).await.unwrap().is_ok_and(|back| back == long));
    }
    let above = peer.call_bytes("echo", vec![0; MAX_BODY + 1]);
    let refused = soon("refused", above).await.unwrap_err();
    assert!(refused.ran() == Ran::No && refused.to_string().contains("MAX_BODY"), "{refused}");
    Ok(())
}

async fn an_error_says_what_happened_and_whether_it_ran(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let fails = |_, how: u8| async move {
        match how {
            0 => Err(Refused::with_status(0x8005, "not today")),
            1 => Err("x".parse::<i32>().unwrap_err())?,
            2 => panic!("a handler's own fault"),
            3 => Err(Refused::not_allowed()),
            _ => {
                rt::sleep(Duration::from_secs(60)).await;
                Ok(())
            }
        }
    };
    let _on = b.serve("fails", fails).await?;
    let call = async |how: u8| {
        // Nobody answers the last one.
        let time = Duration::from_millis(if how < 4 { 60_000 } else { 500 });
        soon("error", peer.call::<()>("fails", &how).within(time)).await.unwrap_err()
    };
    let expected = [
        (Cause::Refused(0x8005, "not today".into()), Ran::Yes),
        (Cause::Refused(0x8001, "invalid digit found in string".into()), Ran::Yes),
        (Cause::Server(6), Ran::Maybe),
        (Cause::NotAllowed, Ran::No),
    ];
    for (how, (cause, ran)) in (0..).zip(expected) {
        let error = call(how).await;
        assert_eq!((error.cause(), error.ran()), (&cause, ran));
    }
    let late = call(4).await;
    assert_eq!(late.ran(), Ran::Maybe);
    let text = format!("calling `fails` at {}: there was no answer in time (it may have run)", b.id());
    assert_eq!(format!("{late:?}"), text);
    // Not a number, not served, and not a name.
    let cause = |error: CallError| error.cause().clone();
    let bad = soon("bad request", peer.call::<()>("fails", "seven")).await.unwrap_err();
    assert!(matches!(bad.cause(), Cause::BadRequest(_)) && bad.ran() == Ran::No, "{bad}");
    let nobody = soon("nobody", peer.call::<()>("missing", &1)).await.unwrap_err();
    assert_eq!((nobody.ran(), cause(nobody)), (Ran::No, Cause::NotFound));
    assert!(soon("no name", peer.call::<()>("", &1)).await.is_err());
    // A name is served once, and the first one goes on.
    let second = soon("second", b.serve("fails", |_, (): ()| async { Ok(()) })).await;
    assert!(matches!(second, Err(Error::Config(_))), "{second:?}");
    assert_eq!(cause(call(3).await), Cause::NotAllowed);
    Ok(())
}

async fn whoever_serves_a_name_is_found(_: &str) -> Result<()> {
    let (a, b, _peer) = pair().await?;
    let c = Mesh::builder().bind("127.0.0.1:0").mesh(b.secret()).start().await?;
    soon("connect", a.connect(c.ticket())).await?;
    let ask = async |mesh: &Mesh| soon("answer", mesh.call::<u8>("where", &())).await;
    let nobody = ask(&a).await.unwrap_err();
    assert_eq!((nobody.cause(), nobody.ran()), (&Cause::NoServer, Ran::No));
    let _on = c.serve("here", |_, (): ()| async { Ok(2) }).await?;
    assert_eq!(soon("answer", a.call::<u8>("here", &())).await, Ok(2));
    assert_eq!(soon("answer", a.call_bytes("here", "null")).await, Ok(b"2".to_vec()));
    // Whoever serves it itself asks nobody else, also if it did not a moment ago.
    let _own = a.serve("where", |_, (): ()| async { Ok(1) }).await?;
    assert_eq!(ask(&a).await, Ok(1));
    Ok(())
}

async fn a_handler_gives_what_is_left_of_its_time_to_those_that_it_calls(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let _inner = a
        .serve(
            "inner",
            |caller, (): ()| async move { Ok(caller.until().since(rt::now()).as_millis() as u64) },
        )
        .await?;
    let back = b.clone();
    let outer = move |_, (): ()| {
        let back = back.clone();
        async move { Ok(back.call::<u64>("inner", &()).within(Duration::from_secs(60)).await?) }
    };
    let _outer = b.serve("outer", outer).await?;
    let left = soon("left", peer.call::<u64>("outer", &()).within(Duration::from_secs(5))).await;
    assert!(left.as_ref().is_ok_and(|left| *left <= 5_000), "{left:?}");
    Ok(())
}

async fn a_service_is_drained(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let begun = Arc::new(AtomicU32::new(0));
    let count = begun.clone();
    let slow = move |_, wait: u64| {
        count.fetch_add(1, Relaxed);
        async move {
            rt::sleep(Duration::from_millis(wait)).await;
            Ok(wait)
        }
    };
    let on = b.serve("slow", slow).await?;
    let calls = [200, 600_000].map(|wait| {
        let call = peer.call::<u64>("slow", &wait).within(Duration::from_secs(60));
        rt::spawn(call)
    });
    while begun.load(Relaxed) < 2 {
        rt::sleep(Duration::from_millis(5)).await;
    }
    soon("drained", on.drain(Duration::from_secs(2))).await;
    let [short, long] = calls;
    assert_eq!(soon("short", short).await.unwrap(), Ok(200), "who runs is waited for");
    let ended = soon("long", long).await.unwrap().unwrap_err();
    assert_eq!((ended.cause(), ended.ran()), (&Cause::Server(5), Ran::Maybe));
    let late = soon("late", peer.call::<u64>("slow", &1u64)).await.unwrap_err();
    assert_eq!(late.cause(), &Cause::NotFound);
    Ok(())
}

async fn a_service_that_was_given_up_while_it_began_keeps_nobody_waiting(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    for _ in 0..20 {
        // Dropped at its first wait: the name may be taken already.
        let begun = rt::timeout(Duration::ZERO, b.serve("half", |_, (): ()| async { Ok(()) })).await;
        drop(begun);
        let asked = soon("an end", peer.call::<()>("half", &()).within(Duration::from_secs(60))).await;
        // It may have begun in time, and answered.
        assert!(asked.as_ref().map_or_else(|error| error.ran() != Ran::Yes, |()| true), "{asked:?}");
    }
    let _on = b.serve("half", |_, (): ()| async { Ok(()) }).await?;
    assert_eq!(soon("an answer", peer.call::<()>("half", &())).await, Ok(()));
    Ok(())
}

async fn one_bad_request_does_not_end_a_service(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    // The first byte is looked at before anything is awaited, as in any closure that is not only `async move`.
    let first = |_: net_sdk::Caller, body: Vec<u8>| {
        let first = body[0];
        async move { Ok(vec![first]) }
    };
    let _on = b.serve_bytes("first", first).await?;
    let call = async |body: &[u8]| {
        let call = peer.call_bytes("first", body).within(Duration::from_secs(2));
        soon("first", call).await
    };
    assert_eq!(call(b"x").await, Ok(b"x".to_vec()));
    let bad = call(b"").await.unwrap_err();
    assert_eq!(call(b"x").await, Ok(b"x".to_vec()), "after a bad request, which heard: {bad}");
    assert_eq!(bad.cause(), &Cause::Server(6));
    Ok(())
}

async fn what_a_caller_does_wrong_is_not_its_servers_fault(_: &str) -> Result<()> {
    let (a, b, _peer) = pair().await?;
    let _on = b.serve("here", |_, (): ()| async { Ok(2) }).await?;
    assert_eq!(soon("answer", a.call::<u8>("here", &())).await, Ok(2));
    for _ in 0..5 {
        let call = a.call::<u8>("here", &()).header(&"x".repeat(65), "too long a name");
        soon("refused here", call).await.unwrap_err();
    }
    assert_eq!(soon("answer", a.call::<u8>("here", &())).await, Ok(2), "somebody else's call");
    Ok(())
}

async fn a_call_whose_time_was_over_before_its_turn_does_not_run(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let ran = Arc::new(AtomicU32::new(0));
    let count = ran.clone();
    let computes = move |_, (): ()| {
        count.fetch_add(1, Relaxed);
        async {
            std::thread::sleep(Duration::from_millis(100));
            Ok(())
        }
    };
    let _on = b.serve("computes", computes).await?;
    let calls =
        (0..40).map(|_| rt::spawn(peer.call::<()>("computes", &()).within(Duration::from_millis(500))));
    for call in calls.collect::<Vec<_>>() {
        let _ = soon("end", call).await;
    }
    rt::sleep(Duration::from_secs(5)).await;
    let ran = ran.load(Relaxed);
    assert!(ran < 20, "{ran} of 40 ran; after half a second nobody waited for any");
    Ok(())
}

async fn who_shuts_down_runs_nothing_that_it_cannot_answer(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let ran = Arc::new(AtomicU32::new(0));
    let count = ran.clone();
    let pays = move |_, (): ()| {
        count.fetch_add(1, Relaxed);
        async { Ok(()) }
    };
    let _on = b.serve("pay", pays).await?;
    // Something that is not acknowledged for a while: a reader who does not read.
    let (_tx, _rx) = crate::common::opened(&b, &peer, net_sdk::Mode::Reliable).await?;
    let tx = _rx;
    let full = rt::spawn(async move { while tx.send(&[0; 60_000]).await.is_ok() {} });
    rt::sleep(Duration::from_millis(500)).await;
    let ending = b.clone();
    let end = rt::spawn(async move { ending.shutdown_within(Duration::from_secs(5)).await });
    rt::sleep(Duration::from_millis(500)).await;
    let call = soon("pay", peer.call::<()>("pay", &()).within(Duration::from_secs(2))).await;
    let ran = ran.load(Relaxed);
    assert!(call.is_ok() || ran == 0, "it ran {ran} times, and its caller heard: {call:?}");
    drop((full, end, a));
    Ok(())
}

async fn who_drains_and_shuts_down_has_answered_everybody(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let begun = Arc::new(AtomicU32::new(0));
    let count = begun.clone();
    let pages = move |_, _| {
        count.fetch_add(1, Relaxed);
        async {
            rt::sleep(Duration::from_millis(300)).await;
            Ok(vec![7; 2 << 20])
        }
    };
    let on = b.serve_bytes("page", pages).await?;
    let calls: Vec<_> = (0..16).map(|_| rt::spawn(peer.call_bytes("page", ""))).collect();
    while begun.load(Relaxed) < 16 {
        rt::sleep(Duration::from_millis(5)).await;
    }
    soon("drained", on.drain(Duration::from_secs(10))).await;
    soon("ended", b.shutdown()).await;
    let mut lost = Vec::new();
    for call in calls {
        lost.extend(soon("page", call).await.unwrap().map(|page| page.len()).err());
    }
    assert!(lost.is_empty(), "{} of 16 have no answer: {:?}", lost.len(), lost[0]);
    Ok(())
}
