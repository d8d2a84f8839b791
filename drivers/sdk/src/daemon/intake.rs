//! What a daemon makes of the items of its subscriptions: each event once, and word of all that it may have missed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net_proto::authority::covers;
use net_proto::bus::Position;
use net_proto::daemon::{Cell, Change, Cursors, Origin, Source};
use net_proto::identity::EntityId;

use super::Event;
use crate::channel::{Item, Subscription, Why};
use crate::replicated::mark::Mark;
use crate::rt::Instant;

/// How long a daemon that goes on waits for a source that it was reading, before it hears that this has left.
const AWAITS: Duration = Duration::from_secs(10);
/// A stamp is remembered as no further ahead of this node's clock: a wrong one must not make all later events look old.
const AHEAD: Duration = Duration::from_secs(60);

/// What the cell is to take.
pub(super) struct News {
    pub(super) from: (Source, Position),
    pub(super) change: Change,
    /// What the daemon's code hears of it.
    pub(super) what: Option<Event>,
}

impl News {
    /// What an item means for a daemon that stands there and reads these names. It is the last that the subscription gave out, and `wall` the time of day.
    pub(super) fn of(
        had: &Cursors,
        part: &str,
        (item, subscription): (Item, &Subscription),
        wall: Duration,
    ) -> Option<Self> {
        let source = |by: EntityId, name: &str| Source { by, name: name.into(), part: part.into() };
        match item {
            Item::Event(event) => {
                let (publisher, channel, at) = (event.publisher, subscription.channel()?, event.position);
                let from = source(publisher, &channel);
                if had.has(&from, at) {
                    return None;
                }
                let latest = u64::try_from((wall + AHEAD).as_nanos()).unwrap_or(u64::MAX);
                let change = Change::Reached(event.stamp.min(latest));
                let what = if had.has_by_any(&from, &event.name, at) {
                    None
                } else if had.may_have_had(&from, &event.name, event.stamp) {
                    Some(Event::Lost { publisher, channel })
                } else {
                    Some(Event::Published(event))
                };
                Some(Self { from: (from, at), change, what })
            }
            // Channels that nobody can name may have been missed: no source has a position by that.
            Item::Lost { publisher, channel, from, to } if [from, to] == [Position::START; 2] => {
                Some(Self::beside(had, source(publisher, &channel), Event::Lost { publisher, channel }))
            }
            // Other events have positions that the daemon has had, and nobody can tell which.
            Item::Lost { publisher, channel, from, to } if from.rewinds_to(to) => {
                Some(Self::beside(had, source(publisher, &channel), Event::Lost { publisher, channel }))
            }
            Item::Lost { publisher, channel, from: last, to } => {
                let from = source(publisher, &channel);
                // The end of the life that it was reading is lost, also if the one that follows is known from before.
                let turns = last != Position::START
                    && last.major != to.major
                    && had.get(&from).is_none_or(|at| at.major != to.major);
                if !turns && had.has(&from, to) {
                    return None;
                }
                let is_new = turns || !had.has_by_any(&from, part, to);
                let what = is_new.then_some(Event::Lost { publisher, channel });
                Some(Self { from: (from, to), change: Change::Reached(0), what })
            }
            Item::Joined { publisher, channel, .. } => {
                let from = source(publisher, &channel);
                // By a position it learns later whether the channel has begun anew, also if it has had no event of it.
                if let Some(at) = subscription.joined_at().filter(|_| had.get(&from).is_none()) {
                    return Some(Self { from: (from, at), change: Change::Reached(0), what: None });
                }
                let is_new = !had.is_open(&from);
                is_new.then_some(Self { from: (from, Position::START), change: Change::Joined, what: None })
            }
            Item::Left { publisher, channel, complete } => {
                let from = source(publisher, &channel);
                (!complete || had.is_open(&from)).then(|| Self::left(from, !complete))
            }
            // New events get positions that the daemon has had, and nobody can tell which. A member of a log only lags behind.
            Item::Refused { publisher, channel, why: Why::Ahead } if Mark::behind(&publisher).is_none() => {
                Some(Self::beside(had, source(publisher, &channel), Event::Lost { publisher, channel }))
            }
            Item::Unreachable { publisher, channel } | Item::Refused { publisher, channel, .. } => {
                let from = source(publisher, &channel);
                had.is_open(&from).then(|| Self::left(from, true))
            }
        }
    }

    /// The code hears something, and the source stays as it is.
    fn beside(had: &Cursors, source: Source, what: Event) -> Self {
        let change = if had.is_open(&source) { Change::Joined } else { Change::Left };
        Self { from: (source, Position::START), change, what: Some(what) }
    }

    /// A source is not read any more, and the daemon may miss something of it, or not.
    fn left(source: Source, may_miss: bool) -> Self {
        let what =
            may_miss.then(|| Event::Left { publisher: source.by, channel: source.name.as_str().into() });
        Self { from: (source, Position::START), change: Change::Left, what }
    }
}

/// The sources of which something waits, in the cell or as [`Subscription::waiting`] says, each with the first position of that, if it
/// has one. Their publishers may have flushed it, and closed their channels. Behind all these, a source comes again if something waits of
/// another life than the one in which the daemon would go on.
pub(super) fn waiting(cell: &Cell<Event>, unread: &[(Source, Position, bool)]) -> Vec<(Source, Position)> {
    let taken = cell.waiting().filter_map(|event| match &event.from {
        Origin::Source(source, at) => Some((source, *at, event.what.is_some())),
        _ => None,
    });
    let unread = unread
        .iter()
        .map(|(source, at, is_news)| (source, *at, *is_news && !cell.cursors().has(source, *at)));
    let all: Vec<_> = taken.chain(unread).collect();
    let behind: BTreeSet<_> =
        all.iter().filter(|(.., is_news)| *is_news).map(|(source, ..)| *source).collect();
    let mut firsts = BTreeMap::<&Source, Position>::new();
    let mut others = BTreeMap::<&Source, Position>::new();
    for (source, at, is_news) in all.into_iter().filter(|(source, ..)| behind.contains(*source)) {
        let (first, had) =
            (firsts.entry(source).or_insert(Position::START), cell.image().cursors.get(source));
        if *first == Position::START && (is_news || had.is_none()) {
            *first = at;
        }
        let is_other = at.major != first.major && had.is_none_or(|had| had.major != at.major);
        if is_news && is_other && at != Position::START {
            others.entry(source).or_insert(at);
        }
    }
    firsts.into_iter().chain(others).map(|(source, at)| (source.clone(), at)).collect()
}

/// Finds the sources that went while the daemon was not reading: a new subscription knows nothing of them.
pub(super) struct RollCall {
    until: Option<Instant>,
    present: BTreeSet<Source>,
    /// The life of each source in which the subscriptions began.
    began: BTreeMap<Source, u64>,
    /// Other lives that the daemon was reading when it went on, as it did so with a later image, and that no subscription has shown yet.
    /// `None` before the first item.
    unseen: Option<BTreeMap<Source, u64>>,
    /// The sources that were put off then.
    put_off: BTreeSet<Source>,
}

impl RollCall {
    /// For subscriptions that begin behind these positions.
    pub(super) fn new(behind: &Cursors) -> Self {
        let began = behind.positions().map(|(source, at)| (source.clone(), at.major)).collect();
        Self { until: None, present: BTreeSet::new(), began, unseen: None, put_off: BTreeSet::new() }
    }

    /// When it ends. Its time runs from the first question: until then the daemon takes no items.
    pub(super) fn until(&mut self, now: Instant) -> Instant {
        *self.until.get_or_insert(now + AWAITS)
    }

    /// The subscription to these names has an item, which the daemon has not taken yet. `life` is [`Subscription::life`].
    pub(super) fn hear(
        &mut self,
        had: &Cursors,
        part: &str,
        item: &Item,
        life: Option<(EntityId, &str, u64)>,
    ) {
        if self.unseen.is_none() {
            self.put_off = had.open().filter(|source| had.is_put_off(source)).cloned().collect();
        }
        let unseen = self.unseen.get_or_insert_with(|| {
            let open = had.positions().filter(|(source, _)| had.is_open(source));
            let other = open.filter(|(source, at)| self.began.get(*source) != Some(&at.major));
            other.map(|(source, at)| (source.clone(), at.major)).collect()
        });
        if let Some((by, name, life)) = life.filter(|_| !unseen.is_empty()) {
            let source = Source { by, name: name.into(), part: part.into() };
            if unseen.get(&source) == Some(&life) {
                unseen.remove(&source);
            }
        }
        if let Item::Joined { publisher, channel, .. } = item {
            self.present.insert(Source { by: *publisher, name: String::from(&**channel), part: part.into() });
        }
    }

    /// Whether an item only says that a source went which has not come. That is left to [`Self::absent`], which knows what was put off.
    pub(super) fn will_tell(&self, had: &Cursors, part: &str, item: &Item) -> bool {
        let Item::Left { publisher, channel, complete: false } = item else { return false };
        let source = Source { by: *publisher, name: String::from(&**channel), part: part.into() };
        had.is_open(&source) && !self.present.contains(&source)
    }

    /// Those that have not come, for a daemon that reads these names by now.
    pub(super) fn absent(&self, had: &Cursors, reads: &[&str]) -> Vec<News> {
        let overlap = |one: &str, other: &str| covers(one, other) || covers(other, one);
        let is_wanted = |source: &Source| reads.iter().any(|names| overlap(names, &source.part));
        let lost =
            |source: &Source| Event::Lost { publisher: source.by, channel: source.name.as_str().into() };
        // The inputs of a standby have no name, and never leave.
        let absent = had.open().filter(|source| !source.name.is_empty() && !self.present.contains(*source));
        let left = |source: &Source| {
            let life = had.get(source).map(|at| at.major);
            // Another pattern has taken its place, in the same life.
            let is_heir = |other: &Source| {
                (other.by, &other.name) == (source.by, &source.name)
                    && overlap(&other.part, &source.part)
                    && (life.is_none() || life == had.get(other).map(|at| at.major))
            };
            News::left(source.clone(), is_wanted(source) && !self.present.iter().any(is_heir))
        };
        // The channel has come, but in other lives only. Nobody has seen how this one ended.
        let unseen =
            self.unseen.iter().flat_map(BTreeMap::keys).filter(|source| self.present.contains(*source));
        let ended = |source: &Source| {
            let what = Event::Left { publisher: source.by, channel: source.name.as_str().into() };
            News::beside(had, source.clone(), what)
        };
        let (awaiting, mut all) = (had.awaiting().collect::<BTreeSet<_>>(), Vec::new());
        for &source in &awaiting {
            let what = is_wanted(source).then(|| lost(source));
            all.push(News { from: (source.clone(), Position::START), change: Change::Missed, what });
        }
        for news in absent.map(left).chain(unseen.map(ended)) {
            let source = &news.from.0;
            // What an earlier host had of it does not come again.
            let is_put_off = had.is_put_off(source) || self.put_off.contains(source);
            if news.what.is_some() && is_put_off && !awaiting.contains(source) {
                all.push(News::beside(had, source.clone(), lost(source)));
            }
            all.push(news);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BY: EntityId = EntityId([1; 32]);

    fn in_life(life: u64) -> Cursors {
        let source = Source { by: BY, name: "plant".into(), part: "plant".into() };
        [(source, Position::new(life, 1))].into_iter().collect()
    }

    /// How often a daemon that was reading the second life hears `Left`, if its subscription began in one and shows these.
    fn lefts(began: u64, shown: &[u64]) -> usize {
        let (mut roll, had) = (RollCall::new(&in_life(began)), in_life(2));
        let joined = Item::Joined { publisher: BY, channel: "plant".into() };
        for life in shown {
            roll.hear(&had, "plant", &joined, Some((BY, "plant", *life)));
        }
        let news = roll.absent(&had, &["plant"]);
        news.iter().filter(|news| matches!(news.what, Some(Event::Left { .. }))).count()
    }

    #[test]
    fn a_source_that_goes_before_it_has_come_is_left_to_the_roll_call() {
        let (mut roll, had) = (RollCall::new(&in_life(1)), in_life(1));
        let left = Item::Left { publisher: BY, channel: "plant".into(), complete: false };
        assert!(roll.will_tell(&had, "plant", &left) && !roll.will_tell(&had, "*", &left));
        roll.hear(&had, "plant", &Item::Joined { publisher: BY, channel: "plant".into() }, None);
        assert!(!roll.will_tell(&had, "plant", &left));
    }

    #[test]
    fn other_lives_of_a_channel_do_not_hide_that_the_one_which_was_read_is_gone() {
        assert_eq!([lefts(1, &[]), lefts(1, &[1]), lefts(1, &[3]), lefts(1, &[1, 3])], [1; 4]);
        assert_eq!([lefts(1, &[2]), lefts(1, &[1, 2, 3])], [0; 2]);
        assert_eq!(lefts(2, &[3]), 0, "the publisher says what is lost behind where it began");
    }
}
