//! What the feature `metrics` publishes.
#![cfg(all(feature = "metrics", feature = "tokio"))]

mod common;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use ::metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit,
};
use common::{opened, pair, soon};
use net_sdk::{Reliable, Result};

/// Values by name and labels.
#[derive(Clone, Default)]
struct Values(Arc<Mutex<BTreeMap<String, f64>>>);

struct One(Values, String);

impl One {
    fn put(&self, value: f64) {
        self.0.0.lock().unwrap().insert(self.1.clone(), value);
    }
}

impl CounterFn for One {
    fn increment(&self, by: u64) {
        *self.0.0.lock().unwrap().entry(self.1.clone()).or_default() += by as f64;
    }

    fn absolute(&self, value: u64) {
        self.put(value as f64);
    }
}

impl GaugeFn for One {
    fn increment(&self, _: f64) {}

    fn decrement(&self, _: f64) {}

    fn set(&self, value: f64) {
        self.put(value);
    }
}

impl HistogramFn for One {
    fn record(&self, value: f64) {
        self.put(value);
    }
}

impl Values {
    fn one(&self, key: &Key) -> Arc<One> {
        let labels: Vec<_> = key.labels().map(|l| format!("{}={}", l.key(), l.value())).collect();
        Arc::new(One(self.clone(), format!("{} {}", key.name(), labels.join(" "))))
    }
}

impl Recorder for Values {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.one(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.one(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.one(key))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn figures_of_node_and_peer_reach_the_recorder() -> Result<()> {
    let values = Values::default();
    ::metrics::set_global_recorder(values.clone()).unwrap();
    let (a, b, peer) = pair().await?;
    let (tx, _rx) = opened(&b, &peer, Reliable).await?;
    soon("flush", tx.flush()).await?;
    // Acknowledgements and probes go out meanwhile.
    let before = peer.stats().await?;
    a.publish_metrics().await?;
    let after = peer.stats().await?;

    let value = |name: &str, labels: &str| {
        let seen = values.0.lock().unwrap();
        *seen.get(&format!("{name} {labels}")).unwrap_or_else(|| panic!("{name} {labels} in {seen:?}"))
    };
    let (node, of_peer) = (format!("node={}", a.id()), format!("node={} peer={}", a.id(), b.id()));
    assert_eq!(value("net_node_peers", &node), 1.0);
    assert_eq!(value("net_node_drops", &format!("{node} reason=forged")), 0.0);
    let (sent, between) =
        (value("net_peer_packets_sent", &of_peer) as u64, before.packets_sent..=after.packets_sent);
    assert!(sent > 0 && between.contains(&sent), "{sent} is not in {between:?}");
    assert_eq!(value("net_peer_streams", &of_peer), 1.0);
    assert!(value("net_peer_rtt_seconds", &of_peer) > 0.0);

    // Calls are counted when they end, on both sides.
    let half = |_, n: u32| async move {
        if n.is_multiple_of(2) { Ok(n / 2) } else { Err(net_sdk::Refused::new("odd")) }
    };
    let _on = b.serve("half", half).await?;
    for n in 0..5 {
        assert_eq!(soon("half", peer.call::<u32>("half", &n).into_future()).await.is_ok(), n % 2 == 0);
    }
    for (name, at) in [("net_calls_made", a.id()), ("net_calls_served", b.id())] {
        let of = format!("node={at} service=half");
        assert_eq!(value(name, &format!("{of} outcome=ok")), 3.0);
        assert_eq!(value(name, &format!("{of} outcome=refused")), 2.0);
        assert!(value(&format!("{name}_seconds"), &of) < 60.0);
    }
    // Names that somebody makes up do not fill the recorder.
    for n in 0..300 {
        soon("nothing", peer.call::<()>(&format!("made up {n}"), &()).into_future()).await.unwrap_err();
    }
    let of = format!("node={} service=other outcome=not_found", a.id());
    assert_eq!(value("net_calls_made", &of), 300.0 - 255.0);

    // A replicated log.
    let c = net_sdk::Mesh::builder().bind("127.0.0.1:0").dir(common::fresh("metrics-log")).start().await?;
    let log = soon("open", c.log("orders").replicas(1).open()).await?;
    let position = soon("a receipt", log.append("one")?).await?;
    c.publish_metrics().await?;
    let of = format!("node={} log=orders", c.id());
    assert_eq!((value("net_log_is_leader", &of), value("net_log_committed", &of)), (1.0, position as f64));
    assert_eq!(value("net_log_lag_seconds", &format!("{of} member={}", c.id())), 0.0);
    assert_eq!(value("net_log_is_stalled", &of), 0.0);
    soon("shutdown", c.shutdown()).await;

    // By itself, until the mesh ends.
    b.publish_metrics_every(std::time::Duration::from_millis(1));
    let theirs = format!("node={}", b.id());
    while !values.0.lock().unwrap().contains_key(&format!("net_node_peers {theirs}")) {
        net_sdk::rt::sleep(std::time::Duration::from_millis(1)).await;
    }
    soon("shutdown", a.shutdown()).await;
    soon("shutdown", b.shutdown()).await;
    Ok(())
}
