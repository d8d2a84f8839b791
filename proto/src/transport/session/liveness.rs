//! Whether the peer is there: questions, silence, and the end of associations on which nobody answers.
//! The rules are in `docs/protocol/session.md`, section Liveness.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::{DownReason, Event, Search, Session, State};
use crate::time::{Duration, Instant, Reason, earlier};

/// Keep-alive of associations beyond the most recently used.
const SLOW_KEEP_ALIVE: Duration = Duration::from_secs(25);
/// These are dead after three of them.
const SLOW_DEAD_AFTER: Duration = Duration::from_secs(75);
/// Nobody hears of a shorter silence.
const SHORTEST_WATCH: Duration = Duration::from_millis(100);
/// Pause before a failed dial of a session is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// A dead peer is dialled after a random time below this, in nanoseconds.
const REDIAL_SPREAD: u64 = 250_000_000;

/// Somebody wants to hear when the peer is silent for a time.
#[derive(Clone, Copy, Debug)]
struct Watch {
    /// Who asked: a plane's kind, or 0.
    by: u8,
    within: Duration,
    /// So much longer the peer may be silent, as it may only be busy;
    pause: Duration,
    /// but not after this time, at which its socket was said to be gone.
    vacant: Option<Instant>,
    since: Instant,
    silent: bool,
    /// What was told last.
    told: bool,
}

/// At most one for each who may ask. Boxed in the session: most are never watched.
#[derive(Debug, Default)]
pub(super) struct Watches(Vec<Watch>);

impl Watches {
    pub(super) fn footprint(&self) -> u64 {
        (size_of::<Self>() + self.0.capacity() * size_of::<Watch>()) as u64
    }
}

impl Session {
    /// A stream is open or waits for a place, something is unacknowledged, or somebody watches. Otherwise the
    /// association is dormant.
    pub(super) fn in_use(&self) -> bool {
        self.streams.count() > 0
            || self.streams.waits_for_place()
            || self.on_path.iter().any(|p| p.eliciting_in_flight() > 0)
            || self.streams.has_output()
            || self.watches.is_some()
            || self.relayed_bytes() > 0
    }

    /// Whether it answers, as far as this side knows.
    pub fn is_up(&self) -> bool {
        self.state == State::Up
    }

    /// Whether a packet of the peer ever opened.
    pub const fn was_ever_heard(&self) -> bool {
        self.counts.packets_received > 0
    }

    /// Whether the peer was heard within a keep-alive.
    pub fn was_just_heard(&self, now: Instant) -> bool {
        self.is_up() && (now.since(self.last_heard) <= self.config.keep_alive || planted!(ConnectFromMemory))
    }

    /// When the last packet of the peer opened, or its keys came.
    pub const fn last_heard(&self) -> Instant {
        self.last_heard
    }

    /// Whether the peer was heard at that time or later.
    pub fn was_heard_since(&self, at: Instant) -> bool {
        self.last_heard >= at
    }

    /// Whether no application would lose anything with it: it has no stream, waits for none, and does not watch.
    fn is_spare(&self) -> bool {
        let watched = self.watches().any(|watch| watch.by == 0);
        self.streams.count() == 0 && !self.streams.waits_for_place() && !watched
    }

    /// Since when nobody was heard, if it could give its place to somebody else.
    pub fn spare_since(&self) -> Option<Instant> {
        let stands = matches!(self.state, State::Up | State::Dead { .. });
        (stands && self.is_spare()).then_some(self.last_heard)
    }

    pub(super) fn heard(&mut self, now: Instant) {
        // It was silent for longer than between two of its questions, so it is probably reached again, too: what waits is
        // tried now, and not at the end of a backoff. Whoever is heard all the time, and does not answer, changes nothing.
        if now.since(self.last_heard) > self.config.keep_alive * 2 {
            self.reached(now);
        }
        self.last_heard = now;
        self.asked_again = false;
        if matches!(self.state, State::Dead { .. }) {
            self.state = State::Up;
        }
        if let Some(watches) = &mut self.watches {
            watches.0.iter_mut().for_each(|w| (w.silent, w.vacant) = (false, None));
        }
    }

    /// From now on `by` hears when the peer is silent for `within`, and when it is back. Zero ends that.
    pub fn watch(&mut self, now: Instant, by: u8, within: Duration) {
        let mut watches = self.watches.take().unwrap_or_default();
        match watches.0.iter_mut().find(|w| w.by == by) {
            Some(watch) => watch.within = within,
            None => watches.0.push(Watch {
                by,
                within,
                pause: Duration::ZERO,
                vacant: None,
                since: now,
                silent: false,
                told: false,
            }),
        }
        watches.0.retain(|w| !w.within.is_zero());
        self.watches = (!watches.0.is_empty()).then_some(watches);
    }

    /// The watcher `by` hears of a silence so much later, unless the peer's socket is said to be gone.
    pub fn allow_pause(&mut self, by: u8, pause: Duration) {
        let watches = self.watches.iter_mut().flat_map(|watches| &mut watches.0);
        watches.filter(|watch| watch.by == by).for_each(|watch| watch.pause = pause);
    }

    /// Whether a watcher allows it a pause.
    pub fn may_pause(&self) -> bool {
        self.watches.as_ref().is_some_and(|watches| watches.0.iter().any(|watch| !watch.pause.is_zero()))
    }

    /// Somebody says that no socket is at this address. That proves nothing, and counts until the peer is heard. Whether it concerns a watch.
    pub fn vacant(&mut self, now: Instant, addr: SocketAddr) -> bool {
        let is_meant = self.watches.is_some() && self.path().udp_addr() == Some(addr);
        for watch in self.watches.iter_mut().filter(|_| is_meant).flat_map(|watches| &mut watches.0) {
            watch.vacant = watch.vacant.or(Some(now));
        }
        is_meant
    }

    /// What a watcher is to hear.
    pub(super) fn poll_watch(&mut self) -> Option<Event> {
        let watch = self.watches.as_mut()?.0.iter_mut().find(|w| w.silent != w.told)?;
        watch.told = watch.silent;
        Some(if watch.silent { Event::Silent(watch.by) } else { Event::Back(watch.by) })
    }

    /// Somebody has to know whether the peer is there. Unless it was just heard, it is looked for at once.
    /// One with which nothing is lost ends sooner than usual if nobody answers.
    pub fn doubt(&mut self, now: Instant) {
        let patience = if self.is_spare() { self.dead_after() * 2 } else { self.config.give_up_after };
        match self.state {
            State::Dead { until } => self.state = State::Dead { until: until.min(now + patience) },
            State::Up if !self.was_just_heard(now) => {
                self.state = State::Dead { until: now + patience };
                self.retry_dial_at = now;
            }
            _ => {}
        }
    }

    /// The path in use was asked and did not answer, and there is no other. Unless the peer is heard there, it is looked for
    /// at once: it may be found at another address. It is not given up sooner than without the question.
    pub(super) fn lost_the_way(&mut self, now: Instant) {
        self.ping = true;
        if let Some(dead) = self.dead_at()
            && self.in_use()
            && now.since(self.last_heard) > self.pto() * 2
        {
            self.state = State::Dead { until: dead.max(now) + self.config.give_up_after };
            // A whole network may be cut at once.
            self.retry_dial_at = now + Duration::from_nanos(self.paths.entropy.below(REDIAL_SPREAD));
        }
    }

    /// The neighbour over which it was reached is gone: it is looked for at once over others, and not given up sooner than if
    /// nobody had noticed.
    pub fn lost_relay(&mut self, now: Instant) {
        if self.state == State::Up {
            let dead = self.dead_at().map_or(now, |dead| dead.max(now));
            self.state = State::Dead { until: dead + self.config.give_up_after };
            self.retry_dial_at = now;
        }
    }

    /// The peer proved who it is and that it does not go on with this association.
    pub fn disowned(&mut self) {
        if matches!(self.state, State::Dead { .. }) {
            self.state = State::Gone(DownReason::Restarted);
        }
    }

    /// Whether keys are to be renewed, or the peer is to be looked for, and how far. Never at an address that proved
    /// nothing: whoever forged it would make this side send first messages there.
    pub fn wants_dial(&self, now: Instant) -> Option<Search> {
        if now < self.retry_dial_at || !self.is_proven() {
            return None;
        }
        match self.state {
            State::Dead { .. } => Some(Search::Everywhere),
            State::Up if !self.in_use() => None,
            State::Up if self.lost_its_way() => Some(Search::Everywhere),
            State::Up if self.epochs.rekey_at() <= now => Some(Search::Here),
            State::Up => self.seeks_at().filter(|at| *at <= now).map(|_| Search::Addresses),
            State::Closing { .. } | State::Gone(_) => None,
        }
    }

    /// A handshake for this session failed.
    pub fn dial_failed(&mut self, now: Instant) {
        self.retry_dial_at = now + RETRY;
    }

    fn dead_after(&self) -> Duration {
        self.config.dead_after.max(self.rtt() * 4)
    }

    /// The silence that a watcher hears of.
    fn limit(&self, watch: &Watch) -> Duration {
        watch.within.max(self.rtt() * 4).max(SHORTEST_WATCH)
    }

    fn watches(&self) -> impl Iterator<Item = &Watch> {
        self.watches.iter().flat_map(|watches| &watches.0)
    }

    /// The pace that the application set is for its own peers. Those that only a plane wants are asked as often as that wants to
    /// know of them.
    const fn is_asked_often(&self) -> bool {
        self.favoured && !(self.is_quiet() && self.watches.is_some())
    }

    /// Between two questions: three of them fit into the shortest watch, each with a round trip for the answer.
    fn keep_alive(&self) -> Duration {
        let seldom = if self.is_asked_often() { Duration::ZERO } else { SLOW_KEEP_ALIVE };
        let usual = self.config.keep_alive.max(seldom);
        self.watches().map(|watch| self.limit(watch) / 4).fold(usual, Duration::min)
    }

    /// A PING and its answer keep both ends alive, so one end asks: the other one waits until the
    /// question would have come. Its own, should that stay out, still finds an answer before `dead_after`,
    /// which is at least two keep-alives and four round trips.
    fn deference(&self) -> Duration {
        let Some(on) = self.on_active().filter(|_| self.epochs.greater()) else { return Duration::ZERO };
        let between = self.keep_alive();
        let late = on.rtt.pto_base(Duration::ZERO).min(between / 2);
        // Three questions still fit into each watch, with the last one's answer.
        let fits = |watch| between * 3 + late * 4 <= self.limit(watch);
        if self.watches().all(fits) { late } else { Duration::ZERO }
    }

    /// While in use, silence counts from the later of the last packet and the moment that the association
    /// came into use.
    fn silent_since(&self) -> Option<Instant> {
        Some(self.last_heard.max(self.in_use_since?))
    }

    /// When the peer is to be asked, while in use.
    fn next_question(&self) -> Option<Instant> {
        Some(self.silent_since()?.max(self.last_ping) + self.keep_alive() + self.deference())
    }

    /// When it counts as dead.
    fn dead_at(&self) -> Option<Instant> {
        if self.state != State::Up {
            return None;
        }
        let Some(since) = self.silent_since() else {
            // Both ends ask; the greater one only if the other cannot, as when it knows no way through a NAT.
            let patience = if self.epochs.greater() { self.config.give_up_after / 2 } else { Duration::ZERO };
            return (!planted!(DormantUnasked))
                .then_some(self.last_heard + self.config.dormant_dead_after + patience);
        };
        // An association that is asked seldom needs time; four questions are enough for any.
        let slow =
            if self.is_asked_often() { Duration::ZERO } else { (self.keep_alive() * 4).min(SLOW_DEAD_AFTER) };
        Some(since + self.dead_after().max(slow))
    }

    /// When a watcher is to hear of the silence.
    fn silent_at(&self, watch: &Watch) -> Option<Instant> {
        let since = self.silent_since().filter(|_| !watch.silent)?;
        let soonest = since.max(watch.since) + self.limit(watch);
        let latest = soonest + watch.pause;
        Some(watch.vacant.map_or(latest, |vacant| vacant.max(soonest).min(latest)))
    }

    /// When the next silence is long enough for a verdict.
    fn verdict_at(&self) -> Option<Instant> {
        self.watches().filter_map(|watch| self.silent_at(watch)).chain(self.dead_at()).min()
    }

    /// When to call [`Self::judge`], and why.
    pub(super) fn next_judgement(&self, now: Instant) -> Option<(Instant, Reason)> {
        let question = self.next_question().map(|at| (at, Reason::KeepAlive));
        let mut at = earlier(question, self.verdict_at().map(|at| (at, Reason::Dead)));
        let rekey = self.epochs.rekey_at().max(self.retry_dial_at);
        if question.is_some() && self.is_up() && rekey > now {
            at = earlier(at, Some((rekey, Reason::Rekey)));
        }
        if question.is_some()
            && self.is_up()
            && let Some(seeks) = self.seeks_at()
        {
            let seeks = seeks.max(self.retry_dial_at);
            // The end of a dial that is under way has this looked at again.
            at = earlier(at, (seeks > now).then_some((seeks, Reason::Redial)));
        }
        if let State::Dead { until } = self.state {
            at = earlier(at, Some((until, Reason::Redial)));
            if self.retry_dial_at > now {
                at = earlier(at, Some((self.retry_dial_at, Reason::Redial)));
            }
        }
        at
    }

    /// Asks, and draws conclusions from silence.
    pub(super) fn judge(&mut self, now: Instant) {
        if planted!(DiesYoung)
            && self.epochs.rekey_at() + Duration::from_secs(15) < now + self.config.keys.rekey_after
        {
            self.state = State::Gone(DownReason::Unreachable);
            return;
        }
        let mut late = Duration::ZERO;
        if let Some(at) = self.next_question().filter(|at| *at <= now) {
            late = now.since(at);
            self.excuse(late);
            self.ask(now);
        }
        if let State::Dead { until } = self.state
            && now >= until
        {
            self.state = State::Gone(DownReason::Unreachable);
            return;
        }
        let Some(due) = self.verdict_at().filter(|due| *due <= now) else { return };
        let late = late.max(now.since(due));
        let asks = self.in_use_since.is_some();
        if asks && late > self.keep_alive() / 4 && !core::mem::replace(&mut self.asked_again, true) {
            // The answer to the last question may lie in the socket.
            self.excuse(now.since(due) + self.keep_alive());
            self.ask(now);
            return;
        }
        let dead = self.dead_at().is_some_and(|at| at <= now);
        if let Some(mut watches) = self.watches.take() {
            watches.0.iter_mut().for_each(|w| w.silent |= self.silent_at(w).is_some_and(|at| at <= now));
            self.watches = Some(watches);
        }
        if dead {
            self.state = State::Dead { until: now + self.config.give_up_after };
            // Spread out, since a whole mesh may notice the same cut at once.
            self.retry_dial_at = now + Duration::from_nanos(self.paths.entropy.below(REDIAL_SPREAD));
        }
    }

    /// This node's driver came late by so much: that was not the peer's silence.
    fn excuse(&mut self, late: Duration) {
        if planted!(LatenessBlamed) {
            return;
        }
        self.in_use_since = self.silent_since().map(|since| since + late);
        for watch in self.watches.iter_mut().flat_map(|watches| &mut watches.0) {
            watch.since += late;
        }
        if let State::Dead { until } = &mut self.state {
            *until += late;
        }
    }

    pub(super) fn ask(&mut self, now: Instant) {
        self.ping = true;
        self.last_ping = now;
        // Nothing tells whether a complaint has arrived, and probes repeat only the oldest packets.
        if self.watches().any(|watch| watch.silent) {
            self.streams.repeat_control_opens();
        }
        // It asks whether the peer lives, so a full window does not hold it back.
        let active = self.paths.active().0;
        if let Some(p) = self.on_path.iter_mut().find(|p| p.id == active) {
            p.probes = p.probes.max(1);
        }
    }
}
