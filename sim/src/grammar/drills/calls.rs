//! What single calls promise, each at the edge of that.

use net_sdk::db::NetDb;
use net_sdk::{FoldError, Guard, Right, rt};

use super::crew::{ALL, Crew, DESK, LOG, Outcome, RECORDS, SPARE, VOTERS, WATCH};
use super::tally::Kind;
use crate::grammar::work::ms;

fn found(crew: &mut Crew) -> Outcome {
    crew.found(ALL).and_then(|()| crew.elects(1))
}

/// A member asks for the latest while an earlier record of its own is committed, and waits for its disk.
pub(super) fn behind_own(crew: &mut Crew) -> Outcome {
    found(crew)?;
    crew.open(&[SPARE])?;
    let node = crew.case([3, SPARE]);
    for is_barrier in [false, true] {
        crew.appends(node, Kind::Plain, 0)?;
        crew.folder(node, RECORDS).stall();
        let receipt = crew.begins_to_append(node, Kind::Plain.record(0));
        crew.world.run_for(WATCH / 8)?;
        crew.cuts(node, true);
        let (last, log) = (crew.appends(1, Kind::Plain, 0)?, crew.log(node));
        let ask = async move { if is_barrier { log.barrier().await } else { log.latest().await } };
        let call = crew.has_begun(node, ask)?;
        crew.folder(node, RECORDS).go_on();
        crew.succeeds("available: a record is confirmed", &receipt)?;
        crew.world.run_for(WATCH / 8)?;
        crew.cuts(node, false);
        let found = crew.succeeds("latest: a member gets it", &call)?;
        crew.equal("linearizable: the answer has what was confirmed before", found, last)?;
    }
    Ok(())
}

/// What a member has confirmed before `close` it shows again, with nobody's help.
pub(super) fn closed(crew: &mut Crew) -> Outcome {
    found(crew)?;
    let node = crew.case([1, 2]);
    let last = crew.appends(node, Kind::Plain, 0)?;
    crew.closes(node)?;
    VOTERS.into_iter().filter(|it| *it != node).for_each(|it| crew.kills(it));
    let _opening = crew.begin_to_open(&[node], &|log| log)?;
    crew.world.run_for(WATCH / 4)?;
    let remote = crew.remote(node)?;
    let found = crew.does(DESK, "kept: a caller is answered", async move { remote.last().await })?;
    crew.equal("closed: a copy has what it has confirmed", found, last)
}

/// A condition names each position from before a call of several records up to its last but one.
pub(super) fn conditions(crew: &mut Crew) -> Outcome {
    found(crew)?;
    let node = crew.case([1, 2]);
    for back in 1..=4 {
        let (log, other) = (crew.log(3), crew.log(node));
        let call = async move { log.append_all(&["early"; 4])?.await };
        let last = crew.does(3, "available: records are confirmed", call)?;
        let call = async move { other.append_if(last - back, "late")?.await };
        crew.fails(node, &format!("condition: one that is {back} behind is refused"), call, |_| true)?;
    }
    Ok(())
}

/// An order waits for a voter that is cut off, and meanwhile its right ends.
pub(super) fn revoked(crew: &mut Crew) -> Outcome {
    found(crew)?;
    let node = crew.case([1, 2]);
    let (mesh, remote, id) = (crew.mesh(node)?, crew.remote(node)?, crew.id(3));
    crew.cuts(3, true);
    crew.world.run_for(WATCH)?;
    let call = crew.has_begun(DESK, async move { remote.elect(id).within(10 * WATCH).await })?;
    crew.world.run_for(WATCH / 4)?;
    let guard = VOTERS.map(|node| crew.id(node)).into_iter().fold(Guard::new([Right::Host]), Guard::by);
    crew.does(node, "error: a guard is set", async move { mesh.guard(LOG, guard).await })?;
    crew.world.run_for(WATCH)?;
    crew.cuts(3, false);
    let is_done = crew.ends("error: a call ends", &call)?.is_ok();
    crew.world.run_for(WATCH)?;
    let leads = crew.status(1)?.leader == Some(id);
    crew.equal(
        "rights: whether an order without one says `Ok`, and is obeyed",
        (is_done, leads),
        (false, false),
    )
}

/// Each way to open a copy follows each other one, in one program.
pub(super) fn openings(crew: &mut Crew) -> Outcome {
    const WAYS: [&str; 3] = ["open", "restore", "nearby"];
    crew.found(ALL)?;
    crew.open(&[SPARE])?;
    crew.appends(SPARE, Kind::Plain, 0)?;
    for way in WAYS.into_iter().flat_map(|first| WAYS.into_iter().flat_map(move |second| [first, second])) {
        crew.closes(SPARE)?;
        let log = crew.builder(SPARE)?;
        let log = crew.does(SPARE, &format!("opened: the log is, by `{way}`"), async move {
            match way {
                "open" => log.open().await,
                "restore" => log.restore().await,
                _ => log.nearby().await,
            }
        })?;
        crew.has(SPARE, log);
    }
    Ok(())
}

/// Members would agree on a wrong time, too. So the clock says when a memory has changed.
pub(super) fn times(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let node = crew.case([1, 2]);
    let log = crew.log(node);
    let missed = crew.does(node, "available: changes are made", async move {
        let db = NetDb::on(&log).await?;
        let (id, mut missed) = (db.memories().store("loud", &["house"], "Ada").await?, Vec::new());
        for change in ["rewrite", "retag", "pin", "unpin"] {
            rt::sleep(ms(2_000)).await;
            let since = rt::unix() - ms(1_000);
            match change {
                "rewrite" => db.memories().rewrite(id, "quiet").await,
                "retag" => db.memories().retag(id, &["cellar"]).await,
                "pin" => db.memories().pin(id).await,
                _ => db.memories().unpin(id).await,
            }?;
            let is_found = db.memories().read().await?.updated_since(since).any(|it| it.id == id);
            missed.extend((!is_found).then_some(change));
        }
        Ok::<_, FoldError>(missed)
    })?;
    crew.equal("state: the changes that `updated_since` misses", missed, Vec::new())
}
