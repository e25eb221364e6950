//! Long keys are refused before their index gets a server killed.

use std::ops::Range;

use raftmap_raft::NodeId;

use super::cluster::Cluster;
use super::is_served;
use super::requests::{Ports, command};
use crate::support::until;

const KEY_BYTES: usize = 4096;
/// Letters and digits are valid base64, here for 4,095 bytes.
const ETCD_KEY_CHARS: usize = 5460;
const BATCH: usize = 100;
/// Their index alone would take all of 512 MiB.
const KEYS_MAX: usize = 128 << 10;
const FULL: &str = "-OOM the index of the stored keys";

/// Random, so that neighbors share no prefix.
fn key(nth: usize, chars: usize) -> String {
    let mut rng = fastrand::Rng::with_seed(nth as u64);
    (0..chars).map(|_| rng.alphanumeric()).collect()
}

fn batches(keys: Range<usize>, chars: usize) -> impl Iterator<Item = Vec<String>> {
    keys.step_by(BATCH).map(move |first| (first..first + BATCH).map(|nth| key(nth, chars)).collect())
}

fn etcd_txn(ports: &Ports, operation: &str, keys: &[String]) -> String {
    let operations = keys.iter().map(|key| format!(r#"{{"{operation}":{{"key":"{key}"}}}}"#));
    let json = format!(r#"{{"success":[{}]}}"#, Vec::from_iter(operations).join(","));
    ports.http("/v3/kv/txn", &json, 1 << 20).unwrap()
}

/// Writes batches until one is refused, and returns how many keys were stored.
fn fill(chars: usize, mut is_stored: impl FnMut(&[String]) -> bool) -> usize {
    BATCH * batches(0..KEYS_MAX, chars).position(|keys| !is_stored(&keys)).expect("a write is refused")
}

fn set(ports: &Ports, key: &str) -> String {
    ports.ask(&command(&format!("SET {key} 1"))).unwrap()
}

async fn until_a_new_long_key_fits(ports: &Ports) {
    until("a long key to fit", async || is_served(&set(ports, &key(KEYS_MAX, KEY_BYTES))).then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root: control groups"]
async fn long_keys_are_refused_for_the_smallest_member_until_some_are_deleted() {
    let mut cluster = Cluster::start(&[2048, 2048, 512]).await;
    let small = NodeId(3);
    cluster.world.wait_for_log(small, 0, "recorded the memory limit").await;
    // So that another server leads.
    cluster.restart(small).await;
    let ports = cluster.ports(small);
    let stored = fill(KEY_BYTES, |keys| {
        let reply = ports.ask(&command(&format!("MSET {} 1", keys.join(" 1 ")))).unwrap();
        let is_refused = reply.starts_with(FULL) && reply.contains("server 3 has 512 MiB");
        assert!(is_served(&reply) || is_refused, "{reply}");
        !is_refused
    });
    assert!((8_000..20_000).contains(&stored), "{stored}");
    assert_eq!([set(&ports, "short"), set(&ports, &key(0, KEY_BYTES))], ["+OK", "+OK"], "no new long keys");
    assert_eq!(ports.ask(&command("DEL short")).unwrap(), ":1");
    cluster.check("long keys").await;
    cluster.crash().await;

    let ports = cluster.ports(small);
    assert_eq!(ports.ask(&command("DBSIZE")).unwrap(), format!(":{stored}"));
    for keys in batches(8_000..stored, KEY_BYTES) {
        assert_eq!(ports.ask(&command(&format!("DEL {}", keys.join(" ")))).unwrap(), format!(":{BATCH}"));
    }
    until_a_new_long_key_fits(&ports).await;
    cluster.check("deletes").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root: control groups"]
async fn long_keys_of_etcd_clients_are_refused_until_they_are_deleted_and_compacted() {
    let mut cluster = Cluster::start(&[512]).await;
    let ports = cluster.ports(NodeId(1));
    let stored = fill(ETCD_KEY_CHARS, |keys| etcd_txn(&ports, "request_put", keys) == "200");
    cluster.world.wait_for_log(NodeId(1), 0, "delete long keys").await;
    cluster.check("long keys").await;
    for keys in batches(0..stored, ETCD_KEY_CHARS) {
        assert_eq!(etcd_txn(&ports, "request_delete_range", &keys), "200");
    }
    // Each batch has made two revisions, after the first one.
    let revision = 1 + 2 * stored / BATCH;
    let oldest = ports.http("/v3/kv/range", r#"{"key":"AA==","revision":2}"#, 1 << 20);
    assert_eq!(oldest.unwrap(), "200", "the history stays");
    let compaction = ports.http("/v3/kv/compaction", &format!(r#"{{"revision":{revision}}}"#), 1 << 20);
    assert_eq!(compaction.unwrap(), "200");
    until_a_new_long_key_fits(&ports).await;
    cluster.check("deletes").await;
}
