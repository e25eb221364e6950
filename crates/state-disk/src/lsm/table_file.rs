//! Gets a key from the file of a table, through the block cache.
//!
//! lsm-tree's own get always waits for the disk, so each read in flight would take a thread. This one can
//! [miss](raftmap_state::engine::misses) instead. It finds the same blocks, and lsm-tree verifies and parses them.
//!
//! Blocks are not aligned to pages, so a get reads two pages. With blocks of 1 KiB it would mostly read one, but the index
//! would be almost four times as large, and would leave the page cache sooner.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, OnceLock};

use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::{Block, BlockHandle, DataBlock, IndexBlock};
use lsm_tree::{
    AbstractTree, AnyTree, CompressionType, DescriptorTable, GlobalTableId, InternalValue, SeqNo, Table,
};
use raftmap_os::files::read_cached;

use crate::error::engine_error;
use raftmap_state::engine::misses::{self, Place};
use raftmap_state::error::EngineError;

/// lsm-tree does not share its copy of the top index. A second one may take this fraction of the table's size, and a
/// block. That is enough for keys of about 200 bytes.
const TOP_INDEX_DIVISOR: u64 = 256;
const BLOCK_BYTES: u64 = 4096;

pub(super) struct TableFile {
    pub(super) table: Table,
    id: GlobalTableId,
    /// `None`: lsm-tree reads the table, because it has long keys, or no partitions.
    partitions: Option<Partitions>,
}

/// The top levels of the filter and of the index, from their first use on.
struct Partitions {
    descriptors: Arc<DescriptorTable>,
    filter: Top,
    index: Top,
}

struct Top {
    handle: BlockHandle,
    block: OnceLock<IndexBlock>,
}

impl TableFile {
    pub(super) fn new(tree: &AnyTree, table: &Table) -> Self {
        let (regions, top) = (&table.regions, |handle| Top { handle, block: OnceLock::new() });
        let is_small =
            u64::from(regions.tli.size()) <= table.metadata.file_size / TOP_INDEX_DIVISOR + BLOCK_BYTES;
        let partitions = match (&tree.tree_config().descriptor_table, regions.filter_tli, regions.index) {
            (Some(descriptors), Some(filter), Some(_)) if is_small => {
                let descriptors = Arc::clone(descriptors);
                Some(Partitions { descriptors, filter: top(filter), index: top(regions.tli) })
            }
            _ => None,
        };
        Self { table: table.clone(), id: (tree.id(), table.id()).into(), partitions }
    }

    /// The newest item of a key.
    pub(super) fn get(&self, key: &[u8], filter_hash: u64) -> Result<Option<InternalValue>, EngineError> {
        let Some(Partitions { descriptors, filter, index }) = &self.partitions else {
            misses::note_possible_wait();
            return self.table.get(key, SeqNo::MAX, filter_hash).map_err(failed);
        };
        let blocks = Blocks { file: self, descriptors };
        let Some(filter) = blocks.below(blocks.top(filter)?, key, BlockType::Filter)? else {
            return Ok(None);
        };
        if !FilterBlock::new(filter).maybe_contains_hash(filter_hash).map_err(failed)? {
            return Ok(None);
        }
        let Some(index) = blocks.below(blocks.top(index)?, key, BlockType::Index)? else { return Ok(None) };
        let data = blocks.below(&IndexBlock::new(index), key, BlockType::Data)?;
        Ok(data.and_then(|data| DataBlock::new(data).point_read(key, SeqNo::MAX)))
    }
}

/// Reads the blocks of a table.
struct Blocks<'a> {
    file: &'a TableFile,
    descriptors: &'a DescriptorTable,
}

impl Blocks<'_> {
    fn top<'a>(&self, top: &'a Top) -> Result<&'a IndexBlock, EngineError> {
        if let Some(block) = top.block.get() {
            return Ok(block);
        }
        let block = self.read(top.handle, BlockType::Index)?;
        Ok(top.block.get_or_init(|| IndexBlock::new(block)))
    }

    /// The first block of `index` that does not end before `key`.
    fn below(&self, index: &IndexBlock, key: &[u8], kind: BlockType) -> Result<Option<Block>, EngineError> {
        let mut entries = index.iter();
        let Some(entry) = entries.seek(key, SeqNo::MAX).then(|| entries.next()).flatten() else {
            return Ok(None);
        };
        let (cache, id) = (&self.file.table.cache, self.file.id);
        if let Some(block) = cache.get_block(id, entry.offset) {
            return Ok(Some(block));
        }
        let block = self.read(BlockHandle::new(entry.offset, entry.size), kind)?;
        cache.insert_block(id, entry.offset, block.clone());
        Ok(Some(block))
    }

    fn read(&self, handle: BlockHandle, kind: BlockType) -> Result<Block, EngineError> {
        let (file, offset) = (self.open().map_err(failed)?, *handle.offset());
        let place = Place::Block { table: self.file.id.table_id(), offset };
        let mut bytes = vec![0; handle.size() as usize];
        if misses::may_wait(place) {
            file.read_exact_at(&mut bytes, offset).map_err(failed)?;
        } else if !read_cached(&file, offset, &mut bytes).map_err(failed)? {
            misses::note_miss(place);
            return Err(EngineError::miss());
        }
        // lsm-tree is built without compression.
        let block = Block::from_reader(&mut &bytes[..], CompressionType::None).map_err(failed)?;
        match block.header.block_type {
            found if found == kind => Ok(block),
            found => Err(failed(lsm_tree::Error::InvalidTag(("BlockType", found.into())))),
        }
    }

    /// lsm-tree closes the file when it deletes the table.
    fn open(&self) -> std::io::Result<Arc<File>> {
        if let Some(file) = self.descriptors.access_for_table(&self.file.id) {
            return Ok(file);
        }
        let file = Arc::new(File::open(&*self.file.table.path)?);
        self.descriptors.insert_for_table(self.file.id, Arc::clone(&file));
        Ok(file)
    }
}

/// As an error of lsm-tree, by which [`EngineError::is_damage`] knows tables.
fn failed(error: impl Into<lsm_tree::Error>) -> EngineError {
    engine_error("read a key", error.into())
}

#[cfg(test)]
mod tests {
    use std::iter::successors;

    use lsm_tree::table::filter::standard_bloom::Builder as Filter;
    use raftmap_os::files::drop_cache;
    use tempfile::TempDir;

    use super::*;
    use crate::lsm::directory::{self, Opened};
    use raftmap_state::engine::misses::attempt;

    fn key(number: usize, bytes: usize) -> Vec<u8> {
        format!("{number:0bytes$}").into_bytes()
    }

    /// One table with up to three items for each even number below `end`.
    fn table(end: usize, key_bytes: usize, cache_bytes: u64) -> (TempDir, Opened, TableFile) {
        let folder = tempfile::tempdir().unwrap();
        let opened = directory::open(folder.path(), cache_bytes).unwrap();
        let mut rng = fastrand::Rng::with_seed(1);
        for step in [2, 4, 6] {
            let mut rows = opened.tree.ingestion().unwrap();
            for key in (0..end).step_by(step).map(|number| key(number, key_bytes)) {
                match rng.usize(..400) {
                    ..40 => rows.write_tombstone(key).unwrap(),
                    bytes => rows.write(key, vec![rng.u8(..); bytes]).unwrap(),
                }
            }
            rows.finish().unwrap();
        }
        // With this watermark, the merge keeps all items.
        opened.tree.major_compact(u64::MAX, 0).unwrap();
        let file = TableFile::new(&opened.tree, opened.tree.current_version().iter_tables().next().unwrap());
        (folder, opened, file)
    }

    #[test]
    fn a_get_finds_what_the_library_finds() {
        for (end, key_bytes, is_own) in
            [(2, 8, true), (30_000, 8, true), (30_000, 150, true), (300, 2000, false)]
        {
            let (_folder, _opened, file) = table(end, key_bytes, 1 << 20);
            assert_eq!(file.partitions.is_some(), is_own);
            let mut found = 0;
            for key in (0..end + 2).map(|number| key(number, key_bytes)) {
                let (hash, row) = (Filter::get_hash(&key), |it: InternalValue| (it.is_tombstone(), it.value));
                let item = file.get(&key, hash).unwrap().map(row);
                assert_eq!(item, file.table.get(&key, SeqNo::MAX, hash).unwrap().map(row));
                found += usize::from(item.is_some());
            }
            assert!(found >= end / 3, "{found}");
        }
    }

    #[test]
    fn each_attempt_gets_past_the_miss_of_the_one_before() {
        let (_folder, _opened, file) = table(30_000, 8, 1 << 20);
        let (key, on_disk) = (key(15_002, 8), File::open(&*file.table.path).unwrap());
        let hash = Filter::get_hash(&key);
        let get = |awaited| {
            drop_cache(&on_disk).unwrap();
            attempt(awaited, || file.get(&key, hash))
        };
        let attempts = successors(Some(get(None)), |last| last.as_ref().err().map(|miss| get(Some(*miss))));
        let attempts: Vec<_> = attempts.take(7).collect();
        let Some(Ok(Ok(Some(item)))) = attempts.last() else { panic!("{attempts:?}") };
        assert_eq!(item.value, file.table.get(&key, SeqNo::MAX, hash).unwrap().unwrap().value);
        drop_cache(&on_disk).unwrap();
        let can_miss = !read_cached(&on_disk, 0, &mut [0; 1 << 20]).unwrap();
        assert_eq!(attempts.len() > 1, can_miss);
    }
}
