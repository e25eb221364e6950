//! State machines with arbitrary rows, as other versions or undetected bit errors could leave them.

use bytes::Bytes;
use raftmap_raft::{Entry, GroupId, Payload};
use raftmap_state::{Body, Command, Engine, MapName, MemoryEngine, RowChange, Scan, StateMachine};

/// The group of the state machine. Rows may name another one.
const GROUP: GroupId = GroupId(1);

/// Higher indexes would overflow soon, and no server gets this far.
const INDEX_MAX: u64 = 1 << 62;

/// Opens a state machine with the rows that `bytes` describe, reads all keys, and applies an entry after which every
/// key and session has expired. Each step must return a result or an error.
pub fn state_rows(bytes: &[u8]) {
    let engine = MemoryEngine::new();
    engine.commit(rows(bytes)).expect("writes to memory succeed");
    let Ok(mut machine) = StateMachine::open(engine, GROUP) else { return };
    read_all(&machine);
    let applied = machine.applied();
    if applied.index.0 < INDEX_MAX {
        let time = Command { stamped_time_ms: Some(u64::MAX), trace: None, body: Body::Time };
        let entry = Entry {
            term: applied.term,
            index: applied.index.next(),
            payload: Payload::Command(time.encode()),
        };
        // An error is acceptable here: a server exits if it cannot read a row.
        let _refused = machine.apply(&[entry]);
    }
}

/// Parses the input as a sequence of rows: key length (1 byte), value length (1 byte), key and value. The last one may
/// be incomplete.
fn rows(mut bytes: &[u8]) -> Vec<RowChange> {
    let mut rows = Vec::new();
    while let [key_len, value_len, rest @ ..] = bytes {
        let (key, rest) = rest.split_at(usize::from(*key_len).min(rest.len()));
        let (value, rest) = rest.split_at(usize::from(*value_len).min(rest.len()));
        rows.push((Bytes::copy_from_slice(key), Some(Bytes::copy_from_slice(value))));
        bytes = rest;
    }
    rows
}

fn read_all(machine: &StateMachine<MemoryEngine>) {
    let all = Scan { start: Bytes::new(), end: Bytes::new(), limit: 0, reverse: false, keys_only: false };
    if let Ok(mut cursor) = machine.reader().scan_map(&MapName::default(), &all) {
        let _unreadable = cursor.next_page(u64::MAX);
    }
}
