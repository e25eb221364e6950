//! Text that tools of Redis print: `redis-cli --csv` and redis-dump.

use std::io::{BufRead, Write};

use bytes::Bytes;
use raftmap_redis::dump::Value as RedisValue;
use serde::Deserialize;
use serde_json::Value;

use super::entry_limit::EntrySize;
use super::error::ForeignError;
use crate::import::numbered_lines::{NumberedLines, entry};
use crate::import::redis::redis_copy::RedisCopy;
use crate::io::text::read_line;

/// Converts the output of `redis-cli --csv`, which has all elements of a response on one line.
pub(super) fn convert_csv(
    mut input: impl BufRead,
    output: &mut NumberedLines<impl Write>,
) -> Result<(), ForeignError> {
    let mut number = 0;
    while let Some(line) = read_line(&mut input)? {
        number += 1;
        let invalid = |reason: &str| ForeignError::Line(number, reason.to_owned());
        if line.starts_with(b"ERROR,") {
            return Err(invalid("an error of Redis"));
        }
        let fields = redis_fields(&line)
            .ok_or_else(|| invalid("not a line of `redis-cli --csv`, or a value is NULL"))?;
        if fields.len() % 2 != 0 {
            return Err(invalid("it must have a value after each key, as HGETALL returns"));
        }
        for [key, value] in fields.as_chunks().0 {
            output.write(0, &entry(key, value))?;
        }
    }
    Ok(())
}

/// Parses the fields of a line: plain numbers, and quoted strings with C escapes.
pub(super) fn redis_fields(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut fields, mut rest) = (Vec::new(), line);
    while !rest.is_empty() {
        let mut field = Vec::new();
        if let Some(quoted) = rest.strip_prefix(b"\"") {
            rest = quoted;
            loop {
                let (first, tail) = rest.split_first()?;
                rest = tail;
                match first {
                    b'"' => break,
                    b'\\' => {
                        let (escaped, tail) = rest.split_first()?;
                        rest = tail;
                        field.push(match escaped {
                            b'n' => b'\n',
                            b'r' => b'\r',
                            b't' => b'\t',
                            b'a' => 7,
                            b'b' => 8,
                            b'x' => {
                                let (digits, tail) = rest.split_at_checked(2)?;
                                rest = tail;
                                u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?
                            }
                            other => *other,
                        });
                    }
                    other => field.push(*other),
                }
            }
        } else {
            let end = rest.iter().position(|byte| *byte == b',').unwrap_or(rest.len());
            // A missing value, which is not the text NULL.
            if &rest[..end] == b"NULL" {
                return None;
            }
            field.extend_from_slice(&rest[..end]);
            rest = &rest[end..];
        }
        fields.push(field);
        if !rest.is_empty() {
            rest = rest.strip_prefix(b",")?;
        }
    }
    Some(fields)
}

/// The memory for an element of a collection while it is converted.
const ITEM_BYTES: usize = 256;

/// A key in the output of redis-dump.
#[derive(Deserialize)]
struct Dumped {
    #[serde(default)]
    db: u64,
    key: String,
    /// The time to live in seconds; negative if the key does not expire.
    ttl: i64,
    #[serde(rename = "type")]
    kind: String,
    value: Value,
}

/// Converts the output of redis-dump, which has a JSON object for each key.
/// Times to live count from `written_at_ms`.
pub(crate) fn convert_dump(
    mut input: impl BufRead,
    written_at_ms: u64,
    copy: &mut RedisCopy,
) -> Result<(), ForeignError> {
    let mut number = 0;
    while let Some(line) = read_line(&mut input)? {
        number += 1;
        if line.trim_ascii().is_empty() {
            continue;
        }
        let invalid = |reason: String| ForeignError::Line(number, reason);
        EntrySize::default().with(&line).check(ITEM_BYTES).map_err(invalid)?;
        let dumped: Dumped = serde_json::from_slice(raftmap_node::text::strip_bom(&line))
            .map_err(|error| invalid(format!("not a line of redis-dump: {error}")))?;
        let key = dumped.key.as_bytes();
        if !copy.accepts(dumped.db, key) {
            continue;
        }
        if !["string", "hash", "set", "zset", "list"].contains(&&dumped.kind[..]) {
            copy.left_out.add(&format!("of type {}", dumped.kind), key);
            continue;
        }
        let not_a_value = || invalid(format!("{} is not the value of a {}", dumped.value, dumped.kind));
        let value = value_of(&dumped.kind, &dumped.value).ok_or_else(not_a_value)?;
        let ttl_ms = u64::try_from(dumped.ttl).ok().map(|seconds| seconds.saturating_mul(1000));
        copy.add((dumped.db, number), key, value, ttl_ms.map(|ttl| written_at_ms.saturating_add(ttl)))?;
    }
    Ok(())
}

/// Converts the value of a key of this type. A sorted set is a list of pairs of member and score.
fn value_of(kind: &str, value: &Value) -> Option<RedisValue> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let bytes = |value: &Value| Bytes::from(text(value));
    let scored = |pair: &Value| Some((bytes(pair.get(0)?), text(pair.get(1)?).parse().ok()?));
    Some(match (kind, value) {
        ("string", Value::String(_)) => RedisValue::String(bytes(value)),
        ("hash", Value::Object(fields)) => RedisValue::Hash(
            fields.iter().map(|(field, value)| (field.clone().into(), bytes(value), None)).collect(),
        ),
        ("set", Value::Array(members)) => RedisValue::Set(members.iter().map(bytes).collect()),
        ("list", Value::Array(items)) => RedisValue::List(items.iter().map(bytes).collect()),
        ("zset", Value::Array(pairs)) => {
            RedisValue::SortedSet(pairs.iter().map(scored).collect::<Option<_>>()?)
        }
        _ => return None,
    })
}
