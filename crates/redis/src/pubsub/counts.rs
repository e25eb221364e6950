//! The numbers of subscribers at all servers. Each server has a copy, so that counting takes no round trip.
//!
//! In the log, each subscription would need a disk sync, and Celery subscribes for each result. At the leader, each
//! election would lose the counts, and the leader may have no Redis port.

use std::sync::Mutex;

use bytes::Bytes;
use raftmap_redis_data::notification::DatabaseSet;
use raftmap_redis_data::topic::{Audience, Topic, TopicKind};
use raftmap_state::locked;

use super::topic_map::TopicMap;

#[derive(Default)]
pub(crate) struct Counts(Mutex<TopicMap<usize>>);

impl Counts {
    /// Replaces `before` subscribers of a topic, which were counted, with `now`.
    pub(crate) fn replace(&self, topic: &Topic, before: usize, now: usize) {
        let mut topics = locked(&self.0);
        let count = topics.entry(topic);
        *count = *count - before + now;
        if *count == 0 {
            topics.remove(topic);
        }
    }

    pub(super) fn subscribers(&self, topic: &Topic) -> usize {
        locked(&self.0).get(topic).copied().unwrap_or(0)
    }

    /// The databases whose keyspace notifications have subscribers.
    pub(super) fn databases(&self) -> DatabaseSet {
        locked(&self.0).databases()
    }

    pub(super) fn names(&self, kind: TopicKind) -> Vec<Bytes> {
        locked(&self.0).of_kind(kind).keys().map(|topic| topic.name.clone()).collect()
    }
}

impl Audience for Counts {
    fn receivers(&self, channel: &Topic) -> usize {
        locked(&self.0).matching(channel).map(|(_, count)| count).sum()
    }
}
