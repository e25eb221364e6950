//! Refuses a closure that moves a value by `remove` and `insert`, if that loses fields which its type does not know.
//!
//! For example, the key `a` has `{"visits":1,"email":"x"}`, and the type knows only `visits`. A closure reads and removes
//! `a`, and inserts `{"visits":1}` at the new key `b`. The client cannot tell whether that is a move, which would lose
//! `email`, so it writes nothing.

use std::any::type_name;
use std::collections::BTreeSet;

use bytes::Bytes;

use super::error::invalid;
use super::kept_fields::{names_in, unknown_field};
use super::{Key, Map, MapError};
use crate::error::quoted;

/// A value with unknown fields, which a closure has read and removed.
pub(super) struct Removed {
    key: Bytes,
    value_type: &'static str,
    known: BTreeSet<String>,
    unknown: String,
}

impl<K: Key, V: 'static> Map<K, V> {
    /// `None` if the type knows all of `stored`.
    pub(super) fn removed(&self, key: &Bytes, stored: &[u8]) -> Option<Removed> {
        let recode = |bytes: &[u8]| self.codec.encode(&self.codec.decode(bytes).ok()?).ok();
        let before = stored.contains(&b'{').then(|| recode(stored))?.filter(|before| before != stored)?;
        let unknown = unknown_field(stored, &before, recode)?;
        Some(Removed { key: key.clone(), value_type: type_name::<V>(), known: names_in(&before), unknown })
    }
}

impl Removed {
    /// Fails if the value of a new key may be this one: it has the same type, or all the fields of that type.
    pub(super) fn check_not_moved_to(
        &self,
        key: &[u8],
        value_type: &str,
        value: &[u8],
    ) -> Result<(), MapError> {
        if value_type != self.value_type && (self.known.is_empty() || !self.known.is_subset(&names_in(value)))
        {
            return Ok(());
        }
        Err(invalid(format!(
            "the closure removes the key {}, whose field {} {} does not know, and inserts the key {} without it: in \
             `Client::transaction`, use `move_entry` to keep such fields, or `replace` to set a value without them",
            quoted(&self.key),
            self.unknown.trim_start_matches('.'),
            self.value_type,
            quoted(key),
        )))
    }
}
