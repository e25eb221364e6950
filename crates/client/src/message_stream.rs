//! The type of a streamed response, from the network or from a server in the same process.

use futures::stream::BoxStream;

use crate::retry::Failed;

/// The messages of a server, until the last one or a failure.
pub(crate) type MessageStream<T> = BoxStream<'static, Result<T, Failed>>;
