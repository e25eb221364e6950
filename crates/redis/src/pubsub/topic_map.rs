//! A map of topics that finds those of a channel without visiting the others.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use raftmap_redis_data::glob::{matches, prefix};
use raftmap_redis_data::notification::DatabaseSet;
use raftmap_redis_data::source::DATABASES;
use raftmap_redis_data::topic::{Topic, TopicKind};

#[derive(Default)]
pub(super) struct TopicMap<V> {
    by_kind: [HashMap<Topic, V>; 3],
    /// The patterns, by the length of their literal prefix and then by that prefix.
    patterns: BTreeMap<usize, HashMap<Bytes, HashSet<Topic>>>,
    /// For each database, the number of topics that can match its keyspace notifications.
    coverage: [usize; DATABASES],
}

impl<V: Default> TopicMap<V> {
    pub(super) fn of_kind(&self, kind: TopicKind) -> &HashMap<Topic, V> {
        &self.by_kind[kind as usize]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Topic, &V)> {
        self.by_kind.iter().flatten()
    }

    /// The databases whose keyspace notifications some topic can match.
    pub(super) fn databases(&self) -> DatabaseSet {
        DatabaseSet::of(|database| self.coverage[database] > 0)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_kind.iter().all(HashMap::is_empty)
    }

    pub(super) fn get(&self, topic: &Topic) -> Option<&V> {
        self.of_kind(topic.kind).get(topic)
    }

    /// The value of a topic, which is added if it is missing.
    pub(super) fn entry(&mut self, topic: &Topic) -> &mut V {
        self.by_kind[topic.kind as usize].entry(topic.clone()).or_insert_with(|| {
            DatabaseSet::of_topic(topic).iter().for_each(|database| self.coverage[database] += 1);
            if topic.kind == TopicKind::Pattern {
                let prefix = Bytes::copy_from_slice(prefix(&topic.name));
                self.patterns
                    .entry(prefix.len())
                    .or_default()
                    .entry(prefix)
                    .or_default()
                    .insert(topic.clone());
            }
            V::default()
        })
    }

    pub(super) fn remove(&mut self, topic: &Topic) {
        if self.by_kind[topic.kind as usize].remove(topic).is_some() {
            DatabaseSet::of_topic(topic).iter().for_each(|database| self.coverage[database] -= 1);
        }
        let prefix = prefix(&topic.name);
        let Some(by_prefix) = self.patterns.get_mut(&prefix.len()) else { return };
        if by_prefix.get_mut(prefix).is_some_and(|patterns| patterns.remove(topic) && patterns.is_empty()) {
            by_prefix.remove(prefix);
        }
        if by_prefix.is_empty() {
            self.patterns.remove(&prefix.len());
        }
    }

    /// The topics that receive the messages of a channel: first the channel itself, then patterns.
    pub(super) fn matching<'a>(&'a self, channel: &'a Topic) -> impl Iterator<Item = (&'a Topic, &'a V)> {
        let name = &channel.name[..];
        let lengths =
            self.patterns.range(..=name.len()).take_while(move |_| channel.kind == TopicKind::Channel);
        let candidates = lengths.filter_map(move |(len, by_prefix)| by_prefix.get(&name[..*len])).flatten();
        let patterns = candidates.filter(move |pattern| matches(&pattern.name, name));
        std::iter::once(channel)
            .chain(patterns)
            .filter_map(move |topic| self.of_kind(topic.kind).get_key_value(topic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_finds_what_a_search_of_all_topics_finds() {
        let (mut rng, mut map, mut all) =
            (fastrand::Rng::with_seed(1), TopicMap::<u8>::default(), HashSet::new());
        for _ in 0..2000 {
            let name: Bytes = (0..rng.usize(..4)).map(|_| b"ab*?\\"[rng.usize(..5)]).collect();
            let topic = TopicKind::ALL[rng.usize(..3)].named(name);
            if all.remove(&topic) {
                map.remove(&topic);
            } else {
                map.entry(&topic);
                all.insert(topic.clone());
            }
            let is_match = |other: &&Topic| match (topic.kind, other.kind) {
                (TopicKind::Channel, TopicKind::Pattern) => matches(&other.name, &topic.name),
                _ => **other == topic,
            };
            assert_eq!(map.matching(&topic).count(), all.iter().filter(is_match).count(), "{topic:?}");
        }
        all.iter().for_each(|topic| map.remove(topic));
        assert!(map.is_empty() && map.patterns.is_empty());
    }
}
