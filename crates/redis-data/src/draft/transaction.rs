//! Builds the transaction of a draft.

use bytes::Bytes;
use raftmap_raft::LogIndex;
use raftmap_state::{Expected, KeyHead, Operation, PackedTxn, Predecessor, PutEntry};

use super::Draft;
use super::changes::{Changes, UNKNOWN_EXPIRY};
use super::kept_ranks::DraftRanks;
use super::revision::Revision;
use super::slot::{Read, Slot};
use super::tally::Effect;
use super::tending::move_timer;
use super::uncommitted::place_of;
use crate::collection::Structure;
use crate::source::Source;

/// The value that a put replaces, if a condition guarantees it, and logging only the difference can save bytes. It is
/// read again, so that no slot has to keep it.
fn replaced_value(source: &dyn Source, database: usize, put: &PutEntry, slot: &Slot) -> Option<Bytes> {
    let can_save = |bytes| PackedTxn::SPLICED_BYTES.contains(&bytes);
    let is_known = slot.read >= Read::Value && slot.existed();
    match (is_known && can_save(put.value.len())).then(|| source.head(database, &put.key))?? {
        // A value that no command has needed is probably unrelated, and setting a key must work if it is damaged.
        KeyHead { unread: Some(unread), .. } => {
            (slot.has_read_file && can_save(unread.bytes())).then(|| source.read(&unread))
        }
        KeyHead { record, .. } => Some(record.value),
    }
}

impl Draft {
    /// The resulting transaction, and the ranks to keep after it. There is none if it would change nothing, and the
    /// draft has no predecessors. The contents of keys are freed as it grows, so no command can run afterwards.
    pub fn pack(&mut self) -> (Option<PackedTxn>, DraftRanks) {
        let (mut txn, mut timers, mut ranks) = (PackedTxn::default(), Vec::new(), Vec::new());
        let has_changes = self.slots.values().any(|slot| slot.is_changed);
        let (predecessors, changes) = (&self.predecessors, &mut self.changes);
        let revision = |number| match place_of(predecessors, number) {
            Some(nth) => predecessors[nth].changes.revision.clone(),
            None => Revision::from(number),
        };
        // After a rename, a key may have another value than the one that was read.
        let may_splice = self.operations.is_empty();
        let (source, database) = (&*self.source, self.database);
        let mut add = |operation: Operation, slot: Option<&Slot>| {
            if let (Operation::Put(put), Some(slot), true) = (&operation, slot, may_splice)
                && let Some(previous) = replaced_value(source, database, put, slot)
            {
                txn.then_spliced(put, &previous);
            } else {
                txn.then_in_pieces(&operation);
            }
            let read = slot.map_or(LogIndex(0), |slot| slot.before.revision);
            changes.take_if(|changes| !changes.add(&operation, || revision(read)));
        };
        for (key, slot) in &mut self.slots {
            slot.flush(key, &mut self.operations);
            move_timer(key, slot, &mut timers);
            let unchanged = (!slot.is_changed).then_some(slot.before.revision);
            // What a reader has would replace the ranks that it has borrowed.
            if (self.takes_ranks || slot.is_changed)
                && let Some(Structure::Collection(set)) = slot.structure()
                && let Some(of_set) = set.ranks()
            {
                let key = (self.database, Bytes::copy_from_slice(key));
                ranks.push((key, unchanged.map(revision), std::mem::take(of_set)));
            }
            slot.now = None;
            self.operations.drain(..).for_each(|operation| add(operation, Some(slot)));
        }
        let messages =
            self.notifications.among(std::mem::take(&mut self.messages), self.database, has_changes);
        timers.into_iter().for_each(|operation| add(operation, None));
        // Messages belong in the default map, even if the transaction changes another one.
        if self.database != 0 {
            messages.for_each(|message| txn.publish(&message));
        } else {
            messages.for_each(|message| txn.then(&Operation::Publish(message)));
        }
        if !txn.has_operations() && self.predecessors.is_empty() {
            return (None, DraftRanks(ranks));
        }
        self.add_conditions(&mut txn);
        self.add_conditions_on_absences(&mut txn);
        // The map cannot tell that a rewritten collection has become smaller.
        if self.tally.effect < Effect::Adds {
            txn.allow_on_full_disk();
        }
        (Some(txn), DraftRanks(ranks))
    }

    fn add_conditions(&mut self, txn: &mut PackedTxn) {
        let mut keys = vec![Vec::new(); self.predecessors.len()];
        for condition in self.slots.iter().flat_map(|(key, slot)| slot.conditions(key)) {
            if let Expected::Revision(revision) = condition.expected
                && let Some(nth) = place_of(&self.predecessors, revision)
            {
                keys[nth].push(condition.key);
                continue;
            }
            if condition.expected == Expected::ExpiresAt(Some(UNKNOWN_EXPIRY)) {
                self.changes = None;
            }
            txn.when(&condition);
        }
        for (nth, (draft, keys)) in self.predecessors.iter().zip(keys).enumerate() {
            // The last one only succeeds after all others. That keeps the drafts of a lane in order.
            if !keys.is_empty() || nth + 1 == self.predecessors.len() {
                txn.after(Predecessor { write: draft.write, keys });
            }
        }
    }

    /// After [`Self::pack`]: what the drafts that follow this one need. `None`: they must wait for its commit, and so
    /// must this one for that of its predecessors.
    pub fn take_changes(&mut self) -> Option<Changes> {
        self.changes.take()
    }
}
