//! A state of a replicated log that has done without records goes on from one that has them, whenever it finds one. So no race at an
//! opening, an update or a loss decides for good.
//!
//! The other state is fetched and brought to the same position beside the one that is in use. Only then are the two compared, so what each
//! has skipped says all, and readers see no state go back.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use net_proto::fold::{Outcome, Progress, Snapshot};
use net_proto::identity::EntityId;

use super::{BATCH, PANICKED, Task, can_miss, give_way, turn};
use crate::fold::restored::{Label, SEARCH};
use crate::fold::{Fold, Shared, revive};
use crate::log::shelf::{Ask, Part, Shelf};
use crate::log::{Entry, Log, Start};
use crate::rt;

/// Between two rounds: at first, and at most. It doubles.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// But it is so many times as long as a state was fetched and computed in the last one: that may be in vain each time.
const THRIFT: u32 = 4;
/// So long the snapshot that this copy holds may take to be read.
const READING: Duration = Duration::from_secs(120);
/// So often the other state catches up with the one in use, before that waits for it;
const PASSES: u32 = 8;
/// and so long it then waits for the log to give a record.
const AT_LAST: Duration = Duration::from_secs(3);
/// For a round the log keeps so many bytes of records more,
const KEPT: u64 = 16 << 20;
/// and those between so many snapshots.
const SNAPSHOTS: u64 = 4;

/// The search of a short state for a better one.
pub(super) struct Healing<F> {
    /// How often it has found one.
    pub count: u32,
    /// The last snapshot that members pass on from which it could not heal, though that seemed better.
    pub passed_over: Option<Label>,
    phase: Phase<F>,
    /// After the next round.
    pause: Duration,
}

enum Phase<F> {
    /// It lacks nothing, or has a log of its own.
    Whole,
    /// Until then.
    Pause(rt::Instant),
    Round(Round<F>),
}

/// Goes through all states that there are, until this is dropped.
struct Round<F> {
    task: rt::Task<Findings<F>>,
    /// Where the hold of the fold would be by now. The other state may need the records before that.
    hold: Option<u64>,
    /// About how many bytes those have.
    kept: u64,
    /// The snapshot that members pass on may have changed since it has looked.
    is_stale: bool,
}

impl<F> Drop for Round<F> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) struct Findings<F> {
    better: Option<Rival<F>>,
    /// The snapshot that members pass on, if it was tried.
    tried: Option<Label>,
    /// How long states were fetched and computed.
    work: Duration,
}

/// What the task of the fold has to do next.
pub(super) enum Step<F> {
    Begin,
    /// The copy needs the room of the records that are kept for the round.
    MakeRoom,
    End(Box<Findings<F>>),
}

impl<F> Default for Healing<F> {
    fn default() -> Self {
        Self { count: 0, passed_over: None, phase: Phase::Whole, pause: PAUSES.0 }
    }
}

impl<F> Healing<F> {
    pub const fn is_wanted(&self) -> bool {
        !matches!(self.phase, Phase::Whole)
    }

    /// The next round is to begin as soon as it can.
    pub fn hurry(&mut self) {
        match &mut self.phase {
            Phase::Whole => {}
            Phase::Pause(until) => *until = rt::now(),
            Phase::Round(round) => round.is_stale = true,
        }
    }

    /// No round begins or ends for a state that readers do not see. Cancel safe.
    pub async fn next(&mut self, shared: &Shared<F>, is_shown: bool) -> Step<F> {
        match (&mut self.phase, shared.log.shelf()) {
            (Phase::Pause(until), _) if is_shown => {
                let now = rt::now();
                if now < *until {
                    rt::sleep(until.since(now)).await;
                }
                Step::Begin
            }
            (Phase::Round(Round { task, hold, .. }), Some(shelf)) => {
                let is_in_the_way = hold.is_some() && !net_proto::planted!(HealingFills);
                let is_full = async {
                    if !is_in_the_way || shelf.group.until(|status| status.is_full).await.is_err() {
                        pending().await
                    }
                };
                let nothing = |rt::Gone| Findings { better: None, tried: None, work: PAUSES.1 };
                let ended =
                    rt::first(async { if is_shown { task.await } else { pending().await } }, is_full).await;
                ended.map_or(Step::MakeRoom, |findings| Step::End(findings.unwrap_or_else(nothing).into()))
            }
            _ => pending().await,
        }
    }
}

impl<F: Fold> Task<F> {
    /// The state has done without a record of which it has not seen what it says.
    pub(super) fn needs_healing(&mut self) {
        if !self.healing.is_wanted() && self.shared.log.shelf().is_some() {
            (self.healing.phase, self.healing.pause) = (Phase::Pause(rt::now()), PAUSES.0);
        }
    }

    /// The state is another one, which has this `progress`. It has set its hold.
    pub(super) fn heal_anew(&mut self, progress: &Progress) {
        match (&mut self.healing.phase, progress.is_short()) {
            (phase, false) => {
                *phase = Phase::Whole;
                self.shared.tell(|news| news.may_heal = false);
            }
            (Phase::Round(round), true) => round.hold = None,
            (_, true) => self.needs_healing(),
        }
    }

    /// The snapshots of the fold need no records before this position.
    pub(super) fn move_hold(&mut self, from: u64) {
        let every = self.shared.log.shelf().and_then(Shelf::between).unwrap_or(0).max(self.pace.size());
        match &mut self.healing.phase {
            Phase::Round(round)
                if round.kept < KEPT + SNAPSHOTS * every && !net_proto::planted!(HealedUnheld) =>
            {
                (round.hold, round.kept) = (Some(from), round.kept + every);
            }
            _ => {
                self.keep_no_more();
                self.hold(Some(from));
            }
        }
    }

    /// How far the state goes, if it is another one now.
    pub(super) async fn heal(&mut self, step: Step<F>) -> Option<u64> {
        match step {
            Step::Begin => {
                let task = rt::spawn(search(self.shared.clone(), self.healing.passed_over));
                self.healing.phase = Phase::Round(Round { task, hold: None, kept: 0, is_stale: false });
            }
            Step::MakeRoom => self.keep_no_more(),
            Step::End(findings) => return Box::pin(self.end_round(*findings)).await,
        }
        None
    }

    fn keep_no_more(&mut self) {
        let Phase::Round(round) = &mut self.healing.phase else { return };
        round.kept = u64::MAX;
        if let Some(from) = round.hold.take() {
            self.hold(Some(from));
        }
    }

    async fn end_round(&mut self, Findings { better, tried, work }: Findings<F>) -> Option<u64> {
        let better = rt::first(self.overtake(better), self.life.recv()).await.ok()?;
        self.keep_no_more();
        let is_stale = matches!(self.healing.phase, Phase::Round(Round { is_stale: true, .. }));
        let pause = if is_stale { Duration::ZERO } else { self.healing.pause.max(work * THRIFT) };
        self.healing.phase = Phase::Pause(rt::now() + pause);
        self.healing.pause = PAUSES.1.min(self.healing.pause * 2);
        let through = better.as_ref().map(|rival| rival.progress.through());
        if let Some(Rival { state, progress, size, .. }) = better {
            tracing::info!(
                fold = F::NAME,
                through,
                "the state has got records from another member that it lacked"
            );
            (self.healing.count, self.has_abandoned) = (self.healing.count.wrapping_add(1), true);
            self.heal_anew(&progress);
            self.go_on_from(state, progress, size);
        } else if tried.is_some() {
            tracing::warn!(
                fold = F::NAME,
                "the snapshot of another member has records that this state lacks, but is not taken, as it may lack others: `skipped()` names them"
            );
            // One of its own may have been held back for that.
            (self.healing.passed_over, self.again) = (tried, self.again.map(|_| rt::now()));
        }
        self.shared.tell(|news| news.may_heal = false);
        if self.is_due() {
            self.save().await;
        }
        through
    }

    /// The rival, if it is still better when it has the last records.
    async fn overtake(&self, rival: Option<Rival<F>>) -> Option<Rival<F>> {
        let (mut rival, own) = (rival?, self.now.read_arc().await.progress.clone());
        rival.draw_level(&self.shared.log, &own, AT_LAST).await?;
        // A recovery may have given its positions to other records.
        let is_of_log = self.shared.log.shelf()?.group.status().log == rival.log;
        (is_of_log && (rival.progress.surpasses(&own) || net_proto::planted!(HealedAtCost))).then_some(rival)
    }
}

/// Whether a state with this `progress` may heal from the snapshot that members pass on. Until it has tried, its own must not replace that.
pub(super) async fn is_surpassed<F: Fold>(
    shelf: &Shelf,
    progress: &Progress,
    passed_over: Option<Label>,
) -> bool {
    progress.is_short()
        && !net_proto::planted!(ShortPassedOn)
        && Giver::Copy.head::<F>(shelf, progress).await.is_some_and(|label| Some(label) != passed_over)
}

/// Who may have a better state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Giver {
    /// In the snapshot that members pass on.
    Copy,
    /// Open.
    Member(EntityId),
}

impl Giver {
    /// Of its snapshot, if that seems better than the `own` state, and the log has the records behind it.
    async fn head<F: Fold>(self, shelf: &Shelf, own: &Progress) -> Option<Label> {
        let head = match self {
            Self::Copy => shelf.snapshot(|answer| Ask::Head(F::NAME.into(), answer)).await?,
            Self::Member(member) => {
                shelf.snapshot(|answer| Ask::State(F::NAME.into(), member, Part::Head, answer)).await?
            }
        };
        // One that this copy has fetched to make room may be far ahead, and stays until it has come so far.
        let furthest = if self == Self::Copy { shelf.group.log()?.reached() } else { u64::MAX };
        let label = Label::of(&head);
        let is_near = (shelf.group.gone()..=furthest).contains(&label.through);
        (label.version == F::VERSION && is_near && head.progress.surpasses(own)).then_some(label)
    }

    async fn snapshot<F: Fold>(self, shelf: &Shelf) -> Option<Snapshot> {
        let snapshot = match self {
            Self::Copy => rt::timeout(READING, shelf.load(F::NAME, None)).await.ok()?,
            Self::Member(member) => {
                shelf.snapshot(|answer| Ask::State(F::NAME.into(), member, Part::All, answer)).await
            }
        };
        snapshot.filter(|it| Label::of(it).version == F::VERSION)
    }
}

/// One round: looks at the snapshot that members pass on, and then at the state of each member.
async fn search<F: Fold>(shared: Arc<Shared<F>>, passed_over: Option<Label>) -> Findings<F> {
    let mut findings = Findings { better: None, tried: None, work: Duration::ZERO };
    let Some(shelf) = shared.log.shelf().filter(|_| !net_proto::planted!(NeverHealed)) else {
        return findings;
    };
    let (status, is_open) = (shelf.group.status(), shelf.group.is_open_elsewhere(F::NAME));
    let members = status.members.iter().filter(|it| it.is_heard && is_open).map(|it| Giver::Member(it.node));
    for giver in Vec::from_iter([Giver::Copy].into_iter().chain(members)) {
        let Some(own) = progress(&shared, 0).await else { break };
        let Some(label) = giver.head::<F>(shelf, &own).await else { continue };
        if giver == Giver::Copy {
            if Some(label) == passed_over {
                continue;
            }
            findings.tried = Some(label);
        }
        let begun = rt::now();
        findings.better = Box::pin(Rival::from(giver, &shared, shelf, status.log)).await;
        findings.work += rt::now().since(begun);
        if findings.better.is_some() {
            break;
        }
    }
    findings
}

/// That of the state in use, once it has had the records up to this position. It is waited for while its copy gets on.
async fn progress<F: Fold>(shared: &Shared<F>, position: u64) -> Option<Progress> {
    let (log, mut before) = (&shared.log, None);
    while log.inner().reached() < position {
        let reached = log.inner().reached();
        if before.replace(reached) == Some(reached) {
            return None;
        }
        rt::timeout(SEARCH, log.shelf()?.group.until_reached(position)).await.unwrap_or(Ok(())).ok()?;
    }
    Some(shared.through(position).await.ok()?.held.progress.clone())
}

/// A state that may take the place of the one in use.
struct Rival<F> {
    state: F,
    progress: Progress,
    /// Bytes of its snapshot.
    size: u64,
    /// The number of the replicated log.
    log: Option<u64>,
}

impl<F: Fold> Rival<F> {
    /// That of the `giver`, about as far as the one in use, if it is better there.
    async fn from(giver: Giver, shared: &Shared<F>, shelf: &Shelf, log: Option<u64>) -> Option<Self> {
        let snapshot = giver.snapshot::<F>(shelf).await?;
        let (size, Snapshot { progress: theirs, state, .. }) = (snapshot.size(), snapshot);
        let state = rt::blocking(move || revive::<F>(&state)).await.ok()??;
        let mut rival = Self { state, progress: theirs, size, log };
        for _ in 0..PASSES {
            let own = progress(shared, rival.progress.through()).await?;
            let is_level = own.through() <= rival.progress.through();
            rival.draw_level(&shared.log, &own, SEARCH).await?;
            if !rival.progress.surpasses(&own) && !net_proto::planted!(HealedAtCost) {
                return None;
            }
            if is_level {
                break;
            }
        }
        Some(rival)
    }

    /// Gives it the records that the `own` state has had. `None`: it needs one that the log does not give within the `patience`.
    async fn draw_level(&mut self, log: &Log, own: &Progress, patience: Duration) -> Option<()> {
        let (end, mut tail) = (own.through() + 1, log.tail(Start::At(self.progress.next())));
        for step in 1usize.. {
            // The last ones may be records that no reader sees.
            if self.progress.through() >= own.through().min(log.last()) {
                break;
            }
            match rt::timeout(patience, tail.next()).await.ok()?.ok()? {
                Entry::Record(record) if record.position < end => {
                    let position = record.position;
                    let may_panic =
                        matches!(own.outcome(position), Outcome::Skipped(why) if why.starts_with(PANICKED));
                    let before = may_panic.then(|| self.state.clone());
                    let applied = match turn(&mut self.state, &record) {
                        Ok(applied) => applied,
                        Err(why) => {
                            self.state = before?;
                            Err(why)
                        }
                    };
                    match applied {
                        Ok(()) => self.progress.applied(position),
                        Err(why) => self.progress.skip(position..position + 1, &why),
                    }
                }
                Entry::Lost { positions, why } if positions.start < end => {
                    let positions = positions.start..positions.end.min(end);
                    can_miss(&self.state, &positions, why).then_some(())?;
                    self.progress.skip(positions, &why.to_string());
                }
                _ => break,
            }
            if step.is_multiple_of(BATCH) {
                give_way().await;
            }
        }
        self.progress.applied(own.through());
        Some(())
    }
}
