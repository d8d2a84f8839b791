//! The events of the channel are jobs, too: each machine has a worker in each group, and each member reads the dead letters.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;

use net_proto::time::Duration;
use net_sdk::channel::{ChannelError, Job};
use net_sdk::{Channel, Mesh, ReplicatedLog, rt};

use super::super::errands::Stage;
use super::super::jobs::{GROUPS, is_hopeless};
use super::super::marks::{AGAIN, BACK, DEAD, DONE};
use super::super::stacked::CHANNEL;
use super::stack::event_of;
use super::{Ended, LOOK, User, both, until};
use crate::grammar::work::ms;
use crate::keyed::Rng;
use crate::sometimes;

/// A member that is cut off, or whose disk hangs, serves nobody after this time.
const CUT_OFF: Duration = ms(3_000);

/// A copy, until it is closed or its machine crashes.
struct Open(User, Arc<ReplicatedLog>);

impl Drop for Open {
    fn drop(&mut self) {
        let Self(user, log) = self;
        let has = user.reach(log);
        user.truth.jobs(|it| it.closes(user.node, has));
    }
}

impl User {
    /// Works for as long as the machine runs. Each worker has a pace of its own, so one group is ahead of the other.
    pub(super) async fn works(self, mesh: Mesh, group: usize) {
        let mut rng = self.rng([9, 13][group]);
        let (prefetch, longest) = (rng.range(1, 4) as u32, rng.range(1, self.work.pace / 4));
        loop {
            let is_back = async {
                if !self.work.has_absence() {
                    return pending().await;
                }
                rt::sleep(LOOK).await;
                while self.truth.stage() != Stage::Back(self.node) {
                    rt::sleep(LOOK).await;
                }
                Ok(())
            };
            if let Err(error) =
                both(self.takes_jobs(&mesh, group, &mut rng, prefetch, longest), is_back).await
            {
                return self.fails(error);
            }
        }
    }

    /// Joins the group. It gives some jobs back, and does not wait for the answer to `done`.
    async fn takes_jobs(
        &self,
        mesh: &Mesh,
        group: usize,
        rng: &mut Rng,
        prefetch: u32,
        longest: u64,
    ) -> Ended {
        let worker = self.truth.jobs(|it| it.joins(self.node, group, prefetch));
        let mut jobs = mesh.subscribe(CHANNEL).group(GROUPS[group]).prefetch(prefetch).await?;
        while let Some(job) = jobs.next().await {
            let number = event_of(&job.bytes);
            self.seat.note(&format!("attempt {} at job", job.attempt()), number);
            let is_done = self.truth.jobs(|it| it.begins(worker, number, job.attempt()));
            sometimes!(AGAIN, is_done == Ok(true));
            self.judge(is_done.map(drop));
            if jobs.lost() > 0 {
                self.judge(Err(format!("jobs: all are kept, but {} are lost", jobs.lost())));
            }
            rt::sleep(ms(rng.below(longest))).await;
            if !is_hopeless(number) && rng.chance(900_000) {
                drop(rt::spawn(self.clone().finishes(group, job, number)));
            }
        }
        Err("the jobs end".into())
    }

    async fn finishes(self, group: usize, job: Job, number: u64) {
        let (attempt, stage) = (job.attempt(), self.truth.stage());
        let is_held = matches!(stage, Stage::Piling(_)) || stage == Stage::Away(self.node);
        while is_held && self.truth.stage() == stage {
            rt::sleep(LOOK).await;
        }
        self.truth.jobs(|it| it.finishes(group, number));
        let done = job.done().await;
        self.seat.note(&format!("{done:?} for job"), number);
        match done {
            Ok(()) => {
                self.truth.jobs(|it| it.is_done(group, number, attempt));
                sometimes!(DONE);
            }
            Err(ChannelError::Late) => self.truth.jobs(|it| it.is_late(group, number)),
            Err(ChannelError::Unreachable { .. }) => {}
            Err(error) => self.fails(error),
        }
    }

    pub(super) async fn reads_dead_letters(&self, channel: &Channel) -> Ended {
        if !self.work.has_workers {
            return pending().await;
        }
        let mut letters = channel.dead_letters();
        while let Some(letter) = letters.next().await {
            self.judge(self.truth.jobs(|it| it.is_dead(&letter.group, event_of(&letter.event.bytes))));
            sometimes!(DEAD);
        }
        Err("the dead letters end".into())
    }

    /// How far the member may have jobs. One that has missed records goes on from a snapshot, which can be ahead of its copy.
    fn reach(&self, log: &ReplicatedLog) -> u64 {
        let has_missed = self.truth.of(self.node, |it| it.expired > 0);
        if has_missed { log.last().max(self.truth.furthest()) } else { log.last() }
    }

    /// Notes which claims the member has had for long enough to know them. It counts looks, as no task runs while the machine stands still.
    pub(super) async fn learns_of_claims(self, log: ReplicatedLog) -> Ended {
        let open = Open(self.clone(), Arc::new(log.clone()));
        self.truth.jobs(|it| it.opens(&open.1));
        let mut had = VecDeque::from(vec![0; (CUT_OFF.as_millis() / LOOK.as_millis()) as usize + 2]);
        loop {
            rt::sleep(LOOK).await;
            had.push_back(log.last());
            let has = self.reach(&log);
            self.truth.jobs(|it| it.learns(self.node, has, had.pop_front().unwrap_or(0)));
        }
    }

    /// Notes when the member must have noticed that it is cut off, and what it misses then.
    pub(super) async fn times_cuts(self, log: ReplicatedLog) -> Ended {
        let stays = async |time| {
            let back = rt::timeout(time, until(&log, |status| status.is_following)).await;
            back.ok().transpose().map(|back| back.is_none())
        };
        loop {
            until(&log, |status| !status.is_following).await?;
            if stays(CUT_OFF).await? && stays(LOOK).await? {
                let has = self.reach(&log);
                let fence = self.truth.jobs(|it| it.learns(self.node, has, 0));
                while stays(LOOK).await? {
                    self.truth.jobs(|it| it.misses(fence));
                }
                sometimes!(BACK);
            }
        }
    }
}
