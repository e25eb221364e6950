//! Integrity scans: compares the state's files with their checksums and hashes all rows, in the background and at a
//! limited rate. The checksums find corruption on disk; the hashes, which are compared between servers, find rows that
//! were written wrongly (docs/decisions.md, "State mismatches").

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raftmap_client::with_causes;
use raftmap_replica::{Event, StateDigest};
use raftmap_state::{ContentDigest, Digest, EngineError, StateError, awaiting_repairs};
use raftmap_state_disk::FileCheck;

use super::failstop::{Failstop, NodeError};
use super::inbox::Inbox;

/// Number of bytes that are read at a time.
const STEP_BYTES: u64 = 256 << 10;

/// Runs integrity scans, one at a time.
pub(crate) struct IntegrityScanner {
    pub(crate) inbox: Inbox,
    pub(crate) failstop: Failstop,
    pub(crate) bytes_per_second: u64,
    pub(crate) running: Option<Running>,
}

/// A started scan.
pub(crate) struct Running {
    cancelled: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl IntegrityScanner {
    /// Starts a scan of the state and its files. It is skipped if the previous one is still running.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub(crate) fn begin(&mut self, files: FileCheck, rows: ContentDigest) -> Result<(), NodeError> {
        let index = rows.at().index;
        if self.running.as_ref().is_some_and(|running| !running.thread.is_finished()) {
            tracing::warn!(
                %index,
                "integrity scan skipped: the previous one is still running; raise --scan-mib-per-second or \
                 --scan-every"
            );
            return Ok(());
        }
        let cancelled = Arc::new(AtomicBool::new(false));
        let (inbox, bytes_per_second) = (self.inbox.clone(), self.bytes_per_second);
        let is_cancelled = Arc::clone(&cancelled);
        let thread = self.failstop.spawn("scan", move || {
            let (remaining, cancelled) =
                (Remaining { files: Some(files), rows, allowed_bytes: 0 }, Arc::clone(&is_cancelled));
            let keeps_waiting = move |failed| failed == 0 && !cancelled.load(Ordering::Acquire);
            if let Some(found) =
                awaiting_repairs(keeps_waiting, || read(remaining, bytes_per_second, &is_cancelled))?
            {
                inbox.event(found);
            }
            Ok(())
        })?;
        self.running = Some(Running { cancelled, thread });
        Ok(())
    }

    /// Cancels a running scan and waits until it has stopped. It then reports nothing any more, and the state is not in
    /// use.
    pub(crate) fn cancel(&mut self) {
        if let Some(Running { cancelled, thread }) = self.running.take() {
            cancelled.store(true, Ordering::Release);
            // The failstop has already handled an error.
            drop(thread.join());
        }
    }
}

/// The files and rows that a scan has yet to read.
struct Remaining {
    files: Option<FileCheck>,
    rows: ContentDigest,
    /// The size of the steps so far: for the files, and then for the rows.
    allowed_bytes: u64,
}

impl Remaining {
    /// Takes one step. After a large value, steps read nothing until the rate is met again.
    fn advance(&mut self) -> Result<Option<Digest>, EngineError> {
        self.allowed_bytes += STEP_BYTES;
        if self.files.as_ref().map_or(self.rows.read_bytes(), FileCheck::read_bytes) >= self.allowed_bytes {
            return Ok(None);
        }
        let Some(files) = &mut self.files else { return self.rows.advance(STEP_BYTES) };
        // Damaged values are reported last, and are noted for their repair.
        if files
            .advance(STEP_BYTES)
            .or_else(|error| if error.is_bad_value() { Ok(true) } else { Err(error) })?
        {
            (self.files, self.allowed_bytes) = (None, 0);
        }
        Ok(None)
    }
}

/// Runs a scan to its end. Returns `None` if it is cancelled, or if a damaged value is not repaired.
///
/// # Errors
/// Fails if the engine fails for another reason than damaged rows. The node then stops.
fn read(
    mut remaining: Remaining,
    bytes_per_second: u64,
    cancelled: &AtomicBool,
) -> Result<Option<Event>, NodeError> {
    let (index, began) = (remaining.rows.at().index, Instant::now());
    let pause = Duration::from_nanos(STEP_BYTES.saturating_mul(1_000_000_000) / bytes_per_second.max(1));
    let mut next = began;
    while !cancelled.load(Ordering::Acquire) {
        match remaining.advance() {
            Ok(None) => {}
            Ok(Some(digest)) => {
                let took = began.elapsed();
                tracing::info!(%index, ?took, "integrity scan: all rows read, comparing with other servers");
                metrics::histogram!("raftmap_scan_seconds").record(took);
                return Ok(Some(Event::IntegrityScanDone(StateDigest { index, digest: digest.0 })));
            }
            Err(error) if error.is_bad_value() => {
                tracing::warn!(%index, error = with_causes(&error), "integrity scan: cannot compare with other servers");
                return Ok(None);
            }
            Err(error) if error.is_damage() => {
                return Ok(Some(Event::IntegrityScanFailed { index, reason: with_causes(&error) }));
            }
            Err(error) => return Err(StateError::from(error).into()),
        }
        next += pause;
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    Ok(None)
}
