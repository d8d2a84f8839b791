//! Folders for others, and from them: [`Mesh::share_folder`] and [`Mesh::fetch_folder`].
//!
//! `scan` finds what is to be shared, `pack` makes a catalogue and blobs of it, and `give` reads them for others. Where the folder goes,
//! `compare` finds out what is there already, `fetch` gets the blobs, `block` knows to which files their bytes belong, and `write` gives files
//! their names when they are durable. `docs/protocol/exchange.md` has the format.

mod block;
mod chunks;
mod compare;
mod fetch;
mod give;
mod known;
mod mode;
mod pack;
mod place;
mod records;
mod scan;
#[cfg(test)]
mod tests;
mod twins;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::future::{Future, IntoFuture};
use std::io::{self, Seek};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::SystemTime;

use async_channel::Receiver;
pub use net_proto::exchange::PathError;
use net_proto::exchange::{BlobId, Readers};
use net_proto::identity::EntityId;

pub use crate::blob::Missing;
use crate::blob::{self, Shared};
use crate::error::SystemError;
use crate::rt::{self, Task};
use crate::{BlobError, Mesh, Peer};
use give::{Pace, Shelf, Store};
use scan::{Rules, Scanned, Watch};

/// Events of a fetch that wait for whoever listens.
const EVENTS: usize = 1024;

/// Something below a path that is to be shared.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// What others know it by: relative, with `/` between its parts.
    pub path: &'a str,
    /// Where it lies.
    pub source: &'a Path,
    /// Whether it is a folder. If it is left out, so is all that is in it.
    pub is_folder: bool,
}

/// Why something is not shared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeftOut {
    /// It is a link that leads out of the folder, or could: nobody else has what is there.
    #[error("it is a link that leads out of the folder")]
    Link,
    /// It is a socket, a device or something like that.
    #[error("it is neither a file nor a folder")]
    Special,
    /// Others could not use its name.
    #[error(transparent)]
    Name(#[from] PathError),
    /// Others could not read its name.
    #[error("its name is not UTF-8")]
    NotUtf8,
    /// It cannot be read.
    #[error("it cannot be read: {0}")]
    Unreadable(SystemError),
}

/// What became of an entry of a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was not there before.
    New,
    /// It took the place of a file with other content.
    Replaced,
    /// It was there already, with the same content.
    Same,
    /// It is not there.
    Missing(Missing),
}

/// What happens while a folder is fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FolderEvent {
    /// All entries were compared with what is there; now the rest is fetched.
    Begins {
        /// Files in the folder.
        files: u64,
        /// Their size in bytes.
        bytes: u64,
        /// Bytes of those that are there already.
        here: u64,
    },
    /// So many more bytes are there.
    Bytes(u64),
    /// An entry is settled, and durable; in a [dry run](FetchFolder::dry_run) this would become of it. Each is told once.
    Entry {
        /// Its path in the folder, with `/` between the parts.
        path: String,
        /// What became of it.
        outcome: Outcome,
    },
}

/// What a fetch came to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fetched {
    /// Files, folders and links.
    pub entries: u64,
    /// Those that are not there.
    pub missing: u64,
    /// Bytes that were fetched, or copied from elsewhere in the folder.
    pub bytes: u64,
}

/// What is in a shared folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Folders, the shared ones among them.
    pub folders: u64,
    /// Files.
    pub files: u64,
    /// Symbolic links.
    pub links: u64,
    /// Bytes of all files.
    pub bytes: u64,
}

/// A folder to be shared; awaiting it reads all files.
#[must_use = "a folder is shared when this is awaited"]
pub struct ShareFolder {
    mesh: Mesh,
    paths: Vec<PathBuf>,
    rules: Rules,
    watch: Watch,
    limit: Option<u64>,
    apart: bool,
    readers: Readers,
}

impl fmt::Debug for ShareFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShareFolder").field("paths", &self.paths).finish_non_exhaustive()
    }
}

impl ShareFolder {
    /// Adds another file or folder. Each has the name under which others get it, so no two may have the same. One that is not there
    /// is [left out](SharedFolder::left_out).
    pub fn and(mut self, path: impl AsRef<Path>) -> Self {
        self.paths.push(path.as_ref().to_owned());
        self
    }

    /// Shares it only with nodes that may [read](crate::Right::Read) this name. As long as nobody [guards](Mesh::guard) the name, every
    /// member may: guard it first.
    pub fn under(mut self, name: impl Into<String>) -> Self {
        self.readers = Readers::Of(name.into());
        self
    }

    /// Leaves out all for which this is true. It is asked about a folder before what is in it.
    pub fn leave_out(mut self, rule: impl FnMut(&Candidate<'_>) -> bool + Send + 'static) -> Self {
        self.rules = Box::new(rule);
        self
    }

    /// Tells how many more bytes were read, again and again.
    pub fn watch(mut self, watch: impl FnMut(u64) + Send + 'static) -> Self {
        self.watch = Box::new(watch);
        self
    }

    /// Gives others at most so many bytes a second, all of them together.
    pub const fn limit(mut self, bytes_per_second: u64) -> Self {
        self.limit = Some(bytes_per_second);
        self
    }

    /// Sends small files one by one, and not some together, and does not trust the time of a file to show a change. That takes longer, but
    /// one that changes all the time keeps back no other.
    pub const fn apart(mut self) -> Self {
        self.apart = true;
        self
    }

    async fn begin(self) -> Result<SharedFolder, BlobError> {
        let Self { mesh, paths, rules, watch, limit, apart, readers } = self;
        let read = rt::blocking(move || {
            let read = read(roots(paths)?, rules, watch, limit, apart);
            read.map_err(BlobError::file(&std::env::temp_dir()))
        });
        let Read { catalogue, store, contents, left_out } = read.await.map_err(|_| BlobError::Shutdown)??;
        let ((id, count), store) = (catalogue.about(), Arc::new(store));
        let mut shared = vec![blob::share(&mesh, id, count, readers.clone(), catalogue).await?];
        for (number, packed) in store.blobs.iter().enumerate() {
            let shelf = Shelf { store: store.clone(), blob: number };
            shared.push(blob::share(&mesh, packed.id, packed.count, readers.clone(), shelf).await?);
        }
        Ok(SharedFolder { id, contents, left_out, store, _shared: shared })
    }
}

impl IntoFuture for ShareFolder {
    type Output = Result<SharedFolder, BlobError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let runtime = self.mesh.rt();
        Box::pin(rt::enter(runtime, self.begin()))
    }
}

/// A folder that was read.
struct Read {
    catalogue: blob::Shelf,
    store: Store,
    contents: Contents,
    left_out: Vec<(PathBuf, LeftOut)>,
}

fn read(
    Roots { named: roots, unusable }: Roots,
    rules: Rules,
    watch: Watch,
    limit: Option<u64>,
    apart: bool,
) -> io::Result<Read> {
    // A file that is mapped into memory changes while its time stays.
    let began = if apart { SystemTime::UNIX_EPOCH } else { SystemTime::now() };
    let Scanned { packs, contents, mut left_out } = scan::scan(&roots, rules, watch, apart)?;
    left_out.extend(unusable.into_iter().map(|(path, why)| (path, LeftOut::Unreadable(why.into()))));
    let mut catalogue = packs.catalogue.try_clone()?;
    catalogue.rewind()?;
    let catalogue = blob::Shelf::read_all(catalogue)?;
    let store = Store::new(began, roots, packs.catalogue, packs.lists, packs.blobs, limit.map(Pace::of));
    Ok(Read { catalogue, store, contents, left_out })
}

/// The paths that were given.
#[derive(Default)]
struct Roots {
    /// By the names that others get them under.
    named: BTreeMap<String, PathBuf>,
    unusable: Vec<(PathBuf, io::Error)>,
}

fn roots(paths: Vec<PathBuf>) -> Result<Roots, BlobError> {
    let mut roots = Roots::default();
    for path in paths {
        match root(&path) {
            Ok((name, _)) if roots.named.contains_key(&name) => {
                let why = io::Error::new(io::ErrorKind::AlreadyExists, "another path has the same name");
                return Err(BlobError::file(&path)(why));
            }
            Ok((name, whole)) => _ = roots.named.insert(name, whole),
            Err(why) => roots.unusable.push((path, why)),
        }
    }
    if roots.named.is_empty()
        && let Some((path, why)) = roots.unusable.pop()
    {
        return Err(BlobError::file(&path)(why));
    }
    Ok(roots)
}

/// The name that others get a path under, and where it leads.
fn root(path: &Path) -> io::Result<(String, PathBuf)> {
    let what = fs::metadata(path)?;
    // Below a folder such things are passed over. Who names one expects its bytes.
    if !what.is_file() && !what.is_dir() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, LeftOut::Special));
    }
    let whole = fs::canonicalize(path)?;
    // A link has a name of its own, which is the one that was given.
    let name = path.file_name().or_else(|| whole.file_name()).and_then(|name| name.to_str());
    let unnamed = || io::Error::new(io::ErrorKind::InvalidFilename, "others could not use its name");
    Ok((name.ok_or_else(unnamed)?.to_owned(), whole))
}

/// Folders and files that this node gives to others, until this is dropped.
pub struct SharedFolder {
    id: BlobId,
    contents: Contents,
    left_out: Vec<(PathBuf, LeftOut)>,
    store: Arc<Store>,
    _shared: Vec<Shared>,
}

impl fmt::Debug for SharedFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedFolder")
            .field("id", &self.id)
            .field("contents", &self.contents)
            .finish_non_exhaustive()
    }
}

impl SharedFolder {
    /// Others [fetch](Mesh::fetch_folder) the folder by this id.
    pub const fn id(&self) -> BlobId {
        self.id
    }

    /// What is in it.
    pub const fn contents(&self) -> Contents {
        self.contents
    }

    /// What was found and cannot be shared, and why; not what a [rule](ShareFolder::leave_out) left out.
    pub fn left_out(&self) -> &[(PathBuf, LeftOut)] {
        &self.left_out
    }

    /// Bytes of files that were given to others so far.
    pub fn given(&self) -> u64 {
        self.store.given()
    }
}

/// A folder to be fetched; awaiting it fetches it.
#[must_use = "a folder is fetched when this is awaited, or begun"]
#[derive(Debug)]
pub struct FetchFolder {
    mesh: Mesh,
    id: BlobId,
    from: BTreeSet<EntityId>,
    into: PathBuf,
    keeps: bool,
    looks: bool,
}

impl FetchFolder {
    /// Leaves files with other content as they are. Those count as missing.
    pub const fn keep(mut self) -> Self {
        self.keeps = true;
        self
    }

    /// Changes nothing, and only tells what would become of each entry.
    pub const fn dry_run(mut self) -> Self {
        self.looks = true;
        self
    }

    /// Begins, for whoever wants to know what happens meanwhile.
    pub fn begin(self) -> FolderFetch {
        let Self { mesh, id, from, into, keeps, looks } = self;
        let (events, seen) = async_channel::bounded(EVENTS);
        let runtime = mesh.rt();
        let task = rt::spawn_on(runtime, async move {
            let made = blob::with(into, move |into| {
                if !looks {
                    fs::create_dir_all(&*into)?;
                }
                fs::canonicalize(&*into)
            });
            let (into, root) = made.await?;
            let root = root.map_err(BlobError::file(&into))?;
            fetch::run(fetch::Job { mesh, id, from, how: write::How { root, keeps, looks } }, events).await
        });
        FolderFetch { seen, task }
    }
}

impl IntoFuture for FetchFolder {
    type Output = Result<Fetched, BlobError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.begin().done())
    }
}

/// A folder that is being fetched. Dropping this ends the fetch; what has arrived stays, and the next one resumes.
#[derive(Debug)]
pub struct FolderFetch {
    seen: Receiver<FolderEvent>,
    task: Task<Result<Fetched, BlobError>>,
}

impl Drop for FolderFetch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl FolderFetch {
    /// The next thing that happens; `None`: that was all, and [`Self::done`] says what came of it. The fetch waits for whoever does not
    /// ask. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<FolderEvent> {
        self.seen.recv().await.ok()
    }

    /// Waits for the end.
    ///
    /// `Ok`: every entry is there, verified and durable.
    ///
    /// # Errors
    ///
    /// Those of [`Mesh::fetch_folder`].
    pub async fn done(mut self) -> Result<Fetched, BlobError> {
        while self.next().await.is_some() {}
        (&mut self.task).await.map_err(|_| BlobError::Shutdown)?
    }
}

impl Mesh {
    /// Shares a folder, or a file, with every member of the mesh that knows its [id](SharedFolder::id), or only with those who may read a
    /// [name](ShareFolder::under). All stays where it is. What is changed from now on is no longer available.
    ///
    /// `Ok`: all files were read, and others can [fetch](Self::fetch_folder) them; [`SharedFolder::left_out`] has what cannot be shared.
    /// Dropping the future shares nothing.
    ///
    /// ```
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// # use net_sdk::Mesh;
    /// # let dir = std::env::temp_dir().join(format!("net-share-folder-{}", std::process::id()));
    /// # let (photos, copies) = (dir.join("photos"), dir.join("copies"));
    /// # std::fs::create_dir_all(&photos)?;
    /// # std::fs::write(photos.join("sea.jpg"), "blue")?;
    /// let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    /// let shared = b.share_folder(&photos).await?;
    ///
    /// let a = Mesh::builder().join(&b.invite()).start().await?;
    /// let peer = a.connect(b.ticket()).await?;
    /// a.fetch_folder(shared.id(), &[peer], &copies).await?;
    /// assert_eq!(std::fs::read(copies.join("photos/sea.jpg"))?, b"blue");
    /// # std::fs::remove_dir_all(&dir)?;
    /// # Ok(()) }
    /// # tokio::runtime::Runtime::new().unwrap().block_on(run()).unwrap();
    /// ```
    ///
    /// # Errors
    ///
    /// [`BlobError::File`] if none of the paths is a file or a folder, two have the same name, or there is no room for the catalogue among
    /// the temporary files;
    /// [`BlobError::Failed`] if this node shares too much.
    pub fn share_folder(&self, path: impl AsRef<Path>) -> ShareFolder {
        ShareFolder {
            mesh: self.clone(),
            paths: vec![path.as_ref().to_owned()],
            rules: Box::new(|_| false),
            watch: Box::new(|_| ()),
            limit: None,
            apart: false,
            readers: Readers::Members,
        }
    }

    /// Fetches a shared folder from all of these peers that have it, into the folder `into`, which is made if it is missing. Only what is not
    /// there already is fetched, and each file is verified. A file replaces one of its name when it is complete.
    ///
    /// `Ok`: every entry is there, with the content that was shared, and durable. Nobody has access to a file who had none at the sender,
    /// or to the file that it replaces. Dropping the future ends the fetch; what has arrived stays, and the next one resumes.
    ///
    /// While nobody who can be reached has what is missing, it waits: set a [limit](rt::timeout).
    ///
    /// # Errors
    ///
    /// [`BlobError::Incomplete`] if entries are missing; all others are there. [`BlobError::Refused`] if none of the peers provides the
    /// folder, [`BlobError::File`] if `into` cannot be used, [`BlobError::Failed`] if the id is not that of a folder.
    pub fn fetch_folder(&self, id: BlobId, from: &[Peer], into: impl AsRef<Path>) -> FetchFolder {
        let (from, into) = (from.iter().map(Peer::id).collect(), into.as_ref().to_owned());
        FetchFolder { mesh: self.clone(), id, from, into, keeps: false, looks: false }
    }

    /// Removes unfinished files below a folder with which no fetch went on for a week. A fetch does so only in the folders that it visits.
    ///
    /// `Ok`: all that could be removed was. Dropping the future does not stop it.
    ///
    /// # Errors
    ///
    /// [`BlobError::File`] if the folder cannot be read.
    pub async fn tidy_folder(&self, folder: impl AsRef<Path>) -> Result<(), BlobError> {
        let folder = folder.as_ref().to_owned();
        let failed = BlobError::file(&folder);
        let tidied = async { rt::blocking(move || tidy(folder)).await };
        rt::enter(self.rt(), tidied).await.map_err(|_| BlobError::Shutdown)?.map_err(failed)
    }
}

fn tidy(root: PathBuf) -> io::Result<()> {
    let mut folders = vec![fs::read_dir(fs::canonicalize(root)?)?];
    while let Some(folder) = folders.last_mut() {
        let Some(entry) = folder.next() else {
            folders.pop();
            continue;
        };
        let Ok(entry) = entry else { continue };
        // Links are not followed.
        if entry.file_type().is_ok_and(|what| what.is_dir()) {
            folders.extend(fs::read_dir(entry.path()));
        } else if entry.file_name().to_str().is_some_and(blob::part::is_part) {
            blob::part::Part::forgotten(&entry.path()).iter().for_each(blob::part::Part::remove);
        }
    }
    Ok(())
}
