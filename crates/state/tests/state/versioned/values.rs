//! Large values of the versioned map, which are in value files.

use raftmap_state::MemoryIngest;
use raftmap_state::versioned::{
    KeyValue, Keys, Operand, Operation, Outcome, Put, Query, Relation, Request, SortBy, Txn, Watcher,
};

use super::{Store, all, compare, delete, put};
use crate::common::{Server, bytes, content_digest};
use crate::snapshots::{chunks_of, install};

const VALUE_BYTES: usize = 1_000;

fn large(number: usize) -> String {
    format!("{number:.>VALUE_BYTES$}")
}

/// Writes 300 values, to a key with many versions and to keys that are deleted.
fn a_store_with_history() -> Store {
    let mut store = Store::new();
    for step in 0..150 {
        let key = (step % 10).to_string();
        store.change([
            put("hot", &large(step)),
            put(&key, &large(step + 1000)),
            delete(&(step % 7).to_string()),
        ]);
    }
    store
}

#[test]
fn each_value_is_once_in_the_files_and_once_in_a_snapshot() {
    let store = a_store_with_history();
    let snapshot = store.server.machine.reader().snapshot().unwrap();
    let chunks = chunks_of(&snapshot, 10_000);
    let engine = install(snapshot.header_bytes(), &chunks, MemoryIngest::default()).unwrap().into_engine();
    let copy = Store { server: Server::on(engine.clone()), engine, history_seconds: 0 };
    assert_eq!(
        [&store, &copy].map(|store| store.engine.value_file_bytes()),
        [300 * (VALUE_BYTES as u64 + 12); 2]
    );
    assert!(chunks.iter().map(bytes::Bytes::len).sum::<usize>() < 300 * (VALUE_BYTES + 100));
    assert!(store.rows().iter().all(|(_, row)| row.len() < 100));

    assert_eq!(content_digest(&copy.server.machine), content_digest(&store.server.machine));
    let watcher = Watcher { previous: true, ..Watcher::new(all(), 2) };
    assert_eq!(copy.events(watcher.clone()), store.events(watcher));
    (1..=151).for_each(|revision| assert_eq!(copy.keys_at(revision), store.keys_at(revision)));
}

#[test]
fn the_cleaner_frees_what_was_compacted_but_not_what_a_view_reads() {
    let mut store = a_store_with_history();
    let (view, keys) = (store.view(), store.keys_at(151));
    store.change([Operation::Delete(Keys::One(bytes("hot")))]);
    let revision = store.change([put("last", "")]);
    let before = (store.engine.value_file_bytes(), store.keys_at(revision));
    store.engine.clean().unwrap();
    assert_eq!(store.engine.value_file_bytes(), before.0, "the history needs all values");

    store.run(Request::Compact(revision)).unwrap();
    store.finish_work();
    store.engine.clean().unwrap();
    assert_eq!(super::read_all(&view, 151), keys);
    assert_eq!(super::read_all(&view, 2).len(), 1);
    drop(view);
    store.engine.clean().unwrap();
    store.engine.clean().unwrap();
    let used_bytes: usize = before.1.iter().map(|found| found.value.len()).sum();
    assert!(
        store.engine.value_file_bytes() < 5 * used_bytes as u64 / 2,
        "{}",
        store.engine.value_file_bytes()
    );
    assert_eq!(store.keys_at(revision), before.1);
}

#[test]
fn large_values_are_compared_kept_and_sorted() {
    let mut store = Store::new();
    store.change([put("a", &large(2)), put("b", &large(1))]);
    let keep = Operation::Put(Put { key: bytes("a"), value: None, lease: Some(0) });
    let compares = vec![compare(Keys::One(bytes("a")), Relation::Equal, Operand::Value(bytes(&large(2))))];
    let txn = Txn { compares, then: vec![keep], otherwise: vec![] };
    assert_eq!(store.view().decide(&txn).unwrap().branches, [true]);
    assert!(matches!(store.run(Request::Txn(txn)), Ok(Outcome::Txn(outcome)) if outcome.branches == [true]));

    let (view, mut values) = (store.view(), Vec::new());
    let query = Query { sort_by: SortBy::Value, ..Query::all(all()) };
    view.select(query.clone(), view.end(), |found| values.push(found.value)).unwrap();
    assert_eq!(values, [large(1), large(2)]);
    let mut keys = Vec::new();
    view.without_values()
        .select(query, view.end(), |found| keys.push((found.key, found.value.len())))
        .unwrap();
    assert_eq!(keys, [(bytes("b"), 0), (bytes("a"), 0)]);
}

#[test]
fn a_long_range_is_measured_without_most_values_and_read_from_there() {
    let mut store = Store::new();
    store.change([put("a", &large(1)), put("b", &large(2)), put("c", &large(3))]);
    let (view, length) = (store.view(), large(1).len());
    for sort_by in [SortBy::Key, SortBy::Value] {
        let mut lengths = Vec::new();
        let add = |found: KeyValue, value_bytes| lengths.push((found.value.len(), value_bytes));
        let selection = view.measure(Query { sort_by, ..Query::all(all()) }, view.end(), length + 2, add);
        assert_eq!(lengths, [(length, length), (length, length), (0, length)]);
        let selection = selection.unwrap().unwrap();
        for skipped in 0..=3 {
            let rest = selection.rows_after(skipped).unwrap().map(|found| found.unwrap().value);
            assert_eq!(rest.collect::<Vec<_>>(), [large(1), large(2), large(3)][skipped..]);
        }
    }
}
