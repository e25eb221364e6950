//! Reads the body of a request with a single message, within limits. Discards the rest of a body if the request is
//! refused.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use connectrpc::Protocol;
use connectrpc::envelope::flags;
use http::{HeaderMap, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming};
use raftmap_state::validate::InvalidRequest;
use tokio::time::{timeout, timeout_at};

use super::encoded::SizeLimit;
use crate::api::{Code, Failure};
use crate::front::port::memory::budget::Reservation;
use crate::front::port::status::too_many_operations;

/// In gRPC and Connect streams, each message has a prefix of five bytes: flags, and the length as a big-endian u32.
const PREFIX_BYTES: usize = 5;

/// From this size on, a request gives way if its client stalls in the middle of it.
const STALLING_BYTES_MIN: usize = 32 << 10;

/// Maximum size of a refused request that is still read.
const REST_BYTES_MAX: usize = 32 << 20;
/// Time limit for each piece of it.
const REST_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads the message in a body. `framed` says that it has a prefix, which is kept.
///
/// A length in a prefix or header can only cause an early refusal. Memory is allocated, and `share` grows, for bytes
/// that have arrived.
///
/// # Errors
/// Fails if the body exceeds the limit, contains less or more than one message, is compressed or is interrupted; or if
/// the server's memory budget is used up. The bytes read so far are then released.
pub(crate) async fn take(
    body: &mut Incoming,
    framed: bool,
    limit: SizeLimit,
    share: &Reservation,
) -> Result<Bytes, Failure> {
    let too_large = |actual| {
        InvalidRequest::TooLarge { field: "request", actual, limit: limit.stated_bytes as u64, unit: "bytes" }
            .into()
    };
    let message = take_within(body, framed, limit.encoded_bytes, too_large, share).await?;
    if limit.has_too_many_items(&message) {
        share.shrink(message.len());
        return Err(too_many_operations());
    }
    Ok(message)
}

/// Like [`take`], with a failure of the caller's choice for a message of more than `bytes_max`.
pub(crate) async fn take_within(
    body: &mut Incoming,
    framed: bool,
    bytes_max: usize,
    too_large: impl Fn(u64) -> Failure,
    share: &Reservation,
) -> Result<Bytes, Failure> {
    let mut received = Received::default();
    match fill(&mut received, body, framed, bytes_max, too_large, share).await {
        Ok(()) => Ok(received.into_bytes()),
        Err(failure) => {
            share.shrink(received.len());
            Err(failure)
        }
    }
}

async fn fill(
    received: &mut Received,
    body: &mut Incoming,
    framed: bool,
    bytes_max: usize,
    too_large: impl Fn(u64) -> Failure,
    share: &Reservation,
) -> Result<(), Failure> {
    let check_size =
        move |actual, allowed: usize| if actual <= allowed as u64 { Ok(()) } else { Err(too_large(actual)) };
    let prefix_bytes = if framed { PREFIX_BYTES } else { 0 };
    let body_max = bytes_max.saturating_add(prefix_bytes);
    if let Some(announced) = body.size_hint().exact() {
        check_size(announced, body_max)?;
    }
    while let Some(frame) = next_frame(body, share).await? {
        let frame = frame.map_err(|error| invalid(format!("the request is incomplete: {error}")))?;
        let Ok(data) = frame.into_data() else { continue };
        share.grow_request(data.len())?;
        received.add(data);
        check_size(received.len() as u64, body_max)?;
        if let Some(claimed) = received.claimed().filter(|_| framed) {
            check_size(claimed, bytes_max)?;
        }
    }
    if framed { check_frame(received) } else { Ok(()) }
}

async fn next_frame(
    body: &mut Incoming,
    share: &Reservation,
) -> Result<Option<hyper::Result<Frame<Bytes>>>, Failure> {
    // A request that holds little cannot be in the way.
    if share.bytes() < STALLING_BYTES_MIN {
        return Ok(body.frame().await);
    }
    Box::pin(share.stall.wait_for(body.frame())).await
}

/// Reads and drops the rest of a refused request. Some clients send the whole request before they read the response,
/// and miss a response that ends the request early: for example, curl 7.88 over HTTP/2.
pub(crate) async fn discard(body: &mut Incoming, request: &HeaderMap, deadline: Instant) {
    if waits_for_response(request) {
        return;
    }
    let mut left = REST_BYTES_MAX;
    let rest = async {
        while let Ok(Some(Ok(frame))) = timeout(REST_TIMEOUT, body.frame()).await {
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            match left.checked_sub(bytes) {
                Some(fewer) => left = fewer,
                None => return,
            }
        }
    };
    let _timed_out = timeout_at(deadline.into(), rest).await;
}

/// Whether the client may wait for the response before it sends the rest of the request: in a stream, or with the
/// header `expect`.
fn waits_for_response(request: &HeaderMap) -> bool {
    request.contains_key(header::EXPECT)
        || Protocol::detect(request).is_some_and(|protocol| protocol.is_streaming)
}

fn check_frame(received: &Received) -> Result<(), Failure> {
    let Some(claimed) = received.claimed() else {
        return Err(invalid(format!(
            "the request is incomplete: it has {} of the {PREFIX_BYTES} prefix bytes",
            received.len()
        )));
    };
    if received.bytes()[0] & flags::COMPRESSED != 0 {
        let reason = "compressed requests are not supported (the flag in the prefix of the message)";
        return Err(Failure::not_applied(Code::Unsupported, reason));
    }
    let actual = (received.len() - PREFIX_BYTES) as u64;
    if actual == claimed {
        return Ok(());
    }
    Err(invalid(format!("the prefix announces a message of {claimed} bytes, but {actual} bytes follow")))
}

fn invalid(reason: String) -> Failure {
    Failure::not_applied(Code::Invalid, reason).in_field("request")
}

/// The bytes received so far. A body that arrives in one piece is not copied.
#[derive(Default)]
struct Received {
    first: Bytes,
    all: Option<BytesMut>,
}

impl Received {
    fn add(&mut self, data: Bytes) {
        match &mut self.all {
            Some(all) => all.extend_from_slice(&data),
            None if self.first.is_empty() => self.first = data,
            None => {
                let mut all = BytesMut::with_capacity(self.first.len() + data.len());
                all.extend_from_slice(&self.first);
                all.extend_from_slice(&data);
                self.all = Some(all);
            }
        }
    }

    fn bytes(&self) -> &[u8] {
        self.all.as_ref().map_or(&self.first[..], |all| &all[..])
    }

    fn len(&self) -> usize {
        self.bytes().len()
    }

    /// The length in the prefix, once the prefix has arrived.
    fn claimed(&self) -> Option<u64> {
        let (_, length) = self.bytes().first_chunk::<PREFIX_BYTES>()?.split_first_chunk::<1>()?;
        Some(u64::from(u32::from_be_bytes(length.try_into().ok()?)))
    }

    fn into_bytes(self) -> Bytes {
        self.all.map_or(self.first, BytesMut::freeze)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(pieces: &[&'static [u8]]) -> Received {
        let mut received = Received::default();
        pieces.iter().for_each(|piece| received.add(Bytes::from_static(piece)));
        received
    }

    #[test]
    fn pieces_become_one_body() {
        let received = received(&[b"\0\0", b"\0\0\x03ab", b"c"]);
        assert_eq!(received.claimed(), Some(3));
        assert_eq!(check_frame(&received), Ok(()));
        assert_eq!(received.into_bytes(), &b"\0\0\0\0\x03abc"[..]);
    }

    #[test]
    fn a_body_is_exactly_one_message() {
        for body in [&b""[..], b"\0\0\0\0", b"\0\0\0\0\x02a", b"\0\0\0\0\x01ab"] {
            let failure = check_frame(&received(&[body])).unwrap_err();
            assert_eq!((failure.code, failure.field), (Code::Invalid, Some("request")), "{body:?}");
        }
        assert_eq!(check_frame(&received(&[b"\0\0\0\0\0"])), Ok(()), "an empty message is valid");
    }
}
