//! The warnings and errors that nodes and applications log through `tracing`. After [`listen`] checkers see them as [`Seen::Logged`], and the timeline has them.
//!
//! ```
//! let lines = net_sim::journal::during(|| tracing::warn!(left = 3, "the disk is nearly full"));
//! assert_eq!(lines, ["the disk is nearly full left=3"]);
//! ```

use std::cell::RefCell;
use std::fmt::{Debug, Write};
use std::sync::OnceLock;

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::seen::Seen;
use crate::stage;

thread_local! {
    static KEPT: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Makes the simulator the global subscriber of `tracing`, for all worlds of this program. False if there is another one: then worlds see nothing of what is logged.
pub fn listen() -> bool {
    static LISTENS: OnceLock<bool> = OnceLock::new();
    *LISTENS.get_or_init(|| {
        let listens = tracing::subscriber::set_global_default(Listener).is_ok();
        // Another thread may have come to a line just now.
        tracing::callsite::rebuild_interest_cache();
        listens
    })
}

/// What is logged on this thread during some work, as by a world that runs in it: each message with its fields behind it.
///
/// # Panics
///
/// If it cannot [`listen`].
pub fn during(work: impl FnOnce()) -> Vec<String> {
    assert!(
        listen(),
        "`tracing` has another global subscriber, so the simulator sees nothing that is logged"
    );
    let outer = KEPT.replace(Some(Vec::new()));
    work();
    let lines = KEPT.replace(outer).unwrap_or_default();
    KEPT.with_borrow_mut(|outer| outer.iter_mut().for_each(|outer| outer.extend_from_slice(&lines)));
    lines
}

struct Listener;

impl Subscriber for Listener {
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn enabled(&self, line: &Metadata<'_>) -> bool {
        line.is_event() && *line.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let (mut message, mut fields) = (String::new(), String::new());
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => _ = write!(message, "{value:?}"),
            name => _ = write!(fields, " {name}={value:?}"),
        });
        // A thread that ends may still drop something which logs.
        _ = KEPT.try_with(|kept| kept.borrow_mut().as_mut().map(|it| it.push(format!("{message}{fields}"))));
        if let Some(node) = stage::running() {
            let is_error = *event.metadata().level() == Level::ERROR;
            stage::show(&Seen::Logged { node, is_error, message: &message, fields: fields.trim_start() });
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
