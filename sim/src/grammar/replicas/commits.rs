//! The commits in the files of a copy, read from outside as `docs/protocol/log.md` describes them.

use net_proto::codec::{Reader, Wire};
use net_proto::identity::EntityId;
use net_proto::log::Content;
use net_proto::replica::Members;

use super::work::number;
use crate::disk::Disk;

/// Bytes of a commit before its content.
pub(super) const HEADER: usize = 40;
const SUMMARY: &[u8] = b"replica:summary";

pub(super) struct Commit {
    pub offset: usize,
    /// The position behind its records.
    pub end: u64,
    pub content: Content,
}

impl Commit {
    /// The length of its content, its first position, and the offset of the next one.
    fn header(file: &[u8], offset: usize) -> Option<(usize, u64, usize)> {
        let mut r = Reader::new(file.get(offset..)?.strip_prefix(b"nlg\x01")?);
        let (len, first) = (r.u32("length").ok()? as usize, r.u64("first").ok()?);
        Some((len, first, offset + (HEADER + len).next_multiple_of(8)))
    }

    fn at(file: &[u8], offset: usize) -> Option<(Self, usize)> {
        let (len, first, next) = Self::header(file, offset)?;
        let content = Content::decode_exact(file.get(offset + HEADER..offset + HEADER + len)?).ok()?;
        let end = first + content.runs.iter().map(|run| u64::from(run.len())).sum::<u64>();
        Some((Self { offset, end, content }, next))
    }

    /// Whether the one at this offset has such a mark. It does not look at the records.
    fn has_mark(file: &[u8], offset: usize, key: &[u8]) -> bool {
        let mut r = Reader::new(file.get(offset + HEADER..).unwrap_or_default());
        let count = r.varint("marks").unwrap_or(0);
        let mut field = || r.bytes(file.len(), "mark").ok();
        (0..count).map_while(|_| field().zip(field())).any(|(it, _)| it == key)
    }

    /// The last position that its summary counts to the copy.
    fn last(&self) -> Option<u64> {
        Reader::new(self.content.marks.get(SUMMARY)?.get(24..)?).u64("last").ok()
    }

    /// The last position that its summary calls committed.
    pub fn applied(&self) -> Option<u64> {
        Reader::new(self.content.marks.get(SUMMARY)?.get(32..)?).u64("applied").ok()
    }

    /// The last one behind which the copy has begun.
    pub fn gone(&self) -> Option<u64> {
        Reader::new(self.content.marks.get(SUMMARY)?.get(48..)?).u64("gone").ok()
    }

    /// It has a record at this position, and that is no list of members.
    pub fn has_no_list(&self, position: u64) -> bool {
        let mut first = self.end;
        let run = self.content.runs.iter().rfind(|run| {
            first -= u64::from(run.len());
            (first..self.end).contains(&position)
        });
        run.is_some_and(|run| !run.is_hidden() || run.events().all(|event| event.body.is_empty()))
    }

    /// It has records for readers, and nothing that a later commit does not say again.
    pub fn is_plain(&self) -> bool {
        self.content.runs.iter().any(|run| !run.is_hidden())
            && self.content.marks.keys().all(|key| key.as_slice() == SUMMARY)
    }
}

/// Those of a file, up to the first that cannot be decoded.
pub(super) fn commits(file: &[u8]) -> Vec<Commit> {
    let (mut all, mut offset) = (Vec::new(), 0);
    while let Some((commit, next)) = Commit::at(file, offset) {
        all.push(commit);
        offset = next;
    }
    all
}

/// The same from the last one on, with those behind one whose content is damaged.
pub(super) fn backwards(file: &[u8]) -> impl Iterator<Item = Commit> {
    offsets(file).rev().filter_map(|offset| Some(Commit::at(file, offset)?.0))
}

/// Those of them that have this mark. Few do, and it takes long to decode the others.
pub(super) fn with_mark(file: &[u8], key: &'static [u8]) -> impl Iterator<Item = Commit> {
    let marked = offsets(file).rev().filter(move |offset| Commit::has_mark(file, *offset, key));
    marked.filter_map(|offset| Some(Commit::at(file, offset)?.0))
}

fn offsets(file: &[u8]) -> impl DoubleEndedIterator<Item = usize> {
    Vec::from_iter(std::iter::successors(Some(0), |offset| Some(Commit::header(file, *offset)?.2)))
        .into_iter()
}

/// The record that a copy would have at this position, if the power failed now.
pub(super) fn synced(disk: &Disk, position: u64) -> Option<u64> {
    let (first, commit) = disk.find_synced(|name, file| {
        let (mut found, mut offset) = (None, 0);
        while let Some((_, first, next)) = Commit::header(file, offset)
            && first <= position
        {
            (found, offset) = (Some((first, offset)), next);
        }
        let (first, offset) = found.filter(|_| name.starts_with('0'))?;
        Some((first, Commit::at(file, offset)?.0))
    })?;
    let event = commit.content.runs.iter().flat_map(|run| run.events()).nth((position - first) as usize)?;
    number(event.body)
}

/// Whether a copy would have a list in which exactly these nodes vote, if the power failed now.
pub(super) fn has_list(disk: &Disk, voters: &[EntityId]) -> bool {
    let is_theirs = |members: Members| {
        let voting = || members.list.iter().filter(|member| member.votes);
        voting().count() == voters.len() && voting().all(|member| voters.contains(&member.node))
    };
    let found = disk.find_synced(|_, file| {
        backwards(file).find(|commit| {
            let mut own =
                commit.content.runs.iter().filter(|run| run.is_hidden()).flat_map(|run| run.events());
            own.any(|event| Members::decode_exact(event.body).is_ok_and(is_theirs))
        })
    });
    found.is_some()
}

/// The first position in the files of a copy, if the power failed now.
pub(super) fn oldest(disk: &Disk) -> Option<u64> {
    firsts(disk).into_iter().min()
}

/// The last one.
pub(super) fn end(disk: &Disk) -> u64 {
    let last = |file: &[u8]| backwards(file).find_map(|commit| commit.last());
    disk.find_synced(|name, file| name.starts_with('0').then(|| last(file)).flatten()).unwrap_or(0)
}

/// Where its newest file begins.
pub(super) fn newest(disk: &Disk) -> Option<u64> {
    firsts(disk).into_iter().max()
}

fn firsts(disk: &Disk) -> Vec<u64> {
    let mut firsts = Vec::new();
    disk.find_synced(|name, file| {
        firsts.extend(Commit::header(file, 0).filter(|_| name.starts_with('0')).map(|(_, first, _)| first));
        None::<()>
    });
    firsts
}

/// The greatest number that a synced commit of a copy has there.
pub(super) fn most(disk: &Disk, of: impl Fn(&Commit) -> Option<u64>) -> u64 {
    let mut most = None;
    disk.find_synced(|_, file| {
        most = most.max(backwards(file).filter_map(|commit| of(&commit)).max());
        None::<()>
    });
    most.unwrap_or(0)
}

/// The records in the synced commits of a copy's newest file that end behind this position. Not those of the last one, which may be torn;
/// nor those that it has given up: that is written before the file which hides them, and a program that is killed leaves it to the next one also
/// without a sync.
pub(super) fn behind(disk: &Disk, position: u64) -> Vec<u64> {
    let newest = disk.changed().into_iter().rfind(|name| name.starts_with('0'));
    let written = newest.and_then(|name| backwards(&disk.content(&name)?).next()?.last());
    let found = disk.find_synced(|name, file| {
        let mut records = Vec::new();
        let mut whole = name.starts_with('0').then(|| backwards(file))?;
        let synced = whole.next().and_then(|commit| commit.last());
        let last = synced.into_iter().chain(written).min().unwrap_or(u64::MAX);
        for commit in whole.take_while(|commit| commit.end > position + 1) {
            let mut end = commit.end;
            for run in commit.content.runs.iter().rev() {
                end -= u64::from(run.len());
                let kept = (end..=last).zip(run.events()).filter(|_| !run.is_hidden());
                records.extend(kept.filter_map(|(_, event)| number(event.body)));
            }
        }
        Some(records)
    });
    found.unwrap_or_default()
}
