//! Defines when a disk counts as nearly full. Refusing writes, freeing space and all reports use this definition.

/// The free space on the disk of a server's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// How much the server can still write, in bytes; quotas are considered.
    pub free_bytes: u64,
    /// The free space that the server's settings reserve, in bytes.
    pub reserve_bytes: u64,
    /// What the engine is about to write by itself, in bytes: rows that are only in memory, and a merge of tables,
    /// which frees space only at its end. See [`crate::DiskEngine::upkeep_bytes`].
    pub upkeep_bytes: u64,
}

impl DiskSpace {
    /// The free space that the map needs to grow, in bytes.
    pub fn required_bytes(&self) -> u64 {
        self.reserve_bytes.saturating_add(self.upkeep_bytes)
    }

    /// Whether the disk is nearly full. If so, no write may make the map larger, and freeing space has priority.
    pub fn is_low(&self) -> bool {
        self.free_bytes < self.required_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_nearly_full_below_the_reserve_plus_the_space_for_upkeep() {
        let space = |free_bytes| DiskSpace { free_bytes, reserve_bytes: 100, upkeep_bytes: 30 };
        assert_eq!([129, 130].map(|free_bytes| space(free_bytes).is_low()), [true, false]);
        assert!(!DiskSpace { upkeep_bytes: u64::MAX, ..space(u64::MAX) }.is_low());
    }
}
