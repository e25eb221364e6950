//! Values of the Redis port that exceed a response of the client port, and a frame between servers.

use std::process::Command;

use raftmap_client::{Client, Code, Entry, Operation};
use raftmap_raft::NodeId;

use crate::backups::{backup, raftmap, restore, run, temp_file};
use crate::redis::{ARGUMENTS, Redis};
use crate::support::{World, soon, until};

fn large_value() -> Vec<u8> {
    b"0123456789abcdef".repeat(1 << 20)
}

async fn store(world: &World, id: NodeId, name: &str, key: &str, value: &[u8]) {
    let client = redis::Client::open(format!("redis://{}", Redis::address_of(world, id).unwrap())).unwrap();
    let mut command = redis::cmd(name);
    command.arg(key).arg(value);
    let stored = tokio::task::spawn_blocking(move || command.exec(&mut client.get_connection()?));
    soon(name, stored).await.unwrap().unwrap();
}

async fn scan_with_elements(client: &Client) -> Vec<Entry> {
    let (mut pages, mut entries) = (client.scan().elements().await.unwrap(), Vec::new());
    while let Some(page) = pages.next_page().await.unwrap() {
        entries.extend(page.entries);
    }
    entries
}

fn on_directory(name: &str, world: &World, id: NodeId) -> Command {
    let mut command = raftmap();
    command.arg(name).arg(world.data_dir(id));
    command
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn the_client_port_reads_and_removes_what_the_redis_port_has_stored() {
    let mut world =
        World::create_with(1, |plan| plan.serve_arguments.extend(ARGUMENTS.map(Into::into))).await;
    world.form().await;
    let (only, value) = (NodeId(1), large_value());
    let is_whole = |entry: Option<Entry>| entry.is_some_and(|entry| entry.value == value);
    let client = world.client_among(&[only]).await;
    let earlier = client.mirror("string").await.unwrap();
    store(&world, only, "SET", "string", &value).await;
    store(&world, only, "RPUSH", "list", &value).await;

    assert!(until("the change", async || earlier.get("string")).await.value == value);
    assert!(is_whole(client.mirror("string").await.unwrap().get("string")));
    assert!(is_whole(client.get("string").await.unwrap()));
    let entries = scan_with_elements(&client).await;
    let large = entries.iter().filter(|entry| entry.value.len() >= value.len());
    assert_eq!(large.map(|entry| entry.key.clone()).collect::<Vec<_>>(), ["list", "string"]);

    let refused = client.txn().then(Operation::delete("string")).await.unwrap_err();
    assert_eq!(refused.cause().code, Some(Code::TOO_LARGE));
    client.delete_many(["string", "list"]).await.unwrap();
    assert!(scan_with_elements(&client).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn snapshots_and_backups_have_large_values() {
    let short_log = ["--log-mib", "1", "--log-max-mib", "1"];
    let mut world = World::start_with(&[&ARGUMENTS[..], &short_log].concat()).await;
    let leader = world.agree(&world.ids()).await;
    let (offline, value) = (world.others(&[leader])[0], large_value());
    world.kill(offline).unwrap();
    store(&world, leader, "SET", "string", &value).await;

    let mark = world.log_mark(offline);
    world.start(offline).await.unwrap();
    world.wait_for_log(offline, mark, "installing a snapshot").await;
    let entry = world.client_among(&[offline]).await.get("string").await.unwrap();
    assert!(entry.unwrap().value == value);

    let (_folder, file) = temp_file("backup");
    run(backup(&world, &file), 0).await;
    assert!(file.metadata().unwrap().len() > value.len() as u64);
    world.kill_all().unwrap();
    for name in ["check", "recover"] {
        run(on_directory(name, &world, offline), 0).await;
    }
    std::fs::remove_dir_all(world.data_dir(offline)).unwrap();
    run(restore(&world, offline, &file), 0).await;
    run(on_directory("check", &world, offline), 0).await;
}
