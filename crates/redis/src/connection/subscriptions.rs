//! Changes the subscriptions of a connection, and sends their messages.

use std::io;

use bytes::Bytes;
use raftmap_node::front::Io;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::Outcome;
use raftmap_redis_data::refusal::NO_PERMISSION;
use raftmap_redis_data::reply::{Reply, Version};
use tracing::info;

use super::Connection;
use crate::map::MapError;
use crate::pubsub::{self, Message, Numbers, Topic, TopicKind};
use crate::server::cluster::Primary;

/// About how much is sent at once. Larger messages are sent in parts, so that no subscriber needs a copy of all.
const SEND_BYTES: usize = 256 << 10;

/// The first words of the pushes for one kind of topic.
struct Pushes {
    subscribe: &'static str,
    unsubscribe: &'static str,
    message: &'static str,
}

fn pushes(kind: TopicKind) -> Pushes {
    let [subscribe, unsubscribe, message] = match kind {
        TopicKind::Channel => ["subscribe", "unsubscribe", "message"],
        TopicKind::Pattern => ["psubscribe", "punsubscribe", "pmessage"],
        TopicKind::Shard => ["ssubscribe", "sunsubscribe", "smessage"],
    };
    Pushes { subscribe, unsubscribe, message }
}

impl Connection<'_> {
    /// In protocol version 2, a client with subscriptions can only receive messages and change its subscriptions.
    pub(super) fn is_subscribed_mode(&self) -> bool {
        self.version == Version::Two && !self.topics.is_empty()
    }

    /// Whether the last command was `SUBSCRIBE`, `UNSUBSCRIBE` or one of their variants.
    pub(super) fn has_changed_subscriptions(&self) -> bool {
        self.last_command.ends_with("subscribe")
    }

    fn may_read(&self, rights: &Rights, database: usize, key: &[u8]) -> bool {
        self.shared.databases.get(database).rights(rights).read().contains(key)
    }

    /// A pattern can match the notifications of several databases, and published messages.
    fn may_receive(&self, rights: &Rights, message: &Message) -> bool {
        match message.database {
            Some(database) => self.may_read(rights, database, b""),
            None => !message.topic.names_notifications() || self.may_read(rights, 0, &message.channel),
        }
    }

    /// One read serves a run of subscriptions. With one each, they would fall behind a producer with many threads.
    async fn revision_to_subscribe_at(&mut self) -> Result<u64, MapError> {
        let revision = match self.subscribed_since {
            Some(revision) => revision,
            None => self.shared.databases.default_map().revision().await?,
        };
        Ok(*self.subscribed_since.insert(revision))
    }

    pub(super) async fn subscribe(
        &mut self,
        kind: TopicKind,
        names: &[Bytes],
        rights: &Rights,
    ) -> Result<Reply, MapError> {
        // Copies, since slices would keep the buffer of the request.
        let topics: Vec<Topic> = names.iter().map(|name| kind.named(Bytes::copy_from_slice(name))).collect();
        if !topics.iter().all(|topic| pubsub::may_subscribe(rights, topic)) {
            return Err(NO_PERMISSION.into());
        }
        // A server that lags must not deliver what was published before. Announcements of a new primary, for clients of
        // Sentinels, do not come from the map and need no revision.
        let needs_map = !self.shared.server.is_sentinel() && !topics.iter().all(Topic::is_primary_channel);
        let since = if needs_map { self.revision_to_subscribe_at().await? } else { 0 };
        let new = topics.iter().filter(|topic| !self.topics.names(kind).contains(&topic.name));
        let bytes = new.map(Topic::bytes).sum();
        self.topics_memory.grow(bytes, self.topics.bytes() + bytes).map_err(MapError::Refused)?;
        let (mut replies, mut added) = (Vec::with_capacity(topics.len()), Vec::new());
        for topic in topics {
            if self.topics.insert(&topic) {
                self.shared.server.broker.subscribe(&topic, self.id, since, &self.messages);
                added.push(topic.clone());
            }
            replies.push(self.confirmation(pushes(kind).subscribe, kind, Reply::Bulk(topic.name)));
        }
        // The command may have repeated a name.
        self.topics_memory.shrink_to(self.topics.bytes());
        self.announce(added);
        Ok(Reply::Multiple(replies))
    }

    /// Removes these topics, or all topics of this kind if none is named.
    pub(super) fn unsubscribe(&mut self, kind: TopicKind, mut names: Vec<Bytes>) -> Reply {
        if names.is_empty() {
            names.extend(self.topics.names(kind).iter().cloned());
        }
        if names.is_empty() {
            return self.confirmation(pushes(kind).unsubscribe, kind, Reply::Null);
        }
        let (mut replies, mut removed) = (Vec::with_capacity(names.len()), Vec::new());
        for topic in names.into_iter().map(|name| kind.named(name)) {
            if self.topics.remove(&topic) {
                self.shared.server.broker.unsubscribe(&topic, self.id);
                removed.push(topic.clone());
            }
            replies.push(self.confirmation(pushes(kind).unsubscribe, kind, Reply::Bulk(topic.name)));
        }
        self.topics_memory.shrink_to(self.topics.bytes());
        self.announce(removed);
        if self.topics.is_empty() {
            self.messages.clear();
        }
        Reply::Multiple(replies)
    }

    pub(super) fn unsubscribe_from_all(&mut self) {
        for kind in TopicKind::ALL {
            self.unsubscribe(kind, Vec::new());
        }
    }

    fn confirmation(&self, word: &'static str, kind: TopicKind, name: Reply) -> Reply {
        Reply::Push(vec![Reply::text(word), name, Reply::count(self.topics.confirmed(kind))])
    }

    /// Sends the new counts of these topics to the other servers. They answer in order, so the connection only has to
    /// wait for the last announcement of a pipeline.
    fn announce(&mut self, mut topics: Vec<Topic>) {
        topics.retain(|topic| !topic.is_primary_channel());
        if !topics.is_empty() {
            self.announced = Some(self.shared.mesh.announce(&self.shared.server.broker, &topics));
        }
    }

    /// `PUBSUB`.
    pub(super) fn about_topics(&self, words: &[Bytes], rights: &Rights) -> Outcome {
        let numbers = if self.is_to_replica() { Numbers::Zero } else { Numbers::OfCluster };
        pubsub::report(&self.shared.server.broker.counts, words, rights, numbers)
    }

    /// Whether a client in cluster mode uses this server as a replica. Most libraries send `READONLY` to all servers or
    /// to none. ioredis sends it only to replicas, and may never notice that one has become the primary.
    ///
    /// Such clients add up the numbers of all nodes, so a replica returns 0 for `NUMSUB`, `SHARDNUMSUB` and `NUMPAT`.
    fn is_to_replica(&self) -> bool {
        let cluster = &self.shared.server.cluster;
        self.has_sent_readonly
            && (self.library.0.starts_with(b"ioredis")
                || matches!(cluster.primary(), Some(Primary::At(primary)) if primary.id != cluster.own_id()))
    }

    /// Sends some of the queued messages. Returns `false` if the connection must be closed.
    pub(super) async fn send_messages(&mut self, io: &mut Io) -> io::Result<bool> {
        if self.messages.has_gap() {
            info!(address = %self.address, "closing a Redis connection: it has missed messages, because it or this server was too slow");
            return Ok(false);
        }
        let (rights, mut bytes, mut permitted) = (self.accepted.rights().ok(), 0, None);
        while bytes < SEND_BYTES
            && let Some(message) = self.messages.pop()
        {
            bytes += message.bytes();
            // The client may have unsubscribed since the message was queued.
            if !self.topics.names(message.topic.kind).contains(&message.topic.name) {
                continue;
            }
            // The check of a topic for notifications goes through all databases, so a burst needs only one.
            let is_checked = permitted.replace(message.topic.clone()).is_some_and(|it| it == message.topic);
            let Some(rights) =
                rights.as_ref().filter(|rights| is_checked || pubsub::may_subscribe(rights, &message.topic))
            else {
                info!(address = %self.address, "closing a Redis connection: its user may not read what it is subscribed to");
                return Ok(false);
            };
            if self.may_receive(rights, &message) {
                self.put_message(&message, io).await?;
            }
        }
        self.send(io).await.map(|()| true)
    }

    async fn put_message(&mut self, message: &Message, io: &mut Io) -> io::Result<()> {
        let Message { topic, channel, payload, .. } = message;
        let mut words = vec![Reply::text(pushes(topic.kind).message)];
        words.extend((topic.kind == TopicKind::Pattern).then(|| Reply::Bulk(topic.name.clone())));
        words.push(Reply::Bulk(channel.clone()));
        Reply::put_push_head(&words, payload.len(), &mut self.out, self.version);
        for part in payload.chunks(SEND_BYTES) {
            self.out.extend_from_slice(part);
            if part.len() == SEND_BYTES {
                self.send(io).await?;
            }
        }
        self.out.extend_from_slice(b"\r\n");
        Ok(())
    }
}
