//! Long histories, and their removal.

use raftmap_state::versioned::{
    Event, GRACE_MS, Operation, Page, Position, REVISION_BYTES_MAX, Request, Span, Watcher,
};
use raftmap_state::{Engine, StateError};

use super::{HISTORY, Store, all, delete, keeping, key_value, nth_key, put, range, txn};
use crate::common::{at, bytes, content_digest, write};

/// A key that is set in each revision, to the number of that revision.
fn a_key_with_versions(last_revision: i64) -> Store {
    let mut store = Store::new();
    for revision in 2..=last_revision {
        store.change([put("a", &revision.to_string())]);
    }
    store
}

fn assert_versions(store: &Store, revisions: impl Iterator<Item = i64>) {
    for revision in revisions {
        assert_eq!(
            store.keys_at(revision),
            [key_value("a", &revision.to_string(), [2, revision, revision - 1, 0])]
        );
    }
}

#[test]
fn each_of_many_versions_can_be_read() {
    let mut store = a_key_with_versions(400);
    assert_versions(&store, 2..=400);
    store.change([delete("a")]);
    store.change([put("a", "again")]);
    assert_versions(&store, 2..=400);
    assert_eq!((store.keys_at(1), store.keys_at(401)), (vec![], vec![]));
}

#[test]
fn no_read_follows_a_shortcut_to_a_removed_version() {
    let mut store = a_key_with_versions(400);
    for compacted in [16, 17, 18, 19, 200, 256, 257, 258, 259, 400] {
        store.run(Request::Compact(compacted)).unwrap();
        store.finish_work();
        store.engine.clean().unwrap();
        assert_versions(&store, compacted - 1..=400);
    }
}

#[test]
fn a_read_far_in_the_past_skips_most_versions() {
    let store = a_key_with_versions(400);
    let row_key = [&[HISTORY][..], &200u64.to_be_bytes(), &[0; 8]].concat();
    store.engine.commit(vec![(row_key.into(), None)]).unwrap();
    assert_versions(&store, 2..=192);
    let missing = store.view().get(&bytes("a"), Position::after(199));
    assert!(matches!(missing, Err(StateError::Inconsistent(_))), "{missing:?}");
}

#[test]
fn a_purge_ends_the_grace_time_of_compacted_revisions_only() {
    let mut store = Store::new();
    for value in ["2", "3", "4", "5", "6"] {
        store.change([put("key", value)]);
    }
    store.run(Request::Compact(5)).unwrap();
    let kept_from = |store: &Store| (1..).find(|first| store.view().keeps(Position::start_of(*first)));
    assert!(!store.view().has_removed(3));
    store.run(Request::Purge(3)).unwrap();
    assert_eq!(kept_from(&store), Some(3));
    store.run(Request::Purge(i64::MAX)).unwrap();
    store.run(Request::Purge(i64::MIN)).unwrap();
    assert_eq!(kept_from(&store), Some(5));
    assert!(store.view().has_removed(5) && !store.view().has_removed(6));
    assert_eq!(store.keys_at(5).len(), 1);
}

#[test]
fn a_purge_of_everything_frees_what_the_compacted_revision_deleted() {
    for later_writes in [0, 1] {
        let mut store = Store::new();
        store.change([put("a", &"v".repeat(1 << 20)), put("b", "v")]);
        let deleted = store.change([Operation::Delete(range("a", "b"))]);
        let revision = (0..later_writes).fold(deleted, |_, _| store.change([put("b", "later")]));
        assert!(!store.view().keeps_much_for_compacted().unwrap());
        store.run(Request::Compact(deleted)).unwrap();
        store.finish_work();
        assert!(store.view().keeps_much_for_compacted().unwrap());

        for _ in 0..2 {
            assert_eq!(store.answer(Request::Purge(i64::MAX)).revision, revision);
            store.engine.clean().unwrap();
        }
        assert_eq!((store.engine.value_file_bytes(), store.keys_at(deleted).len()), (0, 1));
        assert!(!store.view().keeps_much_for_compacted().unwrap());
        let late = Watcher::new(all(), deleted).read(&store.view(), &Span::all(i64::MAX), usize::MAX);
        assert_eq!(late.unwrap(), Page::Compacted(deleted + 1));
        let last = store.change([put("b", "new")]);
        assert_eq!(store.events(Watcher::new(all(), deleted + 1)).len(), later_writes + 1);
        store.run(Request::Compact(last)).unwrap();
        store.finish_work();
        assert_eq!(store.view().kept_from(), last);
    }
}

#[test]
fn below_level_16_a_purge_of_everything_adds_a_revision() {
    let mut store = Store::at_level(15);
    store.change([put("a", &"v".repeat(10_000)), put("b", "v")]);
    let revision = store.change([Operation::Delete(range("a", "b"))]);
    store.run(Request::Compact(revision)).unwrap();
    store.finish_work();
    store.engine.clean().unwrap();
    assert!(store.engine.value_file_bytes() > 10_000, "a watch can still get the previous value");

    assert_eq!(store.answer(Request::Purge(i64::MAX)).revision, revision + 1);
    store.engine.clean().unwrap();
    store.engine.clean().unwrap();
    assert_eq!((store.engine.value_file_bytes(), store.keys_at(revision + 1).len()), (0, 1));
    store.change([put("b", "new")]);
    assert_eq!(store.events(Watcher::new(all(), revision + 1)).len(), 1);
}

#[test]
fn rows_stay_bounded_under_constant_rewriting() {
    const KEYS: usize = 100;
    let mut store = Store { history_seconds: 2, ..Store::new() };
    let mut counts = Vec::new();
    // Each entry is a large write, so no idle entry helps with the removal.
    for second in 0..120 {
        let operations = (0..KEYS)
            .map(|nth| if (second + nth) % 3 == 0 { delete(&nth_key(nth)) } else { put(&nth_key(nth), "") });
        let request = keeping(store.history_seconds, txn(operations));
        store.server.run(&at(1_000 * second as u64, write(request))).unwrap();
        store.engine.clean().unwrap();
        counts.push(store.rows().len());
    }
    // The history time, its rounding and two grace times make 23 seconds.
    assert!(counts.iter().all(|count| *count < 26 * KEYS * 4 / 3), "{counts:?}");
    store.finish_work();
    store.engine.clean().unwrap();
    assert!(store.rows().len() < 4 * KEYS);
}

#[test]
fn a_watcher_skips_a_revision_that_is_too_large_as_if_it_were_compacted() {
    let mut store = Store::new();
    let value = "v".repeat(REVISION_BYTES_MAX / 32);
    for nth in 0..33 {
        store.change([put(&format!("large/{nth}"), &value)]);
    }
    let small = store.change([put("small", "1")]);
    let large = store.change([Operation::Delete(all())]);
    let read = |watcher: &mut Watcher| watcher.read(&store.view(), &Span::all(i64::MAX), usize::MAX).unwrap();
    let count = |page| if let Page::Events(events) = page { events.len() } else { panic!("{page:?}") };

    let mut watcher = Watcher { previous: true, ..Watcher::new(all(), small) };
    assert_eq!(watcher.read_if_small(&store.view(), &Span::all(i64::MAX), 1000).unwrap(), None);
    assert_eq!((count(read(&mut watcher)), watcher.next), (1, large));
    assert_eq!(read(&mut watcher), Page::Compacted(large + 1));
    assert_eq!(count(read(&mut Watcher::new(all(), large))), 34, "without previous values, it is small");
}

#[test]
fn compacted_rows_stay_for_the_grace_time_and_then_cost_no_entry() {
    let mut store = Store::new();
    store.change((0..1_000).map(|nth| put(&nth_key(nth), "")));
    store.change([Operation::Delete(all())]);
    store.change([put("last", "")]);
    store.run(Request::Compact(4)).unwrap();
    store.advance_to(GRACE_MS - 1);
    store.engine.clean().unwrap();
    assert_eq!(store.keys_at(2).len(), 1_000);
    assert_eq!(store.events(Watcher::new(all(), 2)).len(), 2_001);

    assert_eq!(store.finish_work(), 1, "only the grace time ends");
    let digest = content_digest(&store.server.machine);
    store.engine.clean().unwrap();
    assert_eq!(store.rows().len(), 4, "the counters, and three rows of the last key");
    assert_eq!(
        content_digest(&store.server.machine),
        digest,
        "servers agree whether they have cleaned or not"
    );
    assert_eq!(store.events(Watcher::new(all(), 4)).len(), 1);
}

#[test]
fn lagging_watchers_share_one_pass() {
    let mut store = Store::new();
    store.server.machine.keep_changes(1 << 20);
    for _ in 0..10 {
        store.change((0..100).map(|nth| put(&nth_key(nth), "")));
    }
    let quiet = store.change([put("quiet/1", "1"), put("quiet/2", "2")]);
    assert_eq!(store.events(Watcher::new(range("quiet/1", "quiet/2"), 2)).len(), 1);
    // No later watcher reads these rows unless they concern it.
    let busy = store.rows().into_iter().filter(|(key, _)| key[0] == HISTORY && key[8] < 5);
    store.engine.commit(busy.map(|(key, _)| (key, Some(bytes("unreadable")))).collect()).unwrap();
    let events = store.events(Watcher::new(range("quiet/2", ""), 3));
    assert_eq!(events, [Event { current: key_value("quiet/2", "2", [quiet, quiet, 1, 0]), previous: None }]);
}

#[test]
fn an_old_read_visits_only_the_deletions_of_its_range() {
    const DELETED: u8 = 27;
    let mut store = Store::new();
    let revision = store.change(["a", "b", "c", "x", "y"].map(|key| put(key, key)));
    store.change([delete("b"), delete("x"), delete("y")]);
    let others = store.rows().into_iter().filter(|(key, _)| key[0] == DELETED && key[1] >= b'x');
    store.engine.commit(others.map(|(key, _)| (key, Some(bytes("")))).collect()).unwrap();
    let (view, at) = (store.view(), Position::after(revision));
    let found: Vec<_> = view.rows(&range("a", "x"), at).unwrap().map(|found| found.unwrap().value).collect();
    assert_eq!((found, view.count(&range("a", "x"), at).unwrap()), (["a", "b", "c"].map(bytes).into(), 3));
    assert!(view.count(&all(), at).is_err());
}
