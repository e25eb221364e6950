//! The databases whose keyspace notifications some topics can match.

use raftmap_redis_data::notification::DatabaseSet;
use raftmap_redis_data::source::DATABASES;
use raftmap_redis_data::topic::Topic;

use super::setting::Setting;

/// The numbers of topics for each database.
#[derive(Default)]
pub(super) struct Coverage {
    by_prefix: [usize; DATABASES],
    /// Patterns such as `*`.
    by_wildcard: [usize; DATABASES],
}

impl Coverage {
    fn change(&mut self, topic: &Topic, change: fn(usize) -> usize) {
        let counts = if topic.names_notifications() { &mut self.by_prefix } else { &mut self.by_wildcard };
        DatabaseSet::of_topic(topic).iter().for_each(|database| counts[database] = change(counts[database]));
    }

    pub(super) fn add(&mut self, topic: &Topic) {
        self.change(topic, |count| count + 1);
    }

    pub(super) fn remove(&mut self, topic: &Topic) {
        self.change(topic, |count| count - 1);
    }

    pub(super) fn databases(&self, setting: Setting) -> DatabaseSet {
        DatabaseSet::of(|database| {
            self.by_prefix[database] > 0 || (setting.reaches_wildcards() && self.by_wildcard[database] > 0)
        })
    }
}
