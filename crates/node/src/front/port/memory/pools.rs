//! The pools of all ports of this process, which yield together when its memory is [short](Pressure).
//!
//! Pools that fit the limit together would be too small for the largest requests, and a follower must apply a write
//! whatever its own clients hold.

use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use raftmap_state::locked;
use tokio::runtime::Handle;

use super::budget::Budget;
use crate::api::{Code, Failure};
use crate::front::port::config::ClientPortConfig;
use crate::memory::{self, Pressure, Usage};

const RETRY_AFTER: Duration = Duration::from_secs(1);
const LOG_EVERY: Duration = Duration::from_secs(60);
/// Memory limit for the unsent messages of all watches, if memory is ample.
pub(crate) const WATCH_BYTES_MAX: usize = 64 << 20;

/// The pools of bytes.
pub(crate) static MEMORY: Pools = Pools(Mutex::new(Vec::new()));
/// The pools of snapshots, which keep rows in memory.
pub(crate) static SNAPSHOTS: Pools = Pools(Mutex::new(Vec::new()));

/// The memory for the unsent messages of a port's watches.
pub(crate) fn watch_budget() -> Arc<Budget> {
    MEMORY.add(Budget::new(memory::scaled(WATCH_BYTES_MAX)))
}

pub(crate) fn too_many_scans(config: &ClientPortConfig) -> Failure {
    Failure::not_applied(Code::Overloaded, "this server has reached its limit of concurrent scans")
        .over_limit(config.scans_max as u64)
}

pub(crate) struct Pools(Mutex<Vec<Weak<Budget>>>);

impl Pools {
    pub(crate) fn add(&self, pool: Arc<Budget>) -> Arc<Budget> {
        let mut all = locked(&self.0);
        all.retain(|pool| pool.strong_count() > 0);
        all.push(Arc::downgrade(&pool));
        pool
    }

    fn all(&self) -> Vec<Arc<Budget>> {
        locked(&self.0).iter().filter_map(Weak::upgrade).collect()
    }
}

/// Ends the scans and lists from before this time that are waiting for their clients.
pub fn end_snapshots_before(opened_before: Instant) {
    SNAPSHOTS.all().iter().for_each(|pool| pool.reclaim_older(opened_before.into()));
}

/// The allocator of a program, which keeps freed memory for a while.
#[derive(Clone, Copy)]
pub struct Allocator {
    /// Takes a memory limit that has changed.
    pub adapt_to: fn(usize),
    /// Returns freed memory to the system now.
    pub purge: fn(),
}

/// Keeps this process within its memory limit, from now on. Needs a tokio runtime.
///
/// This is for a process that only serves. The clients of an embedded node cannot free what its program takes.
///
/// # Errors
/// Fails if no thread can be started. The threads of the runtime may all be busy when it matters.
pub fn guard_memory(allocator: Allocator) -> io::Result<()> {
    let runtime = Handle::current();
    let guard = move || {
        // For what the ended responses drop.
        let _entered = runtime.enter();
        let mut logged: Option<Instant> = None;
        let mut limit_bytes = memory::limit_bytes();
        loop {
            if std::mem::replace(&mut limit_bytes, memory::limit_bytes()) != limit_bytes {
                (allocator.adapt_to)(limit_bytes);
            }
            // It can fail for a while, if the process has too many open files.
            let Some(usage) = Usage::measure(limit_bytes) else {
                std::thread::sleep(RETRY_AFTER);
                continue;
            };
            let pressure = usage.pressure();
            if pressure > Pressure::None {
                (allocator.purge)();
            }
            yield_to(pressure);
            if pressure > Pressure::None && logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
                logged = Some(Instant::now());
                tracing::warn!(
                    used_mib = usage.bytes >> 20,
                    limit_mib = limit_bytes >> 20,
                    "memory is short, so large requests are queued: if this is frequent, give the server more memory"
                );
            }
            std::thread::sleep(usage.valid_for());
        }
    };
    std::thread::Builder::new().name("memory".to_owned()).spawn(guard).map(drop)
}

fn yield_to(pressure: Pressure) {
    let (pools, is_short) = (MEMORY.all(), pressure > Pressure::None);
    memory::for_reads().set_short(is_short);
    pools.iter().for_each(|pool| pool.set_short(is_short));
    if pressure == Pressure::Critical {
        pools.iter().for_each(|pool| pool.reclaim_large(Instant::now().into()));
        SNAPSHOTS.all().iter().for_each(|pool| while pool.reclaim_urgently() {});
    }
}
