//! Encodes and decodes single messages, for gRPC and for the JSON of etcd's gateway.

use buffa::{EnumValue, Enumeration, MessageName};
use bytes::{BufMut, Bytes};
use http::{HeaderMap, HeaderValue, header};
use raftmap_etcd_proto::mvccpb;
use raftmap_state::versioned::KeyValue;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::fields;
use crate::error::Error;

/// In gRPC, each message has a prefix: a byte of flags, and the length as a big-endian u32.
pub(crate) const PREFIX_BYTES: usize = 5;

/// A message that has both formats.
pub(crate) trait Message:
    buffa::Message + MessageName + Serialize + DeserializeOwned + 'static
{
}

impl<M: buffa::Message + MessageName + Serialize + DeserializeOwned + 'static> Message for M {}

/// The number and the name of a field.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field(pub(crate) u8, pub(crate) &'static str);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Grpc,
    Json,
}

impl Format {
    /// The format of a request. Clients of the gateway name all kinds of content types, or none.
    pub(crate) fn of(request: &HeaderMap) -> Self {
        match request.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes) {
            Some(b"application/grpc" | b"application/grpc+proto") => Self::Grpc,
            _ => Self::Json,
        }
    }

    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Self::Grpc => "application/grpc",
            Self::Json => "application/json",
        }
    }

    /// The message in a body that has exactly one. It is copied, since a slice would keep the connection's whole read
    /// buffer while the call runs.
    pub(crate) fn without_prefix(self, body: &Bytes) -> Bytes {
        match self {
            Self::Grpc => Bytes::copy_from_slice(&body[PREFIX_BYTES..]),
            Self::Json => body.clone(),
        }
    }

    /// Decodes a request. It must have no field that this server does not know.
    pub(crate) fn decode<M: Message>(self, mut bytes: Bytes) -> Result<M, Error> {
        let malformed =
            |error: &dyn std::fmt::Display| Error::invalid(format!("malformed {}: {error}", M::NAME));
        match self {
            Self::Grpc => {
                fields::check_binary(M::FULL_NAME, &bytes)?;
                M::decode(&mut bytes).map_err(|error| malformed(&error))
            }
            Self::Json if bytes.trim_ascii().is_empty() => Ok(M::default()),
            Self::Json => {
                let value: Value = serde_json::from_slice(&bytes).map_err(|error| malformed(&error))?;
                serde_json::from_value(fields::check_json(M::FULL_NAME, value)?)
                    .map_err(|error| malformed(&error))
            }
        }
    }

    pub(crate) fn encode(self, message: &impl Message) -> Bytes {
        match self {
            Self::Grpc => framed(message),
            Self::Json => to_json(b"", message, b""),
        }
    }

    /// Encodes a message of a stream. In JSON, each is a line.
    pub(crate) fn encode_in_stream(self, message: &impl Message) -> Bytes {
        match self {
            Self::Grpc => framed(message),
            Self::Json => to_json(b"{\"result\":", message, b"}\n"),
        }
    }
}

pub(crate) fn put_prefix(out: &mut Vec<u8>, message_bytes: u32) {
    out.put_u8(0);
    out.put_u32(message_bytes);
}

fn framed(message: &impl Message) -> Bytes {
    let bytes = message.encoded_len();
    let mut out = Vec::with_capacity(PREFIX_BYTES + bytes as usize);
    put_prefix(&mut out, bytes);
    message.encode(&mut out);
    out.into()
}

pub(crate) fn put_json(out: &mut Vec<u8>, message: &impl Message) {
    serde_json::to_writer(out, message).expect("every message has a form in JSON");
}

fn to_json(before: &[u8], message: &impl Message, after: &[u8]) -> Bytes {
    let mut out = before.to_vec();
    put_json(&mut out, message);
    out.extend_from_slice(after);
    out.into()
}

/// The value of an enum field, which must be one that this server knows.
pub(crate) fn known<E: Enumeration>(field: &str, value: EnumValue<E>) -> Result<E, Error> {
    value
        .as_known()
        .ok_or_else(|| Error::invalid(format!("{field} has the unknown value {}", value.to_i32())))
}

pub(crate) fn key_value(row: KeyValue) -> mvccpb::KeyValue {
    let KeyValue { key, value, create_revision, mod_revision, version, lease } = row;
    mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease }
}
