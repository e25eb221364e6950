//! The responses of a `Pipeline` stream while they wait to be sent.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use connectrpc::ConnectError;
use futures::Stream;
use raftmap_proto::v1;
use tokio::sync::mpsc;

use crate::front::budget::Share;

/// Number and size of the responses that are ready but not sent yet.
#[derive(Default)]
pub(super) struct Unsent {
    pub(super) count: AtomicUsize,
    pub(super) bytes: AtomicUsize,
}

/// A response, and its size.
pub(super) type SizedResponse = (v1::TaggedResponse, usize);

/// The stream of responses. Each message contains all that are ready, up to the maximum size of a single response.
pub(super) struct Responses {
    pub(super) receiver: mpsc::UnboundedReceiver<Result<SizedResponse, ConnectError>>,
    pub(super) unsent: Arc<Unsent>,
    pub(super) share: Arc<Share>,
    /// A response that did not fit into the last message, or the error that ends the stream.
    pub(super) held_back: Option<Result<SizedResponse, ConnectError>>,
    /// Size of the last message. It counts as unsent until the next one is requested.
    pub(super) bytes_being_sent: usize,
    pub(super) message_bytes_max: usize,
    pub(super) members_index: Box<dyn Fn() -> u64 + Send>,
    /// The last members index that was sent to the client.
    pub(super) sent_members_index: u64,
}

impl Responses {
    /// Returns the members index if it changed since the last message, else 0.
    fn changed_members_index(&mut self) -> u64 {
        let index = (self.members_index)();
        if std::mem::replace(&mut self.sent_members_index, index) == index { 0 } else { index }
    }

    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<SizedResponse, ConnectError>>> {
        match self.held_back.take() {
            Some(answer) => Poll::Ready(Some(answer)),
            None => self.receiver.poll_recv(cx),
        }
    }
}

impl Stream for Responses {
    type Item = Result<v1::PipelineResponse, ConnectError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let sent = std::mem::take(&mut self.bytes_being_sent);
        self.unsent.bytes.fetch_sub(sent, Ordering::Relaxed);
        self.share.shrink(sent);
        let mut message = v1::PipelineResponse::default();
        let mut message_bytes = 0;
        loop {
            match self.poll_response(cx) {
                Poll::Ready(Some(Ok((response, bytes)))) => {
                    if !message.responses.is_empty() && message_bytes + bytes > self.message_bytes_max {
                        self.held_back = Some(Ok((response, bytes)));
                        break;
                    }
                    self.unsent.count.fetch_sub(1, Ordering::Relaxed);
                    message_bytes += bytes;
                    message.responses.push(response);
                }
                Poll::Ready(Some(Err(error))) if message.responses.is_empty() => {
                    return Poll::Ready(Some(Err(error)));
                }
                Poll::Ready(Some(Err(error))) => {
                    self.held_back = Some(Err(error));
                    break;
                }
                Poll::Ready(None) if message.responses.is_empty() => return Poll::Ready(None),
                Poll::Pending if message.responses.is_empty() => return Poll::Pending,
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        self.bytes_being_sent = message_bytes;
        message.membership_index = self.changed_members_index();
        Poll::Ready(Some(Ok(message)))
    }
}
