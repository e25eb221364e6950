//! Guards against floods of HTTP/2 frames.
//!
//! `h2` has its own limits, but an honest client reaches them: when the server pauses for a moment, or just by using one
//! connection for weeks. So these guards replace them. They look only at the heads of frames.
//!
//! When you upgrade `h2`, check whether it has new limits, or buffers more kinds of frames.

use std::io;

/// A connection lets its requests run after this many bytes. That bounds the streams and small frames that wait in `h2`.
const POLL_BYTES_MAX: usize = 128 << 10;

/// How many streams a client may open and reset within one poll, while the server sends it nothing ("rapid reset",
/// CVE-2023-44487). It is more than the timeouts that fit into the socket's buffers while the server is paused.
const RAPID_RESETS_MAX: usize = 200_000;
/// A reset of the newest stream counts this many times, since timeouts hit older ones.
const NEWEST_WEIGHT: usize = 10;

/// How many frames are read while the client reads nothing. Each may cause a reply that must wait.
const UNANSWERED_FRAMES_MAX: usize = 16_384;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;

/// What a connection does before it reads more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    Allowed,
    AfterOtherTasks,
    AfterTheClientReads,
}

#[derive(Default)]
pub(super) struct FloodGuard {
    /// How much of the preface has arrived. HTTP/1.1 has none.
    preface_bytes: usize,
    is_http_1: bool,
    head: Vec<u8>,
    /// What is left of the current frame after its head.
    payload_bytes: usize,
    last_stream: u32,
    /// The last stream that was opened before this poll.
    earlier_stream: u32,
    poll_bytes: usize,
    rapid_resets: usize,
    frames_sent: u64,
    /// `None` while the client reads.
    unanswered_frames: Option<usize>,
}

impl FloodGuard {
    /// Called before the connection is polled, with the number of response frames so far.
    pub(super) fn begin_poll(&mut self, frames_sent: u64) {
        (self.poll_bytes, self.earlier_stream) = (0, self.last_stream);
        if std::mem::replace(&mut self.frames_sent, frames_sent) != frames_sent {
            self.rapid_resets = 0;
        }
    }

    /// Called after each attempt to write to the socket. Returns whether reading can now continue after a stop.
    pub(super) fn wrote(&mut self, is_blocked: bool) -> bool {
        let was_stopped = self.reading() == Reading::AfterTheClientReads;
        self.unanswered_frames = is_blocked.then(|| self.unanswered_frames.unwrap_or(0));
        was_stopped && !is_blocked
    }

    pub(super) fn reading(&self) -> Reading {
        match self.unanswered_frames {
            Some(UNANSWERED_FRAMES_MAX..) => Reading::AfterTheClientReads,
            _ if self.poll_bytes >= POLL_BYTES_MAX => Reading::AfterOtherTasks,
            _ => Reading::Allowed,
        }
    }

    /// Follows the frames in the next bytes of the client.
    ///
    /// # Errors
    /// Fails if the connection must be closed.
    pub(super) fn read(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        let expected = &PREFACE[self.preface_bytes..PREFACE.len().min(self.preface_bytes + bytes.len())];
        self.is_http_1 |= !bytes.starts_with(expected);
        if self.is_http_1 {
            return Ok(());
        }
        (self.preface_bytes, bytes) = (self.preface_bytes + expected.len(), &bytes[expected.len()..]);
        while !bytes.is_empty() {
            let skipped = self.payload_bytes.min(bytes.len());
            let (head, rest) =
                bytes[skipped..].split_at((HEAD_BYTES - self.head.len()).min(bytes.len() - skipped));
            (self.payload_bytes, bytes) = (self.payload_bytes - skipped, rest);
            self.head.extend_from_slice(head);
            if let Ok(head) = <[u8; HEAD_BYTES]>::try_from(&self.head[..]) {
                self.head.clear();
                self.frame(head)?;
            }
        }
        Ok(())
    }

    fn frame(&mut self, [high, middle, low, kind, _flags, stream @ ..]: [u8; HEAD_BYTES]) -> io::Result<()> {
        /// Large frames cost `h2` nothing but their bytes, which its windows limit.
        const COUNTED_BYTES_MAX: usize = 256;
        let stream = u32::from_be_bytes(stream) & (u32::MAX >> 1);
        self.payload_bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
        self.poll_bytes +=
            HEAD_BYTES + self.payload_bytes.min(if kind == HEADERS { usize::MAX } else { COUNTED_BYTES_MAX });
        self.unanswered_frames = self.unanswered_frames.map(|frames| frames + 1);
        match kind {
            HEADERS => self.last_stream = self.last_stream.max(stream),
            RST_STREAM if stream > self.earlier_stream => {
                self.rapid_resets += if stream == self.last_stream { NEWEST_WEIGHT } else { 1 };
            }
            _ => {}
        }
        if self.rapid_resets > RAPID_RESETS_MAX {
            return Err(io::Error::other("the client keeps opening streams and resetting them at once"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, 0], &stream.to_be_bytes(), payload].concat()
    }

    fn guard() -> FloodGuard {
        let mut guard = FloodGuard::default();
        PREFACE.chunks(5).for_each(|bytes| guard.read(bytes).unwrap());
        guard
    }

    /// Opens and resets 1,000 streams in each round. Returns whether the connection survives.
    fn survives(rounds: u32, waits_a_poll: bool, is_answered: bool) -> bool {
        let mut guard = guard();
        (0..rounds).all(|round: u32| {
            let all = |kind| (0..1000).flat_map(move |nth| frame(kind, 2000 * round + 2 * nth + 1, &[3; 4]));
            let frames_sent = u64::from(round) * u64::from(is_answered);
            guard.begin_poll(frames_sent);
            guard.read(&all(HEADERS).collect::<Vec<_>>()).unwrap();
            if waits_a_poll {
                guard.begin_poll(frames_sent);
            }
            all(RST_STREAM).collect::<Vec<_>>().chunks(7).all(|bytes| guard.read(bytes).is_ok())
        })
    }

    #[test]
    fn only_a_client_that_does_nothing_but_reset_at_once_is_disconnected() {
        assert!(survives(100, false, false) && !survives(300, false, false));
        assert!(survives(300, true, false) && survives(300, false, true));
    }

    #[test]
    fn reading_pauses_after_a_full_poll_and_while_the_client_reads_nothing() {
        let (mut guard, many) = (guard(), frame(0, 1, b"small").repeat(UNANSWERED_FRAMES_MAX));
        guard.read(&many).unwrap();
        assert_eq!(guard.reading(), Reading::AfterOtherTasks);
        guard.wrote(true);
        guard.read(&many).unwrap();
        guard.begin_poll(0);
        assert_eq!((guard.wrote(true), guard.reading()), (false, Reading::AfterTheClientReads));
        assert_eq!((guard.wrote(false), guard.reading()), (true, Reading::Allowed));
    }

    #[test]
    fn http_1_has_no_frames() {
        let mut guard = FloodGuard::default();
        guard.read(b"POST / HTTP/1.1\r\n\r\n").unwrap();
        guard.read(&frame(RST_STREAM, 1, &[0; 4]).repeat(2 * RAPID_RESETS_MAX)).unwrap();
        assert_eq!(guard.reading(), Reading::Allowed);
    }
}
