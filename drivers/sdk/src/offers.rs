//! What this node serves and keeps, said to the mesh: so it is found from nodes that are not connected to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use net_proto::authority::{Authority, GrantError, Guard, Right};
use net_proto::identity::MeshId;
use net_proto::mesh::index::{Capabilities, Predicate, caps};
use net_proto::mesh::{Command, MeshPlane, UNASKED};
use net_proto::pred;

use crate::port::Port;

/// Bytes of names that one part of the node says: they fit into a statement.
const MOST: usize = 3 << 10;
/// Most parts that speak for services. Who is connected finds those beyond, too.
const PARTS: usize = 8;
/// The kind of tags that say what a node publishes.
const CHANNEL: &str = "chan";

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
            Self::Replicas => ("replicas", "replica"),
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

    /// Whether the guard on exactly this name or pattern speaks for other rights than this one.
    pub(crate) fn guards_more(&self, on: &str, than: Right) -> bool {
        let is_more =
            |guard: &Guard| Right::ALL.into_iter().any(|right| right != than && guard.speaks_for(right));
        self.0.lock().unwrap_or_else(PoisonError::into_inner).own_guard(on).is_some_and(is_more)
    }

    /// The names whose bearers hear of this one; the empty name is everybody.
    fn of(&self, name: &str) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).opens(Right::See, name)
    }

    /// Whether everybody hears of it.
    pub(crate) fn has_all(&self, name: &str) -> bool {
        self.of(name).iter().any(String::is_empty)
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

#[derive(Debug, Default)]
struct Said {
    /// By name and number: the next one of a name may begin before the last one is over.
    names: BTreeSet<(String, u64)>,
    /// Those that are said with a value, and that.
    marked: BTreeMap<(String, u64), u32>,
    /// What each part says.
    parts: Vec<Vec<u8>>,
}

impl Offers {
    pub(crate) fn new(port: Port<MeshPlane>, what: What, sight: &Arc<Sight>) -> Arc<Self> {
        Arc::new(Self { port, what, sight: sight.clone(), said: Mutex::default() })
    }

    /// What has this name and number begins, or ends. Whether the mesh is told of all.
    pub(crate) fn change(&self, name: &str, number: u64, begins: bool) -> bool {
        let name = (String::from(name), number);
        self.say(|said| {
            said.marked.remove(&name);
            if begins { said.names.insert(name) } else { said.names.remove(&name) }
        })
    }

    /// It begins, or goes on, with a mark: 1 if this node has a copy of a replicated log, and for events in which log they are.
    pub(crate) fn mark(&self, name: &str, number: u64, mark: u32) -> bool {
        let name = (String::from(name), number);
        self.say(|said| said.marked.insert(name.clone(), mark).is_none() | said.names.insert(name))
    }

    /// The key under which nodes say this name.
    pub(crate) fn key(&self, name: &str) -> String {
        format!("{}:{name}", self.what.said_as().1)
    }

    /// Finds at least all who say this name.
    pub(crate) fn query(&self, name: &str) -> Predicate {
        match self.what {
            What::Calls => servers(name),
            What::Events => keepers(name),
            What::Channels => publishers(),
            What::Replicas => replicas(name),
        }
    }

    /// Says everything again after a guard changed: it may be for others now.
    pub(crate) fn again(&self) {
        self.say(|_| true);
    }

    fn say(&self, change: impl FnOnce(&mut Said) -> bool) -> bool {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut said);
        let (speaker, kind) = self.what.said_as();
        let names = said.names.iter().map(|name| (&*name.0, said.marked.get(name).copied()));
        let mut parts = parts(kind, &self.sight, names);
        let all = parts.len() <= PARTS;
        parts.truncate(PARTS);
        let parts: Vec<_> = parts.into_iter().map(|part| part.check().unwrap_or_default()).collect();
        // In the order of the changes: what is told last holds.
        for at in 0..parts.len().max(said.parts.len()) {
            if parts.get(at) != said.parts.get(at) {
                let (part, body) =
                    (format!("{speaker} {at}").into(), parts.get(at).cloned().unwrap_or_default());
                self.port.tell(Command::Say { call: UNASKED, part, body });
            }
        }
        said.parts = parts;
        all
    }
}

/// What is said of these names, each with a mark or without, in as many parts as it takes.
fn parts<'a>(
    kind: &str,
    sight: &Sight,
    names: impl Iterator<Item = (&'a str, Option<u32>)>,
) -> Vec<Capabilities> {
    let (mut parts, mut bytes) = (Vec::new(), 0);
    for (name, mark) in names {
        let told = sight.of(name);
        for to in told.iter().filter(|to| tell(caps(), to, kind, name, mark).check().is_ok()) {
            // Whom it is kept to stands in front of each tag.
            let len = name.len()
                + 8
                + mark.map_or(0, |mark| 1 + mark.to_string().len())
                + if to.is_empty() { 0 } else { 2 * to.len() + 8 };
            bytes += len;
            if parts.is_empty() || bytes > MOST {
                parts.push(caps());
                bytes = len;
            }
            if let Some(part) = parts.last_mut() {
                *part = tell(std::mem::take(part), to, kind, name, mark);
            }
        }
    }
    parts
}

/// Adds what is said of one name to those who bear `to`, or to all.
fn tell(all: Capabilities, to: &str, kind: &str, name: &str, mark: Option<u32>) -> Capabilities {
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
            let said = parts(CHANNEL, &sight, names.iter().map(|name| (&**name, Some(u32::MAX))));
            assert!(said.iter().all(|part| part.check().is_ok()), "for `{to}`");
            let channels = |part: &Capabilities| part.len() - 1;
            assert_eq!(said.iter().map(channels).sum::<usize>(), names.len());
        }
    }
}
