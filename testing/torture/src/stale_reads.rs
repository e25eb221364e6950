//! Reads from each server without the leader, and checks that none goes far back when it restarts.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use raftmap_client::Client;
use raftmap_local_cluster::LocalCluster;
use raftmap_raft::NodeId;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::error::Failure;

/// The two seconds that a server may forget, and the time of a write to a slow disk on a busy machine.
const FORGOTTEN_MAX: Duration = Duration::from_secs(6);
const OFFLINE_AFTER: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(20);
/// Short, so that the first moments after a start are not spent in the pause before a retry.
const TIMEOUT: Duration = Duration::from_millis(200);

/// The revisions that a server has answered with.
#[derive(Default)]
struct Served {
    /// When it last answered, and for how long it has answered in total.
    last: Option<Instant>,
    online: Duration,
    recent: VecDeque<(Duration, u64)>,
    /// The highest revision before those.
    floor: u64,
}

impl Served {
    /// Fails with the revision that the server should still have had. Its time offline does not count.
    fn add(&mut self, at: Instant, revision: u64) -> Result<(), u64> {
        if revision < self.floor {
            return Err(self.floor);
        }
        if self.recent.back().is_some_and(|(_, last)| *last > revision) {
            self.recent.clear();
        }
        self.online += self.last.replace(at).map_or(Duration::ZERO, |last| (at - last).min(OFFLINE_AFTER));
        let at = self.online;
        while let Some((_, old)) = self.recent.pop_front_if(|(then, _)| *then + FORGOTTEN_MAX <= at) {
            self.floor = old;
        }
        self.recent.push_back((at, revision));
        Ok(())
    }
}

type Answer = (NodeId, Instant, u64);

/// The readers of a round. They end on drop.
pub(crate) struct StaleReaders {
    _tasks: JoinSet<()>,
    answers: mpsc::UnboundedReceiver<Answer>,
}

impl StaleReaders {
    pub(crate) async fn start(cluster: &LocalCluster) -> Result<Self, Failure> {
        let (mut tasks, (sender, answers)) = (JoinSet::new(), mpsc::unbounded_channel());
        for id in cluster.ids() {
            tasks.spawn(read(id, cluster.client_of(id).await?, sender.clone()));
        }
        Ok(Self { _tasks: tasks, answers })
    }
}

async fn read(id: NodeId, client: Client, answers: mpsc::UnboundedSender<Answer>) {
    while !answers.is_closed() {
        if let Ok(values) = client.get_many(["stale"]).stale().timeout(TIMEOUT).await {
            // The loop ends if this fails.
            let _closed = answers.send((id, Instant::now(), values.revision));
        }
        sleep(INTERVAL).await;
    }
}

/// What all servers have answered in all rounds.
#[derive(Default)]
pub(crate) struct StaleReads(BTreeMap<NodeId, Served>);

impl StaleReads {
    /// Returns the number of reads.
    pub(crate) fn check(&mut self, mut readers: StaleReaders) -> Result<u64, Failure> {
        let mut count = 0;
        while let Ok((id, at, revision)) = readers.answers.try_recv() {
            count += 1;
            self.0.entry(id).or_default().add(at, revision).map_err(|floor| {
                Failure::Unequal(format!(
                    "server {id} reads at revision {revision}, but has served {floor} long before its restart"
                ))
            })?;
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_may_forget_only_its_last_seconds() {
        let (mut served, began) = (Served::default(), Instant::now());
        let mut add = |seconds, revision| served.add(began + Duration::from_secs(seconds), revision);
        (0..=10).for_each(|second| add(second, 100 + second).unwrap());
        assert_eq!(add(60, 103), Err(104));
        assert_eq!([add(60, 104), add(61, 105), add(62, 104)], [Ok(()); 3]);
    }
}
