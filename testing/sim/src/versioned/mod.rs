//! Checks the versioned map against a naive model.
//!
//! `model.rs` defines what each request does. `ledger.rs` feeds it with the committed entries, and remembers the
//! expected state and response for each. `reads.rs` and `../versioned_watches.rs` compare what servers return with
//! that. `draw.rs` draws the requests.

pub(crate) mod draw;
pub(crate) mod ledger;
pub(crate) mod model;
mod reads;
mod watcher;

use std::collections::BTreeMap;
use std::fmt::Debug;

use raftmap_state::StateError;

pub(crate) use self::ledger::Ledger;
pub(crate) use self::watcher::{WATCHERS, Watch};
use crate::oracle::{Checked, Violation, broken};

/// How often each case was checked.
#[derive(Debug, Default)]
pub(crate) struct Counts(pub(crate) BTreeMap<&'static str, u64>);

impl Counts {
    pub(crate) fn add(&mut self, case: &'static str, count: impl Into<u64>) {
        *self.0.entry(case).or_default() += count.into();
    }
}

pub(crate) fn expect_equal<T: Debug + PartialEq>(what: impl Debug, found: &T, expected: &T) -> Checked {
    if found == expected {
        return Ok(());
    }
    broken!("versioned map: {what:?} is {found:?}, but the model has {expected:?}")
}

impl From<StateError> for Violation {
    fn from(error: StateError) -> Self {
        Self(format!("the state machine fails: {error}"))
    }
}
