//! Files between two processes.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use net_sdk::{Caller, Items, Refused};
use net_tests::lab::until;
use serde_json::Value;

#[cfg(target_os = "linux")]
use crate::common::inside;
use crate::common::{Running, free, last, net, run, told};

fn noise(len: usize, seed: u32) -> Vec<u8> {
    let mut state = seed | 1;
    (0..len)
        .map(|_| {
            state ^= state << 13;
            state ^= state >> 17;
            state ^= state << 5;
            state as u8
        })
        .collect()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// Everything below a folder: paths, content, whether executable.
fn tree(at: &Path) -> Vec<(String, Option<Vec<u8>>, bool)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(at).expect("a folder") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() {
            found.push((name.clone(), None, false));
            found.extend(tree(&path).into_iter().map(|(p, c, x)| (format!("{name}/{p}"), c, x)));
        } else {
            found.push((name, Some(fs::read(&path).expect("content")), executable(&path)));
        }
    }
    found.sort();
    found
}

#[cfg(unix)]
fn executable(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    path.metadata().expect("metadata").permissions().mode() & 0o100 != 0
}

#[cfg(not(unix))]
fn executable(_: &Path) -> bool {
    false
}

#[test]
fn a_tree_arrives_over_a_lossy_link_although_the_receiver_is_killed() {
    const BIG: usize = 32 << 20;
    let dir = tempfile::tempdir().expect("a folder");
    let (from, into, state) = (dir.path().join("from"), dir.path().join("into"), dir.path().join("state"));
    fs::create_dir_all(from.join("sub/empty")).expect("folders");
    fs::write(from.join("big"), noise(BIG, 7)).expect("a file");
    fs::write(from.join("sub/small"), noise(1000, 8)).expect("a file");
    fs::write(from.join("sub/nothing"), b"").expect("a file");
    fs::write(from.join("sub/program"), b"#!/bin/sh\n").expect("a file");
    #[cfg(unix)]
    fs::set_permissions(from.join("sub/program"), std::os::unix::fs::PermissionsExt::from_mode(0o755))
        .expect("a mode");
    let total: u64 = tree(&from).iter().filter_map(|(_, c, _)| c.as_ref()).map(|c| c.len() as u64).sum();

    let bound = free().to_string();
    let mut relay = Running::start(&["relay", &bound, "--loss", "1"]);
    let relayed = relay.event("listening")["addr"].as_str().expect("an address").to_string();
    let receive = || {
        let bind = ["--bind", &bound, "--advertise", &relayed];
        Running::start(&[&["recv", text(&into), "--dir", text(&state), "--once"], &bind[..]].concat())
    };
    let mut receiver = receive();
    let invite = receiver.event("ready")["invite"].as_str().expect("an invite").to_string();

    let mut sender = Running::start(&["send", text(&from), "--to", &invite]);
    receiver.event("progress");
    receiver.kill();
    assert!(!into.join("from/big").exists(), "killed in the middle");
    let mut receiver = receive();
    assert_eq!(receiver.event("ready")["invite"], invite.as_str(), "the invite survives");

    let done = sender.event("done");
    assert_eq!((&done["verified"], &done["entries"]), (&7.into(), &7.into()), "{done}");
    assert!(done["attempts"].as_u64() >= Some(2), "{done}");
    // What was under way when the receiver died went twice, and no more.
    assert!(done["bytes_sent"].as_u64() < Some(total + (20 << 20)), "{total} bytes: {done}");
    assert!(done["packets_lost"].as_u64() > Some(0), "the link loses: {done}");
    assert_eq!(sender.wait(), Some(0));
    assert_eq!(receiver.wait(), Some(0));
    assert_eq!(tree(&from), tree(&into.join("from")));
    assert_eq!(fs::read_dir(&into).expect("a folder").count(), 1, "nothing is left over");
}

/// An invite has the old port, but the mesh knows where a node is that was named.
#[test]
fn a_sender_follows_a_receiver_that_starts_again_at_another_port() {
    let dir = tempfile::tempdir().expect("a folder");
    let [file, into, state, door] = ["file", "into", "state", "door"].map(|name| dir.path().join(name));
    let content = noise(12 << 20, 7);
    fs::write(&file, &content).expect("a file");
    let mut node = Running::start(&["node", "--dir", text(&door), "--bind", "127.0.0.1:0"]);
    let invite = node.event("ready")["invite"].as_str().expect("an invite").to_string();
    let receive = || {
        let place = ["--join", &invite, "--name", "nas", "--bind", "127.0.0.1:0"];
        Running::start(&[&["recv", text(&into), "--dir", text(&state)], &place[..]].concat())
    };
    let mut first = receive();
    let old = first.event("ready")["bound"][0].as_str().expect("an address").to_string();
    let mut sender =
        Running::start(&["send", text(&file), "--to", &format!("{invite}/nas"), "--limit", "8M"]);
    first.event("progress");
    first.kill();
    // It does not get that port again.
    let _taken = std::net::UdpSocket::bind(&old);
    let mut second = receive();
    assert_ne!(second.event("ready")["bound"][0], old.as_str());

    let done = sender.event("done");
    assert!(done["attempts"].as_u64() >= Some(2), "{done}");
    assert_eq!(sender.wait(), Some(0));
    assert!(fs::read(into.join("file")).expect("it is there") == content, "it is not the same");
    assert_eq!(fs::read_dir(&into).expect("a folder").count(), 1, "something is left over");
}

#[test]
fn what_is_there_is_not_sent_again() {
    let dir = tempfile::tempdir().expect("a folder");
    let (file, into, state) = (dir.path().join("file"), dir.path().join("into"), dir.path().join("state"));
    fs::write(&file, noise(300_000, 3)).expect("a file");
    let mut receiver = Running::start(&["recv", text(&into), "--dir", text(&state), "--bind", "127.0.0.1:0"]);
    let invite = receiver.event("ready")["invite"].as_str().expect("an invite").to_string();
    let send = || run(&["send", text(&file), "--to", &invite, "--json"]);
    let (first, second) = (send(), send());
    assert_eq!((first.status.code(), second.status.code()), (Some(0), Some(0)), "{first:?} {second:?}");
    assert_eq!((&last(&first)["bytes_sent"], &last(&second)["bytes_sent"]), (&300_000.into(), &0.into()));
    assert_eq!(fs::read(into.join("file")).expect("it is there"), noise(300_000, 3));
    // Changed content replaces.
    fs::write(&file, noise(300_000, 4)).expect("a file");
    assert_eq!(send().status.code(), Some(0));
    assert_eq!(fs::read(into.join("file")).expect("it is there"), noise(300_000, 4));
    // And a round trip, by invite.
    let ping = run(&["ping", &invite, "-c", "2", "--interval", "0", "--json"]);
    assert_eq!((ping.status.code(), &last(&ping)["echoes"]), (Some(0), &2.into()), "{ping:?}");
}

/// Others may have much to send, for longer than anybody has patience with a receiver that is silent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sender_waits_for_its_turn() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("file");
    fs::write(&file, b"content").expect("a file");
    let receiver = net_sdk::Mesh::builder().bind("127.0.0.1:0").start().await.expect("a node");
    // There is one place, and somebody has it until he says that it is enough.
    let take = |_: Caller, offer: Value, items: Items<Value>| async move {
        if offer.is_null() {
            while items.next().await?.is_some() {}
            return Ok(());
        }
        Err(Refused::new("the folder is gone"))
    };
    let _on = receiver.serve_items("inbox", take).limit(1).await.expect("a service");
    let other = net_sdk::Mesh::builder().join(&receiver.invite()).start().await.expect("a node");
    let peer = other.connect(receiver.ticket()).await.expect("a peer");
    let first = peer.call::<()>("inbox", &Value::Null).items::<Value>().await.expect("it begins");

    let invite = receiver.invite().to_string();
    let mut sender = Running::start(&["send", text(&file), "--to", &invite, "--patience", "1"]);
    for _ in 0..4 {
        let told = sender.event("interrupted");
        assert!(told["error"].as_str().expect("a text").contains("busy"), "{told}");
    }
    first.answer().await.expect("it ends");
    assert!(sender.event("error")["error"].as_str().expect("a text").contains("the folder is gone"));
    assert_eq!(sender.ended(), Some(4));
}

/// A receiver takes no offers for a moment when it ends, and when it begins again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sender_waits_for_a_receiver_that_stops_receiving() {
    let dir = tempfile::tempdir().expect("a folder");
    let receiver = net_sdk::Mesh::builder().bind("127.0.0.1:0").start().await.expect("a node");
    let take = |_: Caller, _: Value, items: Items<Value>| async move {
        items.send(&serde_json::json!({"entry": {"path": "a", "is": "new"}})).await?;
        items.next().await?;
        Ok(())
    };
    let on = receiver.serve_items("inbox", take).await.expect("a service");
    let mut sender = Running::start(&["send", text(dir.path()), "--to", &receiver.invite().to_string()]);
    sender.event("verified");
    on.drain(std::time::Duration::ZERO).await;
    // That is longer than it waits for a node that never received anything.
    for _ in 0..5 {
        sender.event("interrupted");
    }
}

/// A receiver, and its invite.
fn receiver(into: &Path, more: &[&str]) -> (Running, String) {
    let state = into.with_extension("state");
    let args = ["recv", text(into), "--dir", text(&state), "--bind", "127.0.0.1:0"];
    let mut receiver = Running::start(&[&args[..], more].concat());
    let invite = receiver.event("ready")["invite"].as_str().expect("an invite").to_string();
    (receiver, invite)
}

/// Sends something, and gives the exit code and all that is told.
fn send(invite: &str, args: &[&str]) -> (Option<i32>, Vec<Value>) {
    let output = run(&[&["send", "--to", invite, "--json"], args].concat());
    (output.status.code(), told(&output))
}

fn path_of<'a>(told: &'a [Value], event: &str) -> Vec<&'a str> {
    told.iter().filter(|value| value["event"] == event).filter_map(|value| value["path"].as_str()).collect()
}

/// Reading this file would take minutes.
#[test]
fn who_is_not_there_is_missed_before_all_is_read() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("file");
    fs::File::create(&file).and_then(|file| file.set_len(1 << 40)).expect("a file");
    let (receiver, invite) = receiver(&dir.path().join("into"), &[]);
    receiver.kill();
    let mut sender = Running::start(&["send", text(&file), "--to", &invite, "--patience", "1"]);
    assert_eq!(sender.ended(), Some(3));
}

/// Equal content, and nothing in common but empty files: once that emptied files that had been verified.
#[test]
fn senders_at_the_same_time_do_not_disturb_each_other() {
    let dir = tempfile::tempdir().expect("a folder");
    let (into, content) = (dir.path().join("into"), noise(200_000, 5));
    for sender in ["a", "b", "c"] {
        fs::create_dir(dir.path().join(sender)).expect("a folder");
        for n in 0..150 {
            let content = if n % 2 == 0 { &content[..] } else { &[] };
            fs::write(dir.path().join(sender).join(format!("{sender}-{n}")), content).expect("a file");
        }
    }
    let (_receiver, invite) = receiver(&into, &[]);
    // One of them is slow, and is killed while the others go on.
    let slow = Running::start(&["send", text(&dir.path().join("c")), "--to", &invite, "--limit", "100K"]);
    std::thread::scope(|all| {
        for sender in ["a", "b"] {
            let (path, invite) = (dir.path().join(sender), &invite);
            all.spawn(move || {
                let (code, told) = send(invite, &[text(&path)]);
                assert_eq!((code, path_of(&told, "verified").len()), (Some(0), 151), "{sender}: {told:?}");
            });
        }
    });
    slow.kill();
    for sender in ["a", "b"] {
        assert!(tree(&dir.path().join(sender)) == tree(&into.join(sender)), "{sender} is not the same");
    }
}

#[test]
fn two_receivers_share_one_folder() {
    let dir = tempfile::tempdir().expect("a folder");
    let (from, into, state) = (dir.path().join("from"), dir.path().join("into"), dir.path().join("other"));
    fs::create_dir(&from).expect("a folder");
    for n in 0..60 {
        let len = if n % 20 == 0 { 2_000_000 } else { n * 100 };
        fs::write(from.join(n.to_string()), noise(len, 5)).expect("a file");
    }
    let (_one, first) = receiver(&into, &[]);
    let mut other = Running::start(&["recv", text(&into), "--dir", text(&state), "--bind", "127.0.0.1:0"]);
    let second = other.event("ready")["invite"].as_str().expect("an invite").to_string();
    let senders = [first, second].map(|invite| Running::start(&["send", text(&from), "--to", &invite]));
    assert_eq!(senders.map(|mut sender| sender.wait()), [Some(0); 2]);
    assert!(tree(&from) == tree(&into.join("from")), "it is not the same");
}

#[test]
fn a_killed_sender_resumes_also_where_two_files_are_equal() {
    let dir = tempfile::tempdir().expect("a folder");
    let (from, into) = (dir.path().join("from"), dir.path().join("into"));
    fs::create_dir(&from).expect("a folder");
    for name in ["one", "two"] {
        fs::write(from.join(name), noise(24 << 20, 9)).expect("a file");
    }
    let (mut receiver, invite) = receiver(&into, &[]);
    let first = Running::start(&["send", text(&from), "--to", &invite, "--limit", "16M"]);
    receiver.event("progress");
    receiver.event("progress");
    first.kill();
    let (code, told) = send(&invite, &[text(&from)]);
    let done = told.last().expect("it says what was done");
    assert_eq!((code, &done["verified"]), (Some(0), &3.into()), "{told:?}");
    // The content goes once, and what was there not again, although the receiver cannot know yet that its sender is gone. It had told of
    // 8 MiB in two equal files.
    assert!(done["bytes_sent"].as_u64() <= Some(20 << 20), "{done}");
    let mut got = tree(&into.join("from"));
    // Until it knows that, what the first one began stays.
    got.retain(|(name, ..)| !name.ends_with(".part"));
    assert!(tree(&from) == got, "it is not the same");
}

/// All of them are begun before anything is fetched, as their zeros need not be.
#[cfg(target_os = "linux")]
#[test]
fn more_files_are_unfinished_than_a_program_may_open_at_first() {
    use std::os::unix::fs::FileExt;
    let dir = tempfile::tempdir().expect("a folder");
    let (from, into, state) = (dir.path().join("from"), dir.path().join("into"), dir.path().join("state"));
    fs::create_dir(&from).expect("a folder");
    for n in 0..50u8 {
        let file = fs::File::create(from.join(n.to_string())).expect("a file");
        file.write_all_at(&[n + 1], 1 << 20).expect("its last byte");
    }
    let few = ["sh", "-c", "ulimit -Sn 48 && exec \"$0\" \"$@\""];
    let args = ["recv", text(&into), "--dir", text(&state), "--bind", "127.0.0.1:0"];
    let mut receiver = Running::inside(&few, &args);
    let invite = receiver.event("ready")["invite"].as_str().expect("an invite").to_string();
    let (code, told) = send(&invite, &[text(&from)]);
    assert_eq!((code, path_of(&told, "verified").len()), (Some(0), 51), "{told:?}");
}

#[cfg(target_os = "linux")]
#[test]
fn an_odd_entry_is_named_and_the_rest_arrives() {
    use std::os::unix::ffi::OsStrExt;
    let dir = tempfile::tempdir().expect("a folder");
    let (from, into) = (dir.path().join("from"), dir.path().join("into"));
    fs::create_dir(&from).expect("a folder");
    fs::write(from.join("good"), "good").expect("a file");
    fs::write(from.join("Icon\r"), "").expect("a file");
    fs::write(from.join(std::ffi::OsStr::from_bytes(b"caf\xe9")), "").expect("a file");
    let (_receiver, invite) = receiver(&into, &[]);
    let (code, told) = send(&invite, &[text(&from)]);
    assert_eq!((code, path_of(&told, "left_out").len()), (Some(5), 2), "{told:?}");
    assert_eq!(fs::read(into.join("from/good")).expect("it is there"), b"good");
    // What is not wanted is no failure, whatever its name.
    let (code, told) = send(&invite, &[text(&from), "--exclude", "Icon?", "--exclude", "caf*"]);
    assert_eq!((code, path_of(&told, "left_out").len()), (Some(0), 0), "{told:?}");
    // What is named is wanted, and stops no other either.
    let (none, good) = (from.join("none"), from.join("good"));
    let (code, told) = send(&invite, &[text(&none), "/dev/null", text(&good)]);
    assert_eq!((code, path_of(&told, "left_out")), (Some(5), vec![text(&none), "/dev/null"]), "{told:?}");
    assert_eq!(fs::read(into.join("good")).expect("it is there"), b"good");
    assert_eq!(send(&invite, &["/dev/null"]).0, Some(1));
    // An invite without --to is not taken for such a path.
    assert_eq!(run(&["send", text(&good), &invite]).status.code(), Some(2));
    // A link that leads out is no failure: nobody expects it to be followed.
    fs::remove_dir_all(&from).expect("a folder");
    fs::create_dir(&from).expect("a folder");
    std::os::unix::fs::symlink("/nowhere", from.join("out")).expect("a link");
    std::os::unix::fs::symlink("nowhere", from.join("link")).expect("a link");
    let (code, told) = send(&invite, &[text(&from)]);
    assert_eq!((code, path_of(&told, "left_out").len()), (Some(0), 1), "{told:?}");
    assert_eq!(told.last().expect("it says what was done")["verified"], 2, "{told:?}");
    assert_eq!(fs::read_link(into.join("from/link")).expect("a link"), Path::new("nowhere"));
}

/// A receiver in a world of its own, where a disk of this size is mounted first.
#[cfg(target_os = "linux")]
fn mounted(
    name: &str,
    size: &str,
    at: &Path,
    into: &Path,
) -> Option<(net_tests::lab::space::World, Running, String)> {
    let world = net_tests::lab::space::World::open(name, &[])?;
    fs::create_dir_all(at).expect("a folder");
    let mount = format!("mount -t tmpfs -o size={size} none '{}' && exec \"$0\" \"$@\"", text(at));
    let wrapper = [&world.on_left()[..], &["unshare", "--mount", "sh", "-c", &mount]].concat();
    let state = into.with_extension("state");
    let args = ["recv", text(into), "--dir", text(&state), "--bind", "127.0.0.1:0"];
    let mut receiver = Running::inside(&wrapper, &args);
    let invite = receiver.event("ready")["invite"].as_str().expect("an invite").to_string();
    Some((world, receiver, invite))
}

#[cfg(target_os = "linux")]
#[test]
fn what_does_not_fit_is_not_sent_and_the_rest_arrives() {
    let dir = tempfile::tempdir().expect("a folder");
    let (from, into) = (dir.path().join("from"), dir.path().join("into"));
    fs::create_dir(&from).expect("a folder");
    fs::write(from.join("large"), noise(30 << 20, 3)).expect("a file");
    for n in 0..5 {
        fs::write(from.join(format!("small-{n}")), noise(100_000, n)).expect("a file");
    }
    let name = "what_does_not_fit_is_not_sent_and_the_rest_arrives";
    let Some((world, _receiver, invite)) = mounted(name, "8m", &into, &into) else { return };
    let output = inside(&world.on_left(), &["send", text(&from), "--to", &invite, "--json"]).output();
    let output = output.expect("it runs");
    let (told, done) = (told(&output), last(&output));
    assert_eq!((output.status.code(), path_of(&told, "failed")), (Some(5), vec!["from/large"]), "{told:?}");
    assert_eq!(path_of(&told, "verified").len(), 6, "{told:?}");
    let sent = told.iter().find(|value| value["event"] == "done").expect("it says what was done");
    assert!(sent["bytes_sent"].as_u64() < Some(2 << 20), "{sent} {done}");
}

/// Unfinished files lie beside their place, so they can get their names there. This disk does not know its size.
#[cfg(target_os = "linux")]
#[test]
fn a_folder_in_the_inbox_may_be_another_disk() {
    let dir = tempfile::tempdir().expect("a folder");
    let (from, into) = (dir.path().join("from"), dir.path().join("into"));
    fs::create_dir(&from).expect("a folder");
    fs::write(from.join("large"), noise(3 << 20, 3)).expect("a file");
    fs::write(from.join("small"), "small").expect("a file");
    let name = "a_folder_in_the_inbox_may_be_another_disk";
    let Some((world, _receiver, invite)) = mounted(name, "0", &into.join("from"), &into) else { return };
    let sent = inside(&world.on_left(), &["send", text(&from), "--to", &invite, "--json"]).output();
    let sent = sent.expect("it runs");
    assert_eq!((sent.status.code(), path_of(&told(&sent), "verified").len()), (Some(0), 3), "{sent:?}");
}

#[test]
fn patterns_paths_and_dry_runs_are_as_one_expects() {
    let dir = tempfile::tempdir().expect("a folder");
    let (code, notes, into) =
        (dir.path().join("code"), dir.path().join("notes.txt"), dir.path().join("into"));
    fs::create_dir_all(code.join("target")).expect("a folder");
    for (name, content) in [
        ("main.rs", "fn main() {}"),
        ("x.tmp", ""),
        ("target/out", ""),
        (".gitignore", "*.log"),
        ("x.log", ""),
    ] {
        fs::write(code.join(name), content).expect("a file");
    }
    fs::write(&notes, "notes").expect("a file");
    let (_receiver, invite) = receiver(&into, &[]);
    let args = [text(&code), text(&notes), "--exclude", "*.tmp", "--exclude", "target/", "--ignore-files"];
    let endless = u64::MAX.to_string();
    let all = ["code", "code/.gitignore", "code/main.rs", "notes.txt"];
    let (exit, told) = send(&invite, &[&args[..], &["--dry-run", "--patience", &endless]].concat());
    let mut paths = path_of(&told, "verified");
    paths.sort_unstable();
    assert_eq!((exit, paths), (Some(0), all.to_vec()), "{told:?}");
    assert_eq!(fs::read_dir(&into).expect("a folder").count(), 0, "it was a dry run");
    let (exit, told) = send(&invite, &args);
    assert_eq!((exit, tree(&into).len()), (Some(0), 4), "{told:?}");
    let (exit, told) = send(&invite, &[text(&dir.path().join("none"))]);
    assert_eq!(exit, Some(1), "{told:?}");
}

#[test]
fn what_comes_from_a_pipe_goes_into_a_file_or_a_pipe() {
    let dir = tempfile::tempdir().expect("a folder");
    let (into, content) = (dir.path().join("into"), noise(3_000_000, 8));
    let input = dir.path().join("input");
    fs::write(&input, &content).expect("a file");
    let pipe = |invite: &str, more: &[&str]| {
        let mut command = net(&[&["send", "-", "--to", invite, "--json"], more].concat());
        command.stdin(fs::File::open(&input).expect("a file")).output().expect("it runs")
    };
    let (_receiver, invite) = receiver(&into, &[]);
    let sent = pipe(&invite, &["--as", "backup.tar"]);
    assert_eq!((sent.status.code(), &last(&sent)["bytes"]), (Some(0), &3_000_000.into()), "{sent:?}");
    assert!(fs::read(into.join("backup.tar")).expect("it is there") == content);
    assert_eq!(fs::read_dir(&into).expect("a folder").count(), 1, "nothing is left over");
    // A file would replace the one of its own name.
    assert_eq!(send(&invite, &[text(&input), "--as", "other"]).0, Some(2));
    // No name leads out of the folder.
    assert_eq!(pipe(&invite, &["--as", "../x"]).status.code(), Some(4));

    let state = dir.path().join("state");
    let mut command = net(&["recv", "-", "--once", "--dir", text(&state), "--bind", "127.0.0.1:0"]);
    let mut receiver = command.stdout(Stdio::piped()).spawn().expect("it starts");
    let words = BufReader::new(receiver.stderr.take().expect("a pipe")).lines();
    let words = words.map(|line| line.expect("text"));
    let invite =
        words.filter_map(|line| Some(line.split_once("--to ")?.1.to_string())).next().expect("an invite");
    let sent = std::thread::scope(|all| {
        let sent = all.spawn(|| pipe(&invite, &[]));
        let mut came = Vec::new();
        let mut out = receiver.stdout.take().expect("a pipe");
        std::io::Read::read_to_end(&mut out, &mut came).expect("bytes");
        assert!(came == content, "{} bytes", came.len());
        sent.join().expect("no panic")
    });
    assert_eq!(sent.status.code(), Some(0), "{sent:?}");
    assert_eq!(until("it ends", || receiver.try_wait().expect("a process")).code(), Some(0));
}

/// What came next would look like the rest of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_output_that_breaks_off_ends_the_receiver() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut command = net(&["recv", "-", "--dir", text(dir.path()), "--bind", "127.0.0.1:0"]);
    let mut receiver = command.stdout(Stdio::piped()).spawn().expect("it starts");
    let words = BufReader::new(receiver.stderr.take().expect("a pipe")).lines();
    let words = words.map(|line| line.expect("text"));
    let invite =
        words.filter_map(|line| Some(line.split_once("--to ")?.1.to_string())).next().expect("an invite");
    let invite: net_sdk::Invite = invite.parse().expect("an invite");
    let sender = net_sdk::Mesh::builder().join(&invite).start().await.expect("a node");
    let peer = sender.connect(&invite).await.expect("a peer");
    let offer = serde_json::json!({"pipe": {"name": "stdin"}});
    let call = peer.call::<Value>("inbox", &offer).items::<Value>().await.expect("it begins");
    call.send_bytes(b"a part\n").await.expect("it is sent");
    let mut came = [0; 7];
    let mut out = receiver.stdout.take().expect("a pipe");
    std::io::Read::read_exact(&mut out, &mut came).expect("bytes");
    drop(call);
    assert_eq!(until("it ends", || receiver.try_wait().expect("a process")).code(), Some(5));
}
