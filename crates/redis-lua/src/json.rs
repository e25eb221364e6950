//! The `cjson` library.

use std::cell::RefCell;
use std::rc::Rc;

use mlua::{Lua, Table, Value};
use raftmap_redis_data::number::general;

use super::budget;
use super::json_decode::decode;
use super::json_settings::{InvalidNumbers, JsonSettings, add_setters};
use super::tables::{build, table};

/// A text is escaped in parts of this size, because that can make it six times as long.
const PART_BYTES: usize = 16 << 10;

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let settings = Rc::new(RefCell::new(JsonSettings::new(lua)?));
    lua.set_app_data(Rc::clone(&settings));
    let of_encode = Rc::clone(&settings);
    let encode = lua.create_function(move |lua, value: Value| {
        let settings = of_encode.borrow();
        let mut writer = Writer { out: Vec::new(), settings: &settings };
        // `Table::metatable` panics if Lua refuses memory. The writer creates no values, only references.
        lua.set_memory_limit(0)?;
        let written = writer.put(&value, 0);
        budget::limit_allocations(lua)?;
        written?;
        build(lua, writer.out.len(), || lua.create_string(writer.out))
    })?;
    let of_decode = Rc::clone(&settings);
    let decode = lua.create_function(move |lua, text: mlua::LuaString| {
        decode(lua, &text.as_bytes(), &of_decode.borrow())
    })?;
    let library = table(lua, [("encode", encode), ("decode", decode)])?;
    add_setters(lua, &library, &settings)?;
    library.raw_set("null", Value::NULL)?;
    Ok(library)
}

/// Restores the default settings, for the next run of a script.
pub(super) fn reset(lua: &Lua) -> mlua::Result<()> {
    let defaults = JsonSettings::new(lua)?;
    if let Some(settings) = lua.app_data_ref::<Rc<RefCell<JsonSettings>>>() {
        settings.replace(defaults);
    }
    Ok(())
}

/// Encodes a value.
struct Writer<'a> {
    out: Vec<u8>,
    settings: &'a JsonSettings,
}

fn refused<T>(reason: &str) -> mlua::Result<T> {
    Err(mlua::Error::runtime(format!("Cannot serialise {reason}")))
}

impl Writer<'_> {
    fn put(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        budget::check_buffer(self.out.len())?;
        match value {
            Value::Nil => self.out.extend(b"null"),
            value if *value == Value::NULL => self.out.extend(b"null"),
            Value::Boolean(is_true) => self.out.extend(is_true.to_string().bytes()),
            Value::Integer(number) => self.put_integer(*number)?,
            Value::Number(number) => self.put_number(*number)?,
            Value::String(text) => put_text(&mut self.out, &text.as_bytes())?,
            Value::Table(_) if depth >= self.settings.encode_depth_max => {
                return refused(&format!("a table: excessive depth ({})", depth + 1));
            }
            Value::Table(table) => self.put_table(table, depth)?,
            other => return refused(&format!("{}: type not supported", other.type_name())),
        }
        Ok(())
    }

    /// As in Redis, an integer with more digits than the settings allow is rounded.
    fn put_integer(&mut self, number: i64) -> mlua::Result<()> {
        let text = number.to_string();
        if text.len() <= self.settings.digits {
            self.out.extend(text.bytes());
            return Ok(());
        }
        #[expect(clippy::cast_precision_loss, reason = "all Lua 5.1 numbers are f64")]
        self.put_number(number as f64)
    }

    fn put_number(&mut self, number: f64) -> mlua::Result<()> {
        match self.settings.invalid_numbers {
            InvalidNumbers::Refuse if !number.is_finite() => {
                return refused("number: must not be NaN or Inf");
            }
            InvalidNumbers::Null if !number.is_finite() => self.out.extend(b"null"),
            _ => self.out.extend(general(number, self.settings.digits).bytes()),
        }
        Ok(())
    }

    /// The length of a list, including gaps. `None` if the table is to be an object.
    fn length(&self, table: &Table) -> mlua::Result<Option<usize>> {
        let (mut last, mut count) = (0, 0);
        for pair in table.pairs::<Value, Value>() {
            // As in Redis, a table with larger keys, such as times in milliseconds, is an object.
            let index = pair?.0.as_i32().and_then(|index| usize::try_from(index).ok()).unwrap_or(0);
            if index == 0 {
                return Ok(None);
            }
            (last, count) = (last.max(index), count + 1);
        }
        let JsonSettings { sparse_ratio, sparse_from, .. } = *self.settings;
        if sparse_ratio > 0 && last > sparse_from && last > sparse_ratio.saturating_mul(count) {
            return match self.settings.converts_sparse {
                true => Ok(None),
                false => refused("table: excessively sparse array"),
            };
        }
        let is_list = count > 0 || table.metatable().is_some_and(|found| found == self.settings.list_mark);
        Ok(is_list.then_some(last))
    }

    fn put_table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        if let Some(length) = self.length(table)? {
            self.out.push(b'[');
            for index in 1..=length {
                if index > 1 {
                    self.out.push(b',');
                }
                self.put(&table.raw_get::<Value>(index)?, depth + 1)?;
            }
            self.out.push(b']');
            return Ok(());
        }
        self.out.push(b'{');
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            if index > 0 {
                self.out.push(b',');
            }
            match key {
                Value::String(key) => put_text(&mut self.out, &key.as_bytes())?,
                Value::Integer(_) | Value::Number(_) => {
                    self.out.push(b'"');
                    self.put(&key, depth)?;
                    self.out.push(b'"');
                }
                _ => return refused("table: table key must be a number or string"),
            }
            self.out.push(b':');
            self.put(&value, depth + 1)?;
        }
        self.out.push(b'}');
        Ok(())
    }
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) -> mlua::Result<()> {
    out.push(b'"');
    for part in text.chunks(PART_BYTES) {
        escape(out, part);
        budget::check_buffer(out.len())?;
    }
    out.push(b'"');
    Ok(())
}

/// Invalid UTF-8 is written unchanged, as in Redis.
fn escape(out: &mut Vec<u8>, text: &[u8]) {
    for byte in text {
        match byte {
            b'"' | b'\\' | b'/' => out.extend([b'\\', *byte]),
            b'\n' => out.extend(b"\\n"),
            b'\r' => out.extend(b"\\r"),
            b'\t' => out.extend(b"\\t"),
            8 => out.extend(b"\\b"),
            12 => out.extend(b"\\f"),
            0..32 | 127 => out.extend(format!("\\u{byte:04x}").bytes()),
            byte => out.push(*byte),
        }
    }
}
