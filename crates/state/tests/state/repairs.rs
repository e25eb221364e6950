//! Damaged values: what they cost, and their repair with the rows of another server.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use raftmap_state::{Engine, LEVEL, LEVEL_OF_HEADS, MapName, WriteRequest, awaiting_repairs};
use raftmap_state_disk::{DiskEngine, DiskOptions, Loss, Repair};
use tempfile::TempDir;

use crate::common::{Server, bytes, content_digest, delete, put};
use crate::versioned;

struct Disk {
    server: Server<DiskEngine>,
    engine: DiskEngine,
    directory: TempDir,
}

fn value(name: &str) -> String {
    format!("<{name}>").repeat(1_000)
}

fn versioned_put(key: &str, name: &str) -> WriteRequest {
    versioned::keeping(0, versioned::txn([versioned::put(key, &value(name))]))
}

impl Disk {
    /// Has values in each kind of row. `padding` gives them other addresses.
    fn new(level: u8, padding: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let engine = DiskEngine::open(directory.path(), DiskOptions::default()).unwrap();
        engine.stop_cleaning();
        engine.file_value(padding.as_bytes());
        let mut server = Server::at_level(engine.clone(), level);
        let deletion = versioned::keeping(0, versioned::txn([versioned::delete("d")]));
        let versions = [
            versioned_put("v", "replaced"),
            versioned_put("v", "current"),
            versioned_put("d", "deleted"),
            deletion,
        ];
        for request in [put("a", &value("a")), put("b", &value("b"))].into_iter().chain(versions) {
            server.write(request).unwrap();
        }
        engine.persist().unwrap();
        Self { server, engine, directory }
    }

    /// Overwrites a part of a value with zeros, and with `and_header` also the start of its record.
    fn damage(&self, name: &str, and_header: bool) {
        let (value, folder) = (value(name), if name.len() == 1 { "map-values" } else { "etcd-values" });
        let file = first_file(&self.directory.path().join(folder));
        let mut content = fs::read(&file).unwrap();
        let at = content.windows(value.len()).position(|window| window == value.as_bytes()).unwrap();
        let header_bytes = if folder == "map-values" { 12 + 16 } else { 12 };
        content[if and_header { at - header_bytes } else { at }..at + 100].fill(0);
        fs::write(file, content).unwrap();
    }

    fn check(&self) -> Vec<Loss> {
        let checked = self.engine.file_check().advance(u64::MAX);
        let losses = self.engine.losses(&self.engine.damaged_values(usize::MAX).unwrap()).unwrap();
        assert_eq!(checked.is_err_and(|error| error.is_bad_value()), !losses.is_empty());
        losses
    }

    fn repair_with(&self, other: &Self) -> Vec<Repair> {
        let values = self.engine.damaged_values(usize::MAX).unwrap();
        let copies = values.iter().map(|value| (value, other.engine.copy_row(&value.row_key).unwrap()));
        copies.map(|(value, copy)| self.engine.repair(value, copy).unwrap()).collect()
    }
}

fn first_file(folder: &Path) -> std::path::PathBuf {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).min().unwrap()
}

#[test]
fn each_kind_of_value_is_named_and_repaired() {
    let [own, other] = ["", "padding"].map(|padding| Disk::new(LEVEL, padding));
    ["a", "replaced", "current", "deleted"].into_iter().for_each(|name| own.damage(name, true));
    let expected = [
        Loss::Key(MapName::default(), bytes("a")),
        Loss::Earlier(bytes("v")),
        Loss::Key(MapName::versioned(), bytes("v")),
        Loss::Earlier(bytes("d")),
    ];
    assert_eq!(own.check(), expected);
    assert_eq!(own.server.value("b"), Some(value("b")));
    assert_eq!(own.repair_with(&other), [Repair::Done; 4]);
    assert_eq!(
        (own.check(), content_digest(&own.server.machine)),
        (Vec::new(), content_digest(&other.server.machine))
    );
}

#[test]
fn only_the_same_value_repairs_one_whichever_server_is_ahead() {
    let old = LEVEL_OF_HEADS - 1;
    let cases = [
        (LEVEL, true, true, "b", Repair::Done),
        (LEVEL, true, false, "b", Repair::Done),
        (LEVEL, true, false, "a", Repair::Replaced),
        (LEVEL, true, true, "a", Repair::Behind),
        (old, false, false, "b", Repair::Done),
        (old, false, false, "a", Repair::Replaced),
        (old, true, false, "b", Repair::Replaced),
    ];
    for (level, and_header, is_ahead, written, expected) in cases {
        let [mut own, mut other] = ["", "padding"].map(|padding| Disk::new(level, padding));
        let ahead = if is_ahead { &mut own } else { &mut other };
        ahead.server.write(put(written, &value("x"))).unwrap();
        ahead.engine.persist().unwrap();
        own.damage(if is_ahead && written == "a" { "x" } else { "a" }, and_header);
        assert_eq!(
            (own.check().len(), own.repair_with(&other)),
            (1, vec![expected]),
            "{level} {is_ahead} {written}"
        );
    }
}

#[test]
fn a_damaged_value_stops_no_write_of_its_key_and_is_then_garbage() {
    let mut own = Disk::new(LEVEL, "");
    ["a", "b"].into_iter().for_each(|name| own.damage(name, false));
    assert_eq!(own.check().len(), 2);
    own.server.write(delete("a")).unwrap();
    own.server.write(put("b", "small")).unwrap();
    assert_eq!((own.check(), own.engine.damaged_count()), (Vec::new(), 0));
}

#[test]
fn a_thread_that_needs_a_value_waits_until_it_is_repaired_or_hopeless() {
    for is_hopeless in [false, true] {
        let [own, other] = ["", "padding"].map(|padding| Disk::new(LEVEL, padding));
        own.damage("a", false);
        let reader = own.server.machine.reader();
        let waiting = std::thread::spawn(move || {
            awaiting_repairs(|_| true, || reader.content_digest().unwrap().advance(u64::MAX))
        });
        let deadline = Instant::now() + Duration::from_secs(60);
        while !waiting.is_finished() {
            assert!(Instant::now() < deadline);
            for value in own.engine.damaged_values(1).unwrap() {
                own.engine.repair_failed(&value, is_hopeless);
            }
            if !is_hopeless {
                own.repair_with(&other);
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        match waiting.join().unwrap() {
            Ok(digest) => assert!(!is_hopeless && digest == Some(content_digest(&other.server.machine))),
            Err(error) => assert!(is_hopeless && error.source.to_string().contains("\"a\" is damaged")),
        }
    }
}
