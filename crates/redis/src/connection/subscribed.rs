//! The topics of one connection.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::pubsub::{Topic, TopicKind};

#[derive(Default)]
pub(super) struct Subscribed {
    by_kind: [BTreeSet<Bytes>; 3],
    bytes: usize,
}

impl Subscribed {
    pub(super) fn is_empty(&self) -> bool {
        self.by_kind.iter().all(BTreeSet::is_empty)
    }

    /// The approximate memory that the topics use.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn names(&self, kind: TopicKind) -> &BTreeSet<Bytes> {
        &self.by_kind[kind as usize]
    }

    /// The number in a confirmation. Redis counts channels and patterns together, and shard channels apart.
    pub(super) fn confirmed(&self, kind: TopicKind) -> usize {
        let [channels, patterns, shards] = self.by_kind.each_ref().map(BTreeSet::len);
        if kind == TopicKind::Shard { shards } else { channels + patterns }
    }

    /// Returns whether the topic is new.
    pub(super) fn insert(&mut self, topic: &Topic) -> bool {
        let is_new = self.by_kind[topic.kind as usize].insert(topic.name.clone());
        self.bytes += if is_new { topic.bytes() } else { 0 };
        is_new
    }

    /// Returns whether the topic was there.
    pub(super) fn remove(&mut self, topic: &Topic) -> bool {
        let existed = self.by_kind[topic.kind as usize].remove(&topic.name);
        self.bytes -= if existed { topic.bytes() } else { 0 };
        existed
    }
}
