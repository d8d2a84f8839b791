//! A database on three nodes: its leader crashes, the others write on, and it comes back and catches up.

use std::time::{Duration, Instant};

use net_sdk::db::NetDb;
use net_sdk::{EntityId, Mesh, ReplicatedLog};

use super::mortal::Mortal;
use super::three::Three;
use crate::failure::{Failure, Result};

/// So many tasks are created while all are there, and as many while one is not.
const HALF: usize = 5;

/// What came of it.
#[derive(Clone, Copy)]
pub struct Got {
    /// From the crash of the leader until the next task was confirmed.
    pub gap: Duration,
    /// Tasks that it had when it was back.
    pub tasks: usize,
}

impl Got {
    /// As many as were created.
    pub const ALL: usize = 2 * HALF;
}

/// The scene.
pub async fn program() -> Result<Got> {
    let all = Three::start().await?;
    let (first, second, third, voters) = (&all.first, &all.second, all.third(), all.voters);
    let third = Mortal::start(async move { open(&third.await?, voters).await });
    let ((log, db), _second, (third, _held)) =
        tokio::try_join!(open(first, voters), open(second, voters), third)?;
    log.elect(voters[2]).await?;
    create(&db, HALF).await?;

    let gone = Instant::now();
    third.crash().await?;
    create(&db, 1).await?; // Ok: another one leads, and two disks have it
    let gap = gone.elapsed();
    create(&db, HALF - 1).await?;

    let third = all.third().await?;
    let (log, db) = open(&third, voters).await?;
    let tasks = db.fold().through(log.latest().await?).await?.tasks.len();
    let quick = Duration::from_millis(200);
    _ = tokio::join!(
        first.shutdown_within(quick),
        second.shutdown_within(quick),
        third.shutdown_within(quick)
    );
    Ok(Got { gap, tasks })
}

async fn open(mesh: &Mesh, voters: [EntityId; 3]) -> Result<(ReplicatedLog, NetDb)> {
    let log = mesh.log("demo/tasks").voters(voters).open().await?;
    let db = NetDb::on(&log).await.map_err(Failure::failed)?;
    Ok((log, db))
}

async fn create(db: &NetDb, count: usize) -> Result<()> {
    for _ in 0..count {
        db.tasks().create("water the plants").await?;
    }
    Ok(())
}
