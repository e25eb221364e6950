//! What the state machine does for turns, and for the conditions on absent keys.

use bytes::Bytes;
use raftmap_raft::{LogIndex, Payload};
use raftmap_state::{
    Body, Claim, Command, Commit, KeyRange, LEVEL, LEVEL_OF_TURNS, MapName, MemoryEngine, Operation,
    PackedTxn, Scope, Turn, TurnId, TurnStep, Unwritten,
};

use crate::common::{
    Server, at, bytes, delete, entry, map_name, put, put_with_ttl, timeless, write, write_to,
};

fn server() -> Server<MemoryEngine> {
    Server::at_level(MemoryEngine::new(), LEVEL)
}

fn commit(change: impl FnOnce(&mut PackedTxn)) -> Commit {
    let mut txn = PackedTxn::default();
    txn.then(&Operation::Put(entry("done", "yes")));
    change(&mut txn);
    txn.into_commit(MapName::default()).unwrap()
}

fn succeeds(server: &mut Server<MemoryEngine>, time_ms: u64, commit: Commit) -> bool {
    server.run(&at(time_ms, Body::Commit(commit.into()))).unwrap().into_txn().succeeded
}

#[test]
fn a_command_that_holds_expiry_shortens_no_time_to_live() {
    let mut server = server();
    server.run(&at(5000, Body::Time)).unwrap();
    server.run(&at(9000, write(put_with_ttl("early", "v", 100)))).unwrap();
    let held = at(9500, write(put_with_ttl("late", "v", 100))).encode_as_leader(None, true);
    assert_eq!(Command::level_of(&held), LEVEL_OF_TURNS);
    server.append(Payload::Command(held));
    server.catch_up(1);
    assert_eq!(server.keys(), ["early", "late"]);
    server.run(&at(9599, Body::Time)).unwrap();
    assert_eq!(server.keys(), ["late"]);
}

#[test]
fn a_commit_fails_once_a_listed_key_has_expired_or_if_the_leader_has_not_confirmed_it() {
    let mut server = server();
    server.run(&at(5000, Body::Time)).unwrap();
    server.run(&at(9000, write(put_with_ttl("listed", "v", 100)))).unwrap();
    let view = server.machine.reader().open_element_view().unwrap();
    let mut listed =
        view.keys_in_order(view.map(&MapName::default()).unwrap(), &KeyRange::default(), false).unwrap();
    let deadline_ms = listed.next().unwrap().unwrap().deadline_ms.unwrap().get();
    assert!(!succeeds(&mut server, 9000, commit(|txn| txn.when_unwritten(Unwritten::default()))));
    assert_eq!(server.keys(), ["listed"]);
    assert!(succeeds(&mut server, 9099, commit(|txn| txn.before(deadline_ms))));
    assert!(!succeeds(&mut server, 9100, commit(|txn| txn.before(deadline_ms))));
}

#[test]
fn what_the_leader_removes_from_a_commit_does_not_change_its_hash() {
    let mut scope = Scope::default();
    scope.add_keys(&MapName::default(), &[bytes("a"), bytes("b")]);
    scope.add_range(&map_name("other"), &KeyRange { start: bytes("c"), end: Bytes::new() });
    let asking = commit(|txn| {
        txn.set_turn(Turn { id: TurnId(7), step: TurnStep::Begin(Claim::exclusive(scope.clone())) });
        txn.when_unwritten(Unwritten { since: LogIndex(300), scope: scope.clone() });
    });
    let [asking, plain] = [asking, commit(|_| ())].map(|commit| timeless(Body::Commit(commit.into())));
    let decoded = Command::decode(asking.encode()).unwrap();
    assert_eq!((decoded.command, Command::level_of(&asking.encode())), (asking, LEVEL_OF_TURNS));
    assert_eq!(decoded.request.hash(), Command::decode(plain.encode()).unwrap().request.hash());
}

#[test]
fn a_claim_and_the_maps_of_a_stage_are_encoded() {
    let mut claim = Claim::default();
    claim.read.add_keys(&map_name("prices"), &[bytes("tea")]);
    claim.written.add_keys(&map_name("wallets"), &[bytes("ann")]);
    claim.add_expiry(&map_name("prices"), 7000);
    let begin = commit(|txn| txn.set_turn(Turn { id: TurnId(7), step: TurnStep::Begin(claim) }));
    let command =
        timeless(Body::Commit(Commit { staged_maps: Some(vec![map_name("wallets")]), ..begin }.into()));
    assert_eq!(Command::level_of(&command.encode()), raftmap_state::LEVEL_OF_CLAIMS);
    assert_eq!(Command::decode(command.encode()).unwrap().command, command);
}

#[test]
fn only_a_later_write_to_a_tracked_key_counts() {
    let mut server = server();
    let track = |server: &Server<_>| server.machine.reader().track(&MapName::default(), &[bytes("key")]);
    let (first, second) = (track(&server), track(&server));
    server.write(put("key", "v")).unwrap();
    server.write(delete("key")).unwrap();
    let second = second.since(server.machine.applied().index);
    assert_eq!(first.unwritten_through(), None);
    drop(first);
    server.write(delete("key")).unwrap();
    server.write(put("other", "v")).unwrap();
    server.run(&timeless(write_to("other", put("key", "v")))).unwrap();
    assert_eq!(second.unwritten_through(), Some(server.machine.applied().index));
    server.write(put("key", "v")).unwrap();
    assert_eq!(second.unwritten_through(), None);
}
