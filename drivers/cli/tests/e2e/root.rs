//! A mesh with a root, from empty folders on: as its operator and the people on its machines see it.

use std::path::Path;

use net_sdk::{Grant, Resident, rt};
use net_tests::lab::until;
use serde_json::{Value, json};

use crate::common::{Running, last, net, told};

/// Machines are directories; each runs commands with its own.
struct Machines<'a>(&'a Path);

impl Machines<'_> {
    fn path(&self, name: &str) -> String {
        self.0.join(name).to_str().expect("UTF-8").to_string()
    }

    /// What a command on a machine wrote, and its exit code.
    fn run(&self, at: &str, args: &[&str], environment: &[(&str, &str)]) -> (Option<i32>, Vec<Value>) {
        let mut command = net(args);
        let ended = command.arg("--json").env("NET_DIR", self.path(at)).envs(environment.iter().copied());
        let ended = ended.output().expect("the program runs");
        (ended.status.code(), told(&ended))
    }

    /// The same of one that has to work.
    fn done(&self, at: &str, args: &[&str]) -> Vec<Value> {
        let (code, told) = self.run(at, args, &[]);
        assert_eq!(code, Some(0), "{args:?} at {at}: {told:?}");
        told
    }

    /// What the operator prints for an id.
    fn grant(&self, id: &str) -> String {
        let granted = self.done("operator", &["grant", id, "--root", &self.path("root.key")]);
        granted[0]["grant"].as_str().expect("a grant").to_string()
    }
}

/// A grant for an id, by the node of a directory.
fn pass_on(dir: &Path, to: &str) -> String {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let _inside = runtime.enter();
    let host = runtime.block_on(Resident::of(dir)).expect("a directory");
    let (mesh, now) = (host.mesh().expect("a mesh").id, rt::unix());
    let own = host.grant(&mesh, now).expect("a grant");
    let grant = host.identity().grant(to.parse().expect("an id")).join().under(own).issue(now);
    grant.expect("it may").to_string()
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// Starts a command that is a node of a machine: it, its invite, and its id.
fn start(all: &Machines<'_>, name: &str, command: &[&str], more: &[&str]) -> (Running, String, String) {
    let at = ["--dir", &all.path(name), "--bind", "127.0.0.1:0"];
    let mut node = Running::start(&[command, &at, more].concat());
    let ready = node.event("ready");
    (node, text(&ready["invite"]).to_string(), text(&ready["id"]).to_string())
}

/// Starts the founder `first`, and the member `desk`: both, the file of the root's key, the invite, and the member's id.
fn first_and_desk(all: &Machines<'_>) -> ([Running; 2], String, String, String) {
    let key = all.path("root.key");
    let (first, invite, _) = start(all, "first", &["node"], &["--root", &key]);
    let grant = all.grant(text(&all.done("desk", &["id"])[0]["id"]));
    let (desk, _, id) = start(all, "desk", &["node"], &["--join", &invite, "--grant", &grant]);
    ([desk, first], key, invite, id)
}

#[test]
fn a_service_is_guarded_and_granted_in_a_terminal() {
    let dir = tempfile::tempdir().expect("a folder");
    let all = Machines(dir.path());
    let key = all.path("root.key");
    let (_first, invite, _) = start(&all, "first", &["node"], &["--root", &key, "--name", "first"]);
    let join = |name: &str, command: &[&str]| {
        let id = all.done(name, &["id"])[0]["id"].clone();
        let grant = all.grant(text(&id));
        start(&all, name, command, &["--join", &invite, "--grant", &grant, "--name", name])
    };
    let (_lab, _, _) = join("lab", &["serve", "--echo"]);
    let (_desk, _, desk) = join("desk", &["node"]);
    let call = || all.run("desk", &["call", "echo", "7", "--to", "lab"], &[]);
    until("anybody may", || (call().0 == Some(0)).then_some(()));

    all.done("first", &["guard", "echo", "--call", "--root", &key]);
    let why = until("nobody may", || Some(call()).filter(|(code, _)| *code == Some(4)));
    let error = why.1.last().expect("it says why");
    assert!(text(&error["error"]).contains("does not give this right"), "{why:?}");
    assert!(text(&error["remedy"]).contains("net grant"), "{why:?}");
    let may = |told: &[Value]| {
        let call = told.iter().find(|line| line["event"] == "may" && line["right"] == "call");
        call.expect("an answer")["may"].clone()
    };
    let told = all.done("desk", &["why", "echo"]);
    assert_eq!(may(&told), false, "{told:?}");
    assert!(told.iter().any(|line| line["event"] == "guard" && line["name"] == "echo"), "{told:?}");

    all.done("first", &["grant", &desk, "--call", "echo", "--root", &key, "--to", &invite]);
    until("it may, and whatever runs beside it", || (call().0 == Some(0)).then_some(()));
    assert_eq!(may(&all.done("desk", &["why", "echo"])), true);
    // The node shows its own one, which ends later than these, and they count beside that: each has to give what the last one gave.
    let mut gives = Vec::new();
    for service in ["one", "two"] {
        let command = ["grant", &desk, "--call", service, "--days", "9", "--root", &key, "--to", &invite];
        let grant: Grant = text(&all.done("first", &command)[0]["grant"]).parse().expect("a grant");
        gives = grant.says().next().expect("a part").all().map(|(_, on)| on.to_string()).collect();
    }
    gives.sort();
    assert_eq!(gives, ["", "echo", "one", "two"]);
    // Commands have what they give, too.
    all.done("first", &["guard", "two", "--call", "--root", &key]);
    until("the short grant counts beside the node", || {
        let told = all.done("desk", &["why", "two"]);
        (told.iter().any(|line| line["event"] == "guard") && may(&told) == true).then_some(())
    });
    let opens = |name: &str, what: &str| {
        all.done("first", &["guard", name, what, "--root", &key])[0]["opens"].clone()
    };
    assert_eq!(opens("two", "--host"), json!(["call"]));
    assert_eq!(opens("*", "--call"), json!([]));
    assert_eq!(opens("echo", "--off"), json!([]), "the wider guard decides now");
}

#[test]
fn what_is_for_a_node_alone_stays_so_until_the_operator_says_otherwise() {
    let dir = tempfile::tempdir().expect("a folder");
    let all = Machines(dir.path());
    let key = all.path("root.key");
    let (_first, invite, _) = start(&all, "first", &["node"], &["--root", &key]);
    let join = |name: &str, more: &[&str]| {
        let id = all.done(name, &["id"])[0]["id"].clone();
        let granted = all.done("operator", &[&["grant", text(&id), "--root", &key], more].concat());
        start(&all, name, &["node"], &["--join", &invite, "--grant", text(&granted[0]["grant"])])
    };
    let ((_lab, _, lab), (_desk, _, desk)) = (join("lab", &["--alone"]), join("desk", &[]));
    until("all are known", || (all.done("first", &["nodes"]).len() == 3).then_some(()));
    let hops = |of: &str, args: &[&str]| {
        let told = all.done("first", &[&["grant", "--root", &key, "--to", &invite], args].concat());
        let line = told.iter().find(|line| line["id"] == of).expect("it has a new grant");
        text(&line["grant"]).parse::<Grant>().expect("a grant").hops()
    };
    assert_eq!(hops(&lab, &[&lab, "--call", "one"]), 0);
    assert_eq!(hops(&desk, &[&desk, "--call", "one"]), 1);
    assert_eq!(hops(&desk, &[&desk, "--call", "two", "--alone"]), 0);
    assert_eq!(hops(&desk, &["--renew", "400"]), 0);
    assert_eq!(hops(&lab, &[&lab, "--pass-on"]), 1);

    let unknown = all.done("laptop", &["id"])[0]["id"].clone();
    let (code, why) = all.run("first", &["grant", text(&unknown), "--root", &key, "--to", &invite], &[]);
    assert!(code == Some(2) && text(&why[0]["remedy"]).contains("--pass-on"), "{why:?}");
}

#[test]
fn a_right_for_a_day_stays_so_until_the_operator_says_otherwise() {
    let dir = tempfile::tempdir().expect("a folder");
    let all = Machines(dir.path());
    let (_nodes, key, invite, desk) = first_and_desk(&all);
    until("all are known", || (all.done("first", &["nodes"]).len() == 2).then_some(()));
    let add = |args: &[&str]| {
        all.run("first", &[&["grant", &desk, "--root", &key, "--to", &invite], args].concat(), &[])
    };
    let deploy = |rights: &Value| rights.as_array()?.iter().find(|it| it["name"] == "deploy").cloned();
    let (code, short) = add(&["--call", "deploy", "--days", "1"]);
    assert_eq!(code, Some(0), "{short:?}");

    let (code, why) = add(&["--read", "news"]);
    assert!(code == Some(2) && text(&why[0]["error"]).contains("call \"deploy\""), "{why:?}");
    assert!(text(&why[0]["remedy"]).contains("--reissue"), "{why:?}");
    let (code, long) = add(&["--read", "news", "--reissue"]);
    assert_eq!(code, Some(0), "{long:?}");
    assert_eq!(deploy(&long[0]["lengthened"]).expect("it says so")["grant"], short[0]["grant"]);

    let revoked = all.done("first", &["revoke", text(&short[0]["grant"]), "--root", &key]);
    assert_eq!(deploy(&revoked[0]["keeps"]).expect("it says so")["grant"], long[0]["grant"]);
    let renewed = all.done("first", &["grant", "--renew", "400", "--days", "366", "--root", &key]);
    let line = renewed.iter().find(|line| line["id"] == desk.as_str()).expect("it has a new grant");
    assert!(deploy(&line["lengthened"]).is_some(), "{line}");
    assert!(renewed.iter().all(|line| line["event"] != "unreached"), "{renewed:?}");
}

#[test]
fn a_renewal_says_whom_it_does_not_reach_in_other_subnets() {
    let dir = tempfile::tempdir().expect("a folder");
    let all = Machines(dir.path());
    let key = all.path("root.key");
    let (_gateway, invite, _) =
        start(&all, "first", &["node"], &["--root", &key, "--subnet", "@eu", "--subnet", "@us"]);
    let join = |name: &str, subnet: &str| {
        let id = all.done(name, &["id"])[0]["id"].clone();
        let granted = all.done("operator", &["grant", text(&id), "--bear", subnet, "--root", &key]);
        start(
            &all,
            name,
            &["node"],
            &["--join", &invite, "--grant", text(&granted[0]["grant"]), "--subnet", subnet],
        )
    };
    let ((_desk, door, _), (_lab, _, lab)) = (join("desk", "@eu"), join("lab", "@us"));
    until("it names the node of the other subnet", || {
        let (code, told) =
            all.run("operator", &["grant", "--renew", "400", "--root", &key, "--to", &door], &[]);
        let names = told.iter().any(|line| line["event"] == "unreached" && line["nodes"][0] == lab.as_str());
        (code == Some(9) && names).then_some(())
    });
}

#[test]
fn files_are_taken_only_from_who_may_call_the_inbox() {
    let dir = tempfile::tempdir().expect("a folder");
    let all = Machines(dir.path());
    let (key, inbox, file) = (all.path("root.key"), all.path("inbox"), all.path("file"));
    std::fs::write(&file, b"content").expect("a file");
    let (_first, invite, _) = start(&all, "first", &["node"], &["--root", &key]);
    let join = |name: &str, command: &[&str]| {
        let id = all.done(name, &["id"])[0]["id"].clone();
        start(&all, name, command, &["--join", &invite, "--grant", &all.grant(text(&id)), "--name", name])
    };
    let (_nas, _, _) = join("nas", &["recv", &inbox]);
    let (_desk, _, desk) = join("desk", &["node"]);
    all.done("first", &["guard", "inbox", "--call", "--root", &key]);
    let receiver_says = || {
        let (_, told) = all.run("desk", &["why", "inbox"], &[]);
        told.into_iter().find(|line| line["right"] == "call" && line["at"].is_string())
    };
    until("the receiver goes by the guard", || {
        receiver_says().filter(|says| text(&says["why"]).contains("does not give this right"))
    });

    let send = || all.run("desk", &["send", &file, "--to", "nas"], &[]);
    let (code, told) = send();
    let error = told.last().expect("it says why");
    assert!(
        code == Some(4) && text(&error["error"]).contains("does not give this right"),
        "{code:?}: {told:?}"
    );
    let arrived = dir.path().join("inbox/file");
    assert!(!arrived.exists());

    all.done("first", &["grant", &desk, "--call", "inbox", "--root", &key, "--to", &invite]);
    until("it may", || (send().0 == Some(0)).then_some(()));
    assert_eq!(std::fs::read(arrived).expect("it arrived"), b"content");
}

#[cfg(unix)]
#[test]
fn a_channel_is_guarded_and_granted_in_a_terminal() {
    let dir = tempfile::tempdir().expect("a folder");
    let all = Machines(dir.path());
    let key = all.path("root.key");
    let (_first, invite, _) = start(&all, "first", &["node"], &["--root", &key, "--name", "first"]);
    let id = all.done("desk", &["id"])[0]["id"].clone();
    let grant = all.grant(text(&id));
    let (_desk, _, desk) =
        start(&all, "desk", &["node"], &["--join", &invite, "--grant", &grant, "--name", "desk"]);
    all.done("first", &["pub", "plant/7", "21"]);
    let may = || {
        let listed = all.done("desk", &["channels"]);
        listed.first().map_or(Value::Null, |channel| channel["may_read"].clone())
    };
    until("anybody may", || (may() == true).then_some(()));
    all.done("first", &["guard", "plant/*", "--read", "--root", &key]);
    until("nobody may", || (may() == false).then_some(()));
    let (refused, why) = all.run("desk", &["sub", "plant/7"], &[]);
    assert!(refused == Some(4) && text(&why[0]["error"]).contains("does not let this node read"), "{why:?}");
    // What the publisher says, beside the guard that decides.
    let publisher_says = || {
        let (_, told) = all.run("desk", &["why", "plant/7"], &[]);
        told.iter().find(|line| line["event"] == "guard" && line["name"] == "plant/*")?;
        told.iter().find(|line| line["right"] == "read" && line["at"].is_string()).cloned()
    };
    let no = until("it says why not", publisher_says);
    assert!(no["may"] == false && text(&no["why"]).contains("does not give this right"), "{no}");
    all.done("first", &["grant", &desk, "--read", "plant/*", "--root", &key, "--to", &invite]);
    until("it may, and whatever runs beside it", || (may() == true).then_some(()));
    let yes = until("it says for how long", || publisher_says().filter(|says| says["may"] == true));
    assert!(text(&yes["why"]).starts_with("yes, for "), "{yes}");
    let read = all.done("desk", &["sub", "plant/7", "--last", "1", "--count", "1"]);
    assert!(read.iter().any(|line| line["event"] == "event" && line["data"] == "21"), "{read:?}");
}

#[cfg(unix)]
#[test]
fn who_follows_stops_and_says_why_when_its_machine_is_revoked() {
    let dir = tempfile::tempdir().expect("a folder");
    let all = Machines(dir.path());
    let (_nodes, key, invite, desk) = first_and_desk(&all);
    all.done("first", &["pub", "plant/7", "21"]);
    let mut sub = Running::start(&["sub", "plant/7", "--last", "1", "--dir", &all.path("desk")]);
    assert_eq!(sub.event("event")["data"], "21");
    let mut idle = Running::start(&["sub", "unpublished", "--dir", &all.path("desk")]);
    idle.event("following");
    let grant = all.grant(text(&all.done("keeper", &["id"])[0]["id"]));
    let _keeper = start(&all, "keeper", &["bus", "keep"], &["--join", &invite, "--grant", &grant]);
    std::fs::write(all.path("lines"), "22\n").expect("a file");
    let lines = std::fs::File::open(all.path("lines")).expect("it is there");
    let emitted = net(&["bus", "emit", "--dir", &all.path("desk")]).stdin(lines).output();
    assert!(emitted.expect("the program runs").status.success());
    let mut tail =
        Running::start(&["bus", "tail", "--follow", "--from", "oldest", "--dir", &all.path("desk")]);
    assert_eq!(tail.event("event")["data"], "22");

    all.done("first", &["revoke", &desk, "--root", &key]);
    for mut follower in [sub, idle, tail] {
        assert_eq!(follower.ended(), Some(4));
        let why = follower.event("error");
        assert!(text(&why["error"]).ends_with("the grant was revoked"), "{why}");
        assert!(text(&why["remedy"]).contains("net grant"), "{why}");
    }
}

#[test]
fn a_mesh_with_a_root_is_operated_like_one_without() {
    let dir = tempfile::tempdir().expect("a folder");
    let all = Machines(dir.path());
    let (key, inbox, file) = (all.path("root.key"), all.path("inbox"), all.path("file"));
    std::fs::write(&file, b"content").expect("a file");
    let start = |name: &str, command: &[&str], more: &[&str]| start(&all, name, command, more);
    let (_first, invite, _) = start("first", &["node"], &["--root", &key, "--name", "first"]);
    let join = |name: &str, command: &[&str], more: &[&str]| {
        let id = all.done(name, &["id"])[0]["id"].clone();
        start(name, command, &[&["--join", &invite, "--grant", &all.grant(text(&id))], more].concat())
    };
    let (desk, _, _) = join("desk", &["node"], &["--name", "desk"]);
    let (_nas, _, _) = join("nas", &["recv", &inbox], &["--name", "nas"]);
    let (_echo, _, echo) = join("echo", &["serve", "--echo"], &["--name", "echo"]);
    let (_keeper, _, _) = join("keeper", &["bus", "keep", "plant"], &[]);

    // Where a node runs, no command takes more than in any other mesh.
    until("all are known", || (all.done("desk", &["nodes"]).len() == 5).then_some(()));
    for args in [
        &["ping", "-c", "1"][..],
        &["ping", "nas", "-c", "1"],
        &["services", "--to", "echo"],
        &["path", "echo"],
        &["why", "echo"],
        &["bus", "emit", &file, "--name", "plant"],
        &["bus", "status", "--name", "plant"],
        &["send", &file, "--to", "nas"],
    ] {
        all.done("desk", args);
    }
    assert_eq!(std::fs::read(dir.path().join("inbox/file")).expect("it arrived"), b"content");
    assert_eq!(all.done("desk", &["call", "echo", "7", "--to", "echo"])[0]["answer"], 7);
    assert_eq!(all.done("desk", &["bus", "tail", "--name", "plant"])[0]["data"], "content");
    // It revokes whom it let in itself, and nobody else.
    let guest = text(&all.done("guest", &["id"])[0]["id"]).to_string();
    let passed_on = pass_on(&dir.path().join("nas"), &guest);
    let (_guest, _, _) =
        start("guest", &["node"], &["--join", &invite, "--grant", &passed_on, "--name", "guest"]);
    until("it is known", || (all.done("nas", &["nodes"]).len() == 6).then_some(()));
    let (refused, why) = all.run("nas", &["revoke", "echo"], &[]);
    assert!(refused == Some(4) && text(&why[1]["error"]).contains("it stays a member"), "{why:?}");
    assert_eq!(why[0]["out"], Value::Array(Vec::new()), "{why:?}");
    assert!(text(&why[1]["error"]).contains(text(&why[0]["stays_by"])), "{why:?}");
    let revoked = all.done("nas", &["revoke", "guest"]);
    assert_eq!((&revoked[0]["id"], &revoked[0]["out"][0]), (&guest.clone().into(), &guest.into()));
    // Nor where one ran that was let in.
    desk.kill();
    all.done("desk", &["nodes", "--to", &invite]);

    // Elsewhere the first command says what it needs, and all others have it then.
    let (refused, why) = all.run("laptop", &["nodes", "--to", &invite], &[]);
    let id = text(&all.done("laptop", &["id"])[0]["id"]).to_string();
    assert!(refused == Some(4) && text(&why[0]["remedy"]).contains(&format!("net grant {id}")), "{why:?}");
    let grant = all.grant(&id);
    let (code, told) = all.run("laptop", &["nodes"], &[("NET_GRANT", &grant), ("NET_INVITE", &invite)]);
    assert_eq!(code, Some(0), "{told:?}");
    for args in [
        &["call", "echo", "7", "--to", "echo"][..],
        &["bus", "tail", "--name", "plant"],
        &["send", &file, "--to", "nas"],
    ] {
        all.done("laptop", args);
    }

    // Those that run are renewed; through the node of this machine, too.
    let renewed = all.done("first", &["grant", "--renew", "400", "--root", &key]);
    assert!(renewed.iter().filter(|line| line["event"] == "grant").count() >= 4, "{renewed:?}");
    until("it is kept", || dir.path().join("echo/net-grant").exists().then_some(()));

    // Nobody asks a node that is off whether it knows. The others do.
    let (partly, revoked) = all.run("first", &["revoke", "echo", "--root", &key, "--within", "5"], &[]);
    assert_eq!((partly, &revoked[0]["id"]), (Some(9), &echo.clone().into()), "{revoked:?}");
    let missing = revoked[0]["missing"].as_array().expect("a list");
    assert_eq!((missing.len(), &missing[0]["name"], &revoked[0]["known"]), (1, &"desk".into(), &3.into()));
    let (shut_out, why) = all.run("echo", &["ping", &invite, "-c", "1"], &[]);
    assert_eq!(shut_out, Some(4), "{why:?}");
    assert!(text(&why[0]["error"]).ends_with("the grant was revoked"), "{why:?}");
    // When it is back, all know it.
    let (mut desk, _, _) = start("desk", &["node"], &["--join", &invite, "--name", "desk"]);
    let all_know =
        last(&net(&["revoke", &echo, "--root", &key, "--to", &invite, "--json"]).output().expect("it runs"));
    assert_eq!((&all_know["known"], &all_know["missing"]), (&4.into(), &Value::Array(Vec::new())));
    // And who is shut out hears why.
    all.done("first", &["revoke", "desk", "--root", &key]);
    assert!(text(&desk.event("alone")["refused"]).contains("the grant was revoked"));

    // All that run were renewed after the laptop got its grant, and none since.
    let (refused, why) = all.run("first", &["revoke", &all.grant(&id), "--older", "--root", &key], &[]);
    assert!(refused == Some(2) && text(&why[0]["remedy"]).contains("--renew"), "{why:?}");
    let revoked = all.done("first", &["revoke", &grant, "--older", "--root", &key]);
    assert_eq!(revoked[0]["out"], Value::Array(Vec::new()), "{revoked:?}");
}

#[test]
fn no_grant_is_made_that_is_too_long_to_let_in_the_commands_of_its_machine() {
    let dir = tempfile::tempdir().expect("a folder");
    let all = Machines(dir.path());
    let key = all.path("root.key");
    let (_first, _, id) = start(&all, "first", &["node"], &["--root", &key]);
    let names: Vec<_> = (0..10).map(|n| format!("--read=plant/{n}/temperatures/*")).collect();
    let mut args = vec!["grant", &id, "--root", &key];
    args.extend(names.iter().map(String::as_str));
    assert_eq!(all.run("operator", &args, &[]).0, Some(2));
    args.push("--alone");
    all.done("operator", &args);
}
