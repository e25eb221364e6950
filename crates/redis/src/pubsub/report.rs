//! `PUBSUB`.
//!
//! In cluster mode, replicas return a count of 0. Socket.IO adds up the counts of all nodes with ioredis, and those of
//! the primaries with node-redis, so both sums are correct. ioredis can keep outdated roles, so for this library,
//! `READONLY` alone marks a replica.

use bytes::Bytes;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{Outcome, wrong_number};
use raftmap_redis_data::glob::matches;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::source::map_name;
use raftmap_redis_data::topic::{Topic, TopicKind};

use super::counts::Counts;

const HELP: [&str; 6] = [
    "PUBSUB describes the subscriptions at all servers:",
    "CHANNELS [pattern]: the channels with subscribers",
    "NUMSUB [channel ...]: the number of subscribers of each channel",
    "NUMPAT: the number of different patterns",
    "SHARDCHANNELS [pattern]: the shard channels with subscribers",
    "SHARDNUMSUB [channel ...]: the number of subscribers of each shard channel",
];

/// Which numbers a client gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Numbers {
    OfCluster,
    /// For a client that adds them to those of the primary.
    Zero,
}

pub(crate) fn may_subscribe(rights: &Rights, topic: &Topic) -> bool {
    topic.is_permitted(|database, key| rights.in_map(&map_name(database)).read().contains(key))
}

/// Runs `PUBSUB`. Topics to which the user may not subscribe appear to have no subscribers.
pub(crate) fn report(counts: &Counts, words: &[Bytes], rights: &Rights, numbers: Numbers) -> Outcome {
    let number = |count| Reply::count(if numbers == Numbers::Zero { 0 } else { count });
    let given = String::from_utf8_lossy(&words[0][..words[0].len().min(128)]);
    let subcommand = given.to_ascii_lowercase();
    let kind = if subcommand.starts_with("shard") { TopicKind::Shard } else { TopicKind::Channel };
    let is_visible = |kind: TopicKind, name: &Bytes| may_subscribe(rights, &kind.named(name.clone()));
    match (subcommand.as_str(), &words[1..]) {
        ("channels" | "shardchannels", patterns @ ([] | [_])) => {
            let mut names = counts.names(kind);
            names.retain(|name| is_visible(kind, name) && patterns.iter().all(|it| matches(it, name)));
            names.sort_unstable();
            Ok(Reply::Array(names.into_iter().map(Reply::Bulk).collect()))
        }
        ("numsub" | "shardnumsub", names) => {
            let pair = |name: &Bytes| {
                let count =
                    if is_visible(kind, name) { counts.subscribers(&kind.named(name.clone())) } else { 0 };
                [Reply::Bulk(name.clone()), number(count)]
            };
            Ok(Reply::Array(names.iter().flat_map(pair).collect()))
        }
        ("numpat", []) => {
            let patterns = counts.names(TopicKind::Pattern);
            Ok(number(patterns.iter().filter(|name| is_visible(TopicKind::Pattern, name)).count()))
        }
        ("help", []) => Ok(Reply::Array(HELP.map(|line| Reply::Status(line.into())).to_vec())),
        ("numpat" | "help", _) => Err(wrong_number(&format!("pubsub|{subcommand}"))),
        ("channels" | "shardchannels", _) => Err(Refusal(
            format!("ERR unknown subcommand or wrong number of arguments for '{given}'. Try PUBSUB HELP.")
                .into(),
        )),
        _ => Err(Refusal(format!("ERR unknown subcommand '{given}'. Try PUBSUB HELP.").into())),
    }
}
