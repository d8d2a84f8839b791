//! A state is forgotten, and mostly opened again. The note of either comes late, or while something else is under way.

use net_proto::replica::Saved;
use net_sdk::fold::FoldError;
use net_sdk::rt;

use super::crew::{
    Crew, DESK, KEEP, MINUTE, Outcome, PATIENCE, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH,
};
use super::events::{self, CHANNEL};
use super::tally::{self, Kind, LENIENT, OLD, Tally};
use super::verify::verify;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

fn has_note(crew: &Crew, node: u32, stage: &str) -> bool {
    crew.files(node, SNAPSHOTS, "").iter().any(|it| it.ends_with(stage))
}

/// Goes on to the moment at which a member has such a file.
fn notes(crew: &mut Crew, node: u32, stage: &str) -> Outcome {
    let end = crew.world.now() + PATIENCE;
    while !has_note(crew, node, stage) {
        crew.holds("forgotten: a member notes it", crew.world.now() < end)?;
        crew.world.run_for(ms(1))?;
    }
    Ok(())
}

/// Member 3 hears of it, and stops. All records are still there.
fn forget(crew: &mut Crew) -> Outcome {
    crew.rests(1)?;
    crew.forgets(1)?;
    notes(crew, 3, ".ended")?;
    crew.world.run_for(WATCH / 4)?;
    crew.stops(3)
}

/// Then 1 and 2 have trimmed behind a snapshot. A learner has missed all of it.
fn open_again(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.open(&[SPARE])?;
    crew.closes(SPARE)?;
    crew.compute(&[1], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.shows(3, "shown: a state is known", WATCH, &|it| !it.folds.is_empty())?;
    forget(crew)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&[1, 2])
}

/// These come back, and the log goes on without member 1. That has the state.
fn goes_on(crew: &mut Crew, back: &[u32]) -> Outcome {
    crew.open(back)?;
    (0..3).try_for_each(|_| crew.floods(2))?;
    crew.install(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// Member 3 is back with the old note. The snapshot of member 2 is damaged, or cannot be read. It finds that out, and starts once more before it meets the other one.
pub(super) fn damaged(crew: &mut Crew) -> Outcome {
    open_again(crew)?;
    [1, 2].into_iter().try_for_each(|node| crew.stops(node))?;
    let files = crew.snapshots(2);
    if crew.case([true, false]) {
        files.iter().for_each(|file| crew.spoils(2, file));
    } else {
        crew.folder(2, SNAPSHOTS).fail_reads(files.into_iter().collect());
    }
    let _opening = crew.begin_to_open(&[2], &|log| log)?;
    crew.world.run_for(4 * WATCH)?;
    crew.kills(2);
    goes_on(crew, &[2, 3])
}

/// Member 2 has lost the files. Or the learner has had room only to note that the state is needed.
pub(super) fn absent(crew: &mut Crew) -> Outcome {
    open_again(crew)?;
    if crew.case([true, false]) {
        [1, 2].into_iter().try_for_each(|node| crew.stops(node))?;
        let mut notes = crew.files(2, SNAPSHOTS, "");
        notes.retain(|file| !crew.snapshots(2).contains(file));
        crew.holds(
            "verified: a note does not pass for a snapshot",
            verify(&crew.folder(2, RECORDS), &notes).is_err(),
        )?;
        crew.removes(2, SNAPSHOTS, "");
        return goes_on(crew, &[2, 3]);
    }
    crew.folder(SPARE, SNAPSHOTS).resize(1);
    let _opening = crew.begin_to_open(&[SPARE], &|log| log)?;
    crew.world.run_for(WATCH)?;
    [1, 2, SPARE].into_iter().for_each(|node| crew.kills(node));
    crew.folder(SPARE, SNAPSHOTS).resize(u64::MAX);
    let _openings = crew.begin_to_open(&[SPARE, 3], &|log| log)?;
    crew.world.run_for(4 * WATCH)?;
    let notes = [SPARE, 3].map(|node| has_note(crew, node, ".ended"));
    crew.equal("covered: an old note gives way where a newer snapshot was offered", notes, [false; 2])
}

/// Member 2 has missed the forgetting, and cannot note that the state is opened again. What it holds would lose against the old note.
pub(super) fn outdated(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    VOTERS.into_iter().try_for_each(|node| {
        crew.shows(node, "shown: a state is known", WATCH, &|it| !it.folds.is_empty())
    })?;
    crew.world.run_for(WATCH)?;
    crew.folder(2, SNAPSHOTS).worsen(0, &DiskFault::Full);
    forget(crew)?;
    let calls = [crew.begins(1, tally::open(crew.log(1), OLD))];
    crew.wait("covered: a state opens only when a majority knows of it", WATCH, &calls)?;
    crew.shows(1, "covered: a state is known only to a majority that has noted it", WATCH, &|it| {
        it.folds.is_empty()
    })?;
    crew.folder(2, SNAPSHOTS).mend(0);
    let _state = crew.succeeds("state: it opens when a majority has noted it", &calls[0])?;
    crew.kills(1);
    goes_on(crew, &[3])
}

/// Member 2 waits for a snapshot that nobody can read, and that member 1 goes on offering.
pub(super) fn fetching(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.closes(2)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.account(1)?;
    crew.rests(1)?;
    crew.world.run_for(WATCH)?;
    for node in [1, 3] {
        crew.folder(node, SNAPSHOTS).fail_reads(crew.snapshots(node).into_iter().collect());
    }
    crew.open(&[2])?;
    crew.world.run_for(WATCH)?;
    crew.folder(1, SNAPSHOTS).stall();
    crew.forgets(3)?;
    crew.holds("forgotten: a member notes it while it fetches", has_note(crew, 2, ".ended"))
}

/// Again and again it is dropped and forgotten at once, while records come.
pub(super) fn dropped(crew: &mut Crew) -> Outcome {
    crew.found(1 << 30)?;
    for round in 0..12 {
        let log = crew.log(1);
        let state = crew.does(1, "state: it opens", async move { log.fold::<Tally<OLD>>().await })?;
        let log = crew.log(1);
        crew.does(1, "available: records are confirmed", async move {
            // It is forgotten as the first record is committed, and the others follow.
            let first = log.append(Kind::Plain.record(0))?;
            first.await?;
            let rest = log.append_all(&vec![Kind::Plain.record(0); round + 1])?;
            drop(state);
            tally::forget(log).await?;
            Ok::<_, FoldError>(rest.await?)
        })?;
        crew.world.run_for(WATCH / 4)?;
        crew.shows(2, "forgotten: it stays so", ms(0), &|it| it.folds.is_empty())?;
    }
    Ok(())
}

/// The next call follows at once, and the disks take their time.
pub(super) fn overtaken(crew: &mut Crew) -> Outcome {
    rests(crew)?;
    for (node, delay) in [(1, 50), (2, 300), (3, 300)] {
        crew.folder(node, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(delay)));
    }
    let is_agreed = |crew: &Crew, stage| VOTERS.iter().filter(|it| has_note(crew, **it, stage)).count() >= 2;
    crew.forgets(1)?;
    crew.holds("forgotten: a majority has noted it", is_agreed(crew, ".ended"))?;
    let node = crew.case([1, 2]);
    let _state = crew.does(node, "state: it opens", tally::open(crew.log(node), OLD))?;
    crew.holds("covered: a state opens only when a majority knows of it", is_agreed(crew, ".again"))
}

/// All have the same snapshot of it, and some records are gone. Nobody has it open.
fn rests(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&VOTERS)?;
    crew.account(1)?;
    crew.rests(1)?;
    crew.world.run_for(WATCH)
}

/// Member 3 gives up the call, as it is cut off; or it has noted the end, and dies before anybody hears that. It is back when the others have
/// used the state again, and have nothing but a snapshot of it.
pub(super) fn lagging(crew: &mut Crew) -> Outcome {
    rests(crew)?;
    let is_cut_first = crew.case([true, false]);
    crew.cuts(3, is_cut_first);
    crew.folder(3, SNAPSHOTS).worsen(0, &DiskFault::Slow(ms(200)));
    let call = crew.has_begun(3, tally::forget(crew.log(3)))?;
    if !is_cut_first {
        notes(crew, 3, ".ended")?;
        crew.cuts(3, true);
    }
    crew.wait("forgotten: it takes a majority", 3 * WATCH, &[call])?;
    crew.kills(3);
    crew.folder(3, SNAPSHOTS).mend(0);
    crew.compute(&[1], OLD)?;
    crew.trim(&[1, 2])?;
    crew.rests(1)?;
    crew.removes(1, STATE, "");
    crew.cuts(3, false);
    crew.open(&[3])?;
    crew.world.run_for(WATCH)?;
    crew.install(&[3], OLD)?;
    crew.agree(&[3], &[])
}

/// Member 2 is away while it is forgotten and opened again. Then the others lose all that they have of it.
pub(super) fn missed(crew: &mut Crew) -> Outcome {
    rests(crew)?;
    crew.stops(2)?;
    crew.forgets(1)?;
    crew.compute(&[1], OLD)?;
    for node in [1, 3] {
        crew.stops(node)?;
        crew.snapshots(node).iter().for_each(|file| crew.removes(node, SNAPSHOTS, file));
    }
    crew.removes(1, STATE, "");
    crew.open(&VOTERS)?;
    notes(crew, 2, ".again")?;
    // If it were closed sooner, `verify` would rightly miss that file.
    let folder = crew.folder(3, SNAPSHOTS);
    let has_noticed = |_: &_| folder.names().iter().any(|file| Saved::in_file(file).is_some());
    crew.world.eventually(WATCH, "healed: a copy notes that its snapshot is gone", has_noticed)?;
    crew.install(&[3], OLD)?;
    crew.agree(&[3], &[])
}

/// Member 1 hears that a name is forgotten as it opens that. Its events make no snapshot before the opening has ended.
pub(super) fn disputed(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    let channel = events::open(crew, 1, 50)?;
    events::publish(crew, 1, &channel, 0..3)?;
    drop(channel);
    crew.world.run_for(3 * WATCH)?;
    crew.elects(2)?;
    crew.cuts(1, true);
    let log = crew.log(2);
    crew.does(2, "forgotten: a name is", async move { log.forget_events(CHANNEL).await })?;
    crew.shows(3, "forgotten: the others hear of it", WATCH, &|it| it.folds.is_empty())?;
    let opening = crew.mesh(1)?.channel(CHANNEL).on(&crew.log(1));
    let opening = crew.has_begun(1, async move { opening.open().await })?;
    crew.world.run_for(WATCH / 4)?;
    crew.cuts(1, false);
    let _channel = crew.succeeds("events: a name opens", &opening)?;
    crew.shows(3, "events: the name is back", 4 * WATCH, &|it| !it.folds.is_empty())
}

/// It is open on a member that is slow to answer one which has just started; or on one that has just died.
pub(super) fn unasked(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[3], OLD)?;
    crew.trim(&VOTERS)?;
    if crew.case([true, false]) {
        crew.kills(3);
        return crew.forgets(1);
    }
    crew.stops(1)?;
    crew.cuts(3, true);
    crew.open(&[1])?;
    let call = crew.has_begun(1, tally::forget(crew.log(1)))?;
    crew.wait("forgotten: a member has its time to object", WATCH / 2, std::slice::from_ref(&call))?;
    crew.cuts(3, false);
    let said = crew.ends("forgotten: the call ends", &call)?;
    let is_refused = matches!(said, Err(FoldError::StillOpen { .. } | FoldError::Reopened { .. }));
    crew.holds("forgotten: an open state is not", is_refused && !crew.snapshots(2).is_empty())
}

/// Member 1 takes no records, and so does not know that it has lost its vote. It is cut off with member 2, and is to forget the state.
/// Or member 2 is the one that has lost its vote; then its successor dies, and the leader needs member 1 for that.
pub(super) fn outvoted(crew: &mut Crew) -> Outcome {
    rests(crew)?;
    crew.open(&[SPARE])?;
    crew.elects(3)?;
    crew.folder(1, RECORDS).worsen(0, &DiskFault::Full);
    crew.floods(3)?;
    let stays = crew.case([2, 1]);
    let (log, voters) = (crew.log(3), [stays, 3, SPARE].map(|node| crew.id(node)));
    crew.does(3, "members: they change", async move { log.members(voters).await })?;
    crew.world.run_for(WATCH)?;
    if stays == 1 {
        crew.kills(SPARE);
        return crew.forgets(3);
    }
    crew.world.partition(&[1, 2], &[DESK, 3, SPARE], true);
    let call = crew.has_begun(1, tally::forget(crew.log(1)))?;
    crew.wait("forgotten: it takes a majority of those who vote now", PATIENCE, &[call])?;
    crew.holds("forgotten: a call that waits removes nothing", !crew.snapshots(2).is_empty())
}

/// Member 3 has it open, and is cut off while it is forgotten and the leader trims. It first hears member 2, which has removed nothing.
pub(super) fn doomed(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.closes(2)?;
    crew.open_as(&[2], &|log| log.keep(1 << 30))?;
    crew.elects(1)?;
    crew.compute(&[3], OLD)?;
    crew.account(3)?;
    crew.cuts(3, true);
    crew.forgets(1)?;
    crew.trim(&[1])?;
    crew.world.run_for(MINUTE)?;
    crew.cuts(3, false);
    crew.latest(3)?;
    crew.world.run_for(WATCH)?;
    crew.shows(1, "forgotten: a state that cannot go on does not come back", ms(0), &|it| it.folds.is_empty())
}

/// Member 3 has heard nothing for a moment, in which the state was opened and closed: for the first time, or again.
pub(super) fn unheard(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    if crew.case([true, false]) {
        crew.compute(&[1], OLD)?;
        crew.rests(1)?;
        crew.forgets(1)?;
    }
    crew.world.run_for(WATCH)?;
    crew.cuts(3, true);
    crew.compute(&[1], OLD)?;
    crew.rests(1)?;
    let call = crew.has_begun(3, tally::forget(crew.log(3)))?;
    crew.world.run_for(ms(100))?;
    crew.cuts(3, false);
    crew.succeeds("forgotten: a state is", &call)?;
    crew.shows(1, "forgotten: the others hear of it", WATCH, &|it| it.folds.is_empty())
}

/// Each member has closed it at another record, and all have removed the next ones since.
pub(super) fn uneven(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&VOTERS, LENIENT)?;
    for node in VOTERS {
        crew.appends(node, Kind::Plain, 0)?;
        crew.account(node)?;
        crew.rests(node)?;
    }
    crew.forgets(1)?;
    crew.trim(&VOTERS)?;
    // They still have the records in memory.
    VOTERS.into_iter().try_for_each(|node| crew.stops(node))?;
    crew.open(&VOTERS)?;
    let at_once = crew.case([3, 1]);
    VOTERS.chunks(at_once).try_for_each(|nodes| crew.compute(nodes, LENIENT))?;
    let first = crew.account(1)?;
    for node in [2, 3] {
        let other = crew.account(node)?;
        crew.equal("state: all have done without the same records", &other, &first)?;
    }
    Ok(())
}

/// Member 3 has heard that it is forgotten, and has not noticed the cut yet.
pub(super) fn given_up(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[3], OLD)?;
    crew.rests(3)?;
    crew.forgets(1)?;
    notes(crew, 3, ".ended")?;
    crew.cuts(3, true);
    opens_alone(crew)
}

/// It has only heard that it ends: that call has waited for a learner, and was given up.
pub(super) fn both_given_up(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.open(&[SPARE])?;
    crew.kills(SPARE);
    crew.compute(&[1], OLD)?;
    crew.rests(1)?;
    let call = tally::forget(crew.log(1));
    _ = crew.on(1, "forgotten: its call is given up", async { rt::timeout(WATCH, call).await })?;
    notes(crew, 3, ".ending")?;
    crew.cuts(3, true);
    crew.world.run_for(WATCH)?;
    opens_alone(crew)
}

/// Member 3 is cut off, and tries to open the state. It gives up, or waits; the others forget it meanwhile.
fn opens_alone(crew: &mut Crew) -> Outcome {
    let limit = crew.case([WATCH, PATIENCE]);
    let opening = tally::open(crew.log(3), OLD);
    let opening = crew.has_begun(3, async move { rt::timeout(limit, opening).await.ok() })?;
    crew.world.run_for(2 * WATCH)?;
    crew.forgets(1)?;
    crew.cuts(3, false);
    let opened = crew.ends("state: its opening ends", &opening)?;
    let is_open = matches!(opened, Some(Ok(_)));
    crew.equal("state: it opens if it waits for a majority", is_open, limit == PATIENCE)?;
    crew.world.run_for(2 * WATCH)?;
    crew.shows(1, "forgotten: only an opening that goes on undoes it", ms(0), &|it| {
        it.folds.is_empty() != is_open
    })?;
    crew.trim(&VOTERS)
}

/// The programs of all members have ended with it open.
pub(super) fn killed(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&VOTERS, OLD)?;
    crew.floods(1)?;
    crew.world.run_for(WATCH)?;
    VOTERS.into_iter().for_each(|node| crew.kills(node));
    crew.open(&VOTERS)?;
    crew.forgets(1)?;
    crew.trim(&VOTERS)
}
