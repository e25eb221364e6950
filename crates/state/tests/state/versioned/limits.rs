//! Requests that are refused before they are proposed.

use raftmap_state::StateError;
use raftmap_state::validate::{InvalidRequest, RequestLimits};
use raftmap_state::versioned::{
    Import, NESTING_MAX, Operand, Operation, Relation, Request, TTL_SECONDS_MAX, Txn,
};

use super::{Store, all, compare, delete, grant, keeping, key_value, put, range, txn};
use crate::common::{bytes, timeless, write};

const SMALL: RequestLimits = RequestLimits {
    key_bytes_max: 4,
    value_bytes_max: 1,
    request_bytes_max: 20,
    answer_bytes_max: 1_000,
    operations_max: 40,
};

/// The field for which the request is refused.
fn refused_field(request: Request) -> Option<&'static str> {
    match SMALL.check_write(&keeping(0, request), None).err()? {
        InvalidRequest::TooLarge { field, .. }
        | InvalidRequest::Empty { field }
        | InvalidRequest::Number { field, .. } => Some(field),
        other => panic!("{other:?}"),
    }
}

fn nested(depth: usize) -> Request {
    Request::Txn((1..depth).fold(Txn::default(), |inner, _| Txn::of(Operation::Txn(inner))))
}

fn import(revision: i64, numbers: [i64; 4]) -> Request {
    Request::Import(Import { revision, part: 0, leases: vec![], keys: vec![key_value("a", "", numbers)] })
}

#[test]
fn each_limit_admits_its_maximum_and_no_more() {
    let checks = |count| {
        txn([Operation::Txn(Txn { otherwise: vec![Operation::CheckRevision(1); count], ..Txn::default() })])
    };
    let comparing = |len| {
        let compares = vec![compare(all(), Relation::Equal, Operand::Value(bytes(&"v".repeat(len))))];
        Request::Txn(Txn { compares, ..Txn::default() })
    };
    let two_values = |len| txn([put("a", &"v".repeat(9)), put("b", &"v".repeat(len))]);
    let delete_from = |start| txn([Operation::Delete(range(start, ""))]);
    let import_lease =
        |id| Request::Import(Import { revision: 2, part: 0, leases: vec![(id, 1)], keys: vec![] });
    for (valid, invalid, field) in [
        (txn([put("a", "")]), txn([put("", "")]), "key"),
        (txn([put("abcd", "")]), txn([put("abcde", "")]), "key"),
        (txn([delete("a")]), txn([delete("")]), "key"),
        (delete_from("abcd\0"), delete_from("abcde\0"), "key"),
        (two_values(9), two_values(10), "request"),
        (comparing(20), comparing(21), "request"),
        (checks(39), checks(40), "operations"),
        (nested(NESTING_MAX), nested(NESTING_MAX + 1), "txn"),
        (grant(-1, 1), grant(0, 1), "lease"),
        (grant(1, 1), grant(1, 0), "lease"),
        (grant(1, TTL_SECONDS_MAX), grant(1, TTL_SECONDS_MAX + 1), "ttl"),
        (import_lease(1), import_lease(0), "lease"),
        (import(2, [1, 1, 1, 0]), import(1, [1, 1, 1, 0]), "revision"),
        (import(i64::MAX / 2, [1, 1, 1, 0]), import(i64::MAX / 2 + 1, [1, 1, 1, 0]), "revision"),
        (import(9, [1, 8, 1, 0]), import(9, [1, 9, 1, 0]), "keys"),
        (import(9, [5, 5, 1, 0]), import(9, [6, 5, 1, 0]), "keys"),
        (import(9, [1, 5, 1, 0]), import(9, [0, 5, 1, 0]), "keys"),
        (import(9, [1, 5, 1, 0]), import(9, [1, 5, 0, 0]), "keys"),
        (import(9, [0, 8, 0, 0]), import(9, [0, 9, 0, 0]), "keys"),
    ] {
        assert_eq!(refused_field(valid.clone()), None, "{valid:?}");
        assert_eq!(refused_field(invalid.clone()), Some(field), "{invalid:?}");
    }
}

#[test]
fn extreme_numbers_are_applied() {
    let mut store = Store { history_seconds: u64::MAX, ..Store::new() };
    store.run(import(i64::MAX / 2, [1, 1, i64::MAX, 0])).unwrap();
    store.run(grant(i64::MIN, TTL_SECONDS_MAX)).unwrap();
    let revision = store.change([put("a", "")]);
    for extreme in [i64::MIN, i64::MAX] {
        assert!(store.run(Request::Compact(extreme)).is_err());
        assert!(store.run(txn([Operation::CheckRevision(extreme)])).is_err());
    }
    store.advance_to(1 << 62);
    assert_eq!(store.keys_at(revision), [key_value("a", "", [1, revision, i64::MAX, 0])]);
    assert_eq!((store.view().compacted(), store.view().leases().unwrap()), (revision - 1, vec![]));
}

#[test]
fn an_invalid_request_in_the_log_stops_the_server() {
    let mut server = Store::new().server;
    server.append_command(&timeless(write(keeping(0, grant(1, u64::MAX)))));
    assert!(matches!(server.machine.apply(&server.log[1..]), Err(StateError::Impossible { .. })));
}
