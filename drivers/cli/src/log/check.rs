//! `net log ls` and `net log verify`: which logs are there, and whether they are whole.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use net_proto::codec::Wire;
use net_proto::fold::Snapshot;
use net_proto::log::{Gone, Part};
use net_proto::replica::{Form, Missing, REACHED, SNAPSHOTS, Saved};
use serde_json::json;

use super::reader::{Extent, Reader, failed, snapshots};
use crate::failure::{Code, Failure, Result};
use crate::output::{Output, several, size};

/// A copy that runs has noted in this time which files it has removed.
const NOTED: Duration = Duration::from_secs(1);

/// `net log ls`.
pub fn ls(folder: &Path, output: Output) -> Result<()> {
    let mut below = Vec::new();
    for entry in fs::read_dir(folder).map_err(|error| failed(folder, &error))? {
        let path = entry?.path();
        if path.is_dir() {
            below.push(path);
        }
    }
    below.sort();
    let mut rows = Vec::new();
    for folder in [folder.to_path_buf()].into_iter().chain(below) {
        let log = match Extent::of(&folder) {
            Ok(Some(log)) => log,
            Ok(None) => continue,
            // The others are there all the same.
            Err(failure) => {
                output.note(failure.what);
                continue;
            }
        };
        let (first, last, files) = (log.first, log.next - 1, log.files.len());
        let records = log.next - first;
        output.emit(&json!({
            "event": "log", "folder": folder.to_string_lossy(), "records": records, "first": first, "last": last,
            "files": files, "bytes": log.bytes(),
        }));
        let which = if records > 0 { format!(", {first} to {last}") } else { String::new() };
        let room = format!("{}, {}", several(files as u64, "file"), size(log.bytes()));
        rows.push((folder.display().to_string(), format!("{}{which}; {room}", several(records, "record"))));
    }
    if rows.is_empty() {
        return Err(Failure::failed(format_args!(
            "there is no log in {}, nor in a folder in it",
            folder.display()
        )));
    }
    let rows: Vec<_> = rows.iter().map(|(folder, says)| (folder.as_str(), says.clone())).collect();
    output.table(&several(rows.len() as u64, "log"), &rows);
    Ok(())
}

/// `net log verify`.
pub fn verify(folder: &Path, output: Output) -> Result<()> {
    let log = Extent::known(folder)?;
    let progress = output.progress();
    let bar = progress.bytes("reading", log.bytes());
    // Only the copy of a replicated log has one. It is read first, as the log may go on.
    let read_note = || fs::read(folder.join(REACHED)).unwrap_or_default();
    let (note, mut is_copy) = (read_note(), folder.join(REACHED).exists());
    let mut reader = Reader::new(folder, None, false);
    let (mut records, mut damage, mut holes) = (0, Vec::new(), Vec::new());
    let torn = loop {
        let found = reader.look()?;
        if let Some((file, offset)) = reader.place() {
            let before = log.files.iter().take_while(|(other, _)| *other < file);
            bar.set(before.map(|(_, size)| size).sum::<u64>() + offset);
        }
        for part in found.parts {
            is_copy |= matches!(&part, Part::Records { run, .. } if run.is_hidden());
            match part {
                Part::Records { first, run } if run.is_hole() => {
                    holes.push((first, first + u64::from(run.len()) - 1));
                }
                Part::Records { run, .. } => records += u64::from(run.len()),
                Part::Lost { positions, why: Gone::Damaged } => damage.push((found.file.clone(), positions)),
                // Removed to make room meanwhile: that is no damage.
                Part::Lost { .. } => {}
            }
        }
        if found.is_end {
            break found.is_torn.then_some(found.file);
        }
    };
    let mut others = damaged_snapshots(folder)?;
    // The first look may have met a write.
    if is_copy && !reader.has_note(&note) && !reader.has_note(&read_note()) {
        others.push(REACHED.into());
    }
    let (last, is_short) = (reader.at().saturating_sub(1), reader.is_short_of(&note));
    let missing = lost_files(&mut reader)?;
    let gaps = Vec::from_iter(damage.extract_if(.., |(_, positions)| reader.has_gap_at(positions)));
    let all = damage.iter().map(|(_, positions)| positions).chain(&missing.records);
    let lost: u64 = all.map(|positions| positions.end - positions.start).sum();
    progress.clear();
    if is_short {
        output.emit(&json!({"event": "short", "last": last}));
    } else if let Some(file) = torn {
        output.emit(&json!({"event": "torn", "file": file, "last": last}));
        output.say(format!(
            "{} has unreadable bytes behind record {last}, where the log ends. That is normal while it is written, and after a crash. \
             If it was closed, the disk has damaged its end, and later records may be lost.",
            folder.join(file).display()
        ));
    }
    for (first, last) in holes {
        output.emit(&json!({"event": "hole", "first": first, "last": last}));
        output.say(format!(
            "Records {first} to {last} never came here: all voters had lost them. No file is damaged by that."
        ));
    }
    for (_, positions) in gaps {
        let (first, last) = (positions.start, positions.end - 1);
        output.emit(&json!({"event": "gap", "first": first, "last": last}));
        output.say(format!(
            "Records {first} to {last} never came here: the others had trimmed them. No file is damaged by that."
        ));
    }
    for (file, positions) in &damage {
        let range = (!positions.is_empty()).then(|| (positions.start, positions.end - 1));
        output.emit(&json!({
            "event": "damaged", "file": file, "first": range.map(|(first, _)| first), "last": range.map(|(_, last)| last),
        }));
        let says = match range {
            Some((first, last)) => format!("records {first} to {last} are lost"),
            None => "no record was there".into(),
        };
        output.say(format!("{} is damaged: {says}", folder.join(file).display()));
    }
    for file in &others {
        output.emit(&json!({"event": "damaged", "file": file, "first": null, "last": null}));
        output.say(format!("{} is damaged or gone", folder.join(file).display()));
    }
    if let Some(positions) = &missing.records {
        let (first, last) = (positions.start, positions.end - 1);
        output.emit(&json!({"event": "missing", "first": first, "last": last, "fold": null}));
        output.say(format!(
            "The oldest files are gone, with records {first} to {last}, and the copy has not noted that it removed them. \
             That does no harm only if it trims, and was killed or full just then."
        ));
    }
    for fold in &missing.folds {
        output.emit(&json!({"event": "missing", "first": null, "last": null, "fold": fold}));
        output.say(format!("{} has no file of `{fold}` any more", folder.join(SNAPSHOTS).display()));
    }
    output.emit(&json!({
        "event": "verified", "records": records, "lost": lost, "files": log.files.len(), "bytes": log.bytes(),
    }));
    output.say(format!("{} can be read.", several(records, "record")));
    if is_short {
        let what = format!("this copy ends with position {last}, and has lost what it had behind that");
        return Err(Failure::new(Code::NotVerified, what).remedy(
            "if the log has other voters, open it: the records come from them. Else use a backup, or the copy that has most",
        ));
    }
    if damage.is_empty() && others.is_empty() && missing == Missing::default() {
        return Ok(());
    }
    if damage.is_empty() {
        let what = match others.len() as u64 {
            0 => "files of this copy are gone".into(),
            count => format!("{} of this copy damaged, beside its records", several(count, "file")),
        };
        return Err(Failure::new(Code::NotVerified, what).remedy(
            "if the log has other voters, open it: it gets from them what it needs. Keep no backup of it as it is",
        ));
    }
    let files = damage.iter().map(|(file, _)| file).collect::<BTreeSet<_>>().len();
    let what = format!("{} damaged, and {} lost", several(files as u64, "file"), several(lost, "record"));
    Err(Failure::new(Code::NotVerified, what).remedy(
        "a backup brings the records back if it was made after the last record of that file; an older one takes the later records \
         away. While no program has the log open, move the file to another folder, and copy it, and any that is missing after it, \
         from the backup. Without one leave everything as it is: readers skip what is lost",
    ))
}

/// What a copy has lost by its own marks. If it runs, it may have just removed or replaced files: so only what a later look misses, too.
fn lost_files(reader: &mut Reader) -> Result<Missing> {
    let mut missing = reader.missing()?;
    if missing != Missing::default() {
        std::thread::sleep(NOTED);
        while !reader.look()?.is_end {}
        let still = reader.missing()?;
        missing.records.take_if(|it| still.records.is_none_or(|still| still.start != it.start));
        missing.folds.retain(|fold| still.folds.contains(fold));
    }
    Ok(missing)
}

/// Those that stand in for the records which the copy of a replicated log has removed; their paths within its folder.
fn damaged_snapshots(folder: &Path) -> Result<Vec<String>> {
    let within = folder.join(SNAPSHOTS);
    let mut damaged = Vec::new();
    for file in snapshots(folder)? {
        // Notes are empty, and what is still being written has no position in its name.
        if !matches!(Saved::in_file(&file), Some((_, Saved { form: Form::Blob { .. }, .. }))) {
            continue;
        }
        match fs::read(within.join(&file)) {
            Ok(bytes) if Snapshot::decode_exact(&bytes).is_err() => {
                damaged.push(format!("{SNAPSHOTS}/{file}"))
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(failed(&within.join(file), &error));
            }
            // It is whole, or a newer one has replaced it.
            _ => {}
        }
    }
    damaged.sort();
    Ok(damaged)
}
