//! Names that a file system takes for one: `é` as one character and as two, `a.` and `a`, `A` and `a`. Each has its own rules, so it is
//! asked: such names lead to the same file.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::SystemTime;

use super::Missing;

/// So many of the last files are known at least, and twice as many at most. Twins lie in one folder, so they come close together.
const KNOWN: usize = 16_384;

/// Numbers of a disk, and of a file on it.
type Number = (u64, u64);
/// For each file the path that it stands for, and a hash of what that is to have.
type Claims = BTreeMap<Number, (Box<Path>, u64)>;

/// Which files stand for which entries of one fetch.
#[derive(Default)]
pub(super) struct Twins {
    newer: Claims,
    older: Claims,
}

impl Twins {
    /// What is at this place, if anything is, stands for an entry that `has` something. It is an error if it stands for one that has
    /// something else.
    pub fn claim(&mut self, at: &Path, has: u64) -> Result<(), Missing> {
        let Some(found) = look(at) else { return Ok(()) };
        let number = found.0;
        // The number of a file that is gone is given to another one, so the path is looked at again.
        if let Some((other, other_has)) = self.newer.get(&number).or_else(|| self.older.get(&number))
            && *other_has != has
            && look(other) == Some(found)
        {
            return Err(Missing::Twin);
        }
        if self.newer.len() >= KNOWN {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(number, (at.into(), has));
        Ok(())
    }

    /// Has `put` put an entry at its place, unless that would replace its twin.
    pub fn put<T>(
        &mut self,
        at: &Path,
        has: u64,
        put: impl FnOnce() -> Result<T, Missing>,
    ) -> Result<T, Missing> {
        self.claim(at, has)?;
        let done = put()?;
        self.claim(at, has).map(|()| done)
    }
}

/// What tells a file from all others. One with hard links has several names that are no twins.
fn look(at: &Path) -> Option<(Number, u64, Option<SystemTime>)> {
    let found = fs::symlink_metadata(at).ok().filter(|found| !found.is_dir())?;
    Some((number(&found)?, found.len(), found.modified().ok()))
}

#[cfg(unix)]
fn number(file: &fs::Metadata) -> Option<Number> {
    use std::os::unix::fs::MetadataExt;
    (file.nlink() == 1).then(|| (file.dev(), file.ino()))
}

/// Only Unix says it.
#[cfg(not(unix))]
const fn number(_: &fs::Metadata) -> Option<Number> {
    None
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn hard_links_and_files_that_were_replaced_are_no_twins() {
        let dir = std::env::temp_dir().join(format!("net-sdk-no-twins-{}", std::process::id()));
        _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(dir.join("sub")).unwrap();
        let [a, twin, b, c] = ["a", "sub/../a", "b", "c"].map(|name| dir.join(name));
        let mut twins = Twins::default();
        fs::write(&a, "a").unwrap();
        assert_eq!(twins.claim(&a, 1), Ok(()));
        assert_eq!(twins.claim(&twin, 2), Err(Missing::Twin));
        assert_eq!(twins.claim(&twin, 1), Ok(()), "both are to have the same");
        // Another file has its number now.
        fs::rename(&a, &b).unwrap();
        fs::write(&a, "a").unwrap();
        assert_eq!(twins.claim(&b, 2), Ok(()));
        fs::hard_link(&b, &c).unwrap();
        assert_eq!(twins.claim(&c, 3), Ok(()));
        fs::remove_dir_all(&dir).unwrap();
    }
}
