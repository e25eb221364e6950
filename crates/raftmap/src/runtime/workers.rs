//! The threads that write and read the log for the replica.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raftmap_log::{Disk, Log, LogReader};
use raftmap_raft::{FetchPurpose, LogIndex, Write};
use raftmap_replica::Event;
use raftmap_state::DiskSpace;

use super::failstop::{Failstop, NodeError};
use super::inbox::Inbox;
use super::meters::Meters;
use super::scrub::Never;
use super::state::StateSlot;

/// The log is idle after this time without a write. It then writes a mark, which allows the next start to detect lost
/// entries at the end of the log.
const IDLE_AFTER: Duration = Duration::from_millis(50);
/// Free disk space is measured after this time, or after this many bytes were written, since a fast client can fill the
/// disk sooner.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);
const SPACE_INTERVAL_BYTES: u64 = 8 << 20;
/// Maximum number of writes that share a sync.
const WRITES_MAX: usize = 1024;

/// The queues to the threads of the log. These threads stop when it is dropped.
pub(crate) struct LogQueues {
    pub(crate) writes: Sender<Write>,
    pub(crate) fetches: Sender<FetchRequest>,
    /// Stops the scrub thread.
    pub(crate) _alive: Sender<Never>,
}

/// Writes the log. All waiting writes share one write and one sync.
pub(crate) struct LogThread<D: Disk> {
    pub(crate) log: Log<D>,
    /// Disk space that must stay free, in addition to what the state machine needs for its own maintenance.
    pub(crate) space_reserve_bytes: u64,
    pub(crate) state: StateSlot,
    pub(crate) inbox: Inbox,
    pub(crate) meters: Arc<Meters>,
    pub(crate) failstop: Failstop,
}

impl<D: Disk> LogThread<D> {
    /// Runs until the replica is gone.
    ///
    /// # Errors
    /// Fails if the log fails. The node then stops.
    pub(crate) fn run(mut self, writes: &Receiver<Write>) -> Result<(), NodeError> {
        let mut helpers = Vec::new();
        let mut marked = true;
        let (mut measure_at, mut measured_bytes) = (Instant::now(), 0);
        loop {
            if Instant::now() >= measure_at
                || self.log.written_bytes() - measured_bytes >= SPACE_INTERVAL_BYTES
            {
                self.measure_space()?;
                (measure_at, measured_bytes) = (Instant::now() + SPACE_INTERVAL, self.log.written_bytes());
            }
            match writes.recv_timeout(if marked { SPACE_INTERVAL } else { IDLE_AFTER }) {
                Ok(first) => {
                    let batch: Vec<_> =
                        std::iter::once(first).chain(writes.try_iter().take(WRITES_MAX - 1)).collect();
                    self.write(&batch, &mut helpers)?;
                    marked = false;
                }
                Err(RecvTimeoutError::Timeout) if marked => {}
                Err(RecvTimeoutError::Timeout) => {
                    self.log.mark()?;
                    marked = true;
                }
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        // These threads hold the lock of the directory, which the next start needs.
        for helper in helpers {
            // A panic was already logged.
            let _panicked = helper.join();
        }
        Ok(())
    }

    /// Reports the free disk space to the replica.
    fn measure_space(&self) -> Result<(), NodeError> {
        // This is read before the free space, so that a merge that starts or ends in between is not counted twice.
        let (reserve_bytes, upkeep_bytes) = (self.space_reserve_bytes, self.state.upkeep_bytes());
        let mut space = DiskSpace { free_bytes: 0, reserve_bytes, upkeep_bytes };
        space.free_bytes = self.log.space(space.required_bytes())?.free_bytes;
        self.inbox.event(Event::Space(space));
        Ok(())
    }

    fn write(&mut self, batch: &[Write], helpers: &mut Vec<JoinHandle<()>>) -> Result<(), NodeError> {
        let began = Instant::now();
        let id = self.log.write(batch)?;
        self.inbox.event(Event::Persisted(id));
        let time = began.elapsed();
        self.meters.record_log_write(time);
        metrics::histogram!("raftmap_log_write_seconds").record(time);
        metrics::counter!("raftmap_log_writes_total").increment(1);
        if let Some(preparation) = self.log.prepare()? {
            helpers.push(self.failstop.spawn("prepare", move || Ok(preparation.run()?))?);
        }
        if let Some(cut) = self.log.cut()? {
            helpers.push(self.failstop.spawn("cut", move || Ok(cut.run()?))?);
        }
        helpers.retain(|helper| !helper.is_finished());
        Ok(())
    }
}

/// A range of the log that the replica needs.
pub(crate) struct FetchRequest {
    pub(crate) purpose: FetchPurpose,
    pub(crate) from: LogIndex,
    pub(crate) to: LogIndex,
    pub(crate) max_bytes: usize,
}

/// Reads old entries, for lagging followers and at the start.
pub(crate) struct FetchWorker<D: Disk> {
    pub(crate) reader: LogReader<D>,
    pub(crate) inbox: Inbox,
}

impl<D: Disk> FetchWorker<D> {
    /// Runs until the replica is gone.
    ///
    /// # Errors
    /// Fails if the log cannot be read. The node then stops and sends nothing that may be wrong (scenario 25).
    pub(crate) fn run(mut self, requests: &Receiver<FetchRequest>) -> Result<(), NodeError> {
        for FetchRequest { purpose, from, to, max_bytes } in requests {
            self.inbox.event(Event::fetched(purpose, self.reader.entries(from, to, max_bytes))?);
        }
        Ok(())
    }
}
