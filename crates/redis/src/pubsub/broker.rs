//! Passes the messages that this server applies to its subscribers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use raftmap_node::node::{MessageFeed, Node};
use raftmap_redis_data::notification::{DatabaseSet, Demand, Flags};
use raftmap_redis_data::source::{DATABASES, map_name};
use raftmap_redis_data::topic::{Topic, TopicKind};
use raftmap_state::internal::EVENTS_KEY;
use raftmap_state::{Fed, MapName, locked};
use tokio::task::yield_now;
use tokio::time::sleep;

use super::counts::Counts;
use super::queue::Queue;
use super::recorded::{Recorded, View};
use super::subscribers::Subscribers;

/// The messages of this many writes of the largest size can wait for subscribers, but with ample memory at least so
/// many bytes.
const BACKLOG_WRITES: usize = 4;
const BACKLOG_BYTES_MIN: usize = 256 << 20;
/// Either queue takes at most this part of the server's memory, unless one write is larger.
const MEMORY_DIVISOR: usize = 8;
/// After a larger message with events, the broker yields to other tasks.
const FEW_EVENTS_BYTES: usize = 256;
/// How often the records are compared with this server's subscribers.
const RECORDS_INTERVAL: Duration = Duration::from_millis(500);

/// The subscriptions of all connections of a port.
pub(crate) struct Broker {
    subscribers: Mutex<Subscribers>,
    /// It runs while there are subscribers. A port for Sentinel clients has none.
    feed: Option<MessageFeed>,
    recorded: Option<Recorded>,
    /// The map of each database.
    maps: [MapName; DATABASES],
    pub(crate) counts: Arc<Counts>,
}

impl Broker {
    /// Without a node, it only announces new primaries.
    pub(crate) fn new(node: Option<&Node>, write_bytes_max: usize) -> Self {
        let bytes_max = write_bytes_max
            .saturating_mul(BACKLOG_WRITES)
            .max(raftmap_node::memory::scaled(BACKLOG_BYTES_MIN));
        let share_bytes = (raftmap_node::memory::limit_bytes() / MEMORY_DIVISOR).max(write_bytes_max);
        Self {
            subscribers: Mutex::new(Subscribers::new(bytes_max.min(share_bytes))),
            feed: node.map(|node| MessageFeed::new(node.clone(), share_bytes)),
            recorded: node.cloned().map(Recorded::new),
            maps: std::array::from_fn(map_name),
            counts: Arc::default(),
        }
    }

    /// Subscribes a connection to the messages after the revision `since`.
    pub(crate) fn subscribe(&self, topic: &Topic, connection: u64, since: u64, queue: &Arc<Queue>) {
        self.change(topic, |subscribers| subscribers.add(topic, connection, since, Arc::clone(queue)));
    }

    pub(crate) fn unsubscribe(&self, topic: &Topic, connection: u64) {
        self.change(topic, |subscribers| subscribers.remove(topic, connection));
    }

    fn change(&self, topic: &Topic, change: impl FnOnce(&mut Subscribers)) {
        let mut subscribers = locked(&self.subscribers);
        let before = subscribers.count(topic);
        change(&mut subscribers);
        self.adjust_feed(&subscribers);
        // Last, so that a subscriber gets each message for which it was counted.
        self.counts.replace(topic, before, subscribers.count(topic));
    }

    /// Tells subscribers of a new primary, in the format of Sentinels.
    pub(crate) fn announce_primary(&self, message: &str) {
        locked(&self.subscribers).announce_primary(&Bytes::copy_from_slice(message.as_bytes()));
    }

    /// The number of subscribers of a topic at this server.
    pub(crate) fn local_count(&self, topic: &Topic) -> usize {
        locked(&self.subscribers).count(topic)
    }

    /// The topics with subscribers at this server.
    pub(crate) fn local_topics(&self) -> Vec<Topic> {
        locked(&self.subscribers).topics().iter().map(|(topic, _)| topic.clone()).collect()
    }

    /// The numbers of channels, patterns and shard channels with subscribers at this server.
    pub(crate) fn describe(&self, is_visible: impl Fn(&Topic) -> bool) -> [usize; 3] {
        TopicKind::ALL.map(|kind| {
            locked(&self.subscribers).topics().of_kind(kind).keys().filter(|it| is_visible(it)).count()
        })
    }

    /// The current value of `notify-keyspace-events`.
    pub(crate) fn setting(&self) -> Flags {
        self.view().map(|view| view.settings.latest()).unwrap_or_default()
    }

    fn view(&self) -> Option<Arc<View>> {
        self.recorded.as_ref().map(Recorded::view)
    }

    /// The events that commands must record now.
    pub(crate) fn demand(&self) -> Demand {
        let Some(view) = self.view() else { return Demand::default() };
        match view.settings.latest() {
            flags if flags.has_commands() => {
                Demand { flags, databases: self.counts.databases() | view.elsewhere }
            }
            _ => Demand::default(),
        }
    }

    /// Whether the writes to a database need a draft, which records their events.
    pub(crate) fn wants_events(&self, database: usize) -> bool {
        self.demand().databases.contains(database)
    }

    /// Lets the feed return what the subscribers need. Call this when the setting may have changed.
    pub(crate) fn follow_setting(&self) {
        self.adjust_feed(&locked(&self.subscribers));
    }

    fn adjust_feed(&self, subscribers: &Subscribers) {
        let databases = subscribers.databases(self.setting());
        match &self.feed {
            Some(feed) if subscribers.topics().is_empty() => feed.stop(),
            Some(feed) => feed.start(databases.iter().map(|database| self.maps[database].clone()).collect()),
            None => {}
        }
    }

    /// Delivers messages as long as the server runs.
    pub(crate) async fn run(&self) {
        if let Some((feed, recorded)) = self.feed.as_ref().zip(self.recorded.as_ref()) {
            tokio::join!(self.deliver(feed), self.follow_records(recorded));
        }
    }

    fn database_of(&self, map: &MapName) -> Option<usize> {
        self.maps.iter().position(|it| it == map)
    }

    async fn deliver(&self, feed: &MessageFeed) {
        loop {
            match feed.next().await {
                Fed::Changes(changes) => {
                    let view = self.view().unwrap_or_default();
                    for (map, change) in changes {
                        let Some(database) = self.database_of(&map) else { continue };
                        locked(&self.subscribers).deliver(
                            database,
                            &change,
                            view.settings.at(change.revision.0),
                        );
                        if change.record.key == EVENTS_KEY && change.record.value.len() > FEW_EVENTS_BYTES {
                            yield_now().await;
                        }
                    }
                }
                Fed::Gap => locked(&self.subscribers).lose(|_| true),
                Fed::GapInKeys(map) => {
                    let Some(database) = self.database_of(&map) else { continue };
                    locked(&self.subscribers).lose(|topic| DatabaseSet::of_topic(topic).contains(database));
                }
            }
            yield_now().await;
        }
    }

    async fn follow_records(&self, recorded: &Recorded) {
        loop {
            sleep(RECORDS_INTERVAL).await;
            let databases = locked(&self.subscribers).databases(self.setting());
            recorded.correct_own(databases).await;
        }
    }
}
