//! Payloads of `RESTORE`, run as commands on a state machine.

use std::sync::Arc;

use bytes::Bytes;
use raftmap_raft::{Entry, GroupId, Payload, Term};
use raftmap_redis_data::command::{Outcome, find};
use raftmap_redis_data::draft::Draft;
use raftmap_redis_data::dump::seal;
use raftmap_redis_data::limits::{Limits, SMALL_KEYS_MAX};
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::source::ViewSource;
use raftmap_state::validate::RequestLimits;
use raftmap_state::{Body, Command, LEVEL, MapName, MemoryEngine, StateMachine, Write, WriteRequest};

const NOW_MS: u64 = 1_000_000;

/// Small enough for a short, compressed input to reach them.
const LIMITS: Limits = Limits {
    value_bytes_max: 1000,
    write_bytes_max: 1000,
    write_keys_max: 100,
    memory_bytes: 1 << 30,
    small_keys_max: SMALL_KEYS_MAX,
};

/// They read and change what was restored. Those for other types fail.
const COMMANDS: [&str; 16] = [
    "PFCOUNT key",
    "HGETALL key",
    "HSET key a b",
    "LREM key 0 a",
    "SPOP key",
    "ZPOPMIN key",
    "XINFO STREAM key FULL COUNT 0",
    "XINFO GROUPS key",
    "XADD key * f v",
    "XREADGROUP GROUP g c COUNT 2 STREAMS key >",
    "XREADGROUP GROUP g c STREAMS key 0",
    "XAUTOCLAIM key g d 0 0 COUNT 2",
    "XPENDING key g",
    "XGROUP DELCONSUMER key g c",
    "XDEL key 1-1",
    "XTRIM key MAXLEN 1",
];

/// Restores a payload over an existing key. The first byte is its version, and it gets a valid checksum, unless that
/// byte is 0. A refused payload must change nothing, and the `DUMP` of an accepted one must restore the same value.
pub fn redis_restore(bytes: &[u8]) {
    let Some((version, body)) = bytes.split_first() else { return };
    let payload =
        if *version == 0 { Bytes::copy_from_slice(body) } else { seal(body.to_vec(), (*version).into()) };
    let mut database = Database::new();
    database.run("SET key before", None).expect("a string can be set");
    let before = database.0.applied().index;
    if database.run("RESTORE key 0 ? REPLACE", Some((&payload, LIMITS))).is_err() {
        assert_eq!(database.0.applied().index, before, "a refused payload changes nothing");
        return;
    }
    if let Some(dumped) = database.dump("key") {
        let restored = database.run("RESTORE copy 0 ?", Some((&dumped, Limits::default())));
        restored.expect("what was dumped can be restored");
        assert_eq!(database.dump("copy"), Some(dumped), "a value round-trips through its payload");
    }
    COMMANDS.into_iter().for_each(|line| drop(database.run(line, None)));
    database.dump("key");
}

struct Database(StateMachine<MemoryEngine>);

impl Database {
    fn new() -> Self {
        let machine = StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT);
        let mut database = Self(machine.expect("an empty state opens"));
        database.apply(Body::RaiseLevel(LEVEL));
        database
    }

    fn apply(&mut self, body: Body) {
        let payload = Payload::Command(Command { stamped_time_ms: Some(NOW_MS), trace: None, body }.encode());
        let entry = Entry { term: Term(1), index: self.0.applied().index.next(), payload };
        let applied = self.0.apply(&[entry]).expect("writes to memory succeed");
        assert!(applied.iter().all(|it| it.result.is_ok()), "the state machine accepts what a draft writes");
    }

    /// Runs a command, in which `?` stands for the payload, and commits what it has changed, even if it has failed.
    fn run(&mut self, line: &'static str, payload: Option<(&Bytes, Limits)>) -> Outcome {
        let (payload, limits) = payload.unzip();
        let word =
            |word: &'static str| payload.filter(|_| word == "?").cloned().unwrap_or_else(|| word.into());
        self.run_request(line.split(' ').map(word).collect(), limits.unwrap_or_default())
    }

    fn run_request(&mut self, request: Vec<Bytes>, limits: Limits) -> Outcome {
        let view = self.0.reader().open_element_view().expect("reads from memory succeed");
        let source = Arc::new(ViewSource::new(Box::new(view)));
        let mut draft = Draft::new(source, 0, RequestLimits::default(), NOW_MS).with_limits(limits);
        let outcome = find(&request)?.run_on(&mut draft, &request[1..]);
        if let Some(txn) = draft.pack().0 {
            let request = WriteRequest::Txn(txn.unpack());
            self.apply(Body::Write(Write {
                map: MapName::default(),
                request,
                session: None,
                answer_bytes_max: u32::MAX,
            }));
        }
        outcome
    }

    fn dump(&mut self, key: &'static str) -> Option<Bytes> {
        let reply = self.run_request(vec!["DUMP".into(), key.into()], Limits::default());
        if let Reply::Bulk(payload) = reply.expect("what is stored can be dumped") {
            Some(payload)
        } else {
            None
        }
    }
}
