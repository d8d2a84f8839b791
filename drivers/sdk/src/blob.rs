//! Files for others, and from them: in chunks, from several nodes at once, each checked before it counts.

pub(crate) mod at;
pub(crate) mod part;
pub(crate) mod straight;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt;
use std::fs::{self, File};
use std::future::{Future, IntoFuture};
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use net_proto::codec::Wire;
use net_proto::exchange::{
    BlobId, Command, Event, Exchange, Failure, Has, List, MAX_ASKED, MAX_CHUNK, MAX_CHUNKS, MAX_UNANSWERED,
    MIN_CHUNK, Readers, State, Why, cut,
};
use net_proto::identity::EntityId;
use net_shell::storage::sync_names;
use part::Part;

use crate::call::CROSSED;
use crate::error::SystemError;
use crate::port::{Events, Port};
use crate::rt::{self, Instant, Task};
use crate::{Mesh, Peer};

/// Events that need no answer, beside those that do.
const SPARE: usize = 1024;
/// Events that a shelf may have before it.
pub(crate) const EVENTS: usize = MAX_UNANSWERED + SPARE;
/// After so many bytes what was written goes to the disk while more comes: else all of it would be waited for at the end.
const SYNC_EACH: usize = 32 << 20;
/// So long may peers that refused take to look at the grants of this node.
const PATIENCE: Duration = Duration::from_secs(10);

/// File systems count time in steps of at most this length. What is changed twice in one step has the same time as after the first change.
pub(crate) const STEP: Duration = Duration::from_secs(2);

/// Why a file is not shared, or not fetched.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BlobError {
    /// A file cannot be read or written.
    #[error("cannot use the file {}: {source}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// The system's answer.
        source: SystemError,
    },
    /// None of the peers provides it.
    #[error("none of these peers provides the file; {by}: {why}")]
    Refused {
        /// One of them.
        by: EntityId,
        /// Why not.
        why: Why,
    },
    /// It cannot be shared or fetched now, or at all.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// Entries of a folder are missing; all others are there.
    #[error("{missing} entries are missing; {path}: {why}")]
    Incomplete {
        /// How many.
        missing: u64,
        /// One of them, with `/` between the parts of its path.
        path: String,
        /// Why that one is.
        why: Missing,
    },
    /// The mesh was shut down.
    #[error("the mesh is shut down")]
    Shutdown,
}

/// Why an entry of a folder is not there after a fetch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Missing {
    /// A folder is in the place of a file, or something else in that of a folder.
    #[error("something else is in its place")]
    Occupied,
    /// There is a file with other content, and such files are [kept](crate::folder::FetchFolder::keep).
    #[error("a file with other content is there, and is to be kept")]
    Kept,
    /// The disk has no room for it.
    #[error("there is no room for it")]
    NoRoom,
    /// It cannot have this name here.
    #[error("it cannot have this name here")]
    Name,
    /// The file system takes its name for that of another file, which came first.
    #[error("another file has this name here, where capitals or the like make no difference")]
    Twin,
    /// It was changed after it was shared. If it is shared again, it can be fetched.
    #[error("it was changed meanwhile")]
    Changed,
    /// None of the peers provides it.
    #[error("it is not provided: {0}")]
    Refused(Why),
    /// It cannot be written.
    #[error("it cannot be written: {0}")]
    Disk(SystemError),
}

impl BlobError {
    /// Whether the same call may succeed later without a change of arguments.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Failed(Failure::Full))
    }

    pub(crate) fn file(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |why| Self::File { path, source: why.into() }
    }
}

/// A file to be shared; awaiting it reads the file.
#[must_use = "a file is shared when this is awaited"]
#[derive(Debug)]
pub struct ShareFile {
    mesh: Mesh,
    path: PathBuf,
    readers: Readers,
}

impl ShareFile {
    /// Shares it only with nodes that may [read](crate::Right::Read) this name. As long as nobody [guards](Mesh::guard) the name, every
    /// member may: guard it first.
    pub fn under(mut self, name: impl Into<String>) -> Self {
        self.readers = Readers::Of(name.into());
        self
    }

    async fn begin(self) -> Result<SharedFile, BlobError> {
        let Self { mesh, path, readers } = self;
        let failed = BlobError::file(&path);
        let read = rt::blocking(move || Shelf::read_all(File::open(path)?)).await;
        let shelf = read.map_err(|_| BlobError::Shutdown)?.map_err(failed)?;
        let (id, size, count) = (shelf.list.id(), shelf.list.size(), shelf.list.count());
        let shared = share(&mesh, id, count, readers, shelf).await?;
        Ok(SharedFile { id, size, _shared: shared })
    }
}

impl IntoFuture for ShareFile {
    type Output = Result<SharedFile, BlobError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let runtime = self.mesh.rt();
        Box::pin(rt::enter(runtime, self.begin()))
    }
}

/// A file to be fetched; awaiting it fetches it.
#[must_use = "a file is fetched when this is awaited"]
#[derive(Debug)]
pub struct FetchFile {
    mesh: Mesh,
    id: BlobId,
    from: BTreeSet<EntityId>,
    to: PathBuf,
    readers: Readers,
}

impl FetchFile {
    /// While the fetch runs, gives what has arrived to every member that knows the id.
    pub fn pass_on(mut self) -> Self {
        self.readers = Readers::Members;
        self
    }

    /// The same, but only to nodes that may [read](crate::Right::Read) this name here. A guard that another node has set
    /// [for itself](Mesh::guard) does not hold on this one.
    pub fn pass_on_under(mut self, name: impl Into<String>) -> Self {
        self.readers = Readers::Of(name.into());
        self
    }

    async fn begin(self) -> Result<(), BlobError> {
        let Self { mesh, id, from, to, readers } = self;
        let folder = match to.parent() {
            Some(folder) if folder != Path::new("") => folder.to_owned(),
            _ => PathBuf::from("."),
        };
        let failed = BlobError::file(&to);
        let Some(name) = to.file_name().map(OsStr::to_owned) else {
            return Err(failed(io::ErrorKind::InvalidFilename.into()));
        };
        let copy = arrive(&mesh, id, from, readers, folder, u64::MAX).await?;
        with(copy, move |copy| copy.finish(&name)).await?.1.map_err(failed)
    }
}

impl IntoFuture for FetchFile {
    type Output = Result<(), BlobError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let runtime = self.mesh.rt();
        Box::pin(rt::enter(runtime, self.begin()))
    }
}

/// A file that this node gives to others, until this is dropped.
pub struct SharedFile {
    id: BlobId,
    size: u64,
    _shared: Shared,
}

impl fmt::Debug for SharedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedFile").field("id", &self.id).field("size", &self.size).finish_non_exhaustive()
    }
}

impl SharedFile {
    /// Others [fetch](Mesh::fetch_file) the file by this id. The same content has the same id on every node.
    pub const fn id(&self) -> BlobId {
        self.id
    }

    /// Its length in bytes.
    pub const fn size(&self) -> u64 {
        self.size
    }
}

/// A blob that this node gives to others, until this is dropped.
pub(crate) struct Shared {
    _on: On,
    task: Task<()>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Reads a blob for others.
pub(crate) trait Source: Send + 'static {
    /// Bytes of an item: as many as were asked for, or of the list fewer.
    fn read(&mut self, item: u32, offset: u32, len: u32) -> io::Result<Bytes>;

    /// The same, if that takes no time: else it is [read](Self::read).
    fn held(&self, _item: u32, _offset: u32, _len: u32) -> Option<Bytes> {
        None
    }

    /// How long to wait before so many bytes go.
    fn pause(&self, _len: usize) -> Duration {
        Duration::ZERO
    }
}

/// Gives a blob of so many chunks to those readers who know its id.
pub(crate) async fn share(
    mesh: &Mesh,
    blob: BlobId,
    count: u32,
    readers: Readers,
    source: impl Source,
) -> Result<Shared, BlobError> {
    let port = Port::<Exchange>::new(&mesh.inner.builtin);
    let events = port.subscribe(EVENTS);
    let on = On { port: port.clone(), shelf: events.number() };
    port.tell(Command::Share { shelf: on.shelf, blob, count, readers });
    match events.next().await {
        Some(Event::Now { state: State::Failed(why), .. }) => return Err(why.into()),
        Some(_) => {}
        None => return Err(BlobError::Shutdown),
    }
    Ok(Shared { _on: on, task: rt::spawn_on(mesh.rt(), give(port, events, source)) })
}

/// A shelf that the exchange knows of, until this is dropped.
pub(crate) struct On {
    pub port: Port<Exchange>,
    pub shelf: u64,
}

impl Drop for On {
    fn drop(&mut self) {
        self.port.tell(Command::Drop { shelf: self.shelf });
    }
}

impl Mesh {
    /// Shares a file with every member of the mesh that knows its [id](SharedFile::id), or only with those who may read a
    /// [name](ShareFile::under). It stays where it is. Parts that are changed from now on are no longer available.
    ///
    /// `Ok`: the whole file was read, and others can [fetch](Self::fetch_file) it. Dropping the future shares nothing.
    ///
    /// ```
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// # use net_sdk::Mesh;
    /// # let dir = std::env::temp_dir().join(format!("net-share-{}", std::process::id()));
    /// # std::fs::create_dir_all(&dir)?;
    /// # let (film, copy) = (dir.join("film.mp4"), dir.join("copy.mp4"));
    /// # std::fs::write(&film, "a film")?;
    /// let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    /// let shared = b.share_file(&film).await?;
    ///
    /// let a = Mesh::builder().join(&b.invite()).start().await?;
    /// let peer = a.connect(b.ticket()).await?;
    /// a.fetch_file(shared.id(), &[peer], &copy).await?;
    /// assert_eq!(std::fs::read(&copy)?, b"a film");
    /// # std::fs::remove_dir_all(&dir)?;
    /// # Ok(()) }
    /// # tokio::runtime::Runtime::new().unwrap().block_on(run()).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`BlobError::File`] if it cannot be read, or has more than 28 GiB; [`BlobError::Failed`] if this node shares 65,536 files.
    pub fn share_file(&self, path: impl AsRef<Path>) -> ShareFile {
        ShareFile { mesh: self.clone(), path: path.as_ref().to_owned(), readers: Readers::Members }
    }

    /// Fetches a file from all of these peers that have it at the same time, and writes it to `to`, replacing what is there. Each chunk is
    /// verified, so none of the peers has to be trusted, and a slow or missing one delays nothing while another has the file. Others get nothing
    /// of it from this node, unless it is to be [passed on](FetchFile::pass_on).
    ///
    /// `Ok`: the file is complete, has the content that was shared, and is durable. Only its owner may read it, as the permissions at the other end
    /// are not known here. Dropping the future ends the fetch. What has arrived stays next to `to`, in a hidden file that ends with `.part`, and the
    /// next fetch of the same content into that folder resumes.
    ///
    /// While nobody who can be reached has what is missing, it waits: set a [limit](rt::timeout).
    ///
    /// # Errors
    ///
    /// [`BlobError::Refused`] if none of the peers provides the file, [`BlobError::File`] if it cannot be written, [`BlobError::Failed`] if 16
    /// fetches are running, or the id is not that of a file.
    pub fn fetch_file(&self, id: BlobId, from: &[Peer], to: impl AsRef<Path>) -> FetchFile {
        let (from, to) = (from.iter().map(Peer::id).collect(), to.as_ref().to_owned());
        FetchFile { mesh: self.clone(), id, from, to, readers: Readers::Nobody }
    }
}

/// Does something with files where that holds nobody up, and gives them back.
pub(crate) async fn with<S: Send + 'static, T: Send + 'static>(
    mut shelf: S,
    work: impl FnOnce(&mut S) -> T + Send + 'static,
) -> Result<(S, T), BlobError> {
    let work = rt::blocking(move || {
        let done = work(&mut shelf);
        (shelf, done)
    });
    work.await.map_err(|_| BlobError::Shutdown)
}

/// Reads for others, for as long as the file is shared.
async fn give(port: Port<Exchange>, events: Events<Exchange>, mut shelf: impl Source) {
    while let Some(event) = events.next().await {
        if let Event::Wanted { ticket, item, offset, len, .. } = event {
            let mut bytes = shelf.held(item, offset, len);
            if bytes.is_none() {
                let read = with(shelf, move |shelf| shelf.read(item, offset, len).ok());
                let Ok(read) = read.await else { return };
                (shelf, bytes) = read;
            }
            // What cannot be read takes nothing of a limit.
            let pause = bytes.as_ref().map_or(Duration::ZERO, |bytes| shelf.pause(bytes.len()));
            if !pause.is_zero() {
                rt::sleep(pause).await;
            }
            port.tell(Command::Read { ticket, bytes });
        }
    }
}

/// Which peers give nothing of a blob, and whether anything else is waited for.
pub(crate) struct Refusals {
    asked: usize,
    refused: BTreeMap<EntityId, Why>,
    starved: bool,
    /// A grant at which a peer has looked since then may have come after a question that it refused.
    since: Instant,
}

impl Refusals {
    /// So many may have it, and are asked now.
    pub fn of(from: usize, now: Instant) -> Self {
        Self { asked: from.min(MAX_ASKED), refused: BTreeMap::new(), starved: false, since: now - CROSSED }
    }

    /// Whether a question may have overtaken the grant that it needs. Such a refusal does not count: the exchange asks again by itself.
    pub async fn overtook(&mut self, mesh: &Mesh) -> bool {
        let inner = &mesh.inner;
        if !inner.shows.load(Ordering::Relaxed) {
            return false;
        }
        let (now, before) = (inner.runtime.now(), self.refused.len());
        for (by, why) in self.refused.clone() {
            if matches!(why, Why::Denied(_)) && inner.has_seen(by, self.since, now + PATIENCE).await {
                self.refused.remove(&by);
            }
        }
        self.since = now;
        self.refused.len() < before
    }

    /// Takes in what happens. `Some`: nobody gives what is missing, one of them for this reason.
    pub fn see(&mut self, event: &Event) -> Option<(EntityId, Why)> {
        match event {
            // Who had nothing before may have something now. Who lied is not asked again.
            Event::Came { item: 1.., .. } => self.refused.retain(|_, why| *why == Why::Lied),
            Event::Refused { by, why, .. } => _ = self.refused.insert(*by, *why),
            Event::Now { state, .. } => self.starved = *state == State::Starved,
            Event::Came { .. } | Event::Wanted { .. } => {}
        }
        let nobody = self.starved && self.refused.len() == self.asked;
        if nobody { self.refused.first_key_value().map(|(by, why)| (*by, *why)) } else { None }
    }
}

/// Fetches a blob into an unfinished file in this folder, and meanwhile gives it to `readers`. One of more bytes than `most` counts as none.
pub(crate) async fn arrive(
    mesh: &Mesh,
    blob: BlobId,
    from: BTreeSet<EntityId>,
    readers: Readers,
    folder: PathBuf,
    most: u64,
) -> Result<Incoming, BlobError> {
    let (folder, copy) = with(folder, move |folder| Incoming::open(folder, &blob)).await?;
    let mut copy = copy.map_err(BlobError::file(&folder))?;
    let port = Port::<Exchange>::new(&mesh.inner.builtin);
    let events = port.subscribe(EVENTS);
    let on = On { port: port.clone(), shelf: events.number() };
    let (shelf, mut refusals) = (on.shelf, Refusals::of(from.len(), mesh.inner.runtime.now()));
    let from = from.into_iter().collect();
    port.tell(Command::Fetch { shelf, blob, readers, from });
    let (mut unsynced, mut syncing) = (0, None::<Task<_>>);
    loop {
        let event = events.next().await.ok_or(BlobError::Shutdown)?;
        if let Some((by, why)) = refusals.see(&event)
            && !refusals.overtook(mesh).await
        {
            return Err(BlobError::Refused { by, why });
        }
        match event {
            Event::Wanted { ticket, item, offset, len, .. } => {
                let (back, read) = with(copy, move |copy| copy.shelf.read(item, offset, len)).await?;
                copy = back;
                port.tell(Command::Read { ticket, bytes: read.ok() });
            }
            Event::Came { item: 0, bytes, .. } => {
                let (back, there) = with(copy, move |copy| copy.shelf.take_list(bytes)).await?;
                copy = back;
                let there = there.map_err(BlobError::file(&copy.part.path))?;
                if copy.shelf.list.size() > most {
                    copy.part.remove();
                    return Err(Failure::NoBlob.into());
                }
                port.tell(Command::There { shelf, there });
                port.tell(Command::Stored { shelf, item: 0, ok: true });
            }
            Event::Came { item, bytes, .. } => {
                unsynced += bytes.len();
                let write = move |copy: &mut Incoming| {
                    copy.shelf.write(item, &bytes).inspect_err(|why| copy.part.fail(why))
                };
                let (back, written) = with(copy, write).await?;
                copy = back;
                written.map_err(BlobError::file(&copy.part.path))?;
                port.tell(Command::Stored { shelf, item, ok: true });
                if unsynced >= SYNC_EACH && syncing.as_ref().is_none_or(Task::is_finished) {
                    let path = copy.part.path.clone();
                    // Opened anew: so the lock ends with the fetch, and what fails here is told again at the end.
                    syncing = Some(rt::blocking(move || File::open(path)?.sync_data()));
                    unsynced = 0;
                }
            }
            Event::Now { state: State::Whole, .. } => return Ok(copy),
            Event::Now { state: State::Failed(why), .. } => return Err(why.into()),
            Event::Refused { .. } | Event::Now { .. } => {}
        }
    }
}

/// A file with the bytes of a blob.
pub(crate) struct Shelf {
    file: File,
    list: List,
    /// The list as others get it.
    encoded: Bytes,
    since: Since,
    /// The chunk of which others have had a part, if it was read as a whole.
    chunk: Option<(u32, Bytes)>,
}

/// How it shows that a file has other bytes than those that were listed.
#[derive(Clone, Copy)]
enum Since {
    /// Nobody but this task writes to it.
    Own,
    /// It was changed after this time.
    Changed(SystemTime),
    /// Only in the bytes: it was changed right before it was read.
    Unknown,
}

impl Shelf {
    /// The id of what is in the file, and how many chunks it has.
    pub fn about(&self) -> (BlobId, u32) {
        (self.list.id(), self.list.count())
    }

    /// Reads a file from where it stands, and lists its chunks.
    pub fn read_all(mut file: File) -> io::Result<Self> {
        let (mut list, mut ahead) = (List::new(), Vec::new());
        // Shorter chunks might be too many for a list. What is so large rarely has anything put in.
        let (began, about) = (SystemTime::now(), file.metadata()?);
        let is_quiet = |changed: &SystemTime| began.duration_since(*changed).is_ok_and(|age| age > STEP);
        let since = about.modified().ok().filter(is_quiet).map_or(Since::Unknown, Since::Changed);
        let is_large = about.len() > u64::from(MAX_CHUNKS) * MIN_CHUNK as u64;
        loop {
            let missing = MAX_CHUNK - ahead.len();
            (&mut file).take(missing as u64).read_to_end(&mut ahead)?;
            if ahead.is_empty() {
                let encoded = list.to_vec().into();
                return Ok(Self { file, list, encoded, since, chunk: None });
            }
            let len = if is_large { ahead.len() } else { cut(&ahead) };
            if !list.add(&ahead[..len]) {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            ahead.drain(..len);
        }
    }

    fn read_at(&self, place: Range<u64>) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; (place.end - place.start) as usize];
        at::read_exact(&self.file, &mut bytes, place.start)?;
        Ok(bytes)
    }

    /// The list came. Answers which chunks may be here from an earlier fetch: which of them are right, nobody knows.
    fn take_list(&mut self, encoded: Bytes) -> io::Result<Has> {
        self.list = List::decode_exact(&encoded).map_err(|_| io::ErrorKind::InvalidData)?;
        self.encoded = encoded;
        let len = self.file.metadata()?.len();
        let is_there = |item| self.list.place(item).is_some_and(|place| place.end <= len);
        Ok(Has::new(self.list.count(), is_there))
    }

    /// Writes a chunk that was checked.
    fn write(&self, item: u32, bytes: &[u8]) -> io::Result<()> {
        self.list.places(item).try_for_each(|place| at::write_all(&self.file, bytes, place.start))
    }
}

impl Source for Shelf {
    fn read(&mut self, item: u32, offset: u32, len: u32) -> io::Result<Bytes> {
        let Some(place) = self.list.place(item) else {
            let start = self.encoded.len().min(offset as usize);
            return Ok(self.encoded.slice(start..self.encoded.len().min(start + len as usize)));
        };
        let start = place.end.min(place.start + u64::from(offset));
        let end = place.end.min(start + u64::from(len));
        let changed = match self.since {
            Since::Own => return Ok(self.read_at(start..end)?.into()),
            Since::Changed(time) => Some(time),
            Since::Unknown => None,
        };
        if changed.is_some() {
            let bytes = self.read_at(start..end)?;
            if self.file.metadata()?.modified().ok() == changed {
                return Ok(bytes.into());
            }
        }
        let chunk = if let Some((_, chunk)) = self.chunk.take().filter(|(known, _)| *known == item) {
            chunk
        } else {
            let chunk = Bytes::from(self.read_at(place.clone())?);
            // Who gives other bytes than it listed counts as a liar, and gives nothing more.
            if !self.list.is(item, &chunk) {
                return Err(io::ErrorKind::InvalidData.into());
            }
            chunk
        };
        if end < place.end {
            self.chunk = Some((item, chunk.clone()));
        }
        Ok(chunk.slice((start - place.start) as usize..(end - place.start) as usize))
    }
}

/// A blob that is fetched into a file.
pub(crate) struct Incoming {
    pub part: Part,
    shelf: Shelf,
}

impl Incoming {
    /// Goes on with what an earlier fetch left in a folder, or begins.
    fn open(folder: &Path, blob: &BlobId) -> io::Result<Self> {
        let part = Part::open(&fs::canonicalize(folder)?, blob)?;
        let (file, list, encoded) = (part.file.try_clone()?, List::new(), Bytes::new());
        let shelf = Shelf { file, list, encoded, since: Since::Own, chunk: None };
        Ok(Self { part, shelf })
    }

    /// Gives the whole file this name, durable. What other fetches of this blob left is of no use any more.
    fn finish(&mut self, name: &OsStr) -> io::Result<()> {
        self.part.file.set_len(self.shelf.list.size())?;
        // After a sync that failed, chunks can be read that no later one brings to the disk: the next fetch must not find them.
        self.part.file.sync_all().inspect_err(|_| self.part.remove())?;
        straight::rename(&self.part.path, &self.part.path.with_file_name(name))?;
        let folder = self.part.path.parent().ok_or(io::ErrorKind::InvalidFilename)?;
        sync_names(folder)?;
        Part::tidy(folder, &self.shelf.list.id());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_many_learns_that_all_refuse() {
        let mut refusals = Refusals::of(100, Instant::ZERO + CROSSED);
        assert_eq!(refusals.see(&Event::Now { shelf: 1, state: State::Starved }), None);
        let last = (1..=MAX_ASKED).map(|n| {
            let refused = Event::Refused { shelf: 1, by: EntityId([n as u8; 32]), why: Why::NotHere };
            refusals.see(&refused).is_some()
        });
        assert_eq!(last.collect::<Vec<_>>(), [vec![false; MAX_ASKED - 1], vec![true]].concat());
    }

    #[test]
    fn a_part_belongs_to_one_fetch_and_the_next_one_goes_on_from_there() {
        let dir = std::env::temp_dir().join(format!("net-sdk-part-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let mut list = List::new();
        assert!([&b"one"[..], b"three", b"one"].into_iter().all(|chunk| list.add(chunk)));
        let (blob, encoded) = (list.id(), Bytes::from(list.to_vec()));
        let mut copy = Incoming::open(&dir, &blob).unwrap();
        assert_eq!(copy.shelf.take_list(encoded.clone()).unwrap(), Has::none(3));
        copy.shelf.write(1, b"one").unwrap();
        // Another fetch has another one.
        let mut other = Incoming::open(&dir, &blob).unwrap();
        assert!(other.part.path != copy.part.path);
        assert_eq!(other.shelf.take_list(encoded.clone()).unwrap(), Has::none(3));
        other.part.remove();
        drop(copy);
        let mut copy = Incoming::open(&dir, &blob).unwrap();
        assert_eq!(copy.shelf.take_list(encoded.clone()).unwrap(), Has::all(3));
        assert_eq!(copy.shelf.read(0, 0, 1_000).unwrap(), encoded);
        assert_eq!(&copy.shelf.read(3, 1, 100).unwrap()[..], b"ne");
        copy.shelf.write(2, b"three").unwrap();
        let to = dir.join("film");
        copy.finish("film".as_ref()).unwrap();
        assert_eq!(fs::read(&to).unwrap(), b"onethreeone");
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn of_a_file_that_was_changed_others_get_what_stayed() {
        let path = std::env::temp_dir().join(format!("net-sdk-changed-{}", std::process::id()));
        let mut data = vec![0u8; MAX_CHUNK];
        data.extend_from_slice(b"end");
        let (now, hour) = (SystemTime::now(), Duration::from_secs(3600));
        // Where the clock of a file system is slow, nothing but the bytes may show a change.
        for (before, after) in [(now - hour, now), (now + hour, now + hour)] {
            let write = |data: &[u8], time| {
                fs::write(&path, data).unwrap();
                File::options().write(true).open(&path).unwrap().set_modified(time).unwrap();
            };
            data[9] = 0;
            write(&data, before);
            let mut shelf = Shelf::read_all(File::open(&path).unwrap()).unwrap();
            assert_eq!((shelf.list.count(), shelf.read(2, 0, 2).unwrap().len()), (2, 2));
            data[9] = 1;
            write(&data, after);
            assert!(shelf.read(1, 0, 2).is_err());
            assert_eq!(&shelf.read(2, 1, 9).unwrap()[..], b"nd");
        }
        fs::remove_file(&path).unwrap();
    }
}
