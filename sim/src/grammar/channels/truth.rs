//! What was published and granted in a run, and the promises of channels held against it. `docs/SIMULATION.md` has the rules that
//! failures name.

mod jobs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use net_proto::authority::covers;
use net_proto::bus::Position;
use net_proto::identity::EntityId;
use net_proto::time::Duration;
use net_sdk::Grant;
use net_sdk::channel::{Cursor, Item};

use super::subnets::Division;
use super::work::{GUARDED, NAMES, Name};
use crate::checkers::{Broken, Checker};
use crate::keyed::mix;
use crate::plain::{carried, frames};
use crate::seen::{Seen, Wants};
use crate::sometimes;

/// Each event begins with it; then comes its number.
const MARK: &str = "event ";
/// Hexadecimal digits of a number.
const DIGITS: usize = 16;

/// What an event says, in about so many bytes.
pub(super) fn text(event: u64, len: usize) -> String {
    let letter = (b'a' + (mix(event) % 26) as u8) as char;
    let mut text = format!("{MARK}{event:016x}");
    text.extend(std::iter::repeat_n(letter, len.saturating_sub(text.len())));
    text
}

/// The events that begin in these bytes.
fn events(mut bytes: &[u8]) -> impl Iterator<Item = u64> {
    std::iter::from_fn(move || {
        loop {
            let at = bytes.windows(MARK.len()).position(|part| part == MARK.as_bytes())?;
            bytes = &bytes[at + MARK.len()..];
            let digits = std::str::from_utf8(bytes.get(..DIGITS)?).unwrap_or_default();
            if let Ok(event) = u64::from_str_radix(digits, 16) {
                return Some(event);
            }
        }
    })
}

/// The log of an event, and its place there.
const fn place(event: u64) -> (usize, usize) {
    ((event >> 32) as usize, event as u32 as usize)
}

/// A channel from when it was opened to when it was closed.
#[derive(Debug)]
struct Log {
    node: u32,
    /// The names of its events.
    names: Vec<Name>,
    channel: Name,
    /// The coarse part of all positions, once somebody heard it.
    major: Option<u64>,
    /// Everybody may read it.
    lifted: bool,
    /// Grants of which its node knows that they are over.
    ended: BTreeSet<usize>,
    /// Who gets no event of a name any more, from which one on.
    bars: BTreeMap<(u32, Name), usize>,
    /// From here on whoever may read it has to hear it, and from there on nobody reads any more.
    calm: Option<usize>,
    silent: Option<usize>,
    over: bool,
}

/// A right to read.
#[derive(Debug)]
struct Given {
    to: u32,
    on: Name,
    until: Duration,
    grant: Option<Grant>,
    /// Somebody revokes it.
    revoked: bool,
}

/// A subscription, and those that went on where it stood.
#[derive(Clone, Debug, Default)]
struct Reading {
    node: u32,
    wants: Name,
    logs: BTreeMap<usize, At>,
    /// What it was told of, by publisher.
    lost: Vec<(u32, Position, Position)>,
    /// The last event of each name that came.
    heard: BTreeMap<(usize, Name), usize>,
    /// What was the last of each name when it began, if it wants that.
    newest: Vec<(usize, Name, usize)>,
}

/// Where a reader is in a log.
#[derive(Clone, Debug, Default)]
struct At {
    /// Behind the last that came.
    next: usize,
    /// From here on it gets everything, or hears that it is lost.
    due: Option<usize>,
}

#[derive(Debug, Default)]
struct Book {
    ids: Vec<EntityId>,
    division: Option<Division>,
    logs: Vec<Log>,
    given: Vec<Given>,
    readings: Vec<Reading>,
    /// Readings that can go on, and where: as on a disk, what is here survives a crash.
    kept: BTreeMap<(u32, Name), (usize, Cursor)>,
    /// By log and place there.
    jobs: BTreeMap<(usize, usize), jobs::Fate>,
    broken: Option<Broken>,
}

/// Whether a publisher's event at this place is among those of which a reader heard that they are gone.
fn is_lost(lost: &[(u32, Position, Position)], node: u32, at: Position) -> bool {
    lost.iter().filter(|(of, ..)| *of == node).any(|(_, from, upto)| {
        let (begins, ends) = (from.major == at.major, upto.major == at.major);
        let between = begins || ends || *from < at && at < *upto;
        between && (!begins || from.minor < at.minor) && (!ends || at.minor <= upto.minor)
    })
}

impl Book {
    fn node(&self, id: &EntityId) -> Option<u32> {
        self.ids.iter().position(|known| known == id).map(|node| node as u32)
    }

    /// Whether a node is to find the channels of a publisher.
    fn shows(&self, publisher: u32, to: u32) -> bool {
        self.division.as_ref().is_none_or(|division| division.shows(publisher, to))
    }

    /// Whether the two are in different subnets.
    fn parts(&self, publisher: u32, reader: u32) -> bool {
        self.division.as_ref().is_some_and(|division| division.parts(publisher, reader))
    }

    /// Notes who gets nothing more: whose rights are all over, and the node knows it.
    fn bar(&mut self, log: usize) {
        let given = &self.given;
        let Some(log) = self.logs.get_mut(log).filter(|log| !log.lifted) else { return };
        for name in NAMES.into_iter().filter(|name| covers(GUARDED, name)) {
            for reader in 0..self.ids.len() as u32 {
                let ended = |(number, given): (usize, &Given)| {
                    given.to != reader || !covers(given.on, name) || log.ended.contains(&number)
                };
                if reader != log.node && given.iter().enumerate().all(ended) {
                    log.bars.entry((reader, name)).or_insert(log.names.len());
                }
            }
        }
    }

    /// Whether an event may reach a node.
    fn may(&self, (log, index): (usize, usize), to: u32) -> Result<(), String> {
        let Some((log, name)) = self.logs.get(log).and_then(|log| Some((log, *log.names.get(index)?))) else {
            return Err(format!("false: nobody published event {index} of channel {log}"));
        };
        if log.bars.get(&(to, name)).is_some_and(|from| index >= *from) {
            let when = "published after its node knew that";
            return Err(format!("secret: node {to} may not read `{name}`, and gets event {index}, {when}"));
        }
        if log.silent.is_some_and(|from| index >= from) {
            return Err(format!("leak: nobody reads any more, and node {to} gets event {index} of `{name}`"));
        }
        Ok(())
    }

    /// Somebody reads an event.
    fn event(
        &mut self,
        reading: usize,
        publisher: &EntityId,
        name: &str,
        at: Position,
        said: &str,
    ) -> Result<(), String> {
        let publisher = self.node(publisher);
        let number = events(said.as_bytes()).next().unwrap_or(u64::MAX);
        let (log_number, index) = place(number);
        self.may((log_number, index), self.readings[reading].node)?;
        let log = &mut self.logs[log_number];
        let is_true = said == text(number, said.len())
            && Some(log.node) == publisher
            && log.names[index] == name
            && *log.major.get_or_insert(at.major) == at.major
            && at.minor == index as u64 + 1;
        if !is_true {
            return Err(format!("false: event {index} of channel {log_number} comes as {at} of `{name}`"));
        }
        let log = &self.logs[log_number];
        let (name, node, wants) = (log.names[index], log.node, self.readings[reading].wants);
        sometimes!("an event is read in another subnet", self.parts(node, self.readings[reading].node));
        let Reading { logs, lost, heard, newest, .. } = &mut self.readings[reading];
        if !covers(wants, name) {
            return Err(format!("names: who wants `{wants}` gets an event of `{name}`"));
        }
        let here = logs.entry(log_number).or_default();
        if index < here.next {
            return Err(format!("once: event {index} of node {node} comes behind {}", here.next - 1));
        }
        let is_told = |index: usize| is_lost(lost, node, Position::new(at.major, index as u64 + 1));
        let due = here.next.max(here.due.unwrap_or(index));
        // Also among the last ones none is left out between two of a name.
        let since = heard.get(&(log_number, name)).map_or(index, |heard| heard + 1);
        let is_left_out = |of: &usize| {
            let is_due = *of >= due && covers(wants, log.names[*of]);
            (is_due || *of >= since && log.names[*of] == name) && !is_told(*of)
        };
        let left_out = (due.min(since)..index).find(is_left_out);
        if let Some(left_out) = left_out {
            return Err(format!(
                "lost: event {left_out} of node {node} did not come before {index}, and was not told as lost"
            ));
        }
        if here.due.is_some_and(|due| index >= due) {
            // The last ones of each name came before.
            let missing = newest.iter().find(|(of, name, last)| {
                let still = log.names.iter().rposition(|of| of == name) == Some(*last);
                let came = heard.get(&(*of, *name)).is_some_and(|heard| heard >= last);
                *of == log_number && still && !came && !is_told(*last)
            });
            if let Some((_, name, last)) = missing {
                return Err(format!("last: event {last} is the newest of `{name}`, and did not come"));
            }
            newest.retain(|(of, ..)| *of != log_number);
        }
        (here.next, here.due) = (index + 1, here.due.or(Some(index)));
        heard.insert((log_number, name), index);
        Ok(())
    }

    /// Somebody is told that a publisher is read from now on. That may be what it closed while its answer was under way.
    fn joins(&mut self, reading: usize, publisher: &EntityId) {
        let node = self.node(publisher);
        for (number, log) in self.logs.iter().enumerate().filter(|(_, log)| Some(log.node) == node) {
            let at = self.readings[reading].logs.entry(number).or_default();
            at.due = at.due.or(Some(log.names.len()));
        }
    }
}

/// All channels, rights and readers of a run; clones share it. It lies outside of the machines, and survives their crashes.
#[derive(Clone, Debug)]
pub(super) struct Truth(Arc<Mutex<Book>>);

impl Truth {
    /// Of nodes with these ids.
    pub fn new(ids: Vec<EntityId>) -> Self {
        Self(Arc::new(Mutex::new(Book { ids, ..Book::default() })))
    }

    /// The same where the mesh may have subnets.
    pub fn divided(self, division: Option<Division>) -> Self {
        self.book().division = division;
        self
    }

    fn book(&self) -> MutexGuard<'_, Book> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A promise is broken at a node.
    pub fn breaks(&self, node: u32, what: impl Into<String>) {
        self.book().broken.get_or_insert_with(|| Broken::at(node, what));
    }

    // --- publishers

    /// A node opens a channel, and guards it: its number.
    pub fn opens(&self, node: u32, channel: Name) -> usize {
        let mut book = self.book();
        book.logs.iter_mut().filter(|log| log.node == node).for_each(|log| log.over = true);
        book.logs.push(Log {
            node,
            names: Vec::new(),
            channel,
            major: None,
            lifted: false,
            ended: BTreeSet::new(),
            bars: BTreeMap::new(),
            calm: None,
            silent: None,
            over: false,
        });
        let log = book.logs.len() - 1;
        book.bar(log);
        log
    }

    /// It is about to be closed.
    pub fn closes(&self, log: usize) {
        self.book().logs[log].over = true;
    }

    /// Its guard is about to be lifted.
    pub fn lifts(&self, log: usize) {
        let mut book = self.book();
        book.logs[log].lifted = true;
        book.logs[log].bars.clear();
    }

    /// It is guarded again.
    pub fn shuts(&self, log: usize) {
        let mut book = self.book();
        book.logs[log].lifted = false;
        book.bar(log);
    }

    /// The number of the next event.
    pub fn next(&self, log: usize) -> u64 {
        (log as u64) << 32 | self.book().logs[log].names.len() as u64
    }

    /// So many events were published.
    pub fn says(&self, log: usize, name: Name, count: usize) {
        self.book().logs[log].names.extend(std::iter::repeat_n(name, count));
    }

    /// Grants that are over, of which the node did not say yet that it knows it, and whom they are for.
    pub fn doubts(&self, log: usize, now: Duration) -> Vec<(usize, EntityId)> {
        let book = self.book();
        let is_over = |given: &Given| given.grant.is_some() && (given.revoked || given.until <= now);
        let given = book.given.iter().enumerate().filter(|(_, given)| is_over(given));
        let doubts = given.filter(|(number, _)| !book.logs[log].ended.contains(number));
        doubts.map(|(number, given)| (number, book.ids[given.to as usize])).collect()
    }

    /// It knows that this one is.
    pub fn ends(&self, log: usize, grant: usize) {
        sometimes!("a publisher heard that a right is over");
        let mut book = self.book();
        let is_far = book.given[grant].revoked && book.parts(book.logs[log].node, book.given[grant].to);
        sometimes!("a publisher heard of a revocation in another subnet", is_far);
        book.logs[log].ended.insert(grant);
        book.bar(log);
    }

    /// Whoever may read it has to hear what comes now.
    pub fn calms(&self, log: usize) {
        let mut book = self.book();
        let next = book.logs[log].names.len();
        book.logs[log].calm.get_or_insert(next);
    }

    /// Nobody reads any more.
    pub fn silences(&self, log: usize) {
        let mut book = self.book();
        let next = book.logs[log].names.len();
        book.logs[log].silent = Some(next);
    }

    // --- rights

    /// A node is about to be granted something: the number of that grant.
    pub fn gives(&self, to: u32, on: Name, until: Duration) -> usize {
        let mut book = self.book();
        for log in &mut book.logs {
            log.bars.retain(|(reader, name), _| *reader != to || !covers(on, name));
        }
        book.given.push(Given { to, on, until, grant: None, revoked: false });
        book.given.len() - 1
    }

    /// Here it is.
    pub fn signs(&self, number: usize, grant: Grant) {
        self.book().given[number].grant = Some(grant);
    }

    /// It is about to be revoked.
    pub fn takes(&self, number: usize) {
        self.book().given[number].revoked = true;
    }

    /// All that a node was ever granted, the newest first, with what became of it: whether it holds still.
    pub fn given(&self, to: u32, now: Duration) -> Vec<(usize, Grant, bool)> {
        let book = self.book();
        let all = book.given.iter().enumerate().rev().filter(|(_, given)| given.to == to);
        let holds = |given: &Given| !given.revoked && given.until > now;
        all.filter_map(|(number, given)| Some((number, given.grant.clone()?, holds(given)))).collect()
    }

    // --- readers

    /// Somebody subscribes: the number of that, and where it goes on.
    pub fn begins(&self, node: u32, wants: Name, last: u32) -> (usize, Option<Cursor>) {
        let mut book = self.book();
        if last == 0
            && let Some((reading, places)) = book.kept.get(&(node, wants)).cloned()
        {
            sometimes!("a reader goes on where it stood");
            // Of whom it heard nothing, all comes that is there.
            book.readings[reading].logs.retain(|_, at| at.next > 0);
            return (reading, Some(places));
        }
        let mut newest = Vec::new();
        for (number, log) in book.logs.iter().enumerate().filter(|(_, log)| last > 0 && !log.over) {
            for name in NAMES.into_iter().filter(|name| covers(wants, name)) {
                let last = log.names.iter().rposition(|of| *of == name);
                newest.extend(last.map(|last| (number, name, last)));
            }
        }
        book.readings.push(Reading { node, wants, newest, ..Reading::default() });
        (book.readings.len() - 1, None)
    }

    /// A node learns that somebody has a channel.
    pub fn finds(&self, node: u32, publisher: &EntityId) {
        let hidden = {
            let book = self.book();
            book.node(publisher).filter(|publisher| !book.shows(*publisher, node))
        };
        if let Some(publisher) = hidden {
            self.breaks(
                node,
                format!("hidden: node {node} finds a channel of node {publisher}, which is not for it"),
            );
        }
    }

    /// It dealt with an item.
    pub fn hears(&self, reading: usize, item: &Item) {
        // Whatever else it hears of a channel comes behind one of these.
        if let Item::Joined { publisher, .. }
        | Item::Refused { publisher, .. }
        | Item::Unreachable { publisher, .. } = item
        {
            let node = self.book().readings[reading].node;
            self.finds(node, publisher);
        }
        let mut book = self.book();
        let outcome = match item {
            Item::Event(event) => match event.json::<String>() {
                Ok(said) => book.event(reading, &event.publisher, &event.name, event.position, &said),
                Err(error) => Err(format!("false: {error}")),
            },
            Item::Lost { publisher, from, to, .. } => {
                sometimes!("a reader heard that events are lost");
                let publisher = book.node(publisher);
                book.readings[reading].lost.extend(publisher.map(|publisher| (publisher, *from, *to)));
                Ok(())
            }
            Item::Joined { publisher, .. } => {
                book.joins(reading, publisher);
                Ok(())
            }
            Item::Refused { .. } => {
                sometimes!("a reader is refused");
                Ok(())
            }
            _ => Ok(()),
        };
        if let Err(what) = outcome {
            let of = &book.readings[reading];
            let (node, what) = (of.node, format!("{what}\n{of:?}"));
            book.broken.get_or_insert_with(|| Broken::at(node, what));
        }
    }

    /// It can go on from here.
    pub fn keeps(&self, reading: usize, places: Cursor) {
        let mut book = self.book();
        let Reading { node, wants, .. } = book.readings[reading];
        book.kept.insert((node, wants), (reading, places));
    }

    /// Whether a node heard something new of each name that it wants, from everybody who publishes for it.
    pub fn is_served(&self, node: u32, wants: Name) -> bool {
        let book = self.book();
        let mut readings = book.readings.iter().rev();
        let Some(reading) = readings.find(|of| of.node == node && of.wants == wants) else { return false };
        let mut open =
            book.logs.iter().enumerate().filter(|(_, log)| !log.over && book.shows(log.node, node));
        open.all(|(number, log)| {
            let mut names = NAMES.into_iter().filter(|name| covers(wants, name) && covers(log.channel, name));
            names.all(|name| {
                let heard = reading.heard.get(&(number, name));
                log.calm.is_some_and(|calm| heard.is_some_and(|heard| *heard >= calm))
            })
        })
    }
}

impl Checker for Truth {
    fn name(&self) -> &'static str {
        "channels"
    }

    fn wants(&self) -> Wants {
        Wants::DATAGRAMS
    }

    /// Ciphers hide nothing here: what leaves for somebody who may not read it is seen, whether its application would get it or not.
    fn see(&mut self, _at: Duration, seen: &Seen<'_>) -> Result<(), Broken> {
        let mut book = self.book();
        if let Seen::Sent { node, to: Some(to), data, .. } = seen
            && book.broken.is_none()
        {
            let frames = frames(data).unwrap_or_default();
            let sent = carried(frames).into_iter().flat_map(|part| events(&frames[part]));
            let its = sent.map(place).filter(|(log, _)| book.logs.get(*log).is_some_and(|l| l.node == *node));
            let broken = its.filter(|_| to != node).find_map(|event| book.may(event, *to).err());
            book.broken = broken.map(|what| Broken::at(*node, what));
        }
        book.broken.clone().map_or(Ok(()), Err)
    }

    fn at_end(&mut self, _at: Duration) -> Result<(), Broken> {
        self.book().broken.clone().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: [EntityId; 3] = [EntityId([0; 32]), EntityId([1; 32]), EntityId([2; 32])];

    /// Node 0 publishes under two names in turn; node 1 may read both, and node 2 nothing.
    fn begun() -> (Truth, usize) {
        let truth = Truth::new(IDS.to_vec());
        truth.gives(1, GUARDED, Duration::MAX);
        let log = truth.opens(0, GUARDED);
        says(&truth, log, 0..10);
        (truth, log)
    }

    fn says(truth: &Truth, log: usize, events: std::ops::Range<usize>) {
        events.for_each(|index| truth.says(log, NAMES[index % 2], 1));
    }

    /// Somebody begins to read, ten more are published, and these of them come.
    fn comes(node: u32, wants: Name, last: u32, events: &[usize]) -> Result<(), String> {
        let (truth, log) = begun();
        let (reading, _) = truth.begins(node, wants, last);
        truth.book().joins(reading, &IDS[0]);
        says(&truth, log, 10..20);
        events.iter().try_for_each(|index| {
            let (event, name) = (*index as u64, NAMES[index % 2]);
            truth.book().event(reading, &IDS[0], name, Position::new(5, event + 1), &text(event, 99))
        })
    }

    #[test]
    fn broken_promises_are_noticed() {
        assert_eq!(comes(1, GUARDED, 0, &[10, 11, 12, 13]), Ok(()));
        assert_eq!(comes(1, "plant/7", 0, &[10, 12, 14]), Ok(()));
        assert_eq!(comes(1, GUARDED, 1, &[8, 9, 10, 11]), Ok(()));
        for (rule, outcome) in [
            ("once", comes(1, GUARDED, 0, &[10, 11, 11])),
            ("once", comes(1, GUARDED, 0, &[10, 11, 10])),
            ("lost", comes(1, GUARDED, 0, &[11])),
            ("lost", comes(1, "plant/7", 0, &[10, 14])),
            ("lost", comes(1, GUARDED, 3, &[4, 8])),
            ("names", comes(1, "plant/7", 0, &[10, 11])),
            ("secret", comes(2, GUARDED, 0, &[10])),
            ("false", comes(1, GUARDED, 0, &[99])),
        ] {
            let what = outcome.expect_err(rule);
            assert!(what.starts_with(rule), "{rule}: {what}");
        }
    }

    #[test]
    fn the_newest_event_of_each_name_is_missed() {
        let (truth, log) = begun();
        let (reading, _) = truth.begins(1, GUARDED, 1);
        truth.book().joins(reading, &IDS[0]);
        truth.says(log, NAMES[0], 1);
        let comes = |index: u64| {
            let (name, at) = (NAMES[index as usize % 2], Position::new(5, index + 1));
            truth.book().event(reading, &IDS[0], name, at, &text(index, 99))
        };
        assert_eq!(comes(8), Ok(()));
        assert!(comes(10).is_err_and(|what| what.starts_with("last")), "the last one of `plant/8`");
    }

    /// Its publisher closed the channel while the answer was under way, and opened it again.
    #[test]
    fn the_last_events_of_a_closed_channel_come_in_their_order() {
        // Between those of the second case lies one that is not among them.
        for (more, last) in [(0, [8, 9]), (2, [9, 11])] {
            let (truth, log) = begun();
            truth.says(log, NAMES[0], more);
            let (reading, _) = truth.begins(1, GUARDED, 1);
            truth.closes(log);
            truth.opens(0, GUARDED);
            truth.book().joins(reading, &IDS[0]);
            for index in last {
                let name = truth.book().logs[log].names[index];
                let (event, at) = (index as u64, Position::new(5, index as u64 + 1));
                let outcome = truth.book().event(reading, &IDS[0], name, at, &text(event, 99));
                assert_eq!(outcome, Ok(()), "event {index}");
            }
        }
    }

    #[test]
    fn who_lost_a_right_gets_what_was_published_before() {
        let (truth, log) = begun();
        truth.takes(0);
        says(&truth, log, 10..12);
        assert_eq!(truth.book().may((log, 11), 1), Ok(()), "its node does not know yet");
        truth.ends(log, 0);
        says(&truth, log, 12..13);
        assert_eq!(truth.book().may((log, 11), 1), Ok(()));
        assert!(truth.book().may((log, 12), 1).is_err());
        truth.gives(1, "plant/7", Duration::MAX);
        assert_eq!(truth.book().may((log, 12), 1), Ok(()));
    }

    #[test]
    fn who_finds_what_is_not_for_its_place_is_noticed() {
        // The first is exported to the place of node 2, the second stays along that of its publisher.
        for (seed, is_hidden) in [(2, false), (8, true)] {
            let truth = Truth::new(IDS.to_vec()).divided(Division::draw(seed, 3));
            truth.finds(2, &IDS[0]);
            assert!(truth.book().broken.is_none(), "the gateway publishes for all");
            truth.finds(2, &IDS[1]);
            assert_eq!(truth.book().broken.is_some(), is_hidden, "seed {seed}");
        }
    }

    #[test]
    fn losses_cover_what_lies_between_them() {
        let at = Position::new;
        let told = |from, upto, event| is_lost(&[(0, from, upto)], 0, event);
        assert!(told(at(1, 3), at(1, 5), at(1, 5)) && !told(at(1, 3), at(1, 5), at(1, 3)));
        assert!(told(Position::START, at(1, 5), at(1, 1)) && !told(Position::START, at(1, 5), at(1, 6)));
        // Its publisher restarted, twice.
        let all = [at(1, 4), at(2, 1), at(3, 2)];
        assert!(all.into_iter().all(|event| told(at(1, 3), at(3, 2), event)));
        assert!(!told(at(1, 3), at(3, 2), at(3, 3)) && !told(at(1, 3), at(3, 2), at(1, 3)));
    }

    #[test]
    fn events_are_found_among_other_bytes() {
        let bytes = format!("ev{}event 12{}", text(7, 40), text(1 << 32 | 3, 0));
        assert_eq!(events(bytes.as_bytes()).map(place).collect::<Vec<_>>(), [(0, 7), (1, 3)]);
    }
}
