//! The latencies of a load.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

#[derive(Clone, Debug, Serialize)]
pub struct Latency {
    /// Seconds since the load began.
    pub at: u64,
    pub load: &'static str,
    pub count: u64,
    pub p99_us: u64,
}

#[derive(Clone)]
pub(super) struct Meter {
    load: &'static str,
    micros: Arc<Mutex<Histogram<u64>>>,
}

impl Meter {
    pub(super) fn new(load: &'static str) -> Self {
        let micros = Histogram::new_with_max(1 << 32, 2).expect("the bounds are valid");
        Self { load, micros: Arc::new(Mutex::new(micros)) }
    }

    pub(super) fn record(&self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.micros.lock().expect("no holder panics").saturating_record(micros);
    }

    /// What was recorded since the last call.
    pub(super) fn take(&self, at: u64) -> Latency {
        let mut micros = self.micros.lock().expect("no holder panics");
        let (count, p99_us) = (micros.len(), micros.value_at_quantile(0.99));
        micros.reset();
        Latency { at, load: self.load, count, p99_us }
    }
}
