//! Collects the measurements of all clients every second, for the progress line, the plot and the report.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::sleep_until;

use super::latencies::{Measurements, Second, ms};
use super::load::Load;
use super::report::Report;

/// How many histograms the clients share. One histogram per client would fill most of the CPU caches.
const SHARES: usize = 4;

const SECOND: Duration = Duration::from_secs(1);

/// A last interval shorter than this is not shown, because its rate would be inaccurate.
const SHORTEST: Duration = Duration::from_millis(100);

/// Collects the measurements of all clients.
pub(super) struct Recorder {
    /// The latencies and failures since the last collection. Several clients record into each share.
    shares: Vec<Arc<Mutex<Measurements>>>,
    begin: Instant,
    report: Report,
    progress: ProgressBar,
}

impl Recorder {
    /// Creates a recorder. The measurement starts after the warm-up time.
    pub(super) fn new(load: Load) -> Self {
        let progress = progress_line(load);
        progress.set_message("warming up");
        Self {
            shares: std::iter::repeat_with(Arc::default).take(SHARES).collect(),
            begin: Instant::now() + load.warm_up,
            report: Report::new(load),
            progress,
        }
    }

    /// When the measurement starts. Earlier requests do not count.
    pub(super) fn begin(&self) -> Instant {
        self.begin
    }

    /// Where client `n` stores its measurements.
    pub(super) fn share(&self, n: usize) -> Arc<Mutex<Measurements>> {
        Arc::clone(&self.shares[n % SHARES])
    }

    /// Collects the measurements at the end of each second.
    pub(super) async fn every_second(&mut self) -> Infallible {
        let mut end = self.begin;
        loop {
            end += SECOND;
            sleep_until(end.into()).await;
            let second = self.gather();
            self.progress.set_message(format!(
                "{:>4.0} s  {:>9.0} requests/s  p50 {} ms  p99 {} ms  longest {} ms",
                second.ended.as_secs_f64(),
                second.per_second,
                ms(second.p50_us),
                ms(second.p99_us),
                ms(second.max_us),
            ));
        }
    }

    fn gather(&mut self) -> Second {
        let (began, ended) = (self.report.measured, self.begin.elapsed());
        let mut all = Measurements::default();
        for share in &self.shares {
            let mut measurements = share.lock().unwrap_or_else(PoisonError::into_inner);
            all.add(&measurements);
            measurements.clear();
        }
        let second = Second::new(&all, began, ended);
        self.report.add(&all, ended, (ended.saturating_sub(began) >= SHORTEST).then_some(second));
        second
    }

    /// Ends the measurement.
    pub(super) fn finish(mut self) -> Report {
        let _rest = self.gather();
        self.progress.finish_and_clear();
        self.report
    }
}

pub(super) fn progress_line(load: Load) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg}").expect("the template is well-formed");
    if load.progress { ProgressBar::new_spinner().with_style(style) } else { ProgressBar::hidden() }
}
