//! What a task gives to another thread, such as the bytes of a snapshot to compute.

use std::future::poll_fn;

use net_proto::time::Duration;
use net_shell::runtime::Runtime;

use super::{Exec, HostRuntime, Work};
use crate::keyed::{Domain, chance, draw, mix};

/// Of a million pieces of work so many take time, where that is asked for. The others are done before the next task runs.
const SLOW: u32 = 500_000;

impl Exec {
    pub(crate) fn make_work_slow(&self) {
        self.state().has_slow_work = true;
    }
}

impl HostRuntime {
    /// It is done between two polls: the caller may hold locks that it takes.
    pub(super) fn begin_work(&self, work: Work) {
        let mut state = self.exec.state();
        let host = state.host(self.host);
        host.works += 1;
        let drawn = draw(self.exec.seed, Domain::Work, self.host.into(), host.works);
        if !state.has_slow_work || !chance(drawn, SLOW) {
            return state.works.push_back(work);
        }
        drop(state);
        let due = self.now() + Duration::from_nanos(crate::disk::time(mix(drawn)));
        let (exec, mut timer) = (self.exec.clone(), self.timer());
        let wait = async move {
            poll_fn(|cx| timer.poll(cx, Some(due))).await;
            exec.state().works.push_back(work);
        };
        self.exec.spawn(self.host, "blocking work", Box::pin(wait));
    }
}
