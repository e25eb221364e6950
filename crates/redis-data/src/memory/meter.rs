//! Adds up the memory of the units that run on this thread. Without a claim, there is no limit.
//!
//! Units *in place* run on a thread that also serves other clients. They stop before any work that may take long.
//!
//! After a [`Shortage`], the draft must be discarded: commands stop early, so their results are wrong.

use std::cell::RefCell;
use std::sync::Arc;

use super::{Share, UNCOUNTED_BYTES_MAX, claimed_for_reply};
use crate::refusal::Refusal;

/// The memory for an element while a command collects its reply, besides what the limit of replies counts.
pub(crate) const ELEMENT_BYTES: usize = 96;
/// A claim grows by at least this fraction.
const STEP_DIVISOR: usize = 64;
/// What a command may collect in place. Collecting that again costs about as much as waking another thread.
const IN_PLACE_ELEMENTS_MAX: usize = 128;
const IN_PLACE_BYTES_MAX: usize = 1 << 20;

/// Ends a command. Its client gets the outcome of the [`Shortage`] instead.
const STOPPED: Refusal = Refusal::new("OOM the command was stopped for lack of memory");

#[derive(Clone)]
pub enum Shortage {
    /// The unit can run when the pool has this many bytes.
    Passing(usize),
    Lasting(Refusal),
    /// The unit was in place, and needs another thread.
    Thread,
}

#[derive(Default)]
struct Meter {
    claim: Option<Arc<dyn Share>>,
    may_refuse: bool,
    /// What other clients have added to the draft before.
    others_bytes: usize,
    claimed_bytes: usize,
    /// Changes up to this size need no further check. They can grow while the total stays below an earlier peak.
    checked_bytes: usize,
    /// For keys that were only read, and for changes. Those need the same amount on each server that applies them.
    read_bytes: usize,
    changed_bytes: usize,
    script_bytes: usize,
    /// The replies of finished commands.
    reply_bytes: usize,
    /// What the running command has collected.
    collected_bytes: usize,
    collected_elements: usize,
    is_in_place: bool,
    has_needed_thread: bool,
    shortage: Option<Shortage>,
}

thread_local! {
    static METER: RefCell<Meter> = RefCell::default();
}

impl Meter {
    /// The memory in use, and the claim for it.
    fn totals(&self) -> (usize, usize) {
        let replies = self.reply_bytes + self.collected_bytes;
        let rest = self.read_bytes
            + self.changed_bytes
            + self.script_bytes
            + self.collected_elements * ELEMENT_BYTES;
        (rest + replies, rest + claimed_for_reply(replies))
    }

    fn need_thread(&mut self) {
        self.has_needed_thread = true;
        if self.is_in_place {
            self.shortage.get_or_insert(Shortage::Thread);
        }
    }

    fn claim(&mut self, further_bytes: usize) {
        let (used, wanted) = self.totals();
        let wanted = (wanted + further_bytes).saturating_sub(self.others_bytes);
        let has_changed_more = self.changed_bytes > self.checked_bytes.max(UNCOUNTED_BYTES_MAX);
        let is_due = (wanted > self.claimed_bytes || has_changed_more) && self.shortage.is_none();
        let Some(claim) = self.claim.as_ref().filter(|_| is_due) else { return };
        self.claimed_bytes = self.claimed_bytes.max(wanted + wanted / STEP_DIVISOR);
        self.checked_bytes = self.changed_bytes + self.changed_bytes / STEP_DIVISOR;
        self.shortage = match claim.check(used + further_bytes, self.changed_bytes) {
            Err(refusal) if self.may_refuse => Some(Shortage::Lasting(refusal)),
            _ => (!claim.raise(self.claimed_bytes)).then_some(Shortage::Passing(self.claimed_bytes)),
        };
    }
}

fn change(change: impl FnOnce(&mut Meter)) {
    METER.with_borrow_mut(|meter| {
        change(meter);
        meter.claim(0);
    });
}

/// Ends the metering on drop.
pub struct Guard(());

pub fn begin(is_in_place: bool) -> Guard {
    METER.set(Meter { is_in_place, ..Meter::default() });
    Guard(())
}

impl Guard {
    /// Call this before each unit.
    pub fn charge_to<S: Share + 'static>(&self, claim: Option<&Arc<S>>, may_refuse: bool) {
        METER.with_borrow_mut(|meter| {
            if meter.claim.as_ref().map(|last| Arc::as_ptr(last).cast()) != claim.map(Arc::as_ptr) {
                meter.claim = claim.map(|claim| Arc::clone(claim) as _);
                (meter.others_bytes, meter.claimed_bytes) = (meter.totals().1, UNCOUNTED_BYTES_MAX);
            }
            meter.may_refuse = may_refuse;
        });
    }

    pub fn shortage(&self) -> Option<Shortage> {
        METER.with_borrow(|meter| meter.shortage.clone())
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        METER.take();
    }
}

pub(crate) fn is_short() -> bool {
    METER.with_borrow(|meter| meter.shortage.is_some())
}

pub fn check() -> Result<(), Refusal> {
    if is_short() { Err(STOPPED) } else { Ok(()) }
}

/// Call this before work that may block or take long. Fails if the unit is in place.
pub fn need_thread() -> Result<(), Refusal> {
    METER.with_borrow_mut(Meter::need_thread);
    check()
}

/// Like [`need_thread`], if so many elements are too many to handle in place.
pub(crate) fn expect_elements(count: usize) -> Result<(), Refusal> {
    if count > IN_PLACE_ELEMENTS_MAX { need_thread() } else { Ok(()) }
}

/// Whether anything since the last call could not have run in place.
pub fn take_thread_need() -> bool {
    METER.with_borrow_mut(|meter| std::mem::take(&mut meter.has_needed_thread))
}

/// Claims memory for a step that cannot stop halfway.
pub fn expect(bytes: usize) -> Result<(), Refusal> {
    METER.with_borrow_mut(|meter| meter.claim(bytes));
    check()
}

/// The memory that the units on this thread had at some moment.
pub(crate) struct Usage {
    total_bytes: usize,
    changed_bytes: usize,
}

pub(crate) fn usage() -> Usage {
    METER.with_borrow(|meter| Usage { total_bytes: meter.totals().0, changed_bytes: meter.changed_bytes })
}

impl Usage {
    /// Checks that the servers have enough memory for this much more. It claims none, and causes no [`Shortage`].
    pub(crate) fn check_with(&self, total_bytes: usize, changed_bytes: usize) -> Result<(), Refusal> {
        METER.with_borrow(|meter| {
            let (total, changed) = (self.total_bytes + total_bytes, self.changed_bytes + changed_bytes);
            meter.claim.as_ref().map_or(Ok(()), |claim| claim.check(total, changed))
        })
    }
}

/// Counts a change until the draft is measured again.
pub(crate) fn add_change(bytes: usize) {
    change(|meter| meter.changed_bytes += bytes);
}

pub(crate) fn set_draft(read_bytes: usize, changed_bytes: usize) {
    change(|meter| (meter.read_bytes, meter.changed_bytes) = (read_bytes, changed_bytes));
}

pub fn set_script(bytes: usize) {
    change(|meter| meter.script_bytes = bytes);
}

/// Counts an element, with which the running command has collected `total_bytes`.
pub(crate) fn collect(total_bytes: usize) -> Result<(), Refusal> {
    change(|meter| {
        meter.collected_bytes = meter.collected_bytes.max(total_bytes);
        meter.collected_elements += 1;
        // A single value has been read already.
        let elements_max = if total_bytes > IN_PLACE_BYTES_MAX { 1 } else { IN_PLACE_ELEMENTS_MAX };
        if meter.collected_elements > elements_max {
            meter.need_thread();
        }
    });
    check()
}

/// Ends a command, whose reply of this size stays in memory.
pub fn end_command(reply_bytes: usize) {
    change(|meter| {
        (meter.collected_bytes, meter.collected_elements) = (0, 0);
        meter.reply_bytes += reply_bytes;
    });
}
