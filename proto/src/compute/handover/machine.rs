//! The hand-over of one daemon, as one node sees it.

use alloc::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::deed::{Deed, reign};
use super::refusal::{Failure, Refusal};
use super::terms::Standing;
use super::trail::Trail;
use super::wire::Answer;
use crate::daemon::Seed;
use crate::exchange::BlobId;
use crate::identity::EntityId;
use crate::time::{Duration, Instant};

/// How long a daemon may be frozen before its move is committed. Then it runs on where it is.
pub const FREEZE: Duration = Duration::from_secs(2);
/// How long a target keeps room for a daemon of whose move it hears nothing.
pub const RESERVED: Duration = Duration::from_secs(60);
/// After this time a new owner that did not answer is told again.
pub const AGAIN: Duration = Duration::from_secs(1);
/// How long a daemon may take for what waits for it, before it freezes.
const DRAIN: Duration = Duration::from_secs(30);
/// If an image has arrived so quickly, the next one is the last.
const QUICK: Duration = Duration::from_millis(100);

/// How far a move is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Progress {
    /// The target takes the daemon, and gets a copy of its state. The daemon runs on.
    Snapshot,
    /// Chunks of the state have arrived. This comes again for what changes meanwhile.
    Transfer {
        /// Bytes that have travelled in this move so far.
        sent: u64,
        /// Bytes of the whole image.
        size: u64,
    },
    /// The target has read the copy, and could go on with it.
    Restore,
    /// The daemon pauses, and the target gets what it did since the copy.
    Replay,
    /// The daemon belongs to the target, for good: the move cannot be cancelled any more.
    Cutover,
    /// It runs there.
    Complete,
}

/// What a source asks a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// Whether it takes the daemon.
    Offer,
    /// To have the newest committed image ready, or that of the frozen daemon. It is answered when all of it is there.
    Image,
    /// To run the daemon, by the statement that was stored.
    Own,
}

/// What a hand-over wants done, in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// Ask this node, in this attempt; an earlier question need not be answered any more. Answer: [`Handover::handle_answer`] or
    /// [`Handover::handle_silence`].
    Ask(EntityId, u64, Question),
    /// Tell this node that this attempt is given up. It may get lost.
    Cancel(EntityId, u64),
    /// Let nothing more in, let the daemon deal with what waits, and keep all that it said here. Answer: [`Handover::handle_frozen`],
    /// or [`Handover::handle_stalled`].
    Freeze,
    /// Let it go on. A freeze under way is not answered.
    Thaw,
    /// Sign this, and store it as [`Standing::Given`], behind the frozen image. Answer: [`Handover::handle_stored`]. If that is
    /// impossible, drop the machine: only what is stored knows who owns the daemon.
    Give(Deed),
    /// Store this as [`Standing::Here`], behind the image that is ready. Answer as for [`Self::Give`].
    Take(Deed),
    /// Run the daemon, with the image that was ready.
    Start,
    /// Store [`Standing::Gone`], and forget the image.
    Release,
    /// End the daemon at once if it is here, store this deed as [`Standing::Gone`], and forget the image.
    Yield(Deed),
    /// The daemon that was expected does not come: give back what it was to have.
    Discard,
    /// The move has come so far.
    Progress(Progress),
    /// The move to this node has failed.
    Failed(EntityId, Failure),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Away,
    /// From whom, in which attempt, for which epoch; and the image that is ready.
    Expecting {
        from: EntityId,
        attempt: u64,
        epoch: u64,
        ready: Option<BlobId>,
    },
    Taking(Deed),
    Running,
    Offering(EntityId),
    /// To whom, with which memory; since when this image travels, and how long the last one did.
    Copying {
        to: EntityId,
        memory: u64,
        since: Instant,
        last: Option<Duration>,
    },
    Freezing {
        to: EntityId,
        memory: u64,
    },
    /// With what is to be signed.
    Frozen(Deed),
    Giving(Deed),
    Given(Deed),
}

/// Whether a node may run a daemon, and what it does to pass it on or to get it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Handover {
    /// See [`Deed::memory`].
    memory: u64,
    /// Of the newest statement that is stored here; 0: there is none.
    epoch: u64,
    phase: Phase,
    /// Counts the moves that began here.
    attempt: u64,
    due: Option<Instant>,
    effects: VecDeque<Effect>,
}

/// All that there is to a [`Handover`] whose daemon runs here and stays. It is the [`Seed`] of that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resting {
    memory: u64,
    epoch: u64,
    attempt: u64,
}

impl Seed<Handover> for Resting {
    fn grow(&self) -> Handover {
        let Self { memory, epoch, attempt } = *self;
        Handover { epoch, attempt, phase: Phase::Running, ..Handover::new(memory, None) }
    }
}

impl Handover {
    /// Goes on with what a node has stored of a daemon, if anything. It may run the daemon at once if [`Self::may_run`].
    pub fn new(memory: u64, stored: Option<(Deed, Standing)>) -> Self {
        let (epoch, effects) = (stored.map_or(0, |(deed, _)| deed.epoch), VecDeque::new());
        let mut machine = Self { memory, epoch, phase: Phase::Away, attempt: 0, due: None, effects };
        match stored {
            Some((_, Standing::Here | Standing::Stopped)) => machine.phase = Phase::Running,
            Some((_, Standing::Given)) if planted!(StartsGiven) => machine.phase = Phase::Running,
            Some((deed, Standing::Given)) => {
                machine.phase = Phase::Given(deed);
                machine.ask(deed.owner, Question::Own);
            }
            Some((_, Standing::Gone)) | None => {}
        }
        machine
    }

    /// The same in less room, if nothing is lost by that.
    pub fn resting(&self) -> Option<Resting> {
        let resting = Resting { memory: self.memory, epoch: self.epoch, attempt: self.attempt };
        (resting.grow() == *self).then_some(resting)
    }

    /// Whether this node may begin steps of the daemon.
    pub fn may_run(&self) -> bool {
        match self.phase {
            Phase::Running | Phase::Offering(_) | Phase::Copying { .. } | Phase::Freezing { .. } => true,
            Phase::Frozen(_) => planted!(FrozenRuns),
            Phase::Expecting { ready, .. } => ready.is_some() && planted!(LiveWhenReady),
            Phase::Away | Phase::Taking(_) | Phase::Giving(_) | Phase::Given(_) => false,
        }
    }

    /// Whether this node has nothing to do with the daemon at present.
    pub const fn is_away(&self) -> bool {
        matches!(self.phase, Phase::Away)
    }

    /// Whether it has given the daemon to a node that has not said yet that it runs it.
    pub const fn is_given(&self) -> bool {
        matches!(self.phase, Phase::Giving(_) | Phase::Given(_))
    }

    /// The daemon is to go to another node. Refused unless it runs here, and stays.
    pub fn handle_move(&mut self, to: EntityId) -> Result<(), Failure> {
        if self.phase != Phase::Running {
            return Err(Failure::Moving);
        }
        self.attempt += 1;
        self.phase = Phase::Offering(to);
        self.ask(to, Question::Offer);
        Ok(())
    }

    /// The move is not wanted any more. From its commit on this changes nothing.
    pub fn handle_cancel(&mut self) {
        self.give_up(Failure::Cancelled);
    }

    /// The daemon that was to freeze cannot deal with what waits for it. The move is given up.
    pub fn handle_stalled(&mut self) {
        self.give_up(Failure::Stalled);
    }

    /// The daemon stands still, with this image.
    pub fn handle_frozen(&mut self, now: Instant, root: BlobId) {
        if let Phase::Freezing { to, memory } = self.phase {
            self.phase = Phase::Frozen(Deed { epoch: self.epoch + 1, owner: to, memory, root });
            self.effects.push_back(Effect::Progress(Progress::Replay));
            self.ask(to, Question::Image);
            self.due = Some(now + FREEZE);
        }
    }

    /// A node has answered a question of this attempt.
    pub fn handle_answer(&mut self, now: Instant, from: EntityId, attempt: u64, answer: Answer) {
        if self.target() != Some(from) || attempt != self.attempt {
            return;
        }
        match (self.phase, answer) {
            (Phase::Offering(to), Answer::Take { memory }) => {
                self.phase = Phase::Copying { to, memory, since: now, last: None };
                self.effects.push_back(Effect::Progress(Progress::Snapshot));
                self.ask(to, Question::Image);
            }
            (Phase::Copying { to, memory, since, last }, Answer::Ready(_)) => {
                let took = now.since(since);
                // Each round is shorter than the one before by a quarter, or the last.
                if took > QUICK && last.is_none_or(|last| took < last / 4 * 3) {
                    self.phase = Phase::Copying { to, memory, since: now, last: Some(took) };
                    return self.ask(to, Question::Image);
                }
                (self.phase, self.due) = (Phase::Freezing { to, memory }, Some(now + DRAIN));
                self.effects.extend([Effect::Progress(Progress::Restore), Effect::Freeze]);
            }
            (Phase::Frozen(deed), Answer::Ready(root)) if root == deed.root || planted!(OldRoot) => {
                let deed = Deed { root, ..deed };
                (self.phase, self.due) = (Phase::Giving(deed), None);
                if planted!(SentUnsynced) {
                    self.ask(from, Question::Own);
                }
                self.effects.push_back(Effect::Give(deed));
            }
            (Phase::Given(_), Answer::Live) => self.complete(),
            (Phase::Given(_), Answer::Refused(Refusal::Overruled)) => self.abandon(from),
            // It has restarted since it was ready.
            (Phase::Given(_), Answer::Take { .. }) => self.ask(from, Question::Image),
            (Phase::Given(deed), Answer::Ready(root)) if root == deed.root => self.ask(from, Question::Own),
            (Phase::Given(_), answer) => {
                if answer == Answer::Refused(Refusal::Forgotten) {
                    self.effects.push_back(Effect::Failed(from, Failure::Lost));
                }
                self.due = Some(now + AGAIN);
            }
            (_, Answer::Refused(why)) => self.give_up(why.into()),
            // That is no answer to what was asked.
            _ => self.give_up(Refusal::Unknown.into()),
        }
    }

    /// A question of this attempt has no answer, or was not asked, for this reason.
    pub fn handle_silence(&mut self, now: Instant, attempt: u64, why: Failure) {
        match self.phase {
            _ if attempt != self.attempt => {}
            Phase::Given(_) => self.due = Some(now + AGAIN),
            _ => self.give_up(why),
        }
    }

    /// What was to be stored is durable.
    pub fn handle_stored(&mut self) {
        match self.phase {
            Phase::Giving(deed) => {
                (self.phase, self.epoch) = (Phase::Given(deed), deed.epoch);
                self.effects.push_back(Effect::Progress(Progress::Cutover));
                self.ask(deed.owner, Question::Own);
                if planted!(ForgetsEarly) {
                    self.complete();
                }
            }
            Phase::Taking(deed) => {
                (self.phase, self.epoch) = (Phase::Running, deed.epoch);
                self.effects.push_back(Effect::Start);
            }
            _ => {}
        }
    }

    /// A node has proved that it owns the daemon in this epoch and with this trail, and offers it. If this node does not want it after
    /// [`Answer::Take`], call [`Self::handle_withdrawn`].
    pub fn handle_offer(
        &mut self,
        now: Instant,
        from: EntityId,
        attempt: u64,
        (epoch, trail): (u64, &Trail),
    ) -> Answer {
        self.look_for(now, from, attempt, epoch + 1, trail)
    }

    /// A node has proved that it gave the daemon to this one, by this deed and with this trail. `stored` is the trail of what is stored here.
    /// `None`: call again when the deed is stored. After [`Answer::Take`] the image is not here, and all is as after an offer.
    pub fn handle_own(
        &mut self,
        now: Instant,
        from: EntityId,
        attempt: u64,
        (deed, trail): (Deed, &Trail),
        stored: &Trail,
    ) -> Option<Answer> {
        let forgets = planted!(TakenTwice) && matches!(self.phase, Phase::Away | Phase::Expecting { .. });
        if let Some(answer) = Answer::if_past(self.epoch, stored, &deed).filter(|_| !forgets) {
            return Some(answer);
        }
        if deed.memory != self.memory && !planted!(MemoryIgnored) {
            return Some(Answer::Refused(Refusal::Forgotten));
        }
        match self.phase {
            Phase::Expecting { epoch, ready, .. } if (epoch, ready) == (deed.epoch, Some(deed.root)) => {
                (self.phase, self.due) = (Phase::Taking(deed), None);
                self.effects.push_back(Effect::Take(deed));
                None
            }
            Phase::Taking(_) => None,
            _ => Some(self.look_for(now, from, attempt, deed.epoch, trail)),
        }
    }

    /// A force was shown to this node, `me`. `None`: call again when what is to be stored is stored. [`Answer::Live`]: nothing that it
    /// overrules goes on here.
    ///
    /// A force that names this node gives it back what it has given away: the frozen image counts as the one that is ready.
    pub fn handle_force(&mut self, me: EntityId, force: Deed) -> Option<Answer> {
        let is_mine = (force.owner, force.memory) == (me, self.memory);
        let is_over = |epoch| reign(epoch) >= reign(force.epoch);
        let is_used = is_over(self.epoch) && !(is_mine && self.is_given() && planted!(ForcedTwice));
        match self.phase {
            Phase::Taking(_) | Phase::Giving(_) => return None,
            _ if is_used => {}
            Phase::Given(given) if is_mine && given.root == force.root => {
                (self.phase, self.due) = (Phase::Taking(force), None);
                self.effects.extend([Effect::Cancel(given.owner, self.attempt), Effect::Take(force)]);
                return None;
            }
            // The daemon has gone on since the operator looked.
            _ if is_mine => return Some(Answer::Refused(Refusal::Unknown)),
            Phase::Expecting { epoch, .. } if is_over(epoch) => {}
            Phase::Running if planted!(ForceUnheard) => {}
            _ => self.give_way(force),
        }
        Some(Answer::Live)
    }

    /// A chain that ends with this deed [outruns](super::Chain::outruns) what is stored here. If this node takes itself for the owner, it is
    /// wrong.
    pub fn handle_outrun(&mut self, later: Deed) {
        if self.owns() && later.epoch > self.epoch {
            self.give_way(later);
        }
    }

    /// The same of a chain that comes with OWN: the daemon is on its way back, and its giver has the newer image. This node gives way with
    /// the deed that it has stored, `own`, so that it can take that one.
    pub fn handle_return(&mut self, own: Deed, later: Deed) {
        if self.owns() && later.epoch > self.epoch && later.memory == self.memory {
            self.give_way(own);
        }
    }

    /// A node brings an image, or a part of one. `Ok`: it is expected, and takes the place of the one that was ready.
    pub fn handle_image(&mut self, now: Instant, by: EntityId, of: u64) -> Result<(), Refusal> {
        match &mut self.phase {
            Phase::Expecting { from, attempt, ready, .. } if (*from, *attempt) == (by, of) => {
                (*ready, self.due) = (None, Some(now + RESERVED));
                Ok(())
            }
            _ => Err(Refusal::Unknown),
        }
    }

    /// That image is whole, and the daemon could go on with it.
    pub const fn handle_ready(&mut self, root: BlobId) {
        if let Phase::Expecting { ready, .. } = &mut self.phase {
            *ready = Some(root);
        }
    }

    /// The daemon does not come from this node in this attempt: that says so, or this one refuses.
    pub fn handle_withdrawn(&mut self, by: EntityId, of: u64) {
        if matches!(self.phase, Phase::Expecting { from, attempt, .. } if (from, attempt) == (by, of)) {
            self.discard();
        }
    }

    /// The time that [`Self::poll_timeout`] named has come.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.due.take_if(|due| *due <= now).is_none() {
            return;
        }
        match self.phase {
            Phase::Expecting { .. } => self.discard(),
            Phase::Given(deed) => self.ask(deed.owner, Question::Own),
            _ => self.give_up(Failure::TooSlow),
        }
    }

    /// What is to be done next.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// When to call [`Self::handle_timeout`].
    pub const fn poll_timeout(&self) -> Option<Instant> {
        self.due
    }

    fn owns(&self) -> bool {
        self.phase == Phase::Running || (self.target().is_some() && !self.is_given())
    }

    /// To whom the daemon is going.
    const fn target(&self) -> Option<EntityId> {
        match self.phase {
            Phase::Offering(to) | Phase::Copying { to, .. } | Phase::Freezing { to, .. } => Some(to),
            Phase::Frozen(deed) | Phase::Giving(deed) | Phase::Given(deed) => Some(deed.owner),
            Phase::Away | Phase::Expecting { .. } | Phase::Taking(_) | Phase::Running => None,
        }
    }

    fn ask(&mut self, to: EntityId, question: Question) {
        self.due = None;
        self.effects.push_back(Effect::Ask(to, self.attempt, question));
    }

    /// Before the commit the source alone decides, and gives up by running on.
    fn give_up(&mut self, why: Failure) {
        let Some(to) = self.target().filter(|_| !self.is_given()) else { return };
        (self.phase, self.due) = (Phase::Running, None);
        self.effects.extend([Effect::Thaw, Effect::Cancel(to, self.attempt), Effect::Failed(to, why)]);
    }

    fn complete(&mut self) {
        (self.phase, self.due) = (Phase::Away, None);
        self.effects.extend([Effect::Release, Effect::Progress(Progress::Complete)]);
    }

    /// Nothing goes on here: the daemon belongs to another node by this deed.
    fn give_way(&mut self, deed: Deed) {
        let target = self.target();
        if matches!(self.phase, Phase::Expecting { .. }) {
            self.discard();
        }
        (self.phase, self.epoch, self.due) = (Phase::Away, deed.epoch, None);
        self.effects.push_back(Effect::Yield(deed));
        if let Some(to) = target {
            self.effects.extend([Effect::Cancel(to, self.attempt), Effect::Failed(to, Failure::Overruled)]);
        }
    }

    /// A force has overruled the move that was committed.
    fn abandon(&mut self, to: EntityId) {
        (self.phase, self.due) = (Phase::Away, None);
        self.effects.extend([Effect::Release, Effect::Failed(to, Failure::Overruled)]);
    }

    fn discard(&mut self) {
        (self.phase, self.due) = (Phase::Away, None);
        self.effects.push_back(Effect::Discard);
    }

    /// The daemon may come, to run here in this epoch. It has come this way so far.
    fn look_for(&mut self, now: Instant, from: EntityId, attempt: u64, epoch: u64, trail: &Trail) -> Answer {
        let is_news = epoch > self.epoch || planted!(TakenTwice);
        match self.phase {
            Phase::Away if is_news => {}
            Phase::Given(given) if reign(epoch) > reign(self.epoch) => self.abandon(given.owner),
            // That does not show that the image which is kept here has arrived.
            Phase::Given(given) if epoch > self.epoch && !trail.has(&given) => {
                return Answer::Refused(Refusal::OtherCopy);
            }
            // So the node to which it was given has run it.
            Phase::Given(_) if epoch > self.epoch => self.complete(),
            Phase::Expecting { from: before, epoch: same, .. } if (before, same) == (from, epoch) => {}
            Phase::Expecting { epoch: older, .. } if older < epoch => self.discard(),
            _ => return Answer::Refused(Refusal::NotOwner),
        }
        self.phase = Phase::Expecting { from, attempt, epoch, ready: None };
        self.due = Some(now + RESERVED);
        Answer::Take { memory: self.memory }
    }
}
