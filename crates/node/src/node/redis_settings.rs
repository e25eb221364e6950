//! Carries out `Contents/Settings`, on the records that the Redis port follows.

use raftmap_proto::v1;
use raftmap_state::RecordsChange;
use raftmap_state::redis::{MAXMEMORY_KEY, NOTIFY_KEY};
use raftmap_state::validate::InvalidRequest;

use super::Node;
use crate::api::{Call, Failure, ReadOptions};

/// One bit for each letter of `notify-keyspace-events`.
const EVENTS_MAX: u16 = (1 << 13) - 1;

impl Node {
    pub(super) async fn redis_settings(
        &self,
        request: v1::SettingsRequest,
        call: Call,
    ) -> Result<v1::SettingsResponse, Failure> {
        let mut change = RecordsChange::default();
        if let Some(events) = request.redis_events {
            let events = u16::try_from(events).ok().filter(|events| *events <= EVENTS_MAX);
            let unknown = InvalidRequest::Number { field: "redis_events", reason: "has an unknown bit" };
            change.set(NOTIFY_KEY, events.ok_or(unknown)?.to_le_bytes().to_vec());
        }
        if let Some(bytes) = request.redis_maxmemory {
            change.set(MAXMEMORY_KEY, bytes.to_le_bytes().to_vec());
        }
        if !change.is_empty() {
            self.change_records(change, None, call.clone()).await?;
        }
        self.await_readable(ReadOptions::default(), call).await?;
        let records = self.records();
        let events = records.get(NOTIFY_KEY).and_then(|value| value.first_chunk().copied());
        let maxmemory = records.get(MAXMEMORY_KEY).and_then(|value| value.first_chunk().copied());
        Ok(v1::SettingsResponse {
            redis_events: events.map_or(0, u16::from_le_bytes).into(),
            redis_maxmemory: maxmemory.map_or(0, u64::from_le_bytes),
            ..v1::SettingsResponse::default()
        })
    }
}
