//! Snapshots that were taken without records which can be read now: damaged ones that are back, and those that an older program did not know.

use std::future::pending;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::time::Duration;

use net_proto::bus::mesh::Entry as Events;
use net_proto::fold::{Answer, Lack, Progress, Skipped, Snapshot};

use super::record::decode;
use super::{Fold, Old, revive};
use crate::log::shelf::Shelf;
use crate::log::{Entry, Gone, Log, LogError, Start};
use crate::rt;

/// How long the other members of a replicated log are waited for. Whether a voter that is away has the records, nobody can say.
const PATIENCE: Duration = Duration::from_secs(3);
/// The same for a damaged record, if a state would stay without others for want of it: two members may let their turns pass.
pub(super) const SEARCH: Duration = Duration::from_secs(12);
/// So many ranges of unreadable records are tried again, each at the cost of a read. Those of a newer program are the newest.
const RETRIED: usize = 16;
/// So many records are tried of each. Those of another fold may be millions.
const OF_EACH: u64 = 256;

/// What any program can read of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Label {
    pub through: u64,
    pub version: u8,
}

impl Label {
    pub fn of(snapshot: &Snapshot) -> Self {
        Self { through: snapshot.progress.through(), version: Old(&snapshot.state).version() }
    }
}

/// Whether it may lack records of members that were updated before this one.
pub(super) fn may_lack<F: Fold>(snapshot: &Snapshot) -> bool {
    Old(&snapshot.state).version() < F::VERSION && snapshot.progress.skipped().next().is_some()
}

fn among<'a>(progress: &'a Progress, positions: &'a Range<u64>) -> impl Iterator<Item = &'a Skipped> {
    progress.skipped().filter(|it| it.positions.start < positions.end && positions.start < it.positions.end)
}

/// Puts the snapshot that the members of a replicated log pass on in the place of those that may lack their records: if it has a later
/// version, or if the older program has skipped records only behind it, which the log has kept for this one. No record is given up for that.
pub(super) async fn take_over<F: Fold>(found: &mut [Option<Snapshot>; 2], log: &Log) -> Result<(), LogError> {
    // The other file may still be of the old version when the update is long over.
    let counts = |it: &&Snapshot| {
        Label::of(it).version <= F::VERSION && (may_lack::<F>(it) || !net_proto::planted!(StaleFileCounts))
    };
    let own =
        found.iter().flatten().filter(counts).max_by_key(|it| Label::of(it)).filter(|it| may_lack::<F>(it));
    let (Some(shelf), Some(own)) = (log.shelf(), own) else { return Ok(()) };
    // Others make no snapshot for it that lacks more than it says that it does.
    if !net_proto::planted!(OldLossesUntold) {
        shelf.set_losses(F::NAME, &own.progress);
    }
    // Else the copy trims meanwhile what the two are weighed by, and what the own one needs if it stays.
    let oldest = shelf.group.gone() + 1;
    if oldest <= own.progress.next() && !net_proto::planted!(WeighedUnheld) {
        log.hold_for(F::NAME, Some(oldest));
    }
    let chosen = loop {
        let number = shelf.group.status().log;
        let Some(held) = shelf.load(F::NAME, None).await else { return Ok(()) };
        let chosen = choose::<F>(log, shelf, own, renewed::<F>(log, shelf, held).await?).await?;
        // A recovery may have given its positions to other records.
        if shelf.group.status().log == number {
            break chosen;
        }
    };
    let Some(theirs) = chosen else { return Ok(()) };
    let mut theirs = Some(Snapshot { log: log.inner().number(), ..theirs });
    for snapshot in found {
        if snapshot.as_ref().is_some_and(may_lack::<F>) {
            *snapshot = theirs.take();
        }
    }
    Ok(())
}

/// The snapshot of a later program that other members hold in the place of this one, or else this one: its copy may have been away since
/// before their update.
pub(super) async fn renewed<F: Fold>(
    log: &Log,
    shelf: &Shelf,
    mut best: Snapshot,
) -> Result<Snapshot, LogError> {
    let mut held = Label::of(&best);
    if held.version >= F::VERSION || net_proto::planted!(StaleWeighed) {
        return Ok(best);
    }
    rt::timeout(PATIENCE, shelf.group.call_roll()).await.unwrap_or(Ok(()))?;
    // That of a version in between may come first.
    let mut is_elsewhere = true;
    while is_elsewhere && held.version < F::VERSION {
        is_elsewhere = shelf.group.newer_elsewhere(F::NAME).is_some();
        let next = if is_elsewhere {
            // As for a damaged record: it has a state to go on from, and so is less in need than a fold that is late.
            let lacks = (held.through..held.through + 1, Gone::Damaged);
            in_time::<F>(log, shelf, shelf.load_newer(F::NAME, lacks, held.version)).await
        } else {
            // It may have come just now.
            shelf.load(F::NAME, None).await
        };
        let Some(next) = next else { break };
        held = Label::of(&next);
        if is_successor::<F>(&next, Label::of(&best).version).await {
            best = next;
        }
    }
    Ok(best)
}

/// The snapshot, unless it takes too long. No time counts in which the copy gets on towards one that is ahead of it.
async fn in_time<F: Fold>(
    log: &Log,
    shelf: &Shelf,
    load: impl Future<Output = Option<Snapshot>>,
) -> Option<Snapshot> {
    let mut load = pin!(load);
    loop {
        let before = log.inner().reached();
        let is_over = || before >= log.inner().reached().min(shelf.group.furthest_elsewhere(F::NAME, 0));
        match rt::timeout(SEARCH, &mut load).await {
            Ok(found) => return found,
            Err(_) if is_over() || net_proto::planted!(AheadIsNone) => return None,
            Err(_) => {}
        }
    }
}

/// The snapshot that is to take the place of the `own` one: the one that is `held`, or one that goes further.
async fn choose<F: Fold>(
    log: &Log,
    shelf: &Shelf,
    own: &Snapshot,
    held: Snapshot,
) -> Result<Option<Snapshot>, LogError> {
    let (old, version, next) = (Label::of(own).version, Label::of(&held).version, held.progress.next());
    let is_earlier = version == old && own.progress.skipped().any(|skipped| skipped.positions.end > next);
    let is_later = is_successor::<F>(&held, old).await;
    if !is_later && !is_earlier || !catches_up(log, shelf, next - 1).await? {
        return Ok(None);
    }
    let (mut cost, mut theirs) = (costs::<F>(log, &own.progress, &held.progress, SEARCH).await?, held);
    // A later state may have what the log has lost since that snapshot.
    let since = next..own.progress.next();
    if cost == Answer::Yes && is_later && !since.is_empty() && !net_proto::planted!(DoubtCosts) {
        let further = in_time::<F>(log, shelf, shelf.load(F::NAME, Some((since, Gone::Damaged)))).await;
        if let Some(further) = further
            && is_successor::<F>(&further, old).await
            && catches_up(log, shelf, further.progress.through()).await?
        {
            (cost, theirs) = (costs::<F>(log, &own.progress, &further.progress, SEARCH).await?, further);
        }
    }
    // That state has seen the records of this version, and the own one may not have.
    let is_current = Label::of(&theirs).version == F::VERSION;
    let is_taken = match cost {
        // The `apply` of a version in between may be what this one mends.
        Answer::No if is_later && !is_current && !net_proto::planted!(RefusalsInherited) => {
            !theirs.progress.lack_beside(&own.progress).has_refused
        }
        Answer::No => true,
        Answer::Perhaps => is_current,
        Answer::Yes => is_current && net_proto::planted!(UpdateTakesAny),
    };
    Ok(is_taken.then_some(theirs))
}

/// Whether this is of a later version than the `old` one, and this program can go on from it: its member may have left that version out.
async fn is_successor<F: Fold>(snapshot: &Snapshot, old: u8) -> bool {
    let version = Label::of(snapshot).version;
    if version <= old || version >= F::VERSION || net_proto::planted!(VersionLeftOut) {
        return version == F::VERSION;
    }
    let snapshot = snapshot.clone();
    rt::blocking(move || revive::<F>(&snapshot).is_some()).await.unwrap_or(false)
}

/// Whether the copy comes as far as a snapshot `through` this position: no state is ahead of its log, and what that snapshot has skipped may be among the records
/// in between. It is waited for only while it gets on. It may need room, and for that a snapshot of a fold that is opened after this one.
pub(super) async fn catches_up(log: &Log, shelf: &Shelf, through: u64) -> Result<bool, LogError> {
    let mut before = None;
    loop {
        let reached = log.inner().reached();
        let stands = before.replace(reached) == Some(reached) && !net_proto::planted!(FullCopyAwaited);
        if through <= reached || stands || net_proto::planted!(AheadPassedOver) {
            return Ok(through <= reached);
        }
        rt::timeout(SEARCH, shelf.group.until_reached(through)).await.unwrap_or(Ok(()))?;
    }
}

/// Waits until damaged records among these have not come from other members for so long.
async fn is_stuck(shelf: Option<&Shelf>, positions: &Range<u64>, patience: Duration) {
    let is_among = |it: &&Range<u64>| it.start < positions.end && positions.start < it.end;
    while let Some(Shelf { group, .. }) = shelf
        && let Ok(then) = group.until(|status| status.damaged.iter().any(|it| is_among(&it))).await
    {
        let have_come =
            group.until(|now| !then.damaged.iter().filter(is_among).any(|it| now.damaged.contains(it)));
        if rt::timeout(patience, have_come).await.is_err() {
            return;
        }
    }
    // Its reader hears when the log ends.
    pending().await
}

/// Takes away the snapshots that lack records which can be read again, if the state can be computed without them and loses nothing by that.
/// All belong to the log.
pub(super) async fn pass_over<F: Fold>(found: &mut [Option<Snapshot>; 2], log: &Log) -> Result<(), LogError> {
    let (mut lacking, mut newest, mut from) = ([false; 2], None::<&Progress>, 1);
    for (snapshot, lacks) in found.iter().zip(&mut lacking) {
        let Some(snapshot) = snapshot else { continue };
        let Snapshot { progress, state, .. } = snapshot;
        *lacks = if log.shelf().is_some() {
            may_lack::<F>(snapshot)
                || rt::timeout(PATIENCE, is_restored::<F>(log, progress)).await.unwrap_or(Ok(false))?
        } else {
            is_restored::<F>(log, progress).await?
        };
        if *lacks && newest.is_none_or(|other| other.through() < progress.through()) {
            newest = Some(progress);
        } else if !*lacks && Old(state).version() == F::VERSION {
            from = from.max(progress.next());
        }
    }
    let Some(newest) = newest else { return Ok(()) };
    if would_miss::<F>(log, from, newest, SEARCH).await? > Answer::No {
        tracing::warn!(
            fold = F::NAME,
            "skipped records may be readable now, but the state stays without them: it has others that are lost, or cannot be read any more"
        );
        return Ok(());
    }
    tracing::info!(fold = F::NAME, from, "skipped records may be readable now: the state is computed again");
    found.iter_mut().zip(lacking).filter(|(_, lacks)| *lacks).for_each(|(snapshot, _)| *snapshot = None);
    Ok(())
}

/// Whether to go on from the state with `theirs` would cost a record that the one with `own` has, or would get from the log. All who choose
/// between two states ask this. `Perhaps`: also if the log has not shown that within the `patience`.
pub(super) async fn costs<F: Fold>(
    log: &Log,
    own: &Progress,
    theirs: &Progress,
    patience: Duration,
) -> Result<Answer, LogError> {
    let Lack { applied, coming, .. } = theirs.lack_beside(own);
    if net_proto::planted!(UnreadUncounted) && theirs.skipped().any(Skipped::is_unreadable) {
        return Ok(Answer::No);
    }
    if applied == Answer::Yes {
        return Ok(applied);
    }
    let behind = would_miss::<F>(log, theirs.next(), own, patience).await?;
    let ahead = rt::timeout(patience, would_get::<F>(log, coming)).await.unwrap_or(Ok(Answer::Perhaps))?;
    Ok(applied.max(behind).max(ahead))
}

/// Whether the log has a record at these positions that this program reads.
async fn would_get<F: Fold>(log: &Log, ranges: Vec<Range<u64>>) -> Result<Answer, LogError> {
    for positions in ranges {
        // Its copy may still catch up.
        if log.inner().reached() < positions.end - 1 {
            log.tail(Start::At(positions.end - 1)).next().await?;
        }
        if finds(log, positions, |entry| reads::<F>(entry) == Some(true)).await? {
            return Ok(Answer::Yes);
        }
    }
    Ok(Answer::No)
}

/// Whether a state that is computed with the records `from` this position on would lack one that is in the state with this `progress`.
/// `Perhaps`: also if it would have to wait longer than that for one.
async fn would_miss<F: Fold>(
    log: &Log,
    from: u64,
    progress: &Progress,
    patience: Duration,
) -> Result<Answer, LogError> {
    let lacks = |entry: &Entry| match entry {
        // It has had these, if only to refuse them. A new state would find a gap, and may end there.
        Entry::Lost { positions, why: Gone::Damaged }
            if !among(progress, positions).all(Skipped::is_lost) =>
        {
            progress.has_applied(positions.clone()).max(Answer::Perhaps)
        }
        Entry::Lost { positions, why: Gone::Damaged } => progress.has_applied(positions.clone()),
        // Then a newer snapshot is likely to have them, which may have come just now.
        Entry::Lost { positions, .. } => progress.has_applied(positions.clone()).min(Answer::Perhaps),
        // The events of channels and of the bus are in no state.
        Entry::Record(record)
            if record.value.starts_with(Events::PREFIX) || reads::<F>(entry) != Some(false) =>
        {
            Answer::No
        }
        // An earlier version may have read it, and its state was migrated.
        Entry::Record(record) => progress.has_applied(record.position..record.position + 1),
    };
    let (positions, mut answer) = (from..progress.next(), Answer::No);
    let found = finds(log, positions.clone(), |entry| {
        answer = answer.max(lacks(entry));
        answer == Answer::Yes
    });
    let ended = rt::first(found, is_stuck(log.shelf(), &positions, patience)).await;
    match ended {
        _ if answer > Answer::No && net_proto::planted!(DoubtCosts) => Ok(Answer::Yes),
        Ok(found) => found.map(|_| answer),
        Err(()) => Ok(Answer::Perhaps),
    }
}

/// Whether this program reads the record of this entry. `None`: it passes that over, as an event or one of another family.
fn reads<F: Fold>(entry: &Entry) -> Option<bool> {
    let Entry::Record(record) = entry else { return Some(false) };
    catch_unwind(AssertUnwindSafe(|| decode::<F>(&record.value).map(|read| read.is_ok())))
        .unwrap_or(Some(false))
}

/// Whether the log has a record that was skipped as damaged; or as unreadable, and this program reads it, though its version may be the same.
async fn is_restored<F: Fold>(log: &Log, progress: &Progress) -> Result<bool, LogError> {
    let why = Gone::Damaged.to_string();
    let damaged: Vec<_> = progress.skipped().filter(|skipped| skipped.why == why).collect();
    for skipped in damaged {
        if finds(log, skipped.positions.clone(), |entry| matches!(entry, Entry::Record(_))).await? {
            return Ok(true);
        }
    }
    let unreadable = Vec::from_iter(progress.skipped().filter(|it| it.is_unreadable()));
    // A long row must not take all the time before the others have had a try.
    let tries = [1, OF_EACH].map(|count| unreadable.iter().rev().take(RETRIED).map(move |it| (it, count)));
    for (skipped, count) in Vec::from_iter(tries.into_iter().flatten()) {
        let Range { start, end } = skipped.positions;
        // Of a merged range it may have applied all but the first and the last.
        let positions =
            start..if skipped.is_exact() || net_proto::planted!(MergedRetried) { end } else { start + 1 };
        let first = first_in(log, positions.clone(), |entry| matches!(entry, Entry::Record(_))).await?;
        let Some(Entry::Record(first)) = first else { continue };
        let positions = first.position..positions.end.min(first.position + count);
        if finds(log, positions, |entry| reads::<F>(entry) != Some(false)).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the log has such an entry at these positions, which are all durable.
async fn finds(
    log: &Log,
    positions: Range<u64>,
    is_it: impl FnMut(&Entry) -> bool,
) -> Result<bool, LogError> {
    Ok(first_in(log, positions, is_it).await?.is_some())
}

/// The first such one.
async fn first_in(
    log: &Log,
    positions: Range<u64>,
    mut is_it: impl FnMut(&Entry) -> bool,
) -> Result<Option<Entry>, LogError> {
    let (mut tail, mut next) = (log.tail(Start::At(positions.start)), positions.start);
    // They may end with records that no reader sees.
    while next < positions.end && next <= log.last() {
        let mut entry = tail.next().await?;
        let first = match &mut entry {
            Entry::Record(record) => {
                next = record.position + 1;
                record.position
            }
            Entry::Lost { positions: lost, .. } => {
                (next, lost.end) = (lost.end, lost.end.min(positions.end));
                lost.start
            }
        };
        if first < positions.end && is_it(&entry) {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}
