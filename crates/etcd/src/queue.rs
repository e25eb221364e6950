//! The queue behind a lock or an election: the keys `NAME/LEASE`, in the order of their creation. The oldest one is
//! first. etcd's client libraries use the same keys for their own locks, so both kinds exclude each other.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_etcd_proto::etcdserverpb::LeaseGrantRequest;
use raftmap_node::node::VersionedView;
use raftmap_node::users::MapRights;
use raftmap_state::versioned::{
    Compare, KeyValue, Keys, Operand, Operation, Outcome, Page, Position, Put, Query, Relation, Request,
    SortBy, Txn, Watcher,
};
use raftmap_state::{KeyRange, StateError};

use crate::call::{Call, MANY_KEYS};
use crate::error::{self, Error, Status};
use crate::lease;

/// The time to live of the lease for a client that names none, as in etcd.
const TTL_SECONDS: i64 = 60;
/// How far [`Queue::joined_just_before`] looks back.
const RECENT_REVISIONS: i64 = 8;

/// The keys of one name.
#[derive(Clone)]
pub(crate) struct Queue(KeyRange);

/// A client's key, once it is first in the queue.
pub(crate) struct Holder {
    pub(crate) own: KeyValue,
    /// A revision at which the key was the oldest.
    pub(crate) revision: i64,
}

/// Deletes the key that a call has created, on drop. Without that, a client that has stopped waiting would block the
/// others.
struct Waiting {
    call: Arc<Call>,
    key: Bytes,
    /// The revision that created the key. `None`: it stays, because an earlier call may hold the lock with it, or this
    /// one does.
    created: Option<i64>,
}

impl Waiting {
    /// Creates the key unless it exists.
    async fn start(call: Arc<Call>, put: Put) -> Result<Self, Error> {
        let key = put.key.clone();
        let (revision, is_new) = run_if(&call, was_created(&key, 0), Operation::Put(put)).await?;
        Ok(Self { call, key, created: is_new.then_some(revision) })
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let (Some(revision), Ok(runtime)) = (self.created, tokio::runtime::Handle::try_current()) else {
            return;
        };
        let (call, key) = (Arc::clone(&self.call), self.key.clone());
        let txn =
            Txn { compares: vec![was_created(&key, revision)], ..Txn::of(Operation::Delete(Keys::One(key))) };
        // This needs no right. If it fails, the key ends with its lease.
        runtime.spawn(async move { call.shared.write(Request::Txn(txn), None, call.node_call()).await });
    }
}

/// Holds if `key` was created in this revision; 0: if it does not exist.
pub(crate) fn was_created(key: &Bytes, revision: i64) -> Compare {
    Compare {
        keys: Keys::One(key.clone()),
        relation: Relation::Equal,
        operand: Operand::CreateRevision(revision),
    }
}

/// Runs `then` if the comparison holds. Returns the revision after that, and whether it did.
pub(crate) async fn run_if(call: &Call, compare: Compare, then: Operation) -> Result<(i64, bool), Error> {
    match call.write(Request::Txn(Txn { compares: vec![compare], ..Txn::of(then) })).await? {
        (revision, Outcome::Txn(outcome)) => Ok((revision, outcome.branches == [true])),
        (_, other) => unreachable!("the result of a transaction is {other:?}"),
    }
}

impl Queue {
    pub(crate) fn of(call: &Call, name: &[u8]) -> Result<Self, Error> {
        // "0" is the character after "/".
        let queue = Self(KeyRange { start: [name, b"/"].concat().into(), end: [name, b"0"].concat().into() });
        call.check(|rights| rights.check_read_keys(&queue.keys()))?;
        Ok(queue)
    }

    pub(crate) fn keys(&self) -> Keys {
        Keys::Range(self.0.clone())
    }

    /// The first key of the queue at this position.
    pub(crate) fn first(&self, view: &VersionedView, at: Position) -> Result<Option<KeyValue>, StateError> {
        Self::find(view, Query::all(self.keys()), at)
    }

    fn find(view: &VersionedView, query: Query, at: Position) -> Result<Option<KeyValue>, StateError> {
        let mut found = None;
        view.select(Query { sort_by: SortBy::CreateRevision, limit: 1, ..query }, at, |it| found = Some(it))?;
        Ok(found)
    }

    /// Joins the queue with a lease, or with a new one if that is 0, and waits until it is first. A lease that is in the
    /// queue already keeps its place. `expired` is the error if the key is deleted meanwhile.
    pub(crate) async fn wait(
        &self,
        call: &Arc<Call>,
        lease: i64,
        value: Bytes,
        expired: &'static str,
    ) -> Result<Holder, Error> {
        let lease = match lease {
            0 => lease::grant(call, LeaseGrantRequest { ttl: TTL_SECONDS, id: 0 }).await?.id,
            lease => lease,
        };
        let sign = if lease < 0 { "-" } else { "" };
        let key =
            Bytes::from([&self.0.start, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat());
        let may_write = |rights: &MapRights| rights.check_write_keys(&Keys::One(key.clone()));
        call.check(may_write)?;
        lease::check_owner(call, lease).await?;
        let put = Put { key: key.clone(), value: Some(value), lease: Some(lease) };
        // In a task, so that the key is also deleted if the client leaves during the put.
        let mut waiting =
            tokio::spawn(Waiting::start(Arc::clone(call), put)).await.unwrap_or(Err(error::STOPPED))?;
        let holder = tokio::select! {
            holder = self.wait_until_first(call, &key, waiting.created) => holder?,
            error = call.interrupted() => return Err(error),
        };
        call.check(may_write)?;
        waiting.created = None;
        holder.ok_or(Error::new(Status::Unknown, expired))
    }

    /// The key that was set last, if that was shortly before a revision. So clients that join in a crowd find one ahead
    /// of them without reading the whole queue.
    async fn joined_just_before(&self, call: &Call, revision: i64) -> Result<Option<KeyValue>, Error> {
        // A follower responds to a write before it has applied it.
        drop(call.view(false).await?);
        let (node, first) = (&call.shared.node, (revision - RECENT_REVISIONS).max(1));
        node.latest_watched_revision().await?;
        let page = node.watch_versioned(Watcher::new(self.keys(), first))?.read(revision - 1).await?;
        let Page::Events(mut events) = page else { return Ok(None) };
        Ok(events.pop().filter(|last| !last.is_deletion()).map(|last| last.current))
    }

    /// `None`: the key is gone.
    async fn wait_until_first(
        &self,
        call: &Call,
        key: &Bytes,
        created: Option<i64>,
    ) -> Result<Option<Holder>, Error> {
        if let Some(created) = created
            && let Some(before) = self.joined_just_before(call, created).await?
        {
            tokio::select! {
                deleted = wait_for_deletion(call, before.key, before.mod_revision) => deleted?,
                deleted = wait_for_deletion(call, key.clone(), created) => deleted?,
            }
        }
        loop {
            let (view, keys, own_key) = (call.view(false).await?, self.keys(), key.clone());
            let read = move |view: &VersionedView| {
                let Some(own) = view.get(&own_key, view.end())? else { return Ok(None) };
                let earlier = Query {
                    create_revisions: 0..=own.create_revision - 1,
                    descending: true,
                    ..Query::all(keys)
                };
                Ok(Some((own, Self::find(view, earlier, view.end())?)))
            };
            let (revision, found) = (view.revision(), call.read(&view, MANY_KEYS, read).await?);
            drop(view);
            match found {
                None => return Ok(None),
                Some((own, None)) => return Ok(Some(Holder { own, revision })),
                // Each client waits for the one before it, so that a release wakes only one.
                Some((own, Some(before))) => tokio::select! {
                    deleted = wait_for_deletion(call, before.key, revision) => deleted?,
                    deleted = wait_for_deletion(call, own.key, revision) => deleted?,
                },
            }
        }
    }
}

/// Returns when the key was deleted after `revision`, or that is no longer known.
async fn wait_for_deletion(call: &Call, key: Bytes, revision: i64) -> Result<(), Error> {
    let watcher = Watcher { puts: false, ..Watcher::new(Keys::One(key), revision + 1) };
    let mut watch = call.shared.node.watch_versioned(watcher)?;
    while watch.read(i64::MAX).await? == Page::Events(Vec::new()) {
        if !watch.is_behind() {
            watch.changed().await;
        }
    }
    Ok(())
}
