//! Workers of a group, who are slow, fail, hang and leave while things break; and publishers, who hear what nobody could do.

use std::future::pending;

use net_proto::time::Duration;
use net_sdk::channel::{DeadLetters, Job};
use net_sdk::{ChannelError, Mesh, rt};

use super::{GUARDED, LOOK, Phase, User};
use crate::grammar::work::{magnitude, ms};
use crate::keyed::{Domain, Rng};

/// So long a worker waits before it looks what all do now. It takes 10 s to give up a job whose publisher is silent.
const WAITS: Duration = Duration::from_secs(12);

/// Whether nobody can do the job at this place of a log.
const fn is_hopeless(index: usize) -> bool {
    index % 16 == 3
}

impl User {
    /// Takes jobs, leaves its group and joins it again, until nobody reads any more.
    pub(super) async fn works(self, mesh: Mesh) {
        let (seed, node) = (self.run.seed, self.seat.node());
        let mut rng =
            Rng::new(seed, Domain::Application, u64::from(node) << 32 | u64::from(self.seat.life()));
        while !self.run.is(Phase::Over) {
            let prefetch = magnitude(&mut rng, 8) as u32;
            let mut jobs = match mesh.subscribe(GUARDED).group("workers").prefetch(prefetch).await {
                Ok(jobs) => jobs,
                Err(ChannelError::Shutdown) => return,
                // Also who may read nothing joins.
                Err(error) => return self.breaks(format!("group: {error}")),
            };
            while !self.run.is(Phase::Over) {
                let job = match rt::timeout(WAITS, jobs.next()).await {
                    Ok(Some(job)) => job,
                    Ok(None) => return,
                    Err(_) => continue,
                };
                let Some(place) = self.run.truth.lends(node, &job, job.attempt()) else { return };
                rt::spawn(self.clone().tries(job, place, Rng::new(seed, Domain::Application, rng.u64())));
                if self.run.is(Phase::Errands) && rng.chance(50_000) {
                    break;
                }
            }
        }
    }

    /// Does a job, or fails at it in one of the ways that there are. In a calm it does at once all that can be done.
    async fn tries(self, job: Job, place: (usize, usize), mut rng: Rng) {
        let (truth, attempt, errs) = (&self.run.truth, job.attempt(), self.run.is(Phase::Errands));
        if errs && rng.chance(30_000) {
            // It hangs, with the job in its hands.
            while !self.run.is(Phase::Over) {
                rt::sleep(LOOK).await;
            }
            return;
        }
        if errs {
            // Some take about as long as they may.
            let takes = if rng.chance(30_000) { rng.range(25_000, 35_000) } else { magnitude(&mut rng, 500) };
            rt::sleep(ms(takes)).await;
        }
        let fails = is_hopeless(place.1) || errs && rng.chance(150_000);
        if !fails {
            truth.does(place);
            if job.done().await.is_ok() {
                truth.confirms(place, attempt);
            }
            return;
        }
        // It puts the job off, or asks for more time and then drops it.
        let said = if rng.chance(500_000) {
            job.later(ms(magnitude(&mut rng, 2_000))).await
        } else {
            job.more_time().await
        };
        if said.is_ok() {
            truth.counts(self.seat.node(), place, attempt);
        }
    }

    /// A publisher lets time pass. Where there are jobs, it hears meanwhile of those that were set aside.
    pub(super) async fn pauses(&self, letters: &mut Option<DeadLetters>, time: Duration) {
        let Some(letters) = letters else { return rt::sleep(time).await };
        let hears = async {
            while let Some(letter) = letters.next().await {
                self.run.truth.sets_aside(self.seat.node(), &letter.event);
            }
            pending::<()>().await;
        };
        _ = rt::timeout(time, hears).await;
    }
}
