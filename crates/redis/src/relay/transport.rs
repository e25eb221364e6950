//! Messages over a link between two servers. Each is preceded by its length.

use bytes::{Buf, Bytes, BytesMut};
use raftmap::peers::{LinkReader, LinkWriter};
use tokio::sync::mpsc;

use crate::codec::{LENGTH_BYTES, put_len, split_front};

/// More than a reply has, or a request under the highest limits.
const MESSAGE_BYTES_MAX: usize = 3 << 29;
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
                let (mut out, mut last) = (Vec::new(), first);
                loop {
                    put_len(&mut out, last.len());
                    // A large message is not copied.
                    if out.len() + last.len() >= WRITE_BYTES {
                        break;
                    }
                    out.append(&mut last);
                    let Ok(next) = messages.try_recv() else { break };
                    last = next;
                }
                if writer.send(&out).await.is_err() || writer.send(&last).await.is_err() {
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

    pub(super) fn is_open(&self) -> bool {
        !self.0.is_closed()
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
                    return Some(split_front(&mut self.received, len).slice(LENGTH_BYTES..));
                }
                _ => self.received.extend_from_slice(&self.reader.next().await?),
            }
        }
    }
}
