//! What a step prints.

use serde_json::{Map, Value};

use crate::bench::latencies::{Calls, ms};

/// The result of a step, as text and as JSON.
#[derive(Default)]
pub(super) struct Report {
    pub(super) lines: Vec<String>,
    pub(super) fields: Map<String, Value>,
    pub(super) failure: Option<String>,
}

impl Report {
    /// Adds a line, and the fields of a JSON object with the same facts.
    pub(super) fn add(&mut self, line: String, object: Value) {
        self.lines.push(line);
        if let Value::Object(fields) = object {
            self.fields.extend(fields);
        }
    }
}

pub(super) fn percentiles(calls: &Calls) -> String {
    let [p50, p99, max] = [50.0, 99.0, 100.0].map(|percentile| ms(calls.latency_us(percentile)));
    format!("p50 {p50}, p99 {p99}, max {max} ms")
}
