//! Maps with names: each has keys of its own, exists while it has any, and is dropped at once.

use raftmap_raft::Payload;
use raftmap_state::limits::{DROPPED_ROWS_PER_ENTRY, MAPS_MAX};
use raftmap_state::{
    Answer, Awaited, Body, Damage, Engine, Expected, LEVEL, MemoryEngine, Operation, PublishEntry, Put,
    Refusal, Scan, SessionLimits, Snapshot, Watch, Watcher, WriteRequest,
};

use crate::common::{
    Server, at, bytes, condition, content_digest, delete, entry_with_ttl, map_name, open, put, put_with_ttl,
    scan_map, tag, tagged, timeless, txn, write_to,
};

fn server_on<E: Engine>(engine: E) -> Server<E> {
    Server::at_level(engine, LEVEL)
}

fn server() -> Server<MemoryEngine> {
    server_on(MemoryEngine::new())
}

fn maps<E: Engine>(server: &Server<E>) -> Vec<String> {
    server.machine.reader().maps().unwrap().iter().map(|map| map.as_str().to_owned()).collect()
}

fn keys<E: Engine>(server: &Server<E>, map: &str) -> Vec<String> {
    let records = scan_map(&server.machine, &map_name(map), &Scan::default());
    records.into_iter().map(|record| String::from_utf8(record.key.to_vec()).unwrap()).collect()
}

#[test]
fn each_map_has_its_own_keys_and_exists_while_it_has_any() {
    let mut server = server();
    assert_eq!(maps(&server), [""; 0]);
    for map in ["", "carts", "users"] {
        server.run(&at(10, write_to(map, put("key", map)))).unwrap();
    }
    server.run(&at(10, write_to("short", put_with_ttl("key", "1", 20)))).unwrap();
    assert_eq!(maps(&server), ["", "carts", "short", "users"]);
    assert_eq!(server.value("key").unwrap(), "");
    server.run(&at(20, write_to("carts", delete("key")))).unwrap();
    assert_eq!(
        (maps(&server), keys(&server, "carts").len()),
        (vec!["".into(), "short".into(), "users".into()], 0)
    );
    server.run(&at(30, Body::Time)).unwrap();
    assert_eq!(maps(&server), ["", "users"]);
    assert_eq!(server.machine.next_deadline_ms(), None, "the expired row is removed");
}

/// A write without effect on keys creates no map.
#[test]
fn a_message_or_a_failed_transaction_creates_no_map() {
    let mut server = server();
    let publish = Operation::Publish(PublishEntry { key: bytes("a"), value: bytes("hello") });
    server.run(&timeless(write_to("carts", txn(vec![], vec![publish], vec![])))).unwrap();
    let add = |key: &str| Operation::Add(raftmap_state::AddEntry { key: bytes(key), amount: i64::MAX });
    let refused = server.run(&timeless(write_to("carts", txn(vec![], vec![add("a"), add("a")], vec![]))));
    assert_eq!(refused, Err(Refusal::OutOfRange { operation: 1 }));
    let session = server.open_session(SessionLimits { kept_bytes_max: 30, ..SessionLimits::default() });
    server.run(&timeless(tagged(put("a", "1"), tag(session, 1)))).unwrap();
    let Body::Write(mut write) = tagged(put("a", "1"), tag(session, 2)) else { unreachable!() };
    write.map = map_name("carts");
    let refused = server.run(&timeless(Body::Write(write)));
    assert_eq!(refused, Err(Refusal::KeptAnswersFull { limit: 30 }));
    assert_eq!(maps(&server), [""]);
}

/// Fills a map with more rows than one entry removes, half of them with a deadline.
fn fill<E: Engine>(server: &mut Server<E>, map: &str, rows: usize) {
    for chunk in (0..rows).collect::<Vec<_>>().chunks(100) {
        let ttl_ms = |nth: &usize| if nth.is_multiple_of(2) { 0 } else { 100 + *nth as u64 };
        let entries = chunk.iter().map(|nth| entry_with_ttl(&format!("{nth:05}"), "value", ttl_ms(nth)));
        let put = Put { entries: entries.collect(), return_previous: false };
        server.run(&at(10, write_to(map, WriteRequest::Put(put)))).unwrap();
    }
}

/// The rows of dropped maps are removed with later entries. All servers do so in the same way, however they batch
/// entries and wherever they crash.
#[test]
fn a_dropped_map_is_empty_at_once_and_its_rows_are_removed_later() {
    const ROWS: usize = 4 * DROPPED_ROWS_PER_ENTRY;
    for map in ["", "carts"] {
        let mut first = server();
        fill(&mut first, map, ROWS);
        fill(&mut first, "other", 10);
        first.run(&at(10, write_to(map, put("last", "1")))).unwrap();
        let Ok(Answer::MapDropped(dropped)) = first.run(&at(11, write_to(map, WriteRequest::DropMap))) else {
            panic!("it is not dropped")
        };
        assert_eq!(
            (dropped.dropped, keys(&first, map).len(), maps(&first)),
            (true, 0, vec!["other".to_owned()])
        );
        assert_eq!(first.machine.next_deadline_ms(), Some(0), "the leader must propose more entries");
        first.run(&at(12, write_to(map, put("00001", "new")))).unwrap();
        // Some of the old rows expire before they are removed.
        first.run(&at(300, Body::Time)).unwrap();
        first.append(Payload::Noop);
        first.catch_up(1);
        assert!(first.machine.dropped_keys().is_some_and(|keys| keys >= DROPPED_ROWS_PER_ENTRY as u64));
        while first.machine.next_deadline_ms() == Some(0) {
            first.run(&at(2000, Body::Time)).unwrap();
        }
        assert_eq!(first.machine.dropped_keys(), None);
        assert_eq!(keys(&first, map), ["00001"]);
        assert_eq!(keys(&first, "other").len(), 5);

        for batch_max in [2, 7, usize::MAX] {
            let engine = MemoryEngine::new();
            let mut second = Server { log: first.log.clone(), machine: open(engine.clone()) };
            let rest = second.log.split_off(first.log.len() - 4);
            second.catch_up(batch_max);
            second.machine.persist().unwrap();
            second.log.extend(rest);
            second.machine = open(engine.crash(7, Damage::None));
            second.catch_up(batch_max);
            assert_eq!(second.machine.running_digest(), first.machine.running_digest(), "{map} {batch_max}");
            assert_eq!(content_digest(&second.machine), content_digest(&first.machine));
        }
        let snapshot = first.machine.into_engine().snapshot();
        let count = |table: u8| snapshot.range(&[table], &[table + 1]).count();
        let [rows, named, dropped] = [2, 15, 17].map(count);
        assert_eq!((rows, named, dropped), (0, 1 + 5, 0), "{map:?}");
    }
}

#[test]
fn a_drop_of_a_map_without_keys_changes_nothing() {
    let mut server = server();
    server.run(&timeless(write_to("carts", put("a", "1")))).unwrap();
    server.run(&timeless(write_to("carts", delete("a")))).unwrap();
    for map in ["", "carts", "unknown"] {
        let Ok(Answer::MapDropped(dropped)) = server.run(&timeless(write_to(map, WriteRequest::DropMap)))
        else {
            panic!("{map} is not dropped")
        };
        assert_eq!((dropped.dropped, server.machine.next_deadline_ms()), (false, None), "{map}");
    }
}

#[test]
fn a_watcher_sees_only_its_map_and_is_reset_after_a_drop() {
    let mut server = server();
    server.run(&timeless(write_to("carts", put("a", "1")))).unwrap();
    let mut watcher = Watcher::new(Watch::default()).unwrap().in_map(map_name("carts"));
    let mut other = Watcher::new(Watch::default()).unwrap().in_map(map_name("cart"));
    let mut next = |server: &Server<MemoryEngine>| {
        let [page, of_other] =
            [&mut watcher, &mut other].map(|watcher| watcher.next(&server.machine.reader(), 1000).unwrap());
        assert!(of_other.is_none_or(|page| page.changes.is_empty()));
        page.map(|page| {
            let keys = page.changes.iter().map(|change| change.record.key.clone());
            (page.reset, keys.collect::<Vec<_>>(), page.through.is_some())
        })
    };
    server.machine.keep_changes(1 << 20);
    assert_eq!(next(&server), Some((true, vec![bytes("a")], true)));
    server.run(&timeless(write_to("", put("b", "1")))).unwrap();
    server.run(&timeless(write_to("carts", put("c", "1")))).unwrap();
    assert_eq!(next(&server), Some((false, vec![bytes("c")], true)));
    server.run(&timeless(write_to("carts", WriteRequest::DropMap))).unwrap();
    server.run(&timeless(write_to("carts", put("d", "1")))).unwrap();
    let pages: Vec<_> = std::iter::from_fn(|| next(&server)).collect();
    assert!(pages[0].0, "the client discards what it has: {pages:?}");
    assert_eq!(pages.iter().flat_map(|page| &page.1).collect::<Vec<_>>(), [&bytes("d")]);
}

#[test]
fn awaited_conditions_apply_to_one_map() {
    let mut server = server();
    let absent = |map| Awaited::Conditions {
        map: map_name(map),
        conditions: vec![condition("lock", Expected::Exists(false))],
    };
    server.run(&timeless(write_to("a", put("lock", "1")))).unwrap();
    for (number, map) in (1..).zip(["", "a", "b"]) {
        server.machine.subscribe(number, absent(map)).unwrap();
    }
    assert_eq!(server.machine.satisfied(), [1, 3]);
    server.run(&timeless(write_to("b", put("lock", "1")))).unwrap();
    assert_eq!(server.machine.satisfied(), [1]);
    server.run(&timeless(write_to("a", WriteRequest::DropMap))).unwrap();
    assert_eq!(server.machine.satisfied(), [1, 2]);
}

/// The number of maps is limited, so empty ones must soon stop counting.
#[test]
fn names_of_maps_without_keys_are_forgotten() {
    let mut server = server();
    for nth in 0..MAPS_MAX + 100 {
        let map = format!("{nth}");
        server.run(&timeless(write_to(&map, put("a", "1")))).unwrap();
        server.run(&timeless(write_to(&map, delete("a")))).unwrap();
    }
    let names = server.machine.reader().maps().unwrap().len();
    assert_eq!(names, 0);
    for nth in 0..MAPS_MAX {
        server.run(&timeless(write_to(&format!("{nth}"), put("a", "1")))).unwrap();
    }
    let one_more = server.run(&timeless(write_to("more", put("a", "1"))));
    assert_eq!(one_more, Err(Refusal::TooManyMaps { limit: MAPS_MAX }));
    server.run(&timeless(write_to("0", WriteRequest::DropMap))).unwrap();
    server.run(&timeless(write_to("more", put("a", "1")))).unwrap();
}
