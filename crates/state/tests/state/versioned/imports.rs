//! Imports of another store's keys.

use raftmap_state::versioned::{
    Event, Import, KeyValue, Operation, Outcome, Page, Rejection, Request, Span, Watcher,
};

use super::{Store, all, delete, key_value, names, put};

const REVISION: i64 = 100;

/// `a` and `b` were written in the same revision.
fn keys() -> [KeyValue; 3] {
    [
        key_value("a", "1", [2, 3, 2, 0]),
        key_value("b", "2", [3, 3, 1, 7]),
        key_value("c", "3", [2, 99, 50, 7]),
    ]
}

fn part(leases: &[(i64, u64)], keys: &[KeyValue]) -> Request {
    Request::Import(Import { revision: REVISION, part: 0, leases: leases.to_vec(), keys: keys.to_vec() })
}

fn import_all(store: &mut Store) {
    for request in [part(&[(7, 60)], &keys()[..2]), part(&[], &keys()[2..])] {
        let answer = store.answer(request);
        assert_eq!((answer.revision, answer.result), (REVISION, Ok(Outcome::Done)));
    }
}

#[test]
fn a_late_copy_of_a_part_does_not_bring_back_a_deleted_key() {
    let mut store = Store::new();
    let numbered =
        |part, key| Request::Import(Import { revision: REVISION, part, leases: vec![], keys: vec![key] });
    let (put, deletion) = (key_value("a", "1", [2, 3, 2, 0]), key_value("a", "", [0, 4, 0, 0]));
    for request in [numbered(1, put.clone()), numbered(2, deletion.clone()), numbered(2, deletion)] {
        store.run(request).unwrap();
    }
    assert_eq!(store.run(numbered(1, put.clone())), Err(Rejection::InUse));
    assert_eq!(store.keys_at(REVISION), []);
    store.run(part(&[], &[])).unwrap();
    store.run(numbered(1, put.clone())).unwrap();
    assert_eq!(store.keys_at(REVISION), [put], "a later run counts anew");
}

#[test]
fn parts_keep_their_revisions_and_leases_and_can_be_repeated() {
    let mut store = Store::new();
    import_all(&mut store);
    let rows = store.rows();
    import_all(&mut store);
    assert_eq!(store.rows(), rows);
    assert_eq!(store.keys_at(REVISION), keys());
    let view = store.view();
    assert_eq!(view.count(&all(), view.end()).unwrap(), 3);
    assert_eq!(view.position_of(REVISION - 1), Err(Rejection::Compacted));
    assert_eq!(
        Watcher::new(all(), REVISION - 1).read(&view, &Span::all(i64::MAX), 0).unwrap(),
        Page::Compacted(REVISION)
    );
    assert_eq!(
        Watcher::new(all(), REVISION).read(&view, &Span::all(i64::MAX), 0).unwrap(),
        Page::Events(vec![])
    );
    store.advance_to(60_000);
    assert_eq!(names(&store.keys_at(REVISION + 1)), ["a"]);
}

#[test]
fn imported_keys_have_a_history_from_then_on() {
    let mut store = Store::new();
    // These changes have the same revisions as imported keys.
    store.change([put("a", "old"), put("z", "old")]);
    store.change([put("a", "older"), delete("z")]);
    store.change([delete("a")]);
    import_all(&mut store);
    assert_eq!(store.change([put("a", "new"), delete("b")]), REVISION + 1);
    assert_eq!(store.keys_at(REVISION), keys());

    let [a, b, _] = keys();
    let events = vec![
        Event { current: key_value("a", "new", [2, REVISION + 1, 3, 0]), previous: Some(a) },
        Event { current: key_value("b", "", [0, REVISION + 1, 0, 0]), previous: Some(b) },
    ];
    let mut watcher = Watcher { previous: true, ..Watcher::new(all(), REVISION) };
    assert_eq!(watcher.read(&store.view(), &Span::all(i64::MAX), usize::MAX).unwrap(), Page::Events(events));

    store.change([Operation::Delete(all())]);
    let revision = store.change([put("last", "")]);
    store.run(Request::Compact(revision)).unwrap();
    store.finish_work();
    store.engine.clean().unwrap();
    assert_eq!(store.rows().len(), 4, "the counters, and three rows of the last key");
}

fn assert_rejected(store: &mut Store, request: Request, rejection: Rejection) {
    let rows = store.rows();
    assert_eq!(store.run(request), Err(rejection));
    assert_eq!(store.rows(), rows);
}

#[test]
fn later_parts_replace_and_delete_keys_without_leaving_rows() {
    let mut store = Store::new();
    import_all(&mut store);
    let [_, _, c] = keys();
    let (a, b) = (key_value("a", "again", [5, 6, 2, 7]), key_value("b", "", [0, 4, 0, 0]));
    let changes = [a.clone(), b, key_value("absent", "", [0, 4, 0, 0])];
    for _ in 0..2 {
        store.run(part(&[], &changes)).unwrap();
        assert_eq!(store.keys_at(REVISION), [a.clone(), c.clone()]);
    }
    assert_eq!(store.view().leased_keys(7).unwrap(), ["a", "c"]);
    assert_eq!(store.rows().len(), 8, "the counters, the lease, and three rows of each key");
    assert_rejected(&mut store, part(&[], &keys()[..1]), Rejection::InUse);
    assert_rejected(&mut store, part(&[], &[key_value("a", "", [0, 6, 0, 0])]), Rejection::InUse);
}

#[test]
fn an_import_does_not_replace_the_key_of_a_client() {
    let mut store = Store::new();
    while store.change([put("other", "")]) < 10 {}
    store.change([put("a", "")]);
    while store.change([put("other", "")]) < REVISION {}
    store.run(Request::Compact(REVISION)).unwrap();
    assert_rejected(&mut store, part(&[], &[key_value("a", "", [0, 50, 0, 0])]), Rejection::InUse);
}

#[test]
fn a_map_in_use_rejects_an_import() {
    let mut store = Store::new();
    store.change([put("other", "")]);
    assert_rejected(&mut store, part(&[], &keys()[..1]), Rejection::InUse);

    let mut store = Store::new();
    while store.change([put("other", ""), delete("other")]) < REVISION {}
    assert_rejected(&mut store, part(&[], &keys()[..1]), Rejection::InUse);

    let mut store = Store::new();
    store.run(part(&[], &keys()[..1])).unwrap();
    let conflicting = [key_value("new", "", [2, 2, 1, 0]), key_value("a", "other", [2, 3, 2, 0])];
    assert_rejected(&mut store, part(&[(8, 1)], &conflicting), Rejection::InUse);
    assert_rejected(
        &mut store,
        Request::Import(Import { revision: REVISION + 1, ..Import::default() }),
        Rejection::InUse,
    );
    store.change([put("other", "")]);
    assert_rejected(&mut store, part(&[(7, 60)], &keys()[1..]), Rejection::InUse);
}

#[test]
fn a_key_without_its_lease_rejects_the_whole_part() {
    let mut store = Store::new();
    assert_rejected(&mut store, part(&[(8, 60)], &keys()), Rejection::LeaseNotFound);
    assert_eq!(store.run(Request::Renew(8)), Err(Rejection::LeaseNotFound));
    assert_eq!(store.change([put("a", "")]), 2);
}
