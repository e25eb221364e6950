//! Sends replies, and continues to read meanwhile: many clients write a whole pipeline before they read a reply.

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures::FutureExt;
use raftmap::front::Io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep_until};

use super::{Connection, READ_BYTES};

/// How long a client may take to read a reply before it is disconnected.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// Once a client has read nothing for this long, its replies and messages count as its memory.
const COUNTED_AFTER: Duration = Duration::from_secs(1);
/// How much of a client's requests is read while it does not read its replies.
pub(super) const READ_AHEAD_BYTES_MAX: usize = 64 << 20;

impl Connection<'_> {
    pub(super) async fn send(&mut self, io: &mut Io) -> io::Result<()> {
        self.report();
        if let Some(announced) = self.announced.take() {
            announced.wait().await;
        }
        let mut out = self.out.split();
        if out.is_empty() {
            return Ok(());
        }
        let ((mut reader, mut writer), out_bytes) = (tokio::io::split(io), out.len());
        while !out.is_empty() {
            match self.wait_for_client(writer.write(&out), &mut reader, out_bytes).await? {
                0 => return Err(ErrorKind::WriteZero.into()),
                written => out.advance(written),
            }
        }
        self.wait_for_client(writer.flush(), &mut reader, out_bytes).await?;
        self.deliveries.written(self.shared);
        // The buffer of a large reply would otherwise stay with the connection.
        if out_bytes > READ_BYTES {
            self.out = BytesMut::new();
        }
        Ok(())
    }

    /// Waits for a step of sending `out_bytes`, and reads ahead meanwhile.
    async fn wait_for_client<T>(
        &mut self,
        step: impl Future<Output = io::Result<T>>,
        reader: &mut (impl AsyncRead + Unpin),
        out_bytes: usize,
    ) -> io::Result<T> {
        let mut step = pin!(step);
        if let Some(done) = step.as_mut().now_or_never() {
            return done;
        }
        let (mut step, began) = (pin!(self.accepted.wait_for(step)), Instant::now());
        let (mut count_at, mut unsent_bytes, mut is_open) = (began + COUNTED_AFTER, 0, true);
        loop {
            let has_room = self.accepted.hold(self.bytes() + unsent_bytes).is_ok();
            if !has_room && unsent_bytes > 0 {
                return Err(self.gave_way());
            }
            let reads = is_open
                && has_room
                && self.requests.bytes() < READ_AHEAD_BYTES_MAX
                && self.accepted.rights().is_ok();
            self.requests.buffer().reserve(READ_BYTES);
            tokio::select! {
                biased;
                done = &mut step => return done.map_err(|_| self.gave_way())?,
                () = self.listed.entry.killed.cancelled() => return Err(ErrorKind::ConnectionAborted.into()),
                () = sleep_until(count_at) => {
                    if began.elapsed() >= SEND_TIMEOUT {
                        return Err(io::Error::new(ErrorKind::TimedOut, "the client does not read its replies"));
                    }
                    (count_at, unsent_bytes) = (count_at + COUNTED_AFTER, out_bytes + self.messages.bytes());
                }
                read = reader.read_buf(self.requests.buffer()), if reads => is_open = read? > 0,
            }
        }
    }
}
