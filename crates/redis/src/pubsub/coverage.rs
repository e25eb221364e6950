//! The databases whose keyspace notifications some topics can match.

use raftmap_redis_data::notification::DatabaseSet;
use raftmap_redis_data::source::DATABASES;
use raftmap_redis_data::topic::Topic;

/// The numbers of topics for each database.
#[derive(Default)]
pub(super) struct Coverage([usize; DATABASES]);

impl Coverage {
    fn change(&mut self, topic: &Topic, change: fn(usize) -> usize) {
        DatabaseSet::of_topic(topic).iter().for_each(|database| self.0[database] = change(self.0[database]));
    }

    pub(super) fn add(&mut self, topic: &Topic) {
        self.change(topic, |count| count + 1);
    }

    pub(super) fn remove(&mut self, topic: &Topic) {
        self.change(topic, |count| count - 1);
    }

    pub(super) fn databases(&self) -> DatabaseSet {
        DatabaseSet::of(|database| self.0[database] > 0)
    }
}
