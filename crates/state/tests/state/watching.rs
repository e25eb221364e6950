//! Watches: at each `through`, a client has what a scan of its ranges would return, wherever it stops and resumes.

use std::collections::BTreeMap;
use std::sync::mpsc;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use raftmap_raft::{LogIndex, Payload};
use raftmap_state::{
    Answer, Body, ChangeCause, Engine, KeyRange, LEVEL, MapChange, MapName, MemoryEngine, Moment, Operation,
    PublishEntry, Record, Refusal, Scan, StateMachine, TimeOffset, Watch, WatchFrom, WatchPage, Watcher,
    WriteRequest,
};

use crate::common::{Server, at, bytes, delete, entry, put, put_with_ttl, scan_all, txn, write, write_to};
use crate::differential::request;
use crate::tombstones::TombstoneEngine;

/// The map after each entry, and what the entry published.
type History = Vec<(BTreeMap<Bytes, Record>, Vec<PublishEntry>)>;

fn map(machine: &StateMachine<MemoryEngine>) -> BTreeMap<Bytes, Record> {
    scan_all(machine, &Scan::default()).into_iter().map(|record| (record.key.clone(), record)).collect()
}

/// The messages that a write published, from its result.
fn published(request: WriteRequest, answer: &Result<Answer, Refusal>) -> Vec<PublishEntry> {
    let (WriteRequest::Txn(txn) | WriteRequest::AwaitedTxn(txn), Ok(Answer::Txn(answer))) = (request, answer)
    else {
        return Vec::new();
    };
    let ran = if answer.succeeded { txn.then } else { txn.otherwise };
    let message = |operation| if let Operation::Publish(message) = operation { Some(message) } else { None };
    ran.into_iter().filter_map(message).collect()
}

fn range(start: &str, end: &str) -> KeyRange {
    KeyRange { start: bytes(start), end: bytes(end) }
}

fn contains(ranges: &[KeyRange], key: &Bytes) -> bool {
    ranges.is_empty()
        || ranges.iter().any(|range| range.start <= *key && (range.end.is_empty() || *key < range.end))
}

/// A client with a watch. It applies changes only when everything up to a revision has arrived.
struct Client {
    ranges: Vec<KeyRange>,
    watcher: Watcher,
    mirror: BTreeMap<Bytes, Record>,
    pending: Vec<MapChange>,
    resets: bool,
    through: Option<LogIndex>,
    next: Option<Bytes>,
}

impl Client {
    fn new(ranges: Vec<KeyRange>) -> Self {
        let watch = Watch { ranges: ranges.clone(), messages: true, ..Watch::default() };
        let watcher = Watcher::new(watch).unwrap();
        let (mirror, pending) = (BTreeMap::new(), Vec::new());
        Self { ranges, watcher, mirror, pending, resets: false, through: None, next: None }
    }

    /// Requests a page and compares the result.
    fn poll<E: Engine>(&mut self, machine: &StateMachine<E>, bytes_max: u64, history: &History) {
        match self.watcher.next(&machine.reader(), bytes_max).unwrap() {
            Some(page) => {
                let is_new = machine.applied().index == LogIndex(0);
                assert!(is_new || page.expired_ms > 0, "each page says what has expired: {page:?}");
                self.take(page, history);
            }
            None => {
                let moment = self.watcher.sent_through().unwrap();
                assert_eq!(moment.index, machine.applied().index, "it is up to date");
                self.compare(moment.index, moment.expired_ms, history);
            }
        }
    }

    fn take(&mut self, page: WatchPage, history: &History) {
        if page.reset {
            self.pending.clear();
            self.resets = true;
        }
        self.pending.extend(page.changes);
        self.next = page.next;
        let Some(through) = page.through else { return };
        assert!(
            self.resets || self.through.is_some_and(|before| before < through),
            "no revision is reported twice"
        );
        let (messages, changes): (Vec<_>, Vec<_>) =
            self.pending.drain(..).partition(|change| change.cause == ChangeCause::Published);
        if std::mem::take(&mut self.resets) {
            self.mirror.clear();
        } else {
            let [from, to] = [self.through.unwrap(), through].map(|at| usize::try_from(at.0).unwrap() + 1);
            let all = history[from..to].iter().flat_map(|(_, messages)| messages);
            let all: Vec<_> = all.filter(|message| contains(&self.ranges, &message.key)).collect();
            let reported = messages
                .into_iter()
                .map(|MapChange { record: Record { key, value, .. }, .. }| PublishEntry { key, value });
            assert!(reported.eq(all.into_iter().cloned()), "from {from} to {to}");
        }
        for MapChange { cause, record, .. } in changes {
            match cause {
                ChangeCause::Put | ChangeCause::Extended => {
                    drop(self.mirror.insert(record.key.clone(), record))
                }
                ChangeCause::Deleted | ChangeCause::Expired => drop(self.mirror.remove(&record.key)),
                ChangeCause::Published => unreachable!("messages were separated above"),
            }
        }
        self.through = Some(through);
        self.compare(through, page.expired_ms, history);
    }

    fn compare(&mut self, through: LogIndex, expired_ms: u64, history: &History) {
        self.mirror.retain(|_, record| record.expires_at_ms.is_none_or(|at| at.get() > expired_ms));
        let mut scanned = history[usize::try_from(through.0).unwrap()].0.clone();
        scanned.retain(|key, _| contains(&self.ranges, key));
        assert_eq!(self.mirror, scanned, "at {through}");
    }

    /// The connection breaks, and the client resumes from its last page.
    fn reconnect(&mut self) {
        let from = match (&self.next, self.through) {
            (Some(next), _) => WatchFrom::Place(next.clone()),
            (None, Some(through)) if !self.resets => WatchFrom::After(through),
            _ => WatchFrom::Records,
        };
        let ranges = self.ranges.clone();
        self.watcher = Watcher::new(Watch { ranges, messages: true, from, ..Watch::default() }).unwrap();
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(WriteRequest, u64),
    Time(u64),
    NewTerm,
    /// Changes the expiry of all keys, as clients see it.
    SetTimeOffset(i64),
    /// Holds expiry in the watched map, some milliseconds before or after now, or lets it resume.
    HoldExpiry(Option<i64>),
    /// Its changes carry the time of a map that is not held.
    WriteElsewhere,
    /// A client requests a page of this size from one of the servers.
    Poll {
        client: usize,
        server: usize,
        bytes_max: u64,
    },
    Reconnect {
        client: usize,
    },
    /// A server restarts and loses its changes in memory.
    Restart {
        server: usize,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let poll = (0..3usize, 0..2usize, prop_oneof![Just(1), 200..900u64])
        .prop_map(|(client, server, bytes_max)| Step::Poll { client, server, bytes_max });
    prop_oneof![
        5 => (request(), 0..9u64).prop_map(|(request, elapsed_ms)| Step::Write(request, elapsed_ms)),
        1 => (0..40u64).prop_map(Step::Time),
        1 => Just(Step::NewTerm),
        1 => (-90..90i64).prop_map(Step::SetTimeOffset),
        1 => proptest::option::of(-9..9i64).prop_map(Step::HoldExpiry),
        1 => Just(Step::WriteElsewhere),
        8 => poll,
        2 => (0..3usize).prop_map(|client| Step::Reconnect { client }),
        1 => (0..2usize).prop_map(|server| Step::Restart { server }),
    ]
}

/// Two servers that apply entries in different batches, and three clients of both.
fn run(steps: Vec<Step>, kept: [usize; 2], lag: usize) {
    let mut server = Server::in_memory();
    let mut history = vec![(BTreeMap::new(), Vec::new())];
    let mut engines = [MemoryEngine::new(), MemoryEngine::new()];
    let open = |engine: &MemoryEngine, kept| {
        let mut machine = crate::common::open(engine.clone());
        machine.keep_changes(kept);
        machine
    };
    let mut machines: Vec<_> = engines.iter().zip(kept).map(|(engine, kept)| open(engine, kept)).collect();
    let mut clients = [
        vec![],
        vec![range("b", "")],
        vec![range("d", "e"), range("a", "ab"), range("aa", "b"), range("aa", "aaa")],
    ]
    .map(Client::new);
    let mut time_ms = 100;
    server.run(&at(time_ms, Body::RaiseLevel(LEVEL))).unwrap();
    history.push((BTreeMap::new(), Vec::new()));
    for step in steps {
        let mut messages = Vec::new();
        match step {
            Step::Write(request, elapsed_ms) => {
                time_ms += elapsed_ms;
                let answer = server.run(&at(time_ms, write(request.clone())));
                messages = published(request, &answer);
            }
            Step::Time(elapsed_ms) => {
                time_ms += elapsed_ms;
                server.run(&at(time_ms, Body::Time)).unwrap();
            }
            Step::SetTimeOffset(ms) => {
                server.run(&at(time_ms, Body::SetTimeOffset(TimeOffset(ms)))).unwrap();
            }
            Step::HoldExpiry(after_ms) => {
                let ceiling = after_ms.map(|ms| (MapName::default(), time_ms.saturating_add_signed(ms)));
                server.run(&at(time_ms, Body::HoldExpiry(Vec::from_iter(ceiling)))).unwrap();
            }
            Step::WriteElsewhere => {
                server.run(&at(time_ms, write_to("other", put("key", "value")))).unwrap();
            }
            Step::NewTerm => {
                server.append(Payload::Noop);
                server.catch_up(1);
            }
            Step::Poll { client, server: which, bytes_max } => {
                let (client, machine) = (&mut clients[client], &mut machines[which]);
                let applied = usize::try_from(machine.applied().index.0).unwrap();
                // The second server lags, unless the client waits for it.
                let awaited = usize::try_from(client.watcher.min_applied_index().0).unwrap();
                let to = (server.log.len() - which * lag.min(server.log.len())).max(awaited).max(applied);
                if applied < to {
                    machine.apply(&server.log[applied..to]).unwrap();
                }
                client.poll(machine, bytes_max, &history);
            }
            Step::Reconnect { client } => clients[client].reconnect(),
            Step::Restart { server } => {
                engines[server] = engines[server].clone();
                machines[server] = open(&engines[server], kept[server]);
            }
        }
        if history.len() <= server.log.len() {
            history.push((map(&server.machine), messages));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn a_copy_built_from_a_watch_equals_a_scan(
        steps in vec(step(), 1..120),
        kept in prop_oneof![Just([0, 0]), Just([600, 2000]), Just([1 << 20, 1 << 20])],
        lag in 0..5usize,
    ) {
        run(steps, kept, lag);
    }
}

fn new_watcher(server: &mut Server<MemoryEngine>) -> Watcher {
    server.machine.keep_changes(1 << 20);
    Watcher::new(Watch::default()).unwrap()
}

fn causes(page: &WatchPage) -> Vec<(&str, ChangeCause, u64)> {
    let reported = |change: &MapChange| (change.cause, change.revision.0);
    let key = |change: &MapChange| match change.record.key[0] {
        b'a' => "a",
        _ => "b",
    };
    page.changes.iter().map(|change| (key(change), reported(change).0, reported(change).1)).collect()
}

#[test]
fn each_change_has_its_cause() {
    let mut server = Server::in_memory();
    let mut watcher = new_watcher(&mut server);
    server.run(&at(100, write(put_with_ttl("a", "1", 50)))).unwrap();
    let page = watcher.next(&server.machine.reader(), 1000).unwrap().unwrap();
    assert!(page.reset);
    assert_eq!(causes(&page), [("a", ChangeCause::Put, 1)]);
    server.run(&at(110, write(put("b", "2")))).unwrap();
    server.run(&at(110, write(delete("b")))).unwrap();
    let extend = raftmap_state::ExtendEntry { key: bytes("a"), ttl_ms: std::num::NonZeroU64::new(60) };
    let extend = txn(vec![], vec![Operation::Extend(extend)], vec![]);
    server.run(&at(120, write(extend))).unwrap();
    server.run(&at(180, Body::Time)).unwrap();
    let page = watcher.next(&server.machine.reader(), 10_000).unwrap().unwrap();
    assert!(!page.reset);
    let expected = [
        ("b", ChangeCause::Put, 2),
        ("b", ChangeCause::Deleted, 3),
        ("a", ChangeCause::Extended, 4),
        ("a", ChangeCause::Expired, 5),
    ];
    assert_eq!(causes(&page), expected);
    assert_eq!(page.changes[2].record.revision, LogIndex(1), "an extension keeps the revision");
    assert_eq!((page.through, page.expired_ms), (Some(LogIndex(5)), 180));
    assert_eq!(watcher.next(&server.machine.reader(), 10_000).unwrap(), None);
}

#[test]
fn messages_follow_the_changes_of_their_transaction() {
    let mut server = Server::in_memory();
    let mut others = new_watcher(&mut server);
    let mut watcher = Watcher::new(Watch { messages: true, ..Watch::default() }).unwrap();
    for watcher in [&mut others, &mut watcher] {
        watcher.next(&server.machine.reader(), 1000).unwrap().unwrap();
    }
    let publish = |value| Operation::Publish(PublishEntry { key: bytes("b"), value: bytes(value) });
    let put = Operation::Put(entry("a", "1"));
    let then = vec![publish("first"), put, publish("second")];
    server.run(&at(100, write(txn(vec![], then, vec![])))).unwrap();
    let reader = server.machine.reader();
    let page = watcher.next(&reader, 10_000).unwrap().unwrap();
    let expected =
        [("a", ChangeCause::Put, 1), ("b", ChangeCause::Published, 1), ("b", ChangeCause::Published, 1)];
    assert_eq!(causes(&page), expected);
    let values: Vec<_> = page.changes.iter().map(|change| &change.record.value[..]).collect();
    assert_eq!(values, [&b"1"[..], b"first", b"second"]);
    assert_eq!(causes(&others.next(&reader, 10_000).unwrap().unwrap()), [("a", ChangeCause::Put, 1)]);
    assert_eq!(server.keys(), ["a"], "messages are not stored");
}

/// Clients must not act on half of a transaction, so a page that ends within an entry has no `through`.
#[test]
fn a_watch_that_stops_within_an_entry_resumes_only_where_it_is_applied() {
    let mut server = Server::in_memory();
    let mut watcher = new_watcher(&mut server);
    server.write(put("a", "1")).unwrap();
    watcher.next(&server.machine.reader(), u64::MAX).unwrap().unwrap();
    server.append(Payload::Noop);
    let both = vec![entry("b", "1"), entry("c", "1")];
    server.write(WriteRequest::Put(raftmap_state::Put { entries: both, return_previous: false })).unwrap();
    let page = watcher.next(&server.machine.reader(), 1).unwrap().unwrap();
    assert_eq!((page.changes.len(), page.through), (1, None));
    let from = WatchFrom::Place(page.next.unwrap());
    let resumed = Watcher::new(Watch { from, ..Watch::default() }).unwrap();
    assert_eq!(resumed.min_applied_index(), LogIndex(3));
}

#[test]
fn a_range_without_keys_is_watched_like_any_other() {
    let mut server = Server::in_memory();
    server.machine.keep_changes(1 << 20);
    server.write(put("y", "1")).unwrap();
    let mut watcher = Watcher::new(Watch { ranges: vec![range("y", "x")], ..Watch::default() }).unwrap();
    let page = watcher.next(&server.machine.reader(), u64::MAX).unwrap().unwrap();
    assert_eq!((page.reset, page.changes.len(), page.through), (true, 0, Some(LogIndex(1))));
    assert_eq!(watcher.next(&server.machine.reader(), u64::MAX).unwrap(), None);
}

#[test]
fn a_page_splits_a_log_entry_only_if_it_exceeds_a_whole_page() {
    let mut server = Server::in_memory();
    let mut watcher = new_watcher(&mut server);
    watcher.next(&server.machine.reader(), 1000).unwrap().unwrap();
    server.write(put("a", "1")).unwrap();
    let many: Vec<_> = (0..9).map(|n| entry(&format!("b{n}"), "0123456789")).collect();
    let both = WriteRequest::Put(raftmap_state::Put { entries: many, return_previous: false });
    server.write(both).unwrap();
    let mut pages = Vec::new();
    while let Some(page) = watcher.next(&server.machine.reader(), 700).unwrap() {
        pages.push((page.changes.len(), page.through.map(|through| through.0), page.next.is_some()));
    }
    assert_eq!(pages, [(1, Some(1), false), (6, None, true), (3, Some(2), false)]);
}

/// A client that resumes after an entry.
fn watcher_after(index: u64) -> Watcher {
    Watcher::new(Watch { from: WatchFrom::After(LogIndex(index)), ..Watch::default() }).unwrap()
}

#[test]
fn changes_are_kept_up_to_the_limit() {
    let mut server = Server::in_memory();
    server.machine.keep_changes(2_000);
    for _ in 0..100 {
        server.write(put("a", &"x".repeat(100))).unwrap();
    }
    let reader = server.machine.reader();
    let page = watcher_after(99).next(&reader, u64::MAX).unwrap().unwrap();
    assert_eq!((page.reset, causes(&page)), (false, vec![("a", ChangeCause::Put, 100)]));
    assert!(
        watcher_after(1).next(&reader, u64::MAX).unwrap().unwrap().reset,
        "changes beyond the limit were kept"
    );
}

/// A client that polls resumes after what it already has.
#[test]
fn a_watch_without_changes_reports_the_expiry_time() {
    let mut server = Server::in_memory();
    server.machine.keep_changes(1 << 20);
    server.run(&at(100, write(put_with_ttl("a", "1", 50)))).unwrap();
    let mut watcher = watcher_after(1);
    assert_eq!(watcher.next(&server.machine.reader(), u64::MAX).unwrap(), None);
    assert_eq!(watcher.sent_through(), Some(Moment { index: LogIndex(1), expired_ms: 100 }));
}

/// Changes are read in batches of a thousand, so that applying entries does not have to wait for long.
#[test]
fn a_change_is_found_after_thousands_of_others() {
    let mut server = Server::in_memory();
    server.machine.keep_changes(1 << 20);
    for _ in 0..3 {
        let entries = (0..1000).map(|number| entry(&format!("a{number}"), "")).collect();
        server.write(WriteRequest::Put(raftmap_state::Put { entries, return_previous: false })).unwrap();
    }
    server.write(put("b", "1")).unwrap();
    let reader = server.machine.reader();
    let from = WatchFrom::After(LogIndex(0));
    let watch = Watch { ranges: vec![range("b", "")], from, ..Watch::default() };
    let page = Watcher::new(watch).unwrap().next(&reader, u64::MAX).unwrap().unwrap();
    assert_eq!(causes(&page), [("b", ChangeCause::Put, 4)]);
    let mut keys = 0;
    reader.changed_keys().since(Moment::default(), |_, _| keys += 1).unwrap();
    assert_eq!(keys, 3001, "every changed key is reported");
}

#[test]
fn compaction_does_not_remove_changes() {
    let mut server = Server::in_memory();
    let mut watcher = new_watcher(&mut server);
    server.write(put("a", "1")).unwrap();
    watcher.next(&server.machine.reader(), u64::MAX).unwrap().unwrap();
    server.write(put("b", "1")).unwrap();
    // The log is compacted up to the last durable entry.
    server.machine.persist().unwrap();
    let page = watcher.next(&server.machine.reader(), u64::MAX).unwrap().unwrap();
    assert_eq!((page.reset, causes(&page)), (false, vec![("b", ChangeCause::Put, 2)]));
}

/// Otherwise, a client that is notified of a change could still read the old value.
#[test]
fn changes_are_not_reported_before_they_are_applied() {
    let engine = TombstoneEngine::default();
    let mut server = Server::on(engine.clone());
    server.machine.keep_changes(1 << 20);
    let (reader, mut watcher) = (server.machine.reader(), watcher_after(0));
    let (sender, receiver) = mpsc::channel();
    engine.before_commit(move || {
        let reported = watcher.next(&reader, u64::MAX).unwrap();
        sender.send((reported, watcher)).unwrap();
    });
    server.write(put("a", "1")).unwrap();
    let (reported, mut watcher) = receiver.try_recv().unwrap();
    assert_eq!(reported, None);
    let page = watcher.next(&server.machine.reader(), u64::MAX).unwrap().unwrap();
    assert_eq!(causes(&page), [("a", ChangeCause::Put, 1)]);
}

/// However many records there are and despite concurrent writes, the watch is never reset a second time.
#[test]
fn the_change_log_only_needs_to_cover_the_time_between_two_pages() {
    let mut server = Server::in_memory();
    for number in 0..40 {
        server.write(put(&format!("a{number:02}"), "1")).unwrap();
    }
    // The limit allows only a few changes.
    server.machine.keep_changes(600);
    let mut watcher = Watcher::new(Watch::default()).unwrap();
    let mut pages = 0;
    loop {
        let page = watcher.next(&server.machine.reader(), 577).unwrap().unwrap();
        assert_eq!(page.reset, pages == 0, "page {pages}");
        if page.through.is_some() {
            break;
        }
        for value in ["2", "3"] {
            server.write(put("a00", value)).unwrap();
        }
        pages += 1;
        assert!(pages < 100, "the watch never completes");
    }
    assert!(pages > 5, "the records fit in {pages} pages");
}
