//! JSON documents: exports of etcd and Consul, arrays of entries, and objects of names and values.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{BufRead, Read, Write};
use std::marker::PhantomData;

use serde::Deserialize;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::error::ForeignError;
use crate::import::numbered_lines::{NumberedLines, text_entry};

/// The maximum size of an object of names and values, which is read into memory.
const OBJECT_BYTES_MAX: u64 = 96 << 20;

type Object = Map<String, Value>;

/// The names of the fields of the first object in a text, which may be cut off.
pub(crate) fn names(text: &[u8]) -> Vec<String> {
    let mut names = Vec::new();
    let _is_cut_off = Names(&mut names).deserialize(&mut serde_json::Deserializer::from_slice(text));
    names
}

struct Names<'a>(&'a mut Vec<String>);

impl<'de> DeserializeSeed<'de> for Names<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, document: D) -> Result<(), D::Error> {
        document.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Names<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        while let Some(name) = fields.next_key()? {
            self.0.push(name);
            fields.next_value::<IgnoredAny>()?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        elements.next_element_seed(self).map(|_| ())
    }
}

/// Converts the output of `etcdctl get -w json`, in which keys and values are base64.
pub(super) fn of_etcd(
    input: impl BufRead,
    output: &mut NumberedLines<impl Write>,
) -> Result<(), ForeignError> {
    let mut has_leases = false;
    of_array(input, output, |mut entry: Object| {
        has_leases |= entry.get("lease").is_some_and(|lease| lease != 0);
        let mut take = |name| entry.remove(name).unwrap_or_else(|| "".into());
        Ok(Value::from_iter([("key_base64", take("key")), ("value_base64", take("value"))]))
    })?;
    output.missing.extend(has_leases.then_some(
        "some keys have a lease in etcd, whose end is not in its output: here they do not expire; --from-etcd keeps leases",
    ));
    Ok(())
}

/// Converts the output of `consul kv export`, or of Consul's HTTP API, whose names begin with a capital letter.
pub(super) fn of_consul(
    input: impl BufRead,
    output: &mut NumberedLines<impl Write>,
) -> Result<(), ForeignError> {
    let (mut has_session, mut has_flags) = (false, false);
    of_array(input, output, |entry: Object| {
        let mut entry: Map<_, _> =
            entry.into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
        has_session |= entry.get("session").is_some_and(|id| id.as_str().is_some_and(|id| !id.is_empty()));
        has_flags |= entry.get("flags").is_some_and(|flags| flags != 0);
        let key = entry.remove("key").ok_or("an entry has no key")?;
        let value = entry.remove("value").filter(|value| !value.is_null()).unwrap_or_else(|| "".into());
        Ok(Value::from_iter([("key", key), ("value_base64", value)]))
    })?;
    output.missing.extend(has_session.then_some(
        "some keys are held by a session in Consul: here they are ordinary keys, and do not expire",
    ));
    output.missing.extend(has_flags.then_some("some keys have flags in Consul, which are not imported"));
    Ok(())
}

/// Converts entries in JSON that are not on one line each: an array, or objects with line breaks.
pub(super) fn of_entries(
    mut input: impl BufRead,
    output: &mut NumberedLines<impl Write>,
) -> Result<(), ForeignError> {
    if input.fill_buf()?.trim_ascii_start().starts_with(b"[") {
        return of_array(input, output, |entry| Ok(Value::Object(entry)));
    }
    for entry in serde_json::Deserializer::from_reader(input).into_iter::<Object>() {
        output.write(0, &Value::Object(entry?))?;
    }
    Ok(())
}

/// Converts the entries of an array, or of the field `kvs` of an object. Streams them, because the document may not fit
/// into memory.
fn of_array<E: DeserializeOwned>(
    input: impl BufRead,
    output: &mut NumberedLines<impl Write>,
    mut convert: impl FnMut(E) -> Result<Value, String>,
) -> Result<(), ForeignError> {
    let mut document = serde_json::Deserializer::from_reader(input);
    Entries { output, convert: &mut convert, entry: PhantomData }.deserialize(&mut document)?;
    Ok(document.end()?)
}

struct Entries<'a, W, F, E> {
    output: &'a mut NumberedLines<W>,
    convert: &'a mut F,
    entry: PhantomData<E>,
}

impl<'de, W: Write, F, E: DeserializeOwned> DeserializeSeed<'de> for Entries<'_, W, F, E>
where
    F: FnMut(E) -> Result<Value, String>,
{
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, document: D) -> Result<(), D::Error> {
        document.deserialize_any(self)
    }
}

impl<'de, W: Write, F, E: DeserializeOwned> Visitor<'de> for Entries<'_, W, F, E>
where
    F: FnMut(E) -> Result<Value, String>,
{
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of entries")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(entry) = entries.next_element()? {
            let entry = (self.convert)(entry).map_err(A::Error::custom)?;
            self.output.write(0, &entry).map_err(A::Error::custom)?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let Self { output, convert, entry } = self;
        while let Some(name) = fields.next_key::<String>()? {
            match &name[..] {
                "kvs" => {
                    fields.next_value_seed(Entries { output: &mut *output, convert: &mut *convert, entry })?
                }
                "more" => {
                    if fields.next_value::<Value>()? == true {
                        output
                            .missing
                            .insert("etcd has more keys than this output: get them without --limit");
                    }
                }
                _ => drop(fields.next_value::<IgnoredAny>()?),
            }
        }
        Ok(())
    }
}

/// Like [`of_entries`], but a key can be a number, and a value any JSON, which is stored as it is written.
pub(super) fn of_typed_entries(
    mut input: impl BufRead,
    output: &mut NumberedLines<impl Write>,
) -> Result<(), ForeignError> {
    type Fields = BTreeMap<String, Box<RawValue>>;
    let convert = |fields: Fields| {
        let field = |(name, written): (String, Box<RawValue>)| {
            let is_number = written.get().starts_with(|first: char| first == '-' || first.is_ascii_digit());
            let stays = name == "value" || (name == "key" && is_number);
            Ok((name, if stays { written.get().into() } else { serde_json::from_str(written.get())? }))
        };
        fields.into_iter().map(field).collect::<serde_json::Result<_>>().map(Value::Object)
    };
    if input.fill_buf()?.trim_ascii_start().starts_with(b"[") {
        return of_array(input, output, |fields| convert(fields).map_err(|error| error.to_string()));
    }
    for fields in serde_json::Deserializer::from_reader(input).into_iter() {
        output.write(0, &convert(fields?)?)?;
    }
    Ok(())
}

fn whole_document(input: impl Read) -> Result<Vec<u8>, ForeignError> {
    let mut text = Vec::new();
    input.take(OBJECT_BYTES_MAX + 1).read_to_end(&mut text)?;
    if text.len() as u64 > OBJECT_BYTES_MAX {
        return Err(ForeignError::Unusable(format!(
            "this JSON has at most {OBJECT_BYTES_MAX} bytes: use one line for each entry, such as {{\"key\": \"a\", \"value\": \"1\"}}"
        )));
    }
    Ok(text)
}

/// Converts an object whose fields are the entries. Values are imported as they are written, except that texts lose
/// their quotes unless it `keeps_types`.
pub(super) fn of_object(
    input: impl Read,
    keeps_types: bool,
    output: &mut NumberedLines<impl Write>,
) -> Result<(), ForeignError> {
    let text = whole_document(input)?;
    // Parse the whole text first, so that a syntax error reports its position in the file.
    serde_json::from_slice::<IgnoredAny>(&text)?;
    let mut fields = Fields { text: &text, at: 0 };
    let (mut has_nested, mut has_text) = (false, false);
    if !fields.skip(b'{') {
        return Err(serde_json::Error::custom("an object of names and values must begin with {").into());
    }
    let (mut number, mut counted_to) = (1, 0);
    while !fields.skip(b'}') {
        number += text[counted_to..fields.at].iter().filter(|byte| **byte == b'\n').count() as u64;
        counted_to = fields.at;
        let name: String = fields.next()?;
        fields.skip(b':');
        let written = fields.next::<&RawValue>()?.get();
        let value = match written.as_bytes()[0] {
            _ if keeps_types => written.to_owned(),
            b'n' => {
                let reason = format!("{name:?} is null: remove it, or use \"\" for an empty value");
                return Err(ForeignError::Line(number, reason));
            }
            b'"' => {
                has_text = true;
                serde_json::from_str(written).map_err(|error| {
                    ForeignError::Line(number, format!("in the text of {name:?}: {error}"))
                })?
            }
            first => {
                has_nested |= matches!(first, b'{' | b'[');
                written.to_owned()
            }
        };
        output.write(number, &text_entry(&name, value))?;
        fields.skip(b',');
    }
    if has_text {
        note!(
            "raftmap: texts are imported without their quotes; for a typed map of a client library, use --typed"
        );
    }
    if has_nested {
        note!("raftmap: values that are JSON objects or arrays are imported as JSON text");
    }
    Ok(())
}

/// Reads the fields of an object one by one, so that their positions are known.
struct Fields<'a> {
    text: &'a [u8],
    at: usize,
}

impl<'a> Fields<'a> {
    /// Skips white space, then `symbol`. Returns whether it was there.
    fn skip(&mut self, symbol: u8) -> bool {
        let rest = self.text[self.at..].trim_ascii_start();
        let is_there = rest.first() == Some(&symbol);
        self.at = self.text.len() - rest.len() + usize::from(is_there);
        is_there
    }

    fn next<T: Deserialize<'a>>(&mut self) -> Result<T, ForeignError> {
        let mut values = serde_json::Deserializer::from_slice(&self.text[self.at..]).into_iter();
        let value = values.next().ok_or_else(|| serde_json::Error::custom("a value is missing"))??;
        self.at += values.byte_offset();
        Ok(value)
    }
}
