//! What a seed decides. Each seed has a thread of its own, whose random numbers follow from it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// The settings of a run. A *share* is in how many of a hundred cases something happens.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) servers: usize,
    /// Whether the leader takes forwarded units.
    pub(super) has_links: bool,
    /// Whether cluster time advances, so that keys expire.
    pub(super) has_time: bool,
    /// The least time of a message. From 1 ms on, drafts overlap.
    pub(super) latency: Duration,
    pub(super) timeout: Duration,
    /// A larger transaction is staged in parts.
    pub(super) entry_bytes_max: usize,
    /// If set, all commands use this key, and clients follow each other closely. That makes long chains of drafts.
    pub(super) hot_key: Option<&'static str>,
    pub(super) fault_share: u8,
    pub(super) transaction_share: u8,
    pub(super) queue_share: u8,
    pub(super) script_share: u8,
    pub(super) large_share: u8,
    pub(super) memory_share: u8,
    pub(super) other_port_share: u8,
}

/// What the simulation is for. A hundred seeds must have each case several times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Case {
    /// A draft has read what an uncommitted one had written, and has succeeded.
    Overlap,
    Forwarded,
    ServedWaiter,
    WaiterLeft,
    /// A call has run, but its client does not know.
    LostReply,
    CommitInTurn,
    HeldWrite,
    Listing,
    /// A transaction was discarded for a key that is absent again.
    KeyCameAndWent,
    Script,
    LargeUnit,
    StagedWrite,
    WaitForMemory,
    RefusalForMemory,
}

impl Case {
    pub(super) const COUNT: usize = Self::RefusalForMemory as usize + 1;
}

pub(super) type Counts = BTreeMap<Case, usize>;

thread_local! {
    static SETTINGS: Settings = Settings::draw();
    static HAS_FAULTS: Cell<bool> = const { Cell::new(true) };
    static FAULTS: Cell<usize> = const { Cell::new(0) };
    pub(super) static COUNTS: RefCell<Counts> = RefCell::default();
}

pub(super) fn one_of<T: Copy>(choices: &[T]) -> T {
    choices[fastrand::usize(..choices.len())]
}

impl Settings {
    fn draw() -> Self {
        let mixed = Self {
            servers: fastrand::usize(1..=3),
            has_links: chance(70),
            has_time: chance(70),
            latency: Duration::from_micros(one_of(&[200, 1000, 2000])),
            timeout: Duration::from_millis(one_of(&[20, 500])),
            entry_bytes_max: one_of(&[1 << 10, 64 << 10]),
            hot_key: None,
            fault_share: one_of(&[0, 3, 15]),
            transaction_share: one_of(&[0, 30, 80]),
            queue_share: one_of(&[0, 30, 100]),
            script_share: one_of(&[0, 10, 40]),
            large_share: one_of(&[0, 0, 10]),
            memory_share: one_of(&[0, 0, 0, 15]),
            other_port_share: one_of(&[0, 20, 100]),
        };
        if chance(75) {
            return mixed;
        }
        let hot_key = Some(one_of(&["list0", "scores0", "scores0", "hash0", "text0"]));
        let servers = mixed.servers.min(fastrand::usize(1..=3));
        let latency = Duration::from_millis(2);
        Self { hot_key, servers, latency, entry_bytes_max: 64 << 10, transaction_share: 0, ..mixed }
    }
}

pub(super) fn settings() -> Settings {
    SETTINGS.with(|settings| *settings)
}

pub(super) fn chance(share: u8) -> bool {
    fastrand::u8(..100) < share
}

pub(super) fn has_fault() -> bool {
    let has_fault = HAS_FAULTS.get() && chance(settings().fault_share);
    FAULTS.set(FAULTS.get() + usize::from(has_fault));
    has_fault
}

/// The number of faults so far.
pub(super) fn faults() -> usize {
    FAULTS.get()
}

pub(super) fn end_faults() {
    HAS_FAULTS.set(false);
}

pub(super) fn count(case: Case, has_occurred: bool) {
    COUNTS.with_borrow_mut(|counts| *counts.entry(case).or_default() += usize::from(has_occurred));
}
