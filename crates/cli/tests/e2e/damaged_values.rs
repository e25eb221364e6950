//! A wrong bit in a value file costs at most that value.

use std::fs;

use raftmap_client::Client;
use raftmap_raft::NodeId;

use crate::backups::{raftmap, restored, run, temp_file};
use crate::support::load::{must_get, must_put};
use crate::support::{World, until};

const KEYS: u64 = 10;
const ONLY: NodeId = NodeId(1);

fn value(number: u64) -> String {
    format!("<{number}>").repeat(2_000)
}

/// Writes the keys, and stops all servers, which puts the values into files.
async fn fill_and_stop(world: &mut World) {
    let client = world.client().await.unwrap();
    for number in 0..KEYS {
        must_put(&client, &format!("page:{number}"), &value(number)).await;
    }
    world.agree(&world.ids()).await;
    world.stop_all().await.unwrap();
}

fn damage(world: &World, id: NodeId, number: u64) {
    let mut files = fs::read_dir(world.data_dir(id).join("state-0/map-values")).unwrap();
    let path = files.next().unwrap().unwrap().path();
    let (mut content, value) = (fs::read(&path).unwrap(), value(number));
    let at = content.windows(value.len()).position(|window| window == value.as_bytes()).unwrap();
    content[at + 100] ^= 1;
    fs::write(path, content).unwrap();
}

async fn assert_keys_except(client: &Client, except: &[u64]) {
    for number in (0..KEYS).filter(|number| !except.contains(number)) {
        assert_eq!(must_get(client, &format!("page:{number}")).await, Some(value(number)), "key {number}");
    }
}

/// Three servers, each with a wrong bit in the value with its own number.
async fn three_damaged(arguments: &[&str]) -> World {
    let mut world = World::start_with(arguments).await;
    fill_and_stop(&mut world).await;
    world.ids().into_iter().for_each(|id| damage(&world, id, id.0));
    world.start_all().await.unwrap();
    world
}

async fn assert_files_are_whole(mut world: World) {
    world.stop_all().await.unwrap();
    for id in world.ids() {
        let mut check = raftmap();
        check.arg("check").arg(world.data_dir(id));
        run(check, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_servers_repair_each_other_when_a_scan_or_a_read_finds_the_damage() {
    for scan_every in ["1", "0"] {
        let world = three_damaged(&["--scan-every", scan_every]).await;
        for id in world.ids() {
            if scan_every == "0" {
                assert_keys_except(&world.client_among(&[id]).await, &[]).await;
            }
            world.wait_for_log(id, 0, "repaired damaged values").await;
            let log = world.log_text(id);
            assert!(
                log.contains(&format!("the key \"page:{id}\"")) && !log.contains("requesting a snapshot"),
                "{log}"
            );
        }
        assert_files_are_whole(world).await;
    }
}

/// The servers that can apply such a write no longer have the value.
#[tokio::test(flavor = "multi_thread")]
async fn writes_that_need_damaged_values_lose_nothing() {
    let world = three_damaged(&["--scan-every", "0"]).await;
    world.leader().await.unwrap();
    let client = world.client().await.unwrap();
    for number in [1, 2] {
        // The leader may be the one that cannot tell the outcome.
        let _unknown = client.put(format!("page:{number}"), "new").return_previous().await;
    }
    world.agree(&world.ids()).await;
    for id in world.ids() {
        let client = world.client_among(&[id]).await;
        assert_keys_except(&client, &[1, 2]).await;
        assert_eq!(must_get(&client, "page:1").await.as_deref(), Some("new"));
    }
    assert_files_are_whole(world).await;
}

async fn one_damaged(arguments: &[&str], numbers: &[u64]) -> World {
    let mut world =
        World::create_with(1, |plan| plan.serve_arguments.extend(arguments.iter().map(Into::into))).await;
    world.form().await;
    fill_and_stop(&mut world).await;
    numbers.iter().for_each(|number| damage(&world, ONLY, *number));
    world
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_names_the_key_and_serves_all_others() {
    let mut world = one_damaged(&["--scan-every", "1"], &[4, 5]).await;
    world.start(ONLY).await.unwrap();
    world.wait_for_log(ONLY, 0, "the key \"page:5\" is damaged").await;
    let client = world.client().await.unwrap();
    let failed = client.get("page:5").timeout(std::time::Duration::from_secs(5)).await.unwrap_err();
    assert!(failed.to_string().contains("\"page:5\" is damaged"), "{failed}");
    assert_keys_except(&client, &[4, 5]).await;

    must_put(&client, "page:5", &value(5)).await;
    client.delete("page:4").await.unwrap();
    let has_none = async || (world.metric(ONLY, "raftmap_damaged_values").await == Some(0)).then_some(());
    until("the damaged values to be garbage", has_none).await;
    let mark = world.log_mark(ONLY);
    world.wait_for_log(ONLY, mark, "integrity scan: all rows read").await;
    assert_keys_except(&client, &[4]).await;
    assert_files_are_whole(world).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_saves_the_other_keys_of_a_single_server_that_cannot_apply_its_log() {
    let mut world = one_damaged(&["--scan-every", "0"], &[4, 5]).await;
    let mut check = raftmap();
    check.arg("check").arg(world.data_dir(ONLY));
    let printed = run(check, 6).await;
    assert!(printed.contains("\"page:4\"") && printed.contains("\"page:5\""), "{printed}");

    world.start(ONLY).await.unwrap();
    let client = world.client().await.unwrap();
    let write = tokio::spawn(async move { client.put("page:4", value(4)).return_previous().await });
    assert!(!world.wait_exit(ONLY).await.unwrap().success());
    write.abort();
    let log = world.log_text(ONLY);
    assert!(log.contains("raftmap recover") && log.contains("\"page:4\""), "{log}");

    let (_folder, file) = temp_file("rest");
    let mut recover = raftmap();
    recover.arg("recover").arg(world.data_dir(ONLY)).arg("--out").arg(&file).arg("--yes");
    let printed = run(recover, 7).await;
    assert_eq!(printed.matches("is damaged").count(), 1, "{printed}");
    assert!(printed.contains("\"page:5\" is damaged, and is left out"), "{printed}");
    let new = restored(&file).await;
    let client = new.client().await.unwrap();
    assert_keys_except(&client, &[5]).await;
    assert_eq!(must_get(&client, "page:5").await, None);
}
