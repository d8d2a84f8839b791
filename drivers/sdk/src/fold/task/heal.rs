//! A state of a replicated log that has done without records goes on from one that has them, whenever it finds one. So no race at an
//! opening, an update or a loss decides for good.

mod rival;

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use net_proto::fold::{Progress, Snapshot};
use net_proto::identity::EntityId;

use super::Task;
use crate::fold::restored::Label;
use crate::fold::{Fold, Shared};
use crate::log::shelf::{Ask, Part, Shelf};
use crate::rt;
use rival::{Miss, Rival};

/// Between two rounds: at first, and at most. It doubles.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// A member is left alone so many times as long as its state was fetched and computed: that may be in vain each time.
const THRIFT: u32 = 4;
/// So long own snapshots are held back for one that the state may heal from: while a member is full, and else.
const HOPE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));
/// So long the snapshot that this copy holds may take to be read.
const READING: Duration = Duration::from_secs(120);
/// For a round the log keeps so many bytes of records more,
const KEPT: u64 = 16 << 20;
/// and those between so many snapshots.
const SNAPSHOTS: u64 = 4;

/// The search of a short state for a better one.
pub(super) struct Healing<F> {
    /// Whether the state is short, and of a replicated log.
    pub is_wanted: bool,
    /// How often it has found one,
    pub count: u32,
    /// and whether it has not tried to write the last one yet.
    pub is_unwritten: bool,
    round: Option<Round<F>>,
    /// When the next one may begin, and the pause behind that.
    next: rt::Instant,
    pause: Duration,
    failures: Failures,
    /// Since when its own snapshots are held back.
    withheld: Option<rt::Instant>,
}

/// What one round leaves to the next.
#[derive(Clone, Default)]
struct Failures {
    /// The last snapshot that members pass on which has seemed better, and would cost a record.
    worse: Option<Progress>,
    /// Until when members are left alone.
    rests: BTreeMap<EntityId, rt::Instant>,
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
    failures: Failures,
}

/// What the task of the fold has to do next.
pub(super) enum Step<F> {
    Begin,
    /// The copy needs the room of the records that are kept for the round.
    MakeRoom,
    End(Box<Findings<F>>),
}

impl<F> Healing<F> {
    pub fn new() -> Self {
        let (next, pause, failures) = (rt::Instant::ZERO, PAUSES.0, Failures::default());
        Self {
            is_wanted: false,
            count: 0,
            is_unwritten: false,
            round: None,
            next,
            pause,
            failures,
            withheld: None,
        }
    }

    /// The next round is to begin as soon as it can.
    fn hurry(&mut self) {
        self.next = rt::Instant::ZERO;
        self.round.iter_mut().for_each(|round| round.is_stale = true);
    }

    /// Whether a snapshot of the state with this `progress` is to be held back, as it may heal from the one that members pass on. No round
    /// decides for how long: one can take hours, and a full disk may wait for this.
    pub fn withholds(&self, shelf: Option<&Shelf>, progress: &Progress) -> impl Future<Output = bool> + use<F>
    where
        F: Fold,
    {
        let is_patient = |shelf: &&Shelf| {
            let is_pressed = !shelf.group.status().full.is_empty() && !net_proto::planted!(WithheldWhenFull);
            self.withheld.is_none_or(|since| rt::now() < since + if is_pressed { HOPE.0 } else { HOPE.1 })
        };
        let shelf =
            shelf.filter(|_| progress.is_short() && !net_proto::planted!(ShortPassedOn)).filter(is_patient);
        let asked = shelf.map(|shelf| (shelf.clone(), progress.clone(), self.failures.worse.clone()));
        async move {
            let Some((shelf, progress, worse)) = asked else { return false };
            held::<F>(&shelf, &progress).await.is_some_and(|held| Some(held) != worse)
        }
    }

    /// What has become of a snapshot for the others. Whether it is the first in a row that is held back.
    pub fn offered(&mut self, is_withheld: bool, is_offered: bool) -> bool {
        let is_first = is_withheld && self.withheld.is_none();
        if is_withheld {
            self.withheld.get_or_insert_with(rt::now);
            self.hurry();
        } else if is_offered {
            self.withheld = None;
        }
        is_first
    }

    /// No round begins or ends for a state that readers do not see. Cancel safe.
    pub async fn next(&mut self, shared: &Shared<F>, is_shown: bool) -> Step<F> {
        match (&mut self.round, shared.log.shelf()) {
            (None, _) if self.is_wanted && is_shown => {
                let now = rt::now();
                if now < self.next {
                    rt::sleep(self.next.since(now)).await;
                }
                Step::Begin
            }
            (Some(Round { task, hold, .. }), Some(shelf)) => {
                let is_in_the_way = hold.is_some() && !net_proto::planted!(HealingFills);
                let is_full = async {
                    if !is_in_the_way || shelf.group.until(|status| status.is_full).await.is_err() {
                        pending().await
                    }
                };
                let ended =
                    rt::first(async { if is_shown { task.await } else { pending().await } }, is_full).await;
                let nothing = |rt::Gone| Findings { better: None, failures: self.failures.clone() };
                ended.map_or(Step::MakeRoom, |findings| Step::End(findings.unwrap_or_else(nothing).into()))
            }
            _ => pending().await,
        }
    }
}

impl<F: Fold> Task<F> {
    /// The state has done without a record of which it has not seen what it says.
    pub(super) fn needs_healing(&mut self) {
        if !self.healing.is_wanted && net_proto::planted!(HealedHastily) {
            self.healing.hurry();
        }
        self.healing.is_wanted = self.shared.log.shelf().is_some();
    }

    /// The state is another one, which has this `progress`. It has set its hold.
    pub(super) fn heal_anew(&mut self, progress: &Progress) {
        self.healing.is_wanted = progress.is_short() && self.shared.log.shelf().is_some();
        self.healing.round.iter_mut().for_each(|round| round.hold = None);
    }

    /// The snapshots of the fold need no records before this position.
    pub(super) fn move_hold(&mut self, from: u64) {
        let every = self.shared.log.shelf().and_then(Shelf::between).unwrap_or(0).max(self.pace.size());
        match &mut self.healing.round {
            Some(round) if round.kept < KEPT + SNAPSHOTS * every && !net_proto::planted!(HealedUnheld) => {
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
                let task = rt::spawn(search(self.shared.clone(), self.healing.failures.clone()));
                self.healing.round = Some(Round { task, hold: None, kept: 0, is_stale: false });
            }
            Step::MakeRoom => self.keep_no_more(),
            Step::End(findings) => return Box::pin(self.end_round(*findings)).await,
        }
        None
    }

    fn keep_no_more(&mut self) {
        let Some(round) = &mut self.healing.round else { return };
        round.kept = u64::MAX;
        if let Some(from) = round.hold.take() {
            self.hold(Some(from));
        }
    }

    async fn end_round(&mut self, Findings { better, failures }: Findings<F>) -> Option<u64> {
        let own = self.now.read_arc().await.progress.clone();
        let better = async { better?.overtake(&self.shared.log, &own).await.ok() };
        let better = rt::first(better, self.life.recv()).await.ok()?;
        self.keep_no_more();
        let healing = &mut self.healing;
        let is_stale = healing.round.take().is_some_and(|round| round.is_stale);
        healing.next = if is_stale { rt::now() } else { rt::now() + healing.pause };
        healing.pause = PAUSES.1.min(healing.pause * 2);
        if failures.worse != healing.failures.worse {
            tracing::warn!(
                fold = F::NAME,
                "the snapshot of another member has records that this state lacks, but is not taken, as it lacks others: `skipped()` names them"
            );
            // One of its own may have been held back for that.
            self.again = self.again.map(|_| rt::now());
        }
        healing.failures = failures;
        healing.withheld.take_if(|_| better.is_some());
        let Some(Rival { state, progress, size, .. }) = better else {
            let may_heal = healing.is_unwritten;
            self.shared.tell(|news| news.may_heal = may_heal);
            return None;
        };
        let through = progress.through();
        tracing::info!(
            fold = F::NAME,
            through,
            "the state has got records from another member that it lacked"
        );
        (healing.count, healing.is_unwritten) = (healing.count.wrapping_add(1), true);
        self.has_abandoned = true;
        self.heal_anew(&progress);
        self.go_on_from(state, progress, size);
        if self.is_due() {
            self.save().await;
        }
        if !net_proto::planted!(HealingUnkept) {
            self.keep_interim(through).await;
        }
        Some(through)
    }
}

/// How far the snapshot goes that members pass on, if that [seems better](seems_better).
async fn held<F: Fold>(shelf: &Shelf, own: &Progress) -> Option<Progress> {
    let head = shelf.snapshot(|answer| Ask::Head(F::NAME.into(), answer)).await?;
    // One that this copy has fetched to make room may be far ahead, and stays until it has come so far.
    let is_reached = head.progress.through() <= shelf.group.log()?.reached();
    (is_reached && seems_better::<F>(shelf, &head, own)).then_some(head.progress)
}

/// Whether a snapshot with this `head` surpasses the `own` state, and the log has the records behind it.
fn seems_better<F: Fold>(shelf: &Shelf, head: &Snapshot, own: &Progress) -> bool {
    let Label { through, version } = Label::of(head);
    version == F::VERSION && shelf.group.gone() <= through && head.progress.surpasses(own)
}

/// One round: looks at the snapshot that members pass on, and then at the states of the others, in the order in which they answer.
async fn search<F: Fold>(shared: Arc<Shared<F>>, mut failures: Failures) -> Findings<F> {
    let better = async {
        let shelf = shared.log.shelf().filter(|_| !net_proto::planted!(NeverHealed))?;
        let (status, own) = (shelf.group.status(), shared.after(0).await.ok()?.held.progress.clone());
        if let Some(head) = held::<F>(shelf, &own).await.filter(|it| Some(it) != failures.worse.as_ref()) {
            let load = async { rt::timeout(READING, shelf.load(F::NAME, None)).await.ok()? };
            match Box::pin(Rival::of(load, &shared, status.log)).await {
                Ok(rival) => return Some(rival),
                Err(Miss::NotNow) if !net_proto::planted!(DelayIsWorse) => {}
                Err(_) => failures.worse = Some(head),
            }
        }
        failures.rests.retain(|_, until| rt::now() < *until);
        let ask =
            |member, part| shelf.snapshot(move |answer| Ask::State(F::NAME.into(), member, part, answer));
        let is_open = shelf.group.is_open_elsewhere(F::NAME);
        let members = status
            .members
            .iter()
            .filter(|it| is_open && it.is_heard && !failures.rests.contains_key(&it.node));
        let mut heads: FuturesUnordered<_> = members
            .map(|it| it.node)
            .map(|node| async move { (node, ask(node, Part::Head).await) })
            .collect();
        while let Some((member, head)) = heads.next().await {
            if head.is_some_and(|head| seems_better::<F>(shelf, &head, &own)) {
                let begun = rt::now();
                let rival = Box::pin(Rival::of(ask(member, Part::All), &shared, status.log)).await;
                failures.rests.insert(member, rt::now() + rt::now().since(begun) * THRIFT);
                if rival.is_ok() {
                    return rival.ok();
                }
            }
        }
        None
    };
    Findings { better: better.await, failures }
}
