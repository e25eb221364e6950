//! Compacted logs, and servers that need a snapshot.

use std::fs;
use std::path::Path;

use raftmap_client::Client;
use raftmap_local_cluster::bytes_below;
use raftmap_raft::NodeId;

use crate::support::load::{must_get, must_put};
use crate::support::{Load, World, until};

/// Logs that are compacted as soon as possible.
const SHORT_LOG: &[&str] = &["--log-mib", "1"];
/// The log is not kept for followers.
const SHORT_LOG_WITHOUT_RETENTION: &[&str] = &["--log-mib", "1", "--log-max-mib", "1"];

const MIB: u64 = 1 << 20;

/// Writes this much data, in values of half a MiB under a few keys.
async fn write(client: &Client, name: &str, mib: u64) {
    for number in 0..2 * mib {
        let mut value = format!("{number} ");
        value.extend(std::iter::repeat_n('x', 512 << 10));
        must_put(client, &format!("{name}/{}", number % 5), &value).await;
    }
}

/// Writes until a server has compacted its log, which it does in the background and only after new writes.
async fn write_until_compacted(world: &World, client: &Client, id: NodeId, mark: usize) {
    until("the log to be compacted", async || {
        write(client, "filler", 1).await;
        world.log_since(id, mark).contains("log compacted").then_some(())
    })
    .await;
}

/// The names in a data directory that start with this prefix.
fn names(world: &World, id: NodeId, prefix: &str) -> Vec<String> {
    let entries = fs::read_dir(world.data_dir(id)).unwrap();
    let mut names: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.retain(|name| name.starts_with(prefix));
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_was_offline_during_compactions_recovers_by_a_snapshot() {
    let mut world = World::start_with(SHORT_LOG_WITHOUT_RETENTION).await;
    let client = world.client().await.unwrap();
    must_put(&client, "before", "it was offline").await;
    let leader = world.agree(&world.ids()).await;
    let offline = world.others(&[leader])[0];
    world.kill(offline).unwrap();
    write(&client, "meanwhile", 6).await;

    let mark = world.log_mark(offline);
    world.start(offline).await.unwrap();
    world.wait_for_log(offline, mark, "installing a snapshot").await;
    world.agree(&world.ids()).await;
    // The server votes again, and has received everything.
    let other = world.others(&[leader, offline])[0];
    world.kill(other).unwrap();
    must_put(&client, "after", "it is back").await;
    let at_offline = world.client_among(&[offline]).await;
    assert_eq!(must_get(&at_offline, "before").await.as_deref(), Some("it was offline"));
    assert_eq!(must_get(&at_offline, "after").await.as_deref(), Some("it is back"));
    assert!(must_get(&at_offline, "meanwhile/4").await.unwrap().starts_with('9'));
    world.start(other).await.unwrap();
    world.agree(&world.ids()).await;
    assert_eq!(
        names(&world, offline, "state-").len(),
        1,
        "the previous state must be removed once nothing reads it"
    );
}

/// What a server does to get a snapshot.
enum Step {
    Request,
    Copy,
    Install,
}

/// After a crash at any step, the server has either the old state or the new one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn a_server_that_is_killed_during_a_snapshot_installs_it_later() {
    // The transfer lasts long enough to be seen.
    let slowly = ["--snapshot-mib-per-second", "4"];
    let mut world = World::start_with(&[SHORT_LOG_WITHOUT_RETENTION, &slowly].concat()).await;
    let client = world.client().await.unwrap();
    let leader = world.agree(&world.ids()).await;
    let offline = world.others(&[leader])[0];
    let mut interrupted = 0;
    for _ in 0..2 {
        world.kill(offline).unwrap();
        write(&client, "meanwhile", 6).await;
        let written = must_put(&client, "last", "").await;
        for step in [Step::Request, Step::Copy, Step::Install] {
            let mark = world.log_mark(offline);
            world.spawn(offline, |_| {}).unwrap();
            let was_behind = until("a step of the snapshot, or its end", async || {
                let status = world.status(offline).await?;
                let has_begun = match step {
                    Step::Request => world.log_since(offline, mark).contains("requesting a snapshot"),
                    Step::Copy => status.copied_bytes > 0,
                    Step::Install => world.log_since(offline, mark).contains("installing a snapshot"),
                };
                (has_begun || status.applied_index >= written).then_some(status.applied_index < written)
            })
            .await;
            interrupted += u32::from(was_behind);
            world.kill(offline).unwrap();
        }
        world.start(offline).await.unwrap();
        world.agree(&world.ids()).await;
    }
    let load = Load::start(&world, 2).await;
    load.more(20).await;
    world.verify(&load.stop().await).await;
    assert!(interrupted > 0, "the server had caught up before each kill");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: large sizes"]
async fn the_disk_does_not_grow_under_a_constant_set_of_keys() {
    let world = World::start_with(SHORT_LOG).await;
    let client = world.client().await.unwrap();
    write(&client, "again", 160).await;
    world.agree(&world.ids()).await;
    for id in world.ids() {
        let log = bytes_below(&world.group_dir(id)).unwrap();
        assert!(log <= 5 * 16 * MIB, "the log of server {id} takes {log} bytes after 160 MiB");
    }
    assert!(must_get(&client, "again/4").await.unwrap().starts_with("319 "));
}

/// The state machine's files are replaced by a copy from before the log was compacted.
#[tokio::test(flavor = "multi_thread")]
async fn a_state_machine_that_lost_what_it_had_on_disk_is_replaced_by_a_snapshot() {
    let mut world = World::start_with(SHORT_LOG).await;
    let client = world.client().await.unwrap();
    must_put(&client, "k", "early").await;
    let leader = world.agree(&world.ids()).await;
    let damaged = world.others(&[leader])[0];
    world.stop(damaged).await.unwrap();
    let (state, copy) = (world.data_dir(damaged).join("state-0"), world.path("early"));
    copy_folder(&state, &copy);
    world.start(damaged).await.unwrap();
    world.agree(&world.ids()).await;
    let mark = world.log_mark(damaged);
    write(&client, "more", 6).await;
    write_until_compacted(&world, &client, damaged, mark).await;
    world.stop(damaged).await.unwrap();
    // On a busy machine, it may have received a snapshot meanwhile, which has its own folder.
    let state = world.data_dir(damaged).join(&names(&world, damaged, "state-")[0]);
    fs::remove_dir_all(&state).unwrap();
    copy_folder(&copy, &state);

    let mark = world.log_mark(damaged);
    world.start(damaged).await.unwrap();
    world.wait_for_log(damaged, mark, "the state machine is damaged or incomplete").await;
    world.wait_for_log(damaged, mark, "installing a snapshot").await;
    world.agree(&world.ids()).await;
    assert_eq!(names(&world, damaged, "lost-state-").len(), 1);
    let at_damaged = world.client_among(&[damaged]).await;
    assert!(must_get(&at_damaged, "more/4").await.unwrap().starts_with('9'));
}

/// The state machine was deleted, or the disk lost the record that it was replaced.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_its_state_machine_is_damaged_until_it_has_recovered() {
    let mut world = World::start_with(SHORT_LOG).await;
    let client = world.client().await.unwrap();
    write(&client, "more", 6).await;
    let leader = world.agree(&world.ids()).await;
    let damaged = world.others(&[leader])[0];
    write_until_compacted(&world, &client, damaged, 0).await;
    world.stop(damaged).await.unwrap();
    fs::remove_dir_all(world.data_dir(damaged).join("state-0")).unwrap();
    let mark = world.log_mark(damaged);
    world.start(damaged).await.unwrap();
    world.wait_for_log(damaged, mark, "installing a snapshot").await;
    world.wait_for_log(damaged, mark, "this server votes again").await;
    world.agree(&world.ids()).await;
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_folder(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}
