//! `net ping`: round trips to a node.

use std::time::{Duration, Instant};

use net_sdk::{Error, Mesh, Mode, Peer, Reliable, Stream, Ticket};
use serde_json::json;

use crate::config::Config;
use crate::end::End;
use crate::failure::{Code, Failure, Result};
use crate::output::{Output, millis};
use crate::stats::place;
use crate::{args, visit};

/// The label of a stream whose messages come back.
pub const LABEL: &str = "net/echo/1";
/// How long to wait for an echo. Several losses in a row are recovered in less.
const WAIT: Duration = Duration::from_secs(5);
/// Why a stream ends whose label is not known.
const UNKNOWN: u16 = 4;

/// Sends every message back, until the stream ends.
pub async fn echo(stream: Stream) {
    if stream.mode() != Mode::Reliable {
        return;
    }
    while let Ok(Some(message)) = stream.recv().await {
        if stream.send(&message).await.is_err() {
            return;
        }
    }
    _ = stream.finish().await;
}

/// Answers `net ping` as long as the node runs; other streams are not for this program.
pub async fn answer(mesh: &Mesh) -> Result<()> {
    loop {
        let stream: Stream = mesh.accept_stream().await?;
        if stream.label() == LABEL {
            tokio::spawn(echo(stream));
        } else {
            stream.reset(UNKNOWN);
            stream.stop(UNKNOWN);
        }
    }
}

/// The command.
pub async fn run(args: args::Ping, config: &Config, output: Output) -> Result<()> {
    let (mesh, ticket) = visit::peer(args.to.as_deref(), &args.state, config, output).await?;
    let ended = measure(&mesh, ticket, &args, output).await;
    mesh.shutdown_within(visit::GOODBYE).await;
    ended
}

/// Asked to end, it sums up what it has measured; without any answer it has failed.
async fn measure(mesh: &Mesh, ticket: Ticket, args: &args::Ping, output: Output) -> Result<()> {
    let (begun, end) = (Instant::now(), End::new());
    let nothing = || Failure::new(Code::Unreachable, "ended before there was any answer");
    let peer = tokio::select! {
        peer = mesh.connect(&ticket) => peer?,
        () = end.asked() => return Err(nothing()),
    };
    let connect = begun.elapsed();
    let at = place(&peer.path());
    output.say(format!("connected to {:?} {at} in {}, {}", peer.id(), millis(connect), peer.cipher().name()));
    output.emit(&json!({
        "event": "connected", "id": peer.id().to_string(), "addr": peer.addr().map(|addr| addr.to_string()),
        "micros": connect.as_micros() as u64, "cipher": peer.cipher().name(),
    }));
    let stream = peer.open_stream(LABEL, Reliable).await?;
    let mut times = Vec::new();
    for seq in 0..args.count {
        if seq > 0 {
            tokio::select! {
                () = tokio::time::sleep(Duration::from_millis(args.interval)) => {}
                () = end.asked() => break,
            }
        }
        let begun = Instant::now();
        stream.send(&seq.to_le_bytes()).await?;
        let answer = tokio::select! {
            answer = tokio::time::timeout(WAIT, stream.recv()) => answer,
            () = end.asked() => break,
        };
        match answer {
            Ok(Ok(Some(_))) => times.push(begun.elapsed()),
            Ok(Ok(None) | Err(Error::Stopped(_) | Error::Reset(_))) => return no_echo(&peer, output).await,
            Ok(Err(error)) => return Err(error.into()),
            Err(_) if times.is_empty() => return no_echo(&peer, output).await,
            Err(_) => {
                return Err(Failure::new(Code::Unreachable, format_args!("no echo in {} s", WAIT.as_secs())));
            }
        }
        let time = times[times.len() - 1];
        let through = peer.stats().await?.through;
        let way = through.map(|relay| format!("  through {}", visit::shown(mesh, relay))).unwrap_or_default();
        output.say(format!("{seq:3}  {}{way}", millis(time)));
        output.emit(&json!({
            "event": "echo", "seq": seq, "micros": time.as_micros() as u64, "through": through.map(|relay| relay.to_string()),
        }));
    }
    if times.is_empty() {
        return Err(nothing());
    }
    let stats = peer.stats().await?;
    times.sort();
    let (least, most) = (times[0], times[times.len() - 1]);
    let mean = times.iter().sum::<Duration>() / times.len() as u32;
    output.say(format!(
        "{}, least {}, mean {}, most {}; {} of {} packets lost, datagrams up to {} B",
        if times.len() == 1 { "1 echo".into() } else { format!("{} echoes", times.len()) },
        millis(least),
        millis(mean),
        millis(most),
        stats.packets_lost,
        stats.packets_sent,
        stats.datagram_size
    ));
    output.emit(&json!({
        "event": "done", "echoes": times.len(), "min_us": least.as_micros() as u64,
        "mean_us": mean.as_micros() as u64, "max_us": most.as_micros() as u64,
        "transport_rtt_us": stats.rtt.as_micros() as u64, "packets_sent": stats.packets_sent,
        "packets_lost": stats.packets_lost, "datagram_size": stats.datagram_size,
    }));
    Ok(())
}

/// The node is there, but its program has no echo: what the transport measured must do.
async fn no_echo(peer: &Peer, output: Output) -> Result<()> {
    let stats = peer.stats().await?;
    output.say(format!("its program answers no echo; the transport's round trip is {}", millis(stats.rtt)));
    output.emit(&json!({"event": "done", "echoes": 0, "transport_rtt_us": stats.rtt.as_micros() as u64}));
    Ok(())
}
