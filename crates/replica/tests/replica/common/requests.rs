//! Requests of clients, and their results.

use bytes::Bytes;
use raftmap_raft::{Ctx, LogIndex};
use raftmap_replica::{Event, Failure, Request, RequestKind};
use raftmap_state::{Answer, MapName, Put, PutEntry, TraceContext, WriteRequest};

use super::Cluster;

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Completion {
    Answered(Answer),
    Failed(Failure),
    /// A read: the value of the requested key.
    Read(Option<Bytes>),
}

impl Cluster {
    /// Sends a request with a timeout of `timeout_ms`.
    pub(crate) fn request(&mut self, id: u64, timeout_ms: u64, kind: RequestKind) -> Ctx {
        self.request_traced(id, timeout_ms, kind, None)
    }

    pub(crate) fn request_traced(
        &mut self,
        id: u64,
        timeout_ms: u64,
        kind: RequestKind,
        trace: Option<TraceContext>,
    ) -> Ctx {
        let ctx = Ctx(self.next_ctx);
        self.next_ctx += 1;
        let deadline_ms = self.now.monotonic_ms + timeout_ms;
        self.event(id, Event::Request(Request { ctx, deadline_ms, kind, trace }));
        ctx
    }

    pub(crate) fn put(&mut self, id: u64, key: &str, value: &str) -> Ctx {
        self.request(id, 10_000, put(key, value))
    }

    pub(crate) fn read(&mut self, id: u64, key: &str) -> Ctx {
        self.read_with(id, key, true, LogIndex(0))
    }

    /// Starts a linearizable read that can wait for an election.
    pub(crate) fn request_read(&mut self, id: u64, key: &str, timeout_ms: u64) -> Ctx {
        let kind = RequestKind::Read { linearizable: true, min_revision: LogIndex(0) };
        let ctx = self.request(id, timeout_ms, kind);
        self.note_read(id, ctx, key)
    }

    pub(crate) fn read_with(
        &mut self,
        id: u64,
        key: &str,
        linearizable: bool,
        min_revision: LogIndex,
    ) -> Ctx {
        let ctx = self.request(id, 10_000, RequestKind::Read { linearizable, min_revision });
        self.note_read(id, ctx, key)
    }

    fn note_read(&mut self, id: u64, ctx: Ctx, key: &str) -> Ctx {
        self.nodes.get_mut(&id).unwrap().reads.insert(ctx, Bytes::copy_from_slice(key.as_bytes()));
        ctx
    }

    pub(crate) fn completion_of(&self, ctx: Ctx) -> &Completion {
        self.ended.get(&ctx).unwrap_or_else(|| panic!("request {ctx} has not ended"))
    }

    pub(crate) fn failure_of(&self, ctx: Ctx) -> &Failure {
        match self.completion_of(ctx) {
            Completion::Failed(failure) => failure,
            other => panic!("request {ctx} did not fail: {other:?}"),
        }
    }

    pub(super) fn end(&mut self, ctx: Ctx, end: Completion) {
        let earlier = self.ended.insert(ctx, end);
        assert!(earlier.is_none(), "request {ctx} ended twice");
    }
}

/// A write without a session.
pub(crate) fn change(request: WriteRequest) -> RequestKind {
    RequestKind::Write(raftmap_state::Write {
        map: MapName::default(),
        request,
        session: None,
        answer_bytes_max: 4 << 20,
    })
}

pub(crate) fn put(key: &str, value: &str) -> RequestKind {
    put_with_ttl(key, value, None)
}

pub(crate) fn put_with_ttl(key: &str, value: &str, ttl_ms: Option<u64>) -> RequestKind {
    let entry = PutEntry {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        ttl_ms: ttl_ms.map(|ttl_ms| ttl_ms.try_into().unwrap()),
    };
    change(WriteRequest::Put(Put { entries: vec![entry], return_previous: false }))
}
