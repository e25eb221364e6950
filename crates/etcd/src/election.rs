//! Elections: locks whose holder, the leader, publishes a value.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream};
use raftmap_etcd_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use raftmap_node::node::{VersionedView, VersionedWatch};
use raftmap_state::versioned::{KeyValue, Keys, Operation, Page, Position, Put, Rejection, Watcher};

use crate::call::{Call, MANY_KEYS};
use crate::encoding::format::key_value;
use crate::error::{Error, Status};
use crate::lease;
use crate::queue::{Queue, run_if, was_created};

const NOT_LEADER: &str = "election: not leader";
const NO_LEADER_KEY: Error = Error::new(Status::Unknown, "\"leader\" field must be provided");

pub(crate) async fn campaign(call: &Arc<Call>, request: CampaignRequest) -> Result<CampaignResponse, Error> {
    let CampaignRequest { name, lease, value } = request;
    let holder = Queue::of(call, &name)?.wait(call, lease, value.clone(), NOT_LEADER).await?;
    let KeyValue { key, create_revision: rev, lease, value: published, .. } = holder.own;
    let leader = LeaderKey { name, key, rev, lease };
    // The key is that of an earlier campaign.
    let revision = if published == value { holder.revision } else { publish(call, &leader, value).await? };
    Ok(CampaignResponse { header: call.shared.header(revision).into(), leader: leader.into() })
}

pub(crate) async fn proclaim(call: &Call, request: ProclaimRequest) -> Result<ProclaimResponse, Error> {
    let revision = publish(call, request.leader.as_option().ok_or(NO_LEADER_KEY)?, request.value).await?;
    Ok(ProclaimResponse { header: call.shared.header(revision).into() })
}

/// Changes the value of a leader, and returns the revision.
async fn publish(call: &Call, leader: &LeaderKey, value: Bytes) -> Result<i64, Error> {
    call.check(|rights| rights.check_write_keys(&Keys::One(leader.key.clone())))?;
    lease::check_owner(call, leader.lease).await?;
    let put = Operation::Put(Put { key: leader.key.clone(), value: Some(value), lease: Some(leader.lease) });
    match run_if(call, was_created(&leader.key, leader.rev), put).await? {
        (revision, true) => Ok(revision),
        (_, false) => Err(Error::new(Status::Unknown, NOT_LEADER)),
    }
}

pub(crate) async fn resign(call: &Call, request: ResignRequest) -> Result<ResignResponse, Error> {
    let leader = request.leader.as_option().ok_or(NO_LEADER_KEY)?;
    let key = Keys::One(leader.key.clone());
    call.check(|rights| rights.check_write_keys(&key))?;
    let (revision, _) = run_if(call, was_created(&leader.key, leader.rev), Operation::Delete(key)).await?;
    Ok(ResignResponse { header: call.shared.header(revision).into() })
}

pub(crate) async fn leader(call: &Call, request: LeaderRequest) -> Result<LeaderResponse, Error> {
    let (queue, view) = (Queue::of(call, &request.name)?, call.view(false).await?);
    let first = first_at(call, &queue, &view, view.revision()).await?;
    Ok(response(call, view.revision(), first.ok_or(Error::new(Status::Unknown, "election: no leader"))?))
}

async fn first_at(
    call: &Call,
    queue: &Queue,
    view: &VersionedView,
    revision: i64,
) -> Result<Option<KeyValue>, Error> {
    let (queue, at) = (queue.clone(), Position::after(revision));
    if !view.keeps(at) {
        return Err(Rejection::Compacted.into());
    }
    call.read(view, MANY_KEYS, move |view| queue.first(view, at)).await
}

fn response(call: &Call, revision: i64, leader: KeyValue) -> LeaderResponse {
    LeaderResponse { header: call.shared.header(revision).into(), kv: key_value(leader).into() }
}

/// Streams the current leader, and then each new leader and each of their values.
pub(crate) async fn observe(
    call: Arc<Call>,
    request: LeaderRequest,
) -> Result<impl Stream<Item = Result<LeaderResponse, Error>> + Send, Error> {
    let (queue, revision) = (Queue::of(&call, &request.name)?, call.view(false).await?.revision());
    let watch = call.shared.node.watch_versioned(Watcher::new(queue.keys(), revision + 1))?;
    let observer = Observer { call, queue, watch, revisions: VecDeque::from([revision]), last: None };
    Ok(stream::unfold(observer, |mut observer| async { Some((observer.next().await, observer)) }))
}

struct Observer {
    call: Arc<Call>,
    queue: Queue,
    watch: VersionedWatch,
    /// The revisions in which the queue has changed, and which are not examined yet.
    revisions: VecDeque<i64>,
    last: Option<KeyValue>,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Error> {
        loop {
            while let Some(revision) = self.revisions.pop_front() {
                self.call.check(|rights| rights.check_read_keys(&self.queue.keys()))?;
                let first = first_at(&self.call, &self.queue, &self.call.view(true).await?, revision).await?;
                if let Some(leader) = first.filter(|first| self.last.as_ref() != Some(first)) {
                    return Ok(response(&self.call, revision, self.last.insert(leader).clone()));
                }
            }
            if !self.watch.is_behind() {
                self.watch.changed().await;
            }
            match self.watch.read(i64::MAX).await? {
                Page::Events(events) => {
                    self.revisions.extend(events.iter().map(|event| event.current.mod_revision))
                }
                Page::Compacted(_) => return Err(Rejection::Compacted.into()),
            }
        }
    }
}
