//! The images and titles of all durable daemons of a node, in one log: so one sync serves many. `docs/protocol/daemon.md` has the records.
//!
//! An image is kept in chunks, and those that the log has are not written again. What is needed and old is moved to the end of the log now
//! and then, so that the rest can go.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use net_proto::codec::Wire;
use net_proto::daemon::{Cuts, Encoded, Image};
use net_proto::exchange::{BlobId, List};
use net_proto::handover::{DaemonId, Deed, Standing, Title};
use net_proto::identity::EntityId;

use crate::log::{Entry, Log, LogError, Receipt, Refused, Start, Tail};
use crate::rt;

/// What a record is, by its first byte: a chunk, with its hash;
const CHUNK: u8 = 0;
/// an image, by the chunks that it has;
const IMAGE: u8 = 2;
/// what this node is to a daemon;
const TITLE: u8 = 3;
/// the number that tells this log from any other;
const MEMORY: u8 = 4;
/// some lines that a daemon wrote;
const LINES: u8 = 5;
/// a daemon with a standby for which this node was recruited, behind its id;
const POSTING: u8 = 6;
/// that the channels of a daemon that is gone are closed for good;
const CLOSED: u8 = 7;
/// or the last force that this node has signed for a daemon.
const FORCE: u8 = 8;
/// Under which name the log keeps what is needed.
const HOLD: &str = "daemons";
/// Bytes that are kept though nobody needs them, beside twice as many as are needed.
const SLACK: u64 = 64 << 20;
/// After so many bytes the log is looked through for what nobody needs.
const LOOK: u64 = 16 << 20;
/// Images above this are cut and hashed where that holds nobody up.
const LARGE: usize = 64 << 10;
/// Bytes of chunks that are appended together.
const GROUP: usize = 128 << 10;
/// A byte of a title is in memory for ever, and counts as so many on the disk.
const DEAR: u64 = 64;
/// How long a full disk is left alone.
const PAUSE: Duration = Duration::from_millis(500);

/// Where a record is.
#[derive(Clone, Copy, Debug)]
struct Place {
    position: u64,
    /// Bytes before it, as far as they were counted.
    before: u64,
    len: u64,
}

/// An image as bytes, and the list of their chunks.
#[derive(Clone, Debug)]
pub(crate) struct Blob {
    pub(crate) list: List,
    pub(crate) bytes: Encoded,
}

impl Blob {
    pub(crate) async fn of(image: Arc<Image>) -> Result<Self, LogError> {
        Ok(Self::after(image, None).await?.0)
    }

    /// The same with the help of an earlier state; and how this one was cut, if it is so large that this helps with the next.
    pub(crate) async fn after(
        image: Arc<Image>,
        earlier: Option<Arc<Cuts>>,
    ) -> Result<(Self, Option<Arc<Cuts>>), LogError> {
        let (earlier, is_large) = (earlier.unwrap_or_default(), image.state.len() >= LARGE);
        let takes_long = is_large && !earlier.are_of(&image.state);
        let cut = move || image.blob_after(&earlier);
        let (list, bytes, cuts) =
            if takes_long { rt::blocking(cut).await.map_err(|rt::Gone| LogError::Closed)? } else { cut() };
        Ok((Self { list, bytes }, is_large.then(|| Arc::new(cuts))))
    }

    fn chunk(&self, item: u32) -> Option<Bytes> {
        self.bytes.chunk(self.list.place(item)?)
    }
}

/// Of the records with one key only the newest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Image(DaemonId),
    Title(DaemonId),
    Memory,
    /// With the number of the last one.
    Lines(DaemonId, u64),
    Posting(DaemonId),
    Closed(DaemonId),
    Force(DaemonId),
}

/// What the log has, and what of it counts.
#[derive(Debug, Default)]
struct Index {
    /// The records that count, but for chunks.
    newest: BTreeMap<Key, (Vec<u8>, Place)>,
    /// The chunks of each newest image,
    images: BTreeMap<DaemonId, List>,
    /// and of those that are on their way here, or wait for room in the log.
    staged: BTreeMap<DaemonId, List>,
    /// Titles that are durable.
    titles: BTreeMap<DaemonId, Arc<Title>>,
    /// Nobody knows whether a title is durable, and so who owns a daemon.
    broken: Option<LogError>,
    chunks: BTreeMap<[u8; 32], Place>,
    /// Bytes of all records,
    bytes: u64,
    /// and how many there were at the last look.
    looked: u64,
}

impl Index {
    fn place(&mut self, position: u64, record: &[u8]) -> Place {
        let place = Place { position, before: self.bytes, len: record.len() as u64 };
        self.bytes += place.len;
        place
    }

    /// Notes a record of the log. `None`: it is not one of ours.
    fn read(&mut self, position: u64, record: &[u8]) -> Option<()> {
        let place = self.place(position, record);
        let key = match record.split_first()? {
            (&CHUNK, rest) => {
                self.chunks.insert(*rest.first_chunk()?, place);
                return Some(());
            }
            (&IMAGE, rest) => {
                let (id, list) = rest.split_first_chunk()?;
                self.images.insert(DaemonId(*id), List::decode_exact(list).ok()?);
                Key::Image(DaemonId(*id))
            }
            (&TITLE, rest) => {
                let title = Title::decode_exact(rest).ok()?;
                let id = title.chain.id();
                self.end_lines(&title);
                self.titles.insert(id, Arc::new(title));
                Key::Title(id)
            }
            (&MEMORY, _) => Key::Memory,
            (&LINES, rest) => {
                let (id, rest) = rest.split_first_chunk()?;
                let (oldest, rest) = rest.split_first_chunk()?;
                self.forget_lines(DaemonId(*id), u64::from_le_bytes(*oldest));
                Key::Lines(DaemonId(*id), u64::from_le_bytes(*rest.first_chunk()?))
            }
            (&POSTING, rest) => Key::Posting(DaemonId(*rest.first_chunk()?)),
            (&CLOSED, rest) => Key::Closed(DaemonId(*rest.first_chunk()?)),
            (&FORCE, rest) => Key::Force(DaemonId(*rest.first_chunk()?)),
            _ => return None,
        };
        self.newest.insert(key, (record.into(), place));
        Some(())
    }

    fn forget_image(&mut self, id: DaemonId) {
        self.images.remove(&id);
        self.newest.remove(&Key::Image(id));
    }

    /// Forgets the records whose lines all come before this one.
    fn forget_lines(&mut self, id: DaemonId, oldest: u64) {
        let old = Key::Lines(id, 0)..Key::Lines(id, oldest);
        while let Some(key) = self.newest.range(old.clone()).next().map(|(key, _)| *key) {
            self.newest.remove(&key);
        }
    }

    /// Lines are kept only of a daemon that goes on here.
    fn end_lines(&mut self, title: &Title) {
        if title.standing != Standing::Here {
            self.forget_lines(title.chain.id(), u64::MAX);
        }
    }

    /// See [`Store::lingers`].
    fn lingers(&self, title: &Title) -> bool {
        let is_closed = || {
            let record = self.newest.get(&Key::Closed(title.chain.id()));
            record.is_some_and(|(record, _)| *record == closed(title))
        };
        title.standing == Standing::Gone && !title.terms.publishes.is_empty() && !is_closed()
    }

    /// Forgets chunks that no image has. Answers the first position that is needed.
    fn tidy(&mut self) -> u64 {
        let lists = self.images.values().chain(self.staged.values());
        let used: BTreeSet<[u8; 32]> = lists
            .flat_map(|list| (1..=list.count()).filter_map(move |item| list.hash(item).copied()))
            .collect();
        self.chunks.retain(|hash, _| used.contains(hash));
        self.places().map(|place| place.position).min().unwrap_or(1)
    }

    fn places(&self) -> impl Iterator<Item = &Place> {
        self.chunks.values().chain(self.newest.values().map(|(_, place)| place))
    }

    /// Whether too much lies between what is needed; then, before which byte that is to be moved.
    fn is_sparse(&self) -> Option<u64> {
        let first = self.places().map(|place| place.before).min()?;
        let needed: u64 = self.places().map(|place| place.len).sum();
        (self.bytes - first > SLACK + 2 * needed).then_some(first + (self.bytes - first) / 2)
    }
}

/// The record that ends the lingering under this title. It has the epoch, so it says nothing of a later stay.
fn closed(Title { chain, .. }: &Title) -> Vec<u8> {
    [&[CLOSED][..], &chain.id().0, &chain.deed().epoch.to_le_bytes()].concat()
}

fn missing(position: u64, why: impl Into<String>) -> LogError {
    LogError::Value { position, why: why.into() }
}

/// The log, and what it has.
#[derive(Debug)]
pub(crate) struct Store {
    log: Log,
    index: Mutex<Index>,
    /// Held by who tidies. A second one would append the same chunks again, and remove records that the first is about to read.
    tidying: async_lock::Mutex<()>,
    /// See [`Deed::memory`](net_proto::handover::Deed::memory).
    pub(crate) memory: u64,
}

impl Store {
    /// `Ok`: it was read, and is locked against other programs.
    pub(super) async fn open(folder: &Path) -> Result<Self, LogError> {
        let log = Log::folder(folder).keep(SLACK).open().await?;
        let (mut index, mut tail, mut at) = (Index::default(), log.tail(Start::Oldest), 0);
        while at < log.last() {
            match tail.next().await? {
                Entry::Record(record) => {
                    at = record.position;
                    index.read(at, &record.value).ok_or_else(|| missing(at, "it is none of a daemon"))?;
                }
                // An older image may be left of a daemon whose newest is gone: it must not go on from that.
                Entry::Lost { positions, why } => {
                    let last = positions.end - 1;
                    return Err(missing(positions.start, format!("the records up to {last} were {why}")));
                }
            }
        }
        // The title behind such an image was not written any more, or the daemon is gone.
        let is_kept =
            |id: &DaemonId| index.titles.get(id).is_some_and(|title| title.standing != Standing::Gone);
        let stale: Vec<_> = index.images.keys().copied().filter(|id| !is_kept(id)).collect();
        stale.into_iter().for_each(|id| index.forget_image(id));
        log.inner().hold(HOLD, Some(index.tidy()));
        let known = index.newest.get(&Key::Memory).and_then(|(record, _)| record.last_chunk().copied());
        let memory = known.or_else(|| rt::rng().first_chunk().copied()).unwrap_or_default();
        let (index, tidying) = (Mutex::new(index), async_lock::Mutex::new(()));
        let store = Self { log, index, tidying, memory: u64::from_le_bytes(memory) };
        if known.is_none() {
            let record = [&[MEMORY][..], &memory].concat();
            store.write(|index| store.note(index, Key::Memory, &record)).await?.await?;
        }
        Ok(store)
    }

    pub(super) async fn close(&self) {
        self.log.close().await;
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What this node is to a daemon, as far as that is durable.
    pub(crate) fn title(&self, id: &DaemonId) -> Option<Arc<Title>> {
        self.index().titles.get(id).cloned()
    }

    /// All such titles of which something is so.
    pub(crate) fn titles(&self, is: impl Fn(&Title) -> bool) -> Vec<Arc<Title>> {
        self.index().titles.values().filter(|title| is(title)).cloned().collect()
    }

    /// What it costs to remember the daemons that do not run here and of whose title something is so, in bytes of the disk.
    pub(crate) fn burden(&self, is: impl Fn(&Title) -> bool) -> u64 {
        let index = self.index();
        let past = index.titles.iter().filter(|(_, title)| title.standing != Standing::Here && is(title));
        past.map(|(id, _)| {
            let title = index.newest.get(&Key::Title(*id)).map_or(0, |(_, place)| place.len);
            DEAR * title + index.images.get(id).map_or(0, List::size)
        })
        .sum()
    }

    /// The newest image of a daemon that is not gone.
    pub(crate) async fn load(&self, id: DaemonId) -> Result<(Blob, Image), LogError> {
        let (list, at) = {
            let index = self.index();
            index.broken.clone().map_or(Ok(()), Err)?;
            let at = index.newest.get(&Key::Image(id)).map_or(0, |(_, place)| place.position);
            (index.images.get(&id).cloned().ok_or_else(|| missing(at, "the image of a daemon is gone"))?, at)
        };
        let (mut bytes, mut next) = (Vec::with_capacity(list.size() as usize), None);
        for item in 1..=list.count() {
            let hash = list.hash(item).copied().unwrap_or_default();
            let chunk = self.index().chunks.get(&hash).copied();
            let chunk = chunk.ok_or_else(|| missing(at, "a chunk of this image is gone"))?;
            bytes.extend_from_slice(
                self.read(chunk, &mut next).await?.get(1 + hash.len()..).unwrap_or_default(),
            );
        }
        let bytes = Bytes::from(bytes);
        let image = Image::decode_shared(&bytes).map_err(|why| missing(at, why.to_string()))?;
        Ok((Blob { list, bytes: bytes.into() }, image))
    }

    /// `next` is where the last one left off: records that follow each other come from the disk together.
    async fn read(&self, place: Place, next: &mut Option<(u64, Tail)>) -> Result<Vec<u8>, LogError> {
        let there = next.take().filter(|(position, _)| *position == place.position);
        let mut tail = there.map_or_else(|| self.log.tail(Start::At(place.position)), |(_, tail)| tail);
        let entry = tail.next().await?;
        *next = Some((place.position + 1, tail));
        match entry {
            Entry::Record(record) => Ok(record.value.to_vec()),
            Entry::Lost { why, .. } => Err(missing(place.position, format!("it was {why}"))),
        }
    }

    /// Keeps an image of a daemon instead of the last one. `Ok`: it is durable. While the disk is full, this waits, here and below.
    pub(crate) async fn commit(&self, id: DaemonId, blob: &Blob) -> Result<(), LogError> {
        self.write(|index| self.image(index, id, blob, None)).await?.await?;
        self.tidy_now_and_then().await
    }

    /// Keeps a title instead of the last one, with the image that it names if that is not here yet. `Ok`: both are durable. The future has to
    /// run to its end.
    pub(crate) async fn entitle(&self, title: &Arc<Title>, blob: Option<&Blob>) -> Result<(), LogError> {
        let (id, record) = (title.chain.id(), [&[TITLE][..], &title.to_vec()].concat());
        if title.standing.owns() {
            // Those that had its name before.
            let earlier = self.titles(|it| it.chain.name() == title.chain.name() && it.chain.id() != id);
            earlier.iter().for_each(|it| self.end_lingering(it));
        }
        let note = |index: &mut Index| {
            index.end_lines(title);
            // An image that the log has is durable when a record behind it is.
            match blob.filter(|blob| index.images.get(&id) != Some(&blob.list)) {
                Some(blob) => self.image(index, id, blob, Some(record.as_slice())),
                None => self.note(index, Key::Title(id), &record),
            }
        };
        let receipt = self.write(note).await?;
        let stored = receipt.await;
        let mut index = self.index();
        stored.inspect_err(|why| index.broken = Some(why.clone()))?;
        index.titles.insert(id, title.clone());
        if title.standing == Standing::Gone {
            index.forget_image(id);
        }
        Ok(())
    }

    /// Whether the daemon is gone, and subscribers may still be owed what it said here. The wall clock cannot tell: it may be another one
    /// after a restart, and it runs on while nobody can read.
    pub(crate) fn lingers(&self, title: &Title) -> bool {
        self.index().lingers(title)
    }

    /// They are owed it no longer. It never waits: if the record is lost, the channels are only opened once more.
    pub(crate) fn end_lingering(&self, title: &Title) {
        let mut index = self.index();
        if index.lingers(title) {
            _ = self.note(&mut index, Key::Closed(title.chain.id()), &closed(title));
        }
    }

    /// Keeps a force that this node is about to sign, instead of its last one for this daemon. `Ok`: that is durable.
    pub(crate) async fn note_force(&self, id: DaemonId, force: Deed) -> Result<(), LogError> {
        let (epoch, memory) = (force.epoch.to_le_bytes(), force.memory.to_le_bytes());
        let record = [&[FORCE][..], &id.0, &epoch, &force.owner.0, &memory, &force.root.0].concat();
        self.write(|index| self.note(index, Key::Force(id), &record)).await?.await?;
        Ok(())
    }

    /// The last such one.
    pub(crate) fn last_force(&self, id: DaemonId) -> Option<Deed> {
        let index = self.index();
        let (record, _) = index.newest.get(&Key::Force(id))?;
        let (epoch, rest) = record.get(1 + id.0.len()..)?.split_first_chunk()?;
        let (owner, rest) = rest.split_first_chunk()?;
        let (memory, root) = rest.split_first_chunk()?;
        let (epoch, memory) = (u64::from_le_bytes(*epoch), u64::from_le_bytes(*memory));
        Some(Deed { epoch, owner: EntityId(*owner), memory, root: BlobId(*root.first_chunk()?) })
    }

    /// Keeps some lines of a daemon, up to the one with the number `last`, and none before `oldest` any more. They are durable with its next
    /// image at the latest. It never waits; `false`: the log has no room now.
    pub(crate) fn add_lines(&self, id: DaemonId, (oldest, last): (u64, u64), lines: &[u8]) -> bool {
        let record = [&[LINES][..], &id.0, &oldest.to_le_bytes(), &last.to_le_bytes(), lines].concat();
        let mut index = self.index();
        let is_taken = self.note(&mut index, Key::Lines(id, last), &record).is_ok();
        if is_taken {
            index.forget_lines(id, oldest);
        }
        is_taken
    }

    /// What is kept of those, the oldest first.
    pub(crate) fn lines(&self, id: DaemonId) -> Vec<Vec<u8>> {
        let (index, head) = (self.index(), 1 + id.0.len() + 2 * size_of::<u64>());
        let all = index.newest.range(Key::Lines(id, 0)..=Key::Lines(id, u64::MAX));
        all.map(|(_, (record, _))| record.get(head..).unwrap_or_default().to_vec()).collect()
    }

    /// Keeps how this node is a member of a daemon with a standby; nothing, if it was dismissed. `Ok`: that is durable.
    pub(crate) async fn post(&self, id: DaemonId, posting: &[u8]) -> Result<(), LogError> {
        let record = [&[POSTING][..], &id.0, posting].concat();
        self.write(|index| self.note(index, Key::Posting(id), &record)).await?.await?;
        Ok(())
    }

    /// Replaces that, if `change` makes another one of it: so no dismissal is undone. It never waits, and does nothing if the log has no room.
    pub(crate) fn amend_posting(&self, id: DaemonId, change: impl FnOnce(&[u8]) -> Option<Vec<u8>>) {
        let mut index = self.index();
        let old = index.newest.get(&Key::Posting(id)).and_then(|(record, _)| record.get(1 + id.0.len()..));
        if let Some(posting) = old.and_then(change) {
            let record = [&[POSTING][..], &id.0, &posting[..]].concat();
            _ = self.note(&mut index, Key::Posting(id), &record);
        }
    }

    /// The newest one of each such daemon.
    pub(crate) fn postings(&self) -> Vec<Vec<u8>> {
        let (index, mut all) = (self.index(), Vec::new());
        for (key, (record, _)) in &index.newest {
            if let Key::Posting(id) = key {
                all.extend(record.get(1 + id.0.len()..).map(<[u8]>::to_vec));
            }
        }
        all
    }

    /// Keeps the chunks of an image that may become that of a daemon, until the next one or [`Self::unstage`]. `Ok`: they are durable.
    pub(crate) async fn stage(&self, id: DaemonId, blob: &Blob) -> Result<(), LogError> {
        self.index().staged.insert(id, blob.list.clone());
        self.write(|index| {
            self.chunks(index, &blob.list, 1..=blob.list.count(), |item| blob.chunk(item), &[])
        })
        .await?
        .await?;
        self.tidy_now_and_then().await
    }

    /// Begins to write some of them, as far as there is room, so that [`Self::stage`] waits less. It never waits, and promises nothing.
    /// `chunk` has the bytes of each of these items of the list.
    pub(crate) fn write_ahead(&self, list: &List, items: Vec<u32>, chunk: impl Fn(u32) -> Option<Bytes>) {
        _ = self.chunks(&mut self.index(), list, items, chunk, &[]);
    }

    pub(crate) fn unstage(&self, id: &DaemonId) {
        self.index().staged.remove(id);
    }

    async fn tidy_now_and_then(&self) -> Result<(), LogError> {
        let Some(_turn) = self.tidying.try_lock() else { return Ok(()) };
        let is_due = {
            let mut index = self.index();
            let is_due = index.bytes - index.looked > LOOK;
            if is_due {
                index.looked = index.bytes;
            }
            is_due
        };
        if is_due {
            self.tidy().await?;
        }
        Ok(())
    }

    /// Appends something, and again until there is room. Nobody forgets a chunk during an attempt; between two, only if it is not staged.
    async fn write<T>(&self, append: impl Fn(&mut Index) -> Result<T, LogError>) -> Result<T, LogError> {
        loop {
            let appended = {
                let mut index = self.index();
                index.broken.clone().map_or(Ok(()), Err)?;
                append(&mut index)
            };
            match appended {
                Ok(done) => return Ok(done),
                Err(why) => self.wait(why).await?,
            }
        }
    }

    /// Appends those of these chunks that the log does not have, and these records together with the last of them: so a small change takes one sync.
    /// What came so far stays if there is no room for more.
    fn chunks(
        &self,
        index: &mut Index,
        list: &List,
        items: impl IntoIterator<Item = u32>,
        chunk: impl Fn(u32) -> Option<Bytes>,
        behind: &[(Key, &[u8])],
    ) -> Result<Receipt, LogError> {
        let mut size = 0;
        let mut group: Vec<([u8; 32], Vec<u8>)> = Vec::new();
        for item in items {
            let Some(hash) = list.hash(item) else { continue };
            if index.chunks.contains_key(hash) || group.iter().any(|(other, _)| other == hash) {
                continue;
            }
            let record = [&[CHUNK][..], hash, &chunk(item).unwrap_or_default()[..]].concat();
            size += record.len();
            if size > GROUP {
                drop(self.together(index, &mem::take(&mut group), &[])?);
                size = record.len();
            }
            group.push((*hash, record));
        }
        if size > GROUP {
            drop(self.together(index, &mem::take(&mut group), &[])?);
        }
        self.together(index, &group, behind)
    }

    /// Appends chunks and other records, all or none.
    fn together(
        &self,
        index: &mut Index,
        chunks: &[([u8; 32], Vec<u8>)],
        others: &[(Key, &[u8])],
    ) -> Result<Receipt, LogError> {
        let records = chunks.iter().map(|(_, record)| record.as_slice());
        let records: Vec<&[u8]> = records.chain(others.iter().map(|(_, record)| *record)).collect();
        let receipt = self.log.append_all(records.as_slice())?;
        let first = receipt.position() + 1 - records.len() as u64;
        for (position, (hash, record)) in (first..).zip(chunks) {
            let place = index.place(position, record);
            index.chunks.insert(*hash, place);
        }
        for (position, (key, record)) in (first + chunks.len() as u64..).zip(others) {
            let place = index.place(position, record);
            index.newest.insert(*key, (record.to_vec(), place));
        }
        Ok(receipt)
    }

    /// The chunks of an image, the image itself, and the record of a title that names it.
    fn image(
        &self,
        index: &mut Index,
        id: DaemonId,
        blob: &Blob,
        title: Option<&[u8]>,
    ) -> Result<Receipt, LogError> {
        let record = [&[IMAGE][..], &id.0, &blob.list.to_vec()].concat();
        let mut behind = vec![(Key::Image(id), record.as_slice())];
        behind.extend(title.map(|title| (Key::Title(id), title)));
        let appended =
            self.chunks(index, &blob.list, 1..=blob.list.count(), |item| blob.chunk(item), &behind);
        // Else whoever tidies forgets the chunks that came so far, and a large image begins again for ever.
        let receipt = appended.inspect_err(|_| _ = index.staged.insert(id, blob.list.clone()))?;
        index.staged.remove(&id);
        index.images.insert(id, blob.list.clone());
        Ok(receipt)
    }

    fn note(&self, index: &mut Index, key: Key, record: &[u8]) -> Result<Receipt, LogError> {
        let receipt = self.log.append(record)?;
        let place = index.place(receipt.position(), record);
        index.newest.insert(key, (record.into(), place));
        Ok(receipt)
    }

    /// Waits until the log may take more; `Err`: it never will.
    async fn wait(&self, why: LogError) -> Result<(), LogError> {
        match why {
            LogError::Refused(Refused::Full) => {
                // A receipt for nothing is that of the last record.
                if let Ok(last) = self.log.append_all::<&[u8]>(&[]) {
                    last.await?;
                }
            }
            why if why.is_retryable() => rt::sleep(PAUSE).await,
            why => return Err(why),
        }
        Ok(())
    }

    /// Lets the log remove what nobody needs.
    async fn tidy(&self) -> Result<(), LogError> {
        let old = {
            let mut index = self.index();
            index.tidy();
            index.is_sparse()
        };
        if let Some(before) = old {
            self.move_up(before).await?;
        }
        let (first, last) =
            self.write(|index| Ok((index.tidy(), self.log.append_all::<&[u8]>(&[])?))).await?;
        // What counts now is there after a crash once the last record is.
        last.await?;
        self.log.inner().hold(HOLD, Some(first));
        Ok(())
    }

    /// Appends again what is needed, and lies before this byte.
    async fn move_up(&self, before: u64) -> Result<(), LogError> {
        let mut old: Vec<_> = {
            let index = self.index();
            let old = index.chunks.iter().filter(|(_, place)| place.before < before);
            old.map(|(hash, place)| (*hash, *place)).collect()
        };
        old.sort_unstable_by_key(|(_, place)| place.position);
        let mut next = None;
        for (hash, place) in old {
            let record = self.read(place, &mut next).await?;
            let append = |index: &mut Index| {
                // Who needed it may have another image by now.
                if index.chunks.contains_key(&hash) {
                    let place = index.place(self.log.append(&record)?.position(), &record);
                    index.chunks.insert(hash, place);
                }
                Ok(())
            };
            self.write(append).await?;
        }
        let keys: Vec<Key> = self.index().newest.keys().copied().collect();
        for key in keys {
            let append = |index: &mut Index| {
                let old = index.newest.get(&key).filter(|(_, place)| place.before < before).cloned();
                old.map_or(Ok(()), |(record, _)| self.note(index, key, &record).map(drop))
            };
            self.write(append).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join;
    use net_proto::handover::{Chain, Terms};
    use net_proto::identity::{Identity, MeshId};

    use super::*;

    /// As a daemon does behind its commit, when that is due.
    async fn look(store: &Store) {
        store.index().looked = 0;
        store.tidy_now_and_then().await.unwrap();
    }

    #[test]
    fn what_lies_far_back_is_appended_again_once_however_many_daemons_commit() {
        let folder = std::env::temp_dir().join(format!("net-sdk-images-{}", std::process::id()));
        let test = async {
            let chain = Chain::born(&MeshId([7; 32]), &Identity::from_seed(&[1; 32]), 5, "total", 0, [3; 32]);
            let title = Arc::new(Title { chain, terms: Terms::default(), standing: Standing::Here });
            let image = Image { state: vec![7_u8; 100].into(), ..Image::default() };
            let blob = Blob::of(Arc::new(image.clone())).await.unwrap();
            let store = Store::open(&folder).await.unwrap();
            store.entitle(&title, Some(&blob)).await.unwrap();
            store.close().await;

            // So its records are not in memory, and who reads them has to wait.
            let store = Store::open(&folder).await.unwrap();
            let needed = store.log.last();
            store.index().bytes += 2 * SLACK;
            join(look(&store), look(&store)).await;
            assert_eq!(store.log.last(), 2 * needed);
            assert_eq!(store.load(title.chain.id()).await.unwrap().1, image);
            store.close().await;
        };
        smol::block_on(rt::enter(Arc::new(net_smol::Smol::new()), Box::pin(test)));
        std::fs::remove_dir_all(folder).unwrap();
    }
}
