//! A daemon with a standby, as an application on top of a log.

use net_sdk::daemon::{Cx, Daemon, DaemonError, Event};
use serde::{Deserialize, Serialize};

use super::crew::{Crew, Outcome, SPARE, WATCH};

/// Answers a call with how often it was told something.
#[derive(Default, Serialize, Deserialize)]
struct Listener(u64);

impl Daemon for Listener {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::Told(_) => self.0 += 1,
            Event::Called { .. } => cx.answer(&self.0),
            _ => {}
        }
    }
}

/// All members tell it something at once. Each has seen room for that, and together it is more than may wait.
pub(super) fn crowded(crew: &mut Crew) -> Outcome {
    const NODES: [u32; 7] = [1, 2, 3, SPARE, 5, 6, 7];
    let (voters, mut calls, mut members) = (crew.case([3, 5]), Vec::new(), Vec::new());
    for node in NODES {
        let spawning = crew.mesh(node)?.host::<Listener>("listener").serves().standby(voters);
        calls.push(crew.begins(node, spawning.spawn()));
    }
    for call in &calls {
        members.push(crew.succeeds("standby: a node joins", call)?);
    }
    crew.world.run_for(WATCH)?;
    let mut calls = Vec::new();
    for (node, member) in NODES.into_iter().zip(members.clone()) {
        calls.push(crew.begins(node, async move { member.tell_bytes(vec![7_u8; 1_000_000]).await }));
    }
    calls.iter().try_for_each(|call| crew.succeeds("standby: it is told", call))?;
    let member = members[0].clone();
    let told: Result<u64, DaemonError> =
        crew.on(1, "standby: it answers", async move { member.call(&()).await })?;
    crew.equal("once: a daemon deals with all that it was told", told.ok(), Some(NODES.len() as u64))
}
