//! A folder is not what its node has left there: how opening fails, and the way out.

use net_proto::replica::REACHED;
use net_sdk::call::Cause;
use net_sdk::log::{LogError, ReplicaFailure, Stall};
use net_sdk::{CallError, RemoteLog, rt};

use super::crew::{
    ALL, Crew, DESK, KEEP, Opening, Outcome, PATIENCE, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH,
};
use super::tally::{APART, Kind, OLD, Tally};
use crate::disk::Disk;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

pub(super) fn is(due: ReplicaFailure) -> impl Fn(&LogError) -> bool {
    move |error| matches!(error, LogError::Replica { why, .. } if *why == due)
}

/// It never goes on by itself with less than it has confirmed.
pub(super) fn only_voter(crew: &mut Crew) -> Outcome {
    let log = crew.builder(1)?.replicas(1);
    crew.fails(1, "refused: there is nothing to recover", log.clone().recover(), is(ReplicaFailure::Empty))?;
    crew.fails(1, "refused: there is nothing to restore", log.clone().restore(), is(ReplicaFailure::Empty))?;
    crew.open_as(&[1], &|log| log.replicas(1))?;
    for is_backup in [false, true] {
        crew.appends(1, Kind::Plain, 0)?;
        let (old, since) = (crew.status(1)?.log, crew.world.now());
        crew.closes(1)?;
        if is_backup {
            crew.fails(
                1,
                "renewed: not without other voters",
                log.clone().restore(),
                is(ReplicaFailure::Alone),
            )?;
            crew.holds("renewed: a backup waits 30 s for a leader", crew.world.now() - since >= ms(30_000))?;
        } else {
            crew.removes(1, RECORDS, "reached");
            crew.fails(
                1,
                "renewed: not without other voters",
                log.clone().open(),
                is(ReplicaFailure::Alone),
            )?;
        }
        crew.recovers(1)?;
        crew.shows(1, "recovered: it is another log", WATCH, &|it| it.log != old)?;
        crew.has_all(1)?;
    }
    crew.closes(1)?;
    crew.removes(1, RECORDS, "0");
    for _ in 0..2 {
        crew.fails(
            1,
            "one: no empty log takes the place of lost records",
            log.clone().open(),
            is(ReplicaFailure::Lost),
        )?;
    }
    crew.wipes(1);
    crew.open_as(&[1], &|log| log.replicas(1))
}

/// It is not opened, but restored; or recovered, when all others are gone.
pub(super) fn foreign(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.stops(2)?;
    crew.copies(RECORDS, 1, 2);
    let (log, id) = (crew.builder(2)?, crew.id(2));
    crew.fails(2, "refused: the copy of another node", log.clone().open(), is(ReplicaFailure::Foreign))?;
    if crew.case([true, false]) {
        [1, 3].into_iter().for_each(|node| crew.kills(node));
        crew.recovers(2)?;
    } else {
        crew.appends(1, Kind::Plain, 0)?;
        crew.does(2, "renewed: a backup is restored", log.restore()).map(|log| crew.has(2, log))?;
    }
    crew.shows(2, "renewed: it votes", PATIENCE, &|it| it.voters().any(|voter| voter == id))?;
    crew.appends(2, Kind::Plain, 0)?;
    crew.has_all(2)
}

/// A caller is refused while there is a leader, or a majority whose disks hang. The node itself is not, and then is in the way of a voter that starts alone.
pub(super) fn mistake(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.appends(1, Kind::Plain, 0)?;
    let (remote, id) = (crew.remote(3)?, crew.id(3));
    crew.fails(DESK, "refused: a recovery under a leader", async move { remote.recover().await }, |_| true)?;
    hung_majority(crew)?;
    VOTERS.into_iter().try_for_each(|node| crew.stops(node))?;
    crew.recovers(3)?;
    let call = crew.builder(1)?.open();
    crew.fails(1, "told: a member has another log", call, |it| *it == LogError::Another { node: id })?;
    crew.closes(3)?;
    crew.wipes(3);
    crew.open(&VOTERS)?;
    crew.has_all(3)?;
    callers_are_told(crew)
}

fn hung_majority(crew: &mut Crew) -> Outcome {
    crew.elects(1)?;
    let (remote, record) = (crew.remote(3)?, crew.record(Kind::Plain, 0));
    let hung = [1, 2].map(|node| crew.folder(node, RECORDS));
    hung.iter().for_each(Disk::stall);
    let receipt = crew.begins_to_append(1, record.clone());
    crew.shows(3, "shown: there is no leader", PATIENCE, &|it| it.leader.is_none())?;
    let (rule, call) = ("refused: a recovery beside a majority", async move { remote.recover().await });
    crew.fails(DESK, rule, call, |why| why.to_string().contains("a majority of the voters is there"))?;
    hung.iter().for_each(Disk::go_on);
    let position = crew.succeeds("available: a record is confirmed", &receipt)?;
    crew.confirms(Kind::Plain, record, position)?;
    crew.has_all(3)
}

/// Then there is need. Callers that have named the log's number get nothing of the new one, also if they wait just then.
fn callers_are_told(crew: &mut Crew) -> Outcome {
    let is_another = |it: &CallError| matches!(it.cause(), Cause::Refused(RemoteLog::ANOTHER, _));
    let (any, next) = (crew.remote(3)?, crew.latest(3)? + 1);
    let old = any.clone().numbered(crew.status(3)?.log.unwrap_or_default());
    [1, 2].into_iter().for_each(|node| crew.kills(node));
    crew.world.run_for(WATCH)?;
    let receipt = crew.begins_to_append(3, Kind::Plain.record(0));
    let operator = any.clone();
    let recovered = crew.begins(DESK, async move { operator.recover().await });
    crew.world.run_for(WATCH / 2)?;
    let reader = old.clone();
    crew.fails(DESK, "told: a reader that waits", async move { reader.read(next).await }, is_another)?;
    let new = any.numbered(crew.succeeds("recovered: a copy is", &recovered)?.log.unwrap_or_default());
    let last = crew.succeeds("available: a record is confirmed", &receipt)?;
    crew.fails(DESK, "told: a writer", async move { old.append_all(&["stale"]).await }, is_another)?;
    let latest = crew.does(DESK, "latest: of the new log", async move { new.latest().await })?;
    crew.equal("refused: nothing is appended", latest, last)
}

/// Recovered, it goes on behind that snapshot.
pub(super) fn snapshot_ahead(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.floods(1)?;
    crew.copies(RECORDS, 1, DESK);
    crew.trim(&VOTERS)?;
    crew.closes(1)?;
    crew.copies(RECORDS, DESK, 1);
    crew.removes(1, STATE, "");
    [2, 3].into_iter().for_each(|node| crew.kills(node));
    crew.keep = crew.case([KEEP, ALL]);
    crew.recovers(1)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[])?;
    crew.wipes(2);
    crew.install(&[1, 2], OLD)?;
    crew.agree(&[1, 2], &[])
}

/// Its vote counts for nothing, and the other one shows that, and where its own records end.
pub(super) fn lost_vote(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(3)?;
    let (last, term, id) = (crew.appends(1, Kind::Plain, 0)?, crew.status(1)?.term, crew.id(2));
    [2, 3].into_iter().for_each(|node| crew.kills(node));
    crew.wipes(2);
    let calls = crew.begin_to_open(&[2], &|log| log)?;
    crew.shows(1, "shown: a voter has lost its copy", PATIENCE, &|it| {
        it.members.iter().all(|member| member.has_lost_vote == (member.node == id)) && it.votes_heard() == 1
    })?;
    crew.shows(1, "shown: where a copy ends", WATCH, &|it| it.end == Some((term, last)))?;
    crew.wait("renewed: an empty copy makes no majority", WATCH, &calls)?;
    crew.open(&[3])?;
    crew.have_opened(&[2], &calls)?;
    crew.has_all(2)
}

/// A recovery would give those up, and is refused until one of the snapshots is moved away. Meanwhile no reader opens the
/// folder: it may be a backup.
pub(super) fn torn_between(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[2], APART)?;
    crew.compute(&[1], OLD)?;
    crew.rests(2)?;
    let last = crew.appends(1, Kind::Plain, 0)?;
    crew.copies(RECORDS, 1, DESK);
    crew.floods(1)?;
    crew.closes(1)?;
    crew.copies(RECORDS, DESK, 1);
    [2, 3].into_iter().for_each(|node| crew.kills(node));
    let call = crew.builder(1)?.recover();
    crew.fails(1, "refused: a state needs the records", call, |it| matches!(it, LogError::Open { .. }))?;
    let call = crew.builder(1)?.nearby();
    crew.fails(1, "refused: a reader after a recovery that has failed", call, |it| {
        matches!(it, LogError::Open { .. })
    })?;
    for file in crew.files(1, SNAPSHOTS, "").iter().filter(|it| it.contains("tally")) {
        crew.removes(1, SNAPSHOTS, file);
    }
    crew.recovers(1)?;
    // Others take their positions, and its own snapshots must not stand in for those.
    crew.records.retain(|position, _| *position <= last);
    (0..20).try_for_each(|_| crew.appends(1, Kind::Bold, 0).map(drop))?;
    crew.compute(&[1], OLD)?;
    crew.agree(&[1], &[Kind::Bold])
}

/// It does not open, and a recovery does without.
pub(super) fn damaged_vote(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1], &|log| log.replicas(1))?;
    (0..3).try_for_each(|_| crew.appends(1, Kind::Plain, 0).map(drop))?;
    crew.closes(1)?;
    // The name of that mark, behind its length.
    crew.damages(1, b"\x08\0replica")?;
    let call = crew.builder(1)?.open();
    crew.fails(1, "refused: a copy without its vote", call, is(ReplicaFailure::Damaged))?;
    crew.recovers(1)?;
    crew.open(&[2])?;
    crew.appends(2, Kind::Plain, 0)?;
    [1, 2].into_iter().try_for_each(|node| crew.has_all(node))
}

/// As in a backup of a member that runs. Each state goes on from its own, also on a new member.
pub(super) fn both_ahead(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[2], OLD)?;
    crew.compute(&[3], APART)?;
    crew.floods(1)?;
    crew.copies(RECORDS, 1, DESK);
    crew.floods(1)?;
    crew.rests(2)?;
    let had = crew.records.clone();
    crew.floods(1)?;
    crew.records = had;
    crew.closes(1)?;
    crew.copies(RECORDS, DESK, 1);
    [2, 3].into_iter().for_each(|node| crew.kills(node));
    if crew.case([true, false]) {
        crew.recovers(1)?;
    } else {
        recovers_open(crew)?;
    }
    crew.kills(1);
    crew.install(&[1, SPARE], OLD)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.agree(&[1, SPARE], &[])?;
    crew.install(&[SPARE], APART)
}

/// The other snapshot has just the records of the copy, so its state needs none of those that the recovery gives up.
pub(super) fn one_level(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.compute(&[1], OLD)?;
    crew.compute(&[2], APART)?;
    let last = appends_apart(crew)?;
    crew.account(2)?;
    crew.rests(2)?;
    crew.world.run_for(WATCH / 4)?;
    crew.copies(RECORDS, 1, DESK);
    crew.floods(1)?;
    crew.closes(1)?;
    crew.copies(RECORDS, DESK, 1);
    [2, 3].into_iter().for_each(|node| crew.kills(node));
    if crew.case([true, false]) {
        crew.recovers(1)?;
    } else {
        recovers_open(crew)?;
    }
    let next = appends_apart(crew)?;
    crew.compute(&[1], APART)?;
    let (applied, _) = crew.account(1)?;
    crew.equal("state: it goes on from its own snapshot", applied, vec![last, next])?;
    crew.install(&[1], OLD)?;
    crew.agree(&[1], &[])
}

/// Member 1 appends a record for the other state.
fn appends_apart(crew: &mut Crew) -> Outcome<u64> {
    let record = net_sdk::fold::encode::<Tally<APART>>(&Kind::Plain).expect("it is a plain value");
    let call = crew.begins_to_append(1, record);
    crew.succeeds("available: a record is confirmed", &call)
}

/// The desk has the copy of member 1 recovered while that waits in `open`.
fn recovers_open(crew: &mut Crew) -> Outcome {
    let (calls, remote) = (crew.begin_to_open(&[1], &|log| log)?, crew.remote(1)?);
    // Its folder `snapshots` is read by then.
    crew.world.run_for(WATCH)?;
    crew.does(DESK, "recovered: an open copy is", async move { remote.recover().await })?;
    crew.have_opened(&[1], &calls)
}

/// It starts once without its files, as when a volume is not mounted. Another voter is dead; or its disk hangs, which nobody knows as the
/// log rests.
pub(super) fn wrong_folder(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.appends(3, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    crew.closes(3)?;
    crew.copies(RECORDS, 3, DESK);
    crew.wipes(3);
    let hangs = crew.case([true, false]);
    if hangs {
        crew.folder(2, RECORDS).stall()
    } else {
        crew.kills(2)
    }
    let _opening = crew.begin_to_open(&[3], &|log| log)?;
    let stall = Some(if hangs { Stall::Blocked } else { Stall::Leaderless });
    crew.shows(1, "shown: too few voters are left", PATIENCE, &|it| {
        it.stall() == stall && it.votes_heard() == 1 + usize::from(hangs)
    })?;
    crew.kills(3);
    crew.copies(RECORDS, DESK, 3);
    crew.open(&[3])?;
    crew.appends(1, Kind::Plain, 0)?;
    if hangs {
        crew.folder(2, RECORDS).go_on()
    } else {
        crew.open(&[2])?
    }
    VOTERS.into_iter().try_for_each(|node| crew.latest(node).and_then(|_| crew.has_all(node)))
}

/// The others have trimmed, and its disk hangs as it fetches their snapshot. It counts as no voter meanwhile: the operator may be waiting
/// to replace the next disk.
pub(super) fn slow_refill(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    crew.kills(3);
    crew.wipes(3);
    crew.trim(&[1, 2])?;
    crew.folder(3, SNAPSHOTS).stall();
    let opening = crew.begin_to_open(&[3], &|log| log)?;
    let asked = crew.case([1, 2]);
    crew.shows(asked, "renewed: an empty copy is no voter", 2 * WATCH, &|it| it.voters().count() == 2)?;
    let (log, voters) = (crew.log(asked), VOTERS.map(|node| crew.id(node)));
    let calls = [crew.begins(asked, async move { log.members(voters).await })];
    crew.wait("asked: `members` waits for it", WATCH, &calls)?;
    crew.folder(3, SNAPSHOTS).go_on();
    crew.have_opened(&[3], &opening)?;
    crew.succeeds("asked: it votes again", &calls[0])
}

/// Two voters get a new disk, one after the other. The second goes through old lists, in which both have other copies.
pub(super) fn old_lists(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    (0..8).try_for_each(|_| crew.appends(1, Kind::Plain, 1 << 20).map(drop))?;
    for node in [2, 3] {
        crew.kills(node);
        crew.wipes(node);
        crew.folder(node, RECORDS).worsen(usize::MAX, &DiskFault::Slow(ms(200)));
        let opening = crew.begin_to_open(&[node], &|log| log)?;
        crew.world.run_for(WATCH / 2)?;
        let (log, others) = (crew.remote(node)?, [1, 5 - node].map(|it| crew.id(it)));
        let mut is_filled = false;
        for _ in 0..100 {
            let status = crew.does(DESK, "shown: a status is", log.status().into_future())?;
            let is_lost = status.members.iter().any(|it| it.has_lost_vote && others.contains(&it.node));
            crew.holds(
                "shown: no voter that is well has lost its vote",
                !is_lost || status.leader.is_none(),
            )?;
            is_filled = status.is_current && status.votes_heard() == 3;
            if is_filled {
                break;
            }
            crew.world.run_for(ms(300))?;
        }
        crew.holds("healed: it votes again", is_filled)?;
        crew.have_opened(&[node], &opening)?;
        crew.latest(node)?;
    }
    Ok(())
}

/// It has begun to fill an empty folder, and then gets its own back, or a backup of that. It is sent only what it lacks.
pub(super) fn folder_returned(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    (0..12).try_for_each(|_| crew.appends(1, Kind::Plain, 1 << 20).map(drop))?;
    let shown = crew.appends(3, Kind::Plain, 0)?;
    crew.kills(3);
    crew.copies(RECORDS, 3, DESK);
    crew.wipes(3);
    crew.folder(3, RECORDS).worsen(usize::MAX, &DiskFault::Slow(ms(200)));
    let _opening = crew.begin_to_open(&[3], &|log| log)?;
    crew.shows(1, "renewed: an empty copy is no voter", PATIENCE, &|it| it.voters().count() == 2)?;
    crew.kills(3);
    crew.folder(3, RECORDS).mend(usize::MAX);
    crew.copies(RECORDS, DESK, 3);
    crew.world.run_for(WATCH)?;
    let (before, builder) = (crew.world.stats_between(1, 3).bytes, crew.builder(3)?);
    let restores = crew.case([false, true]);
    let (last, log) = crew.does(3, "opened: the log is", async move {
        let log = if restores { builder.restore().await } else { builder.open().await };
        log.map(|log| (log.last(), log))
    })?;
    crew.holds("kept: a copy opens with all that it has shown", last >= shown)?;
    crew.has(3, log);
    crew.shows(1, "healed: it votes again", PATIENCE, &|it| it.votes_heard() == 3)?;
    let sent = crew.world.stats_between(1, 3).bytes - before;
    crew.holds(&format!("renewed: it gets only what it lacks, and was sent {sent} bytes"), sent < 1 << 20)
}

/// A crash has left its newest file empty, and the older ones are lost. It is filled again, and votes.
pub(super) fn empty_file(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.floods(1)?;
    crew.stops(3)?;
    let newest = crew.files(3, RECORDS, "0").pop().unwrap_or_default();
    crew.removes(3, RECORDS, "0");
    crew.folder(3, RECORDS).put(&newest, &[]);
    crew.open(&[3])?;
    crew.names(&VOTERS)?;
    let other = crew.case([1, 2]);
    crew.kills(other);
    crew.appends(3, Kind::Plain, 0).map(drop)
}

/// That is given up while the files are read, or later; and a reader has asked meanwhile. The backup never votes, and the call can be repeated.
pub(super) fn restore_given_up(crew: &mut Crew) -> Outcome {
    backup_is_needed(crew)?;
    let log = crew.builder(3)?;
    if crew.case([true, false]) {
        crew.folder(3, RECORDS).stall();
    }
    let first = log.clone().restore();
    let given_up = crew.has_begun(3, async { rt::timeout(WATCH, first).await.map(drop) })?;
    let _reader = crew.has_begun(3, log.clone().nearby())?;
    crew.ends("error: a machine runs", &given_up).map(drop)?;
    crew.folder(3, RECORDS).go_on();
    let again = crew.begins(3, log.restore());
    backup_waits(crew, again)
}

/// Nobody calls `restore`, and a reader may be the first to open it.
pub(super) fn backup_without_note(crew: &mut Crew) -> Outcome {
    backup_is_needed(crew)?;
    crew.removes(3, RECORDS, REACHED);
    let (log, is_reader) = (crew.builder(3)?, crew.case([true, false]));
    let opening =
        crew.begins(3, async move { if is_reader { log.nearby().await } else { log.open().await } });
    backup_waits(crew, opening)
}

/// The folder of 3 is one that lacks the last record. So does 2, and 1 is away.
fn backup_is_needed(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.closes(3)?;
    crew.copies(RECORDS, 3, DESK);
    crew.open(&[3])?;
    crew.cuts(2, true);
    crew.appends(3, Kind::Plain, 0)?;
    [1, 3].into_iter().for_each(|node| crew.kills(node));
    crew.cuts(2, false);
    crew.copies(RECORDS, DESK, 3);
    Ok(())
}

fn backup_waits(crew: &mut Crew, opening: Opening) -> Outcome {
    let calls = [opening];
    crew.wait("renewed: a backup makes no majority", 3 * WATCH, &calls)?;
    crew.open(&[1])?;
    crew.have_opened(&[3], &calls)?;
    crew.latest(2)?;
    crew.has_all(2)
}

/// Its snapshot has records that the recovery has lost, and others get their positions. If its note is gone, too, it does not open.
pub(super) fn emptied(crew: &mut Crew) -> Outcome {
    crew.found(1 << 30)?;
    crew.compute(&[1], OLD)?;
    let last = crew.appends(1, Kind::Plain, 0)?;
    crew.latest(3)?;
    crew.closes(3)?;
    (0..20).try_for_each(|_| crew.appends(1, Kind::Plain, 0).map(drop))?;
    crew.rests(1)?;
    crew.world.run_for(WATCH)?;
    crew.holds("error: a state that is closed leaves a snapshot", !crew.snapshots(1).is_empty())?;
    [1, 2].into_iter().for_each(|node| crew.kills(node));
    for file in crew.files(1, RECORDS, "0") {
        crew.folder(1, RECORDS).put(&file, &[]);
    }
    if crew.case([false, true]) {
        crew.removes(1, RECORDS, "reached");
        let call = crew.builder(1)?.open();
        return crew.fails(1, "told: a copy is damaged", call, is(ReplicaFailure::Damaged));
    }
    crew.records.retain(|position, _| *position <= last);
    crew.recovers(3)?;
    for _ in 0..30 {
        crew.appends(3, Kind::Bold, 0)?;
    }
    crew.open(&[1])?;
    crew.world.run_for(WATCH)?;
    let remote = crew.remote(3)?;
    let given =
        crew.does(DESK, "state: a caller asks", async move { remote.snapshot::<Tally<OLD>>().await })?;
    crew.equal("state: nobody has made a snapshot of the new log", given.map(|it| it.state.applied), None)?;
    crew.compute(&[1, 3], OLD)?;
    crew.agree(&[1, 3], &[Kind::Bold])
}

/// A voter comes back empty, and is cut off from the leader, which goes on listing it. A follower knows better, so its `members` waits: the
/// operator may replace the next disk after that call.
pub(super) fn lost_unheard(crew: &mut Crew) -> Outcome {
    crew.does_without_relays()?;
    let keep = crew.case([ALL, KEEP]);
    crew.found(keep)?;
    crew.names(&VOTERS)?;
    crew.elects(1)?;
    crew.kills(3);
    crew.wipes(3);
    crew.world.partition(&[1], &[3], true);
    let opening = crew.begin_to_open(&[3], &|log| log)?;
    crew.shows(2, "shown: a voter has lost its copy", PATIENCE, &|it| {
        it.members.iter().any(|member| member.has_lost_vote)
    })?;
    let (log, voters) = (crew.log(2), VOTERS.map(|node| crew.id(node)));
    let calls = [crew.begins(2, async move { log.members(voters).await })];
    crew.wait("asked: `members` waits for a voter that has lost its copy", WATCH, &calls)?;
    crew.world.partition(&[1], &[3], false);
    crew.have_opened(&[3], &opening)?;
    crew.succeeds("asked: it votes again", &calls[0])
}

/// The order comes in the moment without a leader that each election has.
pub(super) fn amid_election(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.appends(1, Kind::Plain, 0)?;
    let (remote, log) = (crew.remote(3)?, crew.status(3)?.log);
    let voters = [2, 3].map(|node| crew.folder(node, RECORDS));
    voters.iter().for_each(Disk::stall);
    crew.kills(1);
    crew.shows(3, "shown: there is no leader", WATCH, &|it| it.leader.is_none())?;
    let call = crew.has_begun(DESK, async move { remote.recover().await.map(drop) })?;
    let pause = crew.case([WATCH / 16, WATCH / 4]);
    crew.world.run_for(pause)?;
    voters.iter().for_each(Disk::go_on);
    let rule = "refused: a recovery while a majority elects";
    let said = crew.ends(rule, &call)?;
    crew.holds(rule, said.is_err_and(|why| why.to_string().contains("has a leader")))?;
    let now = crew.status(3)?.log;
    crew.equal("same: the log is the one from before", now, log)?;
    crew.appends(3, Kind::Plain, 0)?;
    crew.has_all(2)
}
