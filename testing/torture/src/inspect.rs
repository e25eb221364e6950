//! Compares the disks of servers that are stopped.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use raftmap_log::{Log, LogOptions, RealDisk, Repair};
use raftmap_raft::{Entry, GroupId, LogIndex, NodeId};
use raftmap_state::{Digest, StateMachine};
use raftmap_state_disk::{DiskEngine, DiskOptions};

/// The maximum size of entries that are read at once.
const READ_BYTES: usize = 1 << 20;

/// The data of one server.
struct ServerData {
    id: NodeId,
    /// The entries that the log has not compacted.
    entries: BTreeMap<LogIndex, Entry>,
    running_digest: Digest,
    content_digest: Digest,
}

/// Compares the logs and state machines of servers that had all applied the entries up to `applied`. Each log must
/// contain the same entries up to there, and each state machine must have the same state after it has applied them.
///
/// # Errors
/// Returns a description of the first difference.
pub(crate) fn compare(data_dirs: &[(NodeId, PathBuf)], applied: LogIndex) -> Result<(), String> {
    let mut first: Option<ServerData> = None;
    for (id, dir) in data_dirs {
        let data = read_server(*id, dir, applied).map_err(|error| format!("server {id}: {error}"))?;
        let Some(first) = &first else {
            first = Some(data);
            continue;
        };
        let same = |(index, entry): &(&LogIndex, &Entry)| {
            first.entries.get(index).is_none_or(|other| other == *entry)
        };
        if let Some((index, _)) = data.entries.iter().find(|entry| !same(entry)) {
            return Err(format!("servers {} and {id} have different entries at index {index}", first.id));
        }
        if (first.running_digest, first.content_digest) != (data.running_digest, data.content_digest) {
            return Err(format!("servers {} and {id} have different states at index {applied}", first.id));
        }
    }
    Ok(())
}

fn read_server(id: NodeId, dir: &Path, applied: LogIndex) -> Result<ServerData, Box<dyn std::error::Error>> {
    let (log, recovered) = Log::open(RealDisk, dir, &LogOptions::default())?;
    if recovered.hard_state.damaged || matches!(recovered.repair, Repair::Damaged(_)) {
        return Err(format!("its log is damaged: {:?}", recovered.repair).into());
    }
    if recovered.last.index < applied {
        return Err(
            format!("index {applied} was applied, but the log ends at {}", recovered.last.index).into()
        );
    }
    let mut reader = log.reader();
    let base = recovered.base.as_ref();
    let base_index = base.map_or(LogIndex(0), |base| base.position.index);
    let mut entries: BTreeMap<LogIndex, Entry> = BTreeMap::new();
    while let from = entries.last_key_value().map_or(base_index, |last| *last.0).next()
        && from <= applied
    {
        let read = reader.entries(from, applied, READ_BYTES)?;
        entries.extend(read.into_iter().map(|entry| (entry.index, entry)));
    }
    let state = base.map_or(0, |base| base.state.0);
    let engine = DiskEngine::open(&dir.join(format!("state-{state}")), DiskOptions::default())?;
    let mut machine = StateMachine::open(engine, GroupId::DEFAULT)?;
    let engine_applied = machine.applied().index;
    if engine_applied > applied || !recovered.is_state_complete(engine_applied) {
        return Err(
            format!("index {applied} was applied, but the engine restarts at {engine_applied}").into()
        );
    }
    let unapplied: Vec<Entry> =
        entries.range(engine_applied.next()..).map(|(_, entry)| entry.clone()).collect();
    for batch in unapplied.chunks(1_000) {
        machine.apply(batch)?;
    }
    let content = machine.reader().content_digest()?.advance(u64::MAX)?;
    let content = content.ok_or("a digest of all rows has no end")?;
    Ok(ServerData { id, running_digest: machine.running_digest(), content_digest: content, entries })
}
