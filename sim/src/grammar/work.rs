//! The grammar: what a run is about, drawn from its seed. Numbers are drawn evenly over orders of magnitude,
//! since what breaks at a thousand streams or a window of a few messages is rarely near the usual value.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use net_proto::node::Config;
use net_proto::path::LEAST_SIZE;
use net_proto::stream::{Mode, charge};
use net_proto::time::Duration;

use crate::LinkConfig;
use crate::keyed::{Domain, Rng};

/// A rule holds, or how it is broken.
pub(super) type Verdict = Result<(), String>;

/// Keeps these draws apart from those of plans.
const KEY: u64 = 0x6772_616d;
/// Charged bytes that all errands of a run have together: so many times a number up to the second.
const BUDGET: (u64, u64) = (64 << 10, 64);
/// Most messages of a stream.
const MOST_MESSAGES: u64 = 400;

pub(super) const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// A number from 1 to `most`, each order of magnitude as often as the others.
pub(super) fn magnitude(rng: &mut Rng, most: u64) -> u64 {
    let bits = rng.below(u64::from(most.max(1).ilog2()) + 1);
    rng.range(1 << bits, most.max(1).min((2 << bits) - 1))
}

/// Why a part of the application has ended.
pub(super) type Ended = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Two parts, until one of them ends.
pub(super) async fn both(one: impl Future<Output = Ended>, other: impl Future<Output = Ended>) -> Ended {
    let (mut one, mut other) = (pin!(one), pin!(other));
    poll_fn(|cx| match one.as_mut().poll(cx) {
        Poll::Pending => other.as_mut().poll(cx),
        ended @ Poll::Ready(_) => ended,
    })
    .await
}

/// What a run is about.
#[derive(Clone, Debug)]
pub(super) struct Work {
    pub seed: u64,
    pub settings: Settings,
    pub link: LinkConfig,
    /// By node.
    pub users: Vec<Habits>,
    /// What happens after the first round, in which faults happen; each is followed by a calm one.
    pub changes: Vec<Change>,
}

/// Settings of all nodes; `None` is the usual one.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings {
    /// Bytes of the node's pool.
    pub pool: Option<u64>,
    /// First window of a stream, in charged bytes.
    pub window: Option<u64>,
    /// Into how many times the first it may grow.
    pub growth: Option<u64>,
    /// What one association may hold of the pool, in charged bytes.
    pub share: Option<u64>,
    /// Streams that a peer may have open.
    pub places: Option<u64>,
    /// Longest message, in bytes.
    pub max_message: Option<u64>,
    /// What may be queued on a stream beyond what was delivered, in charged bytes.
    pub send_buffer: Option<u64>,
    /// Associations that a node has room for beyond those that it needs.
    pub spare_peers: Option<usize>,
    pub keep_alive: Option<Duration>,
    pub max_active: Option<usize>,
    pub rekey_after: Option<Duration>,
}

/// What a user of a node does.
#[derive(Clone, Debug)]
pub(super) struct Habits {
    pub errands: Vec<Errand>,
    /// Streams of others that it reads at the same time.
    pub readers: u64,
    pub order: Order,
    /// Between taking what is there and being done with it.
    pub pace: Duration,
    /// Reads nothing before this time of a round.
    pub late: Duration,
    /// One stream in so many is never read, and its handle is kept; 0 is none.
    pub ignores: u64,
    /// One stream in so many is read to its middle only; 0 is none.
    pub stops: u64,
    /// Waits so long for a message that its speaker has no credit for, and then reads others, if the speaker has an odd
    /// number; zero is for ever.
    pub patience: Duration,
    /// Answers each message with one of so many bytes; 0 is no answer.
    pub answers: usize,
    /// Finishes its own direction of a stream before it reads, if it does not answer.
    pub finishes_first: bool,
}

/// Which stream is read next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Oldest,
    Newest,
    Any,
}

/// Something to tell somebody, in each round anew.
#[derive(Clone, Debug)]
pub(super) struct Errand {
    pub to: u32,
    /// From the beginning of a round.
    pub begins: Duration,
    pub streams: u64,
    /// So many of them are open at the same time.
    pub at_once: u64,
    pub mode: Mode,
    pub priority: u8,
    /// On each stream.
    pub messages: u64,
    /// Of each, in bytes; the longest.
    pub size: usize,
    /// Between two messages.
    pub pause: Duration,
    pub ends: Ending,
}

/// What comes after the last message of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Finish,
    /// Not the last one: in the middle.
    Reset,
    /// Nothing, until the round is wound up.
    Keep,
}

/// What happens between two rounds.
#[derive(Clone, Debug)]
pub(super) struct Change {
    /// Nobody says anything for so long.
    pub quiet: Duration,
    /// From then on the links carry no larger datagrams, and tell nobody.
    pub shrinks: Option<usize>,
    /// By node. Node 0 stays.
    pub moves: Vec<Move>,
    /// This node loses its power for good so long after the round began, with whatever it was saying.
    pub dies: Option<(u32, Duration)>,
}

/// What a user does between two rounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Move {
    Stays,
    Leaves {
        /// Says goodbye; otherwise its machine loses its power.
        politely: bool,
        back: Back,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Back {
    Never,
    Here,
    Elsewhere,
}

impl Work {
    pub fn draw(seed: u64, nodes: u32) -> Self {
        let mut rng = Rng::new(seed, Domain::Plan, KEY);
        // Half of the worlds are servers and their clients: everybody speaks with node 0.
        let served = rng.chance(500_000);
        let active = 2 + rng.below(u64::from(nodes.saturating_sub(1))) as u32;
        let budget = BUDGET.0 * magnitude(&mut rng, BUDGET.1);
        let link = LinkConfig {
            delay: ms(magnitude(&mut rng, 100)),
            loss: [0, 0, 1_000, 20_000][rng.below(4) as usize],
            ..LinkConfig::default()
        };
        let settings = Settings::draw(&mut rng);
        let mut paths = Rng::new(seed, Domain::Plan, KEY << 16);
        let changes = (0..1 + rng.below(2)).map(|_| Change::draw(&mut rng, &mut paths, nodes)).collect();
        let users = (0..nodes).map(|node| {
            let mut rng = Rng::new(seed, Domain::Plan, KEY << 8 | u64::from(node));
            let to = |rng: &mut Rng| match (node, served) {
                (1.., true) => 0,
                _ => (node + 1 + rng.below(u64::from(active) - 1) as u32) % active,
            };
            let share = budget / u64::from(active);
            Habits::draw(&mut rng, node < active, share, to)
        });
        Self { seed, settings, link, users: users.collect(), changes }
    }

    /// The same where credit is scarce: everybody speaks with node 0, which has less for them than they want to say,
    /// and somebody vanishes while it speaks.
    pub fn scarce(mut self) -> Self {
        let mut rng = Rng::new(self.seed, Domain::Plan, KEY << 24);
        let errands = self.users.iter().flat_map(|user| &user.errands);
        let wanted: u64 = errands.map(|e| charge(e.size) * e.at_once).sum();
        // Readers whose time is limited leave large messages behind. One association may fill two thirds of what is free
        // with them, the next one two thirds of the rest: so a 64th of all is left for others.
        let impatient = rng.chance(300_000);
        let pool =
            (wanted / magnitude(&mut rng, 16)).clamp(if impatient { 4 << 20 } else { 64 << 10 }, 64 << 20);
        (self.settings.pool, self.settings.share) = (Some(pool), None);
        if impatient {
            (self.users[0].patience, self.users[0].readers) = (ms(magnitude(&mut rng, 300)), 64);
        }
        for (node, user) in self.users.iter_mut().enumerate().skip(1) {
            for errand in &mut user.errands {
                errand.to = 0;
                if impatient {
                    (errand.size, errand.messages) = (pool as usize / 64, errand.messages.min(4));
                    if node % 2 == 1 {
                        (errand.streams, errand.at_once) = (64, 64);
                    }
                } else if rng.chance(500_000) {
                    // The largest message that there can be.
                    (errand.size, errand.messages) = (pool as usize / 4, errand.messages.min(4));
                }
            }
        }
        let nodes = self.users.len() as u64;
        for change in &mut self.changes {
            let after = ms(magnitude(&mut rng, 10_000));
            change.dies = (nodes > 1).then(|| (1 + rng.below(nodes - 1) as u32, after));
        }
        // Some send several of the largest messages, others one each, and readers take their time. Who is refused then has
        // nothing to give back, and goes on only when something of others comes free.
        if !impatient && rng.chance(400_000) {
            (self.users[0].pace, self.users[0].readers) = (ms(3_000), 64);
            for (node, user) in self.users.iter_mut().enumerate().skip(1) {
                user.errands.truncate(1);
                for errand in &mut user.errands {
                    (errand.size, errand.messages) = (pool as usize / 4, 1);
                    (errand.streams, errand.at_once) = if node % 2 == 1 { (3, 3) } else { (1, 1) };
                    errand.begins = if node % 2 == 1 { Duration::ZERO } else { ms(1_000) };
                }
            }
        }
        self
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LinkConfig { delay, loss, .. } = self.link;
        writeln!(f, "links: {delay:?}, {loss} ppm lost; {:?}", self.settings)?;
        for (node, Habits { errands, readers, order, .. }) in self.users.iter().enumerate() {
            let h = &self.users[node];
            writeln!(
                f,
                "user {node}: {readers} readers, {order:?}, pace {:?}, late {:?}, patience {:?}, ignores {}, stops {}, answers {}, finishes first {}",
                h.pace, h.late, h.patience, h.ignores, h.stops, h.answers, h.finishes_first
            )?;
            errands.iter().try_for_each(|errand| writeln!(f, "    {errand:?}"))?;
        }
        self.changes.iter().try_for_each(|change| writeln!(f, "{change:?}"))
    }
}

impl Settings {
    fn draw(rng: &mut Rng) -> Self {
        let mut some = |most: u64| rng.chance(350_000).then(|| magnitude(rng, most));
        Self {
            pool: some(1 << 13).map(|n| n << 13),
            window: some(1 << 8).map(|n| n << 10),
            growth: some(1 << 10),
            share: some(1 << 14).map(|n| n << 10),
            places: some(1 << 10).map(|n| n + 3),
            max_message: some(4 << 20).map(|n| n.max(100)),
            send_buffer: some(1 << 10).map(|n| n << 10),
            spare_peers: some(64).map(|n| n as usize - 1),
            keep_alive: some(10_000).map(|n| ms(n + 100)),
            max_active: some(16).map(|n| n as usize),
            rekey_after: some(120).map(|n| ms(n * 1_000 + 1_000)),
        }
    }

    /// Puts them into the configuration of a node in a world of `nodes`.
    pub fn apply(&self, nodes: u32, config: &mut Config) {
        let session = &mut config.session;
        let streams = &mut session.streams;
        config.window_pool = self.pool.unwrap_or(config.window_pool);
        streams.window = self.window.unwrap_or(streams.window);
        streams.max_stream_window = self.growth.map_or(streams.max_stream_window, |n| n * streams.window);
        streams.max_session_window = self.share.unwrap_or(streams.max_session_window);
        streams.streams = self.places.unwrap_or(streams.streams);
        streams.max_message = self.max_message.unwrap_or(streams.max_message);
        streams.send_buffer = self.send_buffer.unwrap_or(streams.send_buffer);
        config.max_peers = self.spare_peers.map_or(config.max_peers, |spare| nodes as usize - 1 + spare);
        if let Some(every) = self.keep_alive {
            (session.keep_alive, session.dead_after) = (every, session.dead_after.max(every * 3));
        }
        config.max_active = self.max_active.unwrap_or(config.max_active);
        session.keys.rekey_after = self.rekey_after.unwrap_or(session.keys.rekey_after);
    }
}

impl Habits {
    fn draw(rng: &mut Rng, active: bool, budget: u64, to: impl Fn(&mut Rng) -> u32) -> Self {
        let count = if active { magnitude(rng, 4) } else { 0 };
        let errands = (0..count).map(|_| {
            let to = to(rng);
            Errand::draw(rng, budget / count, to)
        });
        Self {
            errands: errands.collect(),
            readers: if rng.chance(400_000) { u64::MAX } else { magnitude(rng, 16) },
            order: [Order::Oldest, Order::Newest, Order::Any][rng.below(3) as usize],
            pace: if rng.chance(600_000) { Duration::ZERO } else { ms(magnitude(rng, 200)) },
            late: if rng.chance(700_000) { Duration::ZERO } else { ms(magnitude(rng, 20_000)) },
            ignores: if rng.chance(700_000) { 0 } else { magnitude(rng, 16) + 1 },
            stops: if rng.chance(700_000) { 0 } else { magnitude(rng, 16) + 1 },
            patience: Duration::ZERO,
            answers: if rng.chance(600_000) { 0 } else { magnitude(rng, 20_000) as usize },
            finishes_first: rng.chance(300_000),
        }
    }
}

impl Errand {
    fn draw(rng: &mut Rng, budget: u64, to: u32) -> Self {
        let size = magnitude(rng, budget) as usize;
        let left = (budget / charge(size)).max(1);
        let streams = magnitude(rng, left.min(1_000));
        let most = (left / streams).min(MOST_MESSAGES);
        let messages = if rng.chance(500_000) { most } else { magnitude(rng, most) };
        let at_once = if rng.chance(400_000) { streams } else { magnitude(rng, streams) };
        // An errand says something for two minutes at most.
        let longest = 120_000 / (messages * streams.div_ceil(at_once));
        let pause = if rng.chance(700_000) { 0 } else { magnitude(rng, longest.min(10_000)) };
        Self {
            to,
            begins: if rng.chance(600_000) { Duration::ZERO } else { ms(magnitude(rng, 10_000)) },
            streams,
            at_once,
            mode: [Mode::Reliable, Mode::Reliable, Mode::Unordered, Mode::FireAndForget]
                [rng.below(4) as usize],
            priority: magnitude(rng, 255) as u8,
            messages,
            size,
            pause: ms(pause),
            ends: [Ending::Finish, Ending::Finish, Ending::Finish, Ending::Reset, Ending::Keep]
                [rng.below(5) as usize],
        }
    }
}

impl Change {
    fn draw(rng: &mut Rng, paths: &mut Rng, nodes: u32) -> Self {
        let shrinks = paths.chance(200_000).then(|| paths.range(u64::from(LEAST_SIZE), 1_452) as usize);
        let quiet = if rng.chance(500_000) { magnitude(rng, 2_000) } else { magnitude(rng, 3_600_000) };
        let calm = rng.chance(400_000);
        let moves = (0..nodes).map(|node| {
            let leaves = rng.chance(400_000) && node > 0 && !calm;
            let politely = rng.chance(400_000);
            let back = [Back::Never, Back::Here, Back::Elsewhere][rng.below(3) as usize];
            if leaves { Move::Leaves { politely, back } } else { Move::Stays }
        });
        Self { quiet: ms(quiet), shrinks, moves: moves.collect(), dies: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the scenario is about is there: over some seeds every order of magnitude and every habit.
    #[test]
    fn the_grammar_reaches_its_ends() {
        let works: Vec<Work> = (0..400).map(|seed| Work::draw(seed, 7)).collect();
        let errands = || works.iter().flat_map(|w| &w.users).flat_map(|u| &u.errands);
        assert!(errands().any(|e| e.streams > 500) && errands().any(|e| e.size > 1 << 20));
        assert!(errands().any(|e| e.size < 10) && errands().any(|e| e.streams == 1 && e.messages > 200));
        for mode in [Mode::Reliable, Mode::Unordered, Mode::FireAndForget] {
            for ends in [Ending::Finish, Ending::Reset, Ending::Keep] {
                assert!(errands().any(|e| (e.mode, e.ends) == (mode, ends)), "{mode:?}, {ends:?}");
            }
        }
        for work in &works {
            for (node, user) in work.users.iter().enumerate() {
                assert!(user.errands.iter().all(|e| e.to != node as u32 && e.to < 7), "{work:?}");
            }
        }
    }
}
