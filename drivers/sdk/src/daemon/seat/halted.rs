//! What a seat does with a daemon that is somebody else's: it stands still while that one lacks a right that it uses.

use std::sync::Arc;

use super::Seat;
use crate::daemon::loan::Loan;
use crate::daemon::shared::{Mail, Shared};
use crate::daemon::{Daemon, DaemonError, Result};
use crate::rt;

/// Asks for the rights of the daemon's patron, until it is dropped.
pub(super) struct Watch {
    task: rt::Task<()>,
    /// The seat has acted on a no.
    pub(super) is_halted: bool,
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Tells the seat, and who waits for the daemon, of an answer. `Err`: the node has ended.
fn note(shared: &Shared, answer: Result<()>) -> Result<()> {
    let halt = match answer {
        Ok(()) => None,
        Err(DaemonError::Halted(halt)) => Some(Box::new(halt)),
        Err(why) => return Err(why),
    };
    let before = std::mem::replace(&mut shared.state().halt, halt.clone());
    if before != halt {
        if let Some(why) = halt {
            tracing::warn!(daemon = %shared.name, %why, "a daemon is halted");
        }
        shared.ring();
        shared.wake();
    }
    Ok(())
}

/// Ends a daemon that is halted. Who stops it hears if it has not dealt with what it was told.
fn give_up(shared: &Shared) -> DaemonError {
    let mut state = shared.state();
    let is_undone = state.has_told();
    if is_undone && let Err(why) = state.halted() {
        state.end = Some(Box::new(why));
    }
    DaemonError::Ended
}

impl<D: Daemon> Seat<D> {
    /// Before the first step of a stay: asks whether the daemon may run, and again whenever the answer ends.
    pub(super) async fn vouch(&mut self) -> Result<()> {
        let (shared, title) = (self.task.shared.clone(), self.task.shared.title());
        let Some(mut loan) = Loan::new(&self.task.mesh, title.chain.name(), &title.terms) else {
            return note(&shared, Ok(()));
        };
        let answer = Box::pin(loan.ask()).await;
        let is_halted = answer.is_err();
        note(&shared, answer)?;
        let task = rt::spawn(Box::pin(async move {
            loop {
                if let Some(grants) = loan.renewed() {
                    shared.post(Mail::Grants(grants));
                }
                loan.doubted().await;
                // In a box: the task of an idle daemon is to be small.
                let answer = Box::pin(loan.ask()).await;
                if note(&shared, answer).is_err() {
                    return;
                }
            }
        }));
        self.watch = Some(Box::new(Watch { task, is_halted }));
        if is_halted {
            self.shut();
        }
        Ok(())
    }

    /// Writes newer grants into its terms: the patron may be away at the next restart, or move. `Err`: it is over.
    pub(super) async fn keep_grants(&mut self, grants: Vec<Vec<u8>>) -> Result<()> {
        // It may have left meanwhile.
        if self.watch.is_none() {
            return Ok(());
        }
        let mut title = Arc::unwrap_or_clone(self.task.shared.title());
        title.terms.grants = grants;
        self.entitle(title, None).await
    }

    /// Whether the daemon is halted, or is to be: then [`Self::heed`] takes the place of its work.
    pub(super) fn is_halted(&self) -> bool {
        self.watch.as_ref().is_some_and(|watch| watch.is_halted || self.task.shared.state().halt.is_some())
    }

    /// Halts the daemon and waits for a ring, or lets it go on. Its cell stays as it is. `Err`: it is over.
    pub(super) async fn heed(&mut self) -> Result<()> {
        let (shared, title) = (self.task.shared.clone(), self.task.shared.title());
        let is_halted = shared.state().halt.is_some();
        let was_halted =
            self.watch.as_mut().is_some_and(|it| std::mem::replace(&mut it.is_halted, is_halted));
        if self.task.wanted.is_closed() {
            // If it may, it deals with what it was told first.
            return if is_halted { Err(give_up(&shared)) } else { Ok(()) };
        }
        if !is_halted {
            if was_halted {
                self.task.stir();
                let image = shared.state().cell.image().clone();
                self.task.subscribe(&title.terms, &image).await?;
                self.task.serve(&title.terms).await?;
                self.open_up();
            }
            return Ok(());
        }
        self.handover.handle_cancel();
        self.drive().await?;
        if !was_halted {
            self.shut();
        }
        self.task.wanted.rung().await;
        Ok(())
    }

    /// It reads nothing, takes no calls, and says no tags. No other service can take its name.
    fn shut(&mut self) {
        self.task.stir();
        self.task.sources.clear();
        self.task.shared.state().refused = None;
        self.task.served.iter().for_each(|served| served.offer(false));
        self.withdraw_tags();
    }
}
