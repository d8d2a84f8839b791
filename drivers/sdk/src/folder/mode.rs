//! Who may use what arrives: never more than could at the sender, nor than could what it replaces.

use std::fs::{File, Metadata};
use std::io;
use std::path::Path;

/// Permissions for the owner, the group and others, as Unix has them.
pub(super) const ALL: u16 = 0o777;

/// What a file or folder has at the sender.
#[cfg(unix)]
pub(super) fn of(what: &Metadata) -> u16 {
    std::os::unix::fs::PermissionsExt::mode(&what.permissions()) as u16 & ALL
}

/// Other systems say no more than what a folder or file usually has.
#[cfg(not(unix))]
pub(super) fn of(what: &Metadata) -> u16 {
    if what.is_dir() { 0o755 } else { 0o644 }
}

/// What a file gets: `sent` is what it had at the sender, `there` what the file has that it replaces, `new` what new
/// files may have here.
#[cfg_attr(not(unix), allow(dead_code, reason = "other systems have no such permissions"))]
const fn settled(sent: u16, there: Option<u16>, new: u16) -> u16 {
    let (reads, writes) = match there {
        Some(there) => (sent & there, there),
        None => (sent & new, sent & new),
    };
    let read = reads & 0o444 | 0o400;
    // Who may not read has no use for the rest.
    let write = writes & read >> 1 | 0o200;
    let execute = if sent & 0o100 != 0 { sent & read >> 2 } else { 0 };
    read | write | execute
}

/// Gives an unfinished file its permissions before it takes the place `to`.
#[cfg(unix)]
pub(super) fn settle(file: &File, to: &Path, sent: u16) -> io::Result<()> {
    let there = std::fs::symlink_metadata(to).ok().filter(Metadata::is_file).map(|found| of(&found));
    set(file, settled(sent, there, new_files(to)?))
}

/// Treats a file that has its name as if it replaced itself. Only now can it become read-only: an unfinished file could not be gone on
/// with, nor removed.
#[cfg(unix)]
pub(super) fn refresh(file: &File, sent: u16) -> io::Result<()> {
    let has = of(&file.metadata()?);
    let closed = if is_read_only(sent) { 0o222 } else { 0 };
    let wanted = settled(sent, Some(has), ALL) & !closed;
    if wanted == has { Ok(()) } else { set(file, wanted) }
}

pub(super) const fn is_read_only(mode: u16) -> bool {
    mode & 0o200 == 0
}

#[cfg(unix)]
fn set(file: &File, mode: u16) -> io::Result<()> {
    use io::ErrorKind::{PermissionDenied, Unsupported};
    match file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(mode.into())) {
        // Who is not the owner may not change it; on memory cards and shares that is so for all files.
        Err(why) if matches!(why.kind(), PermissionDenied | Unsupported) => Ok(()),
        set => set,
    }
}

/// Closes a folder that was there to those who cannot use it at the sender: files in it may be open to all who reach them.
#[cfg(unix)]
pub(super) fn close(folder: &Path, sent: u16) {
    use std::os::unix::fs::PermissionsExt;
    let closed = crate::blob::straight::open(folder).and_then(|folder| {
        let has = folder.metadata()?.permissions().mode();
        let wanted = has & !u32::from(0o055 & !sent);
        if wanted == has { Ok(()) } else { folder.set_permissions(PermissionsExt::from_mode(wanted)) }
    });
    // Who is not the owner may not change it.
    drop(closed);
}

/// What new files may have here: the umask, which cannot be read without being changed, but shows in a file.
#[cfg(unix)]
fn new_files(beside: &Path) -> io::Result<u16> {
    use std::os::unix::fs::OpenOptionsExt;
    static KNOWN: std::sync::OnceLock<u16> = std::sync::OnceLock::new();
    if let Some(known) = KNOWN.get() {
        return Ok(*known);
    }
    // If this program is killed here, it goes with other unfinished files.
    let folder = beside.parent().unwrap_or(beside);
    let probe = crate::blob::part::fresh(folder, &net_proto::exchange::BlobId([0xff; 32]));
    let file = std::fs::OpenOptions::new().write(true).create_new(true).mode(ALL.into()).open(&probe)?;
    let mode = file.metadata().map(|made| of(&made));
    _ = std::fs::remove_file(&probe);
    Ok(*KNOWN.get_or_init(|| mode.unwrap_or(0o700)))
}

/// Other systems have no such permissions.
#[cfg(not(unix))]
pub(super) fn settle(_: &File, _: &Path, _: u16) -> io::Result<()> {
    Ok(())
}

/// Other systems have no such permissions.
#[cfg(not(unix))]
pub(super) fn close(_: &Path, _: u16) {}

/// Other systems have no such permissions.
#[cfg(not(unix))]
pub(super) fn refresh(_: &File, _: u16) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn a_folder_is_closed_and_never_opened() {
        use std::os::unix::fs::PermissionsExt;
        let dir = std::fs::canonicalize(std::env::temp_dir()).unwrap();
        let dir = dir.join(format!("net-sdk-closed-{}", std::process::id()));
        _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir).unwrap();
        for (has, sent, gets) in [(0o755, 0o700, 0o700), (0o700, 0o755, 0o700), (0o2775, 0o755, 0o2775)] {
            std::fs::set_permissions(&dir, PermissionsExt::from_mode(has)).unwrap();
            close(&dir, sent);
            let got = dir.metadata().unwrap().permissions().mode() & 0o7777;
            assert_eq!(got, gets, "{has:o} and {sent:o}");
        }
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn nobody_gets_more_than_he_had() {
        const UMASK: u16 = ALL & !0o022;
        for (sent, there, gets) in [
            // New files.
            (0o644, None, 0o644),
            (0o666, None, 0o644),
            (0o600, None, 0o600),
            (0o640, None, 0o640),
            (0o700, None, 0o700),
            (0o755, None, 0o755),
            (0o744, None, 0o744),
            (0o444, None, 0o644),
            // What they replace was more private, or less.
            (0o644, Some(0o600), 0o600),
            (0o755, Some(0o600), 0o700),
            (0o600, Some(0o644), 0o600),
            (0o600, Some(0o666), 0o600),
            (0o644, Some(0o664), 0o664),
            (0o644, Some(0o755), 0o644),
        ] {
            assert_eq!(settled(sent, there, UMASK), gets, "{sent:o} over {there:?}");
        }
    }
}
