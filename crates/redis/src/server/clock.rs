//! `TIME`: cluster time, so that clients of all servers share one clock, the one by which their keys expire.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raftmap_node::node::ClusterClock;
use raftmap_redis_data::command::Outcome;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;
use tokio::time::sleep;

/// A server's estimate of cluster time varies with the delay of messages. Smaller steps back than this are hidden. Larger
/// ones correct a wrong cluster time.
const JITTER_US_MAX: u64 = 1_000_000;
/// After a start, a server learns cluster time from its leader. `TIME` waits for that up to 5 s.
const PAUSE: Duration = Duration::from_millis(10);
const PAUSES_MAX: usize = 500;

pub(crate) struct Clock {
    cluster: ClusterClock,
    last_us: AtomicU64,
}

/// The time to report after `last_us`.
fn steady(last_us: u64, now_us: u64) -> u64 {
    if (now_us..now_us + JITTER_US_MAX).contains(&last_us) { last_us + 1 } else { now_us }
}

impl Clock {
    pub(crate) fn new(cluster: ClusterClock) -> Self {
        Self { cluster, last_us: AtomicU64::new(0) }
    }

    /// See [`ClusterClock::now_ms`].
    pub(crate) fn now_ms(&self) -> u64 {
        self.cluster.now_ms()
    }

    /// Microseconds since the Unix epoch, if cluster time is known.
    pub(crate) fn now_us(&self) -> Option<u64> {
        let mut time_us = None;
        // The clock is read again with each attempt, since this thread may have been paused.
        let update = |last_us| {
            time_us = self.cluster.known_us().map(|now_us| steady(last_us, now_us));
            time_us
        };
        self.last_us.try_update(Ordering::Relaxed, Ordering::Relaxed, update).ok().and(time_us)
    }

    /// The time in seconds and microseconds, if cluster time is known.
    pub(crate) fn known_time(&self) -> Option<Reply> {
        let parts = self.now_us().map(|us| [us / 1_000_000, us % 1_000_000])?;
        Some(Reply::Array(parts.map(|part| Reply::text(part.to_string())).into()))
    }

    /// Waits for [`Self::known_time`].
    pub(crate) async fn time(&self) -> Outcome {
        for _ in 0..PAUSES_MAX {
            if let Some(time) = self.known_time() {
                return Ok(time);
            }
            sleep(PAUSE).await;
        }
        Err(Refusal::new("LOADING this server has not learned cluster time from a leader yet"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_back_only_for_a_correction() {
        assert_eq!(steady(5_000_000, 5_000_007), 5_000_007);
        assert_eq!(steady(5_000_000, 4_998_000), 5_000_001);
        assert_eq!(steady(5_000_000, 2_000_000), 2_000_000);
    }
}
