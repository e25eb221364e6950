//! The last keys of a selection, so that the second pass over a page of a list need not search them again.

use bytes::Bytes;

use crate::model::versioned::version::{Position, Value, Version};

type Item = (Bytes, Version);

#[derive(Default)]
pub(crate) struct Tail {
    /// The number of keys before `items`.
    skipped: usize,
    /// `None`: they need too much memory.
    items: Option<Vec<Item>>,
    room_bytes: usize,
}

impl Tail {
    pub(crate) fn with_room(room_bytes: usize) -> Self {
        Self { skipped: 0, items: Some(Vec::new()), room_bytes }
    }

    /// Counts a key before the first that is added.
    pub(crate) fn skip(&mut self) {
        self.skipped += 1;
    }

    pub(crate) fn add(&mut self, key: &Bytes, version: &Version) {
        let Some(items) = &mut self.items else { return };
        let value_bytes = if version.value.address().is_some() { 0 } else { version.value.len() };
        let bytes =
            size_of::<Item>() + key.len() + version.shortcuts.len() * size_of::<Position>() + value_bytes;
        let Some(room_bytes) = self.room_bytes.checked_sub(bytes) else {
            self.items = None;
            return;
        };
        self.room_bytes = room_bytes;
        let mut version = version.clone();
        // Copied, so that it does not keep a block of the engine in memory.
        if let Value::Inline(value) = &mut version.value {
            *value = Bytes::copy_from_slice(value);
        }
        items.push((key.clone(), version));
    }

    /// The keys after the first `skipped`, if they are all here.
    pub(crate) fn after(&self, skipped: usize) -> Option<Vec<Item>> {
        Some(self.items.as_ref()?.get(skipped.checked_sub(self.skipped)?..)?.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_has_all_further_keys_or_none() {
        let version = Version::next(None, Position::default(), Value::Inline("value".into()), 0);
        let mut tail = Tail::with_room(2 * (size_of::<Item>() + 6));
        tail.skip();
        for key in ["b", "c"] {
            tail.add(&key.into(), &version);
        }
        assert_eq!(
            [0, 1, 3].map(|skipped| tail.after(skipped).map(|items| items.len())),
            [None, Some(2), Some(0)]
        );
        assert_eq!(tail.after(2), Some(vec![("c".into(), version.clone())]));
        tail.add(&"d".into(), &version);
        assert_eq!(tail.after(2), None);
    }
}
