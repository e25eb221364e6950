//! Relates revisions to real time.

use super::history::{Call, Outcome, Reply};

/// The highest revision that any client had received, over time.
pub(super) struct Timeline(Vec<(u64, i64)>);

impl Timeline {
    pub(super) fn new(calls: &[&Call]) -> Self {
        let received = |call: &&Call| match call.outcome {
            Outcome::Done(Reply::Kv { revision, .. } | Reply::Revoked { revision }) => {
                Some((call.end, revision))
            }
            _ => None,
        };
        let mut points: Vec<(u64, i64)> = calls.iter().filter_map(received).collect();
        points.sort_unstable();
        let mut highest = 0;
        for (_, revision) in &mut points {
            highest = highest.max(*revision);
            *revision = highest;
        }
        Self(points)
    }

    /// The oldest state that a call can see if it starts at this time.
    pub(super) fn revision_before(&self, time: u64) -> i64 {
        self.0[..self.0.partition_point(|(end, _)| *end < time)].last().map_or(0, |(_, revision)| *revision)
    }
}
