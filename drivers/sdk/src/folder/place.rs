//! Where entries go. Their names come from a peer: nothing here trusts them.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use net_shell::storage::sync_names;

use super::mode;
use crate::blob::part::is_part;
use crate::blob::straight;

/// Finds the folders below one folder. Nothing on the way may be a link: one that somebody put there could lead anywhere.
pub(super) struct Places {
    root: PathBuf,
    /// Whether folders that are missing are made.
    makes: bool,
    /// The last one: of files in one folder, one after the other, only the first needs a look.
    last: (String, PathBuf),
}

impl Places {
    pub fn below(root: PathBuf, makes: bool) -> Self {
        Self { last: (String::new(), root.clone()), root, makes }
    }

    /// Where this path is to be. The folders on the way are there.
    pub fn of(&mut self, path: &str) -> io::Result<PathBuf> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        // Who could put its own unfinished file here would have others go on with it.
        if is_part(name) || cfg!(windows) && has_special(path) {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        if self.last.0 != folder {
            let mut at = self.root.clone();
            for name in folder.split('/').filter(|name| !name.is_empty()) {
                at.push(name);
                // It has no record of its own, with which its name would become durable.
                if make(&at, mode::ALL, self.makes)? && self.makes {
                    at.parent().map_or(Ok(()), sync_names)?;
                }
            }
            self.last = (folder.into(), at);
        }
        Ok(self.last.1.join(name))
    }
}

/// Makes a folder that these may use at most, if it `makes` any. Answers whether there was none; it is an error if something else is
/// there.
pub(super) fn make(at: &Path, mode: u16, makes: bool) -> io::Result<bool> {
    let is_there = || fs::symlink_metadata(at).is_ok_and(|found| found.is_dir());
    match fs::symlink_metadata(at) {
        Ok(found) if found.is_dir() => Ok(false),
        Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
        Err(why) if why.kind() != io::ErrorKind::NotFound => Err(why),
        Err(_) if !makes => Ok(true),
        Err(_) => match straight::make_folder(at, mode | 0o700) {
            // Another transfer was faster. If somebody put a link there, it is none.
            Err(why) if why.kind() == io::ErrorKind::AlreadyExists && is_there() => Ok(false),
            made => made.map(|()| true),
        },
    }
}

/// Whether Windows takes a part of this path for something else than a name. Folders on the way count, too: they need no record of their own.
fn has_special(path: &str) -> bool {
    path.split('/').any(is_special)
}

/// Separators, streams, devices, and what Windows cuts off.
fn is_special(name: &str) -> bool {
    const DEVICES: &[&str] = &["CON", "PRN", "AUX", "NUL"];
    let stem = name.split('.').next().unwrap_or_default().trim_end().to_ascii_uppercase();
    let numbered = (stem.starts_with("COM") || stem.starts_with("LPT")) && stem.chars().count() == 4;
    name.contains(['\\', ':', '<', '>', '"', '|', '?', '*'])
        || name.ends_with(['.', ' '])
        || DEVICES.contains(&stem.as_str())
        || numbered
}

/// Whether names that differ only in capitals are one in this folder, as on most systems but Linux, on their shares, and on memory
/// cards.
pub(super) fn folds(folder: &Path) -> bool {
    let Ok(probe) = crate::blob::part::Part::new(folder, &net_proto::exchange::BlobId([0xff; 32])) else {
        return false;
    };
    let name = probe.path.file_name().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
    let folds = probe.path.with_file_name(name).exists();
    probe.remove();
    folds
}

/// Whether a folder lies on another disk than the one above it.
#[cfg(unix)]
pub(super) fn is_mounted(folder: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let disk = |at: &Path| fs::symlink_metadata(at).ok().map(|found| found.dev());
    disk(folder) != folder.parent().and_then(disk)
}

/// Only Unix says it.
#[cfg(not(unix))]
pub(super) const fn is_mounted(_: &Path) -> bool {
    false
}

/// Whether capitals seem to make no difference, found out without a change: what is there is found with its capitals turned, too.
#[cfg(unix)]
pub(super) fn seems_to_fold(folder: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let turn = |c: char| if c.is_ascii_lowercase() { c.to_ascii_uppercase() } else { c.to_ascii_lowercase() };
    let within = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let found = within.chain([folder.to_owned()]).find_map(|path| {
        let name = path.file_name()?.to_str()?;
        let turned: String = name.chars().map(turn).collect();
        let other = (turned != name).then(|| path.with_file_name(turned))?;
        Some((path, other))
    });
    let number = |path: &Path| fs::symlink_metadata(path).ok().map(|found| (found.dev(), found.ino()));
    found.is_some_and(|(path, other)| number(&other).is_some() && number(&other) == number(&path))
}

/// They are one on other systems.
#[cfg(not(unix))]
pub(super) const fn seems_to_fold(_: &Path) -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looking_finds_out_what_trying_does() {
        let dir = fs::canonicalize(std::env::temp_dir()).unwrap();
        let dir = dir.join(format!("net-sdk-folds-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        for name in ["123", "abc", "ABC"] {
            assert_eq!(seems_to_fold(&dir), folds(&dir), "before {name}");
            fs::write(dir.join(name), name).unwrap();
        }
        assert_eq!(seems_to_fold(&dir), folds(&dir));
        fs::remove_dir_all(&dir).unwrap();
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn another_disk_is_noticed() {
        assert!(is_mounted(Path::new("/proc")) && !is_mounted(Path::new("/proc/self")));
    }

    #[test]
    fn devices_and_streams_of_windows_are_known() {
        for bad in ["con", "NUL.txt", "com1", "LPT9.log", "a:b", "a\\b", "x.", "x ", "a?"] {
            assert!(is_special(bad), "{bad}");
        }
        for good in ["console", "com", "community", "a.b", "comma"] {
            assert!(!is_special(good), "{good}");
        }
        for out in ["..\\../file", "C:/file", "a/\\Windows/file", "a/.. /file"] {
            assert!(has_special(out), "{out}");
        }
        assert!(!has_special("a/b.c/d"));
    }

    #[cfg(unix)]
    #[test]
    fn links_lead_nowhere() {
        let dir = fs::canonicalize(std::env::temp_dir()).unwrap();
        let dir = dir.join(format!("net-sdk-links-{}", std::process::id()));
        _ = fs::remove_dir_all(&dir);
        let root = dir.join("root");
        fs::create_dir_all(&root).unwrap();
        std::os::unix::fs::symlink(&dir, root.join("out")).unwrap();
        let mut places = Places::below(root.clone(), true);
        assert!(places.of("out/file").is_err());
        assert_eq!(places.of("new/deep/file").unwrap(), root.join("new/deep/file"));
        assert!(root.join("new/deep").is_dir());
        assert!(places.of(".00000000000000000000000000000000-0000000000000000.part").is_err());
        // A look at what would change makes nothing.
        let mut places = Places::below(root.clone(), false);
        assert!(places.of("other/file").is_ok() && !root.join("other").exists());
        fs::remove_dir_all(&dir).unwrap();
    }
}
