//! Converts replies to Lua values and back.

use bytes::Bytes;
use mlua::{Lua, Value};
use raftmap_redis_data::number::format_double;
use raftmap_redis_data::reply::{Reply, Version};

use super::budget;
use super::tables::sequence;

/// The maximum nesting depth of a reply. It is needed because a table can contain itself.
const DEPTH_MAX: usize = 100;

/// Converts a reply as in protocol version 2, or in version 3 after `redis.setresp(3)`.
pub(super) fn from_reply(lua: &Lua, reply: &Reply, version: Version) -> mlua::Result<Value> {
    let one = |name, text: &str| lua.create_table_from([(name, text)]).map(Value::Table);
    let all = |replies: &mut dyn Iterator<Item = &Reply>| {
        Ok(Value::Table(sequence(lua, replies.map(|reply| from_reply(lua, reply, version)))?))
    };
    match reply {
        Reply::Status(text) => one("ok", text),
        Reply::Error(text) => one("err", text),
        #[expect(clippy::cast_precision_loss, reason = "all Lua 5.1 numbers are f64")]
        Reply::Integer(number) => Ok(Value::Number(*number as f64)),
        Reply::Boolean(is_true) => Ok(Value::Boolean(*is_true)),
        Reply::Bulk(bytes) => Ok(Value::String(lua.create_string(bytes)?)),
        Reply::Null | Reply::NullArray if version == Version::Three => Ok(Value::Nil),
        Reply::Null | Reply::NullArray => Ok(Value::Boolean(false)),
        Reply::Double(number) if version == Version::Three => {
            Ok(Value::Table(lua.create_table_from([("double", *number)])?))
        }
        Reply::Double(number) => Ok(Value::String(lua.create_string(format_double(*number))?)),
        Reply::Set(members) if version == Version::Three => {
            let set = lua.create_table()?;
            for member in members {
                set.raw_set(from_reply(lua, member, version)?, true)?;
            }
            Ok(Value::Table(lua.create_table_from([("set", set)])?))
        }
        Reply::Pairs(pairs) | Reply::Keyed(pairs)
            if matches!(reply, Reply::Pairs(_)) == (version == Version::Three) =>
        {
            let pairs = pairs.iter().map(|(key, value)| all(&mut [key, value].into_iter()));
            Ok(Value::Table(sequence(lua, pairs)?))
        }
        Reply::Array(replies) | Reply::Set(replies) | Reply::Push(replies) | Reply::Multiple(replies) => {
            all(&mut replies.iter())
        }
        Reply::Map(pairs) | Reply::Keyed(pairs) if version == Version::Three => {
            let map = lua.create_table()?;
            for (key, value) in pairs {
                map.raw_set(from_reply(lua, key, version)?, from_reply(lua, value, version)?)?;
            }
            Ok(Value::Table(lua.create_table_from([("map", map)])?))
        }
        Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Keyed(pairs) => {
            all(&mut pairs.iter().flat_map(|(key, value)| [key, value]))
        }
    }
}

/// Converts a Lua value. Numbers lose their fraction, and a list ends before its first nil. `bytes` counts the total
/// size, because a table may contain the same table several times.
pub(super) fn to_reply(
    value: &Value,
    version: Version,
    depth: usize,
    bytes: &mut usize,
) -> mlua::Result<Reply> {
    let reply = match value {
        Value::String(text) => Reply::Bulk(Bytes::copy_from_slice(&text.as_bytes())),
        _ => Reply::Null,
    };
    let reply = counted(reply, bytes)?;
    Ok(match value {
        Value::Boolean(is_true) if version == Version::Three => Reply::Boolean(*is_true),
        Value::Boolean(true) => Reply::Integer(1),
        Value::Integer(number) => Reply::Integer(*number),
        #[expect(clippy::cast_possible_truncation, reason = "as Redis does")]
        Value::Number(number) => Reply::Integer(*number as i64),
        Value::Table(_) if depth >= DEPTH_MAX => Reply::Error("ERR reached lua stack limit".into()),
        Value::Table(table) => {
            if let Value::String(error) = table.raw_get("err")? {
                return counted(Reply::Error(error.to_string_lossy().into()), bytes);
            }
            if let Value::String(status) = table.raw_get("ok")? {
                return counted(Reply::Status(status.to_string_lossy().into()), bytes);
            }
            if matches!(table.raw_get::<Value>("double")?, Value::Integer(_) | Value::Number(_)) {
                return table.raw_get("double").map(Reply::Double);
            }
            if let Some(text) = typed_text(table)? {
                return to_reply(&text, version, depth + 1, bytes);
            }
            if let Ok(Some(set)) = table.raw_get::<Option<mlua::Table>>("set") {
                let members =
                    set.pairs::<Value, Value>().map(|pair| to_reply(&pair?.0, version, depth + 1, bytes));
                return members.collect::<mlua::Result<Vec<_>>>().map(Reply::Set);
            }
            if let Ok(Some(map)) = table.raw_get::<Option<mlua::Table>>("map") {
                let pairs = map.pairs::<Value, Value>().map(|pair| {
                    let (key, value) = pair?;
                    Ok((
                        to_reply(&key, version, depth + 1, bytes)?,
                        to_reply(&value, version, depth + 1, bytes)?,
                    ))
                });
                return pairs.collect::<mlua::Result<Vec<_>>>().map(Reply::Map);
            }
            let mut all = Vec::new();
            for index in 1.. {
                match table.raw_get::<Value>(index)? {
                    Value::Nil => break,
                    value => all.push(to_reply(&value, version, depth + 1, bytes)?),
                }
            }
            Reply::Array(all)
        }
        _ => reply,
    })
}

/// The text of a big number or a verbatim string. It is returned as a plain string, as in protocol version 2.
fn typed_text(table: &mlua::Table) -> mlua::Result<Option<Value>> {
    let text = match (table.raw_get::<Value>("big_number")?, table.raw_get("verbatim_string")?) {
        (digits @ Value::String(_), _) => digits,
        (_, Value::Table(parts)) if parts.raw_get::<Value>("format")?.is_string() => {
            parts.raw_get("string")?
        }
        _ => Value::Nil,
    };
    Ok(text.is_string().then_some(text))
}

fn counted(reply: Reply, bytes: &mut usize) -> mlua::Result<Reply> {
    *bytes += reply.bytes().max(size_of::<Reply>());
    budget::check_reply(*bytes).map(|()| reply)
}

#[cfg(test)]
mod tests {
    use raftmap_redis_data::limits::Limits;

    use super::*;

    /// Whether the value fits into the last 4 KiB of a reply of this size.
    fn fits(value: &Value, reply_mib: usize, write_mib: usize) -> bool {
        let _budget = budget::begin(&Limits { write_bytes_max: write_mib << 20, ..Limits::default() });
        to_reply(value, Version::Two, 0, &mut ((reply_mib << 20) - 4096)).is_ok()
    }

    #[test]
    fn tables_and_numbers_count_towards_the_limit_of_a_reply() {
        let lua = Lua::new();
        for leaf in ["{}", "1"] {
            let tree: Value = lua
                .load(format!("local t = {leaf} for i = 1, 12 do t = {{t, t}} end return t"))
                .eval()
                .unwrap();
            assert!(fits(&tree, 1, 64) && !fits(&tree, 256, 64), "{leaf}");
            assert!(fits(&tree, 256, 128) && !fits(&tree, 512, 128), "{leaf}");
        }
    }

    #[test]
    fn so_does_the_text_of_an_error_or_a_status() {
        let lua = Lua::new();
        for field in ["err", "ok"] {
            let table: Value = lua.load(format!("return {{{field} = ('x'):rep(5000)}}")).eval().unwrap();
            assert!(!fits(&table, 256, 64), "{field}");
        }
    }
}
