//! Frames that are longer than what the node of their reader takes.

use alloc::vec::Vec;

use super::{Frame, Serving, Way, Why, cost};

impl Serving {
    /// An event is longer than what the node takes that follows: it is lost there. Else its reader would come to it again and again.
    fn leave_out(&mut self, way: Way, frame: &Frame) -> Option<Frame> {
        let Frame::Part { call, shard, lost, runs, .. } = frame else { return None };
        let ((first, _), (last, run)) = (runs.first()?, runs.last()?);
        let mut reads = self.ways.get_mut(&way)?.reads.values_mut();
        let asked = reads.find(|asked| asked.call == *call && asked.follows())?;
        // What its reader has not got, it gives no room back for.
        asked.bytes += if frame.may_get_lost() { 0 } else { cost(runs) as i64 } - cost(&[]) as i64;
        let from = lost.filter(|(from, upto)| from != upto).map_or(first.before(), |(from, _)| from);
        let upto = run.positions(*last).next_back()?;
        let (call, shard, lost) = (*call, *shard, Some((from, upto)));
        Some(Frame::Part { call, shard, lost, more: false, runs: Vec::new() })
    }

    /// What to say instead of a frame that is longer than the reader's node takes: its call is over, unless it follows.
    pub fn too_long(&mut self, way: Way, frame: Frame) -> Frame {
        if let Some(lost) = self.leave_out(way, &frame) {
            return lost;
        }
        let (Frame::Part { call, .. } | Frame::Lent { call, .. } | Frame::Ends { call, .. }) = frame else {
            return frame;
        };
        self.fail(way, &frame);
        self.forget(way, |asked| asked.call == call);
        Frame::Refused { call, why: Why::Limit }
    }
}
