//! The subscribers at this server, and which of them get a change. It has no I/O and no clock.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use raftmap_redis_data::notification::{DatabaseSet, Events, Flags, keyevent_channel, keyspace_channel};
use raftmap_redis_data::topic::{PRIMARY_CHANNEL, Topic, TopicKind};
use raftmap_state::internal::{EVENTS_KEY, is_import_key, is_timer};
use raftmap_state::{ChangeCause, MapChange, Record};

use super::queue::{Backlog, Queue};
use super::setting::event_of;
use super::topic_map::TopicMap;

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
    backlog: Backlog,
}

impl Subscribers {
    pub(super) fn new(backlog_bytes_max: usize) -> Self {
        let backlog = Backlog::new(backlog_bytes_max);
        Self { topics: TopicMap::default(), of_primary: BTreeMap::new(), backlog }
    }

    pub(super) fn topics(&self) -> &TopicMap<HashMap<u64, Subscriber>> {
        &self.topics
    }

    pub(super) fn count(&self, topic: &Topic) -> usize {
        self.topics.get(topic).map_or(0, HashMap::len)
    }

    /// The databases whose keyspace notifications have subscribers, if `setting` selects any.
    pub(super) fn databases(&self, setting: Flags) -> DatabaseSet {
        let is_on = setting.has_keyspace_channels() || setting.has_keyevent_channels();
        if is_on { self.topics.databases() } else { DatabaseSet::default() }
    }

    /// Adds a subscription that the connection does not have.
    pub(super) fn add(&mut self, topic: &Topic, connection: u64, since: u64, queue: Arc<Queue>) {
        if topic.is_primary_channel() {
            self.of_primary.insert(connection, queue);
        } else {
            self.topics.entry(topic).insert(connection, Subscriber { since, queue });
        }
    }

    pub(super) fn remove(&mut self, topic: &Topic, connection: u64) {
        if topic.is_primary_channel() {
            self.of_primary.remove(&connection);
            return;
        }
        let subscribers = self.topics.entry(topic);
        subscribers.remove(&connection);
        if subscribers.is_empty() {
            self.topics.remove(topic);
        }
    }

    pub(super) fn announce_primary(&mut self, payload: &Bytes) {
        let channel = TopicKind::Channel.named(Bytes::from_static(PRIMARY_CHANNEL));
        self.backlog.send(&channel, (&channel.name, payload, None), self.of_primary.iter());
        self.send(&channel, (payload, None), u64::MAX);
    }

    /// Queues a published message, or the keyspace notifications of a change in this database. `setting` is that of its
    /// revision.
    pub(super) fn deliver(&mut self, database: usize, change: &MapChange, setting: Flags) {
        let (Record { key, value, .. }, revision) = (&change.record, change.revision.0);
        if change.cause != ChangeCause::Published {
            let event = event_of(change, setting).filter(|_| !is_timer(key) && !is_import_key(key));
            if let Some(event) = event {
                // A copy, since the key shares its memory with the value.
                let event = (event.into(), Bytes::copy_from_slice(key));
                self.notify((database, setting), &event, revision);
            }
        } else if key != EVENTS_KEY {
            self.send(&Topic::of_key(key), (value, None), revision);
        } else if let Some(events) = Events::decode(value.clone()) {
            let origin = (events.database, events.flags);
            if self.databases(setting).contains(events.database) {
                events.for_each(|event| self.notify(origin, &event, revision));
            }
        }
    }

    fn notify(&mut self, (database, flags): (usize, Flags), (event, key): &(Bytes, Bytes), revision: u64) {
        let of_key = flags.has_keyspace_channels().then(|| (keyspace_channel(database, key), event));
        let of_event = flags.has_keyevent_channels().then(|| (keyevent_channel(database, event), key));
        for (channel, payload) in of_key.into_iter().chain(of_event) {
            let channel = TopicKind::Channel.named(channel);
            self.send(&channel, (payload, Some(database)), revision);
        }
    }

    fn send(&mut self, channel: &Topic, (payload, database): (&Bytes, Option<usize>), revision: u64) {
        for (topic, subscribers) in self.topics.matching(channel) {
            let due = subscribers.iter().filter(|(_, subscriber)| subscriber.since < revision);
            self.backlog.send(
                topic,
                (&channel.name, payload, database),
                due.map(|(id, subscriber)| (id, &subscriber.queue)),
            );
        }
    }

    /// Records that this server has missed messages of some topics.
    pub(super) fn lose(&self, is_affected: impl Fn(&Topic) -> bool) {
        let topics = self.topics.iter().filter(|(topic, _)| is_affected(topic));
        topics.flat_map(|(_, all)| all.values()).for_each(|subscriber| subscriber.queue.lose());
    }
}

#[cfg(test)]
mod tests {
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
        (9..13).for_each(|revision| {
            subscribers.deliver(0, &change(revision, ChangeCause::Published, "a"), Flags::default())
        });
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
    fn only_a_setting_brings_keyspace_notifications_and_none_shows_timers() {
        let (mut subscribers, queues) = subscribed([(Pattern, "*"), (Pattern, "__key*")]);
        for (setting, expected) in [(Flags::default(), ["", ""]), (Flags::parse(b"EA").unwrap(), ["a", "a"])]
        {
            for key in ["a".into(), raftmap_redis_data::timers::new_receipt(0)] {
                subscribers.deliver(0, &change(11, ChangeCause::Put, key), setting);
            }
            assert_eq!(queues.clone().map(payloads), expected);
        }
        assert!(subscribers.databases(Flags::default()).is_empty());
    }
}
