//! Frames for tests and seeds.

use alloc::vec::Vec;

use super::{Frame, Stand, Until, Why, Work};
use crate::bus::{EventId, Position, ProducerId};
use crate::log::RunBuilder;

/// One of each kind.
pub fn samples() -> Vec<Frame> {
    let id = |seq| EventId { producer: ProducerId(7), incarnation: 3, shard: 1, seq };
    let mut run = RunBuilder::new(id(5), 1_000);
    for (n, body) in [&b"one"[..], b"", &[9; 100]].into_iter().enumerate() {
        assert!(run.push(id(5 + n as u64), 1_000 + n as u64 * 70, body));
    }
    let run = run.finish();
    let mut named = RunBuilder::new(id(9), 2_000).named("plant/7");
    assert!(named.push(id(9), 2_000, b"21"));
    let named = named.finish();
    let at = Position::new(4, 17);
    alloc::vec![
        Frame::Append { link: 1 << 32, shard: 1, first: 9, run: run.clone() },
        Frame::Appended { link: 1 << 32, upto: 11, end: None },
        Frame::Failed { link: 2, why: Why::Limit },
        Frame::Read {
            call: 3,
            events: 512,
            bytes: 1 << 20,
            until: Until::Some,
            from: alloc::vec![(0, Stand::Oldest), (3, Stand::At(at))],
            names: Vec::new(),
        },
        Frame::Read {
            call: 6,
            events: 0,
            bytes: 1 << 20,
            until: Until::Cancelled,
            from: alloc::vec![(0, Stand::Last(1, 0)), (1, Stand::Since(3_000_000))],
            names: alloc::vec!["plant/*".into(), "dock".into()],
        },
        Frame::Give { call: 6, bytes: 1 << 19 },
        Frame::Cancel { call: 3 },
        Frame::Ask { call: 4 },
        Frame::Part {
            call: 3,
            shard: 3,
            lost: None,
            more: true,
            runs: alloc::vec![(at, run.part(1, 9, 9_000))]
        },
        Frame::Part {
            call: 6,
            shard: 0,
            lost: None,
            more: false,
            runs: alloc::vec![(at, named.clone()), (Position::new(4, 30), run)],
        },
        Frame::Part { call: 3, shard: 0, lost: Some((Position::START, at)), more: false, runs: Vec::new() },
        Frame::Done { call: 3 },
        Frame::Ends { call: 4, ends: alloc::vec![(0, at), (1, Position::new(4, 1))] },
        Frame::Refused { call: 5, why: Why::NoTopic },
        Frame::Take {
            call: 7,
            group: "workers".into(),
            events: 2,
            bytes: 1 << 20,
            names: alloc::vec!["plant/*".into()],
        },
        Frame::Lent { call: 7, group: 3, lent: 1, lost: 0, runs: alloc::vec![(at, named)] },
        Frame::Lent { call: 7, group: 3, lent: 0, lost: 8, runs: Vec::new() },
        Frame::Took { call: 8, group: 3, event: 17, anchor: 906, lent: 1, work: Work::Done },
        Frame::Took { call: 9, group: 3, event: 17, anchor: 906, lent: 1, work: Work::Later(1_500_000) },
        Frame::Took { call: 0, group: 3, event: 17, anchor: 906, lent: 1, work: Work::GoesOn },
        Frame::Appended { link: 1 << 32, upto: 11, end: Some(at) },
    ]
}
