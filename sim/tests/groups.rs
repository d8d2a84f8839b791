//! Readers of a group over lanes that come and go. Some work, some forget what they have, some leave or speak too late.

use std::collections::{BTreeMap, BTreeSet};

use net_proto::bus::mesh::{BusPlane, Command, Event, Hosting, Work};
use net_proto::time::Duration;
use net_sdk::rt;
use net_sim::keyed::mix;
use net_sim::planenet::PlaneNet;

use crate::bus_mesh::{KEEPER, NAME, host, id, net, publish_as};
use crate::common::machines::{self, Machines};
use crate::common::secs;

/// An event that a worker has, as its keeper calls it: group, number, and how often it was lent.
type Lent = (u64, u64, u32);

struct Worker {
    node: usize,
    /// Of its last question; the first one of each lane is to join.
    call: u64,
    join: u64,
    joined: bool,
    has: Vec<Lent>,
    /// What it said is done, by question, until there is an answer.
    said: BTreeMap<u64, Lent>,
}

impl Worker {
    const WINDOW: u32 = 1 << 20;

    fn new(node: usize) -> Self {
        let (has, said) = (Vec::new(), BTreeMap::new());
        Self { node, call: (node as u64 + 1) << 32, join: 0, joined: false, has, said }
    }

    fn took(&mut self, net: &mut PlaneNet<BusPlane>, lent: Lent, work: Work) {
        self.call += 1;
        if work == Work::Done {
            self.said.insert(self.call, lent);
        }
        let ((group, event, lent), to) = (lent, id(KEEPER));
        let took =
            Command::Took { call: self.call, to, name: NAME.into(), group, event, anchor: 0, lent, work };
        net.command(self.node, took);
    }

    /// `dice` decides what becomes of the events that it has; one that is diligent does all. One event in 50 nobody can do.
    fn step(&mut self, net: &mut PlaneNet<BusPlane>, dice: u64, diligent: bool) {
        if self.joined && !diligent && mix(!dice).is_multiple_of(64) {
            // It takes no more, and begins anew. What is on its way to it goes to others.
            net.command(self.node, Command::Cancel { call: self.join });
            self.joined = false;
        }
        if !self.joined {
            self.call += 1;
            (self.join, self.joined) = (self.call, true);
            let (to, name, group, names) = (id(KEEPER), NAME.into(), "workers".into(), Vec::new());
            let take =
                Command::Take { call: self.join, to, name, group, events: 3, bytes: Self::WINDOW, names };
            net.command(self.node, take);
        }
        for (n, lent) in (0..).zip(std::mem::take(&mut self.has)) {
            match mix(dice ^ n) % 16 {
                _ if lent.1 % 50 == 7 => self.took(net, lent, Work::Later(0)),
                0..=4 if !diligent => self.has.push(lent),
                // It forgets it.
                5 if !diligent => {}
                6 if !diligent => self.took(net, lent, Work::Later(3_000_000)),
                7 if !diligent => {
                    self.took(net, lent, Work::GoesOn);
                    self.has.push(lent);
                }
                _ => self.took(net, lent, Work::Done),
            }
        }
    }

    /// Answers what is done, if it is that.
    fn told(&mut self, event: &Event) -> Option<u64> {
        match event {
            Event::Lent { call, group, lent, part, .. } if *call == self.join => {
                for (at, run) in &part.runs {
                    self.has
                        .extend((at.minor..).take(run.len() as usize).map(|event| (*group, event, *lent)));
                }
            }
            Event::Page { call, .. } => return self.said.remove(call).map(|(_, event, _)| event),
            Event::Refused { call, .. } if *call == self.join => self.joined = false,
            // Its connection broke, or it is too late: it says so again, and hears that.
            Event::Refused { call, .. } => self.has.extend(self.said.remove(call).filter(|_| !self.joined)),
            _ => {}
        }
        None
    }
}

#[test]
fn each_job_is_done_or_put_aside_however_connections_break() {
    let (mut asides, mut again) = (0, 0);
    for seed in 0..40 {
        let mut net = net(seed, 4);
        host(&mut net, Hosting::default());
        net.command(KEEPER, Command::Link { link: 1, to: id(KEEPER), name: NAME.into() });
        let mut workers = [0, 1, 2, 3].map(Worker::new);
        let (mut seen, mut next) = (0, 1);
        let (mut done, mut aside) = (BTreeSet::new(), BTreeSet::new());
        net.command(KEEPER, Command::Aside { call: 9, name: NAME.into(), after: 0 });
        for step in 0..1_500u64 {
            let dice = mix(seed << 32 | step);
            for worker in &mut workers {
                worker.step(&mut net, mix(dice ^ worker.node as u64), step > 700);
            }
            net.run(net.now() + Duration::from_millis(500));
            let told: Vec<_> =
                net.told[seen..].iter().map(|(_, node, event)| (*node, event.clone())).collect();
            seen = net.told.len();
            for (node, event) in told {
                if let Event::Lent { lent, part, .. } = &event {
                    let of = |event: &u64| {
                        part.runs
                            .iter()
                            .any(|(at, run)| (at.minor..at.minor + u64::from(run.len())).contains(event))
                    };
                    assert!(!done.iter().any(of) && !aside.iter().any(of), "{event:?} is over");
                    again += u32::from(*lent > 1);
                }
                if let Event::Aside { number, at, .. } = &event {
                    aside.insert(at.minor);
                    net.command(KEEPER, Command::Aside { call: 9, name: NAME.into(), after: *number });
                }
                done.extend(workers[node].told(&event));
            }
            if step < 600 {
                publish_as(&mut net, next..next + dice % 3, |_| NAME);
                next += dice % 3;
                if step % 41 == 0 {
                    net.up(KEEPER, 1 + (dice >> 8) as usize % 3);
                }
            }
        }
        let missing: Vec<u64> = (1..next).filter(|n| !done.contains(n) && !aside.contains(n)).collect();
        assert!(missing.is_empty(), "seed {seed}: nobody did {missing:?}");
        asides += aside.len();
    }
    assert!(asides > 0 && again > 0, "{asides}, {again}: the run tries nothing");
}

#[test]
fn a_new_group_of_a_replicated_channel_gets_its_jobs_done_behind_any_number_of_earlier_ones() {
    let mut all = Machines::new(&[""]);
    all.open([0], |log| log.voters([machines::id(0)]));
    // The log knows 512 groups. One reader may begin 128 while the channel is open.
    for (round, groups) in [128, 128, 128, 128, 1].into_iter().enumerate() {
        let (mesh, log) = (all.node(0), all.log(0));
        all.on(0, async move {
            let jobs = mesh.channel("jobs").on(&log).open().await.expect("it opens");
            if round == 0 {
                jobs.publish_many("jobs", 0..4).expect("room");
            }
            for n in 0..groups {
                // The earlier ones get further than the last.
                let joining = mesh.subscribe("jobs").group(format!("{round} {n}")).prefetch(groups.min(4));
                let mut work = joining.await.expect("it joins");
                assert_eq!(work.next().await.expect("a job").done().await, Ok(()), "in round {round}");
            }
        });
        all.run_for(secs(1));
    }
}

/// The log knows 512 groups, and forgets first the one of which it has heard nothing for longest.
#[test]
fn a_group_with_a_worker_and_no_jobs_is_not_forgotten_behind_any_number_of_later_ones() {
    for is_replicated in [false, true] {
        let mut all = Machines::new(&[""]);
        all.open([0], |log| log.voters([machines::id(0)]));
        for round in 0..6 {
            let (mesh, log) = (all.node(0), all.log(0));
            all.on(0, async move {
                let jobs = mesh.channel("jobs/*");
                let jobs = if is_replicated { jobs.on(&log) } else { jobs.durable() };
                let jobs = jobs.open().await.expect("it opens");
                if round == 0 || round == 5 {
                    jobs.publish("jobs/rare", &round).expect("room");
                    jobs.publish("jobs/other", &round).expect("room");
                }
                let mut rare = mesh.subscribe("jobs/rare").group("rare").await.expect("it joins");
                if round == 0 || round == 5 {
                    let job = rare.next().await.expect("a job");
                    assert_eq!(job.json::<u32>().ok(), Some(round), "replicated: {is_replicated}");
                    job.done().await.expect("in time");
                }
                let waits = rt::spawn(async move { rare.next().await.is_some() });
                rt::sleep(secs(2)).await;
                for n in 0..if round < 5 { 120 } else { 0 } {
                    let joining = mesh.subscribe("jobs/other").group(format!("{round} {n}"));
                    let mut work = joining.await.expect("it joins");
                    work.next().await.expect("a job").done().await.expect("in time");
                }
                jobs.flush().await.expect("a disk");
                waits.abort();
            });
            all.run_for(secs(2));
        }
    }
}

/// Its worker is there until the channel is closed, and not the first to come back.
#[test]
fn nor_is_one_that_is_behind_when_another_is_begun_right_after_a_restart() {
    for is_replicated in [false, true] {
        let mut all = Machines::new(&[""]);
        all.open([0], |log| log.voters([machines::id(0)]));
        for round in 0..6 {
            let (mesh, log) = (all.node(0), all.log(0));
            all.on(0, async move {
                let jobs = mesh.channel("jobs/*");
                let jobs = if is_replicated { jobs.on(&log) } else { jobs.durable() };
                let jobs = jobs.open().await.expect("it opens");
                // A worker that does not wait for a job asks only the channels that it finds at once.
                rt::sleep(secs(2)).await;
                let begin = async |n: u32| {
                    let joining = mesh.subscribe("jobs/other").group(format!("{round} {n}"));
                    let mut work = joining.await.expect("it joins");
                    work.next().await.expect("a job").done().await.expect("in time");
                };
                if round == 0 {
                    jobs.publish_many("jobs/slow", [1, 2, 3]).expect("room");
                    jobs.publish("jobs/other", &4).expect("room");
                } else if round == 5 {
                    begin(0).await;
                }
                let mut slow = mesh.subscribe("jobs/slow").group("slow").await.expect("it joins");
                if round == 0 || round == 5 {
                    let job = slow.next().await.expect("a job");
                    assert_eq!(job.json::<u32>().ok(), Some(1 + round / 5), "replicated: {is_replicated}");
                    job.done().await.expect("in time");
                }
                for n in 0..if round < 5 { 120 } else { 0 } {
                    begin(n).await;
                }
                jobs.flush().await.expect("a disk");
                drop(jobs);
            });
            all.run_for(secs(2));
        }
    }
}
