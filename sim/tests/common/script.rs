//! Tests that are told step by step: each step runs on one machine, while the world goes on.

use std::sync::{Arc, Mutex};

use net_sdk::{Mesh, MeshBuilder, rt};
use net_sim::{Failure, World};

use super::secs;

/// Runs a step on a machine, for five minutes at most.
pub fn on<T: Send + 'static>(
    world: &mut World,
    host: u32,
    what: &str,
    step: impl Future<Output = T> + Send + 'static,
) -> Result<T, Failure> {
    let done = Arc::<Mutex<Option<T>>>::default();
    let tells = done.clone();
    world.start_task(host, move |runtime| {
        rt::enter(runtime, async move {
            let result = step.await;
            *tells.lock().unwrap() = Some(result);
        })
    });
    world.eventually(secs(300), what, |_| done.lock().unwrap().is_some())?;
    Ok(done.lock().unwrap().take().expect("it is done"))
}

/// A new machine with a node.
pub fn node(world: &mut World, builder: MeshBuilder) -> Result<(u32, Mesh), Failure> {
    let host = world.spawn_task(|_| std::future::pending());
    Ok((host, start(world, host, builder)?))
}

/// The same with one that joins this node, and is known there: before that, a dial from there by its id may fail at once.
pub fn joined(world: &mut World, builder: MeshBuilder, first: &Mesh) -> Result<(u32, Mesh), Failure> {
    let (host, mesh) = node(world, builder.join(&first.invite()))?;
    world.eventually(secs(10), "a node has joined", |_| first.nodes().contains(&mesh.id()))?;
    Ok((host, mesh))
}

/// Starts a node on a machine.
pub fn start(world: &mut World, host: u32, builder: MeshBuilder) -> Result<Mesh, Failure> {
    on(world, host, "a node starts", async { builder.start().await.expect("it starts") })
}
