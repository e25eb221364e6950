//! Tells work from an endless loop: work reaches keys and elements that the script has not used before.
//!
//! This is an estimate. It only decides how much time a script earns.

use std::hash::{BuildHasher, Hash};

use bytes::Bytes;
use foldhash::quality::FixedState;
use raftmap_redis_data::command::Command;
use raftmap_redis_data::reply::Reply;

use super::deadline::Work;

/// The first commands are not examined unless their replies are large, so most scripts never need the filter.
const IGNORED_COMMANDS: usize = 100;
const IGNORED_BYTES_MAX: usize = 256 << 10;
const SHORT_REPLY_BYTES: usize = 64;
/// With a million bits set, 6 % of new elements are mistaken for known ones.
const FILTER_BYTES: usize = 2 << 20;
/// A script can be credited with this many elements for each key that it may use.
const ELEMENTS_PER_KEY: usize = 4;
const ELEMENTS_MIN: usize = 1_000_000;

pub(super) struct Progress {
    commands: usize,
    keys: usize,
    elements_left: usize,
    /// A Bloom filter with one hash function.
    seen: Vec<u8>,
}

/// How many elements a reply has. A positive number stands for one.
fn elements(reply: &Reply) -> usize {
    match reply {
        Reply::Array(all) | Reply::Set(all) => all.iter().map(elements).sum(),
        Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Keyed(pairs) => pairs.len(),
        _ => matches!(reply, Reply::Bulk(_) | Reply::Double(_) | Reply::Integer(1..)).into(),
    }
}

impl Progress {
    /// `keys` is the number of keys that the draft has already.
    pub(super) fn new(keys: usize, keys_max: usize) -> Self {
        let elements_left = keys_max.saturating_mul(ELEMENTS_PER_KEY).max(ELEMENTS_MIN);
        Self { commands: 0, keys, elements_left, seen: Vec::new() }
    }

    /// The work of a command, after which the drafts have this many keys. `None` if it has reached nothing new.
    pub(super) fn note(
        &mut self,
        command: &Command,
        words: &[Bytes],
        reply: &Reply,
        keys: usize,
    ) -> Option<Work> {
        let (mut items, bytes) = (keys.saturating_sub(self.keys), reply.bytes());
        (self.commands, self.keys) = (self.commands + 1, self.keys.max(keys));
        let is_examined = self.commands > IGNORED_COMMANDS || bytes > IGNORED_BYTES_MAX;
        if is_examined && self.has_new_elements(command, words, reply) {
            let credited = elements(reply).max(words.len() / 2).max(1).min(self.elements_left);
            self.elements_left -= credited;
            items = items.max(credited);
        }
        // A short reply takes no time to decode.
        (items > 0).then_some(Work { items, bytes: bytes.saturating_sub(SHORT_REPLY_BYTES) })
    }

    fn has_new_elements(&mut self, command: &Command, words: &[Bytes], reply: &Reply) -> bool {
        let (name, key) = (command.name, command.keys.of(words).next());
        if command.grows {
            self.is_new(("added to", key));
        }
        match (name, reply) {
            ("keys" | "scan", _) => self.is_new((name, words)),
            _ if key.is_none() => false,
            ("hset" | "hmset" | "hsetnx" | "hincrby" | "hincrbyfloat" | "lset" | "setbit", _) => {
                self.is_new((name, key, words.get(1)))
            }
            ("sadd" | "smove" | "zadd" | "zincrby" | "xadd" | "pfadd", _) => {
                self.is_new((name, key, words.last()))
            }
            ("lpush" | "rpush" | "lpushx" | "rpushx" | "linsert", Reply::Integer(length)) => {
                self.is_new((name, key, length))
            }
            ("lmove" | "rpoplpush", Reply::Bulk(item)) => self.is_new((name, key, item)),
            _ if elements(reply) == 0 => false,
            _ if !command.writes => self.is_new((name, words)),
            // Removals come to an end, unless the script also adds to the key.
            _ if ["pop", "rem", "del", "trim", "ack"].iter().any(|part| name.contains(part)) => {
                let (byte, mask) = self.bit(("added to", key));
                *byte & mask == 0
            }
            _ => false,
        }
    }

    fn bit(&mut self, subject: impl Hash) -> (&mut u8, u8) {
        if self.seen.is_empty() {
            self.seen = vec![0; FILTER_BYTES];
        }
        let hash = FixedState::default().hash_one(subject);
        (&mut self.seen[(hash >> 32) as usize % FILTER_BYTES], 1 << (hash % 8))
    }

    fn is_new(&mut self, subject: impl Hash) -> bool {
        let (byte, mask) = self.bit(subject);
        let was_set = *byte & mask != 0;
        *byte |= mask;
        !was_set
    }
}

#[cfg(test)]
mod tests {
    use raftmap_redis_data::command::find;

    use super::*;

    /// Whether a loop on one key still earns time after a while. `#` is the number of the round.
    fn keeps_earning(body: &str) -> bool {
        let mut progress = Progress::new(0, 1000);
        let mut earns = |line: &str| {
            let (request, reply) = line.split_once(" -> ").unwrap();
            let request: Vec<Bytes> = request.split(' ').map(|word| word.to_owned().into()).collect();
            let reply = reply.parse().map_or_else(|_| Reply::text(reply.to_owned()), Reply::Integer);
            progress.note(find(&request).unwrap(), &request[1..], &reply, 1).is_some()
        };
        let mut round =
            |nth: usize| body.replace('#', &nth.to_string()).split(", ").filter(|line| earns(line)).count();
        (0..200).filter(|nth| round(*nth) > 0).count() > 50
    }

    #[test]
    fn only_new_elements_are_work() {
        for work in [
            "LPOP k -> job",
            "ZREM k # -> 1",
            "HSET k # x -> 0",
            "RPUSH k x -> #",
            "HGET k # -> x",
            "RPOPLPUSH k l -> job#",
        ] {
            assert!(keeps_earning(work), "{work}");
        }
        for endless in [
            "INCR k -> #",
            "TIME -> #",
            "SET k # -> OK, GET k -> x#",
            "HSET k f # -> 0",
            "ZADD k # m -> 0",
            "ZREM k # -> 0",
            "EXPIRE k # -> 1",
            "LRANGE k 0 -1 -> job",
            "RPUSH k # -> 1, LPOP k -> x#",
            "RPOPLPUSH k k -> job",
        ] {
            assert!(!keeps_earning(endless), "{endless}");
        }
    }
}
