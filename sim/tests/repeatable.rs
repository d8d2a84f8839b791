//! Calls that may run more than once, and what becomes of those that may not when a server is slow, silent or gone.
// Where bugs are planted, `exhaust_planted` calls these, one after the other.
#![cfg_attr(feature = "planted", allow(dead_code))]

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use net_proto::lane::Gone;
use net_proto::rpc::{Command, Event, Failure, REUNION, Ran, Request, Rpc, SILENCE, Status};
use net_proto::servers::{Attempt, Attempts, Next, SAVED, SHARE, Servers, Terms, Took};
use net_proto::time::{Duration, Instant};
use net_sdk::{Call, CallError, Invite, Mesh, rt};
use net_sim::planenet::PlaneNet;

use crate::calls::{MS, id, net, ok, outcomes, plane, request};

const BUDGET: Duration = Duration::from_secs(10);

/// Every way in which an attempt can end, and whether it ran.
const ENDS: [(Took, Ran); 9] = [
    (Took::Answered, Ran::Yes),
    (Took::Answered, Ran::No),
    (Took::NotThere, Ran::No),
    (Took::Refused, Ran::No),
    (Took::Once, Ran::No),
    (Took::Failed, Ran::No),
    (Took::Failed, Ran::Maybe),
    (Took::Hopeless, Ran::Maybe),
    (Took::GivenUp, Ran::No),
];

/// Where an attempt of a [`Walk`] is.
#[derive(Clone, Copy, Debug, PartialEq)]
enum At {
    Asked,
    Lost,
    Ended(Took, Ran),
}

/// One call, as far as it came.
#[derive(Clone)]
struct Walk {
    call: Attempts<'static>,
    servers: Servers,
    now: Instant,
    tried: Vec<(Attempt, At)>,
    told: Ran,
}

impl Walk {
    /// Goes on in every way in which it can, and counts them.
    fn go_on(mut self) -> u64 {
        let due = loop {
            match self.call.next(self.now) {
                Next::Ask => self.ask(),
                Next::Wait(due) => break due,
                Next::Over => {
                    self.judge();
                    return 1;
                }
            }
        };
        let mut ways = 0;
        if let Some(due) = due {
            assert!(due > self.now, "time passes");
            ways += Self { now: due, ..self.clone() }.go_on();
        }
        let waits: Vec<_> =
            (0..self.tried.len()).filter(|n| matches!(self.tried[*n].1, At::Asked | At::Lost)).collect();
        assert!(!waits.is_empty(), "somebody is waited for: {:?}", self.tried);
        for n in waits {
            let server = self.tried[n].0.server;
            if self.tried[n].1 == At::Asked && self.tried[n].0.repeatable {
                let mut next = self.clone();
                next.tried[n].1 = At::Lost;
                next.call.lost(server);
                ways += next.go_on();
            }
            for (took, ran) in ENDS {
                let mut next = self.clone();
                next.tried[n].1 = At::Ended(took, ran);
                next.servers.note("s", &self.tried[n].0, self.now, took);
                if next.call.ended(server, took, ran) {
                    next.told = ran;
                }
                ways += next.go_on();
            }
        }
        ways
    }

    fn ask(&mut self) {
        let Some(attempt) = self.servers.choose(&mut self.call, &[1, 2, 3].map(id), &[], self.now) else {
            return;
        };
        for (before, at) in &self.tried {
            let ran_nowhere = matches!(at, At::Ended(_, Ran::No));
            let both = before.repeatable && attempt.repeatable;
            assert!(both || ran_nowhere, "{attempt:?} after {:?}", self.tried);
            assert!(before.server != attempt.server || *at == At::Ended(Took::Once, Ran::No), "asked twice");
        }
        self.tried.push((attempt, At::Asked));
        assert!(self.tried.iter().filter(|(_, at)| *at == At::Asked).count() <= 2, "{:?}", self.tried);
    }

    /// It is over.
    fn judge(&self) {
        let answered = self.tried.iter().any(|(_, at)| *at == At::Ended(Took::Answered, Ran::Yes));
        let waits = self.tried.iter().any(|(_, at)| matches!(at, At::Asked | At::Lost));
        assert!(answered || !waits, "given up while somebody may answer: {:?}", self.tried);
        let ran = |(_, at): &(_, At)| if let At::Ended(_, ran) = at { *ran as u8 } else { 0 };
        let most = self.tried.iter().map(ran).max();
        assert_eq!(Some(self.told as u8), most, "what is told: {:?}", self.tried);
        // Who would run it once is asked to, if all others only sent it away.
        let declined = |at: &At| matches!(at, At::Ended(Took::NotThere | Took::Refused | Took::Once, _));
        if self.tried.iter().all(|(attempt, at)| attempt.repeatable && declined(at)) {
            let would = self.tried.iter().any(|(_, at)| matches!(at, At::Ended(Took::Once, _)));
            assert!(!would, "not made as a call that runs once: {:?}", self.tried);
        }
    }
}

/// In every order of events at three servers.
#[cfg_attr(not(feature = "planted"), test)]
pub fn only_what_is_repeatable_is_asked_twice() {
    for repeatable in [false, true] {
        let terms = Terms { repeatable, hedge_after: Some(MS * 10), key: None };
        let (now, servers) = (Instant::from_nanos(1), Servers::default());
        let call = Attempts::new("s", terms, now + BUDGET);
        let ways = Walk { call, servers, now, tried: vec![], told: Ran::No }.go_on();
        assert!(ways > 100, "{ways}");
        println!("repeatable {repeatable}: {ways} ways");
    }
}

#[cfg_attr(not(feature = "planted"), test)]
pub fn few_calls_of_a_slow_service_are_hedged() {
    let (all, mut servers, mut now, mut hedges) = ([1, 2].map(id), Servers::default(), Instant::ZERO, 0);
    let terms = Terms { repeatable: true, hedge_after: Some(MS), key: None };
    for _ in 0..1_000 {
        let mut call = Attempts::new("s", terms, now + BUDGET);
        let mut asked: Vec<Attempt> = servers.choose(&mut call, &all, &[], now).into_iter().collect();
        now += MS;
        while call.next(now) == Next::Ask {
            asked.extend(servers.choose(&mut call, &all, &[], now));
        }
        now += MS * 10;
        hedges += asked.len() - 1;
        asked.iter().for_each(|attempt| servers.note("s", attempt, now, Took::Answered));
    }
    assert!((1..=(SAVED + 1_000 / SHARE) as usize).contains(&hedges), "{hedges} of 1,000");
}

fn serve(net: &mut PlaneNet<Rpc>, node: usize, repeatable: bool) {
    net.command(node, Command::Serve { feed: 1, service: "echo".into(), room: 8, repeatable });
    net.told.clear();
}

fn ask(net: &mut PlaneNet<Rpc>, call: u64, repeatable: bool) {
    let request = Request { repeatable, ..request("echo", b"x") };
    let until = net.now() + BUDGET;
    net.command(0, Command::Call { call, to: id(1), until, request });
}

/// What is told until then.
fn told(net: &mut PlaneNet<Rpc>, time: Duration) -> Vec<Event> {
    net.run(net.now() + time);
    std::mem::take(&mut net.told).into_iter().map(|told| told.2).collect()
}

#[cfg_attr(not(feature = "planted"), test)]
pub fn a_service_that_runs_calls_once_takes_none_that_may_run_elsewhere() {
    let mut net = net(1, 2);
    serve(&mut net, 1, false);
    ask(&mut net, 1, true);
    assert_eq!(outcomes(&mut net, MS * 100), [(1, Ok(net_proto::rpc::Answer::status(Status::ONCE)))]);
    assert_eq!(Status::ONCE.ran(), Ran::No);
    ask(&mut net, 2, false);
    assert_eq!(outcomes(&mut net, MS * 100), [(2, Ok(ok(b"x")))]);
    net.command(1, Command::Retire { feed: 1, end: true });
    serve(&mut net, 1, true);
    (3..5).for_each(|call| ask(&mut net, call, call == 3));
    assert_eq!(outcomes(&mut net, MS * 100).len(), 2, "it takes both");
}

#[cfg_attr(not(feature = "planted"), test)]
fn calls_learn_that_their_server_is_silent() {
    let mut net = net(2, 2);
    serve(&mut net, 1, true);
    ask(&mut net, 1, false);
    assert!(!net.silence(0, 1, false), "an answer that comes at once costs no watch");
    ask(&mut net, 2, true);
    assert_eq!(told(&mut net, MS * 1_500).len(), 2, "both run");
    // Who may ask somebody else hears it at once; the other one waits for half of what is left.
    assert!(net.silence(0, 1, false), "who owes an answer is watched");
    assert_eq!(told(&mut net, Duration::ZERO), [Event::Lost { call: 2 }]);
    assert_eq!(told(&mut net, MS * 4_000), []);
    assert!(net.silence(0, 1, true));
    assert_eq!(told(&mut net, MS * 2_000), [], "it is back, and they have their time again");
    assert!(net.silence(0, 1, false));
    let lost = |call| Event::Done { call, outcome: Err(Failure::Gone(Gone::Unreachable, Ran::Maybe)) };
    let told = told(&mut net, MS * 1_500);
    assert!(told.contains(&lost(1)) && told.contains(&lost(2)), "{told:?}");
    // It is watched until it is heard; then calls have all of their time again.
    net.run(net.now() + MS * 2_000);
    assert!(net.silence(0, 1, true));
    ask(&mut net, 3, false);
    let over = self::told(&mut net, MS * 6_000);
    assert!(!over.iter().any(|event| matches!(event, Event::Done { .. })), "{over:?}");
    net.command(0, Command::Cancel { call: 3 });
    // Nobody owes anything any more.
    net.run(net.now() + MS * 2_000);
    assert!(!net.silence(0, 1, false));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_call_without_a_limit_learns_of_a_silent_server_too() {
    let mut net = net(2, 2);
    serve(&mut net, 1, false);
    let until = net.now() + Duration::MAX;
    net.command(0, Command::Call { call: 1, to: id(1), until, request: request("echo", b"x") });
    assert_eq!(told(&mut net, MS * 1_500).len(), 1, "it runs");
    assert!(net.silence(0, 1, false), "who owes an answer is watched");
    let lost = Failure::Gone(Gone::Unreachable, Ran::Maybe);
    assert_eq!(told(&mut net, REUNION + MS), [Event::Done { call: 1, outcome: Err(lost) }]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn only_a_repeatable_call_goes_on_when_its_server_restarts() {
    let restarted = Err(Failure::Gone(Gone::Restarted, Ran::Maybe));
    // When the new life serves the name, too: it may have to read something first.
    for begins in [Some(Duration::ZERO), Some(MS * 3_000), None] {
        let mut net = net(3, 2);
        serve(&mut net, 1, true);
        ask(&mut net, 1, false);
        ask(&mut net, 2, true);
        net.run(net.now() + MS * 100);
        net.crash(1, plane(1, 2));
        net.told.clear();
        net.up(0, 1);
        let mut done = outcomes(&mut net, begins.unwrap_or_default());
        if begins.is_some() {
            serve(&mut net, 1, true);
        }
        done.extend(outcomes(&mut net, BUDGET));
        let second = if begins.is_some() { Ok(ok(b"x")) } else { restarted.clone() };
        assert_eq!(done, [(1, restarted.clone()), (2, second)], "the first life may have run it");
    }
}

/// Counts handlers that ended before they were done.
struct Ended(Arc<AtomicU32>);

impl Drop for Ended {
    fn drop(&mut self) {
        self.0.fetch_add(1, Relaxed);
    }
}

/// One call to two servers, of whom the caller connects to `known`: the first one takes an hour, and is cut off if `cut`. What comes
/// of it, after which time, and how many handlers began and ended half-way.
fn call_two(
    repeatable: bool,
    (cut, known): (bool, usize),
    how: fn(Call<usize>) -> Call<usize>,
) -> (Result<usize, CallError>, Duration, [u32; 2]) {
    const HOUR: Duration = Duration::from_secs(3_600);
    let mut world = net_sim::World::new(net_sim::Sim::new(7).config());
    let (invites, ended) = (Arc::new(Mutex::new(Vec::<Invite>::new())), Arc::new(AtomicU32::new(0)));
    let begun = Arc::new(AtomicU32::new(0));
    let mut hosts = Vec::new();
    for n in 0..2 {
        let (invites, ended, begun) = (invites.clone(), ended.clone(), begun.clone());
        hosts.push(world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let first = invites.lock().unwrap().first().cloned();
                let builder = Mesh::builder();
                let builder = if let Some(first) = &first { builder.join(first) } else { builder };
                let mesh = builder.start().await.unwrap();
                let work = move |_, (): ()| {
                    let ended = ended.clone();
                    begun.fetch_add(1, Relaxed);
                    async move {
                        if n == 0 {
                            let _ended = Ended(ended);
                            rt::sleep(HOUR).await;
                        }
                        Ok(n)
                    }
                };
                let serve = mesh.serve("work", work);
                let _on = if repeatable { serve.repeatable() } else { serve }.await.unwrap();
                invites.lock().unwrap().push(mesh.invite());
                rt::sleep(HOUR).await;
            })
        }));
        world.run_for(Duration::from_secs(1)).unwrap();
    }
    let outcome = Arc::new(Mutex::new(None));
    let said = outcome.clone();
    let client = world.spawn_task(move |runtime| {
        rt::enter(runtime, async move {
            let invites = std::mem::take(&mut *invites.lock().unwrap());
            let mesh = Mesh::builder().join(&invites[0]).start().await.unwrap();
            for invite in &invites[..known] {
                mesh.connect(invite).await.unwrap();
            }
            let begun = rt::now();
            let answer = how(mesh.call("work", &())).await;
            *said.lock().unwrap() = Some((answer, rt::now().since(begun)));
            rt::sleep(HOUR).await;
        })
    });
    world.run_for(Duration::from_secs(1)).unwrap();
    if cut {
        // From all: others would pass on what the two have for each other.
        world.partition(&hosts[..1], &[client, hosts[1]], true);
    }
    world.run_for(Duration::from_secs(60)).unwrap();
    let (answer, time) = outcome.lock().unwrap().take().expect("an outcome");
    (answer, time, [&begun, &ended].map(|count| count.load(Relaxed)))
}

#[cfg_attr(not(feature = "planted"), test)]
fn the_first_answer_counts_and_the_other_handler_ends() {
    let (answer, time, handlers) = call_two(true, (false, 2), |call| call.hedge_after(MS * 100));
    assert_eq!((answer, handlers), (Ok(1), [2, 1]));
    assert!((MS * 100..MS * 500).contains(&time), "{time:?}");
    // A service that is not repeatable runs it once, whatever the caller wishes.
    let (_, _, handlers) = call_two(false, (false, 2), |call| call.hedge_after(MS * 100));
    assert_eq!(handlers, [1, 0]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn who_is_silent_is_known_before_the_time_is_over() {
    let (answer, time, _) = call_two(true, (true, 2), Call::repeatable);
    assert_eq!(answer, Ok(1));
    assert!((SILENCE..SILENCE * 2).contains(&time), "{time:?}");
    // Also if the other one is not connected yet.
    let patient = |call: Call<usize>| call.repeatable().within(Duration::from_secs(50));
    let (answer, time, _) = call_two(true, (true, 1), patient);
    assert_eq!(answer, Ok(1));
    assert!((SILENCE..SILENCE * 2).contains(&time), "{time:?}");
    let (answer, time, _) = call_two(false, (true, 2), |call| call);
    assert_eq!(answer.unwrap_err().ran(), Ran::Maybe);
    assert!(time < BUDGET - MS * 1_000, "{time:?}");
}

/// A server crashes, or its handlers hang. Another one serves the same, to which the caller was never connected. How long nobody answered.
fn outage(crashes: bool) -> Option<Duration> {
    let mut world = net_sim::World::new(net_sim::Sim::new(8).config());
    let (invites, mut servers) = (Arc::new(Mutex::new(Vec::<Invite>::new())), Vec::new());
    let hangs = Arc::new(AtomicBool::new(false));
    for n in 0..2u32 {
        let (invites, hangs) = (invites.clone(), hangs.clone());
        servers.push(world.spawn_task(move |runtime| {
            rt::enter(runtime, async move {
                let first = invites.lock().unwrap().first().cloned();
                let builder = Mesh::builder();
                let builder = if let Some(first) = &first { builder.join(first) } else { builder };
                let mesh = builder.start().await.unwrap();
                let who = move |_, (): ()| {
                    let hangs = n == 0 && hangs.load(Relaxed);
                    async move {
                        if hangs {
                            std::future::pending::<()>().await;
                        }
                        Ok(n)
                    }
                };
                let _on = mesh.serve("who", who).await.unwrap();
                invites.lock().unwrap().push(mesh.invite());
                std::future::pending::<()>().await;
            })
        }));
        world.run_for(Duration::from_secs(1)).unwrap();
    }
    let took = Arc::new(Mutex::new(None));
    let said = took.clone();
    world.spawn_task(move |runtime| {
        rt::enter(runtime, async move {
            let first = invites.lock().unwrap().remove(0);
            let mesh = Mesh::builder().join(&first).start().await.unwrap();
            mesh.connect(&first).await.unwrap();
            let mut last = None;
            while said.lock().unwrap().is_none() {
                match mesh.call::<u32>("who", &()).await {
                    Ok(0) => last = Some(rt::now()),
                    Ok(_) => *said.lock().unwrap() = last.map(|last| rt::now().since(last)),
                    Err(_) => {}
                }
                rt::sleep(MS * 100).await;
            }
            std::future::pending::<()>().await;
        })
    });
    world.run_for(Duration::from_secs(5)).unwrap();
    assert_eq!(*took.lock().unwrap(), None, "only the first one is connected");
    if crashes {
        world.crash_host(servers[0]);
    }
    hangs.store(true, Relaxed);
    world.run_for(Duration::from_secs(60)).unwrap();
    *took.lock().unwrap()
}

/// The first one stays connected, for half a minute or for good.
#[cfg_attr(not(feature = "planted"), test)]
fn whoever_is_left_answers_soon_after_a_server_failed() {
    for crashes in [true, false] {
        let outage = outage(crashes).expect("the other one answers");
        assert!(outage < MS * 12_000, "nobody answered for {outage:?}");
    }
}
