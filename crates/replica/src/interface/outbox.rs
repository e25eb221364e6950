//! Collects effects until the driver takes them.

use std::collections::BTreeMap;

use raftmap_raft::NodeId;

use super::event::{Effect, Notice};
use super::peer::{PeerBatch, PeerMessage};

/// Effects in order, and messages by receiver. All messages for a server are sent in one batch, after the other
/// effects.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    effects: Vec<Effect>,
    messages: BTreeMap<NodeId, Vec<PeerMessage>>,
}

impl Outbox {
    pub(crate) fn effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(crate) fn notice(&mut self, notice: Notice) {
        self.effects.push(Effect::Notice(notice));
    }

    pub(crate) fn send(&mut self, to: NodeId, message: PeerMessage) {
        self.messages.entry(to).or_default().push(message);
    }

    /// Returns all effects. `head` is a batch without messages, from which all batches take their other fields.
    pub(crate) fn take(&mut self, head: &PeerBatch) -> Vec<Effect> {
        let messages = std::mem::take(&mut self.messages);
        let batches = messages.into_iter().map(|(to, messages)| (to, PeerBatch { messages, ..head.clone() }));
        self.effects.extend(batches.map(|(to, batch)| Effect::Send { to, batch }));
        std::mem::take(&mut self.effects)
    }
}
