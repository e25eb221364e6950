//! Turns a draft into its transaction.

use bytes::Bytes;
use raftmap::state::{Operation, PackedTxn};

use super::Draft;
use super::kept_ranks::DraftRanks;
use super::tally::Effect;
use super::tending::move_timer;
use crate::collection::Structure;

impl Draft {
    /// Removes the messages to publish, and returns them as a transaction of their own.
    pub(crate) fn take_messages(&mut self) -> Option<PackedTxn> {
        let mut txn = PackedTxn::default();
        self.messages.drain(..).for_each(|message| txn.then(&Operation::Publish(message)));
        txn.has_operations().then_some(txn)
    }

    /// The resulting transaction, unless it would change nothing, and the ranks to keep after it. The contents of keys
    /// are freed as it grows, so no command can run afterwards.
    pub(crate) fn pack(&mut self) -> (Option<PackedTxn>, DraftRanks) {
        let (mut txn, mut timers, mut ranks) = (PackedTxn::default(), Vec::new(), Vec::new());
        for (key, slot) in &mut self.slots {
            slot.flush(key, &mut self.operations);
            self.operations.drain(..).for_each(|operation| txn.then(&operation));
            move_timer(key, slot, &mut timers);
            let unchanged = (!slot.is_changed).then_some(slot.before.revision);
            if let Some(Structure::Collection(set)) = slot.structure()
                && let Some(of_set) = set.ranks()
            {
                ranks.push(((self.database, Bytes::copy_from_slice(key)), unchanged, std::mem::take(of_set)));
            }
            slot.now = None;
        }
        let messages = self.messages.drain(..).map(Operation::Publish);
        timers.into_iter().chain(messages).for_each(|operation| txn.then(&operation));
        if !txn.has_operations() {
            return (None, DraftRanks(ranks));
        }
        self.slots.iter().flat_map(|(key, slot)| slot.conditions(key)).for_each(|it| txn.when(&it));
        // The map cannot tell that a rewritten collection has become smaller.
        if self.tally.effect < Effect::Adds {
            txn.allow_on_full_disk();
        }
        (Some(txn), DraftRanks(ranks))
    }

    #[cfg(test)]
    pub(crate) fn take_transaction(&mut self) -> Option<raftmap::state::Txn> {
        self.pack().0.map(|txn| txn.unpack())
    }
}
