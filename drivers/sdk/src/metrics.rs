//! Figures for the `metrics` facade (feature `metrics`): whatever recorder the application installed, such
//! as an exporter for Prometheus, gets them.
//!
//! Counters and gauges are the fields of [`NodeStats`], [`PeerStats`] and [`PathStats`] under their own
//! names, behind `net_node_` and `net_peer_`; times are in seconds. Calls are counted when they end, behind
//! `net_calls_`; replicated logs are behind `net_log_`. `docs/OBSERVABILITY.md` lists them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ::metrics::{Label, counter, gauge, histogram};
use net_proto::identity::EntityId;
use net_proto::node::{NodeStats, PathStats, PeerStats};
use net_proto::replica::Status;
use net_proto::time::Instant;
use net_shell::runtime::Runtime;

use crate::{Mesh, Result, rt};

impl Mesh {
    /// Publishes the node's figures and those of each peer and replicated log once, labelled with `node`, `peer` and `log`.
    /// Dropping the future publishes less.
    pub async fn publish_metrics(&self) -> Result<()> {
        let node = self.id().to_string();
        publish_node(&node, &self.stats().await?, self.ceiling().await?);
        for peer in self.peers() {
            // It may have gone meanwhile.
            let (Ok(stats), Ok(paths)) = (peer.stats().await, peer.paths().await) else { continue };
            publish_peer(&node, &peer.id().to_string(), &stats, paths.first());
        }
        let logs = self.inner.logs.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for log in logs.iter().filter(|log| !log.is_closed() || log.has_failed()) {
            publish_log(self.id(), &log.name(), &log.status());
        }
        Ok(())
    }

    /// The same every `interval` until the mesh ends; the task does not keep it alive. What was published
    /// last of a peer that is gone stays with the recorder, most of which forget what is idle if asked.
    pub fn publish_metrics_every(&self, interval: Duration) {
        let weak = Arc::downgrade(&self.inner);
        let publish = async move {
            loop {
                // The mesh ends while this task sleeps, too.
                let Some(inner) = weak.upgrade() else { return };
                if (Self { inner }).publish_metrics().await.is_err() {
                    return;
                }
                rt::sleep(interval).await;
            }
        };
        drop(rt::spawn_on(self.rt(), publish));
    }
}

/// Names of services that labels have; calls of others count as `other`.
const MAX_SERVICES: usize = 256;

/// What the calls of a node are counted under.
pub(crate) struct CallFigures {
    node: Arc<str>,
    services: Mutex<BTreeSet<Arc<str>>>,
    runtime: Arc<dyn Runtime>,
}

impl CallFigures {
    pub(crate) fn new(node: EntityId, runtime: Arc<dyn Runtime>) -> Self {
        Self { node: node.to_string().into(), services: Mutex::default(), runtime }
    }

    /// The label of a service: who calls may make up names without end.
    fn label(&self, service: &str) -> Arc<str> {
        let mut services = self.services.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = services.get(service) {
            return known.clone();
        }
        if services.len() >= MAX_SERVICES {
            return "other".into();
        }
        let label: Arc<str> = service.into();
        services.insert(label.clone());
        label
    }
}

/// One side of a call, from its begin on.
pub(crate) struct Measured {
    figures: Arc<CallFigures>,
    side: Side,
    service: Arc<str>,
    begun: Instant,
}

/// Whether this node made a call or handled it.
#[derive(Clone, Copy)]
pub(crate) enum Side {
    Made,
    Served,
}

impl Measured {
    pub(crate) fn new(figures: &Arc<CallFigures>, side: Side, service: &str) -> Self {
        let service = figures.label(service);
        Self { figures: figures.clone(), side, service, begun: figures.runtime.now() }
    }

    /// How it ended.
    pub(crate) fn ended(&self, outcome: &'static str) {
        let took = self.figures.runtime.now().since(self.begun).as_secs_f64();
        let mut labels =
            vec![Label::new("node", self.figures.node.clone()), Label::new("service", self.service.clone())];
        match self.side {
            Side::Made => histogram!("net_calls_made_seconds", labels.clone()).record(took),
            Side::Served => histogram!("net_calls_served_seconds", labels.clone()).record(took),
        }
        labels.push(Label::from_static_parts("outcome", outcome));
        match self.side {
            Side::Made => counter!("net_calls_made", labels).increment(1),
            Side::Served => counter!("net_calls_served", labels).increment(1),
        }
    }
}

/// Values of one thing, all with the same labels.
macro_rules! publish {
    (@ counter $name:literal, $labels:expr, $value:expr) => { counter!($name, $labels).absolute($value) };
    (@ gauge $name:literal, $labels:expr, $value:expr) => { gauge!($name, $labels).set($value) };
    ($labels:expr; $($kind:ident $name:literal = $value:expr;)*) => {
        $(publish!(@ $kind $name, $labels, $value);)*
    };
}

fn publish_node(node: &str, s: &NodeStats, ceiling: u64) {
    let labels = [("node", node.to_string())];
    publish! { &labels;
        gauge "net_node_peers" = s.peers as f64;
        gauge "net_node_ceiling_bytes" = ceiling as f64;
        counter "net_node_epochs" = s.epochs;
        counter "net_node_datagrams_sent" = s.datagrams_sent;
        counter "net_node_bytes_sent" = s.bytes_sent;
        counter "net_node_datagrams_received" = s.datagrams_received;
        counter "net_node_bytes_received" = s.bytes_received;
        counter "net_node_lost_messages" = s.lost.messages;
        counter "net_node_lost_bytes" = s.lost.bytes;
        counter "net_node_handshake_drops" = s.handshake.total();
        counter "net_node_relayed" = s.relayed;
        counter "net_node_relay_drops" = s.relay_drops;
    }
    let drops = [
        ("malformed", s.drops.malformed),
        ("unknown_index", s.drops.unknown_index),
        ("replayed", s.drops.replayed),
        ("forged", s.drops.forged),
        ("unfitting", s.drops.unfitting),
        ("path", s.drops.path),
    ];
    for (reason, count) in drops {
        counter!("net_node_drops", "node" => node.to_string(), "reason" => reason).absolute(count);
    }
}

fn publish_log(node: EntityId, log: &str, s: &Status) {
    let labels = [("node", node.to_string()), ("log", log.to_string())];
    publish! { &labels;
        gauge "net_log_term" = s.term as f64;
        gauge "net_log_committed" = s.committed as f64;
        gauge "net_log_has_leader" = f64::from(s.leader.is_some());
        gauge "net_log_is_leader" = f64::from(s.leader == Some(node));
        gauge "net_log_is_full" = f64::from(s.is_full);
        gauge "net_log_is_stalled" = f64::from(s.stall().is_some());
        gauge "net_log_voters" = s.voters().count() as f64;
        gauge "net_log_voters_heard" = s.votes_heard() as f64;
        counter "net_log_leader_changes" = s.leader_changes;
    }
    for member in &s.members {
        let labels =
            [("node", node.to_string()), ("log", log.to_string()), ("member", member.node.to_string())];
        // What this node knew when it led must not stay.
        publish! { &labels;
            gauge "net_log_lag_records" = member.lag.map_or(f64::NAN, |lag| lag as f64);
            gauge "net_log_lag_seconds" = member.lag_time.map_or(f64::NAN, |time| time.as_secs_f64());
        }
    }
}

fn publish_peer(node: &str, peer: &str, s: &PeerStats, path: Option<&PathStats>) {
    let labels = [("node", node.to_string()), ("peer", peer.to_string())];
    publish! { &labels;
        gauge "net_peer_rtt_seconds" = s.rtt.as_secs_f64();
        gauge "net_peer_rtt_min_seconds" = s.rtt_min.as_secs_f64();
        gauge "net_peer_idle_seconds" = s.idle.as_secs_f64();
        gauge "net_peer_window_bytes" = s.window as f64;
        gauge "net_peer_in_flight_bytes" = s.in_flight as f64;
        gauge "net_peer_datagram_size_bytes" = f64::from(s.datagram_size);
        gauge "net_peer_streams" = s.streams as f64;
        counter "net_peer_packets_sent" = s.packets_sent;
        counter "net_peer_bytes_sent" = s.bytes_sent;
        counter "net_peer_packets_received" = s.packets_received;
        counter "net_peer_bytes_received" = s.bytes_received;
        counter "net_peer_packets_lost" = s.packets_lost;
        counter "net_peer_spurious_losses" = s.spurious_losses;
        counter "net_peer_retransmitted_bytes" = s.retransmitted;
        counter "net_peer_probes" = s.probes;
        counter "net_peer_ecn_marks" = s.ecn_marks;
        counter "net_peer_epochs" = s.epochs;
    }
    if let Some(path) = path {
        gauge!("net_peer_pacing_bytes_per_second", &labels).set(path.pacing_rate as f64);
    }
}
