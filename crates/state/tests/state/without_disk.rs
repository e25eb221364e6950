//! Entries that are applied without disk access read nothing from the disk.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use proptest::prelude::*;
use raftmap_state::{
    Body, Engine, EngineError, MemoryEngine, MemorySnapshot, Operation, Put, Row, RowChange, Snapshot,
    WriteRequest,
};

use crate::common::{
    SMALL_SESSIONS, Server, at, bytes, delete, entry, entry_with_ttl, put, put_with_ttl, tag, tagged, txn,
    write,
};
use crate::differential::{LogBuilder, cases, history};

/// An engine that treats the rows changed since the last `evict_all` as in memory. Other reads count as disk reads.
#[derive(Clone, Default)]
struct CachingEngine {
    engine: MemoryEngine,
    in_memory: Arc<Mutex<HashSet<Bytes>>>,
    /// Whether reads from the disk are detected at present.
    is_watched: Arc<AtomicBool>,
    was_read: Arc<AtomicBool>,
}

struct CachingSnapshot {
    of: CachingEngine,
    snapshot: MemorySnapshot,
}

impl CachingEngine {
    fn evict_all(&self) {
        self.in_memory.lock().unwrap().clear();
    }

    fn read(&self) {
        if self.is_watched.load(Ordering::Relaxed) {
            self.was_read.store(true, Ordering::Relaxed);
        }
    }
}

impl Engine for CachingEngine {
    type Snapshot = CachingSnapshot;

    fn snapshot(&self) -> CachingSnapshot {
        CachingSnapshot { of: self.clone(), snapshot: self.engine.snapshot() }
    }

    fn commit(&self, batch: Vec<RowChange>) -> Result<(), EngineError> {
        self.in_memory.lock().unwrap().extend(batch.iter().map(|(key, _)| Bytes::copy_from_slice(key)));
        self.engine.commit(batch)
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.engine.persist()
    }
}

impl CachingSnapshot {
    fn is_in_memory(&self, key: &[u8]) -> bool {
        self.of.in_memory.lock().unwrap().contains(key)
    }
}

impl Snapshot for CachingSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if !self.is_in_memory(key) {
            self.of.read();
        }
        self.snapshot.get(key)
    }

    fn bytes_in_memory(&self, key: &[u8]) -> Option<usize> {
        self.is_in_memory(key).then(|| self.snapshot.bytes_in_memory(key)).flatten()
    }

    fn range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Row, EngineError>> + Send + 'static {
        self.of.read();
        self.snapshot.range(start, end)
    }
}

/// Applies the log in batches. Returns how many entries needed no disk access.
fn apply(server: &mut Server<CachingEngine>, cache: &CachingEngine, batch_max: usize) -> usize {
    let from = usize::try_from(server.machine.applied().index.0).unwrap();
    let mut without_disk = 0;
    for batch in server.log[from..].chunks(batch_max) {
        cache.is_watched.store(true, Ordering::Relaxed);
        let applied = server.machine.apply_without_disk(batch);
        cache.is_watched.store(false, Ordering::Relaxed);
        assert!(!cache.was_read.load(Ordering::Relaxed), "it reads from the disk: {batch:?}");
        match applied {
            Some(outcomes) => without_disk += outcomes.unwrap().len(),
            None => drop(server.machine.apply(batch).unwrap()),
        }
    }
    without_disk
}

proptest! {
    #![proptest_config(cases(64))]

    #[test]
    fn entries_applied_without_the_disk_read_nothing_from_it(history in history(8)) {
        let cache = CachingEngine::default();
        let (mut builder, mut server) = (LogBuilder::default(), Server::on(cache.clone()));
        for phase in &history {
            for step in &phase.steps {
                let payload = builder.payload(step);
                server.append(payload);
            }
            apply(&mut server, &cache, phase.batch_max);
            if phase.persists {
                cache.evict_all();
            }
        }
    }
}

/// Appends commands with this timestamp and applies them together. Returns whether that needed no disk access.
fn needs_no_disk<const N: usize>(
    server: &mut Server<CachingEngine>,
    cache: &CachingEngine,
    time_ms: u64,
    bodies: [Body; N],
) -> bool {
    bodies.into_iter().for_each(|body| server.append_command(&at(time_ms, body)));
    apply(server, cache, N) == N
}

#[test]
fn rows_in_memory_need_no_disk() {
    let cache = CachingEngine::default();
    let mut server = Server::on(cache.clone());
    let mut alone = |body| needs_no_disk(&mut server, &cache, 1000, [body]);
    assert!(alone(write(put("a", "1"))), "no key expires: a put reads nothing");
    assert!(alone(write(delete("a"))));
    assert!(!alone(write(delete("b"))));
    let many = Put { entries: vec![entry("x", "1"), entry("y", "1")], return_previous: false };
    assert!(alone(write(WriteRequest::Put(many.clone()))), "a put of many keys reads nothing either");
    let returning = Put { return_previous: true, ..many };
    assert!(alone(write(WriteRequest::Put(returning.clone()))));
    cache.evict_all();
    assert!(!alone(write(WriteRequest::Put(returning))));
    let both = [put_with_ttl("a", "1", 5000), put("c", "1")].map(write);
    assert!(
        !needs_no_disk(&mut server, &cache, 1000, both),
        "once any key has a deadline, the second put must read its old row"
    );
    assert!(needs_no_disk(&mut server, &cache, 1000, [write(put("c", "2"))]));
    cache.evict_all();
    assert!(!needs_no_disk(&mut server, &cache, 1000, [write(put("c", "3"))]));
    assert!(!needs_no_disk(&mut server, &cache, 6000, [write(put("c", "4"))]), "a deadline has passed");
    assert!(needs_no_disk(&mut server, &cache, 6000, [write(put("c", "5"))]));
}

#[test]
fn a_put_reads_the_previous_row_if_it_may_have_a_deadline() {
    let put_all = |entries| write(WriteRequest::Put(Put { entries, return_previous: false }));
    let with_ttl = || entry_with_ttl("b", "1", 5000);
    for (entries, reads) in [
        (vec![entry("a", "1"), entry("b", "1")], false),
        (vec![with_ttl()], true),
        (vec![entry("a", "1"), with_ttl()], true),
        (vec![with_ttl(), entry("a", "1")], true),
    ] {
        let cache = CachingEngine::default();
        let mut server = Server::on(cache.clone());
        let both = [put_all(entries), write(put("c", "1"))];
        assert_eq!(!needs_no_disk(&mut server, &cache, 1000, both), reads);
    }
}

/// Entries that need no disk are applied on the replica's thread, where a large batch would delay other requests.
#[test]
fn large_batches_are_left_to_the_state_thread() {
    let cache = CachingEngine::default();
    let mut server = Server::on(cache.clone());
    let large = put("a", &"1".repeat(100_000));
    let read = || write(txn(Vec::new(), vec![Operation::Get(bytes("a"))], Vec::new()));
    assert!(needs_no_disk(&mut server, &cache, 1, [write(large.clone())]));
    assert!(needs_no_disk(&mut server, &cache, 1, [read(), read()]));
    assert!(!needs_no_disk(&mut server, &cache, 1, [read(), read(), read()]));
    let small = || write(txn(Vec::new(), vec![Operation::Put(entry("a", "1"))], Vec::new()));
    assert!(needs_no_disk(&mut server, &cache, 1, [small()]));
    assert!(
        !needs_no_disk(&mut server, &cache, 1, [write(large), read(), read(), read()]),
        "the reads see the large value that the batch sets"
    );
    let many = vec![Operation::Get(bytes("b")); 5000];
    assert!(needs_no_disk(&mut server, &cache, 1, [write(put("b", "1")), small()]));
    assert!(!needs_no_disk(&mut server, &cache, 1, [write(txn(Vec::new(), many, Vec::new()))]));
}

#[test]
fn a_repeated_large_response_is_read_from_the_disk() {
    let cache = CachingEngine::default();
    let mut server = Server::on(cache.clone());
    let session = server.open_session(SMALL_SESSIONS);
    let large = put("a", &"1".repeat(200));
    let get = || tagged(txn(Vec::new(), vec![Operation::Get(bytes("a"))], Vec::new()), tag(session, 1));
    assert!(needs_no_disk(&mut server, &cache, 1, [write(large.clone())]));
    assert!(needs_no_disk(&mut server, &cache, 1, [get()]));
    assert!(!needs_no_disk(&mut server, &cache, 1, [get()]), "the kept response may be on disk");
    cache.evict_all();
    assert!(needs_no_disk(&mut server, &cache, 1, [write(large)]));
    assert!(!needs_no_disk(&mut server, &cache, 1, [get()]));
}

#[test]
fn single_keys_of_the_versioned_map_need_no_disk() {
    use raftmap_state::versioned::{Operation, Request};

    use crate::versioned::{all, delete, grant, keeping, put, txn};

    let cache = CachingEngine::default();
    let mut server = Server::on(cache.clone());
    let mut alone = |time_ms, history_seconds, request| {
        needs_no_disk(&mut server, &cache, time_ms, [write(keeping(history_seconds, request))])
    };
    assert!(!alone(0, 60, txn([put("a", "1")])));
    assert!(alone(0, 60, txn([put("a", "2"), delete("a"), put("a", "3")])));
    assert!(!alone(0, 60, txn([put("a", "4"), put("b", "1")])), "`b` may be on disk");
    assert!(!alone(0, 30, txn([put("a", "5")])), "a shorter history can be due at once");
    assert!(!alone(0, 30, grant(1, 5)));
    cache.evict_all();
    assert!(alone(1_000, 30, Request::Renew(1)));
    assert!(!alone(1_000, 30, txn([put("a", "6")])));
    assert!(alone(5_999, 30, txn([put("a", "7")])));
    assert!(!alone(6_000, 30, txn([put("a", "8")])), "the lease expires");
    assert!(alone(30_999, 30, txn([put("a", "9")])));
    assert!(!alone(31_000, 30, txn([put("a", "10")])), "revisions are compacted");
    assert!(!alone(31_000, 30, txn([Operation::Delete(all())])));
}
