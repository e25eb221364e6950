//! The report as text and as JSON.

use std::fmt::Write as _;
use std::time::Duration;

use serde_json::{Value, json};

use super::latencies::{Calls, Measurements, PERCENTILES, Second};
use super::load::Load;

/// What a measurement prints.
pub(super) struct Summary {
    pub(super) json: Value,
    pub(super) text: String,
    /// What went wrong, if anything.
    pub(super) failure: Option<String>,
}

pub(super) struct Report {
    load: Load,
    all: Measurements,
    /// The duration of the measurement.
    pub(super) measured: Duration,
    /// The run, second by second.
    pub(super) seconds: Vec<Second>,
}

impl Report {
    pub(super) fn new(load: Load) -> Self {
        Self { load, all: Measurements::default(), measured: Duration::ZERO, seconds: Vec::new() }
    }

    /// Adds new measurements. `measured` is the total time so far. `second` is their point in the time series, or
    /// `None` if the interval was too short.
    pub(super) fn add(&mut self, measurements: &Measurements, measured: Duration, second: Option<Second>) {
        self.all.add(measurements);
        self.measured = measured;
        self.seconds.extend(second);
    }

    pub(super) fn puts_per_second(&self) -> f64 {
        self.all.puts.per_second(self.measured)
    }

    /// The kinds of requests in the run.
    pub(super) fn kinds(&self) -> Vec<(&'static str, &Calls)> {
        let kinds = [("puts", &self.all.puts), ("gets", &self.all.gets)];
        kinds.into_iter().filter(|(_, calls)| !calls.is_empty()).collect()
    }

    pub(super) fn json(&self) -> Value {
        let load = &self.load;
        let calls = |calls: &Calls| if calls.is_empty() { Value::Null } else { calls.json(self.measured) };
        json!({
            "clients": load.clients,
            "connections": load.connections,
            "value_bytes": load.value_bytes,
            "keys": load.keys,
            "distribution": format!("{:?}", load.distribution).to_lowercase(),
            "gets_percent": load.mix.gets_percent,
            "rate": load.rate,
            "warm_up_seconds": load.warm_up.as_secs(),
            "seconds": self.measured.as_secs_f64().round(),
            "puts": calls(&self.all.puts),
            "gets": calls(&self.all.gets),
            "each_second": self.seconds.iter().map(Second::json).collect::<Vec<_>>(),
        })
    }

    /// A one-line description of the load.
    pub(super) fn title(&self) -> String {
        let load = &self.load;
        let rate = load.rate.map(|rate| format!(", {rate} requests per second")).unwrap_or_default();
        format!(
            "clients {}, connections {}, value bytes {}, keys {} ({:?}){rate}, measured for {} s after {} s of warm-up",
            load.clients,
            load.connections,
            load.value_bytes,
            load.keys,
            load.distribution,
            self.measured.as_secs_f64().round(),
            load.warm_up.as_secs(),
        )
    }

    pub(super) fn text(&self) -> String {
        let mut text = format!("{}\n     {:>12}", self.title(), "per second");
        for name in PERCENTILES.iter().map(|(name, _)| *name).chain(["max"]) {
            write!(text, "{:>10}", format!("{name} ms")).expect("writing to a string cannot fail");
        }
        text.push_str("   failed");
        for (name, calls) in self.kinds() {
            text.push('\n');
            text.push_str(&calls.row(name, self.measured));
        }
        text
    }

    /// The latency of puts at a percentile, in microseconds.
    #[expect(clippy::cast_precision_loss, reason = "less than a minute")]
    pub(super) fn put_us(&self, percentile: f64) -> f64 {
        self.all.puts.latency_us(percentile) as f64
    }

    /// What went wrong, if anything.
    pub(super) fn failure(&self) -> Option<String> {
        let Measurements { puts, gets } = &self.all;
        let failed = puts.failed + gets.failed;
        let first = puts.first_failure.as_ref().or(gets.first_failure.as_ref())?;
        Some(format!("{failed} requests failed; the first error: {first}"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::Distribution;
    use super::super::latencies::ms;
    use super::super::load::Mix;
    use super::*;

    fn report() -> Report {
        let second = Duration::from_secs(1);
        let mix = Mix { gets_percent: 50 };
        let load = Load {
            clients: 2,
            connections: 1,
            warm_up: second,
            measured: 2 * second,
            progress: false,
            value_bytes: 128,
            keys: 10,
            distribution: Distribution::Uniform,
            mix,
            pipeline: 1,
            rate: None,
        };
        let mut report = Report::new(load);
        for us in 1..=1000 {
            let mut measurements = Measurements::default();
            measurements.puts.record(Duration::from_micros(us));
            report.add(&measurements, Duration::from_millis(2 * us), None);
        }
        report
    }

    #[test]
    fn figures_of_all_clients_are_added_up() {
        let json = report().json();
        assert_eq!(json["puts"]["count"], 1000);
        assert_eq!(json["puts"]["per_second"], 500.0);
        assert_eq!(
            (json["puts"]["p50_us"].as_u64(), json["puts"]["p99_us"].as_u64()),
            (Some(500), Some(990))
        );
        let p99_9_us = json["puts"]["p99_9_us"].as_u64();
        assert!(p99_9_us.is_some_and(|us| (999..=1000).contains(&us)), "{p99_9_us:?}");
        assert_eq!(json["puts"]["max_us"].as_u64(), Some(1000));
        assert_eq!(json["gets"], Value::Null);
    }

    #[test]
    fn the_table_has_a_row_for_each_kind_of_request() {
        let text = report().text();
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines.len(), 3);
        let cells: Vec<_> = lines[2].split_whitespace().collect();
        assert_eq!(cells, ["puts", "500", "0.50", "0.90", "0.99", "1.00", "1.00", "0"]);
    }

    #[test]
    fn times_are_rounded_to_a_hundredth_of_a_millisecond() {
        assert_eq!([0, 4, 5, 994, 995, 12_345].map(ms), ["0.00", "0.00", "0.01", "0.99", "1.00", "12.35"]);
    }
}
