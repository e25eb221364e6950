//! Inspects the data directory of a stopped server without changing it.

use std::path::Path;
use std::sync::Arc;

use raftmap_raft::{Base, HardState, LogIndex, LogPosition, Membership, Term, TermRun};

use crate::applied::AppliedFile;
use crate::block::BLOCK_BYTES;
use crate::classify::Ending;
use crate::damage::Damage;
use crate::directory::{self, Locked};
use crate::disk::Disk;
use crate::error::OpenError;
use crate::hard_state::HardStateFile;
use crate::identity::Identity;
use crate::options::LogOptions;
use crate::reader::{LogReader, Shared};
use crate::recovery::{FoundLog, read_log};
use crate::repair::damage_of;
use crate::reuse::Reuse;
use crate::segment::SegmentFolder;

/// The content of a data directory. While this exists, no server can start on the directory.
pub struct Examination<D: Disk> {
    /// The server that the directory belongs to.
    pub identity: Identity,
    /// Why the directory is fenced, if it is.
    pub fenced: Option<String>,
    /// Term, vote and damaged flag, or the error that would keep a server from starting.
    pub hard_state: Result<ExaminedHardState, OpenError>,
    /// The log, or the error that would keep a server from starting.
    pub log: Result<ExaminedLog<D>, OpenError>,
    /// See [`crate::Recovered::applied`].
    pub applied: Option<LogPosition>,
    _lock: D::Lock,
}

/// The hard state and the condition of its two slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExaminedHardState {
    /// Term, vote and damaged flag.
    pub hard_state: HardState,
    /// The last index that a damaged log is known to have reached.
    pub highest_index: Option<LogIndex>,
    /// What is wrong with each slot. The next start rewrites an unreadable one.
    pub unreadable: [Option<&'static str>; 2],
}

/// A log whose blocks were all read and verified, including the chain of checksums.
pub struct ExaminedLog<D: Disk> {
    /// The base; `None`: the log starts with the very first entry.
    pub base: Option<Base>,
    /// The last readable entry; the base's position if there is none, or zeros.
    pub last: LogPosition,
    /// The terms of all entries after the base, as runs in ascending order of index.
    pub terms: Vec<TermRun>,
    /// The memberships in entries after the base, in ascending order of index.
    pub memberships: Vec<(LogIndex, Membership)>,
    /// The number of segments.
    pub segments: usize,
    /// How the log ends.
    pub end: LogEnd,
    /// Reads the entries.
    pub reader: LogReader<D>,
}

/// How a log ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEnd {
    /// With a complete batch.
    Whole,
    /// With a batch that was torn by a crash before its sync returned, so it was never acknowledged. The next start
    /// removes it.
    Torn {
        /// The number of the segment.
        segment: u64,
        /// The offset of the batch in the segment, in bytes.
        offset: u64,
    },
    /// With damage. Data that may have been acknowledged is lost, and everything after it.
    Damaged(Damage),
}

impl<D: Disk> ExaminedLog<D> {
    /// See [`crate::Recovered::is_state_complete`].
    pub fn is_state_complete(&self, applied: LogIndex) -> bool {
        self.base.as_ref().is_none_or(|base| applied >= base.durable.max(base.position.index))
    }

    /// The term of the entry at `index`, if the log has it.
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        let base = self.base.as_ref().map(|base| base.position).unwrap_or_default();
        TermRun::term_at(&self.terms, base, self.last.index, index)
    }
}

/// Inspects the data directory at `dir`.
///
/// # Errors
/// If a server is running on it, it is not a data directory, or its identity cannot be read. Problems of other parts
/// are in the result.
pub fn examine<D: Disk>(disk: &D, dir: &Path, options: &LogOptions) -> Result<Examination<D>, OpenError> {
    let Locked { lock, identity, names } = directory::lock(disk, dir)?;
    let ids = directory::log_ids(&identity, options.group);
    let path = directory::hard_state_path(dir, options.group);
    let hard_state = HardStateFile::inspect(disk, &path, ids).map(|(stored, unreadable)| ExaminedHardState {
        hard_state: stored.hard_state,
        highest_index: stored.highest_index,
        unreadable,
    });
    let folder = SegmentFolder { disk: disk.clone(), path: directory::group_path(dir, options.group) };
    let applied = AppliedFile::open(disk.clone(), &folder.path).ok().and_then(|(_, applied)| applied);
    let found = read_log(&folder, ids);
    let term = hard_state.as_ref().ok().map(|examined| examined.hard_state.term);
    let log = match found {
        Ok(found) => match term.filter(|term| found.term > *term) {
            Some(term) => {
                Err(OpenError::HardStateBehindLog { hard_state: term, log: found.term, node: ids.node })
            }
            None => {
                folder.numbers().map(|numbers| examined(folder, found, numbers.len())).map_err(OpenError::Log)
            }
        },
        Err(error) => Err(error),
    };
    let fenced = directory::fenced(disk, dir, &names)?;
    Ok(Examination { identity, fenced, hard_state, log, applied, _lock: lock })
}

fn examined<D: Disk>(folder: SegmentFolder<D>, found: FoundLog, segments: usize) -> ExaminedLog<D> {
    let end = match found.ending {
        Ending::Clean => LogEnd::Whole,
        Ending::Torn(segment, begin) => {
            LogEnd::Torn { segment, offset: u64::from(begin) * BLOCK_BYTES as u64 }
        }
        Ending::Damaged(found_at, reason) => LogEnd::Damaged(damage_of(&found, found_at, reason)),
    };
    ExaminedLog {
        base: found.base,
        last: found.index.last(),
        terms: found.index.terms().to_vec(),
        memberships: found.memberships,
        segments,
        end,
        reader: LogReader::new(Arc::new(Shared::new(
            folder,
            found.index,
            (found.next.generation, found.next.block_number),
            Reuse::default(),
        ))),
    }
}
