//! Sessions make writes exactly-once: a retried write is applied only once (Raft dissertation, section 6.3).
//!
//! Each session belongs to one client and is opened through the log. It keeps the result of each write until the client
//! acknowledges it. All decisions depend only on the log entry: its index, its tag, and log time. So a session that did
//! not expire when an entry was first applied does not expire on replay either (scenario 45).
//!
//! A tagged write is handled in this order:
//! 1. If its session is unknown or expired, it is refused. A new session must not replace the old one: its results are
//!    gone, and the write may already have been applied.
//! 2. The session counts as used and drops results below `acknowledged_below`, even if the write is refused afterwards.
//! 3. If the result for its sequence was dropped, it is refused. If the result exists and the content is the same, that
//!    result is returned.
//! 4. If the session already keeps the maximum number of results, the write is refused.
//!
//! A session that is in use never loses results, since its client could then see a write applied twice. Instead, whole
//! sessions are closed: those that were idle for too long and, if too many are open, the least recently used one. If
//! all of them are in use, no new one is opened.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftmap_raft::LogIndex;

use crate::engine::{Engine, Snapshot};
use crate::error::StateError;
use crate::format::{SessionRow, table};
use crate::limits::EXPIRED_SESSION_ROWS_PER_ENTRY;
use crate::model::answer::{Answer, Refusal, SessionOpened};
use crate::model::command::{NewSession, WriteId};
use crate::model::expiry_time::ExpiryTime;
use crate::model::request::{SessionId, SessionTag};
use crate::rows::kept::KeptAnswers;
use crate::rows::overlay::Overlay;

/// All sessions. Their rows are in the engine. Everything that decisions need is also in memory, but not large results.
#[derive(Default)]
pub(crate) struct Sessions {
    open: BTreeMap<SessionId, Session>,
    /// The sessions in order of last use, and of deadline. Both keys only increase, so they are updated lazily, when a
    /// session becomes the first in its set. Writes therefore need not reorder the sets.
    by_use: BTreeSet<(LogIndex, SessionId)>,
    by_deadline: BTreeSet<(u64, SessionId)>,
    /// Sessions whose rows the current batch changed.
    changed: Vec<SessionId>,
}

struct Session {
    row: SessionRow,
    kept: KeptAnswers,
    /// The keys of the session in `by_use` and `by_deadline`.
    use_key: LogIndex,
    deadline_key_ms: u64,
    has_changed: bool,
}

/// How to handle a tagged write.
pub(crate) enum Admission {
    /// Apply it, and keep its result.
    New,
    /// It was applied before, with this result.
    Repeated(Result<Answer, Refusal>),
    /// Refuse it.
    Refused(Refusal),
}

impl Session {
    fn deadline_ms(&self) -> u64 {
        self.row.last_used_ms.saturating_add(self.row.idle_expiry_ms)
    }
}

impl Sessions {
    /// Loads all sessions at the start.
    pub(crate) fn load(snapshot: &impl Snapshot) -> Result<Self, StateError> {
        let mut sessions = Self::default();
        let (start, end) = table::SESSIONS_SPAN;
        for row in snapshot.range(&start, &end) {
            let (key, value) = row?;
            let row = SessionRow::decode(value)?;
            sessions.add(table::decode_session_key(&key)?, row);
        }
        let (start, end) = table::ANSWERS_SPAN;
        for row in snapshot.range(&start, &end) {
            let (key, value) = row?;
            let (session, first) = sessions.owner(&key)?;
            session.kept.load_group(first, value, session.row.acknowledged_below)?;
        }
        let (start, end) = table::LARGE_ANSWERS_SPAN;
        for row in snapshot.range(&start, &end) {
            let (key, value) = row?;
            let (session, sequence) = sessions.owner(&key)?;
            session.kept.load_large(sequence, value)?;
        }
        Ok(sessions)
    }

    /// The session that a row of results belongs to, and the first sequence in the row.
    fn owner(&mut self, row_key: &Bytes) -> Result<(&mut Session, u64), StateError> {
        let (id, sequence) = table::decode_answers_key(row_key)?;
        match self.open.get_mut(&id) {
            Some(session) => Ok((session, sequence)),
            None => Err(StateError::Inconsistent("a stored response has no session")),
        }
    }

    fn add(&mut self, id: SessionId, row: SessionRow) {
        let mut session = Session {
            row,
            kept: KeptAnswers::default(),
            use_key: row.last_used,
            deadline_key_ms: 0,
            has_changed: false,
        };
        session.deadline_key_ms = session.deadline_ms();
        self.by_use.insert((session.use_key, id));
        self.by_deadline.insert((session.deadline_key_ms, id));
        self.open.insert(id, session);
    }

    /// Opens a session. If there are too many, it first closes one that is not in use.
    pub(crate) fn open<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        session: NewSession,
        index: LogIndex,
        log_time_ms: u64,
        expiry: ExpiryTime,
    ) -> Result<SessionOpened, Refusal> {
        let NewSession { session_id, limits, in_use_ms } = session;
        if self.open.contains_key(&session_id) {
            return Err(Refusal::SessionIdTaken);
        }
        while self.open.len() >= limits.sessions_max as usize {
            let Some(id) = self.replaceable(expiry, in_use_ms) else {
                return Err(Refusal::TooManySessions { limit: limits.sessions_max });
            };
            self.close(overlay, id);
        }
        let row = SessionRow {
            idle_expiry_ms: limits.idle_expiry_ms,
            in_flight_max: limits.in_flight_max,
            kept_bytes_max: limits.kept_bytes_max,
            acknowledged_below: 0,
            last_used_ms: log_time_ms,
            last_used: index,
        };
        self.add(session_id, row);
        if let Some(session) = self.open.get_mut(&session_id) {
            session.record_row(overlay, session_id, &mut self.changed);
        }
        Ok(SessionOpened {
            session_id,
            idle_expiry_ms: limits.idle_expiry_ms,
            in_flight_max: limits.in_flight_max,
        })
    }

    /// The session to close for a new one: the first expired one or, if there is none, the least recently used one,
    /// unless it was used within `in_use_ms`.
    fn replaceable(&mut self, expiry: ExpiryTime, in_use_ms: u64) -> Option<SessionId> {
        if let Some(expired) = self.next_expired(expiry) {
            return Some(expired);
        }
        let (id, last_used_ms) = loop {
            let (key, id) = *self.by_use.first()?;
            let session = self.open.get_mut(&id)?;
            if session.row.last_used == key {
                break (id, session.row.last_used_ms);
            }
            session.use_key = session.row.last_used;
            self.by_use.remove(&(key, id));
            self.by_use.insert((session.use_key, id));
        };
        (expiry.reached_ms().saturating_sub(last_used_ms) >= in_use_ms).then_some(id)
    }

    /// The session that expired first, if any.
    fn next_expired(&mut self, expiry: ExpiryTime) -> Option<SessionId> {
        while let Some(&(key_ms, id)) = self.by_deadline.first()
            && key_ms <= expiry.reached_ms()
        {
            let session = self.open.get_mut(&id)?;
            if session.deadline_ms() == key_ms {
                return Some(id);
            }
            session.deadline_key_ms = session.deadline_ms();
            self.by_deadline.remove(&(key_ms, id));
            self.by_deadline.insert((session.deadline_key_ms, id));
        }
        None
    }

    /// Decides how to handle a tagged write; see steps 1 to 4 above.
    pub(crate) fn admit<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        tag: SessionTag,
        request_hash: u128,
        index: LogIndex,
        log_time_ms: u64,
        expiry: ExpiryTime,
    ) -> Result<Admission, StateError> {
        let session_id = tag.session_id;
        let sequence = tag.sequence;
        let Some(session) =
            self.open.get_mut(&session_id).filter(|session| session.deadline_ms() > expiry.reached_ms())
        else {
            return Ok(Admission::Refused(Refusal::SessionUnknown { session_id }));
        };

        session.row.last_used = index;
        session.row.last_used_ms = log_time_ms;
        session.acknowledge(overlay, session_id, tag.acknowledged_below);
        session.record_row(overlay, session_id, &mut self.changed);

        let acknowledged_below = session.row.acknowledged_below;
        if sequence < acknowledged_below {
            return Ok(Admission::Refused(Refusal::SequenceForgotten { sequence, acknowledged_below }));
        }
        if let Some(kept) = session.kept.request_hash(sequence) {
            if kept != request_hash {
                return Ok(Admission::Refused(Refusal::SequenceReused { sequence }));
            }
            return Ok(Admission::Repeated(session.kept.result(overlay, session_id, sequence)?));
        }
        let limit = session.row.in_flight_max;
        if session.kept.len() >= limit as usize {
            return Ok(Admission::Refused(Refusal::TooManyInFlight { limit }));
        }
        Ok(Admission::New)
    }

    /// Whether the outcome of the write with this tag is final, as far as its session knows.
    pub(crate) fn has_decided(&self, tag: SessionTag, expiry: ExpiryTime) -> bool {
        self.open.get(&tag.session_id).is_none_or(|session| {
            session.deadline_ms() <= expiry.reached_ms()
                || tag.sequence < session.row.acknowledged_below
                || session.kept.request_hash(tag.sequence).is_some()
        })
    }

    /// The result of a write, if its session keeps one.
    pub(crate) fn result_of<E: Engine>(
        &self,
        overlay: &Overlay<'_, E>,
        WriteId { session_id, sequence }: WriteId,
    ) -> Result<Option<Result<Answer, Refusal>>, StateError> {
        let session = self.open.get(&session_id).filter(|it| it.kept.request_hash(sequence).is_some());
        session.map(|session| session.kept.result(overlay, session_id, sequence)).transpose()
    }

    /// Whether the write with this tag was applied, and its result is in a separate row.
    pub(crate) fn has_kept_large(&self, tag: SessionTag) -> bool {
        self.open.get(&tag.session_id).is_some_and(|session| session.kept.is_large(tag.sequence))
    }

    /// Keeps the encoded result of a write that [`Self::admit`] admitted. If the session has no space for it, returns a
    /// refusal, and the caller must revert the write.
    pub(crate) fn keep<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        tag: SessionTag,
        request_hash: u128,
        result: &[u8],
    ) -> Result<Result<(), Refusal>, StateError> {
        let Some(session) = self.open.get_mut(&tag.session_id) else {
            return Err(StateError::Inconsistent("a session was closed while its write was applied"));
        };
        let limit = session.row.kept_bytes_max;
        if !session.kept.has_room_for(result, limit) {
            return Ok(Err(Refusal::KeptAnswersFull { limit }));
        }
        session.kept.keep(overlay, tag.session_id, tag.sequence, request_hash, result);
        Ok(Ok(()))
    }

    /// Closes expired sessions, starting with the earliest deadline, until the row limit for one entry is reached. Each
    /// of them is closed completely.
    pub(crate) fn remove_expired<E: Engine>(&mut self, overlay: &mut Overlay<'_, E>, expiry: ExpiryTime) {
        let mut rows = 0;
        while rows < EXPIRED_SESSION_ROWS_PER_ENTRY
            && let Some(id) = self.next_expired(expiry)
        {
            rows += self.close(overlay, id);
        }
    }

    /// Writes the rows that the batch changed, each of them once.
    pub(crate) fn write<E: Engine>(&mut self, overlay: &mut Overlay<'_, E>) {
        for id in self.changed.drain(..) {
            // A closed session has no rows.
            let Some(session) = self.open.get_mut(&id) else { continue };
            session.has_changed = false;
            let key = overlay.encode(9, |out| table::put_session_key(out, id));
            let value = overlay.encode(SessionRow::BYTES, |out| session.row.put(out));
            overlay.write(key, value);
            session.kept.write(overlay, id);
        }
    }

    /// Closes a session and returns the number of removed rows.
    fn close<E: Engine>(&mut self, overlay: &mut Overlay<'_, E>, id: SessionId) -> usize {
        let Some(session) = self.open.remove(&id) else { return 0 };
        self.by_use.remove(&(session.use_key, id));
        self.by_deadline.remove(&(session.deadline_key_ms, id));
        overlay.remove(table::session_key(id));
        1 + session.kept.remove_all(overlay, id)
    }
}

impl Session {
    /// Adds the session's changed row to the running digest. `Sessions::write` writes the row at the end of the batch.
    fn record_row<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        id: SessionId,
        changed: &mut Vec<SessionId>,
    ) {
        overlay.digest_row(|out| table::put_session_key(out, id), |out| self.row.put(out));
        if !std::mem::replace(&mut self.has_changed, true) {
            changed.push(id);
        }
    }

    fn acknowledge<E: Engine>(&mut self, overlay: &mut Overlay<'_, E>, id: SessionId, below: u64) {
        if below <= self.row.acknowledged_below {
            return;
        }
        self.row.acknowledged_below = below;
        self.kept.forget_below(overlay, id, below);
    }
}
