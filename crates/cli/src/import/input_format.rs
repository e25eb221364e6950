//! The formats that can be imported.

use clap::ValueEnum;

/// The format of the input, as set by the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum InputFormat {
    /// Key, tab, value, byte for byte
    Tsv,
    /// One JSON object per line, or an array of them
    Jsonl,
    /// Comma-separated values whose first row names the columns key and value
    Csv,
    /// Tab-separated text of a spreadsheet, with some cells in quotes
    Sheet,
    /// JSON object with keys as names, such as {"greeting": "hello"}
    Json,
    /// Lines such as NAME=value
    Env,
    /// Output of `etcdctl get`, with or without `-w json`
    Etcd,
    /// Output of `consul kv export`, or of Consul's HTTP API
    Consul,
    /// Output of `redis-cli --csv` with alternating keys and values, as HGETALL returns
    Redis,
    /// Output of redis-dump
    RedisDump,
    /// Dump file of Redis (RDB)
    Rdb,
}
