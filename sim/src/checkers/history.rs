//! Histories of operations, and whether a model allows them.
//!
//! [`Log::check`] takes linear time and fits logs, whose order is known from the offsets. A search
//! ([`linearizable`]) fits anything with a sequential model, for small histories: it tries orders that
//! respect real time (Wing and Gong, 1993) and remembers the (done, state) pairs that led nowhere
//! (Lowe, 2017).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use net_proto::time::Duration;

/// Most operations that the search takes: one bit each.
pub const MOST: usize = 128;

/// One operation of a client, from call to return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op<I, O> {
    /// Who called.
    pub client: u32,
    /// When it was called.
    pub call: Duration,
    /// When it returned; `None`: it never did, and may have happened or not.
    pub ret: Option<Duration>,
    /// What was asked.
    pub input: I,
    /// What was answered; without an answer nothing is known.
    pub output: Option<O>,
}

/// A history that grows while a run goes on.
#[derive(Clone, Debug)]
pub struct History<I, O> {
    /// The operations, in order of their calls.
    pub ops: Vec<Op<I, O>>,
}

impl<I, O> Default for History<I, O> {
    fn default() -> Self {
        Self { ops: Vec::new() }
    }
}

impl<I, O> History<I, O> {
    /// An operation begins; the number is for [`History::done`].
    pub fn call(&mut self, client: u32, at: Duration, input: I) -> usize {
        self.ops.push(Op { client, call: at, ret: None, input, output: None });
        self.ops.len() - 1
    }

    /// It is answered.
    pub fn done(&mut self, op: usize, at: Duration, output: O) {
        if let Some(op) = self.ops.get_mut(op) {
            (op.ret, op.output) = (Some(at), Some(output));
        }
    }
}

/// What a thing does when operations come one after the other.
pub trait Model {
    /// What it is now.
    type State: Clone + Ord + Debug;
    /// What can be asked.
    type Input: Debug;
    /// What can be answered.
    type Output: Debug + PartialEq;
    /// What it is at first.
    fn start(&self) -> Self::State;
    /// One operation: the next state and the answer.
    fn step(&self, state: &Self::State, input: &Self::Input) -> (Self::State, Self::Output);
}

/// Why a history is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotLinear {
    /// No order of the operations explains all answers.
    #[error(
        "no order explains the answers; the longest attempt has {longest} of {all} operations, then: {stuck}"
    )]
    NoOrder {
        /// Operations in the longest order that works.
        longest: usize,
        /// All operations that returned.
        all: usize,
        /// Those that could have come next.
        stuck: String,
    },
    /// More operations than the search takes.
    #[error("{0} operations, at most {MOST} can be searched")]
    TooLong(usize),
}

/// Searches an order of the operations that respects real time and explains every answer. Returns it.
pub fn linearizable<M: Model>(model: &M, ops: &[Op<M::Input, M::Output>]) -> Result<Vec<usize>, NotLinear> {
    if ops.len() > MOST {
        return Err(NotLinear::TooLong(ops.len()));
    }
    let must: u128 = ops.iter().enumerate().filter(|(_, o)| o.ret.is_some()).map(|(i, _)| 1 << i).sum();
    let mut dead: BTreeSet<(u128, M::State)> = BTreeSet::new();
    let mut order: Vec<usize> = Vec::new();
    let mut states = vec![model.start()];
    let mut done: u128 = 0;
    let mut longest: (usize, Vec<usize>) = (0, Vec::new());
    // What was tried last at each depth.
    let mut next = vec![0];
    loop {
        if done & must == must {
            return Ok(order);
        }
        let state = states.last().expect("a state for each depth").clone();
        // An operation may come next if no other open one returned before it was called.
        let first_return = (0..ops.len()).filter(|i| done >> i & 1 == 0).filter_map(|i| ops[i].ret).min();
        let may = |i: usize| done >> i & 1 == 0 && first_return.is_none_or(|ret| ops[i].call <= ret);
        let from = *next.last().expect("a place for each depth");
        let found = (from..ops.len()).filter(|i| may(*i)).find_map(|i| {
            let (state, output) = model.step(&state, &ops[i].input);
            let fits = ops[i].output.as_ref().is_none_or(|o| *o == output);
            (fits && !dead.contains(&(done | 1 << i, state.clone()))).then_some((i, state))
        });
        if order.len() >= longest.0 && from == 0 {
            longest = (order.len(), (0..ops.len()).filter(|i| may(*i)).collect());
        }
        if let Some((i, state)) = found {
            if let Some(tried) = next.last_mut() {
                *tried = i + 1;
            }
            done |= 1 << i;
            order.push(i);
            states.push(state);
            next.push(0);
            continue;
        }
        dead.insert((done, state));
        next.pop();
        states.pop();
        let Some(last) = order.pop() else {
            let show = |i: &usize| format!("{:?}", ops[*i]);
            let stuck = longest.1.iter().map(show).collect::<Vec<_>>().join("; ");
            return Err(NotLinear::NoOrder { longest: longest.0, all: must.count_ones() as usize, stuck });
        };
        done &= !(1 << last);
    }
}

/// A register: reads answer what was written last. Operations: `Some(v)` writes, `None` reads.
#[derive(Clone, Copy, Debug, Default)]
pub struct Register;

impl Model for Register {
    type State = u64;
    type Input = Option<u64>;
    type Output = u64;
    fn start(&self) -> u64 {
        0
    }
    fn step(&self, state: &u64, input: &Option<u64>) -> (u64, u64) {
        let value = input.unwrap_or(*state);
        (value, value)
    }
}

/// What can be asked of a [`LogModel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogOp {
    /// Appends a value; the answer is its offset.
    Append(u64),
    /// Reads at an offset; the answer is the value, or `u64::MAX` beyond the end.
    Read(u64),
    /// Appends a value (the second) if the log has so many (the first); the answer is how many it had.
    AppendIf(u64, u64),
    /// The answer is how many values the log has.
    Length,
}

/// A log: appends answer offsets, reads answer values.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogModel;

impl Model for LogModel {
    type State = Vec<u64>;
    type Input = LogOp;
    type Output = u64;
    fn start(&self) -> Vec<u64> {
        Vec::new()
    }
    fn step(&self, state: &Vec<u64>, input: &LogOp) -> (Vec<u64>, u64) {
        match input {
            LogOp::AppendIf(length, _) if *length != state.len() as u64 => {
                (state.clone(), state.len() as u64)
            }
            LogOp::Length => (state.clone(), state.len() as u64),
            LogOp::Append(value) | LogOp::AppendIf(_, value) => {
                let mut next = state.clone();
                next.push(*value);
                (next, state.len() as u64)
            }
            LogOp::Read(at) => (state.clone(), state.get(*at as usize).copied().unwrap_or(u64::MAX)),
        }
    }
}

/// What is known of a replicated log: acknowledged appends, and what each replica holds.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// Appends that were acknowledged: value, offset, call, return.
    pub acked: Vec<(u64, u64, Duration, Duration)>,
    /// Appends that were called, and when; the value may appear though nobody acknowledged it.
    pub called: BTreeMap<u64, Duration>,
    /// Of those that had a condition: the only offset at which the value may stand.
    pub conditions: BTreeMap<u64, u64>,
    /// Values whose condition was said not to hold.
    pub refused: BTreeSet<u64>,
    /// Answers that say how many values the log has, refusals among them: that number, call, return.
    pub lengths: Vec<(u64, Duration, Duration)>,
    /// What each replica holds at the end.
    pub replicas: BTreeMap<u32, Vec<u64>>,
}

impl Log {
    /// In linear time (up to sorting): replicas are prefixes of the longest; every acknowledged value
    /// stands once, at its offset, in every replica that is long enough and in the longest; nothing
    /// stands that nobody appended, that was refused, or whose condition did not hold; and of two
    /// operations the one that returned before the other was called comes first in the log. As the log
    /// shows the only order that there can be, that is linearizability.
    pub fn check(&self) -> Result<(), String> {
        let Some((who, longest)) = self.replicas.iter().max_by_key(|(node, log)| (log.len(), **node)) else {
            return if self.acked.is_empty() {
                Ok(())
            } else {
                Err("no replica holds what was acknowledged".into())
            };
        };
        for (node, log) in &self.replicas {
            if let Some(at) = log.iter().zip(longest).position(|(a, b)| a != b) {
                return Err(format!(
                    "replicas {node} and {who} part at offset {at}: {} and {}",
                    log[at], longest[at]
                ));
            }
        }
        let mut at = BTreeMap::new();
        for (offset, value) in longest.iter().enumerate() {
            if let Some(before) = at.insert(*value, offset) {
                return Err(format!("{value} stands at {before} and at {offset}"));
            }
            if !self.called.is_empty() && !self.called.contains_key(value) {
                return Err(format!("{value} at {offset} was never appended"));
            }
            if self.refused.contains(value) {
                return Err(format!("{value} was refused and stands at {offset}"));
            }
            if let Some(only) = self.conditions.get(value).filter(|only| **only != offset as u64) {
                return Err(format!("{value} stands at {offset}, though its condition was {only}"));
            }
        }
        for (value, offset, ..) in &self.acked {
            match at.get(value) {
                None => return Err(format!("{value} was acknowledged at {offset} and is lost")),
                Some(found) if *found as u64 != *offset => {
                    return Err(format!("{value} was acknowledged at {offset} and stands at {found}"));
                }
                Some(_) => {}
            }
        }
        if let Some((length, ..)) = self.lengths.iter().find(|(length, ..)| *length > longest.len() as u64) {
            return Err(format!("the log had {length} values, and has {} now", longest.len()));
        }
        // In the order of the log: no operation may have returned before an earlier one was called. Who was told a length
        // stands before the value with that offset, and those who were told the same stand in the order of their calls.
        let told = self.lengths.iter().map(|(length, call, ret)| (*length, None, *call, *ret));
        let acked = self.acked.iter().map(|(value, offset, call, ret)| (*offset, Some(*value), *call, *ret));
        let called = self.called.iter().filter_map(|(value, call)| {
            at.get(value).map(|offset| (*offset as u64, Some(*value), *call, Duration::MAX))
        });
        let mut order: Vec<_> = told.chain(acked).chain(called).collect();
        order.sort_unstable();
        let name = |offset: u64, value: Option<u64>| {
            value.map_or_else(|| format!("the length {offset}"), |value| value.to_string())
        };
        let mut latest: Option<(u64, Option<u64>, Duration)> = None;
        for (offset, value, call, ret) in order {
            if let Some((earlier, other, called)) = latest
                && ret < called
            {
                let (this, before) = (name(offset, value), name(earlier, other));
                return Err(format!("{this} returned before {before} was called, and stands after it"));
            }
            if latest.is_none_or(|(.., called)| call > called) {
                latest = Some((offset, value, call));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyed::{Domain, Rng};

    const fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    fn op<I, O>(call: u64, ret: u64, input: I, output: O) -> Op<I, O> {
        Op { client: 0, call: ms(call), ret: Some(ms(ret)), input, output: Some(output) }
    }

    #[test]
    fn a_register_that_works_is_found_linear() {
        // The read overlaps the write: old and new value are both fine.
        for read in [0, 1] {
            let ops = [op(0, 10, Some(1), 1), op(5, 6, None, read), op(11, 12, None, 1)];
            assert!(linearizable(&Register, &ops).is_ok(), "{read}");
        }
    }

    #[test]
    fn a_stale_read_is_found() {
        let ops = [op(0, 10, Some(1), 1), op(11, 12, None, 0)];
        let error = linearizable(&Register, &ops).unwrap_err();
        assert!(matches!(error, NotLinear::NoOrder { longest: 1, all: 2, .. }), "{error}");
        // New, then old again: each read alone would be fine.
        let ops = [op(0, 20, Some(1), 1), op(1, 2, None, 1), op(3, 4, None, 0)];
        assert!(linearizable(&Register, &ops).is_err());
    }

    #[test]
    fn an_operation_without_an_answer_may_have_happened_or_not() {
        let lost = |read| {
            let mut ops = vec![op(5, 6, None, read)];
            ops.push(Op { client: 1, call: ms(0), ret: None, input: Some(7), output: None });
            linearizable(&Register, &ops)
        };
        assert!(lost(0).is_ok() && lost(7).is_ok() && lost(8).is_err());
    }

    /// Histories of a register that really was one, made from a random order.
    #[test]
    fn real_histories_pass_and_broken_ones_do_not() {
        let mut caught = 0;
        for seed in 0..300 {
            let mut rng = Rng::new(seed, Domain::Plan, 1);
            let mut value = 0;
            let mut ops: Vec<_> = (0..40)
                .map(|i| {
                    // The point at which it takes effect is i; call and return lie around it.
                    let input = rng.chance(500_000).then(|| rng.below(4));
                    value = input.unwrap_or(value);
                    let at = 100 + i * 10;
                    op(at - rng.below(60), at + rng.below(60), input, value)
                })
                .collect();
            assert!(linearizable(&Register, &ops).is_ok(), "seed {seed}");
            if let Some(read) = ops.iter_mut().rev().find(|o| o.input.is_none()) {
                read.output = Some(9);
                caught += u32::from(linearizable(&Register, &ops).is_err());
            }
        }
        assert_eq!(caught, 300);
    }

    #[test]
    fn logs_by_search() {
        let ops = [
            op(0, 10, LogOp::Append(5), 0),
            op(0, 10, LogOp::Append(6), 1),
            op(11, 12, LogOp::Read(0), 5),
            op(11, 12, LogOp::Read(7), u64::MAX),
        ];
        assert!(linearizable(&LogModel, &ops).is_ok());
        let ops = [op(0, 10, LogOp::Append(5), 0), op(0, 10, LogOp::Append(6), 0)];
        assert!(linearizable(&LogModel, &ops).is_err());
        assert_eq!(linearizable(&LogModel, &vec![ops[0].clone(); 129]), Err(NotLinear::TooLong(129)));
    }

    #[test]
    fn logs_in_linear_time() {
        let good = Log {
            acked: vec![(5, 0, ms(0), ms(10)), (6, 1, ms(5), ms(20)), (7, 2, ms(21), ms(30))],
            called: BTreeMap::from([(5, ms(0)), (6, ms(5)), (7, ms(21)), (8, ms(1))]),
            conditions: BTreeMap::from([(7, 2), (8, 0)]),
            refused: BTreeSet::from([8]),
            lengths: vec![(1, ms(1), ms(12)), (2, ms(22), ms(40)), (3, ms(23), ms(24))],
            replicas: BTreeMap::from([(0, vec![5, 6, 7]), (1, vec![5, 6]), (2, vec![])]),
        };
        assert_eq!(good.check(), Ok(()));
        let broken = |f: fn(&mut Log)| {
            let mut log = good.clone();
            f(&mut log);
            log.check().unwrap_err()
        };
        let part = |log: &mut Log| log.replicas.get_mut(&1).unwrap().push(8);
        assert!(broken(part).contains("part at offset 2"));
        assert!(broken(|l| l.replicas.get_mut(&0).unwrap().truncate(2)).contains("7 was acknowledged"));
        assert!(broken(|l| l.replicas.get_mut(&0).unwrap().push(5)).contains("stands at 0 and at 3"));
        assert!(broken(|l| l.replicas.get_mut(&0).unwrap().push(99)).contains("never appended"));
        assert!(broken(|l| l.acked[0].1 = 1).contains("stands at 0"));
        assert!(broken(|l| (l.acked[0].2, l.acked[1].3) = (ms(40), ms(20))).contains("returned before"));
        assert!(broken(|l| _ = l.refused.insert(6)).contains("6 was refused"));
        assert!(broken(|l| _ = l.conditions.insert(7, 1)).contains("its condition was 1"));
        assert!(broken(|l| l.lengths[2].0 = 4).contains("had 4 values"));
        // A stale answer; one from the future; and new, then old again, where each alone would be fine.
        assert!(broken(|l| l.lengths[1].0 = 1).contains("6 returned before the length 1"));
        assert!(broken(|l| l.lengths[0].0 = 3).contains("the length 3 returned before"));
        assert!(broken(|l| l.lengths[1].1 = ms(25)).contains("the length 3 returned before the length 2"));
        // What nobody acknowledged does not happen before its call either.
        let early = |log: &mut Log| _ = (log.acked.remove(0), log.called.insert(5, ms(21)));
        assert!(broken(early).contains("returned before 5"));
    }

    /// Histories of a log that really was one, in which some operations are moved in time.
    #[test]
    fn the_check_in_linear_time_agrees_with_the_search() {
        let mut broken = 0;
        for seed in 0..500 {
            let mut rng = Rng::new(seed, Domain::Plan, 2);
            let (mut state, mut ops, mut log) = (Vec::new(), Vec::new(), Log::default());
            for value in 0..10 {
                let only = (state.len() as u64).saturating_sub(rng.below(2));
                let input = [LogOp::Append(value), LogOp::AppendIf(only, value), LogOp::Length];
                let input = input[rng.below(3) as usize];
                let (next, length) = LogModel.step(&state, &input);
                let at = 100 + 10 * if rng.chance(100_000) { rng.below(10) } else { value };
                let op = op(at - rng.below(30), at + rng.below(30), input, length);
                let (call, ret) = (op.call, op.ret.unwrap());
                if next == state {
                    log.lengths.push((length, call, ret));
                } else {
                    log.acked.push((value, length, call, ret));
                }
                ops.push(op);
                state = next;
            }
            log.replicas.insert(0, state);
            let found = log.check();
            assert_eq!(found.is_ok(), linearizable(&LogModel, &ops).is_ok(), "seed {seed}: {found:?}");
            broken += u32::from(found.is_err());
        }
        assert!((50..450).contains(&broken), "{broken} were broken");
    }
}
