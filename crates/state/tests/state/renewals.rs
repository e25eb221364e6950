//! The building blocks of locks and counters: extending an expiry, adding to a number, and the pause of expiry after an
//! election.

use std::num::NonZeroU64;

use raftmap_raft::Payload;
use raftmap_state::validate::RequestLimits;
use raftmap_state::{
    AddEntry, Body, Damage, Engine, Expected, ExpireAtEntry, ExtendEntry, LEVEL_OF_RENEWALS, MemoryEngine,
    Operation, OperationResult, Put, Record, Refusal, SessionLimits, WriteRequest,
};

use crate::common::{
    ANSWER_BYTES_MAX, Server, at, bytes, condition, content_digest, delete, entry_with_ttl, open, put,
    put_with_ttl, record, tag, tagged, timeless, txn, write,
};

fn extend(key: &str, ttl_ms: u64) -> Operation {
    Operation::Extend(ExtendEntry { key: bytes(key), ttl_ms: NonZeroU64::new(ttl_ms) })
}

fn add(key: &str, amount: i64) -> Operation {
    Operation::Add(AddEntry { key: bytes(key), amount })
}

fn then(operation: Operation) -> WriteRequest {
    txn(vec![], vec![operation], vec![])
}

/// Runs one operation and returns its result.
fn run<E: Engine>(
    server: &mut Server<E>,
    time_ms: u64,
    operation: Operation,
) -> Result<OperationResult, Refusal> {
    let answer = server.run(&at(time_ms, write(then(operation))))?;
    Ok(answer.into_txn().results.remove(0))
}

#[test]
fn an_extension_keeps_value_and_revision() {
    let mut server = Server::in_memory();
    server.run(&at(1000, write(put_with_ttl("lock", "ann", 500)))).unwrap();
    let extended = run(&mut server, 1400, extend("lock", 500)).unwrap();
    let expected = Record { expires_at_ms: NonZeroU64::new(1900), ..record("lock", "ann", 1) };
    assert_eq!(extended, OperationResult::Extended(Some(expected)));
    server.run(&at(1899, Body::Time)).unwrap();
    assert_eq!(server.get("lock").unwrap().value, "ann");
    assert_eq!(run(&mut server, 1899, extend("lock", 0)).unwrap().record().unwrap().expires_at_ms, None);
    server.run(&at(900_000, Body::Time)).unwrap();
    assert_eq!(server.get("lock"), Some(record("lock", "ann", 1)));
}

/// For example, all locks of one owner.
#[test]
fn ten_thousand_keys_are_extended_together() {
    const KEYS: usize = 10_000;
    let names: Vec<_> = (0..KEYS).map(|number| number.to_string()).collect();
    let mut server = Server::in_memory();
    let entries = names.iter().map(|name| entry_with_ttl(name, "", 500)).collect();
    server.run(&at(1000, write(WriteRequest::Put(Put { entries, return_previous: false })))).unwrap();
    let request = txn(vec![], names.iter().map(|name| extend(name, 500)).collect(), vec![]);
    assert_eq!(RequestLimits::default().check_write(&request, None), Ok(()));
    server.run(&at(1400, write(request))).unwrap();
    server.run(&at(1899, Body::Time)).unwrap();
    assert_eq!(server.keys().len(), KEYS);
    server.run(&at(1900, Body::Time)).unwrap();
    assert_eq!(server.keys().len(), 0);
}

#[test]
fn a_key_expires_at_a_given_time_or_at_once() {
    let mut server = Server::in_memory();
    let expire_at = |time_ms| {
        let time_ms = NonZeroU64::new(time_ms).unwrap();
        Operation::ExpireAt(ExpireAtEntry { key: bytes("a"), time_ms })
    };
    server.run(&at(1000, write(put("a", "1")))).unwrap();
    let expected = Record { expires_at_ms: NonZeroU64::new(1500), ..record("a", "1", 1) };
    assert_eq!(run(&mut server, 1400, expire_at(1500)), Ok(OperationResult::Extended(Some(expected))));
    server.run(&at(1499, Body::Time)).unwrap();
    assert_eq!(server.keys(), ["a"]);
    assert!(run(&mut server, 1499, expire_at(1499)).unwrap().record().is_some(), "it was there");
    assert_eq!(server.keys(), [""; 0]);
    assert_eq!(run(&mut server, 1499, expire_at(2000)), Ok(OperationResult::Extended(None)));
}

#[test]
fn an_expired_key_is_not_extended() {
    let mut server = Server::in_memory();
    server.run(&at(1000, write(put_with_ttl("lock", "ann", 500)))).unwrap();
    assert_eq!(run(&mut server, 1500, extend("lock", 500)), Ok(OperationResult::Extended(None)));
    assert_eq!(run(&mut server, 1500, extend("other", 500)), Ok(OperationResult::Extended(None)));
    assert_eq!(server.keys(), [""; 0]);
}

#[test]
fn a_condition_sees_an_extension() {
    let mut server = Server::in_memory();
    server.run(&at(1000, write(put_with_ttl("a", "1", 500)))).unwrap();
    server.write(put("b", "1")).unwrap();
    let mut holds = |key, deadline_ms| {
        let expected = Expected::ExpiresAt(NonZeroU64::new(deadline_ms));
        server.write(txn(vec![condition(key, expected)], vec![], vec![])).unwrap().into_txn().succeeded
    };
    assert_eq!(
        [("a", 1500), ("a", 0), ("b", 0), ("none", 0)].map(|(key, at)| holds(key, at)),
        [true, false, true, false]
    );
}

#[test]
fn an_addition_returns_the_sum_and_keeps_the_expiry() {
    let mut server = Server::in_memory();
    let sum = |amount| run(&mut server, 1000, add("n", amount)).unwrap().record().unwrap().value.clone();
    assert_eq!(
        [5, -7, 2, i64::MIN, i64::MAX, 1].map(sum),
        ["5", "-2", "0", "-9223372036854775808", "-1", "0"]
    );
    server.run(&at(1000, write(put_with_ttl("n", "41", 500)))).unwrap();
    let added = run(&mut server, 1100, add("n", 1)).unwrap();
    let expected = Record { expires_at_ms: NonZeroU64::new(1500), ..record("n", "42", 8) };
    assert_eq!(added, OperationResult::Added(expected.clone()), "its expiry stays");
    assert_eq!(server.get("n"), Some(expected));
    assert_eq!(
        run(&mut server, 1500, add("n", 1)),
        Ok(OperationResult::Added(record("n", "1", 9))),
        "it had expired"
    );
    server.run(&at(9000, Body::Time)).unwrap();
    assert_eq!(server.get("n"), Some(record("n", "1", 9)), "the old expiry no longer applies");
}

#[test]
fn adding_to_a_text_refuses_the_whole_transaction() {
    let mut server = Server::in_memory();
    for text in ["", " 1", "1\n", "+1", "01", "-0", "1.5", "9223372036854775808", "one"] {
        server.write(put("n", text)).unwrap();
        let request = txn(vec![], vec![Operation::Delete(bytes("n")), Operation::Get(bytes("n"))], vec![]);
        assert_eq!(run(&mut server, 1, add("n", 1)), Err(Refusal::NotANumber { operation: 0 }), "{text:?}");
        server.write(request).unwrap();
    }
    server.write(put("n", "9223372036854775807")).unwrap();
    let revision = server.machine.applied().index.0;
    let request = txn(vec![], vec![Operation::Delete(bytes("x")), add("m", 1), add("n", 1)], vec![]);
    assert_eq!(server.write(request), Err(Refusal::OutOfRange { operation: 2 }));
    assert_eq!(server.keys(), ["n"]);
    assert_eq!(server.get("n"), Some(record("n", "9223372036854775807", revision)));
}

/// An entry that writes a large row many times would use much memory on every server, also after each restart.
#[test]
fn the_response_limit_bounds_what_extensions_write() {
    let mut server = Server::in_memory();
    server.write(put("a", &"x".repeat(100_000))).unwrap();
    let request = txn(vec![], (1..100).map(|ttl_ms| extend("a", ttl_ms)).collect(), vec![]);
    let limit = ANSWER_BYTES_MAX.into();
    assert_eq!(server.write(request), Err(Refusal::AnswerTooLarge { limit }));
    assert_eq!(server.get("a").unwrap().expires_at_ms, None);
}

/// A running server's knowledge of deadlines can differ from what a restarted one loads.
#[test]
fn the_highest_deadline_is_handled_the_same_after_a_restart() {
    let engine = MemoryEngine::new();
    let mut running = Server::at_level(engine.clone(), LEVEL_OF_RENEWALS);
    running.run(&at(10, write(put_with_ttl("a", "1", u64::MAX)))).unwrap();
    running.run(&at(10, write(put_with_ttl("b", "1", 1_000)))).unwrap();
    running.write(delete("b")).unwrap();
    running.machine.persist().unwrap();
    let mut restarted = Server { log: running.log.clone(), machine: open(engine.crash(1, Damage::None)) };
    for server in [&mut running, &mut restarted] {
        server.write(put("a", "2")).unwrap();
    }
    assert_eq!(running.machine.running_digest(), restarted.machine.running_digest());
    assert_eq!(content_digest(&running.machine), content_digest(&restarted.machine));
}

/// A retry returns the result of the first attempt.
#[test]
fn a_repeated_addition_counts_once() {
    let mut server = Server::in_memory();
    let session_id = server.open_session(SessionLimits::default());
    let mut add_as =
        |sequence, key: &str| server.run(&timeless(tagged(then(add(key, 1)), tag(session_id, sequence))));
    let first = add_as(1, "n");
    assert_eq!(add_as(1, "n"), first);
    assert_ne!(add_as(2, "n"), first);
    assert_eq!(server.get("n").unwrap().value, "2");
}

fn server_with_renewals() -> Server<MemoryEngine> {
    let mut server = Server::in_memory();
    server.run(&timeless(Body::RaiseLevel(LEVEL_OF_RENEWALS))).unwrap();
    server
}

/// An owner that keeps trying to renew must keep its lock through an outage that is longer than the expiry.
#[test]
fn nothing_expires_in_the_first_second_of_a_term() {
    let mut server = server_with_renewals();
    server.run(&at(10_000, write(put_with_ttl("lock", "ann", 5_000)))).unwrap();
    server.run(&at(10_000, write(put_with_ttl("other", "bob", 5_000)))).unwrap();
    // Seven seconds without a majority, then a new leader.
    server.append(Payload::Noop);
    server.catch_up(1);
    assert_eq!(server.machine.next_deadline_ms(), Some(0), "a command must start the pause");
    server.run(&at(17_000, Body::Time)).unwrap();
    assert_eq!(server.keys(), ["lock", "other"]);
    assert_eq!(server.machine.next_deadline_ms(), Some(18_000));
    let renewed = run(&mut server, 17_500, extend("lock", 5_000)).unwrap();
    assert_eq!(
        renewed.record().unwrap().expires_at_ms,
        NonZeroU64::new(22_500),
        "the TTL counts from the renewal"
    );
    server.run(&at(17_999, Body::Time)).unwrap();
    assert_eq!(server.keys(), ["lock", "other"]);
    server.run(&at(18_000, Body::Time)).unwrap();
    assert_eq!(server.keys(), ["lock"]);
    server.run(&at(22_500, Body::Time)).unwrap();
    assert_eq!(server.keys(), [""; 0]);
}

#[test]
fn sessions_survive_an_outage_too() {
    let limits = SessionLimits { idle_expiry_ms: 5_000, ..SessionLimits::default() };
    let mut server = server_with_renewals();
    server.run(&at(10_000, Body::Time)).unwrap();
    let session_id = server.open_session(limits);
    server.append(Payload::Noop);
    server.catch_up(1);
    server.run(&at(17_000, tagged(put("a", "1"), tag(session_id, 1)))).unwrap();
    server.run(&at(21_999, tagged(put("a", "1"), tag(session_id, 2)))).unwrap();
    let late = server.run(&at(26_999, tagged(put("a", "1"), tag(session_id, 3))));
    assert_eq!(late, Err(Refusal::SessionUnknown { session_id }));
}

#[test]
fn expiry_does_not_pause_at_an_older_level() {
    let mut server = Server::in_memory();
    server.run(&at(10_000, write(put_with_ttl("lock", "ann", 5_000)))).unwrap();
    server.append(Payload::Noop);
    server.catch_up(1);
    server.run(&at(17_000, Body::Time)).unwrap();
    assert_eq!(server.keys(), [""; 0]);
    server.run(&timeless(Body::RaiseLevel(LEVEL_OF_RENEWALS))).unwrap();
    assert_eq!(server.machine.reader().applied().unwrap().expiry.reached_ms(), 17_000);
}
