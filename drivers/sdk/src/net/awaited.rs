//! An engine that did not answer when its bus was built.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::{FutureExt, Shared};
use net_proto::bus::{Position, Shard};
use net_shell::bus::adapter::{Adapter, AdapterCaps, AdapterError, BoxFut, Extent, Link, Page, Setup};

type Attempt = Shared<BoxFut<'static, Result<(), AdapterError>>>;

/// Starts its adapter as soon as that is possible: whoever needs it tries, and all who need it meanwhile wait for the same attempt,
/// whoever of them goes on. The pauses are those of links and readers.
pub(super) struct Awaited {
    adapter: Arc<dyn Adapter>,
    setup: Setup,
    /// The last one.
    attempt: Mutex<Option<Attempt>>,
}

/// Whether an adapter may start later that failed so: its engine, or who keeps the events, is away.
pub(super) const fn may_come(why: &AdapterError) -> bool {
    use AdapterError::{Connection, Full, Gone, Timeout};
    matches!(why, Connection(_) | Timeout(_) | Full(_) | Gone(_))
}

impl Awaited {
    pub(super) const fn new(adapter: Arc<dyn Adapter>, setup: Setup) -> Self {
        Self { adapter, setup, attempt: Mutex::new(None) }
    }

    async fn started(&self) -> Result<&dyn Adapter, AdapterError> {
        let attempt = {
            let attempt = &mut *self.attempt.lock().unwrap_or_else(PoisonError::into_inner);
            if attempt.as_ref().and_then(Shared::peek).is_some_and(Result::is_err) {
                *attempt = None;
            }
            attempt.get_or_insert_with(|| start(self.adapter.clone(), self.setup.clone()).shared()).clone()
        };
        attempt.await?;
        Ok(&*self.adapter)
    }
}

fn start(adapter: Arc<dyn Adapter>, setup: Setup) -> BoxFut<'static, Result<(), AdapterError>> {
    Box::pin(async move {
        adapter.start(&setup).await.map_err(AdapterError::for_now)?;
        let (takes, max_event) = (adapter.caps().max_event, setup.max_event);
        if takes < max_event {
            tracing::warn!(
                takes,
                max_event,
                "the engine takes shorter events than this bus: lower `max_event`"
            );
        }
        Ok(())
    })
}

impl Adapter for Awaited {
    fn name(&self) -> &'static str {
        self.adapter.name()
    }

    fn caps(&self) -> AdapterCaps {
        self.adapter.caps()
    }

    fn start<'a>(&'a self, _: &'a Setup) -> BoxFut<'a, Result<(), AdapterError>> {
        Box::pin(async { self.started().await.map(drop) })
    }

    fn open(&self, shard: Shard) -> BoxFut<'_, Result<Box<dyn Link>, AdapterError>> {
        Box::pin(async move { self.started().await?.open(shard).await })
    }

    fn read<'a>(
        &'a self,
        from: &'a [(Shard, Option<Position>)],
        limit: usize,
        wait: Duration,
    ) -> BoxFut<'a, Result<Vec<Page>, AdapterError>> {
        Box::pin(async move { self.started().await?.read(from, limit, wait).await })
    }

    fn tail<'a>(&'a self, shards: &'a [Shard]) -> BoxFut<'a, Result<Vec<(Shard, Position)>, AdapterError>> {
        Box::pin(async move { self.started().await?.tail(shards).await })
    }

    fn written<'a>(
        &'a self,
        shards: &'a [Shard],
    ) -> BoxFut<'a, Result<Vec<(Shard, Position)>, AdapterError>> {
        Box::pin(async move { self.started().await?.written(shards).await })
    }

    fn shards(&self) -> BoxFut<'_, Result<Vec<Shard>, AdapterError>> {
        Box::pin(async { self.started().await?.shards().await })
    }

    fn extents<'a>(&'a self, shards: &'a [Shard]) -> BoxFut<'a, Result<Vec<Extent>, AdapterError>> {
        Box::pin(async move { self.started().await?.extents(shards).await })
    }

    fn health(&self) -> BoxFut<'_, Result<(), AdapterError>> {
        Box::pin(async { self.started().await?.health().await })
    }

    fn shutdown(&self) -> BoxFut<'_, Result<(), AdapterError>> {
        self.adapter.shutdown()
    }
}
