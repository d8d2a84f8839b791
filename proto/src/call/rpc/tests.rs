//! Frames; what callers and servers do with them is tested over simulated lanes.

mod reused;

use std::vec;

use super::wire::{
    Asked, CallHead, Numbers, call_len, cancel_len, check_frame, put_call, put_cancel, put_reply, reply_len,
};
use super::*;
use crate::authority::{No, Pass, Right};
use crate::lane::{Job, QUANTUM, Scoped, forge};
use crate::storage::{StoreOp, Ticket};
use crate::time::Duration;
use crate::vectors::{check, hex};

/// A whole CALL.
fn call(numbers: Numbers, request: &Request) -> Vec<u8> {
    [written(call_len(&numbers, request), |w| put_call(w, &numbers, request)), request.body.clone()].concat()
}

#[test]
fn frames_are_read_as_they_were_written_and_never_cut() {
    let headers = vec![("who".into(), b"me".to_vec()), (String::new(), vec![])];
    let request = Request {
        service: "sum".into(),
        headers: headers.clone(),
        trace: Some([7; 25]),
        repeatable: true,
        body: vec![1, 2, 3],
    };
    let numbers = Numbers { seq: 70, low: 2, budget: 30_000, repeated: true };
    let asked = call(numbers, &request);
    let Ok(Frame::Call(Asked { numbers: same, service, headers: pairs, trace, repeatable, body })) =
        Frame::decode(&asked)
    else {
        panic!("not a call")
    };
    assert_eq!((same, service, trace, &body[..]), (numbers, "sum", Some([7; 25]), &[1, 2, 3][..]));
    assert!(repeatable);
    assert_eq!(pairs.to_owned(), headers);
    let answer = Answer { status: Status::BUSY, wait: 20, headers, body: vec![] };
    let reply = written(reply_len(70, &answer), |w| put_reply(w, 70, &answer));
    for frame in [&asked, &reply] {
        (0..=frame.len()).for_each(|len| check_frame(&frame[..len]));
    }
    // Not without a name, a budget, or with what nobody knows.
    for bad in [
        call(numbers, &Request { service: String::new(), ..request.clone() }),
        call(Numbers { budget: 0, ..numbers }, &request),
        call(Numbers { low: 71, ..numbers }, &request),
        vec![9],
        vec![],
    ] {
        assert!(Frame::decode(&bad).is_err(), "{bad:?}");
    }
}

#[test]
fn frames_are_those_of_the_page() {
    let body = b"[1,2]".to_vec();
    let plain = Request { service: "sum".into(), headers: vec![], trace: None, repeatable: false, body };
    let first = Numbers { seq: 1, low: 1, budget: 10_000, repeated: false };
    let again = Numbers { seq: 70, low: 2, budget: 300, repeated: true };
    let trace: [u8; 25] = core::array::from_fn(|n| n as u8 + 1);
    let headers = vec![("tag".into(), vec![7])];
    let full = Request { headers, trace: Some(trace), repeatable: true, ..plain.clone() };
    let reply = |seq, status, wait, body: &[u8]| {
        let answer = Answer { status, wait, headers: vec![], body: body.to_vec() };
        hex(&[written(reply_len(seq, &answer), |w| put_reply(w, seq, &answer)), body.to_vec()].concat())
    };
    check(
        "Calls",
        &[
            ("CALL", hex(&call(first, &plain))),
            ("CALL, all fields", hex(&call(again, &full))),
            ("REPLY", reply(1, Status::OK, 0, b"3")),
            ("REPLY, BUSY", reply(70, Status::BUSY, 20, b"")),
            ("CANCEL", hex(&written(cancel_len(70), |w| put_cancel(w, 70)))),
        ],
    );
}

/// Copies of one identity take each other's place: when the first one comes back, its call may have run.
#[test]
fn a_life_that_comes_back_after_another_one_runs_nothing_again() {
    let (entity, life) = (EntityId([1; 32]), |epoch| Incarnation { epoch, random: 0 });
    let (service, headers, body) = ("pay".into(), vec![], vec![]);
    let request = Request { service, headers, trace: None, repeatable: false, body };
    let mut serving = Serving::default();
    assert!(serving.serve(1, "pay", 8, false));
    let mut begun = |epoch, slot, repeated| {
        serving.up(&entity, life(epoch));
        let way = Way::Lane(forge::lane(slot, 0, KIND));
        serving.opened(way, Some(forge::peer(slot, 1)), (entity, life(epoch)));
        let frame = call(Numbers { seq: 1, low: 1, budget: 10_000, repeated }, &request);
        assert!(serving.received(Instant::ZERO, way, Frame::decode(&frame).unwrap(), false));
        serving.events.drain(..).filter(|event| matches!(event, Event::Asked { .. })).count()
    };
    assert_eq!([begun(1, 0, false), begun(2, 1, false), begun(1, 2, true)], [1, 1, 0]);
}

/// Lanes that always have room, as between machines of one rack, and the bytes that left on each.
#[derive(Default)]
struct Line {
    room: Vec<u8>,
    lanes: Vec<(Peer, usize)>,
    /// The peer reads nothing any more.
    shut: bool,
    /// Whoever calls lacks the right to it, from this on.
    guarded: bool,
    rights: u64,
}

impl Line {
    /// One turn of the plane, with its share.
    fn turn(&mut self, rpc: &mut Rpc) {
        rpc.drain(&mut Scoped::new(self, KIND, QUANTUM));
    }

    fn sent(&self, to: Peer) -> usize {
        self.lanes.iter().filter(|(peer, _)| *peer == to).map(|(_, sent)| sent).sum()
    }
}

impl Effects for Line {
    fn watch_for(&mut self, _: u8, _: Peer, _: Duration) {}
    fn may(&self, _: &EntityId, _: Right, _: &str) -> Result<Pass, No> {
        if self.guarded { Err(No::Missing) } else { Ok(Pass::FREE) }
    }
    fn holds(&self, _: &Pass) -> bool {
        !self.guarded
    }
    fn rights(&self) -> u64 {
        self.rights
    }
    fn open(&mut self, peer: Peer, _: &LaneSpec<'_>) -> Option<Lane> {
        if self.shut {
            return None;
        }
        self.lanes.push((peer, 0));
        Some(forge::lane(self.lanes.len() as u32 - 1, 0, KIND))
    }
    fn largest(&self, _: Lane) -> Option<usize> {
        Some(4 << 20)
    }
    fn reserve(&mut self, _: Lane, len: usize) -> Option<&mut [u8]> {
        self.room.resize(len, 0);
        (!self.shut).then_some(&mut self.room)
    }
    fn commit(&mut self, lane: Lane, used: usize) -> u64 {
        self.lanes[lane.slot() as usize].1 += used;
        0
    }
    fn close(&mut self, _: Lane, _: u16) {}
    fn consumed(&mut self, _: Lane, _: usize) {}
    fn store(&mut self, _: Ticket, _: StoreOp) {}
    fn job(&mut self, _: Ticket, _: Job) {}
}

/// Whoever is sent more than a turn has room for, turn after turn, is no reason for the others to wait.
#[test]
fn all_have_their_turn_where_one_could_take_every_share() {
    let [much, short, long, answer] = [1, 2, 3, 4].map(|n| forge::peer(n, 1));
    let entity = |peer: Peer| EntityId([peer.slot() as u8; 32]);
    let life = Incarnation { epoch: 1, random: 0 };
    let (mut rpc, mut line) = (Rpc::new(EntityId([9; 32]), life), Line::default());
    for peer in [much, short, long, answer] {
        rpc.handle(Instant::ZERO, In::Up(peer, entity(peer), life));
    }
    let request = |body| {
        let (service, headers, body) = ("page".into(), vec![], vec![0; body]);
        Request { service, headers, trace: None, repeatable: false, body }
    };
    let mut calls = 0;
    let mut ask = |rpc: &mut Rpc, peer: Peer, body| {
        calls += 1;
        let (to, until) = (entity(peer), Instant::ZERO + Duration::from_secs(60));
        rpc.command(Instant::ZERO, Command::Call { call: calls, to, until, request: request(body) });
    };
    let spec = LaneSpec { kind: KIND, mode: Mode::Unordered, priority: 16, head: &[], control: false };
    let lane = line.open(answer, &spec).expect("there is always room");
    rpc.handle(Instant::ZERO, In::Opened(answer, lane, &Opening::Short.to_vec()));
    for turn in 0..40 {
        (0..4).for_each(|_| ask(&mut rpc, much, 60_000));
        if turn == 5 {
            ask(&mut rpc, short, 1_000);
            ask(&mut rpc, long, 200_000);
            let frame = call(Numbers { seq: 1, low: 1, budget: 10_000, repeated: false }, &request(0));
            rpc.handle(Instant::ZERO, In::Msg(answer, lane, 0, &frame));
        }
        line.turn(&mut rpc);
    }
    let sent = [short, long, answer].map(|peer| line.sent(peer));
    assert!(sent[0] > 1_000 && sent[1] > 200_000 && sent[2] > 0, "{sent:?} beside {}", line.sent(much));
}

/// Whoever reads nothing, and gives up what he asked for to ask again, does not fill the memory of who serves him.
#[test]
fn who_asks_and_gives_up_on_and_on_fills_no_memory() {
    let (peer, caller, life) = (forge::peer(1, 1), EntityId([1; 32]), Incarnation { epoch: 1, random: 0 });
    // Short answers wait for the usual lane, long ones for one of their own.
    for (service, calls) in [(services::NAME, 250_000), ("page", 60_000)] {
        let (mut rpc, mut line) = (Rpc::new(EntityId([9; 32]), life), Line::default());
        rpc.handle(Instant::ZERO, In::Up(peer, caller, life));
        let spec = LaneSpec { kind: KIND, mode: Mode::Unordered, priority: 16, head: &[], control: false };
        let lane = line.open(peer, &spec).expect("there is room");
        rpc.handle(Instant::ZERO, In::Opened(peer, lane, &Opening::Short.to_vec()));
        let (name, room, repeatable) = (String::from("page"), 8, false);
        rpc.command(Instant::ZERO, Command::Serve { feed: 1, service: name, room, repeatable });
        let (headers, body) = (vec![], services::ask(""));
        let request = Request { service: service.into(), headers, trace: None, repeatable, body };
        line.shut = true;
        for seq in 1..=calls {
            let asked = call(Numbers { seq, low: 1, budget: 10_000, repeated: false }, &request);
            rpc.handle(Instant::ZERO, In::Msg(peer, lane, 0, &asked));
            rpc.serving.judge(Instant::ZERO, &line, |_| true);
            while let Some(event) = rpc.poll_event() {
                if let Event::Asked { ticket, .. } = event {
                    let answer = Answer { body: vec![0; LONG + 1], ..Answer::status(Status::OK) };
                    rpc.command(Instant::ZERO, Command::Answer { ticket, answer });
                }
            }
            // He still wants the first one, and so nothing behind it leaves.
            if seq > 1 {
                let cancel = written(cancel_len(seq), |w| put_cancel(w, seq));
                rpc.handle(Instant::ZERO, In::Msg(peer, lane, 0, &cancel));
            }
            if seq % 64 == 0 {
                line.turn(&mut rpc);
            }
        }
        assert!(rpc.ceiling() < 3 << 20, "{} bytes after {calls} calls of {service}", rpc.ceiling());
    }
}

/// Nothing else happens afterwards: they would wait until a handler is done.
#[test]
fn calls_that_wait_for_room_go_on_when_the_last_short_answer_has_left() {
    let (peer, caller, life) = (forge::peer(1, 1), EntityId([1; 32]), Incarnation { epoch: 1, random: 0 });
    let (mut rpc, mut line) = (Rpc::new(EntityId([9; 32]), life), Line::default());
    rpc.serving.most = 1 << 20;
    rpc.handle(Instant::ZERO, In::Up(peer, caller, life));
    let spec = LaneSpec { kind: KIND, mode: Mode::Unordered, priority: 16, head: &[], control: false };
    let lane = line.open(peer, &spec).expect("there is room");
    rpc.handle(Instant::ZERO, In::Opened(peer, lane, &Opening::Short.to_vec()));
    for (feed, service) in [(1, "film"), (2, "page")] {
        let serve = Command::Serve { feed, service: service.into(), room: 8, repeatable: false };
        rpc.command(Instant::ZERO, serve);
    }
    let mut seq = 0;
    let mut ask = |rpc: &mut Rpc, service: &str| {
        seq += 1;
        let (service, headers, body) = (service.into(), vec![], vec![]);
        let request = Request { service, headers, trace: None, repeatable: false, body };
        let frame = call(Numbers { seq, low: 1, budget: 10_000, repeated: false }, &request);
        rpc.handle(Instant::ZERO, In::Msg(peer, lane, 0, &frame));
    };
    // Tickets of the calls that began in this turn.
    let begun = |rpc: &mut Rpc, line: &mut Line| {
        rpc.drain(line);
        let ticket = |event| if let Event::Asked { ticket, .. } = event { Some(ticket) } else { None };
        core::iter::from_fn(|| rpc.poll_event()).filter_map(ticket).collect::<Vec<u64>>()
    };
    let answer = |rpc: &mut Rpc, ticket, len| {
        let answer = Answer { body: vec![0; len], ..Answer::status(Status::OK) };
        rpc.command(Instant::ZERO, Command::Answer { ticket, answer });
    };
    ask(&mut rpc, "film");
    begun(&mut rpc, &mut line).into_iter().for_each(|ticket| answer(&mut rpc, ticket, 200_000));
    rpc.drain(&mut line);
    // Its caller has it, and the server knows how long films are.
    rpc.handle(Instant::ZERO, In::Closed(forge::lane(1, 0, KIND), Ended::ByPeer(OVER)));
    line.shut = true;
    (0..5).for_each(|_| ask(&mut rpc, "page"));
    begun(&mut rpc, &mut line).into_iter().for_each(|ticket| answer(&mut rpc, ticket, 60_000));
    (0..5).for_each(|_| ask(&mut rpc, "film"));
    assert_eq!(begun(&mut rpc, &mut line).len(), 3, "there is no room for more");
    line.shut = false;
    rpc.handle(Instant::ZERO, In::Writable(lane));
    assert_eq!(begun(&mut rpc, &mut line).len(), 2);
}

/// It was not the lane that had no room, so nobody will say that it has some again.
#[test]
fn what_is_answered_after_a_turn_that_was_used_up_can_leave_at_once() {
    let (peer, caller, life) = (forge::peer(1, 1), EntityId([1; 32]), Incarnation { epoch: 1, random: 0 });
    let (mut rpc, mut line) = (Rpc::new(EntityId([9; 32]), life), Line::default());
    rpc.handle(Instant::ZERO, In::Up(peer, caller, life));
    let spec = LaneSpec { kind: KIND, mode: Mode::Unordered, priority: 16, head: &[], control: false };
    let lane = line.open(peer, &spec).expect("there is room");
    rpc.handle(Instant::ZERO, In::Opened(peer, lane, &Opening::Short.to_vec()));
    let serve = Command::Serve { feed: 1, service: "page".into(), room: 8, repeatable: false };
    rpc.command(Instant::ZERO, serve);
    for seq in 1..=4 {
        let (service, headers, body) = ("page".into(), vec![], vec![]);
        let request = Request { service, headers, trace: None, repeatable: false, body };
        let frame = call(Numbers { seq, low: 1, budget: 10_000, repeated: false }, &request);
        rpc.handle(Instant::ZERO, In::Msg(peer, lane, 0, &frame));
    }
    line.turn(&mut rpc);
    let ticket = |event| if let Event::Asked { ticket, .. } = event { Some(ticket) } else { None };
    let mut tickets: Vec<u64> = core::iter::from_fn(|| rpc.poll_event()).filter_map(ticket).collect();
    let last = tickets.pop().expect("four run");
    let answer = |rpc: &mut Rpc, ticket| {
        let answer = Answer { body: vec![0; 60_000], ..Answer::status(Status::OK) };
        rpc.command(Instant::ZERO, Command::Answer { ticket, answer });
    };
    tickets.into_iter().for_each(|ticket| answer(&mut rpc, ticket));
    // Two fill a turn.
    (0..2).for_each(|_| line.turn(&mut rpc));
    assert_eq!(rpc.poll_timeout(), None);
    answer(&mut rpc, last);
    assert_eq!(rpc.poll_timeout(), Some((Instant::ZERO, Reason::Output)));
}

/// The server is there and takes nothing, and its caller tries for days.
#[test]
fn calls_that_are_given_up_before_they_leave_take_no_memory() {
    let (peer, to, life) = (forge::peer(1, 1), EntityId([1; 32]), Incarnation { epoch: 1, random: 0 });
    let (mut rpc, mut line) = (Rpc::new(EntityId([9; 32]), life), Line { shut: true, ..Line::default() });
    rpc.handle(Instant::ZERO, In::Up(peer, to, life));
    let mut after = |calls: core::ops::Range<u64>| {
        for call in calls {
            let (service, headers, body) = ("page".into(), vec![], vec![]);
            let request = Request { service, headers, trace: None, repeatable: false, body };
            let until = Instant::ZERO + Duration::from_secs(1);
            rpc.command(Instant::ZERO, Command::Call { call, to, until, request });
            line.turn(&mut rpc);
            rpc.command(Instant::ZERO, Command::Cancel { call });
        }
        rpc.ceiling()
    };
    assert_eq!(after(1..2), after(2..10_000));
}

/// A peer at a server whose service is guarded.
struct Guest {
    rpc: Rpc,
    line: Line,
}

impl Guest {
    const WHO: EntityId = EntityId([1; 32]);

    /// He called, and it was not looked yet whether he may.
    fn new() -> Self {
        let rpc = Rpc::new(EntityId([9; 32]), Incarnation { epoch: 1, random: 0 });
        let mut guest = Self { rpc, line: Line { guarded: true, ..Line::default() } };
        let serve = Command::Serve { feed: 1, service: "page".into(), room: 8, repeatable: false };
        guest.rpc.command(Instant::ZERO, serve);
        guest.comes(1, 1);
        guest.call(1, false);
        guest
    }

    /// He connects, in this life.
    fn comes(&mut self, slot: u32, epoch: u64) {
        let life = Incarnation { epoch, random: 0 };
        self.rpc.handle(Instant::ZERO, In::Up(forge::peer(slot, 1), Self::WHO, life));
    }

    fn call(&mut self, slot: u32, repeated: bool) {
        let (peer, headers, body) = (forge::peer(slot, 1), vec![], vec![]);
        let spec = LaneSpec { kind: KIND, mode: Mode::Unordered, priority: 16, head: &[], control: false };
        let lane = self.line.open(peer, &spec).expect("there is room");
        self.rpc.handle(Instant::ZERO, In::Opened(peer, lane, &Opening::Short.to_vec()));
        let request = Request { service: "page".into(), headers, trace: None, repeatable: false, body };
        let frame = call(Numbers { seq: 1, low: 1, budget: 10_000, repeated }, &request);
        self.rpc.handle(Instant::ZERO, In::Msg(peer, lane, 0, &frame));
    }

    /// Whether a handler has a call of his after this turn.
    fn runs(&mut self) -> bool {
        self.line.turn(&mut self.rpc);
        core::iter::from_fn(|| self.rpc.poll_event()).any(|event| matches!(event, Event::Asked { .. }))
    }
}

/// Another life of him takes the place of the one that called.
#[test]
fn a_call_whose_caller_is_forgotten_before_he_is_judged_does_not_begin() {
    let mut guest = Guest::new();
    guest.comes(2, 2);
    assert!(!guest.runs());
}

/// Who calls and gives up on and on, without any right, would fill the queue of the service, and calls of others were lost there.
#[test]
fn a_handler_hears_nothing_of_a_call_that_was_refused() {
    let mut guest = Guest::new();
    let cancel = written(cancel_len(1), |w| put_cancel(w, 1));
    guest.rpc.handle(Instant::ZERO, In::Msg(forge::peer(1, 1), forge::lane(0, 0, KIND), 0, &cancel));
    guest.line.turn(&mut guest.rpc);
    let told: Vec<Event> = core::iter::from_fn(|| guest.rpc.poll_event()).collect();
    assert_eq!(told, [Event::Serving { feed: 1, ok: true }]);
}

/// Nobody had to look at it while it ran: there was no guard.
#[test]
fn a_call_that_began_before_its_service_was_guarded_ends() {
    let mut guest = Guest::new();
    guest.line.guarded = false;
    assert!(guest.runs());
    (guest.line.guarded, guest.line.rights) = (true, 1);
    let ended = (1..4).any(|second| {
        guest.rpc.handle_timeout(Instant::ZERO + Duration::from_secs(second));
        guest.line.turn(&mut guest.rpc);
        core::iter::from_fn(|| guest.rpc.poll_event()).any(|event| matches!(event, Event::Ended { .. }))
    });
    assert!(ended);
}

/// They are on a stream of their own, which he can go on reading whatever he says about the call.
#[test]
fn items_end_with_the_right_to_them_whatever_became_of_their_call() {
    let (peer, lane) = (forge::peer(1, 1), forge::lane(0, 0, KIND));
    let frame = |seq, low, headers| {
        let (service, body) = ("page".into(), vec![]);
        let request = Request { service, headers, trace: None, repeatable: false, body };
        call(Numbers { seq, low, budget: 10_000, repeated: false }, &request)
    };
    let cancel = written(cancel_len(2), |w| put_cancel(w, 2));
    for how in ["waited for", "cancelled", "passed by", "without a lane", "forgotten"] {
        let mut guest = Guest::new();
        guest.line.guarded = false;
        let with_items = frame(2, 1, vec![("\u{1}items".into(), vec![7; 8])]);
        guest.rpc.handle(Instant::ZERO, In::Msg(peer, lane, 0, &with_items));
        assert!(guest.runs());
        match how {
            "cancelled" => guest.rpc.handle(Instant::ZERO, In::Msg(peer, lane, 0, &cancel)),
            "passed by" => guest.rpc.handle(Instant::ZERO, In::Msg(peer, lane, 0, &frame(3, 3, vec![]))),
            "without a lane" => guest.rpc.handle(Instant::ZERO, In::Closed(lane, Ended::ByPeer(OVER))),
            "forgotten" => guest.comes(2, 2),
            _ => {}
        }
        (guest.line.guarded, guest.line.rights) = (true, 1);
        let mut ends = 0;
        for second in 1..8 {
            guest.rpc.handle_timeout(Instant::ZERO + Duration::from_secs(second));
            guest.line.turn(&mut guest.rpc);
            let events = core::iter::from_fn(|| guest.rpc.poll_event());
            ends += events.filter(|event| *event == Event::Ended { feed: 1, ticket: 1 }).count();
        }
        assert_eq!(ends, 1, "{how}");
    }
}

/// His grants went with his association, so nobody can say yet that he lacks the right.
#[test]
fn a_call_whose_turn_comes_while_its_caller_is_away_is_made_again() {
    let mut guest = Guest::new();
    guest.rpc.handle(Instant::ZERO, In::Down(forge::peer(1, 1), Gone::Unreachable));
    assert!(!guest.runs());
    guest.comes(2, 1);
    guest.call(2, true);
    let reply = guest.rpc.serving.head(&(Guest::WHO, Incarnation { epoch: 1, random: 0 }), 1);
    let reply = reply.expect("he has an answer");
    assert!(matches!(Frame::decode(&reply), Ok(Frame::Reply { status: Status::BUSY, wait: 1.., .. })));
}

/// No look falls between the loss of his right and the answer. Who comes back may be slow to show his grants.
#[test]
fn an_answer_leaves_only_when_its_caller_may() {
    let cases = [(false, 8, Status::REVOKED), (true, 8, Status::OK), (true, 12, Status::REVOKED)];
    for (is_away, shows, status) in cases {
        let mut guest = Guest::new();
        guest.line.guarded = false;
        assert!(guest.runs());
        guest.rpc.command(Instant::ZERO, Command::Answer { ticket: 0, answer: Answer::status(Status::OK) });
        if is_away {
            guest.rpc.handle(Instant::ZERO, In::Down(forge::peer(1, 1), Gone::Unreachable));
            guest.comes(2, 1);
            guest.call(2, true);
        }
        for second in 0..14 {
            guest.line.guarded = second < shows;
            guest.rpc.handle_timeout(Instant::ZERO + Duration::from_secs(second));
            guest.line.turn(&mut guest.rpc);
            assert!(second > 0 || guest.line.room.is_empty(), "it has left at once");
        }
        assert!(
            matches!(Frame::decode(&guest.line.room), Ok(Frame::Reply { status: got, .. }) if got == status)
        );
    }
}

/// A node that serves `page` and calls it itself.
struct Alone {
    rpc: Rpc,
    line: Line,
    now: Instant,
    calls: u64,
    /// Outcomes, and tickets of calls that run.
    done: Vec<(u64, Result<Answer, Failure>)>,
    runs: Vec<(u64, u64)>,
}

impl Alone {
    const ME: EntityId = EntityId([9; 32]);

    fn new(room: u32) -> Self {
        let rpc = Rpc::new(Self::ME, Incarnation { epoch: 1, random: 0 });
        let (line, now) = (Line::default(), Instant::ZERO);
        let mut alone = Self { rpc, line, now, calls: 100, done: vec![], runs: vec![] };
        alone.serve(1, "page", room);
        alone
    }

    fn serve(&mut self, feed: u64, service: &str, room: u32) {
        let serve = Command::Serve { feed, service: service.into(), room, repeatable: false };
        self.rpc.command(self.now, serve);
    }

    /// Calls a service, and gives the call's number.
    fn call(&mut self, service: &str, within: Duration, body: usize) -> u64 {
        self.calls += 1;
        let (call, to, until) = (self.calls, Self::ME, self.now + within);
        let (headers, body) = (vec![], vec![0; body]);
        let request = Request { service: service.into(), headers, trace: None, repeatable: false, body };
        self.rpc.command(self.now, Command::Call { call, to, until, request });
        call
    }

    /// A millisecond passes.
    fn pass(&mut self) {
        self.line.turn(&mut self.rpc);
        while let Some(event) = self.rpc.poll_event() {
            match event {
                Event::Asked { feed, ticket, .. } => self.runs.push((feed, ticket)),
                Event::Done { call, outcome } => self.done.push((call, outcome)),
                _ => {}
            }
        }
        self.now += Duration::from_millis(1);
        self.rpc.handle_timeout(self.now);
    }

    /// Answers what runs of `page`.
    fn answer(&mut self) {
        for (_, ticket) in self.runs.extract_if(.., |(feed, _)| *feed == 1) {
            let answer = Answer::status(Status::OK);
            self.rpc.command(self.now, Command::Answer { ticket, answer });
        }
    }
}

/// As many as handlers may ask for at once: more than a server remembers of one caller.
#[test]
fn calls_above_the_bound_of_their_caller_are_made_again() {
    const CALLS: usize = 6_000;
    let mut alone = Alone::new(1024);
    (0..CALLS).for_each(|_| _ = alone.call("page", Duration::from_secs(10), 0));
    for _ in 0..4_000 {
        alone.pass();
        alone.answer();
    }
    let ok = alone.done.iter().filter(|(_, outcome)| *outcome == Ok(Answer::status(Status::OK)));
    assert_eq!((ok.count(), alone.done.len()), (CALLS, CALLS));
}

#[test]
fn a_service_that_hangs_leaves_room_to_a_node_for_its_own_long_calls() {
    let mut alone = Alone::new(8);
    alone.serve(2, "hangs", 1024);
    for _ in 0..=MAX_HELD >> 20 {
        alone.call("hangs", Duration::from_millis(10), 1 << 20);
        alone.pass();
    }
    let call = alone.call("page", Duration::from_secs(1), 3 << 20);
    for _ in 0..10 {
        alone.pass();
        alone.answer();
    }
    assert!(alone.done.contains(&(call, Ok(Answer::status(Status::OK)))));
}

/// The one that runs has its time; those that wait, and those that come, may be made elsewhere.
#[test]
fn a_node_that_ends_begins_no_call() {
    let mut alone = Alone::new(1);
    let [_, waits] = [(); 2].map(|()| alone.call("page", Duration::from_secs(1), 0));
    alone.pass();
    alone.rpc.leave(alone.now);
    let comes = ["page", services::NAME].map(|service| alone.call(service, Duration::from_secs(1), 1));
    alone.pass();
    let no = |call| (call, Ok(Answer::status(Status::NOT_FOUND)));
    assert_eq!((alone.done, alone.runs.len()), (vec![no(waits), no(comes[0]), no(comes[1])], 1));
}

/// A server with a service, and a call of each caller there. Bodies are not written to, so they take no memory here.
struct Crowd {
    serving: Serving,
    line: Line,
    life: Incarnation,
    ran: Vec<u64>,
}

impl Crowd {
    const SIZE: usize = 60 << 20;

    fn new(callers: u32, room: u32) -> Self {
        let mut serving = Serving::new(MAX_ALL);
        assert!(serving.serve(1, "film", room, false));
        let (line, life) = (Line::default(), Incarnation { epoch: 1, random: 0 });
        let mut crowd = Self { serving, line, life, ran: vec![] };
        for caller in 0..callers {
            let (way, peer) = (Way::Lane(forge::lane(caller, 0, KIND)), forge::peer(caller, 1));
            crowd.serving.opened(way, Some(peer), crowd.who(caller));
        }
        crowd
    }

    fn who(&self, caller: u32) -> (EntityId, Incarnation) {
        (EntityId([caller as u8; 32]), self.life)
    }

    fn call(&mut self, caller: u32, seq: u64, body: usize) {
        self.call_to("film", caller, seq, 60_000, body);
    }

    fn call_to(&mut self, service: &str, caller: u32, seq: u64, budget: u64, body: usize) {
        self.ask(service, caller, Numbers { seq, low: 1, budget, repeated: false }, body);
    }

    fn ask(&mut self, service: &str, caller: u32, numbers: Numbers, len: usize) {
        let (service, headers, body) = (service.into(), vec![], vec![0; len]);
        let request = Request { service, headers, trace: None, repeatable: false, body };
        let head = written(call_len(&numbers, &request), |w| put_call(w, &numbers, &request));
        let is_long = len > LONG;
        let Ok(Subject::Call(subject)) = Subject::decode(&head) else { panic!("it is a call") };
        let who = self.who(caller);
        // What has no room does not come.
        if !is_long || self.serving.announced(&who, &subject, len, &self.line) == Turn::Begins {
            let frame = Frame::joined(&head, request.body).unwrap();
            let way = Way::Lane(forge::lane(caller, 0, KIND));
            assert!(self.serving.received(Instant::ZERO, way, frame, is_long));
        }
    }

    /// Answers whatever runs, with a film each.
    fn answer(&mut self) {
        while let Some(event) = self.serving.events.pop_front() {
            if let Event::Asked { ticket, .. } = event {
                self.ran.push(ticket);
                let body = vec![0; Self::SIZE];
                self.serving.answer(ticket, Answer { body, ..Answer::status(Status::OK) });
            }
        }
    }

    fn held(&self) -> usize {
        self.serving.ceiling() as usize
    }

    /// What a caller has here, in whole films.
    fn films(&self, caller: u32) -> usize {
        self.has(caller) / Self::SIZE
    }

    fn has(&self, caller: u32) -> usize {
        self.serving.has(&self.who(caller)).unwrap().1
    }
}

#[test]
fn a_server_does_not_collect_the_long_call_of_who_may_not() {
    let mut crowd = Crowd::new(1, 8);
    crowd.line.guarded = true;
    crowd.call(0, 1, Crowd::SIZE);
    assert_eq!((crowd.serving.events.len(), crowd.films(0)), (0, 0));
    assert!(crowd.serving.head(&crowd.who(0), 1).is_some(), "he hears why");
}

/// It is made once more as one that runs once, and its body need not come twice.
#[test]
fn a_long_call_that_may_run_elsewhere_is_not_collected_by_a_service_that_runs_each_once() {
    let mut crowd = Crowd::new(1, 8);
    let numbers = Numbers { seq: 1, low: 1, budget: 60_000, repeated: false };
    let head = CallHead { numbers, trace: None, repeatable: true, service: "film" };
    let turn = crowd.serving.announced(&crowd.who(0), &head, Crowd::SIZE, &crowd.line);
    assert_eq!(turn, Turn::Over);
}

#[test]
fn many_slow_callers_do_not_fill_a_server_with_answers() {
    const CALLERS: u32 = 100;
    let mut crowd = Crowd::new(CALLERS, 1024);
    for caller in 0..CALLERS {
        crowd.call(caller, 1, 0);
        crowd.answer();
    }
    assert!(crowd.held() < MAX_ALL + 2 * Crowd::SIZE, "{} bytes of answers", crowd.held());
    // Whoever has his answer makes room for the next one, and all get theirs.
    for _ in 0..CALLERS {
        for caller in 0..CALLERS {
            crowd.serving.arrived(&crowd.who(caller), 1);
        }
        crowd.serving.go_on();
        crowd.answer();
        assert!(crowd.held() < MAX_ALL + 2 * Crowd::SIZE, "{} bytes of answers", crowd.held());
    }
    assert_eq!(crowd.ran.len(), CALLERS as usize);
}

/// Somebody asks on and on who may not, while answers are fetched slowly.
#[test]
fn who_is_refused_does_not_make_a_server_expect_short_answers() {
    let mut crowd = Crowd::new(100, 1024);
    for caller in 0..10 {
        crowd.call(caller, 1, 0);
        crowd.answer();
    }
    for seq in 1..=20 {
        crowd.call(10, seq, 0);
        let Some(Event::Asked { ticket, .. }) = crowd.serving.events.pop_front() else { panic!("it runs") };
        crowd.serving.answer(ticket, Answer::status(Status::UNAUTHORIZED));
    }
    (11..100).for_each(|caller| crowd.call(caller, 1, 0));
    let runs = crowd.serving.events.len();
    assert!((1..10).contains(&runs), "{runs} calls run whose answers have no room");
}

#[test]
fn a_few_who_never_read_do_not_stop_a_service() {
    let mut crowd = Crowd::new(9, 1024);
    for (caller, seq) in (0..8).flat_map(|caller| (1..=4).map(move |seq| (caller, seq))) {
        crowd.call(caller, seq, 0);
        crowd.answer();
    }
    let ran = crowd.ran.len();
    assert!((15..32).contains(&ran), "{ran} answers fill the node");
    let mut tries = 0;
    while crowd.serving.has(&crowd.who(8)).unwrap().1 < Crowd::SIZE {
        tries += 1;
        assert!(tries < 5, "there is never room for somebody else");
        crowd.call(8, tries, 0);
        // He waits for half of his time.
        crowd.serving.expire(Instant::ZERO + Duration::from_secs(30), |_| 0);
        crowd.serving.go_on();
        crowd.answer();
    }
}

/// As many as fill the node have one answer each, which they do not read.
#[test]
fn who_never_reads_loses_an_only_answer_too() {
    let mut crowd = Crowd::new(20, 1024);
    for caller in 0..18 {
        crowd.call(caller, 1, 0);
        crowd.answer();
    }
    assert_eq!([0, 1, 18].map(|caller| crowd.films(caller)), [1, 1, 0]);
    for (time, fetched) in [(30, 0), (60, LONG as u64)] {
        crowd.call(19, time, 0);
        // One of them reads, if slowly.
        let fetched = |peer| if peer == forge::peer(0, 1) { fetched } else { 0 };
        crowd.serving.expire(Instant::ZERO + Duration::from_secs(time), fetched);
        // Another one was away, and asks for his answer again.
        let way = Way::Lane(forge::lane(2, 0, KIND));
        crowd.serving.closed(way);
        crowd.serving.opened(way, Some(forge::peer(2, 1)), crowd.who(2));
        crowd.call(2, 1, 0);
    }
    assert_eq!([0, 1, 2].map(|caller| crowd.films(caller)), [1, 0, 1]);
    crowd.call(19, 100, 0);
    crowd.answer();
    assert_eq!(crowd.films(19), 1, "there is room again");
}

/// A call that waits for a place, and not for room, is no reason to forget an answer.
#[test]
fn an_answer_is_not_forgotten_for_a_service_that_has_no_place() {
    let mut crowd = Crowd::new(9, 1024);
    assert!(crowd.serving.serve(2, "single", 1, false));
    for (caller, seq) in (0..8).flat_map(|caller| (1..=4).map(move |seq| (caller, seq))) {
        crowd.call(caller, seq, 0);
        crowd.answer();
    }
    let all = |crowd: &Crowd| (0..8).map(|caller| crowd.films(caller)).sum::<usize>();
    let before = all(&crowd);
    (1..=2).for_each(|seq| crowd.call_to("single", 8, seq, 10_000, 0));
    crowd.serving.expire(Instant::ZERO + Duration::from_secs(5), |_| 0);
    assert!(before > 10 && all(&crowd) == before, "{before} answers, then {}", all(&crowd));
}

/// Its caller never gets it, so nobody has to wait for room for another one.
#[test]
fn an_answer_that_is_far_too_long_leaves_no_service_standing() {
    let mut crowd = Crowd::new(4, 8);
    crowd.serving.most = MAX_HELD;
    (0..2).for_each(|caller| crowd.call(caller, 1, 0));
    crowd.answer();
    crowd.call(2, 1, 0);
    let Some(Event::Asked { ticket, .. }) = crowd.serving.events.pop_front() else { panic!("it runs") };
    crowd.serving.answer(ticket, Answer { body: vec![0; MAX_HELD + 1], ..Answer::status(Status::OK) });
    // The first two are slow to fetch theirs, and then they have them.
    crowd.call(3, 1, 0);
    (0..2).for_each(|caller| crowd.serving.arrived(&crowd.who(caller), 1));
    crowd.serving.go_on();
    crowd.answer();
    assert_eq!((crowd.ran.len(), crowd.films(3)), (3, 1));
}

/// Callers were slow once. Now each has his answer at once, and there are always more calls than run.
#[test]
fn a_service_recovers_from_callers_who_were_slow_once() {
    const CALLERS: u32 = 100;
    let mut crowd = Crowd::new(CALLERS, 1024);
    for caller in 0..CALLERS {
        crowd.call(caller, 1, 0);
        crowd.answer();
    }
    assert!(crowd.ran.len() < 20, "{} run although nobody reads", crowd.ran.len());
    let (mut seqs, mut runs) = ([1; CALLERS as usize], VecDeque::new());
    (0..CALLERS).for_each(|caller| crowd.serving.arrived(&crowd.who(caller), 1));
    for _ in 0..50 {
        crowd.serving.go_on();
        for event in crowd.serving.events.drain(..) {
            if let Event::Asked { ticket, from, .. } = event {
                runs.push_back((ticket, from.0[0]));
            }
        }
        let (ticket, caller) = runs.pop_front().expect("some run");
        let seq = &mut seqs[usize::from(caller)];
        let body = vec![0; Crowd::SIZE];
        crowd.serving.answer(ticket, Answer { body, ..Answer::status(Status::OK) });
        crowd.serving.arrived(&crowd.who(caller.into()), *seq);
        *seq += 1;
        crowd.call(caller.into(), *seq, 0);
    }
    assert!(runs.len() > 60, "{} run at a time", runs.len());
}

/// He asks for forty films at once, and fetches one after the other.
#[test]
fn who_asks_for_much_at_once_loses_nothing_of_it() {
    let mut crowd = Crowd::new(1, 1024);
    crowd.call(0, 1, 0);
    crowd.answer();
    // Now it is known how long they are.
    crowd.serving.arrived(&crowd.who(0), 1);
    (2..=40).for_each(|seq| crowd.call(0, seq, 0));
    for seq in 2..=40 {
        crowd.answer();
        let film = crowd.serving.body(&crowd.who(0), seq).map(<[u8]>::len);
        assert_eq!(film, Some(Crowd::SIZE), "film {seq}");
        assert!(crowd.held() < MAX_HELD + Crowd::SIZE, "others have room, too");
        crowd.serving.arrived(&crowd.who(0), seq);
        crowd.serving.go_on();
    }
}

/// Some handlers hang, and their callers gave up long ago. Others were slow to fetch what they had, and have it now.
#[test]
fn answers_that_nobody_waits_for_take_no_room() {
    let mut crowd = Crowd::new(46, 1024);
    crowd.call(45, 1, 0);
    crowd.answer();
    crowd.serving.arrived(&crowd.who(45), 1);
    (5..45).for_each(|caller| crowd.call(caller, 1, 0));
    crowd.serving.events.clear();
    (0..5).for_each(|caller| crowd.call(caller, 1, 0));
    crowd.answer();
    crowd.call(45, 2, 0);
    assert!(crowd.serving.events.is_empty(), "there is no room for so many answers");
    (0..5).for_each(|caller| crowd.serving.arrived(&crowd.who(caller), 1));
    for caller in 5..45 {
        let way = Way::Lane(forge::lane(caller, 0, KIND));
        assert!(crowd.serving.received(Instant::ZERO, way, Frame::Cancel { seq: 1 }, false));
    }
    crowd.serving.go_on();
    let runs = crowd.serving.events.iter().filter(|event| matches!(event, Event::Asked { .. })).count();
    assert_eq!(runs, 1);
}

/// Calls with items take as long as their callers like, for days if they like.
#[test]
fn one_caller_does_not_keep_all_places_of_a_service() {
    let mut crowd = Crowd::new(4, 8);
    let running = |crowd: &mut Crowd, caller: u32, seq| {
        let headers = vec![("\u{1}items".into(), vec![0; 8])];
        let request =
            Request { service: "film".into(), headers, trace: None, repeatable: false, body: vec![] };
        let frame = call(Numbers { seq, low: 1, budget: 60_000, repeated: false }, &request);
        let way = Way::Lane(forge::lane(caller, 0, KIND));
        assert!(crowd.serving.received(Instant::ZERO, way, Frame::decode(&frame).unwrap(), false));
        crowd.serving.events.len()
    };
    assert_eq!((1..=20).map(|seq| running(&mut crowd, 0, seq)).max(), Some(4), "half of them");
    let others = [(1, 1), (1, 2), (1, 3), (2, 1), (2, 2), (3, 1)];
    assert_eq!(others.map(|(caller, seq)| running(&mut crowd, caller, seq)), [5, 6, 6, 7, 7, 8]);
    let mut ran = 0;
    while let Some(event) = crowd.serving.events.pop_front() {
        let Event::Asked { ticket, .. } = event else { continue };
        crowd.serving.answer(ticket, Answer::status(Status::OK));
        ran += 1;
    }
    assert_eq!(ran, 26, "all have their turn");
}

/// One of them finds out that its callers are fast again. The handlers of the other one take long.
#[test]
fn all_services_go_on_once_callers_are_not_slow_any_more() {
    const CALLERS: u32 = 20;
    let mut crowd = Crowd::new(CALLERS, 1024);
    crowd.serving.most = MAX_HELD;
    assert!(crowd.serving.serve(2, "other", 1024, false));
    let call = |crowd: &mut Crowd, caller| {
        crowd.call(caller, 1, 0);
        crowd.call_to("other", caller, 2, 60_000, 0);
    };
    call(&mut crowd, 0);
    crowd.answer();
    (1..CALLERS).for_each(|caller| call(&mut crowd, caller));
    assert!(crowd.serving.events.len() < 10, "the first one has not fetched his answers");
    (1..=2).for_each(|seq| crowd.serving.arrived(&crowd.who(0), seq));
    let (mut films, mut others) = (VecDeque::new(), 0);
    for _ in 1..CALLERS {
        crowd.serving.go_on();
        for event in crowd.serving.events.drain(..) {
            match event {
                Event::Asked { feed: 1, ticket, from, .. } => films.push_back((ticket, from.0[0])),
                _ => others += 1,
            }
        }
        let (ticket, caller) = films.pop_front().expect("some run");
        let body = vec![0; Crowd::SIZE];
        crowd.serving.answer(ticket, Answer { body, ..Answer::status(Status::OK) });
        crowd.serving.arrived(&crowd.who(caller.into()), 1);
    }
    assert_eq!(others, CALLERS - 1);
}

/// Who has a long request at work may ask for little things, also if others have as much.
#[test]
fn short_calls_go_on_beside_long_ones_of_many() {
    let mut crowd = Crowd::new(17, 1024);
    for (seq, body) in [(1, Crowd::SIZE), (2, 1_000)] {
        (0..17).for_each(|caller| crowd.call(caller, seq, body));
    }
    let films = (0..17).filter(|caller| crowd.films(*caller) == 1).count();
    assert_eq!(films, 8, "one service has half of the room");
    assert!((0..17).all(|caller| crowd.has(caller) % Crowd::SIZE == 1_000), "all short ones run");
    // Another one has half of the rest.
    assert!(crowd.serving.serve(2, "other", 1024, false));
    (0..17).for_each(|caller| crowd.call_to("other", caller, 3, 60_000, Crowd::SIZE));
    assert_eq!((0..17).map(|caller| crowd.films(caller)).sum::<usize>(), 12);
}

#[test]
fn requests_that_wait_for_a_slow_service_do_not_fill_its_node() {
    let mut crowd = Crowd::new(100, 1);
    for seq in 1..=4 {
        (0..100).for_each(|caller| crowd.call(caller, seq, Crowd::SIZE));
    }
    let films: usize = (0..100).map(|caller| crowd.films(caller)).sum();
    assert!(films == 8 && crowd.held() <= MAX_ALL, "{films} requests, {} bytes", crowd.held());
    // Who has little here is not concerned.
    crowd.call(99, 9, 1_000);
    assert_eq!(crowd.has(99), 1_000);
}

/// He gives up and asks again, on and on, and the handlers of before still have what he sent.
#[test]
fn requests_that_were_given_up_count_until_their_handlers_are_done() {
    let mut crowd = Crowd::new(1, 1024);
    for seq in 1..=20 {
        crowd.ask("film", 0, Numbers { seq, low: seq, budget: 60_000, repeated: false }, Crowd::SIZE);
    }
    assert_eq!(crowd.films(0), 2);
    // Also if nothing else is known of him any more.
    crowd.serving.up(&crowd.who(0).0, Incarnation { epoch: 2, random: 0 });
    assert!(crowd.held() > 2 * Crowd::SIZE);
    crowd.answer();
    assert!(crowd.ran.len() == 2 && crowd.held() < Crowd::SIZE, "{} bytes", crowd.held());
}

/// They are there again, and ask for nothing.
#[test]
fn answers_for_callers_who_came_back_do_not_fill_a_server() {
    let mut crowd = Crowd::new(100, 1024);
    for caller in 0..100 {
        for seq in 1..=4 {
            crowd.call(caller, seq, 0);
            crowd.answer();
        }
        let way = Way::Lane(forge::lane(caller, 0, KIND));
        crowd.serving.closed(way);
        crowd.serving.opened(way, Some(forge::peer(caller, 1)), crowd.who(caller));
        assert!(crowd.held() < MAX_ALL + MAX_HELD, "{} bytes after {caller} callers", crowd.held());
    }
    // Who was cut off last gets his when he asks.
    let films = |crowd: &mut Crowd, caller| {
        (1..=4).for_each(|seq| crowd.call(caller, seq, 0));
        crowd.films(caller)
    };
    assert_eq!(films(&mut crowd, 99), 4);
}
