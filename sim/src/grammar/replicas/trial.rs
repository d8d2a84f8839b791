//! One fault in a group that is well: what has to follow, and how soon. The times are those that the guide promises, with default settings.

use net_proto::replica::Wish;
use net_proto::time::Duration;

use super::disks;
use super::hunt::all_but;
use super::truth::{Phase, Truth};
use super::work::{LARGE, LINGER, Trial, Work};
use crate::LinkConfig;
use crate::grammar::work::ms;
use crate::keyed::mix;
use crate::plan::{DiskFault, Fault, LinkFault, Nodes, What};
use crate::run::Failure;
use crate::world::World;

/// In this time nodes that start have a leader.
pub(super) const FOUNDED: Duration = Duration::from_secs(60);
/// A group is well when its leader has stayed for so long.
pub(super) const STEADY: Duration = Duration::from_secs(3);
/// So long a machine is busy, and a leader waits for its disk.
const BUSY: Duration = Duration::from_secs(1);
/// A leader that was killed is given up after this time; one that may be busy a second later.
const UNANSWERED: Duration = ms(450);
/// What the last datagrams, and tasks that come late, may add to either.
const LATE: Duration = ms(450);
/// An election takes this and eight round trips at most: the first one to stand may lack records, and disks have a long tail.
const ELECTION: Duration = Duration::from_secs(1);
/// By then all others have written small records again, though they pause between their calls.
pub(super) const REPLACED: Duration = Duration::from_secs(4);
/// Round trips in which a lane that has carried no records yet brings a MiB: five for its first two pieces of 64 KiB, as the congestion
/// window begins with ten packets and the lane has credit for one piece; four for 1, 2, 4 and 8 more; and one for the answer.
const FIRST_MIB: u32 = 10;
/// So long all are cut off from each other.
const APART: Duration = Duration::from_secs(3);
/// So long a disk is full before its member steps aside.
const SHORTAGE: Duration = Duration::from_secs(5);
/// So often a follower ends its association with the leader.
const HANG_UPS: u32 = 6;
/// So long a voter has to be the better leader.
const BETTER: Duration = Duration::from_secs(3);

/// The longest that an election takes once the leader is missed.
pub(super) fn election(work: &Work) -> Duration {
    ELECTION + work.rtt() * 8
}

/// In this time the lead goes to a voter that is preferred from now on.
pub(super) fn hand_over(work: &Work) -> Duration {
    BETTER + election(work)
}

/// So long a fault of the leader lasts, and all others have to write again.
///
/// Records have only gone to and from the old leader. Now they pass three other lanes, one after the other: the new leader brings a voter
/// up to date, as nobody submits before it has committed; a writer submits again; and the leader passes that on.
fn replaced(work: &Work) -> Duration {
    if work.size == LARGE || work.loads_leader() { REPLACED + work.rtt() * (3 * FIRST_MIB) } else { REPLACED }
}

/// Waits until all follow one leader, and have for a while. Answers who that is, and the term.
fn steady(world: &mut World, truth: &Truth) -> Result<(u32, u64), Failure> {
    for _ in 0..5 {
        world.eventually(FOUNDED, "steady: that all follow one leader", |_| truth.lead().is_some())?;
        let lead = truth.lead();
        world.run_for(STEADY)?;
        if let Some(now) = truth.lead().filter(|now| Some(*now) == lead) {
            return Ok(now);
        }
    }
    Err(Failure { at: world.now(), node: None, what: "steady: the lead keeps moving without a fault".into() })
}

/// Nodes that know each other are parted, and then all open the log. Each side has enough of them for one of its own.
pub(super) fn found_apart(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    world.run_for(STEADY)?;
    let apart = What::partition(Nodes::of(0..work.voters), Nodes::of(work.voters..work.nodes));
    world.schedule_fault(Fault::new(Duration::ZERO, APART, apart));
    truth.enter(Phase::Founding);
    world.eventually(FOUNDED, "one: that all join the log of one side", |_| truth.all(|it| it.is_calm))
}

/// The voter that would be the first to stand.
fn first_follower(work: &Work, truth: &Truth, leader: u32) -> Option<u32> {
    let aim = truth.of(leader, |it| it.status.members.clone());
    let mut nodes = aim.iter().filter_map(|it| (0..work.nodes).find(|node| truth.id(*node) == it.node));
    nodes.find(|node| *node != leader)
}

/// The others are to vote without a voter, and do before it is back. Healing would make up for whatever waits for that one.
fn replace(world: &mut World, work: &Work, truth: &Truth, leader: u32) -> Result<(), Failure> {
    let Some(dead) = first_follower(work, truth, leader) else { return Ok(()) };
    let voters: Vec<_> = (0..work.nodes).filter(|node| *node != dead).map(|node| truth.id(node)).collect();
    world.schedule_fault(Fault::new(Duration::ZERO, REPLACED, What::Crash(dead)));
    truth.nominates(&voters);
    truth.of(leader, |it| it.wants = Some(Wish::Voters(voters)));
    let is_done = |_: &World| truth.of(leader, |it| it.wants.is_none());
    world.eventually(REPLACED, "replaced: that the others vote without one that is dead", is_done)
}

/// A voter fails just as the leader asks for something that depends on it. The others go on without that.
fn ask_in_vain(
    world: &mut World,
    work: &Work,
    truth: &Truth,
    leader: u32,
    trial: Trial,
) -> Result<(), Failure> {
    let Some(failed) = first_follower(work, truth, leader) else { return Ok(()) };
    let (what, wish) = if trial == Trial::TooFewLeft {
        let voters = [leader, failed].map(|node| truth.id(node));
        truth.nominates(&voters);
        (What::Crash(failed), Wish::Voters(voters.into()))
    } else {
        (What::Disk(failed, DiskFault::Slow(BUSY + REPLACED)), Wish::Leader(truth.id(failed)))
    };
    world.schedule_fault(Fault::new(Duration::ZERO, BUSY + REPLACED, what));
    truth.of(leader, |it| it.wants = Some(wish));
    world.run_for(BUSY)?;
    let since = truth.now();
    let writes = |node: u32| node == failed || truth.of(node, |it| it.served > since);
    let what = format!("asked: that the others write on after {trial:?}");
    world.eventually(REPLACED, &what, |_| (0..work.nodes).all(writes))?;
    let is_done = |_: &World| truth.of(leader, |it| it.wants.is_none()) && truth.lead().is_some();
    world.eventually(FOUNDED, "asked: that the call ends when the voter is back", is_done)
}

fn prefer(world: &mut World, work: &Work, truth: &Truth, leader: u32) -> Result<(), Failure> {
    let Some(liked) = first_follower(work, truth, leader) else { return Ok(()) };
    let leads = |node: u32| truth.lead().is_some_and(|(leader, _)| leader == node);
    let ask = |wish: Wish| truth.of(liked, |it| it.wants = Some(wish));
    ask(Wish::Prefer(Some(truth.id(liked))));
    world.eventually(2 * hand_over(work), "asked: that the preferred voter leads", |_| leads(liked))?;
    world.run_for(LATE)?;
    ask(Wish::Leader(truth.id(leader)));
    world.eventually(LATE + election(work), "asked: that the elected voter leads", |_| leads(leader))?;
    // It has given the lead away before, so it would wait twice as long.
    let term = truth.term();
    world.run_for(2 * hand_over(work))?;
    if truth.term() != term {
        world.fail(Some(leader), "asked: it was elected, and has lost the lead without a fault");
    }
    world.schedule_fault(Fault::new(Duration::ZERO, BUSY, What::Crash(leader)));
    let limit = REPLACED + 2 * hand_over(work);
    world.eventually(limit, "asked: that the preferred voter leads again", |_| leads(liked))?;
    ask(Wish::Prefer(None));
    let is_over = |_: &World| truth.all(|it| it.wants.is_none() && it.status.preferred.is_none());
    world.eventually(REPLACED, "asked: that nobody is preferred any more", is_over)
}

/// All but the first node are near each other. From the start, as only the shortest round trips count.
pub(super) fn move_together(world: &mut World, work: &Work) {
    let near = LinkConfig { delay: ms(1), ..work.link.clone() };
    for one in 1..work.nodes {
        (1..one).for_each(|other| world.set_links(one, other, &near));
    }
}

fn lead_from_afar(world: &mut World, work: &Work, truth: &Truth) -> Result<(), Failure> {
    let ask = |wish: Wish| truth.of(0, |it| it.wants = Some(wish));
    let leader = || truth.lead().map(|(leader, _)| leader).filter(|_| truth.all(|it| it.wants.is_none()));
    ask(Wish::Leader(truth.id(0)));
    world.eventually(REPLACED, "asked: that the elected voter leads", |_| leader() == Some(0))?;
    ask(Wish::Prefer(None));
    let limit = LATE + hand_over(work);
    world.eventually(limit, "near: that a leader which is far away makes way", |_| leader() > Some(0))?;
    let term = truth.term();
    world.run_for(hand_over(work))?;
    if truth.term() != term {
        world.fail(None, "near: the lead moves on, though no voter is nearer");
    }
    world.run_for(Duration::ZERO)
}

/// A disk is full until the others vote without its member.
fn step_aside(world: &mut World, work: &Work, truth: &Truth, leader: u32) -> Result<(), Failure> {
    let Some(full) = first_follower(work, truth, leader) else { return Ok(()) };
    let id = truth.id(full);
    let records = disks::folder(world, full, 0);
    records.resize(0);
    let is_told = |_: &World| truth.all(|it| it.status.full.contains(&id));
    world.eventually(FOUNDED, "full: that all know of a full disk", is_told)?;
    let has_left = |_: &World| truth.of(leader, |it| it.status.voters().all(|voter| voter != id));
    if work.learner == Some(work.voters) {
        // The only other member wants no vote, and each status is looked at for that.
        world.run_for(SHORTAGE + REPLACED)?;
    } else {
        world.eventually(SHORTAGE + REPLACED, "full: that a voter steps aside", has_left)?;
    }
    records.resize(u64::MAX);
    let has_room = |_: &World| truth.all(|it| it.status.full.is_empty());
    world.eventually(REPLACED, "full: that all know when there is room again", has_room)
}

/// The leader appends through a follower, which is deaf from when it has the call until it has given that record up. The history shows
/// whether the error was true.
fn leave_in_doubt(world: &mut World, work: &Work, truth: &Truth, leader: u32) -> Result<(), Failure> {
    let Some(called) = first_follower(work, truth, leader) else { return Ok(()) };
    truth.of(leader, |it| it.visits = Some(called));
    world
        .eventually(BUSY, "steady: that the leader calls", |_| truth.of(leader, |it| it.visits.is_none()))?;
    // The record is committed after two round trips.
    world.run_for(work.link.delay * 3)?;
    let (from, to) = (all_but(called, work.nodes), Nodes::one(called));
    let deaf = What::Link { from, to, both: false, does: LinkFault::Cut };
    world.schedule_fault(Fault::new(Duration::ZERO, LINGER + LATE, deaf));
    truth.of(called, |it| it.closes = true);
    world.run_for(LINGER + LATE)?;
    world.eventually(FOUNDED, "steady: that all follow one leader again", |_| truth.lead().is_some())
}

/// The wishes of a follower wait in its lane while the leader is asked for something else, or for what is so already.
fn wish_in_vain(world: &mut World, work: &Work, truth: &Truth, leader: u32) -> Result<(), Failure> {
    let Some(away) = first_follower(work, truth, leader) else { return Ok(()) };
    let stands = || {
        let status = truth.of(leader, |it| it.status.clone());
        let aim: Vec<_> = status.members.iter().filter(|it| it.is_to_vote).map(|it| it.node).collect();
        (aim, status.preferred, status.term)
    };
    let ask = |world: &mut World, node: u32, wish: Wish| {
        truth.of(node, |it| it.wants = Some(wish));
        world.eventually(APART, "asked: that a call ends", |_| truth.of(node, |it| it.wants.is_none()))
    };
    let (id, (voters, ..)) = (truth.id(away), stands());
    let reversed: Vec<_> = voters.iter().rev().copied().collect();
    truth.nominates(&voters);
    // With named voters the next one changes no list.
    ask(world, leader, Wish::Voters(voters.clone()))?;
    let alone = What::partition(Nodes::one(away), all_but(away, work.nodes));
    world.schedule_fault(Fault::new(Duration::ZERO, APART, alone));
    let end = world.now() + APART;
    let mut wishes = [Wish::Prefer(Some(id)), Wish::Voters(reversed), Wish::Leader(id)];
    wishes.rotate_left((work.seed / 10 % 3) as usize);
    truth.of(away, |it| it.is_fickle = true);
    wishes.into_iter().try_for_each(|wish| ask(world, away, wish))?;
    truth.of(away, |it| it.is_fickle = false);
    let liked = truth.id(leader);
    let later = [Wish::Voters(voters), Wish::Prefer(None), Wish::Leader(liked), Wish::Prefer(Some(liked))];
    ask(world, leader, later[(mix(work.seed) % 4) as usize].clone())?;
    world.run_for(end.saturating_sub(world.now()))?;
    let (asked, since) = (stands(), truth.now());
    world.eventually(FOUNDED, "steady: that a member is back", |_| truth.of(away, |it| it.served > since))?;
    world.run_for(election(work))?;
    if stands() != asked {
        world.fail(Some(away), "asked: a wish that it had given up has undone a later one");
    }
    ask(world, leader, Wish::Prefer(None))
}

/// A follower ends its association with the leader, again and again: it could only win at a moment when it has all records.
fn hang_up(world: &mut World, work: &Work, truth: &Truth, leader: u32, term: u64) -> Result<(), Failure> {
    // Always the same: another one may reach the leader through it by now.
    let Some(follower) = first_follower(work, truth, leader) else { return Ok(()) };
    for _ in 0..HANG_UPS {
        truth.of(follower, |it| it.hangs_up = true);
        world.run_for(ms(300))?;
        if truth.term() != Some(term) {
            world
                .fail(Some(follower), "busy: there was an election, though only this node missed the leader");
        }
    }
    world.run_for(Duration::ZERO)
}

pub(super) fn stand(world: &mut World, work: &Work, truth: &Truth, trial: Trial) -> Result<(), Failure> {
    let (leader, term) = steady(world, truth)?;
    let others = || (0..work.nodes).filter(|node| *node != leader);
    let cut = |from, to| What::Link { from, to, both: false, does: LinkFault::Cut };
    let unheard = cut(Nodes::one(leader), Nodes::of(others()));
    let (silence, replaced) = (Some(UNANSWERED + BUSY), replaced(work));
    // And when the others have to notice it, if at all.
    let (faults, lasting, noticed) = match trial {
        Trial::FollowerBusy => (others().take(1).map(What::Pause).collect(), BUSY, None),
        Trial::LeaderBusy => (vec![What::Pause(leader)], BUSY, None),
        Trial::AllBusy => ((0..work.nodes).map(What::Pause).collect(), BUSY, None),
        Trial::LeaderSuspended => (vec![What::Jump(leader, BUSY)], BUSY, None),
        Trial::LeaderDies => (vec![What::Crash(leader)], replaced, Some(UNANSWERED)),
        Trial::LeaderVanishes => (vec![unheard, What::Crash(leader)], replaced, silence),
        Trial::LeaderUnheard => (vec![unheard], replaced, silence),
        Trial::LeaderDeaf => (vec![cut(Nodes::of(others()), Nodes::one(leader))], replaced, silence),
        // It shows with the next record.
        Trial::DiskHangs => {
            (vec![What::Disk(leader, DiskFault::Slow(replaced))], replaced, Some(ms(work.pace) + BUSY))
        }
        Trial::AllApart => (vec![What::partition(Nodes::All, Nodes::All)], APART, None),
        Trial::FollowerHangsUp => return hang_up(world, work, truth, leader, term),
        Trial::VoterDies => return replace(world, work, truth, leader),
        Trial::TooFewLeft | Trial::SuccessorHangs => return ask_in_vain(world, work, truth, leader, trial),
        Trial::Preference => return prefer(world, work, truth, leader),
        Trial::LeaderFar => return lead_from_afar(world, work, truth),
        Trial::CallInDoubt => return leave_in_doubt(world, work, truth, leader),
        Trial::WishesGivenUp => return wish_in_vain(world, work, truth, leader),
        Trial::VoterFull => return step_aside(world, work, truth, leader),
    };
    if work.loads_leader() {
        truth.of(leader, |it| it.floods = true);
        let is_loaded = |_: &World| truth.of(leader, |it| !it.floods);
        world.eventually(BUSY, "steady: that the leader appends a large record", is_loaded)?;
    }
    if work.stops_amid_write() {
        let records = disks::folder(world, leader, 0);
        records.delay_next(BUSY + ms(50));
        world.eventually(REPLACED, "steady: that the leader writes", |_| !records.will_delay())?;
    }
    for what in faults {
        world.schedule_fault(Fault::new(Duration::ZERO, lasting, what));
    }
    let begin = world.now();
    let election = election(work);
    let is_new = |_: &World| truth.term() > Some(term);
    if trial == Trial::AllApart {
        world.run_for(APART)?;
        return world.eventually(LATE + election, "healed: that somebody leads after all were apart", is_new);
    }
    let Some(noticed) = noticed else {
        world.run_for(2 * BUSY + ms(500))?;
        if truth.term() != Some(term) {
            world.fail(None, format!("busy: there was an election after {trial:?}"));
        }
        return world.run_for(Duration::ZERO);
    };
    let id = Some(truth.id(leader));
    let is_missed = |_: &World| others().all(|node| truth.of(node, |it| it.status.leader != id));
    world.eventually(noticed + LATE, &format!("replaced: that the others notice {trial:?}"), is_missed)?;
    world.eventually(election, &format!("replaced: that another one leads after {trial:?}"), is_new)?;
    let (since, left) = (truth.now(), replaced.saturating_sub(world.now() - begin));
    let what = format!("replaced: that the others write under a new leader after {trial:?}");
    world.eventually(left, &what, |_| others().all(|node| truth.of(node, |it| it.served > since)))
}
