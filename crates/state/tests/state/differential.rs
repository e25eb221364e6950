//! Compares the state machine with the model for random commands, on both engines, with random batches, restarts and
//! crashes.

use std::num::NonZeroU64;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use raftmap_raft::{Membership, NodeId, Payload};
use raftmap_state::{
    AddEntry, Answer, Body, Command, Condition, Damage, Delete, ElementChanges, ElementsEntry, Engine,
    Expected, ExpireAtEntry, ExtendEntry, Get, LEVEL, LEVEL_FIRST, LEVEL_OF_ELEMENTS, LEVEL_OF_MAPS,
    LEVEL_OF_TIME_OFFSETS, MapName, Member, MemoryEngine, NewSession, Operation, PublishEntry, Put, PutEntry,
    Refusal, RenameEntry, Scan, SessionId, SessionLimits, SessionTag, StateMachine, TimeOffset, TraceContext,
    Txn, Write, WriteRequest,
};
use raftmap_state_disk::{DiskEngine, DiskOptions};

use crate::common::{
    ANSWER_BYTES_MAX, Outcomes, Server, content_digest, map_name, open, scan_map, scan_with_elements,
};
use crate::model::Model;

/// A step of a history. References to earlier steps are numbers, which are resolved when the step runs.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Write {
        /// The default map is used instead if the feature level has no named maps.
        map: MapName,
        request: WriteRequest,
        time: Time,
        small_answer: bool,
        tag: Option<Tag>,
    },
    /// Retries an earlier tagged write.
    Repeat {
        which: usize,
        time: Time,
    },
    OpenSession {
        limits: SessionLimits,
        /// `Some` opens the session with a random ID. Other sessions count as in use for this long after their last
        /// use.
        in_use_ms: Option<u64>,
        time: Time,
    },
    TimePasses {
        time: Time,
    },
    RecordMember(Member),
    RaiseLevel(u8),
    /// Has no effect if the feature level has no time offsets.
    SetTimeOffset(i64),
    Noop,
    /// The number of voters.
    Membership(u64),
}

/// The leader's clock. It may go back, or there may be no timestamp.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Time {
    Unstamped,
    Forward(u64),
    Back(u64),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Tag {
    /// An index in the opened sessions; an index beyond them stands for an unknown session.
    session: usize,
    sequence: u64,
    acknowledges: u64,
}

fn key() -> impl Strategy<Value = Bytes> {
    prop_oneof!["[a-d]", "[a-b]{2}", Just("\u{0}".to_string())].prop_map(Bytes::from)
}

fn value() -> impl Strategy<Value = Bytes> {
    let number = "-?[0-9]{1,2}".prop_map(String::into_bytes);
    prop_oneof![4 => vec(any::<u8>(), 0..4), 2 => number, 1 => vec(any::<u8>(), 100..200)]
        .prop_map(Bytes::from)
}

fn ttl() -> impl Strategy<Value = Option<NonZeroU64>> {
    prop_oneof![2 => Just(None), 3 => (1u64..60).prop_map(NonZeroU64::new)]
}

fn put_entry() -> impl Strategy<Value = PutEntry> {
    (key(), value(), ttl()).prop_map(|(key, value, ttl_ms)| PutEntry { key, value, ttl_ms })
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        put_entry().prop_map(Operation::Put),
        key().prop_map(Operation::Delete),
        key().prop_map(Operation::Get),
        (key(), ttl()).prop_map(|(key, ttl_ms)| Operation::Extend(ExtendEntry { key, ttl_ms })),
        (key(), prop_oneof![1 => -9..=9i64, 2 => Just(i64::MAX), 2 => Just(i64::MIN)])
            .prop_map(|(key, amount)| Operation::Add(AddEntry { key, amount })),
        (key(), value()).prop_map(|(key, value)| Operation::Publish(PublishEntry { key, value })),
        (key(), (1..400u64).prop_map(|time_ms| NonZeroU64::new(time_ms).unwrap()))
            .prop_map(|(key, time_ms)| Operation::ExpireAt(ExpireAtEntry { key, time_ms })),
        (key(), value(), vec((key(), prop::option::weighted(0.7, value())), 0..4)).prop_map(
            |(key, value, changes)| {
                Operation::Elements(ElementsEntry { key, value, changes: ElementChanges::new(changes) })
            }
        ),
        (key(), key()).prop_map(|(key, to)| Operation::Rename(RenameEntry { key, to })),
    ]
}

pub(crate) fn condition() -> impl Strategy<Value = Condition> {
    let expected = prop_oneof![
        any::<bool>().prop_map(Expected::Exists),
        (0u64..30).prop_map(|revision| Expected::Revision(raftmap_raft::LogIndex(revision))),
        value().prop_map(Expected::Value),
        prop::option::of(0u64..300).prop_map(|at| Expected::ExpiresAt(at.and_then(NonZeroU64::new))),
    ];
    (key(), expected).prop_map(|(key, expected)| Condition { key, expected })
}

fn map() -> impl Strategy<Value = MapName> {
    prop_oneof![9 => Just(""), 1 => Just("a"), 1 => Just("aa"), 1 => "[b-f]".prop_map(|name| &*name.leak())]
        .prop_map(map_name)
}

pub(crate) fn request() -> impl Strategy<Value = WriteRequest> {
    let put = (vec(put_entry(), 1..4), any::<bool>()).prop_map(|(mut entries, return_previous)| {
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        entries.dedup_by(|a, b| a.key == b.key);
        WriteRequest::Put(Put { entries, return_previous })
    });
    let delete = (vec(key(), 1..4), any::<bool>()).prop_map(|(mut keys, return_previous)| {
        keys.sort();
        keys.dedup();
        WriteRequest::Delete(Delete { keys, return_previous })
    });
    let txn = || {
        (vec(condition(), 0..3), vec(operation(), 1..5), vec(operation(), 0..3))
            .prop_map(|(conditions, then, otherwise)| Txn { conditions, then, otherwise })
    };
    let awaited = txn().prop_map(WriteRequest::AwaitedTxn);
    let drop_map = Just(WriteRequest::DropMap);
    prop_oneof![12 => put, 4 => delete, 8 => txn().prop_map(WriteRequest::Txn), 2 => awaited, 1 => drop_map]
}

fn time() -> impl Strategy<Value = Time> {
    prop_oneof![
        20 => Just(Time::Unstamped),
        50 => (0u64..15).prop_map(Time::Forward),
        2 => (50u64..300).prop_map(Time::Forward),
        1 => Just(Time::Forward(1000)),
        10 => (0u64..100).prop_map(Time::Back),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let sequence = prop_oneof![12 => 1u64..5, 1 => 31u64..34];
    let acknowledges = prop_oneof![20 => 0u64..4, 1 => 31u64..34];
    let tag = (prop_oneof![5 => Just(0usize), 2 => Just(1), 1 => 2usize..5], sequence, acknowledges)
        .prop_map(|(session, sequence, acknowledges)| Tag { session, sequence, acknowledges });
    let write =
        (map(), request(), time(), prop::bool::weighted(0.2), prop::option::weighted(0.7, tag)).prop_map(
            |(map, request, time, small_answer, tag)| Step::Write { map, request, time, small_answer, tag },
        );
    let limits = (20u64..400, 1u32..4, 40u64..300, 1u32..5).prop_map(
        |(idle_expiry_ms, in_flight_max, kept_bytes_max, sessions_max)| SessionLimits {
            idle_expiry_ms,
            in_flight_max,
            kept_bytes_max,
            sessions_max,
        },
    );
    let member =
        (1u64..3, 1u128..3, prop::bool::weighted(0.1)).prop_map(|(id, incarnation, is_of_other_cluster)| {
            Member { node_id: NodeId(id), incarnation, founding_hash: u128::from(is_of_other_cluster) }
        });
    prop_oneof![
        12 => write,
        3 => (any::<usize>(), time()).prop_map(|(which, time)| Step::Repeat { which, time }),
        2 => (limits, prop::option::of(0u64..100), time())
            .prop_map(|(limits, in_use_ms, time)| Step::OpenSession { limits, in_use_ms, time }),
        2 => time().prop_map(|time| Step::TimePasses { time }),
        1 => member.prop_map(Step::RecordMember),
        1 => Just(Step::Noop),
        1 => prop_oneof![LEVEL_FIRST..=LEVEL, Just(LEVEL)].prop_map(Step::RaiseLevel),
        1 => (-200..200i64).prop_map(Step::SetTimeOffset),
        1 => (1u64..6).prop_map(Step::Membership),
    ]
}

/// Turns steps into log entries and the results that the model expects.
#[derive(Default)]
pub(crate) struct LogBuilder {
    pub(crate) model: Model,
    clock_ms: u64,
    sessions: Vec<SessionId>,
    tagged: Vec<Write>,
    pub(crate) expected: Outcomes,
}

impl LogBuilder {
    fn stamp(&mut self, time: Time) -> Option<u64> {
        match time {
            Time::Unstamped => None,
            Time::Forward(by) => {
                self.clock_ms += by;
                Some(self.clock_ms)
            }
            Time::Back(by) => Some(self.clock_ms.saturating_sub(by)),
        }
    }

    pub(crate) fn payload(&mut self, step: &Step) -> Payload {
        let (time, body) = match step {
            Step::Noop => {
                let result = self.model.begin_term();
                self.expected.push(result);
                return Payload::Noop;
            }
            Step::Membership(voters) => {
                let membership = Membership::of_voters((1..=*voters).map(NodeId));
                let result = self.model.change_membership(&membership);
                self.expected.push(result);
                return Payload::Membership(Box::new(membership));
            }
            Step::Write { request: WriteRequest::DropMap, time, .. } if self.model.level < LEVEL_OF_MAPS => {
                (*time, Body::Time)
            }
            Step::Write { request, time, .. }
                if request.level() == LEVEL_OF_ELEMENTS && self.model.level < LEVEL_OF_ELEMENTS =>
            {
                (*time, Body::Time)
            }
            Step::Write { map, request, time, small_answer, tag } => {
                let map = if self.model.level < LEVEL_OF_MAPS { MapName::default() } else { map.clone() };
                let session = tag.map(|tag| SessionTag {
                    session_id: self.sessions.get(tag.session).copied().unwrap_or(SessionId(9999)),
                    sequence: tag.sequence.max(tag.acknowledges),
                    acknowledged_below: tag.acknowledges,
                });
                let answer_bytes_max = if *small_answer { 300 } else { ANSWER_BYTES_MAX };
                let write = Write { map, request: request.clone(), session, answer_bytes_max };
                if session.is_some() {
                    self.tagged.push(write.clone());
                }
                (*time, Body::Write(write))
            }
            Step::Repeat { which, time } if self.tagged.is_empty() => (*time, Body::Time),
            Step::Repeat { which, time } => {
                (*time, Body::Write(self.tagged[which % self.tagged.len()].clone()))
            }
            Step::OpenSession { limits, in_use_ms: None, time } => (*time, Body::OpenSession(*limits)),
            Step::OpenSession { limits, in_use_ms: Some(in_use_ms), time } => {
                let session_id = SessionId::random(self.expected.len() as u64);
                let session = NewSession { session_id, limits: *limits, in_use_ms: *in_use_ms };
                (*time, Body::OpenDrawnSession(session))
            }
            Step::TimePasses { time } => (*time, Body::Time),
            Step::RecordMember(member) => (Time::Unstamped, Body::RecordMember(*member)),
            Step::RaiseLevel(level) => (Time::Unstamped, Body::RaiseLevel(*level)),
            Step::SetTimeOffset(_) if self.model.level < LEVEL_OF_TIME_OFFSETS => {
                (Time::Unstamped, Body::Time)
            }
            Step::SetTimeOffset(ms) => (Time::Unstamped, Body::SetTimeOffset(TimeOffset(*ms))),
        };
        // The trace of a command must not influence its effect or its digest.
        let trace = NonZeroU64::new(self.expected.len() as u64 % 3)
            .map(|span_id| TraceContext::new(span_id.into(), span_id));
        let command = Command { stamped_time_ms: self.stamp(time), trace, body };
        let result = self.model.apply(&command);
        if let Ok(Answer::SessionOpened(opened)) = &result {
            // The newest first, so that most tags refer to an open session.
            self.sessions.insert(0, opened.session_id);
        }
        self.expected.push(result);
        Payload::Command(command.encode())
    }
}

pub(crate) fn assert_same_state<E: Engine>(machine: &StateMachine<E>, model: &Model) {
    assert_eq!(machine.applied().index.0, model.index);
    assert_eq!(machine.log_time_ms(), model.log_time_ms);
    assert_eq!(machine.level(), model.level.max(LEVEL_FIRST));
    assert_eq!(machine.time_offset(), TimeOffset(model.ahead_ms));
    assert_eq!(machine.reader().maps().unwrap(), model.maps());
    for map in ["", "a", "aa", "b", "c"].map(map_name) {
        assert_eq!(scan_with_elements(machine, &map), model.records(&map));
        let mut records: Vec<_> = model.records(&map).into_iter().map(|(record, _)| record).collect();
        assert_eq!(scan_map(machine, &map, &Scan::default()), records);
        records.reverse();
        assert_eq!(scan_map(machine, &map, &Scan { reverse: true, ..Scan::default() }), records);
    }
    let keys: Vec<Bytes> = ["a", "b", "c", "d", "aa", "ab", "ba", "bb"].map(Bytes::from).into();
    let got = machine.reader().get(&Get { keys: keys.clone() }, ANSWER_BYTES_MAX).unwrap();
    assert_eq!(got.revision.0, model.index);
    assert_eq!(got.records, keys.iter().map(|key| model.get(key)).collect::<Vec<_>>());
    assert_eq!(machine.membership(), model.membership);
    assert_eq!(machine.reader().snapshot().unwrap().header().membership, model.membership);
    assert_eq!(machine.reader().members().unwrap(), model.members.values().copied().collect::<Vec<_>>());
}

pub(crate) fn results<E: Engine>(server: &mut Server<E>, batch_max: usize) -> Outcomes {
    server.catch_up(batch_max).into_iter().map(|outcome| outcome.result).collect()
}

/// A part of a history. Its steps are appended to the log and then applied in batches. Afterwards, the server may
/// persist its state, and may crash.
#[derive(Clone, Debug)]
pub(crate) struct Phase {
    pub(crate) steps: Vec<Step>,
    pub(crate) batch_max: usize,
    pub(crate) persists: bool,
    crash_seed: Option<u64>,
}

pub(crate) fn history(phases: usize) -> impl Strategy<Value = Vec<Phase>> {
    let phase =
        (vec(step(), 1..25), 1usize..9, prop::bool::weighted(0.3), prop::option::of(any::<u64>())).prop_map(
            |(steps, batch_max, persists, crash_seed)| Phase { steps, batch_max, persists, crash_seed },
        );
    vec(phase, 1..phases)
}

pub(crate) fn cases(default: u32) -> ProptestConfig {
    ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(default) }
}

proptest! {
    #![proptest_config(cases(96))]

    /// Includes scenarios 27 and 45. One server can crash after each part and must apply the lost entries again. It
    /// must return the same results and reach the same state as the server without crashes.
    #[test]
    fn a_server_that_crashes_and_one_that_does_not_agree_with_the_model(history in history(8)) {
        let mut builder = LogBuilder::default();
        let mut reference = Server::in_memory();
        let mut engine = MemoryEngine::new();
        let mut crashing = Server::on(engine.clone());
        for phase in &history {
            for step in &phase.steps {
                let payload = builder.payload(step);
                reference.append(payload.clone());
                crashing.append(payload);
            }
            let from = builder.expected.len() - phase.steps.len();
            prop_assert_eq!(&results(&mut reference, usize::MAX)[..], &builder.expected[from..]);
            prop_assert_eq!(&results(&mut crashing, phase.batch_max)[..], &builder.expected[from..]);
            if phase.persists {
                crashing.machine.persist().unwrap();
            }
            if let Some(seed) = phase.crash_seed {
                let persisted = if phase.persists { builder.expected.len() } else { 0 };
                engine = engine.crash(seed, Damage::None);
                crashing.machine = open(engine.clone());
                let from = usize::try_from(crashing.machine.applied().index.0).unwrap();
                prop_assert!(from >= persisted, "{from} of {persisted} that were persisted");
                prop_assert_eq!(&results(&mut crashing, phase.batch_max)[..], &builder.expected[from..]);
            }
            assert_same_state(&reference.machine, &builder.model);
            assert_same_state(&crashing.machine, &builder.model);
            prop_assert_eq!(crashing.machine.running_digest(), reference.machine.running_digest());
            prop_assert_eq!(content_digest(&crashing.machine), content_digest(&reference.machine));
        }
    }
}

proptest! {
    #![proptest_config(cases(12))]

    /// The same history on disk and in memory, with different batches and with restarts of the disk engine, has the
    /// same results and rows.
    #[test]
    fn disk_and_memory_agree_with_the_model(history in history(6)) {
        let directory = tempfile::tempdir().unwrap();
        let open_on_disk = || open(DiskEngine::open(directory.path(), DiskOptions::default()).unwrap());
        let mut builder = LogBuilder::default();
        let mut memory = Server::in_memory();
        let mut machine = Some(open_on_disk());
        let mut log = Vec::new();
        for phase in &history {
            for step in &phase.steps {
                let payload = builder.payload(step);
                memory.append(payload);
            }
            let from = log.len();
            log.clone_from(&memory.log);
            prop_assert_eq!(&results(&mut memory, 1)[..], &builder.expected[from..]);
            let mut disk = Server { log: log.clone(), machine: machine.take().unwrap() };
            prop_assert_eq!(&results(&mut disk, phase.batch_max)[..], &builder.expected[from..]);
            if phase.persists {
                disk.machine.persist().unwrap();
            }
            if phase.crash_seed.is_some() {
                drop(disk.machine);
                disk.machine = open_on_disk();
                let from = usize::try_from(disk.machine.applied().index.0).unwrap();
                prop_assert!(!phase.persists || from == log.len());
                prop_assert_eq!(&results(&mut disk, phase.batch_max)[..], &builder.expected[from..]);
            }
            assert_same_state(&disk.machine, &builder.model);
            prop_assert_eq!(disk.machine.applied(), memory.machine.applied());
            prop_assert_eq!(disk.machine.running_digest(), memory.machine.running_digest());
            prop_assert_eq!(content_digest(&disk.machine), content_digest(&memory.machine));
            machine = Some(disk.machine);
        }
    }
}

/// The random histories must cover everything that they are meant to compare.
#[test]
#[ignore = "needs time: many rounds"]
fn the_histories_reach_every_kind_of_result() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;

    let mut runner = TestRunner::deterministic();
    let mut seen = std::collections::BTreeMap::<&str, usize>::new();
    for _ in 0..900 {
        if ALL_KINDS.iter().all(|kind| seen.get(kind).is_some_and(|times| *times >= 5)) {
            break;
        }
        let mut builder = LogBuilder::default();
        for phase in history(8).new_tree(&mut runner).unwrap().current() {
            for step in &phase.steps {
                builder.payload(step);
            }
        }
        for result in &builder.expected {
            *seen.entry(name(result)).or_default() += 1;
        }
    }
    for kind in ALL_KINDS {
        assert!(seen.get(kind).is_some_and(|times| *times >= 5), "{kind} is too rare: {seen:?}");
    }
}

const ALL_KINDS: [&str; 16] = [
    "map dropped",
    "put",
    "delete",
    "txn then",
    "txn otherwise",
    "session unknown",
    "forgotten",
    "reused",
    "in flight",
    "kept full",
    "too large",
    "mismatch",
    "too many sessions",
    "not a number",
    "out of range",
    "conditions fail",
];

fn name(result: &Result<Answer, Refusal>) -> &'static str {
    match result {
        Ok(Answer::Done) => "done",
        Ok(Answer::Put(_)) => "put",
        Ok(Answer::Delete(_)) => "delete",
        Ok(Answer::MapDropped(_)) => "map dropped",
        Ok(Answer::Versioned(_)) => "versioned",
        Ok(Answer::Txn(txn)) if txn.succeeded => "txn then",
        Ok(Answer::Txn(_)) => "txn otherwise",
        Ok(Answer::SessionOpened(_)) => "session opened",
        Err(Refusal::SessionUnknown { .. }) => "session unknown",
        Err(Refusal::SequenceForgotten { .. }) => "forgotten",
        Err(Refusal::SequenceReused { .. }) => "reused",
        Err(Refusal::TooManyInFlight { .. }) => "in flight",
        Err(Refusal::KeptAnswersFull { .. }) => "kept full",
        Err(Refusal::AnswerTooLarge { .. }) => "too large",
        Err(Refusal::MemberMismatch { .. }) => "mismatch",
        Err(Refusal::TooManySessions { .. }) => "too many sessions",
        Err(Refusal::SessionIdTaken) => "session ID taken",
        Err(Refusal::NotANumber { .. }) => "not a number",
        Err(Refusal::OutOfRange { .. }) => "out of range",
        Err(Refusal::ConditionsFail) => "conditions fail",
        Err(Refusal::TooManyMaps { .. }) => "too many maps",
    }
}
