//! Writes of many keys, the limits of one entry's work, and sessions.

use raftmap_raft::Payload;
use raftmap_state::limits::EXPIRED_KEYS_PER_ENTRY;
use raftmap_state::versioned::{Compare, Operand, Operation, Outcome, Rejection, Relation, Request, Txn};
use raftmap_state::{Refusal, SessionLimits};

use super::{Store, all, compare, delete, grant, keeping, leased, names, nth_key, put, range, txn};
use crate::common::{self, SMALL_SESSIONS, bytes, tag, tagged, timeless};

/// Counts around multiples of the 1,024 rows that are read at once.
const COUNTS: [usize; 4] = [1023, 1024, 1025, 2500];

fn holds(store: &mut Store, compare: Compare) -> bool {
    let txn = Txn { compares: vec![compare], ..Txn::default() };
    let decided = store.view().decide(&txn).unwrap();
    assert_eq!(store.run(Request::Txn(txn)), Ok(Outcome::Txn(decided.clone())));
    decided.branches[0]
}

#[test]
fn a_comparison_sees_each_key_of_a_large_range() {
    let mut store = Store::new();
    store.change((0..2500).map(|nth| put(&nth_key(nth), "same")));
    let are_same = || compare(all(), Relation::Equal, Operand::Value(bytes("same")));
    for nth in [0, 1023, 1024, 2047, 2048, 2499] {
        store.change([put(&nth_key(nth), "other")]);
        assert!(!holds(&mut store, are_same()), "key {nth}");
        store.change([put(&nth_key(nth), "same")]);
        assert!(holds(&mut store, are_same()));
    }
}

#[test]
fn a_delete_removes_a_large_range_in_one_revision() {
    for count in COUNTS {
        let mut store = Store::new();
        store.change((0..count).step_by(2).map(|nth| put(&nth_key(nth), "stored")).chain([put("l", "")]));
        let fresh = (1..count).step_by(2).map(|nth| put(&nth_key(nth), "from the same entry"));
        let answer = store.answer(txn(fresh.chain([Operation::Delete(range("k", "l"))])));
        let Ok(Outcome::Txn(outcome)) = answer.result else { panic!("{answer:?}") };
        assert_eq!((answer.revision, outcome.deleted), (3, vec![count as u64]));
        assert_eq!(names(&store.keys_at(3)), ["l"]);
        assert_eq!(store.keys_at(2).len(), count.div_ceil(2) + 1);
    }
}

#[test]
fn a_lease_ends_with_all_its_keys() {
    for (count, expires) in COUNTS.into_iter().flat_map(|count| [(count, false), (count, true)]) {
        let mut store = Store::new();
        store.run(grant(1, 5)).unwrap();
        store.run(grant(2, 60)).unwrap();
        store.change((0..count).map(|nth| leased(&nth_key(nth), "", 1)).chain([leased("other", "", 2)]));
        store.advance_to(4_999);
        assert_eq!(store.view().leased_keys(1).unwrap().len(), count);
        if expires {
            store.advance_to(5_000);
        } else {
            store.run(Request::Revoke(1)).unwrap();
        }
        let view = store.view();
        assert_eq!(
            (view.revision(), view.leases().unwrap(), view.leased_keys(1).unwrap()),
            (3, vec![2], vec![])
        );
        assert_eq!(names(&store.keys_at(3)), ["other"]);
    }
}

#[test]
fn an_entry_ends_a_limited_number_of_leases() {
    let mut store = Store::new();
    for lease in 1..=600 {
        store.run(grant(lease, 1)).unwrap();
    }
    store.advance_to(1_000);
    assert_eq!(store.view().leases().unwrap().len(), 600 - EXPIRED_KEYS_PER_ENTRY);
    assert_eq!(store.finish_work(), 2);
    assert_eq!(store.rows(), []);
}

/// Starts a new term, whose first command has this time.
fn elect_at(store: &mut Store, time_ms: u64) {
    store.server.append(Payload::Noop);
    store.advance_to(time_ms);
}

#[test]
fn after_an_outage_each_lease_has_its_time_to_live_once() {
    let mut store = Store::new();
    store.advance_to(1_000);
    store.run(grant(1, 5)).unwrap();
    store.run(grant(2, 5)).unwrap();
    elect_at(&mut store, 60_000);
    store.advance_to(61_000);
    assert_eq!(store.server.machine.next_deadline_ms(), Some(65_000));
    store.advance_to(64_999);
    assert_eq!(store.run(Request::Renew(2)), Ok(Outcome::Lease { ttl_seconds: 5 }));
    assert_eq!(store.view().leases().unwrap(), [1, 2]);

    elect_at(&mut store, 120_000);
    store.advance_to(121_000);
    assert_eq!(store.view().leases().unwrap(), [2], "lease 1 had its extension");
    store.advance_to(125_000);
    assert_eq!(store.view().leases().unwrap(), [0; 0]);
}

#[test]
fn a_short_interruption_gives_leases_their_time_to_live_or_below_level_11_its_length() {
    for (level, [first_ms, second_ms]) in [(10, [15_000, 20_000]), (11, [23_000, 32_000])] {
        let mut store = Store::at_level(level);
        store.run(grant(1, 11)).unwrap();
        store.run(grant(2, 20)).unwrap();
        store.advance_to(9_000);
        elect_at(&mut store, 12_000);
        for (time_ms, leases) in
            [(first_ms - 1, &[1, 2][..]), (first_ms, &[2]), (second_ms - 1, &[2]), (second_ms, &[])]
        {
            store.advance_to(time_ms);
            assert_eq!(store.view().leases().unwrap(), leases, "level {level}, at {time_ms}");
        }
    }
}

#[test]
fn a_write_whose_result_the_session_refuses_changes_nothing() {
    let mut store = Store::new();
    store.run(grant(1, 60)).unwrap();
    store.change([leased("a", "1", 1), put("b", "1")]);
    let limits = SessionLimits { kept_bytes_max: 1, idle_expiry_ms: 60_000, ..SMALL_SESSIONS };
    let session = store.server.open_session(limits);
    store.server.run(&timeless(tagged(common::put("first", "result"), tag(session, 1)))).unwrap();
    store.advance_to(500);
    let before = (store.rows(), store.server.machine.next_deadline_ms());
    for request in [
        txn([put("a", "2"), delete("b"), put("c", "1")]),
        grant(2, 1),
        Request::Renew(1),
        Request::Revoke(1),
        Request::Compact(2),
    ] {
        let result = store.server.run(&timeless(tagged(keeping(1, request.clone()), tag(session, 2))));
        assert_eq!(result, Err(Refusal::KeptAnswersFull { limit: 1 }), "{request:?}");
        assert_eq!((store.rows(), store.server.machine.next_deadline_ms()), before, "{request:?}");
    }
    assert_eq!(store.run(Request::Renew(2)), Err(Rejection::LeaseNotFound));
    assert_eq!(store.change([leased("c", "1", 1)]), 3);
}

#[test]
fn an_unused_map_has_no_rows_and_no_work() {
    let mut store = Store::new();
    store.server.write(common::put("a", "1")).unwrap();
    store.advance_to(1 << 40);
    assert_eq!(store.change([delete("a")]), 1);
    store.history_seconds = 1;
    assert_eq!(store.run(txn([put("a", "1"), leased("b", "1", 9)])), Err(Rejection::LeaseNotFound));
    assert_eq!((store.rows(), store.server.machine.next_deadline_ms()), (vec![], None));
    assert_eq!((store.view().revision(), store.view().compacted()), (1, 0));
}
