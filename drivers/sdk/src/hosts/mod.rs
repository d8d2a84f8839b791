//! What the daemons of a node share: their names, and the log that has their images.

mod store;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use async_channel::Receiver;

use crate::log::LogError;

pub(crate) use store::Store;

/// The log's folder in the directory of the node.
const FOLDER: &str = "net-daemons";

/// A daemon, as others see it.
#[derive(Clone, Debug)]
pub(crate) struct Tenant {
    /// Closed when nobody wants it any more,
    pub(crate) wanted: Receiver<()>,
    /// and when it is gone.
    pub(crate) running: Receiver<()>,
}

/// All daemons of a node.
#[derive(Debug)]
pub(crate) struct Hosts {
    /// The node's directory, if it has one.
    dir: Option<PathBuf>,
    tenants: Mutex<BTreeMap<String, Tenant>>,
    /// Open from the first durable daemon on.
    store: async_lock::Mutex<Option<Arc<Store>>>,
    is_closed: AtomicBool,
    /// Threads that hang in the code of daemons.
    pub(crate) hanging: Arc<AtomicUsize>,
}

impl Hosts {
    pub(crate) fn new(dir: Option<PathBuf>) -> Self {
        Self {
            dir,
            tenants: Mutex::default(),
            store: async_lock::Mutex::new(None),
            is_closed: AtomicBool::new(false),
            hanging: Arc::default(),
        }
    }

    /// The node's directory, if it has one.
    pub(crate) fn dir(&self) -> Option<&Path> {
        self.dir.as_deref()
    }

    /// Notes who has this name from now on. There is one at a time: `Err` is who has it already.
    pub(crate) fn enter(&self, name: &str, tenant: &Tenant) -> Result<(), Tenant> {
        let mut tenants = self.tenants.lock().unwrap_or_else(PoisonError::into_inner);
        tenants.retain(|_, tenant| !tenant.running.is_closed());
        if let Some(earlier) = tenants.get(name) {
            return Err(earlier.clone());
        }
        tenants.insert(name.into(), tenant.clone());
        Ok(())
    }

    /// The log that has the images; `None`: the node has no directory.
    pub(crate) async fn store(&self) -> Result<Option<Arc<Store>>, LogError> {
        let Some(dir) = &self.dir else { return Ok(None) };
        let mut store = self.store.lock().await;
        if self.is_closed.load(Ordering::Acquire) {
            return Err(LogError::Closed);
        }
        if store.is_none() {
            *store = Some(Arc::new(Store::open(&dir.join(FOLDER)).await?));
        }
        Ok(store.clone())
    }

    /// The node has ended: no daemon goes on, and the directory is free when this returns.
    pub(crate) async fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        for tenant in self.tenants.lock().unwrap_or_else(PoisonError::into_inner).values() {
            tenant.wanted.close();
        }
        if let Some(store) = self.store.lock().await.take() {
            store.close().await;
        }
    }
}
