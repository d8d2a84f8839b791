//! `members`, `prefer` and `elect` meet each other, or a fault of which nobody knows yet.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::mpsc::Receiver;
use std::task::Poll;
use std::time::Duration;

use net_sdk::log::{Status, WhenFull};
use net_sdk::rt;

use super::crew::{ALL, Crew, DESK, KEEP, Outcome, PATIENCE, RECORDS, SPARE, VOTERS, WATCH};
use super::tally::Kind;
use crate::LinkConfig;
use crate::grammar::replicas::chatter::CALLS;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// Bytes that a member with orders sends to its leader in two seconds, at most.
const FEW: u64 = 40_000;

#[derive(Clone, Debug)]
pub(super) enum Order {
    Members(Vec<u32>),
    Prefer(Option<u32>),
    Elect(u32),
}

impl Order {
    /// At this member, by its program or by the desk.
    pub fn begins(
        &self,
        crew: &mut Crew,
        node: u32,
        is_remote: bool,
    ) -> Outcome<Receiver<Result<(), String>>> {
        crew.notes(format!("{node} is asked for {self:?}, by the desk: {is_remote}"));
        let (log, remote, order) = (crew.log(node), crew.remote(node)?, self.clone());
        let ids = Vec::from_iter((0..=5).map(|node| crew.id(node)));
        let id = move |node: u32| ids[node as usize];
        crew.has_begun(if is_remote { DESK } else { node }, async move {
            if is_remote {
                let call = match order {
                    Self::Members(voters) => remote.members(voters.into_iter().map(id)),
                    Self::Prefer(node) => remote.prefer(node.map(id)),
                    Self::Elect(node) => remote.elect(id(node)),
                };
                return call.within(PATIENCE).await.map(drop).map_err(|error| error.to_string());
            }
            match order {
                Self::Members(voters) => log.members(voters.into_iter().map(id)).await,
                Self::Prefer(node) => log.prefer(node.map(id)).await,
                Self::Elect(node) => log.elect(id(node)).await,
            }
            .map_err(|error| error.to_string())
        })
    }

    fn is_done(&self, crew: &mut Crew, node: u32) -> Outcome {
        let call = self.begins(crew, node, false)?;
        crew.succeeds("asked: an order is carried out", &call)
    }

    fn shows(&self, crew: &mut Crew, node: u32, rule: &str) -> Outcome {
        let ids = Vec::from_iter((0..=5).map(|node| crew.id(node)));
        let id = |node: &u32| ids[*node as usize];
        let is_so = |it: &Status| match self {
            Self::Members(voters) => {
                it.voters().count() == voters.len()
                    && voters.iter().all(|node| it.voters().any(|it| it == id(node)))
            }
            Self::Prefer(node) => it.preferred == node.as_ref().map(id),
            Self::Elect(node) => it.leader == Some(id(node)),
        };
        crew.shows(node, &format!("{rule}: {self:?}"), WATCH / 4, &is_so)
    }
}

/// The caller hears nothing until a later order has been carried out, too. So it may never see its own, and must not say that again.
pub(super) fn overtaken(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE, 5])?;
    let is_remote = crew.case([false, true]);
    for (early, late) in [
        (Order::Elect(2), Order::Elect(1)),
        (Order::Prefer(Some(2)), Order::Prefer(Some(1))),
        (Order::Members(vec![1, 2, SPARE]), Order::Members(vec![1, 2, 5])),
    ] {
        crew.elects(1)?;
        crew.world.run_for(WATCH / 4)?;
        let deafens = |crew: &mut Crew, is_deaf| {
            [1, 2].into_iter().for_each(|from| crew.world.link(from, 3).config.cut = is_deaf);
        };
        deafens(crew, true);
        let call = early.begins(crew, 3, is_remote)?;
        early.shows(crew, 1, "asked: an order reaches the leader")?;
        late.is_done(crew, 1)?;
        deafens(crew, false);
        // `members` says that it was changed again, unless it has seen its own voters.
        let answer = crew.ends("asked: an order ends that was overtaken", &call)?;
        crew.holds("asked: it has been carried out", answer.is_ok() || matches!(early, Order::Members(_)))?;
        crew.world.run_for(WATCH / 2)?;
        late.shows(crew, 1, "asked: no order is carried out twice")?;
    }
    Ok(())
}

/// The lead does not go back to the preferred voter, whose machine is about to be taken away.
pub(super) fn refused(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    Order::Prefer(Some(1)).is_done(crew, 1)?;
    Order::Elect(2).is_done(crew, 1)?;
    let node = crew.case([2, 3]);
    for order in [Order::Prefer(Some(SPARE)), Order::Prefer(Some(5)), Order::Elect(SPARE)] {
        let call = order.begins(crew, node, false)?;
        let answer = crew.ends("asked: an order ends", &call)?;
        crew.holds("asked: only a voter leads", answer.is_err())?;
    }
    crew.world.run_for(3 * WATCH)?;
    Order::Elect(2).shows(crew, 1, "asked: an order that is refused undoes none")
}

/// The log rests, so the leader does not know. It takes no vote away that is needed without it, in whichever order the list has them.
pub(super) fn hung_leader(crew: &mut Crew) -> Outcome {
    let (all, stay): (&[u32], _) = crew.case([(&VOTERS[..], 1), (&[1, 2, 3, 4, 5], 3)]);
    crew.open_as(all, &|log| log.replicas(all.len() as _))?;
    for turn in 0..all.len() {
        let in_turn = |place: usize| all[(turn + place) % all.len()];
        let (leader, stay) = (in_turn(0), Vec::from_iter((1..=stay).map(in_turn)));
        crew.names(all)?;
        crew.elects(leader)?;
        crew.appends(leader, Kind::Plain, 0)?;
        stay.get(2).into_iter().for_each(|away| crew.cuts(*away, true));
        crew.world.run_for(WATCH)?;
        crew.folder(leader, RECORDS).stall();
        Order::Members(stay.clone()).is_done(crew, stay[0])?;
        crew.appends(stay[0], Kind::Plain, 0)?;
        crew.folder(leader, RECORDS).go_on();
        stay.get(2).into_iter().for_each(|away| crew.cuts(*away, false));
        all.iter().try_for_each(|node| crew.latest(*node).map(drop))?;
    }
    Ok(())
}

/// What a member knows when the call begins is no longer so: it has been cut off, as the leader or not.
pub(super) fn outdated(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let node = crew.case([1, 3]);
    Order::Prefer(Some(1)).is_done(crew, 1)?;
    for order in [Order::Elect(1), Order::Prefer(Some(1))] {
        crew.elects(1)?;
        crew.latest(node)?;
        // A leader would notice.
        let stands_still = node == 1;
        if stands_still {
            crew.world.pause(node);
        }
        crew.cuts(node, true);
        crew.world.run_for(WATCH)?;
        Order::Elect(2).is_done(crew, 2)?;
        if stands_still {
            crew.world.resume(node);
        } else {
            crew.world.run_for(WATCH)?;
            crew.cuts(node, false);
        }
        let (log, id) = (crew.log(node), crew.id(1));
        let call = crew.has_begun(node, async move {
            if matches!(order, Order::Elect(_)) { log.elect(id).await } else { log.prefer(id).await }
        })?;
        crew.world.run_for(WATCH / 32)?;
        crew.cuts(node, false);
        crew.succeeds("asked: an order is carried out", &call)?;
        crew.world.run_for(2 * WATCH)?;
        Order::Elect(1).shows(crew, 2, "asked: `Ok` goes by no term that is over")?;
    }
    Ok(())
}

/// The leader is asked to stay, or to go by who is preferred, while it hands over for a call that was given up.
pub(super) fn reconsidered(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    Order::Prefer(Some(1)).is_done(crew, 1)?;
    crew.elects(1)?;
    [1, 3].into_iter().for_each(|node| crew.world.set_links(node, 2, &LinkConfig::delay(ms(40))));
    crew.world.run_for(WATCH)?;
    let (log, [own, other], prefers) =
        (crew.log(1), [1, 2].map(|node| crew.id(node)), crew.case([false, true]));
    crew.does(1, "asked: an order is carried out", async move {
        _ = rt::timeout(ms(10), log.elect(other)).await;
        if prefers { log.prefer(own).await } else { log.elect(own).await }
    })?;
    crew.world.run_for(2 * WATCH)?;
    Order::Elect(1).shows(crew, 3, "asked: the last order counts")
}

/// A change waits for two voters that are away. When one is back, the leader knows that another one cannot write any more.
pub(super) fn waited(crew: &mut Crew) -> Outcome {
    let all = [1, 2, 3, 4, 5];
    crew.open_as(&all, &|log| log.replicas(5))?;
    crew.elects(1)?;
    [4, 5].into_iter().for_each(|node| crew.kills(node));
    let _call = Order::Members(vec![3, 4, 5]).begins(crew, 1, false)?;
    crew.world.run_for(WATCH)?;
    if crew.case([false, true]) {
        crew.folder(3, RECORDS).worsen(0, &DiskFault::Full);
    } else {
        crew.folder(3, RECORDS).stall();
    }
    let receipt = crew.begins_to_append(1, Kind::Plain.record(1 << 20));
    crew.shows(1, "shown: who cannot write", PATIENCE, &|it| it.full.len() + it.hanging.len() > 0)?;
    crew.open(&[4])?;
    crew.succeeds("available: what has waited is confirmed", &receipt)?;
    crew.world.run_for(WATCH)?;
    crew.appends(1, Kind::Plain, 0).map(drop)
}

/// A change waits for a node that is missing. The voter that is to go loses its files meanwhile, and is needed until that one has come.
pub(super) fn heir(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.appends(1, Kind::Plain, 0)?;
    let order = Order::Members(vec![1, 2, SPARE]);
    let calls = [order.begins(crew, 1, false)?];
    crew.wait("asked: a change waits for its new voter", WATCH, &calls)?;
    crew.kills(3);
    crew.wipes(3);
    crew.open(&[3])?;
    let id = crew.id(3);
    let votes = |it: &Status| it.members.iter().any(|it| it.node == id && it.votes && !it.has_lost_vote);
    for node in VOTERS {
        crew.shows(node, "heir: a new copy gets the vote that is still needed", PATIENCE, &votes)?;
    }
    crew.appends(3, Kind::Plain, 0)?;
    let away = crew.case([1, 2]);
    crew.kills(away);
    crew.appends(3, Kind::Plain, 0)?;
    crew.open(&[away, SPARE])?;
    crew.shows(3, "heir: it goes when the new voter has come", PATIENCE, &|it| !votes(it))?;
    order.shows(crew, 3, "asked: a change outlasts its caller")?;
    crew.has_all(3)
}

/// The successor is busy, or its link is out, for longer than the caller waits before it says its wish again. It keeps the lead all the same.
pub(super) fn repeated(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    Order::Prefer(Some(1)).is_done(crew, 1)?;
    let is_busy = crew.case([true, false]);
    for time in [400, 600, 900] {
        crew.elects(1)?;
        crew.world.run_for(WATCH / 4)?;
        crew.world.link(1, 2).config.cut = !is_busy;
        let call = Order::Elect(2).begins(crew, 1, false)?;
        if is_busy {
            crew.world.pause(2);
        }
        crew.world.run_for(ms(time))?;
        if is_busy {
            crew.world.resume(2);
        }
        crew.world.link(1, 2).config.cut = false;
        crew.succeeds("asked: an order is carried out", &call)?;
        crew.world.run_for(WATCH * 7)?;
        Order::Elect(2).shows(crew, 1, "asked: who was elected keeps the lead")?;
    }
    Ok(())
}

/// One waits for a voter that is away, while a hundred later ones are carried out, one by one or all at once. Each of them ends.
pub(super) fn many(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.kills(3);
    crew.world.run_for(WATCH)?;
    let old = Order::Elect(3).begins(crew, 2, false)?;
    let at_once = crew.case([1, 100]);
    for _ in 0..100 / at_once {
        let logs = vec![crew.log(2); at_once].into_iter();
        let calls = Vec::from_iter(logs.map(|log| crew.begins(2, async move { log.prefer(None).await })));
        calls.iter().try_for_each(|call| crew.succeeds("asked: each of many orders ends", call))?;
    }
    // These two say their wishes at the same moments.
    let (log, [second, third]) = (crew.log(1), [2, 3].map(|node| crew.id(node)));
    crew.does(1, "asked: an order that waits hides no other", async move {
        let (mut one, mut other) = (pin!(log.elect(second)), pin!(log.elect(third)));
        poll_fn(|cx| {
            if let ready @ Poll::Ready(_) = one.as_mut().poll(cx) { ready } else { other.as_mut().poll(cx) }
        })
        .await
    })?;
    crew.open(&[3])?;
    crew.succeeds("asked: an order ends that has waited for long", &old)
}

/// One that was given up is still on its way, and reaches the leader at each step of a call for what is so already.
pub(super) fn ruled_out(crew: &mut Crew) -> Outcome {
    const WAY: u64 = 600;
    crew.found(ALL)?;
    crew.open(&[SPARE, 5])?;
    (0..5).for_each(|node| crew.world.set_links(node, 5, &LinkConfig::delay(ms(50))));
    crew.world.set_links(1, SPARE, &LinkConfig::delay(ms(1)));
    crew.world.link(SPARE, 1).config.delay = ms(WAY);
    let order = crew.case([Order::Prefer(Some(1)), Order::Elect(1)].each_ref()).clone();
    // The leader may remember an earlier order of the same member.
    for (earlier, step) in [1, SPARE].into_iter().flat_map(|node| (1..=4).map(move |step| (node, step))) {
        Order::Prefer(Some(1)).is_done(crew, earlier)?;
        crew.elects(1)?;
        crew.world.run_for(WATCH / 2)?;
        let (log, id) = (crew.log(SPARE), crew.id(2));
        let gives_up = async move { _ = rt::timeout(ms(100), log.prefer(id)).await };
        crew.on(SPARE, "error: a machine runs", gives_up)?;
        crew.world.run_for(ms(WAY - 100 - 100 * step))?;
        order.is_done(crew, 5)?;
        crew.world.run_for(2 * WATCH)?;
        Order::Elect(1).shows(crew, 1, "asked: an order that was given up undoes no later one")?;
    }
    Ok(())
}

/// The later call is made at a member that has missed the last change, which was to the same voters.
pub(super) fn ruled_out_late(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE, 5])?;
    crew.elects(1)?;
    let wanted = Order::Members(vec![1, 2, SPARE]);
    crew.cuts(5, true);
    wanted.is_done(crew, 1)?;
    crew.appends(SPARE, Kind::Plain, 0)?;
    crew.world.run_for(WATCH / 8)?;
    crew.cuts(SPARE, true);
    let (log, id) = (crew.log(SPARE), crew.id(SPARE));
    crew.on(
        SPARE,
        "error: a machine runs",
        async move { _ = rt::timeout(ms(100), log.members([id])).await },
    )?;
    crew.world.partition(&[5], &[DESK, 1, 2, 3], false);
    wanted.is_done(crew, 5)?;
    crew.cuts(SPARE, false);
    crew.world.run_for(4 * WATCH)?;
    wanted.shows(crew, 1, "asked: an order that was given up undoes no later one")
}

/// The leader hands over behind a cut, and the others elect its successor by themselves. LEAD comes after a later order, or never.
pub(super) fn lead_astray(crew: &mut Crew) -> Outcome {
    let is_lost = crew.case([false, true]);
    crew.open(&VOTERS)?;
    crew.names(&VOTERS)?;
    Order::Prefer(Some(1)).is_done(crew, 1)?;
    crew.elects(1)?;
    crew.world.run_for(WATCH / 4)?;
    crew.cuts(1, true);
    let (log, id, time) = (crew.log(1), crew.id(2), if is_lost { 2 * PATIENCE } else { ms(200) });
    let call = crew.has_begun(1, async move { rt::timeout(time, log.elect(id)).await.is_ok() })?;
    crew.world.run_for(if is_lost { PATIENCE } else { WATCH })?;
    if !is_lost {
        Order::Prefer(Some(1)).is_done(crew, 3)?;
    }
    crew.cuts(1, false);
    let has_ended = crew.ends("asked: an order ends", &call)?;
    crew.equal("asked: an order is carried out unless it is given up", has_ended, is_lost)?;
    crew.world.run_for(4 * WATCH)?;
    Order::Elect(if is_lost { 2 } else { 1 }).shows(crew, 3, "asked: the last order counts")
}

/// A new voter trims only when its disk is full, and is slow. So it lags, and cannot write again and again.
pub(super) fn cramped(crew: &mut Crew) -> Outcome {
    crew.keep = 1 << 20;
    crew.open_as(&VOTERS, &|log| log.when_full(WhenFull::Trim))?;
    crew.open_as(&[SPARE], &|log| log.when_full(WhenFull::Trim))?;
    crew.elects(1)?;
    crew.folder(SPARE, RECORDS).resize(768 << 10);
    crew.folder(SPARE, RECORDS).worsen(0, &DiskFault::Slow(ms(150)));
    let log = crew.log(1);
    let _writer = crew.begins(1, async move {
        while let Ok(receipt) = log.append(Kind::Plain.record(15_000))
            && receipt.await.is_ok()
        {
            rt::sleep(ms(150)).await;
        }
    });
    crew.shows(1, "full: a disk is shown", PATIENCE, &|it| !it.full.is_empty())?;
    crew.world.run_for(4 * WATCH)?;
    let _call = Order::Members(vec![1, 2, SPARE]).begins(crew, 1, false)?;
    let id = crew.id(SPARE);
    crew.shows(1, "asked: a member that keeps its distance gets a vote", PATIENCE, &|it| {
        it.voters().any(|it| it == id)
    })
}

/// It reaches a voter that does not lead any more, and is nothing to that when it leads again.
pub(super) fn misdirected(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.elects(1)?;
    crew.latest(SPARE)?;
    crew.cuts(SPARE, true);
    let (log, id) = (crew.log(SPARE), crew.id(1));
    crew.on(SPARE, "error: a machine runs", async move { _ = rt::timeout(WATCH / 4, log.elect(id)).await })?;
    Order::Prefer(Some(2)).is_done(crew, 2)?;
    crew.elects(2)?;
    crew.cuts(SPARE, false);
    crew.latest(SPARE)?;
    crew.world.run_for(WATCH)?;
    // So the first one is elected.
    crew.cuts(3, true);
    crew.appends(2, Kind::Plain, 0)?;
    crew.kills(2);
    crew.cuts(3, false);
    crew.appends(1, Kind::Plain, 0)?;
    crew.open(&[2])?;
    let id = crew.id(2);
    crew.shows(1, "asked: the preferred voter leads again", PATIENCE, &|it| it.leader == Some(id))
}

/// As [`waited`], but that voter has all records: its disk hangs as it removes old ones.
pub(super) fn waited_at_rest(crew: &mut Crew) -> Outcome {
    crew.keep = KEEP;
    crew.open_as(&[1, 2, 3, 4, 5], &|log| log.replicas(5))?;
    crew.elects(1)?;
    [4, 5].into_iter().for_each(|node| crew.kills(node));
    let _call = Order::Members(vec![3, 4, 5]).begins(crew, 1, false)?;
    crew.world.run_for(WATCH)?;
    crew.folder(3, RECORDS).worsen(0, &DiskFault::Slow(ms(20)));
    while crew.status(1)?.hanging.is_empty() {
        crew.folder(3, RECORDS).go_on();
        crew.appends(1, Kind::Plain, KEEP as usize + 1)?;
        crew.folder(3, RECORDS).stall();
        crew.world.run_for(WATCH / 2)?;
        crew.holds("shown: who cannot write", crew.records.len() < 16)?;
    }
    crew.open(&[4])?;
    crew.world.run_for(WATCH)?;
    crew.appends(1, Kind::Plain, 0)?;
    if crew.case([false, true]) {
        // It has missed much by now, and writes only for a moment.
        (0..12).try_for_each(|_| crew.appends(1, Kind::Plain, 500 << 10).map(drop))?;
        crew.folder(3, RECORDS).go_on();
        crew.world.run_for(ms(100))?;
        crew.folder(3, RECORDS).stall();
        crew.world.run_for(WATCH)?;
        crew.appends(1, Kind::Plain, 0)?;
    }
    crew.folder(3, RECORDS).go_on();
    crew.open(&[5])?;
    crew.shows(3, "asked: the change goes on when it can write", PATIENCE, &|it| it.voters().count() == 3)
}

/// A member that cannot write acknowledges nothing, and gets its orders through all the same.
pub(super) fn unwritten(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    if crew.case([false, true]) {
        crew.folder(3, RECORDS).worsen(0, &DiskFault::Full);
    } else {
        crew.folder(3, RECORDS).stall();
    }
    crew.appends(1, Kind::Plain, 1 << 20)?;
    Order::Prefer(Some(1)).is_done(crew, 1)?;
    Order::Elect(2).is_done(crew, 3)?;
    // Its own effect ends the term in which it was granted, and its caller still waits.
    let call = Order::Prefer(Some(1)).begins(crew, 3, false)?;
    let id = crew.id(1);
    crew.shows(2, "asked: an order reaches the leader", PATIENCE, &|it| it.leader == Some(id))?;
    Order::Prefer(None).is_done(crew, 1)?;
    crew.folder(3, RECORDS).mend(0);
    crew.folder(3, RECORDS).go_on();
    crew.succeeds("asked: an order ends that was overtaken", &call)?;
    crew.world.run_for(WATCH)?;
    Order::Prefer(None).shows(crew, 1, "asked: no order is carried out twice")
}

/// A member has seen its change begin, and then lags. As it catches up it has a later term and its own list for a moment.
pub(super) fn relived(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE, 5])?;
    crew.elects(1)?;
    crew.latest(5)?;
    let (early, late) = (Order::Members(vec![1, 2, SPARE]), Order::Members(VOTERS.into()));
    let (call, log, id) = (early.begins(crew, 5, false)?, crew.log(5), crew.id(SPARE));
    let has_begun = |_: &_| log.status().members.iter().any(|it| it.node == id && it.is_to_vote);
    crew.world.eventually(PATIENCE, "asked: an order reaches the leader", has_begun)?;
    crew.folder(5, RECORDS).stall();
    let is_cut = crew.case([false, true]);
    crew.cuts(5, is_cut);
    crew.world.run_for(WATCH / 2)?;
    crew.elects(2)?;
    (0..20).try_for_each(|_| crew.appends(2, Kind::Plain, 0).map(drop))?;
    late.is_done(crew, 2)?;
    crew.world.run_for(WATCH)?;
    crew.folder(5, RECORDS).go_on();
    crew.cuts(5, false);
    _ = crew.ends("asked: an order ends that was overtaken", &call)?;
    crew.world.run_for(WATCH)?;
    late.shows(crew, 2, "asked: no order is carried out twice")
}

/// One that was given up reaches its leader when that has been away from the lead, and has granted nothing since.
pub(super) fn outlasted(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.elects(1)?;
    crew.latest(SPARE)?;
    crew.cuts(SPARE, true);
    let (log, id, prefers) = (crew.log(SPARE), crew.id(3), crew.case([false, true]));
    let order = async move { if prefers { log.prefer(id).await } else { log.elect(id).await } };
    crew.on(SPARE, "error: a machine runs", async move { _ = rt::timeout(WATCH / 4, order).await })?;
    crew.elects(2)?;
    crew.elects(1)?;
    crew.cuts(SPARE, false);
    crew.world.run_for(4 * WATCH)?;
    Order::Elect(1).shows(crew, 1, "asked: an order that was given up undoes no later one")
}

/// A member hears nothing, and so says two orders again and again. The leader carries out each once.
pub(super) fn alternating(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.elects(1)?;
    let node = crew.case([3, SPARE]);
    crew.latest(node)?;
    crew.remote(node)?;
    let deafens = |crew: &mut Crew, is_deaf| {
        let others = (DESK..=SPARE).filter(|from| *from != node);
        others.for_each(|from| crew.world.link(from, node).config.cut = is_deaf);
    };
    deafens(crew, true);
    let mut calls = Vec::new();
    for order in [Order::Prefer(Some(1)), Order::Prefer(None)] {
        calls.push(order.begins(crew, node, false)?);
        order.shows(crew, 1, "asked: an order reaches the leader")?;
    }
    let before = crew.appends(1, Kind::Plain, 0)?;
    crew.wait("error: the member hears nothing", WATCH, &calls)?;
    let committed = crew.status(1)?.committed;
    crew.equal("asked: no order is carried out twice", committed, before)?;
    deafens(crew, false);
    calls.iter().try_for_each(|call| crew.succeeds("asked: an order ends that was overtaken", call))
}

/// The successor of a call that was given up stands still, with LEAD before it. It goes on after a later order for what is so already.
pub(super) fn lapsed(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    Order::Prefer(Some(1)).is_done(crew, 1)?;
    crew.elects(1)?;
    crew.world.run_for(WATCH / 4)?;
    crew.world.pause(2);
    let (log, id) = (crew.log(1), crew.id(2));
    crew.on(1, "error: a machine runs", async move { _ = rt::timeout(ms(100), log.elect(id)).await })?;
    crew.world.run_for(WATCH / 2)?;
    crew.case([Order::Prefer(Some(1)), Order::Elect(1)].each_ref()).clone().is_done(crew, 1)?;
    crew.world.resume(2);
    crew.world.run_for(4 * WATCH)?;
    Order::Elect(1).shows(crew, 3, "asked: an order that was given up undoes no later one")
}

/// Two members name the same voters at once, and the far one is refused. It lags when a later order is carried out, and does not say its own again.
pub(super) fn same_voters(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.open(&[SPARE, 5])?;
    crew.elects(1)?;
    (0..5).for_each(|node| crew.world.set_links(node, 5, &LinkConfig::delay(ms(50))));
    let (early, late) = (Order::Members(vec![1, 2, SPARE]), Order::Members(VOTERS.into()));
    crew.world.run_for(WATCH / 2)?;
    let call = early.begins(crew, 5, false)?;
    early.is_done(crew, 1)?;
    let time = ms(crew.rng.range(100, 400));
    crew.world.run_for(time)?;
    crew.folder(5, RECORDS).stall();
    (0..12).try_for_each(|_| crew.appends(1, Kind::Plain, 500 << 10).map(drop))?;
    late.is_done(crew, 1)?;
    crew.world.run_for(WATCH)?;
    crew.folder(5, RECORDS).go_on();
    _ = crew.ends("asked: an order ends that was overtaken", &call)?;
    crew.world.run_for(WATCH)?;
    late.shows(crew, 1, "asked: an order that was seen done undoes no later one")
}

/// The first voter of the aim hears that the term is over, and only later that a successor stands: its packets are late, or lost.
pub(super) fn unheard(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.names(&VOTERS)?;
    Order::Elect(2).is_done(crew, 2)?;
    crew.world.run_for(WATCH)?;
    let term = crew.status(2)?.term;
    if crew.case([true, false]) {
        crew.world.link(3, 1).config.delay = ms(150);
    } else {
        crew.world.link(3, 1).config.cut = true;
    }
    Order::Elect(3).is_done(crew, 2)?;
    crew.world.run_for(ms(100))?;
    crew.world.link(3, 1).config.cut = false;
    crew.world.run_for(WATCH)?;
    Order::Elect(3).shows(crew, 1, "asked: a successor keeps the lead")?;
    let later = crew.status(2)?.term;
    crew.equal("asked: a hand-over takes one term", later, term + 1)
}

/// Bytes that one machine sends to another while this time passes.
fn sent(crew: &mut Crew, (from, to): (u32, u32), time: Duration) -> Outcome<u64> {
    let before = crew.world.stats_between(from, to).bytes;
    crew.world.run_for(time)?;
    let bytes = crew.world.stats_between(from, to).bytes - before;
    crew.notes(format!("{from} has sent {bytes} bytes to {to}"));
    Ok(bytes)
}

/// Thousands at once. They are granted, or wait for a voter that is away.
pub(super) fn flood(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.kills(3);
    crew.world.run_for(WATCH)?;
    let (log, away, term) = (crew.log(2), crew.id(3), crew.status(2)?.term);
    let is_granted = crew.case([true, false]);
    crew.world.note(2, CALLS, 3_000);
    crew.on(2, "error: a machine runs", async move {
        for log in vec![log; 3_000] {
            drop(rt::spawn(async move {
                if is_granted { log.prefer(None).await } else { log.elect(away).await }
            }));
        }
    })?;
    let bytes = sent(crew, (2, 1), WATCH / 2)?;
    crew.holds("asked: orders that wait do not fill the link to the leader", is_granted || bytes < FEW)?;
    Order::Prefer(None).is_done(crew, 2)?;
    let later = crew.status(2)?.term;
    crew.equal("asked: no number of orders costs the lead", later, term)
}

/// They wait at a member that is cut off, for less time than its connections last.
pub(super) fn dammed(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.open(&[SPARE])?;
    let node = crew.case([3, SPARE]);
    let (logs, term) = (vec![crew.log(node); 100], crew.status(1)?.term);
    crew.cuts(node, true);
    let mut calls = Vec::new();
    for log in logs {
        calls.push(crew.begins(node, async move { log.prefer(None).await }));
        crew.world.run_for(ms(7))?;
    }
    crew.world.run_for(ms(22_000))?;
    // All that has waited comes before its task runs again.
    crew.world.starve(1, Some("net log"));
    crew.cuts(node, false);
    let bytes = sent(crew, (node, 1), WATCH / 2)?;
    crew.holds("asked: repetitions do not pile up for a leader that is not heard", bytes < FEW)?;
    crew.world.starve(1, None);
    calls.iter().try_for_each(|call| crew.succeeds("asked: each of many orders ends", call))?;
    let later = crew.status(1)?.term;
    crew.equal("asked: orders that have waited cost no lead", later, term)
}

/// The leader's task does not run, while its node is heard. Thousands of small messages come for it, or more bytes than may wait.
pub(super) fn blocked(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    crew.elects(1)?;
    crew.open(&[SPARE])?;
    let (term, is_large) = (crew.status(1)?.term, crew.case([false, true]));
    crew.world.starve(1, Some("net log"));
    let mut calls = Vec::new();
    for node in [2, 3, SPARE].repeat(16) {
        let (log, record) = (crew.log(node), crew.record(Kind::Plain, 200 << 10));
        calls.push(crew.begins(node, async move {
            if is_large {
                log.append_once(log.append_name(), &[record]).await.map(drop)
            } else {
                log.prefer(None).await
            }
        }));
    }
    crew.world.run_for(ms(20_000))?;
    crew.world.starve(1, None);
    calls
        .iter()
        .try_for_each(|call| crew.succeeds("asked: calls end that have waited for the leader", call))?;
    let later = crew.status(1)?.term;
    crew.equal("asked: messages that have waited cost no lead", later, term)
}

/// Three of five voters take about as long for their vote as another one waits for the election. So that asks for the next just behind them.
pub(super) fn doubted(crew: &mut Crew) -> Outcome {
    const FIVE: [u32; 5] = [1, 2, 3, 4, 5];
    for (from, to) in FIVE.into_iter().flat_map(|from| FIVE.map(|to| (from, to))) {
        crew.world.link(from, to).config.delay = ms(40);
    }
    crew.found(ALL)?;
    crew.open(&FIVE[3..])?;
    crew.names(&FIVE)?;
    for slow in (crew.case([200, 205])..280).step_by(10) {
        Order::Elect(3).is_done(crew, 3)?;
        for node in 3..=5 {
            crew.folder(node, RECORDS).worsen(0, &DiskFault::Slow(ms(slow)));
        }
        (0..2).try_for_each(|_| crew.appends(3, Kind::Plain, 0).map(drop))?;
        crew.world.run_for(WATCH)?;
        Order::Elect(2).is_done(crew, 3)?;
        crew.world.run_for(WATCH)?;
        Order::Elect(2).shows(crew, 3, "asked: a successor keeps the lead")?;
    }
    Ok(())
}
