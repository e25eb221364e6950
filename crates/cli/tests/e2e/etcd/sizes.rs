//! Requests that concern very many keys. `TEST_KEYS` sets their number.

use std::fs;

use futures::future::join_all;
use raftmap_etcd_stubs::etcdserverpb::request_op::Request;
use raftmap_etcd_stubs::etcdserverpb::response_op::Response;
use raftmap_etcd_stubs::etcdserverpb::{
    DeleteRangeRequest, LeaseRevokeRequest, MaintenanceClient, PutRequest, RangeRequest, SnapshotRequest,
};
use raftmap_etcd_stubs::mvccpb::KeyValue;
use raftmap_node::users::Token;
use raftmap_raft::NodeId;

use super::client::{Etcd, Watches, bytes, end_of, one_server, prefix, put, watch_prefix};
use crate::support::{World, soon, until};

const ONLY: NodeId = NodeId(1);

fn key_count() -> i64 {
    std::env::var("TEST_KEYS").map_or(100_000, |keys| keys.parse().unwrap())
}

/// Puts the keys `many/...`, and returns the last revision.
async fn fill(etcd: &Etcd, lease: i64) -> i64 {
    let request = |nth| Request::RequestPut(PutRequest { lease, ..put(&format!("many/{nth:040}"), "v") });
    let mut revision = 0;
    for first in (0..key_count()).step_by(2000) {
        revision =
            etcd.all((first..key_count().min(first + 2000)).map(request)).await.unwrap().header.revision;
    }
    revision
}

async fn count(etcd: &Etcd, revision: i64) -> i64 {
    etcd.range(RangeRequest { revision, count_only: true, ..prefix("many/") }).await.count
}

/// Starts watches of the keys `other/0/` and so on, from a revision. Returns how many events have arrived meanwhile.
async fn watch_others(etcd: &Etcd, count: usize, revision: i64) -> (Watches, usize) {
    let (mut watches, mut events) = (etcd.watches().await, 0);
    for nth in 0..count {
        let mut response = watches.create(watch_prefix(&format!("other/{nth}/"), revision)).await;
        while !response.created {
            events += response.events.len();
            response = watches.next().await;
        }
    }
    (watches, events)
}

async fn put_others(etcd: &Etcd, count: usize) {
    etcd.all((0..count).map(|nth| Request::RequestPut(put(&format!("other/{nth}/"), "v")))).await.unwrap();
}

async fn receive(watches: &mut Watches, mut events: usize) {
    while events > 0 {
        events -= watches.next().await.events.len();
    }
}

/// The files in `/proc` of the server.
struct Process(String);

impl Process {
    fn of(world: &mut World) -> Self {
        Self(format!("/proc/{}", world.pid(ONLY).unwrap()))
    }

    fn cpu_ticks(&self) -> u64 {
        let stat = fs::read_to_string(format!("{}/stat", self.0)).unwrap();
        stat.split(' ').skip(13).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
    }

    /// The peak of memory since the last call.
    fn take_peak_mib(&self) -> u64 {
        let status = fs::read_to_string(format!("{}/status", self.0)).unwrap();
        fs::write(format!("{}/clear_refs", self.0), "5").unwrap();
        let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
        kib.unwrap().parse::<u64>().unwrap() >> 10
    }
}

/// Removes all keys with one request, while other keys are watched, and kills the server before their rows are gone.
async fn remove_all(remove: impl AsyncFnOnce(&Etcd, i64) -> i64) {
    let (mut world, etcd) = one_server(&[]).await;
    let lease = etcd.grant(3600).await;
    let (began, process) = (Process::of(&mut world).cpu_ticks(), Process::of(&mut world));
    let before = fill(&etcd, lease).await;
    let fill_ticks = process.cpu_ticks() - began;
    let (mut watches, _) = watch_others(&etcd, 400, 0).await;
    process.take_peak_mib();
    let (before_mib, began) = (process.take_peak_mib(), process.cpu_ticks());
    assert_eq!(remove(&etcd, lease).await, before + 1);
    put_others(&etcd, 400).await;
    receive(&mut watches, 400).await;
    let ticks = process.cpu_ticks() - began;
    assert!(
        ticks < 2 * fill_ticks,
        "{ticks} ticks, and {fill_ticks} for the puts: each watch has read the keys"
    );
    let added_mib = process.take_peak_mib().saturating_sub(before_mib);

    world.kill(ONLY).unwrap();
    world.start_all().await.unwrap();
    let etcd = Etcd::connect(&world, ONLY).await;
    until("a leader", async || etcd.kv().put(put("again", "1")).await.ok()).await;
    assert_eq!((count(&etcd, before).await, count(&etcd, 0).await), (key_count(), 0));
    until("the rows to go", async || (world.metric(ONLY, "raftmap_etcd_keys").await? == 401).then_some(()))
        .await;
    assert_eq!((count(&etcd, before).await, count(&etcd, before + 1).await), (key_count(), 0));
    println!("{before_mib} MiB before, {added_mib} MiB more for the request");
    assert!(added_mib <= 100, "{added_mib} MiB");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn a_large_delete_is_one_revision_in_bounded_memory() {
    remove_all(async |etcd, _| {
        let request = DeleteRangeRequest { key: bytes("many/"), range_end: end_of("many/"), prev_kv: false };
        let response = etcd.kv().delete_range(request).await.unwrap().into_owned();
        assert_eq!(response.deleted, key_count());
        response.header.revision
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn the_end_of_a_large_lease_is_one_revision_in_bounded_memory() {
    remove_all(async |etcd, id| {
        etcd.leases().lease_revoke(LeaseRevokeRequest { id }).await.unwrap().into_owned().header.revision
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn watches_that_resume_together_share_one_pass() {
    let (mut world, etcd) = one_server(&[]).await;
    let process = Process::of(&mut world);
    fill(&etcd, 0).await;
    put_others(&etcd, 200).await;
    let resume = async |count| {
        let began = process.cpu_ticks();
        let (mut watches, events) = watch_others(&etcd, count, 2).await;
        receive(&mut watches, count - events).await;
        process.cpu_ticks() - began
    };
    let (one, many) = (resume(1).await.max(5), resume(200).await);
    assert!(many < 60 * one, "{one} ticks for one watch, {many} for 200");
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_describe_the_map() {
    let (world, etcd) = one_server(&[]).await;
    let _watches = watch_others(&etcd, 3, 0).await;
    etcd.grant(3600).await;
    for key in ["a", "a", "a", "b"] {
        etcd.put(key, &"v".repeat(1 << 20)).await;
    }
    etcd.compact(3).await;
    let counts = [
        ("revision", 5),
        ("compacted_revision", 3),
        ("keys", 2),
        ("leases", 1),
        ("watches", 3),
        ("lagging_watches", 0),
    ];
    for (name, count) in counts {
        let name = format!("raftmap_etcd_{name}");
        until(&name, async || (world.metric(ONLY, &name).await? == count).then_some(())).await;
    }
    for name in ["raftmap_value_bytes", "raftmap_etcd_history_bytes"] {
        until(name, async || (world.metric(ONLY, name).await? >> 20 == 2).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_responses_are_complete_and_take_little_memory() {
    const KEYS: usize = 640;
    const LISTS: usize = 12;
    let (mut world, _) = one_server(&[]).await;
    // With huge pages, each thread of the server adds several MiB, whatever it holds.
    world.kill(NodeId(1)).unwrap();
    world.start_changed(&[NodeId(1)], |_, command| _ = command.env("MIMALLOC_ALLOW_THP", "0")).await;
    let etcd = Etcd::connect(&world, NodeId(1)).await;
    until("a leader", async || etcd.kv().range(prefix("k/")).await.ok()).await;
    let value = |nth: usize| format!("{nth:064}").repeat(512);
    for first in (0..KEYS).step_by(32) {
        let puts =
            (first..first + 32).map(|nth| Request::RequestPut(put(&format!("k/{nth:04}"), &value(nth))));
        etcd.all(puts).await.unwrap();
    }
    let is_complete =
        |rows: &[KeyValue]| rows.iter().map(|row| &row.value[..]).eq((0..KEYS).map(|nth| bytes(&value(nth))));
    assert!(is_complete(&etcd.range(prefix("k/")).await.kvs));

    // Together they have 240 MiB.
    let process = Process::of(&mut world);
    let before_mib = process.take_peak_mib();
    let lists = join_all((0..LISTS).map(|_| etcd.range(prefix("k/")))).await;
    assert!(lists.iter().all(|list| list.kvs.len() == KEYS && list.count == 640));
    let grown_mib = process.take_peak_mib().saturating_sub(before_mib);
    assert!(grown_mib < 120, "the memory grew by {grown_mib} MiB");

    let delete = DeleteRangeRequest { key: bytes("k/"), range_end: end_of("k/"), prev_kv: true };
    let done =
        etcd.all([Request::RequestDeleteRange(delete), Request::RequestPut(put("l", "1"))]).await.unwrap();
    let Some(Response::ResponseDeleteRange(deleted)) = &done.responses[0].response else {
        panic!("no delete")
    };
    assert!(is_complete(&deleted.prev_kvs) && done.responses.len() == 2);

    let request = r#"{"key": "ay8=", "range_end": "azA=", "revision": 21, "limit": 20}"#;
    let (status, text) = etcd.http("POST /v3/kv/range", "", request).await;
    let page: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!((status, page["kvs"].as_array().unwrap().len()), (200, 20));
    assert_eq!((&page["more"], &page["count"]), (&true.into(), &"640".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_values_are_sent_in_pieces() {
    const ROLES: &str = r#"
        users.client.roles = []
        roles.root = { admin = true, etcd = { read = [""], write = [""] } }
    "#;
    let (token, users) = (Token::generate("root").unwrap(), tempfile::NamedTempFile::new().unwrap());
    let root = format!(r#"users.root = {{ roles = ["root"], tokens = ["{}"] }}"#, token.hash());
    fs::write(&users, format!("{ROLES}{root}\n")).unwrap();
    let (_world, anonymous) = one_server(&["--users", users.path().to_str().unwrap()]).await;
    let etcd = anonymous.with_header("token", token.secret_text());
    let values = ["abc", "def"].map(|text| text.repeat(1 << 20));
    etcd.put("k/1", &values[0]).await;
    etcd.put("k/2", &values[1]).await;
    let rows = etcd.range(prefix("k/")).await.kvs;
    assert!(rows.iter().map(|row| &row.value[..]).eq(values.iter().map(String::as_bytes)));

    let mut snapshot = etcd.service(MaintenanceClient::new).snapshot(SnapshotRequest {}).await.unwrap();
    let mut sizes = Vec::new();
    while let Some(message) = soon("a piece", snapshot.message()).await.unwrap() {
        sizes.push(message.to_owned_message().blob.len());
    }
    assert_eq!(sizes.pop(), Some(32), "the hash has its own message");
    assert!(sizes.iter().sum::<usize>() > 6 << 20 && sizes.iter().all(|bytes| *bytes < 1 << 20), "{sizes:?}");
}
