//! Reads strings without a draft, for `GET` and `MGET`.

use bytes::Bytes;
use raftmap_redis_data::collection::Type;
use raftmap_redis_data::draft::can_exist;
use raftmap_redis_data::reply::Reply;
use raftmap_state::KeyHead;

use super::{Map, MapError, Snapshot};
use crate::host::now;

/// For more, a draft checks the limit of replies, and divides the work.
const BYTES_MAX: usize = 256 << 10;

impl Map {
    /// The string of each key, or null. Returns `None` if the keys need a draft: one is unreadable, overdue or of
    /// another type, or the strings are large.
    pub(crate) async fn strings(
        &self,
        snapshot: &Snapshot,
        keys: Vec<Bytes>,
    ) -> Result<Option<Vec<Reply>>, MapError> {
        let (snapshot, name, count) = (snapshot.clone(), self.name.clone(), keys.len());
        let now_ms = self.node.cluster_clock().now_ms();
        let read = move || {
            let view = &snapshot.0.view;
            let (map, mut replies, mut bytes) = (view.map(&name).ok()?, Vec::with_capacity(count), 0);
            for key in &keys {
                let head = if can_exist(key) { view.head(map, key).ok()? } else { None };
                let Some(KeyHead { record, unread, .. }) = head else {
                    replies.push(Reply::Null);
                    continue;
                };
                bytes += unread.as_ref().map_or(record.value.len(), |unread| unread.bytes());
                let is_overdue = record.expires_at_ms.is_some_and(|time_ms| time_ms.get() <= now_ms);
                if is_overdue || bytes > BYTES_MAX || Type::of(&record.value) != Type::String {
                    return None;
                }
                replies.push(Reply::Bulk(unread.map_or(Ok(record.value), |unread| view.read(&unread)).ok()?));
            }
            Some(replies)
        };
        Ok(self.node.read_keys(count, now() + self.timeout, read).await?)
    }
}
