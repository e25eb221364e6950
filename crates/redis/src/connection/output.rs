//! Sends replies, and continues to read meanwhile: many clients write a whole pipeline before they read a reply.

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures::FutureExt;
use raftmap_node::front::Io;
use raftmap_redis_data::reply::Reply;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep_until};
use tracing::info;

use super::shared::SEND_TIMEOUT;
use super::stalls::may_stall;
use super::{Connection, READ_BYTES};

/// Once a client has read nothing for this long, its replies and messages count as its memory.
const COUNTED_AFTER: Duration = Duration::from_secs(1);
/// At most so much of a reply counts, since the largest one exceeds what the port may have.
const COUNTED_BYTES_MAX: usize = 128 << 20;
/// At least so much of a client's requests is read while it does not read its replies.
const READ_AHEAD_BYTES: usize = 64 << 20;
/// Once the buffered replies exceed this size, they are sent before more are added. This limits the memory for a client
/// that does not read its replies.
const REPLY_BUFFER_BYTES_MAX: usize = 256 << 10;
/// So much can wait for a subscriber that goes on sending requests, besides one message. Redis has the same limit.
const DEFERRED_BYTES_MAX: usize = 32 << 20;

impl Connection<'_> {
    /// Whether to read requests that cannot be handled yet. Clients write a whole transaction before they read.
    pub(super) fn may_read_ahead(&self) -> bool {
        let of_transaction = self.queued.as_ref().map_or(0, |_| self.shared.limits.request_bytes_max());
        self.requests.bytes() < READ_AHEAD_BYTES.max(of_transaction)
    }

    /// Adds a reply to the output, and sends that whenever it is large.
    pub(super) async fn add_reply(&mut self, reply: Reply, io: &mut Io) -> io::Result<()> {
        let bytes = reply.bytes();
        if bytes <= REPLY_BUFFER_BYTES_MAX {
            reply.put(&mut self.out, self.version);
            if self.out.len() <= REPLY_BUFFER_BYTES_MAX {
                return Ok(());
            }
        } else {
            self.claim.add_reply(bytes);
            // Boxed, so that the future of other replies is small.
            Box::pin(self.write_in_steps(reply, bytes, io)).await?;
        }
        self.send(io).await
    }

    /// Leaves the last part of the reply in the output.
    async fn write_in_steps(&mut self, reply: Reply, mut bytes: usize, io: &mut Io) -> io::Result<()> {
        let mut open: Vec<Box<dyn Iterator<Item = Reply> + Send>> = vec![Box::new(std::iter::once(reply))];
        while let Some(innermost) = open.last_mut() {
            let Some(reply) = innermost.next() else {
                open.pop();
                continue;
            };
            self.write_if_full(&mut bytes, io).await?;
            match reply {
                Reply::Bulk(value) if value.len() > REPLY_BUFFER_BYTES_MAX => {
                    Reply::put_bulk_head(value.len(), &mut self.out);
                    for part in value.chunks(REPLY_BUFFER_BYTES_MAX) {
                        self.write_if_full(&mut bytes, io).await?;
                        self.out.extend_from_slice(part);
                    }
                    self.out.extend_from_slice(b"\r\n");
                }
                reply => open.extend(reply.put_outer(&mut self.out, self.version)),
            }
        }
        Ok(())
    }

    async fn write_if_full(&mut self, unsent_bytes: &mut usize, io: &mut Io) -> io::Result<()> {
        if self.out.len() >= REPLY_BUFFER_BYTES_MAX {
            *unsent_bytes = unsent_bytes.saturating_sub(self.out.len());
            self.write(*unsent_bytes, io).await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Sends the output, unless it [may be deferred](Self::may_defer) and the client does not accept it at once.
    pub(super) async fn send(&mut self, io: &mut Io) -> io::Result<()> {
        self.report();
        if !self.out.is_empty() || self.deferred.is_some() {
            self.write(0, io).await?;
            if self.deferred.is_none() {
                self.deliveries.written(self.shared);
            }
        }
        Ok(())
    }

    /// Whether requests go before the output. Celery subscribes to the result of each job, and reads nothing until it
    /// needs one. If its subscriptions waited for that, it would miss the result.
    fn may_defer(&self) -> bool {
        let is_subscriber =
            self.has_changed_subscriptions() || self.last_command == "ping" && !self.topics.is_empty();
        is_subscriber && self.has_input && !self.is_closing
    }

    /// Writes the output, which `later_bytes` of the same reply will follow.
    async fn write(&mut self, later_bytes: usize, io: &mut Io) -> io::Result<()> {
        if let Some(announced) = self.announced.take() {
            announced.wait().await;
        }
        if let Some(shared_script) = self.shared_script.take() {
            shared_script.wait_for_one().await;
        }
        self.deliveries.prepare_write(self.out.len(), io);
        if self.deferred.is_none() && self.out.len() <= READ_BYTES && self.write_at_once(io)? {
            return Ok(());
        }
        let (is_late, mut out) = (self.deferred.is_some(), self.deferred.take().unwrap_or_default());
        out.unsplit(self.out.split());
        let ((mut reader, mut writer), out_bytes) =
            (tokio::io::split(io), COUNTED_BYTES_MAX.min(out.len() + later_bytes));
        while !out.is_empty() {
            match self.wait_for_client(writer.write(&out), &mut reader, out_bytes, is_late).await? {
                None => return self.defer(out),
                Some(0) => return Err(ErrorKind::WriteZero.into()),
                Some(written) => {
                    self.shared.server.stats.count_output(written);
                    out.advance(written);
                }
            }
        }
        if self.wait_for_client(writer.flush(), &mut reader, out_bytes, is_late).await?.is_none() {
            return self.defer(out);
        }
        // The buffer of a large reply would otherwise stay with the connection.
        if out_bytes > READ_BYTES {
            self.out = BytesMut::new();
        }
        Ok(())
    }

    /// Writes what the socket accepts without a wait, and so without splitting it. Returns whether that was all.
    fn write_at_once(&mut self, io: &mut Io) -> io::Result<bool> {
        let written = io.write(&self.out).now_or_never().transpose()?.unwrap_or(0);
        self.shared.server.stats.count_output(written);
        if written < self.out.len() {
            self.out.advance(written);
            return Ok(false);
        }
        self.out.clear();
        Ok(io.flush().now_or_never().transpose()?.is_some())
    }

    fn defer(&mut self, out: BytesMut) -> io::Result<()> {
        if out.len() > DEFERRED_BYTES_MAX + self.shared.limits.value_bytes_max {
            info!(address = %self.address, "closing a Redis connection: it subscribes, but does not read the replies");
            return Err(ErrorKind::OutOfMemory.into());
        }
        self.deferred = Some(out);
        Ok(())
    }

    /// Waits for a step of sending `out_bytes`, and reads ahead meanwhile. Returns `None` if the step is deferred.
    /// Output that `is_late` already counts as the client's memory.
    async fn wait_for_client<T>(
        &mut self,
        step: impl Future<Output = io::Result<T>>,
        reader: &mut (impl AsyncRead + Unpin),
        out_bytes: usize,
        is_late: bool,
    ) -> io::Result<Option<T>> {
        let mut step = pin!(step);
        if let Some(done) = step.as_mut().now_or_never() {
            return done.map(Some);
        }
        let (mut step, began) = (pin!(may_stall(&self.accepted, self.switches, step)), Instant::now());
        let (mut count_at, mut unsent_bytes, mut is_open) =
            (began + COUNTED_AFTER, if is_late { out_bytes } else { 0 }, true);
        loop {
            if self.may_defer() && self.accepted.hold(self.bytes() + out_bytes).is_ok() {
                return Ok(None);
            }
            let has_room = self.accepted.hold(self.bytes() + unsent_bytes).is_ok();
            if !has_room && unsent_bytes > 0 {
                return Err(self.gave_way());
            }
            let reads = is_open && has_room && self.may_read_ahead() && self.accepted.rights().is_ok();
            self.requests.buffer().reserve(READ_BYTES);
            tokio::select! {
                biased;
                done = &mut step => return done.map_err(|_| self.gave_way())?.map(Some),
                () = self.listed.entry.killed.cancelled() => return Err(ErrorKind::ConnectionAborted.into()),
                () = sleep_until(count_at) => {
                    if began.elapsed() >= SEND_TIMEOUT {
                        return Err(io::Error::new(ErrorKind::TimedOut, "the client does not read its replies"));
                    }
                    (count_at, unsent_bytes) = (count_at + COUNTED_AFTER, out_bytes + self.messages.bytes());
                }
                read = reader.read_buf(self.requests.buffer()), if reads => {
                    is_open = read? > 0;
                    self.has_input |= is_open;
                }
            }
        }
    }
}
