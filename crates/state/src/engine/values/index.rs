//! The index at the end of a packed file, which maps addresses to offsets.
//!
//! | Part | Content |
//! |---|---|
//! | records | in the order of their addresses |
//! | entries | for each record: u64 start of its address, u32 offset |
//! | fences | u64 start of the address in the first entry, and in every 128th after it |
//! | trailer | u64 number of entries, u64 XXH3-64 of the fences and that number |
//!
//! Only the fences are kept in memory. The entries need no checksum: a wrong one leads to no valid record.

use std::io;

use bytes::{Buf, BufMut};
use xxhash_rust::xxh3::xxh3_64;

const ENTRY_BYTES: usize = 12;
const PAGE_ENTRIES: usize = 128;
const TRAILER_BYTES: usize = 16;

/// The start of a record's address, and the record's offset in the file.
pub(super) type Entry = (u64, u32);

#[derive(Clone, Debug)]
pub(super) struct Index {
    /// The offset of the entries.
    pub(super) records_bytes: u64,
    entries: usize,
    fences: Vec<u64>,
}

/// Fills a buffer from the file, at an offset.
pub(super) trait ReadAt: Fn(u64, &mut [u8]) -> io::Result<()> {}
impl<F: Fn(u64, &mut [u8]) -> io::Result<()>> ReadAt for F {}

impl Index {
    /// Appends the index for these entries.
    pub(super) fn write(out: &mut Vec<u8>, entries: &[Entry]) {
        for (start, offset) in entries {
            out.put_u64_le(*start);
            out.put_u32_le(*offset);
        }
        let checked_from = out.len();
        entries.iter().step_by(PAGE_ENTRIES).for_each(|(start, _)| out.put_u64_le(*start));
        out.put_u64_le(entries.len() as u64);
        out.put_u64_le(xxh3_64(&out[checked_from..]));
    }

    /// Reads the index of a file of this size. `None`: it is corrupted.
    pub(super) fn read(file_bytes: u64, read_at: impl ReadAt) -> io::Result<Option<Self>> {
        let mut trailer = [0; TRAILER_BYTES];
        read_at(file_bytes.saturating_sub(TRAILER_BYTES as u64), &mut trailer)?;
        let mut trailer = &trailer[..];
        let (entries, checksum) = (trailer.get_u64_le(), trailer.get_u64_le());
        let Some(entries) = usize::try_from(entries).ok().filter(|_| entries < file_bytes) else {
            return Ok(None);
        };
        let fences_bytes = 8 * entries.div_ceil(PAGE_ENTRIES);
        let entries_bytes = (entries * ENTRY_BYTES) as u64;
        let Some(records_bytes) =
            file_bytes.checked_sub(entries_bytes + (fences_bytes + TRAILER_BYTES) as u64)
        else {
            return Ok(None);
        };
        let mut checked = vec![0; fences_bytes + 8];
        read_at(records_bytes + entries_bytes, &mut checked)?;
        let fences = checked[..fences_bytes].chunks(8).map(|mut fence| fence.get_u64_le()).collect();
        Ok((xxh3_64(&checked) == checksum).then_some(Self { records_bytes, entries, fences }))
    }

    /// The offset of the record whose address has this start, if the file has it.
    pub(super) fn find(&self, start: u64, read_at: impl ReadAt) -> io::Result<Option<u32>> {
        let Some(page) = self.fences.partition_point(|fence| *fence <= start).checked_sub(1) else {
            return Ok(None);
        };
        let (first, mut bytes) = (page * PAGE_ENTRIES, [0; PAGE_ENTRIES * ENTRY_BYTES]);
        let bytes = &mut bytes[..PAGE_ENTRIES.min(self.entries - first) * ENTRY_BYTES];
        read_at(self.offset_of(first), bytes)?;
        let entries = bytes.as_chunks().0;
        let found = entries.binary_search_by_key(&start, |entry| decode(entry).0);
        Ok(found.ok().map(|nth| decode(&entries[nth]).1))
    }

    /// Reads an entry. `None`: there are not that many.
    pub(super) fn entry(&self, nth: usize, read_at: impl ReadAt) -> io::Result<Option<Entry>> {
        let mut entry = [0; ENTRY_BYTES];
        (nth < self.entries)
            .then(|| read_at(self.offset_of(nth), &mut entry).map(|()| decode(&entry)))
            .transpose()
    }

    fn offset_of(&self, nth: usize) -> u64 {
        self.records_bytes + (nth * ENTRY_BYTES) as u64
    }
}

fn decode(entry: &[u8; ENTRY_BYTES]) -> Entry {
    let mut entry = &entry[..];
    (entry.get_u64_le(), entry.get_u32_le())
}
