//! Combining the log and the state machine at the start of a server.

use std::path::Path;

use bytes::Bytes;
use raftmap_log::{
    Formation, Identity, Log, LogOptions, MemDisk, MemDiskOptions, Recovered, ServerAddresses,
};
use raftmap_raft::{
    Base, Entry, HardState, LogIndex, LogPosition, Membership, NodeId, Payload, StateId, Term, Write, WriteId,
};
use raftmap_replica::{FoundState, JoinState, StartError, restore};

const DIR: &str = "/data";

/// A log with three entries of term 1.
fn log_of_three(nodes: u64, damaged: bool) -> (MemDisk, Log<MemDisk>, Recovered) {
    let disk = MemDisk::new(MemDiskOptions::default());
    let members = (1..=nodes).map(|id| ServerAddresses {
        node: NodeId(id),
        peer_address: format!("server-{id}:7001"),
        client_address: format!("server-{id}:7000"),
    });
    let identity = Identity::new(1, NodeId(1), 5, members.collect()).unwrap();
    Log::init(&disk, Path::new(DIR), &identity, &LogOptions::default()).unwrap();
    let (mut log, _) = open(&disk);
    let entries = (1..=3).map(|index| Entry {
        term: Term(1),
        index: LogIndex(index),
        payload: Payload::Command(Bytes::from_static(b"a command")),
    });
    let hard_state = HardState { term: Term(2), vote: None, damaged };
    log.write(&[Write {
        id: WriteId(1),
        hard_state: Some(hard_state),
        entries: entries.collect(),
        ..Write::default()
    }])
    .unwrap();
    drop(log);
    let (log, recovered) = open(&disk);
    (disk, log, recovered)
}

fn open(disk: &MemDisk) -> (Log<MemDisk>, Recovered) {
    Log::open(disk.clone(), Path::new(DIR), &LogOptions::default()).unwrap()
}

fn applied(index: u64, term: u64) -> LogPosition {
    LogPosition { term: Term(term), index: LogIndex(index) }
}

#[test]
fn a_state_machine_may_lag_behind_its_log() {
    for applied in [applied(0, 0), applied(2, 1), applied(3, 1)] {
        let (_, mut log, recovered) = log_of_three(3, false);
        let restored = restore(&mut log, &recovered, FoundState::Present(applied)).unwrap();
        assert_eq!((restored.applied, restored.last), (applied.index, LogIndex(3)));
        assert!(!restored.hard_state.damaged);
    }
}

#[test]
fn a_log_that_lacks_applied_entries_is_marked_as_damaged() {
    let (disk, mut log, recovered) = log_of_three(3, false);
    let restored = restore(&mut log, &recovered, FoundState::Present(applied(4, 1))).unwrap();
    assert!(restored.hard_state.damaged);
    drop(log);
    assert!(open(&disk).1.hard_state.damaged);
}

#[test]
fn a_single_server_does_not_start_if_its_log_lacks_applied_entries() {
    let (_, mut log, recovered) = log_of_three(1, false);
    let refused = restore(&mut log, &recovered, FoundState::Present(applied(4, 1))).unwrap_err();
    assert!(matches!(refused, StartError::LogLost { last: LogIndex(3), applied: LogIndex(4) }));
}

#[test]
fn a_state_machine_of_another_history_is_refused() {
    let (_, mut log, recovered) = log_of_three(3, false);
    let refused = restore(&mut log, &recovered, FoundState::Present(applied(3, 2))).unwrap_err();
    assert!(matches!(refused, StartError::Diverged { log_term: 1, .. }), "{refused}");
}

/// If the disk loses a truncation, uncommitted entries reappear at indexes where the state machine has applied others.
#[test]
fn a_damaged_log_may_be_older_than_the_state_machine() {
    let (_, mut log, recovered) = log_of_three(3, true);
    let restored = restore(&mut log, &recovered, FoundState::Present(applied(3, 2))).unwrap();
    assert!(restored.hard_state.damaged);
    assert_eq!(restored.applied, LogIndex(3));
}

/// A snapshot replaced the first state machine, but the disk lost the record of that. So the log is outdated.
#[test]
fn a_log_that_records_a_missing_state_machine_is_damaged() {
    let (disk, mut log, recovered) = log_of_three(3, false);
    let restored = restore(&mut log, &recovered, FoundState::Missing).unwrap();
    assert!(restored.hard_state.damaged);
    assert_eq!(restored.applied, LogIndex(0));
    drop(log);
    assert!(open(&disk).1.hard_state.damaged);
    let (_, mut log, recovered) = log_of_three(1, false);
    let alone = restore(&mut log, &recovered, FoundState::Missing).unwrap();
    assert!(!alone.hard_state.damaged, "a single server's log has all entries");
}

fn log_compacted_to_two(members: u64) -> (Log<MemDisk>, Recovered) {
    let (disk, mut log, _) = log_of_three(members, false);
    let base = Base {
        position: applied(2, 1),
        membership: Membership::of_voters((1..=members).map(NodeId)),
        durable: LogIndex(3),
        state: StateId(0),
    };
    log.write(&[Write { id: WriteId(2), base: Some(Box::new(base)), ..Write::default() }]).unwrap();
    drop(log);
    open(&disk)
}

#[test]
fn a_state_machine_that_lacks_durable_entries_counts_as_lost() {
    let (mut log, recovered) = log_compacted_to_two(3);
    assert!(!recovered.is_state_complete(LogIndex(2)) && recovered.is_state_complete(LogIndex(3)));
    let restored = restore(&mut log, &recovered, FoundState::Present(LogPosition::default())).unwrap();
    assert_eq!((restored.applied, restored.base), (LogIndex(0), applied(2, 1)));
    assert!(!restored.hard_state.damaged, "it may still vote");
    let (mut log, recovered) = log_compacted_to_two(1);
    let refused = restore(&mut log, &recovered, FoundState::Present(applied(2, 1))).unwrap_err();
    assert!(matches!(refused, StartError::StateLost { durable: LogIndex(3), .. }), "{refused}");
}

/// A server that crashed while its formation was still stored as pending.
fn still_pending(damaged: bool) -> (MemDisk, Log<MemDisk>, Recovered) {
    let (disk, log, _) = log_of_three(3, damaged);
    log.formation().store(Some(&Formation::Pending)).unwrap();
    drop(log);
    let (log, recovered) = open(&disk);
    (disk, log, recovered)
}

#[test]
fn a_server_that_no_leader_has_accepted_stays_new() {
    assert!(JoinState::of(&still_pending(true).2).is_new());
}

/// As a new server, it could join without a leader, and vote without the entries that it had acknowledged.
#[test]
fn an_accepted_server_is_never_new_again() {
    let (disk, mut log, recovered) = still_pending(false);
    assert_eq!(JoinState::of(&recovered), JoinState::Joined(None));
    assert!(!restore(&mut log, &recovered, FoundState::Present(applied(3, 1))).unwrap().hard_state.damaged);
    drop(log);
    assert_eq!(open(&disk).1.formation, None);

    let (disk, mut log, _) = still_pending(false);
    log.flag_damaged(LogIndex(4)).unwrap();
    drop(log);
    let (mut log, recovered) = open(&disk);
    assert_eq!(JoinState::of(&recovered), JoinState::Joined(None));
    assert!(restore(&mut log, &recovered, FoundState::Present(applied(4, 1))).unwrap().hard_state.damaged);
}
