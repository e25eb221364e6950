//! Value files: on a real disk, and with crashes at any step on a simulated one.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use raftmap_state::versioned::{GRACE_MS, Operation, Request};
use raftmap_state::{
    Body, Damage, Digest, DiskSpace, Engine, LEVEL, LEVEL_OF_VERSIONS, MemoryEngine, ReadMemory, Scan,
    Snapshot as _, StateMachine, attempt,
};
use raftmap_state_disk::{DiskEngine, DiskOptions, shadow};

use crate::common::{Server, at, content_digest, delete, open, put, scan_all, write};
use crate::crash::copy;
use crate::snapshots::{chunks_of, install};
use crate::versioned;

const FOLDERS: [&str; 2] = ["map-values", "etcd-values"];

fn open_engine(directory: &Path) -> DiskEngine {
    DiskEngine::open(directory, DiskOptions::default()).unwrap()
}

/// Appends writes of large values to both kinds of maps, a second apart. History is kept for a second.
fn append_writes(
    server: &mut Server<impl Engine>,
    steps: std::ops::Range<u64>,
    keys: u64,
    value_bytes: usize,
) {
    for step in steps {
        let mut rng = fastrand::Rng::with_seed(step);
        // Some keys are rarely written, so that files are partly in use.
        let (key, value) =
            (rng.u64(..keys).min(rng.u64(..keys)).to_string(), format!("{step:08}").repeat(value_bytes / 8));
        let requests = match rng.u8(..10) {
            0 => [delete(&key), versioned::keeping(1, versioned::txn([versioned::delete(&key)]))],
            _ => [put(&key, &value), versioned::keeping(1, versioned::txn([versioned::put(&key, &value)]))],
        };
        requests.into_iter().for_each(|request| server.append_command(&at(step * 1000, write(request))));
    }
}

fn digests(machine: &StateMachine<impl Engine>) -> (Digest, Digest) {
    (machine.running_digest(), content_digest(machine))
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

fn bytes_in(folder: &Path) -> u64 {
    let bytes = |path: &PathBuf| {
        if path.is_dir() { bytes_in(path) } else { fs::metadata(path).map_or(0, |file| file.len()) }
    };
    files(folder).iter().map(bytes).sum()
}

/// A stopped server with a file in each folder, and its log.
fn a_small_database(directory: &Path) -> Server<MemoryEngine> {
    let mut reference = Server::at_level(MemoryEngine::new(), LEVEL);
    append_writes(&mut reference, 0..8, 100, 2_000);
    reference.catch_up(1);
    let mut machine = open(open_engine(directory));
    machine.apply(&reference.log).unwrap();
    machine.persist().unwrap();
    reference
}

#[test]
fn a_crash_in_any_step_of_a_flush_or_of_the_cleaner_loses_no_value() {
    let mut reference = Server::at_level(MemoryEngine::new(), LEVEL);
    append_writes(&mut reference, 0..400, 20, 1_024);
    let mut expected = vec![digests(&reference.machine)];
    for entry in &reference.log[1..] {
        reference.machine.apply(std::slice::from_ref(entry)).unwrap();
        expected.push(digests(&reference.machine));
    }
    for seed in 0..10 {
        let (mut engine, mut rng) = (
            Server::at_level(MemoryEngine::new(), LEVEL).machine.into_engine(),
            fastrand::Rng::with_seed(seed),
        );
        let mut applied = 1;
        while applied < reference.log.len() {
            let mut machine = open(engine.clone());
            applied = usize::try_from(machine.applied().index.0).unwrap();
            assert_eq!(digests(&machine), expected[applied - 1], "seed {seed} at {applied}");
            for batch in reference.log[applied..].chunks(3).take(rng.usize(..20)) {
                machine.apply(batch).unwrap();
                if rng.u8(..20) == 0 {
                    engine.clean().unwrap();
                }
            }
            engine = engine.crash(rng.u64(..), Damage::None);
        }
        engine.clean().unwrap();
        assert!(
            engine.value_file_bytes() < 160 << 10,
            "{} bytes remain of 720 KiB",
            engine.value_file_bytes()
        );
    }
}

#[test]
#[ignore = "needs time: large sizes"]
fn the_files_stay_small_under_constant_rewriting_and_go_with_their_keys() {
    const VALUE_BYTES: usize = 64 << 10;
    let directory = tempfile::tempdir().unwrap();
    let engine = open_engine(directory.path());
    let mut server = Server::at_level(engine.clone(), LEVEL);
    let wait_until_below = |bytes: u64| {
        let deadline = Instant::now() + Duration::from_secs(60);
        while bytes_in(directory.path()) > bytes {
            assert!(Instant::now() < deadline, "{} bytes: {:?}", bytes_in(directory.path()), engine.usage());
            engine.check().unwrap();
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    for first in (0..3_000).step_by(100) {
        append_writes(&mut server, first..first + 100, 500, VALUE_BYTES);
        server.catch_up(16);
        server.machine.persist().unwrap();
    }
    let before = digests(&server.machine);
    let current_bytes = 2 * (server.keys().len() * VALUE_BYTES) as u64;
    wait_until_below(current_bytes * 5 / 2);
    let is_packed = |file: &PathBuf| file.file_name().unwrap().to_str().unwrap().contains('-');
    assert!(FOLDERS.iter().all(|folder| files(&directory.path().join(folder)).iter().any(is_packed)));
    assert!(engine.file_check().advance(u64::MAX).unwrap());
    assert_eq!(digests(&server.machine), before);

    let everything = versioned::txn([Operation::Delete(versioned::all())]);
    for request in server.keys().iter().map(|key| delete(key)).chain([versioned::keeping(1, everything)]) {
        server.write(request).unwrap();
    }
    server.write(versioned::keeping(1, versioned::txn([versioned::put("last", "")]))).unwrap();
    (1..5).for_each(|nth| drop(server.run(&at(3_000_000 + nth * GRACE_MS, Body::Time))));
    wait_until_below(10 << 20);
}

#[test]
#[ignore = "needs time: a real timeout"]
fn an_idle_server_frees_deleted_values_that_are_spread_over_all_files() {
    const VALUE_BYTES: u64 = 16 << 10;
    let directory = tempfile::tempdir().unwrap();
    let engine = open_engine(directory.path());
    let mut server = Server::at_level(engine.clone(), LEVEL);
    let value = "v".repeat(usize::try_from(VALUE_BYTES).unwrap());
    (0..900).for_each(|nth| drop(server.write(put(&format!("{nth:03}"), &value)).unwrap()));
    server.machine.persist().unwrap();
    (0..900).step_by(3).for_each(|nth| drop(server.write(delete(&format!("{nth:03}"))).unwrap()));
    let before = digests(&server.machine);
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut garbage_bytes = 0;
    while bytes_in(directory.path()) > 650 * VALUE_BYTES || engine.usage().garbage_bytes > 0 {
        assert!(Instant::now() < deadline, "{} bytes: {:?}", bytes_in(directory.path()), engine.usage());
        garbage_bytes = garbage_bytes.max(engine.usage().garbage_bytes);
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(garbage_bytes / VALUE_BYTES, 300, "the garbage was reported meanwhile");
    assert_eq!(digests(&server.machine), before);
}

#[test]
fn what_a_flush_wrote_before_a_crash_is_removed_at_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let [directory, earlier, shadowed] = ["state", "earlier", "shadow"].map(|name| folder.path().join(name));
    let mut reference = a_small_database(&directory);
    let (applied, before) = (reference.log.len(), digests(&reference.machine));
    copy(&directory.join("tree"), &earlier);
    append_writes(&mut reference, 8..16, 100, 2_000);
    reference.catch_up(1);
    let catch_up = |directory: &Path| {
        let engine = open_engine(directory);
        let mut machine = open(engine.clone());
        assert_eq!(digests(&machine), before);
        machine.apply(&reference.log[applied..]).unwrap();
        machine.persist().unwrap();
        assert_eq!(digests(&machine), digests(&reference.machine));
        assert!(engine.file_check().advance(u64::MAX).unwrap());
    };
    catch_up(&directory);
    // As if the last step of the flush had not happened, and a write had been torn.
    fs::remove_dir_all(directory.join("tree")).unwrap();
    copy(&earlier, &directory.join("tree"));
    for name in FOLDERS {
        let first = files(&directory.join(name)).remove(0);
        fs::write(&first, [fs::read(&first).unwrap(), b"torn".into()].concat()).unwrap();
    }
    let bytes = bytes_in(&directory);
    shadow(&directory, &shadowed).unwrap();
    catch_up(&shadowed);
    assert_eq!(bytes_in(&directory), bytes, "a shadow leaves its original alone");
    catch_up(&directory);
}

#[test]
fn damage_of_a_value_file_is_found_by_reads_and_by_the_check() {
    let damages: [fn(&Path); 3] = [
        |file| fs::File::options().write(true).open(file).unwrap().write_all_at(b"?", 100).unwrap(),
        |file| fs::File::options().write(true).open(file).unwrap().set_len(0).unwrap(),
        |file| fs::remove_file(file).unwrap(),
    ];
    for (name, damage) in FOLDERS.into_iter().flat_map(|name| damages.map(|damage| (name, damage))) {
        let directory = tempfile::tempdir().unwrap();
        a_small_database(directory.path());
        damage(&files(&directory.path().join(name))[0]);
        let engine = open_engine(directory.path());
        let read = open(engine.clone()).reader().content_digest().unwrap().advance(u64::MAX).unwrap_err();
        for error in [read, engine.file_check().advance(u64::MAX).unwrap_err()] {
            assert!(error.is_damage() && error.source.to_string().contains(name), "{error:?}");
        }
    }
    let directory = tempfile::tempdir().unwrap();
    a_small_database(directory.path());
    fs::remove_dir_all(directory.path().join("history")).unwrap();
    for _ in 0..2 {
        assert!(
            DiskEngine::open(directory.path(), DiskOptions::default()).is_err_and(|error| error.is_damage())
        );
    }
}

#[test]
fn a_wrong_bit_in_a_list_of_tables_is_damage_and_costs_no_table() {
    let directory = tempfile::tempdir().unwrap();
    let reference = a_small_database(directory.path());
    for tree in ["tree", "history"].map(|name| directory.path().join(name)) {
        let current = fs::read(tree.join("current")).unwrap();
        let list = tree.join(format!("v{}", u64::from_le_bytes(current[..8].try_into().unwrap())));
        // Nothing reads the last byte of `current`.
        for (path, unread_bytes) in [(list, 0), (tree.join("current"), 1)] {
            let intact = fs::read(&path).unwrap();
            for offset in 0..intact.len() - unread_bytes {
                let mut flipped = intact.clone();
                flipped[offset] ^= 1 << (offset % 8);
                fs::write(&path, flipped).unwrap();
                let opened = DiskEngine::open(directory.path(), DiskOptions::default());
                assert!(opened.is_err_and(|error| error.is_damage()), "{} at {offset}", path.display());
            }
            fs::write(&path, intact).unwrap();
        }
    }
    assert_eq!(digests(&open(open_engine(directory.path()))), digests(&reference.machine));
}

#[test]
fn a_snapshot_puts_its_large_values_in_files() {
    let folder = tempfile::tempdir().unwrap();
    let reference = a_small_database(&folder.path().join("sender"));
    let snapshot = open(open_engine(&folder.path().join("sender"))).reader().snapshot().unwrap();
    let receiver = folder.path().join("receiver");
    let fresh = DiskEngine::fresh(&receiver, DiskOptions::default()).unwrap();
    drop(install(snapshot.header_bytes(), &chunks_of(&snapshot, 5_000), fresh.ingest().unwrap()).unwrap());
    drop(fresh);
    let machine = open(open_engine(&receiver));
    assert_eq!(digests(&machine), digests(&reference.machine));
    for reverse in [false, true] {
        let scan = Scan { reverse, ..Scan::default() };
        assert_eq!(scan_all(&machine, &scan), scan_all(&reference.machine, &scan));
    }
    assert!(FOLDERS.iter().all(|name| bytes_in(&receiver.join(name)) > 10_000));
    assert!(bytes_in(&receiver.join("tree")) + bytes_in(&receiver.join("history")) < 10_000);
}

#[test]
fn below_their_level_there_are_no_value_files() {
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::at_level(open_engine(directory.path()), LEVEL_OF_VERSIONS);
    append_writes(&mut server, 0..8, 100, 2_000);
    server.catch_up(1);
    server.machine.persist().unwrap();
    assert_eq!(
        ["history/tables", FOLDERS[0], FOLDERS[1]].map(|name| bytes_in(&directory.path().join(name))),
        [0; 3]
    );
}

#[test]
fn on_a_nearly_full_disk_old_values_are_not_copied_to_the_history() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open_engine(directory.path());
    // The size of the files must show all that was ever copied.
    engine.stop_cleaning();
    let mut server = Server::at_level(engine.clone(), 9);
    let mut run = |request| server.write(versioned::keeping(0, request)).unwrap();
    run(versioned::txn((0..100).map(|nth| versioned::put(&nth.to_string(), &"v".repeat(100_000)))));
    server.run(&at(0, Body::RaiseLevel(LEVEL))).unwrap();
    engine.set_space(DiskSpace { free_bytes: 1 << 30, reserve_bytes: 2 << 30, upkeep_bytes: 0 });
    let mut keys_left_after = |request| {
        server.write(versioned::keeping(0, request)).unwrap();
        while let Some(time_ms) = server.machine.next_deadline_ms() {
            server.run(&at(time_ms, Body::Time)).unwrap();
        }
        server.machine.reader().open_versioned_view().unwrap().key_count().unwrap()
    };
    assert!(keys_left_after(versioned::txn([Operation::Delete(versioned::all())])) > 80);
    // Each entry that is due for another reason removes one step of keys.
    let left = keys_left_after(Request::Compact(3));
    assert!(left > 50, "{left}");
    assert_eq!(keys_left_after(Request::Purge(i64::MAX)), 0);
    engine.persist().unwrap();
    assert_eq!(
        bytes_in(&directory.path().join("etcd-values")) / 100_000,
        100 - left,
        "the purge copies none"
    );
}

/// Other gets share the thread of an attempt.
#[test]
fn an_attempt_does_not_wait_for_the_memory_of_a_large_value() {
    let (directory, value) = (tempfile::tempdir().unwrap(), "v".repeat(2 << 20));
    let mut server = Server::at_level(open_engine(directory.path()), LEVEL);
    server.append_command(&at(1000, write(put("large", &value))));
    server.catch_up(1);
    server.machine.persist().unwrap();
    drop(server);
    let (engine, memory) = (open_engine(directory.path()), ReadMemory::new(0));
    let key = engine.snapshot().range(&[0], &[u8::MAX]).map(Result::unwrap).max_by_key(|row| row.1.len());
    let get = || engine.snapshot().get(&key.as_ref().unwrap().0).map(|row| row.unwrap().len());
    let (bytes, _all_memory) = memory.run(get);
    assert!(bytes.unwrap() > value.len());
    assert!(memory.run(|| attempt(None, get)).0.unwrap_err().is_of_memory());
}
