//! Reads and changes the blocks of a server's log, in the format of `log/src/block.rs`.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

pub(crate) const BLOCK_BYTES: usize = 4096;

const KIND_AT: usize = 5;
const GENERATION_AT: usize = 8;
const SEQUENCE_AT: usize = 16;
const PART_AT: usize = 28;
const MARK: u8 = 3;

/// A written block that is not left from an earlier use of its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    /// The file of the segment.
    pub(crate) path: PathBuf,
    /// The number of the segment.
    pub(crate) segment: u64,
    /// The offset of the block in bytes.
    pub(crate) offset: u64,
    /// Whether the block is a mark, which is written after the sync of a batch.
    pub(crate) is_mark: bool,
    /// The number of the batch or mark.
    pub(crate) sequence: u64,
    /// The position in the batch. 0 for headers and marks.
    pub(crate) part: u32,
}

/// All written blocks, in order.
pub(crate) fn blocks(group_dir: &Path) -> Vec<Block> {
    let names =
        fs::read_dir(group_dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let numbers = names.filter_map(|name| name.strip_prefix("segment-")?.parse().ok());
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_unstable();
    numbers.into_iter().flat_map(|number| segment(group_dir, number)).collect()
}

fn segment(group_dir: &Path, number: u64) -> Vec<Block> {
    let path = group_dir.join(format!("segment-{number:012}"));
    let bytes = fs::read(&path).unwrap();
    let is_written = |block: &[u8]| block[GENERATION_AT..GENERATION_AT + 8] == number.to_le_bytes();
    let written = bytes.chunks(BLOCK_BYTES).enumerate().filter(|(_, block)| is_written(block));
    let block = |(position, block): (usize, &[u8])| Block {
        path: path.clone(),
        segment: number,
        offset: (position * BLOCK_BYTES) as u64,
        is_mark: block[KIND_AT] == MARK,
        sequence: u64::from_le_bytes(block[SEQUENCE_AT..SEQUENCE_AT + 8].try_into().unwrap()),
        part: u32::from_le_bytes(block[PART_AT..PART_AT + 4].try_into().unwrap()),
    };
    written.map(block).collect()
}

impl Block {
    fn open(&self) -> File {
        OpenOptions::new().read(true).write(true).open(&self.path).unwrap()
    }

    /// Clears the block, as if it had never been written.
    pub(crate) fn erase(&self) {
        let file = self.open();
        file.write_all_at(&[0; BLOCK_BYTES], self.offset).unwrap();
        file.sync_all().unwrap();
    }

    /// Flips a bit of the byte at `at`.
    pub(crate) fn flip(&self, at: usize) {
        let (file, offset) = (self.open(), self.offset + at as u64);
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).unwrap();
        file.write_all_at(&[byte[0] ^ 0x10], offset).unwrap();
        file.sync_all().unwrap();
    }
}

/// The last batch, and the mark after it if there is one.
pub(crate) fn last_batch(blocks: &[Block]) -> (Vec<Block>, Option<Block>) {
    let mut rest = blocks.to_vec();
    let mark = rest.pop_if(|last| last.is_mark);
    let sequence = rest.last().expect("the log is not empty").sequence;
    (rest.into_iter().filter(|block| block.sequence == sequence).collect(), mark)
}
