//! Reads ranges of keys from a snapshot of the engine, page by page.

use bytes::Bytes;
use raftmap_raft::LogIndex;

use super::whole_hash::{self, Joined};
use crate::engine::{Row, Snapshot};
use crate::error::{EngineError, StateError};
use crate::format::{Applied, MapRow, layout, table};
use crate::internal::{TIMER_PREFIX, TIMERS_END, is_import_key};
use crate::limits::{ANSWER_BASE_BYTES, result_bytes};
use crate::model::answer::ScanAnswer;
use crate::model::expiry_time::ExpiryTime;
use crate::model::map_name::MapId;
use crate::model::record::Record;
use crate::model::request::{ElementChanges, Scan};
use crate::model::time_offset::TimeOffset;

/// A range of row keys, from the first (inclusive) to the second (exclusive).
type KeyRange = (Bytes, Bytes);

/// Rows of a map, in the order of a scan.
pub(crate) type Rows = Box<dyn Iterator<Item = Result<Row, EngineError>> + Send>;

/// A key within its map, and its decoded row.
pub(crate) type KeyRow = Result<(Bytes, MapRow), StateError>;

/// Decoded rows, in the order of a scan.
pub(crate) type KeyRows = Box<dyn Iterator<Item = KeyRow> + Send>;

/// How a scan treats keys with elements.
pub(crate) struct ElementsReader {
    /// Returns the rows of the elements with an ID.
    read: Box<dyn Fn(MapId) -> Rows + Send>,
    /// The size up to which a hash is returned as one value.
    hash_bytes_max: usize,
    /// Whether the elements of other keys follow in records of their own.
    adds_records: bool,
}

impl ElementsReader {
    /// For a map whose keys have no elements.
    pub(crate) fn none() -> Self {
        Self { read: Box::new(|_| Box::new(std::iter::empty())), hash_bytes_max: 0, adds_records: false }
    }

    pub(crate) fn new(snapshot: impl Snapshot, hash_bytes_max: usize, adds_records: bool) -> Self {
        let read =
            move |id| -> Rows { Box::new(snapshot.range(&table::map_key(id, &[]), &table::map_end(id))) };
        Self { read: Box::new(read), hash_bytes_max, adds_records }
    }
}

/// The size of the elements in one record of a scan. A single element can be larger.
const ELEMENTS_BYTES_MAX: usize = 64 << 10;

/// A scan of keys reads the values that were stored before [`crate::LEVEL_OF_HEADS`]. Those above this size count
/// towards a page with a fraction of their size, so that no page has to read gigabytes.
const UNCOUNTED_VALUE_BYTES_MAX: usize = 1 << 20;
const DISCARDED_VALUE_DIVISOR: u64 = 256;

/// Sorted rows, in the order of a scan.
pub(crate) fn in_order(
    rows: impl DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + 'static,
    reverse: bool,
) -> Rows {
    if reverse { Box::new(rows.rev()) } else { Box::new(rows) }
}

/// The rows of a range, in the order of a scan.
pub(crate) fn whole_rows(snapshot: &impl Snapshot, (start, end): KeyRange, reverse: bool) -> Rows {
    in_order(snapshot.range(&start, &end), reverse)
}

/// Like [`whole_rows`], but values that are in files are cut.
pub(crate) fn row_starts(snapshot: &impl Snapshot, (start, end): KeyRange, reverse: bool) -> Rows {
    let heads = snapshot.heads(&start, &end);
    in_order(heads.map(|row| row.map(|(key, head)| (key, layout::start_of(head)))), reverse)
}

/// What a scan returns besides a user's keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extras {
    None,
    Timers,
    /// All that a copy of the map needs.
    TimersAndElements,
}

/// The keys in a range of a map that a scan returns. `read` returns the rows of a part of the range.
pub(crate) fn visible_rows(
    map: MapId,
    (start, end): KeyRange,
    reverse: bool,
    extras: Extras,
    read: impl Fn(KeyRange) -> Rows,
) -> KeyRows {
    let (timers_start, timers_end) = (table::map_key(map, TIMER_PREFIX), table::map_key(map, TIMERS_END));
    let rows: Rows = if extras != Extras::None || end <= timers_start || timers_end <= start {
        read((start, end))
    } else {
        // A map can have a timer for each key, so they are not even read.
        let mut parts = [(start, timers_start), (timers_end, end)];
        if reverse {
            parts.reverse();
        }
        let parts = parts.into_iter().filter(|(start, end)| start < end).map(read);
        Box::new(parts.collect::<Vec<_>>().into_iter().flatten())
    };
    Box::new(rows.map(decode_row).filter(|row| !row.as_ref().is_ok_and(|(key, _)| is_import_key(key))))
}

pub(crate) fn decode_row(row: Result<Row, EngineError>) -> KeyRow {
    let (row_key, value) = row?;
    let (_, key) = table::decode_map_key(&row_key).unwrap_or_default();
    Ok((row_key.slice_ref(key), MapRow::decode(value)?))
}

/// The keys of a range that were counted so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyCount {
    /// The revision at which they are counted.
    pub revision: LogIndex,
    /// Their number.
    pub keys: u64,
    /// Those with an expiry time.
    pub expiring: u64,
    /// Whether the range has no further keys.
    pub is_done: bool,
}

/// The keys in one step of a count. Each counts more if its value must be read, as in a page.
const COUNTED_KEYS_MAX: u64 = 20_000;
const DISCARDED_BYTES_PER_KEY: u64 = 16;

/// A running scan, on one snapshot.
pub struct ScanCursor {
    pub(crate) revision: LogIndex,
    pub(crate) expiry: ExpiryTime,
    pub(crate) offset: TimeOffset,
    keys_only: bool,
    /// How many more records the limit allows.
    left: u64,
    rows: KeyRows,
    /// The next record, read ahead to know whether the page is the last.
    next: Option<Record>,
    elements_reader: ElementsReader,
    /// What counts for the next record, but is not returned: a hash that turned out to be too large, or a large value.
    discarded_bytes: u64,
    /// The last key, and those of its elements that are not read yet.
    elements: Option<(Bytes, std::iter::Peekable<Rows>)>,
}

impl ScanCursor {
    pub(crate) fn new(
        rows: KeyRows,
        scan: &Scan,
        applied: &Applied,
        elements_reader: ElementsReader,
    ) -> Result<Self, StateError> {
        let mut cursor = Self {
            revision: applied.position.index,
            expiry: applied.expiry,
            offset: applied.offset,
            keys_only: scan.keys_only,
            left: if scan.limit == 0 { u64::MAX } else { u64::from(scan.limit) },
            rows,
            next: None,
            elements_reader,
            discarded_bytes: 0,
            elements: None,
        };
        cursor.next = cursor.read_next()?;
        Ok(cursor)
    }

    /// Returns the next records: as many as fit in `page_bytes_max`, counted as in [`crate::limits`], but at least one.
    /// `more` tells whether the range has more records, even if the scan's limit excludes them.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn next_page(&mut self, page_bytes_max: u64) -> Result<ScanAnswer, StateError> {
        let mut records = Vec::new();
        let mut bytes = ANSWER_BASE_BYTES;
        while self.left > 0
            && let Some(record) = self.next.take()
        {
            let discarded_bytes = std::mem::take(&mut self.discarded_bytes);
            bytes = bytes.saturating_add(result_bytes(Some(&record)) + discarded_bytes);
            if bytes > page_bytes_max && !records.is_empty() {
                self.next = Some(record);
                break;
            }
            records.push(record);
            self.left -= 1;
            self.next = self.read_next()?;
        }
        Ok(ScanAnswer { revision: self.revision, records, more: self.next.is_some() })
    }

    /// Adds the next keys to `count`, in place of a page. Open the scan with `keys_only`, and without a limit.
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    pub fn count(&mut self, mut count: KeyCount) -> Result<KeyCount, StateError> {
        self.for_next_keys(COUNTED_KEYS_MAX, |record| {
            count.keys += 1;
            count.expiring += u64::from(record.expires_at_ms.is_some());
        })?;
        Ok(KeyCount { revision: self.revision, is_done: self.next.is_none(), ..count })
    }

    /// Passes on the next records, until that has taken as long as for `keys_max` small keys. Returns the work in that unit.
    pub(crate) fn for_next_keys(
        &mut self,
        keys_max: u64,
        mut take: impl FnMut(Record),
    ) -> Result<u64, StateError> {
        let mut work = 0;
        while work < keys_max
            && let Some(record) = self.next.take()
        {
            take(record);
            work += 1 + std::mem::take(&mut self.discarded_bytes) / DISCARDED_BYTES_PER_KEY;
            self.next = self.read_next()?;
        }
        Ok(work)
    }

    /// Whether the last page was returned: the range or the scan's limit is exhausted.
    pub fn is_done(&self) -> bool {
        self.left == 0 || self.next.is_none()
    }

    fn read_next(&mut self) -> Result<Option<Record>, StateError> {
        if let Some(record) = self.read_elements()? {
            return Ok(Some(record));
        }
        while let Some(row) = self.rows.next() {
            let (key, mut row) = row?;
            if row.is_live(self.expiry) {
                if self.keys_only {
                    let value_bytes = std::mem::take(&mut row.value).len();
                    if value_bytes > UNCOUNTED_VALUE_BYTES_MAX {
                        self.discarded_bytes = value_bytes as u64 / DISCARDED_VALUE_DIVISOR;
                    }
                }
                // A record beyond the limit is never returned.
                if let Some(id) = row.elements.filter(|_| self.left > 0) {
                    self.start_elements(&key, id, &mut row.value)?;
                }
                return Ok(Some(row.into_record(key, self.offset)));
            }
        }
        Ok(None)
    }

    /// Joins the elements of a key into its value if possible. Otherwise they follow, if the scan includes elements.
    fn start_elements(&mut self, key: &Bytes, id: MapId, value: &mut Bytes) -> Result<(), StateError> {
        let ElementsReader { read, hash_bytes_max, adds_records } = &self.elements_reader;
        match whole_hash::join(value, *hash_bytes_max, || read(id))? {
            Joined::Whole(whole) => *value = whole,
            Joined::No { read_bytes } => {
                self.discarded_bytes = read_bytes;
                self.elements = adds_records.then(|| (key.clone(), read(id).peekable()));
            }
        }
        Ok(())
    }

    /// The next elements of the last key, if it has more.
    fn read_elements(&mut self) -> Result<Option<Record>, StateError> {
        let Some((key, rows)) = &mut self.elements else { return Ok(None) };
        let (mut elements, mut bytes) = (Vec::new(), 0);
        while let Some(row) = rows.next_if(|row| {
            bytes += row.as_ref().map_or(0, |(name, value)| name.len() + value.len());
            elements.is_empty() || bytes <= ELEMENTS_BYTES_MAX
        }) {
            let (name, row) = decode_row(row)?;
            elements.push((name, Some(row.value)));
        }
        if elements.is_empty() {
            self.elements = None;
            return Ok(None);
        }
        let value = ElementChanges::new(elements).bytes().clone();
        Ok(Some(Record { key: key.clone(), value, revision: LogIndex(0), expires_at_ms: None }))
    }
}
