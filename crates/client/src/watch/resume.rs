//! The progress of a watch: which changes are complete, and where to resume after a failure. Pure: no clock, no sockets.
//!
//! The program gets each change once, and all changes of one revision together.
//!
//! For example, revision 7 writes `c` and `d`. A server sends all changes through 5, then `c` with a position, and fails.
//! The watch holds `c` back, and resumes after 5 from that position. The next server sends `d` and says "through 8", so the
//! program gets `c` and `d` with the revision 8.

use bytes::Bytes;
use raftmap_proto::v1::{WatchRequest, WatchResponse, change};

use crate::entry::Entry;

/// What happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// The key was set, or was present when the watch started.
    Put,
    /// The expiry time changed. The value and its revision stay the same.
    Extended,
    /// The key was deleted.
    Deleted,
    /// The key expired.
    Expired,
    /// A message was [published](crate::Operation::publish) to the key. The entry holds the message as its value; the
    /// key itself did not change.
    Published,
}

/// A change to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// What happened to the key.
    pub kind: ChangeKind,
    /// The entry after the change; `None` if the key is gone. For a published message: the message.
    pub entry: Option<Entry>,
    /// The revision of the write that changed the key.
    pub revision: u64,
}

/// All changes since the last [`Changes`], up to one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Whether `changes` is the complete current state and replaces everything returned before. This happens at the
    /// start, and after an interruption for which the servers no longer have the changes.
    pub reset: bool,
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// Changes up to this revision are complete. A later watch can start [after it](crate::Watch::after).
    pub revision: u64,
    /// The cluster time, in milliseconds since the Unix epoch. Entries that have expired by then are absent, even if
    /// there was no change for them yet.
    pub time_ms: u64,
}

/// A watch, independent of the server that currently serves it.
pub(super) struct Resume {
    /// The request that resumes the watch on the next server.
    request: WatchRequest,
    /// Changes received since the last complete revision.
    pending: Vec<Change>,
    is_reset: bool,
    /// The latest known cluster time. A server that lags behind the previous one reports an earlier time.
    time_ms: u64,
}

impl Resume {
    pub(super) fn new(request: WatchRequest) -> Self {
        Self { request, pending: Vec::new(), is_reset: false, time_ms: 0 }
    }

    pub(super) fn request(&self) -> &WatchRequest {
        &self.request
    }

    /// Adds a message. Returns the changes if they are now complete up to a revision; there may be none.
    pub(super) fn receive(&mut self, message: WatchResponse) -> Option<Changes> {
        if message.reset {
            self.pending.clear();
            // The cluster time can be lower after a reset, if it was corrected.
            (self.is_reset, self.time_ms) = (true, 0);
        }
        self.pending.extend(message.changes.into_iter().filter_map(|change| {
            let kind = match change.cause.as_known()? {
                change::Cause::PUT => ChangeKind::Put,
                change::Cause::EXTENDED => ChangeKind::Extended,
                change::Cause::DELETED => ChangeKind::Deleted,
                change::Cause::EXPIRED => ChangeKind::Expired,
                change::Cause::PUBLISHED => ChangeKind::Published,
                change::Cause::UNKNOWN => return None,
            };
            let entry = Entry::detached(change.entry.into_option()?);
            let is_present = !matches!(kind, ChangeKind::Deleted | ChangeKind::Expired);
            let key = entry.key.clone();
            Some(Change { key, kind, entry: is_present.then_some(entry), revision: change.revision })
        }));
        self.request.from = message.next;
        if message.through == 0 {
            return None;
        }
        self.request.after = message.through;
        self.time_ms = self.time_ms.max(message.cluster_time_ms);
        Some(Changes {
            reset: std::mem::take(&mut self.is_reset),
            changes: std::mem::take(&mut self.pending),
            revision: message.through,
            time_ms: self.time_ms,
        })
    }
}

#[cfg(test)]
mod tests {
    use raftmap_proto::v1;

    use super::*;

    fn put(key: &'static str, revision: u64) -> v1::Change {
        let entry = v1::Entry { key: key.into(), revision, ..v1::Entry::default() };
        v1::Change { revision, cause: change::Cause::PUT.into(), entry: entry.into() }
    }

    fn after(after: u64) -> Resume {
        Resume::new(WatchRequest { after, ..WatchRequest::default() })
    }

    fn message(changes: Vec<v1::Change>, through: u64, next: &'static str) -> WatchResponse {
        WatchResponse { changes, through, next: next.into(), ..WatchResponse::default() }
    }

    fn keys(changes: Option<Changes>) -> Option<(bool, Vec<Bytes>, u64)> {
        changes.map(|Changes { reset, changes, revision, .. }| {
            (reset, changes.into_iter().map(|change| change.key).collect(), revision)
        })
    }

    #[test]
    fn incomplete_changes_are_held_back_even_across_servers() {
        let mut watch = after(0);
        assert_eq!(
            watch.receive(WatchResponse { reset: true, ..message(vec![put("a", 1)], 0, "here") }),
            None
        );
        assert_eq!((watch.request().after, &watch.request().from[..]), (0, &b"here"[..]));
        let complete = keys(watch.receive(message(vec![put("b", 2)], 7, "")));
        assert_eq!(complete, Some((true, vec!["a".into(), "b".into()], 7)));
        assert_eq!((watch.request().after, &watch.request().from[..]), (7, &b""[..]));
        assert_eq!(keys(watch.receive(message(vec![], 9, ""))), Some((false, vec![], 9)));
    }

    #[test]
    fn only_a_reset_can_lower_the_time() {
        let mut watch = after(5);
        let mut time_ms = |cluster_time_ms| {
            watch.receive(WatchResponse { cluster_time_ms, ..message(vec![], 6, "") }).unwrap().time_ms
        };
        assert_eq!([5, 0, 7].map(&mut time_ms), [5, 5, 7]);
        let reset = WatchResponse { reset: true, cluster_time_ms: 3, ..message(vec![], 8, "") };
        assert_eq!(watch.receive(reset).unwrap().time_ms, 3, "it was corrected");
    }

    #[test]
    fn a_reset_discards_pending_changes() {
        let mut watch = after(5);
        assert_eq!(watch.receive(message(vec![put("a", 6)], 0, "here")), None);
        let complete = watch.receive(WatchResponse { reset: true, ..message(vec![put("b", 8)], 8, "") });
        assert_eq!(keys(complete), Some((true, vec!["b".into()], 8)));
    }
}
