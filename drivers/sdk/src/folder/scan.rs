//! What lies below the paths that are shared, in the order of a catalogue.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use net_proto::exchange::{check_link, check_path};

use super::pack::{Packer, Packs};
use super::{Candidate, Contents, LeftOut};
use crate::blob::part::is_part;

/// Says whether something is left out.
pub(super) type Rules = Box<dyn FnMut(&Candidate<'_>) -> bool + Send>;
/// Hears of bytes that were read.
pub(super) type Watch = Box<dyn FnMut(u64) + Send>;

/// What was found.
pub(super) struct Scanned {
    pub packs: Packs,
    pub contents: Contents,
    pub left_out: Vec<(PathBuf, LeftOut)>,
}

/// A folder of which some entries are still to come.
struct Level {
    path: String,
    source: PathBuf,
    names: Names,
}

/// Names in a folder; the next one is the last. They lie in one text, as one folder may have a million.
#[derive(Default)]
struct Names {
    text: String,
    /// Where each begins, and its length.
    places: Vec<(u32, u16)>,
}

fn at(text: &str, (start, len): (u32, u16)) -> &str {
    &text[start as usize..start as usize + usize::from(len)]
}

impl Names {
    fn add(&mut self, name: &str) -> io::Result<()> {
        let place = (u32::try_from(self.text.len()), u16::try_from(name.len()));
        let (Ok(start), Ok(len)) = place else { return Err(io::ErrorKind::FileTooLarge.into()) };
        self.places.push((start, len));
        self.text.push_str(name);
        Ok(())
    }

    /// The first one is to come first.
    fn sort(&mut self) {
        let text = &self.text;
        self.places.sort_unstable_by(|a, b| at(text, *b).cmp(at(text, *a)));
    }

    fn pop(&mut self) -> Option<String> {
        Some(at(&self.text, self.places.pop()?).to_owned())
    }
}

struct Scan {
    packer: Packer,
    rules: Rules,
    watch: Watch,
    contents: Contents,
    left_out: Vec<(PathBuf, LeftOut)>,
}

/// Reads all that lies below these paths, by the names that others get them under.
pub(super) fn scan(
    roots: &BTreeMap<String, PathBuf>,
    rules: Rules,
    watch: Watch,
    apart: bool,
) -> io::Result<Scanned> {
    let (packer, contents) = (Packer::new(apart)?, Contents::default());
    let mut scan = Scan { packer, rules, watch, contents, left_out: Vec::new() };
    for (name, source) in roots {
        // The path itself may be a link; those below are not followed.
        let mut levels = Vec::from_iter(scan.entry(name.clone(), source.clone(), true)?);
        while let Some(level) = levels.last_mut() {
            let Some(name) = level.names.pop() else {
                levels.pop();
                continue;
            };
            let (path, source) = (format!("{}/{name}", level.path), level.source.join(&name));
            levels.extend(scan.entry(path, source, false)?);
        }
    }
    Ok(Scanned { packs: scan.packer.finish()?, contents: scan.contents, left_out: scan.left_out })
}

/// What became of an entry.
enum Added {
    /// It is a folder, with these names in it.
    Folder(Names),
    /// It is something else.
    Other,
    Not(LeftOut),
    /// Nobody wants it.
    Unwanted,
}

impl Scan {
    /// Adds an entry, or notes why not. A folder comes back.
    fn entry(&mut self, path: String, source: PathBuf, follow: bool) -> io::Result<Option<Level>> {
        match self.add(&path, &source, follow)? {
            Added::Folder(names) => return Ok(Some(Level { path, source, names })),
            Added::Not(why) => self.left_out.push((source, why)),
            Added::Other | Added::Unwanted => {}
        }
        Ok(None)
    }

    /// An error is that of the catalogue, and ends everything. What is wrong with an entry concerns no other.
    fn add(&mut self, path: &str, source: &Path, follow: bool) -> io::Result<Added> {
        let unreadable = |why: io::Error| Ok(Added::Not(LeftOut::Unreadable(why.into())));
        let what = if follow { fs::metadata(source) } else { fs::symlink_metadata(source) };
        let what = match what {
            Ok(what) => what,
            Err(why) => return unreadable(why),
        };
        if (self.rules)(&Candidate { path, source, is_folder: what.is_dir() }) {
            return Ok(Added::Unwanted);
        }
        if let Err(why) = check_path(path) {
            return Ok(Added::Not(LeftOut::Name(why)));
        }
        if what.is_dir() {
            let names = match self.names(path, source) {
                Ok(names) => names,
                Err(why) => return unreadable(why),
            };
            self.packer.folder(path, &what)?;
            self.contents.folders += 1;
            return Ok(Added::Folder(names));
        }
        if what.is_symlink() {
            return self.link(path, source);
        }
        if !what.is_file() {
            return Ok(Added::Not(LeftOut::Special));
        }
        match self.packer.file(path, source, &mut self.watch)? {
            Ok(size) => {
                self.contents.files += 1;
                self.contents.bytes += size;
                Ok(Added::Other)
            }
            Err(why) => unreadable(why),
        }
    }

    /// Adds a link, if what it leads to can come with it.
    fn link(&mut self, path: &str, source: &Path) -> io::Result<Added> {
        let target = fs::read_link(source).ok().and_then(|target| target.into_os_string().into_string().ok());
        let Some(target) = target.filter(|target| check_link(path, target).is_ok()) else {
            return Ok(Added::Not(LeftOut::Link));
        };
        self.packer.link(path, target)?;
        self.contents.links += 1;
        Ok(Added::Other)
    }

    /// The names in a folder.
    fn names(&mut self, path: &str, folder: &Path) -> io::Result<Names> {
        let mut names = Names::default();
        for entry in fs::read_dir(folder)? {
            match entry?.file_name().into_string() {
                Ok(name) if is_part(&name) => {}
                Ok(name) => names.add(&name)?,
                Err(name) => {
                    let (path, source) = (format!("{path}/{}", name.to_string_lossy()), folder.join(name));
                    let is_folder = fs::symlink_metadata(&source).is_ok_and(|what| what.is_dir());
                    if !(self.rules)(&Candidate { path: &path, source: &source, is_folder }) {
                        self.left_out.push((source, LeftOut::NotUtf8));
                    }
                }
            }
        }
        names.sort();
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_in_the_order_of_their_bytes() {
        let mut names = Names::default();
        ["b", "a.txt", "", "ü", "a", "B"].iter().for_each(|name| names.add(name).unwrap());
        names.sort();
        let sorted: Vec<_> = std::iter::from_fn(|| names.pop()).collect();
        assert_eq!(sorted, ["", "B", "a", "a.txt", "b", "ü"]);
        assert!(names.add(&"x".repeat(70_000)).is_err());
    }
}
