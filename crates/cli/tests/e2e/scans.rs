//! Corrupted rows: a scan finds them, and the state of another server replaces them. Corrupted logs: the corrupted part
//! is discarded.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use raftmap_client::Client;
use raftmap_raft::NodeId;
use tokio::time::{Instant, sleep};

use crate::support::load::{Load, must_get, must_put};
use crate::support::{POLL, TEST_TIMEOUT, World, until};

const KEYS: u32 = 24;

const SCAN_PASSED: &str = "integrity scan finished: this server's data equals the majority's";
const SET_ASIDE: &str = "the state machine is damaged or incomplete: its files are moved aside";
/// The file that records that the state machine failed.
const SUSPECT: &str = "state-suspect";

async fn write(client: &Client) {
    for number in 0..KEYS {
        must_put(client, &format!("key/{number}"), &format!("{number} ").repeat(16 << 10)).await;
    }
}

/// The files that contain the rows of a server's state machine.
fn tables(world: &World, id: NodeId) -> Vec<PathBuf> {
    let folder = world.data_dir(id).join("state-0/tree/tables");
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// Flips a bit in each table file. `offset` maps the length of a file to the position of the byte.
fn corrupt_tables(world: &World, id: NodeId, offset: impl Fn(u64) -> u64) {
    let tables = tables(world, id);
    assert!(!tables.is_empty(), "the rows must have been written to table files");
    for path in tables {
        let file = match File::options().read(true).write(true).open(&path) {
            Ok(file) => file,
            // The file was removed by a compaction.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => panic!("{error}"),
        };
        let length = file.metadata().unwrap().len();
        // The server has only just created this file, for a table that it has not written.
        if length == 0 {
            continue;
        }
        let (at, mut byte) = (offset(length), [0]);
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[byte[0] ^ 0x10], at).unwrap();
    }
}

const AMONG_ROWS: fn(u64) -> u64 = |length| length / 3;
/// In the part of the file that the engine reads first.
const AT_THE_END: fn(u64) -> u64 = |length| length - 14;

/// Restarts a server whenever it exits, like a supervisor, until it logs this line.
async fn supervise_until_logged(world: &mut World, id: NodeId, mark: usize, text: &str) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !world.log_since(id, mark).contains(text) {
        assert!(Instant::now() < deadline, "waited {TEST_TIMEOUT:?} for server {id} to log {text:?}");
        if !world.is_running(id) {
            // It may exit and be restarted again.
            drop(world.start(id).await);
        }
        sleep(POLL).await;
    }
}

async fn assert_all_keys(client: &Client) {
    for number in 0..KEYS {
        let value = must_get(client, &format!("key/{number}")).await.unwrap();
        assert!(value.starts_with(&format!("{number} ")), "key {number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_servers_scan_and_report_that_they_agree() {
    let world = World::start_with(&["--scan-every", "1"]).await;
    write(&world.client().await.unwrap()).await;
    for id in world.ids() {
        let mark = world.log_mark(id);
        world.wait_for_log(id, mark, SCAN_PASSED).await;
    }
}

/// Either a scan or a background task of the engine finds the corruption. In both cases, the state of another server
/// replaces it.
#[tokio::test(flavor = "multi_thread")]
async fn corrupted_rows_of_a_running_server_are_found_and_replaced() {
    let mut world = World::start_with(&["--scan-every", "1"]).await;
    write(&world.client().await.unwrap()).await;
    let leader = world.agree(&world.ids()).await;
    let corrupted = world.others(&[leader])[0];
    // A graceful shutdown writes all rows to files.
    world.stop(corrupted).await.unwrap();
    world.start(corrupted).await.unwrap();
    let start = world.log_mark(corrupted);
    let found = |log: &str| log.contains("this server cannot read its data") || log.contains(SET_ASIDE);
    // A compaction may have copied all rows to another file.
    for attempt in 0..3 {
        let mark = world.log_mark(corrupted);
        corrupt_tables(&world, corrupted, |length| AMONG_ROWS(length) + attempt);
        supervise_until_logged(&mut world, corrupted, mark, SCAN_PASSED).await;
        if found(&world.log_since(corrupted, start)) {
            break;
        }
    }
    assert!(found(&world.log_since(corrupted, start)));
    world.agree(&world.ids()).await;
    assert_all_keys(&world.client_among(&[corrupted]).await).await;
}

/// After its state machine has failed, a server reads all files at the next start, before it serves any data.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_whose_state_machine_failed_does_not_start_on_damaged_files() {
    let mut world = World::start_with(&[]).await;
    write(&world.client().await.unwrap()).await;
    let leader = world.agree(&world.ids()).await;
    let corrupted = world.others(&[leader])[0];
    world.stop(corrupted).await.unwrap();
    File::create(world.data_dir(corrupted).join(SUSPECT)).unwrap();
    let mark = world.log_mark(corrupted);
    world.start(corrupted).await.unwrap();
    world.agree(&world.ids()).await;
    let log = world.log_since(corrupted, mark);
    assert!(log.contains("verifying all of its files") && !log.contains(SET_ASIDE), "{log}");
    assert!(!world.data_dir(corrupted).join(SUSPECT).exists(), "the marker must be removed after the check");

    world.stop(corrupted).await.unwrap();
    corrupt_tables(&world, corrupted, AMONG_ROWS);
    File::create(world.data_dir(corrupted).join(SUSPECT)).unwrap();
    let mark = world.log_mark(corrupted);
    world.start(corrupted).await.unwrap();
    world.agree(&world.ids()).await;
    world.wait_for_log(corrupted, mark, SET_ASIDE).await;
    assert_all_keys(&world.client_among(&[corrupted]).await).await;
    assert!(world.data_dir(corrupted).join("lost-state-1").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_whose_engine_does_not_open_fetches_the_state_of_another() {
    let mut world = World::start_with(&[]).await;
    write(&world.client().await.unwrap()).await;
    let leader = world.agree(&world.ids()).await;
    let corrupted = world.others(&[leader])[0];
    world.stop(corrupted).await.unwrap();
    corrupt_tables(&world, corrupted, AT_THE_END);
    let mark = world.log_mark(corrupted);
    world.start(corrupted).await.unwrap();
    world.agree(&world.ids()).await;
    world.wait_for_log(corrupted, mark, SET_ASIDE).await;
    assert_all_keys(&world.client_among(&[corrupted]).await).await;
}

/// There is no other server to fetch the state from.
#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_keeps_its_damaged_files_and_requests_a_backup() {
    let mut world = World::create_with(1, |_| {}).await;
    world.start_all().await.unwrap();
    let [only] = world.ids().try_into().unwrap();
    write(&world.client().await.unwrap()).await;
    world.stop(only).await.unwrap();
    corrupt_tables(&world, only, AT_THE_END);
    let before = tables(&world, only);
    let refusal = world.start(only).await.unwrap_err().to_string();
    assert!(refusal.contains("no other server has a copy: restore a backup"), "{refusal}");
    assert_eq!(tables(&world, only), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_does_not_start_again_on_data_that_a_scan_could_not_read() {
    let mut world = World::create_with(1, |plan| plan.serve_arguments.push("--scan-every=1".into())).await;
    world.form().await;
    let [only] = world.ids().try_into().unwrap();
    write(&world.client().await.unwrap()).await;
    // A graceful shutdown writes all rows to files.
    world.stop(only).await.unwrap();
    world.start(only).await.unwrap();
    let (mark, deadline) = (world.log_mark(only), Instant::now() + TEST_TIMEOUT);
    // A compaction may copy all rows to another file.
    for attempt in 0.. {
        let scanned = world.log_mark(only);
        corrupt_tables(&world, only, |length| AMONG_ROWS(length) + attempt);
        while world.is_running(only) && world.log_since(only, scanned).matches("all rows read").count() < 2 {
            assert!(Instant::now() < deadline, "no scan has found the damage");
            sleep(POLL).await;
        }
        if !world.is_running(only) {
            break;
        }
    }
    assert_eq!(world.wait_exit(only).await.unwrap().code(), Some(5));
    assert!(world.log_since(only, mark).contains("its data cannot be read"));
    let refusal = world.start(only).await.unwrap_err().to_string();
    assert!(world.log_since(only, mark).contains("verifying all of its files"));
    assert!(refusal.contains("no other server has a copy: restore a backup"), "{refusal}");
}

/// The logs of a follower and of the leader are corrupted while clients write. No server restarts, and the next start
/// finds intact logs.
#[tokio::test(flavor = "multi_thread")]
async fn a_running_server_discards_the_corrupted_part_of_its_log() {
    let mut world = World::start_with(&["--scan-every", "1"]).await;
    write(&world.client().await.unwrap()).await;
    let leader = world.agree(&world.ids()).await;
    let follower = world.others(&[leader])[0];
    let load = Load::start(&world, 2).await;
    for id in [follower, leader] {
        let segment = world.group_dir(id).join("segment-000000000001");
        let file = File::options().read(true).write(true).open(&segment).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, 5_000).unwrap();
        let mark = world.log_mark(id);
        file.write_all_at(&[byte[0] ^ 0x10], 5_000).unwrap();
        world.wait_for_log(id, mark, "part of the log is corrupted on disk").await;
        world.wait_for_log(id, mark, "log compacted").await;
        world.wait_for_log(id, mark, "log check finished: no corruption").await;
        until("the segment to be removed", async || (!segment.exists()).then_some(())).await;
    }
    load.more(20).await;
    let ledger = load.stop().await;
    for id in [follower, leader] {
        let mark = world.log_mark(id);
        world.stop(id).await.unwrap();
        world.start(id).await.unwrap();
        world.agree(&world.ids()).await;
        let log = world.log_since(id, mark);
        assert!(!log.contains("is damaged at offset"), "{log}");
    }
    world.verify(&ledger).await;
}
