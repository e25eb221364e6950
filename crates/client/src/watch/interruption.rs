//! The time during which no server serves a watch.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Error;
use crate::retry::{Failed, History, Next};

/// Reports an interruption to the program.
pub(super) type OnInterruption = Arc<dyn Fn(&Error) + Send + Sync>;

/// The failed attempts since a watch last received a message.
pub(super) struct Interruption {
    history: History,
    began: Option<Instant>,
    is_reported: bool,
    /// Shorter interruptions are not reported: they are normal when a server restarts.
    reported_after: Duration,
    report: OnInterruption,
    /// Whether refusals that a watch would wait out end it. A mirror must learn of them.
    ends_if_refused: bool,
}

impl Interruption {
    /// Reports interruptions through `report`, or else in the log.
    pub(super) fn new(
        reported_after: Duration,
        report: Option<OnInterruption>,
        ends_if_refused: bool,
    ) -> Self {
        let log = |error: &Error| tracing::warn!("a watch is interrupted, and will resume: {error}");
        let report = report.unwrap_or_else(|| Arc::new(log));
        Self {
            history: History::default(),
            began: None,
            is_reported: false,
            reported_after,
            report,
            ends_if_refused,
        }
    }

    /// Forgets the failed attempts, because a server has sent a message.
    pub(super) fn end(&mut self) {
        (self.history, self.began, self.is_reported) = (History::default(), None, false);
    }

    /// Adds a failed attempt. Returns the pause before the next one.
    ///
    /// # Errors
    /// If the watch cannot continue.
    pub(super) fn record(&mut self, failed: &Failed) -> Result<Duration, Error> {
        let is_long = self.began.get_or_insert_with(Instant::now).elapsed() >= self.reported_after;
        // A certificate may be rejected at only one server, so the others get their time first.
        let is_refused = failed.meets_other_cluster || (is_long && failed.refusal().is_some());
        if self.history.record(failed) == Next::End || (is_refused && self.ends_if_refused) {
            return Err(std::mem::take(&mut self.history).into_error());
        }
        if !self.is_reported && is_long {
            self.is_reported = true;
            (self.report)(&self.history.clone().into_error());
        }
        Ok(self.history.pause(failed, fastrand::f64()))
    }
}
