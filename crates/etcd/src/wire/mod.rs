//! Reads the requests of calls and sends their responses, in gRPC or the JSON of etcd's gateway.

mod body;
mod document;
mod requests;
mod source;
mod stall_timeout;
mod stream;

pub(crate) use self::body::{Reply, ReplyBody};
pub(crate) use self::document::Document;
pub(crate) use self::requests::{Requests, STREAMED_BYTES_MAX};
pub(crate) use self::source::{Source, is_gzip};
pub(crate) use self::stall_timeout::{Holds, record_end, wait_for_reader};
pub(crate) use self::stream::MessageMemory;
