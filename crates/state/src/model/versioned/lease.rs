//! What is stored of a lease.

/// The maximum number of leases. Each takes about 100 bytes of memory on every server.
pub const LEASES_MAX: usize = 1_000_000;

/// The row of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseRow {
    pub(crate) ttl_seconds: u64,
    /// A log time.
    pub(crate) deadline_ms: u64,
    /// Whether the deadline was extended since the last renewal.
    pub(crate) is_extended: bool,
}
