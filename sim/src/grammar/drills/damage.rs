//! Records or snapshots are damaged, or cannot be read for a while.

use net_sdk::log::{Entry, Gone, LogError, Start, WhenFull};
use net_sdk::{CallError, FoldError, rt};

use super::crew::{
    ALL, Crew, DESK, KEEP, LARGE, MINUTE, Outcome, PATIENCE, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH,
};
use super::gaps::apart;
use super::tally::{self, Kind, LENIENT, NEW, OLD, Tally};
use crate::plan::DiskFault;

/// The voters lose a record in the middle, and its position is the answer.
pub(super) fn ruin(crew: &mut Crew, meanwhile: impl FnOnce(&mut Crew) -> Outcome) -> Outcome<u64> {
    crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH / 8)?;
    let position = crew.appends(1, Kind::Marked, 0)?;
    for _ in 0..2 {
        // So that no commit has two of them.
        crew.world.run_for(WATCH / 8)?;
        crew.appends(1, Kind::Plain, 0)?;
    }
    meanwhile(crew)?;
    for node in VOTERS {
        crew.closes(node)?;
        crew.damages(node, &Kind::Marked.record(0))?;
    }
    crew.open(&VOTERS).map(|()| position)
}

/// A new member gets all others. A state ends there, or names it if it can miss records.
pub(super) fn lost(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let position = ruin(crew, |_| Ok(()))?;
    crew.open(&[SPARE])?;
    let node = crew.case([SPARE, 2]);
    let gap = FoldError::Gap { positions: position..position + 1, why: Gone::Damaged };
    crew.fails(node, "lost: a state needs the record", tally::open(crew.log(node), OLD), |it| *it == gap)?;
    crew.compute(&[node], LENIENT)?;
    crew.agree(&[node], &[Kind::Marked])?;
    crew.records.remove(&position);
    crew.names(&[SPARE])?;
    crew.stops(SPARE)?;
    crew.open(&[SPARE, 5])?;
    crew.has_all(5)
}

/// A member gets the state that has it. One that has gone on without does so when it is opened again.
pub(super) fn inherited(crew: &mut Crew) -> Outcome {
    crew.may_heal = true;
    crew.found(ALL)?;
    crew.compute(&[1], OLD)?;
    ruin(crew, |crew| crew.agree(&[1], &[]))?;
    crew.compute(&[2], LENIENT)?;
    crew.rests(2)?;
    crew.compute(&[1], OLD)?;
    let (node, program) = crew.case([(SPARE, LENIENT), (3, OLD)]);
    crew.install(&[node], program)?;
    crew.world.run_for(WATCH)?;
    crew.compute(&[2], LENIENT)?;
    crew.agree(&[1, node, 2], &[])
}

/// A reader waits for that voter, and is told of no loss.
pub(super) fn awaited(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1, 2, 3, SPARE], &|log| log.replicas(4))?;
    let position = ruin(crew, |crew| crew.latest(SPARE).and_then(|_| crew.stops(SPARE)))?;
    let calls = [crew.begins(1, tally::open(crew.log(1), LENIENT))];
    crew.wait("lost: not while a voter is away", 3 * WATCH, &calls)?;
    crew.shows(1, "shown: a record is damaged", WATCH, &|it| {
        it.damaged.iter().any(|all| all.contains(&position))
    })?;
    let is_back = crew.case([true, false]);
    if is_back { crew.open(&[SPARE]) } else { crew.names(&VOTERS) }?;
    let state = crew.succeeds("lost: the wait for a voter ends", &calls[0])?;
    crew.states.insert(1, state);
    crew.agree(&[1], if is_back { &[] } else { &[Kind::Marked] })
}

/// The older half of its files.
fn loses_oldest(crew: &mut Crew, node: u32) {
    crew.kills(node);
    let files = crew.files(node, RECORDS, "0");
    files.iter().take(files.len() / 2).for_each(|file| crew.loses(node, file));
}

/// All keep their records for a state whose member is away. One loses its oldest files, which it had a reason to remove.
pub(super) fn oldest_file(crew: &mut Crew) -> Outcome {
    let when_full = crew.case([WhenFull::Trim, WhenFull::StepAside]);
    crew.keep = KEEP;
    crew.open_as(&VOTERS, &|log| log.when_full(when_full))?;
    // The member that is away has not even heard of the state in the second case.
    let first = crew.case([1, 2]);
    if first == 1 {
        crew.compute(&[1], OLD)?;
    }
    crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH / 2)?;
    crew.kills(1);
    if first == 2 {
        crew.compute(&[2], OLD)?;
        crew.kills(2);
        crew.open_as(&[2], &|log| log.when_full(when_full))?;
    }
    crew.floods(2)?;
    loses_oldest(crew, 3);
    crew.open_as(&[3], &|log| log.when_full(when_full))?;
    crew.elects(3)?;
    crew.open_as(&[1], &|log| log.when_full(when_full))?;
    crew.latest(1)?;
    crew.has_all(3)?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// It had the only snapshot, which is damaged as well: so nothing tells it that it has not removed them.
pub(super) fn oldest_and_snapshot(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[3], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(WATCH / 2)?;
    crew.kills(1);
    crew.folder(2, SNAPSHOTS).worsen(0, &DiskFault::Errors(1_000_000));
    crew.floods(2)?;
    loses_oldest(crew, 3);
    crew.files(3, SNAPSHOTS, "").iter().for_each(|file| crew.spoils(3, file));
    crew.folder(2, SNAPSHOTS).mend(0);
    crew.open(&[3])?;
    crew.elects(3)?;
    crew.open(&[1])?;
    crew.latest(1)?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// It is as if it was killed when it had removed files for room, and not noted that. The voter that may still have them is away for good.
pub(super) fn removed_unnoted(crew: &mut Crew) -> Outcome {
    crew.keep = 4 * KEEP;
    crew.open_as(&VOTERS, &|log| log.when_full(WhenFull::Trim))?;
    // Without a fold it may remove whatever it has.
    let has_state = crew.case([true, false]);
    if has_state {
        crew.compute(&[3], OLD)?;
    }
    crew.world.run_for(WATCH / 2)?;
    crew.kills(1);
    crew.floods(2)?;
    crew.world.run_for(WATCH / 2)?;
    crew.kills(2);
    loses_oldest(crew, 3);
    crew.open_as(&[3, 1], &|log| log.when_full(WhenFull::Trim))?;
    crew.appends(3, Kind::Plain, 0)?;
    let first = crew.records.keys().next().copied().unwrap_or(0);
    let log = crew.log(3);
    let entry =
        crew.does(3, "kept: a reader is answered", async move { log.tail(Start::At(first)).next().await })?;
    crew.holds("told: the records were trimmed", matches!(entry, Entry::Lost { why: Gone::Expired, .. }))?;
    crew.open_as(&[2], &|log| log.when_full(WhenFull::Trim))?;
    if has_state {
        crew.compute(&[1], OLD)?;
        crew.agree(&[1], &[])?;
    }
    Ok(())
}

/// The other archive has it from before its gap, and the third voter has trimmed it. Or that archive has lost the file with it.
pub(super) fn before_gap(crew: &mut Crew) -> Outcome {
    crew.keep = ALL;
    let calls = [crew.begin_to_open(&[1, 2], &|log| log)?, crew.begin_to_open(&[3], &|log| log.keep(KEEP))?];
    crew.have_opened(&[1, 2], &calls[0])?;
    crew.have_opened(&[3], &calls[1])?;
    crew.elects(3)?;
    apart(crew, &[Kind::Plain, Kind::Marked, Kind::Plain, Kind::Plain])?;
    crew.latest(2)?;
    crew.closes(2)?;
    let missed = crew.appends(3, Kind::Plain, 0)?;
    (0..2).try_for_each(|_| crew.trim(&[3]))?;
    // The leader would still find them in memory.
    [1, 3].into_iter().try_for_each(|node| crew.closes(node))?;
    let call = crew.begin_to_open(&[3], &|log| log.keep(KEEP))?;
    crew.open(&[2])?;
    crew.have_opened(&[3], &call)?;
    crew.latest(2)?;
    let has_no_gap = crew.finds(2, missed)?;
    crew.holds("the archive has a gap", !has_no_gap)?;
    if crew.case([true, false]) {
        crew.damages(1, &Kind::Marked.record(0))?;
        crew.open(&[1])?;
        return crew.has_all(1);
    }
    loses_oldest(crew, 2);
    crew.open(&[1, 2])?;
    crew.finds(2, 1)?;
    for position in Vec::from_iter(crew.records.range(..missed).map(|(at, _)| *at)) {
        let is_there = crew.finds(2, position)?;
        crew.holds("kept: an archive has its records from before a gap", is_there)?;
    }
    // It has what no other voter does, once the first archive has gone.
    crew.kills(1);
    crew.wipes(1);
    crew.open(&[1])?;
    let (log, voters) = (crew.log(1), [1, 3].map(|node| crew.id(node)));
    let first = crew.records.keys().next().copied().unwrap_or(0);
    crew.fails(1, "asked: old records are missed", async move { log.members(voters).await }, |it| {
        it.to_string().contains("old records")
    })?;
    let is_there = crew.finds(2, first)?;
    crew.holds("kept: an archive has its first record", is_there)
}

/// A new member gets that of another one, or one that is made anew.
pub(super) fn snapshots(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&VOTERS)?;
    crew.elects(1)?;
    let hit = crew.case([&VOTERS[..], &[1, 2]]);
    if hit != VOTERS {
        crew.rests(1)?;
    }
    crew.world.run_for(WATCH)?;
    for node in hit {
        crew.files(*node, SNAPSHOTS, "").iter().for_each(|file| crew.spoils(*node, file));
    }
    crew.install(&[SPARE], OLD)?;
    crew.agree(&[SPARE], &[])
}

/// Of the leader as a member joins, and then of one that starts. Neither takes that for a loss.
pub(super) fn unreadable(crew: &mut Crew) -> Outcome {
    let fails = DiskFault::Errors(1_000_000);
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.trim(&VOTERS)?;
    crew.elects(2)?;
    crew.folder(2, SNAPSHOTS).worsen(0, &fails);
    if crew.case([true, false]) {
        crew.install(&[SPARE], LENIENT)?;
        return crew.agree(&[SPARE], &[]);
    }
    crew.kills(2);
    let calls = crew.begin_to_open(&[2], &|log| log)?;
    crew.world.run_for(WATCH)?;
    crew.folder(2, SNAPSHOTS).mend(0);
    crew.have_opened(&[2], &calls)?;
    crew.compute(&[2], LENIENT)?;
    crew.agree(&[2], &[])?;
    crew.trim(&VOTERS)
}

/// The records stay meanwhile, and go when that is over.
pub(super) fn unwritable(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    let which = crew.case([SNAPSHOTS, STATE]);
    crew.folder(1, which).worsen(0, &DiskFault::Errors(1_000_000));
    crew.floods(2)?;
    crew.folder(1, which).mend(0);
    if crew.rng.chance(500_000) {
        crew.kills(1);
        crew.install(&[1], OLD)?;
    }
    crew.trim(&VOTERS)?;
    crew.agree(&[1], &[])
}

/// A leader that has led all the time notices that.
pub(super) fn put_back(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.appends(2, Kind::Plain, 0)?;
    crew.copies(RECORDS, 2, DESK);
    (0..3).try_for_each(|_| crew.appends(2, Kind::Plain, 0).map(drop))?;
    crew.stops(2)?;
    crew.copies(RECORDS, DESK, 2);
    crew.open(&[2])?;
    crew.has_all(2)?;
    crew.latest(2)?;
    crew.shows(2, "renewed: it votes again", PATIENCE, &|it| it.voters().count() == 3)?;
    crew.latest(2)?;
    crew.kills(1);
    crew.appends(2, Kind::Plain, 0).map(drop)
}

/// Member 3 has never heard of the state, and 2, which computes it, is away. So only 1 can keep its records.
pub(super) fn folder_lost(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.stops(3)?;
    crew.compute(&[2], OLD)?;
    crew.trim(&[1, 2])?;
    crew.copies(SNAPSHOTS, 1, DESK);
    crew.trim(&[1, 2])?;
    [2, 1].into_iter().for_each(|node| crew.kills(node));
    let named = |node| crew.snapshots(node).into_iter().next().unwrap_or_default();
    let (file, older) = (named(1), crew.folder(DESK, SNAPSHOTS).content(&named(DESK)).unwrap_or_default());
    crew.removes(1, SNAPSHOTS, "");
    if crew.case(["it is empty", "its file has an older snapshot"]) != "it is empty" {
        crew.folder(1, SNAPSHOTS).put(&file, &older);
    }
    crew.open(&[1, 3])?;
    (0..2).try_for_each(|_| crew.floods(1))?;
    let remote = crew.remote(1)?;
    let given =
        crew.does(DESK, "state: a caller asks", async move { remote.snapshot::<Tally<OLD>>().await })?;
    crew.holds("state: the member knows that it has no snapshot", given.is_none())?;
    crew.open(&[2])?;
    crew.compute(&VOTERS, OLD)?;
    crew.agree(&VOTERS, &[])?;
    crew.trim(&VOTERS)
}

/// It has written that as a leader that was cut off, and nobody has replaced it yet. The reader waits for the committed one.
pub(super) fn stale(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.open(&[SPARE])?;
    let first = crew.appends(1, Kind::Plain, 0)?;
    crew.cuts(1, true);
    let (log, records) = (crew.log(1), vec![Kind::Bold.record(0); 20]);
    drop(crew.begins(1, async move { log.append_all(&records)?.await }));
    crew.world.run_for(WATCH)?;
    let mut positions = Vec::new();
    for kind in [Kind::Plain, Kind::Marked, Kind::Plain, Kind::Plain] {
        positions.push(crew.appends(2, kind, 0)?);
        // So that no commit has two of them.
        crew.world.run_for(WATCH / 8)?;
    }
    let has_another = positions[1] <= first + 20 && crew.place(1, &Kind::Bold.record(0)).is_some();
    crew.holds("durable: an old leader has its own record there", has_another)?;
    crew.latest(SPARE)?;
    crew.closes(SPARE)?;
    crew.damages(SPARE, &Kind::Marked.record(0))?;
    crew.open(&[SPARE])?;
    [2, 3].into_iter().for_each(|node| crew.kills(node));
    crew.cuts(1, false);
    let restarts = crew.case([false, true]);
    let _opening =
        restarts.then(|| crew.stops(1).and_then(|()| crew.begin_to_open(&[1], &|log| log))).transpose()?;
    let (log, id) = (crew.log(SPARE), crew.id(1));
    crew.shows(SPARE, "healed: an old leader is heard", PATIENCE, &|it| {
        it.members.iter().any(|member| member.node == id && member.is_heard)
    })?;
    let position = positions[1];
    let calls = [crew.begins(SPARE, async move { log.tail(Start::At(position)).next().await })];
    crew.wait("same: a reader gets no record from a member that has not seen it committed", WATCH, &calls)?;
    crew.open(&[2, 3])?;
    let entry = crew.succeeds("kept: a reader is answered", &calls[0])?;
    let is_right = matches!(entry, Entry::Record(it) if it.value.starts_with(&Kind::Marked.record(0)));
    crew.holds("same: it gets the committed one", is_right)
}

/// The leader has trimmed, and the only archive has lost a commit. A new one gets those behind it, too, and can lead.
pub(super) fn amid_archive(crew: &mut Crew) -> Outcome {
    crew.open_as(&VOTERS, &|log| log.keep(KEEP))?;
    crew.closes(3)?;
    crew.open(&[3])?;
    crew.elects(1)?;
    crew.appends(3, Kind::Plain, 0)?;
    let marked = crew.appends(3, Kind::Marked, 0)?;
    crew.elects(2)?;
    crew.appends(3, Kind::Plain, 0)?;
    // The last record of one term, or the first one of the next.
    let is_last = crew.case([true, false]);
    let sought = if is_last { Kind::Marked.record(0) } else { b"\0replica".into() };
    crew.world.run_for(WATCH)?;
    let (file, at) = crew.place(3, &sought).unwrap_or_default();
    crew.elects(1)?;
    crew.trim(&[1, 2])?;
    VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
    crew.flips(3, &file, at);
    crew.open_as(&[1, 2], &|log| log.keep(KEEP))?;
    crew.open(&[3])?;
    crew.open(&[SPARE])?;
    crew.names(&[SPARE, 1, 2])?;
    crew.elects(SPARE)?;
    crew.closes(3)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.latest(SPARE)?;
    if is_last {
        crew.records.remove(&marked);
    }
    crew.has_all(SPARE)?;
    let is_there = crew.finds(SPARE, marked)?;
    crew.equal("lost: a reader is told of a record that nobody has", is_there, !is_last)
}

/// The only archive has come when the first records were trimmed. A new one gets all that this has, and takes its place.
pub(super) fn late_archive(crew: &mut Crew) -> Outcome {
    crew.open_as(&VOTERS, &|log| log.keep(KEEP))?;
    crew.elects(1)?;
    crew.trim(&VOTERS)?;
    crew.open(&[SPARE])?;
    crew.names(&[1, 2, SPARE])?;
    let first = crew.appends(SPARE, Kind::Plain, 0)?;
    if crew.case([false, true]) {
        [2, 1].into_iter().try_for_each(|node| crew.elects(node))?;
    }
    crew.trim(&[1, 2])?;
    crew.closes(3)?;
    crew.wipes(3);
    crew.open(&[3])?;
    let is_there = crew.finds(3, first)?;
    crew.holds("kept: a new archive has the records of the old one", is_there)?;
    crew.names(&VOTERS)
}

/// The voters are changed, and the new archive has not got what the old one has: that was away, or has it from before a gap.
pub(super) fn sole_archive(crew: &mut Crew) -> Outcome {
    crew.open_as(&VOTERS, &|log| log.keep(KEEP))?;
    crew.closes(3)?;
    crew.open(&[3])?;
    crew.elects(1)?;
    let old = crew.appends(3, Kind::Plain, 0)?;
    let has_gap = crew.case([false, true]);
    if !has_gap {
        crew.trim(&[1, 2])?;
        crew.latest(3)?;
    }
    crew.closes(3)?;
    crew.trim(&[1, 2])?;
    if has_gap {
        crew.open(&[3])?;
    }
    crew.open(&[SPARE])?;
    if !has_gap {
        crew.open(&[3])?;
    }
    let found = [crew.finds(3, old)?, crew.finds(SPARE, old)?];
    crew.equal("kept: only the old archive has the first record", found, [true, false])?;
    let (log, ids, name) = (crew.log(1), [1, 2, SPARE].map(|it| crew.id(it)), crew.id(3).to_string());
    let rule = "archived: `members` names the former voter that has most";
    crew.fails(1, rule, async move { log.members(ids).await }, |why| why.to_string().contains(&name))?;
    crew.closes(3)?;
    crew.open_as(&[3], &|log| log.learner())?;
    crew.names(&[1, 2, SPARE])
}

/// It keeps everything, so only its hole shows that it needs one. `members` says `Ok` when it has that again.
pub(super) fn behind_hole(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1], &|log| log.replicas(1))?;
    crew.open_as(&[2], &|log| log.keep(KEEP))?;
    crew.compute(&[2], OLD)?;
    crew.appends(1, Kind::Marked, 0)?;
    crew.trim(&[2])?;
    [2, 1].into_iter().try_for_each(|node| crew.closes(node))?;
    crew.damages(1, &Kind::Marked.record(0))?;
    crew.open(&[1, SPARE])?;
    crew.latest(SPARE)?;
    crew.world.run_for(WATCH)?;
    crew.stops(SPARE)?;
    crew.removes(SPARE, SNAPSHOTS, "");
    crew.folder(1, SNAPSHOTS).stall();
    crew.open(&[SPARE])?;
    crew.patience = MINUTE + 5 * WATCH;
    let asks = crew.case([1, SPARE]);
    let (log, id) = (crew.log(asks), crew.id(SPARE));
    let (rule, call) =
        ("state: no change is done while the new voter lacks it", async move { log.members([id]).await });
    crew.fails(asks, rule, call, |why| why.to_string().contains("snapshot"))?;
    crew.folder(1, SNAPSHOTS).go_on();
    crew.names(&[SPARE])?;
    crew.kills(1);
    crew.compute(&[SPARE], OLD)?;
    crew.agree(&[SPARE], &[])
}

/// Its disk does not say whether they count, so it gives them up, and votes again as a new copy.
pub(super) fn uncommitted(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.cuts(1, true);
    for kind in [Kind::Marked, Kind::Plain, Kind::Plain] {
        drop(crew.begins_to_append(1, kind.record(0)));
        crew.world.run_for(WATCH / 20)?;
    }
    crew.kills(1);
    crew.damages(1, &Kind::Marked.record(0))?;
    crew.appends(2, Kind::Plain, 0)?;
    crew.cuts(1, false);
    crew.open(&[1])?;
    crew.names(&VOTERS)?;
    let other = crew.case([2, 3]);
    crew.kills(other);
    crew.appends(1, Kind::Plain, 0)?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// The only voter with the record is heard, and says that it cannot read now. A reader waits for it as for one that is away, and is told of no loss.
pub(super) fn withheld(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1, 2, 3, SPARE], &|log| log.replicas(4))?;
    let position = ruin(crew, |crew| crew.latest(SPARE).and_then(|_| crew.closes(SPARE)))?;
    crew.open(&[SPARE])?;
    let leader = crew.case([1, SPARE]);
    crew.elects(leader)?;
    crew.folder(SPARE, RECORDS).fail_reads(crew.files(SPARE, RECORDS, "0").into_iter().collect());
    let log = crew.log(1);
    let calls = [crew.begins(1, async move { log.tail(Start::At(position)).next().await })];
    crew.wait("lost: not while a voter cannot read the record", 3 * WATCH, &calls)?;
    crew.folder(SPARE, RECORDS).fail_reads([].into());
    let entry = crew.succeeds("kept: a reader is answered", &calls[0])?;
    crew.holds("kept: it gets the record", matches!(entry, Entry::Record(it) if it.position == position))
}

/// It hears which one is lost and why, and gets those behind it.
pub(super) fn read_from_afar(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let (lost, node) = (ruin(crew, |_| Ok(()))?, crew.case([1, 2]));
    crew.elects(1)?;
    let remote = crew.remote(node)?;
    let [first, second] = crew.does(DESK, "kept: a caller is answered", async move {
        let mut all = Vec::new();
        while all.len() < 2 {
            all.extend(remote.read(lost + all.len() as u64).await?);
        }
        Ok::<_, CallError>([all.remove(0), all.remove(0)])
    })?;
    crew.equal(
        "told: that it is damaged",
        first,
        Entry::Lost { positions: lost..lost + 1, why: Gone::Damaged },
    )?;
    crew.holds("kept: the next record", matches!(second, Entry::Record(it) if it.position == lost + 1))
}

/// The new program would try the refused record again, but its snapshot has one that only a voter can give which is away.
pub(super) fn updated(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1, 2, 3, SPARE], &|log| log.replicas(4))?;
    crew.compute(&[1], OLD)?;
    ruin(crew, |crew| {
        crew.appends(1, Kind::Bold, 0)?;
        crew.agree(&[1], &[Kind::Bold])?;
        crew.latest(SPARE).and_then(|_| crew.stops(SPARE))
    })?;
    if crew.case([false, true]) {
        // It is given up while it waits, and holds the log no longer.
        let (log, builder) = (crew.takes(1), crew.builder(1)?);
        let again = crew.does(1, "closed: a log is, with a state that was given up", async move {
            _ = rt::timeout(WATCH / 8, tally::open(log, NEW)).await;
            rt::timeout(WATCH / 2, builder.open()).await
        })?;
        crew.holds("opened: the log is", again.is_ok())?;
        again.into_iter().for_each(|log| crew.has(1, log));
    }
    crew.compute(&[1], NEW)?;
    crew.agree(&[1], &[Kind::Bold])
}

/// Each voter in turn loses the same record, and has read it before the next one does. So two always have it.
pub(super) fn in_turn(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    // So that the commit of the record has no vote, and no other record.
    crew.world.run_for(WATCH / 4)?;
    let position = crew.appends(1, Kind::Marked, 0)?;
    crew.world.run_for(WATCH / 8)?;
    crew.appends(1, Kind::Plain, 0)?;
    let is_alone = crew.case([false, true]);
    for node in VOTERS {
        crew.latest(node)?;
        crew.closes(node)?;
        crew.damages(node, &Kind::Marked.record(0))?;
        crew.open(&[node])?;
        let is_there = crew.finds(node, position)?;
        crew.holds(&format!("mended: {node} gets a record that the others have, or have mended"), is_there)?;
        crew.world.run_for(WATCH / 4)?;
        if is_alone {
            crew.cuts(node, true);
            let log = crew.log(node);
            let rule = "mended: a record is read again without the others";
            let entry = crew.does(node, rule, async move { log.tail(Start::At(position)).next().await })?;
            crew.holds(rule, matches!(entry, Entry::Record(it) if it.position == position))?;
            crew.cuts(node, false);
        }
    }
    VOTERS.into_iter().try_for_each(|node| crew.stops(node))?;
    crew.open(&[1, 2, 3, SPARE])?;
    crew.has_all(SPARE)
}

/// A reader pages back through a stretch that its member has lost, and that is longer than a patch.
pub(super) fn backwards(crew: &mut Crew) -> Outcome {
    const COUNT: usize = 80;
    crew.found(ALL)?;
    let (log, each) = (crew.log(1), crew.case([1, 10]));
    let last = crew.does(1, "available: records are confirmed", async move {
        for _ in 0..COUNT / each {
            log.append_all(&vec![Kind::Plain.record(LARGE); each])?.await?;
        }
        Ok::<_, LogError>(log.last())
    })?;
    let positions = last + 1 - COUNT as u64..=last;
    crew.records.extend(positions.clone().map(|at| (at, Kind::Plain)));
    apart(crew, &[Kind::Marked, Kind::Plain])?;
    crew.latest(2)?;
    crew.closes(2)?;
    (0..COUNT).try_for_each(|_| crew.damages(2, &Kind::Plain.record(LARGE)))?;
    crew.open(&[2])?;
    for position in positions.rev() {
        let is_there = crew.finds(2, position)?;
        crew.holds("kept: a damaged record comes from another member", is_there)?;
    }
    crew.world.run_for(WATCH / 8)?;
    let disk = crew.folder(2, RECORDS);
    let sizes = crew.files(2, RECORDS, "patch").into_iter().filter_map(|it| Some(disk.content(&it)?.len()));
    let records = sizes.sum::<usize>() / LARGE;
    crew.holds(
        &format!("room: patches have {records} records for {COUNT}"),
        (COUNT..2 * COUNT).contains(&records),
    )
}
