//! Verifies the file in which lsm-tree lists the tables of a tree. lsm-tree stores its checksum, but never reads it, and
//! one wrong bit in the list can bring deleted rows back.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::{Buf, BufMut};
use raftmap_os::files::drop_cache;
use xxhash_rust::xxh3::xxh3_128;

use raftmap_state::error::engine::{Cause, EngineError, FileError};

/// Has the number of the list (u64), and its XXH3-128. Every complete tree has this file.
pub(super) const CURRENT: &str = "current";
/// The last byte of [`CURRENT`]: the kind of its checksum.
const XXH3: u8 = 0;

/// Makes [`CURRENT`] name the list with this number, atomically and durably. It needs one descriptor at a time.
pub(super) fn set_current(tree: &Path, number: u64) -> io::Result<()> {
    let mut content = Vec::new();
    content.put_u64_le(number);
    content.put_u128_le(xxh3_128(&fs::read(tree.join(format!("v{number}")))?));
    content.put_u8(XXH3);
    let new = tree.join(CURRENT).with_extension("new");
    File::create(&new).and_then(|mut file| file.write_all(&content).and_then(|()| file.sync_all()))?;
    fs::rename(new, tree.join(CURRENT))?;
    File::open(tree)?.sync_all()
}

/// Reads [`CURRENT`] from the disk. Errors are left to the reads that need their data: this one may only lack a file
/// descriptor.
pub(super) fn probe(tree: &Path) {
    let _timed = File::open(tree.join(CURRENT)).and_then(|file| {
        drop_cache(&file)?;
        file.read_at(&mut [0], 0)
    });
}

/// Call this before the tree is opened: that deletes the tables that the list lacks.
pub(super) fn verify(tree: &Path) -> Result<(), EngineError> {
    let failed = |path: &Path, cause| FileError::while_doing("open tables", path, cause);
    let read = |path: &Path| fs::read(path).map_err(|error| failed(path, Cause::Disk(error)));
    let current_path = tree.join(CURRENT);
    let current = read(&current_path)?;
    let mut fields = &current[..];
    let (Ok(number), Ok(checksum)) = (fields.try_get_u64_le(), fields.try_get_u128_le()) else {
        return Err(failed(&current_path, Cause::Corrupted));
    };
    let path = tree.join(format!("v{number}"));
    if xxh3_128(&read(&path)?) == checksum { Ok(()) } else { Err(failed(&path, Cause::Corrupted)) }
}
