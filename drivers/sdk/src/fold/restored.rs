//! Snapshots that were taken without records which can be read now: damaged ones that are back, and those that an older program did not know.

use std::future::pending;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use net_proto::bus::mesh::Entry as Events;
use net_proto::fold::{Outcome, Progress, Skipped, Snapshot};

use super::record::decode;
use super::{Fold, Old};
use crate::log::losses::Losses;
use crate::log::shelf::Shelf;
use crate::log::{Entry, Gone, Log, LogError, Start};
use crate::rt;

/// How long the other members of a replicated log are waited for. Whether a voter that is away has the records, nobody can say.
const PATIENCE: Duration = Duration::from_secs(3);
/// The same for a damaged record, if a state would stay without others for want of it: two members may let their turns pass.
const SEARCH: Duration = Duration::from_secs(12);
/// So many ranges of unreadable records are tried again, each at the cost of a read. Those of a newer program are the newest.
const RETRIED: usize = 16;

/// Whether it may lack records of members that were updated before this one.
pub(super) fn may_lack<F: Fold>(snapshot: &Snapshot) -> bool {
    Old(&snapshot.state).version() < F::VERSION && snapshot.progress.skipped().next().is_some()
}

fn among<'a>(progress: &'a Progress, positions: &'a Range<u64>) -> impl Iterator<Item = &'a Skipped> {
    progress.skipped().filter(|it| it.positions.start < positions.end && positions.start < it.positions.end)
}

/// Puts the snapshot that the members of a replicated log pass on in the place of those that may lack their records: if it has this
/// version, or if the older program has skipped records only behind it, which the log has kept for this one.
pub(super) async fn take_over<F: Fold>(found: &mut [Option<Snapshot>; 2], log: &Log) -> Result<(), LogError> {
    let own = found.iter().flatten().filter(|it| may_lack::<F>(it)).max_by_key(|it| it.progress.through());
    let (Some(shelf), Some(own)) = (log.shelf(), own) else { return Ok(()) };
    let Some(theirs) = shelf.load(F::NAME, None).await else { return Ok(()) };
    let (version, next) = (Old(&theirs.state).version(), theirs.progress.next());
    let is_earlier = version == Old(&own.state).version()
        && own.progress.skipped().any(|skipped| skipped.positions.end > next)
        && theirs.progress.skipped().all(|it| it.is_refused() || own.progress.has_skipped(&it.positions));
    let is_better =
        version == F::VERSION || is_earlier && !would_miss::<F>(log, next, &own.progress, SEARCH).await?;
    // Its maker may have gone back to an older program before this member did.
    let is_short = theirs
        .progress
        .skipped()
        .any(|it| it.is_unreadable() && own.progress.outcome(it.positions.start) == Outcome::Applied);
    if !is_better || is_short || theirs.progress.through() > log.inner().reached() {
        return Ok(());
    }
    let mut theirs = Some(Snapshot { log: log.inner().number(), ..theirs });
    for snapshot in found {
        if snapshot.as_ref().is_some_and(may_lack::<F>) {
            *snapshot = theirs.take();
        }
    }
    Ok(())
}

/// The same for snapshots of a state that has gone on without lost records: if the one that members pass on has some of those, and going on
/// from it costs no other.
pub(super) async fn make_up<F: Fold>(found: &mut [Option<Snapshot>; 2], log: &Log) {
    let own = found.iter().flatten().map(|it| &it.progress).max_by_key(|it| it.through());
    let own = own.filter(|own| own.skipped().any(Skipped::is_lost));
    let (Some(shelf), Some(own)) = (log.shelf(), own) else { return };
    let Ok(Some(theirs)) = rt::timeout(PATIENCE, shelf.load(F::NAME, None)).await else { return };
    let Snapshot { progress, state, .. } = &theirs;
    let lost = Losses::of(progress);
    if !Losses::of(own).exceeds(&lost, progress.next()) {
        return;
    }
    let is_better = Old(state).version() == F::VERSION
        && progress.through() <= log.inner().reached()
        && progress.skipped().all(|it| it.is_refused() || own.has_skipped(&it.positions))
        && would_miss::<F>(log, progress.next(), own, PATIENCE).await == Ok(false);
    if !is_better {
        return tracing::warn!(
            fold = F::NAME,
            "the snapshot of another member has records that this state lacks, but is not taken, as it may lack others: `skipped()` names them"
        );
    }
    tracing::info!(
        fold = F::NAME,
        "the state goes on from a snapshot of another member, which has records that it lacked"
    );
    *found = [Some(Snapshot { log: log.inner().number(), ..theirs }), None];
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
    if would_miss::<F>(log, from, newest, SEARCH).await? {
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

/// Whether a state that is computed with the records `from` this position on would lack one that is in the state with this `progress`, or have to
/// wait for it longer than that.
async fn would_miss<F: Fold>(
    log: &Log,
    from: u64,
    progress: &Progress,
    patience: Duration,
) -> Result<bool, LogError> {
    let is_lacking = |entry: &Entry| match entry {
        // It has had these, if only to refuse them. A new state would find a gap, and may end there.
        Entry::Lost { positions, why: Gone::Damaged }
            if !among(progress, positions).all(Skipped::is_lost) =>
        {
            true
        }
        Entry::Lost { positions, .. } => !progress.has_skipped(positions),
        // The events of channels and of the bus are in no state.
        Entry::Record(record) if record.value.starts_with(Events::PREFIX) => false,
        // An earlier version may have read it, and its state was migrated.
        Entry::Record(record) => {
            !reads::<F>(&record.value) && !progress.has_skipped(&(record.position..record.position + 1))
        }
    };
    let positions = from..progress.next();
    rt::first(finds(log, positions.clone(), is_lacking), is_stuck(log.shelf(), &positions, patience))
        .await
        .unwrap_or(Ok(true))
}

/// Or passes it over.
fn reads<F: Fold>(record: &[u8]) -> bool {
    catch_unwind(AssertUnwindSafe(|| decode::<F>(record).is_none_or(|read| read.is_ok()))).unwrap_or(false)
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
    reads_any::<F>(log, unreadable(progress).collect()).await
}

/// Whether to go on from the state with `theirs` would cost the one with `own` a record. Its log has lost those from `lost` on.
pub(super) async fn costs<F: Fold>(log: &Log, own: &Progress, theirs: &Progress, lost: u64) -> bool {
    if Losses::of(theirs).exceeds(&Losses::of(own), lost) {
        return true;
    }
    let unread = Vec::from_iter(unreadable(theirs).filter(|_| !net_proto::planted!(UnreadUncounted)));
    let has_applied = |mut positions: Range<u64>| {
        !own.has_skipped(&positions) && positions.any(|position| own.outcome(position) == Outcome::Applied)
    };
    if unread.iter().any(|it| has_applied(it.start..it.end.min(own.next()))) {
        return true;
    }
    let ahead = unread.into_iter().map(|it| it.start.max(own.next())..it.end).filter(|it| !it.is_empty());
    let ahead = Vec::from_iter(ahead);
    let reads_one = async {
        // Its copy may still catch up.
        if let Some(last) = ahead.last() {
            log.tail(Start::At(last.end - 1)).next().await?;
        }
        for positions in ahead {
            let is_read = |entry: &Entry| matches!(entry, Entry::Record(record) if reads::<F>(&record.value));
            if finds(log, positions, is_read).await? {
                return Ok(true);
            }
        }
        Ok::<_, LogError>(false)
    };
    rt::timeout(SEARCH, reads_one).await.is_ok_and(|reads| reads == Ok(true))
}

/// The records of which it is known that a state could not read them.
fn unreadable(progress: &Progress) -> impl Iterator<Item = Range<u64>> {
    let sure = |it: &Skipped| {
        it.positions.start..if it.is_exact() { it.positions.end } else { it.positions.start + 1 }
    };
    progress.skipped().filter(|it| it.is_unreadable()).map(sure)
}

/// Whether this program reads the first record that the log has of one of the last of these ranges.
async fn reads_any<F: Fold>(log: &Log, ranges: Vec<Range<u64>>) -> Result<bool, LogError> {
    for positions in ranges.into_iter().rev().take(RETRIED) {
        let first = first_in(log, positions, |entry| matches!(entry, Entry::Record(_))).await?;
        if matches!(first, Some(Entry::Record(record)) if reads::<F>(&record.value)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the log has such an entry at these positions, which are all durable.
async fn finds(log: &Log, positions: Range<u64>, is_it: impl Fn(&Entry) -> bool) -> Result<bool, LogError> {
    Ok(first_in(log, positions, is_it).await?.is_some())
}

/// The first such one.
async fn first_in(
    log: &Log,
    positions: Range<u64>,
    is_it: impl Fn(&Entry) -> bool,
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
