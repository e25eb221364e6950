//! What this server knows of its cluster: whether it can serve requests, and which server is the primary of Redis
//! clients. The node decides both.

use std::sync::Mutex;
use std::time::Duration;

use raftmap_node::ReadAndWrite;
use raftmap_node::node::{Node, NodeId, RedisServer};
use raftmap_raft::LogIndex;
use raftmap_redis_data::refusal::Refusal;
use raftmap_state::locked;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::primary_names::PrimaryNames;
use crate::pubsub::Broker;

/// How long a server must be unable to serve requests before its clients are disconnected. A slightly slow election
/// should not disconnect them.
const CUT_OFF_AFTER: Duration = Duration::from_secs(3);
/// How long requests to a server that has just started wait until it is ready.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to poll for the primary. A leader change is signalled at once, but the Redis port of a newly connected
/// server is found only by polling.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Where clients find the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Primary {
    /// At this server, because clients of its Redis port cannot reach the others.
    Here,
    At(RedisServer),
}

/// The state of the cluster.
pub(crate) struct Cluster {
    node: Node,
    ready: watch::Receiver<bool>,
    began: Instant,
    /// Whether this server was ready once, but has not been for [`CUT_OFF_AFTER`].
    cut_off: watch::Sender<bool>,
    /// The last primary that clients on other machines can reach.
    last: Mutex<Option<RedisServer>>,
    pub(crate) primary_names: PrimaryNames,
}

impl Cluster {
    pub(crate) fn new(node: Node) -> Self {
        Self {
            ready: node.readiness(),
            primary_names: PrimaryNames::new(node.clone()),
            node,
            began: Instant::now(),
            cut_off: watch::Sender::new(false),
            last: Mutex::default(),
        }
    }

    /// Signals `true` when clients must move to another server, and `false` when this one is ready again.
    pub(crate) fn cut_off(&self) -> watch::Receiver<bool> {
        self.cut_off.subscribe()
    }

    /// Whether this server can serve requests.
    pub(crate) fn is_ready(&self) -> bool {
        *self.ready.borrow()
    }

    /// Waits until this server is ready, if it has just started.
    pub(crate) async fn wait_for_start(&self) {
        if !self.is_ready() {
            let mut ready = self.ready.clone();
            drop(timeout_at(self.began + STARTUP_TIMEOUT, ready.wait_for(|ready| *ready)).await);
        }
    }

    /// Rejects a command if this server cannot serve it. Without that, the command would wait for its timeout.
    pub(crate) async fn check_ready(&self) -> Result<(), Refusal> {
        self.wait_for_start().await;
        if self.is_ready() {
            return Ok(());
        }
        let reason =
            self.node.unready_reason().await.unwrap_or_else(|| "this server is not ready".to_owned());
        Err(Refusal(format!("LOADING {reason}").into()))
    }

    /// The ID of this server.
    pub(crate) fn own_id(&self) -> NodeId {
        self.node.identity().node()
    }

    /// The servers that clients can use, by ID. Empty if clients of this port cannot reach the others.
    pub(crate) fn servers(&self) -> Vec<RedisServer> {
        self.node.redis_servers()
    }

    /// The primary: the leader, which is the same for all servers. `None` if this server cannot serve requests, so that
    /// clients ask another one.
    pub(crate) fn primary(&self) -> Option<Primary> {
        if !self.is_ready() {
            return None;
        }
        let last = locked(&self.last).clone();
        let servers = self.servers();
        Some(choose(self.leader(), &servers, last).map_or(Primary::Here, Primary::At))
    }

    /// The last log entry that this server has applied.
    pub(crate) fn revision(&self) -> u64 {
        self.node.applied_index()
    }

    pub(crate) fn term(&self) -> u64 {
        self.node.term()
    }

    /// The leader, as far as this server knows it.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        *self.node.leader().borrow()
    }

    /// See [`Node::count_copies`].
    pub(crate) async fn count_copies(&self, index: Option<LogIndex>) -> Option<(LogIndex, usize)> {
        self.node.count_copies(index).await
    }

    /// How many other servers have every committed write, as far as this one knows.
    pub(crate) async fn known_copies(&self) -> usize {
        self.node.wait_for_copies(0, Duration::ZERO).await
    }

    /// Announces each new primary to clients, as Sentinels do, and notices when this server is cut off. Runs as long as the
    /// server.
    pub(crate) async fn follow(&self, broker: &Broker) {
        let (mut leader, mut ready) = (self.node.leader(), self.ready.clone());
        let mut last_ready = None;
        loop {
            leader.mark_unchanged();
            ready.mark_unchanged();
            if let Some(Primary::At(now)) = self.primary() {
                let before = locked(&self.last).replace(now.clone());
                if let Some(before) = before.filter(|before| *before != now) {
                    let switch = format!("{} {} {} {}", before.host, before.port, now.host, now.port);
                    for name in self.primary_names.all() {
                        broker.announce_primary(&format!("{name} {switch}"));
                    }
                }
            }
            if self.is_ready() {
                last_ready = Some(Instant::now());
            }
            let is_cut_off = last_ready.is_some_and(|last_ready| last_ready.elapsed() >= CUT_OFF_AFTER);
            self.cut_off.send_if_modified(|before| std::mem::replace(before, is_cut_off) != is_cut_off);
            tokio::select! {
                Ok(()) = leader.changed() => {}
                Ok(()) = ready.changed() => {}
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }
}

/// Chooses the leader as the primary. The last primary is kept, even while it is disconnected, until another leader is
/// elected. If the leader has no Redis port, chooses the first server that has one.
fn choose(leader: Option<NodeId>, servers: &[RedisServer], last: Option<RedisServer>) -> Option<RedisServer> {
    if let Some(leading) = servers.iter().find(|server| Some(server.id) == leader) {
        return Some(leading.clone());
    }
    match last {
        Some(last) if leader.is_none_or(|leader| leader == last.id) => Some(last),
        _ => servers.first().cloned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_is_the_primary_until_another_is_elected() {
        let server = |id: u64| RedisServer { id: NodeId(id), host: format!("host{id}"), port: 6379 };
        let all = [server(1), server(2), server(3)];
        assert_eq!(choose(Some(NodeId(2)), &all, None), Some(server(2)));
        assert_eq!(choose(None, &all[..1], Some(server(2))), Some(server(2)), "an election is running");
        assert_eq!(
            choose(Some(NodeId(2)), &all[..1], Some(server(2))),
            Some(server(2)),
            "the leader is disconnected"
        );
        assert_eq!(choose(Some(NodeId(3)), &all, Some(server(2))), Some(server(3)));
        assert_eq!(choose(Some(NodeId(9)), &all, Some(server(2))), Some(server(1)), "9 has no Redis port");
        assert_eq!(choose(Some(NodeId(1)), &[], None), None);
    }
}
