//! What goes wrong only the second time, or behind another thing; and what follows each drill.

use std::sync::mpsc::channel;

use net_sdk::db::NetDb;
use net_sdk::log::{LogError, Status};
use net_sdk::rt;

use super::crew::{ALL, Crew, KEEP, Outcome, RECORDS, VOTERS, WATCH};
use super::tally::{Kind, NEW, OLD, PATCHED};
use crate::grammar::work::ms;
use crate::sometimes;

pub(super) const REOPENED: &str = "a copy is opened again after its drill";

/// Whatever a drill has done: each copy that is well, on a disk without a fault, can be opened again. It need not find a leader.
pub(super) fn aftermath(crew: &mut Crew) -> Outcome {
    for (node, status) in crew.members() {
        if !crew.is_well(node, &status) {
            continue;
        }
        crew.notes(format!("the drill is over, and {node} opens its copy again"));
        crew.world.starve(node, None);
        crew.closes(node)?;
        let call = crew.builder(node)?.open();
        match crew.on(node, "error: a machine runs", rt::timeout(WATCH, call))? {
            Ok(Ok(log)) => crew.has(node, log),
            Ok(Err(why @ LogError::Replica { .. })) => {
                return crew.holds(&format!("opened: a copy that was well is, but: {why}"), false);
            }
            _ => continue,
        }
        sometimes!(REOPENED);
    }
    Ok(())
}

/// Large records wait for the disk of a leader when they are replaced: more of them than may wait at once, and it never restarts.
pub(super) fn worn(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    for _ in 0..8 {
        crew.elects(1)?;
        crew.appends(1, Kind::Plain, 0)?;
        crew.cuts(1, true);
        crew.folder(1, RECORDS).stall();
        let small = crew.begins_to_append(1, Kind::Plain.record(0));
        crew.world.run_for(ms(100))?;
        let large = crew.begins_to_append(1, Kind::Plain.record(900 << 10));
        crew.world.run_for(WATCH)?;
        crew.appends(2, Kind::Plain, 0)?;
        crew.cuts(1, false);
        crew.world.run_for(WATCH)?;
        crew.folder(1, RECORDS).go_on();
        [small, large].iter().try_for_each(|it| crew.succeeds("available: it is confirmed", it).map(drop))?;
    }
    Ok(())
}

/// Each kind of call is under way at a member while the records that it lacks are trimmed, or afterwards. Its lane and its leader stay.
pub(super) fn overtaken(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    let is_cut = crew.case([true, false]);
    let trim = |crew: &mut Crew| (0..2).try_for_each(|_| crew.trim(&[1, 2]));
    for (call, is_early) in
        ["barrier", "latest", "append"].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        crew.appends(3, Kind::Plain, 0)?;
        crew.notes(format!("the call is {call}, and comes before the records are gone: {is_early}"));
        if is_cut {
            crew.cuts(3, true);
        } else {
            crew.folder(3, RECORDS).stall();
        }
        crew.floods(1)?;
        if !is_early {
            trim(crew)?;
        }
        let (due, log) = (crew.appends(1, Kind::Plain, 0)?, crew.log(3));
        let call = crew.has_begun(3, async move {
            match call {
                "barrier" => log.barrier().await,
                "latest" => log.latest().await,
                _ => log.append(Kind::Plain.record(0))?.await,
            }
        })?;
        crew.world.run_for(ms(200))?;
        if is_early {
            trim(crew)?;
        }
        crew.cuts(3, false);
        crew.folder(3, RECORDS).go_on();
        if let Ok(position) = crew.ends("available: a call ends", &call)? {
            crew.holds(&format!("linearizable: {position} is not before {due}"), position >= due)?;
        }
    }
    Ok(())
}

/// Each kind of record follows each other one, and then an update makes up for some kinds.
pub(super) fn pairs(crew: &mut Crew) -> Outcome {
    let program = crew.case([PATCHED, NEW]);
    crew.found(ALL)?;
    crew.compute(&VOTERS, OLD)?;
    let mut kinds = [Kind::Plain, Kind::Bold, Kind::Novel];
    kinds.sort_by_cached_key(|_| crew.rng.u64());
    for kind in kinds.into_iter().flat_map(|one| kinds.map(|next| [one, next])).flatten() {
        crew.appends(1, kind, 0)?;
    }
    crew.agree(&VOTERS, &[Kind::Bold, Kind::Novel])?;
    VOTERS.into_iter().try_for_each(|node| crew.rests(node))?;
    crew.install(&VOTERS, program)?;
    crew.agree(&VOTERS, if program == NEW { &[] } else { &[Kind::Bold] })
}

/// One change of a table after the other comes by a snapshot.
pub(super) fn watched(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    let [near, far] = [1, 3].map(|node| {
        let log = crew.log(node);
        crew.does(node, "state: a database opens", async move { NetDb::on(&log).await })
    });
    let (near, far, (sender, answers)) = (near?, far?, channel());
    let mut watch = far.tasks().watch(|tasks| Vec::from_iter(tasks.iter().map(|(_, it)| it.title.clone())));
    drop(crew.begins(3, async move {
        while let Ok(titles) = watch.next().await {
            _ = sender.send(titles);
        }
    }));
    let db = near.clone();
    let id = crew.does(1, "available: a change is made", async move { db.tasks().create("first").await })?;
    crew.world.run_for(WATCH)?;
    for title in ["second", "third"] {
        crew.cuts(3, true);
        crew.world.run_for(WATCH)?;
        crew.floods(1)?;
        let db = near.clone();
        crew.does(1, "available: a change is made", async move { db.tasks().rename(id, title).await })?;
        (0..2).try_for_each(|_| crew.trim(&[1, 2]))?;
        crew.cuts(3, false);
        let (latest, db) = (crew.latest(3)?, far.clone());
        crew.does(3, "state: it goes on", async move { db.fold().through(latest).await.map(drop) })?;
        crew.world.run_for(WATCH)?;
        crew.equal(
            "rest: a watch says what the state has",
            answers.try_iter().last(),
            Some(vec![title.into()]),
        )?;
    }
    Ok(())
}

/// The last record of a follower that restarts is a list of members, and then one for readers.
pub(super) fn last_list(crew: &mut Crew) -> Outcome {
    let list = |status: Status| Vec::from_iter(status.members.iter().map(|it| (it.node, it.votes)));
    crew.open(&VOTERS)?;
    for _ in 0..2 {
        crew.world.run_for(WATCH)?;
        for node in VOTERS {
            let before = crew.status(node)?;
            if before.leader != Some(crew.id(node)) {
                crew.stops(node)?;
                crew.open(&[node])?;
                let after = crew.status(node)?;
                crew.equal("marks: a restart keeps the list", list(after), list(before))?;
            }
        }
        crew.appends(1, Kind::Plain, 0)?;
    }
    Ok(())
}
