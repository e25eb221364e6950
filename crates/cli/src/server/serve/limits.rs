//! The limits and timeouts of a server.

use std::num::NonZeroUsize;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::Args;
use raftmap_log::LogOptions;
use raftmap_node::memory;
use raftmap_node::node::CompactionConfig;

use crate::client::connect::available_cores;

/// The default of `connections-max` for each port, on the smallest and the largest machines.
const CONNECTIONS: RangeInclusive<usize> = 1024..=1 << 16;
/// By default, there is one connection for this much memory, and one watch on each port. A connection with TLS takes 41
/// KiB, and a watch up to 6, so that all of them take about half of the memory.
const MEMORY_PER_CONNECTION_BYTES: usize = 160 << 10;
const MEMORY_PER_WATCH_BYTES: usize = 32 << 10;

/// A segment must hold the largest entry.
const SEGMENT_BYTES_MIN: u64 = (4 << 20) + (256 << 10);

/// How many client connections a server should allow.
#[derive(Clone, Copy)]
pub(super) struct ConnectionsWanted {
    pub(super) each: usize,
    pub(super) together: usize,
    /// If the open files allow fewer for a port, a warning is due.
    pub(super) expected: usize,
}

impl Default for ConnectionsWanted {
    fn default() -> Self {
        let (least, most) = CONNECTIONS.into_inner();
        let together = (memory::limit_bytes() / MEMORY_PER_CONNECTION_BYTES).max(2 * least);
        Self { each: together.min(most), together, expected: least }
    }
}

fn default_watches() -> usize {
    (memory::limit_bytes() / MEMORY_PER_WATCH_BYTES).max(1 << 14)
}

#[derive(Args)]
#[command(next_help_heading = "Limits")]
pub(super) struct LimitArgs {
    /// Maximum key size, in bytes (1 to 32768)
    #[arg(long, value_name = "BYTES", default_value_t = 4 << 10)]
    pub(super) key_bytes_max: usize,

    /// Maximum value size, in bytes; with its key, a value must fit into request-bytes-max and answer-bytes-max
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 20)]
    pub(super) value_bytes_max: usize,

    /// Maximum total size of the keys and values in a request, in bytes (up to 33554432)
    #[arg(long, value_name = "BYTES", default_value_t = 4 << 20)]
    pub(super) request_bytes_max: usize,

    /// Maximum response size, in bytes (at least 192); a response has up to 256 bytes besides a key and its value
    #[arg(long, value_name = "BYTES", default_value_t = 4 << 20)]
    pub(super) answer_bytes_max: u32,

    /// Maximum number of keys, conditions and operations in a request (at least 1)
    #[arg(long, value_name = "COUNT", default_value_t = 10_000)]
    pub(super) operations_max: usize,

    /// Maximum number of requests that wait at this server (at least 1); allow one for each of connections-max
    #[arg(long, value_name = "COUNT", default_value_t = 65_536)]
    pub(super) requests_max: usize,

    /// Memory for the cache of the tables, in MiB (1 to 1048576); they hold all keys, and the values below 1 KiB [default: an eighth of the memory above 2 GiB, at least 64; less below 2 GiB]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub(super) cache_mib: Option<u64>,

    /// Memory for the latest changes, in MiB (1 to 1048576), with which interrupted watches continue; the map etcd takes a quarter more [default: 64, or less below 2 GiB of memory]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub(super) watch_mib: Option<u64>,

    /// How long etcd clients can read and watch earlier revisions, in minutes; 0: until they compact them; use the same value on all servers
    #[arg(long, value_name = "MINUTES", default_value_t = 60, value_parser = clap::value_parser!(u64).range(..=1 << 32))]
    pub(super) etcd_history_minutes: u64,

    /// Reject puts when the disk is nearly full, instead of compacting the oldest history of etcd clients first; use it on all servers or none
    #[arg(long)]
    pub(super) etcd_keep_history: bool,

    /// Maximum number of client connections to each port (at least 1); lower if the limit of open files requires it [default: one for every 160 KiB of memory on all ports together, and up to 65536 on each]
    #[arg(long, value_name = "COUNT")]
    connections_max: Option<usize>,

    /// Maximum number of watches on the client port, and on the etcd port (at least 1), which allows a quarter as many streams of watches and waits for locks, or 4096 [default: one for every 32 KiB of memory, at least 16384]
    #[arg(long, value_name = "COUNT")]
    watches_max: Option<NonZeroUsize>,

    /// Maximum number of client connections from one IPv4 address or IPv6 /64 network (1 to connections-max) [default: half of connections-max, and for Redis and etcd clients all of them]
    #[arg(long, value_name = "COUNT")]
    pub(super) connections_per_address_max: Option<NonZeroUsize>,

    /// Number of processor cores for which the server starts threads (1 to 1024); half as many threads serve clients, and
    /// from 4 on, a write passes through more threads [default: all cores that the server may use]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1024))]
    cores: Option<u16>,

    /// Free disk space below which puts are rejected, in MiB; reads and deletes still work
    ///
    /// The server adds what it needs to write the data that is only in memory and to merge its files: up to a few hundred
    /// MiB.
    #[arg(long, value_name = "MIB", default_value_t = 256)]
    pub(super) space_reserve_mib: u64,

    /// Size on disk at which the log is compacted, in MiB (1 to 1048576); its files take up to about twice that, or 32 MiB if that is more
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub(super) log_mib: u64,

    /// Log size up to which entries are kept for a server that lags, copies the data or was offline for a moment, in MiB (log-mib to
    /// 1048576) [default: a quarter of the disk space that is free or used by the log, up to 16 times the memory]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub(super) log_max_mib: Option<u64>,

    /// Rate limit for sending snapshots to all other servers together, in MiB per second (1 to 1048576) [default: 32 while clients write all
    /// the time, up to 256 while they do not]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub(super) snapshot_mib_per_second: Option<u64>,

    /// Interval between integrity scans and between log checks, in seconds; 0 disables both
    ///
    /// In an integrity scan, which the leader starts, all servers read all of their data and compare it. In a
    /// log check, a server verifies the checksums of its log files.
    #[arg(long, value_name = "SECONDS", default_value_t = 86_400)]
    pub(super) scan_every: u64,

    /// Rate limit for reads of an integrity scan, and for those of a log check, in MiB per second (1 to 1048576)
    #[arg(long, value_name = "MIB", default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub(super) scan_mib_per_second: u64,
}

impl LimitArgs {
    pub(super) fn cores(&self) -> NonZeroUsize {
        self.cores.and_then(|cores| NonZeroUsize::new(cores.into())).unwrap_or_else(available_cores)
    }

    pub(super) fn connections_wanted(&self) -> ConnectionsWanted {
        let for_each_port = |set| ConnectionsWanted { each: set, together: usize::MAX, expected: set };
        self.connections_max.map_or_else(ConnectionsWanted::default, for_each_port)
    }

    pub(super) fn watches_max(&self) -> usize {
        self.watches_max.map_or_else(default_watches, NonZeroUsize::get)
    }

    /// How many connections may come from one address, if the open files allow `possible` in total.
    pub(super) fn connections_per_address_max(&self, possible: usize) -> usize {
        let half = || self.connections_wanted().each.div_ceil(2).min(possible - possible / 4).max(1);
        self.connections_per_address_max.map_or_else(half, NonZeroUsize::get)
    }

    /// The same for the ports of Redis and etcd. Their libraries open pools of connections, often behind one address.
    pub(super) fn protocol_connections_per_address_max(&self, connections_max: usize) -> usize {
        self.connections_per_address_max.map_or(connections_max, NonZeroUsize::get)
    }

    /// Warnings about settings that have no effect because of another limit.
    pub(super) fn remarks(&self) -> Vec<String> {
        let (total, per_address) =
            (self.connections_wanted().each, self.connections_per_address_max.map_or(1, NonZeroUsize::get));
        let mut remarks = Vec::new();
        if total == 0 {
            remarks.push("connections-max is 0, and counts as 1: set it to the number of clients".to_owned());
        } else if per_address > total {
            remarks.push(format!(
                "connections-per-address-max is {per_address}, more than connections-max, and counts as that: {total}"
            ));
        }
        if self.requests_max < self.connections_wanted().expected {
            remarks.push(format!(
                "requests-max is {}, less than connections-max, which is {total}: requests are rejected when all clients send one at a time; \
                 raise requests-max",
                self.requests_max
            ));
        }
        remarks
    }

    /// The log frees whole segments, and has up to seven, with those that it keeps ready.
    pub(super) fn segment_bytes(&self) -> u64 {
        ((self.log_mib << 20) / 4).clamp(SEGMENT_BYTES_MIN, LogOptions::default().segment_bytes)
    }

    pub(super) fn compaction(&self) -> CompactionConfig {
        let start_bytes = self.log_mib << 20;
        CompactionConfig {
            start_bytes,
            tail_bytes: start_bytes / 4,
            max_bytes: self.log_max_mib.unwrap_or(0) << 20,
        }
    }
}

#[derive(Args)]
#[command(next_help_heading = "Timing")]
pub(super) struct TimingArgs {
    /// Election timeout, in milliseconds (at least twice heartbeat-ms); use the same value on all servers
    ///
    /// If the leader stops responding, the follower with the most complete log starts an election after this time. The
    /// others follow at intervals of heartbeat-ms.
    #[arg(long, value_name = "MS", default_value_t = 500)]
    pub(super) election_timeout_ms: u64,

    /// Interval between heartbeats of the leader, in milliseconds (up to half of election-timeout-ms)
    #[arg(long, value_name = "MS", default_value_t = 150)]
    pub(super) heartbeat_ms: u64,

    /// Timeout of requests that do not set one, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 10_000)]
    pub(super) request_timeout_ms: u64,

    /// Maximum duration of a backup, in minutes (1 to 100000); replaced and deleted data stays on disk until the backup ends
    #[arg(long, value_name = "MINUTES", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(super) backup_minutes_max: u64,

    /// Maximum difference between a server's clock and the median of all servers, in milliseconds
    ///
    /// Beyond it, the server reports that its clock is wrong. If cluster time differs by more than that from the clocks of most servers, and by
    /// more than a second, the leader corrects it.
    #[arg(long, value_name = "MS", default_value_t = 5_000)]
    pub(super) clock_skew_max_ms: u64,

    /// Maximum time for requests in progress to finish at shutdown, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 10_000)]
    pub(super) shutdown_timeout_ms: u64,
}

impl TimingArgs {
    pub(super) fn remarks(&self) -> Vec<String> {
        let remark = "request-timeout-ms is 0: requests that set no timeout fail at once";
        (self.request_timeout_ms == 0).then(|| remark.to_owned()).into_iter().collect()
    }

    pub(super) fn shutdown_timeout(&self) -> Duration {
        Duration::from_millis(self.shutdown_timeout_ms)
    }
}
