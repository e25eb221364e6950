//! Sends and receives the bytes of a [link](super::links). A frame has a count of padding bytes, these, and a part.

use bytes::Bytes;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::connection::{Connection, FRAME_BYTES_MIN};
use super::frames::{FrameReader, FrameWriter};
use crate::tls::renewal::Trust;

/// The most bytes in a frame. Every server accepts that.
const FRAME_BYTES: usize = 60 << 10;

/// Both ends of a link. Dropping the reader closes it.
pub type Link = (LinkReader, LinkWriter);

/// Receives the bytes of a link.
#[derive(Debug)]
pub struct LinkReader {
    pub(super) frames: FrameReader,
    pub(super) trust: Trust,
    pub(super) stop: CancellationToken,
    pub(super) _connection: Connection,
    pub(super) _open: watch::Receiver<()>,
}

/// Sends the bytes of a link.
#[derive(Debug)]
pub struct LinkWriter(pub(super) FrameWriter);

impl LinkReader {
    /// The next bytes; `None` if the link has ended.
    pub async fn next(&mut self) -> Option<Bytes> {
        let mut frame = tokio::select! {
            biased;
            frame = self.frames.next() => frame.ok()??,
            _ = self.trust.lost() => return None,
            () = self.stop.cancelled() => return None,
        };
        let start = 1 + usize::from(*frame.first()?);
        (start <= frame.len()).then(|| frame.split_off(start))
    }
}

impl LinkWriter {
    /// Sends bytes, as fast as the other server reads them.
    ///
    /// # Errors
    /// Fails with the reason why the link has ended.
    pub async fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        for part in bytes.chunks(FRAME_BYTES) {
            // A connection ends if too many tiny frames are unread.
            let padding = FRAME_BYTES_MIN.saturating_sub(part.len());
            let len = u32::try_from(1 + padding + part.len()).unwrap_or(u32::MAX).to_be_bytes();
            let frame = [
                &[0][..],
                &len,
                &[u8::try_from(padding).unwrap_or(0)],
                &[0; FRAME_BYTES_MIN][..padding],
                part,
            ];
            self.0.send(frame.concat().into()).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
