//! A member serves many callers at a time.

use std::future::pending;
use std::sync::Arc;

use net_proto::time::Duration;
use net_sdk::log::{AppendName, LogError, Start};
use net_sdk::{ReplicatedLog, rt};

use super::super::book::Crowd;
use super::super::ledger;
use super::super::operator::holds;
use super::{LOOK, Program};
use crate::grammar::work::{Ended, ms};

/// No receipt waits longer for readers.
const WAIT: Duration = ms(400);
/// So many names of a stream come between two looks: a quarter of what a member gets through over the longest links.
const BURST: usize = 40;
/// In this time it has reached its leader again, and has caught up.
const DRAIN: Duration = ms(12_000);
/// Records of a stream that have none of its names: what all members append anyway, and a refusal for each call that was under way.
const OTHERS: u64 = 200;
/// Of the names of a stream, one in so many is repeated when that is over.
const SAMPLE: usize = 64;

impl Program {
    pub(super) async fn serves_crowds(&self, log: &ReplicatedLog) -> Ended {
        if !self.uses.has_crowds {
            return pending().await;
        }
        loop {
            rt::sleep(LOOK).await;
            match self.book.of(self.node, |it| it.crowd.clone()) {
                None => continue,
                Some(Crowd::Readers(count)) => self.reads_at_once(log, count).await?,
                Some(Crowd::Stream(time)) => self.streams(log, time).await?,
                Some(Crowd::Few) => self.overlaps(log).await?,
                Some(Crowd::Orders(count)) => {
                    for _ in 0..count {
                        _ = rt::timeout(ms(1), log.prefer(None)).await;
                    }
                }
                Some(Crowd::Names(count)) => {
                    let names = (0..count).map(|_| (log.append_name(), self.book.open().number())).collect();
                    self.book.open().names = names;
                }
                Some(Crowd::Appends(calls)) => {
                    let begin = |call| rt::spawn(self.clone().insists(log.clone(), call));
                    join(Vec::from_iter(calls.into_iter().map(begin))).await?;
                }
            }
            self.book.of(self.node, |it| it.crowd = None);
        }
    }

    async fn once(self, log: ReplicatedLog, name: AppendName, number: u64) -> Ended {
        match log.append_once(name, &[ledger::record(1, number, 0)]).await {
            Err(LogError::Unsure) if self.uses.trims => {}
            position => self.sees(position?, number),
        }
        Ok(())
    }

    async fn insists(
        self,
        log: ReplicatedLog,
        (name, number, mut time): (AppendName, u64, Duration),
    ) -> Ended {
        loop {
            match rt::timeout(time, self.clone().once(log.clone(), name, number)).await {
                Ok(ended) => return ended,
                Err(_) => time *= 8,
            }
        }
    }

    /// Three take hardly longer than one. The best times count, as other records come in between.
    async fn overlaps(&self, log: &ReplicatedLog) -> Ended {
        let mut best = [Duration::MAX; 2];
        for _ in 0..8 {
            for (best, count) in best.iter_mut().zip([1, 3]) {
                let (since, mut calls) = (rt::now(), Vec::new());
                for _ in 0..count {
                    let number = self.book.open().number();
                    calls.push(rt::spawn(self.clone().once(log.clone(), log.append_name(), number)));
                    rt::sleep(ms(2)).await;
                }
                join(calls).await?;
                *best = rt::now().since(since).min(*best);
            }
        }
        let [one, three] = best;
        self.judge(holds(three < one * 3 / 2, || format!("fair: a name takes {one:?}, and three {three:?}")));
        Ok(())
    }

    async fn reads_at_once(&self, log: &ReplicatedLog, count: u64) -> Ended {
        let mut readers = Vec::new();
        for _ in 0..count {
            let mut tail = log.tail(Start::Oldest);
            readers.push(rt::spawn(async move { tail.next().await.map(drop).map_err(Into::into) }));
        }
        rt::sleep(ms(1)).await;
        let since = rt::now();
        self.append(log, 0).await?;
        let took = rt::now().since(since);
        self.judge(holds(took < WAIT, || format!("fair: a receipt took {took:?} behind {count} readers")));
        join(readers).await
    }

    async fn streams(&self, log: &ReplicatedLog, time: Duration) -> Ended {
        let (end, before) = (rt::now() + time, log.status().committed);
        let (waiting, mut calls) = (Arc::new(()), Vec::new());
        let mut names = Vec::new();
        let waits = || Arc::strong_count(&waiting) - 1;
        while rt::now() < end || waits() > BURST {
            self.judge(holds(rt::now() < end + DRAIN, || {
                format!("drained: {} of {} appends wait, {DRAIN:?} after a cut", waits(), calls.len())
            }));
            for counted in vec![waiting.clone(); BURST] {
                let (name, number) = (log.append_name(), self.book.open().number());
                names.push((name, number));
                let call = self.clone().once(log.clone(), name, number);
                calls.push(rt::spawn(async move { call.await.map(|()| drop(counted)) }));
            }
            rt::sleep(LOOK).await;
        }
        let count = calls.len() as u64;
        join(calls).await?;
        let took = log.status().committed - before;
        self.judge(holds(took <= count + OTHERS, || format!("drained: {count} appends took {took} records")));
        // What may be repeated is, at every age: the leader has forgotten the older ones.
        for (name, number) in names.into_iter().step_by(SAMPLE) {
            self.clone().once(log.clone(), name, number).await?;
        }
        Ok(())
    }
}

async fn join(tasks: Vec<rt::Task<Ended>>) -> Ended {
    for task in tasks {
        task.await.map_err(|_| "a task is gone")??;
    }
    Ok(())
}
