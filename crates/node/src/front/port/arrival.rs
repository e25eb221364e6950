//! The deadline and trace of a request.

use std::time::Instant;

use raftmap_state::TraceContext;

use super::client_text::loggable;
use crate::api::Failure;
use crate::observe::traces::{Attribute, Followed, Span, Tracer, parent_of};

/// The deadline of a request, and its trace if the caller wants one.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) deadline: Instant,
    /// When the request arrived.
    pub(crate) since: Instant,
    /// Boxed, since few requests are traced.
    root_span: Option<Box<Followed>>,
}

impl Arrival {
    /// Starts a trace if the caller asks for one, by the header `traceparent` or by a request ID in the same format.
    pub(crate) fn new<'a>(
        tracer: &Tracer,
        deadline: Instant,
        traceparent: impl FnOnce() -> Option<&'a str>,
        request_id: &str,
    ) -> Self {
        let parent = || traceparent().and_then(parent_of).or_else(|| parent_of(request_id));
        Self { deadline, since: Instant::now(), root_span: tracer.follow(parent).map(Box::new) }
    }

    /// The context to pass on with the request, if it is traced.
    pub(crate) fn trace(&self) -> Option<TraceContext> {
        self.root_span.as_ref().map(|root_span| root_span.context.clone())
    }

    /// Ends the root span of the request, since the response is ready.
    pub(crate) fn answered(
        &self,
        tracer: &Tracer,
        call: &'static str,
        request_id: &str,
        failure: Option<&Failure>,
    ) {
        if let Some(root_span) = &self.root_span {
            let reason = failure.map(|failure| format!("{}: {}", failure.code.name(), failure.reason));
            tracer.record(Span { failure: reason, ..Self::with_request_id(root_span.end(call), request_id) });
        }
    }

    /// Ends the root span because the caller stopped waiting. The result of the request is not known here.
    pub(crate) fn cancelled(&self, tracer: &Tracer, call: &'static str, request_id: &str) {
        if let Some(root_span) = &self.root_span {
            let reason = Some("its caller gave up".to_owned());
            tracer.record(Span { failure: reason, ..Self::with_request_id(root_span.end(call), request_id) });
        }
    }

    fn with_request_id(span: Span, request_id: &str) -> Span {
        match loggable(request_id) {
            "" => span,
            id => span.with("raftmap.request_id", Attribute::Text(id.to_owned())),
        }
    }
}
