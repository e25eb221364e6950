//! Batches, restarts, snapshots and restores: all copies of the map agree.

use raftmap_raft::Payload;
use raftmap_state::versioned::{Import, Operation, Page, REVISION_GAP, Rejection, Request, Span, Watcher};
use raftmap_state::{Engine, MemoryEngine, MemoryIngest, OfNewCluster};
use raftmap_state_disk::{DiskEngine, DiskOptions};

use super::{Store, all, delete, grant, keeping, key_value, leased, nth_key, put, range, read_all, txn};
use crate::common::{Server, at, content_digest, open, write};
use crate::snapshots::{chunks_of, install};

/// A minute of all kinds of requests, with expiries, compactions, removals and new terms.
fn an_eventful_server() -> Server<MemoryEngine> {
    let mut server = Store::new().server;
    let import =
        Import { revision: 10, part: 0, leases: vec![(1, 2)], keys: vec![key_value("i", "", [2, 3, 2, 1])] };
    server.append_command(&at(0, write(keeping(3, Request::Import(import)))));
    for step in 0..300_u16 {
        let (key, lease) = (nth_key(usize::from(step % 7)), i64::from(step % 4 + 1));
        let request = match step % 11 {
            0 | 5 => grant(lease, 3),
            1 => Request::Renew(lease),
            2 if step % 3 == 0 => Request::Revoke(lease),
            3 if step % 5 == 0 => Request::Compact(i64::from(step / 2)),
            4 => txn([put("x", ""), Operation::Delete(range(&key, "l"))]),
            6 | 7 => txn([leased(&key, "leased", lease)]),
            _ => txn([put(&key, &step.to_string().repeat(usize::from(step % 5) * 70)), delete("x")]),
        };
        server.append_command(&at(200 * u64::from(step), write(keeping(3, request))));
        if step % 70 == 69 {
            server.append(Payload::Noop);
        }
    }
    server
}

fn assert_same<A: Engine, B: Engine>(a: &Server<A>, b: &Server<B>) {
    assert_eq!(a.machine.running_digest(), b.machine.running_digest());
    assert_eq!(content_digest(&a.machine), content_digest(&b.machine));
    assert_eq!(a.machine.next_deadline_ms(), b.machine.next_deadline_ms());
    let (a, b) = (
        a.machine.reader().open_versioned_view().unwrap(),
        b.machine.reader().open_versioned_view().unwrap(),
    );
    for revision in a.compacted()..=a.revision() {
        assert_eq!(read_all(&a, revision), read_all(&b, revision));
    }
}

#[test]
fn batches_and_restarts_make_no_difference() {
    let mut first = an_eventful_server();
    let outcomes = first.catch_up(1);
    for batch_max in [1, 7, 64, usize::MAX] {
        let engine = MemoryEngine::new();
        let mut found = Vec::new();
        for batch in first.log.chunks(batch_max) {
            found.extend(open(engine.clone()).apply(batch).unwrap());
        }
        assert_eq!(found[1..], outcomes);
        assert_same(&first, &Server::on(engine));
    }
}

#[test]
fn the_disk_engine_has_the_same_map_after_restarts() {
    let mut first = an_eventful_server();
    first.catch_up(1);
    let directory = tempfile::tempdir().unwrap();
    let reopen = || Server::on(DiskEngine::open(directory.path(), DiskOptions::default()).unwrap());
    for entries in first.log.chunks(110) {
        let mut machine = reopen().machine;
        entries.chunks(9).for_each(|batch| drop(machine.apply(batch).unwrap()));
        machine.persist().unwrap();
    }
    assert_same(&first, &reopen());
}

#[test]
fn a_snapshot_continues_like_its_sender() {
    for cut in [2, 50, 150, 290] {
        let mut sender = an_eventful_server();
        sender.machine.apply(&sender.log[1..cut]).unwrap();
        let snapshot = sender.machine.reader().snapshot().unwrap();
        let machine = install(snapshot.header_bytes(), &chunks_of(&snapshot, 300), MemoryIngest::default());
        let mut receiver = Server { log: sender.log.clone(), machine: machine.unwrap() };
        assert_same(&sender, &receiver);
        assert_eq!(receiver.catch_up(5), sender.catch_up(3));
        assert_same(&sender, &receiver);
    }
}

#[test]
fn a_new_cluster_keeps_the_keys_and_leases_after_a_gap() {
    let mut old = Store::new();
    old.run(grant(1, 60)).unwrap();
    old.change([put("a", "1"), put("b", "1")]);
    let revision = old.change([leased("a", "2", 1), delete("b")]);
    let snapshot = old.server.machine.reader().snapshot().unwrap();
    let ingest = OfNewCluster::new(MemoryIngest::default(), old.server.machine.applied().index).with_gaps(3);
    let engine = install(snapshot.header_bytes(), &chunks_of(&snapshot, 300), ingest).unwrap().into_engine();
    let server = Server { log: old.server.log.clone(), machine: open(engine.clone()) };
    let mut new = Store { server, engine, history_seconds: 1 };

    let (view, restored) = (new.view(), revision + 3 * REVISION_GAP);
    assert_eq!((view.revision(), view.position_of(revision)), (restored, Err(Rejection::Compacted)));
    let mut watcher = Watcher::new(all(), revision + 1);
    assert_eq!(watcher.read(&view, &Span::all(i64::MAX), usize::MAX).unwrap(), Page::Compacted(restored));
    assert_eq!(new.change([put("c", "1")]), restored + 1);
    assert_eq!(new.keys_at(restored), old.keys_at(revision));

    new.finish_work();
    assert_eq!(new.view().compacted(), restored + 2, "the lease has expired");
    assert_eq!(new.keys_at(restored + 2), [key_value("c", "1", [restored + 1, restored + 1, 1, 0])]);
    new.engine.clean().unwrap();
    assert_eq!(new.rows().len(), 5, "the counters, and two rows each of `c` and the deletion of `a`");
}
