//! `net log tail` and `net log export`: the records of a log.

use std::io::{self, BufWriter, ErrorKind, Stdout, Write};
use std::ops::Range;
use std::time::Duration;

use net_proto::log::{Finding, Part};
use net_sdk::Mesh;
use net_sdk::log::{Entry, Gone};
use serde_json::json;
use tokio::task::block_in_place;

use super::Client;
use super::reader::{Extent, Reader};
use crate::args::{LogExport, LogTail};
use crate::config::Config;
use crate::end::End;
use crate::failure::{Code, Failure, Result};
use crate::output::{self, Output, several};
use crate::visit;

/// Between two looks at a log that somebody else writes.
const LOOK: Duration = Duration::from_millis(200);

/// `net log tail`.
pub async fn tail(args: LogTail, output: Output) -> Result<()> {
    let log = block_in_place(|| Extent::known(&args.log.folder))?;
    let from = log.next.saturating_sub(args.last).max(log.first);
    let mut reader = Reader::new(&args.log.folder, Some(from), args.follow);
    let mut printer = Printer::new(output, false, u64::MAX);
    let end = args.follow.then(End::new);
    loop {
        let (wants_more, is_end) = block_in_place(|| {
            let found = reader.look()?;
            let is_end = found.is_end;
            Ok::<_, Failure>((printer.print(found)?, is_end))
        })?;
        match &end {
            _ if !wants_more => break,
            None if is_end => break,
            None => {}
            Some(end) => tokio::select! {
                () = end.asked() => break,
                () = tokio::time::sleep(if is_end { LOOK } else { Duration::ZERO }) => {}
            },
        }
    }
    printer.end()
}

/// The same of a replicated log: what is committed.
pub async fn tail_replicated(name: &str, args: &LogTail, config: &Config, output: Output) -> Result<()> {
    let work = async |mesh: &Mesh| {
        let mut log = Client::open(mesh, name, output).await?;
        let last = log.last(args.log.latest).await?;
        let mut next = first_of(&mut log, last, args.last).await?;
        let (mut printer, end) = (Printer::new(output, false, u64::MAX), End::new());
        let mut shut_out = std::pin::pin!(visit::shut_out(mesh, &args.log.at.state, config));
        while args.follow || next <= last {
            let mut entries = tokio::select! {
                () = end.asked() => break,
                why = &mut shut_out => return Err(why),
                read = log.read(next, args.follow) => read?,
            };
            next = entries.last().map_or(next, behind);
            entries.retain(|entry| args.follow || !matches!(entry, Entry::Record(it) if it.position > last));
            match block_in_place(|| printer.entries(&entries, if args.follow { last } else { u64::MAX })) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
                written => written?,
            }
        }
        printer.end()
    };
    visit::ask(&args.log.at, config, output, work).await
}

/// The position behind it.
fn behind(entry: &Entry) -> u64 {
    match entry {
        Entry::Record(record) => record.position.saturating_add(1),
        Entry::Lost { positions, .. } => positions.end,
    }
}

/// Where `span` positions up to `last` begin, if those in the `gaps` of an archive do not count.
fn reach_back(last: u64, span: u64, gaps: &[Range<u64>]) -> u64 {
    let skip = |before: u64, gap: &Range<u64>| {
        let is_within = before.saturating_add(1) < gap.end && gap.start <= last;
        before.saturating_sub(if is_within { gap.end.saturating_sub(gap.start) } else { 0 })
    };
    gaps.iter().rev().fold(last.saturating_sub(span), skip).saturating_add(1)
}

/// The first position that any member has. Later ones may be gone, if that keeps everything or once did.
async fn oldest(log: &mut Client) -> Result<u64> {
    let entries = log.read(1, false).await?;
    Ok(if let Some(Entry::Lost { positions, .. }) = entries.first() { positions.end } else { 1 })
}

/// Where the `count` records up to `last` begin. The log has some positions for itself, so this looks ever further back.
async fn first_of(log: &mut Client, last: u64, count: u64) -> Result<u64> {
    if count == 0 || count >= last {
        return Ok(last.saturating_sub(count).saturating_add(1));
    }
    let (mut span, gaps) = (count, log.ask(|log| log.status().into_future()).await?.gaps);
    loop {
        let from = reach_back(last, span, &gaps);
        let (mut next, mut found, mut is_cut) = (from, Vec::new(), false);
        while next <= last {
            for entry in log.read(next, false).await? {
                next = behind(&entry);
                match entry {
                    Entry::Record(record) if record.position <= last => found.push(record.position),
                    Entry::Lost { why: Gone::Expired, .. } => is_cut = true,
                    _ => {}
                }
            }
        }
        match found.len().checked_sub(count as usize) {
            Some(first) => return Ok(found[first]),
            None if from == 1 || is_cut && from <= oldest(log).await? => return Ok(1),
            None => span = span.saturating_mul(2),
        }
    }
}

/// `net log export`.
pub fn export(args: &LogExport, output: Output) -> Result<()> {
    Extent::known(&args.folder)?;
    let mut reader = Reader::new(&args.folder, args.from, false);
    let mut printer = Printer::new(output, args.whole, args.to.unwrap_or(u64::MAX));
    loop {
        let found = reader.look()?;
        let is_end = found.is_end;
        if !printer.print(found)? || is_end {
            return printer.end();
        }
    }
}

/// Writes records: their bytes and an end of line, or objects.
struct Printer {
    out: BufWriter<Stdout>,
    output: Output,
    /// Without ends of lines.
    whole: bool,
    /// Position of the last record that is wanted.
    to: u64,
    records: u64,
    lost: u64,
}

impl Printer {
    fn new(output: Output, whole: bool, to: u64) -> Self {
        let out = BufWriter::with_capacity(256 << 10, io::stdout());
        Self { out, output, whole, to, records: 0, lost: 0 }
    }

    /// False: that was all that is wanted, or nobody reads any more.
    fn print(&mut self, found: Finding) -> Result<bool> {
        match self.write(&found).and_then(|wants_more| self.out.flush().map(|()| wants_more)) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
            written => Ok(written?),
        }
    }

    fn write(&mut self, found: &Finding) -> io::Result<bool> {
        if let Some(first) = found.replaced {
            self.output
                .note(format!("the records from {first} on were not committed, and others replace them"));
            if self.output.json() {
                writeln!(self.out, "{}", json!({"event": "replaced", "first": first}))?;
            }
        }
        for part in &found.parts {
            let end = match part {
                Part::Records { first, run } if run.is_hole() => {
                    let end = first + u64::from(run.len());
                    self.lose(&found.file, &(*first..end), &Gone::Damaged.to_string())?;
                    end
                }
                Part::Records { first, run } => {
                    for (position, event) in (*first..=self.to).zip(run.events().filter(|_| !run.is_hidden()))
                    {
                        self.record(position, event.stamp, event.body)?;
                    }
                    first + u64::from(run.len())
                }
                Part::Lost { positions, why } => {
                    self.lose(&found.file, positions, &why.to_string())?;
                    positions.end
                }
            };
            if end > self.to {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Every record behind the position `earlier` is wanted. Up to there it begins with the oldest that is left.
    fn entries(&mut self, entries: &[Entry], earlier: u64) -> io::Result<()> {
        for entry in entries {
            match entry {
                Entry::Record(record) => {
                    self.record(record.position, record.time.as_nanos() as u64, &record.value)?
                }
                Entry::Lost { positions, why: why @ Gone::Expired } if self.records == 0 => {
                    let first = positions.start.max(earlier.saturating_add(1));
                    self.lose("", &(first..positions.end), &why.to_string())?;
                }
                Entry::Lost { positions, why } => self.lose("", positions, &why.to_string())?,
            }
        }
        self.out.flush()
    }

    fn record(&mut self, position: u64, stamp: u64, record: &[u8]) -> io::Result<()> {
        self.records += 1;
        if self.output.json() {
            let mut told = json!({"event": "record", "position": position, "stamp": stamp});
            output::add_data(&mut told, record);
            return writeln!(self.out, "{told}");
        }
        self.out.write_all(record)?;
        if self.whole { Ok(()) } else { self.out.write_all(b"\n") }
    }

    fn lose(&mut self, file: &str, positions: &Range<u64>, why: &str) -> io::Result<()> {
        let (first, end) = (positions.start, positions.end.min(self.to.saturating_add(1)));
        if first >= end {
            return Ok(());
        }
        self.lost += end - first;
        // Where it belongs between the records, and where people look.
        let last = end - 1;
        self.output.note(format!("records {first} to {last} are gone: {why}"));
        if !self.output.json() {
            return Ok(());
        }
        let file = (!file.is_empty()).then_some(file);
        let told = json!({"event": "lost", "first": first, "last": last, "why": why, "file": file});
        writeln!(self.out, "{told}")
    }

    /// The last words, and whether everything was there.
    fn end(self) -> Result<()> {
        self.output.emit(&json!({"event": "end", "records": self.records, "lost": self.lost}));
        if self.lost == 0 {
            return Ok(());
        }
        let what = format!("{} gone", several(self.lost, "record"));
        Err(Failure::new(Code::NotVerified, what).remedy("`net log verify FOLDER` names damaged files"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_records_of_an_archive_are_sought_just_before_its_gaps() {
        let gaps = [1..11, 21..1_001, 1_006..5_001];
        let froms = [3, 5, 6, 10, 11, 20, 21, u64::MAX].map(|span| reach_back(5_005, span, &gaps));
        assert_eq!(froms, [5_003, 5_001, 1_005, 1_001, 20, 11, 1, 1]);
    }

    #[test]
    fn a_follower_hears_of_new_records_that_were_removed_before_its_first_one() {
        for (earlier, lost) in [(10, 89), (99, 0), (u64::MAX, 0)] {
            let mut printer = Printer::new(Output::new(false), false, u64::MAX);
            printer.entries(&[Entry::Lost { positions: 1..100, why: Gone::Expired }], earlier).unwrap();
            assert_eq!(printer.lost, lost, "behind {earlier}");
        }
    }
}
