//! Members that keep everything pass on no snapshots by themselves. If only they compute a fold, a member that trims asks them for each one.

use std::convert::Infallible;
use std::time::Duration;

use net_proto::replica::Saved;

use super::operator::{Order, ask_all};
use crate::log::LogError;
use crate::log::shelf::Shelf;
use crate::{Mesh, rt};

/// Between two rounds for one snapshot: at first, and at most.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// Has each snapshot replaced that keeps this copy from trimming, until the log ends.
pub(super) async fn renew(mesh: Mesh, shelf: Shelf) -> Result<Infallible, LogError> {
    let mut outdated = None;
    loop {
        let next = shelf.group.outdated(outdated.as_ref());
        outdated = match &outdated {
            Some(saved) => {
                let Ok(next) = rt::first(next, Box::pin(order(&mesh, &shelf, saved))).await;
                next?
            }
            None => next.await?,
        };
    }
}

async fn order(mesh: &Mesh, shelf: &Shelf, saved: &Saved) -> Infallible {
    let (fold, mut pause) = (&saved.name, PAUSES.0);
    // One that has half of the records will do: so it serves all members that ask at about the same time.
    let position = shelf.group.status().committed.midpoint(saved.covers()).max(saved.covers() + 1);
    loop {
        let comes = shelf.passes_on(fold)
            || ask_all(mesh, shelf, &Order::Passes(fold.clone())).await.iter().any(|(_, does)| *does);
        if !comes {
            ask_all(mesh, shelf, &Order::Newer(fold.clone(), position)).await;
        }
        rt::sleep(pause).await;
        pause = PAUSES.1.min(pause * 2);
    }
}
