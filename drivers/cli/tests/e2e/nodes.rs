//! Nodes that find each other, as people and scripts see them.

use serde_json::{Value, json};

#[cfg(unix)]
use net_tests::lab::space::Fault;
use net_tests::lab::space::World;
use net_tests::lab::until;

use crate::common::{Running, inside, last, net, run, told};

#[test]
fn nodes_are_listed_by_what_they_can_do() {
    let dir = tempfile::tempdir().expect("a folder");
    let state = |name: &str| dir.path().join(name).to_str().expect("UTF-8").to_string();
    let start = |name: &str, more: &[&str]| {
        let state = state(name);
        let mut node = Running::start(&[&["node", "--dir", &state, "--bind", "127.0.0.1:0"], more].concat());
        let ready = node.event("ready");
        (node, ready["invite"].as_str().expect("an invite").to_string())
    };
    let (_a, invite) = start("a", &["--can", "gpu", "--can", "memory_gb=80"]);
    let (_b, other) = start("b", &["--join", &invite, "--can", "region=eu", "--can", "memory_gb=16"]);
    let list = |to: &str, fits: &str| {
        let listed = run(&["nodes", "--to", to, "--where", fits, "--json"]);
        assert_eq!(listed.status.code(), Some(0), "{listed:?}");
        told(&listed)
    };
    // Who joined is known to all after moments, whomever one asks.
    for whom in [&invite, &other] {
        assert!((0..20).any(|_| list(whom, "").len() == 2), "20 times not both");
    }
    let found = list(&other, "memory_gb >= 64");
    let [node] = &found[..] else { panic!("{found:?}") };
    assert_eq!(node["says"], json!({"gpu": true, "memory_gb": 80}));
    let id = node["id"].as_str().expect("an id");

    let why = run(&["why", &id[..10], "--to", &other, "--where", "gpu && region == \"eu\"", "--json"]);
    let why = told(&why);
    assert_eq!((&why[0]["id"], &why[0]["fits"]), (&node["id"], &json!(false)), "{why:?}");
    assert_eq!(run(&["why", "zzzz", "--to", &invite]).status.code(), Some(3));

    let hops = told(&run(&["path", id, "--to", &other, "--json"]));
    let ids: Vec<_> = hops.iter().map(|hop| &hop["id"]).collect();
    assert_eq!((ids.len(), ids.last()), (2, Some(&&node["id"])), "over the node that was asked: {hops:?}");
    let picture = run(&["graph", "--to", &invite]);
    let picture = String::from_utf8(picture.stdout).expect("UTF-8");
    assert_eq!((picture.matches("<circle").count(), picture.matches("<line").count()), (2, 1), "{picture}");
    assert_eq!(run(&["nodes", "--to", &invite, "--where", "gpu &&"]).status.code(), Some(2));
}

/// No invite is typed: the mesh is that of the node here, and the others go by their names.
#[test]
fn commands_go_through_the_node_that_runs_here() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = |name: &str| dir.path().join(name).to_str().expect("UTF-8").to_string();
    let (state, inbox, file) = (path("here"), path("inbox"), path("file"));
    let command = |args: &[&str]| net(args).env("NET_DIR", &state).output().expect("it runs");
    let nobody = command(&["nodes", "--json"]);
    assert_eq!(nobody.status.code(), Some(3), "{nobody:?}");
    assert!(
        last(&nobody)["remedy"].as_str().expect("a text").contains("`net node` starts one"),
        "{nobody:?}"
    );

    let bind = ["--bind", "0.0.0.0:0"];
    let mut here = Running::start(&["node", "--dir", &state, "--name", "here", bind[0], bind[1]]);
    let invite = here.event("ready")["invite"].as_str().expect("an invite").to_string();
    let join = |service: &[&str], name: &str| {
        let own = path(name);
        let mut node =
            Running::start(&[service, &["--dir", &own, "--name", name, "--join", &invite], &bind].concat());
        let ready = node.event("ready");
        (
            node,
            ready["id"].as_str().expect("an id").to_string(),
            ready["ticket"].as_str().expect("a ticket").to_string(),
        )
    };
    let (echo, id, ticket) = join(&["serve", "--echo"], "printer-3");
    let came = here.event("nodes");
    assert_eq!(came["came"], json!([{"id": id, "name": "printer-3"}]));
    assert_eq!(came["others"], 1);
    let (receiver, _, _) = join(&["recv", &inbox], "inbox");

    let done = |args: &[&str]| {
        let done = command(args);
        assert_eq!(done.status.code(), Some(0), "{args:?}: {done:?}");
        assert!(
            String::from_utf8_lossy(&done.stderr).contains("the node that runs here"),
            "{args:?}: {done:?}"
        );
        String::from_utf8(done.stdout).expect("UTF-8")
    };
    // Its service has the same name.
    until("both are known here", || (done(&["nodes"]).matches(" inbox ").count() == 1).then_some(()));
    assert_eq!(done(&["call", "echo", "7", "--to", "printer-3"]), "7\n");
    for args in
        [&["ping", "-c", "1"][..], &["ping", "printer-3", "-c", "1"], &["services", "--to", "printer-3"]]
    {
        done(args);
    }
    for args in [&["path", "printer-3"][..], &["why", "printer-3"], &["graph"]] {
        assert!(done(args).contains("printer-3"), "{args:?}");
    }
    std::fs::write(&file, b"content").expect("a file");
    done(&["send", &file, "--to", "inbox"]);
    assert_eq!(std::fs::read(dir.path().join("inbox/file")).expect("it arrived"), b"content");
    let mut astray = Running::start(&["send", &file, "--to", "inbxo", "--dir", &state]);
    let why = astray.event("interrupted");
    assert!(why["error"].as_str().expect("a text").contains("has the name inbxo"), "{why}");
    astray.kill();
    // A ticket alone does not say which mesh is meant: that of the node here.
    assert_eq!(command(&["ping", &ticket, "-c", "1"]).status.code(), Some(0));

    // Nobody sees to it that a name is taken once.
    let own = path("twin");
    let mut twin =
        Running::start(&["node", "--dir", &own, "--name", "printer-3", "--join", &invite, bind[0], bind[1]]);
    let twin = twin.event("ready")["id"].as_str().expect("an id").to_string();
    let refused = until("both are known", || {
        let pinged = command(&["ping", "printer-3", "-c", "1", "--json"]);
        (pinged.status.code() == Some(2)).then(|| last(&pinged)["error"].to_string())
    });
    assert!(refused.contains(&id) && refused.contains(&twin), "{refused}");

    echo.kill();
    receiver.kill();
    let gone =
        |news: &Value| news["gone"].as_array().is_some_and(|gone| gone.iter().any(|node| node["id"] == *id));
    while !gone(&here.event("nodes")) {}
    // Who cannot be reached still has its name.
    let lost = until("no way leads there", || {
        let way = command(&["path", "inbox", "--json"]);
        (way.status.code() == Some(3)).then(|| last(&way)["error"].to_string())
    });
    assert!(lost.contains("no way leads to"), "{lost}");
}

#[test]
fn a_service_whose_invite_leads_to_nobody_says_so() {
    let dir = tempfile::tempdir().expect("a folder");
    let start = |command: &[&str], name: &str| {
        let state = dir.path().join(name).to_str().expect("UTF-8").to_string();
        Running::start(&[command, &["--dir", &state, "--bind", "127.0.0.1:0"]].concat())
    };
    let mut first = start(&["node"], "first");
    let invite = first.event("ready")["invite"].as_str().expect("an invite").to_string();
    first.kill();
    let mut echo = start(&["serve", "--echo", "--join", &invite], "echo");
    assert_eq!(echo.event("alone")["refused"], Value::Null);
}

/// A machine with two nodes that do not relay: one answers calls, one receives files.
#[cfg(unix)]
struct Machine<'a> {
    name: &'a str,
    wrapper: &'a [&'a str],
    echo: String,
    recv: String,
    _nodes: [Running; 2],
}

/// Three machines join by one invite. The one on the left is behind address translation, and can dial only the first node and the two
/// relays, which are on the right and on the machine between them.
#[cfg(unix)]
#[test]
fn nodes_behind_others_are_reached_while_one_of_the_others_lives() {
    let test = "nodes_behind_others_are_reached_while_one_of_the_others_lives";
    let Some(world) = World::open(test, &[Fault::Cut, Fault::Nat]) else { return };
    world.router(
        "nft add rule ip nat post oifname right meta l4proto udp masquerade
         nft 'add chain inet lab input { type filter hook input priority 0; }'
         nft add rule inet lab input iifname left udp dport 7010-7039 ct state new drop
         nft add rule inet lab forward iifname left udp dport 7010-7039 ct state new drop
         nft add rule inet lab forward iifname right oifname left ct state new drop
         nft add rule inet lab output oifname left meta l4proto udp ct state new drop",
    );
    let dir = tempfile::tempdir().expect("a folder");
    let path = |name: &str| dir.path().join(name).to_str().expect("UTF-8").to_string();
    let start = |wrapper: &[&str], command: &[&str], bind: &str, more: &[&str]| {
        let state = path(bind);
        let mut node =
            Running::inside(wrapper, &[command, &["--dir", &state, "--bind", bind], more].concat());
        let ready = node.event("ready");
        let said = |name: &str| ready[name].as_str().expect("text").to_string();
        (node, said("invite"), said("id"))
    };
    let (left, right, between) = (world.on_left(), world.on_right(), world.on_router());
    let (mut first, invite, _) = start(&right, &["node"], "10.77.2.2:7001", &[]);
    let mut relays = vec![
        start(&right, &["node"], "10.77.2.2:7002", &["--join", &invite]),
        start(&between, &["node"], "10.77.2.1:7003", &["--join", &invite]),
    ];
    let (config, content) = (path("config.toml"), vec![7_u8; 512 << 10]);
    std::fs::write(&config, "[transport]\nrelay = false\n").expect("a file");
    // Nodes beside a relay join through that, so it knows at once that it can be dialled.
    let machines = [
        ("right", &right, "10.77.2.2:701", &relays[0].1),
        ("between", &between, "10.77.2.1:702", &relays[1].1),
        ("left", &left, "10.77.1.2:703", &invite),
    ]
    .map(|(name, wrapper, ports, by)| {
        std::fs::write(path(name), &content).expect("a file");
        let (inbox, more) =
            (path(&format!("to-{name}")), ["--join", by.as_str(), "--config", config.as_str()]);
        let (serves, _, echo) = start(wrapper, &["serve", "--echo"], &format!("{ports}1"), &more);
        let (receives, _, recv) = start(wrapper, &["recv", &inbox], &format!("{ports}2"), &more);
        Machine { name, wrapper, echo, recv, _nodes: [serves, receives] }
    });

    let done = |on: &Machine<'_>, args: &[&str]| {
        let done = inside(on.wrapper, args).output().expect("the program runs");
        assert_eq!(done.status.code(), Some(0), "on {}, {args:?}: {done:?}", on.name);
        done
    };
    let between_two = |through: &str, from: &Machine<'_>, to: &Machine<'_>| {
        until("all know each other", || {
            let fits = "nrpc(\"echo\") || nrpc(\"inbox\")";
            let listed = told(&done(from, &["nodes", "--to", through, "--where", fits, "--json"]));
            let is_listed = |id: &String| listed.iter().any(|node| node["id"] == *id);
            (listed.len() == 6 && is_listed(&to.echo) && is_listed(&to.recv)).then_some(())
        });
        assert_eq!(
            done(from, &["call", "echo", "7", "--to", &format!("{through}/{}", to.echo)]).stdout,
            b"7\n"
        );
        done(from, &["send", &path(from.name), "--to", &format!("{through}/{}", to.recv)]);
        let arrived = path(&format!("to-{}/{}", to.name, from.name));
        assert!(std::fs::read(&arrived).expect("it arrived") == content, "{arrived}");
        std::fs::remove_file(arrived).expect("room for the next one");
    };
    // All at once: a command spends most of its time waiting for news.
    let between_any_two = |through: &str| {
        std::thread::scope(|scope| {
            for from in &machines {
                for to in machines.iter().filter(|to| to.name != from.name) {
                    scope.spawn(move || between_two(through, from, to));
                }
            }
        });
    };
    between_any_two(&invite);
    crate::common::signal(first.id(), "TERM");
    assert_eq!(first.wait(), Some(0));
    between_any_two(&relays[0].1);

    let [on_right, _, on_left] = &machines;
    until("all are linked with both relays", || {
        let graph = told(&done(on_right, &["graph", "--to", &relays[1].1, "--json"]));
        let is_linked = |a: &String, b: &String| {
            graph.iter().any(|link| link["ends"] == json!([a, b]) || link["ends"] == json!([b, a]))
        };
        let mut nodes = machines.iter().flat_map(|machine| [&machine.echo, &machine.recv]);
        nodes.all(|node| relays.iter().all(|(.., relay)| is_linked(node, relay))).then_some(())
    });
    // Two that are talking go on when the relay is killed that passed on their last echo.
    let whom = format!("{}/{}", relays[0].1, on_left.recv);
    let mut ping = Running::inside(&right, &["ping", &whom, "--count", "300", "--interval", "10"]);
    let mut relay_after = |echoes: usize| {
        (1..echoes).for_each(|_| _ = ping.event("echo"));
        ping.event("echo")["through"].as_str().expect("there is no direct path").to_string()
    };
    let in_use = relay_after(100);
    let in_use = relays.iter().position(|(.., id)| *id == in_use).expect("only these two relay");
    relays.remove(in_use).0.kill();
    let (_, other, id) = &relays[0];
    assert_eq!(relay_after(200), *id);
    between_any_two(other);
}

/// A machine gets another address, as by DHCP. Who never met its node reaches it there by its id, and not through others.
#[test]
fn a_node_whose_machine_moved_is_found_there() {
    let Some(world) = World::open("a_node_whose_machine_moved_is_found_there", &[]) else { return };
    let dir = tempfile::tempdir().expect("a folder");
    let (left, right) = (world.on_left(), world.on_right());
    let start = |wrapper: &[&str], name: &str, bind: &str, more: &[&str]| {
        let state = dir.path().join(name).to_str().expect("UTF-8").to_string();
        let mut node = Running::inside(wrapper, &[&["node", "--dir", &state, "--bind", bind], more].concat());
        let ready = node.event("ready");
        let said = |name: &str| ready[name].as_str().expect("text").to_string();
        (node, said("invite"), said("id"))
    };
    let (_first, invite, _) = start(&right, "first", "10.77.2.2:7001", &[]);
    let (_moves, _, id) = start(&left, "moves", "0.0.0.0:7002", &["--join", &invite]);
    let to = format!("{invite}/{id}");
    let is_at = |addr: &str| {
        until(addr, || {
            let pinged =
                inside(&right, &["ping", &to, "-c", "1", "--json"]).output().expect("the program runs");
            told(&pinged).iter().any(|line| line["addr"] == addr).then_some(())
        });
    };
    is_at("10.77.1.2:7002");
    world.left(
        "ip addr del 10.77.1.2/24 dev wire
         ip addr add 10.77.1.9/24 dev wire
         ip route replace default via 10.77.1.1",
    );
    is_at("10.77.1.9:7002");
}
