//! Transactions over several maps.

use raftmap_raft::LogIndex;
use raftmap_state::limits::MAPS_MAX;
use raftmap_state::validate::RequestLimits;
use raftmap_state::{
    AddEntry, Answer, Body, Command, Commit, Condition, Expected, LEVEL, LEVEL_OF_MAP_TXNS, MapName, MapTxn,
    MemoryEngine, Operation, Refusal, Scan, Scope, SessionLimits, StageId, Staging, Watch, Watcher,
    WriteRequest, Written,
};

use crate::common::{
    Server, bytes, condition, entry, map_name, open, put, scan_map, tag, timeless, write_to,
};

fn server() -> Server<MemoryEngine> {
    Server::at_level(MemoryEngine::new(), LEVEL)
}

fn part(map: &str, conditions: &[Condition], then: &[Operation]) -> MapTxn {
    MapTxn { map: map_name(map), conditions: conditions.into(), then: then.into() }
}

fn set(map: &str, key: &str) -> MapTxn {
    part(map, &[], &[Operation::Put(entry(key, map))])
}

fn commit(parts: &[MapTxn]) -> Commit {
    Commit::of_maps(parts, None, 1 << 20)
}

fn run(server: &mut Server<MemoryEngine>, commit: Commit) -> Result<bool, Refusal> {
    server.run(&timeless(Body::Commit(commit.into()))).map(|answer| answer.into_txn().succeeded)
}

fn keys(server: &Server<MemoryEngine>, map: &str) -> Vec<bytes::Bytes> {
    scan_map(&server.machine, &map_name(map), &Scan::default()).into_iter().map(|record| record.key).collect()
}

#[test]
fn maps_that_one_transaction_creates_stay_apart() {
    let mut server = server();
    assert_eq!(run(&mut server, commit(&[set("a", "1"), set("", "2"), set("b", "3")])), Ok(true));
    server.machine.persist().unwrap();
    server.machine = open(server.machine.into_engine());
    assert_eq!(["a", "", "b"].map(|map| keys(&server, map)), [["1"], ["2"], ["3"]]);
    server.run(&timeless(write_to("b", WriteRequest::DropMap))).unwrap();
    assert_eq!((keys(&server, "a").len(), keys(&server, "b").len()), (1, 0));
}

#[test]
fn nothing_changes_if_a_condition_of_any_map_fails_or_an_operation_is_refused() {
    let mut server = server();
    server.run(&timeless(write_to("stock", put("tea", "many")))).unwrap();
    let read = condition("tea", Expected::Revision(server.machine.applied().index));
    let add = Operation::Add(AddEntry { key: bytes("tea"), amount: 1 });
    let refused = run(&mut server, commit(&[set("orders", "1"), part("stock", &[], &[add])]));
    assert_eq!(refused, Err(Refusal::NotANumber { operation: 1 }));
    server.run(&timeless(write_to("stock", WriteRequest::DropMap))).unwrap();
    assert_eq!(run(&mut server, commit(&[set("orders", "1"), part("stock", &[read], &[])])), Ok(false));
    assert_eq!(server.machine.reader().maps().unwrap(), []);
}

#[test]
fn a_transaction_cannot_exceed_the_limit_of_maps() {
    let mut server = server();
    let parts: Vec<_> = (1..MAPS_MAX).map(|nth| set(&nth.to_string(), "k")).collect();
    parts.chunks(100).for_each(|parts| assert_eq!(run(&mut server, commit(parts)), Ok(true)));
    let refused = run(&mut server, commit(&[set("1", "more"), set("a", "k"), set("b", "k")]));
    assert_eq!((refused, keys(&server, "1").len()), (Err(Refusal::TooManyMaps { limit: MAPS_MAX }), 1));
    assert_eq!(run(&mut server, commit(&[set("a", "k")])), Ok(true));
}

#[test]
fn a_watcher_sees_the_last_key_go_while_another_map_is_created() {
    let mut server = server();
    server.machine.keep_changes(1 << 20);
    server.run(&timeless(write_to("carts", put("ann", "tea")))).unwrap();
    let mut watcher = Watcher::new(Watch::default()).unwrap().in_map(map_name("carts"));
    assert_eq!(watcher.next(&server.machine.reader(), u64::MAX).unwrap().unwrap().changes.len(), 1);
    let emptied = part("carts", &[], &[Operation::Delete(bytes("ann"))]);
    assert_eq!(run(&mut server, commit(&[emptied, set("orders", "1")])), Ok(true));
    let page = watcher.next(&server.machine.reader(), u64::MAX).unwrap().unwrap();
    let revisions: Vec<LogIndex> = page.changes.iter().map(|change| change.revision).collect();
    assert_eq!((page.reset, revisions), (false, vec![server.machine.applied().index]));
}

#[test]
fn a_staged_transaction_is_applied_once() {
    let mut server = server();
    let session = tag(server.open_session(SessionLimits::default()), 1);
    let add = |map| part(map, &[], &[Operation::Add(AddEntry { key: bytes("n"), amount: 1 })]);
    let results = [1, 2].map(|stage| {
        let mut commit = Commit::of_maps(&[add("a"), add("b")], Some(session), 1 << 20);
        for part in (Staging { stage: StageId(stage), part_bytes_max: 5, keep_ms: 1000 }).split(&mut commit) {
            assert_eq!(server.run(&timeless(Body::Part(part.into()))), Ok(Answer::Done));
        }
        let command = timeless(Body::Commit(commit.into()));
        assert_eq!(Command::level_of(&command.encode()), LEVEL_OF_MAP_TXNS);
        server.run(&command).unwrap().into_txn()
    });
    let sums: Vec<_> =
        results[1].results.iter().map(|result| result.record().unwrap().value.clone()).collect();
    assert_eq!((&results[0], sums), (&results[1], vec![bytes("1"); 2]));
}

#[test]
fn a_turn_holds_a_transaction_that_changes_its_key_in_any_map() {
    let written = Written::by(&Body::Commit(commit(&[set("a", "1"), set("b", "2")]).into()));
    let holds = |map: &str, key: &str| {
        let mut scope = Scope::default();
        scope.add_keys(&map_name(map), &[bytes(key)]);
        scope.holds(&written)
    };
    assert_eq!([holds("a", "1"), holds("b", "2"), holds("b", "1")], [true, true, false]);
}

#[test]
fn limits_apply_to_all_maps_together() {
    let limits = RequestLimits { operations_max: 2, ..RequestLimits::default() };
    let error = |parts: &[MapTxn]| limits.check_map_txns(parts, None).unwrap_err().to_string();
    assert!(error(&[set("a", "1"), set("b", "1"), set("c", "1")]).contains("operations"));
    assert!(error(&[set("a", "1"), set("a", "2")]).contains("twice"));
    assert!(error(&[MapTxn { map: MapName::versioned(), ..set("a", "1") }]).contains("etcd client"));
    let many: Vec<_> = (0..101).map(|nth| part(&nth.to_string(), &[], &[])).collect();
    assert!(error(&many).contains("100"));
}
