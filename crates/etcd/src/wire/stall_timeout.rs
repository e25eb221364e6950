//! Decides when a response ends because its client has stopped reading.
//!
//! A client may take long for one message: Kubernetes calls a webhook for each object, and Go's client reports progress
//! only after a quarter of its window. So a stall alone ends a response only after an hour.
//!
//! A stalled response ends sooner if others need what it [`Holds`]. After the stall timeout, it checks that every 500
//! ms. For example, a stalled `etcdctl snapshot save` ends once a second client waits for a snapshot. The port's pools
//! take back their memory and places by themselves, after a second.

use std::pin::pin;
use std::time::{Duration, Instant};

use raftmap_node::Backend;
use raftmap_node::api::{Code, Failure};
use raftmap_node::front::{EtcdCall, HeldMemory};
use tokio::time::timeout;

use crate::call::Call;
use crate::error::{Error, Status};
use crate::shared::Shared;

const SILENCE_MAX: Duration = Duration::from_hours(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What a response holds that no pool can take back.
#[derive(Clone, Copy)]
pub(crate) enum Holds<'a> {
    Nothing,
    /// A view that was opened at this time. It keeps old rows in memory and on disk.
    View(Instant),
    /// Such a view, and this server's only permit for `etcdctl snapshot save`.
    Snapshot(Instant),
    /// A message of this size in the buffer of a WebSocket. If the wait is long, it is counted in this memory.
    Buffer(usize, &'a HeldMemory),
}

impl Holds<'_> {
    /// Why the response must end now, if it must.
    async fn why_needed(self, shared: &Shared) -> Option<&'static str> {
        match self {
            Self::Nothing => None,
            Self::Buffer(bytes, memory) => {
                (memory.has_waiters() || memory.hold(bytes).is_err()).then_some("others need its memory")
            }
            Self::Snapshot(_) if shared.snapshot_waiters.receiver_count() > 0 => {
                Some("another client waits for a snapshot")
            }
            Self::Snapshot(opened) if opened.elapsed() >= shared.backup_time_max => {
                Some("the snapshot takes too long")
            }
            Self::View(opened) | Self::Snapshot(opened) => {
                if shared.node.crowding_views().is_some_and(|before| opened < before) {
                    return Some("it keeps too many old rows in memory");
                }
                let space = shared.node.replica_status().await.ok()?.space?;
                space.is_low().then_some("it keeps old data on a nearly full disk")
            }
        }
    }
}

/// Waits for a step of the client, or fails if the response must end.
pub(crate) async fn wait_for_reader<T>(
    shared: &Shared,
    holds: Holds<'_>,
    step: impl Future<Output = T>,
) -> Result<T, Error> {
    let mut step = pin!(step);
    let mut wait = shared.stall_timeout;
    let mut silence = Duration::ZERO;
    loop {
        if let Ok(done) = timeout(wait, &mut step).await {
            return Ok(done);
        }
        silence += std::mem::replace(&mut wait, CHECK_INTERVAL);
        if silence >= SILENCE_MAX {
            return Err(ended("an hour has passed"));
        }
        // Boxed, so that the futures of the many streams that never get here are small.
        if let Some(reason) = Box::pin(holds.why_needed(shared)).await {
            return Err(ended(reason));
        }
    }
}

/// The error for a response whose body is gone, if a pool has taken it rather than the client having left.
pub(super) fn check_not_taken(call: &Call) -> Result<(), Error> {
    (!call.http.has_given_way()).ok_or_else(|| ended("others need its memory or its snapshot"))
}

/// Counts and logs that a response ends early.
pub(crate) fn record_end(call: &Call, name: &'static str, error: &Error) {
    error.failure.iter().for_each(|failure| call.http.record(EtcdCall::Wait, name, Some(failure)));
}

/// The code gets it logged, and the status makes clients try again.
fn ended(reason: &str) -> Error {
    let reason = format!("the response was ended, because its client has stopped reading and {reason}");
    Error { status: Status::Unavailable, ..Error::explained(Failure::unknown(Code::ScanLost, reason)) }
}
