//! The map: applies puts, deletes and transactions to its rows, within one log entry.

mod blocks;
mod elements;

use std::cell::Cell;
use std::num::NonZeroU64;

use bytes::Bytes;
use raftmap_raft::LogIndex;

pub(super) use self::blocks::Results;
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::{Head, MapRow, table};
use crate::limits::{ANSWER_BASE_BYTES, EXPIRED_KEYS_PER_ENTRY, result_bytes};
use crate::model::answer::{
    Answer, DeleteAnswer, DropMapAnswer, OperationResult, PutAnswer, Refusal, TxnAnswer,
};
use crate::model::expiry_time::ExpiryTime;
use crate::model::level::LEVEL_OF_HEADS;
use crate::model::map_name::{MapId, MapName};
use crate::model::record::Record;
use crate::model::request::{
    AddEntry, Condition, Delete, Expected, ExpireAtEntry, ExtendEntry, Operation, PublishEntry, Put,
    PutEntry, Txn, WriteRequest,
};
use crate::model::time_offset::TimeOffset;
use crate::rows::expiry::Deadlines;
use crate::rows::overlay::Overlay;
use crate::rows::tracker::Tracker;
use crate::rows::whole_hash::Joiner;

/// Why a write stopped early.
enum WriteError {
    Refused(Refusal),
    Failed(StateError),
}

impl<T: Into<StateError>> From<T> for WriteError {
    fn from(error: T) -> Self {
        Self::Failed(error.into())
    }
}

/// A map while one log entry is applied.
pub(crate) struct MapStep<'a, 'o, E: Engine> {
    pub(crate) overlay: &'a mut Overlay<'o, E>,
    pub(crate) deadlines: &'a mut Deadlines,
    pub(crate) tracker: &'a Tracker,
    pub(crate) name: &'a MapName,
    pub(crate) id: MapId,
    /// The revision of all keys that the entry sets.
    pub(crate) index: LogIndex,
    pub(crate) log_time_ms: u64,
    pub(crate) expiry: ExpiryTime,
    pub(crate) offset: TimeOffset,
    pub(crate) level: u8,
    /// Whether any key may have elements.
    pub(crate) any_elements: bool,
    /// What the engine has for the next key that is read, if that is [known](crate::large::EarlierRows::next).
    pub(crate) earlier_row: Cell<Option<Bytes>>,
    /// Whether the records of keys that the write sets, deletes or extends have their values.
    pub(crate) returns_values: bool,
    /// Active only if it does.
    pub(crate) joiner: Joiner,
}

/// Adds up the size of a response as it is built, so that a too large one is rejected before it takes much memory.
struct AnswerSize {
    bytes: u64,
    limit: u64,
}

impl AnswerSize {
    fn new(answer_bytes_max: u32) -> Result<Self, WriteError> {
        let mut size = Self { bytes: 0, limit: u64::from(answer_bytes_max) };
        size.add(ANSWER_BASE_BYTES)?;
        Ok(size)
    }

    fn add(&mut self, bytes: u64) -> Result<(), WriteError> {
        self.bytes = self.bytes.saturating_add(bytes);
        let limit = self.limit;
        if self.bytes > limit { Err(WriteError::Refused(Refusal::AnswerTooLarge { limit })) } else { Ok(()) }
    }

    fn result(&mut self, record: Option<&Record>) -> Result<(), WriteError> {
        self.add(result_bytes(record))
    }
}

impl<E: Engine> MapStep<'_, '_, E> {
    /// Applies a write. If it is refused, the map does not change.
    pub(crate) fn write(
        &mut self,
        request: WriteRequest,
        answer_bytes_max: u32,
    ) -> Result<Result<Answer, Refusal>, StateError> {
        let before = self.overlay.mark();
        if !matches!(
            request,
            WriteRequest::Put(Put { return_previous: false, .. })
                | WriteRequest::Delete(Delete { return_previous: false, .. })
        ) {
            (self.returns_values, self.joiner) = (true, Joiner::new(self.level));
        }
        let answer = AnswerSize::new(answer_bytes_max).and_then(|size| match request {
            WriteRequest::Put(put) => self.put_all(put, size),
            WriteRequest::Delete(delete) => self.delete_all(delete, size),
            WriteRequest::Txn(txn) => self.txn(txn, size, false),
            WriteRequest::AwaitedTxn(txn) => self.txn(txn, size, true),
            WriteRequest::DropMap => self.drop_all(),
            WriteRequest::Versioned(_) => unreachable!("the versioned map applies its own writes"),
        });
        match answer {
            Ok(answer) => Ok(Ok(answer)),
            Err(WriteError::Refused(refusal)) => {
                self.overlay.roll_back(before);
                Ok(Err(refusal))
            }
            Err(WriteError::Failed(error)) => Err(error),
        }
    }

    fn put_all(&mut self, put: Put, mut size: AnswerSize) -> Result<Answer, WriteError> {
        let mut previous = Vec::new();
        for entry in put.entries {
            let record = self.put(entry, put.return_previous)?;
            if put.return_previous {
                size.result(record.as_ref())?;
                previous.push(record);
            }
        }
        Ok(Answer::Put(PutAnswer { revision: self.index, previous }))
    }

    fn delete_all(&mut self, delete: Delete, mut size: AnswerSize) -> Result<Answer, WriteError> {
        let mut answer = DeleteAnswer { revision: self.index, ..DeleteAnswer::default() };
        for key in delete.keys {
            let record = self.delete(key)?;
            answer.deleted += u64::from(record.is_some());
            if delete.return_previous {
                size.result(record.as_ref())?;
                answer.previous.push(record);
            }
        }
        Ok(Answer::Delete(answer))
    }

    /// Drops the map, if it has keys. Its rows are removed with later entries.
    fn drop_all(&mut self) -> Result<Answer, WriteError> {
        self.overlay.order_maps();
        let has_keys = self.has_keys()?;
        if has_keys {
            self.overlay.set(table::dropped_key(self.id), Bytes::new());
            self.overlay.drop_map(self.name.clone());
        }
        Ok(Answer::MapDropped(DropMapAnswer { revision: self.index, dropped: has_keys }))
    }

    /// Whether the map has a key that has not expired. Only the first rows are read: if all of them have expired and
    /// more may follow, this returns `true`.
    fn has_keys(&self) -> Result<bool, StateError> {
        let (start, end) = (table::map_key(self.id, &[]), table::map_end(self.id));
        for (count, row) in (1..).zip(self.overlay.heads(&start, &end)) {
            if count == EXPIRED_KEYS_PER_ENTRY || row?.1.start.is_live(self.expiry) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn txn(&mut self, txn: Txn, mut size: AnswerSize, is_awaited: bool) -> Result<Answer, WriteError> {
        let succeeded = self.all_hold(&txn.conditions)?;
        if is_awaited && !succeeded {
            return Err(WriteError::Refused(Refusal::ConditionsFail));
        }
        let (mut results, bytes_before) = (Vec::new(), self.overlay.bytes());
        for (nth, operation) in (0..).zip(if succeeded { txn.then } else { txn.otherwise }) {
            self.check_rename(&operation, self.overlay.bytes() - bytes_before)?;
            let result = self.operate(operation, nth)?;
            size.result(result.record())?;
            results.push(result);
        }
        Ok(Answer::Txn(TxnAnswer { revision: self.index, succeeded, results }))
    }

    fn operate(&mut self, operation: Operation, nth: u32) -> Result<OperationResult, WriteError> {
        Ok(match operation {
            Operation::Put(entry) => OperationResult::Put { previous: self.put(entry, true)? },
            Operation::Delete(key) => OperationResult::Deleted { previous: self.delete(key)? },
            Operation::Get(key) => OperationResult::Got(self.get(key)?),
            Operation::Extend(ExtendEntry { key, ttl_ms }) => {
                let deadline_ms = ttl_ms.map(|ttl| self.deadline(ttl));
                OperationResult::Extended(self.extend(key, deadline_ms)?)
            }
            Operation::ExpireAt(ExpireAtEntry { key, time_ms }) => {
                OperationResult::Extended(self.extend(key, Some(self.offset.deadline(time_ms)))?)
            }
            Operation::Add(entry) => OperationResult::Added(self.add(entry, nth)?),
            Operation::Publish(PublishEntry { key, value }) => {
                self.overlay.publish(self.name, key, value);
                OperationResult::Published
            }
            Operation::Elements(entry) => self.change_elements(entry).map(|()| OperationResult::Done)?,
            Operation::Rename(entry) => self.rename(entry).map(|()| OperationResult::Done)?,
        })
    }

    pub(crate) fn all_hold(&mut self, conditions: &[Condition]) -> Result<bool, StateError> {
        for condition in conditions {
            if !self.holds(condition)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn holds(&mut self, condition: &Condition) -> Result<bool, StateError> {
        let row = match (self.live_head(&table::map_key(self.id, &condition.key))?, &condition.expected) {
            (Some(head), Expected::Value(_)) => Some(self.overlay.row_of(head)?),
            (head, _) => head.as_ref().map(Head::without_value),
        };
        // The size of the request bounds this work: the first hash that differs from its condition is the last one read.
        let mut joiner = Joiner::for_condition(self.level, &condition.expected);
        let row = row.map(|row| joiner.in_overlay(self.overlay, row)).transpose()?;
        let record = row.map(|row| row.into_record(Bytes::new(), self.offset));
        Ok(condition.expected.is_met_by(record.as_ref()))
    }

    fn get(&mut self, key: Bytes) -> Result<Option<Record>, StateError> {
        self.live_head(&table::map_key(self.id, &key))?.map(|head| self.record(head, key)).transpose()
    }

    /// Sets a key. Returns the previous record if `returns_previous`. The old row may have to be read just to remove
    /// its deadline or its elements.
    fn put(&mut self, entry: PutEntry, returns_previous: bool) -> Result<Option<Record>, StateError> {
        let row_key = self.row_key(&entry.key);
        let needed = returns_previous || self.any_elements || self.deadlines.any_may_exist(self.level);
        let old = if needed { self.head(&row_key)? } else { None };
        let row = MapRow {
            revision: self.index,
            deadline_ms: entry.ttl_ms.map(|ttl| self.deadline(ttl)),
            elements: None,
            value: entry.value,
        };
        self.set(&entry.key, row_key, old.as_ref(), &row);
        old.map_or(Ok(None), |old| self.visible(old, entry.key))
    }

    /// Replaces the row `old`.
    fn set(&mut self, key: &Bytes, row_key: Bytes, old: Option<&Head>, row: &MapRow) {
        let encoded = self.overlay.encode(row.bytes(), |out| row.put(out));
        self.overlay.set(row_key, encoded);
        self.replaced(key, old, row);
    }

    /// Like [`Self::set`], for a row with a value that is already stored.
    fn set_head(
        &mut self,
        key: &Bytes,
        row_key: Bytes,
        old: Option<&Head>,
        head: Head,
    ) -> Result<(), StateError> {
        if self.level >= LEVEL_OF_HEADS {
            self.overlay.set_head(row_key, &head);
            self.replaced(key, old, &head.start);
        } else {
            self.set(key, row_key, old, &self.overlay.row_of(head)?);
        }
        Ok(())
    }

    /// Updates what else belongs to a key, right after its row was set.
    fn replaced(&mut self, key: &Bytes, old: Option<&Head>, row: &MapRow) {
        let old = old.map(|old| &old.start);
        if old.is_some_and(|old| !old.is_live(self.expiry)) {
            self.overlay.note_expired();
        }
        self.tracker.note(self.name, key, self.index);
        self.move_deadline(key, old.and_then(|old| old.deadline_ms), row.deadline_ms);
        self.overlay.drop_elements(old.and_then(|old| old.elements).filter(|id| row.elements != Some(*id)));
    }

    /// Changes the expiry of a key, if it exists, and returns the updated record.
    fn extend(&mut self, key: Bytes, deadline_ms: Option<NonZeroU64>) -> Result<Option<Record>, StateError> {
        let row_key = table::map_key(self.id, &key);
        let Some(old) = self.live_head(&row_key)? else { return Ok(None) };
        let mut head = old.clone();
        if std::mem::replace(&mut head.start.deadline_ms, deadline_ms) != deadline_ms {
            self.set_head(&key, row_key, Some(&old), head.clone())?;
        }
        self.record_of_changed(head, key).map(Some)
    }

    /// Adds to a number and returns the updated record.
    fn add(&mut self, AddEntry { key, amount }: AddEntry, operation: u32) -> Result<Record, WriteError> {
        let row_key = table::map_key(self.id, &key);
        let old = self.head(&row_key)?;
        let live = old.as_ref().map(|old| &old.start).filter(|row| row.is_live(self.expiry));
        let before = match live {
            // The start of a cut value is too long for a number.
            Some(row) => number(&row.value).ok_or(WriteError::Refused(Refusal::NotANumber { operation }))?,
            None => 0,
        };
        let sum = before.checked_add(amount).ok_or(WriteError::Refused(Refusal::OutOfRange { operation }))?;
        let row = MapRow {
            revision: self.index,
            deadline_ms: live.and_then(|row| row.deadline_ms),
            elements: live.and_then(|row| row.elements),
            value: sum.to_string().into(),
        };
        self.set(&key, row_key, old.as_ref(), &row);
        Ok(row.into_record(key, self.offset))
    }

    /// Removes a key and returns its record.
    fn delete(&mut self, key: Bytes) -> Result<Option<Record>, StateError> {
        let row_key = self.row_key(&key);
        let Some(old) = self.head(&row_key)? else { return Ok(None) };
        if old.start.is_live(self.expiry) {
            self.overlay.remove(row_key);
        } else {
            self.overlay.remove_expired(row_key);
        }
        self.move_deadline(&key, old.start.deadline_ms, None);
        self.overlay.drop_elements(old.start.elements);
        self.visible(old, key)
    }

    /// The key of a row that is about to change.
    fn row_key(&mut self, key: &[u8]) -> Bytes {
        let id = self.id;
        self.overlay.encode(table::map_key_bytes(id, key), |out| table::put_map_key(out, id, key))
    }

    /// The stored row, which may belong to an expired key.
    fn head(&self, row_key: &[u8]) -> Result<Option<Head>, StateError> {
        match self.earlier_row.take().filter(|_| !self.overlay.has_changed(row_key)) {
            Some(stored) => Ok((!stored.is_empty()).then(|| Head::decode(stored)).transpose()?),
            None => self.overlay.head(row_key),
        }
    }

    fn live_head(&self, row_key: &[u8]) -> Result<Option<Head>, StateError> {
        Ok(self.head(row_key)?.filter(|head| head.start.is_live(self.expiry)))
    }

    /// The previous record of a key, unless it had expired.
    fn visible(&mut self, old: Head, key: Bytes) -> Result<Option<Record>, StateError> {
        old.start.is_live(self.expiry).then(|| self.record_of_changed(old, key)).transpose()
    }

    fn record_of_changed(&mut self, head: Head, key: Bytes) -> Result<Record, StateError> {
        if self.returns_values {
            self.record(head, key)
        } else {
            Ok(head.without_value().into_record(key, self.offset))
        }
    }

    /// The row may just have been replaced or deleted: its elements are removed only after the write.
    fn record(&mut self, head: Head, key: Bytes) -> Result<Record, StateError> {
        let row = self.overlay.row_of(head)?;
        Ok(self.joiner.in_overlay(self.overlay, row)?.into_record(key, self.offset))
    }

    fn deadline(&self, ttl: NonZeroU64) -> NonZeroU64 {
        ttl.saturating_add(self.log_time_ms)
    }

    fn move_deadline(&mut self, key: &Bytes, from: Option<NonZeroU64>, to: Option<NonZeroU64>) {
        if from == to {
            return;
        }
        if let Some(deadline) = from {
            self.overlay.remove(table::deadline_key(self.id, deadline.get(), key));
        }
        if let Some(deadline) = to {
            let row_key = table::deadline_key(self.id, deadline.get(), key);
            self.deadlines.added(deadline.get(), &row_key);
            self.overlay.set(row_key, Bytes::new());
        }
    }
}

/// Parses a number in exactly the form that an addition writes: no plus sign, leading zeros or spaces.
fn number(digits: &[u8]) -> Option<i64> {
    let number: i64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    (number.to_string().as_bytes() == digits).then_some(number)
}
