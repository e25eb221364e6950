//! Settings of the disk engine.

/// The settings of a [`DiskEngine`](super::DiskEngine).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskOptions {
    /// The size of the cache for blocks and whole tables read from disk, in bytes.
    pub cache_bytes: u64,
    /// Has no effect.
    #[deprecated(note = "the server sets how much stays free: NodeConfig::space_reserve_bytes")]
    pub reserve_bytes: u64,
}

impl Default for DiskOptions {
    /// 64 MiB of cache.
    fn default() -> Self {
        #[expect(deprecated, reason = "all fields need a value")]
        Self { cache_bytes: 64 << 20, reserve_bytes: 0 }
    }
}
