//! Who is asked, if a call does not say: one connected server of its service, and when another one.
//!
//! [`Servers`] knows how each took its last calls, [`Attempts`] is what became of one call so far. Whoever makes the call does
//! what [`Attempts::next`] says, and tells what came of it.
//!
//! | An attempt | A call that runs once | A repeatable one |
//! |---|---|---|
//! | is answered | is over | is over; who else is asked is given up |
//! | did not run | goes to the next server | the same |
//! | may have run | is over | goes to the next server |
//! | is lost: nothing is heard of its server | waits | goes to another server as well |
//! | takes longer than usual | waits | the same, if few do |

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use crate::hash;
use crate::identity::EntityId;
use crate::rpc::Ran;
use crate::time::{Duration, Instant};

/// Who fails comes last for this time, who does not serve a name is left out; then twice as long each time in a row,
pub const SOON: Duration = Duration::from_millis(250);
/// and so long at most: he may be about to begin, or to recover.
pub const REST: Duration = Duration::from_secs(30);
/// Failures in a row after which a key moves to another server.
pub const FAILURES: u32 = 5;
/// Beside one call in so many, a peer of whom nothing is known is asked what he serves: else all go to the first that was found.
const LOOKS: u64 = 16;
/// So many are asked beside a call for which no server is known.
const CROWD: usize = 32;
/// One hedge is allowed for so many calls of a service.
pub const SHARE: u32 = 10;
/// And so many can be saved up; a service begins with them.
pub const SAVED: u32 = 10;
/// Servers that are remembered, all services together; beyond it those without calls under way are forgotten.
const MAX_KNOWN: usize = 4096;
/// Answers of a service whose times are remembered.
const TIMES: usize = 64;
/// An answer takes so long at least. What differs less than this from server to server is no reason to prefer one.
const LEAST: Duration = Duration::from_millis(1);
/// Before there are so many, no time is usual.
const ENOUGH: usize = 20;

/// How an attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Took {
    /// The server answered, whatever it said.
    Answered,
    /// It does not serve that name.
    NotThere,
    /// It has too much to do.
    Refused,
    /// It would run the call, but not one that may run elsewhere, too.
    Once,
    /// There was no answer.
    Failed,
    /// Nor was anything else heard of it.
    Gone,
    /// It has no answer to this, as others would have none: the handler panicked, or the answer is too long.
    Hopeless,
    /// Nobody waited for the answer, or the call cannot be made anywhere.
    GivenUp,
}

/// What the caller of a service wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// The call may run more than once, if the service says so, too.
    pub repeatable: bool,
    /// When a second server is asked; `None`: after the usual time.
    pub hedge_after: Option<Duration>,
    /// The [hash](hash::of) of what it belongs to: calls with the same one go to the same server.
    pub key: Option<u64>,
}

/// What to do for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Ask whom [`Servers::choose`] names.
    Ask,
    /// Wait for those that are asked, at most until then.
    Wait(Option<Instant>),
    /// It is over. Who is still asked is given up.
    Over,
}

/// A server that is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// Who.
    pub server: EntityId,
    /// Whether it may run the call only if its service is repeatable.
    pub repeatable: bool,
    /// Beside another one who takes long.
    hedge: bool,
    since: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Asked,
    Lost,
    Over(Took),
}

/// One call, and what became of it so far.
#[derive(Clone, Debug)]
pub struct Attempts<'a> {
    service: &'a str,
    terms: Terms,
    until: Instant,
    tried: Vec<(EntityId, State)>,
    hedge_at: Option<Instant>,
    /// The most that may have happened at those who gave no answer.
    ran: Ran,
    /// Somebody did not serve the name.
    missed: bool,
    /// Nobody else is to be asked.
    last: bool,
    /// All who are connected were asked, but for those that are avoided.
    alone: bool,
    /// Some were not asked because they failed of late, or were put off.
    avoids: bool,
    /// Those may be asked now, too.
    all: bool,
    answered: bool,
}

impl<'a> Attempts<'a> {
    /// A call of `service` whose time is over at `until`.
    pub const fn new(service: &'a str, terms: Terms, until: Instant) -> Self {
        Self {
            service,
            terms,
            until,
            tried: Vec::new(),
            hedge_at: None,
            ran: Ran::No,
            missed: false,
            last: false,
            alone: false,
            avoids: false,
            all: false,
            answered: false,
        }
    }

    fn count(&self, state: State) -> usize {
        self.tried.iter().filter(|(_, other)| *other == state).count()
    }

    /// Whether nobody ran it, or will.
    fn is_nowhere(&self) -> bool {
        self.ran == Ran::No && self.tried.iter().all(|(_, state)| matches!(state, State::Over(_)))
    }

    /// What to do now; asked again after each event.
    #[must_use]
    pub fn next(&self, now: Instant) -> Next {
        let more = !self.last && !self.alone && (self.tried.is_empty() || now < self.until);
        match self.count(State::Asked) {
            _ if self.answered => Next::Over,
            0 if more => Next::Ask,
            0 if self.count(State::Lost) == 0 => Next::Over,
            1 if more => match self.hedge_at {
                Some(at) if at <= now => Next::Ask,
                at => Next::Wait(at),
            },
            _ => Next::Wait(None),
        }
    }

    /// Whether who is not connected yet may be asked: nobody has it, or it may run again and all who have it are lost. Then
    /// [`Self::next`] goes on with whom this node connected to meanwhile.
    pub fn goes_on(&mut self, now: Instant) -> bool {
        let may = !self.last && !self.answered && now < self.until && self.count(State::Asked) == 0;
        may && core::mem::take(&mut self.alone)
    }

    /// Takes those out of `among` that are unlikely to answer, until [`Self::asks_all`].
    pub fn put_off(&mut self, among: &mut Vec<EntityId>, is_unlikely: impl Fn(&EntityId) -> bool) {
        let before = among.len();
        among.retain(|server| self.all || self.has_asked(server) || !is_unlikely(server));
        self.avoids |= among.len() < before;
    }

    /// Whether somebody who is connected was not asked because he failed of late, or was [put off](Self::put_off).
    pub const fn avoids(&self) -> bool {
        self.avoids && !self.all
    }

    /// Nobody else was found: whether they may be asked now, too. A short cut of the network is no reason to ask nobody.
    pub fn asks_all(&mut self, now: Instant) -> bool {
        let may = !self.last && !self.answered && now < self.until && self.count(State::Asked) == 0;
        let may = may && self.avoids();
        self.all |= may;
        may
    }

    /// Whether a server was asked.
    fn has_asked(&self, server: &EntityId) -> bool {
        self.tried.iter().any(|(other, _)| other == server)
    }

    /// Whether a server was asked, and did more than say that it does not serve the name.
    pub fn has_tried(&self, server: &EntityId) -> bool {
        self.tried.iter().any(|(other, state)| other == server && *state != State::Over(Took::NotThere))
    }

    /// A server announces the name: it may be asked again if it did not serve it before.
    pub fn announced(&mut self, server: EntityId) {
        self.tried.retain(|tried| *tried != (server, State::Over(Took::NotThere)));
    }

    /// Those whose attempts ended in this way may be asked again. Whether there are any.
    fn again(&mut self, took: Took) -> bool {
        let before = self.tried.len();
        self.tried.retain(|(_, state)| *state != State::Over(took));
        self.tried.len() < before
    }

    /// Nothing is heard of a server. It may answer all the same.
    pub fn lost(&mut self, server: EntityId) {
        let tried = self.tried.iter_mut().find(|(other, state)| *other == server && *state == State::Asked);
        if let Some((_, state)) = tried.filter(|_| self.terms.repeatable) {
            *state = State::Lost;
        }
    }

    /// An attempt ended, and its server ran the call or not. Whether this is what the caller is told if nothing better comes.
    pub fn ended(&mut self, server: EntityId, took: Took, ran: Ran) -> bool {
        if let Some((_, state)) = self.tried.iter_mut().find(|(other, _)| *other == server) {
            *state = State::Over(took);
        }
        match took {
            // What is wrong with a request is wrong everywhere; but somebody else may have begun with it.
            Took::Answered if ran != Ran::No => self.answered = true,
            Took::Answered | Took::Hopeless | Took::GivenUp => self.last = true,
            Took::NotThere => self.missed = true,
            Took::Refused | Took::Once => {}
            Took::Failed | Took::Gone => {
                self.last |= ran != Ran::No && !self.terms.repeatable && !planted!(OnceRepeated)
            }
        }
        // It ran nowhere, so it still may: once.
        if self.terms.repeatable && ran == Ran::No && self.is_nowhere() && self.again(Took::Once) {
            (self.terms.repeatable, self.alone) = (false, false);
        }
        // That somebody does not serve it says less than what a server said.
        let tells = !matches!(took, Took::NotThere | Took::Once) && ran >= self.ran;
        if tells {
            self.ran = ran;
        }
        tells
    }
}

/// What is known of a server of one service.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    /// It answered once.
    serves: bool,
    under_way: u32,
    /// The turn in which it was asked last.
    asked: u64,
    /// How often in a row it failed or did not serve the name.
    missed: u32,
    /// Until then it is asked only if nobody else is found.
    fails: Option<Instant>,
    /// A call failed then, and nothing else was heard of it either. The same holds until it is heard again: who is dead stays connected for
    /// half a minute.
    gone: Option<Instant>,
    /// Until then it is left out.
    absent: Option<Instant>,
}

impl Known {
    /// Whether others are looked for first. A key stays where it is for some failures.
    fn is_avoided(&self, terms: &Terms, now: Instant) -> bool {
        let fails = self.fails.is_some_and(|until| until > now);
        self.gone.is_some() || fails && (terms.key.is_none() || self.missed >= FAILURES)
    }

    /// Whether this server may be asked next.
    fn fits(&self, server: &EntityId, call: &Attempts<'_>, now: Instant) -> bool {
        let is_avoided = !call.all && self.is_avoided(&call.terms, now);
        !is_avoided && self.absent.is_none_or(|until| until <= now) && !call.has_asked(server)
    }
}

/// It missed once more: until then, and for as long at least as it took the caller. What calls at the same time tell counts once.
fn misses(until: &mut Option<Instant>, missed: &mut u32, now: Instant, took: Duration) {
    if until.is_none_or(|until| until <= now) {
        *until = Some(now + (SOON * 2_u32.pow((*missed).min(7))).max(took).min(REST));
        *missed += 1;
    }
}

#[derive(Clone, Debug)]
struct Service {
    servers: BTreeMap<EntityId, Known>,
    /// What the last answers took, in microseconds: of repeatable calls only.
    times: Vec<u32>,
    oldest: usize,
    /// Hedges that may be made, in parts of [`SHARE`].
    saved: u32,
    /// What answers take, smoothed.
    took: Duration,
}

impl Service {
    const fn new() -> Self {
        Self { servers: BTreeMap::new(), times: Vec::new(), oldest: 0, saved: SAVED * SHARE, took: LEAST }
    }

    fn timed(&mut self, time: Duration) {
        let time = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        if self.times.len() < TIMES {
            self.times.push(time);
        } else if let Some(oldest) = self.times.get_mut(self.oldest) {
            *oldest = time;
            self.oldest = (self.oldest + 1) % TIMES;
        }
    }

    /// What 95 of 100 answers took at most.
    fn usual(&self) -> Option<Duration> {
        let mut times = self.times.clone();
        let rank = times.len() * 95 / 100;
        (times.len() >= ENOUGH).then(|| Duration::from_micros(u64::from(*times.select_nth_unstable(rank).1)))
    }
}

/// What is known of servers, by service.
#[derive(Clone, Debug, Default)]
pub struct Servers {
    services: BTreeMap<String, Service>,
    /// Servers in all of them.
    known: usize,
    /// Servers asked so far. Among equals it is the turn of who was not asked for longest.
    turn: u64,
}

/// How far a server is from a key. The nearest one has it, so when one comes or goes only its own keys move (rendezvous hashing).
fn distance(key: u64, server: &EntityId) -> u64 {
    let mut both = [0; 40];
    both[..32].copy_from_slice(&server.0);
    both[32..].copy_from_slice(&key.to_le_bytes());
    hash::of(&both)
}

impl Servers {
    /// Whatever was known of it counts no more.
    pub fn forget(&mut self, service: &str, server: EntityId) {
        let removed = self.services.get_mut(service).and_then(|service| service.servers.remove(&server));
        self.known -= usize::from(removed.is_some());
    }

    /// Whether others are looked for before a server is asked that is connected: it failed of late.
    pub fn avoids(&self, call: &Attempts<'_>, server: &EntityId, now: Instant) -> bool {
        let known = self.services.get(call.service).and_then(|service| service.servers.get(server));
        !call.all && known.is_some_and(|known| known.is_avoided(&call.terms, now))
    }

    /// Who of these might be [chosen](Self::choose) although it never answered a call of this service. One that may have a key is
    /// among them only if it did not serve the name before: all callers have to agree on it from their first call on.
    pub fn guesses(&self, call: &Attempts<'_>, among: &[EntityId], now: Instant) -> Vec<EntityId> {
        let (service, has_key) = (self.services.get(call.service), call.terms.key.is_some());
        let known =
            |server| service.and_then(|service| service.servers.get(server)).copied().unwrap_or_default();
        let fits = among.iter().map(|server| (server, known(server)));
        let fits = fits.filter(|(server, known)| known.fits(server, call, now));
        if !has_key && fits.clone().any(|(_, known)| known.serves) {
            return Vec::new();
        }
        let guesses = fits.filter(|(_, known)| !known.serves && (!has_key || known.absent.is_some()));
        guesses.map(|(server, _)| *server).collect()
    }

    /// When its servers were heard last: one of whom nothing was heard may be there again.
    pub fn heard(&mut self, service: &str, last: impl Fn(&EntityId) -> Option<Instant>) {
        let Some(service) = self.services.get_mut(service) else { return };
        for (server, known) in &mut service.servers {
            if known.gone.is_some() && last(server) > known.gone {
                known.gone = None;
            }
        }
    }

    fn service(&mut self, name: &str) -> Option<&mut Service> {
        // First those who do not serve it: a node with thousands of peers would forget its servers again and again.
        for all in [false, true] {
            if self.known.max(self.services.len()) < MAX_KNOWN {
                break;
            }
            self.services.retain(|_, service| {
                service.servers.retain(|_, known| known.under_way > 0 || known.serves && !all);
                !service.servers.is_empty()
            });
            self.known = self.services.values().map(|service| service.servers.len()).sum();
        }
        if !self.services.contains_key(name) {
            self.services.insert(name.into(), Service::new());
        }
        self.services.get_mut(name)
    }

    /// Who of these is asked next: whose the key is; without one, who is known to serve it and will answer first, equals in turn; else one
    /// of whom nothing is known. Who failed of late is not among them before [`Attempts::asks_all`]. It is asked from now on, until
    /// [`Self::note`].
    ///
    /// `away` says in the same order how long a call takes until somebody works on it; nothing stands for no time.
    pub fn choose(
        &mut self,
        call: &mut Attempts<'_>,
        among: &[EntityId],
        away: &[Duration],
        now: Instant,
    ) -> Option<Attempt> {
        let turn = self.turn;
        let service = self.service(call.service)?;
        let hedge = call.count(State::Asked) > 0;
        if hedge && service.saved < SHARE && !planted!(HedgesUnbounded) {
            call.hedge_at = None;
            return None;
        }
        let known = |server: &EntityId| service.servers.get(server).copied().unwrap_or_default();
        let away = away.iter().copied().chain(core::iter::repeat(Duration::ZERO));
        let fits = among.iter().zip(away).map(|(server, away)| (server, away, known(server)));
        let fits = fits.filter(|(server, _, known)| known.fits(server, call, now));
        let rank = |(server, away, known): (&EntityId, Duration, Known)| {
            match call.terms.key {
                // Once one did not serve it, those that did not before are not asked again one by one.
                Some(key) => (call.missed && known.absent.is_some(), distance(key, server)),
                None => {
                    let time =
                        away.saturating_add(service.took).saturating_mul(known.under_way.saturating_add(1));
                    (!known.serves, time.as_micros() as u64)
                }
            }
        };
        let ranked: Vec<_> = fits.map(|one| (rank(one), one.2.asked, *one.0)).collect();
        let best = ranked.iter().map(|(rank, ..)| *rank).min();
        // Nobody knows times exactly.
        let slack = |time: u64| if call.terms.key.is_some() { 0 } else { time / 4 };
        let worst = best.map(|(new, time)| (new, time.saturating_add(slack(time))));
        let equals = ranked.into_iter().filter(|(rank, ..)| Some(*rank) <= worst);
        let Some((_, _, server)) = equals.min_by_key(|(_, asked, _)| *asked) else {
            let is_avoided = |server| !call.has_asked(server) && known(server).is_avoided(&call.terms, now);
            call.avoids |= among.iter().any(is_avoided);
            call.hedge_at = None;
            call.alone |= !hedge;
            return None;
        };
        let repeatable = call.terms.repeatable;
        if hedge {
            service.saved = service.saved.saturating_sub(SHARE);
        } else if call.tried.is_empty() {
            service.saved = (service.saved + 1).min(SAVED * SHARE);
        }
        let after = if repeatable { call.terms.hedge_after.or_else(|| service.usual()) } else { None };
        call.hedge_at = after.map(|after| now + after);
        call.tried.push((server, State::Asked));
        let before = service.servers.len();
        let known = service.servers.entry(server).or_default();
        (known.under_way, known.asked) = (known.under_way + 1, turn + 1);
        let more = service.servers.len() - before;
        self.known += more;
        self.turn += 1;
        Some(Attempt { server, repeatable, hedge, since: now })
    }

    /// Who of these is asked, beside what was chosen last for this call, whether he serves its name: those of whom nothing is
    /// known. The call itself does not go astray. Each is asked from now on, until [`Self::note`].
    pub fn look(&mut self, call: &Attempts<'_>, among: &[EntityId], now: Instant) -> Vec<Attempt> {
        let Some(service) = self.services.get_mut(call.service) else { return Vec::new() };
        let known = |server: &EntityId| service.servers.get(server).copied().unwrap_or_default();
        let found = call.tried.last().is_some_and(|(server, _)| known(server).serves);
        // Mixed, or of two services that are called by turns only one would ever look.
        let looks = self.turn.wrapping_mul(0x9e37_79b9_7f4a_7c15) < u64::MAX / LOOKS;
        let most = if !found { CROWD } else { usize::from(looks) };
        if most == 0 {
            return Vec::new();
        }
        let rests = |until: Option<Instant>| until.is_some_and(|until| until > now);
        let mut unknown: Vec<(u64, EntityId)> = among
            .iter()
            .map(|server| (known(server), *server))
            .filter(|(k, _)| !k.serves && k.under_way == 0 && !rests(k.absent) && !rests(k.fails))
            .map(|(known, server)| (known.asked, server))
            .collect();
        unknown.sort_unstable();
        unknown.truncate(most);
        let before = service.servers.len();
        for (_, server) in &unknown {
            let known = service.servers.entry(*server).or_default();
            (known.under_way, known.asked) = (1, self.turn);
        }
        self.known += service.servers.len() - before;
        let attempt = |(_, server)| Attempt { server, repeatable: false, hedge: false, since: now };
        unknown.into_iter().map(attempt).collect()
    }

    /// How an attempt ended.
    pub fn note(&mut self, service: &str, attempt: &Attempt, now: Instant, took: Took) {
        let Some(service) = self.services.get_mut(service) else { return };
        let time = now.since(attempt.since);
        // Who was given up because another one was faster took at least so long.
        let late = || service.usual().is_some_and(|usual| time > usual);
        if attempt.repeatable && (took == Took::Answered || took == Took::GivenUp && late()) {
            service.timed(time);
        }
        if took == Took::Answered {
            service.took = ((service.took * 7 + time) / 8).max(LEAST);
        }
        let Some(known) = service.servers.get_mut(&attempt.server) else { return };
        known.under_way = known.under_way.saturating_sub(1);
        match took {
            Took::Answered => {
                let (under_way, asked) = (known.under_way, known.asked);
                *known = Known { serves: true, under_way, asked, ..Known::default() };
            }
            Took::NotThere => {
                known.serves = false;
                misses(&mut known.absent, &mut known.missed, now, time);
            }
            Took::Once | Took::GivenUp => {}
            Took::Refused | Took::Failed | Took::Gone | Took::Hopeless => {
                misses(&mut known.fails, &mut known.missed, now, time);
                if took == Took::Gone {
                    known.gone = Some(now);
                }
            }
        }
        if attempt.hedge && matches!(took, Took::NotThere | Took::Refused | Took::Once) {
            // It cost nobody anything.
            service.saved = (service.saved + SHARE).min(SAVED * SHARE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::from_nanos(1_000_000_000);
    const MS: Duration = Duration::from_millis(1);

    fn ids<const N: usize>() -> [EntityId; N] {
        core::array::from_fn(|n| EntityId([n as u8 + 1; 32]))
    }

    fn call(terms: Terms) -> Attempts<'static> {
        Attempts::new("s", terms, NOW + MS * 10_000)
    }

    /// One call of which one server is asked.
    fn ask(servers: &mut Servers, among: &[EntityId], terms: Terms, took: Took) -> Option<EntityId> {
        let mut call = call(terms);
        let mut attempt = servers.choose(&mut call, among, &[], NOW);
        if call.asks_all(NOW) {
            attempt = servers.choose(&mut call, among, &[], NOW);
        }
        servers.note("s", &attempt?, NOW, took);
        attempt.map(|attempt| attempt.server)
    }

    #[test]
    fn who_serves_it_and_has_least_to_do_is_asked_and_who_fails_comes_last() {
        let ([a, b, c], mut servers) = (ids(), Servers::default());
        let all = [a, b];
        let mut asked = |among: &[EntityId], took| ask(&mut servers, among, Terms::default(), took);
        assert_eq!(asked(&all, Took::NotThere), Some(a));
        assert_eq!(asked(&all, Took::Answered), Some(b), "the other one does not serve it");
        assert_eq!([(); 5].map(|()| asked(&all, Took::Failed)), [Some(b); 5]);
        assert_eq!(asked(&[b, c], Took::Answered), Some(c), "the other one failed");
        assert_eq!(asked(&all, Took::Answered), Some(b), "there is nobody else");
        let mut choose = |among: &[EntityId], at| {
            servers.choose(&mut call(Terms::default()), among, &[], at).map(|attempt| attempt.server)
        };
        assert_eq!(choose(&all, NOW + REST), Some(b), "it served it once");
        assert_eq!(choose(&all, NOW + REST), Some(b));
        servers.forget("s", b);
        assert_eq!(ask(&mut servers, &[b], Terms::default(), Took::Answered), Some(b));
    }

    #[test]
    fn who_does_not_serve_it_yet_is_asked_again_soon_and_then_ever_more_seldom() {
        let ([a], mut servers, mut asked) = (ids(), Servers::default(), Vec::new());
        for ms in 0..100_000 {
            let now = NOW + MS * ms;
            let mut call = Attempts::new("s", Terms::default(), now + MS);
            if let Some(attempt) = servers.choose(&mut call, &[a], &[], now) {
                servers.note("s", &attempt, now, Took::NotThere);
                asked.push(ms);
            }
        }
        assert_eq!(asked, [0, 250, 750, 1_750, 3_750, 7_750, 15_750, 31_750, 61_750, 91_750]);
    }

    /// Three of twelve serve the name. However they are placed among the others, each has a third, and the others no calls.
    #[test]
    fn all_servers_are_found_and_have_equal_shares() {
        let (all, mut servers, mut asked) = (ids::<12>(), Servers::default(), [0; 12]);
        let serves = |server: usize| (4..7).contains(&server);
        for _ in 0..1_000 {
            let mut call = call(Terms::default());
            let attempt = servers.choose(&mut call, &all, &[], NOW).expect("they are there");
            asked[usize::from(attempt.server.0[0]) - 1] += 1;
            for attempt in servers.look(&call, &all, NOW).iter().chain([&attempt]) {
                let serves = serves(usize::from(attempt.server.0[0]) - 1);
                servers.note("s", attempt, NOW, if serves { Took::Answered } else { Took::NotThere });
            }
        }
        for (server, calls) in asked.into_iter().enumerate() {
            let fits = if serves(server) { (300..370).contains(&calls) } else { calls <= 1 };
            assert!(fits, "{server}: {asked:?}");
        }
        assert_eq!(asked[4..7].iter().sum::<i32>(), 999, "the first call knew nobody");
    }

    #[test]
    fn others_may_be_asked_while_all_who_have_a_call_are_lost() {
        let ([a, b], mut servers) = (ids(), Servers::default());
        for repeatable in [true, false] {
            let mut call = call(Terms { repeatable, ..Terms::default() });
            assert!(
                servers.choose(&mut call, &[a], &[], NOW).is_some() && !call.goes_on(NOW),
                "it may answer"
            );
            call.lost(a);
            if repeatable {
                assert_eq!((call.next(NOW), servers.choose(&mut call, &[a], &[], NOW)), (Next::Ask, None));
            }
            assert_eq!((call.next(NOW), call.goes_on(NOW)), (Next::Wait(None), repeatable));
            let other = servers.choose(&mut call, &[a, b], &[], NOW).map(|attempt| attempt.server);
            assert_eq!(other.filter(|_| repeatable), repeatable.then_some(b));
        }
    }

    #[test]
    fn a_server_is_not_forgotten_for_thousands_who_serve_nothing() {
        let ([server], mut servers) = (ids(), Servers::default());
        assert_eq!(ask(&mut servers, &[server], Terms::default(), Took::Answered), Some(server));
        for n in 0..3 * MAX_KNOWN as u64 {
            let mut other = EntityId([9; 32]);
            other.0[..8].copy_from_slice(&n.to_le_bytes());
            assert_eq!(ask(&mut servers, &[other], Terms::default(), Took::NotThere), Some(other));
        }
        let among = [EntityId([8; 32]), server];
        assert_eq!(ask(&mut servers, &among, Terms::default(), Took::Answered), Some(server));
        assert!(servers.known <= MAX_KNOWN);
    }

    #[test]
    fn equals_are_asked_in_turn_and_who_failed_last_comes_last() {
        let (all, mut servers) = (ids::<3>(), Servers::default());
        // Each is known to serve it.
        for server in all {
            assert_eq!(ask(&mut servers, &[server], Terms::default(), Took::Answered), Some(server));
        }
        let mut asked = |took| ask(&mut servers, &all, Terms::default(), took).expect("three are there");
        let mut round = [(); 3].map(|()| asked(Took::Answered));
        round.sort();
        assert_eq!(round, all);
        let failed = asked(Took::Failed);
        assert!((0..20).all(|_| asked(Took::Answered) != failed), "others answer");
    }

    #[test]
    fn who_is_near_and_idle_has_most_calls_and_far_ones_help_out() {
        let (all, mut servers) = (ids::<3>(), Servers::default());
        for server in all {
            assert_eq!(ask(&mut servers, &[server], Terms::default(), Took::Answered), Some(server));
        }
        // At the same time, by who gets them.
        let mut asked = |away: [u32; 3], calls: u32| {
            let away = away.map(|ms| MS * ms);
            let choose = |_| servers.choose(&mut call(Terms::default()), &all, &away, NOW);
            let attempts: Vec<Attempt> = (0..calls).filter_map(choose).collect();
            attempts.iter().for_each(|attempt| servers.note("s", attempt, NOW, Took::GivenUp));
            all.map(|server| attempts.iter().filter(|attempt| attempt.server == server).count())
        };
        assert_eq!(asked([0, 9, 1_000], 5), [5, 0, 0]);
        assert_eq!(asked([1_000, 9, 1_000], 5), [0, 5, 0], "the nearest one is full");
        let [near, far, full] = asked([0, 9, 1_000], 44);
        assert!((38..=41).contains(&near) && (3..=6).contains(&far) && full == 0, "{near} {far} {full}");
        assert_eq!(asked([40, 41, 44], 30), [10; 3], "they are equally far");
    }

    #[test]
    fn a_key_stays_with_its_server_and_moves_only_if_that_goes() {
        let (all, mut servers) = (ids::<5>(), Servers::default());
        let mut asked = |key: u32, among: &[EntityId]| {
            let terms = Terms { key: Some(hash::of(&key.to_le_bytes())), ..Terms::default() };
            ask(&mut servers, among, terms, Took::Answered).expect("some are there")
        };
        let mut share = BTreeMap::new();
        for key in 0..1_000 {
            let server = asked(key, &all);
            *share.entry(server).or_insert(0) += 1;
            let mut others = all;
            others.reverse();
            assert_eq!(asked(key, &others), server, "in whatever order they connected");
            let gone = all[key as usize % 5];
            let left: Vec<EntityId> = all.into_iter().filter(|other| *other != gone).collect();
            let now = asked(key, &left);
            assert!(now == server || gone == server, "key {key} moved though its server stayed");
        }
        assert!(share.len() == 5 && share.values().all(|keys| (140..260).contains(keys)), "{share:?}");
    }

    /// It stays connected for half a minute, and nobody waits for that.
    #[test]
    fn a_server_of_which_nothing_is_heard_is_asked_only_if_there_is_nobody_else() {
        for key in [None, Some(7)] {
            let (all, mut servers) = (ids::<2>(), Servers::default());
            let next = |servers: &mut Servers, ms: u32, took: Took| {
                let now = NOW + MS * ms;
                let attempt = servers.choose(&mut call(Terms { key, ..Terms::default() }), &all, &[], now);
                let attempt = attempt.expect("two are there");
                servers.note("s", &attempt, now, took);
                attempt.server
            };
            // Both are known to serve it.
            for server in all {
                ask(&mut servers, &[server], Terms::default(), Took::Answered);
            }
            let gone = next(&mut servers, 0, Took::Gone);
            let mut only = call(Terms { key, ..Terms::default() });
            assert_eq!(servers.choose(&mut only, &[gone], &[], NOW), None, "others may serve it");
            assert!(only.goes_on(NOW) && only.asks_all(NOW));
            let attempt = servers.choose(&mut only, &[gone], &[], NOW).expect("it may be back");
            servers.note("s", &attempt, NOW, Took::Gone);
            assert!((1..30).all(|second| next(&mut servers, second * 1_000, Took::Answered) != gone));
            servers.heard("s", |_| Some(NOW));
            assert_ne!(next(&mut servers, 30_000, Took::Answered), gone);
            servers.heard("s", |_| Some(NOW + MS * 30_000));
            let back = [(); 2].map(|()| next(&mut servers, 30_000, Took::Answered));
            assert!(back.contains(&gone), "it is there again");
        }
    }

    #[test]
    fn what_more_than_95_of_100_answers_took_is_unusual() {
        let mut service = Service::new();
        (1..ENOUGH as u32).for_each(|ms| service.timed(MS * ms));
        assert_eq!(service.usual(), None, "too few are known");
        (0..200).for_each(|n| service.timed(MS * (n % 20 + 1)));
        assert!(service.times.len() == TIMES && (MS * 19..=MS * 20).contains(&service.usual().unwrap()));
    }

    #[test]
    fn names_without_end_are_forgotten() {
        let ([a], mut servers) = (ids(), Servers::default());
        for n in 0..3 * MAX_KNOWN {
            let name = alloc::format!("s{n}");
            let mut call = Attempts::new(&name, Terms::default(), NOW + MS);
            let attempt = servers.choose(&mut call, &[a], &[], NOW).expect("it is there");
            servers.note(&name, &attempt, NOW, Took::NotThere);
        }
        assert!(servers.known <= MAX_KNOWN && servers.services.len() <= MAX_KNOWN);
    }
}
