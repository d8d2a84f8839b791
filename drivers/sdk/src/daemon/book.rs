//! The log of a standby daemon, as its members read and write it.

use std::sync::Arc;
use std::time::Duration;

use net_proto::bus::Position;
use net_proto::daemon::{Image, Source};
use net_proto::identity::EntityId;
use net_proto::standby::{Chunks, Ledger, Record, Scribe};
use net_shell::runtime::Runtime;

use super::budget::Share;
use super::step::Answer;
use super::{DaemonError, Result};
use crate::fold::{Fold, FoldError, Folded, State};
use crate::log::{Log, LogError, Receipt};
use crate::rt;

/// Between attempts to append while the log has no room.
const AGAIN: Duration = Duration::from_millis(20);
/// Longer states are cut and hashed where that holds nobody up.
const LONG: usize = 64 << 10;

impl Fold for Ledger {
    type Record = Record;
    const NAME: &'static str = "net-standby";
    const VERSION: u8 = 8;

    fn apply(&mut self, position: u64, time: Duration, record: Record) -> Result<(), String> {
        let stamp = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.handle_record(position, stamp, record).map_err(|why| why.to_string())
    }
}

/// The log is closed when the daemon ends here, and not before.
pub(super) fn of_log(why: LogError) -> DaemonError {
    if why == LogError::Closed { DaemonError::Ended } else { why.into() }
}

fn of_fold(name: &str, why: FoldError) -> DaemonError {
    match why {
        FoldError::Log(why) => of_log(why),
        FoldError::Forgotten { .. } => LogError::Unsure.into(),
        FoldError::Version { .. } => {
            let why = "another version of the program wrote its snapshots: use that one".into();
            DaemonError::State { name: name.into(), why }
        }
        why => DaemonError::State { name: name.into(), why: why.to_string() },
    }
}

#[derive(Clone)]
pub(super) struct Book {
    ledger: Folded<Ledger>,
    name: Arc<str>,
    runtime: Arc<dyn Runtime>,
}

impl Book {
    /// Reads this node's copy, which takes no majority.
    pub(super) async fn open(log: &Log, name: &str, runtime: Arc<dyn Runtime>) -> Result<Self> {
        let ledger = log.fold_alone::<Ledger>().await.map_err(|why| of_fold(name, why))?;
        ledger.read().await.map_err(|why| of_fold(name, why))?;
        Ok(Self { ledger, name: name.into(), runtime })
    }

    /// Waits until a majority keeps the records of its log that the ledger needs.
    pub(super) async fn keep_records(&self, log: &Log) -> Result<()> {
        log.keep_for(&self.ledger).await.map_err(|why| of_fold(&self.name, why))
    }

    /// The ledger as far as this member has read the log.
    pub(super) async fn read(&self) -> Result<State<Ledger>> {
        self.ledger.through(0).await.map_err(|why| of_fold(&self.name, why))
    }

    /// The same once it has the record at this position.
    pub(super) async fn through(&self, position: u64) -> Result<State<Ledger>> {
        self.ledger.through(position).await.map_err(|why| of_fold(&self.name, why))
    }

    /// Waits until something is found in the ledger. Dropping the future has no effect.
    pub(super) async fn until<T: Clone + PartialEq + Send + 'static>(
        &self,
        look: impl FnMut(&Ledger) -> Option<T> + Send + 'static,
    ) -> Result<T> {
        let mut watch = self.ledger.watch(look);
        loop {
            if let Some(found) = watch.next().await.map_err(|why| of_fold(&self.name, why))? {
                return Ok(found);
            }
        }
    }

    /// Appends a record, and waits until this member's ledger has had it. `Ok(Some)`: why it does not count.
    pub(super) async fn enter(&self, record: &Record) -> Result<Option<String>> {
        self.outcome(self.submit(record).await?).await
    }

    /// The same for a record that has this share for as long as it is on its way, also if the future is dropped.
    pub(super) async fn enter_with(&self, record: &Record, share: Share) -> Result<Option<String>> {
        let (receipt, book) = (self.submit(record).await?, self.clone());
        let outcome = async move {
            let _share = share;
            book.outcome(receipt).await
        };
        rt::spawn_on(self.runtime.clone(), outcome).await.unwrap_or(Err(DaemonError::Ended))
    }

    async fn outcome(&self, receipt: Receipt) -> Result<Option<String>> {
        let position = receipt.await.map_err(of_log)?;
        match self.ledger.after(position).await {
            Ok(_) => Ok(None),
            Err(FoldError::Skipped { why, .. }) => Ok(Some(why)),
            Err(why) => Err(of_fold(&self.name, why)),
        }
    }

    /// Appends a record as soon as the log has room.
    async fn submit(&self, record: &Record) -> Result<Receipt> {
        loop {
            match self.ledger.append(record) {
                Err(why) if why.is_retryable() => {}
                taken => return taken.map_err(of_log),
            }
            rt::sleep_until(&*self.runtime, self.runtime.now() + AGAIN).await;
        }
    }

    pub(super) async fn close(&self) {
        self.ledger.close().await;
    }
}

/// With which the leader writes. What it does fails with [`DaemonError::Moved`] if the ledger does not take it.
pub(super) struct Pen {
    book: Book,
    scribe: Scribe,
    me: EntityId,
}

impl Pen {
    /// Takes the daemon over. `Ok`: no step of an earlier leader counts any more, and this is the image behind the last one that did; `first`
    /// if none has.
    pub(super) async fn take_over(
        book: &Book,
        me: EntityId,
        term: u64,
        first: &Image,
    ) -> Result<(Self, Image)> {
        let mut pen = Self { book: book.clone(), scribe: Scribe::new(term), me };
        pen.write(&pen.scribe.lead(me)).await?;
        let (image, is_first) = {
            let ledger = book.read().await?;
            (pen.scribe.resume(&ledger, first), ledger.head().is_none())
        };
        // The next leader may not have been given it.
        if is_first && image != Image::default() {
            pen.commit(Arc::new(image.clone()), &[]).await?;
        }
        Ok((pen, image))
    }

    /// `Ok`: a majority has the image on disk, with the answers of its step, and every later leader goes on from it.
    pub(super) async fn commit(
        &mut self,
        image: Arc<Image>,
        answers: &[(u64, Option<Answer>)],
    ) -> Result<()> {
        let chunks = if image.state.len() > LONG {
            rt::blocking(move || Chunks::of(&image)).await.map_err(|rt::Gone| DaemonError::Ended)?
        } else {
            Chunks::of(&image)
        };
        let records = self.scribe.commit(chunks, given(answers));
        let Some((commit, parts)) = records.split_last() else { return Ok(()) };
        for part in parts {
            // The log keeps their order, so the commit tells of all.
            drop(self.book.submit(part).await?);
        }
        self.write(commit).await
    }

    /// Tells whoever takes over next of the sources whose events wait here. The log has that before any later record of this node.
    pub(super) fn put_off(&self, waiting: Vec<(Source, Position)>) {
        // It waits for nothing: a leader whose log takes no record has to give way all the same.
        if let Some(record) = self.scribe.put_off(waiting)
            && let Err(why) = self.book.ledger.append(&record)
        {
            tracing::warn!(daemon = %self.book.name, %why, "a daemon may not hear of events that waited for it");
        }
    }

    async fn write(&self, record: &Record) -> Result<()> {
        let Some(why) = self.book.enter(record).await? else { return Ok(()) };
        tracing::debug!(daemon = %self.book.name, %why, "what this leader wrote does not count");
        let leader = self.book.read().await?.leader();
        Err(DaemonError::Moved { to: leader.map_or(self.me, |(_, node)| node) })
    }
}

/// The answers that a step gave, as the log has them.
fn given(answers: &[(u64, Option<Answer>)]) -> Vec<(u64, net_proto::standby::Answer)> {
    let mut all = Vec::new();
    for (input, answer) in answers {
        match answer {
            Some(Ok(bytes)) => all.push((*input, Ok(bytes.clone().into()))),
            Some(Err(refused)) => all.push((*input, Err(refused.text().into()))),
            None => {}
        }
    }
    all
}
