//! Scrubs the log: re-reads it from disk in the background, at a limited rate, to find corruption before the data is
//! needed. The file `hard-state` is not scrubbed: it is verified only at the start.

use std::convert::Infallible;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use raftmap_log::{Corruption, Disk, ScrubStep, Scrubber};
use raftmap_replica::Event;

use super::failstop::NodeError;
use super::inbox::Inbox;

/// Delay after a scrub that found corruption. The next one is soon, because new entries may have been written to the
/// same segment, and the log may have been compacted since.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Scrubs the log periodically.
pub(crate) struct ScrubThread<D: Disk> {
    pub(crate) scrubber: Scrubber<D>,
    pub(crate) inbox: Inbox,
    /// Interval between the starts of two scrubs.
    pub(crate) every: Duration,
    pub(crate) bytes_per_second: u64,
}

impl<D: Disk> ScrubThread<D> {
    /// Runs until the sender of `alive` is dropped.
    ///
    /// # Errors
    /// Fails if the log fails. The node then stops.
    pub(crate) fn run(self, alive: &Receiver<Infallible>) -> Result<(), NodeError> {
        let pause = |time: Duration| matches!(alive.recv_timeout(time), Err(RecvTimeoutError::Timeout));
        let mut wait = self.every;
        while pause(wait) {
            let began = Instant::now();
            let mut scrub = self.scrubber.scrub();
            let mut next = began;
            wait = loop {
                match scrub.advance()? {
                    (bytes, ScrubStep::More) => {
                        next += self.time_for(bytes);
                        if !pause(next.saturating_duration_since(Instant::now())) {
                            return Ok(());
                        }
                    }
                    (_, ScrubStep::Intact) => {
                        tracing::info!(took = ?began.elapsed(), "log check finished: no corruption");
                        metrics::counter!("raftmap_log_scrubs_total").increment(1);
                        break self.every;
                    }
                    (_, ScrubStep::Corrupted(Corruption { segment, offset, reason, last })) => {
                        let reason = format!("segment {segment} is damaged at offset {offset}: {reason}");
                        self.inbox.event(Event::LogCorrupted { last, reason });
                        break self.every.min(RETRY_DELAY);
                    }
                }
            };
        }
        Ok(())
    }

    fn time_for(&self, bytes: usize) -> Duration {
        Duration::from_nanos((bytes as u64).saturating_mul(1_000_000_000) / self.bytes_per_second.max(1))
    }
}
