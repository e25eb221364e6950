//! A backup as a state machine in a temporary folder.

use bytes::Bytes;
use raftmap_node::backup::BackupSummary;
use raftmap_redis::dump::SavedHash;
use raftmap_state::{Excerpt, Ingest, KeyRange, MapName, Reader, Record, Scan, ScanCursor, StateMachine};
use raftmap_state_disk::DiskEngine;

use crate::backups::backup_file::BackupFile;
use crate::backups::cluster_label::ClusterLabel;
use crate::backups::temporary::{TemporaryFolder, temporary_engine, unusable_copy};
use crate::exit::Failure;

pub(super) struct Loaded {
    pub(super) summary: BackupSummary,
    reader: Reader<DiskEngine>,
    _machine: StateMachine<DiskEngine>,
    _folder: TemporaryFolder,
}

/// The range of one key.
pub(super) fn only(start: Bytes) -> KeyRange {
    KeyRange { end: [&start[..], &[0]].concat().into(), start }
}

fn load<I: Ingest>(
    file: &BackupFile,
    ingest: I,
) -> Result<(BackupSummary, StateMachine<I::Engine>), Failure> {
    let (summary, install) = file.read(ingest)?;
    Ok((summary, install.finish().map_err(unusable_copy)?))
}

impl Loaded {
    /// Verifies the whole file. With `part`, it keeps only these ranges of this map.
    pub(super) fn of(file: &BackupFile, part: Option<(MapName, Vec<KeyRange>)>) -> Result<Self, Failure> {
        let (folder, fresh) = temporary_engine("revert")?;
        let ingest = fresh.ingest().map_err(unusable_copy)?;
        let (summary, machine) = match part {
            Some((map, ranges)) => load(file, Excerpt::new(ingest, map, ranges))?,
            None => load(file, ingest)?,
        };
        Ok(Self { summary, reader: machine.reader(), _machine: machine, _folder: folder })
    }

    /// Returns hashes up to this size as one value, so that many fit into a request.
    pub(super) fn join_hashes_up_to(&mut self, value_bytes_max: usize) {
        self.reader = self.reader.clone().with_value_limit(value_bytes_max);
    }

    pub(super) fn cluster(&self) -> ClusterLabel {
        ClusterLabel::of_backup(&self.summary.header, self.reader.records().cluster_identity())
    }

    pub(super) fn maps(&self) -> Result<Vec<MapName>, Failure> {
        self.reader.maps().map_err(unusable_copy)
    }

    /// The keys of a range, each followed by its elements.
    pub(super) fn scan(
        &self,
        map: &MapName,
        KeyRange { start, end }: KeyRange,
    ) -> Result<ScanCursor, Failure> {
        self.reader.scan_with_elements(map, &Scan { start, end, ..Scan::default() }).map_err(unusable_copy)
    }

    /// A key that the backup has, and the scan of its elements.
    pub(super) fn get(&self, map: &MapName, key: &Bytes) -> Result<(Record, ScanCursor), Failure> {
        let mut cursor = self.scan(map, only(key.clone()))?;
        // A page has at least one record.
        let found = cursor.next_page(0).map_err(unusable_copy)?.records.pop();
        Ok((found.ok_or_else(|| unusable_copy("a key is missing"))?, cursor))
    }

    pub(super) fn hash(
        &self,
        map: &MapName,
        key: &Record,
        later: Option<&Record>,
        now_ms: u64,
    ) -> Result<Option<SavedHash<DiskEngine>>, Failure> {
        SavedHash::of(&self.reader, map, key, later, now_ms).map_err(unusable_copy)
    }

    /// The lease of a key of the map `etcd`; 0 if it has none.
    pub(super) fn lease_of(&self, key: &Bytes) -> Result<i64, Failure> {
        let view = self.reader.open_versioned_view().map_err(unusable_copy)?.without_values();
        Ok(view.get(key, view.end()).map_err(unusable_copy)?.map_or(0, |found| found.lease))
    }
}
