//! Reads from any thread, concurrent with the thread that applies entries.
//!
//! Each read uses one snapshot of the engine, which also has the applied index, so the reported revision is exact.
//! Expiry uses log time from the same snapshot, never a clock: a key is absent on all servers at the same revision.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_raft::{GroupId, LogIndex, NodeId};

use super::element_view::ElementView;
use crate::engine::{Engine, Snapshot};
use crate::error::StateError;
use crate::format::{Applied, MapRow, decode_member, decode_member_address_row, table};
use crate::limits::{ANSWER_BASE_BYTES, result_bytes};
use crate::model::answer::GetAnswer;
use crate::model::command::{Member, MemberAddress};
use crate::model::map_name::MapName;
use crate::model::request::{Condition, Get, Scan};
use crate::model::turn::MapRange;
use crate::rows::lookup::{expiry_in, live_row, map_id, read_compared};
use crate::rows::records::{PublishedRecords, Records};
use crate::rows::scan::{ElementsReader, Extras, KeyRows, ScanCursor, row_starts, visible_rows, whole_rows};
use crate::rows::tracker::{Tracked, Tracker};
use crate::rows::whole_hash::{self, Joined, Joiner, WHOLE_HASH_BYTES_MAX};
use crate::versioned::{self, Summaries};
use crate::watch::{ChangeLog, ChangedKeys, MapChange};

/// A handle for reads. Clones share the engine.
///
/// If a Redis hash is stored in several rows (elements), gets and scans join them into one value, provided that it
/// fits; see [`Self::with_value_limit`].
#[derive(Clone)]
pub struct Reader<E> {
    engine: E,
    group: GroupId,
    changes: Arc<ChangeLog>,
    summaries: Arc<Summaries>,
    records: Arc<PublishedRecords>,
    tracker: Arc<Tracker>,
    hash_bytes_max: usize,
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Failure code TOO_LARGE.
    #[error("the response would exceed the limit of {limit} bytes (--answer-bytes-max); request fewer keys")]
    AnswerTooLarge {
        /// The maximum size of the response, counted as in [`crate::limits`].
        limit: u64,
    },
    /// The state machine failed; the node must stop.
    #[error(transparent)]
    State(#[from] StateError),
}

/// All maps at one revision.
pub struct MapView<E: Engine> {
    snapshot: Arc<E::Snapshot>,
    applied: Applied,
    hash_bytes_max: usize,
}

/// The rows of a scan in an ordinary map, and `applied` with the expiry of that map.
fn rows_of(
    snapshot: &impl Snapshot,
    applied: &Applied,
    map: &MapName,
    scan: &Scan,
    extras: Extras,
) -> Result<(KeyRows, Applied), StateError> {
    let id = map_id(snapshot, applied, map)?;
    let start = table::map_key(id, &scan.start);
    let end = if scan.end.is_empty() { table::map_end(id) } else { table::map_key(id, &scan.end) };
    let read = if scan.keys_only { row_starts } else { whole_rows };
    let rows =
        visible_rows(id, (start, end), scan.reverse, extras, |range| read(snapshot, range, scan.reverse));
    Ok((rows, Applied { expiry: expiry_in(snapshot, id, applied)?, ..*applied }))
}

impl<E: Engine> MapView<E> {
    /// Reads keys of a map. One record that alone exceeds `answer_bytes_max` does not count, so that every stored value
    /// can be read.
    ///
    /// # Errors
    /// If the response would exceed `answer_bytes_max`, or the engine fails.
    pub fn get_in(&self, map: &MapName, get: &Get, answer_bytes_max: u32) -> Result<GetAnswer, ReadError> {
        self.get_after(map, get, answer_bytes_max, &mut 0)
    }

    /// `discarded_bytes` counts what a request has read of hashes that were too large to return.
    fn get_after(
        &self,
        map: &MapName,
        get: &Get,
        answer_bytes_max: u32,
        discarded_bytes: &mut u64,
    ) -> Result<GetAnswer, ReadError> {
        let (snapshot, Self { applied, hash_bytes_max, .. }) = (&*self.snapshot, self);
        let open_versioned =
            || versioned::View::<E>::new(Arc::clone(&self.snapshot), applied, Arc::default());
        let (versioned, map) =
            (map.is_versioned().then(open_versioned).transpose()?, map_id(snapshot, applied, map)?);
        let limit = u64::from(answer_bytes_max);
        let mut bytes = ANSWER_BASE_BYTES;
        let (mut records, mut has_large_record) = (Vec::with_capacity(get.keys.len()), false);
        for key in &get.keys {
            let mut row = match &versioned {
                Some(view) => view.current_row(key)?,
                None => live_row(snapshot, map, key, applied)?,
            };
            if let Some(MapRow { elements: Some(id), value, .. }) = &mut row {
                if *discarded_bytes > limit {
                    return Err(ReadError::AnswerTooLarge { limit });
                }
                let (start, end) = (table::map_key(*id, &[]), table::map_end(*id));
                match whole_hash::join(value, *hash_bytes_max, || snapshot.range(&start, &end))? {
                    Joined::Whole(whole) => *value = whole,
                    Joined::No { read_bytes } => *discarded_bytes += read_bytes,
                }
            }
            let record = row.map(|row| row.into_record(key.clone(), applied.offset));
            let record_bytes = result_bytes(record.as_ref());
            if !has_large_record && ANSWER_BASE_BYTES + record_bytes > limit {
                has_large_record = true;
            } else {
                bytes = bytes.saturating_add(record_bytes);
            }
            if bytes > limit {
                return Err(ReadError::AnswerTooLarge { limit });
            }
            records.push(record);
        }
        Ok(GetAnswer { revision: applied.position.index, records })
    }

    /// Reads keys of several maps into one response.
    ///
    /// # Errors
    /// If the response would exceed `answer_bytes_max`, or the engine fails.
    pub fn get_from_maps(
        &self,
        gets: &[(MapName, Get)],
        answer_bytes_max: u32,
    ) -> Result<GetAnswer, ReadError> {
        let (mut records, mut discarded_bytes, limit) = (Vec::new(), 0, u64::from(answer_bytes_max));
        for (map, get) in gets {
            records.extend(self.get_after(map, get, answer_bytes_max, &mut discarded_bytes)?.records);
            let sizes = || records.iter().map(|record| result_bytes(record.as_ref()));
            let large = sizes().find(|bytes| ANSWER_BASE_BYTES + bytes > limit).unwrap_or(0);
            if ANSWER_BASE_BYTES + sizes().sum::<u64>() - large > limit {
                return Err(ReadError::AnswerTooLarge { limit });
            }
        }
        Ok(GetAnswer { revision: self.applied.position.index, records })
    }

    /// The last entry that it includes.
    pub fn revision(&self) -> LogIndex {
        self.applied.position.index
    }

    /// Starts a scan of the keys of a range, without their values.
    pub(super) fn keys_in(&self, MapRange { map, range }: &MapRange) -> Result<ScanCursor, StateError> {
        let scan =
            Scan { start: range.start.clone(), end: range.end.clone(), keys_only: true, ..Scan::default() };
        let (rows, applied) = rows_of(&*self.snapshot, &self.applied, map, &scan, Extras::None)?;
        ScanCursor::new(rows, &scan, &applied, ElementsReader::none())
    }

    /// Whether all conditions on keys of a map hold.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn meets(&self, map: &MapName, conditions: &[Condition]) -> Result<bool, StateError> {
        let map = map_id(&*self.snapshot, &self.applied, map)?;
        for condition in conditions {
            let record = read_compared(&*self.snapshot, map, condition, &self.applied)?;
            if !condition.expected.is_met_by(record.as_ref()) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl<E: Engine> Reader<E> {
    pub(crate) fn new(
        engine: E,
        group: GroupId,
        changes: Arc<ChangeLog>,
        summaries: Arc<Summaries>,
        records: Arc<PublishedRecords>,
        tracker: Arc<Tracker>,
    ) -> Self {
        Self { engine, group, changes, summaries, records, tracker, hash_bytes_max: WHOLE_HASH_BYTES_MAX }
    }

    /// The latest records. This needs no disk access.
    pub fn records(&self) -> Arc<Records> {
        self.records.get()
    }

    /// Returns a hash as one value only up to this size, so that a client can put it again. The limit is never above
    /// [`WHOLE_HASH_BYTES_MAX`].
    #[must_use]
    pub fn with_value_limit(self, value_bytes_max: usize) -> Self {
        Self { hash_bytes_max: value_bytes_max.min(WHOLE_HASH_BYTES_MAX), ..self }
    }

    /// The size up to which a hash is returned as one value, in bytes.
    pub fn value_limit(&self) -> usize {
        self.hash_bytes_max
    }

    /// The latest changes, for [`crate::Watcher`].
    pub(crate) fn changes(&self) -> &ChangeLog {
        &self.changes
    }

    /// Reads the values that the changes at these positions lack. Returns `false` if one has changed again, or if that
    /// takes too much work.
    pub(crate) fn read_values_of(
        &self,
        map: &MapName,
        changes: &mut [MapChange],
        positions: &[usize],
    ) -> Result<bool, StateError> {
        let (snapshot, applied) = self.view()?;
        let (map, mut joiner) = (map_id(&snapshot, &applied, map)?, Joiner::new(applied.level));
        for nth in positions {
            let record = &mut changes[*nth].record;
            match live_row(&snapshot, map, &record.key, &applied)? {
                Some(row) if row.revision == record.revision && joiner.is_active() => {
                    record.value = joiner.in_snapshot(&snapshot, row)?.value;
                }
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// The keys that changed recently. The result does not keep the engine open.
    pub fn changed_keys(&self) -> ChangedKeys {
        ChangedKeys(Arc::clone(&self.changes))
    }

    pub(crate) fn view(&self) -> Result<(E::Snapshot, Applied), StateError> {
        let snapshot = self.engine.snapshot();
        let applied = Applied::read(&snapshot, self.group)?;
        Ok((snapshot, applied))
    }

    /// How far the state machine has applied the log.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn applied(&self) -> Result<Applied, StateError> {
        Applied::read(&self.engine.snapshot(), self.group)
    }

    /// Reads keys, all at one revision.
    ///
    /// # Errors
    /// If the response would exceed `answer_bytes_max`, or the engine fails.
    pub fn get(&self, get: &Get, answer_bytes_max: u32) -> Result<GetAnswer, ReadError> {
        self.open_view()?.get_in(&MapName::default(), get, answer_bytes_max)
    }

    /// Opens a view for several gets. Drop it soon: it keeps deleted data on disk.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn open_view(&self) -> Result<MapView<E>, StateError> {
        let (snapshot, applied) = self.view()?;
        Ok(MapView { snapshot: Arc::new(snapshot), applied, hash_bytes_max: self.hash_bytes_max })
    }

    /// Opens a view that can also read elements. Drop it soon: it keeps deleted data on disk.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn open_element_view(&self) -> Result<ElementView<E>, StateError> {
        ElementView::open(&self.engine, self.group)
    }

    /// Starts to note the writes of some keys.
    pub fn track(&self, map: &MapName, keys: &[Bytes]) -> Tracked {
        self.tracker.track(map, keys)
    }

    /// How many keys of Redis databases have expired since the state was opened.
    pub fn expired_keys(&self) -> u64 {
        self.tracker.expired_keys()
    }

    /// Opens a view of the versioned map.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn open_versioned_view(&self) -> Result<versioned::View<E>, StateError> {
        let (snapshot, applied) = self.view()?;
        versioned::View::new(Arc::new(snapshot), &applied, Arc::clone(&self.summaries))
    }

    /// Starts a scan. All pages have the same revision, because the cursor holds a snapshot. Do not keep it for long.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn scan_map(&self, map: &MapName, scan: &Scan) -> Result<ScanCursor, StateError> {
        self.start_scan(map, scan, Extras::None)
    }

    /// Like [`Self::scan_map`], but also returns the timers of the Redis port.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn scan_with_timers(&self, map: &MapName, scan: &Scan) -> Result<ScanCursor, StateError> {
        self.start_scan(map, scan, Extras::Timers)
    }

    /// Like [`Self::scan_map`], but also returns elements. The record of a key with elements is followed by extra
    /// records with the same key and revision 0. Their values are [`crate::ElementChanges`] that together set all its
    /// elements. A hash that is returned as one value has no extra records.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn scan_with_elements(&self, map: &MapName, scan: &Scan) -> Result<ScanCursor, StateError> {
        self.start_scan(map, scan, Extras::TimersAndElements)
    }

    fn start_scan(&self, map: &MapName, scan: &Scan, extras: Extras) -> Result<ScanCursor, StateError> {
        let (snapshot, applied) = self.view()?;
        if map.is_versioned() {
            let view = versioned::View::<E>::new(Arc::new(snapshot), &applied, Arc::default())?;
            return ScanCursor::new(view.current_rows(scan)?, scan, &applied, ElementsReader::none());
        }
        let (rows, applied) = rows_of(&snapshot, &applied, map, scan, extras)?;
        let elements =
            ElementsReader::new(snapshot, self.hash_bytes_max, extras == Extras::TimersAndElements);
        ScanCursor::new(rows, scan, &applied, elements)
    }

    /// The names of all maps that have keys, in order.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn maps(&self) -> Result<Vec<MapName>, StateError> {
        let mut names = vec![MapName::default()];
        let (start, end) = table::MAPS_SPAN;
        for row in self.engine.snapshot().range(&start, &end) {
            names.push(table::decode_name(&row?.0)?);
        }
        if let Err(index) = names.binary_search(&MapName::versioned()) {
            names.insert(index, MapName::versioned());
        }
        let mut maps = Vec::with_capacity(names.len());
        for name in names {
            if !self.scan_map(&name, &Scan { limit: 1, keys_only: true, ..Scan::default() })?.is_done() {
                maps.push(name);
            }
        }
        Ok(maps)
    }

    /// All recorded members, in the order of their IDs.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn members(&self) -> Result<Vec<Member>, StateError> {
        let (start, end) = table::MEMBERS_SPAN;
        self.engine.snapshot().range(&start, &end).map(|row| Ok(decode_member(row?.1)?)).collect()
    }

    /// The IDs of all removed members, in order.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn removed(&self) -> Result<Vec<NodeId>, StateError> {
        let (start, end) = table::REMOVED_SPAN;
        self.engine.snapshot().range(&start, &end).map(|row| Ok(table::decode_node_key(&row?.0)?)).collect()
    }

    /// The addresses of members, and of servers that are about to become members, in the order of their IDs. Also
    /// returns the index of the last log entry that set one of them.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn member_addresses(&self) -> Result<(LogIndex, Vec<MemberAddress>), StateError> {
        let (start, end) = table::MEMBER_ADDRESSES_SPAN;
        let (mut last, mut member_addresses) = (LogIndex(0), Vec::new());
        for row in self.engine.snapshot().range(&start, &end) {
            let (key, value) = row?;
            let (index, member_address) = decode_member_address_row(&key, value)?;
            last = last.max(index);
            member_addresses.push(member_address);
        }
        Ok((last, member_addresses))
    }
}
