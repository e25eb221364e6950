//! Corrections of the times that clients see: the remaining life of keys does not change.

use std::num::NonZeroU64;

use raftmap_raft::LogIndex;
use raftmap_state::{
    Body, Expected, ExpireAtEntry, LEVEL_OF_TIME_OFFSETS, MemoryEngine, MemoryIngest, OfNewCluster,
    Operation, TimeOffset, Watch, Watcher,
};

use crate::common::{Server, at, bytes, condition, open, put_with_ttl, txn, write};
use crate::snapshots::{chunks_of, install};

const LATER: TimeOffset = TimeOffset(1_000_000);

/// A server with a key `a` that expires at 1500, in log time.
fn server(engine: MemoryEngine) -> Server<MemoryEngine> {
    let mut server = Server::at_level(engine, LEVEL_OF_TIME_OFFSETS);
    server.run(&at(1000, write(put_with_ttl("a", "1", 500)))).unwrap();
    server
}

fn expires_at_ms(server: &Server<MemoryEngine>) -> Option<u64> {
    server.get("a").and_then(|record| record.expires_at_ms).map(NonZeroU64::get)
}

#[test]
fn an_offset_changes_visible_times_but_not_when_keys_expire() {
    let mut server = server(MemoryEngine::new());
    for (offset, seen) in
        [(LATER, 1_001_500), (TimeOffset(-300), 1200), (TimeOffset(0), 1500), (LATER, 1_001_500)]
    {
        server.run(&at(1010, Body::SetTimeOffset(offset))).unwrap();
        assert_eq!(expires_at_ms(&server), Some(seen));
    }
    server.run(&at(1499, Body::Time)).unwrap();
    assert!(server.get("a").is_some());
    server.run(&at(1500, Body::Time)).unwrap();
    assert!(server.get("a").is_none());
}

#[test]
fn times_in_requests_are_cluster_times() {
    let mut server = server(MemoryEngine::new());
    server.run(&at(1010, Body::SetTimeOffset(LATER))).unwrap();
    let seen = condition("a", Expected::ExpiresAt(NonZeroU64::new(1_001_500)));
    let time_ms = NonZeroU64::new(1_001_800).unwrap();
    let move_it = Operation::ExpireAt(ExpireAtEntry { key: bytes("a"), time_ms });
    let moved = server.run(&at(1020, write(txn(vec![seen], vec![move_it], vec![])))).unwrap().into_txn();
    assert!(moved.succeeded);
    assert_eq!(moved.results[0].record().unwrap().expires_at_ms, Some(time_ms));
    server.run(&at(1799, Body::Time)).unwrap();
    assert_eq!(expires_at_ms(&server), Some(1_001_800));
    server.run(&at(1800, Body::Time)).unwrap();
    assert!(server.get("a").is_none());
}

#[test]
fn watchers_get_all_records_again_with_their_new_times() {
    let mut server = server(MemoryEngine::new());
    server.machine.keep_changes(1 << 20);
    let mut watcher = Watcher::new(Watch::default()).unwrap();
    let reader = server.machine.reader();
    let mut next = || watcher.next(&reader, 1 << 20).unwrap();
    assert_eq!(next().unwrap().expired_ms, 1000);
    server.run(&at(1010, Body::SetTimeOffset(LATER))).unwrap();
    assert!(next().unwrap().reset, "the records follow");
    let page = next().unwrap();
    assert_eq!(page.changes[0].record.expires_at_ms, NonZeroU64::new(1_001_500));
    assert_eq!((page.through, page.expired_ms), (Some(LogIndex(3)), 1_001_010));
    server.run(&at(1020, write(put_with_ttl("b", "1", 500)))).unwrap();
    let page = next().unwrap();
    assert!(!page.reset);
    assert_eq!(page.changes[0].record.expires_at_ms, NonZeroU64::new(1_001_520));
    assert_eq!(next(), None);
}

#[test]
fn a_restart_and_a_snapshot_keep_the_offset() {
    let engine = MemoryEngine::new();
    let mut server = server(engine.clone());
    server.run(&at(1010, Body::SetTimeOffset(LATER))).unwrap();
    let snapshot = server.machine.reader().snapshot().unwrap();
    assert_eq!(snapshot.header().applied.offset, LATER);
    let chunks = chunks_of(&snapshot, 400);
    let header = snapshot.header_bytes();
    let same = install(header, &chunks, MemoryIngest::default()).unwrap();
    let restored =
        install(header, &chunks, OfNewCluster::new(MemoryIngest::default(), LogIndex(1 << 40))).unwrap();
    for machine in [open(engine), same, restored] {
        assert_eq!(machine.time_offset(), LATER);
        server.machine = machine;
        assert_eq!(expires_at_ms(&server), Some(1_001_500));
    }
}
