//! `CONFIG GET` and `CONFIG SET`. What clients can set is in the replicated records, so all servers share it, and it
//! outlasts their restarts.

use std::fmt;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftmap_node::ReadAndWrite;
use raftmap_node::api::{Call, Consistency, FailureOutcome, ReadOptions};
use raftmap_raft::LogIndex;
use raftmap_redis_data::command::{is, wrong_number};
use raftmap_redis_data::glob::matches;
use raftmap_redis_data::notification::{Flags, InvalidFlag};
use raftmap_redis_data::refusal::{Refusal, SYNTAX};
use raftmap_redis_data::reply::Reply;
use raftmap_state::redis::MAXMEMORY_KEY;
use raftmap_state::{Records, RecordsChange};
use tokio::time::timeout;

use super::Server;
use super::data_size::OUT_OF_MEMORY;
use crate::map::MapError;
use crate::pubsub::store_flags;

const MAXMEMORY: &str = "maxmemory";
const NOTIFY: &str = "notify-keyspace-events";

/// The settings that cannot be changed.
const FIXED: [(&str, &str); 10] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("databases", "16"),
    ("latency-monitor-threshold", "0"),
    ("latency-tracking", "no"),
    ("maxmemory-policy", "noeviction"),
    ("save", ""),
    ("slowlog-log-slower-than", "-1"),
    ("slowlog-max-len", "0"),
    ("timeout", "0"),
];

/// How often a server looks for settings of which no other server has told it.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The new values of one `CONFIG SET`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct NewSettings {
    maxmemory: Option<u64>,
    flags: Option<Flags>,
}

fn failed(name: &str, reason: &str) -> Refusal {
    Refusal(format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}").into())
}

/// Parses a memory size with an optional unit.
fn parse_bytes(text: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(text).ok()?.to_ascii_lowercase();
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let unit: u64 = match unit {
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

fn parse_flags(text: &[u8]) -> Result<Flags, Refusal> {
    Flags::parse(text).map_err(|invalid| match invalid {
        InvalidFlag::Unknown => failed(NOTIFY, "Invalid event class character. Use 'Ag$lshzxeKEtdn'."),
        InvalidFlag::KeyMiss => failed(NOTIFY, "key misses are not announced: leave out 'm'"),
    })
}

fn stored_maxmemory(records: &Records) -> u64 {
    records.get(MAXMEMORY_KEY).and_then(|value| value.first_chunk().copied()).map_or(0, u64::from_le_bytes)
}

impl NewSettings {
    /// Parses names and values. A fixed setting is accepted with the value that it has.
    pub(crate) fn parse(words: &[Bytes]) -> Result<Self, Refusal> {
        let (pairs, mut new) = match words.as_chunks() {
            ([], _) => return Err(wrong_number("config|set")),
            (pairs, []) => (pairs, Self::default()),
            _ => return Err(SYNTAX),
        };
        for [name, value] in pairs {
            let (name, is_repeated) = if is(name, MAXMEMORY) {
                let bytes =
                    parse_bytes(value).ok_or_else(|| failed(MAXMEMORY, "argument must be a memory value"));
                (MAXMEMORY, new.maxmemory.replace(bytes?).is_some())
            } else if is(name, NOTIFY) {
                (NOTIFY, new.flags.replace(parse_flags(value)?).is_some())
            } else if FIXED.iter().any(|(fixed, to)| is(name, fixed) && is(value, to)) {
                continue;
            } else {
                return Err(Refusal::new(
                    "ERR CONFIG can only change maxmemory and notify-keyspace-events: other settings are those of \
                     `raftmap serve`",
                ));
            };
            if is_repeated {
                return Err(failed(name, "duplicate parameter"));
            }
        }
        Ok(new)
    }

    /// What differs from the records.
    fn change_of(&self, records: &Records) -> RecordsChange {
        let mut change = RecordsChange::default();
        if let Some(bytes) = self.maxmemory.filter(|bytes| *bytes != stored_maxmemory(records)) {
            change.set(MAXMEMORY_KEY, bytes.to_le_bytes().to_vec());
        }
        self.flags.inspect(|flags| store_flags(records, *flags, &mut change));
        change
    }
}

impl fmt::Display for NewSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let maxmemory = self.maxmemory.map(|bytes| format!("{MAXMEMORY} {bytes}"));
        let flags = self.flags.map(|flags| format!("{NOTIFY} {flags}"));
        f.write_str(&Vec::from_iter(maxmemory.into_iter().chain(flags)).join(" "))
    }
}

impl Server {
    /// Rejects a command that needs memory if the limit is exceeded.
    pub(crate) fn check_memory(&self) -> Result<(), Refusal> {
        if self.data_size.is_full() { Err(OUT_OF_MEMORY) } else { Ok(()) }
    }

    /// Puts the settings into effect that this server has applied.
    fn load_settings(&self) {
        self.data_size.load_limit(|| stored_maxmemory(&self.node.records()));
        self.broker.follow_setting();
    }

    /// Runs as long as the server.
    pub(crate) async fn follow_settings(&self) {
        let mut ready = self.node.readiness();
        loop {
            self.load_settings();
            if let Ok(Err(_stopped)) = timeout(CHECK_INTERVAL, ready.changed()).await {
                return;
            }
        }
    }

    fn call(&self) -> Call {
        let deadline = Instant::now() + self.acceptor.request_timeout();
        Call { request_id: String::new(), deadline, trace: None }
    }

    /// Puts the settings of a revision into effect, or else the current ones. Returns the revision of this server.
    pub(crate) async fn catch_up_with_settings(
        &self,
        revision: Option<LogIndex>,
    ) -> Result<LogIndex, MapError> {
        let options = revision.map_or_else(ReadOptions::default, |revision| ReadOptions {
            consistency: Consistency::Stale,
            min_revision: revision,
        });
        let revision = self.node.open_state(options, self.call()).await?.revision();
        self.load_settings();
        Ok(revision)
    }

    /// `CONFIG GET`. A server that is not ready reports the last values that it knows.
    pub(crate) async fn get_settings(&self, patterns: &[Bytes]) -> Result<Reply, MapError> {
        let is_requested = |name: &str| {
            patterns.iter().any(|pattern| matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
        };
        if is_requested(MAXMEMORY) || is_requested(NOTIFY) {
            self.cluster.wait_for_start().await;
            if self.cluster.is_ready() {
                self.catch_up_with_settings(None).await?;
            }
        }
        let others = [
            ("cluster-enabled", if self.is_cluster_enabled { "yes" } else { "no" }.to_owned()),
            ("maxclients", self.acceptor.connections_max().to_string()),
            (MAXMEMORY, self.data_size.limit_bytes().to_string()),
            (NOTIFY, self.broker.setting().to_string()),
            ("port", self.address.port().to_string()),
            ("proto-max-bulk-len", self.limits.value_bytes_max.to_string()),
        ];
        let all = FIXED.into_iter().map(|(name, value)| (name, value.to_owned())).chain(others);
        let requested = all.filter(|(name, _)| is_requested(name));
        Ok(Reply::Map(requested.map(|(name, value)| (Reply::text(name), Reply::text(value))).collect()))
    }

    /// `CONFIG SET`. Returns a revision with the new values; `None` if only fixed settings were named.
    pub(crate) async fn set_settings(&self, new: &NewSettings) -> Result<Option<LogIndex>, MapError> {
        if *new == NewSettings::default() {
            return Ok(None);
        }
        self.cluster.check_ready().await.map_err(MapError::Refused)?;
        let mut revision = self.catch_up_with_settings(None).await?;
        let change = new.change_of(&self.node.records());
        if !change.is_empty() {
            self.node.change_records(change, None, self.call()).await.map_err(|failure| {
                match failure.outcome {
                    FailureOutcome::Unknown => MapError::Unknown(failure.reason),
                    _ => failure.into(),
                }
            })?;
            // The change is committed, so the client must not be told that nothing was applied.
            let unknown = |_| MapError::Unknown("the settings are stored, but this server lags".to_owned());
            revision = self.catch_up_with_settings(None).await.map_err(unknown)?;
        }
        Ok(Some(revision))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &'static str) -> Result<NewSettings, String> {
        NewSettings::parse(&line.split(' ').map(Bytes::from).collect::<Vec<_>>())
            .map_err(|it| it.0.into_owned())
    }

    #[test]
    fn settings_are_accepted_together_or_not_at_all() {
        let both = NewSettings { maxmemory: Some(2 << 20), flags: Flags::parse(b"g$xKE").ok() };
        assert_eq!(parse("MaxMemory 2MB appendonly YES notify-keyspace-events EKxg$"), Ok(both));
        for (line, reason) in [
            ("maxmemory", "wrong number"),
            ("maxmemory 1 save", "syntax"),
            ("maxmemory +1", "memory value"),
            ("maxmemory 1 maxmemory 2", "duplicate"),
            ("maxmemory 1 appendonly no", "can only change"),
            ("notify-keyspace-events Em", "leave out 'm'"),
            ("notify-keyspace-events e?", "Invalid event class"),
        ] {
            assert!(parse(line).unwrap_err().contains(reason), "{line}");
        }
    }
}
