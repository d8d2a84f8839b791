//! What a seat does to pass its daemon on.

use std::sync::Arc;
use std::time::Duration;

use net_proto::daemon::Image;
use net_proto::handover::{
    Answer, Deed, Failure, Offer, Progress, Question, Refusal, Request, Standing, Title,
};
use net_proto::identity::EntityId;

use super::Seat;
use crate::daemon::courier::{self, Courier, SOON};
use crate::daemon::shared::{Gate, Mail, Mover, no_cell};
use crate::daemon::survey::{has_gone_on, heir, survey};
use crate::daemon::{Daemon, DaemonError, Result};
use crate::rt;

/// For so long a move looks for a moment at which nothing waits for the daemon, to begin its pause then.
const LULL: Duration = Duration::from_millis(5);

impl<D: Daemon> Seat<D> {
    pub(super) fn begin_move(&mut self, to: EntityId, mover: Mover) {
        let may_grow = self.task.shared.title().chain.may_grow();
        let gate = self.task.shared.state().gate;
        let halt = self.task.shared.state().halted();
        let over = match gate {
            Gate::Moved(to) => Err(DaemonError::Moved { to }),
            _ if halt.is_err() => halt.map(|()| Progress::Complete),
            _ if self.task.wanted.is_closed() => Err(DaemonError::Ended),
            _ if mover.wanted.is_closed() => Err(DaemonError::Move { to, why: Failure::Cancelled }),
            _ if to == self.me() && self.mover.is_none() => Ok(Progress::Complete),
            _ if !may_grow => Err(DaemonError::Move { to, why: Failure::Worn }),
            _ => match self.handover.handle_move(to) {
                Err(why) => Err(DaemonError::Move { to, why }),
                Ok(()) => {
                    self.courier = Some(Courier::new(mover.tells.clone()));
                    self.mover = Some(Box::new(mover));
                    return;
                }
            },
        };
        _ = mover.tells.try_send(over);
    }

    /// Takes the place of who began a move that is committed, if that one waits no longer.
    pub(super) fn follow(&mut self, mover: Mover) {
        if self.handover.is_given() && self.mover.as_ref().is_none_or(|it| it.wanted.is_closed()) {
            self.mover = Some(Box::new(mover));
        }
    }

    /// Tells who waits for the move how far it is.
    pub(super) fn tell(&mut self, news: Result<Progress>) {
        let is_over = matches!(news, Ok(Progress::Complete) | Err(_));
        if let Some(mover) = &self.mover {
            _ = mover.tells.try_send(news);
        }
        if is_over {
            self.mover = None;
            // A move that is lost goes on.
            if !self.handover.is_given() {
                self.courier = None;
            }
        }
    }

    /// Asks in a task of its own, while the daemon runs on.
    pub(super) fn ask(&mut self, to: EntityId, attempt: u64, question: Question) {
        let (mesh, shared, courier) =
            (self.task.mesh.clone(), self.task.shared.clone(), self.courier.get_or_insert_default().clone());
        let (Title { chain, mut terms, .. }, frozen, image) = {
            let state = shared.state();
            (Arc::unwrap_or_clone(state.title.get()), state.frozen.clone(), state.cell.image().clone())
        };
        // The target subscribes behind the first image. So it hears at once of a channel that has begun anew since events of it came here.
        let is_early = question == Question::Image && frozen.is_none();
        let image = is_early.then(|| self.task.put_off()).flatten().unwrap_or(image);
        if question != Question::Image {
            terms.sign(&mesh.mesh_id(), shared.id, &mesh.inner.daemons.identity);
        }
        let (deed, is_awaited) = (chain.deed(), self.mover.is_some());
        let errand = async move {
            // Else a directory that was restored would begin a second chain.
            if question == Question::Offer && mesh.inner.daemons.herald.doubts(&shared.id, deed.epoch) {
                let words = survey(&mesh, shared.id, None).await;
                if let Some(later) = heir(&words, &deed) {
                    shared.post(if later.deed().owner == mesh.id() {
                        // The nodes that it has passed would not take it, nor callers believe its next host.
                        Mail::Answered(to, attempt, Box::new(Err(Refusal::NotOwner.into())))
                    } else {
                        Mail::Outrun(Box::new(later))
                    });
                    return;
                }
            }
            let offer = Offer { attempt, chain, terms };
            let answer = match (question, frozen) {
                (Question::Offer, _) => courier::offer(&mesh, to, offer).await,
                (Question::Own, _) => {
                    let answer = courier.ask(&mesh, to, &Request::Own(offer)).await;
                    // It may have passed the daemon on before it forgot, or went. Nobody is told that it is lost before the others were asked.
                    let is_lost = is_awaited && answer == Ok(Answer::Refused(Refusal::Forgotten));
                    let is_in_vain = match &answer {
                        Ok(Answer::Refused(why)) => *why != Refusal::Overruled,
                        answer => answer.is_err(),
                    };
                    // A target that asks for the image again has restarted, perhaps from a backup that does not know that it had it.
                    let is_back = matches!(answer, Ok(Answer::Take { .. }));
                    let asks = is_lost || is_back || (is_in_vain && courier.is_overdue(shared.runtime.now()));
                    if asks && has_gone_on(&survey(&mesh, shared.id, None).await, &deed) {
                        Ok(Answer::Live)
                    } else {
                        answer
                    }
                }
                (Question::Image, Some(blob)) => courier.carry(&mesh, (to, attempt), shared.id, &blob).await,
                (Question::Image, None) => match shared.blob(portable(&image)).await {
                    Ok(blob) => courier.carry(&mesh, (to, attempt), shared.id, &blob).await,
                    Err(_) => Err(Failure::Unreachable),
                },
            };
            shared.post(Mail::Answered(to, attempt, Box::new(answer)));
        };
        self.errand.replace(rt::spawn(Box::pin(errand))).iter().for_each(rt::Task::abort);
    }

    /// The target has answered. `Err`: the seat is over.
    pub(super) async fn answered(&mut self, from: EntityId, attempt: u64, answer: Answer) -> Result<()> {
        if matches!(answer, Answer::Ready(_)) && self.handover.may_run() {
            self.catch_up().await?;
        }
        if let Answer::Refused(why) = &answer
            && self.handover.is_given()
            && !matches!(why, Refusal::Busy | Refusal::Overruled)
        {
            tracing::warn!(daemon = %self.task.shared.name, owner = %from, %why, "a daemon waits for its new owner");
        }
        let (now, was_given) = (self.task.shared.runtime.now(), self.handover.is_given());
        // Under this lock: a stop comes before the commit, or knows of it.
        let mut state = self.task.shared.state();
        if self.task.wanted.is_closed() {
            self.handover.handle_cancel();
        }
        self.handover.handle_answer(now, from, attempt, answer);
        state.is_giving = self.handover.is_given() && !was_given;
        Ok(())
    }

    /// Has the daemon deal with what waits while it still lets events in: else that step and its commit are part of the pause. To the
    /// hand-over this is an answer that comes a little later.
    async fn catch_up(&mut self) -> Result<()> {
        let until = self.task.shared.runtime.now() + LULL;
        while self.task.shared.runtime.now() < until && !self.is_halted() && !self.task.wanted.is_closed() {
            if !self.task.work().await? {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn cancel(&mut self, to: EntityId, attempt: u64) {
        self.errand.take().iter().for_each(rt::Task::abort);
        let (mesh, daemon) = (self.task.mesh.clone(), self.task.shared.id);
        drop(rt::spawn(
            async move { courier::ask(&mesh, to, &Request::Cancel { daemon, attempt }, SOON).await },
        ));
    }

    pub(super) fn freeze(&mut self) -> Result<()> {
        // A publisher may have closed its channel since this node got these.
        self.task.gather()?;
        (self.is_freezing, self.task.is_paused) = (true, true);
        self.task.shared.set_gate(Gate::Closed);
        Ok(())
    }

    /// The daemon stands still.
    pub(super) async fn frozen(&mut self) -> Result<()> {
        let shared = &self.task.shared;
        let would_lose = {
            let state = shared.state();
            // One that is held has to get to its new settings, with which it reads again what publishers keep, and hears of the rest.
            let would_stay = if state.cell.is_held() { state.has_told() } else { state.undone() > 0 };
            would_stay && !state.may_lose
        };
        if would_lose {
            self.handover.handle_stalled();
            return Ok(());
        }
        let image = self.task.put_off().unwrap_or_else(|| shared.state().cell.image().clone());
        let blob = shared.blob(shared.dated(portable(&image))).await?;
        self.is_freezing = false;
        self.handover.handle_frozen(shared.runtime.now(), blob.list.id());
        shared.state().frozen = Some(Arc::new(blob));
        Ok(())
    }

    pub(super) fn thaw(&mut self) {
        let shared = &self.task.shared;
        self.is_freezing = false;
        shared.state().frozen = None;
        // Without commits to a disk nothing keeps them up to date.
        if self.task.store.is_none() {
            shared.state().cuts = None;
        }
        if !self.is_passing() {
            self.task.is_paused = false;
            shared.state().cell.thaw(shared.now());
            shared.set_gate(Gate::Open);
        }
    }

    /// The commit of a move.
    pub(super) async fn give(&mut self, deed: Deed) -> Result<()> {
        let (mesh, shared) = (self.task.mesh.clone(), self.task.shared.clone());
        let (title, frozen) = (shared.title(), shared.state().frozen.clone());
        let chain = title.chain.give(&mesh.mesh_id(), &mesh.inner.daemons.identity, shared.wall(), deed);
        let given = Title { chain, terms: title.terms.clone(), standing: Standing::Given };
        self.task.leave_undone();
        // As after a restart, its host finishes the move and does not leave before, whatever becomes of the handle.
        if self.task.store.is_some() {
            self.lodge();
        }
        self.entitle(given, frozen.as_deref()).await?;
        self.handover.handle_stored();
        self.leave(deed.owner);
        Ok(())
    }

    /// The daemon belongs to this other node, and is not here any more.
    pub(super) fn leave(&mut self, owner: EntityId) {
        self.withdraw_tags();
        {
            let mut state = self.task.shared.state();
            (state.cell, state.cuts, state.is_stalled) = (no_cell(), None, false);
            (state.may_lose, state.is_passing, state.is_giving) = (false, false, false);
        }
        self.task.shared.set_gate(Gate::Moved(owner));
        self.task.end_stay();
        (self.watch, self.stay) = (None, None);
    }

    /// The new owner has run it.
    pub(super) async fn release(&mut self) -> Result<()> {
        self.errand.take().iter().for_each(rt::Task::abort);
        let gone = Title { standing: Standing::Gone, ..(*self.task.shared.title()).clone() };
        // A restart is not to open channels that are not open now. Before the title, so that it is durable with that.
        if self.task.channels() == 0 {
            self.task.store.iter().for_each(|store| store.end_lingering(&gone));
        }
        self.entitle(gone, None).await?;
        self.forget();
        Ok(())
    }

    /// The host of its kind keeps this seat, if there is one.
    fn lodge(&self) {
        let (roster, id) = (&self.task.mesh.inner.daemons, self.task.shared.id);
        if let Some(kind) = roster.kind(D::kind())
            && let Some(seat) = roster.find(id)
        {
            kind.guests().seats.insert(id, seat);
        }
    }

    /// Nothing is kept for the daemon any more.
    pub(super) fn forget(&mut self) {
        self.proclaim();
        self.left = Some(self.task.shared.runtime.now());
        self.vacate();
        // Its channels stay open without a handle, also if it was spawned here.
        if self.task.channels() > 0 {
            self.lodge();
        }
        let mut state = self.task.shared.state();
        (state.frozen, state.is_away) = (None, self.handover.is_away());
    }
}

/// An image as it goes to another node. What the daemon said here is kept here, and is not said again there.
fn portable(image: &Image) -> Arc<Image> {
    Arc::new(Image { outbox: Default::default(), ..image.clone() })
}
