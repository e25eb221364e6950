//! The results that a session keeps for retries. The engine stores all of them. Memory holds their sequences, hashes
//! and sizes, and the small results.
//!
//! Small results share rows: one for each [`GROUP`] of sequences. A client with many concurrent writes then changes one
//! or two rows per batch, instead of creating and removing a row for each write. Acknowledged results stay in a shared
//! row until it is next written or removed, and are skipped when it is loaded. Large results have rows of their own, so
//! that they are written only once.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use super::overlay::Overlay;
use crate::engine::{Engine, Snapshot};
use crate::error::StateError;
use crate::format::{DecodeError, Decoder, decode_result, put_bytes, table};
use crate::model::answer::{Answer, Refusal};
use crate::model::command::WriteId;
use crate::model::request::SessionId;

/// The number of sequences that share a row. A constant of the format.
pub(crate) const GROUP: u64 = 32;

/// The longest encoded result in a shared row, in bytes. A constant of the format.
const SMALL_BYTES_MAX: usize = 128;

/// The names of the two kinds of rows in errors.
const SHARED: &str = "row of answers";
const LARGE: &str = "row of a large answer";

/// The size of a request's hash. It counts towards the session's limit together with the encoded result.
const HASH_BYTES: usize = 16;

/// The results of one session.
#[derive(Debug, Default)]
pub(crate) struct KeptAnswers {
    /// In the order of their sequences. Results are usually added at the end and removed from the front.
    answers: VecDeque<Kept>,
    /// The groups that have a row, by their first sequence.
    groups: BTreeMap<u64, GroupRow>,
    /// The groups whose rows the current batch changed, perhaps including removed ones.
    changed: Vec<u64>,
    /// The total size of the results and their hashes.
    bytes: u64,
}

#[derive(Debug)]
struct Kept {
    sequence: u64,
    request_hash: u128,
    bytes: u64,
    /// The result has a row of its own.
    large: bool,
}

/// The small results of one group, encoded as in its row. Each batch writes the row at most once.
#[derive(Debug, Default)]
struct GroupRow {
    /// Whether the current batch added a result that is not written yet.
    has_changed: bool,
    /// Dropped results stay at the front. This is bounded, since each sequence is added only once.
    bytes: Vec<u8>,
    /// In the order of their sequences.
    parts: VecDeque<Part>,
}

/// The position of a result in [`GroupRow::bytes`].
#[derive(Debug)]
struct Part {
    sequence: u64,
    begin: usize,
    result: Range<usize>,
}

impl GroupRow {
    fn add(&mut self, sequence: u64, request_hash: u128, result: &[u8]) {
        let index = self.parts.partition_point(|part| part.sequence < sequence);
        let tail = match self.parts.get(index) {
            Some(next) => self.bytes.split_off(next.begin),
            None => Vec::new(),
        };
        let begin = self.bytes.len();
        self.bytes.put_u8((sequence % GROUP) as u8);
        self.bytes.put_u128_le(request_hash);
        put_bytes(&mut self.bytes, result);
        let end = self.bytes.len();
        self.parts.insert(index, Part { sequence, begin, result: end - result.len()..end });
        if !tail.is_empty() {
            self.bytes.extend_from_slice(&tail);
            self.parts.range_mut(index + 1..).for_each(|later| later.move_by(end - begin));
        }
    }

    fn forget_below(&mut self, sequence: u64) {
        while self.parts.pop_front_if(|part| part.sequence < sequence).is_some() {}
    }

    /// The current content of the row.
    fn content(&self) -> &[u8] {
        self.parts.front().map_or(&[], |first| &self.bytes[first.begin..])
    }

    /// Writes the row if it has changed.
    fn write<E: Engine>(&mut self, overlay: &mut Overlay<'_, E>, id: SessionId, first: u64) {
        if std::mem::take(&mut self.has_changed) {
            let key = overlay.encode(17, |out| table::put_answers_key(out, id, first));
            let row = overlay.encode(self.content().len(), |out| out.put_slice(self.content()));
            overlay.write(key, row);
        }
    }

    /// The encoded result of `sequence`, if it is in this group.
    fn result(&self, sequence: u64) -> Option<&[u8]> {
        let index = self.parts.binary_search_by_key(&sequence, |part| part.sequence).ok()?;
        self.bytes.get(self.parts[index].result.clone())
    }
}

impl Part {
    fn move_by(&mut self, bytes: usize) {
        self.begin += bytes;
        self.result = self.result.start + bytes..self.result.end + bytes;
    }
}

impl KeptAnswers {
    /// Loads a shared row. Results below `acknowledged_below` were dropped.
    pub(crate) fn load_group(
        &mut self,
        first: u64,
        row: Bytes,
        acknowledged_below: u64,
    ) -> Result<(), DecodeError> {
        self.groups.entry(first).or_default();
        let mut decoder = Decoder::new(row);
        while !decoder.is_empty() {
            let (offset, request_hash, result) = decode_part(&mut decoder)?;
            if offset >= GROUP || !first.is_multiple_of(GROUP) {
                return Err(DecodeError::Number { what: SHARED });
            }
            let sequence = first + offset;
            if sequence >= acknowledged_below {
                let bytes = (HASH_BYTES + result.len()) as u64;
                self.groups.entry(first).or_default().add(sequence, request_hash, &result);
                self.add(Kept { sequence, request_hash, bytes, large: false });
            }
        }
        Ok(())
    }

    /// Loads the row of a large result.
    pub(crate) fn load_large(&mut self, sequence: u64, row: Bytes) -> Result<(), DecodeError> {
        let bytes = row.len() as u64;
        let request_hash = Decoder::new(row).u128_le(LARGE)?;
        self.add(Kept { sequence, request_hash, bytes, large: true });
        Ok(())
    }

    /// Adds a result. There must be none for its sequence.
    fn add(&mut self, kept: Kept) {
        self.bytes += kept.bytes;
        let is_last = self.answers.back().is_none_or(|last| last.sequence < kept.sequence);
        let index = if is_last { self.answers.len() } else { self.index_of(kept.sequence) };
        self.answers.insert(index, kept);
    }

    /// The number of results with lower sequences.
    fn index_of(&self, sequence: u64) -> usize {
        self.answers.partition_point(|kept| kept.sequence < sequence)
    }

    pub(crate) fn len(&self) -> usize {
        self.answers.len()
    }

    /// The hash of the request whose result is kept for `sequence`.
    pub(crate) fn request_hash(&self, sequence: u64) -> Option<u128> {
        let kept = self.answers.get(self.index_of(sequence))?;
        (kept.sequence == sequence).then_some(kept.request_hash)
    }

    /// Whether the result of `sequence` has a row of its own.
    pub(crate) fn is_large(&self, sequence: u64) -> bool {
        self.answers.get(self.index_of(sequence)).is_some_and(|kept| kept.sequence == sequence && kept.large)
    }

    /// Whether this result fits in `limit` bytes. The first one always does, however large; otherwise, the session
    /// would be useless.
    pub(crate) fn has_room_for(&self, result: &[u8], limit: u64) -> bool {
        self.answers.is_empty() || self.bytes + (HASH_BYTES + result.len()) as u64 <= limit
    }

    /// Keeps an encoded result.
    pub(crate) fn keep<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        id: SessionId,
        sequence: u64,
        request_hash: u128,
        result: &[u8],
    ) {
        let bytes = (HASH_BYTES + result.len()) as u64;
        if result.len() > SMALL_BYTES_MAX {
            let mut row = BytesMut::with_capacity(HASH_BYTES + result.len());
            row.put_u128_le(request_hash);
            row.put_slice(result);
            overlay.set(table::large_answer_key(id, sequence), row.freeze());
            self.add(Kept { sequence, request_hash, bytes, large: true });
        } else {
            self.add(Kept { sequence, request_hash, bytes, large: false });
            let first = sequence - sequence % GROUP;
            let group = self.groups.entry(first).or_default();
            group.add(sequence, request_hash, result);
            overlay.digest_row(
                |out| table::put_answers_key(out, id, first),
                |out| out.extend_from_slice(group.content()),
            );
            if !std::mem::replace(&mut group.has_changed, true) {
                self.changed.push(first);
            }
        }
    }

    /// Writes the shared rows that the batch changed.
    pub(crate) fn write<E: Engine>(&mut self, overlay: &mut Overlay<'_, E>, id: SessionId) {
        for first in self.changed.drain(..) {
            if let Some(group) = self.groups.get_mut(&first) {
                group.write(overlay, id, first);
            }
        }
    }

    /// The result that is kept for `sequence`.
    pub(crate) fn result<E: Engine>(
        &self,
        overlay: &Overlay<'_, E>,
        id: SessionId,
        sequence: u64,
    ) -> Result<Result<Answer, Refusal>, StateError> {
        let group = self.groups.get(&(sequence - sequence % GROUP));
        if let Some(result) = group.and_then(|group| group.result(sequence)) {
            return Ok(decode_result(Bytes::copy_from_slice(result))?);
        }
        let row = overlay.get(&table::large_answer_key(id, sequence))?;
        let Some(row) = row else {
            return Err(StateError::Inconsistent("a stored response is missing"));
        };
        let mut decoder = Decoder::new(row);
        decoder.u128_le(LARGE)?;
        Ok(decode_result(decoder.rest())?)
    }

    /// Drops the results below a sequence.
    pub(crate) fn forget_below<E: Engine>(
        &mut self,
        overlay: &mut Overlay<'_, E>,
        id: SessionId,
        below: u64,
    ) {
        while let Some(kept) = self.answers.pop_front_if(|kept| kept.sequence < below) {
            self.bytes -= kept.bytes;
            if kept.large {
                overlay.remove(table::large_answer_key(id, kept.sequence));
            }
        }
        while let Some(mut group) = self.groups.first_entry() {
            let first = *group.key();
            if first + (GROUP - 1) < below {
                overlay.remove(table::answers_key(id, first));
                group.remove();
            } else {
                // Write the row before the results are dropped: its content must not depend on how entries are batched.
                group.get_mut().write(overlay, id, first);
                group.into_mut().forget_below(below);
                break;
            }
        }
    }

    /// Removes all rows and returns their number.
    pub(crate) fn remove_all<E: Engine>(self, overlay: &mut Overlay<'_, E>, id: SessionId) -> usize {
        for first in self.groups.keys() {
            overlay.remove(table::answers_key(id, *first));
        }
        let mut rows = self.groups.len();
        for kept in self.answers.iter().filter(|kept| kept.large) {
            overlay.remove(table::large_answer_key(id, kept.sequence));
            rows += 1;
        }
        rows
    }
}

/// The result of a write as a snapshot has it, if it is small.
pub(crate) fn small_result(
    snapshot: &impl Snapshot,
    WriteId { session_id, sequence }: WriteId,
) -> Result<Option<Result<Answer, Refusal>>, StateError> {
    let Some(row) = snapshot.get(&table::answers_key(session_id, sequence - sequence % GROUP))? else {
        return Ok(None);
    };
    let mut decoder = Decoder::new(row);
    while !decoder.is_empty() {
        let (offset, _, result) = decode_part(&mut decoder)?;
        if offset == sequence % GROUP {
            return Ok(Some(decode_result(result)?));
        }
    }
    Ok(None)
}

/// The next result of a shared row: its place in the group, the hash of its request, and its encoding.
fn decode_part(decoder: &mut Decoder) -> Result<(u64, u128, Bytes), DecodeError> {
    Ok((decoder.u8(SHARED)?.into(), decoder.u128_le(SHARED)?, decoder.bytes(SHARED)?))
}

/// Checks that a shared row is valid and that all its results can be decoded.
pub(crate) fn check_answers_row(first: u64, row: Bytes) -> Result<(), DecodeError> {
    let mut kept = KeptAnswers::default();
    kept.load_group(first, row, 0)?;
    for group in kept.groups.values() {
        for part in &group.parts {
            let _readable = decode_result(Bytes::copy_from_slice(&group.bytes[part.result.clone()]))?;
        }
    }
    Ok(())
}

/// Checks that the row of a large result can be decoded.
pub(crate) fn check_large_answer_row(row: Bytes) -> Result<(), DecodeError> {
    let mut decoder = Decoder::new(row);
    decoder.u128_le(LARGE)?;
    let _readable = decode_result(decoder.rest())?;
    Ok(())
}
