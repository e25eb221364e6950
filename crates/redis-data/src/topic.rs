//! What a client can subscribe to.

use bytes::Bytes;

use crate::glob::prefix;

/// The overhead of a topic, in addition to its name.
const TOPIC_BYTES: usize = 416;
/// The prefix of the keys under which the messages of shard channels are published.
const SHARD_PREFIX: &[u8] = b"\0raftmap shard\0";
/// The channel on which Sentinels announce a new primary. Its messages do not come from the map.
pub const PRIMARY_CHANNEL: &[u8] = b"+switch-master";

/// Each kind has its own names. The numbers are sent between servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TopicKind {
    Channel = 0,
    Pattern = 1,
    /// A channel of `SPUBLISH`. No pattern matches it.
    Shard = 2,
}

impl TopicKind {
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];

    pub fn named(self, name: Bytes) -> Topic {
        Topic { kind: self, name }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Topic {
    pub kind: TopicKind,
    pub name: Bytes,
}

impl Topic {
    /// The channel whose messages are published under this key.
    pub fn of_key(key: &Bytes) -> Self {
        match key.starts_with(SHARD_PREFIX) {
            true => TopicKind::Shard.named(key.slice(SHARD_PREFIX.len()..)),
            false => TopicKind::Channel.named(key.clone()),
        }
    }

    /// The key under which the messages of this channel are published; `None` if it would be that of a shard channel.
    pub fn key(&self) -> Option<Bytes> {
        match self.kind {
            TopicKind::Shard => Some([SHARD_PREFIX, &self.name].concat().into()),
            _ => (!self.name.starts_with(SHARD_PREFIX)).then(|| self.name.clone()),
        }
    }

    /// Whether the topic is the channel for new primaries. It needs neither the map nor rights.
    pub fn is_primary_channel(&self) -> bool {
        self.kind == TopicKind::Channel && self.name == PRIMARY_CHANNEL
    }

    /// Whether a user may receive published messages. Permission to read a key includes all keys that start with it.
    pub fn is_readable(&self, may_read: impl FnOnce(&[u8]) -> bool) -> bool {
        let first_key: &[u8] = match self.kind {
            TopicKind::Pattern => prefix(&self.name),
            TopicKind::Channel | TopicKind::Shard => &self.name,
        };
        self.is_primary_channel() || may_read(first_key)
    }

    /// The approximate memory that the topic uses.
    pub fn bytes(&self) -> usize {
        TOPIC_BYTES + self.name.len()
    }
}

/// Knows the numbers of subscribers, for the reply of `PUBLISH`.
pub trait Audience: Send + Sync {
    /// How often a message to this channel is delivered.
    fn receivers(&self, channel: &Topic) -> usize;
}
