//! Logs of the feature levels that no program writes any more. A server can still find one on its disk, and must reach
//! the same state as the servers that applied it then.
//!
//! The simulator wrote each of them with all servers at one level. For each entry, a file has its term (8 bytes), its
//! kind (1), the length of its payload (4), the payload, and the running digest after it (16). Numbers are little-endian.

use std::fs;
use std::path::Path;

use bytes::{Buf, Bytes};
use raftmap_raft::{Entry, GroupId, LogIndex, Payload, Term};
use raftmap_state::{Digest, Engine, MemoryEngine, StateMachine};
use raftmap_state_disk::{DiskEngine, DiskOptions};

fn entries(path: &Path) -> Vec<(Entry, Digest)> {
    let mut rest = Bytes::from(fs::read(path).unwrap());
    let mut entries = Vec::new();
    while rest.has_remaining() {
        let (term, kind, length) = (Term(rest.get_u64_le()), rest.get_u8(), rest.get_u32_le());
        let payload = Payload::decode(kind, rest.split_to(length as usize)).unwrap();
        let index = LogIndex(entries.len() as u64 + 1);
        entries.push((Entry { term, index, payload }, Digest(rest.get_u128_le())));
    }
    entries
}

/// Returns the level at the end.
fn replay(path: &Path, engine: impl Engine, batch: usize) -> u8 {
    let mut machine = StateMachine::open(engine, GroupId::DEFAULT).unwrap();
    for part in entries(path).chunks(batch) {
        machine.apply(&Vec::from_iter(part.iter().map(|(entry, _)| entry.clone()))).unwrap();
        let (last, digest) = part.last().unwrap();
        assert_eq!(machine.running_digest(), *digest, "entry {} of {}", last.index, path.display());
    }
    machine.level()
}

#[test]
fn the_logs_of_old_levels_give_their_recorded_digests() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases/logs");
    let mut levels = Vec::new();
    for file in fs::read_dir(folder).unwrap() {
        let (path, directory) = (file.unwrap().path(), tempfile::tempdir().unwrap());
        levels.push(replay(&path, MemoryEngine::new(), 1));
        replay(&path, DiskEngine::open(directory.path(), DiskOptions::default()).unwrap(), 50);
    }
    levels.sort_unstable();
    levels.dedup();
    assert_eq!(levels, [1, 3, 5, 9, 10, 13, 17, 21]);
}
