//! Settings of the disk engine.

/// The settings of a [`DiskEngine`](super::DiskEngine).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskOptions {
    /// The size of the cache for blocks and whole tables read from disk, in bytes.
    pub cache_bytes: u64,
}

impl Default for DiskOptions {
    /// 64 MiB of cache.
    fn default() -> Self {
        Self { cache_bytes: 64 << 20 }
    }
}
