//! States that servers send, and access to the received ones.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use raftmap_node::peers::{HeldSnapshot, SnapshotSource};
use raftmap_raft::{Entry, GroupId, LogIndex, LogPosition, Payload, Term};
use raftmap_state::{
    Body, Command, Digest, MapName, Put, PutEntry, Reader, StateError, StateMachine, Write, WriteRequest,
};
use raftmap_state_disk::{DiskEngine, DiskOptions};

/// A state machine on a disk.
pub(crate) struct State {
    machine: StateMachine<DiskEngine>,
    _folder: tempfile::TempDir,
}

/// The values that a state machine and its installed snapshot must have in common.
pub(crate) type Fingerprint = (LogPosition, Digest, Digest);

const ROWS_PER_ENTRY: usize = 100;

impl State {
    /// Creates a state with this many keys, a hundred in each entry, with values of a thousand bytes.
    pub(crate) fn of(rows: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let engine = DiskEngine::open(&folder.path().join("state"), DiskOptions::default()).unwrap();
        let machine = StateMachine::open(engine, GroupId::DEFAULT).unwrap();
        let mut state = Self { machine, _folder: folder };
        state.put(0..rows);
        state
    }

    pub(crate) fn put(&mut self, rows: std::ops::Range<usize>) {
        self.put_with_size(rows, 1000);
    }

    pub(crate) fn put_with_size(&mut self, rows: std::ops::Range<usize>, value_bytes: usize) {
        let rows: Vec<_> = rows.collect();
        for rows in rows.chunks(ROWS_PER_ENTRY) {
            let entry = |row: &usize| PutEntry {
                key: Bytes::from(format!("key {row:08}")),
                value: Bytes::from(vec![row.to_le_bytes()[0]; value_bytes]),
                ttl_ms: None,
            };
            let put = Put { entries: rows.iter().map(entry).collect(), return_previous: false };
            let write = Write {
                map: MapName::default(),
                request: WriteRequest::Put(put),
                session: None,
                answer_bytes_max: 1 << 20,
            };
            let command = Command { stamped_time_ms: Some(1), trace: None, body: Body::Write(write) };
            let index = LogIndex(self.index() + 1);
            let payload = Payload::Command(command.encode());
            self.machine.apply(&[Entry { term: Term(1), index, payload }]).unwrap();
        }
    }

    /// The last entry applied.
    pub(crate) fn index(&self) -> u64 {
        self.machine.applied().index.0
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        fingerprint(&self.machine)
    }

    pub(crate) fn source(&self) -> Source {
        let source = Source::default();
        source.set(self);
        source
    }

    /// The size of its snapshot.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        let snapshot = self.machine.reader().snapshot().unwrap();
        let chunks = snapshot.chunks(64 << 10).map(|chunk| chunk.unwrap().len());
        (snapshot.header_bytes().len() + chunks.sum::<usize>()) as u64
    }
}

fn fingerprint(machine: &StateMachine<DiskEngine>) -> Fingerprint {
    let content = machine.reader().content_digest().unwrap().advance(u64::MAX).unwrap();
    (machine.applied(), machine.running_digest(), content.unwrap())
}

/// Reads the state that was installed in this directory.
pub(crate) fn fingerprint_in(directory: &Path) -> Fingerprint {
    let engine = DiskEngine::open(directory, DiskOptions::default()).unwrap();
    fingerprint(&StateMachine::open(engine, GroupId::DEFAULT).unwrap())
}

/// The source of a server's snapshots. It has no state at first. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Source(Arc<Inner>);

#[derive(Default)]
struct Inner {
    reader: Mutex<Option<Reader<DiskEngine>>>,
    taken: AtomicUsize,
}

impl Source {
    pub(crate) fn set(&self, state: &State) {
        *self.0.reader.lock().unwrap() = Some(state.machine.reader());
    }

    /// The number of snapshots taken.
    pub(crate) fn taken(&self) -> usize {
        self.0.taken.load(Ordering::SeqCst)
    }

    /// The number of snapshots that are not dropped yet, plus the other clones of this source.
    pub(crate) fn held(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

impl SnapshotSource for Source {
    fn snapshot(&self) -> Result<Option<HeldSnapshot>, StateError> {
        let Some(reader) = &*self.0.reader.lock().unwrap() else { return Ok(None) };
        self.0.taken.fetch_add(1, Ordering::SeqCst);
        Ok(Some(HeldSnapshot {
            reader: reader.snapshot()?,
            hold: self.0.clone(),
            bytes: 0,
            fit: Arc::new(AtomicBool::new(true)),
        }))
    }

    fn failed(&self, error: StateError) {
        panic!("the store failed: {error}");
    }

    fn log_written_for(&self) -> Duration {
        Duration::ZERO
    }
}
