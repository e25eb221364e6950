//! Limits on pending requests, queued bytes and disk space.

use raftmap_state::DiskSpace;
use raftmap_state::live::Body;

use crate::config::ReplicaConfig;
use crate::event::Notice;
use crate::failure::Reason;

/// Refuses requests that exceed a limit.
#[derive(Debug)]
pub(crate) struct Limits {
    requests_max: usize,
    queued_bytes_max: usize,
    /// The last measured disk space.
    space: Option<DiskSpace>,
    shutting_down: bool,
}

impl Limits {
    pub(crate) fn new(config: &ReplicaConfig) -> Self {
        let ReplicaConfig { requests_max, queued_bytes_max, .. } = *config;
        Self { requests_max, queued_bytes_max, space: None, shutting_down: false }
    }

    /// Refuses new requests from now on.
    pub(crate) fn shut_down(&mut self) {
        self.shutting_down = true;
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutting_down
    }

    pub(crate) fn space(&self) -> Option<DiskSpace> {
        self.space
    }

    /// Updates the free disk space. Returns a notice if the disk became nearly full, or no longer is.
    pub(crate) fn measured(&mut self, space: DiskSpace) -> Option<Notice> {
        let was_low = self.is_space_low();
        self.space = Some(space);
        match (was_low, space.is_low()) {
            (false, true) => Some(Notice::SpaceLow(space)),
            (true, false) => Some(Notice::SpaceEnough(space)),
            _ => None,
        }
    }

    pub(crate) fn is_space_low(&self) -> bool {
        self.space.is_some_and(|space| space.is_low())
    }

    /// Whether this server should replace a leader for its disk. It needs an eighth more space than is required, so that
    /// disks that fill together do not take turns.
    pub(crate) fn has_room_to_lead(&self) -> bool {
        let has_room =
            |space: DiskSpace| space.free_bytes >= space.required_bytes() + space.required_bytes() / 8;
        !self.shutting_down && self.space.is_some_and(has_room)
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

    /// Whether there is enough disk space for a command. The leader decides that for all servers.
    pub(crate) fn check_space(&self, body: &Body) -> Result<(), Reason> {
        match self.space {
            Some(space) if space.is_low() && grows_the_map(body) => {
                Err(Reason::DiskFull { free_bytes: space.free_bytes, reserve_bytes: space.required_bytes() })
            }
            _ => Ok(()),
        }
    }
}

/// Whether a command may make the map larger. Others are accepted even if the disk is nearly full: clients need
/// sessions to delete keys, and must renew their locks.
fn grows_the_map(body: &Body) -> bool {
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
    fn a_nearly_full_disk_refuses_what_grows_the_map() {
        let mut limits = limits();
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
        let space = |free_bytes, upkeep_bytes| DiskSpace { free_bytes, reserve_bytes: 100, upkeep_bytes };
        let notices = [100, 99, 98, 100, 101].map(|free_bytes| limits.measured(space(free_bytes, 0)));
        let (low, enough) = (Notice::SpaceLow(space(99, 0)), Notice::SpaceEnough(space(100, 0)));
        assert_eq!(notices, [None, Some(low), None, Some(enough), None]);
        assert!(grows.iter().chain(&shrinks).all(|body| limits.check_space(body).is_ok()));
        limits.measured(space(150, 80));
        let full = Err(Reason::DiskFull { free_bytes: 150, reserve_bytes: 180 });
        assert!(grows.iter().all(|body| limits.check_space(body) == full));
        assert!(shrinks.iter().all(|body| limits.check_space(body).is_ok()));
    }
}
