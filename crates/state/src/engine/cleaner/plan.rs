//! Decides which value files to replace.

use std::ops::Range;

/// A file, and how much of it is in use.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    pub(super) addresses: Range<u64>,
    /// The size of all its records.
    pub(super) bytes: u64,
    pub(super) used_bytes: u64,
    pub(super) used_records: usize,
}

/// What the plan has to respect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The size of a complete file.
    pub(super) file_bytes: u64,
    /// The most that may be written before something is deleted.
    pub(super) room_bytes: u64,
    /// See [`super::Effort::Thorough`].
    pub(super) is_thorough: bool,
}

/// This many small files in a row are joined even if they have no garbage. Each start of a server leaves one.
const SMALL_FILES_MAX: usize = 8;

impl Tally {
    pub(super) fn garbage_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.used_bytes)
    }

    fn join(&mut self, next: &Self) {
        self.addresses.end = next.addresses.end;
        self.bytes += next.bytes;
        self.used_bytes += next.used_bytes;
        self.used_records += next.used_records;
    }
}

impl Limits {
    /// Whether a file has enough garbage to be copied. With more than half, the cleaner copies less than it frees.
    pub(super) fn is_sparse(&self, file: &Tally) -> bool {
        file.garbage_bytes() > file.bytes / if self.is_thorough { 8 } else { 2 }
    }

    /// Whether freeing this much justifies a flush, which must come first.
    pub(super) fn is_worthwhile(&self, freed_bytes: u64) -> bool {
        freed_bytes >= self.file_bytes / if self.is_thorough { 32 } else { 4 }
    }

    /// The groups of files that each become one, in the order of the work. Files that are only deleted come first.
    pub(super) fn groups(&self, files: &[Tally]) -> Vec<Tally> {
        let mut groups: Vec<_> = files.iter().filter(|file| file.used_bytes == 0).cloned().collect();
        let bytes_max = self.file_bytes.min(self.room_bytes);
        let is_candidate = |file: &&Tally| {
            (self.is_sparse(file) || file.bytes < self.file_bytes / 8) && file.used_bytes <= self.room_bytes
        };
        let mut used = files.iter().filter(|file| file.used_bytes > 0).peekable();
        while let Some(first) = used.next() {
            if !is_candidate(&first) {
                continue;
            }
            let (mut group, mut count) = (first.clone(), 1);
            while let Some(next) =
                used.next_if(|next| is_candidate(next) && group.used_bytes + next.used_bytes <= bytes_max)
            {
                group.join(next);
                count += 1;
            }
            // Small files must not be copied again and again for the little garbage of a neighbor.
            if count >= SMALL_FILES_MAX || group.garbage_bytes() > group.bytes / 8 {
                groups.push(group);
            }
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOMY: Limits = Limits { file_bytes: 100, room_bytes: 1000, is_thorough: false };

    /// The first and last file of each group. Each file is given by its size and what is used of it.
    fn plan(limits: Limits, files: &[(u64, u64)]) -> Vec<(u64, u64)> {
        let tally = |(nth, &(bytes, used_bytes)): (u64, _)| Tally {
            addresses: nth..nth + 1,
            bytes,
            used_bytes,
            used_records: 1,
        };
        let files: Vec<_> = (0..).zip(files).map(tally).collect();
        limits.groups(&files).iter().map(|group| (group.addresses.start, group.addresses.end - 1)).collect()
    }

    #[test]
    fn unused_files_are_deleted_first_and_sparse_neighbors_are_joined() {
        let files = [(100, 40), (100, 0), (100, 45), (100, 30), (100, 50), (100, 1)];
        assert_eq!(plan(ROOMY, &files), [(1, 1), (0, 2), (3, 3), (5, 5)]);
    }

    #[test]
    fn a_thorough_pass_frees_more_in_steps_that_fit() {
        let files = [(100, 20), (100, 20), (100, 90), (100, 80)];
        assert_eq!(plan(Limits { is_thorough: true, ..ROOMY }, &files), [(0, 1), (3, 3)]);
        assert_eq!(plan(Limits { is_thorough: true, room_bytes: 30, ..ROOMY }, &files), [(0, 0), (1, 1)]);
    }

    #[test]
    fn small_files_are_joined_only_with_garbage_or_if_they_are_many() {
        assert_eq!(plan(ROOMY, &[(10, 10); SMALL_FILES_MAX - 1]), []);
        assert_eq!(plan(ROOMY, &[(10, 10); SMALL_FILES_MAX]), [(0, 7)]);
        assert_eq!(plan(ROOMY, &[(10, 10), (100, 5)]), [(0, 1)]);
        assert_eq!(plan(ROOMY, &[(10, 10), (100, 0)]), [(1, 1)]);
    }
}
