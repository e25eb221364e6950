//! The time during which no server serves a watch.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::Error;
use crate::retry::{Failed, History, Next};

/// Reports an interruption to the program.
pub(super) type OnInterruption = Box<dyn Fn(&Error) + Send + Sync>;

/// The failed attempts since a watch last received a message.
pub(super) struct Interruption {
    history: History,
    began: Option<Instant>,
    is_reported: bool,
    /// Shorter interruptions are not reported: they are normal when a server restarts.
    reported_after: Duration,
    report: OnInterruption,
}

impl Interruption {
    /// Reports interruptions through `report`, or else in the log.
    pub(super) fn new(reported_after: Duration, report: Option<OnInterruption>) -> Self {
        let log = |error: &Error| tracing::warn!("a watch is interrupted, and will resume: {error}");
        let report = report.unwrap_or_else(|| Box::new(log));
        Self { history: History::default(), began: None, is_reported: false, reported_after, report }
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
        if self.history.record(failed) == Next::End {
            return Err(std::mem::take(&mut self.history).into_error());
        }
        let began = *self.began.get_or_insert_with(Instant::now);
        if !self.is_reported && began.elapsed() >= self.reported_after {
            self.is_reported = true;
            (self.report)(&self.history.clone().into_error());
        }
        Ok(self.history.pause(failed, fastrand::f64()))
    }
}
