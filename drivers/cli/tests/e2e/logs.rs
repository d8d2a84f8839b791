//! `net log`: the records of a folder, also of one that another program has open or that the disk has damaged.

use std::fs;
use std::path::{Path, PathBuf};

use net_sdk::log::Log;

use crate::common::{Running, fed, last, run, told};

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// The only file with records.
fn file(folder: &Path) -> PathBuf {
    let mut files = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("a file").path());
    files.find(|path| path.is_file() && !path.ends_with("lock")).expect("a file with records")
}

#[test]
fn lines_go_into_a_log_and_come_back() {
    let dir = tempfile::tempdir().expect("a folder");
    let notes = dir.path().join("notes");
    let notes = text(&notes);
    let missing = run(&["log", "tail", text(dir.path())]);
    assert_eq!(missing.status.code(), Some(1), "{missing:?}");

    let appended = fed(&["log", "append", notes, "--json"], b"one\ntwo\n\nfour");
    assert_eq!((appended.status.code(), &last(&appended)["last"]), (Some(0), &4.into()), "{appended:?}");
    let appended = fed(&["log", "append", notes, "--whole", "--json"], b"\xff\nfive");
    assert_eq!((appended.status.code(), &last(&appended)["last"]), (Some(0), &5.into()), "{appended:?}");

    let printed = |args: &[&str]| {
        let output = run(&[&["log"][..], args].concat());
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        output.stdout
    };
    assert_eq!(printed(&["export", notes]), b"one\ntwo\n\nfour\n\xff\nfive\n");
    assert_eq!(printed(&["export", notes, "--from", "2", "--to", "4"]), b"two\n\nfour\n");
    assert_eq!(printed(&["export", notes, "--from", "5", "--whole"]), b"\xff\nfive");
    assert_eq!(printed(&["tail", notes, "-n", "2"]), b"four\n\xff\nfive\n");
    let records = told(&run(&["log", "tail", notes, "--json"]));
    assert_eq!((&records[0]["data"], &records[4]["hex"]), (&"one".into(), &"ff0a66697665".into()));
    assert!(records[0]["position"] == 1 && records[0]["stamp"].as_u64() > Some(0), "{records:?}");
    assert_eq!(records[5]["event"], "end");

    let verified = last(&run(&["log", "verify", notes, "--json"]));
    assert_eq!((&verified["records"], &verified["lost"]), (&5.into(), &0.into()), "{verified}");
    let log = last(&run(&["log", "ls", text(dir.path()), "--json"]));
    assert_eq!((&log["folder"], &log["first"], &log["last"]), (&notes.into(), &1.into(), &5.into()), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_another_program_has_open_can_be_followed() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = text(dir.path());
    let log = Log::folder(folder).open().await.expect("a log");
    log.append("one").expect("taken").await.expect("durable");

    let mut tail = Running::start(&["log", "tail", folder, "--follow"]);
    assert_eq!(tail.event("record")["data"], "one");
    for n in 2..50 {
        log.append(n.to_string()).expect("taken").await.expect("durable");
    }
    for n in 2..50 {
        let record = tail.event("record");
        assert_eq!((&record["position"], &record["data"]), (&n.into(), &n.to_string().into()));
    }
    let refused = fed(&["log", "append", folder], b"mine");
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("another program has the log"), "{refused:?}");
    #[cfg(unix)]
    {
        crate::common::signal(tail.id(), "INT");
        assert_eq!(tail.event("end")["records"], 49);
        assert_eq!(tail.wait(), Some(0));
    }
    log.close().await;
}

#[test]
fn a_damaged_file_is_named_with_what_is_lost() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = text(dir.path());
    for record in ["one", "two", "three"] {
        assert_eq!(fed(&["log", "append", folder], record.as_bytes()).status.code(), Some(0));
    }
    let file = file(dir.path());
    let whole = fs::read(&file).expect("a file");
    let mut damaged = whole.clone();
    // With its length: now and then the time of a commit has those three bytes.
    let at = 2 + damaged.windows(5).position(|bytes| bytes == b"\0\x03two").expect("the record");
    damaged[at] ^= 1;
    fs::write(&file, damaged).expect("a file");

    let verified = run(&["log", "verify", folder, "--json"]);
    assert_eq!(verified.status.code(), Some(5), "{verified:?}");
    let told = told(&verified);
    let damage = told.iter().find(|told| told["event"] == "damaged").expect("what is damaged");
    assert_eq!((&damage["first"], &damage["last"]), (&2.into(), &2.into()), "{damage}");
    assert_eq!(damage["file"].as_str(), file.file_name().and_then(|name| name.to_str()));
    assert!(last(&verified)["remedy"].as_str().is_some_and(|remedy| remedy.contains("backup")), "{told:?}");
    let read = run(&["log", "tail", folder]);
    assert_eq!((read.status.code(), &read.stdout[..]), (Some(5), &b"one\nthree\n"[..]), "{read:?}");

    // It goes on, and the backup brings back what was lost.
    assert_eq!(fed(&["log", "append", folder], b"four").status.code(), Some(0));
    let now = fs::read(&file).expect("a file");
    fs::write(&file, [&whole[..at + 3], &now[at + 3..]].concat()).expect("a file");
    assert_eq!(run(&["log", "export", folder]).stdout, b"one\ntwo\nthree\nfour\n");

    // Everything from the last record on is unreadable.
    let mut torn = fs::read(&file).expect("a file");
    let at = 2 + torn.windows(6).position(|bytes| bytes == b"\0\x04four").expect("the record");
    torn[at..].fill(0x55);
    fs::write(&file, torn).expect("a file");
    let verified = run(&["log", "verify", folder, "--json"]);
    let end = crate::common::told(&verified).remove(0);
    assert!(verified.status.success() && end["event"] == "torn" && end["last"] == 3, "{verified:?}");
}

#[test]
fn tasks_and_memories_are_kept_between_commands() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = text(dir.path());
    let db = |args: &[&str]| {
        let (kind, command, more) = (args[0], args[1], &args[2..]);
        run(&[&["db", kind, command, folder][..], more, &["--json"]].concat())
    };
    assert_eq!(db(&["tasks", "ls"]).status.code(), Some(1), "there is none");
    let id = |output: std::process::Output| last(&output)["id"].as_u64().expect("an id").to_string();
    let (first, second) = (id(db(&["tasks", "create", "water"])), id(db(&["tasks", "create", "plants"])));
    assert_eq!(db(&["tasks", "complete", &first]).status.code(), Some(0));
    let open = told(&db(&["tasks", "ls"]));
    assert!(
        open.len() == 1 && open[0]["title"] == "plants" && open[0]["id"].as_u64() == second.parse().ok(),
        "{open:?}"
    );
    assert_eq!(told(&db(&["tasks", "ls", "--all"])).len(), 2);
    assert_eq!(db(&["tasks", "complete", "999"]).status.code(), Some(1));

    let note = id(db(&["memories", "store", "it leaks", "--tag", "pump", "--source", "anna"]));
    db(&["memories", "store", "it hums"]);
    assert_eq!(db(&["memories", "pin", &note]).status.code(), Some(0));
    let found = told(&db(&["memories", "ls", "--tag", "pump", "--pinned"]));
    assert!(
        found.len() == 1 && found[0]["content"] == "it leaks" && found[0]["source"] == "anna",
        "{found:?}"
    );
}

#[test]
fn changes_that_a_database_has_lost_are_named() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = text(dir.path());
    assert!(run(&["db", "tasks", "create", folder, "water"]).status.success());
    fs::remove_file(dir.path().join("fold-netdb/0")).expect("its snapshot");
    let file = file(dir.path());
    let mut damaged = fs::read(&file).expect("a file");
    let at = damaged.windows(5).position(|bytes| bytes == b"water").expect("the record");
    damaged[at] ^= 1;
    fs::write(&file, damaged).expect("a file");
    let lost = last(&run(&["db", "tasks", "ls", folder, "--json"]));
    assert!(lost["event"] == "lost" && lost["first"] == 1 && lost["last"] == 1, "{lost}");
}

/// The files were made by the client in `tests/independent`, from the page that describes them.
#[test]
fn files_of_the_first_version_are_read() {
    let folder = net_tests::root().join("tests/data/log");
    let output = run(&["log", "export", text(&folder)]);
    assert_eq!(
        (output.status.code(), &output.stdout[..]),
        (Some(0), &b"one\ntwo\n\n\xff\0\nfive\nsix\n"[..])
    );
    assert_eq!(run(&["log", "verify", text(&folder)]).status.code(), Some(0));
}

#[test]
fn logs_are_measured() {
    for (work, counts) in [
        ("append", "records_per_s"),
        ("durable", "records_per_s"),
        ("read", "records_per_s"),
        ("open", "open_s"),
        ("task", "p50_us"),
    ] {
        let output = run(&[
            "bench",
            "log",
            work,
            "--writers",
            "3",
            "--logs",
            "2",
            "--size",
            "1",
            "--seconds",
            "1",
            "--json",
        ]);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        assert!(last(&output)[counts].as_f64() > Some(0.0), "{output:?}");
    }
}
