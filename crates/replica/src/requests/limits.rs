//! Limits on pending requests and queued bytes.

use raftmap_state::Body;

use crate::config::ReplicaConfig;
use crate::failure::Reason;

/// Refuses requests that exceed a limit.
#[derive(Debug)]
pub(crate) struct Limits {
    requests_max: usize,
    queued_bytes_max: usize,
    shutting_down: bool,
}

impl Limits {
    pub(crate) fn new(config: &ReplicaConfig) -> Self {
        let ReplicaConfig { requests_max, queued_bytes_max, .. } = *config;
        Self { requests_max, queued_bytes_max, shutting_down: false }
    }

    /// Refuses new requests from now on.
    pub(crate) fn shut_down(&mut self) {
        self.shutting_down = true;
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutting_down
    }

    /// Whether this many requests may be pending.
    pub(crate) fn check_requests(&self, requests: usize) -> Result<(), Reason> {
        if self.shutting_down {
            Err(Reason::ShuttingDown)
        } else if requests > self.requests_max {
            Err(Reason::Overloaded { limit: self.requests_max as u64 })
        } else {
            Ok(())
        }
    }

    /// Whether a command may join a queue of `queued_bytes`.
    pub(crate) fn check_queue(&self, queued_bytes: usize, body: &Body) -> Result<(), Reason> {
        if queued_bytes > 0 && queued_bytes + body.size_bytes() > self.queued_bytes_max {
            return Err(Reason::Overloaded { limit: self.queued_bytes_max as u64 });
        }
        Ok(())
    }
}

/// Whether a command may make the map larger. Others are accepted even if the disk is nearly full: clients need
/// sessions to delete keys, and must renew their locks.
pub(crate) fn grows_the_map(body: &Body) -> bool {
    match body {
        Body::Write(write) => write.may_grow_the_map(),
        Body::Part(part) => part.grows,
        Body::Commit(commit) => commit.grows,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftmap_raft::{Config, NodeId};
    use raftmap_state::{
        Delete, ElementChanges, ElementsEntry, ExtendEntry, MapName, Member, Operation, Put, PutEntry,
        SessionLimits, Txn, Write, WriteRequest,
    };

    use super::*;

    fn limits() -> Limits {
        let member = Member { node_id: NodeId(1), incarnation: 1, founding_hash: 1 };
        let config = ReplicaConfig::new(Config::new(NodeId(1), 1), member);
        Limits::new(&ReplicaConfig { requests_max: 3, queued_bytes_max: 1_000, ..config })
    }

    fn write(request: WriteRequest) -> Body {
        Body::Write(Write { map: MapName::default(), request, session: None, answer_bytes_max: 0 })
    }

    fn put(value_bytes: usize) -> PutEntry {
        PutEntry { key: Bytes::from("k"), value: Bytes::from(vec![0; value_bytes]), ttl_ms: None }
    }

    fn delete() -> Body {
        write(WriteRequest::Delete(Delete { keys: vec![Bytes::from("k")], return_previous: false }))
    }

    fn txn(operation: Operation) -> Body {
        let (conditions, then) = (Vec::new(), Vec::new());
        write(WriteRequest::Txn(Txn { conditions, then, otherwise: vec![operation] }))
    }

    #[test]
    fn requests_and_bytes_are_limited_but_an_empty_queue_accepts_a_large_write() {
        let mut limits = limits();
        let large = write(WriteRequest::Put(Put { entries: vec![put(2_000)], return_previous: false }));
        assert_eq!([3, 4].map(|requests| limits.check_requests(requests).is_ok()), [true, false]);
        assert_eq!(limits.check_queue(0, &large), Ok(()));
        assert_eq!(limits.check_queue(1, &large), Err(Reason::Overloaded { limit: 1_000 }));
        assert_eq!(limits.check_queue(1, &delete()), Ok(()));
        limits.shut_down();
        assert_eq!(limits.check_requests(1), Err(Reason::ShuttingDown));
    }

    #[test]
    fn deletions_renewals_and_sessions_do_not_grow_the_map() {
        let elements = |changes: &[Option<&str>]| {
            let changes = ElementChanges::new(changes.iter().map(|value| ("name", *value)));
            txn(Operation::Elements(ElementsEntry { changes, ..ElementsEntry::default() }))
        };
        let grows = [
            elements(&[Some("1")]),
            elements(&[None, Some("1"), Some("2"), Some("3")]),
            write(WriteRequest::Put(Put { entries: vec![put(1)], return_previous: false })),
            txn(Operation::Put(put(1))),
        ];
        let extend = ExtendEntry { key: Bytes::from("k"), ttl_ms: None };
        let shrinks = [
            delete(),
            txn(Operation::Delete(Bytes::from("k"))),
            txn(Operation::Extend(extend)),
            Body::OpenSession(SessionLimits::default()),
            Body::Time,
            elements(&[None, Some("1"), Some("2")]),
        ];
        assert!(grows.iter().all(grows_the_map) && !shrinks.iter().any(grows_the_map));
    }
}
