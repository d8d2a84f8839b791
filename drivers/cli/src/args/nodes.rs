//! Nodes of a mesh on the command line.

use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use net_proto::mesh::index::CapsError;
use net_sdk::{Capabilities, EntityId, Predicate, Right, caps};

use super::call::At;
use super::{Listen, State};

#[derive(Debug, Args)]
pub struct Nodes {
    #[command(flatten)]
    pub at: At,
    /// Only nodes that match: `gpu && memory_gb >= 64`, `region == "eu"`, `model("llama-3")`
    #[arg(long = "where", value_name = "PREDICATE", default_value = "")]
    pub fits: Predicate,
}

#[derive(Debug, Args)]
pub struct Why {
    /// A node, by its name or the beginning of its id: how it is reached. Or a service or a name such as `plant/*`: what this machine may do with
    /// it, who decides, and what is missing
    #[arg(value_name = "NODE|NAME")]
    pub node: String,
    #[command(flatten)]
    pub at: At,
    /// Also explain why it matches this, or not
    #[arg(long = "where", value_name = "PREDICATE", default_value = "")]
    pub fits: Predicate,
}

#[derive(Debug, Args)]
pub struct Hops {
    /// The name of the node, or the beginning of its id
    #[arg(value_name = "NODE")]
    pub node: String,
    #[command(flatten)]
    pub at: At,
}

#[derive(Debug, Args)]
pub struct Graph {
    #[command(flatten)]
    pub at: At,
    /// The file to write; the standard output if not given
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct Node {
    /// A name for this node, to use instead of its id: `printer-3`. Nobody checks that it is unique
    #[arg(long, value_name = "NAME")]
    pub name: Option<Name>,
    /// What this node can do, may be repeated: `gpu`, `memory_gb=80`, `region=eu`
    #[arg(long = "can", value_name = "TAG|KEY=VALUE")]
    pub can: Vec<Tag>,
    /// Found a mesh whose root is the key in this file, which is created if it does not exist: joining then takes a grant of that
    /// key. With an invite of that mesh, join it. Move the file to a safe place: the node does not need it again
    #[arg(long, value_name = "FILE", conflicts_with = "grant")]
    pub root: Option<PathBuf>,
    /// A name that this node bears, may be repeated: a tenant, a region, a role
    #[arg(long, value_name = "NAME")]
    pub bear: Vec<String>,
    /// For very large meshes: the subnet of this node, such as `@eu`; it does not hear from others. May be repeated: a node in two
    /// subnets is a gateway between them
    #[arg(long, value_name = "@NAME")]
    pub subnet: Vec<String>,
    /// The folder of this log of the configuration file comes from a backup: make it a new copy, and end. May be repeated for other logs
    #[arg(long, value_name = "LOG")]
    pub restore: Vec<String>,
    /// When a majority is lost for good, and this node's copy does not open: make it a new log of the configuration file, and end. Records
    /// that only others had are LOST
    #[arg(long, value_name = "LOG", conflicts_with = "restore")]
    pub recover: Option<String>,
    #[command(flatten)]
    pub state: State,
    #[command(flatten)]
    pub listen: Listen,
}

/// Something that a node can do.
#[derive(Clone, Debug, PartialEq)]
pub struct Tag(String);

impl Tag {
    /// Says it, beside what is said already.
    pub fn say(&self, says: Capabilities) -> Capabilities {
        match self.0.split_once('=') {
            None => says.tag(&self.0),
            // `12.10` is a version and `01234` a code: what a number would not print again is text.
            Some((key, value)) if value.parse::<f64>().is_ok_and(|number| number.to_string() == value) => {
                says.number(key, value)
            }
            Some((key, value)) => says.text(key, value),
        }
    }
}

impl FromStr for Tag {
    type Err = CapsError;

    fn from_str(text: &str) -> Result<Self, CapsError> {
        let tag = Self(text.into());
        tag.say(caps()).check().map(|_| tag)
    }
}

/// What a node calls itself, written so that it is an argument of its own and no part of a path.
#[derive(Clone, Debug, PartialEq)]
pub struct Name(String);

impl Name {
    /// The tag that holds it.
    pub const TAG: &'static str = "name";

    /// Says it, beside what is said already.
    pub fn say(&self, says: Capabilities) -> Capabilities {
        says.text(Self::TAG, &self.0)
    }
}

impl FromStr for Name {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if !(1..=64).contains(&text.len())
            || !text.chars().all(part)
            || !text.starts_with(char::is_alphanumeric)
        {
            return Err(
                "a name has 1 to 64 letters, digits, `-`, `_` and `.`, and begins with a letter or a digit",
            );
        }
        if ["ni1", "nt1"].iter().any(|other| text.starts_with(other)) {
            return Err("invites begin with `ni1` and tickets with `nt1`: a name does not");
        }
        Ok(Self(text.into()))
    }
}

#[derive(Debug, Args)]
pub struct Grant {
    /// The id of the node, as `net id` prints it there
    #[arg(value_name = "ID", required_unless_present = "renew")]
    pub node: Option<EntityId>,
    /// Instead of admitting a node, renew all grants that end within so many days; running nodes receive them
    #[arg(long, value_name = "DAYS", conflicts_with_all = ["node", "bear", "alone", "read", "write", "call", "host", "see", "force"])]
    pub renew: Option<u32>,
    /// Also deliver the grant to the node, which has to be a member of the mesh of this invite already; `-` reads it from the standard
    /// input. --renew needs no invite if NET_INVITE has one, or a node runs here
    #[arg(long, value_name = "INVITE")]
    pub to: Option<String>,
    /// State directory of the node that runs here, if no invite is given
    #[arg(long, env = "NET_DIR", value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// The file with the key of the mesh's root, from `net node --root`
    #[arg(long, value_name = "FILE")]
    pub root: PathBuf,
    /// Let the node bear this name, may be repeated; `plant/*` is every name below `plant`
    #[arg(long, value_name = "NAME")]
    pub bear: Vec<String>,
    #[command(flatten)]
    pub rights: Rights,
    /// Only admit the node itself, and not the commands on its machine
    #[arg(long)]
    pub alone: bool,
    /// With --to: let the node pass on all that it has, to the commands on its machine and to others, also what was for it alone until now
    #[arg(long, requires = "to", conflicts_with_all = ["alone", "renew"])]
    pub pass_on: bool,
    /// With --to: give the rights that the node has anew, from the root and for --days, also those that would end earlier or that a
    /// deputy could revoke
    #[arg(long, requires = "to", conflicts_with = "renew")]
    pub reissue: bool,
    /// How long the grant is valid, in days
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=366))]
    pub days: u32,
}

/// What may be done with which names.
#[derive(Debug, Args)]
pub struct Rights {
    /// Let it read under this name, may be repeated; `plant/*` is every name below `plant`
    #[arg(long, value_name = "NAME")]
    pub read: Vec<String>,
    /// Let it write events under this name, may be repeated
    #[arg(long, value_name = "NAME")]
    pub write: Vec<String>,
    /// Let it call this service, may be repeated
    #[arg(long, value_name = "SERVICE")]
    pub call: Vec<String>,
    /// Let it offer a service, a channel or events under this name where that is guarded, may be repeated
    #[arg(long, value_name = "NAME")]
    pub host: Vec<String>,
    /// Let it find what others offer under this name where that is guarded, may be repeated
    #[arg(long, value_name = "NAME")]
    pub see: Vec<String>,
    /// Let it recover the replicated log of this name where that is guarded, may be repeated
    #[arg(long, value_name = "NAME")]
    pub force: Vec<String>,
}

impl Rights {
    /// Each with its name.
    pub fn all(&self) -> impl Iterator<Item = (Right, &str)> {
        let all = [
            (Right::Read, &self.read),
            (Right::Write, &self.write),
            (Right::Call, &self.call),
            (Right::Host, &self.host),
            (Right::See, &self.see),
            (Right::Force, &self.force),
        ];
        all.into_iter().flat_map(|(right, names)| names.iter().map(move |name| (right, name.as_str())))
    }
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
pub struct Guard {
    /// A service or another name; `plant/*` is every name below `plant`
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// Reading takes a grant
    #[arg(long, group = "what")]
    pub read: bool,
    /// Writing events takes a grant
    #[arg(long, group = "what")]
    pub write: bool,
    /// Calling it takes a grant
    #[arg(long, group = "what")]
    pub call: bool,
    /// Offering something under this name takes a grant
    #[arg(long, group = "what")]
    pub host: bool,
    /// Finding what is offered under this name takes a grant
    #[arg(long, group = "what")]
    pub see: bool,
    /// Recovering the replicated log of this name takes a grant
    #[arg(long, group = "what")]
    pub force: bool,
    /// Remove the guard
    #[arg(long, group = "what", conflicts_with_all = ["read", "write", "call", "host", "see", "force", "by", "open", "open_to", "open_along"])]
    pub off: bool,
    /// Also accept grants signed by this key, may be repeated: the id of a node, or of any other key
    #[arg(long, value_name = "ID")]
    pub by: Vec<EntityId>,
    /// Let every member do this, as an exception from a wider guard
    #[arg(long, conflicts_with_all = ["by", "open_to", "open_along"])]
    pub open: bool,
    /// Nodes that bear this name need no other grant, may be repeated
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub open_to: Vec<String>,
    /// The same for nodes that bear this name, or one above or below it: for `@eu/plant` also `@eu`, but not `@eu/dock`
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub open_along: Vec<String>,
    /// The file with the key of the mesh's root
    #[arg(long, value_name = "FILE")]
    pub root: PathBuf,
    /// The invite of any node of the mesh; `-` reads it from the standard input. Without it NET_INVITE, else the node that runs here
    #[arg(long, value_name = "INVITE")]
    pub to: Option<String>,
    /// State directory of the node that runs here, if no invite is given
    #[arg(long, env = "NET_DIR", value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct Revoke {
    /// The node, by its name or the beginning of its id; or a single grant
    #[arg(value_name = "NODE|GRANT")]
    pub node: String,
    /// End all grants that are older than this grant, instead of it. Renew those that are to stay first: this cannot be taken back
    #[arg(long, requires = "root")]
    pub older: bool,
    /// The file with the key of the mesh's root. Without it the node of the state directory revokes a node that it admitted itself
    #[arg(long, value_name = "FILE")]
    pub root: Option<PathBuf>,
    /// The invite of any node of the mesh; `-` reads it from the standard input. Without it NET_INVITE, else the node that runs here
    #[arg(long, value_name = "INVITE")]
    pub to: Option<String>,
    /// State directory of the node that runs here
    #[arg(long, env = "NET_DIR", value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// How long to wait until all nodes have confirmed it, in seconds
    #[arg(long, value_name = "S", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub within: u64,
}

/// Whether an id begins like this; what is shown of ids ends with an ellipsis.
pub fn begins(id: &EntityId, text: &str) -> bool {
    id.to_string().starts_with(text.trim_end_matches('…'))
}
