//! Refuses requests with fields that this server does not know. A later version of etcd may add a condition, and a
//! client may misspell one: ignoring it would do what the client wanted to prevent.
//!
//! Unknown fields pass where they cannot change the meaning: with a default value, which protobuf does not tell from an
//! absent one, and in requests without parameters.

use buffa::encoding::{Tag, WireType, decode_varint, skip_field};
use raftmap_etcd_proto::fields;
use serde_json::{Map, Value, json};

use crate::error::Error;

/// The deepest nesting of messages that is checked. Decoding refuses anything deeper.
const DEPTH_MAX: u32 = buffa::RECURSION_LIMIT;

/// The most characters of an unknown name that an error repeats.
const SHOWN_CHARS_MAX: usize = 40;

/// Whether a request has no parameters that matter. PHP sends a placeholder in those, since it has no empty object.
fn ignores_unknown(message: &str) -> bool {
    fields(message).is_empty() || message == "etcdserverpb.MemberListRequest"
}

fn is_default(value: &Value) -> bool {
    [json!(false), json!(0), json!(""), json!([])].contains(value)
}

/// Checks an encoded message of this type. What is malformed is left to the decoder.
pub(super) fn check_binary(message: &str, bytes: &[u8]) -> Result<(), Error> {
    match unknown_number(message, bytes, 0) {
        Some((message, number)) => {
            Err(Error::invalid(format!("field {number} of {message} is not supported")))
        }
        None => Ok(()),
    }
}

/// The first unknown field, with the type of its message.
fn unknown_number<'a>(message: &'a str, mut bytes: &[u8], depth: u32) -> Option<(&'a str, u32)> {
    let known = fields(message);
    while !bytes.is_empty() && depth <= DEPTH_MAX {
        let tag = Tag::decode(&mut bytes).ok()?;
        let Some(field) = known.iter().find(|field| field.number == tag.field_number()) else {
            let is_default = matches!(tag.wire_type(), WireType::Varint | WireType::LengthDelimited)
                && bytes.first() == Some(&0);
            if !is_default && !ignores_unknown(message) {
                return Some((message, tag.field_number()));
            }
            skip_field(tag, &mut bytes).ok()?;
            continue;
        };
        match field.message.filter(|_| tag.wire_type() == WireType::LengthDelimited) {
            None => skip_field(tag, &mut bytes).ok()?,
            Some(inner) => {
                let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                let (content, rest) = bytes.split_at_checked(length)?;
                if let Some(unknown) = unknown_number(inner, content, depth + 1) {
                    return Some(unknown);
                }
                bytes = rest;
            }
        }
    }
    None
}

/// Checks a message of this type in JSON. Returns it with the names that the decoder expects, and without nulls.
pub(super) fn check_json(message: &str, value: Value) -> Result<Value, Error> {
    let object = match value {
        Value::Object(object) => object,
        Value::Array(items) => return items.into_iter().map(|item| check_json(message, item)).collect(),
        other => return Ok(other),
    };
    let mut checked = Map::new();
    for (name, value) in object.into_iter().filter(|(_, value)| !value.is_null()) {
        let Some(field) =
            fields(message).iter().find(|field| [field.name, field.camel_case].contains(&&*name))
        else {
            if is_default(&value) || ignores_unknown(message) {
                continue;
            }
            let shown: String = name.chars().take(SHOWN_CHARS_MAX).collect();
            return Err(Error::invalid(format!("{message} has no field {shown:?}")));
        };
        let value = if let Some(inner) = field.message { check_json(inner, value)? } else { value };
        if checked.insert(field.name.to_owned(), value).is_some() {
            return Err(Error::invalid(format!("{message} has the field {:?} twice", field.name)));
        }
    }
    Ok(Value::Object(checked))
}
