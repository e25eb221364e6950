//! Reuse of old segments: their earlier content must count as never written.

use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use crate::common::{
    BLOCK, append, base, cut, dir, entries, generation, indexes, kept, large, mem_disk, new_log,
    new_log_with, rebase, reopen, segment, segments, term, tiny_options,
};
use raftmap_log::mem_disk::Fault;
use raftmap_log::{
    DamageReason, Disk, Log, LogEnd, LogError, LogOptions, MemDisk, MemDiskOptions, Repair, ScrubStep,
    examine,
};

/// Writes entries of two blocks each, so that four fill a segment.
fn write(log: &mut Log<MemDisk>, indexes: RangeInclusive<u64>) {
    for index in indexes {
        log.write(&[append(10 * index, vec![large(index, 1, 5000)])]).unwrap();
    }
}

/// Compacts the log up to its last entry. The record takes a block.
fn compact(log: &mut Log<MemDisk>) {
    let last = log.last().index.0;
    log.write(&[rebase(10 * last + 1, base(last, 1))]).unwrap();
}

/// A log whose first three segments had entries 1 to 12 and are no longer needed. The fourth has one block.
fn compacted(mut log: Log<MemDisk>) -> Log<MemDisk> {
    log.write(&[term(1, 1)]).unwrap();
    write(&mut log, 1..=12);
    compact(&mut log);
    log
}

/// The result of a scrub.
fn scrub(log: &Log<MemDisk>) -> ScrubStep {
    let mut scrub = log.scrubber().scrub();
    std::iter::repeat_with(|| scrub.advance().unwrap().1).find(|step| *step != ScrubStep::More).unwrap()
}

#[test]
fn an_old_segment_gets_the_next_number_and_keeps_its_blocks() {
    let disk = mem_disk(0);
    let mut log = compacted(new_log(&disk));
    assert_eq!(cut(&mut log), [1, 2, 3]);
    assert_eq!((segments(&disk), kept(&disk)), (vec![4], vec![2, 3]), "the first one existed at the start");
    let preparation = log.prepare().unwrap().unwrap();
    let before = disk.operations();
    preparation.run().unwrap();
    assert_eq!(disk.operations() - before, 3, "it is renamed and opened, and its folder synced");
    assert_eq!((segments(&disk), kept(&disk)), (vec![4, 5], vec![2]));
    write(&mut log, 13..=17);
    let generations = disk.disk_bytes(&segment(5)).unwrap().chunks(4096).map(generation).collect::<Vec<_>>();
    assert_eq!(generations, [5, 5, 5, 5, 3, 3, 3, 3]);
    assert_eq!(scrub(&log), ScrubStep::Intact);
    drop(log);
    let examined = examine(&disk, &dir(), &tiny_options()).unwrap().log.unwrap();
    assert_eq!((examined.end, examined.segments), (LogEnd::Whole, 2));

    disk.cut_power();
    let disk = disk.restart();
    let (mut log, recovered) = reopen(&disk).unwrap();
    assert_eq!((recovered.repair, indexes(&log)), (Repair::Clean, vec![13, 14, 15, 16, 17]));
    assert_eq!(kept(&disk), [0; 0], "a start removes the kept segments");
    write(&mut log, 18..=30);
    compact(&mut log);
    assert_eq!((cut(&mut log), kept(&disk)), (vec![4, 5, 6, 7], vec![6, 7]));
}

#[test]
fn four_old_segments_are_kept_and_no_more() {
    let disk = mem_disk(0);
    let mut log = new_log(&disk);
    log.write(&[term(1, 1)]).unwrap();
    write(&mut log, 1..=40);
    compact(&mut log);
    assert_eq!(cut(&mut log), (1..=10).collect::<Vec<_>>());
    assert_eq!((segments(&disk), kept(&disk), log.bytes()), (vec![11], vec![2, 3, 4, 5], 8 * BLOCK));
    write(&mut log, 41..=60);
    assert_eq!((segments(&disk), kept(&disk)), ((11..=16).collect::<Vec<u64>>(), vec![]));
    drop(log);
    let (log, recovered) = reopen(&disk).unwrap();
    assert_eq!((recovered.repair, indexes(&log)), (Repair::Clean, (41..=60).collect::<Vec<u64>>()));
}

#[test]
fn a_segment_of_another_length_is_not_reused() {
    let disk = mem_disk(0);
    let mut log = new_log(&disk);
    log.write(&[term(1, 1)]).unwrap();
    write(&mut log, 1..=12);
    drop(log);
    let options = LogOptions { segment_bytes: 10 * BLOCK, ..tiny_options() };
    let (mut log, _) = Log::open(disk.clone(), &dir(), &options).unwrap();
    write(&mut log, 13..=22);
    compact(&mut log);
    assert_eq!((cut(&mut log), kept(&disk)), (vec![1, 2, 3, 4, 5], vec![4, 5]));
    write(&mut log, 23..=30);
    assert!(log.segments().iter().all(|segment| segment.bytes == 10 * BLOCK), "{:?}", log.segments());
}

#[test]
fn nothing_is_kept_while_the_disk_is_nearly_full() {
    let disk = MemDisk::new(MemDiskOptions { capacity_bytes: 100 * BLOCK, ..MemDiskOptions::default() });
    let mut log = compacted(new_log_with(&disk, 3, &tiny_options()));
    cut(&mut log);
    log.space(20 * BLOCK).unwrap();
    assert_eq!(kept(&disk), [2, 3]);
    disk.create(Path::new("/something else"), 50 * BLOCK).unwrap();
    log.space(20 * BLOCK).unwrap();
    assert_eq!(kept(&disk), [0; 0]);
    write(&mut log, 13..=24);
    compact(&mut log);
    assert_eq!((cut(&mut log), kept(&disk)), (vec![4, 5, 6], vec![]));
}

#[test]
fn a_segment_that_a_scrub_reads_is_not_reused() {
    let disk = mem_disk(0);
    let mut log = new_log(&disk);
    log.write(&[term(1, 1)]).unwrap();
    write(&mut log, 1..=12);
    let mut scrub = log.scrubber().scrub();
    assert_eq!(scrub.advance().unwrap().1, ScrubStep::More);
    compact(&mut log);
    assert_eq!((cut(&mut log), kept(&disk)), (vec![1, 2, 3], vec![]));
    drop(scrub);
    write(&mut log, 13..=20);
    compact(&mut log);
    assert_eq!((cut(&mut log), kept(&disk)), (vec![4, 5], vec![4, 5]));
}

/// In a reused segment, the corrupted block would be after the end of the log, and the next start would mistake it
/// for a lost batch.
#[test]
fn a_corrupted_segment_is_not_reused() {
    let disk = mem_disk(0);
    let mut log = new_log(&disk);
    log.write(&[term(1, 1)]).unwrap();
    write(&mut log, 1..=12);
    disk.flip_bit(&segment(2), 5 * BLOCK * 8).unwrap();
    assert!(matches!(scrub(&log), ScrubStep::Corrupted(corruption) if corruption.segment == 2));
    compact(&mut log);
    assert_eq!((cut(&mut log), kept(&disk)), (vec![1, 2, 3], vec![3]));
}

/// Reading it again would be as much work for the disk as writing it was.
#[test]
fn a_recently_written_segment_is_reused_without_verification() {
    for (minutes, operations) in [(60, 0), (0, 3)] {
        let disk = mem_disk(0);
        let options = LogOptions { sound_for: Duration::from_secs(60 * minutes), ..tiny_options() };
        let mut log = compacted(new_log_with(&disk, 3, &options));
        let before = disk.operations();
        assert_eq!((cut(&mut log), kept(&disk)), (vec![1, 2, 3], vec![2, 3]));
        // The first one is removed, the others are renamed, and the directory is synced each time.
        assert_eq!(disk.operations() - before, 6 + 2 * operations, "{minutes} minutes");
    }
}

/// Compacts the log, prepares a segment, and writes to two reused ones. Returns the last durable entry, and whether
/// there was no error.
fn reuse_segments(log: &mut Log<MemDisk>) -> (u64, bool) {
    let mut last = 12;
    let mut steps = || -> Result<(), LogError> {
        log.cut()?.unwrap().run()?;
        log.prepare()?.unwrap().run()?;
        for index in 13..=21 {
            log.write(&[append(10 * index, vec![large(index, 1, 5000)])])?;
            last = index;
            if index == 17 {
                log.mark()?;
            }
        }
        Ok(())
    };
    let done = steps().is_ok();
    (last, done)
}

/// Scenarios 1, 50 and 52.
#[test]
fn reuse_is_interrupted_at_every_operation() {
    let mut torn = 0;
    let faults = [Fault::PowerCut, Fault::Kill, Fault::Error(ErrorKind::Other)];
    for (seed, fault) in (0..24).zip(faults.into_iter().cycle()) {
        for operation in 0.. {
            let context = format!("seed {seed}, {fault:?} at {operation}");
            let options = MemDiskOptions { seed, direct_reads: seed % 2 == 0, ..MemDiskOptions::default() };
            let disk = MemDisk::new(options);
            let mut log = compacted(new_log(&disk));
            disk.set_fault(disk.operations() + operation, fault);
            let (durable, done) = reuse_segments(&mut log);
            drop(log);
            disk.clear_faults();
            if seed % 4 == 0 {
                disk.cut_power();
            }
            let disk = disk.restart();
            let on_disk = segments(&disk);
            assert!(on_disk.windows(2).all(|pair| pair[0] + 1 == pair[1]), "{context}: a gap in {on_disk:?}");

            let (mut log, recovered) = reopen(&disk).unwrap();
            assert!(!matches!(recovered.repair, Repair::Damaged(_)), "{context}: {:?}", recovered.repair);
            torn += u32::from(recovered.repair != Repair::Clean);
            let last = log.last().index.0;
            assert!(last == durable || last == durable + 1, "{context}: {last}, but {durable} is durable");
            let expected: Vec<_> = (13..=last).map(|index| large(index, 1, 5000)).collect();
            assert_eq!((recovered.base, entries(&log)), (Some(base(12, 1)), expected), "{context}");
            write(&mut log, last + 1..=last + 9);
            drop(log);
            disk.cut_power();
            let (log, recovered) = reopen(&disk.restart()).unwrap();
            assert_eq!((recovered.repair, log.last().index.0), (Repair::Clean, last + 9), "{context}");
            if done {
                break;
            }
        }
    }
    assert!(torn > 20, "{torn}");
}

/// Scenario 50: old blocks belong neither to the torn batch nor to its copy.
#[test]
fn a_torn_batch_over_old_blocks_is_removed() {
    let mut torn = 0;
    for seed in 0..20 {
        let disk = mem_disk(seed);
        let mut log = compacted(new_log(&disk));
        cut(&mut log);
        write(&mut log, 13..=16);
        // Interrupts the sync of four blocks.
        disk.set_fault(disk.operations() + 1, Fault::PowerCut);
        log.write(&[append(170, vec![large(17, 1, 14_000)])]).unwrap_err();
        let disk = disk.restart();
        let (log, recovered) = reopen(&disk).unwrap();
        let Repair::TornTailCut { segment: 5, offset, aside } = recovered.repair else {
            assert_eq!(recovered.repair, Repair::Clean);
            continue;
        };
        torn += 1;
        assert_eq!((offset, indexes(&log)), (2 * BLOCK, vec![13, 14, 15, 16]));
        let copy = disk.disk_bytes(&dir().join("group-1/aside").join(aside)).unwrap();
        let generations: Vec<_> = copy.chunks(4096).map(generation).collect();
        assert!(generations.iter().all(|of| [0, 5].contains(of)), "{generations:?}");
        assert_eq!(generations.last(), Some(&5));
    }
    assert!(torn > 10, "{torn}");
}

/// The block may have been in an acknowledged batch; there is no way to know.
#[test]
fn a_corrupted_block_after_the_end_is_damage_in_new_and_reused_segments() {
    for (last, number) in [(13, 4), (17, 5)] {
        let disk = mem_disk(0);
        let mut log = compacted(new_log(&disk));
        cut(&mut log);
        write(&mut log, 13..=last);
        drop(log);
        disk.flip_bit(&segment(number), (6 * BLOCK + 8) * 8).unwrap();
        let (log, recovered) = reopen(&disk.restart()).unwrap();
        let Repair::Damaged(damage) = recovered.repair else { panic!("{:?}", recovered.repair) };
        let found = (damage.segment, damage.offset, damage.reason);
        assert_eq!(found, (number, 6 * BLOCK, DamageReason::Checksum));
        assert_eq!(indexes(&log), (13..=last).collect::<Vec<_>>(), "no entry is lost");
    }
}

/// The next segment proves that no batch is missing there.
#[test]
fn a_corrupted_old_block_in_a_full_segment_is_not_damage() {
    let disk = mem_disk(0);
    let mut log = compacted(new_log(&disk));
    cut(&mut log);
    write(&mut log, 13..=18);
    // The fifth segment has two free blocks, and this needs three.
    log.write(&[append(190, vec![large(19, 1, 9000)])]).unwrap();
    disk.flip_bit(&segment(5), 7 * BLOCK * 8).unwrap();
    assert_eq!(scrub(&log), ScrubStep::Intact);
    drop(log);
    let (log, recovered) = reopen(&disk.restart()).unwrap();
    assert_eq!((recovered.repair, indexes(&log).len()), (Repair::Clean, 7));
}
