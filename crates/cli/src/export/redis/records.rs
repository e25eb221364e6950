//! Turns the entries of scans into the records of a dump file, in a temporary file.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, ErrorKind, Seek};

use bytes::Bytes;
use indicatif::ProgressBar;
use raftmap_client::Entry;
use raftmap_redis::dump::{CopiedRows, Records, Target, Written, is_timer_of_key};
use raftmap_state::internal::is_timer;
use tempfile::SpooledTempFile;

use super::census::Census;
use crate::backups::temporary::unusable_copy;
use crate::exit::Failure;
use crate::io::progress;

/// The rows of a larger collection go to a temporary file.
const ROWS_IN_MEMORY_BYTES_MAX: usize = 4 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// A key whose rows may still follow.
struct OpenKey {
    database: usize,
    name: Bytes,
    value: Bytes,
    expires_at_ms: Option<u64>,
    rows: Option<CopiedRows<SpooledTempFile>>,
}

pub(super) struct RecordFile {
    records: Records<BufWriter<File>>,
    open: Option<OpenKey>,
    counts: Counts,
    bar: ProgressBar,
}

#[derive(Default)]
pub(super) struct Counts {
    pub(super) written: Written,
    /// Those with keys, in ascending order.
    pub(super) databases: Vec<usize>,
    /// They hold items that were popped, and that the cluster would put back unless their clients confirm them.
    pub(super) receipts: u64,
    pub(super) census: Census,
}

impl RecordFile {
    pub(super) fn new(target: Target, now_ms: u64) -> Result<Self, Failure> {
        let file = BufWriter::with_capacity(BUFFER_BYTES, tempfile::tempfile().map_err(unusable_copy)?);
        let records = Records::new(file, target, now_ms);
        Ok(Self { records, open: None, counts: Counts::default(), bar: progress::without_total() })
    }

    /// Takes the next entry of a scan with elements. Those follow their key, and have revision 0.
    pub(super) fn add(&mut self, database: usize, entry: Entry) -> Result<(), Failure> {
        self.counts.census.add(database, &entry);
        let Entry { key: name, value, revision, expires_at_ms } = entry;
        if revision == 0 {
            let Some(OpenKey { rows, .. }) = &mut self.open else { return Ok(()) };
            let new = || CopiedRows::new(SpooledTempFile::new(ROWS_IN_MEMORY_BYTES_MAX));
            return rows.get_or_insert_with(new).push(&value).map_err(unusable_copy);
        }
        self.write_open_key()?;
        if is_timer(&name) {
            self.counts.receipts += u64::from(!is_timer_of_key(&name, &value));
        } else {
            self.open = Some(OpenKey { database, name, value, expires_at_ms, rows: None });
        }
        Ok(())
    }

    fn write_open_key(&mut self) -> Result<(), Failure> {
        let Some(OpenKey { database, name, value, expires_at_ms, rows }) = self.open.take() else {
            return Ok(());
        };
        let keys_before = self.records.written().keys;
        self.records.add((database, &name), (&value, rows), expires_at_ms).map_err(|error| {
            if error.kind() != ErrorKind::InvalidData {
                return unusable_copy(error);
            }
            Failure::Failed(format!(
                "the key {} of database {database} begins like a Redis collection, but is damaged: delete it, and run \
                 the export again",
                name.escape_ascii()
            ))
        })?;
        if self.records.written().keys > keys_before && self.counts.databases.last() != Some(&database) {
            self.counts.databases.push(database);
        }
        self.bar.inc(1);
        Ok(())
    }

    /// The records, to be read from their start.
    pub(super) fn finish(mut self) -> Result<(BufReader<File>, Counts), Failure> {
        self.write_open_key()?;
        self.bar.finish_and_clear();
        let counts = Counts { written: self.records.written(), ..self.counts };
        let file = self.records.into_inner().into_inner().map_err(io::IntoInnerError::into_error);
        let file = file.and_then(|mut file| file.rewind().map(|()| file)).map_err(unusable_copy)?;
        Ok((BufReader::with_capacity(BUFFER_BYTES, file), counts))
    }
}
