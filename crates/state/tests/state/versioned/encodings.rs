//! The bytes of commands, results and rows. Servers of all versions must agree on them.

use raftmap_raft::LogIndex;
use raftmap_state::versioned::{
    Answer, Import, Keys, NESTING_MAX, Operand, Operation, Outcome, Put, Rejection, Relation, Request, Txn,
    TxnOutcome,
};
use raftmap_state::{Command, DecodeError, LEVEL_OF_VERSIONS, decode_result, encode_result};

use super::{Store, compare, delete, grant, keeping, key_value, leased, put, range, txn};
use crate::common::{at, bytes, write};
use crate::refused::{hex, unhex};

/// Version, kind, flags, time, response limit, history time.
const HEAD: &str = "01 0f 01 7f 808040 ac02";

fn one_of_each() -> Vec<(Request, &'static str)> {
    let one = || Keys::One(bytes("a"));
    let compares = vec![
        compare(one(), Relation::Equal, Operand::Version(1)),
        compare(one(), Relation::NotEqual, Operand::CreateRevision(2)),
        compare(one(), Relation::Less, Operand::ModRevision(3)),
        compare(one(), Relation::Greater, Operand::Lease(4)),
        compare(range("a", "b"), Relation::Equal, Operand::Value(bytes("v"))),
    ];
    let keep = Operation::Put(Put { key: bytes("a"), value: None, lease: None });
    let otherwise = vec![Operation::Txn(Txn::of(Operation::CheckRevision(5)))];
    let import =
        Import { revision: 9, part: 5, leases: vec![(7, 60)], keys: vec![key_value("a", "v", [2, 3, 4, 7])] };
    vec![
        (
            Request::Txn(Txn { compares, ..Txn::default() }),
            "01 05 000161 01 0101 000161 02 0202 000161 03 0303 000161 04 0404 0101610162 01 050176 00 00",
        ),
        (txn([leased("a", "v", 7), keep]), "01 00 02 01 0161 010176 0107 01 0161 00 00 00"),
        (txn([delete("a"), Operation::Delete(range("a", ""))]), "01 00 02 02 000161 02 01016100 00"),
        (Request::Txn(Txn { otherwise, ..Txn::default() }), "01 00 00 01 04 00 01 0305 00"),
        (Request::Compact(128), "02 8001"),
        (Request::Purge(128), "07 8001"),
        (grant(-1, 60), "03 ffffffffffffffffff01 3c"),
        (Request::Renew(7), "04 07"),
        (Request::Revoke(7), "05 07"),
        (Request::Import(import), "06 09 05 01 07 3c 01 0161 0176 02 03 04 07"),
    ]
}

#[test]
fn commands_have_fixed_bytes() {
    for (request, expected) in one_of_each() {
        let (command, expected) = (at(127, write(keeping(300, request))), unhex(&[HEAD, expected].concat()));
        assert_eq!(hex(&command.encode()), hex(&expected), "{command:?}");
        assert_eq!(Command::level_of(&expected), LEVEL_OF_VERSIONS);
        assert_eq!(Command::decode(expected.clone()).unwrap().command, command);
        for len in 0..expected.len() {
            assert!(Command::decode(expected.slice(..len)).is_err(), "{len} bytes of {command:?}");
        }
    }
}

#[test]
fn unknown_and_malformed_commands_are_errors() {
    let nested =
        |depth: usize| format!("01 {} 000000 {}", "00 01 04".repeat(depth - 1), "00".repeat(depth - 1));
    let decode = |request: &str| Command::decode(unhex(&[HEAD, request].concat())).map(drop);
    assert_eq!(decode(&nested(NESTING_MAX)), Ok(()));
    for (request, error) in [
        ("08", DecodeError::Unknown { what: "versioned request", value: 8 }),
        ("01 01 000161 05", DecodeError::Unknown { what: "relation", value: 5 }),
        ("01 01 000161 01 06", DecodeError::Unknown { what: "operand", value: 6 }),
        ("01 00 01 05", DecodeError::Unknown { what: "operation", value: 5 }),
        (&nested(NESTING_MAX + 1), DecodeError::Malformed { what: "nested txn" }),
    ] {
        assert_eq!(decode(request), Err(error), "{request}");
    }
    let in_named_map = Command::decode(unhex("01 0f 08 00 0161 00 04 07"));
    assert_eq!(in_named_map, Err(DecodeError::Malformed { what: "command flags" }));
}

#[test]
fn results_have_fixed_bytes() {
    let txn = TxnOutcome { revision_before: 4, branches: vec![true, false], deleted: vec![300] };
    for (result, expected) in [
        (Ok(Outcome::Done), "00"),
        (Ok(Outcome::Txn(txn)), "01 04 02 01 00 01 ac02"),
        (Ok(Outcome::Lease { ttl_seconds: 60 }), "02 3c"),
        (Err(Rejection::KeyNotFound), "41"),
        (Err(Rejection::LeaseNotFound), "42"),
        (Err(Rejection::LeaseExists), "43"),
        (Err(Rejection::TooManyLeases), "44"),
        (Err(Rejection::Compacted), "45"),
        (Err(Rejection::FutureRevision), "46"),
        (Err(Rejection::InUse), "47"),
    ] {
        let answer = Answer { index: LogIndex(9), revision: 5, result };
        let result = Ok(raftmap_state::Answer::Versioned(Box::new(answer)));
        let expected = unhex(&["06 09 05", expected].concat());
        assert_eq!(hex(&encode_result(&result)), hex(&expected));
        assert_eq!(decode_result(expected), Ok(result));
    }
}

/// The rows after a few requests, in hexadecimal.
fn rows_at_level(level: u8) -> Vec<(String, String)> {
    let mut store = Store { history_seconds: 60, ..Store::at_level(level) };
    store.advance_to(100);
    store.run(grant(7, 1)).unwrap();
    store.change([put("a", "v"), put("b", "v")]);
    store.change([delete("b"), leased("a", "w", 7)]);
    store.run(Request::Compact(2)).unwrap();
    if level > LEVEL_OF_VERSIONS {
        store.server.machine.set_step_bytes(1);
        store.change([put("c", &"v".repeat(256)), Operation::Delete(range("a", "d"))]);
    }
    store.rows().iter().map(|(key, value)| (hex(key), hex(value))).collect()
}

#[test]
fn rows_have_fixed_bytes() {
    let expected = [
        ("14", "04 02 00 02 0000 f44e 64 3c 00 00 00 00 02 02 0401 0000"),
        ("15 61", "00 0200 0301 02 07 00 04 77"),
        ("15 63", "00 0400 0400 01 00 00 8108 00"),
        ("16 61", "0200"),
        ("16 63", "0400"),
        ("17 0000000000000007", "01 cc08 00"),
        ("18 0000000000000007 61", ""),
        ("1b 6200000000000000 01 0000000000000003 0000000000000000", "00 0201 0201 01 00 00 04 76"),
        ("1c 0000000000000004 0000000000000001", "0161 0164 00 00"),
        ("1d 0000000000000002 0000000000000000", "64 01 0161 00 04 76"),
        ("1d 0000000000000002 0000000000000001", "64 01 0162 00 04 76"),
        ("1d 0000000000000003 0000000000000000", "64 03 0162"),
        ("1d 0000000000000003 0000000000000001", "64 02 0161 07 04 77 00 0200 0200 01 00 00 04 76"),
        ("1d 0000000000000004 0000000000000000", "64 01 0163 00 8108 00"),
        ("1d 0000000000000004 0000000000000001", "64 04 0161 0164 00"),
    ];
    assert_eq!(rows_at_level(10), expected.map(|(key, value)| (hex(&unhex(key)), hex(&unhex(value)))));
}

#[test]
fn rows_of_level_9_have_fixed_bytes() {
    let expected = [
        ("14", "03 02 00 02 0000 f44e 64 3c 00 00 00 00"),
        ("15 61", "0200 0301 02 07 0200 0000 77"),
        ("16 61", "0200"),
        ("17 0000000000000007", "01 cc08 00"),
        ("18 0000000000000007 61", ""),
        ("19 0000000000000003 0000000000000000", "0201 0201 62"),
        ("1a 0000000000000002 0000000000000000", "64 0161 01 0200 0200 01 00 0000 0000 76"),
        ("1a 0000000000000002 0000000000000001", "64 0162 01 0201 0201 01 00 0000 0000 76"),
        ("1a 0000000000000003 0000000000000000", "64 0162 00 0201"),
        ("1a 0000000000000003 0000000000000001", "64 0161 01 0200 0301 02 07 0200 0000 77"),
    ];
    assert_eq!(rows_at_level(9), expected.map(|(key, value)| (hex(&unhex(key)), hex(&unhex(value)))));
}
