//! A program that is nothing but the host of a daemon.

use std::error::Error;
use std::future::pending;
use std::io;
use std::mem;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use super::{Daemon, DaemonError, DaemonId, Host, Hosted, Hosting, Spawning, recruit};
use crate::{Invite, Mesh, rt};

/// How long its daemons have to leave. Kubernetes kills a program 30 s after it has asked it to end.
const LEAVES: Duration = Duration::from_secs(20);
/// One that no host has taken is offered again after so long.
const AGAIN: Duration = Duration::from_secs(1);
/// How long durable ones that are still here have after that to end, and peers to hear that the program does.
const GOODBYE: Duration = Duration::from_secs(2);
/// It ends when its kind hangs at so many looks in a row, a second apart.
const HANGS: u32 = 5;

/// Writes the `main` of a program that joins a mesh, hosts a kind of daemons, spawns one, and moves it away when the program is asked to end.
///
/// ```no_run
/// # mod program {
/// # use net_sdk::daemon::{Cx, Daemon, Event};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Total(u64);
/// # impl Daemon for Total { fn handle(&mut self, _: &mut Cx, _: Event) {} }
/// net_sdk::daemon_main!(Total, "total", reads: "plant/7", serves, durable);
/// # }
/// # let _ = program::main;
/// ```
///
/// Behind the type and the name come methods of [`Spawning`] with one argument or none, and behind a semicolon those of [`Hosting`] with one:
///
/// ```no_run
/// # mod program {
/// # use net_sdk::daemon::{Cx, Daemon, Event};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Total(u64);
/// # impl Daemon for Total { fn handle(&mut self, _: &mut Cx, _: Event) {} }
/// net_sdk::daemon_main!(
///     Total, "total", reads: "plant/7";
///     lends: "plant/*",
///     rule: |it| if it.name == "total" { Ok(()) } else { Err("only the total".into()) },
/// );
/// # }
/// # let _ = program::main;
/// ```
///
/// The program has to depend on `tokio`, with the
/// features `rt-multi-thread` and `signal`. On another runtime, or with more to do, await [`Mesh::hosts`] and, at the end,
/// [`Host::leave`].
///
/// | Variable | |
/// |---|---|
/// | `NET_INVITE` | the mesh to join. Without it the node goes on in that of its directory, or founds one; it prints an invite, which is secret |
/// | `NET_DIR` | its [directory](crate::MeshBuilder::dir), which a durable daemon needs |
/// | `NET_BIND` | its [address](crate::MeshBuilder::bind) |
/// | `NET_SPARE` | if this is set, it spawns nothing, and only takes what others move to it. Set it on all machines but one |
///
/// If it says new settings of a durable daemon that is [elsewhere](crate::daemon::DaemonError::OldSettings), it prints that, hosts the kind, and gives
/// them to the daemon within a second of its coming back. Where it needs a new name of `publishes` before that, also on a spare, it is
/// [held](crate::daemon::DaemonError::Held).
///
/// On SIGTERM or Ctrl-C all daemons of the kind have 20 s to move to other hosts. The exit code is 0 if they did. Otherwise it is 1: a durable
/// one goes on when the program is started again, and a volatile one is gone. If all are durable and the mesh shows no other host, it does not wait for one.
/// One whose kind hangs moves [without the events that wait](crate::daemon::Hosted::allow_loss), and that is logged as an error. One that is
/// [halted](crate::daemon::Halt) does not move, and counts for the exit code only if it is volatile or has not dealt with all that it was told.
///
/// It ends in the same way, with code 1 and the reason, when its daemon fails or the kind [hangs](crate::daemon::DaemonError::Hangs) for 5 s: have it started again then.
/// The daemon of a spare is the durable one with that name, if it has come there: it goes on at the next start.
/// If it gets no runtime, or cannot listen for signals, it says so and ends with code 1 before it joins the mesh.
#[macro_export]
macro_rules! daemon_main {
    ($kind:ty, $name:expr $(, $method:ident $(: $argument:expr)?)* $(,)? $(; $($setting:ident : $value:expr),+ $(,)?)?) => {
        /// Hosts the daemon until the program is asked to end.
        pub fn main() -> ::std::process::ExitCode {
            let runtime = match ::tokio::runtime::Runtime::new() {
                ::std::result::Result::Ok(runtime) => runtime,
                ::std::result::Result::Err(why) => {
                    ::std::eprintln!("cannot start a runtime: {why}; look at the limits for threads and open files");
                    return ::std::process::ExitCode::FAILURE;
                }
            };
            let code = runtime.block_on(async {
                let asked = $crate::asked_to_end!();
                $crate::daemon::program(
                    |mesh| mesh.hosts::<$kind>()$($(.$setting($value))+)?,
                    |mesh| mesh.host::<$kind>($name)$(.$method($($argument)?))*,
                    asked,
                )
                .await
            });
            // A step that hangs would keep the program for ever.
            runtime.shutdown_background();
            code
        }
    };
}

/// A future of the first signal that asks the program to end, or why there is none. It listens from now on.
#[cfg(unix)]
#[doc(hidden)]
#[macro_export]
macro_rules! asked_to_end {
    () => {{
        use ::tokio::signal::unix::{SignalKind, signal};
        signal(SignalKind::terminate()).and_then(|terminate| {
            let mut signals = [terminate, signal(SignalKind::interrupt())?];
            ::std::io::Result::Ok(::std::future::poll_fn(move |cx| {
                match signals.iter_mut().any(|it| it.poll_recv(cx).is_ready()) {
                    true => ::std::task::Poll::Ready(()),
                    false => ::std::task::Poll::Pending,
                }
            }))
        })
    }};
}

/// The same for Ctrl-C.
#[cfg(not(unix))]
#[doc(hidden)]
#[macro_export]
macro_rules! asked_to_end {
    () => {
        ::tokio::signal::windows::ctrl_c().map(|mut asked| async move { _ = asked.recv().await })
    };
}

/// All of [`daemon_main!`](crate::daemon_main) that needs no runtime by name.
#[doc(hidden)]
pub async fn program<D: Daemon>(
    hosting: impl FnOnce(&Mesh) -> Hosting,
    daemon: impl FnOnce(&Mesh) -> Spawning<D>,
    asked: io::Result<impl Future<Output = ()>>,
) -> ExitCode {
    match Box::pin(run(hosting, daemon, asked)).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

async fn run<D: Daemon>(
    hosting: impl FnOnce(&Mesh) -> Hosting,
    daemon: impl FnOnce(&Mesh) -> Spawning<D>,
    asked: io::Result<impl Future<Output = ()>>,
) -> Result<(), Box<dyn Error>> {
    let asked = asked.map_err(|why| {
        format!(
            "cannot listen for signals: {why}; without them no daemon could leave before the program ends"
        )
    })?;
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let invite = variable("NET_INVITE").map(|text| text.parse::<Invite>()).transpose();
    let (invite, mut node) = (invite.map_err(|why| format!("NET_INVITE: {why}"))?, Mesh::builder());
    if let Some(invite) = &invite {
        node = node.join(invite);
    }
    if let Some(dir) = std::env::var_os("NET_DIR").filter(|dir| !dir.is_empty()) {
        node = node.dir(dir);
    }
    if let Some(address) = variable("NET_BIND") {
        node = node.bind(&address);
    }
    let mesh = node.start().await?;
    if invite.is_none() {
        println!("NET_INVITE={}", mesh.invite());
    }
    let host = hosting(&mesh).await?;
    for (id, (_, why)) in mesh.inner.daemons.failed() {
        eprintln!("the daemon {id} does not go on: {why}");
    }
    let (_own, ended) = attend(&host, daemon(&mesh), variable("NET_SPARE").is_some(), asked).await?;
    // What waits for a stalled daemon ends with the program anyway. Its state need not.
    mesh.inner.daemons.all().iter().for_each(Hosted::allow_loss);
    let left = depart(&mesh, &host, D::kind()).await;
    drop(host);
    mesh.shutdown_within(GOODBYE).await;
    ended?;
    Ok(left?)
}

/// Moves the daemons away, and offers those again that stay: a host may be busy, or restarting. `Err`: why one has not left.
async fn depart(mesh: &Mesh, host: &Host, kind: &str) -> Result<(), String> {
    let (until, mut is_said) = (rt::now() + LEAVES, false);
    loop {
        let why = match rt::timeout(until.since(rt::now()), host.leave()).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(why)) => why,
            Err(rt::Elapsed) => return Err("a daemon has not left within 20 s".into()),
        };
        let has_host = recruit::hosts(mesh, kind).iter().any(|node| *node != mesh.id());
        // A durable one loses nothing by ending here.
        let waits = |it: &Hosted| it.is_here() && (has_host || !it.handle.shared.title().terms.is_durable);
        if rt::now() + AGAIN >= until || !mesh.inner.daemons.all().iter().any(waits) {
            return Err(why.to_string());
        }
        if !mem::replace(&mut is_said, true) {
            eprintln!("{why}; this is tried again for 20 s at most");
        }
        rt::sleep(AGAIN).await;
    }
}

/// Spawns the daemon of a program, unless that is a spare, and waits until the program is to end. `Ok`: its handle, and why it ends, unless it was
/// `asked` to. `Err`: it cannot be spawned at the start.
#[doc(hidden)]
pub async fn attend<D: Daemon>(
    host: &Host,
    like: Spawning<D>,
    is_spare: bool,
    asked: impl Future<Output = ()>,
) -> Result<(Option<Hosted>, Result<(), DaemonError>), DaemonError> {
    let (mut asked, mut is_back) = (pin!(asked), false);
    loop {
        let spawned = if is_spare { Ok(None) } else { like.clone().spawn().await.map(Some) };
        let (own, away) = match spawned {
            // If the program ended, the daemon could not come here to get them.
            Err(DaemonError::OldSettings { name, id }) => {
                eprintln!(
                    "`{name}` is on another node, and keeps its earlier settings until it is moved here"
                );
                (None, Some(id))
            }
            // By now others may have brought daemons, which have to leave before the program ends.
            Err(why) if is_back => return Ok((None, Err(why))),
            spawned => (spawned?, None),
        };
        let broken = breakdown(&like.mesh, own.as_ref().map(Hosted::id), &like.name);
        let failed =
            rt::first(rt::first(failure(host, own.as_ref()), broken), hanging(&like.mesh, D::kind()));
        let ended = rt::first(rt::first(asked.as_mut(), failed), comeback(host, away)).await;
        if let Ok(ended) = ended {
            return Ok((own, ended.map_err(|(Ok(Ok(why) | Err(why)) | Err(why))| why)));
        }
        is_back = true;
    }
}

/// Waits until a daemon runs here; without one, for ever.
async fn comeback(host: &Host, daemon: Option<DaemonId>) {
    let Some(id) = daemon else { return pending().await };
    loop {
        rt::sleep(Duration::from_secs(1)).await;
        if host.daemons().iter().any(|it| it.id() == id) {
            return;
        }
    }
}

/// Waits until the threads of a kind do not seem to come back.
async fn hanging(mesh: &Mesh, kind: &str) -> DaemonError {
    let mut looks = 0;
    while looks < HANGS {
        rt::sleep(Duration::from_secs(1)).await;
        looks = if mesh.inner.hosts.hangs(kind) { looks + 1 } else { 0 };
    }
    DaemonError::Hangs
}

/// Waits until the durable daemon of the program fails from now on: its own, or else one of this name. That need not have arrived before.
async fn breakdown(mesh: &Mesh, own: Option<DaemonId>, name: &str) -> DaemonError {
    let mut known = mesh.inner.daemons.failed();
    loop {
        // A giver asks again after a second, and the seat that begins for that takes the failure back.
        rt::sleep(Duration::from_millis(500)).await;
        let before = mem::replace(&mut known, mesh.inner.daemons.failed());
        for (id, (its_name, why)) in &known {
            let is_own = own.map_or(its_name == name, |own| own == *id);
            if is_own && !before.contains_key(id) && *why != DaemonError::Ended {
                return why.clone();
            }
        }
    }
}

/// Waits until the program's own daemon fails. Of those that other nodes brought that is only told.
async fn failure(host: &Host, own: Option<&Hosted>) -> DaemonError {
    let end = |daemon: Hosted| async move { (daemon.id(), daemon.ended().await) };
    // An earlier call may have taken the arrivals of some that are here.
    while host.arrival().now_or_never().is_some() {}
    let mut ends: FuturesUnordered<_> = own.cloned().into_iter().chain(host.daemons()).map(end).collect();
    loop {
        let ended = async {
            let Some(ended) = ends.next().await else { return pending().await };
            ended
        };
        let news = rt::first(host.arrival(), ended).await;
        match news {
            Ok(daemon) => ends.push(end(daemon)),
            Err((_, DaemonError::Ended | DaemonError::Moved { .. })) => {}
            Err((id, why)) if own.map(Hosted::id) == Some(id) => return why,
            Err((id, why)) => eprintln!("the daemon {id} has ended: {why}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::daemon::{Cx, Event};

    /// It panics at its second event, and what it wrote after the first cannot be read.
    #[derive(Default, Serialize, Deserialize)]
    struct Brittle {
        #[serde(skip_serializing)]
        events: u8,
    }

    impl Daemon for Brittle {
        fn handle(&mut self, cx: &mut Cx, _: Event) {
            self.events += 1;
            assert_eq!(self.events, 1, "as planned");
            cx.answer(&());
        }
    }

    #[test]
    fn a_program_that_cannot_listen_for_signals_says_so_and_does_not_begin() {
        let deaf = || Err::<std::future::Pending<()>, _>(io::Error::other("not allowed"));
        let daemon = |mesh: &Mesh| mesh.host::<Brittle>("brittle");
        let why =
            smol::block_on(Box::pin(run(Mesh::hosts::<Brittle>, daemon, deaf()))).unwrap_err().to_string();
        assert!(why.starts_with("cannot listen for signals: not allowed"), "{why}");
        assert_eq!(smol::block_on(program(Mesh::hosts::<Brittle>, daemon, deaf())), ExitCode::FAILURE);
    }

    #[test]
    fn a_program_hears_that_its_daemon_has_failed() {
        let test = async {
            let mesh = Mesh::builder().bind("127.0.0.1:0").start().await.unwrap();
            let host = mesh.hosts::<Brittle>().await.unwrap();
            let own = mesh.host::<Brittle>("brittle").serves().spawn().await.unwrap();
            mesh.call::<()>("brittle", &()).await.unwrap();
            own.tell(&()).await.unwrap();
            let why = rt::timeout(LEAVES, failure(&host, Some(&own))).await;
            assert!(matches!(why, Ok(DaemonError::State { .. })), "{why:?}");
        };
        smol::block_on(rt::enter(Arc::new(net_smol::Smol::new()), Box::pin(test)));
    }
}
