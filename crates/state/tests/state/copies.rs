//! Snapshots for new clusters and for verification, and read-only copies of a database.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use raftmap_raft::{GroupId, LogIndex, Membership, NodeId, Payload};
use raftmap_state::{
    CHUNK_HEAD_BYTES, Discarded, MemoryIngest, OfNewCluster, Scan, SnapshotInstall, StateMachine, chunk_bytes,
};
use raftmap_state_disk::shadow;

use crate::common::{content_digest, scan_all};
use crate::crash::{eventful_log, open_on_disk};
use crate::snapshots::{an_eventful_server, chunks_of, install};

#[test]
fn a_new_cluster_keeps_everything_except_the_old_members() {
    let mut server = an_eventful_server();
    // Server 1 is removed, which is recorded.
    server.append(Payload::Membership(Box::new(Membership::of_voters([NodeId(2), NodeId(3)]))));
    server.catch_up(9);
    let old = &server.machine;
    assert!(!old.reader().members().unwrap().is_empty() && !old.reader().removed().unwrap().is_empty());
    let snapshot = old.reader().snapshot().unwrap();
    let chunks = chunks_of(&snapshot, 400);
    let ingest = |begins_at| OfNewCluster::new(MemoryIngest::default(), begins_at);
    let new = install(snapshot.header_bytes(), &chunks, ingest(old.applied().index)).unwrap();

    assert!(new.reader().members().unwrap().is_empty() && new.reader().removed().unwrap().is_empty());
    assert_eq!(new.membership(), None);
    assert_eq!(new.reader().applied().unwrap(), old.reader().applied().unwrap());
    let rows = |machine: &StateMachine<_>| {
        let snapshot = machine.reader().snapshot().unwrap();
        // Each chunk has one row: the header, the key's length, then the key, whose first byte is the table.
        let rows = chunks_of(&snapshot, 0).into_iter().map(|chunk| chunk.slice(CHUNK_HEAD_BYTES..));
        rows.filter(|row| !row.is_empty() && !matches!(row.get(1), Some(7..=9))).collect::<Vec<_>>()
    };
    let (kept, all) = (rows(&new), rows(old));
    // The last chunk is the trailer with the number of rows.
    assert_eq!(kept[..kept.len() - 1], all[..all.len() - 1]);

    // The new log may start later than the old one ended. Keys and revisions stay the same.
    let begins_at = LogIndex(1 << 40);
    let later = install(snapshot.header_bytes(), &chunks, ingest(begins_at)).unwrap();
    let (position, digest) = (later.applied(), later.running_digest());
    assert_eq!((position.index, position.term), (begins_at, old.applied().term));
    assert_eq!((digest, later.log_time_ms()), (old.running_digest(), old.log_time_ms()));
    assert_eq!(scan_all(&later, &Scan::default()), scan_all(old, &Scan::default()));
}

#[test]
fn verifying_a_snapshot_counts_its_keys() {
    let server = an_eventful_server();
    let snapshot = server.machine.reader().snapshot().unwrap();
    let mut check = SnapshotInstall::new(GroupId::DEFAULT, snapshot.header_bytes(), Discarded).unwrap();
    let mut keys = 0;
    for chunk in chunks_of(&snapshot, 0) {
        check.take(&chunk).unwrap();
        keys += u64::from(chunk[5] == 2 && chunk[41] == 2);
    }
    assert!(check.is_complete());
    assert!(keys > 3, "{keys}");
    assert_eq!(check.keys(), keys);
}

#[test]
fn a_chunk_header_gives_the_length_unless_it_exceeds_the_limit() {
    let server = an_eventful_server();
    for chunk in chunks_of(&server.machine.reader().snapshot().unwrap(), 400) {
        assert_eq!(chunk_bytes(chunk.first_chunk().unwrap()).unwrap(), chunk.len());
    }
    assert!(chunk_bytes(&[0xFF; CHUNK_HEAD_BYTES]).is_err());
}

fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => found.extend(files(&path)),
            false => drop(found.insert(path.clone(), fs::read(&path).unwrap())),
        }
    }
    found
}

/// Writes so much to the copy that it flushes, and merges tables that it shares with the original.
#[test]
fn a_shadow_copy_equals_its_original_and_never_changes_it() {
    let folder = tempfile::tempdir().unwrap();
    let (original, target) = (folder.path().join("original"), folder.path().join("shadow"));
    let log = eventful_log(60).log;
    let mut machine = open_on_disk(&original).unwrap();
    for batch in log.chunks(10) {
        machine.apply(batch).unwrap();
        machine.persist().unwrap();
    }
    let (applied, content) = (machine.applied(), content_digest(&machine));
    drop(machine);
    let before = files(&original);
    assert!(before.keys().any(|path| path.to_string_lossy().contains("/tables/")), "{:?}", before.keys());

    shadow(&original, &target).unwrap();

    let mut machine = open_on_disk(&target).unwrap();
    assert_eq!((machine.applied(), content_digest(&machine)), (applied, content));
    let mut more = eventful_log(400).log.split_off(log.len());
    more.retain(|entry| entry.index > applied.index);
    for batch in more.chunks(40) {
        machine.apply(batch).unwrap();
        machine.persist().unwrap();
    }
    assert!(machine.applied().index > applied.index);
    drop(machine);
    assert_eq!(files(&original), before);
    assert!(shadow(&original, &target).is_err(), "it already exists");
    let machine = open_on_disk(&original).unwrap();
    assert_eq!((machine.applied(), content_digest(&machine)), (applied, content));
}
