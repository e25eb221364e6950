//! What a client can subscribe to.

use bytes::Bytes;
use raftmap::users::Rights;

use crate::glob::prefix;

/// The overhead of a topic, in addition to its name.
const TOPIC_BYTES: usize = 128;
/// The prefix of the channels for keyspace notifications.
const KEYSPACE_PREFIX: &[u8] = b"__key";
/// The prefix of the keys under which the messages of shard channels are published.
const SHARD_PREFIX: &[u8] = b"\0raftmap shard\0";
/// The channel on which Sentinels announce a new primary. Its messages do not come from the map.
pub(super) const PRIMARY_CHANNEL: &[u8] = b"+switch-master";

/// Each kind has its own names. The numbers are sent between servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TopicKind {
    Channel = 0,
    Pattern = 1,
    /// A channel of `SPUBLISH`. No pattern matches it.
    Shard = 2,
}

impl TopicKind {
    pub(crate) const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];

    pub(crate) fn named(self, name: Bytes) -> Topic {
        Topic { kind: self, name }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Topic {
    pub(crate) kind: TopicKind,
    pub(crate) name: Bytes,
}

impl Topic {
    /// The channel whose messages are published under this key.
    pub(super) fn of_key(key: &Bytes) -> Self {
        match key.starts_with(SHARD_PREFIX) {
            true => TopicKind::Shard.named(key.slice(SHARD_PREFIX.len()..)),
            false => TopicKind::Channel.named(key.clone()),
        }
    }

    /// The key under which the messages of this channel are published; `None` if it would be that of a shard channel.
    pub(crate) fn key(&self) -> Option<Bytes> {
        match self.kind {
            TopicKind::Shard => Some([SHARD_PREFIX, &self.name].concat().into()),
            _ => (!self.name.starts_with(SHARD_PREFIX)).then(|| self.name.clone()),
        }
    }

    /// Whether the topic is for keyspace notifications. Only patterns that start with their prefix receive them.
    pub(super) fn is_keyspace_notification(&self) -> bool {
        self.kind != TopicKind::Shard && self.name.starts_with(KEYSPACE_PREFIX)
    }

    /// Whether the topic is the channel for new primaries. It needs neither the map nor rights.
    pub(crate) fn is_primary_channel(&self) -> bool {
        self.kind == TopicKind::Channel && self.name == PRIMARY_CHANNEL
    }

    /// Whether a user may receive the topic's messages. Permission to read a key includes all keys that start with it.
    pub(crate) fn is_readable_by(&self, rights: &Rights) -> bool {
        let first_key: &[u8] = match self.kind {
            // They can come from any key.
            _ if self.is_keyspace_notification() => &[],
            TopicKind::Pattern => prefix(&self.name),
            TopicKind::Channel | TopicKind::Shard => &self.name,
        };
        self.is_primary_channel() || rights.read().contains(first_key)
    }

    /// The approximate memory that the topic uses.
    pub(crate) fn bytes(&self) -> usize {
        TOPIC_BYTES + self.name.len()
    }
}
