//! A fold of a replicated log goes on from another member's snapshot, where its own copy lacks records.

use std::ops::Range;
use std::time::Duration;

use net_proto::fold::{Answer, Pace, Progress, Snapshot};

use super::{AGAIN, Batch, Stop, Task, can_miss, state};
use crate::fold::restored::Label;
use crate::fold::{Fold, restored, revive};
use crate::log::shelf::{Ask, Shelf};
use crate::log::{Entry, Gone, Log, LogError, Start};
use crate::rt;

/// Between two looks at a snapshot of a newer version, whose update may be taken back: at first, and at most.
const PAUSES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));
/// After so many in a row at which no other member has a state of this version, it gives up.
const IN_VAIN: u32 = 3;

impl<F: Fold> Task<F> {
    /// If records are lost among these and a snapshot has them, that is the state from now on: how far it goes. `Ok(None)` only if there is
    /// no such snapshot: a state that can miss records would go on without them, and pass that on to all members.
    pub(super) async fn leap(&mut self, batch: &Batch) -> Result<Option<u64>, Stop> {
        let log = &self.shared.log;
        let lost = batch.iter().find_map(|(entry, _)| match entry {
            Entry::Lost { positions, why } => Some((positions, *why)),
            Entry::Record(_) => None,
        });
        let (Some(shelf), Some((positions, why))) = (log.shelf(), lost) else { return Ok(None) };
        // If it can go on by itself, it does not give up one record for another.
        let own = {
            let held = self.now.read_arc().await;
            (why == Gone::Damaged && can_miss(&held.state, positions, why)).then(|| held.progress.clone())
        };
        let own = own.as_ref();
        let found = async {
            loop {
                let number = shelf.group.status().log;
                let mut found = load::<F>(log, shelf, (positions.clone(), why), own).await;
                if let Err(Some(label)) = found {
                    found = another(log, shelf, label, (positions.clone(), why), own).await;
                }
                let (mut in_vain, mut pause) = (0, PAUSES.0);
                while in_vain < IN_VAIN
                    && matches!((&found, why), (Err(Some(it)), Gone::Expired) if it.version > F::VERSION)
                {
                    tracing::warn!(
                        fold = F::NAME,
                        "the state waits for a snapshot of its version, which comes only when no member runs a newer one"
                    );
                    shelf.programs().set_short(F::NAME, true);
                    let will_come =
                        shelf.affirms(|answer| Ask::Older(F::NAME.into(), F::VERSION, answer)).await;
                    // Readers of a state that is open would not know that it stands.
                    in_vain = if will_come && self.shared.news().now.is_none() { 0 } else { in_vain + 1 };
                    rt::sleep(pause).await;
                    pause = PAUSES.1.min(pause * 2);
                    found = load(log, shelf, (positions.clone(), why), own).await;
                }
                shelf.programs().set_short(F::NAME, false);
                if let Err(label) = &found {
                    self.foreign = self.foreign.max(label.filter(|it| it.version != F::VERSION));
                }
                let Ok((value, progress, size)) = found else {
                    // A log that has ended answers the same.
                    return shelf.group.until(|_| true).await.map(|_| None);
                };
                // The copy may have no room for all the records up to there. After a crash it has this snapshot, or a newer one.
                log.hold_for(F::NAME, Some(progress.next()));
                if reach::<F>(log, shelf, number, progress.through()).await? {
                    return Ok(Some((value, progress, size)));
                }
            }
        };
        let found = rt::first(found, self.life.recv()).await.map_err(|_| Stop::Closed)?;
        let Some((value, progress, size)) = found.map_err(|why| Stop::Failed(why.into()))? else {
            return Ok(None);
        };
        let through = progress.through();
        let given_up = progress.lack_beside(&self.now.read_arc().await.progress).applied;
        if given_up == Answer::Yes {
            tracing::warn!(
                fold = F::NAME,
                "the state gives up records that it has had: it has missed others, and the snapshot with those lacks these. `skipped()` names them"
            );
        }
        tracing::info!(fold = F::NAME, through, "the state goes on from the snapshot of another member");
        self.heal_anew(&progress);
        self.is_halfway = false;
        self.has_abandoned = self.foreign.take().is_some_and(|it| it.version > F::VERSION);
        self.go_on_from(value, progress, size);
        Ok(Some(through))
    }

    /// This is the state from now on. Its snapshot has had so many bytes.
    pub(super) fn go_on_from(&mut self, value: F, progress: Progress, size: u64) {
        self.warn_of_unreadable(&progress);
        self.tell_losses(&progress);
        (self.now, self.interim) = (state(value, progress, self.healing.count), None);
        self.saving.iter_mut().for_each(|saving| saving.is_abandoned = true);
        self.pace = Pace::after(size);
        // Its own snapshots hold records that are of no use any more.
        self.pace.hurry();
        self.shared.tell(|news| {
            if let Some(now) = &mut news.now {
                now.clone_from(&self.now);
            }
        });
    }
}

/// Waits until the log with this number has come so far. No state is ahead of its log: after a crash its own snapshot would be taken for a
/// sign of damage. False: it was recovered meanwhile, and may have given those positions to other records.
async fn reach<F: Fold>(
    log: &Log,
    shelf: &Shelf,
    number: Option<u64>,
    position: u64,
) -> Result<bool, LogError> {
    let is_same = || shelf.group.status().log == number;
    let mut tail = log.tail(Start::At(position));
    while log.inner().reached() < position && is_same() {
        shelf.programs().set_short(F::NAME, true);
        // No reader is shown that position if its record is the log's own.
        match rt::timeout(AGAIN, tail.next()).await {
            Ok(Ok(_)) | Err(_) => {}
            Ok(Err(why)) if log.may_pass(&why) => rt::sleep(AGAIN).await,
            Ok(Err(why)) => return Err(why),
        }
    }
    shelf.programs().set_short(F::NAME, false);
    Ok(is_same())
}

/// The state of a snapshot, how far it goes, and its bytes. `Err`: the one that was found, if any. This program cannot read that; or it
/// [costs](restored::costs) a record to its `own` state, which could go on by itself.
type Found<F> = Result<(F, Progress, u64), Option<Label>>;

/// One with these records.
async fn load<F: Fold>(
    log: &Log,
    shelf: &Shelf,
    lacks: (Range<u64>, Gone),
    own: Option<&Progress>,
) -> Found<F> {
    let why = lacks.1;
    read(log, shelf, shelf.load(F::NAME, Some(lacks)).await.ok_or(None)?, why, own).await
}

/// Another one than this, which is of no use. Nothing renews the snapshots of a log that keeps everything, so it may be of a program long gone,
/// or of a state that is short. Or this copy has not yet fetched that of an update.
async fn another<F: Fold>(
    log: &Log,
    shelf: &Shelf,
    mut useless: Label,
    lacks: (Range<u64>, Gone),
    own: Option<&Progress>,
) -> Found<F> {
    if lacks.1 == Gone::Damaged {
        let next = useless.through + 1;
        let further = shelf.load(F::NAME, Some((next..next + 1, Gone::Damaged))).await;
        return read(log, shelf, further.ok_or(Some(useless))?, lacks.1, own).await;
    }
    while useless.version < F::VERSION && !net_proto::planted!(StaleFinal) {
        let newer = shelf.load_newer(F::NAME, lacks.clone(), useless.version).await;
        match read(log, shelf, newer.ok_or(Some(useless))?, lacks.1, own).await {
            Err(Some(label)) => useless = label,
            found => return found,
        }
    }
    Err(Some(useless))
}

async fn read<F: Fold>(
    log: &Log,
    shelf: &Shelf,
    mut snapshot: Snapshot,
    why: Gone,
    own: Option<&Progress>,
) -> Found<F> {
    // A later one may lack a damaged record.
    if why == Gone::Expired && restored::may_lack::<F>(&snapshot) {
        snapshot = restored::renewed::<F>(log, shelf, snapshot).await.map_err(|_| None)?;
    }
    let label = Some(Label::of(&snapshot));
    if let Some(own) = own
        && restored::costs::<F>(log, own, &snapshot.progress, restored::SEARCH).await == Ok(Answer::Yes)
    {
        return Err(label);
    }
    if restored::may_lack::<F>(&snapshot) {
        tracing::warn!(
            fold = F::NAME,
            "the state may have to do without records that an older program has skipped and removed: `skipped()` names them"
        );
    }
    let size = snapshot.size();
    let (value, progress) =
        rt::blocking(move || revive::<F>(&snapshot)).await.map_err(|_| None)?.ok_or(label)?;
    Ok((value, progress, size))
}
