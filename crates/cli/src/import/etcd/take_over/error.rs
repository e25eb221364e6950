//! Why a step of a take-over failed.

use connectrpc::ConnectError;

use crate::client::etcd::access::Access;
use crate::client::etcd::source;
use crate::exit::Failure;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// A call to etcd failed.
    #[error(transparent)]
    Source(#[from] ConnectError),
    /// etcd no longer has the changes that the map needs next. Only a new comparison of all keys can find them.
    #[error(
        "etcd compacts its changes before they are copied\nKeep its history longer, with the API server's \
         --etcd-compaction-interval or etcd's --auto-compaction-retention, and run the import again."
    )]
    ChangesLost,
    #[error(transparent)]
    Other(#[from] Failure),
}

impl Error {
    pub(super) fn failed(message: impl Into<String>) -> Self {
        Self::Other(Failure::Failed(message.into()))
    }

    pub(super) fn explain(self, access: &Access) -> Failure {
        match self {
            Self::Source(error) => Failure::Failed(source::explain(access, &error)),
            Self::ChangesLost => Failure::Failed(self.to_string()),
            Self::Other(failure) => failure,
        }
    }
}
