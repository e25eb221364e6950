//! Measures the entry that commits a large write: all other writes wait for it.

use std::num::NonZeroU64;

use bytes::Bytes;
use divan::Bencher;
use raftmap_raft::{Entry, GroupId, Payload, Term};
use raftmap_state::{
    Body, Command, Condition, Expected, LEVEL, MapName, Operation, PackedTxn, PutEntry, StageId, Staging,
    StateMachine,
};
use raftmap_state_disk::{DiskEngine, DiskOptions};
use tempfile::TempDir;

/// That of the server. New memory is a large part of the cost.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const KEYS: [u32; 2] = [100_000, 1_000_000];

fn main() {
    divan::main();
}

struct Server {
    machine: StateMachine<DiskEngine>,
    _folder: TempDir,
}

impl Server {
    fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let engine = DiskEngine::open(folder.path(), DiskOptions::default()).expect("an engine");
        let mut machine = StateMachine::open(engine, GroupId::DEFAULT).expect("an empty engine");
        machine.keep_changes(64 << 20);
        let mut server = Self { machine, _folder: folder };
        server.apply(Body::RaiseLevel(LEVEL));
        server
    }

    fn apply(&mut self, body: Body) {
        let command = Command { stamped_time_ms: Some(1_700_000_000_000), trace: None, body };
        let index = self.machine.applied().index.next();
        let entry = Entry { term: Term(1), index, payload: Payload::Command(command.encode()) };
        let outcomes = self.machine.apply(&[entry]).expect("applied");
        assert!(outcomes[0].result.is_ok(), "{outcomes:?}");
    }

    /// Applies the parts of a transaction, and returns its commit.
    fn stage(&mut self, txn: PackedTxn) -> Body {
        let mut commit = txn.into_commit(MapName::default()).expect("valid keys");
        let stage = StageId(self.machine.applied().index.0.into());
        for part in (Staging { stage, part_bytes_max: 1 << 20, keep_ms: 30_000 }).split(&mut commit) {
            self.apply(Body::Part(part.into()));
        }
        Body::Commit(commit.into())
    }
}

/// The keys of jobs, in no order.
fn keys(count: u32) -> impl Iterator<Item = Bytes> {
    (0..count).map(|nth| format!("bull:mails:{}", nth.wrapping_mul(2_654_435_761)).into())
}

fn puts(count: u32, ttl_ms: u64) -> PackedTxn {
    let (mut txn, value) = (PackedTxn::default(), Bytes::from(vec![7; 40]));
    for key in keys(count) {
        txn.then(&Operation::Put(PutEntry { key, value: value.clone(), ttl_ms: NonZeroU64::new(ttl_ms) }));
    }
    txn
}

fn commit(bencher: Bencher, prepare: impl Fn(&mut Server) -> PackedTxn) {
    let staged = || {
        let mut server = Server::start();
        let txn = prepare(&mut server);
        (server.stage(txn), server)
    };
    bencher.with_inputs(staged).bench_local_refs(|(commit, server)| server.apply(commit.clone()));
}

#[divan::bench(args = KEYS, sample_count = 5, sample_size = 1)]
fn put(bencher: Bencher, count: u32) {
    commit(bencher, |_| puts(count, 0));
}

#[divan::bench(args = KEYS, sample_count = 5, sample_size = 1)]
fn put_with_ttl(bencher: Bencher, count: u32) {
    commit(bencher, |_| puts(count, 3_600_000));
}

/// Each key was read, as by a script.
#[divan::bench(args = KEYS, sample_count = 5, sample_size = 1)]
fn delete(bencher: Bencher, count: u32) {
    commit(bencher, |server| {
        let commit = server.stage(puts(count, 0));
        server.apply(commit);
        let mut txn = PackedTxn::default();
        for key in keys(count) {
            txn.when(&Condition { key: key.clone(), expected: Expected::Exists(true) });
            txn.then(&Operation::Delete(key));
        }
        txn
    });
}
