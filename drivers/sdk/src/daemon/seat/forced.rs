//! What a seat does about a force: it takes its daemon back, gives way, or shows others that they have to.

use net_proto::handover::{Answer, Chain, Failure, Standing, Title, reign};

use super::Seat;
use crate::daemon::{Daemon, DaemonError, Result, herald};

impl<D: Daemon> Seat<D> {
    /// Answers a node that shows a force. `Err`: the seat is over.
    pub(super) async fn forced(&mut self, chain: Chain) -> Result<Answer> {
        let (me, force, before) = (self.me(), chain.deed(), self.task.shared.title());
        // Whatever may fail does so before the hand-over hears of it.
        let comes_back = self.handover.clone().handle_force(me, force).is_none();
        if comes_back && let Err(why) = self.restage(chain.clone()).await {
            self.task.sources.clear();
            return Ok(Answer::Refused(why));
        }
        self.shown = Some(Box::new(chain));
        let answer = self.handover.handle_force(me, force);
        self.drive().await?;
        self.shown = None;
        if comes_back {
            self.tell(Err(DaemonError::Move { to: before.chain.deed().owner, why: Failure::Overruled }));
            // After a restart its room was not counted.
            if let Some(kind) = self.task.mesh.inner.daemons.kind(D::kind()) {
                let id = self.task.shared.id;
                kind.change(|guests| {
                    if guests.seats.contains_key(&id) {
                        guests.room.keep(id, &before.terms);
                    }
                });
            }
        }
        Ok(answer.unwrap_or(Answer::Live))
    }

    /// Gives way if a chain proves that this node has given the daemon away already. `Err`: the seat is over.
    pub(super) async fn outrun(&mut self, later: Box<Chain>) -> Result<()> {
        if later.outruns(&self.task.shared.title().chain.deed()) {
            self.handover.handle_outrun(later.deed());
            self.shown = Some(later);
            self.drive().await?;
            self.shown = None;
        }
        Ok(())
    }

    /// The same for a chain by which the daemon is given back to this node. Whether this copy has given way: then its seat is over, and
    /// the giver asks again.
    pub(super) async fn returns(&mut self, later: &Chain) -> Result<bool> {
        let own = self.task.shared.title().chain.clone();
        if self.handover.is_away() || !later.outruns(&own.deed()) {
            return Ok(false);
        }
        self.handover.handle_return(own.deed(), later.deed());
        self.shown = Some(Box::new(own));
        self.drive().await?;
        Ok(self.shown.take().is_none())
    }

    /// Another node has the daemon by the chain that was shown. What this copy has not committed counts for nothing.
    pub(super) async fn give_way(&mut self) -> Result<()> {
        let chain = *self.shown.take().ok_or(DaemonError::Ended)?;
        let (owner, terms) = (chain.deed().owner, self.task.shared.title().terms.clone());
        if self.stay.is_some() {
            tracing::warn!(daemon = %self.task.shared.name, %owner, "a daemon ends here: it has another owner, by a force or by a move that this node has forgotten");
        }
        self.entitle(Title { chain, terms, standing: Standing::Gone }, None).await?;
        self.is_freezing = false;
        self.leave(owner);
        // They hear that their calls may have run.
        self.task.shared.state().callers.clear();
        self.forget();
        Ok(())
    }

    /// Has the node show others the force in the title, if there is one.
    pub(super) fn proclaim(&self) {
        if reign(self.task.shared.title().chain.deed().epoch) > 0 {
            herald::rouse(&self.task.mesh);
        }
    }
}
