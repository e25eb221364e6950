//! Follows all changes of etcd with a watch.
//!
//! Each revision changes at least one key. So a watch of all keys shows by its events how far it is, and that none is
//! missing.

use std::time::Duration;

use connectrpc::ConnectError;
use connectrpc::client::CallOptions;
use futures::StreamExt;
use raftmap_etcd_proto::etcdserverpb::WatchCreateRequest;
use raftmap_etcd_proto::mvccpb::{Event, KeyValue};

use super::error::Error;
use crate::client::etcd::access::Access;
use crate::client::etcd::connection::{Connection, WatchResponses};
use crate::client::etcd::source::ALL_KEYS;

/// How long to wait for a change that is known to exist, before the watch counts as broken.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Replaces the connection's timeout for calls. A watch that reaches it is opened again.
const WATCH_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// How often in a row the watch may break, and the pause before all attempts but the first two.
const ATTEMPTS: u32 = 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A watch of all keys. It has its own connection, so that unread events do not block other calls.
pub(super) struct Changes<'a> {
    access: &'a Access,
    responses: Option<WatchResponses>,
    /// All changes up to this revision were returned.
    pub(super) revision: i64,
}

impl<'a> Changes<'a> {
    pub(super) fn after(access: &'a Access, revision: i64) -> Self {
        Self { access, responses: None, revision }
    }

    /// The changes of the next revisions, of which one must exist. A deletion has version 0.
    pub(super) async fn next(&mut self) -> Result<Vec<KeyValue>, Error> {
        let mut result = self.receive().await;
        for attempt in 1..ATTEMPTS {
            if !matches!(result, Err(Error::Source(_))) {
                break;
            }
            self.responses = None;
            if attempt > 1 {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            result = self.receive().await;
        }
        let changes = result?;
        self.revision = last_revision(self.revision, &changes).ok_or(Error::ChangesLost)?;
        Ok(changes)
    }

    async fn receive(&mut self) -> Result<Vec<KeyValue>, Error> {
        let responses = match &mut self.responses {
            Some(responses) => responses,
            None => self.responses.insert(watch(self.access, self.revision + 1).await?),
        };
        let mut changes = Vec::new();
        loop {
            let response = tokio::time::timeout(RESPONSE_TIMEOUT, responses.next())
                .await
                .map_err(|_| ConnectError::deadline_exceeded("the watch has stalled"))?
                .ok_or_else(|| ConnectError::unavailable("the watch has ended"))??;
            if response.compact_revision > 0 {
                return Err(Error::ChangesLost);
            }
            if response.canceled {
                let reason = format!("the watch was canceled: {}", response.cancel_reason);
                return Err(ConnectError::unavailable(reason).into());
            }
            changes.extend(response.events.into_iter().filter_map(|Event { mut kv, .. }| kv.take()));
            // A fragment can end within a revision.
            if !response.fragment && !changes.is_empty() {
                return Ok(changes);
            }
        }
    }
}

async fn watch(access: &Access, start_revision: i64) -> Result<WatchResponses, ConnectError> {
    let create = WatchCreateRequest {
        key: ALL_KEYS,
        range_end: ALL_KEYS,
        start_revision,
        fragment: true,
        ..WatchCreateRequest::default()
    };
    Connection::open(access).await?.watch(create, CallOptions::default().with_timeout(WATCH_TIMEOUT)).await
}

/// The revision after `changes`; `None` if they skip one. Some versions of etcd omit a deletion from a watch if they
/// were compacted at exactly its revision.
fn last_revision(before: i64, changes: &[KeyValue]) -> Option<i64> {
    let mut revisions = changes.iter().map(|change| change.mod_revision);
    revisions.try_fold(before, |last, next| (last..=last + 1).contains(&next).then_some(next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_revision_is_noticed() {
        let changes = |revisions: [i64; 3]| {
            revisions.map(|mod_revision| KeyValue { mod_revision, ..KeyValue::default() })
        };
        assert_eq!(last_revision(4, &changes([5, 5, 6])), Some(6));
        assert_eq!(last_revision(3, &changes([5, 5, 6])), None);
        assert_eq!(last_revision(4, &changes([5, 7, 8])), None);
    }
}
