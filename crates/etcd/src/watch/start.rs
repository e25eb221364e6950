//! Starts one watch. That may wait for a leader or for room, while the other watches of the stream continue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftmap_etcd_proto::etcdserverpb::WatchCreateRequest;
use raftmap_etcd_proto::etcdserverpb::watch_create_request::FilterType;
use raftmap_node::Backend;
use raftmap_node::api::{Code, Failure};
use raftmap_node::front::EtcdCall;
use raftmap_node::node::VersionedWatch;
use raftmap_state::versioned::{Keys, Watcher};
use tokio::time::timeout;

use crate::call::Call;
use crate::encoding::format::known;
use crate::error::Error;
use crate::kv::keys_of;

/// How long a watch waits for room if it is the first of its stream, and if there are others. Then the stream ends:
/// only that makes etcd's clients try another server, where they resume all its watches.
const ROOM_WAIT: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(10)];

/// A running watch.
pub(super) struct Watch {
    pub(super) changes: VersionedWatch,
    pub(super) start_revision: i64,
    pub(super) has_fragments: bool,
    pub(super) notifies_progress: bool,
    /// Whether it had no events since the last progress notifications.
    pub(super) is_idle: bool,
    /// Counts it for the limit and the metric.
    _counted: Box<dyn Send + Sync>,
}

/// Why a watch does not start. The other watches of its stream continue.
pub(super) struct Refusal(pub(super) String);

impl Refusal {
    pub(super) fn of(call: &Call, error: &Error) -> Self {
        call.http.record(EtcdCall::Wait, "etcd watch", error.failure.as_deref());
        Self(error.as_reason())
    }
}

/// A request for a watch.
pub(super) struct Start {
    pub(super) call: Arc<Call>,
    pub(super) request: WatchCreateRequest,
    /// Whether to learn first what other servers have acknowledged. A watch from now on must not begin before that.
    pub(super) asks_leader: bool,
    pub(super) has_others: bool,
}

pub(super) struct Started {
    /// The ID that the client wants; 0: any.
    pub(super) id: i64,
    pub(super) revision: i64,
    pub(super) compacted: i64,
    pub(super) watch: Result<Watch, Refusal>,
}

impl Start {
    /// An error ends the stream: this server cannot serve the watch, but another one may.
    pub(super) async fn run(self) -> Result<Started, Error> {
        let Self { call, request, asks_leader, has_others } = self;
        // Without a leader, it begins at this server's revision, as in etcd.
        let confirmed =
            if asks_leader && call.shared.becomes_ready().await { call.view(false).await.ok() } else { None };
        let view = match confirmed {
            Some(view) => view,
            None => call.view(true).await?,
        };
        let (id, revision, compacted) = (request.watch_id, view.revision(), view.compacted());
        drop(view);
        let version = call.shared.users_version();
        let watcher = match watcher_of(&call, &request, revision) {
            Err(_) if call.users_have_changed(version).await => watcher_of(&call, &request, revision),
            watcher => watcher,
        };
        let watcher = match watcher {
            Ok(watcher) => watcher,
            Err(refusal) => return Ok(Started { id, revision, compacted, watch: Err(refusal) }),
        };
        let room =
            timeout(ROOM_WAIT[usize::from(has_others)], Arc::clone(&call.shared.watches).acquire_owned());
        let Ok(Ok(permit)) = room.await else {
            let reason = "this server has reached its limit of concurrent watches (--watches-max)";
            return Err(Failure::not_applied(Code::Overloaded, reason).into());
        };
        let watch = Watch {
            start_revision: watcher.next,
            changes: call.shared.node.watch_versioned(watcher)?,
            has_fragments: request.fragment,
            notifies_progress: request.progress_notify,
            is_idle: true,
            _counted: Box::new((permit, call.http.count_watch())),
        };
        Ok(Started { id, revision, compacted, watch: Ok(watch) })
    }
}

/// What a request watches; after `revision`, unless it names its own start.
fn watcher_of(call: &Call, request: &WatchCreateRequest, revision: i64) -> Result<Watcher, Refusal> {
    let refuse = |error: Error| Refusal::of(call, &error);
    // The empty key stands for the lowest one.
    let key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() };
    let keys = keys_of(key, request.range_end.clone()).map_err(refuse)?;
    if matches!(&keys, Keys::Range(range) if !range.contains(&range.start)) {
        return Err(Refusal("mvcc: watcher range is empty".to_owned()));
    }
    call.check(|rights| rights.check_read_keys(&keys)).map_err(refuse)?;
    call.shared.node.limits().check_keys(&keys).map_err(|invalid| refuse(invalid.into()))?;
    let filters: Result<Vec<_>, _> = request.filters.iter().map(|filter| known("filters", *filter)).collect();
    let filters = filters.map_err(refuse)?;
    let start_revision = match request.start_revision {
        ..0 => return Err(refuse(Error::invalid("start_revision is negative"))),
        0 => revision + 1,
        start => start,
    };
    Ok(Watcher {
        puts: !filters.contains(&FilterType::NOPUT),
        deletions: !filters.contains(&FilterType::NODELETE),
        previous: request.prev_kv,
        ..Watcher::new(keys, start_revision)
    })
}
