//! Reads ranges of keys from a snapshot of the engine, page by page.

use bytes::Bytes;
use raftmap_raft::LogIndex;

use crate::answer::ScanAnswer;
use crate::engine::{EngineError, Row, Snapshot};
use crate::error::StateError;
use crate::expiry_time::ExpiryTime;
use crate::format::{Applied, ElementChanges, MapRow, table};
use crate::gaps::{KeyRange, RegisteredScan};
use crate::limits::{ANSWER_BASE_BYTES, result_bytes};
use crate::map_name::MapId;
use crate::record::Record;
use crate::request::Scan;
use crate::time_offset::TimeOffset;

/// Rows of a map, in the order of a scan.
pub(crate) type Rows = Box<dyn Iterator<Item = Result<Row, EngineError>> + Send>;

/// Returns the rows of the elements with an ID.
type ElementsReader = Box<dyn Fn(MapId) -> Rows + Send>;

/// How many rows a scan looks up with the help of known gaps: the first one, and the next one, which tells whether more
/// follow.
const LOOKAHEAD_ROWS: usize = 2;

/// The size of the elements in one record of a scan. A single element can be larger.
const ELEMENTS_BYTES_MAX: usize = 64 << 10;

/// The rows of a range, from its first live key on. Skips known gaps, and reports new ones.
pub(crate) fn live_rows(
    snapshot: &impl Snapshot,
    applied: &Applied,
    gap_scan: &RegisteredScan,
    mut left: KeyRange,
    reverse: bool,
) -> Result<Rows, StateError> {
    let revision = applied.position.index;
    let read = |(start, end): &KeyRange| -> Rows {
        let rows = snapshot.range(start, end);
        if reverse { Box::new(rows.rev()) } else { Box::new(rows) }
    };
    let mut rows: Rows = Box::new(std::iter::empty());
    let mut found = Vec::with_capacity(LOOKAHEAD_ROWS);
    while found.len() < LOOKAHEAD_ROWS {
        let narrowed = gap_scan.narrow(&left, revision, reverse);
        if found.is_empty() || narrowed != left {
            rows = read(&narrowed);
        }
        let Some(row) = next_live_row(&mut rows, applied.expiry)? else {
            gap_scan.found_empty(left, revision);
            break;
        };
        let (key, next_key) = (row.0.clone(), Bytes::from([&row.0[..], &[0]].concat()));
        let (empty, rest) = match reverse {
            true => ((next_key, left.1), (left.0, key)),
            false => ((left.0, key), (next_key, left.1)),
        };
        gap_scan.found_empty(empty, revision);
        left = rest;
        found.push(Ok(row));
    }
    Ok(Box::new(found.into_iter().chain(rows)))
}

/// The next row whose key has not expired.
fn next_live_row(rows: &mut Rows, expiry: ExpiryTime) -> Result<Option<Row>, StateError> {
    for row in rows {
        let (key, value) = row?;
        if MapRow::decode(value.clone())?.is_live(expiry) {
            return Ok(Some((key, value)));
        }
    }
    Ok(None)
}

/// The key within its map, and the decoded row.
pub(crate) fn decode_row(row: Result<Row, EngineError>) -> Result<(Bytes, MapRow), StateError> {
    let (row_key, value) = row?;
    let (_, key) = table::decode_map_key(&row_key).unwrap_or_default();
    Ok((row_key.slice_ref(key), MapRow::decode(value)?))
}

pub(crate) fn elements_reader(snapshot: impl Snapshot) -> ElementsReader {
    Box::new(move |id| Box::new(snapshot.range(&table::map_key(id, &[]), &table::map_end(id))))
}

/// A running scan, on one snapshot.
pub struct ScanCursor {
    pub(crate) revision: LogIndex,
    pub(crate) expiry: ExpiryTime,
    pub(crate) offset: TimeOffset,
    keys_only: bool,
    /// How many more records the limit allows.
    left: u64,
    rows: Rows,
    /// The next record, read ahead to know whether the page is the last.
    next: Option<Record>,
    /// Set if the scan includes elements.
    elements_reader: Option<ElementsReader>,
    /// The last key, and those of its elements that are not read yet.
    elements: Option<(Bytes, std::iter::Peekable<Rows>)>,
}

impl ScanCursor {
    pub(crate) fn new(
        rows: Rows,
        scan: &Scan,
        applied: &Applied,
        elements_reader: Option<ElementsReader>,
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
            bytes = bytes.saturating_add(result_bytes(Some(&record)));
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

    /// Whether the last page was returned: the range or the scan's limit is exhausted.
    pub fn is_done(&self) -> bool {
        self.left == 0 || self.next.is_none()
    }

    fn read_next(&mut self) -> Result<Option<Record>, StateError> {
        if let Some(record) = self.read_elements()? {
            return Ok(Some(record));
        }
        for row in self.rows.by_ref() {
            let (key, mut row) = decode_row(row)?;
            if row.is_live(self.expiry) {
                if self.keys_only {
                    row.value = Bytes::new();
                }
                if let (Some(read), Some(id)) = (&self.elements_reader, row.elements) {
                    self.elements = Some((key.clone(), read(id).peekable()));
                }
                return Ok(Some(row.into_record(key, self.offset)));
            }
        }
        Ok(None)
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
