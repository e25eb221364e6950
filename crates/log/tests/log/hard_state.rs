//! Term, vote and damaged flag: never lost, never reverted, and durable in the right order.

use std::io::ErrorKind;

use crate::common::{self, BLOCK, append, entries, entry, mem_disk, new_log, reopen, term};
use raftmap_log::mem_disk::Fault;
use raftmap_log::{MemDisk, MemDiskOptions, OpenError};
use raftmap_raft::{HardState, NodeId, Term, Write, WriteId};

/// Interrupted at any operation, the log never has an entry with a higher term than the hard state (scenario 11), and
/// term and vote are stored together (scenario 2).
#[test]
fn a_term_is_durable_before_its_first_entry() {
    let mut term_without_entry = 0;
    for seed in 0..30 {
        for operation in 0..6 {
            let disk = mem_disk(seed);
            let mut log = new_log(&disk);
            disk.set_fault(disk.operations() + operation, Fault::PowerCut);
            let hard_state = HardState { term: Term(3), vote: Some(NodeId(2)), damaged: false };
            let write =
                Write { hard_state: Some(hard_state), entries: vec![entry(1, 3, "a")], ..append(1, vec![]) };
            log.write(&[write]).unwrap_err();
            let (log, recovered) = reopen(&disk.restart()).unwrap();
            let entry_count = entries(&log).len();
            assert!(
                recovered.hard_state == hard_state
                    || (recovered.hard_state, entry_count) == Default::default()
            );
            term_without_entry += u32::from(recovered.hard_state == hard_state && entry_count == 0);
        }
    }
    assert!(term_without_entry > 10);
}

#[test]
fn one_corrupted_slot_of_the_hard_state_is_repaired_but_not_both() {
    let path = common::hard_state_file();
    let hard_state = HardState { term: Term(7), vote: Some(NodeId(2)), damaged: false };
    let begin = || {
        let disk = mem_disk(0);
        let mut log = new_log(&disk);
        log.write(&[Write { id: WriteId(1), hard_state: Some(hard_state), ..Write::default() }]).unwrap();
        drop(log);
        disk
    };
    for slot in [0, 1] {
        let disk = begin();
        disk.flip_bit(&path, slot * BLOCK * 8 + 300).unwrap();
        let disk = disk.restart();
        assert_eq!(reopen(&disk).unwrap().1.hard_state, hard_state);
        // The slot was repaired at once.
        disk.flip_bit(&path, (1 - slot) * BLOCK * 8 + 300).unwrap();
        assert_eq!(reopen(&disk.restart()).unwrap().1.hard_state, hard_state);
    }
    let disk = begin();
    disk.flip_bit(&path, 300).unwrap();
    disk.flip_bit(&path, BLOCK * 8 + 300).unwrap();
    let before = disk.disk_bytes(&path).unwrap();
    let disk = disk.restart();
    let error = reopen(&disk).map(drop).unwrap_err();
    assert!(matches!(error, OpenError::HardStateLost { node: NodeId(1), .. }));
    assert!(error.to_string().contains("replace server 1 by one with a new ID"), "{error}");
    assert_eq!(disk.disk_bytes(&path).unwrap(), before);
}

/// With an old copy of the hard state, the node could vote twice.
#[test]
fn a_hard_state_behind_the_log_is_refused() {
    let path = common::hard_state_file();
    let disk = mem_disk(0);
    let mut log = new_log(&disk);
    log.write(&[term(1, 1)]).unwrap();
    let old = disk.disk_bytes(&path).unwrap();
    log.write(&[Write { entries: vec![entry(1, 5, "a")], ..term(2, 5) }]).unwrap();
    drop(log);
    disk.set_disk_bytes(&path, 0, &old).unwrap();
    let error = reopen(&disk.restart()).map(drop).unwrap_err();
    assert!(matches!(error, OpenError::HardStateBehindLog { hard_state: Term(1), log: Term(5), .. }));
}

/// If the page cache cannot be bypassed, both slots are rewritten: equal slots there can differ on the disk.
#[test]
fn both_slots_are_repaired_after_a_failed_sync_without_direct_reads() {
    let mut differed = 0;
    for seed in 0..20 {
        let options = MemDiskOptions { seed, direct_reads: false, ..MemDiskOptions::default() };
        let disk = MemDisk::new(options);
        let mut log = new_log(&disk);
        disk.set_fault(disk.operations() + 3, Fault::Error(ErrorKind::Other));
        log.write(&[term(1, 1)]).unwrap_err();
        let slots = |disk: &MemDisk| {
            let bytes = disk.disk_bytes(&common::hard_state_file()).unwrap();
            (bytes[..4096].to_vec(), bytes[4096..].to_vec())
        };
        let (a, b) = slots(&disk);
        differed += u32::from(a != b);
        let (log, recovered) = reopen(&disk.restart()).unwrap();
        assert_eq!(recovered.hard_state.term, Term(1), "both slots look new");
        drop(log);
        let (a, b) = slots(&disk);
        assert_eq!(a, b);
    }
    assert!(differed > 5);
}

/// Clearing the flag depends on entries written before, so it must not be durable before them, even if the same call
/// writes both.
#[test]
fn the_flag_is_cleared_after_the_entries_that_it_waited_for() {
    for operation in 0.. {
        let disk = mem_disk(operation);
        let mut log = new_log(&disk);
        let damaged = HardState { term: Term(1), vote: None, damaged: true };
        log.write(&[Write { id: WriteId(1), hard_state: Some(damaged), ..Write::default() }]).unwrap();
        disk.set_fault(disk.operations() + operation, Fault::PowerCut);
        let repaired = HardState { damaged: false, ..damaged };
        let clear = Write { id: WriteId(3), hard_state: Some(repaired), ..Write::default() };
        let done = log.write(&[append(2, vec![entry(1, 1, "re-sent")]), clear]).is_ok();
        disk.clear_faults();
        disk.cut_power();
        let (log, recovered) = reopen(&disk.restart()).unwrap();
        assert!(recovered.hard_state.damaged || entries(&log).len() == 1, "operation {operation}");
        assert!(!done || !recovered.hard_state.damaged);
        if done {
            assert!(operation >= 6);
            return;
        }
    }
}
