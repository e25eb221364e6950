//! Whether what was measured grows.

use std::collections::BTreeMap;
use std::fmt;

use raftmap_raft::NodeId;
use serde::Serialize;

use super::meter::Latency;
use super::usage::Usage;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Measure {
    Memory,
    Disk,
    OpenFiles,
    Latency,
}

impl Measure {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Memory => "memory in MiB",
            Self::Disk => "disk space in MiB",
            Self::OpenFiles => "open files",
            Self::Latency => "99th percentile in ms",
        }
    }
}

/// One measure of one server or load.
pub(super) struct Series {
    pub(super) measure: Measure,
    pub(super) of: String,
    /// Minutes and values.
    pub(super) points: Vec<(f64, f64)>,
    /// Whether restarts distort it.
    is_reset: bool,
}

/// The medians of the second and the last third of a run.
#[derive(Debug, Serialize)]
pub struct Trend {
    measure: Measure,
    of: String,
    second_third: f64,
    last_third: f64,
}

impl Series {
    #[expect(clippy::cast_precision_loss, reason = "small numbers")]
    pub(super) fn all(usage: &[Usage], latencies: &[Latency], survivor: NodeId) -> Vec<Self> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        let mut add = |measure, of, is_reset, at: u64, value| {
            all.entry((measure, of, is_reset)).or_default().push((at as f64 / 60.0, value));
        };
        for &Usage { at, server, memory_mib, disk_mib, open_files, .. } in usage {
            for (measure, value) in
                [(Measure::Memory, memory_mib), (Measure::Disk, disk_mib), (Measure::OpenFiles, open_files)]
            {
                let is_reset = server != survivor.0 && measure != Measure::Disk;
                add(measure, format!("server {server}"), is_reset, at, value as f64);
            }
        }
        for latency in latencies {
            add(Measure::Latency, latency.load.to_owned(), false, latency.at, latency.p99_us as f64 / 1000.0);
        }
        all.into_iter()
            .map(|((measure, of, is_reset), points)| Self { measure, of, points, is_reset })
            .collect()
    }

    pub(super) fn trend(&self) -> Option<Trend> {
        let median = |third: usize| {
            let points = &self.points[self.points.len() * third / 3..self.points.len() * (third + 1) / 3];
            let mut values: Vec<f64> = points.iter().map(|(_, value)| *value).collect();
            values.sort_by(f64::total_cmp);
            values.get(values.len() / 2).copied().filter(|_| !self.is_reset)
        };
        Some(Trend {
            measure: self.measure,
            of: self.of.clone(),
            second_third: median(1)?,
            last_third: median(2)?,
        })
    }
}

impl Trend {
    /// Steady growth from nothing gives a factor of 1.67. Latencies also depend on the rest of the machine.
    pub(super) fn grows(&self) -> bool {
        self.last_third > self.second_third * if self.measure == Measure::Latency { 1.5 } else { 1.2 }
    }
}

impl fmt::Display for Trend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { measure, of, second_third, last_third } = self;
        write!(
            f,
            "{} of {of}: {second_third:.0} in the second third, {last_third:.0} in the last",
            measure.title()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grows(value: impl Fn(f64) -> f64) -> bool {
        let points = (0..90).map(f64::from).map(|minute| (minute, value(minute))).collect();
        Series { measure: Measure::Memory, of: String::new(), points, is_reset: false }
            .trend()
            .unwrap()
            .grows()
    }

    #[test]
    fn a_leak_grows_but_a_warm_up_a_sawtooth_and_a_spike_do_not() {
        assert!(grows(|minute| 100.0 + 2.0 * minute));
        assert!(!grows(|minute| 10.0 * minute.min(30.0)));
        assert!(!grows(|minute| 100.0 + 50.0 * (minute % 5.0)));
        assert!(!grows(|minute| if minute > 85.0 { 900.0 } else { 100.0 }));
    }
}
