//! Measures the network's delay to each follower. Heartbeats suit that, since they wait for no disk and no state
//! machine.

use std::collections::BTreeMap;

use raftmap_raft::NodeId;

use super::recent::RecentMin;

/// A shorter round trip counts as none: the clock counts whole milliseconds, and busy servers take one to reply.
pub(crate) const DISTANT_MS: u64 = 2;
/// A follower that does not reply for this long is not near, whatever its last round trip.
const SILENT_MS: u64 = 1_000;

/// The round trips in one term of a leader.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips(BTreeMap<NodeId, Link>);

#[derive(Debug, Default)]
struct Link {
    round_trip: RecentMin,
    last_ms: Option<u64>,
    /// The latest round of heartbeats that was sent.
    round: u64,
    /// The round that is being timed, and when it was sent.
    timed: Option<(u64, u64)>,
}

impl RoundTrips {
    pub(crate) fn heartbeat_sent(&mut self, to: NodeId, round: u64, now_ms: u64) {
        let link = self.0.entry(to).or_default();
        // Several heartbeats can have the same round, and their replies look alike.
        if std::mem::replace(&mut link.round, round) < round {
            link.timed.get_or_insert((round, now_ms));
        }
    }

    pub(crate) fn heartbeat_answered(&mut self, from: NodeId, round: u64, now_ms: u64) {
        if let Some(link) = self.0.get_mut(&from)
            && let Some((_, sent_ms)) = link.timed.take_if(|timed| timed.0 <= round)
        {
            link.round_trip.record(sent_ms, now_ms);
            link.last_ms = Some(now_ms.saturating_sub(sent_ms));
        }
    }

    /// The last round trip to each follower.
    pub(crate) fn last_ms(&self) -> Vec<(NodeId, u64)> {
        self.0.iter().filter_map(|(id, link)| Some((*id, link.last_ms?))).collect()
    }

    /// The shortest recent round trip to a follower, if one is known.
    pub(crate) fn ms(&self, id: NodeId) -> Option<u64> {
        self.0.get(&id)?.round_trip.ms()
    }

    /// Whether a follower replies without a delay that matters.
    pub(crate) fn is_near(&self, id: NodeId, now_ms: u64) -> bool {
        let timed = self.0.get(&id).and_then(|link| link.timed);
        self.ms(id).is_some_and(|ms| ms < DISTANT_MS)
            && timed.is_none_or(|(_, sent_ms)| now_ms < sent_ms + SILENT_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: NodeId = NodeId(2);

    #[test]
    fn only_the_first_heartbeat_of_a_round_is_timed() {
        let mut round_trips = RoundTrips::default();
        round_trips.heartbeat_sent(FOLLOWER, 1, 0);
        round_trips.heartbeat_sent(FOLLOWER, 1, 5);
        round_trips.heartbeat_answered(FOLLOWER, 1, 20);
        round_trips.heartbeat_sent(FOLLOWER, 1, 23);
        round_trips.heartbeat_sent(FOLLOWER, 2, 24);
        round_trips.heartbeat_answered(FOLLOWER, 1, 25);
        assert_eq!(round_trips.ms(FOLLOWER), Some(20));
        assert!(!round_trips.is_near(FOLLOWER, 25));
    }

    #[test]
    fn a_follower_that_stops_responding_is_not_near() {
        let mut round_trips = RoundTrips::default();
        round_trips.heartbeat_sent(FOLLOWER, 1, 0);
        round_trips.heartbeat_answered(FOLLOWER, 1, 1);
        round_trips.heartbeat_sent(FOLLOWER, 2, 100);
        assert_eq!([1_099, 1_100].map(|now_ms| round_trips.is_near(FOLLOWER, now_ms)), [true, false]);
    }
}
