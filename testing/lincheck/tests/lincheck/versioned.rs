//! The checker of the versioned map accepts a correct history, and rejects it after each of many small changes.

use raftmap_lincheck::versioned::{Clocks, Entry, Summary, Violation, check};
use serde_json::{Value, json};

const LEASE: i64 = 7;
const SECOND: u64 = 1_000_000;

// The indexes of the entries of `correct`.
const CHANGES: usize = 0;
const PUT: usize = 1;
const TXN: usize = 2;
const GET: usize = 3;
const OLD_GET: usize = 4;
const GRANT: usize = 5;
const LEASED_PUT: usize = 6;
const UNKNOWN_DELETE: usize = 7;
const LATE_GET: usize = 8;
const WATCH: usize = 9;
const LOCK: usize = 10;

fn kv(key: &str, value: &str, create: i64, modified: i64, version: i64) -> Value {
    json!({"key": key, "value": value, "create": create, "modified": modified, "version": version})
}

fn deletion(previous: &Value, revision: i64) -> Value {
    json!({"deleted": true, "kv": {"key": previous["key"], "modified": revision}, "previous": previous})
}

fn call(start: u64, request: Value, outcome: Value) -> Value {
    json!({"call": {"client": 0, "start": start, "end": start + 5, "request": request, "outcome": outcome}})
}

fn done(start: u64, operation: Value, revision: i64, response: Value) -> Value {
    call(
        start,
        json!({"kv": operation}),
        json!({"done": {"kv": {"revision": revision, "response": response}}}),
    )
}

fn unknown(start: u64, operation: Value) -> Value {
    call(start, json!({"kv": operation}), json!({"unknown": "timeout"}))
}

fn put(key: &str, value: &str) -> Value {
    json!({"put": {"key": key, "value": value}})
}

fn delete(key: &str, end: &str) -> Value {
    json!({"delete": {"keys": {"key": key, "end": end}}})
}

fn get_all(revision: i64) -> Value {
    json!({"range": {"keys": {"key": "a", "end": "z"}, "revision": revision}})
}

fn found(kvs: &[&Value]) -> Value {
    json!({"range": {"kvs": kvs, "count": kvs.len(), "more": false}})
}

fn granted(start: u64, request: Value) -> Value {
    call(start, request, json!({"done": {"lease": {"id": LEASE, "ttl_seconds": 1}}}))
}

fn revoked(start: u64, revision: i64) -> Value {
    call(start, json!({"revoke": LEASE}), json!({"done": {"revoked": {"revision": revision}}}))
}

/// Revision 2 creates `a`, 3 changes it and creates `b`, 4 creates `c` with a lease, 5 deletes `b`, and 6 is the
/// expiry of the lease.
fn correct() -> Vec<Value> {
    let (a1, a2, b) = (kv("a", "1", 2, 2, 1), kv("a", "2", 2, 3, 2), kv("b", "3", 3, 3, 1));
    let mut c = kv("c", "4", 4, 4, 1);
    c["lease"] = json!(LEASE);
    let events = json!([
        {"kv": a1}, {"kv": a2, "previous": a1}, {"kv": b}, {"kv": c}, deletion(&b, 5), deletion(&c, 6)
    ]);
    let compare = json!({"key": "a", "relation": "equal", "operand": {"modified": 2}});
    let steps = [put("a", "2"), get_all(0), put("b", "3")];
    let txn = json!({"txn": {"compares": [compare], "then": steps, "otherwise": []}});
    let responses = json!([{"put": {}}, found(&[&a2]), {"put": {}}]);
    let batches = json!([
        {"events": [events[1], events[2]], "through": 3},
        {"events": [], "through": 4},
        {"events": [events[4]], "through": 5},
    ]);
    vec![
        json!({"changes": {"start": 1, "events": events}}),
        done(10, put("a", "1"), 2, json!({"put": {}})),
        done(20, txn, 3, json!({"txn": {"succeeded": true, "responses": responses}})),
        done(30, get_all(0), 3, found(&[&a2, &b])),
        done(40, get_all(2), 3, found(&[&a1])),
        granted(50, json!({"grant": 1})),
        done(60, json!({"put": {"key": "c", "value": "4", "lease": LEASE}}), 4, json!({"put": {}})),
        unknown(70, delete("b", "")),
        done(2 * SECOND, get_all(0), 6, found(&[&a2])),
        json!({"watch": {"keys": {"key": "a", "end": "c"}, "from": 3, "previous": true, "batches": batches}}),
        json!({"lock": {"prefix": "", "key": "a", "revision": 3}}),
    ]
}

fn verdict(clocks: Clocks, change: impl FnOnce(&mut Vec<Value>)) -> Result<Summary, Violation> {
    let mut history = correct();
    change(&mut history);
    let history: Vec<Entry> = serde_json::from_value(history.into()).expect("entries");
    check(&history, clocks)
}

#[track_caller]
fn accepts(change: impl FnOnce(&mut Vec<Value>)) {
    assert_eq!(verdict(Clocks::Correct, change).err(), None);
}

#[track_caller]
fn rejects(reason: &str, change: impl FnOnce(&mut Vec<Value>)) {
    let violation = verdict(Clocks::Correct, change).expect_err("a violation").to_string();
    assert!(violation.contains(reason), "{violation}");
}

fn events(history: &mut [Value]) -> &mut Vec<Value> {
    history[CHANGES]["changes"]["events"].as_array_mut().expect("a list")
}

fn batches(history: &mut [Value]) -> &mut Vec<Value> {
    history[WATCH]["watch"]["batches"].as_array_mut().expect("a list")
}

fn request(entry: &mut Value) -> &mut Value {
    &mut entry["call"]["request"]["kv"]
}

fn reply(entry: &mut Value) -> &mut Value {
    &mut entry["call"]["outcome"]["done"]["kv"]
}

fn move_to(entry: &mut Value, start: u64) {
    entry["call"]["start"] = json!(start);
    entry["call"]["end"] = json!(start + 5);
}

/// Adds revision 7, which creates `b` again, and revision 8, which deletes it.
fn delete_b_again(history: &mut Vec<Value>) {
    let b = kv("b", "5", 7, 7, 1);
    events(history).extend([json!({"kv": b}), deletion(&b, 8)]);
    history.push(done(3 * SECOND, put("b", "5"), 7, json!({"put": {}})));
}

#[test]
fn a_correct_history_is_accepted_in_any_order() {
    let summary = Summary {
        revisions: 5,
        writes: 3,
        reads: 3,
        unknown: 1,
        unknown_applied: 1,
        ended_leases: 1,
        watched: 3,
        locks: 1,
    };
    assert_eq!(verdict(Clocks::Correct, |_| ()), Ok(summary));
    assert_eq!(verdict(Clocks::Correct, |history| history.reverse()), Ok(summary));
}

#[test]
fn the_list_of_changes_must_be_consistent() {
    rejects("exactly one list", |h| drop(h.remove(CHANGES)));
    rejects("revision 4: the list of changes has revision 5", |h| drop(events(h).remove(3)));
    rejects("revision 3: an event is", |h| events(h)[1]["kv"]["version"] = json!(1));
    rejects("revision 3: an event is", |h| events(h)[1]["kv"]["create"] = json!(3));
    rejects("revision 3: an event is", |h| events(h)[1]["previous"] = Value::Null);
    rejects("revision 5: it deletes x", |h| events(h)[4]["kv"]["key"] = json!("x"));
}

#[test]
fn an_acknowledged_write_must_be_at_its_revision() {
    rejects("line 2: the write causes", |h| *request(&mut h[PUT]) = put("a", "lost"));
    rejects("revision 7 is outside", |h| h.push(done(3 * SECOND, put("a", "lost"), 7, json!({"put": {}}))));
    rejects("another write has revision 2", |h| h.push(h[PUT].clone()));
    rejects("line 3: the write causes", |h| request(&mut h[TXN])["txn"]["then"][2] = put("d", "3"));
}

#[test]
fn a_transaction_must_take_the_branch_that_the_state_gives() {
    let cases = [
        ("a", "equal", json!({"modified": 1}), false),
        ("a", "not_equal", json!({"version": 1}), false),
        ("a", "less", json!({"create": 2}), false),
        ("a", "less", json!({"create": 3}), true),
        ("a", "greater", json!({"value": "0"}), true),
        ("a", "greater", json!({"value": "1"}), false),
        ("b", "equal", json!({"version": 0}), true),
        ("b", "not_equal", json!({"value": "x"}), false),
    ];
    for (key, relation, operand, holds) in cases {
        let compare = json!({"key": key, "relation": relation, "operand": operand});
        let result =
            verdict(Clocks::Correct, |h| request(&mut h[TXN])["txn"]["compares"][0] = compare.clone());
        assert_eq!(result.is_ok(), holds, "{compare}");
    }
}

#[test]
fn a_read_must_equal_the_state_at_its_revision() {
    rejects("line 4: the response", |h| reply(&mut h[GET])["response"] = found(&[&kv("a", "2", 2, 3, 2)]));
    rejects("line 4: the response", |h| reply(&mut h[GET])["response"]["range"]["count"] = json!(3));
    rejects("line 4: the response", |h| request(&mut h[GET])["range"]["descending"] = json!(true));
    rejects("line 4: the response", |h| request(&mut h[GET])["range"]["limit"] = json!(1));
    rejects("line 4: the response", |h| request(&mut h[GET])["range"]["create_max"] = json!(2));
    rejects("line 5: the response", |h| *request(&mut h[OLD_GET]) = get_all(3));
    // A read in a transaction must not see the steps after it.
    rejects("line 3: the response", |h| {
        let after = reply(&mut h[GET])["response"].clone();
        reply(&mut h[TXN])["response"]["txn"]["responses"][1] = after;
    });
}

#[test]
fn revisions_must_agree_with_real_time() {
    accepts(|h| move_to(&mut h[GET], 65));
    rejects("line 4: the call saw revision 3, but 4", |h| move_to(&mut h[GET], 66));
    rejects("line 2: the call saw revision 1, but 3", |h| move_to(&mut h[PUT], 26));
    rejects("revision 5: neither", |h| move_to(&mut h[UNKNOWN_DELETE], 3 * SECOND));
}

#[test]
fn each_revision_needs_a_call_of_its_own() {
    accepts(|h| h.push(unknown(0, put("a", "never applied"))));
    accepts(|h| h[PUT] = unknown(10, put("a", "1")));
    rejects("revision 2: neither", |h| drop(h.remove(PUT)));
    rejects("revision 5: neither", |h| h[UNKNOWN_DELETE] = unknown(70, delete("a", "c")));
    rejects("revision 8: a call was applied twice", delete_b_again);
}

#[test]
fn an_unknown_delete_is_kept_for_the_revision_that_needs_it() {
    // The first delete fits both revisions. The transaction fits only revision 5.
    accepts(|h| {
        let compare = json!({"key": "b", "relation": "equal", "operand": {"create": 3}});
        h.push(unknown(
            70,
            json!({"txn": {"compares": [compare], "then": [delete("b", "")], "otherwise": []}}),
        ));
        delete_b_again(h);
    });
}

#[test]
fn a_lease_must_not_end_early() {
    let early = |h: &mut Vec<Value>| move_to(&mut h[LATE_GET], SECOND / 2);
    rejects("revision 6: neither", early);
    assert!(verdict(Clocks::Wrong, early).is_ok());
    accepts(|h| {
        early(h);
        h.push(revoked(100, 6));
    });
    rejects("revision 6: neither", |h| h.push(granted(3 * SECOND / 2, json!({"renew": LEASE}))));
    let not_found = |start| call(start, json!({"renew": LEASE}), json!("lease_not_found"));
    accepts(|h| h.push(not_found(SECOND)));
    rejects("cannot have ended yet", |h| h.push(not_found(100)));
}

#[test]
fn an_ended_lease_has_no_keys() {
    rejects("still has keys", |h| h.push(revoked(100, 5)));
    rejects("still has keys", |h| h[GRANT] = revoked(50, 3));
    rejects("revision 4: neither", |h| {
        move_to(&mut h[LEASED_PUT], SECOND);
        h[LEASED_PUT]["call"]["outcome"] = json!("lease_not_found");
    });
    rejects("revision 6: neither", |h| {
        let mut d = kv("d", "5", 7, 7, 1);
        d["lease"] = json!(LEASE);
        events(h).push(json!({"kv": d}));
        h.push(unknown(100, json!({"put": {"key": "d", "value": "5", "lease": LEASE}})));
    });
}

#[test]
fn a_watcher_must_receive_exactly_its_events() {
    accepts(|h| batches(h).truncate(1));
    rejects("a watcher received", |h| h[WATCH]["watch"]["from"] = json!(2));
    rejects("a watcher received", |h| h[WATCH]["watch"]["from"] = json!(4));
    rejects("a watcher received", |h| h[WATCH]["watch"]["previous"] = json!(false));
    rejects("a watcher received", |h| h[WATCH]["watch"]["keys"]["end"] = json!("b"));
    rejects("a watcher received", |h| batches(h).swap(0, 2));
    rejects("a watcher received", |h| batches(h).extend_from_within(2..));
    rejects("reached revision 3 without", |h| drop(batches(h)[0]["events"].as_array_mut().map(Vec::pop)));
    rejects("reached revision 5 without", |h| batches(h)[1]["through"] = json!(5));
}

#[test]
fn only_the_oldest_key_holds_a_lock() {
    rejects("but a held it", |h| h[LOCK] = json!({"lock": {"prefix": "", "key": "c", "revision": 4}}));
    rejects("did not exist", |h| h[LOCK] = json!({"lock": {"prefix": "c", "key": "c", "revision": 6}}));
}

#[test]
fn failures_that_clients_report_are_violations() {
    rejects("line 12: stuck", |h| h.push(json!({"failure": "stuck"})));
    rejects("an unexpected error: internal", |h| {
        h[GET]["call"]["outcome"] = json!({"unexpected": "internal"})
    });
}
