//! A lack of file descriptors passes. The limit is that of the process, so these tests have a binary of their own, and
//! run one at a time.
#![expect(clippy::unwrap_used, reason = "a test")]

#[path = "embedded/start.rs"]
mod start;
#[path = "embedded/wait.rs"]
mod wait;

use std::cell::RefCell;
use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fastrand::Rng;
use futures::FutureExt;
use raftmap_node::api::{Call, Code, Consistency, Failure, GetValueInput, ReadOptions};
use raftmap_node::node::CompactionConfig;
use raftmap_node::{Node, NodeConfig, ReadAndWrite};
use raftmap_state::{Engine, Get, Snapshot};
use raftmap_state_disk::{DiskEngine, DiskOptions};
use rustix::process::{Resource, Rlimit, setrlimit};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use crate::wait::{TEST_TIMEOUT, soon, until};

const FILES_MAX: u64 = 256;

fn limit_files(count: u64) {
    setrlimit(Resource::Nofile, Rlimit { current: Some(count), maximum: Some(FILES_MAX) }).unwrap();
}

/// Waits for the other tests, lowers the limit, and creates a folder.
fn begin() -> (MutexGuard<'static, ()>, TempDir) {
    static ALONE: Mutex<()> = Mutex::new(());
    let alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let _exists = tracing_subscriber::fmt().with_test_writer().try_init();
    limit_files(FILES_MAX);
    (alone, tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap())
}

/// Takes the free descriptors, except for `spare` ones.
fn take_all_but(spare: usize) -> Vec<File> {
    let mut taken: Vec<_> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    taken.truncate(taken.len().saturating_sub(spare));
    taken
}

/// Takes all descriptors, and each that becomes free, until it is dropped.
async fn take_all() {
    let mut taken = Vec::new();
    loop {
        taken.extend(take_all_but(0));
        sleep(Duration::from_millis(1)).await;
    }
}

/// Runs `work` without descriptors.
async fn lacking<T>(work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        () = take_all() => unreachable!(),
        result = work => result,
    }
}

/// Runs `work`, while the descriptors are taken and freed at random. With a few spare ones, operations fail halfway.
async fn in_rushes<T>(seed: u64, work: impl Future<Output = T>) -> T {
    let mut rng = Rng::with_seed(seed);
    let rushes = async {
        loop {
            let rush = sleep(Duration::from_millis(rng.u64(20..150)));
            match rng.usize(..5) {
                0 => lacking(rush).await,
                spare => {
                    let _taken = take_all_but(spare - 1);
                    rush.await;
                }
            }
            sleep(Duration::from_millis(rng.u64(1..120))).await;
        }
    };
    tokio::select! {
        biased;
        () = rushes => unreachable!(),
        result = work => result,
    }
}

/// A cluster that often starts segments, flushes, merges and scans.
async fn start(folder: &Path, count: usize, election_timeout: Duration) -> (Vec<Node>, Vec<NodeConfig>) {
    let configs = RefCell::new(Vec::new());
    let change = |config: &mut NodeConfig| {
        (config.log.segment_bytes, config.log.entry_bytes_max) = (256 << 10, 128 << 10);
        config.compaction = CompactionConfig { start_bytes: 256 << 10, tail_bytes: 0, max_bytes: 256 << 10 };
        (config.election_timeout, config.heartbeat) = (election_timeout, Duration::from_millis(30));
        config.scan_every = Some(Duration::from_millis(300));
        config.snapshot_bytes_per_second = 2 << 20;
        configs.borrow_mut().push(config.clone());
    };
    (start::start_nodes(folder, count, change).await, configs.into_inner())
}

/// Every other value is in a value file.
fn value(number: usize) -> Vec<u8> {
    let bytes = if number.is_multiple_of(2) { 40_000 } else { 100 };
    number.to_string().into_bytes().repeat(bytes)[..bytes].to_vec()
}

fn assert_running(node: &Node) {
    if let Some(error) = node.failed().now_or_never() {
        panic!("the node has failed: {error}");
    }
}

/// Writes the next keys until there are `count`. `written` counts those that are acknowledged.
async fn write(node: &Node, written: &AtomicUsize, count: usize) {
    for number in written.load(Ordering::Relaxed)..count {
        until("a write", async || {
            assert_running(node);
            node.client().put(number.to_string(), value(number)).await.ok()
        })
        .await;
        written.store(number + 1, Ordering::Relaxed);
    }
}

async fn read(node: &Node, number: usize) -> Result<(), Failure> {
    read_with(Consistency::Linearizable, node, number).await
}

async fn read_with(consistency: Consistency, node: &Node, number: usize) -> Result<(), Failure> {
    let options = ReadOptions { consistency, ..ReadOptions::default() };
    let get = Get { keys: vec![number.to_string().into()] };
    let call = Call { request_id: String::new(), deadline: Instant::now() + TEST_TIMEOUT, trace: None };
    let response = node.get_value(GetValueInput { get, options, call }).await?;
    let found = response.records[0].as_ref().is_some_and(|record| record.value == value(number));
    assert!(found, "the write {number} is lost");
    Ok(())
}

async fn read_all(node: &Node, count: usize) {
    for number in 0..count {
        until("a read", async || {
            assert_running(node);
            read(node, number).await.ok()
        })
        .await;
    }
}

async fn shut_down(node: Node, config: &NodeConfig) {
    assert_running(&node);
    soon("the shutdown", node.shut_down(Duration::ZERO)).await;
    assert_running(&node);
    assert!(!config.data_dir.join("state-suspect").exists());
    assert!(!config.data_dir.join("lost-state-1").exists());
}

/// The last threads of the earlier node may still have the directory.
async fn start_again(config: &NodeConfig) -> Node {
    until("the start", async || Node::start(config.clone()).await.ok()).await
}

#[test]
fn a_read_is_refused_until_descriptors_are_free() {
    let (_alone, folder) = begin();
    Runtime::new().unwrap().block_on(async {
        let (mut nodes, mut configs) = start(folder.path(), 1, TEST_TIMEOUT).await;
        write(&nodes[0], &AtomicUsize::new(0), 2).await;
        shut_down(nodes.remove(0), &configs[0]).await;
        // A scan would open the value file.
        configs[0].scan_every = None;
        let node = start_again(&configs[0]).await;
        until("a read", async || read(&node, 1).await.ok()).await;
        // A linearizable read may wait for an entry of the node itself, which can need a file, too.
        // Taking the free descriptors would leave those that the node closes meanwhile.
        limit_files(0);
        let refused = read_with(Consistency::Stale, &node, 0).await;
        limit_files(FILES_MAX);
        let failure = refused.unwrap_err();
        assert_eq!(failure.code, Code::Overloaded, "{failure}");
        assert!(failure.reason.contains("limit of open files"), "{failure}");
        read(&node, 0).await.unwrap();
        shut_down(node, &configs[0]).await;
    });
}

#[test]
fn no_write_is_lost_in_rushes() {
    const WRITES: usize = 300;
    let (_alone, folder) = begin();
    Runtime::new().unwrap().block_on(async {
        let (mut nodes, configs) = start(folder.path(), 1, TEST_TIMEOUT).await;
        let (node, written) = (nodes.remove(0), AtomicUsize::new(0));
        write(&node, &written, 1).await;
        let reads = async {
            let mut rng = Rng::with_seed(1);
            while let count @ ..WRITES = written.load(Ordering::Relaxed) {
                if let Err(failure) = read(&node, rng.usize(..count)).await {
                    assert_eq!(failure.code, Code::Overloaded, "{failure}");
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        in_rushes(1, async { tokio::join!(write(&node, &written, WRITES), reads) }).await;
        read_all(&node, WRITES).await;
        shut_down(node, &configs[0]).await;
        let node = start_again(&configs[0]).await;
        read_all(&node, WRITES).await;
        shut_down(node, &configs[0]).await;
    });
}

#[test]
fn a_snapshot_is_copied_in_rushes() {
    const WRITES: usize = 80;
    let (_alone, folder) = begin();
    Runtime::new().unwrap().block_on(async {
        let (mut nodes, mut configs) = start(folder.path(), 3, Duration::from_secs(1)).await;
        let written = AtomicUsize::new(0);
        write(&nodes[0], &written, 1).await;
        read_all(&nodes[2], 1).await;
        let lagging = configs.pop().unwrap();
        shut_down(nodes.pop().unwrap(), &lagging).await;
        write(&nodes[0], &written, WRITES).await;
        nodes.push(start_again(&lagging).await);
        // A copy starts again after a lack, so it may have to wait for the end of the rushes.
        in_rushes(2, sleep(Duration::from_secs(2))).await;
        configs.push(lagging.clone());
        for node in &nodes {
            read_all(node, WRITES).await;
        }
        until("only the snapshot is left", async || {
            let names = std::fs::read_dir(&lagging.data_dir).unwrap().map(|entry| entry.unwrap().file_name());
            let states: Vec<_> = names.filter(|name| name.to_string_lossy().starts_with("state-")).collect();
            matches!(&states[..], [only] if only != "state-0").then_some(())
        })
        .await;
        for (node, config) in nodes.into_iter().zip(&configs) {
            shut_down(node, config).await;
        }
    });
}

#[test]
fn a_node_that_waits_for_descriptors_is_unready_and_can_shut_down() {
    let (_alone, folder) = begin();
    Runtime::new().unwrap().block_on(async {
        let (mut nodes, configs) = start(folder.path(), 1, Duration::from_millis(100)).await;
        let (node, written) = (nodes.remove(0), AtomicUsize::new(0));
        write(&node, &written, 2).await;
        lacking(async {
            let is_stuck = async || node.unready_reason().await.filter(|reason| reason.contains("hang"));
            tokio::select! {
                () = write(&node, &written, usize::MAX) => {}
                _ = until("a stall", is_stuck) => {}
            }
            shut_down(node, &configs[0]).await;
        })
        .await;
        let node = start_again(&configs[0]).await;
        read_all(&node, written.load(Ordering::Relaxed)).await;
        shut_down(node, &configs[0]).await;
    });
}

/// Each number of spare descriptors makes lsm-tree fail at another step.
#[test]
fn flushes_and_merges_that_fail_at_any_step_are_repeated() {
    const ROUNDS: u8 = 30;
    let (_alone, folder) = begin();
    let open = || DiskEngine::open(folder.path(), DiskOptions::default()).unwrap();
    let row = |round: u8, key: u8| (Bytes::from(vec![2, key]), Bytes::from(vec![round; 100]));
    let check = |engine: &DiskEngine, round: u8| {
        let rows: Vec<_> = engine.snapshot().range(&[2], &[3]).map(Result::unwrap).collect();
        assert_eq!(rows, Vec::from_iter((0..ROUNDS).map(|key| row(key.min(round), key))));
        assert!(engine.file_check().advance(u64::MAX).unwrap());
    };
    let mut engine = open();
    for round in 0..ROUNDS {
        let rows = (round..ROUNDS).map(|key| row(round, key));
        engine.commit(rows.map(|(key, value)| (key, Some(value))).collect()).unwrap();
        let taken = take_all_but(usize::from(round % 7));
        thread::scope(|scope| {
            scope.spawn(move || {
                thread::sleep(Duration::from_millis(40));
                drop(taken);
            });
            engine.persist().unwrap();
        });
        check(&engine, round);
        if round % 10 == 9 {
            drop(engine);
            engine = open();
            check(&engine, round);
        }
    }
}
