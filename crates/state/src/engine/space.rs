//! Defines when a disk counts as nearly full. Refusing writes, freeing space and all reports use this definition.

/// The limit of the part of the margin that grows with the files.
const MARGIN_BYTES_MAX: u64 = 4 << 30;

/// The free space on the disk of a server's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// How much the server can still write, in bytes; quotas are considered.
    pub free_bytes: u64,
    /// The free space that the server's settings reserve, in bytes.
    pub reserve_bytes: u64,
    /// What the engine is about to write by itself, in bytes: rows that are only in memory, and a merge of tables,
    /// which frees space only at its end.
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

    /// How much is missing for a margin above the required space. If any, space is *short*: garbage and old history
    /// are freed. That takes many seconds, and the margin is for the writes meanwhile. Large files suggest many.
    pub fn missing_bytes(&self, files_bytes: u64) -> u64 {
        let margin_bytes = self.required_bytes().max((files_bytes / 8).min(MARGIN_BYTES_MAX));
        self.required_bytes().saturating_add(margin_bytes).saturating_sub(self.free_bytes)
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

    #[test]
    fn the_margin_is_the_required_space_or_an_eighth_of_the_files() {
        let space = DiskSpace { free_bytes: 250, reserve_bytes: 100, upkeep_bytes: 30 };
        let missing = [0, 1600, u64::MAX].map(|files_bytes| space.missing_bytes(files_bytes));
        assert_eq!(missing, [10, 80, MARGIN_BYTES_MAX - 120]);
    }
}
