//! All that can happen, within small budgets, to a few nodes which pass one daemon around, each with the real machine.
//!
//! A request that was sent once can arrive at any time and again and again, or never. Its answer reaches who still waits for it, or gets
//! lost. Any question may be refused, any deadline reached, any move cancelled, and the daemon may stall. None of that is counted. What is
//! counted is a [`Fault`]. An image is the number of steps that it has.
//!
//! An operator may force at any moment, with or without a reason, and knows only what the node knows that it forces. A force, and the chain
//! of each move that was committed, may be shown to anybody, however late.
//!
//! A directory may be restored to what it had at the birth. Then two copies may run, but none ends on the word of the other.
//!
//! Two things keep the search small. What a node does with an input is worked out once, and nodes are known by a number from then on. And a
//! state is left out if the same [`World`] was there with more [`Mail`]: no request has to arrive, so all that can follow was looked at then.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use net_proto::exchange::BlobId;
use net_proto::handover::{
    Answer, Deed, Effect, Failure, Handover, Question, Refusal, Standing, Trail, reign,
};
use net_proto::identity::EntityId;
use net_proto::time::Instant;

/// No time passes, and whatever has a deadline may reach it next.
const NOW: Instant = Instant::FAR;
const MAX_NODES: usize = 3;

/// How often each thing may happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Budget {
    moves: u8,
    steps: u8,
    forces: u8,
    /// Of whatever kinds.
    faults: u8,
    restores: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Crash,
    /// A crash in which a node loses its memory.
    Wipe,
}

const FAULTS: [Fault; 2] = [Fault::Crash, Fault::Wipe];
/// The states of the machine, as the page has them.
const STAGES: [&str; 10] = [
    "running",
    "offering",
    "copying",
    "freezing",
    "frozen",
    "giving",
    "given",
    "away",
    "expecting",
    "taking",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Body {
    /// With the epoch of the source.
    Offer(u64, &'static Trail),
    Image(u8),
    Own(Deed, &'static Trail),
    Cancel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Message {
    from: usize,
    to: usize,
    attempt: u64,
    body: Body,
}

/// What happens at a node. Messages, answers and deeds are there by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Input {
    Request(usize),
    Answer(usize),
    Refusal,
    Silence,
    Stored,
    Timeout,
    Cancel,
    Stall,
    Frozen,
    /// After it the image is this one.
    Step(u8),
    Move(usize),
    Fault(Fault),
    Restore,
    /// An operator starts it by this force, from an image that somebody kept.
    Forced(usize),
    ForceShown(usize),
    ChainShown(usize),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    at: usize,
    /// These four survive a crash.
    memory: u64,
    title: Option<(Deed, Standing)>,
    trail: Trail,
    image: Option<u8>,
    machine: Handover,
    ready: Option<u8>,
    /// On its way to the disk.
    storing: Option<(Deed, Standing)>,
    /// The trail of a deed that it was shown, until that is stored.
    shown: Trail,
    /// The question for whose answer it waits.
    asked: Option<Message>,
}

/// What no node knows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Facts {
    left: Budget,
    /// The last one, while another may follow.
    fault: Option<Fault>,
    /// A memory was lost, and no force has come since that overrules all others.
    may_be_lost: bool,
    /// Steps that were committed, wherever.
    steps: u8,
    /// The image that was committed last in each reign.
    newest: BTreeMap<u32, u8>,
    /// Those that were signed, and whether the node that they name has taken them: before that no other sees them.
    forces: BTreeMap<Deed, bool>,
    /// Titles whose image is needed no more: their owner has given the daemon away, or their target has taken it. `None`: no directory is
    /// restored in this search.
    spent: Option<BTreeSet<(Deed, Standing)>>,
}

/// A state without its requests, in numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    nodes: [usize; MAX_NODES],
    facts: usize,
}

/// The requests that were sent, with two bits for each: that it may arrive, and that its sender has not restarted since. An answer belongs
/// to its call, and reaches no later life. There is room for 512 different ones.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Mail([u128; 8]);

/// What comes of an input.
#[derive(Clone, Copy)]
struct Turn {
    node: usize,
    sent: Mail,
    answer: Option<usize>,
}

/// Gives each value a number.
struct Numbered<T> {
    values: Vec<T>,
    numbers: BTreeMap<T, usize>,
}

struct Model {
    size: usize,
    nodes: Numbered<Node>,
    facts: Numbered<Facts>,
    messages: Numbered<Message>,
    deeds: Numbered<Deed>,
    answers: Vec<Answer>,
    /// Of each node.
    turns: Vec<BTreeMap<Input, Turn>>,
    /// Faults that were tried: with so many forces left, behind which other one, and in which stage.
    met: BTreeSet<(u8, Option<Fault>, Fault, &'static str)>,
    has_chain_ended_a_copy: bool,
}

/// A state that can follow, and whether one may count on it: not on what is counted, nor on a request that nobody waits for.
type Next = (World, Mail, bool);

fn id(node: usize) -> EntityId {
    EntityId([node as u8; 32])
}

fn root(image: u8) -> BlobId {
    BlobId([image; 32])
}

/// So that messages can be copied. There are few.
fn kept(trail: Trail) -> &'static Trail {
    Box::leak(Box::new(trail))
}

impl<T: Clone + Ord> Numbered<T> {
    const fn new() -> Self {
        Self { values: Vec::new(), numbers: BTreeMap::new() }
    }

    fn number(&mut self, value: T) -> usize {
        *self.numbers.entry(value).or_insert_with_key(|value| {
            self.values.push(value.clone());
            self.values.len() - 1
        })
    }
}

impl Mail {
    const fn send(&mut self, message: usize) {
        self.0[message / 64] |= 3 << (message % 64 * 2);
    }

    const fn orphan(&mut self, message: usize) {
        self.0[message / 64] &= !(2 << (message % 64 * 2));
    }

    /// Each request, and whether it can be answered.
    fn requests(&self) -> Vec<(usize, bool)> {
        let mut all = Vec::new();
        for (word, mut bits) in self.0.into_iter().enumerate() {
            while bits != 0 {
                let bit = bits.trailing_zeros() as usize;
                all.push((word * 64 + bit / 2, bits & (2 << bit) != 0));
                bits &= !(3 << bit);
            }
        }
        all
    }

    fn with(mut self, other: &Self) -> Self {
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own |= other);
        self
    }

    fn covers(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(own, other)| other & !own == 0)
    }

    fn weight(&self) -> u32 {
        self.0.iter().map(|bits| bits.count_ones()).sum()
    }
}

impl Node {
    fn start(at: usize, memory: u64, title: Option<(Deed, Standing)>, image: Option<u8>) -> Self {
        let machine = Handover::new(memory, title);
        let (trail, shown) = Default::default();
        Self { at, memory, title, trail, image, machine, ready: None, storing: None, shown, asked: None }
    }

    /// As it is when the daemon is born.
    fn first(at: usize) -> Self {
        let born = (Deed { epoch: 1, owner: id(0), memory: 0, root: root(0) }, Standing::Here);
        Self::start(at, 0, (at == 0).then_some(born), (at == 0).then_some(0))
    }

    /// The trail with which it gives the daemon away by this deed.
    fn trail_with(&self, deed: &Deed) -> Trail {
        self.trail.after(&self.title.expect("it owns it").0, deed)
    }

    fn reign(&self) -> u32 {
        self.title.map_or(0, |(deed, _)| reign(deed.epoch))
    }

    fn stage(&self) -> &'static str {
        match (self.storing, self.asked.map(|asked| asked.body), self.machine.may_run()) {
            (Some((_, Standing::Given)), ..) => "giving",
            (Some(_), ..) => "taking",
            _ if self.machine.is_given() => "given",
            _ if self.machine.is_away() => "away",
            (_, Some(Body::Offer(..)), _) => "offering",
            (_, Some(_), true) => "copying",
            (_, Some(_), false) => "frozen",
            (.., true) if self.machine.poll_timeout().is_some() => "freezing",
            (.., true) => "running",
            (.., false) => "expecting",
        }
    }

    /// Does what the machine wants, and says what it has sent.
    fn drive(&mut self) -> Vec<Message> {
        let (from, mut sent) = (self.at, Vec::new());
        while let Some(effect) = self.machine.poll_effect() {
            match effect {
                Effect::Ask(to, attempt, question) => {
                    // The question may come before what is to be stored.
                    let mut later = self.machine.clone();
                    if let Some(Effect::Give(deed)) = later.poll_effect() {
                        self.storing = Some((deed, Standing::Given));
                    }
                    let trail = kept(self.trail.clone());
                    let body = match (question, self.storing) {
                        (Question::Offer, _) => Body::Offer(self.title.expect("it owns it").0.epoch, trail),
                        (Question::Image, _) => Body::Image(self.image.expect("it has the image")),
                        (Question::Own, Some((deed, _))) => Body::Own(deed, kept(self.trail_with(&deed))),
                        (Question::Own, _) => Body::Own(self.title.expect("it gave it").0, trail),
                    };
                    self.asked = Some(Message { from, to: to.0[0].into(), attempt, body });
                    sent.extend(self.asked);
                }
                Effect::Cancel(to, attempt) => {
                    self.asked = None;
                    sent.push(Message { from, to: to.0[0].into(), attempt, body: Body::Cancel });
                }
                Effect::Give(deed) => self.storing = Some((deed, Standing::Given)),
                Effect::Take(deed) => self.storing = Some((deed, Standing::Here)),
                Effect::Release => {
                    (self.title, self.image) = (self.title.map(|(deed, _)| (deed, Standing::Gone)), None);
                    self.asked = None;
                }
                Effect::Yield(later) => {
                    (self.title, self.image) = (Some((later, Standing::Gone)), None);
                    self.trail = std::mem::take(&mut self.shown);
                }
                Effect::Start | Effect::Discard => self.ready = None,
                Effect::Freeze | Effect::Thaw | Effect::Progress(_) | Effect::Failed(..) => {}
            }
        }
        if self.storing.is_none() {
            self.shown = Trail::default();
        }
        sent
    }

    fn show(&mut self, trail: &Trail) {
        if self.storing.is_none() {
            self.shown = trail.clone();
        }
    }

    fn answer(&mut self, Message { from, attempt, body, .. }: Message) -> Option<Answer> {
        match body {
            Body::Offer(epoch, trail) => {
                Some(self.machine.handle_offer(NOW, id(from), attempt, (epoch, trail)))
            }
            Body::Own(deed, trail) => {
                if let Some((own, _)) = self.title.filter(|(own, _)| trail.has(own)) {
                    let before = self.machine.clone();
                    self.machine.handle_return(own, deed);
                    if self.machine != before {
                        self.shown = self.trail.clone();
                        return Some(Answer::Refused(Refusal::Busy));
                    }
                }
                self.show(trail);
                self.machine.handle_own(NOW, id(from), attempt, (deed, trail), &self.trail)
            }
            Body::Image(image) => Some(match self.machine.handle_image(NOW, id(from), attempt) {
                Ok(()) => {
                    self.ready = Some(image);
                    self.machine.handle_ready(root(image));
                    Answer::Ready(root(image))
                }
                Err(why) => Answer::Refused(why),
            }),
            Body::Cancel => {
                self.machine.handle_withdrawn(id(from), attempt);
                None
            }
        }
    }

    fn hear(&mut self, answer: Option<Answer>) {
        let Some(Message { to, attempt, .. }) = self.asked.take() else { return };
        match answer {
            Some(answer) => self.machine.handle_answer(NOW, id(to), attempt, answer),
            None => self.machine.handle_silence(NOW, attempt, Failure::Unreachable),
        }
    }

    fn handle(&mut self, input: Input, model: &Model) -> Option<Answer> {
        let (at, deeds) = (self.at, &model.deeds.values);
        match input {
            Input::Request(message) => return self.answer(model.messages.values[message]),
            Input::Answer(answer) => self.hear(Some(model.answers[answer].clone())),
            Input::Refusal => self.hear(Some(Answer::Refused(Refusal::Busy))),
            Input::Silence => self.hear(None),
            Input::Stored => {
                (self.image, self.trail) = match self.storing? {
                    (_, Standing::Here) => (self.ready, self.shown.clone()),
                    (deed, _) => (self.image, self.trail_with(&deed)),
                };
                self.title = self.storing.take();
                self.machine.handle_stored();
            }
            Input::Timeout => self.machine.handle_timeout(NOW),
            Input::Cancel => self.machine.handle_cancel(),
            Input::Stall => self.machine.handle_stalled(),
            Input::Frozen => self.machine.handle_frozen(NOW, root(self.image?)),
            Input::Step(image) => self.image = Some(image),
            Input::Move(to) => self.machine.handle_move(id(to)).ok()?,
            Input::Fault(Fault::Crash) => {
                *self = Self {
                    trail: self.trail.clone(),
                    ..Self::start(at, self.memory, self.title, self.image)
                };
            }
            Input::Restore => *self = Self::first(at),
            Input::Fault(Fault::Wipe) => *self = Self::start(at, self.memory + 1, None, None),
            Input::Forced(force) => {
                *self = Self::start(at, self.memory, Some((deeds[force], Standing::Here)), Some(0));
            }
            // A node that knows nothing of the daemon notes nothing.
            Input::ForceShown(_) if self.title.is_none() && self.machine.is_away() => {}
            Input::ForceShown(force) => {
                if self.machine.handle_force(id(at), deeds[force]).is_none() && self.storing.is_none() {
                    self.ready = self.image;
                }
            }
            Input::ChainShown(message) => {
                let Body::Own(deed, trail) = model.messages.values[message].body else { return None };
                // As `Chain::outruns` has it, whoever has signed.
                if reign(deed.epoch) > self.reign() || trail.has(&self.title?.0) {
                    self.show(trail);
                    self.machine.handle_outrun(deed);
                }
            }
        }
        None
    }
}

impl Facts {
    /// The node that a force names has stored it, with this image.
    fn begin_reign(&mut self, force: Deed, image: u8) {
        // A force that names a lost memory still ends all lower ones: nobody can tell that it was not used.
        self.may_be_lost &= self.forces.keys().any(|other| other.epoch > force.epoch);
        self.forces.insert(force, true);
        self.newest.insert(reign(force.epoch), image);
    }
}

impl Model {
    fn new(size: usize, left: Budget) -> (Self, World) {
        let mut model = Self {
            size,
            nodes: Numbered::new(),
            facts: Numbered::new(),
            messages: Numbered::new(),
            deeds: Numbered::new(),
            answers: Vec::new(),
            turns: Vec::new(),
            met: BTreeSet::new(),
            has_chain_ended_a_copy: false,
        };
        let nodes = std::array::from_fn(|at| model.nodes.number(Node::first(at)));
        let spent = (left.restores > 0).then(BTreeSet::new);
        let (newest, forces) = (BTreeMap::from([(0, 0)]), BTreeMap::new());
        let facts = Facts { left, fault: None, may_be_lost: false, steps: 0, newest, forces, spent };
        let facts = model.facts.number(facts);
        (model, World { nodes, facts })
    }

    fn nodes_of(&self, world: &World) -> impl Iterator<Item = &Node> {
        world.nodes.into_iter().take(self.size).map(|node| &self.nodes.values[node])
    }

    fn turn(&mut self, number: usize, input: Input) -> Turn {
        if let Some(turn) = self.turns.get(number).and_then(|turns| turns.get(&input)) {
            return *turn;
        }
        let (mut node, mut sent) = (self.nodes.values[number].clone(), Mail::default());
        let answer = node.handle(input, self).map(|answer| {
            self.answers.iter().position(|known| *known == answer).unwrap_or_else(|| {
                self.answers.push(answer);
                self.answers.len() - 1
            })
        });
        node.drive().into_iter().for_each(|message| sent.send(self.messages.number(message)));
        let turn = Turn { node: self.nodes.number(node), sent, answer };
        self.has_chain_ended_a_copy |= matches!(input, Input::ChainShown(_)) && turn.node != number;
        self.turns.resize_with(self.nodes.values.len(), BTreeMap::new);
        self.turns[number].insert(input, turn);
        turn
    }

    /// The state after something has happened at a node, unless that leaves the node as it is.
    fn after(&mut self, mut world: World, mail: &Mail, at: usize, input: Input) -> Option<(World, Mail)> {
        let turn = self.turn(world.nodes[at], input);
        (std::mem::replace(&mut world.nodes[at], turn.node) != turn.node)
            .then(|| (world, mail.with(&turn.sent)))
    }

    /// The same for an input with which a node begins another life.
    fn restarted(&mut self, mut world: World, mut mail: Mail, at: usize, input: Input) -> Next {
        for (message, _) in mail.requests() {
            if self.messages.values[message].from == at {
                mail.orphan(message);
            }
        }
        let turn = self.turn(world.nodes[at], input);
        world.nodes[at] = turn.node;
        (world, mail.with(&turn.sent), false)
    }

    fn noted(&mut self, world: World, change: impl FnOnce(&mut Facts)) -> World {
        let mut facts = self.facts.values[world.facts].clone();
        change(&mut facts);
        World { facts: self.facts.number(facts), ..world }
    }

    fn next_by_requests(&mut self, world: World, mail: &Mail, all: &mut Vec<Next>) {
        for (number, is_awaited) in mail.requests() {
            let message @ Message { from, to, attempt, body } = self.messages.values[number];
            let asked = self.nodes.values[world.nodes[from]].asked.filter(|_| is_awaited);
            let (turn, is_fresh) =
                (self.turn(world.nodes[to], Input::Request(number)), asked == Some(message));
            let (mut arrived, sent) = (world, mail.with(&turn.sent));
            arrived.nodes[to] = turn.node;
            all.extend((turn.node != world.nodes[to]).then_some((arrived, sent, is_fresh)));
            // Even the answer to an earlier question of the same attempt may be taken for that to the last one.
            let waits = asked.is_some_and(|asked| (asked.to, asked.attempt) == (to, attempt));
            if let Some(answer) = turn.answer.filter(|_| waits) {
                let (heard, sent) =
                    self.after(arrived, &sent, from, Input::Answer(answer)).unwrap_or((arrived, sent));
                all.push((heard, sent, is_fresh));
            }
            for at in (0..self.size).filter(|at| *at != to && matches!(body, Body::Own(..))) {
                let shown = self.after(world, mail, at, Input::ChainShown(number));
                all.extend(shown.map(|(world, mail)| (world, mail, false)));
            }
        }
    }

    /// One may count on being shown a force while somebody has the daemon by it.
    fn next_by_force(&mut self, world: World, mail: &Mail, at: usize, all: &mut Vec<Next>) {
        for (force, is_taken) in self.facts.values[world.facts].forces.clone() {
            if !is_taken && force.owner != id(at) {
                continue;
            }
            let has = |node: &Node| {
                node.reign() == reign(force.epoch) && node.title.is_some_and(|(_, is)| is != Standing::Gone)
            };
            let number = self.deeds.number(force);
            let shown = self.after(world, mail, at, Input::ForceShown(number));
            all.extend(shown.map(|(next, mail)| (next, mail, self.nodes_of(&world).any(has))));
        }
        if self.facts.values[world.facts].left.forces == 0 {
            return;
        }
        let node = &self.nodes.values[world.nodes[at]];
        let over = node.title.map_or(1, |(deed, _)| deed.epoch);
        let forced = |root| Deed::forced(over, id(at), node.memory, root).expect("there are few");
        if let Some((given, Standing::Given)) = node.title {
            // Back to who still has the image.
            let force = forced(given.root);
            let world = self.noted(world, |facts| {
                facts.left.forces -= 1;
                facts.forces.entry(force).or_insert(false);
            });
            all.push((world, *mail, false));
        } else if node.machine.is_away() {
            let deed = forced(root(0));
            let force = self.deeds.number(deed);
            let world = self.noted(world, |facts| {
                facts.left.forces -= 1;
                facts.begin_reign(deed, 0);
            });
            all.push(self.restarted(world, *mail, at, Input::Forced(force)));
        }
    }

    fn next_at(&mut self, world: World, mail: &Mail, at: usize, all: &mut Vec<Next>) {
        let Facts { left, fault: before, steps, .. } = self.facts.values[world.facts];
        let node = &self.nodes.values[world.nodes[at]];
        let (title, storing, ready, stage) = (node.title, node.storing, node.ready, node.stage());
        let (may_run, own_reign) = (node.machine.may_run(), node.reign());
        for input in
            [Input::Refusal, Input::Silence, Input::Timeout, Input::Cancel, Input::Stall, Input::Frozen]
        {
            all.extend(self.after(world, mail, at, input).map(|(world, mail)| (world, mail, true)));
        }
        if let Some((deed, standing)) = storing
            && let Some((mut world, mail)) = self.after(world, mail, at, Input::Stored)
        {
            if let Some(image) = ready.filter(|_| deed.moves() == 0) {
                world = self.noted(world, |facts| facts.begin_reign(deed, image));
            }
            let spent = if standing == Standing::Here { Some((deed, Standing::Given)) } else { title };
            let world = self.noted(world, |facts| facts.spent.iter_mut().for_each(|all| all.extend(spent)));
            all.push((world, mail, true));
        }
        if may_run
            && left.steps > 0
            && let Some((world, mail)) = self.after(world, mail, at, Input::Step(steps + 1))
        {
            let world = self.noted(world, |facts| {
                (facts.steps, facts.left.steps) = (steps + 1, left.steps - 1);
                facts.newest.insert(own_reign, steps + 1);
            });
            all.push((world, mail, false));
        }
        for to in (0..self.size).filter(|to| *to != at && left.moves > 0) {
            if let Some((world, mail)) = self.after(world, mail, at, Input::Move(to)) {
                all.push((self.noted(world, |facts| facts.left.moves -= 1), mail, false));
            }
        }
        for fault in FAULTS.into_iter().filter(|_| left.faults > 0) {
            self.met.insert((left.forces, before, fault, stage));
            let world = self.noted(world, |facts| {
                (facts.left.faults, facts.fault) = (left.faults - 1, (left.faults > 1).then_some(fault));
                facts.may_be_lost |= fault == Fault::Wipe;
            });
            all.push(self.restarted(world, *mail, at, Input::Fault(fault)));
        }
        if left.restores > 0 && title.is_some() {
            let world = self.noted(world, |facts| facts.left.restores -= 1);
            all.push(self.restarted(world, *mail, at, Input::Restore));
        }
    }

    /// All that can happen next.
    fn next(&mut self, world: World, mail: &Mail) -> Vec<Next> {
        let mut all = Vec::new();
        self.next_by_requests(world, mail, &mut all);
        for at in 0..self.size {
            self.next_by_force(world, mail, at, &mut all);
            self.next_at(world, mail, at, &mut all);
        }
        all
    }

    /// Where a directory is restored: whether each node that gives up an image between these two worlds is right to.
    fn judge_ends(&self, before: &World, world: &World) -> Result<(), &'static str> {
        let [earlier, facts] = [before, world].map(|world| &self.facts.values[world.facts]);
        let Some(spent) = facts.spent.as_ref().filter(|_| facts.left.restores == earlier.left.restores)
        else {
            return Ok(());
        };
        for (was, is) in self.nodes_of(before).zip(self.nodes_of(world)) {
            if was.image.is_some() && is.image.is_none() && was.title.is_some_and(|it| !spent.contains(&it)) {
                return Err("an image is lost");
            }
        }
        Ok(())
    }

    /// Whether a directory was restored on the way to this world.
    fn is_restored(&self, world: &World) -> bool {
        let facts = &self.facts.values[world.facts];
        facts.spent.is_some() && facts.left.restores == 0
    }

    fn judge(&self, world: &World) -> Result<(), &'static str> {
        if self.is_restored(world) {
            return Ok(());
        }
        let mut reigns = BTreeSet::new();
        for node in self.nodes_of(world).filter(|node| node.machine.may_run()) {
            if !reigns.insert(node.reign()) {
                return Err("two copies run");
            }
            if node.image != self.facts.values[world.facts].newest.get(&node.reign()).copied() {
                return Err("a step is lost");
            }
        }
        Ok(())
    }

    /// Whether the daemon runs and nobody waits for anything, or that cannot be asked for.
    fn is_settled(&self, world: &World) -> bool {
        let count = |stage| self.nodes_of(world).filter(|node| node.stage() == stage).count();
        let is_excused = self.facts.values[world.facts].may_be_lost || self.is_restored(world);
        is_excused || (count("running"), count("away")) == (1, self.size - 1)
    }

    /// Each fault has struck in each stage, alone and behind each other one, before and behind each force.
    fn assert_all_was_met(&self, budget: Budget) {
        if budget.restores > 0 {
            return assert!(self.has_chain_ended_a_copy, "{budget:?}");
        }
        let firsts = FAULTS.into_iter().map(Some).chain([None]);
        for (before, fault) in firsts.flat_map(|before| FAULTS.map(|fault| (before, fault))) {
            for (forces, stage) in (0..=budget.forces).flat_map(|left| STAGES.map(|stage| (left, stage))) {
                let case = (forces, before, fault, stage);
                assert!(self.met.contains(&case), "never {case:?} with {budget:?}");
            }
        }
        // It takes a third node: the two of a move know its chain.
        if self.size > 2 {
            assert_eq!(self.has_chain_ended_a_copy, budget.forces > 0, "{budget:?}");
        }
    }
}

/// Goes through all states: nothing ends it early but a defect. `Ok`: how many worlds there are. In none do two copies of one reign run, or
/// one without all steps of its reign; and unless a memory was lost and no force has overruled all others since, each leads to one in which
/// one copy runs and all is over, without another move, fault or force. Behind a restored directory only this holds: no image is given up
/// before the daemon has gone on with it.
fn explore(size: usize, budget: Budget) -> Result<usize, &'static str> {
    let ((mut model, first), mut worlds) = (Model::new(size, budget), Numbered::new());
    // The fullest mail first: it spares the most.
    let mut open = BinaryHeap::from([(0, worlds.number(first), Mail::default())]);
    // Of each world: its mails, of which none covers another; and the worlds that surely lead to it, whatever their mail.
    let (mut mails, mut before) = (vec![vec![Mail::default()]], vec![BTreeSet::new()]);
    while let Some((_, number, mail)) = open.pop() {
        if !mails[number].contains(&mail) {
            continue;
        }
        for (world, mail, is_sure) in model.next(worlds.values[number], &mail) {
            model.judge_ends(&worlds.values[number], &world)?;
            let other = worlds.number(world);
            if other == mails.len() {
                model.judge(&world)?;
                mails.push(Vec::new());
                before.push(BTreeSet::new());
            }
            before[other].extend(is_sure.then_some(number));
            if !mails[other].iter().any(|known| known.covers(&mail)) {
                mails[other].retain(|known| !mail.covers(known));
                mails[other].push(mail);
                open.push((mail.weight(), other, mail));
            }
        }
    }
    let mut good: Vec<_> =
        (0..mails.len()).filter(|number| model.is_settled(&worlds.values[*number])).collect();
    let mut reached: BTreeSet<usize> = good.iter().copied().collect();
    while let Some(number) = good.pop() {
        good.extend(before[number].iter().filter(|earlier| reached.insert(**earlier)));
    }
    if reached.len() < mails.len() {
        return Err("it is stuck");
    }
    model.assert_all_was_met(budget);
    Ok(mails.len())
}

/// So many nodes, and any two faults.
const fn among(nodes: usize, moves: u8, steps: u8, forces: u8) -> (usize, Budget) {
    (nodes, Budget { moves, steps, forces, faults: 2, restores: 0 })
}

/// Three nodes, one of which is restored, and no other fault.
const fn restored(moves: u8, steps: u8) -> (usize, Budget) {
    (3, Budget { moves, steps, forces: 0, faults: 0, restores: 1 })
}

/// A move there, back and there again; and one further on.
const WORLDS: [(usize, Budget); 2] = [among(2, 3, 1, 0), among(3, 2, 1, 0)];
/// A force before, in, between and after moves; one that a third node hears of late; and two that need not know of each other.
const FORCED: [(usize, Budget); 4] =
    [among(2, 2, 1, 1), among(3, 1, 1, 1), among(2, 1, 1, 2), among(3, 1, 0, 2)];
/// The restored copy comes further than the true one.
const RESTORED: [(usize, Budget); 1] = [restored(3, 1)];

fn holds_in(worlds: &[(usize, Budget)]) {
    for &(nodes, budget) in worlds {
        let states = explore(nodes, budget).unwrap_or_else(|why| panic!("{why}: {nodes} nodes, {budget:?}"));
        println!("{nodes} nodes, {budget:?}: {states} states");
        assert!(states > 10_000, "{states}");
    }
}

// Where bugs are planted, one test calls the other.
#[cfg_attr(not(feature = "planted"), test)]
fn one_copy_runs_with_all_steps_after_any_two_faults() {
    holds_in(&WORLDS);
}

#[cfg_attr(not(feature = "planted"), test)]
fn after_a_force_and_any_two_faults_one_copy_is_left() {
    holds_in(&FORCED);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_restored_copy_never_ends_the_true_one() {
    holds_in(&RESTORED);
}

#[cfg(not(feature = "planted"))]
#[test]
#[ignore = "takes half a minute: cargo test -p net-proto --test handover -- --ignored"]
fn two_forces_leave_one_copy_in_larger_worlds() {
    holds_in(&[among(2, 2, 1, 2), among(3, 1, 1, 2)]);
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_found() {
    use net_proto::planted::{ALL, Bug, choose};

    one_copy_runs_with_all_steps_after_any_two_faults();
    after_a_force_and_any_two_faults_one_copy_is_left();
    a_restored_copy_never_ends_the_true_one();
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_moves() && !bug.of_placement()) {
        choose(*bug);
        let worlds = match bug {
            Bug::ForcedTwice | Bug::ForceUnheard => &FORCED[..],
            Bug::ForksMixed => &RESTORED,
            _ => &WORLDS,
        };
        let found = worlds.iter().find_map(|&(nodes, budget)| explore(nodes, budget).err());
        choose(Bug::None);
        println!("{name}: {found:?}");
        assert!(found.is_some(), "{name}");
    }
}
