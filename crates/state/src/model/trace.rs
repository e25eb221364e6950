//! The trace that a command belongs to.

use std::num::{NonZeroU64, NonZeroU128};

/// The trace and the parent span of a command (W3C Trace Context, "trace-id" and "parent-id"). It travels with the
/// command, so that each server can report its part of the work. It never influences what the command does.
///
/// It is boxed, since every command has a field for it, but few commands use it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TraceContext(Box<(NonZeroU128, NonZeroU64)>);

impl TraceContext {
    /// Creates a context from the IDs of trace and span.
    pub fn new(trace_id: NonZeroU128, span_id: NonZeroU64) -> Self {
        Self(Box::new((trace_id, span_id)))
    }

    /// The ID of the trace.
    pub fn trace_id(&self) -> NonZeroU128 {
        self.0.0
    }

    /// The ID of the parent span.
    pub fn span_id(&self) -> NonZeroU64 {
        self.0.1
    }
}
