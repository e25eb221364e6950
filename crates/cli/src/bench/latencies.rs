//! Latencies and failures of calls, in total and for each second.

use std::fmt::Write as _;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Value, json};

/// Measurements of one kind of request.
pub(super) struct Calls {
    latency_us: Histogram<u64>,
    pub(super) failed: u64,
    pub(super) first_failure: Option<String>,
}

/// The percentiles in the report.
pub(super) const PERCENTILES: [(&str, f64); 4] =
    [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99.9", 99.9)];

impl Default for Calls {
    /// For latencies from 1 µs to a minute, with three significant digits.
    fn default() -> Self {
        let latency_us = Histogram::new_with_bounds(1, 60_000_000, 3).expect("the bounds are in order");
        Self { latency_us, failed: 0, first_failure: None }
    }
}

impl Calls {
    pub(super) fn record(&mut self, latency: Duration) {
        self.latency_us.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
    }

    pub(super) fn fail(&mut self, error: String) {
        self.failed += 1;
        self.first_failure.get_or_insert(error);
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.latency_us.add(&other.latency_us).expect("all histograms have the same bounds");
        self.failed += other.failed;
        if self.first_failure.is_none() {
            self.first_failure.clone_from(&other.first_failure);
        }
    }

    pub(super) fn clear(&mut self) {
        self.latency_us.reset();
        (self.failed, self.first_failure) = (0, None);
    }

    /// The number of completed requests.
    pub(super) fn count(&self) -> u64 {
        self.latency_us.len()
    }

    /// The latency at a percentile, in microseconds.
    pub(super) fn latency_us(&self, percentile: f64) -> u64 {
        self.latency_us.value_at_percentile(percentile)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.latency_us.is_empty() && self.failed == 0
    }

    pub(super) fn json(&self, measured: Duration) -> Value {
        let mut object = json!({
            "count": self.latency_us.len(),
            "per_second": self.per_second(measured),
            "failed": self.failed,
            "max_us": self.latency_us.max(),
        });
        for (name, percentile) in PERCENTILES {
            object[format!("{}_us", name.replace('.', "_"))] = self.latency_us(percentile).into();
        }
        object
    }

    #[expect(clippy::cast_precision_loss, reason = "a count of requests, shown to a few digits")]
    pub(super) fn per_second(&self, measured: Duration) -> f64 {
        (self.latency_us.len() as f64 / measured.as_secs_f64() * 10.0).round() / 10.0
    }

    pub(super) fn row(&self, name: &str, measured: Duration) -> String {
        let mut row = format!("{name:<5}{:>12.0}", self.per_second(measured));
        let values = PERCENTILES.iter().map(|(_, percentile)| self.latency_us(*percentile));
        for value in values.chain([self.latency_us.max()]) {
            write!(row, "{:>10}", ms(value)).expect("writing to a string cannot fail");
        }
        write!(row, "{:>9}", self.failed).expect("writing to a string cannot fail");
        row
    }
}

/// Formats microseconds as milliseconds with two decimal places.
pub(super) fn ms(us: u64) -> String {
    let hundredths = us.saturating_add(5) / 10;
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}

/// Measurements of some clients since the last collection.
#[derive(Default)]
pub(super) struct Measurements {
    pub(super) puts: Calls,
    pub(super) gets: Calls,
}

impl Measurements {
    pub(super) fn add(&mut self, other: &Self) {
        self.puts.add(&other.puts);
        self.gets.add(&other.gets);
    }

    pub(super) fn clear(&mut self) {
        self.puts.clear();
        self.gets.clear();
    }
}

/// One second of the run. The last one may be shorter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Second {
    /// When it ended, counted from the start of the measurement.
    pub(super) ended: Duration,
    /// Completed requests per second.
    pub(super) per_second: f64,
    pub(super) p50_us: u64,
    pub(super) p99_us: u64,
    pub(super) max_us: u64,
}

impl Second {
    #[expect(clippy::cast_precision_loss, reason = "a count of requests")]
    pub(super) fn new(measurements: &Measurements, began: Duration, ended: Duration) -> Self {
        let mut calls = Calls::default();
        calls.add(&measurements.puts);
        calls.add(&measurements.gets);
        let took = ended.saturating_sub(began).as_secs_f64();
        Self {
            ended,
            per_second: if took > 0.0 { calls.count() as f64 / took } else { 0.0 },
            p50_us: calls.latency_us(50.0),
            p99_us: calls.latency_us(99.0),
            max_us: calls.latency_us(100.0),
        }
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "ended_s": self.ended.as_secs_f64(),
            "per_second": self.per_second,
            "p50_us": self.p50_us,
            "p99_us": self.p99_us,
            "max_us": self.max_us,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_second_has_the_rate_and_latency_of_its_requests() {
        let mut measurements = Measurements::default();
        (1..=100).for_each(|us| measurements.puts.record(Duration::from_micros(us)));
        (101..=200).for_each(|us| measurements.gets.record(Duration::from_micros(us)));
        let second = Second::new(&measurements, SECOND, SECOND * 3 / 2);
        let expected =
            Second { ended: SECOND * 3 / 2, per_second: 400.0, p50_us: 100, p99_us: 198, max_us: 200 };
        assert_eq!(second, expected);
        let nothing = Second::new(&Measurements::default(), SECOND, SECOND);
        assert_eq!((nothing.per_second, nothing.p50_us, nothing.max_us), (0.0, 0, 0));
    }
}
