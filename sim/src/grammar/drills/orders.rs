//! `members`, `prefer` and `elect` meet each other, or a fault of which nobody knows yet.

use std::sync::mpsc::Receiver;

use net_sdk::log::Status;
use net_sdk::rt;

use super::crew::{ALL, Crew, DESK, Outcome, PATIENCE, RECORDS, SPARE, VOTERS, WATCH};
use super::tally::Kind;
use crate::LinkConfig;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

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
