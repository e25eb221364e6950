//! The content of a file, in the page cache and on the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use crate::block::BLOCK_BYTES;

type Block = Box<[u8]>;

/// A file. Blocks that are in neither map are zero.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    len: u64,
    synced_len: u64,
    /// Cached blocks that may differ from the disk.
    cache: BTreeMap<u64, Block>,
    /// Cached blocks that the next sync writes. The others look clean but never reach the disk, as after a failed sync
    /// or a lost write.
    dirty: BTreeSet<u64>,
    disk: BTreeMap<u64, Block>,
    /// Blocks that the disk cannot read until they are written again.
    bad: BTreeSet<u64>,
}

/// What happens to the blocks of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteEffect {
    /// The next sync writes them.
    Dirty,
    /// They look written but never reach the disk.
    Lost,
    /// Like [`Self::Lost`], and they overwrite blocks this many places away.
    Misdirected(i64),
}

impl Content {
    pub(super) fn new(len: u64) -> Self {
        Self { len, ..Self::default() }
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    fn visible_block(&self, number: u64) -> Option<&Block> {
        self.cache.get(&number).or_else(|| self.disk.get(&number))
    }

    /// Reads through the page cache.
    pub(super) fn read(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.check_blocks(offset, bytes.len(), |number| self.cache.contains_key(&number))?;
        for_blocks(offset, bytes.len(), |number, within, part| {
            copy(self.visible_block(number), within, &mut bytes[part]);
        });
        Ok(())
    }

    /// Reads from the disk.
    pub(super) fn read_disk(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.check_blocks(offset, bytes.len(), |_| false)?;
        for_blocks(offset, bytes.len(), |number, within, part| {
            copy(self.disk.get(&number), within, &mut bytes[part]);
        });
        Ok(())
    }

    fn check_blocks(&self, offset: u64, len: usize, cached: impl Fn(u64) -> bool) -> io::Result<()> {
        let mut bad = false;
        for_blocks(offset, len, |number, _, _| bad |= self.bad.contains(&number) && !cached(number));
        if bad { Err(io::Error::other("a bad sector")) } else { Ok(()) }
    }

    /// Makes the block at `offset` unreadable until it is written again.
    pub(super) fn make_bad(&mut self, offset: u64) {
        self.bad.insert(offset / BLOCK_BYTES as u64);
    }

    /// Writes to the page cache.
    pub(super) fn write(&mut self, bytes: &[u8], offset: u64, effect: WriteEffect) {
        for_blocks(offset, bytes.len(), |number, within, part| {
            let mut block = self.visible_block(number).cloned().unwrap_or_else(zeroes);
            block[within..within + part.len()].copy_from_slice(&bytes[part]);
            if let WriteEffect::Misdirected(distance) = effect {
                self.disk.insert(number.saturating_add_signed(distance), block.clone());
            }
            self.cache.insert(number, block);
            if effect == WriteEffect::Dirty {
                self.dirty.insert(number);
            }
        });
    }

    /// Changes the content on the disk, without any program noticing.
    pub(super) fn write_disk(&mut self, bytes: &[u8], offset: u64) {
        for_blocks(offset, bytes.len(), |number, within, part| {
            self.cache.remove(&number);
            self.dirty.remove(&number);
            let block = self.disk.entry(number).or_insert_with(zeroes);
            block[within..within + part.len()].copy_from_slice(&bytes[part]);
        });
    }

    pub(super) fn sync(&mut self) {
        for number in std::mem::take(&mut self.dirty) {
            if let Some(block) = self.cache.remove(&number) {
                self.disk.insert(number, block);
                self.bad.remove(&number);
            }
        }
        self.synced_len = self.len;
    }

    /// A failed sync: only some blocks reach the disk, but all of them look clean afterwards.
    pub(super) fn fail_sync(&mut self, mut keep: impl FnMut() -> bool) {
        for number in std::mem::take(&mut self.dirty) {
            if keep()
                && let Some(block) = self.cache.remove(&number)
            {
                self.disk.insert(number, block);
            }
        }
    }

    /// A power failure: `keep` decides for each unsynced piece of `atomic_bytes` whether it reaches the disk.
    pub(super) fn cut_power(&mut self, atomic_bytes: usize, mut keep: impl FnMut() -> bool) {
        for number in std::mem::take(&mut self.dirty) {
            let Some(block) = self.cache.remove(&number) else { continue };
            for (nth, piece) in block.chunks(atomic_bytes).enumerate() {
                if keep() {
                    let on_disk = self.disk.entry(number).or_insert_with(zeroes);
                    on_disk[nth * atomic_bytes..][..piece.len()].copy_from_slice(piece);
                }
            }
        }
        if self.synced_len != self.len && !keep() {
            self.len = self.synced_len;
        }
        self.synced_len = self.len;
        self.cache.clear();
        let end = self.len.div_ceil(BLOCK_BYTES as u64);
        self.disk.retain(|number, _| *number < end);
    }

    /// Drops all clean blocks from the page cache.
    pub(super) fn drop_clean(&mut self) {
        let dirty = &self.dirty;
        self.cache.retain(|number, _| dirty.contains(number));
    }
}

fn zeroes() -> Block {
    vec![0; BLOCK_BYTES].into()
}

fn copy(block: Option<&Block>, within: usize, out: &mut [u8]) {
    match block {
        Some(block) => out.copy_from_slice(&block[within..within + out.len()]),
        None => out.fill(0),
    }
}

/// Calls `each` for every block in a range, with its number, the offset in the block, and the corresponding part of the
/// range.
fn for_blocks(offset: u64, len: usize, mut each: impl FnMut(u64, usize, std::ops::Range<usize>)) {
    let mut done = 0;
    while done < len {
        let at = offset + done as u64;
        let number = at / BLOCK_BYTES as u64;
        let within = usize::try_from(at % BLOCK_BYTES as u64).expect("less than 4096");
        let end = len.min(done + BLOCK_BYTES - within);
        each(number, within, done..end);
        done = end;
    }
}
