//! The state machine after a crash, when the engine has lost some batches.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use fjall::{Database, KeyspaceCreateOptions, PersistMode};
use raftmap_raft::{LogIndex, NodeId, Payload};
use raftmap_state::{
    Damage, Digest, Engine, EngineError, Member, MemoryEngine, RowChange, SessionTag, Snapshot, StateError,
    StateMachine,
};
use raftmap_state_disk::{DiskEngine, DiskOptions, DiskSnapshot};

use crate::common::{
    SMALL_SESSIONS, Server, StopOnDrop, at, bytes, content_digest, delete, entry, entry_with_ttl, open, put,
    put_with_ttl, tag, tagged, timeless, txn, write,
};
use raftmap_state::{Body, Operation, SessionId};

/// A log with puts, deletes, transactions, expiring keys, a session and several terms.
pub(crate) fn eventful_log(entries: u64) -> Server<MemoryEngine> {
    let mut server = Server::in_memory();
    server.append_command(&timeless(Body::OpenSession(SMALL_SESSIONS)));
    for n in 2..=entries {
        let key = format!("k{}", n % 13);
        let command = match n % 7 {
            0 => at(n * 10, write(put_with_ttl(&key, "temporary", 55))),
            1 => timeless(write(delete(&key))),
            2 => {
                let tag = SessionTag { acknowledged_below: n.saturating_sub(20), ..tag(SessionId(1), n) };
                at(n * 10, tagged(put(&key, &n.to_string()), tag))
            }
            3 => timeless(write(txn(
                vec![],
                vec![
                    Operation::Get(bytes(&key)),
                    Operation::Put(entry_with_ttl(&key, "t", 30)),
                    Operation::Put(entry("c", &key)),
                ],
                vec![],
            ))),
            4 => at(n * 10, Body::Time),
            _ => timeless(write(put(&key, &"v".repeat(usize::try_from(n % 50).unwrap())))),
        };
        server.append_command(&command);
        if n % 11 == 0 {
            server.append(Payload::Noop);
        }
    }
    server
}

/// The content digest and the running digest after each entry, on a server that does not crash.
fn digests_by_index(log: &Server<MemoryEngine>) -> Vec<(Digest, Digest)> {
    let mut reference = Server::in_memory();
    let mut digests = vec![(content_digest(&reference.machine), reference.machine.running_digest())];
    for entry in &log.log {
        reference.machine.apply(std::slice::from_ref(entry)).unwrap();
        digests.push((content_digest(&reference.machine), reference.machine.running_digest()));
    }
    digests
}

/// Checks that the engine has exactly the state at its applied index, and reaches the same final state with the rest of
/// the log.
fn assert_consistent_and_catch_up<E: Engine>(
    mut machine: StateMachine<E>,
    log: &Server<MemoryEngine>,
    digests: &[(Digest, Digest)],
) -> usize {
    let applied = usize::try_from(machine.applied().index.0).unwrap();
    let now = |machine: &StateMachine<E>| (content_digest(machine), machine.running_digest());
    assert_eq!(now(&machine), digests[applied], "the rows are not those of index {applied}");
    machine.apply(&log.log[applied..]).unwrap();
    assert_eq!(now(&machine), *digests.last().unwrap());
    applied
}

pub(crate) fn open_on_disk(directory: &Path) -> Result<StateMachine<DiskEngine>, StateError> {
    StateMachine::open(DiskEngine::open(directory, DiskOptions::default())?, raftmap_raft::GroupId::DEFAULT)
}

/// Scenario 27.
#[test]
fn committed_entries_are_applied_again_when_a_server_restarts() {
    let log = eventful_log(200);
    let digests = digests_by_index(&log);
    let directory = tempfile::tempdir().unwrap();
    let mut machine = open_on_disk(directory.path()).unwrap();
    machine.apply(&log.log[..50]).unwrap();
    machine.persist().unwrap();
    machine.apply(&log.log[50..120]).unwrap();
    drop(machine);
    let applied = assert_consistent_and_catch_up(open_on_disk(directory.path()).unwrap(), &log, &digests);
    assert_eq!(applied, 50, "exactly the persisted entries survive");
}

/// An engine on disk that makes each commit durable at once, and fails after some commits.
#[derive(Clone)]
struct FailingEngine {
    engine: DiskEngine,
    commits_left: Arc<AtomicU32>,
}

impl Engine for FailingEngine {
    type Snapshot = DiskSnapshot;

    fn snapshot(&self) -> DiskSnapshot {
        self.engine.snapshot()
    }

    fn commit(&self, batch: Vec<RowChange>) -> Result<(), EngineError> {
        let left =
            self.commits_left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        if left.is_err() {
            return Err(EngineError { doing: "commit", source: "the server died".into() });
        }
        self.engine.commit(batch)?;
        self.engine.persist()
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.engine.persist()
    }
}

/// Scenario 47 on the real engine: after each durable commit, the applied index matches the rows.
#[test]
fn the_applied_index_matches_the_rows_after_each_commit() {
    let log = eventful_log(30);
    let digests = digests_by_index(&log);
    for commits in 0..6 {
        let directory = tempfile::tempdir().unwrap();
        let engine = DiskEngine::open(directory.path(), DiskOptions::default()).unwrap();
        let mut machine = open(FailingEngine { engine, commits_left: Arc::new(AtomicU32::new(commits)) });
        let died = log.log.chunks(3).any(|batch| machine.apply(batch).is_err());
        assert!(died);
        drop(machine);
        let applied = assert_consistent_and_catch_up(open_on_disk(directory.path()).unwrap(), &log, &digests);
        assert_eq!(applied, 3 * usize::try_from(commits).unwrap(), "one commit for each batch");
    }
}

/// Scenario 47 again, with an engine that can flush between any two commits.
#[test]
fn the_recovered_applied_index_matches_the_rows() {
    let log = eventful_log(1500);
    let digests = digests_by_index(&log);
    let directory = tempfile::tempdir().unwrap();
    let mut recovered = BTreeSet::from([0]);
    while recovered.last().is_some_and(|applied| *applied < 1200) {
        let engine = DiskEngine::open(directory.path(), DiskOptions::default()).unwrap();
        let mut machine = open(engine.clone());
        let from = usize::try_from(machine.applied().index.0).unwrap();
        assert_eq!((content_digest(&machine), machine.running_digest()), digests[from]);
        recovered.insert(from);
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    engine.persist().unwrap();
                }
            });
            let _done = StopOnDrop(&done);
            for (at, batch) in log.log[from..].chunks(3).take(100).enumerate() {
                machine.apply(batch).unwrap();
                if at == 50 {
                    engine.persist().unwrap();
                }
            }
        });
    }
    assert!(recovered.len() > 3, "{recovered:?}");
    assert_consistent_and_catch_up(open_on_disk(directory.path()).unwrap(), &log, &digests);
}

pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for item in fs::read_dir(from).unwrap() {
        let item = item.unwrap();
        let target = to.join(item.file_name());
        if item.file_type().unwrap().is_dir() {
            copy(&item.path(), &target);
        } else {
            fs::copy(item.path(), target).unwrap();
        }
    }
}

/// Creates a database as an earlier version did, with fjall. Some batches are only in its journal. They are also in the
/// log, and fjall's journal is not reliable: its checksums do not cover sequence numbers.
fn earlier_database(log: &Server<MemoryEngine>, applied: usize, directory: &Path) {
    let now = directory.with_extension("now");
    let mut machine = open(DiskEngine::open(&now, DiskOptions::default()).unwrap());
    machine.apply(&log.log[..applied]).unwrap();
    machine.persist().unwrap();
    drop(machine);
    let rows = DiskEngine::open(&now, DiskOptions::default()).unwrap().snapshot();
    let database = Database::builder(directory).open().unwrap();
    let keyspace = database.keyspace("state", KeyspaceCreateOptions::default).unwrap();
    let mut tables = keyspace.start_ingestion().unwrap();
    for row in rows.range(&[], &[0xFF]) {
        let (key, value) = row.unwrap();
        tables.write(&key[..], &value[..]).unwrap();
    }
    tables.finish().unwrap();
    for n in 0..150_u32 {
        keyspace.insert([&[2], &b"k1"[..]].concat(), format!("{n}").repeat(20)).unwrap();
    }
    database.persist(PersistMode::SyncAll).unwrap();
}

#[test]
fn the_tables_of_an_earlier_version_are_converted_without_its_journal() {
    let log = eventful_log(300);
    let digests = digests_by_index(&log);
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("state");
    earlier_database(&log, 100, &directory);
    let names = |folder: &Path| -> BTreeSet<_> {
        fs::read_dir(folder).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap()).collect()
    };
    assert!(names(&directory).contains("0.jnl"), "{:?}", names(&directory));
    drop(open_on_disk(&directory).unwrap());
    assert_eq!(
        names(&directory),
        ["etcd-values", "history", "lock", "map-values", "tree"].map(str::to_owned).into()
    );
    assert_eq!(assert_consistent_and_catch_up(open_on_disk(&directory).unwrap(), &log, &digests), 100);
}

#[test]
fn a_memory_engine_keeps_persisted_batches_and_loses_a_random_number_of_later_ones() {
    let log = eventful_log(120);
    let digests = digests_by_index(&log);
    let engine = MemoryEngine::new();
    let mut machine = open(engine.clone());
    let mut recovered = BTreeSet::new();
    for (at, entry) in log.log.iter().enumerate() {
        machine.apply(std::slice::from_ref(entry)).unwrap();
        if at == 60 {
            assert_eq!(machine.persist().unwrap().index, LogIndex(61));
        }
    }
    for seed in 0..50 {
        let crashed = open(engine.crash(seed, Damage::None));
        let again = open(engine.crash(seed, Damage::None));
        assert_eq!(crashed.applied(), again.applied(), "a seed always causes the same crash");
        recovered.insert(assert_consistent_and_catch_up(crashed, &log, &digests));
    }
    assert!(recovered.first() >= Some(&61), "{recovered:?}");
    assert!(recovered.len() > 15, "{recovered:?}");
}

fn record_three_members_among_writes(engine: impl Engine) {
    let mut server = Server::on(engine);
    for id in 1..=3 {
        let member = Member { node_id: NodeId(id), incarnation: u128::from(id), founding_hash: 7 };
        server.append_command(&timeless(write(put("a", "before"))));
        server.append_command(&timeless(Body::RecordMember(member)));
        server.append_command(&timeless(write(put("a", "after"))));
        server.catch_up(2);
    }
}

/// Otherwise, a wiped server could return with a known ID and vote while a restarted server still applies its log.
#[test]
fn members_are_known_after_any_crash_before_the_log_is_applied_again() {
    let ids = |machine: &StateMachine<_>| -> Vec<u64> {
        machine.reader().members().unwrap().iter().map(|member| member.node_id.0).collect()
    };
    let engine = MemoryEngine::new();
    record_three_members_among_writes(engine.clone());
    for seed in 0..20 {
        assert_eq!(ids(&open(engine.crash(seed, Damage::None))), [1, 2, 3]);
    }
    let directory = tempfile::tempdir().unwrap();
    record_three_members_among_writes(DiskEngine::open(directory.path(), DiskOptions::default()).unwrap());
    let members = open_on_disk(directory.path()).unwrap().reader().members().unwrap();
    assert_eq!(members.len(), 3);
}

#[test]
fn a_damaged_engine_is_empty_unreadable_or_found_by_its_content_digest() {
    let log = eventful_log(120);
    let engine = MemoryEngine::new();
    let mut machine = open(engine.clone());
    machine.apply(&log.log).unwrap();
    machine.persist().unwrap();
    assert_eq!(open(engine.crash(1, Damage::Emptied)).applied().index, LogIndex(0));
    let unreadable = StateMachine::open(engine.crash(1, Damage::Unreadable), raftmap_raft::GroupId::DEFAULT);
    assert!(matches!(unreadable, Err(StateError::Engine(_))));
    let mut found = 0;
    for seed in 0..40 {
        let damaged = engine.crash(seed, Damage::BitFlip);
        // A flipped bit in a row that is read at the start may stop the server there; others are not noticed.
        let Ok(damaged) = StateMachine::open(damaged, raftmap_raft::GroupId::DEFAULT) else { continue };
        assert_ne!(content_digest(&damaged), content_digest(&machine), "seed {seed}");
        found += 1;
    }
    assert!(found > 20, "{found}");
}
