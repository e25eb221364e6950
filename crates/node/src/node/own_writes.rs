//! Writes that the node retries by itself, in a session of its own, which applies each one once.

use std::time::Instant;

use raftmap_client::{Sequence, SessionSlot};
use raftmap_proto::v1::OpenSessionResponse;
use raftmap_raft::LogIndex;
use raftmap_replica::RequestKind;
use raftmap_state::{Answer, Commit, MapName, SessionId, SessionTag, Write, WriteRequest};

use super::{Node, POLL_INTERVAL};
use crate::api::{Call, Code, Failure, FailureOutcome, ReadAndWrite, by_deadline};

/// When a write is retried.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retries {
    AfterFailovers,
    AlsoIfBusy,
    /// Also while this server has no leader or is unfit.
    AsClientsDo,
}

pub(super) fn tag_of(sequence: &Sequence) -> SessionTag {
    let tag = sequence.tag();
    SessionTag {
        session_id: SessionId(tag.session_id),
        sequence: tag.sequence,
        acknowledged_below: tag.acknowledged_below,
    }
}

impl Node {
    pub(super) async fn write_once(
        &self,
        map: &MapName,
        request: &WriteRequest,
        guard: Option<LogIndex>,
        call: Call,
    ) -> Result<Answer, Failure> {
        self.write_request(&self.shared.session, (map, request, guard), Retries::AfterFailovers, call).await
    }

    pub(super) async fn write_request(
        &self,
        session: &SessionSlot<Failure>,
        (map, request, guard): (&MapName, &WriteRequest, Option<LogIndex>),
        retries: Retries,
        call: Call,
    ) -> Result<Answer, Failure> {
        let answer_bytes_max = self.shared.limits.answer_bytes_max;
        if self.needs_staging(request) {
            // Before it takes a sequence, which would stop the other writes of the session meanwhile.
            let write = Write { map: map.clone(), request: request.clone(), session: None, answer_bytes_max };
            let maps = vec![write.map.clone()];
            let commit = Box::pin(self.stage(write, maps, || call.clone())).await?;
            let attempt =
                |tag| RequestKind::Commit(Box::new(Commit { session: Some(tag), ..commit.clone() }), guard);
            return self.write_in_session(session, attempt, retries, call).await;
        }
        let attempt = |tag| {
            let write =
                Write { map: map.clone(), request: request.clone(), session: Some(tag), answer_bytes_max };
            match guard {
                Some(guard) => RequestKind::Guarded(write, guard),
                None => RequestKind::Write(write),
            }
        };
        self.write_in_session(session, attempt, retries, call).await
    }

    pub(super) async fn write_in_session(
        &self,
        session: &SessionSlot<Failure>,
        attempt: impl Fn(SessionTag) -> RequestKind + Send + Sync,
        retries: Retries,
        call: Call,
    ) -> Result<Answer, Failure> {
        loop {
            let sequence = self.next_sequence(session, &call).await?;
            match self.write_with(session, &sequence, &attempt, retries, &call).await {
                Err(Failure { code: Code::SessionUnknown, outcome: FailureOutcome::NotApplied, .. }) => {}
                result => return result,
            }
        }
    }

    /// Repeats a write with the same sequence, as long as that can help.
    pub(super) async fn write_with(
        &self,
        session: &SessionSlot<Failure>,
        sequence: &Sequence,
        attempt: impl Fn(SessionTag) -> RequestKind + Send,
        retries: Retries,
        call: &Call,
    ) -> Result<Answer, Failure> {
        let mut outcome = FailureOutcome::NotApplied;
        loop {
            let failure = match self.write_entry(attempt(tag_of(sequence)), call.clone()).await {
                Ok(answer) => return Ok(answer),
                // Earlier attempts have met the same refusal, or the session would have had their result.
                Err(failure) if failure.is_outdated() => return Err(failure),
                Err(failure) => failure,
            };
            if failure.outcome == FailureOutcome::Unknown {
                outcome = FailureOutcome::Unknown;
            }
            if failure.code == Code::SessionUnknown {
                session.forget(sequence);
            }
            if !self.may_retry(&failure, retries, call).await {
                return Err(Failure { outcome, ..failure });
            }
        }
    }

    /// Whether another attempt can succeed. Pauses before it, in case the former leader still counts as such here.
    pub(super) async fn may_retry(&self, failure: &Failure, retries: Retries, call: &Call) -> bool {
        let will_pass = match failure.code {
            Code::LeadershipLost => true,
            Code::NoLeader | Code::NoQuorum | Code::NodeUnfit if retries == Retries::AsClientsDo => true,
            // Requests wait for the next leader by themselves, so this can also mean that none is in sight.
            Code::NoLeader => *self.shared.ready.borrow(),
            Code::Overloaded => retries != Retries::AfterFailovers && !failure.was_held(),
            _ => false,
        };
        let may_retry = will_pass && Instant::now() + POLL_INTERVAL < call.deadline;
        if may_retry {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        may_retry
    }

    async fn next_sequence(&self, session: &SessionSlot<Failure>, call: &Call) -> Result<Sequence, Failure> {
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
                Err(failure) if self.may_retry(&failure, Retries::AfterFailovers, call).await => {}
                Err(failure) => return Err(Failure { outcome: FailureOutcome::NotApplied, ..failure }),
            }
        }
    }
}
