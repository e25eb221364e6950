//! Copies the keys of a running Redis server to JSON lines.

use std::io::{self, Write};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use indicatif::ProgressBar;
use raftmap_client::look_up_within;
use raftmap_redis::DATABASES;
use raftmap_state::validate::RequestLimits;
use redis::{Connection, ConnectionAddr, ConnectionInfo, IntoConnectionInfo, RedisError, RedisResult, Value};

use super::features::Features;
use super::left_out::LeftOut;
use super::redis_value::RedisValue;
use crate::text::has_line_end;

/// The environment variable that `redis-cli` uses.
const PASSWORD: &str = "REDISCLI_AUTH";
/// The timeout of each request. The server may still be loading its data, or running a script.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How many keys to read at once. Redis serves no other client meanwhile.
const BATCH_KEYS: usize = 64;

/// The maximum number of databases to try, in case the server accepts `SELECT` with any number.
const DATABASES_MAX: usize = 1024;

/// The reason for leaving out what only later versions can store.
const NEEDS_UPGRADE: &str = "(upgrade all servers of the cluster first)";

/// Why not all keys could be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("{0}")]
    Redis(#[from] RedisError),
    #[error("{0}\nThe password ends in a line break: remove it, unless it is a part of it.")]
    PasswordWithLineEnd(RedisError),
    #[error("cannot write a temporary file: {0}")]
    Write(#[from] io::Error),
}

/// Parses the address of a server: `HOST:PORT` or a URL.
pub(super) fn address_of(text: &str) -> RedisResult<ConnectionInfo> {
    let info = url_of(text).into_connection_info()?;
    let settings = info.redis_settings().clone();
    Ok(match std::env::var(PASSWORD) {
        Ok(password) if settings.password().is_none() => {
            info.set_redis_settings(settings.set_password(password))
        }
        _ => info,
    })
}

fn url_of(address: &str) -> String {
    if address.contains("://") { address.to_owned() } else { format!("redis://{address}") }
}

/// Whether an address names a database.
pub(super) fn names_database(text: &str) -> bool {
    let url = url_of(text);
    let (address, query) = url.split_once('?').unwrap_or((&url, ""));
    let path = address
        .strip_prefix("redis://")
        .or(address.strip_prefix("rediss://"))
        .and_then(|rest| rest.rsplit_once('/'));
    path.is_some_and(|(_, database)| database.parse::<u32>().is_ok())
        || query.split('&').any(|pair| pair.starts_with("db="))
}

pub(super) fn connect(address: ConnectionInfo) -> Result<Connection, ReadError> {
    // The Redis library has no timeout for DNS lookups.
    if let ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } = address.addr() {
        look_up_within(host, *port, REQUEST_TIMEOUT)
            .map_err(|reason| RedisError::from(io::Error::other(reason)))?;
    }
    let is_suspect = address.redis_settings().password().is_some_and(has_line_end);
    let redis = match redis::Client::open(address)?.get_connection_with_timeout(REQUEST_TIMEOUT) {
        Err(error) if is_suspect && error.kind() == redis::ErrorKind::AuthenticationFailed => {
            return Err(ReadError::PasswordWithLineEnd(error));
        }
        connected => connected?,
    };
    redis.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    Ok(redis)
}

/// A connection to a running Redis server.
pub(super) struct RunningRedis {
    redis: Connection,
    /// What the cluster can store.
    features: Features,
    pub(super) left_out: LeftOut,
}

impl RunningRedis {
    pub(super) fn new(redis: Connection, features: Features) -> Self {
        Self { redis, features, left_out: LeftOut::default() }
    }

    /// Whether the server says that fields of its hashes have expiry times.
    pub(super) fn has_expiring_fields(&mut self) -> bool {
        let info = redis::cmd("INFO").arg("keyspace").query::<String>(&mut self.redis);
        info.is_ok_and(|info| counts_expiring_fields(&info))
    }

    /// Selects the next database after `last` that has keys, and returns its number.
    pub(super) fn select_next(&mut self, last: usize) -> Result<Option<usize>, ReadError> {
        for database in last + 1..DATABASES_MAX {
            match redis::cmd("SELECT").arg(database).exec(&mut self.redis) {
                Err(error) if error.code() == Some("NOPERM") => {
                    note!("raftmap: this user of Redis may not use SELECT, so only database 0 is imported");
                    break;
                }
                // The server has no more databases.
                Err(error) if error.code().is_some() => break,
                selected => selected?,
            }
            if redis::cmd("DBSIZE").query::<u64>(&mut self.redis)? == 0 {
                continue;
            }
            let why = match database {
                DATABASES.. => format!("of database {database}"),
                _ if self.features.has_maps => return Ok(Some(database)),
                _ => format!("of database {database} {NEEDS_UPGRADE}"),
            };
            self.scan(|this, keys| {
                keys.iter().for_each(|key| this.left_out.add(&why, key));
                Ok(())
            })?;
        }
        Ok(None)
    }

    /// Copies all keys of the selected database that the map can store.
    pub(super) fn copy(&mut self, output: &mut impl Write, bar: &ProgressBar) -> Result<(), ReadError> {
        bar.set_length(redis::cmd("DBSIZE").query(&mut self.redis)?);
        self.scan(|this, keys| {
            // Keys whose type changed since it was queried are read again.
            let mut remaining = keys.to_vec();
            while !remaining.is_empty() {
                let known = this.with_types(remaining)?;
                remaining = this.copy_keys(known, output)?;
            }
            bar.inc(keys.len() as u64);
            Ok(())
        })?;
        bar.finish_and_clear();
        Ok(())
    }

    fn scan(
        &mut self,
        mut each: impl FnMut(&mut Self, &[Vec<u8>]) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let mut cursor = 0;
        loop {
            let keys: Vec<Vec<u8>>;
            (cursor, keys) =
                redis::cmd("SCAN").arg::<u64>(cursor).arg("COUNT").arg(BATCH_KEYS).query(&mut self.redis)?;
            keys.chunks(BATCH_KEYS).try_for_each(|keys| each(self, keys))?;
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    /// The keys that can be stored, with their types.
    fn with_types(&mut self, keys: Vec<Vec<u8>>) -> Result<Vec<(Vec<u8>, String)>, ReadError> {
        let mut commands = redis::pipe();
        for key in &keys {
            commands.cmd("TYPE").arg(key);
        }
        let kinds: Vec<String> = commands.query(&mut self.redis)?;
        // A key of type `none` has expired since it was listed.
        Ok(keys
            .into_iter()
            .zip(kinds)
            .filter(|(key, kind)| kind != "none" && self.accepts(key, kind))
            .collect())
    }

    /// Whether the cluster can store a key with this name and type. If not, records the key as left out.
    fn accepts(&mut self, key: &[u8], kind: &str) -> bool {
        if matches!(kind, "set" | "zset") && !self.features.has_collections {
            self.left_out.add(&format!("of type {kind} {NEEDS_UPGRADE}"), key);
            return false;
        }
        self.left_out.accepts(key, kind)
    }

    /// Copies these keys. Returns those whose type has changed.
    fn copy_keys(
        &mut self,
        keys: Vec<(Vec<u8>, String)>,
        output: &mut impl Write,
    ) -> Result<Vec<Vec<u8>>, ReadError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let mut commands = redis::pipe();
        for (key, kind) in &keys {
            match &kind[..] {
                "hash" => commands.cmd("HGETALL").arg(key),
                "set" => commands.cmd("SMEMBERS").arg(key),
                "zset" => commands.cmd("ZRANGE").arg(key).arg(0).arg(-1).arg("WITHSCORES"),
                // One byte more than the map can store, to detect larger values.
                _ => commands.cmd("GETRANGE").arg(key).arg(0).arg(RequestLimits::default().value_bytes_max),
            };
            commands.cmd("PTTL").arg(key);
        }
        // In one transaction, so that the value and its expiry time belong together.
        let replies: Vec<RedisResult<Value>> = commands.atomic().ignore_errors().query(&mut self.redis)?;
        let mut replies = replies.into_iter();
        let mut changed = Vec::new();
        for (key, kind) in keys {
            let (Some(value), Some(left_ms)) = (replies.next(), replies.next()) else { break };
            let value = match value {
                Err(error) if error.code() == Some("WRONGTYPE") => {
                    changed.push(key);
                    continue;
                }
                value => value_of(value?, &kind).map_err(RedisError::from)?,
            };
            let left_ms: i64 = redis::from_redis_value(left_ms?).map_err(RedisError::from)?;
            // The key does not exist any more.
            if left_ms == -2 {
                continue;
            }
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
            let expires_at_ms = u64::try_from(left_ms).ok().map(|left_ms| now_ms.saturating_add(left_ms));
            let lines = value.lines(&key, expires_at_ms, &mut self.left_out);
            // Further lines have elements.
            if lines.len() > 1 && !self.features.has_collections {
                self.left_out.add(&format!("with a hash above 1 MiB {NEEDS_UPGRADE}"), &key);
                continue;
            }
            for line in lines {
                writeln!(output, "{line}")?;
            }
        }
        Ok(changed)
    }
}

fn counts_expiring_fields(keyspace: &str) -> bool {
    keyspace.split("subexpiry=").skip(1).any(|count| !count.starts_with('0'))
}

fn value_of(value: Value, kind: &str) -> Result<RedisValue, redis::ParsingError> {
    match kind {
        "hash" => redis::from_redis_value(value).map(RedisValue::Hash),
        "set" => redis::from_redis_value(value).map(RedisValue::Set),
        "zset" => redis::from_redis_value(value).map(RedisValue::SortedSet),
        _ => redis::from_redis_value(value).map(RedisValue::String),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keyspace_tells_of_fields_that_expire() {
        let without = "# Keyspace\r\ndb0:keys=1,expires=0,avg_ttl=0,subexpiry=0\r\n";
        assert!(!counts_expiring_fields(without));
        assert!(counts_expiring_fields(&format!("{without}db1:keys=1,expires=0,avg_ttl=0,subexpiry=10\r\n")));
    }

    #[test]
    fn a_url_can_name_a_database() {
        for address in [
            "redis://host/0",
            "host:6379/3",
            "rediss://ann:secret@host:6380/3",
            "unix:///run/redis?user=a&db=2",
        ] {
            assert!(names_database(address), "{address}");
        }
        for address in ["host:6379", "redis://host:6379", "redis://host:6379/", "unix:///run/7"] {
            assert!(!names_database(address), "{address}");
        }
    }
}
