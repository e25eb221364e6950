//! Streams of messages from a server: the pages of a scan, the parts of a backup, the changes of a watch.

use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream;
use futures::{Stream, StreamExt};
use tokio::time::Instant;

use crate::calls::StreamingCall;
use crate::message_stream::MessageStream;
use crate::retry::Failed;
use crate::servers::Server;

/// The messages of one call, with a timeout for each.
pub(crate) struct Messages<T> {
    server: Server,
    /// The first message, which was already read to open the stream.
    first: Option<T>,
    /// The mutex is never locked, only accessed by `get_mut`. It makes this type `Sync`, which the boxed stream is not.
    rest: Mutex<MessageStream<T>>,
}

impl<T: Send + 'static> Messages<T> {
    /// Makes a call at `server` and waits for its first message until `until`. Each further message may take up to
    /// `timeout`.
    pub(crate) async fn open(
        server: Server,
        request: &impl StreamingCall<Message = T>,
        until: Instant,
        timeout: Duration,
    ) -> Result<Self, Failed> {
        let began = Instant::now();
        let opened = tokio::time::timeout_at(until, receive_first(&server, request, until)).await;
        let opened = opened.unwrap_or_else(|_| Err(Failed::timed_out(server.name(), true, until - began)));
        let (first, rest) = opened.map_err(Failed::of_read)?;
        let rest = Mutex::new(within(timeout, rest, server.name().to_owned()));
        Ok(Self { server, first: Some(first), rest })
    }

    /// The first message, unless it was already taken.
    pub(crate) fn first(&self) -> Option<&T> {
        self.first.as_ref()
    }

    /// The server that sends the messages.
    pub(crate) fn server(&self) -> &Server {
        &self.server
    }
}

async fn receive_first<C: StreamingCall>(
    server: &Server,
    request: &C,
    until: Instant,
) -> Result<(C::Message, MessageStream<C::Message>), Failed> {
    let mut messages = server.open(request, until).await?;
    match messages.next().await {
        Some(first) => Ok((first?, messages)),
        None => Err(Failed::lost(server.name(), "the stream ended without a message")),
    }
}

/// The same messages, with a timeout for each.
fn within<T: Send + 'static>(
    timeout: Duration,
    messages: MessageStream<T>,
    server: String,
) -> MessageStream<T> {
    stream::unfold((messages, server), move |(mut messages, server)| async move {
        let message = match tokio::time::timeout(timeout, messages.next()).await {
            Ok(message) => message?,
            Err(_) => Err(Failed::timed_out(&server, true, timeout)),
        };
        Some((message, (messages, server)))
    })
    .boxed()
}

impl<T: Unpin> Stream for Messages<T> {
    type Item = Result<T, Failed>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.first.take() {
            Some(first) => Poll::Ready(Some(Ok(first))),
            None => self.rest.get_mut().unwrap_or_else(PoisonError::into_inner).poll_next_unpin(cx),
        }
    }
}
