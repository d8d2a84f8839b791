//! Events over the mesh: a node keeps the events of a name, other nodes write and read them.
//! `docs/protocol/bus-mesh.md` has frames and states.
//!
//! ```text
//! writer:    Link ─▶ Append* ─▶ (Acked | Broken)*        reader:  Read ─▶ Page, Refused
//! follower:  Read ─▶ Part*, and Give as it has room for more
//! group:     Take ─▶ Lent*, and Took for each event: it is done, or not
//! keeper:    Host ─▶ per lane: Append ─▶ store ─▶ Appended;  Read ─▶ Part* ─▶ Done, as the lane has room
//! ```
//!
//! A node may do all of it at once, and use what it keeps itself without a lane.

mod client;
mod disk;
mod group;
mod loose;
mod serving;
mod store;
mod wire;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::codec::{Wire, Writer};
use crate::data::event::{Position, Shard};
use crate::identity::EntityId;
use crate::lane::{Effects, Ended, In, Lane, LaneSpec, MAX_HEAD, Plane, Refusal};
use crate::session::Peer;
use crate::stream::Mode;
use crate::time::{Instant, Reason, earlier, nanos};

// What lanes carry, and is kept.
pub use crate::data::event::MAX_NAME;
pub use crate::log::{MAX_RUN, Run, RunBuilder, RunEvent, RunEvents};

pub use client::Part;
use client::{Client, Route};
use group::Aside;
use loose::Loose;
use serving::Serving;
pub use serving::{Entry, Image, Keeping, MAX_REPLICATED};
pub use store::{Access, Counts, Limits, MAX_LIVES};
use wire::Role;
#[doc(hidden)]
pub use wire::samples as frame_samples;
pub use wire::{FOR_GUEST, Frame, From, IN_LOG, IN_NO_LOG, MAX_NAMES, MAX_OPEN, Stand, Until, Why, Work};

/// The plane's number on the wire. Compositions give it the same.
pub const KIND: u8 = 1;
/// Bytes of entries in one frame, unless a single event is longer.
pub const PART: usize = 48 << 10;
/// What a part of an answer, and each run in it, costs beside the entries, of the bytes that a reader asks for.
pub const EACH: usize = 128;
/// A frame with events has at most so many bytes beside them.
const AROUND: usize = 192;
/// Runs that are looked through in one turn for readers who want others: each lane has its share,
const LOOKS: usize = 4096;
/// and at least so much.
const LEAST_LOOKS: usize = 16;
/// First byte of a lane's head.
const VERSION: u8 = 4;
/// Second byte of that on which a keeper sends what may get lost. The others are roles.
const LOOSE: u8 = 3;
/// Bytes of events in one message there: it fits into a datagram, so that no more is lost with one.
const LOOSE_PART: usize = 1_000;

/// How frames travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    /// Between the halves of this node.
    Local(u32),
    Lane(Lane),
}

/// How a node keeps the events of a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hosting {
    /// How much.
    pub limits: Limits,
    /// Who may write.
    pub writers: Access,
    /// Who may read.
    pub readers: Access,
    /// What those who follow get may get lost on its way, and is not sent again; the next part tells.
    pub loses: bool,
    /// The events are on the disk, too, in the directory of the node, and outlive it: who keeps the same name there again goes on
    /// with them. Nobody gets an event, or hears that it is kept, before that is durable.
    pub durable: bool,
    /// They are of the daemon that this key stands for: on the disk they lie apart from all else that was kept under the name.
    pub apart: Option<[u8; 32]>,
}

/// What applications ask of the plane. `call` and `link` are numbers under which answers come.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Keep events under a name. Answered by [`Event::Hosted`].
    Host {
        /// The caller's number.
        call: u64,
        /// 1 to [`MAX_NAME`] bytes.
        name: String,
        /// How.
        hosting: Hosting,
    },
    /// Keep events under a name that are in a replicated log.
    Replicated {
        /// The caller's number, the same for as long as it keeps them.
        call: u64,
        /// As for [`Command::Host`].
        name: String,
        /// The next step.
        what: Keeping,
    },
    /// Forget the events of a name.
    Unhost {
        /// Which.
        name: String,
    },
    /// What is kept under a name. Answered by [`Event::Counts`].
    Count {
        /// The caller's number.
        call: u64,
        /// Which.
        name: String,
    },
    /// Write to events that `to` keeps. Then [`Event::Acked`], at last perhaps [`Event::Broken`].
    Link {
        /// The writer's number.
        link: u64,
        /// Who keeps them; this node itself is fine.
        to: EntityId,
        /// Their name.
        name: String,
    },
    /// Send a run on a link, behind all earlier ones.
    Append {
        /// The link.
        link: u64,
        /// The shard. One for each link to a durable name: shards are acknowledged apart there.
        shard: Shard,
        /// Number of the first event, by which the link's acknowledgements count.
        first: u64,
        /// The events.
        run: Run,
    },
    /// A link to another node breaks as soon as that may not host the name. What has not arrived then is not sent.
    Doubt {
        /// Which.
        link: u64,
    },
    /// Forget a link.
    Unlink {
        /// Which.
        link: u64,
    },
    /// Read events. Answered by [`Event::Page`] or [`Event::Refused`]; before that by any number of [`Event::Part`], if
    /// the reader follows.
    Read {
        /// The caller's number.
        call: u64,
        /// Who keeps them.
        to: EntityId,
        /// Their name.
        name: String,
        /// Most events of a shard.
        events: u32,
        /// Most bytes, all shards together; the event that passes it is the last. Who follows gives more as it has dealt with them.
        bytes: u32,
        /// How long.
        until: Until,
        /// Where the reader stands, by ascending shard.
        from: Vec<From>,
        /// Names and patterns of the events that it wants, at most [`MAX_NAMES`]; none: all.
        names: Vec<String>,
    },
    /// A reader that follows has room for more.
    Give {
        /// Its number.
        call: u64,
        /// What parts had [cost](Part::cost) that it has dealt with.
        bytes: u32,
    },
    /// Read events of a channel together with others: each goes to one reader of the group at a time. Answered by any number of
    /// [`Event::Lent`], behind one [`Event::Part`] that says that it may, until [`Event::Refused`].
    Take {
        /// The caller's number.
        call: u64,
        /// Who keeps them.
        to: EntityId,
        /// Their name.
        name: String,
        /// The name of the group, 1 to [`MAX_NAME`] bytes.
        group: String,
        /// Most events that the reader has at a time.
        events: u32,
        /// As for a read that follows.
        bytes: u32,
        /// The same. Who wants others is in another group.
        names: Vec<String>,
    },
    /// What became of an event that was lent. Answered by a [`Event::Page`] without parts if that counts, and by [`Event::Refused`] if
    /// the event is not this node's any more.
    Took {
        /// The caller's number; 0: it wants no answer.
        call: u64,
        /// Who keeps it.
        to: EntityId,
        /// The name of the log.
        name: String,
        /// As it was told with the event.
        group: u64,
        /// The minor part of its position.
        event: u64,
        /// The [anchor](Position::anchor()) of that.
        anchor: u32,
        /// As it was told with the event.
        lent: u32,
        /// What became of it.
        work: Work,
    },
    /// What groups put aside of a log of this node. Answered by [`Event::Aside`] as soon as there is something.
    Aside {
        /// The caller's number.
        call: u64,
        /// Which log.
        name: String,
        /// Behind the one of this number; 0: the first.
        after: u64,
    },
    /// Answered by [`Event::Flushed`] when each node that follows a log of this node now has what was written before.
    Flush {
        /// The caller's number.
        call: u64,
        /// Its name.
        name: String,
    },
    /// Where shards end. Answered by [`Event::Ends`] or [`Event::Refused`].
    Ask {
        /// The caller's number.
        call: u64,
        /// Who keeps them.
        to: EntityId,
        /// Their name.
        name: String,
        /// For a writer, who may not be allowed to read.
        write: bool,
    },
    /// The caller waits no more.
    Cancel {
        /// Its number.
        call: u64,
    },
    /// Close lanes to events that nobody here uses any more.
    Leave {
        /// Who keeps them.
        to: EntityId,
        /// Their name.
        name: String,
    },
    /// Answer a read with what there is by now, also if that is nothing. A keeper that is gone is noticed over this.
    Finish {
        /// The caller's number.
        call: u64,
    },
}

/// What the plane tells.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Event {
    /// Events are kept from now on, or why not.
    Hosted {
        /// The call.
        call: u64,
        /// Why not.
        refused: Option<Why>,
    },
    /// Append these to the replicated log, in order.
    Records {
        /// The call.
        call: u64,
        /// The records.
        records: Vec<bytes::Bytes>,
        /// The name is not kept any more. These may be more than one [batch](Entry::batch).
        is_last: bool,
    },
    /// The answer to [`Keeping::Show`].
    Image {
        /// The call.
        call: u64,
        /// `None`: the name is not kept any more.
        image: Option<alloc::boxed::Box<Image>>,
    },
    /// The answer to [`Keeping::Watch`] and [`Keeping::Doubt`], and to a step of [`Keeping::Show`] or [`Keeping::Prepare`].
    Due {
        /// The call.
        call: u64,
    },
    /// What is kept, and what came amiss. `None`: nothing of that name.
    Counts {
        /// The call.
        call: u64,
        /// Of the name.
        counts: Option<Counts>,
    },
    /// Everything that was appended up to this number is kept.
    Acked {
        /// The link.
        link: u64,
        /// Number of the last event.
        upto: u64,
        /// Of a name in a replicated log: where the shard of that event has come to.
        end: Option<Position>,
    },
    /// The link is over. What was not acknowledged may be kept or not.
    Broken {
        /// The link.
        link: u64,
        /// Why.
        why: Why,
    },
    /// Events for who follows. The first part says that it may.
    Part {
        /// The call.
        call: u64,
        /// When it came here.
        came: Instant,
        /// Events, or where it stands.
        part: Part,
    },
    /// Events for a reader of a group, if any. They are its own for 30 s, and again from each time that it says that it works on them.
    Lent {
        /// The call.
        call: u64,
        /// The keeper's number of the group.
        group: u64,
        /// How often they were lent, with this time.
        lent: u32,
        /// How many events gave way before anybody in the group had done them, ever.
        lost: u64,
        /// When they came here.
        came: Instant,
        /// The events.
        part: Part,
    },
    /// An event at which five readers of a group failed.
    Aside {
        /// The call.
        call: u64,
        /// Its number among those of the log.
        number: u64,
        /// The name of the group.
        group: String,
        /// Where it lay.
        at: Position,
        /// The event.
        run: Run,
    },
    /// All who followed have it, or are gone.
    Flushed {
        /// The call.
        call: u64,
    },
    /// Events, in order within each shard.
    Page {
        /// The call.
        call: u64,
        /// By shard.
        parts: Vec<Part>,
    },
    /// Ends of shards.
    Ends {
        /// The call.
        call: u64,
        /// Position of the newest event of each shard that has, or had, any.
        ends: Vec<(Shard, Position)>,
        /// The longest event that its keeper takes, in bytes.
        longest: u32,
    },
    /// No answer.
    Refused {
        /// The call.
        call: u64,
        /// Why.
        why: Why,
    },
}

/// Who goes first where the share of a turn is not enough for all.
#[derive(Debug, Default)]
struct Turn {
    /// The last route and the last way on which something was sent: those behind them.
    last: (Option<Route>, Option<Way>),
    /// What was asked of this node, before what it asks and writes itself.
    serves: bool,
}

/// The same, from behind `last` on.
fn from_behind<T: Ord>(mut all: Vec<T>, last: Option<&T>) -> Vec<T> {
    let next = last.map_or(0, |last| all.partition_point(|one| one <= last));
    all.rotate_left(next);
    all
}

/// The plane. Starts empty: it keeps and uses nothing until commands say so.
#[derive(Debug)]
pub struct BusPlane {
    me: EntityId,
    serving: Serving,
    client: Client,
    peers: BTreeMap<EntityId, Peer>,
    /// The same, by handle.
    names: BTreeMap<Peer, EntityId>,
    /// Lanes that are to be closed.
    closing: BTreeMap<Lane, Why>,
    /// Lanes without room.
    blocked: BTreeSet<Lane>,
    /// Lanes for what may get lost.
    loose: Loose,
    turn: Turn,
    /// What came for the half that keeps events, until it can ask who may do that; and its length, if its sender waits to hear that it
    /// was dealt with.
    arrived: VecDeque<(Way, Option<Frame>, usize)>,
    /// Ways that were closed behind some of that.
    over: Vec<Way>,
    /// Events that nobody here may use any more, by keeper and name.
    leaving: Vec<(EntityId, String)>,
    /// Messages that were dealt with, and their length.
    dealt: Vec<(Lane, usize)>,
    /// Who wants to know when all who follow a log have what was written, and its name.
    flushing: Vec<(u64, String)>,
    locals: u32,
    /// What [`Effects::rights`] said last.
    rights: u64,
    now: Instant,
}

impl BusPlane {
    /// Of the node `me` in its life `epoch`, which rises with every start: the major part of positions rises with it.
    pub fn new(me: EntityId, epoch: u64) -> Self {
        Self {
            me,
            serving: Serving::new(epoch),
            client: Client::default(),
            peers: BTreeMap::new(),
            names: BTreeMap::new(),
            closing: BTreeMap::new(),
            blocked: BTreeSet::new(),
            loose: Loose::default(),
            turn: Turn::default(),
            arrived: VecDeque::new(),
            over: Vec::new(),
            leaving: Vec::new(),
            dealt: Vec::new(),
            flushing: Vec::new(),
            locals: 0,
            rights: 0,
            now: Instant::ZERO,
        }
    }

    /// With a secret of the node, for what writers must not be able to guess.
    #[must_use]
    pub fn hiding(mut self, secret: u64) -> Self {
        self.serving.hides(secret);
        self
    }

    fn route(&self, to: EntityId, role: Role, name: String) -> Result<Route, Why> {
        if name.is_empty() || name.len() > MAX_NAME {
            return Err(Why::Limit);
        }
        let here = to == self.me || self.peers.contains_key(&to);
        if here { Ok((to, role, name.into())) } else { Err(Why::NotConnected) }
    }

    fn call(&mut self, call: u64, route: Result<Route, Why>, frame: Frame) {
        match route {
            Ok(route) => self.client.call(call, route, frame),
            Err(why) => self.client.events.push_back(Event::Refused { call, why }),
        }
    }

    /// Opens the way of a route. `None`: there is no room for a lane, or the node is gone.
    fn open(&mut self, fx: &mut dyn Effects, route: &Route) -> Option<Way> {
        let (to, role, name) = route;
        if *to == self.me {
            return Some(self.open_here(route));
        }
        let peer = *self.peers.get(to)?;
        // Reads are answered as they can be; a lane keeps them apart by number, not by order.
        let way = Way::Lane(open_lane(fx, peer, Mode::Reliable, (role.told() as u8, &**name))?);
        self.client.opened(route, way, Some(peer), room(fx, way));
        Some(way)
    }

    /// Opens the way of a route to this node itself.
    fn open_here(&mut self, route: &Route) -> Way {
        self.locals = self.locals.wrapping_add(1);
        let way = Way::Local(self.locals);
        self.serving.opened_here(way, self.me, route.1.told(), &route.2);
        self.client.opened(route, way, None, usize::MAX);
        way
    }

    /// Ends a log behind what this node wrote to it: else neither its disk nor its readers would hear of that.
    fn unhost(&mut self, name: &str) {
        let route: Route = (self.me, Role::Write, name.into());
        while let Some(frame) = self.client.pop(&route) {
            let way = self.client.way(&route).unwrap_or_else(|| self.open_here(&route));
            self.serving.received(self.now, way, Some(frame));
        }
        self.serving.unhost(name);
    }

    /// Sends what routes have.
    fn send(&mut self, fx: &mut dyn Effects) {
        while let Some((way, no)) = self.client.bar(fx) {
            if let Some(Way::Lane(lane)) = way {
                self.closing.insert(lane, Why::NoGrant(no));
            }
        }
        for route in from_behind(self.client.busy(), self.turn.last.0.as_ref()) {
            let mut sent = false;
            let Some(way) = self.client.way(&route).or_else(|| self.open(fx, &route)) else {
                self.client.end(&route, Why::Full);
                continue;
            };
            while let Some(frame) = self.client.peek(&route) {
                match way {
                    Way::Lane(lane) if fx.largest(lane).is_some_and(|most| frame.size() > most) => {
                        self.client.too_long(&route);
                    }
                    Way::Lane(lane) if put(fx, &mut self.blocked, lane, frame).is_none() => break,
                    Way::Lane(_) => sent = self.client.pop(&route).is_some(),
                    Way::Local(_) => {
                        let frame = self.client.pop(&route);
                        self.serving.received(self.now, way, frame);
                    }
                }
            }
            if sent {
                self.turn.last.0 = Some(route);
            }
        }
    }

    /// Takes what came for this node.
    fn receive(&mut self, fx: &dyn Effects) {
        while let Some((way, frame, len)) = self.arrived.pop_front() {
            self.serving.check(way, fx);
            let may = frame.as_ref().is_none_or(|frame| self.serving.lets_say(way, frame, fx));
            let waits = may && self.serving.received(self.now, way, frame);
            if let Way::Lane(lane) = way
                && len > 0
                && !waits
            {
                self.dealt.push((lane, len));
            }
        }
        self.over.drain(..).for_each(|way| self.serving.closed(way));
    }

    /// Closes ways that nobody uses any more, behind what was sent: a keeper has to hear which jobs were begun, and which were not.
    fn close_unused(&mut self) {
        for (to, name) in core::mem::take(&mut self.leaving) {
            for way in self.client.unused(&to, &name) {
                match way {
                    Way::Lane(lane) => _ = self.closing.insert(lane, Why::NoTopic),
                    Way::Local(_) => self.serving.closed(way),
                }
            }
        }
    }

    /// Goes on with the disk, and tells senders what was dealt with.
    fn store(&mut self, fx: &mut dyn Effects) {
        self.client.events.extend(core::iter::from_fn(|| self.serving.poll_logs()));
        while let Some((call, refused)) = self.serving.poll_hosted() {
            self.client.events.push_back(Event::Hosted { call, refused });
        }
        while let Some((call, why)) = self.serving.poll_unflushed() {
            self.client.events.push_back(Event::Refused { call, why });
        }
        while let Some((ticket, op)) = self.serving.poll_store() {
            fx.store(ticket, op);
        }
        self.serving.give_credit(self.now, fx);
        self.dealt.drain(..).for_each(|(lane, len)| fx.consumed(lane, len));
    }

    /// Gives what is asked of this node.
    fn serve(&mut self, fx: &mut dyn Effects) {
        let busy = from_behind(self.serving.busy(), self.turn.last.1.as_ref());
        let looks = (LOOKS / busy.len().max(1)).max(LEAST_LOOKS);
        for way in busy {
            if matches!(way, Way::Lane(_)) && fx.is_spent() {
                continue;
            }
            self.serving.looks = looks;
            self.serving.check(way, fx);
            match way {
                Way::Lane(lane) if self.blocked.contains(&lane) => {}
                Way::Lane(lane) => self.give(fx, way, lane),
                Way::Local(_) => {
                    while let Some(frame) = self.serving.poll(self.now, way, PART) {
                        self.client.received(self.now, way, Some(frame));
                    }
                }
            }
            if let Some(why) = self.serving.poll_close(way) {
                match way {
                    Way::Lane(lane) => {
                        self.closing.insert(lane, why);
                        self.ended(lane, why);
                    }
                    Way::Local(_) => self.client.closed(way, why),
                }
            }
        }
    }

    /// Sends what a lane has room for.
    fn give(&mut self, fx: &mut dyn Effects, way: Way, lane: Lane) {
        let most = if self.serving.loses(way) { LOOSE_PART } else { PART };
        let part = most.min(room(fx, way));
        while let Some(frame) = self.serving.poll(self.now, way, part) {
            let fits = fx.largest(lane).is_none_or(|most| frame.size() <= most);
            let frame = if fits { frame } else { self.serving.too_long(way, frame) };
            let out = if frame.may_get_lost() { self.loose_lane(fx, lane) } else { lane };
            let has_room = self.loose.has_room(out);
            let sent = if has_room { put(fx, &mut self.blocked, out, &frame) } else { None };
            let Some(number) = sent else {
                // It is the way that waits, whichever lane has no room.
                if self.blocked.remove(&out) || !has_room {
                    self.blocked.insert(lane);
                }
                self.serving.unpoll(way, frame);
                return;
            };
            if out == lane {
                self.serving.sent(way, number);
            } else {
                self.loose.given(out, number);
                self.serving.waits_beside(way, true);
            }
            self.turn.last.1 = Some(way);
        }
    }

    /// Where what may get lost goes to who follows on this lane. Without a place for another one it goes there, too.
    fn loose_lane(&mut self, fx: &mut dyn Effects, lane: Lane) -> Lane {
        if let Some(loose) = self.loose.beside(lane) {
            return loose;
        }
        let reader = self.serving.reader(Way::Lane(lane));
        let opened = reader.and_then(|(peer, name)| open_lane(fx, peer, Mode::FireAndForget, (LOOSE, name)));
        self.loose.opened(lane, opened)
    }

    /// Nobody follows on this lane any more.
    fn ended(&mut self, lane: Lane, why: Why) {
        if let Some(loose) = self.loose.ended(lane) {
            self.closing.insert(loose, why);
        }
    }

    /// What waits for this lane may go on.
    fn writable(&mut self, lane: Lane) {
        self.blocked.remove(&lane);
        self.serving.writable(Way::Lane(lane));
        self.client.writable(Way::Lane(lane));
    }
}

/// Opens a lane for a role, of events of this name.
fn open_lane(fx: &mut dyn Effects, peer: Peer, mode: Mode, (role, name): (u8, &str)) -> Option<Lane> {
    let mut head = [0; MAX_HEAD];
    let end = 2 + name.len();
    head[..2].copy_from_slice(&[VERSION, role]);
    head[2..end].copy_from_slice(name.as_bytes());
    fx.open(peer, &LaneSpec { kind: KIND, mode, priority: 16, head: &head[..end], control: false })
}

/// Bytes of events that a frame may have, as its reader takes no longer message.
fn room(fx: &dyn Effects, way: Way) -> usize {
    let most = if let Way::Lane(lane) = way { fx.largest(lane) } else { None };
    most.map_or(usize::MAX, |most| most.saturating_sub(AROUND))
}

/// Sends a frame, and answers its number; `None` if there is no room now.
fn put(fx: &mut dyn Effects, blocked: &mut BTreeSet<Lane>, lane: Lane, frame: &Frame) -> Option<u64> {
    let size = frame.size();
    let Some(room) = fx.reserve(lane, size) else {
        // Else it is the turn that is over, and nobody will say that there is room.
        if !fx.is_spent() {
            blocked.insert(lane);
        }
        return None;
    };
    let mut w = Writer::new(room);
    let fits = frame.encode(&mut w).is_ok() && w.used() == size;
    debug_assert!(fits, "a frame knows its size");
    blocked.remove(&lane);
    Some(fx.commit(lane, size))
}

impl Plane for BusPlane {
    type Cmd = Command;
    type Event = Event;

    fn handle(&mut self, now: Instant, input: In<'_>) {
        self.now = now;
        match input {
            In::Up(peer, entity, _) => {
                self.peers.insert(entity, peer);
                self.names.insert(peer, entity);
            }
            In::Down(peer, _) => {
                self.serving.down(peer);
                self.loose.retain(|lane| self.serving.has(Way::Lane(lane)));
                // The newer association of the same peer stays.
                let entity = self.names.remove(&peer).filter(|entity| self.peers.get(entity) == Some(&peer));
                entity.map(|entity| self.peers.remove(&entity));
                self.client.down(peer, entity.as_ref());
            }
            In::Opened(peer, lane, head) => {
                let way = Way::Lane(lane);
                let role = match head.get(..2) {
                    Some([VERSION, 1]) => Some(Role::Write),
                    Some([VERSION, 2]) => Some(Role::Read),
                    _ => None,
                };
                let name = head.get(2..).and_then(|name| core::str::from_utf8(name).ok());
                let Some(entity) = self.names.get(&peer) else { return };
                match (role, name) {
                    (Some(role), Some(name)) => self.serving.opened(way, (peer, *entity), role, name),
                    (None, Some(name)) if head.starts_with(&[VERSION, LOOSE]) => {
                        let unwanted = self.client.hears(way, (*entity, Role::Read, name.into()));
                        let Some(Way::Lane(unwanted)) = unwanted else { return };
                        self.closing.insert(unwanted, Why::NoTopic);
                    }
                    _ => self.serving.opened_badly(way, (peer, *entity)),
                }
            }
            In::Msg(_, lane, _, data) => {
                let (way, frame) = (Way::Lane(lane), Frame::decode_exact(data).ok());
                let len = if self.serving.holds() { data.len() } else { 0 };
                if self.serving.has(way) {
                    self.arrived.push_back((way, frame, len));
                    return;
                }
                if self.client.has(way) && !self.client.received(now, way, frame) {
                    self.client.closed(way, Why::Violation);
                    self.closing.insert(lane, Why::Violation);
                }
                if len > 0 {
                    self.dealt.push((lane, len));
                }
            }
            In::Writable(lane) => self.writable(self.loose.reads(lane).unwrap_or(lane)),
            In::Closed(lane, ended) => {
                let why = match ended {
                    Ended::ByPeer(code) => Why::from_code(code),
                    Ended::Refused(Refusal::Full) => Why::Full,
                    Ended::Refused(_) => Why::NoPlane,
                };
                self.blocked.remove(&lane);
                if self.arrived.iter().any(|(way, ..)| *way == Way::Lane(lane)) {
                    self.over.push(Way::Lane(lane));
                } else {
                    self.serving.closed(Way::Lane(lane));
                }
                self.client.closed(Way::Lane(lane), why);
                // What waits beside it is dropped: nobody would look at the right to that any more.
                self.ended(lane, Why::NotAllowed);
                if let Some(reads) = self.loose.refused(lane) {
                    self.serving.waits_beside(Way::Lane(reads), false);
                    self.writable(reads);
                }
            }
            In::Acked(lane, number) => {
                self.serving.acked(now, Way::Lane(lane), number);
                self.loose.left(lane, number);
                let Some(reads) = self.loose.reads(lane) else { return };
                self.serving.waits_beside(Way::Lane(reads), self.loose.waits(lane));
                if self.blocked.contains(&reads) {
                    self.writable(reads);
                }
            }
            In::Stored(ticket, result) => self.serving.stored(now, ticket, result),
            In::Wall(wall) => self.serving.wall(now, nanos(wall.unix)),
            In::MayOpen(_) | In::Job(..) | In::Unreached(_) | In::Silent(_) | In::Back(_) => {}
        }
    }

    fn command(&mut self, now: Instant, command: Command) {
        self.now = now;
        match command {
            Command::Host { call, name, hosting } => {
                let fits = !name.is_empty() && name.len() <= MAX_NAME;
                let done = match (fits, hosting.durable) {
                    (false, _) => Err(Why::Limit),
                    (_, false) => self.serving.host_anew(now, &name, hosting),
                    (_, true) => match self.serving.host_durably(now, call, name, hosting) {
                        // When what is there was read.
                        Ok(()) => return,
                        Err(why) => Err(why),
                    },
                };
                self.client.events.push_back(Event::Hosted { call, refused: done.err() });
            }
            Command::Replicated { call, name, what } => self.serving.keeping(now, call, name, what),
            Command::Unhost { name } => self.unhost(&name),
            Command::Count { call, name } => {
                let counts = self.serving.counts(&name);
                self.client.events.push_back(Event::Counts { call, counts });
            }
            Command::Link { link, to, name } => match self.route(to, Role::Write, name) {
                Ok(route) => self.client.link(link, route),
                Err(why) => self.client.events.push_back(Event::Broken { link, why }),
            },
            Command::Append { link, shard, first, run } => match self.client.free_way(link) {
                Some(way) if self.serving.keep_at_once(now, way, shard, &run) => {
                    self.client.kept(link, wire::last(first, &run));
                }
                _ => self.client.append(Frame::Append { link, shard, first, run }),
            },
            Command::Doubt { link } => self.client.doubt(link),
            Command::Unlink { link } => self.client.unlink(link),
            Command::Read { call, to, name, events, bytes, until, from, names } => {
                let route = self.route(to, Role::Read, name);
                self.call(call, route, Frame::Read { call, events, bytes, until, from, names });
            }
            Command::Take { call, to, name, group, events, bytes, names } => {
                let fits = !group.is_empty() && group.len() <= MAX_NAME;
                let route =
                    self.route(to, Role::Work, name).and_then(|to| fits.then_some(to).ok_or(Why::Limit));
                self.call(call, route, Frame::Take { call, group, events, bytes, names });
            }
            Command::Took { call, to, name, group, event, anchor, lent, work } => {
                let route = self.route(to, Role::Work, name);
                self.call(call, route, Frame::Took { call, group, event, anchor, lent, work });
            }
            Command::Aside { call, name, after } => self.serving.ask_aside(call, name, after),
            Command::Give { call, bytes } => self.client.give(call, bytes),
            Command::Flush { call, name } => {
                // Behind what was written: that may be on its way to the log.
                self.flushing.push((call, name));
            }
            Command::Ask { call, to, name, write } => {
                let route = self.route(to, if write { Role::Write } else { Role::Read }, name);
                self.call(call, route, Frame::Ask { call });
            }
            Command::Cancel { call } => {
                self.client.cancel(call);
                self.flushing.retain(|(flush, _)| *flush != call);
                self.serving.unflush(call);
                self.serving.unask_aside(call);
            }
            Command::Finish { call } => self.client.finish(call),
            Command::Leave { to, name } => self.leaving.push((to, name)),
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.now = now;
    }

    fn drain(&mut self, fx: &mut dyn Effects) {
        if core::mem::replace(&mut self.rights, fx.rights()) != fx.rights() {
            self.serving.doubt();
        }
        self.receive(fx);
        self.serving.settle(self.now);
        let serves = self.turn.serves;
        if serves {
            self.serve(fx);
        }
        self.send(fx);
        self.close_unused();
        for (call, name) in core::mem::take(&mut self.flushing) {
            self.serving.check_busy(fx);
            if let Err(why) = self.serving.flush(call, &name) {
                self.client.events.push_back(Event::Refused { call, why });
            }
        }
        if !serves {
            self.serve(fx);
        }
        self.turn.serves = fx.is_spent() && !serves;
        while let Some(call) = self.serving.poll_flushed() {
            self.client.events.push_back(Event::Flushed { call });
        }
        while let Some((call, answer)) = self.serving.poll_aside() {
            self.client.events.push_back(match answer {
                Ok(Aside { number, group, at, run, .. }) => Event::Aside { call, number, group, at, run },
                Err(why) => Event::Refused { call, why },
            });
        }
        self.store(fx);
        while let Some((lane, why)) = self.closing.pop_first() {
            self.blocked.remove(&lane);
            if why.is_denied() {
                // Nor may it have what is on its way.
                fx.reset(lane, why.code());
            } else {
                fx.close(lane, why.code());
            }
        }
    }

    fn poll_event(&mut self) -> Option<Event> {
        self.client.events.pop_front()
    }

    fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        // Lanes without room are told when they have some.
        let lane_free = |way: Way| !matches!(way, Way::Lane(lane) if self.blocked.contains(&lane));
        let out =
            self.client.any_busy(lane_free) || self.serving.any_busy(lane_free) || !self.closing.is_empty();
        let came = !self.arrived.is_empty() || !self.flushing.is_empty() || !self.leaving.is_empty();
        let output = (out || came || !self.client.events.is_empty()).then_some((self.now, Reason::Output));
        earlier(output, self.serving.due().map(|at| (at, Reason::Plane)))
    }

    fn ceiling(&self) -> u64 {
        (size_of::<Self>() as u64 + self.client.ceiling()).saturating_add(self.serving.ceiling())
    }

    fn leave(&mut self, now: Instant) {
        self.now = now;
        self.serving.leave(now);
    }

    fn owes(&self) -> bool {
        self.serving.owes()
    }

    fn admit(&self, kind: u8) -> Result<(), Refusal> {
        if kind == KIND { Ok(()) } else { Err(Refusal::UnknownKind(kind)) }
    }

    fn holds(&self, _: u8) -> bool {
        self.serving.holds()
    }

    fn weight(command: &Command) -> usize {
        match command {
            Command::Append { run, .. } => run.bytes(),
            Command::Replicated { what: Keeping::Keep { record, .. }, .. } => record.len(),
            Command::Read { from, name, names, .. } => {
                from.len() * size_of::<From>() + name.len() + names.iter().map(String::len).sum::<usize>()
            }
            _ => 0,
        }
    }

    fn addressee(event: &Event) -> Option<u64> {
        Some(match event {
            Event::Hosted { call, .. }
            | Event::Records { call, .. }
            | Event::Image { call, .. }
            | Event::Due { call }
            | Event::Counts { call, .. }
            | Event::Part { call, .. }
            | Event::Lent { call, .. }
            | Event::Aside { call, .. }
            | Event::Flushed { call }
            | Event::Page { call, .. }
            | Event::Ends { call, .. }
            | Event::Refused { call, .. } => *call,
            Event::Acked { link, .. } | Event::Broken { link, .. } => *link,
        })
    }
}

#[cfg(test)]
mod tests;
