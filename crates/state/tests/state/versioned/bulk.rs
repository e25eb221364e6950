//! Deletions of more keys than one entry may change.

use raftmap_state::versioned::{Changed, Import, Keys, Operation, Outcome, Position, Request, Watcher};
use raftmap_state::{Damage, KeyRange, MapName, Scan};

use super::{Store, all, grant, keeping, key_value, leased, names, nth_key, put, range, txn};
use crate::common::{at, bytes, content_digest, open, scan_map, write};

const KEYS: usize = 10_000;

/// Has `KEYS` keys with lease 1, and the keys `a` and `z` without a lease.
fn a_store_with_many_keys() -> Store {
    let mut store = Store::new();
    store.run(grant(1, 60)).unwrap();
    store.change((0..KEYS).map(|nth| leased(&nth_key(nth), "v", 1)).chain([put("a", "v"), put("z", "v")]));
    store
}

fn both_kinds() -> [Request; 2] {
    [txn([Operation::Delete(range("k", "l"))]), Request::Revoke(1)]
}

#[test]
fn all_keys_go_in_one_revision_and_their_rows_in_steps() {
    for request in both_kinds() {
        let mut store = a_store_with_many_keys();
        let (before, rows) = (store.keys_at(2), store.rows().len());
        let answer = store.answer(request);
        if let Ok(Outcome::Txn(outcome)) = answer.result {
            assert_eq!(outcome.deleted, [KEYS as u64]);
        }
        assert!(store.rows().len().abs_diff(rows) < 5, "the request itself removes no rows");
        let mut entries = 0;
        loop {
            let view = store.view();
            assert_eq!((view.revision(), view.count(&all(), view.end()).unwrap()), (3, 2));
            assert_eq!(names(&store.keys_at(3)), ["a", "z"]);
            assert_eq!(
                scan_map(&store.server.machine, &MapName::new("etcd").unwrap(), &Scan::default()).len(),
                2
            );
            assert_eq!(
                (view.get(&bytes("k09999"), view.end()).unwrap(), view.leased_keys(1).unwrap()),
                (None, vec![])
            );
            assert_eq!(
                (store.keys_at(2) == before, view.count(&all(), Position::after(2)).unwrap()),
                (true, 10_002)
            );
            let events = store.events(Watcher { previous: true, ..Watcher::new(all(), 3) });
            assert!(events.iter().all(|event| event.is_deletion() && event.current.mod_revision == 3));
            assert!(
                events.into_iter().filter_map(|event| event.previous).eq(before[1..=KEYS].iter().cloned())
            );
            if store.server.machine.next_deadline_ms() != Some(0) {
                break;
            }
            store.advance_to(0);
            entries += 1;
        }
        assert_eq!(
            (entries, store.view().key_count()),
            (5, Some(2)),
            "an idle entry removes about 2,000 keys"
        );
    }
}

#[test]
fn writes_continue_meanwhile_and_finish_the_removal_by_themselves() {
    for request in both_kinds() {
        let mut store = a_store_with_many_keys();
        store.run(request).unwrap();
        let _exists = store.run(grant(1, 60));
        let again = store.change([leased("k09000", "again", 1)]);
        let mut writes = 0;
        while store.server.machine.next_deadline_ms() == Some(0) {
            store.change([put("z", "v")]);
            writes += 1;
        }
        assert!((KEYS / 10..KEYS / 4).contains(&writes), "each write removes about eight keys: {writes}");
        assert_eq!(store.keys_at(again)[1], key_value("k09000", "again", [again, again, 1, 1]));
        assert_eq!((store.keys_at(2).len(), store.view().key_count()), (KEYS + 2, Some(3)));
    }
}

#[test]
fn large_transactions_do_not_outpace_the_removal() {
    let mut store = a_store_with_many_keys();
    store.run(Request::Revoke(1)).unwrap();
    for first in (0..KEYS).step_by(500) {
        store.change((first..first + 500).map(|nth| put(&format!("new{nth}"), "v")));
    }
    assert_eq!(store.view().key_count(), Some(KEYS as u64 + 2));
}

#[test]
fn a_crash_at_any_step_changes_nothing() {
    let mut store = a_store_with_many_keys();
    store.server.machine.persist().unwrap();
    store.run(txn([Operation::Delete(range("k", "l"))])).unwrap();
    store.finish_work();
    let (log, machine) = (&store.server.log, &store.server.machine);
    for seed in 0..8 {
        let mut restarted = open(store.engine.crash(seed, Damage::None));
        restarted.apply(&log[usize::try_from(restarted.applied().index.0).unwrap()..]).unwrap();
        assert_eq!(restarted.running_digest(), machine.running_digest());
        assert_eq!(content_digest(&restarted), content_digest(machine));
    }
}

#[test]
fn watchers_are_compared_with_one_change() {
    for (request, end) in both_kinds().into_iter().zip(["l", "k09999\0"]) {
        let mut store = a_store_with_many_keys();
        let start = if end == "l" { "k" } else { "k00000" };
        store.run(request).unwrap();
        let mut changes = Vec::new();
        let compared = store.view().compare(2, 1000, |_, changed| changes.push(changed.clone())).unwrap();
        assert_eq!(changes, [Changed::Within(KeyRange { start: bytes(start), end: bytes(end) })]);
        assert!(compared.left_out.is_empty());
        assert_eq!(store.events(Watcher::new(Keys::One(bytes("k00007")), 3)).len(), 1);
        assert_eq!(store.events(Watcher::new(range("k09990", ""), 3)).len(), 10);
    }
}

#[test]
fn an_import_can_follow_at_once() {
    let mut store = a_store_with_many_keys();
    store.change([Operation::Delete(all())]);
    let keys = vec![key_value("k09000", "imported", [2, 2, 1, 0])];
    store.run(Request::Import(Import { revision: 9, part: 0, leases: vec![], keys: keys.clone() })).unwrap();
    assert_eq!(store.keys_at(9), keys);
    store.finish_work();
    assert_eq!(store.keys_at(9), keys);
}

#[test]
fn a_batch_of_many_deletions_is_committed_in_parts() {
    let mut store = a_store_with_many_keys();
    store.server.machine.persist().unwrap();
    for first in (0..KEYS).step_by(1_000) {
        let delete = Operation::Delete(range(&nth_key(first), &nth_key(first + 1_000)));
        store.server.append_command(&at(0, write(keeping(0, txn([delete])))));
    }
    assert_eq!(store.server.catch_up(usize::MAX).len(), 10);
    let revision = |seed| {
        open(store.engine.crash(seed, Damage::None)).reader().open_versioned_view().unwrap().revision()
    };
    assert!((0..20).map(revision).any(|revision| (3..12).contains(&revision)));
}
