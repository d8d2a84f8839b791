//! Files of a directory, served by the threads that all files of the process share.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use net_proto::storage::{Storage, StoreError, StoreOp, StoreResult, Stored, Ticket};

use super::{check_folder, check_name, files_of};
use crate::bell::lock;
use crate::pool::POOL;

/// Once so many files are opened, handles of those that rest are closed. A process may have 1,024 as a rule: a node can have hundreds of
/// logs, and an outbox has a file for each life that could not send.
const HANDLES: usize = 4;
/// Most operations under way, each on a thread: so many files are synced at a time.
const THREADS: usize = 4;
/// Operations that are looked through for one that need not wait.
const AHEAD: usize = 64;

/// The storages that were dropped with operations under way for which nobody waits.
static LEFT: Mutex<Vec<Left>> = Mutex::new(Vec::new());

struct Left {
    dir: PathBuf,
    shared: Arc<Shared>,
    /// Those that were opened there since.
    later: Vec<Weak<Shared>>,
}

/// Files of a directory. Dropping it waits for what was submitted, unless that was [given up](Storage::give_up), and releases the locks.
pub struct FileStorage {
    shared: Arc<Shared>,
    dir: PathBuf,
    /// Whoever polls does the work.
    inline: bool,
    is_given_up: bool,
}

struct Shared {
    turns: Mutex<Turns>,
    /// An operation is done, after the pool was told to begin no more; or an earlier storage is.
    done: Condvar,
    files: Mutex<Files>,
    /// [`run`], unless a test wants something to go wrong.
    work: fn(&Mutex<Files>, &StoreOp) -> StoreResult,
}

impl Shared {
    /// Carries out an operation. One that panics has an answer, too, as somebody waits for that; nobody knows what it did to its files.
    fn run(&self, op: &StoreOp) -> StoreResult {
        catch_unwind(AssertUnwindSafe(|| (self.work)(&self.files, op))).unwrap_or_else(|_| {
            lock(&self.files).poisoned.extend(files_of(op).into_iter().flatten().map(String::from));
            Err(StoreError::Io)
        })
    }

    /// The same on a thread that is not of the pool.
    fn run_here(&self, op: &StoreOp) -> StoreResult {
        drop(self.done.wait_while(lock(&self.turns), |turns| turns.earlier > 0));
        self.run(op)
    }

    /// The locks go now, though a thread that was called may come later.
    fn close(&self) {
        let mut files = lock(&self.files);
        let closed = Files::new(&files.dir);
        *files = closed;
    }
}

/// What was submitted, and what came of it.
#[derive(Default)]
struct Turns {
    waiting: VecDeque<(Ticket, Arc<StoreOp>)>,
    under_way: Vec<Arc<StoreOp>>,
    results: VecDeque<(Ticket, StoreResult)>,
    waker: Option<Waker>,
    /// A thread was asked for, and has not come yet.
    has_called: bool,
    /// The pool begins nothing more.
    over: bool,
    /// It is among those that are [`LEFT`],
    is_left: bool,
    /// or waits for so many of them, without a thread.
    earlier: usize,
}

impl Turns {
    /// The first operation that a thread may begin: it need not wait for one before it.
    fn free(&self) -> Option<usize> {
        if self.over || self.earlier > 0 || self.under_way.len() >= THREADS {
            return None;
        }
        (0..self.waiting.len().min(AHEAD)).find(|at| {
            let before = self.waiting.iter().take(*at).map(|(_, op)| op);
            !before.chain(&self.under_way).any(|other| clash(&self.waiting[*at].1, other))
        })
    }

    /// Takes that operation, which is under way from now on.
    fn begin(&mut self) -> Option<(Ticket, Arc<StoreOp>)> {
        let at = self.free()?;
        let (ticket, op) = self.waiting.remove(at)?;
        self.under_way.push(op.clone());
        Some((ticket, op))
    }
}

/// Whether one of two operations has to wait for the other.
fn clash(one: &StoreOp, other: &StoreOp) -> bool {
    let is_read = |op: &StoreOp| matches!(op, StoreOp::Read { .. });
    let is_sync = |op: &StoreOp| matches!(op, StoreOp::Sync { .. });
    if is_read(one) && is_sync(other) || is_sync(one) && is_read(other) {
        return false;
    }
    let others = files_of(other);
    files_of(one).into_iter().flatten().any(|file| others.contains(&Some(file)))
}

impl FileStorage {
    /// Opens `dir`; creates it with mode 0700 if it is missing. The first one in a process starts a thread.
    pub fn open(dir: &Path) -> io::Result<Self> {
        // The program may change its working directory.
        let dir = &std::path::absolute(dir.join("."))?;
        make_dir(dir)?;
        POOL.ready()?;
        let (turns, done, files) = (Mutex::default(), Condvar::new(), Mutex::new(Files::new(dir)));
        let shared = Arc::new(Shared { turns, done, files, work: run });
        for left in lock(&LEFT).iter_mut().filter(|left| left.dir == *dir) {
            left.later.retain(|later| later.strong_count() > 0);
            left.later.push(Arc::downgrade(&shared));
            lock(&shared.turns).earlier += 1;
        }
        Ok(Self { shared, dir: dir.into(), inline: false, is_given_up: false })
    }

    /// Forgets what has not begun. Whether something is under way: then the thread that ends that closes the files.
    fn leave(&self) -> bool {
        let (mut left, mut turns) = (lock(&LEFT), lock(&self.shared.turns));
        turns.waiting.clear();
        turns.is_left = !turns.under_way.is_empty();
        if turns.is_left {
            left.push(Left { dir: self.dir.clone(), shared: self.shared.clone(), later: Vec::new() });
        }
        turns.is_left
    }

    /// Waits for what is under way. What has not begun is left to the caller, as the pool may have no thread for it.
    fn end(&self) {
        let mut turns = lock(&self.shared.turns);
        turns.over = true;
        while !turns.under_way.is_empty() {
            turns = self.shared.done.wait(turns).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// Makes a folder, and those above it. The name of each is durable before there is anything in it.
fn make_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    make_dir(above(dir))?;
    let mut builder = fs::DirBuilder::new();
    // Somebody else may have made it just now.
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(dir)?;
    // Where that fails, the next attempt makes it anew.
    sync_above(dir).inspect_err(|_| _ = fs::remove_dir(dir))
}

/// The names of the folders in a directory, also of links to some, sorted. None if it is missing.
pub fn folders(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        names.extend(entry.file_name().into_string().ok().filter(|_| entry.path().is_dir()));
    }
    names.sort_unstable();
    Ok(names)
}

/// The folder that has the name of this one.
fn above(dir: &Path) -> &Path {
    match dir.parent() {
        Some(above) if above.as_os_str().is_empty() => Path::new("."),
        Some(above) => above,
        None => dir,
    }
}

/// Makes the name of a folder durable.
fn sync_above(dir: &Path) -> io::Result<()> {
    match sync_names(above(dir)) {
        // What may not be read cannot be synced, and what may not be written has nothing new.
        Err(why)
            if matches!(why.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem) =>
        {
            Ok(())
        }
        synced => synced,
    }
}

/// Calls a thread if there is something that need not wait. That one calls the next.
fn help(shared: &Arc<Shared>, turns: &mut Turns) {
    if !turns.has_called && turns.free().is_some() {
        turns.has_called = true;
        let its = shared.clone();
        POOL.run(move || serve(&its));
    }
}

/// Carries out operations until none can begin, or others need the thread.
fn serve(shared: &Arc<Shared>) {
    let mut turns = lock(&shared.turns);
    turns.has_called = false;
    while let Some((ticket, op)) = turns.begin() {
        help(shared, &mut turns);
        drop(turns);
        let result = shared.run(&op);
        turns = lock(&shared.turns);
        turns.under_way.retain(|other| !Arc::ptr_eq(other, &op));
        turns.results.push_back((ticket, result));
        if turns.over {
            shared.done.notify_all();
        }
        if turns.is_left && turns.under_way.is_empty() {
            drop(turns);
            return make_way(shared);
        }
        let waker = turns.waker.take();
        drop(turns);
        waker.into_iter().for_each(Waker::wake);
        turns = lock(&shared.turns);
        if POOL.is_short() {
            return help(shared, &mut turns);
        }
    }
}

/// The last operation of a storage that was left is over.
fn make_way(shared: &Arc<Shared>) {
    shared.close();
    let left: Vec<Left> = lock(&LEFT).extract_if(.., |left| Arc::ptr_eq(&left.shared, shared)).collect();
    for later in left.iter().flat_map(|left| &left.later).filter_map(Weak::upgrade) {
        let mut turns = lock(&later.turns);
        turns.earlier -= 1;
        later.done.notify_all();
        help(&later, &mut turns);
    }
}

impl Storage for FileStorage {
    fn submit(&mut self, ticket: Ticket, op: StoreOp) {
        self.is_given_up = false;
        let mut turns = lock(&self.shared.turns);
        turns.waiting.push_back((ticket, Arc::new(op)));
        help(&self.shared, &mut turns);
    }

    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<(Ticket, StoreResult)> {
        let mut turns = lock(&self.shared.turns);
        if let Some(result) = turns.results.pop_front() {
            return Poll::Ready(result);
        }
        if self.inline {
            // Nothing waits: nobody will have to be woken.
            let Some((ticket, op)) = turns.waiting.pop_front() else { return Poll::Pending };
            drop(turns);
            return Poll::Ready((ticket, self.shared.run_here(&op)));
        }
        turns.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    fn inline(&mut self) -> bool {
        self.end();
        self.inline = true;
        true
    }

    fn give_up(&mut self) {
        self.is_given_up = true;
    }
}

impl Drop for FileStorage {
    fn drop(&mut self) {
        if self.is_given_up && self.leave() {
            return;
        }
        self.end();
        let waiting = std::mem::take(&mut lock(&self.shared.turns).waiting);
        waiting.into_iter().for_each(|(_, op)| _ = self.shared.run_here(&op));
        self.shared.close();
    }
}

#[cfg(unix)]
fn write_at(file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, data, offset)
}

#[cfg(not(unix))]
fn write_at(mut file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    io::Write::write_all(&mut file, data)
}

/// Whether the file is not at this path any more. It takes writes and syncs as before, but no later start finds them.
#[cfg(unix)]
fn is_gone(file: &File, path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    match (file.metadata(), fs::metadata(path)) {
        (Ok(own), Ok(named)) => (own.dev(), own.ino()) != (named.dev(), named.ino()),
        (_, named) => named.is_err_and(|why| why.kind() == io::ErrorKind::NotFound),
    }
}

#[cfg(not(unix))]
fn is_gone(_: &File, _: &Path) -> bool {
    false
}

/// The free room of the device that has a folder, in bytes.
#[cfg(any(target_os = "linux", target_os = "android"))]
fn space(dir: &Path) -> io::Result<u64> {
    let device = rustix::fs::statvfs(dir)?;
    // A file system without a size, as some in user space, has zeros for all of it.
    Ok(if device.f_blocks == 0 { u64::MAX } else { device.f_bavail.saturating_mul(device.f_frsize) })
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
#[allow(clippy::unnecessary_wraps)] // as above
fn space(_: &Path) -> io::Result<u64> {
    Ok(u64::MAX)
}

/// The directory as it is in use.
struct Files {
    dir: PathBuf,
    open: HashMap<String, Opened>,
    poisoned: HashSet<String>,
    /// Folders whose names were synced. A program that was killed may have left some that no disk has.
    synced: HashSet<String>,
}

/// An opened file.
struct Opened {
    /// `None`: it rests, and is opened again when it is used.
    handle: Option<Arc<File>>,
    /// The lock would go with the handle.
    locked: bool,
    /// Written since the last sync. The system may forget with the last handle that it could not keep that.
    unsynced: bool,
}

/// Carries out an operation. Names change under the lock; what is in files is read, written and synced outside of it.
fn run(files: &Mutex<Files>, op: &StoreOp) -> StoreResult {
    match op {
        StoreOp::Open { file, exclusive } => lock(files).open(file, *exclusive),
        StoreOp::Write { file, offset, data } => {
            let handle = lock(files).changing(file)?;
            write_at(&handle, *offset, data).map_err(error)?;
            Ok(Stored::Done)
        }
        StoreOp::Sync { file } => {
            let handle = lock(files).file(file)?;
            let path = lock(files).dir.join(file);
            // The content, and the length if that changed; not the times, which would cost a journal's commit.
            let (synced, is_gone) = (handle.sync_data(), is_gone(&handle, &path));
            let mut files = lock(files);
            synced.map_err(|why| files.spoilt(&[file.as_str()], why))?;
            if is_gone {
                drop(files);
                tracing::error!(file = %path.display(), "a file was removed, moved or replaced while it was written");
                return Err(StoreError::NotFound);
            }
            files.open.get_mut(file).into_iter().for_each(|opened| opened.unsynced = false);
            Ok(Stored::Done)
        }
        StoreOp::Read { file, offset, len } => {
            // Also after a failed sync: what was durable before is there.
            let handle = lock(files).handle(file)?;
            let there = handle.metadata().map_err(error)?.len().saturating_sub(*offset);
            let mut data = vec![0; usize::try_from((*len).min(there)).map_err(|_| StoreError::Io)?];
            let mut file = &*handle;
            file.seek(SeekFrom::Start(*offset)).map_err(error)?;
            file.read_exact(&mut data).map_err(error)?;
            Ok(Stored::Data(data))
        }
        StoreOp::Truncate { file, len } => {
            let handle = lock(files).changing(file)?;
            handle.set_len(*len).map_err(error)?;
            Ok(Stored::Done)
        }
        StoreOp::Rename { from, to } => lock(files).rename(from, to),
        StoreOp::Remove { file } => lock(files).remove(file),
        StoreOp::List => lock(files).list(""),
        StoreOp::ListIn { folder } => {
            check_folder(folder)?;
            lock(files).list(folder)
        }
        StoreOp::Space => {
            let dir = lock(files).dir.clone();
            Ok(Stored::Space { free: space(&dir).map_err(error)? })
        }
        // A newer operation than this program knows.
        _ => Err(StoreError::Io),
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        // A child that this process starts just now has the handles until it runs its own program, and would keep the locks.
        let locked = self.open.values().filter(|opened| opened.locked);
        locked.filter_map(|opened| opened.handle.as_ref()).for_each(|file| _ = file.unlock());
    }
}

impl Files {
    fn new(dir: &Path) -> Self {
        let dir = dir.to_path_buf();
        Self { dir, open: HashMap::new(), poisoned: HashSet::new(), synced: HashSet::new() }
    }

    /// A file for an operation that promises something.
    fn file(&mut self, name: &str) -> Result<Arc<File>, StoreError> {
        check_name(name)?;
        if self.poisoned.contains(name) {
            return Err(StoreError::Poisoned);
        }
        self.handle(name)
    }

    fn handle(&mut self, name: &str) -> Result<Arc<File>, StoreError> {
        check_name(name)?;
        if self.open.get(name).is_some_and(|opened| opened.handle.is_none()) {
            self.make_room();
        }
        let opened = self.open.get_mut(name).ok_or(StoreError::NotFound)?;
        if let Some(handle) = &opened.handle {
            return Ok(handle.clone());
        }
        let file = OpenOptions::new().read(true).write(true).open(self.dir.join(name));
        let handle = Arc::new(file.map_err(error)?);
        opened.handle = Some(handle.clone());
        Ok(handle)
    }

    /// A file that is about to be written.
    fn changing(&mut self, name: &str) -> Result<Arc<File>, StoreError> {
        self.open.get_mut(name).into_iter().for_each(|opened| opened.unsynced = true);
        self.file(name)
    }

    /// Before one more file is opened: closes those that rest, if there are many.
    fn make_room(&mut self) {
        if self.open.len() >= HANDLES {
            let resting = self.open.values_mut().filter(|opened| !opened.locked && !opened.unsynced);
            resting.for_each(|opened| opened.handle = None);
        }
    }

    fn open(&mut self, name: &str, exclusive: bool) -> StoreResult {
        check_name(name)?;
        if self.poisoned.contains(name) {
            return Err(StoreError::Poisoned);
        }
        // Whoever has the lock has it. With another handle he would wait for himself, or lose it.
        if let Some(Opened { handle: Some(file), locked: true, .. }) = self.open.get(name) {
            return Ok(Stored::Opened { len: file.metadata().map_err(error)?.len() });
        }
        let path = self.dir.join(name);
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        self.make_room();
        let mut created = false;
        let file = match options.open(&path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                created = true;
                self.make_folder(name)?;
                options.create(true).open(&path).map_err(error)?
            }
            other => other.map_err(error)?,
        };
        if exclusive {
            match file.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => return Err(StoreError::Locked),
                Err(TryLockError::Error(why)) => return Err(error(why)),
            }
        }
        if (created || !self.synced.contains(folder_of(name)))
            && let Err(why) = self.sync_dir(&[name])
        {
            if created {
                // The next attempt makes it anew.
                _ = fs::remove_file(&path);
            }
            return Err(why);
        }
        let len = file.metadata().map_err(error)?.len();
        let opened = Opened { handle: Some(Arc::new(file)), locked: exclusive, unsynced: false };
        self.open.insert(name.into(), opened);
        Ok(Stored::Opened { len })
    }

    /// Makes the folder of a file that is about to be created.
    fn make_folder(&self, name: &str) -> Result<(), StoreError> {
        let Some((folder, _)) = name.split_once('/') else { return Ok(()) };
        make_dir(&self.dir.join(folder)).map_err(error)
    }

    fn remove(&mut self, name: &str) -> StoreResult {
        check_name(name)?;
        fs::remove_file(self.dir.join(name)).map_err(error)?;
        self.open.remove(name);
        self.sync_dir(&[name])?;
        Ok(Stored::Done)
    }

    fn rename(&mut self, from: &str, to: &str) -> StoreResult {
        check_name(from)?;
        check_name(to)?;
        if self.poisoned.contains(from) {
            return Err(StoreError::Poisoned);
        }
        fs::rename(self.dir.join(from), self.dir.join(to)).map_err(error)?;
        self.open.remove(to);
        if let Some(file) = self.open.remove(from) {
            self.open.insert(to.into(), file);
        }
        self.sync_dir(&[from, to])?;
        Ok(Stored::Done)
    }

    /// The files in a folder; in the directory itself if it is empty.
    fn list(&self, folder: &str) -> StoreResult {
        let mut names = Vec::new();
        let entries = match fs::read_dir(self.dir.join(folder)) {
            Err(why) if why.kind() == io::ErrorKind::NotFound && !folder.is_empty() => {
                return Ok(Stored::Names(names));
            }
            entries => entries.map_err(error)?,
        };
        for entry in entries {
            let entry = entry.map_err(error)?;
            if let Ok(name) = entry.file_name().into_string()
                && check_name(&name).is_ok()
                && entry.file_type().map_err(error)?.is_file()
            {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(Stored::Names(names))
    }

    /// Makes names durable.
    fn sync_dir(&mut self, names: &[&str]) -> Result<(), StoreError> {
        let folders: BTreeSet<&str> = names.iter().map(|name| folder_of(name)).collect();
        for folder in folders {
            let dir = if folder.is_empty() { self.dir.clone() } else { self.dir.join(folder) };
            let mut synced = sync_names(&dir);
            if synced.is_ok() && !self.synced.contains(folder) {
                synced = sync_above(&dir);
            }
            synced.map_err(|why| self.spoilt(names, why))?;
            self.synced.insert(folder.into());
        }
        Ok(())
    }

    /// A sync of these files failed. The system may have dropped what it could not write, and a second sync may succeed
    /// without it. Where only room was missing, whoever asked writes it again.
    fn spoilt(&mut self, names: &[&str], why: io::Error) -> StoreError {
        let text = why.to_string();
        let why = error(why);
        if !matches!(why, StoreError::Full | StoreError::NoHandle) {
            tracing::error!(?names, error = text, "sync failed; the files are not used any more");
            self.poisoned.extend(names.iter().map(|name| String::from(*name)));
        }
        why
    }
}

/// The folder that a file is in; empty for the directory itself.
fn folder_of(name: &str) -> &str {
    name.split_once('/').map_or("", |(folder, _)| folder)
}

/// Makes the names in a folder durable, where that can be asked for. Windows has no such call; its folders are journalled. Nor have some
/// file systems, such as that of a network share or of a folder of a virtual machine's host: they do what they do.
pub fn sync_names(dir: &Path) -> io::Result<()> {
    if cfg!(not(unix)) {
        return Ok(());
    }
    match File::open(dir)?.sync_all() {
        Err(why) if matches!(why.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => Ok(()),
        synced => synced,
    }
}

fn error(why: io::Error) -> StoreError {
    match why.kind() {
        io::ErrorKind::NotFound => StoreError::NotFound,
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => StoreError::Denied,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StoreError::Full,
        _ if why.raw_os_error().is_some_and(|code| NO_HANDLE.contains(&code)) => {
            tracing::warn!(error = %why, "a file cannot be opened now; what waits for it is tried again");
            StoreError::NoHandle
        }
        _ => StoreError::Io,
    }
}

/// What systems say where no handle is left for one more file, in this process or on this machine. A server that has many connections
/// for a moment comes to that, and it passes.
const NO_HANDLE: &[i32] = if cfg!(windows) { &[4] } else { &[23, 24] };

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sync_that_found_no_room_may_be_tried_again() {
        let mut files = Files::new(&std::env::temp_dir());
        assert_eq!(files.spoilt(&["f"], io::ErrorKind::QuotaExceeded.into()), StoreError::Full);
        assert_eq!(files.spoilt(&["f"], io::Error::from_raw_os_error(NO_HANDLE[0])), StoreError::NoHandle);
        assert_eq!(files.file("f").err(), Some(StoreError::NotFound), "it can be opened again");
        assert_eq!(files.spoilt(&["f"], io::ErrorKind::Other.into()), StoreError::Io);
        assert_eq!(files.file("f").err(), Some(StoreError::Poisoned));
    }

    #[cfg(unix)]
    #[test]
    fn a_file_that_somebody_else_has_moved_or_replaced_is_not_called_durable() {
        let dir = std::env::temp_dir().join(format!("net-shell-removed-{}", std::process::id()));
        make_dir(&dir).unwrap();
        let (files, sync) = (Mutex::new(Files::new(&dir)), StoreOp::Sync { file: "f".into() });
        lock(&files).open("f", false).unwrap();
        assert_eq!(run(&files, &sync), Ok(Stored::Done));
        fs::rename(dir.join("f"), dir.join("elsewhere")).unwrap();
        assert_eq!(run(&files, &sync), Err(StoreError::NotFound));
        fs::write(dir.join("f"), "from a backup").unwrap();
        assert_eq!(run(&files, &sync), Err(StoreError::NotFound));
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn few_handles_stay_open_however_many_files_there_are() {
        let dir = std::env::temp_dir().join(format!("net-shell-handles-{}", std::process::id()));
        make_dir(&dir).unwrap();
        let mut files = Files::new(&dir);
        for name in 0..20 {
            files.open(&name.to_string(), false).unwrap();
            assert!(files.open.values().filter(|it| it.handle.is_some()).count() <= 4);
        }
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn an_operation_that_panics_fails_and_its_storage_can_be_dropped() {
        let (tell, told) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let mut storage = FileStorage::open(&std::env::temp_dir()).unwrap();
            Arc::get_mut(&mut storage.shared).unwrap().work = |_, _| panic!("as planned");
            storage.submit(Ticket(0), StoreOp::Sync { file: "f".into() });
            let result = loop {
                match storage.poll_done(&mut Context::from_waker(Waker::noop())) {
                    Poll::Ready((_, result)) => break result,
                    Poll::Pending => std::thread::yield_now(),
                }
            };
            let later = lock(&storage.shared.files).file("f").err();
            drop(storage);
            tell.send([result.err(), later]).unwrap();
        });
        let errors = told.recv_timeout(std::time::Duration::from_secs(60));
        assert_eq!(errors, Ok([Some(StoreError::Io), Some(StoreError::Poisoned)]));
    }

    #[test]
    fn a_storage_that_was_given_up_is_dropped_while_its_disk_hangs_and_the_next_one_waits_for_that() {
        static DISK: std::sync::Barrier = std::sync::Barrier::new(2);
        let result = |storage: &mut FileStorage| loop {
            match storage.poll_done(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready((_, result)) => break result,
                Poll::Pending => std::thread::yield_now(),
            }
        };
        let write = |data: &[u8]| StoreOp::Write { file: "f".into(), offset: 0, data: data.into() };
        let open = || StoreOp::Open { file: "f".into(), exclusive: true };
        let dir = std::env::temp_dir().join(format!("net-shell-left-{}", std::process::id()));
        let mut first = FileStorage::open(&dir).unwrap();
        Arc::get_mut(&mut first.shared).unwrap().work = |files, op| {
            if matches!(op, StoreOp::Write { .. }) {
                // It has begun, and then it may end.
                (0..2).for_each(|_| _ = DISK.wait());
            }
            run(files, op)
        };
        for op in [open(), write(b"begun"), StoreOp::Truncate { file: "f".into(), len: 0 }] {
            first.submit(Ticket(0), op);
        }
        DISK.wait();
        first.give_up();
        drop(first);

        // Attempts that are given up in turn keep no threads.
        let mut second = FileStorage::open(&dir).unwrap();
        second.submit(Ticket(0), StoreOp::Remove { file: "f".into() });
        assert!(!lock(&second.shared.turns).has_called && lock(&second.shared.turns).under_way.is_empty());
        second.give_up();
        drop(second);

        let mut third = FileStorage::open(&dir).unwrap();
        third.submit(Ticket(0), open());
        DISK.wait();
        assert_eq!(result(&mut third), Ok(Stored::Opened { len: 5 }));
        assert!(!lock(&LEFT).iter().any(|left| left.dir == dir));
        drop(third);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn names_that_a_killed_program_left_are_synced_before_anything_else() {
        let dir = std::env::temp_dir().join(format!("net-shell-names-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        make_dir(&dir.join("a/b")).unwrap();
        fs::write(dir.join("a/b/left"), "").unwrap();
        let mut files = Files::new(&dir.join("a"));
        assert!(files.synced.is_empty());
        files.open("b/left", false).unwrap();
        assert!(files.synced.contains("b") && !files.synced.contains(""));
        assert_eq!([above(Path::new("log")), above(Path::new("a/b/"))], [Path::new("."), Path::new("a")]);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_thousand_directories_share_their_threads() {
        let dir = std::env::temp_dir().join(format!("net-shell-threads-{}", std::process::id()));
        let mut all: Vec<_> = (0..1_000).map(|_| FileStorage::open(&dir).unwrap()).collect();
        all.iter_mut().for_each(|storage| storage.submit(Ticket(0), StoreOp::List));
        for storage in &mut all {
            while storage.poll_done(&mut Context::from_waker(Waker::noop())).is_pending() {
                std::thread::yield_now();
            }
        }
        // Other tests have some, too.
        let threads = fs::read_dir("/proc/self/task").unwrap().count();
        assert!(threads < 500, "{threads} threads");
        fs::remove_dir_all(&dir).unwrap();
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_folder_whose_names_cannot_be_synced_is_used_all_the_same() {
        assert!(sync_names(Path::new("/proc")).is_ok(), "one of those");
        assert!(sync_names(Path::new("/proc/nothing")).is_err());
    }
}
