//! What a subscription has learnt and its program has not taken yet. Channels take turns.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use net_proto::bus::Position;

use super::follow::{AHEAD, Key, Told, Unread};

/// Bytes that may wait beyond what the reads under way can bring: those of reads that are over.
const ROOM: usize = 32 << 20;
/// What is counted for news other than events. It pays for what is remembered of their channel, too.
const NOTE: usize = 1 << 10;

#[derive(Default)]
pub(super) struct Backlog {
    queues: BTreeMap<Key, Queue>,
    /// The channels that have a queue, the next one first.
    turns: VecDeque<Key>,
    bytes: usize,
}

/// Of one channel. It is never empty.
struct Queue {
    told: VecDeque<Option<Told>>,
    unread: Arc<Unread>,
}

/// What something takes of its publisher's window, and of the room here.
fn cost(told: Option<&Told>) -> (usize, usize) {
    match told {
        Some(Told::Part(part, _)) => (part.cost(), part.cost()),
        Some(Told::Joined(part, _)) => (part.cost(), part.cost() + NOTE),
        _ => (0, NOTE),
    }
}

/// Where the reader stands behind a part that waits, and whether that has events or tells of a loss.
fn reach(told: Option<&Told>) -> Option<(Position, bool)> {
    let (Told::Part(part, stands) | Told::Joined(part, stands)) = told? else { return None };
    let is_news = !part.runs.is_empty() || part.lost.is_some_and(|(from, to)| from != to);
    Some((stands.at?, is_news))
}

impl Backlog {
    /// See [`Subscription::waiting`](super::Subscription::waiting).
    pub fn waiting(&self) -> Vec<(Key, Position, bool)> {
        let mut all = Vec::new();
        for (key, queue) in &self.queues {
            let parts = queue.told.iter().filter_map(|told| reach(told.as_ref()));
            all.extend(parts.map(|(at, is_news)| (key.clone(), at, is_news)));
        }
        all
    }

    pub fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    /// Whether nothing more may be added, while so many channels are read.
    pub fn is_full(&self, channels: usize) -> bool {
        self.bytes > ROOM.saturating_add(channels.saturating_mul(AHEAD))
    }

    /// What counts the parts of a channel, if anything of it waits: its next follower has to go on with that.
    pub fn unread(&self, key: &Key) -> Option<Arc<Unread>> {
        self.queues.get(key).map(|queue| queue.unread.clone())
    }

    /// `unread` is that of the channel's follower, if it has one.
    pub fn push(&mut self, key: Key, told: Option<Told>, unread: Option<&Arc<Unread>>) {
        let queue = self.queues.entry(key).or_insert_with_key(|key| {
            self.turns.push_back(key.clone());
            Queue { told: VecDeque::new(), unread: unread.cloned().unwrap_or_default() }
        });
        let (window, room) = cost(told.as_ref());
        queue.unread.add(window);
        queue.told.push_back(told);
        self.bytes += room;
    }

    pub fn pop(&mut self) -> Option<(Key, Option<Told>)> {
        let key = self.turns.pop_front()?;
        let queue = self.queues.get_mut(&key)?;
        let told = queue.told.pop_front()?;
        let (window, room) = cost(told.as_ref());
        queue.unread.take(window);
        self.bytes -= room;
        if queue.told.is_empty() {
            self.queues.remove(&key);
        } else {
            self.turns.push_back(key.clone());
        }
        Some((key, told))
    }
}
