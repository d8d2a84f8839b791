//! What this node serves and keeps, said to the mesh: so it is found from nodes that are not connected to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use net_proto::authority::{Authority, GrantError, Guard, Right};
use net_proto::identity::{EntityId, MeshId};
use net_proto::mesh::index::{Capabilities, Predicate, caps};
use net_proto::mesh::{Command, Event, MeshPlane, UNASKED};
use net_proto::pred;

use crate::port::Port;
use crate::rt::Instant;

/// Bytes of names that one part of the node says: they fit into a statement.
const MOST: usize = 3 << 10;
/// Most parts that speak for services. Who is connected finds those beyond, too.
const PARTS: usize = 8;
/// The kind of tags that say what a node publishes.
const CHANNEL: &str = "chan";
/// The kind of those that say which replicated logs it has open.
const REPLICA: &str = "replica";
/// Their mark for a copy that is not open.
pub(crate) const CLOSED: i64 = 2;
/// No such copy is said once there are so many names: a node has 1,024 tags in all.
const CROWD: usize = 512;
/// Whenever so many more are closed, they are [in doubt](Offers::closed_in_doubt).
const CLOSINGS: usize = CROWD / 16;

/// What [no tag can have](can_tell), for messages.
pub(crate) const UNTOLD: &str = "`=`, `\"`, `\\` and control characters";

/// What is offered.
#[derive(Clone, Copy, Debug)]
pub(crate) enum What {
    /// Calls of a service.
    Calls,
    /// Events of a name.
    Events,
    /// Events of the names of a channel.
    Channels,
    /// A copy of a replicated log.
    Replicas,
}

impl What {
    /// The part of the node that says it, and the kind of its tags.
    const fn said_as(self) -> (&'static str, &'static str) {
        match self {
            Self::Calls => ("calls", "nrpc"),
            Self::Events => ("logs", "log"),
            Self::Channels => ("channels", CHANNEL),
            Self::Replicas => ("replicas", REPLICA),
        }
    }
}

/// Whom this node tells what it offers, by its own guards.
#[derive(Debug)]
pub(crate) struct Sight(Mutex<Authority>);

impl Sight {
    pub(crate) fn new(mesh: &MeshId) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Authority::of(mesh))))
    }

    /// A name, or all of a pattern, is guarded from now on.
    pub(crate) fn guard(&self, on: &str, guard: Guard) -> Result<(), GrantError> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).guard(on, guard)
    }

    /// Whether another guard than this one holds on exactly this name or pattern.
    pub(crate) fn has_other(&self, on: &str, than: &Guard) -> bool {
        let is_other = |guard: &Guard| guard != than && !guard.is_over();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).own_guard(on).is_some_and(is_other)
    }

    /// Whether this node's guards leave a right on this name to every member.
    pub(crate) fn is_open(&self, right: Right, name: &str) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).opens(right, name).iter().any(String::is_empty)
    }

    /// The keys whose grants count for a right on this name, by this node's guards.
    pub(crate) fn keys(&self, right: Right, name: &str) -> BTreeSet<EntityId> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).own_keys(right, name)
    }

    /// The names whose bearers hear of this one; the empty name is everybody.
    fn of(&self, name: &str) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).opens(Right::See, name)
    }

    /// Whether everybody hears of it.
    pub(crate) fn has_all(&self, name: &str) -> bool {
        self.is_open(Right::See, name)
    }
}

/// The services of a node, or the names whose events it keeps.
#[derive(Debug)]
pub(crate) struct Offers {
    port: Port<MeshPlane>,
    what: What,
    sight: Arc<Sight>,
    said: Mutex<Said>,
}

/// A name, and whose bearers are told of it.
type Tag = (String, String);
/// Each with its mark, if it has one.
type Tags = BTreeMap<Tag, Option<i64>>;

/// A tag stays in its part. Parts reach others one by one, so one that moved would be missing there for a while.
#[derive(Debug, Default)]
struct Said {
    /// By name and number, with their marks: the next one of a name may begin before the last one is over.
    names: BTreeMap<(String, u64), Option<i64>>,
    /// Copies of replicated logs that are not open. They give way to those that are.
    closed: BTreeSet<String>,
    /// How many were closed since they were last in doubt.
    closings: usize,
    /// Some have had to give way, or have never had a place.
    has_dropped: bool,
    parts: Vec<Part>,
    /// What no part has room for.
    waiting: Tags,
}

#[derive(Debug, Default)]
struct Part {
    tags: Tags,
    bytes: usize,
    /// What the mesh was told last, and whether it may have to be told something else.
    body: Vec<u8>,
    is_touched: bool,
}

impl Part {
    /// Takes a tag, if it has room for it.
    fn put(&mut self, kind: &str, tag: &Tag, mark: Option<i64>) -> bool {
        let bytes = self.bytes + length(kind, tag, mark);
        if bytes <= MOST {
            self.tags.insert(tag.clone(), mark);
            (self.bytes, self.is_touched) = (bytes, true);
        }
        bytes <= MOST
    }

    fn caps(&self, kind: &str) -> Capabilities {
        self.tags.iter().fold(caps(), |all, ((name, to), mark)| tell(all, to, kind, name, *mark))
    }
}

impl Said {
    /// Makes the tags of a name what they should be. New ones wait for [`Self::settle`].
    fn update(&mut self, kind: &str, sight: &Sight, name: &str) {
        let newest = self.names.range((String::from(name), 0)..=(String::from(name), u64::MAX)).next_back();
        let mut wanted = Tags::new();
        if let Some(mark) =
            newest.map(|(_, mark)| *mark).or(self.closed.contains(name).then_some(Some(CLOSED)))
        {
            let told = sight.of(name).into_iter();
            let told = told.filter(|to| tell(caps(), to, kind, name, mark).check().is_ok());
            wanted.extend(told.map(|to| ((String::from(name), to), mark)));
        }
        take_out(&mut self.waiting, name);
        for part in &mut self.parts {
            for (tag, old) in take_out(&mut part.tags, name) {
                (part.bytes, part.is_touched) = (part.bytes - length(kind, &tag, old), true);
                if wanted.get(&tag).is_some_and(|mark| part.put(kind, &tag, *mark)) {
                    wanted.remove(&tag);
                }
            }
        }
        self.waiting.extend(wanted);
    }

    fn place(&mut self, kind: &str) {
        let Self { parts, waiting, .. } = self;
        waiting.retain(|tag, mark| {
            !(0..PARTS).any(|at| {
                parts.resize_with(parts.len().max(at + 1), Part::default);
                parts.get_mut(at).is_some_and(|part| part.put(kind, tag, *mark))
            })
        });
    }

    /// Finds room for what waits. The parts that say something else now, by their numbers.
    fn settle(&mut self, kind: &str, sight: &Sight) -> Vec<(usize, Vec<u8>)> {
        self.place(kind);
        while (!self.waiting.is_empty() || self.names.len() + self.closed.len() > CROWD)
            && let Some(name) = self.closed.pop_last()
        {
            self.has_dropped = true;
            self.update(kind, sight, &name);
            self.place(kind);
        }
        let mut changed = Vec::new();
        for (at, part) in self.parts.iter_mut().enumerate().filter(|(_, part)| part.is_touched) {
            part.is_touched = false;
            let body =
                if part.tags.is_empty() { Vec::new() } else { part.caps(kind).check().unwrap_or_default() };
            if body != part.body {
                part.body.clone_from(&body);
                changed.push((at, body));
            }
        }
        changed
    }
}

/// Removes the tags of a name, and returns them.
fn take_out(tags: &mut Tags, name: &str) -> Tags {
    let from = tags.range((String::from(name), String::new())..);
    let own: Tags =
        from.take_while(|(tag, _)| tag.0 == name).map(|(tag, mark)| (tag.clone(), *mark)).collect();
    for tag in own.keys() {
        tags.remove(tag);
    }
    own
}

/// The bytes that a tag takes in its part, at most.
fn length(kind: &str, (name, to): &Tag, mark: Option<i64>) -> usize {
    // That of a replicated log will get a mark, and has the room for it from the start.
    let mark = mark.or((kind == REPLICA).then_some(1));
    // That of events may get a sign, and must not move to another part for it.
    let sign = usize::from(kind != REPLICA);
    // Whom it is kept to stands in front of each tag.
    let kept = if to.is_empty() { 0 } else { 2 * to.len() + 8 };
    name.len() + 8 + mark.map_or(0, |mark| 1 + mark.unsigned_abs().to_string().len() + sign) + kept
}

impl Offers {
    pub(crate) fn new(port: Port<MeshPlane>, what: What, sight: &Arc<Sight>) -> Arc<Self> {
        Arc::new(Self { port, what, sight: sight.clone(), said: Mutex::default() })
    }

    /// What has this name and number begins, or ends. Whether the mesh is told of all.
    pub(crate) fn change(&self, name: &str, number: u64, begins: bool) -> bool {
        if begins && !can_tell(name) {
            tracing::warn!(%name, "no tag can have this name, so only nodes that are connected find it: leave out {UNTOLD}");
        }
        self.say(|said| {
            let key = (String::from(name), number);
            _ = if begins { said.names.insert(key, None) } else { said.names.remove(&key) };
            said.closed.remove(name);
            BTreeSet::from([name.into()])
        })
    }

    /// It begins, or goes on, with a mark: 1 if this node has a copy of a replicated log, 0 if it is a learner that waits for one, and for
    /// events in which log they are; below 0 if this member is late with them.
    pub(crate) fn mark(&self, name: &str, number: u64, mark: i64) -> bool {
        self.say(|said| {
            said.names.insert((name.into(), number), Some(mark));
            said.closed.remove(name);
            BTreeSet::from([name.into()])
        })
    }

    /// The replicated log with this name and number ends, and leaves its copy.
    pub(crate) fn close(&self, name: &str, number: u64) {
        self.say(|said| {
            said.names.remove(&(name.into(), number));
            said.closed.insert(name.into());
            said.closings += 1;
            BTreeSet::from([name.into()])
        });
    }

    /// The node begins with copies of these replicated logs.
    pub(crate) fn find_closed(&self, names: BTreeSet<String>) {
        self.say(|said| {
            said.has_dropped |= names.len() > CROWD;
            said.closed.extend(names.into_iter().take(CROWD));
            said.closed.clone()
        });
    }

    /// Its disk does not say which it has.
    pub(crate) fn doubt_closed(&self) {
        self.said.lock().unwrap_or_else(PoisonError::into_inner).has_dropped = true;
    }

    /// Whether it says that it has a copy of this name which is not open.
    pub(crate) fn has_closed(&self, name: &str) -> bool {
        self.said.lock().unwrap_or_else(PoisonError::into_inner).closed.contains(name)
    }

    /// Whether it may have such copies of which it says nothing, as for want of room.
    pub(crate) fn has_dropped_closed(&self) -> bool {
        self.said.lock().unwrap_or_else(PoisonError::into_inner).has_dropped
    }

    /// Now and then all such copies, and else none. Those whose folders were removed must not take the places of others.
    pub(crate) fn closed_in_doubt(&self) -> Vec<String> {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        if said.closings < CLOSINGS {
            return Vec::new();
        }
        said.closings = 0;
        said.closed.iter().cloned().collect()
    }

    /// That copy is gone.
    pub(crate) fn lose_closed(&self, name: &str) {
        self.say(|said| said.closed.take(name).into_iter().collect());
    }

    /// The key under which nodes say this name.
    pub(crate) fn key(&self, name: &str) -> String {
        format!("{}:{name}", self.what.said_as().1)
    }

    /// Whether this node's guards let nobody hear of this name.
    pub(crate) fn is_for_nobody(&self, name: &str) -> bool {
        self.sight.of(name).is_empty()
    }

    /// Whether some who are to hear of this name do not, as no part has room for it.
    pub(crate) fn waits(&self, name: &str) -> bool {
        let said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        said.waiting.range((String::from(name), String::new())..).next().is_some_and(|(tag, _)| tag.0 == name)
    }

    /// The same, or the node has none for that part: all its parts share 1,024 tags. Whether the index shows the tag is another question.
    pub(crate) async fn lacks_room(&self, name: &str) -> bool {
        let Ok(Event::Held { refused, .. }) = self.port.call(|call| Command::Held { call }).await else {
            return false;
        };
        let is_refused =
            |at: usize| refused.contains(&self.part(at)) && !net_proto::planted!(RefusedTagTrusted);
        let has_name = |part: &Part| part.tags.keys().any(|tag| tag.0 == name);
        self.waits(name) || {
            let said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
            said.parts.iter().enumerate().any(|(at, part)| is_refused(at) && has_name(part))
        }
    }

    /// The key of the part with this number.
    fn part(&self, at: usize) -> Vec<u8> {
        format!("{} {at}", self.what.said_as().0).into()
    }

    /// The name that such a key says, if it is one.
    pub(crate) fn name_in<'a>(&self, key: &'a str) -> Option<&'a str> {
        key.strip_prefix(self.what.said_as().1)?.strip_prefix(':')
    }

    /// Finds at least all who say this name.
    pub(crate) fn query(&self, name: &str) -> Predicate {
        match self.what {
            What::Calls => servers(name),
            What::Events => keepers(name),
            What::Channels => publishers(),
            What::Replicas => copies(name),
        }
    }

    /// Until when the mesh holds back what this node has said by now. `None`: it has left, or the node has ended.
    pub(crate) async fn held_until(&self) -> Option<Instant> {
        let Ok(Event::Held { until, .. }) = self.port.call(|call| Command::Held { call }).await else {
            return None;
        };
        until
    }

    /// Says everything again after a guard changed: it may be for others now.
    pub(crate) fn again(&self) {
        self.say(|said| said.names.keys().map(|(name, _)| name).chain(&said.closed).cloned().collect());
    }

    /// `edit` answers of which names something else may have to be said.
    fn say(&self, edit: impl FnOnce(&mut Said) -> BTreeSet<String>) -> bool {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, kind) = self.what.said_as();
        for name in edit(&mut said) {
            said.update(kind, &self.sight, &name);
        }
        // In the order of the changes: what is told last holds.
        for (at, body) in said.settle(kind, &self.sight) {
            self.port.tell(Command::Say { call: UNASKED, part: self.part(at), body });
        }
        said.waiting.is_empty()
    }
}

/// Whether a tag can have this name. What rests on being found refuses all others.
pub(crate) fn can_tell(name: &str) -> bool {
    tell(caps(), "", REPLICA, name, None).check().is_ok()
}

/// Adds what is said of one name to those who bear `to`, or to all.
fn tell(all: Capabilities, to: &str, kind: &str, name: &str, mark: Option<i64>) -> Capabilities {
    let say = |all: Capabilities| {
        let tag = format!("{kind}:{name}");
        let all = if let Some(mark) = mark { all.number(&tag, mark) } else { all.tag(&tag) };
        // Whoever looks for a pattern looks at all that have a channel.
        if kind == CHANNEL { all.tag(CHANNEL) } else { all }
    };
    if to.is_empty() { say(all) } else { all.only_for(to, say(caps())) }
}

/// Who says that it serves this.
pub(crate) fn servers(service: &str) -> Predicate {
    pred!(nrpc({ service }))
}

/// Who says that it keeps events of this name.
pub(crate) fn keepers(name: &str) -> Predicate {
    pred!(log({ name }))
}

/// Who says that it has opened the replicated log of this name.
pub(crate) fn replicas(name: &str) -> Predicate {
    pred!(replica({ name }) && replica({ name }) != { CLOSED })
}

/// Those, and who says that it has a copy which is not open.
pub(crate) fn copies(name: &str) -> Predicate {
    pred!(replica({ name }))
}

/// Who says that it publishes anything.
pub(crate) fn publishers() -> Predicate {
    pred!(chan)
}

/// The channel that a tag says, if it says one.
pub(crate) fn channel(tag: &str) -> Option<&str> {
    tag.strip_prefix(CHANNEL)?.strip_prefix(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is said of these names, each with a mark or without.
    fn parts<'a>(
        kind: &str,
        sight: &Sight,
        names: impl Iterator<Item = (&'a str, Option<i64>)>,
    ) -> Vec<Capabilities> {
        let mut said = Said::default();
        for (name, mark) in names {
            said.names.insert((name.into(), 0), mark);
            said.update(kind, sight, name);
        }
        said.settle(kind, sight);
        said.parts.iter().map(|part| part.caps(kind)).collect()
    }

    /// A log is open, with a mark or without, or is not. The parts that are said anew.
    fn set(said: &mut Said, name: &str, to: Option<Option<i64>>) -> Vec<usize> {
        match to {
            Some(mark) => said.names.insert((name.into(), 0), mark),
            None => said.names.remove(&(name.into(), 0)),
        };
        let sight = Sight::new(&MeshId([7; 32]));
        said.update(REPLICA, &sight, name);
        said.settle(REPLICA, &sight).into_iter().map(|(at, _)| at).collect()
    }

    #[test]
    fn a_name_stays_in_its_part_and_one_without_room_gets_the_next_that_is_free() {
        let mut said = Said::default();
        // Each comes before all others in the alphabet.
        let name = |n: usize| format!("{:064}", 999 - n);
        let each = MOST / 74;
        for n in 0..PARTS * each {
            assert_eq!(set(&mut said, &name(n), Some(None)), [n / each]);
        }
        for n in [0, each - 1, each, PARTS * each - 1] {
            assert_eq!(set(&mut said, &name(n), Some(Some(1))), [n / each]);
        }
        assert!(set(&mut said, &name(999), Some(None)).is_empty() && said.waiting.len() == 1);
        assert_eq!(set(&mut said, &name(each), None), [1]);
        assert!(said.waiting.is_empty());
        assert!(said.parts[1].caps(REPLICA).get(&format!("{REPLICA}:{}", name(999))).is_some());
    }

    #[test]
    fn closed_copies_give_way_to_open_ones() {
        // Long names use up the bytes, and short ones the number.
        for (len, most) in [(64, PARTS * (MOST / 74)), (3, CROWD)] {
            let (mut said, name) = (Said::default(), |n: usize| format!("{n:0len$}"));
            for n in 0..most {
                said.closed.insert(name(n));
                set(&mut said, &name(n), None);
            }
            assert_eq!(said.closed.len(), most);
            set(&mut said, &name(999), Some(Some(1)));
            let tags: usize = said.parts.iter().map(|part| part.tags.len()).sum();
            assert_eq!((said.waiting.len(), said.closed.len(), tags), (0, most - 1, most));
        }
    }

    #[test]
    fn what_is_for_some_is_said_to_them_and_to_nobody_else() {
        let sight = Sight::new(&MeshId([7; 32]));
        let see = || Guard::new([Right::See]);
        sight.guard("plant/*", see().open_to("@eu").open_to("@us")).expect("a pattern");
        sight.guard("safe", see()).expect("a name");
        let said = parts(CHANNEL, &sight, ["dock", "plant/7", "safe"].into_iter().map(|name| (name, None)));
        let plant = || caps().tag("chan").tag("chan:plant/7");
        let all = caps().tag("chan").tag("chan:dock").only_for("@eu", plant()).only_for("@us", plant());
        assert_eq!(said, [all]);
        assert!(sight.has_all("dock") && !sight.has_all("plant/7") && !sight.has_all("safe"));
    }

    #[test]
    fn long_names_that_are_for_long_names_fit_into_statements() {
        let sight = Sight::new(&MeshId([7; 32]));
        let names: Vec<_> = (0..100).map(|n| format!("{n:064}")).collect();
        for to in ["", "a", &"a".repeat(64)] {
            let see = Guard::new([Right::See]);
            let see = if to.is_empty() { see.open() } else { see.open_to(to) };
            sight.guard("*", see).expect("a pattern");
            let said = parts(CHANNEL, &sight, names.iter().map(|name| (&**name, Some(1 << 52))));
            assert!(said.iter().all(|part| part.check().is_ok()), "for `{to}`");
            let channels = |part: &Capabilities| part.len() - 1;
            assert_eq!(said.iter().map(channels).sum::<usize>(), names.len());
        }
    }
}
