//! Backups with arbitrary bytes, and with correct or wrong checksums.

use bytes::Bytes;
use raftmap_node::backup::{BackupError, BackupHeader, BackupParts, BackupReader, BackupSummary, Origin};
use raftmap_raft::NodeId;
use raftmap_state::{MemoryEngine, MemoryIngest, SnapshotHeader, StateMachine};
use xxhash_rust::xxh3::xxh3_128;

use crate::snapshot::{chunks, content};

/// If an input starts with this byte, the rest is the backup file itself. Otherwise the rest describes chunks, which get
/// a valid file header and trailer.
const RAW: u8 = 0;

/// Reads the backup that `bytes` describe, in pieces. If it is accepted, a backup of the restored state must be
/// readable, too.
pub fn backup(bytes: &[u8]) {
    let Some((kind, rest)) = bytes.split_first() else { return };
    let file = if *kind == RAW { rest.to_vec() } else { file_of(&chunks(rest)) };
    let read_all = read(&file, file.len().max(1));
    let in_pieces = read(&file, usize::from(*kind).max(1));
    let Ok((summary, machine)) = read_all else {
        assert!(in_pieces.is_err(), "a file is accepted in pieces but not as a whole");
        return;
    };
    assert_eq!(summary.bytes, file.len() as u64, "the whole file is read");
    let (summary_of_pieces, _) = in_pieces.expect("a file that is accepted whole is accepted in pieces");
    assert_eq!(summary_of_pieces, summary, "the summary does not depend on the piece size");
    let snapshot = machine.reader().snapshot().expect("the restored state is readable");
    assert!(
        header_of(snapshot.header()).position == summary.header.position,
        "the state differs from the header"
    );
    let again: Vec<Bytes> = BackupParts::new(&summary.header, &snapshot)
        .map(|part| part.expect("the state is readable"))
        .collect();
    let (again, copy) = read(&again.concat(), 1000).expect("what was written can be read");
    assert_eq!(
        (again.header, again.keys),
        (summary.header, summary.keys),
        "the header or key count changed in a round trip"
    );
    assert_eq!(content(&copy), content(&machine), "the state changed in a round trip");
}

fn read(file: &[u8], piece: usize) -> Result<(BackupSummary, StateMachine<MemoryEngine>), BackupError> {
    let mut reader = BackupReader::new(MemoryIngest::default());
    for piece in file.chunks(piece) {
        reader.feed(piece)?;
    }
    let (summary, install) = reader.finish()?;
    let header = summary.header.position.index;
    let machine = install.finish().map_err(|source| BackupError::Chunk { at: header.0, source })?;
    Ok((summary, machine))
}

fn header_of(snapshot: &SnapshotHeader) -> BackupHeader {
    BackupHeader {
        made_at_ms: 1,
        program: "1".to_owned(),
        ..BackupHeader::of(snapshot, Origin::Cluster, 7, NodeId(1))
    }
}

/// A file in the format of docs/format.md.
fn file_of(chunks: &[Bytes]) -> Vec<u8> {
    let described = chunks.first().and_then(|first| SnapshotHeader::decode(first).ok());
    let header = described.map(|snapshot| header_of(&snapshot).encode()).unwrap_or_default();
    let mut file = [&header[..], &chunks.concat()].concat();
    let before = file.len() as u64;
    file.extend(b"raftmapE");
    file.extend(before.to_le_bytes());
    file.extend(xxh3_128(&file).to_le_bytes());
    file
}
