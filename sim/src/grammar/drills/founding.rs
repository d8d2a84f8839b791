//! Who founds a log, for whom that waits, and who votes then.

use std::sync::Arc;

use net_sdk::{Guard, LogError, Mesh, Right, pred, rt};

use super::crew::{ALL, Crew, DESK, LOG, MINUTE, Outcome, RECORDS, SPARE, VOTERS, WATCH};
use super::tally::Kind;
use crate::LinkConfig;
use crate::fleet::identity;
use crate::grammar::work::ms;
use crate::null::Null;
use crate::plan::DiskFault;
use crate::sometimes;
use crate::world::{World, default_addr};

/// Else tags or lanes do what the notes of the witnesses are for.
pub(super) const ONLY_NOTED: &str = "only the notes of witnesses tell of a founder";

/// Its node has not opened it. The others wait until it is removed, or they are told to do without.
pub(super) fn old_copy(crew: &mut Crew) -> Outcome {
    let id = crew.id(SPARE);
    crew.open_as(&[SPARE], &|log| log.voters([id]))?;
    crew.appends(SPARE, Kind::Plain, 0)?;
    crew.kills(SPARE);
    crew.mesh(SPARE)?;
    crew.world.run_for(WATCH)?;
    if crew.case([false, true]) {
        crew.open_as(&VOTERS, &|log| log.without([id]))?;
        crew.open(&[SPARE])?;
        crew.shows(1, "told: a node has another log", 3 * WATCH, &|it| it.strangers == [id])?;
        return crew.has_all(SPARE);
    }
    let calls = crew.begin_to_open(&VOTERS, &|log| log)?;
    crew.wait("one: founders wait for a copy that is closed", 3 * WATCH, &calls)?;
    crew.wipes(SPARE);
    crew.patience = MINUTE + WATCH;
    crew.have_opened(&VOTERS, &calls)
}

/// Of four nodes with a directory two are dead. The others found only if the smallest id is among them, or without those.
pub(super) fn half(crew: &mut Crew) -> Outcome {
    let mut all = [1, 2, 3, SPARE];
    for node in all {
        crew.mesh(node)?;
    }
    all.sort_by_key(|node| crew.id(*node));
    crew.world.run_for(WATCH)?;
    let has_smallest = crew.case([false, true]);
    all.rotate_left(usize::from(!has_smallest));
    let (left, dead) = all.split_at(2);
    dead.iter().for_each(|node| crew.kills(*node));
    if has_smallest {
        return crew.open_as(left, &|log| log.replicas(2));
    }
    let mut calls = Vec::new();
    for node in left {
        let call = crew.builder(*node)?.replicas(2).open();
        calls.push(crew.begins(*node, rt::timeout(6 * WATCH, call)));
    }
    crew.wait("one: half of the nodes do not found without the smallest id", 5 * WATCH, &calls)?;
    crew.world.run_for(2 * WATCH)?;
    let dead = [dead[0], dead[1]].map(|node| crew.id(node));
    crew.open_as(left, &|log| log.replicas(2).without(dead))
}

/// Each would be enough for a log of its own.
pub(super) fn at_once(crew: &mut Crew) -> Outcome {
    let (all, count) = ([1, 2, 3, SPARE], crew.case([1, 2]));
    all.into_iter().try_for_each(|node| crew.mesh(node).map(drop))?;
    crew.world.run_for(WATCH)?;
    // These hold its next tag back.
    for name in 0..12 {
        let call = crew.mesh(1)?.log(&format!("other-{name}")).learner().open();
        drop(crew.begins(1, call));
        crew.world.run_for(ms(120))?;
    }
    let mut calls = Vec::new();
    for node in all {
        calls.extend(crew.begin_to_open(&[node], &|log| log.replicas(count))?);
        crew.world.run_for(ms(crew.rng.below(400)))?;
    }
    crew.have_opened(&all, &calls)?;
    let log = crew.status(1)?.log;
    all.into_iter().try_for_each(|node| {
        crew.shows(node, "one: all have the same log", WATCH, &|it| {
            it.log == log && it.voters().count() == count
        })
    })
}

/// It is cut off before its tag has left. The next one waits for it, however much later that comes.
pub(super) fn only_noted(crew: &mut Crew) -> Outcome {
    let (first, second, third) = (crew.mesh(1)?, crew.mesh(2)?, crew.mesh(3)?);
    let has_tag = |mesh: &Mesh, name: &str| !mesh.find_nodes(pred!(replica({ name }))).is_empty();
    // On both sides of each time for which a note is kept.
    for (step, since) in crew.case([[0, 15_000], [3_000, 70_000]]).into_iter().enumerate() {
        crew.world.run_for(3 * WATCH)?;
        // These use up the news that it may tell at once. When the last has come, the next tag waits for a second.
        for other in 0..8 {
            drop(crew.has_begun(1, first.log(&format!("other-{step}-{other}")).learner().open())?);
            crew.world.run_for(ms(30))?;
        }
        let (last, name) = (format!("other-{step}-7"), format!("log-{step}"));
        crew.world.eventually(WATCH, "error: a tag comes", |_: &World| has_tag(&second, &last))?;
        let one = crew.does(1, "opened: a log is founded", first.log(&name).replicas(1).open())?;
        crew.cuts(1, true);
        crew.world.run_for(ms(since))?;
        sometimes!(ONLY_NOTED, since > 0 && !has_tag(&second, &name) && !has_tag(&third, &name));
        crew.notes(format!("2 opens {name}"));
        let calls = [crew.begins(2, second.log(&name).replicas(1).open())];
        crew.wait("one: nobody founds a log while its founder is cut off", 4 * WATCH, &calls)?;
        crew.cuts(1, false);
        let other = crew.succeeds("opened: the log is, at 2", &calls[0])?;
        crew.equal("one: all have the same log", other.status().log, one.status().log)?;
        crew.on(2, "closed: a log is", async move { other.close().await })?;
        crew.on(1, "closed: a log is", async move { one.close().await })?;
    }
    Ok(())
}

/// It founds nothing, gets no vote, and shares its copy, which is closed with the last reader.
pub(super) fn reader(crew: &mut Crew) -> Outcome {
    let builder = crew.builder(SPARE)?.replicas(1);
    let calls = [(); 2].map(|()| crew.begins(SPARE, builder.clone().nearby()));
    crew.wait("founded: not by a reader", WATCH, &calls)?;
    crew.found(ALL)?;
    let first = crew.succeeds("opened: a reader gets the log", &calls[0])?;
    let second = crew.succeeds("opened: a reader gets the log", &calls[1])?;
    crew.fails(SPARE, "opened: not beside a learner", builder.clone().open(), |_| true)?;
    crew.appends(1, Kind::Plain, 0)?;
    drop(first);
    crew.does(SPARE, "opened: a copy stays for its other reader", {
        let log = second.clone();
        async move { log.latest().await }
    })?;
    crew.cuts(SPARE, true);
    crew.world.run_for(WATCH)?;
    crew.does(SPARE, "opened: a reader gets a copy that is cut off", builder.nearby())?;
    crew.cuts(SPARE, false);
    drop(second);
    crew.open(&[SPARE])?;
    crew.has_all(SPARE)
}

/// Only one with a zone takes a place, not that of the preferred voter, and none after `members`.
pub(super) fn zones(crew: &mut Crew) -> Outcome {
    crew.zones = [(1, "@eu/1"), (2, "@eu/1"), (3, "@eu/2"), (5, "@us/1"), (6, "@asia/1")].into();
    crew.found(ALL)?;
    let liked = crew.case([1, 2]);
    let (log, id) = (crew.log(3), crew.id(liked));
    crew.does(3, "asked: a voter is preferred", async move { log.prefer(id).await })?;
    VOTERS.into_iter().try_for_each(|node| crew.stops(node))?;
    crew.open(&VOTERS)?;
    let spread = [liked, 3, 5];
    for (new, voters) in [(SPARE, VOTERS), (5, spread), (6, spread)] {
        if new == 6 {
            crew.names(&spread)?;
        }
        crew.open(&[new])?;
        crew.world.run_for(2 * WATCH)?;
        let ids = voters.map(|node| crew.id(node));
        crew.shows(new, &format!("spread: {voters:?} vote, and {liked} leads"), 3 * WATCH, &|it| {
            it.voters().count() == 3 && it.voters().all(|voter| ids.contains(&voter)) && it.leader == Some(id)
        })?;
    }
    Ok(())
}

/// Each is refused at once.
pub(super) fn bad_settings(crew: &mut Crew) -> Outcome {
    let (mesh, id, log) = (crew.mesh(1)?, crew.id(1), crew.builder(1)?);
    let is_of_members = |it: &LogError| matches!(it, LogError::Members(_));
    for count in [0, 8] {
        crew.fails(1, "refused: so many voters", log.clone().replicas(count).open(), is_of_members)?;
    }
    for name in ["", "a*", "a\n", "a=b", "a\"", "a\\b", &"a".repeat(65)] {
        crew.fails(1, "refused: such a name", mesh.log(name).replicas(1).open(), |it| {
            matches!(it, LogError::Open { .. })
        })?;
    }
    crew.does(1, "opened: the longest name is", mesh.log(&"a".repeat(64)).replicas(1).open())?;
    let call = crew.builder(DESK)?.replicas(1).open();
    crew.fails(DESK, "refused: a node without a directory", call, |it| matches!(it, LogError::Open { .. }))?;
    crew.open_as(&[1], &|log| log.replicas(1))?;
    let (node, log) = (mesh.clone(), crew.log(1));
    let call = async move { node.host_events_on(&log, "a=b", Default::default()).await };
    crew.fails(1, "refused: such a name of the bus", call, |it| it.to_string().contains("without `=`"))?;
    for voters in [vec![], vec![id, id], (1..=8).map(|node| crew.id(node)).collect()] {
        let (call, log) = (mesh.log("other").voters(voters.clone()).open(), crew.log(1));
        crew.fails(1, "refused: such voters", call, is_of_members)?;
        crew.fails(1, "refused: such voters", async move { log.members(voters).await }, is_of_members)?;
    }
    Ok(())
}

/// One voter is named, or all three. They wait for the copy, and join its log when it is back.
pub(super) fn named(crew: &mut Crew) -> Outcome {
    VOTERS.into_iter().try_for_each(|node| crew.mesh(node).map(drop))?;
    crew.open_as(&[SPARE], &|log| log.replicas(1))?;
    crew.appends(SPARE, Kind::Plain, 0)?;
    crew.world.run_for(WATCH)?;
    crew.stops(SPARE)?;
    let nodes = &VOTERS[..crew.case([3, 1])];
    let ids = Vec::from_iter(nodes.iter().map(|node| crew.id(*node)));
    let calls = crew.begin_to_open(nodes, &|log| log.voters(ids.clone()))?;
    crew.wait("one: named voters wait for a copy that is away", 3 * WATCH, &calls)?;
    crew.open(&[SPARE])?;
    crew.have_opened(nodes, &calls)?;
    crew.has_all(1)
}

/// Five voters can do without any region. A further zone in one of them is not worth that.
pub(super) fn regions(crew: &mut Crew) -> Outcome {
    crew.zones = [(1, "@asia"), (2, "@us/1"), (3, "@us/1"), (4, "@eu/1"), (5, "@eu/2"), (6, "@eu/3")].into();
    let late = crew.case([6, 3]);
    crew.open_as(&Vec::from_iter((1..=6).filter(|node| *node != late)), &|log| log.replicas(5))?;
    crew.open(&[late])?;
    crew.world.run_for(2 * WATCH)?;
    (4..=6).for_each(|node| crew.kills(node));
    crew.appends(1, Kind::Plain, 0).map(drop)
}

/// Of three voters one has no zone, and a node comes from a further region. That takes its place, unless it is preferred.
pub(super) fn liked(crew: &mut Crew) -> Outcome {
    crew.zones = [(2, "@eu"), (3, "@us"), (SPARE, "@asia")].into();
    crew.found(ALL)?;
    let is_preferred = crew.case([true, false]);
    if is_preferred {
        let (log, id) = (crew.log(2), crew.id(1));
        crew.does(2, "asked: a voter is preferred", async move { log.prefer(id).await })?;
    }
    crew.open(&[SPARE])?;
    crew.world.run_for(2 * WATCH)?;
    let voters = if is_preferred { VOTERS } else { [2, 3, SPARE] };
    let ids = voters.map(|node| crew.id(node));
    crew.shows(2, &format!("spread: {voters:?} vote"), WATCH, &|it| {
        it.voters().count() == 3 && it.voters().all(|voter| ids.contains(&voter))
    })
}

/// Its disk hangs or fails while its node starts, so that cannot tell whether the folder has records. The others wait as if it had.
pub(super) fn unread_copy(crew: &mut Crew) -> Outcome {
    let id = crew.id(SPARE);
    crew.open_as(&[SPARE], &|log| log.voters([id]))?;
    crew.appends(SPARE, Kind::Plain, 0)?;
    crew.kills(SPARE);
    let folder = crew.folder(SPARE, RECORDS);
    if crew.case([true, false]) {
        folder.stall();
    } else {
        folder.worsen(0, &DiskFault::Errors(1_000_000));
    }
    crew.mesh(SPARE)?;
    crew.world.run_for(WATCH)?;
    let calls = crew.begin_to_open(&VOTERS, &|log| log)?;
    crew.wait("one: founders wait for a copy that cannot be read", 5 * WATCH, &calls)?;
    folder.go_on();
    folder.mend(0);
    crew.open(&[SPARE])?;
    crew.have_opened(&VOTERS, &calls)?;
    crew.has_all(1)
}

/// More nodes without a directory than there are witnesses, and with the smallest ids.
pub(super) fn clients_first(crew: &mut Crew) -> Outcome {
    VOTERS.into_iter().try_for_each(|node| crew.mesh(node).map(drop))?;
    let (seed, invite) = (crew.world.seed(), crew.mesh(DESK)?.invite());
    let (mut keys, mut clients) = (Vec::from_iter(100..400), Vec::new());
    keys.sort_by_cached_key(|key| identity(seed, *key).id());
    for key in &keys[..16] {
        let node = crew.world.host();
        let builder = Mesh::builder().bind(default_addr(node)).identity(identity(seed, *key));
        let builder = builder.config(|config| config.ciphers = Arc::new(Null)).join(&invite);
        clients.push(crew.does(node, "error: a client starts", async move { builder.start().await })?);
    }
    crew.world.run_for(2 * WATCH)?;
    crew.cuts(1, true);
    let calls = crew.begin_to_open(&[1], &|log| log.replicas(1))?;
    crew.open_as(&[2], &|log| log.replicas(1))?;
    crew.wait("one: a node that is cut off founds no second log", 3 * WATCH, &calls)
}

/// The application of a node opens channels until it has no tag left.
fn takes_all_tags(crew: &mut Crew, node: u32) -> Outcome<Vec<impl Send + use<>>> {
    VOTERS.into_iter().try_for_each(|node| crew.mesh(node).map(drop))?;
    let mesh = crew.mesh(node)?;
    crew.on(node, "error: channels open", async move {
        let mut all = Vec::new();
        while let Ok(channel) = mesh.channel(format!("{:x}", all.len())).open().await {
            all.push(channel);
        }
        all
    })
}

/// That node holds up no other founder, though its id is the smallest. Nor does one wait whose tag is only not shown, for want of a right.
pub(super) fn beside_untagged(crew: &mut Crew) -> Outcome {
    if crew.case([false, true]) {
        crew.takes_root()?;
        let (mesh, root) = (crew.mesh(DESK)?, crew.root());
        crew.mesh(1)?;
        let guard = Guard::new([Right::Host]);
        crew.does(DESK, "error: a guard is set", async move { mesh.guard_all(&root, "*", guard).await })?;
        crew.world.run_for(WATCH)?;
        return crew.open_as(&[1], &|log| log.replicas(1));
    }
    let mut order = VOTERS;
    order.sort_by_key(|node| crew.id(*node));
    let _channels = takes_all_tags(crew, order[0])?;
    crew.open_as(&order, &|log| log.replicas(2))
}

/// Nobody would know of its log while it is away. So it founds one only when there is room, or if it is named.
pub(super) fn untagged(crew: &mut Crew) -> Outcome {
    let (channels, id) = (takes_all_tags(crew, 1)?, crew.id(1));
    if crew.case([false, true]) {
        return crew.open_as(&[1], &|log| log.voters([id]));
    }
    let calls = crew.begin_to_open(&[1], &|log| log.replicas(1))?;
    crew.wait("one: a node founds no log of which it cannot tell", 3 * WATCH, &calls)?;
    crew.on(1, "closed: channels are", async move { drop(channels) })?;
    crew.patience = 2 * MINUTE;
    crew.have_opened(&[1], &calls)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.world.run_for(5 * WATCH)?;
    crew.cuts(1, true);
    let calls = crew.begin_to_open(&[2], &|log| log.replicas(1))?;
    crew.wait("one: nobody founds a log while its voter is cut off", 5 * WATCH, &calls)
}

/// The only copy is closed, and its node has no tag for that: they are all taken, or it has too many such copies. As a witness it says so
/// itself, also behind the majority; and that counts while it restarts.
pub(super) fn untold_copy(crew: &mut Crew) -> Outcome {
    let (id, has_many) = (crew.id(SPARE), crew.case([false, true]));
    let _channels = if has_many { None } else { Some(takes_all_tags(crew, SPARE)?) };
    crew.open_as(&[SPARE], &|log| log.voters([id]))?;
    crew.appends(SPARE, Kind::Plain, 0)?;
    crew.closes(SPARE)?;
    if has_many {
        crew.kills(SPARE);
        let file = &crew.files(SPARE, RECORDS, "0")[0];
        (0..512).for_each(|other| crew.world.disk(SPARE, format!("node/net-logs/{other}")).put(file, &[]));
    }
    for node in [1, 2, 3, SPARE] {
        crew.mesh(node)?;
    }
    (DESK..SPARE).for_each(|node| crew.world.set_links(node, SPARE, &LinkConfig::delay(ms(40))));
    // By then no witness has a note of it, and nobody remembers its tag.
    crew.world.run_for(2 * MINUTE)?;
    let has_tag = !crew.mesh(1)?.find_nodes(pred!(replica({ LOG }))).is_empty();
    crew.holds("error: no tag tells of the copy", !has_tag)?;
    let calls = crew.begin_to_open(&VOTERS, &|log| log)?;
    crew.wait("one: founders wait for a copy without a tag", 5 * WATCH, &calls)?;
    if has_many {
        crew.kills(SPARE);
        crew.wait("one: and while its node is away", 2 * MINUTE, &calls)?;
        crew.world.disk(SPARE, "node/net-logs/0").delay_next(WATCH);
        crew.mesh(SPARE)?;
        crew.wait("one: and while that lists its copies", 2 * WATCH, &calls)?;
    }
    let mesh = crew.mesh(SPARE)?;
    crew.on(SPARE, "error: a node shuts down", async move { _ = mesh.shutdown().await })?;
    crew.kills(SPARE);
    crew.wait("one: and while its node restarts", 5 * WATCH, &calls)?;
    crew.open(&[SPARE])?;
    crew.have_opened(&VOTERS, &calls)?;
    crew.has_all(1)
}

/// A node that takes no part in finding others shows no tag anyway. It founds a log whether there is room for one or not.
pub(super) fn loner(crew: &mut Crew) -> Outcome {
    crew.loner = Some(1);
    let _channels = if crew.case([true, false]) { Some(takes_all_tags(crew, 1)?) } else { None };
    crew.open_as(&[1], &|log| log.replicas(1))?;
    crew.appends(1, Kind::Plain, 0).map(drop)
}

/// In turn each mix of nodes that want a vote, of learners, and of nodes that want one and talk to nobody. Those may do the same among
/// themselves, so they are left out only by a majority, which no learner helps to make.
pub(super) fn mixes(crew: &mut Crew) -> Outcome {
    let mut nodes = [1, 2, 3, 4, 5];
    nodes.into_iter().try_for_each(|node| crew.mesh(node).map(drop))?;
    crew.world.run_for(WATCH)?;
    let mute = crew.case([1, 2]);
    for (willing, learners) in [(1, 0), (1, 1), (1, 2), (2, 0), (2, 1)] {
        let (name, mut calls) = (format!("log-{willing}-{learners}"), Vec::new());
        nodes.sort_by_cached_key(|_| crew.rng.u64());
        crew.notes(format!("of {nodes:?}, {mute} are mute, {willing} want a vote, and {learners} none"));
        for (at, node) in nodes.into_iter().enumerate().take(mute + willing + learners) {
            let (mesh, name) = (crew.mesh(node)?, name.clone());
            let call = crew.begins(node, async move {
                let log = if at < mute {
                    mesh.guard(&name, Guard::new([Right::Host]).by(mesh.id())).await.ok()?;
                    mesh.log(&name).replicas(3)
                } else {
                    rt::sleep(WATCH).await;
                    let log = mesh.log(&name).replicas(1);
                    if at < mute + willing { log } else { log.learner() }
                };
                // A mute one that gave up earlier would be waited for no longer.
                let patience = WATCH * if at < mute { 8 } else { 6 };
                let log = rt::timeout(patience, log.open()).await.ok()?.ok()?;
                rt::sleep(WATCH).await;
                log.close().await;
                Some(())
            });
            calls.push(call);
        }
        let mut opened = 0;
        for call in calls {
            opened += crew.ends("error: a machine runs", &call)?.iter().count();
        }
        let due = if willing > mute { willing + learners } else { 0 };
        crew.equal("one: the number of nodes that have a log without the mute ones", opened, due)?;
    }
    Ok(())
}
