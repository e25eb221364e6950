//! `CONFIG`, `COMMAND` and `PING`.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use raftmap_redis_data::command::{COMMANDS, Command, Outcome, is, wrong_number};
use raftmap_redis_data::glob::matches;
use raftmap_redis_data::refusal::{Refusal, SYNTAX};
use raftmap_redis_data::reply::{OK, Reply};

use super::Server;

/// The settings that `CONFIG GET` returns in addition to `maxmemory`. They cannot be changed.
const SETTINGS: [(&str, &str); 7] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("databases", "16"),
    ("maxmemory-policy", "noeviction"),
    ("notify-keyspace-events", "g$xKE"),
    ("save", ""),
    ("timeout", "0"),
];

fn is_current_setting(pair: &[Bytes]) -> bool {
    let [name, value] = pair else { return false };
    SETTINGS.iter().any(|(set, to)| is(name, set) && value.eq_ignore_ascii_case(to.as_bytes()))
}

/// Parses a memory size with an optional unit.
fn bytes(text: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(text).ok()?.to_ascii_lowercase();
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit: u64 = match &text[digits.len()..] {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(unit)
}

impl Server {
    /// Rejects a command that needs memory if the limit is exceeded.
    pub(crate) fn check_memory(&self) -> Result<(), Refusal> {
        let limit = self.maxmemory.load(Ordering::Relaxed);
        if limit == 0 || raftmap::observe::memory_bytes().is_none_or(|bytes| bytes <= limit) {
            return Ok(());
        }
        Err(Refusal("OOM command not allowed when used memory > 'maxmemory'.".into()))
    }

    pub(crate) fn config(&self, words: &[Bytes]) -> Outcome {
        match words {
            [set, name, value] if is(set, "SET") && is(name, "maxmemory") => {
                let reason = "ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a \
                              memory value";
                let limit = bytes(value).ok_or(Refusal(reason.into()))?;
                self.maxmemory.store(limit, Ordering::Relaxed);
                Ok(OK)
            }
            _ => config(words, self.maxmemory.load(Ordering::Relaxed)),
        }
    }
}

fn config(words: &[Bytes], maxmemory: u64) -> Outcome {
    match words {
        [get, patterns @ ..] if is(get, "GET") && !patterns.is_empty() => {
            let is_requested = |name: &str| {
                let matches = |pattern: &Bytes| matches(&pattern.to_ascii_lowercase(), name.as_bytes());
                patterns.iter().any(matches)
            };
            let settings = SETTINGS.into_iter().map(|(name, value)| (name, value.to_owned()));
            let all = settings.chain([("maxmemory", maxmemory.to_string())]);
            let requested = all.filter(|(name, _)| is_requested(name));
            Ok(Reply::Map(requested.map(|(name, value)| (Reply::text(name), Reply::text(value))).collect()))
        }
        // Libraries set this at their start, and fail if it is refused. The notifications that exist are always on.
        [set, name, _] if is(set, "SET") && is(name, "notify-keyspace-events") => Ok(OK),
        [set, pairs @ ..]
            if is(set, "SET") && !pairs.is_empty() && pairs.chunks(2).all(is_current_setting) =>
        {
            Ok(OK)
        }
        _ => Err(Refusal("ERR settings are those of `raftmap serve`: CONFIG cannot change them".into())),
    }
}

pub(crate) fn command(words: &[Bytes]) -> Outcome {
    let all = || COMMANDS.iter();
    let named = |words: &[Bytes]| -> Vec<Option<&'static Command>> {
        words.iter().map(|word| all().find(|command| is(word, command.name))).collect()
    };
    Ok(match words {
        [] => Reply::Array(all().map(describe).collect()),
        [count] if is(count, "COUNT") => Reply::count(COMMANDS.len()),
        [list] if is(list, "LIST") => Reply::Array(all().map(|command| Reply::text(command.name)).collect()),
        [info] if is(info, "INFO") => Reply::Array(all().map(describe).collect()),
        [info, names @ ..] if is(info, "INFO") => {
            let describe = |command: Option<&Command>| command.map_or(Reply::NullArray, describe);
            Reply::Array(named(names).into_iter().map(describe).collect())
        }
        // Without this documentation, redis-cli uses its built-in copy.
        [docs, ..] if is(docs, "DOCS") => Reply::Map(Vec::new()),
        _ => return Err(SYNTAX),
    })
}

fn describe(command: &Command) -> Reply {
    let flag = Reply::Status(if command.writes { "write" } else { "readonly" }.into());
    let mut words = vec![Reply::text(command.name), Reply::Integer(command.arity), Reply::Array(vec![flag])];
    words.extend(command.keys.positions().map(Reply::Integer));
    Reply::Array(words)
}

pub(crate) fn ping(words: &[Bytes]) -> Outcome {
    match words {
        [] => Ok(Reply::Status("PONG".into())),
        [message] => Ok(Reply::Bulk(message.clone())),
        _ => Err(wrong_number("ping")),
    }
}
