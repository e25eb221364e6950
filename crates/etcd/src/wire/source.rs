//! Where the bytes of a request come from, and their decompression.

use std::io::Read;

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use http::HeaderMap;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use raftmap_node::api::{Code, Failure};
use raftmap_node::front::HeldMemory;
use tokio::sync::mpsc;

use crate::call::Call;
use crate::encoding::format::{Format, PREFIX_BYTES};
use crate::error::{self, Error};

/// Memory is reserved for this much of a message before it is decompressed.
const STEP_BYTES: usize = 64 << 10;

pub(crate) enum Source {
    Http(Incoming),
    /// The messages of a WebSocket.
    Socket(mpsc::Receiver<Bytes>),
}

/// Whether the messages of a request may be compressed with gzip.
pub(crate) fn is_gzip(format: Format, headers: &HeaderMap) -> Result<bool, Error> {
    let (own, other) = match format {
        Format::Grpc => ("grpc-encoding", "content-encoding"),
        Format::Json => ("content-encoding", "grpc-encoding"),
    };
    let [own, other] = [own, other].map(|name| headers.get(name).filter(|value| *value != "identity"));
    match (own, other) {
        (None, None) => Ok(false),
        (Some(name), None) if name.as_bytes().eq_ignore_ascii_case(b"gzip") => Ok(true),
        _ => Err(Error::unsupported("requests can only be compressed with gzip")),
    }
}

/// Decompresses a message of at most `bytes_max`. `hold` reserves memory for its size so far.
pub(super) fn gunzip(
    bytes: &[u8],
    bytes_max: usize,
    hold: impl Fn(usize) -> Result<(), Failure>,
) -> Result<Bytes, Error> {
    let (mut decoder, mut message) = (MultiGzDecoder::new(bytes), Vec::new());
    loop {
        hold(message.len() + STEP_BYTES)?;
        let read = decoder.by_ref().take(STEP_BYTES as u64).read_to_end(&mut message);
        let read = read.map_err(|error| Error::invalid(format!("malformed gzip: {error}")))?;
        if message.len() > bytes_max {
            let reason = format!("the decompressed request is larger than {bytes_max} bytes");
            return Err(Failure::not_applied(Code::TooLarge, reason).into());
        }
        if read < STEP_BYTES {
            return Ok(message.into());
        }
    }
}

impl Source {
    /// The next bytes of a stream; `None` at its end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        match self {
            // The client is gone, which is the usual end of a stream.
            Self::Http(body) => Ok(body
                .frame()
                .await
                .transpose()
                .map_err(|_| error::TIMED_OUT)?
                .map(|frame| frame.into_data().unwrap_or_default())),
            Self::Socket(messages) => Ok(messages.recv().await),
        }
    }

    /// Reads the only message, and adds it to `memory`.
    pub(crate) async fn message(&mut self, call: &Call, memory: &HeldMemory) -> Result<Bytes, Error> {
        let Self::Http(body) = self else { return self.next().await?.ok_or(error::TIMED_OUT) };
        let is_grpc = call.format == Format::Grpc;
        let bytes = call.http.read_message(body, is_grpc && !call.is_gzip, memory).await?;
        call.shared.meters.received_bytes.increment(bytes.len() as u64);
        if !call.is_gzip {
            return Ok(call.format.without_prefix(&bytes));
        }
        let has_length =
            |length: &[u8; 4]| u32::from_be_bytes(*length) as usize == bytes.len() - PREFIX_BYTES;
        let compressed = match bytes.split_first_chunk::<PREFIX_BYTES>() {
            _ if !is_grpc => &bytes[..],
            Some(([0, length @ ..], _)) if has_length(length) => {
                return Ok(call.format.without_prefix(&bytes));
            }
            Some(([1, length @ ..], compressed)) if has_length(length) => compressed,
            _ => return Err(Error::invalid("the request does not have exactly one message")),
        };
        gunzip(compressed, call.http.message_bytes_max(is_grpc), |held| memory.hold(bytes.len() + held))
    }
}
