//! Elements belong to their key, and their rows are removed when it is gone. `differential` compares what they contain.

use raftmap_state::limits::DROPPED_ROWS_PER_ENTRY;
use raftmap_state::{
    AddEntry, Body, Command, Damage, ElementChanges, ElementsEntry, Engine, Excerpt, ExtendEntry, Get,
    KeyRange, LEVEL, LEVEL_OF_ELEMENTS, MapName, MemoryEngine, MemoryIngest, Operation, ReadError, Refusal,
    RenameEntry, Scan, Snapshot, WriteRequest,
};

use crate::common::{
    Server, at, bytes, delete, open, put, scan_with_elements, timeless, txn, write, write_to,
};
use crate::snapshots::{chunks_of, install};

const MANY: usize = 10 * DROPPED_ROWS_PER_ENTRY;

fn server() -> (MemoryEngine, Server<MemoryEngine>) {
    let engine = MemoryEngine::new();
    let server = Server::at_level(engine.clone(), LEVEL);
    (engine, server)
}

fn fill(key: &str, count: usize) -> Operation {
    let changes = ElementChanges::new((0..count).map(|nth| (format!("{nth:05}"), Some([7; 100]))));
    Operation::Elements(ElementsEntry { key: bytes(key), value: bytes("head"), changes })
}

fn rename(key: &str, to: &str) -> Operation {
    Operation::Rename(RenameEntry { key: bytes(key), to: bytes(to) })
}

fn run(operations: Vec<Operation>) -> WriteRequest {
    txn(vec![], operations, vec![])
}

fn rows(engine: &MemoryEngine) -> usize {
    engine.snapshot().range(&[0], &[u8::MAX]).count()
}

fn sizes(server: &Server<MemoryEngine>) -> Vec<(String, usize)> {
    let keys = scan_with_elements(&server.machine, &MapName::default()).into_iter();
    keys.map(|(record, elements)| (record.key.escape_ascii().to_string(), elements.len())).collect()
}

#[test]
fn elements_are_removed_gradually_however_their_key_is_removed() {
    let expire = Operation::Extend(ExtendEntry { key: bytes("a"), ttl_ms: 1.try_into().ok() });
    let removals = [
        delete("a"),
        put("a", "text"),
        run(vec![expire]),
        run(vec![fill("b", 0), rename("b", "a")]),
        WriteRequest::DropMap,
    ];
    for removal in removals {
        let (engine, mut server) = server();
        server.write(run(vec![fill("a", MANY)])).unwrap();
        // A server that starts now must know that a put can replace elements.
        server.machine.persist().unwrap();
        server.machine = open(engine.clone());
        server.write(removal.clone()).unwrap();
        server.run(&at(10, Body::Time)).unwrap();
        assert!(sizes(&server).iter().all(|(_, elements)| *elements == 0), "{removal:?}");
        assert!(rows(&engine) > MANY / 2, "{removal:?}");

        server.machine.persist().unwrap();
        let engine = engine.crash(1, Damage::None);
        server.machine = open(engine.clone());
        while server.machine.next_deadline_ms().is_some() {
            server.run(&at(10, Body::Time)).unwrap();
        }
        assert!(rows(&engine) < 5, "{removal:?}: {} rows", rows(&engine));
    }
}

#[test]
fn one_entry_removes_the_elements_of_many_small_keys() {
    let (engine, mut server) = server();
    let keys: Vec<String> = (0..50).map(|nth| nth.to_string()).collect();
    server.write(run(keys.iter().map(|key| fill(key, 3)).collect())).unwrap();
    server.write(run(keys.iter().map(|key| Operation::Delete(bytes(key))).collect())).unwrap();
    assert_eq!(server.machine.next_deadline_ms(), None);
    assert!(rows(&engine) < 5);
}

#[test]
fn a_refused_transaction_drops_no_elements() {
    let (_, mut server) = server();
    server.write(run(vec![fill("a", 3), fill("b", 1)])).unwrap();
    let add = Operation::Add(AddEntry { key: bytes("b"), amount: 1 });
    let refused = server.write(run(vec![Operation::Delete(bytes("a")), add]));
    assert_eq!(refused, Err(Refusal::NotANumber { operation: 1 }));
    server.run(&timeless(Body::Time)).unwrap();
    assert_eq!(sizes(&server), [("a".into(), 3), ("b".into(), 1)]);
}

#[test]
fn a_view_reads_the_elements_of_a_renamed_key_at_its_revision() {
    let (_, mut server) = server();
    server.write(run(vec![fill("a", MANY), rename("a", "b"), fill("c", 1)])).unwrap();
    assert_eq!(sizes(&server), [("b".into(), MANY), ("c".into(), 1)]);
    let plain = server
        .machine
        .reader()
        .scan_map(&MapName::default(), &Scan::default())
        .unwrap()
        .next_page(u64::MAX)
        .unwrap();
    assert_eq!(plain.records.len(), 2);

    let view = server.machine.reader().open_element_view().unwrap();
    server.write(delete("b")).unwrap();
    let (record, id) = view.get(view.map(&MapName::default()).unwrap(), &bytes("b")).unwrap().unwrap();
    let id = id.unwrap();
    assert_eq!((record.value, view.element(id, b"00001").unwrap().unwrap().len()), (bytes("head"), 100));
    let names = |reverse| -> Vec<_> {
        view.elements(id, (b"00001", b"00004"), reverse).unwrap().map(|element| element.unwrap().0).collect()
    };
    assert_eq!(names(false), ["00001", "00002", "00003"]);
    assert_eq!(names(true), ["00003", "00002", "00001"]);
}

#[test]
fn every_transaction_with_elements_needs_the_level_of_elements() {
    let WriteRequest::Txn(inner) = run(vec![rename("a", "b")]) else { unreachable!() };
    let bodies = [
        write(run(vec![fill("a", 1)])),
        write_to("m", run(vec![fill("a", 1)])),
        write(WriteRequest::AwaitedTxn(inner)),
    ];
    for command in bodies.map(timeless) {
        let encoded = command.encode();
        assert_eq!(Command::level_of(&encoded), LEVEL_OF_ELEMENTS);
        assert_eq!(Command::decode(encoded.clone()).unwrap().command, command);
        let mut without_flag = encoded.to_vec();
        without_flag[2] &= !16;
        assert!(Command::decode(without_flag.into()).is_err());
    }
}

/// A hash as the Redis port stores it, whose header counts `count` fields. Each field has 11 bytes in one value.
fn hash(key: &str, count: u64, fields: u8) -> Operation {
    let value = [&b"\0raftmap hash 2\0"[..], &count.to_le_bytes()].concat().into();
    let changes = ElementChanges::new((0..fields).map(|nth| ([0, nth], Some([1, 0, 0, 0, nth, b'x', b'y']))));
    Operation::Elements(ElementsEntry { key: bytes(key), value, changes })
}

#[test]
fn a_complete_hash_is_read_as_one_value_up_to_the_limit() {
    let (_, mut server) = server();
    server.write(run(vec![hash("a", 2, 2), hash("b", 3, 3), hash("c", 2, 1), fill("d", 1)])).unwrap();
    let whole = b"\0raftmap hash 1\0\x01\0\0\0\x00\x02\0\0\0xy\x01\0\0\0\x01\x02\0\0\0xy";
    let reader = server.machine.reader().with_value_limit(whole.len());
    let scanned =
        reader.scan_map(&MapName::default(), &Scan::default()).unwrap().next_page(u64::MAX).unwrap().records;
    assert_eq!(scanned[0].value, whole[..]);
    assert_eq!(scanned[1..].iter().map(|record| record.value.len()).collect::<Vec<_>>(), [24, 24, 4]);
    let get = Get { keys: ["a", "b", "c", "d"].map(bytes).into() };
    assert!(reader.get(&get, u32::MAX).unwrap().records.into_iter().flatten().eq(scanned));

    let mut cursor = reader.scan_with_elements(&MapName::default(), &Scan::default()).unwrap();
    let keys: Vec<_> =
        cursor.next_page(u64::MAX).unwrap().records.into_iter().map(|record| record.key).collect();
    assert_eq!(keys, ["a", "b", "b", "c", "c", "d", "d"]);
    let mut cursor =
        reader.scan_map(&MapName::default(), &Scan { keys_only: true, ..Scan::default() }).unwrap();
    assert!(cursor.next_page(u64::MAX).unwrap().records.iter().all(|record| record.value.is_empty()));
    let one_less = reader.with_value_limit(whole.len() - 1).get(&get, u32::MAX).unwrap();
    assert_eq!(one_less.records[0].as_ref().unwrap().value.len(), 24);
}

#[test]
fn reading_hashes_counts_towards_the_size_of_a_response_even_if_they_are_too_large() {
    let (_, mut server) = server();
    server.write(run(vec![hash("a", 200, 200), hash("b", 200, 200)])).unwrap();
    let get = |keys: &[&str]| Get { keys: keys.iter().map(|key| bytes(key)).collect() };
    for value_bytes_max in [2000, 3000] {
        let reader = server.machine.reader().with_value_limit(value_bytes_max);
        let both = reader.get(&get(&["a", "b"]), 1000);
        assert!(matches!(both, Err(ReadError::AnswerTooLarge { .. })), "{both:?}");
        assert!(reader.get(&get(&["a"]), 1000).is_ok());
        let page = reader.scan_map(&MapName::default(), &Scan::default()).unwrap().next_page(1000).unwrap();
        assert_eq!((page.records.len(), page.more), (1, true));
    }
}

#[test]
fn an_excerpt_has_the_selected_keys_with_their_elements_and_little_else() {
    let (_, mut server) = server();
    for (map, count) in [("", 3), ("carts", 5), ("other", MANY)] {
        let keys = vec![fill("a", MANY), fill("b", count), fill("bb", MANY), fill("c", 0), fill("d", MANY)];
        server.run(&timeless(write_to(map, run(keys)))).unwrap();
    }
    let snapshot = server.machine.reader().snapshot().unwrap();
    let ranges =
        [("b", "ba"), ("c", "d")].map(|(start, end)| KeyRange { start: bytes(start), end: bytes(end) });
    for map in ["", "carts"].map(|name| MapName::new(name).unwrap()) {
        let ingest = Excerpt::new(MemoryIngest::default(), map.clone(), ranges.to_vec());
        let machine = install(snapshot.header_bytes(), &chunks_of(&snapshot, 4096), ingest).unwrap();
        let selected = |machine| {
            let keys = scan_with_elements(machine, &map).into_iter();
            Vec::from_iter(keys.filter(|(record, _)| record.key == "b" || record.key == "c"))
        };
        assert_eq!((selected(&machine).len(), selected(&machine)), (2, selected(&server.machine)));
        assert_eq!(machine.reader().maps().unwrap(), server.machine.reader().maps().unwrap());
        let copy = chunks_of(&machine.reader().snapshot().unwrap(), 4096);
        assert!(copy.concat().len() < 2000, "the rows of other keys are left out");
    }
}
