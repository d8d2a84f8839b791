//! Members run different versions of a state, and those make different things of some records.

use net_sdk::FoldError;
use net_sdk::fold::{Fold, Verdict};

use super::crew::{ALL, Crew, DESK, KEEP, MINUTE, Outcome, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH};
use super::tally::{self, Kind, NEW, OLD, PATCHED, Tally};
use crate::grammar::work::ms;
use crate::journal;
use crate::plan::DiskFault;

/// All have had the old program, and these have the new one.
fn update(crew: &mut Crew, nodes: &[u32]) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&VOTERS, OLD)?;
    crew.trim(&VOTERS)?;
    nodes.iter().try_for_each(|node| crew.install(&[*node], NEW))?;
    crew.floods(1)
}

/// What only the new program has accepted is undone. The next update is passed on again.
pub(super) fn some_go_back(crew: &mut Crew) -> Outcome {
    let (updated, others) = VOTERS.split_at(crew.case([1, 2]));
    update(crew, updated)?;
    crew.appends(1, Kind::Bold, 0)?;
    crew.trim(updated)?;
    crew.agree(updated, &[])?;
    crew.agree(others, &[Kind::Bold])?;
    crew.install(updated, OLD)?;
    crew.agree(&VOTERS, &[Kind::Bold])?;
    crew.trim(&VOTERS)?;
    crew.install(&[3], NEW)?;
    crew.floods(3)?;
    let bold = crew.appends(3, Kind::Bold, 0)?;
    crew.trim(&[3])?;
    crew.elects(3)?;
    crew.install(&[SPARE], NEW)?;
    let (applied, _) = crew.account(SPARE)?;
    crew.holds("updated: members pass on the snapshot of the newest version", applied.contains(&bold))
}

/// That takes a `migrate`, and what the new program has accepted stays.
pub(super) fn all_go_back(crew: &mut Crew) -> Outcome {
    update(crew, &VOTERS)?;
    crew.appends(1, Kind::Bold, 0)?;
    crew.trim(&VOTERS)?;
    crew.rests(1)?;
    let call = tally::open(crew.log(1), OLD);
    crew.fails(1, "updated: nobody has the old state", call, |it| {
        matches!(it, FoldError::Version { found: 2, own: 1, .. })
    })?;
    VOTERS.into_iter().try_for_each(|node| crew.install(&[node], PATCHED))?;
    crew.trim(&VOTERS)?;
    crew.install(&[SPARE], OLD)?;
    crew.agree(&[1, 2, 3, SPARE], &[])
}

/// The others skip such records, and make up for them when they are updated.
pub(super) fn early_records(crew: &mut Crew) -> Outcome {
    let is_away = crew.case([true, false]);
    update(crew, &[1])?;
    if is_away {
        crew.stops(1)?;
    }
    crew.appends(2, Kind::Novel, 0)?;
    (0..2).try_for_each(|_| crew.floods(2))?;
    crew.agree(&[2, 3], &[Kind::Novel])?;
    [2, 3, 1].into_iter().try_for_each(|node| crew.install(&[node], NEW))?;
    crew.agree(&VOTERS, &[])?;
    crew.trim(&VOTERS)
}

/// The same from a log that keeps everything, also if the version stays.
pub(super) fn made_up_from_the_log(crew: &mut Crew) -> Outcome {
    let program = crew.case([PATCHED, NEW]);
    crew.found(ALL)?;
    crew.compute(&VOTERS, OLD)?;
    for kind in [Kind::Plain, Kind::Novel, Kind::Plain] {
        crew.appends(1, kind, 0)?;
        crew.agree(&VOTERS, &[Kind::Novel])?;
        // With a snapshot.
        crew.rests(2)?;
        crew.compute(&[2], OLD)?;
    }
    crew.install(&VOTERS, program)?;
    crew.agree(&VOTERS, &[])
}

/// The update does not count as taken back while that voter is away, or has only just started.
pub(super) fn updated_is_away(crew: &mut Crew) -> Outcome {
    let is_starting = crew.case([false, true]);
    update(crew, &[1])?;
    crew.kills(1);
    if is_starting {
        crew.open(&[1])?;
    }
    crew.appends(2, Kind::Bold, 0)?;
    crew.floods(2)?;
    crew.world.run_for(ms(17_000))?;
    crew.floods(2)?;
    crew.install(&[1], NEW)?;
    crew.agree(&[1], &[])
}

/// The new program makes its first snapshot behind a cut, and those of the old one go further by the time that they meet. So only the
/// updated member holds it.
fn update_apart(crew: &mut Crew) -> Outcome {
    // A flood makes a snapshot due, and removes nothing.
    crew.found(8 * KEEP)?;
    crew.elects(2)?;
    crew.compute(&[2, 3], OLD)?;
    crew.compute(&[1], NEW)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.agree(&[1], &[])?;
    crew.cuts(1, true);
    crew.rests(1)?;
    crew.floods(2)?;
    crew.cuts(1, false);
    crew.latest(1)?;
    crew.world.run_for(WATCH / 2)
}

/// The others keep what they skip for it.
pub(super) fn updated_apart(crew: &mut Crew) -> Outcome {
    update_apart(crew)?;
    crew.kills(1);
    crew.appends(2, Kind::Novel, 0)?;
    (0..6).try_for_each(|_| crew.floods(2))?;
    crew.install(&[1], NEW)?;
    crew.agree(&[1], &[])
}

/// It trims again, behind the snapshots of the old program, whether it goes back to that or computes nothing.
pub(super) fn taken_back_apart(crew: &mut Crew) -> Outcome {
    update_apart(crew)?;
    if crew.case([true, false]) {
        crew.install(&[1], OLD)?;
    }
    (0..2).try_for_each(|_| crew.floods(2))?;
    crew.trim(&[2, 3, 1])?;
    crew.install(&[1, SPARE], OLD)?;
    crew.agree(&[1, 2, 3, SPARE], &[])
}

/// It needs records that the others have removed, and cannot read their snapshot before it is updated, too.
pub(super) fn old_is_away(crew: &mut Crew) -> Outcome {
    update(crew, &[1, 2])?;
    crew.cuts(3, true);
    crew.world.run_for(WATCH)?;
    crew.appends(1, Kind::Bold, 0)?;
    crew.trim(&[1, 2])?;
    crew.cuts(3, false);
    let latest = crew.latest(3)?;
    let call = crew.states[&3].account(latest);
    crew.fails(3, "updated: an open state lacks records", call, |it| {
        matches!(it, FoldError::Version { found: 2, own: 1, .. })
    })?;
    crew.install(&[3], NEW)?;
    crew.agree(&VOTERS, &[])
}

/// The old program has skipped a record that the new one has read, so that stays for the next update.
pub(super) fn unread_stays(crew: &mut Crew) -> Outcome {
    update(crew, &[1])?;
    crew.appends(1, Kind::Novel, 0)?;
    crew.trim(&[1])?;
    crew.rests(1)?;
    crew.floods(2)?;
    crew.world.run_for(ms(17_000))?;
    crew.floods(2)?;
    crew.install(&[2, 3], NEW)?;
    crew.agree(&[2, 3], &[])
}

/// A member goes back through `migrate`, with a record that the others have refused.
pub(super) fn compared(crew: &mut Crew) -> Outcome {
    let asks = crew.case([2, DESK]);
    let finds = |crew: &mut Crew, verdict| {
        let call = if asks == DESK {
            let remote = crew.remote(2)?;
            crew.begins(DESK, async move { remote.compare(Tally::<OLD>::NAME).await.ok().flatten() })
        } else {
            let log = crew.log(2);
            crew.begins(2, async move { log.compare(Tally::<OLD>::NAME).await })
        };
        crew.floods(3)?;
        let mut due = vec![(crew.id(1), verdict), (crew.id(3), Verdict::Same)];
        due.sort_by_key(|(member, _)| *member);
        let found = crew.ends("compared: it ends", &call)?;
        crew.equal("compared: states are", found, Some(due))
    };
    update(crew, &[1])?;
    crew.appends(1, Kind::Bold, 0)?;
    finds(crew, Verdict::Version(2))?;
    crew.rests(1)?;
    crew.compute(&[1], PATCHED)?;
    finds(crew, Verdict::Different)?;
    repair(crew)
}

/// As the guide says, from the state of member 1, while the log goes on.
fn repair(crew: &mut Crew) -> Outcome {
    let copy = |crew: &Crew, from, to| {
        [RECORDS, SNAPSHOTS, STATE].into_iter().for_each(|which| crew.copies(which, from, to));
    };
    [2, 3].into_iter().try_for_each(|node| crew.rests(node))?;
    crew.closes(1)?;
    copy(crew, 1, DESK);
    crew.floods(2)?;
    crew.install(&[1], PATCHED)?;
    for (wrong, other) in [(2, 3), (3, 2)] {
        crew.names(&[1, other])?;
        crew.stops(wrong)?;
        copy(crew, DESK, wrong);
        crew.floods(1)?;
        let call = crew.builder(wrong)?.restore();
        crew.does(wrong, "restored: a copy is", call).map(|log| crew.has(wrong, log))?;
        crew.compute(&[wrong], PATCHED)?;
        crew.names(&VOTERS)?;
    }
    crew.agree(&VOTERS, &[])
}

/// States are compared with those of all members, also of one without a vote.
pub(super) fn learner_compared(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.compute(&[1, 2, 3, SPARE], OLD)?;
    crew.appends(SPARE, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    let asks = crew.case([1, SPARE]);
    let others = [1, 2, 3, SPARE].into_iter().filter(|node| *node != asks);
    let (log, mut due) = (crew.log(asks), Vec::from_iter(others.map(|node| (crew.id(node), Verdict::Same))));
    due.sort_by_key(|(member, _)| *member);
    let found = crew.on(asks, "compared: it ends", async move { log.compare(Tally::<OLD>::NAME).await })?;
    crew.equal("compared: each other member is", found, Some(due))
}

/// The only voter with the new program restarts, and cannot check its snapshots for minutes. Nobody has taken its update back.
pub(super) fn still_starting(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(2)?;
    crew.compute(&VOTERS, OLD)?;
    crew.trim(&VOTERS)?;
    crew.install(&[1], NEW)?;
    crew.appends(1, Kind::Bold, 0)?;
    crew.trim(&VOTERS)?;
    crew.world.run_for(WATCH)?;
    crew.closes(1)?;
    crew.world.run_for(WATCH)?;
    let before = crew.snapshots(2);
    crew.folder(1, SNAPSHOTS).worsen(0, &DiskFault::Errors(1_000_000));
    let _opening = crew.begin_to_open(&[1], &|log| log)?;
    for _ in 0..12 {
        crew.floods(2)?;
        crew.world.run_for(ms(9_000))?;
    }
    crew.equal("updated: that is not taken back while its member starts", crew.snapshots(2), before)
}

/// A learner that has computed nothing cannot list its snapshots, or is away.
pub(super) fn learner_starting(crew: &mut Crew) -> Outcome {
    let is_there = crew.case([true, false]);
    crew.found(KEEP)?;
    crew.compute(&VOTERS, OLD)?;
    crew.open_as(&[SPARE], &|log| log.learner())?;
    crew.trim(&VOTERS)?;
    crew.install(&[1], NEW)?;
    crew.trim(&VOTERS)?;
    crew.closes(SPARE)?;
    crew.folder(SPARE, SNAPSHOTS).worsen(0, &DiskFault::Errors(1_000_000));
    let _opening = is_there.then(|| crew.begin_to_open(&[SPARE], &|log| log.learner())).transpose()?;
    crew.closes(1)?;
    crew.open(&[1])?;
    crew.patience = 3 * MINUTE;
    crew.compute(&[1], OLD)
}

/// All old states have skipped a record, so none can be given: an old program that needs one is told so, however many snapshots they have made.
pub(super) fn none_to_give(crew: &mut Crew) -> Outcome {
    update(crew, &[1])?;
    crew.appends(1, Kind::Novel, 0)?;
    (0..2).try_for_each(|_| crew.trim(&VOTERS))?;
    let node = crew.case([SPARE, 1]);
    crew.stops(node)?;
    crew.open(&[node])?;
    crew.patience = 2 * MINUTE;
    let call = tally::open(crew.log(node), OLD);
    crew.fails(node, "updated: nobody has a whole old state", call, |it| {
        matches!(it, FoldError::Version { found: 2, own: 1, .. })
    })
}

/// The only updated member closes its state again and again, each time for less than 10 s. Such pauses do not add up.
pub(super) fn pauses(crew: &mut Crew) -> Outcome {
    update(crew, &[1])?;
    crew.appends(1, Kind::Bold, 0)?;
    crew.trim(&VOTERS)?;
    crew.rests(1)?;
    crew.compute(&[1], NEW)?;
    crew.world.run_for(WATCH)?;
    let (before, open) = (crew.snapshots(2), crew.case([WATCH / 4, 3 * WATCH]));
    for _ in 0..4 {
        crew.rests(1)?;
        crew.world.run_for(2 * WATCH)?;
        crew.equal("updated: that is not taken back in a short pause", &crew.snapshots(2), &before)?;
        crew.compute(&[1], NEW)?;
        crew.world.run_for(open)?;
    }
    Ok(())
}

/// Nobody asks for it. One member cannot be compared at first, as it is away or has closed its state; it is named all the same.
pub(super) fn compared_later(crew: &mut Crew) -> Outcome {
    update(crew, &[1])?;
    crew.appends(1, Kind::Bold, 0)?;
    crew.account(1)?;
    crew.account(2)?;
    crew.rests(1)?;
    crew.compute(&[1], PATCHED)?;
    let is_away = crew.case([true, false]);
    if is_away {
        crew.cuts(2, true);
    } else {
        crew.rests(2)?;
    }
    crew.world.run_for(4 * WATCH)?;
    let mut ended = Ok(());
    let lines = journal::during(|| {
        crew.cuts(2, false);
        let closed = (!is_away).then_some(2);
        ended = crew.compute(closed.as_slice(), OLD).and_then(|()| crew.world.run_for(MINUTE));
    });
    ended?;
    let member = format!("member={}", crew.id(2));
    let is_named = lines.iter().any(|it| it.starts_with("the state differs") && it.ends_with(&member));
    crew.holds("compared: an error names each member that differs after an update", is_named)
}
