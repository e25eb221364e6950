//! Verifies the files of an engine.

use std::any::Any;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::vec::IntoIter;

use raftmap_os::descriptors::retry;
use raftmap_os::files::drop_cache;
use raftmap_state::locked;
use xxhash_rust::xxh3::Xxh3;

use raftmap_state::engine::cleaner::{StoredView, references};
use raftmap_state::error::engine::{Cause, EngineError, FileError, key_in};
use raftmap_state::format::layout::{Owner, Use};

/// The size of the read buffer.
const BUFFER_BYTES: usize = 64 << 10;

/// A file that is written once, with the checksum (XXH3, 128 bits) of its original content.
pub(crate) struct WrittenFile {
    pub(crate) path: PathBuf,
    pub(crate) checksum: u128,
}

/// Reads all files of an engine from the disk, bypassing the page cache, and verifies their checksums. This finds any
/// corruption in tables, also in rows that newer ones replace and in indexes, and in all values in use. The files stay on
/// disk while the check exists.
pub struct FileCheck {
    files: IntoIter<WrittenFile>,
    current: Option<Reading>,
    buffer: Vec<u8>,
    read_bytes: u64,
    /// The checks that follow, each with the number of bytes that it has read.
    further: Box<dyn Iterator<Item = Result<u64, EngineError>> + Send>,
    _held: Box<dyn Any + Send>,
}

struct Reading {
    written: WrittenFile,
    file: File,
    hash: Xxh3,
}

/// The damage in value files.
#[derive(Default)]
struct Findings {
    /// By their position in the view.
    files: BTreeSet<(Owner, usize)>,
    first: Option<EngineError>,
}

impl FileCheck {
    /// Checks `files`. They must exist as long as `held` does.
    pub(crate) fn new(files: Vec<WrittenFile>, held: impl Any + Send) -> Self {
        let (buffer, further) = (vec![0; BUFFER_BYTES], Box::new(std::iter::empty()));
        Self {
            files: files.into_iter(),
            current: None,
            buffer,
            read_bytes: 0,
            further,
            _held: Box::new(held),
        }
    }

    /// Also checks the values that a view uses. `had_values` tells which owners ever had any.
    ///
    /// Files are read in order, which is fast. If one is damaged, its values in use are read one by one. So garbage does
    /// not matter, and each damaged value is noted. The error of the first comes at the end.
    pub(crate) fn with_values(self, view: &(impl StoredView + 'static), had_values: [bool; 2]) -> Self {
        /// What the check of a row counts as, in bytes.
        const ROW_BYTES: u64 = 128;
        let values = view.values().clone();
        let findings = Arc::new(Mutex::new(Findings::default()));
        let of_owner = |owner| {
            values.of(owner).to_vec().into_iter().enumerate().map(move |(nth, file)| (owner, nth, file))
        };
        let files: Vec<_> = Owner::ALL.into_iter().flat_map(of_owner).collect();
        let found = Arc::clone(&findings);
        let records = files.into_iter().flat_map(move |(owner, nth, file)| {
            let found = Arc::clone(&found);
            file.verify().map(move |verified| match verified {
                Err(error) if error.is_damage() => {
                    locked(&found).files.insert((owner, nth));
                    Ok(0)
                }
                verified => verified,
            })
        });
        let (references, failed) = match references(view, had_values) {
            Ok(references) => (Some(references), None),
            Err(error) => (None, Some(Err(error))),
        };
        let found = Arc::clone(&findings);
        let rows = references.into_iter().flatten().map(move |reference| {
            let (key, Use::Value { owner, address, .. }) = reference? else { return Ok(ROW_BYTES) };
            let (files, mut found) = (values.of(owner), locked(&found));
            if files.find(address).is_ok_and(|nth| !found.files.contains(&(owner, nth))) {
                return Ok(ROW_BYTES);
            }
            match files.read_record(address) {
                Err(error) if error.is_bad_value() => {
                    _ = found.first.get_or_insert(error.naming(|_| key_in(&key)))
                }
                read => drop(read?),
            }
            Ok(ROW_BYTES + u64::from(address.bytes))
        });
        let first_value = std::iter::from_fn(move || locked(&findings).first.take().map(Err));
        Self { further: Box::new(records.chain(failed).chain(rows).chain(first_value)), ..self }
    }

    /// How much the steps so far have read. A large value makes a step exceed its size.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Reads about `bytes_max` more bytes. Returns whether all files have been read.
    ///
    /// # Errors
    /// If a file is corrupted or cannot be read.
    pub fn advance(&mut self, bytes_max: u64) -> Result<bool, EngineError> {
        let before = self.read_bytes;
        while self.read_bytes - before < bytes_max {
            let Some(mut reading) = self.current.take() else {
                match self.files.next() {
                    Some(written) => self.current = Some(Reading::begin(written)?),
                    None => match self.further.next() {
                        Some(read) => self.read_bytes += read?,
                        None => return Ok(true),
                    },
                }
                continue;
            };
            let read = reading.advance(&mut self.buffer)?;
            if read > 0 {
                self.current = Some(reading);
                self.read_bytes += read as u64;
            }
        }
        Ok(false)
    }
}

impl Reading {
    fn begin(written: WrittenFile) -> Result<Self, EngineError> {
        let open = || {
            let file = retry(|| File::open(&written.path))?;
            drop_cache(&file)?;
            Ok(file)
        };
        match open() {
            Ok(file) => Ok(Self { written, file, hash: Xxh3::new() }),
            Err(error) => Err(FileError::of(&written.path, Cause::Disk(error))),
        }
    }

    /// Returns the number of bytes read; 0 at the end of a valid file.
    fn advance(&mut self, buffer: &mut [u8]) -> Result<usize, EngineError> {
        let read =
            self.file.read(buffer).map_err(|error| FileError::of(&self.written.path, Cause::Disk(error)))?;
        self.hash.update(&buffer[..read]);
        if read == 0 && self.hash.digest128() != self.written.checksum {
            return Err(FileError::of(&self.written.path, Cause::Corrupted));
        }
        Ok(read)
    }
}
