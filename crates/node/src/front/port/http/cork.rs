//! Combines the writes of a connection, and shows its reads to the [guard against floods](super::floods).
//!
//! `h2` flushes after each response of 256 bytes or more, which takes a system call and a TLS record. A corked
//! connection ignores these flushes. Its owner flushes once, when `h2` has nothing more to write. That gives 256
//! clients of the etcd port 1.2 times the rate of gets.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use raftmap_state::locked;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::floods::{FloodGuard, Reading};

/// Writes are collected up to this size: four frames of the usual size, with their headers.
const BUFFER_BYTES: usize = 4 * ((16 << 10) + 9);
/// A larger buffer is freed once it is sent, since most connections are idle.
const KEPT_BYTES_MAX: usize = 4 << 10;

/// A connection that is flushed only by [`Self::poll_uncork`] and at shutdown. Clones share it.
pub(super) struct Corked<I>(Arc<Mutex<Socket<I>>>);

struct Socket<I> {
    io: I,
    unsent: BytesMut,
    guard: FloodGuard,
}

impl<I> Clone for Corked<I> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<I: AsyncWrite + Unpin> Corked<I> {
    pub(super) fn new(io: I) -> Self {
        Self(Arc::new(Mutex::new(Socket { io, unsent: BytesMut::new(), guard: FloodGuard::default() })))
    }

    /// See [`FloodGuard::begin_poll`].
    pub(super) fn begin_poll(&self, frames_sent: u64) {
        locked(&self.0).guard.begin_poll(frames_sent);
    }

    /// Sends what was written. Call it from the task that writes, each time before that task waits.
    pub(super) fn poll_uncork(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = locked(&self.0);
        let is_large = socket.unsent.capacity() > KEPT_BYTES_MAX;
        ready!(socket.poll_send(cx))?;
        if is_large {
            socket.unsent = BytesMut::new();
        }
        let flushed = Pin::new(&mut socket.io).poll_flush(cx);
        socket.wrote(flushed, cx)
    }

    /// Takes the connection out.
    pub(super) fn replace(&self, with: I) -> I {
        std::mem::replace(&mut locked(&self.0).io, with)
    }
}

impl<I: AsyncWrite + Unpin> Socket<I> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut sent = 0;
        while sent < self.unsent.len() {
            let written = Pin::new(&mut self.io).poll_write(cx, &self.unsent[sent..]);
            match self.wrote(written, cx)? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(bytes) => sent += bytes,
                Poll::Pending => {
                    self.unsent.advance(sent);
                    return Poll::Pending;
                }
            }
        }
        self.unsent.clear();
        Poll::Ready(Ok(()))
    }

    fn wrote<T>(&mut self, result: Poll<T>, cx: &mut Context<'_>) -> Poll<T> {
        if self.guard.wrote(result.is_pending()) {
            cx.waker().wake_by_ref();
        }
        result
    }
}

impl<I: AsyncRead + AsyncWrite + Unpin> AsyncRead for Corked<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (mut socket, before) = (locked(&self.0), buffer.filled().len());
        match socket.guard.reading() {
            Reading::Allowed => {
                ready!(Pin::new(&mut socket.io).poll_read(cx, buffer))?;
                return Poll::Ready(socket.guard.read(&buffer.filled()[before..]));
            }
            Reading::AfterOtherTasks => cx.waker().wake_by_ref(),
            Reading::AfterTheClientReads => {}
        }
        Poll::Pending
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Corked<I> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let (mut socket, bytes) = (locked(&self.0), slices.iter().map(|slice| slice.len()).sum::<usize>());
        if socket.unsent.len() + bytes > BUFFER_BYTES {
            ready!(socket.poll_send(cx))?;
        }
        if bytes >= BUFFER_BYTES {
            let written = Pin::new(&mut socket.io).poll_write_vectored(cx, slices);
            return socket.wrote(written, cx);
        }
        let room = if socket.unsent.len() + bytes > KEPT_BYTES_MAX { BUFFER_BYTES } else { KEPT_BYTES_MAX };
        let more = room - socket.unsent.len();
        socket.unsent.reserve(more);
        slices.iter().for_each(|slice| socket.unsent.extend_from_slice(slice));
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = locked(&self.0);
        ready!(socket.poll_send(cx))?;
        Pin::new(&mut socket.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn writes_are_sent_together_when_uncorked_and_at_shutdown() {
        let (near, mut far) = duplex(1024);
        let mut corked = Corked::new(near);
        for response in ["one ", "two"] {
            corked.write_all(response.as_bytes()).await.unwrap();
            corked.flush().await.unwrap();
        }
        let mut received = Vec::new();
        assert!(far.read_buf(&mut received).now_or_never().is_none());
        poll_fn(|cx| corked.poll_uncork(cx)).await.unwrap();
        far.read_buf(&mut received).await.unwrap();
        assert_eq!(received, b"one two");

        corked.write_all(b" three").await.unwrap();
        corked.shutdown().await.unwrap();
        far.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"one two three");
    }
}
