//! Writes the records that are still in use to a packed file.

use std::io;
use std::ops::Range;

use super::file::ValueFile;
use super::file_set::FileSet;
use super::index::Index;
use super::name::Name;
use crate::engine::UNSYNCED_BYTES_MAX;
use crate::error::EngineError;
use crate::model::address::Address;

/// How much is written at once, in bytes.
const PIECE_BYTES: usize = 256 << 10;

/// Copies `records`, which are sorted, to a file for all of `addresses`. Once it has its name, it is complete and
/// replaces the earlier files, also after a crash. `None`: the disk is full, and nothing has changed.
pub(super) fn pack(
    files: &FileSet,
    addresses: Range<u64>,
    generation: u64,
    records: &[Address],
) -> Result<Option<ValueFile>, EngineError> {
    let folder = &files.folder;
    let bytes = match copy(files, records) {
        // Another program may have taken the space since it was measured. The server works without this copy.
        Err(error) if error.is_out_of_space() || error.is_bad_value() => {
            return match folder.remove(Name::Unfinished) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
                _ if error.is_bad_value() => Err(error),
                _ => Ok(None),
            };
        }
        copied => copied?,
    };
    let name = Name::Packed { first: addresses.start, end: addresses.end, generation };
    folder.rename(Name::Unfinished, name).map_err(failed)?;
    folder.sync_names().map_err(failed)?;
    Ok(Some(ValueFile::open(folder, name, bytes)?.expect("it has the name of a packed file")))
}

/// Writes and syncs the unfinished file. Returns its size.
fn copy(files: &FileSet, records: &[Address]) -> Result<u64, EngineError> {
    let folder = &files.folder;
    folder.create(Name::Unfinished).map_err(failed)?;
    let (mut piece, mut entries, mut bytes) = (Vec::new(), Vec::with_capacity(records.len()), 0);
    let mut synced_bytes = 0;
    for address in records {
        let offset = u32::try_from(bytes).expect("the cleaner packs far less than 4 GiB at once");
        entries.push((address.start, offset));
        let record = files.read_record(*address)?;
        bytes += record.len() as u64;
        piece.extend_from_slice(&record);
        if piece.len() >= PIECE_BYTES {
            folder.append(Name::Unfinished, &piece).map_err(failed)?;
            piece.clear();
            if bytes - synced_bytes >= UNSYNCED_BYTES_MAX {
                folder.sync(Name::Unfinished, false).map_err(failed)?;
                synced_bytes = bytes;
            }
        }
    }
    let records_end = piece.len();
    Index::write(&mut piece, &entries);
    bytes += (piece.len() - records_end) as u64;
    folder.append(Name::Unfinished, &piece).map_err(failed)?;
    folder.sync(Name::Unfinished, true).map_err(failed)?;
    Ok(bytes)
}

fn failed(error: io::Error) -> EngineError {
    EngineError::new("clean its value files", error)
}
