//! Starts one watch.

use bytes::Bytes;
use raftmap::api::{Code, Failure};
use raftmap::front::EtcdCall;
use raftmap::node::VersionedWatch;
use raftmap::state::versioned::{Keys, Watcher};
use raftmap_etcd_proto::etcdserverpb::WatchCreateRequest;
use raftmap_etcd_proto::etcdserverpb::watch_create_request::FilterType;

use crate::call::Call;
use crate::error::Error;
use crate::kv::keys_of;
use crate::wire::known;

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

impl Watch {
    /// Starts a watch; after `revision`, unless the request names its own start.
    pub(super) fn start(call: &Call, request: &WatchCreateRequest, revision: i64) -> Result<Self, Refusal> {
        let refuse = |error: Error| {
            call.http.record(EtcdCall::Wait, "etcd watch", error.failure.as_deref());
            Refusal(error.as_reason())
        };
        // The empty key stands for the lowest one.
        let key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() };
        let keys = keys_of(key, request.range_end.clone()).map_err(refuse)?;
        if matches!(&keys, Keys::Range(range) if !range.contains(&range.start)) {
            return Err(Refusal("mvcc: watcher range is empty".to_owned()));
        }
        Self::of_keys(call, request, keys, revision).map_err(refuse)
    }

    fn of_keys(call: &Call, request: &WatchCreateRequest, keys: Keys, revision: i64) -> Result<Self, Error> {
        call.check(|rights| rights.check_read_keys(&keys))?;
        let filters =
            request.filters.iter().map(|filter| known("filters", *filter)).collect::<Result<Vec<_>, _>>()?;
        let start_revision = match request.start_revision {
            ..0 => return Err(Error::invalid("start_revision is negative")),
            0 => revision + 1,
            start => start,
        };
        let permit = call.shared.watches.clone().try_acquire_owned().map_err(|_| {
            Error::explained(Failure::not_applied(Code::Overloaded, "this server has too many watches"))
        })?;
        let watcher = Watcher {
            puts: !filters.contains(&FilterType::NOPUT),
            deletions: !filters.contains(&FilterType::NODELETE),
            previous: request.prev_kv,
            ..Watcher::new(keys, start_revision)
        };
        Ok(Self {
            changes: call.shared.node.watch_versioned(watcher)?,
            start_revision,
            has_fragments: request.fragment,
            notifies_progress: request.progress_notify,
            is_idle: true,
            _counted: Box::new((permit, call.http.count_watch())),
        })
    }
}
