//! Sends replies, and continues to read meanwhile: many clients write a whole pipeline before they read a reply.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Buf;
use raftmap::front::Io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::{Connection, READ_BYTES};

/// How long a client may take to read a reply before it is disconnected.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// How much of a client's requests is read while it does not read its replies.
const READ_AHEAD_BYTES_MAX: usize = 64 << 20;

impl Connection<'_> {
    pub(super) async fn send(&mut self, io: &mut Io) -> io::Result<()> {
        self.report();
        let mut out = self.out.split();
        if out.is_empty() {
            return Ok(());
        }
        let (mut reader, mut writer) = tokio::io::split(io);
        let sending = async {
            let stalled = |_| io::Error::new(ErrorKind::TimedOut, "the client does not read its replies");
            while !out.is_empty() {
                match timeout(SEND_TIMEOUT, writer.write(&out)).await.map_err(stalled)?? {
                    0 => return Err(ErrorKind::WriteZero.into()),
                    written => out.advance(written),
                }
            }
            timeout(SEND_TIMEOUT, writer.flush()).await.map_err(stalled)?
        };
        let reading = async {
            while self.requests.bytes() < READ_AHEAD_BYTES_MAX
                && self.accepted.rights().is_ok()
                && self.accepted.hold(self.bytes()).is_ok()
            {
                self.requests.buffer().reserve(READ_BYTES);
                if reader.read_buf(self.requests.buffer()).await? == 0 {
                    break;
                }
            }
            std::future::pending::<io::Result<Infallible>>().await
        };
        tokio::select! {
            biased;
            sent = sending => sent,
            Err(error) = reading => Err(error),
        }
    }
}
