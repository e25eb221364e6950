//! What the state does for transactions that depend on ranges.

use raftmap_raft::LogIndex;
use raftmap_state::{
    Body, Command, Commit, KeyRange, LEVEL, LEVEL_OF_RANGE_TXNS, MapName, MapRange, MapTxn, MemoryEngine,
    Operation, RangeCondition, RangeSummary, Summarizer,
};

use crate::common::{Server, at, bytes, entry, put, put_with_ttl, timeless, write};

fn range(start: &str, end: &str) -> MapRange {
    MapRange { map: MapName::default(), range: KeyRange { start: bytes(start), end: bytes(end) } }
}

/// The key `b` expires at 9,100 ms.
fn server() -> Server<MemoryEngine> {
    let mut server = Server::at_level(MemoryEngine::new(), LEVEL);
    server.run(&at(5000, Body::Time)).unwrap();
    for request in [put("a", "v"), put_with_ttl("c", "v", 500), put_with_ttl("b", "v", 100), put("x", "v")] {
        server.run(&at(9000, write(request))).unwrap();
    }
    server
}

/// Also returns the number of steps.
fn summarize(server: &Server<MemoryEngine>, ranges: Vec<MapRange>, keys: u64) -> (Vec<RangeSummary>, usize) {
    let mut summarizer = Summarizer::new(server.machine.reader().open_view().unwrap(), ranges);
    let steps = (1..).find(|_| summarizer.step(keys).unwrap()).unwrap();
    (summarizer.into_summaries(), steps)
}

/// Depends on `keys` keys before `d`, and on none between `m` and `n`.
fn commit(server: &Server<MemoryEngine>, keys: u64) -> Commit {
    let (ranges, revision) = (vec![range("", "d"), range("m", "n")], server.machine.applied().index);
    let condition = |(of, keys)| RangeCondition { of, keys, revision, is_count_only: false };
    let conditions: Vec<_> = ranges.iter().cloned().zip([keys, 0]).map(condition).collect();
    let part = MapTxn { then: vec![Operation::Put(entry("done", "yes"))], ..MapTxn::default() };
    let mut commit = Commit::of_maps(&[part], None, 1 << 20);
    commit.depend_on(&conditions, &summarize(server, ranges, 100).0, revision);
    commit
}

#[test]
fn steps_of_any_size_give_the_same_summaries() {
    let (server, ranges) = (server(), vec![range("", "d"), range("m", "n"), range("c", "")]);
    let (summaries, steps) = summarize(&server, ranges.clone(), 100);
    let newest = LogIndex(server.machine.applied().index.0 - 1);
    assert_eq!(summaries[0], RangeSummary { keys: 3, newest, first_expiring: Some((9100, bytes("b"))) });
    assert_eq!((summaries[1].keys, summaries[2].keys, steps), (0, 2, 1));
    assert_eq!(summarize(&server, ranges, 1), (summaries, 5));
}

#[test]
fn a_commit_fails_without_the_leader_s_confirmation_and_once_a_key_of_its_range_has_expired() {
    let mut server = server();
    let asking = commit(&server, 3);
    let confirmed = Commit { unwritten: None, ..asking.clone() };
    let outcomes = [(9000, asking), (9099, confirmed.clone()), (9100, confirmed)].map(|(time_ms, commit)| {
        server.run(&at(time_ms, Body::Commit(commit.into()))).unwrap().into_txn().succeeded
    });
    assert_eq!(outcomes, [false, true, false]);
}

#[test]
fn the_attempts_of_a_commit_have_one_hash_whatever_they_find() {
    let server = server();
    let commits = [3, 2].map(|keys| commit(&server, keys));
    assert_eq!(commits.each_ref().map(|it| it.unwritten.as_ref().unwrap().is_never()), [false, true]);
    let hashes = commits.map(|commit| {
        let command = timeless(Body::Commit(commit.into()));
        let decoded = Command::decode(command.encode()).unwrap();
        assert_eq!((&decoded.command, Command::level_of(&command.encode())), (&command, LEVEL_OF_RANGE_TXNS));
        decoded.request.hash()
    });
    assert_eq!(hashes[0], hashes[1]);
}
