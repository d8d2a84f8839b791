//! Shows a node that tasks run to the checkers.

use std::sync::Arc;

use net_proto::node::{Command, Event, Node, Taken};
use net_proto::session::Peer;
use net_proto::stream::StreamId;
use net_shell::runtime::Watcher;

use super::{Exec, Unseen};
use crate::seen::Seen;
use crate::stage::{show, worked};

/// Looks on at one node.
pub(crate) struct Onlooker {
    exec: Arc<Exec>,
    host: u32,
    /// How often the machine had lost its power.
    crashes: u32,
    node: u32,
    turns: u64,
}

impl Onlooker {
    pub(crate) const fn new(exec: Arc<Exec>, host: u32, crashes: u32, node: u32) -> Self {
        Self { exec, host, crashes, node, turns: 0 }
    }
}

impl Watcher for Onlooker {
    fn started(&mut self, node: &Node) {
        let life = self.exec.node_started(self.host, self.node);
        show(&Seen::Started { node: self.node, life, entity: node.me() });
        for (Unseen { id, from, dst }, src, data) in self.exec.take_unseen(self.host, self.node) {
            show(&Seen::Arrived { node: self.node, id, from, src, dst, data: &data });
        }
    }

    fn command(&mut self, command: &Command) {
        show(&Seen::Command { node: self.node, command });
    }

    fn event(&mut self, event: &Event) {
        show(&Seen::Event { node: self.node, event });
        if let Event::Connected { path, .. } | Event::PathChanged { path, .. } = event
            && let Some(addr) = path.udp_addr()
        {
            self.exec.note_path(self.node, addr);
        }
    }

    fn taken(&mut self, peer: Peer, stream: StreamId, taken: &Taken) {
        show(&Seen::Taken { node: self.node, peer, stream, taken });
    }

    fn worked(&mut self, machine: &Node) {
        self.turns += 1;
        worked(self.node, self.turns, machine);
    }
}

impl Drop for Onlooker {
    fn drop(&mut self) {
        // After a crash the world knows already, and a successor may run.
        self.exec.node_ended(self.host, self.crashes, self.node);
    }
}
