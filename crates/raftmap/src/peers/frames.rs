//! Sends and receives frames over HTTP/2 or directly over TLS.

use std::future::pending;

use bytes::Bytes;

use super::direct::{DirectReader, DirectWriter};
use super::grpc::{GrpcReader, GrpcWriter};
use super::stream_end::{Status, StreamError};

/// Receives frames.
#[derive(Debug)]
pub(super) enum FrameReader {
    Grpc(GrpcReader),
    Direct(DirectReader),
}

impl FrameReader {
    /// Returns the next frame without its prefix, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        match self {
            Self::Grpc(reader) => reader.next().await,
            Self::Direct(reader) => reader.next().await,
        }
    }
}

/// Sends frames.
#[derive(Debug)]
pub(super) enum FrameWriter {
    Grpc(GrpcWriter),
    Direct(DirectWriter),
}

impl FrameWriter {
    /// Waits until flow control allows sending.
    pub(super) async fn room(&mut self) -> Result<(), StreamError> {
        match self {
            Self::Grpc(writer) => Ok(writer.room().await?),
            // `send` waits until all is sent.
            Self::Direct(_) => Ok(()),
        }
    }

    /// Sends `frame`, which includes its prefix, as flow control allows.
    pub(super) async fn send(&mut self, frame: Bytes) -> Result<(), StreamError> {
        match self {
            Self::Grpc(writer) => Ok(writer.send(frame).await?),
            Self::Direct(writer) => writer.send(frame).await,
        }
    }

    /// Waits until the other side resets the stream. A reader would not notice that.
    pub(super) async fn lost(&mut self) -> StreamError {
        match self {
            Self::Grpc(writer) => writer.lost().await.into(),
            Self::Direct(_) => pending().await,
        }
    }

    /// Ends the stream.
    pub(super) async fn end(&mut self, with: Status) -> Result<(), StreamError> {
        match self {
            Self::Grpc(writer) => Ok(writer.end(with)?),
            // The last frame contains the reason.
            Self::Direct(writer) => writer.end().await,
        }
    }
}
