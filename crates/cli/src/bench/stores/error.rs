//! Errors of the stores that are benchmarked for comparison: etcd and Redis.

/// Why a request to a store failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    /// The connection failed or was lost.
    #[error("{server}: {source}")]
    Connection { server: String, source: std::io::Error },
    /// etcd returned an error, or the connection was lost.
    #[error("etcd: {0}")]
    Etcd(#[from] connectrpc::ConnectError),
    /// A request took longer than `--timeout-ms`.
    #[error("no response within {0:?}; --timeout-ms sets this limit")]
    Timeout(std::time::Duration),
    /// None of the given servers is the leader.
    #[error("none of these servers is the leader: {0:?}")]
    NoLeader(Vec<String>),
    /// Redis returned an error or an unexpected reply.
    #[error("redis: {0}")]
    Redis(String),
    /// Redis cannot report whether a write is synced to disk.
    #[error("cannot wait for a sync, which requires Redis 7.2 or Valkey with `appendonly yes`: {0}")]
    WaitAof(String),
}
