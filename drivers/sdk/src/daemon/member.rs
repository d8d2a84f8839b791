//! A standby daemon on one of its members, as those see it who want something of it: its handles, its callers, and operators.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use net_proto::authority::Right;
use net_proto::handover::{DaemonId, Failure, Refusal, Terms};
use net_proto::identity::EntityId;
use net_proto::replica::MemberStatus;
use net_proto::standby::{Call, Input, MAX_INPUT, Record};

use super::book::{Book, of_log};
use super::budget::Budget;
use super::hosted::verdicts;
use super::life::Life;
use super::plan::unguarded;
use super::shared::Shared;
use super::step::Answer;
use super::{About, DaemonError, Line, Result, Verdicts};
use crate::log::Status;
use crate::{Mesh, Refused, ReplicatedLog, rt};

/// How long a voter has to take over when it is asked to.
const TAKES_OVER: Duration = Duration::from_secs(10);
/// What an input counts beside its bytes.
pub(super) const AROUND: usize = 64;

/// The inputs that a member has on their way at a time, if it keeps so much of the log. The ledger has room for those of four members: what
/// it refuses is appended again. And they are far fewer than is kept: who falls behind that cannot know what became of its own.
pub(super) fn budget(keep: u64) -> Arc<Budget> {
    Arc::new(Budget::new((keep / 32).clamp(16 << 10, 512 << 10) as usize))
}

pub(super) struct Member {
    pub(super) mesh: Mesh,
    pub(super) id: DaemonId,
    pub(super) name: String,
    pub(super) kind: String,
    /// That of its code. The one in its terms is of whoever said or passed on those.
    pub(super) version: u8,
    /// The terms that it has adopted last; at first those with which it joins.
    pub(super) adopted: Mutex<Arc<Terms>>,
    /// Those that the program of this node has said last, if it has spawned the daemon.
    pub(super) said: Mutex<Option<Terms>>,
    /// How many are to vote.
    pub(super) voters: usize,
    /// Bytes of the log that it keeps.
    pub(super) keep: u64,
    /// Another member has asked for it, and not the program of this node.
    pub(super) is_recruit: bool,
    /// It was given no image to start from.
    pub(super) is_blank: bool,
    pub(super) log: ReplicatedLog,
    pub(super) book: Book,
    /// For the inputs that it appends: see [`budget`].
    pub(super) inputs: Arc<Budget>,
    /// While it runs here: its cell, and how often it has moved.
    pub(super) running: Mutex<Option<(Arc<Shared>, u64)>>,
    /// It leaves when this is closed.
    pub(super) life: Arc<Life>,
    /// Why this node is a member no longer.
    pub(super) end: OnceLock<DaemonError>,
    /// Held by who wants this node to leave. While nobody does, the log is told that it stays.
    pub(super) leaving: async_lock::Mutex<()>,
}

impl Member {
    pub(super) fn runs(&self, now: Option<(Arc<Shared>, u64)>) {
        *self.running.lock().unwrap_or_else(PoisonError::into_inner) = now;
    }

    pub(super) fn terms(&self) -> Arc<Terms> {
        self.adopted.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn set_terms(&self, terms: Terms) {
        *self.adopted.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(terms);
    }

    /// What the program of this node has said, if that has this digest.
    pub(super) fn said(&self, digest: [u8; 32]) -> Option<Terms> {
        self.said.lock().unwrap_or_else(PoisonError::into_inner).clone().filter(|it| it.digest() == digest)
    }

    pub(super) fn set_said(&self, terms: Terms) {
        *self.said.lock().unwrap_or_else(PoisonError::into_inner) = Some(terms);
    }

    /// The record which says that this node is a member, and stays one.
    pub(super) fn joined(&self) -> Record {
        let (node, zone) = (self.mesh.id(), self.mesh.inner.zone.clone());
        Record::Joined { node, zone, kind: self.kind.clone() }
    }

    /// `None`: it does not run here.
    pub(super) fn about(&self) -> Option<About> {
        let (shared, moves) = self.running.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let voters = Some((voting(&self.log.status()), self.voters));
        let unguarded = unguarded(&self.mesh, &self.name, &self.terms());
        Some(About { id: self.id, moves, voters, unguarded, ..shared.about()? })
    }

    /// What it wrote since this node last took it over; nothing if it does not run here.
    pub(super) fn lines(&self) -> Vec<Line> {
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner).clone();
        running.map_or_else(Vec::new, |(shared, _)| shared.lines())
    }

    /// How many voters lack. `None`: no majority is left, as far as this node can hear.
    pub(super) fn lacking(&self, status: &Status) -> Option<usize> {
        let voting = voting(status);
        let goes_on = self.end.get().is_none() && 2 * voting > status.voters().count();
        goes_on.then(|| self.voters.saturating_sub(voting))
    }

    /// Whether a node may move it. Members could do so by the log, for as long as they may host it: its list keeps a voter that has lost
    /// that right.
    pub(super) async fn is_operator(&self, node: EntityId) -> bool {
        if node == self.mesh.id() || self.terms().operators.contains(&node) {
            return true;
        }
        let is_listed = self.log.status().members.iter().any(|it| it.node == node);
        is_listed && matches!(self.mesh.may(node, Right::Host, &self.name).await, Ok(Ok(_)))
    }

    /// Waits until something is so of the members of the log.
    pub(super) async fn until(&self, is: impl Fn(&Status) -> bool) -> Result<Status> {
        let mut status = self.log.status();
        while !is(&status) {
            status = self.log.changed(&status).await.map_err(of_log)?;
        }
        Ok(status)
    }

    /// Puts an input into the log, as soon as there is room. `false`: the ledger did not take it.
    pub(super) async fn put(&self, call: Option<Call>, bytes: Bytes) -> Result<bool> {
        if bytes.len() > MAX_INPUT {
            return Err(DaemonError::TooLarge { len: bytes.len(), limit: MAX_INPUT });
        }
        let share = self.inputs.clone().take(AROUND + bytes.len()).await;
        let runs = self
            .book
            .until(|ledger| (ledger.wants_input() || ledger.is_stopped()).then_some(!ledger.is_stopped()));
        if !runs.await? {
            return Err(DaemonError::Ended);
        }
        Ok(self.book.enter_with(&Record::Input(Input { call, bytes }), share).await?.is_none())
    }

    /// Has the daemon answer a call, wherever it runs; or finds what it answered when this call was made before.
    pub(super) async fn call(&self, call: Call, bytes: Bytes) -> Result<Answer> {
        if !self.put(Some(call), bytes).await? {
            return Ok(Err(Refused::busy()));
        }
        let answer =
            self.book.until(move |ledger| (!ledger.waits(&call)).then(|| ledger.answer(&call).cloned()));
        Ok(match answer.await? {
            Some(answer) => answer.map(Vec::from).map_err(Refused::new),
            None => Err(Refused::ended()),
        })
    }

    /// Of each node whether it could take over now, the members first. Of any other: why it is not recruited.
    pub(super) async fn why(&self) -> Verdicts {
        let nodes = verdicts(&self.mesh, self.id.number(), &self.name, &self.terms()).await;
        let mut all = self.heirs();
        for (node, verdict) in nodes {
            if all.iter().all(|(member, _)| *member != node) {
                let unneeded =
                    Refusal::Cannot("it is no member, and is recruited only if a voter lacks".into());
                all.push((node, verdict.and(Err(unneeded.into()))));
            }
        }
        all
    }

    /// Whether each member could take over now.
    pub(super) fn heirs(&self) -> Verdicts {
        let (mut all, status) = (Verdicts::new(), self.log.status());
        for member in &status.members {
            let verdict = match (member.votes, member.is_heard) {
                (true, true) if status.full.contains(&member.node) => {
                    Err(Refusal::Cannot("its disk is full".into()).into())
                }
                (true, true) => Ok(1000),
                (true, false) => Err(Failure::Unreachable),
                (false, _) => Err(no_vote()),
            };
            all.push((member.node, verdict));
        }
        all
    }

    /// Hands the lead to a voter, and waits until that has taken the daemon over.
    pub(super) async fn move_to(&self, to: EntityId) -> Result<()> {
        if !self.log.status().voters().any(|voter| voter == to) {
            return Err(DaemonError::Move { to, why: no_vote() });
        }
        let moved = async {
            self.log.elect(to).await.map_err(of_log)?;
            let term = self.log.status().term;
            self.book
                .until(move |ledger| ledger.leader().filter(|(epoch, node)| *epoch >= term && *node == to))
                .await
        };
        let runtime = &*self.mesh.inner.runtime;
        match rt::first(moved, rt::sleep_until(runtime, runtime.now() + TAKES_OVER)).await {
            Ok(moved) => moved.map(drop),
            Err(()) => Err(DaemonError::Move { to, why: Failure::Unreachable }),
        }
    }

    /// The same to the first voter that does not lead now, and takes it; which that is.
    pub(super) async fn move_away(&self) -> Result<EntityId> {
        let (leader, mut out) = (self.log.status().leader, Vec::new());
        for (node, verdict) in self.heirs() {
            match verdict {
                _ if leader == Some(node) => {}
                Ok(_) => match self.move_to(node).await {
                    Err(DaemonError::Move { to, why }) => out.push((to, why)),
                    moved => return moved.map(|()| node),
                },
                Err(why) => out.push((node, why)),
            }
        }
        Err(DaemonError::Unplaced(out))
    }

    /// `Ok`: no step counts any more, on any member, until one of them [starts](Self::start) it.
    pub(super) async fn stop(&self) -> Result<()> {
        self.book.enter(&Record::Stop).await.map(drop)
    }

    /// `Ok`: it is not stopped.
    pub(super) async fn start(&self) -> Result<()> {
        self.book.enter(&Record::Start).await.map(drop)
    }

    /// When this returns the log can be opened again.
    pub(super) async fn close(&self) {
        self.book.close().await;
        self.log.close().await;
    }
}

/// Whether a member is heard, has not lost the copy that votes, and has room on its disk: else it confirms no record.
pub(super) fn takes_part(status: &Status, member: &MemberStatus) -> bool {
    member.is_heard && !member.has_lost_vote && !status.full.contains(&member.node)
}

/// Of how many voters that is so, this node included.
fn voting(status: &Status) -> usize {
    status.members.iter().filter(|member| member.votes && takes_part(status, member)).count()
}

fn no_vote() -> Failure {
    Refusal::Cannot("it has no vote in the daemon's log".into()).into()
}
