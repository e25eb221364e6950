//! Guarantees of all engines, tested on both.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use raftmap_state::{DiskSpace, Engine, MemoryEngine, Row, RowChange, Snapshot};
use raftmap_state_disk::{DiskEngine, DiskOptions};
use tempfile::TempDir;

fn on_disk(directory: &TempDir) -> DiskEngine {
    DiskEngine::open(directory.path(), DiskOptions::default()).unwrap()
}

fn all(snapshot: &impl Snapshot) -> Vec<Row> {
    snapshot.range(&[0], &[255]).map(Result::unwrap).collect()
}

fn set(key: &'static [u8], value: &'static [u8]) -> RowChange {
    (Bytes::from_static(key), Some(Bytes::from_static(value)))
}

fn key() -> impl Strategy<Value = Bytes> {
    vec(1u8..5, 1..3).prop_map(Bytes::from)
}

fn batch() -> impl Strategy<Value = BTreeMap<Bytes, Option<Bytes>>> {
    prop::collection::btree_map(
        key(),
        prop::option::weighted(0.7, vec(any::<u8>(), 0..5).prop_map(Bytes::from)),
        1..6,
    )
}

/// Iterates from both ends as `pattern` says, then over the rest.
fn zigzag(snapshot: &impl Snapshot, start: &[u8], end: &[u8], pattern: &[bool]) -> Vec<Row> {
    let mut rows = snapshot.range(start, end);
    let mut seen = Vec::new();
    for from_back in pattern {
        seen.extend(if *from_back { rows.next_back() } else { rows.next() });
    }
    seen.extend(rows);
    seen.into_iter().map(Result::unwrap).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(24) })]

    #[test]
    fn engines_hold_the_same_rows_in_the_same_order(
        batches in vec(batch(), 1..12),
        ranges in vec((key(), key(), vec(any::<bool>(), 0..6)), 4),
        persist_at in 0usize..12,
    ) {
        let directory = tempfile::tempdir().unwrap();
        let (disk, memory) = (on_disk(&directory), MemoryEngine::new());
        let mut model = BTreeMap::new();
        let mut snapshots = Vec::new();
        for (at, batch) in batches.into_iter().enumerate() {
            for (key, value) in &batch {
                match value {
                    Some(value) => model.insert(key.clone(), value.clone()),
                    None => model.remove(key),
                };
            }
            let batch: Vec<RowChange> = batch.into_iter().collect();
            disk.commit(batch.clone()).unwrap();
            memory.commit(batch).unwrap();
            if at == persist_at {
                disk.persist().unwrap();
                memory.persist().unwrap();
            }
            snapshots.push((disk.snapshot(), memory.snapshot(), model.clone()));
        }
        // Read the snapshots only after all but the last have been overwritten.
        for (disk, memory, model) in &snapshots {
            let expected: Vec<Row> = model.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
            prop_assert_eq!(&all(disk), &expected);
            prop_assert_eq!(&all(memory), &expected);
            for (start, end, pattern) in &ranges {
                prop_assert_eq!(zigzag(disk, start, end, pattern), zigzag(memory, start, end, pattern));
                prop_assert_eq!(disk.get(start).unwrap(), model.get(start).cloned());
                prop_assert_eq!(memory.get(start).unwrap(), model.get(start).cloned());
            }
        }
    }
}

fn assert_empty_ranges_have_no_rows(engine: &impl Engine) {
    engine.commit(vec![set(b"a", b"1"), set(b"b", b"2")]).unwrap();
    let snapshot = engine.snapshot();
    assert_eq!(snapshot.range(b"b", b"a").count(), 0);
    assert_eq!(snapshot.range(b"a", b"a").count(), 0);
    assert_eq!(snapshot.range(b"b", b"a").next_back().map(Result::unwrap), None);
}

#[test]
fn an_empty_range_has_no_rows_on_either_engine() {
    let directory = tempfile::tempdir().unwrap();
    assert_empty_ranges_have_no_rows(&on_disk(&directory));
    assert_empty_ranges_have_no_rows(&MemoryEngine::new());
}

#[test]
fn a_database_cannot_be_opened_twice() {
    let directory = tempfile::tempdir().unwrap();
    let first = on_disk(&directory);
    let second = DiskEngine::open(directory.path(), DiskOptions::default());
    assert!(second.is_err_and(|error| error.doing == "lock its directory"));
    drop(first);
    on_disk(&directory);
}

#[test]
fn an_incomplete_database_is_created_again() {
    let directory = tempfile::tempdir().unwrap();
    drop(on_disk(&directory));
    fs::rename(directory.path().join("tree"), directory.path().join("new")).unwrap();
    fs::remove_file(directory.path().join("new/current")).unwrap();
    assert_eq!(all(&on_disk(&directory).snapshot()), []);
    assert!(!directory.path().join("new").exists());
}

/// It must not be mistaken for a new, empty database.
#[test]
fn a_database_without_its_version_file_is_damaged() {
    let directory = tempfile::tempdir().unwrap();
    drop(on_disk(&directory));
    fs::remove_file(directory.path().join("tree/current")).unwrap();
    let opened = DiskEngine::open(directory.path(), DiskOptions::default());
    assert!(opened.is_err_and(|error| error.is_damage()));
}

#[test]
fn rows_survive_flushes_and_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let value = Bytes::from(vec![7; 300_000]);
    let key = |n: u32| Bytes::copy_from_slice(&(n + 1_000_000_000).to_be_bytes());
    let engine = on_disk(&directory);
    for n in 0..150 {
        engine.commit(vec![(key(n), Some(value.clone())), (key(n / 2), Some(Bytes::new()))]).unwrap();
    }
    engine.check().unwrap();
    engine.persist().unwrap();
    drop(engine);
    let snapshot = on_disk(&directory).snapshot();
    let sizes: Vec<usize> = all(&snapshot).into_iter().map(|(_, value)| value.len()).collect();
    assert_eq!(sizes, [vec![0; 75], vec![300_000; 75]].concat());
}

#[test]
fn writes_after_a_restart_replace_earlier_ones() {
    let directory = tempfile::tempdir().unwrap();
    for restart in 0..5_u8 {
        let engine = on_disk(&directory);
        let expected = restart.checked_sub(1).map(|before| Bytes::from(vec![before]));
        assert_eq!(engine.snapshot().get(b"each start").unwrap(), expected);
        let removed = (Bytes::from(vec![b'a' + restart]), None);
        let each = (Bytes::from_static(b"each start"), Some(Bytes::from(vec![restart])));
        let next = (Bytes::from(vec![b'b' + restart]), Some(Bytes::new()));
        engine.commit(vec![removed, next, each]).unwrap();
        engine.persist().unwrap();
    }
    let keys: Vec<Bytes> = all(&on_disk(&directory).snapshot()).into_iter().map(|(key, _)| key).collect();
    assert_eq!(keys, ["each start", "f"]);
}

/// The total size of all files below a directory. Files may disappear meanwhile.
fn file_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let sizes = entries.map(|path| match path.is_dir() {
        true => file_bytes(&path),
        false => fs::metadata(&path).map_or(0, |stat| stat.len()),
    });
    sizes.sum()
}

/// This holds with any amount of free space. A server with a full disk refuses writes, so no write would trigger a
/// merge.
#[test]
fn removed_rows_free_disk_space_without_another_write() {
    for reserve_bytes in [0, u64::MAX] {
        let directory = tempfile::tempdir().unwrap();
        let engine = on_disk(&directory);
        engine.set_space(DiskSpace { free_bytes: 1 << 30, reserve_bytes, upkeep_bytes: 0 });
        let key = |n: u32| Bytes::from(format!("key {n:05}"));
        let value = Bytes::from(vec![7; 300]);
        engine.commit((0..40_000).map(|n| (key(n), Some(value.clone()))).collect()).unwrap();
        engine.persist().unwrap();
        assert!(file_bytes(directory.path()) > 10_000_000);
        engine.commit((1..40_000).map(|n| (key(n), None)).collect()).unwrap();
        wait_until_files_shrink_to(&directory, 100_000);
        engine.check().unwrap();
        assert_eq!(all(&engine.snapshot()), [(key(0), value)]);
    }
}

/// The remaining half of the rows does not fit on the disk beside the tables, so a few are merged at a time.
#[test]
#[ignore = "needs time: large sizes"]
fn removed_rows_free_disk_space_even_if_a_full_merge_does_not_fit() {
    let directory = tempfile::tempdir().unwrap();
    let engine = on_disk(&directory);
    let row = |n: u32| (Bytes::from(format!("key {n:05}")), Bytes::from(vec![(n % 251) as u8; 100_000]));
    for first in (0..4_000).step_by(100) {
        let rows = (first..first + 100).map(row).map(|(key, value)| (key, Some(value)));
        engine.commit(rows.collect()).unwrap();
    }
    engine.persist().unwrap();
    engine.set_space(DiskSpace { free_bytes: 200 << 20, reserve_bytes: u64::MAX, upkeep_bytes: 0 });
    engine.commit((0..4_000).step_by(2).map(|n| (row(n).0, None)).collect()).unwrap();
    wait_until_files_shrink_to(&directory, 230_000_000);
    engine.check().unwrap();
    assert!(all(&engine.snapshot()).into_iter().eq((1..4_000).step_by(2).map(row)));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn a_get_reads_a_few_blocks_even_if_the_index_of_a_new_table_exceeds_the_cache() {
    let read_bytes = || -> u64 {
        let io = fs::read_to_string("/proc/thread-self/io").unwrap();
        io.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
    };
    let directory = tempfile::tempdir().unwrap();
    let options = DiskOptions { cache_bytes: 256 << 10 };
    let engine = DiskEngine::open(directory.path(), options).unwrap();
    let key = |n: u32| Bytes::from(format!("key {n:0200}"));
    engine.commit((0..40_000).map(|n| (key(n), Some(Bytes::from("value")))).collect()).unwrap();
    engine.persist().unwrap();
    let (view, before) = (engine.snapshot(), read_bytes());
    assert!((0..40).all(|n| view.get(&key(1000 * n)).unwrap().is_some()));
    let each = (read_bytes() - before) / 40;
    assert!((100..32 << 10).contains(&each), "{each} bytes");
}

fn wait_until_files_shrink_to(directory: &TempDir, bytes_max: u64) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while file_bytes(directory.path()) > bytes_max {
        assert!(Instant::now() < deadline, "{} bytes are left", file_bytes(directory.path()));
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A snapshot does not change, whatever happens to rows, layers and tables.
#[test]
fn a_view_does_not_change_while_rows_are_flushed() {
    let directory = tempfile::tempdir().unwrap();
    let engine = on_disk(&directory);
    let writer = engine.clone();
    let done = Arc::new(AtomicBool::new(false));
    let writer_done = Arc::clone(&done);
    let commits = std::thread::spawn(move || {
        for n in 0..3000_u32 {
            let row = |key: u8| (Bytes::from(vec![key]), Some(Bytes::copy_from_slice(&n.to_be_bytes())));
            writer.commit((1..40).map(row).collect()).unwrap();
            if n % 100 == 0 {
                writer.persist().unwrap();
            }
        }
        writer_done.store(true, Ordering::Release);
    });
    let (mut last, mut is_writing) = (Bytes::new(), true);
    while is_writing {
        // Once more after all commits.
        is_writing = !done.load(Ordering::Acquire);
        let view = engine.snapshot();
        let rows = all(&view);
        let Some((_, value)) = rows.first() else { continue };
        assert!(rows.len() == 39 && rows.iter().all(|row| row.1 == value), "{rows:?}");
        assert!((1..40).all(|key| view.get(&[key]).unwrap().as_ref() == Some(value)));
        assert!(*value >= last, "{value:?} after {last:?}");
        last = value.clone();
    }
    commits.join().unwrap();
    assert_eq!(last, 2999_u32.to_be_bytes()[..]);
}

/// Writes more tables than may stay unmerged, so that some are merged.
#[test]
fn a_view_survives_merges() {
    let directory = tempfile::tempdir().unwrap();
    let engine = on_disk(&directory);
    let commit = |n: u8| {
        let row = (Bytes::from_static(b"row"), Some(Bytes::from(vec![n])));
        engine.commit(vec![row, (Bytes::from(vec![n]), n.is_multiple_of(2).then(Bytes::new))]).unwrap();
        engine.persist().unwrap();
    };
    (0..5).for_each(commit);
    let view = engine.snapshot();
    let before = all(&view);
    (0..60).for_each(commit);
    assert_eq!(all(&view), before);
    assert_eq!(view.get(b"row").unwrap(), Some(Bytes::from_static(&[4])));
    assert_eq!(engine.snapshot().get(b"row").unwrap(), Some(Bytes::from_static(&[59])));
}

/// Opens so many snapshots that some are opened during a commit, and compares two rows of the same batch in each.
#[test]
fn no_view_sees_a_part_of_a_batch() {
    let directory = tempfile::tempdir().unwrap();
    let engine = on_disk(&directory);
    let writer = engine.clone();
    let done = Arc::new(AtomicBool::new(false));
    let stop = Arc::clone(&done);
    let commits = std::thread::spawn(move || {
        for n in (0..u64::MAX).take_while(|_| !stop.load(Ordering::Acquire)) {
            let row = |key: u8| (Bytes::from(vec![key]), Some(Bytes::copy_from_slice(&n.to_be_bytes())));
            writer.commit((1..9).map(row).collect()).unwrap();
        }
    });
    for _ in 0..200_000 {
        let view = engine.snapshot();
        assert_eq!(view.get(&[8]).unwrap(), view.get(&[1]).unwrap());
    }
    done.store(true, Ordering::Release);
    commits.join().unwrap();
}

#[test]
fn a_failed_engine_fails_at_everything() {
    let engine = MemoryEngine::new();
    engine.commit(vec![set(b"a", b"1")]).unwrap();
    let before = engine.snapshot();
    engine.fail();
    assert!(engine.commit(vec![set(b"a", b"2")]).is_err());
    assert!(engine.persist().is_err());
    assert!(engine.snapshot().get(b"a").is_err());
    assert!(engine.snapshot().range(b"a", b"b").next().is_some_and(|row| row.is_err()));
    assert_eq!(all(&before).len(), 1);
}
