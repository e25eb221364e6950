//! Generations ensure that a restored cluster never reuses revisions that the old cluster assigned after the backup.
//!
//! The upper bits of a revision are its generation. A restored cluster starts in a later generation than the backup's.
//! The old cluster would need 2^40 entries to reach it.

use raftmap_raft::LogIndex;

const GENERATION_SHIFT: u32 = 40;

/// Log indexes are below 2^62.
const GENERATION_MAX: u64 = (1 << (62 - GENERATION_SHIFT)) - 1;

/// Why a cluster cannot start in a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GenerationError {
    /// Revisions could repeat those of the old cluster.
    #[error(
        "generation {asked} is not higher than the backup's, which is {backup}: revisions could repeat; use {} or \
         higher", .backup + 1
    )]
    NotHigher {
        /// The requested generation.
        asked: u64,
        /// The generation of the backup's last entry.
        backup: u64,
    },
    /// The generation exceeds the maximum.
    #[error("generation {asked} is too high: the last one is {GENERATION_MAX}")]
    TooHigh {
        /// The requested generation.
        asked: u64,
    },
}

/// The generation of a revision.
pub fn generation_of(revision: LogIndex) -> u64 {
    revision.0 >> GENERATION_SHIFT
}

/// The revision after which a cluster restored from a backup of revision `last` starts: the same position in the
/// requested generation, or else in the next one.
pub(super) fn starting_revision(
    last: LogIndex,
    generation: Option<u64>,
) -> Result<LogIndex, GenerationError> {
    let backup = generation_of(last);
    let asked = generation.unwrap_or(backup + 1);
    if asked <= backup {
        return Err(GenerationError::NotHigher { asked, backup });
    }
    if asked > GENERATION_MAX {
        return Err(GenerationError::TooHigh { asked });
    }
    Ok(LogIndex(last.0 + ((asked - backup) << GENERATION_SHIFT)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_begins_in_a_later_generation_than_the_backups() {
        let first = LogIndex(70);
        let second = LogIndex((1 << 40) + 70);
        assert_eq!(starting_revision(first, None), Ok(second));
        assert_eq!(starting_revision(first, Some(3)), Ok(LogIndex((3 << 40) + 70)));
        assert_eq!(starting_revision(second, None), Ok(LogIndex((2 << 40) + 70)), "restored again");
        assert_eq!([first, second].map(generation_of), [0, 1]);
        assert_eq!(
            starting_revision(first, Some(0)),
            Err(GenerationError::NotHigher { asked: 0, backup: 0 })
        );
        let error = starting_revision(second, Some(1)).unwrap_err();
        assert!(error.to_string().contains("use 2 or higher"), "{error}");
    }

    #[test]
    fn generations_are_limited_by_the_maximum_log_index() {
        let last = starting_revision(LogIndex(70), Some(GENERATION_MAX)).unwrap();
        assert!(last.0 + (1 << 39) < 1 << 62);
        for (from, asked) in [(LogIndex(70), Some(GENERATION_MAX + 1)), (last, None), (last, Some(u64::MAX))]
        {
            assert!(
                matches!(starting_revision(from, asked), Err(GenerationError::TooHigh { .. })),
                "{asked:?}"
            );
        }
    }
}
