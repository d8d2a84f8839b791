//! Callers who have a call forgotten, and use its number once more.

use super::*;

/// He reads nothing, has a call forgotten whose answer waits for room, and makes another one with its number.
#[test]
fn an_answer_does_not_leave_in_the_place_of_an_earlier_one() {
    let (peer, lane) = (forge::peer(1, 1), forge::lane(0, 0, KIND));
    for len in [100, 2 * LONG] {
        let mut guest = Guest::new();
        let says = |guest: &mut Guest, frame: Vec<u8>| {
            guest.rpc.handle(Instant::ZERO, In::Msg(peer, lane, 0, &frame));
        };
        let answers = |guest: &mut Guest, ticket| {
            let answer = Answer { body: vec![7; len], ..Answer::status(Status::OK) };
            guest.rpc.command(Instant::ZERO, Command::Answer { ticket, answer });
            guest.line.turn(&mut guest.rpc);
        };
        (guest.line.guarded, guest.line.shut) = (false, true);
        assert!(guest.runs());
        answers(&mut guest, 0);
        let (service, headers, body) = ("page".into(), vec![], vec![]);
        let request = Request { service, headers, trace: None, repeatable: false, body };
        let asks = |seq| call(Numbers { seq, low: 1, budget: 10_000, repeated: false }, &request);
        for seq in 1..=MAX_REMEMBERED as u64 {
            says(&mut guest, written(cancel_len(seq), |w| put_cancel(w, seq)));
        }
        // This one takes the place of the oldest.
        says(&mut guest, asks(MAX_REMEMBERED as u64 + 1));
        says(&mut guest, asks(1));
        guest.rpc.serving.judge(Instant::ZERO, &guest.line, |_| true);
        let ticket = |event| if let Event::Asked { ticket, .. } = event { Some(ticket) } else { None };
        let tickets = Vec::from_iter(core::iter::from_fn(|| guest.rpc.poll_event()).filter_map(ticket));
        assert_eq!(tickets.len(), 2);
        (guest.line.guarded, guest.line.shut) = (true, false);
        guest.rpc.handle(Instant::ZERO, In::Writable(lane));
        answers(&mut guest, tickets[1]);
        assert_eq!(guest.line.sent(peer), 0, "of {len} bytes");
        guest.line.guarded = false;
        guest.rpc.handle_timeout(Instant::ZERO + Duration::from_millis(100));
        (0..4).for_each(|_| guest.line.turn(&mut guest.rpc));
        assert!((len..2 * len).contains(&guest.line.sent(peer)), "it leaves when he may, and once");
    }
}

/// The list of services is there at once, so no turn finds the long answer given up.
#[test]
fn a_long_answer_does_not_go_on_with_a_short_one_of_its_number() {
    let (peer, lane) = (forge::peer(1, 1), forge::lane(0, 0, KIND));
    let mut guest = Guest::new();
    guest.line.guarded = false;
    assert!(guest.runs());
    let answer = Answer { body: vec![7; 8 << 20], ..Answer::status(Status::OK) };
    guest.rpc.command(Instant::ZERO, Command::Answer { ticket: 0, answer });
    guest.line.turn(&mut guest.rpc);
    let before = guest.line.lanes[1].1;
    assert!((1_000..8 << 20).contains(&before), "it is half-way");
    guest.line.shut = true;
    let (service, headers, body) = (services::NAME.into(), vec![], services::ask(""));
    let request = Request { service, headers, trace: None, repeatable: false, body };
    let asks = |seq| call(Numbers { seq, low: 1, budget: 10_000, repeated: false }, &request);
    let cancels = (1..=MAX_REMEMBERED as u64).map(|seq| written(cancel_len(seq), |w| put_cancel(w, seq)));
    for frame in cancels.chain([asks(MAX_REMEMBERED as u64 + 1), asks(1)]) {
        guest.rpc.handle(Instant::ZERO, In::Msg(peer, lane, 0, &frame));
    }
    guest.line.turn(&mut guest.rpc);
    assert!(!guest.rpc.outgoing.has(forge::lane(1, 0, KIND)), "its lane is reset");
}
