//! Changes that commands make before they are committed. The commands read the state at one revision, and see each
//! other's changes. The result is one transaction, with the condition that the keys they have read are unchanged.
//!
//! A draft can have a million keys. Of those that it has only read, it keeps the revisions, and the latest values.

mod absences;
mod absent_keys;
mod caller;
mod changes;
mod channels;
mod collections;
mod computed_keys;
mod kept_ranks;
mod loaded;
mod names;
mod notifications;
mod recorded_events;
mod revision;
mod size;
mod slot;
mod tally;
mod tending;
mod transaction;
mod uncommitted;

use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::IndexMap;
use raftmap_state::validate::RequestLimits;
use raftmap_state::{KeyHead, Operation, PublishEntry};

pub use self::absences::Listing;
use self::absent_keys::{Absences, earliest};
pub use self::caller::Caller;
pub use self::changes::Changes;
pub use self::kept_ranks::{DraftRanks, KeptRanks};
use self::loaded::Loaded;
pub use self::names::can_exist;
use self::recorded_events::Notifications;
pub(crate) use self::slot::Expires;
pub use self::slot::KeyState;
use self::slot::{Content, Current, Read, Slot, memory_of_value};
pub(crate) use self::tally::Effect;
pub use self::tally::Lookups;
use self::tally::{Running, Tally};
pub use self::uncommitted::Uncommitted;
use self::uncommitted::{Stacked, place_of};
use crate::collection::Type;
use crate::limits::{Limits, Size};
use crate::memory::meter;
use crate::refusal::{Refusal, WRONG_TYPE};
use crate::source::Source;
use crate::topic::Audience;

/// Why a draft must not be committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invalid {
    /// This hash has more expired fields than one step removes.
    Behind(Bytes),
    /// It has met a limit.
    Refused(Refusal),
    /// It needs the memory of this size.
    Outgrown(Size),
}

/// Is told the database and the name of each key, before a draft reads it for the first time.
pub type KeyObserver = Arc<dyn Fn(usize, &[u8]) + Send + Sync>;

/// The uncommitted changes of some commands.
pub struct Draft {
    /// The database of the keys.
    database: usize,
    source: Arc<dyn Source>,
    key_observer: Option<KeyObserver>,
    caller: Option<Caller>,
    map_limits: RequestLimits,
    limits: Limits,
    now_ms: u64,
    slots: IndexMap<Bytes, Slot, RandomState>,
    absences: Absences,
    /// The operations up to the last rename of stored rows. Later changes become operations in
    /// [`Self::pack`], key by key.
    operations: Vec<Operation>,
    messages: Vec<PublishEntry>,
    notifications: Notifications,
    /// For the reply of `PUBLISH`.
    subscribers: Option<Arc<dyn Audience>>,
    /// The keys with values from the source, and those with structures.
    loaded: Loaded,
    decoded: Loaded,
    running: Running,
    tally: Tally,
    lookups: Lookups,
    size_max: Size,
    invalid: Option<Invalid>,
    overdue: Option<Bytes>,
    /// The cluster time at which the first key expires that was read or listed.
    first_expiry_ms: Option<NonZeroU64>,
    /// Where the ranks of busy sorted sets are kept between drafts.
    kept_ranks: Option<Arc<KeptRanks>>,
    /// Whether it takes them out. Otherwise it borrows them.
    takes_ranks: bool,
    /// The uncommitted drafts whose changes `source` shows, oldest first.
    predecessors: Vec<Arc<Uncommitted>>,
    /// Set if other drafts are to follow this one before it is committed, and can.
    changes: Option<Changes>,
    /// The keys whose changes may end the wait of a blocked command; `None` if there is no such command.
    changed_keys: Option<Vec<Bytes>>,
    is_retry: bool,
    shows_timers: bool,
}

impl Draft {
    pub fn new(source: Arc<dyn Source>, database: usize, map_limits: RequestLimits, now_ms: u64) -> Self {
        let (slots, operations, messages, loaded, decoded, running, tally) = Default::default();
        Self {
            database,
            source,
            key_observer: None,
            caller: None,
            map_limits,
            limits: Limits::default(),
            now_ms,
            slots,
            absences: Absences::default(),
            operations,
            messages,
            notifications: Notifications::default(),
            subscribers: None,
            loaded,
            decoded,
            running,
            tally,
            lookups: Lookups::default(),
            size_max: Size::Large,
            invalid: None,
            overdue: None,
            first_expiry_ms: None,
            kept_ranks: None,
            takes_ranks: false,
            predecessors: Vec::new(),
            changes: None,
            changed_keys: None,
            is_retry: false,
            shows_timers: false,
        }
    }

    pub fn with_limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    pub fn with_size_max(self, size_max: Size) -> Self {
        Self { size_max, ..self }
    }

    pub fn with_kept_ranks(self, kept_ranks: &Arc<KeptRanks>) -> Self {
        Self { takes_ranks: true, ..self.with_borrowed_ranks(kept_ranks) }
    }

    pub fn with_borrowed_ranks(self, kept_ranks: &Arc<KeptRanks>) -> Self {
        Self { kept_ranks: Some(Arc::clone(kept_ranks)), ..self }
    }

    pub fn with_subscribers(self, counts: Arc<dyn Audience>) -> Self {
        Self { subscribers: Some(counts), ..self }
    }

    pub fn with_key_observer(self, observer: KeyObserver) -> Self {
        Self { key_observer: Some(observer), ..self }
    }

    /// Lets a new draft follow those whose transactions were sent, oldest first, and lets others follow it.
    pub fn after(mut self, mut drafts: Vec<Arc<Uncommitted>>) -> Self {
        let is_applied = |draft: &&Arc<Uncommitted>| {
            let revision = self.source.revision_of(draft.write);
            revision.inspect(|revision| draft.changes.revision.set_committed(*revision)).is_some()
        };
        drafts.drain(..drafts.iter().take_while(is_applied).count());
        if !drafts.is_empty() {
            self.source = Arc::new(Stacked::new(self.source, self.database, drafts.clone()));
        }
        Self { predecessors: drafts, changes: Some(Changes::new()), ..self }
    }

    pub fn database(&self) -> usize {
        self.database
    }

    /// A key that was read although its expiry time has passed.
    pub fn overdue(&self) -> Option<Bytes> {
        self.overdue.clone()
    }

    /// The cluster time at which the first key expires that was read or listed.
    pub fn first_expiry_ms(&self) -> Option<u64> {
        self.first_expiry_ms.map(NonZeroU64::get)
    }

    /// Whether the running command has waited. If it finds nothing again, it must change nothing.
    pub(crate) fn is_retry(&self) -> bool {
        self.is_retry
    }

    /// Runs commands that have waited.
    pub fn retry(&mut self, run: impl FnOnce(&mut Self)) {
        self.is_retry = true;
        run(self);
        self.is_retry = false;
    }

    /// Starts to collect the keys for [`Self::take_changed_keys`].
    pub fn note_changes(&mut self) {
        self.changed_keys = Some(Vec::new());
    }

    /// The keys whose changes since the last call may end the wait of a blocked command.
    pub fn take_changed_keys(&mut self) -> Vec<Bytes> {
        self.changed_keys.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    pub fn key_bytes_max(&self) -> usize {
        self.map_limits.key_bytes_max
    }

    /// An empty draft of another database, at the same revision.
    pub fn for_database(&self, database: usize) -> Self {
        let empty = Self::new(Arc::clone(&self.source), database, self.map_limits, self.now_ms)
            .with_limits(self.limits);
        Self {
            key_observer: self.key_observer.clone(),
            caller: self.caller.clone(),
            kept_ranks: self.kept_ranks.clone(),
            takes_ranks: self.takes_ranks,
            notifications: self.notifications.to_empty(),
            subscribers: self.subscribers.clone(),
            predecessors: self.predecessors.clone(),
            size_max: self.size_max,
            ..empty
        }
    }

    /// Takes the messages of another draft of the same script, so that they count together.
    pub fn take_over_messages(&mut self, other: &mut Self) {
        debug_assert!(self.messages.is_empty(), "only the selected database has messages");
        self.messages = std::mem::take(&mut other.messages);
        self.tally.published_bytes = std::mem::take(&mut other.tally.published_bytes);
    }

    /// Combines the drafts of a script for several databases. Only one of them can have used keys, because a transaction
    /// is limited to one map.
    pub fn combine(mut self, mut others: Vec<Self>) -> Self {
        for other in &mut others {
            self.absences.take_listings(&mut other.absences);
            self.overdue = self.overdue.take().or(other.overdue.clone());
            self.first_expiry_ms = earliest(self.first_expiry_ms, other.first_expiry_ms);
        }
        let Some(mut used) = others.into_iter().find(|other| !other.slots.is_empty()) else { return self };
        used.take_over_messages(&mut self);
        used.absences.take_listings(&mut self.absences);
        used.overdue = self.overdue;
        used.first_expiry_ms = self.first_expiry_ms;
        used
    }

    /// The number of keys that commands have used.
    #[inline]
    #[expect(clippy::len_without_is_empty, reason = "no other crate asks that")]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// The keys that commands have used, in that order, without the first `skipped` ones.
    pub fn keys(&self, skipped: usize) -> impl Iterator<Item = &Bytes> {
        self.slots.get_range(skipped..).into_iter().flat_map(|slots| slots.keys())
    }

    /// Frees the draft, and returns the first keys that commands have used, each with whether they have changed it.
    pub fn into_keys(self, count: usize) -> Vec<(Bytes, bool)> {
        self.slots.into_iter().take(count).map(|(key, slot)| (key, slot.is_changed)).collect()
    }

    /// Whether a key exists, if a command has used it.
    pub(crate) fn has_found(&self, key: &[u8]) -> Option<bool> {
        self.slots.get(key).map(|slot| slot.now.is_some() || slot.is_unloaded)
    }

    pub(crate) fn count_lookup(&mut self, is_hit: bool) {
        *if is_hit { &mut self.lookups.hits } else { &mut self.lookups.misses } += 1;
    }

    pub fn lookups(&self) -> Lookups {
        self.lookups
    }

    pub fn is_changed(&self, key: &[u8]) -> bool {
        self.slots.get(key).is_some_and(|slot| slot.is_changed)
    }

    fn note_change(&mut self, key: &Bytes) {
        if let Some(keys) = self.changed_keys.as_mut().filter(|keys| keys.last() != Some(key)) {
            keys.push(key.clone());
        }
    }

    /// The original states of all keys that were read.
    pub fn read_states(&self) -> Vec<(Bytes, KeyState)> {
        let read = self.slots.iter().filter(|(_, slot)| slot.read > Read::Nothing);
        read.map(|(key, slot)| (key.clone(), slot.before)).collect()
    }

    /// Reads the state of a key, without keeping its value. Also returns whether it is a hash with expired fields.
    pub fn read_state(&mut self, key: &Bytes) -> (KeyState, bool) {
        let index = self.with_timers(|draft| draft.index(key));
        let found = (self.slots[index].before, self.slots[index].is_changed);
        (self.slots, self.loaded, self.decoded, self.running, self.invalid) = Default::default();
        found
    }

    /// The index of a key's slot. Reads the key, unless it is loaded.
    fn index(&mut self, key: &Bytes) -> usize {
        if self.is_void(key) {
            return self.void_index();
        }
        if let Some(index) = self.slots.get_index_of(key) {
            if std::mem::take(&mut self.slots[index].is_unloaded) {
                self.slots[index].now = self.read_slot(index, key).now;
            }
            return index;
        }
        if let Some(observe) = &self.key_observer {
            observe(self.database, key);
        }
        let index = self.slots.len();
        let slot = self.read_slot(index, key);
        // A copy takes less memory than a shared part of a request or of a script's argument.
        self.slots.insert(Bytes::copy_from_slice(key), slot);
        self.tally.may_have_grown(size_of::<Slot>() + key.len());
        self.expire_fields(index);
        index
    }

    /// Reads a key for the slot with this index. To make room, it may drop the values of other keys.
    fn read_slot(&mut self, index: usize, key: &Bytes) -> Slot {
        for index in self.loaded.take_excess() {
            if self.slots[index].structure().is_none() {
                self.slots[index].shrink();
            }
        }
        let is_refused = matches!(self.invalid, Some(Invalid::Refused(_)));
        let found = (!is_refused).then(|| self.source.head(self.database, key)).flatten();
        if let Some(KeyHead { record, .. }) = &found {
            self.count_loaded(index, record.value.len());
            self.first_expiry_ms = earliest(self.first_expiry_ms, record.expires_at_ms);
            if record.expires_at_ms.is_some_and(|time_ms| time_ms.get() <= self.now_ms) {
                self.overdue = Some(key.clone());
            }
        }
        Slot::of(found)
    }

    fn count_loaded(&mut self, index: usize, bytes: usize) {
        self.loaded.add(index, size_of::<Current>() + bytes);
        self.tally.read_bytes += bytes;
        self.tally.may_have_grown(bytes);
    }

    /// Reads the value of a slot, if only its start is known.
    fn read_value(&mut self, index: usize) {
        if let Some(Current { content, .. }) = self.slots[index].now.as_deref_mut()
            && let Content::Unread(_, elements, unread) = content
        {
            let (value, bytes) = (self.source.read(unread), unread.bytes());
            *content = Content::Value(value, *elements);
            self.slots[index].has_read_file = true;
            self.count_loaded(index, bytes);
        }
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

    /// Sets or deletes a key, and returns the index of its slot. If the key cannot be created, the unit fails as a whole.
    fn replace_slot(&mut self, key: &Bytes, now: Option<Current>, written_bytes: usize) -> usize {
        if let Err(refusal) = self.check_settable(key) {
            self.refuse(refusal);
            return self.index(key);
        }
        if now.is_some() {
            self.note_if_created(key);
        }
        let index = self.index(key);
        self.slots[index].replace(now);
        self.set_written(index, written_bytes);
        index
    }

    fn read(&mut self, key: &Bytes, read: Read) -> &mut Slot {
        let index = self.read_index(key, read);
        &mut self.slots[index]
    }

    /// Cluster time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    pub(crate) fn exists(&mut self, key: &Bytes) -> bool {
        self.read(key, Read::Value).now.is_some()
    }

    /// The type of a key, if it exists.
    pub fn kind(&mut self, key: &Bytes) -> Option<Type> {
        self.read(key, Read::Value).now.as_ref().map(|current| current.content.kind())
    }

    /// The string of a key.
    pub fn string(&mut self, key: &Bytes) -> Result<Option<Bytes>, Refusal> {
        let index = self.read_index(key, Read::Value);
        let Some(bytes) = self.slots[index].string_bytes()? else { return Ok(None) };
        self.count_got(bytes)?;
        self.read_value(index);
        match self.slots[index].now.as_deref() {
            Some(Current { content: Content::Value(value, _), .. }) => Ok(Some(value.clone())),
            _ => Err(WRONG_TYPE),
        }
    }

    /// The size of [`Self::string`], without reading it.
    pub(crate) fn string_bytes(&mut self, key: &Bytes) -> Result<Option<usize>, Refusal> {
        self.read(key, Read::Value).string_bytes()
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
            self.note_if_created(key);
            self.replace_slot(key, None, 0);
            return;
        }
        self.put(key, value, expires);
    }

    /// Sets a key, which keeps its expiry time.
    pub(crate) fn replace(&mut self, key: &Bytes, value: Bytes) {
        let expires = self.expires(key).unwrap_or(Expires::Never);
        self.put(key, value, expires);
    }

    fn put(&mut self, key: &Bytes, value: Bytes, expires: Expires) {
        let bytes = value.len();
        meter::add_change(memory_of_value(&value));
        self.replace_slot(key, Some(Current { content: Content::Value(value, None), expires }), bytes);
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
    pub fn delete(&mut self, key: &Bytes) -> bool {
        let exists = self.exists(key);
        if exists {
            self.replace_slot(key, None, 0);
            self.note_change(key);
        }
        exists
    }

    /// Returns whether a key is still in this state. The draft then depends on that.
    pub fn is_unchanged(&mut self, key: &Bytes, state: KeyState) -> bool {
        let slot = self.read(key, Read::ValueAndExpiry);
        let (is_changed, before) = (slot.is_changed, slot.before);
        // Another server may have shown the client the revision that a provisional one stands for.
        if place_of(&self.predecessors, before.revision).is_some() {
            self.changes = None;
        }
        !is_changed && before == state
    }
}
