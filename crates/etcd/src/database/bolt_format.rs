//! The format of bbolt, in which etcd stores its data.
//!
//! The file is an array of pages. Each bucket is a B+tree, and the root bucket maps their names to their root pages.
//! A node that does not fit in a page continues in the following ones. Numbers are little-endian; bbolt uses the byte
//! order of the machine.
//!
//! ```text
//! file      | meta | meta | list of free pages | root bucket | bucket: leaves, branches, root | bucket ...
//! header    | page: u64 | type: u16 | elements: u16 | further pages: u32 |
//! meta      | header | magic: u32 | version: u32 | page size: u32 | flags: u32 | bucket | list of free pages: u64 |
//!           | pages in the file: u64 | transaction: u64 | FNV-1a of all after the header: u64 |
//! bucket    | root page: u64 | sequence: u64 |
//! leaf      | header | flags: u32, offset: u32, key length: u32, value length: u32 | ... | key, value | ...
//! branch    | header | offset: u32, key length: u32, child page: u64 | ... | first key of the child | ...
//! ```
//!
//! An offset is the distance from an element to its key.

pub(super) const HEADER_BYTES: usize = 16;
pub(super) const ELEMENT_BYTES: usize = 16;
pub(super) const BUCKET_BYTES: usize = 16;

pub(super) const MAGIC: u32 = 0xED0C_DAED;
pub(super) const VERSION: u32 = 2;

#[derive(Clone, Copy)]
pub(super) enum PageType {
    Branch = 0x01,
    Leaf = 0x02,
    Meta = 0x04,
    FreeList = 0x10,
}

pub(super) fn fnv_1a(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// Whether a file that begins like this is a database of bbolt, as a snapshot of etcd is.
pub(crate) fn is_database(head: &[u8]) -> bool {
    head.get(HEADER_BYTES..).is_some_and(|meta| meta.starts_with(&MAGIC.to_le_bytes()))
}
