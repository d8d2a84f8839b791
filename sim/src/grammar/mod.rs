//! The scenario `grammar`: users do anything that an application can do, under settings and over links that
//! are drawn too, and nothing that can go on may stand still.
//!
//! First a plan's faults happen; everything is healed, and the errands must come to their ends. Then
//! users fall silent for a while, some leave, politely or not, some come back, perhaps elsewhere; and in
//! further rounds, in which nothing is wrong, nothing may end or get lost. Who is gone for good must be told
//! as gone. In the scenario `scarce` there is less credit than everybody wants, and somebody vanishes with some.

pub mod calls;
pub mod channels;
pub mod daemons;
mod drills;
pub mod replicas;
pub mod runbook;
mod user;
mod visitor;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::rc::Rc;

use net_proto::identity::EntityId;
use net_proto::stream::{Mode, StreamId};
use net_proto::time::Duration;

use crate::checkers::{BoundedMemory, CreditReturned, Delivery, Honest, LedgerBalances};
use crate::plan::{Plan, What};
use crate::run::Failure;
use crate::world::{World, WorldConfig};
use user::{Attention, User};
use work::{Back, Move, Work};

/// While somebody has something to say on good links, and the other one reads, something is heard in this time.
const STANDSTILL: Duration = Duration::from_secs(30);
/// The same after faults: who was away may first have to be given up.
const RECOVERY: Duration = Duration::from_secs(150);
/// What is under way on good links is answered in this time, whatever was lost before.
const ANSWER: Duration = Duration::from_secs(5);
/// Who is gone without a word is told as gone in this time.
const TOLD: Duration = Duration::from_secs(600);
/// Distance of two looks.
const LOOK: Duration = Duration::from_millis(500);
/// Longest time of a round: errands are finite.
const ROUND: Duration = Duration::from_secs(4 * 3_600);

/// Lives a plan.
pub fn live(plan: &Plan) -> Result<World, Failure> {
    with(plan, Work::draw(plan.seed, plan.nodes))
}

/// The same where credit is scarce.
pub fn scarce(plan: &Plan) -> Result<World, Failure> {
    with(plan, Work::draw(plan.seed, plan.nodes).scarce())
}

fn with(plan: &Plan, work: Work) -> Result<World, Failure> {
    let work = Rc::new(work);
    let (settings, nodes) = (work.settings.clone(), plan.nodes);
    let tune = move |_, config: &mut _| settings.apply(nodes, config);
    let mut config = WorldConfig::new(plan.seed).link(work.link.clone()).tune(tune);
    config.invariants_every = 64;
    let mut world = World::new(config);
    world.check(Delivery::default());
    world.check(LedgerBalances::default());
    world.check(CreditReturned);
    world.check(Honest);
    world.check(BoundedMemory::new(256 << 20));
    let each = work.clone();
    world.spawn_each(nodes, move |node| User::new(each.clone(), node, true));
    let outcome = rounds(&mut world, plan, &work);
    outcome
        .map(|()| world)
        .map_err(|failure| Failure { what: format!("{}\n{work}", failure.what), ..failure })
}

fn rounds(world: &mut World, plan: &Plan, work: &Rc<Work>) -> Result<(), Failure> {
    world.run_plan(plan)?;
    world.heal();
    let everybody = (0..plan.nodes).collect();
    round(world, RECOVERY, &everybody)?;
    // What is said first to somebody who moved goes to where he was.
    let moved = plan.faults.iter().map(|fault| &fault.what);
    let moved = moved.filter(|what| matches!(what, What::Rebind(_) | What::Roam(_))).filter_map(What::node);
    let mut moved: BTreeSet<u32> = moved.collect();
    match moved.len() {
        0 => {}
        // Whoever uses an association with somebody who moved in silence gives it up, which the other one, to
        // whom it is dormant, learns later. One that is dormant to both lasts.
        1 => world.run_for(RECOVERY)?,
        // Two who both moved while they were silent have lost each other, and find out.
        _ => world.run_for(TOLD)?,
    }
    settled(world)?;
    let (mut absent, mut link) = (BTreeSet::new(), work.link.clone());
    for (turn, change) in work.changes.iter().enumerate() {
        world.run_for(change.quiet)?;
        if let Some(mtu) = change.shrinks {
            link.mtu = mtu;
            (0..plan.nodes).for_each(|a| (0..a).for_each(|b| world.set_links(a, b, &link)));
        }
        world.calm((0..plan.nodes).filter(|node| !absent.contains(node)));
        change_over(world, work, turn as u16, &change.moves, &mut absent)?;
        let left = world.now();
        for node in 0..plan.nodes {
            world.with_app(node, |user: &mut User, cx| user.begin(cx, &absent));
        }
        if let Some((node, after)) = change.dies.filter(|(node, _)| !absent.contains(node)) {
            world.run_for(after)?;
            world.crash(node);
            absent.insert(node);
        }
        let moved = std::mem::take(&mut moved);
        let stays = |node: &u32| change.moves[*node as usize] == Move::Stays && !moved.contains(node);
        let restless = (0..plan.nodes).filter(|node| !stays(node)).collect();
        round(world, STANDSTILL, &restless)?;
        if link.loss == 0 && link.mtu == work.link.mtu {
            nothing_lost(world, &moved)?;
        }
        told(world, left, &absent)?;
    }
    // Who says goodbye is gone at once, who does not in a while.
    absent.extend(1..plan.nodes);
    for node in 1..plan.nodes {
        world.with_app(node, User::leave);
    }
    let left = world.now();
    told(world, left, &absent)?;
    world.at_end()
}

/// Some leave, some come back.
fn change_over(
    world: &mut World,
    work: &Rc<Work>,
    turn: u16,
    moves: &[Move],
    absent: &mut BTreeSet<u32>,
) -> Result<(), Failure> {
    for (node, does) in (0..).zip(moves) {
        let Move::Leaves { politely, back } = *does else { continue };
        if absent.contains(&node) {
            continue;
        }
        if politely {
            world.with_app(node, User::leave);
            world.run_for(LOOK)?;
        }
        world.crash(node);
        if back == Back::Never {
            absent.insert(node);
            continue;
        }
        if back == Back::Elsewhere {
            world.roam(node, SocketAddr::from(([10, 9, turn as u8, node as u8], 7_000)));
        }
        world.restart(node, User::new(work.clone(), node, false));
    }
    Ok(())
}

/// Who left for good is told as gone to everybody who stays.
fn told(world: &mut World, left: Duration, absent: &BTreeSet<u32>) -> Result<(), Failure> {
    let gone: Vec<EntityId> = absent.iter().map(|node| world.entity(*node)).collect();
    let limit = (left + TOLD).saturating_sub(world.now());
    let knows =
        |world: &World, node| world.node(node).is_some_and(|n| n.peers().any(|(_, e)| gone.contains(&e)));
    world.eventually(limit, "who left told as gone", |w| (0..w.len() as u32).all(|node| !knows(w, node)))
}

/// An association that one side lost ends at the other one, too.
fn settled(world: &mut World) -> Result<(), Failure> {
    let nodes = world.len() as u32;
    let knows = |world: &World, a, b| {
        let entity = world.entity(b);
        world.node(a).is_some_and(|n| n.peers().any(|(_, e)| e == entity))
    };
    world.eventually(TOLD, "both sides knowing the same associations", |w| {
        (0..nodes).all(|a| (0..a).all(|b| knows(w, a, b) == knows(w, b, a)))
    })
}

/// Runs until all errands are at their ends, and fails if something stands still that could go on. Of nodes that
/// are not `restless` everybody knows where they are.
fn round(world: &mut World, limit: Duration, restless: &BTreeSet<u32>) -> Result<(), Failure> {
    let (nodes, end) = (world.len() as u32, world.now() + ROUND);
    // By pair: how much had moved when it was last seen to move, and when that was.
    let mut moved: BTreeMap<(u32, u32), (u64, Duration)> = BTreeMap::new();
    // By pair: packets that had come when something was first seen under way, and when that was.
    let mut asked: BTreeMap<(u32, u32), (u64, Duration)> = BTreeMap::new();
    let mut winding_up = false;
    loop {
        world.run_for(LOOK)?;
        let now = world.now();
        let mut busy = (0..nodes).any(|node| world.app::<User>(node).is_some_and(User::will_do));
        for (a, b) in (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b))) {
            let came = unanswered(world, a, b).filter(|_| !restless.contains(&a) && !restless.contains(&b));
            let before = came.map(|came| (came, *asked.entry((a, b)).or_insert((came, now))));
            match before {
                None => _ = asked.remove(&(a, b)),
                Some((came, (known, _))) if came != known => _ = asked.insert((a, b), (came, now)),
                Some((_, (_, since))) if now - since > ANSWER => {
                    let what = format!("calm: what {a} sent to {b} is not answered for {ANSWER:?}");
                    world.fail(Some(a), what);
                }
                Some(_) => {}
            }
            let Some(waits) = waits(world, a, b) else {
                moved.remove(&(a, b));
                continue;
            };
            busy = true;
            let so_far = so_far(world, a, b);
            let last = moved.entry((a, b)).or_insert((so_far, now));
            if last.0 != so_far {
                *last = (so_far, now);
            } else if now - last.1 > limit {
                let (what, more) = (waits.what(), explain(world, (a, b), waits));
                let what =
                    format!("standstill: nothing moves between {a} and {b} for {limit:?}: {what}\n{more}");
                world.fail(Some(a), what);
            }
        }
        if !busy && winding_up {
            return world.run_for(Duration::ZERO);
        }
        if !busy {
            winding_up = true;
            for node in 0..nodes {
                world.with_app(node, User::wind_up);
            }
        }
        if now > end {
            world.fail(None, format!("standstill: errands are not over after {ROUND:?}"));
        }
    }
}

/// What can go on between two nodes, and for what it waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Waits {
    Association,
    /// Only one side has one.
    OtherSide,
    /// The other one reads it.
    Stream(StreamId),
    /// The other one has one for a stream.
    Place,
}

impl Waits {
    const fn what(self) -> &'static str {
        match self {
            Self::Association => "no association",
            Self::OtherSide => "only one side knows the association",
            Self::Stream(_) => "a stream does not go on",
            Self::Place => "no place for a stream",
        }
    }
}

/// What `a` has to say to `b` that can go on now: `b` reads it, or would.
fn waits(world: &World, a: u32, b: u32) -> Option<Waits> {
    let (speaker, listener) = (world.app::<User>(a)?, world.app::<User>(b)?);
    let now = world.now();
    let (to_open, refused) = speaker.to_open(b);
    let Some(there) = speaker.peer(b) else { return (to_open > 0).then_some(Waits::Association) };
    let Some(here) = listener.peer(a) else {
        let wants = to_open > 0 || speaker.says(there).next().is_some();
        return wants.then_some(Waits::OtherSide);
    };
    for (stream, saying) in speaker.says(there) {
        let hearing = listener.hearing.get(&(here, stream));
        let attends = match hearing.map(|h| h.state) {
            Some(Attention::Ignores | Attention::Left) => false,
            // What its readers left may keep the next ones of the same association waiting.
            _ if listener.left_behind(here) => false,
            Some(Attention::Reads | Attention::Done) => true,
            Some(Attention::Waits) | None => listener.has_time(now),
        };
        let heard = hearing.map_or(0, |h| h.heard);
        let on_its_way = saying.mode != Mode::FireAndForget && heard < saying.said;
        if attends && (saying.is_due(now) || on_its_way || saying.over) {
            return Some(Waits::Stream(stream));
        }
    }
    (refused && listener.taken(here) < listener.places()).then_some(Waits::Place)
}

/// Packets that came from `b` so far, if something that `a` sent there is under way.
fn unanswered(world: &World, a: u32, b: u32) -> Option<u64> {
    let there = world.app::<User>(a)?.peer(b)?;
    world.app::<User>(b)?.peer(a)?;
    let stats = world.node(a)?.peer_stats(there)?;
    (stats.in_flight > 0).then_some(stats.packets_received)
}

/// Everything that a failure's reader wants to know about who waits.
fn explain(world: &World, (a, b): (u32, u32), waits: Waits) -> String {
    let mut out = format!("{a} has {:?} streams to open", world.app::<User>(a).map(|user| user.to_open(b)));
    for (at, of) in [(a, b), (b, a)] {
        let (Some(user), Some(node)) = (world.app::<User>(at), world.node(at)) else { continue };
        let Some(peer) = user.peer(of) else { continue };
        _ = write!(out, "\nat {at}: {} places taken, {:?}", user.taken(peer), node.peer_stats(peer));
        if let Waits::Stream(stream) = waits {
            _ = write!(out, "\n{}", node.books().join("\n"));
            let (says, hears) = (user.saying.get(&(peer, stream)), user.hearing.get(&(peer, stream)));
            _ = write!(out, "\n{stream:?}: {says:?}, {hears:?}, {:?}", node.stream_stats(peer, stream));
        }
    }
    out
}

/// Rises whenever something goes on between two nodes, be it a part of a message.
fn so_far(world: &World, a: u32, b: u32) -> u64 {
    let of = |a, b| {
        let (Some(user), Some(node)) = (world.app::<User>(a), world.node(a)) else { return 0 };
        let sent = user.peer(b).map_or(0, |peer| node.streams(peer).map(|(_, stats)| stats.sent_bytes).sum());
        user.moved(b) + sent
    };
    of(a, b) + of(b, a)
}

/// On links that lose nothing everything arrives, whatever its mode.
fn nothing_lost(world: &mut World, moved: &BTreeSet<u32>) -> Result<(), Failure> {
    for a in 0..world.len() as u32 {
        let said = world.app::<User>(a).map(|user| user.tally.said.clone()).unwrap_or_default();
        for ((b, stream), (mode, said)) in said {
            if moved.contains(&a) || moved.contains(&b) {
                continue;
            }
            let heard = world.app::<User>(b).and_then(|user| user.tally.heard.get(&(a, stream)).copied());
            if let Some(heard) = heard.filter(|heard| *heard != said) {
                world.fail(
                    Some(b),
                    format!("calm: of {said} messages from {a} on {stream:?}, {mode:?}, {heard} were heard"),
                );
            }
        }
    }
    world.run_for(Duration::ZERO)
}
