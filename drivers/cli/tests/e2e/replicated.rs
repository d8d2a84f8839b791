//! A replicated log that three `net node` keep, as its operator sees it.

use net_proto::codec::Wire;
use net_proto::fold::Snapshot;
use net_tests::lab::until;
use serde_json::{Value, json};

use crate::common::{Running, fed, net, run, told};

#[test]
fn an_operator_moves_the_lead_changes_the_voters_and_recovers_the_log() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = |name: &str| dir.path().join(name).to_str().expect("UTF-8").to_string();
    let config = path("config.toml");
    std::fs::write(&config, "[[log]]\nname = \"orders\"\nreplicas = 3\n").expect("a file");
    let start = |name: &str, more: &[&str]| {
        let args =
            ["node", "--dir", &path(name), "--name", name, "--bind", "127.0.0.1:0", "--config", &config];
        let mut node = Running::start(&[&args, more].concat());
        let ready = node.event("ready");
        (node, ready)
    };
    let (mut one, ready) = start("one", &[]);
    let invite = ready["invite"].as_str().expect("an invite");
    let [(mut two, second), (mut three, _)] = ["two", "three"].map(|name| start(name, &["--join", invite]));
    for node in [&mut one, &mut two, &mut three] {
        assert_eq!(node.event("keeps")["log"], "orders");
    }
    let log = |args: &[&str], code| {
        let done = run(&[&["log"], args, &["--to", invite, "--dir", &path("desk"), "--json"]].concat());
        assert_eq!(done.status.code(), Some(code), "{args:?}: {done:?}");
        told(&done).into_iter().find(|line| line["event"] == "status").unwrap_or_default()
    };
    let member = |status: &Value, name: &str| {
        let mut members = status["members"].as_array().expect("a list").iter();
        members.find(|member| member["name"] == name).unwrap_or_else(|| panic!("{name} in {status}")).clone()
    };

    let desk = path("desk");
    let at = ["orders", "--to", invite, "--dir", &desk, "--json"];
    let appended = told(&fed(&[&["log", "append"][..], &at[..]].concat(), b"one\ntwo\nthree\n"));
    assert!(appended.iter().any(|line| line["event"] == "appended" && line["records"] == 3), "{appended:?}");
    let tail = told(&run(&[&["log", "tail"][..], &at[..]].concat()));
    let records: Vec<_> = tail.iter().filter_map(|line| line["data"].as_str()).collect();
    assert_eq!(records, ["one", "two", "three"]);

    let status = log(&["elect", "orders", "two"], 0);
    assert_eq!((&status["leader"], &member(&status, "one")["role"]), (&second["id"], &json!("voter")));
    assert!(member(&status, "two")["lag_seconds"].is_number(), "{status}");
    assert!(member(&status, "two")["lag_records"].is_u64() && status["term"].as_u64() > Some(0), "{status}");
    assert!(member(&status, "two")["aside"].is_u64(), "{status}");
    log(&["recover", "orders", "--from", "one"], 4);
    let status = log(&["members", "orders", "one", "two"], 0);
    assert_eq!((&member(&status, "three")["role"], &status["placed"]), (&json!("learner"), &json!(false)));

    // Those changes took positions.
    assert!(fed(&[&["log", "append"][..], &at[..]].concat(), b"four\n").status.success());
    let tail = told(&run(&[&["log", "tail", "-n", "2"][..], &at[..]].concat()));
    let records: Vec<_> = tail.iter().filter_map(|line| line["data"].as_str()).collect();
    assert_eq!(records, ["three", "four"]);

    let mut follower = Running::start(&[&["log", "tail", "-n", "1", "--follow"][..], &at[..5]].concat());
    assert_eq!(follower.event("record")["data"], "four");
    two.kill();
    three.kill();
    let status = log(&["status", "orders"], 9);
    assert!(status["leader"].is_null(), "{status}");
    let stale = told(&run(&[&["log", "tail"][..], &at[..]].concat()));
    assert!(stale.iter().any(|line| line["event"] == "doubt" && line["why"] == "leaderless"), "{stale:?}");
    log(&["tail", "orders", "--latest"], 9);
    assert_eq!(follower.event("doubt")["why"], "leaderless");
    let status = log(&["recover", "orders", "--from", "one"], 0);
    assert_eq!((&status["leader"], status["members"].as_array().map(Vec::len)), (&ready["id"], Some(1)));
    assert_eq!(one.event("leader")["log"], "orders");
    assert_eq!(follower.ended(), Some(5), "the positions that it has read may be given to other records");
}

#[test]
fn tasks_are_kept_in_a_replicated_log_unless_that_has_something_else() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = |name: &str| dir.path().join(name).to_str().expect("UTF-8").to_string();
    let (config, desk) = (path("config.toml"), path("desk"));
    let logs = ["notes", "orders"].map(|name| format!("[[log]]\nname = \"{name}\"\nreplicas = 1\n"));
    std::fs::write(&config, logs.concat()).expect("a file");
    let mut node =
        Running::start(&["node", "--dir", &path("one"), "--bind", "127.0.0.1:0", "--config", &config]);
    let ready = node.event("ready");
    let at = ["--to", ready["invite"].as_str().expect("an invite"), "--dir", &desk, "--json"];
    for _ in &logs {
        node.event("keeps");
    }
    let tasks = |args: &[&str], code| {
        let done = run(&[&["db", "tasks"][..], args, &at[..]].concat());
        assert_eq!(done.status.code(), Some(code), "{args:?}: {done:?}");
        told(&done)
    };
    let id = |told: &[Value], event: &str| {
        told.iter().find(|line| line["event"] == event).expect("a line")["id"].to_string()
    };
    let created = id(&tasks(&["create", "notes", "water"], 0), "created");
    assert_eq!(id(&tasks(&["ls", "notes"], 0), "task"), created);
    tasks(&["complete", "notes", "999"], 1);

    assert!(fed(&[&["log", "append", "orders"][..], &at[..]].concat(), b"one\n").status.success());
    let why = tasks(&["create", "orders", "water"], 1);
    assert!(why[0]["remedy"].as_str().is_some_and(|remedy| remedy.contains("NetDb::on")), "{why:?}");
}

#[test]
fn the_folder_of_a_member_shows_which_records_never_came_there() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = |name: &str| dir.path().join(name).to_str().expect("UTF-8").to_string();
    let (config, desk) = (path("config.toml"), path("desk"));
    std::fs::write(&config, "[[log]]\nname = \"orders\"\nreplicas = 1\n").expect("a file");
    let start = |name: &str, more: &[&str]| {
        let args = ["node", "--dir", &path(name), "--bind", "127.0.0.1:0", "--config", &config];
        let mut node = Running::start(&[&args, more].concat());
        let invite = node.event("ready")["invite"].as_str().expect("an invite").to_string();
        node.event("keeps");
        (node, invite)
    };
    let append = |invite: &str, record: &str| {
        let done = fed(&["log", "append", "orders", "--to", invite, "--dir", &desk], record.as_bytes());
        assert!(done.status.success(), "{done:?}");
    };
    let (one, invite) = start("one", &[]);
    ["one", "the second", "three", "four"].into_iter().for_each(|record| append(&invite, record));
    one.kill();
    for file in std::fs::read_dir(path("one/net-logs/orders")).expect("a folder") {
        let file = file.expect("a file").path();
        let mut bytes = std::fs::read(&file).unwrap_or_default();
        if let Some(at) = bytes.windows(10).position(|it| it == b"the second") {
            bytes[at] ^= 1;
            std::fs::write(&file, bytes).expect("a file");
        }
    }
    let (_one, invite) = start("one", &[]);
    let (two, invite) = start("two", &["--join", &invite]);
    append(&invite, "five");
    two.kill();

    let folder = path("two/net-logs/orders");
    let read = run(&["log", "tail", &folder]);
    assert_eq!(
        (read.status.code(), &read.stdout[..]),
        (Some(5), &b"one\nthree\nfour\nfive\n"[..]),
        "{read:?}"
    );
    let verified = run(&["log", "verify", &folder, "--json"]);
    let holes = told(&verified).into_iter().filter(|line| line["event"] == "hole").count();
    assert_eq!((verified.status.code(), holes), (Some(0), 1), "{verified:?}");
}

/// Nodes with a log of one voter, and their operator.
struct Site(tempfile::TempDir);

impl Site {
    fn new() -> Self {
        let site = Self(tempfile::tempdir().expect("a folder"));
        std::fs::write(site.path("keeps"), "[[log]]\nname = \"orders\"\nreplicas = 1\n").expect("a file");
        std::fs::write(site.path("idle"), "").expect("a file");
        site
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().expect("UTF-8").to_string()
    }

    fn node(&self, name: &str, config: &str, more: &[&str]) -> Running {
        let (dir, config) = (self.path(name), self.path(config));
        let args = ["node", "--dir", &dir, "--name", name, "--bind", "127.0.0.1:0", "--config", &config];
        Running::start(&[&args, more].concat())
    }

    /// A node that keeps the log, and its invite.
    fn keeper(&self, name: &str, more: &[&str]) -> (Running, String) {
        let mut node = self.node(name, "keeps", more);
        let invite = node.event("ready")["invite"].as_str().expect("an invite").to_string();
        node.event("keeps");
        (node, invite)
    }

    /// `net log`, which has to end with this code.
    fn log(&self, invite: &str, args: &[&str], input: &str, code: i32) -> Vec<Value> {
        let at = ["--to", invite, "--dir", &self.path("desk"), "--json"];
        let done = fed(&[&["log"], args, &at].concat(), input.as_bytes());
        assert_eq!(done.status.code(), Some(code), "{args:?}: {done:?}");
        told(&done)
    }

    fn records(&self, invite: &str) -> Vec<String> {
        let told = self.log(invite, &["tail", "orders"], "", 0);
        told.iter().filter_map(|line| line["data"].as_str()).map(String::from).collect()
    }
}

/// The exit code of `net log verify`, and this field of each such event.
fn verify(folder: &str, event: &str, field: &str) -> (Option<i32>, Value) {
    let done = run(&["log", "verify", folder, "--json"]);
    let found = told(&done).into_iter().filter(|line| line["event"] == event);
    (done.status.code(), Value::from_iter(found.map(|line| line[field].clone())))
}

fn oldest_file(folder: &str) -> String {
    let names = std::fs::read_dir(folder).expect("a folder").flatten().map(|file| file.file_name());
    names.min().expect("it has files").to_string_lossy().into_owned()
}

/// Whether this member lacks no record.
fn has_all(status: &Value, name: &str) -> bool {
    let mut members = status["members"].as_array().into_iter().flatten();
    members.any(|it| it["name"] == name && it["lag_records"] == 0)
}

#[cfg(unix)]
#[test]
fn an_appender_and_a_follower_outlast_the_restart_of_each_member() {
    use std::io::Write;

    let site = Site::new();
    std::fs::write(site.path("keeps"), "[[log]]\nname = \"orders\"\nreplicas = 3\n").expect("a file");
    let start = |name: &str, more: &[&str]| {
        let mut node = site.node(name, "keeps", more);
        let invite = node.event("ready")["invite"].as_str().expect("an invite").to_string();
        (node, invite)
    };
    let (names, mut nodes) = (["one", "two", "three"], vec![start("one", &[])]);
    let (first, desk) = (nodes[0].1.clone(), site.path("desk"));
    nodes.extend(names[1..].iter().map(|name| start(name, &["--join", &first])));
    nodes.iter_mut().for_each(|(node, _)| _ = node.event("keeps"));
    let at = ["orders", "--to", &first, "--dir", &desk];
    let (input, mut lines) = std::io::pipe().expect("a pipe");
    let mut appender = net(&[&["log", "append"], &at[..]].concat());
    appender.stdin(input);
    let mut appender = Running::of(appender);
    let mut follower = Running::start(&[&["log", "tail", "--follow"], &at[..]].concat());
    writeln!(lines, "before").expect("it reads");
    assert_eq!(follower.event("record")["data"], "before");
    for name in names {
        let (mut node, _) = nodes.remove(0);
        let signal = std::process::Command::new("kill").arg(node.id().to_string()).status();
        assert!(signal.is_ok_and(|it| it.success()));
        writeln!(lines, "{name}").expect("it reads");
        node.wait();
        let mut node = start(name, &["--join", &nodes[0].1]);
        node.0.event("keeps");
        nodes.push(node);
        assert_eq!(follower.event("record")["data"], name);
    }
    drop(lines);
    assert_eq!(appender.event("appended")["records"], 4);
    assert_eq!(appender.wait(), Some(0));
    assert_eq!(site.records(&nodes[0].1), ["before", "one", "two", "three"]);
}

#[test]
fn a_follower_waits_for_its_member_beside_a_copy_from_before_a_recovery() {
    let site = Site::new();
    let (one, invite) = site.keeper("one", &[]);
    let (_old, door) = site.keeper("two", &["--join", &invite]);
    let follow =
        || Running::start(&["log", "tail", "orders", "-f", "--to", &door, "--dir", &site.path("desk")]);
    let mut left_behind = follow();
    site.log(&invite, &["append", "orders"], "a\n", 0);
    left_behind.event("record");
    one.kill();
    left_behind.event("doubt");
    until("it is recovered", || {
        let code = site.node("one", "keeps", &["--join", &door, "--recover", "orders"]).ended();
        (code == Some(0)).then_some(())
    });
    let (one, _) = site.keeper("one", &["--join", &door]);
    assert_eq!(left_behind.ended(), Some(5), "it does not stay with the old copy");
    let mut follower = follow();
    assert_eq!(follower.event("record")["data"], "a");
    drop(one);
    let (_one, invite) = site.keeper("one", &["--join", &door]);
    site.log(&invite, &["append", "orders"], "b\n", 0);
    assert_eq!(follower.event("record")["data"], "b");
}

#[test]
fn a_node_keeps_its_other_logs_while_it_restores_one() {
    let site = Site::new();
    let logs = ["orders", "notes"].map(|name| format!("[[log]]\nname = \"{name}\"\nreplicas = 1\n"));
    std::fs::write(site.path("both"), logs.concat()).expect("a file");
    let mut one = site.node("one", "both", &[]);
    logs.iter().for_each(|_| _ = one.event("keeps"));
    one.kill();
    // That waits for a leader.
    assert_eq!(site.node("one", "both", &["--restore", "orders"]).event("keeps")["log"], "notes");
}

#[cfg(unix)]
#[test]
fn an_appender_that_is_ended_says_how_far_it_came() {
    use std::io::Write;

    let site = Site::new();
    let (one, invite) = site.keeper("one", &[]);
    let (input, mut lines) = std::io::pipe().expect("a pipe");
    let mut appender = net(&["log", "append", "orders", "--to", &invite, "--dir", &site.path("desk")]);
    appender.stdin(input);
    let mut appender = Running::of(appender);
    writeln!(lines, "a").expect("it reads");
    until("it is in the log", || (site.records(&invite) == ["a"]).then_some(()));
    one.kill();
    writeln!(lines, "b").expect("it reads");
    assert!(std::process::Command::new("kill").arg(appender.id().to_string()).status().is_ok());
    assert_eq!(appender.event("appended")["records"], 1);
}

#[cfg(unix)]
#[test]
fn only_the_user_of_a_node_restores_its_log() {
    let site = Site::new();
    site.keeper("one", &[]).0.kill();
    // That takes root.
    if std::os::unix::fs::chown(site.path("one/boot"), Some(12_345), None).is_ok() {
        assert_eq!(site.node("one", "keeps", &["--restore", "orders"]).ended(), Some(2));
    }
}

#[test]
fn records_that_the_leader_has_removed_are_read_from_an_archive() {
    let site = Site::new();
    std::fs::write(site.path("trims"), "[[log]]\nname = \"orders\"\nreplicas = 1\nkeep = 65536\n")
        .expect("a file");
    let start = |more: &[&str]| {
        let mut node = site.node("one", "trims", more);
        let invite = node.event("ready")["invite"].as_str().expect("an invite").to_string();
        node.event("keeps");
        (node, invite)
    };
    let (one, invite) = start(&[]);
    let (archive, door) = site.keeper("two", &["--join", &invite]);
    let folder = site.path("one/net-logs/orders");
    let (first, mut count) = (oldest_file(&folder), 0);
    while count < 3 || oldest_file(&folder) == first {
        site.log(&invite, &["append", "orders"], &format!("{count}{}\n", "x".repeat(70_000)), 0);
        count += 1;
    }
    until("the archive has all", || {
        site.log(&invite, &["status", "orders"], "", 0).iter().any(|it| has_all(it, "two")).then_some(())
    });
    // It has them in memory.
    one.kill();
    let (_one, invite) = start(&["--join", &door]);
    let told = site.log(&invite, &["tail", "orders", "--latest"], "", 0);
    let found = told.iter().filter_map(|line| line["data"].as_str()?.trim_end_matches('x').parse().ok());
    assert_eq!(Vec::<u32>::from_iter(found), Vec::from_iter(0..count));
    archive.kill();
    let told = site.log(&invite, &["tail", "orders"], "", 0);
    assert!(told.iter().any(|line| line["event"] == "doubt" && line["why"] == "absent"));
}

/// Its output and its errors go to a socket that takes nothing more.
#[cfg(unix)]
#[test]
fn a_node_serves_and_ends_though_nobody_reads_what_it_says() {
    use std::io::Write;

    let site = Site::new();
    let (one, invite) = site.keeper("one", &[]);
    let (mut full, _reader) = std::os::unix::net::UnixStream::pair().expect("sockets");
    full.set_nonblocking(true).expect("a socket");
    while full.write(&[0; 64]).is_ok() {}
    full.set_nonblocking(false).expect("a socket");
    let full = || std::os::fd::OwnedFd::from(full.try_clone().expect("a handle"));
    let (dir, config) = (site.path("two"), site.path("keeps"));
    let mut two =
        net(&["node", "--dir", &dir, "--name", "two", "--bind", "127.0.0.1:0", "--config", &config]);
    let mut two = two.args(["--join", &invite]).stdout(full()).stderr(full()).spawn().expect("it starts");
    until("it is a member", || {
        site.log(&invite, &["status", "orders"], "", 0).iter().any(|it| has_all(it, "two")).then_some(())
    });
    std::fs::rename(site.path("two/net-logs"), site.path("moved")).expect("it is there");
    site.log(&invite, &["append", "orders"], "a\n", 0);
    assert_eq!(until("it ends", || two.try_wait().expect("a process")).code(), Some(1));
    drop(one);
}

#[test]
fn a_look_for_a_database_leaves_no_folder_in_a_copy() {
    let site = Site::new();
    site.keeper("one", &[]).0.kill();
    let folder = site.path("one/net-logs/orders");
    assert_eq!(run(&["db", "tasks", "ls", &folder]).status.code(), Some(1));
    assert!(!std::path::Path::new(&folder).join("fold-netdb").exists());
}

#[test]
fn a_node_shows_the_warnings_of_its_logs() {
    let site = Site::new();
    let (one, invite) = site.keeper("one", &[]);
    let (two, _) = site.keeper("two", &["--join", &invite]);
    two.kill();
    std::fs::remove_file(site.path("two/net-logs/orders/reached")).expect("it is there");
    let (dir, config, errors) = (site.path("two"), site.path("keeps"), site.path("errors"));
    let node = net(&["node", "--dir", &dir, "--bind", "127.0.0.1:0", "--config", &config, "--join", &invite]);
    let two = Running::logging(node, std::fs::File::create(&errors).expect("a file"));
    until("it warns that it goes on as a new copy", || {
        let text = std::fs::read_to_string(&errors).expect("a file");
        let mut lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.find(|line| line["level"] == "WARN" && line["message"].to_string().contains("a new one"))
    });
    drop((one, two));
}

#[cfg(unix)]
#[test]
fn a_node_keeps_more_logs_than_it_may_have_open_files_at_its_start() {
    let site = Site::new();
    let logs = (0..30).map(|number| format!("[[log]]\nname = \"log-{number}\"\nreplicas = 1\n"));
    let (dir, config) = (site.path("one"), site.path("many"));
    std::fs::write(&config, String::from_iter(logs)).expect("a file");
    let few = ["sh", "-c", "ulimit -Sn 48 && exec \"$0\" \"$@\""];
    let mut node =
        Running::inside(&few, &["node", "--dir", &dir, "--bind", "127.0.0.1:0", "--config", &config]);
    (0..30).for_each(|_| _ = node.event("keeps"));
}

#[cfg(unix)]
#[test]
fn a_node_whose_folder_is_removed_confirms_nothing_more_and_ends() {
    let site = Site::new();
    let (mut one, invite) = site.keeper("one", &[]);
    site.log(&invite, &["append", "orders"], "a\n", 0);
    std::fs::remove_dir_all(site.path("one/net-logs/orders")).expect("it is there");
    let done = fed(&["log", "append", "orders", "--to", &invite, "--dir", &site.path("desk")], b"b\n");
    assert!(!done.status.success(), "{done:?}");
    assert_eq!(one.ended(), Some(1));
}

#[test]
fn a_copy_that_has_lost_its_last_commits_is_not_verified() {
    let site = Site::new();
    let (one, invite) = site.keeper("one", &[]);
    site.log(&invite, &["append", "orders"], "a\nb\n", 0);
    one.kill();
    let folder = site.path("one/net-logs/orders");
    let verify = || {
        let done = run(&["log", "verify", &folder, "--json"]);
        (done.status.code(), told(&done).iter().any(|line| line["event"] == "short"))
    };
    assert_eq!(verify(), (Some(0), false));
    for file in std::fs::read_dir(&folder).expect("a folder").flatten() {
        if file.file_name().to_string_lossy().starts_with('0') {
            std::fs::write(file.path(), "").expect("a file");
        }
    }
    assert_eq!(verify(), (Some(5), true));
}

#[test]
fn a_copy_whose_snapshot_or_note_is_damaged_is_not_verified() {
    let site = Site::new();
    let (one, invite) = site.keeper("one", &[]);
    site.log(&invite, &["append", "orders"], "a\n", 0);
    one.kill();
    let folder = site.path("one/net-logs/orders");
    let verify = || verify(&folder, "damaged", "file");
    let put = |file: &str, bytes: &[u8]| std::fs::write(format!("{folder}/{file}"), bytes).expect("a file");
    let (file, whole) = (
        "snapshots/0000002a.sum.0.01-aabbcc",
        Snapshot { log: 0, progress: Default::default(), state: vec![7; 9] }.to_vec(),
    );
    std::fs::create_dir_all(format!("{folder}/snapshots")).expect("a folder");
    put(file, &whole);
    put("snapshots/0000002a.sum.part", &whole[..9]);
    put("snapshots/0000002a.new-sum.0.needed", &[]);
    assert_eq!(verify(), (Some(0), json!([])));
    put(file, &whole[..whole.len() - 1]);
    assert_eq!(verify(), (Some(5), json!([file])));
    put(file, &whole);
    put("reached", &[0; 36]);
    assert_eq!(verify(), (Some(5), json!(["reached"])));
    std::fs::remove_file(format!("{folder}/reached")).expect("it is there");
    assert_eq!(verify(), (Some(5), json!(["reached"])));
}

#[test]
fn a_copy_that_has_lost_its_oldest_file_is_not_verified() {
    let site = Site::new();
    // Files of 64 KiB, and room for all of them.
    let config = "[[log]]\nname = \"orders\"\nreplicas = 1\nkeep = 262144\n";
    std::fs::write(site.path("keeps"), config).expect("a file");
    let (one, invite) = site.keeper("one", &[]);
    for line in ["a".repeat(70_000), "b".into()] {
        site.log(&invite, &["append", "orders"], &line, 0);
    }
    one.kill();
    let folder = site.path("one/net-logs/orders");
    assert_eq!(verify(&folder, "missing", "first"), (Some(0), json!([])));
    std::fs::remove_file(format!("{folder}/{}", oldest_file(&folder))).expect("it is there");
    assert_eq!(verify(&folder, "missing", "first"), (Some(5), json!([1])));
}

#[test]
fn a_copy_that_has_lost_the_files_of_a_state_is_not_verified() {
    let site = Site::new();
    site.keeper("one", &[]).0.kill();
    let folder = site.path("one/net-logs/orders");
    // What a program leaves that has opened a state. Its name begins as those of the records end.
    let records = oldest_file(&folder);
    let note = format!("{folder}/snapshots/{}.sum.0.needed", &records[records.len() - 8..]);
    std::fs::create_dir_all(format!("{folder}/snapshots")).expect("a folder");
    std::fs::write(&note, "").expect("a file");
    let (one, invite) = site.keeper("one", &[]);
    site.log(&invite, &["append", "orders"], "a\n", 0);
    one.kill();
    assert_eq!(verify(&folder, "missing", "fold"), (Some(0), json!([])));
    std::fs::remove_file(note).expect("it is there");
    assert_eq!(verify(&folder, "missing", "fold"), (Some(5), json!(["sum"])));
}

#[test]
fn the_gap_of_an_archive_is_no_damage() {
    let site = Site::new();
    let keeps = |more: &str| {
        let config = format!("[[log]]\nname = \"orders\"\nreplicas = 1\n{more}");
        std::fs::write(site.path("keeps"), config).expect("a file");
    };
    keeps("keep = 65536\n");
    let (_one, invite) = site.keeper("one", &[]);
    keeps("");
    let copy = || {
        let (archive, _) = site.keeper("archive", &["--join", &invite]);
        site.log(&invite, &["append", "orders"], "a\n", 0);
        until("the archive has it", || {
            let mut told = site.log(&invite, &["status", "orders"], "", 0).into_iter();
            told.find(|status| has_all(status, "archive"))
        });
        archive.kill();
    };
    copy();
    let (trimmed, folder) = (site.path("one/net-logs/orders"), site.path("archive/net-logs/orders"));
    // The first file of the voter may have nothing that the archive lacks.
    for _ in 0..2 {
        let oldest = oldest_file(&trimmed);
        until("the voter trims", || {
            site.log(&invite, &["append", "orders"], &"b".repeat(70_000), 0);
            (oldest_file(&trimmed) != oldest).then_some(())
        });
    }
    copy();
    assert_eq!(verify(&folder, "gap", "event"), (Some(0), json!(["gap"])));
    std::fs::remove_file(format!("{folder}/{}", oldest_file(&folder))).expect("it is there");
    assert_eq!(verify(&folder, "missing", "first"), (Some(5), json!([1])));
}

#[test]
fn a_node_recovers_a_copy_that_does_not_open_and_restores_that_of_another() {
    let site = Site::new();
    let (one, invite) = site.keeper("one", &[]);
    site.log(&invite, &["append", "orders"], "a\nb\n", 0);
    one.kill();
    std::fs::remove_file(site.path("one/net-logs/orders/reached")).expect("a note");
    let mut refused = site.node("one", "keeps", &[]);
    assert!(refused.event("error")["remedy"].as_str().is_some_and(|it| it.contains("--recover")));
    assert_eq!(refused.ended(), Some(1));
    assert_eq!(site.node("one", "keeps", &["--recover", "other"]).ended(), Some(2));
    assert_eq!(site.node("one", "keeps", &["--recover", "orders"]).ended(), Some(0));

    let backup = std::path::PathBuf::from(site.path("two/net-logs/orders"));
    let (_one, invite) = site.keeper("one", &[]);
    let mut two = site.node("two", "idle", &["--join", &invite]);
    two.event("ready");
    two.kill();
    std::fs::create_dir_all(&backup).expect("a folder");
    for file in std::fs::read_dir(site.path("one/net-logs/orders")).expect("a folder").flatten() {
        // It has folders, too.
        _ = std::fs::copy(file.path(), backup.join(file.file_name()));
    }
    assert_eq!(site.records(&invite), ["a", "b"]);
    assert_eq!(site.node("two", "keeps", &["--join", &invite]).ended(), Some(1));
    assert_eq!(site.node("two", "keeps", &["--join", &invite, "--recover", "orders"]).ended(), Some(4));
    // If it ran on, the option could stay in its script, and each start would cost its vote.
    assert_eq!(site.node("two", "keeps", &["--join", &invite, "--restore", "orders"]).ended(), Some(0));
    site.keeper("two", &["--join", &invite]);
}

#[test]
fn a_copy_with_fewer_records_is_recovered_only_when_asked_twice_and_two_logs_are_not_mixed() {
    let site = Site::new();
    let (one, invite) = site.keeper("one", &[]);
    let join = ["--join", &invite];
    let [(_two, second), (three, _)] = ["two", "three"].map(|name| site.keeper(name, &join));
    three.kill();
    site.log(&second, &["append", "orders"], "a\n", 0);
    // Only then is it sure that a learner has the record.
    let has_all = |status: &Value| has_all(status, "two");
    until("it has it", || site.log(&second, &["status", "orders"], "", 0).into_iter().find(has_all));
    one.kill();
    let mut three = site.node("three", "keeps", &["--join", &second]);
    let third = three.event("ready")["invite"].as_str().expect("an invite").to_string();
    let both_wait = |status: &Value| {
        status["members"].as_array().into_iter().flatten().filter(|it| it["end"].is_array()).count() == 2
    };
    let status = ["log", "status", "orders", "--to", &third, "--dir", &site.path("desk"), "--json"];
    until("both miss the leader", || told(&run(&status)).into_iter().find(both_wait));

    let refused = site.log(&third, &["recover", "orders", "--from", "three"], "", 4);
    assert!(
        refused.iter().any(|it| it.to_string().contains("has records that this copy lacks")),
        "{refused:?}"
    );
    site.log(&third, &["recover", "orders", "--from", "three", "--anyway"], "", 0);
    assert_eq!(site.records(&third), [""; 0]);

    let refused = site.log(&third, &["recover", "orders", "--from", "two"], "", 4);
    assert!(refused.iter().any(|it| it.to_string().contains("leads another log")), "{refused:?}");
    let told = site.log(&third, &["recover", "orders", "--from", "two", "--anyway"], "", 9);
    assert_eq!(told.iter().filter(|it| it["event"] == "status").count(), 2, "{told:?}");
    site.log(&third, &["append", "orders"], "b\n", 9);
    site.log(&third, &["elect", "orders", "two"], "", 9);
}

#[test]
fn no_copy_is_recovered_beside_one_that_is_not_open() {
    let site = Site::new();
    let (one, invite) = site.keeper("one", &[]);
    let (_two, second) = site.keeper("two", &["--join", &invite]);
    one.kill();
    let mut one = site.node("one", "idle", &["--join", &second]);
    one.event("ready");
    let nodes = [
        "nodes",
        "--where",
        r#"replica("orders") == 2"#,
        "--to",
        &second,
        "--dir",
        &site.path("desk"),
        "--json",
    ];
    until("the mesh shows it", || told(&run(&nodes)).into_iter().find(|it| it["name"] == "one"));
    let status = ["log", "status", "orders", "--to", &second, "--dir", &site.path("desk"), "--json"];
    let has_no_leader = |it: &Value| it["event"] == "status" && it["leader"].is_null();
    until("it misses the leader", || told(&run(&status)).into_iter().find(has_no_leader));

    let refused = site.log(&second, &["recover", "orders", "--from", "two"], "", 4);
    assert!(refused.iter().any(|it| it.to_string().contains("has not opened it")), "{refused:?}");
}

#[test]
fn the_last_records_of_an_archive_are_counted_across_its_gap() {
    let site = Site::new();
    for (config, keep) in [("trims", 256 << 10), ("roomy", 1 << 30)] {
        let text = format!("[[log]]\nname = \"orders\"\nreplicas = 1\nkeep = {keep}\n");
        std::fs::write(site.path(config), text).expect("a file");
    }
    let mut one = site.node("one", "trims", &[]);
    let invite = one.event("ready")["invite"].as_str().expect("an invite").to_string();
    one.event("keeps");
    let status = |invite: &str| site.log(invite, &["status", "orders"], "", 0);
    let (two, _) = site.keeper("two", &["--join", &invite]);
    site.log(&invite, &["append", "orders"], &"early\n".repeat(100), 0);
    until("it has them", || status(&invite).into_iter().find(|it| has_all(it, "two")));
    two.kill();
    site.log(&invite, &["append", "orders"], &format!("{}\n", "x".repeat(60_000)).repeat(40), 0);
    let oldest =
        || u64::from_str_radix(oldest_file(&site.path("one/net-logs/orders")).split('-').nth(1)?, 16).ok();
    until("most are trimmed", || oldest().filter(|position| *position > 130));
    let (two, second) = site.keeper("two", &["--join", &invite]);
    let told = site.log(&second, &["members", "orders", "two"], "", 0);
    let mut members = told.iter().flat_map(|it| it["members"].as_array().into_iter().flatten());
    assert!(members.any(|it| it["name"] == "two" && it["gaps"][0]["first"].as_u64() > Some(100)), "{told:?}");
    one.kill();
    two.kill();

    for config in ["keeps", "roomy"] {
        let mut two = site.node("two", config, &[]);
        let invite = two.event("ready")["invite"].as_str().expect("an invite").to_string();
        two.event("keeps");
        let told = site.log(&invite, &["tail", "orders", "-n", "30"], "", 5);
        assert_eq!(told.iter().filter(|it| it["event"] == "record").count(), 30, "{config}");
        two.kill();
    }
}

/// Each record adds `BY`.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Count<const BY: u32>(u32);

impl<const BY: u32> net_sdk::fold::Fold for Count<BY> {
    type Record = ();
    const NAME: &'static str = "count";
    const VERSION: u8 = 1;
    fn apply(&mut self, _: u64, _: std::time::Duration, (): ()) -> Result<(), String> {
        self.0 += BY;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compare_says_whether_the_members_have_the_same_states() -> net_sdk::Result<()> {
    let dir = tempfile::tempdir().expect("a folder");
    let node = |name| net_sdk::Mesh::builder().bind("127.0.0.1:0").dir(dir.path().join(name));
    let one = node("one").start().await?;
    let two = node("two").join(&one.invite()).start().await?;
    let [first, second] = [&one, &two].map(|mesh| mesh.log("orders").voters([one.id(), two.id()]).open());
    let (first, second) = tokio::try_join!(first, second)?;
    let (count, _flawed) = (first.fold::<Count<1>>().await?, second.fold::<Count<2>>().await?);

    let (invite, desk) = (one.invite().to_string(), dir.path().join("desk"));
    let at = ["--to", &invite, "--dir", desk.to_str().expect("UTF-8"), "--json"];
    let compare = |folds: &[&str]| {
        let done = run(&[&["log", "compare", "orders"], folds, &at].concat());
        let line = told(&done).into_iter().find(|line| line["event"] == "compared").unwrap_or_default();
        (done.status.code(), line["members"][0]["verdict"].clone())
    };
    assert_eq!(compare(&[]), (Some(0), json!("same")));
    assert_eq!(compare(&["count", "other"]), (Some(9), json!("same")));
    count.after(count.append(&())?.await?).await?;
    assert_eq!(compare(&["count"]), (Some(6), json!("different")));
    Ok(())
}
