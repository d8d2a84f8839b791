//! Nodes that stand still, as processes that are stopped: nothing of them runs, and what arrives fills their sockets.

use net_shell::runtime::UdpOptions;

use super::*;
use crate::exec::room;

impl World {
    /// A node or a machine stands still until as many calls of [`World::resume`] came.
    pub fn pause(&mut self, place: u32) {
        self.pauses += 1;
        self.places[place as usize].pauses += 1;
        self.exec.pause(place);
    }

    /// It goes on: with what it had to do, and with what waits in its sockets.
    pub fn resume(&mut self, place: u32) {
        self.end_pause(place);
        // Tasks run after events, and there may be no other.
        if self.places[place as usize].machine {
            self.push(self.now, place, Kind::Tasks);
        }
    }

    /// The same within an event.
    pub(super) fn end_pause(&mut self, place: u32) {
        let p = &mut self.places[place as usize];
        if p.pauses == 0 {
            return;
        }
        p.pauses -= 1;
        self.pauses -= 1;
        self.exec.resume(place);
        let p = &mut self.places[place as usize];
        if p.pauses > 0 || p.machine {
            return;
        }
        p.held_bytes = 0;
        for Entry { kind, .. } in std::mem::take(&mut p.held) {
            match kind {
                // It is armed again below.
                Kind::Wake => self.places[place as usize].armed = None,
                Kind::AppTimer => {
                    self.places[place as usize].app_timer = Some(self.now);
                    self.push(self.now, place, kind);
                }
                _ => self.push(self.now, place, kind),
            }
        }
        self.settle(place);
    }

    /// The tasks of a machine that have this name do not run, as when their thread is blocked; the others go on, and fill their queues.
    /// `None` ends that.
    pub fn starve(&mut self, host: u32, name: Option<&'static str>) {
        self.exec.starve(host, name);
        self.push(self.now, host, Kind::Tasks);
    }

    /// Half of the times that a task with this name is woken by another one of its machine, it runs before that goes on, as on a second
    /// thread; not if that is a node's driver. Nobody else may wake it while holding a lock that it takes: the run would hang.
    pub(crate) fn preempt(&mut self, name: &'static str) {
        self.exec.preempt(name);
    }

    /// Keeps what a node that stands still cannot do now.
    pub(super) fn holds(&mut self, entry: Entry) -> bool {
        let p = &self.places[entry.place as usize];
        // The kernel of a machine goes on; its executor knows that tasks do not.
        if p.pauses == 0 || p.machine {
            return false;
        }
        if let Kind::Packet(slot) = entry.kind {
            let Some(packet) = self.packets.get(slot) else { return false };
            if self.link_of(packet.way, packet.hop).is_some() {
                return false;
            }
            let full = p.held_bytes + room(packet.data.len()) > UdpOptions::default().recv_buffer;
            let len = packet.data.len();
            if full || p.node.is_none() {
                let packet = self.packets.take(slot);
                self.stats.nowhere += 1;
                self.recycle(packet.data);
                return true;
            }
            self.places[entry.place as usize].held_bytes += room(len);
        }
        self.places[entry.place as usize].held.push(entry);
        true
    }

    /// A node that stood still ended: its socket is gone, with what was in it.
    pub(super) fn forget_held(&mut self, place: u32) {
        if self.places[place as usize].held.is_empty() {
            return;
        }
        let held = std::mem::take(&mut self.places[place as usize].held);
        self.places[place as usize].held_bytes = 0;
        for entry in held {
            match entry.kind {
                Kind::Packet(slot) => {
                    let packet = self.packets.take(slot);
                    self.recycle(packet.data);
                }
                _ => self.places[place as usize].held.push(entry),
            }
        }
    }
}
