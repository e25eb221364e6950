//! Requests to the versioned map. They are not in the history: [`crate::versioned`] checks them.

use raftmap_raft::{LogIndex, Outcome as Certainty};
use raftmap_replica::{Failure, Reason, RequestKind};
use raftmap_state::versioned::Request;
use raftmap_state::{Answer, MapName, Write, WriteRequest};

use super::draw::untagged_write;
use super::{CALL_TIMEOUT, Call, Clients, Next, ReadRequest, Reply, VersionedCall};
use crate::time::Time;
use crate::versioned::draw::Draw;

impl VersionedCall {
    /// The lease that the call grants or renews.
    fn lease(&self) -> Option<i64> {
        let RequestKind::Write(Write { request: WriteRequest::Versioned(write), .. }) = &self.kind else {
            return None;
        };
        match write.request {
            Request::Grant { lease, .. } | Request::Renew(lease) => Some(lease),
            _ => None,
        }
    }
}

impl Clients {
    /// Draws a request to the versioned map, if it is time for one.
    pub(super) fn draw_versioned(
        &mut self,
        id: usize,
        now: Time,
        acknowledged: u64,
        tagged: bool,
    ) -> Option<Call> {
        let usage =
            self.environment.versioned.filter(|usage| !self.closing && self.rng.u32(..100) < usage.share)?;
        let deadline = now + CALL_TIMEOUT;
        if self.rng.u32(..3) == 0 {
            let linearizable = self.rng.u32(..3) > 0;
            let min_revision = if linearizable { LogIndex(0) } else { self.clients[id].seen };
            let min_index = if linearizable { acknowledged } else { min_revision.0 };
            let kind = RequestKind::Read { linearizable, min_revision };
            let read = Some(ReadRequest::Versioned { seed: self.rng.u64(..) });
            return Some(Call::Versioned(VersionedCall { kind, read, number: None, min_index, deadline }));
        }
        let granted = self.clients[id].granted.take();
        let write = Draw { rng: &mut self.rng, usage, revision: self.versioned_revision }.write(granted);
        let kind = untagged_write(MapName::default(), WriteRequest::Versioned(Box::new(write)));
        let number = if tagged { self.session(id).next_number() } else { None };
        Some(Call::Versioned(VersionedCall { kind, read: None, number, min_index: 0, deadline }))
    }

    /// The write to the versioned map for which the client waits.
    pub(crate) fn versioned_write(&self, client: u32) -> Option<Write> {
        let id = client as usize;
        let Some(Call::Versioned(call)) = &self.clients[id].call else { return None };
        match self.with_session_tag(id, &call.kind, call.number) {
            RequestKind::Write(write) => Some(write),
            _ => None,
        }
    }

    pub(super) fn handle_versioned_reply(
        &mut self,
        id: usize,
        call: &VersionedCall,
        reply: &Reply,
        now: Time,
    ) -> Next {
        let may_retry = match reply {
            Reply::Answer(Answer::Versioned(answer)) => {
                self.clients[id].seen = self.clients[id].seen.max(answer.index);
                self.versioned_revision = answer.revision;
                self.clients[id].granted = call.lease().filter(|_| answer.result.is_ok());
                false
            }
            Reply::VersionedRead(index) => {
                self.clients[id].seen = self.clients[id].seen.max(*index);
                false
            }
            Reply::Failed(Failure { reason: Reason::Refused(refusal), .. }) => {
                self.forget_unknown_session(id, refusal);
                false
            }
            Reply::Failed(Failure { reason: Reason::Unsupported, .. }) => false,
            Reply::Failed(failure) if failure.outcome == Certainty::NotApplied => true,
            _ => call.read.is_some() || call.number.is_some(),
        };
        if may_retry && now < call.deadline {
            return self.retry(id, reply);
        }
        if matches!(reply, Reply::Broken) {
            self.choose_server(id, reply);
        }
        self.clients[id].call = None;
        self.session(id).finish(call.number);
        Next::Wait(self.environment.think.draw(&mut self.rng))
    }
}
