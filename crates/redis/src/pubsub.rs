//! Publish and subscribe. A message is part of a transaction of the map, and reaches the subscribers of all servers
//! through watches. So they get all messages since they subscribed, in order, and after the changes of the same
//! transaction.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use raftmap::users::Rights;
use raftmap_client::{Change, ChangeKind, Changes, Client, Error, Watching};
use tokio::sync::{Notify, mpsc};
use tracing::warn;

use crate::glob::{matches, prefix};
use crate::reply::Reply;

/// The maximum size of the messages queued for a subscriber. If it does not read them, it is disconnected.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// The overhead of a message in this limit.
const MESSAGE_BYTES: usize = 256;
/// The maximum number of ranges in a watch.
const RANGES_MAX: usize = 64;
/// The maximum length of a range's start. Some servers may not accept longer keys.
const RANGE_BYTES_MAX: usize = 64;
/// The overhead of a topic, in addition to its name.
const TOPIC_BYTES: usize = 128;
/// The prefixes of channels for keyspace notifications.
const KEYSPACE_PREFIX: &[u8] = b"__key";
const KEYSPACE_CHANNEL: &[u8] = b"__keyspace@0__:";
const KEYEVENT_CHANNEL: &[u8] = b"__keyevent@0__:";
/// The channel on which Sentinels announce a new primary. This server delivers these messages directly, not through the
/// map.
const PRIMARY_CHANNEL: &[u8] = b"+switch-master";
/// The pause before a failed watch is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A channel or a pattern.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Topic {
    Channel(Bytes),
    Pattern(Bytes),
}

impl Topic {
    pub(crate) fn name(&self) -> &Bytes {
        match self {
            Self::Channel(name) | Self::Pattern(name) => name,
        }
    }

    /// The first key under which the topic's messages are published, and whether that is the only one. Keyspace
    /// notifications can come from any key.
    pub(crate) fn first_key(&self) -> (&[u8], bool) {
        match self {
            topic if topic.is_keyspace_notification() => (&[], false),
            Self::Channel(name) => (name, true),
            Self::Pattern(pattern) => (prefix(pattern), false),
        }
    }

    /// Whether the topic is for keyspace notifications. Only patterns that start with their prefix receive them.
    fn is_keyspace_notification(&self) -> bool {
        self.name().starts_with(KEYSPACE_PREFIX)
    }

    /// Whether the topic is the channel for new primaries. It needs neither the map nor rights.
    pub(crate) fn is_primary_channel(&self) -> bool {
        matches!(self, Self::Channel(name) if name == PRIMARY_CHANNEL)
    }

    /// Whether a user may receive the topic's messages. Permission to read a key includes all keys that start with it.
    pub(crate) fn is_readable_by(&self, rights: &Rights) -> bool {
        self.is_primary_channel() || rights.read().contains(self.first_key().0)
    }

    /// The approximate memory that the topic uses.
    pub(crate) fn bytes(&self) -> usize {
        TOPIC_BYTES + self.name().len()
    }
}

/// The subscribers of a topic.
#[derive(Default)]
struct Subscribers {
    by_connection: HashMap<u64, Subscriber>,
    /// Up to which revision messages were delivered. `None` if the watch does not include the topic yet.
    delivered: Option<u64>,
}

/// A subscribed connection.
struct Subscriber {
    /// Only messages after this revision are delivered.
    since: u64,
    queue: MessageQueue,
}

/// The topic of a message, the message and its size.
type Sent = (Topic, Reply, usize);

/// The message queue of a connection.
#[derive(Clone)]
struct MessageQueue {
    sender: mpsc::UnboundedSender<Sent>,
    /// The size of the queued messages.
    queued_bytes: Arc<AtomicUsize>,
}

impl MessageQueue {
    fn send(&self, topic: &Topic, message: Reply, bytes: usize) {
        // A connection above the limit is about to be closed.
        if self.queued_bytes.fetch_add(bytes, Ordering::Relaxed) <= QUEUE_BYTES_MAX {
            let _closed = self.sender.send((topic.clone(), message, bytes));
        }
    }

    /// Marks that messages to `topic` were lost, by a message without content.
    fn lose(&self, topic: &Topic) {
        let _closed = self.sender.send((topic.clone(), Reply::Null, 0));
    }
}

#[derive(Default)]
struct State {
    topics: BTreeMap<Topic, Subscribers>,
    /// The subscribers of the channel for new primaries.
    of_primary: HashMap<u64, MessageQueue>,
    /// Up to which revision the watch has delivered all messages.
    position: u64,
}

impl State {
    /// The topics that receive the messages of a channel. One client's many channels cost the others nothing.
    fn matching<'a>(&'a self, channel: &'a Bytes) -> impl Iterator<Item = (&'a Topic, &'a Subscribers)> {
        let patterns = self.topics.range(Topic::Pattern(Bytes::new())..);
        let patterns = patterns.filter(|(pattern, _)| matches(pattern.name(), channel));
        self.topics.get_key_value(&Topic::Channel(channel.clone())).into_iter().chain(patterns)
    }

    /// Includes all topics in a new watch, and returns the revision after which it must start. Subscribers of topics
    /// that were included before get no message twice.
    fn include_all(&mut self) -> u64 {
        let mut start = u64::MAX;
        for subscribers in self.topics.values_mut() {
            let delivered = match subscribers.delivered {
                Some(delivered) => delivered.max(self.position),
                None => subscribers.by_connection.values().map(|it| it.since).min().unwrap_or(self.position),
            };
            subscribers.delivered = Some(delivered);
            start = start.min(delivered);
        }
        self.position = start;
        start
    }
}

/// The subscriptions of all connections of this server.
#[derive(Default)]
pub(crate) struct Broker {
    state: Mutex<State>,
    changed: Notify,
}

/// The receiving end of a connection's message queue.
pub(crate) struct Messages {
    queue: MessageQueue,
    receiver: mpsc::UnboundedReceiver<Sent>,
}

impl Default for Messages {
    fn default() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Self { queue: MessageQueue { sender, queued_bytes: Arc::default() }, receiver }
    }
}

impl Messages {
    /// The next message. `None` if some were lost: the queue was full, or this server did not receive them.
    pub(crate) async fn next(&mut self) -> Option<(Topic, Reply)> {
        let (topic, message, bytes) = self.receiver.recv().await?;
        let queued_bytes = self.queue.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        let is_complete = queued_bytes <= QUEUE_BYTES_MAX && message != Reply::Null;
        is_complete.then_some((topic, message))
    }

    /// The size of the queued messages.
    pub(crate) fn bytes(&self) -> usize {
        self.queue.queued_bytes.load(Ordering::Relaxed).min(QUEUE_BYTES_MAX)
    }

    /// Discards all queued messages.
    pub(crate) fn clear(&mut self) {
        while let Ok((_, _, bytes)) = self.receiver.try_recv() {
            self.queue.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl Broker {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Subscribes a connection to the messages after `since`.
    pub(crate) fn subscribe(&self, topic: Topic, connection: u64, since: u64, messages: &Messages) {
        let mut state = self.state();
        if topic.is_primary_channel() {
            state.of_primary.insert(connection, messages.queue.clone());
            return;
        }
        let subscribers = state.topics.entry(topic).or_default();
        let subscriber = Subscriber { since, queue: messages.queue.clone() };
        subscribers.by_connection.entry(connection).or_insert(subscriber);
        if subscribers.delivered.is_none() {
            self.changed.notify_one();
        }
    }

    pub(crate) fn unsubscribe(&self, topic: &Topic, connection: u64) {
        let mut state = self.state();
        if topic.is_primary_channel() {
            state.of_primary.remove(&connection);
        }
        if let Some(subscribers) = state.topics.get_mut(topic) {
            subscribers.by_connection.remove(&connection);
            if subscribers.by_connection.is_empty() {
                state.topics.remove(topic);
                self.changed.notify_one();
            }
        }
    }

    /// Tells subscribers of a new primary, in the format of Sentinels.
    pub(crate) fn announce_primary(&self, message: &str) {
        let (channel, message) =
            (Bytes::from_static(PRIMARY_CHANNEL), Bytes::copy_from_slice(message.as_bytes()));
        let bytes = MESSAGE_BYTES + message.len();
        let state = self.state();
        let topic = Topic::Channel(channel.clone());
        let reply = message_of(&topic, &channel, &message);
        state.of_primary.values().for_each(|queue| queue.send(&topic, reply.clone(), bytes));
        for (topic, subscribers) in state.matching(&channel) {
            let reply = message_of(topic, &channel, &message);
            let queues = subscribers.by_connection.values().map(|subscriber| &subscriber.queue);
            queues.for_each(|queue| queue.send(topic, reply.clone(), bytes));
        }
    }

    /// How many subscribers of this server receive a message.
    pub(crate) fn count(&self, channel: &Bytes) -> usize {
        self.state().matching(channel).map(|(_, subscribers)| subscribers.by_connection.len()).sum()
    }

    /// The subscribed channels with their numbers of subscribers, and the number of subscribed patterns.
    pub(crate) fn describe(&self) -> (Vec<(Bytes, usize)>, usize) {
        let state = self.state();
        let channels = state.topics.iter().filter_map(|(topic, subscribers)| match topic {
            Topic::Channel(name) => Some((name.clone(), subscribers.by_connection.len())),
            Topic::Pattern(_) => None,
        });
        let channels: Vec<_> = channels.collect();
        let patterns = state.topics.len() - channels.len();
        (channels, patterns)
    }

    /// Delivers messages as long as the server runs.
    pub(crate) async fn run(&self, client: &Client) {
        loop {
            match self.watch(client).await {
                Ok(Some(watching)) => self.follow(watching).await,
                Ok(None) => self.changed.notified().await,
                Err(error) => {
                    warn!(%error, "messages to Redis subscribers are late");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Starts a watch for all topics. `None` if there are none.
    async fn watch(&self, client: &Client) -> Result<Option<Watching>, Error> {
        let (ranges, position) = {
            let mut state = self.state();
            (ranges(state.topics.keys()), state.include_all())
        };
        if ranges.is_empty() {
            return Ok(None);
        }
        let watch = client.watch().messages().after(position.max(1));
        let watch = ranges.into_iter().fold(watch, |watch, (start, end)| watch.range(start, end));
        watch.await.map(Some)
    }

    /// Delivers messages until the topics change or the watch ends.
    async fn follow(&self, mut watching: Watching) {
        loop {
            let changes = tokio::select! {
                changes = watching.next_changes() => changes.ok().flatten(),
                () = self.changed.notified() => None,
            };
            let Some(changes) = changes else {
                // The revision also rises while nothing is published. Changes since an old revision may no longer be
                // available.
                let mut state = self.state();
                state.position = state.position.max(watching.revision());
                return;
            };
            self.deliver(changes);
        }
    }

    fn deliver(&self, changes: Changes) {
        let mut state = self.state();
        if changes.reset {
            // A reset contains only the current entries, so the messages in the gap are lost. Closing the connection is
            // the only way to tell a subscriber.
            for (topic, subscribers) in &state.topics {
                let missed = subscribers.by_connection.values().filter(|it| it.since < changes.revision);
                missed.for_each(|subscriber| subscriber.queue.lose(topic));
            }
            state.position = changes.revision;
            return;
        }
        for change in &changes.changes {
            let is_message = change.kind == ChangeKind::Published;
            for (channel, message) in messages_of(change) {
                let is_due = |topic: &Topic, subscribers: &Subscribers| {
                    subscribers.delivered.is_some_and(|delivered| delivered < change.revision)
                        && (is_message || topic.is_keyspace_notification())
                };
                for (topic, subscribers) in state.matching(&channel).filter(|(topic, it)| is_due(topic, it)) {
                    let reply = message_of(topic, &channel, &message);
                    let bytes = MESSAGE_BYTES + channel.len() + message.len();
                    let due = subscribers.by_connection.values().filter(|it| it.since < change.revision);
                    due.for_each(|subscriber| subscriber.queue.send(topic, reply.clone(), bytes));
                }
            }
        }
        state.position = changes.revision;
    }
}

fn message_of(topic: &Topic, channel: &Bytes, message: &Bytes) -> Reply {
    let (channel, message) = (Reply::Bulk(channel.clone()), Reply::Bulk(message.clone()));
    Reply::Push(match topic {
        Topic::Channel(_) => vec![Reply::text("message"), channel, message],
        Topic::Pattern(pattern) => {
            vec![Reply::text("pmessage"), Reply::Bulk(pattern.clone()), channel, message]
        }
    })
}

/// The messages that result from a change: a published message, or keyspace notifications.
fn messages_of(change: &Change) -> Vec<(Bytes, Bytes)> {
    let event = match change.kind {
        ChangeKind::Published => {
            let message = change.entry.as_ref().map(|entry| entry.value.clone()).unwrap_or_default();
            return vec![(change.key.clone(), message)];
        }
        ChangeKind::Put => "set",
        ChangeKind::Extended => "expire",
        ChangeKind::Deleted => "del",
        ChangeKind::Expired => "expired",
    };
    let of_key = Bytes::from([KEYSPACE_CHANNEL, &change.key].concat());
    let of_event = Bytes::from([KEYEVENT_CHANNEL, event.as_bytes()].concat());
    vec![(of_key, Bytes::from_static(event.as_bytes())), (of_event, change.key.clone())]
}

/// The key ranges that contain all messages of these topics. If there are too many for a watch, a single range covers
/// all of them.
fn ranges<'a>(topics: impl Iterator<Item = &'a Topic>) -> Vec<(Bytes, Bytes)> {
    let range = |topic: &Topic| {
        let (name, is_whole) = topic.first_key();
        let first_key = &name[..name.len().min(RANGE_BYTES_MAX)];
        let is_whole = is_whole && first_key.len() == name.len();
        let end = if is_whole { Some([first_key, &[0]].concat()) } else { end_of_prefix(first_key) };
        (Bytes::copy_from_slice(first_key), end.map(Bytes::from))
    };
    let ranges: BTreeSet<(Bytes, Option<Bytes>)> = topics.map(range).collect();
    let to_last = |end: Option<Bytes>| end.unwrap_or_default();
    if ranges.len() <= RANGES_MAX {
        return ranges.into_iter().map(|(start, end)| (start, to_last(end))).collect();
    }
    let start = ranges.first().map(|(start, _)| start.clone()).unwrap_or_default();
    let ends: Option<Vec<Bytes>> = ranges.into_iter().map(|(_, end)| end).collect();
    vec![(start, to_last(ends.and_then(|ends| ends.into_iter().max())))]
}

/// The first key after all keys that start with `prefix`; `None` if there is none.
fn end_of_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use raftmap_client::Entry;

    use super::*;

    #[test]
    fn a_watch_has_few_ranges_that_contain_all_topics() {
        let channel = |name: &str| Topic::Channel(Bytes::copy_from_slice(name.as_bytes()));
        let topics = [channel("news"), Topic::Pattern("a.*".into())];
        let expected: [(Bytes, Bytes); 2] = [("a.".into(), "a/".into()), ("news".into(), "news\0".into())];
        assert_eq!(ranges(topics.iter()), expected);
        let many: Vec<Topic> = (100..300).map(|n| channel(&n.to_string())).collect();
        assert_eq!(ranges(many.iter()), [("100".into(), "299\0".into())]);
        assert_eq!(ranges([Topic::Pattern("*".into())].iter()), [(Bytes::new(), Bytes::new())]);
        assert_eq!(ranges([channel("__keyevent@0__:expired")].iter()), [(Bytes::new(), Bytes::new())]);
        let long = ranges([channel(&"a".repeat(5000))].iter());
        assert_eq!(long, [("a".repeat(64).into(), ("a".repeat(63) + "b").into())]);
    }

    fn published(revision: u64, channel: &'static str) -> Changes {
        let entry = Entry { key: channel.into(), value: "m".into(), revision, expires_at_ms: None };
        let kind = ChangeKind::Published;
        let change = Change { revision, kind, key: channel.into(), entry: Some(entry) };
        Changes { revision, time_ms: 0, reset: false, changes: vec![change] }
    }

    #[test]
    fn a_new_subscriber_gets_each_message_once() {
        let (broker, mut old, mut new) = (Broker::default(), Messages::default(), Messages::default());
        let topic = |name: &'static str| Topic::Channel(name.into());
        broker.subscribe(topic("a"), 1, 10, &old);
        assert_eq!(broker.state().include_all(), 10);
        broker.deliver(published(11, "a"));
        // The watch does not include "b" yet, and continues for a moment.
        broker.subscribe(topic("b"), 2, 11, &new);
        broker.deliver(published(12, "b"));
        broker.deliver(published(13, "a"));
        assert_eq!(broker.state().include_all(), 11);
        // If the new watch fails, the next one starts at the same revision.
        assert_eq!(broker.state().include_all(), 11);
        for (revision, channel) in [(12, "b"), (13, "a"), (14, "a"), (15, "b")] {
            broker.deliver(published(revision, channel));
        }
        let count = |messages: &mut Messages| {
            let count = messages.receiver.len();
            messages.clear();
            (count, messages.queue.queued_bytes.load(Ordering::Relaxed))
        };
        assert_eq!((count(&mut old), count(&mut new)), ((3, 0), (2, 0)));
    }

    #[tokio::test]
    async fn a_subscriber_is_disconnected_if_the_watch_has_a_gap() {
        let (broker, mut messages, mut later) = (Broker::default(), Messages::default(), Messages::default());
        broker.subscribe(Topic::Channel("a".into()), 1, 10, &messages);
        broker.subscribe(Topic::Channel("a".into()), 2, 20, &later);
        broker.state().include_all();
        broker.deliver(Changes { revision: 20, time_ms: 0, reset: true, changes: Vec::new() });
        broker.deliver(published(21, "a"));
        assert_eq!(messages.next().await, None, "it may have missed messages");
        assert!(later.next().await.is_some(), "it has subscribed after the gap");
    }

    #[tokio::test]
    async fn a_new_primary_is_announced_without_the_map() {
        let (broker, mut by_name, mut by_pattern) =
            (Broker::default(), Messages::default(), Messages::default());
        broker.subscribe(Topic::Channel("+switch-master".into()), 1, 0, &by_name);
        broker.subscribe(Topic::Pattern("+*".into()), 2, 10, &by_pattern);
        assert_eq!(broker.state().include_all(), 10, "the channel needs no watch");
        broker.announce_primary("mymaster a 1 b 2");
        let texts =
            |parts: &[&'static str]| Reply::Push(parts.iter().map(|part| Reply::text(*part)).collect());
        let message = by_name.next().await.unwrap().1;
        assert_eq!(message, texts(&["message", "+switch-master", "mymaster a 1 b 2"]));
        let message = by_pattern.next().await.unwrap().1;
        assert_eq!(message, texts(&["pmessage", "+*", "+switch-master", "mymaster a 1 b 2"]));
    }

    #[test]
    fn keyspace_notifications_require_a_matching_subscription() {
        let (broker, mut messages) = (Broker::default(), Messages::default());
        broker.subscribe(Topic::Pattern("*".into()), 1, 10, &messages);
        broker.state().include_all();
        let mut put = published(11, "a");
        put.changes[0].kind = ChangeKind::Put;
        broker.deliver(put.clone());
        assert!(messages.receiver.try_recv().is_err());
        broker.subscribe(Topic::Pattern("__keyspace@0__:*".into()), 1, 11, &messages);
        broker.state().include_all();
        (put.revision, put.changes[0].revision) = (12, 12);
        broker.deliver(put);
        let (topic, ..) = messages.receiver.try_recv().unwrap();
        assert_eq!(topic.name(), "__keyspace@0__:*");
    }
}
