//! Writes to the versioned map. Clients of etcd do not retry writes, so the node does: in a session of its own, which
//! applies each write once. A client then only notices a failover if its own server fails.

use std::time::Instant;

use raftmap_client::Sequence;
use raftmap_proto::v1::OpenSessionResponse;
use raftmap_raft::LogIndex;
use raftmap_replica::RequestKind;
use raftmap_state::versioned::{self, Request};
use raftmap_state::{Answer, MapName, SessionId, SessionTag, Write, WriteRequest};

use crate::api::{Call, Code, Failure, FailureOutcome, ReadAndWrite, by_deadline};
use crate::node::{Node, POLL_INTERVAL};

impl Node {
    /// Applies a request to the versioned map, at most once.
    ///
    /// # Errors
    /// Fails if the request exceeds a limit, or as a put does.
    #[doc(hidden)]
    pub async fn write_versioned(&self, request: Request, call: Call) -> Result<versioned::Answer, Failure> {
        self.write_guarded(request, None, call).await
    }

    /// Like [`Self::write_versioned`]. `guard` is the version of the [users](raftmap_state::Records::USERS) under
    /// which the rights for the request were checked.
    ///
    /// # Errors
    /// If there is a later version, the failure [is outdated](Failure::is_outdated).
    #[doc(hidden)]
    pub async fn write_guarded(
        &self,
        request: Request,
        guard: Option<LogIndex>,
        call: Call,
    ) -> Result<versioned::Answer, Failure> {
        self.shared.limits.check_versioned(&request)?;
        let write = versioned::Write { request, history_seconds: self.shared.versioned.history_seconds };
        match self
            .write_once(&MapName::default(), &WriteRequest::Versioned(Box::new(write)), guard, call)
            .await?
        {
            Answer::Versioned(answer) => Ok(*answer),
            other => unreachable!("the result of a write to the versioned map is {other:?}"),
        }
    }

    pub(in crate::node) async fn write_once(
        &self,
        map: &MapName,
        request: &WriteRequest,
        guard: Option<LogIndex>,
        call: Call,
    ) -> Result<Answer, Failure> {
        let mut sequence = self.next_sequence(&call).await?;
        let mut outcome = FailureOutcome::NotApplied;
        loop {
            let failure = match self.write(self.attempt(map, request, guard, &sequence), call.clone()).await {
                Ok(answer) => return Ok(answer),
                // Earlier attempts have met the same refusal, or the session would have had their result.
                Err(failure) if failure.is_outdated() => return Err(failure),
                Err(failure) => failure,
            };
            if failure.outcome == FailureOutcome::Unknown {
                outcome = FailureOutcome::Unknown;
            }
            if failure.code == Code::SessionUnknown {
                self.shared.versioned.session.forget(&sequence);
            }
            if failure.code == Code::SessionUnknown && outcome == FailureOutcome::NotApplied {
                sequence = self.next_sequence(&call).await?;
            } else if !self.may_retry(&failure, &call).await {
                return Err(Failure { outcome, ..failure });
            }
        }
    }

    /// Whether another attempt can succeed. Pauses before it, in case the former leader still counts as such here.
    async fn may_retry(&self, failure: &Failure, call: &Call) -> bool {
        let is_failover = match failure.code {
            Code::LeadershipLost => true,
            // Requests wait for the next leader by themselves, so this can also mean that none is in sight.
            Code::NoLeader => *self.shared.ready.borrow(),
            _ => false,
        };
        let may_retry = is_failover && Instant::now() + POLL_INTERVAL < call.deadline;
        if may_retry {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        may_retry
    }

    fn attempt(
        &self,
        map: &MapName,
        request: &WriteRequest,
        guard: Option<LogIndex>,
        sequence: &Sequence,
    ) -> RequestKind {
        let tag = sequence.tag();
        let session = Some(SessionTag {
            session_id: SessionId(tag.session_id),
            sequence: tag.sequence,
            acknowledged_below: tag.acknowledged_below,
        });
        let answer_bytes_max = self.shared.limits.answer_bytes_max;
        let write = Write { map: map.clone(), request: request.clone(), session, answer_bytes_max };
        match guard {
            Some(guard) => RequestKind::Guarded(write, guard),
            None => RequestKind::Write(write),
        }
    }

    async fn next_sequence(&self, call: &Call) -> Result<Sequence, Failure> {
        let session = &self.shared.versioned.session;
        if let Some(sequence) = session.try_sequence() {
            return Ok(sequence);
        }
        // Boxed, so that the future of other writes is small.
        let sequence = session.sequence(|| self.open_own_session(call));
        Box::pin(by_deadline(call.deadline, FailureOutcome::NotApplied, sequence)).await
    }

    async fn open_own_session(&self, call: &Call) -> Result<OpenSessionResponse, Failure> {
        loop {
            match self.open_session(call.clone()).await {
                Ok(opened) => {
                    let (session_id, max_in_flight) = (opened.session_id.0, opened.in_flight_max);
                    return Ok(OpenSessionResponse { session_id, max_in_flight, ..Default::default() });
                }
                Err(failure) if self.may_retry(&failure, call).await => {}
                Err(failure) => return Err(Failure { outcome: FailureOutcome::NotApplied, ..failure }),
            }
        }
    }
}
