//! What the daemons of a node share: the log that has their images and titles, and the threads of each kind.

mod crew;
mod store;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::log::LogError;

pub(crate) use crew::{Crews, Undone};
pub(crate) use store::{Blob, Store};

/// The log's folder in the directory of the node.
const FOLDER: &str = "net-daemons";

/// All daemons of a node.
#[derive(Debug)]
pub(crate) struct Hosts {
    /// The node's directory, if it has one.
    dir: Option<PathBuf>,
    /// Open from the first durable daemon on.
    store: async_lock::Mutex<Option<Arc<Store>>>,
    is_closed: AtomicBool,
    /// By their kind.
    crews: Mutex<BTreeMap<&'static str, Arc<Crews>>>,
}

impl Hosts {
    pub(crate) fn new(dir: Option<PathBuf>) -> Self {
        Self {
            dir,
            store: async_lock::Mutex::new(None),
            is_closed: AtomicBool::new(false),
            crews: Mutex::default(),
        }
    }

    /// The threads of this kind of daemons. Who asks first says how many there are.
    pub(crate) fn crews(&self, kind: &'static str, threads: usize) -> Arc<Crews> {
        let mut crews = self.crews.lock().unwrap_or_else(PoisonError::into_inner);
        crews.entry(kind).or_insert_with(|| Arc::new(Crews::new(threads))).clone()
    }

    /// Whether this kind is refused, as too many of its threads hang.
    pub(crate) fn hangs(&self, kind: &str) -> bool {
        self.crews.lock().unwrap_or_else(PoisonError::into_inner).get(kind).is_some_and(|it| it.hangs())
    }

    /// The node's directory, if it has one.
    pub(crate) fn dir(&self) -> Option<&Path> {
        self.dir.as_deref()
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

    /// The same if it is open.
    pub(crate) async fn open_store(&self) -> Option<Arc<Store>> {
        self.store.lock().await.clone()
    }

    /// The node has ended: the directory is free when this returns.
    pub(crate) async fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        if let Some(store) = self.store.lock().await.take() {
            store.close().await;
        }
    }
}
