//! Floods on random graphs, and what single neighbours may do.

#[path = "../../../../sim/src/floodnet.rs"]
#[allow(dead_code)]
mod floodnet;

use std::println;
use std::vec;

use self::floodnet::{BEGIN, FloodNet, MESH, Tally, churn, lies};
use super::*;
use crate::identity::Identity;
use crate::lane::forge;
use crate::mesh::says::NodeSays;
use crate::statement::Issuer as Signer;
use crate::vectors::{check, hex};

const NOW: Instant = Instant::from_nanos(1_000_000_000);
const LARGE: usize = 1 << 20;
const GATHER: Duration = Notes::First.after();

fn signer(n: u8) -> Signer {
    Signer::new(MESH, Identity::from_seed(&[n; 32]))
}

fn issue(signer: &mut Signer, kind: u8, key: &[u8], body: &[u8]) -> Statement {
    signer.issue(BEGIN, kind, key, 21_600, body).expect("within the limits")
}

/// A flood with so many neighbours.
fn flood(neighbours: u32) -> (Flood, Vec<Peer>) {
    let mut flood = Flood::new(MESH, signer(99).id());
    let peers: Vec<_> = (0..neighbours).map(|n| forge::peer(n, 0)).collect();
    peers.iter().for_each(|peer| assert!(flood.up(NOW, *peer)));
    peers.iter().for_each(|peer| _ = frames(&mut flood, NOW, *peer));
    (flood, peers)
}

/// Much news came just now.
fn load(flood: &mut Flood, now: Instant) {
    (0..100).for_each(|_| flood.load.add(now));
}

fn receive(flood: &mut Flood, now: Instant, from: Peer, frame: &Frame) -> Result<Option<Want>, DecodeError> {
    let got = flood.receive(now, BEGIN, from, &frame.to_vec());
    while let Some((number, job)) = flood.poll_check().map(|check| (check.number, check.job())) {
        let good = job.run() == crate::lane::JobDone::Verified(crate::lane::Verdict::Valid);
        flood.checked(now, BEGIN, number, good);
    }
    got
}

/// All that a neighbour gets now, but for what neighbours compare.
fn frames(flood: &mut Flood, now: Instant, to: Peer) -> Vec<Frame> {
    let frames = core::iter::from_fn(|| flood.next_frame(now, to, LARGE));
    let frames = frames.map(|frame| Frame::decode_exact(&frame).expect("an honest frame"));
    frames.filter(|frame| !matches!(frame, Frame::Sums { .. })).collect()
}

#[test]
fn frames_look_as_their_page_says() {
    let [note, ask, enough, sums, list, want, give] = frame_samples(issue(&mut signer(1), 1, b"", b"here"));
    let values = [("note", &note), ("ask", &ask), ("enough", &enough), ("sums", &sums), ("list", &list)];
    let mut values = Vec::from(values.map(|(name, frame)| (name, hex(&frame.to_vec()))));
    values.push(("want", hex(&want.to_vec())));
    values.push(("give", hex(&give.to_vec())));
    check("Flood", &values);
}

#[test]
fn news_reach_everybody_about_once() {
    let mut net = FloodNet::new(1, 100);
    net.weave(3);
    net.rest();
    assert_eq!(net.agree().len(), 100);
    for round in 0..5 {
        net.tally = Tally::default();
        (0..10).for_each(|node| _ = net.say(node * 10, 3, b"app", &[round]));
        println!("{:?} {:?}", net.rest(), net.tally);
        assert_eq!(net.agree().len(), 110);
        // The first ones find the way.
        assert!(round == 0 || net.tally.copies <= 10 * 99 * 11 / 10, "{round}: {:?}", net.tally);
    }
}

/// Ten nodes speak at the same moment.
#[test]
fn in_a_quiet_mesh_news_take_the_fastest_way() {
    let mut net = FloodNet::new(1, 100);
    net.weave(3);
    net.rest();
    let fastest = (0..10).map(|node| net.fastest(node * 10)).max().unwrap_or_default();
    for round in 0..3 {
        net.run_for(PERIOD * 60);
        (0..10).for_each(|node| _ = net.say(node * 10, 3, b"app", &[round]));
        let last = net.rest();
        assert!(last < fastest + Duration::from_millis(20), "{round}: {last:?} for {fastest:?}");
    }
}

#[test]
fn news_gather_in_rounds_only_while_there_is_much() {
    let (mut flood, peers) = flood(1);
    // In how many frames so many statements leave at once that come one after the other.
    let mut leave = |now: Instant, issuers: Range<u8>| {
        let each = issuers.map(|n| {
            flood.tell(now, BEGIN, issue(&mut signer(n), 1, b"", b"here"));
            frames(&mut flood, now, peers[0]).len()
        });
        each.sum::<usize>()
    };
    assert_eq!([leave(NOW, 0..16), leave(NOW, 16..100), leave(NOW + ROUND, 100..120)], [16, 1, 1]);
    assert_eq!(leave(NOW + PERIOD * 2, 120..130), 10);
}

#[test]
fn whatever_breaks_everybody_knows_the_same_in_the_end() {
    (0..18).for_each(churn);
}

#[test]
fn honest_members_know_of_each_other_what_they_say_whatever_a_third_of_all_does() {
    (0..20).for_each(lies);
}

/// `cargo test --release -p net-proto --lib flood::tests::thousands -- --ignored`
#[test]
#[ignore = "takes minutes"]
fn thousands_of_floods() {
    (0..3000).for_each(churn);
    (0..3000).for_each(lies);
}

#[test]
fn a_statement_waits_for_the_node_of_its_issuer() {
    let (mut flood, peers) = flood(2);
    let mut issuer = signer(1);
    let (node, tags) = (issue(&mut issuer, 1, b"", b"here"), issue(&mut issuer, 3, b"app", b"gpu"));
    receive(&mut flood, NOW, peers[0], &Frame::Give(vec![tags.clone()])).unwrap();
    assert_eq!(flood.book().get(&tags.slot()), None);
    assert_eq!(frames(&mut flood, NOW, peers[0]), [Frame::Ask(vec![node.slot()])]);
    receive(&mut flood, NOW, peers[0], &Frame::Give(vec![node.clone()])).unwrap();
    assert_eq!(flood.book().get(&tags.slot()), Some(&tags));
    // The one that was asked for is noted, the other given.
    assert_eq!(frames(&mut flood, NOW, peers[1]), [Frame::Give(vec![tags])]);
    let later = NOW + GATHER;
    assert_eq!(frames(&mut flood, later, peers[1]), [Frame::Note(vec![(node.slot(), node.serial)])]);
    // Who is no member says nothing.
    flood.forget(&node.issuer);
    assert_eq!(flood.book().bytes(), 0);
}

/// Who revoked something may be gone, or have never been a node.
#[test]
fn what_is_revoked_needs_nobody_who_knows_its_issuer() {
    let mesh = MeshId(Identity::from_seed(&[1; 32]).id().0);
    let (mut flood, from) = (Flood::new(mesh, signer(99).id()), forge::peer(0, 0));
    assert!(flood.up(NOW, from));
    let mut issuer = Signer::new(mesh, Identity::from_seed(&[2; 32]));
    let said = [(5, &b""[..]), (5, b"a grant"), (3, b"a grant")];
    let said = said.map(|(kind, body)| issue(&mut issuer, kind, body, body));
    receive(&mut flood, NOW, from, &Frame::Give(said.to_vec())).unwrap();
    let stands = |flood: &Flood| said.each_ref().map(|said| flood.book().get(&said.slot()).is_some());
    assert_eq!(stands(&flood), [true, true, false]);
    let node = issue(&mut issuer, 1, b"", b"here");
    receive(&mut flood, NOW, from, &Frame::Give(vec![node])).unwrap();
    assert_eq!(stands(&flood), [true; 3]);
    flood.forget(&issuer.id());
    assert_eq!(stands(&flood), [true, true, false]);
    flood.refuse(&said[0].slot());
    flood.refuse(&said[1].slot());
    assert_eq!(flood.book().bytes(), 0);
}

#[test]
fn who_has_an_issuers_news_already_is_only_told_of_them() {
    let (mut flood, peers) = flood(3);
    let mut issuer = signer(1);
    let node = issue(&mut issuer, 1, b"", b"here");
    let give = Frame::Give(vec![node.clone()]);
    load(&mut flood, NOW);
    receive(&mut flood, NOW, peers[0], &give).unwrap();
    assert_eq!(frames(&mut flood, NOW, peers[0]), []);
    assert_eq!(frames(&mut flood, NOW, peers[1]), core::slice::from_ref(&give));
    assert_eq!(frames(&mut flood, NOW, peers[2]), core::slice::from_ref(&give));
    receive(&mut flood, NOW, peers[1], &give).unwrap();
    // Under load, what comes soon after something else waits for the next round.
    assert_eq!(frames(&mut flood, NOW, peers[1]), []);
    let enough = Frame::Enough(vec![node.issuer.short()]);
    assert_eq!(frames(&mut flood, NOW + ROUND, peers[1]), core::slice::from_ref(&enough));
    receive(&mut flood, NOW, peers[2], &enough).unwrap();
    // Ordinary news are noted now, urgent ones are given all the same, and say who their issuer is.
    let (tags, void) = (issue(&mut issuer, 3, b"app", b"gpu"), issue(&mut issuer, 5, b"", b""));
    receive(&mut flood, NOW, peers[0], &Frame::Give(vec![tags.clone()])).unwrap();
    assert_eq!(frames(&mut flood, NOW + ROUND * 2, peers[1]), [Frame::Give(vec![tags.clone()])]);
    assert_eq!(frames(&mut flood, NOW, peers[2]), []);
    assert_eq!(flood.poll_timeout(), Some(NOW + GATHER));
    receive(&mut flood, NOW, peers[0], &Frame::Give(vec![void.clone()])).unwrap();
    assert_eq!(frames(&mut flood, NOW, peers[2]), [Frame::Give(vec![node, void])]);
    let note = Frame::Note(vec![(tags.slot(), tags.serial)]);
    // Who had enough is told the same, before it brings anything.
    assert_eq!(frames(&mut flood, NOW + GATHER, peers[2]), [enough, note]);
    // Who asks gets all in full again.
    receive(&mut flood, NOW, peers[2], &Frame::Ask(vec![tags.slot()])).unwrap();
    assert_eq!(frames(&mut flood, NOW, peers[2]), [Frame::Give(vec![tags])]);
}

/// Both ends of a link could tell each other the same.
#[test]
fn who_hears_of_news_from_a_neighbour_does_not_tell_it_of_them() {
    let (mut flood, peers) = flood(3);
    let mut issuer = signer(1);
    let (node, tags) = (issue(&mut issuer, 1, b"", b"here"), issue(&mut issuer, 3, b"app", b"gpu"));
    receive(&mut flood, NOW, peers[0], &Frame::Give(vec![node.clone()])).unwrap();
    for (peer, told) in [(peers[1], Notes::Second), (peers[2], Notes::Seldom)] {
        flood.note(NOW, peer, told);
        frames(&mut flood, NOW, peer);
        receive(&mut flood, NOW, peer, &Frame::Enough(vec![node.issuer.short()])).unwrap();
        frames(&mut flood, NOW + ROUND, peer);
    }
    let now = NOW + PERIOD;
    receive(&mut flood, now, peers[0], &Frame::Give(vec![tags.clone()])).unwrap();
    let note = Frame::Note(vec![(tags.slot(), tags.serial)]);
    assert_eq!(frames(&mut flood, now + GATHER, peers[1]), []);
    receive(&mut flood, now + GATHER, peers[1], &note).unwrap();
    let later = now + Notes::Second.after();
    assert_eq!([1, 2].map(|at| frames(&mut flood, later, peers[at])), [vec![], vec![]]);
    // One end wants the link again.
    flood.handle_timeout(later, BEGIN);
    flood.note(later, peers[2], Notes::First);
    assert_eq!(flood.poll_timeout(), Some(later + GATHER));
    assert_eq!(frames(&mut flood, later + GATHER, peers[2]), [note]);
}

/// Statements and notes have their own rounds, and whichever comes first does not take the timer of the other one along.
#[test]
fn what_gathers_for_a_neighbour_leaves_though_nothing_else_happens() {
    for (told, first, second) in [(Notes::Second, 0, 10), (Notes::First, 20, 10)] {
        let (mut flood, peers) = flood(2);
        let (mut given, mut noted) = (signer(1), signer(2));
        let nodes = Frame::Give(vec![issue(&mut given, 1, b"", b"here"), issue(&mut noted, 1, b"", b"here")]);
        receive(&mut flood, NOW, peers[0], &nodes).unwrap();
        flood.note(NOW, peers[1], told);
        receive(&mut flood, NOW, peers[1], &Frame::Enough(vec![noted.id().short()])).unwrap();
        frames(&mut flood, NOW, peers[1]);
        let at = |millis| NOW + PERIOD + Duration::from_millis(millis);
        let mut news = [
            (at(second), issue(&mut noted, 3, b"a", b"gpu")),
            (at(first), issue(&mut given, 3, b"a", b"gpu")),
            (at(first + 1), issue(&mut given, 3, b"b", b"gpu")),
        ];
        news.sort_by_key(|(at, _)| *at);
        let mut sent = Vec::new();
        load(&mut flood, at(0));
        for (now, said) in news {
            receive(&mut flood, now, peers[0], &Frame::Give(vec![said])).unwrap();
            sent.extend(frames(&mut flood, now, peers[1]));
        }
        while let Some(now) = flood.poll_timeout().filter(|due| *due < at(1_000)) {
            flood.handle_timeout(now, BEGIN);
            sent.extend(frames(&mut flood, now, peers[1]));
        }
        assert_eq!(sent.len(), 3, "{told:?}: {sent:?}");
    }
}

/// Signatures are checked one after the other, and what a neighbour gets in one message leaves in one.
#[test]
fn what_came_together_goes_on_together() {
    let (mut flood, peers) = flood(2);
    let mut issuer = signer(1);
    let mut say = |key| issue(&mut issuer, 3, key, b"gpu");
    let said = [say(&b"a"[..]), say(b"b"), say(b"c"), say(b"d")];
    let node = issue(&mut issuer, 1, b"", b"here");
    receive(&mut flood, NOW, peers[0], &Frame::Give(vec![node])).unwrap();
    frames(&mut flood, NOW, peers[1]);
    let now = NOW + PERIOD;
    load(&mut flood, now);
    let given = |frames: Vec<Frame>| match &frames[..] {
        [] => 0,
        [Frame::Give(all)] => all.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!(flood.receive(now, BEGIN, peers[0], &Frame::Give(said[..3].to_vec()).to_vec()), Ok(None));
    let checks: Vec<_> = core::iter::from_fn(|| flood.poll_check().map(|check| check.number)).collect();
    for (number, leave) in checks.into_iter().zip([0, 0, 3]) {
        flood.checked(now, BEGIN, number, true);
        assert_eq!(given(frames(&mut flood, now, peers[1])), leave);
    }
    // The next ones wait for the next round, but not where this node ends.
    receive(&mut flood, now, peers[0], &Frame::Give(vec![said[3].clone()])).unwrap();
    assert_eq!(given(frames(&mut flood, now, peers[1])), 0);
    assert_eq!(flood.poll_timeout(), Some(now + ROUND));
    flood.hurry(now);
    assert_eq!(given(frames(&mut flood, now, peers[1])), 1);
}

/// Lets time pass until something is asked for: of whom, and how many milliseconds from the beginning on.
fn next_ask(flood: &mut Flood, peers: &[Peer], now: &mut Instant) -> (usize, u128) {
    loop {
        let next = flood.poll_timeout().expect("something is wanted");
        assert!(next > *now, "it spins");
        assert!(next < NOW + PERIOD * 60, "nobody is asked");
        *now = next;
        flood.handle_timeout(*now, BEGIN);
        let asked = peers.iter().position(|peer| matches!(frames(flood, *now, *peer)[..], [Frame::Ask(_)]));
        if let Some(n) = asked {
            return (n, now.since(NOW).as_millis());
        }
    }
}

#[test]
fn one_neighbour_at_a_time_is_asked_for_what_was_noted() {
    let (mut flood, peers) = flood(3);
    let mut issuer = signer(1);
    let (old, new) = (issue(&mut issuer, 1, b"", b"here"), issue(&mut issuer, 1, b"", b"there"));
    let note = |serial| Frame::Note(vec![(old.slot(), serial)]);
    let mut now = NOW;
    receive(&mut flood, NOW, peers[0], &note(old.serial)).unwrap();
    receive(&mut flood, NOW, peers[1], &note(old.serial)).unwrap();
    // Of what one says the newest counts, even if something older comes later.
    receive(&mut flood, NOW, peers[2], &note(new.serial)).unwrap();
    receive(&mut flood, NOW, peers[2], &note(old.serial - 9)).unwrap();
    assert_eq!(next_ask(&mut flood, &peers, &mut now), (0, 300));
    assert_eq!(next_ask(&mut flood, &peers, &mut now), (1, 1300));
    receive(&mut flood, now, peers[1], &Frame::Give(vec![old.clone()])).unwrap();
    assert_eq!(next_ask(&mut flood, &peers, &mut now), (2, 1600));
    receive(&mut flood, now, peers[2], &Frame::Give(vec![new.clone()])).unwrap();
    assert_eq!(flood.book().get(&new.slot()), Some(&new));
    assert!((0..3).all(|seat| flood.wanted.is_done(seat)));
}

#[test]
fn a_liar_that_goes_on_promising_waits_its_turn() {
    let (mut flood, peers) = flood(2);
    let node = issue(&mut signer(1), 1, b"", b"here");
    let promise = Frame::Note(vec![(node.slot(), u64::MAX)]);
    let mut now = NOW;
    receive(&mut flood, NOW, peers[0], &promise).unwrap();
    receive(&mut flood, NOW, peers[1], &Frame::Note(vec![(node.slot(), node.serial)])).unwrap();
    assert_eq!(next_ask(&mut flood, &peers, &mut now), (0, 300));
    let forged = Statement { serial: 1, ..node };
    for _ in 0..5 {
        now += Duration::from_millis(100);
        receive(&mut flood, now, peers[0], &promise).unwrap();
        receive(&mut flood, now, peers[0], &Frame::Give(vec![forged.clone()])).unwrap();
    }
    assert_eq!(next_ask(&mut flood, &peers, &mut now), (1, 1300));
}

#[test]
fn a_neighbour_that_is_gone_is_not_asked() {
    let (mut flood, peers) = flood(2);
    let node = issue(&mut signer(1), 1, b"", b"here");
    for peer in &peers {
        receive(&mut flood, NOW, *peer, &Frame::Note(vec![(node.slot(), node.serial)])).unwrap();
    }
    flood.handle_timeout(NOW + NOTE_WAIT, BEGIN);
    let asks = |flood: &mut Flood, peer| !frames(flood, NOW + NOTE_WAIT, peer).is_empty();
    let (gone, left) = if asks(&mut flood, peers[0]) { (peers[0], peers[1]) } else { (peers[1], peers[0]) };
    flood.down(NOW + NOTE_WAIT, gone);
    // Another one sits in its place.
    let new = forge::peer(9, 9);
    assert!(flood.up(NOW + NOTE_WAIT, new));
    flood.handle_timeout(NOW + NOTE_WAIT, BEGIN);
    assert_eq!(frames(&mut flood, NOW + NOTE_WAIT, new), []);
    assert_eq!(frames(&mut flood, NOW + NOTE_WAIT, left), [Frame::Ask(vec![node.slot()])]);
}

#[test]
fn a_node_has_all_of_a_neighbour_when_what_that_listed_has_come_and_is_checked() {
    let (mut flood, peers) = flood(2);
    let has = |flood: &Flood| [0, 1].map(|n| flood.has_all_of(peers[n]));
    assert_eq!(has(&flood), [Some(false); 2]);
    // Whoever comes first with nothing does not speak for the other one.
    receive(&mut flood, NOW, peers[0], &Frame::List { next: 256, entries: Vec::new() }).unwrap();
    assert_eq!(has(&flood), [Some(true), Some(false)]);
    let node = issue(&mut signer(1), 1, b"", b"here");
    for (next, entries) in [(128, Vec::new()), (256, vec![(node.slot(), version(node.rank()))])] {
        frames(&mut flood, NOW, peers[1]);
        receive(&mut flood, NOW, peers[1], &Frame::List { next, entries }).unwrap();
        assert_eq!(has(&flood)[1], Some(false), "up to {next}");
    }
    flood.receive(NOW, BEGIN, peers[1], &Frame::Give(vec![node]).to_vec()).unwrap();
    assert_eq!(has(&flood)[1], Some(false), "it is not checked");
    let number = flood.poll_check().expect("a signature").number;
    flood.checked(NOW, BEGIN, number, true);
    flood.down(NOW, peers[0]);
    assert_eq!(has(&flood), [None, Some(true)]);
}

/// Whether a neighbour is asked now for what it has.
fn is_compared_with(flood: &mut Flood, now: Instant, peer: Peer) -> bool {
    let all: Vec<_> = core::iter::from_fn(|| flood.next_frame(now, peer, LARGE)).collect();
    all.iter().any(|frame| matches!(Frame::decode_exact(frame), Ok(Frame::Sums { .. })))
}

#[test]
fn those_that_came_first_do_not_delay_who_catches_up() {
    let (mut flood, peers) = flood(8);
    let (liars, inviter) = (&peers[..7], peers[7]);
    let [node, noise] = [1, 2].map(|n| issue(&mut signer(n), 1, b"", b"here"));
    let list = || Frame::List { next: 256, entries: vec![(node.slot(), version(node.rank()))] };
    let lie = |flood: &mut Flood| {
        for liar in liars {
            receive(flood, NOW, *liar, &list()).unwrap();
        }
    };
    lie(&mut flood);
    assert_eq!(flood.catch_up(NOW, inviter), Some(false));
    assert!(is_compared_with(&mut flood, NOW, inviter));
    lie(&mut flood);
    receive(&mut flood, NOW, liars[0], &Frame::Give(vec![noise.clone()])).unwrap();
    receive(&mut flood, NOW, inviter, &list()).unwrap();
    assert_eq!(frames(&mut flood, NOW, inviter), [Frame::Ask(vec![node.slot()])]);
    receive(&mut flood, NOW, inviter, &Frame::Give(vec![node.clone()])).unwrap();
    receive(&mut flood, NOW, inviter, &Frame::Note(vec![(noise.slot(), noise.serial)])).unwrap();
    assert_eq!(flood.catch_up(NOW, inviter), Some(true));
    assert!(flood.book().get(&node.slot()).is_some() && flood.book().get(&noise.slot()).is_none());
    // What was dropped is looked for, at each of them.
    let mut compared = BTreeSet::new();
    while let Some(peer) = peers.iter().copied().find(|peer| is_compared_with(&mut flood, NOW, *peer)) {
        compared.insert(peer);
        receive(&mut flood, NOW, peer, &Frame::List { next: 256, entries: Vec::new() }).unwrap();
    }
    assert_eq!(compared.len(), peers.len());
    flood.invariants();
}

#[test]
fn all_are_heard_again_when_nobody_catches_up_any_more() {
    let node = issue(&mut signer(1), 1, b"", b"here");
    let later = NOW + Duration::from_secs(1);
    for is_gone in [false, true] {
        let (mut flood, peers) = flood(2);
        assert_eq!(flood.catch_up(NOW, peers[1]), Some(false));
        assert_eq!(flood.poll_timeout(), Some(later));
        if is_gone {
            flood.down(NOW, peers[1]);
        } else {
            flood.handle_timeout(later, BEGIN);
        }
        let now = if is_gone { NOW } else { later };
        receive(&mut flood, now, peers[0], &Frame::Give(vec![node.clone()])).unwrap();
        assert!(flood.book().get(&node.slot()).is_some(), "gone: {is_gone}");
    }
}

#[test]
fn who_says_too_much_is_passed_on_slowly() {
    let (mut flood, peers) = flood(1);
    let mut me = signer(1);
    let given = |flood: &mut Flood, now| -> usize {
        let count = |frame| if let Frame::Give(all) = frame { all.len() } else { 0 };
        frames(flood, now, peers[0]).into_iter().map(count).sum()
    };
    for key in 0..20 {
        flood.tell(NOW, BEGIN, issue(&mut me, 3, &[key], b"old"));
    }
    assert_eq!(given(&mut flood, NOW), 4);
    let newest = issue(&mut me, 3, &[4], b"new");
    flood.tell(NOW, BEGIN, newest.clone());
    flood.handle_timeout(NOW + PERIOD, BEGIN);
    assert_eq!(frames(&mut flood, NOW + PERIOD, peers[0]), [Frame::Give(vec![newest])]);
    for second in 2..17 {
        flood.handle_timeout(NOW + PERIOD * second, BEGIN);
        assert_eq!(given(&mut flood, NOW + PERIOD * second), 1, "after {second} s");
    }
    flood.handle_timeout(NOW + PERIOD * 90, BEGIN);
    assert_eq!(given(&mut flood, NOW + PERIOD * 90), 0);
    // What is urgent does not wait for it.
    (0..64).for_each(|key| flood.tell(NOW + PERIOD * 90, BEGIN, issue(&mut me, 5, &[key], b"")));
    assert!(given(&mut flood, NOW + PERIOD * 90) >= 64);
}

/// What it says is over a second later, and nothing of it stands any more when it begins again.
#[test]
fn who_says_only_what_is_over_soon_is_passed_on_as_slowly() {
    let (mut flood, peers) = flood(2);
    let (mut issuer, mut urgent) = (signer(1), 0);
    for second in 0..60 {
        let (now, wall) = (NOW + PERIOD * second, BEGIN + u64::from(second) * 1_000_000);
        let mut say = |kind, key: &[u8]| issuer.issue(wall - 29_500_000, kind, key, 0, b"here").unwrap();
        let said = [say(1, b"")].into_iter().chain((0..30).map(|key| say(5, &[key]))).collect();
        flood.receive(now, wall, peers[0], &Frame::Give(said).to_vec()).unwrap();
        while let Some(number) = flood.poll_check().map(|check| check.number) {
            flood.checked(now, wall, number, true);
        }
        for frame in frames(&mut flood, now, peers[1]) {
            let Frame::Give(all) = frame else { continue };
            urgent += all.iter().filter(|said| said.kind == 5).count();
        }
        let wall = wall + 900_000;
        flood.handle_timeout(now + PERIOD * 9 / 10, wall);
        assert_eq!(flood.book().iter().count(), 0);
    }
    assert!((64..=64 + 60).contains(&urgent), "{urgent}");
    flood.handle_timeout(NOW + PERIOD * 3600, BEGIN + 3_600_000_000);
    assert!(flood.issuers.is_empty());
}

/// As where a job starts again and again, each time as another node: what they said stands for hours.
#[test]
fn who_was_here_for_a_moment_slows_nobody_down() {
    let (mut flood, peers) = flood(1);
    (0..200).for_each(|n| flood.tell(NOW, BEGIN, issue(&mut signer(n), 1, b"", b"here")));
    let mut me = signer(200);
    let mut passed = |from: Instant| {
        let heard = (0..20).filter(|second| {
            let now = from + PERIOD * u32::from(*second);
            let wall = BEGIN + now.since(NOW).as_micros() as u64;
            flood.handle_timeout(now, wall);
            flood.tell(now, wall, issue(&mut me, 3, &[*second], b"new"));
            frames(&mut flood, now, peers[0]).iter().any(|frame| matches!(frame, Frame::Give(_)))
        });
        heard.count()
    };
    assert!(passed(NOW) < 20, "so many share what the mesh carries");
    assert_eq!(passed(NOW + PERIOD * 1200), 20);
}

/// An application that says something new all the time delays nothing that the mesh stands on.
#[test]
fn links_do_not_wait_for_tags() {
    let (mut flood, peers) = flood(1);
    let mut me = signer(1);
    (0..20).for_each(|key| flood.tell(NOW, BEGIN, issue(&mut me, 3, &[key], b"new")));
    frames(&mut flood, NOW, peers[0]);
    let links = issue(&mut me, LINKS, b"", b"");
    flood.tell(NOW, BEGIN, links.clone());
    assert_eq!(frames(&mut flood, NOW + ROUND, peers[0]), [Frame::Give(vec![links])]);
}

#[test]
fn a_hostile_neighbour_fills_only_its_own_place() {
    let (mut flood, peers) = flood(2);
    for n in 0..40u64 {
        let junk =
            (0..600).map(|m| Slot([u64::to_le_bytes(n), u64::to_le_bytes(m)].concat().try_into().unwrap()));
        receive(&mut flood, NOW, peers[0], &Frame::Note(junk.map(|slot| (slot, u64::MAX)).collect()))
            .unwrap();
    }
    // Members of nothing, who say much.
    for n in 0..40 {
        let said = issue(&mut signer(n), 3, b"", &[7; 4000]);
        receive(&mut flood, NOW, peers[0], &Frame::Give(vec![said])).unwrap();
        assert!(flood.links[&0].waiting_bytes <= MAX_WAITING);
    }
    // Who is honest is heard all the same.
    let node = issue(&mut signer(50), 1, b"", b"here");
    receive(&mut flood, NOW, peers[1], &Frame::Note(vec![(node.slot(), node.serial)])).unwrap();
    flood.handle_timeout(NOW + NOTE_WAIT, BEGIN);
    assert_eq!(frames(&mut flood, NOW + NOTE_WAIT, peers[1]), [Frame::Ask(vec![node.slot()])]);
    let asked = frames(&mut flood, NOW + NOTE_WAIT, peers[0]);
    let asked: usize =
        asked.iter().map(|frame| if let Frame::Ask(all) = frame { all.len() } else { 0 }).sum();
    assert!(asked <= WINDOW + 40, "{asked} at a time");
}

/// Each question has a few bytes, and a node that looks for its answer does nothing else.
#[test]
fn a_neighbour_with_which_little_is_shared_may_ask_what_differs_as_often_as_it_likes() {
    const OTHERS: u8 = 50;
    let (mut flood, peers) = flood(1);
    let node = |place: &str| NodeSays { apart: true, names: vec![place.into()], ..NodeSays::default() };
    flood.is_in(peers[0], Subnets::of(&node("@eu")));
    let say = |flood: &mut Flood, n: u8, place: &str| {
        flood.tell(NOW, BEGIN, issue(&mut signer(n), NODE, b"", &node(place).to_vec()));
    };
    (1..=OTHERS).for_each(|n| say(&mut flood, n, "@us"));
    let ask = |flood: &mut Flood| {
        let before = flood.book().looks.get();
        receive(flood, NOW, peers[0], &Frame::Sums { first: 0, last: u8::MAX, sums: vec![] }).unwrap();
        let listed = frames(flood, NOW, peers[0]).into_iter().map(|frame| match frame {
            Frame::List { entries, .. } => entries.len(),
            _ => 0,
        });
        (listed.sum::<usize>(), flood.book().looks.get() - before)
    };
    assert_eq!(ask(&mut flood), (0, u64::from(OTHERS)), "it looks at each once");
    assert_eq!(ask(&mut flood), (0, 0));
    // One comes to where the neighbour is.
    flood.tell(NOW, BEGIN, signer(1).issue(BEGIN + 1, NODE, b"", 21_600, &node("@eu").to_vec()).unwrap());
    frames(&mut flood, NOW, peers[0]);
    assert_eq!(ask(&mut flood).0, 1);
}

/// It takes no frame, so nobody can be asked who those are in whose name it speaks.
#[test]
fn a_neighbour_that_invents_issuers_and_lets_nobody_ask_fills_only_its_own_place() {
    let (mut flood, peers) = flood(1);
    let said = issue(&mut signer(1), 3, b"", b"");
    for frame in 0..1_000u64 {
        let invented = |n: u64| {
            let mut issuer = said.issuer;
            issuer.0[..8].copy_from_slice(&(frame * 100 + n).to_le_bytes());
            Statement { issuer, ..said.clone() }
        };
        receive(&mut flood, NOW, peers[0], &Frame::Give((0..100).map(invented).collect())).unwrap();
    }
    let wishes = flood.wanted.len();
    assert!(wishes <= wanted::MAX_OFFERS + wanted::MAX_NEEDS, "{wishes} wishes");
    // What still waits is asked about.
    let waits = flood.links[&0].waiting.iter().map(|(said, _)| Slot::of(&said.issuer, NODE, b""));
    let waits: BTreeSet<_> = waits.collect();
    let said = frames(&mut flood, NOW, peers[0]);
    let Frame::Ask(asked) = &said[0] else { panic!("nothing is asked") };
    assert_eq!(asked.iter().copied().collect::<BTreeSet<_>>(), waits);
}

#[test]
fn who_reads_nothing_for_long_gets_a_list_of_everything() {
    // Only the root may say so much.
    let mesh = MeshId(signer(1).id().0);
    let (mut flood, mut slow) = (Flood::new(mesh, signer(1).id()), Flood::new(mesh, signer(99).id()));
    let peer = forge::peer(0, 0);
    assert!(flood.up(NOW, peer) && slow.up(NOW, peer));
    for n in 0..MAX_QUEUE + 50 {
        let mut root = Signer::new(mesh, Identity::from_seed(&[1; 32]));
        flood.tell(NOW, BEGIN, issue(&mut root, 3, &n.to_le_bytes(), b""));
        assert!(flood.links[&0].gives.len() <= MAX_QUEUE);
    }
    let mut quiet = false;
    while !quiet {
        quiet = true;
        for turn in 0..2 {
            let (from, to) = if turn == 0 { (&mut flood, &mut slow) } else { (&mut slow, &mut flood) };
            while let Some(frame) = from.next_frame(NOW, peer, LARGE) {
                receive(to, NOW, peer, &Frame::decode_exact(&frame).expect("an honest frame")).unwrap();
                quiet = false;
            }
        }
    }
    assert_eq!(slow.book().iter().count(), MAX_QUEUE + 50);
}

#[test]
fn a_clock_that_was_ahead_costs_nothing_in_the_end() {
    const DAY: Micros = 24 * 3_600_000_000;
    let (mut flood, peers) = flood(1);
    let node = issue(&mut signer(1), 1, b"", b"here");
    receive(&mut flood, NOW, peers[0], &Frame::Give(vec![node.clone()])).unwrap();
    flood.handle_timeout(NOW + PERIOD, BEGIN + DAY);
    assert_eq!(flood.book().get(&node.slot()), None);
    // Now it is right again, and this node asks what it lacks.
    let now = NOW + PERIOD * 20;
    flood.handle_timeout(now, BEGIN);
    let asks = |frame: Vec<u8>| matches!(Frame::decode_exact(&frame), Ok(Frame::Sums { first: 0, .. }));
    assert!(flood.next_frame(now, peers[0], LARGE).is_some_and(asks));
}

/// Each time that the clock may have been ahead, all are compared with again.
#[test]
fn who_tells_another_time_again_and_again_keeps_no_neighbour_from_its_turn() {
    let (mut flood, peers) = flood(3);
    let mut asked = BTreeSet::new();
    for _ in 0..4 {
        for lag in [0, 9 * 3_600_000_000] {
            flood.set_lag(lag);
            flood.handle_timeout(NOW, BEGIN);
        }
        receive(&mut flood, NOW, peers[0], &Frame::List { next: 256, entries: vec![] }).unwrap();
        for peer in &peers {
            if flood.next_frame(NOW, *peer, LARGE).is_some() && asked.insert(*peer) {
                receive(&mut flood, NOW, *peer, &Frame::List { next: 256, entries: vec![] }).unwrap();
                break;
            }
        }
    }
    assert_eq!(asked.len(), 3);
}

/// Its withdrawal is over, and nobody has that any more. The liar may begin with a `node` that is as old.
#[test]
fn an_earlier_time_brings_back_nothing_that_a_member_has_stopped_saying() {
    const HOUR: Micros = 3_600_000_000;
    let mut issuer = signer(1);
    let mut said = |ago: u64, kind: u8, key: &[u8]| {
        issuer.issue(BEGIN - ago * HOUR, kind, key, 21_600, b"here").expect("within the limits")
    };
    let (tags, old, new) = (said(9, 3, b"app"), said(7, 1, b""), said(2, 1, b""));
    let give = |all: &[&Statement]| Frame::Give(all.iter().copied().cloned().collect());
    let ((mut flood, peers), (mut raced, _)) = (flood(1), flood(1));
    for flood in [&mut flood, &mut raced] {
        flood.set_lag(24 * HOUR);
        receive(flood, NOW, peers[0], &give(&[&old])).unwrap();
    }
    receive(&mut flood, NOW, peers[0], &give(&[&tags])).unwrap();
    assert_eq!(flood.book().get(&tags.slot()), Some(&tags), "the clock of its issuer may be behind");
    receive(&mut flood, NOW, peers[0], &give(&[&new])).unwrap();
    assert_eq!(flood.book().get(&tags.slot()), None);
    // Who still lists it is asked once.
    let entries = vec![(tags.slot(), version(tags.rank()))];
    receive(&mut flood, NOW, peers[0], &Frame::List { next: 256, entries }).unwrap();
    assert!(frames(&mut flood, NOW, peers[0]).contains(&Frame::Ask(vec![tags.slot()])));
    receive(&mut flood, NOW, peers[0], &give(&[&tags])).unwrap();
    assert_eq!((flood.book().get(&tags.slot()), flood.wanted.len()), (None, 0));
    // Both are checked at the same time.
    receive(&mut raced, NOW, peers[0], &give(&[&new, &tags])).unwrap();
    assert_eq!([&new, &tags].map(|said| raced.book().get(&said.slot())), [Some(&new), None]);
}

/// A neighbour that covers an earlier time has all that the dead said.
#[test]
fn what_is_over_waits_for_no_node() {
    const HOUR: Micros = 3_600_000_000;
    let (mut flood, peers) = flood(1);
    let tags = signer(1).issue(BEGIN - 9 * HOUR, 3, b"app", 21_600, b"gpu").unwrap();
    receive(&mut flood, NOW, peers[0], &Frame::Give(vec![tags])).unwrap();
    assert_eq!((flood.links[&0].waiting_bytes, flood.wanted.len()), (0, 0));
}

/// What is over here stays different however often the two compare.
#[test]
fn a_hub_comes_to_an_end_with_a_neighbour_that_keeps_much_that_is_over() {
    const HOUR: Micros = 3_600_000_000;
    let (mut hub, mut other) = (Flood::new(MESH, signer(98).id()), Flood::new(MESH, signer(99).id()));
    // So many others offer something that each has room for 512.
    (1..512).for_each(|seat| hub.wanted.offer(seat, Slot([0; 16]), (1, [0; 4]), Instant::FAR));
    other.set_lag(24 * HOUR);
    let old = signer(1).issue(BEGIN - 9 * HOUR, 3, b"app", 21_600, b"gpu").unwrap();
    for n in 0..1_500u64 {
        let mut issuer = old.issuer;
        issuer.0[..8].copy_from_slice(&n.to_le_bytes());
        other.tell(NOW, BEGIN, Statement { issuer, ..old.clone() });
    }
    (1..=20).for_each(|n| other.tell(NOW, BEGIN, issue(&mut signer(n), 1, b"", b"here")));
    let peer = forge::peer(0, 0);
    assert!(hub.up(NOW, peer) && other.up(NOW, peer));
    let pass = |from: &mut Flood, to: &mut Flood| {
        let mut passed = 0;
        while let Some(frame) = from.next_frame(NOW, peer, LARGE) {
            receive(to, NOW, peer, &Frame::decode_exact(&frame).expect("an honest frame")).unwrap();
            passed += 1;
        }
        passed
    };
    assert!((0..50).any(|_| pass(&mut hub, &mut other) + pass(&mut other, &mut hub) == 0), "it never ends");
    assert_eq!(hub.book().count(), 20);
}

#[test]
fn who_passes_on_forgeries_is_cut_off() {
    let (mut flood, peers) = flood(1);
    let node = issue(&mut signer(1), 1, b"", b"here");
    for n in 0..MAX_BAD {
        let forged = Statement { body: vec![n], ..node.clone() };
        assert_eq!(receive(&mut flood, NOW, peers[0], &Frame::Give(vec![forged])), Ok(None));
    }
    assert_eq!(flood.book().bytes(), 0);
    let error = receive(&mut flood, NOW, peers[0], &Frame::Give(vec![node]));
    assert_eq!(error, Err(DecodeError::Invalid("signature of a statement")));
}

#[test]
fn a_frame_is_no_longer_than_its_lane_allows() {
    for most in [MIN_FRAME, 100, 700, 5_000, LARGE] {
        let (mut old, _) = flood(0);
        let mut fresh = Flood::new(MESH, signer(99).id());
        for n in 0..100 {
            let mut issuer = signer(n);
            old.tell(NOW, BEGIN, issue(&mut issuer, 1, b"", b"here"));
            old.tell(NOW, BEGIN, issue(&mut issuer, 3, b"", &vec![7; usize::from(n) * 40]));
        }
        let peer = forge::peer(0, 0);
        assert!(old.up(NOW, peer) && fresh.up(NOW, peer));
        let (mut now, mut quiet) = (NOW, 0);
        while quiet < 3 {
            quiet += 1;
            for turn in 0..2 {
                let (from, to) = if turn == 0 { (&mut old, &mut fresh) } else { (&mut fresh, &mut old) };
                while let Some(frame) = from.next_frame(now, peer, most) {
                    assert!(frame.len() <= most, "{} bytes for {most}", frame.len());
                    receive(to, now, peer, &Frame::decode_exact(&frame).expect("an honest frame")).unwrap();
                    quiet = 0;
                }
            }
            now += PERIOD;
            old.handle_timeout(now, BEGIN);
            fresh.handle_timeout(now, BEGIN);
        }
        let fits = |said: &&Statement| said.to_vec().len() < most;
        let fit = old.book().iter().filter(|(_, said)| fits(said)).count();
        assert_eq!(fresh.book().iter().count(), fit, "in frames of {most} bytes");
    }
}

#[test]
fn what_the_overlay_has_to_know_is_handed_on() {
    let (mut flood, peers) = flood(1);
    let want = Want { wants: true, clock: 7 };
    assert_eq!(flood.receive(NOW, BEGIN, peers[0], &want.frame()), Ok(Some(want)));
    assert_eq!(flood.receive(NOW, BEGIN, forge::peer(9, 9), &want.frame()), Ok(None));
    assert!(flood.receive(NOW, BEGIN, peers[0], &[0; MAX_FRAME + 1]).is_err());
}

fn halves(net: &mut FloodNet) -> (Duration, u64) {
    let (nodes, lines) = (net.known().len(), net.lines());
    let across: Vec<_> = lines.iter().filter(|(a, b)| a % 2 != b % 2).copied().collect();
    across.iter().for_each(|(a, b)| net.cut(*a, *b));
    for node in 0..nodes {
        (0..3).for_each(|key| _ = net.say(node, 3, &[key], &[2; 150]));
    }
    net.rest();
    net.tally = Tally::default();
    for (a, b) in across {
        let pause = net.draw(2_000_000 / lines.len() as u64);
        net.run_for(Duration::from_micros(pause));
        net.join(a, b);
    }
    (net.rest(), 3 * (nodes * nodes / 2) as u64)
}

/// `cargo test --release -p net-proto --lib flood::tests::figures -- --ignored --nocapture`
#[test]
#[ignore = "prints figures, in about a minute of a release build"]
fn figures() {
    const NODES: usize = 300;
    for loss in [0, 50] {
        let mut net = FloodNet::new(1, NODES);
        net.loss = loss;
        net.weave(3);
        println!("{NODES} nodes, {} links, {} % loss", net.lines().len(), loss / 10);
        println!("all begin at once: known to all after {:?}, {:?}", net.rest(), net.tally);
        net.agree();
        for round in 1..=6 {
            net.tally = Tally::default();
            let speakers = || (0..NODES).step_by(NODES / 10);
            speakers().for_each(|node| _ = net.say(node, 3, b"app", &[round; 150]));
            let (time, t) = (net.rest(), net.tally);
            net.agree();
            let fastest = speakers().map(|node| net.fastest(node)).max().unwrap_or_default();
            let each = |n: u64| n as f64 / (10 * (NODES - 1)) as f64;
            // So that nobody says too much.
            net.run_for(PERIOD * 5);
            println!(
                "announcement {round}: {:.3} copies, {:.2} notes, {:.3} asks a node; last after {time:?}, fastest way {fastest:?}",
                each(t.copies),
                each(t.notes),
                each(t.asks)
            );
        }
    }
    let mut net = FloodNet::new(1, NODES);
    net.weave(3);
    net.rest();
    net.tally = Tally::default();
    for round in 0..4 {
        (0..NODES).for_each(|node| _ = net.say(node, 3, b"app", &[round; 150]));
        let time = net.rest();
        net.agree();
        let each = |n: u64| n as f64 / (NODES * (NODES - 1)) as f64;
        let (copies, asks) = (each(net.tally.copies), each(net.tally.asks));
        println!("all speak: {copies:.3} copies, {asks:.3} asks a node; last after {time:?}");
        for line in net.lines() {
            if net.draw(10) < 3 {
                net.cut(line.0, line.1);
                net.join(line.0, line.1);
            }
        }
        println!("30 % of the links are new: {:?}", net.rest());
        net.run_for(PERIOD * 5);
        net.tally = Tally::default();
    }
    let mut net = FloodNet::new(2, NODES);
    net.weave(3);
    net.rest();
    let (time, missing) = halves(&mut net);
    let size = net.agree().values().map(|said| said.len() as u64).max().unwrap_or_default();
    let t = net.tally;
    let bytes = t.bytes as f64 / (missing * size) as f64;
    println!(
        "halves healed: {:.2} copies, {bytes:.2} x the missing bytes, after {time:?}, {t:?}",
        t.copies as f64 / missing as f64
    );
    net.tally = Tally::default();
    (0..NODES).filter(|node| node % 10 < 3).for_each(|node| net.restart(node, 0));
    net.lines().into_iter().for_each(|(a, b)| net.join(a, b));
    println!("30 % restarted: after {:?}, {:?}", net.rest(), net.tally);
    net.agree();
}

/// `cargo test -p net-proto --features planted --lib planted_bugs_of_the_flood -- --ignored`
#[cfg(feature = "planted")]
#[test]
#[ignore = "which bug is planted is a setting of the process"]
fn planted_bugs_of_the_flood_are_found() {
    use crate::planted::{Bug, choose};
    use std::panic::catch_unwind;

    let tests: [(Bug, fn()); 5] = [
        (Bug::NotesForgotten, who_has_an_issuers_news_already_is_only_told_of_them),
        (Bug::NoCompare, a_frame_is_no_longer_than_its_lane_allows),
        (Bug::OlderNoteWins, one_neighbour_at_a_time_is_asked_for_what_was_noted),
        (Bug::OfferOutlives, a_neighbour_that_is_gone_is_not_asked),
        (Bug::UrgentPruned, who_has_an_issuers_news_already_is_only_told_of_them),
    ];
    for (bug, test) in tests {
        choose(bug);
        let found = catch_unwind(test).is_err();
        choose(Bug::None);
        assert!(found, "{bug:?} is not found");
    }
}
