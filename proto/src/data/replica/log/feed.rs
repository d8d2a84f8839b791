//! How a leader's records get to its followers: from memory or from the disk, a few batches ahead of their ACKs.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;

use super::pull::PULLS;
use super::{OWN, Other, Phase, Replicated};
use crate::identity::EntityId;
use crate::log::{Cursor, MAX_RUN, Page, Part, Run};
use crate::replica::disk::{RUNS, Runs, in_memory};
use crate::replica::message::MAX_RUNS;
use crate::replica::{Frame, Hole, In, Replica, Say};
use crate::storage::Ticket;
use crate::time::{Duration, Instant};

/// The [`weight`] of the batches that are under way to a follower. What comes meanwhile goes with the next one.
const WINDOW: usize = 4 * MAX_RUNS;
/// A read for a follower that takes so long hangs, unless a write may take longer.
const STUCK: Duration = Duration::from_secs(3);

/// A batch counts as one of full size, so that few are under way and each has many records. But one that cannot take another run counts
/// by its bytes: else a window would hold only some kilobytes of small runs.
fn weight(runs: &[Run]) -> usize {
    if runs.len() < RUNS { MAX_RUNS } else { in_memory(runs).min(MAX_RUNS) }
}

/// Records on their way to a follower.
#[derive(Debug, Default)]
pub(super) struct Feed {
    pub term: u64,
    /// The first and the last position that the replica wants to send.
    pub wanted: Option<(u64, u64)>,
    /// Where the batches end that are not acknowledged, and their weights.
    pub sent: VecDeque<(u64, usize)>,
    /// The last one was a hole.
    is_at_hole: bool,
    /// What was read from the disk, for which position, and where that goes on.
    ahead: Runs,
    pub asked: Option<u64>,
    pub is_reading: bool,
    cursor: Option<Cursor>,
    /// It was sent a BASE or a hole, and has not caught up since.
    pub is_behind: bool,
    /// It waits for the record at this position, which this copy cannot give.
    pub starved_at: Option<u64>,
    /// What the disk reads for it, also for a PULL or an earlier term, and from when on that hangs.
    pub read: Option<(Ticket, Instant)>,
}

impl Feed {
    /// Whether the disk does not answer that read. A log that rests writes nothing, so nothing else would show it.
    pub fn is_stuck(&self, now: Instant) -> bool {
        self.read.is_some_and(|(_, at)| at <= now) && !planted!(ReadsUnwatched)
    }

    /// The same, if this copy leads, and the follower needs that for its next records or for those before a BASE.
    pub fn waits_in_vain(&self, now: Instant, replica: &Replica) -> bool {
        let wants = self.term == replica.term() && self.is_reading && self.wanted.is_some();
        replica.is_leader() && (wants || self.is_behind && !self.is_reading) && self.is_stuck(now)
    }

    /// [`Self::starved_at`], if the follower still waits there for the leader of this term: it may have got the record from another member.
    pub fn starved_in(&self, term: u64) -> Option<u64> {
        self.starved_at.filter(|at| self.term == term && self.wanted.is_some_and(|(from, _)| from <= *at))
    }

    /// Whether the follower may have put off a hole. It could take nothing behind that.
    pub fn awaits_hole(&self) -> bool {
        self.is_at_hole && !self.sent.is_empty()
    }
}

impl Replicated {
    /// Gives the replica the records that it wants to send, as far as followers have room. Whether there were any.
    pub(super) fn feed(&mut self, now: Instant) -> bool {
        let Phase::Keeping(replica, _) = &self.phase else { return false };
        let mut read = Vec::new();
        for (node, Other { link, feed, .. }) in &mut self.others {
            // Else a batch would count as under way that never leaves, and nothing would follow a hole.
            feed.wanted = feed.wanted.filter(|(from, _)| replica.lead.awaits_read(node, *from));
            let under_way: usize = feed.sent.iter().map(|(_, weight)| weight).sum();
            let has_room = under_way < WINDOW && !feed.awaits_hole();
            let Some((from, through)) = feed.wanted.filter(|_| has_room) else { continue };
            // A read may hang that was for records which the follower has by now.
            let is_recent = from >= self.disk.start;
            if feed.is_reading && !is_recent {
                continue;
            }
            let mut runs = if is_recent { &self.disk.recent } else { &feed.ahead }.between(from, through);
            if runs.is_empty() && !is_recent && feed.asked != Some(from) {
                (feed.asked, feed.is_reading) = (Some(from), true);
                let cursor = feed.cursor.filter(|cursor| cursor.at == from).unwrap_or(Cursor::new(from));
                self.disk.files.read_before(OWN | *link, cursor, self.disk.summary.applied + 1);
                continue;
            }
            if is_recent {
                feed.ahead = Runs::default();
            }
            let hole = runs.iter().position(Run::is_hole);
            runs.truncate(hole.map_or(usize::MAX, |index| index.max(1)));
            feed.is_at_hole = hole == Some(0);
            feed.is_behind |= feed.is_at_hole;
            let count: u64 = runs.iter().map(|run| u64::from(run.len())).sum();
            feed.sent.extend((count > 0).then_some((from + count - 1, weight(&runs))));
            (feed.wanted, feed.asked, feed.starved_at) = (None, None, None);
            read.push((*node, feed.term, from, runs));
        }
        let has_any = !read.is_empty();
        for (to, term, from, mut runs) in read {
            // One that this copy was sent may have a list from before the log was recovered.
            if let [run] = &mut runs[..]
                && run.is_hole()
                && let Some(new) = self.hole(from..from + u64::from(run.len()))
            {
                // This copy does without those records, too.
                self.disk.hole = self.disk.hole.max(from + u64::from(new.len()) - 1);
                *run = new;
            }
            self.raft(now, In::Read { to, term, from, runs });
        }
        has_any
    }

    /// Notes what the disk reads for each other member. Whether any of that may yet come to hang.
    pub(super) fn watch_reads(&mut self, now: Instant) -> bool {
        let Phase::Keeping(replica, _) = &self.phase else { return false };
        for Other { link, feed, .. } in self.others.values_mut() {
            let is_its = |reader| [OWN | *link, PULLS | *link].contains(&reader);
            let of_patch = || self.beside.reading_for(self.mending.patched_for(is_its)?);
            let ticket = self.disk.files.reading_for(is_its).or_else(of_patch);
            if feed.read.map(|(ticket, _)| ticket) != ticket {
                feed.read = ticket.map(|ticket| (ticket, now + STUCK.max(replica.write_limit())));
            }
        }
        self.others.values().any(|other| other.feed.read.is_some() && !other.feed.is_stuck(now))
    }

    /// Each new leader or link begins with a whole window, whatever still waits for the follower's disk. So one that is swamped drops
    /// further records, and does not answer the batches behind them: the leader would only send them again.
    pub(super) fn shed(&mut self, now: Instant, leader: EntityId, mut frame: Frame) -> Option<Frame> {
        if let (Phase::Keeping(replica, _), Say::Batch { before, runs, .. }) =
            (&mut self.phase, &mut frame.say)
            && let Some(other) = self.others.get_mut(&leader)
            && frame.term == replica.term()
        {
            if other.dropped == Some(frame.term) && !replica.has(*before) {
                replica.heed(now, leader, frame.term, &mut self.out);
                return None;
            }
            if self.disk.is_swamped() && *before == replica.last() && !runs.is_empty() {
                runs.clear();
                other.dropped = Some(frame.term);
            }
        }
        Some(frame)
    }

    /// Has the leader go on behind the records of this copy, once its disk has written most of them.
    pub(super) fn ask_for_dropped(&mut self) {
        let Phase::Keeping(replica, _) = &self.phase else { return };
        for (node, other) in &mut self.others {
            if other.dropped.take_if(|_| self.disk.has_room(0)) == Some(replica.term()) {
                replica.say(*node, Say::Fork { ends: replica.kept.outline.ends() }, &mut self.out);
            }
        }
    }

    /// A page for a follower.
    pub(super) fn have_read(&mut self, link: u64, page: Page) {
        let Some(Other { feed, .. }) = self.others.values_mut().find(|other| other.link == link) else {
            return;
        };
        let whole = page.parts.unwrap_or_default().into_iter().map_while(|part| match part {
            Part::Records { first, run } => Some((first, run)),
            Part::Lost { .. } => None,
        });
        (feed.ahead, feed.cursor, feed.is_reading) = (Runs(whole.collect()), Some(page.next), false);
    }

    /// What a follower gets for the first ones of these records, which nobody has.
    pub(super) fn hole(&self, lost: Range<u64>) -> Option<Run> {
        let Phase::Keeping(replica, _) = &self.phase else { return None };
        let (outline, settled) = (&replica.kept.outline, replica.kept.settled.clone());
        let first = outline.at(lost.start).filter(|_| !lost.is_empty())?;
        let last = (lost.end.min(lost.start + u64::from(MAX_RUN)) - 1).min(outline.end_at(lost.start));
        let visible = if last <= self.disk.summary.applied { self.disk.visible_at(last) } else { last };
        Some(Hole { visible, settled }.run(replica.log, first, last))
    }
}
