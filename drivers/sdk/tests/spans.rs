//! The spans of a node, its sessions, streams and calls, and its warnings, as a subscriber sees them.
#![cfg(feature = "tokio")]

mod common;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex};

use common::{fresh, opened, soon, until};
use net_sdk::call::{Trace, Tracer};
use net_sdk::{Mesh, Reliable, Result};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Span, Subscriber};

/// What was said, with the names of the spans around it, outermost first.
#[derive(Default)]
struct Heard {
    spans: HashMap<u64, (String, Option<u64>)>,
    entered: HashMap<std::thread::ThreadId, Vec<u64>>,
    said: Vec<(Level, String, Vec<String>)>,
}

impl Heard {
    fn around(&self, mut span: Option<u64>) -> Vec<String> {
        let mut names = Vec::new();
        while let Some((name, parent)) = span.and_then(|id| self.spans.get(&id)) {
            names.insert(0, name.clone());
            span = *parent;
        }
        names
    }

    fn current(&self) -> Option<u64> {
        self.entered.get(&std::thread::current().id())?.last().copied()
    }
}

#[derive(Clone, Default)]
struct Listener(Arc<Mutex<Heard>>);

/// The fields as text.
struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.0 += &format!("{}={value:?} ", field.name());
    }
}

impl Subscriber for Listener {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("net")
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut heard = self.0.lock().unwrap();
        let id = heard.spans.len() as u64 + 1;
        let parent = span
            .parent()
            .map(Id::into_u64)
            .or_else(|| span.is_contextual().then(|| heard.current()).flatten());
        let mut text = Text(String::new());
        span.record(&mut text);
        heard.spans.insert(id, (format!("{} {}", span.metadata().name(), text.0), parent));
        Id::from_u64(id)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        let mut text = Text(String::new());
        values.record(&mut text);
        if let Some((said, _)) = self.0.lock().unwrap().spans.get_mut(&span.into_u64()) {
            *said += &text.0;
        }
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut heard = self.0.lock().unwrap();
        let parent = event.parent().map(Id::into_u64);
        let parent = parent.or_else(|| event.is_contextual().then(|| heard.current()).flatten());
        let mut text = Text(String::new());
        event.record(&mut text);
        let around = heard.around(parent);
        heard.said.push((*event.metadata().level(), text.0, around));
    }

    fn enter(&self, span: &Id) {
        let mut heard = self.0.lock().unwrap();
        heard.entered.entry(std::thread::current().id()).or_default().push(span.into_u64());
    }

    fn exit(&self, _: &Id) {
        let mut heard = self.0.lock().unwrap();
        heard.entered.entry(std::thread::current().id()).or_default().pop();
    }
}

/// A process has one.
static LISTENER: LazyLock<Listener> = LazyLock::new(|| {
    let listener = Listener::default();
    tracing::subscriber::set_global_default(listener.clone()).unwrap();
    listener
});

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_happens_is_told_within_its_node_session_and_stream() -> Result<()> {
    let listener = &*LISTENER;
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let a = Mesh::builder().bind("127.0.0.1:0").join(&b.invite()).start().await?;
    let peer = soon("connect", a.connect(b.ticket())).await?;
    let (tx, rx) = opened(&b, &peer, Reliable).await?;
    soon("finish", tx.finish()).await?;
    soon("finish", rx.finish()).await?;
    soon("shutdown", a.shutdown()).await;
    soon("shutdown", b.shutdown()).await;

    let heard = listener.0.lock().unwrap();
    let short = |id: net_sdk::EntityId| id.to_string().chars().take(8).collect::<String>();
    let (here, there) = (short(b.id()), short(a.id()));
    // At b: spans of these kinds around a message of this level that holds this text.
    let told = |level: Level, text: &str, kinds: &[&str]| {
        heard.said.iter().any(|(l, said, around)| {
            *l == level
                && said.contains(text)
                && around.len() == kinds.len()
                && around.iter().zip(kinds).all(|(span, kind)| span.starts_with(kind))
                && around[0].contains(&here)
                && around.get(1).is_none_or(|session| session.contains(&there))
                && around.get(2).is_none_or(|stream| stream.contains("label=logs"))
        })
    };
    let (node, session, stream) = (["node "], ["node ", "session "], ["node ", "session ", "stream "]);
    assert!(told(Level::INFO, "connected", &session));
    assert!(told(Level::INFO, "disconnected", &session));
    assert!(told(Level::DEBUG, "opened", &stream));
    assert!(told(Level::DEBUG, "finished by the peer", &stream));
    assert!(told(Level::DEBUG, "closed", &stream));
    assert!(told(Level::TRACE, "received", &node), "a handshake has no session yet");
    assert!(told(Level::TRACE, "number=", &session));
    assert!(told(Level::TRACE, "sent", &session));
    Ok(())
}

/// What a span of a call says under a name.
fn said<'a>(span: &'a str, name: &str) -> Option<&'a str> {
    span.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_and_those_that_their_handlers_make_are_one_trace() -> Result<()> {
    let listener = &*LISTENER;
    let (a, b, peer) = common::pair().await?;
    let _inner = a.serve("inner", |_, (): ()| async { Err::<(), _>(net_sdk::Refused::new("no")) }).await?;
    let back = b.clone();
    let outer = move |_, (): ()| {
        let back = back.clone();
        async move { Ok(back.call::<()>("inner", &()).await.is_err()) }
    };
    let _outer = b.serve("outer", outer).await?;
    assert_eq!(soon("outer", peer.call::<bool>("outer", &()).into_future()).await, Ok(true));

    let heard = listener.0.lock().unwrap();
    let span = |kind: &str, service: &str| {
        let service = format!("service=\"{service}\"");
        let mut spans = heard.spans.values().map(|(span, _)| span);
        spans.find(|span| span.starts_with(kind) && span.contains(&service)).expect("a span").as_str()
    };
    let way = [("call ", "outer"), ("serve ", "outer"), ("call ", "inner"), ("serve ", "inner")];
    let way = way.map(|(kind, service)| span(kind, service));
    assert_eq!(said(way[0], "parent_id"), None, "it begins here");
    for pair in way.windows(2) {
        assert!(said(pair[0], "trace_id").is_some_and(|id| id.len() == 32), "{way:?}");
        assert_eq!(said(pair[0], "trace_id"), said(pair[1], "trace_id"), "{way:?}");
        assert_eq!(said(pair[0], "span_id"), said(pair[1], "parent_id"), "{way:?}");
    }
    let outcomes = way.map(|span| said(span, "outcome"));
    assert_eq!(outcomes, [Some("\"ok\""), Some("\"ok\""), Some("\"refused\""), Some("\"refused\"")]);
    let peers = [way[0], way[1]].map(|span| said(span, "peer").map(String::from));
    assert_eq!(peers, [b.id(), a.id()].map(|id| Some(format!("{id:?}"))));
    Ok(())
}

/// A tracer with ids of its own: each span is the next.
#[derive(Clone, Default)]
struct Own(Arc<Mutex<Vec<Trace>>>);

impl Tracer for Own {
    fn adopt(&self, span: &Span, parent: Trace) {
        assert_eq!(span.metadata().map(|about| about.name()), Some("serve"));
        self.0.lock().unwrap().push(parent);
    }

    fn place(&self, span: &Span) -> Option<Trace> {
        Trace::new([9; 16], span.id()?.into_u64().to_be_bytes(), 0)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_applications_own_tracer_joins_both_sides() -> Result<()> {
    LazyLock::force(&LISTENER);
    let own = Own::default();
    let b = Mesh::builder().bind("127.0.0.1:0").tracer(own.clone()).start().await?;
    let a = Mesh::builder().bind("127.0.0.1:0").join(&b.invite()).tracer(own.clone()).start().await?;
    let peer = soon("connect", a.connect(b.ticket())).await?;
    let tell = |caller: net_sdk::Caller, (): ()| async move { Ok(caller.trace().map(|t| t.to_string())) };
    let _on = b.serve("own", tell).await?;
    let inside = soon("own", peer.call::<Option<String>>("own", &()).into_future()).await.unwrap();
    let adopted = own.0.lock().unwrap().clone();
    assert_eq!((adopted.len(), adopted[0].trace_id(), adopted[0].flags()), (1, [9; 16], 0));
    let inside: Trace = inside.expect("a trace").parse().unwrap();
    assert_eq!(inside.trace_id(), [9; 16]);
    assert_ne!(inside.span_id(), adopted[0].span_id(), "the handler has a span of its own");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recovery_of_a_replicated_log_is_a_warning_that_says_who_asked() -> Result<()> {
    let (listener, dir) = (&*LISTENER, fresh("spans-recover"));
    let node = || Mesh::builder().bind("127.0.0.1:0");
    let stays = node().dir(dir.join("stays")).start().await?;
    let goes = node().dir(dir.join("goes")).join(&stays.invite()).start().await?;
    let operator = node().join(&stays.invite()).start().await?;
    let open = |mesh: &Mesh| soon("open", mesh.log("orders").voters([stays.id(), goes.id()]).open());
    let (log, _other) = tokio::try_join!(open(&stays), open(&goes))?;
    let warnings = || -> Vec<String> {
        let heard = listener.0.lock().unwrap();
        let all = heard
            .said
            .iter()
            .filter(|(level, said, _)| *level == Level::WARN && said.contains("from this copy alone"));
        all.map(|(_, said, _)| said.clone()).collect()
    };
    soon("a record", log.append("one")?).await?;
    soon("shutdown", goes.shutdown()).await;
    until("nobody leads", || log.status().leader.is_none()).await;

    let remote = soon("connect", operator.connect(stays.ticket())).await?.log("orders");
    let committed = log.status().committed;
    soon("recover", remote.recover()).await?;
    // Now it has a leader, and nothing is recovered.
    soon("recover", remote.recover()).await.expect_err("it has a leader");
    let told = warnings();
    assert_eq!(told.len(), 1, "{told:?}");
    assert_eq!(said(&told[0], "log"), Some("orders"));
    assert_eq!(said(&told[0], "by"), Some(&*operator.id().to_string()));
    assert_eq!(said(&told[0], "committed"), Some(&*committed.to_string()));

    // The program that has the copy asks for it itself.
    soon("close", log.close()).await;
    let _log = soon("recover", stays.log("orders").recover()).await?;
    let told = warnings();
    assert!(told.len() == 2 && said(&told[1], "log") == Some("orders"), "{told:?}");
    for mesh in [operator, stays] {
        soon("shutdown", mesh.shutdown()).await;
    }
    std::fs::remove_dir_all(&dir).unwrap();
    Ok(())
}
