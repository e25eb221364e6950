//! The payloads of `DUMP` and `RESTORE`: the type of a value, the value, the version of the format, and a checksum.

use std::io::{self, ErrorKind};

use bytes::{BufMut, Bytes};

use super::budget::Budget;
use super::checksum::CHECKSUM;
use super::error::{DumpError, Result, ensure};
use super::input::Input;
use super::reader::{Decoder, KEY_METADATA, Server, decoder, is_empty};
use super::skip;
use super::target::{Target, VERSION_OF_REDIS_MAX, VERSION_OF_VALKEY};
use super::value::Value;
use super::writer::Writer;
use crate::collection::Structure;
use crate::limits::ReplyLimit;

/// Why a payload cannot be read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PayloadError {
    VersionOrChecksum,
    /// With the reason.
    Format(String),
    /// It exceeds the limit, or the working memory is short.
    TooLarge,
}

/// The value of a key.
#[derive(Clone, Copy)]
pub(crate) enum Stored<'a> {
    String(&'a [u8]),
    Structure(&'a Structure),
}

/// `None` if nothing is left of the value at this time. Fails with [`ErrorKind::OutOfMemory`] above the limit.
pub(crate) fn write(value: Stored<'_>, now_ms: u64, limit: ReplyLimit) -> io::Result<Option<Bytes>> {
    let mut writer = Writer::new(Vec::new(), Budget::of_bytes(limit.0), Target::default(), now_ms);
    match value {
        Stored::String(string) => writer.string_value(None, string)?,
        Stored::Structure(structure) => writer.structure(None, structure)?,
    }
    Ok((writer.written.keys > 0).then(|| seal(writer.out, writer.written.version)))
}

/// Makes a payload of a type and a value.
pub fn seal(mut body: Vec<u8>, version: u16) -> Bytes {
    body.reserve_exact(size_of::<u16>() + size_of::<u64>());
    body.put_u16_le(version);
    body.put_u64_le(CHECKSUM.checksum(&body));
    // The working memory counts only the length of a reply.
    body.into_boxed_slice().into()
}

/// Decodes a payload into at most about `bytes_max` of memory.
pub(crate) fn read(payload: &[u8], bytes_max: usize) -> Result<Value, PayloadError> {
    let (body, server) = open(payload).ok_or(PayloadError::VersionOrChecksum)?;
    let reason = match value(&mut Input::new(body, Budget::of_bytes(bytes_max)), server) {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(kind)) => format!("values of type {kind} are not supported"),
        Err(DumpError::Io(error)) if error.kind() == ErrorKind::OutOfMemory => {
            return Err(PayloadError::TooLarge);
        }
        Err(DumpError::Damaged(reason)) => reason.to_owned(),
        Err(_) => "the value is incomplete".to_owned(),
    };
    Err(PayloadError::Format(reason))
}

/// Checks the version and the checksum, and returns what precedes them.
fn open(payload: &[u8]) -> Option<(&[u8], Server)> {
    let (summed, checksum) = payload.split_last_chunk()?;
    let (body, version) = summed.split_last_chunk()?;
    let server = match u16::from_le_bytes(*version) {
        ..=VERSION_OF_REDIS_MAX => Server::Redis,
        VERSION_OF_VALKEY => Server::Valkey,
        _ => return None,
    };
    (CHECKSUM.checksum(summed) == u64::from_le_bytes(*checksum)).then_some((body, server))
}

/// The value, or its type if that is not supported.
fn value(input: &mut Input<&[u8]>, server: Server) -> Result<Result<Value, String>> {
    let mut code = input.byte()?;
    if (code, server) == (KEY_METADATA, Server::Redis) {
        skip::key_metadata(input)?;
        code = input.byte()?;
    }
    let value = match decoder(code, server) {
        Some(Decoder::Read(read)) => read(input)?,
        Some(Decoder::Skip(skip)) => return skip(input).map(Err),
        None => return Ok(Err(code.to_string())),
    };
    ensure(input.source.is_empty(), "bytes follow the value")?;
    ensure(!is_empty(&value), "the collection is empty")?;
    if let Value::Stream(stream) = &value {
        ensure(stream.max_deleted_id <= stream.last_id, "a stream has deleted an ID above its last one")?;
    }
    Ok(Ok(value))
}
