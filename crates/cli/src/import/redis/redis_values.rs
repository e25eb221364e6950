//! Reads the value of a key from a running Redis server.

use std::collections::HashMap;

use bytes::Bytes;
use raftmap_redis::dump::{
    ConsumerValue, GroupValue, Pending, StreamId, StreamValue, Value, parse_stream_id,
};
use redis::{Cmd, FromRedisValue, ParsingError, from_redis_value};

type Parsed<T> = Result<T, ParsingError>;

/// The command that returns a whole value; `None` for a type that the map cannot store.
pub(super) fn command(key: &[u8], kind: &str, value_bytes_max: usize) -> Option<Cmd> {
    let mut command = Cmd::new();
    match kind {
        "hash" => command.arg("HGETALL").arg(key),
        "set" => command.arg("SMEMBERS").arg(key),
        "zset" => command.arg("ZRANGE").arg(key).arg(&["0", "-1", "WITHSCORES"]),
        "list" => command.arg("LRANGE").arg(key).arg(&["0", "-1"]),
        "stream" => command.arg(&["XINFO", "STREAM"]).arg(key).arg(&["FULL", "COUNT", "0"]),
        // One byte more than the map can store, to detect larger values.
        "string" => command.arg("GETRANGE").arg(key).arg(0).arg(value_bytes_max),
        _ => return None,
    };
    Some(command)
}

/// The number of idempotent producers in the reply to [`command`] for a stream.
pub(super) fn producers(reply: &redis::Value) -> u64 {
    let is_count =
        |name: &redis::Value| matches!(name, redis::Value::BulkString(name) if name == b"pids-tracked");
    let count = reply.as_map_iter().and_then(|mut fields| fields.find(|(name, _)| is_count(name)));
    count.and_then(|(_, count)| redis::from_redis_value_ref(count).ok()).unwrap_or(0)
}

/// Parses the reply to [`command`]. Fields of a hash have no expiry times yet.
pub(super) fn parse(reply: redis::Value, kind: &str) -> Parsed<Value> {
    Ok(match kind {
        "hash" => {
            Value::Hash(pairs::<Vec<u8>>(reply)?.map(|(field, value)| (field, value.into(), None)).collect())
        }
        "set" => Value::Set(words(reply)?),
        "zset" => Value::SortedSet(pairs(reply)?.collect()),
        "list" => Value::List(words(reply)?),
        "stream" => Value::Stream(stream(&mut Fields::of(reply)?)?),
        _ => Value::String(from_redis_value::<Vec<u8>>(reply)?.into()),
    })
}

fn words(reply: redis::Value) -> Parsed<Vec<Bytes>> {
    Ok(from_redis_value::<Vec<Vec<u8>>>(reply)?.into_iter().map(Bytes::from).collect())
}

fn pairs<T: FromRedisValue>(reply: redis::Value) -> Parsed<impl Iterator<Item = (Bytes, T)>> {
    Ok(from_redis_value::<Vec<(Vec<u8>, T)>>(reply)?.into_iter().map(|(name, value)| (name.into(), value)))
}

fn id(text: &[u8]) -> Parsed<StreamId> {
    parse_stream_id(text).ok_or_else(|| "a stream has an invalid ID".into())
}

/// A map in a reply. Older servers lack some names.
struct Fields(HashMap<String, redis::Value>);

impl Fields {
    fn of(reply: redis::Value) -> Parsed<Self> {
        from_redis_value(reply).map(Self)
    }

    fn take<T: FromRedisValue>(&mut self, name: &str) -> Parsed<T> {
        from_redis_value(self.0.remove(name).unwrap_or(redis::Value::Nil))
    }

    fn id(&mut self, name: &str) -> Parsed<StreamId> {
        self.take::<Option<Vec<u8>>>(name)?.map_or(Ok(0), |text| id(&text))
    }

    fn each<T>(&mut self, name: &str, parse: impl Fn(redis::Value) -> Parsed<T>) -> Parsed<Vec<T>> {
        self.take::<Vec<redis::Value>>(name)?.into_iter().map(parse).collect()
    }
}

fn stream(fields: &mut Fields) -> Parsed<StreamValue> {
    let entry = |reply| {
        from_redis_value(reply).and_then(|(text, entry): (Vec<u8>, _)| Ok((id(&text)?, words(entry)?)))
    };
    Ok(StreamValue {
        entries: fields.each("entries", entry)?,
        last_id: fields.id("last-generated-id")?,
        max_deleted_id: fields.id("max-deleted-entry-id")?,
        added: fields.take::<Option<u64>>("entries-added")?.unwrap_or(0),
        groups: fields.each("groups", |reply| group(&mut Fields::of(reply)?))?,
    })
}

fn group(fields: &mut Fields) -> Parsed<GroupValue> {
    let pending = |reply| {
        let (text, consumer, delivered_ms, deliveries): (Vec<u8>, Vec<u8>, _, _) = from_redis_value(reply)?;
        Ok(Pending { id: id(&text)?, consumer: consumer.into(), delivered_ms, deliveries })
    };
    let consumer = |reply| {
        let mut fields = Fields::of(reply)?;
        let active_ms =
            fields.take::<Option<i64>>("active-time")?.and_then(|time_ms| time_ms.try_into().ok());
        Ok(ConsumerValue {
            name: fields.take::<Vec<u8>>("name")?.into(),
            seen_ms: fields.take("seen-time")?,
            active_ms,
        })
    };
    Ok(GroupValue {
        name: fields.take::<Vec<u8>>("name")?.into(),
        last_id: fields.id("last-delivered-id")?,
        read: fields.take("entries-read")?,
        consumers: fields.each("consumers", consumer)?,
        pending: fields.each("pending", pending)?,
    })
}
