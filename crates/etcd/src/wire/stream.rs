//! Sends a stream of messages, and limits the memory that clients hold by not reading them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use raftmap_node::api::Failure;
use raftmap_node::front::HeldMemory;
use serde_json::json;
use tokio::sync::mpsc::{self, Sender};

use super::body::{PIECE_BYTES_MAX, Reply};
use super::stall_timeout::{Holds, check_not_taken, record_end, wait_for_reader};
use crate::call::Call;
use crate::encoding::format::{Format, Message};
use crate::error::{self, Error};

/// Messages up to this size are not counted. So lease renewals and small events never wait for other clients.
const UNCOUNTED_BYTES_MAX: usize = 16 << 10;

/// The most that is counted for one message, if memory is ample. A revision can be larger than all memory for streams,
/// and must still be sent.
const COUNTED_BYTES_MAX: usize = 48 << 20;

/// The memory of the message that a stream is sending.
pub(crate) struct MessageMemory {
    held: HeldMemory,
    timeout: Duration,
}

impl MessageMemory {
    pub(crate) fn new(call: &Call) -> Self {
        Self { held: call.http.stream_memory(), timeout: call.shared.stall_timeout }
    }

    pub(crate) fn try_hold(&self, bytes: usize) -> bool {
        self.held.hold(Self::counted(bytes)).is_ok()
    }

    /// Waits for the memory.
    pub(crate) async fn hold(&self, bytes: usize) -> Result<(), Failure> {
        self.held.hold_within(Self::counted(bytes), self.timeout).await
    }

    pub(crate) fn release(&self) {
        self.try_hold(0);
    }

    pub(crate) fn counted(bytes: usize) -> usize {
        if bytes <= UNCOUNTED_BYTES_MAX {
            0
        } else {
            bytes.min(raftmap_node::memory::scaled(COUNTED_BYTES_MAX))
        }
    }
}

impl Reply {
    /// A stream of messages. The next one is produced when the client has room for it. The stream ends after an error,
    /// and when the call is [interrupted](Call::interrupted).
    pub(crate) fn stream<M: Message>(
        call: &Arc<Call>,
        messages: impl Stream<Item = Result<M, Error>> + Send + 'static,
    ) -> Self {
        Self::stream_holding(call, Holds::Nothing, messages)
    }

    /// Like [`Self::stream`], for messages that hold more than their memory.
    pub(crate) fn stream_holding<M: Message>(
        call: &Arc<Call>,
        holds: Holds<'static>,
        messages: impl Stream<Item = Result<M, Error>> + Send + 'static,
    ) -> Self {
        let (format, state) = (call.format, (Box::pin(messages), MessageMemory::new(call)));
        let encoded = stream::try_unfold(state, move |(mut messages, memory)| async move {
            memory.release();
            let Some(message) = messages.next().await.transpose()? else { return Ok(None) };
            let bytes = format.encode_in_stream(&message);
            drop(message);
            memory.hold(bytes.len()).await?;
            Ok(Some((bytes, (messages, memory))))
        });
        Self::encoded_stream(call, holds, encoded)
    }

    /// Like [`Self::stream`], for items that are encoded and counted already: one message, or in gRPC several.
    pub(crate) fn encoded_stream(
        call: &Arc<Call>,
        holds: Holds<'static>,
        messages: impl Stream<Item = Result<Bytes, Error>> + Send + 'static,
    ) -> Self {
        let (call, format, (sender, pieces)) = (Arc::clone(call), call.format, mpsc::channel(1));
        // A task, because the body is not polled while the client reads nothing.
        let producer = tokio::spawn(async move {
            let ended = tokio::select! {
                biased;
                () = sender.closed() => Ok(()),
                error = call.interrupted() => Err(error),
                ended = send_all(&call, holds, messages, &sender) => ended,
            };
            ended.and_then(|()| check_not_taken(&call)).map_err(|error| end_with(&call, call.reported(error)))
        });
        let pieces = stream::unfold(Some((pieces, producer)), move |state| async move {
            let (mut pieces, producer) = state?;
            if let Some(piece) = pieces.recv().await {
                return Some((Ok(piece), Some((pieces, producer))));
            }
            let error = producer.await.unwrap_or(Err(error::STOPPED)).err()?;
            Some((if format == Format::Json { Ok(json_error(&error)) } else { Err(error) }, None))
        });
        Self::in_pieces(pieces)
    }
}

async fn send_all(
    call: &Call,
    holds: Holds<'_>,
    messages: impl Stream<Item = Result<Bytes, Error>>,
    sender: &Sender<Bytes>,
) -> Result<(), Error> {
    let mut messages = pin!(messages);
    while let Ok(mut room) = sender.reserve().await {
        let Some(bytes) = messages.next().await.transpose()? else { break };
        if bytes.len() <= UNCOUNTED_BYTES_MAX {
            room.send(bytes);
            continue;
        }
        // A client of the gateway may take each piece for a whole message.
        let piece_bytes = if call.format == Format::Json { bytes.len() } else { PIECE_BYTES_MAX };
        for piece in bytes.chunks(piece_bytes) {
            // A slice would keep the whole message in memory after the stream has ended.
            room.send(Bytes::copy_from_slice(piece));
            let Ok(next) = wait_for_reader(&call.shared, holds, sender.reserve()).await? else {
                return Ok(());
            };
            room = next;
        }
    }
    Ok(())
}

/// Records why a stream ends, and returns the error for its client.
fn end_with(call: &Call, error: Error) -> Error {
    record_end(call, "etcd stream", &error);
    // Go's client does not resume its watches after "no leader", which is only for those that ask for it.
    if error.message == error::NO_LEADER.message && !call.requires_leader { error::TIMED_OUT } else { error }
}

/// The last line of a JSON stream that fails.
fn json_error(error: &Error) -> Bytes {
    let status = error.status.in_http();
    let error = json!({
        "grpc_code": error.status as u8,
        "http_code": status.as_u16(),
        "message": error.message,
        "http_status": status.canonical_reason(),
    });
    format!("{}\n", json!({ "error": error })).into()
}
