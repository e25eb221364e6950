//! Cluster time, by which keys expire. The clock of the operator's machine may be wrong.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use raftmap_client::{Client, Moment};

use crate::exit::Failure;

#[derive(Clone, Copy)]
pub(crate) struct ClusterTime {
    since_epoch: Duration,
    at: Moment,
}

impl ClusterTime {
    pub(crate) async fn of(client: &Client) -> Result<Self, Failure> {
        let time_ms = client.cluster_time_ms().await.map_err(Failure::of_read)?;
        Ok(Self { since_epoch: Duration::from_millis(time_ms), at: Moment::now() })
    }

    pub(crate) fn of_this_machine() -> Self {
        Self {
            since_epoch: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
            at: Moment::now(),
        }
    }

    pub(crate) fn now_ms(self) -> u64 {
        u64::try_from((self.since_epoch + self.at.elapsed()).as_millis()).unwrap_or(u64::MAX)
    }

    /// Whether a key with this expiry time has expired.
    pub(crate) fn is_past(self, expires_at_ms: Option<u64>) -> bool {
        expires_at_ms.is_some_and(|at_ms| at_ms <= self.now_ms())
    }
}
