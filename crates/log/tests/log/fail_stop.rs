//! After the first error, nothing is retried. Also tests the number of disk operations.

use std::io::ErrorKind;

use crate::common::{
    self, BLOCK, append, base, entries, entry, large, mem_disk, new_log, rebase, reopen, segment, term,
};
use raftmap_log::mem_disk::Fault;
use raftmap_log::{LogError, MemDisk, MemDiskOptions, Repair};
use raftmap_os::descriptors::{RetryScope, is_lack};
use raftmap_raft::{LogIndex, Write};

/// An append takes one write and one sync, a new hard state two of each, and an idle node none.
#[test]
fn an_append_is_one_write_and_one_sync() {
    let disk = mem_disk(0);
    let mut log = new_log(&disk);
    let cost = |step: &mut dyn FnMut()| {
        let before = disk.operations();
        step();
        disk.operations() - before
    };
    assert_eq!(cost(&mut || _ = log.write(&[term(1, 1)]).unwrap()), 4);
    let many = [append(2, vec![entry(1, 1, "a")]), append(3, vec![large(2, 1, 9000), entry(3, 1, "b")])];
    assert_eq!(cost(&mut || _ = log.write(&many).unwrap()), 2);
    assert_eq!(cost(&mut || log.mark().unwrap()), 2);
    assert_eq!(cost(&mut || log.mark().unwrap()), 0);
    log.prepare().unwrap().unwrap().run().unwrap();
    assert_eq!(cost(&mut || assert!(log.prepare().unwrap().is_none())), 0);
    // The next segment is ready when this one is full.
    assert_eq!(cost(&mut || _ = log.write(&[append(4, vec![large(4, 1, 18_000)])]).unwrap()), 2);
    assert!(disk.disk_bytes(&segment(2)).unwrap()[..4096].iter().any(|byte| *byte != 0));
    assert_eq!(entries(&log).len(), 4);
}

/// For a log of any length, a compaction takes one write and one sync for the base, and one name change and one
/// directory sync for each segment. No entries are copied.
#[test]
fn a_compaction_needs_the_same_operations_for_any_length() {
    let cost = |batches: u64, entries: u64| {
        let disk = mem_disk(0);
        let mut log = new_log(&disk);
        log.write(&[term(1, 1)]).unwrap();
        for batch in 0..batches {
            let new = (1..=entries).map(|nth| large(batch * entries + nth, 1, 4000 / 64)).collect();
            log.write(&[append(2 + batch, new)]).unwrap();
        }
        let before = disk.operations();
        log.write(&[rebase(100, base(batches * entries, 1))]).unwrap();
        let for_base = disk.operations() - before;
        let cut = log.cut().unwrap().unwrap();
        let segments = cut.numbers().len() as u64;
        cut.run().unwrap();
        (for_base, disk.operations() - before - for_base, segments)
    };
    assert_eq!(cost(9, 1), (2, 2, 1));
    assert_eq!(cost(9, 40), (2, 2, 1));
    // Two of these are verified and kept for reuse: open, inspect, read.
    assert_eq!(cost(25, 40), (2, 6 + 2 * 3, 3));
}

/// If a segment cannot be removed, the log fails as after any other error, and the next start removes it. A segment
/// that cannot be read is removed instead of being kept for reuse.
#[test]
fn a_failed_removal_fails_the_log() {
    let mut unreadable = 0;
    for nth in 0..7 {
        let disk = mem_disk(nth);
        let mut log = new_log(&disk);
        for index in 1..=20 {
            log.write(&[Write { entries: vec![entry(index, 1, "a")], ..term(index, 1) }]).unwrap();
        }
        log.write(&[rebase(21, base(20, 1))]).unwrap();
        disk.set_fault(disk.operations() + nth, Fault::Error(ErrorKind::Other));
        let Err(error) = log.cut().unwrap().unwrap().run() else {
            unreadable += 1;
            log.write(&[append(22, vec![])]).unwrap();
            continue;
        };
        assert_eq!(log.write(&[append(22, vec![])]).unwrap_err().to_string(), error.to_string());
        let (mut log, recovered) = reopen(&disk.restart()).unwrap();
        assert_eq!((recovered.repair, recovered.base), (Repair::Clean, Some(base(20, 1))));
        common::cut(&mut log);
        assert_eq!(log.segments().len(), 1);
    }
    assert_eq!(unreadable, 3);
}

/// Scenario 48.
#[test]
fn after_a_failed_sync_nothing_is_written_any_more() {
    for kind in [ErrorKind::Other, ErrorKind::StorageFull] {
        for nth in 0..4 {
            let disk = mem_disk(nth);
            let mut log = new_log(&disk);
            log.write(&[Write { entries: vec![entry(1, 1, "a")], ..term(1, 1) }]).unwrap();
            // Fails the write or the sync of the batch (0, 1), or of the second slot of the hard state (2, 3).
            disk.set_fault(disk.operations() + nth, Fault::Error(kind));
            let next = if nth < 2 { append(2, vec![entry(2, 1, "b")]) } else { term(2, 2) };
            let error = log.write(std::slice::from_ref(&next)).unwrap_err();
            assert!(matches!(&error, LogError::Io { source, .. } if source.kind() == kind), "{error}");
            let operations = disk.operations();
            let again = log.write(&[next]).unwrap_err();
            assert_eq!(again.to_string(), error.to_string(), "the first error is returned again");
            assert!(log.mark().is_err() && log.prepare().is_err() && log.space(0).is_err());
            assert!(log.reader().entries(LogIndex(1), LogIndex(1), 1).is_err());
            assert_eq!(disk.operations(), operations, "nothing reaches the disk any more");
        }
    }
}

#[test]
fn the_log_waits_for_descriptors_until_its_scope_ends() {
    let (disk, retry_scope) = (mem_disk(0), RetryScope::default());
    let mut log = new_log(&disk);
    log.write(&[term(1, 1)]).unwrap();
    let mut write = |index| {
        disk.refuse_opens(2);
        retry_scope.during(|| log.write(&[append(index + 1, vec![large(index, 1, 18_000)])]))
    };
    (1..=4).for_each(|index| _ = write(index).unwrap());
    retry_scope.end();
    let (index, error) = (5..10).find_map(|index| Some((index, write(index).err()?))).unwrap();
    assert!(matches!(&error, LogError::Io { source, .. } if is_lack(source)), "{error}");
    disk.refuse_opens(0);
    disk.cut_power();
    let (log, recovered) = reopen(&disk.restart()).unwrap();
    assert_eq!((recovered.repair, log.last().index), (Repair::Clean, LogIndex(index - 1)));
}

#[test]
fn a_full_disk_fails_the_log() {
    let options = MemDiskOptions { capacity_bytes: 150_000, ..MemDiskOptions::default() };
    let disk = MemDisk::new(options);
    let mut log = new_log(&disk);
    let free = log.space(0).unwrap();
    assert_eq!(free.total_bytes, 150_000);
    log.write(&[term(1, 1)]).unwrap();
    let mut last = 0;
    let error = loop {
        match log.write(&[append(last + 2, vec![large(last + 1, 1, 10_000)])]) {
            Ok(_) => last += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, LogError::Io { source, .. } if source.kind() == ErrorKind::StorageFull));
    assert!(last > 4);
    drop(log);
    let (log, recovered) = reopen(&disk.restart()).unwrap();
    assert_eq!((recovered.repair, log.last().index), (Repair::Clean, LogIndex(last)));
}

/// Scenario 25: an entry that was corrupted since the start causes an error, never a gap, and the log fails.
#[test]
fn a_reader_reports_what_it_cannot_read() {
    let disk = mem_disk(0);
    let mut log = new_log(&disk);
    log.write(&[term(1, 1)]).unwrap();
    for index in 1..=3 {
        log.write(&[append(1 + index, vec![entry(index, 1, "a")])]).unwrap();
    }
    let mut reader = log.reader();
    disk.flip_bit(&segment(1), BLOCK * 8 + 400).unwrap();
    let error = reader.entries(LogIndex(1), LogIndex(3), usize::MAX).unwrap_err();
    assert!(matches!(error, LogError::Damaged { segment: 1, offset: BLOCK, .. }), "{error}");
    assert!(log.write(&[append(9, vec![])]).is_err(), "the log has failed");
}
