//! Nobody holds others up: neither readers that left, nor peers that trickle, nor what follows a flush.

use super::credit::{begin, read_or_wait};
use super::*;

/// `select!` over many streams, then one of them alone: as `readers_that_left_keep_no_other_reader_waiting`, with
/// twenty streams instead of twelve.
#[test]
fn readers_that_left_do_not_starve_the_one_who_stays() {
    let mut pair = Pair::new(&Config::default(), 7, 0);
    pair.reading[1] = false;
    let ids: Vec<_> = (0..20).map(|_| begin(&mut pair, Mode::Reliable, 1, 4 << 20)).collect();
    // All are waited for at once; then whoever waited looks at one alone.
    for id in &ids {
        pair.ends[1].reading(*id, &mut pair.pools[1]);
    }
    pair.settle();
    let there = |pair: &Pair, id: &StreamId| pair.ends[1].stats(*id).unwrap().inbound_pending > 0;
    let one = *ids.iter().find(|id| !there(&pair, id)).expect("there was room for all");
    for _ in 0..1_000 {
        if read_or_wait(&mut pair, one) > 0 {
            return;
        }
        pair.ends[1].reading(one, &mut pair.pools[1]);
        pair.settle();
        // The node looks every second.
        pair.ends[1].call_back(Demand::Others, true).unwrap();
        pair.now += Duration::from_secs(1);
    }
    panic!("a message that somebody waits for never comes: {:?}", pair.state(one));
}

/// Each piece of a message takes room beside its bytes. A peer that sends one byte of each fills no more than it was promised.
#[test]
fn a_byte_of_each_message_fills_little_memory() {
    let config = Config::default();
    for (mode, step) in [(1u8, 2u64), (2, 1)] {
        let mut pool = Pool::new(64 << 20);
        let mut s = Streams::new(&config.checked(Pool::kept(64 << 20)), true);
        s.set_peer_limits(Limits::default());
        let id = StreamId::new(0, Class::Stream, false).0;
        let mut frame = |kind: u8, numbers: &[u64], rest: &dyn Fn(&mut Writer<'_>)| {
            let mut buf = [0; 64];
            let mut w = Writer::new(&mut buf);
            w.varint(id).unwrap();
            if kind == 0x10 {
                w.u8(mode).unwrap();
                w.u8(16).unwrap();
            }
            numbers.iter().for_each(|n| w.varint(*n).unwrap());
            rest(&mut w);
            let used = w.used();
            s.handle_frame(Instant::ZERO, kind, &mut Reader::new(&buf[..used]), &mut pool)
        };
        frame(0x10, &[0], &|w| w.bytes(b"").unwrap()).unwrap();
        let one = |w: &mut Writer<'_>| w.bytes(b"x").unwrap();
        // DATA behind gaps; or FRAGMENT, of messages of two bytes.
        let taken = (1..=100).take_while(|n| {
            let at = n * step;
            let taken = if mode == 1 { frame(0x11, &[at], &one) } else { frame(0x13, &[at, 2, 0], &one) };
            assert!(matches!(taken, Ok(()) | Err(FrameError::Drop)));
            taken.is_ok()
        });
        let most = if mode == 1 { 16 + config.window / 128 } else { 16 + config.window / 1024 };
        assert_eq!(taken.count() as u64, most, "mode {mode}");
    }
}

/// One byte a second of a large message is not what the credit was given for.
#[test]
fn a_trickle_does_not_keep_credit_that_is_called_back() {
    let mut pool = Pool::new(64 << 20);
    let mut s = Streams::new(&Config::default().checked(Pool::kept(64 << 20)), true);
    s.set_peer_limits(Limits::default());
    let mut frame = |s: &mut Streams, kind: u8, body: &dyn Fn(&mut Writer<'_>)| {
        let mut buf = [0; 64];
        let mut w = Writer::new(&mut buf);
        body(&mut w);
        let used = w.used();
        s.handle_frame(Instant::ZERO, kind, &mut Reader::new(&buf[..used]), &mut pool).unwrap();
        s.settle(&mut pool);
        assert_eq!(s.invariants(), Ok(()));
        while s.poll_event().is_some() {}
        pool.leased()
    };
    let len = 4u64 << 20;
    let mut held = 0;
    for index in 0..4 {
        let id = StreamId::new(index, Class::Stream, false).0;
        // OPEN, STREAM_BLOCKED, and the head of the message.
        frame(&mut s, 0x10, &|w| {
            w.varint(id).unwrap();
            w.u8(1).unwrap();
            w.u8(16).unwrap();
            w.varint(0).unwrap();
            w.bytes(b"").unwrap();
        });
        frame(&mut s, 0x1b, &|w| [id, len, len].iter().for_each(|n| w.varint(*n).unwrap()));
        held = frame(&mut s, 0x11, &|w| {
            w.varint(id).unwrap();
            w.varint(0).unwrap();
            w.varint(4).unwrap();
            w.varint(len).unwrap();
        });
    }
    assert!(held > 15 << 20);
    for second in 0..3_600u64 {
        for index in 0..4 {
            let id = StreamId::new(index, Class::Stream, false).0;
            frame(&mut s, 0x11, &|w| {
                w.varint(id).unwrap();
                w.varint(4 + second).unwrap();
                w.bytes(b"x").unwrap();
            });
        }
        // A reader of somebody else waits for credit all the time; the peer acknowledges every RECALL.
        if s.call_back(Demand::Others, true).is_err() {
            return;
        }
        for slot in 0..s.table.slots.len() {
            let recall = s.table.get(slot as u32).map(|s| (s.about.id.0, s.recv.recall.mark));
            recall.into_iter().for_each(|(id, mark)| s.on_acked(SentFrame::Recall(id, mark)));
        }
    }
    panic!("{} bytes are held for an hour by 16 bytes a second", s.leased());
}

/// An OPEN of the last place says nothing about those before it.
#[test]
fn one_frame_takes_credit_for_one_stream() {
    let mut pool = Pool::new(64 << 20);
    let mut taken = Vec::new();
    let mut all = Vec::new();
    for _ in 0..8 {
        let mut s = Streams::new(&Config::default().checked(Pool::kept(64 << 20)), true);
        s.set_peer_limits(Limits::default());
        for class in [Class::Stream, Class::Lane] {
            let mut buf = [0; 64];
            let mut w = Writer::new(&mut buf);
            w.varint(StreamId::new(1023, class, false).0).unwrap();
            w.u8(1).unwrap();
            w.u8(16).unwrap();
            w.varint(0).unwrap();
            w.bytes(b"").unwrap();
            let used = w.used();
            s.handle_frame(Instant::ZERO, 0x10, &mut Reader::new(&buf[..used]), &mut pool).unwrap();
            s.settle(&mut pool);
        }
        all.push(s);
    }
    // An hour in which somebody's reader waits.
    for _ in 0..3_600 {
        for s in &mut all {
            if s.call_back(Demand::Others, true).is_err() {
                return;
            }
            s.settle(&mut pool);
        }
    }
    taken.extend(all.iter().map(|s| s.leased() >> 10));
    assert!(pool.leased() < 16 << 20, "{taken:?} KiB of the pool for 16 frames of 10 bytes, for ever");
}

/// What was flushed arrived; that more follows which nobody reads, and then the end, changes nothing about it.
#[test]
fn a_flush_is_not_held_up_by_what_follows_it() {
    for finish in [false, true] {
        let mut pair = Pair::new(&Config::default(), 3, 0);
        pair.reading[1] = false;
        let id = pair.open(0, Mode::Reliable);
        pair.ends[0].send(id, chunk(1, 100)).unwrap();
        assert!(pair.ends[0].flush(id, 1));
        pair.ends[0].send(id, chunk(1_000, 1_000)).unwrap();
        if finish {
            assert!(pair.ends[0].finish(id));
        }
        pair.settle();
        assert_eq!(pair.got[0].flushed, [1], "finish: {finish}; {:?}", pair.ends[0].stats(id));
    }
}

/// One lost packet in each of many streams that are read to the end, and stay open.
#[test]
fn a_stream_that_was_read_holds_no_memory() {
    let mut pair = Pair::new(&Config::default(), 3, 0);
    let ids: Vec<_> = (0..100).map(|_| pair.open(0, Mode::Reliable)).collect();
    for id in &ids {
        // Credit for what follows.
        pair.ends[0].send(*id, chunk(1, 2 << 20)).unwrap();
        pair.settle();
        // The first packet comes last.
        pair.ends[0].send(*id, chunk(1, 800 << 10)).unwrap();
        while pair.packet(0, 1_200) {}
        let mut packets = core::mem::take(&mut pair.wire);
        packets.rotate_left(1);
        pair.wire = packets;
        for index in 0..pair.wire.len() {
            assert!(pair.arrive(index));
        }
        for packet in core::mem::take(&mut pair.wire) {
            packet.sent.into_iter().for_each(|frame| pair.ends[0].on_acked(frame));
        }
        pair.settle();
    }
    // Nobody uses the credit, and it is called back.
    for _ in 0..3 {
        pair.ends[1].call_back(Demand::Others, true).unwrap();
        pair.settle();
    }
    assert!(ids.iter().all(|id| pair.got[1].messages[&id.0].len() == 2));
    let memory: usize = pair.ends[1].table.iter().map(|s| s.recv.memory()).sum();
    let (leased, ceiling) = (pair.pools[1].leased(), pair.ends[1].ceiling());
    assert!(
        memory as u64 <= 2 * (leased + ceiling),
        "{memory} bytes are held; {leased} are leased, and {ceiling} are the reserve"
    );
}
