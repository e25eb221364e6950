//! The limit of `--grpc-keepalive-min-time`, by the rule of gRPC's keepalive.
//!
//! A ping that follows another too soon is a strike, unless the server has sent a part of a response in between: clients
//! also ping to measure the bandwidth. The third strike closes the connection with `too_many_pings`, after which clients
//! ping less often. `h2` answers pings unseen, so this reads the heads of the frames on the connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use raftmap_node::front::Duplex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::authority::{HEAD_BYTES, HEADERS, PREFACE, frame_head};

const DATA: u8 = 0;
const PING: u8 = 6;
const ACK: u8 = 1;
const STRIKES_MAX: u8 = 2;

/// `GOAWAY` with `ENHANCE_YOUR_CALM`. It names the highest stream, since any request may have run.
const TOO_MANY_PINGS: &[u8] = b"\0\0\x16\x07\0\0\0\0\0\x7f\xff\xff\xff\0\0\0\x0btoo_many_pings";

/// Finds the frames in one direction of a connection.
#[derive(Default)]
struct Frames {
    head: Vec<u8>,
    /// What is left of the last frame.
    payload_bytes: usize,
}

impl Frames {
    /// Passes the type and the flags of each frame to `found`.
    fn feed(&mut self, mut bytes: &[u8], mut found: impl FnMut(u8, u8)) {
        while !bytes.is_empty() {
            let skipped = self.payload_bytes.min(bytes.len());
            self.payload_bytes -= skipped;
            let rest = &bytes[skipped..];
            let (of_head, rest) = rest.split_at((HEAD_BYTES - self.head.len()).min(rest.len()));
            self.head.extend_from_slice(of_head);
            bytes = rest;
            if let Some((payload_bytes, kind, flags)) = frame_head(&self.head) {
                self.head.clear();
                self.payload_bytes = payload_bytes;
                found(kind, flags);
            }
        }
    }

    fn is_between_frames(&self) -> bool {
        self.head.is_empty() && self.payload_bytes == 0
    }
}

/// The strikes of one connection.
struct Strikes {
    gap_min: Duration,
    /// What has yet to arrive of the preface. `None`: the connection is not HTTP/2.
    preface: Option<&'static [u8]>,
    received: Frames,
    sent: Frames,
    /// The last ping since the last part of a response.
    pinged_at: Option<Instant>,
    count: u8,
}

impl Strikes {
    fn new(gap_min: Duration) -> Self {
        let (received, sent) = Default::default();
        Self { gap_min, preface: Some(PREFACE), received, sent, pinged_at: None, count: 0 }
    }

    /// Returns whether the client is within the limit.
    fn receive(&mut self, bytes: &[u8], now: Instant) -> bool {
        let Some(preface) = self.preface else { return true };
        let (start, frames) = bytes.split_at(preface.len().min(bytes.len()));
        self.preface = preface.strip_prefix(start);
        if self.preface.is_some() {
            self.received.feed(frames, |kind, flags| {
                let is_ping = kind == PING && flags & ACK == 0;
                if is_ping && self.pinged_at.replace(now).is_some_and(|at| now - at < self.gap_min) {
                    self.count = self.count.saturating_add(1);
                }
            });
        }
        self.count <= STRIKES_MAX
    }

    fn send(&mut self, bytes: &[u8]) {
        if self.preface.is_some() {
            self.sent.feed(bytes, |kind, _| {
                if [DATA, HEADERS].contains(&kind) {
                    (self.pinged_at, self.count) = (None, 0);
                }
            });
        }
    }
}

/// A connection that fails if its client pings too often.
pub(crate) struct LimitedPings {
    connection: Box<dyn Duplex>,
    strikes: Strikes,
}

impl LimitedPings {
    pub(crate) fn new(connection: Box<dyn Duplex>, gap_min: Duration) -> Self {
        Self { connection, strikes: Strikes::new(gap_min) }
    }
}

impl AsyncRead for LimitedPings {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { connection, strikes } = self.get_mut();
        let mut connection = Pin::new(connection);
        let start = buffer.filled().len();
        ready!(connection.as_mut().poll_read(cx, buffer))?;
        if strikes.receive(&buffer.filled()[start..], Instant::now()) {
            return Poll::Ready(Ok(()));
        }
        buffer.set_filled(start);
        if strikes.sent.is_between_frames() {
            // A client that does not read is not waited for.
            let _unsent = connection.as_mut().poll_write(cx, TOO_MANY_PINGS);
            let _unsent = connection.poll_flush(cx);
        }
        Poll::Ready(Err(io::Error::other(
            "the client pings more often than --grpc-keepalive-min-time allows",
        )))
    }
}

impl AsyncWrite for LimitedPings {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.connection).poll_write(cx, bytes))?;
        self.strikes.send(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: Duration = Duration::from_secs(5);

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, payload.len().try_into().unwrap(), kind, flags, 0, 0, 0, 0], payload].concat()
    }

    /// How many of ten frames a connection accepts. They arrive byte by byte.
    fn accepted(start: &[u8], frame: &[u8], gap: Duration, response: &[u8]) -> usize {
        let (mut strikes, now) = (Strikes::new(GAP), Instant::now());
        assert!(strikes.receive(start, now));
        let is_accepted = |nth: &u32| {
            strikes.send(response);
            frame.chunks(1).all(|byte| strikes.receive(byte, now + *nth * gap))
        };
        (0..10).take_while(is_accepted).count()
    }

    #[test]
    fn only_pings_that_follow_each_other_too_soon_are_strikes() {
        let (ping, ack) = (frame(PING, 0, &[0; 8]), frame(PING, ACK, &[0; 8]));
        assert_eq!(accepted(PREFACE, &ping, GAP / 2, &ack), 3);
        assert_eq!(accepted(PREFACE, &ping, GAP, &ack), 10);
        assert_eq!(accepted(PREFACE, &ping, Duration::ZERO, &frame(DATA, 0, b"event")), 10);
        assert_eq!(accepted(PREFACE, &ack, Duration::ZERO, &[]), 10);
        assert_eq!(accepted(PREFACE, &frame(DATA, 0, &ping), Duration::ZERO, &[]), 10);
        assert_eq!(accepted(b"POST / HTTP/1.1\r\n", &ping, Duration::ZERO, &[]), 10);
    }
}
