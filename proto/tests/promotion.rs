//! All that can happen while a standby is promoted, with the real ledger, scribe and cell. `handover.rs` does the same for moves and forces.
//!
//! The log is what `replica` shows it to be: one order of records for all, and one leader in a term. Nobody tells a leader that its term is
//! over. So what it has written may get into the log however late, or never: that is all that a crash, a pause or a cut can do to it.
//!
//! The state of the daemon is its history: of each step which event it had, and in which term it was made. It says and answers just that.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use net_proto::bus::{Position, ProducerId};
use net_proto::codec::Wire;
use net_proto::daemon::{Cell, Effect, Image, Ran, Source};
use net_proto::identity::EntityId;
use net_proto::standby::{Call, Chunks, Draft, Input, Ledger, Record, Scribe, origin};

const CHANNEL: &str = "total";
/// The one call. In a history it is event 0, and those that were published count from 1.
const CALL: Call = Call { from: EntityId([9; 32]), token: [9; 16], since: 0 };
/// Bytes of a step in a history.
const STEP: usize = 2;

/// What there is to do, and how often something goes wrong.
#[derive(Clone, Copy, Debug)]
struct Budget {
    published: u64,
    is_called: bool,
    /// Of whatever kinds.
    faults: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Election,
    /// A leader never hears what came of its records, and those that the log does not have yet are lost.
    Silence,
    Stop,
    /// The call is made again.
    Repeat,
}

const FAULTS: [Fault; 4] = [Fault::Election, Fault::Silence, Fault::Stop, Fault::Repeat];

#[derive(Clone)]
struct Leader {
    term: u64,
    scribe: Scribe,
    /// With the step that is on its way, if one is; `None` until it has read the ledger.
    image: Option<Image>,
    /// What it has written and the log does not have yet.
    written: VecDeque<Record>,
}

#[derive(Clone)]
struct World {
    ledger: Ledger,
    /// The oldest first. The last one has the newest term.
    leaders: Vec<Leader>,
    /// The highest term in which a take-over has counted.
    fence: u64,
    /// What has counted.
    history: Vec<u8>,
    /// How often the call is in the log. Only inputs need a position, so this is that of the last one.
    calls: u64,
    left: Budget,
    /// Those that have happened, in their order.
    faults: Vec<Fault>,
    wrong: Option<&'static str>,
}

fn node(term: u64) -> EntityId {
    EntityId([term as u8; 32])
}

impl Leader {
    fn claims(term: u64) -> Self {
        let scribe = Scribe::new(term);
        Self { term, written: [scribe.lead(node(term))].into(), scribe, image: None }
    }

    /// After a step with this event, if it runs the daemon and that has not had it.
    fn steps(&self, from: (Source, Position), event: u8) -> Option<Self> {
        let (mut cell, position) = (Cell::new(self.term, self.image.clone()?), from.1.minor);
        let Some(Effect::Restore(ticket, before)) = cell.poll_effect() else { panic!("a cell begins so") };
        cell.handle_restored(0, ticket);
        cell.handle_event(0, from, (), 0).expect("there is room");
        let Effect::Run(ticket, _) = cell.poll_effect()? else { panic!("it has nothing else to do") };
        let step = Bytes::copy_from_slice(&[event, self.term as u8]);
        let state = [&before[..], &step[..]].concat().into();
        let outputs = vec![(CHANNEL.into(), step.clone())];
        cell.handle_ran(0, ticket, Ran { events: 1, outputs, timers: Vec::new(), state });
        let Some(Effect::Commit(_, image)) = cell.poll_effect() else { panic!("a step is committed") };
        let (mut scribe, answer) = (self.scribe.clone(), (event == 0).then_some((position, Ok(step))));
        let written = scribe.commit(Chunks::of(&image), answer).into();
        let image = Some(Image { outbox: VecDeque::new(), ..Image::clone(&image) });
        Some(Self { term: self.term, scribe, image, written })
    }
}

impl World {
    fn after(&self, happens: impl FnOnce(&mut Self)) -> Self {
        let mut world = self.clone();
        happens(&mut world);
        world
    }

    fn after_fault(&self, fault: Fault, happens: impl FnOnce(&mut Self)) -> Option<Self> {
        let mut world = (self.left.faults > 0).then(|| self.after(happens))?;
        world.left.faults -= 1;
        world.faults.push(fault);
        Some(world)
    }

    /// Whether it counts.
    fn append(&mut self, record: Record) -> bool {
        self.ledger.handle_record(self.calls, 0, record).is_ok()
    }

    fn call(&mut self) {
        self.calls += 1;
        assert!(self.append(Record::Input(Input { call: Some(CALL), bytes: Bytes::new() })));
    }

    /// The oldest record of a leader gets into the log. It hears only what came of a take-over and of a commit.
    fn arrive(&mut self, at: usize) {
        let term = self.leaders[at].term;
        let record = self.leaders[at].written.pop_front().expect("it has written one");
        let (leads, commits) =
            (matches!(record, Record::Lead { .. }), matches!(record, Record::Commit { .. }));
        let counts = self.append(record);
        if !leads && !commits {
            return;
        }
        if !counts && at + 1 == self.leaders.len() {
            self.leaders[at] = Leader::claims(term);
        } else if !counts {
            self.leaders.remove(at);
        } else if term < self.fence {
            self.wrong = Some("two leaders are heard");
        } else if leads {
            self.fence = term;
        } else {
            self.wrong = self.judge_commit().err();
        }
    }

    fn judge_commit(&mut self) -> Result<(), &'static str> {
        let state = self.ledger.image().ok_or("the image is torn")?.state;
        let step =
            state.strip_prefix(&self.history[..]).filter(|new| new.len() == STEP).ok_or("a step is lost")?;
        if self.history.chunks(STEP).any(|earlier| earlier[0] == step[0]) {
            return Err("an event counts twice");
        }
        self.history.extend_from_slice(step);
        let mut said = Vec::new();
        for (first, run) in self.ledger.outputs(CHANNEL, 0, ProducerId(7)) {
            said.extend((first..).zip(run.events()).map(|(at, event)| (at, event.seq, event.body.to_vec())));
        }
        let steps = (1_u64..).zip(self.history.chunks(STEP));
        if !said.into_iter().eq(steps.map(|(number, step)| (number, number, step.to_vec()))) {
            return Err("what is heard is not what it did");
        }
        let answer = self.ledger.answer(&CALL).map(|answer| answer.as_deref().ok());
        let called = self.history.chunks(STEP).find(|step| step[0] == 0);
        if answer == called.map(Some) { Ok(()) } else { Err("the answer is not that of the step") }
    }

    /// All that a leader can do next.
    fn next_of(&self, at: usize) -> Vec<Self> {
        let leader = &self.leaders[at];
        if !leader.written.is_empty() {
            return vec![self.after(|world| world.arrive(at))];
        }
        let Some(image) = &leader.image else {
            // Others may have taken over and made steps by now.
            return vec![self.after(|world| {
                let leader = &mut world.leaders[at];
                leader.image = Some(leader.scribe.resume(&self.ledger, &Image::default()));
            })];
        };
        let plant = Source { by: EntityId([8; 32]), name: "plant".into(), part: "plant".into() };
        let next = image.cursors.get(&plant).map_or(0, |had| had.minor) + 1;
        let published = (next <= self.left.published).then(|| ((plant, Position::new(1, next)), next as u8));
        let inputs = self.ledger.inputs(0).map(|(position, _)| (origin(position), 0));
        let steps = published.into_iter().chain(inputs).filter_map(|(from, event)| leader.steps(from, event));
        steps.map(|next| self.after(|world| world.leaders[at] = next)).collect()
    }

    /// All that can happen next, and whether one may count on it: not on a fault, nor on a leader whose term is over.
    fn next(&self) -> Vec<(Self, bool)> {
        let (mut all, mut faults, newest) = (Vec::new(), Vec::new(), self.leaders.len() - 1);
        for (at, leader) in self.leaders.iter().enumerate() {
            all.extend(self.next_of(at).into_iter().map(|world| (world, at == newest)));
            if !leader.written.is_empty() {
                faults.push(
                    self.after_fault(Fault::Silence, |world| world.leaders[at] = Leader::claims(leader.term)),
                );
            }
        }
        faults.push(self.after_fault(Fault::Election, |world| {
            world.leaders.push(Leader::claims(self.leaders[newest].term + 1))
        }));
        if self.ledger.is_stopped() {
            all.push((self.after(|world| assert!(world.append(Record::Start))), true));
        } else {
            faults.push(self.after_fault(Fault::Stop, |world| assert!(world.append(Record::Stop))));
            if self.calls > 0 {
                faults.push(self.after_fault(Fault::Repeat, Self::call));
            } else if self.left.is_called {
                all.push((self.after(Self::call), true));
            }
        }
        all.extend(faults.into_iter().flatten().map(|world| (world, false)));
        all
    }

    fn is_done(&self) -> bool {
        (self.history.len() / STEP) as u64 == self.left.published + u64::from(self.left.is_called)
    }

    /// Tells it from all others. What a scribe knows follows from its image, and the history from the ledger.
    fn key(&self) -> [u8; 32] {
        let leaders: Vec<_> = self
            .leaders
            .iter()
            .map(|it| (it.term, it.image.as_ref().map(Wire::to_vec), &it.written))
            .collect();
        // Which faults it were matters only while another may follow.
        let last = self.faults.last().filter(|_| self.left.faults > 0).map(|fault| *fault as u8);
        let all = (&self.ledger, leaders, self.fence, self.calls, self.left.faults, last);
        *blake3::hash(&postcard::to_vec(&all).expect("it can be encoded")).as_bytes()
    }
}

/// Goes through all states: nothing ends it early but a defect. `Ok`: how many there are. In none is a leader heard behind a later one, or a step lost, doubled, or not what
/// others hear; and from each the newest leader alone gets all done.
fn explore(left: Budget) -> Result<usize, &'static str> {
    let (ledger, leaders) = (Ledger::default(), vec![Leader::claims(1)]);
    let mut first = World {
        ledger,
        leaders,
        fence: 0,
        history: Vec::new(),
        calls: 0,
        left,
        faults: Vec::new(),
        wrong: None,
    };
    let (publishes, title) = (vec![CHANNEL.into()], Bytes::new());
    let draft = Draft { patron: node(1), digest: [0; 32], publishes, title, is_spawned: true };
    assert!(first.append(Record::Joined { node: node(1), zone: String::new(), kind: "Total".into() }));
    assert!(first.append(Record::Terms(draft)));
    let mut seen = BTreeMap::from([(first.key(), 0)]);
    let (mut open, mut good) = (vec![(first, 0)], Vec::<usize>::new());
    let mut before: Vec<Vec<usize>> = vec![Vec::new()];
    let mut met = BTreeSet::new();
    while let Some((world, number)) = open.pop() {
        good.extend(world.is_done().then_some(number));
        for (next, is_sure) in world.next() {
            next.wrong.map_or(Ok(()), Err)?;
            if let [.., first, second] = next.faults[..]
                && next.left.faults < world.left.faults
            {
                met.insert((first, second, world.history.len() / STEP));
            }
            let other = *seen.entry(next.key()).or_insert_with(|| {
                open.push((next, before.len()));
                before.push(Vec::new());
                before.len() - 1
            });
            before[other].extend(is_sure.then_some(number));
        }
    }
    let mut reached: BTreeSet<usize> = good.iter().copied().collect();
    while let Some(number) = good.pop() {
        good.extend(before[number].iter().filter(|earlier| reached.insert(**earlier)));
    }
    if reached.len() < seen.len() {
        return Err("it is stuck");
    }
    assert_all_was_met(&met, left);
    Ok(seen.len())
}

/// Each fault has come behind each one, before and behind each step.
fn assert_all_was_met(met: &BTreeSet<(Fault, Fault, usize)>, budget: Budget) {
    let kinds = || FAULTS.into_iter().filter(|fault| budget.is_called || *fault != Fault::Repeat);
    for (first, second) in kinds().flat_map(|first| kinds().map(move |second| (first, second))) {
        // Behind the last step only a new leader has a record of which it could hear nothing.
        let is_idle = second == Fault::Silence && first != Fault::Election;
        for steps in 0..=budget.published as usize + usize::from(budget.is_called) - usize::from(is_idle) {
            assert!(
                met.contains(&(first, second, steps)),
                "never {first:?}, {second:?} at {steps}: {budget:?}"
            );
        }
    }
}

/// Each single and each double fault, before and behind each record of two steps.
const WORLDS: [Budget; 2] = [
    Budget { published: 2, is_called: false, faults: 2 },
    Budget { published: 1, is_called: true, faults: 2 },
];

// Where bugs are planted, one test calls the other.
#[cfg_attr(not(feature = "planted"), test)]
fn one_leader_is_heard_and_no_step_is_lost_whatever_happens() {
    for budget in WORLDS {
        let states = explore(budget).unwrap_or_else(|why| panic!("{why}: {budget:?}"));
        println!("{budget:?}: {states} states");
        assert!(states > 1_000, "{states}");
    }
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_found() {
    use net_proto::planted::{ALL, Bug, choose};

    one_leader_is_heard_and_no_step_is_lost_whatever_happens();
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_promotion()) {
        choose(*bug);
        let found = WORLDS.into_iter().find_map(|budget| explore(budget).err());
        choose(Bug::None);
        println!("{name}: {found:?}");
        assert!(found.is_some(), "{name}");
    }
}
