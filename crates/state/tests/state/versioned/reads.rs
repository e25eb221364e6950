//! Queries, and gets and scans of the map `etcd`.

use std::cmp::Reverse;

use bytes::Bytes;
use raftmap_state::versioned::{KeyValue, Operation, Position, Put, Query, SortBy};
use raftmap_state::{Get, MapName, Scan};

use super::{Store, all, delete, grant, leased, names, nth_key, put, range};
use crate::common::{self, ANSWER_BYTES_MAX, bytes, record, scan_map};

/// The selected keys, the count, and whether there are more.
fn select(store: &Store, query: Query, revision: i64) -> (Vec<KeyValue>, u64, bool) {
    let mut keys = Vec::new();
    let at = Position::after(revision);
    let count = store.view().count(&query.keys, at).unwrap();
    let selection = store.view().select(query, at, |found| keys.push(found));
    let selection = selection.unwrap().unwrap();
    assert_eq!(selection.rows_after(0).unwrap().map(Result::unwrap).collect::<Vec<_>>(), keys);
    assert!(selection.count == Some(count) || selection.count.is_none() && selection.more);
    (keys, count, selection.more)
}

#[test]
fn queries_sort_filter_limit_and_count() {
    let mut store = Store::new();
    for (key, value) in [("c", "1"), ("a", "9"), ("d", "2"), ("b", "2"), ("a", "3"), ("c", "1"), ("a", "3")] {
        store.change([put(key, value)]);
    }
    let revision = store.view().revision();
    // The queries read the past.
    store.change([delete("b"), put("c", "7"), put("e", "0")]);
    let any = || Query::all(all());
    let sorted = |sort_by, descending| Query { sort_by, descending, ..any() };
    for (query, keys, count, more) in [
        (any(), "abcd", 4, false),
        (sorted(SortBy::Key, true), "dcba", 4, false),
        (sorted(SortBy::Version, false), "bdca", 4, false),
        (sorted(SortBy::Version, true), "acbd", 4, false),
        (sorted(SortBy::CreateRevision, false), "cadb", 4, false),
        (sorted(SortBy::ModRevision, true), "acbd", 4, false),
        (sorted(SortBy::Value, false), "cbda", 4, false),
        (Query { limit: 4, ..any() }, "abcd", 4, false),
        (Query { limit: 1, ..any() }, "a", 4, true),
        (Query { limit: 0, ..any() }, "", 4, true),
        (Query { limit: 2, ..sorted(SortBy::CreateRevision, true) }, "bd", 4, true),
        (Query { mod_revisions: 5..=7, limit: 2, ..any() }, "bc", 4, false),
        (Query { create_revisions: 3..=4, ..sorted(SortBy::Value, false) }, "da", 4, false),
        (Query::all(range("b", "d")), "bc", 2, false),
        (Query::all(range("d", "b")), "", 0, false),
    ] {
        let (found, found_count, found_more) = select(&store, query.clone(), revision);
        assert_eq!(
            (names(&found).concat(), found_count, found_more),
            (keys.into(), count, more),
            "{query:?}"
        );
    }
}

#[test]
fn a_limited_sort_of_many_keys_keeps_equal_ones_in_order() {
    let mut store = Store::new();
    let revision = store.change((0..3_000).map(|nth| put(&nth_key(nth), &format!("{:03}", nth * 7 % 500))));
    let mut expected = store.keys_at(revision);
    expected.sort_by_key(|found| Reverse(found.value.clone()));
    for limit in [1, 20, 700, 2_999] {
        let query = Query { sort_by: SortBy::Value, descending: true, limit, ..Query::all(all()) };
        assert!(
            select(&store, query, revision) == (expected[..limit].to_vec(), 3_000, true),
            "limit {limit}"
        );
    }
}

#[test]
fn a_sort_by_value_is_limited_to_64_mib() {
    let mut store = Store::new();
    let value = Bytes::from(vec![0; 1 << 20]);
    for nth in 0..65 {
        store.change([Operation::Put(Put {
            key: nth_key(nth).into(),
            value: Some(value.clone()),
            lease: Some(0),
        })]);
    }
    let view = store.view();
    let fits = |sort_by, limit| {
        view.select(Query { sort_by, limit, ..Query::all(all()) }, view.end(), drop).unwrap().is_some()
    };
    assert!(!fits(SortBy::Value, usize::MAX));
    assert!(fits(SortBy::Value, 10) && fits(SortBy::ModRevision, usize::MAX));
}

#[test]
fn gets_and_scans_read_the_current_values() {
    let (mut store, etcd) = (Store::new(), MapName::versioned());
    assert_eq!(store.server.machine.reader().maps().unwrap(), []);
    store.server.write(common::put("a", "of the default map")).unwrap();
    store.run(grant(1, 60)).unwrap();
    store.change([put("a", "1"), put("b", "1"), leased("c", "1", 1), put("d", "1")]);
    store.change([put("a", "2"), delete("b")]);
    let machine = &store.server.machine;
    assert_eq!(machine.reader().maps().unwrap(), [MapName::default(), etcd.clone()]);
    assert_eq!(store.server.keys(), ["a"]);

    let [a, c, d] = [record("a", "2", 3), record("c", "1", 2), record("d", "1", 2)];
    let get = Get { keys: vec![bytes("a"), bytes("b")] };
    let got = machine.reader().open_view().unwrap().get_in(&etcd, &get, ANSWER_BYTES_MAX).unwrap();
    assert_eq!(got.records, [Some(a.clone()), None]);
    for (scan, expected) in [
        (Scan::default(), vec![a, c.clone(), d.clone()]),
        (Scan { reverse: true, limit: 2, ..Scan::default() }, vec![d, c]),
        (
            Scan { start: bytes("b"), end: bytes("d"), keys_only: true, ..Scan::default() },
            vec![record("c", "", 2)],
        ),
    ] {
        assert_eq!(scan_map(machine, &etcd, &scan), expected, "{scan:?}");
    }
}
