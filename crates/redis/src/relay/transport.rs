//! Messages over a link between two servers. Each is preceded by its length.

use bytes::{Buf, Bytes, BytesMut};
use raftmap::peers::{LinkReader, LinkWriter};
use tokio::sync::mpsc;

use crate::codec::{LENGTH_BYTES, put_bytes};
use crate::reply::REPLY_BYTES_MAX;

const MESSAGE_BYTES_MAX: usize = 4 * REPLY_BYTES_MAX;
/// No further message joins a write of this size.
const WRITE_BYTES: usize = 256 << 10;

/// The queue of messages to send. Each client has only one request in it.
#[derive(Clone)]
pub(super) struct Outbox(mpsc::UnboundedSender<Vec<u8>>);

impl Outbox {
    /// Also returns the future that sends the messages, until the link fails.
    pub(super) fn new(mut writer: LinkWriter) -> (Self, impl Future<Output = ()>) {
        let (sender, mut messages) = mpsc::unbounded_channel::<Vec<u8>>();
        let write = async move {
            while let Some(first) = messages.recv().await {
                let mut out = Vec::new();
                put_bytes(&mut out, &first);
                while out.len() < WRITE_BYTES
                    && let Ok(next) = messages.try_recv()
                {
                    put_bytes(&mut out, &next);
                }
                if writer.send(&out).await.is_err() {
                    return;
                }
            }
        };
        (Self(sender), write)
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }

    /// Returns `false` if the link has failed, so that the message is certainly not sent.
    pub(super) fn send(&self, message: Vec<u8>) -> bool {
        self.0.send(message).is_ok()
    }
}

pub(super) struct Inbox {
    reader: LinkReader,
    received: BytesMut,
}

impl Inbox {
    pub(super) fn new(reader: LinkReader) -> Self {
        Self { reader, received: BytesMut::new() }
    }

    /// The next message; `None` if the link has ended.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        loop {
            match self.received.chunk().try_get_u32_le().map(|len| LENGTH_BYTES + len as usize) {
                Ok(len) if len > MESSAGE_BYTES_MAX => return None,
                Ok(len) if len <= self.received.len() => {
                    return Some(self.received.split_to(len).freeze().slice(LENGTH_BYTES..));
                }
                _ => self.received.extend_from_slice(&self.reader.next().await?),
            }
        }
    }
}
