//! Segments: files of a fixed size. They are filled with zeros and synced before their first use, so that an append
//! changes no metadata and its `fdatasync` needs only one flush.
//!
//! The number of a segment is its generation. It increases with each use, and is in the file's name and in every block.
//! A file gets its name only when it is complete. Until then, its name ends in `.new`, and the next start removes it.
//! The same applies to old segments that are kept for [`crate::reuse`].

use std::path::{Path, PathBuf};

use crate::block::BLOCK_BYTES;
use crate::disk::aligned::AlignedBuffer;
use crate::disk::{Disk, DiskFile, ReadFrom, Space, read_past_cache};
use crate::error::LogError;

/// The largest segment, in bytes: its offsets and lengths fit in 32 bits, and a start reads it as a whole.
pub(crate) const SEGMENT_BYTES_MAX: u64 = 1 << 30;

const PREFIX: &str = "segment-";
/// The prefix of old segments that are kept for reuse.
const KEPT_PREFIX: &str = "old-";
/// The suffix of incomplete files.
const INCOMPLETE_SUFFIX: &str = ".new";
/// The directory for copies of what was cut from the log.
const ASIDE: &str = "aside";

/// The directory of a group's segments.
#[derive(Clone)]
pub(crate) struct SegmentFolder<D: Disk> {
    pub(crate) disk: D,
    pub(crate) path: PathBuf,
}

/// An open segment.
pub(crate) struct Segment<D: Disk> {
    /// The number of the segment, which is its generation.
    pub(crate) number: u64,
    /// The length in blocks.
    pub(crate) blocks: u32,
    pub(crate) file: D::File,
}

impl<D: Disk> SegmentFolder<D> {
    /// The path of a segment.
    pub(crate) fn segment_path(&self, number: u64) -> PathBuf {
        self.path.join(format!("{PREFIX}{number:012}"))
    }

    /// The numbers of all segments, in ascending order.
    pub(crate) fn numbers(&self) -> Result<Vec<u64>, LogError> {
        let names = self.disk.list(&self.path).map_err(LogError::io("list", &self.path))?;
        let number = |name: &String| name.strip_prefix(PREFIX)?.parse::<u64>().ok();
        let mut numbers: Vec<u64> = names.iter().filter_map(number).collect();
        numbers.retain(|number| names.contains(&format!("{PREFIX}{number:012}")));
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Makes file names durable, in case an earlier process died before it synced them. If a name can be lost, so can
    /// everything written to the file.
    pub(crate) fn sync_names(&self) -> Result<(), LogError> {
        for folder in [&self.path.join(ASIDE), &self.path] {
            self.disk.sync_dir(folder).map_err(LogError::io("sync", folder))?;
        }
        Ok(())
    }

    /// Removes incomplete files and segments that were kept for reuse.
    pub(crate) fn remove_incomplete(&self) -> Result<(), LogError> {
        for folder in [self.path.clone(), self.path.join(ASIDE)] {
            for name in self.disk.list(&folder).map_err(LogError::io("list", &folder))? {
                if name.ends_with(INCOMPLETE_SUFFIX) {
                    let path = folder.join(name);
                    self.disk.remove(&path).map_err(LogError::io("remove", &path))?;
                }
            }
        }
        Ok(())
    }

    /// Creates a segment of `bytes` bytes that starts with `content`. It atomically replaces an existing segment with
    /// this number.
    pub(crate) fn make(&self, number: u64, bytes: u64, content: &[u8]) -> Result<Segment<D>, LogError> {
        let path = self.segment_path(number);
        let file = self.make_file(&path, bytes, content)?;
        Ok(Segment { number, blocks: blocks_of(bytes), file })
    }

    fn make_file(&self, path: &Path, bytes: u64, content: &[u8]) -> Result<D::File, LogError> {
        let incomplete = path.with_extension(&INCOMPLETE_SUFFIX[1..]);
        let file = self.disk.create(&incomplete, bytes).map_err(LogError::io("create", &incomplete))?;
        if !content.is_empty() {
            file.write_at(content, 0).map_err(LogError::io("write", &incomplete))?;
        }
        file.sync_data().map_err(LogError::io("sync", &incomplete))?;
        self.rename(&incomplete, path)?;
        Ok(file)
    }

    /// Renames a file durably.
    fn rename(&self, from: &Path, to: &Path) -> Result<(), LogError> {
        self.disk.rename(from, to).map_err(LogError::io("rename", from))?;
        self.sync_folder_of(to)
    }

    fn sync_folder_of(&self, path: &Path) -> Result<(), LogError> {
        let folder = path.parent().expect("a path that was joined has a parent");
        self.disk.sync_dir(folder).map_err(LogError::io("sync", folder))
    }

    /// Opens a segment.
    pub(crate) fn open(&self, number: u64) -> Result<Segment<D>, LogError> {
        let path = self.segment_path(number);
        let file = self.disk.open(&path).map_err(LogError::io("open", &path))?;
        let bytes = file.size_bytes().map_err(LogError::io("inspect", &path))?;
        if bytes > SEGMENT_BYTES_MAX {
            let what = std::io::Error::new(std::io::ErrorKind::FileTooLarge, "larger than any segment");
            return Err(LogError::io("open", &path)(what));
        }
        Ok(Segment { number, blocks: blocks_of(bytes), file })
    }

    /// Reads all blocks of a segment, bypassing the page cache if possible.
    pub(crate) fn read(&self, number: u64, buffer: &mut AlignedBuffer) -> Result<ReadFrom, LogError> {
        let segment = self.open(number)?;
        let path = self.segment_path(number);
        buffer.resize(segment.blocks as usize * BLOCK_BYTES);
        read_past_cache(&self.disk, &path, &segment.file, buffer, 0).map_err(LogError::io("read", &path))
    }

    /// Removes a segment. The caller must sync the directory.
    pub(crate) fn remove(&self, number: u64) -> Result<(), LogError> {
        let path = self.segment_path(number);
        self.disk.remove(&path).map_err(LogError::io("remove", &path))
    }

    /// Makes removals of segments durable.
    pub(crate) fn sync(&self) -> Result<(), LogError> {
        self.disk.sync_dir(&self.path).map_err(LogError::io("sync", &self.path))
    }

    fn kept_path(&self, old: u64) -> PathBuf {
        self.path.join(format!("{KEPT_PREFIX}{old:012}{INCOMPLETE_SUFFIX}"))
    }

    /// Durably removes a segment from the log and keeps its file for [`Self::reuse`].
    pub(crate) fn keep(&self, number: u64) -> Result<(), LogError> {
        self.rename(&self.segment_path(number), &self.kept_path(number))
    }

    /// Durably turns the kept segment `old` into segment `number`. Its blocks were synced when they were written.
    pub(crate) fn reuse(&self, old: u64, number: u64) -> Result<Segment<D>, LogError> {
        self.rename(&self.kept_path(old), &self.segment_path(number))?;
        self.open(number)
    }

    /// Removes the kept segment `old`. If a crash restores it, the next start removes it.
    pub(crate) fn remove_kept(&self, old: u64) -> Result<(), LogError> {
        let path = self.kept_path(old);
        self.disk.remove(&path).map_err(LogError::io("remove", &path))
    }

    /// Measures the free disk space.
    pub(crate) fn space(&self) -> Result<Space, LogError> {
        self.disk.space(&self.path).map_err(LogError::io("inspect", &self.path))
    }

    /// Stores a copy of `content`, which was cut from the log, as `name`.
    pub(crate) fn keep_aside(&self, name: &str, content: &[u8]) -> Result<(), LogError> {
        let path = self.path.join(ASIDE).join(name);
        self.make_file(&path, content.len() as u64, content).map(drop)
    }

    /// Moves a segment to the directory for copies, as `name`.
    pub(crate) fn move_aside(&self, number: u64, name: &str) -> Result<(), LogError> {
        let (from, to) = (self.segment_path(number), self.path.join(ASIDE).join(name));
        self.rename(&from, &to)?;
        self.sync()
    }

    /// The names of all copies, sorted.
    pub(crate) fn aside(&self) -> Result<Vec<String>, LogError> {
        let folder = self.path.join(ASIDE);
        self.disk.list(&folder).map_err(LogError::io("list", &folder))
    }

    /// Removes a copy.
    pub(crate) fn remove_aside(&self, name: &str) -> Result<(), LogError> {
        let path = self.path.join(ASIDE).join(name);
        self.disk.remove(&path).map_err(LogError::io("remove", &path))
    }

    /// Creates the directory with a first segment that starts with `content`. The caller must sync the parent
    /// directory.
    pub(crate) fn create(&self, segment_bytes: u64, content: &[u8]) -> Result<(), LogError> {
        for folder in [&self.path, &self.path.join(ASIDE)] {
            self.disk.create_dir(folder).map_err(LogError::io("create", folder))?;
        }
        self.make(1, segment_bytes, content).map(drop)
    }
}

impl<D: Disk> Segment<D> {
    /// The length in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        u64::from(self.blocks) * BLOCK_BYTES as u64
    }
}

/// The number of blocks in a segment of `bytes` bytes.
pub(crate) fn blocks_of(bytes: u64) -> u32 {
    u32::try_from(bytes / BLOCK_BYTES as u64).expect("a segment has at most 1 GiB")
}
