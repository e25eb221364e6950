//! Feature levels: they are raised, never lowered, and unknown ones are refused.

use std::num::NonZeroU64;

use bytes::Bytes;
use raftmap_raft::{GroupId, LogIndex};
use raftmap_state::{
    AddEntry, Answer, Body, Command, Damage, DecodeError, Engine, Expected, ExtendEntry, LEVEL, LEVEL_FIRST,
    LEVEL_OF_RANDOM_SESSIONS, LEVEL_OF_RENEWALS, LEVEL_OF_TIME_OFFSETS, MemoryEngine, MemoryIngest,
    NewSession, OfNewCluster, Operation, PublishEntry, SessionId, StateError, StateMachine, TimeOffset,
};

use crate::common::{
    SMALL_SESSIONS, Server, at, bytes, condition, content_digest, open, put, timeless, txn, write,
};
use crate::snapshots::{chunks_of, install};

const APPLIED_ROW: &[u8] = &[1];

fn raise(level: u8) -> Command {
    timeless(Body::RaiseLevel(level))
}

#[test]
fn a_level_is_raised_and_never_lowered() {
    let mut server = Server::in_memory();
    server.write(put("a", "1")).unwrap();
    assert_eq!(server.machine.level(), LEVEL_FIRST);
    for level in [LEVEL_FIRST, 2, LEVEL_FIRST, 2] {
        let before = server.machine.level();
        assert_eq!(server.run(&raise(level)), Ok(Answer::Done));
        assert_eq!(server.machine.level(), level.max(before));
        assert_eq!(server.machine.reader().applied().unwrap().level, level.max(before));
    }
}

/// Programs without levels support only version 1 of rows. This keeps them from opening a state of a later level.
#[test]
fn the_level_is_the_version_of_all_rows() {
    let engine = MemoryEngine::new();
    let mut server = Server::on(engine.clone());
    let version = || raftmap_state::Snapshot::get(&engine.snapshot(), APPLIED_ROW).unwrap().unwrap()[0];
    server.write(put("a", "1")).unwrap();
    assert_eq!(version(), 1);
    server.run(&raise(2)).unwrap();
    assert_eq!(version(), 2);
}

#[test]
fn a_state_of_a_newer_level_is_not_opened() {
    let engine = MemoryEngine::new();
    let mut server = Server::on(engine.clone());
    server.run(&raise(LEVEL)).unwrap();
    let row = raftmap_state::Snapshot::get(&engine.snapshot(), APPLIED_ROW).unwrap().unwrap();
    let open_with_version = |version: u8| {
        let changed = Bytes::from([&[version], &row[1..]].concat());
        engine.commit(vec![(Bytes::from_static(APPLIED_ROW), Some(changed))]).unwrap();
        StateMachine::open(engine.clone(), GroupId::DEFAULT).err()
    };
    let Some(StateError::Row(error)) = open_with_version(LEVEL + 1) else { panic!("it is opened") };
    assert_eq!(error, DecodeError::TooNew { what: "state machine", level: LEVEL + 1 });
    assert!(error.to_string().contains("start the newer version that wrote it"), "{error}");
    assert!(matches!(
        open_with_version(0),
        Some(StateError::Row(DecodeError::UnknownVersion { version: 0, .. }))
    ));
    assert!(open_with_version(LEVEL).is_none());
}

#[test]
fn a_command_that_raises_the_level_beyond_this_program_stops_the_server() {
    let mut server = Server::in_memory();
    server.append_command(&raise(LEVEL + 1));
    let error = server.machine.apply(&server.log).unwrap_err();
    let StateError::Command { index: LogIndex(1), source } = error else { panic!("{error}") };
    assert_eq!(source, DecodeError::TooNew { what: "raised level", level: LEVEL + 1 });
    assert_eq!(server.machine.level(), LEVEL_FIRST);
}

/// Once a server has applied the new level, no older program can open its directory.
#[test]
fn a_raised_level_survives_every_crash() {
    for seed in 0..50 {
        let engine = MemoryEngine::new();
        let mut server = Server::on(engine.clone());
        server.write(put("a", "1")).unwrap();
        server.run(&raise(2)).unwrap();
        server.write(put("a", "2")).unwrap();
        assert_eq!(open(engine.crash(seed, Damage::None)).level(), 2, "seed {seed}");
    }
}

#[test]
fn different_levels_give_different_digests() {
    let digests = |body| {
        let mut server = Server::in_memory();
        server.run(&timeless(body)).unwrap();
        (server.machine.running_digest(), content_digest(&server.machine))
    };
    let (time, raised) = (digests(Body::Time), digests(Body::RaiseLevel(2)));
    assert_ne!(time.0, raised.0);
    assert_ne!(time.1, raised.1);
    assert_eq!(digests(Body::RaiseLevel(LEVEL_FIRST)), time, "nothing was raised");
}

#[test]
fn a_snapshot_keeps_the_level_even_in_a_new_cluster() {
    let mut server = Server::in_memory();
    server.write(put("a", "1")).unwrap();
    server.run(&raise(2)).unwrap();
    let snapshot = server.machine.reader().snapshot().unwrap();
    assert_eq!(snapshot.header().applied.level, 2);
    let chunks = chunks_of(&snapshot, 400);
    let same = install(snapshot.header_bytes(), &chunks, MemoryIngest::default()).unwrap();
    assert_eq!((same.level(), same.running_digest()), (2, server.machine.running_digest()));
    let new =
        install(snapshot.header_bytes(), &chunks, OfNewCluster::new(MemoryIngest::default(), LogIndex(2)))
            .unwrap();
    assert_eq!(new.level(), 2);
}

#[test]
fn the_level_of_a_command_is_read_from_its_encoding() {
    let put_bytes = timeless(write(put("a", "1"))).encode();
    for (bytes, level) in [
        (&put_bytes, LEVEL_FIRST),
        (&at(1 << 40, Body::Time).encode(), LEVEL_FIRST),
        (&raise(2).encode(), 2),
        (&at(1 << 40, Body::RaiseLevel(2)).encode(), 2),
        (&at(1 << 40, Body::SetTimeOffset(TimeOffset(5))).encode(), LEVEL_OF_TIME_OFFSETS),
        (&Bytes::from_static(&[1, 8, 0, 7]), 7),
        (&Bytes::from_static(&[1, 99, 0]), u8::MAX),
        (&Bytes::from_static(&[2, 5, 0]), u8::MAX),
        (&Bytes::new(), u8::MAX),
    ] {
        assert_eq!(Command::level_of(bytes), level, "{bytes:?}");
    }
    // The random ID is optional: at a lower level, a leader uses the log index instead.
    let session_id = SessionId::random(7);
    let drawn = Body::OpenDrawnSession(NewSession { session_id, limits: SMALL_SESSIONS, in_use_ms: 1 });
    let bytes = timeless(drawn).encode();
    assert_eq!(Command::level_of(&bytes), LEVEL_OF_RANDOM_SESSIONS);
    assert_eq!(Command::level_at_least(&bytes), LEVEL_FIRST);
}

#[test]
fn new_features_of_a_transaction_change_its_kind() {
    let levels_of = |conditions, then, otherwise| {
        let request = txn(conditions, then, otherwise);
        let bytes = timeless(write(request.clone())).encode();
        assert_eq!(Command::decode(bytes.clone()).unwrap().command, timeless(write(request.clone())));
        (request.level(), Command::level_of(&bytes), Command::level_at_least(&bytes))
    };
    let extend = || Operation::Extend(ExtendEntry { key: bytes("a"), ttl_ms: NonZeroU64::new(5) });
    let add = || Operation::Add(AddEntry { key: bytes("a"), amount: -7 });
    let expires = condition("a", Expected::ExpiresAt(None));
    let (old, new) =
        ((LEVEL_FIRST, LEVEL_FIRST, LEVEL_FIRST), (LEVEL_OF_RENEWALS, LEVEL_OF_RENEWALS, LEVEL_OF_RENEWALS));
    assert_eq!(levels_of(vec![], vec![Operation::Get(bytes("a"))], vec![]), old);
    assert_eq!(levels_of(vec![expires], vec![], vec![]), new);
    assert_eq!(levels_of(vec![], vec![Operation::Get(bytes("a")), extend()], vec![]), new);
    assert_eq!(levels_of(vec![], vec![], vec![add()]), new);
    let publish = Operation::Publish(PublishEntry { key: bytes("a"), value: bytes("1") });
    assert_eq!(levels_of(vec![], vec![publish], vec![]), new);
    // Decoding refuses a transaction with new features under the old kind, and one without them under the new kind.
    for (request, kind) in [(txn(vec![], vec![add()], vec![]), 3), (txn(vec![], vec![], vec![]), 11)] {
        let mut command = timeless(write(request)).encode().to_vec();
        command[1] = kind;
        assert_eq!(Command::decode(command.into()), Err(DecodeError::Malformed { what: "txn" }));
    }
}
