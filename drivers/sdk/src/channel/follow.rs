//! One reader of one channel of one publisher: it begins again where it was whenever the connection breaks.

use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;
use std::time::Duration;

use async_channel::Receiver;
use futures_util::StreamExt;
use futures_util::task::AtomicWaker;
use net_proto::authority::Grant;
use net_proto::bus::mesh::{
    BusPlane, Command, EACH, Event, IN_LOG, IN_NO_LOG, MAX_NAME, Part, Stand, Until, Why,
};
use net_proto::bus::{MAX_EVENT, Position};
use net_proto::codec::Wire;
use net_proto::identity::EntityId;
use net_proto::mesh::{self, Ask};
use net_proto::node::BuiltinEvent;
use serde::{Deserialize, Serialize};

use crate::call::CROSSED;
use crate::lines::Line;
use crate::port::{Events, Port};
use crate::rt::{self, Instant};
use crate::{Mesh, Peer, offers, places};

/// Bytes that may be under way to a reader from one publisher.
const WINDOW: u32 = 1 << 20;
/// The same until it is known that a question for what is new came in time. Else a slow link would make its answer look late, and the next
/// answer would wait behind a whole window.
const FIRST: u32 = 8 << 10;
/// Room for more is given in steps of at least this.
const STEP: usize = WINDOW as usize / 4;
/// More than a window brings, with the event that passes its limit. A lossy channel has none, and is read no further ahead of the program.
pub(super) const AHEAD: usize = 2 * WINDOW as usize + MAX_EVENT as usize;
/// Parts that may wait: as many as fit into the window.
const PARTS: usize = WINDOW as usize / EACH + 2;
/// How long a publisher that the mesh knows has to answer, before somebody is told that it does not.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// Pauses between attempts to reach it.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));
/// Who was refused asks again after so long, and then ever more rarely: a grant may come a moment later.
const REFUSED: Duration = Duration::from_secs(1);
/// Whoever is found later may have published before it heard of this reader, and messages take their time.
pub(super) const SLACK: Duration = Duration::from_micros(Stand::SLACK);
/// A reader says that it has known a channel for so much less, and a thousandth: clocks differ, and the channel must not look younger.
const MARGIN: Duration = Duration::from_millis(50);

/// A question for the last events may take so much longer than the best round trip. Else most would be asked again, and bring more than those.
const JITTER: Duration = Duration::from_millis(20);

/// A channel of a publisher.
pub(super) type Key = (EntityId, Arc<str>);

/// The bytes of the parts that a follower has told and the program has not taken. Its publisher gets no room in their place. It is used
/// only under the lock of its subscription.
#[derive(Debug, Default)]
pub(super) struct Unread {
    bytes: AtomicUsize,
    /// At how many the follower is to be woken.
    wanted: AtomicUsize,
    follower: AtomicWaker,
}

impl Unread {
    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn take(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        if self.bytes() <= self.wanted.load(Ordering::Relaxed) {
            self.follower.wake();
        }
    }

    fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Waits until they are no more than so many; for ever without a number.
    async fn falls_to(&self, bytes: Option<usize>) {
        let Some(bytes) = bytes else { return pending().await };
        poll_fn(|cx| {
            self.wanted.store(bytes, Ordering::Relaxed);
            self.follower.register(cx.waker());
            if self.bytes() <= bytes { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// Where a reader begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// With what is published from this time on.
    At(Instant),
    /// With the last so many events of each name, and all that is published from this time on.
    Last(u32, Instant),
    /// Wherever its group stands.
    Group(Member),
    /// With the first that there ever was: what lies before the oldest is lost.
    First,
}

/// Where a reader stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stands {
    /// Behind what it reads on; `None`: nowhere yet.
    pub at: Option<Position>,
    /// How many of the last events of each name are wanted up to there. 0: none, or it has them.
    last: u32,
    /// The last event that came: those follow behind it.
    seen: Option<Position>,
}

impl Stands {
    /// Right behind this event.
    pub const fn behind(at: Position) -> Self {
        Self { at: Some(at), last: 0, seen: None }
    }

    /// Whether it stands somewhere, and wants all that is behind that.
    pub const fn is_settled(&self) -> bool {
        self.at.is_some() && self.last == 0
    }

    /// From where on it reads, as soon as it stands somewhere.
    fn stand(&self) -> Option<Stand> {
        let at = self.at?;
        let seen = self.seen.unwrap_or(Position::new(at.major, 0));
        Some(match self.last {
            // A cursor that was taken before the loss with which the channel began: whatever time that was, it is still to be told.
            0 if at == Position::START => Stand::Waited(0, Stand::ALWAYS, Stand::ALWAYS),
            0 => Stand::At(at),
            last => Stand::Rest(last, seen, at),
        })
    }

    /// The same for somebody who has only what lies up to there.
    pub fn back_to(self, had: Position) -> Self {
        if had == Position::START {
            // It gets all that is kept, so nobody would tell it where the last events end.
            return Self::behind(had);
        }
        if self.last > 0 { Self { seen: Some(had), ..self } } else { Self { at: Some(had), ..self } }
    }

    /// Whether a part overtook the first answer, or the last events of each name: what may get lost comes on another lane. Without those
    /// nobody knows what is missing before it; nor does who stands in an earlier time of the channel.
    fn is_early(&self, part: &Part) -> bool {
        let is_unsure = |upto: Position| self.last > 0 || self.at.is_none_or(|at| at.major != upto.major);
        !part.runs.is_empty() && part.lost.is_some_and(|(from, upto)| from == upto && is_unsure(upto))
    }

    /// Notes where the reader stands behind a part, and leaves out what it had, or heard of as lost.
    fn take(&mut self, mut part: Part) -> Part {
        if part.rewinds() {
            *self = Self::default();
        }
        let is_empty = part.runs.is_empty();
        let moved = |upto: Position| self.at.is_some_and(|at| at.major != upto.major);
        if part.lost.is_some_and(|(from, upto)| from == upto && !part.more || moved(upto)) {
            // It has the last ones, or they went with their publisher's life.
            self.last = 0;
        }
        // Where these end was said first.
        let is_behind = self.last > 0 && self.at.is_some();
        part.lost = if is_behind {
            part.lost.filter(|(from, upto)| from != upto)
        } else {
            part.lost.and_then(|lost| missed(self.at, lost, is_empty))
        };
        let had = if is_behind { self.seen } else { self.at };
        if let Some(had) = had {
            for (at, run) in &mut part.runs {
                if at.major == had.major && at.minor <= had.minor {
                    let skip = u32::try_from(had.minor - at.minor + 1).unwrap_or(u32::MAX).min(run.len());
                    *run = run.part(skip, u32::MAX, usize::MAX);
                    at.minor += u64::from(skip);
                }
            }
            part.runs.retain(|(_, run)| !run.is_empty());
        }
        let end = part.runs.last().and_then(|(first, run)| run.positions(*first).next_back());
        self.seen = end.or(self.seen);
        if !is_behind {
            self.at = end.or(part.lost.map(|(_, upto)| upto)).or(self.at);
        }
        part
    }
}

/// What a reader learns.
#[derive(Debug)]
pub(super) enum Told {
    /// The events of the next part are lent.
    Lent(Lease),
    /// With the first part: whoever hears of this has to know where the reader stands.
    Joined(Part, Stands),
    /// Whether its publisher said that all was told.
    Left(bool),
    /// It did not answer for [`PATIENCE`].
    Unreachable,
    Refused(Why),
    /// Events, and where the reader stands behind them.
    Part(Part, Stands),
}

impl Told {
    /// A part for a reader that has `joined` from now on.
    pub fn part(joined: &mut bool, part: Part, stands: Stands) -> Self {
        if std::mem::replace(joined, true) { Self::Part(part, stands) } else { Self::Joined(part, stands) }
    }
}

/// A reader of a group. It is copied with where it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Member {
    group: [u8; MAX_NAME],
    len: usize,
    /// Most events that it has of a publisher at a time.
    pub prefetch: u32,
}

impl Member {
    /// `None`: that is no name for a group.
    pub fn new(name: &str, prefetch: u32) -> Option<Self> {
        let (mut group, len) = ([0; MAX_NAME], name.len());
        group.get_mut(..len).filter(|_| len > 0)?.copy_from_slice(name.as_bytes());
        Some(Self { group, len, prefetch })
    }

    pub fn group(&self) -> &str {
        std::str::from_utf8(&self.group[..self.len]).unwrap_or_default()
    }
}

/// What the keeper calls events that it lent, and the way back to it.
#[derive(Clone, Debug)]
pub(super) struct Lease {
    pub line: Arc<Line>,
    pub group: u64,
    pub lent: u32,
    /// How many events the group has lost there, ever.
    pub lost: u64,
    /// When they came to this node.
    pub came: Instant,
    /// Of the read that brought them.
    feed: Weak<Events<BusPlane>>,
    is_replicated: bool,
}

impl Lease {
    /// Whether that read broke since: then its keeper lends to others what was not begun. That is told behind all events, which may wait
    /// for long. Of a channel in memory that was closed nobody else gets them; a durable one says `Taken` first.
    pub fn is_broken(&self) -> bool {
        let broke = |last: &BuiltinEvent| match last {
            BuiltinEvent::BusPlane(Event::Refused { why, .. }) => *why != Why::NoTopic || self.is_replicated,
            _ => false,
        };
        self.feed.upgrade().is_none_or(|feed| feed.ends_with(broke))
    }
}

#[derive(Debug)]
pub(super) struct Follower {
    mesh: Mesh,
    ports: Port<BusPlane>,
    line: Arc<Line>,
    pub to: EntityId,
    pub channel: Arc<str>,
    /// What is wanted of the channel; nothing: all.
    names: Vec<String>,
    start: Start,
    /// How much further back than that it asks: a publisher counts back from when the question arrives.
    slack: Duration,
    /// How long the last late answer took; before the first, half of [`SLACK`].
    took: Duration,
    /// How long the subscription took until it stood, once it does.
    stood: Arc<OnceLock<Duration>>,
    stands: Stands,
    unread: Arc<Unread>,
    /// Since when its subscription has known the channel.
    pub met: Option<Instant>,
    /// That node, or the replicated log of which it is a member. If it opens the name in another way, that is another reader's channel.
    pub publisher: EntityId,
    /// The mesh may not know the channel any more. As a stream it goes on listening from one part to the next.
    news: Pin<Box<Receiver<()>>>,
    /// By which its publisher joined, as was known last.
    grant: Option<Grant>,
    reading: Option<Reading>,
    /// A read that was given up as its first answer came late, and that answer; until another one is admitted.
    late: Option<(Reading, Part)>,
    /// Whether it was told that the publisher is here, and why not.
    joined: bool,
    refused: Option<Why>,
    /// When it was read last, or asked first; `None`: it was told that it does not answer.
    heard: Option<Instant>,
    /// What the publisher looked at since then may have been overtaken by the question.
    since: Instant,
    pause: Duration,
    told: VecDeque<Told>,
}

/// A read under way.
#[derive(Debug)]
struct Reading {
    ports: Port<BusPlane>,
    feed: Arc<Events<BusPlane>>,
    /// What was told, and its publisher has got no room for yet, in bytes.
    dealt: usize,
    admitted: bool,
    /// The mesh did not know the channel at some time: it may not tell any more if the publisher loses its right.
    in_doubt: bool,
    /// When it asked for what is new, and how long that may take; `None`: it asked for something else, or has its answer.
    asked: Option<(Instant, Duration)>,
    /// What came too early.
    early: Vec<Part>,
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        // Before the line.
        self.reading = None;
    }
}

impl Follower {
    pub fn new(
        mesh: &Mesh,
        (to, channel): Key,
        names: Vec<String>,
        (start, slack, stands): (Start, Duration, Stands),
        news: Receiver<()>,
        stood: Arc<OnceLock<Duration>>,
        unread: Arc<Unread>,
    ) -> Self {
        let now = mesh.inner.runtime.now();
        Self {
            mesh: mesh.clone(),
            ports: Port::new(&mesh.inner.builtin),
            line: mesh.inner.lines.of(&mesh.inner.builtin, to, &channel),
            to,
            channel,
            names,
            start,
            slack,
            took: SLACK / 2,
            stood,
            stands,
            unread,
            met: None,
            publisher: to,
            news: Box::pin(news),
            grant: None,
            reading: None,
            late: None,
            joined: false,
            refused: None,
            heard: Some(now),
            since: now - CROSSED,
            pause: Duration::ZERO,
            told: VecDeque::new(),
        }
    }

    /// What happens next; `None` once the mesh does not know the channel any more. Who asks again has dealt with the last part,
    /// or counts it as [`Unread`]. The future has to run to its end.
    pub async fn next(&mut self) -> Option<Told> {
        loop {
            if let Some(told) = self.told.pop_front() {
                return Some(told);
            }
            let Some(reading) = &mut self.reading else {
                // In a box: it is large and rare, and this future is made for each part.
                if Box::pin(self.begin()).await {
                    continue;
                }
                if self.late.is_none() {
                    return std::mem::take(&mut self.joined).then_some(Told::Left(false));
                }
                self.fall_back(self.is_announced()).await;
                continue;
            };
            reading.give(self.unread.bytes());
            if reading.dealt > AHEAD {
                self.unread.falls_to(Some(0)).await;
                continue;
            }
            if reading.feed.missed() > 0 {
                // Also that the read is over may have found no place here. What did not is still there.
                self.reading = None;
                continue;
            }
            // Whoever sends on and on does not keep the news from it.
            let heard = rt::first(self.news.next(), reading.feed.next());
            let has_room = self.unread.falls_to(reading.dealt.checked_sub(STEP));
            let Ok(heard) = rt::first(heard, has_room).await else { continue };
            let event = heard.err();
            reading.in_doubt |= event.is_none();
            if reading.in_doubt && self.is_barred().await {
                self.reading = None;
            }
            let (Some(event), Some(reading)) = (event, &mut self.reading) else { continue };
            match event {
                Some(Event::Part { part, .. }) if self.stands.is_early(&part) => reading.early.push(part),
                // The late read is all that there is of its opening. The publisher says what is lost behind that.
                Some(Event::Part { part, .. })
                    if self.late.as_ref().is_some_and(|(_, late)| passes_over(&part, late)) =>
                {
                    self.fall_back(false).await;
                    drop(self.ask_again().await);
                }
                // It is asked again, for more.
                Some(Event::Part { came, part, .. }) if reading.is_late(came, self.stood.get()) => {
                    // Once it may have been a cut, but twice it is the link.
                    let took = reading.took(came);
                    let usual = took.min(std::mem::replace(&mut self.took, took));
                    self.slack = self.slack.max(usual) * 2;
                    let first = self.ask_again().await;
                    self.late = first.inspect(Reading::cancel).map(|first| (first, part));
                }
                Some(Event::Part { part, .. }) => {
                    reading.admit();
                    (self.pause, self.refused, self.late) = (Duration::ZERO, None, None);
                    let (mut first, mut parts) = (Some(part), VecDeque::new());
                    while let Some(part) = first.take().or_else(|| parts.pop_front()) {
                        reading.dealt += part.cost();
                        let part = self.stands.take(part);
                        self.told.push_back(Told::part(&mut self.joined, part, self.stands));
                        if self.stands.last == 0 {
                            parts.extend(reading.early.drain(..));
                        }
                    }
                }
                Some(Event::Refused { why, .. }) => {
                    let was_admitted = reading.admitted;
                    self.reading = None;
                    if was_admitted || !matches!(why, Why::Down | Why::NotConnected) {
                        self.heard = Some(self.mesh.inner.runtime.now());
                    }
                    if why == Why::NoTopic {
                        self.fall_back(false).await;
                    }
                    if was_admitted || !why.is_denied() || !self.overtook().await {
                        self.broke(why, was_admitted);
                    }
                }
                Some(Event::Lent { group, lent, lost, came, part, .. }) => {
                    reading.dealt += part.cost();
                    let (line, feed) = (self.line.clone(), Arc::downgrade(&reading.feed));
                    let is_replicated = self.is_replicated();
                    let lease = Lease { line, group, lent, lost, came, feed, is_replicated };
                    self.told.push_back(Told::Lent(lease));
                    // Where it stands is the group's affair.
                    self.told.push_back(Told::Part(part, Default::default()));
                }
                // Its publisher closed it, and says that this was all.
                Some(Event::Page { .. }) => {
                    self.reading = None;
                    self.told.extend(std::mem::take(&mut self.joined).then_some(Told::Left(true)));
                }
                Some(_) => self.reading = None,
                None => return None,
            }
        }
    }

    /// Takes the place of a follower of another member, which `stands` there by now. It asks anew, as only its member can tell whether it
    /// has the same events up to there; and waits for that without a word.
    pub fn take_over(&mut self, stands: Stands) {
        (self.stands, self.reading, self.joined, self.refused) = (stands, None, false, Some(Why::Ahead));
        self.told.clear();
    }

    /// Asks the publisher. `false`: the mesh does not know it any more.
    async fn begin(&mut self) -> bool {
        let runtime = self.mesh.inner.runtime.clone();
        if !self.pause.is_zero() {
            let pause = rt::sleep_until(&*runtime, runtime.now() + self.pause);
            _ = rt::first(self.news.recv(), pause).await;
        }
        self.note_grant();
        if !self.is_open() {
            return false;
        }
        self.pause = (self.pause * 2).clamp(PAUSES.0, PAUSES.1);
        if self.to != self.mesh.id() {
            let ticket = places::by_id(self.to);
            // Who is gone does not answer, and a dial takes its time.
            match rt::first(self.news.recv(), self.mesh.inner.dial(&ticket)).await {
                Ok(_) => return true,
                Err(Ok(peer)) if matches!(self.start, Start::Last(..)) => {
                    // What is published while the question is on its way is more than the last events.
                    let stats = Peer::new(self.mesh.inner.clone(), peer).stats().await;
                    self.slack =
                        self.slack.max(stats.map_or(Duration::ZERO, |stats| stats.rtt_min.min(SLACK)));
                }
                Err(Ok(_)) => {}
                Err(Err(_)) => {
                    self.missed();
                    return true;
                }
            }
        }
        // Its offer is hidden only a while after it has lost the right.
        if !self.mesh.lets_host(self.to, &self.channel).await {
            return true;
        }
        let feed = Arc::new(self.ports.subscribe(PARTS));
        let is_new = self.stands.stand().is_none();
        // Who hears that a channel is not read yet gets what is published from then on, as soon as it is.
        if matches!(self.start, Start::At(_)) && (self.refused.is_some() || self.heard.is_none()) {
            self.slack = self.slack.max(SLACK);
        }
        let (now, slack) = (runtime.now(), self.slack);
        let asked = match self.start {
            Start::At(_) if is_new => Some((now, slack)),
            Start::Last(..) if is_new => Some((now, slack + JITTER)),
            _ => None,
        };
        let age = |began| u64::try_from((now.since(began) + slack).as_micros()).unwrap_or(u64::MAX);
        let stand = match (self.stands.stand(), self.start) {
            (Some(stand), _) => stand,
            (None, Start::Last(n, began)) => {
                self.stands.last = n;
                Stand::Last(n, age(began))
            }
            (None, Start::First) => Stand::At(Position::START),
            (None, Start::At(began)) => Stand::Since(age(began)),
            (None, Start::Group(_)) => Stand::Oldest,
        };
        let stand = if is_new { waited(stand, now.since(self.met.unwrap_or(now))) } else { stand };
        let (call, to, name, mut names) =
            (feed.number(), self.to, String::from(&*self.channel), self.names.clone());
        // What the mesh says of its kind may be out of date.
        names.push(String::from(if self.is_replicated() { IN_LOG } else { IN_NO_LOG }));
        self.ports.tell(match &self.start {
            Start::Group(member) => {
                let (group, events) = (member.group().into(), member.prefetch);
                Command::Take { call, to, name, group, events, bytes: WINDOW, names }
            }
            _ => {
                let (until, from) = (Until::Cancelled, vec![(0, stand)]);
                let bytes = if asked.is_some() { FIRST } else { WINDOW };
                Command::Read { call, to, name, events: u32::MAX, bytes, until, from, names }
            }
        });
        let ports = self.ports.clone();
        let (admitted, in_doubt, early) = (false, false, Vec::new());
        self.reading = Some(Reading { ports, feed, dealt: 0, admitted, in_doubt, asked, early });
        true
    }

    /// Begins another read at once, and returns the one before. That stands until then: a publisher that flushes waits for this node.
    async fn ask_again(&mut self) -> Option<Reading> {
        self.pause = Duration::ZERO;
        let before = self.reading.take();
        _ = Box::pin(self.begin()).await;
        before
    }

    /// The channel or its node went before it could be asked again: what came of the late read is all that there is, and its publisher may have
    /// flushed that. Nobody knows whether something was wanted of what lies before. So a read without events is dropped if the publisher
    /// `may_return`.
    async fn fall_back(&mut self, may_return: bool) {
        let Some((reading, first)) = self.late.take() else { return };
        let rest = std::iter::from_fn(|| match reading.feed.try_next()? {
            Event::Part { part, .. } => Some(part),
            _ => None,
        });
        let rest: Vec<Part> = rest.collect();
        let is_empty = first.runs.is_empty() && rest.iter().all(|part| part.runs.is_empty());
        if may_return && is_empty || self.is_barred().await {
            return;
        }
        let before = match (first.lost, first.runs.first()) {
            (Some((from, upto)), _) => (from == upto).then_some(upto),
            (None, run) => run.map(|(at, _)| at.before()),
        };
        let lost = before.filter(|before| before.minor > 0).map(|before| (Position::START, before));
        let part = Part { shard: 0, lost, more: true, runs: Vec::new() };
        self.told.push_back(Told::part(&mut self.joined, part, self.stands));
        for part in std::iter::once(first).chain(rest) {
            if !self.stands.is_early(&part) {
                let part = self.stands.take(part);
                self.told.push_back(Told::Part(part, self.stands));
            }
        }
    }

    /// Whether its publisher still says that it has the channel, also if there is no way to it now.
    fn is_announced(&self) -> bool {
        self.mesh.publisher_at(self.to, &self.channel) == Some(self.publisher)
    }

    fn is_replicated(&self) -> bool {
        self.publisher != self.to
    }

    /// Whether the mesh knows the channel, and a way to its publisher.
    fn is_open(&self) -> bool {
        self.is_announced() && self.mesh.trace_node(self.to, offers::publishers()).fits
    }

    /// Whether its publisher lost the right to offer it: then nothing more is wanted of it. One that closed it says so itself, behind its
    /// last event. One that has left shows no grant any more, and what it sent is read all the same.
    async fn is_barred(&mut self) -> bool {
        if self.is_open() {
            return false;
        }
        self.note_grant();
        let joined = self.grant.as_ref().map(Wire::to_vec).unwrap_or_default();
        // A node does not guard against itself.
        let ask = if self.to == self.mesh.id() { Ask::Offer } else { Ask::Host };
        let answer = self.mesh.inner.ask_rights(ask(self.to, String::from(&*self.channel), joined));
        matches!(answer.await, Ok(mesh::Event::May { answer: Err(_), .. }))
    }

    /// The mesh forgets it when the publisher leaves.
    fn note_grant(&mut self) {
        self.grant = self.mesh.grant_of(self.to).or(self.grant.take());
    }

    /// The publisher could not be reached. That is told once.
    fn missed(&mut self) {
        let now = self.mesh.inner.runtime.now();
        if self.heard.is_some_and(|heard| heard + PATIENCE <= now) {
            (self.heard, self.joined, self.refused) = (None, false, None);
            self.told.push_back(Told::Unreachable);
        }
    }

    /// Whether the publisher that refused has looked at a grant since it was asked: it may let this node read by now.
    async fn overtook(&mut self) -> bool {
        let inner = &self.mesh.inner;
        let now = inner.runtime.now();
        let shows = inner.shows.load(Ordering::Relaxed);
        let overtook = shows && inner.has_seen(self.to, self.since, now + PAUSES.1).await;
        self.since = now;
        overtook
    }

    fn broke(&mut self, why: Why, was_admitted: bool) {
        // So a durable channel tells its workers that it is closed.
        let why = if why == Why::Taken && !self.is_replicated() { Why::NoTopic } else { why };
        match why {
            Why::Down | Why::NotConnected => {}
            // Closed. Its node may open it again.
            Why::NoTopic => {
                if std::mem::take(&mut self.joined) {
                    self.told.push_back(Told::Left(false));
                } else if self.is_replicated() && self.refused.replace(why) != Some(why) {
                    // The mesh may go on showing it as a member for ever.
                    self.told.push_back(Told::Refused(why));
                }
            }
            // Somebody else of this node lost a right, and the lane was cut for all.
            why if was_admitted && why.is_denied() => {}
            why => {
                // A member of a log finds out by itself if there is more to it.
                let is_lagging = why == Why::Ahead && self.is_replicated();
                if self.refused.replace(why) != Some(why) {
                    self.joined = false;
                    self.told.push_back(Told::Refused(why));
                    if why == Why::Ahead && !is_lagging {
                        self.rewind();
                    }
                }
                if !is_lagging {
                    self.pause = self.pause.max(REFUSED);
                }
            }
        }
    }

    /// Its publisher has lost events that it had shown, as with a backup, and gives their positions to new ones. Nobody knows from where
    /// on, so the reader begins before the first.
    fn rewind(&mut self) {
        let Some(at) = self.stands.at else { return };
        let before = Position::new(at.major, 0);
        self.stands = Stands::behind(before);
        let part = Part { shard: 0, lost: Some((Position::START, before)), more: true, runs: Vec::new() };
        self.told.push_back(Told::Part(part, self.stands));
    }
}

impl Reading {
    /// Its answer counts, and its publisher has the whole window from now on.
    fn admit(&mut self) {
        self.admitted = true;
        if self.asked.take().is_some() {
            self.ports.tell(Command::Give { call: self.feed.number(), bytes: WINDOW - FIRST });
        }
    }

    /// Nothing more is wanted. What came stays in its feed.
    fn cancel(&self) {
        self.ports.tell(Command::Cancel { call: self.feed.number() });
    }

    /// How long its question for what is new took, with the answer that came then.
    fn took(&self, came: Instant) -> Duration {
        self.asked.map_or(Duration::ZERO, |(asked, _)| came.since(asked))
    }

    /// Whether some of what is new may be missing in this answer: the question was lost at first, or the network cut, and the subscription
    /// stood before it arrived.
    fn is_late(&self, came: Instant, stood: Option<&Duration>) -> bool {
        let spare = self.asked.zip(stood).map(|((_, slack), stood)| slack + *stood);
        spare.is_some_and(|spare| self.took(came) > spare)
    }

    /// Says that there is room for more, not for each part. What is `unread` are the last parts that were told.
    fn give(&mut self, unread: usize) {
        let room = self.dealt.saturating_sub(unread);
        if room >= STEP {
            self.dealt -= room;
            let bytes = u32::try_from(room).unwrap_or(u32::MAX);
            self.ports.tell(Command::Give { call: self.feed.number(), bytes });
        }
    }
}

/// Where a reader begins that has known a channel for so long without a position in it: it may have been another one at first.
fn waited(stand: Stand, known: Duration) -> Stand {
    let known = u64::try_from(known.saturating_sub(MARGIN + known / 1_000).as_micros()).unwrap_or(u64::MAX);
    match stand {
        Stand::At(at) if at == Position::START => Stand::Waited(0, Stand::ALWAYS, known),
        _ if known == 0 => stand,
        Stand::Last(n, age) => Stand::Waited(n, age, known),
        Stand::Since(age) => Stand::Waited(0, age, known),
        _ => stand,
    }
}

/// Whether an answer is of another opening of the channel than the late one before it.
fn passes_over(answer: &Part, late: &Part) -> bool {
    opening(answer) != opening(late)
}

/// The major part of the positions that a part comes to.
pub(super) fn opening(part: &Part) -> Option<u64> {
    let first = part.runs.first().map(|(at, _)| at.major);
    first.or(part.lost.map(|(_, upto)| upto.major))
}

/// What a reader lost that stands there, by what a part says of it. Of a lossy channel each part says behind which event it follows, and a
/// late one may come behind newer ones.
fn missed(at: Option<Position>, lost: (Position, Position), is_empty: bool) -> Option<(Position, Position)> {
    let (from, upto) = lost;
    match at.filter(|at| at.major == upto.major) {
        Some(at) if upto <= at => None,
        Some(at) if from != upto || !is_empty => Some((at, upto)),
        _ => Some(lost),
    }
}

/// The channels on which a node says that it publishes. What somebody said who is gone is known for hours.
pub(super) fn channels_of(mesh: &Mesh, node: &EntityId) -> Vec<String> {
    if !mesh.trace_node(*node, offers::publishers()).fits {
        return Vec::new();
    }
    let said = mesh.caps_of(*node).unwrap_or_default();
    said.iter().filter_map(|(tag, _)| offers::channel(tag).map(String::from)).collect()
}

#[cfg(test)]
mod tests {
    use net_proto::bus::mesh::RunBuilder;
    use net_proto::bus::{EventId, ProducerId};

    use super::*;

    fn part(lost: Option<(u64, u64)>, more: bool, events: std::ops::Range<u64>) -> Part {
        let at = |minor| Position::new(5, minor);
        let id = |seq| EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq };
        let mut run = RunBuilder::new(id(events.start), 0);
        assert!(events.clone().all(|seq| run.push(id(seq), 0, b"x")));
        let runs = if events.is_empty() { Vec::new() } else { vec![(at(events.start), run.finish())] };
        Part { shard: 0, lost: lost.map(|(from, upto)| (at(from), at(upto))), more, runs }
    }

    fn events(part: &Part) -> Vec<u64> {
        part.runs.iter().flat_map(|(_, run)| run.events().map(|event| event.seq)).collect()
    }

    /// Also if the mesh did not know the publisher for a moment, and somebody else goes on.
    #[test]
    fn who_is_interrupted_amid_the_last_events_goes_on_there() {
        let at = |minor| Position::new(5, minor);
        let mut stands = Stands { last: 3, ..Stands::default() };
        assert_eq!(stands.stand(), None);
        stands.take(part(Some((9, 9)), true, 0..0));
        assert_eq!(stands.stand(), Some(Stand::Rest(3, at(0), at(9))));
        assert_eq!(events(&stands.take(part(None, true, 4..6))), [4, 5]);
        assert_eq!(stands.stand(), Some(Stand::Rest(3, at(5), at(9))));
        assert_eq!(
            stands.back_to(at(4)).stand(),
            Some(Stand::Rest(3, at(4), at(9))),
            "it was not given the fifth"
        );
        // Some gave way meanwhile.
        let told = stands.take(part(Some((5, 7)), true, 0..0));
        assert_eq!((told.lost, stands.stand()), (Some((at(5), at(7))), Some(Stand::Rest(3, at(5), at(9)))));
        stands.take(part(None, true, 8..9));
        stands.take(part(Some((9, 9)), false, 0..0));
        assert_eq!(stands.stand(), Some(Stand::At(at(9))));
        assert_eq!(events(&stands.take(part(None, false, 10..12))), [10, 11]);
        assert_eq!(stands.back_to(at(10)).stand(), Some(Stand::At(at(10))));
        // Its publisher began anew.
        let mut stands = Stands { at: Some(Position::new(4, 9)), last: 3, seen: None };
        let lost = (Position::new(4, 0), at(0));
        let told = stands.take(Part { lost: Some(lost), ..part(None, false, 1..3) });
        assert_eq!((told.lost, events(&told)), (Some(lost), vec![1, 2]));
        assert_eq!(stands.stand(), Some(Stand::At(at(2))));
    }

    /// Whoever publishes says so.
    #[test]
    fn who_stands_behind_all_that_can_be_gets_nothing() {
        let all = Position::new(5, u64::MAX);
        let mut stands = Stands::default();
        stands.take(Part { lost: Some((all, all)), ..part(None, false, 0..0) });
        assert_eq!((events(&stands.take(part(None, false, 1..3))), stands.at), (vec![], Some(all)));
    }

    #[test]
    fn what_may_get_lost_waits_for_the_last_events_and_does_not_come_behind_its_loss() {
        let at = |minor| Position::new(5, minor);
        let mut stands = Stands { last: 1, ..Stands::default() };
        let early = part(Some((9, 9)), true, 10..11);
        assert!(stands.is_early(&early) && Stands::default().is_early(&early));
        stands.take(part(Some((9, 9)), true, 0..0));
        assert!(stands.is_early(&early) && !stands.is_early(&part(None, true, 3..4)));
        stands.take(part(None, true, 3..4));
        stands.take(part(Some((9, 9)), false, 0..0));
        assert!(!stands.is_early(&early));
        assert_eq!(events(&stands.take(early)), [10]);
        // It wants none of those that it gets with this, and one that it wants comes late.
        assert_eq!(stands.take(part(Some((12, 20)), false, 0..0)).lost, Some((at(10), at(20))));
        let late = stands.take(part(Some((10, 10)), false, 11..12));
        assert_eq!((late.lost, events(&late), stands.at), (None, vec![], Some(at(20))));
    }

    #[test]
    fn a_reader_finds_out_what_it_missed() {
        let at = |minor| Position::new(5, minor);
        let here = Some(at(7));
        assert_eq!(missed(None, (at(9), at(9)), true), Some((at(9), at(9))), "here it stands");
        assert_eq!(missed(here, (at(9), at(9)), true), Some((at(9), at(9))), "nothing for it came between");
        assert_eq!(missed(here, (at(7), at(7)), false), None, "it has that");
        assert_eq!(missed(here, (at(9), at(9)), false), Some((at(7), at(9))), "it has not");
        assert_eq!(missed(here, (at(3), at(3)), false), None, "a late one");
        assert_eq!(missed(here, (at(7), at(12)), false), Some((at(7), at(12))));
        let before = Position::new(4, 900);
        assert_eq!(missed(Some(before), (before, at(0)), true), Some((before, at(0))), "of another life");
    }
}
