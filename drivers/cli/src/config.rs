//! The configuration file: what is not said on the command line or in the environment.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use net_proto::congestion::Algorithm;
use net_proto::identity::Incarnation;
use net_proto::node;
use net_sdk::log::WhenFull;
use net_sdk::{EntityId, Grant, Identity, Invite, MeshBuilder, MeshId, MeshKey, MeshSecret, Place};
use serde::{Deserialize, Deserializer, de};

use crate::args::{self, Name, Tag, Watch};
use crate::failure::{Code, Failure, Result};

/// The content of the file. Unknown keys are refused: a typing error must not pass for a setting.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// State directory.
    pub dir: Option<PathBuf>,
    /// What nodes bind that others dial.
    pub bind: Vec<SocketAddr>,
    /// What they say in their invites.
    #[serde(deserialize_with = "each")]
    pub advertise: Vec<Place>,
    /// How long `net send` goes on without a reply, in seconds.
    pub patience: Option<u64>,
    /// What `net node` is.
    pub node: Node,
    /// Replicated logs that `net node` keeps.
    pub log: Vec<KeptLog>,
    /// How nodes behave.
    pub transport: Transport,
    /// What nodes write about themselves: from the command line or the environment only.
    #[serde(skip)]
    pub watch: Watch,
}

/// The section `[node]`: options of `net node`, under their names.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Node {
    #[serde(deserialize_with = "one")]
    name: Option<Name>,
    #[serde(deserialize_with = "each")]
    can: Vec<Tag>,
    bear: Vec<String>,
    subnet: Vec<String>,
    #[serde(deserialize_with = "one")]
    join: Option<Invite>,
    #[serde(deserialize_with = "one")]
    grant: Option<Grant>,
}

impl Node {
    /// What the command line leaves open.
    pub fn complete(&self, mut args: args::Node) -> args::Node {
        // Service managers set what is not there to nothing.
        args.listen.join = args.listen.join.filter(|join| !join.is_empty());
        args.name = args.name.or_else(|| self.name.clone());
        if args.can.is_empty() {
            args.can.clone_from(&self.can);
        }
        if args.bear.is_empty() {
            args.bear.clone_from(&self.bear);
        }
        if args.subnet.is_empty() {
            args.subnet.clone_from(&self.subnet);
        }
        // Who has the root's key makes both.
        if args.root.is_none() {
            args.state.grant = args.state.grant.or_else(|| self.grant.clone());
            args.listen.join = args.listen.join.or_else(|| self.join.as_ref().map(Invite::to_string));
        }
        args
    }
}

/// A section `[[log]]`: a replicated log, and options of its builder under their names.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeptLog {
    pub name: String,
    pub replicas: Option<usize>,
    #[serde(default, deserialize_with = "each")]
    pub voters: Vec<EntityId>,
    #[serde(default, deserialize_with = "each")]
    pub without: Vec<EntityId>,
    #[serde(default)]
    pub existing: bool,
    #[serde(default)]
    pub learner: bool,
    pub keep: Option<u64>,
    #[serde(default, with = "Full")]
    pub when_full: WhenFull,
}

#[derive(Deserialize)]
#[serde(remote = "WhenFull", rename_all = "kebab-case")]
enum Full {
    Wait,
    Trim,
    StepAside,
}

/// The section `[transport]`: fields of the node's configuration, under their names.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Transport {
    max_datagram: Option<u16>,
    ecn: Option<bool>,
    gso: Option<bool>,
    keep_alive_ms: Option<u64>,
    dead_after_ms: Option<u64>,
    give_up_after_ms: Option<u64>,
    dial_timeout_ms: Option<u64>,
    rekey_after_s: Option<u64>,
    stream_window: Option<u64>,
    send_buffer: Option<u64>,
    window_pool: Option<u64>,
    max_peers: Option<usize>,
    relay: Option<bool>,
    congestion: Option<Congestion>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Congestion {
    Cubic,
    Reno,
}

impl Config {
    /// Reads the file that was named, else the one in the platform's place if there is one.
    pub fn load(named: Option<&Path>) -> Result<Self> {
        let path = match (named, usual()) {
            (Some(path), _) => path.to_path_buf(),
            (None, Some(path)) if path.exists() => path,
            _ => return Ok(Self::default()),
        };
        let text = std::fs::read_to_string(&path)
            .map_err(|e| Failure::new(Code::Usage, format_args!("{}: {e}", path.display())))?;
        let mut config: Self = text.parse().map_err(|failure: Failure| Failure {
            what: format!("{}, {}", path.display(), failure.what),
            ..failure
        })?;
        config.dir = config.dir.map(|dir| at_home(dir, std::env::home_dir()));
        Ok(config)
    }

    /// The settings of the file, for a node that is about to start.
    pub fn apply(&self, builder: MeshBuilder) -> MeshBuilder {
        let mut builder = self.watch.apply(builder, "");
        let t = self.transport.clone();
        if let Some(on) = t.ecn {
            builder = builder.ecn(on);
        }
        if let Some(on) = t.gso {
            builder = builder.gso(on);
        }
        if let Some(bytes) = t.stream_window {
            builder = builder.stream_window(bytes);
        }
        if let Some(bytes) = t.send_buffer {
            builder = builder.send_buffer(bytes);
        }
        builder.config(move |c| t.set(c))
    }
}

impl Transport {
    fn set(&self, c: &mut node::Config) {
        let set = |field: &mut Duration, ms: Option<u64>| {
            if let Some(ms) = ms {
                *field = Duration::from_millis(ms);
            }
        };
        set(&mut c.session.keep_alive, self.keep_alive_ms);
        set(&mut c.session.dead_after, self.dead_after_ms);
        set(&mut c.session.give_up_after, self.give_up_after_ms);
        set(&mut c.dial_timeout, self.dial_timeout_ms);
        set(&mut c.session.keys.rekey_after, self.rekey_after_s.map(|s| s.saturating_mul(1000)));
        c.session.paths.max_size = self.max_datagram.unwrap_or(c.session.paths.max_size);
        c.window_pool = self.window_pool.unwrap_or(c.window_pool);
        c.max_peers = self.max_peers.unwrap_or(c.max_peers);
        c.relay = self.relay.unwrap_or(c.relay);
        match self.congestion {
            Some(Congestion::Cubic) => c.session.congestion = Algorithm::Cubic,
            Some(Congestion::Reno) => c.session.congestion = Algorithm::Reno,
            None => {}
        }
    }

    /// What no node would start with.
    fn check(&self) -> Result<(), node::ConfigError> {
        let mesh = MeshSecret { id: MeshId([0; 32]), key: MeshKey([0; 32]) };
        let life = Incarnation { epoch: 0, random: 0 };
        let mut config = node::Config::new(Identity::from_seed(&[0; 32]), mesh, life);
        self.set(&mut config);
        config.check()
    }
}

/// What errors say to those who know Rust, and to others.
const IN_RUST: [(&str, &str); 4] = [
    ("expected u16", "expected a whole number"),
    ("expected u64", "expected a whole number"),
    ("expected usize", "expected a whole number"),
    ("invalid socket address syntax", "expected IP:PORT, such as 0.0.0.0:7411 or [::]:7411"),
];

impl FromStr for Config {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self> {
        let config: Self = toml::from_str(text).map_err(|mut error| {
            let line = error.span().map_or(0, |at| text[..at.start].matches('\n').count()) + 1;
            // Without the text of the line: an invite may stand there. Then it names the key.
            error.set_input(None);
            let why = error.to_string().trim_end().replace('\n', ", ");
            let why = IN_RUST.iter().fold(why, |why, (rust, plain)| why.replace(rust, plain));
            Failure::usage(format_args!("line {line}: {why}"))
        })?;
        config.transport.check().map_err(|error| {
            let why = error.to_string().replace("session.paths.max_size", "max_datagram");
            let names = |line: &str| {
                let key = line.split_once('=').map_or("", |(key, _)| key.trim());
                let key = key.trim_start_matches("transport.").trim_end_matches("_ms").trim_end_matches("_s");
                !key.is_empty() && why.contains(key)
            };
            let line = text.lines().position(names).unwrap_or_default() + 1;
            Failure::usage(format_args!("line {line}: {why}"))
        })?;
        Ok(config)
    }
}

/// What is written as text. Each has a place of its own, which an error names.
struct Text<T>(T);

impl<'de, T: FromStr<Err: fmt::Display>> Deserialize<'de> for Text<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map(Self).map_err(de::Error::custom)
    }
}

fn each<'de, D: Deserializer<'de>, T: FromStr<Err: fmt::Display>>(from: D) -> Result<Vec<T>, D::Error> {
    Ok(Vec::<Text<T>>::deserialize(from)?.into_iter().map(|Text(value)| value).collect())
}

fn one<'de, D: Deserializer<'de>, T: FromStr<Err: fmt::Display>>(from: D) -> Result<Option<T>, D::Error> {
    Text::deserialize(from).map(|Text(value)| Some(value))
}

/// `~/` as a shell reads it: nobody wants a folder of that name.
fn at_home(path: PathBuf, home: Option<PathBuf>) -> PathBuf {
    match (path.strip_prefix("~"), home) {
        (Ok(below), Some(home)) => home.join(below),
        _ => path,
    }
}

/// `net/config.toml` where the platform keeps configuration.
fn usual() -> Option<PathBuf> {
    let from = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let place = if cfg!(windows) {
        from("APPDATA")
    } else if cfg!(target_os = "macos") {
        from("HOME").map(|home| home.join("Library/Application Support"))
    } else {
        from("XDG_CONFIG_HOME").or_else(|| from("HOME").map(|home| home.join(".config")))
    };
    place.map(|place| place.join("net/config.toml"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use net_sdk::Ticket;

    #[test]
    fn every_key_is_read() {
        let text = r#"
            dir = "/var/lib/net"
            bind = ["0.0.0.0:7411"]
            advertise = ["203.0.113.7:7411", "node.example.org:7411"]
            patience = 5
            [node]
            name = "printer-3"
            can = ["gpu", "memory_gb=80"]
            bear = ["acme"]
            subnet = ["@eu"]
            join = "INVITE"
            grant = "GRANT"
            [[log]]
            name = "orders"
            replicas = 3
            voters = []
            without = []
            existing = false
            learner = false
            keep = 1073741824
            when_full = "step-aside"
            [transport]
            max_datagram = 1400
            ecn = false
            gso = false
            keep_alive_ms = 1000
            dead_after_ms = 3000
            give_up_after_ms = 9000
            dial_timeout_ms = 4000
            rekey_after_s = 60
            stream_window = 65536
            send_buffer = 262144
            window_pool = 1048576
            max_peers = 7
            congestion = "reno"
        "#;
        let root = Identity::from_seed(&[1; 32]);
        let mesh = MeshSecret { id: MeshId(root.id().0), key: MeshKey([2; 32]) };
        let invite = Invite { ticket: Ticket { entity: root.id(), addrs: vec![], names: vec![] }, mesh };
        let grant = root.grant(root.id()).join().issue(Duration::ZERO).unwrap();
        let filled = text.replace("INVITE", &invite.to_string()).replace("GRANT", &grant.to_string());
        let config: Config = filled.parse().unwrap();
        assert_eq!(config.node.join, Some(invite));
        assert_eq!(config.bind, ["0.0.0.0:7411".parse().unwrap()]);
        assert_eq!(config.advertise[1].to_string(), "node.example.org:7411");
        assert_eq!(config.transport.congestion, Some(Congestion::Reno));
        assert_eq!(config.log[0].when_full, WhenFull::StepAside);
        let page = include_str!("../../../docs/CLI.md");
        for line in text.lines().filter_map(|line| line.split_once(" = ")) {
            assert!(page.contains(&format!("{} = ", line.0.trim())), "docs/CLI.md lacks {}", line.0.trim());
        }
    }

    #[test]
    fn a_typing_error_is_told_with_its_line() {
        let failure = "patience = 5\nbnid = []".parse::<Config>().unwrap_err();
        assert_eq!(failure.code, Code::Usage);
        assert!(failure.what.contains("bnid") && failure.what.contains("line 2"), "{}", failure.what);
        for (text, told) in [
            (
                "[transport]\nmax_peers = \"many\"",
                ["line 2: ", "expected a whole number, in `transport.max_peers`"],
            ),
            ("bind = [\n\"0.0.0.0:1\",\n\"0.0.0.0\"]", ["line 3: expected IP:PORT", "bind"]),
            ("[node]\ncan = [\"a\\\"\"]", ["line 2", "quote"]),
            // It is secret, however little of it is wrong.
            ("[node]\njoin = \"ni1secret\"", ["line 2", "join"]),
        ] {
            let failure = text.parse::<Config>().unwrap_err();
            assert!(told.iter().all(|told| failure.what.contains(told)), "{}", failure.what);
            assert!(!failure.what.contains("ni1") && !failure.what.contains('\n'), "{}", failure.what);
        }
    }

    #[test]
    fn the_home_folder_has_its_short_form() {
        let at = |path: &str| at_home(path.into(), Some("/home/ada".into()));
        assert_eq!(at("~/net"), Path::new("/home/ada/net"));
        assert_eq!(at("/var/~"), Path::new("/var/~"));
        assert_eq!(at("~net"), Path::new("~net"));
    }

    #[test]
    fn a_file_that_was_named_must_exist() {
        assert_eq!(Config::load(Some(Path::new("/nowhere/net.toml"))).unwrap_err().code, Code::Usage);
    }

    #[test]
    fn poison_is_refused_at_the_start() {
        for (text, why) in [
            (
                "[transport]\necn = true\nkeep_alive_ms = 5000",
                "line 3: dead_after is 4.5s, it must be at least twice keep_alive",
            ),
            ("[transport]\nmax_peers = 0", "line 2: max_peers is 0, 1 to 16384 are allowed"),
            ("\ntransport.max_datagram = 1", "line 2: max_datagram is 1, 548 to 65000 bytes are possible"),
        ] {
            let failure = text.parse::<Config>().unwrap_err();
            assert!(failure.what.starts_with(why), "{}", failure.what);
        }
    }
}
