//! What the transaction of a draft will do to its keys, for the drafts that follow it before it is committed.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::OnceLock;

use bytes::Bytes;
use foldhash::HashMap;
use raftmap_state::{ElementChanges, ElementsEntry, Operation};

use super::revision::Revision;

/// Stands for the end of a time to live, which only begins when its transaction is applied. No key has this expiry time,
/// so a condition with it cannot hold.
pub(super) const UNKNOWN_EXPIRY: NonZeroU64 = NonZeroU64::new(u64::MAX / 3).expect("it is positive");

pub struct Changes {
    pub revision: Revision,
    pub(super) keys: HashMap<Bytes, Change>,
}

#[derive(Default)]
pub(super) struct Change {
    /// `None`: only the expiry changes.
    pub(super) content: Option<NewContent>,
    /// `None`: it stays.
    pub(super) expires_at_ms: Option<Option<NonZeroU64>>,
}

pub(super) enum NewContent {
    Deleted,
    Value(Bytes),
    Rows(Bytes, Elements),
}

pub(super) struct Elements {
    /// The revision of the key to whose elements these changes apply. `None`: they are all its elements.
    pub(super) base: Option<Revision>,
    encoded: ElementChanges,
    /// Most keys are not read again so soon.
    decoded: OnceLock<BTreeMap<Bytes, Option<Bytes>>>,
}

impl Elements {
    /// The new values by name; `None` if the element is removed.
    pub(super) fn all(&self) -> &BTreeMap<Bytes, Option<Bytes>> {
        self.decoded.get_or_init(|| self.encoded.iter().collect())
    }
}

impl Change {
    /// Whether nothing is left of what the key had before.
    pub(super) fn replaces(&self) -> bool {
        !matches!(self.content, None | Some(NewContent::Rows(_, Elements { base: Some(_), .. })))
    }
}

impl Changes {
    pub(super) fn new() -> Self {
        Self { revision: Revision::provisional(), keys: HashMap::default() }
    }

    /// Adds the next operation. `read` returns the revision at which the draft has read its key. Returns `false` if the
    /// effect depends on more than that key.
    pub(super) fn add(&mut self, operation: &Operation, read: impl FnOnce() -> Revision) -> bool {
        let after = |ttl_ms: Option<NonZeroU64>| Some(ttl_ms.map(|_| UNKNOWN_EXPIRY));
        let change = match operation {
            Operation::Publish(_) | Operation::Get(_) => return true,
            _ => self.keys.entry(operation.key().clone()).or_default(),
        };
        match operation {
            Operation::Put(put) => {
                let content = Some(NewContent::Value(put.value.clone()));
                *change = Change { content, expires_at_ms: after(put.ttl_ms) };
            }
            Operation::Delete(_) => {
                *change = Change { content: Some(NewContent::Deleted), expires_at_ms: Some(None) };
            }
            Operation::Extend(extend) => change.expires_at_ms = after(extend.ttl_ms),
            Operation::ExpireAt(expire) => change.expires_at_ms = Some(Some(expire.time_ms)),
            Operation::Elements(ElementsEntry { value, changes, .. }) => {
                let base = match change.content {
                    None => Some(read()),
                    Some(NewContent::Deleted) => None,
                    Some(_) => return false,
                };
                let elements = Elements { base, encoded: changes.clone(), decoded: OnceLock::new() };
                change.content = Some(NewContent::Rows(value.clone(), elements));
            }
            _ => return false,
        }
        true
    }
}
