//! `WAIT`: only the leader knows how many servers have a write, so a follower asks it.

use std::time::Duration;

use raftmap_raft::LogIndex;
use tokio::time::{Instant, sleep};

use super::messages::{Answer, Request};
use super::outgoing::Answers;
use super::servers::Mesh;
use crate::server::cluster::Cluster;

/// The pauses between two counts. They grow, because a server that lags may be offline for long.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// A wait ends if no leader has counted for this long, which is more than an election takes. The leader may have no Redis
/// port.
const UNCOUNTED_MAX: Duration = Duration::from_secs(5);

impl Mesh {
    /// Waits until `wanted` servers besides the leader have every write committed so far. Returns how many certainly
    /// have them.
    pub(crate) async fn wait_for_copies(&self, cluster: &Cluster, wanted: usize, timeout: Duration) -> usize {
        let (began, mut pause) = (Instant::now(), PAUSE_MIN);
        let (mut index, mut counted, mut copies) = (None, began, 0);
        loop {
            match self.count_copies(cluster, index).await {
                Some((at, count)) => (index, counted, copies) = (Some(at), Instant::now(), count),
                None => copies = copies.max(cluster.known_copies().await),
            }
            let left = timeout.saturating_sub(began.elapsed());
            if copies >= wanted || left.is_zero() || counted.elapsed() >= UNCOUNTED_MAX {
                return copies;
            }
            sleep(pause.min(left)).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    async fn count_copies(&self, cluster: &Cluster, index: Option<LogIndex>) -> Option<(LogIndex, usize)> {
        let leader = cluster.leader()?;
        if leader == cluster.own_id() {
            return cluster.count_copies(index).await;
        }
        let request = Request::CountCopies(index).encode();
        let answer = self.links().get_mut(&leader).filter(|link| !link.is_late())?.send(request)?;
        match Answers(vec![answer]).collect().await.pop()? {
            Answer::Copies(index, count) => Some((index, count)),
            _ => None,
        }
    }
}
