//! Limits the time and the memory of the script that runs on this thread.
//!
//! A script that reaches a limit is *stopped*: it fails as a whole and changes nothing, even if it catches the error.

use std::cell::RefCell;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use mlua::debug::Debug;
use mlua::{HookTriggers, Lua, VmState};
use raftmap_redis_data::limits::{Limits, ReplyLimit};
use raftmap_redis_data::memory::meter;
use raftmap_redis_data::refusal::Refusal;

use super::deadline::{Deadline, Work};
use super::pace::Stopwatch;

/// Lua calls the hook after this many instructions, and at the times that `lua/additions.h` describes.
const HOOK_INSTRUCTIONS: u32 = 10_000;
/// An encoder checks the time after this many values.
const ENCODER_STEPS: usize = 1024;

/// A script whose values exceed this size needs one of a few permits. That bounds the memory of all scripts together.
const SMALL_BYTES_MAX: usize = 8 << 20;
const PERMITS: usize = 2;
/// What Lua can allocate for a script without a permit. A single step can get that far before the hook runs.
const SMALL_ALLOCATION_BYTES_MAX: usize = 64 << 20;
/// A script holds its input, a decoded form, a changed one and its output.
const COPIES: usize = 4;

static TAKEN_PERMITS: Mutex<usize> = Mutex::new(0);
static PERMIT_IS_FREE: Condvar = Condvar::new();

/// The permission to use much memory. Its holder waits for no other script.
struct Permit;

impl Permit {
    /// A single step can allocate `bytes` before the script claims them.
    fn wait(bytes: usize, work_bytes: usize) -> Self {
        let permits = (work_bytes / bytes).clamp(1, PERMITS);
        let taken = TAKEN_PERMITS.lock().unwrap_or_else(PoisonError::into_inner);
        *PERMIT_IS_FREE
            .wait_while(taken, |taken| *taken >= permits)
            .unwrap_or_else(PoisonError::into_inner) += 1;
        Self
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *TAKEN_PERMITS.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        PERMIT_IS_FREE.notify_one();
    }
}

struct Budget {
    /// Moves forward by the wait for a permit.
    began: Instant,
    deadline: Deadline,
    stopwatch: Stopwatch,
    /// The limit of Lua's values, without garbage.
    bytes_max: usize,
    /// The size of the server's working memory.
    work_bytes: usize,
    reply: ReplyLimit,
    /// Lua 5.1 collects by the number of objects, and never because memory is short. So this size forces a collection.
    collect_at_bytes: usize,
    permit: Option<Permit>,
    encoded_values: usize,
    stopped: Option<Refusal>,
}

thread_local! {
    /// Any call of Lua can run the hook, so this must not be borrowed meanwhile.
    static BUDGET: RefCell<Option<Budget>> = const { RefCell::new(None) };
}

/// `None` between scripts. Closing an engine runs the hook, too, even while its thread ends and `BUDGET` is gone.
fn with<T>(run: impl FnOnce(&mut Budget) -> T) -> Option<T> {
    BUDGET.try_with(|budget| budget.borrow_mut().as_mut().map(run)).ok().flatten()
}

impl Budget {
    /// Leaves room for garbage, and for the step that exceeds the limit.
    fn allocation_bytes_max(&self) -> usize {
        self.bytes_max.saturating_mul(3) / 2
    }

    /// Notes that the script needs this much memory.
    fn hold(&mut self, bytes: usize) {
        if bytes > SMALL_BYTES_MAX {
            meter::need_thread().unwrap_or_else(|refusal| self.stop(&refusal.0));
        }
        if bytes > SMALL_BYTES_MAX && self.permit.is_none() && self.stopped.is_none() {
            let asked = Instant::now();
            self.permit = Some(Permit::wait(self.allocation_bytes_max(), self.work_bytes));
            self.began += asked.elapsed();
        }
    }

    fn out_of_memory(&mut self) {
        let bytes = self.bytes_max;
        self.stop(&match self.permit.is_none() && bytes > SMALL_ALLOCATION_BYTES_MAX {
            true => format!("ERR a small script cannot grow to {SMALL_ALLOCATION_BYTES_MAX} bytes of memory in one step"),
            false => format!("ERR the script needs more than {bytes} bytes of memory, a limit that grows with --redis-write-bytes-max and the memory of the server"),
        });
    }

    fn stop(&mut self, reason: &str) {
        self.stopped
            .get_or_insert_with(|| Refusal(format!("{reason}; the script has changed nothing").into()));
    }
}

/// Ends the budget on drop. Drop a large engine first, because that lets the next one grow.
pub(super) struct Guard;

impl Drop for Guard {
    fn drop(&mut self) {
        BUDGET.set(None);
        meter::set_script(0);
    }
}

pub(super) fn begin(limits: &Limits) -> Guard {
    let largest = limits.write_bytes_max.max(limits.value_bytes_max);
    BUDGET.set(Some(Budget {
        began: Instant::now(),
        deadline: Deadline::new(limits.write_keys_max),
        stopwatch: Stopwatch::default(),
        bytes_max: largest.saturating_mul(COPIES).min(limits.work_bytes() / 3 * 2).max(SMALL_BYTES_MAX),
        work_bytes: limits.work_bytes(),
        reply: limits.reply(),
        collect_at_bytes: SMALL_BYTES_MAX,
        permit: None,
        encoded_values: 0,
        stopped: None,
    }));
    Guard
}

/// Subjects an engine to the budget.
pub(super) fn enforce(lua: &Lua) -> mlua::Result<()> {
    limit_allocations(lua)?;
    lua.set_global_hook(HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS), hook)
}

fn hook(lua: &Lua, _: &Debug<'_>) -> mlua::Result<VmState> {
    let checked = make_room(lua, 0).and_then(|()| check());
    if checked.is_err() {
        // The script can catch an error, so every further instruction raises one.
        lua.set_global_hook(HookTriggers::new().every_nth_instruction(1), hook)?;
    }
    checked.map(|()| VmState::Continue)
}

/// Sets the size at which allocations fail.
pub(super) fn limit_allocations(lua: &Lua) -> mlua::Result<()> {
    let large = with(|budget| budget.permit.as_ref().map(|_| budget.allocation_bytes_max()));
    lua.set_memory_limit(large.flatten().unwrap_or(0).max(SMALL_ALLOCATION_BYTES_MAX)).map(drop)
}

/// Prepares for new values of this size: collects garbage and waits for a permit, if necessary.
pub(super) fn make_room(lua: &Lua, bytes: usize) -> mlua::Result<()> {
    let needed = lua.used_memory() + bytes;
    if with(|budget| needed > budget.collect_at_bytes && budget.stopped.is_none()) != Some(true) {
        return Ok(());
    }
    lua.gc_collect()?;
    let live = lua.used_memory();
    with(|budget| {
        // Before the wait for a permit, so that waiting scripts count, too.
        meter::set_script(if live + bytes > SMALL_BYTES_MAX { live + 2 * bytes } else { 0 });
        budget.hold(live + bytes);
        if live > budget.bytes_max {
            budget.out_of_memory();
        }
        let allowed = if budget.permit.is_some() { budget.bytes_max } else { SMALL_BYTES_MAX };
        // The margin keeps a script near its limit from collecting at every step.
        budget.collect_at_bytes =
            (2 * live + bytes).clamp(SMALL_BYTES_MAX, allowed.saturating_add(allowed / 8));
        if budget.permit.is_some() {
            // Lua does not count what the allocator adds to its objects.
            meter::set_script((budget.collect_at_bytes / 4 * 5).max(live + 2 * bytes));
        }
    });
    limit_allocations(lua)?;
    check()
}

/// Checks a buffer outside of Lua while it is filled. A small table can contain a long string thousands of times.
pub(super) fn check_buffer(bytes: usize) -> mlua::Result<()> {
    with(|budget| {
        // Its content will be copied once more.
        if bytes > budget.bytes_max / 2 {
            budget.hold(bytes);
            budget.out_of_memory();
        } else if bytes > SMALL_BYTES_MAX {
            meter::expect(2 * bytes).unwrap_or_else(|refusal| budget.stop(&refusal.0));
        }
    });
    note_buffer(bytes)
}

/// Like [`check_buffer`], for the reply of the script.
pub(super) fn check_reply(bytes: usize) -> mlua::Result<()> {
    with(|budget| budget.reply.admit(bytes).unwrap_or_else(|refusal| budget.stop(&refusal.0)));
    note_buffer(bytes)
}

/// Like [`check_buffer`], for a buffer that has its own limit.
pub(super) fn note_buffer(bytes: usize) -> mlua::Result<()> {
    let is_due = with(|budget| {
        budget.hold(bytes);
        budget.encoded_values += 1;
        budget.stopped.is_some() || budget.encoded_values.is_multiple_of(ENCODER_STEPS)
    });
    if is_due == Some(true) { check() } else { Ok(()) }
}

/// Fails if the script is stopped, or its time is used up.
pub(super) fn check() -> mlua::Result<()> {
    with(|budget| {
        let now = budget.began.elapsed();
        let metered = if budget.stopwatch.is_long(now) { meter::need_thread() } else { meter::check() };
        metered.unwrap_or_else(|refusal| budget.stop(&refusal.0));
        budget.deadline.check(now).unwrap_or_else(|reason| budget.stop(&reason))
    });
    stopped().map_or(Ok(()), |refusal| Err(mlua::Error::runtime(refusal.0)))
}

/// Gives the script more time for work that took this long.
pub(super) fn earn(work: Work, took: Duration) {
    with(|budget| budget.deadline.extend(budget.began.elapsed(), work, took));
}

/// Stops the script. The reason starts with an error code.
pub(super) fn stop(reason: &str) -> mlua::Error {
    with(|budget| budget.stop(reason));
    mlua::Error::runtime(reason)
}

/// Stops the script, because an allocation has failed.
pub(super) fn out_of_memory() {
    with(Budget::out_of_memory);
}

/// Why the script is stopped, if it is.
pub(super) fn stopped() -> Option<Refusal> {
    with(|budget| budget.stopped.clone()).flatten()
}
