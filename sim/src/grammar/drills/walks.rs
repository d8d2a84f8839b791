//! Walks: the seed draws many steps of which each is harmless by itself, and a model says what has to be so after each. They find what a
//! node keeps from an earlier step, and what only some settings together bring about.

use std::mem::replace;

use net_proto::time::Duration;
use net_sdk::{LogError, ReplicatedLog};

use super::crew::{ALL, Crew, DESK, HAND_OVER, KEEP, Outcome, PATIENCE, RECORDS, SPARE, VOTERS, WATCH};
use super::tally::Kind;
use crate::LinkConfig;
use crate::grammar::replicas::patience;
use crate::grammar::work::{magnitude, ms};
use crate::plan::DiskFault;

const STEPS: usize = 24;
/// A lane is open again by then. Much later a node looks after its absent voters, which would mend one that was forgotten.
const LINKED: Duration = ms(15_000);

/// The voters, in any order.
fn shuffled(crew: &mut Crew) -> [u32; 3] {
    let mut all = VOTERS;
    all.sort_by_cached_key(|_| crew.rng.u64());
    all
}

/// For long enough that the others elect one of them.
fn cut_off(crew: &mut Crew, node: u32) -> Outcome {
    crew.cuts(node, true);
    crew.world.run_for(WATCH)?;
    crew.cuts(node, false);
    Ok(())
}

fn hang_up(crew: &mut Crew, node: u32, other: u32) -> Outcome {
    let (mesh, id) = (crew.mesh(node)?, crew.id(other));
    crew.notes(format!("{node} hangs up on {other}"));
    crew.on(node, "closed: an association is", async move {
        if let Some(peer) = mesh.peers().into_iter().find(|peer| peer.id() == id) {
            peer.disconnect(0).await;
        }
    })
}

/// Who was elected leads until its term ends or somebody is preferred, and else the preferred voter does.
pub(super) fn lead(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let (mut preferred, mut leader) = (1, 1);
    for step in 0..STEPS {
        let [node, asked, _] = shuffled(crew);
        let (log, id) = (crew.log(asked), crew.id(node));
        leader = match if step == 0 { 0 } else { crew.rng.below(8) } {
            0 => {
                crew.does(
                    asked,
                    &format!("asked: {node} is preferred"),
                    async move { log.prefer(id).await },
                )?;
                preferred = node;
                preferred
            }
            1..=3 => {
                crew.does(asked, &format!("asked: {node} is elected"), async move { log.elect(id).await })?;
                node
            }
            _ => cut_off(crew, leader).map(|()| preferred)?,
        };
        VOTERS.into_iter().try_for_each(|node| crew.latest(node).map(drop))?;
        let (rule, id) = (format!("asked: {leader} leads, and {preferred} is preferred"), crew.id(leader));
        crew.shows(leader, &rule, HAND_OVER + WATCH, &|it| it.leader == Some(id))?;
        crew.world.run_for(WATCH)?;
        crew.shows(leader, &rule, ms(0), &|it| it.leader == Some(id))?;
    }
    Ok(())
}

/// Opens the log of this name on all these machines at once.
fn open(crew: &mut Crew, name: &str, nodes: &[u32]) -> Outcome<Vec<ReplicatedLog>> {
    let mut calls = Vec::new();
    for node in nodes {
        let call = crew.mesh(*node)?.log(name).open();
        calls.push(crew.begins(*node, call));
    }
    calls.iter().map(|call| crew.succeeds(&format!("opened: the log {name} is"), call)).collect()
}

/// The voters share several logs. Whatever becomes of one, or of an association, all members of each hear each other again, and write.
pub(super) fn shared(crew: &mut Crew) -> Outcome {
    let mut logs = Vec::new();
    for name in ["first", "second", "third"] {
        logs.push((name, open(crew, name, &VOTERS)?));
    }
    for _ in 0..STEPS {
        let [node, other, _] = shuffled(crew);
        let at = (node - VOTERS[0]) as usize;
        match crew.rng.below(5) {
            0 | 1 => hang_up(crew, node, other)?,
            2 => cut_off(crew, node)?,
            3 => {
                let (name, copies) = &mut logs[crew.rng.below(3) as usize];
                crew.notes(format!("{node} opens the log {name} again"));
                let log = copies[at].clone();
                crew.on(node, "closed: a log is", async move { log.close().await })?;
                copies[at] = open(crew, name, &[node])?.remove(0);
            }
            _ => {
                crew.kills(node);
                for (name, copies) in &mut logs {
                    copies[at] = open(crew, name, &[node])?.remove(0);
                }
            }
        }
        let since = crew.world.now();
        for (name, copies) in &logs {
            for (node, log) in VOTERS.into_iter().zip(copies.clone()) {
                let call = crew.begins(node, async move {
                    log.append(Kind::Plain.record(0))?.await?;
                    let mut status = log.status();
                    while !status.members.iter().all(|it| it.is_heard) {
                        status = log.changed(&status).await?;
                    }
                    Ok::<_, net_sdk::LogError>(())
                });
                crew.succeeds(&format!("shared: {node} writes to the log {name}, and hears all"), &call)?;
            }
            let time = crew.world.now() - since;
            crew.holds(
                &format!("shared: the log {name} is soon whole again, and has taken {time:?}"),
                time < LINKED,
            )?;
        }
    }
    Ok(())
}

/// In each step all open another name at about one moment, with new times for links and disks. Each names itself and a common node as
/// voters, so they may disagree: but no two groups are without a node in common, and there has to be one log.
pub(super) fn founders(crew: &mut Crew) -> Outcome {
    VOTERS.into_iter().try_for_each(|node| crew.mesh(node).map(drop))?;
    crew.world.run_for(WATCH)?;
    // Only in a few of them does a proposal come just too late.
    for step in 0..3 * STEPS {
        let (name, [common, one, other]) = (format!("log-{step}"), shuffled(crew));
        for (from, to) in [(common, one), (common, other), (one, other)] {
            let delay = ms(magnitude(&mut crew.rng, 150));
            crew.notes(format!("between {from} and {to} it takes {delay:?}"));
            crew.world.set_links(from, to, &LinkConfig::delay(delay));
        }
        let mut calls = Vec::new();
        for node in shuffled(crew) {
            let slow = ms(magnitude(&mut crew.rng, 100));
            crew.world.disk(node, format!("node/net-logs/{name}")).worsen(0, &DiskFault::Slow(slow));
            let mut voters = vec![common, if node == common { one } else { node }];
            if crew.rng.chance(200_000) {
                voters = VOTERS.into();
            }
            crew.notes(format!(
                "{node} opens {name} with the voters {voters:?}, on a disk that takes {slow:?}"
            ));
            let call = crew.mesh(node)?.log(&name).voters(voters.iter().map(|it| crew.id(*it))).open();
            calls.push((node, crew.begins(node, call)));
            crew.world.run_for(ms(magnitude(&mut crew.rng, 100)))?;
        }
        let mut logs = Vec::new();
        for (node, call) in calls {
            logs.push((node, crew.succeeds(&format!("one: {name} is founded, and opens at {node}"), &call)?));
        }
        let mut numbers = Vec::new();
        for (node, log) in logs {
            numbers.push(crew.on(node, "closed: a log is", async move {
                let number = log.status().log;
                log.close().await;
                number
            })?);
        }
        crew.equal("one: all have the same log", &numbers[..], &[numbers[0]; 3])?;
    }
    Ok(())
}

/// The desk gets a backup of member 1, which votes alone and has one record. Then three vote.
pub(super) fn grows_beyond_backup(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1], &|log| log.replicas(1))?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.closes(1)?;
    crew.copies(RECORDS, 1, DESK);
    crew.open(&VOTERS)?;
    crew.names(&VOTERS)
}

/// A machine is put back to when it voted alone. Each side has some terms and records of its own, and both rest when they meet: no new
/// record shows that they differ.
pub(super) fn fork(crew: &mut Crew) -> Outcome {
    crew.keep = crew.case([KEEP, ALL]);
    grows_beyond_backup(crew)?;
    let common = crew.records.clone();
    for turn in 0..crew.rng.range(2, 6) {
        crew.elects(2 + turn as u32 % 2)?;
    }
    crew.closes(1)?;
    if crew.keep == KEEP { crew.trim(&[2, 3]) } else { crew.floods(2) }?;
    crew.cuts(1, true);
    crew.copies(RECORDS, DESK, 1);
    let theirs = replace(&mut crew.records, common);
    for _ in 0..crew.rng.range(1, 2) {
        crew.closes(1)?;
        crew.open(&[1])?;
        crew.appends(1, Kind::Marked, 0)?;
    }
    crew.cuts(1, false);
    are_strangers(crew)?;
    // They stay so over new lanes, after more terms than a lineage has.
    crew.closes(1)?;
    (0..70).try_for_each(|turn| crew.elects(2 + turn % 2))?;
    crew.cuts(1, true);
    crew.open(&[1])?;
    crew.cuts(1, false);
    are_strangers(crew)?;
    crew.has_all(1)?;
    crew.records = theirs;
    crew.appends(2, Kind::Plain, 0).map(drop)
}

fn are_strangers(crew: &mut Crew) -> Outcome {
    [(1, 2), (1, 3), (2, 1), (3, 1)].into_iter().try_for_each(|(node, other)| {
        let (rule, id) = (format!("told: that {other} has another history"), crew.id(other));
        crew.shows(node, &rule, 5 * WATCH, &|it| it.strangers.contains(&id))
    })
}

/// In each step one member gets a vote or loses it, often the leader. As soon as that has the list, the power of the others fails, and
/// perhaps then its own. Any that are a majority of both lists go on.
pub(super) fn changes(crew: &mut Crew) -> Outcome {
    let (all, is_leader_hit) = ([1, 2, 3, SPARE], crew.case([false, true]));
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    let mut old = VOTERS.to_vec();
    for _ in 0..STEPS / 2 {
        old.sort_by_cached_key(|_| crew.rng.u64());
        let (leader, mut new) = (old[0], old.clone());
        crew.elects(leader)?;
        match all.into_iter().find(|node| !old.contains(node)) {
            Some(node) if old.len() == 1 || crew.rng.chance(500_000) => new.push(node),
            _ => _ = new.remove(usize::from(crew.rng.chance(250_000))),
        }
        crew.notes(format!("{leader} leads {old:?}, and asks for {new:?}"));
        let (log, ids) = (crew.log(leader), Vec::from_iter(new.iter().map(|node| crew.id(*node))));
        let (asker, count) = (log.clone(), old.len());
        let call = crew.begins(leader, async move { asker.members(ids).await });
        let has_list = |_: &_| log.status().voters().count() != count;
        crew.world.eventually(PATIENCE, "asked: that the voters change", has_list)?;
        let mut hit = Vec::from_iter(all.into_iter().filter(|node| *node != leader));
        hit.iter().for_each(|node| crew.kills(*node));
        crew.world.run_for(ms(100))?;
        if is_leader_hit {
            crew.kills(leader);
            hit.push(leader);
        }
        hit.sort_by_cached_key(|_| crew.rng.u64());
        let can_spare = |node: &u32| [&old, &new].iter().all(|it| it.len() >= 3 || !it.contains(node));
        let away = hit.iter().position(can_spare).map(|at| hit.remove(at));
        crew.open(&hit)?;
        crew.appends(hit[0], Kind::Plain, 0)?;
        crew.open(away.as_slice())?;
        if !is_leader_hit {
            // It fails if the leader was replaced before it had passed the change on.
            _ = crew.ends("asked: a change of the voters ends", &call)?;
        }
        crew.names(&new)?;
        old = new;
    }
    all.into_iter().try_for_each(|node| crew.latest(node).and_then(|_| crew.has_all(node)))
}

/// Only the link between a writer and its leader is cut, so a record waits in their lane while the writer gives it to the next leader. It
/// arrives after any number of terms, whoever leads by then. Each record is in the log once.
pub(super) fn stragglers(crew: &mut Crew) -> Outcome {
    crew.does_without_relays()?;
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    let is_learner = crew.case([false, true]);
    for _ in 0..STEPS / 4 {
        let [leader, next, third] = shuffled(crew);
        let writer = if is_learner { SPARE } else { third };
        crew.elects(leader)?;
        crew.appends(writer, Kind::Plain, 0)?;
        crew.notes(format!("{writer} appends into a cut between it and {leader}"));
        crew.world.partition(&[writer], &[leader], true);
        let (log, record) = (crew.log(writer), crew.record(Kind::Plain, 0));
        let bytes = record.clone();
        let call = crew.has_begun(writer, async move { log.append(bytes)?.await })?;
        crew.elects(next)?;
        let position = crew.succeeds("available: a record is confirmed", &call)?;
        crew.confirms(Kind::Plain, record, position)?;
        if crew.rng.chance(750_000) {
            crew.elects(leader)?;
        }
        crew.world.partition(&[writer], &[leader], false);
        crew.world.run_for(WATCH)?;
        let latest = crew.latest(next)?;
        crew.equal("once: nothing follows the last record that was appended", latest, position)?;
    }
    crew.has_all(1)
}

/// Five vote, on links and disks that are drawn anew for each step, and their leader loses its power. All of that fits into a round.
pub(super) fn failovers(crew: &mut Crew) -> Outcome {
    let nodes = [1, 2, 3, 4, 5];
    crew.open_as(&nodes, &|log| log.replicas(5))?;
    patience::watch(&mut crew.world);
    for _ in 0..STEPS / 3 {
        for from in nodes {
            let slow = ms(magnitude(&mut crew.rng, 200));
            crew.notes(format!("the disk of {from} takes {slow:?}"));
            crew.folder(from, RECORDS).worsen(0, &DiskFault::Slow(slow));
            for to in 1..from {
                crew.world.set_links(from, to, &LinkConfig::delay(ms(magnitude(&mut crew.rng, 30))));
            }
        }
        nodes.into_iter().try_for_each(|node| crew.appends(node, Kind::Plain, 0).map(drop))?;
        let leader = crew.status(1)?.leader;
        let Some(leader) = nodes.into_iter().find(|node| Some(crew.id(*node)) == leader) else { continue };
        crew.kills(leader);
        crew.appends(leader % 5 + 1, Kind::Plain, 0)?;
        crew.open(&[leader])?;
    }
    Ok(())
}

/// More goes through each lane of the leader than may wait anywhere, and nothing breaks. So no member misses another one, even for a moment:
/// what the log gets over by itself would else hide a count that only grows.
pub(super) fn endurance(crew: &mut Crew) -> Outcome {
    const BYTES: u64 = 20 << 20;
    crew.found(16 * KEEP)?;
    crew.elects(1)?;
    crew.world.run_for(WATCH)?;
    let watches = VOTERS.map(|node| {
        let log = crew.log(node);
        crew.begins(node, async move {
            let mut status = log.status();
            let term = status.term;
            while status.term == term && status.members.iter().all(|it| it.is_heard) {
                status = log.changed(&status).await?;
            }
            Ok::<_, LogError>(format!("a member is missed, or term {term} is over"))
        })
    });
    let (writer, mut sent) = (crew.case([1, 2]), 0);
    while sent < BYTES {
        let size = crew.rng.range(1, 1 << 20);
        crew.appends(writer, Kind::Plain, size as usize)?;
        sent += size;
        crew.wait(&format!("steady: nothing happens to a log that has taken {sent} bytes"), ms(1), &watches)?;
    }
    Ok(())
}
