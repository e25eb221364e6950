//! The records that could not be read, until they are repaired or no longer used.
//!
//! A read of such a record fails alone. A thread that cannot do without it [waits](awaiting_repairs) until it is
//! [repaired](crate::engine::repair).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;

use crate::model::address::Address;
use crate::mutex::locked;

/// Further records are noted once there is room, when they are read again.
const RECORDS_MAX: usize = 1 << 16;
/// How often a waiting thread asks whether to go on.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

type WaitCondition = Box<dyn Fn(u32) -> bool>;

thread_local! {
    static WAIT_CONDITION: RefCell<Option<WaitCondition>> = const { RefCell::new(None) };
}

/// Runs `read`. If it meets a damaged value, it waits for the repair as long as `keeps_waiting` says so. That gets the
/// number of attempts that have failed meanwhile.
pub fn awaiting_repairs<T>(keeps_waiting: impl Fn(u32) -> bool + 'static, read: impl FnOnce() -> T) -> T {
    /// Also after a panic, since the thread may belong to a pool.
    struct Restore(Option<WaitCondition>);
    impl Drop for Restore {
        fn drop(&mut self) {
            WAIT_CONDITION.set(self.0.take());
        }
    }
    let _restore = Restore(WAIT_CONDITION.replace(Some(Box::new(keeps_waiting))));
    read()
}

#[derive(Debug, Default)]
pub struct DamagedRecords {
    records: Mutex<BTreeMap<Address, Record>>,
    changed: Condvar,
    has_substitutes: AtomicBool,
}

#[derive(Clone, Debug, Default)]
pub struct Record {
    /// The row that referred to it at the last search.
    pub row_key: Option<Bytes>,
    pub failed_attempts: u32,
    /// Whether the last attempt has shown that waiting is useless.
    is_hopeless: bool,
}

impl DamagedRecords {
    pub fn note(&self, address: Address) {
        let mut records = locked(&self.records);
        if records.len() < RECORDS_MAX || self.has_substitutes() {
            records.entry(address).or_default();
        }
    }

    /// Returns whether another read may succeed.
    pub(super) fn await_repair(&self, address: Address) -> bool {
        WAIT_CONDITION.with_borrow(|condition| {
            let mut records = locked(&self.records);
            let (Some(keeps_waiting), Some(record)) = (condition, records.get(&address)) else {
                return false;
            };
            let attempts_before = record.failed_attempts;
            while let Some(record) = records.get(&address) {
                let attempts = record.failed_attempts.saturating_sub(attempts_before);
                if (record.is_hopeless && attempts > 0) || !keeps_waiting(attempts) {
                    return false;
                }
                let waited = self.changed.wait_timeout(records, POLL_INTERVAL);
                records = waited.unwrap_or_else(PoisonError::into_inner).0;
            }
            true
        })
    }

    pub fn count(&self) -> usize {
        locked(&self.records).len()
    }

    pub fn all(&self) -> Vec<(Address, Record)> {
        locked(&self.records).iter().map(|(address, record)| (*address, record.clone())).collect()
    }

    pub fn has_any_in(&self, addresses: &Range<u64>) -> bool {
        let [start, end] = [addresses.start, addresses.end].map(|start| Address { start, bytes: 0 });
        locked(&self.records).range(start..end).next().is_some()
    }

    /// Returns whether this record is damaged.
    pub fn set_row(&self, address: Address, row_key: &Bytes) -> bool {
        locked(&self.records).get_mut(&address).map(|record| record.row_key = Some(row_key.clone())).is_some()
    }

    pub fn attempt_failed(&self, address: Address, is_hopeless: bool) {
        if let Some(record) = locked(&self.records).get_mut(&address) {
            record.failed_attempts = record.failed_attempts.saturating_add(1);
            record.is_hopeless = is_hopeless;
        }
        self.changed.notify_all();
    }

    pub fn forget(&self, address: Address) {
        locked(&self.records).remove(&address);
        self.changed.notify_all();
    }

    /// From now on, reads return zeros in place of damaged values.
    pub fn use_substitutes(&self) {
        self.has_substitutes.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_substitutes(&self) -> bool {
        self.has_substitutes.load(Ordering::Relaxed)
    }
}
