//! Members that have not heard of a state, while those that know of it still read their snapshots. Nobody takes their word for it that the log
//! has none.

use net_sdk::log::{Status, WhenFull};

use super::crew::{ALL, Crew, KEEP, MINUTE, Outcome, RECORDS, SNAPSHOTS, SPARE, VOTERS, WATCH};
use super::tally::{Kind, OLD};
use super::trimmed::begin_unmade;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// These are started again, and do not find out which states they have until that is [mended](mend). They vote and take records meanwhile.
fn restart_unaware(crew: &mut Crew, nodes: &[u32]) -> Outcome {
    for node in nodes {
        crew.stops(*node)?;
        crew.folder(*node, SNAPSHOTS).worsen(0, &DiskFault::Errors(1_000_000));
    }
    crew.open_as(nodes, &|log| log.keep(ALL))?;
    nodes.iter().try_for_each(|node| {
        let id = crew.id(*node);
        crew.shows(*node, "shown: who has not read its snapshots", ms(0), &|it| it.undeclared.contains(&id))
    })
}

fn mend(crew: &mut Crew, nodes: &[u32]) {
    nodes.iter().for_each(|node| crew.folder(*node, SNAPSHOTS).mend(0));
}

/// A voter and a learner have missed the opening of a state. The former leads, and the latter is to keep few records.
pub(super) fn leader(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open_as(&[SPARE], &|log| log.keep(KEEP))?;
    [3, SPARE].into_iter().try_for_each(|node| crew.stops(node))?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.compute(&[1], OLD)?;
    restart_unaware(crew, &[1, 2])?;
    crew.open(&[3])?;
    crew.elects(3)?;
    crew.open_as(&[SPARE], &|log| log.keep(KEEP))?;
    let oldest = crew.files(SPARE, RECORDS, "0").remove(0);
    (0..2).try_for_each(|_| crew.floods(3))?;
    crew.holds("covered: the records of a state stay", crew.files(SPARE, RECORDS, "0").contains(&oldest))?;
    mend(crew, &[1, 2]);
    crew.compute(&[SPARE], OLD)?;
    crew.trim(&[SPARE])?;
    crew.agree(&[SPARE], &[])
}

/// Two new members come from other zones, and would be a majority. They are named, or the log chooses them.
pub(super) fn majority(crew: &mut Crew) -> Outcome {
    crew.zones = [(1, "@eu"), (2, "@eu"), (3, "@eu"), (SPARE, "@us"), (5, "@asia")].into();
    crew.found(ALL)?;
    crew.appends(1, Kind::Plain, 0)?;
    crew.compute(&[1], OLD)?;
    restart_unaware(crew, &VOTERS)?;
    crew.open(&[SPARE, 5])?;
    let new = [SPARE, 5].map(|node| crew.id(node));
    let (log, named) = (crew.log(1), [crew.id(1), new[0], new[1]]);
    let _call = crew.case([true, false]).then(|| crew.begins(1, async move { log.members(named).await }));
    crew.world.run_for(2 * WATCH)?;
    let count = move |it: &Status| it.voters().filter(|voter| new.contains(voter)).count();
    crew.shows(1, "ready: nobody gets a vote who has not heard of a state", ms(0), &|it| count(it) == 0)?;
    mend(crew, &VOTERS);
    crew.shows(1, "spread: the new members vote", 2 * MINUTE, &|it| count(it) == 2)
}

/// The only voter is to give its vote to a member that has all records, and no room to note that they are needed.
pub(super) fn unnoted(crew: &mut Crew) -> Outcome {
    crew.open_as(&[1], &|log| log.replicas(1))?;
    crew.compute(&[1], OLD)?;
    crew.floods(1)?;
    crew.mesh(2)?;
    crew.folder(2, SNAPSHOTS).worsen(0, &DiskFault::Full);
    crew.open_as(&[2], &|log| log.keep(KEEP))?;
    let asks = crew.case([1, 2]);
    let (log, id) = (crew.log(asks), crew.id(2));
    let calls = [crew.begins(asks, async move { log.members([id]).await })];
    crew.wait("state: no change is done while the new voter would not keep it", WATCH, &calls)?;
    mend(crew, &[2]);
    crew.succeeds("asked: the voters are named", &calls[0])?;
    crew.kills(1);
    crew.floods(2)?;
    crew.install(&[2], OLD)?;
    crew.agree(&[2], &[])
}

/// The voter has removed records that only a member without a vote has, and a state needs. Both are started again before `members` is called anew.
pub(super) fn called_again(crew: &mut Crew) -> Outcome {
    begin_unmade(crew)?;
    crew.open(&[2])?;
    let (log, id) = (crew.log(2), crew.id(2));
    let calls = [crew.begins(2, async move { log.members([id]).await })];
    crew.wait("state: no change is done while the new voter lacks it", WATCH, &calls)?;
    crew.shows(2, "asked: it is the only voter", ms(0), &|it| it.voters().eq([id]))?;
    [1, 2].into_iter().try_for_each(|node| crew.stops(node))?;
    crew.open(&[2])?;
    // Neither has heard the other one say what it holds.
    restart_unaware(crew, &[1])?;
    let log = crew.log(2);
    let calls = [crew.begins(2, async move { log.members([id]).await })];
    crew.wait("state: no change is done before all have said which they have", 2 * WATCH, &calls)?;
    mend(crew, &[1]);
    crew.compute(&[1], OLD)?;
    crew.succeeds("asked: the voters are named", &calls[0])?;
    crew.kills(1);
    crew.compute(&[2], OLD)?;
    crew.agree(&[2], &[])
}

/// A voter steps aside, and one of two spares cannot note a state.
pub(super) fn spare(crew: &mut Crew) -> Outcome {
    crew.open_as(&VOTERS, &|log| log.when_full(WhenFull::StepAside))?;
    crew.elects(1)?;
    crew.compute(&[1], OLD)?;
    crew.mesh(5)?;
    crew.folder(5, SNAPSHOTS).worsen(0, &DiskFault::Full);
    crew.case([[SPARE, 5], [5, SPARE]]).into_iter().try_for_each(|node| crew.open(&[node]))?;
    let blank = crew.id(5);
    crew.shows(1, "shown: who has not noted a state", WATCH, &|it| it.unnoted == [blank])?;
    crew.folder(3, RECORDS).worsen(0, &DiskFault::Full);
    crew.floods(1)?;
    let [old, new] = [3, SPARE].map(|node| crew.id(node));
    crew.shows(1, "full: the spare that can takes the vote", 5 * WATCH, &|it| {
        it.voters().any(|voter| voter == new) && it.voters().all(|voter| voter != old)
    })
}

/// Of five voters one has got a new copy while another one was away. That is back with a full disk, and the log needs both.
pub(super) fn old_copy(crew: &mut Crew) -> Outcome {
    let five = [1, 2, 3, SPARE, 5];
    let (when_full, keep) = crew.case([(WhenFull::Trim, 4 * KEEP), (WhenFull::Wait, KEEP)]);
    let open = |crew: &mut Crew, nodes: &[u32]| {
        crew.begin_to_open(nodes, &|log| log.replicas(5).when_full(when_full))
    };
    crew.keep = 4 * KEEP;
    let calls = open(crew, &five)?;
    crew.have_opened(&five, &calls)?;
    crew.elects(1)?;
    // Each fills a file, so the next commit takes a new one.
    (0..4).try_for_each(|_| crew.appends(1, Kind::Plain, 70_000).map(drop))?;
    crew.latest(5)?;
    [5, 2].into_iter().for_each(|node| crew.kills(node));
    crew.wipes(2);
    let calls = open(crew, &[2])?;
    crew.have_opened(&[2], &calls)?;
    crew.names(&five)?;
    [3, SPARE].into_iter().for_each(|node| crew.kills(node));
    crew.world.run_for(WATCH)?;
    let disk = crew.folder(5, RECORDS);
    disk.resize(disk.names().iter().filter_map(|file| disk.content(file)).map(|it| it.len() as u64).sum());
    crew.keep = keep;
    let _opening = open(crew, &[5])?;
    crew.appends(1, Kind::Plain, 0).map(drop)
}

/// The leader cannot note a state. A voter that has been away has room for only a part of what it has missed.
pub(super) fn blank_leader(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.folder(1, SNAPSHOTS).worsen(0, &DiskFault::Full);
    crew.compute(&[2], OLD)?;
    crew.stops(3)?;
    // More than a leader has on its way.
    (0..32).try_for_each(|_| crew.appends(1, Kind::Plain, 512 << 10).map(drop))?;
    crew.folder(3, RECORDS).resize(6 << 20);
    crew.open_as(&[3], &|log| log.keep(KEEP).when_full(WhenFull::Trim))?;
    crew.compute(&[3], OLD)?;
    crew.agree(&[3], &[])?;
    let (log, id) = (crew.log(2), crew.id(1));
    crew.does(2, "asked: a voter is preferred", async move { log.prefer(id).await })?;
    crew.world.run_for(5 * WATCH)?;
    crew.shows(2, "asked: the lead does not return to it", ms(0), &|it| it.leader != Some(id))
}
