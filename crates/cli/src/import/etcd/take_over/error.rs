//! Why a step of a take-over failed.

use connectrpc::ConnectError;

use crate::client::etcd::access::Access;
use crate::client::etcd::source;
use crate::exit::Failure;

pub(super) enum Error {
    /// A call to etcd failed.
    Source(ConnectError),
    /// etcd no longer has the changes that the map needs next. Only a new comparison of all keys can find them.
    ChangesLost,
    Other(Failure),
}

impl Error {
    pub(super) fn failed(message: impl Into<String>) -> Self {
        Self::Other(Failure::Failed(message.into()))
    }

    pub(super) fn explain(self, access: &Access) -> Failure {
        match self {
            Self::Source(error) => Failure::Failed(source::explain(access, &error)),
            Self::ChangesLost => Failure::Failed(
                "etcd compacts its changes before they are copied\nKeep its history longer, with the API server's \
                 --etcd-compaction-interval or etcd's --auto-compaction-retention, and run the import again."
                    .to_owned(),
            ),
            Self::Other(failure) => failure,
        }
    }
}

impl From<ConnectError> for Error {
    fn from(error: ConnectError) -> Self {
        Self::Source(error)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}
