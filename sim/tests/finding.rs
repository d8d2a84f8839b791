//! How a call finds its server while nodes start and die. The whole SDK in virtual time.

use net_proto::time::Duration;
use net_sdk::{Call, Mesh, rt};
use net_sim::{Failure, Sim, World, check, ensure};

use crate::common::secs;
use crate::mesh::{Nodes, Outcome, answered, serve};

const NOW: Duration = Duration::ZERO;

/// Makes a call on a machine.
fn make(world: &mut World, place: u32, call: Call<usize>) -> Outcome {
    let outcome = Outcome::default();
    let set = outcome.clone();
    world.start_task(place, |runtime| {
        rt::enter(runtime, async move {
            let got = call.await;
            *set.lock().unwrap() = Some(got);
        })
    });
    outcome
}

fn length(mesh: &Mesh) -> Call<usize> {
    mesh.call("length", &"four")
}

/// Four nodes that know of each other. The second one is connected to these.
fn four(s: &Sim, peers: &[usize]) -> Result<(World, Nodes, Vec<u32>), Failure> {
    let (mut world, nodes) = (World::new(s.config()), Nodes::default());
    let places: Vec<_> = (0..4).map(|n| nodes.start(&mut world, (n > 0).then_some(0))).collect();
    for peer in peers {
        let (mesh, ticket) = (nodes.get(1), nodes.get(*peer).ticket());
        world.start_task(places[1], |runtime| {
            rt::enter(runtime, async move { _ = mesh.connect(ticket).await })
        });
    }
    world.run_for(secs(10))?;
    ensure(&world, nodes.get(1).peers().len() >= peers.len(), || "not connected".into())?;
    Ok((world, nodes, places))
}

/// A client of the caller died a moment ago, and nobody knows yet.
#[test]
fn a_call_is_not_sent_to_a_dead_peer_that_never_served_it() {
    check("a_call_is_not_sent_to_a_dead_peer_that_never_served_it", 2, |s: Sim| {
        let (mut world, nodes, places) = four(&s, &[3])?;
        serve(&mut world, places[2], nodes.get(2), NOW);
        world.run_for(secs(3))?;
        world.crash_host(places[3]);
        let got = make(&mut world, places[1], length(&nodes.get(1)));
        answered(&mut world, secs(11), &got)
    });
}

#[test]
fn a_key_does_not_lead_to_a_dead_peer_that_never_served_it() {
    check("a_key_does_not_lead_to_a_dead_peer_that_never_served_it", 2, |s: Sim| {
        let (mut world, nodes, places) = four(&s, &[2, 3])?;
        serve(&mut world, places[2], nodes.get(2), NOW);
        let all_keys = |world: &mut World| {
            (0..16).try_for_each(|key| {
                let got = make(world, places[1], length(&nodes.get(1)).key([key]));
                answered(world, secs(11), &got)
            })
        };
        world.run_for(secs(3))?;
        all_keys(&mut world)?;
        world.run_for(secs(5))?;
        world.crash_host(places[3]);
        all_keys(&mut world)
    });
}

/// It is connected for half a minute.
#[test]
fn a_call_is_not_sent_to_a_server_that_the_mesh_has_lost() {
    check("a_call_is_not_sent_to_a_server_that_the_mesh_has_lost", 2, |s: Sim| {
        let (mut world, nodes, places) = four(&s, &[3])?;
        for server in [3, 2] {
            serve(&mut world, places[server], nodes.get(server), NOW);
            world.run_for(secs(3))?;
            let got = make(&mut world, places[1], length(&nodes.get(1)));
            answered(&mut world, secs(1), &got)?;
        }
        world.crash_host(places[3]);
        world.run_for(secs(12))?;
        let got = make(&mut world, places[1], length(&nodes.get(1)));
        answered(&mut world, secs(11), &got)
    });
}

/// It takes no part in finding nodes, and the one that does is dead.
#[test]
fn a_peer_that_announces_nothing_is_asked_if_nobody_else_answers() {
    check("a_peer_that_announces_nothing_is_asked_if_nobody_else_answers", 2, |s: Sim| {
        let (mut world, nodes, places) = four(&s, &[])?;
        serve(&mut world, places[2], nodes.get(2), NOW);
        let (place, invite) = (world.host(), nodes.get(1).invite());
        world.start_task(place, |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().join(&invite).discover(false).start().await.unwrap();
                let _on =
                    mesh.serve("length", |_, text: String| async move { Ok(text.len()) }).await.unwrap();
                std::future::pending::<()>().await;
            })
        });
        world.run_for(secs(3))?;
        world.crash_host(places[2]);
        let got = make(&mut world, places[1], length(&nodes.get(1)));
        answered(&mut world, secs(2), &got)
    });
}

/// Both start together, and the server has to read something first.
#[test]
fn a_call_that_waits_reaches_a_server_that_was_asked_too_early() {
    check("a_call_that_waits_reaches_a_server_that_was_asked_too_early", 2, |s: Sim| {
        let (mut world, nodes) = (World::new(s.config()), Nodes::default());
        let places = [None, Some(0)].map(|by| nodes.start(&mut world, by));
        let got = make(&mut world, places[1], length(&nodes.get(1)));
        world.run_for(secs(1) / 2)?;
        serve(&mut world, places[0], nodes.get(0), NOW);
        answered(&mut world, secs(11), &got)
    });
}

/// The network is not there yet when it starts.
#[test]
fn who_took_long_to_join_waits_for_the_first_news() {
    check("who_took_long_to_join_waits_for_the_first_news", 2, |s: Sim| {
        let (mut world, nodes, places) = four(&s, &[])?;
        serve(&mut world, places[2], nodes.get(2), NOW);
        let (place, invite, got) = (world.host(), nodes.get(0).invite(), Outcome::default());
        let set = got.clone();
        world.partition(&[place], &places, true);
        world.start_task(place, |runtime| {
            rt::enter(runtime, async move {
                let mesh = Mesh::builder().join(&invite).start().await.unwrap();
                mesh.connect(&invite).await.unwrap();
                rt::sleep(secs(1) / 1000).await;
                let answer = length(&mesh).await;
                *set.lock().unwrap() = Some(answer);
            })
        });
        world.run_for(secs(4))?;
        world.partition(&[place], &places, false);
        answered(&mut world, secs(15), &got)
    });
}
