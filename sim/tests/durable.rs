//! A node that keeps events on its disk, and loses its power again and again while others write and read them.
// Where bugs are planted, `exhaust_planted` calls this.
#![cfg_attr(feature = "planted", allow(dead_code))]

use std::collections::{BTreeMap, BTreeSet};

use net_proto::bus::mesh::{
    BusPlane, Command, Event, Hosting, Limits, Part, Run, RunBuilder, Stand, Until, Why, Work,
};
use net_proto::bus::{EventId, Position, ProducerId};
use net_proto::identity::EntityId;
use net_proto::lane::Job;
use net_proto::time::Duration;
use net_sim::disk::Disk;
use net_sim::keyed::{below, mix};
use net_sim::plan::DiskFault;
use net_sim::planenet::{Config, PlaneNet};

const KEEPER: usize = 0;
const WRITER: usize = 1;
const READER: usize = 2;
const WORKER: usize = 3;
const NAME: &str = "plant";
const GOAL: u64 = 400;

fn id(node: usize) -> EntityId {
    EntityId([node as u8; 32])
}

fn host(net: &mut PlaneNet<BusPlane>) {
    // More than one shard: each has a log of its own.
    let hosting =
        Hosting { limits: Limits { shards: 2, ..Limits::default() }, durable: true, ..Hosting::default() };
    net.command(KEEPER, Command::Host { call: 1, name: NAME.into(), hosting });
}

fn run(seqs: std::ops::Range<u64>) -> Run {
    let id = |seq| EventId { producer: ProducerId(7), incarnation: 1, shard: 0, seq };
    let mut builder = RunBuilder::new(id(seqs.start), 0).named(NAME);
    assert!(seqs.clone().all(|seq| builder.push(id(seq), seq, &seq.to_le_bytes())));
    builder.finish()
}

/// Writes events 1 to [`GOAL`]; what was not acknowledged is sent again on a new link.
#[derive(Default)]
struct Writer {
    link: u64,
    up: bool,
    sent: u64,
    /// The last one that was ever sent.
    most: u64,
    acked: u64,
}

impl Writer {
    fn step(&mut self, net: &mut PlaneNet<BusPlane>) {
        if !self.up {
            self.link += 1;
            (self.up, self.sent) = (true, self.acked);
            net.command(WRITER, Command::Link { link: self.link, to: id(KEEPER), name: NAME.into() });
        }
        if self.sent < GOAL && self.sent - self.acked < 40 {
            let (first, next) = (self.sent + 1, (self.sent + 6).min(GOAL + 1));
            net.command(WRITER, Command::Append { link: self.link, shard: 0, first, run: run(first..next) });
            self.sent = next - 1;
            self.most = self.most.max(self.sent);
        }
    }

    fn told(&mut self, event: &Event) {
        match event {
            Event::Acked { link, upto, .. } if *link == self.link => self.acked = *upto,
            Event::Broken { link, .. } if *link == self.link => self.up = false,
            _ => {}
        }
    }
}

/// Reads on from its position, whatever became of the keeper.
#[derive(Default)]
struct Reader {
    call: u64,
    waits: bool,
    at: Option<Position>,
    got: Vec<u64>,
}

impl Reader {
    fn step(&mut self, net: &mut PlaneNet<BusPlane>) {
        if std::mem::replace(&mut self.waits, true) {
            return;
        }
        self.call += 1;
        let from = vec![(0, Stand::from(self.at))];
        let (call, to, name) = (self.call, id(KEEPER), NAME.into());
        let (events, bytes, until, names) = (20, 900, Until::Some, Vec::new());
        net.command(READER, Command::Read { call, to, name, events, bytes, until, from, names });
    }

    fn told(&mut self, event: &Event) {
        match event {
            Event::Page { call, parts } if *call == self.call => {
                self.waits = false;
                parts.iter().for_each(|part| self.take(part));
            }
            Event::Refused { call, why } if *call == self.call => {
                assert_ne!(*why, Why::Ahead, "it was shown events that the keeper forgot");
                self.waits = false;
            }
            _ => {}
        }
    }

    fn take(&mut self, part: &Part) {
        if let Some((from, upto)) = part.lost {
            assert!(self.got.is_empty(), "{from} to {upto} is lost");
            self.at = Some(upto);
        }
        for (at, run) in &part.runs {
            let next = self.at.map_or(1, |had| had.minor + 1);
            assert!(at.minor == next && self.at.is_none_or(|had| had.major == at.major), "{at} after {next}");
            self.got.extend(run.events().map(|event| event.seq));
            self.at = Some(Position::new(at.major, at.minor + u64::from(run.len()) - 1));
        }
    }
}

/// A job that a worker has, as its keeper calls it: group, number, and how often it was lent.
type Lent = (u64, u64, u32);

/// Does jobs, but for some that have to wait for an hour.
#[derive(Default)]
struct Worker {
    call: u64,
    /// The question by which it joined; 0: it has to.
    join: u64,
    /// What it said is done, by question; and what it has to say again, as it does not know whether that counts.
    said: BTreeMap<u64, Lent>,
    again: Vec<Lent>,
    /// What it heard to be done, and the last event that had been sent by then. What the keeper may have forgotten with its power is left out.
    heard: BTreeMap<u64, u64>,
    done: BTreeSet<u64>,
}

impl Worker {
    /// One job in so many waits.
    const WAITS: u64 = 50;

    fn step(&mut self, net: &mut PlaneNet<BusPlane>) {
        if self.join == 0 {
            self.call += 1;
            self.join = self.call;
            let (call, to, name, group) = (self.call, id(KEEPER), NAME.into(), "workers".into());
            let (events, bytes, names) = (30, 1 << 20, Vec::new());
            net.command(WORKER, Command::Take { call, to, name, group, events, bytes, names });
        }
        std::mem::take(&mut self.again).into_iter().for_each(|lent| self.took(net, lent));
    }

    fn told(&mut self, net: &mut PlaneNet<BusPlane>, event: &Event, writer: &Writer) {
        match event {
            Event::Lent { call, group, lent, lost, part, .. } if *call == self.join => {
                assert_eq!(*lost, 0, "the log has room for all");
                let events = |(at, run): &(Position, Run)| at.minor..at.minor + u64::from(run.len());
                for event in part.runs.iter().flat_map(events) {
                    // Something that was sent since then is on the disk, and with it that this one is done.
                    let is_noted = self.heard.get(&event).is_some_and(|sent| *sent < writer.acked);
                    assert!(!is_noted, "{event} is to be done again");
                    self.took(net, (*group, event, *lent));
                }
            }
            Event::Page { call, .. } => {
                if let Some((_, event, _)) = self.said.remove(call) {
                    self.heard.insert(event, writer.most);
                    self.done.insert(event);
                }
            }
            Event::Refused { call, .. } if *call == self.join => self.join = 0,
            Event::Refused { call, why: Why::Down | Why::NotConnected } => {
                self.again.extend(self.said.remove(call));
            }
            Event::Refused { call, .. } => _ = self.said.remove(call),
            _ => {}
        }
    }

    fn took(&mut self, net: &mut PlaneNet<BusPlane>, (group, event, lent): Lent) {
        self.call += 1;
        let waits = event.is_multiple_of(Self::WAITS);
        if !waits {
            self.said.insert(self.call, (group, event, lent));
        }
        let work = if waits { Work::Later(3_600_000_000) } else { Work::Done };
        let (call, to, name) = (self.call, id(KEEPER), NAME.into());
        net.command(WORKER, Command::Took { call, to, name, group, event, anchor: 0, lent, work });
    }

    fn is_done(&self) -> bool {
        self.done.len() as u64 == GOAL - GOAL / Self::WAITS
    }
}

fn net(seed: u64, disk: &Disk) -> PlaneNet<BusPlane> {
    let planes = (0..4).map(|node| BusPlane::new(id(node), 1)).collect();
    let mut net = PlaneNet::new(seed, Config::new(Job::run), planes);
    net.set_medium(KEEPER, disk.hold());
    host(&mut net);
    net
}

/// Panics if an event that was acknowledged or shown is gone, or comes twice; or if a job is not done, or again.
pub fn storm(seed: u64) {
    let disk = Disk::new(seed, 0);
    let mut net = net(seed, &disk);
    let (mut writer, mut reader, mut worker) = (Writer::default(), Reader::default(), Worker::default());
    let (mut seen, mut lives) = (0, 1);
    for step in 0..20_000u64 {
        net.run(net.now() + Duration::from_millis(3));
        let told: Vec<_> = net.told[seen..].iter().map(|(_, node, event)| (*node, event.clone())).collect();
        seen = net.told.len();
        for (node, event) in told {
            match (node, event) {
                (KEEPER, Event::Hosted { refused: None, .. }) => {
                    [WRITER, READER, WORKER].into_iter().for_each(|node| net.up(KEEPER, node));
                }
                // The disk had no room to begin with.
                (KEEPER, Event::Hosted { .. }) => host(&mut net),
                (WRITER, event) => writer.told(&event),
                (READER, event) => reader.told(&event),
                (WORKER, event) => worker.told(&mut net, &event, &writer),
                _ => {}
            }
        }
        writer.step(&mut net);
        reader.step(&mut net);
        worker.step(&mut net);
        if writer.acked == GOAL && reader.got.len() as u64 >= GOAL && worker.is_done() && lives > 5 {
            break;
        }
        let draw = mix(seed << 32 | step);
        match below(draw, 60) {
            0 if lives < 12 => {
                lives += 1;
                net.crash(KEEPER, BusPlane::new(id(KEEPER), lives));
                host(&mut net);
                worker.heard.retain(|_, sent| *sent < writer.acked);
            }
            1 => disk.worsen(0, &DiskFault::Full),
            2..8 => disk.mend(0),
            _ => {}
        }
    }
    assert_eq!(reader.got, Vec::from_iter(1..=GOAL), "seed {seed}");
    assert!(worker.is_done(), "seed {seed}: {} jobs are done", worker.done.len());
    assert!(writer.acked == GOAL && lives > 5, "seed {seed}: {} acknowledged in {lives} lives", writer.acked);
}

#[cfg_attr(not(feature = "planted"), test)]
fn what_a_keeper_wrote_to_its_disk_survives_each_loss_of_power() {
    (0..60).for_each(storm);
}

/// Its reader looked before the first event.
#[cfg_attr(not(feature = "planted"), test)]
fn nothing_is_lost_of_a_name_under_which_nothing_was_written() {
    let disk = Disk::new(1, 0);
    let mut net = net(1, &disk);
    let mut stands: Vec<Position> = Vec::new();
    for call in 1..=2 {
        net.run(net.now() + Duration::from_secs(1));
        net.up(KEEPER, READER);
        let from = vec![(0, Stand::from(stands.first().copied()))];
        let (to, name, names) = (id(KEEPER), NAME.into(), Vec::new());
        let (events, bytes, until) = (20, 900, Until::Now);
        net.run(net.now() + Duration::from_secs(1));
        net.command(READER, Command::Read { call, to, name, events, bytes, until, from, names });
        net.run(net.now() + Duration::from_secs(1));
        let answer = net.told.iter().find_map(|(_, _, event)| match event {
            Event::Page { call: of, parts } if *of == call => Some(parts.clone()),
            _ => None,
        });
        stands.extend(answer.expect("an answer").iter().filter_map(|part| part.lost).map(|(_, upto)| upto));
        net.crash(KEEPER, BusPlane::new(id(KEEPER), call + 1));
        host(&mut net);
    }
    assert_eq!(stands.len(), 1, "the second time it knows where it stands: {stands:?}");
}
