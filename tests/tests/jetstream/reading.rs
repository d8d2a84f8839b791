//! Cursors, and what a reader is told when something is gone.

use super::*;

use net_sdk::SdkError;
use net_sdk::net::{AdapterError, Cursor, PollRequest, ReadOptions};

async fn emit(bus: &Net, numbers: std::ops::Range<u32>) {
    numbers.for_each(|n| _ = bus.emit_raw(n.to_le_bytes()).expect("room"));
    soon("flush", bus.flush()).await.expect("flushed");
}

fn number(event: &StoredEvent) -> u32 {
    u32::from_le_bytes(event.raw[..].try_into().expect("a number"))
}

#[test]
fn a_cursor_goes_on_after_a_restart_of_both_sides() {
    let mut server = Server::start(Nats::new());
    on_smol(async |_| {
        let first = bus(JetStream::new(server.url())).await;
        emit(&first, 0..500).await;
        let page = first.poll(PollRequest::new().limit(200)).await.expect("a page");
        assert!(page.events.iter().map(number).eq(0..200) && page.has_more);
        let token = page.cursor.token();
        soon("shutdown", first.shutdown()).await;
        server.kill();
        server.restart();
        let second = bus(JetStream::new(server.url())).await;
        emit(&second, 500..510).await;
        let cursor = Cursor::from_token(&token).expect("a token");
        let page = second.poll(PollRequest::new().cursor(cursor.clone()).limit(1000)).await.expect("a page");
        assert!(page.events.iter().map(number).eq(200..510), "{}", page.events.len());
        assert!(page.lost.is_empty() && !page.has_more);
        let again = second.poll(PollRequest::new().cursor(page.cursor).limit(10)).await.expect("a page");
        assert!(again.events.is_empty(), "nothing is behind the end");
        let mut all = second.subscribe_with(ReadOptions::new().cursor(cursor)).await.expect("room");
        for n in 200..510 {
            assert_eq!(number(&event(&mut all).await), n);
        }
        emit(&second, 510..520).await;
        for n in 510..520 {
            assert_eq!(number(&event(&mut all).await), n);
        }
        soon("shutdown", second.shutdown()).await;
    });
}

/// Servers before 2.10 drop a question without a word if events come just as its time is over.
#[test]
fn events_that_come_as_a_question_ends_are_read() {
    const EVENTS: u32 = 2_000;
    let server = Server::start(Nats::new());
    on_tokio(async |_| {
        let bus = bus(JetStream::new(server.url())).await;
        let adapter = bus.bus().adapter().expect("an engine");
        let (mut at, mut read) = (Position::START, 0);
        for round in 1..=10 {
            (0..EVENTS).for_each(|n| _ = bus.emit_to(0, n.to_le_bytes()).expect("room"));
            soon("all of them", async {
                while read < round * EVENTS {
                    let pages = adapter.read(&[(0, Some(at))], 100, Duration::from_millis(3)).await;
                    for page in pages.expect("an answer") {
                        read += page.events.len() as u32;
                        at = page.events.last().map_or(at, |event| event.position);
                    }
                }
            })
            .await;
        }
        soon("shutdown", bus.shutdown()).await;
    });
}

/// A server may be told to give few at a time, and then gives none to who asks for more.
#[test]
fn who_may_ask_for_few_events_at_a_time_reads_all() {
    let limits = "jetstream { store_dir: \"{dir}/jetstream\", limits { max_request_batch: 5 } }";
    let server = Server::start(Nats::new().plain().line(limits));
    on_tokio(async |_| {
        let bus = bus(JetStream::new(server.url())).await;
        emit(&bus, 0..100).await;
        let mut all = bus.subscribe().await.expect("room");
        for n in 0..100 {
            assert_eq!(number(&event(&mut all).await), n);
        }
        let page = bus.poll(PollRequest::new().limit(50)).await.expect("a page");
        assert!(page.events.iter().map(number).eq(0..50));
        let work = Durable::open(JetStream::new(server.url()), "work", Duration::from_secs(30)).await;
        let mut work = work.expect("a consumer");
        for _ in 0..50 {
            assert!(noted(&mut work).await.is_some());
        }
        soon("shutdown", bus.shutdown()).await;
    });
}

#[test]
fn what_was_trimmed_is_told_as_lost() {
    let server = Server::start(Nats::new());
    on_tokio(async |_| {
        let bus = bus(JetStream::new(server.url()).max_messages(100)).await;
        emit(&bus, 0..50).await;
        let page = bus.poll(PollRequest::new().limit(10)).await.expect("a page");
        let at = page.events[9].position;
        emit(&bus, 50..300).await;
        let page = bus.poll(PollRequest::new().cursor(page.cursor).limit(1000)).await.expect("a page");
        let [(0, from, to)] = page.lost[..] else { panic!("{:?}", page.lost) };
        assert_eq!((from, to.major, sequence(to)), (at, at.major, 200));
        assert!(page.events.iter().map(number).eq(200..300));
        // From the oldest there is nothing to miss.
        let page = bus.poll(PollRequest::new().limit(1000)).await.expect("a page");
        assert!(page.lost.is_empty() && page.events.len() == 100);
        soon("shutdown", bus.shutdown()).await;
    });
}

/// Who looked before there was anything is told what went before he looked again: where the stream was empty, and where there
/// was none.
#[test]
fn what_goes_before_the_first_event_was_read_is_told() {
    let server = Server::start(Nats::new());
    on_tokio(async |_| {
        let options = || JetStream::new(server.url()).max_messages(100);
        let early = Net::builder().jetstream(options()).read_only().build().await.expect("a bus");
        let shard = || PollRequest::new().shards([0]);
        let first = early.poll(shard()).await.expect("a page").cursor;
        let bus = bus(options()).await;
        let second = early.poll(shard()).await.expect("a page").cursor;
        emit(&bus, 0..50).await;
        for cursor in [&first, &second] {
            let page = early.poll(shard().cursor(cursor.clone())).await.expect("a page");
            assert_eq!((page.events.len(), page.lost.len()), (50, 0), "{cursor}");
        }
        emit(&bus, 50..300).await;
        for cursor in [&first, &second] {
            let page = early.poll(shard().cursor(cursor.clone()).limit(1000)).await.expect("a page");
            let [(0, from, to)] = page.lost[..] else { panic!("{cursor}: {:?}", page.lost) };
            assert!(from < to && sequence(to) == 200 && page.events.len() == 100);
        }
        soon("shutdown", bus.shutdown()).await;
    });
}

#[test]
fn what_was_deleted_in_the_middle_is_told_where_it_was() {
    let server = Server::start(Nats::new());
    on_smol(async |_| {
        let bus = bus(JetStream::new(server.url())).await;
        emit(&bus, 0..10).await;
        admin(&server.url(), |js| async move {
            let stream = js.get_stream("net_shard_0").await.expect("the stream");
            for sequence in [4, 5, 9, 10] {
                stream.delete_message(sequence).await.expect("deleted");
            }
        });
        let page = bus.poll(PollRequest::new().limit(100)).await.expect("a page");
        assert!(page.events.iter().map(number).eq([0, 1, 2, 5, 6, 7]), "{:?}", page.events);
        let lost: Vec<_> = page.lost.iter().map(|(_, from, to)| (sequence(*from), sequence(*to))).collect();
        assert_eq!(lost, [(3, 5)], "the end is told when something follows");
        let mut all = bus.subscribe().await.expect("room");
        emit(&bus, 10..11).await;
        let mut seen = Vec::new();
        while seen.last() != Some(&(11, false)) {
            seen.push(match next(&mut all).await {
                Item::Event(event) => (sequence(event.position), false),
                Item::Lost { to, .. } => (sequence(to), true),
                other => panic!("{other:?}"),
            });
        }
        let events = [1, 2, 3, 6, 7, 8, 11].map(|n| (n, false));
        let mut want = events.to_vec();
        want.insert(3, (5, true));
        want.insert(7, (10, true));
        assert_eq!(seen, want);
        soon("shutdown", bus.shutdown()).await;
    });
}

#[test]
fn a_stream_that_took_the_place_of_another_is_not_taken_for_it() {
    let server = Server::start(Nats::new());
    on_tokio(async |_| {
        let bus = bus(impatient(&server)).await;
        emit(&bus, 0..20).await;
        let mut all = bus.subscribe().await.expect("room");
        for n in 0..20 {
            assert_eq!(number(&event(&mut all).await), n);
        }
        let cursor = all.cursor();
        admin(&server.url(), |js| async move {
            js.delete_stream("net_shard_0").await.expect("deleted");
        });
        // The link finds it gone and makes another.
        emit(&bus, 20..25).await;
        let Item::Lost { from, to, .. } = next(&mut all).await else { panic!("told as lost") };
        assert_eq!(Some(from), cursor.get(0));
        assert!(to.major > from.major && sequence(to) == 0);
        for n in 20..25 {
            assert_eq!(number(&event(&mut all).await), n);
        }
        let page = bus.poll(PollRequest::new().cursor(cursor)).await.expect("a page");
        assert_eq!((page.lost.len(), page.events.len()), (1, 5));
        soon("shutdown", bus.shutdown()).await;
    });
}

#[test]
fn a_stream_that_ends_before_its_reader_is_an_error() {
    let server = Server::start(Nats::new());
    on_smol(async |_| {
        let bus = bus(JetStream::new(server.url())).await;
        emit(&bus, 0..5).await;
        let page = bus.poll(PollRequest::new()).await.expect("a page");
        let beyond = Position::new(page.events[4].position.major, 50 * 100_000);
        // As after a loss of power: the server gives the same sequences again.
        let cursor = Cursor::from_iter([(0, beyond)]);
        let why = bus.poll(PollRequest::new().cursor(cursor)).await.expect_err("not silence");
        assert!(why.to_string().contains("lost what it had acknowledged"), "{why}");
        soon("shutdown", bus.shutdown()).await;
    });
}

/// The server is put back to 90 of 100 events, and 30 others follow before a reader asks again: at the
/// places of the lost ones lie others.
#[test]
fn a_reader_notices_that_the_end_of_its_stream_is_not_what_it_was() {
    let mut server = Server::start(Nats::new());
    let (store, backup) = (server.place().path("jetstream"), server.place().path("backup"));
    on_smol(async |_| {
        let bus = bus(impatient(&server)).await;
        emit(&bus, 0..90).await;
        server.stop();
        copy_folder(&store, &backup);
        server.restart();
        emit(&bus, 90..100).await;
        let mut all = bus.subscribe().await.expect("room");
        let mut tokens = Vec::new();
        for n in 0..100 {
            assert_eq!(number(&event(&mut all).await), n);
            tokens.push(all.cursor().token());
        }
        let mut latest = bus.subscribe_with(ReadOptions::new().latest()).await.expect("room");
        server.kill();
        std::fs::remove_dir_all(&store).expect("its folder");
        copy_folder(&backup, &store);
        server.restart();
        let is_told = |error: &SdkError| {
            let SdkError::Adapter(error) = error else { panic!("{error}") };
            assert!(error.is_retryable(), "{error}");
            matches!(error, AdapterError::Conflict(text) if text.contains("a backup was put back"))
        };
        let poll = |token: &str| {
            let cursor = Cursor::from_token(token).expect("a token");
            bus.poll(PollRequest::new().cursor(cursor).limit(1000))
        };
        // Also where the stream ends at the very place that the reader has.
        for written in [100..110, 110..130] {
            emit(&bus, written).await;
            let error = poll(&tokens[99]).await.expect_err("not silence");
            assert!(is_told(&error), "{error}");
        }
        for reader in [&mut all, &mut latest] {
            until("a conflict", async || match reader.next().await.expect("no end") {
                Err(error) => is_told(&error).then_some(()),
                Ok(item) => panic!("{item:?}"),
            })
            .await;
        }
        // Where nothing changed, everything that is there now follows.
        let page = poll(&tokens[89]).await.expect("a page");
        assert!(page.events.iter().map(number).eq(100..130) && page.lost.is_empty());
        soon("shutdown", bus.shutdown()).await;
    });
}

/// The answer that nothing came in time is still on its way when the next read begins.
#[test]
fn what_came_after_a_wait_was_over_is_read_at_once() {
    let server = Server::start(Nats::new());
    on_tokio(async |_| {
        let bus = bus(JetStream::new(server.url())).await;
        let adapter = bus.bus().adapter().expect("an engine").clone();
        emit(&bus, 0..1).await;
        let mut at = None;
        for _ in 0..5 {
            let page = adapter.read(&[(0, at)], 10, Duration::ZERO).await.expect("a page");
            let events = &page.first().expect("events").events;
            assert_eq!(events.len(), 1);
            at = Some(events[0].position);
            let none = adapter.read(&[(0, at)], 10, Duration::from_millis(100)).await.expect("an answer");
            assert!(none.is_empty(), "{none:?}");
            emit(&bus, 0..1).await;
        }
        soon("shutdown", bus.shutdown()).await;
    });
}

/// A subscription whose place in one shard is beyond its end is told so, and gets the events of the other.
#[test]
fn a_shard_that_cannot_be_read_does_not_hold_up_the_others() {
    let server = Server::start(Nats::new());
    on_smol(async |_| {
        let bus = Net::builder().shards(2).jetstream(JetStream::new(server.url())).build().await;
        let bus = bus.expect("a bus");
        (0..2).for_each(|shard| _ = bus.emit_to(shard, b"here").expect("room"));
        soon("flush", bus.flush()).await.expect("flushed");
        let page = bus.poll(PollRequest::new()).await.expect("a page");
        let at = page.cursor.get(1).expect("an event was read");
        let beyond = Cursor::from_iter([(1, Position::new(at.major, 50 * 100_000))]);
        let mut all = bus.subscribe_with(ReadOptions::new().cursor(beyond)).await.expect("room");
        let (mut told, mut events) = (0, 0);
        while told == 0 || events < 3 {
            match soon("an item", all.next()).await.expect("no end") {
                Ok(item) => {
                    assert_eq!(item.into_event().expect("an event").shard, 0);
                    bus.emit_to(0, b"more").expect("room");
                    events += 1;
                }
                Err(error) => {
                    assert!(matches!(error, SdkError::Adapter(AdapterError::Conflict(_))), "{error}");
                    told += 1;
                }
            }
        }
        soon("shutdown", bus.shutdown()).await;
    });
}

/// Tokens of earlier versions hold the bare sequence.
#[test]
fn an_earlier_token_goes_on_where_it_stood() {
    let server = Server::start(Nats::new());
    on_tokio(async |_| {
        let bus = bus(JetStream::new(server.url())).await;
        emit(&bus, 0..10).await;
        let at = bus.poll(PollRequest::new().limit(1)).await.expect("a page").events[0].position;
        let old = Cursor::from_iter([(0, Position::new(at.major - 5_000_000_000_000_000_000, 4))]);
        let page = bus.poll(PollRequest::new().cursor(old.clone()).limit(3)).await.expect("a page");
        assert!(page.events.iter().map(number).eq(4..7) && page.lost.is_empty());
        let mut rest = bus.subscribe_with(ReadOptions::new().cursor(old)).await.expect("room");
        for n in 4..10 {
            assert_eq!(number(&event(&mut rest).await), n);
        }
        soon("shutdown", bus.shutdown()).await;
    });
}

/// The server ends connections that more than 8 MB wait for; 54 MB are there.
#[test]
fn readers_ask_for_no_more_than_they_take() {
    const SHARDS: u16 = 4;
    let server = Server::start(Nats::new().line("max_pending: 8MB"));
    on_tokio(async |_| {
        let options = || JetStream::new(server.url());
        let bus = Net::builder().shards(SHARDS).buffer_bytes(1 << 26).jetstream(options()).build().await;
        let bus = bus.expect("a bus");
        for n in 0..60 {
            bus.emit_to(n % SHARDS, vec![n as u8; 900_000]).expect("room");
        }
        soon("flush", bus.flush()).await.expect("flushed");
        let mut all = bus.subscribe().await.expect("room");
        for _ in 0..60 {
            assert_eq!(event(&mut all).await.raw.len(), 900_000);
        }
        let page = bus.poll(PollRequest::new().limit(1000)).await.expect("a page");
        assert_eq!((page.events.len(), page.has_more), (60, false));
        let mut work = Durable::open(options(), "work", Duration::from_secs(60)).await.expect("a consumer");
        for _ in 0..60 {
            noted(&mut work).await.expect("no failure");
        }
        assert!(server.monitor("/varz").contains("\"slow_consumers\": 0"), "{}", server.monitor("/varz"));
        soon("shutdown", bus.shutdown()).await;
    });
}

#[test]
fn a_subscription_survives_the_server() {
    let mut server = Server::start(Nats::new());
    on_tokio(async |_| {
        let bus = bus(impatient(&server)).await;
        let mut all = bus.subscribe().await.expect("room");
        let mut expected = 0;
        for round in 1..=3u32 {
            emit(&bus, expected..round * 200).await;
            while expected < round * 200 {
                match soon("an item", all.next()).await.expect("no end") {
                    Ok(Item::Event(event)) => {
                        assert_eq!(number(&event), expected);
                        expected += 1;
                    }
                    Ok(other) => panic!("{other:?}"),
                    Err(error) => assert!(error.is_retryable(), "{error}"),
                }
            }
            server.kill();
            server.restart();
        }
        soon("shutdown", bus.shutdown()).await;
    });
}

#[test]
fn what_others_wrote_is_read_without_a_name() {
    let server = Server::start(Nats::new());
    on_smol(async |_| {
        let bus = bus(JetStream::new(server.url())).await;
        admin(&server.url(), |js| async move {
            js.publish("net.shard.0.stranger", "hello".into()).await.expect("sent").await.expect("stored");
        });
        let mut all = bus.subscribe().await.expect("room");
        let found = event(&mut all).await;
        assert!(found.id.is_none() && found.stamp > 0 && &found.raw[..] == b"hello");
        soon("shutdown", bus.shutdown()).await;
    });
}

#[test]
fn a_durable_consumer_shares_events_and_brings_back_what_nobody_acknowledged() {
    let server = Server::start(Nats::new());
    on_smol(async |_| {
        let options = JetStream::new(server.url());
        let bus = bus(options.clone()).await;
        emit(&bus, 0..60).await;
        let wait = Duration::from_secs(2);
        let open = async || Durable::open(options.clone(), "workers", wait).await.expect("a consumer");
        let mut first = open().await;
        let mut done = std::collections::BTreeSet::new();
        for n in 0..20 {
            let delivery = soon("a delivery", first.next()).await.expect("a shard").expect("an event");
            assert_eq!((delivery.times, sequence(delivery.position)), (1, n + 1));
            // Every other one is forgotten.
            if n % 2 == 0 {
                done.insert(sequence(delivery.position));
                delivery.ack().await.expect("noted");
            }
        }
        drop(first);
        let mut second = open().await;
        while done.len() < 60 {
            match soon("a delivery", second.next()).await.expect("a shard") {
                Ok(delivery) => {
                    assert!(
                        delivery.id.is_some() && !done.contains(&sequence(delivery.position)),
                        "{delivery:?}"
                    );
                    done.insert(sequence(delivery.position));
                    delivery.ack().await.expect("noted");
                }
                Err(error) => assert!(error.is_retryable(), "{error}"),
            }
        }
        assert!(matches!(Durable::open(options.clone(), "a b", wait).await, Err(AdapterError::Config(_))));
        soon("shutdown", bus.shutdown()).await;
    });
}

/// After a loss of power a server may know how far a consumer is, and not have the last events. Others take their places, and
/// are given to workers, or these are told.
#[test]
fn workers_leave_nothing_out_in_silence_when_the_server_lost_events() {
    let mut server = Server::start(Nats::new());
    let (url, backup) = (server.url(), server.place().path("backup"));
    let events = server.place().path("jetstream/jetstream/$G/streams/net_shard_0/msgs");
    on_tokio(async |_| {
        let open = async || {
            let options = JetStream::new(url.clone()).request_timeout(Duration::from_secs(1));
            Durable::open(options, "workers", Duration::from_secs(60)).await
        };
        let bus = bus(impatient(&server)).await;
        emit(&bus, 0..5).await;
        server.stop();
        copy_folder(&events, &backup);
        server.restart();
        emit(&bus, 5..10).await;
        let mut work = open().await.expect("a consumer");
        for n in 1..=10 {
            assert_eq!(noted(&mut work).await, Some(n));
        }
        drop(work);
        server.stop();
        std::fs::remove_dir_all(&events).expect("its events");
        copy_folder(&backup, &events);
        server.restart();
        emit(&bus, 10..13).await;
        let work = match open().await {
            Err(AdapterError::Conflict(why)) => {
                assert!(why.contains("remove the consumer"), "{why}");
                admin(&url, |js| async move {
                    let stream = js.get_stream("net_shard_0").await.expect("the stream");
                    stream.delete_consumer("workers").await.expect("removed");
                });
                open().await
            }
            // It put that right by itself.
            other => other,
        };
        let (mut work, mut bodies) = (work.expect("a consumer"), Vec::new());
        while bodies.last() != Some(&12) {
            let delivery = soon("a delivery", work.next()).await.expect("no end").expect("an event");
            bodies.push(delivery.raw[0]);
            delivery.ack().await.expect("noted");
        }
        assert!(bodies.ends_with(&[10, 11, 12]), "{bodies:?}");
        soon("shutdown", bus.shutdown()).await;
    });
}

/// Kills take at most what was not noted: that comes again.
#[test]
fn a_durable_consumer_goes_on_after_kills() {
    let mut server = Server::start(Nats::new());
    on_tokio(async |_| {
        let bus = bus(impatient(&server)).await;
        emit(&bus, 0..200).await;
        let wait = Duration::from_secs(2);
        let mut work = Durable::open(impatient(&server), "workers", wait).await.expect("a consumer");
        let (mut done, mut kills) = (std::collections::BTreeSet::new(), 0);
        while done.len() < 200 {
            done.extend(noted(&mut work).await);
            if kills < 3 && done.len() > 40 * (kills + 1) {
                server.restart();
                kills += 1;
            }
        }
        assert_eq!((kills, done), (3, (1..=200).collect()));
        soon("shutdown", bus.shutdown()).await;
    });
}

#[test]
fn a_durable_consumer_finds_shards_that_come_later() {
    let server = Server::start(Nats::new());
    on_smol(async |_| {
        let options = || JetStream::new(server.url());
        let wait = Duration::from_secs(60);
        let mut work = Durable::open(options(), "workers", wait).await.expect("nothing is there yet");
        for shards in [1, 3] {
            let bus = Net::builder().shards(shards).jetstream(options()).build().await.expect("a bus");
            bus.emit_to(shards - 1, b"first").expect("room");
            soon("flush", bus.flush()).await.expect("flushed");
            let delivery = soon("a delivery", work.next()).await.expect("no end").expect("an event");
            assert_eq!((delivery.shard, delivery.times, &delivery.raw[..]), (shards - 1, 1, &b"first"[..]));
            delivery.ack().await.expect("noted");
            soon("shutdown", bus.shutdown()).await;
        }
    });
}

/// An event is fetched for a worker who does not come for it in time. It may be somebody else's by then.
#[test]
fn what_waited_for_a_late_worker_is_not_worked_on() {
    let server = Server::start(Nats::new());
    on_tokio(async |_| {
        let bus = bus(JetStream::new(server.url())).await;
        emit(&bus, 0..1).await;
        let wait = Duration::from_secs(1);
        let mut work =
            Durable::open(JetStream::new(server.url()), "workers", wait).await.expect("a consumer");
        let url = server.url();
        until("the server delivers it again", async || {
            admin(&url, |js| async move {
                let stream = js.get_stream("net_shard_0").await.expect("the stream");
                let info = stream.consumer_info("workers").await.expect("the consumer");
                (info.num_redelivered > 0).then_some(())
            })
        })
        .await;
        let delivery = soon("a delivery", work.next()).await.expect("no end").expect("an event");
        assert!(delivery.times > 1, "{delivery:?}");
        soon("shutdown", bus.shutdown()).await;
    });
}

/// One event of each shard is at hand from the start; the last one has its turn long after the time for one is over.
#[test]
fn what_waits_for_a_worker_who_is_in_time_stays_his() {
    const SHARDS: u16 = 8;
    let server = Server::start(Nats::new());
    on_tokio(async |_| {
        let options = || JetStream::new(server.url());
        let bus = Net::builder().shards(SHARDS).jetstream(options()).build().await.expect("a bus");
        (0..SHARDS).for_each(|shard| _ = bus.emit_to(shard, b"work").expect("room"));
        soon("flush", bus.flush()).await.expect("flushed");
        let mut work = Durable::open(options(), "workers", Duration::from_secs(3)).await.expect("a consumer");
        for _ in 0..SHARDS {
            let delivery = soon("a delivery", work.next()).await.expect("no end").expect("an event");
            assert_eq!(delivery.times, 1, "{delivery:?}");
            tokio::time::sleep(Duration::from_secs(1)).await;
            delivery.ack().await.expect("noted");
        }
        soon("shutdown", bus.shutdown()).await;
    });
}

/// Two workers, each 20 ms at an event: what is fetched for one while he works on others is not given to the other one.
#[test]
fn what_two_workers_share_is_worked_on_once() {
    const SHARDS: u16 = 16;
    let server = Server::start(Nats::new());
    on_tokio(async |_| {
        let options = || JetStream::new(server.url());
        let bus = Net::builder().shards(SHARDS).jetstream(options()).build().await.expect("a bus");
        (0..512).for_each(|n| _ = bus.emit_to(n % SHARDS, n.to_le_bytes()).expect("room"));
        soon("flush", bus.flush()).await.expect("flushed");
        let done = std::cell::RefCell::new(Vec::new());
        let worker = async || {
            let mut work =
                Durable::open(options(), "workers", Duration::from_secs(3)).await.expect("a consumer");
            while done.borrow().len() < 512 {
                // The last ones are the other worker's.
                let next = tokio::time::timeout(Duration::from_millis(500), work.next()).await;
                let Ok(delivery) = next else { continue };
                let delivery = delivery.expect("no end").expect("an event");
                tokio::time::sleep(Duration::from_millis(20)).await;
                done.borrow_mut().push((delivery.shard, delivery.position));
                delivery.ack().await.expect("noted");
            }
        };
        soon("the end of the work", async { tokio::join!(worker(), worker()) }).await;
        let done = done.take();
        let events: std::collections::BTreeSet<_> = done.iter().collect();
        assert_eq!((events.len(), done.len()), (512, 512), "each once");
        soon("shutdown", bus.shutdown()).await;
    });
}
