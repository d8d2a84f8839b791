//! Calls with items, on every runtime: from the server, from the caller, both; and what either hears if the other fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use crate::common::{opened, pair, soon};
use net_sdk::call::{Cause, Ran};
use net_sdk::{Error, Items, ItemsCall, Mesh, Mode, Peer, Refused, Result, StreamError, rt};
use serde::de::DeserializeOwned;

on_every_runtime! {
    a_feed_comes_whole_and_then_the_answer
    an_upload_ends_with_a_summary
    both_speak_at_the_same_time
    what_was_sent_comes_before_the_error
    a_handler_learns_that_nobody_listens
    items_end_with_a_handler_that_panics
    a_quiet_feed_leaves_its_place_with_its_caller
    a_part_of_an_upload_is_not_taken_for_the_whole
    a_handler_that_has_enough_answers_at_once
    an_upload_ends_with_its_handler_whoever_else_has_the_items
    hundreds_of_calls_with_items_at_once
    a_call_that_does_not_begin_leaves_no_stream
    whoever_has_items_is_found
    streams_of_calls_are_seen_by_nobody_else
    a_service_with_items_is_drained
    a_feed_without_end_is_ended_when_its_service_is_drained
    who_shuts_down_breaks_its_calls
}

/// Sends the numbers below `end`, and answers how many these were.
async fn count(_: net_sdk::Caller, end: u32, items: Items) -> Result<u32, Refused> {
    for n in 0..end {
        items.send(&n).await?;
    }
    Ok(end)
}

/// Adds what it is sent.
async fn sum(_: net_sdk::Caller, (): (), numbers: Items<u64>) -> Result<u64, Refused> {
    let mut sum = 0;
    while let Some(number) = numbers.next().await? {
        sum += number;
    }
    Ok(sum)
}

/// Calls with the number that is sent, and gets numbers.
async fn begin<A: DeserializeOwned + 'static>(peer: &Peer, service: &str, n: u32) -> ItemsCall<u32, A> {
    soon("the beginning", peer.call::<A>(service, &n).items()).await.unwrap()
}

async fn all<A>(call: &ItemsCall<u32, A>) -> Vec<u32> {
    let mut got = Vec::new();
    while let Some(n) = soon("an item", call.next()).await.unwrap() {
        got.push(n);
    }
    got
}

/// Waits until no call between these two has a stream any more.
async fn no_stream_is_left(nodes: [&Mesh; 2]) {
    for peer in nodes.iter().flat_map(|node| node.peers()) {
        let left = async {
            while peer.streams().await.unwrap().iter().any(|stream| stream.label.is_some()) {
                rt::sleep(Duration::from_millis(5)).await;
            }
        };
        soon("the end of all streams", left).await;
    }
}

async fn a_feed_comes_whole_and_then_the_answer(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let _on = b.serve_items("count", count).await?;
    let feed = begin::<u32>(&peer, "count", 10_000).await;
    assert_eq!(feed.server(), b.id());
    assert_eq!(all(&feed).await, (0..10_000).collect::<Vec<_>>());
    assert_eq!(soon("the answer", feed.answer()).await, Ok(10_000));
    // Who wants only the answer need not read.
    assert_eq!(soon("the answer", begin::<u32>(&peer, "count", 200_000).await.answer()).await, Ok(200_000));
    drop(feed);
    no_stream_is_left([&a, &b]).await;
    Ok(())
}

async fn an_upload_ends_with_a_summary(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let _sum = b.serve_items("sum", sum).await?;
    let upload = soon("sum", peer.call::<u64>("sum", &()).items::<()>()).await.unwrap();
    for n in 0..1_000u64 {
        soon("room", upload.send(&n)).await.unwrap();
    }
    assert_eq!(soon("the answer", upload.answer()).await, Ok(499_500));
    let late = upload.send(&1).await.unwrap_err();
    assert_eq!(late.cause(), &Cause::Items(Error::Closed));
    drop(upload);

    let len = |_, (): (), parts: Items| async move {
        let mut len = 0;
        while let Some(part) = parts.next_bytes().await? {
            len += part.len();
        }
        Ok(len)
    };
    let _len = b.serve_items("len", len).await?;
    let upload = soon("len", peer.call::<usize>("len", &()).items::<()>()).await.unwrap();
    for len in [0, 1, 100_000, 4 << 20] {
        soon("room", upload.send_bytes(&vec![7; len])).await.unwrap();
    }
    let long = soon("a refusal", upload.send_bytes(&vec![7; 5 << 20])).await.unwrap_err();
    assert_eq!(long.cause(), &Cause::Items(Error::TooLarge { len: 5 << 20, limit: 4 << 20 }));
    assert_eq!(soon("the answer", upload.answer()).await, Ok(100_001 + (4 << 20)));
    drop(upload);
    no_stream_is_left([&a, &b]).await;
    Ok(())
}

async fn both_speak_at_the_same_time(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let echo = |_, (): (), words: Items<String>| async move {
        while let Some(word) = words.next().await? {
            words.send(&word).await?;
        }
        Ok(())
    };
    let _on = b.serve_items("echo", echo).await?;
    let chat = soon("echo", peer.call::<()>("echo", &()).items::<String>()).await.unwrap();
    let speaking = chat.clone();
    // More than both windows take: it goes on only because both are read.
    let word = "x".repeat(10_000);
    let said = word.clone();
    let speaker = rt::spawn(async move {
        for _ in 0..1_000 {
            speaking.send(&said).await?;
        }
        speaking.end();
        Ok::<_, net_sdk::CallError>(())
    });
    let mut heard = 0;
    while let Some(back) = soon("an echo", chat.next()).await.unwrap() {
        assert!(back == word);
        heard += 1;
    }
    assert_eq!((heard, soon("the speaker", speaker).await.unwrap()), (1_000, Ok(())));
    assert_eq!(soon("the answer", chat.answer()).await, Ok(()));
    Ok(())
}

async fn what_was_sent_comes_before_the_error(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let fails = |_, how: u32, items: Items| async move {
        for n in 0..100 {
            items.send(&n).await?;
        }
        assert!(how > 0, "a handler's own fault");
        if how == 1 {
            return Err(Refused::with_status(0x8005, "out of rows"));
        }
        items.send("no number").await?;
        Ok(())
    };
    let _on = b.serve_items("fails", fails).await?;
    let refused = begin::<()>(&peer, "fails", 1).await;
    for n in 0..100 {
        assert_eq!(soon("an item", refused.next()).await, Ok(Some(n)));
    }
    for _ in 0..2 {
        let error = soon("the error", refused.next()).await.unwrap_err();
        assert_eq!((error.cause(), error.ran()), (&Cause::Refused(0x8005, "out of rows".into()), Ran::Yes));
    }
    assert!(soon("the same", refused.answer()).await.is_err());
    // A quick panic overtakes the beginning.
    let panics = async { peer.call::<()>("fails", &0).items::<u32>().await?.answer().await };
    let panicked = soon("an end", panics).await.unwrap_err();
    assert_eq!((panicked.cause(), panicked.ran()), (&Cause::Server(6), Ran::Maybe));
    let odd = begin::<()>(&peer, "fails", 2).await;
    let error = loop {
        match soon("an item", odd.next()).await {
            Ok(item) => assert!(item.is_some()),
            Err(error) => break error,
        }
    };
    assert!(matches!(error.cause(), Cause::Items(Error::Item(_))), "{error}");
    Ok(())
}

async fn a_handler_learns_that_nobody_listens(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let ended = Arc::new(AtomicU32::new(0));
    let count = ended.clone();
    // One sends without end, the other has nothing to say and waits.
    let feed = move |_, speaks: u32, items: Items| {
        let count = count.clone();
        async move {
            if speaks == 1 {
                while items.send(&speaks).await.is_ok() {}
            } else {
                items.next().await.unwrap_err();
            }
            count.fetch_add(1, Relaxed);
            Ok(())
        }
    };
    let _on = b.serve_items("feed", feed).await?;
    let (loud, quiet) = (begin::<()>(&peer, "feed", 1).await, begin::<()>(&peer, "feed", 0).await);
    assert_eq!(soon("an item", loud.next()).await, Ok(Some(1)));
    assert_eq!(ended.load(Relaxed), 0);
    drop((loud, quiet));
    let both = async {
        while ended.load(Relaxed) < 2 {
            rt::sleep(Duration::from_millis(5)).await;
        }
    };
    soon("the ends of both", both).await;
    no_stream_is_left([&a, &b]).await;
    Ok(())
}

/// A task of it has them, too, and waits for the caller as the caller does for it.
async fn items_end_with_a_handler_that_panics(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    // Else the news of the panic may overtake the stream, and be the outcome of `items`.
    let (begins, has_begun) = async_channel::bounded::<()>(1);
    let chat = move |_, n: u32, items: Items| {
        let has_begun = has_begun.clone();
        async move {
            let listens = items.clone();
            drop(rt::spawn(async move { listens.next().await }));
            _ = has_begun.recv().await;
            items.send(&n).await?;
            assert_ne!(n, 13, "on purpose");
            Ok(())
        }
    };
    let _on = b.serve_items("chat", chat).await?;
    let chat = begin::<()>(&peer, "chat", 13).await;
    drop(begins);
    assert_eq!(soon("an item", chat.next()).await, Ok(Some(13)));
    assert_eq!(soon("the end", chat.next()).await.unwrap_err().cause(), &Cause::Server(6));
    Ok(())
}

/// It has nothing to say for hours. Its callers come and go.
async fn a_quiet_feed_leaves_its_place_with_its_caller(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let quiet = |_, (): (), items: Items| async move {
        std::future::pending::<()>().await;
        items.send("at last").await?;
        Ok(())
    };
    let _on = b.serve_items("quiet", quiet).repeatable().await?;
    let running = async |calls: u32| {
        while soon("services", b.services()).await.unwrap()[0].running != calls {
            rt::sleep(Duration::from_millis(5)).await;
        }
    };
    let feeds = [begin_quiet(&peer).await, begin_quiet(&peer).await];
    soon("both feeds", running(2)).await;
    let [first, second] = feeds;
    drop(first);
    soon("the end of who gave up", running(1)).await;
    soon("the end of the caller", a.shutdown()).await;
    soon("the end of who is gone", running(0)).await;
    drop(second);
    Ok(())
}

async fn begin_quiet(peer: &Peer) -> ItemsCall<String, ()> {
    soon("the beginning", peer.call::<()>("quiet", &()).items()).await.unwrap()
}

async fn a_part_of_an_upload_is_not_taken_for_the_whole(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let (tell, told) = async_channel::unbounded();
    let upload = move |_, (): (), items: Items<u32>| {
        let tell = tell.clone();
        async move {
            let end = loop {
                match items.next().await {
                    Ok(Some(_)) => {}
                    end => break end,
                }
            };
            _ = tell.send(end).await;
            Ok(())
        }
    };
    let _on = b.serve_items("upload", upload).await?;
    let whole = soon("the beginning", peer.call::<()>("upload", &()).items::<()>()).await.unwrap();
    whole.send(&1).await.unwrap();
    whole.end();
    assert_eq!(soon("the end", told.recv()).await, Ok(Ok(None)));
    let part = soon("the beginning", peer.call::<()>("upload", &()).items::<()>()).await.unwrap();
    part.send(&1).await.unwrap();
    drop(part);
    assert_eq!(soon("the end", told.recv()).await, Ok(Err(Error::Reset(0))));
    Ok(())
}

async fn a_handler_that_has_enough_answers_at_once(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let one = |_, fails: bool, items: Items<u32>| async move {
        let first = items.next().await?;
        if fails { Err(Refused::new("not this one")) } else { Ok(first) }
    };
    let _on = b.serve_items("one", one).await?;
    for fails in [false, true] {
        let upload = soon("one", peer.call::<Option<u32>>("one", &fails).items::<()>()).await.unwrap();
        let error = loop {
            if let Err(error) = soon("room", upload.send(&7)).await {
                break error;
            }
        };
        let answer = soon("the answer", upload.answer()).await;
        if fails {
            assert_eq!(error.cause(), &Cause::Refused(0x8001, "not this one".into()));
            assert_eq!(answer, Err(error));
        } else {
            assert_eq!((error.cause(), answer), (&Cause::Items(Error::Stopped(0)), Ok(Some(7))));
        }
    }
    Ok(())
}

/// As a chat has those of its members, to tell them what others say.
async fn an_upload_ends_with_its_handler_whoever_else_has_the_items(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let (joins, members) = async_channel::unbounded();
    let chat = move |_, _: u32, items: Items<String>| {
        joins.try_send(items.clone()).unwrap();
        async move {
            items.next().await?;
            Err::<(), _>(Refused::new("not here"))
        }
    };
    let _on = b.serve_items("chat", chat).await?;
    let (chat, word) = (begin::<()>(&peer, "chat", 0).await, "x".repeat(10_000));
    let error = loop {
        if let Err(error) = soon("room", chat.send(&word)).await {
            break error;
        }
    };
    assert_eq!(error.cause(), &Cause::Refused(0x8001, "not here".into()));
    let member = members.try_recv().unwrap();
    assert_eq!(soon("the end", member.next()).await, Err(Error::Closed));
    Ok(())
}

async fn hundreds_of_calls_with_items_at_once(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let _on = b.serve_items("count", count).await?;
    let calls = (0..500).map(|n| {
        let peer = peer.clone();
        rt::spawn(async move { all(&begin::<u32>(&peer, "count", n).await).await })
    });
    for (n, call) in calls.collect::<Vec<_>>().into_iter().enumerate() {
        assert_eq!(soon("a feed", call).await.unwrap(), (0..n as u32).collect::<Vec<_>>());
    }
    no_stream_is_left([&a, &b]).await;
    Ok(())
}

async fn a_call_that_does_not_begin_leaves_no_stream(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let _items = b.serve_items("count", count).await?;
    let _plain = b.serve("plain", |_, (): ()| async { Ok(()) }).await?;
    let _closed =
        b.serve_items("closed", |_, (): (), _: Items| async { Err::<(), _>(Refused::not_allowed()) }).await?;
    let causes = [("count", "not a number"), ("plain", ""), ("missing", ""), ("closed", "")];
    for (service, request) in causes {
        let error = match soon("an end", peer.call::<()>(service, request).items::<()>()).await {
            Ok(begun) => soon("an end", begun.next()).await.unwrap_err(),
            Err(error) => error,
        };
        assert_eq!(error.ran(), Ran::No, "{error}");
    }
    let plain = soon("an end", peer.call::<u32>("count", &3).into_future()).await.unwrap_err();
    assert!(plain.to_string().contains("this service has items: call it with `.items()`"), "{plain}");
    let own = soon("an end", peer.call::<()>("plain", &()).header("\u{1}items", "7").into_future()).await;
    assert!(matches!(own.unwrap_err().cause(), Cause::Request(_)));
    // One who gives up before the server could begin.
    drop(rt::timeout(Duration::ZERO, peer.call::<u32>("count", &3).items::<u32>()).await);
    assert_eq!(all(&begin::<u32>(&peer, "count", 3).await).await, [0, 1, 2]);
    no_stream_is_left([&a, &b]).await;
    Ok(())
}

async fn whoever_has_items_is_found(_: &str) -> Result<()> {
    let (a, b, _peer) = pair().await?;
    let c = Mesh::builder().bind("127.0.0.1:0").mesh(b.secret()).start().await?;
    soon("connect", a.connect(c.ticket())).await?;
    let nobody = soon("an end", a.call::<u32>("count", &3).items::<u32>()).await.unwrap_err();
    assert_eq!((nobody.cause(), nobody.ran()), (&Cause::NoServer, Ran::No));
    let _on = c.serve_items("there", count).await?;
    for _ in 0..3 {
        let feed = soon("the beginning", a.call::<u32>("there", &3).items()).await.unwrap();
        assert_eq!((feed.server(), all(&feed).await), (c.id(), vec![0, 1, 2]));
    }
    Ok(())
}

async fn streams_of_calls_are_seen_by_nobody_else(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let refused = soon("a refusal", peer.open_stream("\u{1}call", Mode::Reliable)).await;
    assert!(matches!(refused, Err(Error::Stream(StreamError::Reserved))), "{refused:?}");
    let _on = b.serve_items("count", count).await?;
    let accepting = a.clone();
    let accepted = rt::spawn(async move { accepting.accept_stream().await });
    let feed = begin::<u32>(&peer, "count", 3).await;
    assert_eq!(all(&feed).await, [0, 1, 2]);
    let back = soon("the caller", b.accept_peer()).await?;
    let logs = soon("open", back.open_stream("logs", Mode::Reliable)).await?;
    logs.send(b"first").await?;
    assert_eq!(soon("accept", accepted).await.unwrap()?.label(), "logs");
    opened(&b, &peer, Mode::Reliable).await?;
    Ok(())
}

async fn a_service_with_items_is_drained(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let on = b.serve_items("count", count).await?;
    let feeds = [begin::<u32>(&peer, "count", 50_000).await, begin::<u32>(&peer, "count", 50_000).await];
    let node = b.clone();
    let drained = rt::spawn(async move {
        on.drain(Duration::from_secs(60)).await;
        node.shutdown().await
    });
    for feed in &feeds {
        assert_eq!(all(feed).await.len(), 50_000);
        assert_eq!(soon("the answer", feed.answer()).await, Ok(50_000));
    }
    drop(feeds);
    soon("the end", drained).await.unwrap();
    Ok(())
}

async fn a_feed_without_end_is_ended_when_its_service_is_drained(_: &str) -> Result<()> {
    let (a, b, peer) = pair().await?;
    let endless = |_, (): (), items: Items| async move {
        while items.send(&1).await.is_ok() {}
        Ok(())
    };
    let on = b.serve_items("endless", endless).await?;
    let feed = soon("the beginning", peer.call::<()>("endless", &()).items::<u32>()).await.unwrap();
    let drained = rt::spawn(on.drain(Duration::from_millis(100)));
    let error = loop {
        if let Err(error) = soon("an item", feed.next()).await {
            break error;
        }
    };
    assert_eq!((error.cause(), error.ran()), (&Cause::Server(5), Ran::Maybe));
    soon("the end", drained).await.unwrap();
    drop(feed);
    no_stream_is_left([&a, &b]).await;
    Ok(())
}

async fn who_shuts_down_breaks_its_calls(_: &str) -> Result<()> {
    let (_a, b, peer) = pair().await?;
    let waits = |_, (): (), items: Items<()>| async move {
        items.send(&1).await?;
        Ok(items.next().await?)
    };
    let _on = b.serve_items("waits", waits).await?;
    let feed = soon("the beginning", peer.call::<Option<()>>("waits", &()).items::<u32>()).await.unwrap();
    assert_eq!(soon("an item", feed.next()).await, Ok(Some(1)));
    soon("the end", b.shutdown()).await;
    let error = soon("the error", feed.next()).await.unwrap_err();
    assert_eq!(error.ran(), Ran::Maybe, "{error}");
    assert!(matches!(error.cause(), Cause::Items(Error::Disconnected(_))), "{error}");
    Ok(())
}
