//! A `NetDb` beside a model: what its calls have said is what all members have.

use std::pin::pin;

use net_proto::fold::MAX_SKIPPED;
use net_sdk::db::{Change, Models, NetDb, Status};
use net_sdk::fold::Fold;
use net_sdk::log::Gone;
use net_sdk::{FoldError, rt};

use super::crew::{ALL, Crew, KEEP, Outcome, VOTERS, WATCH};
use super::tally::Kind;
use crate::grammar::work::ms;

/// What the database shows after so many steps of [`change`]; the last leaves it as it began.
const SHOWN: [&str; 10] = [
    "",
    "water",
    "weed",
    "weed done",
    "",
    "loud house",
    "quiet house",
    "quiet cellar",
    "quiet cellar pinned",
    "quiet cellar",
];

/// `id` is that of the last creation.
async fn change(db: &NetDb, step: usize, id: &mut u64) -> Result<(), FoldError> {
    let (tasks, memories) = (db.tasks(), db.memories());
    match step % SHOWN.len() {
        0 => tasks.create("water").await.map(|new| *id = new),
        1 => tasks.rename(*id, "weed").await,
        2 => tasks.complete(*id).await,
        3 => tasks.delete(*id).await,
        4 => memories.store("loud", &["house"], "Ada").await.map(|new| *id = new),
        5 => memories.rewrite(*id, "quiet").await,
        6 => memories.retag(*id, &["cellar"]).await,
        7 => memories.pin(*id).await,
        8 => memories.unpin(*id).await,
        _ => memories.delete(*id).await,
    }
}

/// By its indexes, where it has some.
fn shown(Models { tasks, memories }: &Models) -> String {
    let mut words = Vec::new();
    for task in tasks.containing("") {
        words.push(task.title.as_str());
        words.extend((task.status == Status::Done).then_some("done"));
    }
    words.extend(memories.by_source("Ada").map(|it| it.content.as_str()));
    words.extend(["house", "cellar"].into_iter().filter(|tag| memories.tagged(tag).next().is_some()));
    words.extend(memories.pinned().map(|_| "pinned"));
    words.join(" ")
}

fn opens(crew: &mut Crew, node: u32) -> Outcome<NetDb> {
    let log = crew.log(node);
    crew.does(node, "state: a database opens", async move { NetDb::on(&log).await })
}

/// Each change is under way as its member closes the database. It is written all the same, and its caller hears that.
pub(super) fn closed(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    let (witness, mut id) = (opens(crew, 1)?, 0);
    for step in 0..SHOWN.len() {
        let db = opens(crew, 2)?;
        let writer = db.clone();
        let call = crew.has_begun(2, async move { (change(&writer, step, &mut id).await, id) })?;
        let pause = ms(crew.rng.range(1, 40));
        crew.world.run_for(pause)?;
        crew.on(2, "closed: a database is", async move { db.close().await })?;
        let said;
        (said, id) = crew.ends("served: a change ends", &call)?;
        let is_told = matches!(said, Ok(()) | Err(FoldError::Unseen { .. }));
        crew.holds(&format!("told: {said:?} says that the change is written"), is_told)?;
        if let (Err(FoldError::Unseen { position, .. }), "") = (said, SHOWN[step]) {
            id = position;
        }
        let (latest, db) = (crew.latest(1)?, witness.clone());
        let read = async move { db.fold().through(latest).await.map(|state| shown(&state)) };
        let found = crew.does(1, "state: it goes on", read)?;
        crew.equal("state: it has the change", found.as_str(), SHOWN[(step + 1) % SHOWN.len()])?;
        crew.open(&[2])?;
    }
    Ok(())
}

/// What a member shows when it has the latest, and all fields of all rows. Not by serde: that would leave out what a snapshot does.
fn rows(crew: &mut Crew, node: u32, db: &NetDb) -> Outcome<(String, String)> {
    let (latest, db) = (crew.latest(node)?, db.clone());
    crew.does(node, "state: it goes on", async move {
        let state = db.fold().through(latest).await?;
        let all = (Vec::from_iter(state.tasks.iter()), Vec::from_iter(state.memories.iter()));
        Ok::<_, FoldError>((shown(&state), format!("{all:?}")))
    })
}

/// After each kind of change a member goes on from its own snapshot, or from that of another one. It has the same as one that has
/// applied each record.
pub(super) fn restored(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    let (witness, mut id, is_own) = (opens(crew, 1)?, 0, crew.case([true, false]));
    for step in 0..SHOWN.len() {
        let db = witness.clone();
        let call = async move { change(&db, step, &mut id).await.map(|()| id) };
        id = crew.does(1, "available: a change is made", call)?;
        let due = rows(crew, 1, &witness)?;
        crew.equal("state: it has the change", due.0.as_str(), SHOWN[(step + 1) % SHOWN.len()])?;
        if is_own {
            let db = opens(crew, 2)?;
            rows(crew, 2, &db)?;
            crew.on(2, "closed: a database is", async move { db.close().await })?;
        } else {
            crew.trim(&VOTERS)?;
        }
        crew.stops(2)?;
        crew.open(&[2])?;
        let db = opens(crew, 2)?;
        let found = rows(crew, 2, &db)?;
        crew.equal("state: a snapshot has all that the records give", found, due)?;
        crew.on(2, "closed: a state is", async move { db.fold().close().await })?;
    }
    Ok(())
}

/// A change is gone for each reason that there is, and no snapshot has it. Damage costs that change, which is named. Behind records that were
/// removed, no database opens: it would lack any number of rows.
pub(super) fn lacking(crew: &mut Crew) -> Outcome {
    let why = crew.case([Gone::Expired, Gone::Damaged]);
    crew.found(if why == Gone::Expired { KEEP } else { ALL })?;
    let (db, mut ids) = (opens(crew, 1)?, Vec::new());
    for title in ["water", "prune the roses", "weed", "mow"] {
        let db = db.clone();
        let call = async move { db.tasks().create(title).await };
        ids.push(crew.does(1, "available: a change is made", call)?);
        // So that no commit has two of them.
        crew.world.run_for(WATCH / 8)?;
    }
    crew.on(1, "closed: a state is", async move { db.fold().close().await })?;
    if why == Gone::Damaged {
        for node in VOTERS {
            crew.closes(node)?;
            crew.damages(node, b"prune the roses")?;
        }
        crew.open(&VOTERS)?;
        let (db, latest) = (opens(crew, 3)?, crew.latest(3)?);
        let found = crew.does(3, "state: it goes on", async move {
            let state = db.fold().through(latest).await?;
            let skipped = Vec::from_iter(state.skipped().flat_map(|it| it.positions.clone()));
            Ok::<_, FoldError>((shown(&state), skipped))
        })?;
        return crew.equal("lost: damage costs one change", found, ("water weed mow".into(), vec![ids[1]]));
    }
    let log = crew.log(1);
    crew.does(1, "forgotten: a database is", async move { log.forget_fold(Models::NAME).await })?;
    crew.trim(&VOTERS)?;
    // Then it has no records in memory.
    crew.stops(3)?;
    crew.open(&[3])?;
    let log = crew.log(3);
    crew.fails(3, "state: a database comes too late", async move { NetDb::on(&log).await }, |it| {
        matches!(it, FoldError::Gap { why: Gone::Expired, .. })
    })?;
    // That has not closed its log: the others may need its vote.
    crew.kills(1);
    crew.appends(2, Kind::Plain, 0).map(drop)
}

/// Its caller looks again only when more changes were refused than a state remembers. It hears `Ok` exactly for one that is never refused.
pub(super) fn forgotten(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let (db, creates) = (opens(crew, 1)?, crew.case([false, true]));
    let said = crew.does(1, "available: changes are made", async move {
        let mut id = u64::MAX;
        let mut call = pin!(change(&db, usize::from(!creates), &mut id));
        if let Ok(said) = rt::timeout(ms(0), &mut call).await {
            return Ok(said);
        }
        let mut last = None;
        for number in 1..=2 * MAX_SKIPPED as u64 {
            last = Some(db.fold().append(&Change::TaskDeleted { id: u64::MAX - number })?);
        }
        db.fold().through(last.expect("there are some").await?).await?;
        Ok::<_, FoldError>(call.await)
    })?;
    let is_true = if creates { said.is_ok() } else { matches!(said, Err(FoldError::Forgotten { .. })) };
    crew.holds(&format!("told: {said:?} is what is known of a change"), is_true)
}

/// The seed draws the changes, and lists of any length with tags that come twice. All members have the same rows after each.
pub(super) fn drawn(crew: &mut Crew) -> Outcome {
    const TAGS: [&str; 6] = ["house", "cellar", "House", "", "roof", "shed"];
    let keep = crew.case([ALL, KEEP]);
    crew.found(keep)?;
    let (all, mut id) = ([opens(crew, 1)?, opens(crew, 2)?, opens(crew, 3)?], 0);
    for step in 0..24 {
        let (writer, kind) = (crew.rng.below(3) as usize, if step == 0 { 0 } else { crew.rng.below(4) });
        let tags = Vec::from_iter((0..crew.rng.below(9)).map(|_| TAGS[crew.rng.below(6) as usize]));
        let db = all[writer].clone();
        id = crew.does(VOTERS[writer], "available: a change is made", async move {
            match kind {
                0 => db.memories().store(tags.concat(), &tags, "Ada").await,
                1 => db.memories().rewrite(id, tags.concat()).await.map(|()| id),
                _ => db.memories().retag(id, &tags).await.map(|()| id),
            }
        })?;
        let due = rows(crew, 1, &all[0])?;
        for (node, db) in VOTERS.into_iter().zip(&all).skip(1) {
            let found = rows(crew, node, db)?;
            crew.equal(&format!("state: {node} has the same rows as 1"), &found, &due)?;
        }
    }
    Ok(())
}
