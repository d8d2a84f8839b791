//! What a log is on disk: names of files, commits, and how they are found again.

use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::fmt;

use super::run::Run;
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};

/// Bytes of a commit before its content.
const HEADER: usize = 40;
/// What is read at a time. Every commit fits.
pub(super) const PAGE: usize = 2 << 20;
const MAX_CONTENT: usize = PAGE - HEADER;
const MAGIC: [u8; 3] = *b"nlg";
const VERSION: u8 = 1;
/// Commits begin at multiples of it.
const ALIGN: usize = 8;

/// Longest key of a mark, in bytes.
pub const MAX_KEY: usize = 255;
/// Most bytes of all marks of a log, keys and values together.
pub const MAX_MARKS: usize = 64 << 10;

/// The key of the mark that a copy of a replicated log has, and no other log.
pub const REPLICA: &[u8] = b"replica";

/// Small values by key that a log keeps beside its records. An empty value takes a mark away.
pub type Marks = BTreeMap<Vec<u8>, Vec<u8>>;

/// Which file. In order of age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) number: u32,
    /// Position of the first record that may be in it.
    pub(super) first: u64,
    pub(super) log: u64,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}-{:016x}-{:016x}", self.number, self.first, self.log)
    }
}

impl Name {
    /// `None`: that is no file with records.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (number, rest) = text.split_once('-')?;
        let (first, log) = rest.split_once('-')?;
        let number = u32::from_str_radix(number, 16).ok()?;
        let [first, log] = [first, log].map(|digits| u64::from_str_radix(digits, 16).ok());
        let name = Self { number, first: first?, log: log? };
        (name.to_string() == text).then_some(name)
    }

    /// Ties the first bytes of a commit to where they stand. A log is opened as fast as this is for each of many small ones.
    pub(super) fn place(&self, offset: u64, head: &[u8; 16]) -> [u8; 8] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.number.to_le_bytes());
        for number in [self.first, self.log, offset] {
            hasher.update(&number.to_le_bytes());
        }
        hasher.update(head);
        hasher.finalize().as_bytes().first_chunk().copied().unwrap_or_default()
    }
}

fn check(place: [u8; 8], content: &[u8]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&place);
    hasher.update(content);
    hasher.finalize().as_bytes().first_chunk().copied().unwrap_or_default()
}

/// What is written together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Content {
    /// All marks in the first commit of a file, else those that changed.
    pub marks: Marks,
    /// Records, in order.
    pub runs: Vec<Run>,
}

impl Content {
    /// How many records.
    pub(super) fn records(&self) -> u64 {
        self.runs.iter().map(|run| u64::from(run.len())).sum()
    }
}

impl Wire for Content {
    const NAME: &'static str = "log-commit";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (count, limit) = (r.varint("marks")?, MAX_MARKS as u64);
        if count > limit {
            return Err(DecodeError::TooLarge { what: "marks", value: count, limit });
        }
        let mut marks = Marks::new();
        for _ in 0..count {
            let (key, value) = (r.bytes(MAX_KEY, "key")?, r.bytes(MAX_MARKS, "value")?);
            if key.is_empty() {
                return Err(DecodeError::Invalid("key"));
            }
            if marks.last_key_value().is_some_and(|(last, _)| last.as_slice() >= key) {
                return Err(DecodeError::NotCanonical("keys"));
            }
            marks.insert(key.to_vec(), value.to_vec());
        }
        let mut runs = Vec::new();
        while !r.is_empty() {
            runs.push(Run::decode(r)?);
        }
        Ok(Self { marks, runs })
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.varint(self.marks.len() as u64)?;
        for (key, value) in &self.marks {
            w.bytes(key)?;
            w.bytes(value)?;
        }
        self.runs.iter().try_for_each(|run| run.encode(w))
    }
}

/// A commit as it stands at `offset` of a file. `next` is the position of its first record.
pub(super) fn seal(name: &Name, offset: u64, next: u64, content: &Content) -> Vec<u8> {
    let marks: usize = content.marks.iter().map(|(key, value)| key.len() + value.len() + 8).sum();
    // The name, and the fields of fixed size.
    let runs: usize = content.runs.iter().map(|run| run.bytes() + 128).sum();
    let mut out = alloc::vec![0; HEADER + 8 + marks + runs + ALIGN];
    let (header, rest) = out.split_at_mut(HEADER);
    let mut w = Writer::new(rest);
    let fits = content.encode(&mut w);
    debug_assert!(fits.is_ok(), "its length was counted above");
    let len = w.used();
    let mut head = [0; 16];
    head[..3].copy_from_slice(&MAGIC);
    head[3] = VERSION;
    head[4..8].copy_from_slice(&(len as u32).to_le_bytes());
    head[8..].copy_from_slice(&next.to_le_bytes());
    let place = name.place(offset, &head);
    header[..16].copy_from_slice(&head);
    header[16..24].copy_from_slice(&place);
    header[24..].copy_from_slice(&check(place, w.written()));
    out.truncate((HEADER + len).next_multiple_of(ALIGN));
    out
}

/// A part of a file.
pub(super) struct Source<'a> {
    pub(super) name: &'a Name,
    /// Where it begins in the file.
    pub(super) begin: u64,
    pub(super) bytes: &'a [u8],
    /// Nothing follows.
    pub(super) is_last: bool,
}

impl Source<'_> {
    /// What it has between two offsets of the file.
    pub(super) fn part(&self, from: u64, to: u64) -> &[u8] {
        let at = |offset: u64| usize::try_from(offset.saturating_sub(self.begin)).unwrap_or(usize::MAX);
        self.bytes.get(at(from)..at(to).min(self.bytes.len())).unwrap_or_default()
    }
}

/// A commit that was found.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) offset: u64,
    /// Position of its first record; of the next one, if it has none.
    pub(super) first: u64,
    pub(super) content: Content,
}

pub(super) enum Step {
    Found(Found),
    /// What follows begins at the scan's `offset`, and is not in the source.
    More,
    End,
    /// A newer version wrote this.
    Newer,
}

/// Finds the commits of a file, also behind damage.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Scan {
    /// Where it looks next.
    pub(super) offset: u64,
    /// Where the last commit that was found ends.
    pub(super) end: u64,
    /// Something else than zeros stands behind that.
    pub(super) is_torn: bool,
}

impl Scan {
    /// Begins at the end of a commit, or at 0.
    pub(super) const fn from(offset: u64) -> Self {
        Self { offset, end: offset, is_torn: false }
    }

    pub(super) fn next(&mut self, source: &Source<'_>) -> Step {
        loop {
            let at = usize::try_from(self.offset.saturating_sub(source.begin)).unwrap_or(usize::MAX);
            let rest = source.bytes.get(at..).unwrap_or_default();
            let Some((header, behind)) = rest.split_first_chunk::<HEADER>() else {
                if source.is_last {
                    self.is_torn |= rest.iter().any(|byte| *byte != 0);
                    return Step::End;
                }
                return Step::More;
            };
            let Some((version, len, first)) = self.head(source.name, header) else {
                self.is_torn |= header[..ALIGN] != [0u8; ALIGN];
                self.offset += ALIGN as u64;
                continue;
            };
            if version != VERSION {
                return Step::Newer;
            }
            if behind.len() < len && !source.is_last {
                return Step::More;
            }
            // Whatever became of the content: the next one begins behind it.
            let offset = self.offset;
            self.offset += (HEADER + len).next_multiple_of(ALIGN) as u64;
            let place: [u8; 8] = header[16..24].first_chunk().copied().unwrap_or_default();
            let whole = behind.get(..len).filter(|content| check(place, content) == header[24..]);
            if let Some(content) = whole.and_then(|content| Content::decode_exact(content).ok()) {
                (self.end, self.is_torn) = (self.offset, false);
                return Step::Found(Found { offset, first, content });
            }
            self.is_torn = true;
            if planted!(LogDamageEnds) {
                return Step::End;
            }
        }
    }

    /// Version, length and position, if a commit begins here.
    fn head(&self, name: &Name, header: &[u8; HEADER]) -> Option<(u8, usize, u64)> {
        let head = header.first_chunk::<16>().filter(|head| head.starts_with(&MAGIC))?;
        let len = u32::from_le_bytes(*head[4..].first_chunk()?) as usize;
        let first = u64::from_le_bytes(*head[8..].first_chunk()?);
        let is_one = len <= MAX_CONTENT && name.place(self.offset, head) == header[16..24];
        is_one.then_some((head[3], len, first))
    }
}
