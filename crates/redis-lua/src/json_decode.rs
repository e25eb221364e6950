//! `cjson.decode`: parses JSON into Lua values.
//!
//! A JSON library does not fit here. Redis accepts any bytes in strings, and numbers such as `NaN` or `0x1F`. A library
//! would also build its own tree first, which the memory limit of scripts does not count.

use mlua::{Lua, LuaString, Table, Value};

use super::json_settings::JsonSettings;

/// A list or an object whose end has not been read yet.
enum Open {
    List(Table),
    /// With the key of the value that is being read.
    Object(Table, LuaString),
}

struct Parser<'a> {
    lua: &'a Lua,
    settings: &'a JsonSettings,
    text_bytes: usize,
    rest: &'a [u8],
    /// The innermost one is last.
    open: Vec<Open>,
}

pub(super) fn decode(lua: &Lua, text: &[u8], settings: &JsonSettings) -> mlua::Result<Value> {
    let mut parser = Parser { lua, settings, text_bytes: text.len(), rest: text, open: Vec::new() };
    let mut value = parser.next_value()?;
    while let Some(open) = parser.open.pop() {
        value = parser.add(open, value)?;
    }
    // Redis ends the text at a zero byte, as C does.
    match parser.peek() {
        None | Some(0) => Ok(value),
        Some(_) => Err(parser.expected("the end")),
    }
}

impl<'a> Parser<'a> {
    fn expected(&self, what: &str) -> mlua::Error {
        let position = self.text_bytes - self.rest.len() + 1;
        mlua::Error::runtime(format!("cannot decode JSON: expected {what} at character {position}"))
    }

    /// Skips white space, and returns the byte after it.
    fn peek(&mut self) -> Option<u8> {
        self.take_while(|byte| b" \t\n\r".contains(&byte));
        self.rest.first().copied()
    }

    /// Takes `token` if it is next.
    fn take(&mut self, token: u8) -> bool {
        self.peek() == Some(token) && self.rest.split_off_first().is_some()
    }

    fn take_while(&mut self, is_part: impl Fn(u8) -> bool) -> &'a [u8] {
        let length = self.rest.iter().position(|byte| !is_part(*byte)).unwrap_or(self.rest.len());
        let taken;
        (taken, self.rest) = self.rest.split_at(length);
        taken
    }

    /// Reads until a value is complete. Lists and objects that begin before it stay open.
    fn next_value(&mut self) -> mlua::Result<Value> {
        loop {
            let is_list = self.take(b'[');
            if !is_list && !self.take(b'{') {
                return if self.take(b'"') { self.string().map(Value::String) } else { self.word() };
            }
            let depth = self.open.len() + 1;
            if depth > self.settings.decode_depth_max {
                return Err(mlua::Error::runtime(format!("Found too many nested data structures ({depth})")));
            }
            let table = self.lua.create_table()?;
            if self.take(if is_list { b']' } else { b'}' }) {
                return if is_list { self.list(table) } else { Ok(Value::Table(table)) };
            }
            let open = if is_list { Open::List(table) } else { Open::Object(table, self.key()?) };
            self.open.push(open);
        }
    }

    /// Adds a value to a list or an object. Returns the next complete value, which is the list or object if it ends.
    fn add(&mut self, open: Open, value: Value) -> mlua::Result<Value> {
        let open = match open {
            Open::List(table) => {
                table.raw_push(value)?;
                if self.take(b']') {
                    return self.list(table);
                }
                self.require(b',', "a comma or the end of the list")?;
                Open::List(table)
            }
            Open::Object(table, key) => {
                table.raw_set(key, value)?;
                if self.take(b'}') {
                    return Ok(Value::Table(table));
                }
                self.require(b',', "a comma or the end of the object")?;
                Open::Object(table, self.key()?)
            }
        };
        self.open.push(open);
        self.next_value()
    }

    fn require(&mut self, token: u8, what: &str) -> mlua::Result<()> {
        if self.take(token) { Ok(()) } else { Err(self.expected(what)) }
    }

    fn list(&self, table: Table) -> mlua::Result<Value> {
        if self.settings.marks_lists {
            table.set_metatable(Some(self.settings.list_mark.clone()))?;
        }
        Ok(Value::Table(table))
    }

    fn key(&mut self) -> mlua::Result<LuaString> {
        self.require(b'"', "a key")?;
        let key = self.string()?;
        self.require(b':', "a colon")?;
        Ok(key)
    }

    /// Reads a string after its opening quote.
    fn string(&mut self) -> mlua::Result<LuaString> {
        let mut text = Vec::new();
        loop {
            text.extend(self.take_while(|byte| !matches!(byte, b'"' | b'\\' | 0)));
            match self.rest {
                [b'"', rest @ ..] => {
                    self.rest = rest;
                    return self.lua.create_string(text);
                }
                [b'\\', rest @ ..] => {
                    let char;
                    (char, self.rest) = unescape(rest).ok_or_else(|| self.expected("a valid escape"))?;
                    text.extend(char.encode_utf8(&mut [0; 4]).bytes());
                }
                _ => return Err(self.expected("the end of the string")),
            }
        }
    }

    /// Reads a number, a boolean or null.
    fn word(&mut self) -> mlua::Result<Value> {
        let start = self.rest;
        let value = match self.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte)) {
            b"true" => Some(Value::Boolean(true)),
            b"false" => Some(Value::Boolean(false)),
            b"null" => Some(Value::NULL),
            word => self.number(word)?.map(Value::Number),
        };
        value.ok_or_else(|| {
            self.rest = start;
            self.expected("a value")
        })
    }

    fn number(&self, word: &[u8]) -> mlua::Result<Option<f64>> {
        let is_valid = match word.strip_prefix(b"-").unwrap_or(word) {
            [b'0', b'0'..=b'9' | b'x' | b'X', ..] => false,
            unsigned => matches!(unsigned, [b'0'..=b'9' | b'.', ..]),
        };
        if word.starts_with(b".") || !(is_valid || self.settings.decodes_invalid_numbers) {
            return Ok(None);
        }
        match std::str::from_utf8(word).ok().and_then(|word| word.parse().ok()) {
            Some(number) => Ok(Some(number)),
            // Lua also reads hexadecimal numbers.
            None => self.lua.coerce_number(Value::String(self.lua.create_string(word)?)),
        }
    }
}

/// Decodes the escape sequence after a backslash. Returns the character and the remaining text.
fn unescape(text: &[u8]) -> Option<(char, &[u8])> {
    let (letter, rest) = text.split_first()?;
    let char = match letter {
        b'"' | b'\\' | b'/' => char::from(*letter),
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'u' => {
            let (first, rest) = code_unit(rest)?;
            if let Some(char) = char::from_u32(first.into()) {
                return Some((char, rest));
            }
            // It is one half of a surrogate pair.
            let (second, rest) = code_unit(rest.strip_prefix(b"\\u")?)?;
            return Some((char::decode_utf16([first, second]).next()?.ok()?, rest));
        }
        _ => return None,
    };
    Some((char, rest))
}

/// Reads four hexadecimal digits.
fn code_unit(text: &[u8]) -> Option<(u16, &[u8])> {
    let (digits, rest) = text.split_first_chunk::<4>()?;
    let unit = digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)?))?;
    Some((u16::try_from(unit).ok()?, rest))
}
