//! Long histories, and their removal.

use raftmap_state::versioned::{
    GRACE_MS, Operation, Page, Position, REVISION_BYTES_MAX, Rejection, Request, Span, Watcher,
};
use raftmap_state::{Engine, StateError};

use super::{CHANGES, Store, all, delete, keeping, key_value, leased, nth_key, put, txn};
use crate::common::{at, bytes, write};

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
    for compacted in [128, 129, 130, 131, 200, 257, 258, 400] {
        store.run(Request::Compact(compacted)).unwrap();
        store.finish_work();
        assert_versions(&store, compacted - 1..=400);
    }
}

#[test]
fn a_read_far_in_the_past_skips_most_versions() {
    let store = a_key_with_versions(400);
    let row_key = [&[CHANGES][..], &200u64.to_be_bytes(), &[0; 8]].concat();
    store.engine.commit(vec![(row_key.into(), None)]).unwrap();
    assert_versions(&store, 2..=128);
    let missing = store.view().get(&bytes("a"), Position::after(200));
    assert!(matches!(missing, Err(StateError::Inconsistent(_))), "{missing:?}");
}

#[test]
fn compacted_rows_stay_for_the_grace_time_and_then_go_in_parts() {
    let mut store = Store::new();
    store.change((0..2_000).map(|nth| put(&nth_key(nth), "")));
    store.change([Operation::Delete(all())]);
    store.change([put("last", "")]);
    store.run(Request::Compact(4)).unwrap();
    assert_eq!(store.view().position_of(3), Err(Rejection::Compacted));
    store.advance_to(GRACE_MS - 1);
    assert_eq!(store.keys_at(2).len(), 2_000);
    let read = |store: &Store, next| {
        Watcher::new(all(), next).read(&store.view(), &Span::all(i64::MAX), usize::MAX).unwrap()
    };
    assert!(matches!(read(&store, 2), Page::Events(events) if events.len() == 4_001));

    assert_eq!(store.finish_work(), 4, "an entry visits 1,024 changes");
    assert_eq!(store.rows().len(), 4, "the counters, and three rows of the last key");
    assert_eq!(read(&store, 3), Page::Compacted(4));
    assert!(matches!(read(&store, 4), Page::Events(events) if events.len() == 1));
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
        counts.push(store.rows().len());
    }
    // The history time, its rounding and two grace times make 23 seconds.
    assert!(counts.iter().all(|count| *count < 26 * KEYS * 4 / 3), "{counts:?}");
    store.finish_work();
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
fn small_writes_share_the_removal_and_outpace_the_history() {
    const WRITES: usize = 4_000;
    let mut store = Store::new();
    let revision = (0..WRITES).map(|_| store.change([put("key", "old")])).last().unwrap();
    store.run(Request::Compact(revision)).unwrap();
    store.run(Request::Purge(revision)).unwrap();
    let left = store.rows().len();
    assert!((1_000..WRITES - 1_000).contains(&left), "a purge removes a large part at once: {left}");
    let mut rows = vec![left];
    while !store.view().has_removed(revision) {
        store.change([put("other", "new")]);
        rows.push(store.rows().len());
    }
    let per_write = rows.windows(2).map(|pair| pair[0].saturating_sub(pair[1])).collect::<Vec<_>>();
    assert!(per_write.iter().all(|removed| *removed <= 128), "{per_write:?}");
    // Each write changes three rows.
    assert!((left / 4..left / 2).contains(&per_write.len()), "{per_write:?}");
}

#[test]
fn watchers_get_the_latest_previous_values_from_memory() {
    let mut store = Store::new();
    store.server.machine.keep_changes(1 << 20);
    let created = store.change([put("a", "1"), put("b", "2"), put("c", "3")]);
    // The next request uses the positions of its changes again.
    assert!(store.run(txn([put("c", "4"), put("a", "4"), put("b", "4"), leased("d", "5", 7)])).is_err());
    let changed = store.change([put("e", "6"), put("b", "7"), delete("c")]);
    let is_creation = |key: &[u8]| key.starts_with(&[&[CHANGES][..], &created.to_be_bytes()].concat());
    let creations = store.rows().into_iter().filter(|(key, _)| is_creation(key)).map(|(key, _)| (key, None));
    store.engine.commit(creations.collect()).unwrap();

    let mut watcher = Watcher { previous: true, ..Watcher::new(all(), changed) };
    let Ok(Page::Events(events)) = watcher.read(&store.view(), &Span::all(changed), usize::MAX) else {
        panic!("the watcher has read the removed rows");
    };
    let previous: Vec<_> = events.into_iter().map(|event| event.previous).collect();
    let first = |key, value| Some(key_value(key, value, [created, created, 1, 0]));
    assert_eq!(previous, [None, first("b", "2"), first("c", "3")]);
}
