//! Owners of a daemon that do not run it, or have forgotten it; and what a large state costs when it goes from one to the next.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, Event, Host, Hosted, Progress, Spawning};
use net_sdk::{Identity, Mesh, rt};
use net_sim::keyed::mix;
use net_sim::{Failure, LinkConfig, Sim, World, WorldConfig, check, ensure};
use serde::{Deserialize, Serialize};

use crate::common::script::{joined, node, on, start};
use crate::common::secs;

/// Adds what it is called with, and answers the sum.
#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl Daemon for Sum {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += event.json::<u64>().unwrap_or(0);
        cx.answer(&self.0);
    }
}

fn durable(mesh: &Mesh) -> Spawning<Sum> {
    mesh.host::<Sum>("sum").serves().durable()
}

#[test]
fn a_force_reaches_an_owner_that_has_the_daemon_only_on_its_disk() {
    check("a_force_reaches_an_owner_that_has_the_daemon_only_on_its_disk", 1, |s: Sim| {
        let world = &mut s.world();
        let (here, a) = node(world, Mesh::builder().dir("node"))?;
        let (there, b) = joined(world, Mesh::builder().dir("node"), &a)?;
        let (hosting, spawning, to) = (b.hosts::<Sum>(), durable(&a), b.id());
        let host = on(world, there, "a host", async move { hosting.await.unwrap() })?;
        let daemon = on(world, here, "it is spawned", async move {
            let daemon = spawning.spawn_on(to).await.unwrap();
            assert_eq!(daemon.call::<u64>(&100).await, Ok(100));
            daemon
        })?;
        on(world, there, "it ends there", async move { drop(host) })?;
        world.run_for(secs(1))?;
        let (spawning, same) = (durable(&a), daemon.clone());
        let sum = on(world, here, "it is forced", async move { spawning.force(&same).await.unwrap() })?;
        world.run_for(secs(10))?;

        // So nobody can show the force to a copy that begins.
        world.partition(&[here], &[there], true);
        let hosting = b.hosts::<Sum>();
        let host = on(world, there, "a host again", async move { hosting.await.unwrap() })?;
        ensure(world, host.daemons().is_empty(), || "a second copy runs".into())?;
        world.partition(&[here], &[there], false);
        let answer = on(world, here, "it moves there again", async move {
            sum.move_to(to).await.unwrap();
            daemon.call::<u64>(&1).await
        })?;
        ensure(world, answer == Ok(1) && host.daemons().len() == 1, || format!("{answer:?}"))
    });
}

#[test]
fn a_daemon_that_has_come_back_and_ended_is_spawned_elsewhere_again() {
    check("a_daemon_that_has_come_back_and_ended_is_spawned_elsewhere_again", 1, |s: Sim| {
        let world = &mut s.world();
        let (here, a) = node(world, Mesh::builder().dir("node"))?;
        let (there, b) = joined(world, Mesh::builder().dir("node"), &a)?;
        let (hosting, mesh, to) = (b.hosts::<Sum>(), a.clone(), b.id());
        let host = on(world, there, "a host", async move { hosting.await.unwrap() })?;
        let answer = on(world, here, "there, back, and there", async move {
            let home = mesh.hosts::<Sum>().await.unwrap();
            let daemon = durable(&mesh).spawn_on(to).await.unwrap();
            assert_eq!(daemon.call::<u64>(&7).await, Ok(7));
            daemon.move_to(mesh.id()).await.unwrap();
            let running = durable(&mesh).spawn_on(to).await.unwrap();
            assert_eq!(running.host().await, Ok(mesh.id()), "one that runs is left where it is");
            daemon.stop().await.unwrap();
            drop(home);
            durable(&mesh).spawn_on(to).await.unwrap().call::<u64>(&1).await
        })?;
        ensure(world, answer == Ok(8) && host.daemons().len() == 1, || format!("{answer:?}"))
    });
}

/// Its source would force it back, and it would run twice.
#[test]
fn a_daemon_is_not_lost_if_its_target_passed_it_on_before_it_forgot() {
    check("a_daemon_is_not_lost_if_its_target_passed_it_on_before_it_forgot", 1, |s: Sim| {
        let world = &mut s.world();
        let (source, a) = node(world, Mesh::builder())?;
        let (last, c) = joined(world, Mesh::builder(), &a)?;
        let hosting = c.hosts::<Sum>();
        let host = on(world, last, "a host", async move { hosting.await.unwrap() })?;
        let (target, to) = (world.host(), Identity::from_seed(&[2; 32]).id());
        let start = |world: &mut World| {
            let (invite, next) = (c.invite(), c.id());
            let passes_on = async move {
                let mesh = Mesh::builder().seed([2; 32]).dir("node").join(&invite).start().await.unwrap();
                let host = mesh.hosts::<Sum>().await.unwrap();
                host.arrival().await.move_to(next).await.unwrap();
                pending::<()>().await;
            };
            world.start_task(target, |runtime| rt::enter(runtime, passes_on));
        };
        start(world);
        world.run_for(secs(10))?;

        let (spawning, seen) = (a.host::<Sum>("sum"), Arc::new(Mutex::new((false, None))));
        let notes = seen.clone();
        let moves = async move {
            let sum = spawning.spawn().await.unwrap();
            let mut moving = sum.move_to(to);
            while let Some(progress) = moving.next().await {
                notes.lock().unwrap().0 |= progress == Progress::Cutover;
            }
            let outcome = moving.await;
            notes.lock().unwrap().1 = Some(outcome);
        };
        world.start_task(source, |runtime| rt::enter(runtime, moves));
        // In steps that are shorter than the way to the target.
        let until = world.now() + secs(10);
        while !seen.lock().unwrap().0 && world.now() < until {
            world.run_for(Duration::from_millis(1))?;
        }
        let deafen = |world: &mut World, cut: bool| {
            for from in [target, last] {
                world.link(from, source).config.cut = cut;
            }
        };
        deafen(world, true);
        world.eventually(secs(60), "it is passed on", |_| host.daemons().len() == 1)?;
        world.crash_host(target);
        world.run_for(Duration::from_millis(100))?;
        let outcome = || seen.lock().unwrap().1.clone();
        ensure(world, outcome().is_none(), || "the source has heard that it runs".into())?;
        deafen(world, false);
        start(world);
        world.eventually(secs(120), "the move is over", |_| outcome().is_some())?;
        ensure(world, outcome() == Some(Ok(())), || format!("{:?}", outcome()))
    });
}

/// Publishes what it is called with.
#[derive(Default, Serialize, Deserialize)]
struct Echo;

impl Daemon for Echo {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        cx.emit("said", &event.json::<u64>().unwrap_or(0));
        cx.answer(&());
    }
}

/// The host of [`Echo`] loses its power, and begins again with a clock that is so many hours ahead.
fn restart(world: &mut World, place: u32, first: &Mesh, hours: i64) -> Result<(Mesh, Host), Failure> {
    world.crash_host(place);
    world.set_wall(place, hours * 3_600_000_000_000);
    let mesh = start(world, place, Mesh::builder().seed([2; 32]).dir("node").join(&first.invite()))?;
    let hosting = mesh.hosts::<Echo>();
    let host = on(world, place, "a host", async move { hosting.await.unwrap() })?;
    world.run_for(secs(10))?;
    Ok((mesh, host))
}

/// What a new subscriber gets of this publisher.
fn said(world: &mut World, place: u32, reader: &Mesh, by: &Mesh) -> Result<Vec<u64>, Failure> {
    let (subscribing, by) = (reader.subscribe("said").after(Cursor::default()), by.id());
    on(world, place, "it is read", async move {
        let (mut said, mut all) = (subscribing.await.unwrap(), Vec::new());
        while let Ok(Some(item)) = rt::timeout(secs(10), said.next()).await {
            match item {
                Item::Event(event) if event.publisher == by => all.push(event.json().unwrap()),
                _ => {}
            }
        }
        all
    })
}

/// To the host, a clock that is ahead is the same as having been off for so long.
#[test]
fn what_a_daemon_said_before_it_left_can_be_read_for_ten_minutes_whatever_the_clock_says() {
    check::once_each("what_a_daemon_said_before_it_left_can_be_read_for_ten_minutes", 1, |s: Sim| {
        let world = &mut World::new(WorldConfig { right_clocks: true, ..s.config() });
        let (here, a) = node(world, Mesh::builder().dir("node"))?;
        let hosting = a.hosts::<Echo>();
        let _home = on(world, here, "a host", async move { hosting.await.unwrap() })?;
        let there = world.spawn_task(|_| pending());
        let visit = |world: &mut World, to: &Mesh, says: u64| {
            let (echo, to, home) =
                (a.host::<Echo>("echo").publishes("said").serves().durable(), to.id(), a.id());
            on(world, here, "there and back", async move {
                let echo = echo.spawn_on(to).await.unwrap();
                echo.call::<()>(&says).await.unwrap();
                echo.move_to(home).await.unwrap();
                echo.stop().await.unwrap();
            })
        };
        let expect = |world: &mut World, hours, wanted: &[u64]| {
            let (b, host) = restart(world, there, &a, hours)?;
            let said = said(world, here, &a, &b)?;
            ensure(world, said == wanted, || format!("{said:?}, not {wanted:?}, at {hours} hours"))?;
            Ok::<_, Failure>((b, host))
        };
        let (b, _host) = expect(world, 0, &[])?;
        visit(world, &b, 7)?;
        let _first = expect(world, 1, &[7])?;
        let _second = expect(world, 2, &[7])?;
        world.run_for(secs(600))?;
        // These minutes are over for good, but that says nothing of its next stay.
        let (b, _host) = expect(world, 0, &[])?;
        visit(world, &b, 8)?;
        let (b, _host) = expect(world, 3, &[7, 8])?;
        let namesake = b.host::<Echo>("echo").durable();
        let _namesake =
            on(world, there, "its name is taken", async move { namesake.spawn().await.unwrap() })?;
        expect(world, 0, &[]).map(drop)
    });
}

/// Its first event fills it almost to the limit, and each one changes a letter in its middle.
#[derive(Default, Serialize, Deserialize)]
struct Large {
    events: u64,
    letters: String,
}

impl Daemon for Large {
    fn handle(&mut self, cx: &mut Cx, _: Event) {
        if self.letters.is_empty() {
            let words = (0..(8 << 20) - 128).map(|n: u64| mix(n + 1) & 0x7f7f_7f7f_7f7f_7f7f);
            self.letters = String::from_utf8(words.flat_map(u64::to_le_bytes).collect()).expect("ASCII");
        }
        self.events += 1;
        let at = (32 << 20) + self.events as usize;
        self.letters.replace_range(at..=at, "x");
        cx.answer(&self.events);
    }
}

#[test]
#[ignore = "it sends 64 MiB: run it in a release build"]
fn the_pause_of_the_largest_state_costs_only_what_changed() {
    check::once_each("the_pause_of_the_largest_state_costs_only_what_changed", 1, |s: Sim| {
        // All of it takes more than 5 s at this rate.
        let link = LinkConfig { rate: Some(100_000_000), ..LinkConfig::default() };
        let world = &mut World::new(s.config().link(link));
        let (here, a) = node(world, Mesh::builder())?;
        let (there, b) = joined(world, Mesh::builder(), &a)?;
        let (hosting, mesh, to) = (b.hosts::<Large>(), a.clone(), b.id());
        let _host = on(world, there, "a host", async move { hosting.await.unwrap() })?;
        on(world, here, "it moves", async move {
            let large = mesh.host::<Large>("large").serves().spawn().await.unwrap();
            let daemon = mesh.daemon(large.id());
            assert_eq!(daemon.call::<u64>(&()).await, Ok(1));
            let (mut moving, begin) = (large.move_to(to), rt::now());
            let (mut teller, mut so_far, mut frozen) = (None, 0, None);
            while let Some(progress) = moving.next().await {
                match progress {
                    Progress::Transfer { sent, size } => {
                        so_far = sent;
                        if sent >= size && teller.is_none() {
                            teller = Some(rt::spawn(tell_until_it_is_gone(large.clone())));
                        }
                    }
                    Progress::Replay => frozen = Some((rt::now(), so_far)),
                    _ => {}
                }
            }
            moving.await.unwrap();
            let (at, before) = frozen.unwrap();
            let (copy, pause, bytes) = (at.since(begin), rt::now().since(at), so_far - before);
            assert!(before > 63 << 20 && (1..3 << 20).contains(&bytes), "{before} bytes, then {bytes}");
            assert!(copy > secs(5) && pause < Duration::from_millis(400), "{copy:?}, then {pause:?}");
            let told = teller.unwrap().await.unwrap();
            assert_eq!(daemon.call::<u64>(&()).await, Ok(told + 2));
        })
    });
}

/// Answers how often.
async fn tell_until_it_is_gone(daemon: Hosted) -> u64 {
    let mut told = 0;
    while daemon.tell(&()).await.is_ok() {
        told += 1;
        rt::sleep(Duration::from_millis(10)).await;
    }
    told
}
