//! All that can happen, within small budgets, to a few nodes which pass one daemon around, each with the real machine.
//!
//! A request that was sent once can arrive at any time and again and again, or never. Its answer reaches who still waits for it, or gets
//! lost. An image is the number of steps that it has.
//!
//! An operator may force at any moment, with or without a reason, and knows only what the node knows that it forces. A force may be shown
//! to anybody, however late.

use std::collections::{BTreeMap, BTreeSet};

use net_proto::exchange::BlobId;
use net_proto::handover::{Answer, Deed, Effect, Failure, Handover, Question, Standing, reign};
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
    forces: u8,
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
    /// The image that was committed last in each reign.
    newest: BTreeMap<u32, u8>,
    /// Those that were signed, and whether the node that they name has taken them: before that no other sees them.
    forces: BTreeMap<Deed, bool>,
    /// A memory was lost, and no force has come since.
    may_be_lost: bool,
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

    fn reign(&self) -> u32 {
        self.title.map_or(0, |(deed, _)| reign(deed.epoch))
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
                Effect::Yield(force) => (node.title, node.image) = (Some((force, Standing::Gone)), None),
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

    /// The node that a force names has stored it, with this image.
    fn begin_reign(&mut self, force: Deed, image: u8) {
        self.forces.insert(force, true);
        self.newest.insert(reign(force.epoch), image);
        self.may_be_lost = false;
    }

    /// All that forces can do at a node next. One may count on being shown a force while somebody has the daemon by it.
    fn next_by_force(&self, at: usize) -> Vec<(Self, bool)> {
        let (node, mut all) = (&self.nodes[at], Vec::new());
        // A node that knows nothing of the daemon notes nothing.
        let knows = node.title.is_some() || !node.machine.is_away();
        for (force, _) in
            self.forces.iter().filter(|(force, is_taken)| knows && (**is_taken || force.owner == id(at)))
        {
            let shown = self.after(at, |world| {
                let node = &mut world.nodes[at];
                if node.machine.handle_force(id(at), *force).is_none() && node.storing.is_none() {
                    node.ready = node.image;
                }
            });
            let has = |node: &Node| {
                node.reign() == reign(force.epoch) && node.title.is_some_and(|(_, is)| is != Standing::Gone)
            };
            all.push((shown, self.nodes.iter().any(has)));
        }
        if self.left.forces == 0 {
            return all;
        }
        let over = node.title.map_or(1, |(deed, _)| deed.epoch);
        let forced = |root| Deed::forced(over, id(at), node.memory, root).expect("there are few");
        let mut world = self.clone();
        world.left.forces -= 1;
        if let Some((given, Standing::Given)) = node.title {
            // Back to who still has the image.
            world.forces.entry(forced(given.root)).or_insert(false);
            all.push((world, true));
        } else if node.machine.is_away() {
            // From an image that somebody kept.
            let force = forced(root(0));
            world.nodes[at] = Node::start(node.life + 1, node.memory, Some((force, Standing::Here)), Some(0));
            world.begin_reign(force, 0);
            all.push((world, true));
        }
        all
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
            all.extend(self.next_by_force(at));
            let mut with = |happens: &dyn Fn(&mut Self)| all.push((self.after(at, happens), true));
            if let Some(asked) = node.asked {
                with(&|world| {
                    world.nodes[at].asked = None;
                    world.nodes[at].machine.handle_silence(NOW, asked.attempt, Failure::Unreachable);
                });
            }
            if let Some((deed, standing)) = node.storing {
                with(&|world| {
                    let node = &mut world.nodes[at];
                    node.image = if standing == Standing::Here { node.ready } else { node.image };
                    node.title = node.storing.take();
                    node.machine.handle_stored();
                    if let Some(image) = node.image.filter(|_| deed.moves() == 0) {
                        world.begin_reign(deed, image);
                    }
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
                    world.newest.insert(node.reign(), world.steps);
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
                    (world.left.wipes, world.may_be_lost) = (self.left.wipes - 1, true);
                    world.nodes[at] = Node::start(node.life + 1, node.memory + 1, None, None);
                });
            }
        }
        all
    }

    fn wrong(&self) -> Option<&'static str> {
        let mut reigns = BTreeSet::new();
        for node in self.nodes.iter().filter(|node| node.machine.may_run()) {
            if !reigns.insert(node.reign()) {
                return Some("two copies run");
            }
            if node.image != self.newest.get(&node.reign()).copied() {
                return Some("a step is lost");
            }
        }
        None
    }

    /// Whether the daemon runs, and nobody waits for anything.
    fn is_settled(&self) -> bool {
        let runs = |node: &&Node| node.machine.clone().handle_move(id(0)).is_ok();
        let away = self.nodes.iter().filter(|node| node.machine.is_away()).count();
        (self.nodes.iter().filter(runs).count(), away) == (1, self.nodes.len() - 1)
    }
}

/// Goes through all states. `Ok`: how many there are. In none do two copies of one reign run, or one without all steps of its reign; and
/// unless a memory was lost since the last force, each leads to one in which one copy runs and all is over, without another move, crash or
/// force.
fn explore(nodes: usize, left: Budget) -> Result<usize, &'static str> {
    let born = Deed { epoch: 1, owner: id(0), memory: 0, root: root(0) };
    let mut nodes: Vec<_> = (0..nodes).map(|_| Node::start(0, 0, None, None)).collect();
    nodes[0] = Node::start(0, 0, Some((born, Standing::Here)), Some(0));
    let (sent, newest, forces) = (BTreeSet::new(), BTreeMap::from([(0, 0)]), BTreeMap::new());
    let first = World { nodes, sent, steps: 0, newest, forces, may_be_lost: false, left };
    let (mut seen, mut open) = (BTreeMap::from([(first.clone(), 0)]), Vec::from([(first, 0)]));
    let mut before: Vec<Vec<usize>> = Vec::from([Vec::new()]);
    let mut good = Vec::new();
    while let Some((world, number)) = open.pop() {
        world.wrong().map_or(Ok(()), Err)?;
        if world.is_settled() || world.may_be_lost {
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

/// Nodes, and what may happen to them at each point of a move there and back, and of one further on: up to two crashes, or one wipe.
/// That is not each pair of faults: no world has two wipes, or a wipe and a step, and none of three nodes has a step.
const WORLDS: [(usize, Budget); 4] = [
    (2, Budget { moves: 2, steps: 1, crashes: 2, wipes: 0, forces: 0 }),
    (3, Budget { moves: 2, steps: 0, crashes: 0, wipes: 1, forces: 0 }),
    (2, Budget { moves: 3, steps: 1, crashes: 1, wipes: 0, forces: 0 }),
    (3, Budget { moves: 2, steps: 0, crashes: 2, wipes: 0, forces: 0 }),
];
/// A force before, in and after a move; one between two moves; and two that do not know of each other. Only the second world has both a
/// wipe and a crash, with two nodes and no step.
const FORCED: [(usize, Budget); 4] = [
    (2, Budget { moves: 1, steps: 1, crashes: 2, wipes: 0, forces: 1 }),
    (2, Budget { moves: 1, steps: 0, crashes: 1, wipes: 1, forces: 1 }),
    (2, Budget { moves: 2, steps: 0, crashes: 0, wipes: 0, forces: 1 }),
    (3, Budget { moves: 1, steps: 0, crashes: 0, wipes: 0, forces: 2 }),
];

// Where bugs are planted, one test calls the other.
#[cfg_attr(not(feature = "planted"), test)]
fn one_copy_runs_with_all_steps_within_each_budget() {
    for (nodes, budget) in WORLDS {
        let states = explore(nodes, budget).unwrap_or_else(|why| panic!("{why}: {nodes} nodes, {budget:?}"));
        println!("{nodes} nodes, {budget:?}: {states} states");
        assert!(states > 1_000, "{states}");
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn after_a_force_one_copy_is_left_within_each_budget() {
    for (nodes, budget) in FORCED {
        let states = explore(nodes, budget).unwrap_or_else(|why| panic!("{why}: {nodes} nodes, {budget:?}"));
        println!("{nodes} nodes, {budget:?}: {states} states");
        assert!(states > 200, "{states}");
    }
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_found() {
    use net_proto::planted::{ALL, Bug, choose};

    one_copy_runs_with_all_steps_within_each_budget();
    after_a_force_one_copy_is_left_within_each_budget();
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_moves() && !bug.of_placement()) {
        choose(*bug);
        let worlds = if matches!(bug, Bug::ForcedTwice | Bug::ForceUnheard) { FORCED } else { WORLDS };
        let found = worlds.into_iter().find_map(|(nodes, budget)| explore(nodes, budget).err());
        choose(Bug::None);
        println!("{name}: {found:?}");
        assert!(found.is_some(), "{name}");
    }
}
