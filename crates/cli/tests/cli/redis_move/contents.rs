//! Reads all data of a server with ordinary commands, to compare it with that of another one.

use std::collections::BTreeMap;

use raftmap_redis::DATABASES;
use redis::{Connection, Value, from_redis_value};

use super::{ask, command};

/// The parts of `XINFO STREAM FULL` that are stored, and that all servers have.
const OF_STREAMS: [&str; 15] = [
    "length",
    "last-generated-id",
    "max-deleted-entry-id",
    "entries-added",
    "recorded-first-entry-id",
    "entries",
    "groups",
    "name",
    "last-delivered-id",
    "entries-read",
    "pel-count",
    "pending",
    "consumers",
    "seen-time",
    "active-time",
];

#[derive(Clone, Debug, PartialEq)]
enum Content {
    String(Vec<u8>),
    /// Each field has its value, and its expiry time or -1.
    Hash(BTreeMap<Vec<u8>, (Vec<u8>, i64)>),
    List(Vec<Vec<u8>>),
    Set(Vec<Vec<u8>>),
    SortedSet(Vec<(Vec<u8>, f64)>),
    Stream(Value),
}

/// The content and the expiry time of each key, by its database and its name.
#[derive(Clone)]
pub(super) struct Contents(BTreeMap<(usize, Vec<u8>), (Content, i64)>);

impl Contents {
    pub(super) fn of(server: &mut Connection) -> Self {
        let mut all = BTreeMap::new();
        for database in (0..DATABASES).rev() {
            ask::<()>(server, &format!("SELECT {database}"));
            for key in ask::<Vec<Vec<u8>>>(server, "KEYS *") {
                let time_ms = command("PEXPIRETIME").arg(&key).query(server).unwrap();
                all.insert((database, key.clone()), (content(server, &key), time_ms));
            }
        }
        Self(all)
    }

    /// The database, the name and the expiry time of each key.
    pub(super) fn keys(&self) -> impl Iterator<Item = (usize, &[u8], i64)> {
        self.0.iter().map(|((database, key), (_, time_ms))| (*database, &key[..], *time_ms))
    }

    pub(super) fn without_field_expiry(mut self) -> Self {
        for (content, _) in self.0.values_mut() {
            if let Content::Hash(fields) = content {
                fields.values_mut().for_each(|(_, time_ms)| *time_ms = -1);
            }
        }
        self
    }

    /// The expiry times of keys may differ by `tolerance_ms`.
    #[track_caller]
    pub(super) fn check(&self, server: &mut Connection, tolerance_ms: u64) {
        let found = Self::of(server);
        assert_eq!(Vec::from_iter(found.0.keys()), Vec::from_iter(self.0.keys()));
        for (((database, key), (content, time_ms)), found) in self.0.iter().zip(found.0.values()) {
            let key = format!("{} in database {database}", key.escape_ascii());
            let shown = |content| format!("{content:?}");
            assert!(
                found.0 == *content,
                "{key}:\n{:.3000}\ninstead of\n{:.3000}",
                shown(&found.0),
                shown(content)
            );
            assert!(
                found.1.abs_diff(*time_ms) <= tolerance_ms,
                "{key} expires at {}, not {time_ms}",
                found.1
            );
        }
    }
}

fn content(server: &mut Connection, key: &[u8]) -> Content {
    let mut read =
        |name: &str, rest: &[&str]| command(name).arg(key).arg(rest).query::<Value>(server).unwrap();
    match &from_redis_value::<String>(read("TYPE", &[])).unwrap()[..] {
        "string" => Content::String(from_redis_value(read("GET", &[])).unwrap()),
        "list" => Content::List(from_redis_value(read("LRANGE", &["0", "-1"])).unwrap()),
        "zset" => Content::SortedSet(from_redis_value(read("ZRANGE", &["0", "-1", "WITHSCORES"])).unwrap()),
        "stream" => Content::Stream(stored_parts(read("XINFO STREAM", &["FULL", "COUNT", "0"]))),
        "set" => {
            let mut members: Vec<Vec<u8>> = from_redis_value(read("SMEMBERS", &[])).unwrap();
            members.sort();
            Content::Set(members)
        }
        _ => {
            let (fields, values): (Vec<_>, Vec<_>) =
                from_redis_value::<Vec<(Vec<u8>, Vec<u8>)>>(read("HGETALL", &[]))
                    .unwrap()
                    .into_iter()
                    .unzip();
            let has_field_expiry = command("HPEXPIRETIME none FIELDS 1 none").exec(server).is_ok();
            let times: Vec<i64> = match has_field_expiry {
                true => {
                    command("HPEXPIRETIME").arg((key, "FIELDS", fields.len(), &fields)).query(server).unwrap()
                }
                false => vec![-1; fields.len()],
            };
            Content::Hash(fields.into_iter().zip(values.into_iter().zip(times)).collect())
        }
    }
}

/// Of the description of a stream, a group or a consumer.
fn stored_parts(description: Value) -> Value {
    let parts = from_redis_value::<BTreeMap<String, Value>>(description).unwrap().into_iter();
    let stored = parts.filter(|(name, _)| OF_STREAMS.contains(&&name[..])).map(|(name, part)| match part {
        Value::Array(all) if name == "groups" || name == "consumers" => {
            (Value::SimpleString(name), Value::Array(all.into_iter().map(stored_parts).collect()))
        }
        part => (Value::SimpleString(name), part),
    });
    Value::Map(stored.collect())
}
