//! Reads the messages of a request stream as they arrive.

use std::marker::PhantomData;

use bytes::{Buf, Bytes, BytesMut};
use futures::{Stream, stream};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use raftmap::api::{Code, Failure};
use raftmap::front::HeldMemory;
use raftmap::state::validate::KEY_BYTES_CEILING;
use serde::de::IgnoredAny;

use super::format::{Format, Message, PREFIX_BYTES};
use crate::call::Call;
use crate::error::{self, Error};

/// The largest message. It has at most two keys, which take a third more in JSON.
const MESSAGE_BYTES_MAX: usize = 4 * KEY_BYTES_CEILING;

pub(crate) struct Requests<M> {
    body: Incoming,
    format: Format,
    /// What has arrived of the next messages.
    buffer: BytesMut,
    memory: HeldMemory,
    message: PhantomData<fn() -> M>,
}

impl<M: Message> Requests<M> {
    pub(crate) fn new(body: Incoming, call: &Call) -> Self {
        Self {
            body,
            format: call.format,
            buffer: BytesMut::new(),
            memory: call.http.memory(),
            message: PhantomData,
        }
    }

    /// The next message; `None` when the client has sent all. Dropping the future loses none.
    pub(crate) async fn next(&mut self) -> Result<Option<M>, Error> {
        loop {
            if let Some(message) = self.take_message()? {
                return self.format.decode(message).map(Some);
            }
            self.memory.hold(self.buffer.len())?;
            match self.body.frame().await {
                Some(Ok(frame)) => self.buffer.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
                // The client is gone, which is the usual end of a stream.
                Some(Err(_)) => return Err(error::TIMED_OUT),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(Error::invalid("the request ends within a message")),
            }
        }
    }

    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<M, Error>> + Send {
        stream::try_unfold(self, |mut requests| async {
            Ok(requests.next().await?.map(|next| (next, requests)))
        })
    }

    /// Removes the next message from the buffer, if it is complete.
    fn take_message(&mut self) -> Result<Option<Bytes>, Error> {
        let (prefix_bytes, bytes) = match self.format {
            Format::Grpc => (PREFIX_BYTES, self.grpc_length()?),
            Format::Json => (0, self.json_length()?),
        };
        if bytes.unwrap_or(self.buffer.len()) > MESSAGE_BYTES_MAX {
            let reason = format!("a message of a stream is larger than {MESSAGE_BYTES_MAX} bytes");
            return Err(Failure::not_applied(Code::TooLarge, reason).into());
        }
        let Some(end) = bytes.map(|bytes| prefix_bytes + bytes).filter(|end| *end <= self.buffer.len())
        else {
            return Ok(None);
        };
        // A copy, because a watch keeps its keys for long.
        let message = Bytes::copy_from_slice(&self.buffer[prefix_bytes..end]);
        self.buffer.advance(end);
        Ok(Some(message))
    }

    fn grpc_length(&self) -> Result<Option<usize>, Error> {
        match self.buffer.first_chunk::<PREFIX_BYTES>() {
            None => Ok(None),
            Some([0, length @ ..]) => Ok(Some(u32::from_be_bytes(*length) as usize)),
            Some(_) => Err(Error::unsupported("compressed requests are not supported")),
        }
    }

    /// JSON messages follow each other, with or without white space.
    fn json_length(&mut self) -> Result<Option<usize>, Error> {
        self.buffer.advance(self.buffer.len() - self.buffer.trim_ascii_start().len());
        let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<IgnoredAny>();
        match values.next() {
            Some(Ok(_)) => Ok(Some(values.byte_offset())),
            Some(Err(error)) if !error.is_eof() => Err(Error::invalid(format!("malformed JSON: {error}"))),
            _ => Ok(None),
        }
    }
}
