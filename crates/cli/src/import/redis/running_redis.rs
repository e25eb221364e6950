//! Copies the keys of a running Redis server to JSON lines.

use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use indicatif::ProgressBar;
use raftmap_client::look_up_within;
use raftmap_redis::dump::Value as RedisValue;
use redis::{Connection, ConnectionAddr, ConnectionInfo, IntoConnectionInfo, RedisError, RedisResult, Value};

use super::redis_copy::RedisCopy;
use super::redis_values;
use crate::io::text::has_line_end;

/// The environment variable that `redis-cli` uses.
const PASSWORD: &str = "REDISCLI_AUTH";
/// The timeout of each request. The server may still be loading its data, or running a script.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How many keys to read at once. Redis serves no other client meanwhile.
const BATCH_KEYS: usize = 64;

/// The maximum number of databases to try, in case the server accepts `SELECT` with any number.
const DATABASES_MAX: u64 = 1024;
/// The number of slots of a Redis Cluster.
const SLOTS: u32 = 16_384;
/// How many fields to ask for their expiry times at once.
const BATCH_FIELDS: usize = 1000;

/// Why not all keys could be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("{0}")]
    Redis(#[from] RedisError),
    #[error("{0}\nThe password ends in a line break: remove it, unless it is a part of it.")]
    PasswordWithLineEnd(RedisError),
    #[error("the Redis Cluster has no primary for some slots, or has moved one: wait until it is stable")]
    Unstable,
    #[error("{0}, a primary of its Redis Cluster: {1}")]
    OfPrimary(String, Box<Self>),
    #[error("cannot write a temporary file: {0}")]
    Write(#[from] io::Error),
}

/// Parses the address of a server: `HOST:PORT` or a URL.
pub(crate) fn address_of(text: &str) -> RedisResult<ConnectionInfo> {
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
pub(crate) fn names_database(text: &str) -> bool {
    let url = url_of(text);
    let (address, query) = url.split_once('?').unwrap_or((&url, ""));
    let path = address
        .strip_prefix("redis://")
        .or(address.strip_prefix("rediss://"))
        .and_then(|rest| rest.rsplit_once('/'));
    path.is_some_and(|(_, database)| database.parse::<u32>().is_ok())
        || query.split('&').any(|pair| pair.starts_with("db="))
}

pub(crate) fn connect(address: ConnectionInfo) -> Result<Connection, ReadError> {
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

/// Copies the keys of a server; in a Redis Cluster, those of all primaries. With `is_alone`, it only looks at the database
/// of the address.
pub(crate) fn copy(
    mut redis: Connection,
    address: &ConnectionInfo,
    is_alone: bool,
    copy: &mut RedisCopy,
    bar: &ProgressBar,
) -> Result<(), ReadError> {
    let Some(primaries) = primaries(&mut redis, address)? else {
        return RunningRedis::new(redis, copy, bar).copy_databases(if is_alone { 1 } else { DATABASES_MAX });
    };
    for primary in &primaries {
        let info = address.clone().set_addr(primary.clone());
        let copied =
            connect(info).and_then(|redis| RunningRedis::new(redis, copy, bar).copy_databases(DATABASES_MAX));
        copied.map_err(|error| ReadError::OfPrimary(primary.to_string(), Box::new(error)))?;
    }
    (self::primaries(&mut redis, address)? == Some(primaries)).then_some(()).ok_or(ReadError::Unstable)
}

/// The primaries of the server's Redis Cluster, if it is in one.
fn primaries(
    redis: &mut Connection,
    address: &ConnectionInfo,
) -> Result<Option<Vec<ConnectionAddr>>, ReadError> {
    // Unlike `INFO`, this needs no permission. Servers before version 6 lack it.
    let is_cluster = match redis::cmd("HELLO").query::<Vec<Value>>(redis) {
        Ok(hello) => hello.contains(&Value::BulkString(b"cluster".to_vec())),
        Err(_) => {
            redis::cmd("INFO").query::<String>(redis).is_ok_and(|info| info.contains("cluster_enabled:1"))
        }
    };
    if !is_cluster {
        return Ok(None);
    }
    let slots: Vec<Vec<Value>> = redis::cmd("CLUSTER").arg("SLOTS").query(redis)?;
    let (mut primaries, mut covered) = (Vec::new(), 0);
    for range in slots {
        let [first, last, Value::Array(primary), ..] = &range[..] else { return Err(ReadError::Unstable) };
        let [host, port, ..] = &primary[..] else { return Err(ReadError::Unstable) };
        covered += parse::<u32>(last)? + 1 - parse::<u32>(first)?;
        let mut found = address.addr().clone();
        if let ConnectionAddr::Tcp(own_host, own_port)
        | ConnectionAddr::TcpTls { host: own_host, port: own_port, .. } = &mut found
        {
            // A server that knows no address for itself names none.
            *own_host = parse::<Option<String>>(host)?
                .filter(|host| !host.is_empty())
                .unwrap_or_else(|| own_host.clone());
            *own_port = parse(port)?;
        } else {
            found = ConnectionAddr::Tcp(parse(host)?, parse(port)?);
        }
        primaries.push(found);
    }
    primaries.sort_by_cached_key(ToString::to_string);
    primaries.dedup();
    (covered == SLOTS).then_some(Some(primaries)).ok_or(ReadError::Unstable)
}

fn parse<T: redis::FromRedisValue>(value: &Value) -> RedisResult<T> {
    Ok(redis::from_redis_value_ref(value)?)
}

/// Parts of the errors of `SELECT`.
const NO_MORE_DATABASES: [&str; 3] = ["out of range", "invalid DB index", "cluster mode"];

/// A connection to a running Redis server.
struct RunningRedis<'a> {
    redis: Connection,
    copy: &'a mut RedisCopy,
    bar: &'a ProgressBar,
    database: u64,
    /// False once it is known that the server has no expiry times of fields.
    may_expire_fields: bool,
}

impl<'a> RunningRedis<'a> {
    fn new(mut redis: Connection, copy: &'a mut RedisCopy, bar: &'a ProgressBar) -> Self {
        // Only Redis counts them.
        let info = redis::cmd("INFO").arg("keyspace").query::<String>(&mut redis).unwrap_or_default();
        let mut counts = info.split("subexpiry=").skip(1).peekable();
        let may_expire_fields = counts.peek().is_none() || counts.any(|count| !count.starts_with('0'));
        Self { redis, copy, bar, database: 0, may_expire_fields }
    }

    /// Copies the selected database as number 0, and those after it up to `end`.
    fn copy_databases(mut self, end: u64) -> Result<(), ReadError> {
        // Servers before version 7 have no functions. All primaries of a cluster have the same.
        let libraries = redis::cmd("FUNCTION").arg("LIST").query::<Vec<Value>>(&mut self.redis);
        let counted = &mut self.copy.left_out.libraries;
        *counted = libraries.map_or(0, |all| all.len() as u64).max(*counted);
        self.copy_database()?;
        for database in 1..end {
            match redis::cmd("SELECT").arg(database).exec(&mut self.redis) {
                Err(error) if NO_MORE_DATABASES.iter().any(|text| error.to_string().contains(text)) => break,
                Err(error) if matches!(error.code(), Some("NOPERM" | "ERR")) => {
                    note!("raftmap: this user of Redis may not use SELECT, so only database 0 is imported");
                    self.copy.left_out.has_unread_databases = true;
                    break;
                }
                selected => selected?,
            }
            self.database = database;
            self.copy_database()?;
        }
        Ok(())
    }

    fn copy_database(&mut self) -> Result<(), ReadError> {
        self.bar.inc_length(redis::cmd("DBSIZE").query(&mut self.redis)?);
        let mut cursor = 0;
        loop {
            let mut keys: Vec<Vec<u8>>;
            (cursor, keys) =
                redis::cmd("SCAN").arg::<u64>(cursor).arg("COUNT").arg(BATCH_KEYS).query(&mut self.redis)?;
            self.bar.inc(keys.len() as u64);
            keys.retain(|key| self.copy.accepts(self.database, key));
            // Keys whose type changed since it was queried are read again.
            while !keys.is_empty() {
                let batch = keys.split_off(keys.len().saturating_sub(BATCH_KEYS));
                keys.extend(self.copy_keys(batch)?);
            }
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    /// Copies these keys. Returns those whose type has changed.
    fn copy_keys(&mut self, keys: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, ReadError> {
        let (mut types, mut reads, mut read) = (redis::pipe(), redis::pipe(), Vec::new());
        keys.iter().for_each(|key| _ = types.cmd("TYPE").arg(key));
        for (key, kind) in keys.into_iter().zip(types.query::<Vec<String>>(&mut self.redis)?) {
            match redis_values::command(&key, &kind, self.copy.value_bytes_max()) {
                // In a transaction, so that the value and its expiry time belong together. In a Redis Cluster, that can
                // only have one key.
                Some(command) => {
                    reads.cmd("MULTI").add_command(command).cmd("PTTL").arg(&key).cmd("EXEC");
                    read.push((key, kind));
                }
                // It has expired since it was listed.
                None if kind == "none" => {}
                None => self.copy.left_out.add(&format!("of type {kind}"), &key),
            }
        }
        if read.is_empty() {
            return Ok(Vec::new());
        }
        let (replies, mut changed) =
            (reads.ignore_errors().query::<Vec<RedisResult<Value>>>(&mut self.redis)?, Vec::new());
        let (now_ms, mut replies) = (now_ms(), replies.into_iter());
        for (key, kind) in read {
            let transaction =
                replies.by_ref().take(4).collect::<RedisResult<Vec<_>>>()?.pop().unwrap_or(Value::Nil);
            let (value, left_ms): (RedisResult<Value>, i64) =
                redis::from_redis_value(transaction).map_err(RedisError::from)?;
            let mut value = match value {
                // The key does not exist any more.
                _ if left_ms == -2 => continue,
                Err(error) if error.code() == Some("WRONGTYPE") => {
                    changed.push(key);
                    continue;
                }
                value => redis_values::parse(value?, &kind).map_err(RedisError::from)?,
            };
            if self.add_expiry_times(&key, &mut value)? {
                let expires_at_ms = u64::try_from(left_ms).ok().map(|left_ms| now_ms.saturating_add(left_ms));
                self.copy.add((self.database, 0), &key, value, expires_at_ms)?;
            }
        }
        Ok(changed)
    }

    /// Reads when the fields of a hash expire. Returns whether anything is left of the value.
    fn add_expiry_times(&mut self, key: &[u8], value: &mut RedisValue) -> Result<bool, ReadError> {
        let RedisValue::Hash(fields) = value else { return Ok(true) };
        let mut left_ms = Vec::new();
        for batch in fields.chunks(BATCH_FIELDS).take_while(|_| self.may_expire_fields) {
            let names: Vec<&[u8]> = batch.iter().map(|(name, ..)| &name[..]).collect();
            match redis::cmd("HPTTL")
                .arg(key)
                .arg("FIELDS")
                .arg(names.len())
                .arg(names)
                .query::<Vec<i64>>(&mut self.redis)
            {
                Err(error) if error.to_string().contains("unknown command") => break,
                found => left_ms.extend(found?),
            }
        }
        self.may_expire_fields &= fields.is_empty() || !left_ms.is_empty();
        let (now_ms, mut left_ms) = (now_ms(), left_ms.into_iter());
        fields.retain_mut(|(.., time_ms)| {
            let left_ms = left_ms.next().unwrap_or(-1);
            *time_ms = u64::try_from(left_ms).ok().map(|left_ms| now_ms.saturating_add(left_ms));
            // It has expired or was deleted meanwhile.
            left_ms != -2
        });
        Ok(!fields.is_empty())
    }
}

fn now_ms() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis())
        .unwrap_or(u64::MAX)
}
