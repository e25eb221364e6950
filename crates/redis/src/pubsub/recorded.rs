//! What the replicated records say about keyspace notifications: the setting, and which databases have subscribers.
//!
//! The [counts](super::counts) tell of a subscriber at once, but only while two servers have a link. So each server also
//! records the databases of its subscribers. Then they miss no events of a server that only reaches the leader.
//!
//! A record outlasts its server: writes keep logging their events until its Redis port returns or it is removed.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_node::ReadAndWrite;
use raftmap_node::api::Call;
use raftmap_node::node::Node;
use raftmap_redis_data::notification::{DatabaseSet, Flags};
use raftmap_state::redis::NOTIFY_KEY;
use raftmap_state::{Records, RecordsChange, locked};
use tracing::debug;

use super::setting::History;

/// The field of a member with its databases.
const DATABASES_FIELD: &str = "redis subscribers";
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

fn decode_bits(value: &Bytes) -> Option<u16> {
    value.first_chunk().copied().map(u16::from_le_bytes)
}

/// Adds `notify-keyspace-events` to a change of settings, unless it has this value.
pub(crate) fn store_flags(records: &Records, flags: Flags, change: &mut RecordsChange) {
    if records.get(NOTIFY_KEY).and_then(decode_bits) != Some(flags.0) {
        change.set(NOTIFY_KEY, flags.0.to_le_bytes().to_vec());
    }
}

/// The records at one revision, decoded.
#[derive(Default)]
pub(super) struct View {
    records: Arc<Records>,
    pub(super) settings: History,
    /// The databases with subscribers at other servers.
    pub(super) elsewhere: DatabaseSet,
}

pub(super) struct Recorded {
    node: Node,
    last: Mutex<Arc<View>>,
}

impl Recorded {
    pub(super) fn new(node: Node) -> Self {
        Self { node, last: Mutex::default() }
    }

    pub(super) fn view(&self) -> Arc<View> {
        let mut last = locked(&self.last);
        let records = self.node.records();
        if !Arc::ptr_eq(&last.records, &records) {
            let (mut settings, own) = (last.settings.clone(), self.node.identity().node());
            if let Some(bits) = records.get(NOTIFY_KEY).and_then(decode_bits) {
                settings.note(records.version(NOTIFY_KEY).0, Flags(bits));
            }
            let others = records.of_members(DATABASES_FIELD).filter(|(id, _)| *id != own);
            let bits = others.filter_map(|(_, value)| decode_bits(value)).fold(0, |all, bits| all | bits);
            *last = Arc::new(View { records, settings, elsewhere: DatabaseSet(bits) });
        }
        Arc::clone(&last)
    }

    /// Records the databases with subscribers at this server, if they have changed.
    pub(super) async fn correct_own(&self, databases: DatabaseSet) {
        let view = self.view();
        if !*self.node.readiness().borrow() {
            return;
        }
        let key = Records::member_key(self.node.identity().node(), DATABASES_FIELD);
        if view.records.get(&key).and_then(decode_bits).unwrap_or(0) == databases.0 {
            return;
        }
        let mut change = RecordsChange::default();
        change.if_unchanged(&view.records, key.clone());
        match databases.is_empty() {
            true => change.delete(key),
            false => change.set(key, databases.0.to_le_bytes().to_vec()),
        }
        let call = Call { request_id: String::new(), deadline: Instant::now() + WRITE_TIMEOUT, trace: None };
        if let Err(failure) = self.node.change_records(change, None, call).await {
            debug!(reason = failure.reason, "cannot record the databases with subscribers yet");
        }
    }
}
