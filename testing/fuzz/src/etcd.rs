//! Requests of etcd's clients, from their bytes to the events that they cause.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftmap_raft::{Entry, GroupId, Payload, Term};
use raftmap_state::versioned::{self, KeyValue, Keys, Page, Request, Span, Watcher};
use raftmap_state::{
    Body, Command, KeyRange, LEVEL, MapName, MemoryEngine, StateMachine, Write, WriteRequest,
};

/// Separates the requests of one input.
const SEPARATOR: u8 = 0xff;

/// What the port accepts must never stop a state machine, and a watcher's events must lead to the current keys.
pub fn etcd_requests(bytes: &[u8]) {
    let mut machine = StateMachine::open(MemoryEngine::new(), GroupId(1)).expect("an empty engine opens");
    // Room for a few previous values, so that the watcher reads the others from the history.
    machine.keep_changes(4 << 10);
    let requests = bytes.split(|byte| *byte == SEPARATOR).filter_map(raftmap_etcd::fuzz_request);
    let lease = Request::Grant { lease: 1, ttl_seconds: 10 };
    for body in [Body::RaiseLevel(LEVEL), write(lease)].into_iter().chain(requests.map(write)) {
        let payload = Payload::Command(Command { stamped_time_ms: None, trace: None, body }.encode());
        let entry = Entry { term: Term(1), index: machine.applied().index.next(), payload };
        machine.apply(&[entry]).expect("an accepted request can be applied");
    }

    let view = machine.reader().open_versioned_view().expect("the counters can be read");
    let all = Keys::Range(KeyRange { start: Bytes::new(), end: Bytes::new() });
    let mut watcher = Watcher { previous: true, ..Watcher::new(all.clone(), 1) };
    let Ok(Page::Events(events)) = watcher.read(&view, &Span::all(i64::MAX), usize::MAX) else {
        panic!("the history cannot be read");
    };
    let mut keys = BTreeMap::new();
    for of_revision in events.chunk_by(|one, next| one.current.mod_revision == next.current.mod_revision) {
        for event in of_revision {
            assert_eq!(
                event.previous.as_ref(),
                keys.get(&event.current.key),
                "an event has the value before its revision"
            );
        }
        for event in of_revision {
            let key = event.current.key.clone();
            if event.is_deletion() {
                keys.remove(&key)
            } else {
                keys.insert(key, event.current.clone())
            };
        }
    }
    let current: Result<Vec<KeyValue>, _> = view.rows(&all, view.end()).and_then(Iterator::collect);
    assert_eq!(current.expect("the keys can be read"), keys.into_values().collect::<Vec<_>>());
}

fn write(request: Request) -> Body {
    let request = WriteRequest::Versioned(Box::new(versioned::Write { request, history_seconds: 0 }));
    Body::Write(Write { map: MapName::default(), request, session: None, answer_bytes_max: 1 << 20 })
}
