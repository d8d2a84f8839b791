//! Readers: subscriptions and polls, over the logs in memory or over an adapter.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::join_all;
use net_proto::bus::{Cursor, Event, EventId, Position, ReaderId, Shard, Slice, route};
use net_proto::planted;
use net_proto::time::Instant;

use super::adapter::{Adapter, AdapterError, BoxFut, Incoming, Page};
use super::item::{EventRef, Item, ItemRef, Memory};
use super::{Bus, ShardCell};
use crate::bell::Bell;
use crate::runtime::sleep_until;

/// In which order a reader gets the events of several shards. Within a shard it is always the order
/// in which they were accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ordering {
    /// Shards take turns; no order between them.
    #[default]
    None,
    /// By the time of acceptance. On memory exact; elsewhere among what was fetched together, by the
    /// clocks of the producers.
    Insertion,
    /// Events of one key in the order of acceptance. They share a shard, so this costs nothing more
    /// than `None`; after the number of shards changed, what was accepted before the change may come
    /// after what was accepted later (use `Insertion` where that matters).
    Key,
}

/// Where a reader starts in shards that its cursor does not name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartAt {
    /// At the oldest event that is retained.
    #[default]
    Oldest,
    /// Behind the newest.
    Latest,
}

#[derive(Debug)]
enum Chunk {
    Slice(Slice),
    Page(VecDeque<Incoming>),
    /// Events are gone: behind the first position, up to the second.
    Lost(Position, Position),
}

#[derive(Debug)]
struct Lane {
    shard: Shard,
    /// Attached to the log; `None` for polls and adapters.
    reader: Option<ReaderId>,
    /// Memory: number of the next event to fetch.
    next: u64,
    /// Adapters: what was fetched last.
    at: Option<Position>,
    /// What is to be returned, in order.
    chunks: VecDeque<Chunk>,
    /// Engines: there was more behind what was fetched last.
    more: bool,
    /// The position that was returned last.
    seen: Option<Position>,
    /// Engines: refused, and not asked for until then.
    aside: Option<Instant>,
}

/// Reads on at most as many events, and about as many bytes, of a shard at a time.
const FETCH: (usize, u64) = (16_384, 1 << 20);
/// Events of one shard before the next has its turn.
const TURN: usize = 512;
/// How long one question to an engine may wait for events.
const LONG_POLL: Duration = Duration::from_secs(5);
/// An error of a question that may wait is held back for a quarter of the time for which all have failed, within these limits. Readers
/// ask again at once, and many of them would keep an engine busy that is coming back.
const CALM: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
/// Behind the end of its bus a reader asks an engine that fails for so long for what it still had.
const PATIENCE: Duration = Duration::from_secs(5);
/// A shard that an engine refuses to read is left out so long, so that the others go on.
const ASIDE: Duration = Duration::from_secs(10);

/// A look that finds so many events after a sleep was too late: events flow.
const FLOW: u64 = 4;
/// While events flow, a batch of so many is waited for. Taking each event alone would cost its producer more than
/// the event.
const BATCH: u64 = 256;
/// It is waited for in so many pauses, of so many turns of the processor: 1 to 3 µs each. Looking more often would take
/// the number that is looked at from the producer's cache.
const PAUSES: u32 = 16;
const SPINS: u32 = 64;
/// Events that are returned without waiting before other tasks have their turn, and how many of them a look for more
/// counts as.
const ROW: u32 = 1024;
const LOOK: u32 = 16;

/// How often a reader of all shards asks an engine which there are; and one that knows of none yet.
const NEW_SHARDS: Duration = Duration::from_secs(2);
const FIRST_SHARD: Duration = Duration::from_millis(250);

/// What an engine answered.
#[derive(Default)]
struct Fetched {
    /// Shards that were not known before.
    found: Vec<Shard>,
    pages: Vec<Page>,
    /// Shards that it refused to read while it read others, and why.
    refused: Vec<Shard>,
    why: Option<AdapterError>,
    /// See [`Reader::ends`].
    ends: Option<Vec<(Shard, Position)>>,
}

type Fetch = BoxFut<'static, Result<Fetched, AdapterError>>;

/// A reader of some shards. Not attached to any task: whoever polls it last is woken.
pub struct Reader {
    bus: Arc<Bus>,
    lanes: Vec<Lane>,
    ordering: Ordering,
    turn: usize,
    left: usize,
    bell: Arc<Bell>,
    fetch: Option<Fetch>,
    /// Memory, by insertion: events above this stamp may still get an older neighbour.
    horizon: u64,
    cursor: Cursor,
    scratch: VecDeque<Slice>,
    quantum: usize,
    /// Engines: events of a shard that are asked for at a time.
    page: usize,
    /// Engines: when to ask which shards there are; `None`: never, only some are wanted.
    look: Option<Instant>,
    /// The question under way asks for that, too.
    looks: bool,
    /// Memory: more events are expected within microseconds; do not sleep at once.
    flows: bool,
    /// Events and looks since this reader slept or let others run; see [`ROW`].
    row: u32,
    /// When the engine was asked last, if the bus had ended by then: nothing comes behind that answer.
    last: Option<Instant>,
    /// What the engine had then. Others may write more than is read, without end.
    ends: Option<Vec<(Shard, Position)>>,
    /// The bus had ended, and everything was read, or the engine failed: nothing comes behind that.
    over: bool,
    /// Since when every question fails.
    fails: Option<Instant>,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("cursor", &self.cursor().to_string()).finish_non_exhaustive()
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if self.bus.adapter().is_some() {
            self.fetch = None;
            return self.bus.read_no_more();
        }
        for lane in &self.lanes {
            if let Some(cell) = self.bus.cell(lane.shard) {
                lane.reader.into_iter().for_each(|id| cell.detach(id));
                cell.forget(&self.bell);
            }
        }
    }
}

impl Reader {
    /// A reader of `shards`, from `cursor` on. `attached`: events that it has not read count for
    /// back-pressure. `None`: too many readers are attached.
    pub fn new(
        bus: Arc<Bus>,
        shards: &[Shard],
        cursor: Cursor,
        tail: &[(Shard, Position)],
        ordering: Ordering,
        attached: bool,
    ) -> Option<Self> {
        if bus.adapter().is_some() {
            bus.readers.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        }
        let mut reader = Self {
            lanes: Vec::new(),
            ordering,
            turn: 0,
            left: TURN,
            bell: Arc::new(Bell::default()),
            fetch: None,
            horizon: 0,
            cursor,
            scratch: VecDeque::new(),
            quantum: TURN,
            page: TURN,
            look: None,
            looks: false,
            flows: false,
            row: 0,
            last: None,
            ends: None,
            over: false,
            fails: None,
            bus,
        };
        for &shard in shards {
            let behind = tail.iter().find(|(s, _)| *s == shard).map(|(_, at)| *at);
            let mut lane = Lane::at(shard, reader.cursor.get(shard).or(behind));
            // Who begins behind the newest event counts everything up to it as seen.
            lane.seen = lane.at.filter(|_| behind.is_some());
            if reader.bus.adapter().is_none() {
                reader.place(&mut lane, attached)?;
            }
            reader.lanes.push(lane);
        }
        Some(reader)
    }

    /// Puts a lane on the log in memory.
    fn place(&self, lane: &mut Lane, attached: bool) -> Option<()> {
        let cell = self.bus.cell(lane.shard)?;
        let (base, end) = cell.range();
        let major = self.bus.incarnation();
        lane.next = match lane.at {
            None => base,
            Some(at) if at.major == major => at.minor.saturating_add(1).min(end),
            // A cursor of an earlier life, whose events went with its memory.
            Some(at) => {
                lane.chunks.push_back(Chunk::Lost(at, Position::new(major, base - 1)));
                base
            }
        };
        if attached {
            lane.reader = Some(cell.attach(Some(lane.next), true)?.0);
        }
        Some(())
    }

    /// Gives shards their turn after so many events.
    pub fn turn_of(mut self, events: usize) -> Self {
        (self.quantum, self.left) = (events.max(1), events.max(1));
        self.page_of(events)
    }

    /// For who reads with one reader after the other, of which this is the `count`-th: not each begins with the same shard, so none is
    /// left out where the first ones are busy.
    pub fn after(mut self, count: u32) -> Self {
        self.turn = route::first(count, self.lanes.len());
        self
    }

    /// Shards that it reads.
    pub const fn shards(&self) -> usize {
        self.lanes.len()
    }

    /// Asks an engine for so many events of a shard at a time.
    pub fn page_of(mut self, events: usize) -> Self {
        self.page = events.clamp(1, FETCH.0);
        self
    }

    /// Reads shards of the engine as well that appear later, whoever writes to them: from the cursor on that this
    /// reader was given, or else from their first event.
    pub fn finding_shards(mut self) -> Self {
        self.look = Some(self.bus.runtime().now() + NEW_SHARDS);
        self
    }

    /// Where the reader stands: behind everything that it returned.
    pub fn cursor(&self) -> Cursor {
        let mut cursor = self.cursor.clone();
        for lane in &self.lanes {
            let seen = if planted!(CursorAhead) { lane.at } else { lane.seen };
            if let Some(seen) = seen {
                cursor.set(lane.shard, seen);
            }
        }
        cursor
    }

    /// The next item. `None` after the bus was shut down and everything was read. An error of the
    /// engine ends nothing: the next call asks again.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Item, AdapterError>>> {
        // Who wants no shard has read everything; and nobody would wake him.
        if self.lanes.is_empty() && self.look.is_none() {
            return Poll::Ready(None);
        }
        loop {
            if self.row >= ROW {
                self.row = 0;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if let Some(item) = self.pop() {
                return Poll::Ready(Some(Ok(item)));
            }
            self.row += LOOK;
            if self.bus.adapter().is_some() {
                if self.over {
                    return Poll::Ready(None);
                }
                let fetched = ready!(self.poll_fetch(cx, LONG_POLL));
                match fetched {
                    Ok(_) => {
                        // What others write after the end of this bus is not waited for, or it might never come to an end.
                        let has_more = self.lanes.iter().any(|lane| lane.more && !self.is_at_end(lane));
                        (self.over, self.fails) = (self.last.is_some() && !has_more, None);
                    }
                    Err(AdapterError::Shutdown) => return Poll::Ready(None),
                    // The engine may have events since its last answer, and be back soon. Behind the end of the bus it is asked for a
                    // while only.
                    Err(error) => {
                        let now = self.bus.runtime().now();
                        let since = *self.fails.get_or_insert(self.last.unwrap_or(now));
                        self.over = self.last.is_some() && now.since(since) >= PATIENCE;
                        return Poll::Ready(Some(Err(error)));
                    }
                }
                continue;
            }
            let waiting = self.gather();
            if self.collect() {
                self.flows |= waiting >= FLOW;
                continue;
            }
            // Shards close one after another, and take events until then.
            let is_over = |lane: &Lane| self.bus.cell(lane.shard).is_none_or(ShardCell::is_closed);
            if self.bus.is_closed() && self.lanes.iter().all(is_over) {
                // What was appended between the look and the closing.
                if self.collect() {
                    continue;
                }
                return Poll::Ready(None);
            }
            self.bell.doze(cx.waker());
            let quiet = self.lanes.iter().all(|lane| {
                self.bus.cell(lane.shard).is_some_and(|c| c.may_sleep(lane.next, false, &self.bell))
            });
            if quiet {
                (self.flows, self.row) = (false, 0);
                return Poll::Pending;
            }
            self.bell.wake_up();
        }
    }

    /// Whether everything was fetched of a shard that the engine had when the bus ended.
    fn is_at_end(&self, lane: &Lane) -> bool {
        self.ends.as_ref().is_some_and(|ends| {
            let end = ends.iter().find(|(shard, _)| *shard == lane.shard);
            end.is_none_or(|(_, end)| lane.at.is_some_and(|at| at >= *end))
        })
    }

    /// Memory: events that wait in the logs. Takes no lock.
    fn waiting(&self) -> u64 {
        let of = |lane: &Lane| Some(self.bus.cell(lane.shard)?.published().saturating_sub(lane.next));
        self.lanes.iter().filter_map(of).sum()
    }

    /// Memory: the same, after a short while for a batch to form if events flow.
    fn gather(&self) -> u64 {
        let mut waiting = self.waiting();
        for _ in 0..if self.flows { PAUSES } else { 0 } {
            if waiting >= BATCH {
                break;
            }
            (0..SPINS).for_each(|_| std::hint::spin_loop());
            // Nothing but a system call, unless a producer waits for this very core.
            std::thread::yield_now();
            waiting = self.waiting();
        }
        waiting
    }

    /// Looks once, without waiting: on memory at once, else as fast as the engine answers.
    pub fn poll_once(&mut self, cx: &mut Context<'_>) -> Poll<Result<bool, AdapterError>> {
        if self.bus.adapter().is_none() {
            return Poll::Ready(Ok(self.collect()));
        }
        self.poll_fetch(cx, Duration::ZERO)
    }

    /// What was fetched and not returned yet, next in order.
    #[inline]
    pub fn pop(&mut self) -> Option<Item> {
        self.visit(|item| item.to_item())
    }

    /// As [`Reader::pop`], lent to `each`.
    #[inline]
    pub fn visit<R>(&mut self, each: impl FnOnce(ItemRef<'_>) -> R) -> Option<R> {
        let lane = match self.ordering {
            Ordering::Insertion => self.oldest()?,
            _ => self.next_turn()?,
        };
        let lane = self.lanes.get_mut(lane)?;
        if let Some(Chunk::Lost(from, to)) = lane.chunks.front() {
            let (from, to) = (*from, *to);
            lane.chunks.pop_front();
            lane.seen = Some(to);
            return Some(each(ItemRef::Lost { shard: lane.shard, from, to }));
        }
        let event = lane.front(&self.bus)?;
        let position = event.position;
        let told = each(ItemRef::Event(event));
        lane.advance(position);
        self.left = self.left.saturating_sub(1);
        self.row = self.row.saturating_add(1);
        Some(told)
    }

    #[inline]
    fn next_turn(&mut self) -> Option<usize> {
        let n = self.lanes.len();
        if self.left == 0 || !self.lanes.get(self.turn).is_some_and(Lane::has_any) {
            let begin = self.turn + 1;
            self.turn = (begin..begin + n).map(|i| i % n).find(|i| self.lanes[*i].has_any())?;
            self.left = self.quantum;
        }
        Some(self.turn)
    }

    /// The lane whose next event is the oldest, if nothing older can come.
    fn oldest(&self) -> Option<usize> {
        let memory = self.bus.adapter().is_none();
        let stamps = self.lanes.iter().enumerate().filter_map(|(i, lane)| Some((lane.stamp()?, i)));
        let (stamp, lane) = stamps.min()?;
        (!memory || stamp <= self.horizon).then_some(lane)
    }

    /// Memory: takes what is there. True if there is something to pop.
    fn collect(&mut self) -> bool {
        self.fetch_memory(0);
        if self.ordering == Ordering::Insertion {
            // Everything of at most this stamp is here once every log was looked at again and raised
            // to it; a log that was not read to its end bounds it further.
            let newest = self.lanes.iter().filter_map(Lane::last).max().unwrap_or(0);
            self.horizon = newest.min(self.fetch_memory(newest));
        }
        self.lanes.iter().any(Lane::has_any)
    }

    /// The last stamp that was fetched from any log that has more; `u64::MAX` if none has.
    fn fetch_memory(&mut self, raise: u64) -> u64 {
        let major = self.bus.incarnation();
        let mut complete = u64::MAX;
        for lane in &mut self.lanes {
            let Some(cell) = self.bus.cell(lane.shard) else { continue };
            // What waits is read first: a slow reader leaves events to the log's rule.
            let skipped = lane.chunks.len() > 1;
            // A log without news is left alone, unless it is to be raised.
            let news = raise > 0 || cell.published() > lane.next;
            if !skipped && news {
                let (events, bytes) = FETCH;
                let lost = match lane.reader {
                    Some(id) => cell.read(id, (events, bytes, u64::MAX), raise, &mut self.scratch),
                    None => cell.peek(lane.next, (events, bytes), raise, &mut self.scratch),
                };
                if let Some((from, to)) = lost {
                    let at = |number| Position::new(major, number - 1);
                    lane.chunks.push_back(Chunk::Lost(at(from), at(to)));
                    lane.next = to;
                }
                for slice in self.scratch.drain(..) {
                    lane.next = slice.end();
                    lane.chunks.push_back(Chunk::Slice(slice));
                }
            }
            // A log that was not looked at was not raised either.
            if raise > 0 && (skipped || cell.range().1 > lane.next) {
                complete = complete.min(lane.last().unwrap_or(0));
            }
        }
        complete
    }

    fn poll_fetch(&mut self, cx: &mut Context<'_>, wait: Duration) -> Poll<Result<bool, AdapterError>> {
        let Some(adapter) = self.bus.adapter().cloned() else { return Poll::Ready(Ok(false)) };
        if self.fetch.is_none() {
            self.fetch = Some(self.ask(adapter, wait));
        }
        let Some(fetch) = &mut self.fetch else { return Poll::Ready(Ok(false)) };
        let fetched = ready!(fetch.as_mut().poll(cx));
        self.fetch = None;
        let looked = std::mem::take(&mut self.looks);
        let Fetched { found, pages, refused, why, ends } = match fetched {
            Ok(fetched) => fetched,
            Err(error) => {
                // However long that took: the next question is for events.
                if looked {
                    self.look = Some(self.bus.runtime().now() + NEW_SHARDS);
                }
                return Poll::Ready(Err(error));
            }
        };
        self.ends = self.ends.take().or(ends);
        self.lanes.extend(found.into_iter().map(|shard| Lane::at(shard, Some(behind(&self.cursor, shard)))));
        let again = self.bus.runtime().now() + ASIDE;
        self.lanes
            .iter_mut()
            .filter(|lane| refused.contains(&lane.shard))
            .for_each(|l| l.aside = Some(again));
        let mut any = false;
        self.lanes.iter_mut().for_each(|lane| lane.more = false);
        for page in pages {
            let Some(lane) = self.lanes.iter_mut().find(|lane| lane.shard == page.shard) else { continue };
            lane.more = page.more;
            if let Some((from, to)) = page.lost {
                // Also if that is before the place where it stood: what took the place of what it read begins anew.
                lane.at = Some(to);
                if from == to {
                    // It stands before the first event, and from now on nothing goes unnoticed.
                    lane.seen = lane.seen.or(Some(to));
                } else {
                    lane.chunks.extend((!planted!(LostUntold)).then_some(Chunk::Lost(from, to)));
                    any = true;
                }
            }
            // An engine that repeats itself must not make a reader see an event twice.
            let floor = lane.at;
            let events: VecDeque<_> =
                page.events.into_iter().filter(|e| floor.is_none_or(|at| e.position > at)).collect();
            if let Some(last) = events.back() {
                lane.at = Some(last.position);
                lane.chunks.push_back(Chunk::Page(events));
                any = true;
            }
        }
        Poll::Ready(why.map_or(Ok(any), Err))
    }

    /// A question to the engine: first for its shards if it is time for that, then for events.
    fn ask(&mut self, adapter: Arc<dyn Adapter>, wait: Duration) -> Fetch {
        let now = self.bus.runtime().now();
        let looks = self.look.is_some_and(|at| at <= now);
        if looks {
            self.look = Some(now + NEW_SHARDS);
        }
        let wait = match self.look {
            Some(_) if self.lanes.is_empty() => wait.min(FIRST_SHARD),
            Some(_) => wait.min(NEW_SHARDS),
            None => wait,
        };
        // What a closed bus has still to send comes, too.
        let last = self.bus.is_drained();
        self.last = last.then_some(now);
        let most = if last { Duration::ZERO } else { wait };
        let looks = looks || self.look.is_some() && self.lanes.is_empty();
        self.looks = looks;
        let known: Vec<_> = self.lanes.iter().map(|lane| lane.shard).collect();
        let place = |lane: &Lane| (lane.shard, lane.at);
        // At the end all are asked once more.
        let asked = self.lanes.iter().filter(|lane| last || lane.aside.is_none_or(|until| until <= now));
        let mut from: Vec<_> = asked.map(place).collect();
        let any = !from.is_empty();
        if !any {
            from.extend(self.lanes.iter().map(place));
        }
        let (limit, cursor, runtime) = (self.page, self.cursor.clone(), self.bus.runtime().clone());
        let finds_ends = last && self.ends.is_none() && self.fails.is_none();
        let failing = self.fails.filter(|_| !last).map_or(Duration::ZERO, |since| now.since(since));
        let (idle, pause) = (runtime.clone(), (failing / 4).clamp(CALM.0, CALM.1).min(wait));
        let fetch = async move {
            let mut found = if looks { adapter.shards().await? } else { Vec::new() };
            found.sort_unstable();
            found.dedup();
            found.retain(|shard| !known.contains(shard));
            from.extend(found.iter().map(|shard| (*shard, Some(behind(&cursor, *shard)))));
            // An engine may answer at once where it is asked for nothing, and would be asked again at once, without end.
            if from.is_empty() {
                if !most.is_zero() {
                    sleep_until(&*idle, idle.now() + most).await;
                }
                return Ok(Fetched::default());
            }
            let ends = if finds_ends {
                let shards: Vec<_> = from.iter().map(|(shard, _)| *shard).collect();
                adapter.written(&shards).await.ok()
            } else {
                None
            };
            // If all were refused there is nobody to go on without them.
            let apart = !wait.is_zero() && (any || !found.is_empty());
            match adapter.read(&from, limit, most).await {
                Ok(pages) => Ok(Fetched { found, pages, ends, ..Fetched::default() }),
                Err(error) if apart && from.len() > 1 && is_of_one(&*adapter, &error).await => {
                    Ok(Fetched { found, ends, ..each_alone(&*adapter, &from, limit).await })
                }
                Err(error) => Err(error),
            }
        };
        Box::pin(async move {
            let fetched = fetch.await;
            let fails = match &fetched {
                // A shard that is refused is left out for a while, but not at the end.
                Ok(fetched) => last && fetched.why.is_some(),
                Err(error) => *error != AdapterError::Shutdown,
            };
            if fails {
                sleep_until(&*runtime, runtime.now() + pause).await;
            }
            fetched
        })
    }

    /// Whether something was fetched and not returned, or an engine has more.
    pub fn has_more(&self) -> bool {
        self.lanes.iter().any(|lane| lane.more || lane.has_any())
    }
}

/// Where a reader stands in a shard that was not there when it began: it is told what went before it found it.
fn behind(cursor: &Cursor, shard: Shard) -> Position {
    cursor.get(shard).unwrap_or(Position::START)
}

/// Whether an engine may read other shards than the one that it said this of. One that answers although a shard cannot be
/// reached has several servers.
async fn is_of_one(adapter: &dyn Adapter, error: &AdapterError) -> bool {
    use AdapterError::{Conflict, Denied, Gone, Protocol};
    matches!(error, Conflict(_) | Denied(_) | Gone(_) | Protocol(_)) || adapter.health().await.is_ok()
}

/// Asks for each shard by itself, to find those that are refused.
async fn each_alone(adapter: &dyn Adapter, from: &[(Shard, Option<Position>)], limit: usize) -> Fetched {
    let reads = from.iter().map(|one| adapter.read(std::slice::from_ref(one), limit, Duration::ZERO));
    let mut fetched = Fetched::default();
    for ((shard, _), answer) in from.iter().zip(join_all(reads).await) {
        match answer {
            Ok(pages) => fetched.pages.extend(pages),
            Err(why) => {
                fetched.refused.push(*shard);
                fetched.why = Some(why);
            }
        }
    }
    fetched
}

impl Lane {
    const fn at(shard: Shard, at: Option<Position>) -> Self {
        Self {
            shard,
            reader: None,
            next: 0,
            at,
            chunks: VecDeque::new(),
            more: false,
            seen: None,
            aside: None,
        }
    }

    #[inline]
    fn has_any(&self) -> bool {
        !self.chunks.is_empty()
    }

    fn stamp(&self) -> Option<u64> {
        match self.chunks.front()? {
            Chunk::Slice(slice) => slice.peek().map(|e| e.stamp),
            Chunk::Page(page) => page.front().map(|e| e.stamp),
            // Told as soon as its turn in the shard has come.
            Chunk::Lost(..) => Some(0),
        }
    }

    fn last(&self) -> Option<u64> {
        self.chunks.iter().rev().find_map(|chunk| match chunk {
            Chunk::Slice(slice) => Some(slice.last_stamp()),
            Chunk::Page(page) => page.back().map(|e| e.stamp),
            Chunk::Lost(..) => None,
        })
    }

    #[inline]
    fn front(&self, bus: &Bus) -> Option<EventRef<'_>> {
        let shard = self.shard;
        match self.chunks.front()? {
            Chunk::Slice(slice) => {
                let Event { at, incarnation, seq, stamp, body } = slice.peek()?;
                let id = Some(EventId { producer: bus.producer(), incarnation, shard, seq });
                let position = Position::new(bus.incarnation(), at);
                Some(EventRef { shard, position, id, stamp, raw: body, memory: Memory::Slice(slice) })
            }
            Chunk::Page(page) => {
                let Incoming { position, id, stamp, raw } = page.front()?;
                let (position, id, stamp) = (*position, *id, *stamp);
                Some(EventRef { shard, position, id, stamp, raw, memory: Memory::Whole(raw) })
            }
            Chunk::Lost(..) => None,
        }
    }

    /// The event in front, which is at `position`, was returned.
    #[inline]
    fn advance(&mut self, position: Position) {
        self.seen = Some(position);
        let over = match self.chunks.front_mut() {
            Some(Chunk::Slice(slice)) => {
                slice.skip_one();
                slice.is_empty()
            }
            Some(Chunk::Page(page)) => {
                page.pop_front();
                page.is_empty()
            }
            Some(Chunk::Lost(..)) | None => false,
        };
        if over {
            self.chunks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Release;
    use std::task::Waker;

    use super::super::engine::Engine;
    use super::super::{BusConfig, by_hand};
    use super::*;

    /// Such as one that waits for the first event of a name. An adapter that has no clock yet answers at once.
    #[test]
    fn a_reader_that_knows_of_no_shard_asks_calmly() {
        let (runtime, engine) = (Arc::default(), Engine::new());
        let adapter: Option<Arc<dyn Adapter>> = Some(Arc::new(engine.adapter()));
        let config = BusConfig { adapter, ..by_hand::bus(&runtime, 1).config().clone() };
        let bus = Bus::new(runtime, config);
        let reader = || Reader::new(bus.clone(), &[], Cursor::new(), &[], Ordering::None, true);
        let mut cx = Context::from_waker(Waker::noop());
        let mut all = reader().expect("room for a reader").finding_shards();
        assert!(all.poll_next(&mut cx).is_pending());
        assert_eq!(engine.reads(), 0);
        let mut none = reader().expect("room for a reader");
        assert!(matches!(none.poll_next(&mut cx), Poll::Ready(None)), "there is nothing to come");
    }

    /// Shards close one after another. Who is faster than that is told `Ok`, and has to be heard.
    #[test]
    fn a_reader_on_memory_ends_when_all_its_shards_are_closed() {
        let runtime = Arc::default();
        let config = BusConfig { adapter: None, ..by_hand::bus(&runtime, 2).config().clone() };
        let bus = Bus::new(runtime, config);
        let reader = Reader::new(bus.clone(), &[0, 1], Cursor::new(), &[], Ordering::None, true);
        let mut reader = reader.expect("room for a reader");
        let mut next = || reader.poll_next(&mut Context::from_waker(Waker::noop()));
        // As far as another thread came with `Bus::close`.
        bus.closed.store(true, Release);
        bus.cell(0).expect("a shard").close();
        assert!(next().is_pending());
        bus.emit(1, b"late").expect("it is open");
        let late = next();
        assert!(
            matches!(&late, Poll::Ready(Some(Ok(Item::Event(event)))) if event.raw == "late"),
            "{late:?}"
        );
        bus.close();
        assert!(matches!(next(), Poll::Ready(None)));
    }
}
