//! The task of a replicated log: it drives a [`Replicated`] between the callers, the storage and the node's plane.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{iter, mem};

use net_proto::identity::EntityId;
use net_proto::lane::Member;
use net_proto::log::Tail;
use net_proto::node::Builtin;
use net_proto::replica::plane::{BACKLOG, Command, Event, Link, ReplicaPlane};
use net_proto::replica::{Replicated, Status, Submission, Told};
use net_proto::storage::Storage;
use net_proto::time::{Duration, Instant};

use super::Replicating;
use super::changes::Changes;
use super::gathering::Gathering;
use crate::apart::give_way;
use crate::bell::lock;
use crate::hub::{Control, Planes};
use crate::log::{LogError, RECENT, Shared};
use crate::ports::Feed;
use crate::runtime::Timer;

/// After so many rounds the task lets others run, and takes its messages: readers that are answered at once may never leave it idle.
const ROUNDS: u32 = 128;
/// Events of the plane that wait for the task: four times as many as the smallest messages make of a [`BACKLOG`]. Members that keep to the
/// protocol are held up by credit long before. Should more come, all links begin anew.
const EVENTS: usize = 1 << 18;
/// How long a log that is closed waits for what was appended to be committed; and its receipts for the disk after that.
const LINGER: Duration = Duration::from_secs(5);

pub(super) struct Task {
    shared: Arc<Shared>,
    planes: Arc<Planes<Builtin>>,
    how: Replicating,
    copy: Replicated,
    storage: Box<dyn Storage>,
    timer: Box<dyn Timer>,
    /// The log's number at the plane.
    seat: Option<u64>,
    /// The weight of the messages that it has taken since it last told the plane.
    taken: u64,
    wanted: BTreeSet<EntityId>,
    /// Nodes with a link, and whether it has warned of a message on that.
    linked: BTreeMap<EntityId, bool>,
    /// Wanted nodes with which it cannot talk for lack of a right, once it has warned of that.
    barred: BTreeSet<EntityId>,
    /// When a log that is being closed stops waiting for the others.
    until: Option<Instant>,
    /// What the desk had counted when it was last looked at.
    asked: u64,
    questions: u64,
    /// Bytes that a fold held back at the last warning.
    overdue: u64,
    gathering: Gathering,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.leave();
        // Something is under way only if the copy has failed, or its runtime ends. This thread would wait for a disk that may never answer.
        self.storage.give_up();
    }
}

impl Task {
    pub fn new(
        shared: Arc<Shared>,
        planes: Arc<Planes<Builtin>>,
        how: Replicating,
        copy: Replicated,
        storage: Box<dyn Storage>,
    ) -> Self {
        Self {
            timer: shared.runtime.timer(),
            shared,
            planes,
            how,
            copy,
            storage,
            seat: None,
            taken: 0,
            wanted: BTreeSet::new(),
            linked: BTreeMap::new(),
            barred: BTreeSet::new(),
            until: None,
            asked: 0,
            questions: 0,
            overdue: 0,
            gathering: Gathering::default(),
        }
    }

    pub async fn run(mut self) {
        let mut feed = self.enter();
        loop {
            let event = {
                let mut next = pin!(feed.next());
                // All that has come is taken first, so it shares a commit.
                poll_fn(|cx| match next.as_mut().poll(cx) {
                    Poll::Ready(event) => Poll::Ready(event),
                    Poll::Pending => self.poll(cx).map(|()| None),
                })
                .await
            };
            let Some(Event { node, what, .. }) = event.and_then(<Builtin as Member<ReplicaPlane>>::event_of)
            else {
                break;
            };
            if feed.missed() > 0 {
                tracing::warn!(log = %self.how.name, "a replicated log has not kept up with its messages, and begins all links anew");
                // A link may lose its last messages, but none in between.
                self.leave();
                feed = self.enter();
                continue;
            }
            self.count(&what);
            match what {
                Link::Up(_) => {
                    self.linked.insert(node, false);
                    self.barred.remove(&node);
                }
                Link::Barred | Link::Refuses => self.warn_of_right(node, what == Link::Refuses),
                Link::Down => _ = self.linked.remove(&node),
                Link::Speaks(version) => {
                    tracing::warn!(log = %self.how.name, %node, version, "a node speaks another version of replication, and is not heard: update all members");
                }
                _ => {}
            }
            self.copy.handle_link(self.shared.runtime.now(), node, what);
        }
        self.leave();
        lock(&self.shared.state).is_closing = true;
        let mut patience = Some(self.shared.runtime.now() + LINGER);
        // What is being written, and then the seal.
        for _ in 0..2 {
            poll_fn(|cx| {
                while self.store(cx) {}
                if self.copy.is_idle() || self.copy.failure().is_some() {
                    return Poll::Ready(());
                }
                if patience.take_if(|until| self.timer.poll(cx, Some(*until)).is_ready()).is_some() {
                    self.dismiss();
                }
                Poll::Pending
            })
            .await;
            self.copy.seal();
        }
        self.tell();
        // Their receipts say so, but nobody may look at those.
        let unsure = lock(&self.shared.state).desk.as_ref().map_or(0, |desk| desk.unsettled());
        if unsure > 0 {
            tracing::warn!(log = %self.how.name, records = unsure, "a replicated log ends with records that are not confirmed");
        }
    }

    /// Tells the plane now and then how much it has taken.
    fn count(&mut self, what: &Link) {
        self.taken += what.weight();
        if let Some(seat) = self.seat.filter(|_| self.taken >= BACKLOG / 4) {
            let weight = mem::take(&mut self.taken);
            self.command(Command::Taken { seat, weight });
        }
    }

    /// Else the node would only seem to be away. A founder also tries peers that have nothing to do with the log.
    fn warn_of_right(&mut self, node: EntityId, is_own: bool) {
        let Status { members, awaited, .. } = self.copy.status();
        let matters = is_own || awaited.contains(&node) || members.iter().any(|it| it.node == node);
        self.barred.retain(|node| self.wanted.contains(node));
        if matters && self.barred.insert(node) {
            let (node, by) = if is_own { (self.how.me, node) } else { (node, self.how.me) };
            tracing::warn!(log = %self.how.name, %node, %by, "a node is refused, as it may not `host` the name, and counts as away: ask `net why`");
        }
    }

    /// The disk hangs. Only those go on waiting who want the files.
    fn dismiss(&mut self) {
        tracing::warn!(log = %self.how.name, "a replicated log is closed only when its disk has answered");
        self.tell();
        lock(&self.shared.state).error.get_or_insert(LogError::Closed);
        self.shared.close();
    }

    fn command(&self, command: Command) {
        self.planes.tell(<Builtin as Member<ReplicaPlane>>::command_to(command));
    }

    fn enter(&mut self) -> Feed<Builtin, Control> {
        let room = if net_proto::planted!(InboxOverflows) { 1_024 } else { EVENTS };
        let feed = Planes::subscribe(&self.planes, room);
        self.taken = 0;
        let seat = *self.seat.insert(feed.number());
        self.command(Command::Open { seat, name: self.how.name.clone(), silence: self.how.silence });
        self.command(Command::Want { seat, nodes: self.wanted.clone() });
        feed
    }

    fn leave(&mut self) {
        if let Some(seat) = self.seat.take() {
            self.command(Command::Close { seat });
        }
        for node in mem::take(&mut self.linked).into_keys() {
            self.copy.handle_link(self.shared.runtime.now(), node, Link::Down);
        }
    }

    /// Ready when the log is to end.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut rounds = 0;
        loop {
            self.shared.bell.doze(cx.waker());
            let now = self.shared.runtime.now();
            // Later questions ring for another turn. The only voter answers at once, so callers on other threads could keep it in this one.
            if rounds == 0 {
                self.take_questions(now);
                self.gathering.turn();
            }
            rounds += 1;
            let (took, is_done) = self.take(now);
            // Records leave for the followers while they are written here.
            let has_moved = took | self.tell() | self.store(cx);
            if has_moved && rounds < ROUNDS {
                continue;
            }
            if is_done || self.copy.failure().is_some() || self.until.is_some_and(|until| until <= now) {
                return Poll::Ready(());
            }
            let due = self.copy.poll_timeout().into_iter().chain(self.until).min();
            if self.timer.poll(cx, due).is_ready() {
                self.copy.handle_timeout(self.shared.runtime.now());
            } else if !has_moved {
                return if self.gathering.is_holding { give_way(cx) } else { Poll::Pending };
            }
            if rounds >= ROUNDS {
                return give_way(cx);
            }
        }
    }

    /// Whether the storage was asked, or answered.
    fn store(&mut self, cx: &mut Context<'_>) -> bool {
        let mut moved = false;
        while let Some((ticket, op)) = self.copy.poll_store() {
            self.storage.submit(ticket, op);
            moved = true;
        }
        while let Poll::Ready((ticket, result)) = self.storage.poll_done(cx) {
            self.copy.handle_stored(self.shared.runtime.now(), ticket, result);
            moved = true;
        }
        moved
    }

    fn take_questions(&mut self, now: Instant) {
        let questions = lock(&self.shared.state).desk.as_ref().map_or(0, |desk| desk.questions);
        if mem::replace(&mut self.questions, questions) < questions {
            self.copy.ask_latest(now, questions);
        }
    }

    /// Takes what callers want. Whether there was anything, and whether the log is closed and all of it is committed.
    fn take(&mut self, now: Instant) -> (bool, bool) {
        let mut state = lock(&self.shared.state);
        state.left.drain(..).for_each(|reader| self.copy.give_up(reader));
        let asked = if self.copy.may_read() { state.asked.pop_front() } else { None };
        let (marks, is_closing) = (mem::take(&mut state.marks), state.is_closing);
        let reached = state.tail.durable();
        let Some(desk) = state.desk.as_deref_mut() else { return (false, true) };
        let (saved, refused, open) = (desk.saved.take(), desk.refused.take(), desk.open.take());
        self.asked = desk.asked;
        let remains = desk.remains.take();
        let roll_calls = desk.roll_calls;
        let (stays, is_settled) = (mem::take(&mut desk.stays), desk.unsettled() == 0);
        let has_room = desk.ready.is_empty() && self.copy.has_room();
        // A log that closes would end without the batch, and nobody adds to that any more.
        let batch = (has_room && !is_closing && desk.outbox.is_waiting()).then(|| desk.outbox.last());
        if !self.gathering.holds(batch) && has_room {
            desk.ready = desk.take().into();
        }
        let ready = desk.ready.drain(..self.copy.room().min(desk.ready.len()));
        let submissions: Vec<Submission> = ready.map(|it| desk.names.renew(it, reached)).collect();
        let (wanted, shown, recovery) = (desk.wanted.take(), desk.shown.take(), desk.recovery.take());
        let (wishes, stalled) = (desk.wishes.take(now), mem::take(&mut desk.stalled));
        let has_fetched = mem::take(&mut desk.has_fetched);
        drop(state);
        let took = asked.is_some() || !submissions.is_empty();
        for (key, value) in marks {
            if !self.copy.mark(&key, &value) {
                tracing::error!(log = %self.how.name, "a log has too many marks: what somebody needs may be removed");
            }
        }
        if let (Some(nodes), Some(seat)) = (wanted, self.seat) {
            self.wanted.clone_from(&nodes);
            self.command(Command::Want { seat, nodes });
        }
        if let Some(([nodes, blank], abstains)) = shown {
            self.copy.abstain(abstains);
            self.copy.handle_blank(blank);
            self.copy.handle_shown(now, nodes);
        }
        // First: a recovery has to know of all snapshots.
        if let Some((saved, bytes, spare)) = saved {
            self.copy.keep_for_spare(spare);
            self.copy.handle_saved(now, saved, bytes);
        }
        remains.into_iter().for_each(|exist| self.copy.handle_remains(now, exist));
        refused.into_iter().for_each(|is_refused| self.copy.handle_refused(now, is_refused));
        if has_fetched {
            self.copy.handle_fetched(now);
        }
        stalled.into_iter().for_each(|saved| self.copy.handle_stalled(now, saved));
        open.into_iter().for_each(|folds| self.copy.handle_open(now, folds));
        self.copy.call_roll(now, roll_calls);
        recovery.into_iter().for_each(|log| self.copy.recover(now, log));
        if stays {
            self.copy.end_trial(now);
        }
        wishes.into_iter().for_each(|(call, wish)| self.copy.wish(now, call, wish));
        asked.into_iter().for_each(|(reader, cursor)| self.copy.read(now, reader, cursor));
        submissions.into_iter().for_each(|submission| self.copy.submit(now, submission));
        if is_closing {
            self.until.get_or_insert(now + LINGER);
        }
        (took, is_closing && (is_settled || self.copy.is_settled()))
    }

    /// Sends what is to be sent, and tells callers what happened; whether anything did.
    fn tell(&mut self) -> bool {
        let mut news = Vec::new();
        while let Some(told) = self.copy.poll_event() {
            match (told, self.seat) {
                (Told::Send { to, link, message }, Some(seat)) => {
                    self.command(Command::Send { seat, to, link, message });
                }
                (Told::Send { .. }, None) => {}
                (Told::Renewed, _) => {
                    tracing::warn!(log = %self.how.name, "this copy may be older than its promises, and goes on as a new one");
                }
                (Told::Unreadable(node, why), _) => {
                    if self.linked.get_mut(&node).is_some_and(|has_warned| !mem::replace(has_warned, true)) {
                        tracing::warn!(log = %self.how.name, %node, %why, "a member has sent a message that cannot be read, and is ignored: update all members");
                    }
                }
                (told, _) => news.push(told),
            }
        }
        match self.copy.overdue() {
            Some((fold, bytes)) if bytes / 2 > self.overdue => {
                self.overdue = bytes;
                tracing::warn!(log = %self.how.name, fold, bytes, "records stay for want of a snapshot: open this fold on a member with a `keep`, or forget it if none ever will");
            }
            Some(_) => {}
            None => self.overdue = 0,
        }
        let status = self.copy.status();
        let mut guard = lock(&self.shared.state);
        let state = &mut *guard;
        let Some(desk) = state.desk.as_deref_mut() else { return false };
        let mut has_news = !news.is_empty() || status != desk.status;
        has_news |= mem::replace(&mut desk.answered, self.asked) != self.asked;
        if status != desk.status {
            desk.since = self.shared.runtime.now();
        }
        if let Some(runs) = self.copy.poll_aside() {
            desk.aside = runs;
        }
        let changes = Changes::between(&desk.status, &status, &mut desk.warned);
        (desk.status, desk.last, desk.voters_heard) = (status, self.copy.last(), self.copy.voters_heard());
        (desk.end, desk.gone, desk.lacking) = (self.copy.end(), self.copy.gone(), self.copy.lacking());
        if desk.status.is_current {
            desk.shown_before = 0;
        }
        if !self.copy.open_elsewhere().eq(&desk.open_elsewhere) {
            desk.open_elsewhere = self.copy.open_elsewhere().cloned().collect();
        }
        if !self.copy.newer_elsewhere().eq(&desk.newer) {
            desk.newer = self.copy.newer_elsewhere().cloned().collect();
        }
        if !self.copy.better_elsewhere().eq(&desk.better) {
            desk.better = self.copy.better_elsewhere().cloned().collect();
        }
        for told in news {
            match told {
                Told::From(next) => {
                    desk.names.missed(next);
                    state.tail = Tail::new(self.shared.number, 0, next, RECENT);
                }
                Told::Committed(run) => {
                    desk.names.committed(&run, state.tail.durable());
                    state.tail.committed(run);
                }
                Told::Settled(run, outcome) => desk.settle(run, outcome),
                Told::Latest(question) => desk.latest = question,
                Told::Granted(call, term) => desk.wishes.grant(call, term),
                // Unless its reader is gone.
                Told::Page(page) => _ = state.pages.get_mut(&page.reader).map(|waits| *waits = Some(page)),
                Told::Offers(offers) => desk.offers = offers,
                Told::Standings(standings) => desk.standings = standings,
                Told::Lends(lends) => desk.lends = lends,
                Told::Send { .. } | Told::Renewed | Told::Unreadable(..) => {}
            }
        }
        let (settled, failure) = (desk.settled(), self.copy.failure().filter(|_| state.error.is_none()));
        self.gathering.expect(state.owed.range(..=settled).count() as u64, desk.outbox.last());
        if let Some(why) = failure {
            let folder = self.shared.folder.clone().unwrap_or_default();
            state.error = Some(LogError::Replica { folder, why: why.clone() });
            has_news = true;
        }
        let paid = || Some(state.owed.first_entry().filter(|it| *it.key() <= settled)?.remove());
        let wakers = has_news.then(|| state.waiters.all().and(iter::from_fn(paid)));
        drop(guard);
        wakers.into_iter().for_each(|wakers| wakers.wake());
        if let Some(why) = failure {
            tracing::error!(%why, log = %self.how.name, "this node keeps a replicated log no longer");
        }
        changes.log(&self.how.name);
        has_news
    }
}
