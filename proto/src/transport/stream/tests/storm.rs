//! Everything that applications, ports and peers may do, also in bad moments.

use super::*;

fn look(pair: &mut Pair, short: bool) -> Result<(), Violation> {
    let got = pair.ends[1].call_back(if short { Demand::Others } else { Demand::None }, true);
    pair.settle();
    got
}

/// An upload of some small messages that ends while its credit is called back, and that nobody has read yet.
#[test]
fn a_stream_that_ended_while_credit_was_called_back_keeps_its_association() {
    let mut pair = Pair::new(&Config::default(), 3, 0);
    pair.reading[1] = false;
    let id = pair.open(0, Mode::Reliable);
    pair.ends[0].send(id, chunk(3, 100)).unwrap();
    pair.settle();
    pair.ends[1].call_back(Demand::Others, true).unwrap();
    pair.ends[1].call_back(Demand::Others, true).unwrap();
    // RECALL and FIN cross.
    pair.ends[0].finish(id);
    assert!(pair.ends[1].is_calling());
    pair.settle();
    for second in 0..60 {
        assert_eq!(look(&mut pair, true), Ok(()), "after {second} s: {:?}", pair.state(id));
    }
}

/// The same, and nothing crosses: FIN overtakes RETURN.
#[test]
fn a_fin_that_overtakes_the_return_keeps_its_association() {
    let mut pair = Pair::new(&Config::default(), 3, 0);
    pair.reading[1] = false;
    let id = pair.open(0, Mode::Reliable);
    pair.ends[0].send(id, chunk(3, 100)).unwrap();
    pair.settle();
    pair.ends[1].call_back(Demand::Others, true).unwrap();
    pair.ends[1].call_back(Demand::Others, true).unwrap();
    assert!(pair.packet(1, 1200));
    let recall = pair.wire.pop().unwrap();
    pair.wire.push(recall);
    assert!(pair.arrive(0));
    let recall = pair.wire.pop().unwrap();
    recall.sent.iter().for_each(|f| pair.ends[1].on_acked(*f));
    assert!(pair.packet(0, 1200));
    pair.ends[0].finish(id);
    assert!(pair.packet(0, 1200));
    assert!(pair.arrive(1) && pair.arrive(0));
    for p in core::mem::take(&mut pair.wire) {
        p.sent.iter().for_each(|f| pair.ends[0].on_acked(*f));
    }
    for second in 0..60 {
        assert_eq!(look(&mut pair, true), Ok(()), "after {second} s: {:?}", pair.state(id));
    }
}

/// Credit is lent for a message whose predecessors are still on their way.
#[test]
fn what_was_lent_and_did_not_suffice_stops_no_reader() {
    let pool = 1 << 20;
    let mut pair = Pair::new(&Config::default().checked(Pool::kept(pool)), 7, 0);
    pair.pools[1] = Pool::new(pool);
    pair.reading[1] = false;
    // Others hold what is not kept for readers.
    pair.pools[1] = full(pool);
    let a = pair.open(0, Mode::Reliable);
    let mut bytes = chunk(1, 8_000);
    bytes.extend(chunk(1, 100_000));
    pair.ends[0].send(a, bytes).unwrap();
    // BLOCKED overtakes the first message.
    let mut first = Vec::new();
    while pair.packet(0, 1200) {}
    let last = pair.wire.len() - 1;
    assert!(pair.arrive(last));
    pair.events();
    assert!(pair.wanted[1].contains(&a));
    pair.wanted[1].clear();
    pair.ends[1].reading(a, &mut pair.pools[1]);
    pair.check();
    let b = pair.open(0, Mode::Reliable);
    pair.ends[0].send(b, chunk(1, 100_000)).unwrap();
    first.append(&mut pair.wire);
    pair.wire = first;
    pair.settle();
    for _ in 0..100 {
        for id in [b, a] {
            let charge = pair.take(1, id);
            if charge > 0 {
                pair.ends[1].consumed(pair.now, id, charge, RTT, &mut pair.pools[1]);
            }
            pair.events();
            if pair.wanted[1].contains(&id) {
                pair.wanted[1].retain(|wanted| *wanted != id);
                pair.ends[1].reading(id, &mut pair.pools[1]);
            }
        }
        pair.check();
        look(&mut pair, true).unwrap();
    }
    let got = |id: StreamId| pair.got[1].messages.get(&id.0).map_or(0, Vec::len);
    assert_eq!((got(a), got(b)), (2, 1));
}

/// A pool of which others hold everything but the part for readers.
fn full(bytes: u64) -> Pool {
    let mut pool = Pool::new(bytes);
    for _ in 0..200 {
        let mut other = Streams::new(&Config::default(), false);
        other.set_peer_limits(Limits::default());
        for _ in 0..64 {
            _ = other.open("", Mode::Reliable, 16, Class::Stream, &mut pool);
        }
        core::mem::forget(other);
    }
    pool
}

/// A message that began in fragments and comes whole in a run of another length.
#[test]
fn what_is_held_is_charged() {
    let mut pair = Pair::new(&Config::default(), 3, 0);
    pair.reading[1] = false;
    let id = pair.open(0, Mode::Unordered);
    pair.settle();
    let end = &mut pair.ends[1];
    let mut held = 0;
    for number in 0..100u64 {
        let mut buf = [0; 1400];
        let mut w = Writer::new(&mut buf);
        w.varint(id.0).and_then(|()| w.varint(number)).unwrap();
        [2u64, 0].iter().for_each(|n| w.varint(*n).unwrap());
        w.bytes(b"x").unwrap();
        let bytes = w.written().to_vec();
        end.handle_frame(pair.now, 0x13, &mut Reader::new(&bytes), &mut pair.pools[1]).unwrap();
        let mut w = Writer::new(&mut buf);
        w.varint(id.0).and_then(|()| w.varint(number)).unwrap();
        let mut run = Vec::new();
        frame_message(&mut run, &[7; 1200]);
        w.bytes(&run).unwrap();
        let bytes = w.written().to_vec();
        if end.handle_frame(pair.now, 0x12, &mut Reader::new(&bytes), &mut pair.pools[1]).is_err() {
            return;
        }
        held += 1200;
    }
    panic!("{held} bytes are held for {}", end.stats(id).unwrap().inbound_pending);
}

/// Everything that applications and ports may call, in any order; then everybody reads. What was sent arrives, nobody
/// is accused, and the books are at rest.
fn storm(seed: u64) {
    const MODES: [Mode; 3] = [Mode::FireAndForget, Mode::Reliable, Mode::Unordered];
    let mut dice = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut draw = |below: u64| {
        dice ^= dice << 13;
        dice ^= dice >> 7;
        dice ^= dice << 17;
        (dice >> 11) % below
    };
    let pool = [0, 8 << 10, 256 << 10, 1 << 20, 64 << 20][draw(5) as usize];
    let config = Config {
        window: [1 << 10, 8 << 10][draw(2) as usize],
        streams: [1, 3, 12, 1024][draw(4) as usize],
        ..Config::default()
    };
    let config = config.checked(Pool::kept(pool));
    let mut pair = Pair::new(&config, seed, [0, 2, 20][draw(3) as usize]);
    pair.pools = [Pool::new(pool), Pool::new(pool)];
    pair.reading = [false; 2];
    struct One {
        id: StreamId,
        mode: Mode,
        sent: [usize; 2],
        unreported: [u64; 2],
        broken: bool,
    }
    let mut all: Vec<One> = Vec::new();
    let with_looks = draw(2) == 0;
    for _ in 0..draw(600) {
        let end = draw(2) as usize;
        let at = draw(all.len().max(1) as u64) as usize;
        let what = draw(40);
        if what < 3 {
            let mode = MODES[draw(3) as usize];
            let class = Class::ALL[draw(3) as usize];
            if let Ok(id) = pair.ends[end].open("x", mode, 1 + draw(255) as u8, class, &mut pair.pools[end]) {
                all.push(One { id, mode, sent: [0; 2], unreported: [0; 2], broken: false });
            }
        } else if let Some(one) = all.get_mut(at) {
            match what {
                3..=12 => {
                    let most = if draw(8) == 0 { config.max_message.min(300_000) } else { 3_000 };
                    let count = 1 + draw(8);
                    let len = draw(most.min(config.max_message) + 1) as usize;
                    if pair.ends[end].send(one.id, chunk(count, len)).is_ok() {
                        one.sent[end] += count as usize;
                    }
                }
                13 => _ = pair.ends[end].finish(one.id),
                14 if draw(4) == 0 => {
                    one.broken = true;
                    pair.ends[end].reset(one.id, 1);
                }
                15 if draw(4) == 0 => {
                    one.broken = true;
                    one.unreported[end] = 0;
                    pair.stop(end, one.id, 1);
                }
                16..=20 => {
                    one.unreported[end] += pair.take(end, one.id);
                }
                21..=24 => {
                    let charge = core::mem::take(&mut one.unreported[end]);
                    pair.ends[end].consumed(pair.now, one.id, charge, RTT, &mut pair.pools[end]);
                }
                25..=27 => pair.ends[end].reading(one.id, &mut pair.pools[end]),
                28 if with_looks => {
                    pair.ends[end]
                        .call_back(if draw(3) > 0 { Demand::Others } else { Demand::None }, true)
                        .unwrap_or_else(|e| panic!("seed {seed}: {e}"));
                    (0..20).for_each(|_| pair.step());
                }
                29 => {
                    let len = draw(200_000) as usize;
                    let all = [Allowance::Expected(len), Allowance::Spare(len), Allowance::Unpooled];
                    pair.ends[end].allow(one.id, all[draw(3) as usize], &mut pair.pools[end]);
                }
                _ => pair.step(),
            }
        }
        pair.check();
    }
    for one in &all {
        (0..2).for_each(|end| _ = pair.ends[end].finish(one.id));
    }
    let mut rounds = 0;
    while all.iter().any(|one| (0..2).any(|end| pair.ends[end].stats(one.id).is_some())) {
        rounds += 1;
        if rounds > 4_000 {
            let left = all.iter().filter(|one| (0..2).any(|end| pair.ends[end].stats(one.id).is_some()));
            let ids: Vec<_> = left.map(|one| one.id.0).collect();
            let lent = pair.ends.each_ref().map(|end| end.lent);
            let lines = pair.ends.each_ref().map(|end| (end.read.len(), end.unread.len()));
            let queued = pair.ends.each_ref().map(|end| end.ledger().queued.messages);
            panic!("seed {seed} stands still: {ids:?} {lent:?} {lines:?} {queued:?}, a pool of {pool}");
        }
        for one in &mut all {
            for end in 0..2 {
                // Also at an end that had not heard of it yet.
                pair.ends[end].finish(one.id);
                one.unreported[end] += pair.take(end, one.id);
                let charge = core::mem::take(&mut one.unreported[end]);
                if charge > 0 {
                    pair.ends[end].consumed(pair.now, one.id, charge, RTT, &mut pair.pools[end]);
                } else if pair.wanted[end].contains(&one.id) {
                    pair.wanted[end].retain(|id| *id != one.id);
                    pair.ends[end].reading(one.id, &mut pair.pools[end]);
                }
            }
        }
        pair.check();
        pair.step();
        if with_looks && rounds % 20 == 0 {
            for end in &mut pair.ends {
                let short = end.is_starving();
                end.call_back(if short { Demand::Others } else { Demand::None }, true)
                    .unwrap_or_else(|e| panic!("seed {seed}: {e}"));
            }
        }
    }
    pair.settle();
    for one in all.iter().filter(|one| !one.broken && one.mode != Mode::FireAndForget) {
        for end in 0..2 {
            let got = pair.got[1 - end].messages.get(&one.id.0).map_or(0, Vec::len);
            assert_eq!(got, one.sent[end], "seed {seed}: messages are lost");
        }
    }
    pair.assert_at_rest();
}

#[test]
fn whatever_is_called_all_arrives_and_nobody_is_accused() {
    (1..=200).for_each(storm);
}

/// Small messages that others wait for keep a slow link busy; a stream has something to say, and cannot.
#[test]
fn who_cannot_send_because_control_lanes_go_first_keeps_its_association() {
    let mut pair = Pair::new(&Config::default(), 3, 0);
    let bulk = pair.open(0, Mode::Reliable);
    let votes = pair.ends[0].open("votes", Mode::Reliable, 16, Class::Control, &mut pair.pools[0]).unwrap();
    pair.ends[0].send(bulk, chunk(1, 100)).unwrap();
    pair.settle();
    pair.ends[0].send(votes, chunk(100, 400)).unwrap();
    pair.ends[0].send(bulk, chunk(1, 4_000)).unwrap();
    for second in 0..40 {
        // Ten packets a second.
        for _ in 0..10 {
            pair.ends[0].send(votes, chunk(4, 400)).unwrap();
            pair.packet(0, 1200);
            while pair.packet(1, 1200) {}
            for index in 0..pair.wire.len() {
                assert!(pair.arrive(index));
            }
            for p in core::mem::take(&mut pair.wire) {
                p.sent.iter().for_each(|f| pair.ends[p.from].on_acked(*f));
            }
            pair.events();
        }
        assert_eq!(
            pair.ends[1].call_back(Demand::Others, true),
            Ok(()),
            "after {second} s: {:?}",
            pair.state(bulk)
        );
    }
}

/// Whoever waits in the ninth place with a small message.
#[test]
fn a_small_message_passes_more_than_eight_large_ones() {
    let total = 1 << 20;
    let mut pair = Pair::new(&Config::default().checked(Pool::kept(total)), 7, 0);
    pair.reading[1] = false;
    let mut pool = Pool::new(total);
    let mut hogs = Vec::new();
    for _ in 0..40 {
        let mut other = Streams::new(&Config::default(), false);
        other.set_peer_limits(Limits::default());
        for _ in 0..64 {
            _ = other.open("", Mode::Reliable, 16, Class::Stream, &mut pool);
        }
        hogs.push(other);
    }
    pair.pools[1] = pool;
    (0..12).for_each(|_| _ = begin_read(&mut pair, 250_000));
    let small = begin_read(&mut pair, 120_000);
    let there = |pair: &Pair, id: StreamId| pair.ends[1].stats(id).unwrap().inbound_pending > 0;
    assert!(!there(&pair, small), "there was room");
    while total - pair.pools[1].leased() < 125_000 {
        let Some(mut hog) = hogs.pop() else { break };
        hog.close_all(&mut pair.pools[1]);
    }
    for _ in 0..20 {
        pair.ends[1].feed(&mut pair.pools[1]);
        pair.settle();
        // All of them still wait.
        for id in core::mem::take(&mut pair.wanted[1]) {
            pair.ends[1].reading(id, &mut pair.pools[1]);
        }
        pair.settle();
    }
    assert!(there(&pair, small), "{:?}", pair.state(small));
}

fn begin_read(pair: &mut Pair, len: usize) -> StreamId {
    let id = pair.open(0, Mode::Reliable);
    pair.ends[0].send(id, chunk(1, len)).unwrap();
    pair.settle();
    pair.ends[1].reading(id, &mut pair.pools[1]);
    pair.settle();
    id
}

/// A peer that gives a little back on other streams, each second, and keeps the rest.
#[test]
fn who_keeps_credit_loses_the_association_whatever_it_returns_elsewhere() {
    let mut pair = Pair::new(&Config::default(), 1, 0);
    let kept = pair.open(0, Mode::Reliable);
    pair.ends[0].send(kept, chunk(3_000, 1_000)).unwrap();
    pair.settle();
    let small: Vec<_> = (0..12).map(|_| pair.open(0, Mode::Reliable)).collect();
    pair.settle();
    // From here on the peer is played by hand.
    let mut returned = BTreeMap::new();
    let say = |pair: &mut Pair, kind: u8, id: StreamId, numbers: &[u64]| {
        let mut buf = [0; 64];
        let mut w = Writer::new(&mut buf);
        w.varint(id.0).unwrap();
        numbers.iter().for_each(|n| w.varint(*n).unwrap());
        let bytes = w.written().to_vec();
        pair.ends[1].handle_frame(pair.now, kind, &mut Reader::new(&bytes), &mut pair.pools[1]).unwrap();
    };
    for _ in 0..300 {
        if pair.ends[1].call_back(Demand::Others, true).is_err() {
            return;
        }
        let mut buf = [0; 4000];
        let mut sent = Vec::new();
        pair.ends[1].write(&mut Writer::new(&mut buf), &mut |f| {
            sent.push(f);
            true
        });
        sent.into_iter().for_each(|f| pair.ends[1].on_acked(f));
        // One of the others complies each second, and asks for a little again.
        let marked = small.iter().find(|id| {
            let slot = pair.ends[1].table.find(**id).unwrap();
            let s = pair.ends[1].table.get(slot).unwrap();
            s.recv.recall.mark > 0 && !s.recv.has_complied()
        });
        if let Some(id) = marked.copied() {
            let slot = pair.ends[1].table.find(id).unwrap();
            let granted = pair.ends[1].table.get(slot).unwrap().recv.window.granted;
            returned.insert(id, granted);
            say(&mut pair, 0x1c, id, &[granted]);
            say(&mut pair, 0x1b, id, &[granted + 64, 64]);
        }
    }
    panic!("five minutes later it has {:?}", pair.state(kept));
}
