use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::kept::Outline;
use super::*;
use crate::codec::Wire;
use crate::vectors::{check, hex};

const NOW: Instant = Instant::ZERO;
const NODES: [EntityId; 3] = [EntityId([1; 32]), EntityId([2; 32]), EntityId([3; 32])];

const fn place(term: u64, position: u64) -> Place {
    Place { term, position }
}

fn members() -> Members {
    let member = |(node, replica): (EntityId, u64)| Member::new(node, replica, true);
    Members {
        list: NODES.into_iter().zip(1..).map(member).collect(),
        aim: NODES.map(|node| (node, true)).into(),
        policy: Policy::default(),
    }
}

/// The first of three members, with two records of term 1 and one of term 2.
fn member() -> Replica {
    let mut kept = Kept { term: 2, settled: (0, members()), ..Kept::new(1) };
    kept.outline.push(1, 2);
    kept.outline.push(2, 1);
    let mut replica = Replica::open(7, NODES[0], kept, 0, 3).expect("a whole log");
    for peer in [1, 2] {
        run(&mut replica, |it, out| it.handle(NOW, In::Up(NODES[peer]), out));
    }
    replica
}

/// Lets something happen, and what it writes become durable.
fn run(replica: &mut Replica, act: impl FnOnce(&mut Replica, &mut Vec<Out>)) -> Vec<Out> {
    let mut out = Vec::new();
    act(replica, &mut out);
    while !replica.writes.is_empty() {
        replica.handle(NOW, In::Written, &mut out);
    }
    out
}

fn time(replica: &mut Replica) -> Vec<Out> {
    let due = replica.poll_timeout();
    run(replica, |it, out| due.into_iter().for_each(|(due, _)| it.handle_timeout(due, out)))
}

/// A frame of a term that is so much later than the replica's.
fn hear(replica: &mut Replica, from: usize, later: i64, say: Say) -> Vec<Out> {
    let term = replica.term().saturating_add_signed(later);
    let frame = Frame { log: 7, replica: from as u64 + 1, term, say };
    run(replica, |it, out| it.handle(NOW, In::Frame { from: NODES[from], frame }, out))
}

const fn batch(before: Place) -> Say {
    Say::Batch { before, committed: 3, term: 0, runs: Vec::new() }
}

/// A follower, one that asks, a candidate, and a leader.
fn states() -> [Replica; 4] {
    let [mut follower, mut asking] = [member(), member()];
    hear(&mut follower, 1, 0, batch(place(2, 3)));
    time(&mut asking);
    let mut candidate = asking.clone();
    hear(&mut candidate, 1, 0, Say::Grant { is_asking: true });
    let mut leader = candidate.clone();
    hear(&mut leader, 1, 0, Say::Grant { is_asking: false });
    [follower, asking, candidate, leader]
}

/// What a replica is, and what it said to a node.
fn told(replica: &Replica, to: usize, out: Vec<Out>) -> String {
    let role = match replica.role {
        Role::Follower => "follower",
        Role::Asking => "asking",
        Role::Candidate { .. } => "candidate",
        Role::Leader => "leader",
    };
    let said = out.into_iter().filter_map(|out| match out {
        Out::Send { to: node, frame } if node == NODES[to] => Some(match frame.say {
            Say::Batch { .. } => " BATCH",
            Say::Ack { .. } => " ACK",
            Say::Fork { .. } => " FORK",
            Say::Vote { .. } => " VOTE",
            Say::Grant { .. } => " GRANT",
            Say::Lead { .. } => " LEAD",
            Say::Base { .. } => " BASE",
            Say::Over => " OVER",
            Say::Read { .. } => " READ",
            Say::Check { .. } => " CHECK",
            Say::Echo { .. } => " ECHO",
            Say::Index { .. } => " INDEX",
        }),
        _ => None,
    });
    format!("{role}{}", said.collect::<String>())
}

/// Every state, and everything that can happen there. Each line is one of the table in `docs/protocol/replica.md`.
#[test]
fn the_table_holds() {
    let base = Say::Base { at: place(2, 9), visible: 9, listed: 0, members: members() };
    let vote = |is_asking, last| Say::Vote { is_asking, last };
    let fork = Say::Fork { ends: [place(0, 0), place(1, 2)].into() };
    let (asked, granted) = (Say::Grant { is_asking: true }, Say::Grant { is_asking: false });
    let rows = [
        (1, -1, batch(place(2, 3)), ["follower OVER", "asking OVER", "candidate OVER", "leader"]),
        (1, 0, batch(place(2, 3)), ["follower ACK", "follower ACK", "follower ACK", "leader"]),
        (1, 0, batch(place(2, 9)), ["follower FORK", "follower FORK", "follower FORK", "leader"]),
        (1, 0, base, ["follower ACK", "follower ACK", "follower ACK", "leader"]),
        (1, 0, Say::Ack { durable: 3 }, ["follower OVER", "asking OVER", "candidate OVER", "leader"]),
        (1, 0, fork, ["follower OVER", "asking OVER", "candidate OVER", "leader"]),
        // Who hears a leader wants no other one; who is asked by its leader has none.
        (2, 0, vote(true, place(2, 4)), ["follower", "asking GRANT", "candidate GRANT", "leader BATCH"]),
        (
            1,
            0,
            vote(true, place(2, 4)),
            ["follower GRANT", "asking GRANT", "candidate GRANT", "leader BATCH"],
        ),
        (2, 0, vote(true, place(1, 9)), ["follower", "asking", "candidate", "leader BATCH"]),
        (2, 0, vote(false, place(3, 9)), ["follower GRANT", "follower GRANT", "candidate", "leader BATCH"]),
        (2, 0, vote(false, place(1, 9)), ["follower", "asking", "candidate", "leader BATCH"]),
        (2, 0, asked, ["follower", "candidate VOTE", "candidate", "leader"]),
        (2, 0, granted, ["follower", "asking", "leader BATCH", "leader"]),
        (
            1,
            0,
            Say::Lead { is_asked: false },
            ["candidate ACK VOTE", "candidate VOTE", "candidate VOTE", "leader"],
        ),
        (1, 0, Say::Read { number: 9 }, ["follower OVER", "asking OVER", "candidate OVER", "leader"]),
        (1, 0, Say::Check { round: 1 }, ["follower ECHO", "asking ECHO", "candidate ECHO", "leader"]),
        (1, -1, Say::Check { round: 1 }, ["follower OVER", "asking OVER", "candidate OVER", "leader"]),
        (1, 0, Say::Echo { round: 1 }, ["follower", "asking", "candidate", "leader"]),
        (1, 0, Say::Over, ["follower", "asking", "candidate", "leader"]),
        (1, 1, Say::Over, ["follower", "follower", "follower", "follower OVER OVER"]),
    ];
    for (from, later, say, expected) in rows {
        for (mut replica, expected) in states().into_iter().zip(expected) {
            let out = hear(&mut replica, from, later, say.clone());
            assert_eq!(told(&replica, from, out), expected, "{say:?}, {later} terms later");
        }
    }
    for (mut replica, expected) in
        states().into_iter().zip(["follower", "asking VOTE", "asking VOTE", "leader"])
    {
        let out = time(&mut replica);
        assert_eq!(told(&replica, 1, out), expected, "the time is up");
    }
    for (mut replica, expected) in
        states().into_iter().zip(["follower", "asking", "candidate", "follower OVER"])
    {
        let out = run(&mut replica, |it, out| {
            [1, 2].into_iter().for_each(|peer| it.handle(NOW, In::Silent(NODES[peer]), out));
        });
        assert_eq!(told(&replica, 1, out), expected, "nobody is heard");
        assert_eq!(replica.poll_timeout(), None, "without a majority nobody tries");
    }
}

#[test]
fn a_leader_whose_disk_hangs_gives_up_the_lead() {
    let [.., mut leader] = states();
    let mut out = Vec::new();
    let run = wire::own_run(7, place(3, 5), None);
    assert_eq!(leader.append(NOW, [run].into(), &mut out), Err(Refused::Run), "only replicas write these");
    assert_eq!(leader.append(NOW, record(), &mut out), Ok(5));
    let (due, _) = leader.poll_timeout().expect("it watches the disk");
    assert_eq!(due, NOW + HUNG);
    leader.handle_timeout(due, &mut out);
    assert!(!leader.is_leader());
    // As long as it hangs, it does not stand either.
    for _ in 0..9 {
        let (due, _) = leader.poll_timeout().expect("it looks again");
        leader.handle_timeout(due, &mut out);
        assert_eq!(leader.role, Role::Follower);
    }
}

#[test]
fn who_let_its_turns_pass_while_its_disk_hung_stands_a_round_after_that_is_back() {
    let [.., mut leader] = states();
    let (mut now, mut out) = (NOW, Vec::new());
    leader.append(NOW, record(), &mut out).expect("it leads");
    for _ in 0..5 {
        now = leader.poll_timeout().expect("it looks again").0;
        leader.handle_timeout(now, &mut out);
    }
    let wait = |replica: &Replica| replica.poll_timeout().map(|(due, _)| due.since(now).as_millis());
    assert_eq!(wait(&leader), Some(3_600));
    leader.handle(now, In::Written, &mut out);
    assert_eq!(wait(&leader), Some(450));
}

const fn record_id() -> crate::bus::EventId {
    crate::bus::EventId { producer: crate::bus::ProducerId(1), incarnation: 1, shard: 0, seq: 1 }
}

const fn node(n: u8) -> EntityId {
    EntityId([n; 32])
}

/// A node tells the leader how far its disk is. With the second node that is a majority of three.
fn ack(leader: &mut Replica, n: u8, durable: u64) {
    let frame = Frame { log: 7, replica: n.into(), term: leader.term(), say: Say::Ack { durable } };
    run(leader, |it, out| it.handle(NOW, In::Frame { from: node(n), frame }, out));
}

/// The leader takes all steps that it can.
fn agree(leader: &mut Replica) {
    for _ in 0..4 {
        let last = leader.last().position;
        ack(leader, 2, last);
    }
}

/// A node comes, and the leader aims at the first three and these. The position of the list in which it learns.
fn join(leader: &mut Replica, n: u8, more: &[(EntityId, bool)]) -> u64 {
    agree(leader);
    let aim = [members().aim.as_slice(), more].concat();
    run(leader, |it, out| {
        it.handle(NOW, In::Up(node(n)), out);
        it.set_members(NOW, aim, out).expect("it leads");
    });
    agree(leader);
    let last = leader.last().position;
    ack(leader, n, last);
    agree(leader);
    last + 1
}

/// Each aim names a node that never comes, and as many new ones as it may. The next one comes as early as it can, or when all steps are taken.
#[test]
fn the_members_of_aims_that_are_never_reached_do_not_pile_up() {
    for (voters, steps) in [(6, 40), (0, 2)] {
        let [.., mut leader] = states();
        agree(&mut leader);
        let mut most = (0, 0);
        for first in (4..124).step_by(6) {
            let new = (first..first + 6).map(|n| (node(n), n < first + voters));
            let aim = Vec::from_iter(new.chain([(node(200), true)]));
            run(&mut leader, |it, out| {
                aim.iter().take(6).for_each(|(node, _)| it.handle(NOW, In::Up(*node), out));
                _ = it.set_members(NOW, aim, out);
            });
            for _ in 0..steps {
                let last = leader.last().position;
                (2..first + 6).for_each(|n| ack(&mut leader, n, last));
                let members = leader.members();
                most = (most.0.max(members.voters().count()), most.1.max(members.list.len()));
            }
        }
        assert!(leader.is_leader() && most.0 <= MAX_VOTERS + 1 && most.1 <= 2 * MAX_MEMBERS, "{most:?}");
        assert_eq!(leader.members().voters().count(), if voters > 0 { MAX_VOTERS } else { 3 });
    }
}

/// The last answers to a list come after it is committed, so a voter that is well may seem to lag just then.
#[test]
fn of_eight_voters_one_goes_first_that_is_not_heard() {
    let [.., mut leader] = states();
    let mut aim_at = |voters: &[u8], dead: &[u8]| {
        let heard = (2..10).rev().filter(|n| !dead.contains(n));
        agree(&mut leader);
        run(&mut leader, |it, out| {
            heard.clone().for_each(|n| it.handle(NOW, In::Up(node(n)), out));
            dead.iter().for_each(|n| it.handle(NOW, In::Down(node(*n)), out));
            it.set_members(NOW, voters.iter().map(|n| (node(*n), true)).collect(), out).expect("it leads");
        });
        for _ in 0..40 {
            let last = leader.last().position;
            heard.clone().for_each(|n| ack(&mut leader, n, last));
        }
        Vec::from_iter(leader.members().voters().map(|voter| voter.replica))
    };
    assert_eq!(aim_at(&[1, 2, 3, 4, 5, 6, 7], &[]), [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(aim_at(&[1, 3, 4, 5, 6, 8, 99], &[7]), [1, 2, 3, 4, 5, 6, 8]);
}

#[test]
fn a_new_base_takes_no_write() {
    let ([mut follower, ..], mut out) = (states(), Vec::new());
    for input in [In::Trimmed(2), In::Trimmed(1), In::Trimmed(2)] {
        follower.handle(NOW, input, &mut out);
    }
    assert_eq!((follower.kept.outline.base, &out[..]), (place(1, 2), &[][..]));
    let frame = Frame { log: 7, replica: 2, term: 2, say: batch(place(2, 3)) };
    follower.handle(NOW, In::Frame { from: NODES[1], frame }, &mut out);
    assert_eq!(told(&follower, 1, out), "follower ACK");
}

fn record() -> Vec<Run> {
    let mut record = crate::log::RunBuilder::new(record_id(), 0);
    assert!(record.push(record_id(), 0, b"one"));
    [record.finish()].into()
}

#[test]
fn a_new_leader_does_not_say_that_a_member_lacks_the_records_that_they_share() {
    let [.., mut leader] = states();
    agree(&mut leader);
    let lag = |leader: &Replica| Status::of(leader, |_| false).members[2].lag;
    assert_eq!((leader.committed, lag(&leader)), (4, None));
    hear(&mut leader, 2, 0, Say::Fork { ends: [place(0, 0), place(1, 2), place(2, 3)].into() });
    assert_eq!(lag(&leader), Some(1));
    ack(&mut leader, 3, 4);
    assert_eq!(lag(&leader), Some(0));
}

#[test]
fn a_member_that_says_fork_and_has_all_records_is_asked_again() {
    let [.., mut leader] = states();
    agree(&mut leader);
    let ends = leader.kept.outline.ends();
    let out = hear(&mut leader, 2, 0, Say::Fork { ends });
    assert_eq!(told(&leader, 2, out), "leader BATCH");
}

#[test]
fn a_follower_that_will_not_stand_tells_its_leader_of_a_later_term() {
    for (is_unfit, said) in [(false, "follower"), (true, "follower OVER")] {
        let [mut follower, ..] = states();
        run(&mut follower, |it, out| it.handle(NOW, In::Unfit(is_unfit), out));
        let out = hear(&mut follower, 2, 1, Say::Over);
        assert_eq!(told(&follower, 1, out), said);
    }
}

#[test]
fn a_learner_that_is_always_a_moment_behind_gets_its_vote() {
    let [.., mut leader] = states();
    let listed = join(&mut leader, 4, &[(node(4), true)]);
    run(&mut leader, |it, out| assert_eq!(it.append(NOW, record(), out), Ok(listed + 1)));
    agree(&mut leader);
    assert_eq!((leader.committed(), leader.members().voters().count()), (listed + 1, 3));
    ack(&mut leader, 4, listed);
    assert_eq!(leader.members().voters().count(), 4);
}

/// The marks cannot show this: they take a list for committed as soon as another one follows.
#[test]
fn a_change_of_the_members_waits_until_the_term_and_the_last_change_are_committed() {
    let [.., mut leader] = states();
    let aim = members().aim;
    assert!(leader.set_members(NOW, aim[..2].into(), &mut Vec::new()).is_err());
    join(&mut leader, 4, &[(node(4), false)]);
    let aim: Vec<_> = aim.into_iter().chain([(node(4), true)]).collect();
    run(&mut leader, |it, out| it.set_members(NOW, aim.clone(), out).expect("it leads"));
    let listed = leader.last().position;
    ack(&mut leader, 4, listed);
    assert!(leader.set_members(NOW, aim[..2].into(), &mut Vec::new()).is_err());
    assert_eq!((leader.last().position, leader.members().voters().count()), (listed, 3));
    ack(&mut leader, 2, listed);
    assert_eq!(leader.members().voters().count(), 4);
}

#[test]
fn learners_that_come_and_go_leave_room_for_more() {
    let [.., mut leader] = states();
    for n in 10..110 {
        // A voter is missing all the time.
        join(&mut leader, n, &[(node(9), true), (node(n), false)]);
        let members = leader.members();
        assert!(members.list.iter().any(|member| member.node == node(n)), "{n} is not taken");
        assert_eq!(Members::decode_exact(&members.to_vec()).as_ref(), Ok(members));
        run(&mut leader, |it, out| it.handle(NOW, In::Down(node(n)), out));
    }
}

#[test]
fn an_heir_may_stand_until_all_voters_of_the_aim_vote() {
    let [.., mut leader] = states();
    agree(&mut leader);
    for (named, is_heir) in [(&[1, 2, 4][..], true), (&[1, 2], false)] {
        let aim = named.iter().map(|n| (node(*n), true)).chain([(node(3), false)]).collect();
        run(&mut leader, |it, out| it.set_members(NOW, aim, out).expect("it leads"));
        leader.acknowledged(node(3), 9, 0);
        agree(&mut leader);
        let members = Members::decode_exact(&leader.members().to_vec()).expect("what it wrote");
        assert_eq!(members.list[2], Member { node: node(3), replica: 9, votes: false, is_heir });
        assert_eq!(members.may_lead(9), is_heir);
    }
}

#[test]
fn no_voter_goes_unless_a_majority_of_the_others_is_there() {
    // The third one has died, and nobody has noticed yet.
    let cases: [(&[u8], &[u8]); 2] = [(&[1], &[1]), (&[1, 3], &[1, 2, 3])];
    for (named, left) in cases {
        let [.., mut leader] = states();
        agree(&mut leader);
        let aim = named.iter().map(|n| (node(*n), true)).collect();
        run(&mut leader, |it, out| it.set_members(NOW, aim, out).expect("it leads"));
        agree(&mut leader);
        let voters: Vec<u8> = leader.members().voters().map(|voter| voter.node.0[0]).collect();
        assert_eq!(voters, left);
        assert_eq!(leader.committed(), leader.last().position);
    }
}

#[test]
fn a_leader_whose_disk_is_always_slow_keeps_the_lead() {
    let [_, mut slow, ..] = states();
    let (mut out, took) = (Vec::new(), Duration::from_millis(1_200));
    let grant = |it: &Replica, is_asking| {
        let frame = Frame { log: 7, replica: 2, term: it.term(), say: Say::Grant { is_asking } };
        In::Frame { from: NODES[1], frame }
    };
    slow.handle(NOW, grant(&slow, true), &mut out);
    slow.handle(NOW + took, In::Written, &mut out);
    slow.handle(NOW + took, grant(&slow, false), &mut out);
    slow.handle_timeout(NOW + took * 2, &mut out);
    assert!(slow.is_leader(), "its first record takes as long as its vote did");
    slow.handle_timeout(NOW + took * 5, &mut out);
    assert!(!slow.is_leader());
}

#[test]
fn a_leader_that_gives_up_during_a_hand_over_remembers_that_its_term_is_over() {
    let [.., mut leader] = states();
    agree(&mut leader);
    let term = leader.term();
    run(&mut leader, |it, out| it.hand_over(NOW, NODES[1], out).expect("it votes"));
    hear(&mut leader, 2, 1, Say::Over);
    assert_eq!((leader.is_leader(), leader.term()), (true, term));
    run(&mut leader, |it, out| {
        [2, 1].into_iter().for_each(|peer| it.handle(NOW, In::Silent(NODES[peer]), out))
    });
    assert_eq!((leader.is_leader(), leader.term()), (false, term + 1));
}

#[test]
fn a_successor_that_catches_up_at_the_last_moment_has_a_round_to_answer() {
    let [.., mut leader] = states();
    let mut out = Vec::new();
    leader.hand_over(NOW, NODES[1], &mut out).expect("it votes");
    let late = NOW + Duration::from_millis(449);
    let say = Say::Ack { durable: leader.last().position };
    let frame = Frame { log: 7, replica: 2, term: leader.term(), say };
    leader.handle(late, In::Frame { from: NODES[1], frame }, &mut out);
    assert!(told(&leader, 1, out).contains("LEAD"));
    assert_eq!(leader.poll_timeout().map(|(due, _)| due.since(late).as_millis()), Some(450));
}

#[test]
fn a_leader_gives_way_to_the_term_of_its_successor_only_when_the_hand_over_ends() {
    for (from, has_all, stays) in [(1, true, true), (1, false, false), (2, true, true), (2, false, false)] {
        let [.., mut leader] = states();
        let (term, durable) = (leader.term(), leader.last().position - u64::from(!has_all));
        leader.hand_over(NOW, NODES[1], &mut Vec::new()).expect("it votes");
        hear(&mut leader, 1, 0, Say::Ack { durable });
        hear(&mut leader, from, 1, Say::Over);
        assert_eq!(leader.is_leader(), stays);
        if stays {
            time(&mut leader);
        }
        assert_eq!((leader.is_leader(), leader.term()), (false, term + 1));
    }
}

#[test]
fn who_is_handed_the_lead_has_a_round_to_win() {
    let [mut follower, ..] = states();
    hear(&mut follower, 1, 0, Say::Lead { is_asked: false });
    assert_eq!(follower.poll_timeout().map(|(due, _)| due.since(NOW).as_millis()), Some(450));
}

#[test]
fn an_outline_that_has_forgotten_terms_stays_full_when_its_last_ones_are_replaced() {
    let mut outline = super::kept::Outline::default();
    (1..=2_000).for_each(|term| _ = outline.push(term, 1));
    assert!(!outline.is_full());
    (2_001..=2_100).for_each(|term| _ = outline.push(term, 1));
    outline.forget(2_098);
    outline.take_back(2_098);
    assert!(outline.base.position > 0 && outline.is_full());
}

#[test]
fn who_has_become_unfit_does_not_take_the_lead_that_it_is_handed() {
    let [mut follower, ..] = states();
    run(&mut follower, |it, out| it.handle(NOW, In::Unfit(true), out));
    hear(&mut follower, 1, 0, Say::Lead { is_asked: false });
    assert_eq!(follower.role, Role::Follower);
}

#[test]
fn who_asked_in_vain_while_it_was_cut_off_does_not_wait_when_the_others_are_back() {
    let [_, mut asking, ..] = states();
    for _ in 0..4 {
        time(&mut asking);
    }
    for input in [In::Silent(NODES[1]), In::Silent(NODES[2]), In::Back(NODES[1]), In::Back(NODES[2])] {
        asking.handle(NOW, input, &mut Vec::new());
    }
    assert_eq!(asking.poll_timeout().map(|(due, _)| due), Some(NOW));
}

#[test]
fn who_is_asked_by_a_voter_that_lacks_records_stands_without_waiting_for_that_one() {
    let due = |mut replica: Replica| {
        hear(&mut replica, 2, 0, Say::Vote { is_asking: true, last: place(1, 9) });
        replica.poll_timeout().map(|(due, _)| due.since(NOW).as_millis())
    };
    let [follower, asking, candidate, _] = states();
    let mut last = asking.clone();
    last.kept.settled.1.aim.reverse();
    assert_eq!([follower, asking, last, candidate].map(due), [None, Some(0), Some(50), Some(450)]);
}

#[test]
fn of_two_that_ask_at_once_only_the_earlier_one_in_the_order_stands() {
    let [_, earlier, ..] = states();
    let mut later = earlier.clone();
    later.kept.settled.1.aim.reverse();
    for (mut replica, expected) in [
        (earlier, ["asking GRANT", "candidate VOTE", "candidate"]),
        (later, ["follower GRANT", "follower", "follower GRANT"]),
    ] {
        // The questions cross, and so do the answers. Then the other one stands in the next term.
        let last = replica.last();
        let frames = [
            (2, Say::Vote { is_asking: true, last }),
            (2, Say::Grant { is_asking: true }),
            (3, Say::Vote { is_asking: false, last }),
        ];
        for ((term, say), expected) in frames.into_iter().zip(expected) {
            let frame = Frame { log: 7, replica: 2, term, say };
            let out = run(&mut replica, |it, out| it.handle(NOW, In::Frame { from: NODES[1], frame }, out));
            assert_eq!(told(&replica, 1, out), expected);
            let due = replica.poll_timeout();
            assert!(due.is_some_and(|(due, _)| due > NOW), "it tries again if nobody wins");
        }
    }
}

/// A follower of the second node, with the members in this order.
fn following(order: [usize; 3]) -> Replica {
    let [mut follower, ..] = states();
    follower.kept.settled.1.aim = order.map(|it| (NODES[it], true)).into();
    follower
}

/// What it says to the third one when its leader falls silent, and in how many milliseconds it stands.
fn misses_leader(follower: &mut Replica) -> (String, u128) {
    let out = run(follower, |it, out| it.handle(NOW, In::Silent(NODES[1]), out));
    let (due, _) = follower.poll_timeout().expect("it has a turn");
    (told(follower, 2, out), due.since(NOW).as_millis())
}

#[test]
fn nobody_waits_for_the_turn_of_a_silent_leader() {
    let waits = [[0, 1, 2], [1, 0, 2], [2, 0, 1], [1, 2, 0]].map(|it| misses_leader(&mut following(it)).1);
    assert_eq!(waits, [0, 0, 50, 50]);
}

#[test]
fn voters_that_the_aim_has_left_out_have_turns_of_their_own() {
    let mut follower = following([1, 0, 2]);
    follower.kept.settled.1.aim.truncate(1);
    assert_eq!(NODES.map(|node| follower.turn_of(node)), [1, 0, 2]);
}

#[test]
fn who_hears_of_a_later_term_from_its_leader_gives_the_candidate_a_round() {
    for (from, later, wait) in [(1, 0, 0), (1, 1, 450), (2, 1, 0)] {
        let mut follower = following([0, 1, 2]);
        hear(&mut follower, from, later, Say::Over);
        assert_eq!(follower.poll_timeout().map(|(due, _)| due.since(NOW).as_millis()), Some(wait));
    }
}

#[test]
fn who_has_missed_the_leader_first_is_answered_when_that_is_missed_here() {
    for (order, last, has_led_since, (said, wait)) in [
        ([1, 2, 0], place(2, 3), false, ("follower GRANT", 50)),
        ([1, 2, 0], place(2, 3), true, ("follower", 50)),
        // It cannot win, or comes later in the order.
        ([1, 2, 0], place(1, 2), false, ("follower", 0)),
        ([1, 0, 2], place(2, 3), false, ("follower", 0)),
    ] {
        let mut follower = following(order);
        assert_eq!(hear(&mut follower, 2, 0, Say::Vote { is_asking: true, last }), []);
        if has_led_since {
            hear(&mut follower, 1, 0, batch(place(2, 3)));
        }
        assert_eq!(misses_leader(&mut follower), (said.into(), wait), "{order:?}, {last:?}");
    }
}

#[test]
fn a_candidate_waits_ever_longer_for_voters_whose_disks_are_slow() {
    let [_, mut candidate, ..] = states();
    let (mut now, mut waits) = (NOW, Vec::new());
    for _ in 0..7 {
        hear(&mut candidate, 1, 0, Say::Grant { is_asking: true });
        let (due, _) = candidate.poll_timeout().expect("it tries again");
        waits.push(due.since(mem::replace(&mut now, due)).as_millis());
        time(&mut candidate);
    }
    assert_eq!(waits, [450, 900, 1_800, 3_600, 7_200, 14_400, 16_000]);
}

#[test]
fn a_leader_that_was_cut_off_while_it_gave_up_its_vote_stands_again() {
    let [.., mut leader] = states();
    agree(&mut leader);
    let aim = [(node(2), true), (node(3), true)].into();
    run(&mut leader, |it, out| it.set_members(NOW, aim, out).expect("it leads"));
    ack(&mut leader, 2, 5);
    ack(&mut leader, 3, 5);
    for input in [In::Down(node(2)), In::Up(node(2))] {
        run(&mut leader, |it, out| it.handle(NOW, input, out));
    }
    assert!(!leader.is_leader() && !leader.is_voter(1));
    time(&mut leader);
    for is_asking in [true, false] {
        for from in [1, 2] {
            assert!(!leader.is_leader(), "its own vote does not count");
            hear(&mut leader, from, 0, Say::Grant { is_asking });
        }
    }
    assert!(leader.is_leader());
}

/// It does not stand, so nothing else would make the leader ask again.
#[test]
fn a_new_copy_answers_its_leader_though_the_loser_of_the_election_asks_for_a_vote_meanwhile() {
    let [.., mut leader] = states();
    agree(&mut leader);
    run(&mut leader, |it, out| it.handle(NOW, In::Trimmed(4), out));
    let mut new = Replica::open(7, node(3), Kept::new(9), 0, 0).expect("an empty log");
    let pass = |from, to: &mut Replica, said: Vec<Out>, out: &mut Vec<Out>| {
        for said in said {
            if let Out::Send { to: node, frame } = said
                && node == to.me
            {
                to.handle(NOW, In::Frame { from, frame }, out);
            }
        }
    };
    let base = run(&mut leader, |it, out| {
        let say = Say::Fork { ends: new.kept.outline.ends() };
        it.handle(NOW, In::Frame { from: node(3), frame: Frame { log: 7, replica: 9, term: 3, say } }, out);
    });
    // The call for votes comes while the base is written.
    let answers = run(&mut new, |it, out| {
        [1, 5].into_iter().for_each(|n| it.handle(NOW, In::Up(node(n)), out));
        pass(node(1), it, base, out);
        let say = Say::Vote { is_asking: false, last: it.last() };
        it.handle(NOW, In::Frame { from: node(5), frame: Frame { log: 7, replica: 5, term: 3, say } }, out);
    });
    run(&mut leader, |it, out| pass(node(3), it, answers, out));
    assert_eq!((leader.poll_timeout(), new.poll_timeout()), (None, None));
    assert_eq!((new.leader(), leader.lead.matched(&node(3))), (Some(node(1)), Some(4)));
}

#[test]
fn a_copy_that_is_being_recovered_votes_but_does_not_stand() {
    let mut replica = member();
    run(&mut replica, |it, out| it.handle(NOW, In::Unfit(true), out));
    assert_eq!(replica.poll_timeout(), None);
    let out = hear(&mut replica, 1, 1, Say::Vote { is_asking: false, last: place(2, 3) });
    assert_eq!(told(&replica, 1, out), "follower GRANT");
    run(&mut replica, |it, out| it.handle(NOW, In::Unfit(false), out));
    let out = time(&mut replica);
    assert_eq!(told(&replica, 1, out), "asking VOTE");
}

#[test]
fn committed_records_say_their_terms_and_replace_what_was_not_committed() {
    let mut replica = member();
    let first = |term, position| [wire::own_run(7, place(term, position), None)].into();
    let runs: [Vec<Run>; 5] = [first(1, 1), record(), first(4, 3), record(), first(6, 5)];
    let out = run(&mut replica, |it, out| {
        assert!(it.heed(NOW, NODES[1], 9, out));
        it.learn(NOW, 0, runs[..3].concat(), None, out);
        it.learn(NOW, 0, runs[3..].concat(), None, out);
    });
    assert_eq!(replica.kept.outline.ends(), [place(0, 0), place(1, 2), place(4, 4), place(6, 5)]);
    assert_eq!((replica.committed(), told(&replica, 1, out).as_str()), (5, "follower"));
}

#[test]
fn a_read_takes_no_write_and_a_slow_voter_gets_one_check_at_a_time() {
    let [.., mut leader] = states();
    hear(&mut leader, 1, 0, Say::Ack { durable: 4 });
    for round in 1..=3 {
        let out = run(&mut leader, |it, out| it.read(NOW, round, out));
        assert!(out.iter().all(|out| matches!(out, Out::Send { .. })));
        assert_eq!(told(&leader, 2, out), if round == 1 { "leader CHECK" } else { "leader" });
        assert_eq!(leader.read_index(), None);
        hear(&mut leader, 1, 0, Say::Echo { round });
        assert_eq!(leader.read_index(), Some(4));
    }
}

#[test]
fn an_echo_of_another_copy_than_the_one_that_votes_does_not_count() {
    let [.., mut leader] = states();
    hear(&mut leader, 1, 0, Say::Ack { durable: 4 });
    run(&mut leader, |it, out| it.read(NOW, 1, out));
    let frame = Frame { log: 7, replica: 9, term: leader.term(), say: Say::Echo { round: 1 } };
    run(&mut leader, |it, out| it.handle(NOW, In::Frame { from: NODES[2], frame }, out));
    assert_eq!(leader.read_index(), None);
}

#[test]
fn a_copy_that_lost_records_is_not_opened() {
    let mut kept = Kept::new(1);
    kept.outline.push(1, 5);
    assert_eq!(Replica::open(7, NODES[0], kept.clone(), 0, 4), Err(Incomplete));
    assert_eq!(
        Replica::open(7, NODES[0], kept, 2, 9).map(|it| (it.last(), it.committed())),
        Ok((place(1, 9), 2))
    );
}

#[test]
fn frames_are_as_their_page_says() {
    let mut values: Vec<_> =
        frame_samples().into_iter().map(|(name, frame)| (name, hex(&frame.to_vec()))).collect();
    let [.., kept] = kept_samples();
    values.push(("kept", hex(&kept.to_vec())));
    values.extend(message_samples().into_iter().map(|(name, message)| (name, hex(&message.bytes()))));
    check("Replicas", &values);
    let [.., placed] = members_samples();
    let mut values = alloc::vec![("list", hex(&placed.to_vec()))];
    values.extend(steering_samples().map(|(name, message)| (name, hex(&message.bytes()))));
    check("Voters and leaders", &values);
    for (name, message) in steering_samples() {
        assert_eq!(Message::decode_exact(&message.to_vec()), Ok(message), "{name}");
    }
    for (name, message) in message_samples() {
        assert_eq!(Message::decode_exact(&message.to_vec()), Ok(message), "{name}");
    }
    for (name, frame) in frame_samples() {
        assert_eq!(Frame::decode_exact(&frame.to_vec()), Ok(frame), "{name}");
    }
    for members in members_samples() {
        assert_eq!(Members::decode_exact(&members.to_vec()), Ok(members));
    }
    for kept in kept_samples() {
        assert_eq!(Kept::decode_exact(&kept.to_vec()), Ok(kept));
    }
}

#[test]
fn submissions_are_as_their_page_says() {
    let run = crate::log::samples().into_iter().flat_map(|content| content.runs).next().expect("a run");
    let submit = |producer, last, is_named| {
        let mut run = run.clone();
        run.producer.0 = producer;
        let message = Message::Submit(5, Submission { run, last, is_named });
        let bytes = message.to_vec();
        assert_eq!(Message::decode_exact(&bytes), Ok(message));
        hex(&bytes)
    };
    let values = [
        ("always", submit(0xa7, None, false)),
        ("barrier", submit(0xa7, Some(u64::MAX), false)),
        ("named", submit(NAMED | 0x33, Some(9), true)),
    ];
    check("Submissions", &values);
}

/// A log as a list of terms, and its outline.
fn outline(terms: &[u64], gone: usize) -> Outline {
    let mut outline = Outline::default();
    terms.iter().for_each(|term| _ = outline.push(*term, 1));
    outline.trim(gone as u64);
    outline
}

proptest! {
    #[test]
    fn an_outline_is_what_a_list_of_terms_is(
        steps in proptest::collection::vec(0u64..3, 1..20),
        cut in 0usize..20,
        gone in 0usize..20,
    ) {
        let mut term = 1;
        let mut terms: Vec<u64> = steps.into_iter().map(|step| { term += step; term }).collect();
        let (gone, cut) = (gone.min(terms.len()), cut.min(terms.len()));
        let mut log = outline(&terms, gone);
        if cut >= gone {
            terms.truncate(cut);
            log.take_back(cut as u64);
        }
        prop_assert_eq!(log.last().position, terms.len() as u64);
        for position in 0..=terms.len() + 1 {
            let term = if position == 0 { Some(0) } else { terms.get(position - 1).copied() };
            let expected = term.filter(|_| position >= gone).map(|term| place(term, position as u64));
            prop_assert_eq!(log.at(position as u64), expected, "at {}", position);
        }
    }

    /// Two logs with a common beginning, which went on under different leaders.
    #[test]
    fn two_logs_find_the_place_where_they_part(
        same in proptest::collection::vec(1u64..5, 0..8),
        one in proptest::collection::vec(0u64..3, 0..6),
        other in proptest::collection::vec(0u64..3, 0..6),
        gone in 0usize..8,
    ) {
        let mut same = same;
        same.sort_unstable();
        let mut rest = [one, other].map(|mut terms| { terms.sort_unstable(); terms });
        // Terms from 5 on: of one log the odd ones, of the other one the even ones.
        for (n, terms) in rest.iter_mut().enumerate() {
            terms.iter_mut().for_each(|term| *term = 5 + 2 * *term + n as u64);
        }
        let gone = gone.min(same.len());
        let [one, other] = rest.map(|rest| [same.clone(), rest].concat());
        let (one, other) = (outline(&one, gone), outline(&other, 0));
        prop_assert_eq!(one.common(&other.ends()).map(|place| place.position), Some(same.len() as u64));
    }
}
