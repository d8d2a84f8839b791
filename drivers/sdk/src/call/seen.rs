//! What a call shows of itself, on either side: a span in a trace, and figures.

use net_proto::identity::EntityId;
use net_proto::rpc::{Failure, Status};
use tracing::Span;
use tracing::field::Empty;

use super::{Call, CallError, Cause, inherit};
use crate::trace::{Trace, Watch};

/// Spans of calls have this target.
const TARGET: &str = "net::call";

/// One side of a call, from its begin to its end.
pub(super) struct Seen {
    pub(super) span: Span,
    /// Where this side stands in a trace, which is what it hands on. Without a listener it is what was handed to it.
    pub(super) trace: Option<Trace>,
    over: bool,
    #[cfg(feature = "metrics")]
    measured: crate::metrics::Measured,
}

impl Seen {
    /// A call that this node makes: in the trace that it was given, or below what this code handles.
    pub(super) fn asks(watch: &Watch, service: &str, given: Option<Trace>) -> Self {
        let span = tracing::info_span!(
            target: TARGET, "call", otel.kind = "client", service, peer = Empty,
            trace_id = Empty, span_id = Empty, parent_id = Empty, outcome = Empty,
        );
        let above = inherit::outer().and_then(|outer| outer.trace);
        Self {
            trace: watch.place(&span, given, above),
            span,
            over: false,
            #[cfg(feature = "metrics")]
            measured: crate::metrics::Measured::new(&watch.figures, crate::metrics::Side::Made, service),
        }
    }

    /// A call that this node handles.
    pub(super) fn serves(watch: &Watch, service: &str, from: EntityId, given: Option<Trace>) -> Self {
        let span = tracing::info_span!(
            target: TARGET, parent: None, "serve", otel.kind = "server", service, peer = ?from,
            trace_id = Empty, span_id = Empty, parent_id = Empty, outcome = Empty,
        );
        Self {
            trace: watch.place(&span, given, None),
            span,
            over: false,
            #[cfg(feature = "metrics")]
            measured: crate::metrics::Measured::new(&watch.figures, crate::metrics::Side::Served, service),
        }
    }

    /// It is over; only the first outcome counts.
    pub(super) fn ended(&mut self, outcome: &'static str) {
        if !std::mem::replace(&mut self.over, true) {
            self.span.record("outcome", outcome);
            #[cfg(feature = "metrics")]
            self.measured.ended(outcome);
        }
    }
}

impl Drop for Seen {
    fn drop(&mut self) {
        self.ended("cancelled");
    }
}

impl<A> Call<A> {
    /// Makes it, and shows that.
    pub(super) async fn watched(mut self) -> Result<A, CallError> {
        let mut seen = Seen::asks(&self.mesh.inner.watch, &self.service, self.trace);
        self.trace = seen.trace;
        let outcome = self.make(&seen.span).await;
        seen.ended(outcome.as_ref().map_or_else(|error| error.cause().name(), |_| "ok"));
        outcome
    }
}

impl Cause {
    /// One word for logs and figures: `not_found`, `busy`, `not_allowed`, `bad_request`, `refused`, `failed`, `timed_out`,
    /// `gone`, `not_sent`, `bad_answer`, `moved`.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::NoServer | Self::NotFound => "not_found",
            Self::Busy(_) => "busy",
            Self::Moved => "moved",
            Self::NotAllowed | Self::NoGrant(..) => "not_allowed",
            Self::BadRequest(_) => "bad_request",
            Self::Refused(..) => "refused",
            Self::Server(_) => "failed",
            Self::Failed(Failure::TimedOut(_)) => "timed_out",
            Self::Request(_) => "not_sent",
            Self::Failed(Failure::TooLarge { .. } | Failure::Full | Failure::Limit) => "not_sent",
            Self::Failed(_) | Self::Items(_) | Self::NoHost | Self::Shutdown => "gone",
            Self::Answer(_) => "bad_answer",
        }
    }
}

/// The same of an answer that a handler gave.
pub(super) const fn outcome(status: Status) -> &'static str {
    match status {
        Status::OK => "ok",
        Status::UNAUTHORIZED => "not_allowed",
        Status::MOVED => "moved",
        Status::TIMEOUT => "timed_out",
        Status::CANCELLED => "cancelled",
        Status::BAD_REQUEST => "bad_request",
        Status(status) if status > Status::BAD_REQUEST.0 => "refused",
        _ => "failed",
    }
}
