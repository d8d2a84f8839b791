//! All that can happen to a few nodes which pass one daemon around, each with the real machine.
//!
//! A request that was sent once can arrive at any time and again and again, or never. Its answer reaches who still waits for it, or gets
//! lost. An image is the number of steps that it has.

use std::collections::{BTreeMap, BTreeSet};

use net_proto::exchange::BlobId;
use net_proto::handover::{Answer, Deed, Effect, Failure, Handover, Question, Standing};
use net_proto::identity::EntityId;
use net_proto::time::Instant;

/// No time passes, and whatever has a deadline may reach it next.
const NOW: Instant = Instant::FAR;

/// How often each thing may happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Budget {
    moves: u8,
    steps: u8,
    crashes: u8,
    /// Crashes in which a node loses its memory.
    wipes: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Body {
    /// With the epoch of the source.
    Offer(u64),
    Image(u8),
    Own(Deed),
    Cancel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Message {
    from: usize,
    /// Of who asks: an answer belongs to its call, and reaches no later life.
    life: u8,
    to: usize,
    attempt: u64,
    body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    machine: Handover,
    life: u8,
    /// These three survive a crash.
    memory: u64,
    title: Option<(Deed, Standing)>,
    image: Option<u8>,
    ready: Option<u8>,
    /// On its way to the disk.
    storing: Option<(Deed, Standing)>,
    /// The question for whose answer it waits.
    asked: Option<Message>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    nodes: Vec<Node>,
    sent: BTreeSet<Message>,
    /// Steps that were committed, wherever.
    steps: u8,
    left: Budget,
}

fn id(node: usize) -> EntityId {
    EntityId([node as u8; 32])
}

fn root(image: u8) -> BlobId {
    BlobId([image; 32])
}

impl Node {
    fn start(life: u8, memory: u64, title: Option<(Deed, Standing)>, image: Option<u8>) -> Self {
        let machine = Handover::new(memory, title);
        Self { machine, life, memory, title, image, ready: None, storing: None, asked: None }
    }
}

impl World {
    /// The world after something has happened at a node, and it has done what its machine wants.
    fn after(&self, at: usize, happens: impl FnOnce(&mut Self)) -> Self {
        let mut world = self.clone();
        happens(&mut world);
        world.drive(at);
        world
    }

    fn drive(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        while let Some(effect) = node.machine.poll_effect() {
            match effect {
                Effect::Ask(to, attempt, question) => {
                    // The question may come before what is to be stored.
                    let mut later = node.machine.clone();
                    if let Some(Effect::Give(deed)) = later.poll_effect() {
                        node.storing = Some((deed, Standing::Given));
                    }
                    let body = match (question, node.storing) {
                        (Question::Offer, _) => Body::Offer(node.title.expect("it owns it").0.epoch),
                        (Question::Image, _) => Body::Image(node.image.expect("it has the image")),
                        (Question::Own, Some((deed, _))) => Body::Own(deed),
                        (Question::Own, _) => Body::Own(node.title.expect("it gave it").0),
                    };
                    let message = Message { from: at, life: node.life, to: to.0[0].into(), attempt, body };
                    node.asked = Some(message);
                    self.sent.insert(message);
                }
                Effect::Cancel(to, attempt) => {
                    node.asked = None;
                    self.sent.insert(Message {
                        from: at,
                        life: node.life,
                        to: to.0[0].into(),
                        attempt,
                        body: Body::Cancel,
                    });
                }
                Effect::Give(deed) => node.storing = Some((deed, Standing::Given)),
                Effect::Take(deed) => node.storing = Some((deed, Standing::Here)),
                Effect::Release => {
                    (node.title, node.image) = (node.title.map(|(deed, _)| (deed, Standing::Gone)), None);
                    node.asked = None;
                }
                Effect::Start | Effect::Discard => node.ready = None,
                Effect::Freeze | Effect::Thaw | Effect::Progress(_) | Effect::Failed(..) => {}
            }
        }
    }

    fn deliver(&mut self, Message { from, to, attempt, body, .. }: Message) -> Option<Answer> {
        let (node, from) = (&mut self.nodes[to], id(from));
        let answer = match body {
            Body::Offer(epoch) => Some(node.machine.handle_offer(NOW, from, attempt, epoch)),
            Body::Own(deed) => node.machine.handle_own(NOW, from, attempt, deed),
            Body::Image(image) => Some(match node.machine.handle_image(NOW, from, attempt) {
                Ok(()) => {
                    node.ready = Some(image);
                    node.machine.handle_ready(root(image));
                    Answer::Ready(root(image))
                }
                Err(why) => Answer::Refused(why),
            }),
            Body::Cancel => {
                node.machine.handle_withdrawn(from, attempt);
                None
            }
        };
        self.drive(to);
        answer
    }

    /// All that can happen next, and whether one may count on it: not on a request that nobody waits for.
    fn next(&self) -> Vec<(Self, bool)> {
        let mut all = Vec::new();
        for message in &self.sent {
            let mut world = self.clone();
            let (answer, from) = (world.deliver(*message), message.from);
            // Even the answer to an earlier question of the same attempt may be taken for that to the last one.
            let waits = self.nodes[from].asked.is_some_and(|asked| {
                (asked.life, asked.to, asked.attempt) == (message.life, message.to, message.attempt)
            });
            let is_fresh = self.nodes[from].asked == Some(*message);
            if let Some(answer) = answer.filter(|_| waits) {
                let heard = world.after(from, |world| {
                    world.nodes[from].asked = None;
                    world.nodes[from].machine.handle_answer(NOW, id(message.to), message.attempt, answer);
                });
                all.push((heard, is_fresh));
            }
            all.push((world, is_fresh));
        }
        for (at, node) in self.nodes.iter().enumerate() {
            let mut with = |happens: &dyn Fn(&mut Self)| all.push((self.after(at, happens), true));
            if let Some(asked) = node.asked {
                with(&|world| {
                    world.nodes[at].asked = None;
                    world.nodes[at].machine.handle_silence(NOW, asked.attempt, Failure::Unreachable);
                });
            }
            if let Some((_, standing)) = node.storing {
                with(&|world| {
                    let node = &mut world.nodes[at];
                    node.image = if standing == Standing::Here { node.ready } else { node.image };
                    node.title = node.storing.take();
                    node.machine.handle_stored();
                });
            }
            with(&|world| world.nodes[at].machine.handle_timeout(NOW));
            with(&|world| world.nodes[at].machine.handle_cancel());
            if let Some(image) = node.image {
                with(&|world| world.nodes[at].machine.handle_frozen(NOW, root(image)));
            }
            if node.machine.may_run() && self.left.steps > 0 {
                with(&|world| {
                    (world.steps, world.left.steps) = (self.steps + 1, self.left.steps - 1);
                    world.nodes[at].image = Some(world.steps);
                });
            }
            for to in (0..self.nodes.len()).filter(|to| *to != at && self.left.moves > 0) {
                with(&|world| {
                    world.left.moves -= u8::from(world.nodes[at].machine.handle_move(id(to)).is_ok())
                });
            }
            if self.left.crashes > 0 {
                with(&|world| {
                    world.left.crashes -= 1;
                    world.nodes[at] = Node::start(node.life + 1, node.memory, node.title, node.image);
                });
            }
            if self.left.wipes > 0 {
                with(&|world| {
                    world.left.wipes -= 1;
                    world.nodes[at] = Node::start(node.life + 1, node.memory + 1, None, None);
                });
            }
        }
        all
    }

    fn wrong(&self) -> Option<&'static str> {
        let mut running = self.nodes.iter().filter(|node| node.machine.may_run());
        match (running.next(), running.next()) {
            (Some(_), Some(_)) => Some("two copies run"),
            (Some(node), _) if node.image != Some(self.steps) => Some("a step is lost"),
            _ => None,
        }
    }

    /// Whether the daemon runs, and nobody waits for anything.
    fn is_settled(&self) -> bool {
        let runs = |node: &&Node| node.machine.clone().handle_move(id(0)).is_ok();
        let away = self.nodes.iter().filter(|node| node.machine.is_away()).count();
        (self.nodes.iter().filter(runs).count(), away) == (1, self.nodes.len() - 1)
    }
}

/// Goes through all states. `Ok`: how many there are. In none do two copies run, or one without all steps; and unless a memory was lost,
/// each leads to one in which the daemon runs and all is over, without another move or crash.
fn explore(nodes: usize, left: Budget) -> Result<usize, &'static str> {
    let born = Deed { epoch: 1, owner: id(0), memory: 0, root: root(0) };
    let mut nodes: Vec<_> = (0..nodes).map(|_| Node::start(0, 0, None, None)).collect();
    nodes[0] = Node::start(0, 0, Some((born, Standing::Here)), Some(0));
    let first = World { nodes, sent: BTreeSet::new(), steps: 0, left };
    let (mut seen, mut open) = (BTreeMap::from([(first.clone(), 0)]), Vec::from([(first, 0)]));
    let mut before: Vec<Vec<usize>> = Vec::from([Vec::new()]);
    let mut good = Vec::new();
    while let Some((world, number)) = open.pop() {
        world.wrong().map_or(Ok(()), Err)?;
        if world.is_settled() || world.left.wipes < left.wipes {
            good.push(number);
        }
        for (next, is_sure) in world.next().into_iter().filter(|(next, _)| *next != world) {
            let is_free = is_sure && next.left == world.left;
            let other = *seen.entry(next).or_insert_with_key(|next| {
                open.push((next.clone(), before.len()));
                before.push(Vec::new());
                before.len() - 1
            });
            before[other].extend(is_free.then_some(number));
        }
    }
    let mut reached: BTreeSet<usize> = good.iter().copied().collect();
    while let Some(number) = good.pop() {
        good.extend(before[number].iter().filter(|earlier| reached.insert(**earlier)));
    }
    if reached.len() == seen.len() { Ok(seen.len()) } else { Err("it is stuck") }
}

/// Nodes, and what may happen to them: each single and each double fault at each point of a move there and back, and of one further on.
const WORLDS: [(usize, Budget); 4] = [
    (2, Budget { moves: 2, steps: 1, crashes: 2, wipes: 0 }),
    (3, Budget { moves: 2, steps: 0, crashes: 0, wipes: 1 }),
    (2, Budget { moves: 3, steps: 1, crashes: 1, wipes: 0 }),
    (3, Budget { moves: 2, steps: 0, crashes: 2, wipes: 0 }),
];

// Where bugs are planted, one test calls the other.
#[cfg_attr(not(feature = "planted"), test)]
fn one_copy_runs_with_all_steps_whatever_happens() {
    for (nodes, budget) in WORLDS {
        let states = explore(nodes, budget).unwrap_or_else(|why| panic!("{why}: {nodes} nodes, {budget:?}"));
        println!("{nodes} nodes, {budget:?}: {states} states");
        assert!(states > 1_000, "{states}");
    }
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_found() {
    use net_proto::planted::{ALL, Bug, choose};

    one_copy_runs_with_all_steps_whatever_happens();
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_moves()) {
        choose(*bug);
        let found = WORLDS.into_iter().find_map(|(nodes, budget)| explore(nodes, budget).err());
        choose(Bug::None);
        println!("{name}: {found:?}");
        assert!(found.is_some(), "{name}");
    }
}
