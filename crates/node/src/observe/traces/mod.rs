//! Traces: spans of the work that each server does for a request, for a collector that supports OTLP.
//!
//! A request is traced if its caller asks for it, or else by random sampling. The server that receives it records the
//! root span. The trace context is part of the command in the log, so that every server can add spans for the entry.
//!
//! | span | recorded by | starts when | ends when |
//! |---|---|---|---|
//! | name of the call, such as `Put` | the server that received the request | the request is read | its response is ready |
//! | `queue` | the leader, if it received the request itself; any server, if the request fails there | the request reaches the replica | its entry is passed to the log |
//! | `wait` | as `queue`, for a transaction that waits for its conditions | the request reaches the replica | its entry is passed to the log |
//! | `forward` | a follower that received the request | the request reaches the replica | the leader's response arrives |
//! | `confirm read` | the server that received the request | the read reaches the replica | the state may be read |
//! | `write log` | each server | the entry is passed to the log | it is on disk |
//! | `replicate` | the leader | the entry is passed to the log | a majority has it on disk |
//! | `apply` | each server | the server learns that the entry is committed | it is applied, after all previous ones |
//!
//! Requests never wait for the collector. Spans are queued; if the queue is full, they are dropped and counted.
//!
//! Digests and retries ignore the trace context. Snapshots produce no spans, nor do entries that are applied again
//! after a restart.
//!
//! `opentelemetry-otlp` is not used: it reports success for spans that a collector has rejected, and sends the headers
//! that the process's environment names, which may be meant for another collector.
//!
//! The root span has the attribute `raftmap.request_id`, and the error if the request has failed. The spans of a log entry
//! have `raftmap.index` and `raftmap.term`. `service.instance.id` contains the IDs of the cluster and the server. A traced
//! write takes 24 more bytes in the log.

mod exporter;
mod otlp;
mod parent;
mod response;

use std::num::{NonZeroU64, NonZeroU128};
use std::sync::Arc;
use std::time::SystemTime;

use metrics::{Counter, counter};
use raftmap_state::TraceContext;
use tokio::sync::mpsc;

pub use exporter::{Collector, CollectorError, Exporter};
pub use parent::{Parent, parent_of};

/// Maximum number of queued spans.
const SPANS_MAX: usize = 8192;

/// Records spans. A disabled one ([`Tracer::off`]) traces nothing and costs nothing.
#[derive(Clone, Debug, Default)]
pub struct Tracer(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    /// The fraction of requests that are traced although their callers did not ask for it.
    ratio: f64,
    spans: mpsc::Sender<Span>,
    dropped: Counter,
}

/// The work of one server for a request.
#[derive(Clone, Debug, PartialEq)]
pub struct Span {
    /// The trace ID and the span ID.
    pub context: TraceContext,
    /// The parent span.
    pub parent: Option<NonZeroU64>,
    /// The name of the operation, which does not depend on the request.
    pub name: &'static str,
    /// The start time.
    pub began: SystemTime,
    /// The end time.
    pub ended: SystemTime,
    /// Further attributes.
    pub attributes: Vec<(&'static str, Attribute)>,
    /// The error, if it failed.
    pub failure: Option<String>,
    /// Whether this is the server's root span for a remote request.
    pub of_a_server: bool,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attribute {
    /// A text.
    Text(String),
    /// A number.
    Number(u64),
}

/// The root span of a traced request, until it ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Followed {
    /// The trace context to pass on with the request.
    pub context: TraceContext,
    parent: Option<NonZeroU64>,
    began: SystemTime,
}

impl Tracer {
    /// A disabled tracer.
    pub fn off() -> Self {
        Self::default()
    }

    /// Traces requests whose callers ask for it, and a random fraction `ratio` of the others, from 0 (none) to 1 (all).
    /// The returned receiver provides the spans for an [`Exporter`].
    pub fn new(ratio: f64) -> (Self, mpsc::Receiver<Span>) {
        let (spans, receiver) = mpsc::channel(SPANS_MAX);
        let shared = Shared { ratio, spans, dropped: counter!("raftmap_spans_dropped_total") };
        (Self(Some(Arc::new(shared))), receiver)
    }

    /// Whether tracing is enabled.
    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Decides whether to trace a request, and starts its root span. `parent` returns the caller's trace context, if
    /// any.
    pub fn follow(&self, parent: impl FnOnce() -> Option<Parent>) -> Option<Followed> {
        let shared = self.0.as_ref()?;
        let parent = parent();
        let wanted = parent.as_ref().is_some_and(|parent| parent.sampled) || fastrand::f64() < shared.ratio;
        wanted.then(|| {
            let caller = parent.map(|parent| parent.context);
            let trace_id = caller.as_ref().map_or_else(random_trace_id, TraceContext::trace_id);
            Followed {
                context: TraceContext::new(trace_id, random_span_id()),
                parent: caller.map(|caller| caller.span_id()),
                began: SystemTime::now(),
            }
        })
    }

    /// Records a finished span.
    pub fn record(&self, span: Span) {
        let Some(shared) = &self.0 else { return };
        if shared.spans.try_send(span).is_err() {
            shared.dropped.increment(1);
        }
    }
}

impl Followed {
    /// Ends the span now and returns it.
    pub fn end(&self, name: &'static str) -> Span {
        let Self { context, parent, began } = self;
        Span {
            parent: *parent,
            context: context.clone(),
            of_a_server: true,
            ..Span::within(context, name, *began)
        }
    }
}

impl Span {
    /// A child span of `parent` that started at `began` and ends now.
    pub(crate) fn within(parent: &TraceContext, name: &'static str, began: SystemTime) -> Self {
        Self {
            context: TraceContext::new(parent.trace_id(), random_span_id()),
            parent: Some(parent.span_id()),
            name,
            began,
            ended: SystemTime::now(),
            attributes: Vec::new(),
            failure: None,
            of_a_server: false,
        }
    }

    /// Adds an attribute to the span.
    #[must_use]
    pub(crate) fn with(mut self, name: &'static str, value: Attribute) -> Self {
        self.attributes.push((name, value));
        self
    }
}

fn random_trace_id() -> NonZeroU128 {
    NonZeroU128::new(fastrand::u128(1..)).unwrap_or(NonZeroU128::MIN)
}

fn random_span_id() -> NonZeroU64 {
    NonZeroU64::new(fastrand::u64(1..)).unwrap_or(NonZeroU64::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parent(sampled: bool) -> Parent {
        let context = TraceContext::new(NonZeroU128::MIN, NonZeroU64::MIN);
        Parent { context, sampled }
    }

    #[test]
    fn a_disabled_tracer_does_not_request_the_parent() {
        assert_eq!(Tracer::off().follow(|| unreachable!("tracing is off")), None);
    }

    #[test]
    fn requested_traces_and_a_fraction_of_the_others_are_recorded() {
        let none = Tracer::new(0.0).0;
        assert_eq!(none.follow(|| None), None);
        assert_eq!(none.follow(|| Some(parent(false))), None);
        let followed = none.follow(|| Some(parent(true))).expect("its caller wants it");
        assert_eq!(followed.context.trace_id(), NonZeroU128::MIN, "it is the caller's trace");
        let span = followed.end("Put");
        assert_eq!(span.parent, Some(NonZeroU64::MIN), "it is a child of the caller's span");
        assert_eq!(span.context, followed.context);
        let all = Tracer::new(1.0).0;
        assert!(all.follow(|| None).is_some() && all.follow(|| Some(parent(false))).is_some());
        let some = Tracer::new(0.5).0;
        let followed = (0..1000).filter(|_| some.follow(|| None).is_some()).count();
        assert!((300..700).contains(&followed), "{followed} of 1000");
    }

    #[test]
    fn spans_are_dropped_without_waiting_when_the_queue_is_full() {
        let (tracer, mut spans) = Tracer::new(1.0);
        let followed = tracer.follow(|| None).expect("all are traced");
        for _ in 0..=SPANS_MAX {
            tracer.record(followed.end("Put"));
        }
        let mut taken = 0;
        while spans.try_recv().is_ok() {
            taken += 1;
        }
        assert_eq!(taken, SPANS_MAX);
    }
}
