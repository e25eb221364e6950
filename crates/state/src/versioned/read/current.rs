//! Shows the current keys of the versioned map as those of an ordinary map, to gets and scans. The revision of a record
//! is the key's `mod_revision`, and it has no expiry time.

use bytes::Bytes;
use raftmap_raft::LogIndex;

use super::view::View;
use crate::engine::Engine;
use crate::error::StateError;
use crate::format::MapRow;
use crate::model::key_range::KeyRange;
use crate::model::request::Scan;
use crate::model::versioned::request::Keys;
use crate::model::versioned::version::KeyValue;
use crate::rows::scan::KeyRows;

fn map_row(KeyValue { key, value, mod_revision, .. }: KeyValue) -> (Bytes, MapRow) {
    (
        key,
        MapRow { revision: LogIndex(mod_revision.cast_unsigned()), deadline_ms: None, elements: None, value },
    )
}

impl<E: Engine> View<E> {
    /// Reads a key.
    pub(crate) fn current_row(&self, key: &Bytes) -> Result<Option<MapRow>, StateError> {
        Ok(self.get(key, self.end())?.map(|found| map_row(found).1))
    }

    /// Reads the range of a scan.
    pub(crate) fn current_rows(&self, scan: &Scan) -> Result<KeyRows, StateError> {
        let keys = Keys::Range(KeyRange { start: scan.start.clone(), end: scan.end.clone() });
        let versions = self.versions(&keys, self.end(), scan.reverse)?;
        let view = if scan.keys_only { self.without_values() } else { self.clone() };
        Ok(Box::new(view.with_values(versions).map(|found| found.map(map_row))))
    }
}
