//! Calls with long bodies, on lines that are long or slow.
// Where bugs are planted, only `exhaust_planted` calls tests.
#![cfg_attr(feature = "planted", allow(dead_code))]

use net_proto::time::Duration;

use crate::calls::MS;

const ROUND: Duration = Duration::from_millis(100);

/// How long calls of so many bytes take, one after the other, over a path with that round trip.
fn over_a_long_path(lens: Vec<usize>) -> Vec<Duration> {
    use net_sdk::{Mesh, rt};
    use std::sync::{Arc, Mutex};
    let mut world = net_sim::World::new(net_sim::Sim::new(1).config());
    let (invite, took) = (Arc::new(Mutex::new(None)), Arc::new(Mutex::new(Vec::new())));
    let (put, times) = (invite.clone(), took.clone());
    let server = world.spawn_task(|runtime| {
        rt::enter(runtime, async move {
            let mesh = Mesh::builder().start().await.unwrap();
            let _on =
                mesh.serve_bytes("len", async |_, body| Ok(body.len().to_string().into())).await.unwrap();
            *put.lock().unwrap() = Some(mesh.invite());
            rt::sleep(Duration::from_secs(3_600)).await;
        })
    });
    world.run_for(Duration::from_secs(1)).unwrap();
    let invite = invite.lock().unwrap().take().unwrap();
    let client = world.spawn_task(|runtime| {
        rt::enter(runtime, async move {
            let mesh = Mesh::builder().join(&invite).start().await.unwrap();
            let peer = mesh.connect(&invite).await.unwrap();
            for len in lens {
                let begun = rt::now();
                peer.call_bytes("len", vec![0; len]).await.unwrap();
                times.lock().unwrap().push(rt::now().since(begun));
            }
        })
    });
    for (a, b) in [(server, client), (client, server)] {
        world.link(a, b).config.delay = ROUND / 2;
    }
    world.run_for(Duration::from_secs(100)).unwrap();
    took.lock().unwrap().clone()
}

/// Credit does not grow anew with each long call: who collects it knows how much will come.
#[cfg_attr(not(feature = "planted"), test)]
fn a_long_call_over_a_long_path_is_held_up_by_the_path_alone() {
    let took = over_a_long_path(vec![1 << 20; 12]);
    assert_eq!(took.len(), 12);
    // The head goes there, credit comes back, then the body goes and the answer comes. The first call finds the path cold.
    let late = took[1..].iter().filter(|took| **took > ROUND * 4).count();
    assert_eq!(late, 0, "of 1 MiB each: {took:?}");
}

/// As in a move: the whole state, then what has changed while the daemon pauses.
#[cfg_attr(not(feature = "planted"), test)]
fn a_change_that_follows_a_long_call_does_not_wait_for_credit() {
    let took = over_a_long_path(vec![1 << 20, 30_000]);
    assert!(took[1] < ROUND * 3 / 2, "{took:?}");
}

/// Who gives up on a slow line, and asks for less, has the line for that.
#[cfg_attr(not(feature = "planted"), test)]
fn long_calls_that_are_given_up_leave_the_line() {
    use net_sdk::{Mesh, rt};
    use std::sync::{Arc, Mutex};
    let mut world = net_sim::World::new(net_sim::Sim::new(1).config());
    let (invite, took) = (Arc::new(Mutex::new(None)), Arc::new(Mutex::new(Vec::new())));
    let (put, times) = (invite.clone(), took.clone());
    let server = world.spawn_task(|runtime| {
        rt::enter(runtime, async move {
            let mesh = Mesh::builder().start().await.unwrap();
            // As many bytes as were sent, and as were asked for.
            let len = mesh.serve_bytes("len", async |_, body| Ok(body.len().to_string().into()));
            let _len = len.await.unwrap();
            let _page = mesh.serve("page", async |_, len: usize| Ok("x".repeat(len))).await.unwrap();
            *put.lock().unwrap() = Some(mesh.invite());
            rt::sleep(Duration::from_secs(3_600)).await;
        })
    });
    world.run_for(Duration::from_secs(1)).unwrap();
    let invite = invite.lock().unwrap().take().unwrap();
    let client = world.spawn_task(|runtime| {
        rt::enter(runtime, async move {
            let mesh = Mesh::builder().join(&invite).start().await.unwrap();
            let peer = mesh.connect(&invite).await.unwrap();
            for _ in 0..8 {
                let call = peer.call_bytes("len", vec![0; 1_000_000]).within(MS * 1_000);
                assert!(call.await.is_err());
            }
            let begun = rt::now();
            peer.call_bytes("len", vec![0; 100_000]).within(MS * 60_000).await.unwrap();
            times.lock().unwrap().push(rt::now().since(begun));
            for _ in 0..8 {
                let call = peer.call::<String>("page", &1_000_000).within(MS * 1_000);
                assert!(call.await.is_err());
            }
            let begun = rt::now();
            peer.call::<String>("page", &100_000).within(MS * 60_000).await.unwrap();
            times.lock().unwrap().push(rt::now().since(begun));
        })
    });
    for (a, b) in [(server, client), (client, server)] {
        (world.link(a, b).config.rate, world.link(a, b).config.queue) = (Some(1_000_000), 50_000);
    }
    world.run_for(Duration::from_secs(200)).unwrap();
    let took = took.lock().unwrap();
    // 100 kB take 0.8 s.
    assert!(took.len() == 2 && took.iter().all(|took| *took < MS * 3_000), "{took:?}");
}
