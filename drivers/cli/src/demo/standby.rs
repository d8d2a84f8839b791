//! A counter with a standby on three nodes: the one that runs it crashes while events flow, and each of them is counted once.

use std::time::{Duration, Instant};

use net_sdk::daemon::{Cx, Daemon, Event, Standby};
use net_sdk::{EntityId, Mesh, rt};
use serde::{Deserialize, Serialize};

use super::mortal::Mortal;
use super::three::Three;
use crate::failure::{Failure, Result};

const PIECES: &str = "demo/pieces";
/// Between two events, and between two looks at the counter.
const BEAT: Duration = Duration::from_millis(5);

/// How many numbers came, and their sum: one that is lost does not hide one that came twice.
#[derive(Default, Serialize, Deserialize)]
struct Counter(u64, u64);

impl Daemon for Counter {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::Published(piece) => *self = Self(self.0 + 1, self.1 + piece.json::<u64>().unwrap_or(0)),
            Event::Called { .. } => cx.answer(&*self),
            _ => {}
        }
    }
}

/// What came of it.
#[derive(Clone, Copy)]
pub struct Got {
    /// From the crash of its host until another node ran it.
    pub gap: Duration,
    pub counted: u64,
    sum: u64,
}

impl Got {
    /// As many as were published.
    pub const ALL: u64 = 200;

    pub const fn is_right(&self) -> bool {
        self.counted == Self::ALL && self.sum == Self::ALL * (Self::ALL + 1) / 2
    }
}

/// The scene.
pub async fn program() -> Result<Got> {
    let all = Three::start().await?;
    let (first, second, third, voters) = (&all.first, &all.second, all.third(), all.voters);
    let third = Mortal::start(async move { join(&third.await?, voters).await });
    let pieces = first.channel(PIECES).open().await?;
    let (one, two, (third, three)) = tokio::try_join!(join(first, voters), join(second, voters), third)?;
    one.move_to(voters[2]).await.map_err(Failure::failed)?;
    while !three.is_here() {
        rt::sleep(BEAT).await;
    }

    let publishes = async {
        for piece in 1..=Got::ALL {
            pieces.publish(PIECES, &piece)?;
            rt::sleep(BEAT).await;
        }
        Ok::<_, Failure>(())
    };
    let loses = async {
        count(&three, Got::ALL / 4).await?;
        let gone = Instant::now();
        third.crash().await?;
        while !one.is_here() && !two.is_here() {
            rt::sleep(BEAT).await;
        }
        Ok::<_, Failure>(gone.elapsed())
    };
    let ((), gap) = tokio::try_join!(publishes, loses)?;
    let Counter(counted, sum) = count(&one, Got::ALL).await?;
    let quick = Duration::from_millis(200);
    _ = tokio::join!(first.shutdown_within(quick), second.shutdown_within(quick));
    Ok(Got { gap, counted, sum })
}

async fn join(mesh: &Mesh, voters: [EntityId; 3]) -> Result<Standby> {
    let counter = mesh.host::<Counter>("demo/counter").reads(PIECES).serves().standby(3).voters(voters);
    counter.spawn().await.map_err(Failure::failed)
}

/// Asks the counter until it has so many.
async fn count(counter: &Standby, least: u64) -> Result<Counter> {
    loop {
        let now: Counter = counter.call(&()).await.map_err(Failure::failed)?;
        if now.0 >= least {
            return Ok(now);
        }
        rt::sleep(BEAT).await;
    }
}
