//! Holds of expiry in single maps, compared with a model that has one clock for each map.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use raftmap_raft::Payload;
use raftmap_state::{
    Awaited, Body, Expected, Get, KeyRange, LEVEL, MapSize, MemoryEngine, Put, Scan, StateMachine,
    WriteRequest,
};

use crate::common::{Server, at, bytes, condition, entry_with_ttl, map_name, open, put, txn, write_to};

const MAPS: [&str; 3] = ["", "left", "right"];

#[derive(Clone, Debug)]
enum Step {
    /// Sets this many keys of a map, with a time to live.
    Put(usize, usize, u64),
    Time(u64),
    /// For each map, its ceiling relative to now.
    Hold([Option<i64>; 3]),
    NewTerm,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        // Many keys take several entries to remove.
        4 => (0..3usize, prop_oneof![1..4usize, Just(300)], 1..30u64).prop_map(|(map, keys, ttl_ms)| Step::Put(map, keys, ttl_ms)),
        6 => (0..12u64).prop_map(Step::Time),
        3 => proptest::array::uniform3(proptest::option::of(-20..20i64)).prop_map(Step::Hold),
        1 => Just(Step::NewTerm),
    ]
}

#[derive(Default)]
struct ModelMap {
    deadlines: BTreeMap<String, u64>,
    ceiling_ms: Option<u64>,
}

impl ModelMap {
    fn advance(&mut self, reached_ms: u64) {
        let reached_ms = self.ceiling_ms.map_or(reached_ms, |ceiling_ms| ceiling_ms.min(reached_ms));
        self.deadlines.retain(|_, deadline_ms| *deadline_ms > reached_ms);
    }
}

/// Each way to read a map sees the keys of the model.
fn compare(server: &mut Server<MemoryEngine>, nth: usize, model: &ModelMap) {
    let (reader, name) = (server.machine.reader(), map_name(MAPS[nth]));
    let keys: Vec<_> = model.deadlines.keys().map(|key| bytes(key)).chain([bytes("lasting")]).collect();
    let scanned = reader.scan_map(&name, &Scan::default()).unwrap().next_page(u64::MAX).unwrap().records;
    assert_eq!(Vec::from_iter(scanned.into_iter().map(|record| record.key)), keys);
    let view = reader.open_element_view().unwrap();
    assert_eq!(
        view.keys_in_order(view.map(&name).unwrap(), &KeyRange::default(), false).unwrap().count(),
        keys.len()
    );
    let mut size = MapSize::default();
    while !size.is_done {
        view.measure(&name, &mut size, 7).unwrap();
    }
    assert_eq!((size.keys, size.expiring), (keys.len() as u64, model.deadlines.len() as u64));

    let is_present = model.deadlines.contains_key("0");
    let got = reader.open_view().unwrap().get_in(&name, &Get { keys: vec![bytes("0")] }, u32::MAX).unwrap();
    assert_eq!(got.records[0].is_some(), is_present);
    assert_eq!(server.machine.satisfied().contains(&(nth as u64)), !is_present);
    let check = txn(vec![condition("0", Expected::Exists(true))], Vec::new(), Vec::new());
    let answer = server.run(&at(0, write_to(MAPS[nth], check))).unwrap();
    assert_eq!(answer.into_txn().succeeded, is_present);
}

fn run(steps: Vec<Step>) {
    let (mut server, mut model) = (Server::at_level(MemoryEngine::new(), LEVEL), <[ModelMap; 3]>::default());
    let mut time_ms = 100;
    for (number, map) in (0..).zip(MAPS) {
        server.run(&at(time_ms, write_to(map, put("lasting", "value")))).unwrap();
        let conditions = vec![condition("0", Expected::Exists(false))];
        server.machine.subscribe(number, Awaited::Conditions { map: map_name(map), conditions }).unwrap();
    }
    for step in steps {
        let body = match step {
            Step::Put(map, keys, ttl_ms) => {
                model[map].deadlines.extend((0..keys).map(|key| (key.to_string(), time_ms + ttl_ms)));
                let entries =
                    (0..keys).map(|key| entry_with_ttl(&key.to_string(), "value", ttl_ms)).collect();
                write_to(MAPS[map], WriteRequest::Put(Put { entries, return_previous: false }))
            }
            Step::Time(elapsed_ms) => {
                time_ms += elapsed_ms;
                Body::Time
            }
            Step::Hold(ceilings) => {
                let ceilings = ceilings.map(|ms| ms.map(|ms| time_ms.saturating_add_signed(ms)));
                model.iter_mut().zip(ceilings).for_each(|(map, ceiling_ms)| map.ceiling_ms = ceiling_ms);
                time_ms += 5;
                let held = MAPS.iter().zip(ceilings).filter_map(|(map, ms)| Some((map_name(map), ms?)));
                Body::HoldExpiry(held.collect())
            }
            Step::NewTerm => {
                server.append(Payload::Noop);
                server.run(&at(time_ms, Body::HoldExpiry(Vec::new()))).unwrap();
                server.run(&at(time_ms + 999, Body::Time)).unwrap();
                model.iter().enumerate().for_each(|(nth, map)| compare(&mut server, nth, map));
                time_ms += 1000;
                if model.iter().any(|map| map.ceiling_ms.is_some()) {
                    assert_eq!(
                        server.machine.next_deadline_ms(),
                        Some(time_ms),
                        "an idle leader ends the holds"
                    );
                }
                model.iter_mut().for_each(|map| map.ceiling_ms = None);
                Body::Time
            }
        };
        server.run(&at(time_ms, body)).unwrap();
        for (nth, map) in model.iter_mut().enumerate() {
            map.advance(time_ms);
            compare(&mut server, nth, map);
        }
    }

    // No held row makes an idle leader write for ever, and none is forgotten.
    let write_while_due = |server: &mut Server<MemoryEngine>, time_ms| {
        let is_due = |server: &Server<_>| server.machine.next_deadline_ms().is_some_and(|ms| ms <= time_ms);
        assert!((0..100).any(|_| server.run(&at(time_ms, Body::Time)).is_ok() && !is_due(server)));
    };
    write_while_due(&mut server, time_ms + 50);
    server.run(&at(time_ms, Body::HoldExpiry(Vec::new()))).unwrap();
    write_while_due(&mut server, time_ms + 50);
    let reopened = |machine: StateMachine<MemoryEngine>| open(machine.into_engine());

    // A server that restarts after each entry removes the same rows at the same entries.
    let mut forgetful = open(MemoryEngine::new());
    for entry in server.log.chunks(1) {
        forgetful.apply(entry).unwrap();
        forgetful = reopened(forgetful);
    }
    assert_eq!(forgetful.running_digest(), server.machine.running_digest());
    assert_eq!(forgetful.next_deadline_ms(), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn a_hold_stops_expiry_in_its_map_alone_and_brings_no_key_back(steps in vec(step(), 0..30)) {
        run(steps);
    }
}
