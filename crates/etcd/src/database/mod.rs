//! etcd's files: its database, which is also its snapshot, and its log.

mod bolt_format;
pub(crate) mod bolt_reader;
mod bolt_writer;
pub(crate) mod contents;
mod snapshot;
pub(crate) mod wal;

pub(crate) use self::bolt_format::is_database;
pub use self::snapshot::{Entries, Snapshot, Users};

/// Reads any bytes as a database.
pub fn fuzz_database(bytes: &[u8]) {
    if let Ok(bolt) = bolt_reader::Bolt::open(bytes::Bytes::copy_from_slice(bytes)) {
        let _refused = (contents::Contents::read(&bolt), contents::each_change(&bolt, |_, _| Ok(())));
    }
}

/// Reads any bytes as a segment of the log.
pub fn fuzz_log(bytes: &[u8]) {
    let _refused = wal::Wal::default().read(bytes);
}
