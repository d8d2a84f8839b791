//! Reads a log without opening it, also while another program appends.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

use net_proto::log::{Finding, Inspector};
use net_proto::replica::{Missing, SNAPSHOTS, is_cut_short, is_gap, is_note_of};
use net_proto::storage::{StoreError, StoreOp, Stored};

use super::unusable;
use crate::failure::{Failure, Result};

/// Reads the records of a log in order.
pub struct Reader {
    folder: PathBuf,
    inspector: Inspector,
}

impl Reader {
    /// As [`Inspector::new`].
    pub fn new(folder: &Path, from: Option<u64>, only_durable: bool) -> Self {
        Self { folder: folder.into(), inspector: Inspector::new(from, only_durable) }
    }

    /// What comes next. Waits for the disk.
    pub fn look(&mut self) -> Result<Finding> {
        let result = match self.inspector.ask() {
            StoreOp::Read { file, offset, len } => {
                let path = self.folder.join(file);
                match read(&path, offset, len) {
                    Ok(bytes) => Ok(Stored::Data(bytes)),
                    Err(error) if error.kind() == ErrorKind::NotFound => Err(StoreError::NotFound),
                    Err(error) => return Err(failed(&path, &error)),
                }
            }
            _ => Ok(Stored::Names(names(&self.folder).map_err(|error| failed(&self.folder, &error))?)),
        };
        self.inspector.handle(result).map_err(|why| unusable(&self.folder, &why))
    }

    /// Position of the next record.
    pub fn at(&self) -> u64 {
        self.inspector.at().unwrap_or(1)
    }

    /// As [`is_note_of`].
    pub fn has_note(&self, note: &[u8]) -> bool {
        is_note_of(note, &self.inspector)
    }

    /// At the end: as [`is_cut_short`].
    pub fn is_short_of(&self, note: &[u8]) -> bool {
        is_cut_short(note, &self.inspector)
    }

    /// At the end: as [`is_gap`].
    pub fn has_gap_at(&self, positions: &Range<u64>) -> bool {
        is_gap(positions, &self.inspector)
    }

    /// At the end: as [`Missing::of`].
    pub fn missing(&self) -> Result<Missing> {
        Ok(Missing::of(&self.inspector, &snapshots(&self.folder)?))
    }

    /// The file that is read next, and from which byte on.
    pub fn place(&self) -> Option<(String, u64)> {
        match self.inspector.ask() {
            StoreOp::Read { file, offset, .. } => Some((file, offset)),
            _ => None,
        }
    }
}

fn read(path: &Path, offset: u64, len: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(offset))?;
    let mut bytes = Vec::new();
    file.take(len).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn names(folder: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        names.extend(entry?.file_name().into_string());
    }
    Ok(names)
}

/// The names in the folder with the snapshots of a copy; none if there is no such folder.
pub fn snapshots(folder: &Path) -> Result<Vec<String>> {
    let within = folder.join(SNAPSHOTS);
    match names(&within) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(Vec::new())
        }
        names => names.map_err(|error| failed(&within, &error)),
    }
}

/// What the system said about a path.
pub fn failed(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format_args!("{}: {error}", path.display()))
}

/// What a log has.
#[derive(Debug)]
pub struct Extent {
    /// Position of the oldest record.
    pub first: u64,
    /// Position of the next record.
    pub next: u64,
    /// The files with records, the newest last, and their bytes.
    pub files: Vec<(String, u64)>,
}

impl Extent {
    /// Of the log in this folder; `None` if there is no log. Reads its newest file.
    pub fn of(folder: &Path) -> Result<Option<Self>> {
        let mut reader = Reader::new(folder, None, false);
        reader.look()?;
        let files: Vec<(String, u64)> = reader.inspector.files().collect();
        let Some((_, newest)) = files.last() else { return Ok(None) };
        let first = files.iter().map(|(_, first)| *first).fold(*newest, u64::min);
        let mut reader = Reader::new(folder, Some(*newest), false);
        while !reader.look()?.is_end {}
        let next = reader.inspector.at().unwrap_or(*newest);
        let sized = |(file, _): (String, u64)| {
            // One that was removed meanwhile has no size.
            let size = fs::metadata(folder.join(&file)).map_or(0, |file| file.len());
            (file, size)
        };
        let files = files.into_iter().map(sized).collect();
        Ok(Some(Self { first, next, files }))
    }

    /// The same where there has to be a log.
    pub fn known(folder: &Path) -> Result<Self> {
        Self::of(folder)?.ok_or_else(|| {
            Failure::failed(format_args!("there is no log in {}", folder.display()))
                .remedy("`net log ls FOLDER` also finds logs in the folders below")
        })
    }

    /// Bytes of all files.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|(_, size)| size).sum()
    }
}
