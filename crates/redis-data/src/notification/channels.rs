//! The channels of keyspace notifications.

use std::ops::BitOr;

use bytes::Bytes;

use crate::glob::{matches_a_text_from, prefix};
use crate::source::DATABASES;
use crate::topic::{Topic, TopicKind};

/// How all these channels begin.
const PREFIX: &[u8] = b"__key";

fn channel(kind: &str, database: usize, name: &[u8]) -> Bytes {
    [PREFIX, format!("{kind}@{database}__:").as_bytes(), name].concat().into()
}

/// The channel whose messages are the events of a key.
pub fn keyspace_channel(database: usize, key: &[u8]) -> Bytes {
    channel("space", database, key)
}

/// The channel whose messages are the keys with an event.
pub fn keyevent_channel(database: usize, event: &[u8]) -> Bytes {
    channel("event", database, event)
}

/// One bit for each database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseSet(pub u16);

const _: () = assert!(DATABASES == u16::BITS as usize);

impl DatabaseSet {
    pub fn of(has: impl Fn(usize) -> bool) -> Self {
        Self((0..DATABASES).filter(|database| has(*database)).map(|database| 1 << database).sum())
    }

    /// The databases whose notifications can match a topic.
    pub fn of_topic(topic: &Topic) -> Self {
        type Covers = fn(&[u8], &[u8]) -> bool;
        let (literal, covers): (_, Covers) = match topic.kind {
            TopicKind::Channel => (&topic.name[..], <[u8]>::starts_with),
            TopicKind::Pattern => (prefix(&topic.name), matches_a_text_from),
            TopicKind::Shard => return Self::default(),
        };
        // Most topics end here.
        if !literal.starts_with(PREFIX) && !PREFIX.starts_with(literal) {
            return Self::default();
        }
        let starts = |database| [keyspace_channel(database, b""), keyevent_channel(database, b"")];
        Self::of(|database| starts(database).iter().any(|start| covers(&topic.name, start)))
    }

    pub fn contains(self, database: usize) -> bool {
        self.0 & (1 << database) != 0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn without(self, database: usize) -> Self {
        Self(self.0 & !(1 << database))
    }

    pub fn iter(self) -> impl Iterator<Item = usize> {
        (0..DATABASES).filter(move |database| self.contains(*database))
    }
}

impl BitOr for DatabaseSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Topic {
    /// Whether the topic asks for keyspace notifications by their prefix. Patterns such as `*` match them, too.
    pub fn names_notifications(&self) -> bool {
        self.kind != TopicKind::Shard && self.name.starts_with(PREFIX)
    }

    /// Whether a user may subscribe. Notifications can come from any key, so they need all keys of a database. Of several
    /// databases, the user gets those that it may read.
    pub fn is_permitted(&self, may_read: impl Fn(usize, &[u8]) -> bool) -> bool {
        let databases = if self.names_notifications() { DatabaseSet::of_topic(self) } else { DatabaseSet(0) };
        match databases.is_empty() {
            true => self.is_readable(|key| may_read(0, key)),
            false => databases.iter().any(|database| may_read(database, b"")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TopicKind::{Channel, Pattern, Shard};
    use super::*;

    #[test]
    fn a_topic_covers_the_databases_whose_channels_it_can_match() {
        for (kind, name, expected) in [
            (Channel, "__keyevent@1__:del", 0b10),
            (Channel, "__keyspace@15__:*", 1 << 15),
            (Channel, "__keyspace@16__:a", 0),
            (Channel, "__keyevent@*__:del", 0),
            (Channel, "_", 0),
            (Shard, "__keyevent@1__:del", 0),
            (Pattern, "__keyspace@2__:user:*", 0b100),
            (Pattern, "__key?????@[0-2]__:*", 0b111),
            (Pattern, "__keyevent@1*", 0xFC02),
            (Pattern, "__keyevent@*__:expired", 0xFFFF),
            (Pattern, "*", 0xFFFF),
            (Pattern, "news.*", 0),
            (Pattern, "?", 0),
        ] {
            assert_eq!(DatabaseSet::of_topic(&kind.named(name.into())), DatabaseSet(expected), "{name}");
        }
    }
}
