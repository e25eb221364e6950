//! A row of the history, which readers decode only as far as they need.

use bytes::Bytes;

use crate::error::StateError;
use crate::format::versioned::OldChange;
use crate::model::key_range::KeyRange;
use crate::model::versioned::version::{Change, Effect, Position};

/// The cost of reading a change besides its key and values, in bytes.
pub(super) const CHANGE_BYTES: usize = 64;

/// The keys that a change concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changed {
    /// One key.
    Key(Bytes),
    /// Some or all keys of a range.
    Within(KeyRange),
}

/// A change that is not decoded yet.
pub(super) struct ChangeRow {
    pub(super) at: Position,
    /// Whether it has the form of feature level 9.
    pub(super) is_old: bool,
    pub(super) row: Bytes,
}

pub(super) type ChangeRows<'a> = Box<dyn Iterator<Item = Result<ChangeRow, StateError>> + 'a>;

impl ChangeRow {
    pub(super) fn cost_bytes(&self) -> usize {
        CHANGE_BYTES + self.row.len()
    }

    pub(super) fn changed(&self) -> Result<Changed, StateError> {
        if self.is_old {
            return Ok(Changed::Key(OldChange::decode(self.row.clone())?.key));
        }
        if let Some(key) = Change::key_of(self.row.clone())? {
            return Ok(Changed::Key(key));
        }
        Ok(match Change::decode(self.row.clone())?.effect {
            Effect::Put { key, .. } | Effect::Delete(key) => Changed::Key(key),
            Effect::Bulk(bulk) => Changed::Within(bulk.range),
        })
    }
}
