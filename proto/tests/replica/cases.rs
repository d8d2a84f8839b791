//! Where the [search](super::exhaust) through every order of events begins, and its limits. `docs/protocol/replica.md` has the numbers of
//! states.

use net_proto::replica::In;
use net_proto::time::Instant;

use super::exhaust::Fault::{self, Crash, Cut, Doubt, Wipe};
use super::exhaust::Sight::{
    self, Answered, Committed, Elected, FrameLost, OtherVoters, Replaced, Rivals, TwoLead, WriteLost,
};
use super::exhaust::{Case, Limits};
use super::node::id;
use super::orders::{State, Step};
use super::stories::{at_rest, with_a_record, with_an_untold_commit, with_two_ends, without_a_leader};

const ANY: &[Fault] = &[Crash, Cut, Doubt, Wipe];
/// What becomes of a leader that others replace.
const OUSTED: &[Sight] = &[Elected, TwoLead, Replaced, Committed];

const fn limits(timers: [u8; 3], records: u8, faults: u8, kinds: &'static [Fault]) -> Limits {
    Limits { timers, records, reads: [0; 3], faults, kinds }
}

const fn reading(reads: [u8; 3], limits: Limits) -> Limits {
    Limits { reads, ..limits }
}

fn case(name: &'static str, start: State, limits: Limits, sights: &'static [Sight]) -> Case {
    Case { name, start, limits, sights }
}

/// Those that take seconds together.
pub fn small() -> Vec<Case> {
    vec![
        case("election", without_a_leader(), limits([1, 0, 0], 0, 1, ANY), &[Elected, WriteLost, FrameLost]),
        case("two elections", without_a_leader(), limits([1, 0, 1], 0, 0, &[]), &[Rivals, TwoLead, Replaced]),
        case("rivals", standing(&[0, 2]), limits([0; 3], 0, 2, &[Crash, Cut]), &[Rivals, Elected, WriteLost]),
        case("record", with_a_record(), limits([0, 1, 0], 0, 1, ANY), &[Replaced, FrameLost, OtherVoters]),
        case("two crashes", with_a_record(), limits([0, 1, 0], 0, 2, &[Crash]), OUSTED),
        case("doubted", doubted(), limits([0, 1, 0], 0, 0, &[]), OUSTED),
        case("two ends", with_two_ends(), limits([0, 0, 1], 0, 1, &[Crash]), OUSTED),
        case("hand-over", handing_over(), limits([0; 3], 0, 1, &[Crash, Cut, Doubt]), &[Elected, TwoLead]),
        case(
            "leader leaves",
            demoting(&[0]),
            limits([0, 1, 0], 0, 1, &[Crash, Cut]),
            &[OtherVoters, Replaced],
        ),
        case("one voter stays", demoting(&[1, 2]), limits([0; 3], 1, 1, &[Crash]), &[OtherVoters, WriteLost]),
        case(
            "old leader reads",
            passed_over(),
            reading([2, 0, 0], limits([0; 3], 0, 0, &[])),
            &[Answered, TwoLead],
        ),
        case(
            "new leader reads",
            succeeded(),
            reading([0, 1, 0], limits([0; 3], 0, 0, &[])),
            &[Answered, Elected],
        ),
        case(
            "follower reads",
            at_rest(),
            reading([0, 0, 2], limits([0; 3], 1, 1, &[Crash, Cut])),
            &[Answered, Committed, FrameLost],
        ),
    ]
}

/// Those that take longer.
pub fn large() -> Vec<Case> {
    vec![
        case(
            "second candidate",
            standing(&[0]),
            limits([0, 0, 1], 0, 1, &[Crash]),
            &[Rivals, TwoLead, WriteLost],
        ),
        case("two faults", with_a_record(), limits([0, 1, 0], 0, 2, &[Crash, Cut]), OUSTED),
        case("doubted, a fault", doubted(), limits([0, 1, 0], 0, 1, &[Crash, Cut]), OUSTED),
        case("two ends, two crashes", with_two_ends(), limits([0, 0, 1], 0, 2, &[Crash]), OUSTED),
        case("voter leaves", demoting(&[2]), limits([0, 1, 0], 0, 2, &[Crash, Cut]), &[OtherVoters, TwoLead]),
    ]
}

/// These nodes have asked, and stand for election in the same term. That is not on their disks yet, so nobody has heard of it.
fn standing(nodes: &[usize]) -> State {
    let mut state = without_a_leader();
    nodes.iter().for_each(|node| state.wake(*node));
    while state.links.iter().flatten().any(|link| !link.is_empty()) {
        // Node 1 answers both before they hear each other: else node 2 would give way.
        for (from, to) in [(0, 1), (2, 1), (1, 0), (1, 2), (0, 2), (2, 0)] {
            state.step(Step::Frame(from, to));
        }
    }
    state
}

/// Node 0 leads and has a new record, but the others take it for silent.
fn doubted() -> State {
    let mut state = with_a_record();
    (1..3).for_each(|node| state.feed(node, In::Silent(id(0))));
    state
}

/// Node 0 leads, but the others take it for silent, and node 1 has asked for their votes.
fn passed_over() -> State {
    let mut state = at_rest();
    (1..3).for_each(|node| state.feed(node, In::Silent(id(0))));
    state.wake(1);
    state
}

/// Node 1 has a record of which it has not heard that it is committed, and has asked for the votes.
fn succeeded() -> State {
    let mut state = with_an_untold_commit();
    state.wake(1);
    state
}

/// Node 0 has begun to hand the lead to node 1.
fn handing_over() -> State {
    let mut state = at_rest();
    state.act(0, |replica, out| replica.hand_over(Instant::ZERO, id(1), out).expect("it can lead"));
    state
}

/// Node 0 leads, and has just been told that these nodes are to learn only.
fn demoting(learners: &[usize]) -> State {
    let mut state = at_rest();
    let aim = (0..3).map(|node| (id(node), !learners.contains(&node))).collect();
    state.act(0, |replica, out| replica.set_members(Instant::ZERO, aim, out).expect("it leads"));
    state
}
