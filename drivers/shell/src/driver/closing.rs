//! The end of a node: nothing is admitted any more, what was admitted is sent, peers hear a goodbye, and the
//! books are closed.

use net_proto::lane::Plane;
use net_proto::node::{Command, DownReason, Lost, Step};
use net_proto::session::Peer;
use net_proto::stream::StreamId;
use net_proto::time::{Duration, Instant};

use super::{Driver, add};
use crate::hub::{Drained, Reply};
use crate::ports::SendError;

/// How long goodbyes may take once streams are drained.
const GOODBYE: Duration = Duration::from_millis(500);

pub(super) struct Closing {
    /// Streams are drained until then.
    until: Instant,
    /// Goodbyes were sent; the task ends at the latest then.
    goodbye: Option<Instant>,
    /// The last peer is gone.
    done: bool,
    /// The node was told to wait for no answer any more.
    halted: bool,
    replies: Vec<Reply<Drained>>,
}

impl Closing {
    pub(super) const fn drained(&mut self) {
        self.done = true;
    }

    /// When it goes on at the latest.
    pub(super) fn next(&self) -> Instant {
        self.goodbye.unwrap_or(self.until)
    }
}

impl<P: Plane> Driver<P> {
    pub(super) fn shutdown(&mut self, now: Instant, limit: Duration, reply: Option<Reply<Drained>>) {
        if let Some(closing) = &mut self.closing {
            closing.replies.extend(reply);
            closing.until = closing.until.min(now + limit);
            return;
        }
        let replies = reply.into_iter().collect();
        self.closing =
            Some(Closing { until: now + limit, goodbye: None, done: false, halted: false, replies });
        self.hub.refuse();
        self.feeding.port().refuse();
        // Whoever waits for these learns that the node ends, because its answer is dropped.
        self.opens.clear();
        for id in std::mem::take(&mut self.dials).into_keys() {
            self.core.command(now, Command::CancelDial { id });
        }
        self.core.host.mark_lanes(now);
        self.core.note(now, Step::Mark);
        let streams: Vec<_> =
            self.streams.iter().filter(|entry| !entry.over).map(|entry| entry.shared.clone()).collect();
        for stream in streams {
            stream.tx.close(SendError::Disconnected(DownReason::Shutdown));
            self.collect_port(now, &stream);
            self.start_flush(now, &stream, false, None);
        }
    }

    /// Moves a shutdown on. True when it is over.
    pub(super) fn closed(&mut self, now: Instant) -> bool {
        let Some(closing) = &mut self.closing else { return false };
        match closing.goodbye {
            None if self.flushes.is_empty() && !self.core.host.lanes_pending() || now >= closing.until => {
                closing.goodbye = Some(now + GOODBYE);
                self.core.command(now, Command::Shutdown);
                // The goodbyes leave in the next turn.
                self.more = true;
                false
            }
            Some(latest) if now >= latest && !closing.done && !closing.halted => {
                // The node ends the rest itself, in one more turn: so its planes and its record have that end, too.
                closing.halted = true;
                self.core.command(now, Command::Halt);
                self.more = true;
                false
            }
            Some(latest) if closing.done || now >= latest => {
                // `Drained` comes with the last goodbye still to be sent.
                !self.more && !self.output.blocked() || now >= latest
            }
            _ => false,
        }
    }

    /// What became of every message that a port admitted or a plane committed, once all ports are closed
    /// and collected.
    fn ledger(&self) -> Drained {
        let node = self.core.host.node().ledger();
        let admitted = self.admitted + self.core.host.committed();
        let mut lost = self.lost;
        for part in [node.queued, node.reset, node.stopped, node.closed] {
            add(&mut lost, part.into());
        }
        let flushed = node.delivered.messages;
        if flushed + lost.messages != admitted {
            tracing::error!(admitted, flushed, lost = lost.messages, "the ledger does not balance");
        }
        Drained { flushed, lost }
    }

    /// What a living association did not deliver yet, or lost, and the streams that it was on.
    fn undelivered(&self, peer: Peer) -> (Lost, Vec<StreamId>) {
        let (mut sum, mut cut) = (Lost::default(), Vec::new());
        for (id, stats) in self.core.host.node().streams(peer) {
            add(&mut sum, stats.queued.into());
            add(&mut sum, stats.lost.into());
            cut.extend((stats.queued.messages + stats.lost.messages > 0).then_some(id));
        }
        (sum, cut)
    }

    /// Ends everything that somebody may wait for, and answers the shutdown.
    pub(super) fn abandon(&mut self) {
        let mut peers: Vec<Peer> = self.peers.keys().copied().collect();
        peers.sort_unstable();
        let now = self.started;
        for peer in peers {
            let (lost, cut) = self.undelivered(peer);
            self.disconnected(now, peer, DownReason::Shutdown, lost, &cut);
        }
        // Before the answer: its caller may start again on the same addresses and directory.
        self.receivers.clear();
        self.output.close();
        self.storage = None;
        self.core.recorder = None;
        self.core.qlog = None;
        let drained = self.ledger();
        for reply in self.closing.take().into_iter().flat_map(|closing| closing.replies) {
            let _ = reply.try_send(drained);
        }
    }
}
