//! The state directory: which one, and the little that this program keeps there besides the SDK.

use std::fs;
use std::io::{ErrorKind, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use net_proto::identity::MAX_TICKET_ADDRS;
use net_sdk::{Capabilities, Events, Invite, Mesh, MeshBuilder, MeshEvent, Ticket};
use serde_json::{Value, json};

use crate::args::{self, Listen};
use crate::config::Config;
use crate::failure::{Code, Failure, Result};
use crate::output::Output;
use crate::{alone, invite};

/// An invite to the addresses that a node has bound, or its last run had. It gives nothing away: the directory holds the key of the
/// mesh anyway.
const LEFT: &str = "invite";

/// An invite by which commands come into the mesh of a directory where no node runs: the last that was given.
const WAY: &str = "way";

/// Fails if the node of this directory has last run as another user, who could not use the files that this one makes.
#[cfg(unix)]
pub fn is_own(dir: &Path) -> Result<()> {
    let owner = fs::metadata(dir.join(net_proto::node::boot::FILE))
        .map(|it| std::os::unix::fs::MetadataExt::uid(&it));
    let Some(owner) = owner.ok().filter(|owner| *owner != rustix::process::geteuid().as_raw()) else {
        return Ok(());
    };
    Err(Failure::usage(format!(
        "the node of {} runs as user {owner}, and could not start after this",
        dir.display()
    ))
    .remedy("run this as that user; or `chown -R` the directory to this one, and back afterwards"))
}

/// The directory that the command line or the environment names, else the configuration.
pub fn of(own: &args::State, config: &Config) -> Result<PathBuf> {
    dir(own.dir.clone().or_else(|| config.dir.clone()))
}

/// The directory that was asked for, or the platform's usual place.
pub fn dir(asked: Option<PathBuf>) -> Result<PathBuf> {
    let from = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let usual = || {
        if cfg!(windows) {
            return from("LOCALAPPDATA");
        }
        if cfg!(target_os = "macos") {
            return from("HOME").map(|home| home.join("Library/Application Support"));
        }
        from("XDG_DATA_HOME").or_else(|| from("HOME").map(|home| home.join(".local/share")))
    };
    asked.or_else(|| usual().map(|place| place.join("net"))).ok_or_else(|| {
        Failure::new(Code::Usage, "there is no place for the state directory").remedy("name one with --dir")
    })
}

/// Starts a node that others dial, as the configuration says. Leaves an invite for commands on this machine. It `says` this of itself.
pub async fn listen(
    builder: MeshBuilder,
    says: Capabilities,
    at: &Listen,
    config: &Config,
    dir: &Path,
    output: Output,
) -> Result<Mesh> {
    let bind = if at.bind.is_empty() { &config.bind } else { &at.bind };
    let advertise = if at.advertise.is_empty() { &config.advertise } else { &at.advertise };
    // Service managers set what is not there to nothing.
    let join = at.join.as_deref().filter(|join| !join.is_empty()).map(invite::read).transpose()?;
    says.check().map_err(Failure::usage)?;
    let last = if bind.is_empty() { bound(dir) } else { Vec::new() };
    let builder = join.iter().fold(config.apply(builder.dir(dir)), MeshBuilder::join);
    let builder = advertise.iter().fold(builder, |b, addr| b.advertise(addr.clone()));
    let mesh = bind.iter().fold(builder, |b, addr| b.bind(*addr)).start().await?;
    let now = mesh.local_addrs();
    for lost in last.iter().filter(|last| !now.iter().any(|now| now.port() == last.port())) {
        output.note(format!(
            "port {} of the last run was not free: earlier invites may no longer lead here",
            lost.port()
        ));
    }
    for addr in astray(&mesh.ticket().addrs, &mesh.local_addrs()) {
        output.note(format!(
            "{addr} is in the invite, but no {} address is bound: whoever dials it does not arrive here",
            if addr.is_ipv4() { "IPv4" } else { "IPv6" }
        ));
    }
    if let Err(error) = leave(dir, &mesh) {
        output.note(format!("commands on this machine will not find this node by themselves: {error}"));
    }
    if !says.is_empty() {
        mesh.announce(says).await?;
    }
    tokio::spawn(warn(mesh.events(), output));
    if join.is_some() {
        tokio::spawn(alone::tell(mesh.clone(), join, output));
    }
    Ok(mesh)
}

/// What an event finds of the node itself: what it is about, and what is wrong with it. Nothing: it is right again.
pub fn trouble(event: &MeshEvent) -> Option<(&'static str, Option<String>)> {
    let wrong = match event {
        MeshEvent::IdentityInUse => Some("another node uses the identity of this one, too".into()),
        MeshEvent::ClockOff { ahead, by } => {
            let (by, side) = (Duration::from_secs(by.as_secs()), if *ahead { "ahead of" } else { "behind" });
            Some(format!("the clock of this machine is {by:?} {side} those of most neighbours"))
        }
        MeshEvent::IdentityFree | MeshEvent::ClockRight => None,
        _ => return None,
    };
    let identity = matches!(event, MeshEvent::IdentityInUse | MeshEvent::IdentityFree);
    Some((if identity { "identity" } else { "clock" }, wrong))
}

/// What to do about it.
pub fn remedy(about: &str) -> &'static str {
    if about == "identity" {
        "was its state directory copied? They push each other out of the mesh: end one of them, and start it with `--join INVITE` and a \
         new directory"
    } else {
        "set it; most systems keep it right by NTP"
    }
}

/// Says that a node will be shut out, and what else is wrong with it, until it ends.
async fn warn(mut events: Events, output: Output) {
    while let Some(event) = events.next().await {
        if let Some((about, wrong)) = trouble(&event) {
            let remedy = wrong.as_ref().map(|_| remedy(about));
            output.emit(&json!({"event": "trouble", "about": about, "what": wrong, "remedy": remedy}));
            output.note(match (wrong, remedy) {
                (Some(what), Some(remedy)) => format!("{what}: {remedy}"),
                _ => format!("the {about} of this node is right again"),
            });
        }
        match event {
            MeshEvent::GrantEnds { left } => {
                let left = Duration::from_secs(left.as_secs());
                output.emit(&json!({"event": "grant_ends", "seconds": left.as_secs()}));
                output.note(format!(
                    "the grant of this node ends in {left:?}: `net grant --renew DAYS --root FILE --to INVITE` renews it while the node runs"
                ));
            }
            MeshEvent::GrantRenewed => {
                output.emit(&json!({"event": "grant_renewed"}));
                output.note("the grant of this node no longer ends soon");
            }
            _ => {}
        }
    }
}

/// Advertised addresses of a family that is not bound.
fn astray<'a>(advertised: &'a [SocketAddr], bound: &[SocketAddr]) -> Vec<&'a SocketAddr> {
    let family = |addr: &SocketAddr| bound.iter().any(|bound| bound.is_ipv4() == addr.is_ipv4());
    advertised.iter().filter(|addr| !family(addr)).collect()
}

/// What programs are told when a node can be reached: the invite, who and where it is. A service manager that waits for it is
/// told, too, as sd_notify(3) says.
pub fn ready(mesh: &Mesh) -> Value {
    #[cfg(unix)]
    if let Some(manager) = std::env::var_os("NOTIFY_SOCKET") {
        let socket = std::os::unix::net::UnixDatagram::unbound();
        _ = socket.and_then(|socket| socket.send_to(b"READY=1", manager));
    }
    let invite = mesh.invite();
    json!({
        "event": "ready", "invite": invite.to_string(), "ticket": invite.ticket.to_string(),
        "id": mesh.id().to_string(), "bound": mesh.local_addrs(), "advertised": invite.ticket.addrs,
        "names": invite.ticket.names.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}

/// What a ticket names, for people.
pub fn places(ticket: &Ticket) -> String {
    let addrs = ticket.addrs.iter().map(ToString::to_string);
    addrs.chain(ticket.names.iter().map(ToString::to_string)).collect::<Vec<_>>().join(", ")
}

/// What the last run had bound. A port that stays lets an invite survive a restart.
fn bound(dir: &Path) -> Vec<SocketAddr> {
    let left = fs::read_to_string(dir.join(LEFT)).ok().and_then(|text| text.parse::<Invite>().ok());
    left.map(|left| left.ticket.addrs).unwrap_or_default()
}

/// How commands on this machine reach the node of this directory.
pub fn left(dir: &Path) -> std::io::Result<Invite> {
    let text = fs::read_to_string(dir.join(LEFT))?;
    let mut invite: Invite =
        text.parse().map_err(|error| std::io::Error::new(ErrorKind::InvalidData, error))?;
    for addr in &mut invite.ticket.addrs {
        match addr.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => addr.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(ip) if ip.is_unspecified() => addr.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
    }
    Ok(invite)
}

/// See [`remember`].
pub fn way(dir: &Path) -> Option<Invite> {
    fs::read_to_string(dir.join(WAY)).ok()?.parse().ok()
}

/// Keeps the way into a mesh for commands that name none.
pub fn remember(dir: &Path, way: &Invite) -> std::io::Result<()> {
    write(dir, WAY, way)
}

/// Leaves the invite for both.
fn leave(dir: &Path, mesh: &Mesh) -> std::io::Result<()> {
    let addrs = mesh.local_addrs().into_iter().take(MAX_TICKET_ADDRS).collect();
    let ticket = Ticket { entity: mesh.id(), addrs, names: Vec::new() };
    write(dir, LEFT, &Invite { ticket, mesh: mesh.secret() })
}

/// Replaces a file as a whole.
fn write(dir: &Path, name: &str, invite: &Invite) -> std::io::Result<()> {
    let fresh = dir.join(format!("{name}-new"));
    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(&fresh)?;
    file.write_all(invite.to_string().as_bytes())?;
    // Else a loss of power may leave nothing of it: the next run would bind other ports, and no invite lead there.
    file.sync_all()?;
    fs::rename(fresh, dir.join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_needs_its_family() {
        let addr = |text: &str| text.parse::<SocketAddr>().unwrap();
        let (four, six) = (addr("203.0.113.7:1"), addr("[2001:db8::7]:1"));
        assert_eq!(astray(&[four, six], &[addr("[::1]:1")]), [&four]);
        assert!(astray(&[four, six], &[addr("[::]:1"), addr("0.0.0.0:1")]).is_empty());
    }

    #[tokio::test]
    async fn a_node_leaves_its_ports_for_the_next_run_and_the_way_to_it_for_others() {
        let dir = tempfile::tempdir().unwrap();
        assert!(bound(dir.path()).is_empty());
        let mesh = Mesh::builder().bind("0.0.0.0:0").start().await.unwrap();
        leave(dir.path(), &mesh).unwrap();
        assert_eq!(bound(dir.path()), mesh.local_addrs());
        let guest = Mesh::builder().join(&left(dir.path()).unwrap()).start().await.unwrap();
        guest.connect(&left(dir.path()).unwrap()).await.unwrap();
        #[cfg(unix)]
        {
            let mode = std::os::unix::fs::PermissionsExt::mode(
                &dir.path().join(LEFT).metadata().unwrap().permissions(),
            );
            assert_eq!(mode & 0o777, 0o600);
        }
        fs::write(dir.path().join(LEFT), b"\xff garbage\n").unwrap();
        assert!(bound(dir.path()).is_empty() && left(dir.path()).is_err());
    }
}
