//! Orders of events that are rare. Each shows what one rule is for, and ends with nodes that agree.

use net_proto::codec::Wire;
use net_proto::replica::{Frame, In};
use net_proto::time::Instant;

use super::node::id;
use super::orders::{Limits, State, Step};

const NONE: Limits = Limits { timers: 0, records: 0, crashes: 0, wipes: 0, cuts: 0 };

/// Two nodes talk to each other, and some disks work, until something is so or nothing is left to do.
fn talk(state: &mut State, pair: [usize; 2], disks: &[usize], until: impl Fn(&State) -> bool) {
    let [one, other] = pair;
    while !until(state) {
        if let Some(node) = disks.iter().find(|node| !state.nodes[**node].writes.is_empty()) {
            state.step(Step::Synced(*node));
            continue;
        }
        let ways = [(one, other), (other, one)];
        let Some((from, to)) = ways.into_iter().find(|(from, to)| !state.links[*from][*to].is_empty()) else {
            return;
        };
        state.step(Step::Frame(from, to));
    }
}

fn leads(state: &State, node: usize) -> bool {
    state.nodes[node].replica.is_leader()
}

/// A node stands, and only one other hears of it. Whether it leads then.
fn elect(state: &mut State, node: usize, voter: usize, disks: &[usize]) -> bool {
    for _ in 0..9 {
        if !leads(state, node) {
            state.wake(node);
            talk(state, [node, voter], disks, |state| leads(state, node));
        }
    }
    leads(state, node)
}

fn last(state: &State, node: usize) -> u64 {
    state.nodes[node].replica.last().position
}

/// Its disk finishes what it was asked for.
fn sync(state: &mut State, node: usize) {
    talk(state, [node, node], &[node], |_| false);
}

/// Nobody leads, as the leader has just started again.
pub fn without_a_leader() -> State {
    State::new(NONE)
}

/// Nodes 0 and 2 have different records at their last position, and node 0 has just been elected once more.
pub fn with_two_ends() -> State {
    let mut state = State::new(NONE);
    let position = last(&state, 0) + 1;
    // Each leads for a moment, and writes a first record that nobody else gets.
    for node in [0, 2] {
        assert!(elect(&mut state, node, 1, &[node, 1]));
        sync(&mut state, node);
        state.crash(node, false);
        assert_eq!(last(&state, node), position);
    }
    assert!(elect(&mut state, 0, 1, &[0, 1]));
    sync(&mut state, 0);
    state
}

/// A record of an earlier term is on two of three disks, and is replaced all the same.
pub fn what_an_earlier_term_left_may_be_replaced() {
    let mut state = with_two_ends();
    let position = last(&state, 2);
    // The first one gives its record to the one in the middle, but not yet one of its present term.
    talk(&mut state, [0, 1], &[0, 1], |state| state.nodes[1].synced.last() >= position);
    while !state.links[1][0].is_empty() {
        state.step(Step::Frame(1, 0));
    }
    state.crash(0, false);
    assert!(elect(&mut state, 2, 1, &[1, 2]), "its record is newer");
    state.agree();
}

/// A voter forgets its vote in a crash, and votes again.
pub fn a_vote_that_was_not_synced_was_not_given() {
    let mut state = State::new(NONE);
    elect(&mut state, 0, 1, &[0]);
    state.crash(1, false);
    assert!(elect(&mut state, 2, 1, &[1, 2]));
    state.agree();
}

/// Node 0 leads, and all have everything.
pub fn at_rest() -> State {
    let mut state = State::new(NONE);
    assert!(elect(&mut state, 0, 1, &[0, 1]));
    state.agree();
    state
}

/// That leader gets a record.
pub fn with_a_record() -> State {
    let mut state = at_rest();
    state.record(0);
    state
}

/// A follower loses a record in a crash, and helps to elect somebody without it.
pub fn a_record_that_was_not_synced_does_not_count() {
    let mut state = with_a_record();
    talk(&mut state, [0, 1], &[0], |_| false);
    state.crash(1, false);
    state.crash(0, false);
    assert!(elect(&mut state, 1, 2, &[1, 2]));
    state.agree();
}

/// Node 0 has led, and ends with records that nobody else got. Node 1 leads, and has committed fewer in their place.
fn with_a_long_dead_end() -> State {
    let mut state = at_rest();
    (0..5).for_each(|_| state.record(0));
    sync(&mut state, 0);
    state.crash(0, false);
    assert!(elect(&mut state, 1, 2, &[1, 2]));
    talk(&mut state, [1, 2], &[1, 2], |_| false);
    assert!(state.promises.last() == last(&state, 1) && last(&state, 1) < last(&state, 0));
    state
}

/// An old leader comes back just as its successor dies.
pub fn a_longer_log_of_an_earlier_term_is_behind() {
    let mut state = with_a_long_dead_end();
    state.crash(1, false);
    assert!(!elect(&mut state, 0, 2, &[0, 2]));
    state.agree();
}

/// Node 1 hears where the log of this follower ends. Its disk is still reading when their connection ends, so over the next one it asks
/// without records.
fn fork_unanswered(state: &mut State, follower: usize) {
    let fork = state.links[follower][1].pop_back().expect("it says where its log ends");
    let fork = In::Frame { from: id(follower), frame: Frame::decode_exact(&fork).expect("what was sent") };
    state.nodes[1].act(&mut state.promises, |replica, out| replica.handle(Instant::ZERO, fork, out));
}

/// The old leader hears how far its successor has committed before it gets any of those records.
pub fn a_follower_commits_only_what_matches() {
    let mut state = with_a_long_dead_end();
    state.crash(0, false);
    state.step(Step::Frame(1, 0));
    fork_unanswered(&mut state, 0);
    state.crash(0, false);
    state.agree();
    assert!(state.promises.are_in(&state.nodes[0].synced));
}

/// A follower has records that their leader has lost in a crash, and the next leader has others in their place.
pub fn what_matched_one_leader_does_not_match_the_next() {
    let mut state = at_rest();
    (0..5).for_each(|_| state.record(0));
    talk(&mut state, [0, 2], &[2], |_| false);
    state.crash(0, false);
    assert!(last(&state, 2) > last(&state, 0) && elect(&mut state, 1, 0, &[0, 1]));
    (0..2).for_each(|_| state.record(1));
    talk(&mut state, [0, 1], &[0, 1], |_| false);
    // As above, it hears how far that one has committed before it gets any of its records.
    state.reconnect(1, 2);
    state.step(Step::Frame(1, 2));
    fork_unanswered(&mut state, 2);
    state.reconnect(1, 2);
    state.agree();
    assert!(state.promises.are_in(&state.nodes[2].synced));
}

/// A voter loses its files, and with them a record that only one other node has.
pub fn who_lost_its_files_does_not_vote() {
    let mut state = with_a_record();
    talk(&mut state, [0, 1], &[0, 1], |_| false);
    state.crash(1, true);
    state.crash(0, false);
    assert!(!elect(&mut state, 2, 1, &[1, 2]));
    state.agree();
}

/// A record is on two disks, but one of them only learns.
pub fn who_learns_does_not_count() {
    let mut state = at_rest();
    state.aim(&[0, 1, 2, 3].map(|node| (node, node < 3)));
    state.agree();
    assert_eq!(state.nodes[3].replica.members().list.len(), 4);
    state.record(0);
    talk(&mut state, [0, 3], &[0, 3], |_| false);
    state.crash(0, false);
    assert!(elect(&mut state, 1, 2, &[1, 2]));
    state.agree();
}

/// Only one node has the list in which a learner votes, and only that learner has the first record of the next leader.
pub fn who_is_to_vote_stands() {
    let mut state = at_rest();
    state.aim(&[0, 1, 2, 3].map(|node| (node, node < 3)));
    state.agree();
    state.aim(&[0, 1, 2, 3].map(|node| (node, true)));
    let all_vote =
        |state: &State, node: usize| state.nodes[node].replica.members().list.iter().all(|it| it.votes);
    while !all_vote(&state, 0) {
        state.round();
    }
    sync(&mut state, 0);
    state.crash(0, false);
    assert_eq!([0, 1, 2, 3].map(|node| all_vote(&state, node)), [true, false, false, false]);
    assert!(elect(&mut state, 1, 2, &[1, 2]));
    talk(&mut state, [1, 3], &[1, 3], |_| false);
    state.agree_without(1);
    assert!(leads(&state, 3) && all_vote(&state, 3), "it has given itself the vote");
}

/// Whoever is to lead does not come.
pub fn a_hand_over_ends() {
    let mut state = with_a_record();
    state.act(0, |replica, out| replica.hand_over(Instant::ZERO, id(1), out).expect("it can lead"));
    state.wake(0);
    state.record(0);
    state.agree();
}

/// A leader is asked when another one has committed more. The answer to its last CHECK is still on its way.
pub fn an_old_leader_answers_no_read() {
    let mut state = at_rest();
    state.read(0, 1);
    state.step(Step::Frame(0, 1));
    (1..3).for_each(|node| state.feed(node, In::Silent(id(0))));
    assert!(elect(&mut state, 1, 2, &[1, 2]));
    talk(&mut state, [1, 2], &[1, 2], |_| false);
    state.read(0, 2);
    state.step(Step::Frame(1, 0));
    assert!(leads(&state, 0) && state.nodes[0].read.is_some());
    state.agree();
    assert_eq!(state.nodes[0].read, None);
}

/// Node 0 has committed a record with node 1, and has started again before it could say so.
pub fn with_an_untold_commit() -> State {
    let mut state = with_a_record();
    for step in [Step::Synced(0), Step::Frame(0, 1), Step::Synced(1), Step::Frame(1, 0)] {
        state.step(step);
    }
    assert!(state.nodes[1].replica.committed() < state.promises.last());
    state.crash(0, false);
    state
}

/// A majority is in the term of a leader whose first record is on no disk yet.
pub fn a_new_leader_answers_a_read_only_behind_its_first_record() {
    let mut state = with_an_untold_commit();
    assert!(elect(&mut state, 1, 2, &[1, 2]));
    state.read(1, 1);
    talk(&mut state, [1, 2], &[], |_| false);
    state.agree();
    assert_eq!(state.nodes[1].read, None);
}

/// All of them.
pub const ALL: [fn(); 12] = [
    what_matched_one_leader_does_not_match_the_next,
    a_longer_log_of_an_earlier_term_is_behind,
    a_follower_commits_only_what_matches,
    what_an_earlier_term_left_may_be_replaced,
    a_vote_that_was_not_synced_was_not_given,
    a_record_that_was_not_synced_does_not_count,
    who_lost_its_files_does_not_vote,
    who_learns_does_not_count,
    who_is_to_vote_stands,
    a_hand_over_ends,
    an_old_leader_answers_no_read,
    a_new_leader_answers_a_read_only_behind_its_first_record,
];
