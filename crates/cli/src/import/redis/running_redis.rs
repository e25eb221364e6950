//! Copies the keys of a running Redis server to JSON lines.

use std::collections::BTreeMap;

use bytes::Bytes;
use indicatif::ProgressBar;
use raftmap_redis::dump::{EXPIRING_MEMBERS, PRODUCERS, Value as RedisValue};
use redis::{Connection, ConnectionAddr, ConnectionInfo, RedisError, RedisResult, Value};

use super::connection::{ReadError, connect, is_unknown_command};
use super::later_writes::Mark;
use super::redis_copy::RedisCopy;
use super::redis_values;
use super::settings::Settings;
use crate::client::cluster_time::ClusterTime;
use crate::client::connect::ConnectArgs;
use crate::exit::Failure;
use crate::import::left_out::LeftOut;

/// How many keys to read at once. Redis serves no other client meanwhile.
const BATCH_KEYS: usize = 64;

/// The maximum number of databases to try, in case the server accepts `SELECT` with any number.
const DATABASES_MAX: u64 = 1024;
/// The number of slots of a Redis Cluster.
const SLOTS: u32 = 16_384;
/// How many fields or members to ask for their expiry times at once.
const BATCH_FIELDS: usize = 1000;

/// In place of the time that a key or an element has left: it does not expire, or it has expired or was deleted.
const NO_EXPIRY: i64 = -1;
const GONE: i64 = -2;

/// What to copy.
#[derive(Clone, Copy)]
pub(crate) struct Scope {
    /// Whether to look only at the database of the address.
    pub(crate) is_one_database: bool,
    /// Whether the keys are for Redis clients, which also rely on settings, users and functions.
    pub(crate) is_for_redis_port: bool,
}

/// What remains to be done once the keys are written.
#[derive(Default)]
pub(crate) struct Remainder {
    settings: Settings,
    marks: Vec<Mark>,
}

impl Remainder {
    /// Carries the settings over, and looks for later writes.
    pub(crate) fn finish(self, connect: &ConnectArgs, left_out: &mut LeftOut) -> Result<(), Failure> {
        connect.block_on(async {
            self.settings.carry_over(&connect.client().await?, left_out).await;
            Ok(())
        })?;
        self.marks.iter().filter_map(Mark::missing).for_each(|sentence| left_out.describe(sentence));
        Ok(())
    }
}

/// Copies the keys of a server; in a Redis Cluster, those of all primaries.
pub(crate) fn copy(
    mut redis: Connection,
    address: &ConnectionInfo,
    scope: Scope,
    copy: &mut RedisCopy,
    bar: &ProgressBar,
) -> Result<Remainder, ReadError> {
    let mut remainder = Remainder::default();
    let mut copy_server = |mut redis: Connection, address: &ConnectionInfo| {
        if scope.is_for_redis_port {
            remainder.settings.read(&mut redis, &mut copy.left_out);
            look_for_extensions(&mut redis, &mut copy.left_out);
        }
        remainder.marks.push(Mark::of(&mut redis, address));
        RunningRedis::new(redis, copy, bar).copy_databases(if scope.is_one_database {
            1
        } else {
            DATABASES_MAX
        })
    };
    let Some(primaries) = primaries(&mut redis, address)? else {
        copy_server(redis, address)?;
        return Ok(remainder);
    };
    for primary in &primaries {
        let info = address.clone().set_addr(primary.clone());
        let copied = connect(info.clone()).and_then(|redis| copy_server(redis, &info));
        copied.map_err(|error| ReadError::OfPrimary(primary.to_string(), Box::new(error)))?;
    }
    (self::primaries(&mut redis, address)? == Some(primaries)).then_some(remainder).ok_or(ReadError::Unstable)
}

/// Records what a server stores outside of keys.
fn look_for_extensions(redis: &mut Connection, left_out: &mut LeftOut) {
    for (command, what) in
        [(&["FUNCTION", "LIST"][..], "libraries of functions"), (&["FT._LIST"], "search indexes")]
    {
        match redis::Cmd::new().arg(command).query::<Vec<Value>>(redis) {
            Ok(all) if all.is_empty() => {}
            Ok(all) => left_out.describe(format!("left out {what}: {}", all.len())),
            Err(error) if is_unknown_command(&error) => {}
            Err(error) => left_out.describe(format!("cannot tell whether Redis has {what} ({error})")),
        }
    }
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
    /// The counts of `INFO keyspace` for each database that has keys, if the server tells.
    keyspace: Option<BTreeMap<u64, String>>,
    /// The commands for expiry times that the server has turned out to lack.
    unknown_commands: Vec<&'static str>,
}

impl<'a> RunningRedis<'a> {
    fn new(mut redis: Connection, copy: &'a mut RedisCopy, bar: &'a ProgressBar) -> Self {
        let counts = |line: &str| {
            let (database, counts) = line.strip_prefix("db")?.split_once(':')?;
            Some((database.parse().ok()?, counts.to_owned()))
        };
        let info = redis::cmd("INFO").arg("keyspace").query::<String>(&mut redis).ok();
        let keyspace = info.map(|info| info.lines().filter_map(counts).collect());
        Self { redis, copy, bar, database: 0, keyspace, unknown_commands: Vec::new() }
    }

    /// Copies the selected database as number 0, and those after it up to `end`.
    fn copy_databases(mut self, end: u64) -> Result<(), ReadError> {
        self.copy_database()?;
        for database in 1..end {
            match redis::cmd("SELECT").arg(database).exec(&mut self.redis) {
                Err(error) if NO_MORE_DATABASES.iter().any(|text| error.to_string().contains(text)) => break,
                Err(error) if matches!(error.code(), Some("NOPERM" | "ERR")) => {
                    if self.keyspace.as_ref().is_some_and(|counts| !counts.contains_key(&database)) {
                        continue;
                    }
                    self.copy.left_out.describe(format!(
                        "left out the databases from {database} on: this user of Redis may not use SELECT for them"
                    ));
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
        let (now_ms, mut replies) = (ClusterTime::of_this_machine().now_ms(), replies.into_iter());
        for (key, kind) in read {
            let transaction =
                replies.by_ref().take(4).collect::<RedisResult<Vec<_>>>()?.pop().unwrap_or(Value::Nil);
            let (value, left_ms): (RedisResult<Value>, i64) =
                redis::from_redis_value(transaction).map_err(RedisError::from)?;
            let mut value = match value {
                // The key does not exist any more.
                _ if left_ms == GONE => continue,
                Err(error) if error.code() == Some("WRONGTYPE") => {
                    changed.push(key);
                    continue;
                }
                Ok(reply) if kind == "stream" => {
                    self.copy.left_out.count(PRODUCERS, redis_values::producers(&reply));
                    redis_values::parse(reply, &kind).map_err(RedisError::from)?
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

    /// Reads when the fields of a hash expire, and leaves out the members of a set that do. Returns whether anything is
    /// left of the value.
    fn add_expiry_times(&mut self, key: &[u8], value: &mut RedisValue) -> Result<bool, ReadError> {
        match value {
            RedisValue::Hash(fields) => {
                let mut left_ms =
                    self.times_left(["HPTTL", "FIELDS"], key, fields.iter().map(|(name, ..)| name))?;
                let now_ms = ClusterTime::of_this_machine().now_ms();
                fields.retain_mut(|(.., time_ms)| {
                    let left_ms = left_ms.next().unwrap_or(NO_EXPIRY);
                    *time_ms = u64::try_from(left_ms).ok().map(|left_ms| now_ms.saturating_add(left_ms));
                    left_ms != GONE
                });
                Ok(!fields.is_empty())
            }
            RedisValue::Set(members) => {
                let mut left_ms = self.times_left(["SPTTL", "MEMBERS"], key, members.iter())?;
                members.retain(|_| {
                    let left_ms = left_ms.next().unwrap_or(NO_EXPIRY);
                    self.copy.left_out.count(EXPIRING_MEMBERS, u64::from(left_ms >= 0));
                    left_ms == NO_EXPIRY
                });
                Ok(!members.is_empty())
            }
            _ => Ok(true),
        }
    }

    /// The milliseconds until each of these elements expires. Empty if the server has no elements that do.
    fn times_left<'n>(
        &mut self,
        [command, keyword]: [&'static str; 2],
        key: &[u8],
        names: impl Iterator<Item = &'n Bytes>,
    ) -> Result<std::vec::IntoIter<i64>, ReadError> {
        // Only Redis counts them.
        let has_none = |counts: &String| counts.split(',').any(|count| count == "subexpiry=0");
        let is_needless =
            self.keyspace.as_ref().is_some_and(|all| !all.is_empty() && all.values().all(has_none))
                || self.unknown_commands.contains(&command);
        let names: Vec<&[u8]> = names.take_while(|_| !is_needless).map(|name| &name[..]).collect();
        let mut left_ms = Vec::new();
        for batch in names.chunks(BATCH_FIELDS) {
            match redis::cmd(command)
                .arg((key, keyword, batch.len(), batch))
                .query::<Vec<i64>>(&mut self.redis)
            {
                Err(error) if is_unknown_command(&error) => {
                    self.unknown_commands.push(command);
                    break;
                }
                found => left_ms.extend(found?),
            }
        }
        Ok(left_ms.into_iter())
    }
}
