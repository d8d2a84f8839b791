//! The limits of what a member takes.

use net_proto::rpc::Ran;
use net_sdk::log::{Entry, LogError, Refused, Start};
use net_sdk::{CallError, rt};

use super::crew::{ALL, Crew, DESK, KEEP, MINUTE, Outcome, RECORDS, SPARE, VOTERS, WATCH};
use super::tally::Kind;
use crate::grammar::work::ms;
use crate::sometimes;

/// Else [`doubted_call`] misses its moment.
pub(super) const UNSURE: &str = "a caller is told that its member has missed its record";

/// By no way does it get into the log.
pub(super) fn refused(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1], &|log| log.replicas(1))?;
    let (last, remote) = (crew.appends(1, Kind::Plain, 1 << 20)?, crew.remote(1)?);
    let forged = b"\0events, forged".to_vec();
    for record in [forged.clone(), Kind::Plain.record((1 << 20) + 1)] {
        let log = crew.log(1);
        let taken = crew.on(1, "refused: at once", async move {
            let two = [b"one".to_vec(), record.clone()];
            let once = log.append_once(log.append_name(), &two).await.is_ok();
            [
                once,
                log.append(&record).is_ok(),
                log.append_all(&two).is_ok(),
                log.append_if(last, record).is_ok(),
            ]
        })?;
        crew.equal("refused: such a record, by each call", taken, [false; 4])?;
    }
    let taken = crew.does(DESK, "refused: at once", async move {
        let (two, name) = ([b"one".to_vec(), forged], remote.append_name().await?);
        let once = remote.append_once(name, &two).await.is_ok();
        Ok::<_, CallError>([once, remote.append_all(&two).await.is_ok()])
    })?;
    crew.equal("refused: events of a caller, by each call", taken, [false; 2])?;
    let latest = crew.latest(1)?;
    crew.equal("refused: nothing is appended", latest, last)
}

/// No more is taken, and all of that is confirmed later.
pub(super) fn piled_up(crew: &mut Crew) -> Outcome {
    const SIZE: usize = 256 << 10;
    crew.open_as(&[1, 2], &|log| log.replicas(2))?;
    let leader = crew.case([1, 2]);
    crew.elects(leader)?;
    crew.folder(2, RECORDS).stall();
    let log = crew.log(1);
    let (waiting, refusal) = crew.on(1, "refused: at once", async move {
        let (record, mut waiting) = (Kind::Plain.record(SIZE), Vec::new());
        loop {
            match log.append(&record) {
                Ok(receipt) if waiting.len() < 20 => waiting.push(receipt),
                answer => return (waiting, answer.err()),
            }
            rt::sleep(ms(10)).await;
        }
    })?;
    crew.equal("refused: more than may wait", refusal, Some(LogError::Refused(Refused::Full)))?;
    crew.holds("refused: when 4 MiB wait", waiting.len().abs_diff((4 << 20) / SIZE) <= 1)?;
    crew.folder(2, RECORDS).go_on();
    waiting
        .into_iter()
        .try_for_each(|it| crew.does(1, "available: what has waited is confirmed", it).map(drop))?;
    crew.appends(1, Kind::Plain, SIZE).map(drop)
}

/// As a job that is retried does. Each opening may have 4 MiB under way, but the leader takes that only once.
pub(super) fn reopened(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.elects(1)?;
    let before = crew.appends(SPARE, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    [2, 3].into_iter().for_each(|node| crew.folder(node, RECORDS).stall());
    for _ in 0..3 {
        crew.begins_to_append(SPARE, Kind::Plain.record(0));
        crew.world.run_for(WATCH / 8)?;
        crew.stops(SPARE)?;
        crew.open(&[SPARE])?;
    }
    let receipt = crew.begins_to_append(SPARE, Kind::Plain.record(0));
    crew.world.run_for(WATCH / 8)?;
    [2, 3].into_iter().for_each(|node| crew.folder(node, RECORDS).go_on());
    let position = crew.succeeds("available: what has waited is confirmed", &receipt)?;
    crew.equal("room: a leader has held the records of one opening", position, before + 2)
}

/// A member that has removed the records since says `Unsure`, however often it is asked. One that has them finds the last one of the call.
pub(super) fn old_name(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.keep = ALL;
    crew.open(&[SPARE])?;
    let log = crew.log(1);
    let name = crew.on(1, "error: a machine runs", async move { log.append_name() })?;
    let append = |crew: &Crew, node| {
        let log = crew.log(node);
        async move { log.append_once(name, &["one", "two", "three"]).await }
    };
    let first = crew.does(1, "available: an append with a name", append(crew, 1))?;
    crew.trim(&VOTERS)?;
    let last = crew.latest(SPARE)?;
    [1, 2, 3, SPARE].into_iter().try_for_each(|node| crew.stops(node))?;
    crew.open(&[1, 2, 3, SPARE])?;
    // A repetition goes on where the last search has ended.
    for _ in 0..3 {
        crew.fails(2, "once: a member cannot tell", append(crew, 2), |it| *it == LogError::Unsure)?;
    }
    let again = (crew.does(SPARE, "once: an archive can tell", append(crew, SPARE))?, crew.latest(SPARE)?);
    crew.equal("once: it is where it was, and nothing is new", again, (first, last))
}

/// It gets only what comes from then on, and a condition holds across members.
pub(super) fn typed(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let last = crew.appends(2, Kind::Plain, 0)?;
    let (mut tail, log) = (crew.log(2).typed::<u64>(3).tail(Start::New), crew.log(1).typed::<u64>(3));
    let append = |value: u64| {
        let log = log.clone();
        async move { log.append_if(last, &value)?.await }
    };
    let position = crew.does(1, "condition: it holds", append(7))?;
    crew.fails(1, "condition: it holds once", append(8), |it| {
        *it == LogError::Refused(Refused::Changed(position))
    })?;
    let entry = crew.does(2, "kept: a reader is answered", async move { tail.next().await })?;
    crew.holds(
        "kept: it gets the next record",
        matches!(entry, Entry::Record(it) if (it.position, it.value) == (position, 7)),
    )
}

/// They have a MiB more, and have it again when that is confirmed.
pub(super) fn crowded(crew: &mut Crew) -> Outcome {
    const SIZE: usize = 256 << 10;
    crew.open_as(&[1, 2], &|log| log.replicas(2))?;
    let leader = crew.case([1, 2]);
    crew.elects(leader)?;
    for _ in 0..2 {
        let (before, remote, log) = (crew.appends(1, Kind::Plain, 0)?, crew.remote(1)?, crew.log(1));
        crew.folder(2, RECORDS).stall();
        let own = crew.on(1, "refused: at once", async move {
            let mut taken = 0;
            for _ in 0..20 {
                taken += u64::from(log.append(Kind::Plain.record(SIZE)).is_ok());
                rt::sleep(ms(10)).await;
            }
            taken
        })?;
        for _ in 0..6 {
            let call = remote.append_all(&[Kind::Plain.record(SIZE)]).within(WATCH / 4);
            crew.fails(DESK, "durable: a caller waits for a majority", async { call.await }, |_| true)?;
        }
        crew.folder(2, RECORDS).go_on();
        let last = crew.latest(1)?;
        let mut found = 0;
        for position in before + 1..=last {
            found += u64::from(crew.finds(1, position)?);
        }
        crew.equal("room: callers have a MiB more", found, own + (1 << 20) / SIZE as u64)?;
    }
    Ok(())
}

/// It speaks for all records that wait when it is taken, and for no earlier one.
pub(super) fn flushed(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.latest(3)?;
    let flush = |crew: &mut Crew| {
        let log = crew.log(3);
        crew.has_begun(3, async move { log.append_all::<&[u8]>(&[])?.await })
    };
    crew.cuts(3, true);
    let receipt = crew.begins_to_append(3, Kind::Plain.record(0));
    crew.world.run_for(WATCH / 16)?;
    let all = [flush(crew)?];
    crew.wait("durable: a receipt waits for the records before it", WATCH / 4, &all)?;
    // Else its lane would still bring that.
    crew.kills(1);
    crew.cuts(3, true);
    crew.open(&[1])?;
    let is_in_doubt = crew.case([true, false]);
    if is_in_doubt {
        (0..2).try_for_each(|_| crew.trim(&[1, 2]))?;
    }
    crew.cuts(3, false);
    let outcomes = [crew.ends("told: of a record", &receipt)?, crew.ends("told: of all records", &all[0])?];
    let due = is_in_doubt.then_some(LogError::Unsure);
    crew.equal("told: the same of both", outcomes.map(Result::err), [due.clone(), due])?;
    let later = flush(crew)?;
    crew.succeeds("told: nothing of records that have their outcome", &later).map(drop)
}

/// The same behind each of several records, which leave one by one. Each such receipt speaks for all of them before it.
pub(super) fn flushed_between(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    crew.latest(3)?;
    crew.cuts(3, true);
    let mut calls = Vec::new();
    for _ in 0..crew.case([2, 4]) {
        let log = crew.log(3);
        calls.push(crew.has_begun(3, async move {
            let (one, all) = (log.append(Kind::Plain.record(0))?, log.append_all::<&[u8]>(&[])?);
            Ok::<_, LogError>((one.await.err(), all.await.err()))
        })?);
        crew.world.run_for(WATCH / 32)?;
    }
    // Else its lane would still bring them.
    crew.kills(1);
    crew.cuts(3, true);
    crew.open(&[1])?;
    (0..2).try_for_each(|_| crew.trim(&[1, 2]))?;
    crew.cuts(3, false);
    let mut due = None;
    for call in calls {
        let (one, all) = crew.succeeds("told: of a record", &call)?;
        due = due.or(one);
        crew.equal("flushed: a receipt for no records says what those before it do", &all, &due)?;
    }
    crew.equal("told: some are in doubt", due, Some(LogError::Unsure))
}

/// Its member has passed the record on, and then misses it. Whoever heard that nothing was done would append it again.
pub(super) fn doubted_call(crew: &mut Crew) -> Outcome {
    crew.does_without_relays()?;
    crew.found(KEEP)?;
    crew.elects(1)?;
    let (before, remote, records) = (crew.latest(3)?, crew.remote(3)?, [Kind::Marked.record(0)]);
    let call = if crew.case(["without a name", "with one"]) == "with one" {
        let name = remote.append_name();
        remote.append_once(crew.does(DESK, "available: a name", name.into_future())?, &records)
    } else {
        remote.append_all(&records)
    };
    [1, 2].into_iter().for_each(|node| crew.world.link(node, 3).config.cut = true);
    let call = crew.has_begun(DESK, call.within(4 * MINUTE).into_future())?;
    crew.world.run_for(WATCH / 8)?;
    crew.world.partition(&[3], &[1, 2], true);
    let position = crew.latest(1)?;
    crew.holds("available: the leader has got the record", position > before)?;
    (0..2).try_for_each(|_| crew.trim(&[1, 2]))?;
    // Else their lanes would still bring it.
    [1, 2].into_iter().for_each(|node| crew.kills(node));
    crew.world.partition(&[3], &[1, 2], true);
    crew.open(&[1, 2])?;
    let last = crew.latest(1)?;
    crew.world.partition(&[3], &[1, 2], false);
    match crew.ends("told: a call ends whose record is in doubt", &call)?.map_err(|why| why.ran()) {
        Err(Ran::Maybe) => {
            let unsure = crew.status(3)?.unsure;
            sometimes!(UNSURE, unsure > 0);
        }
        said => crew.equal("once: a record in doubt is not appended again", said, Ok(position))?,
    }
    let latest = crew.latest(3)?;
    crew.equal("once: nothing is new", latest, last)
}
