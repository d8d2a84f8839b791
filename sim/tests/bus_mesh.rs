//! The plane of the event bus: one node keeps events, others write and read them over lanes that come and go.

use std::collections::BTreeMap;

use net_proto::bus::mesh::{
    Access, BusPlane, Command, Event, Hosting, Limits, Part, Run, RunBuilder, Stand, Until, Why,
};
use net_proto::bus::{EventId, Position, ProducerId, Shard};
use net_proto::identity::EntityId;
use net_proto::lane::Job;
use net_proto::time::{Duration, Instant};
use net_sim::keyed::{below, mix};
use net_sim::planenet::{Config, PlaneNet};

pub const KEEPER: usize = 0;
pub const NAME: &str = "plant";

pub fn id(node: usize) -> EntityId {
    EntityId([node as u8; 32])
}

pub fn net(seed: u64, nodes: usize) -> PlaneNet<BusPlane> {
    let planes = (0..nodes).map(|n| BusPlane::new(id(n), 1)).collect();
    let mut net = PlaneNet::new(seed, Config::new(Job::run), planes);
    (1..nodes).for_each(|n| net.up(KEEPER, n));
    net.run(Instant::from_nanos(1));
    net
}

pub fn host(net: &mut PlaneNet<BusPlane>, hosting: Hosting) {
    net.command(KEEPER, Command::Host { call: 1, name: NAME.into(), hosting });
    assert_eq!(net.told.pop().map(|(_, _, e)| e), Some(Event::Hosted { call: 1, refused: None }));
}

fn read(
    call: u64,
    (to, name): (EntityId, String),
    (events, bytes): (u32, u32),
    from: Vec<(Shard, Stand)>,
) -> Command {
    Command::Read { call, to, name, events, bytes, until: Until::Some, from, names: Vec::new() }
}

fn run(producer: u64, shard: Shard, seqs: std::ops::Range<u64>) -> Run {
    let id = |seq| EventId { producer: ProducerId(producer), incarnation: 1, shard, seq };
    let mut builder = RunBuilder::new(id(seqs.start), 0);
    assert!(seqs.clone().all(|seq| builder.push(id(seq), seq, &(producer << 32 | seq).to_le_bytes())));
    builder.finish()
}

/// Writes events 1 to `goal` of a producer; what was not acknowledged is sent again on a new link.
struct Writer {
    node: usize,
    shard: Shard,
    goal: u64,
    link: u64,
    up: bool,
    sent: u64,
    acked: u64,
}

impl Writer {
    fn step(&mut self, net: &mut PlaneNet<BusPlane>) {
        if !self.up {
            self.link += 1;
            (self.up, self.sent) = (true, self.acked);
            let link = self.link << 8 | self.node as u64;
            net.command(self.node, Command::Link { link, to: id(KEEPER), name: NAME.into() });
        }
        let next = (self.sent + 1 + 7).min(self.goal + 1);
        if self.up && self.sent < self.goal && self.sent - self.acked < 64 {
            let (link, first) = (self.link << 8 | self.node as u64, self.sent + 1);
            let run = run(self.node as u64, self.shard, first..next);
            net.command(self.node, Command::Append { link, shard: self.shard, first, run });
            self.sent = next - 1;
        }
    }

    fn told(&mut self, event: &Event) {
        match event {
            Event::Acked { link, upto, .. } if *link == self.link << 8 | self.node as u64 => {
                assert!(*upto <= self.sent && *upto >= self.acked, "{upto} of {}", self.sent);
                self.acked = *upto;
            }
            Event::Broken { link, .. } if *link == self.link << 8 | self.node as u64 => self.up = false,
            _ => {}
        }
    }
}

/// Reads all shards, from its cursor on; asks again when an answer or an error came.
#[derive(Default)]
struct Reader {
    node: usize,
    call: u64,
    waits: bool,
    at: BTreeMap<Shard, Position>,
    got: BTreeMap<Shard, Vec<u64>>,
    lost: u64,
}

impl Reader {
    fn step(&mut self, net: &mut PlaneNet<BusPlane>, shards: Shard) {
        if self.waits {
            return;
        }
        self.waits = true;
        self.call += 1;
        let call = self.call << 8 | self.node as u64 | 0x80;
        let from = (0..shards).map(|s| (s, self.at.get(&s).copied().into())).collect();
        let (to, name) = (id(KEEPER), NAME.into());
        net.command(self.node, read(call, (to, name), (20, 900), from));
    }

    fn told(&mut self, event: &Event) {
        let mine = self.call << 8 | self.node as u64 | 0x80;
        match event {
            Event::Page { call, parts } if *call == mine => {
                self.waits = false;
                parts.iter().for_each(|part| self.take(part));
            }
            Event::Refused { call, .. } if *call == mine => self.waits = false,
            _ => {}
        }
    }

    fn take(&mut self, part: &Part) {
        if let Some((from, to)) = part.lost {
            match self.at.insert(part.shard, to) {
                // It had no place yet, and nothing was ever there.
                None => assert_eq!((from, from.minor), (to, 0)),
                // It had all of the time before.
                Some(at) if from == to && at.major < to.major => assert_eq!(to.minor, 0),
                Some(at) => {
                    assert_eq!(at, from);
                    self.lost += 1;
                }
            }
        }
        for (at, run) in &part.runs {
            let behind = |seen: &Position| if seen.major < at.major { 1 } else { seen.minor + 1 };
            let next = self.at.get(&part.shard).map_or(at.minor, behind);
            assert_eq!(at.minor, next, "no event is left out, none comes twice");
            self.got.entry(part.shard).or_default().extend(
                run.events().map(|e| u64::from_le_bytes(e.body.try_into().expect("what was written"))),
            );
            self.at.insert(part.shard, Position::new(at.major, at.minor + u64::from(run.len()) - 1));
        }
    }
}

/// Links break and come back at drawn times; every event is kept once, and every reader gets all of them.
#[test]
fn every_event_arrives_once_however_links_break() {
    for seed in 0..40 {
        let (writers, shards) = (3, 2);
        let mut net = net(seed, 1 + writers + 2);
        host(&mut net, Hosting::default());
        let mut writers: Vec<Writer> = (1..=writers)
            .map(|node| Writer {
                node,
                shard: node as u16 % shards,
                goal: 300,
                link: 0,
                up: false,
                sent: 0,
                acked: 0,
            })
            .collect();
        // Two far readers, and the keeper itself.
        let mut readers: Vec<Reader> =
            [0, 4, 5].map(|node| Reader { node, ..Reader::default() }).into_iter().collect();
        let mut seen = 0;
        for step in 0..20_000u64 {
            let now = net.now() + Duration::from_millis(3);
            net.run(now);
            let told: Vec<_> =
                net.told[seen..].iter().map(|(_, node, event)| (*node, event.clone())).collect();
            seen = net.told.len();
            for (node, event) in told {
                writers.iter_mut().filter(|w| w.node == node).for_each(|w| w.told(&event));
                readers.iter_mut().filter(|r| r.node == node).for_each(|r| r.told(&event));
            }
            writers.iter_mut().for_each(|w| w.step(&mut net));
            readers.iter_mut().for_each(|r| r.step(&mut net, shards));
            if step < 2_000 && step % 11 == 0 {
                let node = 1 + below(mix(seed << 32 | step), 5) as usize;
                net.up(KEEPER, node);
            }
            let all = |r: &Reader| r.got.values().map(Vec::len).sum::<usize>() == 900;
            if step > 2_000 && readers.iter().all(all) && writers.iter().all(|w| w.acked == w.goal) {
                break;
            }
        }
        for reader in &readers {
            assert_eq!(reader.lost, 0, "seed {seed}");
            for writer in &writers {
                let of = |n: &&u64| **n >> 32 == writer.node as u64;
                let got: Vec<u64> =
                    reader.got[&writer.shard].iter().filter(of).map(|n| n & 0xffff_ffff).collect();
                assert_eq!(got, (1..=writer.goal).collect::<Vec<_>>(), "seed {seed}, writer {}", writer.node);
            }
            assert_eq!(reader.got, readers[0].got, "all see one order");
        }
    }
}

/// The keeper forgets everything when it ends: readers learn it once, and go on.
#[test]
fn a_keeper_that_starts_again_says_what_is_gone() {
    let mut net = net(1, 3);
    host(&mut net, Hosting::default());
    let mut reader = Reader { node: 2, ..Reader::default() };
    let write = |net: &mut PlaneNet<BusPlane>, link, seqs| {
        net.command(1, Command::Link { link, to: id(KEEPER), name: NAME.into() });
        net.command(1, Command::Append { link, shard: 0, first: 1, run: run(1, 0, seqs) });
    };
    let reads = |net: &mut PlaneNet<BusPlane>, reader: &mut Reader, n| {
        for _ in 0..100 {
            reader.step(net, 1);
            let seen = net.told.len();
            net.run(net.now() + Duration::from_millis(50));
            let told: Vec<_> = net.told[seen..].to_vec();
            let node = reader.node;
            told.iter().filter(|t| t.1 == node).for_each(|t| reader.told(&t.2));
            if reader.got.values().map(Vec::len).sum::<usize>() == n {
                return;
            }
        }
        panic!("{n} events did not come: {:?}", reader.got);
    };
    write(&mut net, 1, 1..5);
    reads(&mut net, &mut reader, 4);
    net.crash(KEEPER, BusPlane::new(id(KEEPER), 2));
    host(&mut net, Hosting::default());
    net.up(KEEPER, 1);
    net.up(KEEPER, 2);
    net.run(net.now() + Duration::from_millis(50));
    let broken = |t: &(Instant, usize, Event)| t.2 == Event::Broken { link: 1, why: Why::Down };
    assert!(net.told.iter().any(broken), "the writer learns that its link is over");
    reader.waits = false;
    write(&mut net, 2, 5..8);
    reads(&mut net, &mut reader, 7);
    assert_eq!((reader.lost, reader.at[&0]), (1, Position::new(2 << 10, 3)));
    // Within one life, too, what is kept again under a name begins anew. But who had all loses nothing.
    net.command(KEEPER, Command::Unhost { name: NAME.into() });
    net.run(net.now() + Duration::from_millis(50));
    host(&mut net, Hosting::default());
    write(&mut net, 3, 8..20);
    reads(&mut net, &mut reader, 19);
    assert_eq!((reader.lost, reader.at[&0]), (1, Position::new((2 << 10) + 1, 12)));
}

#[test]
fn what_may_not_be_done_is_refused_with_its_reason() {
    let mut net = net(1, 3);
    let ask = |net: &mut PlaneNet<BusPlane>, node, to, name: &str, write| {
        let from = net.told.len();
        net.command(node, Command::Ask { call: 9, to, name: name.into(), write });
        net.run(net.now() + Duration::from_millis(200));
        match &net.told[from..] {
            [(_, at, Event::Refused { call: 9, why })] if *at == node => Err(*why),
            [(_, at, Event::Ends { call: 9, .. })] if *at == node => Ok(()),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(ask(&mut net, 1, id(KEEPER), NAME, false), Err(Why::NoTopic));
    let only = Access::Only(vec![id(1)]);
    let limits = Limits { shards: 1, ..Limits::default() };
    host(&mut net, Hosting { writers: only, limits, ..Hosting::default() });
    assert_eq!(ask(&mut net, 1, id(KEEPER), NAME, true), Ok(()));
    assert_eq!(ask(&mut net, 2, id(KEEPER), NAME, true), Err(Why::NotAllowed));
    assert_eq!(ask(&mut net, 2, id(KEEPER), NAME, false), Ok(()));
    assert_eq!(ask(&mut net, KEEPER, id(KEEPER), NAME, true), Ok(()), "who keeps them may");
    assert_eq!(ask(&mut net, 1, id(7), NAME, false), Err(Why::NotConnected));
    assert_eq!(ask(&mut net, 1, id(KEEPER), "", false), Err(Why::Limit));

    // A shard too many, and a cursor from the future.
    net.command(1, Command::Link { link: 3, to: id(KEEPER), name: NAME.into() });
    net.command(1, Command::Append { link: 3, shard: 1, first: 1, run: run(1, 1, 1..2) });
    net.run(net.now() + Duration::from_millis(200));
    assert_eq!(net.told.pop().map(|t| t.2), Some(Event::Broken { link: 3, why: Why::Limit }));
    let from = vec![(0, Stand::At(Position::new(1 << 10, 9)))];
    let (to, name) = (id(KEEPER), NAME.to_string());
    net.command(2, read(4, (to, name), (1, 1), from));
    net.run(net.now() + Duration::from_millis(200));
    assert_eq!(net.told.pop().map(|t| t.2), Some(Event::Refused { call: 4, why: Why::Ahead }));

    // The end of the name ends links and calls.
    let from = vec![(0, Stand::At(Position::new(1 << 10, 0)))];
    let (to, name) = (id(KEEPER), NAME.to_string());
    net.command(2, read(5, (to, name), (1, 1), from));
    net.run(net.now() + Duration::from_millis(200));
    net.command(KEEPER, Command::Unhost { name: NAME.into() });
    net.run(net.now() + Duration::from_millis(200));
    assert_eq!(net.told.pop().map(|t| t.2), Some(Event::Refused { call: 5, why: Why::NoTopic }));
}

/// A reader that waits costs one call; what it asked last is answered, what it cancelled is not.
#[test]
fn a_cancelled_read_is_never_answered() {
    let mut net = net(3, 2);
    host(&mut net, Hosting::default());
    let asks = |call| {
        let (to, name, from) =
            (id(KEEPER), NAME.to_string(), vec![(0, Stand::At(Position::new(1 << 10, 0)))]);
        read(call, (to, name), (10, 10_000), from)
    };
    net.command(1, asks(1));
    net.command(1, asks(2));
    net.run(net.now() + Duration::from_millis(100));
    net.command(1, Command::Cancel { call: 1 });
    net.run(net.now() + Duration::from_millis(100));
    net.command(KEEPER, Command::Link { link: 9, to: id(KEEPER), name: NAME.into() });
    net.command(KEEPER, Command::Append { link: 9, shard: 0, first: 1, run: run(1, 0, 1..2) });
    net.run(net.now() + Duration::from_millis(200));
    let calls: Vec<u64> = net
        .told
        .iter()
        .filter_map(|t| if let Event::Page { call, .. } = t.2 { Some(call) } else { None })
        .collect();
    assert_eq!(calls, [2]);
}

/// What event `seq` of a channel is published under.
fn name_of(seq: u64) -> &'static str {
    ["plant/1", "plant/2", "dock", "plant/a/b"][(mix(seq) % 4) as usize]
}

/// Publishes on the keeper itself, one event a run.
fn publish(net: &mut PlaneNet<BusPlane>, seqs: std::ops::Range<u64>) {
    publish_as(net, seqs, name_of);
}

/// The same with these names.
pub fn publish_as(
    net: &mut PlaneNet<BusPlane>,
    seqs: std::ops::Range<u64>,
    name_of: fn(u64) -> &'static str,
) {
    for seq in seqs {
        let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq };
        let mut run = RunBuilder::new(id, 0).named(name_of(seq));
        assert!(run.push(id, seq, &seq.to_le_bytes()));
        net.command(KEEPER, Command::Append { link: 1, shard: 0, first: seq, run: run.finish() });
    }
}

/// Follows names of a channel, and goes on where it was when its connection broke.
struct Follower {
    node: usize,
    names: &'static [&'static str],
    /// Steps that it takes to deal with what came.
    slow: u64,
    call: u64,
    open: bool,
    at: Option<Position>,
    dealt: usize,
    got: Vec<u64>,
    lost: Vec<(Position, Position)>,
}

impl Follower {
    const WINDOW: u32 = 20_000;

    fn new(node: usize, names: &'static [&'static str], slow: u64) -> Self {
        let (got, lost) = (Vec::new(), Vec::new());
        Self { node, names, slow, call: 0, open: false, at: None, dealt: 0, got, lost }
    }

    fn number(&self) -> u64 {
        self.call << 8 | self.node as u64 | 0x80
    }

    fn step(&mut self, net: &mut PlaneNet<BusPlane>, step: u64) {
        if !self.open {
            (self.open, self.dealt, self.call) = (true, 0, self.call + 1);
            let stand = self.at.map_or(Stand::Since(0), Stand::At);
            let read = Command::Read {
                call: self.number(),
                to: id(KEEPER),
                name: NAME.into(),
                events: 0,
                bytes: Self::WINDOW,
                until: Until::Cancelled,
                from: vec![(0, stand)],
                names: self.names.iter().map(|name| String::from(*name)).collect(),
            };
            net.command(self.node, read);
        } else if self.dealt > 0 && step.is_multiple_of(self.slow) {
            let bytes = std::mem::take(&mut self.dealt) as u32;
            net.command(self.node, Command::Give { call: self.number(), bytes });
        }
    }

    fn told(&mut self, event: &Event) {
        match event {
            Event::Part { call, part, .. } if *call == self.number() => {
                self.dealt += part.cost();
                if let Some((from, to)) = part.lost {
                    if from != to {
                        assert_eq!(Some(from), self.at, "what is lost begins where it stood");
                        self.lost.push((from, to));
                    }
                    self.at = Some(to);
                }
                for (at, run) in &part.runs {
                    assert!(
                        self.at.is_none_or(|seen| seen.major != at.major || seen < *at),
                        "in order, once"
                    );
                    self.at = Some(Position::new(at.major, at.minor + u64::from(run.len()) - 1));
                    let seq = |body: &[u8]| u64::from_le_bytes(body.try_into().expect("what was written"));
                    self.got.extend(run.events().map(|event| seq(event.body)));
                }
            }
            Event::Refused { call, .. } if *call == self.number() => self.open = false,
            _ => {}
        }
    }

    /// The same of what may get lost: each part says behind which event it follows, and late ones come behind newer.
    fn heard(&mut self, mut event: Event) {
        if let Event::Part { call, part, .. } = &mut event
            && *call == self.number()
            && let Some(at) = self.at
        {
            if part.runs.first().is_some_and(|(first, _)| *first <= at) {
                self.dealt += part.cost();
                return;
            }
            let is_empty = part.runs.is_empty();
            part.lost = part.lost.filter(|(_, to)| *to > at);
            part.lost =
                part.lost.map(|(from, to)| if from == to && is_empty { (from, to) } else { (at, to) });
        }
        self.told(&event);
    }

    /// Each event that it wants came once, in order, or was told as lost. Events have their numbers as positions.
    fn check(&self, events: std::ops::Range<u64>) {
        assert!(self.got.is_sorted_by(|a, b| a < b), "{:?}", self.got);
        let covers = |name: &&str, of: &str| {
            *name == of || name.strip_suffix('*').is_some_and(|up| of.starts_with(up))
        };
        for seq in events {
            let wanted = self.names.is_empty() || self.names.iter().any(|name| covers(name, name_of(seq)));
            let came = self.got.binary_search(&seq).is_ok();
            let lost = self.lost.iter().any(|(from, to)| from.minor < seq && seq <= to.minor);
            assert!(if wanted { came != lost } else { !came }, "{seq} at {}: {came}, {lost}", self.node);
        }
    }
}

/// Connections break, one reader is slow, and what is kept is little.
#[test]
fn who_follows_gets_each_event_once_or_hears_that_it_is_lost() {
    let (mut losses, mut own) = (0, 0);
    for seed in 0..30 {
        let mut net = net(seed, 5);
        let limits = Limits { events: 300, ..Limits::default() };
        host(&mut net, Hosting { limits, ..Hosting::default() });
        net.command(KEEPER, Command::Link { link: 1, to: id(KEEPER), name: NAME.into() });
        let mut followers = [
            Follower::new(0, &[], 1),
            Follower::new(1, &["plant/*"], 1),
            Follower::new(2, &[], 400),
            Follower::new(3, &["dock", "plant/2"], 3),
            Follower::new(4, &["nothing"], 1),
        ];
        let (mut seen, mut next) = (0, 1);
        for step in 0..3_000u64 {
            if step == 2_000 {
                // Nothing more is published, and everybody comes to the end.
                followers.iter_mut().for_each(|follower| follower.slow = 1);
            }
            followers.iter_mut().for_each(|follower| follower.step(&mut net, step));
            net.run(net.now() + Duration::from_millis(3));
            let told: Vec<_> =
                net.told[seen..].iter().map(|(_, node, event)| (*node, event.clone())).collect();
            seen = net.told.len();
            for (node, event) in told {
                followers.iter_mut().filter(|f| f.node == node).for_each(|f| f.told(&event));
            }
            // All have begun.
            if step > 100 && step < 2_000 {
                let events = mix(seed << 32 | step) % 4;
                publish(&mut net, next..next + events);
                next += events;
                if step % 97 == 0 {
                    net.up(KEEPER, 1 + below(mix(seed << 32 | step), 4) as usize);
                }
            }
        }
        for follower in &followers {
            follower.check(1..next);
        }
        losses += followers[2].lost.len();
        own += followers[0].lost.len() + followers[4].lost.len();
    }
    assert!(losses > 0 && own == 0, "{losses}, {own}: only who is slow loses anything");
}

/// Connections break while the last events of each name come, and more are published all the time.
#[test]
fn who_is_interrupted_gets_the_rest_of_the_last_events() {
    const LAST: u32 = 20;
    let mut interrupted = 0;
    for seed in 0..40 {
        let mut net = net(seed, 2);
        host(&mut net, Hosting::default());
        net.command(KEEPER, Command::Link { link: 1, to: id(KEEPER), name: NAME.into() });
        publish(&mut net, 1..300);
        net.run(net.now() + Duration::from_millis(50));
        let (mut seen, mut next, mut call, mut is_open) = (net.told.len(), 300, 0, false);
        let (mut stand, mut upto, mut got) = (Stand::Last(LAST, 0), 0, Vec::new());
        for step in 0..2_000u64 {
            if !is_open {
                (is_open, call) = (true, call + 1);
                let (to, name, until) = (id(KEEPER), NAME.into(), Until::Cancelled);
                let (from, names) = (vec![(0, stand)], Vec::new());
                net.command(1, Command::Read { call, to, name, events: 0, bytes: 2_000, until, from, names });
            }
            let draw = mix(seed << 32 | step);
            if step < 400 {
                publish(&mut net, next..next + draw % 2);
                next += draw % 2;
                if draw.is_multiple_of(30) {
                    interrupted += u32::from(matches!(stand, Stand::Rest(..)));
                    net.up(KEEPER, 1);
                }
            }
            net.run(net.now() + Duration::from_millis(3));
            let told: Vec<_> = net.told[seen..].iter().map(|(.., event)| event.clone()).collect();
            seen = net.told.len();
            for event in told {
                let part = match event {
                    Event::Part { call: of, part, .. } if of == call => part,
                    Event::Refused { call: of, .. } if of == call => {
                        is_open = false;
                        continue;
                    }
                    _ => continue,
                };
                net.command(1, Command::Give { call, bytes: part.cost() as u32 });
                if let Some((from, to)) = part.lost {
                    assert_eq!(from, to, "nothing gives way");
                    stand = match stand {
                        Stand::Last(n, _) => Stand::Rest(n, Position::new(to.major, 0), to),
                        rest if part.more => rest,
                        _ => Stand::At(to),
                    };
                    upto = if upto == 0 { to.minor } else { upto };
                }
                for (at, run) in &part.runs {
                    got.extend(at.minor..at.minor + u64::from(run.len()));
                    let end = Position::new(at.major, at.minor + u64::from(run.len()) - 1);
                    stand = match stand {
                        Stand::Rest(n, _, upto) => Stand::Rest(n, end, upto),
                        _ => Stand::At(end),
                    };
                }
            }
        }
        let is_last = |seq: &u64| {
            let later = (*seq + 1..=upto).filter(|later| name_of(*later) == name_of(*seq));
            *seq > upto || later.count() < LAST as usize
        };
        assert_eq!(got, (1..next).filter(is_last).collect::<Vec<_>>(), "seed {seed}");
    }
    assert!(interrupted > 0);
}

/// Lanes lose some messages, and others overtake each other. Nothing is sent again, and everybody knows what it missed.
#[test]
fn what_may_get_lost_comes_once_or_is_missed() {
    let (mut got, mut missed) = (0, 0);
    for seed in 0..20 {
        let mut net = net(seed, 4);
        let limits = Limits { events: 300, ..Limits::default() };
        host(&mut net, Hosting { limits, loses: true, ..Hosting::default() });
        net.command(KEEPER, Command::Link { link: 1, to: id(KEEPER), name: NAME.into() });
        let mut followers = [
            Follower::new(0, &[], 1),
            Follower::new(1, &["plant/*"], 1),
            Follower::new(2, &[], 9),
            Follower::new(3, &["dock", "plant/2"], 3),
        ];
        let (mut seen, mut next) = (0, 1);
        for step in 0..2_000u64 {
            // All have begun.
            if step > 100 {
                let events = mix(seed << 32 | step) % 4;
                publish(&mut net, next..next + events);
                next += events;
                if step % 97 == 0 {
                    net.up(KEEPER, 1 + below(mix(seed << 32 | step), 3) as usize);
                }
            }
            followers.iter_mut().for_each(|follower| follower.step(&mut net, step));
            net.run(net.now() + Duration::from_millis(3));
            let told: Vec<_> =
                net.told[seen..].iter().map(|(_, node, event)| (*node, event.clone())).collect();
            seen = net.told.len();
            for (node, event) in told {
                followers.iter_mut().filter(|f| f.node == node).for_each(|f| f.heard(event.clone()));
            }
        }
        for follower in &followers {
            // Of the last ones nobody can know yet.
            follower.check(1..follower.at.map_or(0, |at| at.minor) + 1);
            got += follower.got.len();
            missed += follower.lost.len();
        }
        assert!(followers[0].lost.is_empty() && followers[0].got.len() as u64 == next - 1, "at the keeper");
    }
    assert!(got > 0 && missed > 0, "{got} and {missed}");
}

/// A slow one does not hold up another one on the same lane, and everybody else's events are flushed.
#[test]
fn a_flush_waits_for_all_who_follow() {
    let mut net = net(1, 3);
    host(&mut net, Hosting::default());
    net.command(KEEPER, Command::Link { link: 1, to: id(KEEPER), name: NAME.into() });
    let [mut slow, mut fast] = [Follower::new(1, &[], u64::MAX), Follower::new(1, &[], 1)];
    fast.call = 1 << 20;
    let run = |net: &mut PlaneNet<BusPlane>, followers: &mut [&mut Follower]| {
        for step in 1..200 {
            let seen = net.told.len();
            followers.iter_mut().for_each(|follower| follower.step(net, step));
            net.run(net.now() + Duration::from_millis(10));
            let told: Vec<_> = net.told[seen..].to_vec();
            told.iter().for_each(|t| followers.iter_mut().for_each(|follower| follower.told(&t.2)));
        }
    };
    run(&mut net, &mut [&mut slow, &mut fast]);
    publish(&mut net, 1..1_000);
    for call in [77, 78] {
        net.command(KEEPER, Command::Flush { call, name: NAME.into() });
    }
    let flushed = |net: &PlaneNet<BusPlane>, call| net.told.iter().any(|t| t.2 == Event::Flushed { call });
    run(&mut net, &mut [&mut slow, &mut fast]);
    assert!(fast.got.len() == 999 && slow.got.len() < 999, "{} and {}", fast.got.len(), slow.got.len());
    assert!(!flushed(&net, 77), "one does not have it");
    net.command(KEEPER, Command::Cancel { call: 78 });
    net.command(1, Command::Cancel { call: slow.number() });
    run(&mut net, &mut [&mut fast]);
    assert!(flushed(&net, 77) && !flushed(&net, 78), "who gave up is forgotten");
}
