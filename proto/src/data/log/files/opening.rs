//! How the files of a log are opened: where it ends, which marks it has, and what stands in for files that are lost.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;
use core::ops::Range;

use super::super::format::{Content, Found, Marks, Name, PAGE, Scan, Source, Step};
use super::{Event, File, Files, FilesError, HIDING, Phase, Recovery, What, files_of};
use crate::storage::StoreOp;

impl Files {
    pub(super) fn listed(&mut self, names: &[String]) {
        let found = match files_of(names) {
            Ok(found) => found,
            Err(error) => return self.fail(error),
        };
        let Some(newest) = found.last().copied() else { return self.opened() };
        (self.log, self.next) = (newest.log, newest.first.max(1));
        for (index, name) in found.into_iter().enumerate() {
            self.files.push(File::new(name, false, true));
            self.ask(What::Open(index), StoreOp::Open { file: name.to_string(), exclusive: false });
        }
    }

    pub(super) fn recover(&mut self, index: usize) {
        let (scan, marks, last) = (Scan::default(), Marks::new(), (0, Vec::new()));
        self.look_for(Recovery { index, scan, marks, has_all: false, last, doubted: None });
    }

    fn look_for(&mut self, recovery: Recovery) {
        let Some(file) = self.files.get(recovery.index).map(|file| file.name.to_string()) else { return };
        let offset = recovery.scan.offset;
        self.ask(What::Recover(recovery), StoreOp::Read { file, offset, len: PAGE as u64 });
    }

    /// A page of the newest file, or of older ones if its first commit is not whole.
    pub(super) fn recovered(&mut self, mut recovery: Recovery, bytes: &[u8]) {
        let Some(name) = self.files.get(recovery.index).map(|file| file.name) else { return };
        let is_newest = recovery.index + 1 == self.files.len();
        let limit = self.files.iter().skip(recovery.index + 1).map(|file| file.name.first).min();
        let source = Source { name: &name, begin: recovery.scan.offset, bytes, is_last: bytes.len() < PAGE };
        loop {
            let step = recovery.scan.next(&source);
            if let (Step::Found(found), Some(limit)) = (&step, limit) {
                self.hides |= found.first.saturating_add(found.content.records()) > limit;
            }
            if let Step::Found(Found { offset, content, .. }) = &step {
                recovery.last.0 = *offset;
                recovery.last.1.clear();
                if *content != Content::default() {
                    recovery.last.1.extend_from_slice(source.part(*offset, recovery.scan.end));
                }
                // Nothing follows one that has failed.
                recovery.doubted.take().into_iter().for_each(|(at, marks)| recovery.take(at, marks));
            }
            match step {
                // Its marks may speak of records that are hidden.
                Step::Found(Found { offset, first, content })
                    if limit == Some(first) && !content.runs.is_empty() =>
                {
                    recovery.doubted = Some((offset, content.marks));
                }
                Step::Found(Found { offset, first, content }) => {
                    if is_newest {
                        self.next = self.next.max(first.saturating_add(content.records()));
                        self.is_sealed = content.runs.is_empty();
                    }
                    recovery.take(offset, content.marks);
                }
                Step::More => return self.look_for(recovery),
                Step::Newer => return self.fail(FilesError::Newer(name.to_string())),
                Step::End => break,
            }
        }
        if let Some(file) = self.files.get_mut(recovery.index) {
            file.has_head = recovery.has_all;
        }
        if recovery.scan.end > 0 {
            self.reached = self.reached.max((name.number, recovery.scan.end));
        }
        if is_newest {
            // Older files may go only once a newer one has all marks.
            let is_headless = recovery.scan.end > 0 && !recovery.has_all;
            (self.used, self.begins) = (recovery.scan.end, recovery.scan.is_torn || is_headless);
        }
        // Also an older one: its last commit may have failed, and then the attempt in the next file, too.
        let is_forgotten = !is_newest && planted!(OlderForgotten);
        self.settle(name, if is_forgotten { (0, Vec::new()) } else { recovery.last });
        for (key, value) in recovery.marks {
            self.marks.entry(key).or_insert(value);
        }
        if let Some(older) = recovery.index.checked_sub(1).filter(|_| !recovery.has_all) {
            return self.recover(older);
        }
        self.marks.retain(|_, value| !value.is_empty());
        // It replaces records, and a crash has taken the commit that said so. The next one has all marks.
        if mem::take(&mut self.hides)
            && let Some(newest) = self.files.last().map(|file| file.name)
        {
            self.mark_hiding(newest);
        }
        self.hide_again();
    }

    /// Makes the last commit of a file durable: a program that was killed may have left what no disk has.
    fn settle(&mut self, name: Name, (offset, data): (u64, Vec<u8>)) {
        if !data.is_empty() && !planted!(LogForgotten) {
            // Its sync may have failed, and forgotten what it was to write: then the next one succeeds without it.
            self.ask(What::Settle, StoreOp::Write { file: name.to_string(), offset, data });
        }
        self.ask(What::Settle, StoreOp::Sync { file: name.to_string() });
    }

    /// The files that have replaced records, the newest last.
    pub(super) fn hiding(&self) -> Vec<Name> {
        let (entries, _) = self.marked(HIDING).unwrap_or_default().as_chunks::<12>();
        let name = |&[a, b, c, d, first @ ..]: &[u8; 12]| Name {
            number: u32::from_le_bytes([a, b, c, d]),
            first: u64::from_le_bytes(first),
            log: self.log,
        };
        entries.iter().map(name).collect()
    }

    /// Makes those of them again that were lost between others. They are empty, so their records count as damaged; without their names
    /// readers would get the replaced ones instead.
    fn hide_again(&mut self) {
        // A stand-in has nothing to hide, and what followed it may have been removed.
        let oldest = usize::from(self.files.first().is_some_and(|file| file.name.number == 0));
        for name in self.hiding().into_iter().filter(|_| oldest == 0 || !planted!(StandInUnhides)) {
            if let Err(index) = self.files.binary_search_by_key(&name.number, |file| file.name.number)
                && (oldest + 1..self.files.len()).contains(&index)
            {
                self.make_again(index, name);
            }
        }
    }

    /// Whether it is large enough to have removed a file before its oldest one.
    pub fn may_have_trimmed(&self) -> bool {
        self.size() >= self.sizes.all
    }

    /// Before the first commit: its owner knows that no record from position `first` on was removed. If they are not there, their files were
    /// lost. An empty one takes their place, so they count as damaged. It has the number 0, and so hides none that is put back.
    pub fn expect_from(&mut self, first: u64) {
        if let Some(number) = self.files.first().and_then(|file| file.name.number.checked_sub(1))
            && first < self.oldest()
        {
            let number = if planted!(StandInHides) { number } else { 0 };
            self.make_again(0, Name { number, first, log: self.log });
        }
    }

    /// The positions for which such a file stands in.
    pub fn lost(&self) -> Option<Range<u64>> {
        let stand_in = self.files.first().filter(|file| file.name.number == 0)?;
        Some(stand_in.name.first..self.oldest_ends()?)
    }

    /// Right after [`Event::Opened`], if there are files: removes them all. That event comes again, for a new log with `random` as its number.
    pub fn discard(&mut self, random: u64) {
        (self.phase, self.log, self.next) = (Phase::Opening, random, 1);
        (self.used, self.reached, self.begins, self.is_sealed) = (0, (0, 0), true, true);
        self.marks.clear();
        for file in mem::take(&mut self.files) {
            self.ask(What::Settle, StoreOp::Remove { file: file.name.to_string() });
        }
    }

    fn make_again(&mut self, index: usize, name: Name) {
        self.files.insert(index, File::new(name, true, false));
        self.ask(What::Settle, StoreOp::Open { file: name.to_string(), exclusive: false });
    }

    pub(super) fn opened(&mut self) {
        self.phase = Phase::Ready;
        self.held = self.hold();
        self.events.push_back(Event::Opened { log: self.log, next: self.next });
    }
}
