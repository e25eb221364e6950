//! The two formats of messages: gRPC, and the JSON of etcd's gateway.

mod body;
mod document;
mod fields;
mod format;
mod requests;
mod rows;
mod source;
mod stream;

pub(crate) use self::body::{Reply, ReplyBody};
pub(crate) use self::document::Document;
pub(crate) use self::format::{Field, Format, Message, key_value, known};
pub(crate) use self::requests::{Requests, STREAMED_BYTES_MAX};
pub(crate) use self::rows::RowsWriter;
pub(crate) use self::source::{Source, is_gzip};
pub(crate) use self::stream::MessageMemory;
