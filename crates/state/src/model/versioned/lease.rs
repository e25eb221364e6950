//! What is stored of an etcd lease, whose keys are deleted when it expires.

/// The maximum number of leases. Each takes about 100 bytes of memory on every server.
pub const LEASES_MAX: usize = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseRow {
    pub(crate) ttl_seconds: u64,
    /// When it expires, in log time.
    pub(crate) deadline_ms: u64,
    /// Whether the cluster has extended the deadline by itself since the client's last renewal.
    pub(crate) is_extended: bool,
}
