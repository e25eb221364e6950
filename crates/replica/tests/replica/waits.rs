//! Transactions that wait until their conditions hold, during changes of leader and lost connections.

use bytes::Bytes;
use raftmap_raft::{Ctx, LogIndex, NodeId, Outcome};
use raftmap_replica::{Event, Reason, RequestKind};
use raftmap_state::{
    Answer, Condition, Delete, Expected, LEVEL, MapName, Operation, PutEntry, Records, RecordsChange,
    Refusal, SessionId, SessionTag, Txn, TxnAnswer, Write, WriteRequest,
};

use crate::common::{Cluster, Completion, change, put, put_with_ttl};

const LONG_MS: u64 = 50_000;

/// A transaction that waits for a state of one key, and then sets another key.
fn when(key: &str, expected: Expected, set: &str) -> Write {
    let conditions = vec![Condition { key: Bytes::copy_from_slice(key.as_bytes()), expected }];
    let entry = PutEntry { key: Bytes::copy_from_slice(set.as_bytes()), ..PutEntry::default() };
    let txn = Txn { conditions, then: vec![Operation::Put(entry)], otherwise: Vec::new() };
    Write {
        map: MapName::default(),
        request: WriteRequest::Txn(txn),
        session: None,
        answer_bytes_max: 1 << 20,
    }
}

fn wait_at(cluster: &mut Cluster, id: u64, write: Write, wait_ms: u64) -> Ctx {
    let ctx = cluster.request(id, wait_ms + 5_000, RequestKind::Await { write, wait_ms });
    cluster.settle();
    ctx
}

/// Three servers of the current version, and their leader.
fn start() -> (Cluster, u64) {
    let mut cluster = Cluster::new(3);
    cluster.elect();
    cluster.until("the level to rise", |cluster| {
        cluster.nodes.values().all(|server| server.replica.status().level == LEVEL)
    });
    let leader = cluster.elect();
    (cluster, leader)
}

fn delete(key: &str) -> RequestKind {
    let keys = vec![Bytes::copy_from_slice(key.as_bytes())];
    change(WriteRequest::Delete(Delete { keys, return_previous: false }))
}

/// Sends a write to the leader, and checks that it succeeds without time passing.
fn write_at(cluster: &mut Cluster, leader: u64, kind: RequestKind) {
    let ctx = cluster.request(leader, LONG_MS, kind);
    cluster.settle();
    assert!(matches!(cluster.completion_of(ctx), Completion::Answered(_)));
}

fn response(cluster: &Cluster, ctx: Ctx) -> &TxnAnswer {
    match cluster.completion_of(ctx) {
        Completion::Answered(Answer::Txn(response)) => response,
        other => panic!("{other:?}"),
    }
}

fn waits(cluster: &Cluster) -> Vec<usize> {
    cluster.nodes.values().map(|server| server.replica.status().waits).collect()
}

fn is_ended(ctx: Ctx) -> impl Fn(&Cluster) -> bool {
    move |cluster| cluster.ended.contains_key(&ctx)
}

#[test]
fn conditions_that_hold_for_a_moment_are_not_missed() {
    let (mut cluster, leader) = start();
    for round in 0..9 {
        let go = Expected::Value("go".into());
        let waiting = wait_at(&mut cluster, 1 + round % 3, when("light", go, "seen"), LONG_MS);
        let before = cluster.nodes[&leader].log.len();
        // Two simultaneous writes, and the next one as soon as one of them is complete.
        let both = [cluster.put(leader, "light", "red"), cluster.put(leader, "light", "go")];
        while !both.iter().any(|ctx| cluster.ended.contains_key(ctx)) {
            cluster.turn();
        }
        write_at(&mut cluster, leader, put("light", "stop"));
        assert!(response(&cluster, waiting).succeeded, "round {round}");
        assert_eq!(cluster.nodes[&leader].log.len(), before + 4, "waiting adds no log entries");
        assert_eq!(waits(&cluster), [0; 3]);
    }
}

#[test]
fn waiting_transactions_that_take_a_key_run_in_turn_and_others_at_once() {
    let (mut cluster, leader) = start();
    write_at(&mut cluster, leader, put("lock", "1"));
    let free = || Expected::Exists(false);
    let takers: Vec<_> =
        (0..6).map(|n| wait_at(&mut cluster, 1 + n % 3, when("lock", free(), "lock"), LONG_MS)).collect();
    let others = [1, 2, 3].map(|id| wait_at(&mut cluster, id, when("lock", free(), "seen"), LONG_MS));
    for (turn, taker) in takers.iter().enumerate() {
        assert!(!cluster.ended.contains_key(taker), "transaction {turn} ran too early");
        write_at(&mut cluster, leader, delete("lock"));
        assert!(response(&cluster, *taker).succeeded);
        assert_eq!(cluster.ended.keys().filter(|ctx| takers.contains(ctx)).count(), turn + 1);
    }
    assert!(others.iter().all(|ctx| response(&cluster, *ctx).succeeded));
}

#[test]
fn a_wait_returns_false_at_its_timeout() {
    let (mut cluster, leader) = start();
    let when_key_exists = || when("key", Expected::Exists(true), "seen");
    let waiting = [1, 2, 3].map(|id| wait_at(&mut cluster, id, when_key_exists(), 500));
    assert!(cluster.nodes[&leader].replica.wake_at_ms().is_some(), "the leader wakes up for the timeout");
    cluster.pass(400);
    assert!(!waiting.iter().any(|ctx| cluster.ended.contains_key(ctx)));
    cluster.pass(200);
    assert!(!waiting.iter().any(|ctx| response(&cluster, *ctx).succeeded));
    assert_eq!(waits(&cluster), [0; 3]);
}

/// The key's row is removed later, since one entry removes a limited number of rows.
#[test]
fn a_key_expires_in_time_even_if_many_others_expire_first() {
    let (mut cluster, leader) = start();
    for number in 0..2_000 {
        cluster.request(leader, LONG_MS, put_with_ttl(&format!("many{number}"), "1", Some(5_000)));
    }
    // This is the last of the keys that expire at the same time.
    write_at(&mut cluster, leader, put_with_ttl("the lock", "1", Some(5_000)));
    let waiting = wait_at(&mut cluster, leader, when("the lock", Expected::Exists(false), "taken"), LONG_MS);
    cluster.pass(4_900);
    let before = cluster.nodes[&leader].log.len();
    cluster.until("the lock is taken", is_ended(waiting));
    let entries = response(&cluster, waiting).revision.0 - before as u64;
    assert!(entries < 8, "it took {entries} entries");
}

#[test]
fn a_repeated_transaction_is_answered_at_once_on_every_server() {
    let (mut cluster, leader) = start();
    let session_id = SessionId::random(7);
    write_at(&mut cluster, leader, RequestKind::OpenSession(session_id));
    let tagged = |sequence| {
        let session = Some(SessionTag { session_id, sequence, acknowledged_below: 1 });
        Write { session, ..when("lock", Expected::Exists(false), "lock") }
    };
    let first = wait_at(&mut cluster, leader, tagged(1), LONG_MS);
    for id in 1..=3 {
        let again = wait_at(&mut cluster, id, tagged(1), LONG_MS);
        assert_eq!(response(&cluster, again), response(&cluster, first), "at server {id}");
    }
    // Both attempts are waiting when one of them succeeds.
    let both = [1, 2].map(|id| wait_at(&mut cluster, id, tagged(2), LONG_MS));
    write_at(&mut cluster, leader, delete("lock"));
    assert_eq!(response(&cluster, both[0]), response(&cluster, both[1]));
    let unknown = SessionTag { session_id: SessionId::random(8), sequence: 1, acknowledged_below: 1 };
    let late = wait_at(&mut cluster, 3, Write { session: Some(unknown), ..tagged(1) }, LONG_MS);
    assert!(
        matches!(cluster.failure_of(late).reason, Reason::Refused(_)),
        "an unknown session fails at once"
    );
}

#[test]
fn waiting_transactions_continue_at_the_next_leader() {
    let (mut cluster, old) = start();
    let when_key_exists = || when("key", Expected::Exists(true), "seen");
    let waiting = [1, 2, 3].map(|id| wait_at(&mut cluster, id, when_key_exists(), LONG_MS));
    cluster.event(old, Event::TransferLeadership { to: None });
    cluster.until("another server leads", |cluster| cluster.leader().is_some_and(|leader| leader != old));
    let leader = cluster.elect();
    cluster.pass(100);
    write_at(&mut cluster, leader, put("key", "1"));
    assert!(waiting.iter().all(|ctx| response(&cluster, *ctx).succeeded));
    assert_eq!(waits(&cluster), [0; 3]);
}

#[test]
fn waits_at_an_isolated_server_fail_soon() {
    for (at_leader, is_tagged) in [(true, false), (false, true), (false, false)] {
        let (mut cluster, leader) = start();
        let id = if at_leader { leader } else { leader % 3 + 1 };
        let session =
            is_tagged.then_some(SessionTag { session_id: SessionId(1), sequence: 1, acknowledged_below: 1 });
        let write = Write { session, ..when("key", Expected::Exists(true), "seen") };
        let waiting = cluster.request(id, 2 * LONG_MS, RequestKind::Await { write, wait_ms: LONG_MS });
        cluster.isolate(id);
        let began_ms = cluster.now.monotonic_ms;
        cluster.until("the wait has ended", is_ended(waiting));
        let took_ms = cluster.now.monotonic_ms - began_ms;
        assert!(took_ms < 4_000, "it took {took_ms} ms");
        let failure = cluster.failure_of(waiting);
        assert!(matches!(
            failure.reason,
            Reason::NoLeader | Reason::NoQuorum { .. } | Reason::LeadershipLost
        ));
        // The leader may have applied it just before.
        assert_eq!(failure.outcome, if at_leader { Outcome::NotApplied } else { Outcome::Unknown });
    }
}

/// Clients repeat a write in a new session if they receive "unknown session" for their only attempt.
#[test]
fn a_transaction_that_a_lost_leader_may_have_applied_does_not_fail_for_its_session() {
    let (mut cluster, old) = start();
    // To the next leader, this looks like a session that was closed after the first attempt.
    let session = Some(SessionTag { session_id: SessionId::random(8), sequence: 1, acknowledged_below: 1 });
    let write = Write { session, ..when("lock", Expected::Exists(false), "lock") };
    cluster.isolate(old);
    let waiting = cluster.request(old % 3 + 1, 2 * LONG_MS, RequestKind::Await { write, wait_ms: LONG_MS });
    cluster.until("the wait has ended", is_ended(waiting));
    let failure = cluster.failure_of(waiting);
    assert_eq!((failure.reason, failure.outcome), (Reason::LeadershipLost, Outcome::Unknown));
}

#[test]
fn waits_end_with_their_client_or_connection() {
    let (mut cluster, leader) = start();
    let follower = leader % 3 + 1;
    write_at(&mut cluster, leader, put("lock", "1"));
    let take = || when("lock", Expected::Exists(false), "lock");
    for id in [leader, follower] {
        let waiting = wait_at(&mut cluster, id, take(), LONG_MS);
        assert!(waits(&cluster).iter().sum::<usize>() > 0);
        cluster.event(id, Event::ClientGone(waiting));
        cluster.settle();
        assert_eq!(waits(&cluster), [0; 3], "at server {id}");
    }
    wait_at(&mut cluster, follower, take(), LONG_MS);
    cluster.event(leader, Event::PeerLost(NodeId(follower)));
    assert_eq!(cluster.nodes[&leader].replica.status().waits, 0);
    let before = cluster.nodes[&leader].log.len();
    write_at(&mut cluster, leader, delete("lock"));
    assert_eq!(cluster.nodes[&leader].log.len(), before + 1, "no transaction takes the lock");
}

#[test]
fn a_guarded_transaction_is_refused_if_the_users_have_changed_during_its_wait() {
    for offset in 0..2 {
        let (mut cluster, leader) = start();
        write_at(&mut cluster, leader, put("lock", "held"));
        let write = when("lock", Expected::Exists(false), "taken");
        let kind = RequestKind::GuardedAwait { write, wait_ms: LONG_MS, guard: LogIndex(0) };
        let waiting = cluster.request((leader + offset - 1) % 3 + 1, 2 * LONG_MS, kind);
        cluster.settle();
        let mut users = RecordsChange::default();
        users.set(Records::USERS, "revoked");
        let request = WriteRequest::Txn(users.0);
        let write = Write { map: MapName::records(), request, session: None, answer_bytes_max: 1 << 20 };
        write_at(&mut cluster, leader, RequestKind::Write(write));
        write_at(&mut cluster, leader, delete("lock"));
        let refused = Reason::Refused(Refusal::ConditionsFail);
        assert!(
            matches!(cluster.completion_of(waiting), Completion::Failed(failure) if failure.reason == refused)
        );
    }
}
