//! Verification of a log while it is in use.

use crate::common::places::TestDir;
use crate::common::{
    self, append, base, cut, entries, entry, identity, large, mem_disk, new_log, rebase, reopen, segment,
    term, tiny_options,
};
use raftmap_log::mem_disk::Fault;
use raftmap_log::{Corruption, DamageReason, Disk, Log, LogOptions, MemDisk, Repair, ScrubStep, Scrubber};
use raftmap_raft::{LogIndex, LogPosition};

on_every_disk! {
    a_log_is_valid_wherever_it_starts_and_ends
}

const BLOCK_BITS: u64 = 4096 * 8;

/// The result of a pass.
fn scrub<D: Disk>(scrubber: &Scrubber<D>) -> ScrubStep {
    let mut scrub = scrubber.scrub();
    loop {
        match scrub.advance().unwrap().1 {
            ScrubStep::More => {}
            step => return step,
        }
    }
}

fn find_corruption<D: Disk>(scrubber: &Scrubber<D>) -> Corruption {
    match scrub(scrubber) {
        ScrubStep::Corrupted(corruption) => corruption,
        step => panic!("{step:?}"),
    }
}

/// Ten entries in batches of two blocks each, so that four fill a segment.
fn write_ten<D: Disk>(log: &mut Log<D>) {
    log.write(&[term(1, 1)]).unwrap();
    for index in 1..=10 {
        log.write(&[append(1 + index, vec![large(index, 1, 5000)])]).unwrap();
    }
}

fn a_log_is_valid_wherever_it_starts_and_ends<D: Disk>(place: &TestDir<D>) {
    let mut log = place.init();
    assert_eq!(scrub(&log.scrubber()), ScrubStep::Intact, "an empty log");
    write_ten(&mut log);
    assert_eq!(scrub(&log.scrubber()), ScrubStep::Intact, "a log that was never compacted");
    log.mark().unwrap();
    log.write(&[rebase(12, base(6, 1)), append(13, vec![entry(11, 1, "more")])]).unwrap();
    assert_eq!(scrub(&log.scrubber()), ScrubStep::Intact, "segments that wait to be removed");
    assert_eq!(cut(&mut log), [1]);
    assert_eq!(scrub(&log.scrubber()), ScrubStep::Intact, "a log that begins in the middle");
    drop(log);
    let (mut log, _) = place.open();
    assert_eq!(scrub(&log.scrubber()), ScrubStep::Intact, "after a restart");
    let scrubber = log.scrubber();
    let mut running = scrubber.scrub();
    running.advance().unwrap();
    log.write(&[rebase(14, base(11, 1))]).unwrap();
    for index in 12..=30 {
        log.write(&[append(3 + index, vec![large(index, 1, 5000)])]).unwrap();
    }
    log.write(&[rebase(34, base(29, 1))]).unwrap();
    assert!(!cut(&mut log).is_empty());
    let result =
        std::iter::repeat_with(|| running.advance().unwrap().1).find(|step| *step != ScrubStep::More);
    assert_eq!(result, Some(ScrubStep::Intact), "its segments were removed during the pass");
}

/// Covers all kinds of blocks: entries, bases, truncations and marks.
#[test]
fn a_flipped_bit_is_found_in_every_block() {
    let written = |disk: &MemDisk| {
        let mut log = new_log(disk);
        write_ten(&mut log);
        log.mark().unwrap();
        log.write(&[raftmap_raft::Write {
            truncate_to: Some(LogIndex(9)),
            ..append(12, vec![entry(10, 1, "b")])
        }])
        .unwrap();
        log.write(&[rebase(13, base(2, 1))]).unwrap();
        log
    };
    let blocks = |disk: &MemDisk, number| {
        let bytes = disk.disk_bytes(&segment(number)).unwrap();
        bytes.chunks(4096).take_while(|block| block.iter().any(|byte| *byte != 0)).count() as u64
    };
    let counts = {
        let disk = mem_disk(1);
        let _log = written(&disk);
        [1, 2, 3].map(|number| blocks(&disk, number))
    };
    assert_eq!(counts, [8, 8, 7]);
    for (number, count) in (1..).zip(counts) {
        for block in 0..count {
            let disk = mem_disk(1);
            let log = written(&disk);
            disk.flip_bit(&segment(number), block * BLOCK_BITS + 77 * (block + 1)).unwrap();
            let last = [4, 8, 10][usize::try_from(number).unwrap() - 1];
            let found = find_corruption(&log.scrubber());
            assert_eq!((found.segment, found.last), (number, LogIndex(last)), "block {block}");
            assert_eq!((found.offset, found.reason), (block * 4096, DamageReason::Checksum), "block {block}");
        }
    }
}

#[test]
fn a_write_that_the_disk_lost_is_found_while_the_log_is_in_use() {
    // Skips entries 5 and 9: they create a segment, so the fault would hit another operation.
    for lost in [1, 2, 3, 4, 6, 7, 8, 10] {
        let disk = mem_disk(lost);
        let mut log = new_log(&disk);
        log.write(&[term(1, 1)]).unwrap();
        for index in 1..=10 {
            if index == lost {
                disk.set_fault(disk.operations(), Fault::LostWrite);
            }
            log.write(&[append(1 + index, vec![large(index, 1, 5000)])]).unwrap();
        }
        disk.drop_caches();
        let found = find_corruption(&log.scrubber());
        assert_eq!(found.reason, DamageReason::Missing, "write {lost}");
        // At the end of a segment, the loss is only visible in the next one.
        let segment = (lost - 1) / 4 + 1 + u64::from(lost % 4 == 0);
        assert_eq!((found.segment, found.last), (segment, LogIndex((segment * 4).min(10))), "write {lost}");
    }
}

#[test]
fn an_unreadable_sector_is_corruption_and_does_not_fail_the_log() {
    let disk = mem_disk(3);
    let mut log = new_log(&disk);
    write_ten(&mut log);
    disk.make_bad_sector(&segment(2), 3 * 4096).unwrap();
    let found = find_corruption(&log.scrubber());
    assert_eq!((found.segment, found.offset, found.reason), (2, 3 * 4096, DamageReason::Checksum));
    log.write(&[append(12, vec![entry(11, 1, "next")])]).unwrap();
}

#[test]
fn unreadable_parts_and_missing_segments_are_corruption() {
    let disk = mem_disk(4);
    let mut log = new_log(&disk);
    write_ten(&mut log);
    for block in 0..8 {
        disk.make_bad_sector(&segment(1), block * 4096).unwrap();
    }
    let found = find_corruption(&log.scrubber());
    assert_eq!((found.segment, found.offset, found.reason), (1, 0, DamageReason::Checksum));
    disk.remove(&segment(1)).unwrap();
    let found = find_corruption(&log.scrubber());
    assert_eq!((found.segment, found.last, found.reason), (1, LogIndex(4), DamageReason::Missing));
    log.write(&[append(12, vec![entry(11, 1, "next")])]).unwrap();
}

/// This also holds for corruption in the current segment, since the log continues in a new one.
#[test]
fn a_log_compacted_past_its_corruption_is_valid_for_the_next_start() {
    for number in [2, 3] {
        let disk = mem_disk(number);
        let mut log = new_log(&disk);
        write_ten(&mut log);
        disk.flip_bit(&segment(number), 5 * 8).unwrap();
        let scrubber = log.scrubber();
        let found = find_corruption(&scrubber);
        log.write(&[append(12, vec![entry(11, 1, "next")])]).unwrap();
        assert_eq!(find_corruption(&scrubber), found, "it stays until the log is compacted past it");
        log.write(&[rebase(13, base(found.last.0, 1))]).unwrap();
        cut(&mut log);
        assert_eq!(scrub(&scrubber), ScrubStep::Intact);
        assert_eq!(entries(&log).last(), Some(&entry(11, 1, "next")));
        drop((log, scrubber));
        let (log, recovered) = reopen(&disk).unwrap();
        assert_eq!(recovered.repair, Repair::Clean, "segment {number}");
        assert_eq!(log.last(), LogPosition { index: LogIndex(11), ..log.last() });
    }
}

/// Scrubs while batches of all sizes are written and segments are removed.
#[test]
fn a_scrub_during_writes_finds_no_corruption() {
    let disk = MemDisk::new(raftmap_log::MemDiskOptions::default());
    let options = LogOptions { segment_bytes: 32 * 4096, ..tiny_options() };
    Log::init(&disk, &common::dir(), &identity(3), &options).unwrap();
    let mut log = Log::open(disk, &common::dir(), &options).unwrap().0;
    log.write(&[term(1, 1)]).unwrap();
    let scrubber = log.scrubber();
    let writer = std::thread::spawn(move || {
        for index in 1..=2_000 {
            let size = usize::try_from(index * 37 % 15_000).unwrap();
            log.write(&[append(2 * index, vec![large(index, 1, size)])]).unwrap();
            if index % 100 == 0 {
                log.write(&[rebase(2 * index + 1, base(index - 20, 1))]).unwrap();
                cut(&mut log);
                log.mark().unwrap();
            }
        }
    });
    let mut passes = 0;
    while !writer.is_finished() || passes == 0 {
        assert_eq!(scrub(&scrubber), ScrubStep::Intact);
        passes += 1;
    }
    writer.join().unwrap();
}
