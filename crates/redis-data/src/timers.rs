//! Work that is to be done later, even if this server is gone by then.
//!
//! A *timer* is a key of a database that clients do not see. Its name has the time, and its value the work. It is
//! written in the transaction that makes the work necessary, and deleted in the one that does it.

use bytes::{Buf, Bytes};
use raftmap_state::KeyRange;
use raftmap_state::internal::TIMER_PREFIX;
pub use raftmap_state::internal::is_timer;
use raftmap_state::redis::kind::DUE_NOW;
use xxhash_rust::xxh3::xxh3_128;

use crate::codec::{encode_all, take_all};
use crate::collection::due_ms;

const TEND: &[u8] = b"tend";

/// A receipt that is not deleted within this time puts its elements back.
pub const RECEIPT_MS: u64 = 10_000;

pub enum Action {
    /// Does the work that is due for this key.
    Tend(Bytes),
    /// Runs this request, which puts popped elements back. Such a timer is a *receipt*.
    PutBack(Vec<Bytes>),
}

impl Action {
    pub fn decode(mut value: Bytes) -> Option<Self> {
        Self::of(take_all(&mut value)?)
    }

    pub fn of(words: Vec<Bytes>) -> Option<Self> {
        match (words.first()?.chunk(), words.get(1)?) {
            (TEND, key) => Some(Self::Tend(key.clone())),
            (b"lpush" | b"rpush" | b"sadd" | b"zadd", _) => Some(Self::PutBack(words)),
            _ => None,
        }
    }
}

fn name(time_ms: u64, id: u128) -> Bytes {
    [TIMER_PREFIX, &time_ms.to_be_bytes(), &id.to_be_bytes()].concat().into()
}

/// When a timer is due.
pub fn time_of(name: &[u8]) -> Option<u64> {
    name.strip_prefix(TIMER_PREFIX)?.first_chunk().copied().map(u64::from_be_bytes)
}

/// The timers for work that is due at once.
pub fn immediate() -> KeyRange {
    due(DUE_NOW, DUE_NOW)
}

/// The timers whose time has come, at most `age_ms` ago.
pub fn due(now_ms: u64, age_ms: u64) -> KeyRange {
    KeyRange { start: name(now_ms.saturating_sub(age_ms), 0), end: name(now_ms.saturating_add(1), 0) }
}

/// The name and value of the timer that tends a key.
pub(crate) fn key_timer(key: &Bytes, time_ms: u64) -> (Bytes, Bytes) {
    (name(time_ms, xxh3_128(key)), encode_all(&[Bytes::from_static(TEND), key.clone()]))
}

/// The name of a new receipt. It is a list with the words of its request, which may be too large for one value.
pub fn new_receipt(now_ms: u64) -> Bytes {
    name(now_ms.saturating_add(RECEIPT_MS), fastrand::u128(..))
}

/// Whether this is a key that [`timer_of`] returns. An export leaves it out.
pub fn is_timer_of_key(key: &[u8], value: &Bytes) -> bool {
    is_timer(key) && matches!(Action::decode(value.clone()), Some(Action::Tend(_)))
}

/// The key and value that an import must write together with this key and value, if any.
pub fn timer_of(key: &Bytes, value: &[u8]) -> Option<(Bytes, Bytes)> {
    due_ms(value).map(|time_ms| key_timer(key, time_ms))
}
