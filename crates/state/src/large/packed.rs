//! Turns writes into blocks, and blocks into commands.

use std::ops::RangeInclusive;

use bytes::Bytes;
use raftmap_raft::LogIndex;
use xxhash_rust::xxh3::xxh3_128;

use super::difference;
use crate::format::{Block, OpenBlock, SPLICED_BYTES_MAX, Splice};
use crate::model::command::{Blocks, Body, Command, Commit, Part, Predecessor, StageId, Write, WriteId};
use crate::model::map_name::MapName;
use crate::model::map_txn::MapTxn;
use crate::model::request::{
    Condition, ElementsEntry, Expected, Operation, PublishEntry, PutEntry, SessionTag, Txn,
};
use crate::model::turn::{Turn, Unwritten};
use crate::validate::{InvalidRequest, check_possible_condition, check_possible_operation};

/// The limits of a block, unless it has only one item. A server reads the keys of a block in one step.
const BLOCK_BYTES_MAX: usize = 512 << 10;
const BLOCK_ITEMS_MAX: usize = 2048;
/// A block with more unused capacity is copied when it ends.
const UNUSED_BYTES_MAX: usize = 32 << 10;

/// The limits of a transaction that is one log entry.
const INLINE_BYTES_MAX: usize = 1 << 20;
const INLINE_ITEMS_MAX: usize = 10_000;

/// The limit for the values of a transaction's splices, which its size does not show. Further ones are logged whole.
const SPLICED_TOTAL_BYTES_MAX: usize = 4 << 20;

/// A transaction of any size, which is encoded while it is built. Its operations return no results,
/// unless its [commit](Commit::answer_bytes_max) asks for them.
#[derive(Clone, Debug, Default)]
pub struct PackedTxn {
    conditions: BlockList,
    splices: BlockList,
    /// The puts that the splices stand for, and the size of their values.
    spliced: Vec<Operation>,
    spliced_bytes: usize,
    operations: BlockList,
    messages: BlockList,
    predecessors: Vec<Predecessor>,
    before_ms: Option<u64>,
    unwritten: Option<Unwritten>,
    turn: Option<Turn>,
    long_keys: Vec<Bytes>,
    grows: bool,
    is_allowed_on_full_disk: bool,
    is_renewal: bool,
    invalid: Option<InvalidRequest>,
}

#[derive(Clone, Debug, Default)]
struct BlockList {
    full: Vec<Bytes>,
    full_bytes: usize,
    open: OpenBlock,
    items: usize,
}

impl BlockList {
    /// The block for a further item of about this size.
    fn block_for(&mut self, bytes: usize) -> &mut OpenBlock {
        if self.open.items >= BLOCK_ITEMS_MAX || self.open.bytes.len() + bytes > BLOCK_BYTES_MAX {
            self.end_block();
        }
        self.items += 1;
        &mut self.open
    }

    fn end_block(&mut self) {
        let block = std::mem::take(&mut self.open);
        self.full_bytes += block.bytes.len();
        // With huge pages, unused capacity takes memory, too.
        let is_wasteful = block.bytes.capacity() - block.bytes.len() > UNUSED_BYTES_MAX;
        let bytes = if is_wasteful { Bytes::copy_from_slice(&block.bytes) } else { block.bytes.freeze() };
        self.full.extend((block.items > 0).then_some(bytes));
    }
}

impl PackedTxn {
    /// The sizes of values for which [`Self::then_spliced`] can save bytes.
    pub const SPLICED_BYTES: RangeInclusive<usize> = 256..=SPLICED_BYTES_MAX;

    /// Adds a condition. All conditions are checked before the first operation.
    pub fn when(&mut self, condition: &Condition) {
        if let Err(invalid) = check_possible_condition(condition) {
            self.invalid.get_or_insert(invalid);
        }
        self.conditions.block_for(condition.key.len()).add_condition(condition);
    }

    /// Adds the condition that an earlier transaction has succeeded. The result cannot be [unpacked](Self::unpack).
    pub fn after(&mut self, predecessor: Predecessor) {
        self.predecessors.push(predecessor);
    }

    /// Replaces a predecessor that has succeeded by ordinary conditions, so that its session may forget it.
    pub fn resolve(&mut self, write: WriteId, revision: LogIndex) {
        let resolved: Vec<_> = self.predecessors.extract_if(.., |it| it.write == write).collect();
        for key in resolved.into_iter().flat_map(|predecessor| predecessor.keys) {
            self.when(&Condition { key, expected: Expected::Revision(revision) });
        }
    }

    /// Adds the condition that some keys were not written since they were read. This method and the next three need
    /// [`crate::LEVEL_OF_TURNS`].
    pub fn when_unwritten(&mut self, unwritten: Unwritten) {
        self.unwritten = Some(unwritten);
    }

    /// Adds the condition that no key with this deadline has expired.
    pub fn before(&mut self, deadline_ms: u64) {
        self.before_ms = Some(deadline_ms);
    }

    /// Makes it a part of a turn.
    pub fn set_turn(&mut self, turn: Turn) {
        self.turn = Some(turn);
    }

    /// Publishes a message in the default map, whichever map the operations change.
    pub fn publish(&mut self, message: &PublishEntry) {
        if let Err(invalid) = check_possible_operation(&Operation::Publish(message.clone())) {
            self.invalid.get_or_insert(invalid);
        }
        self.is_renewal = false;
        self.messages.block_for(message.key.len() + message.value.len()).add_message(message);
    }

    /// Adds an operation.
    pub fn then(&mut self, operation: &Operation) {
        if let Err(invalid) = check_possible_operation(operation) {
            self.invalid.get_or_insert(invalid);
        }
        self.long_keys.extend(operation.long_key());
        self.grows = self.grows || operation.may_grow_the_map();
        self.is_renewal = !self.has_operations() && matches!(operation, Operation::Extend(_));
        self.operations.block_for(operation.content_bytes()).add_operation(operation);
    }

    /// Like [`Self::then`] for a put, but encodes only the difference to the key's `previous` value, if that is small. A
    /// condition must guarantee that value, and no earlier operation may change the key. Needs
    /// feature level 21.
    pub fn then_spliced(&mut self, put: &PutEntry, previous: &[u8]) {
        let (PutEntry { key, value, ttl_ms }, operation) = (put, Operation::Put(put.clone()));
        let fits = [previous, value].iter().all(|value| Self::SPLICED_BYTES.contains(&value.len()))
            && self.spliced_bytes < SPLICED_TOTAL_BYTES_MAX
            && check_possible_operation(&operation).is_ok();
        let Some(pieces) = fits.then(|| difference::pieces(previous, value)).flatten() else {
            return self.then(&operation);
        };
        let splice = Splice { key: key.clone(), pieces, ttl_ms: *ttl_ms };
        self.splices.block_for(key.len() + value.len() / 4).add_splice(&splice);
        (self.grows, self.is_renewal) = (true, false);
        self.spliced_bytes += value.len();
        self.long_keys.extend(operation.long_key());
        self.spliced.push(operation);
    }

    /// Like [`Self::then`], but many changes of elements become several operations. A server holds several copies of the
    /// block that it applies.
    pub fn then_in_pieces(&mut self, operation: &Operation) {
        let ElementsEntry { key, mut value, changes: mut rest } = match operation {
            Operation::Elements(entry) if entry.changes.bytes().len() > INLINE_BYTES_MAX => entry.clone(),
            _ => return self.then(operation),
        };
        while !rest.bytes().is_empty() {
            let changes = rest.split_first(BLOCK_BYTES_MAX);
            // Only the last value is ever visible.
            let value = if rest.bytes().is_empty() { std::mem::take(&mut value) } else { Bytes::new() };
            self.then(&Operation::Elements(ElementsEntry { key: key.clone(), value, changes }));
        }
    }

    /// Lets further items start new blocks, so that tests get several with few keys.
    pub fn end_blocks(&mut self) {
        self.conditions.end_block();
        self.splices.end_block();
        self.operations.end_block();
        self.messages.end_block();
    }

    /// Declares that the transaction frees space, whatever it sets.
    pub fn allow_on_full_disk(&mut self) {
        self.is_allowed_on_full_disk = true;
    }

    /// Whether it can change anything.
    pub fn has_operations(&self) -> bool {
        self.splices.items + self.operations.items + self.messages.items > 0
    }

    fn lists(&self) -> [&BlockList; 4] {
        [&self.conditions, &self.splices, &self.operations, &self.messages]
    }

    /// The size of its encoding in the log.
    pub fn bytes(&self) -> usize {
        let lists = self.lists().map(|list| list.full_bytes + list.open.bytes.len());
        let keys = self.predecessors.iter().flat_map(|predecessor| &predecessor.keys);
        lists.into_iter().chain(keys.map(|key| key.len() + 2)).sum()
    }

    /// Like [`Self::bytes`], plus the whole values of its splices.
    pub fn whole_bytes(&self) -> usize {
        self.bytes() + self.spliced_bytes
    }

    /// The [long keys](crate::LONG_KEY_BYTES) that it may create or overwrite.
    pub fn long_keys(&self) -> &[Bytes] {
        &self.long_keys
    }

    /// Whether it would delay other writes as one log entry.
    pub fn is_large(&self) -> bool {
        self.bytes() > INLINE_BYTES_MAX
            || self.lists().iter().map(|list| list.items).sum::<usize>() > INLINE_ITEMS_MAX
    }

    /// The same as an ordinary transaction, which tests can inspect.
    pub fn unpack(&self) -> Txn {
        assert!(self.predecessors.is_empty(), "an ordinary transaction has no predecessors");
        assert!(self.unwritten.is_none() && self.turn.is_none(), "an ordinary transaction needs no leader");
        let mut txn = Txn { then: self.spliced.clone(), ..Txn::default() };
        for block in self.clone().into_blocks() {
            match Block::decode(block) {
                Ok(Block::Conditions(conditions)) => txn.conditions.extend(conditions),
                Ok(Block::Operations(operations)) => txn.then.extend(operations),
                Ok(Block::Splices(_)) => {}
                _ => unreachable!("an ordinary transaction has only conditions and operations"),
            }
        }
        txn
    }

    fn into_blocks(mut self) -> Vec<Bytes> {
        self.end_blocks();
        let mut blocks = self.conditions.full;
        blocks.extend(self.before_ms.map(Block::encode_before));
        blocks.append(&mut self.splices.full);
        blocks.append(&mut self.operations.full);
        blocks.append(&mut self.messages.full);
        blocks
    }

    /// The transaction as one command, without a session. [`Staging::split`] makes that small.
    ///
    /// # Errors
    /// If no server can store one of its keys or values.
    pub fn into_commit(mut self, map: MapName) -> Result<Commit, InvalidRequest> {
        self.invalid.take().map_or(Ok(()), Err)?;
        // The names of records and of the versioned map could not be decoded.
        let map = if map.is_default() { map } else { MapName::new(map.as_str())? };
        let grows = self.grows && !self.is_allowed_on_full_disk;
        // A renewal could overtake its predecessors.
        let is_renewal = self.is_renewal && self.predecessors.is_empty();
        Ok(Commit {
            is_renewal,
            predecessors: std::mem::take(&mut self.predecessors),
            turn: self.turn.take(),
            unwritten: self.unwritten.take(),
            ..Commit::new(map, Blocks::Inline(self.into_blocks()), grows)
        })
    }
}

impl From<Write> for Commit {
    /// A command with the same effect and result, which can be [split](Staging::split).
    fn from(write: Write) -> Self {
        let (session, grows) = (write.session, write.may_grow_the_map());
        let body = Body::Write(Write { session: None, ..write });
        let block = Block::encode_write(&Command { stamped_time_ms: None, trace: None, body }.encode());
        Self::of_one_block(block, session, grows)
    }
}

impl Commit {
    /// A transaction over several maps. It can be [split](Staging::split).
    pub fn of_maps(parts: &[MapTxn], session: Option<SessionTag>, answer_bytes_max: u32) -> Self {
        let grows = parts.iter().flat_map(|part| &part.then).any(Operation::may_grow_the_map);
        let commit = Self::of_one_block(Block::encode_maps(parts), session, grows);
        Self { answer_bytes_max: Some(answer_bytes_max), is_of_maps: true, ..commit }
    }

    fn of_one_block(block: Bytes, session: Option<SessionTag>, grows: bool) -> Self {
        Self { session, ..Self::new(MapName::default(), Blocks::Inline(vec![block]), grows) }
    }
}

/// How to stage a write.
#[derive(Clone, Copy, Debug)]
pub struct Staging {
    /// It must be new.
    pub stage: StageId,
    /// The most that one part carries.
    pub part_bytes_max: usize,
    /// See [`Part::keep_ms`].
    pub keep_ms: u64,
}

impl Staging {
    /// Moves the blocks of a commit into parts. They must all be applied before the commit is proposed.
    pub fn split(self, commit: &mut Commit) -> Vec<Part> {
        let Blocks::Inline(blocks) = &mut commit.blocks else { return Vec::new() };
        let Self { stage, part_bytes_max, keep_ms } = self;
        let (mut parts, mut nth, mut hashes) = (Vec::new(), 0, commit.map.as_bytes().to_vec());
        for mut block in std::mem::take(blocks) {
            hashes.extend(xxh3_128(&block).to_le_bytes());
            let first = nth;
            while !block.is_empty() {
                let bytes = block.split_to(part_bytes_max.clamp(1, block.len()));
                let (map, grows) = (commit.map.clone(), commit.grows);
                let (starts_block, ends_block) = (nth == first, block.is_empty());
                parts.push(Part { stage, nth, keep_ms, map, grows, starts_block, ends_block, bytes });
                nth += 1;
            }
        }
        commit.blocks = Blocks::Staged { stage, parts: nth, request_hash: xxh3_128(&hashes) };
        parts
    }
}
