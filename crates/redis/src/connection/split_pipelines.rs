//! Some libraries write each command of a pipeline separately, as Sidekiq 6 does with `SADD` and `LPUSH`. The first one
//! would run alone, and the others would wait for its round trip. So where commits take long, a connection learns after
//! which command more follows, and waits briefly for it.

use std::io;

use bytes::BytesMut;
use futures::FutureExt;
use raftmap::front::Io;
use raftmap_redis_data::command;
use raftmap_redis_data::request::{Request, RequestError};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout_at};

use super::{BATCH_REQUESTS_MAX, Connection, READ_BYTES};

/// The wait is at most this fraction of the time of a commit.
const WAIT_DIVISOR: u32 = 8;

/// A client that has closed its side still gets its replies. The connection's next read notices the end again.
async fn read(io: &mut Io, buffer: &mut BytesMut) -> io::Result<usize> {
    match io.read_buf(buffer).await {
        // A client with TLS may end without saying so.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
        read => read,
    }
}

impl Connection<'_> {
    /// Call this after a batch has run, and before its replies are sent.
    pub(super) fn observe_pipeline(&mut self, io: &mut Io) -> io::Result<()> {
        // If each batch read the next one, the connection would never get to its receipts, messages and signals.
        if std::mem::take(&mut self.habit.has_read) || self.shared.runner.long_commit_time().is_none() {
            return Ok(());
        }
        if self.requests.bytes() == 0 {
            self.habit.has_read = read(io, self.requests.buffer()).now_or_never().transpose()? > Some(0);
        }
        self.habit.observe(self.last_command, self.requests.bytes() > 0);
        Ok(())
    }

    /// Whether more requests are likely to follow a batch at once.
    pub(super) fn expects_more(&self, batch: &[Request]) -> bool {
        let last = || Some(command::find(batch.last()?).ok()?.name);
        self.habit.command().is_some_and(|command| last() == Some(command))
    }

    /// Adds the requests that follow soon. Returns the error after them, if any.
    pub(super) async fn complete_batch(
        &mut self,
        batch: &mut Vec<Request>,
        io: &mut Io,
    ) -> io::Result<Option<RequestError>> {
        let Some(commit_time) = self.shared.runner.long_commit_time() else { return Ok(None) };
        let deadline = Instant::now() + commit_time / WAIT_DIVISOR;
        // The memory of what is read here is not held, so it must stay small.
        let mut room_bytes = 4 * READ_BYTES;
        while self.expects_more(batch) && batch.len() < BATCH_REQUESTS_MAX && room_bytes > 0 {
            self.requests.buffer().reserve(READ_BYTES / 16);
            match timeout_at(deadline, read(io, self.requests.buffer())).await.unwrap_or(Ok(0))? {
                0 => self.habit.forget(),
                bytes => room_bytes = room_bytes.saturating_sub(bytes),
            }
            if let error @ Some(_) = self.add_requests(batch) {
                return Ok(error);
            }
        }
        Ok(None)
    }
}
