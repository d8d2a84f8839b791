//! Whose turn it is. What nodes say to each other is tested over simulated lanes.

use alloc::vec;

use super::*;
use crate::authority::{No, Pass, Right};
use crate::bus::{EventId, ProducerId};
use crate::identity::Incarnation;
use crate::lane::{Job, QUANTUM, Scoped, forge};
use crate::storage::{StoreOp, Ticket};
use crate::time::Duration;

/// Lanes that always have room, and the bytes that left on each.
#[derive(Default)]
struct Line {
    room: Vec<u8>,
    lanes: Vec<(Peer, usize)>,
    /// Nobody may read any more, and what was said since.
    guarded: bool,
    said: Vec<Frame>,
    closed: Vec<Lane>,
}

impl Effects for Line {
    fn watch_for(&mut self, _: u8, _: Peer, _: Duration) {}
    fn may(&self, _: &EntityId, _: Right, _: &str) -> Result<Pass, No> {
        if self.guarded { Err(No::Revoked) } else { Ok(Pass::FREE) }
    }
    fn holds(&self, _: &Pass) -> bool {
        !self.guarded
    }
    fn rights(&self) -> u64 {
        self.guarded.into()
    }
    fn open(&mut self, peer: Peer, _: &LaneSpec<'_>) -> Option<Lane> {
        self.lanes.push((peer, 0));
        Some(forge::lane(self.lanes.len() as u32 - 1, 0, KIND))
    }
    fn largest(&self, _: Lane) -> Option<usize> {
        Some(4 << 20)
    }
    fn reserve(&mut self, _: Lane, len: usize) -> Option<&mut [u8]> {
        self.room.resize(len, 0);
        Some(&mut self.room)
    }
    fn commit(&mut self, lane: Lane, used: usize) -> u64 {
        self.lanes[lane.slot() as usize].1 += used;
        if self.guarded {
            self.said.extend(Frame::decode_exact(&self.room[..used]));
        }
        0
    }
    fn close(&mut self, lane: Lane, _: u16) {
        self.closed.push(lane);
    }
    fn consumed(&mut self, _: Lane, _: usize) {}
    fn store(&mut self, _: Ticket, _: StoreOp) {}
    fn job(&mut self, _: Ticket, _: Job) {}
}

fn entity(peer: Peer) -> EntityId {
    EntityId([peer.slot() as u8; 32])
}

/// Writes an event of so many bytes to what `to` keeps.
fn write(plane: &mut BusPlane, to: EntityId, seq: u64, len: usize) {
    let link = to.0[0].into();
    let id = EventId { producer: ProducerId(link), incarnation: 1, shard: 0, seq };
    let mut run = RunBuilder::new(id, 0);
    assert!(run.push(id, 0, &vec![7; len]));
    if seq == 1 {
        plane.command(Instant::ZERO, Command::Link { link, to, name: "plant".into() });
    }
    plane.command(Instant::ZERO, Command::Append { link, shard: 0, first: seq, run: run.finish() });
}

/// Whoever takes more than a turn has room for, turn after turn, is no reason for the others to wait.
#[test]
fn all_have_their_turn_where_one_could_take_every_share() {
    let [keeps_much, keeps_little, reads_much, reads_little] = [1, 2, 3, 4].map(|n| forge::peer(n, 1));
    let me = EntityId([9; 32]);
    let (mut plane, mut line) = (BusPlane::new(me, 1), Line::default());
    for peer in [keeps_much, keeps_little, reads_much, reads_little] {
        plane.handle(Instant::ZERO, In::Up(peer, entity(peer), Incarnation { epoch: 1, random: 0 }));
    }
    let (name, hosting) = ("plant".into(), Hosting::default());
    plane.command(Instant::ZERO, Command::Host { call: 1, name, hosting });
    (1..5).for_each(|seq| write(&mut plane, me, seq, 30_000));
    let head = [&[VERSION, Role::Read as u8][..], b"plant"].concat();
    let spec = LaneSpec { kind: KIND, mode: Mode::Reliable, priority: 16, head: &head, control: false };
    let [much, little] = [reads_much, reads_little].map(|peer| {
        let lane = line.open(peer, &spec).expect("there is always room");
        plane.handle(Instant::ZERO, In::Opened(peer, lane, &head));
        (peer, lane)
    });
    let read = |plane: &mut BusPlane, (peer, lane): (Peer, Lane), call: u64| {
        let (until, from, names) = (Until::Now, vec![(0, Stand::Oldest)], Vec::new());
        let frame = Frame::Read { call, events: 9, bytes: 1 << 20, until, from, names };
        let mut data = vec![0; frame.size()];
        frame.encode(&mut Writer::new(&mut data)).expect("it fits");
        plane.handle(Instant::ZERO, In::Msg(peer, lane, 0, &data));
    };
    for turn in 1..40 {
        (0..2).for_each(|n| write(&mut plane, entity(keeps_much), turn * 2 + n - 1, 60_000));
        read(&mut plane, much, turn);
        if turn == 5 {
            write(&mut plane, entity(keeps_little), 1, 1_000);
            read(&mut plane, little, turn);
        }
        plane.drain(&mut Scoped::new(&mut line, KIND, QUANTUM));
    }
    let sent = |to| line.lanes.iter().filter(|(peer, _)| *peer == to).map(|(_, sent)| sent).sum::<usize>();
    assert!(sent(keeps_little) > 1_000 && sent(reads_little) > 120_000, "{:?}", line.lanes);
}

/// There are many at once, as soon as somebody follows: if they left as one message, a single lost datagram would take them all.
#[test]
fn what_may_get_lost_leaves_in_short_messages_from_the_first_on() {
    let (me, peer) = (EntityId([9; 32]), forge::peer(1, 1));
    let (mut plane, mut line) = (BusPlane::new(me, 1), Line::default());
    let hosting = Hosting { loses: true, ..Hosting::default() };
    plane.command(Instant::ZERO, Command::Host { call: 1, name: "plant".into(), hosting });
    plane.handle(Instant::ZERO, In::Up(peer, entity(peer), Incarnation { epoch: 1, random: 0 }));
    let head = [&[VERSION, Role::Read as u8][..], b"plant"].concat();
    let spec = LaneSpec { kind: KIND, mode: Mode::Reliable, priority: 16, head: &head, control: false };
    let lane = line.open(peer, &spec).expect("there is always room");
    plane.handle(Instant::ZERO, In::Opened(peer, lane, &head));
    let (until, from, names) = (Until::Cancelled, vec![(0, Stand::Since(0))], Vec::new());
    let read = Frame::Read { call: 1, events: 1, bytes: 1 << 20, until, from, names };
    plane.handle(Instant::ZERO, In::Msg(peer, lane, 0, &read.to_vec()));
    plane.drain(&mut Scoped::new(&mut line, KIND, QUANTUM));
    (1..=20).for_each(|seq| write(&mut plane, me, seq, 500));
    plane.drain(&mut Scoped::new(&mut line, KIND, QUANTUM));
    let [_, (_, sent)] = line.lanes[..] else { panic!("it has a lane of its own: {:?}", line.lanes) };
    assert!(sent > 20 * 500 && line.room.len() <= LOOSE_PART + AROUND, "{sent}, {}", line.room.len());
}

/// Else a member could stop a node with one lane. Who asks for little has its answer at once, whoever looks for much.
#[test]
fn reads_that_match_nothing_share_what_a_turn_looks_through() {
    const RUNS: u64 = 3_000;
    const READS: u64 = 300;
    let (me, peers) = (EntityId([9; 32]), [1, 2].map(|n| forge::peer(n, 1)));
    let (mut plane, mut line) = (BusPlane::new(me, 1), Line::default());
    let (name, hosting) = ("plant".into(), Hosting::default());
    plane.command(Instant::ZERO, Command::Host { call: 1, name, hosting });
    (1..=RUNS).for_each(|seq| write(&mut plane, me, seq, 10));
    let head = [&[VERSION, Role::Read as u8][..], b"plant"].concat();
    let spec = LaneSpec { kind: KIND, mode: Mode::Reliable, priority: 16, head: &head, control: false };
    let [much, little] = peers.map(|peer| {
        plane.handle(Instant::ZERO, In::Up(peer, entity(peer), Incarnation { epoch: 1, random: 0 }));
        let lane = line.open(peer, &spec).expect("there is always room");
        plane.handle(Instant::ZERO, In::Opened(peer, lane, &head));
        (peer, lane)
    });
    let mut turn = |plane: &mut BusPlane, (peer, lane): (Peer, Lane), read: Option<Frame>| {
        if let Some(read) = read {
            plane.handle(Instant::ZERO, In::Msg(peer, lane, 0, &read.to_vec()));
        }
        plane.drain(&mut Scoped::new(&mut line, KIND, QUANTUM));
        while plane.poll_event().is_some() {}
        line.lanes[lane.slot() as usize].1
    };
    turn(&mut plane, little, None);
    for call in 0..READS {
        let (until, from, names) = (Until::Some, vec![(0, Stand::Oldest)], vec!["dock".into()]);
        let read = Frame::Read { call, events: 9, bytes: 1 << 20, until, from, names };
        plane.handle(Instant::ZERO, In::Msg(much.0, much.1, 0, &read.to_vec()));
    }
    let (mut turns, mut had) = (0, 0);
    while plane.poll_timeout().is_some() {
        turns += 1;
        let (until, from, names) = (Until::Now, vec![(0, Stand::Oldest)], Vec::new());
        let read = Frame::Read { call: turns, events: 1, bytes: 1 << 20, until, from, names };
        let has = turn(&mut plane, little, (turns < 100).then_some(read));
        assert!(has > had || turns >= 100, "it waits in turn {turns}");
        had = has;
    }
    assert!(turns >= RUNS * READS / LOOKS as u64, "{turns} turns for {READS} reads of {RUNS} runs");
}

/// How much is written there, and when, is told to nobody who may not read it. What he had he cannot keep from others.
#[test]
fn who_lost_the_right_to_read_is_cut_off_at_once_and_learns_nothing_more() {
    let (me, peer) = (EntityId([9; 32]), forge::peer(1, 1));
    let (mut plane, mut line) = (BusPlane::new(me, 1), Line::default());
    plane.handle(Instant::ZERO, In::Up(peer, entity(peer), Incarnation { epoch: 1, random: 0 }));
    let (name, hosting) = ("plant".into(), Hosting::default());
    plane.command(Instant::ZERO, Command::Host { call: 1, name, hosting });
    write(&mut plane, me, 1, 10);
    let head = [&[VERSION, Role::Read as u8][..], b"plant"].concat();
    let spec = LaneSpec { kind: KIND, mode: Mode::Reliable, priority: 16, head: &head, control: false };
    let says = |plane: &mut BusPlane, line: &mut Line, frames: Vec<Frame>| {
        let lane = line.open(peer, &spec).expect("there is always room");
        plane.handle(Instant::ZERO, In::Opened(peer, lane, &head));
        for frame in frames {
            plane.handle(Instant::ZERO, In::Msg(peer, lane, 0, &frame.to_vec()));
        }
        (0..3).for_each(|_| plane.drain(line));
        lane
    };
    let take = Frame::Take { call: 1, group: "a".into(), events: 1, bytes: 1 << 20, names: Vec::new() };
    let lane = says(&mut plane, &mut line, vec![take]);
    assert!(line.lanes[lane.slot() as usize].1 > 0 && line.closed.is_empty());

    // Nothing is written, and nothing comes of him.
    line.guarded = true;
    plane.drain(&mut line);
    assert_eq!(line.closed, [lane]);
    let (until, from, names) = (Until::Now, vec![(0, Stand::Oldest)], vec!["dock".into()]);
    let asks = vec![
        Frame::Ask { call: 2 },
        Frame::Took { call: 3, group: 1, event: 1, anchor: 0, lent: 1, work: Work::Done },
        Frame::Read { call: 4, events: 9, bytes: 1 << 20, until, from, names },
    ];
    says(&mut plane, &mut line, asks);
    let why = Why::NoGrant(No::Revoked);
    assert_eq!(line.said, [2, 3, 4].map(|call| Frame::Refused { call, why }));
}

/// He has no read under way, and takes the answers as slowly as he likes.
#[test]
fn questions_that_wait_are_not_answered_to_who_lost_the_right() {
    let (me, peer) = (EntityId([9; 32]), forge::peer(1, 1));
    let (mut plane, mut line) = (BusPlane::new(me, 1), Line::default());
    plane.handle(Instant::ZERO, In::Up(peer, entity(peer), Incarnation { epoch: 1, random: 0 }));
    let (name, hosting) = ("plant".into(), Hosting::default());
    plane.command(Instant::ZERO, Command::Host { call: 1, name, hosting });
    let head = [&[VERSION, Role::Read as u8][..], b"plant"].concat();
    let spec = LaneSpec { kind: KIND, mode: Mode::Reliable, priority: 16, head: &head, control: false };
    let lane = line.open(peer, &spec).expect("there is always room");
    plane.handle(Instant::ZERO, In::Opened(peer, lane, &head));
    plane.blocked.insert(lane);
    plane.handle(Instant::ZERO, In::Msg(peer, lane, 0, &Frame::Ask { call: 2 }.to_vec()));
    plane.drain(&mut line);
    assert!(line.lanes[lane.slot() as usize].1 == 0 && line.closed.is_empty());

    line.guarded = true;
    write(&mut plane, me, 1, 10);
    plane.handle(Instant::ZERO, In::Writable(lane));
    plane.drain(&mut line);
    assert!(line.said.is_empty(), "{:?}", line.said);
    assert_eq!(line.closed, [lane]);
}

/// Nothing overtakes a run that waits, or an answer.
#[test]
fn what_a_node_writes_to_its_own_memory_is_kept_at_once_and_in_order() {
    let me = EntityId([9; 32]);
    let (mut plane, mut line) = (BusPlane::new(me, 1), Line::default());
    let told = |plane: &mut BusPlane| core::iter::from_fn(|| plane.poll_event()).collect::<Vec<_>>();
    let kept = |plane: &BusPlane| plane.serving.counts("plant").map(|counts| counts.events);
    let host = |call| Command::Host { call, name: "plant".into(), hosting: Hosting::default() };
    plane.command(Instant::ZERO, host(1));
    write(&mut plane, me, 1, 10);
    plane.drain(&mut line);
    assert_eq!(told(&mut plane).last(), Some(&Event::Acked { link: 9, upto: 1, end: None }));
    (2..=3).for_each(|seq| write(&mut plane, me, seq, 10));
    assert_eq!(
        (kept(&plane), told(&mut plane)),
        (Some(3), vec![Event::Acked { link: 9, upto: 3, end: None }])
    );
    assert_eq!(plane.poll_timeout(), None, "nothing is left to do");

    // Another link names a shard that is not there.
    let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 64, seq: 1 };
    let mut run = RunBuilder::new(id, 0);
    assert!(run.push(id, 0, b"x"));
    plane.command(Instant::ZERO, Command::Link { link: 1, to: me, name: "plant".into() });
    plane.command(Instant::ZERO, Command::Append { link: 1, shard: 64, first: 1, run: run.finish() });
    write(&mut plane, me, 4, 10);
    assert_eq!(kept(&plane), Some(3));
    plane.drain(&mut line);
    assert!(
        kept(&plane) == Some(4) && told(&mut plane).contains(&Event::Broken { link: 1, why: Why::Limit })
    );

    // The link was to the log before this one.
    plane.command(Instant::ZERO, Command::Unhost { name: "plant".into() });
    plane.command(Instant::ZERO, host(2));
    write(&mut plane, me, 5, 10);
    plane.drain(&mut line);
    assert_eq!(kept(&plane), Some(0));
    assert_eq!(told(&mut plane).last(), Some(&Event::Broken { link: 9, why: Why::NoTopic }));
}

/// A reader that saves its cursor counts back from there.
#[test]
fn no_event_lies_at_the_beginning() {
    let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq: 1 };
    let mut run = RunBuilder::new(id, 0);
    assert!(run.push(id, 0, b"x"));
    let run = run.finish();
    let reads = |minor| {
        let runs = vec![(Position::new(5, minor), run.clone())];
        let part = Frame::Part { call: 1, shard: 0, lost: None, more: false, runs };
        Frame::decode_exact(&part.to_vec()).is_ok()
    };
    assert_eq!([0, 1].map(reads), [false, true]);
}

/// Its last words and the end of its lane come in one turn.
#[test]
fn what_a_reader_said_before_it_closed_its_lane_counts() {
    let (me, peer) = (EntityId([9; 32]), forge::peer(1, 1));
    let (mut plane, mut line) = (BusPlane::new(me, 1), Line::default());
    plane.handle(Instant::ZERO, In::Up(peer, entity(peer), Incarnation { epoch: 1, random: 0 }));
    let (name, hosting) = ("plant".into(), Hosting::default());
    plane.command(Instant::ZERO, Command::Host { call: 1, name, hosting });
    plane.command(Instant::ZERO, Command::Aside { call: 2, name: "plant".into(), after: 0 });
    write(&mut plane, me, 1, 10);
    let head = [&[VERSION, Role::Read as u8][..], b"plant"].concat();
    let spec = LaneSpec { kind: KIND, mode: Mode::Reliable, priority: 16, head: &head, control: false };
    for _ in 0..9 {
        let lane = line.open(peer, &spec).expect("there is always room");
        let take = Frame::Take { call: 1, group: "a".into(), events: 1, bytes: 1 << 20, names: Vec::new() };
        plane.handle(Instant::ZERO, In::Opened(peer, lane, &head));
        plane.handle(Instant::ZERO, In::Msg(peer, lane, 0, &take.to_vec()));
        plane.drain(&mut line);
        plane.handle(Instant::ZERO, In::Msg(peer, lane, 0, &Frame::Cancel { call: 1 }.to_vec()));
        plane.handle(Instant::ZERO, In::Closed(lane, Ended::ByPeer(Why::NoTopic.code())));
        plane.drain(&mut line);
        assert!(!plane.serving.has(Way::Lane(lane)));
    }
    let mut told = core::iter::from_fn(|| plane.poll_event());
    assert!(!told.any(|event| matches!(event, Event::Aside { .. })), "nobody began it");
}

/// It asks in the turn in which the flush begins, and acknowledges nothing.
#[test]
fn who_may_not_read_holds_up_no_flush() {
    let (me, peer) = (EntityId([9; 32]), forge::peer(1, 1));
    let (mut plane, mut line) = (BusPlane::new(me, 1), Line { guarded: true, ..Line::default() });
    plane
        .command(Instant::ZERO, Command::Host { call: 1, name: "plant".into(), hosting: Hosting::default() });
    plane.handle(Instant::ZERO, In::Up(peer, entity(peer), Incarnation { epoch: 1, random: 0 }));
    let head = [&[VERSION, Role::Read as u8][..], b"plant"].concat();
    let spec = LaneSpec { kind: KIND, mode: Mode::Reliable, priority: 16, head: &head, control: false };
    let lane = line.open(peer, &spec).expect("there is always room");
    plane.handle(Instant::ZERO, In::Opened(peer, lane, &head));
    let (until, from, names) = (Until::Cancelled, vec![(0, Stand::Oldest)], Vec::new());
    let read = Frame::Read { call: 1, events: 1, bytes: 1, until, from, names };
    plane.handle(Instant::ZERO, In::Msg(peer, lane, 0, &read.to_vec()));
    plane.command(Instant::ZERO, Command::Flush { call: 2, name: "plant".into() });
    plane.drain(&mut line);
    assert!(
        core::iter::from_fn(|| plane.poll_event()).any(|event| matches!(event, Event::Flushed { call: 2 }))
    );
}

/// A refused read leaves its lane open, as a grant may come.
#[test]
fn nodes_without_a_right_take_no_lane_from_those_who_have_one() {
    let (mut plane, mut line) = (BusPlane::new(EntityId([99; 32]), 1), Line::default());
    let (name, hosting) = ("plant".into(), Hosting::default());
    plane.command(Instant::ZERO, Command::Host { call: 1, name, hosting });
    let head = [&[VERSION, Role::Read as u8][..], b"plant"].concat();
    let spec = LaneSpec { kind: KIND, mode: Mode::Reliable, priority: 16, head: &head, control: false };
    // A new node opens so many lanes. Answers them, and those that were closed meanwhile.
    let mut comes = |n: u32, lanes: usize, may: bool| {
        let peer = forge::peer(n, 1);
        plane.handle(Instant::ZERO, In::Up(peer, entity(peer), Incarnation { epoch: 1, random: 0 }));
        let (until, from, names) = (Until::Now, vec![(0, Stand::Oldest)], Vec::new());
        let read = Frame::Read { call: 1, events: 1, bytes: 1, until, from, names }.to_vec();
        let opened: Vec<Lane> = (0..lanes).filter_map(|_| line.open(peer, &spec)).collect();
        line.guarded = !may;
        for lane in &opened {
            plane.handle(Instant::ZERO, In::Opened(peer, *lane, &head));
            plane.handle(Instant::ZERO, In::Msg(peer, *lane, 0, &read));
            plane.drain(&mut line);
        }
        (0..3).for_each(|_| plane.drain(&mut line));
        (opened, core::mem::take(&mut line.closed))
    };
    // One of them has asked only once.
    assert_eq!(comes(1, 1, false).1, []);
    let refused: Vec<Lane> = (2..=65).flat_map(|n| comes(n, if n == 2 { 63 } else { 64 }, false).0).collect();
    let (_, closed) = comes(66, 64, true);
    assert!(closed.len() == 64 && closed.iter().all(|lane| refused.contains(lane)), "{closed:?}");
    // Those who were let in give way to nobody.
    (67..=129).for_each(|n| _ = comes(n, 64, true));
    let (opened, closed) = comes(130, 1, true);
    assert_eq!(closed, opened);
}
