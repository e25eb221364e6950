//! The rows of feature level 9: their removal, and the rise to level 10.

use raftmap_state::versioned::{GRACE_MS, Import, Operation, Page, Rejection, Request, Span, Watcher};
use raftmap_state::{Body, LEVEL};

use super::{OLD_CHANGES, Store, all, delete, grant, key_value, leased, nth_key, put, range};
use crate::common::timeless;

#[test]
fn compacted_rows_stay_for_the_grace_time_and_then_go_in_parts() {
    let mut store = Store::at_level(9);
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
fn small_writes_share_the_removal_and_outpace_the_history() {
    const WRITES: usize = 4_000;
    let mut store = Store::at_level(9);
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

/// Requests with large and small values, on keys of which some have hundreds of versions.
fn write_some(store: &mut Store, steps: std::ops::Range<usize>) {
    for step in steps {
        let (key, value) = (nth_key(step % 5), step.to_string().repeat(step % 3 * 100));
        match step % 13 {
            0 => store.change([delete(&key), put("hot", &value)]),
            1 => store.change([Operation::Delete(range(&key, "l")), put(&key, &value)]),
            2 => store.change([leased(&key, &value, 1)]),
            _ => store.change([put("hot", &value), put(&key, "small")]),
        };
    }
}

#[test]
fn all_revisions_read_the_same_across_the_rise_of_the_level() {
    let [mut old, mut raised] = [(); 2].map(|()| Store::at_level(9));
    for store in [&mut old, &mut raised] {
        let keys = vec![key_value("imported", &"v".repeat(300), [1, 1, 7, 0])];
        store.run(Request::Import(Import { revision: 5, part: 0, leases: vec![], keys })).unwrap();
        store.run(grant(1, 1_000_000)).unwrap();
        write_some(store, 0..300);
    }
    let rows = raised.rows();
    raised.server.run(&timeless(Body::RaiseLevel(LEVEL))).unwrap();
    assert_eq!(raised.rows()[1..], rows[1..], "only the counters change");
    assert_eq!(raised.view().key_count(), Some(raised.keys_at(305).len() as u64));
    [&mut old, &mut raised].into_iter().for_each(|store| write_some(store, 300..400));

    for compacted in [6, 140, 305, 306, 307, 380] {
        for store in [&mut old, &mut raised] {
            store.run(Request::Compact(compacted)).unwrap();
            store.run(Request::Purge(compacted)).unwrap();
            while !store.view().has_removed(compacted) {
                store.advance_to(0);
            }
            store.engine.clean().unwrap();
        }
        (compacted - 1..=405)
            .for_each(|revision| assert_eq!(raised.keys_at(revision), old.keys_at(revision)));
        let watcher = Watcher { previous: true, ..Watcher::new(all(), compacted) };
        assert_eq!(raised.events(watcher.clone()), old.events(watcher));
        let has_old_rows =
            raised.rows().iter().any(|(key, _)| [OLD_CHANGES - 1, OLD_CHANGES].contains(&key[0]));
        assert_eq!(has_old_rows, compacted <= 305, "after a compaction at {compacted}");
    }
}
