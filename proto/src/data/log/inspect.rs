//! Reads the files of a log from outside: it takes no lock and writes nothing, and a program may append meanwhile.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use super::files::{FilesError, files_of, holder};
use super::format::{Found, Marks, Name, PAGE, Scan, Source, Step};
use super::reading::Reading;
use super::{Gone, Part};
use crate::storage::{StoreError, StoreOp, StoreResult, Stored};

/// What is read at a time: any commit, and the one that follows it.
const LOOK: u64 = 2 * PAGE as u64;

/// What an [`Inspector`] found, all of it in one file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// The file that has these records, or should have them; empty if no file ever had any.
    pub file: String,
    /// Records, and what is missing between them: an empty range if the file is damaged where it had no records.
    pub parts: Vec<Part>,
    /// The records that were told from this position on are replaced, and others follow. Only with `only_durable`, and only in the copy of
    /// a replicated log, if they were not committed. It may be before the first record that was asked for.
    pub replaced: Option<u64>,
    /// Nothing more is there now. Whoever asks again reads what was written since.
    pub is_end: bool,
    /// At the end: bytes follow that are no commit. One is being written, a crash tore it, or the disk has damaged the end.
    pub is_torn: bool,
}

/// Reads a log that others may have open. A machine: carry out what it [asks](Self::ask), and [hand it](Self::handle) the result.
#[derive(Debug)]
pub struct Inspector {
    /// Position of the next record. `None`: the oldest, before the files are known.
    at: Option<u64>,
    only_durable: bool,
    /// The newest is the last.
    files: Vec<Name>,
    is_listed: bool,
    /// How far a file was read.
    place: Option<(Name, Scan)>,
    /// Something seemed damaged, and is read a second time.
    doubts: bool,
    /// A file that was listed, and not there.
    missing: Option<Name>,
    /// As of the last commit that was read.
    marks: Marks,
}

impl Inspector {
    /// Begins with the record at this position; with the oldest for `None`. `only_durable`: records are told once they are proven to be
    /// durable, at the latest a second after they were appended. Otherwise the newest may be in the system's memory only.
    /// With it, begin no later than with the next record: a new file before that position counts as a [replacement](Finding::replaced).
    pub const fn new(from: Option<u64>, only_durable: bool) -> Self {
        Self {
            at: from,
            only_durable,
            files: Vec::new(),
            is_listed: false,
            place: None,
            doubts: false,
            missing: None,
            marks: Marks::new(),
        }
    }

    /// Position of the next record, once the files are known.
    pub const fn at(&self) -> Option<u64> {
        self.at
    }

    /// The files, the newest last, each with the position of the first record that may be in it.
    pub fn files(&self) -> impl Iterator<Item = (String, u64)> {
        self.files.iter().map(|name| (name.to_string(), name.first.max(1)))
    }

    /// How far it has read whole commits: the number of the log, that of a file, and the offset in that.
    pub(crate) fn reached(&self) -> Option<(u64, (u32, u64))> {
        self.place.map(|(name, scan)| (name.log, (name.number, scan.end)))
    }

    /// The value of a mark after the last commit that it has read.
    pub(crate) fn marked(&self, key: &[u8]) -> Option<&[u8]> {
        self.marks.get(key).map(Vec::as_slice)
    }

    /// What it has to know next: the names in the log's folder, or a part of a file.
    pub fn ask(&self) -> StoreOp {
        match self.reading().filter(|_| self.is_listed) {
            Some(Reading { name, scan, .. }) => {
                StoreOp::Read { file: name.to_string(), offset: scan.offset, len: LOOK }
            }
            None => StoreOp::List,
        }
    }

    /// What the result of that operation shows. After an error it asks the same again.
    pub fn handle(&mut self, result: StoreResult) -> Result<Finding, FilesError> {
        match result {
            Ok(Stored::Names(names)) => self.listed(&names),
            Ok(Stored::Data(bytes)) => self.read(&bytes),
            // Removed to make room, unless it is listed again.
            Err(StoreError::NotFound) if self.is_listed => {
                let missing = self.reading().map(|reading| reading.name);
                if mem::replace(&mut self.missing, missing) == missing {
                    return Err(StoreError::NotFound.into());
                }
                self.is_listed = false;
                Ok(Finding::default())
            }
            Err(error) => Err(error.into()),
            Ok(_) => Err(StoreError::Io.into()),
        }
    }

    fn listed(&mut self, names: &[String]) -> Result<Finding, FilesError> {
        let newest = mem::replace(&mut self.files, files_of(names)?).pop().filter(|_| self.only_durable);
        let is_new = |name: &&Name| newest.is_some_and(|it| it.log == name.log && it.number < name.number);
        let begins = self.files.iter().filter(is_new).map(|name| name.first.max(1)).min();
        let replaced = begins.filter(|first| Some(*first) < self.at);
        self.at = replaced.or(self.at);
        let Some(oldest) = self.files.iter().map(|name| name.first.max(1)).min() else {
            return Ok(Finding { is_end: true, ..Finding::default() });
        };
        self.is_listed = true;
        let at = self.at.unwrap_or(oldest).max(1);
        self.at = Some(at.max(oldest));
        let lost = Part::Lost { positions: at..oldest, why: Gone::Expired };
        let parts = if at < oldest { [lost].into() } else { Vec::new() };
        Ok(Finding { parts, replaced, ..Finding::default() })
    }

    fn reading(&self) -> Option<Reading> {
        let at = self.at?;
        let (name, limit) = holder(self.files.iter(), at, u64::MAX)?;
        let scan = self.place.filter(|(file, _)| *file == name).map_or_else(Scan::default, |(_, scan)| scan);
        Some(Reading { reader: 0, at, limit, name, scan, is_wanted: true })
    }

    fn read(&mut self, bytes: &[u8]) -> Result<Finding, FilesError> {
        let Some(mut reading) = self.reading() else { return Ok(Finding::default()) };
        let (name, is_newest) = (reading.name, reading.limit == u64::MAX);
        let is_last = (bytes.len() as u64) < LOOK;
        let source = Source { name: &name, begin: reading.scan.offset, bytes, is_last };
        let (mut parts, mut is_sure) = (Vec::new(), mem::take(&mut self.doubts));
        // It is taken when another one is found behind it. That was written after the sync, so this one is durable.
        let (mut last, mut has_taken) = (None::<Found>, false);
        let is_over = loop {
            let end = reading.scan.end;
            let step = if reading.at < reading.limit { reading.scan.next(&source) } else { Step::End };
            match step {
                Step::Found(mut found) => {
                    // The first commit of a file has all.
                    if found.offset == 0 {
                        self.marks.clear();
                    }
                    self.marks.extend(mem::take(&mut found.content.marks));
                    self.marks.retain(|_, value| !value.is_empty());
                    if let Some(before) = last.take() {
                        reading.take(before, &mut parts);
                        has_taken = true;
                    }
                    if found.offset != end {
                        // What is missing may have been written while this was read. Now it is whole, as commits are written in
                        // order: a second look tells.
                        if !mem::take(&mut is_sure) {
                            self.doubts = true;
                            reading.scan = Scan::from(end);
                            break false;
                        }
                        let at = reading.at;
                        reading.lose(found.first, &mut parts);
                        if found.first == at {
                            parts.push(Part::Lost { positions: at..at, why: Gone::Damaged });
                        }
                    }
                    last = Some(found);
                }
                Step::More => {
                    match last.take() {
                        // Read again, together with what follows.
                        Some(found) if has_taken => reading.scan = Scan::from(found.offset),
                        // Nothing follows for longer than any commit: the file is damaged, or was extended by somebody else.
                        Some(found) => reading.take(found, &mut parts),
                        None => self.doubts = is_sure,
                    }
                    break false;
                }
                Step::End => break true,
                Step::Newer => return Err(FilesError::Newer(name.to_string())),
            }
        };
        let (is_end, is_torn) = (is_over && is_newest, reading.scan.is_torn);
        if is_over {
            reading.scan = Scan::from(reading.scan.end);
            match last {
                Some(found) if is_newest && self.only_durable => reading.scan = Scan::from(found.offset),
                Some(found) => reading.take(found, &mut parts),
                None => {}
            }
            if !is_newest {
                reading.lose(reading.limit, &mut parts);
            }
            self.is_listed = !is_newest;
        }
        (self.at, self.place, self.missing) = (Some(reading.at), Some((name, reading.scan)), None);
        Ok(Finding { file: name.to_string(), parts, replaced: None, is_end, is_torn: is_end && is_torn })
    }
}
