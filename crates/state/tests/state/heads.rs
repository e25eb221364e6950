//! Calls about keys need no values. The tests show that by deleting the value files.

use std::fs;
use std::num::NonZeroU64;
use std::path::Path;

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_state::{
    Answer, Body, ChangeCause, Commit, Damage, Engine, Expected, ExtendEntry, LEVEL, LEVEL_OF_HEADS, MapName,
    MemoryEngine, Operation, OperationResult, PackedTxn, Refusal, RenameEntry, Watch, WriteRequest,
};
use raftmap_state_disk::{DiskEngine, DiskOptions};

use crate::common::{
    ANSWER_BYTES_MAX, Server, at, bytes, condition, content_digest, delete, entry, open, put, put_with_ttl,
    timeless, txn, write,
};

fn large(key: &str) -> String {
    key.repeat(2_000)
}

fn extend(key: &str, ttl_ms: u64) -> Operation {
    Operation::Extend(ExtendEntry { key: bytes(key), ttl_ms: NonZeroU64::new(ttl_ms) })
}

fn rename(key: &str, to: &str) -> Operation {
    Operation::Rename(RenameEntry { key: bytes(key), to: bytes(to) })
}

fn commit(operations: &[Operation], answer_bytes_max: Option<u32>) -> Body {
    let mut packed = PackedTxn::default();
    operations.iter().for_each(|operation| packed.then(operation));
    Body::Commit(Box::new(Commit { answer_bytes_max, ..packed.into_commit(MapName::default()).unwrap() }))
}

/// A server whose keys have large values, which cannot be read.
fn without_values(directory: &Path, keys: &[&str]) -> Server<DiskEngine> {
    let open_engine = || DiskEngine::open(directory, DiskOptions::default()).unwrap();
    let mut server = Server::at_level(open_engine(), LEVEL);
    keys.iter().for_each(|key| drop(server.write(put_with_ttl(key, &large(key), 60_000)).unwrap()));
    server.machine.persist().unwrap();
    let Server { log, machine } = server;
    drop(machine);
    fs::read_dir(directory.join("map-values"))
        .unwrap()
        .for_each(|file| fs::remove_file(file.unwrap().path()).unwrap());
    let engine = open_engine();
    engine.stop_cleaning();
    let mut server = Server { log, machine: open(engine) };
    server.machine.keep_changes(1 << 20);
    server
}

#[test]
fn keys_are_listed_replaced_extended_renamed_deleted_and_expired_without_their_values() {
    let directory = tempfile::tempdir().unwrap();
    let mut server = without_values(directory.path(), &["a", "b", "c", "d", "e", "f", "g"]);
    let view = server.machine.reader().open_element_view().unwrap();
    let head = view.head(view.map(&MapName::default()).unwrap(), &bytes("a")).unwrap().unwrap();
    assert_eq!((head.record.revision, head.record.expires_at_ms), (LogIndex(2), NonZeroU64::new(60_000)));
    let unread = head.unread.unwrap();
    assert!(head.record.value.starts_with(&[b'a'; 32]) && unread.bytes() == 2_000);
    view.read(&unread).unwrap_err();

    server.write(put("a", "small")).unwrap();
    server.write(delete("b")).unwrap();
    server.run(&timeless(commit(&[extend("c", 0), rename("c", "h"), extend("d", 5)], None))).unwrap();
    let conditions = vec![condition("h", Expected::ExpiresAt(None)), condition("e", Expected::Exists(true))];
    assert!(server.write(txn(conditions, vec![], vec![])).unwrap().into_txn().succeeded);
    let operations = [Operation::Delete(bytes("e")), Operation::Put(entry("f", "small")), extend("b", 1)];
    let answer = server.run(&timeless(commit(&operations, Some(ANSWER_BYTES_MAX)))).unwrap().into_txn();
    let values: Vec<_> =
        answer.results.iter().map(|result| result.record().map(|record| record.value.len())).collect();
    assert_eq!(values, [Some(0), Some(0), None]);
    server.run(&at(1_000, Body::Time)).unwrap();
    assert_eq!(server.keys(), ["a", "f", "g", "h"]);
    server.write(WriteRequest::DropMap).unwrap();
    assert_eq!((server.keys(), server.machine.next_deadline_ms().filter(|ms| *ms == 0)), (vec![], None));
}

/// Some servers have a value in memory, some behind a pointer of the earlier level, and some behind one with a head.
#[test]
fn servers_agree_wherever_they_have_a_value() {
    let mut log = Server::at_level(MemoryEngine::new(), LEVEL_OF_HEADS - 1);
    let mut rng = fastrand::Rng::with_seed(1);
    for step in 0..600 {
        let [key, other] = [(); 2].map(|()| rng.u8(..6).to_string());
        let in_txn = |operation| write(txn(vec![], vec![operation], vec![]));
        let body = match rng.u8(..9) {
            _ if step == 100 => Body::RaiseLevel(LEVEL),
            0 | 1 => write(put_with_ttl(&key, &large(&step.to_string()), rng.u64(..3) * 50)),
            2 => in_txn(extend(&key, rng.u64(..3) * 40)),
            3 => commit(&[extend(&key, rng.u64(..3) * 40), rename(&other, &key)], None),
            4 => in_txn(rename(&key, &other)),
            5 => in_txn(Operation::Put(entry(&key, &large("v")))),
            6 if step > 100 => {
                commit(&[extend(&key, 70), Operation::Get(bytes(&key))], Some(ANSWER_BYTES_MAX))
            }
            7 => write(txn(
                vec![condition(&key, Expected::Value(large("v").into()))],
                vec![extend(&key, 0)],
                vec![],
            )),
            _ => in_txn(Operation::Get(bytes(&key))),
        };
        log.append_command(&at(step, body));
    }
    let outcomes = log.catch_up(usize::MAX);
    for seed in 0..8 {
        let mut engine = Server::at_level(MemoryEngine::new(), LEVEL_OF_HEADS - 1).machine.into_engine();
        let (mut machine, mut rng) = (open(engine.clone()), fastrand::Rng::with_seed(seed));
        while let applied = usize::try_from(machine.applied().index.0).unwrap()
            && applied < log.log.len()
        {
            let batch = applied..log.log.len().min(applied + rng.usize(1..5));
            let found = machine.apply(&log.log[batch.clone()]).unwrap();
            assert_eq!(found, outcomes[batch.start - 1..batch.end - 1], "seed {seed}");
            match rng.u8(..8) {
                0..3 => engine.persist().unwrap(),
                3 => engine.clean().unwrap(),
                4 => {
                    engine = engine.crash(rng.u64(..), Damage::None);
                    machine = open(engine.clone());
                }
                _ => {}
            }
        }
        assert_eq!(machine.running_digest(), log.machine.running_digest(), "seed {seed}");
        assert_eq!(content_digest(&machine), content_digest(&log.machine), "seed {seed}");
    }
}

#[test]
fn only_gets_and_additions_count_with_their_values_in_results_of_blocks() {
    let mut server = Server::at_level(MemoryEngine::new(), LEVEL);
    server.write(put("k", &large("k"))).unwrap();
    let mut run = |operation| server.run(&timeless(commit(&[extend("k", 9), operation], Some(1_000))));
    assert_eq!(run(Operation::Get(bytes("k"))), Err(Refusal::AnswerTooLarge { limit: 1_000 }));
    let Ok(Answer::Txn(answer)) = run(Operation::Delete(bytes("k"))) else { panic!("it is refused") };
    assert!(
        matches!(&answer.results[1], OperationResult::Deleted { previous: Some(old) } if old.value == Bytes::new())
    );
}

#[test]
fn a_watcher_gets_the_value_of_an_extended_key_whether_or_not_it_was_watching_at_that_time() {
    for was_watching in [true, false] {
        let mut server = Server::at_level(MemoryEngine::new(), LEVEL);
        server.machine.keep_changes(1 << 20);
        server.write(put("k", &large("k"))).unwrap();
        server.machine.persist().unwrap();
        let from = raftmap_state::WatchFrom::After(server.machine.applied().index);
        let limits = raftmap_state::validate::RequestLimits::default();
        let mut watcher = limits.check_watch(Watch { from, ..Watch::default() }).unwrap();
        if was_watching {
            watcher.next(&server.machine.reader(), u64::MAX).unwrap();
        }
        server.run(&timeless(commit(&[extend("k", 9)], None))).unwrap();
        if was_watching {
            server.write(delete("k")).unwrap();
        }
        let page = watcher.next(&server.machine.reader(), u64::MAX).unwrap().unwrap();
        let change = &page.changes[0];
        assert_eq!(
            (page.reset, change.cause, &change.record.value),
            (false, ChangeCause::Extended, &large("k").into())
        );
    }
}
