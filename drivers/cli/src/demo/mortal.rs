//! A node that can be lost as in a crash: it has a runtime of its own, and that is dropped.

use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::failure::{Failure, Result};

/// What a process is to a program: all tasks, sockets and files of a node end with it.
pub struct Mortal {
    /// The runtime runs for as long as this is there.
    alive: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Mortal {
    /// Starts a node, and what runs on it. Keep what comes of it until after the crash: a node whose handles are dropped says goodbye.
    pub async fn start<T: Send + 'static>(
        node: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<(Self, T)> {
        // With one thread, no task runs any more once the first one is dropped: none can tell others of it.
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let started = runtime.spawn(node);
        let (alive, dead) = oneshot::channel();
        let thread = spawn_blocking(move || _ = runtime.block_on(dead));
        Ok((Self { alive, thread }, started.await.map_err(Failure::failed)??))
    }

    /// Ends each task where it waits. `Ok`: the node's socket is closed, and its directory is free.
    pub async fn crash(self) -> Result<()> {
        drop(self.alive);
        self.thread.await.map_err(Failure::failed)
    }
}
