//! Holds a starting server back until it is neither a twin nor an old copy that could vote. `raftmap_replica::copies`
//! has the decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::{join_all, try_join_all};
use futures::stream::FuturesUnordered;
use raftmap_log::{FENCED_FILE, Identity, RealDisk, fence};
use raftmap_raft::{LogIndex, NodeId};
use raftmap_replica::copies::{CopyStart, Report, Standing, decide_start};
use raftmap_replica::{Event, ReplicaStatus, StopKind};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::origin::Origin;
use super::{Shared, peer_report};
use crate::peers::{Contacts, Presence};
use crate::reach::resolve_with_long_timeout;
use crate::runtime::{Failstop, Inbox, NodeStop};

/// How long a member that does not respond delays a start, and a start on a copy.
const OBJECTION_TIME: Duration = Duration::from_millis(250);
const OBJECTION_TIME_OF_COPY: Duration = Duration::from_secs(1);
/// After this time, a server in a working majority counts as the original, whatever a single server says.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const LOG_EVERY: Duration = Duration::from_secs(30);

const ALL_URLS_ARE_NEW: &str = "--initial-cluster has new URLs for all members, but this member would contact the old ones, \
     where its originals may run. To make a cluster at the new URLs, start one member once with --force-new-cluster \
     (docs/recover.md, \"New addresses\"). To stay in the old cluster, remove --initial-cluster";

/// The parts of a node that its start needs. They do not keep the node running.
pub(super) struct CopyGuard {
    data_dir: PathBuf,
    origin: Origin,
    identity: Identity,
    is_new: bool,
    as_copy: Option<Standing>,
    given_peer_address: Option<String>,
    /// See [`super::EtcdTrust::listed`].
    listed: Vec<String>,
    presence: Arc<Presence>,
    contacts: Contacts,
    inbox: Inbox,
    failstop: Failstop,
}

impl CopyGuard {
    pub(super) fn new(shared: &Shared, data_dir: PathBuf, origin: Origin, listed: Vec<String>) -> Self {
        Self {
            data_dir,
            origin,
            identity: shared.identity.clone(),
            is_new: shared.last_at_start == LogIndex(0),
            as_copy: shared.as_copy,
            given_peer_address: shared.given_peer_address.clone(),
            listed,
            presence: shared.addresses.presence(),
            contacts: shared.peers.contacts(),
            inbox: shared.inbox.clone(),
            failstop: shared.failstop.clone(),
        }
    }

    /// Runs until the node stops.
    pub(super) async fn run(self) {
        let start = async {
            if self.wait_until_safe().await.is_some() {
                self.presence.take_part();
                self.record_origin().await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            reason = self.found_twin() => self.stop_as_twin(&reason).await,
            () = self.contacts.stopped() => {}
            () = start => {}
        }
    }

    /// Waits until this process has to stop as a twin. A server that was cut off from it may have admitted its copy
    /// instead, and must not stop the original.
    async fn found_twin(&self) -> String {
        let began = Instant::now();
        loop {
            let reason = self.presence.found_twin().await;
            let has_leader = |status: ReplicaStatus| status.raft.leader.is_some();
            if began.elapsed() < ESTABLISHED_AFTER || !self.inbox.status().await.is_ok_and(has_leader) {
                return reason;
            }
        }
    }

    /// `None` if the node has stopped.
    async fn wait_until_safe(&self) -> Option<()> {
        let (began, mut logged) = (Instant::now(), (String::new(), Instant::now()));
        // A new server has no original.
        if self.is_new && self.with_origin(Origin::is_copy).await? != Some(true) {
            return Some(());
        }
        // By its second answer, the replica has passed on the addresses in its state.
        drop(self.inbox.status().await);
        drop(self.inbox.status().await);
        if self.lists_only_new_addresses().await == Some(true) {
            self.refuse(ALL_URLS_ARE_NEW.to_owned());
            return None;
        }
        loop {
            // The record is read each time, because the operator may delete it.
            let is_copy = self.with_origin(Origin::is_copy).await? == Some(true);
            let status = self.inbox.status().await.ok()?;
            let is_alone = status.membership.all().iter().all(|id| *id == status.raft.id);
            // In place of etcd, a member gives clients its own URLs, so a copy of the only one misleads nobody.
            let mut obstacle = match is_alone && !self.identity.has_etcd_trust() {
                true => self.contacts.look_at_own_address().await,
                false => None,
            };
            if obstacle.is_none() {
                obstacle = self
                    .contacts
                    .introduce(if is_copy { OBJECTION_TIME_OF_COPY } else { OBJECTION_TIME })
                    .await;
            }
            if obstacle.is_none() && is_copy {
                obstacle = self.start_copy(&self.inbox.status().await.ok()?).await.err();
            }
            let Some(obstacle) = obstacle else { break };
            if obstacle != logged.0 || logged.1.elapsed() >= LOG_EVERY {
                tracing::warn!("{obstacle}");
                self.presence.set_obstacle(&obstacle);
                logged = (obstacle, Instant::now());
            }
            pause(began).await;
        }
        Some(())
    }

    /// Whether etcd's flags put all members at other addresses, and do not just name the known ones differently. `None`
    /// if a name cannot be resolved.
    async fn lists_only_new_addresses(&self) -> Option<bool> {
        let mut known = Vec::from_iter(self.contacts.addresses().into_iter().map(|(_, address)| address));
        if known.is_empty() || self.listed.is_empty() {
            return Some(false);
        }
        known.push(self.contacts.address_of(self.identity.node()));
        known.extend(self.identity.addresses().map(|member| member.peer_address.clone()));
        let given = self.listed.iter().chain(&self.given_peer_address);
        if given.clone().any(|address| known.contains(address)) {
            return Some(false);
        }
        let given =
            try_join_all(given.map(|address| resolve_with_long_timeout(address))).await.ok()?.concat();
        let known = join_all(known.iter().map(|address| resolve_with_long_timeout(address))).await;
        Some(!known.iter().flatten().flatten().any(|address| given.contains(address)))
    }

    /// Prepares the replica to take part on a copy. The error says what it waits for.
    async fn start_copy(&self, ReplicaStatus { raft, membership, .. }: &ReplicaStatus) -> Result<(), String> {
        if raft.damaged {
            return Ok(());
        }
        let is_voter = |id: &NodeId| *id != raft.id && membership.is_voter(*id);
        let voters = Vec::from_iter(membership.all().into_iter().filter(is_voter));
        let mut reports = if voters.is_empty() { BTreeMap::new() } else { self.ask().await };
        let silent = Vec::from_iter(
            voters.iter().filter(|id| !reports.contains_key(id)).map(|id| self.contacts.address_of(*id)),
        );
        let of_voters = Vec::from_iter(voters.iter().map(|id| reports.remove(id).unwrap_or_default()));
        let advice = match decide_start(self.as_copy, &of_voters, &Vec::from_iter(reports.into_values())) {
            CopyStart::Start => {
                tracing::info!("the data directory is a copy, and fits those of all other voters");
                return Ok(());
            }
            CopyStart::Repair => {
                tracing::warn!(
                    "the data directory is a copy: this server does not vote until it has the leader's log"
                );
                self.contacts.announce_damage();
                self.inbox.event(Event::MayBeOldCopy);
                // Messages of peers have another queue, and must not overtake the event.
                return self.inbox.status().await.map(drop).map_err(|_| "this server stops".to_owned());
            }
            CopyStart::Wait => self.advice_to_wait(&silent),
            CopyStart::Removed => {
                let reason =
                    format!("server {} was removed from the cluster: delete its data directory", raft.id);
                self.failstop.stop(NodeStop::of_replica(StopKind::Removed, reason.clone(), raft.id, ""));
                return Err(reason);
            }
            CopyStart::Differ(place) => self.advice_to_keep(voters.get(place).copied().unwrap_or(raft.id)),
        };
        Err(format!("the data directory is a copy, which may lack recent writes: {advice}"))
    }

    /// The reports of all servers that this one knows, or that have called it. One with a leader makes the others
    /// unnecessary.
    async fn ask(&self) -> BTreeMap<NodeId, Report> {
        let ask = |(id, address): (NodeId, String)| async move {
            Some((id, peer_report::parse(&self.contacts.ask(&address).await.ok()?, id, &self.identity)?))
        };
        let addresses =
            BTreeSet::from_iter(self.contacts.addresses().into_iter().chain(self.presence.callers()));
        let asked = BTreeSet::from_iter(addresses.iter().map(|(id, _)| *id)).len();
        let mut answers: FuturesUnordered<_> = addresses.into_iter().map(ask).collect();
        let mut reports = BTreeMap::<NodeId, Report>::new();
        while reports.len() < asked
            && !reports.values().any(|report| report.has_leader)
            && let Some(answer) = answers.next().await
        {
            reports.extend(answer);
        }
        reports
    }

    /// `silent` has the addresses of the voters that have not answered.
    fn advice_to_wait(&self, silent: &[String]) -> String {
        let list =
            if self.identity.has_etcd_trust() { "" } else { "list the current members in --members, or " };
        let missing = match silent {
            [] => String::new(),
            _ => format!(
                "; no answer from {}. If the members have changed since, {list}replace this server \
                 (docs/recover.md, \"A lost disk\")",
                silent.join(", ")
            ),
        };
        format!(
            "waiting until the other members have a leader, or all have started{missing}. Only if it was copied or moved \
             after this member had stopped for the last time, delete {}",
            self.origin.file.display()
        )
    }

    fn advice_to_keep(&self, best: NodeId) -> String {
        let remedy = match self.identity.has_etcd_trust() {
            true => format!(
                "start only the member at {} with --force-new-cluster, and add the others again with empty directories",
                self.contacts.address_of(best)
            ),
            false => format!(
                "stop all servers, and make a new cluster from the directory of server {best} (docs/recover.md, \"A lost majority\")"
            ),
        };
        format!("the members' copies are from different times; {remedy}")
    }

    /// Records the directory as the original, once it lacks nothing.
    async fn record_origin(&self) -> Option<()> {
        if self.with_origin(Origin::is_current).await? {
            return Some(());
        }
        let began = Instant::now();
        while self.inbox.status().await.ok()?.raft.damaged {
            pause(began).await;
        }
        if let Err(error) = self.with_origin(Origin::record_original).await? {
            tracing::warn!(%error, "cannot record which data directory is the original: an earlier copy would not be noticed");
        }
        Some(())
    }

    /// Fences the directory, because a supervisor would start the twin again until its original happens to be down.
    async fn stop_as_twin(&self, reason: &str) {
        let separate = match self.identity.has_etcd_trust() {
            true => "start it once with --force-new-cluster",
            false => "see docs/copies.md",
        };
        let reason = format!(
            "{reason}. To make a separate cluster of this copy, {separate}. To move the server here, stop the original, \
             and delete {}",
            self.data_dir.join(FENCED_FILE).display()
        );
        let (data_dir, text, origin) = (self.data_dir.clone(), reason.clone(), self.origin.clone());
        let record = move || {
            fence(&RealDisk, &data_dir, &text).map_err(std::io::Error::other)?;
            origin.record_copy()
        };
        // A twin must not keep running while it waits for a descriptor.
        if let Ok(Err(error)) = spawn_blocking(record).await {
            tracing::error!(%error, "cannot mark the data directory as a copy: do not start it again");
        }
        self.refuse(reason);
    }

    fn refuse(&self, reason: String) {
        self.failstop.stop(NodeStop::of_replica(StopKind::Refused, reason, self.identity.node(), ""));
    }

    /// Runs `work` on a thread that may wait for the disk, and for file descriptors.
    async fn with_origin<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Origin) -> T + Send + 'static,
    ) -> Option<T> {
        let (origin, retry_scope) = (self.origin.clone(), self.failstop.retry_scope.clone());
        spawn_blocking(move || retry_scope.during(|| work(&origin))).await.ok()
    }
}

/// Pauses between two looks, the longer the more time has passed since `began`.
async fn pause(began: Instant) {
    sleep((began.elapsed() / 20).clamp(PAUSE_MIN, PAUSE_MAX)).await;
}
