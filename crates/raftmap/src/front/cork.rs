//! Combines the writes of a connection.
//!
//! `h2` flushes after each response of 256 bytes or more, which takes a system call and a TLS record. A corked
//! connection ignores these flushes. Its owner flushes once, when `h2` has nothing more to write.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

/// Writes are collected up to this size: four frames of the usual size, with their headers.
const BUFFER_BYTES: usize = 4 * ((16 << 10) + 9);

/// A connection that is flushed only by [`Self::poll_uncork`] and at shutdown. Clones share it.
pub(super) struct Corked<I>(Arc<Mutex<BufWriter<I>>>);

impl<I> Clone for Corked<I> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<I: AsyncWrite + Unpin> Corked<I> {
    pub(super) fn new(io: I) -> Self {
        Self(Arc::new(Mutex::new(BufWriter::with_capacity(BUFFER_BYTES, io))))
    }

    /// Sends what was written. Call it from the task that writes, each time before that task waits.
    pub(super) fn poll_uncork(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.io()).poll_flush(cx)
    }

    fn io(&self) -> MutexGuard<'_, BufWriter<I>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<I: AsyncRead + AsyncWrite + Unpin> AsyncRead for Corked<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.io()).poll_read(cx, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Corked<I> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.io()).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.io()).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.io()).poll_shutdown(cx)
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
