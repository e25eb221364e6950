//! Draws transactions that scan, count and add.
//!
//! Besides the lists that all workers share, each group has *slots* and counters. A booking finds the next slot by a
//! count or a scan, and takes it under a key of its own. So two bookings conflict only through their ranges.

use std::num::NonZeroUsize;
use std::ops::Range;

use fastrand::Rng;
use raftmap_lincheck::transactions::Mark;

use super::plan::{self, GROUP_SIZE, KEYS_PER_MAP, MAPS, Planned, STEPS_MAX, Via};

/// Each transaction of a group has its own bit in one of the counters.
const COUNTERS: u64 = 2;
const _: () = assert!(GROUP_SIZE / COUNTERS < i64::BITS as u64);
/// Slots and counters are in different maps, so one commit changes both.
pub(super) const SLOTS_DATABASE: usize = 0;
pub(super) const COUNTERS_DATABASE: usize = 1;

#[derive(Clone, Debug)]
pub(super) enum Action {
    OnList(Planned),
    Scan {
        database: usize,
        range: Range<String>,
        limit: Option<NonZeroUsize>,
        reverse: bool,
    },
    /// The keys of the slots begin with the start of `slots`.
    Book {
        slots: Range<String>,
        mark: Mark,
        counts: bool,
    },
    Add {
        key: String,
        amount: i64,
    },
    Sum {
        key: String,
    },
}

fn slots(prefix: &str, group: u64) -> Range<String> {
    format!("{prefix}slots-{group}-")..format!("{prefix}slots-{group}.")
}

fn counter(prefix: &str, group: u64, nth: u64) -> String {
    format!("{prefix}sum-{group}-{nth}")
}

/// Draws the actions of the transaction with this number.
pub(super) fn draw(prefix: &str, number: u64, rng: &mut Rng) -> Vec<Action> {
    let (group, place) = (number / GROUP_SIZE, number % GROUP_SIZE);
    let mut on_lists = plan::draw(prefix, number, Via::TwoMaps, rng);
    // This leaves the last mark for the booking.
    on_lists.truncate(rng.usize(..2));
    let mut actions: Vec<_> = on_lists.into_iter().map(Action::OnList).collect();
    let (database, range) = if rng.bool() {
        (SLOTS_DATABASE, slots(prefix, group))
    } else {
        let first = rng.usize(..KEYS_PER_MAP);
        let end = rng.usize(first + 1..=KEYS_PER_MAP);
        (rng.usize(..MAPS.len()), plan::key(prefix, group, first)..plan::key(prefix, group, end))
    };
    let scan =
        Action::Scan { database, range, limit: NonZeroUsize::new(rng.usize(..3)), reverse: rng.bool() };
    let book =
        Action::Book { slots: slots(prefix, group), mark: (number + 1) * STEPS_MAX - 1, counts: rng.bool() };
    let add = Action::Add { key: counter(prefix, group, place % COUNTERS), amount: 1 << (place / COUNTERS) };
    let sum = Action::Sum { key: counter(prefix, group, rng.u64(..COUNTERS)) };
    for (action, percent) in [(scan, 50), (book, 70), (add, 50), (sum, 25)] {
        actions.extend((rng.u8(..100) < percent).then_some(action));
    }
    rng.shuffle(&mut actions);
    actions
}

/// Reads of all keys of a group.
pub(super) fn all_reads(prefix: &str, group: u64) -> Vec<Action> {
    let slots =
        Action::Scan { database: SLOTS_DATABASE, range: slots(prefix, group), limit: None, reverse: false };
    let sums = (0..COUNTERS).map(|nth| Action::Sum { key: counter(prefix, group, nth) });
    plan::all_reads(prefix, group).into_iter().map(Action::OnList).chain(sums).chain([slots]).collect()
}
