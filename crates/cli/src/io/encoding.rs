//! Keys and values in arguments and output.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use clap::Args;
use data_encoding::{BASE64, DecodeError, HEXLOWER, HEXLOWER_PERMISSIVE};
use raftmap_client::Entry;
use raftmap_client::typed::{Key, end_of_parts};
use raftmap_state::KeyRange;
use serde_json::{Map, Value, json};

use super::tuple_keys::{self, tuple_key, tuple_of};
use crate::exit::Failure;

/// The encoding of keys and values on the command line and in the output. By default, they are not encoded.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct Encoding {
    /// Read and print keys and values in hexadecimal
    #[arg(long, conflicts_with = "base64")]
    hex: bool,

    /// Read and print keys and values in base64
    #[arg(long)]
    base64: bool,

    /// Read and print keys as integers, which typed maps store as 20 digits
    #[arg(long, conflicts_with_all = ["hex", "base64"])]
    integer_keys: bool,

    /// Read and print keys as the tuples of typed maps, in JSON: ["hall",600]
    #[arg(long, conflicts_with_all = ["hex", "base64", "integer_keys"])]
    tuple_keys: bool,
}

/// The key under which a typed map stores the integer in this text.
pub(crate) fn integer_key(text: &[u8]) -> Option<Bytes> {
    let text = str::from_utf8(text).ok()?.trim();
    let stored =
        text.parse::<i64>().map(|it| it.encode()).or_else(|_| text.parse::<u64>().map(|it| it.encode()));
    stored.ok().map(Bytes::from)
}

/// The decimal digits of the integer that a stored key stands for.
fn integer_of(stored: &[u8]) -> Option<Bytes> {
    let text =
        i64::decode(stored).map(|it| it.to_string()).or_else(|| u64::decode(stored).map(|it| it.to_string()));
    text.map(Bytes::from)
}

/// The keys that begin with a prefix.
fn with_prefix(start: Bytes) -> KeyRange {
    let end = match start.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&start[..last], &[start[last] + 1]].concat().into(),
        None => Bytes::new(),
    };
    KeyRange { start, end }
}

impl Encoding {
    /// Whether keys and values are not encoded.
    pub(crate) fn is_plain(self) -> bool {
        !self.hex && !self.base64
    }

    /// Like [`Self::decode`], for a key.
    pub(crate) fn decode_key(self, what: &str, argument: &OsStr) -> Result<Bytes, Failure> {
        if self.tuple_keys {
            let no_tuple =
                || Failure::Usage(format!("{what} {}: is not {}", argument.display(), tuple_keys::FORM));
            return tuple_key(argument.as_bytes()).ok_or_else(no_tuple);
        }
        if !self.integer_keys {
            return self.decode(what, argument);
        }
        let no_integer =
            || Failure::Usage(format!("{what} {}: is not an integer of 64 bits", argument.display()));
        integer_key(argument.as_bytes()).ok_or_else(no_integer)
    }

    /// The keys that begin with an argument.
    pub(crate) fn decode_prefix(self, what: &str, argument: &OsStr) -> Result<KeyRange, Failure> {
        if self.integer_keys {
            return Err(Failure::Usage(format!(
                "{what} cannot be used with --integer-keys: integers have no prefix"
            )));
        }
        let start = self.decode_key(what, argument)?;
        Ok(if self.tuple_keys {
            KeyRange { end: end_of_parts(&start).into(), start }
        } else {
            with_prefix(start)
        })
    }

    /// A stored key as the user would name it; `None` if it should be an integer or a tuple, but is not.
    pub(crate) fn named_key(self, stored: &Bytes) -> Option<Bytes> {
        if self.tuple_keys {
            return tuple_of(stored).map(Bytes::from);
        }
        if self.integer_keys { integer_of(stored) } else { Some(stored.clone()) }
    }

    /// What a key without a [name](Self::named_key) is not, and the flag that asks for it.
    pub(crate) fn key_type(self) -> (&'static str, &'static str) {
        if self.tuple_keys { ("a tuple", "--tuple-keys") } else { ("an integer", "--integer-keys") }
    }

    /// Like [`Self::show`], for a key. Among integers or tuples, other keys are in quotes.
    pub(crate) fn show_key(self, stored: &Bytes) -> String {
        match self.named_key(stored) {
            // It has the escapes of JSON.
            Some(key) if self.tuple_keys => String::from_utf8_lossy(&key).into_owned(),
            Some(key) => self.show(&key),
            None => format!("\"{}\"", self.show(stored)),
        }
    }

    /// Like [`Self::add`], for a key. Among integers or tuples, other keys are in hexadecimal.
    pub(crate) fn add_key(self, object: &mut Map<String, Value>, stored: &Bytes) {
        match self.named_key(stored) {
            Some(key) => self.add(object, "key", &key),
            None => Self { hex: true, ..self }.add(object, "key", stored),
        }
    }

    /// Decodes an argument; `what` is its name in error messages.
    pub(crate) fn decode(self, what: &str, argument: &OsStr) -> Result<Bytes, Failure> {
        let bytes = argument.as_bytes();
        let malformed = |form: &str, error: DecodeError| {
            Failure::Usage(format!("{what} {}: is not {form}: {error}", argument.display()))
        };
        if self.hex {
            let decoded = HEXLOWER_PERMISSIVE.decode(bytes);
            return decoded.map(Bytes::from).map_err(|error| malformed("hexadecimal", error));
        }
        if self.base64 {
            return BASE64.decode(bytes).map(Bytes::from).map_err(|error| malformed("base64", error));
        }
        Ok(Bytes::copy_from_slice(bytes))
    }

    /// Encodes bytes for output. Without an encoding, they stay exactly the same.
    pub(crate) fn encode(self, bytes: &Bytes) -> Bytes {
        match (self.hex, self.base64) {
            (true, _) => HEXLOWER.encode(bytes).into(),
            (_, true) => BASE64.encode(bytes).into(),
            _ => bytes.clone(),
        }
    }

    /// Formats bytes for people, always on one line. Control characters and invalid UTF-8 are escaped.
    pub(crate) fn show(self, bytes: &Bytes) -> String {
        if self.hex || self.base64 {
            return String::from_utf8_lossy(&self.encode(bytes)).into_owned();
        }
        let mut shown = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            let mut rest = chunk.valid();
            while let Some(index) = rest.find(|character: char| character == '\\' || character.is_control()) {
                let (plain, escaped) = rest.split_at(index);
                shown.push_str(plain);
                let mut characters = escaped.chars();
                shown.extend(characters.next().into_iter().flat_map(char::escape_default));
                rest = characters.as_str();
            }
            shown.push_str(rest);
            shown.extend(chunk.invalid().escape_ascii().map(char::from));
        }
        shown
    }

    /// Adds bytes to a JSON object: as `name` if they are valid UTF-8, otherwise as `name_base64`. If an encoding was
    /// requested, as `name_hex` or `name_base64`. `raftmap import` reads all of these.
    pub(crate) fn add(self, object: &mut Map<String, Value>, name: &str, bytes: &Bytes) {
        let (name, text) = match (self.hex, self.base64, std::str::from_utf8(bytes)) {
            (true, ..) => (format!("{name}_hex"), HEXLOWER.encode(bytes)),
            (false, false, Ok(text)) => (name.to_owned(), text.to_owned()),
            _ => (format!("{name}_base64"), BASE64.encode(bytes)),
        };
        object.insert(name, Value::String(text));
    }

    /// The name of a column in which all keys or all values have this encoding.
    pub(crate) fn name(self, name: &str) -> String {
        let suffix = match (self.hex, self.base64) {
            (true, _) => "_hex",
            (_, true) => "_base64",
            _ => "",
        };
        format!("{name}{suffix}")
    }

    /// Formats an entry as JSON. `with_value` is false if the value was not requested.
    pub(crate) fn entry(self, entry: &Entry, with_value: bool) -> Value {
        let mut object = Map::new();
        self.add_key(&mut object, &entry.key);
        if with_value {
            self.add(&mut object, "value", &entry.value);
        }
        object.insert("revision".to_owned(), json!(entry.revision));
        if let Some(expires_at_ms) = entry.expires_at_ms {
            object.insert("expires_at_ms".to_owned(), json!(expires_at_ms));
        }
        Value::Object(object)
    }

    /// Formats an entry as JSON; `null` if there is none.
    pub(crate) fn entry_or_null(self, entry: Option<&Entry>) -> Value {
        entry.map_or(Value::Null, |entry| self.entry(entry, true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Encoding = Encoding { hex: false, base64: false, integer_keys: false, tuple_keys: false };
    const IN_HEX: Encoding = Encoding { hex: true, ..PLAIN };
    const IN_BASE64: Encoding = Encoding { base64: true, ..PLAIN };

    #[test]
    fn arguments_are_decoded_in_every_encoding() {
        let argument = OsStr::from_bytes(b"a\xff");
        assert_eq!(PLAIN.decode("KEY", argument).unwrap(), &b"a\xff"[..]);
        assert_eq!(IN_HEX.decode("KEY", OsStr::new("61Ff")).unwrap(), &b"a\xff"[..]);
        assert_eq!(IN_BASE64.decode("KEY", OsStr::new("Yf8=")).unwrap(), &b"a\xff"[..]);
        for (encoding, text) in [(IN_HEX, "6"), (IN_HEX, "6g"), (IN_BASE64, "Yf8")] {
            let error = encoding.decode("KEY", OsStr::new(text)).unwrap_err();
            assert!(matches!(&error, Failure::Usage(message) if message.starts_with("KEY ")), "{error}");
        }
    }

    #[test]
    fn shown_bytes_stay_on_one_line_and_keep_all_information() {
        let shown = |bytes: &'static [u8]| PLAIN.show(&Bytes::from_static(bytes));
        assert_eq!(shown("größe ☃".as_bytes()), "größe ☃");
        assert_eq!(shown(b"a\tb\nc\\d\x1b\xff"), r"a\tb\nc\\d\u{1b}\xff");
    }

    #[test]
    fn json_field_names_mark_encoded_values() {
        let object = |encoding: Encoding, bytes: &'static [u8]| {
            let mut object = Map::new();
            encoding.add(&mut object, "key", &Bytes::from_static(bytes));
            Value::Object(object).to_string()
        };
        assert_eq!(object(PLAIN, b"a"), r#"{"key":"a"}"#);
        assert_eq!(object(PLAIN, b"\xff"), r#"{"key_base64":"/w=="}"#);
        assert_eq!(object(IN_HEX, b"a"), r#"{"key_hex":"61"}"#);
        assert_eq!(object(IN_BASE64, b"a"), r#"{"key_base64":"YQ=="}"#);
    }
}
