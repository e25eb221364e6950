//! The servers of this thread's run. Each applies the log late, and learns late who leads.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use raftmap_node::node::NodeId;
use raftmap_raft::LogIndex;
use raftmap_state::{Answer, Body, LEVEL, SessionId, SessionLimits};
use raftmap_test_clock::shuffled::spawn;
use tokio::sync::{mpsc, watch};

use super::chance::{chance, has_fault, settings};
use super::leader::{Leader, Response};
use super::links::Link;
use super::store::Store;
use super::time::{latency, now, pause_up_to_ms, sleep, up_to};
use super::trace::{CallId, Trace};

pub(super) struct Member {
    pub(super) store: Store,
    pub(super) applied: watch::Sender<LogIndex>,
    pub(super) leader: watch::Sender<Option<NodeId>>,
    /// Set if it accepts links.
    pub(super) links: Option<mpsc::UnboundedSender<Link>>,
    pub(super) session: SessionId,
    pub(super) last_sequence: u64,
    /// When its last command reaches the leader.
    pub(super) last_arrival: Instant,
    /// The sequences whose results it still needs.
    pub(super) pending: Arc<Mutex<BTreeSet<u64>>>,
    /// The calls of its own clients.
    pub(super) calls: BTreeSet<CallId>,
}

pub(super) struct Cluster {
    pub(super) leader: Leader,
    pub(super) members: Vec<Member>,
    pub(super) last_turn: u64,
}

thread_local! {
    static CLUSTER: RefCell<Cluster> = RefCell::new(Cluster::new());
}

pub(super) fn with_cluster<T>(access: impl FnOnce(&mut Cluster) -> T) -> T {
    CLUSTER.with_borrow_mut(access)
}

/// The last committed entry.
pub(super) fn committed() -> LogIndex {
    with_cluster(|cluster| cluster.leader.store.applied())
}

fn propose(leader: &mut Leader, body: Body) -> Response {
    leader.propose(body, Trace::new(), Duration::ZERO)
}

impl Cluster {
    fn new() -> Self {
        let mut leader = Leader::new();
        drop(propose(&mut leader, Body::RaiseLevel(LEVEL)));
        let member = |_| {
            let opened = propose(&mut leader, Body::OpenSession(SessionLimits::default())).try_recv();
            let Ok(Ok(Answer::SessionOpened(opened))) = opened else { panic!("there is room for a session") };
            Member {
                store: Store::new(),
                applied: watch::Sender::default(),
                leader: watch::Sender::new(Some(NodeId(0))),
                links: None,
                session: opened.session_id,
                last_sequence: 0,
                last_arrival: now(),
                pending: Arc::default(),
                calls: BTreeSet::new(),
            }
        };
        let members = (0..settings().servers).map(member).collect();
        let mut cluster = Self { leader, members, last_turn: 0 };
        (0..settings().servers).for_each(|nth| cluster.catch_up(nth, cluster.leader.store.applied()));
        cluster
    }

    fn catch_up(&mut self, nth: usize, to: LogIndex) {
        let member = &mut self.members[nth];
        let [from, to] = [member.store.applied(), to].map(|index| usize::try_from(index.0).unwrap());
        self.leader.log[from..to].iter().for_each(|logged| drop(member.store.apply(logged.command.clone())));
        member.applied.send_replace(member.store.applied());
    }
}

async fn apply(nth: usize) {
    let mut last = with_cluster(|cluster| cluster.leader.last.subscribe());
    while last.changed().await.is_ok() {
        let to = *last.borrow_and_update();
        sleep(up_to(if chance(10) { 5 * latency() } else { latency() })).await;
        with_cluster(|cluster| cluster.catch_up(nth, to));
    }
}

async fn lead() {
    loop {
        pause_up_to_ms(6).await;
        with_cluster(|cluster| cluster.leader.tick());
        if !(chance(30) && has_fault()) {
            continue;
        }
        with_cluster(|cluster| cluster.leader.begin_term());
        let leader = Some(NodeId(fastrand::usize(..settings().servers) as u64));
        for nth in 0..settings().servers {
            sleep(up_to(latency())).await;
            with_cluster(|cluster| cluster.members[nth].leader.send_replace(leader));
        }
    }
}

/// Starts the tasks of the cluster.
pub(super) fn start() {
    (0..settings().servers).for_each(|nth| spawn(apply(nth)));
    spawn(lead());
}
