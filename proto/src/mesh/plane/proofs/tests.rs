use alloc::vec;

use super::*;
use crate::authority::{Authority, Pass, Right};
use crate::identity::{Identity, MeshId};
use crate::lane::{JobDone, forge};
use crate::storage::StoreOp;
use crate::vectors::{check, hex};

const NOW: Duration = Duration::from_secs(1_800_000_000);
const WALL: Micros = NOW.as_micros() as Micros;
const PEER: Peer = forge::peer(1, 0);

fn who(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

/// A node that is asked, with the lane of one peer.
struct Line {
    authority: Authority,
    said: Vec<Vec<u8>>,
    room: Vec<u8>,
    jobs: Vec<(Ticket, Job)>,
    closed: Vec<u16>,
    opened: u32,
}

impl Line {
    fn new() -> Self {
        let authority = Authority::of(&MeshId(who(1).id().0));
        Self {
            authority,
            said: Vec::new(),
            room: Vec::new(),
            jobs: Vec::new(),
            closed: Vec::new(),
            opened: 9,
        }
    }
}

impl Effects for Line {
    fn authority(&mut self) -> Option<&mut Authority> {
        Some(&mut self.authority)
    }
    fn may(&self, who: &EntityId, right: Right, name: &str) -> Result<Pass, No> {
        self.authority.pass(NOW.as_micros() as u64, who, right, name)
    }
    fn watch_for(&mut self, _: u8, _: Peer, _: Duration) {}
    fn open(&mut self, _: Peer, _: &LaneSpec<'_>) -> Option<Lane> {
        self.opened += 1;
        Some(forge::lane(self.opened, 0, KIND))
    }
    fn largest(&self, _: Lane) -> Option<usize> {
        Some(1 << 16)
    }
    fn reserve(&mut self, _: Lane, len: usize) -> Option<&mut [u8]> {
        self.room = vec![0; len];
        Some(&mut self.room)
    }
    fn commit(&mut self, _: Lane, _: usize) -> u64 {
        self.said.push(core::mem::take(&mut self.room));
        0
    }
    fn close(&mut self, _: Lane, why: u16) {
        self.closed.push(why);
    }
    fn consumed(&mut self, _: Lane, _: usize) {}
    fn store(&mut self, _: Ticket, _: StoreOp) {}
    fn job(&mut self, ticket: Ticket, job: Job) {
        self.jobs.push((ticket, job));
    }
}

/// What the peer 2 hears when it shows these.
fn shown(proofs: &mut Proofs, line: &mut Line, at: Instant, grants: &[Vec<u8>]) -> Vec<Result<(), No>> {
    let (lane, mut events) = (forge::lane(1, 0, KIND), VecDeque::new());
    for grant in grants {
        proofs.received(at, lane, &Frame::Show(grant.clone()).to_vec());
    }
    proofs.drain(at, WALL, line, &mut events);
    for (Ticket(number), job) in core::mem::take(&mut line.jobs) {
        let JobDone::Verified(verdict) = job.run() else { panic!("it checks signatures") };
        assert!(Proofs::is_check(number));
        proofs.checked(number, verdict);
    }
    proofs.drain(at, WALL, line, &mut events);
    let seen = |frame: Vec<u8>| match Frame::decode_exact(&frame) {
        Ok(Frame::Seen(_, worth)) => worth.map(drop),
        other => panic!("{other:?}"),
    };
    core::mem::take(&mut line.said).into_iter().map(seen).collect()
}

fn asked() -> (Proofs, Line) {
    let mut proofs = Proofs::default();
    proofs.up(PEER, who(2).id());
    proofs.opened(PEER, forge::lane(1, 0, KIND));
    (proofs, Line::new())
}

#[test]
fn frames_look_as_their_page_says() {
    let grant = who(1).grant(who(3).id()).join().ttl(Duration::from_secs(3600)).issue(NOW).unwrap().to_vec();
    let until = (NOW + Duration::from_secs(3630)).as_micros() as u64;
    let seen =
        [Ok(until), Err(No::Revoked)].map(|worth| Frame::Seen(Grant::digest_of(&grant), worth).to_vec());
    check(
        "Grants that are shown",
        &[("show", hex(&Frame::Show(grant).to_vec())), ("seen", hex(&seen[0])), ("no", hex(&seen[1]))],
    );
}

#[test]
fn sixteen_bad_grants_a_minute_are_looked_at() {
    let (mut proofs, mut line) = asked();
    let good = who(1).grant(who(2).id()).join().issue(NOW).unwrap().to_vec();
    let bad = |n: u64| {
        let mut grant =
            who(1).grant(who(2).id()).join().issue(NOW - Duration::from_secs(n)).unwrap().to_vec();
        let last = grant.len() - 1;
        grant[last] ^= 1;
        grant
    };
    assert_eq!(shown(&mut proofs, &mut line, Instant::ZERO, core::slice::from_ref(&good)), [Ok(())]);
    // One at a time, as somebody does who tries.
    let tries: Vec<_> =
        (0..20).flat_map(|n| shown(&mut proofs, &mut line, Instant::ZERO, &[bad(n)])).collect();
    let throttled = tries.iter().position(|worth| *worth == Err(No::Throttled));
    assert_eq!(throttled, Some(15), "the good one had its cost, too");
    assert!(tries[..15].iter().all(|worth| *worth == Err(No::Untrusted)));
    assert_eq!(
        shown(&mut proofs, &mut line, Instant::ZERO, &[good]),
        [Ok(())],
        "what is known needs no check"
    );
    assert_eq!(shown(&mut proofs, &mut line, Instant::ZERO + MINUTE, &[bad(99)]), [Err(No::Untrusted)]);
}

/// It is checked once, but what it is worth is asked each time.
#[test]
fn who_shows_the_same_again_and_again_is_not_always_answered() {
    let (root, (mut proofs, mut line)) = (who(1), asked());
    line.authority.show(&who(2).id(), root.grant(who(2).id()).join().issue(NOW).unwrap());
    for (minute, names, answers) in [(0, 1, 64), (1, 200, 22)] {
        let granting = root.grant(who(2).id());
        let granting = (0..names).fold(granting, |all, name| all.call(&alloc::format!("{name}")));
        let (at, grant) = (Instant::ZERO + MINUTE * minute, granting.issue(NOW).unwrap().to_vec());
        let mut again = || shown(&mut proofs, &mut line, at, core::slice::from_ref(&grant));
        let heard: Vec<_> = (0..70).flat_map(|_| again()).collect();
        let throttled = heard.iter().position(|worth| *worth == Err(No::Throttled));
        assert_eq!(throttled, Some(answers), "{names} names");
    }
}

#[test]
fn who_shows_what_is_for_somebody_else_gains_nothing() {
    let (mut proofs, mut line) = asked();
    let of_another = who(1).grant(who(3).id()).join().issue(NOW).unwrap().to_vec();
    let heard = shown(&mut proofs, &mut line, Instant::ZERO, &[of_another, vec![7; 50]]);
    assert_eq!(heard, [Err(No::Stranger), Err(No::Untrusted)]);
    // And who says what nobody allows is not heard again.
    proofs.received(Instant::ZERO, forge::lane(1, 0, KIND), &[9]);
    proofs.opened(PEER, forge::lane(2, 0, KIND));
    proofs.drain(Instant::ZERO, WALL, &mut line, &mut VecDeque::new());
    assert_eq!(line.closed, [VIOLATION, VIOLATION]);
}

#[test]
fn a_node_shows_its_grants_once_and_closes_the_lane() {
    let (mut proofs, mut line) = (Proofs::default(), Line::new());
    let (mut events, grant) = (VecDeque::new(), who(1).grant(who(2).id()).call("x").issue(NOW).unwrap());
    proofs.ask(1, Ask::Show(grant.to_vec()));
    proofs.up(PEER, who(3).id());
    proofs.ask(2, Ask::Seen(who(3).id()));
    let at = Instant::ZERO + MINUTE;
    proofs.drain(at, WALL, &mut line, &mut events);
    assert_eq!(core::mem::take(&mut line.said), [Frame::Show(grant.to_vec()).to_vec()]);
    assert_eq!(events.len(), 1, "nothing was seen yet: {events:?}");
    let seen = Frame::Seen(Grant::digest_of(&grant.to_vec()), Ok(5)).to_vec();
    proofs.received(at, forge::lane(line.opened, 0, KIND), &seen);
    proofs.drain(at, WALL, &mut line, &mut events);
    assert_eq!(events.pop_back(), Some(Event::Seen { call: 2, at: Some(at) }));
    assert_eq!((line.closed, line.said.len(), proofs.is_busy()), (vec![UNWANTED], 0, false));
}

#[test]
fn a_grant_for_which_a_peer_had_no_time_is_shown_again_when_it_has() {
    let (mut proofs, mut line, mut events) = (Proofs::default(), Line::new(), VecDeque::new());
    let grants = ["a", "b"].map(|service| {
        let grant = who(1).grant(who(2).id()).call(service).issue(NOW).unwrap().to_vec();
        proofs.ask(1, Ask::Show(grant.clone()));
        grant
    });
    proofs.up(PEER, who(3).id());
    let begin = Instant::ZERO + MINUTE;
    proofs.drain(begin, WALL, &mut line, &mut events);
    assert_eq!(core::mem::take(&mut line.said).len(), 2);
    let seen = |proofs: &mut Proofs, line: &Line, at, of: &[u8], worth| {
        proofs.received(
            at,
            forge::lane(line.opened, 0, KIND),
            &Frame::Seen(Grant::digest_of(of), worth).to_vec(),
        );
    };
    seen(&mut proofs, &line, begin, &grants[0], Ok(5));
    seen(&mut proofs, &line, begin, &grants[1], Err(No::Throttled));
    proofs.drain(begin + MINUTE, WALL, &mut line, &mut events);
    assert_eq!((line.said.len(), &line.closed), (0, &vec![UNWANTED]));
    let again = proofs.poll_timeout().expect("it is shown again");
    proofs.drain(again, WALL, &mut line, &mut events);
    let shown = [&grants[1][..], &Grant::digest_of(&grants[0])[..]].concat();
    assert_eq!(core::mem::take(&mut line.said), [Frame::Show(shown).to_vec()]);
    seen(&mut proofs, &line, again, &grants[1], Ok(5));
    proofs.drain(again + AGAIN, WALL, &mut line, &mut events);
    assert_eq!((line.said.len(), proofs.poll_timeout(), proofs.is_busy()), (0, None, false));
}

#[test]
fn a_grant_takes_the_place_of_what_the_same_issuer_gave_and_of_what_is_over() {
    let (mut proofs, mesh) = (Proofs::default(), MeshId(who(1).id().0));
    let mut show = |by: u8, service: &str, at: Duration| {
        let ttl = Duration::from_secs(3600);
        let grant = who(by).grant(who(2).id()).in_mesh(mesh).call(service).ttl(ttl).issue(at).unwrap();
        let result = proofs.show(at.as_micros() as Micros, grant.to_vec());
        (result.is_ok(), proofs.own.len())
    };
    // The root guards `deploy`, and so does a node: that takes a grant of each.
    for second in 0..3 {
        let at = NOW + Duration::from_secs(second);
        show(1, "deploy", at);
        assert_eq!(show(9, "deploy", at), (true, 2));
    }
    for (shown, service) in (3..=MOST).zip(["a", "b", "c", "d", "e"]) {
        assert_eq!(show(1, service, NOW), (true, shown));
    }
    assert_eq!(show(1, "f", NOW), (false, MOST));
    assert_eq!(show(1, "f", NOW + Duration::from_secs(7200)), (true, 1));
}
