//! Writes tables to the disk while they grow, and no faster than the disk takes them.
//!
//! lsm-tree syncs a table when it is finished, which can be 64 MiB at once. The next sync of the log has to wait for
//! all of it. This can take 0.2 s, and client writes wait with it. Written in pieces, a table takes the same time in
//! total, but delays the log only briefly.
//!
//! There is no limit on the rate: the right one depends on the volume, whereas a sync takes as long as the volume needs.

use std::collections::VecDeque;
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use raftmap_os::files::start_writing;

use raftmap_state::engine::UNSYNCED_BYTES_MAX;

/// The subdirectory of a tree that has its tables. They are named by ascending numbers.
pub(super) const TABLES: &str = "tables";
/// The size of a piece, in bytes.
const PIECE_BYTES: usize = 256 << 10;
/// How many of the newest tables may still be growing. A merge and a flush write one table each, and flushes can finish
/// several during a merge.
const GROWING_MAX: usize = 4;
/// The longest gap between the numbers of tables. A table that would have no rows is removed, which leaves a gap.
const GAP_MAX: u64 = 8;

/// The tables that one thread writes.
pub(super) struct WriteBehind {
    tables: PathBuf,
    /// The size of the rows since the last call of [`Self::pieces`], in bytes.
    added: usize,
    /// The highest number of a known table.
    newest: u64,
    growing: VecDeque<Growing>,
}

/// A recently created table. Writing to the disk has started for its first `started_bytes`.
struct Growing {
    number: u64,
    started_bytes: u64,
}

impl WriteBehind {
    /// For tables that will be created in `tree`.
    pub(super) fn new(tree: &Path) -> Self {
        let tables = tree.join(TABLES);
        let number = |entry: io::Result<fs::DirEntry>| entry.ok()?.file_name().to_str()?.parse().ok();
        let newest = fs::read_dir(&tables).into_iter().flatten().filter_map(number).max();
        Self { tables, added: 0, newest: newest.unwrap_or(0), growing: VecDeque::new() }
    }

    /// Must be called for each row.
    pub(super) fn add(&mut self, row_bytes: usize) -> io::Result<()> {
        self.added += row_bytes;
        if self.added >= PIECE_BYTES {
            self.added = 0;
            for (file, piece) in self.pieces() {
                if piece.start / UNSYNCED_BYTES_MAX < piece.end / UNSYNCED_BYTES_MAX {
                    file.sync_data()?;
                } else {
                    start_writing(&file, piece);
                }
            }
        }
        Ok(())
    }

    /// The parts of the tables that were added since the last call.
    fn pieces(&mut self) -> Vec<(File, Range<u64>)> {
        for number in self.newest + 1..=self.newest + GAP_MAX {
            if self.tables.join(number.to_string()).exists() {
                self.newest = number;
                self.growing.push_back(Growing { number, started_bytes: 0 });
            }
        }
        self.growing.drain(..self.growing.len().saturating_sub(GROWING_MAX));
        let piece = |table: &mut Growing| {
            let file = File::open(self.tables.join(table.number.to_string())).ok()?;
            let started = std::mem::replace(&mut table.started_bytes, file.metadata().ok()?.len());
            (started < table.started_bytes).then_some((file, started..table.started_bytes))
        };
        self.growing.iter_mut().filter_map(piece).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn each_piece_of_a_new_table_is_written_once() {
        let tree = tempfile::tempdir().expect("a folder");
        let tables = tree.path().join(TABLES);
        fs::create_dir(&tables).expect("a folder");
        let table = |number: u64| File::create(tables.join(number.to_string())).expect("a table");
        let add = |mut file: &File, bytes: usize| file.write_all(&vec![1; bytes]).expect("written");
        add(&table(9), 100);
        let mut write_behind = WriteBehind::new(tree.path());
        let mut pieces =
            || write_behind.pieces().iter().map(|(_, piece)| (piece.start, piece.end)).collect::<Vec<_>>();
        assert!(pieces().is_empty(), "the table existed before");

        let (merged, flushed) = (table(10), table(10 + GAP_MAX));
        add(&merged, 100);
        assert_eq!(pieces(), [(0, 100)]);
        add(&merged, 50);
        add(&flushed, 7);
        assert_eq!(pieces(), [(100, 150), (0, 7)]);
        assert!(pieces().is_empty());

        let more: Vec<File> = (20..20 + GROWING_MAX as u64).map(table).collect();
        add(&merged, 1);
        add(&more[0], 1);
        assert_eq!(pieces(), [(0, 1)], "the others are finished");
    }
}
