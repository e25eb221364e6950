//! The subscribers at this server, and which of them get a change. It has no I/O and no clock.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use raftmap::state::{ChangeCause, MapChange};
use raftmap_redis_data::timers::is_timer;
use raftmap_redis_data::topic::{PRIMARY_CHANNEL, Topic, TopicKind};

use super::queue::{Backlog, Queue};
use super::topic_map::TopicMap;

const KEYSPACE_CHANNEL: &[u8] = b"__keyspace@0__:";
const KEYEVENT_CHANNEL: &[u8] = b"__keyevent@0__:";

pub(super) struct Subscriber {
    /// Only messages after this revision are delivered.
    since: u64,
    queue: Arc<Queue>,
}

pub(super) struct Subscribers {
    /// The subscribers of each topic, by connection.
    topics: TopicMap<HashMap<u64, Subscriber>>,
    /// The subscribers of the channel for new primaries, to which no client can publish.
    of_primary: BTreeMap<u64, Arc<Queue>>,
    /// The number of subscriptions to keyspace notifications.
    of_keys: usize,
    backlog: Backlog,
}

impl Subscribers {
    pub(super) fn new(backlog_bytes_max: usize) -> Self {
        let backlog = Backlog::new(backlog_bytes_max);
        Self { topics: TopicMap::default(), of_primary: BTreeMap::new(), of_keys: 0, backlog }
    }

    pub(super) fn topics(&self) -> &TopicMap<HashMap<u64, Subscriber>> {
        &self.topics
    }

    pub(super) fn count(&self, topic: &Topic) -> usize {
        self.topics.get(topic).map_or(0, HashMap::len)
    }

    pub(super) fn need_keys(&self) -> bool {
        self.of_keys > 0
    }

    /// Adds a subscription that the connection does not have.
    pub(super) fn add(&mut self, topic: &Topic, connection: u64, since: u64, queue: Arc<Queue>) {
        if topic.is_primary_channel() {
            self.of_primary.insert(connection, queue);
        } else if self.topics.entry(topic).insert(connection, Subscriber { since, queue }).is_none() {
            self.of_keys += usize::from(topic.is_keyspace_notification());
        }
    }

    pub(super) fn remove(&mut self, topic: &Topic, connection: u64) {
        if topic.is_primary_channel() {
            self.of_primary.remove(&connection);
            return;
        }
        let subscribers = self.topics.entry(topic);
        self.of_keys -=
            usize::from(subscribers.remove(&connection).is_some() && topic.is_keyspace_notification());
        if subscribers.is_empty() {
            self.topics.remove(topic);
        }
    }

    pub(super) fn announce_primary(&mut self, payload: &Bytes) {
        let channel = TopicKind::Channel.named(Bytes::from_static(PRIMARY_CHANNEL));
        self.backlog.send(&channel, (&channel.name, payload), self.of_primary.iter());
        self.send(&channel, payload, u64::MAX, |_| true);
    }

    /// Queues a published message, or the keyspace notifications of a changed key.
    pub(super) fn deliver(&mut self, change: &MapChange) {
        let (key, revision) = (&change.record.key, change.revision.0);
        let event = Bytes::from(match change.cause {
            ChangeCause::Published => {
                return self.send(&Topic::of_key(key), &change.record.value, revision, |_| true);
            }
            _ if is_timer(key) || raftmap::state::internal::is_import_key(key) => return,
            ChangeCause::Put => "set",
            ChangeCause::Extended => "expire",
            ChangeCause::Deleted => "del",
            ChangeCause::Expired => "expired",
        });
        // A copy, since the key shares its memory with the value.
        let key = Bytes::copy_from_slice(key);
        for (prefix, name, payload) in [(KEYSPACE_CHANNEL, &key, &event), (KEYEVENT_CHANNEL, &event, &key)] {
            let channel = TopicKind::Channel.named([prefix, &name[..]].concat().into());
            self.send(&channel, payload, revision, Topic::is_keyspace_notification);
        }
    }

    fn send(&mut self, channel: &Topic, payload: &Bytes, revision: u64, is_for: fn(&Topic) -> bool) {
        for (topic, subscribers) in self.topics.matching(channel).filter(|(topic, _)| is_for(topic)) {
            let due = subscribers.iter().filter(|(_, subscriber)| subscriber.since < revision);
            self.backlog.send(
                topic,
                (&channel.name, payload),
                due.map(|(id, subscriber)| (id, &subscriber.queue)),
            );
        }
    }

    /// Records that this server has missed messages of some topics.
    pub(super) fn lose(&self, is_affected: fn(&Topic) -> bool) {
        let topics = self.topics.iter().filter(|(topic, _)| is_affected(topic));
        topics.flat_map(|(_, all)| all.values()).for_each(|subscriber| subscriber.queue.lose());
    }
}

#[cfg(test)]
mod tests {
    use raftmap::state::Record;
    use raftmap_raft::LogIndex;

    use super::TopicKind::{Channel, Pattern};
    use super::*;

    /// Subscribes a connection to each topic at revision 10.
    fn subscribed<const N: usize>(topics: [(TopicKind, &'static str); N]) -> (Subscribers, [Arc<Queue>; N]) {
        let (mut subscribers, queues) =
            (Subscribers::new(usize::MAX), topics.map(|_| Arc::<Queue>::default()));
        for (connection, ((kind, name), queue)) in (1..).zip(topics.into_iter().zip(&queues)) {
            subscribers.add(&kind.named(name.into()), connection, 10, Arc::clone(queue));
        }
        (subscribers, queues)
    }

    fn change(revision: u64, cause: ChangeCause, key: impl Into<Bytes>) -> MapChange {
        let record = Record { key: key.into(), value: revision.to_string().into(), ..Record::default() };
        MapChange { revision: LogIndex(revision), cause, record }
    }

    fn payloads(queue: Arc<Queue>) -> String {
        let all =
            std::iter::from_fn(|| queue.pop()).map(|message| message.payload.escape_ascii().to_string());
        all.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_subscriber_gets_no_message_from_before_its_subscription() {
        let (mut subscribers, queues) = subscribed([(Channel, "a"), (Channel, "b")]);
        (9..13).for_each(|revision| subscribers.deliver(&change(revision, ChangeCause::Published, "a")));
        assert_eq!(queues.map(payloads), ["11 12", ""]);
    }

    #[test]
    fn a_new_primary_is_announced_without_the_map() {
        let (mut subscribers, queues) = subscribed([(Channel, "+switch-master"), (Pattern, "+*")]);
        subscribers.announce_primary(&"new".into());
        assert_eq!(queues.clone().map(payloads), ["new", "new"]);
        subscribers.lose(|_| true);
        assert_eq!(queues.map(|queue| queue.has_gap()), [false, true]);
    }

    #[test]
    fn keyspace_notifications_require_their_prefix_and_leave_out_timers() {
        let (mut subscribers, queues) = subscribed([(Pattern, "*"), (Pattern, "__key*")]);
        subscribers.deliver(&change(11, ChangeCause::Put, "a"));
        subscribers.deliver(&change(12, ChangeCause::Put, raftmap_redis_data::timers::new_receipt(0)));
        assert_eq!(queues.clone().map(payloads), ["", "set a"]);
        subscribers.lose(Topic::is_keyspace_notification);
        assert_eq!(queues.map(|queue| queue.has_gap()), [false, true]);
        assert!(subscribers.need_keys());
        subscribers.remove(&Pattern.named("__key*".into()), 2);
        assert!(!subscribers.need_keys());
    }
}
