//! Reads the messages of a request stream as they arrive.
//!
//! A task takes them from the connection at once, since HTTP/2 closes a connection on which many small frames wait.

use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::{Stream, stream};
use metrics::Counter;
use raftmap_node::api::{Code, Failure};
use raftmap_node::front::HeldMemory;
use raftmap_state::locked;
use raftmap_state::validate::KEY_BYTES_CEILING;
use serde::de::IgnoredAny;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::source::{Source, gunzip};
use crate::call::Call;
use crate::encoding::format::{Format, Message, PREFIX_BYTES};
use crate::error::Error;

/// The largest message. It has at most two keys, which take a third more in JSON.
pub(crate) const STREAMED_BYTES_MAX: usize = 4 * KEY_BYTES_CEILING;

/// The most that is read ahead: a million renewals.
const UNREAD_BYTES_MAX: usize = 16 << 20;
/// Up to this size it is not counted, so that a few renewals never wait for memory.
const UNCOUNTED_BYTES_MAX: usize = 4 << 10;
/// How often a stream that cannot read ahead tries again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct Requests<M> {
    inbox: Arc<Inbox>,
    format: Format,
    is_gzip: bool,
    /// What is still to come of a message that is too large.
    skipped_bytes: usize,
    _reader: AbortOnDropHandle<()>,
    message: PhantomData<fn() -> M>,
}

struct Inbox {
    unread: Mutex<Unread>,
    memory: HeldMemory,
    arrived: Notify,
}

#[derive(Default)]
struct Unread {
    bytes: BytesMut,
    /// How many bytes have arrived since the start of the stream.
    total_bytes: u64,
    end: Option<Result<(), Error>>,
}

impl Inbox {
    /// Counts the unread bytes. Returns whether there is room for more.
    fn count(&self, unread: &Unread) -> bool {
        let bytes = unread.bytes.len();
        self.memory.hold(bytes.saturating_sub(UNCOUNTED_BYTES_MAX)).is_ok() && bytes < UNREAD_BYTES_MAX
    }

    async fn fill(self: Arc<Self>, mut source: Source, received_bytes: Counter) {
        let end = loop {
            match source.next().await {
                Ok(Some(data)) => {
                    let mut unread = locked(&self.unread);
                    unread.bytes.extend_from_slice(&data);
                    unread.total_bytes += data.len() as u64;
                    received_bytes.increment(data.len() as u64);
                }
                end => break end.map(drop),
            }
            self.arrived.notify_one();
            while !self.count(&locked(&self.unread)) {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        locked(&self.unread).end = Some(end);
        self.arrived.notify_one();
    }
}

impl<M: Message> Requests<M> {
    pub(crate) fn new(source: Source, call: &Call) -> Self {
        let inbox =
            Arc::new(Inbox { unread: Mutex::default(), memory: call.http.memory(), arrived: Notify::new() });
        let reader = AbortOnDropHandle::new(tokio::spawn(
            Arc::clone(&inbox).fill(source, call.shared.meters.received_bytes.clone()),
        ));
        Self {
            inbox,
            format: call.format,
            is_gzip: call.is_gzip,
            skipped_bytes: 0,
            _reader: reader,
            message: PhantomData,
        }
    }

    /// The next message, or why it is invalid; `None` when the client has sent all. The outer error means that no further
    /// message can be read. Dropping the future loses none.
    pub(crate) async fn next(&mut self) -> Result<Option<Result<M, Error>>, Error> {
        let inbox = Arc::clone(&self.inbox);
        loop {
            {
                let mut unread = locked(&inbox.unread);
                let message = self.take_message(&mut unread.bytes)?;
                if unread.bytes.is_empty() {
                    unread.bytes = BytesMut::new();
                }
                inbox.count(&unread);
                match (message, unread.end.clone().transpose()) {
                    (Some(message), _) => {
                        return Ok(Some(message.and_then(|bytes| self.format.decode(bytes))));
                    }
                    (None, Err(error)) => return Err(error),
                    (None, Ok(Some(()))) if unread.bytes.is_empty() => return Ok(None),
                    (None, Ok(Some(()))) => return Err(Error::invalid("the request ends within a message")),
                    (None, Ok(None)) => {}
                }
            }
            inbox.arrived.notified().await;
        }
    }

    /// How many bytes of the stream were taken as messages, and how many have arrived.
    pub(crate) fn positions(&self) -> (u64, u64) {
        let unread = locked(&self.inbox.unread);
        (unread.total_bytes - unread.bytes.len() as u64, unread.total_bytes)
    }

    /// The messages, up to the first invalid one.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<M, Error>> + Send {
        stream::try_unfold(self, |mut requests| async {
            Ok(requests.next().await?.transpose()?.map(|next| (next, requests)))
        })
    }

    /// Removes the next message from `unread`, if it is complete or too large.
    fn take_message(&mut self, unread: &mut BytesMut) -> Result<Option<Result<Bytes, Error>>, Error> {
        let skipped = self.skipped_bytes.min(unread.len());
        unread.advance(skipped);
        self.skipped_bytes -= skipped;
        let (prefix_bytes, bytes) = match self.format {
            Format::Grpc => (PREFIX_BYTES, grpc_length(unread, self.is_gzip)?),
            Format::Json => (0, json_length(unread)?),
        };
        if bytes.unwrap_or(unread.len()) > STREAMED_BYTES_MAX {
            let reason = format!("a message of a stream is larger than {STREAMED_BYTES_MAX} bytes");
            let error = Error::from(Failure::not_applied(Code::TooLarge, reason));
            let Some(bytes) = bytes else { return Err(error) };
            self.skipped_bytes = prefix_bytes + bytes;
            return Ok(Some(Err(error)));
        }
        let Some(end) = bytes.map(|bytes| prefix_bytes + bytes).filter(|end| *end <= unread.len()) else {
            return Ok(None);
        };
        let message = match unread[..end].split_at(prefix_bytes) {
            ([1, ..], compressed) => gunzip(compressed, STREAMED_BYTES_MAX, |_| Ok(())),
            // A copy, because a watch keeps its keys for long.
            (_, message) => Ok(Bytes::copy_from_slice(message)),
        };
        unread.advance(end);
        Ok(Some(message))
    }
}

fn grpc_length(unread: &[u8], is_gzip: bool) -> Result<Option<usize>, Error> {
    match unread.first_chunk::<PREFIX_BYTES>() {
        None => Ok(None),
        Some([flag, length @ ..]) if *flag <= u8::from(is_gzip) => {
            Ok(Some(u32::from_be_bytes(*length) as usize))
        }
        Some(_) => Err(Error::unsupported("a compressed message needs the header grpc-encoding: gzip")),
    }
}

/// JSON messages follow each other, with or without white space.
fn json_length(unread: &mut BytesMut) -> Result<Option<usize>, Error> {
    unread.advance(unread.len() - unread.trim_ascii_start().len());
    let mut values = serde_json::Deserializer::from_slice(unread).into_iter::<IgnoredAny>();
    match values.next() {
        Some(Ok(_)) => Ok(Some(values.byte_offset())),
        Some(Err(error)) if !error.is_eof() => Err(Error::invalid(format!("malformed JSON: {error}"))),
        _ => Ok(None),
    }
}
