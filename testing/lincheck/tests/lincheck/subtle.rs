//! Histories that are wrong in subtle ways, each next to a similar one that is linearizable.

use raftmap_lincheck::{Condition, Expected, Operation, Options, Request, Step, Verdict, check};

use crate::build::{
    bytes, delete, done_txn, exists, get, get_all, has_revision, has_value, put, put_all, record, scan,
    step_get, step_put, swap, txn, unknown, unknown_delete, unknown_put,
};
use crate::independent::{Revisions, is_linearizable};

fn assert_linearizable(history: &[Operation]) {
    let verdict = check(history, &Options::default());
    assert!(verdict.is_linearizable(), "{verdict}");
    assert!(is_linearizable(history, Revisions::Ignored));
}

/// Only the revisions are wrong: another order of the operations would explain all values.
fn assert_only_revisions_are_wrong(history: &[Operation]) {
    let verdict = check(history, &Options::default());
    assert!(matches!(verdict, Verdict::NotLinearizable(_)), "{verdict}");
    assert!(is_linearizable(history, Revisions::Ignored));
}

fn assert_not_linearizable(history: &[Operation]) {
    let verdict = check(history, &Options::default());
    assert!(matches!(verdict, Verdict::NotLinearizable(_)), "{verdict}");
    assert!(!is_linearizable(history, Revisions::Ignored));
}

#[test]
fn a_stale_read_after_a_failover() {
    let writes = [put(1, (0, 10), "k", "a", 1), put(1, (20, 30), "k", "b", 2)];
    let read_at = |call| get(2, (call, call + 10), "k", record("a", 1), 1);
    assert_linearizable(&[&writes[..], &[read_at(25)]].concat());
    assert_not_linearizable(&[&writes[..], &[read_at(31)]].concat());
}

#[test]
fn a_lost_update() {
    let first = put(1, (0, 10), "k", "a", 1);
    let second = done_txn(1, (20, 40), swap("k", 1, "b"), (true, &[record("a", 1)]), 2);
    let third = |succeeded, results: &[_]| done_txn(2, (20, 40), swap("k", 1, "c"), (succeeded, results), 3);
    assert_linearizable(&[first.clone(), second.clone(), third(false, &[])]);
    assert_not_linearizable(&[first, second, third(true, &[record("a", 1)])]);
}

#[test]
fn a_write_that_is_applied_twice_restores_an_older_value() {
    let writes = [put(1, (0, 10), "k", "a", 1), put(2, (20, 30), "k", "b", 2)];
    assert_linearizable(&[&writes[..], &[get(3, (40, 50), "k", record("b", 2), 2)]].concat());
    assert_not_linearizable(&[&writes[..], &[get(3, (40, 50), "k", record("a", 3), 3)]].concat());
}

#[test]
fn a_read_from_the_future() {
    let read = get(2, (0, 10), "k", record("a", 1), 1);
    assert_linearizable(&[read.clone(), put(1, (5, 30), "k", "a", 1)]);
    assert_not_linearizable(&[read, put(1, (20, 30), "k", "a", 1)]);
}

#[test]
fn a_value_that_was_never_written() {
    assert_linearizable(&[unknown_put(1, 0, "k", "a"), get(2, (20, 30), "k", record("a", 1), 1)]);
    assert_not_linearizable(&[unknown_put(1, 0, "k", "a"), get(2, (20, 30), "k", record("b", 1), 1)]);
}

#[test]
fn an_acknowledged_write_that_vanished() {
    let write = put(1, (0, 10), "k", "a", 1);
    assert_linearizable(&[write.clone(), delete(1, (12, 15), "k", 1, 2), get(2, (20, 30), "k", None, 2)]);
    assert_linearizable(&[write.clone(), unknown_delete(1, 12, "k"), get(2, (20, 30), "k", None, 2)]);
    assert_not_linearizable(&[write, get(2, (20, 30), "k", None, 1)]);
}

#[test]
fn an_unknown_write_that_is_visible_and_then_not() {
    let begin = [put(1, (0, 10), "k", "a", 1), unknown_put(2, 12, "k", "b")];
    let reads = |found: [_; 3]| {
        let read = |(nth, (value, revision))| {
            let call = 20 + 20 * nth as u64;
            get(3, (call, call + 10), "k", record(value, revision), 1 + nth as u64)
        };
        found.into_iter().enumerate().map(read).collect::<Vec<_>>()
    };
    assert_linearizable(&[&begin[..], &reads([("a", 1), ("b", 2), ("b", 2)])].concat());
    assert_not_linearizable(&[&begin[..], &reads([("b", 2), ("a", 1), ("b", 2)])].concat());
}

#[test]
fn a_scan_that_mixes_two_revisions() {
    let writes = [
        put_all(1, (0, 10), &[("k", "1"), ("l", "1")], 1),
        put_all(1, (20, 30), &[("k", "2"), ("l", "2")], 2),
    ];
    let found = |l| [("k", record("2", 2)), ("l", l)];
    assert_linearizable(&[&writes[..], &[scan(2, (15, 40), &found(record("2", 2)), 2)]].concat());
    assert_not_linearizable(&[&writes[..], &[scan(2, (15, 40), &found(record("1", 1)), 2)]].concat());
}

#[test]
fn a_transaction_that_is_applied_partially() {
    let steps = vec![step_put("k", "2"), step_put("l", "2"), step_get("k")];
    let begin = [
        put_all(1, (0, 10), &[("k", "1"), ("l", "1")], 1),
        unknown(2, 12, txn(vec![has_value("k", "1"), has_revision("l", 1)], steps, Vec::new())),
    ];
    let found = |l| [("k", record("2", 2)), ("l", l)];
    assert_linearizable(&[&begin[..], &[get_all(3, (20, 30), &found(record("2", 2)), 2)]].concat());
    assert_not_linearizable(&[&begin[..], &[get_all(3, (20, 30), &found(record("1", 1)), 2)]].concat());
}

/// The delete could have revision 2 or 3. Only 2 leaves a free revision for the put after it.
#[test]
fn an_unknown_write_that_must_leave_room_for_another() {
    let remove = Request::Delete { keys: vec![bytes("k"), bytes("l")] };
    let begin = [
        put_all(1, (0, 10), &[("k", "1"), ("l", "1")], 1),
        unknown(2, 12, remove),
        unknown_put(3, 12, "l", "2"),
        put(1, (20, 30), "m", "1", 4),
    ];
    let request = txn(vec![exists("l")], vec![step_put("k", "3")], Vec::new());
    let end = |revision| done_txn(1, (40, 50), request.clone(), (true, &[None]), revision);
    assert_linearizable(&[&begin[..], &[end(5)]].concat());
    let taken = put(4, (12, 30), "n", "1", 3);
    assert_only_revisions_are_wrong(&[&begin[..], &[taken, end(5)]].concat());
}

/// Only this order explains the response: a delete of "k", the transaction, and a put of "k". So the transaction must not
/// have the highest free revision, and the other writes offer many chains that lead nowhere.
#[test]
fn three_unknown_writes_that_depend_on_each_other() {
    let is_absent = Condition { key: bytes("k"), expected: Expected::Exists(false) };
    let mut history = vec![
        put_all(1, (0, 10), &[("k", "1"), ("l", "1")], 1),
        unknown(2, 12, txn(vec![is_absent], vec![Step::Delete(bytes("l"))], Vec::new())),
        unknown_delete(3, 12, "k"),
        unknown_delete(4, 12, "k"),
        done_txn(1, (40, 50), txn(vec![exists("k")], vec![step_get("l")], Vec::new()), (true, &[None]), 60),
    ];
    history.extend((5..13).map(|client| unknown_put(client, 12, "k", &client.to_string())));
    assert_linearizable(&history);
}

#[test]
fn revisions_that_contradict_real_time_order() {
    let read = get(3, (40, 50), "k", record("a", 2), 2);
    assert_linearizable(&[put(1, (0, 25), "k", "a", 2), put(2, (20, 30), "k", "b", 1), read.clone()]);
    assert_not_linearizable(&[put(1, (0, 10), "k", "a", 2), put(2, (20, 30), "k", "b", 1), read]);
}

#[test]
fn a_later_read_that_returns_an_older_value() {
    let writes = [put(1, (0, 10), "k", "a", 1), put(1, (20, 90), "k", "b", 2)];
    let (older, newer) = (("a", 1), ("b", 2));
    let reads = |first: (&str, u64), second: (&str, u64)| {
        [
            get(2, (30, 40), "k", record(first.0, first.1), first.1),
            get(3, (50, 60), "k", record(second.0, second.1), second.1),
        ]
    };
    assert_linearizable(&[&writes[..], &reads(older, newer)].concat());
    assert_not_linearizable(&[&writes[..], &reads(newer, older)].concat());
}

#[test]
fn a_violation_is_reduced_to_a_few_operations() {
    let mut history: Vec<Operation> = (0..200)
        .map(|nth| put(1, (10 * nth, 10 * nth + 5), &format!("k{}", nth % 7), &format!("v{nth}"), nth + 1))
        .collect();
    history.push(get(2, (3000, 3010), "k3", record("v3", 4), 4));
    let verdict = check(&history, &Options::default());
    let Verdict::NotLinearizable(violation) = verdict else { panic!("{verdict}") };
    let drawn = violation.to_string();
    assert!(drawn.contains("v3") && drawn.lines().count() < 12, "{drawn}");
}
