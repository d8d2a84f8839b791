//! A node that subscribes, and guards by itself whose offers it takes, does not see the channels that it keeps out. So it says that it is
//! such a node, and publishers ask it. `docs/protocol/authority.md` has the bytes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use net_proto::authority::{Right, covers};
use net_proto::mesh::index::{Predicate, caps};
use net_proto::mesh::{Command, MeshPlane, UNASKED};
use net_proto::pred;

use crate::offers::Sight;
use crate::port::Port;

/// The service by which a publisher asks.
pub(crate) const SERVICE: &str = "net/refuses";
/// What such a node says, and the part of it that does.
const TAG: &str = "chan_guard";

/// Who says it.
pub(crate) fn nodes() -> Predicate {
    pred!(chan_guard)
}

/// What this node subscribes to.
#[derive(Debug)]
pub(crate) struct Wary {
    port: Port<MeshPlane>,
    sight: Arc<Sight>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Names and patterns, and how many subscriptions want each.
    wanted: BTreeMap<String, usize>,
    is_said: bool,
}

/// A subscription counts until this is dropped.
#[derive(Debug)]
pub(crate) struct Wanting(Arc<Wary>, String);

impl Wary {
    pub(crate) fn new(port: Port<MeshPlane>, sight: &Arc<Sight>) -> Arc<Self> {
        Arc::new(Self { port, sight: sight.clone(), state: Mutex::default() })
    }

    /// A subscription begins.
    pub(crate) fn want(self: &Arc<Self>, names: &str) -> Wanting {
        *self.state().wanted.entry(names.into()).or_default() += 1;
        self.again();
        Wanting(self.clone(), names.into())
    }

    /// Whether a subscription wants any name of this channel.
    pub(crate) fn wants(&self, channel: &str) -> bool {
        self.state().wanted.keys().any(|names| covers(names, channel) || covers(channel, names))
    }

    /// Says the tag, or takes it back, after a guard or a subscription changed.
    pub(crate) fn again(&self) {
        let mut state = self.state();
        // A guard on any name may keep out a channel that has wanted ones, too.
        let is_wary = !state.wanted.is_empty() && !self.sight.is_open(Right::Host, "*");
        if std::mem::replace(&mut state.is_said, is_wary) != is_wary {
            let body = if is_wary { caps().tag(TAG).check().unwrap_or_default() } else { Vec::new() };
            self.port.tell(Command::Say { call: UNASKED, part: TAG.into(), body });
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Wanting {
    fn drop(&mut self) {
        let Self(wary, names) = &*self;
        let mut state = wary.state();
        match state.wanted.get_mut(names) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = state.wanted.remove(names),
        }
        drop(state);
        wary.again();
    }
}
