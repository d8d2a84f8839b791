//! A state has gone on without records, and another one has them. It heals while it is open, and at no cost.

use std::collections::BTreeMap;
use std::sync::mpsc::channel;

use net_sdk::log::WhenFull;
use net_sdk::{FoldError, rt};

use super::crew::{
    ALL, Crew, KEEP, LARGE, LOG, MINUTE, Outcome, RECORDS, SNAPSHOTS, SPARE, STATE, VOTERS, WATCH,
};
use super::damage::ruin;
use super::gaps::{all_lose, apart};
use super::tally::{self, Kind, LENIENT, Lacks, NEW, NEW_LENIENT, OLD, PATCHED, Tally};
use crate::LinkConfig;
use crate::disk::Disk;
use crate::grammar::work::{magnitude, ms};
use crate::plan::DiskFault;

const STEPS: usize = 16;

/// After each drill: of two members that are well and hear each other, none stays without a record that the other one has, if that lacks no other.
pub(super) fn all_heal(crew: &mut Crew) -> Outcome {
    let end = crew.world.now() + MINUTE + 3 * WATCH;
    while let Some(what) = unhealed(crew)? {
        crew.holds(&format!("healed: no state stays short, but {what}"), crew.world.now() < end)?;
        crew.world.run_for(WATCH / 4)?;
    }
    Ok(())
}

fn unhealed(crew: &mut Crew) -> Outcome<Option<String>> {
    let mut all = Vec::new();
    for (node, status) in crew.members() {
        let Some(state) = crew.states.get(&node).filter(|_| crew.is_well(node, &status)) else { continue };
        let call = rt::timeout(WATCH, state.lacks());
        crew.world.starve(node, None);
        all.extend(crew.on(node, "error: a machine runs", call)?.ok().flatten().map(|it| (node, status, it)));
    }
    let is_better = |one: &Lacks, other: &Lacks| {
        let is_had = |position: &u64| *position <= one.through && !one.positions.contains(position);
        one.kind == other.kind
            && one.positions.is_subset(&other.positions)
            // Else the other one would give up a record that its program takes.
            && one.inherited.is_subset(&other.skipped)
            && other.positions.iter().any(is_had)
    };
    Ok(all.iter().find_map(|(node, status, own)| {
        let is_heard = |other: u32| status.members.iter().any(|it| it.node == crew.id(other) && it.is_heard);
        let (other, ..) = all.iter().find(|(other, _, theirs)| is_heard(*other) && is_better(theirs, own))?;
        Some(format!("{node} lacks {:?}, and {other} has more", own.positions))
    }))
}

/// All voters lose a record that only the closed state of member 1 has. That of member 2 goes on without it, and is closed, too.
fn fall_short(crew: &mut Crew, heavy: u32) -> Outcome {
    crew.may_heal = true;
    crew.found(ALL)?;
    crew.compute(&[1], LENIENT)?;
    (0..heavy).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    ruin(crew, |crew| crew.agree(&[1], &[]))?;
    crew.elects(3)?;
    crew.compute(&[2], LENIENT)?;
    crew.agree(&[2], &[Kind::Marked])?;
    crew.rests(2)
}

/// Either file of the short state is the one that was written last.
fn either_file(crew: &mut Crew) -> Outcome {
    (0..crew.case([1, 2])).try_for_each(|_| {
        crew.compute(&[2], LENIENT)?;
        crew.appends(1, Kind::Plain, 0)?;
        crew.account(2)?;
        crew.rests(2)
    })
}

/// The log rests, so the state changes without going further. Its watchers hear of that, and both of its files have the new one.
pub(super) fn later(crew: &mut Crew) -> Outcome {
    fall_short(crew, 0)?;
    either_file(crew)?;
    let (log, (sender, answers)) = (crew.log(2), channel());
    let fold = crew.does(2, "state: it opens", async move { log.fold::<Tally<LENIENT>>().await })?;
    let [mut watch, each] = [(); 2].map(|()| fold.watch(|it| it.applied.len()));
    crew.states.insert(2, Box::new(fold));
    drop(crew.begins(2, async move {
        while let Ok(count) = watch.next().await {
            _ = sender.send(count);
        }
    }));
    let each = crew.begins(2, async move {
        let mut each = each.each().await?;
        each.next().await?;
        each.next().await
    });
    crew.world.run_for(3 * MINUTE)?;
    crew.compute(&[1], LENIENT)?;
    crew.world.run_for(MINUTE + WATCH)?;
    crew.agree(&[1, 2], &[])?;
    crew.equal("healed: a watch hears of that", answers.try_iter().last(), Some(crew.records.len()))?;
    crew.equal("healed: a watch of each answer ends", each.try_recv().ok(), Some(Err(FoldError::Healed)))?;
    crew.rests(1)?;
    crew.install(&[2], LENIENT)?;
    crew.agree(&[2], &[])
}

/// It has the record when its opening returns: from then on the other member may be taken away.
pub(super) fn opened(crew: &mut Crew) -> Outcome {
    fall_short(crew, 4)?;
    if crew.case([false, true]) {
        crew.world.set_links(1, 2, &LinkConfig::delay(ms(150)));
    }
    crew.compute(&[1], LENIENT)?;
    crew.world.run_for(WATCH)?;
    crew.compute(&[2], LENIENT)?;
    crew.kills(1);
    crew.agree(&[2], &[])
}

fn trims(crew: &mut Crew, node: u32) -> Outcome {
    crew.closes(node)?;
    crew.open_as(&[node], &|log| log.keep(KEEP).when_full(WhenFull::Trim))
}

/// Its copy keeps the records that come meanwhile, among them one at which `apply` panics. But not if it has no room for those.
pub(super) fn under_load(crew: &mut Crew) -> Outcome {
    let is_small = crew.case([false, true]);
    fall_short(crew, 10)?;
    trims(crew, 2)?;
    crew.compute(&[1], LENIENT)?;
    crew.world.run_for(WATCH)?;
    let rate = Some(if is_small { 80_000 } else { 600_000 });
    crew.world.set_links(1, 2, &LinkConfig { rate, queue: 8_000, ..LinkConfig::delay(ms(5)) });
    if is_small {
        Disk::share(&[RECORDS, SNAPSHOTS, STATE].map(|which| crew.folder(2, which)).each_ref(), 8 << 20);
    }
    let opening = crew.has_begun(2, tally::open(crew.log(2), LENIENT))?;
    crew.world.run_for(WATCH / 4)?;
    let until = crew.world.now() + 5 * WATCH;
    for step in 0.. {
        // A panic at a record which the other state has not had yet.
        crew.appends(2, if step == 30 { Kind::Poison } else { Kind::Plain }, 3 * LARGE)?;
        crew.world.run_for(ms(60))?;
        if step >= 200 && crew.world.now() > until {
            break;
        }
    }
    let state = crew.succeeds("state: it opens", &opening)?;
    crew.states.insert(2, state);
    if is_small {
        crew.world.set_links(1, 2, &LinkConfig::delay(ms(5)));
        let took = crew.world.now() + 5 * WATCH - until;
        crew.world.run_for(5 * took + MINUTE)?;
    }
    crew.agree(&[2], &[Kind::Poison])
}

fn leaves_snapshot(crew: &mut Crew) -> Outcome {
    fall_short(crew, 0)?;
    passes_on_whole(crew)
}

/// Member 1 has its state open for a moment, between two looks of member 2, and leaves a snapshot for all.
fn passes_on_whole(crew: &mut Crew) -> Outcome {
    [1, 2].into_iter().try_for_each(|node| trims(crew, node))?;
    crew.compute(&[2], LENIENT)?;
    crew.world.run_for(MINUTE + 2 * WATCH)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.compute(&[1], LENIENT)?;
    crew.rests(1)?;
    crew.world.run_for(WATCH / 2)
}

/// It goes on from that, and does not replace it with one of its own; also if it is closed before it has looked.
pub(super) fn passed_on(crew: &mut Crew) -> Outcome {
    leaves_snapshot(crew)?;
    if crew.case([false, true]) {
        crew.appends(1, Kind::Plain, 0)?;
        crew.account(2)?;
        crew.rests(2)?;
        crew.compute(&[2], LENIENT)?;
    }
    crew.trim(&[1, 2])?;
    crew.compute(&[1], LENIENT)?;
    crew.agree(&[1, 2], &[])
}

/// All voters lose another record, behind that snapshot. Neither state gives up its own, and the log is trimmed all the same.
pub(super) fn crossed(crew: &mut Crew) -> Outcome {
    leaves_snapshot(crew)?;
    apart(crew, &[Kind::Plain, Kind::Heavy, Kind::Plain, Kind::Plain])?;
    crew.account(2)?;
    VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
    all_lose(crew, Kind::Heavy)?;
    crew.open(&VOTERS)?;
    trims(crew, 2)?;
    if crew.case([false, true]) {
        crew.compute(&[1], LENIENT)?;
    }
    crew.compute(&[2], LENIENT)?;
    crew.world.run_for(MINUTE)?;
    crew.trim(&[2])?;
    crew.agree(&[2], &[Kind::Marked])?;
    crew.agree(crew.states.contains_key(&1).then_some(1).as_slice(), &[Kind::Heavy])
}

/// That snapshot would cost it a record, which the open state of member 1 has. It fetches that over a slow link, while its disk fills.
pub(super) fn pressed(crew: &mut Crew) -> Outcome {
    fall_short(crew, 10)?;
    passes_on_whole(crew)?;
    apart(crew, &[Kind::Plain, Kind::Novel, Kind::Plain, Kind::Plain])?;
    crew.agree(&[2], &[Kind::Marked])?;
    [2, 1].into_iter().try_for_each(|node| crew.closes(node))?;
    crew.open(&[1])?;
    crew.compute(&[1], LENIENT)?;
    crew.agree(&[1], &[])?;
    VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
    all_lose(crew, Kind::Novel)?;
    crew.open(&VOTERS)?;
    trims(crew, 2)?;
    crew.elects(3)?;
    crew.compute(&[1], LENIENT)?;
    crew.world.run_for(WATCH)?;
    crew.world.set_links(1, 2, &LinkConfig { rate: Some(40_000), queue: 4_000, ..LinkConfig::delay(ms(5)) });
    let room = crew.case([8 << 20, 10 << 20]);
    Disk::share(&[RECORDS, SNAPSHOTS, STATE].map(|which| crew.folder(2, which)).each_ref(), room);
    crew.compute(&[2], LENIENT)?;
    for _ in 0..200 {
        crew.appends(2, Kind::Plain, 3 * LARGE)?;
        crew.world.run_for(ms(60))?;
    }
    crew.rests(1)
}

/// Only a voter that is away has a record behind that snapshot. It waits for that, and so do its own snapshots.
pub(super) fn delayed(crew: &mut Crew) -> Outcome {
    leaves_snapshot(crew)?;
    apart(crew, &[Kind::Plain, Kind::Heavy, Kind::Plain, Kind::Plain])?;
    crew.account(2)?;
    VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
    [1, 2].into_iter().try_for_each(|node| crew.damages(node, &Kind::Heavy.record(0)))?;
    crew.open(&[1, 2])?;
    trims(crew, 2)?;
    crew.compute(&[2], LENIENT)?;
    crew.floods(2)?;
    crew.world.run_for(MINUTE)?;
    if crew.case([false, true]) {
        // But not for ever.
        crew.world.run_for(10 * MINUTE)?;
        return crew.trim(&[2]);
    }
    crew.open(&[3])?;
    crew.world.run_for(MINUTE + 4 * WATCH)?;
    crew.agree(&[2], &[])
}

/// The state with the lost record is migrated from one that has refused others, before or behind that. The short one has applied those.
pub(super) fn refusals(crew: &mut Crew) -> Outcome {
    let is_before = crew.case([true, false]);
    let refused = |crew: &mut Crew, is_now: bool| apart(crew, if is_now { &[Kind::Bold] } else { &[] });
    crew.found(ALL)?;
    crew.compute(&[1], LENIENT)?;
    refused(crew, is_before)?;
    ruin(crew, |crew| refused(crew, !is_before).and_then(|()| crew.account(1).map(drop)))?;
    [2, 1].into_iter().try_for_each(|node| crew.compute(&[node], NEW_LENIENT))?;
    crew.world.run_for(MINUTE + WATCH)?;
    crew.agree(&[2], &[Kind::Marked])?;
    crew.rests(1)
}

/// Each second brings a record that only the other program of its version reads.
pub(super) fn trickle(crew: &mut Crew) -> Outcome {
    let keep = crew.case([ALL, 1 << 20]);
    crew.found(keep)?;
    crew.compute(&[1], PATCHED)?;
    let log = crew.log(2);
    let fold = crew.does(2, "state: it opens", async move { log.fold::<Tally<OLD>>().await })?;
    for _ in 0..60 {
        crew.appends(1, Kind::Novel, 0)?;
        crew.world.run_for(WATCH / 4)?;
    }
    let count =
        crew.does(2, "state: it goes on", async move { fold.read().await.map(|it| it.healings()) })?;
    crew.holds(&format!("healed: ever more seldom, and not {count} times"), (2..8).contains(&count))
}

/// The whole state is closed as soon as the other one has opened. Then that panics while its folder is full, or loses its power.
pub(super) fn undone(crew: &mut Crew) -> Outcome {
    fall_short(crew, 0)?;
    crew.compute(&[1], LENIENT)?;
    crew.world.run_for(WATCH)?;
    let panics = crew.case([true, false]);
    crew.folder(2, STATE).worsen(0, &if panics { DiskFault::Full } else { DiskFault::Slow(ms(200)) });
    crew.compute(&[2], LENIENT)?;
    if panics {
        crew.rests(1)?;
        (0..2).try_for_each(|_| crew.appends(1, Kind::Poison, 0).and_then(|_| crew.world.run_for(WATCH)))?;
    } else {
        crew.kills(2);
        crew.rests(1)?;
        crew.open(&[2])?;
        crew.compute(&[2], LENIENT)?;
    }
    crew.folder(2, STATE).mend(0);
    crew.agree(&[2], &[Kind::Poison])
}

/// It heals while a short snapshot of the same position is written, and is closed before both files have the new state.
pub(super) fn closed(crew: &mut Crew) -> Outcome {
    closed_before(crew, LENIENT)
}

/// The same, and the next program is an update.
pub(super) fn closed_for_update(crew: &mut Crew) -> Outcome {
    closed_before(crew, NEW_LENIENT)
}

fn closed_before(crew: &mut Crew, program: u8) -> Outcome {
    fall_short(crew, 0)?;
    either_file(crew)?;
    crew.compute(&[1], LENIENT)?;
    crew.appends(1, Kind::Poison, 0)?;
    crew.world.run_for(WATCH)?;
    crew.folder(2, STATE).worsen(0, &DiskFault::Slow(ms(3_000)));
    crew.patience = 3 * MINUTE;
    crew.compute(&[2], LENIENT)?;
    [2, 1].into_iter().try_for_each(|node| crew.rests(node))?;
    crew.folder(2, STATE).mend(0);
    crew.compute(&[2], program)?;
    crew.agree(&[2], &[Kind::Poison])
}

/// The log rests, and the short state has passed on a snapshot of the position at which it heals. A third member gets the whole one.
pub(super) fn tied(crew: &mut Crew) -> Outcome {
    fall_short(crew, 0)?;
    trims(crew, 2)?;
    crew.compute(&[2], LENIENT)?;
    // For other ids.
    (0..crew.case([1, 2])).try_for_each(|_| crew.appends(1, Kind::Plain, 0).map(drop))?;
    crew.account(2)?;
    crew.rests(2)?;
    crew.world.run_for(WATCH)?;
    [2, 1].into_iter().try_for_each(|node| crew.compute(&[node], LENIENT))?;
    crew.world.run_for(3 * WATCH)?;
    [1, 2].into_iter().try_for_each(|node| crew.rests(node))?;
    crew.compute(&[3], LENIENT)?;
    crew.agree(&[3], &[])
}

/// Two members have whole states, and the link to one of them is slow. That does not keep it from the other one.
pub(super) fn two_givers(crew: &mut Crew) -> Outcome {
    crew.may_heal = true;
    crew.found(ALL)?;
    crew.compute(&[1, 3], LENIENT)?;
    (0..10).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    ruin(crew, |crew| crew.agree(&[1, 3], &[]))?;
    crew.compute(&[2], LENIENT)?;
    crew.rests(2)?;
    crew.compute(&[1, 3], LENIENT)?;
    let (slow, fast) = crew.case([(1, 3), (3, 1)]);
    crew.elects(fast)?;
    crew.world.set_links(
        slow,
        2,
        &LinkConfig { rate: Some(80_000), queue: 8_000, ..LinkConfig::delay(ms(100)) },
    );
    crew.compute(&[2], LENIENT)?;
    crew.agree(&[2], &[])
}

/// A member gives its state to two that ask at a time.
pub(super) fn crowd(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.compute(&[1], LENIENT)?;
    (0..20).try_for_each(|_| crew.appends(1, Kind::Heavy, 0).map(drop))?;
    crew.account(1)?;
    let asker = crew.case([2, 3]);
    let (mesh, id) = (crew.mesh(asker)?, crew.id(1));
    let served = crew.does(asker, "error: a member is reached", async move {
        let (peer, mut calls) = (mesh.connect(id).await?, Vec::new());
        while calls.len() < 4
            && let Ok(call) = peer.call::<()>("net/log/state", &(LOG, "tally", "all")).items::<()>().await
            && let Ok(Some(_)) = call.next_bytes().await
        {
            calls.push(call);
        }
        Ok::<_, net_sdk::Error>(calls.len())
    })?;
    crew.equal("memory: so many states are encoded for others", served, 2)
}

/// The others hear nothing of the update of a member that keeps everything, and trim what they have skipped. They get that from its state,
/// as they are updated or later, and pass it on.
pub(super) fn updated(crew: &mut Crew) -> Outcome {
    crew.may_heal = true;
    crew.found(KEEP)?;
    crew.closes(1)?;
    crew.open_as(&[1], &|log| log.keep(ALL))?;
    crew.compute(&[1], NEW)?;
    crew.compute(&[2, 3], OLD)?;
    crew.appends(1, Kind::Novel, 0)?;
    (0..2).try_for_each(|_| crew.trim(&[2, 3]))?;
    if crew.case([true, false]) {
        crew.rests(1)?;
        crew.install(&[2, 3], NEW)?;
        crew.agree(&[2, 3], &[Kind::Novel])?;
        crew.compute(&[1], NEW)?;
        crew.world.run_for(MINUTE)?;
    } else {
        crew.install(&[2, 3], NEW)?;
    }
    crew.agree(&VOTERS, &[])?;
    crew.trim(&[2, 3])?;
    VOTERS.into_iter().try_for_each(|node| crew.rests(node))?;
    crew.install(&[SPARE], NEW)?;
    crew.agree(&[SPARE], &[])
}

/// The seed draws who trims, and who has its state open while records come and all voters lose some. No state gives up a record while it
/// is open, each names all that it lacks, and in the end they have [healed](all_heal).
pub(super) fn walk(crew: &mut Crew) -> Outcome {
    crew.may_heal = true;
    let least = crew.case([ALL, 4 * KEEP]);
    let keeps = VOTERS.map(|_| if crew.rng.chance(700_000) { least } else { ALL });
    let open = |crew: &mut Crew, nodes: &[u32]| {
        let mut calls = Vec::new();
        for node in nodes {
            calls.extend(crew.begin_to_open(&[*node], &|log| log.keep(keeps[*node as usize - 1]))?);
        }
        crew.have_opened(nodes, &calls)
    };
    open(crew, &VOTERS)?;
    crew.patience = 3 * MINUTE;
    crew.compute(&VOTERS, LENIENT)?;
    let mut had = BTreeMap::new();
    for _ in 0..STEPS {
        let node = VOTERS[crew.rng.below(3) as usize];
        match crew.rng.below(8) {
            0 | 1 => crew.rests(node)?,
            2 | 3 if !crew.states.contains_key(&node) => crew.compute(&[node], LENIENT)?,
            2 | 3 => crew.floods(node)?,
            4 => crew.stops(node).and_then(|()| open(crew, &[node]))?,
            5 => crew.world.run_for(ms(magnitude(&mut crew.rng, 70_000)))?,
            _ => {
                apart(crew, &[Kind::Plain])?;
                let record = crew.record(Kind::Marked, 0);
                apart(crew, &[Kind::Marked, Kind::Plain, Kind::Plain])?;
                VOTERS.into_iter().try_for_each(|node| crew.closes(node))?;
                VOTERS.into_iter().try_for_each(|node| crew.damages(node, &record))?;
                open(crew, &VOTERS)?;
                had.clear();
                crew.compute(&[node], LENIENT)?;
            }
        }
        had.retain(|node, _| crew.states.contains_key(node));
        for node in Vec::from_iter(crew.states.keys().copied()) {
            let (applied, skipped) = crew.account(node)?;
            let before: Vec<u64> = had.insert(node, applied.clone()).unwrap_or_default();
            let gone = Vec::from_iter(before.into_iter().filter(|it| !applied.contains(it)));
            crew.equal(&format!("whole: {node} gives up no record that it had applied"), gone, Vec::new())?;
            let due = crew.records.keys().copied().filter(|it| !skipped.contains(&(*it, false)));
            crew.equal(&format!("state: {node} has all that it does not name"), applied, due.collect())?;
        }
    }
    let closed = Vec::from_iter(VOTERS.into_iter().filter(|node| !crew.states.contains_key(node)));
    crew.compute(&closed, LENIENT)
}

/// The whole state is that of a member without a vote, or the short one is.
pub(super) fn learner(crew: &mut Crew) -> Outcome {
    crew.may_heal = true;
    let (whole, short) = crew.case([(SPARE, 2), (2, SPARE)]);
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.compute(&[whole], LENIENT)?;
    ruin(crew, |crew| {
        crew.agree(&[whole], &[])?;
        crew.latest(SPARE)?;
        crew.closes(SPARE)?;
        crew.damages(SPARE, &Kind::Marked.record(0))
    })?;
    crew.open(&[SPARE])?;
    crew.compute(&[short], LENIENT)?;
    crew.agree(&[short], &[Kind::Marked])?;
    crew.compute(&[whole], LENIENT)?;
    crew.world.run_for(MINUTE + WATCH)?;
    crew.agree(&[whole, short], &[])
}
