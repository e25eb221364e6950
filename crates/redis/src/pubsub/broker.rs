//! Passes the messages that this server applies to its subscribers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raftmap::node::{MessageFeed, Node};
use raftmap::state::Fed;
use raftmap_redis_data::topic::{Topic, TopicKind};

use super::counts::Counts;
use super::queue::Queue;
use super::subscribers::Subscribers;

/// The messages of this many writes of the largest size can wait for subscribers, but with ample memory at least so
/// many bytes.
const BACKLOG_WRITES: usize = 4;
const BACKLOG_BYTES_MIN: usize = 256 << 20;
/// Either queue takes at most this part of the server's memory, unless one write is larger.
const MEMORY_DIVISOR: usize = 8;

/// The subscriptions of all connections of a port.
pub(crate) struct Broker {
    subscribers: Mutex<Subscribers>,
    /// It runs while there are subscribers. A port for Sentinel clients has none.
    feed: Option<MessageFeed>,
    pub(crate) counts: Arc<Counts>,
}

impl Broker {
    /// Without a node, it only announces new primaries.
    pub(crate) fn new(node: Option<&Node>, write_bytes_max: usize) -> Self {
        let bytes_max =
            write_bytes_max.saturating_mul(BACKLOG_WRITES).max(raftmap::memory::scaled(BACKLOG_BYTES_MIN));
        let share_bytes = (raftmap::memory::limit_bytes() / MEMORY_DIVISOR).max(write_bytes_max);
        Self {
            subscribers: Mutex::new(Subscribers::new(bytes_max.min(share_bytes))),
            feed: node.map(|node| MessageFeed::new(node.clone(), share_bytes)),
            counts: Arc::default(),
        }
    }

    fn subscribers(&self) -> MutexGuard<'_, Subscribers> {
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Subscribes a connection to the messages after the revision `since`.
    pub(crate) fn subscribe(&self, topic: &Topic, connection: u64, since: u64, queue: &Arc<Queue>) {
        self.change(topic, |subscribers| subscribers.add(topic, connection, since, Arc::clone(queue)));
    }

    pub(crate) fn unsubscribe(&self, topic: &Topic, connection: u64) {
        self.change(topic, |subscribers| subscribers.remove(topic, connection));
    }

    fn change(&self, topic: &Topic, change: impl FnOnce(&mut Subscribers)) {
        let mut subscribers = self.subscribers();
        let before = subscribers.count(topic);
        change(&mut subscribers);
        match &self.feed {
            Some(feed) if subscribers.topics().is_empty() => feed.stop(),
            Some(feed) => feed.start(subscribers.need_keys()),
            None => {}
        }
        // Last, so that a subscriber gets each message for which it was counted.
        self.counts.replace(topic, before, subscribers.count(topic));
    }

    /// Tells subscribers of a new primary, in the format of Sentinels.
    pub(crate) fn announce_primary(&self, message: &str) {
        self.subscribers().announce_primary(&Bytes::copy_from_slice(message.as_bytes()));
    }

    /// The number of subscribers of a topic at this server.
    pub(crate) fn local_count(&self, topic: &Topic) -> usize {
        self.subscribers().count(topic)
    }

    /// The topics with subscribers at this server.
    pub(crate) fn local_topics(&self) -> Vec<Topic> {
        self.subscribers().topics().iter().map(|(topic, _)| topic.clone()).collect()
    }

    /// The numbers of channels, patterns and shard channels with subscribers at this server.
    pub(crate) fn describe(&self) -> [usize; 3] {
        TopicKind::ALL.map(|kind| self.subscribers().topics().of_kind(kind).len())
    }

    /// Delivers messages as long as the server runs.
    pub(crate) async fn run(&self) {
        let Some(feed) = &self.feed else { return };
        loop {
            match feed.next().await {
                Fed::Changes(changes) => changes.iter().for_each(|change| self.subscribers().deliver(change)),
                Fed::Gap => self.subscribers().lose(|_| true),
                Fed::GapInKeys => self.subscribers().lose(Topic::is_keyspace_notification),
            }
            tokio::task::yield_now().await;
        }
    }
}
