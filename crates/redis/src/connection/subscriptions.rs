//! The subscriptions of a connection.

use bytes::Bytes;
use raftmap::users::Rights;

use super::Connection;
use crate::command::{Outcome, is};
use crate::glob::matches;
use crate::map::MapError;
use crate::pubsub::Topic;
use crate::refusal::{NO_PERMISSION, SYNTAX};
use crate::reply::{Reply, Version};

impl Connection<'_> {
    /// In protocol version 2, a client with subscriptions can only receive messages and change its subscriptions.
    pub(super) fn is_subscribed_mode(&self) -> bool {
        self.version == Version::Two && !self.topics.is_empty()
    }

    pub(super) async fn subscribe(
        &mut self,
        topics: Vec<Topic>,
        rights: &Rights,
    ) -> Result<Outcome, MapError> {
        if !topics.iter().all(|topic| topic.is_readable_by(rights)) {
            return Ok(Err(NO_PERMISSION));
        }
        // The client gets everything that is published after the revision `since`. Announcements of a new primary, for
        // clients of Sentinels, do not come from the map and need no revision.
        let needs_map = !self.shared.is_sentinel() && !topics.iter().all(Topic::is_primary_channel);
        let since = if needs_map { self.shared.databases.default_map().revision().await? } else { 0 };
        let mut replies = Vec::with_capacity(topics.len());
        for topic in topics {
            self.shared.broker.subscribe(topic.clone(), self.id, since, &self.messages);
            let kind = if matches!(topic, Topic::Channel(_)) { "subscribe" } else { "psubscribe" };
            let name = Reply::Bulk(topic.name().clone());
            let bytes = topic.bytes();
            self.topics_bytes += if self.topics.insert(topic) { bytes } else { 0 };
            replies.push(Reply::Push(vec![Reply::text(kind), name, Reply::count(self.topics.len())]));
        }
        self.count_channels();
        Ok(Ok(Reply::Multiple(replies)))
    }

    /// Removes these topics, or all topics of the same kind if none is named.
    pub(super) fn unsubscribe(&mut self, names: Vec<Bytes>, topic: fn(Bytes) -> Topic) -> Reply {
        let is_channel = matches!(topic(Bytes::new()), Topic::Channel(_));
        let kind = if is_channel { "unsubscribe" } else { "punsubscribe" };
        let topics: Vec<Topic> = if names.is_empty() {
            let is_of_kind = |topic: &&Topic| matches!(topic, Topic::Channel(_)) == is_channel;
            self.topics.iter().filter(is_of_kind).cloned().collect()
        } else {
            names.into_iter().map(topic).collect()
        };
        let reply = |name, count| Reply::Push(vec![Reply::text(kind), name, Reply::count(count)]);
        if topics.is_empty() {
            return reply(Reply::Null, self.topics.len());
        }
        let mut replies = Vec::with_capacity(topics.len());
        for topic in topics {
            self.shared.broker.unsubscribe(&topic, self.id);
            self.topics_bytes -= if self.topics.remove(&topic) { topic.bytes() } else { 0 };
            replies.push(reply(Reply::Bulk(topic.name().clone()), self.topics.len()));
        }
        self.count_channels();
        if self.topics.is_empty() {
            self.messages.clear();
        }
        Reply::Multiple(replies)
    }

    fn count_channels(&mut self) {
        self.channels = self.topics.iter().filter(|topic| matches!(topic, Topic::Channel(_))).count();
    }

    /// `PUBSUB CHANNELS`, `PUBSUB NUMSUB` and `PUBSUB NUMPAT`.
    pub(super) fn about_topics(&self, words: &[Bytes], rights: &Rights) -> Outcome {
        let (mut channels, patterns) = self.shared.broker.describe();
        channels.retain(|(name, _)| rights.read().contains(name));
        match words {
            [subcommand, patterns @ ..] if is(subcommand, "CHANNELS") && patterns.len() <= 1 => {
                let is_match = |name: &Bytes| patterns.first().is_none_or(|pattern| matches(pattern, name));
                let names = channels.into_iter().map(|(name, _)| name).filter(is_match);
                Ok(Reply::Array(names.map(Reply::Bulk).collect()))
            }
            [subcommand, names @ ..] if is(subcommand, "NUMSUB") => {
                let count =
                    |name: &Bytes| channels.iter().find(|(channel, _)| channel == name).map_or(0, |it| it.1);
                let pair = |name: &Bytes| [Reply::Bulk(name.clone()), Reply::count(count(name))];
                Ok(Reply::Array(names.iter().flat_map(pair).collect()))
            }
            [subcommand] if is(subcommand, "NUMPAT") => Ok(Reply::count(patterns)),
            _ => Err(SYNTAX),
        }
    }

    pub(super) fn unsubscribe_from_all(&mut self) {
        std::mem::take(&mut self.topics)
            .iter()
            .for_each(|topic| self.shared.broker.unsubscribe(topic, self.id));
        (self.topics_bytes, self.channels) = (0, 0);
        self.messages.clear();
    }
}
