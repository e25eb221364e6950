//! A simple model of the state machine: whole maps, no rows, no batches, no delayed removal. It was written from
//! `map.proto`, not from the code, so a mistake would have to be in both.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use bytes::Bytes;
use raftmap_raft::{LogIndex, Membership, NodeId};
use raftmap_state::limits::answer_bytes;
use raftmap_state::{
    AddEntry, Answer, Body, Command, Condition, DeleteAnswer, DropMapAnswer, ElementsEntry, Expected,
    ExpireAtEntry, ExtendEntry, MapName, Member, NewSession, Operation, OperationResult, PutAnswer, PutEntry,
    Record, Refusal, RenameEntry, SessionId, SessionLimits, SessionOpened, SessionTag, TimeOffset, TxnAnswer,
    Write, WriteRequest,
};

#[derive(Clone, Default)]
pub(crate) struct Model {
    pub(crate) index: u64,
    pub(crate) log_time_ms: u64,
    /// Everything with a deadline up to this time has expired.
    expired_ms: u64,
    /// In a new term, nothing expires until log time reaches this value. The first command of the term sets it.
    paused_until: Option<Option<u64>>,
    /// 0: the level was never raised.
    pub(crate) level: u8,
    /// Cluster time minus log time.
    pub(crate) ahead_ms: i64,
    /// The keys of the default map, with expiry in log time. During a write to another map, that map is swapped in.
    map: BTreeMap<Bytes, Key>,
    /// The keys of all other maps.
    other_maps: BTreeMap<MapName, BTreeMap<Bytes, Key>>,
    sessions: BTreeMap<SessionId, Session>,
    pub(crate) members: BTreeMap<NodeId, Member>,
    pub(crate) membership: Option<(LogIndex, Membership)>,
}

/// The elements of a key, by name.
pub(crate) type Elements = BTreeMap<Bytes, Bytes>;

#[derive(Clone)]
struct Key {
    record: Record,
    elements: Elements,
}

/// The content by which attempts with the same sequence are recognized as the same write.
type Sent = (MapName, WriteRequest);

#[derive(Clone)]
struct Session {
    limits: SessionLimits,
    acknowledged_below: u64,
    last_used_ms: u64,
    last_used: u64,
    kept: BTreeMap<u64, (Sent, Result<Answer, Refusal>)>,
}

impl Session {
    fn is_open(&self, expired_ms: u64) -> bool {
        self.last_used_ms + self.limits.idle_expiry_ms > expired_ms
    }

    fn kept_bytes(&self) -> u64 {
        self.kept.values().map(|(_, result)| kept_bytes(result)).sum()
    }
}

impl Model {
    /// Starts a new term.
    pub(crate) fn begin_term(&mut self) -> Result<Answer, Refusal> {
        if self.level >= 5 {
            self.paused_until = Some(None);
        }
        self.skip()
    }

    /// Applies an entry that is not a command.
    pub(crate) fn skip(&mut self) -> Result<Answer, Refusal> {
        self.index += 1;
        Ok(Answer::Done)
    }

    pub(crate) fn change_membership(&mut self, membership: &Membership) -> Result<Answer, Refusal> {
        let result = self.skip();
        self.membership = Some((LogIndex(self.index), membership.clone()));
        result
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Result<Answer, Refusal> {
        self.index += 1;
        if let Some(stamped_ms) = command.stamped_time_ms {
            self.log_time_ms = self.log_time_ms.max(stamped_ms);
            if let Some(until) = &mut self.paused_until {
                let until = *until.get_or_insert(self.log_time_ms + 1000);
                if self.log_time_ms >= until {
                    self.paused_until = None;
                }
            }
            if self.paused_until.is_none() {
                self.expired_ms = self.log_time_ms;
            }
        }
        // Removing expired keys at once makes no visible difference.
        let now = self.expired_ms;
        for map in std::iter::once(&mut self.map).chain(self.other_maps.values_mut()) {
            map.retain(|_, key| key.record.expires_at_ms.is_none_or(|deadline| deadline.get() > now));
        }
        match &command.body {
            Body::Write(write) if write.map.is_default() => self.write(write),
            Body::Write(write) => {
                let other = self.other_maps.remove(&write.map).unwrap_or_default();
                let default = std::mem::replace(&mut self.map, other);
                let result = self.write(write);
                let other = std::mem::replace(&mut self.map, default);
                self.other_maps.insert(write.map.clone(), other);
                result
            }
            Body::OpenSession(limits) => {
                let session_id = SessionId(self.index);
                self.open_session(NewSession { session_id, limits: *limits, in_use_ms: 0 })
            }
            Body::OpenDrawnSession(session) => self.open_session(*session),
            Body::Time | Body::Scan | Body::Outage | Body::HoldExpiry(_) | Body::IntroduceMember(_) => {
                Ok(Answer::Done)
            }
            Body::RaiseLevel(level) => {
                self.level = self.level.max(*level);
                Ok(Answer::Done)
            }
            Body::SetTimeOffset(TimeOffset(ahead_ms)) => {
                self.ahead_ms = *ahead_ms;
                Ok(Answer::Done)
            }
            Body::RecordMember(member) => self.record_member(*member),
            Body::Part(_) | Body::Commit(_) => unreachable!("large writes are compared with ordinary ones"),
        }
    }

    pub(crate) fn records(&self, map: &MapName) -> Vec<(Record, Elements)> {
        let keys = if map.is_default() { Some(&self.map) } else { self.other_maps.get(map) };
        let keys = keys.into_iter().flat_map(BTreeMap::values).cloned();
        keys.map(|key| (self.shown(key.record), key.elements)).collect()
    }

    /// The maps that have keys.
    pub(crate) fn maps(&self) -> Vec<MapName> {
        let default = (!self.map.is_empty()).then(MapName::default);
        let others = self.other_maps.iter().filter(|(_, map)| !map.is_empty()).map(|(name, _)| name.clone());
        default.into_iter().chain(others).collect()
    }

    pub(crate) fn get(&self, key: &Bytes) -> Option<Record> {
        self.map.get(key).map(|key| self.shown(key.record.clone()))
    }

    /// The record with the expiry that clients see.
    fn shown(&self, record: Record) -> Record {
        Record { expires_at_ms: record.expires_at_ms.and_then(|at| shifted(at, self.ahead_ms)), ..record }
    }

    fn open_session(&mut self, session: NewSession) -> Result<Answer, Refusal> {
        let NewSession { session_id, limits, in_use_ms } = session;
        let now = self.expired_ms;
        self.sessions.retain(|_, session| session.is_open(now));
        while self.sessions.len() >= limits.sessions_max as usize {
            let (&oldest, unused) =
                self.sessions.iter().min_by_key(|(_, session)| session.last_used).unwrap();
            if now.saturating_sub(unused.last_used_ms) < in_use_ms {
                return Err(Refusal::TooManySessions { limit: limits.sessions_max });
            }
            self.sessions.remove(&oldest);
        }
        let session = Session {
            limits,
            acknowledged_below: 0,
            last_used_ms: self.log_time_ms,
            last_used: self.index,
            kept: BTreeMap::new(),
        };
        self.sessions.insert(session_id, session);
        Ok(Answer::SessionOpened(SessionOpened {
            session_id,
            idle_expiry_ms: limits.idle_expiry_ms,
            in_flight_max: limits.in_flight_max,
        }))
    }

    fn record_member(&mut self, member: Member) -> Result<Answer, Refusal> {
        let node_id = member.node_id;
        let known = self.members.get(&node_id).is_none_or(|known| *known == member);
        let has_same_initial_members =
            self.members.values().all(|other| other.founding_hash == member.founding_hash);
        if !known || !has_same_initial_members {
            return Err(Refusal::MemberMismatch { node_id });
        }
        self.members.insert(node_id, member);
        Ok(Answer::Done)
    }

    fn write(&mut self, write: &Write) -> Result<Answer, Refusal> {
        let Some(tag) = write.session else { return self.execute(write) };
        if let Some(early) = self.admit(tag, write) {
            return early;
        }
        let before = self.map.clone();
        let result = self.execute(write);
        if result == Err(Refusal::ConditionsFail) {
            return result;
        }
        let session = self.sessions.get_mut(&tag.session_id).unwrap();
        let limit = session.limits.kept_bytes_max;
        if !session.kept.is_empty() && session.kept_bytes() + kept_bytes(&result) > limit {
            self.map = before;
            return Err(Refusal::KeptAnswersFull { limit });
        }
        session.kept.insert(tag.sequence, (as_sent(write), result.clone()));
        result
    }

    /// The result of a write that is not applied.
    fn admit(&mut self, tag: SessionTag, write: &Write) -> Option<Result<Answer, Refusal>> {
        let (session_id, sequence) = (tag.session_id, tag.sequence);
        let Some(session) =
            self.sessions.get_mut(&session_id).filter(|session| session.is_open(self.expired_ms))
        else {
            return Some(Err(Refusal::SessionUnknown { session_id }));
        };
        session.last_used_ms = self.log_time_ms;
        session.last_used = self.index;
        session.acknowledged_below = session.acknowledged_below.max(tag.acknowledged_below);
        let acknowledged_below = session.acknowledged_below;
        session.kept.retain(|sequence, _| *sequence >= acknowledged_below);
        if sequence < acknowledged_below {
            return Some(Err(Refusal::SequenceForgotten { sequence, acknowledged_below }));
        }
        if let Some((first, result)) = session.kept.get(&sequence) {
            return Some(if *first == as_sent(write) {
                result.clone()
            } else {
                Err(Refusal::SequenceReused { sequence })
            });
        }
        let limit = session.limits.in_flight_max;
        (session.kept.len() >= limit as usize).then_some(Err(Refusal::TooManyInFlight { limit }))
    }

    fn execute(&mut self, write: &Write) -> Result<Answer, Refusal> {
        let before = self.map.clone();
        let limit = u64::from(write.answer_bytes_max);
        let answer = match &write.request {
            WriteRequest::Versioned(_) => unreachable!("the simulator has the model of the versioned map"),
            WriteRequest::Put(put) => {
                let previous: Vec<_> = put.entries.iter().map(|entry| self.put(entry)).collect();
                let previous = if put.return_previous { previous } else { Vec::new() };
                Answer::Put(PutAnswer { revision: LogIndex(self.index), previous })
            }
            WriteRequest::Delete(delete) => {
                let previous: Vec<_> = delete.keys.iter().map(|key| self.delete(key)).collect();
                let deleted = previous.iter().flatten().count() as u64;
                let previous = if delete.return_previous { previous } else { Vec::new() };
                Answer::Delete(DeleteAnswer { revision: LogIndex(self.index), deleted, previous })
            }
            WriteRequest::DropMap => {
                let dropped = !std::mem::take(&mut self.map).is_empty();
                Answer::MapDropped(DropMapAnswer { revision: LogIndex(self.index), dropped })
            }
            WriteRequest::Txn(txn) | WriteRequest::AwaitedTxn(txn) => {
                let succeeded = txn.conditions.iter().all(|condition| self.holds(condition));
                if !succeeded && matches!(write.request, WriteRequest::AwaitedTxn(_)) {
                    return Err(Refusal::ConditionsFail);
                }
                let operations = if succeeded { &txn.then } else { &txn.otherwise };
                let mut answer = TxnAnswer { revision: LogIndex(self.index), succeeded, results: Vec::new() };
                for (nth, operation) in (0..).zip(operations) {
                    match self.operation(operation, nth) {
                        Ok(result) => answer.results.push(result),
                        Err(refusal) => {
                            self.map = before;
                            return Err(refusal);
                        }
                    }
                    // A response that is too large takes precedence over the refusals of later operations.
                    if answer_bytes(&Answer::Txn(answer.clone())) > limit {
                        break;
                    }
                }
                Answer::Txn(answer)
            }
        };
        if answer_bytes(&answer) > limit {
            self.map = before;
            return Err(Refusal::AnswerTooLarge { limit });
        }
        Ok(answer)
    }

    fn put(&mut self, entry: &PutEntry) -> Option<Record> {
        let record = Record {
            key: entry.key.clone(),
            value: entry.value.clone(),
            revision: LogIndex(self.index),
            expires_at_ms: entry.ttl_ms.and_then(|ttl| NonZeroU64::new(self.log_time_ms + ttl.get())),
        };
        let key = Key { record, elements: Elements::new() };
        self.map.insert(entry.key.clone(), key).map(|key| self.shown(key.record))
    }

    fn delete(&mut self, key: &Bytes) -> Option<Record> {
        self.map.remove(key).map(|key| self.shown(key.record))
    }

    /// Sets the value of a key, which keeps its expiry and its elements.
    fn update(&mut self, key: &Bytes, value: Bytes) -> &mut Key {
        let revision = LogIndex(self.index);
        let record = Record { key: key.clone(), value: Bytes::new(), revision, expires_at_ms: None };
        let key = self.map.entry(key.clone()).or_insert(Key { record, elements: Elements::new() });
        (key.record.value, key.record.revision) = (value, revision);
        key
    }

    fn operation(&mut self, operation: &Operation, nth: u32) -> Result<OperationResult, Refusal> {
        Ok(match operation {
            Operation::Put(entry) => OperationResult::Put { previous: self.put(entry) },
            Operation::Delete(key) => OperationResult::Deleted { previous: self.delete(key) },
            Operation::Get(key) => OperationResult::Got(self.get(key)),
            Operation::Extend(ExtendEntry { key, ttl_ms }) => {
                let expires_at_ms = ttl_ms.and_then(|ttl| NonZeroU64::new(self.log_time_ms + ttl.get()));
                if let Some(Key { record, .. }) = self.map.get_mut(key) {
                    record.expires_at_ms = expires_at_ms;
                }
                OperationResult::Extended(self.get(key))
            }
            Operation::Add(AddEntry { key, amount }) => {
                let before = self.get(key);
                let digits =
                    before.as_ref().map_or("0".into(), |record| record.value.escape_ascii().to_string());
                let is_number = match digits.strip_prefix('-').unwrap_or(&digits).as_bytes() {
                    [b'0'] => !digits.starts_with('-'),
                    [b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
                    _ => false,
                };
                let number = digits.parse::<i64>().ok().filter(|_| is_number);
                let number = number.ok_or(Refusal::NotANumber { operation: nth })?;
                let sum = i128::from(number) + i128::from(*amount);
                if i64::try_from(sum).is_err() {
                    return Err(Refusal::OutOfRange { operation: nth });
                }
                let record = self.update(key, format!("{sum}").into()).record.clone();
                OperationResult::Added(self.shown(record))
            }
            Operation::Publish(_) => OperationResult::Published,
            Operation::Elements(ElementsEntry { key, value, changes }) => {
                let elements = &mut self.update(key, value.clone()).elements;
                for (name, value) in changes.iter() {
                    elements.remove(&name);
                    elements.extend(value.map(|value| (name, value)));
                }
                OperationResult::Done
            }
            Operation::Rename(RenameEntry { key, to }) => {
                if key != to
                    && let Some(mut moved) = self.map.remove(key)
                {
                    (moved.record.key, moved.record.revision) = (to.clone(), LogIndex(self.index));
                    self.map.insert(to.clone(), moved);
                }
                OperationResult::Done
            }
            Operation::ExpireAt(ExpireAtEntry { key, time_ms }) => {
                if let Some(Key { record, .. }) = self.map.get_mut(key) {
                    record.expires_at_ms = shifted(*time_ms, -self.ahead_ms);
                }
                let record = self.get(key);
                // If that time has passed, later operations no longer find the key.
                self.map
                    .retain(|_, key| key.record.expires_at_ms.is_none_or(|at| at.get() > self.expired_ms));
                OperationResult::Extended(record)
            }
        })
    }

    fn holds(&self, condition: &Condition) -> bool {
        let record = self.get(&condition.key);
        match &condition.expected {
            Expected::Exists(exists) => record.is_some() == *exists,
            Expected::Revision(LogIndex(0)) => record.is_none(),
            Expected::Revision(revision) => record.is_some_and(|record| record.revision == *revision),
            Expected::Value(value) => record.is_some_and(|record| record.value == value),
            Expected::ExpiresAt(time) => record.is_some_and(|record| record.expires_at_ms == *time),
        }
    }
}

/// Moves a time by `by_ms`. The result is at least 1.
fn shifted(time_ms: NonZeroU64, by_ms: i64) -> Option<NonZeroU64> {
    let time_ms = (i128::from(time_ms.get()) + i128::from(by_ms)).max(1);
    NonZeroU64::new(u64::try_from(time_ms).unwrap())
}

/// A client that no longer waits for the conditions sends the same write as a plain transaction.
fn as_sent(write: &Write) -> Sent {
    let request = match &write.request {
        WriteRequest::AwaitedTxn(txn) => WriteRequest::Txn(txn.clone()),
        request => request.clone(),
    };
    (write.map.clone(), request)
}

/// The size of a kept result: the hash of the request, and the encoding in docs/format.md.
fn kept_bytes(result: &Result<Answer, Refusal>) -> u64 {
    let record = |record: &Option<Record>| {
        1 + record.as_ref().map_or(0, |record| {
            let string = |bytes: &Bytes| varint(bytes.len() as u64) + bytes.len() as u64;
            let expires = record.expires_at_ms.map_or(0, NonZeroU64::get);
            string(&record.key) + string(&record.value) + varint(record.revision.0) + varint(expires)
        })
    };
    let list =
        |records: &[Option<Record>]| varint(records.len() as u64) + records.iter().map(record).sum::<u64>();
    let content = match result {
        Ok(Answer::Put(put)) => varint(put.revision.0) + list(&put.previous),
        Ok(Answer::Delete(delete)) => {
            varint(delete.revision.0) + varint(delete.deleted) + list(&delete.previous)
        }
        Ok(Answer::Txn(txn)) => {
            let results: u64 = txn.results.iter().map(|result| 1 + record(&result.record().cloned())).sum();
            varint(txn.revision.0) + 1 + varint(txn.results.len() as u64) + results
        }
        Ok(Answer::MapDropped(dropped)) => varint(dropped.revision.0) + 1,
        Err(Refusal::AnswerTooLarge { limit }) => varint(*limit),
        Err(Refusal::NotANumber { operation } | Refusal::OutOfRange { operation }) => {
            varint((*operation).into())
        }
        other => panic!("no session keeps {other:?}"),
    };
    16 + 1 + content
}

fn varint(number: u64) -> u64 {
    u64::from((64 - (number | 1).leading_zeros()).div_ceil(7))
}
