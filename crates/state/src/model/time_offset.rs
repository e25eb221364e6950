//! The offset between log time and the times that clients see.
//!
//! Deadlines use log time, which advances evenly whatever happens to the servers' clocks. Clients see *cluster time*:
//! log time plus an offset. The leader corrects the offset when cluster time has drifted from real time
//! ([`crate::Body::SetTimeOffset`]). A correction changes the times that clients see, but never the remaining life of a
//! key.
//!
//! Conditions on an earlier `expires_at_ms` then fail. Watches send all entries again, so that a client's copy
//! does not mix old and new times.

use std::num::NonZeroU64;

/// Cluster time minus log time, in milliseconds. Always 0 below [`crate::LEVEL_OF_TIME_OFFSETS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeOffset(pub i64);

impl TimeOffset {
    /// The offset that maps this log time to this cluster time.
    pub fn between(log_time_ms: u64, cluster_time_ms: u64) -> Self {
        let difference = i128::from(cluster_time_ms) - i128::from(log_time_ms);
        Self(i64::try_from(difference).unwrap_or(if difference > 0 { i64::MAX } else { -i64::MAX }))
    }

    /// The cluster time at a log time, in milliseconds since the Unix epoch.
    pub fn cluster_time_ms(self, log_time_ms: u64) -> u64 {
        log_time_ms.saturating_add_signed(self.0)
    }

    /// The log time at a cluster time, in milliseconds.
    pub fn log_time_ms(self, cluster_time_ms: u64) -> u64 {
        cluster_time_ms.saturating_add_signed(self.0.saturating_neg())
    }

    /// The time at which clients see a key expire, from its deadline in log time.
    pub(crate) fn shown(self, deadline_ms: NonZeroU64) -> NonZeroU64 {
        moved(deadline_ms, self.0)
    }

    /// The deadline in log time, from an expiry time that a client set.
    pub(crate) fn deadline(self, expires_at_ms: NonZeroU64) -> NonZeroU64 {
        moved(expires_at_ms, self.0.saturating_neg())
    }
}

/// The highest time means "never" and does not move.
fn moved(time_ms: NonZeroU64, by_ms: i64) -> NonZeroU64 {
    if time_ms == NonZeroU64::MAX {
        return time_ms;
    }
    NonZeroU64::new(time_ms.get().saturating_add_signed(by_ms)).unwrap_or(NonZeroU64::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_converted_in_both_directions() {
        let offset = TimeOffset::between(5_000, 2_000);
        assert_eq!(offset, TimeOffset(-3_000));
        assert_eq!(offset.cluster_time_ms(6_000), 3_000);
        let deadline = NonZeroU64::new(7_000).unwrap();
        assert_eq!(offset.shown(deadline).get(), 4_000);
        assert_eq!(offset.deadline(offset.shown(deadline)), deadline);
    }

    #[test]
    fn extreme_times_are_clamped() {
        let (past, future) = (TimeOffset::between(u64::MAX, 0), TimeOffset::between(0, u64::MAX));
        for offset in [past, future] {
            assert_eq!(offset.shown(NonZeroU64::MAX), NonZeroU64::MAX, "never");
            assert_eq!(offset.deadline(NonZeroU64::MAX), NonZeroU64::MAX, "never");
        }
        assert_eq!(past.shown(NonZeroU64::MIN), NonZeroU64::MIN);
        assert_eq!(future.deadline(NonZeroU64::MIN), NonZeroU64::MIN);
    }
}
