//! Channels from a terminal: `net pub`, `net sub` and `net channels`.

use std::io::{Seek, Write};
use std::process::{Command, Output};

use net_sdk::{Guard, Identity, Mesh, Right};
use net_tests::lab::until;
use serde_json::json;

use crate::common::{Running, last, net, told};

#[test]
fn what_one_terminal_publishes_others_follow() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = |name: &str| dir.path().join(name).to_str().expect("UTF-8").to_string();
    let (state, file) = (path("here"), path("file"));
    let command = |args: &[&str]| -> Command {
        let mut command = net(args);
        command.env("NET_DIR", &state);
        command
    };
    let run = |args: &[&str]| -> Output { command(args).arg("--json").output().expect("it runs") };
    let nobody = run(&["pub", "plant/7", "21"]);
    assert_eq!(nobody.status.code(), Some(3), "{nobody:?}");
    assert!(last(&nobody)["remedy"].as_str().expect("a text").contains("net node --join"), "{nobody:?}");

    let mut here = Running::start(&["node", "--dir", &state, "--name", "here", "--bind", "127.0.0.1:0"]);
    here.event("ready");
    assert_eq!(run(&["pub", "plant/*", "21"]).status.code(), Some(2), "an event has one name");
    // Nobody publishes yet.
    let mut all = Running::of(command(&["sub", "plant/*", "--count", "5"]));
    all.event("following");
    let mut next = || {
        let event = all.event("event");
        let data = if event["hex"].is_null() { &event["data"] } else { &event["hex"] };
        format!("{} {}", event["name"], data)
    };

    let published = |output: Output| {
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        last(&output)["events"].clone()
    };
    assert_eq!(published(run(&["pub", "plant/7", "21", "-3.5"])), 2);
    assert_eq!([next(), next()], [r#""plant/7" "21""#, r#""plant/7" "-3.5""#]);
    let mut input = tempfile::tempfile().expect("a file");
    input.write_all(b"one\ntwo").and_then(|()| input.rewind()).expect("a file");
    let piped = command(&["pub", "plant/8", "--json"]).stdin(input).output();
    assert_eq!(published(piped.expect("it runs")), 2);
    assert_eq!([next(), next()], [r#""plant/8" "one""#, r#""plant/8" "two""#]);
    std::fs::write(&file, b"\xff\n").expect("a file");
    assert_eq!(published(run(&["pub", "plant/9", "--file", &file])), 1);
    assert_eq!(next(), r#""plant/9" "ff0a""#);
    assert_eq!(all.wait(), Some(0));

    // The node has it for whoever comes later.
    let newest = |names: &str, count: &str| {
        let read = command(&["sub", names, "--last", "1", "--count", count]).output().expect("it runs");
        assert_eq!(read.status.code(), Some(0), "{read:?}");
        read.stdout
    };
    assert_eq!(newest("plant/7", "1"), b"-3.5\n");
    assert_eq!(newest("plant/*", "3"), b"plant/7\t-3.5\nplant/8\ttwo\nplant/9\t\xff\n\n");
    // One for all that begin alike.
    until("it is listed", || {
        let listed = told(&run(&["channels"]));
        let [channel] = &listed[..] else { return None };
        let (name, node, may) = (&channel["name"], &channel["node"], &channel["may_read"]);
        (*name == json!("plant/*") && *node == json!("here") && *may == json!(true)).then_some(())
    });
}

/// The node ends as in a crash, and nobody publishes after that.
#[test]
fn what_is_published_as_durable_outlives_the_node() {
    let dir = tempfile::tempdir().expect("a folder");
    let state = dir.path().join("here").to_str().expect("UTF-8").to_string();
    let run = |args: &[&str]| -> Output {
        net(args).env("NET_DIR", &state).arg("--json").output().expect("it runs")
    };
    let start = || {
        let mut here = Running::start(&["node", "--dir", &state, "--bind", "127.0.0.1:0"]);
        here.event("ready");
        here
    };
    let here = start();
    assert_eq!(run(&["pub", "plant/7", "21"]).status.code(), Some(0));
    let late = run(&["pub", "plant/8", "22", "--durable"]);
    assert_eq!(late.status.code(), Some(4), "the others are in memory: {late:?}");
    let published = run(&["pub", "jobs/1", "cat.jpg", "--durable"]);
    assert_eq!((published.status.code(), &last(&published)["events"]), (Some(0), &json!(1)), "{published:?}");
    here.kill();
    let _here = start();
    let read = run(&["sub", "jobs/*", "--last", "1", "--count", "1"]);
    let events = told(&read);
    let event = events.iter().find(|told| told["event"] == "event").expect("an event");
    assert_eq!((&event["name"], &event["data"]), (&json!("jobs/1"), &json!("cat.jpg")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn pub_and_why_say_which_subscriber_keeps_this_machine_out() {
    let reader = Mesh::builder().bind("127.0.0.1:0").start().await.expect("a node");
    reader.guard("plant/*", Guard::new([Right::Host])).await.expect("a guard");
    let _items = reader.subscribe("plant/7").await.expect("a name");
    let dir = tempfile::tempdir().expect("a folder");
    let (state, invite) = (dir.path().to_str().expect("UTF-8"), reader.invite().to_string());
    let mut here = Running::start(&["node", "--dir", state, "--join", &invite, "--bind", "127.0.0.1:0"]);
    here.event("ready");
    for args in [&["pub", "plant/7", "21"][..], &["why", "plant/7"]] {
        let (code, refusal) = until("it says so", || {
            let ended = net(args).arg("--json").env("NET_DIR", state).output().expect("it runs");
            Some((ended.status.code(), told(&ended).into_iter().find(|line| line["event"] == "not_read")?))
        });
        assert_eq!(code, Some(0), "{args:?}");
        assert_eq!(
            (&refusal["by"], &refusal["channel"]),
            (&json!(reader.id().to_string()), &json!("plant/*"))
        );
        assert!(refusal["why"].as_str().expect("a text").contains("does not name"), "{refusal}");
    }
    reader.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn why_names_the_key_by_which_a_publisher_guards_its_channel() {
    let publisher = Mesh::builder().bind("127.0.0.1:0").start().await.expect("a node");
    let key = Identity::from_seed(&[7; 32]).id();
    let _plant = publisher.channel("plant/*").guarded_by(key).open().await.expect("it opens");
    let dir = tempfile::tempdir().expect("a folder");
    let invite = publisher.invite().to_string();
    let answer = until("it says so", || {
        let mut why = net(&["why", "plant/7", "--json"]);
        let ended = why.env("NET_DIR", dir.path()).env("NET_INVITE", &invite).output().expect("it runs");
        told(&ended).into_iter().find(|line| line["at"] == publisher.id().to_string())
    });
    assert_eq!((&answer["may"], &answer["guarded_by"]), (&json!(false), &json!([key.to_string()])));
    publisher.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn channels_of_other_subnets_are_listed_and_who_cannot_see_a_subnet_says_so() {
    let node = || Mesh::builder().bind("127.0.0.1:0");
    // Nobody else is in the third one.
    let gateway = node().subnet("@eu").subnet("@us").subnet("@moon").start().await.expect("a node");
    let publisher = node().subnet("@us").join(&gateway.invite()).start().await.expect("a node");
    let _plant = publisher.channel("plant/*").open().await.expect("it opens");
    let dir = tempfile::tempdir().expect("a folder");
    let (state, invite) = (dir.path().to_str().expect("UTF-8"), gateway.invite().to_string());
    let mut here = Running::start(&[
        "node",
        "--dir",
        state,
        "--join",
        &invite,
        "--subnet",
        "@eu",
        "--bind",
        "127.0.0.1:0",
    ]);
    here.event("ready");
    let id = json!(publisher.id().to_string());
    for (args, field) in [(&["channels"][..], "publisher"), (&["why", "plant/7"], "at")] {
        until("it finds the publisher, and misses a subnet", || {
            let lines = told(&net(args).arg("--json").env("NET_DIR", state).output().expect("it runs"));
            let misses = lines.iter().any(|line| line["subnets"] == json!(["@moon"]));
            (misses && lines.iter().any(|line| line[field] == id)).then_some(())
        });
    }
    let mut sub = net(&["sub", "plant/*"]);
    sub.env("NET_DIR", state);
    let mut sub = Running::of(sub);
    while sub.event("missing")["subnets"] != json!(["@moon"]) {}
    publisher.shutdown().await;
    gateway.shutdown().await;
}
