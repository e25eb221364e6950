//! A database: one map of the cluster. Reads use this server's state directly; writes are retried after a
//! failover, and never applied twice.

pub(crate) mod cursors;
pub(crate) mod databases;
mod error;
mod fresh_views;
mod gets;
pub(crate) mod listing;
pub(crate) mod places;
pub(crate) mod receipts;
pub(crate) mod scan;
mod write;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raftmap_client::Client;
use raftmap_node::api::{Consistency, ReadOptions};
use raftmap_node::users::{MapRights, Rights};
use raftmap_raft::LogIndex;
use raftmap_redis_data::collection::Type;
use raftmap_redis_data::command::Command;
use raftmap_redis_data::draft::{Draft, KeyState};
use raftmap_redis_data::limits::Limits;
use raftmap_redis_data::notification::DatabaseSet;
use raftmap_redis_data::refusal::{NO_PERMISSION, Refusal};
use raftmap_redis_data::source::{Source, ViewSource, map_name};
use raftmap_redis_data::timers::{self, is_timer};
use raftmap_redis_data::topic::TopicKind;
use raftmap_state::{Claim, KeyCount, MapName, MapSize, Tracked};

pub(crate) use self::error::MapError;
use self::fresh_views::{FreshViews, call};
pub(crate) use self::write::{CommitOutcome, change_of, deletion_of};
use crate::host::{Backend, HeldTurn, KeyChanges, Node, StateView, now};

/// One map of a cluster, shared by all connections of a server.
pub(crate) struct Map {
    pub(crate) database: usize,
    name: MapName,
    pub(crate) node: Node,
    limits: Limits,
    /// The revision of the latest write of this server, which its stale reads include. All databases share it, because
    /// revisions are cluster-wide.
    last_write: Arc<AtomicU64>,
    fresh_views: Arc<FreshViews>,
    /// The time limit for a request to the map.
    pub(crate) timeout: Duration,
}

/// The states of some keys at one revision.
struct States {
    of_keys: Vec<(Bytes, KeyState)>,
    revision: LogIndex,
    /// A key whose expiry time has passed.
    overdue: Option<Bytes>,
    with_expired_fields: Vec<Bytes>,
}

/// Keys at the start of a `WATCH`.
pub(crate) struct Watch {
    pub(crate) states: Vec<(Bytes, KeyState)>,
    pub(crate) tracked: Tracked,
    /// The removal of these hashes' expired fields will count as a change.
    pub(crate) with_expired_fields: Vec<Bytes>,
}

/// The state of this server at one revision.
#[derive(Clone)]
pub(crate) struct Snapshot(Arc<ViewSource<StateView>>);

/// A message on the channel of another database's notifications would pass for a change there.
fn may_announce(rights: &Rights, channel: &Bytes) -> bool {
    let mut databases = DatabaseSet::of_topic(&TopicKind::Channel.named(channel.clone())).without(0).iter();
    databases.all(|database| rights.in_map(&map_name(database)).write().cover(b"", b""))
}

impl Snapshot {
    pub(crate) fn revision(&self) -> LogIndex {
        self.0.view.revision()
    }

    /// Fails if a read from it has failed. What was read is then invalid, and the server stops, unless only a value is damaged.
    pub(crate) fn check(&self) -> Result<(), MapError> {
        let Some(error) = self.0.take_error() else { return Ok(()) };
        let (is_bad_value, failure) = (error.is_bad_value(), self.0.view.fail(error));
        Err(if is_bad_value { MapError::of_bad_value(&failure) } else { failure.into() })
    }
}

impl Map {
    /// For scans.
    fn client(&self) -> Client {
        self.node.client().map(self.name.as_str())
    }

    /// What a user may do in this map.
    pub(crate) fn rights<'a>(&self, rights: &'a Rights) -> &'a MapRights {
        rights.in_map(&self.name)
    }

    /// Checks the permission to read all keys of a command in this map, and to write them if it writes. Channels are
    /// keys of the default map.
    pub(crate) fn check_rights(
        &self,
        rights: &Rights,
        command: &Command,
        words: &[Bytes],
    ) -> Result<(), Refusal> {
        let is_channel = command.names_channels();
        if command.publishes() && !may_announce(rights, &words[0]) {
            return Err(NO_PERMISSION);
        }
        let rights = if is_channel { rights.in_map(&MapName::default()) } else { self.rights(rights) };
        // Events are published under the name of a timer.
        let is_barred = |key: &Bytes| is_channel && is_timer(key);
        let may = |(nth, key): (usize, &Bytes)| {
            let is_written = command.writes && nth >= command.keys.only_read();
            rights.read().contains(key) && (!is_written || rights.write().contains(key)) && !is_barred(key)
        };
        if command.keys.of(words).enumerate().all(may) { Ok(()) } else { Err(NO_PERMISSION) }
    }

    /// Opens a snapshot. A fresh one has all acknowledged writes; any other one has at least those of this server.
    pub(crate) async fn snapshot(&self, is_fresh: bool) -> Result<Snapshot, MapError> {
        let view = if is_fresh {
            self.fresh_views.open().await?
        } else {
            let min_revision = LogIndex(self.last_write.load(Ordering::Relaxed));
            let options = ReadOptions { consistency: Consistency::Stale, min_revision };
            self.node.open_state(options, call(self.timeout)).await?
        };
        Ok(Snapshot(Arc::new(ViewSource::new(view))))
    }

    /// Starts a draft on a snapshot.
    pub(crate) fn draft(&self, snapshot: &Snapshot) -> Draft {
        let source: Arc<dyn Source> = Arc::clone(&snapshot.0) as _;
        Draft::new(source, self.database, *self.node.limits(), self.node.cluster_clock().now_ms())
            .with_limits(self.limits)
    }

    /// Runs `read`, which reads about `rows` rows, on a thread where it blocks no other clients.
    pub(crate) async fn read_rows<T: Send + 'static>(
        &self,
        rows: usize,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, MapError> {
        Ok(self.node.read_rows(rows, now() + self.timeout, read).await?)
    }

    /// Runs `read`, which changes nothing, on a draft with all acknowledged writes.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        rows: usize,
        read: impl FnOnce(&mut Draft) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, MapError> {
        let snapshot = self.snapshot(true).await?;
        let mut draft = self.draft(&snapshot);
        let result = self.read_rows(rows, move || read(&mut draft)).await?;
        snapshot.check().and(result.map_err(MapError::Invalid))
    }

    pub(crate) fn changes(&self, keys: &[Bytes]) -> KeyChanges {
        self.node.key_changes(self.name.clone(), keys)
    }

    /// The names of the first timers that are due at once, or since at most `age_ms`.
    pub(crate) async fn due_timers(&self, age_ms: u64, limit: usize) -> Result<Vec<Bytes>, MapError> {
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        let first = |range| self.node.first_keys(self.name.clone(), range, limit);
        let due = first(timers::due(self.node.cluster_clock().now_ms(), age_ms)).await?;
        Ok(BTreeSet::from_iter(first(timers::immediate()).await?.into_iter().chain(due))
            .into_iter()
            .collect())
    }

    /// The current revision. It includes everything acknowledged so far.
    pub(crate) async fn revision(&self) -> Result<u64, MapError> {
        Ok(self.snapshot(true).await?.revision().0)
    }

    /// Keeps the keys that exist and whose type has this name. Unlike a scan with values, this reads only their start.
    pub(crate) async fn keys_of_type(
        &self,
        mut keys: Vec<Bytes>,
        name: String,
    ) -> Result<Vec<Bytes>, MapError> {
        let snapshot = self.snapshot(true).await?;
        let (source, database, rows) = (Arc::clone(&snapshot.0), self.database, keys.len());
        let read = move || {
            let kind = |key: &Bytes| source.head(database, key).map(|head| Type::of(&head.record.value));
            keys.retain(|key| kind(key).is_some_and(|kind| kind.name() == name));
            keys
        };
        let keys = self.read_rows(rows, read).await?;
        snapshot.check().map(|()| keys)
    }

    async fn read_states(&self, keys: Vec<Bytes>) -> Result<States, MapError> {
        self.read(keys.len(), move |draft| {
            let mut with_expired_fields = Vec::new();
            let read = |key: Bytes| {
                let (state, has_expired_fields) = draft.read_state(&key);
                with_expired_fields.extend(has_expired_fields.then(|| key.clone()));
                (key, state)
            };
            let of_keys = keys.into_iter().map(read).collect();
            Ok(States { of_keys, revision: draft.revision(), overdue: draft.overdue(), with_expired_fields })
        })
        .await
    }

    /// Starts to watch keys for a client.
    pub(crate) async fn watch(&self, keys: Vec<Bytes>) -> Result<Watch, MapError> {
        let tracked = self.node.track(&self.name, &keys);
        let mut states = self.read_states(keys.clone()).await?;
        if let Some(overdue) = states.overdue {
            self.advance_time(overdue).await?;
            states = self.read_states(keys).await?;
        }
        let States { of_keys, revision, with_expired_fields, .. } = states;
        Ok(Watch { states: of_keys, tracked: tracked.since(revision), with_expired_fields })
    }

    /// Whether a user may remove all keys at once.
    pub(crate) fn may_clear(&self, rights: &Rights) -> bool {
        self.rights(rights).write().cover(b"", b"")
    }

    pub(crate) async fn count_keys(&self) -> Result<KeyCount, MapError> {
        Ok(self.node.count_keys(self.name.clone(), call(self.timeout)).await?)
    }

    /// Adds about `rows_max` further rows of this map to its size.
    pub(crate) async fn measure(
        &self,
        snapshot: &Snapshot,
        mut size: MapSize,
        rows_max: u64,
    ) -> Result<MapSize, MapError> {
        let (source, name) = (Arc::clone(&snapshot.0), self.name.clone());
        let read = move || source.view.measure(&name, &mut size, rows_max).map(|()| size);
        let measured = self.read_rows(usize::try_from(rows_max).unwrap_or(usize::MAX), read).await?;
        measured.map_err(|error| snapshot.0.view.fail(error).into())
    }

    /// Waits for a turn. Any later snapshot has all writes before it.
    pub(crate) async fn take_turn(
        &self,
        claim: Claim,
        keys: Arc<[(MapName, Bytes)]>,
    ) -> Result<HeldTurn, MapError> {
        let (turn, revision) =
            self.node.take_turn(claim, keys, self.timeout).await.map_err(MapError::of_write)?;
        self.last_write.fetch_max(revision.0, Ordering::Relaxed);
        Ok(turn)
    }
}
