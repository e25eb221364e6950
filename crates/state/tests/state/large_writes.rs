//! Writes that are staged in parts. The simulator adds faults and concurrency.

use std::num::NonZeroU64;

use proptest::collection::vec;
use proptest::prelude::*;
use raftmap_state::{
    AddEntry, Answer, Body, Commit, Condition, ElementChanges, ElementsEntry, Engine, Expected, ExtendEntry,
    Fed, Feed, LEVEL, MapName, MemoryEngine, Operation, PackedTxn, Part, Predecessor, PublishEntry, Refusal,
    RenameEntry, SessionLimits, Snapshot, StageId, Staging, Watch, Watcher, WriteId,
};
use raftmap_state_disk::{DiskEngine, DiskOptions};

use crate::common::{
    Server, at, bytes, condition, entry, entry_with_ttl, open, put, scan_with_elements, tag, tagged,
    timeless, txn, write,
};

const KEEP_MS: u64 = 30_000;

fn server_on<E: Engine>(engine: E) -> Server<E> {
    let mut server = Server::on(engine);
    server.run(&at(1, Body::RaiseLevel(LEVEL))).unwrap();
    server
}

fn pack(conditions: &[Condition], operations: &[Operation]) -> Commit {
    let mut packed = PackedTxn::default();
    conditions.iter().for_each(|condition| packed.when(condition));
    operations.iter().for_each(|operation| packed.then(operation));
    packed.into_commit(MapName::default()).unwrap()
}

fn split(mut commit: Commit, stage: u128, part_bytes_max: usize) -> (Vec<Part>, Body) {
    let parts = Staging { stage: StageId(stage), part_bytes_max, keep_ms: KEEP_MS }.split(&mut commit);
    (parts, Body::Commit(commit.into()))
}

fn stage<E: Engine>(server: &mut Server<E>, parts: &[Part]) {
    for part in parts.iter().rev() {
        server.run(&timeless(Body::Part(part.clone().into()))).unwrap();
    }
}

#[test]
fn a_commit_needs_its_predecessor_to_have_succeeded_and_to_be_the_last_on_its_keys() {
    let mut server = server_on(MemoryEngine::new());
    let session_id = server.open_session(SessionLimits::default());
    let mut commit = |sequence, key: &str, after: Option<(u64, &[&str])>| {
        let predecessors = after.into_iter().map(|(sequence, keys)| Predecessor {
            write: WriteId { session_id, sequence },
            keys: keys.iter().map(|key| bytes(key)).collect(),
        });
        let commit = Commit {
            session: Some(tag(session_id, sequence)),
            predecessors: predecessors.collect(),
            ..pack(&[], &[Operation::Put(entry(key, "value"))])
        };
        server.run(&timeless(Body::Commit(commit.into()))).unwrap().into_txn().succeeded
    };
    assert!(!commit(2, "a", Some((1, &[]))), "it has overtaken its predecessor");
    assert!(commit(1, "a", None));
    assert!(!commit(2, "a", Some((1, &[]))), "a copy has the same result");
    assert!(!commit(3, "a", Some((2, &[]))), "its predecessor has failed");
    assert!(commit(4, "b", Some((1, &["a"]))));
    assert!(!commit(5, "c", Some((4, &["a", "b"]))), "another write was the last on `a`");
    assert!(commit(6, "a", None));
    assert!(!commit(7, "c", Some((1, &["a"]))));
    assert_eq!(server.keys(), ["a", "b"]);

    let view = server.machine.reader().open_element_view().unwrap();
    let succeeded = |sequence| {
        Some(view.result_of(WriteId { session_id, sequence }).unwrap()?.unwrap().into_txn().succeeded)
    };
    assert_eq!([6, 7, 8].map(succeeded), [Some(true), Some(false), None]);
}

fn key() -> impl Strategy<Value = &'static str> {
    prop::sample::select(&["a", "ab", "abc", "b"][..])
}

fn operation() -> impl Strategy<Value = Operation> {
    (0..7, key(), key(), 0..20_u64).prop_map(|(kind, name, other, ttl_ms)| {
        let key = bytes(name);
        match kind {
            0 => Operation::Put(entry(name, other)),
            1 => Operation::Put(entry_with_ttl(name, "1", ttl_ms)),
            2 => Operation::Delete(key),
            3 => Operation::Extend(ExtendEntry { key, ttl_ms: NonZeroU64::new(ttl_ms) }),
            4 => Operation::Add(AddEntry { key, amount: 1 }),
            5 => Operation::Rename(RenameEntry { key, to: bytes(other) }),
            _ => Operation::Elements(ElementsEntry {
                key,
                value: bytes("1"),
                changes: ElementChanges::new([(other, Some("v"))]),
            }),
        }
    })
}

fn any_condition() -> impl Strategy<Value = Condition> {
    let expected = prop_oneof![any::<bool>().prop_map(Expected::Exists), Just(Expected::Value(bytes("1")))];
    (key(), expected).prop_map(|(key, expected)| condition(key, expected))
}

proptest! {
    #[test]
    fn a_staged_transaction_does_what_an_ordinary_one_does_at_its_commit(
        [before, meanwhile, operations] in [vec(operation(), 0..6), vec(operation(), 0..3), vec(operation(), 1..6)],
        conditions in vec(any_condition(), 0..3),
        part_bytes in prop_oneof![1 => Just(5_usize), 4 => Just(1000)],
        batch in 1..12_usize,
    ) {
        let (parts, commit) = split(pack(&conditions, &operations), 1, part_bytes);
        let run = |last: Body, restarts: bool| {
            let engine = MemoryEngine::new();
            let mut server = server_on(engine.clone());
            let single = |operation: &Operation| write(txn(vec![], vec![operation.clone()], vec![]));
            let parts = parts.iter().map(|part| Body::Part(part.clone().into()));
            for body in before.iter().map(single).chain(parts).chain(meanwhile.iter().map(single)) {
                server.append_command(&timeless(body));
            }
            if restarts {
                server.catch_up(1);
                server.machine = open(engine);
            }
            server.append_command(&at(10, last));
            let held = server.catch_up(batch).pop().unwrap().result.map(|answer| answer.into_txn().succeeded);
            ((held, scan_with_elements(&server.machine, &MapName::default())), server.machine.running_digest())
        };
        let staged = run(commit.clone(), false);
        prop_assert_eq!(&staged, &run(commit, true));
        prop_assert_eq!(staged.0, run(write(txn(conditions, operations, vec![])), false).0);
    }
}

#[test]
fn a_write_that_is_staged_again_is_applied_once() {
    let mut server = server_on(MemoryEngine::new());
    let session = server.open_session(SessionLimits::default());
    let Body::Write(write) = tagged(put("a", "large"), tag(session, 1)) else { unreachable!() };
    let results = [1, 2].map(|id| {
        let (parts, commit) = split(write.clone().into(), id, 4);
        stage(&mut server, &parts);
        server.run(&timeless(commit)).unwrap().into_put().revision
    });
    assert_eq!(results, [server.get("a").unwrap().revision; 2]);
}

#[test]
fn a_commit_that_lacked_a_part_stays_refused() {
    let mut server = server_on(MemoryEngine::new());
    let session = Some(tag(server.open_session(SessionLimits::default()), 1));
    let (parts, commit) = split(Commit { session, ..pack(&[], &[Operation::Put(entry("a", "1"))]) }, 1, 2);
    for parts in [&parts[1..], &parts] {
        stage(&mut server, parts);
        stage(&mut server, &parts[..1]);
        assert_eq!(server.run(&timeless(commit.clone())), Err(Refusal::ConditionsFail));
    }
    assert_eq!(server.get("a"), None);
}

#[test]
fn abandoned_parts_are_removed_on_an_idle_server_that_has_restarted() {
    let engine = MemoryEngine::new();
    let mut server = server_on(engine.clone());
    stage(&mut server, &split(pack(&[], &[Operation::Put(entry("a", "1"))]), 1, 2).0);
    server.machine = open(engine.clone());
    assert_eq!(server.machine.next_deadline_ms(), Some(1 + KEEP_MS));
    assert_eq!(server.run(&at(1 + KEEP_MS, Body::Time)), Ok(Answer::Done));
    let tables: Vec<_> = engine.snapshot().keys(&[0], &[255]).map(|key| key.unwrap()[0]).collect();
    assert!(!tables.iter().any(|table| [15, 17, 30].contains(table)), "{tables:?}");
    assert_eq!(server.machine.next_deadline_ms(), None);
}

#[test]
fn a_key_that_no_server_can_store_is_refused_before_the_log() {
    let mut packed = PackedTxn::default();
    packed.then(&Operation::Put(entry("", "1")));
    assert!(packed.into_commit(MapName::default()).is_err());
}

#[test]
fn a_key_that_was_only_read_takes_a_few_bytes() {
    let mut packed = PackedTxn::default();
    (0..1000)
        .for_each(|id| packed.when(&condition(&format!("bull:newsletters:{id}"), Expected::Exists(false))));
    assert!(packed.bytes() < 6000, "{}", packed.bytes());
}

#[test]
fn a_very_large_batch_is_hidden_from_earlier_views_and_keeps_earlier_rows() {
    const ROWS: u32 = 70_000;
    let folder = tempfile::tempdir().unwrap();
    let engine = DiskEngine::open(folder.path(), DiskOptions::default()).unwrap();
    let row = |nth: u32, value: &str| (bytes(&format!("\x02{nth:05}")), Some(bytes(value)));
    engine.commit(vec![row(0, "old"), row(1, "old")]).unwrap();
    let earlier = engine.snapshot();
    engine.commit((1..=ROWS).rev().map(|nth| row(nth, "new")).collect()).unwrap();
    assert_eq!(earlier.keys(&[2], &[3]).count(), 2);
    for _ in ["in memory", "in tables"] {
        let values: Vec<_> = engine.snapshot().range(&[2], &[3]).take(3).map(|row| row.unwrap().1).collect();
        assert_eq!(values, ["old", "new", "new"]);
        engine.persist().unwrap();
    }
}

#[test]
fn a_write_beyond_the_change_log_resets_watchers_but_reaches_feeds() {
    let message = Operation::Publish(PublishEntry { key: bytes("news"), value: bytes("done") });
    let puts = (0..100).map(|nth| Operation::Put(entry(&nth.to_string(), "1")));
    let (parts, commit) = split(pack(&[], &Vec::from_iter(puts.chain([message]))), 1, 1000);
    // Messages always reach a feed. The changes of keys must fit its limit, or it learns of the gap.
    for (kept_bytes, with_keys, feed_bytes, expected) in [
        (1000, false, 0, Some(1)),
        (1000, true, 100_000, Some(101)),
        (1000, true, 0, None),
        (100_000, false, 0, Some(1)),
    ] {
        let mut server = server_on(MemoryEngine::new());
        server.machine.keep_changes(kept_bytes);
        let (reader, mut watcher) = (server.machine.reader(), Watcher::new(Watch::default()).unwrap());
        while watcher.next(&reader, u64::MAX).unwrap().is_some() {}
        let feed = Feed::start(&reader.changed_keys(), feed_bytes, Box::new(|| ()));
        feed.set_maps(with_keys.then(MapName::default).into_iter().collect());
        stage(&mut server, &parts);
        server.run(&timeless(commit.clone())).unwrap();

        let pages = Vec::from_iter(std::iter::from_fn(|| watcher.next(&reader, u64::MAX).unwrap()));
        let changes = pages.iter().flat_map(|page| &page.changes).count();
        assert_eq!((pages[0].reset, changes), (kept_bytes == 1000, 100));
        let fed = match feed.take().unwrap() {
            Fed::Changes(fed) => Some(fed.len()),
            Fed::Gap => panic!("a message is lost"),
            Fed::GapInKeys(_) => {
                let Some(Fed::Changes(rest)) = feed.take() else { panic!("the message is lost") };
                assert_eq!(rest.last().unwrap().1.record.value, "done");
                None
            }
        };
        assert_eq!(fed, expected);
    }
}

#[test]
fn a_small_transaction_cannot_rename_gigabytes() {
    let mut server = server_on(MemoryEngine::new());
    server.write(put("0", &"v".repeat(4 << 20))).unwrap();
    let name = |nth: u32| bytes(&nth.to_string());
    let renames = (0..40).map(|nth| Operation::Rename(RenameEntry { key: name(nth), to: name(nth + 1) }));
    assert_eq!(
        server.write(txn(vec![], renames.collect(), vec![])),
        Err(Refusal::AnswerTooLarge { limit: 128 << 20 })
    );
    assert_eq!(server.keys(), ["0"]);
}
