//! The format of backup files: it stays readable, and damaged files are rejected.

use raftmap_node::backup::{BackupError, BackupReader, BackupSummary};
use raftmap_raft::{GroupId, LogIndex};
use raftmap_state::{Discarded, MemoryEngine, MemoryIngest, StateMachine};

use crate::support::{file, header, parts, state};

fn read(bytes: &[u8]) -> Result<BackupSummary, BackupError> {
    let mut reader = BackupReader::new(Discarded);
    reader.feed(bytes)?;
    reader.finish().map(|(summary, _)| summary)
}

/// A file of format version 1, which must remain readable. If the format changes, a file of the next version is added.
const VERSION_1: &[u8] = include_bytes!("version-1.backup");

#[test]
fn the_format_of_version_1_has_not_changed() {
    let written = file();
    if written != VERSION_1 {
        let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("version-1.backup");
        std::fs::write(&path, written).unwrap();
        panic!("the format differs from version 1; the new file is {}", path.display());
    }
    let mut reader = BackupReader::new(MemoryIngest::default());
    reader.feed(VERSION_1).unwrap();
    let (summary, install) = reader.finish().unwrap();
    let original = state();
    assert_eq!(summary.header, header(&original));
    assert_eq!((summary.header.position, summary.keys), (original.applied(), 3));
    assert_eq!(summary.bytes, VERSION_1.len() as u64);
    let machine: StateMachine<MemoryEngine> = install.finish().unwrap();
    assert_eq!(machine.running_digest(), original.running_digest());
    let digest =
        |machine: &StateMachine<_>| machine.reader().content_digest().unwrap().advance(u64::MAX).unwrap();
    assert_eq!(digest(&machine), digest(&original));
}

#[test]
fn every_changed_byte_is_found_with_its_position() {
    let intact = file();
    read(&intact).unwrap();
    let state_begins = parts(&state())[0].len();
    let end_begins = intact.len() - 32;
    for at in 0..intact.len() {
        for change in [1, 0x80, 0xFF] {
            let mut bytes = intact.clone();
            bytes[at] ^= change;
            let error = read(&bytes).expect_err("a changed byte was accepted");
            assert!(error.is_invalid_file(), "{error}");
            let position = at as u64;
            match error {
                BackupError::NotABackup => assert!(at < 8),
                BackupError::UnknownVersion(_) => assert_eq!(at, 16),
                BackupError::Header => assert!((8..state_begins).contains(&at), "{at}"),
                // A larger length may include the following part.
                BackupError::Chunk { at: begins, .. } => assert!(begins <= position, "{position}: {error}"),
                BackupError::Truncated { .. } => assert!(at < end_begins, "{at}"),
                BackupError::End { at: begins } => assert!(begins <= position && at >= end_begins),
                BackupError::Digest { .. } => assert!(at >= end_begins),
                error => panic!("{at}: {error}"),
            }
        }
    }
}

#[test]
fn truncated_and_extended_files_are_rejected() {
    let intact = file();
    for len in 0..intact.len() {
        let error = read(&intact[..len]).expect_err("a truncated file was accepted");
        assert!(matches!(error, BackupError::Truncated { at } if at == len as u64), "{len}: {error}");
    }
    let longer = [&intact[..], &[0]].concat();
    assert!(matches!(read(&longer), Err(BackupError::Trailing { at }) if at == intact.len() as u64));
}

/// Each part has a valid checksum, but they belong to different files.
#[test]
fn parts_of_different_files_are_rejected() {
    let (one, mut other) = (parts(&state()), state());
    let mut more = crate::support::log().pop().unwrap();
    more.index = LogIndex(9);
    other.apply(&[more]).unwrap();
    let other = parts(&other);
    assert_eq!(one.len(), other.len());
    for position in 0..one.len() {
        let mut mixed = one.clone();
        mixed[position] = other[position].clone();
        assert!(read(&mixed.concat()).is_err(), "part {position}");
    }
    let mut header = header(&state());
    header.made_at_ms += 1;
    let mut mixed = one;
    mixed[0] = header.encode();
    assert!(
        matches!(read(&mixed.concat()), Err(BackupError::Digest { .. })),
        "the header of a later backup of the same state must be rejected"
    );
}

#[test]
fn a_file_can_arrive_in_pieces_of_any_size() {
    let intact = file();
    let summary = read(&intact).unwrap();
    for size in [1, 7, 100, 4096] {
        let mut reader = BackupReader::new(Discarded);
        for piece in intact.chunks(size) {
            assert!(!reader.is_complete());
            reader.feed(piece).unwrap();
        }
        assert!(reader.is_complete());
        assert_eq!(reader.finish().unwrap().0, summary);
    }
}

#[test]
fn nothing_is_accepted_after_an_error() {
    let mut reader = BackupReader::new(Discarded);
    assert!(reader.feed(&[0; 200]).is_err());
    assert!(matches!(reader.feed(&file()), Err(BackupError::Refused)));
    assert!(matches!(reader.finish(), Err(BackupError::Refused)));
}

#[test]
fn an_empty_state_can_be_backed_up() {
    let machine = StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).unwrap();
    let summary = read(&parts(&machine).concat()).unwrap();
    assert_eq!((summary.keys, summary.header.position.index), (0, LogIndex(0)));
}
