//! Whom a flush waits for at a node that has more to send than its turn has room for.

use net_proto::authority::{No, Pass, Right};
use net_proto::bus::mesh::{BusPlane, Command, Event, Frame, Hosting, KIND, RunBuilder, Stand, Until, Why};
use net_proto::bus::{EventId, ProducerId};
use net_proto::codec::Wire;
use net_proto::identity::{EntityId, Incarnation};
use net_proto::lane::{Effects, In, Job, Lane, LaneSpec, Plane, forge};
use net_proto::session::Peer;
use net_proto::storage::{StoreOp, Ticket};
use net_proto::time::{Duration, Instant};
use net_sim::disk::Disk;

/// No peer has a right, and none acknowledges anything.
#[derive(Default)]
struct Node {
    room: Vec<u8>,
    is_spent: bool,
    asked: Vec<(Ticket, StoreOp)>,
}

impl Effects for Node {
    fn watch_for(&mut self, _: u8, _: Peer, _: Duration) {}
    fn may(&self, _: &EntityId, _: Right, _: &str) -> Result<Pass, No> {
        Err(No::Missing)
    }
    fn open(&mut self, _: Peer, _: &LaneSpec<'_>) -> Option<Lane> {
        None
    }
    fn largest(&self, _: Lane) -> Option<usize> {
        None
    }
    fn reserve(&mut self, _: Lane, len: usize) -> Option<&mut [u8]> {
        self.room.resize(len, 0);
        Some(&mut self.room)
    }
    fn is_spent(&self) -> bool {
        self.is_spent
    }
    fn commit(&mut self, _: Lane, _: usize) -> u64 {
        0
    }
    fn close(&mut self, _: Lane, _: u16) {}
    fn consumed(&mut self, _: Lane, _: usize) {}
    fn store(&mut self, ticket: Ticket, op: StoreOp) {
        self.asked.push((ticket, op));
    }
    fn job(&mut self, _: Ticket, _: Job) {}
}

/// It asks while the flush waits for the disk, and its turn comes only afterwards.
#[test]
fn who_may_not_read_holds_up_no_flush_of_a_durable_channel() {
    let (me, now) = (EntityId([9; 32]), Instant::ZERO);
    let (mut plane, mut node, mut disk) = (BusPlane::new(me, 1), Node::default(), Disk::new(1, 1).hold());
    let mut turns = |plane: &mut BusPlane, node: &mut Node| {
        for _ in 0..100 {
            plane.drain(node);
            node.asked.drain(..).for_each(|(ticket, op)| plane.handle(now, In::Stored(ticket, disk.run(op))));
        }
    };
    let hosting = Hosting { durable: true, ..Hosting::default() };
    plane.command(now, Command::Host { call: 1, name: "plant".into(), hosting });
    turns(&mut plane, &mut node);
    let id = EventId { producer: ProducerId(1), incarnation: 1, shard: 0, seq: 1 };
    let mut run = RunBuilder::new(id, 0);
    assert!(run.push(id, 0, b"x"));
    plane.command(now, Command::Link { link: 2, to: me, name: "plant".into() });
    plane.command(now, Command::Append { link: 2, shard: 0, first: 1, run: run.finish() });
    plane.command(now, Command::Flush { call: 3, name: "plant".into() });
    plane.drain(&mut node);

    let (peer, lane) = (forge::peer(1, 1), forge::lane(0, 0, KIND));
    let (until, from, names) = (Until::Cancelled, vec![(0, Stand::Oldest)], Vec::new());
    let read = Frame::Read { call: 1, events: 1, bytes: 1, until, from, names };
    plane.handle(now, In::Up(peer, EntityId([1; 32]), Incarnation { epoch: 1, random: 0 }));
    plane.handle(now, In::Opened(peer, lane, b"\x04\x02plant"));
    plane.handle(now, In::Msg(peer, lane, 0, &read.to_vec()));
    for is_spent in [true, false] {
        node.is_spent = is_spent;
        turns(&mut plane, &mut node);
    }
    assert_eq!(
        Frame::decode_exact(&node.room),
        Ok(Frame::Refused { call: 1, why: Why::NoGrant(No::Missing) })
    );
    assert!(std::iter::from_fn(|| plane.poll_event()).any(|event| event == Event::Flushed { call: 3 }));
}
