//! `INFO`.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::is;
use raftmap_redis_data::reply::Reply;
use raftmap_state::MapSize;

use super::cluster::Primary;
use super::data_size::EMPTY_BYTES;
use super::sentinel::{ClientRoute, info_lines};
use super::{Server, VERSION};
use crate::map::databases::Databases;
use crate::pubsub::may_subscribe;

/// The sections in the order of Redis, and whether `INFO` without arguments returns them.
const SECTIONS: [(&str, bool); 12] = [
    ("Server", true),
    ("Clients", true),
    ("Memory", true),
    ("Persistence", true),
    ("Stats", true),
    ("Replication", true),
    ("CPU", true),
    ("Commandstats", false),
    ("Errorstats", true),
    ("Cluster", true),
    ("Keyspace", true),
    ("Sentinel", true),
];

/// Returns the requested sections, and nothing for unknown ones.
pub(crate) async fn info(
    server: &Server,
    databases: &Databases,
    route: &ClientRoute,
    rights: &Rights,
    requested: &[Bytes],
) -> Reply {
    let mut text = String::new();
    let mut is_counted = !server.cluster.is_ready();
    for (name, is_default) in SECTIONS {
        let is_requested = |word: &Bytes| {
            is(word, name) || is(word, "all") || is(word, "everything") || (is(word, "default") && is_default)
        };
        let is_on_port = match server.is_sentinel() {
            true => ["Server", "Clients", "Stats", "CPU", "Sentinel"].contains(&name),
            false => name != "Sentinel",
        };
        if !is_on_port || !(requested.is_empty() && is_default || requested.iter().any(is_requested)) {
            continue;
        }
        if ["Memory", "Keyspace"].contains(&name) && !std::mem::replace(&mut is_counted, true) {
            server.data_size.refresh(databases).await;
        }
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        text.push_str(&format!("# {name}\r\n"));
        for line in section(server, databases, route, rights, name) {
            // Whatever a client has got into a line, it cannot begin another one.
            text.push_str(&line.replace(char::is_control, "_"));
            text.push_str("\r\n");
        }
    }
    Reply::text(text)
}

fn section(
    server: &Server,
    databases: &Databases,
    route: &ClientRoute,
    rights: &Rights,
    name: &str,
) -> Vec<String> {
    let (cluster, stats) = (&server.cluster, &server.stats);
    let is_ready = cluster.is_ready();
    match name {
        "Server" => {
            let now_us = server.clock.now_us().unwrap_or_else(|| server.clock.now_ms() * 1000);
            let uptime = server.began.elapsed().as_secs();
            vec![
                format!("redis_version:{VERSION}"),
                format!("raftmap_version:{}", env!("CARGO_PKG_VERSION")),
                format!("redis_mode:{}", if server.is_sentinel() { "sentinel" } else { "standalone" }),
                format!("os:{} {}", std::env::consts::OS, std::env::consts::ARCH),
                format!("arch_bits:{}", usize::BITS),
                format!("process_id:{}", std::process::id()),
                format!("run_id:{:040x}", cluster.own_id().0),
                format!("tcp_port:{}", server.address.port()),
                format!("server_time_usec:{now_us}"),
                format!("uptime_in_seconds:{uptime}"),
                format!("uptime_in_days:{}", uptime / 86_400),
            ]
        }
        "Clients" => {
            let (clients, subscribers) = server.clients.count();
            vec![
                format!("connected_clients:{clients}"),
                format!("maxclients:{}", server.acceptor.connections_max()),
                format!("blocked_clients:{}", server.clients.blocked()),
                format!("pubsub_clients:{subscribers}"),
                "tracking_clients:0".to_owned(),
            ]
        }
        "Memory" => memory_lines(server),
        "Persistence" => persistence_lines(server),
        "Stats" => stats_lines(server, rights),
        "Replication" => {
            let others = match cluster.primary() {
                Some(Primary::At(_)) => cluster.servers().len().saturating_sub(1),
                _ => 0,
            };
            let mut lines = vec![
                format!("role:{}", if is_ready { "master" } else { "slave" }),
                format!("connected_slaves:{others}"),
                // As in Redis, it changes with each failover.
                format!("master_replid:{:040x}", cluster.term()),
                format!("master_repl_offset:{}", cluster.revision()),
            ];
            if !is_ready {
                lines.push("master_link_status:down".to_owned());
            }
            lines
        }
        "CPU" => cpu_lines(),
        "Commandstats" => stats.command_lines(),
        "Errorstats" => stats.error_lines(),
        "Cluster" => vec![format!("cluster_enabled:{}", u8::from(server.is_cluster_enabled))],
        "Sentinel" => info_lines(cluster, route),
        // The keys cannot be counted without a leader.
        _ if !is_ready => Vec::new(),
        _ => {
            let count = server.data_size.last();
            let shown = databases.iter().zip(&count.sizes);
            let shown =
                shown.filter(|(map, size)| size.keys > 0 && map.rights(rights).read().cover(b"", b""));
            shown.map(|(map, size)| keyspace_line(map.database, size)).collect()
        }
    }
}

fn memory_lines(server: &Server) -> Vec<String> {
    let size = &server.data_size;
    let sizes = [
        ("used_memory", size.used_bytes()),
        ("used_memory_rss", raftmap_node::observe::memory_bytes().unwrap_or_default()),
        ("used_memory_peak", size.peak_bytes()),
        ("total_system_memory", raftmap_node::memory::limit_bytes() as u64),
        ("maxmemory", size.limit_bytes()),
    ];
    let lines =
        sizes.map(|(name, bytes)| [format!("{name}:{bytes}"), format!("{name}_human:{}", human(bytes))]);
    let mut lines = lines.concat();
    lines.extend([
        format!("used_memory_dataset:{}", size.used_bytes() - EMPTY_BYTES),
        format!("used_memory_overhead:{EMPTY_BYTES}"),
        format!("used_memory_startup:{EMPTY_BYTES}"),
        format!("number_of_cached_scripts:{}", server.scripts.count()),
        "maxmemory_policy:noeviction".to_owned(),
        // The data is on disk, so the size of the process says nothing about waste, and must raise no alert.
        "mem_fragmentation_ratio:1.00".to_owned(),
    ]);
    lines
}

/// Each acknowledged write is on disk, so the last save is now.
fn persistence_lines(server: &Server) -> Vec<String> {
    let mut lines = vec![
        format!("loading:{}", u8::from(!server.cluster.is_ready())),
        format!("rdb_last_save_time:{}", server.clock.now_ms() / 1000),
    ];
    let constant = [
        "async_loading:0",
        "rdb_changes_since_last_save:0",
        "rdb_bgsave_in_progress:0",
        "rdb_last_bgsave_status:ok",
        "rdb_last_bgsave_time_sec:-1",
        "aof_enabled:1",
        "aof_rewrite_in_progress:0",
        "aof_last_rewrite_time_sec:-1",
        "aof_last_bgrewrite_status:ok",
        "aof_last_write_status:ok",
    ];
    lines.extend(constant.map(str::to_owned));
    lines
}

fn stats_lines(server: &Server, rights: &Rights) -> Vec<String> {
    let stats = &server.stats;
    let [commands, input_bytes, output_bytes] = stats.totals();
    let [commands_per_second, input_per_second, output_per_second] = stats.per_second();
    let lookups = stats.lookups();
    let [channels, patterns, shard_channels] = server.broker.describe(|topic| may_subscribe(rights, topic));
    vec![
        format!("total_connections_received:{}", server.connections.load(Ordering::Relaxed)),
        format!("total_commands_processed:{commands}"),
        format!("instantaneous_ops_per_sec:{commands_per_second}"),
        format!("total_net_input_bytes:{input_bytes}"),
        format!("total_net_output_bytes:{output_bytes}"),
        format!("instantaneous_input_kbps:{}", decimal(input_per_second, 1 << 10)),
        format!("instantaneous_output_kbps:{}", decimal(output_per_second, 1 << 10)),
        format!("rejected_connections:{}", server.acceptor.rejected_total()),
        format!("total_error_replies:{}", stats.total_errors()),
        format!("raftmap_pops_put_back:{}", stats.put_back()),
        format!("expired_keys:{}", server.expired_keys()),
        "evicted_keys:0".to_owned(),
        "sync_full:0".to_owned(),
        "sync_partial_ok:0".to_owned(),
        "sync_partial_err:0".to_owned(),
        "latest_fork_usec:0".to_owned(),
        format!("keyspace_hits:{}", lookups.hits),
        format!("keyspace_misses:{}", lookups.misses),
        format!("pubsub_channels:{channels}"),
        format!("pubsub_patterns:{patterns}"),
        format!("pubsubshard_channels:{shard_channels}"),
    ]
}

fn keyspace_line(database: usize, size: &MapSize) -> String {
    let ttl_ms = size.ttl_sum_ms.checked_div(size.expiring.into()).unwrap_or(0);
    format!("db{database}:keys={},expires={},avg_ttl={ttl_ms}", size.keys, size.expiring)
}

fn cpu_lines() -> Vec<String> {
    let Some([user, system]) = raftmap_os::host::own_cpu_time() else { return Vec::new() };
    vec![
        format!("used_cpu_sys:{:.6}", system.as_secs_f64()),
        format!("used_cpu_user:{:.6}", user.as_secs_f64()),
        "used_cpu_sys_children:0.000000".to_owned(),
        "used_cpu_user_children:0.000000".to_owned(),
    ]
}

/// A quotient with two decimal places.
fn decimal(amount: u64, unit: u64) -> String {
    format!("{}.{:02}", amount / unit, amount % unit * 100 / unit)
}

/// A size in the format of Redis: 1.50M.
fn human(bytes: u64) -> String {
    let units = [("G", 1_u64 << 30), ("M", 1 << 20), ("K", 1 << 10)];
    match units.into_iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) => format!("{}{name}", decimal(bytes, unit)),
        None => format!("{bytes}B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_readable() {
        assert_eq!([0, 1536, 5 << 20].map(human), ["0B", "1.50K", "5.00M"]);
    }
}
