//! Checks a data directory for damage.

use std::fs;
use std::path::Path;

use raftmap_client::with_causes;
use raftmap_log::{ExaminedHardState, ExaminedLog, IdentityError, LogEnd, OpenError, ReadOnlyDisk};
use raftmap_raft::LogIndex;
use raftmap_state::{Digest, Discarded, SnapshotInstall, StateMachine};
use raftmap_state_disk::DiskEngine;

use super::{NoState, Stopped, StoppedError, verify_files};
use crate::backup::CHUNK_BYTES;
use crate::text::counted;

/// The condition of a part of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The part is intact.
    Whole,
    /// The next start repairs the part automatically, without data loss.
    Repairable,
    /// Data is lost or unreadable.
    Damaged,
}

/// A part of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The name of the part.
    pub name: &'static str,
    /// Its condition.
    pub finding: Finding,
    /// A description for users.
    pub text: String,
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckReport {
    /// The parts, in the order in which a server reads them at its start.
    pub parts: Vec<Part>,
    /// The last applied entry, and the digest of all rows. Servers that have applied the same entry have the same
    /// digest.
    pub content: Option<(LogIndex, Digest)>,
}

impl CheckReport {
    /// Whether no data is lost.
    pub fn is_whole(&self) -> bool {
        self.parts.iter().all(|part| part.finding != Finding::Damaged)
    }

    fn add(&mut self, name: &'static str, finding: Finding, text: impl Into<String>) {
        self.parts.push(Part { name, finding, text: text.into() });
    }
}

/// Reads the whole data directory `dir` of a stopped server, without changing it. The temporary copy of the state
/// machine is created in `scratch`.
///
/// # Errors
/// Fails if `dir` is not a data directory, if a server is running on it, or if the copy cannot be created.
pub fn check(dir: &Path, scratch: &Path) -> Result<CheckReport, StoppedError> {
    let mut report = CheckReport::default();
    let stopped = match Stopped::open(dir, scratch) {
        Ok(stopped) => stopped,
        Err(StoppedError::Open(error @ (OpenError::Identity { .. } | OpenError::UnknownVersion { .. }))) => {
            let consequence = match &error {
                OpenError::Identity { source: IdentityError::UnknownVersion(_), .. }
                | OpenError::UnknownVersion { .. } => "; nothing else was checked",
                _ => "; without it, nothing else can be checked",
            };
            report.add("identity", Finding::Damaged, format!("{error}{consequence}"));
            return Ok(report);
        }
        Err(error) => return Err(error),
    };
    check_identity(&stopped, &mut report);
    match &stopped.examination.hard_state {
        Ok(examined) => check_hard_state(examined, &mut report),
        Err(error) => report.add("hard state", Finding::Damaged, error.to_string()),
    }
    match &stopped.examination.log {
        Ok(examined) => check_log(examined, &mut report),
        Err(error) => report.add("log", Finding::Damaged, error.to_string()),
    }
    check_state(&stopped, &mut report);
    Ok(report)
}

fn check_identity(stopped: &Stopped, report: &mut CheckReport) {
    let identity = &stopped.examination.identity;
    let restored = identity.restored_from().map_or_else(String::new, |from| {
        format!(
            ", restored from a backup (xxh3 {:032x}), starting after revision {}",
            from.digest, from.position.index
        )
    });
    let text = format!(
        "server {} of cluster {:032x}, {}{restored}",
        identity.node(),
        identity.cluster(),
        counted(identity.founding_members().len() as u64, "initial member")
    );
    report.add("identity", Finding::Whole, text);
    if let Some(reason) = &stopped.examination.fenced {
        report.add("fence", Finding::Whole, format!("no server can start on this directory: {reason}"));
    }
}

fn check_hard_state(examined: &ExaminedHardState, report: &mut CheckReport) {
    let ExaminedHardState { hard_state, highest_index, unreadable } = examined;
    let vote = hard_state.vote.map_or_else(|| "no vote".to_owned(), |node| format!("vote for server {node}"));
    let text = format!("term {}, {vote}", hard_state.term);
    if hard_state.damaged {
        let highest_index = highest_index.map_or_else(String::new, |highest_index| {
            format!(" (it reached at least index {highest_index})")
        });
        let text = format!(
            "{text}; the log lost entries{highest_index}: the server does not vote until a leader has sent them \
             again"
        );
        return report.add("hard state", Finding::Damaged, text);
    }
    let mut slots = unreadable.iter().zip(1..).filter_map(|(reason, slot)| Some((slot, (*reason)?)));
    match slots.next() {
        None => report.add("hard state", Finding::Whole, text),
        Some((slot, reason)) => {
            let text = format!("{text}; slot {slot} is unreadable ({reason}), but the other slot is intact");
            report.add("hard state", Finding::Repairable, text);
        }
    }
}

fn check_log(examined: &ExaminedLog<ReadOnlyDisk>, report: &mut CheckReport) {
    let first = examined.base.as_ref().map_or(LogIndex(0), |base| base.position.index).next();
    let last = examined.last;
    let entries = match last.index < first {
        true => format!("no entries, the next index is {first}"),
        false => format!("entries {first} to {} (term {})", last.index, last.term),
    };
    let text = format!("{}, {entries}", counted(examined.segments as u64, "segment"));
    match &examined.end {
        LogEnd::Whole => report.add("log", Finding::Whole, text),
        LogEnd::Torn { segment, offset } => {
            let torn = format!(
                "{text}; the batch at offset {offset} of segment {segment} was cut short by a crash and never acknowledged"
            );
            report.add("log", Finding::Repairable, torn);
        }
        LogEnd::Damaged(damage) => report.add("log", Finding::Damaged, format!("{text}; {damage}")),
    }
}

fn check_state(stopped: &Stopped, report: &mut CheckReport) {
    let never_started = || {
        let log = stopped.examination.log.as_ref();
        log.is_ok_and(|log| log.base.is_none() && log.last.index == LogIndex(0))
    };
    let name = "state machine";
    match stopped.state_and_engine() {
        Ok((_, engine)) if !check_files(&engine, report) => {}
        Ok((machine, _)) => match check_rows(&machine) {
            Ok((keys, digest)) => {
                let applied = machine.applied();
                let text = format!(
                    "{} at index {} (term {}), content {digest}",
                    counted(keys, "key"),
                    applied.index,
                    applied.term
                );
                report.content = Some((applied.index, digest));
                report.add(name, Finding::Whole, text);
                if let Some(mismatch) = stopped.mismatch(applied) {
                    report.add("log and state", Finding::Damaged, mismatch);
                } else if stopped.examination.log.is_ok() {
                    report.add("log and state", Finding::Whole, "consistent");
                }
            }
            Err(error) => report.add(name, Finding::Damaged, error),
        },
        Err(NoState::Missing(_)) if never_started() => {
            report.add(name, Finding::Whole, "not created yet: the server has never started");
        }
        Err(error) => report.add(name, Finding::Damaged, with_causes(&error)),
    }
    let entries = fs::read_dir(&stopped.dir).into_iter().flatten().flatten();
    let lost = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("lost-state-")).count();
    if lost > 0 {
        let text = format!("{lost} damaged or outdated state machines, kept in lost-state-N");
        report.add("set aside", Finding::Whole, text);
    }
}

/// Adds a part for each thing that is wrong with the files. Returns whether there was none.
fn check_files(engine: &DiskEngine, report: &mut CheckReport) -> bool {
    let wrong = verify_files(engine);
    let is_whole = wrong.is_empty();
    wrong.into_iter().for_each(|text| report.add("state machine", Finding::Damaged, text));
    is_whole
}

/// Reads and validates every row. Returns the number of keys, and the digest of all rows.
fn check_rows(machine: &StateMachine<DiskEngine>) -> Result<(u64, Digest), String> {
    let describe = |error: &dyn std::error::Error| with_causes(error);
    let snapshot = machine.reader().snapshot().map_err(|error| describe(&error))?;
    let group = snapshot.header().group;
    let mut validated =
        SnapshotInstall::new(group, snapshot.header_bytes(), Discarded).map_err(|error| describe(&error))?;
    for chunk in snapshot.chunks(CHUNK_BYTES) {
        chunk.and_then(|chunk| validated.take(&chunk)).map_err(|error| describe(&error))?;
    }
    let digest = snapshot.content_digest().advance(u64::MAX).map_err(|error| describe(&error))?;
    Ok((validated.keys(), digest.ok_or("the digest of all rows is incomplete")?))
}
