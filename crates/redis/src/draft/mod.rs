//! Changes that commands make before they are committed. The commands read the state at one revision, and see each
//! other's changes. The result is one transaction, with the condition that the keys they have read are unchanged.

mod channels;
mod collections;
mod kept_ranks;
mod slot;
mod tending;

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::IndexMap;
use raftmap::state::validate::RequestLimits;
use raftmap::state::{Operation, PublishEntry, Txn};

pub(crate) use self::kept_ranks::KeptRanks;
use self::slot::{Content, Current, Read, Slot};
pub(crate) use self::slot::{Expires, KeyState};
use crate::collection::Type;
use crate::limits::Limits;
use crate::pubsub::Counts;
use crate::refusal::{Refusal, WRONG_TYPE};
use crate::reply::REPLY_BYTES_MAX;
use crate::source::Source;

/// The uncommitted changes of some commands.
pub(crate) struct Draft {
    /// The database of the keys.
    pub(crate) database: usize,
    source: Arc<dyn Source>,
    map_limits: RequestLimits,
    limits: Limits,
    now_ms: u64,
    slots: IndexMap<Bytes, Slot, RandomState>,
    /// The operations up to the last rename of stored rows. Later changes become operations in
    /// [`Self::take_transaction`], key by key.
    operations: Vec<Operation>,
    messages: Vec<PublishEntry>,
    /// For the reply of `PUBLISH`.
    pub(crate) subscribers: Option<Arc<Counts>>,
    /// The size of the values that were read. Above [`REPLY_BYTES_MAX`], no more are read, and the draft is invalid.
    pub(crate) read_bytes: usize,
    /// The size of the changes that [`Self::reserve`] has counted.
    pub(crate) written_bytes: Cell<usize>,
    /// The size of all strings that commands have set, including those that were replaced since. Scripts reset it.
    pub(crate) string_bytes: usize,
    /// A key that was read although its expiry time has passed.
    pub(crate) overdue: Option<Bytes>,
    /// Whether hashes that are one value stay so, however large they are. Rows take more space in a transaction.
    pub(crate) keeps_hashes_whole: bool,
    /// A hash with more expired fields than one step removes. The draft is then invalid.
    pub(crate) behind: Option<Bytes>,
    /// Where the ranks of busy sorted sets are kept between drafts.
    pub(crate) kept_ranks: Option<Arc<KeptRanks>>,
    /// The keys whose changes may end the wait of a blocked command; `None` if there is no such command.
    pub(crate) changed_keys: Option<Vec<Bytes>>,
    /// Whether the running command has waited. If it finds nothing again, it must change nothing.
    pub(crate) is_retry: bool,
}

impl Draft {
    pub(crate) fn new(
        source: Arc<dyn Source>,
        database: usize,
        map_limits: RequestLimits,
        now_ms: u64,
    ) -> Self {
        let (slots, operations, messages, written_bytes) = Default::default();
        Self {
            database,
            source,
            map_limits,
            limits: Limits::default(),
            now_ms,
            slots,
            operations,
            messages,
            subscribers: None,
            read_bytes: 0,
            written_bytes,
            string_bytes: 0,
            overdue: None,
            keeps_hashes_whole: false,
            behind: None,
            kept_ranks: None,
            changed_keys: None,
            is_retry: false,
        }
    }

    pub(crate) fn with_limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// An empty draft of another database, at the same revision.
    pub(crate) fn for_database(&self, database: usize) -> Self {
        let empty = Self::new(Arc::clone(&self.source), database, self.map_limits, self.now_ms)
            .with_limits(self.limits);
        Self {
            keeps_hashes_whole: self.keeps_hashes_whole,
            kept_ranks: self.kept_ranks.clone(),
            subscribers: self.subscribers.clone(),
            ..empty
        }
    }

    /// Combines the drafts of a script for several databases. Only one of them can have used keys, because a transaction
    /// is limited to one map.
    pub(crate) fn combine(self, others: Vec<Self>) -> Result<Self, Refusal> {
        let mut combined = self;
        for mut other in others {
            if !other.slots.is_empty() {
                if !combined.slots.is_empty() {
                    return Err(Refusal::new("ERR a script can only use keys of one database"));
                }
                std::mem::swap(&mut combined, &mut other);
            }
            combined.messages.append(&mut other.messages);
        }
        Ok(combined)
    }

    /// Checks that the map can store a key. Call this for each key before a command uses it.
    pub(crate) fn check_key(&self, key: &[u8]) -> Result<(), Refusal> {
        match (key.len(), self.map_limits.key_bytes_max) {
            (0, _) => Err(Refusal::new("ERR the key is empty")),
            (bytes, limit) if bytes > limit => {
                Err(Refusal(format!("ERR the key has {bytes} bytes, but the limit is {limit}").into()))
            }
            _ => Ok(()),
        }
    }

    /// The number of keys that commands have used.
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The keys that commands have used.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.slots.keys()
    }

    fn note_change(&mut self, key: &Bytes) {
        if let Some(keys) = self.changed_keys.as_mut().filter(|keys| keys.last() != Some(key)) {
            keys.push(key.clone());
        }
    }

    /// About the memory for the keys that commands have used, and for their changes. This visits all of them.
    pub(crate) fn held_bytes(&self) -> usize {
        let slots = self.slots.iter().map(|(key, slot)| size_of::<Bytes>() + key.len() + slot.held_bytes());
        let operations = self.operations.iter().map(|operation| match operation {
            Operation::Elements(entry) => entry.changes.bytes().len(),
            _ => 0,
        });
        let messages = self
            .messages
            .iter()
            .map(|message| size_of_val(message) + message.key.len() + message.value.len());
        slots.chain(operations).chain(messages).sum()
    }

    /// Whether commands have deleted a key.
    pub(crate) fn is_deleted(&self, key: &[u8]) -> bool {
        self.slots.get(key).is_some_and(|slot| slot.existed() && slot.now.is_none())
    }

    /// The keys that commands have created, with their types.
    pub(crate) fn created(&self) -> impl Iterator<Item = (&Bytes, Type)> {
        let new = self.slots.iter().filter(|(_, slot)| !slot.existed());
        new.filter_map(|(key, slot)| Some((key, slot.now.as_ref()?.content.kind())))
    }

    /// The original states of all keys that were read.
    pub(crate) fn read_states(&self) -> Vec<(Bytes, KeyState)> {
        let read = self.slots.iter().filter(|(_, slot)| slot.read > Read::Nothing);
        read.map(|(key, slot)| (key.clone(), slot.before)).collect()
    }

    /// Reads the state of a key, without keeping its value.
    pub(crate) fn read_state(&mut self, key: Bytes) -> Result<(Bytes, KeyState), Refusal> {
        self.check_key(&key)?;
        let slot = self.slot(&key);
        let (state, has_expired_fields) = (slot.before, slot.is_changed);
        if has_expired_fields {
            self.behind = Some(key.clone());
        }
        (self.read_bytes, self.slots) = Default::default();
        Ok((key, state))
    }

    /// The index of a key's slot. Reads the key at its first use.
    fn index(&mut self, key: &Bytes) -> usize {
        if let Some(index) = self.slots.get_index_of(key) {
            return index;
        }
        let found =
            (self.read_bytes <= REPLY_BYTES_MAX).then(|| self.source.get(self.database, key)).flatten();
        if let Some((record, _)) = &found {
            self.read_bytes += record.value.len();
            if record.expires_at_ms.is_some_and(|time_ms| time_ms.get() <= self.now_ms) {
                self.overdue = Some(key.clone());
            }
        }
        let index = self.slots.insert_full(key.clone(), Slot::of(found)).0;
        self.expire_fields(index);
        index
    }

    /// Like [`Self::index`], for a command whose result depends on the key.
    fn read_index(&mut self, key: &Bytes, read: Read) -> usize {
        let index = self.index(key);
        let slot = &mut self.slots[index];
        if !slot.is_replaced {
            slot.read = slot.read.max(read);
        }
        index
    }

    fn slot(&mut self, key: &Bytes) -> &mut Slot {
        let index = self.index(key);
        &mut self.slots[index]
    }

    fn read(&mut self, key: &Bytes, read: Read) -> &mut Slot {
        let index = self.read_index(key, read);
        &mut self.slots[index]
    }

    /// Cluster time, in milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    pub(crate) fn exists(&mut self, key: &Bytes) -> bool {
        self.read(key, Read::Value).now.is_some()
    }

    /// The type of a key, if it exists.
    pub(crate) fn kind(&mut self, key: &Bytes) -> Option<Type> {
        self.read(key, Read::Value).now.as_ref().map(|current| current.content.kind())
    }

    /// The string of a key.
    pub(crate) fn string(&mut self, key: &Bytes) -> Result<Option<Bytes>, Refusal> {
        match &self.read(key, Read::Value).now {
            None => Ok(None),
            Some(Current { content: Content::Value(value, _), .. }) if Type::of(value) == Type::String => {
                Ok(Some(value.clone()))
            }
            Some(_) => Err(WRONG_TYPE),
        }
    }

    /// When a key expires; `None` if it is absent.
    pub(crate) fn expires(&mut self, key: &Bytes) -> Option<Expires> {
        self.read(key, Read::ValueAndExpiry).now.as_ref().map(|current| current.expires)
    }

    /// The remaining time before a key expires, in milliseconds; `None` if it never does.
    pub(crate) fn remaining_ms(&self, expires: Expires) -> Option<u64> {
        match expires {
            Expires::Never => None,
            Expires::In(ms) => Some(ms),
            Expires::At(time_ms) => Some(time_ms.saturating_sub(self.now_ms)),
        }
    }

    /// Sets a key, or deletes it if its expiry time has passed.
    pub(crate) fn set(&mut self, key: &Bytes, value: Bytes, expires: Expires) {
        if self.remaining_ms(expires) == Some(0) {
            return self.slot(key).replace(None);
        }
        self.put(key, value, expires);
    }

    /// Sets a key, which keeps its expiry time.
    pub(crate) fn replace(&mut self, key: &Bytes, value: Bytes) {
        let expires = self.expires(key).unwrap_or(Expires::Never);
        self.put(key, value, expires);
    }

    fn put(&mut self, key: &Bytes, value: Bytes, expires: Expires) {
        self.string_bytes += value.len();
        self.slot(key).replace(Some(Current { content: Content::Value(value, None), expires }));
    }

    /// Sets the expiry time of a key. Returns whether the key exists.
    pub(crate) fn expire(&mut self, key: &Bytes, expires: Expires) -> bool {
        if self.remaining_ms(expires) == Some(0) {
            return self.delete(key);
        }
        let slot = self.read(key, Read::Value);
        let Some(current) = &mut slot.now else { return false };
        (current.expires, slot.is_expiry_changed, slot.is_changed) = (expires, true, true);
        true
    }

    /// Deletes a key. Returns whether it existed.
    pub(crate) fn delete(&mut self, key: &Bytes) -> bool {
        let slot = self.read(key, Read::Value);
        let exists = slot.now.is_some();
        if exists {
            slot.replace(None);
            self.note_change(key);
        }
        exists
    }

    /// Publishes a message when the draft is committed.
    pub(crate) fn publish(&mut self, channel: Bytes, message: Bytes) {
        self.messages.push(PublishEntry { key: channel, value: message });
    }

    /// Removes the messages to publish, and returns them as operations.
    pub(crate) fn take_messages(&mut self) -> Vec<Operation> {
        self.messages.drain(..).map(Operation::Publish).collect()
    }

    /// Returns whether a key is still in this state. The draft then depends on that.
    pub(crate) fn is_unchanged(&mut self, key: &Bytes, state: KeyState) -> bool {
        let slot = self.read(key, Read::ValueAndExpiry);
        !slot.is_changed && slot.before == state
    }

    /// The resulting transaction; `None` if it would change nothing.
    pub(crate) fn take_transaction(&mut self) -> Option<Txn> {
        let mut then = std::mem::take(&mut self.operations);
        for (key, slot) in &mut self.slots {
            slot.flush(key, &mut then);
        }
        self.move_timers(&mut then);
        then.extend(self.take_messages());
        let conditions = || self.slots.iter().flat_map(|(key, slot)| slot.conditions(key)).collect();
        (!then.is_empty()).then(|| Txn { conditions: conditions(), then, otherwise: Vec::new() })
    }
}
