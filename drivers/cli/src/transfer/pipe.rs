//! What comes from a standard input: it cannot be read twice, so it goes as the items of the call, and does not resume.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use net_sdk::ItemsCall;
use net_shell::storage::sync_names;
use tokio::io::AsyncReadExt;
use tokio::task::block_in_place;
use tokio::time::sleep;

use super::cut::Cut;
use super::offer::{Received, Said};
use crate::output::Bar;

/// Bytes of an item.
const BLOCK: usize = 256 << 10;
/// Ctrl-C ends what writes the input, too, and that may be noticed first. So long a signal may take, before the input counts as whole.
const SIGNAL: Duration = Duration::from_millis(200);

/// Sends the standard input to its end, at most `limit` bytes a second. Answers how many bytes it had.
pub async fn send(call: &ItemsCall<Said, Received>, limit: Option<u64>, bar: &Bar) -> Result<u64, Cut> {
    let (mut input, mut buffer, mut sent) = (tokio::io::stdin(), vec![0; BLOCK], 0);
    let begun = Instant::now();
    loop {
        let len = input.read(&mut buffer).await?;
        if len == 0 {
            break;
        }
        call.send_bytes(&buffer[..len]).await?;
        sent += len as u64;
        bar.add(len as u64);
        if let Some(limit) = limit {
            let due = Duration::from_secs_f64(sent as f64 / limit.max(1) as f64);
            sleep(due.saturating_sub(begun.elapsed())).await;
        }
    }
    sleep(SIGNAL).await;
    call.answer().await?;
    Ok(sent)
}

/// A file that is being received. It gets its name at the end, or goes.
pub struct Piped {
    file: File,
    part: PathBuf,
    to: PathBuf,
    keep: bool,
    whole: bool,
}

impl Drop for Piped {
    fn drop(&mut self) {
        if !self.whole {
            _ = fs::remove_file(&self.part);
        }
    }
}

impl Piped {
    /// One of this name in a folder. If files are to be kept, it replaces none.
    pub fn new(folder: &Path, name: &str, keep: bool) -> io::Result<Self> {
        // Others would go on with what is called like an unfinished file.
        let is_part = name.starts_with('.') && name.ends_with(".part");
        // On Windows a backslash or a drive would lead out of the folder, too.
        let is_name = Path::new(name).file_name().is_some_and(|last| last == name);
        if is_part || !is_name || net_proto::exchange::check_path(name).is_err() {
            return Err(io::Error::new(io::ErrorKind::InvalidFilename, "a file cannot have this name"));
        }
        let to = folder.join(name);
        if fs::symlink_metadata(&to).is_ok_and(|there| keep || there.is_dir()) {
            return Err(taken());
        }
        let mut options = File::options();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        // As all unfinished files are called: after a crash it is removed with them.
        let [a, b, c] = [0; 3].map(|n: u8| RandomState::new().hash_one(n));
        let part = folder.join(format!(".{a:016x}{b:016x}-{c:016x}.part"));
        let file = options.open(&part)?;
        _ = file.try_lock();
        Ok(Self { file, part, to, keep, whole: false })
    }

    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        block_in_place(|| self.file.write_all(bytes))
    }

    /// `Ok`: it is durable, under its name.
    pub fn finish(mut self) -> io::Result<()> {
        block_in_place(|| {
            self.file.sync_all()?;
            // A rename would replace what came meanwhile. Some file systems have no such links.
            if self.keep && fs::hard_link(&self.part, &self.to).is_ok() {
                fs::remove_file(&self.part)?;
            } else if self.keep && fs::symlink_metadata(&self.to).is_ok() {
                return Err(taken());
            } else {
                fs::rename(&self.part, &self.to)?;
            }
            self.whole = true;
            sync_names(self.to.parent().unwrap_or(Path::new(".")))
        })
    }
}

fn taken() -> io::Error {
    io::Error::new(io::ErrorKind::AlreadyExists, "something of this name is there")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn what_is_to_be_kept_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let piped = |keep| Piped::new(dir.path(), "file", keep);
        // Both begin when there is none.
        let [mut first, mut second] = [piped(true).unwrap(), piped(true).unwrap()];
        first.write(b"first").unwrap();
        second.write(b"second").unwrap();
        first.finish().unwrap();
        assert!(second.finish().is_err() && piped(true).is_err());
        assert_eq!(fs::read(dir.path().join("file")).unwrap(), b"first");
        piped(false).unwrap().finish().unwrap();
        assert_eq!(fs::read(dir.path().join("file")).unwrap(), b"");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "something is left over");
        assert!(Piped::new(dir.path().parent().unwrap(), ".x.part", false).is_err());
        for path in ["a/b", "a/", "..", "/a"] {
            assert!(Piped::new(dir.path(), path, false).is_err(), "{path}");
        }
        assert_eq!(Piped::new(dir.path(), "..\\a", false).is_err(), cfg!(windows));
    }
}
