//! Lets a draft read what earlier ones have changed, while their transactions are on their way.
//!
//! **Invariant:** a draft commits only if each [predecessor](raftmap_state::Predecessor) whose key it has read has
//! succeeded, and is still the last to have set that key. So a wrong guess costs an attempt, and no client sees its replies.
//!
//! For example, draft 1 runs `LPUSH q a` on an empty list. Before it is committed, draft 2 runs `LPUSH q b`. It reads `q`
//! from draft 1, with a provisional revision, and computes the reply 2. If draft 1 fails, or another write to `q` comes
//! between the two, draft 2 fails and runs again.
//!
//! A transaction identifies a predecessor by session and sequence number. A predicted revision could belong to an entry
//! of another leader. A batch with predecessors writes a log entry even if it changes nothing.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_state::{ElementsId, KeyHead, KeyRange, Record, UnreadValue, WriteId, locked};

use super::changes::{Change, Changes, NewContent};
use crate::source::{ListedKeys, Pairs, Source};

/// A draft whose transaction was sent.
pub struct Uncommitted {
    pub write: WriteId,
    pub changes: Changes,
}

/// The index of the draft with this provisional revision.
pub(super) fn place_of(drafts: &[Arc<Uncommitted>], revision: LogIndex) -> Option<usize> {
    drafts.iter().position(|draft| draft.changes.revision.number == revision)
}

/// A state, with the changes of drafts that it does not include.
pub(super) struct Stacked {
    stored: Arc<dyn Source>,
    database: usize,
    /// The oldest one is first.
    drafts: Vec<Arc<Uncommitted>>,
    /// What the unstored IDs of elements stand for.
    rows: Mutex<Vec<RowsOfKey>>,
}

#[derive(Clone)]
struct RowsOfKey {
    key: Bytes,
    stored: Option<ElementsId>,
    /// The index of the first draft that counts.
    from: usize,
}

type ElementChanges = BTreeMap<Bytes, Option<Bytes>>;

impl Stacked {
    pub(super) fn new(stored: Arc<dyn Source>, database: usize, drafts: Vec<Arc<Uncommitted>>) -> Self {
        Self { stored, database, drafts, rows: Mutex::default() }
    }

    fn add_rows(&self, rows: RowsOfKey) -> Option<ElementsId> {
        let mut all = locked(&self.rows);
        all.push(rows);
        u32::try_from(all.len() - 1).ok().map(ElementsId::unstored)
    }

    /// The stored elements that an ID stands for, and the changes to them, oldest first.
    fn rows_of(
        &self,
        id: ElementsId,
    ) -> (Option<ElementsId>, impl DoubleEndedIterator<Item = &ElementChanges>) {
        let rows = |nth| locked(&self.rows)[nth as usize].clone();
        let unchanged = || RowsOfKey { key: Bytes::new(), stored: Some(id), from: self.drafts.len() };
        let RowsOfKey { key, stored, from } = id.as_unstored().map_or_else(unchanged, rows);
        let changes = self.drafts[from..].iter().filter_map(move |draft| {
            let Some(NewContent::Rows(_, elements)) = &draft.changes.keys.get(&key)?.content else {
                return None;
            };
            Some(elements.all())
        });
        (stored, changes)
    }

    fn range<'a>(
        &'a self,
        id: ElementsId,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
        read: impl FnOnce(ElementsId) -> Pairs<'a>,
    ) -> Pairs<'a> {
        let (stored, changes) = self.rows_of(id);
        let stored = stored.map_or_else(|| -> Pairs<'a> { Box::new(std::iter::empty()) }, read);
        changes.filter(|_| start < end).fold(stored, |earlier, changes| {
            let changes = changes.range::<[u8], _>((Included(start), Excluded(end)));
            match changes.clone().next() {
                None => earlier,
                Some(_) if reverse => merge(changes.rev(), earlier, reverse),
                Some(_) => merge(changes, earlier, reverse),
            }
        })
    }
}

/// Applies changes to rows. Both are in the same order.
fn merge<'a>(
    changes: impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)> + 'a,
    rows: Pairs<'a>,
    reverse: bool,
) -> Pairs<'a> {
    let (mut changes, mut rows) = (changes.peekable(), rows.peekable());
    Box::new(std::iter::from_fn(move || {
        while let Some(&(changed, value)) = changes.peek() {
            if let row @ Some(_) =
                rows.next_if(|(name, _)| if reverse { name > changed } else { name < changed })
            {
                return row;
            }
            changes.next();
            rows.next_if(|(name, _)| name == changed);
            if let Some(value) = value {
                return Some((changed.clone(), value.clone()));
            }
        }
        rows.next()
    }))
}

impl Source for Stacked {
    fn revision(&self) -> LogIndex {
        self.stored.revision()
    }

    fn keys(&self, database: usize, range: &KeyRange, reverse: bool) -> ListedKeys<'_> {
        self.stored.keys(database, range, reverse)
    }

    fn revision_of(&self, write: WriteId) -> Option<LogIndex> {
        self.stored.revision_of(write)
    }

    fn head(&self, database: usize, key: &Bytes) -> Option<KeyHead> {
        let read = || self.stored.head(database, key);
        if database != self.database {
            return read();
        }
        let replacing =
            self.drafts.iter().rposition(|it| it.changes.keys.get(key).is_some_and(Change::replaces));
        let (mut head, from) = replacing.map_or_else(|| (read(), 0), |from| (None, from));
        let (stored, mut has_new_rows) = (head.as_ref().and_then(|head| head.elements), false);
        for Changes { revision, keys } in self.drafts[from..].iter().map(|draft| &draft.changes) {
            let Some(Change { content, expires_at_ms }) = keys.get(key) else { continue };
            let before = head.as_ref().map(|head| &head.record);
            let with_value = |value: &Bytes| {
                let (key, value) = (key.clone(), value.clone());
                let expires_at_ms = before.and_then(|record| record.expires_at_ms);
                let record = Record { key, value, revision: revision.number, expires_at_ms };
                Some(KeyHead { record, elements: None, unread: None })
            };
            match content {
                None => {}
                Some(NewContent::Deleted) => head = None,
                Some(NewContent::Value(value)) => head = with_value(value),
                Some(NewContent::Rows(value, elements)) => {
                    // That draft will fail. Its rows would not fit the stored ones, which could confuse a command.
                    if elements
                        .base
                        .as_ref()
                        .is_some_and(|base| !before.is_some_and(|it| base.is(it.revision)))
                    {
                        return read();
                    }
                    (head, has_new_rows) = (with_value(value), true);
                }
            }
            if let (Some(head), Some(expires_at_ms)) = (&mut head, expires_at_ms) {
                head.record.expires_at_ms = *expires_at_ms;
            }
        }
        if let Some(head) = head.as_mut().filter(|_| has_new_rows) {
            head.elements = self.add_rows(RowsOfKey { key: key.clone(), stored, from });
        }
        head
    }

    fn read(&self, value: &UnreadValue) -> Bytes {
        self.stored.read(value)
    }

    fn element(&self, id: ElementsId, name: &[u8]) -> Option<Bytes> {
        let (stored, changes) = self.rows_of(id);
        let changed = changes.rev().find_map(|changes| changes.get(name).cloned());
        changed.unwrap_or_else(|| self.stored.element(stored?, name))
    }

    fn elements(&self, id: ElementsId, range: (&[u8], &[u8]), reverse: bool) -> Pairs<'_> {
        self.range(id, range, reverse, |id| self.stored.elements(id, range, reverse))
    }

    fn element_names(&self, id: ElementsId, range: (&[u8], &[u8]), reverse: bool) -> Pairs<'_> {
        let rows = self.range(id, range, reverse, |id| self.stored.element_names(id, range, reverse));
        Box::new(rows.map(|(name, _)| (name, Bytes::new())))
    }
}
