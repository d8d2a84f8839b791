//! The half that uses events which another node keeps, or this one.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::Serialize;

use super::wire::{Frame, Until, Why, cost, may_get_lost};
use super::{EACH, Event, PART, Role, Way};
use crate::authority::{No, Pass, Right};
use crate::bus::{MAX_EVENT, Position, Shard};
use crate::identity::EntityId;
use crate::lane::Effects;
use crate::log::Run;
use crate::session::Peer;
use crate::time::Instant;

/// Bytes of events that may get lost, with which a follower has not dealt. With more it is to ask again: what is there by then is newer.
/// Two of the longest have room.
const MISSED: usize = 2 << 20;

/// Where frames go: whose events, for what, of which name. It is copied for each run of events.
pub(super) type Route = (EntityId, Role, Arc<str>);

/// Events of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Part {
    /// The shard.
    pub shard: Shard,
    /// Events that are gone, before `runs`: after the first position, up to the second. None, if they are the same: there the
    /// reader stands. If events follow there, and it does not stand there yet, those up to there got lost on their way, or come later.
    pub lost: Option<(Position, Position)>,
    /// More are there already.
    pub more: bool,
    /// Runs with the position of their first event.
    pub runs: Vec<(Position, Run)>,
}

impl Part {
    /// What it uses up of the bytes that a reader has room for.
    pub fn cost(&self) -> usize {
        cost(&self.runs)
    }

    /// Whether its loss [leads back](Position::rewinds_to).
    pub fn rewinds(&self) -> bool {
        self.lost.is_some_and(|(from, to)| from.rewinds_to(to))
    }
}

#[derive(Debug, Default)]
struct Path {
    way: Option<Way>,
    /// Whose lane it is.
    peer: Option<Peer>,
    /// The longest event that it takes, in bytes.
    longest: u32,
    out: VecDeque<Frame>,
}

#[derive(Debug)]
struct Call {
    route: Route,
    parts: Vec<Part>,
    /// What may still come.
    bytes: usize,
    /// It reads events, and does not only ask where they end.
    reads: bool,
    /// What came that may get lost, and was not dealt with.
    loose: usize,
    /// That was too much, and is told.
    behind: bool,
    /// Parts are told as they come.
    follows: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Client {
    paths: BTreeMap<Route, Path>,
    ways: BTreeMap<Way, Route>,
    /// Ways that keepers opened for what may get lost.
    loose: BTreeMap<Way, Route>,
    /// Links by their number, with where they go.
    links: BTreeMap<u64, Route>,
    /// Routes of links that last only while their keeper may host the name, and that it may.
    doubted: BTreeMap<Route, Option<Pass>>,
    calls: BTreeMap<u64, Call>,
    busy: BTreeSet<Route>,
    /// Bytes of events that wait to be sent.
    queued: usize,
    pub events: VecDeque<Event>,
}

impl Client {
    fn push(&mut self, route: &Route, frame: Frame) {
        if let Frame::Append { run, .. } = &frame {
            self.queued += run.bytes();
        }
        self.paths.entry(route.clone()).or_default().out.push_back(frame);
        self.busy.insert(route.clone());
    }

    /// A link for writing, by the number under which its events come.
    pub fn link(&mut self, link: u64, route: Route) {
        self.links.insert(link, route);
    }

    /// Sends events on a link. Of a link that is over they are dropped: it has told so.
    pub fn append(&mut self, frame: Frame) {
        let Frame::Append { link, .. } = frame else { return };
        if let Some(route) = self.links.get(&link).cloned() {
            self.push(&route, frame);
        }
    }

    /// The way of a link, if it is open, nothing waits for it, and no right has to be looked at.
    pub fn free_way(&self, link: u64) -> Option<Way> {
        let route = self.links.get(&link).filter(|route| !self.doubted.contains_key(*route))?;
        self.paths.get(route).filter(|path| path.out.is_empty())?.way
    }

    /// The events of a link are kept up to this one, and no frame says so. That is told once for runs that follow each other.
    pub fn kept(&mut self, link: u64, upto: u64) {
        match self.events.back_mut() {
            Some(Event::Acked { link: of, upto: told, .. }) if *of == link => *told = upto,
            _ => self.events.push_back(Event::Acked { link, upto, end: None }),
        }
    }

    /// Nobody uses the link any more.
    pub fn unlink(&mut self, link: u64) {
        self.links.remove(&link);
        self.doubted.retain(|route, _| self.links.values().any(|used| used == route));
    }

    /// A link is over as soon as its keeper may not host the name.
    pub fn doubt(&mut self, link: u64) {
        if let Some(route) = self.links.get(&link) {
            // An answer that is still here may be of an earlier association.
            self.doubted.insert(route.clone(), None);
        }
    }

    /// Ends the next route whose keeper has lost that right: its way, if it was open, and why.
    pub fn bar(&mut self, fx: &dyn Effects) -> Option<(Option<Way>, No)> {
        let mut unsure =
            self.doubted.iter_mut().filter(|(_, pass)| !pass.is_some_and(|pass| fx.holds(&pass)));
        let (route, no) = unsure.find_map(|(route, pass)| {
            let may = fx.may(&route.0, Right::Host, &route.2);
            *pass = may.ok();
            may.err().map(|no| (route.clone(), no))
        })?;
        let way = self.way(&route);
        self.doubted.remove(&route);
        // To its writers that node does not keep the name any more.
        self.end(&route, Why::NoTopic);
        Some((way, no))
    }

    /// Asks something; the answer carries the number of the call.
    pub fn call(&mut self, call: u64, route: Route, frame: Frame) {
        if matches!(frame, Frame::Took { call: 0, .. }) {
            return self.push(&route, frame);
        }
        // The event that passes the limit comes whole, and a part is cut behind the event that passes its own.
        let most =
            |bytes: u32, shards: usize| bytes as usize + PART + MAX_EVENT as usize + (shards + 1) * EACH * 2;
        let bytes = match &frame {
            Frame::Read { bytes, from, .. } => most(*bytes, from.len()),
            Frame::Take { bytes, .. } => most(*bytes, 1),
            _ => 0,
        };
        let reads = matches!(frame, Frame::Read { .. } | Frame::Take { .. });
        let follows = matches!(frame, Frame::Read { until: Until::Cancelled, .. } | Frame::Take { .. });
        let state =
            Call { route: route.clone(), parts: Vec::new(), bytes, loose: 0, behind: false, reads, follows };
        self.calls.insert(call, state);
        self.push(&route, frame);
    }

    /// Who follows has room for more.
    pub fn give(&mut self, call: u64, bytes: u32) {
        let Some(state) = self.calls.get_mut(&call) else { return };
        // What may get lost takes nothing of the window at its keeper.
        let loose = state.loose.min(bytes as usize);
        state.loose -= loose;
        let bytes = bytes - loose as u32;
        if bytes == 0 {
            return;
        }
        state.bytes = state.bytes.saturating_add(bytes as usize);
        let waiting = self.paths.get_mut(&state.route).into_iter().flat_map(|path| &mut path.out);
        // A keeper that sends and takes nothing must not make these pile up.
        for frame in waiting {
            if let Frame::Give { call: of, bytes: all } = frame
                && *of == call
            {
                *all = all.saturating_add(bytes);
                return;
            }
        }
        let route = state.route.clone();
        self.push(&route, Frame::Give { call, bytes });
    }

    /// The caller wants no more than what there is by now. The answer comes behind what is on its way; if nobody is
    /// there to give it, the association ends over this.
    pub fn finish(&mut self, call: u64) {
        if let Some(route) = self.calls.get(&call).map(|call| call.route.clone()) {
            self.push(&route, Frame::Ask { call });
        }
    }

    /// The caller waits no more. What has not left for him does not leave.
    pub fn cancel(&mut self, call: u64) {
        let Some(Call { route, reads, .. }) = self.calls.remove(&call) else { return };
        let Some(path) = self.paths.get_mut(&route) else { return };
        let mut has_left = reads;
        path.out.retain(|frame| match frame {
            Frame::Read { call: of, .. } | Frame::Take { call: of, .. } if *of == call => {
                has_left = false;
                false
            }
            Frame::Give { call: of, .. } | Frame::Ask { call: of } => *of != call,
            _ => true,
        });
        if has_left {
            self.push(&route, Frame::Cancel { call });
        } else if path.out.is_empty() {
            self.busy.remove(&route);
        }
    }

    /// What came on a way; `None` if it does not decode. Answers whether that was in order; if not, the way is
    /// to be closed.
    pub fn received(&mut self, now: Instant, way: Way, frame: Option<Frame>) -> bool {
        let Some(route) = self.ways.get(&way).or_else(|| self.loose.get(&way)) else { return true };
        let ours = |call: &Call| call.route == *route;
        match frame {
            Some(Frame::Appended { link, upto, end }) => {
                if self.links.get(&link) == Some(route) {
                    self.events.push_back(Event::Acked { link, upto, end });
                }
            }
            Some(Frame::Failed { link, why }) => {
                if self.links.get(&link) == Some(route) {
                    self.links.remove(&link);
                    self.events.push_back(Event::Broken { link, why });
                }
            }
            Some(Frame::Part { call: number, shard, lost, more, runs }) => {
                let Some(call) = self.calls.get_mut(&number).filter(|c| ours(c)) else { return true };
                let took = cost(&runs);
                if may_get_lost(lost, &runs) {
                    if call.behind || call.loose > 0 && call.loose + took > MISSED {
                        if !core::mem::replace(&mut call.behind, true) {
                            self.events.push_back(Event::Refused { call: number, why: Why::Down });
                        }
                        return true;
                    }
                    call.loose += took;
                } else {
                    let Some(left) = call.bytes.checked_sub(took) else { return false };
                    call.bytes = left;
                }
                if call.follows {
                    let here = lost.filter(|(from, upto)| from == upto);
                    let lost = if planted!(GapUntold) { here } else { lost };
                    let runs = if planted!(BatchTorn) { runs.into_iter().rev().collect() } else { runs };
                    let part = Part { shard, lost, more, runs };
                    self.events.push_back(Event::Part { call: number, came: now, part });
                    return true;
                }
                match call.parts.last_mut().filter(|part| part.shard == shard && lost.is_none()) {
                    Some(part) => {
                        part.runs.extend(runs);
                        part.more = more;
                    }
                    None => call.parts.push(Part { shard, lost, more, runs }),
                }
            }
            Some(Frame::Lent { call: number, group, lent, lost, runs }) => {
                let Some(call) = self.calls.get_mut(&number).filter(|c| ours(c)) else { return true };
                let Some(left) = call.bytes.checked_sub(cost(&runs)) else { return false };
                call.bytes = left;
                let part = Part { shard: 0, lost: None, more: false, runs };
                self.events.push_back(Event::Lent { call: number, group, lent, lost, came: now, part });
            }
            Some(Frame::Done { call }) => {
                if self.calls.get(&call).is_some_and(ours)
                    && let Some(done) = self.calls.remove(&call)
                {
                    self.events.push_back(Event::Page { call, parts: done.parts });
                }
            }
            Some(Frame::Ends { call, ends }) => {
                if self.calls.get(&call).is_some_and(ours) {
                    let longest = self.paths.get(route).map_or(0, |path| path.longest);
                    self.calls.remove(&call);
                    self.events.push_back(Event::Ends { call, ends, longest });
                }
            }
            Some(Frame::Refused { call, why }) => {
                if self.calls.get(&call).is_some_and(ours) {
                    self.calls.remove(&call);
                    self.events.push_back(Event::Refused { call, why });
                }
            }
            _ => return false,
        }
        true
    }

    /// Whether a way is one of this half.
    pub fn has(&self, way: Way) -> bool {
        self.ways.contains_key(&way) || self.loose.contains_key(&way)
    }

    /// A keeper opened a way for what may get lost. Answers the way to close: this one if nobody reads there, else the one before. That may
    /// be the newer one, whose keeper has to learn that nobody listens.
    pub fn hears(&mut self, way: Way, route: Route) -> Option<Way> {
        if !self.paths.contains_key(&route) {
            return Some(way);
        }
        let before = self.loose.iter().find(|(_, known)| **known == route).map(|(way, _)| *way);
        self.loose.retain(|_, known| *known != route);
        self.loose.insert(way, route);
        before
    }

    /// A way is over.
    pub fn closed(&mut self, way: Way, why: Why) {
        self.loose.remove(&way);
        if let Some(route) = self.ways.get(&way).cloned() {
            self.end(&route, why);
        }
    }

    /// An association is gone: what went over it ends, and, if nothing else leads to `entity`, all to it.
    pub fn down(&mut self, peer: Peer, entity: Option<&EntityId>) {
        let over = |(route, path): &(&Route, &Path)| path.peer == Some(peer) || entity == Some(&route.0);
        let gone: Vec<Route> = self.paths.iter().filter(over).map(|(route, _)| route.clone()).collect();
        gone.iter().for_each(|route| self.end(route, Why::Down));
        // Links that sent nothing yet have no path.
        self.end_uses(|route| entity == Some(&route.0), Why::Down);
    }

    /// A route is over, with everything on it.
    pub fn end(&mut self, route: &Route, why: Why) {
        if let Some(path) = self.paths.remove(route) {
            path.out.iter().for_each(|frame| self.queued = self.queued.saturating_sub(bytes(frame)));
            path.way.map(|way| self.ways.remove(&way));
            self.loose.retain(|_, known| known != route);
        }
        self.busy.remove(route);
        self.end_uses(|other| other == route, why);
    }

    /// The next frame of a route is longer than its peer will ever take: the link or call that it belongs to is over,
    /// and nothing of that link is sent past it.
    pub fn too_long(&mut self, route: &Route) {
        let why = Why::Limit;
        match self.pop(route) {
            Some(Frame::Append { link, .. }) => {
                let of_link = |frame: &Frame| matches!(frame, Frame::Append { link: of, .. } if *of == link);
                if let Some(path) = self.paths.get_mut(route) {
                    let gone: usize = path.out.iter().filter(|frame| of_link(frame)).map(bytes).sum();
                    self.queued = self.queued.saturating_sub(gone);
                    path.out.retain(|frame| !of_link(frame));
                }
                if self.links.remove(&link).is_some() {
                    self.events.push_back(Event::Broken { link, why });
                }
            }
            Some(
                Frame::Read { call, .. }
                | Frame::Take { call, .. }
                | Frame::Took { call, .. }
                | Frame::Ask { call },
            ) if self.calls.remove(&call).is_some() => {
                self.events.push_back(Event::Refused { call, why });
            }
            _ => {}
        }
        if self.peek(route).is_none() {
            self.busy.remove(route);
        }
    }

    fn end_uses(&mut self, of: impl Fn(&Route) -> bool, why: Why) {
        let events = &mut self.events;
        self.links.retain(|link, route| {
            let ends = of(route);
            if ends {
                events.push_back(Event::Broken { link: *link, why });
            }
            !ends
        });
        self.calls.retain(|call, state| {
            let ends = of(&state.route);
            if ends {
                events.push_back(Event::Refused { call: *call, why });
            }
            !ends
        });
    }

    /// A way could not send, and may now.
    pub fn writable(&mut self, way: Way) {
        if let Some(route) = self.ways.get(&way) {
            self.busy.insert(route.clone());
        }
    }

    /// Routes that have something to send.
    pub fn busy(&self) -> Vec<Route> {
        self.busy.iter().cloned().collect()
    }

    /// Whether any route has something to send whose way is like that, or not open yet.
    pub fn any_busy(&self, like: impl Fn(Way) -> bool) -> bool {
        self.busy.iter().any(|route| self.way(route).is_none_or(&like))
    }

    /// The way of a route, if it was opened.
    pub fn way(&self, route: &Route) -> Option<Way> {
        self.paths.get(route)?.way
    }

    /// A route was opened. Its frames have room for so many bytes of events.
    pub fn opened(&mut self, route: &Route, way: Way, peer: Option<Peer>, room: usize) {
        if let Some(path) = self.paths.get_mut(route) {
            (path.way, path.peer) = (Some(way), peer);
            path.longest = u32::try_from(room).unwrap_or(MAX_EVENT).min(MAX_EVENT);
            self.ways.insert(way, route.clone());
        }
    }

    /// The next frame of a route, without taking it.
    pub fn peek(&self, route: &Route) -> Option<&Frame> {
        self.paths.get(route)?.out.front()
    }

    /// Takes it.
    pub fn pop(&mut self, route: &Route) -> Option<Frame> {
        let path = self.paths.get_mut(route)?;
        let frame = path.out.pop_front();
        if path.out.is_empty() {
            self.busy.remove(route);
        }
        if let Some(frame) = &frame {
            self.queued = self.queued.saturating_sub(bytes(frame));
        }
        frame
    }

    /// Routes to a name that nobody uses any more: no link, no call. What they have still to send nobody wants.
    pub fn unused(&mut self, to: &EntityId, name: &str) -> Vec<Way> {
        let used = |route: &Route| {
            self.links.values().any(|r| r == route) || self.calls.values().any(|call| call.route == *route)
        };
        let idle = |route: &&Route| route.0 == *to && *route.2 == *name && !used(route);
        let gone: Vec<Route> = self.paths.keys().filter(idle).cloned().collect();
        let take = |route: Route| {
            let way = self.way(&route);
            self.end(&route, Why::NoTopic);
            way
        };
        gone.into_iter().filter_map(take).collect()
    }

    /// Bytes that it may come to hold for the calls of now.
    pub fn ceiling(&self) -> u64 {
        let calls: usize = self.calls.values().map(|call| call.bytes + size_of::<Call>()).sum();
        let paths = self.paths.len() * (size_of::<Path>() + size_of::<Route>() * 2);
        (self.queued * 2 + calls + paths) as u64
    }
}

fn bytes(frame: &Frame) -> usize {
    if let Frame::Append { run, .. } = frame { run.bytes() } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::{EventId, Position, ProducerId};
    use crate::log::RunBuilder;

    /// Its last reader left half-way, and that was not even told yet.
    #[test]
    fn a_name_that_nobody_uses_leaves_nothing_open() {
        let (mut client, way) = (Client::default(), Way::Local(1));
        let route: Route = (EntityId([1; 32]), Role::Read, "plant".into());
        let (until, from, names) = (Until::Some, Vec::new(), Vec::new());
        let read = Frame::Read { call: 1, events: 1, bytes: 1, until, from, names };
        client.call(1, route.clone(), read);
        client.opened(&route, way, None, 0);
        client.pop(&route);
        assert_eq!(client.unused(&route.0, "plant"), []);
        client.cancel(1);
        assert_eq!(client.unused(&route.0, "plant"), [way]);
        assert!(client.busy().is_empty() && !client.has(way));
    }

    /// What its keeper showed may have been revoked in between, which raises no turn.
    #[test]
    fn a_new_link_goes_by_no_answer_of_an_earlier_association() {
        let mut client = Client::default();
        let route: Route = (EntityId([1; 32]), Role::Write, "plant".into());
        client.link(1, route.clone());
        client.doubted.insert(route.clone(), Some(Pass::FREE));
        client.end(&route, Why::Down);
        client.link(2, route.clone());
        client.doubt(2);
        client.unlink(1);
        assert_eq!(client.doubted.get(&route), Some(&None));
    }

    /// Its program does not look for a while, and then wants the newest.
    #[test]
    fn who_is_behind_with_what_may_get_lost_is_to_ask_again() {
        let (mut client, way) = (Client::default(), Way::Local(1));
        let route: Route = (EntityId([1; 32]), Role::Read, "plant".into());
        let (until, from, names) = (Until::Cancelled, Vec::new(), Vec::new());
        client.call(1, route.clone(), Frame::Read { call: 1, events: 1, bytes: 1, until, from, names });
        client.opened(&route, way, None, 0);
        client.pop(&route);
        let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq: 1 };
        let mut run = RunBuilder::new(id, 0);
        assert!(run.push(id, 0, &[7; MISSED / 4]));
        let (at, run) = (Position::new(5, 1), run.finish());
        for _ in 0..9 {
            let (lost, runs) = (Some((at, at)), alloc::vec![(at, run.clone())]);
            assert!(client.received(
                Instant::ZERO,
                way,
                Some(Frame::Part { call: 1, shard: 0, lost, more: false, runs })
            ));
        }
        let refused = Event::Refused { call: 1, why: Why::Down };
        assert_eq!((client.events.len(), client.events.back()), (4, Some(&refused)));
        client.cancel(1);
        assert_eq!(client.pop(&route), Some(Frame::Cancel { call: 1 }), "its keeper hears it");
    }

    /// The keeper is there and takes nothing, and whoever reads there tries for days.
    #[test]
    fn what_was_given_up_before_it_left_does_not_wait() {
        let mut client = Client::default();
        let route: Route = (EntityId([1; 32]), Role::Read, "plant".into());
        let read = |call| {
            let (until, from, names) = (Until::Cancelled, Vec::new(), Vec::new());
            Frame::Read { call, events: 1, bytes: 1, until, from, names }
        };
        for call in 1..100 {
            client.call(call, route.clone(), if call % 2 == 0 { read(call) } else { Frame::Ask { call } });
            client.finish(call);
            client.cancel(call);
        }
        assert!(client.peek(&route).is_none() && client.busy().is_empty());
        client.call(100, route.clone(), read(100));
        assert_eq!(client.pop(&route), Some(read(100)));
        (0..100).for_each(|_| client.give(100, 1_000));
        assert_eq!(client.pop(&route), Some(Frame::Give { call: 100, bytes: 100_000 }));
        client.finish(100);
        client.cancel(100);
        assert_eq!([client.pop(&route), client.pop(&route)], [Some(Frame::Cancel { call: 100 }), None]);
    }
}
