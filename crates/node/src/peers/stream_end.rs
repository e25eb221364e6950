//! How a stream of frames ends: with a status or with an error.

use std::time::Duration;

/// How long the other side has to read a refusal and to close the connection.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a connection was lost.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Lost {
    /// No data arrived for too long, despite pings.
    #[error("no response for {0:?}")]
    Silent(Duration),
    /// The socket, TLS or HTTP/2 failed.
    #[error("{0}")]
    Broken(String),
}

/// The final status of a call, with gRPC's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Ok = 0,
    /// The refusal frame contains the reason.
    FailedPrecondition = 9,
    /// The call does not exist.
    Unimplemented = 12,
}

/// Why a stream of frames has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    /// The HTTP/2 connection broke, or the other side reset the stream.
    #[error("{0}")]
    Broken(#[from] h2::Error),
    /// The connection was lost.
    #[error("{0}")]
    Lost(#[from] Lost),
    /// A frame is too large or malformed.
    #[error("{0}")]
    Frame(String),
    /// The stream ended within a frame.
    #[error("the stream ended in the middle of a frame")]
    Truncated,
    /// The response does not come from a raftmap server.
    #[error("the response does not come from a raftmap server: {0}")]
    Response(String),
}
