//! Finds the values that rows refer to.

use bytes::Bytes;

use crate::engine::Row;
use crate::engine::values::store::ValuesView;
use crate::error::EngineError;
use crate::format::layout::{self, Kept, Owner, Use};
use crate::format::{DecodeError, table};

pub type StoredRows = Box<dyn Iterator<Item = Result<Row, EngineError>> + Send>;

/// A snapshot that also shows its rows as they are stored.
pub trait StoredView {
    /// The rows of a range, without reading value files.
    fn stored(&self, start: &[u8], end: &[u8]) -> StoredRows;

    fn values(&self) -> &ValuesView;
}

fn undecodable(error: DecodeError) -> EngineError {
    EngineError::new("find its values in use", error)
}

/// The part of the history that a view must keep.
pub fn kept(view: &impl StoredView) -> Result<Kept, EngineError> {
    let counters = view.stored(&table::COUNTERS_KEY, &[table::COUNTERS_KEY[0], 0]).next().transpose()?;
    Kept::of(counters.map(|(_, row)| row)).map_err(undecodable)
}

/// The key and the use of each row that may refer to a value, or may be obsolete. Each value in use occurs once,
/// if its owner `has_values`.
pub fn references<V: StoredView>(
    view: &V,
    has_values: [bool; 2],
) -> Result<impl Iterator<Item = Result<(Bytes, Use), EngineError>> + Send + use<V>, EngineError> {
    let kept = kept(view)?;
    let ranges = layout::referring_ranges(&kept, |owner: Owner| has_values[owner as usize]);
    let rows: Vec<_> = ranges.iter().map(|(start, end)| view.stored(start, end)).collect();
    Ok(rows.into_iter().flatten().map(move |row| {
        let (key, row) = row?;
        let used = layout::use_of(&key, row, &kept).map_err(undecodable)?;
        Ok((key, used))
    }))
}
