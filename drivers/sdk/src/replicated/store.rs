//! The files with the snapshots that the members of a log pass on, and how one is given to the exchange and taken from it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{FutureExt, Shared, join_all};
use net_proto::codec::Wire;
use net_proto::exchange::{Command, Event, Exchange, Has, List, State};
use net_proto::fold::Snapshot;
use net_proto::replica::{Form, Note, SNAPSHOTS, Saved};
use net_proto::storage::{StoreError, StoreOp, Stored};
use net_shell::runtime::Runtime;
use net_shell::storage::state::{Files, StateError};

use crate::port::{Events, Port};
use crate::rt;

/// Bytes of a chunk. All cut alike, so whoever has a snapshot can make its list.
pub(super) const CHUNK: usize = 256 << 10;
/// To go through what an earlier fetch has left counts as headway only after so long, and not if the disk has refused that one. A member
/// without room for more does it at each try and at each start; but one that is slow must still be waited for.
const RESUMING: Duration = Duration::from_secs(20);

/// The chunks of a snapshot; `None` if it is larger than 7 GiB.
pub(super) fn list_of(bytes: &[u8]) -> Option<List> {
    let mut list = List::new();
    bytes.chunks(CHUNK).all(|chunk| list.add(chunk)).then_some(list)
}

/// See [`Store::list`].
#[derive(Default)]
pub(super) struct Listed {
    /// Of the folds that are not forgotten: by name, the newest of each last; of ids only the first bytes.
    pub found: Vec<Saved>,
    /// The newest one of each fold; the first one may be left out.
    pub notes: BTreeMap<String, Note>,
    /// The folds of which only the marks have that.
    pub unfiled: BTreeSet<String>,
    /// Files that lay beside other ones of the log. They stay, as those may be put back.
    pub orphans: Vec<String>,
}

/// The folder with the snapshots of one copy. It is open only while it is used.
#[derive(Clone)]
pub(super) struct Store {
    runtime: Arc<dyn Runtime>,
    folder: PathBuf,
    /// Of the number of the log's files: snapshots that lay beside others may be of another log.
    log: u32,
    /// [Workers](Worker) that are stopped, and may not have ended.
    stopped: Arc<Mutex<Vec<Shared<rt::Task<()>>>>>,
}

/// A task at the files of a [`Store`]. It is stopped when this is dropped, and may still be at them for a moment: see [`Store::quiet`].
pub(super) struct Worker {
    task: Option<rt::Task<()>>,
    store: Store,
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.task.take().into_iter().for_each(|task| self.store.stop(task));
    }
}

impl Store {
    pub fn new(runtime: Arc<dyn Runtime>, log_folder: &Path, log: u64) -> Self {
        Self { runtime, folder: log_folder.join(SNAPSHOTS), log: log as u32, stopped: Arc::default() }
    }

    fn stopped(&self) -> MutexGuard<'_, Vec<Shared<rt::Task<()>>>> {
        self.stopped.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a task that uses files.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> Worker {
        Worker { task: Some(rt::spawn(work)), store: self.clone() }
    }

    fn stop(&self, task: rt::Task<()>) {
        task.abort();
        let mut stopped = self.stopped();
        stopped.retain(|it| it.clone().now_or_never().is_none());
        stopped.push(task.shared());
    }

    /// Waits until the tasks have ended that were stopped so far. Else one could open a file that is removed next, and so make it anew; or
    /// write into the part of the next fetch, when that has been checked. Dropping the future has no effect.
    pub async fn quiet(&self) {
        let stopped = self.stopped().clone();
        join_all(stopped).await;
    }

    pub fn file(&self, saved: &Saved) -> String {
        saved.file(self.log)
    }

    /// What is written of a fold's next snapshot: by a fetch, or by the fold.
    pub fn part(&self, name: &str, is_fetched: bool) -> String {
        format!("{:08x}.{name}.{}", self.log, if is_fetched { "part" } else { "new" })
    }

    fn parse(&self, file: &str) -> Option<Saved> {
        Saved::in_file(file).filter(|(log, _)| *log == self.log).map(|(_, saved)| saved)
    }

    /// The fold of which this file is a fetched [part](Self::part).
    fn fetched_in<'a>(&self, file: &'a str) -> Option<&'a str> {
        file.split('.').nth(1).filter(|name| self.part(name, true) == file)
    }

    /// The result of the last of these operations.
    async fn run(&self, ops: impl IntoIterator<Item = StoreOp>) -> Result<Stored, StateError> {
        let (folder, ops) = (self.folder.display().to_string(), Vec::from_iter(ops));
        let storage = self.runtime.storage(&self.folder);
        let mut storage = storage.map_err(|why| StateError::Open(folder.clone(), why.to_string()))?;
        let (mut files, mut last) = (Files::new(&mut *storage), Stored::Done);
        for op in ops {
            last = files.run(&folder, op).await?;
        }
        Ok(last)
    }

    /// What the folder has. What is of no use is removed; parts stay, for the next fetch. Of the notes that were `promised` the files may be lost.
    pub async fn list(&self, promised: BTreeMap<String, Note>) -> Result<Listed, StateError> {
        let (mut all, own) = (Listed { notes: promised, ..Listed::default() }, format!("{:08x}.", self.log));
        let Stored::Names(files) = self.run([StoreOp::List]).await? else { return Ok(all) };
        let (files, orphans): (Vec<_>, _) = files.into_iter().partition(|file| file.starts_with(&own));
        for (_, name, note) in files.iter().filter_map(|file| Note::in_file(file)) {
            all.notes.entry(name.into()).and_modify(|newest| *newest = note.max(*newest)).or_insert(note);
        }
        let has_file =
            |(name, note): (&String, &Note)| note.file(self.log, name).is_none_or(|it| files.contains(&it));
        all.unfiled = all.notes.iter().filter(|it| !has_file(*it)).map(|(name, _)| name.clone()).collect();
        let is_needed = |name: &str| !all.notes.get(name).is_some_and(|note| note.is_forgotten());
        for file in files {
            match (self.parse(&file), Note::in_file(&file)) {
                (Some(saved), _) if is_needed(&saved.name) => all.found.push(saved),
                (_, Some((_, name, note))) if all.notes.get(name) == Some(&note) => {}
                _ if self.fetched_in(&file).is_some_and(is_needed) => {}
                _ => self.remove(file).await,
            }
        }
        all.found.sort_unstable();
        Ok(Listed { orphans, ..all })
    }

    /// Makes the file of a note, and then removes that of the `old` one.
    pub async fn note(&self, name: &str, note: Note, old: Note) -> Result<(), StateError> {
        if let Some(file) = note.file(self.log, name) {
            self.len(&file).await?;
        }
        if let Some(file) = old.file(self.log, name) {
            self.remove(file).await;
        }
        Ok(())
    }

    /// The folds of which a fetch has left something.
    pub async fn parts(&self) -> Result<Vec<String>, StateError> {
        let Stored::Names(files) = self.run([StoreOp::List]).await? else { return Ok(Vec::new()) };
        Ok(files.iter().filter_map(|file| self.fetched_in(file)).map(String::from).collect())
    }

    /// Should that fail, it is found at the next start.
    pub async fn remove(&self, file: String) {
        self.is_removed(file).await;
    }

    /// The same, for who tries again. Whether it is gone.
    pub async fn is_removed(&self, file: String) -> bool {
        if !net_proto::planted!(ReaderRevives) {
            self.quiet().await;
        }
        matches!(
            self.run([StoreOp::Remove { file }]).await,
            Ok(_) | Err(StateError::Store(_, StoreError::NotFound))
        )
    }

    pub async fn len(&self, file: &str) -> Result<u64, StateError> {
        let Stored::Opened { len } = self.run([open(file)]).await? else { return Ok(0) };
        Ok(len)
    }

    async fn read(&self, file: &str, offset: u64, len: u64) -> Result<Vec<u8>, StateError> {
        let read = StoreOp::Read { file: file.into(), offset, len };
        let Stored::Data(bytes) = self.run([open(file), read]).await? else { return Ok(Vec::new()) };
        Ok(bytes)
    }

    /// A snapshot with its chunks; `None`: it is damaged, or another one than its name says.
    pub async fn load(&self, saved: &Saved) -> Result<Option<(Snapshot, List)>, StateError> {
        let file = self.file(saved);
        let bytes = self.read(&file, 0, self.len(&file).await?).await?;
        let checked = rt::blocking(move || Snapshot::decode_exact(&bytes).ok().zip(list_of(&bytes)));
        let Form::Blob { version, .. } = saved.form else { return Ok(None) };
        Ok(checked.await.ok().flatten().filter(|(snapshot, list)| {
            let (through, form) = (snapshot.progress.through(), Form::Blob { version, id: list.id() });
            self.file(&Saved { through, form, ..saved.clone() }) == file
        }))
    }

    /// These bytes of a snapshot, as far as their first chunk has them; `None`: that is damaged.
    pub async fn piece(
        &self,
        saved: &Saved,
        list: &List,
        bytes: Range<u64>,
    ) -> Result<Option<Vec<u8>>, StateError> {
        let item = u32::try_from(bytes.start / CHUNK as u64 + 1).unwrap_or(u32::MAX);
        let Some(place) = list.place(item).filter(|place| bytes.start < place.end) else {
            return Ok(Some(Vec::new()));
        };
        let chunk = self.read(&self.file(saved), place.start, place.end - place.start).await?;
        let part = (bytes.start - place.start) as usize..(bytes.end.min(place.end) - place.start) as usize;
        Ok(chunk.get(part).filter(|_| list.is(item, &chunk)).map(Vec::from))
    }

    /// Makes a file. It has its name when it is durable.
    pub async fn write(&self, saved: &Saved, data: Vec<u8>) -> Result<(), StateError> {
        let (file, len) = (self.part(&saved.name, false), data.len() as u64);
        if len == 0 {
            return self.len(&self.file(saved)).await.map(drop);
        }
        let write = StoreOp::Write { file: file.clone(), offset: 0, data };
        let rename = StoreOp::Rename { from: file.clone(), to: self.file(saved) };
        let written =
            self.run([open(&file), write].into_iter().chain(finish(&file, len)).chain([rename])).await;
        if written.is_err() {
            // The log may need the room.
            self.remove(file).await;
        }
        written.map(drop)
    }

    /// Gives what was [taken](Self::take) its name.
    pub async fn keep(&self, saved: &Saved) -> Result<(), StateError> {
        let file = self.part(&saved.name, true);
        self.run([open(&file), StoreOp::Rename { from: file, to: self.file(saved) }]).await.map(drop)
    }

    /// Reads for others until the node ends, or the file turns out to be damaged: then true.
    pub async fn give(
        &self,
        saved: &Saved,
        list: &List,
        port: &Port<Exchange>,
        events: &Events<Exchange>,
    ) -> bool {
        let (file, encoded) = (self.file(saved), Bytes::from(list.to_vec()));
        let (mut last, mut has_warned) = ((0, encoded.clone()), false);
        while let Some(event) = events.next().await {
            let Event::Wanted { ticket, item, offset, len, .. } = event else { continue };
            if item != last.0 {
                let whole = match list.place(item) {
                    None => Ok(encoded.clone()),
                    Some(place) => {
                        self.read(&file, place.start, place.end - place.start).await.map(Bytes::from)
                    }
                };
                match whole {
                    // Who gives other bytes than it listed counts as a liar.
                    Ok(chunk) if list.hash(item).is_some() && !list.is(item, &chunk) => return true,
                    Ok(chunk) => last = (item, chunk),
                    Err(why) if !has_warned => {
                        has_warned = true;
                        tracing::warn!(fold = %saved.name, %why, "a snapshot cannot be read for another member");
                    }
                    Err(_) => {}
                }
            }
            let start = last.1.len().min(offset as usize);
            let piece = last.1.slice(start..last.1.len().min(start + len as usize));
            port.tell(Command::Read { ticket, bytes: (item == last.0).then_some(piece) });
        }
        false
    }

    /// Writes what a fetch brings, beside what earlier ones of the same fold left. `Ok(Some)`: it is whole and durable, and can be
    /// [kept](Self::keep). `has_moved` is set whenever a chunk comes, or one that was there is checked; `stored` is called for each that is written.
    pub async fn take(
        &self,
        saved: &Saved,
        port: &Port<Exchange>,
        events: &Events<Exchange>,
        has_moved: &AtomicBool,
        is_retry: bool,
        stored: impl Fn(),
    ) -> Result<Option<List>, StateError> {
        let (file, shelf, mut list) = (self.part(&saved.name, true), events.number(), List::new());
        if !net_proto::planted!(FetchesOverlap) {
            self.quiet().await;
        }
        while let Some(event) = events.next().await {
            if matches!(event, Event::Came { .. }) {
                has_moved.store(true, Ordering::Relaxed);
            }
            match event {
                Event::Came { item: 0, bytes, .. } => {
                    let Ok(came) = List::decode_exact(&bytes) else { break };
                    list = came;
                    let long = rt::now() + RESUMING;
                    let checked = || {
                        has_moved.store(true, Ordering::Relaxed);
                        let counts = !is_retry && long <= rt::now() && !net_proto::planted!(ResumingUntold);
                        if counts || net_proto::planted!(RetryIsHeadway) {
                            stored();
                        }
                    };
                    port.tell(Command::Skip { shelf, items: self.resume(&file, &list, checked).await? });
                    port.tell(Command::Stored { shelf, item: 0, ok: true });
                }
                Event::Came { item, bytes, .. } => {
                    let write = |offset| StoreOp::Write { file: file.clone(), offset, data: bytes.to_vec() };
                    let mut ops = vec![open(&file)];
                    ops.extend(list.places(item).map(|place| write(place.start)));
                    ops.push(StoreOp::Sync { file: file.clone() });
                    self.run(ops).await?;
                    stored();
                    port.tell(Command::Stored { shelf, item, ok: true });
                }
                Event::Now { state: State::Whole, .. } => {
                    self.run([open(&file)].into_iter().chain(finish(&file, list.size()))).await?;
                    return Ok(Some(list));
                }
                Event::Now { state: State::Failed(_), .. } => break,
                Event::Now { .. } | Event::Refused { .. } | Event::Wanted { .. } => {}
            }
        }
        Ok(None)
    }

    /// The chunks that an earlier fetch has left at all their places in this file; they are durable then. `checked` is called for each that it reads.
    async fn resume(&self, file: &str, list: &List, checked: impl Fn()) -> Result<Has, StateError> {
        let (len, mut lacking) = (self.len(file).await?, BTreeSet::new());
        for item in 1..=list.count() {
            let Some(place) = list.place(item).filter(|place| place.end <= len) else {
                lacking.insert(list.hash(item));
                continue;
            };
            let data = match self.read(file, place.start, place.end - place.start).await {
                Err(why) if net_proto::planted!(BadPartStops) => return Err(why),
                // What cannot be read is written over.
                read => read.unwrap_or_default(),
            };
            let is_right = list.is(item, &data);
            // After a sync that failed, chunks can be read, but no later one brings them to the disk.
            if is_right || net_proto::planted!(StaleRewritten) {
                let write = StoreOp::Write { file: file.into(), offset: place.start, data };
                self.run([open(file), write, StoreOp::Sync { file: file.into() }]).await?;
            }
            if !is_right {
                lacking.insert(list.hash(item));
            } else if net_proto::planted!(OnePlaceCounts) {
                lacking.remove(&list.hash(item));
            }
            checked();
        }
        Ok(Has::new(list.count(), |item| !lacking.contains(&list.hash(item))))
    }
}

fn open(file: &str) -> StoreOp {
    StoreOp::Open { file: file.into(), exclusive: false }
}

fn finish(file: &str, len: u64) -> [StoreOp; 2] {
    [StoreOp::Truncate { file: file.into(), len }, StoreOp::Sync { file: file.into() }]
}
