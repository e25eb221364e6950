//! Shows the current keys of the versioned map as those of an ordinary map, to gets and scans. The revision of a record
//! is the key's `mod_revision`, and it has no expiry time.

use bytes::Bytes;
use raftmap_raft::LogIndex;

use super::version::Version;
use crate::engine::Snapshot;
use crate::error::StateError;
use crate::format::versioned::key as row_key;
use crate::format::{DecodeError, MapRow};
use crate::key_range::KeyRange;
use crate::request::Scan;
use crate::scan::{KeyRow, KeyRows};

fn map_row(row: Bytes) -> Result<MapRow, DecodeError> {
    let Version { written, value, .. } = Version::decode(row)?;
    Ok(MapRow {
        revision: LogIndex(written.revision.cast_unsigned()),
        deadline_ms: None,
        elements: None,
        value,
    })
}

/// Reads a key.
pub(crate) fn current_row(snapshot: &impl Snapshot, key: &[u8]) -> Result<Option<MapRow>, StateError> {
    Ok(snapshot.get(&row_key::current(key))?.map(map_row).transpose()?)
}

/// Reads the range of a scan.
pub(crate) fn current_rows(snapshot: &impl Snapshot, scan: &Scan) -> KeyRows {
    let (start, end) = row_key::current_range(&KeyRange { start: scan.start.clone(), end: scan.end.clone() });
    let rows = snapshot.range(&start, &end).map(|row| -> KeyRow {
        let (key, row) = row?;
        Ok((row_key::client_key(&key), map_row(row)?))
    });
    if scan.reverse { Box::new(rows.rev()) } else { Box::new(rows) }
}
